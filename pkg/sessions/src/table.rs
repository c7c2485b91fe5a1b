//! All sessions and agents that a member knows (docs/adr/0020-session-records.md).
//!
//! Invariants:
//! * Every change gives its record the next change number. Other members and the file each have a
//!   cursor in these numbers, and get the records after it.
//! * Merging is idempotent, and takes no record that a purge would remove.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tailwater_model::Timestamp;

use crate::{Agent, AgentKey, Session};

/// Time for which an ended session is listed.
const ENDED_LIFETIME: Duration = Duration::from_secs(3600);

/// Most ended sessions that are kept.
const MAX_ENDED: usize = 2000;

/// Time after which an unseen agent is forgotten.
const AGENT_LIFETIME: Duration = Duration::from_secs(30 * 86_400);

/// Time for which other members can learn that an agent was removed.
const FORGOTTEN_LIFETIME: Duration = Duration::from_secs(86_400);

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Record<S, A> {
    Session(S),
    Agent(A),
}

#[derive(Debug)]
enum Key {
    Session(String),
    Agent(AgentKey),
}

/// The place at which a record was changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Origin {
    Local,
    /// Another member or the file. Only changes of agents are marked so.
    Merged,
}

/// The records of sessions and agents, each with the number of its last change.
#[derive(Debug)]
pub struct Table {
    idle_timeout: Duration,
    sessions: BTreeMap<String, (u64, Session)>,
    /// By tenant and ID.
    agents: BTreeMap<String, BTreeMap<String, (u64, Agent)>>,
    /// The last change of each record, by its number.
    changes: BTreeMap<u64, (Key, Origin)>,
    last_change: u64,
    /// The agents whose record or sessions have changed.
    touched: Vec<AgentKey>,
}

impl Table {
    /// Creates an empty table. `idle_timeout` is the length of the leases of viewers.
    #[must_use]
    pub fn new(idle_timeout: Duration) -> Self {
        Self {
            idle_timeout,
            sessions: BTreeMap::new(),
            agents: BTreeMap::new(),
            changes: BTreeMap::new(),
            last_change: 0,
            touched: Vec::new(),
        }
    }

    /// The number of the last change.
    #[must_use]
    pub fn last_change(&self) -> u64 {
        self.last_change
    }

    /// Returns the agents that changes have concerned since the last call.
    pub fn take_touched(&mut self) -> Vec<AgentKey> {
        std::mem::take(&mut self.touched)
    }

    /// A session, running or not.
    #[must_use]
    pub fn session(&self, id: &str) -> Option<&Session> {
        self.sessions.get(id).map(|(_, session)| session)
    }

    /// All sessions, running or not.
    pub fn sessions(&self) -> impl Iterator<Item = &Session> {
        self.sessions.values().map(|(_, session)| session)
    }

    /// The running sessions of a tenant.
    pub fn running(&self, tenant: &str, now: Timestamp) -> impl Iterator<Item = &Session> {
        self.sessions().filter(move |session| session.is_running(now) && session.tenant == tenant)
    }

    /// Adds a session.
    pub fn insert_session(&mut self, session: Session) {
        let id = session.id.clone();
        self.sessions.entry(id.clone()).or_insert((0, session));
        self.update_session(&id, |_| ());
    }

    /// Changes a session, if it exists.
    pub fn update_session<T>(&mut self, id: &str, change: impl FnOnce(&mut Session) -> T) -> Option<T> {
        let (number, session) = self.sessions.get_mut(id)?;

        self.changes.remove(number);
        self.last_change += 1;
        *number = self.last_change;
        self.changes.insert(*number, (Key::Session(id.to_owned()), Origin::Local));

        if let Some(agent) = session.agent_key() {
            self.touched.push(agent);
        }
        Some(change(session))
    }

    /// An agent, unless it is forgotten.
    #[must_use]
    pub fn agent(&self, tenant: &str, id: &str) -> Option<&Agent> {
        self.agent_record(tenant, id).filter(|agent| !agent.is_forgotten)
    }

    /// An agent, even if it is forgotten.
    fn agent_record(&self, tenant: &str, id: &str) -> Option<&Agent> {
        self.agents.get(tenant)?.get(id).map(|(_, agent)| agent)
    }

    /// The agents of a tenant, by ID.
    pub fn agents_of(&self, tenant: &str) -> impl Iterator<Item = &Agent> {
        let all = self.agents.get(tenant).into_iter().flat_map(BTreeMap::values);
        all.map(|(_, agent)| agent).filter(|agent| !agent.is_forgotten)
    }

    /// The agents of all tenants.
    pub fn agents(&self) -> impl Iterator<Item = &Agent> {
        self.agents.keys().flat_map(|tenant| self.agents_of(tenant))
    }

    /// Returns true if the tenant has fewer than `max` agents.
    #[must_use]
    pub fn has_room_for_agent(&self, tenant: &str, max: usize) -> bool {
        self.agents.get(tenant).map_or(0, BTreeMap::len) < max || self.agents_of(tenant).count() < max
    }

    /// Changes an agent, which is created if it is unknown.
    pub fn update_agent<T>(&mut self, key: &AgentKey, change: impl FnOnce(&mut Agent) -> T) -> T {
        let agent = self.touch_agent(key, Origin::Local);
        agent.revision = agent.revision.saturating_add(1);
        change(agent)
    }

    fn touch_agent(&mut self, key: &AgentKey, origin: Origin) -> &mut Agent {
        let (number, agent) = self.agents.entry(key.tenant.clone()).or_default().entry(key.id.clone()).or_default();
        let is_new = self.changes.remove(number).is_none();
        if is_new {
            agent.tenant.clone_from(&key.tenant);
            agent.id.clone_from(&key.id);
        }

        self.last_change += 1;
        *number = self.last_change;
        self.changes.insert(*number, (Key::Agent(key.clone()), origin));
        self.touched.push(key.clone());
        agent
    }

    /// Encodes the records that changed after `cursor`, one JSON document per line, until they
    /// reach `max_bytes`. Returns them and the next cursor. Agents that were merged after
    /// `foreign_through` are left out: their own member sends them.
    #[must_use]
    pub fn changes_after(&self, cursor: u64, foreign_through: u64, max_bytes: usize) -> (Vec<u8>, u64) {
        let mut text = Vec::new();
        for (number, (key, origin)) in self.changes.range(cursor.saturating_add(1)..) {
            let record = match key {
                _ if *origin == Origin::Merged && *number > foreign_through => None,
                Key::Session(id) => self.session(id).map(Record::Session),
                Key::Agent(key) => self.agent_record(&key.tenant, &key.id).map(Record::Agent),
            };
            if let Some(record) = record
                && serde_json::to_writer(&mut text, &record).is_ok()
            {
                text.push(b'\n');
            }

            if text.len() >= max_bytes {
                return (text, *number);
            }
        }
        (text, self.last_change)
    }

    /// Merges the output of [`Table::changes_after`]. Returns the number of lines that cannot be
    /// read.
    pub fn merge(&mut self, text: &[u8], now: Timestamp) -> usize {
        let mut unreadable = 0;
        for line in text.split(|byte| *byte == b'\n').filter(|line| !line.is_empty()) {
            match serde_json::from_slice::<Record<Session, Agent>>(line) {
                Ok(Record::Session(session)) => self.merge_session(session, now),
                Ok(Record::Agent(agent)) => self.merge_agent(agent, now),
                Err(_) => unreadable += 1,
            }
        }
        unreadable
    }

    fn merge_session(&mut self, mut other: Session, now: Timestamp) {
        other.purge(self.idle_timeout, now);
        let id = other.id.clone();
        if let Some((_, known)) = self.sessions.get_mut(&id) {
            if known.merge(other) {
                self.update_session(&id, |_| ());
            }
        } else if now.since(other.ending().at) < ENDED_LIFETIME {
            self.insert_session(other);
        }
    }

    fn merge_agent(&mut self, other: Agent, now: Timestamp) {
        // A member of an earlier release passes records on without the issuer or the name.
        let order = |agent: &Agent| {
            (
                agent.connected_at,
                agent.is_forgotten,
                agent.revision,
                agent.owner_issuer.is_some(),
                agent.owner_name.is_some(),
            )
        };
        let known = self.agent_record(&other.tenant, &other.id);
        if !is_outdated(&other, now) && known.is_none_or(|known| order(known) < order(&other)) {
            let key = other.key();
            *self.touch_agent(&key, Origin::Merged) = other;
        }
    }

    /// Removes sessions that ended long ago, and viewers that left long ago.
    pub fn purge_sessions(&mut self, now: Timestamp) {
        let ended = self.sessions().filter(|session| !session.is_running(now));
        let mut ends: Vec<_> = ended.map(|session| session.ending().at).collect();
        ends.sort_unstable();
        let excess = ends.iter().rev().nth(MAX_ENDED).copied();
        let through = excess.unwrap_or(Timestamp::MIN).max(now.saturating_sub(ENDED_LIFETIME));

        self.sessions.retain(|_, (number, session)| {
            session.purge(self.idle_timeout, now);
            let stays = session.is_running(now) || session.ending().at > through;
            if !stays {
                self.changes.remove(number);
            }
            stays
        });
    }

    /// Removes agents that were last seen long ago.
    pub fn purge_agents(&mut self, now: Timestamp) {
        self.agents.retain(|_, agents| {
            agents.retain(|_, (number, agent)| {
                let stays = !is_outdated(agent, now);
                if !stays {
                    self.changes.remove(number);
                }
                stays
            });
            !agents.is_empty()
        });
    }
}

fn is_outdated(agent: &Agent, now: Timestamp) -> bool {
    let lifetime = if agent.is_forgotten { FORGOTTEN_LIFETIME } else { AGENT_LIFETIME };
    now.since(agent.last_seen) >= lifetime
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::{Hello, Lost};
    use crate::{End, Ending, Presence, Versioned, Volume};

    const IDLE: Duration = Duration::from_secs(60);

    /// Records as version 1 writes them.
    const RECORDS: &str = concat!(
        r#"{"session":{"id":"s","tenant":"t","target":{"agent":{"id":"a","name":"n"}},"owner":null,"reason":null,"#,
        r#""first_filter":{"pattern":"x"},"scope":"","hides_text":false,"history_seconds":0,"position":null,"#,
        r#""secret":"","started_at":0,"waits":false,"terms":{"version":0,"writer":"m","expires_at":300000000000,"filter":{},"#,
        r#""credential":null,"credential_expires_at":null},"end":null,"viewers":{},"was_viewed":false,"viewed":[0,0],"#,
        r#""feedback":{"version":0,"writer":"m","was_online":false,"run":null,"applied":[],"given":[0,0],"#,
        r#""given_before":[0,0],"is_behind":false,"losses":[],"lost":0}}}"#,
        "\n",
        r#"{"agent":{"tenant":"t","id":"a","name":"n","member":"m","connected_at":1,"is_connected":true}}"#,
    );

    fn at(seconds: i64) -> Timestamp {
        Timestamp(seconds * 1_000_000_000)
    }

    fn table() -> Table {
        let mut table = Table::new(IDLE);
        assert_eq!(table.merge(RECORDS.as_bytes(), at(0)), 0);
        table
    }

    fn exchange(a: &mut Table, b: &mut Table) {
        let of_a = a.changes_after(0, u64::MAX, usize::MAX).0;
        let of_b = b.changes_after(0, u64::MAX, usize::MAX).0;
        assert_eq!(a.merge(&of_b, at(0)) + b.merge(&of_a, at(0)), 0);
    }

    #[test]
    fn records_keep_the_format_of_version_1() {
        let mut table = table();
        let session_line = |table: &Table| {
            let text = String::from_utf8(table.changes_after(0, u64::MAX, usize::MAX).0).unwrap();
            text.lines().find(|line| line.starts_with("{\"session\"")).unwrap().to_owned()
        };
        assert_eq!(session_line(&table), RECORDS.lines().next().unwrap());

        table.update_session("s", |session| {
            session.end = Some(Ending { at: Timestamp(5), reason: End::TokenExpired });
            session.viewed = Volume { lines: 1, bytes: 2 };
            session.terms.value.credential_expires_at = Some(Timestamp(7));
        });
        let line = session_line(&table);
        for part in [r#""end":[5,"token_expired"]"#, r#""viewed":[1,2]"#, r#""credential_expires_at":7"#] {
            assert!(line.contains(part), "{line}");
        }

        let mut other = Table::new(IDLE);
        assert_eq!(other.merge(line.as_bytes(), at(0)), 0);
        assert_eq!(other.session("s"), table.session("s"));
    }

    #[test]
    fn issuer_survives_a_member_that_drops_it() {
        let records = |issuer: &str| {
            let owner = format!(r#""owner":{{"name":"n","principal":"read n","role":"read"{issuer}}}"#);
            RECORDS.replace(r#""owner":null"#, &owner)
        };
        let with = records(r#","issuer":"i""#);
        let without = records("");

        for order in [[&with, &without], [&without, &with]] {
            let mut table = Table::new(IDLE);
            for text in order {
                assert_eq!(table.merge(text.as_bytes(), at(0)), 0);
            }
            assert_eq!(table.session("s").unwrap().owner.as_ref().unwrap().issuer.as_deref(), Some("i"));
        }
    }

    #[test]
    fn concurrent_changes_converge_and_an_end_wins() {
        let mut a = table();
        let mut b = table();
        let key = AgentKey::new("t", "a");
        let stopped = Ending { at: at(5), reason: End::Stopped };

        a.update_session("s", |session| session.end = Some(stopped));
        b.update_session("s", |session| {
            session.terms.write("b").expires_at = at(900);
            session.viewers.insert("v".into(), Versioned::new("b", Presence::default()));
        });
        for _ in 0..3 {
            a.update_agent(&key, |agent| agent.is_connected = false);
        }
        b.update_agent(&key, |agent| agent.connect(&Hello::default(), "b", 1, at(0)));

        exchange(&mut a, &mut b);
        assert_eq!((a.session("s"), a.agent("t", "a")), (b.session("s"), b.agent("t", "a")));
        assert_eq!(a.session("s").unwrap().ending(), stopped);
        assert!(a.agent("t", "a").unwrap().is_connected, "the newer connection wins over more changes");

        let last = (a.last_change(), b.last_change());
        exchange(&mut a, &mut b);
        assert_eq!((a.last_change(), b.last_change()), last, "the exchange ends");
    }

    #[test]
    fn cursors_page_through_changes_and_skip_foreign_agents() {
        let table = table();
        let (first, cursor) = table.changes_after(0, u64::MAX, 1);
        assert!(first.starts_with(b"{\"session\""));
        assert!(table.changes_after(cursor, u64::MAX, 1).0.starts_with(b"{\"agent\""));
        assert_eq!(table.changes_after(cursor, 0, 1), (Vec::new(), table.last_change()));
    }

    #[test]
    fn demand_follows_the_leases_of_viewers() {
        let mut session = table().session("s").unwrap().clone();
        let queries =
            |session: &Session, now| session.demand(IDLE, at(now)).map(|demand| Vec::from_iter(demand.queries));
        assert_eq!((queries(&session, 59), queries(&session, 60)), (Some(vec!["|= \"x\"".to_owned()]), None));

        let presence = Presence { queries: vec!["q".into()], seen_at: at(30), has_left: true, awaited: None };
        session.viewers.insert("v".into(), Versioned::new("m", presence));
        session.was_viewed = true;
        assert_eq!((queries(&session, 31), queries(&session, 90)), (Some(vec!["q".to_owned()]), None));
    }

    #[test]
    fn repeated_totals_of_lost_lines_count_once() {
        let mut feedback = crate::Feedback::default();
        for (run, total) in [("1", 5), ("1", 5), ("1", 12), ("2", 3)] {
            feedback.begin_run(run);
            feedback.on_lost(&Lost { total: Some(total), ..Lost::default() });
        }
        assert_eq!(feedback.losses.iter().map(|loss| loss.total).collect::<Vec<_>>(), [5, 12, 15]);
    }

    #[test]
    fn old_records_are_purged_and_do_not_return() {
        let mut table = table();
        let later = at(31 * 86_400);

        table.purge_sessions(at(3899));
        assert!(table.session("s").is_some());

        table.purge_sessions(later);
        table.purge_agents(later);
        assert_eq!(table.merge(format!("{RECORDS}\ntorn").as_bytes(), later), 1);
        assert!(table.changes_after(0, u64::MAX, 1).0.is_empty());
    }
}
