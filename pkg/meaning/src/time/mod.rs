//! The time at which an entry was written, by its own text and by the format of its input.
//!
//! `place` finds the time that a line offers, `completion` adds what it leaves out, and `format`
//! decides whether it is the line's own. A [`Preview`] prepares all that for a complete input.
//!
//! Invariants:
//! * A time within a message, such as a due date, is never taken.
//! * Each line is decided when it arrives.

mod completion;
mod cursor;
mod date;
mod fields;
mod format;
mod names;
mod place;
mod preview;
mod written;

use jiff::civil::{Date, Time};
use jiff::tz::TimeZone;
use tailwater_model::Timestamp;

use self::completion::{Completion, MAX_DISORDER, MAX_ZONE_ERROR};
pub use self::date::DateOrder;
use self::date::{Day, Days};
pub use self::format::Format;
use self::format::{Learner, Step};
pub use self::names::zone_offset;
use self::place::{Candidate, Trust};
pub use self::preview::{Assumption, Preview};
pub(crate) use self::written::Written;
use self::written::Zone;
pub use self::written::is_time;
use crate::colour;
use crate::scan::{split_once, start_of};

/// A time and the longest name of a zone fit into a bracket of this size.
const MAX_BRACKET_BYTES: usize = 64;
/// An earlier time stems from a clock that was not set, and servers may refuse it.
const YEAR_1971: i64 = 365 * 24 * 3600;

/// The user's word on what the times of an input leave out.
#[derive(Clone, Debug)]
pub struct TimeRules {
    /// The zone of times that name none.
    pub zone: TimeZone,
    /// `None` lets the dates decide.
    pub date_order: Option<DateOrder>,
    /// The date of the last line. `None` for that of the last write.
    pub last_date: Option<Date>,
}

impl From<TimeZone> for TimeRules {
    fn from(zone: TimeZone) -> Self {
        Self { zone, date_order: None, last_date: None }
    }
}

/// Reads the times of the lines of one input, in their order.
#[derive(Clone, Debug)]
pub struct TimeReader {
    rules: TimeRules,
    learner: Learner,
    previous: Option<jiff::Timestamp>,
    /// The last write of the input when `previous` was read.
    previous_write: Option<jiff::Timestamp>,
    /// The coming lines with only a clock that a [`Preview`] has seen, and the date of the first.
    planned_clocks: u64,
    next_date: Option<Date>,
}

struct Resolved {
    time: jiff::Timestamp,
    /// Set if no other order gives a possible date.
    proven_order: Option<DateOrder>,
}

struct LineTime {
    written: Written,
    layout: u32,
    time: jiff::Timestamp,
}

impl TimeReader {
    /// Creates a reader that knows nothing of its input.
    #[must_use]
    pub fn new(rules: impl Into<TimeRules>) -> Self {
        Self::resume(rules.into(), Format::default())
    }

    /// Creates a reader that knows what an earlier one has learned.
    #[must_use]
    pub fn resume(rules: TimeRules, format: Format) -> Self {
        Self {
            rules,
            learner: Learner::new(format),
            previous: None,
            previous_write: None,
            planned_clocks: 0,
            next_date: None,
        }
    }

    /// Returns what it has learned.
    #[must_use]
    pub fn format(&self) -> Format {
        self.learner.format
    }

    /// Returns the time that a line names. `last_write` is the time at which the input was last
    /// written: that of a file's modification, or the present.
    pub fn read(&mut self, line: &[u8], last_write: Timestamp) -> Option<Timestamp> {
        from_jiff(self.read_line(line, to_jiff(last_write))?.time)
    }

    /// Reads the value of a field that is known to have the time.
    #[must_use]
    pub fn read_value(&self, value: &[u8], last_write: Timestamp) -> Option<Timestamp> {
        from_jiff(self.resolve(Written::of_value(value)?, b"", to_jiff(last_write))?.time)
    }

    fn read_line(&mut self, line: &[u8], last_write: jiff::Timestamp) -> Option<LineTime> {
        let line = colour::strip(line);
        let candidate = Candidate::find(&line);
        if candidate.is_none() {
            self.learner.pass(&line);
        }

        let read = candidate.and_then(|candidate| self.judge(&candidate, last_write));
        self.learner.end_line(&line, read.is_some());
        read
    }

    fn judge(&mut self, candidate: &Candidate<'_>, last_write: jiff::Timestamp) -> Option<LineTime> {
        let Candidate { written, layout, line, .. } = *candidate;
        let Resolved { time, proven_order } = self.resolve(written, line, last_write)?;
        // After one time far ahead, all right ones would seem to go back.
        let previous = self.previous.filter(|previous| previous.duration_since(last_write) <= MAX_ZONE_ERROR);
        if !self.learner.accepts(candidate, Step { previous, time, last_write }) {
            return None;
        }

        self.learner.format.date_order = proven_order.or(self.learner.format.date_order);
        self.previous = Some(time);
        self.previous_write = Some(last_write);
        self.planned_clocks = self.planned_clocks.saturating_sub(1);
        self.next_date = None;
        Some(LineTime { written, layout, time })
    }

    fn date_order(&self) -> Option<DateOrder> {
        self.rules.date_order.or(self.learner.format.date_order)
    }

    fn completion(&self, clock: Time, written_zone: Zone, last_write: jiff::Timestamp) -> Completion<'_> {
        let TimeRules { zone, last_date, .. } = &self.rules;
        Completion { clock, written_zone, zone, previous: self.previous, last_write, last_date: *last_date }
    }

    fn resolve(&self, written: Written, line: &[u8], last_write: jiff::Timestamp) -> Option<Resolved> {
        let time = match written {
            // A number far in the future is something else, such as an order's.
            Written::Epoch(time) => {
                Some(to_jiff(time)).filter(|time| time.duration_since(last_write) <= MAX_ZONE_ERROR)
            }
            Written::Civil { days, clock, zone } => {
                let named_zone = if zone == Zone::Missing { zone_after_time(line) } else { None };
                let mut completion = self.completion(clock, zone, last_write);
                completion.zone = named_zone.as_ref().unwrap_or(completion.zone);
                match days {
                    Days::Missing => self.date_clock(&completion),
                    Days::One(day) => completion.on_day(day),
                    Days::ByOrder(days) => return self.choose_day(days, &completion).filter(Resolved::has_set_clock),
                }
            }
        };
        Some(Resolved { time: time?, proven_order: None }).filter(Resolved::has_set_clock)
    }

    fn date_clock(&self, completion: &Completion<'_>) -> Option<jiff::Timestamp> {
        // After a further write, any number of days may have passed since the previous line.
        let follows = self.planned_clocks > 0 || self.previous_write == Some(completion.last_write);
        let next_date = self.next_date.or_else(|| completion.next_date().filter(|_date| follows));

        let next = next_date.and_then(|date| completion.on(date));
        next.filter(|time| time.duration_since(completion.end()) <= MAX_DISORDER)
            .or_else(|| completion.on(completion.latest_date()?))
    }

    fn choose_day(&self, days: [Option<Day>; 3], completion: &Completion<'_>) -> Option<Resolved> {
        let usual = self.date_order().and_then(|order| completion.on_day(days[order as usize]?));
        if let Some(time) = usual.filter(|time| self.rules.date_order.is_some() || !completion.is_too_late(*time)) {
            return Some(Resolved { time, proven_order: None });
        }

        // The right reading is the one near the other lines.
        let near = self.previous.unwrap_or(completion.last_write);
        let readings =
            DateOrder::ALL.into_iter().zip(days).filter_map(|(order, day)| Some((order, completion.on_day(day?)?)));
        let (order, time) = readings
            .clone()
            .min_by_key(|(_, time)| (completion.is_too_late(*time), time.duration_since(near).abs()))?;
        let is_proven = readings.filter(|(_, time)| !completion.is_too_late(*time)).count() == 1;
        Some(Resolved { time, proven_order: is_proven.then_some(order) })
    }
}

impl Resolved {
    fn has_set_clock(&self) -> bool {
        self.time.as_second() >= YEAR_1971
    }
}

fn to_jiff(time: Timestamp) -> jiff::Timestamp {
    jiff::Timestamp::from_duration(jiff::SignedDuration::from_nanos(time.nanos())).unwrap_or_default()
}

fn from_jiff(time: jiff::Timestamp) -> Option<Timestamp> {
    i64::try_from(time.as_nanosecond()).ok().map(Timestamp)
}

/// Returns a digest of the place and form of the time in a line without colours.
pub(crate) fn layout(line: &[u8]) -> Option<u32> {
    Candidate::find(line).filter(|found| found.trust > Trust::Low).map(|found| found.layout)
}

/// Reads the zone in `[02-Jan-2026 15:04:05 Europe/Berlin]`.
fn zone_after_time(entry: &[u8]) -> Option<TimeZone> {
    let (bracket, _) = split_once(start_of(entry.strip_prefix(b"[")?, MAX_BRACKET_BYTES), b"]")?;
    let name = bracket.rsplit(|byte| *byte == b' ').next()?;
    let is_name = name.first()?.is_ascii_uppercase() && name.contains(&b'/') && !name.iter().any(u8::is_ascii_digit);
    if is_name { TimeZone::get(str::from_utf8(name).ok()?).ok() } else { None }
}

#[cfg(test)]
mod tests;
