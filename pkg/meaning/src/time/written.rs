//! Times as programs write them, with whatever parts they leave out.

use jiff::civil::Time;
use jiff::tz::Offset;
use tailwater_model::Timestamp;

use super::cursor::{Cursor, FRACTION_DIGITS};
use super::date::{self, Days};
use crate::scan::{byte_table, has_form, split_while, start_of};

/// Digits of `20260102`.
const COMPACT_DATE_DIGITS: usize = 8;
/// Digits of the seconds since 1970, from the year 2001 on.
const EPOCH_DIGITS: usize = 10;
/// Most signs between a date and its clock, as in `", "`.
const MAX_SEPARATOR_BYTES: usize = 4;

/// Returns true if the value of a field is a time, a date or a time of day.
#[must_use]
pub fn is_time(value: &[u8]) -> bool {
    let is_epoch = Written::parse_epoch(value).is_some_and(|(_, len)| len == value.len());
    let is_part = has_form(value, b"0000-00-00") || (has_form(value, b"00:00") && value.len() == "00:00".len());
    is_epoch || is_part || Written::parse(value).is_some()
}

/// The zone that a time names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Zone {
    Missing,
    Offset(Offset),
    Abbreviation(&'static str),
}

/// A time as it is written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Written {
    Epoch(Timestamp),
    Civil { days: Days, clock: Time, zone: Zone },
}

impl Written {
    /// Reads the date and clock at the start of the text, and returns their length too.
    #[inline]
    pub(crate) fn parse(text: &[u8]) -> Option<(Self, usize)> {
        // Every word of a line is tried, so its start must reject most of them quickly.
        match text {
            [b'0'..=b'9', b':', ..] | [b'0'..=b'9', b'0'..=b'9', b':', ..] => Self::parse_as(clock_first, text),
            [b'0'..=b'9', ..] => Self::parse_as(date_first, text),
            [b'A'..=b'Z', b'0'..=b'9', ..] => Self::parse_as(after_level_letter, text),
            [b'A'..=b'Z', ..] => Self::parse_as(name_first, text),
            _ => None,
        }
    }

    /// Reads the forms that would be taken for times too often within a line: those of digits
    /// alone, and months in small letters.
    pub(crate) fn parse_leading(text: &[u8]) -> Option<(Self, usize)> {
        Self::parse_as(if text.first()?.is_ascii_digit() { digits_alone } else { date_first }, text)
    }

    fn parse_as(form: fn(&mut Cursor<'_>) -> Option<Self>, text: &[u8]) -> Option<(Self, usize)> {
        let mut cursor = Cursor { rest: text };
        let time = form(&mut cursor)?;
        Some((time, text.len() - cursor.rest.len()))
    }

    /// Reads the value of a field.
    pub(super) fn of_value(value: &[u8]) -> Option<Self> {
        let text = value.strip_prefix(b"[").unwrap_or(value);
        let epoch = Self::parse_epoch(text).filter(|(_, len)| *len == text.len());
        epoch.or_else(|| Self::parse(text)).or_else(|| Self::parse_leading(text)).map(|(time, _)| time)
    }

    /// Reads the seconds, milliseconds, microseconds or nanoseconds since 1970 at the start of the
    /// text, and returns their length too. The number of digits tells the unit.
    pub(crate) fn parse_epoch(text: &[u8]) -> Option<(Self, usize)> {
        let (whole, rest) = split_while(text, |byte| byte.is_ascii_digit());
        let fraction = rest.strip_prefix(b".").map_or(&[][..], |rest| split_while(rest, |b| b.is_ascii_digit()).0);
        let len = whole.len() + if fraction.is_empty() { 0 } else { 1 + fraction.len() };

        // Some encoders write seconds as `1.7983185e+09`.
        let exponent = ["e9", "E9", "e+9", "e+09"].into_iter().find(|form| text[len..].starts_with(form.as_bytes()));
        let exponent = exponent.filter(|_form| whole.len() == 1);
        if !(exponent.is_some() || matches!(whole.len(), 10 | 13 | 16 | 19)) || !matches!(whole[0], b'1'..=b'3') {
            return None;
        }

        let digits = whole.iter().chain(fraction).chain(std::iter::repeat(&b'0'));
        let nanos =
            digits.take(EPOCH_DIGITS + FRACTION_DIGITS).fold(0, |sum, digit| sum * 10 + i64::from(digit - b'0'));
        Some((Self::Epoch(Timestamp(nanos)), len + exponent.map_or(0, str::len)))
    }

    pub(crate) fn has_date(&self) -> bool {
        !matches!(self, Self::Civil { days: Days::Missing, .. })
    }

    /// Returns this clock on the whole date at the start of the text.
    pub(crate) fn with_date(self, text: &[u8]) -> Option<Self> {
        let Self::Civil { clock, zone, .. } = self else { return None };
        let days = date::read(&mut Cursor { rest: text }).filter(|days| days.has_year())?;
        Some(Self::Civil { days, clock, zone })
    }

    /// Returns true if both may be one moment in different zones.
    pub(crate) fn has_minute_of(&self, other: &Self) -> bool {
        let (Self::Civil { clock, .. }, Self::Civil { clock: other, .. }) = (self, other) else { return false };
        clock.minute() == other.minute() && clock.second() == other.second()
    }
}

/// `2026-01-02 15:04:05`, `20260102T150405Z` and `Jan  2 15:04:05 CET 2026`
fn date_first(cursor: &mut Cursor<'_>) -> Option<Written> {
    let has_month_first = !cursor.rest.first()?.is_ascii_digit();
    let mut days = date::read(cursor)?;
    let clock = clock_after_date(cursor, days)?;
    let mut zone = cursor.zone();

    if let Days::One(day) = &mut days
        && day.year.is_none()
        && has_month_first
        && let Some(year) = cursor.attempt(Cursor::year)
    {
        day.year = Some(year as i16);
        if zone == Zone::Missing {
            zone = cursor.zone();
        }
    }
    Some(Written::Civil { days, clock, zone })
}

/// `Jan  2 …`, `Fri, 02 Jan …` and `CET Jan  2 …`
fn name_first(cursor: &mut Cursor<'_>) -> Option<Written> {
    let name = cursor.attempt(|cursor| cursor.abbreviation().filter(|_name| cursor.spaces().is_some()));
    cursor.attempt(Cursor::weekday);

    Some(match (date_first(cursor)?, name) {
        (Written::Civil { days, clock, zone: Zone::Missing }, Some(name)) => {
            Written::Civil { days, clock, zone: Zone::Abbreviation(name) }
        }
        (time, _) => time,
    })
}

/// `15:04:05`, `15:04:05 2026-01-02` and `15:04:05 UTC Fri Jan 2 2026`
fn clock_first(cursor: &mut Cursor<'_>) -> Option<Written> {
    let clock = cursor.clock()?;
    let zone = cursor.zone();
    let days = cursor.attempt(|cursor| {
        skip_separator(cursor)?;
        // A date with its own clock is another time, and digits alone are a process.
        if date_first(&mut cursor.clone()).is_some() || has_form(cursor.rest, b"00000") {
            return None;
        }

        cursor.attempt(Cursor::weekday);
        let start = cursor.rest;
        let days = date::read(cursor)?;
        let text = &start[..start.len() - cursor.rest.len()];
        let is_version = text.contains(&b'.') && !text.windows(4).any(|digits| has_form(digits, b"0000"));
        (days.has_year() && !is_version).then_some(days)
    });
    Some(Written::Civil { days: days.unwrap_or(Days::Missing), clock, zone })
}

/// `260102 150405`, `20260102.150405` and `20260102150405`
fn digits_alone(cursor: &mut Cursor<'_>) -> Option<Written> {
    let (digits, _) = split_while(start_of(cursor.rest, COMPACT_DATE_DIGITS), |byte| byte.is_ascii_digit());
    let days = date::read(&mut Cursor { rest: digits })?;
    cursor.rest = &cursor.rest[digits.len()..];

    cursor.byte_of(b" ._-:/");
    let clock = cursor.compact_clock()?;
    Some(Written::Civil { days, clock, zone: cursor.zone() })
}

/// `I0102 15:04:05.000000`, the format of klog and glog, also with a year
fn after_level_letter(cursor: &mut Cursor<'_>) -> Option<Written> {
    cursor.byte_of(b"DIWEF")?;
    if let Some(time) = cursor.attempt(date_first) {
        return Some(time);
    }

    let date = cursor.number(4..=4)?;
    let days = Days::one(None, date / 100, date % 100)?;
    let clock = clock_after_date(cursor, days)?;
    Some(Written::Civil { days, clock, zone: cursor.zone() })
}

fn skip_separator(cursor: &mut Cursor<'_>) -> Option<()> {
    const SEPARATORS: [bool; 256] = byte_table(b"t _-:,;|/@[]\"\t");

    let (signs, _) = split_while(start_of(cursor.rest, MAX_SEPARATOR_BYTES), |byte| SEPARATORS[usize::from(byte)]);
    cursor.rest = &cursor.rest[signs.len()..];
    (!signs.is_empty()).then_some(())
}

fn clock_after_date(cursor: &mut Cursor<'_>, days: Days) -> Option<Time> {
    let is_iso = cursor.byte_of(b"T").is_some();
    if !is_iso {
        cursor.text_of(&[" at ", " T "]).or_else(|| skip_separator(cursor))?;
    }

    match cursor.clock() {
        None if is_iso && has_form(cursor.rest, b"000000") => cursor.compact_clock(),
        None if days.has_year() => cursor.loose_clock(),
        clock => clock,
    }
}
