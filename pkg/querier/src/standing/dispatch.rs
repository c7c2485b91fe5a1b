//! The way of new lines to the aggregations that select their streams.
//!
//! Invariants:
//! * Each line reaches each such aggregation once, however many reads have returned it.
//! * The cache has at most [`MAX_STREAMS`] streams. It is cleared when it is full, and every
//!   [`CACHE_LIFETIME`] together with those of the windows, so that ended streams take no memory.

use std::cell::OnceCell;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use smallvec::SmallVec;
use tailwater_model::{Category, LabelPair, Labels, Timestamp};
use tailwater_visibility::Restriction;
use tailwater_wire::log::{MatchedBatch, MatchedLine};
use tokio::time::Instant;

use super::aggregation::{AggregationId, Aggregations};
use super::deletes::DeleteWatch;
use super::feed::Context;
use super::logs::NewLines;
use super::newest::KeptLine;
use super::repeats::{Novelty, Repeats};

/// Maximum number of cached streams.
const MAX_STREAMS: usize = 1 << 16;

/// Typical memory of a cached stream, in bytes.
const STREAM_BYTES: usize = 384;

/// Time after which the caches of streams are cleared.
const CACHE_LIFETIME: Duration = Duration::from_secs(600);

/// A line as it is stored.
pub(super) struct Line<'a> {
    pub(super) matched: &'a MatchedLine,
    pub(super) text: &'a [u8],
    pub(super) metadata: SmallVec<(&'a str, &'a str), 2>,
    pub(super) novelty: Novelty,
    pub(super) may_be_deleted: bool,
    /// All aggregations that keep the line share this copy.
    pub(super) copy: OnceCell<Arc<KeptLine>>,
}

struct CachedStream {
    /// Runners recognize a stream by the address of its labels.
    labels: Labels,
    /// `None` after aggregations have been added.
    aggregations: Option<Vec<AggregationId>>,
}

/// See the module documentation.
pub(super) struct Dispatcher {
    streams: HashMap<u64, CachedStream>,
    cleared_at: Instant,
    repeats: Repeats,
}

impl Dispatcher {
    /// Creates a dispatcher that has seen no line accepted before `since`.
    pub(super) fn new(since: Timestamp) -> Self {
        Self { streams: HashMap::new(), cleared_at: Instant::now(), repeats: Repeats::new(since) }
    }

    /// Records that lines accepted before `now` were missed.
    pub(super) fn on_missed_lines(&mut self, now: Timestamp) {
        self.repeats = Repeats::new(now);
    }

    pub(super) fn on_new_aggregations(&mut self) {
        for stream in self.streams.values_mut() {
            stream.aggregations = None;
        }
    }

    /// Estimates the memory in bytes.
    pub(super) fn memory(&self) -> usize {
        self.streams.len() * STREAM_BYTES + self.repeats.memory()
    }

    pub(super) fn dispatch(
        &mut self,
        context: &Context,
        new: &NewLines,
        deletes: &DeleteWatch,
        aggregations: &mut Aggregations,
    ) {
        // A push has few lines of each stream. Sorted, a runner gets many lines in a row.
        let mut found = Vec::new();
        for batch in &new.batches {
            let wanted = batch.lines.iter().filter(|line| line.seq <= new.through);
            found.extend(wanted.map(|line| (line.stream_hash, batch, line)));
        }
        if new.batches.len() > 1 {
            found.sort_by_key(|(_, _, line)| (line.seq, line.index));
            found.dedup_by_key(|(_, _, line)| (line.seq, line.index));
        }
        found.sort_by_key(|(stream, _, _)| *stream);

        let mut lines: Vec<_> = found.into_iter().map(|(_, batch, line)| stored_line(batch, line)).collect();
        self.repeats.classify(new.log, &mut lines, context.standing().memory.fingerprint_bytes());
        context.metrics().lines.inc_by(lines.len() as u64);

        // Different lines may look the same after their redaction.
        let is_redacted = context.views.restriction().map(AsRef::as_ref).is_some_and(Restriction::is_opaque);
        for line in lines.iter_mut().filter(|line| line.novelty == Novelty::Repeat) {
            if is_redacted {
                line.novelty = Novelty::Doubtful;
            } else {
                context.metrics().repeated_lines.inc();
            }
        }

        for run in lines.chunk_by_mut(|a, b| a.matched.stream_hash == b.matched.stream_hash) {
            self.limit_caches(context, aggregations);
            let first = run[0].matched;
            let stream = self.streams.entry(first.stream_hash).or_insert_with(|| {
                let labels = Labels::from_sorted(first.labels.in_category(Category::Stream).map(as_strs));
                CachedStream { labels, aggregations: None }
            });

            deletes.doubt_lines(&stream.labels, run);
            for id in stream.aggregations.get_or_insert_with(|| aggregations.selecting(&stream.labels)) {
                if let Some(aggregation) = aggregations.get_mut(*id) {
                    aggregation.add_lines(&stream.labels, run);
                }
            }
        }
    }

    fn limit_caches(&mut self, context: &Context, aggregations: &mut Aggregations) {
        let is_full = self.streams.len() >= MAX_STREAMS;
        if !is_full && self.cleared_at.elapsed() < CACHE_LIFETIME {
            return;
        }

        context.metrics().stream_evictions.inc_by(is_full.into());
        self.streams = HashMap::new();
        self.cleared_at = Instant::now();
        for aggregation in aggregations.iter_mut() {
            aggregation.clear_caches();
        }
    }
}

fn stored_line<'a>(batch: &'a MatchedBatch, matched: &'a MatchedLine) -> Line<'a> {
    let start = matched.offset as usize;
    let text = batch.text.get(start..start + matched.len as usize).unwrap_or_default();
    let metadata = matched.labels.pairs().iter().filter(|pair| pair.category != Category::Stream).map(as_strs);
    Line {
        matched,
        text,
        metadata: metadata.collect(),
        novelty: Novelty::New,
        may_be_deleted: false,
        copy: OnceCell::new(),
    }
}

fn as_strs(pair: &LabelPair) -> (&str, &str) {
    (&pair.name, &pair.value)
}
