//! The counts per source and level that an agent reports without sending lines, and the labels that
//! its server has told it to use.

use std::collections::{BTreeMap, HashMap};

use parking_lot::Mutex;
use tailwater_model::Labels;
use tailwater_sessions::COUNTED_LEVELS;
use tailwater_sessions::protocol::{FromAgent, LabelMap, Queue};

/// Bytes, then lines by [`COUNTED_LEVELS`].
pub(crate) type Totals = [u64; 1 + COUNTED_LEVELS.len()];

/// Most sources until a server names its limit.
const DEFAULT_MAX_SOURCES: usize = 1000;

/// The name of the last source, which counts all further ones.
const OTHER: &str = "other";

const MAX_NAME_BYTES: usize = 255;

/// Most bytes of the counts in a report. 15 reports an hour then stay below 8 KB on the wire.
const MAX_REPORT_BYTES: usize = 300;

/// Most names in one message, which the server limits to 64 KiB.
const MAX_NAMES: usize = 32;

#[derive(Default)]
struct Source {
    name: String,
    totals: Totals,
    /// The totals in its last report.
    reported: Totals,
    /// The number of that report.
    reported_in: u64,
    /// True if the server may believe a rate other than 0.
    has_rate: bool,
}

#[derive(Default)]
struct State {
    sources: Vec<Source>,
    by_name: HashMap<String, usize>,
    max_sources: Option<usize>,
    /// Number of sources that the present connection knows.
    announced: usize,
    reports: u64,
    labels: LabelMap,
    numbers_lines: bool,
    /// The queue in the last report of this connection.
    queue: Option<Queue>,
}

/// The counts that the encoder adds to and the link reports.
#[derive(Default)]
pub struct Tally(Mutex<State>);

impl Tally {
    pub(crate) fn add(&self, name: &str, totals: &Totals) {
        let state = &mut *self.0.lock();
        let index = state.index_of(&name[..name.floor_char_boundary(MAX_NAME_BYTES)]);
        for (sum, more) in state.sources[index].totals.iter_mut().zip(totals) {
            *sum += more;
        }
    }

    /// The labels of a stream as the server stores them.
    pub(crate) fn stored_labels(&self, labels: &Labels) -> Labels {
        let set = &self.0.lock().labels;
        let kept = labels.iter().filter(|(name, _)| !set.contains_key(*name));
        let all = kept.chain(set.iter().map(|(name, value)| (name.as_str(), value.as_str())));
        Labels::from_pairs(all.map(|(name, value)| (name.into(), value.into())).collect())
    }

    /// Returns true if lines are sent with their numbers. Otherwise each line of a file would be a
    /// series of its own in metric queries, so only sessions get them.
    pub(crate) fn numbers_lines(&self) -> bool {
        self.0.lock().numbers_lines
    }

    pub(crate) fn set_numbers_lines(&self, numbers_lines: bool) {
        self.0.lock().numbers_lines = numbers_lines;
    }

    /// Takes the labels and the limit of sources of a `welcome`. A limit of 0 is unknown.
    pub(crate) fn on_welcome(&self, labels: LabelMap, max_sources: usize) {
        let state = &mut *self.0.lock();
        state.labels = labels;
        state.max_sources = (max_sources > 0).then_some(max_sources);
    }

    /// Begins a connection, whose server may know nothing. Returns the sources for its `hello`.
    pub(crate) fn on_connect(&self) -> Vec<String> {
        let state = &mut *self.0.lock();
        for source in &mut state.sources {
            source.has_rate = true;
        }

        state.announced = 0;
        state.queue = None;
        state.take_names()
    }

    /// Returns the messages of a report. Without `even_empty` there are none if nothing has
    /// changed.
    pub(crate) fn report(&self, queue: Queue, even_empty: bool) -> Vec<FromAgent> {
        let state = &mut *self.0.lock();
        let mut messages = Vec::new();
        while state.announced < state.sources.len() {
            messages.push(FromAgent::Sources { add: state.take_names() });
        }

        state.reports += 1;
        let counts = state.take_counts();
        if state.queue.replace(queue) != Some(queue) || even_empty || !counts.is_empty() {
            messages.push(FromAgent::Counts { seq: state.reports, n: counts, q: Some(queue) });
        }
        messages
    }
}

impl State {
    /// Finds or adds a source.
    fn index_of(&mut self, name: &str) -> usize {
        let has_room = self.sources.len() + 1 < self.max_sources.unwrap_or(DEFAULT_MAX_SOURCES);
        let name = if has_room || self.by_name.contains_key(name) { name } else { OTHER };
        if let Some(index) = self.by_name.get(name) {
            return *index;
        }

        let index = self.sources.len();
        self.by_name.insert(name.to_owned(), index);
        self.sources.push(Source { name: name.to_owned(), ..Source::default() });
        index
    }

    fn take_names(&mut self) -> Vec<String> {
        let new_sources = self.sources[self.announced..].iter().take(MAX_NAMES);
        let names: Vec<_> = new_sources.map(|source| source.name.clone()).collect();
        self.announced += names.len();
        names
    }

    /// The totals that fit into a report, by index. Sources that have waited longest come first.
    fn take_counts(&mut self) -> BTreeMap<String, Vec<u64>> {
        let is_due = |source: &Source| source.has_rate || source.totals != source.reported;
        let mut due: Vec<_> = self.sources.iter_mut().enumerate().filter(|(_, source)| is_due(source)).collect();
        due.sort_by_key(|(_, source)| source.reported_in);

        let mut counts = BTreeMap::new();
        let mut bytes = 0;
        for (index, source) in due {
            // Zeros at the end are left out.
            let length = source.totals.iter().rposition(|total| *total > 0).map_or(0, |last| last + 1);
            let totals = &source.totals[..length];

            // JSON has more punctuation than this text, but no blank after a comma.
            bytes += format!("{index}{totals:?}").len() + 5 - length.min(5);
            if bytes > MAX_REPORT_BYTES && !counts.is_empty() {
                break;
            }
            counts.insert(index.to_string(), totals.to_vec());

            source.has_rate = source.totals != source.reported;
            source.reported = source.totals;
            source.reported_in = self.reports;
        }
        counts
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use tailwater_sessions::protocol::encode;

    use super::*;

    fn reported(tally: &Tally) -> Vec<usize> {
        let report = tally.report(Queue::default(), true).pop().unwrap();
        assert!(encode(&report).len() <= 400);

        let FromAgent::Counts { n, .. } = report else { panic!("{report:?}") };
        n.keys().map(|index| index.parse().unwrap()).collect()
    }

    #[test]
    fn busy_sources_take_turns_in_small_reports() {
        let tally = Tally::default();
        let mut seen = BTreeSet::new();

        for _ in 0..4 {
            for source in 0..20 {
                tally.add(&source.to_string(), &[900_000_000, 1000, 50_000, 7_000_000, 900, 30, 1]);
            }
            seen.extend(reported(&tally));
        }

        assert_eq!(seen.len(), 20);
    }

    #[test]
    fn a_source_that_falls_silent_is_reported_once_more() {
        let tally = Tally::default();
        tally.on_welcome(LabelMap::new(), 2);
        for name in ["a", "b", "c"] {
            tally.add(name, &[1, 1, 0, 0, 0, 0, 0]);
        }

        assert_eq!(tally.on_connect(), ["a", OTHER]);
        assert_eq!(reported(&tally), [0, 1]);
        assert_eq!(reported(&tally), [0, 1]);
        assert!(reported(&tally).is_empty());
    }
}
