//! The block versions that the members of a cluster read, including members that are away. No I/O.
//!
//! Gossip forgets a silent member after minutes, so the store's marker has a record of each member.
//! The roster adds ingesters that no member of this release has ever heard of.
//!
//! Invariants:
//! * A member reads version 1 unless it has announced more since its last known start.
//! * A member that is alive always counts. One that has died counts until it returns or an operator
//!   gives it up. One that has left in good order counts for [`LEFT_GRACE`].
//! * Members with the same view derive the same records, so their writes come to an end.

use std::collections::HashSet;
use std::time::Duration;

use serde::Serialize;
use tailwater_cluster::{LogStatus, Member, MemberState, Members, Roster, RosterEntry};
use tailwater_model::Timestamp;
use tailwater_store::block::BlockVersion;
use tailwater_store::block_version::{MemberRecord, MemberRecords};

/// Time for which a member counts after it has left in good order. It covers a restart, and spares
/// operators from giving up every querier that an upgrade has replaced by one with another name.
const LEFT_GRACE: Duration = Duration::from_secs(15 * 60);

/// Maximum number of records of members that gossip does not list and the roster does not name.
const MAX_ABSENT_RECORDS: usize = 1024;

/// The knowledge of a member about its cluster at one moment.
pub(super) struct ClusterView<'a> {
    /// Name of this member.
    pub(super) me: &'a str,
    pub(super) members: &'a Members,
    pub(super) roster: &'a Roster,
    pub(super) now: Timestamp,
}

/// A member that cannot read a block version.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(crate) struct OlderReader {
    pub(crate) name: String,
    /// Number of the newest version that it reads.
    pub(crate) max_block_version: u32,
    /// True if gossip has heard of it lately.
    pub(crate) alive: bool,
}

impl ClusterView<'_> {
    /// Adds what the roster and gossip report to the records.
    pub(super) fn update(&self, records: &mut MemberRecords) {
        for (_, entry) in self.roster.iter() {
            self.observe_log(records, entry);
        }
        for member in &self.members.members {
            self.observe_member(records, member);
        }
        self.prune(records);
    }

    /// Returns the members that count and cannot read `version`, sorted by name.
    pub(super) fn older_readers(&self, records: &MemberRecords, version: BlockVersion) -> Vec<OlderReader> {
        let mut readers = Vec::new();
        for (name, record) in records {
            if record.max_block_version < version.number() && self.counts(name, record) {
                let alive = self.is_alive(name);
                readers.push(OlderReader { name: name.clone(), max_block_version: record.max_block_version, alive });
            }
        }
        readers
    }

    fn is_alive(&self, name: &str) -> bool {
        self.members.get(name).is_some_and(|member| member.alive)
    }

    fn counts(&self, name: &str, record: &MemberRecord) -> bool {
        if self.is_alive(name) {
            return true;
        }
        if record.forgotten {
            return false;
        }
        let Some(left_at) = record.left_at else { return true };

        // An ingester that has left lines behind is expected back.
        let has_open_log = self.roster.iter().any(|(_, entry)| entry.owner == name && entry.status == LogStatus::Open);
        has_open_log || self.now.since(Timestamp(left_at)) < LEFT_GRACE
    }

    fn observe_log(&self, records: &mut MemberRecords, entry: &RosterEntry) {
        let unannounced = MemberRecord {
            generation: entry.generation,
            max_block_version: BlockVersion::V1.number(),
            left_at: matches!(entry.status, LogStatus::Flushed(_)).then_some(self.now.nanos()),
            forgotten: false,
        };
        let record = newest(records, &entry.owner, unannounced);

        // A member of an earlier release notes only in the roster that it has given another up.
        let is_given_up = entry.status == LogStatus::Abandoned || entry.forgotten.contains(&entry.owner);
        if is_given_up && record.generation == entry.generation {
            record.forgotten = true;
        }
    }

    fn observe_member(&self, records: &mut MemberRecords, member: &Member) {
        let announced = MemberRecord {
            generation: member.generation,
            max_block_version: member.max_block_version,
            left_at: None,
            forgotten: false,
        };
        let record = newest(records, &member.name, announced.clone());

        if member.name == self.me {
            // The generation of this start is the lower one if the clock was set back.
            let left_at = if member.state == MemberState::Leaving { record.left_at } else { None };
            *record = MemberRecord { generation: record.generation, left_at, ..announced };
            return;
        }

        if record.generation == member.generation {
            // The record may be from the roster, which knows no versions.
            record.max_block_version = record.max_block_version.max(member.max_block_version);
            if member.state == MemberState::Leaving {
                record.left_at.get_or_insert(self.now.nanos());
            }
        }
        if member.alive {
            // An earlier release may have started with a clock that was set back.
            record.max_block_version = record.max_block_version.min(member.max_block_version);
        }
    }

    /// Drops the records of absent members beyond the limit. Those that hold a version back go
    /// last, and otherwise those that started first.
    fn prune(&self, records: &mut MemberRecords) {
        if records.len() <= MAX_ABSENT_RECORDS {
            return;
        }

        let owners: HashSet<_> = self.roster.iter().map(|(_, entry)| entry.owner.as_str()).collect();
        let mut absent: Vec<_> = records
            .iter()
            .filter(|(name, _)| self.members.get(name).is_none() && !owners.contains(name.as_str()))
            .collect();
        absent.sort_by_cached_key(|(name, record)| {
            let holds_back = record.max_block_version < BlockVersion::NEWEST.number() && self.counts(name, record);
            (holds_back, record.generation)
        });

        let excess = absent.len().saturating_sub(MAX_ABSENT_RECORDS);
        let dropped: Vec<_> = absent.iter().take(excess).map(|(name, _)| (*name).clone()).collect();
        for name in dropped {
            records.remove(&name);
        }
    }
}

/// Returns the record of a member, which is `seen` if that is of a later start.
fn newest<'a>(records: &'a mut MemberRecords, name: &str, seen: MemberRecord) -> &'a mut MemberRecord {
    let record = records.entry(name.to_owned()).or_insert_with(|| seen.clone());
    if record.generation < seen.generation {
        *record = seen;
    }
    record
}

#[cfg(test)]
mod tests {
    use tailwater_cluster::Role;
    use tailwater_model::{LogId, Seq};

    use super::*;

    const LOG: LogId = LogId::from_u128(1);

    fn member(name: &str, generation: u64, max_block_version: u32) -> Member {
        let address = ([127, 0, 0, 1], 1).into();
        Member {
            name: name.to_owned(),
            generation,
            role: Role::Querier,
            state: MemberState::Active,
            zone: None,
            version: String::new(),
            protocol: 1,
            max_block_version,
            http: String::new(),
            grpc: address,
            gossip: address,
            logs: Vec::new(),
            flushed: None,
            store: None,
            lacks_store: false,
            health: None,
            tokens: None,
            replicas: None,
            floor: None,
            has_ruler: false,
            alive: true,
        }
    }

    /// The knowledge of the member `me`.
    #[derive(Default)]
    struct Observer {
        records: MemberRecords,
        roster: Roster,
        elapsed: Duration,
    }

    impl Observer {
        /// Observes these other members, and returns the names of those that hold version 2 back.
        fn sees(&mut self, others: &[Member]) -> Vec<String> {
            let mut members = Members::from([others, &[member("me", 1, 2)]].concat());
            members.members.sort_by(|one, other| one.name.cmp(&other.name));

            let now = Timestamp(0).saturating_add(self.elapsed);
            let view = ClusterView { me: "me", members: &members, roster: &self.roster, now };
            view.update(&mut self.records);

            let settled = self.records.clone();
            view.update(&mut self.records);
            assert_eq!(self.records, settled, "the same view must cause no further write");

            view.older_readers(&self.records, BlockVersion::V2).into_iter().map(|reader| reader.name).collect()
        }
    }

    #[test]
    fn dead_member_counts_until_it_returns_upgraded() {
        let mut observer = Observer::default();
        assert_eq!(observer.sees(&[member("old", 1, 1), member("new", 1, 2)]), ["old"]);

        observer.elapsed = 100 * LEFT_GRACE;
        assert_eq!(observer.sees(&[]), ["old"]);
        assert!(observer.sees(&[member("old", 2, 2)]).is_empty());

        // Outdated gossip changes nothing, but a downgrade does.
        assert!(observer.sees(&[Member { alive: false, ..member("old", 1, 1) }]).is_empty());
        assert_eq!(observer.sees(&[member("old", 3, 1)]), ["old"]);
    }

    #[test]
    fn forgotten_member_counts_again_when_it_returns() {
        let mut observer = Observer::default();
        observer.sees(&[member("old", 1, 1)]);
        observer.records.get_mut("old").unwrap().forgotten = true;

        assert!(observer.sees(&[Member { alive: false, ..member("old", 1, 1) }]).is_empty());
        assert_eq!(observer.sees(&[member("old", 1, 1)]), ["old"]);
        assert_eq!(observer.sees(&[Member { alive: false, ..member("old", 2, 1) }]), ["old"]);
    }

    #[test]
    fn member_that_has_left_counts_for_a_while() {
        let mut observer = Observer::default();
        let ingester = Member { state: MemberState::Leaving, ..member("ingester", 1, 1) };
        let querier = Member { state: MemberState::Leaving, ..member("querier", 1, 1) };
        observer.roster.register(LOG, &ingester);
        observer.sees(&[ingester, querier]);
        assert_eq!(observer.sees(&[]), ["ingester", "querier"]);

        observer.elapsed = LEFT_GRACE;
        assert_eq!(observer.sees(&[]), ["ingester"]);

        observer.roster.edit(LOG, |entry| entry.status = LogStatus::Flushed(Seq::new(1)));
        assert!(observer.sees(&[]).is_empty());
    }

    #[test]
    fn owner_in_the_roster_reads_version_1_until_it_says_more() {
        let mut observer = Observer::default();
        observer.roster.register(LOG, &member("a", 5, 2));
        assert_eq!(observer.sees(&[]), ["a"]);

        assert!(observer.sees(&[member("a", 5, 2)]).is_empty());
        assert!(observer.sees(&[]).is_empty());

        observer.roster.register(LOG, &member("a", 6, 1));
        assert_eq!(observer.sees(&[]), ["a"]);

        observer.roster.edit(LOG, |entry| entry.status = LogStatus::Abandoned);
        assert!(observer.sees(&[]).is_empty());
    }

    #[test]
    fn clock_that_was_set_back_hides_no_version() {
        let mut observer = Observer::default();
        observer.roster.register(LOG, &member("me", 9, 1));
        assert!(observer.sees(&[member("a", 9, 2)]).is_empty());

        assert_eq!(observer.sees(&[member("a", 8, 1)]), ["a"]);
    }

    #[test]
    fn records_are_bounded_and_keep_older_readers() {
        let mut observer = Observer::default();
        let mut members: Vec<_> = (1..2000).map(|number| member(&format!("q{number}"), number, 2)).collect();
        members.push(member("old", 0, 1));
        observer.sees(&members);

        assert_eq!(observer.sees(&[]), ["old"]);
        assert_eq!(observer.records.len(), MAX_ABSENT_RECORDS + 1);
    }
}
