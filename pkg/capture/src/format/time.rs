//! Times as captures write them: RFC 3339 with the offset of the writer.

use std::cell::Cell;
use std::fmt;
use std::time::Duration;

use jiff::SignedDuration;
use jiff::civil::DateTime;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use tailwater_model::Timestamp;

pub(crate) const SECOND: i64 = 1_000_000_000;
pub(crate) const MINUTE: i64 = 60 * SECOND;
pub(crate) const HOUR: i64 = 60 * MINUTE;
pub(crate) const DAY: i64 = 24 * HOUR;

const START_OF_1970: DateTime = DateTime::constant(1970, 1, 1, 0, 0, 0, 0);

/// An instant between the years 1678 and 2262, and the offset with which it is shown.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Time {
    /// Nanoseconds since 1970.
    pub nanos: i64,
    /// Minutes east of UTC.
    pub offset: i16,
}

impl Time {
    /// An instant in UTC.
    #[must_use]
    pub fn utc(nanos: i64) -> Self {
        Self { nanos, offset: 0 }
    }

    /// The present, with the offset of this machine.
    #[must_use]
    pub fn now() -> Self {
        let now = jiff::ZonedDateTime::now();
        Self { nanos: now.timestamp().as_nanosecond() as i64, offset: (now.offset().seconds() / 60) as i16 }
    }

    /// The instant without its offset.
    #[must_use]
    pub fn timestamp(self) -> Timestamp {
        Timestamp(self.nanos)
    }

    /// Another instant with the same offset.
    #[must_use]
    pub fn at(self, nanos: i64) -> Self {
        Self { nanos, ..self }
    }

    /// Parses RFC 3339. A blank may stand for the `T`.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        Self::parse_prefix(text.as_bytes()).filter(|(_, len)| *len == text.len()).map(|(time, _)| time)
    }

    /// Parses the time at the start of a text, and returns its length too.
    #[inline]
    pub(crate) fn parse_prefix(text: &[u8]) -> Option<(Self, usize)> {
        let (head, rest) = text.split_first_chunk::<16>()?;
        let (&[b':', tens, ones], mut rest) = rest.split_first_chunk()? else { return None };
        let second = two_digits(tens, ones).filter(|second| *second <= 60)?;
        let minutes = match PARSED_MINUTE.get() {
            (text, minutes) if text == *head => minutes,
            _ => {
                let minutes = parse_minute(head)?;
                PARSED_MINUTE.set((*head, minutes));
                minutes
            }
        };

        let mut fraction = 0;
        if let [b'.' | b',', digits @ ..] = rest {
            let len = digits.iter().take_while(|byte| byte.is_ascii_digit()).count();
            let used = &digits[..len.min(9)];
            fraction = used.iter().fold(0, |sum, digit| sum * 10 + i64::from(digit - b'0'));
            fraction *= [0, 100_000_000, 10_000_000, 1_000_000, 100_000, 10_000, 1000, 100, 10, 1][used.len()];
            rest = &digits[len..];
        }

        let (offset, zone_len) = match *rest {
            [b'Z' | b'z', ..] => (0, 1),
            [sign @ (b'+' | b'-'), h1, h2, b':', m1, m2, ..] | [sign @ (b'+' | b'-'), h1, h2, m1, m2, ..] => {
                let hours = two_digits(h1, h2).filter(|hours| *hours < 24)?;
                let minutes = two_digits(m1, m2).filter(|minutes| *minutes < 60)?;
                let sign = if sign == b'-' { -1 } else { 1 };
                let zone_len = if rest[3] == b':' { 6 } else { 5 };
                (sign * (hours * 60 + minutes), zone_len)
            }
            _ => return None,
        };

        let seconds = (minutes - offset) * 60 + second;
        let nanos = seconds.checked_mul(SECOND)?.checked_add(fraction)?;
        Some((Self { nanos, offset: offset as i16 }, text.len() - rest.len() + zone_len))
    }

    /// `2026-12-18T04:24:14`, in the time's offset.
    #[inline]
    fn wall_clock(self) -> [u8; 19] {
        let seconds = self.nanos.div_euclid(SECOND) + i64::from(self.offset) * 60;
        let minutes = seconds.div_euclid(60);
        let second = seconds.rem_euclid(60) as u8;
        if WRITTEN_MINUTE.get().1 != minutes {
            WRITTEN_MINUTE.set((minute_text(minutes), minutes));
        }

        let mut text = [b':'; 19];
        text[..16].copy_from_slice(&WRITTEN_MINUTE.get().0);
        text[17] = b'0' + second / 10;
        text[18] = b'0' + second % 10;
        text
    }

    /// Appends RFC 3339, without trailing zeros in the fraction.
    pub(crate) fn write(self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.wall_clock());

        let mut fraction = self.nanos.rem_euclid(SECOND) as u32;
        if fraction > 0 {
            let mut text = [b'.'; 10];
            let mut len = 10;
            while fraction.is_multiple_of(1000) {
                fraction /= 1000;
                len -= 3;
            }
            for digit in text[1..len].iter_mut().rev() {
                *digit = b'0' + (fraction % 10) as u8;
                fraction /= 10;
            }

            // A copy of a fixed size needs no call.
            let end = out.len() + 1 + text[..len].iter().rposition(|byte| *byte != b'0').unwrap_or(0);
            out.extend_from_slice(&text);
            out.truncate(end);
        }

        if self.offset == 0 { out.push(b'Z') } else { out.extend_from_slice(&self.zone()) }
    }

    fn zone(self) -> [u8; 6] {
        let minutes = self.offset.unsigned_abs();
        let digit = |value: u16| b'0' + (value % 10) as u8;
        let sign = if self.offset < 0 { b'-' } else { b'+' };
        [sign, digit(minutes / 600), digit(minutes / 60), b':', digit(minutes % 60 / 10), digit(minutes % 60)]
    }

    /// `2026-12-18 04:24:14`, in the time's offset.
    pub(crate) fn date_time(self) -> String {
        String::from_utf8_lossy(&self.wall_clock()).replace('T', " ")
    }

    /// ` +05:30`, or nothing for UTC.
    pub(crate) fn zone_suffix(self) -> String {
        if self.offset == 0 { String::new() } else { format!(" {}", String::from_utf8_lossy(&self.zone())) }
    }

    /// The time without its fraction.
    #[must_use]
    pub fn whole_second(self) -> Self {
        self.floor(SECOND)
    }

    /// The start of the period of `length` nanoseconds that contains the time, by the clock of its
    /// offset.
    pub(crate) fn floor(self, length: i64) -> Self {
        let local = i128::from(self.nanos) + i128::from(i64::from(self.offset) * MINUTE);
        self.at(self.nanos.saturating_sub(local.rem_euclid(length.max(1).into()) as i64))
    }
}

thread_local! {
    // Neighbouring lines mostly share their minute: its text, and the minutes since 1970.
    static PARSED_MINUTE: Cell<([u8; 16], i64)> = const { Cell::new((*b"1970-01-01T00:00", 0)) };
    static WRITTEN_MINUTE: Cell<([u8; 16], i64)> = const { Cell::new((*b"1970-01-01T00:00", 0)) };
}

fn parse_minute(text: &[u8; 16]) -> Option<i64> {
    let field = |at: usize| two_digits(text[at], text[at + 1]);
    let year = field(0)? * 100 + field(2)?;
    let month = field(5)?;
    let day = field(8)?;
    let hour = field(11)?;
    let minute = field(14)?;
    let time = DateTime::new(year as i16, month as i8, day as i8, hour as i8, minute as i8, 0, 0).ok()?;

    let has_separators = [text[4], text[7], text[13]] == *b"--:" && matches!(text[10], b'T' | b't' | b' ');
    has_separators.then(|| time.duration_since(START_OF_1970).as_mins())
}

fn minute_text(minutes: i64) -> [u8; 16] {
    let time = START_OF_1970.saturating_add(SignedDuration::from_mins(minutes));
    let century = (time.year() / 100) as i8;
    let year = (time.year() % 100) as i8;

    let mut text = *b"0000-00-00T00:00";
    for (at, value) in
        [(0, century), (2, year), (5, time.month()), (8, time.day()), (11, time.hour()), (14, time.minute())]
    {
        text[at] = b'0' + (value / 10) as u8;
        text[at + 1] = b'0' + (value % 10) as u8;
    }
    text
}

#[inline]
fn two_digits(tens: u8, ones: u8) -> Option<i64> {
    let tens = tens.wrapping_sub(b'0');
    let ones = ones.wrapping_sub(b'0');
    (tens < 10 && ones < 10).then(|| i64::from(tens * 10 + ones))
}

impl fmt::Display for Time {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut text = Vec::new();
        self.write(&mut text);
        f.write_str(&String::from_utf8_lossy(&text))
    }
}

impl Serialize for Time {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for Time {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Self::parse(&String::deserialize(deserializer)?).ok_or_else(|| serde::de::Error::custom("not a time"))
    }
}

/// The format's text for "no time".
pub(crate) const ZERO: &str = "0001-01-01T00:00:00Z";

/// Serializes a missing time as [`ZERO`].
pub(crate) fn or_zero<S: Serializer>(time: &Option<Time>, serializer: S) -> Result<S::Ok, S::Error> {
    match time {
        Some(time) => time.serialize(serializer),
        None => serializer.serialize_str(ZERO),
    }
}

/// The earliest and the latest of some times.
#[derive(Clone, Copy, Debug, Default)]
pub struct Period(pub Option<(Time, Time)>);

impl Period {
    #[inline]
    /// Extends the period to a time.
    pub fn add(&mut self, time: Time) {
        self.0 = Some(self.0.map_or((time, time), |(from, to)| (from.min(time), to.max(time))));
    }

    pub(crate) fn join(&mut self, other: Self) {
        if let Some((from, to)) = other.0 {
            self.add(from);
            self.add(to);
        }
    }

    pub(crate) fn first(self) -> Option<Time> {
        self.0.map(|(from, _)| from)
    }

    pub(crate) fn last(self) -> Option<Time> {
        self.0.map(|(_, to)| to)
    }

    pub(crate) fn duration(self) -> Duration {
        self.0.map_or(Duration::ZERO, |(from, to)| to.timestamp().since(from.timestamp()))
    }

    /// Lines per second.
    pub(crate) fn rate(self, lines: u64) -> f64 {
        let nanos = self.duration().as_nanos();
        if nanos == 0 { 0.0 } else { lines as f64 * 1e9 / nanos as f64 }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), failure_persistence: None, ..ProptestConfig::default() })]
        #[test]
        fn texts_agree_with_jiff(nanos in i64::MIN + DAY..i64::MAX - DAY, offset in -1439..=1439i16) {
            let text = Time { nanos, offset }.to_string();
            prop_assert_eq!(text.parse::<jiff::Timestamp>().unwrap().as_nanosecond(), i128::from(nanos));
            prop_assert_eq!(Time::parse(&text), Some(Time { nanos, offset }));
        }
    }

    #[test]
    fn fraction_has_no_trailing_zeros() {
        for (given, written) in
            [("51.720Z", "51.72Z"), ("51.000+05:30", "51+05:30"), ("51.1234567891z", "51.123456789Z")]
        {
            let time = Time::parse(&format!("2024-02-29T04:20:{given}")).unwrap();
            assert_eq!(time.to_string(), format!("2024-02-29T04:20:{written}"));
        }
    }

    #[test]
    fn impossible_times_are_refused() {
        for text in
            ["2026-02-29T00:00:00Z", "2026-13-01T00:00:00Z", "2026-01-01T24:00:00Z", "2026-01-01T00:00:00", ZERO]
        {
            assert_eq!(Time::parse(text), None, "{text}");
        }
    }
}
