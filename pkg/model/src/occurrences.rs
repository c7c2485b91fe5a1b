//! The rule for equal entries: all of one batch count, and the n-th of one batch is the same entry
//! as the n-th of another. An entry therefore counts as often as its fullest batch has it, in
//! whatever order entries are added.

use std::collections::HashMap;
use std::hash::Hash;

/// Counts of the entries `K` in the batches `B`.
#[derive(Debug)]
pub struct Occurrences<K, B> {
    /// The batch that has an entry most often, and how often.
    fullest: HashMap<K, (B, u32)>,
    /// Counts in all other batches. Empty unless a batch was repeated.
    others: HashMap<(K, B), u32>,
}

impl<K, B> Default for Occurrences<K, B> {
    fn default() -> Self {
        Self { fullest: HashMap::new(), others: HashMap::new() }
    }
}

impl<K: Copy + Eq + Hash, B: Copy + Eq + Hash> Occurrences<K, B> {
    /// Adds an entry of a batch. Returns false if it is a duplicate of an entry of another batch.
    pub fn insert(&mut self, entry: K, batch: B) -> bool {
        let (fullest, max) = self.fullest.entry(entry).or_insert((batch, 0));
        if *fullest != batch {
            let count = self.others.entry((entry, batch)).or_default();
            if *count < *max {
                *count += 1;
                return false;
            }
            self.others.insert((entry, std::mem::replace(fullest, batch)), *max);
        }
        *max = max.saturating_add(1);
        true
    }

    /// Number of stored counts, to which the memory is proportional.
    #[must_use]
    pub fn counts(&self) -> usize {
        self.fullest.len() + self.others.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_count_as_in_their_fullest_batch() {
        // All sequences of seven equal entries from three batches.
        for sequence in 0..3_usize.pow(7) {
            let (mut occurrences, mut counts, mut counted) = (Occurrences::default(), [0; 3], 0);
            for batch in (0..7).map(|i| sequence / 3_usize.pow(i) % 3) {
                counts[batch] += 1;
                counted += u32::from(occurrences.insert("same", batch));
                assert_eq!(Some(counted), counts.into_iter().max(), "{sequence}");
            }
            assert!(occurrences.insert("other", 0));
        }
    }
}
