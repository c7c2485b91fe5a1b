//! Counts of lines by level, time and value.

use std::collections::{BTreeMap, HashMap};

use tailwater_filter::ranks::{ERROR, LEVELS};
use tailwater_model::Timestamp;

/// Lines by rank.
pub type Counts = [u64; LEVELS.len()];

/// Counts by the end of their step.
pub type Steps = BTreeMap<Timestamp, Counts>;

/// Returns the lines of all levels.
pub fn lines_of(counts: &Counts) -> u64 {
    counts.iter().sum()
}

/// Returns the errors, with the fatal lines.
pub fn errors_of(counts: &Counts) -> u64 {
    counts[..=ERROR].iter().sum()
}

/// Adds counts to a sum, rank by rank.
pub fn add_counts(sum: &mut Counts, counts: &Counts) {
    for (sum, lines) in sum.iter_mut().zip(counts) {
        *sum += lines;
    }
}

/// Sums counts, rank by rank.
pub fn sum_counts<'a>(all: impl Iterator<Item = &'a Counts>) -> Counts {
    let mut sum = Counts::default();
    for counts in all {
        add_counts(&mut sum, counts);
    }
    sum
}

/// Sums the steps that have the same end.
pub fn sum_steps<'a>(all: impl Iterator<Item = &'a Steps>) -> Steps {
    let mut sum = Steps::new();
    for (time, counts) in all.flatten() {
        add_counts(sum.entry(*time).or_default(), counts);
    }
    sum
}

/// Returns distinct values with their counts, most frequent first.
pub fn ranked(values: impl Iterator<Item = String>) -> Vec<(String, u64)> {
    let mut counts = HashMap::<_, u64>::new();
    for value in values {
        *counts.entry(value).or_default() += 1;
    }

    let mut ranked = Vec::from_iter(counts);
    ranked.sort_by(|(a, count_of_a), (b, count_of_b)| count_of_b.cmp(count_of_a).then_with(|| a.cmp(b)));
    ranked
}
