//! Counts of lines by level, time and value.

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use tailwater_filter::ranks::{ERROR, LEVELS};
use tailwater_model::Timestamp;

use crate::time::{MAX_STEPS, TimeRange, multiple, step_end, whole_steps};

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

/// Returns the end of the step in which errors began to rise. That step is the first of those
/// before their peak that all have more than twice the median, and a tenth of the peak.
pub(crate) fn rise_of(steps: &Steps, range: TimeRange, step: Duration) -> Option<Timestamp> {
    let first = step_end(range.start, step);
    let last = step_end(range.end, step);
    if first > last {
        return None;
    }

    let count = (whole_steps(last.since(first), step) + 1).min(MAX_SEARCHED_STEPS);
    let times: Vec<_> = (0..count).map(|index| first.saturating_add(multiple(step, index))).collect();
    let errors: Vec<_> = times.iter().map(|time| steps.get(time).map_or(0, errors_of)).collect();

    let mut sorted = errors.clone();
    sorted.sort_unstable();
    let median = sorted[sorted.len() / 2];
    let highest = *sorted.last()?;
    let threshold = (2 * median).max(highest / 10);

    let peak = errors.iter().rposition(|count| *count == highest)?;
    let rise = (0..=peak).rev().take_while(|index| errors[*index] > threshold).last()?;
    Some(times[rise])
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rise(errors: &[u64]) -> Option<Timestamp> {
        let steps = (1..).zip(errors).map(|(time, errors)| (Timestamp(time), [0, *errors, 0, 5, 0, 0])).collect();
        rise_of(&steps, TimeRange::new(Timestamp(1), Timestamp(errors.len() as i64)), Duration::from_nanos(1))
    }

    #[test]
    fn rise_begins_where_errors_leave_their_usual_level() {
        assert_eq!(rise(&[1, 9, 1, 1, 1, 1, 8, 20, 15]), Some(Timestamp(7)));
        assert_eq!(rise(&[3, 3, 4, 3]), None);
    }
}
