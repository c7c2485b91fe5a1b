//! The newest lines that each series of a window has counted, for alerts to quote.
//!
//! Invariants:
//! * Only lines that have arrived while the window stood are known. Loads bring none.
//! * Lines are kept apart by the first turn that counts them, because a turn is applied after the
//!   window has moved on, and later lines must not displace its own.
//! * They may be forgotten at any time, and go before any window when memory is short.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap};
use std::ops::Range;
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;
use tailwater_logql::LogQuery;
use tailwater_logql::metric::{SampleQuery, SeriesNumber, SlidingWindow};
use tailwater_model::{Labels, Seq, Timestamp};

use super::dispatch::Line;

/// Number of lines that are kept of a series and a turn.
const LINES_PER_TURN: usize = 5;

/// Most turns by which a kept line is ahead of its window, as it is with an offset.
const MAX_TURNS_AHEAD: i64 = 64;

/// Typical memory of a kept line without its text and metadata, in bytes.
const LINE_OVERHEAD: usize = 256;

/// The place of a line among those that a backward query returns, from the last to the first.
type Rank = (Timestamp, Reverse<u64>, Seq, u32);

/// A line as it is stored.
pub(super) struct KeptLine {
    rank: Rank,
    stream: Labels,
    text: Box<[u8]>,
    metadata: Vec<(String, String)>,
}

impl KeptLine {
    fn new(stream: &Labels, line: &Line<'_>) -> Self {
        let metadata = line.metadata.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
        Self { rank: rank_of(line), stream: stream.clone(), text: line.text.into(), metadata }
    }

    fn time(&self) -> Timestamp {
        self.rank.0
    }

    fn memory(&self) -> usize {
        let metadata: usize = self.metadata.iter().map(|(name, value)| name.len() + value.len()).sum();
        LINE_OVERHEAD + self.text.len() + metadata
    }
}

fn rank_of(Line { matched, .. }: &Line<'_>) -> Rank {
    (matched.timestamp, Reverse(matched.stream_hash), matched.seq, matched.index)
}

/// A line that a window has counted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CountedLine {
    /// Time of the line.
    pub timestamp: Timestamp,
    /// See [`tailwater_wire::log::MatchedLine::stream_hash`].
    pub stream_hash: u64,
    /// The line after the pipeline.
    pub text: String,
}

#[derive(Default)]
struct Kept {
    /// Each list is sorted by rank.
    by_series: HashMap<Labels, Vec<Arc<KeptLine>>>,
    memory: usize,
}

/// The newest lines of each series of a range aggregation.
pub struct NewestLines {
    query: Arc<SampleQuery>,
    /// Nanoseconds between turns.
    step: i64,
    pipeline: OnceLock<Option<Arc<LogQuery>>>,
    kept: Mutex<Kept>,
}

impl NewestLines {
    pub(super) fn new(query: &Arc<SampleQuery>, step: i64) -> Self {
        Self { query: Arc::clone(query), step, pipeline: OnceLock::new(), kept: Mutex::default() }
    }

    /// Keeps the newest of some lines of a stream that a window has just counted.
    pub(super) fn add(&self, window: &SlidingWindow, stream: &Labels, counted: &mut [(SeriesNumber, &Line<'_>)]) {
        let Some((_, last)) = window.span() else { return };
        let Kept { by_series, memory } = &mut *self.kept.lock();

        counted.sort_by_key(|(number, _)| *number);
        for run in counted.chunk_by(|a, b| a.0 == b.0) {
            let Some(series) = window.labels(run[0].0) else { continue };
            let lines = by_series.entry(series.clone()).or_default();

            // From the end, so that few lines are copied only to be displaced.
            for (_, line) in run.iter().rev() {
                let turn = self.turns_ahead(line.matched.timestamp, last);
                let start = lines.partition_point(|kept| self.turns_ahead(kept.time(), last) < turn);
                let fifth = lines.get(start + LINES_PER_TURN - 1);
                let is_full = fifth.is_some_and(|kept| self.turns_ahead(kept.time(), last) == turn);
                let place = lines.partition_point(|kept| kept.rank < rank_of(line));
                if turn > MAX_TURNS_AHEAD || (is_full && place == start) {
                    continue;
                }

                let copy = line.copy.get_or_init(|| Arc::new(KeptLine::new(stream, line)));
                *memory += copy.memory();
                lines.insert(place, Arc::clone(copy));
                if is_full {
                    *memory -= lines.remove(start).memory();
                }
            }
        }
    }

    /// Returns 0 for a time that is new in the window which ends at `last`, and -1 for all before.
    fn turns_ahead(&self, time: Timestamp, last: Timestamp) -> i64 {
        let ahead = time.nanos().saturating_sub(last.nanos());
        match ahead {
            _ if ahead <= -self.step => -1,
            ..=0 => 0,
            _ => (ahead - 1) / self.step + 1,
        }
    }

    /// Forgets the lines that neither a window which is about to move nor a later one needs.
    pub(super) fn prune(&self, window: &SlidingWindow) {
        let Some((first, last)) = window.span() else { return };
        let mut kept = self.kept.lock();
        kept.by_series.retain(|_, lines| {
            let expired = lines.partition_point(|line| line.time() < first);
            let displaced = lines.partition_point(|line| line.time() <= last).saturating_sub(LINES_PER_TURN);
            lines.drain(..expired.max(displaced));
            !lines.is_empty()
        });
        kept.memory = kept.by_series.values().flatten().map(|line| line.memory()).sum();
    }

    pub(super) fn clear(&self) {
        *self.kept.lock() = Kept::default();
    }

    pub(super) fn memory(&self) -> usize {
        self.kept.lock().memory
    }

    /// Returns the newest lines in a range for each set of labels, oldest first. They are those of
    /// all series with these labels, where an empty value stands for a missing label.
    #[must_use]
    pub fn find(
        &self,
        wanted: &[&BTreeMap<String, String>],
        range: &Range<Timestamp>,
        detect_level: bool,
    ) -> Vec<Vec<CountedLine>> {
        let pipeline = self
            .pipeline
            .get_or_init(|| LogQuery::compile(&self.query.aggregation().log.without_context()).ok().map(Arc::new));
        let Some(pipeline) = pipeline else { return vec![Vec::new(); wanted.len()] };
        let mut runner = pipeline.runner(detect_level);

        let mut all = Vec::new();
        for mut lines in self.select(wanted, range) {
            lines.sort_by_key(|line| line.rank);
            // A repeated push may not have been recognized.
            lines.dedup_by(|a, b| {
                a.time() == b.time() && a.stream == b.stream && a.text == b.text && a.metadata == b.metadata
            });

            let newest = lines[lines.len().saturating_sub(LINES_PER_TURN)..].iter().filter_map(|line| {
                let (timestamp, Reverse(stream_hash), ..) = line.rank;
                let metadata: Vec<_> =
                    line.metadata.iter().map(|(name, value)| (name.as_str(), value.as_str())).collect();
                runner.set_stream(&line.stream);
                let text = String::from_utf8_lossy(runner.run(timestamp, &line.text, &metadata)?.line).into_owned();
                Some(CountedLine { timestamp, stream_hash, text })
            });
            all.push(newest.collect());
        }
        all
    }

    fn select(&self, wanted: &[&BTreeMap<String, String>], range: &Range<Timestamp>) -> Vec<Vec<Arc<KeptLine>>> {
        // The sets nearly always have the same names, so each series takes one look-up.
        let mut by_names: HashMap<Vec<&str>, HashMap<Vec<&str>, Vec<usize>>> = HashMap::new();
        for (index, labels) in wanted.iter().enumerate() {
            let by_values = by_names.entry(labels.keys().map(String::as_str).collect()).or_default();
            by_values.entry(labels.values().map(String::as_str).collect()).or_default().push(index);
        }

        let mut selected = vec![Vec::new(); wanted.len()];
        for (series, lines) in &self.kept.lock().by_series {
            for (names, by_values) in &by_names {
                let values: Vec<_> = names.iter().map(|name| series.get(name).unwrap_or_default()).collect();
                for index in by_values.get(&values).into_iter().flatten() {
                    selected[*index].extend(lines.iter().filter(|line| range.contains(&line.time())).cloned());
                }
            }
        }
        selected
    }
}
