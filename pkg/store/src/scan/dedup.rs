//! Detection of duplicates: entries that repeat one of another batch. [`Occurrences`] has the rule.

use std::sync::atomic::{AtomicUsize, Ordering};

use parking_lot::Mutex;
use tailwater_model::Occurrences;
use tailwater_wire::push::EntrySpan;

use crate::entries::{Entries, Run};

/// Maximum number of entries with one timestamp whose lengths are compared.
const MAX_COMPARED_TIES: usize = 64;

/// Memory per count in [`SeenEntries`], including spare capacity of the table.
pub(super) const SEEN_ENTRY_BYTES: usize = 56;

/// Number of shards, each with its own lock.
const SHARDS: usize = 16;

/// The entries whose hash leaves the remainder `index` when it is divided by `count`. Equal entries
/// are in the same partition.
#[derive(Clone, Copy, Debug)]
pub(super) struct Partition {
    pub(super) index: u64,
    pub(super) count: u64,
}

impl Partition {
    /// All entries.
    pub(super) const WHOLE: Self = Self { index: 0, count: 1 };

    /// Returns true for the one partition that also takes the entries that cannot have a duplicate.
    pub(super) fn is_first(self) -> bool {
        self.index == 0
    }

    pub(super) fn halves(self) -> [Self; 2] {
        let count = self.count * 2;
        [Self { index: self.index, count }, Self { index: self.index + self.count, count }]
    }

    fn contains(self, key: u128) -> bool {
        // The low bits select the shard.
        (key >> 64) as u64 % self.count == self.index
    }
}

/// Hashes of scanned entries that may have a duplicate.
#[derive(Default)]
pub(super) struct SeenEntries([Mutex<Occurrences<u128, u64>>; SHARDS]);

impl SeenEntries {
    /// Adds the entry with index `i` in its run. Returns false for a duplicate, and the memory that
    /// the entry takes in bytes.
    pub(super) fn insert(
        &self,
        batch: &Entries,
        run: &Run,
        (i, entry): (usize, &EntrySpan),
        seed: u64,
    ) -> (bool, usize) {
        self.insert_key(key(batch, run, entry, seed), batch.batch_key(run.first + i as u32))
    }

    fn insert_key(&self, key: u128, batch_key: u64) -> (bool, usize) {
        let mut seen = self.0[key as usize % SHARDS].lock();
        let before = seen.counts();
        (seen.insert(key, batch_key), (seen.counts() - before) * SEEN_ENTRY_BYTES)
    }
}

fn key(batch: &Entries, run: &Run, entry: &EntrySpan, seed: u64) -> u128 {
    batch.entry_key(entry, seed) ^ (u128::from(run.stream.hash) << 64)
}

/// A bounded number of [`SeenEntries`] of one partition.
pub(super) struct SeenPartition {
    seen: SeenEntries,
    partition: Partition,
    seed: u64,
    max_bytes: usize,
    bytes: AtomicUsize,
}

/// A [`SeenPartition`] has exceeded its capacity.
pub(super) struct SeenFull;

impl SeenPartition {
    /// Creates a set for at most `capacity` hashes.
    pub(super) fn new(partition: Partition, capacity: usize, seed: u64) -> Self {
        let max_bytes = capacity.saturating_mul(SEEN_ENTRY_BYTES);
        Self { seen: SeenEntries::default(), partition, seed, max_bytes, bytes: AtomicUsize::new(0) }
    }

    /// Adds the entry with index `i` in its run. Returns false for a duplicate, and for an entry of
    /// another partition.
    pub(super) fn insert(&self, batch: &Entries, run: &Run, i: usize, entry: &EntrySpan) -> Result<bool, SeenFull> {
        let key = key(batch, run, entry, self.seed);
        if !self.partition.contains(key) {
            return Ok(false);
        }

        let (is_new, added) = self.seen.insert_key(key, batch.batch_key(run.first + i as u32));
        if self.bytes.fetch_add(added, Ordering::Relaxed) + added > self.max_bytes {
            return Err(SeenFull);
        }
        Ok(is_new)
    }

    pub(super) fn partition(&self) -> Partition {
        self.partition
    }

    /// Returns true if an insertion has failed.
    pub(super) fn is_full(&self) -> bool {
        self.bytes.load(Ordering::Relaxed) > self.max_bytes
    }
}

/// Returns the indexes of the entries of a run that are duplicates within the run. Only entries
/// whose timestamp occurs in several batches are hashed.
pub(super) fn find_duplicates(batch: &Entries, run: &Run, seed: u64) -> Vec<usize> {
    let mut found = Vec::new();
    if batch.is_redacted() {
        let entries = batch.entries(run);
        if !entries.is_sorted_by(|a, b| a.timestamp < b.timestamp) {
            let mut seen = Occurrences::default();
            let is_duplicate =
                |i: &usize| !seen.insert(batch.entry_key(&entries[*i], seed), batch.batch_key(run.first + *i as u32));
            found.extend((0..entries.len()).filter(is_duplicate));
        }
        return found;
    }
    if batch.is_one_batch() {
        return found;
    }
    // Runs with entries of several batches are pages, which are sorted by time and batch.
    let batch_key = |i: usize| batch.batch_key(run.first + i as u32);
    let mut first = 0;
    for ties in batch.entries(run).chunk_by(|a, b| a.timestamp == b.timestamp) {
        if ties.len() > 1 && batch_key(first) != batch_key(first + ties.len() - 1) {
            let mut seen = Occurrences::default();
            let duplicates =
                (first..).zip(ties).filter(|(i, entry)| !seen.insert(batch.entry_key(entry, seed), batch_key(*i)));
            found.extend(duplicates.map(|(i, _)| i));
        }
        first += ties.len();
    }
    found
}

/// Returns true if two entries may be equal, that is, have the same time and length. `times` must
/// be sorted.
pub(super) fn may_have_duplicates(times: &[i64], lengths: &[u32]) -> bool {
    let mut seen: Vec<u32> = Vec::new();
    let mut instant = None;
    times.iter().zip(lengths).any(|(time, len)| {
        if instant != Some(*time) {
            instant = Some(*time);
            seen.clear();
        }
        let again = seen.contains(len) || seen.len() >= MAX_COMPARED_TIES;
        seen.push(*len);
        again
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn duplicates_need_equal_time_and_length() {
        assert!(!may_have_duplicates(&[], &[]));
        assert!(!may_have_duplicates(&[1, 2, 3], &[7, 7, 7]));
        assert!(!may_have_duplicates(&[1, 1, 2], &[7, 8, 8]));
        assert!(may_have_duplicates(&[1, 1], &[7, 7]));
        assert!(may_have_duplicates(&[0, 1, 1, 1], &[7, 7, 8, 7]));
        let many: Vec<u32> = (0..200).collect();
        assert!(may_have_duplicates(&[5; 200], &many), "so many are not compared");
    }
}
