//! Instants as nanoseconds since the Unix epoch, UTC, without leap seconds.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use crate::CLOCK_TOLERANCE;

/// Senders number the lines of one whole second in nanoseconds, up to this many.
const NUMBERING_NANOS: i64 = 100_000;

/// Nanoseconds since 1970-01-01T00:00:00Z. Covers the years 1677 to 2262. Arithmetic saturates.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Timestamp(pub i64);

impl Timestamp {
    /// The earliest instant, in 1677.
    pub const MIN: Self = Self(i64::MIN);
    /// The latest instant, in 2262.
    pub const MAX: Self = Self(i64::MAX);

    /// The time of this machine's wall clock.
    #[must_use]
    pub fn now() -> Self {
        match SystemTime::now().duration_since(UNIX_EPOCH) {
            Ok(since) => Self(i64::try_from(since.as_nanos()).unwrap_or(i64::MAX)),
            Err(before) => Self(i64::try_from(before.duration().as_nanos()).map_or(i64::MIN, |ns| -ns)),
        }
    }

    /// Nanoseconds since the epoch.
    #[must_use]
    pub const fn nanos(self) -> i64 {
        self.0
    }

    /// The instant `by` later, at most [`Timestamp::MAX`].
    #[must_use]
    pub fn saturating_add(self, by: Duration) -> Self {
        Self(self.0.saturating_add(nanos_of(by)))
    }

    /// The instant `by` earlier, at least [`Timestamp::MIN`].
    #[must_use]
    pub fn saturating_sub(self, by: Duration) -> Self {
        Self(self.0.saturating_sub(nanos_of(by)))
    }

    /// Time elapsed since `earlier`, zero if `earlier` is later.
    #[must_use]
    pub fn since(self, earlier: Self) -> Duration {
        Duration::from_nanos(u64::try_from(self.0.saturating_sub(earlier.0)).unwrap_or(0))
    }

    /// Returns true if this time has no fraction of its own, like those of an access log.
    #[must_use]
    pub fn is_whole_second(self) -> bool {
        self.0.rem_euclid(1_000_000_000) < NUMBERING_NANOS
    }

    /// Returns true if this remembered time is more than [`CLOCK_TOLERANCE`] after `now`. The clock
    /// was then set back, and nothing may wait for it to catch up.
    #[must_use]
    pub fn is_ahead_of(self, now: Self) -> bool {
        self.since(now) > CLOCK_TOLERANCE
    }

    /// Age of a remembered time, for caches and periodic work. A time that
    /// [is ahead](Self::is_ahead_of) counts as infinitely old.
    #[must_use]
    pub fn age_at(self, now: Self) -> Duration {
        if self.is_ahead_of(now) { Duration::MAX } else { now.since(self) }
    }

    /// Moves this time to `now` if it [is ahead](Self::is_ahead_of).
    pub fn rewind_to(&mut self, now: Self) {
        if self.is_ahead_of(now) {
            *self = now;
        }
    }
}

fn nanos_of(d: Duration) -> i64 {
    i64::try_from(d.as_nanos()).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timestamp_arithmetic_saturates() {
        assert_eq!(Timestamp::MAX.saturating_add(Duration::from_secs(1)), Timestamp::MAX);
        assert_eq!(Timestamp::MIN.saturating_sub(Duration::MAX), Timestamp::MIN);
        assert_eq!(Timestamp(5).since(Timestamp(9)), Duration::ZERO);
        assert_eq!(Timestamp(9).since(Timestamp(5)), Duration::from_nanos(4));
    }
}
