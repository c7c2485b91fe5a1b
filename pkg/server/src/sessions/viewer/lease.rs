//! A viewer's place in a session: its presence in the record, and the events that follow from it.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use tailwater_model::Timestamp;
use tailwater_sessions::{End, Filter, Presence, Session, Table, Versioned};
use tokio::sync::watch;
use tokio::time::{Instant, timeout, timeout_at};

use super::messages::{Messages, time_text};
use crate::access::Denial;
use crate::app::App;
use crate::sessions::request::{self, Asker, too_many};
use crate::sessions::{Hub, Urgency};

/// Time before the end at which viewers are warned.
const WARNING: Duration = Duration::from_secs(30);

/// Time between two renewals of the presence.
const RENEWAL: Duration = Duration::from_secs(2);

/// Time for an agent to confirm a filter.
const AGENT_TIMEOUT: Duration = Duration::from_secs(5);

/// Most queries of one viewer: the present one, and those whose end the client may not know of.
const MAX_QUERIES: usize = 4;

/// What a viewer has been told.
#[derive(Clone, Copy)]
struct Told {
    expires_at: i64,
    /// The end of which it was warned.
    warned_of: Option<Timestamp>,
    is_online: bool,
    viewers: usize,
}

pub(super) struct Seat {
    hub: Arc<Hub>,
    /// The record at the time of joining.
    pub(super) session: Session,
    id: String,
    /// The end of the viewer's own credential.
    credential_expires_at: Option<Timestamp>,
    /// False if the agent sends lines that this viewer may not see. Its rate would then answer the
    /// viewer's guesses, and its losses would count those lines.
    sees_all_lines: bool,
    /// True if its lines count for the session.
    counts: bool,
    queries: Vec<String>,
    told: Told,
    changes: watch::Receiver<()>,
    due: Instant,
    renewed_at: Instant,
}

/// Returns whether a session's agent is online, and whether it sends on demand.
fn agent_state(hub: &Hub, table: &Table, session: &Session) -> (bool, bool) {
    let Some(id) = session.agent_id() else { return (true, false) };
    table.agent(&session.tenant, id).map_or((false, false), |agent| (hub.is_online(agent), !agent.always_sends))
}

impl Seat {
    /// Takes a place. Also returns false if the agent has meanwhile sent only for other filters.
    ///
    /// # Errors
    /// 429 if the session has all its viewers.
    pub(super) fn take(app: &App, asker: &Asker, session: Session, filter: &Filter) -> Result<(Self, bool), Denial> {
        let (hub, config, now) = (Arc::clone(&app.sessions), &app.config.sessions, app.clock.now());
        let sees_all_lines = asker.restriction().is_none() || asker.has_role_of(&session);
        let (id, query) = (format!("{:016x}", fastrand::u64(..)), session.agent_query(filter, sees_all_lines));
        let (viewers, was_requested) = hub.change(Urgency::Now, |table| {
            let is_on_demand = agent_state(&hub, table, &session).1;
            let known = table.session(&session.id).unwrap_or(&session);
            let viewers = hub.viewers(known, now);
            if config.max_viewers > 0 && viewers >= config.max_viewers {
                return Err(too_many(app, "sessions.max_viewers", &format!("the session has {viewers} viewers")));
            }
            let supersets =
                [session.agent_query(filter, true), session.agent_query(filter, false), session.scope.clone()];
            let demand = known.demand(config.idle_timeout, now).filter(|_| is_on_demand);
            table.update_session(&session.id, |session| {
                let presence = Presence { queries: vec![query.clone()], seen_at: now.nanos(), ..Presence::default() };
                // The new lease replaces equal ones of connections that have ended.
                let left =
                    session.viewers.values_mut().filter(|v| v.value.has_left && v.value.queries == presence.queries);
                left.for_each(|viewer| viewer.write(hub.member()).queries.clear());
                session.viewers.insert(id.clone(), Versioned::new(hub.member(), presence));
                session.was_viewed = true;
            });
            Ok((viewers + 1, demand.is_none_or(|demand| supersets.iter().any(|query| demand.queries.contains(query)))))
        })?;
        hub.metrics.viewers.inc();
        let seat = Self {
            credential_expires_at: asker.caller.credential().and_then(|caller| caller.expires()),
            counts: asker.has_role_of(&session),
            told: Told { expires_at: session.terms.value.expires_at, warned_of: None, is_online: true, viewers },
            changes: hub.urgent.subscribe(),
            due: Instant::now(),
            renewed_at: Instant::now(),
            queries: vec![query],
            hub,
            session,
            id,
            sees_all_lines,
        };
        Ok((seat, was_requested))
    }

    fn write(&self, urgency: Urgency, change: impl FnOnce(&mut Presence)) {
        self.hub.update(urgency, &self.session.id, |session, member| {
            let presence = session.viewers.entry(self.id.clone()).or_default().write(member);
            presence.queries.clone_from(&self.queries);
            presence.seen_at = self.hub.clock.now().nanos();
            change(presence);
        });
    }

    /// Records the lines and bytes that the viewer has received.
    pub(super) fn count(&self, volume: (u64, u64)) {
        if self.counts {
            self.hub.update(Urgency::Soon, &self.session.id, |session, _| session.viewed = session.viewed.max(volume));
        }
    }

    /// Asks the agent for the lines of a filter too. The future returns false if it has not
    /// confirmed that all its later pushes have them.
    pub(super) fn widen(&mut self, filter: &Filter) -> BoxFuture<'static, bool> {
        let (query, awaited) = (self.session.agent_query(filter, self.sees_all_lines), fastrand::u64(..1 << 53));
        let is_unchanged = self.queries.last() == Some(&query);
        self.queries.retain(|known| *known != query);
        self.queries.push(query);
        self.queries.drain(..self.queries.len().saturating_sub(MAX_QUERIES));
        let (is_online, is_on_demand) = self.hub.read(|table| agent_state(&self.hub, table, &self.session));
        if is_unchanged || !is_on_demand {
            return Box::pin(std::future::ready(true));
        }
        let (hub, id, mut changes) = (Arc::clone(&self.hub), self.session.id.clone(), self.hub.urgent.subscribe());
        self.write(Urgency::Now, |presence| presence.awaited = Some(awaited));
        let is_applied =
            move |table: &Table| table.session(&id).is_some_and(|s| s.feedback.value.applied.contains(&awaited));
        let applied = async move { while !hub.read(&is_applied) && changes.changed().await.is_ok() {} };
        Box::pin(async move { is_online && timeout(AGENT_TIMEOUT, applied).await.is_ok() })
    }

    /// Asks the agent only for the lines of this filter.
    pub(super) fn narrow(&mut self, filter: &Filter) {
        self.queries = vec![self.session.agent_query(filter, self.sees_all_lines)];
        self.write(Urgency::Now, |presence| presence.awaited = None);
    }

    /// Makes a filter that of later viewers.
    pub(super) fn publish(&self, filter: &Filter) {
        self.hub.update(Urgency::Now, &self.session.id, |session, member| {
            session.terms.write(member).filter = filter.clone()
        });
    }

    /// Returns true if lines wait at the agent.
    pub(super) fn is_agent_behind(&self) -> bool {
        self.hub.read(|table| table.session(&self.session.id).is_some_and(|session| session.feedback.value.is_behind))
    }

    /// Waits until [`Seat::look`] may find something. Cancel-safe.
    pub(super) async fn changed(&mut self) {
        if Instant::now() < self.due {
            let _changed_or_due = timeout_at(self.due, self.changes.changed()).await;
        }
    }

    /// Queues the events since the last call. Returns the end of the session, if that has come.
    pub(super) fn look(&mut self, messages: &mut Messages) -> Option<End> {
        if self.renewed_at.elapsed() >= RENEWAL {
            self.write(Urgency::Soon, |_| ());
            self.renewed_at = Instant::now();
        }
        let (hub, now) = (Arc::clone(&self.hub), self.hub.clock.now());
        hub.read(|table| {
            let Some(session) = table.session(&self.session.id) else { return Some(End::Expired) };
            for loss in &session.feedback.value.losses {
                let (number, total) = messages.token.received.loss;
                if loss.number > number {
                    let count = if self.sees_all_lines { loss.total.saturating_sub(total) } else { 0 };
                    messages.token.received.loss = (loss.number, loss.total);
                    messages.missing(&loss.reason, count, (&loss.range.0, &loss.range.1));
                }
            }
            if !session.is_running(now) {
                return Some(session.ending().1);
            }
            self.tell_changes(session, agent_state(&hub, table, session).0, messages, now);
            None
        })
    }

    fn tell_changes(&mut self, session: &Session, is_online: bool, messages: &mut Messages, now: Timestamp) {
        let (before, expires_at, viewers) = (self.told, session.terms.value.expires_at, self.hub.viewers(session, now));
        self.told = Told { expires_at, is_online, viewers, ..before };
        if expires_at != before.expires_at {
            messages.optional("session_extended", &[("expires_at", request::time_text(expires_at).into())]);
        }
        if is_online != before.is_online {
            messages.optional(if is_online { "agent_online" } else { "agent_offline" }, &[]);
        }
        if viewers != before.viewers {
            let event = if viewers > before.viewers { "viewer_joined" } else { "viewer_left" };
            messages.optional(event, &[("viewers", viewers.into())]);
        }
        let own_end = self.credential_expires_at.map(|at| (at, End::TokenExpired));
        let (ends_at, end) = own_end.filter(|own| own.0 < session.ending().0).unwrap_or(session.ending());
        let left = ends_at.since(now);
        if left <= WARNING && self.told.warned_of.replace(ends_at) != Some(ends_at) {
            let reason = if end == End::Expired { "timeout" } else { "token" };
            let seconds = left.as_secs_f64().ceil() as u64;
            messages.control("session_ending", &[("reason", reason.into()), ("seconds_remaining", seconds.into())]);
        }
        let next_event = if left > WARNING { left - WARNING } else { session.ending().0.since(now) };
        self.due = Instant::now() + next_event.min(RENEWAL);
    }

    /// The time of the oldest line that the session wants.
    pub(super) fn begin(&self) -> Timestamp {
        Timestamp(self.session.started_at).saturating_sub(Duration::from_secs(self.session.history_seconds))
    }

    /// Reports a loss of unknown size somewhere in the session so far.
    pub(super) fn report_missing(&self, messages: &mut Messages, reason: &str, until: Timestamp) {
        messages.missing(reason, 0, (&time_text(self.begin()), &time_text(until)));
    }
}

impl Drop for Seat {
    fn drop(&mut self) {
        self.write(Urgency::Now, |presence| presence.has_left = true);
        self.hub.metrics.viewers.dec();
    }
}
