//! Exact quantiles: a multiset of values with their counts.
//!
//! Invariants:
//! * The quantile is that of all samples, without approximation. Memory grows with distinct values,
//!   or with samples if most values are distinct.
//! * Equal values are combined once at least twice as many entries exist as the last pass left, so
//!   each sample is sorted only a few times. If a pass finds few equal values, the next one waits
//!   longer.
//! * NaN sorts before all numbers.

use std::cmp::Ordering;

use super::column::{Cell, SampleKey};

/// Minimum number of entries before equal values are combined.
const MIN_COMPACT_LEN: usize = 1024;

/// Factor by which the entries grow before the next pass, if nearly all of them were distinct.
const GROWTH_IF_DISTINCT: usize = 8;

/// Values and their counts, unordered; a value may occur several times.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct ValueCounts {
    runs: Vec<(f64, u64)>,
    /// Number of entries at which equal values are combined.
    limit: usize,
}

impl Default for ValueCounts {
    fn default() -> Self {
        Self { runs: Vec::new(), limit: MIN_COMPACT_LEN }
    }
}

fn order(a: f64, b: f64) -> Ordering {
    sort_key(a).cmp(&sort_key(b))
}

/// Returns an integer in the order of [`f64::total_cmp`], except that every NaN is first.
pub(super) fn sort_key(value: f64) -> i64 {
    let bits = value.to_bits().cast_signed();
    // Negative numbers grow as their other bits shrink.
    let key = bits ^ ((bits >> 63) & i64::MAX);
    if value.is_nan() { i64::MIN } else { key }
}

impl ValueCounts {
    /// Returns the values with their counts, and the limit at which equal ones are combined.
    pub(super) fn parts(&self) -> (&[(f64, u64)], usize) {
        (&self.runs, self.limit)
    }

    /// Restores the result of [`ValueCounts::parts`].
    pub(super) fn from_parts(runs: Vec<(f64, u64)>, limit: usize) -> Self {
        Self { runs, limit: limit.max(MIN_COMPACT_LEN) }
    }

    /// Returns the quantile, interpolated between neighbours. There must be at least one sample.
    pub(super) fn quantile(mut self, q: f64) -> f64 {
        quantile(q, &mut self.runs)
    }

    /// Number of entries. Equal values that are not combined count separately.
    #[cfg(test)]
    pub(super) fn len(&self) -> usize {
        self.runs.len()
    }

    /// Combines equal values and frees the spare capacity.
    pub(super) fn compact(&mut self) {
        self.combine_equal();
        self.runs.shrink_to_fit();
    }

    fn combine_equal(&mut self) {
        let before = self.runs.len();
        self.runs.sort_unstable_by(|a, b| order(a.0, b.0));
        self.runs.dedup_by(|next, kept| {
            let equal = order(next.0, kept.0).is_eq();
            kept.1 += if equal { next.1 } else { 0 };
            equal
        });
        let distinct = self.runs.len();
        let growth = if distinct > before - before / 8 { GROWTH_IF_DISTINCT } else { 2 };
        // The list doubles its capacity, so the rounding costs no memory.
        self.limit = MIN_COMPACT_LEN.max((growth * distinct).next_power_of_two());
    }

    /// Combines equal values if the limit is reached. Returns the growth of the allocation since it
    /// had `capacity`.
    fn compact_if_due(&mut self, capacity: usize) -> usize {
        if self.runs.len() >= self.limit {
            self.combine_equal();
        }
        self.runs.capacity().saturating_sub(capacity) * size_of::<(f64, u64)>()
    }
}

impl Cell for ValueCounts {
    fn heap_bytes(&self) -> usize {
        self.runs.capacity() * size_of::<(f64, u64)>()
    }

    fn add(&mut self, value: f64, _: SampleKey) -> usize {
        let capacity = self.runs.capacity();
        // Consecutive samples are often equal.
        match self.runs.last_mut() {
            Some((last, count)) if last.to_bits() == value.to_bits() => *count += 1,
            _ => self.runs.push((value, 1)),
        }
        self.compact_if_due(capacity)
    }

    fn merge(&mut self, mut other: Self) -> usize {
        let capacity = self.runs.capacity();
        if self.runs.is_empty() {
            *self = other;
            return self.runs.capacity().saturating_sub(capacity) * size_of::<(f64, u64)>();
        }
        self.runs.append(&mut other.runs);
        self.compact_if_due(capacity)
    }

    fn is_empty(&self) -> bool {
        self.runs.is_empty()
    }
}

/// The 0-based ranks of the two samples between which a quantile lies.
#[derive(Clone, Copy)]
pub(super) struct Ranks {
    pub(super) low: u64,
    pub(super) high: u64,
    weight: f64,
}

impl Ranks {
    /// The error is the quantile of any samples, if `q` is not between 0 and 1.
    pub(super) fn new(q: f64, samples: u64) -> Result<Self, f64> {
        if !(0.0..=1.0).contains(&q) {
            return Err(q * f64::INFINITY);
        }

        let last = samples.saturating_sub(1);
        #[expect(clippy::cast_precision_loss, reason = "a window has less than 2^53 samples")]
        let rank = q * last as f64;
        #[expect(clippy::cast_sign_loss, reason = "neither factor is negative")]
        let low = (rank.floor() as u64).min(last);
        Ok(Self { low, high: (low + 1).min(last), weight: rank - rank.floor() })
    }

    pub(super) fn interpolate(self, low: f64, high: f64) -> f64 {
        low * (1.0 - self.weight) + high * self.weight
    }
}

/// See [`ValueCounts::quantile`]. Reorders the values.
fn quantile(q: f64, runs: &mut [(f64, u64)]) -> f64 {
    let samples = runs.iter().map(|(_, count)| count).sum();
    let ranks = match Ranks::new(q, samples) {
        Ok(ranks) => ranks,
        Err(constant) => return constant,
    };
    let Ranks { low, high, .. } = ranks;
    let last = samples.saturating_sub(1);

    // Each run has at least one sample, so the runs after index `high` rank too high. Counted from
    // the end, those before `first` rank too low.
    let mut runs = runs;
    let mut skipped = 0;
    let first = (runs.len() as u64).saturating_sub(last - low + 1) as usize;
    if first > 0 {
        runs.select_nth_unstable_by(first, |a, b| order(a.0, b.0));
        let (below, rest) = runs.split_at_mut(first);
        skipped = below.iter().map(|(_, count)| count).sum();
        runs = rest;
    }
    if let Ok(end) = usize::try_from(high.saturating_sub(skipped) + 1)
        && end < runs.len()
    {
        runs.select_nth_unstable_by(end, |a, b| order(a.0, b.0));
        runs = &mut runs[..end];
    }
    ranks.interpolate(nth(runs, low.saturating_sub(skipped)), nth(runs, high.saturating_sub(skipped)))
}

/// Returns the sample of a 0-based rank, by weighted quickselect.
fn nth(mut runs: &mut [(f64, u64)], mut rank: u64) -> f64 {
    while runs.len() > 1 {
        let middle = runs.len() / 2;
        let (below, (value, count), above) = runs.select_nth_unstable_by(middle, |a, b| order(a.0, b.0));
        let (value, count) = (*value, *count);
        let before: u64 = below.iter().map(|(_, count)| count).sum();
        if rank < before {
            runs = below;
        } else if rank < before + count || above.is_empty() {
            return value;
        } else {
            rank -= before + count;
            runs = above;
        }
    }
    runs.first().map_or(f64::NAN, |(value, _)| *value)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn exact_quantile(q: f64, values: &[f64]) -> f64 {
        quantile(q, &mut values.iter().map(|v| (*v, 1)).collect::<Vec<_>>())
    }

    #[test]
    fn quantiles_interpolate_between_neighbours() {
        assert_eq!(exact_quantile(0.5, &[3.0, 1.0, 2.0]), 2.0);
        assert_eq!(exact_quantile(0.25, &[4.0, 0.0]), 1.0);
        assert_eq!((exact_quantile(0.0, &[2.0, 1.0]), exact_quantile(1.0, &[2.0, 1.0])), (1.0, 2.0));
        assert_eq!((exact_quantile(-0.1, &[1.0]), exact_quantile(1.1, &[1.0])), (f64::NEG_INFINITY, f64::INFINITY));
        assert!(exact_quantile(0.0, &[1.0, f64::NAN]).is_nan() && exact_quantile(f64::NAN, &[1.0]).is_nan());
        assert_eq!(exact_quantile(1.0, &[1.0, f64::NAN]), 1.0);
    }

    #[test]
    fn equal_values_share_memory() {
        let mut values = ValueCounts::default();
        let mut bytes = 0;
        for i in 0..100_000 {
            bytes += values.add(f64::from(i * 7 % 100), SampleKey::default());
        }
        assert!(values.runs.len() < 2 * MIN_COMPACT_LEN && bytes < 64 << 10, "{} {bytes}", values.runs.len());
        assert_eq!(values.quantile(0.5), 49.5);
        // Distinct values are all kept, with few passes over them.
        let mut values = ValueCounts::default();
        (0..10_000).for_each(|i| {
            values.add(f64::from(i), SampleKey::default());
        });
        assert_eq!((values.runs.len(), values.limit), (10_000, 65_536));
    }

    #[test]
    fn values_that_repeat_late_share_memory() {
        let mut values = ValueCounts::default();
        for i in 0..1_000_000 {
            values.add(f64::from(i % 3000), SampleKey::default());
        }
        assert!(values.heap_bytes() <= 128 << 10, "{}", values.heap_bytes());
        assert_eq!(values.quantile(1.0), 2999.0);
    }

    proptest! {
        /// The quantile does not depend on how samples are merged.
        #[test]
        fn quantiles_are_exact(
            samples in prop::collection::vec((0..40_i32, prop::bool::weighted(0.02)), 1..4_000),
            parts in 1_usize..4, q in 0.0..=1.0_f64,
        ) {
            let samples: Vec<f64> =
                samples.into_iter().map(|(v, nan)| if nan { f64::NAN } else { f64::from(v) / 3.0 }).collect();
            let mut all = ValueCounts::default();
            for part in samples.chunks(samples.len().div_ceil(parts)) {
                let mut values = ValueCounts::default();
                part.iter().for_each(|v| { values.add(*v, SampleKey::default()); });
                all.merge(values);
            }
            let mut sorted = samples;
            sorted.sort_by(|a, b| order(*a, *b));
            let rank = q * (sorted.len() - 1) as f64;
            let (low, weight) = (rank.floor() as usize, rank - rank.floor());
            let plain = sorted[low] * (1.0 - weight) + sorted[(low + 1).min(sorted.len() - 1)] * weight;
            let found = all.quantile(q);
            prop_assert!(found == plain || (found.is_nan() && plain.is_nan()), "{} {}", found, plain);
        }
    }
}
