//! Supplies what a written time leaves out: its zone, its year or its date.

use jiff::civil::{Date, DateTime, Time};
use jiff::tz::{AmbiguousOffset, Offset, TimeZone};
use jiff::{SignedDuration, Span, Timestamp};

use super::date::Day;
use super::names::zone_offset;
use super::written::Zone;

/// A line may seem this much newer than the last write, because its zone is not the assumed one.
pub(super) const MAX_ZONE_ERROR: SignedDuration = SignedDuration::from_hours(26);
/// Lines of one input are out of order by less than this.
pub(super) const MAX_DISORDER: SignedDuration = SignedDuration::from_mins(10);
/// Years that are tried for a date without one. The 29th of February needs more than two.
const YEARS_TRIED: i16 = 6;

/// A clock, and all that is known of its input.
pub(super) struct Completion<'a> {
    pub(super) clock: Time,
    pub(super) written_zone: Zone,
    pub(super) zone: &'a TimeZone,
    pub(super) previous: Option<Timestamp>,
    pub(super) last_write: Timestamp,
    /// Takes the place of `last_write`.
    pub(super) last_date: Option<Date>,
}

impl Completion<'_> {
    /// A missing year is the latest that does not put the line after the last write.
    pub(super) fn on_day(&self, Day { year, month, day }: Day) -> Option<Timestamp> {
        if let Some(year) = year {
            return self.on(Date::new(year, month, day).ok()?);
        }

        let latest = Offset::UTC.to_datetime(self.end()).year() + 1;
        let dates = (latest - YEARS_TRIED..=latest).rev().filter_map(|year| Date::new(year, month, day).ok());
        dates.filter_map(|date| self.on(date)).find(|time| !self.is_too_late(*time))
    }

    /// Returns the time by which the input has ended.
    pub(super) fn end(&self) -> Timestamp {
        self.last_date.and_then(|date| self.on(date)).unwrap_or(self.last_write)
    }

    pub(super) fn is_too_late(&self, time: Timestamp) -> bool {
        time.duration_since(self.end()) > MAX_ZONE_ERROR
    }

    /// Returns the latest date that does not put the clock after the last write.
    pub(super) fn latest_date(&self) -> Option<Date> {
        let end = self.end();
        let tomorrow = self.zone.to_datetime(end).date().tomorrow().ok()?;
        let mut dates = std::iter::successors(Some(tomorrow), |date| date.yesterday().ok()).take(4);
        dates.find(|date| self.on(*date).is_some_and(|time| time.duration_since(end) <= MAX_DISORDER))
    }

    /// Returns the date on which the clock follows the previous line.
    pub(super) fn next_date(&self) -> Option<Date> {
        let previous = self.previous?;
        let offset = match self.written_zone {
            Zone::Offset(offset) => Some(offset),
            Zone::Abbreviation(name) => zone_offset(name.as_bytes()),
            Zone::Missing => None,
        };
        let before = offset.unwrap_or_else(|| self.zone.to_offset(previous)).to_datetime(previous);
        add_days(before.date(), days_between(before.time(), self.clock))
    }

    pub(super) fn on(&self, date: Date) -> Option<Timestamp> {
        let civil = DateTime::from_parts(date, self.clock);
        if let Zone::Offset(offset) = self.written_zone {
            return offset.to_timestamp(civil).ok();
        }

        let ambiguous = self.zone.to_ambiguous_timestamp(civil);
        if let Zone::Abbreviation(name) = self.written_zone {
            // An abbreviation of the input's own zone means that zone.
            let mut readings = [ambiguous.earlier(), ambiguous.later()].into_iter().flatten();
            let own = readings.find(|time| self.zone.to_offset_info(*time).abbreviation() == name);
            if let Some(time) = own.or_else(|| zone_offset(name.as_bytes())?.to_timestamp(civil).ok()) {
                return Some(time);
            }
        }
        let AmbiguousOffset::Fold { .. } = ambiguous.offset() else { return ambiguous.compatible().ok() };

        // An hour occurs twice at the end of summer time. The clock goes back at the second.
        let first = ambiguous.earlier().ok()?;
        let is_repeated = self.previous.is_some_and(|previous| previous.duration_since(first) > MAX_DISORDER);
        if is_repeated { ambiguous.later().ok() } else { Some(first) }
    }
}

pub(super) fn add_days(date: Date, days: i64) -> Option<Date> {
    date.checked_add(Span::new().try_days(days).ok()?).ok()
}

/// Returns the change of the date from one line to the next. A clock that goes far back begins a
/// day.
pub(super) fn days_between(before: Time, clock: Time) -> i64 {
    let step = clock.duration_since(before);
    let ends_summer_time = clock.hour() == before.hour() && (1..=3).contains(&clock.hour()) && step.as_mins() < -45;
    if step > SignedDuration::from_hours(24) - MAX_DISORDER {
        -1
    } else {
        i64::from(step < -MAX_DISORDER && !ends_summer_time)
    }
}
