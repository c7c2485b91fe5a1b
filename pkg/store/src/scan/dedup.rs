//! Detection of duplicates: entries that repeat one of another batch. [`Occurrences`] has the rule.

use parking_lot::Mutex;
use tailwater_model::Occurrences;
use tailwater_wire::push::EntrySpan;

use crate::entries::{Entries, Run};

/// Maximum number of entries with one timestamp whose lengths are compared.
const MAX_COMPARED_TIES: usize = 64;

/// Memory per count in [`SeenEntries`], including spare capacity of the table.
const SEEN_ENTRY_BYTES: usize = 56;

/// Number of shards, each with its own lock.
const SHARDS: usize = 16;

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
        let key = batch.entry_key(entry, seed) ^ u128::from(run.stream.hash);
        let batch_key = batch.batch_key(run.first + i as u32);
        let mut seen = self.0[key as usize % SHARDS].lock();
        let before = seen.counts();
        (seen.insert(key, batch_key), (seen.counts() - before) * SEEN_ENTRY_BYTES)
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
