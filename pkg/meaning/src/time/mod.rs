//! The time at which an entry was written, by its own text.
//!
//! Invariants:
//! * The time is in the header of a text, or in a field that is named for it. A time within a
//!   message, such as a due date, is never taken.
//! * A missing year or date is the latest that does not put the entry after its input's last write.

mod written;

use jiff::SignedDuration;
use jiff::civil::{Date, DateTime};
use jiff::tz::{AmbiguousOffset, Offset, TimeZone};
use tailwater_model::Timestamp;

pub(crate) use self::written::Written;
use self::written::{Day, Days};
pub use self::written::{is_time, zone_offset};
use crate::record::{Best, Field, Record};
use crate::scan::{split_once, start_of};
use crate::{colour, header};

/// Names of fields with the time of their record, in order of preference.
const TIME_FIELDS: [&str; 19] = [
    "timestamp",
    "time",
    "ts",
    "t",
    "asctime",
    "datetime",
    "timemillis",
    "timeunixnano",
    "eventtime",
    "logtime",
    "timeiso8601",
    "timelocal",
    "realtimetimestamp",
    "starttime",
    "startutc",
    "requesttime",
    "date",
    "epochsecond",
    "created",
];
/// Objects whose members describe the record's time, as in `"t":{"$date":…}`.
const TIME_OBJECTS: [&str; 5] = ["t", "time", "timestamp", "datetime", "instant"];
/// A line may seem this much newer than the last write, because its zone is not the assumed one.
const MAX_ZONE_ERROR: SignedDuration = SignedDuration::from_hours(26);
/// The same for a line that has only a clock, where a day is the next reading.
const MAX_CLOCK_ERROR: SignedDuration = SignedDuration::from_mins(10);
/// Lines of one input are out of order by less than this.
const MAX_DISORDER: SignedDuration = SignedDuration::from_mins(10);
/// A time and the longest name of a zone fit into a bracket of this size.
const MAX_BRACKET_BYTES: usize = 64;
/// Years that are tried for a date without one. The 29th of February needs more than two.
const YEARS_TRIED: i16 = 6;

/// Reads the times of the entries of one input, in their order.
#[derive(Clone, Debug)]
pub struct TimeReader {
    zone: TimeZone,
    previous: Option<jiff::Timestamp>,
}

impl TimeReader {
    /// `zone` applies to times that name none.
    #[must_use]
    pub fn new(zone: TimeZone) -> Self {
        Self { zone, previous: None }
    }

    /// Returns the time that an entry names. `last_write` is the time at which the input was last
    /// written: that of a file's modification, or the present.
    pub fn read(&mut self, entry: &[u8], last_write: Timestamp) -> Option<Timestamp> {
        let last_write = jiff::Timestamp::from_nanosecond(last_write.nanos().into()).ok()?;
        let plain = colour::strip(entry);
        let time = match find(&plain)? {
            Written::Epoch(time) => {
                // A number far in the future is something else, such as an order's.
                let time = jiff::Timestamp::from_nanosecond(time.nanos().into()).ok()?;
                (time.duration_since(last_write) <= MAX_ZONE_ERROR).then_some(time)?
            }
            Written::Civil { days, clock, offset } => {
                let named_zone = if offset.is_none() { zone_after_time(&plain) } else { None };
                let zone = named_zone.as_ref().unwrap_or(&self.zone);
                let completion = Completion { zone, previous: self.previous, clock, offset, last_write };
                completion.of_days(days)?
            }
        };

        self.previous = Some(time);
        i64::try_from(time.as_nanosecond()).ok().map(Timestamp)
    }
}

/// Finds the time of an entry without colours.
pub(crate) fn find(entry: &[u8]) -> Option<Written> {
    match Record::of(entry) {
        Some(record) => in_record(record),
        None => header::find_time(entry).map(|found| found.time),
    }
}

/// Reads the zone in `[02-Jan-2026 15:04:05 Europe/Berlin]`.
fn zone_after_time(entry: &[u8]) -> Option<TimeZone> {
    let (bracket, _) = split_once(start_of(entry.strip_prefix(b"[")?, MAX_BRACKET_BYTES), b"]")?;
    let name = bracket.rsplit(|byte| *byte == b' ').next()?;
    let is_name = name.first()?.is_ascii_uppercase() && name.contains(&b'/') && !name.iter().any(u8::is_ascii_digit);
    if is_name { TimeZone::get(str::from_utf8(name).ok()?).ok() } else { None }
}

fn in_record(record: Record<'_>) -> Option<Written> {
    let mut time = Best::default();
    let mut nanos = 0;
    record.visit(|field| {
        if field.depth > 1 && !field.is_within(&TIME_OBJECTS) {
            return;
        }

        time.offer(field.rank(&TIME_FIELDS), || in_field(field));
        if field.is(&["nanoofsecond"]) {
            nanos = str::from_utf8(field.raw).ok().and_then(|text| text.parse::<u32>().ok()).unwrap_or(0);
        }
    });

    match time.value? {
        Written::Epoch(time) => {
            Some(Written::Epoch(time.saturating_add(std::time::Duration::from_nanos(nanos.into()))))
        }
        civil => Some(civil),
    }
}

fn in_field(field: &Field<'_>) -> Option<Written> {
    let text = field.text();
    let text = text.strip_prefix(b"[").unwrap_or(&text);
    let epoch = Written::parse_epoch(text).filter(|(_, len)| *len == text.len());
    epoch.or_else(|| Written::parse(text)).map(|(time, _)| time)
}

/// Supplies what a written time leaves out.
struct Completion<'a> {
    zone: &'a TimeZone,
    previous: Option<jiff::Timestamp>,
    clock: jiff::civil::Time,
    offset: Option<Offset>,
    last_write: jiff::Timestamp,
}

impl Completion<'_> {
    fn of_days(&self, days: Days) -> Option<jiff::Timestamp> {
        match days {
            [None, None, None] => self.without_date(),
            [Some(day), None, None] => self.of_day(day),
            _ => {
                // Day and month may be swapped. The right reading is the one near the other lines.
                let near = self.previous.unwrap_or(self.last_write);
                let readings = days.into_iter().flatten().filter_map(|day| self.of_day(day));
                readings.min_by_key(|time| (self.is_after_last_write(*time), time.duration_since(near).abs()))
            }
        }
    }

    fn of_day(&self, Day { year, month, day }: Day) -> Option<jiff::Timestamp> {
        let in_year = |year| self.on(Date::new(year, month, day).ok()?);
        if let Some(year) = year {
            return in_year(year);
        }

        let latest = Offset::UTC.to_datetime(self.last_write).year() + 1;
        (latest - YEARS_TRIED..=latest).rev().filter_map(in_year).find(|time| !self.is_after_last_write(*time))
    }

    fn without_date(&self) -> Option<jiff::Timestamp> {
        let tomorrow = self.zone.to_datetime(self.last_write).date().tomorrow().ok()?;
        let dates = std::iter::successors(Some(tomorrow), |date| date.yesterday().ok());
        let mut readings = dates.take(4).filter_map(|date| self.on(date));
        readings.find(|time| time.duration_since(self.last_write) <= MAX_CLOCK_ERROR)
    }

    fn is_after_last_write(&self, time: jiff::Timestamp) -> bool {
        time.duration_since(self.last_write) > MAX_ZONE_ERROR
    }

    fn on(&self, date: Date) -> Option<jiff::Timestamp> {
        let civil = DateTime::from_parts(date, self.clock);
        if let Some(offset) = self.offset {
            return offset.to_timestamp(civil).ok();
        }

        let ambiguous = self.zone.to_ambiguous_timestamp(civil);
        let AmbiguousOffset::Fold { .. } = ambiguous.offset() else { return ambiguous.compatible().ok() };

        // An hour occurs twice at the end of summer time. The clock goes back at the second.
        let first = ambiguous.earlier().ok()?;
        let is_repeated = self.previous.is_some_and(|previous| previous.duration_since(first) > MAX_DISORDER);
        if is_repeated { ambiguous.later().ok() } else { Some(first) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Reads lines of a file from Berlin that was last written on 3 January 2027.
    fn times<const N: usize>(lines: [&str; N]) -> [String; N] {
        let last_write: jiff::Timestamp = "2027-01-03T12:00:00Z".parse().unwrap();
        let mut reader = TimeReader::new(TimeZone::get("Europe/Berlin").unwrap());
        lines.map(|line| match reader.read(line.as_bytes(), Timestamp(last_write.as_nanosecond() as i64)) {
            Some(time) => jiff::Timestamp::from_nanosecond(time.nanos().into()).unwrap().to_string(),
            None => String::new(),
        })
    }

    #[test]
    fn forms_of_one_time_are_equal() {
        for line in [
            "2026-12-24T14:05:06Z a",
            "2026-12-24 15:05:06 a",
            "2026-12-24 19:35:06 +0530 IST a",
            "2026-12-24 09:05:06 EST [7] LOG:  a",
            "2026-12-24 17:05:06 +03 [7] LOG:  a",
            "2026/12/24 - 15:05:06 | 200 |",
            "20261224T140506Z a",
            "20261224-15:5:6|a",
            "24.12.2026 15:05:06 a",
            "26/12/24 15:05:06 INFO a",
            "12/24/2026, 3:05:06\u{202f}PM a",
            "24-Dec-2026 15:05:06 SEVERE a",
            "[24-Dec-2026 09:05:06 America/New_York] a",
            "Dec 24, 2026 3:05:06 PM a.B c",
            "Dec 24 15:05:06 gw a: b",
            "Thu, 24 Dec 2026 14:05:06 GMT a",
            "Thu Dec 24 2026 16:05:06 GMT+0200 a",
            "[Thu Dec 24 15:05:06 2026] [core:error] a",
            "<13>1 2026-12-24T14:05:06Z gw a",
            "12-24 15:05:06  170  867 D a",
            "W1224 15:05:06 7 a.go:1] a",
            "INFO[2026-12-24T15:05:06+01:00] a",
            "web_1  | ERROR 2026-12-24 15:05:06 a",
            "1798121106 5 10.0.0.1 TCP_MISS/200",
            "type=LOGIN time=1798121106000000",
            r#"::1 - ann [24/Dec/2026:14:05:06 +0000] "GET / HTTP/1.1" 200 1"#,
            r#"{"order":{"time":"2020-01-01T00:00:00Z"},"ts":1.798121106e+09}"#,
            r#"{"time_local":"24\/Dec\/2026:14:05:06 +0000"}"#,
        ] {
            assert_eq!(times([line]), ["2026-12-24T14:05:06Z"], "{line}");
        }
    }

    #[test]
    fn fractions_are_exact() {
        let lines = [
            "2026-12-24 15:05:06,012 a",
            "20261224-15:05:06:12|a",
            r#"{"ts":1798121106.012}"#,
            r#"{"instant":{"epochSecond":1798121106,"nanoOfSecond":12000000}}"#,
        ];
        assert_eq!(times(lines), ["2026-12-24T14:05:06.012Z"; 4]);
    }

    #[test]
    fn times_in_messages_and_other_numbers_are_ignored() {
        let lines = [
            "invoice is due at 2026-12-24 15:05:06",
            "due=2026-12-24T15:05:06Z",
            "2026-02-30 15:05:06 a",
            "3000000001 rows",
            "renewed 7 certificates until 2026-12-24 15:05:06",
            "INFO Backfilling 2019-03-04 00:00:00 again",
            "Created: 2019-03-04T10:00:00Z",
            "1234567890 rows copied",
            "took 00:00:05",
            r#"{"time":12.5}"#,
            "",
        ];
        assert_eq!(times(lines), [""; 11]);
    }

    #[test]
    fn missing_parts_lie_before_the_last_write() {
        assert_eq!(times(["Dec 31 23:59:59 a", "Jan  1 01:00:00 a"]), ["2026-12-31T22:59:59Z", "2027-01-01T00:00:00Z"]);
        assert_eq!(times(["Feb 29 12:00:00 a"]), ["2024-02-29T11:00:00Z"]);
        assert_eq!(times(["[23:00:00] a", "[01:00:00] a"]), ["2027-01-02T22:00:00Z", "2027-01-03T00:00:00Z"]);
        assert_eq!(times(["01/02/2027 01:00:00 a"]), times(["02/01/2027 01:00:00 a"]));
    }

    #[test]
    fn the_repeated_hour_keeps_its_order() {
        let read = times(["2026-10-25 02:10:00 a", "2026-10-25 02:50:00 b", "2026-10-25 02:05:00 c"]);
        assert_eq!(read, ["2026-10-25T00:10:00Z", "2026-10-25T00:50:00Z", "2026-10-25T01:05:00Z"]);
    }
}
