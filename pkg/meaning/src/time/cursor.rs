//! The small parts of a written time: numbers, clocks and zones.

use jiff::civil::Time;
use jiff::tz::Offset;

use super::date::is_year;
use super::names::{self, MAX_MONTH_BYTES};
use super::written::Zone;
use crate::scan::{has_form, split_while, start_of};

pub(super) const FRACTION_DIGITS: usize = 9;

/// A position in a text. A step that fails does not move it.
#[derive(Clone, Copy)]
pub(super) struct Cursor<'a> {
    pub(super) rest: &'a [u8],
}

impl Cursor<'_> {
    /// Makes several steps one.
    pub(super) fn attempt<T>(&mut self, steps: impl FnOnce(&mut Self) -> Option<T>) -> Option<T> {
        let mut copy = *self;
        let value = steps(&mut copy)?;
        *self = copy;
        Some(value)
    }

    pub(super) fn byte_of(&mut self, bytes: &[u8]) -> Option<u8> {
        let (first, rest) = self.rest.split_first().filter(|(first, _)| bytes.contains(first))?;
        self.rest = rest;
        Some(*first)
    }

    pub(super) fn text_of(&mut self, texts: &[&str]) -> Option<()> {
        self.rest = texts.iter().find_map(|text| self.rest.strip_prefix(text.as_bytes()))?;
        Some(())
    }

    pub(super) fn spaces(&mut self) -> Option<()> {
        self.byte_of(b" ")?;
        self.byte_of(b" ");
        Some(())
    }

    /// Reads all digits that follow, if their number is one of `lengths`.
    pub(super) fn number(&mut self, lengths: std::ops::RangeInclusive<usize>) -> Option<u32> {
        let len = self.rest.iter().take(lengths.end() + 1).take_while(|byte| byte.is_ascii_digit()).count();
        if !lengths.contains(&len) {
            return None;
        }

        let (digits, rest) = self.rest.split_at(len);
        self.rest = rest;
        Some(digits.iter().fold(0, |number, digit| number * 10 + u32::from(digit - b'0')))
    }

    pub(super) fn year(&mut self) -> Option<u32> {
        self.spaces()?;
        let year = self.number(4..=4).filter(|year| is_year(*year))?;
        matches!(self.rest.first(), None | Some(b' ' | b'\t' | b']' | b')' | b'>' | b'|' | b'"' | b':' | b';' | b','))
            .then_some(year)
    }

    pub(super) fn month(&mut self) -> Option<u32> {
        let (name, _) = split_while(start_of(self.rest, MAX_MONTH_BYTES + 1), |byte| {
            byte.is_ascii_alphabetic() || !byte.is_ascii()
        });
        let rest = &self.rest[name.len()..];
        // Most words are ruled out by the lack of a number after them.
        if !start_of(rest, ".  1".len()).iter().any(u8::is_ascii_digit) {
            return None;
        }

        let month = names::month(name)?;
        self.rest = rest.strip_prefix(b".").unwrap_or(rest);
        Some(month)
    }

    pub(super) fn weekday(&mut self) -> Option<()> {
        let (name, rest) = split_while(start_of(self.rest, MAX_MONTH_BYTES), |byte| byte.is_ascii_alphabetic());
        if !matches!(rest.first()?, b' ' | b',') || !names::is_weekday(name) {
            return None;
        }

        self.rest = &self.rest[name.len()..];
        self.byte_of(b",");
        self.spaces()
    }

    pub(super) fn clock(&mut self) -> Option<Time> {
        self.attempt(|cursor| {
            let hour = cursor.number(1..=2)?;
            cursor.byte_of(b":")?;
            let minute = cursor.number(1..=2)?;
            cursor.byte_of(b":")?;
            let second = cursor.number(1..=2)?;
            let nanos = cursor.fraction();

            clock_of(cursor.hour_of_day(hour), minute, second, nanos)
        })
    }

    /// Reads `15.04.05`, `15-04-05` or `15:04`, which are clocks only after a whole date.
    pub(super) fn loose_clock(&mut self) -> Option<Time> {
        let hour = self.number(1..=2)?;
        let separator = self.byte_of(b":.-")?;
        let minute = self.number(2..=2)?;
        if separator == b':' {
            return clock_of(self.hour_of_day(hour), minute, 0, 0);
        }

        self.byte_of(&[separator])?;
        let second = self.number(2..=2)?;
        let is_address = self.rest.starts_with(b".") && !has_form(self.rest, b".000");
        let nanos = self.fraction();
        clock_of(self.hour_of_day(hour), minute, second, nanos).filter(|_clock| !is_address)
    }

    /// Reads `150405`.
    pub(super) fn compact_clock(&mut self) -> Option<Time> {
        let digits = self.number(6..=6)?;
        clock_of(digits / 10_000, digits / 100 % 100, digits % 100, self.fraction())
    }

    fn hour_of_day(&mut self, hour: u32) -> u32 {
        match self.attempt(Self::half_of_day) {
            Some(first_hour) if (1..=12).contains(&hour) => first_hour + hour % 12,
            _ => hour,
        }
    }

    /// Reads the fraction of a second, in nanoseconds.
    fn fraction(&mut self) -> i32 {
        // After a colon, the digits count milliseconds: `:7` is 7 ms.
        let millis = self.attempt(|cursor| {
            cursor.byte_of(b":")?;
            cursor.number(1..=3)
        });
        if let Some(millis) = millis {
            return millis as i32 * 1_000_000;
        }

        let [b'.' | b',', after @ ..] = self.rest else { return 0 };
        let (digits, rest) = split_while(after, |byte| byte.is_ascii_digit());
        // A comma also separates the columns of CSV.
        if digits.is_empty() || (self.rest[0] == b',' && digits.len() % 3 != 0) {
            return 0;
        }

        self.rest = rest;
        let padded = digits.iter().chain(std::iter::repeat(&b'0')).take(FRACTION_DIGITS);
        padded.fold(0, |nanos, digit| nanos * 10 + i32::from(digit - b'0'))
    }

    /// Reads `AM` or `PM`, and returns the hour at which it begins.
    fn half_of_day(&mut self) -> Option<u32> {
        // Current versions of Java and Node.js write a narrow no-break space here.
        let rest = self.rest.strip_prefix(b" ").or_else(|| self.rest.strip_prefix("\u{202f}".as_bytes()));
        let (first_hour, rest) = match rest.unwrap_or(self.rest) {
            [b'A' | b'a', rest @ ..] => (0, rest),
            [b'P' | b'p', rest @ ..] => (12, rest),
            _ => return None,
        };

        self.rest = rest;
        self.text_of(&["M", "m", ".M.", ".m.", ". m.", ".\u{a0}m."])?;
        self.rest.first().is_none_or(|next| !next.is_ascii_alphanumeric()).then_some(first_hour)
    }

    /// Reads an offset, the abbreviation of a zone, or both.
    pub(super) fn zone(&mut self) -> Zone {
        if self.byte_of(b"Z").is_some() {
            return Zone::Offset(Offset::UTC);
        }

        let before_name = self.attempt(|cursor| cursor.offset(2));
        let name = self.attempt(Self::abbreviation);
        // `GMT+1` is an offset, but `UTC -1` may be a zone and a number.
        let min_digits = if self.rest.starts_with(b" ") { 2 } else { 1 };
        match before_name.or_else(|| name.and_then(|_name| self.attempt(|cursor| cursor.offset(min_digits)))) {
            Some(offset) => Zone::Offset(offset),
            None => name.map_or(Zone::Missing, Zone::Abbreviation),
        }
    }

    pub(super) fn abbreviation(&mut self) -> Option<&'static str> {
        self.byte_of(b" ");
        let (name, _) = split_while(start_of(self.rest, "CEST ".len()), |byte| byte.is_ascii_alphanumeric());
        self.rest = &self.rest[name.len()..];
        names::abbreviation(name)
    }

    /// Reads `+01:00`, `+0100` or `+01`.
    fn offset(&mut self, min_hour_digits: usize) -> Option<Offset> {
        self.byte_of(b" ");
        let sign = if self.byte_of(b"+-")? == b'+' { 1 } else { -1 };
        let digits = if has_form(self.rest, b"00:00") || has_form(self.rest, b"0:00") {
            let hours = self.number(min_hour_digits..=2)?;
            self.byte_of(b":");
            hours * 100 + self.number(2..=2)?
        } else {
            self.number(4..=4).or_else(|| Some(self.number(min_hour_digits..=2)? * 100))?
        };

        let hours = digits / 100;
        let minutes = digits % 100;
        if hours > 14 || minutes > 45 || minutes % 15 != 0 {
            return None;
        }
        Offset::from_seconds(sign * (hours * 3600 + minutes * 60) as i32).ok()
    }
}

fn clock_of(hour: u32, minute: u32, second: u32, nanos: i32) -> Option<Time> {
    // The time of entries has no leap seconds.
    let second = if second == 60 { 59 } else { second };
    Time::new(hour as i8, minute as i8, second as i8, nanos).ok()
}
