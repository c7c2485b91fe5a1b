//! Reads of blocks by position, together with the gaps that the store knows of.
//!
//! Blocks are sorted by stream and time, so a read decodes all row groups that overlap its range.
//! A cursor therefore reads far ahead, and asks only for as many batches as it can take.

use std::sync::Arc;
use std::time::Instant;

use prometheus_client::metrics::gauge::Gauge;
use tailwater_memory::{Holding, Purpose};
use tailwater_model::{LogId, Seq, SeqRange};
use tailwater_wire::log::{GapCause, GapsRequest, MatchedBatch, MatchedLine, Moment, ReadChunk, WantedBatches};

use super::{CursorLimits, Gap, LogSource, Selection, StoredRange};
use crate::tail::unavailable::notice_reason;

/// Length of the text that one tail reads ahead in all its logs, in bytes.
pub(crate) const MAX_READ_AHEAD_BYTES: usize = 32 << 20;

/// Memory of a read per byte of its text.
const PEAK_FACTOR: usize = 2;

/// Bytes that a line counts for at least. Reads of blocks limit their lines by the same number.
const MIN_LINE_BYTES: usize = 64;

/// Percentage of its size that a window aims at. A read that is cut decodes its end again.
const WINDOW_PERCENT: u128 = 75;

/// The memory in which a cursor keeps lines that it has read ahead, returned on drop.
pub(super) struct ReadAhead {
    memory: Holding,
    used: Gauge,
}

impl ReadAhead {
    /// Takes what can be spared for so much text. Returns `None` unless that exceeds a chunk; the
    /// cursor then reads chunk by chunk, which is slower.
    pub(super) fn take(selection: &Selection, limits: CursorLimits) -> Option<Self> {
        let share = selection.tiers.memory.share(selection.tenant.view.tenant().as_str(), Purpose::Request);
        let memory = share.take_spare(limits.read_ahead_bytes * PEAK_FACTOR);
        let used = selection.tiers.read_ahead_bytes.clone();
        used.inc_by(i64::try_from(memory.bytes()).unwrap_or(i64::MAX));
        Some(Self { memory, used }).filter(|read_ahead| read_ahead.bytes() > limits.chunk_bytes)
    }

    /// Returns the length of the text that fits.
    pub(super) fn bytes(&self) -> usize {
        self.memory.bytes() / PEAK_FACTOR
    }
}

impl Drop for ReadAhead {
    fn drop(&mut self) {
        self.used.dec_by(i64::try_from(self.memory.bytes()).unwrap_or(i64::MAX));
    }
}

/// The size of the matching lines in the batches of the last read.
#[derive(Clone, Copy, Debug)]
pub(super) struct Density {
    batches: u64,
    bytes: usize,
}

impl Density {
    /// Returns `None` for a read without lines, which says nothing about later ones.
    pub(super) fn of(after: Seq, batch: &MatchedBatch) -> Option<Self> {
        let bytes = batch.text.len().max(batch.lines.len() * MIN_LINE_BYTES);
        (bytes > 0).then(|| Self { batches: SeqRange::new(after, batch.through).len(), bytes })
    }

    /// Returns the last batch of a read that is expected to have at most this many bytes.
    pub(super) fn window_end(self, after: Seq, bytes: usize) -> Seq {
        let batches = u128::from(self.batches) * bytes as u128 / self.bytes as u128 * WINDOW_PERCENT / 100;
        Seq::new(after.get().saturating_add(u64::try_from(batches).unwrap_or(u64::MAX).max(1)))
    }
}

/// One read of blocks.
pub(super) struct BlockRead {
    pub(super) source: LogSource,
    /// The batches to read now.
    pub(super) window: SeqRange,
    /// The batches that the cursor takes from blocks, which may reach beyond the window.
    pub(super) stored: StoredRange,
    pub(super) accepted_since: Moment,
    pub(super) max_bytes: usize,
}

/// The result of a [`BlockRead`].
pub(super) struct StoredLines {
    pub(super) chunk: ReadChunk,
    /// At most one per cause. Each begins within the chunk, and may reach beyond it.
    pub(super) gaps: Vec<Gap>,
}

impl BlockRead {
    /// # Errors
    /// The reason why the store cannot be read.
    pub(super) async fn run(self) -> Result<StoredLines, String> {
        let Self { source, window, stored, accepted_since, max_bytes } = self;
        let LogSource { selection, log, .. } = &source;
        let mut chunk = selection.read_blocks(*log, window, max_bytes, Instant::now()).await?;

        // Batches beyond the last line of an unflushed range may not have reached blocks yet.
        let last_line = chunk.batch.lines.last().map_or(window.after, |line| line.seq);
        let checked = SeqRange::new(window.after, if stored.is_flushed { stored.through } else { last_line });

        // A log that was given up is reported as a whole.
        let mut gaps = Vec::new();
        if !checked.is_empty() && !source.is_given_up() {
            gaps = selection.gaps(&[(*log, checked)], WantedBatches::All { accepted_since }).await?;
            gaps.extend(damage_in(*log, &chunk, checked));
        }

        chunk.gap = None;
        let mut gaps = join_by_cause(gaps);
        gaps.retain(|gap| gap.range.after < chunk.through);
        Ok(StoredLines { chunk, gaps })
    }
}

impl Selection {
    /// Reads the start of a range from blocks. The chunk ends after the start of the range.
    /// `fresh_since` is a time at which the range had reached blocks. Manifests that were read
    /// before it are read again, which takes a request for each day in the store.
    pub(super) async fn read_blocks(
        &self,
        log: LogId,
        range: SeqRange,
        max_bytes: usize,
        fresh_since: Instant,
    ) -> Result<ReadChunk, String> {
        let store = self.log_set().store().ok_or("there is no store")?;
        let _turn = self.tiers.block_reads.acquire().await.map_err(|error| error.to_string())?;

        let blocks = store.through(Arc::new([(log, range.through)]), log, fresh_since);
        let mut chunk = blocks.read(self.request(range, max_bytes)).await.map_err(|error| notice_reason(&error))?;

        // A read that does not advance has found no further block.
        chunk.through = if chunk.through > range.after { chunk.through.min(range.through) } else { range.through };
        chunk.batch.through = chunk.through;
        Ok(chunk)
    }

    /// Returns the recorded gaps in the blocks that were just read.
    pub(super) async fn gaps(&self, ranges: &[(LogId, SeqRange)], wanted: WantedBatches) -> Result<Vec<Gap>, String> {
        let request =
            GapsRequest { tenant: self.tenant.view.tenant(), matchers: self.query.matchers(), ranges, wanted };
        Ok(self.log_set().gaps_in_blocks(request).await?.into_iter().map(Gap::from).collect())
    }
}

/// Returns the gap that corrupt or missing blocks have left in a range.
pub(super) fn damage_in(log: LogId, chunk: &ReadChunk, range: SeqRange) -> Option<Gap> {
    let range = chunk.gap?.range.intersection(range);
    (!range.is_empty()).then_some(Gap { log, range, lines: None, cause: GapCause::DataLoss })
}

/// Joins the gaps of one log that have the same cause, so that a client gets one report for each.
pub(super) fn join_by_cause(mut gaps: Vec<Gap>) -> Vec<Gap> {
    gaps.sort_by_key(|gap| gap.cause);
    gaps.dedup_by(|later, earlier| {
        let has_same_cause = later.cause == earlier.cause;
        if has_same_cause {
            earlier.range = earlier.range.hull(later.range);
        }
        has_same_cause
    });
    gaps
}

/// Divides lines into parts that end with the batch that reaches a length.
pub(super) fn split(batch: MatchedBatch, part_bytes: usize) -> Vec<MatchedBatch> {
    if batch.text.len().max(batch.lines.len() * MIN_LINE_BYTES) <= part_bytes {
        return vec![batch];
    }

    let mut parts = Vec::new();
    let mut lines = Vec::new();
    let mut bytes = 0;
    for of_batch in batch.lines.chunk_by(|a, b| a.seq == b.seq) {
        if bytes >= part_bytes {
            parts.push(part_of(&batch, std::mem::take(&mut lines)));
            bytes = 0;
        }
        bytes += of_batch.iter().map(|line| (line.len as usize).max(MIN_LINE_BYTES)).sum::<usize>();
        lines.extend_from_slice(of_batch);
    }
    parts.push(MatchedBatch { through: batch.through, ..part_of(&batch, lines) });
    parts
}

/// Returns some lines of a batch, with only their part of its text.
fn part_of(batch: &MatchedBatch, mut lines: Vec<MatchedLine>) -> MatchedBatch {
    let start = lines.iter().map(|line| line.offset).min().unwrap_or_default();
    let end = lines.iter().map(|line| line.offset + line.len).max().unwrap_or_default();
    for line in &mut lines {
        line.offset -= start;
    }

    let through = lines.last().map_or(batch.through, |line| line.seq);
    let watermark = lines.last().map_or(batch.watermark, |line| line.accepted_at);
    MatchedBatch { through, watermark, text: batch.text.slice(start as usize..end as usize), lines }
}
