//! Registry of the nodes that gossip has announced for each log. No I/O.
//!
//! Invariants:
//! * A log is registered when a member that is not joining announces it.
//! * A member holds a log until it has left in an orderly way, or has been silent for
//!   [`GONE_MEMBER_TIMEOUT`]. A living member also disowns a log by no longer announcing it. Gossip
//!   may forget the member long before. The log stays registered for as long as it has a holder.
//!   Beyond that the roster decides whether it has ended ([`super::plan`]).
//! * A member owns the log that it announces first, and no other. A member that announces a new log
//!   first has given up its old one, even while it is joining.

use std::collections::BTreeMap;
use std::time::Duration;

use tailwater_model::LogId;
use tokio::time::Instant;

use crate::member::{Member, MemberState, Members};

/// Silence after which a member is not called any more.
pub(super) const GONE_MEMBER_TIMEOUT: Duration = Duration::from_secs(3600);

/// Silence after which a member that is leaving has left.
pub(super) const LEFT_MEMBER_TIMEOUT: Duration = Duration::from_secs(2);

/// Time for which a log without holders stays registered after its last holder has disowned it. The
/// holder may be about to find the log again.
pub(super) const DISOWNED_LOG_TIMEOUT: Duration = Duration::from_secs(10);

/// Maximum number of registered logs.
const MAX_LOGS: usize = 10_000;

/// A member that can answer for a log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct LogHolder {
    pub(super) member: Member,
    /// True if the member owns the log.
    pub(super) owner: bool,
    silent_since: Option<Instant>,
}

impl LogHolder {
    /// Returns true if calls to the member are likely to succeed.
    fn is_usable(&self) -> bool {
        self.member.alive && self.member.state != MemberState::Joining
    }

    fn has_gone(&self, now: Instant) -> bool {
        let timeout = if self.member.state == MemberState::Leaving { LEFT_MEMBER_TIMEOUT } else { GONE_MEMBER_TIMEOUT };
        self.silent_since.is_some_and(|since| now.duration_since(since) >= timeout)
    }
}

/// Holders of a log by member name.
#[derive(Default)]
struct RegisteredLog {
    holders: BTreeMap<String, LogHolder>,
    /// Time at which a holder last announced that it no longer has the log.
    disowned_at: Option<Instant>,
}

/// Registered logs and their holders.
#[derive(Default)]
pub(super) struct LogRegistry(BTreeMap<LogId, RegisteredLog>);

impl LogRegistry {
    /// Applies the current members. `local_logs` are the logs of the node `me`.
    pub(super) fn update(&mut self, now: Instant, members: &Members, me: &str, local_logs: &[LogId]) {
        for member in &members.members {
            let logs = if member.name == me { local_logs } else { &member.logs };
            self.add_holder(member, logs);
            self.remove_holder(now, member, logs);
        }
        self.0.retain(|_, log| {
            for (name, holder) in &mut log.holders {
                match members.get(name) {
                    Some(member) => holder.member = member.clone(),
                    None => holder.member.alive = false,
                }
                holder.silent_since = if holder.member.alive { None } else { holder.silent_since.or(Some(now)) };
            }
            log.holders.retain(|_, holder| !holder.has_gone(now));
            !log.holders.is_empty()
                || log.disowned_at.is_some_and(|since| now.duration_since(since) < DISOWNED_LOG_TIMEOUT)
        });
    }

    /// Registers a member as holder of the logs that it announces.
    fn add_holder(&mut self, member: &Member, logs: &[LogId]) {
        let owned_log = owned_log(member, logs);
        for log in logs {
            let registered = self.0.get(log);
            if registered.is_none() && (member.state == MemberState::Joining || self.0.len() >= MAX_LOGS) {
                continue;
            }
            // Gossip lists members for a while after they have left.
            let has_left = !member.alive && member.state == MemberState::Leaving;
            if has_left && registered.is_none_or(|registered| !registered.holders.contains_key(&member.name)) {
                continue;
            }
            let registered = self.0.entry(*log).or_default();
            registered.disowned_at = None;
            let owner = owned_log == Some(*log);
            let new_holder = || LogHolder { member: member.clone(), owner, silent_since: None };
            registered.holders.entry(member.name.clone()).or_insert_with(new_holder).owner = owner;
        }
    }

    /// Removes a member from the logs that it no longer announces, and its ownership of all logs
    /// but the first that it announces.
    fn remove_holder(&mut self, now: Instant, member: &Member, logs: &[LogId]) {
        let owned_log = owned_log(member, logs);
        // While a member is joining, its list of logs may be incomplete.
        let is_complete = member.alive && member.state != MemberState::Joining;
        for (log, registered) in &mut self.0 {
            if is_complete && !logs.contains(log) && registered.holders.remove(&member.name).is_some() {
                registered.disowned_at = Some(now);
            }
            if owned_log.is_some_and(|owned| owned != *log)
                && let Some(holder) = registered.holders.get_mut(&member.name)
            {
                holder.owner = false;
            }
        }
    }

    /// Returns every registered log with its holders: the owner first, then the usable ones.
    pub(super) fn logs(&self) -> impl Iterator<Item = (LogId, Vec<&LogHolder>)> {
        self.0.iter().map(|(log, registered)| {
            let mut holders: Vec<_> = registered.holders.values().collect();
            holders.sort_by_key(|holder| (!holder.owner, !holder.is_usable()));
            (*log, holders)
        })
    }
}

/// Returns the log that a member owns, given the logs that it announces.
fn owned_log(member: &Member, logs: &[LogId]) -> Option<LogId> {
    logs.first().copied().filter(|_| member.role.ingests())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::member::Role;
    use crate::testing::{member, members};

    fn with(member: &Member, change: impl FnOnce(&mut Member)) -> Member {
        let mut member = member.clone();
        change(&mut member);
        member
    }

    fn names(registry: &LogRegistry, log: u128) -> Option<Vec<String>> {
        let mut logs = registry.logs();
        let (_, holders) = logs.find(|(id, _)| *id == LogId::from_u128(log))?;
        Some(holders.iter().map(|holder| holder.member.name.clone()).collect())
    }

    #[tokio::test(start_paused = true)]
    async fn log_ends_when_all_holders_have_left() {
        let mut registry = LogRegistry::default();
        let start = Instant::now();
        let a = member("a", Role::All, None, &[2, 1]);
        let b = member("b", Role::All, None, &[1]);
        let joining = with(&b, |m| m.state = MemberState::Joining);
        registry.update(start, &members(&[joining]), "me", &[]);
        assert_eq!(names(&registry, 1), None);
        registry.update(start, &members(&[a.clone(), b.clone()]), "me", &[]);
        assert_eq!(names(&registry, 1), Some(vec!["b".to_owned(), "a".to_owned()]));
        // The owner leaves and the replica remains.
        let leaving = with(&b, |m| m.state = MemberState::Leaving);
        let left = with(&leaving, |m| m.alive = false);
        registry.update(start, &members(&[a.clone(), leaving]), "me", &[]);
        registry.update(start, &members(&[a.clone(), left.clone()]), "me", &[]);
        assert_eq!(names(&registry, 1).unwrap().len(), 2);
        registry.update(start + LEFT_MEMBER_TIMEOUT, &members(&[a.clone(), left.clone()]), "me", &[]);
        assert_eq!(names(&registry, 1), Some(vec!["a".to_owned()]));
        // The replica is deleted.
        let without = with(&a, |m| m.logs.truncate(1));
        registry.update(start + LEFT_MEMBER_TIMEOUT, &members(&[without.clone(), left.clone()]), "me", &[]);
        assert_eq!(names(&registry, 1), Some(Vec::new()));
        registry.update(start + LEFT_MEMBER_TIMEOUT + DISOWNED_LOG_TIMEOUT, &members(&[without, left]), "me", &[]);
        assert_eq!(names(&registry, 1), None);
        assert_eq!(names(&registry, 2), Some(vec!["a".to_owned()]));
        // The owner starts again.
        registry.update(start + LEFT_MEMBER_TIMEOUT + DISOWNED_LOG_TIMEOUT, &members(&[a, b]), "me", &[]);
        assert_eq!(names(&registry, 1), Some(vec!["b".to_owned(), "a".to_owned()]));
    }

    #[tokio::test(start_paused = true)]
    async fn owner_of_a_new_log_gives_up_the_old_one() {
        let mut registry = LogRegistry::default();
        let start = Instant::now();
        let a = member("a", Role::All, None, &[1]);
        let b = member("b", Role::All, None, &[2, 1]);
        let owner = |registry: &LogRegistry, log: u128| {
            let mut logs = registry.logs();
            let (_, holders) = logs.find(|(id, _)| *id == LogId::from_u128(log))?;
            holders.iter().find(|holder| holder.owner).map(|holder| holder.member.name.clone())
        };
        registry.update(start, &members(&[a.clone(), b.clone()]), "me", &[]);
        assert_eq!(owner(&registry, 1), Some("a".to_owned()));
        // The owner has lost power. It does not announce its replica of the old log yet.
        let joining =
            with(&a, |m| (m.state, m.generation, m.logs) = (MemberState::Joining, 2, vec![LogId::from_u128(3)]));
        registry.update(start, &members(&[joining.clone(), b.clone()]), "me", &[]);
        assert_eq!(owner(&registry, 1), None);
        assert_eq!(names(&registry, 1), Some(vec!["b".to_owned(), "a".to_owned()]), "it may still have it");
        assert_eq!(names(&registry, 3), None);
        let active = with(&joining, |m| {
            (m.state, m.logs) = (MemberState::Active, vec![LogId::from_u128(3), LogId::from_u128(1)])
        });
        registry.update(start, &members(&[active.clone(), b.clone()]), "me", &[]);
        assert_eq!((owner(&registry, 1), owner(&registry, 3)), (None, Some("a".to_owned())));
        assert_eq!(names(&registry, 1), Some(vec!["a".to_owned(), "b".to_owned()]));
        // The node itself comes to the same result.
        let mut registry = LogRegistry::default();
        registry.update(start, &members(&[a, b.clone()]), "me", &[]);
        registry.update(start, &members(&[active, b]), "a", &[LogId::from_u128(3), LogId::from_u128(1)]);
        assert_eq!((owner(&registry, 1), owner(&registry, 3)), (None, Some("a".to_owned())));
    }

    #[tokio::test(start_paused = true)]
    async fn crashed_owner_stays_registered_for_an_hour() {
        let mut registry = LogRegistry::default();
        let start = Instant::now();
        let a = member("a", Role::All, None, &[1]);
        registry.update(start, &members(std::slice::from_ref(&a)), "me", &[]);
        registry.update(start, &members(&[with(&a, |m| m.alive = false)]), "me", &[]);
        registry.update(start + GONE_MEMBER_TIMEOUT / 2, &members(&[]), "me", &[]);
        assert_eq!(names(&registry, 1), Some(vec!["a".to_owned()]));
        // The owner restarts. Its list of logs is incomplete while it is joining.
        let back = with(&a, |m| (m.state, m.generation, m.logs) = (MemberState::Joining, 2, Vec::new()));
        registry.update(start + GONE_MEMBER_TIMEOUT / 2, &members(&[back]), "me", &[]);
        assert_eq!(names(&registry, 1), Some(vec!["a".to_owned()]));
        registry.update(start + GONE_MEMBER_TIMEOUT, &members(&[]), "me", &[]);
        assert_eq!(names(&registry, 1), Some(vec!["a".to_owned()]));
        registry.update(start + GONE_MEMBER_TIMEOUT * 2, &members(&[]), "me", &[]);
        assert_eq!(names(&registry, 1), None);
    }
}
