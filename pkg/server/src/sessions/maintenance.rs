//! The effects of time on sessions and agents: ends, lapsed leases, and old records.
//!
//! Invariant: every member sees by itself that a session is over. Only one records and audits that:
//! the one that has last changed its terms, or the first by name if that is gone.

use std::collections::{HashMap, VecDeque};
use std::time::Duration;

use tailwater_model::Timestamp;
use tailwater_sessions::{Agent, End, Ending, Session, Table};
use tokio::time::{Instant, sleep, timeout};

use super::{Hub, Urgency, request};
use crate::access::Access;

/// Time between two looks while sessions run.
const INTERVAL: Duration = Duration::from_millis(500);

/// Time between two purges of agents, and longest sleep without sessions.
const PURGE_INTERVAL: Duration = Duration::from_secs(600);

/// Ends the connections that the records of this member still show.
pub(super) fn close_previous(table: &mut Table, member: &str, now: Timestamp) {
    let connected = table.agents().filter(|agent| agent.is_connected && agent.member == member);
    let keys: Vec<_> = connected.map(Agent::key).collect();
    for key in keys {
        table.update_agent(&key, |agent| agent.is_connected = false);
    }

    let viewed = table.sessions().filter(|session| session.viewer_members(now).any(|other| other == member));
    let ids: Vec<_> = viewed.map(|session| session.id.clone()).collect();
    for id in ids {
        table.update_session(&id, |session| {
            for viewer in session.viewers.values_mut().filter(|viewer| viewer.writer == member) {
                viewer.write(member).has_left = true;
            }
        });
    }
}

/// Never returns.
pub(super) async fn run(hub: &Hub, access: Option<&Access>) {
    let mut purged_at = Instant::now();
    let mut urgent = hub.urgent.subscribe();

    loop {
        let now = hub.clock.now();
        urgent.mark_unchanged();
        record_due_ends(hub, access, now);

        if purged_at.elapsed() >= PURGE_INTERVAL {
            hub.change(Urgency::Soon, |table| table.purge_agents(now));
            purged_at = Instant::now();
        }

        let has_open = refresh_sessions(hub, now);
        if !has_open {
            let _changed_or_due = timeout(PURGE_INTERVAL, urgent.changed()).await;
        }
        sleep(INTERVAL).await;
    }
}

/// Purges old sessions, and updates what follows from the others. Returns true if some session has
/// no recorded end.
fn refresh_sessions(hub: &Hub, now: Timestamp) -> bool {
    hub.change_state(Urgency::Soon, |state| {
        state.table.purge_sessions(now);
        let open: Vec<_> = state.table.sessions().filter(|session| session.end.is_none()).collect();

        // Leases and terms lapse without a change of the table.
        for key in open.iter().filter_map(|session| session.agent_key()) {
            state.wake_agent(&key);
        }

        hub.rates.lock().sample(&open, now);
        hub.metrics.running.set(open.iter().filter(|session| session.is_running(now)).count() as i64);
        !open.is_empty()
    })
}

fn record_due_ends(hub: &Hub, access: Option<&Access>, now: Timestamp) {
    let due = |session: &Session| due_end(hub, access, session, now).map(|ending| (session.id.clone(), ending));
    let ended: Vec<_> = hub.read(|table| table.sessions().filter_map(due).collect());

    for (id, ending) in ended {
        if let Some(session) = record_end(hub, &id, ending)
            && let Some(access) = access
        {
            let event = if ending.reason == End::Expired { "session.expired" } else { "session.revoked" };
            access.audit.note(event, None, &request::audit_fields_of_end(&session));
        }
    }
}

/// The end that this member has to record for a session.
fn due_end(hub: &Hub, access: Option<&Access>, session: &Session, now: Timestamp) -> Option<Ending> {
    if session.end.is_some() || !is_responsible(hub, session) {
        return None;
    }

    let planned = session.ending();
    if planned.at <= now {
        return Some(planned);
    }

    let credential = session.terms.value.credential.as_deref()?;
    if access?.is_in_force(credential, now) { None } else { Some(Ending { at: now, reason: End::Revoked }) }
}

fn is_responsible(hub: &Hub, session: &Session) -> bool {
    let is_first = || {
        let Some((name, members)) = hub.membership.get() else { return true };
        members.borrow().members.iter().all(|member| !member.alive || member.name >= *name)
    };
    let writer = session.terms.writer.as_str();
    writer == hub.member() || (!hub.is_alive(writer) && is_first())
}

/// Returns the ended session, unless a request has stopped or extended it meanwhile.
fn record_end(hub: &Hub, id: &str, ending: Ending) -> Option<Session> {
    let ended = hub.update(Urgency::Now, id, |session, _| {
        let is_due = session.end.is_none() && (ending.reason == End::Revoked || session.ending().at == ending.at);
        if !is_due {
            return None;
        }

        session.end = Some(ending);
        Some(session.clone())
    });
    ended.flatten()
}

/// The bytes that a session had at some time.
#[derive(Clone, Copy)]
struct Sample {
    at: Timestamp,
    bytes: u64,
}

/// The recent volumes of the running sessions, for their rates.
#[derive(Default)]
pub(super) struct Rates(HashMap<String, VecDeque<Sample>>);

impl Rates {
    const WINDOW: Duration = Duration::from_secs(60);

    /// Time after the start in which the history of a session arrives.
    const HISTORY_TIME: Duration = Duration::from_secs(2);

    fn sample(&mut self, open: &[&Session], now: Timestamp) {
        let mut known = std::mem::take(&mut self.0);
        for session in open {
            let mut samples = known.remove(&session.id).unwrap_or_default();
            samples.retain(|sample| now.since(sample.at) <= Self::WINDOW && sample.at <= now);

            let is_history = session.history_seconds > 0 && now.since(session.started_at) < Self::HISTORY_TIME;
            if !is_history {
                samples.push_back(Sample { at: now, bytes: session.volume().bytes });
            }
            self.0.insert(session.id.clone(), samples);
        }
    }

    /// Extrapolates the last minute, or all of a younger session but its history.
    pub(super) fn bytes_per_hour(&self, session: &Session, now: Timestamp) -> u64 {
        let is_whole = session.history_seconds == 0 && now.since(session.started_at) <= Self::WINDOW;
        let first = if is_whole {
            Some(Sample { at: session.started_at, bytes: 0 })
        } else {
            self.0.get(&session.id).and_then(|samples| samples.front()).copied()
        };
        let Some(first) = first else { return 0 };

        let bytes = session.volume().bytes.saturating_sub(first.bytes);
        let seconds = now.since(first.at).as_secs_f64().max(1.0);
        (bytes as f64 * 3600.0 / seconds) as u64
    }
}

#[cfg(test)]
mod tests {
    use tailwater_sessions::{Presence, Versioned};

    use super::*;
    use crate::sessions::testing::{Setup, at, session};

    #[tokio::test(start_paused = true)]
    async fn session_expires_and_is_purged_later() {
        let setup = Setup::with_session();
        let run_a_round = async || timeout(INTERVAL, run(&setup.hub, None)).await.unwrap_err();

        setup.advance(299);
        run_a_round().await;
        assert_eq!(setup.session().end, None);
        assert_eq!(setup.hub.metrics.running.get(), 1);

        setup.advance(10);
        run_a_round().await;
        assert_eq!(setup.session().end, Some(Ending { at: at(300), reason: End::Expired }));
        assert_eq!(setup.hub.metrics.running.get(), 0);

        setup.advance(3600);
        run_a_round().await;
        assert_eq!(setup.hub.read(|table| table.sessions().count()), 0);
    }

    #[test]
    fn session_ends_with_the_credential_of_its_owner() {
        let setup = Setup::with_session();
        setup.hub.update(Urgency::Now, "s", |session, _| session.terms.value.credential_expires_at = Some(at(100)));

        record_due_ends(&setup.hub, None, at(100));
        assert_eq!(setup.session().end, Some(Ending { at: at(100), reason: End::TokenExpired }));
    }

    #[test]
    fn extension_wins_over_an_end_that_was_due() {
        let setup = Setup::with_session();
        let ending = due_end(&setup.hub, None, &setup.session(), at(300)).unwrap();
        setup.hub.update(Urgency::Now, "s", |session, member| session.terms.write(member).expires_at = at(600));

        assert_eq!(record_end(&setup.hub, "s", ending), None);
        assert_eq!(setup.session().end, None);
    }

    #[test]
    fn exactly_one_member_records_an_end() {
        let alive = ["b", "c"];
        for (writer, expected) in [("c", "c"), ("a", "b")] {
            let mut session = session("s");
            session.terms.write(writer);

            for name in alive {
                let setup = Setup::new();
                let _gossip = setup.join(name, &alive);
                assert_eq!(is_responsible(&setup.hub, &session), name == expected, "{name} for {writer}");
            }
        }
    }

    #[test]
    fn start_closes_only_the_connections_of_this_member() {
        let setup = Setup::with_session();
        let member = setup.hub.member();
        setup.connect_agent();
        setup.hub.update(Urgency::Now, "s", |session, _| {
            for writer in [member, "other"] {
                session.viewers.insert(writer.to_owned(), Versioned::new(writer, Presence::default()));
            }
        });

        setup.hub.change(Urgency::Now, |table| close_previous(table, member, at(0)));
        assert!(!setup.hub.read(|table| table.agent("t", "a").unwrap().is_connected));
        assert_eq!(setup.session().viewer_members(at(0)).collect::<Vec<_>>(), ["other"]);
    }

    #[test]
    fn rate_leaves_out_the_history() {
        let mut rates = Rates::default();
        let mut session = session("s");
        session.history_seconds = 60;

        for (seconds, bytes) in [(0, 0), (2, 1_000_000), (12, 1_000_100)] {
            session.viewed.bytes = bytes;
            rates.sample(&[&session], at(seconds));
        }
        assert_eq!(rates.bytes_per_hour(&session, at(12)), 36_000);
    }
}
