//! The roster: the logs of a cluster that may have lines which are not in blocks. No I/O.
//!
//! Gossip forgets a member after minutes, and a node that starts later never hears of it. The
//! roster remembers its log until the log has ended. Every node edits its own copy, and merges it
//! with the one in the object store (`pkg/cluster/ROSTER.md`).
//!
//! Invariants:
//! * A log ends only when all its lines are in blocks, or when an operator gives it up. No timeout
//!   ends it.
//! * Of two entries of a log, the one with the higher generation and revision wins. Every edit
//!   raises one of them, so merging converges.
//! * A log whose owner starts again is open again.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use tailwater_model::{LogId, Seq};

use crate::member::{Member, MemberState, Members};

/// Number of ended logs that are remembered, or twice the open ones if that is more. Their entries
/// tell nodes which knew a log that it has ended.
const MAX_ENDED_LOGS: usize = 256;

/// Entries of the logs of one cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Roster(BTreeMap<LogId, RosterEntry>);

/// Last known state of a log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RosterEntry {
    /// Name of the member that owns the log.
    pub owner: String,
    /// Highest known generation of the owner.
    pub generation: u64,
    /// Number of edits within this generation.
    pub revision: u64,
    /// Progress of the log towards its end.
    pub status: LogStatus,
    /// Members that together have all acknowledged lines, according to the owner. A response of
    /// another node is complete only if all of them have reported their positions.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub holders: BTreeSet<String>,
    /// Members that an operator has given up. Nobody waits for them while they are away.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub forgotten: BTreeSet<String>,
}

impl RosterEntry {
    /// Returns true if a member may have acknowledged lines that are nowhere else.
    pub(crate) fn needs(&self, member: &str) -> bool {
        self.status == LogStatus::Open && self.holders.contains(member)
    }
}

/// Progress of a log towards its end.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum LogStatus {
    /// The log may have lines that are not in blocks.
    Open,
    /// The log ends with this batch, and all of it is in blocks.
    Flushed(Seq),
    /// An operator has given up all members that had the log.
    Abandoned,
}

impl Roster {
    /// Returns the entry of a log.
    #[must_use]
    pub fn get(&self, log: LogId) -> Option<&RosterEntry> {
        self.0.get(&log)
    }

    /// Returns all entries, ordered by log.
    pub fn iter(&self) -> impl Iterator<Item = (LogId, &RosterEntry)> {
        self.0.iter().map(|(log, entry)| (*log, entry))
    }

    /// Takes the entries of `other` that are at least as new. Returns true if any entry changed.
    pub fn merge(&mut self, other: &Self) -> bool {
        let version = |entry: &RosterEntry| (entry.generation, entry.revision);
        let mut added = BTreeSet::new();
        let mut changed = false;
        for (log, entry) in &other.0 {
            match self.0.get_mut(log) {
                Some(own) if version(own) > version(entry) || own == entry => {}
                Some(own) => {
                    own.clone_from(entry);
                    changed = true;
                }
                None => {
                    self.0.insert(*log, entry.clone());
                    added.insert(*log);
                }
            }
        }

        let ended = self.0.iter().filter(|(_, entry)| entry.status != LogStatus::Open);
        let mut ended: Vec<_> = ended.map(|(log, entry)| (entry.generation, *log)).collect();
        ended.sort_unstable();
        let open = self.0.len() - ended.len();
        for (_, log) in ended.iter().rev().skip(MAX_ENDED_LOGS.max(2 * open)) {
            self.0.remove(log);
            changed |= !added.remove(log);
        }
        changed || !added.is_empty()
    }

    /// Becomes equal to `other`. Returns the logs whose entries were different.
    pub(crate) fn copy_from(&mut self, other: &Self) -> Vec<LogId> {
        let mut changed = Vec::new();
        for (log, entry) in &other.0 {
            if self.0.get(log) != Some(entry) {
                self.0.insert(*log, entry.clone());
                changed.push(*log);
            }
        }

        if self.0.len() > other.0.len() {
            changed.extend(self.0.keys().filter(|log| !other.0.contains_key(log)));
            self.0.retain(|log, _| other.0.contains_key(log));
        }
        changed
    }

    /// Changes the entry of a log, if it has one. Returns true if the entry changed.
    pub fn edit(&mut self, log: LogId, change: impl FnOnce(&mut RosterEntry)) -> bool {
        let Some(entry) = self.0.get_mut(&log) else { return false };
        let before = entry.clone();
        change(entry);
        let changed = *entry != before;
        entry.revision = entry.revision.saturating_add(changed.into());
        changed
    }

    /// Records that a member has started with its log. Returns true if that is news.
    pub fn register(&mut self, log: LogId, owner: &Member) -> bool {
        let previous = self.get(log);
        if previous.is_some_and(|entry| entry.generation >= owner.generation) {
            return false;
        }
        // The replicas from before the restart still have the lines from then.
        let holders = previous.filter(|entry| entry.status == LogStatus::Open).map(|entry| entry.holders.clone());
        // Members that were given up stay so, except the owner, which is back.
        let mut forgotten = previous.map(|entry| entry.forgotten.clone()).unwrap_or_default();
        forgotten.remove(&owner.name);
        let entry = RosterEntry {
            owner: owner.name.clone(),
            generation: owner.generation,
            revision: 0,
            status: owner.flushed.map_or(LogStatus::Open, LogStatus::Flushed),
            holders: holders.unwrap_or_default(),
            forgotten,
        };
        self.0.insert(log, entry);
        true
    }

    /// Applies what gossip reports. This covers owners that cannot write to the store, and those of
    /// releases without a roster. Returns true if any entry changed.
    pub(crate) fn observe(&mut self, members: &Members) -> bool {
        let mut changed = false;
        // A member accepts no push while it is joining.
        for member in members.members.iter().filter(|member| member.state != MemberState::Joining) {
            let Some(log) = member.own_log() else { continue };
            let is_known = |entry: &RosterEntry| entry.generation == member.generation && member.flushed.is_none();
            if self.get(log).is_some_and(is_known) {
                continue;
            }

            changed |= self.register(log, member);
            // The values of a silent member may be those of an earlier start.
            if !member.alive {
                continue;
            }
            changed |= self.edit(log, |entry| match member.flushed {
                Some(head) if member.generation == entry.generation => entry.status = LogStatus::Flushed(head),
                // The owner has started again with a clock that was set back.
                None if member.generation < entry.generation && member.state == MemberState::Active => {
                    entry.status = LogStatus::Open;
                }
                _ => {}
            });
        }
        changed
    }
}

impl FromIterator<(LogId, RosterEntry)> for Roster {
    fn from_iter<T: IntoIterator<Item = (LogId, RosterEntry)>>(entries: T) -> Self {
        Self(entries.into_iter().collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::member::Role;
    use crate::testing::{member, members};

    const LOG: LogId = LogId::from_u128(1);

    fn observe(roster: &mut Roster, change: impl FnOnce(&mut Member)) -> Option<LogStatus> {
        let mut owner = member("a", Role::All, None, &[1]);
        change(&mut owner);
        roster.observe(&members(&[owner]));
        roster.get(LOG).map(|entry| entry.status)
    }

    #[test]
    fn log_is_open_until_its_owner_has_flushed() {
        let (mut roster, head) = (Roster::default(), Seq::new(9));
        assert_eq!(observe(&mut roster, |m| m.state = MemberState::Joining), None);
        assert_eq!(observe(&mut roster, |_| {}), Some(LogStatus::Open));
        assert_eq!(observe(&mut roster, |m| (m.state, m.alive) = (MemberState::Leaving, false)), Some(LogStatus::Open));
        assert!(!roster.observe(&members(&[])));
        let flushed = Some(LogStatus::Flushed(head));
        assert_eq!(observe(&mut roster, |m| (m.state, m.flushed) = (MemberState::Leaving, Some(head))), flushed);
        // Outdated gossip changes nothing.
        assert_eq!(observe(&mut roster, |m| m.alive = false), flushed);
        assert_eq!(observe(&mut roster, |m| (m.state, m.generation) = (MemberState::Joining, 2)), flushed);
        assert_eq!(observe(&mut roster, |m| (m.generation, m.alive) = (2, false)), Some(LogStatus::Open));
        assert_eq!(observe(&mut roster, |m| m.flushed = Some(head)), Some(LogStatus::Open));
    }

    #[test]
    fn log_is_open_after_a_start_with_an_earlier_clock() {
        let mut roster = Roster::default();
        observe(&mut roster, |m| (m.generation, m.state, m.flushed) = (50, MemberState::Leaving, Some(Seq::new(9))));
        assert_eq!(observe(&mut roster, |m| m.generation = 40), Some(LogStatus::Open));
        let earlier_start = |m: &mut Member| (m.generation, m.alive, m.flushed) = (50, false, Some(Seq::new(9)));
        assert_eq!(observe(&mut roster, earlier_start), Some(LogStatus::Open));
    }

    #[test]
    fn forgotten_replica_stays_so_after_a_restart_of_the_owner() {
        let mut roster = Roster::default();
        observe(&mut roster, |_| {});
        roster.edit(LOG, |entry| entry.forgotten = ["a", "c"].map(str::to_owned).into());
        observe(&mut roster, |m| m.generation = 2);
        assert_eq!(roster.get(LOG).unwrap().forgotten, ["c".to_owned()].into());
    }

    #[test]
    fn newer_entry_wins_a_merge() {
        let mut stored = Roster::default();
        observe(&mut stored, |_| {});
        let mut witness = stored.clone();
        assert!(stored.edit(LOG, |entry| entry.status = LogStatus::Abandoned));
        assert!(!stored.merge(&witness));
        assert!(witness.merge(&stored));
        assert_eq!(witness, stored);
        observe(&mut witness, |m| m.generation = 2);
        assert!(stored.merge(&witness));
        assert_eq!(stored.get(LOG).unwrap().status, LogStatus::Open);
    }

    #[test]
    fn copy_names_the_entries_that_differed() {
        let roster_of = |owners: &[(u128, u64)]| {
            let mut roster = Roster::default();
            for (log, generation) in owners {
                let owner = Member { generation: *generation, ..member("a", Role::All, None, &[]) };
                roster.register(LogId::from_u128(*log), &owner);
            }
            roster
        };
        let mut copy = roster_of(&[(1, 1), (2, 1), (3, 1)]);
        let original = roster_of(&[(1, 1), (2, 2), (4, 1)]);

        assert_eq!(copy.copy_from(&original), [2, 4, 3].map(LogId::from_u128));
        assert_eq!(copy, original);
    }

    #[test]
    fn only_the_oldest_ended_logs_are_dropped() {
        let mut roster = Roster::default();
        for number in 0..1000_u64 {
            let flushed = (number % 10 != 0).then_some(Seq::BEGINNING);
            let owner = Member { generation: number, flushed, ..member("a", Role::All, None, &[]) };
            roster.register(LogId::from_u128(number.into()), &owner);
        }
        roster.merge(&Roster::default());
        assert_eq!(roster.iter().filter(|(_, entry)| entry.status == LogStatus::Open).count(), 100);
        assert_eq!(roster.iter().count(), 100 + MAX_ENDED_LOGS);
        assert!(roster.get(LogId::from_u128(999)).is_some() && roster.get(LOG).is_none());
    }
}
