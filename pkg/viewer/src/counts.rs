//! Counts of lines by level, time and value.

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use tailwater_filter::ranks::{ERROR, LEVELS};
use tailwater_model::Timestamp;

use crate::rise::Series;
use crate::time::{MAX_STEPS, TimeRange, multiple, round_down, step_end, whole_steps};

/// The bound of the search for a rise of errors.
const MAX_SEARCHED_STEPS: u64 = 100 * MAX_STEPS;

/// Lines by rank.
pub(crate) type Counts = [u64; LEVELS.len()];

/// Counts by the end of their step.
pub(crate) type Steps = BTreeMap<Timestamp, Counts>;

pub(crate) fn lines_of(counts: &Counts) -> u64 {
    counts.iter().sum()
}

pub(crate) fn errors_of(counts: &Counts) -> u64 {
    counts[..=ERROR].iter().sum()
}

pub(crate) fn add_counts(sum: &mut Counts, counts: &Counts) {
    for (sum, lines) in sum.iter_mut().zip(counts) {
        *sum += lines;
    }
}

pub(crate) fn sum_counts<'a>(all: impl Iterator<Item = &'a Counts>) -> Counts {
    let mut sum = Counts::default();
    for counts in all {
        add_counts(&mut sum, counts);
    }
    sum
}

pub(crate) fn sum_steps<'a>(all: impl Iterator<Item = &'a Steps>) -> Steps {
    let mut sum = Steps::new();
    for (time, counts) in all.flatten() {
        add_counts(sum.entry(*time).or_default(), counts);
    }
    sum
}

/// Returns distinct values with their counts, most frequent first.
pub(crate) fn ranked(values: impl Iterator<Item = String>) -> Vec<(String, u64)> {
    let mut counts = HashMap::<_, u64>::new();
    for value in values {
        *counts.entry(value).or_default() += 1;
    }

    let mut ranked = Vec::from_iter(counts);
    ranked.sort_by(|(a, count_of_a), (b, count_of_b)| count_of_b.cmp(count_of_a).then_with(|| a.cmp(b)));
    ranked
}

/// The times of a rise of errors.
pub(crate) struct RiseTimes {
    /// The start of its first step.
    pub(crate) begin: Timestamp,
    /// The end of its last step, once it is over.
    pub(crate) end: Option<Timestamp>,
    /// The errors per step before it.
    pub(crate) usual: f64,
}

/// Finds the rise of errors in a range. `steps` also has the `lead` steps before the range.
pub(crate) fn rise_of(steps: &Steps, range: TimeRange, step: Duration, lead: usize) -> Option<RiseTimes> {
    let start = round_down(range.start, step).saturating_sub(multiple(step, lead as u64));
    let time_of = |index: usize| start.saturating_add(multiple(step, index as u64));

    let count = whole_steps(step_end(range.last(), step).since(start), step).min(MAX_SEARCHED_STEPS) as usize;
    let series = |value: fn(&Counts) -> u64| -> Vec<f64> {
        (1..=count).map(|index| steps.get(&time_of(index)).map_or(0, value) as f64).collect()
    };

    let rise = Series { errors: &series(errors_of), lines: &series(lines_of), lead }.rise()?;
    Some(RiseTimes { begin: time_of(rise.start), end: rise.is_over.then(|| time_of(rise.end)), usual: rise.usual })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rise_has_the_times_of_its_steps() {
        let errors = [1, 1, 0, 1, 1, 1, 40, 50, 1, 0, 1, 1, 1];
        let steps = (1..).zip(errors).map(|(step, errors)| (Timestamp(10 * step), [0, errors, 0, 5, 0, 0])).collect();
        let rise = rise_of(&steps, TimeRange::new(Timestamp(35), Timestamp(128)), Duration::from_nanos(10), 3).unwrap();

        assert_eq!(rise.begin, Timestamp(60));
        assert_eq!(rise.end, Some(Timestamp(80)));
    }
}
