//! Catch-ups in the order of acceptance, for queries with context or the stage `new`.
//!
//! The batches of a stream may alternate between logs. A line has its true neighbours only if they
//! are read in turn, and not chunk by chunk.
//!
//! Invariant: a chunk is passed on in parts that end with a batch, as if the log had returned
//! these. Positions and resume tokens are therefore those of any catch-up.

use std::collections::VecDeque;

use bytes::Bytes;
use tailwater_model::{Seq, Timestamp};
use tailwater_wire::log::{MatchedBatch, MatchedLine, ReadChunk, SkippedBackfill};
use tokio::time::Instant;

use super::{CatchUp, CatchUpChunk};
use crate::tail::log_access::LogAccess;

/// The rest of a chunk, which waits for earlier lines of other sources.
pub(super) struct HeldChunk {
    /// In log order.
    lines: VecDeque<MatchedLine>,
    text: Bytes,
    through: Seq,
    watermark: Timestamp,
}

impl CatchUp {
    /// Handles a chunk that a source has returned.
    pub(super) fn interleave(
        &mut self,
        logs: &LogAccess,
        index: usize,
        started_at: Instant,
        chunk: ReadChunk,
    ) -> Option<CatchUpChunk> {
        // No other source is read before a range that is partly sent.
        let is_partial = self.sources.get(index)?.resume_after.is_some();
        if !logs.feed.is_filtered_by_sessions() || is_partial || chunk.gap.is_some() || chunk.batch.lines.is_empty() {
            return self.on_chunk(logs, index, started_at, &chunk);
        }

        let MatchedBatch { lines, text, watermark, .. } = chunk.batch;
        let progress = self.sources.get_mut(index)?;
        progress.on_success();
        progress.held = Some(HeldChunk { lines: lines.into(), text, through: chunk.through, watermark });
        self.release(logs, index, started_at)
    }

    /// Passes on the held batches of a source that no other readable source can precede.
    pub(super) fn release(&mut self, logs: &LogAccess, index: usize, started_at: Instant) -> Option<CatchUpChunk> {
        let others = self.sources.iter().enumerate().filter(|(at, other)| *at != index && other.failure.is_none());
        let horizon = others.map(|(_, other)| other.read_until).min().unwrap_or(Timestamp::MAX);

        let progress = self.sources.get_mut(index)?;
        let mut held = progress.held.take()?;
        let due = held.lines.iter().take_while(|line| line.accepted_at <= horizon).count();
        let lines: Vec<_> = held.lines.drain(..due).collect();
        let mut batch =
            MatchedBatch { through: held.through, watermark: held.watermark, text: held.text.clone(), lines };

        if let Some(next) = held.lines.front() {
            batch.through = next.seq.previous();
            batch.watermark = next.accepted_at;
            progress.read_until = next.accepted_at;
            progress.held = Some(held);
        }
        if due == 0 {
            return None;
        }
        self.on_chunk(
            logs,
            index,
            started_at,
            &ReadChunk { through: batch.through, gap: None, batch, backfill: SkippedBackfill::default() },
        )
    }
}
