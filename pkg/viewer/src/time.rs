//! Ranges of time, and their division into steps. All arithmetic saturates.

use std::time::Duration;

use tailwater_model::Timestamp;

pub(crate) const NANOSECOND: Duration = Duration::from_nanos(1);
pub(crate) const MILLISECOND: Duration = Duration::from_millis(1);
pub(crate) const SECOND: Duration = Duration::from_secs(1);
pub(crate) const MINUTE: Duration = Duration::from_mins(1);
pub(crate) const DAY: Duration = Duration::from_hours(24);
/// The time by which the clock of a line's sender may be ahead.
const CLOCK_LEAD: Duration = Duration::from_mins(10);
/// The number of steps into which a range is divided, at most.
pub(crate) const MAX_STEPS: u64 = 120;
const STEP_SECONDS: [u64; 15] = [1, 2, 5, 10, 15, 30, 60, 120, 300, 600, 1800, 3600, 10_800, 21_600, 86_400];

/// The times from `start` to before `end`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct TimeRange {
    pub(crate) start: Timestamp,
    pub(crate) end: Timestamp,
}

impl TimeRange {
    pub(crate) fn new(start: Timestamp, end: Timestamp) -> Self {
        Self { start, end }
    }

    pub(crate) fn is_empty(self) -> bool {
        self.start >= self.end
    }

    pub(crate) fn length(self) -> Duration {
        self.end.since(self.start)
    }

    /// Returns the last nanosecond of the range.
    pub(crate) fn last(self) -> Timestamp {
        self.end.saturating_sub(NANOSECOND)
    }

    /// Returns the shortest round step that divides the range into at most [`MAX_STEPS`].
    pub(crate) fn step(self) -> Duration {
        let mut round_steps = STEP_SECONDS.into_iter().map(Duration::from_secs);
        let fitting = round_steps.find(|step| whole_steps(self.length(), *step) <= MAX_STEPS);
        fitting.unwrap_or_else(|| multiple(DAY, whole_steps(self.length(), DAY) / MAX_STEPS + 1))
    }
}

/// Returns the first nanosecond after the last whole millisecond. LogQL counts in milliseconds, and
/// includes the end of a range.
pub(crate) fn now() -> Timestamp {
    round_down(Timestamp::now(), MILLISECOND).saturating_add(NANOSECOND)
}

/// Returns the end for queries of a range that may be live.
pub(crate) fn end_of(to: Option<Timestamp>) -> Timestamp {
    to.unwrap_or_else(|| now().saturating_add(CLOCK_LEAD))
}

pub(crate) fn round_down(time: Timestamp, unit: Duration) -> Timestamp {
    Timestamp(time.nanos().div_euclid(nanos(unit)).saturating_mul(nanos(unit)))
}

/// Returns the end of the step that has this time. As in LogQL, a step includes its end.
pub(crate) fn step_end(time: Timestamp, step: Duration) -> Timestamp {
    round_down(time.saturating_sub(NANOSECOND), step).saturating_add(step)
}

pub(crate) fn whole_steps(length: Duration, step: Duration) -> u64 {
    (length.as_nanos() / step.as_nanos()) as u64
}

pub(crate) fn multiple(step: Duration, factor: u64) -> Duration {
    Duration::from_nanos((nanos(step) as u64).saturating_mul(factor))
}

pub(crate) fn to_jiff(time: Timestamp) -> jiff::Timestamp {
    // Every `i64` of nanoseconds is in jiff's range.
    jiff::Timestamp::from_nanosecond(time.nanos().into()).unwrap_or_default()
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
}
