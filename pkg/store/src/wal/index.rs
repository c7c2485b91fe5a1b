//! Sparse index of a segment: where its stretches begin, and which tenants may have records there.
//!
//! Invariants:
//! * A stretch ends where the next begins. The first begins after the header of the segment.
//! * A stretch matches every tenant that has a record in it. With a corrupt range it matches all
//!   tenants, because the owners of lost records are unknown.
//! * Stretches grow with the log, which has about [`MAX_STRETCHES`] at most, and one per segment.

use tailwater_model::{Seq, TenantId};

/// Minimum bytes between the beginnings of two stretches.
const MIN_STRETCH_BYTES: u64 = if cfg!(test) { 256 } else { 64 << 10 };

/// Maximum number of stretches in a log. They take 24 MiB, and cover 32 GiB at their minimum size.
const MAX_STRETCHES: u64 = if cfg!(test) { 1 << 10 } else { 1 << 19 };

/// Size of the stretches in a log of this size.
pub(super) fn stretch_bytes(log_bytes: u64) -> u64 {
    log_bytes.div_ceil(MAX_STRETCHES).next_power_of_two().max(MIN_STRETCH_BYTES)
}

/// Bloom filter of tenants: 256 bits, two per tenant.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Tenants([u64; 4]);

impl Tenants {
    pub(super) const ALL: Self = Self([u64::MAX; 4]);

    pub(super) fn of(tenant: &TenantId) -> Self {
        let [first, second, ..] = xxhash_rust::xxh3::xxh3_64(tenant.as_str().as_bytes()).to_le_bytes();
        let mut words = [0; 4];
        for bit in [first, second] {
            words[usize::from(bit / 64)] |= 1 << (bit % 64);
        }
        Self(words)
    }

    fn union(self, other: Self) -> Self {
        Self(std::array::from_fn(|word| self.0[word] | other.0[word]))
    }

    /// Returns true if this may have all of the others. It always has the empty set.
    fn may_have(self, others: Self) -> bool {
        self.union(others) == self
    }
}

/// Position between two records.
#[derive(Clone, Copy, Debug)]
pub(super) struct Mark {
    pub(super) offset: u64,
    /// Sequence number of the record before it.
    pub(super) after: Seq,
}

#[derive(Clone, Copy, Debug)]
struct Stretch {
    start: Mark,
    tenants: Tenants,
}

/// Index of a segment; see [the module](self).
#[derive(Clone, Debug, Default)]
pub(super) struct SegmentIndex(Vec<Stretch>);

/// Consecutive stretches that all match a filter, or all do not.
pub(super) struct StretchRun {
    pub(super) start: Mark,
    /// `None` at the end of the segment.
    pub(super) end: Option<Mark>,
    pub(super) is_match: bool,
}

impl SegmentIndex {
    /// Adds bytes at the end of the segment, which begin at `start`.
    pub(super) fn add(&mut self, start: Mark, tenants: Tenants, stretch_bytes: u64) {
        match self.0.last_mut() {
            Some(last) if start.offset - last.start.offset < stretch_bytes => {
                last.tenants = last.tenants.union(tenants)
            }
            _ => self.0.push(Stretch { start, tenants }),
        }
    }

    /// Merges stretches that are smaller than `stretch_bytes`, and frees unused memory.
    pub(super) fn coarsen(&mut self, stretch_bytes: u64) {
        for stretch in std::mem::take(&mut self.0) {
            self.add(stretch.start, stretch.tenants, stretch_bytes);
        }
        self.0.shrink_to_fit();
    }

    /// Removes the stretches from an offset on.
    pub(super) fn truncate(&mut self, end: u64) {
        self.0.retain(|stretch| stretch.start.offset < end);
    }

    /// Returns the run that begins with the stretch of the record after `after`; `None` without
    /// records.
    pub(super) fn run(&self, after: Seq, tenants: Tenants) -> Option<StretchRun> {
        let at = self.0.partition_point(|stretch| stretch.start.after <= after).saturating_sub(1);
        let (first, rest) = self.0.get(at..)?.split_first()?;
        let is_match = first.tenants.may_have(tenants);
        let end = rest.iter().find(|stretch| stretch.tenants.may_have(tenants) != is_match);
        Some(StretchRun { start: first.start, end: end.map(|stretch| stretch.start), is_match })
    }

    #[cfg(test)]
    pub(super) fn capacity(&self) -> usize {
        self.0.capacity()
    }
}
