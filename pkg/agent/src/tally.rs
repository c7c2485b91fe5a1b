//! What an agent tells its server without sending lines: counts per source and level. Also the
//! labels that the server has told it to use.

use std::collections::{BTreeMap, HashMap};

use parking_lot::Mutex;
use tailwater_model::Labels;
use tailwater_sessions::Level;
use tailwater_sessions::protocol::{FromAgent, LabelMap};

/// Bytes, then lines by [`Level::COUNTED`].
pub(crate) type Totals = [u64; 1 + Level::COUNTED.len()];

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
    /// The totals in the last report, and the number of that report.
    reported: (Totals, u64),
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
}

/// See the module documentation.
#[derive(Default)]
pub struct Tally(Mutex<State>);

impl Tally {
    pub(crate) fn add(&self, name: &str, totals: &Totals) {
        let state = &mut *self.0.lock();
        let name = &name[..name.floor_char_boundary(MAX_NAME_BYTES)];
        let has_room = state.sources.len() + 1 < state.max_sources.unwrap_or(DEFAULT_MAX_SOURCES);
        let name = if has_room || state.by_name.contains_key(name) { name } else { OTHER };
        let index = state.by_name.get(name).copied().unwrap_or_else(|| {
            state.by_name.insert(name.to_owned(), state.sources.len());
            state.sources.push(Source { name: name.to_owned(), ..Source::default() });
            state.sources.len() - 1
        });
        state.sources[index].totals.iter_mut().zip(totals).for_each(|(sum, more)| *sum += more);
    }

    /// The labels of a stream as the server stores them.
    pub(crate) fn stored_labels(&self, labels: &Labels) -> Labels {
        let set = &self.0.lock().labels;
        let kept = labels.iter().filter(|(name, _)| !set.contains_key(*name));
        let all = kept.chain(set.iter().map(|(name, value)| (name.as_str(), value.as_str())));
        Labels::from_pairs(all.map(|(name, value)| (name.into(), value.into())).collect())
    }

    /// Takes the labels and the limit of sources of a `welcome`. A limit of 0 is unknown.
    pub fn on_welcome(&self, labels: LabelMap, max_sources: usize) {
        let state = &mut *self.0.lock();
        (state.labels, state.max_sources) = (labels, Some(max_sources).filter(|max| *max > 0));
    }

    /// Begins a connection, whose server may know nothing. Returns the sources for its `hello`.
    pub fn on_connect(&self) -> Vec<String> {
        let state = &mut *self.0.lock();
        state.sources.iter_mut().for_each(|source| source.has_rate = true);
        state.announced = 0;
        state.take_names()
    }

    /// Returns the messages of a report. Without `even_empty` there are none if nothing has
    /// changed.
    pub fn report(&self, even_empty: bool) -> Vec<FromAgent> {
        let state = &mut *self.0.lock();
        let names = std::iter::repeat_with(|| state.take_names()).take_while(|names| !names.is_empty());
        let mut messages: Vec<_> = names.map(|add| FromAgent::Sources { add }).collect();
        state.reports += 1;
        let due = state.sources.iter_mut().enumerate().filter(|(_, s)| s.has_rate || s.totals != s.reported.0);
        let mut due: Vec<_> = due.collect();
        due.sort_by_key(|(_, source)| source.reported.1);
        let (mut n, mut bytes) = (BTreeMap::new(), 0);
        for (index, source) in due {
            let totals =
                &source.totals[..source.totals.iter().rposition(|total| *total > 0).map_or(0, |last| last + 1)];
            bytes += format!("{index}{totals:?}").len() + 5 - totals.len().min(5);
            if bytes > MAX_REPORT_BYTES && !n.is_empty() {
                break;
            }
            n.insert(index.to_string(), totals.to_vec());
            (source.has_rate, source.reported) = (source.totals != source.reported.0, (source.totals, state.reports));
        }
        messages.extend((even_empty || !n.is_empty()).then_some(FromAgent::Counts { seq: state.reports, n }));
        messages
    }
}

impl State {
    fn take_names(&mut self) -> Vec<String> {
        let names: Vec<_> = self.sources[self.announced..].iter().take(MAX_NAMES).map(|s| s.name.clone()).collect();
        self.announced += names.len();
        names
    }
}

#[cfg(test)]
mod tests {
    use tailwater_sessions::protocol::encode;

    use super::*;

    fn reported(tally: &Tally) -> Vec<usize> {
        let report = tally.report(true).pop().unwrap();
        assert!(encode(&report).len() <= 400);
        let FromAgent::Counts { n, .. } = report else { panic!("{report:?}") };
        n.keys().map(|index| index.parse().unwrap()).collect()
    }

    #[test]
    fn busy_sources_take_turns_in_small_reports() {
        let (tally, mut seen) = (Tally::default(), std::collections::BTreeSet::new());
        for _ in 0..4 {
            (0..20)
                .for_each(|source| tally.add(&source.to_string(), &[900_000_000, 1000, 50_000, 7_000_000, 900, 30, 1]));
            seen.extend(reported(&tally));
        }
        assert_eq!(seen.len(), 20);
    }

    #[test]
    fn a_source_that_falls_silent_is_reported_once_more() {
        let tally = Tally::default();
        tally.on_welcome(LabelMap::new(), 2);
        ["a", "b", "c"].iter().for_each(|name| tally.add(name, &[1, 1, 0, 0, 0, 0, 0]));
        assert_eq!(tally.on_connect(), ["a", OTHER]);
        assert_eq!([reported(&tally), reported(&tally), reported(&tally)], [vec![0, 1], vec![0, 1], vec![]]);
    }
}
