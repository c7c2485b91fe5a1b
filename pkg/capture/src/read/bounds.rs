//! The times of `--from`, `--to` and `--at`. They refer to the capture, not to the machine on which
//! it is read.

use std::ops::RangeInclusive;

use tailwater_golang::duration;

use super::Capture;
use crate::Error;
use crate::format::time::{DAY, HOUR, MINUTE, SECOND, Time};

/// `None` without bounds.
pub(crate) fn parse_range(
    from: Option<&str>,
    to: Option<&str>,
    capture: &Capture,
) -> Result<Option<RangeInclusive<i64>>, Error> {
    let (from, to) = (from.filter(|text| !text.is_empty()), to.filter(|text| !text.is_empty()));
    if from.is_none() && to.is_none() {
        return Ok(None);
    }
    let start = from.map_or(Ok(i64::MIN), |text| parse_time("--from", text, capture))?;
    let mut end = to.map_or(Ok(i64::MAX), |text| parse_time("--to", text, capture))?;
    if to.is_some_and(|text| is_date(text.trim())) {
        end = end.saturating_add(DAY - 1);
    }
    if end < start && to.and_then(parse_clock).is_some() {
        let data_end = capture.data_period()?.last().map_or(i64::MIN, |last| last.nanos);
        if capture.local(data_end).floor(DAY).nanos > end {
            end = end.saturating_add(DAY);
        }
    }
    if end < start {
        let (start, end) = (capture.local(start), capture.local(end));
        return Err(Error::usage(format!("--from ({start}) is after --to ({end})")));
    }
    Ok(Some(start..=end))
}

fn is_date(text: &str) -> bool {
    Time::parse(&format!("{text}T00:00:00Z")).is_some()
}

/// Nanoseconds since midnight, from `9:50`, `10:32:05` or `10:32:05.25`.
fn parse_clock(text: &str) -> Option<i64> {
    let (hour, rest) = text.trim().split_once(':')?;
    let seconds = if rest.contains(':') { "" } else { ":00" };
    Time::parse(&format!("1970-01-01T{hour:0>2}:{rest}{seconds}Z")).map(|time| time.nanos)
}

/// Parses a length of time such as `1h30m` or `7d`, in nanoseconds.
#[must_use]
pub fn parse_length(text: &str) -> Option<i64> {
    let with_days = || duration::parse_prometheus(text).ok().and_then(|length| i64::try_from(length.as_nanos()).ok());
    let in_days =
        || text.strip_suffix('d').and_then(|days| duration::parse_go(&format!("{days}h")).ok()?.checked_mul(24));
    duration::parse_go(text).ok().or_else(with_days).or_else(in_days).filter(|length| *length >= 0)
}

pub(crate) fn parse_time(flag: &str, text: &str, capture: &Capture) -> Result<i64, Error> {
    let text = text.trim();
    if let Some(time) = Time::parse(text) {
        return Ok(time.nanos);
    }
    if let Some(ago) = text
        .strip_prefix("now")
        .and_then(|rest| if rest.is_empty() { Some(0) } else { parse_length(rest.strip_prefix('-')?) })
    {
        return Ok(Time::now().nanos.saturating_sub(ago));
    }
    if let Some(length) = parse_length(text.strip_prefix('-').unwrap_or(text)) {
        return Ok(capture.data_period()?.last().unwrap_or_default().nanos.saturating_sub(length));
    }
    if let Some(clock) = parse_clock(text) {
        return on_day_of_capture(clock, capture);
    }
    let (date, clock) = text.split_once(['T', ' ']).unwrap_or((text, "0:00"));
    let in_utc = clock.strip_suffix('Z');
    let midnight = Time::parse(&format!("{date}T00:00:00Z")).zip(parse_clock(in_utc.unwrap_or(clock)));
    let offset = if in_utc.is_some() { 0 } else { i64::from(capture.local(0).offset) * MINUTE };
    midnight.map(|(midnight, clock)| midnight.nanos.saturating_add(clock - offset)).ok_or_else(|| {
        Error::usage(format!(
            "{flag} {text:?} is not a time; write for example 10:32, 10:32:05, 2026-12-18, \"2026-12-18 10:32\", \
             2026-12-18T10:32:00Z, now, or -30m for half an hour before the last line"
        ))
    })
}

/// A time of day is on the day on which the capture started, unless only another day has lines near
/// it.
fn on_day_of_capture(clock: i64, capture: &Capture) -> Result<i64, Error> {
    let on_day = |nanos: i64| capture.local(nanos).floor(DAY).nanos.saturating_add(clock);
    let Some((first, last)) = capture.data_period()?.0 else { return Ok(on_day(capture.local(0).nanos)) };
    let started = capture.metadata.started.unwrap_or(first).nanos;
    let distance = |time: &i64| first.nanos.saturating_sub(*time).max(time.saturating_sub(last.nanos)).max(0);
    let usual = on_day(started);
    // An hour outside the data is how people write a generous bound.
    if distance(&usual) <= HOUR + SECOND {
        return Ok(usual);
    }
    let is_same_day = on_day(first.nanos) == on_day(last.nanos);
    let days = if is_same_day {
        vec![on_day(first.nanos)]
    } else {
        vec![usual, on_day(first.nanos), on_day(first.nanos).saturating_add(DAY)]
    };
    Ok(days.into_iter().min_by_key(distance).unwrap_or(usual))
}
