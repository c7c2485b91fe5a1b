//! Sets of lines by their positions, which no merge or conversion changes.

use hashbrown::HashMap;
use tailwater_model::{LogId, Seq};

use crate::entries::EntryPosition;

/// A set of positions, in words of 64 consecutive indexes of one batch. No word is zero.
#[derive(Debug, Default)]
pub(crate) struct Positions(HashMap<WordKey, u64>);

/// A log, a batch, and the number of a word within it.
type WordKey = (LogId, Seq, u32);

fn locate(log: LogId, position: EntryPosition) -> (WordKey, u64) {
    ((log, position.seq, position.index / u64::BITS), 1 << (position.index % u64::BITS))
}

impl Positions {
    /// Returns false if the position was added before.
    pub(crate) fn insert(&mut self, log: LogId, position: EntryPosition) -> bool {
        let (key, bit) = locate(log, position);
        let word = self.0.entry(key).or_default();
        let is_new = *word & bit == 0;
        *word |= bit;
        is_new
    }

    pub(crate) fn contains(&self, log: LogId, position: EntryPosition) -> bool {
        let (key, bit) = locate(log, position);
        self.0.get(&key).is_some_and(|word| word & bit != 0)
    }

    /// Removes the positions of another set, in a time that grows with the smaller of the two.
    pub(crate) fn subtract(&mut self, other: &Self) {
        let smaller = if self.words() <= other.words() { &self.0 } else { &other.0 };
        let keys: Vec<WordKey> = smaller.keys().copied().collect();
        for key in keys {
            if let Some((word, removed)) = self.0.get_mut(&key).zip(other.0.get(&key)) {
                *word &= !removed;
                if *word == 0 {
                    self.0.remove(&key);
                }
            }
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn lines(&self) -> u64 {
        self.0.values().map(|word| u64::from(word.count_ones())).sum()
    }

    /// The measure of its memory. A word takes 50 to 100 bytes.
    pub(crate) fn words(&self) -> usize {
        self.0.len()
    }
}
