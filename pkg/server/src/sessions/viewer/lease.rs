//! A viewer's lease on a session: its presence in the record, and the events that follow from it.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use tailwater_config::SessionsConfig;
use tailwater_model::Timestamp;
use tailwater_model::format::format_time;
use tailwater_sessions::{End, Ending, Filter, Presence, Session, Table, Versioned, Volume};
use tokio::sync::watch;
use tokio::time::{Instant, timeout, timeout_at};

use super::messages::{Messages, time_text};
use super::token::KnownLoss;
use crate::access::CodedError;
use crate::sessions::request::{Requester, too_many};
use crate::sessions::{Hub, Urgency};

/// Time before the end at which viewers are warned.
const WARNING: Duration = Duration::from_secs(30);

/// Time between two renewals of the presence.
const RENEWAL: Duration = Duration::from_secs(2);

/// Time for an agent to confirm a filter.
const AGENT_TIMEOUT: Duration = Duration::from_secs(5);

/// Most queries of one viewer: the present one, and those whose end the client may not know of.
const MAX_QUERIES: usize = 4;

/// The state of the session that a viewer last learned.
#[derive(Clone, Copy)]
struct LastNotified {
    expires_at: Timestamp,
    /// The end of which it was warned.
    warned_of: Option<Timestamp>,
    is_online: bool,
    viewers: usize,
}

/// The place of one viewer in a session. Dropping it marks the viewer as gone.
pub(super) struct ViewerLease {
    hub: Arc<Hub>,
    /// The record at the time of joining.
    pub(super) session: Session,
    /// False if the agent was sending only for other filters at the time of joining.
    pub(super) was_requested: bool,
    id: String,
    /// The end of the viewer's own credential.
    credential_expires_at: Option<Timestamp>,
    /// False if the agent sends lines that this viewer may not see. Its rate would then answer the
    /// viewer's guesses, and its losses would count those lines.
    sees_all_lines: bool,
    /// True if its lines count for the session.
    counts: bool,
    queries: Vec<String>,
    notified: LastNotified,
    changes: watch::Receiver<()>,
    due: Instant,
    renewed_at: Instant,
}

struct AgentState {
    is_online: bool,
    is_on_demand: bool,
}

impl AgentState {
    fn of(hub: &Hub, table: &Table, session: &Session) -> Self {
        // The lines of a selector arrive without any agent's help.
        let Some(id) = session.agent_id() else { return Self { is_online: true, is_on_demand: false } };
        match table.agent(&session.tenant, id) {
            Some(agent) => Self { is_online: hub.is_online(agent), is_on_demand: !agent.always_sends },
            None => Self { is_online: false, is_on_demand: false },
        }
    }
}

/// Returns true if the agent sends the lines of a filter, or needs no order to do so.
fn is_requested(session: &Session, filter: &Filter, idle_timeout: Duration, now: Timestamp) -> bool {
    let Some(demand) = session.demand(idle_timeout, now) else { return true };
    let supersets = [session.agent_query(filter, true), session.agent_query(filter, false), session.scope.clone()];
    supersets.iter().any(|query| demand.queries.contains(query))
}

fn add_presence(session: &mut Session, id: &str, member: &str, presence: Presence) {
    // The new lease replaces equal ones of connections that have ended.
    for viewer in session.viewers.values_mut() {
        if viewer.value.has_left && viewer.value.queries == presence.queries {
            viewer.write(member).queries.clear();
        }
    }

    session.viewers.insert(id.to_owned(), Versioned::new(member, presence));
    session.was_viewed = true;
}

impl ViewerLease {
    /// Joins a session.
    ///
    /// # Errors
    /// 429 if the session has all its viewers.
    pub(super) fn take(
        hub: &Arc<Hub>,
        config: &SessionsConfig,
        requester: &Requester,
        session: Session,
        filter: &Filter,
    ) -> Result<Self, CodedError> {
        let now = hub.clock.now();
        let id = format!("{:016x}", fastrand::u64(..));
        let sees_all_lines = requester.sees_all_lines_of(&session);
        let queries = vec![session.agent_query(filter, sees_all_lines)];

        let (other_viewers, was_requested) = hub.change(Urgency::Now, |table| {
            let current = table.session(&session.id).unwrap_or(&session);
            let viewers = hub.viewers(current, now);
            if config.max_viewers > 0 && viewers >= config.max_viewers {
                return Err(too_many(hub, "sessions.max_viewers", &format!("the session has {viewers} viewers")));
            }

            let is_on_demand = AgentState::of(hub, table, current).is_on_demand;
            let was_requested = !is_on_demand || is_requested(current, filter, config.idle_timeout, now);

            let presence = Presence { queries: queries.clone(), seen_at: now, ..Presence::default() };
            table.update_session(&session.id, |session| add_presence(session, &id, hub.member(), presence));
            Ok((viewers, was_requested))
        })?;
        hub.metrics.viewers.inc();

        let expires_at = session.terms.value.expires_at;
        Ok(Self {
            hub: Arc::clone(hub),
            credential_expires_at: requester.caller.credential().and_then(|caller| caller.expires()),
            counts: requester.has_role_of(&session),
            notified: LastNotified { expires_at, warned_of: None, is_online: true, viewers: other_viewers + 1 },
            changes: hub.urgent.subscribe(),
            due: Instant::now(),
            renewed_at: Instant::now(),
            queries,
            session,
            was_requested,
            id,
            sees_all_lines,
        })
    }

    fn write(&self, urgency: Urgency, change: impl FnOnce(&mut Presence)) {
        self.hub.update(urgency, &self.session.id, |session, member| {
            let presence = session.viewers.entry(self.id.clone()).or_default().write(member);
            presence.queries.clone_from(&self.queries);
            presence.seen_at = self.hub.clock.now();
            change(presence);
        });
    }

    /// Records the lines and bytes that the viewer has received.
    pub(super) fn count(&self, volume: Volume) {
        if self.counts {
            self.hub.update(Urgency::Soon, &self.session.id, |session, _| session.viewed = session.viewed.max(volume));
        }
    }

    /// Asks the agent for the lines of a filter too. The future returns false if it has not
    /// confirmed that all its later pushes have them.
    pub(super) fn widen(&mut self, filter: &Filter) -> BoxFuture<'static, bool> {
        let query = self.session.agent_query(filter, self.sees_all_lines);
        let is_unchanged = self.queries.last() == Some(&query);
        self.queries.retain(|known| *known != query);
        self.queries.push(query);
        self.queries.drain(..self.queries.len().saturating_sub(MAX_QUERIES));

        let agent = self.hub.read(|table| AgentState::of(&self.hub, table, &self.session));
        if is_unchanged || !agent.is_on_demand {
            return Box::pin(std::future::ready(true));
        }

        let awaited = fastrand::u64(..1 << 53);
        let mut changes = self.hub.urgent.subscribe();
        self.write(Urgency::Now, |presence| presence.awaited = Some(awaited));

        let hub = Arc::clone(&self.hub);
        let id = self.session.id.clone();
        let is_applied =
            move |table: &Table| table.session(&id).is_some_and(|s| s.feedback.value.applied.contains(&awaited));
        let applied = async move { while !hub.read(&is_applied) && changes.changed().await.is_ok() {} };
        Box::pin(async move { agent.is_online && timeout(AGENT_TIMEOUT, applied).await.is_ok() })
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

    /// Waits until [`ViewerLease::look`] may find something. Cancel-safe.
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

        let hub = Arc::clone(&self.hub);
        let now = hub.clock.now();
        hub.read(|table| {
            let Some(session) = table.session(&self.session.id) else { return Some(End::Expired) };
            self.notify_of_losses(session, messages);
            if !session.is_running(now) {
                return Some(session.ending().reason);
            }

            self.notify_of_changes(session, &AgentState::of(&hub, table, session), messages, now);
            self.warn_of_end(session, messages, now);
            None
        })
    }

    fn notify_of_losses(&self, session: &Session, messages: &mut Messages) {
        for loss in &session.feedback.value.losses {
            let known = messages.token.received.loss;
            if loss.number <= known.number {
                continue;
            }

            let count = if self.sees_all_lines { loss.total.saturating_sub(known.total) } else { 0 };
            let (from, to) = &loss.range;
            messages.token.received.loss = KnownLoss { number: loss.number, total: loss.total };
            messages.missing(&loss.reason, count, from, to);
        }
    }

    fn notify_of_changes(&mut self, session: &Session, agent: &AgentState, messages: &mut Messages, now: Timestamp) {
        let expires_at = session.terms.value.expires_at;
        if expires_at != self.notified.expires_at {
            messages.optional("session_extended", &[("expires_at", format_time(expires_at).into())]);
            self.notified.expires_at = expires_at;
        }

        if agent.is_online != self.notified.is_online {
            messages.optional(if agent.is_online { "agent_online" } else { "agent_offline" }, &[]);
            self.notified.is_online = agent.is_online;
        }

        let viewers = self.hub.viewers(session, now);
        if viewers != self.notified.viewers {
            let event = if viewers > self.notified.viewers { "viewer_joined" } else { "viewer_left" };
            messages.optional(event, &[("viewers", viewers.into())]);
            self.notified.viewers = viewers;
        }
    }

    /// Warns once of each end that is near, and sets the time of the next look.
    fn warn_of_end(&mut self, session: &Session, messages: &mut Messages, now: Timestamp) {
        let of_session = session.ending();
        let ending = match self.credential_expires_at {
            Some(at) if at < of_session.at => Ending { at, reason: End::TokenExpired },
            _ => of_session,
        };

        let left = ending.at.since(now);
        if left <= WARNING && self.notified.warned_of != Some(ending.at) {
            let reason = if ending.reason == End::Expired { "timeout" } else { "token" };
            let seconds = left.as_secs_f64().ceil() as u64;
            messages.control("session_ending", &[("reason", reason.into()), ("seconds_remaining", seconds.into())]);
            self.notified.warned_of = Some(ending.at);
        }

        let next_event = if left > WARNING { left - WARNING } else { of_session.at.since(now) };
        self.due = Instant::now() + next_event.min(RENEWAL);
    }

    /// Reports a loss of unknown size somewhere in the session so far.
    pub(super) fn report_missing(&self, messages: &mut Messages, reason: &str, until: Timestamp) {
        messages.missing(reason, 0, &time_text(self.session.begin()), &time_text(until));
    }
}

impl Drop for ViewerLease {
    fn drop(&mut self) {
        self.write(Urgency::Now, |presence| presence.has_left = true);
        self.hub.metrics.viewers.dec();
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;
    use serde_json::Value;
    use tailwater_model::Clock as _;

    use super::super::messages::Style;
    use super::super::token::Token;
    use super::*;
    use crate::sessions::testing::{IDLE, Setup, at, filter};

    fn join(setup: &Setup, pattern: &str) -> Result<ViewerLease, CodedError> {
        ViewerLease::take(&setup.hub, &setup.config.sessions, &Requester::server(), setup.session(), &filter(pattern))
    }

    fn messages() -> Messages {
        Messages::new(Style { all_events: true, ..Style::default() }, Token::default())
    }

    /// Looks at a running session, and returns one field of each new message.
    fn look(lease: &mut ViewerLease, messages: &mut Messages, field: &str) -> Vec<Value> {
        assert_eq!(lease.look(messages), None);
        let frames = std::iter::from_fn(|| messages.pop());
        frames.map(|frame| serde_json::from_slice::<Value>(&frame).unwrap()[field].take()).collect()
    }

    fn demanded_queries(setup: &Setup) -> usize {
        setup.session().demand(IDLE, setup.clock.now()).map_or(0, |demand| demand.queries.len())
    }

    #[test]
    fn viewer_limit_counts_only_present_viewers() {
        let mut setup = Setup::with_session();
        setup.config.sessions.max_viewers = 1;

        let first = join(&setup, "a").unwrap();
        assert_eq!(join(&setup, "a").err().unwrap().code, "too_many_sessions");
        assert_eq!(setup.hub.metrics.viewers.get(), 1);

        drop(first);
        let _stalled = join(&setup, "a").unwrap();
        setup.advance(20);
        assert!(join(&setup, "a").is_ok());
    }

    #[tokio::test(start_paused = true)]
    async fn lease_is_renewed_and_outlasts_its_viewer() {
        let setup = Setup::with_session();
        let mut lease = join(&setup, "a").unwrap();

        setup.advance(100);
        tokio::time::advance(RENEWAL).await;
        lease.look(&mut messages());
        assert_eq!(setup.hub.viewers(&setup.session(), at(100)), 1);

        drop(lease);
        setup.advance(59);
        assert_eq!(demanded_queries(&setup), 1);
        setup.advance(1);
        assert_eq!(demanded_queries(&setup), 0);
    }

    #[test]
    fn viewer_learns_that_its_lines_were_not_requested() {
        let setup = Setup::with_session();
        setup.connect_agent();

        drop(join(&setup, "a").unwrap());
        assert!(join(&setup, "a").unwrap().was_requested);
        assert!(!join(&setup, "b").unwrap().was_requested);
    }

    #[tokio::test(start_paused = true)]
    async fn agent_serves_both_filters_until_narrowed() {
        let setup = Setup::with_session();
        setup.connect_agent();
        let mut lease = join(&setup, "a").unwrap();

        let mut widened = lease.widen(&filter("b"));
        assert_eq!(demanded_queries(&setup), 2);
        assert_eq!((&mut widened).now_or_never(), None);

        let awaited = setup.session().demand(IDLE, at(0)).unwrap().awaited;
        setup.hub.update(Urgency::Now, "s", |session, member| session.feedback.write(member).applied = awaited);
        assert!(widened.await);

        lease.narrow(&filter("b"));
        assert_eq!(demanded_queries(&setup), 1);
    }

    #[tokio::test(start_paused = true)]
    async fn unconfirmed_filters_time_out_and_are_bounded() {
        let setup = Setup::with_session();
        setup.connect_agent();
        let mut lease = join(&setup, "a").unwrap();

        for number in 0..2 * MAX_QUERIES {
            assert!(!lease.widen(&filter(&number.to_string())).await);
        }
        assert_eq!(demanded_queries(&setup), MAX_QUERIES);
    }

    #[test]
    fn each_event_is_sent_once() {
        let setup = Setup::with_session();
        let mut lease = join(&setup, "a").unwrap();
        let messages = &mut messages();
        assert_eq!(look(&mut lease, messages, "event"), ["agent_offline"]);

        setup.connect_agent();
        let other = join(&setup, "a").unwrap();
        setup.hub.update(Urgency::Now, "s", |session, member| session.terms.write(member).expires_at = at(400));
        assert_eq!(look(&mut lease, messages, "event"), ["session_extended", "agent_online", "viewer_joined"]);

        drop(other);
        setup.advance(370);
        assert_eq!(look(&mut lease, messages, "event"), ["viewer_left", "session_ending"]);
        assert!(look(&mut lease, messages, "event").is_empty());

        setup.advance(30);
        assert_eq!(lease.look(messages), Some(End::Expired));
    }

    #[test]
    fn losses_are_counted_only_for_viewers_of_all_lines() {
        let setup = Setup::with_session();
        setup.connect_agent();
        let mut lease = join(&setup, "a").unwrap();
        let messages = &mut messages();
        let lose = |lines| {
            setup.hub.update(Urgency::Now, "s", |session, member| {
                session.feedback.write(member).add_loss("agent_buffer", lines, Default::default());
            });
        };

        // The record keeps only the newest losses, but their totals cover the others.
        for _ in 0..20 {
            lose(5);
        }
        let counts = look(&mut lease, messages, "count");
        assert_eq!(counts.iter().filter_map(Value::as_u64).sum::<u64>(), 100);

        lease.sees_all_lines = false;
        lose(5);
        assert_eq!(look(&mut lease, messages, "count"), [Value::Null]);
    }
}
