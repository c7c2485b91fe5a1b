//! The times at which the lines of a request were written.
//!
//! A collector may stamp a line when it reads it, so stored timestamps can have the order of files.
//! The time in a line's text therefore goes first. The web UI has the same rules, and both pass
//! `pkg/ui/tests/timeline-cases.json`.

use std::collections::{HashMap, HashSet};
use std::sync::LazyLock;
use std::time::Duration;

use jiff::tz::{self, TimeZone};
use regex::Regex;
use tailwater_meaning::TimeReader;
use tailwater_model::{Category, LabelSet, Timestamp};

use crate::steps::{MILLISECOND, SECOND, round_down};

/// All time zones differ by multiples of this.
const ZONE_STEP_NANOS: i64 = 15 * 60 * 1_000_000_000;

/// A logger that stamps a line itself does so within this time.
const STAMPING_TIME: Duration = Duration::from_millis(5);

/// A line that was stamped this late is from a backlog, and its neighbours are too.
const BACKLOG_DELAY: Duration = Duration::from_secs(10);

/// A precise time that hits a whole second. A stream may mix such times with those of an access
/// log, which have no fraction.
static ZERO_FRACTION: LazyLock<Regex> =
    LazyLock::new(|| Regex::new("(:[0-9]{2}[.,]|[0-9]{10}[.]?)000").expect("the pattern is valid"));

/// A line as the server has it.
#[derive(Clone, Copy)]
pub struct StoredLine<'a> {
    /// Its stored timestamp.
    pub timestamp: Timestamp,
    /// Its text.
    pub text: &'a str,
    /// Its labels.
    pub labels: &'a LabelSet,
}

/// The certainty of a line's place in a timeline.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Precision {
    /// Its time is known.
    Exact,
    /// It was written at any time within its second.
    WholeSecond,
    /// It has no time of its own, and was written some time before a collector read it.
    ReadTime,
}

/// The time of a line in a timeline. It serves order and distances, and may be in another zone.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EventTime {
    /// The start of the second, if only that is known.
    pub time: Timestamp,
    /// The latest time at which it can have been written, by which lines are sorted.
    pub latest: Timestamp,
    /// The certainty of both.
    pub precision: Precision,
}

impl EventTime {
    fn at(time: Timestamp, precision: Precision) -> Self {
        Self { time, latest: time, precision }
    }

    fn within_second(time: Timestamp) -> Self {
        let latest = round_down(time, SECOND).saturating_add(Duration::from_nanos(999_999_999));
        Self { time, latest, precision: Precision::WholeSecond }
    }
}

#[derive(Clone, Copy)]
enum WrittenTime {
    Zoned(Timestamp),
    /// Read as UTC.
    Local(Timestamp),
}

/// Returns the indexes and times of lines in the order of events. `lines` are sorted by timestamp.
pub fn order_events(lines: &[StoredLine<'_>]) -> Vec<(usize, EventTime)> {
    let streams: Vec<String> = lines.iter().map(|line| stream_of(line.labels)).collect();
    let own_times = read_own_times(lines, &streams);

    // In these streams, a whole second is chance.
    let mut precise_stamps = HashSet::new();
    let mut precise_texts = HashSet::new();
    let mut delay = Duration::ZERO;
    for ((line, stream), own) in lines.iter().zip(&streams).zip(&own_times) {
        if !line.timestamp.is_whole_second() {
            precise_stamps.insert(stream);
        }
        match *own {
            Some(own) if own.is_whole_second() => delay = delay.max(line.timestamp.since(own).saturating_sub(SECOND)),
            Some(own) => {
                precise_texts.insert(stream);
                delay = delay.max(line.timestamp.since(own));
            }
            None => {}
        }
    }
    let has_several_streams = streams.iter().any(|stream| *stream != streams[0]);
    let backlog_delay = if delay > BACKLOG_DELAY { delay } else { Duration::ZERO };

    let mut events = Vec::new();
    for ((line, stream), own) in lines.iter().zip(&streams).zip(own_times) {
        let stored = line.timestamp;
        let is_read_time = delay > STAMPING_TIME || (has_several_streams && line.labels.get("filename").is_some());
        events.push(match own {
            Some(own)
                if !own.is_whole_second() || (precise_texts.contains(stream) && ZERO_FRACTION.is_match(line.text)) =>
            {
                let agrees = stored >= own && stored.since(own) < MILLISECOND;
                EventTime::at(if agrees { stored } else { own }, Precision::Exact)
            }
            _ if !precise_stamps.contains(stream) => EventTime::within_second(own.unwrap_or(stored)),
            _ if !is_read_time => EventTime::at(stored, Precision::Exact),
            Some(own) => {
                let event = EventTime::within_second(own);
                EventTime { latest: event.latest.min(stored).max(own), ..event }
            }
            None => EventTime::at(stored.saturating_sub(backlog_delay), Precision::ReadTime),
        });
    }
    keep_order_of_streams(&mut events, &streams);

    let mut ordered: Vec<_> = events.into_iter().enumerate().collect();
    ordered.sort_by_key(|(_, event)| event.latest);

    // The offset of a whole second must not read as less than that of the line above it.
    let mut previous = Timestamp(i64::MIN);
    for (_, event) in &mut ordered {
        event.time = event.time.max(previous);
        previous = event.time;
    }
    ordered
}

/// Returns the times in the texts. A stream without a zone gets the one that fits best.
fn read_own_times(lines: &[StoredLine<'_>], streams: &[String]) -> Vec<Option<Timestamp>> {
    let written: Vec<_> = lines.iter().map(read_written_time).collect();
    let mut first = written.iter().flatten().find_map(|time| match time {
        WrittenTime::Zoned(time) => Some(*time),
        WrittenTime::Local(_) => None,
    });

    let mut previous = first;
    let mut zone_shifts = HashMap::new();
    let mut times = Vec::new();
    for ((line, stream), written) in lines.iter().zip(streams).zip(written) {
        let time = written.map(|written| match written {
            WrittenTime::Zoned(time) => time,
            WrittenTime::Local(time) => {
                let references = [Some(line.timestamp), first, previous];
                let shift = zone_shifts.entry(stream).or_insert_with(|| find_zone_shift(time, references));
                Timestamp(time.nanos().saturating_add(*shift))
            }
        });
        first = first.or(time);
        previous = time.or(previous);
        times.push(time);
    }
    times
}

fn read_written_time(line: &StoredLine<'_>) -> Option<WrittenTime> {
    let first_line = line.text.lines().next()?.as_bytes();
    let [in_utc, elsewhere] = [TimeZone::UTC, TimeZone::fixed(tz::offset(1))]
        .map(|zone| TimeReader::new(zone).read(first_line, line.timestamp));
    in_utc.map(if in_utc == elsewhere { WrittenTime::Zoned } else { WrittenTime::Local })
}

/// Returns the nanoseconds that bring a local time nearest to any of some others: its timestamp,
/// which fits a line that was read at once, or another line's time, which fits a backlog.
fn find_zone_shift(local: Timestamp, references: [Option<Timestamp>; 3]) -> i64 {
    let shifts = references.into_iter().flatten().map(|reference| {
        let distance = reference.nanos().saturating_sub(local.nanos());
        let steps = distance.saturating_add(ZONE_STEP_NANOS / 2).div_euclid(ZONE_STEP_NANOS);
        let shift = steps.saturating_mul(ZONE_STEP_NANOS);
        (distance.abs_diff(shift), shift)
    });
    shifts.min_by_key(|(error, _)| *error).map_or(0, |(_, shift)| shift)
}

/// Puts each line without a time of its own between its neighbours in its stream.
fn keep_order_of_streams(events: &mut [EventTime], streams: &[String]) {
    let mut previous = HashMap::new();
    for (event, stream) in events.iter_mut().zip(streams) {
        if let (Precision::ReadTime, Some(earliest)) = (event.precision, previous.get(stream)) {
            *event = EventTime::at(event.time.max(*earliest), Precision::ReadTime);
        }
        previous.insert(stream, event.latest);
    }

    let mut next = HashMap::new();
    for (event, stream) in events.iter_mut().zip(streams).rev() {
        if let (Precision::ReadTime, Some(latest)) = (event.precision, next.get(stream)) {
            *event = EventTime::at(event.time.min(*latest), Precision::ReadTime);
        }
        next.insert(stream, event.latest);
    }
}

fn stream_of(labels: &LabelSet) -> String {
    labels.in_category(Category::Stream).flat_map(|pair| [&*pair.name, "\0", &*pair.value, "\0"]).collect()
}
