//! Series of numbers, and the evaluation steps of a query.

use tailwater_model::{Labels, Timestamp};

/// Bits of an absent value: a signalling NaN with a payload that neither arithmetic nor parsers
/// produce.
const ABSENT_BITS: u64 = 0x7ff4_0000_ab5e_0000;

/// Maximum number of steps. Requests may ask for 11,000; aligning the range adds at most two.
pub const MAX_STEPS: u32 = 11_002;

/// Shortest step that is counted from the start of its range, in nanoseconds.
const DAY: i64 = 86_400 * 1_000_000_000;

/// Evaluation times of a query: `start`, `start + step`, …
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Steps {
    /// First evaluation time.
    pub start: Timestamp,
    /// Nanoseconds between steps; 0 for instant queries.
    pub step: i64,
    /// Number of steps, at least 1.
    pub count: u32,
}

impl Steps {
    /// Single step of an instant query.
    #[must_use]
    pub fn instant(time: Timestamp) -> Self {
        Self { start: time, step: 0, count: 1 }
    }

    /// Steps `start`, `start + step`, … up to `end`, at most [`MAX_STEPS`].
    #[must_use]
    pub fn range(start: Timestamp, end: Timestamp, step: i64) -> Self {
        let span = end.nanos().saturating_sub(start.nanos()).max(0);
        let more = span.checked_div(step.max(0)).unwrap_or(0);
        Self { start, step, count: u32::try_from(more.saturating_add(1)).unwrap_or(u32::MAX).min(MAX_STEPS) }
    }

    /// Steps that enclose the range from `start` to `end`; see [`Steps::floor`].
    #[must_use]
    pub fn aligned(start: Timestamp, end: Timestamp, step: i64) -> Self {
        let last = Timestamp(end.nanos().saturating_add(step.max(1) - 1));
        Self::range(Self::floor(start, start, step), Self::floor(last, start, step), step)
    }

    /// Rounds `time` down to a step of a range that begins at `start`. Steps shorter than a day are
    /// counted from 1970, which keeps a reloaded graph stable. Longer ones are counted from
    /// `start`, so that days can begin at local midnight.
    #[must_use]
    pub fn floor(time: Timestamp, start: Timestamp, step: i64) -> Timestamp {
        let mut excess = time.nanos().rem_euclid(step.max(1));
        if step >= DAY {
            excess = (excess - start.nanos().rem_euclid(step)).rem_euclid(step);
        }
        Timestamp(time.nanos().saturating_sub(excess))
    }

    /// Returns the time of a step.
    #[must_use]
    pub fn time(&self, step: u32) -> Timestamp {
        Timestamp(self.start.nanos().saturating_add(self.step.saturating_mul(i64::from(step))))
    }

    /// Returns the time of the last step.
    #[must_use]
    pub fn end(&self) -> Timestamp {
        self.time(self.count.saturating_sub(1))
    }
}

/// Labels with an optional value per step.
#[derive(Clone, Debug)]
pub struct Series {
    /// Labels; empty values are kept where LogQL keeps them.
    pub labels: Labels,
    values: Box<[f64]>,
}

impl Series {
    /// Creates a series without values.
    #[must_use]
    pub fn empty(labels: Labels, steps: u32) -> Self {
        Self { labels, values: vec![f64::from_bits(ABSENT_BITS); steps as usize].into() }
    }

    /// Creates a series with the same value at every step.
    #[must_use]
    pub fn constant(labels: Labels, steps: u32, value: f64) -> Self {
        let mut series = Self::empty(labels, steps);
        (0..steps).for_each(|step| series.set(step, value));
        series
    }

    /// Returns the value at a step.
    #[must_use]
    pub fn get(&self, step: u32) -> Option<f64> {
        self.values.get(step as usize).copied().filter(|value| value.to_bits() != ABSENT_BITS)
    }

    /// Sets the value at a step. Steps beyond the last are ignored.
    pub fn set(&mut self, step: u32, value: f64) {
        // Normalises NaN, so that it never equals the marker of an absent value.
        let value = if value.is_nan() { f64::NAN } else { value };
        if let Some(slot) = self.values.get_mut(step as usize) {
            *slot = value;
        }
    }

    /// Returns the steps that have a value, in order.
    pub fn iter(&self) -> impl Iterator<Item = (u32, f64)> + '_ {
        let with_step = |(step, value): (usize, &f64)| (step as u32, *value);
        self.values.iter().enumerate().filter(|(_, v)| v.to_bits() != ABSENT_BITS).map(with_step)
    }

    /// Number of steps, with and without values.
    #[must_use]
    pub fn steps(&self) -> u32 {
        self.values.len() as u32
    }

    /// Returns true if there are no values.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.iter().next().is_none()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn steps_do_not_exceed_the_end() {
        let steps = |start, end, step| {
            let steps = Steps::range(Timestamp(start), Timestamp(end), step);
            (0..steps.count).map(|i| steps.time(i).nanos()).collect::<Vec<_>>()
        };
        assert_eq!(steps(0, 10, 5), [0, 5, 10]);
        assert_eq!(steps(0, 9, 5), [0, 5]);
        assert_eq!(steps(7, 7, 5), [7]);
        assert_eq!(steps(7, 3, 5), [7]);
        assert_eq!(steps(7, 8, 0), [7]);
        assert_eq!(Steps::range(Timestamp::MIN, Timestamp::MAX, 1).count, MAX_STEPS);
        assert_eq!(Steps::instant(Timestamp(4)).end(), Timestamp(4));
    }

    #[test]
    fn nan_differs_from_absence() {
        let mut series = Series::empty(Labels::from_pairs(Vec::new()), 3);
        assert!(series.is_empty());
        series.set(1, f64::from_bits(ABSENT_BITS));
        series.set(2, -0.0);
        series.set(7, 1.0);
        assert!(series.get(1).is_some_and(f64::is_nan));
        assert_eq!(series.iter().map(|(step, _)| step).collect::<Vec<_>>(), [1, 2]);
        assert_eq!((series.get(0), series.get(2), series.get(7)), (None, Some(0.0), None));
    }
}
