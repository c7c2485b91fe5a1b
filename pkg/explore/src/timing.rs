//! The order and the pauses of a request's lines, some of which name only whole seconds.
//!
//! Invariant: a line with a whole second was written at any time within it. So it never stands
//! before a precise line of that second, and its rounding makes no pause.

use std::collections::HashSet;
use std::time::Duration;

use tailwater_client::response::LogEntry;
use tailwater_model::{Category, Timestamp};

use crate::steps::{SECOND, round_down};

/// Senders number the lines of one whole second in nanoseconds.
const NUMBERING: Duration = Duration::from_micros(100);

/// Returns true if a time has no fraction of its own.
pub fn is_whole_second(time: Timestamp) -> bool {
    time.since(round_down(time, SECOND)) < NUMBERING
}

/// The time without a line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Pause {
    /// The time of the line that ends it.
    pub end: Timestamp,
    /// Its length.
    pub length: Duration,
}

/// Knowledge of the times of a request's lines.
#[derive(Default)]
pub struct Timing {
    /// The streams that have a line with a fraction. Their whole seconds are chance.
    precise_streams: HashSet<String>,
    /// The time from which the request has certainly lasted.
    pub start: Option<Timestamp>,
    /// The time for which it has certainly lasted.
    pub length: Duration,
    /// The longest pause that rounding does not explain.
    pub longest_pause: Option<Pause>,
}

impl Timing {
    /// Judges entries that are sorted by time, and moves whole seconds behind their precise lines.
    pub fn arrange(entries: &mut [LogEntry]) -> Self {
        let with_fraction = entries.iter().filter(|entry| !is_whole_second(entry.timestamp));
        let mut timing = Self { precise_streams: with_fraction.map(stream_of).collect(), ..Self::default() };
        entries.sort_by_cached_key(|entry| (round_down(entry.timestamp, SECOND), timing.is_coarse(entry)));

        let rounding = if timing.precise_streams.is_empty() { Duration::ZERO } else { SECOND };
        let Some(first) = entries.first() else { return timing };
        let start = if timing.is_coarse(first) { first.timestamp.saturating_add(rounding) } else { first.timestamp };
        timing.start = Some(start);
        timing.length = entries.iter().map(|entry| entry.timestamp.since(start)).max().unwrap_or_default();

        let pauses = entries.windows(2).filter_map(|pair| {
            let length = pair[1].timestamp.since(pair[0].timestamp);
            let may_be_rounding = length < 2 * SECOND && pair.iter().any(|entry| timing.is_coarse(entry));
            (!may_be_rounding).then_some(Pause { end: pair[1].timestamp, length })
        });
        timing.longest_pause = pauses.max_by_key(|pause| pause.length);
        timing
    }

    /// Returns true if only the second of an entry is known.
    pub fn is_coarse(&self, entry: &LogEntry) -> bool {
        is_whole_second(entry.timestamp) && !self.precise_streams.contains(&stream_of(entry))
    }
}

fn stream_of(entry: &LogEntry) -> String {
    entry.labels.in_category(Category::Stream).flat_map(|pair| [&*pair.name, "\0", &*pair.value, "\0"]).collect()
}

#[cfg(test)]
mod tests {
    use tailwater_model::{LabelPair, LabelSet};

    use super::*;

    fn entry(app: &str, milliseconds: i64) -> LogEntry {
        let label = LabelPair { name: "app".into(), value: app.into(), category: Category::Stream };
        let timestamp = Timestamp(milliseconds * 1_000_000);
        LogEntry { timestamp, line: app.to_owned(), labels: LabelSet::from_pairs(vec![label]) }
    }

    #[test]
    fn whole_second_is_neither_first_nor_a_pause() {
        let mut entries = [entry("nginx", 5000), entry("api", 5208), entry("db", 5213), entry("api", 5233)];
        let timing = Timing::arrange(&mut entries);

        assert_eq!(entries.map(|entry| entry.line), ["api", "db", "api", "nginx"]);
        assert_eq!(timing.length, Duration::from_millis(25));
        assert_eq!(timing.longest_pause.unwrap().length, Duration::from_millis(20));
    }

    #[test]
    fn precise_stream_may_hit_a_whole_second() {
        let mut entries = [entry("api", 5000), entry("api", 5208)];
        assert_eq!(Timing::arrange(&mut entries).length, Duration::from_millis(208));
    }
}
