//! Matching lines of a range of a log, read from blocks in log order.
//!
//! Blocks are sorted by stream and time. All pages with batches of the range are therefore scanned,
//! and only the first matches are kept. A caller that goes on should ask for about as many batches
//! as it can take, or it fetches the later ones again and again.
//!
//! Invariants:
//! * The response ends with the batch that reaches the requested bytes or [`line_limit`], or with
//!   the range. It depends on the stored entries, not on their distribution over blocks.
//! * Backfill is left out and reported, as in the log. The report may include later batches.
//! * Memory: about twice the requested bytes, one batch, and the fetches of [`PageScheduler`].
//! * Corrupt and missing blocks are named, because clients would take their lines for ones that do
//!   not match. The readable lines are returned.

use std::ops::ControlFlow;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use tailwater_logql::columnar::Planner;
use tailwater_model::{LogId, Seq, SeqRange, Timestamp};
use tailwater_wire::log::{BackfillSpan, LogError, MatchedBatch, MatchedLine, ReadChunk, ReadRequest, SkippedBackfill};

use super::page_scheduler::{PageScheduler, ScanPlan, Visit};
use super::predicates::LinePredicate;
use super::queue::ScanOrder;
use super::view::ScanView;
use super::{Cancel, Evaluator, Unit};
use crate::catalog::BatchRange;
use crate::deletes::Deletion;
use crate::entries::{Entries, Run};
use crate::group::ColumnQuery;

/// Maximum size of the lines in a response, in bytes.
const MAX_CHUNK_BYTES: usize = 64 << 20;

/// Minimum of the line limit of a response.
const MIN_LINE_LIMIT: usize = 1000;

/// Bytes of the requested size per line of the line limit.
const BYTES_PER_LINE: usize = 64;

/// Bytes beyond twice the requested size that are collected before truncation. Tests use few.
const TRUNCATE_MARGIN: usize = if cfg!(test) { 16 } else { 256 << 10 };

const ALL_TIMES: (i64, i64) = (i64::MIN, i64::MAX);

/// Function that creates the unit of a block for a range of batches.
pub(crate) type UnitBuilder<'a> = Box<dyn Fn(SeqRange) -> Unit + 'a>;

/// Range of a log to read, and the blocks that contain it.
pub(crate) struct RangeRead<'a> {
    pub(crate) log: LogId,
    /// Batches to read.
    pub(crate) range: SeqRange,
    /// Blocks that may overlap the range, each with its first batch of the log, sorted by that
    /// batch.
    pub(crate) blocks: Vec<(Seq, UnitBuilder<'a>)>,
    pub(crate) deletions: Arc<[Deletion]>,
}

/// Matching lines found so far.
struct MatchedLines {
    lines: Vec<(MatchedLine, Box<[u8]>)>,
    bytes: usize,
    byte_limit: usize,
    line_limit: usize,
    /// Last batch that can be part of the response.
    through: Seq,
    backfill: SkippedBackfill,
}

/// Returns the maximum number of lines in a response of `bytes` bytes.
fn line_limit(bytes: usize) -> usize {
    MIN_LINE_LIMIT.max(bytes / BYTES_PER_LINE)
}

/// Reads the matching lines of a range. Also returns the indexes of the corrupt or missing blocks
/// that may have had some of them. Blocks the thread.
///
/// # Errors
/// [`LogError::Unavailable`]: the object store is unavailable.
pub(crate) fn read(
    range_read: RangeRead<'_>,
    request: &ReadRequest,
    cancel: &Cancel,
) -> Result<(ReadChunk, Vec<usize>), LogError> {
    let RangeRead { log, range, blocks, deletions } = range_read;
    let byte_limit = request.max_bytes.clamp(1, MAX_CHUNK_BYTES);
    let mut found = MatchedLines {
        lines: Vec::new(),
        bytes: 0,
        byte_limit,
        line_limit: line_limit(byte_limit),
        through: range.through,
        backfill: SkippedBackfill::default(),
    };
    let mut evaluator = Evaluator::without_view(Arc::clone(&request.query), request.detect_level);
    let mut query = ColumnQuery::new(Planner::of_logs(&request.query, request.detect_level));
    let mut damaged = Vec::new();
    for (index, (first, unit)) in blocks.into_iter().enumerate() {
        if first > found.through || cancel.is_set() {
            break;
        }
        let plan = ScanPlan {
            order: ScanOrder::Any,
            predicate: Arc::new(LinePredicate {
                query: Arc::clone(&request.query),
                detect_level: request.detect_level,
                times: ALL_TIMES,
            }),
            deletions: Arc::clone(&deletions),
            detect_level: request.detect_level,
            view: ScanView::of_lines(request.view.restriction()),
            log,
        };
        let scheduler = PageScheduler::new([unit(SeqRange { through: found.through, ..range })], plan, cancel);
        scheduler.run(&|_| false, &mut |visit| match visit {
            Visit::Entries(entries) => found.add_entries(entries, &mut evaluator),
            Visit::Group(group) if found.ends_before(&group.reader.info.logs, log) => ControlFlow::Continue(()),
            Visit::Group(group) => group.attempt(|group| {
                let mut add = |entries: &Entries| found.add_entries(entries, &mut evaluator);
                group.visit_candidates(Some(&mut query), ALL_TIMES, &mut add)
            }),
            _ => ControlFlow::Continue(()),
        });

        let (_, warnings) = scheduler.finish()?;
        if !warnings.is_empty() {
            damaged.push((index, first));
        }
    }

    let chunk = found.into_chunk();
    damaged.retain(|(_, first)| *first <= chunk.through);
    Ok((chunk, damaged.into_iter().map(|(index, _)| index).collect()))
}

impl MatchedLines {
    /// Returns true if no batch of a log in these ranges can be part of the response.
    fn ends_before(&self, batches: &[BatchRange], log: LogId) -> bool {
        batches.iter().any(|batches| batches.log == log && batches.first > self.through)
    }

    fn add_entries(&mut self, entries: &Entries, evaluator: &mut Evaluator) -> ControlFlow<()> {
        if evaluator.may_match(entries) {
            for run in &entries.runs {
                if evaluator.selects(run) {
                    self.add_run(entries, run, evaluator);
                }
            }
        }
        ControlFlow::Continue(())
    }

    fn add_run(&mut self, entries: &Entries, run: &Run, evaluator: &mut Evaluator) {
        let mut has_backfill = false;
        for (entry, number) in entries.entries(run).iter().zip(run.first..) {
            let position = entries.position(number);
            if position.seq > self.through {
                continue;
            }
            if position.is_backfill() {
                let time = Timestamp(entry.timestamp);
                // The span need only cover the matches, so one of them is enough.
                has_backfill = has_backfill || evaluator.run(run, entries, entry).is_some();
                if has_backfill {
                    self.backfill.add(BackfillSpan { first: time, last: time, ..evaluator.backfill_span(run) });
                }
                continue;
            }
            let Some(hit) = evaluator.run(run, entries, entry) else { continue };
            self.bytes += hit.line.len();
            let matched = MatchedLine {
                timestamp: Timestamp(entry.timestamp),
                accepted_at: position.accepted_at,
                seq: position.seq,
                index: position.index,
                offset: 0,
                len: u32::try_from(hit.line.len()).unwrap_or(u32::MAX),
                labels: hit.labels,
                stream_hash: run.stream.hash,
            };
            self.lines.push((matched, hit.line.into()));
            let much = self.bytes > self.byte_limit.saturating_mul(2).saturating_add(TRUNCATE_MARGIN);
            if much || self.lines.len() > self.line_limit.saturating_mul(2) {
                self.truncate();
            }
        }
    }

    /// Sorts the lines and removes those after the batch that reaches a limit.
    fn truncate(&mut self) {
        self.lines.sort_unstable_by_key(|(line, _)| (line.seq, line.index));
        let (mut bytes, mut kept) = (0, 0);
        for (line, text) in &self.lines {
            if line.seq > self.through {
                break;
            }
            bytes += text.len();
            kept += 1;
            if bytes >= self.byte_limit || kept >= self.line_limit {
                self.through = line.seq;
            }
        }
        self.lines.truncate(kept);
        self.bytes = bytes;
    }

    fn into_chunk(mut self) -> ReadChunk {
        self.truncate();
        let mut text = BytesMut::with_capacity(self.bytes);
        let lines = self.lines.into_iter().map(|(line, line_text)| {
            let offset = u32::try_from(text.len()).unwrap_or(u32::MAX);
            text.extend_from_slice(&line_text);
            MatchedLine { offset, ..line }
        });
        let lines: Vec<_> = lines.collect();
        let watermark = lines.last().map_or(Timestamp::MIN, |line| line.accepted_at);
        let through = self.through;
        let text: Bytes = text.freeze();
        ReadChunk {
            through,
            gap: None,
            batch: MatchedBatch { through, watermark, text, lines },
            backfill: self.backfill,
        }
    }
}
