//! Gives lines the times that their text names.
//!
//! Invariants:
//! * A line without a time follows the line before it. Lines before the first time take that time.
//! * After a pause of the input, such a line stands before the next time if that has arrived with
//!   it. Otherwise it has the time of its arrival.
//! * Lines with equal times are numbered in nanoseconds, so they keep their order and servers do
//!   not take them for one.
//! * Pauses aside, the result depends only on the lines before, so a line that is read again gets
//!   the same time. A pause changes the time of no line that names one.
//! * No line gets a time that servers refuse as too new.

use std::collections::HashMap;
use std::time::Duration;

use tailwater_meaning::{Preview, TimeReader, TimeRules, is_json};
use tailwater_model::Timestamp;
use tailwater_model::format::format_duration;

use crate::lines::{EncodingChoice, LineReader};
use crate::lookahead::{self, SEARCHED_LINE_BYTES};

/// Half of the time by which servers let a line be ahead by default.
pub const MAX_AHEAD: Duration = Duration::from_secs(300);
/// A time that is further ahead has another cause than its zone, and counts as none.
const MAX_ZONE_ERROR: Duration = Duration::from_hours(26);

const NANOS_PER_SECOND: i64 = 1_000_000_000;
/// Lines between which the input was idle for this long were not written together.
pub(crate) const PAUSE: Duration = Duration::from_secs(1);
/// A time that is this recent is kept after a pause, because whole seconds would sort the next
/// line before a time of arrival.
const RECENT: Duration = Duration::from_secs(3);
/// The next time after a pause is searched for this far.
pub(crate) const AFTER_PAUSE_BYTES: usize = 64 << 10;
/// The room before that time. It has a nanosecond for each byte of the searched lines.
const LEAD: Duration = Duration::from_millis(1);
/// A pipe that only copies a file has shorter waits.
const MIN_WAIT: Duration = Duration::from_millis(10);
/// A little less than the smallest usual difference between zones.
const MAX_LAG: Duration = Duration::from_mins(25);

/// The rule for the next line without a time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Undated {
    Follows,
    /// It has this time, which is shortly before the next one.
    At(Timestamp),
    /// It has the time of its arrival.
    Arrives,
}

/// The number of lines that have had each recent time.
#[derive(Debug)]
struct Counts {
    capacity: usize,
    current: HashMap<Timestamp, i64>,
    /// The map before it was full.
    previous: HashMap<Timestamp, i64>,
}

impl Counts {
    fn new(capacity: usize) -> Self {
        Self { capacity, current: HashMap::new(), previous: HashMap::new() }
    }

    fn get(&self, time: Timestamp) -> i64 {
        self.current.get(&time).or_else(|| self.previous.get(&time)).copied().unwrap_or(0)
    }

    fn set(&mut self, time: Timestamp, lines: i64) {
        if self.current.len() >= self.capacity {
            std::mem::swap(&mut self.current, &mut self.previous);
            self.current.clear();
        }
        self.current.insert(time, lines);
    }
}

/// The time of the last line, and the number of lines that have had it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Run {
    pub(crate) time: Timestamp,
    pub(crate) lines: i64,
}

/// The times of the lines of one stream.
#[derive(Debug)]
pub struct OwnTimes {
    rules: TimeRules,
    pub(crate) reader: TimeReader,
    /// `None` until a line of the input has named a time.
    run: Option<Run>,
    /// Whole seconds repeat most often, so other times do not displace them.
    seconds: Counts,
    fractions: Counts,
    /// The greatest time that is known not to be ahead. It saves reading the clock for each line.
    limit: Timestamp,
    max_ahead: Duration,
    has_been_ahead: bool,
    undated: Undated,
    /// The idle time of the input since its last time.
    idle: Duration,
    /// The sum of its longer waits since its first time.
    waited: Duration,
    /// True if a line has named a time since the last check of the lag.
    has_new_time: bool,
    has_lagged: bool,
    notice: Option<String>,
}

impl OwnTimes {
    /// Creates the times of one of many inputs.
    pub fn new(rules: TimeRules) -> Self {
        Self::remembering(rules, 1 << 10)
    }

    /// Creates the times of a stream whose inputs may cover the same days. They take up to 20 MB.
    pub fn for_several_inputs(rules: TimeRules) -> Self {
        Self::remembering(rules, 200_000)
    }

    fn remembering(rules: TimeRules, times: usize) -> Self {
        Self {
            reader: TimeReader::new(rules.clone()),
            rules,
            run: None,
            seconds: Counts::new(times),
            fractions: Counts::new(times),
            limit: Timestamp::MIN,
            max_ahead: MAX_AHEAD,
            has_been_ahead: false,
            undated: Undated::Follows,
            idle: Duration::ZERO,
            waited: Duration::ZERO,
            has_new_time: false,
            has_lagged: false,
            notice: None,
        }
    }

    /// Keeps the times that a wrong zone puts into the future, for a server that takes them.
    pub fn keeping_times_ahead(self) -> Self {
        Self { max_ahead: MAX_ZONE_ERROR, ..self }
    }

    /// Begins another input of the same stream.
    pub fn begin_input(&mut self) {
        self.save_run();
        self.reader = TimeReader::new(self.rules.clone());
        self.has_been_ahead = false;
        self.undated = Undated::Follows;
        self.idle = Duration::ZERO;
        self.waited = Duration::ZERO;
        self.has_lagged = false;
    }

    /// Takes the findings about the coming lines. Returns a message if they rest on assumptions.
    pub fn adopt(&mut self, preview: &Preview) -> Option<String> {
        lookahead::describe(&preview.apply_to(&mut self.reader))
    }

    /// Returns true if a line of the input has named a time.
    pub fn has_time(&self) -> bool {
        self.run.is_some()
    }

    /// Notes that the input has had nothing to read. A wait for the server is no such time.
    pub fn add_idle(&mut self, idle: Duration) {
        if !self.has_time() {
            return;
        }

        self.idle = self.idle.saturating_add(idle);
        if idle >= MIN_WAIT {
            self.waited = self.waited.saturating_add(idle);
        }
    }

    /// Returns true if the coming lines were not written together with the last time.
    pub(crate) fn has_paused(&self) -> bool {
        self.idle >= PAUSE && self.undated == Undated::Follows
    }

    /// Returns true if the last line has got its time from a pause.
    pub(crate) fn is_after_pause(&self) -> bool {
        self.undated != Undated::Follows
    }

    /// Treats the next line as an earlier run did. After a pause, its time is the fallback.
    pub(crate) fn repeat(&mut self, is_after_pause: bool) {
        self.undated = if is_after_pause { Undated::Arrives } else { Undated::Follows };
    }

    /// Searches the coming bytes for the first time of the input, or the first after a pause.
    pub fn look_ahead(&mut self, bytes: &[u8], encoding: EncodingChoice, last_write: Timestamp) {
        if self.has_time() && !self.has_paused() {
            return;
        }

        let length = if self.has_time() { bytes.len().min(AFTER_PAUSE_BYTES) } else { bytes.len() };
        let mut lines = LineReader::new(encoding, SEARCHED_LINE_BYTES).skipping_holes();
        lines.push_bytes(&bytes[..length]);
        lines.end();
        self.look_through(&mut lines, last_write);
    }

    pub(crate) fn look_through(&mut self, lines: &mut LineReader, last_write: Timestamp) {
        match (self.run, self.first_time(lines, last_write)) {
            (None, Some(first)) => self.move_to(first),
            (Some(run), next) if self.has_paused() && next.unwrap_or(last_write).since(run.time) > RECENT => {
                self.undated = next.map_or(Undated::Arrives, |next| Undated::At(next.saturating_sub(LEAD)));
            }
            _ => {}
        }
    }

    fn first_time(&self, lines: &mut LineReader, last_write: Timestamp) -> Option<Timestamp> {
        let mut reader = self.reader.clone();
        let limit = Timestamp::now().saturating_add(self.max_ahead);
        while let Ok(Some(line)) = lines.next_line() {
            if let Some(time) = reader.read(&line.text, last_write).filter(|time| *time <= limit) {
                return Some(time);
            }
        }
        None
    }

    /// The time of the next line. `last_write` is the time of the input's last change.
    ///
    /// `fallback` is the time of the line's arrival, and must grow from line to line.
    pub fn next(&mut self, line: &[u8], last_write: Timestamp, fallback: Timestamp) -> Timestamp {
        match self.reader.read(line, last_write) {
            Some(time) if self.is_ahead(time) => self.replace_time_ahead(time, fallback),
            Some(time) => self.take_time(time),
            None => {}
        }

        let Some(run) = &mut self.run else { return fallback };
        run.lines += 1;
        match self.undated {
            Undated::Follows => Timestamp(run.time.0 + run.lines - 1),
            Undated::At(time) => {
                self.undated = Undated::At(Timestamp(time.0 + line.len() as i64 + 1));
                time
            }
            Undated::Arrives => fallback,
        }
    }

    /// Compares the last time of a pipe with the present, once the pipe is known to be followed.
    pub fn check_lag_of_pipe(&mut self) {
        self.check_lag((self.waited >= PAUSE).then(Timestamp::now));
    }

    /// Ends a read. `written` is the time at which its last line was written, if that is known.
    pub(crate) fn check_lag(&mut self, written: Option<Timestamp>) {
        let has_new_time = std::mem::take(&mut self.has_new_time);
        let Some(lag) = written.zip(self.run).map(|(written, run)| written.since(run.time)) else { return };

        if has_new_time && lag > MAX_LAG && !self.has_lagged && self.notice.is_none() {
            self.has_lagged = true;
            self.notice = Some(format!(
                "the time of a line that was just written is {} behind, and lines that are over an hour old \
                 reach no live tail; if their times have no zone, name it with --input-zone",
                format_duration(lag)
            ));
        }
    }

    /// Like [`Self::next`] for a complete file. One without times has that of its last write.
    pub fn next_or_last_write(&mut self, line: &[u8], last_write: Timestamp) -> Timestamp {
        if !self.has_time() {
            self.move_to(last_write);
        }
        self.next(line, last_write, last_write)
    }

    /// Removes the message for the user. Each is given at most once per input.
    pub fn take_notice(&mut self) -> Option<String> {
        self.notice.take()
    }

    pub(crate) fn run(&self) -> Option<Run> {
        self.run
    }

    /// Continues the numbers of lines that this reader has not seen.
    pub(crate) fn continue_after(&mut self, earlier: Run) {
        match &mut self.run {
            Some(run) if run.time == earlier.time => run.lines += earlier.lines,
            _ => self.counts(earlier.time).set(earlier.time, earlier.lines),
        }
    }

    fn is_ahead(&mut self, time: Timestamp) -> bool {
        if time > self.limit {
            self.limit = Timestamp::now().saturating_add(self.max_ahead);
        }
        time > self.limit
    }

    fn replace_time_ahead(&mut self, time: Timestamp, fallback: Timestamp) {
        let ahead = time.since(Timestamp::now());
        if ahead <= MAX_ZONE_ERROR {
            self.take_time(self.run.map_or(fallback, |run| run.time.max(fallback)));
        }

        if !std::mem::replace(&mut self.has_been_ahead, true) {
            self.notice = Some(format!(
                "the time of a line is {} ahead, so such lines are stored at an earlier time; if their times \
                 have no zone, name it with --input-zone",
                format_duration(ahead)
            ));
        }
    }

    fn take_time(&mut self, time: Timestamp) {
        self.move_to(time);
        self.undated = Undated::Follows;
        self.idle = Duration::ZERO;
        self.has_new_time = true;
    }

    fn move_to(&mut self, time: Timestamp) {
        if self.run.is_none_or(|run| run.time != time) {
            self.save_run();
            self.run = Some(Run { time, lines: self.counts(time).get(time) });
        }
    }

    fn save_run(&mut self) {
        if let Some(Run { time, lines }) = self.run.take() {
            self.counts(time).set(time, lines);
        }
    }

    fn counts(&mut self, time: Timestamp) -> &mut Counts {
        if time.0 % NANOS_PER_SECOND == 0 { &mut self.seconds } else { &mut self.fractions }
    }
}

/// The time of an entry that is JSON over several lines, whose first line cannot tell.
pub(crate) fn of_joined(rules: Option<&TimeRules>, entry: &[u8], last_line: Timestamp) -> Option<Timestamp> {
    of_record(rules.filter(|_rules| entry.starts_with(b"{\n")), entry, last_line)
}

/// The time of the part with this `index` of a line in a JSON array.
pub(crate) fn of_array_part(rules: Option<&TimeRules>, part: &[u8], line: Timestamp, index: usize) -> Timestamp {
    let numbered = Timestamp(line.0.saturating_add_unsigned(index as u64));
    of_record(rules.filter(|_rules| is_json(part)), part, numbered).unwrap_or(numbered)
}

/// `last_line` is the time that the record's last line got, which keeps equal records apart.
fn of_record(rules: Option<&TimeRules>, entry: &[u8], last_line: Timestamp) -> Option<Timestamp> {
    const NANOS_PER_MILLISECOND: i64 = 1_000_000;

    let mut reader = TimeReader::new(rules?.clone());
    let now = Timestamp::now();
    let time = reader.read(entry, now)?;
    let is_storable = time <= now.saturating_add(MAX_AHEAD);
    is_storable.then(|| Timestamp(time.0 + (last_line.0 - time.0).rem_euclid(NANOS_PER_MILLISECOND)))
}

#[cfg(test)]
mod tests {
    use jiff::tz::TimeZone;

    use super::*;
    use crate::{Joiner, Multiline};

    const SECOND: i64 = NANOS_PER_SECOND;
    /// The start of 1971, from which the results count.
    const BASE: i64 = 365 * 24 * 3600 * SECOND;
    const ARRIVAL: i64 = 77 * SECOND;
    const FALLBACK: Timestamp = Timestamp(BASE + ARRIVAL);

    fn read(times: &mut OwnTimes, text: &str) -> Vec<i64> {
        times.begin_input();
        times.look_ahead(text.as_bytes(), EncodingChoice::Auto, Timestamp::now());
        text.lines().map(|line| times.next(line.as_bytes(), Timestamp::now(), FALLBACK).0 - BASE).collect()
    }

    #[test]
    fn lines_without_a_time_stay_beside_their_neighbours() {
        let text = "banner\n1971-01-01T00:00:05Z a\nmore\n1971-01-01T00:00:09Z b";
        let mut times = OwnTimes::new(TimeZone::UTC.into());

        assert_eq!(read(&mut times, text), [5 * SECOND, 5 * SECOND + 1, 5 * SECOND + 2, 9 * SECOND]);
        assert_eq!(read(&mut times, "no time"), [ARRIVAL]);
    }

    /// Reads `text` at the fallback time, after the input was idle.
    fn read_after(times: &mut OwnTimes, idle: Duration, text: &str) -> Vec<i64> {
        times.add_idle(idle);
        times.look_ahead(text.as_bytes(), EncodingChoice::Auto, FALLBACK);
        text.lines().map(|line| times.next(line.as_bytes(), FALLBACK, FALLBACK).0 - BASE).collect()
    }

    #[test]
    fn pauses_part_a_line_from_the_time_before() {
        let mut times = OwnTimes::new(TimeZone::UTC.into());
        read(&mut times, "1971-01-01T00:00:05Z a");

        assert_eq!(read_after(&mut times, PAUSE / 2, "near"), [5 * SECOND + 1]);
        assert_eq!(read_after(&mut times, PAUSE / 2, "panic"), [ARRIVAL]);
        let dated = read_after(&mut times, PAUSE, "1971-01-01T00:00:05Z b\nmore");
        assert_eq!(dated, [5 * SECOND + 3, 5 * SECOND + 4]);

        let before = 20 * SECOND - 1_000_000;
        assert_eq!(read_after(&mut times, PAUSE, "x\nx\n1971-01-01T00:00:20Z c"), [before, before + 2, 20 * SECOND]);
        assert_eq!(read_after(&mut times, PAUSE, "x\n1971-01-01T00:00:21Z d"), [20 * SECOND + 1, 21 * SECOND]);
    }

    #[test]
    fn lag_of_a_followed_pipe_is_reported_once() {
        let mut times = OwnTimes::new(TimeZone::UTC.into());
        let notices = [PAUSE, Duration::ZERO, PAUSE, PAUSE].map(|idle| {
            read_after(&mut times, idle, "1971-01-01T00:00:05Z a");
            times.check_lag_of_pipe();
            times.take_notice()
        });

        assert_eq!(notices.map(|text| text.is_some_and(|text| text.contains("behind"))), [false, false, true, false]);
    }

    #[test]
    fn alternating_seconds_are_numbered_across_inputs() {
        let text: String = (10..30).map(|second| format!("1971-01-01T00:00:{second}Z a\n")).collect();
        let mut times = OwnTimes::new(TimeZone::UTC.into());
        let expected = |number: i64| (10..30).map(move |second| second * SECOND + number);

        assert_eq!(read(&mut times, &text.repeat(2)), Vec::from_iter(expected(0).chain(expected(1))));
        assert_eq!(read(&mut times, &text), Vec::from_iter(expected(2)));
    }

    #[test]
    fn records_of_several_lines_have_their_own_time() {
        let record = |second| format!("{{\n  \"time\": \"1971-01-01T00:00:0{second}Z\"\n}}\n");
        let text = [5, 9, 9].map(record).concat();
        let mut joiner = Joiner::new(Multiline::StackTraces, 1000).with_own_times(Some(TimeZone::UTC.into()));
        let mut entries = Vec::new();
        for (line, time) in text.lines().zip(read(&mut OwnTimes::new(TimeZone::UTC.into()), &text)) {
            joiner.push(Timestamp(BASE + time), line.to_owned().into(), &mut entries);
        }
        entries.extend(joiner.take());

        assert_eq!(Vec::from_iter(entries.iter().map(|entry| (entry.time.0 - BASE) / SECOND)), [5, 9, 9]);
        assert!(entries[1].time < entries[2].time);
    }

    #[test]
    fn times_ahead_are_replaced_and_reported_once() {
        let ahead = jiff::Timestamp::now() + Duration::from_hours(2);
        let text = format!("1971-01-01T00:00:05Z a\n2150-01-01T00:00:00Z b\n{ahead} c\n{ahead} c");
        let mut times = OwnTimes::new(TimeZone::UTC.into());

        assert_eq!(read(&mut times, &text), [5 * SECOND, 5 * SECOND + 1, ARRIVAL, ARRIVAL + 1]);
        assert!(times.take_notice().unwrap().contains("--input-zone"));
        assert_eq!(times.take_notice(), None);
    }
}
