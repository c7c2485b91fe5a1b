//! Evaluation of a log query over entries.

use std::sync::Arc;

use tailwater_logql::LogQuery;
use tailwater_logql::pipeline::{MatchedLine, Runner};
use tailwater_model::Timestamp;
use tailwater_visibility::View;
use tailwater_wire::log::BackfillSpan;
use tailwater_wire::push::EntrySpan;

use super::view::{ScanView, ViewFilter};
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
    view: Option<Box<ViewFilter>>,
}

impl Evaluator {
    /// Creates an evaluator of stored entries. With `detect_level`, entries without
    /// `detected_level` get one.
    #[must_use]
    pub fn new(view: &View, query: Arc<LogQuery>, detect_level: bool) -> Self {
        let view = ScanView::of_lines(view.restriction()).map(|view| Box::new(ViewFilter::new(view)));
        Self { view, ..Self::without_view(query, detect_level) }
    }

    /// Creates an evaluator of entries to which the view has been applied, or for the store itself.
    pub(crate) fn without_view(query: Arc<LogQuery>, detect_level: bool) -> Self {
        Self { query, detect_level, runner: None, stream_matches: ByStream::default(), view: None }
    }

    /// Returns true if the query selects the stream of the run.
    pub fn selects(&mut self, run: &Run) -> bool {
        if let Some(matches) = self.stream_matches.get(&run.stream.id) {
            return *matches;
        }
        if self.stream_matches.len() >= MAX_CACHED_STREAMS {
            self.stream_matches.clear();
        }
        let stream = self.view.as_mut().map_or(Some(&run.stream), |view| view.stream(&run.stream));
        let matches = stream.is_some_and(|stream| self.query.matchers().matches(&stream.labels));
        self.stream_matches.insert(run.stream.id, matches);
        matches
    }

    /// Returns the hash of the visible labels of a selected run.
    pub fn stream_hash(&mut self, run: &Run) -> u64 {
        self.view.as_mut().and_then(|view| view.stream(&run.stream)).unwrap_or(&run.stream).hash
    }

    /// Returns the span of a selected run of backfill.
    pub fn backfill_span(&mut self, run: &Run) -> BackfillSpan {
        let stream = self.view.as_mut().and_then(|view| view.stream(&run.stream)).unwrap_or(&run.stream);
        BackfillSpan { stream: Some(stream.labels.clone()), first: Timestamp(run.min), last: Timestamp(run.max) }
    }

    /// Returns false if no line can pass the pipeline.
    #[must_use]
    pub fn may_match(&self, entries: &Entries) -> bool {
        entries.lines() < MIN_LINES_FOR_PREFILTER
            || self.view.as_ref().is_some_and(|view| view.is_opaque())
            || self.query.may_match(entries.body())
    }

    /// Runs the pipeline on one line of a selected run.
    pub fn run<'a>(&'a mut self, run: &Run, entries: &'a Entries, entry: &EntrySpan) -> Option<MatchedLine<'a>> {
        let runner = self.runner.get_or_insert_with(|| self.query.runner(self.detect_level));
        let timestamp = Timestamp(entry.timestamp);
        if let Some(view) = &mut self.view {
            runner.set_stream(&view.stream(&run.stream)?.labels);
            let visible = view.entry(&run.stream, entries, entry)?;
            return runner.run(timestamp, visible.line, &visible.metadata);
        }
        runner.set_stream(&run.stream.labels);
        if entry.metadata_len == 0 {
            runner.run(timestamp, entries.line(entry), &[])
        } else {
            runner.run(timestamp, entries.line(entry), &entries.metadata(entry))
        }
    }
}
