//! Ranges of time, and their division into steps. All arithmetic saturates.

use std::time::Duration;

use tailwater_model::Timestamp;

/// The resolution of timestamps.
pub const NANOSECOND: Duration = Duration::from_nanos(1);
/// The resolution of windows in LogQL.
pub const MILLISECOND: Duration = Duration::from_millis(1);
/// The shortest step.
pub const SECOND: Duration = Duration::from_secs(1);
/// 60 seconds.
pub const MINUTE: Duration = Duration::from_mins(1);
/// 24 hours, whatever the time zone.
pub const DAY: Duration = Duration::from_hours(24);
/// The number of steps into which a range is divided, at most.
pub const MAX_STEPS: u64 = 120;
const STEP_SECONDS: [u64; 15] = [1, 2, 5, 10, 15, 30, 60, 120, 300, 600, 1800, 3600, 10_800, 21_600, 86_400];
/// The same two for the first screen of the web page (`stepSize` in pkg/ui/web).
const PAGE_MAX_STEPS: u32 = 60;
const PAGE_STEP_SECONDS: [u64; 16] =
    [1, 2, 5, 15, 30, 60, 120, 300, 600, 900, 1800, 3600, 7200, 10_800, 21_600, 43_200];

/// The times from `start` to before `end`.
#[derive(Clone, Copy, Debug)]
pub struct TimeRange {
    /// Inclusive.
    pub start: Timestamp,
    /// Exclusive.
    pub end: Timestamp,
}

impl TimeRange {
    /// Creates a range, which is empty unless `start` is before `end`.
    pub fn new(start: Timestamp, end: Timestamp) -> Self {
        Self { start, end }
    }

    /// Returns true if it has no time.
    pub fn is_empty(self) -> bool {
        self.start >= self.end
    }

    /// Returns the length, which is 0 for an empty range.
    pub fn length(self) -> Duration {
        self.end.since(self.start)
    }

    /// Returns the last nanosecond of the range.
    pub fn last(self) -> Timestamp {
        self.end.saturating_sub(NANOSECOND)
    }

    /// Returns the shortest round step that divides the range into at most [`MAX_STEPS`].
    pub fn step(self) -> Duration {
        let mut round_steps = STEP_SECONDS.into_iter().map(Duration::from_secs);
        let fitting = round_steps.find(|step| whole_steps(self.length(), *step) <= MAX_STEPS);
        fitting.unwrap_or_else(|| multiple(DAY, whole_steps(self.length(), DAY) / MAX_STEPS + 1))
    }

    /// Returns the step in which the first screen of the web page counts the range, or a second if
    /// that is shorter.
    pub fn step_of_page(self) -> Duration {
        let shortest = self.length() / PAGE_MAX_STEPS;
        let round = PAGE_STEP_SECONDS.into_iter().map(Duration::from_secs).find(|step| *step >= shortest);
        round.unwrap_or_else(|| multiple(DAY, shortest.as_nanos().div_ceil(DAY.as_nanos()) as u64))
    }
}

/// Returns the last multiple of `unit` since 1970 that is not after a time.
pub fn round_down(time: Timestamp, unit: Duration) -> Timestamp {
    Timestamp(time.nanos().div_euclid(nanos(unit)).saturating_mul(nanos(unit)))
}

/// Returns the end of the step that has this time. As in LogQL, a step includes its end.
pub fn step_end(time: Timestamp, step: Duration) -> Timestamp {
    round_down(time.saturating_sub(NANOSECOND), step).saturating_add(step)
}

/// Divides a length by a step, which must not be 0.
pub fn whole_steps(length: Duration, step: Duration) -> u64 {
    (length.as_nanos() / step.as_nanos()) as u64
}

/// Multiplies a step.
pub fn multiple(step: Duration, factor: u64) -> Duration {
    Duration::from_nanos((nanos(step) as u64).saturating_mul(factor))
}

fn nanos(length: Duration) -> i64 {
    i64::try_from(length.as_nanos()).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn steps_include_their_end() {
        let step = Duration::from_nanos(10);
        for (time, end) in [(1, 10), (10, 10), (11, 20), (0, 0), (-10, -10), (i64::MAX, i64::MAX)] {
            assert_eq!(step_end(Timestamp(time), step), Timestamp(end), "{time}");
        }
    }

    #[test]
    fn ranges_get_round_steps() {
        let step = |length| TimeRange::new(Timestamp(0), Timestamp(0).saturating_add(length)).step();

        assert_eq!(step(Duration::ZERO), SECOND);
        assert_eq!(step(60 * MINUTE), 30 * SECOND);
        assert_eq!(step(365 * DAY), 4 * DAY);
    }

    #[test]
    fn steps_of_the_page_divide_a_range_into_at_most_60() {
        for (length, step) in [
            (Duration::ZERO, SECOND),
            (10 * MINUTE, 15 * SECOND),
            (60 * MINUTE, MINUTE),
            (61 * MINUTE, 2 * MINUTE),
            (61 * DAY, 2 * DAY),
        ] {
            assert_eq!(TimeRange::new(Timestamp(0), Timestamp(0).saturating_add(length)).step_of_page(), step);
        }
    }
}
