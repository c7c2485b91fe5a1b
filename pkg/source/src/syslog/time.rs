//! Reads the times that senders write, and decides which of them become the time of an entry.
//!
//! A server with default limits takes an entry up to 10 minutes ahead of its clock, and up to an
//! hour behind the newest of its stream. The bounds here keep every entry within both, as far as
//! this run knows the stream. An older entry carries its time as metadata too, by which delivery
//! knows that it may get the present time if the server refuses it.

use std::collections::HashMap;
use std::time::Duration;

use jiff::ZonedDateTime;
use jiff::civil::{Date, DateTime, Time};
use jiff::fmt::temporal::Pieces;
use jiff::tz::Offset;
use tailwater_model::Timestamp;

use super::message::word;

const MONTHS: [&str; 12] = ["Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec"];
/// Abbreviations that several zones share.
const AMBIGUOUS_ZONES: [&str; 4] = ["AST", "BST", "CST", "IST"];

const MAX_AHEAD: Duration = Duration::from_secs(5 * 60);
/// Together with [`MAX_AHEAD`], this is less than an hour.
const MAX_BEHIND: Duration = Duration::from_secs(50 * 60);
/// Zones differ by at least 15 minutes.
const MAX_BEHIND_WITHOUT_ZONE: Duration = Duration::from_secs(10 * 60);
pub(super) const MAX_BACKLOG: Duration = Duration::from_secs(24 * 3600);
/// A job asks for the senders' times, so it keeps them for as long as servers take them.
pub(super) const MAX_JOB_BACKLOG: Duration = Duration::from_secs(7 * 24 * 3600);
/// Beyond this number, all streams are forgotten, as after a restart.
pub(super) const MAX_STREAMS: usize = 50_000;

/// The time in a header.
#[derive(Clone, Copy, Debug)]
pub(super) struct SenderTime {
    pub(super) instant: jiff::Timestamp,
    /// False if our own zone was assumed.
    pub(super) has_zone: bool,
}

impl SenderTime {
    /// Reads the time at the start of `bytes`. `now` gives the zone and the year if it has none.
    pub(super) fn split<'a>(bytes: &'a [u8], now: &ZonedDateTime) -> Option<(Self, &'a [u8])> {
        // Cisco marks the time of a clock that is not synchronized.
        let bytes = bytes.strip_prefix(b"*").or_else(|| bytes.strip_prefix(b".")).unwrap_or(bytes);
        let (first, rest) = word(bytes)?;
        match Self::parse_iso(first.trim_end_matches(':'), now) {
            Some(time) => Some((time, rest)),
            None => Self::split_traditional(bytes, now),
        }
    }

    /// Reads `2026-01-02T15:04:05`, with or without a fraction and an offset.
    pub(super) fn parse_iso(text: &str, now: &ZonedDateTime) -> Option<Self> {
        if !text.contains(['T', 't']) {
            return None;
        }

        let pieces = Pieces::parse(text).ok()?;
        Self::nearest([pieces.date().to_datetime(pieces.time()?)], pieces.to_numeric_offset(), now)
    }

    /// Reads `Jan  2 15:04:05`. A year may stand before the month, the clock or the zone.
    fn split_traditional<'a>(bytes: &'a [u8], now: &ZonedDateTime) -> Option<(Self, &'a [u8])> {
        let mut rest = bytes;
        let mut year = take(&mut rest, parse_year);
        let month = take(&mut rest, |word| MONTHS.iter().position(|name| name.eq_ignore_ascii_case(word)))?;
        rest = rest.trim_ascii_start();
        let day: i8 = take(&mut rest, |word| word.parse().ok())?;
        year = year.or_else(|| take(&mut rest, parse_year));

        let (clock, mut rest) = word(rest).filter(|(clock, _)| clock.contains(':'))?;
        let near_years = now.year() - 1..=now.year() + 1;
        let mut offset = None;
        if !clock.ends_with(':') {
            // The text may begin with a number too, so only a likely year counts here.
            year = year.or_else(|| take(&mut rest, |word| parse_year(word).filter(|year| near_years.contains(year))));
            offset = take(&mut rest, |word| parse_zone(word.trim_end_matches(':'))).and_then(Zone::offset);
        }

        let clock: Time = clock.trim_end_matches(':').parse().ok()?;
        let years = year.map_or(near_years, |year| year..=year);
        let dates = years.filter_map(|year| Date::new(year, month as i8 + 1, day).ok());
        Some((Self::nearest(dates.map(|date| date.to_datetime(clock)), offset, now)?, rest))
    }

    /// Picks the reading that is nearest to `now`.
    fn nearest(
        readings: impl IntoIterator<Item = DateTime>,
        offset: Option<Offset>,
        now: &ZonedDateTime,
    ) -> Option<Self> {
        let zone = offset.map_or_else(|| now.time_zone().clone(), Offset::to_time_zone);
        let instants = readings.into_iter().flat_map(|reading| {
            // An hour occurs twice at the end of summer time.
            let time = zone.to_ambiguous_timestamp(reading);
            [time.earlier(), time.later()].into_iter().flatten()
        });

        let instant = instants.min_by_key(|time| time.duration_since(now.timestamp()).abs())?;
        Some(Self { instant, has_zone: offset.is_some() })
    }
}

/// Removes the first word of `rest` if `parse` accepts it.
fn take<T>(rest: &mut &[u8], parse: impl FnOnce(&str) -> Option<T>) -> Option<T> {
    let (first, after) = word(rest)?;
    let value = parse(first)?;
    *rest = after;
    Some(value)
}

fn parse_year(word: &str) -> Option<i16> {
    word.parse().ok().filter(|year| (1900..2200).contains(year))
}

enum Zone {
    Known(Offset),
    Ambiguous,
}

impl Zone {
    fn offset(self) -> Option<Offset> {
        match self {
            Self::Known(offset) => Some(offset),
            Self::Ambiguous => None,
        }
    }
}

fn parse_zone(word: &str) -> Option<Zone> {
    let known = tailwater_meaning::zone_offset(word.as_bytes()).map(Zone::Known);
    known.or(AMBIGUOUS_ZONES.contains(&word).then_some(Zone::Ambiguous))
}

/// The choice of the time of an entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Choice {
    /// The sender's time, which a server takes whatever the stream has.
    Recent(Timestamp),
    /// The sender's time, which a server takes unless an earlier run has sent much later ones.
    Backlog(Timestamp),
    Arrival,
}

/// Tells a backlog from a clock that has gone back: a backlog has no much later entry before it.
#[derive(Default)]
pub(super) struct Clocks {
    /// The newest time that this run has given each stream, by hash of labels.
    newest: HashMap<u64, Timestamp>,
}

impl Clocks {
    /// Forgets all streams if there are too many, and returns true then.
    pub(super) fn evict(&mut self) -> bool {
        let is_full = self.newest.len() >= MAX_STREAMS;
        if is_full {
            self.newest.clear();
        }
        is_full
    }

    pub(super) fn choose(
        &mut self,
        stream: u64,
        sent: Option<SenderTime>,
        arrival: Timestamp,
        max_backlog: Duration,
    ) -> Choice {
        let newest = self.newest.entry(stream).or_default();
        let choice = sent.map_or(Choice::Arrival, |sent| sent.choose(*newest, arrival, max_backlog));
        *newest = choice.time(arrival).max(*newest);
        choice
    }
}

impl SenderTime {
    fn choose(self, newest: Timestamp, arrival: Timestamp, max_backlog: Duration) -> Choice {
        let Ok(time) = self.instant.as_nanosecond().try_into().map(Timestamp) else { return Choice::Arrival };
        let age = arrival.since(time);
        let max_age = if self.has_zone { MAX_BEHIND } else { MAX_BEHIND_WITHOUT_ZONE };

        if time.since(arrival) > MAX_AHEAD {
            Choice::Arrival
        } else if age <= max_age {
            Choice::Recent(time)
        } else if self.has_zone && age <= max_backlog && newest.since(time) <= MAX_BEHIND {
            Choice::Backlog(time)
        } else {
            Choice::Arrival
        }
    }
}

impl Choice {
    pub(super) fn time(self, arrival: Timestamp) -> Timestamp {
        match self {
            Self::Recent(time) | Self::Backlog(time) => time,
            Self::Arrival => arrival,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MINUTE: i64 = 60_000_000_000;
    const START: i64 = 30_000_000 * MINUTE;

    /// Returns the minute of the entry. All minutes count from `START`.
    fn stored(clocks: &mut Clocks, sent: i64, arrival: i64, has_zone: bool) -> i64 {
        let instant = jiff::Timestamp::from_nanosecond((START + sent * MINUTE).into()).unwrap();
        let arrival = Timestamp(START + arrival * MINUTE);
        let time = clocks.choose(1, Some(SenderTime { instant, has_zone }), arrival, MAX_BACKLOG).time(arrival);
        (time.0 - START) / MINUTE
    }

    #[test]
    fn wrong_zones_and_clocks_get_the_arrival() {
        for (sent, has_zone, expected) in [
            (2, false, 2),
            (-9, false, -9),
            (-30, true, -30),
            (-30, false, 0),
            (15, true, 0),
            (60, false, 0),
            (-23 * 60, true, -23 * 60),
            (-25 * 60, true, 0),
            (-300, false, 0),
        ] {
            assert_eq!(stored(&mut Clocks::default(), sent, 0, has_zone), expected, "{sent}");
        }
    }

    #[test]
    fn backlog_keeps_its_times_until_one_goes_back() {
        let mut clocks = Clocks::default();
        assert_eq!(stored(&mut clocks, 1, 600, true), 1);
        assert_eq!(stored(&mut clocks, 300, 600, true), 300);
        assert_eq!(stored(&mut clocks, 120, 600, true), 600);
        assert_eq!(stored(&mut clocks, 301, 601, true), 601);
    }

    #[test]
    fn no_sequence_leaves_the_limits_of_a_server() {
        let mut random = fastrand::Rng::with_seed(1);
        let mut clocks = Clocks::default();
        let mut arrival = 0;
        let mut newest = -250;
        for _ in 0..50_000 {
            arrival += [0, 0, 1, 200][random.usize(..4)];
            let time = stored(&mut clocks, arrival + random.i64(-250..30), arrival, random.bool());
            assert!(time < arrival + 10 && time > newest - 60, "{time} at {arrival} after {newest}");
            newest = newest.max(time);
        }
    }
}
