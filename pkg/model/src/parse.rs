//! Durations, times and sizes as people write them.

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

/// Parses a time.
///
/// Accepted are RFC 3339 (`2026-11-20T10:00:00Z`), a local date and time (`2026-11-20 10:00`), Unix
/// time in seconds, milliseconds, microseconds or nanoseconds (distinguished by length), `now`, and
/// a time relative to it (`-30m`, `now-30m`, `now+5m`).
///
/// # Errors
/// Describes the formats if `text` is none of them.
pub fn parse_instant(text: &str, now: Timestamp, zone: &TimeZone) -> Result<Timestamp, String> {
    let text = text.trim();
    let usage_error = || {
        format!(
            "{text:?} is not a time; write for example 2026-11-20T10:00:00Z, \"2026-11-20 10:00\" (local), \
             -30m or now-30m, now, or Unix seconds, milliseconds or nanoseconds"
        )
    };
    if text == "now" {
        return Ok(now);
    }
    if !text.is_empty() && text.bytes().all(|b| b.is_ascii_digit()) {
        let number: i64 = text.parse().map_err(|_| usage_error())?;
        let unit = match text.len() {
            ..=10 => 1_000_000_000,
            13 => 1_000_000,
            16 => 1000,
            _ => 1,
        };
        return number.checked_mul(unit).map(Timestamp).ok_or_else(usage_error);
    }
    if text.contains('.') && text.bytes().all(|b| b.is_ascii_digit() || b == b'.') {
        return Ok(Timestamp(0).saturating_add(parse_duration(&format!("{text}s")).map_err(|_| usage_error())?));
    }
    let relative = text.strip_prefix("now").map(str::trim_start);
    if let Some(ahead) = relative.and_then(|rest| rest.strip_prefix('+')) {
        return Ok(now.saturating_add(parse_duration(ahead).map_err(|_| usage_error())?));
    }
    if let Some(ago) = relative.unwrap_or(text).strip_prefix('-') {
        return Ok(now.saturating_sub(parse_duration(ago).map_err(|_| usage_error())?));
    }
    let instant = match text.parse::<jiff::Timestamp>() {
        Ok(instant) => instant,
        Err(_) => {
            let civil: DateTime = text.parse().map_err(|_| usage_error())?;
            zone.to_timestamp(civil).map_err(|_| usage_error())?
        }
    };
    i64::try_from(instant.as_nanosecond()).map(Timestamp).map_err(|_| usage_error())
}

/// The units of sizes with their bytes, largest first.
pub const SIZE_UNITS: [(&str, u64); 6] =
    [("PB", 1 << 50), ("TB", 1 << 40), ("GB", 1 << 30), ("MB", 1 << 20), ("KB", 1 << 10), ("B", 1)];

/// Parses a size, such as `256KB`, into bytes.
#[must_use]
pub fn parse_size(text: &str) -> Option<u64> {
    let text = text.trim();
    let digits = text.find(|c: char| !c.is_ascii_digit() && c != '.').unwrap_or(text.len());
    let (number, unit) = text.split_at(digits);
    let unit = unit.trim().to_ascii_uppercase().replace("IB", "B");
    let unit = if unit.len() == 1 && unit != "B" { unit + "B" } else { unit };
    let factor = if unit.is_empty() { 1 } else { SIZE_UNITS.iter().find(|(name, _)| *name == unit)?.1 };
    match number.parse::<u64>() {
        Ok(n) => n.checked_mul(factor),
        Err(_) => {
            let n = number.parse::<f64>().ok()? * factor as f64;
            (n.is_finite() && n >= 0.0 && n < u64::MAX as f64).then_some(n as u64)
        }
    }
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
        for bad in ["", "yesterday", "99999999999999999999", "-", "12:00"] {
            assert!(parse(bad).is_err(), "{bad}");
        }
    }
}
