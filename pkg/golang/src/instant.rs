//! Times that are read without a layout: Unix times and ISO 8601.

use jiff::fmt::temporal::Pieces;
use jiff::tz::Offset;

use crate::time::Time;

/// Number of digits of a Unix time in nanoseconds since September 2001.
const NANOS_DIGITS: usize = 19;

/// Parses a Unix time of 10 (seconds), 13 (milliseconds), 16 (microseconds) or 19 (nanoseconds)
/// digits, with an optional fraction.
#[must_use]
pub fn parse_unix(text: &str) -> Option<Time> {
    let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
    let digits = whole.bytes().chain(fraction.bytes());
    if !matches!(whole.len(), 10 | 13 | 16 | NANOS_DIGITS) || !digits.clone().all(|b| b.is_ascii_digit()) {
        return None;
    }
    let padded = digits.chain(std::iter::repeat(b'0')).take(NANOS_DIGITS);
    let nanos = padded.fold(0, |n, b| n * 10 + u64::from(b - b'0'));
    Some(Time::new((nanos / 1_000_000_000) as i64, (nanos % 1_000_000_000) as u32))
}

/// Parses an ISO 8601 date with optional time and offset. The defaults are midnight and UTC. A
/// blank may replace `T`, precede the offset, or replace its `+`, as it does in a decoded URL.
#[must_use]
pub fn parse_iso(text: &str) -> Option<Time> {
    // `20260102` could be a Unix time as well.
    if text.bytes().all(|b| b.is_ascii_digit()) {
        return None;
    }
    parse_standard(text).or_else(|| parse_standard(&standardize(text)))
}

fn parse_standard(text: &str) -> Option<Time> {
    let pieces = Pieces::parse(text).ok()?;
    let civil = pieces.date().to_datetime(pieces.time().unwrap_or_default());
    let offset = match pieces.to_numeric_offset() {
        Some(offset) => offset,
        None if pieces.time_zone_annotation().is_some() => return None,
        None => Offset::UTC,
    };
    let seconds = i64::from(civil.hour()) * 3600 + i64::from(civil.minute()) * 60 + i64::from(civil.second());
    let days = crate::time::days_from_civil(civil.year().into(), civil.month().into(), civil.day().into());
    Some(Time::new(days * 86_400 + seconds - i64::from(offset.seconds()), civil.subsec_nanosecond().unsigned_abs()))
}

/// Joins a detached offset to its time, and removes digits beyond nanoseconds.
fn standardize(text: &str) -> String {
    let text = text.strip_suffix(" UTC").unwrap_or(text);
    let mut text = match text.rsplit_once(' ') {
        Some((time, offset)) if time.contains([':', 'T']) => {
            let sign = if offset.starts_with(|c: char| c.is_ascii_digit()) { "+" } else { "" };
            format!("{}{sign}{offset}", time.trim_end())
        }
        _ => text.to_owned(),
    };
    if let Some(from) = text.find(['.', ',']).map(|at| at + 1) {
        let digits = text[from..].bytes().take_while(u8::is_ascii_digit).count();
        text.replace_range(from + digits.min(9)..from + digits, "");
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unix_digits_select_the_unit() {
        for text in ["1700000000.1235", "1700000000123.5", "1700000000123500", "1700000000123500000.9"] {
            assert_eq!(parse_unix(text).map(|t| t.instant()), Some((1_700_000_000, 123_500_000)), "{text}");
        }
        for text in ["", "17", "17000000001", "-700000000", "1700000000.x"] {
            assert!(parse_unix(text).is_none(), "{text}");
        }
    }

    #[test]
    fn iso_forms_name_the_same_instant() {
        for text in [
            "2024-03-01",
            "2024-03-01T00:00",
            "2024-03-01 00:00:00,000",
            "2024-03-01t00:00:00z",
            "20240301T000000Z",
            "2024-03-01T05:30:00 05:30",
            "2024-03-01 01:00:00 +0100",
            "2024-03-01 01:00:00  0100",
            "2024-02-29 19:00-05",
            "2024-03-01 00:00:00 +0000 UTC",
            "2024-03-01 00:00:00.0000000009",
        ] {
            assert_eq!(parse_iso(text).map(|t| t.instant()), Some((1_709_251_200, 0)), "{text}");
        }
        for text in ["", "20240301", "2023-02-29", "03/01/2024", "2024-03-01 01:00 CET", "2024-03-01T09:00[Asia/Tokyo]"]
        {
            assert!(parse_iso(text).is_none(), "{text}");
        }
    }
}
