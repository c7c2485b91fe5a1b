//! The times of `--from`, `--to` and `--at`. They refer to the capture, not to the machine on which
//! it is read.

use std::ops::RangeInclusive;
use std::time::Duration;

use jiff::tz::{Offset, TimeZone};
use tailwater_golang::duration::{parse_go, parse_prometheus};
use tailwater_model::Timestamp;
use tailwater_model::parse::{TimeArgument, TimeSyntax};

use super::Capture;
use crate::Error;
use crate::format::time::Time;

const SYNTAX: TimeSyntax = TimeSyntax::capture(parse_duration, |text| Time::parse(text).map(Time::timestamp));
const DAY: Duration = Duration::from_secs(24 * 3600);
/// An hour outside the data is how people write a generous bound.
const GENEROUS_MARGIN: Duration = Duration::from_secs(3601);

/// Parses a duration of Go or Prometheus, such as `1h30m`, `7d` or `1.5d`. It fits into 63 bits of
/// nanoseconds.
#[must_use]
pub fn parse_duration(text: &str) -> Option<Duration> {
    let of_prometheus = || i64::try_from(parse_prometheus(text).ok()?.as_nanos()).ok();
    let of_days = || {
        let days = text.strip_suffix('d')?;
        parse_go(&format!("{days}h")).ok()?.checked_mul(24)
    };

    let nanos = parse_go(text).ok().or_else(of_prometheus).or_else(of_days)?;
    u64::try_from(nanos).ok().map(Duration::from_nanos)
}

/// Returns the nanoseconds between the bounds, or `None` without bounds.
pub(crate) fn parse_range(
    from: Option<&str>,
    to: Option<&str>,
    capture: &Capture,
) -> Result<Option<RangeInclusive<i64>>, Error> {
    let from = from.filter(|text| !text.is_empty());
    let to = to.filter(|text| !text.is_empty());
    if from.is_none() && to.is_none() {
        return Ok(None);
    }

    let start = from.map_or(Ok(Timestamp::MIN), |text| parse_time("--from", text, capture))?;
    let end = to.map_or(Ok(Timestamp::MAX), |text| parse_end(text, start, capture))?;
    if end < start {
        let start = capture.local(start.nanos());
        let end = capture.local(end.nanos());
        return Err(Error::usage(format!("--from ({start}) is after --to ({end})")));
    }
    Ok(Some(start.nanos()..=end.nanos()))
}

/// Parses `--to`. A date includes its whole day. A time of day before `start` is on the next day,
/// if the capture reaches into that.
fn parse_end(text: &str, start: Timestamp, capture: &Capture) -> Result<Timestamp, Error> {
    let end = parse_time("--to", text, capture)?;

    let is_date = Time::parse(&format!("{}T00:00:00Z", text.trim())).is_some();
    if is_date {
        return Ok(end.saturating_add(DAY - Duration::from_nanos(1)));
    }

    if end < start
        && let Ok(TimeArgument::TimeOfDay(_)) = SYNTAX.parse(text, start)
        && let Some(last) = capture.data_period()?.last()
        && midnight(last.timestamp(), capture) > end
    {
        return Ok(end.saturating_add(DAY));
    }
    Ok(end)
}

/// Parses the value of `flag`. The reference time is that of the capture's last line.
pub(crate) fn parse_time(flag: &str, text: &str, capture: &Capture) -> Result<Timestamp, Error> {
    let usage_error = |problem| Error::usage(format!("{flag} {problem}"));
    let argument = SYNTAX.parse(text, Timestamp::now()).map_err(usage_error)?;

    let reference = match argument {
        TimeArgument::TimeOfDay(since_midnight) => return on_day_of_capture(since_midnight, capture),
        TimeArgument::BeforeReference(_) => capture.data_period()?.last().unwrap_or_default().timestamp(),
        // The period may cost a scan of the capture, and these forms do not need it.
        TimeArgument::Instant(_) | TimeArgument::Local(_) => Timestamp::default(),
    };
    argument.resolve(reference, &zone(capture)).ok_or_else(|| usage_error(SYNTAX.usage_error(text)))
}

fn zone(capture: &Capture) -> TimeZone {
    let seconds = i32::from(capture.local(0).offset) * 60;
    TimeZone::fixed(Offset::from_seconds(seconds).unwrap_or(Offset::UTC))
}

/// Returns the start of the day of `time`, by the capture's clock.
fn midnight(time: Timestamp, capture: &Capture) -> Timestamp {
    TimeArgument::TimeOfDay(Duration::ZERO).resolve(time, &zone(capture)).unwrap_or(Timestamp::MIN)
}

/// Places a time of day on the day on which the capture started, unless only another day has lines
/// near it.
fn on_day_of_capture(since_midnight: Duration, capture: &Capture) -> Result<Timestamp, Error> {
    let on_day_of = |time: Timestamp| midnight(time, capture).saturating_add(since_midnight);
    let Some((first, last)) = capture.data_period()?.0 else { return Ok(on_day_of(Timestamp(0))) };
    let distance_to_data = |time: &Timestamp| first.timestamp().since(*time).max(time.since(last.timestamp()));

    let on_start_day = on_day_of(capture.metadata.started.unwrap_or(first).timestamp());
    if distance_to_data(&on_start_day) <= GENEROUS_MARGIN {
        return Ok(on_start_day);
    }

    let on_first_day = on_day_of(first.timestamp());
    if on_first_day == on_day_of(last.timestamp()) {
        return Ok(on_first_day);
    }

    let candidates = [on_start_day, on_first_day, on_first_day.saturating_add(DAY)];
    Ok(candidates.into_iter().min_by_key(distance_to_data).unwrap_or(on_start_day))
}
