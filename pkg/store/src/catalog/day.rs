//! Days in UTC.

use std::fmt;
use std::ops::RangeInclusive;
use std::str::FromStr;

use jiff::SignedDuration;
use jiff::civil::Date;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

const NANOS_PER_DAY: i64 = 86_400_000_000_000;

const FIRST_OF_1970: Date = Date::constant(1970, 1, 1);

/// A UTC day, counted from 1970-01-01. Its text form is an ISO 8601 date. Covers all timestamps,
/// which range from 1677 to 2262.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Day(i32);

impl Day {
    /// First day that contains a timestamp.
    pub const MIN: Self = Self::from_nanos(i64::MIN);
    /// Last day that contains a timestamp.
    pub const MAX: Self = Self::from_nanos(i64::MAX);

    /// Day of a timestamp in nanoseconds since 1970.
    #[must_use]
    pub const fn from_nanos(nanos: i64) -> Self {
        Self(nanos.div_euclid(NANOS_PER_DAY) as i32)
    }

    /// Range of the day's timestamps, limited to valid ones.
    #[must_use]
    pub fn range(self) -> RangeInclusive<i64> {
        let first = i64::from(self.0).saturating_mul(NANOS_PER_DAY);
        let after = i64::from(self.0).saturating_add(1).checked_mul(NANOS_PER_DAY);
        first..=after.map_or(i64::MAX, |after| after - 1)
    }

    /// Days since 1970-01-01; negative before.
    #[must_use]
    pub const fn number(self) -> i32 {
        self.0
    }
}

impl fmt::Display for Day {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let date = FIRST_OF_1970.saturating_add(SignedDuration::from_hours(24 * i64::from(self.0)));
        write!(f, "{date}")
    }
}

/// Error for text that is not a valid day.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("no date such as 2024-02-29, of the years 1677 to 2262")]
pub struct DayError;

impl FromStr for Day {
    type Err = DayError;

    fn from_str(text: &str) -> Result<Self, DayError> {
        let date: Date = text.parse().map_err(|_| DayError)?;
        let found = Self((date.duration_since(FIRST_OF_1970).as_hours() / 24) as i32);

        // Each day has exactly one text form, whereas the parser takes several.
        if !(Self::MIN..=Self::MAX).contains(&found) || found.to_string() != text {
            return Err(DayError);
        }
        Ok(found)
    }
}

impl Serialize for Day {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for Day {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = <std::borrow::Cow<'de, str>>::deserialize(deserializer)?;
        text.parse().map_err(serde::de::Error::custom)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn days_print_as_iso_dates() {
        let cases = [
            (0, "1970-01-01"),
            (-1, "1969-12-31"),
            (i64::MIN, "1677-09-21"),
            (i64::MAX, "2262-04-11"),
            (1_709_164_800_000_000_000, "2024-02-29"),
            (1_709_164_800_000_000_000 - 1, "2024-02-28"),
            (951_782_400_000_000_000, "2000-02-29"),
            (-2_203_891_200_000_000_000, "1900-03-01"),
        ];
        for (nanos, date) in cases {
            assert_eq!(Day::from_nanos(nanos).to_string(), date);
            assert_eq!(date.parse(), Ok(Day::from_nanos(nanos)));
        }
        for text in [
            "",
            "2023-02-29",
            "1900-02-29",
            "2024-2-9",
            "20240209",
            "2024-02-09T00:00",
            "02024-02-09",
            "2024-13-01",
            "2024-01-01-01",
            "1677-09-20",
            "9999-01-01",
            "+2024-01-01",
            "-001-01-01",
        ] {
            assert_eq!(text.parse::<Day>(), Err(DayError), "{text}");
        }
    }

    #[test]
    fn days_are_contiguous() {
        let mut before = Day::MIN;
        assert_eq!(*before.range().start(), i64::MIN);
        for number in Day::MIN.number() + 1..=Day::MAX.number() {
            let day = Day(number);
            assert_eq!(day.to_string().parse(), Ok(day));
            assert!(day.to_string() > before.to_string());
            assert_eq!(*before.range().end() + 1, *day.range().start());
            before = day;
        }
        assert_eq!(*before.range().end(), i64::MAX);
    }

    proptest! {
        #[test]
        fn timestamps_lie_within_their_day(nanos: i64) {
            prop_assert!(Day::from_nanos(nanos).range().contains(&nanos));
        }
    }
}
