//! The sessions of one connected agent: what it has been told, and what it has answered.
//!
//! Invariant: orders are the difference between the table and what was sent on this connection. A
//! new connection therefore repeats them all.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tailwater_model::Timestamp;
use tailwater_sessions::protocol::{Confirmation, FromAgent, MAX_HISTORY_SECONDS, Order, ToAgent};
use tailwater_sessions::{Demand, Feedback, Session};

use crate::sessions::request::time_text;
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
            let (demand, ends_at) = (session.demand(idle_timeout, now), session.ending().0);
            let sent = self.sent.entry(session.id.clone()).or_insert(Sent { demand: None, ends_at, revision: 0 });
            let Some(demand) = demand else {
                orders.extend(sent.demand.take().map(|_| ToAgent::Stop { session: session.id.clone(), idle: true }));
                continue;
            };
            let covers = |known: &Demand| known.queries == demand.queries && known.awaited.is_superset(&demand.awaited);
            if sent.ends_at == ends_at && sent.demand.as_ref().is_some_and(covers) {
                continue;
            }
            self.last_revision += 1;
            let mut queries = Vec::from_iter(demand.queries.iter().cloned());
            // An agent that knows only `query` sends a superset.
            let query = if queries.len() == 1 { queries.remove(0) } else { session.scope.clone() };
            let seconds = ends_at.since(now).as_secs_f64().ceil() as u64;
            let (id, revision) = (session.id.clone(), Some(self.last_revision));
            let order = Order { session: id, query, queries, seconds, history_seconds: None, revision };
            orders.push(if sent.demand.is_some() {
                ToAgent::Update(order)
            } else {
                // An agent that learns of a session late begins where the session did.
                let age = now.since(Timestamp(session.started_at)).as_secs_f64().round() as u64;
                let history = session.history_seconds.saturating_add(age).min(MAX_HISTORY_SECONDS);
                ToAgent::Start(Order { history_seconds: Some(history), ..order })
            });
            *sent = Sent { demand: Some(demand), ends_at, revision: self.last_revision };
        }
        orders
    }

    /// Records a message about a session. Sessions of other agents are never changed.
    pub(super) fn on_message(&self, hub: &Hub, agent: (&str, &str), message: &FromAgent) {
        let (id, urgency) = match message {
            FromAgent::Started(answer) | FromAgent::Updated(answer) => (&answer.session, Urgency::Now),
            FromAgent::Lost(lost) => (&lost.session, Urgency::Now),
            FromAgent::Progress(progress) | FromAgent::Stopped(progress) => (&progress.session, Urgency::Soon),
            _ => return,
        };
        let is_own = |session: &Session| (session.tenant.as_str(), session.agent_id()) == (agent.0, Some(agent.1));
        if !hub.read(|table| table.session(id).is_some_and(is_own)) {
            return;
        }
        hub.update(urgency, id, |session, member| {
            let begin = Timestamp(session.started_at).saturating_sub(Duration::from_secs(session.history_seconds));
            let feedback = session.feedback.write(member);
            match message {
                FromAgent::Started(answer) => {
                    on_started(feedback, answer, begin, hub.clock.now());
                    self.on_confirmed(feedback, answer);
                }
                FromAgent::Updated(answer) => self.on_confirmed(feedback, answer),
                FromAgent::Lost(lost) => feedback.on_lost(lost),
                FromAgent::Progress(progress) | FromAgent::Stopped(progress) => {
                    feedback.given = feedback.given.max((progress.lines, progress.bytes));
                    feedback.is_behind = progress.behind;
                }
                _ => {}
            }
        });
    }

    fn on_confirmed(&self, feedback: &mut Feedback, answer: &Confirmation) {
        let sent = self.sent.get(&answer.session).filter(|sent| answer.revision.is_none_or(|r| r == sent.revision));
        if let Some(sent) = sent {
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
        feedback.add_loss("agent_restarted", 0, (time_text(begin.nanos()), time_text(now.nanos())));
    } else if answer.history_cut {
        feedback.add_loss("history_incomplete", 0, (time_text(begin.nanos()), answer.from.chars().take(40).collect()));
    }
}
