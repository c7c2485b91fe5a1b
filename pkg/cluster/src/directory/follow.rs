//! A follow of a log that survives broken streams and changes of the holder.
//!
//! Invariants:
//! * Each stream starts at the position where the previous one ended. No line is repeated or lost.
//! * A stream without events is not broken while its holder sends other bytes. A new one would
//!   make a slow holder do the same work again.
//! * The owner is preferred. While a replica is followed, the owner is probed at intervals, and
//!   followed again once it has the lines up to the current position.
//! * A replica that ends before the current position is not followed, because it would not report
//!   the lines that it lacks. The exception is a log without owner whose replicas all end there: no
//!   further lines exist.
//! * If no holder can be followed, the follow yields `Unavailable` once and keeps trying. It does
//!   the same when its replica has no more lines while another replica, which may have more, is
//!   silent.
//! * While the owner shuts down in good order, the reason is [`OWNER_IS_LEAVING`]. A second
//!   `Unavailable` follows if its lines are not in blocks in time.
//! * The follow ends when the log has ended for good, or with its directory.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt as _;
use tailwater_model::{Backoff, Seq, SeqRange, Timestamp};
use tailwater_wire::log::{FollowEvent, FollowRequest, FollowStream, Gap, LogReader, MatchedBatch, OWNER_IS_LEAVING};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until};

use super::routes::{Heads, LogRoutes, Route, Routes};
use crate::member::MemberState;
use crate::rpc::{FOLLOW_ENDED, HEARTBEAT_INTERVAL};

/// Silence after which a stream is considered broken.
const SILENCE_TIMEOUT: Duration = HEARTBEAT_INTERVAL.saturating_mul(6);

/// [`SILENCE_TIMEOUT`] for members that gossip reports as dead.
const DEAD_MEMBER_SILENCE_TIMEOUT: Duration = HEARTBEAT_INTERVAL.saturating_mul(2);

/// Longest time without an event while the holder sends anything, such as pings.
const BUSY_HOLDER_TIMEOUT: Duration = Duration::from_secs(30);

/// Longest time without an event while the holder sends [`MIN_TRANSFER_BYTES`] per timeout.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(600);

/// The same if another holder could serve the follow. The bytes may be those of other calls.
const REPLACEABLE_TRANSFER_TIMEOUT: Duration = Duration::from_secs(120);

const MIN_TRANSFER_BYTES: u64 = 2048;

/// Lifetime after which a stream counts as stable. The backoff is reset then.
const MIN_STABLE_LIFETIME: Duration = Duration::from_secs(1);

/// Time that an owner may take to flush and leave before its log counts as unavailable.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(30);

/// Time in which gossip tells why an owner has ended its streams.
const GOSSIP_DELAY: Duration = Duration::from_secs(3);

const INITIAL_BACKOFF: Duration = Duration::from_millis(50);
const MAX_BACKOFF: Duration = Duration::from_secs(1);

/// Result of probing the other holders while a replica is followed.
struct ProbeResult {
    /// Holder to switch to, with its last position.
    better: Option<(Seq, Arc<Route>)>,
    /// Reason why lines may be missing: the replica has no more, and another one is silent.
    uncertainty: Option<Arc<str>>,
}

type Probe = Pin<Box<dyn Future<Output = ProbeResult> + Send>>;

/// The open stream of a holder.
struct HolderStream {
    route: Arc<Route>,
    reader: Arc<dyn LogReader>,
    events: FollowStream,
    /// Time of the first event.
    works_since: Option<Instant>,
}

/// The wait for the next event of a stream.
struct Silence {
    since: Instant,
    timeout: Duration,
    deadline: Instant,
    /// [`LogReader::received_bytes`] when the deadline was set.
    received_bytes: u64,
}

impl Silence {
    fn begin(timeout: Duration, received_bytes: u64) -> Self {
        let since = Instant::now();
        Self { since, timeout, deadline: since + timeout, received_bytes }
    }

    /// Moves the deadline. Returns false if the holder has sent too little to deserve that.
    fn extend(&mut self, received_bytes: u64, is_replaceable: bool) -> bool {
        let limit = match received_bytes.saturating_sub(self.received_bytes) {
            0 => return false,
            1..MIN_TRANSFER_BYTES => BUSY_HOLDER_TIMEOUT,
            _ if is_replaceable => REPLACEABLE_TRANSFER_TIMEOUT,
            _ => TRANSFER_TIMEOUT,
        };
        self.received_bytes = received_bytes;
        self.deadline = Instant::now() + self.timeout;
        self.since.elapsed() < limit
    }
}

/// State of a follow.
pub(super) struct RoutedFollow {
    log_routes: Arc<LogRoutes>,
    changes: watch::Receiver<Arc<Routes>>,
    /// Request for the next stream. All lines up to its `after` have been yielded.
    request: FollowRequest,
    watermark: Timestamp,
    stream: Option<HolderStream>,
    /// Members that failed since a stream last worked, or since the last backoff.
    failed: Vec<String>,
    /// Reason of the last failure.
    reason: Arc<str>,
    /// True after `Unavailable` was yielded, until a stream works again.
    is_unavailable: bool,
    /// True if the last `Unavailable` has only said that the owner is leaving.
    is_excused: bool,
    /// Time at which a stream last worked, or the follow began.
    worked_at: Instant,
    /// True if the last stream that worked has ended without an error, as at a shutdown.
    has_ended_in_order: bool,
    /// True while the followed replica has no more lines but another replica may have some.
    is_uncertain: bool,
    backoff: Backoff,
    probe: Option<Probe>,
    next_probe: Instant,
}

impl RoutedFollow {
    pub(super) fn new(log_routes: Arc<LogRoutes>, request: FollowRequest) -> Self {
        log_routes.metrics.follows.inc();
        let changes = log_routes.routes.subscribe();
        Self {
            log_routes,
            changes,
            request,
            watermark: Timestamp::MIN,
            stream: None,
            failed: Vec::new(),
            reason: "no node that has it is known".into(),
            is_unavailable: false,
            is_excused: false,
            worked_at: Instant::now(),
            has_ended_in_order: false,
            is_uncertain: false,
            backoff: Backoff::new(INITIAL_BACKOFF, MAX_BACKOFF),
            probe: None,
            next_probe: Instant::now(),
        }
    }

    /// Returns the next event, or `None` when the log has ended for good.
    pub(super) async fn next(&mut self) -> Option<FollowEvent> {
        loop {
            if self.changes.borrow().ended {
                return None;
            }
            if self.stream.is_none() && !self.connect().await {
                self.failed.clear();
                if let Some(event) = self.mark_unavailable() {
                    return Some(event);
                }
                let delay = self.backoff.next_delay();
                tokio::select! {
                    () = sleep(delay) => {}
                    // A change of the routes shortens the backoff, but not below its minimum.
                    changed = self.changes.changed() => {
                        changed.ok()?;
                        sleep(INITIAL_BACKOFF).await;
                    }
                }
                continue;
            }
            if let Some(event) = self.next_of_stream().await {
                return Some(event);
            }
        }
    }

    /// Returns `Unavailable`, unless it has been yielded already.
    fn mark_unavailable(&mut self) -> Option<FollowEvent> {
        let is_leaving = self.is_owner_leaving();
        let is_new = !std::mem::replace(&mut self.is_unavailable, true);
        if is_new {
            self.log_routes.metrics.follows_away.inc();
        } else if is_leaving || !self.is_excused {
            return None;
        }

        self.is_excused = is_leaving;
        let reason = if is_leaving { OWNER_IS_LEAVING.into() } else { Arc::clone(&self.reason) };
        Some(FollowEvent::Unavailable { reason })
    }

    /// Returns true while the owner shuts down, and its lines can still be expected in blocks.
    fn is_owner_leaving(&self) -> bool {
        let silence = self.worked_at.elapsed();
        let is_leaving = self
            .log_routes
            .owning_member()
            .is_some_and(|owner| owner.state == MemberState::Leaving && (owner.alive || owner.flushed.is_some()));

        (is_leaving && silence < LEAVE_TIMEOUT) || (self.has_ended_in_order && silence < GOSSIP_DELAY)
    }

    /// Opens a stream from the holder that is most likely to work. Returns false if none is left.
    async fn connect(&mut self) -> bool {
        let routes = Arc::clone(&self.changes.borrow_and_update());
        let owner = routes.owner().filter(|owner| !self.failed.contains(&owner.name));
        if let Some(owner) = owner
            && owner.is_healthy()
            && self.open(owner)
        {
            return true;
        }
        let replicas = routes.list.iter().filter(|route| !route.owner && !self.failed.contains(&route.name));
        let replicas: Vec<_> = replicas.cloned().collect();
        let heads = self.log_routes.heads_reaching(&replicas, self.request.after).await.list;
        for (head, route) in &heads {
            if *head < self.request.after {
                let after = self.request.after;
                self.reason = format!("the replica on {} ends at {head}, before {after}", route.name).into();
                continue;
            }
            if self.open(route) {
                return true;
            }
        }
        // Without an owner, nothing follows the highest position of all replicas. Lines after it
        // that were yielded earlier are lost with the owner.
        if routes.owner().is_none() && heads.len() == routes.list.len() {
            return heads.first().is_some_and(|(_, route)| self.open(route));
        }
        // The owner is the last resort: gossip may be wrong, and an earlier failure may have
        // passed.
        owner.is_some_and(|owner| self.open(owner))
    }

    fn open(&mut self, route: &Arc<Route>) -> bool {
        let Some(reader) = route.reader(self.log_routes.log) else {
            self.reason = route.absence().into();
            return false;
        };
        let events = reader.follow(self.request.clone());
        self.stream = Some(HolderStream { route: Arc::clone(route), reader, events, works_since: None });
        self.is_uncertain = false;
        self.probe = None;
        self.next_probe = self.log_routes.probes.next_due();
        true
    }

    /// Waits for an event of the open stream. Returns `None` if the stream broke, was replaced, or
    /// has another timeout now.
    async fn next_of_stream(&mut self) -> Option<FollowEvent> {
        let stream = self.stream.as_mut()?;
        let on_replica = !stream.route.owner;
        let on_blocks = stream.route.is_blocks();
        let routes = Arc::clone(&self.changes.borrow_and_update());
        if on_blocks && !routes.is_flushed() {
            // The owner has started again.
            self.stream = None;
            return None;
        }
        let listed = routes.list.iter().find(|route| route.name == stream.route.name);
        let usable = listed.is_some_and(|route| route.usable);
        let silence_timeout = if usable { SILENCE_TIMEOUT } else { DEAD_MEMBER_SILENCE_TIMEOUT };
        let mut silence = Silence::begin(silence_timeout, stream.reader.received_bytes());
        loop {
            let stream = self.stream.as_mut()?;
            tokio::select! {
                biased;
                event = stream.events.next() => return match event {
                    None => self.on_broken(FOLLOW_ENDED),
                    Some(FollowEvent::Unavailable { reason }) => self.on_broken(&reason),
                    // While lines may be missing, an idle replica does not make the log available.
                    Some(FollowEvent::Idle { .. }) if self.is_uncertain => None,
                    Some(event) => {
                        self.is_uncertain = false;
                        self.on_event();
                        self.advance(event)
                    }
                },
                result = async {
                    match &mut self.probe {
                        Some(probe) => probe.await,
                        None => std::future::pending().await,
                    }
                } => {
                    self.probe = None;
                    self.next_probe = self.log_routes.probes.next_due();
                    let ProbeResult { better, uncertainty } = result;
                    if let Some((head, route)) = better && head >= self.request.after && self.open(&route) {
                        self.log_routes.metrics.follow_returns.inc_by(route.owner.into());
                        return None;
                    }
                    self.is_uncertain = uncertainty.is_some();
                    if let Some(reason) = uncertainty {
                        self.reason = reason;
                        if let Some(event) = self.mark_unavailable() {
                            return Some(event);
                        }
                    }
                    // A probe says nothing about the stream of a replica, so its deadline stays.
                }
                () = sleep_until(self.next_probe), if on_replica && self.probe.is_none() => {
                    self.probe = Some(self.probe_holders());
                }
                changed = self.changes.changed() => {
                    // The sender is dropped with the directory.
                    if changed.is_err() || self.changes.borrow().ended {
                        return None;
                    }
                    if on_replica && self.probe.is_none() {
                        self.probe = Some(self.probe_holders());
                    }
                    let name = &self.stream.as_ref()?.route.name;
                    let still_usable = self.changes.borrow().list.iter().any(|route| route.name == *name && route.usable);
                    if still_usable != usable {
                        // The next call applies the other silence timeout.
                        return None;
                    }
                }
                () = sleep_until(silence.deadline) => {
                    // A holder that is starting answers pings, but has no lines to send.
                    let is_starting = listed.is_some_and(|route| !route.usable && !route.away);
                    let is_replaceable = routes.list.iter().filter(|route| route.usable).count() > 1;
                    if is_starting || !silence.extend(stream.reader.received_bytes(), is_replaceable) {
                        return self.on_broken(&format!("silent for {}s", silence.since.elapsed().as_secs()));
                    }
                }
            }
        }
    }

    /// Looks for the owner, or for a replica with more lines if the followed one has no more.
    fn probe_holders(&self) -> Probe {
        let heads = self.log_routes.probe();
        let position = self.request.after;
        let current = self.stream.as_ref().map(|stream| stream.route.name.clone());
        Box::pin(async move {
            let heads = heads.await;
            let Heads { list, silent, .. } = &*heads;
            if let Some(owner) = list.iter().find(|(head, route)| route.owner && *head >= position) {
                owner.1.mark_healthy();
                return ProbeResult { better: Some(owner.clone()), uncertainty: None };
            }
            let current_head = list
                .iter()
                .find(|(_, route)| Some(&route.name) == current.as_ref())
                .map_or(Seq::BEGINNING, |(head, _)| *head);
            let is_exhausted = current_head <= position;
            let better = list.iter().find(|(head, _)| is_exhausted && *head > position).cloned();
            let uncertainty = (is_exhausted && !silent.is_empty()).then(|| {
                let current = current.unwrap_or_default();
                format!("the replica on {current} may be behind {}, which does not respond", silent.join(", ")).into()
            });
            ProbeResult { better, uncertainty }
        })
    }

    /// Records that the stream works.
    fn on_event(&mut self) {
        let Some(stream) = &mut self.stream else { return };
        let since = *stream.works_since.get_or_insert_with(|| {
            stream.route.mark_healthy();
            Instant::now()
        });
        self.failed.clear();
        self.worked_at = Instant::now();
        self.has_ended_in_order = false;
        if since.elapsed() >= MIN_STABLE_LIFETIME {
            self.backoff.reset();
        }
        if std::mem::take(&mut self.is_unavailable) {
            self.log_routes.metrics.follows_away.dec();
        }
    }

    /// Drops a broken stream. Always returns `None`.
    fn on_broken(&mut self, reason: &str) -> Option<FollowEvent> {
        let stream = self.stream.take()?;
        self.probe = None;
        self.log_routes.metrics.follow_breaks.inc();
        stream.route.mark_failed();
        self.has_ended_in_order |= stream.route.owner && stream.works_since.is_some() && reason.ends_with(FOLLOW_ENDED);
        self.reason = format!("{}: {reason}", stream.route.name).into();
        // A holder whose stream was stable is retried at once, any other one after the next
        // backoff.
        if stream.works_since.is_none_or(|since| since.elapsed() < MIN_STABLE_LIFETIME) {
            self.failed.push(stream.route.name.clone());
        }
        None
    }

    /// Advances the position to that of an event. Removes the parts of the event that were yielded
    /// before.
    fn advance(&mut self, event: FollowEvent) -> Option<FollowEvent> {
        let position = self.request.after;
        match event {
            FollowEvent::Lines(batch) => {
                if batch.through <= position {
                    return None;
                }
                self.request.after = batch.through;
                self.watermark = self.watermark.max(batch.watermark);
                if batch.lines.iter().all(|line| line.seq > position || line.seq == Seq::BEGINNING) {
                    return Some(FollowEvent::Lines(batch));
                }
                let lines: Vec<_> = batch.lines.iter().filter(|line| line.seq > position).cloned().collect();
                if lines.is_empty() {
                    return Some(FollowEvent::Idle {
                        through: batch.through,
                        watermark: self.watermark,
                        lag: Duration::ZERO,
                    });
                }
                Some(FollowEvent::Lines(Arc::new(MatchedBatch { lines, ..MatchedBatch::clone(&batch) })))
            }
            FollowEvent::Idle { through, watermark, lag } => {
                // The watermark of a holder that is behind the position does not apply to later
                // lines.
                if through >= position {
                    self.request.after = through;
                    self.watermark = self.watermark.max(watermark);
                }
                Some(FollowEvent::Idle { through: self.request.after, watermark: self.watermark, lag })
            }
            FollowEvent::Gap(gap) => {
                if gap.range.through <= position {
                    return None;
                }
                self.request.after = gap.range.through;
                Some(FollowEvent::Gap(Gap {
                    range: SeqRange { after: gap.range.after.max(position), ..gap.range },
                    ..gap
                }))
            }
            FollowEvent::Unavailable { .. } => None,
        }
    }
}

impl Drop for RoutedFollow {
    fn drop(&mut self) {
        self.log_routes.metrics.follows.dec();
        if self.is_unavailable {
            self.log_routes.metrics.follows_away.dec();
        }
    }
}
