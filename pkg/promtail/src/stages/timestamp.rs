//! The stage `timestamp`.

use std::collections::HashMap;
use std::io::Write as _;

use foldhash::fast::RandomState;
use tailwater_agent::pipeline::{Record, Shared};
use tailwater_golang::layout;
use tailwater_golang::time::{Time, Zone};
use tailwater_model::{Labels, Timestamp};

use super::{BoxedStage, MAX_STREAMS, Scope, change};
use crate::config::item::Item;

const LAYOUTS: [(&str, &str); 8] = [
    ("ANSIC", "Mon Jan _2 15:04:05 2006"),
    ("UnixDate", "Mon Jan _2 15:04:05 MST 2006"),
    ("RubyDate", "Mon Jan 02 15:04:05 -0700 2006"),
    ("RFC822", "02 Jan 06 15:04 MST"),
    ("RFC822Z", "02 Jan 06 15:04 -0700"),
    ("RFC850", "Monday, 02-Jan-06 15:04:05 MST"),
    ("RFC1123", "Mon, 02 Jan 2006 15:04:05 MST"),
    ("RFC1123Z", "Mon, 02 Jan 2006 15:04:05 -0700"),
];
const RFC3339: &[u8] = b"2006-01-02T15:04:05Z07:00";

enum Format {
    Rfc3339,
    /// A number with this many nanoseconds per unit.
    Unix(i64),
    Layout(String, Zone),
    /// A layout that has been given a year at its start.
    WithoutYear(String, Zone),
}

/// Parses RFC 3339. The usual form in UTC needs no layout.
pub(super) fn parse_rfc3339(text: &[u8]) -> Option<Timestamp> {
    let quick = || {
        let [y1, y2, y3, y4, b'-', m1, m2, b'-', d1, d2, b'T', h1, h2, b':', n1, n2, b':', s1, s2, fraction @ .., b'Z'] =
            text
        else {
            return None;
        };

        let two = |a: &u8, b: &u8| digits(&[*a, *b]).map(|number| number as i8);
        let date = jiff::civil::Date::new(digits(&[*y1, *y2, *y3, *y4])? as i16, two(m1, m2)?, two(d1, d2)?).ok()?;
        let time = jiff::civil::Time::new(two(h1, h2)?, two(n1, n2)?, two(s1, s2)?, 0).ok()?;
        let seconds = jiff::tz::Offset::UTC.to_timestamp(date.to_datetime(time)).ok()?.as_second();
        let nanos = if fraction.is_empty() { 0 } else { nanos(fraction.strip_prefix(b".")?)? };
        seconds.checked_mul(1_000_000_000)?.checked_add(nanos).map(Timestamp)
    };
    quick().or_else(|| instant(&layout::parse(RFC3339, text, Zone::Utc)?))
}

/// A number of at most 18 digits.
fn digits(text: &[u8]) -> Option<i64> {
    text.iter().try_fold(0, |number, digit| digit.is_ascii_digit().then(|| number * 10 + i64::from(digit - b'0')))
}

/// The nanoseconds of the digits after a point.
fn nanos(fraction: &[u8]) -> Option<i64> {
    let (kept, rest) = fraction.split_at(fraction.len().min(9));
    if kept.is_empty() || !rest.iter().all(u8::is_ascii_digit) {
        return None;
    }
    Some(digits(kept)? * 10_i64.pow(9 - kept.len() as u32))
}

fn instant(time: &Time) -> Option<Timestamp> {
    time.unix().checked_mul(1_000_000_000)?.checked_add(time.subsec_nanos().into()).map(Timestamp)
}

impl Format {
    fn new(name: &str, location: Option<&Zone>) -> Self {
        let layout = LAYOUTS.iter().find(|(known, _)| *known == name).map_or(name, |(_, layout)| layout);
        // The machine's zone gives letters their meaning, but is not that of times without any.
        let own = || if layout.contains("MST") { Zone::Named(jiff::tz::TimeZone::system()) } else { Zone::Utc };
        let zone = location.cloned().unwrap_or_else(own);

        match name {
            "RFC3339" | "RFC3339Nano" => Self::Rfc3339,
            "Unix" => Self::Unix(1_000_000_000),
            "UnixMs" => Self::Unix(1_000_000),
            "UnixUs" => Self::Unix(1000),
            "UnixNs" => Self::Unix(1),
            _ if layout.contains("06") => Self::Layout(layout.to_owned(), zone),
            _ => Self::WithoutYear(format!("2006|{layout}"), zone),
        }
    }

    /// `now` gives the year of a time without one.
    fn parse(&self, text: &[u8], now: impl Fn() -> Timestamp, scratch: &mut Vec<u8>) -> Option<Timestamp> {
        match self {
            Self::Rfc3339 => parse_rfc3339(text),
            Self::Unix(unit) => {
                // Only seconds may have a fraction.
                let point = if *unit == 1_000_000_000 { memchr::memchr(b'.', text) } else { None };
                let whole: i64 = str::from_utf8(&text[..point.unwrap_or(text.len())]).ok()?.parse().ok()?;
                let fraction = match point {
                    Some(at) => nanos(&text[at + 1..])?,
                    None => 0,
                };
                whole.checked_mul(*unit)?.checked_add(fraction).map(Timestamp)
            }
            Self::Layout(layout, zone) => instant(&layout::parse(layout.as_bytes(), text, zone.clone())?),
            Self::WithoutYear(layout, zone) => {
                let utc = |time: Timestamp| {
                    jiff::tz::Offset::UTC
                        .to_datetime(jiff::Timestamp::from_second(time.0 / 1_000_000_000).unwrap_or_default())
                };
                let today = utc(now());
                let mut in_year = |year: i16| {
                    scratch.clear();
                    write!(scratch, "{year}|").ok()?;
                    scratch.extend_from_slice(text);
                    layout::parse(layout.as_bytes(), scratch, zone.clone())
                };

                let time = in_year(today.year())?;
                let year = match today.month() {
                    1 if time.civil().month == 12 => today.year() - 1,
                    12 if time.civil().month == 1 => today.year() + 1,
                    _ => return instant(&time),
                };
                instant(&in_year(year)?)
            }
        }
    }
}

/// Sets the time of an entry from a value.
pub(super) struct TimeSetter {
    source: String,
    formats: Vec<Format>,
    /// The last time of each stream. `None` if a failure keeps the time of reading.
    last: Option<HashMap<Labels, Timestamp, RandomState>>,
    /// The formats as the user wrote them, until a value has not matched them.
    unreported: Option<String>,
}

impl TimeSetter {
    pub(super) fn rfc3339(source: &str) -> Self {
        Self {
            source: source.to_owned(),
            formats: vec![Format::Rfc3339],
            last: Some(HashMap::default()),
            unreported: None,
        }
    }

    pub(super) fn run(&mut self, record: &mut Record, shared: &mut Shared) -> Option<()> {
        let text = record.value(&self.source);
        let parsed = text.and_then(|text| {
            self.formats.iter().find_map(|format| format.parse(text, Timestamp::now, &mut shared.scratch))
        });

        if parsed.is_none()
            && let Some(text) = text
            && let Some(formats) = self.unreported.take()
        {
            let text = String::from_utf8_lossy(&text[..text.len().min(100)]);
            shared.notices.push(format!("timestamp: {text:?} does not match {formats}; further ones are not reported"));
        }

        record.time = parsed.unwrap_or(record.time);
        let last = self.last.as_mut().filter(|last| parsed.is_some() || !last.is_empty())?;
        let labels = shared.labels(record);

        match (last.get_mut(&labels), parsed) {
            (Some(known), _) => {
                *known = parsed.unwrap_or(Timestamp(known.0.saturating_add(1)));
                record.time = *known;
            }
            (None, parsed) => {
                if last.len() >= MAX_STREAMS {
                    last.clear();
                }
                last.insert(labels, parsed?);
            }
        }
        Some(())
    }
}

pub(super) fn parse(item: &Item<'_>, scope: &mut Scope<'_>) -> Option<BoxedStage> {
    item.keys("source format fallback_formats location action_on_failure").get("source").required();
    let source = scope.source(&item.get("source"), "entries keep the time of reading");
    let location = item.get("location");
    let zone = location.string().and_then(|name| match &*name {
        "Local" => Some(Zone::Named(jiff::tz::TimeZone::system())),
        _ => Zone::load(name.as_bytes())
            .or_else(|| location.fail(format!("{name:?} is no time zone; write one like Europe/Berlin"))),
    });

    let last = (item.get("action_on_failure").choice(&["fudge", "skip"]) != Some("skip")).then(HashMap::default);
    let first = item.get("format").required()?;
    let names = Vec::from_iter(std::iter::once(first.to_owned()).chain(item.get("fallback_formats").texts()));
    let formats = Vec::from_iter(names.iter().map(|name| Format::new(name, zone.as_ref())));

    if let Format::Layout(layout, _) | Format::WithoutYear(layout, _) = &formats[0]
        && !["04", "02", "_2"].iter().any(|element| layout.contains(element))
    {
        let advice =
            "write Go's reference time, 2006-01-02 15:04:05 -0700, as your lines would, or a name such as RFC3339";
        item.get("format").warn(format!("{first:?} is no layout of a time; {advice}"));
    }

    let unreported = Some(Vec::from_iter(names.iter().map(|name| format!("{name:?}"))).join(" or "));
    let mut setter = TimeSetter { source: source?, formats, last, unreported };
    change(move |record, shared| setter.run(record, shared))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formats_are_parsed_with_their_zone_and_year() {
        let berlin = Zone::load(b"Europe/Berlin");
        let at = |text: &str| parse_rfc3339(text.as_bytes());
        for (format, text, now, expected) in [
            ("Jan _2 15:04:05", "Dec 31 23:00:00", "2025-01-02T00:00:00Z", "2024-12-31T22:00:00Z"),
            ("Jan _2 15:04:05", "Jan  1 01:00:00.5", "2025-12-31T00:00:00Z", "2026-01-01T00:00:00.5Z"),
            ("Jan _2 15:04:05", "Jul  1 12:00:00", "2025-12-31T00:00:00Z", "2025-07-01T12:00:00+02:00"),
            ("RFC1123", "Mon, 01 Jul 2024 12:00:00 CEST", "2025-01-01T00:00:00Z", "2024-07-01T10:00:00Z"),
            ("RFC1123", "Mon, 01 Jul 2024 12:00:00 PDT", "2025-01-01T00:00:00Z", "2024-07-01T12:00:00Z"),
            ("Unix", "1.0000000019", "2025-01-01T00:00:00Z", "1970-01-01T00:00:01.000000001Z"),
            ("UnixMs", "99999999999999999", "2025-01-01T00:00:00Z", "invalid"),
            ("RFC3339", "2024-02-30T00:00:00Z", "2025-01-01T00:00:00Z", "invalid"),
        ] {
            let parsed =
                Format::new(format, berlin.as_ref()).parse(text.as_bytes(), || at(now).unwrap(), &mut Vec::new());
            assert_eq!(parsed, at(expected), "{text}");
        }
    }
}
