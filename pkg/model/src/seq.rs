//! Positions in an arrival log.
//!
//! Invariants: the sequence numbers of a log start at 1, grow by one per accepted batch and never
//! repeat, also across restarts. [`Seq::BEGINNING`] is the position before the first batch.

use std::fmt;
use std::ops::{Add, Sub};
use std::sync::atomic::{AtomicU64, Ordering};

use serde::{Deserialize, Serialize};

/// Sequence number of a batch in an arrival log. As a position it stands for the end of that
/// batch: the batch itself lies before it.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Seq(u64);

impl Seq {
    /// Position before the first batch.
    pub const BEGINNING: Self = Self(0);
    /// Position after every possible batch.
    pub const MAX: Self = Self(u64::MAX);

    /// A sequence number from its value, as files and messages hold it.
    #[must_use]
    pub const fn new(value: u64) -> Self {
        Self(value)
    }

    /// The value, for files, messages and metrics.
    #[must_use]
    pub const fn get(self) -> u64 {
        self.0
    }

    /// The batch after this one.
    #[must_use]
    pub const fn next(self) -> Self {
        Self(self.0.saturating_add(1))
    }

    /// The batch before this one; of the beginning, the beginning.
    #[must_use]
    pub const fn previous(self) -> Self {
        Self(self.0.saturating_sub(1))
    }
}

/// The batch that many after this one.
impl Add<u64> for Seq {
    type Output = Self;
    fn add(self, batches: u64) -> Self {
        Self(self.0.saturating_add(batches))
    }
}

/// The batch that many before this one, at most back to the beginning.
impl Sub<u64> for Seq {
    type Output = Self;
    fn sub(self, batches: u64) -> Self {
        Self(self.0.saturating_sub(batches))
    }
}

/// Number of batches after `earlier`, up to and including this one.
impl Sub for Seq {
    type Output = u64;
    fn sub(self, earlier: Self) -> u64 {
        self.0.saturating_sub(earlier.0)
    }
}

impl fmt::Display for Seq {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl fmt::Debug for Seq {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// A position that several threads share.
#[derive(Debug, Default)]
pub struct AtomicSeq(AtomicU64);

impl AtomicSeq {
    /// A shared position with an initial value.
    #[must_use]
    pub const fn new(seq: Seq) -> Self {
        Self(AtomicU64::new(seq.0))
    }

    /// The current value.
    pub fn load(&self, order: Ordering) -> Seq {
        Seq(self.0.load(order))
    }

    /// Replaces the value.
    pub fn store(&self, seq: Seq, order: Ordering) {
        self.0.store(seq.0, order);
    }

    /// Replaces the value if `seq` is greater. Returns the previous value.
    pub fn fetch_max(&self, seq: Seq, order: Ordering) -> Seq {
        Seq(self.0.fetch_max(seq.0, order))
    }
}

/// Consecutive batches of a log: those after `after`, up to and including `through`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct SeqRange {
    /// Last batch before the range (exclusive).
    pub after: Seq,
    /// Last batch of the range (inclusive). The range is empty if it is not beyond `after`.
    pub through: Seq,
}

impl SeqRange {
    /// All batches that a log can have.
    pub const ALL: Self = Self::new(Seq::BEGINNING, Seq::MAX);

    /// The batches that are in both ranges.
    #[must_use]
    pub fn intersection(self, other: Self) -> Self {
        Self::new(self.after.max(other.after), self.through.min(other.through))
    }

    /// The shortest range that includes both.
    #[must_use]
    pub fn hull(self, other: Self) -> Self {
        Self::new(self.after.min(other.after), self.through.max(other.through))
    }

    /// The batches after `after`, up to and including `through`.
    #[must_use]
    pub const fn new(after: Seq, through: Seq) -> Self {
        Self { after, through }
    }

    /// The batches from `first` to `last`, both included.
    #[must_use]
    pub const fn inclusive(first: Seq, last: Seq) -> Self {
        Self { after: first.previous(), through: last }
    }

    /// The first batch of the range, if it is not empty.
    #[must_use]
    pub const fn first(self) -> Seq {
        self.after.next()
    }

    /// Returns true if the batch is in the range.
    #[must_use]
    pub fn contains(self, seq: Seq) -> bool {
        self.after < seq && seq <= self.through
    }

    /// Number of batches.
    #[must_use]
    pub const fn len(self) -> u64 {
        self.through.0.saturating_sub(self.after.0)
    }

    /// Returns true if the range has no batch.
    #[must_use]
    pub const fn is_empty(self) -> bool {
        self.len() == 0
    }
}

impl fmt::Display for SeqRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "({}, {}]", self.after, self.through)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn range_excludes_its_beginning_and_includes_its_end() {
        let range = SeqRange::new(Seq::new(3), Seq::new(5));
        let contained: Vec<_> = (0..8).filter(|seq| range.contains(Seq::new(*seq))).collect();
        assert_eq!(contained, [4, 5]);
        assert_eq!((range.first(), range.len()), (Seq::new(4), 2));
        assert_eq!(range, SeqRange::inclusive(Seq::new(4), Seq::new(5)));
        assert_eq!(range.to_string(), "(3, 5]");
    }

    #[test]
    fn range_that_ends_before_it_begins_is_empty() {
        let range = SeqRange::new(Seq::new(5), Seq::new(3));
        assert!(range.is_empty() && !range.contains(Seq::new(4)));
    }
}
