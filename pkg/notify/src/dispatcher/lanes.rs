//! The queues of one tenant and kind, with the state of their requests.
//!
//! Invariants:
//! * A destination is known by its name. A change of its other settings keeps its queue.
//! * A new destination inherits the content of those that are gone. Content without an heir waits
//!   for [`ORPHAN_LIFE`], because a change may take several steps.
//! * Every undelivered item that leaves a queue is counted and logged.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tailwater_model::format::format_count;
use tailwater_model::{Backoff, LogLimiter, TenantId};
use tokio::time::Instant;

use crate::discovery::Discovery;
use crate::metrics::{KindMetrics, Loss};
use crate::outbox::Content;
use crate::queue::{Now, Queue};
use crate::request::{Connection, Failure, Request};
use crate::settings::Destinations;
use crate::witness::{Firing, Subject};

const ORPHAN_LIFE: Duration = Duration::from_secs(300);
/// The time for which a loss, or a failure that is not retried, counts as a problem.
const PROBLEM_SHOWN: Duration = Duration::from_secs(300);
/// Firewalls forget unused connections without telling either side.
const CONNECTION_IDLE: Duration = Duration::from_secs(30);
const LOG_INTERVAL: Duration = Duration::from_secs(60);

struct Problem {
    text: String,
    at: Instant,
}

/// Names and counts the events of one lane.
struct Reporter {
    tenant: TenantId,
    /// The kind and the name of the destination.
    title: String,
    item: &'static str,
    metrics: Arc<KindMetrics>,
    failure: Option<Problem>,
    loss: Option<Problem>,
    failure_log: LogLimiter,
    loss_log: LogLimiter,
}

impl Reporter {
    fn lose(&mut self, loss: Loss, count: usize, now: Now) {
        if count == 0 {
            return;
        }

        self.metrics.count_dropped(loss, count);
        let text = format!("{}: {}s are dropped, because {}", self.title, self.item, loss.explanation());
        if self.loss_log.allow().is_some() || loss == Loss::Stopped {
            tracing::warn!(tenant = %self.tenant, dropped = %format_count(count as u64, self.item), "{text}");
        }

        // A refusal shows as a failure already, and ends with the next success.
        if loss != Loss::Refused {
            self.loss = Some(Problem { text, at: now.instant });
        }
    }

    fn fail(&mut self, failure: &Failure, now: Now) {
        self.metrics.failures.inc();

        let text = format!("{}: {}", self.title, failure.text);
        if let Some(suppressed) = self.failure_log.allow() {
            tracing::warn!(tenant = %self.tenant, answer = %failure.answer, suppressed, "{text}");
        }
        self.failure = Some(Problem { text, at: now.instant });
    }
}

/// One destination.
struct Lane<Q: Queue> {
    /// Tells the answers for this lane from those for an earlier one of the same name.
    id: u64,
    queue: Q,
    /// `None` if the destination is not in the settings.
    route: Option<Q::Route>,
    last_routed: Instant,
    /// The connection, with the time of its last use.
    connection: Option<(Connection, Instant)>,
    is_sending: bool,
    /// Set after a failure.
    backoff: Option<Backoff>,
    retry_time: Option<Instant>,
    /// The end of a pause that the destination has asked for.
    pause_end: Option<Instant>,
    /// True after a failure while the server stops.
    has_given_up: bool,
    reporter: Reporter,
}

impl<Q: Queue> Lane<Q> {
    fn due(&self, is_closing: bool, now: Now) -> Option<Instant> {
        if self.is_sending || self.has_given_up {
            return None;
        }

        let due = self.queue.due(self.route.as_ref()?, is_closing, now)?;
        let retry_time = if is_closing { None } else { self.retry_time };
        Some(due).max(retry_time).max(self.pause_end)
    }
}

/// A request that is to be sent.
pub(super) struct Attempt {
    pub(super) lane: u64,
    pub(super) request: Request,
    pub(super) subject: Option<Subject>,
    pub(super) connection: Option<Connection>,
}

pub(super) struct Lanes<Q: Queue> {
    tenant: TenantId,
    lanes: BTreeMap<String, Lane<Q>>,
    settings: Option<Arc<Destinations>>,
    metrics: Arc<KindMetrics>,
    last_id: u64,
    /// The share of these lanes in the gauge.
    counted: usize,
    /// True if the content may have changed since it was saved.
    pub(super) is_changed: bool,
    /// True after the task has ended. Nothing may be pushed then.
    pub(super) is_ended: bool,
}

impl<Q: Queue> Lanes<Q> {
    pub(super) fn new(tenant: TenantId, metrics: Arc<KindMetrics>, saved: Content<Q::Saved>, now: Now) -> Self {
        let mut lanes = Self {
            tenant,
            lanes: BTreeMap::new(),
            settings: None,
            metrics,
            last_id: 0,
            counted: 0,
            is_changed: false,
            is_ended: false,
        };

        for (name, content) in saved {
            let mut lane = lanes.new_lane(&name, now);
            lane.queue.restore(content, now);
            lanes.lanes.insert(name, lane);
        }
        lanes
    }

    fn new_lane(&mut self, name: &str, now: Now) -> Lane<Q> {
        self.last_id += 1;
        let reporter = Reporter {
            tenant: self.tenant.clone(),
            title: format!("{} {name}", Q::TITLE),
            item: Q::ITEM,
            metrics: Arc::clone(&self.metrics),
            failure: None,
            loss: None,
            failure_log: LogLimiter::new(LOG_INTERVAL),
            loss_log: LogLimiter::new(LOG_INTERVAL),
        };

        Lane {
            id: self.last_id,
            queue: Q::default(),
            route: None,
            last_routed: now.instant,
            connection: None,
            is_sending: false,
            backoff: None,
            retry_time: None,
            pause_end: None,
            has_given_up: false,
            reporter,
        }
    }

    /// Makes the lanes agree with the settings, and with the targets of SRV names.
    pub(super) fn follow(&mut self, settings: Arc<Destinations>, discovery: &Discovery, now: Now) {
        let mut routes = Q::routes(&self.tenant, &settings, discovery);
        let is_same = self.settings.as_ref().is_some_and(|old| Arc::ptr_eq(old, &settings) || *old == settings);
        self.settings = Some(settings);

        for (name, lane) in &mut self.lanes {
            lane.route = routes.remove(name);
            if lane.route.is_some() {
                lane.last_routed = now.instant;
            }

            // The change may be the repair of a failure.
            if !is_same {
                lane.backoff = None;
                lane.retry_time = None;
            }
        }
        if routes.is_empty() {
            return;
        }

        let mut heirs = Vec::new();
        for (name, route) in routes {
            let lane = Lane { route: Some(route), ..self.new_lane(&name, now) };
            heirs.push((name, lane));
        }

        let mut orphans: Vec<_> = self.lanes.extract_if(.., |_, lane| lane.route.is_none()).collect();
        orphans.sort_by_key(|(_, lane)| Reverse(lane.queue.waiting()));
        for (_, mut orphan) in orphans {
            let mut inherited = 0;
            for (_, heir) in &mut heirs {
                let Some(route) = &heir.route else { continue };
                inherited = inherited.max(heir.queue.inherit(route, orphan.queue.save(), now));
                heir.reporter.lose(Loss::Full, heir.queue.evict(route), now);
            }
            orphan.reporter.lose(Loss::Removed, orphan.queue.waiting().saturating_sub(inherited), now);
        }

        self.lanes.extend(heirs);
        self.is_changed = true;
    }

    pub(super) fn push(&mut self, inputs: &[Q::Input], now: Now) {
        for lane in self.lanes.values_mut() {
            let Some(route) = &lane.route else { continue };
            lane.queue.push(route, inputs, now);
            lane.reporter.lose(Loss::Full, lane.queue.evict(route), now);
        }

        self.is_changed = true;
        self.count_waiting();
    }

    pub(super) fn change(&mut self, change: impl Fn(&mut Q)) {
        for lane in self.lanes.values_mut() {
            change(&mut lane.queue);
        }

        self.is_changed = true;
        self.count_waiting();
    }

    pub(super) fn change_one(&mut self, name: &str, change: impl FnOnce(&mut Q, &Q::Route)) {
        if let Some(Lane { queue, route: Some(route), .. }) = self.lanes.get_mut(name) {
            change(queue, route);
            self.is_changed = true;
            self.count_waiting();
        }
    }

    /// Removes the content, connections and problems whose time is over.
    pub(super) fn expire(&mut self, now: Now) {
        let is_older = |at: Instant, limit: Duration| now.instant.saturating_duration_since(at) > limit;

        self.lanes.retain(|_, lane| {
            let expired = lane.queue.expire(now);
            lane.reporter.lose(Loss::Expired, expired, now);
            self.is_changed |= expired > 0;

            lane.connection.take_if(|(_, used)| is_older(*used, CONNECTION_IDLE));
            lane.reporter.loss.take_if(|loss| is_older(loss.at, PROBLEM_SHOWN));
            if lane.queue.waiting() == 0 {
                lane.reporter.failure.take_if(|failure| is_older(failure.at, PROBLEM_SHOWN));
            }

            let is_abandoned = lane.route.is_none() && is_older(lane.last_routed, ORPHAN_LIFE);
            if is_abandoned {
                lane.reporter.lose(Loss::Removed, lane.queue.waiting(), now);
                self.is_changed = true;
            }
            !is_abandoned
        });
        self.count_waiting();
    }

    /// The time of the next request.
    pub(super) fn due(&self, is_closing: bool, now: Now) -> Option<Instant> {
        self.lanes.values().filter_map(|lane| lane.due(is_closing, now)).min()
    }

    /// Begins the requests that are due.
    pub(super) fn begin(&mut self, is_closing: bool, now: Now) -> Vec<Attempt> {
        let mut attempts = Vec::new();
        for lane in self.lanes.values_mut() {
            if lane.due(is_closing, now).is_some_and(|due| due <= now.instant)
                && let Some(route) = &lane.route
                && let Some(request) = lane.queue.begin(route, is_closing, now)
            {
                lane.is_sending = true;
                let connection = lane.connection.take().map(|(connection, _)| connection);
                attempts.push(Attempt { lane: lane.id, request, subject: lane.queue.subject(route), connection });
            }
        }
        attempts
    }

    /// See [`Queue::retract`].
    pub(super) fn retract(&mut self, id: u64, past: &[Firing], now: Now) -> bool {
        let Some(lane) = self.lanes.values_mut().find(|lane| lane.id == id) else { return false };
        if !lane.route.as_ref().is_some_and(|route| lane.queue.retract(route, past, now)) {
            return false;
        }

        lane.is_sending = false;
        self.is_changed = true;
        self.count_waiting();
        true
    }

    pub(super) fn finish(&mut self, id: u64, result: Result<Connection, Failure>, is_closing: bool, now: Now) {
        let Some(lane) = self.lanes.values_mut().find(|lane| lane.id == id) else { return };
        lane.is_sending = false;

        let settled = lane.queue.finish(result.as_ref().err(), now);
        self.metrics.sent.inc_by(settled.sent as u64);
        lane.reporter.lose(Loss::Refused, settled.refused, now);
        self.is_changed |= settled.sent + settled.refused > 0;

        match result {
            Ok(connection) => {
                lane.connection = Some((connection, now.instant));
                lane.backoff = None;
                lane.reporter.failure = None;
            }
            Err(failure) => {
                lane.reporter.fail(&failure, now);
                lane.pause_end = failure.retry_after.map(|pause| now.after(pause));

                // After a refusal, the next request has other content and need not wait.
                if settled.refused == 0 {
                    lane.backoff = lane.backoff.or_else(|| lane.route.as_ref().map(Q::backoff));
                    lane.retry_time = lane.backoff.as_mut().map(|backoff| now.after(backoff.next_delay()));
                    lane.has_given_up = is_closing;
                }
            }
        }
        self.count_waiting();
    }

    /// The time from which the content must be in the outbox.
    pub(super) fn save_time(&self) -> Option<Instant> {
        self.lanes.values().filter_map(|lane| lane.queue.save_time()).min()
    }

    /// Empty lanes are saved too, so that they do not count as new ones after a restart.
    pub(super) fn save(&self) -> Content<Q::Saved> {
        self.lanes.iter().map(|(name, lane)| (name.clone(), lane.queue.save())).collect()
    }

    /// The queues of the destinations that are in the settings.
    pub(super) fn queues(&self) -> impl Iterator<Item = (&String, &Q)> {
        self.lanes.iter().filter(|(_, lane)| lane.route.is_some()).map(|(name, lane)| (name, &lane.queue))
    }

    pub(super) fn is_idle(&self) -> bool {
        self.lanes.values().all(|lane| lane.queue.is_idle() && !lane.is_sending) && self.problems().next().is_none()
    }

    pub(super) fn problems(&self) -> impl Iterator<Item = String> {
        let reporters = self.lanes.values().filter(|lane| lane.route.is_some()).map(|lane| &lane.reporter);
        reporters.flat_map(|reporter| [&reporter.failure, &reporter.loss]).flatten().map(|problem| problem.text.clone())
    }

    /// Empties the lanes for good.
    pub(super) fn end(&mut self, is_saved: bool, now: Now) {
        for mut lane in std::mem::take(&mut self.lanes).into_values() {
            if !is_saved {
                lane.reporter.lose(Loss::Stopped, lane.queue.waiting(), now);
            }
        }

        self.is_ended = true;
        self.count_waiting();
    }

    fn count_waiting(&mut self) {
        let waiting: usize = self.lanes.values().map(|lane| lane.queue.waiting()).sum();
        self.metrics.waiting.inc_by(waiting as i64 - self.counted as i64);
        self.counted = waiting;
    }
}
