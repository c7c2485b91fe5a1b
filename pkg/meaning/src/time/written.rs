//! Times as programs write them, with whatever parts they leave out.

use jiff::civil::Time;
use jiff::tz::Offset;
use tailwater_model::Timestamp;

use crate::scan::{byte_table, has_form, is_any, split_while, start_of};

const MONTHS: [&str; 12] = [
    "January",
    "February",
    "March",
    "April",
    "May",
    "June",
    "July",
    "August",
    "September",
    "October",
    "November",
    "December",
];
const MONTH_STARTS: [&[u8; 3]; 12] =
    [b"jan", b"feb", b"mar", b"apr", b"may", b"jun", b"jul", b"aug", b"sep", b"oct", b"nov", b"dec"];
const WEEKDAYS: [&str; 7] = ["Mon", "Tue", "Wed", "Thu", "Fri", "Sat", "Sun"];
/// Abbreviations that have one common meaning, with their hours ahead of UTC.
#[rustfmt::skip]
const ZONES: [(&str, i8); 25] = [
    ("UTC", 0), ("GMT", 0), ("WET", 0), ("WEST", 1), ("CET", 1), ("CEST", 2), ("EET", 2), ("EEST", 3), ("MSK", 3),
    ("HKT", 8), ("SGT", 8), ("AWST", 8), ("JST", 9), ("KST", 9), ("AEST", 10), ("AEDT", 11), ("NZST", 12),
    ("NZDT", 13), ("EDT", -4), ("EST", -5), ("CDT", -5), ("MDT", -6), ("MST", -7), ("PDT", -7), ("PST", -8),
];
/// Abbreviations that several zones share. They belong to the time, but give no offset.
const AMBIGUOUS_ZONES: [&str; 4] = ["AST", "BST", "CST", "IST"];
const FRACTION_DIGITS: usize = 9;
/// Digits of `20260102`.
const COMPACT_DATE_DIGITS: usize = 8;
/// Digits of the seconds since 1970, from the year 2001 on.
const EPOCH_DIGITS: usize = 10;

/// Returns the offset of a zone's abbreviation, unless it is unknown or has several meanings.
#[must_use]
pub fn zone_offset(name: &[u8]) -> Option<Offset> {
    let (_, hours) = ZONES.iter().find(|(known, _)| known.as_bytes() == name)?;
    Offset::from_hours(*hours).ok()
}

/// Returns true if the value of a field is a time, a date or a time of day.
#[must_use]
pub fn is_time(value: &[u8]) -> bool {
    let is_epoch = Written::parse_epoch(value).is_some_and(|(_, len)| len == value.len());
    let is_part = has_form(value, b"0000-00-00") || (has_form(value, b"00:00") && value.len() == "00:00".len());
    is_epoch || is_part || Written::parse(value).is_some()
}

/// One reading of the numbers of a date. It may name a day that does not exist.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Day {
    pub(crate) year: Option<i16>,
    pub(crate) month: i8,
    pub(crate) day: i8,
}

impl Day {
    fn new(year: Option<u32>, month: u32, day: u32) -> Option<Self> {
        let is_valid = (1..=12).contains(&month) && (1..=31).contains(&day) && year.is_none_or(is_year);
        is_valid.then(|| Self { year: year.map(|year| year as i16), month: month as i8, day: day as i8 })
    }
}

fn is_year(number: u32) -> bool {
    (1970..2200).contains(&number)
}

/// The readings of a date such as `03/04/2026`, the likelier first. A time without a date has none.
pub(crate) type Days = [Option<Day>; 3];

fn one(day: Day) -> Days {
    [Some(day), None, None]
}

/// A time as it is written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Written {
    Epoch(Timestamp),
    Civil { days: Days, clock: Time, offset: Option<Offset> },
}

impl Written {
    /// Reads the date and clock at the start of the text, and returns their length too.
    #[inline]
    pub(crate) fn parse(text: &[u8]) -> Option<(Self, usize)> {
        // Every word of a line is tried, so its start must reject most of them quickly.
        matches!(text.first()?, b'0'..=b'9' | b'A'..=b'Z').then(|| Self::parse_forms(text))?
    }

    fn parse_forms(text: &[u8]) -> Option<(Self, usize)> {
        let (digits, rest) = split_while(start_of(text, COMPACT_DATE_DIGITS + 1), |byte| byte.is_ascii_digit());
        let forms: &[fn(&mut Cursor<'_>) -> Option<Self>] = match (digits.len(), rest) {
            (0, [b'A'..=b'Z', b'0'..=b'9', ..]) => &[after_level_letter],
            (0, [b'A'..=b'Z', ..]) => &[named],
            (1..=2, [b':', ..]) => &[clock_alone],
            (1..=2, [b' ', ..]) => &[day_first],
            (1..=4, [b'-' | b'/' | b'.', ..]) => &[numeric, day_first],
            (6 | COMPACT_DATE_DIGITS, _) => &[compact],
            _ => return None,
        };
        forms.iter().find_map(|form| {
            let mut cursor = Cursor { rest: text };
            let time = form(&mut cursor)?;
            Some((time, text.len() - cursor.rest.len()))
        })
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
        !matches!(self, Self::Civil { days: [None, None, None], .. })
    }
}

/// `2026-01-02 15:04:05`, `01/02/2026, 3:04:05 PM`, `26/01/02 15:04:05` and `01-02 15:04:05`
fn numeric(cursor: &mut Cursor<'_>) -> Option<Written> {
    let first = cursor.number(1..=4)?;
    let separator = cursor.byte_of(b"-/.")?;
    let second = cursor.number(1..=2)?;
    let third = cursor.attempt(|cursor| {
        cursor.byte_of(&[separator])?;
        cursor.number(1..=4)
    });

    let days = match third {
        None => one(Day::new(None, first, second)?),
        Some(day) if is_year(first) => one(Day::new(Some(first), second, day)?),
        Some(year) if is_year(year) && separator == b'.' => one(Day::new(Some(year), second, first)?),
        Some(year) if is_year(year) => [Day::new(Some(year), first, second), Day::new(Some(year), second, first), None],
        Some(last) => [
            Day::new(Some(2000 + first), second, last),
            Day::new(Some(2000 + last), first, second),
            Day::new(Some(2000 + last), second, first),
        ],
    };
    if days == [None; 3] {
        return None;
    }
    clock_after_date(cursor, days)
}

/// `02/Jan/2026:15:04:05` and `2 Jan 2026 15:04:05`
fn day_first(cursor: &mut Cursor<'_>) -> Option<Written> {
    let day = cursor.number(1..=2)?;
    let separator = cursor.byte_of(b"-/ ")?;
    let month = cursor.month()?;
    let year = cursor.attempt(|cursor| {
        cursor.byte_of(&[separator])?;
        cursor.number(4..=4)
    });

    clock_after_date(cursor, one(Day::new(year, month, day)?))
}

/// `20260102-15:04:05`, `20260102T150405Z` and `260102 15:04:05`
fn compact(cursor: &mut Cursor<'_>) -> Option<Written> {
    let date = cursor.number(8..=8).or_else(|| Some(20_000_000 + cursor.number(6..=6)?))?;
    let days = one(Day::new(Some(date / 10_000), date / 100 % 100, date % 100)?);

    let basic = cursor.attempt(|cursor| {
        cursor.byte_of(b"T")?;
        let digits = cursor.number(6..=6)?;
        let clock = clock_of(digits / 10_000, digits / 100 % 100, digits % 100, cursor.fraction())?;
        Some(Written::Civil { days, clock, offset: cursor.zone() })
    });
    basic.or_else(|| clock_after_date(cursor, days))
}

fn clock_alone(cursor: &mut Cursor<'_>) -> Option<Written> {
    let clock = cursor.clock()?;
    Some(Written::Civil { days: [None; 3], clock, offset: cursor.zone() })
}

/// `Jan  2 15:04:05`, `Jan 02, 2026 3:04:05 PM`, `Fri Jan 02 15:04:05 2026` and
/// `Fri, 02 Jan 2026 …`
fn named(cursor: &mut Cursor<'_>) -> Option<Written> {
    if cursor.rest.get(..3).is_some_and(|name| is_any(name, &WEEKDAYS)) {
        cursor.rest = &cursor.rest[3..];
        cursor.byte_of(b",");
        cursor.spaces()?;
        if let Some(time) = cursor.attempt(day_first) {
            return Some(time);
        }
    }

    let month = cursor.month()?;
    cursor.spaces()?;
    let day = cursor.number(1..=2)?;
    cursor.byte_of(b",");
    let year = cursor.attempt(Cursor::year);
    cursor.spaces()?;
    let clock = cursor.clock()?;
    let offset = cursor.zone();

    let year = year.or_else(|| cursor.attempt(Cursor::year));
    Some(Written::Civil { days: one(Day::new(year, month, day)?), clock, offset })
}

/// `I0102 15:04:05.000000`, the format of klog and glog, also with a year
fn after_level_letter(cursor: &mut Cursor<'_>) -> Option<Written> {
    cursor.byte_of(b"IWEF")?;
    if let Some(time) = cursor.attempt(compact) {
        return Some(time);
    }

    let date = cursor.number(4..=4)?;
    clock_after_date(cursor, one(Day::new(None, date / 100, date % 100)?))
}

fn clock_after_date(cursor: &mut Cursor<'_>, days: Days) -> Option<Written> {
    const SEPARATORS: [bool; 256] = byte_table(b"Tt _-:,|\t");
    let (separator, rest) = split_while(cursor.rest, |byte| SEPARATORS[usize::from(byte)]);
    if !(1..=3).contains(&separator.len()) {
        return None;
    }

    cursor.rest = rest;
    let clock = cursor.clock()?;
    Some(Written::Civil { days, clock, offset: cursor.zone() })
}

fn clock_of(hour: u32, minute: u32, second: u32, nanos: i32) -> Option<Time> {
    // The time of entries has no leap seconds.
    let second = if second == 60 { 59 } else { second };
    Time::new(hour as i8, minute as i8, second as i8, nanos).ok()
}

/// A position in a text. A step that fails does not move it.
#[derive(Clone, Copy)]
struct Cursor<'a> {
    rest: &'a [u8],
}

impl Cursor<'_> {
    /// Makes several steps one.
    fn attempt<T>(&mut self, steps: impl FnOnce(&mut Self) -> Option<T>) -> Option<T> {
        let mut copy = *self;
        let value = steps(&mut copy)?;
        *self = copy;
        Some(value)
    }

    fn byte_of(&mut self, bytes: &[u8]) -> Option<u8> {
        let (first, rest) = self.rest.split_first().filter(|(first, _)| bytes.contains(first))?;
        self.rest = rest;
        Some(*first)
    }

    fn spaces(&mut self) -> Option<()> {
        self.byte_of(b" ")?;
        self.byte_of(b" ");
        Some(())
    }

    /// Reads all digits that follow, if their number is one of `lengths`.
    fn number(&mut self, lengths: std::ops::RangeInclusive<usize>) -> Option<u32> {
        let len = self.rest.iter().take(lengths.end() + 1).take_while(|byte| byte.is_ascii_digit()).count();
        if !lengths.contains(&len) {
            return None;
        }

        let (digits, rest) = self.rest.split_at(len);
        self.rest = rest;
        Some(digits.iter().fold(0, |number, digit| number * 10 + u32::from(digit - b'0')))
    }

    fn year(&mut self) -> Option<u32> {
        self.spaces()?;
        let year = self.number(4..=4).filter(|year| is_year(*year))?;
        matches!(self.rest.first(), None | Some(b' ' | b']' | b':' | b',')).then_some(year)
    }

    fn month(&mut self) -> Option<u32> {
        let start = self.rest.first_chunk::<3>()?.map(|letter| letter.to_ascii_lowercase());
        let index = MONTH_STARTS.iter().position(|month| **month == start)?;
        let (name, rest) = split_while(self.rest, |byte| byte.is_ascii_alphabetic());
        if name.len() > start.len() && name != MONTHS[index].as_bytes() {
            return None;
        }

        self.rest = rest;
        Some(index as u32 + 1)
    }

    fn clock(&mut self) -> Option<Time> {
        self.attempt(|cursor| {
            let hour = cursor.number(1..=2)?;
            cursor.byte_of(b":")?;
            let minute = cursor.number(1..=2)?;
            cursor.byte_of(b":")?;
            let second = cursor.number(1..=2)?;
            let nanos = cursor.fraction();

            let hour = match cursor.attempt(Self::half_of_day) {
                Some(first_hour) if (1..=12).contains(&hour) => first_hour + hour % 12,
                _ => hour,
            };
            clock_of(hour, minute, second, nanos)
        })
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
        let (name, rest) = split_while(rest.unwrap_or(self.rest), |byte| byte.is_ascii_alphabetic());

        self.rest = rest;
        match name {
            b"AM" | b"am" => Some(0),
            b"PM" | b"pm" => Some(12),
            _ => None,
        }
    }

    /// Reads an offset, the abbreviation of a zone, or both.
    fn zone(&mut self) -> Option<Offset> {
        if self.byte_of(b"Z").is_some() {
            return Some(Offset::UTC);
        }

        let before_name = self.attempt(Self::offset);
        let named = self.attempt(Self::zone_name).flatten();
        before_name.or_else(|| named.and_then(|_| self.attempt(Self::offset))).or(named)
    }

    fn zone_name(&mut self) -> Option<Option<Offset>> {
        self.byte_of(b" ")?;
        let (name, rest) = split_while(self.rest, |byte| byte.is_ascii_alphanumeric());

        self.rest = rest;
        match zone_offset(name) {
            Some(offset) => Some(Some(offset)),
            None => is_any(name, &AMBIGUOUS_ZONES).then_some(None),
        }
    }

    /// Reads `+01:00`, `+0100` or `+01`.
    fn offset(&mut self) -> Option<Offset> {
        self.byte_of(b" ");
        let sign = if self.byte_of(b"+-")? == b'+' { 1 } else { -1 };
        let digits = if has_form(self.rest, b"00:00") {
            let hours = self.number(2..=2)?;
            self.byte_of(b":");
            hours * 100 + self.number(2..=2)?
        } else {
            self.number(4..=4).or_else(|| Some(self.number(2..=2)? * 100))?
        };

        let hours = digits / 100;
        let minutes = digits % 100;
        if hours > 14 || minutes > 45 || minutes % 15 != 0 {
            return None;
        }
        Offset::from_seconds(sign * (hours * 3600 + minutes * 60) as i32).ok()
    }
}
