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

use std::collections::{BTreeMap, BTreeSet};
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

    /// Applies the member as gossip lists it, if it does. Returns true if that is news.
    fn update(&mut self, now: Instant, member: Option<&Member>, owns_another: bool) -> bool {
        let has_lost_ownership = owns_another && std::mem::take(&mut self.owner);
        let has_changed = match member {
            Some(member) if *member == self.member => false,
            Some(member) => {
                self.member.clone_from(member);
                true
            }
            None => std::mem::take(&mut self.member.alive),
        };

        self.silent_since = if self.member.alive { None } else { self.silent_since.or(Some(now)) };
        has_changed || has_lost_ownership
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
    /// Applies the current members. `local_logs` are the logs of the node `me`. Returns the logs
    /// whose holders have changed.
    pub(super) fn update(
        &mut self,
        now: Instant,
        members: &Members,
        me: &str,
        local_logs: &[LogId],
    ) -> BTreeSet<LogId> {
        let mut changed = BTreeSet::new();
        for (log, registered) in &mut self.0 {
            registered.holders.retain(|name, holder| {
                let member = members.get(name);
                let logs = member.map_or(&[][..], |member| if name == me { local_logs } else { &member.logs });
                // While a member is joining, its list of logs may be incomplete.
                let is_complete = member.is_some_and(|member| member.alive && member.state != MemberState::Joining);
                let is_disowned = is_complete && !logs.contains(log);
                if is_disowned {
                    registered.disowned_at = Some(now);
                }

                let owns_another = member.and_then(|member| owned_log(member, logs)).is_some_and(|owned| owned != *log);
                if is_disowned || holder.update(now, member, owns_another) {
                    changed.insert(*log);
                }
                !is_disowned
            });
        }

        // Joining members come last, because they only hold logs that others have registered.
        let is_joining = |member: &&Member| member.state == MemberState::Joining;
        let joined = members.members.iter().filter(|member| !is_joining(member));
        for member in joined.chain(members.members.iter().filter(is_joining)) {
            let logs = if member.name == me { local_logs } else { &member.logs };
            self.add_holder(now, member, logs, &mut changed);
        }

        changed.extend(self.expire(now));
        changed
    }

    /// Applies the passing of time. Returns the logs that have lost a holder or their registration.
    pub(super) fn expire(&mut self, now: Instant) -> BTreeSet<LogId> {
        let mut changed = BTreeSet::new();
        self.0.retain(|log, registered| {
            let count = registered.holders.len();
            registered.holders.retain(|_, holder| !holder.has_gone(now));

            let stays = !registered.holders.is_empty()
                || registered.disowned_at.is_some_and(|since| now.duration_since(since) < DISOWNED_LOG_TIMEOUT);
            if !stays || registered.holders.len() < count {
                changed.insert(*log);
            }
            stays
        });
        changed
    }

    /// Registers a member as holder of the logs that it announces, and adds those to `changed` for
    /// which that is news.
    fn add_holder(&mut self, now: Instant, member: &Member, logs: &[LogId], changed: &mut BTreeSet<LogId>) {
        let owned_log = owned_log(member, logs);
        for log in logs {
            let owner = owned_log == Some(*log);
            let registered = self.0.get_mut(log);
            let is_registered = registered.is_some();
            if let Some(registered) = registered
                && let Some(holder) = registered.holders.get_mut(&member.name)
            {
                registered.disowned_at = None;
                if std::mem::replace(&mut holder.owner, owner) != owner {
                    changed.insert(*log);
                }
                continue;
            }

            // Gossip lists members for a while after they have left.
            let has_left = !member.alive && member.state == MemberState::Leaving;
            if has_left || (!is_registered && (member.state == MemberState::Joining || self.0.len() >= MAX_LOGS)) {
                continue;
            }

            let holder = LogHolder { member: member.clone(), owner, silent_since: (!member.alive).then_some(now) };
            let registered = self.0.entry(*log).or_default();
            registered.disowned_at = None;
            registered.holders.insert(member.name.clone(), holder);
            changed.insert(*log);
        }
    }

    /// Returns the holders of a registered log: the owner first, then the usable ones.
    pub(super) fn holders(&self, log: LogId) -> Option<Vec<&LogHolder>> {
        let mut holders: Vec<_> = self.0.get(&log)?.holders.values().collect();
        holders.sort_by_key(|holder| (!holder.owner, !holder.is_usable()));
        Some(holders)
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
        let holders = registry.holders(LogId::from_u128(log))?;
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
            let holders = registry.holders(LogId::from_u128(log))?;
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

    #[tokio::test(start_paused = true)]
    async fn only_logs_of_changed_members_count_as_changed() {
        let mut registry = LogRegistry::default();
        let start = Instant::now();
        let a = member("a", Role::All, None, &[1, 2]);
        let b = member("b", Role::All, None, &[2, 3]);
        let c = member("c", Role::All, None, &[3, 1]);
        let mut changed = |b: Member| {
            let changed = registry.update(start, &members(&[a.clone(), b, c.clone()]), "me", &[]);
            changed.into_iter().map(LogId::as_u128).collect::<Vec<_>>()
        };

        assert_eq!(changed(b.clone()), [1, 2, 3]);
        assert!(changed(b.clone()).is_empty());
        assert_eq!(changed(with(&b, |m| m.alive = false)), [2, 3]);
        assert!(registry.expire(start + GONE_MEMBER_TIMEOUT / 2).is_empty());
        assert_eq!(registry.expire(start + GONE_MEMBER_TIMEOUT), [2, 3].map(LogId::from_u128).into());
    }
}
