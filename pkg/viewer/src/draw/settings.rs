//! The choices of display, and times in their format.

use std::time::Duration;

use jiff::tz::TimeZone;
use tailwater_model::Timestamp;

use crate::time::{now, to_jiff};

/// The length of a range below which its ends are shown with seconds.
const SHORT_RANGE: Duration = Duration::from_mins(10);

/// The display format of times.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Clock {
    Local,
    Utc,
    Ago,
    SinceLast,
}

impl Clock {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Local => "local",
            Self::Utc => "UTC",
            Self::Ago => "ago",
            Self::SinceLast => "since the last line",
        }
    }
}

/// The choices of display, which outlast a view.
pub(crate) struct Settings {
    pub(crate) clock: Clock,
    zone: TimeZone,
    pub(crate) wraps: bool,
    pub(crate) lays_out: bool,
    /// Columns by which the text is moved to the left.
    pub(crate) scroll: usize,
    /// The names of the fields that have a column.
    pub(crate) columns: Vec<String>,
}

impl Settings {
    pub(crate) fn new(lays_out: bool) -> Self {
        Self { clock: Clock::Local, zone: TimeZone::system(), wraps: false, lays_out, scroll: 0, columns: Vec::new() }
    }

    pub(crate) fn toggle_column(&mut self, name: String) {
        if self.columns.contains(&name) {
            self.columns.retain(|column| *column != name);
        } else {
            self.columns.push(name);
        }
    }

    pub(crate) fn shown_zone(&self) -> TimeZone {
        if self.clock == Clock::Utc { TimeZone::UTC } else { self.zone.clone() }
    }

    pub(crate) fn format(&self, time: Timestamp, format: &str) -> String {
        to_jiff(time).to_zoned_datetime(self.shown_zone()).strftime(format).to_string()
    }

    /// Formats a range as `12:00 to 12:15`, with dates and seconds where they matter.
    pub(super) fn range(&self, from: Timestamp, to: Option<Timestamp>) -> String {
        let clock = if to.is_some_and(|to| to.since(from) < SHORT_RANGE) { "%T" } else { "%R" };
        let point = |time, reference| {
            let date = self.format(time, "%F");
            let time_of_day = self.format(time, clock);
            if date == self.format(reference, "%F") { time_of_day } else { format!("{date} {time_of_day}") }
        };

        let first = point(from, now());
        match to {
            Some(to) => format!("{first} to {}", point(to, from)),
            None => format!("since {first}"),
        }
    }
}
