//! Evaluation of a log query over entries.

use std::sync::Arc;

use tailwater_logql::LogQuery;
use tailwater_logql::pipeline::{MatchedLine, Runner};
use tailwater_model::{Labels, Timestamp};
use tailwater_wire::push::EntrySpan;

use crate::ByStream;
use crate::entries::{Entries, Run};

/// Maximum number of streams whose match is cached.
const MAX_CACHED_STREAMS: usize = 1 << 16;

/// Minimum number of lines for which the literals of the query are searched in the whole body
/// first.
const MIN_LINES_FOR_PREFILTER: u64 = 8;

/// Log query with its runner and a cache of matching streams. The runner is created on first use.
#[derive(Debug)]
pub struct Evaluator {
    query: Arc<LogQuery>,
    detect_level: bool,
    runner: Option<Runner>,
    stream_matches: ByStream<bool>,
}

impl Evaluator {
    /// Creates an evaluator. With `detect_level`, entries without `detected_level` get one.
    #[must_use]
    pub fn new(query: Arc<LogQuery>, detect_level: bool) -> Self {
        Self { query, detect_level, runner: None, stream_matches: ByStream::default() }
    }

    /// Returns true if the query selects the stream of the run.
    pub fn selects(&mut self, run: &Run) -> bool {
        if let Some(matches) = self.stream_matches.get(&run.stream.id) {
            return *matches;
        }
        if self.stream_matches.len() >= MAX_CACHED_STREAMS {
            self.stream_matches.clear();
        }
        let matches = self.query.matchers().matches(&run.stream.labels);
        self.stream_matches.insert(run.stream.id, matches);
        matches
    }

    /// Returns false if no line can pass the pipeline.
    #[must_use]
    pub fn may_match(&self, entries: &Entries) -> bool {
        entries.lines() < MIN_LINES_FOR_PREFILTER || self.query.may_match(entries.body())
    }

    /// Runs the pipeline on one line.
    pub fn run<'a>(&'a mut self, stream: &Labels, entries: &'a Entries, entry: &EntrySpan) -> Option<MatchedLine<'a>> {
        let runner = self.runner.get_or_insert_with(|| self.query.runner(self.detect_level));
        runner.set_stream(stream);
        let (timestamp, line) = (Timestamp(entry.timestamp), entries.line(entry));
        if entry.metadata_len == 0 {
            runner.run(timestamp, line, &[])
        } else {
            runner.run(timestamp, line, &entries.metadata(entry))
        }
    }
}
