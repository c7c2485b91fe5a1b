//! Durations, times and sizes as people write them.
//!
//! The commands of captures keep the spellings of logtap, which differ a little from those of the
//! other commands. [`TimeSyntax`] and [`SizeSyntax`] hold these differences. The parameters of the
//! HTTP API follow Loki's rules, and are parsed by the server.

use std::ops::RangeBounds;
use std::time::Duration;

use jiff::civil::DateTime;
use jiff::tz::TimeZone;
use jiff::{Span, SpanRelativeTo};

use crate::Timestamp;

/// Parses `90s`, `1h30m`, `2d`, `1w` or `500ms`. Days have 24 hours.
///
/// # Errors
/// Describes the format if `text` is not a duration or is negative.
pub fn parse_duration(text: &str) -> Result<Duration, String> {
    let usage_error = || format!("{text:?} is not a duration; write for example 30s, 15m, 1h30m, 2d or 1w");
    if text.trim() == "0" {
        return Ok(Duration::ZERO);
    }

    let span: Span = text.trim().parse().map_err(|_| usage_error())?;
    if span.get_years() != 0 || span.get_months() != 0 {
        return Err(usage_error());
    }

    let length = span.to_duration(SpanRelativeTo::days_are_24_hours()).map_err(|_| usage_error())?;
    Duration::try_from(length).map_err(|_| usage_error())
}

/// A time as it was written. Some forms need a reference time or a zone to become an instant.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TimeArgument {
    /// A time with an offset, a Unix time, or a time that counts from `now`.
    Instant(Timestamp),
    /// `-30m`: this long before the reference time.
    BeforeReference(Duration),
    /// `2026-11-20 10:00`: a reading of the zone's clock.
    Local(DateTime),
    /// `10:32`: this long after the midnight that precedes the reference time.
    TimeOfDay(Duration),
}

impl TimeArgument {
    /// Returns the instant, or `None` if it is outside the range of [`Timestamp`].
    #[must_use]
    pub fn resolve(self, reference: Timestamp, zone: &TimeZone) -> Option<Timestamp> {
        match self {
            Self::Instant(instant) => Some(instant),
            Self::BeforeReference(duration) => Some(reference.saturating_sub(duration)),
            Self::Local(reading) => from_jiff(zone.to_timestamp(reading).ok()?),
            Self::TimeOfDay(since_midnight) => {
                let midnight = clock_reading(reference, zone)?.start_of_day();
                Self::Local(midnight.checked_add(since_midnight).ok()?).resolve(reference, zone)
            }
        }
    }
}

/// The spellings of times that a command accepts. All accept RFC 3339, a local date with or without
/// a time, `now`, `now-30m` and `-30m`.
#[derive(Clone, Copy, Debug)]
pub struct TimeSyntax {
    parse_duration: fn(&str) -> Option<Duration>,
    parse_rfc3339: fn(&str) -> Option<Timestamp>,
    extras: Extras,
    /// The end of the error message.
    examples: &'static str,
}

/// The forms that only some commands accept.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Extras {
    /// Unix times, `now+5m`, `now - 5m`, and all local times of ISO 8601.
    Default,
    /// Times of day, hours with one digit, and `30m` for `-30m`.
    Capture,
}

impl TimeSyntax {
    /// The syntax of the commands that ask a server.
    pub const DEFAULT: Self = Self {
        parse_duration: |text| parse_duration(text).ok(),
        parse_rfc3339: |text| from_jiff(text.parse().ok()?),
        extras: Extras::Default,
        examples: "2026-11-20T10:00:00Z, \"2026-11-20 10:00\" (local), -30m or now-30m, now, \
                   or Unix seconds, milliseconds or nanoseconds",
    };

    /// The syntax of the commands that read a capture. They spell durations as Go does and instants
    /// as the lines of a capture do, so the caller brings these two parsers.
    #[must_use]
    pub const fn capture(
        parse_duration: fn(&str) -> Option<Duration>,
        parse_rfc3339: fn(&str) -> Option<Timestamp>,
    ) -> Self {
        Self {
            parse_duration,
            parse_rfc3339,
            extras: Extras::Capture,
            examples: "10:32, 10:32:05, 2026-12-18, \"2026-12-18 10:32\", 2026-12-18T10:32:00Z, now, \
                       or -30m for half an hour before the last line",
        }
    }

    /// Parses a time. Only the forms that begin with the word `now` use `now`.
    ///
    /// # Errors
    /// Describes the forms if `text` is none of them.
    pub fn parse(self, text: &str, now: Timestamp) -> Result<TimeArgument, String> {
        let text = text.trim();
        let argument = if let Some(offset) = text.strip_prefix("now") {
            self.counted_from_now(offset, now).map(TimeArgument::Instant)
        } else if let Some(duration) = self.before_reference(text) {
            Some(TimeArgument::BeforeReference(duration))
        } else if let Some(instant) = (self.parse_rfc3339)(text) {
            Some(TimeArgument::Instant(instant))
        } else {
            match self.extras {
                Extras::Default if is_number(text) => parse_unix_time(text).map(TimeArgument::Instant),
                Extras::Default => parse_iso_local_time(text).map(TimeArgument::Local),
                Extras::Capture => self.date_or_time_of_day(text),
            }
        };

        argument.ok_or_else(|| self.usage_error(text))
    }

    /// Returns the message for a text that is no time, or whose time is out of range.
    #[must_use]
    pub fn usage_error(self, text: &str) -> String {
        format!("{:?} is not a time; write for example {}", text.trim(), self.examples)
    }

    fn counted_from_now(self, offset: &str, now: Timestamp) -> Option<Timestamp> {
        if offset.is_empty() {
            return Some(now);
        }

        let offset = if self.extras == Extras::Default { offset.trim_start() } else { offset };
        match offset.split_at_checked(1)? {
            ("-", ago) => Some(now.saturating_sub((self.parse_duration)(ago)?)),
            ("+", ahead) if self.extras == Extras::Default => Some(now.saturating_add((self.parse_duration)(ahead)?)),
            _ => None,
        }
    }

    fn before_reference(self, text: &str) -> Option<Duration> {
        match text.strip_prefix('-') {
            Some(ago) => (self.parse_duration)(ago),
            None if self.extras == Extras::Capture => (self.parse_duration)(text),
            None => None,
        }
    }

    /// Parses `10:32`, `2026-12-18`, `2026-12-18 9:50` or `2026-12-18T10:32Z`.
    fn date_or_time_of_day(self, text: &str) -> Option<TimeArgument> {
        if let Some(since_midnight) = self.time_of_day(text) {
            return Some(TimeArgument::TimeOfDay(since_midnight));
        }

        let (date, clock) = text.split_once(['T', ' ']).unwrap_or((text, "0:00"));
        let midnight = (self.parse_rfc3339)(&format!("{date}T00:00:00Z"))?;
        let in_utc = |clock| Some(midnight.saturating_add(self.time_of_day(clock)?));
        match clock.strip_suffix('Z') {
            Some(clock) => in_utc(clock).map(TimeArgument::Instant),
            None => clock_reading(in_utc(clock)?, &TimeZone::UTC).map(TimeArgument::Local),
        }
    }

    /// Parses `9:50`, `10:32:05` or `10:32:05.25` into the time since midnight.
    fn time_of_day(self, text: &str) -> Option<Duration> {
        let (hour, rest) = text.trim().split_once(':')?;
        let seconds = if rest.contains(':') { "" } else { ":00" };
        let on_first_day = (self.parse_rfc3339)(&format!("1970-01-01T{hour:0>2}:{rest}{seconds}Z"))?;
        Some(on_first_day.since(Timestamp(0)))
    }
}

/// Parses a time of [`TimeSyntax::DEFAULT`], with `now` as the reference time.
///
/// Accepted are RFC 3339 (`2026-11-20T10:00:00Z`), a local date and time (`2026-11-20 10:00`), Unix
/// time in seconds, milliseconds, microseconds or nanoseconds (distinguished by length), `now`, and
/// a time relative to it (`-30m`, `now-30m`, `now+5m`).
///
/// # Errors
/// Describes the formats if `text` is none of them.
pub fn parse_instant(text: &str, now: Timestamp, zone: &TimeZone) -> Result<Timestamp, String> {
    let syntax = TimeSyntax::DEFAULT;
    syntax.parse(text, now)?.resolve(now, zone).ok_or_else(|| syntax.usage_error(text))
}

fn is_number(text: &str) -> bool {
    text.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.')
}

/// Parses seconds with a fraction, or a whole number whose length tells its unit.
fn parse_unix_time(number: &str) -> Option<Timestamp> {
    if number.contains('.') {
        let since_epoch = parse_duration(&format!("{number}s")).ok()?;
        return Some(Timestamp(0).saturating_add(since_epoch));
    }

    let unit = match number.len() {
        ..=10 => 1_000_000_000,
        13 => 1_000_000,
        16 => 1000,
        _ => 1,
    };
    number.parse::<i64>().ok()?.checked_mul(unit).map(Timestamp)
}

fn parse_iso_local_time(text: &str) -> Option<DateTime> {
    // An instant gets here if it is out of range. Its offset must not be ignored.
    if text.parse::<jiff::Timestamp>().is_ok() {
        return None;
    }
    text.parse().ok()
}

fn from_jiff(instant: jiff::Timestamp) -> Option<Timestamp> {
    i64::try_from(instant.as_nanosecond()).ok().map(Timestamp)
}

fn clock_reading(instant: Timestamp, zone: &TimeZone) -> Option<DateTime> {
    let instant = jiff::Timestamp::from_nanosecond(instant.nanos().into()).ok()?;
    Some(zone.to_datetime(instant))
}

/// The units of sizes with their bytes, largest first.
pub const SIZE_UNITS: [(&str, u64); 6] =
    [("PB", 1 << 50), ("TB", 1 << 40), ("GB", 1 << 30), ("MB", 1 << 20), ("KB", 1 << 10), ("B", 1)];

/// The spellings of sizes that a flag or a setting accepts. `KB`, `KiB` and `k` all mean 1024
/// bytes.
#[derive(Clone, Copy, Debug)]
pub struct SizeSyntax {
    /// Without units, only whole numbers are sizes.
    units: &'static [(&'static str, u64)],
    /// True if a size beyond 64 bits means the largest one, and is no error.
    saturates: bool,
}

impl SizeSyntax {
    /// `256KB`, `1.5gb`, `10G`, `1MiB` or a number of bytes.
    pub const DEFAULT: Self = Self { units: &SIZE_UNITS, saturates: false };
    /// The sizes of the commands of captures, whose largest unit is `TB`.
    pub const CAPTURE: Self = Self { units: SIZE_UNITS.split_at(1).1, saturates: true };
    /// A whole number of bytes, without a unit.
    pub const BYTES: Self = Self { units: &[], saturates: false };

    /// Parses a size into bytes.
    #[must_use]
    pub fn parse(self, text: &str) -> Option<u64> {
        if self.units.is_empty() {
            return text.parse().ok();
        }

        let text = text.trim();
        let digits = text.find(|c: char| !c.is_ascii_digit() && c != '.').unwrap_or(text.len());
        let (number, unit) = text.split_at(digits);
        let factor = self.factor(unit)?;

        let bytes = match number.parse::<u64>() {
            Ok(whole) => whole.checked_mul(factor),
            Err(_) => {
                let bytes = number.parse::<f64>().ok()? * factor as f64;
                (bytes < u64::MAX as f64).then_some(bytes as u64)
            }
        };
        bytes.or(self.saturates.then_some(u64::MAX))
    }

    /// Parses a size that must lie within `bounds`.
    #[must_use]
    pub fn parse_within(self, text: &str, bounds: impl RangeBounds<usize>) -> Option<usize> {
        let bytes = usize::try_from(self.parse(text)?).ok()?;
        bounds.contains(&bytes).then_some(bytes)
    }

    fn factor(self, unit: &str) -> Option<u64> {
        let unit = unit.trim().to_ascii_uppercase().replace("IB", "B");
        let is_named = |name: &str| name == unit || name.strip_suffix('B') == Some(&unit);
        self.units.iter().find(|(name, _)| is_named(name)).map(|(_, factor)| *factor)
    }
}

/// Parses a size of [`SizeSyntax::DEFAULT`], such as `256KB`, into bytes.
#[must_use]
pub fn parse_size(text: &str) -> Option<u64> {
    SizeSyntax::DEFAULT.parse(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parse_duration_adds_all_units() {
        assert_eq!(parse_duration("1h30m").unwrap(), Duration::from_secs(5400));
        assert_eq!(parse_duration("2d").unwrap(), Duration::from_secs(2 * 86_400));
        assert_eq!(parse_duration("1w").unwrap(), Duration::from_secs(7 * 86_400));
        assert_eq!(parse_duration("250ms").unwrap(), Duration::from_millis(250));
        assert_eq!(parse_duration("0").unwrap(), Duration::ZERO);
        for bad in ["", "x", "5", "-5m", "1mo", "1e3s"] {
            assert!(parse_duration(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn parse_instant_accepts_every_form() {
        let now = Timestamp(1_700_000_000_000_000_000);
        let parse = |text: &str| parse_instant(text, now, &TimeZone::UTC).map(Timestamp::nanos);
        assert_eq!(parse("now"), Ok(now.0));
        assert_eq!(parse("-1s"), Ok(1_699_999_999_000_000_000));
        for text in ["now-1s", "now - 1s", "1699999999000", "1699999999000000", "1699999999.0"] {
            assert_eq!(parse(text), parse("-1s"), "{text}");
        }
        assert_eq!(parse("now+250ms"), parse("1700000000.25"));
        assert_eq!(parse("1700000000"), Ok(1_700_000_000_000_000_000));
        assert_eq!(parse("1700000000000000001"), Ok(1_700_000_000_000_000_001));
        assert_eq!(parse("1970-01-01T00:00:01.5Z"), Ok(1_500_000_000));
        assert_eq!(parse("1970-01-01T01:00:00+01:00"), Ok(0));
        assert_eq!(parse("1970-01-01 00:01"), Ok(60_000_000_000));
        for bad in ["", "yesterday", "99999999999999999999", "-", "12:00", "30m", "nowé", "2300-01-01T00:00Z"] {
            assert!(parse(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn capture_times_count_from_the_reference() {
        let syntax = TimeSyntax::capture(TimeSyntax::DEFAULT.parse_duration, TimeSyntax::DEFAULT.parse_rfc3339);
        let utc = |text: &str| from_jiff(text.parse().unwrap());
        let now = utc("2027-01-01T00:00:00Z").unwrap();
        let reference = utc("2026-12-18T23:30:00Z").unwrap();
        let zone = TimeZone::fixed(jiff::tz::offset(2));
        let parse = |text: &str| syntax.parse(text, now).ok()?.resolve(reference, &zone);

        assert_eq!(parse("-30m"), utc("2026-12-18T23:00:00Z"));
        assert_eq!(parse("30m"), parse("-30m"));
        assert_eq!(parse("now-1h"), utc("2026-12-31T23:00:00Z"));
        assert_eq!(parse("9:50"), utc("2026-12-19T07:50:00Z"));
        assert_eq!(parse("2026-12-18"), utc("2026-12-17T22:00:00Z"));
        assert_eq!(parse("2026-12-18 9:50:01.5"), utc("2026-12-18T07:50:01.5Z"));
        assert_eq!(parse("2026-12-18T9:50Z"), utc("2026-12-18T09:50:00Z"));
        for bad in ["", "now+5m", "now -5m", "1700000000", "25:00", "2026-02-30"] {
            assert_eq!(parse(bad), None, "{bad}");
        }
    }

    #[test]
    fn sizes_are_powers_of_1024() {
        for syntax in [SizeSyntax::DEFAULT, SizeSyntax::CAPTURE] {
            for (text, bytes) in [("0", 0), ("8kb", 8192), ("1.5 MB", 3 << 19), ("10G", 10 << 30), ("1MiB", 1 << 20)] {
                assert_eq!(syntax.parse(text), Some(bytes), "{text}");
            }
            for bad in ["", "MB", "-1", "1XB", "1.2.3", "1BB"] {
                assert_eq!(syntax.parse(bad), None, "{bad}");
            }
        }
    }

    #[test]
    fn size_syntaxes_differ_at_their_limits() {
        assert_eq!(SizeSyntax::DEFAULT.parse("1PB"), Some(1 << 50));
        assert_eq!(SizeSyntax::CAPTURE.parse("1PB"), None);
        assert_eq!(SizeSyntax::DEFAULT.parse("99999999TB"), None);
        assert_eq!(SizeSyntax::CAPTURE.parse("99999999TB"), Some(u64::MAX));
        assert_eq!(SizeSyntax::BYTES.parse("1KB"), None);
        assert_eq!(SizeSyntax::BYTES.parse_within("180", 64..=1024), Some(180));
        assert_eq!(SizeSyntax::DEFAULT.parse_within("1KB", 1025..), None);
    }
}
