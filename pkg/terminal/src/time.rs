//! Times as people type them, in flags, prompts and links (docs/filters.md#time-range-syntax).
//!
//! Invariant: this module and the web page read the cases of pkg/ui/tests/time-cases.json alike.

use std::ops::Range;
use std::sync::LazyLock;
use std::time::Duration;

use jiff::ToSpan as _;
use jiff::civil::{Date, Time};
use jiff::tz::{Offset, TimeZone};
use regex::{Captures, Regex};
use tailwater_filter::language::fixed;
use tailwater_model::Timestamp;
use tailwater_model::parse::{parse_duration, parse_instant};

const WEEKDAYS: [&str; 7] = ["monday", "tuesday", "wednesday", "thursday", "friday", "saturday", "sunday"];
/// A time without a date may be this far ahead, so that it can end a range that includes now.
const MAX_LEAD: Duration = Duration::from_hours(1);

static DAY_LAST: LazyLock<Regex> = LazyLock::new(|| fixed(r"^([0-9][0-9:.]*(?: ?[ap]m)?) ((?:last )?[a-z]{3,9})$"));
static WRITTEN: LazyLock<Regex> = LazyLock::new(|| {
    let day = r"(?<date>[0-9]{4}[-/][0-9]{2}[-/][0-9]{2})|(?<last>last )?(?<name>[a-z]{3,9})";
    let seconds = r"(?<second>[0-9]{2})(?:[.,](?<fraction>[0-9]+))?";
    let clock = format!(r"(?<hour>[0-9]{{1,2}})(?::(?<minute>[0-9]{{2}})(?::{seconds})?)?(?: ?(?<half>[ap])m)?");
    let zone = r"z|utc|(?<sign>[-+ ])(?<hours>[0-9]{2})(?::?(?<minutes>[0-9]{2}))?";
    fixed(&format!(r"^(?:{day})?(?:,? at |, |[t ]*)(?:{clock})? ?(?<zone>{zone})?$"))
});

/// Parses the forms of [`parse_instant`], and `14:00`, `yesterday 2pm`, `last monday` or `2h ago`.
///
/// # Errors
/// Describes the forms if `text` is none of them.
pub fn parse_time(text: &str, now: Timestamp, zone: &TimeZone) -> Result<Timestamp, String> {
    let words = lower_case_words(text);
    let instant = parse_instant(text, now, zone).or_else(|_| parse_instant(&words, now, zone));

    instant.ok().or_else(|| in_words(&words, now, zone)).ok_or_else(|| {
        format!(
            "{:?} is not a time; write for example 14:00, \"yesterday 14:00\", \"2h ago\", -30m, now, \
             \"2026-11-20 10:00\" (local), 2026-11-20T10:00:00Z, or Unix seconds, milliseconds or nanoseconds",
            text.trim()
        )
    })
}

/// Parses a length, or a local time as the length since then.
///
/// # Errors
/// Describes the forms if `text` is neither.
pub fn parse_age(text: &str) -> Result<Duration, String> {
    /// A smaller number is a length that lacks its unit.
    const MIN_UNIX_TIME: f64 = 1e8;

    parse_duration(text).or_else(|reason| {
        let now = Timestamp::now();
        let lacks_unit = text.trim().parse::<f64>().is_ok_and(|number| number < MIN_UNIX_TIME);
        match parse_time(text, now, &TimeZone::system()) {
            Ok(time) if !lacks_unit => Ok(now.since(time)),
            _ => Err(format!("{reason}, or a time such as yesterday")),
        }
    })
}

/// Parses the end of a range. After a start, a clock without a day is the first such time.
///
/// # Errors
/// Same as [`parse_time`].
pub fn parse_end(text: &str, start: Option<Timestamp>, now: Timestamp, zone: &TimeZone) -> Result<Timestamp, String> {
    let time = parse_time(text, now, zone)?;
    Ok(start.and_then(|start| clock_after(&lower_case_words(text), start, zone)).unwrap_or(time))
}

fn lower_case_words(text: &str) -> String {
    text.split_whitespace().collect::<Vec<_>>().join(" ").to_lowercase()
}

/// Returns `None` unless the text is a clock without a day.
fn clock_after(text: &str, start: Timestamp, zone: &TimeZone) -> Option<Timestamp> {
    let parts = WRITTEN.captures(text)?;
    if parts.name("hour").is_none() || parts.name("date").is_some() || parts.name("name").is_some() {
        return None;
    }

    let zone = written_zone(&parts, zone)?;
    let clock = time_of_day(&parts)?;
    let day = zoned(start, &zone).date();
    let same_day = instant_of(day, clock, &zone)?;
    if same_day > start { Some(same_day) } else { instant_of(day.tomorrow().ok()?, clock, &zone) }
}

fn instant_of(day: Date, clock: Time, zone: &TimeZone) -> Option<Timestamp> {
    let instant = zone.to_timestamp(day.to_datetime(clock)).ok()?;
    i64::try_from(instant.as_nanosecond()).ok().map(Timestamp)
}

fn in_words(text: &str, now: Timestamp, zone: &TimeZone) -> Option<Timestamp> {
    if let Some(age) = text.strip_suffix(" ago") {
        return parse_duration(age).ok().map(|age| now.saturating_sub(age));
    }

    let day_first = if text.ends_with(" utc") { text.into() } else { DAY_LAST.replace(text, "$2 $1") };
    let parts = WRITTEN.captures(&day_first)?;
    let zone = written_zone(&parts, zone)?;
    let clock = time_of_day(&parts)?;

    let today = zoned(now, &zone).date();
    let on = |day: Date| instant_of(day, clock, &zone);
    let days_ago = |days: i8| on(today.checked_sub(days.days()).ok()?);
    let is_ahead = days_ago(0)? > now.saturating_add(MAX_LEAD);
    let has_last = parts.name("last").is_some();

    if let Some(date) = parts.name("date") {
        return on(date.as_str().replace('/', "-").parse().ok()?);
    }
    match parts.name("name").map(|name| name.as_str()) {
        None if parts.name("hour").is_some() => days_ago(is_ahead.into()),
        None => None,
        Some("today") if !has_last => days_ago(0),
        Some("yesterday") if !has_last => days_ago(1),
        Some(name) => {
            let weekday = WEEKDAYS.iter().position(|known| known.starts_with(name))? as i8;
            let days = (today.weekday().to_monday_zero_offset() - weekday).rem_euclid(7);
            days_ago(if days == 0 && (has_last || is_ahead) { 7 } else { days })
        }
    }
}

/// Returns a number of at most two digits, or 0 if the text has none.
fn number(parts: &Captures<'_>, name: &str) -> i8 {
    parts.name(name).and_then(|digits| digits.as_str().parse().ok()).unwrap_or(0)
}

fn time_of_day(parts: &Captures<'_>) -> Option<Time> {
    let written = number(parts, "hour");
    let hour = match parts.name("half").map(|half| half.as_str()) {
        Some(_) if !(1..=12).contains(&written) => return None,
        Some("p") => written % 12 + 12,
        Some(_) => written % 12,
        // A bare number might as well be a day.
        None if parts.name("hour").is_some() && parts.name("minute").is_none() => return None,
        None => written,
    };

    let fraction = parts.name("fraction").map_or("", |digits| digits.as_str());
    Time::new(hour, number(parts, "minute"), number(parts, "second"), format!("{fraction:0<9.9}").parse().ok()?).ok()
}

fn written_zone(parts: &Captures<'_>, default: &TimeZone) -> Option<TimeZone> {
    if parts.name("zone").is_none() {
        return Some(default.clone());
    }

    let seconds = i32::from(number(parts, "hours")) * 3600 + i32::from(number(parts, "minutes")) * 60;
    let seconds = match parts.name("sign").map(|sign| sign.as_str()) {
        Some("-") => -seconds,
        // A blank is the `+` of a link that was not encoded. It follows a clock.
        Some(" ") if parts.name("hour").is_none() => return None,
        _ => seconds,
    };
    Offset::from_seconds(seconds).ok().map(TimeZone::fixed)
}

/// Formats a range in whole seconds. Its end has a date only if that is another.
pub fn format_range(range: &Range<Timestamp>, zone: &TimeZone) -> String {
    let start = zoned(range.start, zone);
    let end = zoned(range.end, zone);

    let end_format = if start.date() == end.date() { "%T" } else { "%F %T" };
    format!("{} to {}", start.strftime("%F %T"), end.strftime(end_format))
}

pub(crate) fn zoned(time: Timestamp, zone: &TimeZone) -> jiff::ZonedDateTime {
    // Every `i64` of nanoseconds is in jiff's range.
    jiff::Timestamp::from_nanosecond(time.nanos().into()).unwrap_or_default().to_zoned_datetime(zone.clone())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cases_of_the_web_page_give_the_same_times() {
        let file: serde_json::Value = serde_json::from_str(include_str!("../../ui/tests/time-cases.json")).unwrap();
        let instant = |text: &str| parse_instant(text, Timestamp(0), &TimeZone::UTC).unwrap();

        for case in file["cases"].as_array().unwrap() {
            let zone = TimeZone::get(case["zone"].as_str().unwrap()).unwrap();
            let time = parse_time(case["text"].as_str().unwrap(), instant(case["now"].as_str().unwrap()), &zone);
            assert_eq!(time.ok(), case["time"].as_str().map(instant), "{case}");
        }
    }
}
