//! The sessions of one connected agent: the orders that it gets, and its answers.
//!
//! Invariant: orders are the difference between the table and what was sent on this connection. A
//! new connection therefore repeats them all.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tailwater_model::Timestamp;
use tailwater_model::format::format_time;
use tailwater_sessions::protocol::{Confirmation, FromAgent, MAX_HISTORY_SECONDS, Order, ToAgent};
use tailwater_sessions::{AgentKey, Demand, Feedback, Session, Volume};

use crate::sessions::{Hub, Urgency};

/// The last order for a session.
struct Sent {
    /// `None` while the agent is told to pause.
    demand: Option<Demand>,
    ends_at: Timestamp,
    revision: u64,
}

#[derive(Default)]
pub(super) struct Orders {
    sent: BTreeMap<String, Sent>,
    last_revision: u64,
}

impl Orders {
    /// Returns the orders that make the agent serve exactly these running sessions.
    pub(super) fn update(&mut self, sessions: &[&Session], idle_timeout: Duration, now: Timestamp) -> Vec<ToAgent> {
        let ended = self.sent.extract_if(.., |id, _| sessions.iter().all(|session| session.id != *id));
        let mut orders: Vec<_> = ended.map(|(session, _)| ToAgent::Stop { session, idle: false }).collect();

        for session in sessions {
            if let Some(order) = self.next_order(session, idle_timeout, now) {
                orders.push(order);
            }
        }
        orders
    }

    /// The order for a running session, unless the last one still holds.
    fn next_order(&mut self, session: &Session, idle_timeout: Duration, now: Timestamp) -> Option<ToAgent> {
        let ends_at = session.ending().at;
        let sent = self.sent.entry(session.id.clone()).or_insert(Sent { demand: None, ends_at, revision: 0 });
        let is_running = sent.demand.is_some();

        let Some(demand) = session.demand(idle_timeout, now) else {
            sent.demand = None;
            return is_running.then(|| ToAgent::Stop { session: session.id.clone(), idle: true });
        };
        let covers = |known: &Demand| known.queries == demand.queries && known.awaited.is_superset(&demand.awaited);
        if sent.ends_at == ends_at && sent.demand.as_ref().is_some_and(covers) {
            return None;
        }

        let mut queries = Vec::from_iter(demand.queries.iter().cloned());
        // An agent that knows only `query` sends a superset.
        let query = if queries.len() == 1 { queries.remove(0) } else { session.scope.clone() };

        self.last_revision += 1;
        *sent = Sent { demand: Some(demand), ends_at, revision: self.last_revision };
        let order = Order {
            session: session.id.clone(),
            query,
            queries,
            seconds: ends_at.since(now).as_secs_f64().ceil() as u64,
            history_seconds: None,
            revision: Some(self.last_revision),
        };
        if is_running {
            return Some(ToAgent::Update(order));
        }

        // An agent that learns of a session late begins where the session did.
        let age = now.since(session.started_at).as_secs_f64().round() as u64;
        let history = session.history_seconds.saturating_add(age).min(MAX_HISTORY_SECONDS);
        Some(ToAgent::Start(Order { history_seconds: Some(history), ..order }))
    }

    /// Records a message about a session. Sessions of other agents are never changed.
    pub(super) fn on_message(&self, hub: &Hub, agent: &AgentKey, message: &FromAgent) {
        let (id, urgency) = match message {
            FromAgent::Started(answer) | FromAgent::Updated(answer) => (&answer.session, Urgency::Now),
            FromAgent::Lost(lost) => (&lost.session, Urgency::Now),
            FromAgent::Progress(progress) | FromAgent::Stopped(progress) => (&progress.session, Urgency::Soon),
            _ => return,
        };

        let is_own = |session: &Session| session.tenant == agent.tenant && session.agent_id() == Some(&agent.id);
        if !hub.read(|table| table.session(id).is_some_and(is_own)) {
            return;
        }

        hub.update(urgency, id, |session, member| {
            let begin = session.begin();
            let feedback = session.feedback.write(member);
            match message {
                FromAgent::Started(answer) => {
                    on_started(feedback, answer, begin, hub.clock.now());
                    self.on_confirmed(feedback, answer);
                }
                FromAgent::Updated(answer) => self.on_confirmed(feedback, answer),
                FromAgent::Lost(lost) => feedback.on_lost(lost),
                FromAgent::Progress(progress) | FromAgent::Stopped(progress) => {
                    feedback.given = feedback.given.max(Volume { lines: progress.lines, bytes: progress.bytes });
                    feedback.is_behind = progress.behind;
                }
                _ => {}
            }
        });
    }

    fn on_confirmed(&self, feedback: &mut Feedback, answer: &Confirmation) {
        let Some(sent) = self.sent.get(&answer.session) else { return };
        if answer.revision.is_none_or(|revision| revision == sent.revision) {
            feedback.applied = sent.demand.as_ref().map_or_else(BTreeSet::new, |demand| demand.awaited.clone());
        }
    }
}

/// `begin` is the time of the oldest line that the session wants.
fn on_started(feedback: &mut Feedback, answer: &Confirmation, begin: Timestamp, now: Timestamp) {
    let had_run = feedback.run.is_some();
    if !feedback.begin_run(&answer.run) {
        return;
    }

    if had_run {
        feedback.add_loss("agent_restarted", 0, (format_time(begin), format_time(now)));
    } else if answer.history_cut {
        feedback.add_loss("history_incomplete", 0, (format_time(begin), answer.from.chars().take(40).collect()));
    }
}

#[cfg(test)]
mod tests {
    use tailwater_sessions::protocol::{Lost, Progress};
    use tailwater_sessions::{Presence, Versioned};

    use super::*;
    use crate::sessions::testing::{IDLE, Setup, at, session};

    fn view(session: &mut Session, viewer: &str, query: &str, awaited: Option<u64>, seconds: u64) {
        let presence = Presence { queries: vec![query.into()], awaited, seen_at: at(seconds), has_left: false };
        session.viewers.insert(viewer.into(), Versioned::new("m", presence));
        session.was_viewed = true;
    }

    fn order(query: &str, seconds: u64, revision: u64) -> Order {
        Order { session: "s".into(), query: query.into(), seconds, revision: Some(revision), ..Order::default() }
    }

    fn confirmation(run: &str, revision: u64) -> Confirmation {
        Confirmation { session: "s".into(), run: run.into(), revision: Some(revision), ..Confirmation::default() }
    }

    #[test]
    fn orders_are_sent_only_for_changes() {
        let mut orders = Orders::default();
        let mut session = session("s");
        view(&mut session, "v", "q", None, 0);

        let start = Order { history_seconds: Some(10), ..order("q", 290, 1) };
        assert_eq!(orders.update(&[&session], IDLE, at(10)), [ToAgent::Start(start)]);
        assert_eq!(orders.update(&[&session], IDLE, at(11)), []);

        session.terms.write("m").expires_at = at(400);
        assert_eq!(orders.update(&[&session], IDLE, at(12)), [ToAgent::Update(order("q", 388, 2))]);

        assert_eq!(orders.update(&[], IDLE, at(13)), [ToAgent::Stop { session: "s".into(), idle: false }]);
        assert_eq!(orders.update(&[], IDLE, at(14)), []);
    }

    #[test]
    fn several_queries_come_with_their_superset() {
        let mut session = session("s");
        session.scope = "scope".into();
        view(&mut session, "v", "p", None, 0);
        view(&mut session, "w", "q", None, 0);

        let start = Order { queries: vec!["p".into(), "q".into()], history_seconds: Some(0), ..order("scope", 300, 1) };
        assert_eq!(Orders::default().update(&[&session], IDLE, at(0)), [ToAgent::Start(start)]);
    }

    #[test]
    fn agent_pauses_without_viewers_and_starts_again() {
        let mut orders = Orders::default();
        let mut session = session("s");
        orders.update(&[&session], IDLE, at(0));

        assert_eq!(orders.update(&[&session], IDLE, at(60)), [ToAgent::Stop { session: "s".into(), idle: true }]);
        assert_eq!(orders.update(&[&session], IDLE, at(61)), []);

        view(&mut session, "v", "q", None, 100);
        let start = Order { history_seconds: Some(100), ..order("q", 200, 2) };
        assert_eq!(orders.update(&[&session], IDLE, at(100)), [ToAgent::Start(start)]);
    }

    #[test]
    fn only_the_last_revision_confirms_a_filter() {
        let setup = Setup::with_session();
        let mut orders = Orders::default();
        let mut session = session("s");
        orders.update(&[&session], IDLE, at(0));
        view(&mut session, "v", "q", Some(7), 0);
        orders.update(&[&session], IDLE, at(0));

        for (revision, is_applied) in [(1, false), (2, true)] {
            orders.on_message(&setup.hub, &AgentKey::new("t", "a"), &FromAgent::Updated(confirmation("", revision)));
            assert_eq!(setup.session().feedback.value.applied.contains(&7), is_applied);
        }
    }

    #[test]
    fn restart_of_the_agent_is_a_loss_and_keeps_totals() {
        let setup = Setup::with_session();
        let receive = |message| Orders::default().on_message(&setup.hub, &AgentKey::new("t", "a"), &message);

        for run in ["first", "first", "second"] {
            receive(FromAgent::Started(confirmation(run, 1)));
            receive(FromAgent::Progress(Progress { session: "s".into(), lines: 2, bytes: 20, ..Progress::default() }));
        }

        let session = setup.session();
        let reasons: Vec<_> = session.feedback.value.losses.iter().map(|loss| loss.reason.as_str()).collect();
        assert_eq!(reasons, ["agent_restarted"]);
        assert_eq!(session.volume(), Volume { lines: 4, bytes: 40 });
    }

    #[test]
    fn sessions_of_other_agents_are_not_changed() {
        let setup = Setup::with_session();
        let lost = FromAgent::Lost(Lost { session: "s".into(), count: 1, ..Lost::default() });

        for other in [AgentKey::new("t", "other"), AgentKey::new("other", "a")] {
            Orders::default().on_message(&setup.hub, &other, &lost);
        }
        assert_eq!(setup.session(), session("s"));
    }
}
