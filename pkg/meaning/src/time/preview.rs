//! Reads an input ahead, to settle what its first lines alone cannot tell.

use jiff::civil::{Date, Time};
use jiff::{SignedDuration, Timestamp};

use super::completion::{Completion, MAX_DISORDER, MAX_ZONE_ERROR, add_days, days_between};
use super::date::{DateOrder, Day, Days};
use super::written::{Written, Zone};
use super::{TimeReader, to_jiff};

/// Lines with times that show the usual layout.
const SAMPLE_LINES: usize = 64;
/// The sample ends after this many bytes, even if it has fewer times.
const SAMPLE_BYTES: usize = 1 << 20;
/// Different dates after which their order is evident from their steps.
const ENOUGH_DATES: u32 = 32;

/// A choice that the lines of an input have left open.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Assumption {
    /// Its dates have other readings too.
    Order(DateOrder),
    /// Its dates have no year, and begin in this one.
    Year(i16),
    /// Its times have no date, and end on this one.
    LastDate(Date),
}

/// The dates of an input, read in one order.
#[derive(Clone, Copy, Default)]
struct OrderFit {
    /// Dates that do not exist, or lie after the last write.
    impossible: u32,
    /// Steps to an earlier date.
    backward: u32,
    /// The sum of all steps.
    distance: SignedDuration,
    first: Option<Timestamp>,
    last: Option<Timestamp>,
}

/// The lines that have only a clock.
#[derive(Clone, Copy)]
struct Clocks {
    lines: u64,
    /// From the first of them to the last.
    days: i64,
    last: Time,
    zone: Zone,
}

/// The second readings of the first and last time, while an input is within an hour that occurs
/// twice.
#[derive(Clone, Copy)]
struct RepeatedHour {
    first: Timestamp,
    last: Timestamp,
    has_ended: bool,
}

/// The findings about the coming lines of a [`TimeReader`].
pub struct Preview {
    reader: TimeReader,
    last_write: Timestamp,
    bytes: usize,
    /// The layouts of the first times.
    layouts: Vec<u32>,
    first: Option<Written>,
    needs_order: bool,
    fits: [OrderFit; 3],
    last_days: [Option<Day>; 3],
    dates: u32,
    clocks: Option<Clocks>,
    /// The first time with a date after those lines.
    after_clocks: Option<Timestamp>,
    repeated_hour: Option<RepeatedHour>,
}

impl Preview {
    /// Begins at the next line of `reader`.
    #[must_use]
    pub fn new(reader: &TimeReader, last_write: tailwater_model::Timestamp) -> Self {
        Self {
            needs_order: reader.date_order().is_none(),
            reader: reader.clone(),
            last_write: to_jiff(last_write),
            bytes: 0,
            layouts: Vec::new(),
            first: None,
            fits: Default::default(),
            last_days: [None; 3],
            dates: 0,
            clocks: None,
            after_clocks: None,
            repeated_hour: None,
        }
    }

    /// Returns true if further lines can change the findings.
    #[must_use]
    pub fn wants_more(&self) -> bool {
        (self.layouts.len() < SAMPLE_LINES && self.bytes < SAMPLE_BYTES)
            || (self.clocks.is_some() && self.after_clocks.is_none())
            || self.repeated_hour.is_some_and(|hour| !hour.has_ended)
            || ((1..ENOUGH_DATES).contains(&self.dates) && self.possible_orders().count() > 1)
    }

    /// Adds the next line.
    pub fn add(&mut self, line: &[u8]) {
        self.bytes = self.bytes.saturating_add(line.len() + 1);
        let is_start = self.reader.previous.is_none();
        let Some(read) = self.reader.read_line(line, self.last_write) else { return };
        if self.layouts.len() < SAMPLE_LINES {
            self.layouts.push(read.layout);
        }

        let is_first = self.first.is_none();
        self.first.get_or_insert(read.written);
        if read.written.has_date() {
            self.after_clocks.get_or_insert(read.time);
        }
        let Written::Civil { days, clock, zone } = read.written else { return };
        self.clocks = match self.clocks {
            clocks if self.after_clocks.is_some() => clocks,
            Some(Clocks { lines, days, last, .. }) => {
                Some(Clocks { lines: lines + 1, days: days + days_between(last, clock), last: clock, zone })
            }
            None => is_first.then_some(Clocks { lines: 1, days: 0, last: clock, zone }),
        };

        if let Days::ByOrder(days) = days
            && self.needs_order
            && days != self.last_days
        {
            self.add_date(days);
        }
        if days != Days::Missing && (is_start || self.repeated_hour.is_some_and(|hour| !hour.has_ended)) {
            self.follow_repeated_hour(read.time, zone);
        }
    }

    fn completion(&self, clock: Time, zone: Zone) -> Completion<'_> {
        Completion { previous: None, ..self.reader.completion(clock, zone, self.last_write) }
    }

    fn add_date(&mut self, days: [Option<Day>; 3]) {
        self.last_days = days;
        self.dates = self.dates.saturating_add(1);

        let completion = self.completion(Time::MIN, Zone::Missing);
        let times = days.map(|day| completion.on_day(day?).filter(|time| !completion.is_too_late(*time)));
        for (fit, time) in self.fits.iter_mut().zip(times) {
            let Some(time) = time else {
                fit.impossible = fit.impossible.saturating_add(1);
                continue;
            };
            let step = time.duration_since(fit.last.replace(time).unwrap_or(time));
            fit.first.get_or_insert(time);
            fit.backward = fit.backward.saturating_add(step.is_negative().into());
            fit.distance = fit.distance.saturating_add(step.abs());
        }
    }

    fn follow_repeated_hour(&mut self, time: Timestamp, written_zone: Zone) {
        let zone = &self.reader.rules.zone;
        let readings = zone.to_ambiguous_timestamp(zone.to_datetime(time));
        let second = readings.later().ok().filter(|_time| readings.is_ambiguous() && written_zone == Zone::Missing);

        self.repeated_hour = match (self.repeated_hour, second) {
            // The clock has gone back, so the input began in the first of the two.
            (_, Some(second)) if second == time => None,
            (hour, Some(last)) => {
                Some(RepeatedHour { first: hour.map_or(last, |hour| hour.first), last, has_ended: false })
            }
            (hour, None) => hour.map(|hour| RepeatedHour { has_ended: true, ..hour }),
        };
    }

    fn possible_orders(&self) -> impl Iterator<Item = (DateOrder, OrderFit)> {
        let fewest = self.fits.iter().map(|fit| fit.impossible).min();
        DateOrder::ALL
            .into_iter()
            .zip(self.fits)
            .filter(move |(_, fit)| Some(fit.impossible) == fewest && fit.last.is_some())
    }

    /// Returns the likeliest order, and whether it is a guess. `None` if all give the same dates.
    fn choose_order(&self) -> Option<(DateOrder, bool)> {
        let end = self.completion(Time::MIN, Zone::Missing).end();
        let (order, best) = self.possible_orders().min_by_key(|(_, fit)| {
            let age = fit.last.map(|last| end.duration_since(last).abs());
            (fit.backward, age > Some(MAX_ZONE_ERROR), fit.distance, age)
        })?;

        let rivals: Vec<_> = self.possible_orders().filter(|(other, _)| *other != order).collect();
        let is_tied = rivals.iter().any(|(_, fit)| fit.first == best.first && fit.last == best.last && self.dates == 1);
        (!is_tied).then_some((order, !rivals.is_empty()))
    }

    /// Prepares the reader for the lines that were added. Returns what had to be assumed.
    pub fn apply_to(&self, reader: &mut TimeReader) -> Vec<Assumption> {
        let mut assumptions = Vec::new();
        let format = &mut reader.learner.format;
        let usual =
            self.layouts.iter().rev().max_by_key(|layout| self.layouts.iter().filter(|other| other == layout).count());
        if let Some(layout) = usual.filter(|_layout| !format.is_known()) {
            format.learn(*layout);
        }

        if let Some((order, is_guess)) = self.choose_order() {
            format.date_order = Some(order);
            assumptions.extend(is_guess.then_some(Assumption::Order(order)));
        }
        if let Some(hour) = self.repeated_hour.filter(|hour| hour.last.duration_since(self.last_write) <= MAX_DISORDER)
        {
            reader.previous = Some(hour.first);
        }

        let of_last_write = self
            .plan_clocks(reader)
            .map(Assumption::LastDate)
            .or_else(|| self.first_year(reader).map(Assumption::Year));
        assumptions.extend(of_last_write.filter(|_assumption| reader.rules.last_date.is_none()));
        assumptions
    }

    /// Dates the clocks backwards from the last. Returns its date, if no later line tells it.
    fn plan_clocks(&self, reader: &mut TimeReader) -> Option<Date> {
        let clocks = self.clocks?;
        let mut completion = self.completion(clocks.last, clocks.zone);
        if let Some(next) = self.after_clocks {
            completion = Completion { last_write: next, last_date: None, ..completion };
        }

        let last_date = completion.latest_date()?;
        reader.next_date = add_days(last_date, -clocks.days);
        reader.planned_clocks = clocks.lines;
        self.after_clocks.is_none().then_some(last_date)
    }

    fn first_year(&self, reader: &TimeReader) -> Option<i16> {
        let first @ Written::Civil { days: days @ (Days::One(_) | Days::ByOrder(_)), .. } = self.first? else {
            return None;
        };
        let resolved = reader.resolve(first, b"", self.last_write).filter(|_time| !days.has_year())?;
        Some(reader.rules.zone.to_datetime(resolved.time).year())
    }
}
