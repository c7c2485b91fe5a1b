//! Reader that evaluates a query on the batches of the log, by position.
//!
//! Invariants:
//! * A [`MatchReader`] scans every batch of its tenant after its position exactly once, in log
//!   order, or returns a gap. It skips only what its caller has ruled out.
//! * It never waits for the disk. If the next batches are only there, it returns
//!   [`ReadStep::OnDisk`], and the caller reads them.
//! * Its results end at the end of a batch. Each step does bounded work; a large batch takes
//!   several.
//! * No line of backfill matches.
//! * An idle reader owns no buffers.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use tailwater_model::{Seq, SeqRange, Timestamp};
use tailwater_store::entries::Run;
use tailwater_store::removals::RemovalCheck;
use tailwater_store::scan::Evaluator;
use tailwater_wire::log::{Gap, MatchedBatch, MatchedLine, SkippedBackfill};
use tailwater_wire::push::EntrySpan;

use crate::batch::Batch;
use crate::log::{Account, ArrivalLog, Fetched, Head};

/// Bytes scanned per step, about 0.1 to 1 ms of work. Small in tests, so that batches take several
/// steps.
pub(crate) const MAX_STEP_BYTES: usize = if cfg!(test) { 1 << 10 } else { 128 << 10 };

/// Cost of scanning a line in addition to its bytes.
const LINE_COST: usize = 64;

/// Cost of skipping a batch, in bytes of a step.
const BATCH_COST: usize = 256;

/// Bytes of matched text after which a follower receives its lines without waiting for more.
pub(crate) const FLUSH_BYTES: usize = 64 << 10;

/// Number of matched lines after which a follower receives them without waiting for more.
const FLUSH_LINES: usize = 1000;

/// Maximum length of the lines of one batch after the query's pipeline, in bytes. A batch above it
/// is returned as a gap.
const MAX_MATCHED_BYTES: usize = 1 << 30;

/// Evaluates a query on the log, step by step.
pub(crate) struct MatchReader {
    log: Arc<ArrivalLog>,
    account: Arc<Account>,
    evaluator: Evaluator,
    /// End of the last scanned batch.
    at: ReaderPosition,
    /// Position up to which all matching lines have been returned.
    delivered: ReaderPosition,
    /// All of the tenant's batches after `at` and up to `fetched`, without the one in `scan`.
    queue: VecDeque<Arc<Batch>>,
    fetched: Seq,
    scan: Option<BatchScan>,
    text: Vec<u8>,
    lines: Vec<MatchedLine>,
    /// Boxed, so that live tails, which have none, stay small.
    notes: Option<Box<Notes>>,
}

/// The findings of a read besides its lines.
#[derive(Default)]
struct Notes {
    /// `None` unless [`MatchReader::note_backfill`] was called.
    backfill: Option<SkippedBackfill>,
    /// `None` unless [`MatchReader::check_removals`] was called.
    removals: Option<RemovalCheck>,
}

/// A position in the log, with the counts needed to continue from there.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ReaderPosition {
    /// Sequence number of the last batch before the position.
    pub(crate) position: Seq,
    /// Number of the tenant's lines up to the position, if known.
    pub(crate) seen: Option<u64>,
    /// Lower bound of the acceptance times of later batches.
    pub(crate) watermark: Timestamp,
}

/// A partly scanned batch, with the indexes of the next run and entry.
struct BatchScan {
    batch: Arc<Batch>,
    run: usize,
    entry: usize,
    /// Number of matched lines and bytes of text before the batch.
    before: (usize, usize),
}

/// A line of a stream that the query selects.
struct SelectedLine<'a> {
    run: &'a Run,
    stream_hash: u64,
    /// Index of the entry in its run.
    index: usize,
    entry: &'a EntrySpan,
}

/// Result of a step.
pub(crate) enum ReadStep {
    /// The matching lines of complete batches.
    Lines(MatchedBatch),
    /// Lines that were trimmed or lost.
    Gap(Gap),
    /// No lines. The next batches are only on disk: the caller reads them from
    /// [`MatchReader::disk_read_start`] on and passes them to [`MatchReader::push_fetched`].
    OnDisk,
    /// No lines yet, but more batches to scan.
    More,
    /// No lines, and no more batches in the requested range.
    Done,
}

/// Result of scanning a batch within the budget of a step.
enum ScanProgress {
    Complete,
    Partial,
    /// The matched text exceeds [`MAX_MATCHED_BYTES`].
    TooLarge,
}

impl ReaderPosition {
    /// The position after a batch, without counts.
    pub(crate) fn after(position: Seq) -> Self {
        Self { position, seen: None, watermark: Timestamp::MIN }
    }

    pub(crate) fn at(head: Head) -> Self {
        Self { position: head.seq, seen: Some(head.tenant_lines), watermark: head.watermark }
    }

    /// The position after a batch, or the head if that is earlier.
    pub(crate) fn at_most(position: Seq, head: Head) -> Self {
        if position < head.seq { Self::after(position) } else { Self::at(head) }
    }
}

impl MatchReader {
    pub(crate) fn new(log: Arc<ArrivalLog>, account: Arc<Account>, evaluator: Evaluator, at: ReaderPosition) -> Self {
        Self {
            log,
            account,
            evaluator,
            at,
            delivered: at,
            queue: VecDeque::new(),
            fetched: at.position,
            scan: None,
            text: Vec::new(),
            lines: Vec::new(),
            notes: None,
        }
    }

    /// Makes the reader note the backfill of selected streams that it skips.
    pub(crate) fn note_backfill(&mut self) {
        self.notes.get_or_insert_default().backfill = Some(SkippedBackfill::default());
    }

    /// Makes the reader look for deleted and expired lines among those that match.
    pub(crate) fn check_removals(&mut self, check: RemovalCheck) {
        self.notes.get_or_insert_default().removals = Some(check);
    }

    /// The first batch in which such a line has matched.
    pub(crate) fn first_removed(&self) -> Option<Seq> {
        self.notes.as_ref()?.removals.as_ref()?.found()
    }

    /// Returns the noted backfill.
    pub(crate) fn into_backfill(self) -> SkippedBackfill {
        self.notes.and_then(|notes| notes.backfill).unwrap_or_default()
    }

    /// Position up to which all matching lines have been returned.
    pub(crate) fn delivered(&self) -> ReaderPosition {
        self.delivered
    }

    /// Returns whether the reader is between batches and has no undelivered lines.
    pub(crate) fn is_idle(&self) -> bool {
        self.scan.is_none() && self.queue.is_empty() && self.lines.is_empty()
    }

    /// Continues at another position and discards fetched batches and undelivered lines.
    pub(crate) fn seek(&mut self, to: ReaderPosition) {
        self.at = to;
        self.delivered = to;
        self.fetched = to.position;
        self.queue.clear();
        self.scan = None;
        self.text = Vec::new();
        self.lines = Vec::new();
    }

    /// Passes batches without a match, and keeps undelivered lines. Does nothing within a range.
    pub(crate) fn skip_to(&mut self, to: ReaderPosition) {
        if self.scan.is_none() && self.queue.is_empty() && to.position >= self.at.position {
            self.at = ReaderPosition { watermark: to.watermark.max(self.at.watermark), ..to };
            self.fetched = to.position;
            self.update_delivered();
        }
    }

    /// Scans more of the log, at most up to `through`. Returns the matched lines once they have
    /// `flush` bytes or the range ends; with `eager` also at the end of the step.
    pub(crate) fn step(&mut self, through: Seq, flush: usize, eager: bool) -> ReadStep {
        let mut budget = MAX_STEP_BYTES;
        let step = self.scan(through, None, flush, eager, &mut budget);
        step.unwrap_or_else(|| self.flush().map_or(ReadStep::Done, ReadStep::Lines))
    }

    /// Like [`MatchReader::step`], but keeps the lines and returns `None` at the end of the range.
    /// `numbers` are the only lines that can match, in a range of one batch.
    pub(crate) fn scan(
        &mut self,
        through: Seq,
        numbers: Option<&[u32]>,
        flush: usize,
        eager: bool,
        budget: &mut usize,
    ) -> Option<ReadStep> {
        loop {
            if self.scan.is_none() && self.queue.is_empty() && self.fetched >= through {
                return None;
            }
            if *budget == 0 {
                return Some(if eager && self.scan.is_none() { self.flush_step() } else { ReadStep::More });
            }
            if self.scan.is_none() && self.queue.is_empty() {
                match self.log.fetch(&self.account, self.at.position, through, self.at.seen) {
                    Fetched::Trimmed { .. } | Fetched::OnDisk if !self.lines.is_empty() => {
                        return Some(self.flush_step());
                    }
                    Fetched::OnDisk => return Some(ReadStep::OnDisk),
                    fetched => {
                        if let Some(gap) = self.push_fetched(fetched) {
                            return Some(ReadStep::Gap(gap));
                        }
                        if self.queue.is_empty() {
                            *budget = budget.saturating_sub(BATCH_COST);
                        }
                    }
                }
            }
            if self.scan.is_none()
                && let Some(batch) = self.queue.pop_front()
            {
                if eager && numbers.is_none() && !self.lines.is_empty() && batch.body().len() > MAX_STEP_BYTES {
                    // Matched lines do not wait for a batch that takes several steps.
                    self.queue.push_front(batch);
                    return Some(self.flush_step());
                }
                self.scan = Some(BatchScan { batch, run: 0, entry: 0, before: (self.lines.len(), self.text.len()) });
            }
            if let Some(mut scan) = self.scan.take() {
                let progress = match numbers {
                    Some(numbers) => self.scan_lines(&mut scan, numbers, budget),
                    None => self.scan_batch(&mut scan, budget),
                };
                match progress {
                    ScanProgress::Partial => {
                        self.scan = Some(scan);
                        return Some(ReadStep::More);
                    }
                    ScanProgress::Complete => {
                        if let Some(Notes { removals: Some(removals), .. }) = self.notes.as_deref_mut() {
                            removals.add(&scan.batch, &self.lines[scan.before.0..]);
                        }
                        self.finish_batch(&scan.batch);
                    }
                    ScanProgress::TooLarge => return Some(self.too_large(scan)),
                }
                if self.text.len() >= flush || self.lines.len() >= FLUSH_LINES.max(flush / LINE_COST) {
                    return Some(self.flush_step());
                }
            }
        }
    }

    fn flush_step(&mut self) -> ReadStep {
        self.flush().map_or(ReadStep::More, ReadStep::Lines)
    }

    /// Log, account and position from which to read after [`ReadStep::OnDisk`].
    pub(crate) fn disk_read_start(&self) -> (Arc<ArrivalLog>, Arc<Account>, ReaderPosition) {
        (Arc::clone(&self.log), Arc::clone(&self.account), self.at)
    }

    /// Adds batches that were fetched from the reader's position, and returns the gap if they were
    /// trimmed. All batches fetched earlier must have been scanned.
    pub(crate) fn push_fetched(&mut self, fetched: Fetched) -> Option<Gap> {
        match fetched {
            Fetched::Batches { batches, through } => {
                self.queue.extend(batches);
                self.fetched = through;
                if self.queue.is_empty() {
                    self.at.position = through;
                    self.update_delivered();
                }
                None
            }
            Fetched::Trimmed { gap, tenant_lines, exact } => {
                self.seek(ReaderPosition { position: gap.range.through, seen: tenant_lines, ..self.at });
                (gap.lines > 0 || !exact).then_some(gap)
            }
            Fetched::OnDisk => None,
        }
    }

    fn finish_batch(&mut self, batch: &Batch) {
        self.at = ReaderPosition {
            position: if self.queue.is_empty() { self.fetched } else { batch.seq },
            seen: Some(batch.tenant_lines),
            watermark: batch.accepted_at,
        };
        self.update_delivered();
    }

    fn update_delivered(&mut self) {
        if self.lines.is_empty() {
            self.delivered = self.at;
        }
    }

    /// Returns a batch above [`MAX_MATCHED_BYTES`] as a gap, after the lines of earlier batches.
    fn too_large(&mut self, scan: BatchScan) -> ReadStep {
        let BatchScan { batch, before: (lines, text), .. } = scan;
        self.lines.truncate(lines);
        self.text.truncate(text);
        if let Some(lines) = self.flush() {
            self.scan = Some(BatchScan { batch, run: 0, entry: 0, before: (0, 0) });
            return ReadStep::Lines(lines);
        }
        let after = batch.seq - 1;
        self.finish_batch(&batch);
        ReadStep::Gap(Gap { range: SeqRange::new(after, batch.seq), lines: batch.lines() })
    }

    fn skip_backfill(&mut self, batch: &Batch) {
        let Some(Notes { backfill: Some(backfill), .. }) = self.notes.as_deref_mut() else { return };
        for run in &batch.runs {
            if self.evaluator.selects(run)
                && batch.entries(run).iter().any(|entry| self.evaluator.run(run, batch, entry).is_some())
            {
                backfill.add(self.evaluator.backfill_span(run));
            }
        }
    }

    fn scan_batch(&mut self, scan: &mut BatchScan, budget: &mut usize) -> ScanProgress {
        let batch = Arc::clone(&scan.batch);
        if scan.run == 0 && scan.entry == 0 {
            *budget = budget.saturating_sub(BATCH_COST);
            if batch.has_backfill() {
                if self.notes.as_ref().is_some_and(|notes| notes.backfill.is_some()) {
                    *budget = budget.saturating_sub(batch.body().len());
                }
                self.skip_backfill(&batch);
                return ScanProgress::Complete;
            }
            if !self.evaluator.may_match(&batch) {
                *budget = budget.saturating_sub(batch.body().len() / 16);
                return ScanProgress::Complete;
            }
        }
        while let Some(run) = batch.runs.get(scan.run) {
            if scan.entry == 0 && !self.evaluator.selects(run) {
                scan.run += 1;
                continue;
            }
            let stream_hash = self.evaluator.stream_hash(run);
            for (index, entry) in batch.entries(run).iter().enumerate().skip(scan.entry) {
                if *budget == 0 {
                    scan.entry = index;
                    return ScanProgress::Partial;
                }
                let is_first_match = self.lines.is_empty();
                if !self.scan_line(scan, &SelectedLine { run, stream_hash, index, entry }, budget) {
                    return ScanProgress::TooLarge;
                }
                if is_first_match && !self.lines.is_empty() {
                    // Most tails take all lines of a batch. Unused memory is not touched.
                    self.text.reserve_exact(usize::try_from(batch.line_bytes()).unwrap_or(0).min(MAX_STEP_BYTES));
                    self.lines.reserve_exact(usize::try_from(batch.lines()).unwrap_or(0).min(FLUSH_LINES));
                }
            }
            scan.run += 1;
            scan.entry = 0;
        }
        ScanProgress::Complete
    }

    /// Scans the lines with these numbers. [`BatchScan::entry`] counts those that are done.
    fn scan_lines(&mut self, scan: &mut BatchScan, numbers: &[u32], budget: &mut usize) -> ScanProgress {
        let batch = Arc::clone(&scan.batch);
        *budget = budget.saturating_sub(BATCH_COST);
        while let Some(number) = numbers.get(scan.entry) {
            if let Some(line) = self.select_line(&batch, *number)
                && !self.scan_line(scan, &line, budget)
            {
                return ScanProgress::TooLarge;
            }
            scan.entry += 1;
            if *budget == 0 && scan.entry < numbers.len() {
                return ScanProgress::Partial;
            }
        }
        ScanProgress::Complete
    }

    /// Returns the line with this number in a batch, if the query selects its stream.
    fn select_line<'a>(&mut self, batch: &'a Batch, number: u32) -> Option<SelectedLine<'a>> {
        let runs_before = batch.runs.partition_point(|run| run.first + run.len <= number);
        let run = batch.runs.get(runs_before).filter(|run| self.evaluator.selects(run))?;
        let index = (number - run.first) as usize;
        let entry = batch.entries(run).get(index)?;
        Some(SelectedLine { run, stream_hash: self.evaluator.stream_hash(run), index, entry })
    }

    /// Runs the pipeline on a line. Returns false above [`MAX_MATCHED_BYTES`].
    // It runs for every tailed line, and with two callers the compiler ignores a mere hint.
    #[inline(always)]
    fn scan_line(&mut self, scan: &BatchScan, line: &SelectedLine<'_>, budget: &mut usize) -> bool {
        let SelectedLine { run, stream_hash, index, entry } = *line;
        let batch = &scan.batch;
        *budget = budget.saturating_sub(batch.bytes(entry) as usize + LINE_COST);
        let Some(hit) = self.evaluator.run(run, batch, entry) else { return true };
        let offset = self.text.len();
        if offset - scan.before.1 + hit.line.len() > MAX_MATCHED_BYTES {
            return false;
        }

        self.text.extend_from_slice(hit.line);
        self.lines.push(MatchedLine {
            timestamp: Timestamp(entry.timestamp),
            accepted_at: batch.accepted_at,
            seq: batch.seq,
            index: run.first + u32::try_from(index).unwrap_or(u32::MAX),
            offset: u32::try_from(offset).unwrap_or(u32::MAX),
            len: u32::try_from(hit.line.len()).unwrap_or(u32::MAX),
            labels: hit.labels,
            stream_hash,
        });
        true
    }

    /// Returns all undelivered lines. Must be called between batches.
    pub(crate) fn flush(&mut self) -> Option<MatchedBatch> {
        if self.lines.is_empty() {
            return None;
        }
        let mut text = std::mem::take(&mut self.text);
        let mut lines = std::mem::take(&mut self.lines);
        text.shrink_to_fit();
        lines.shrink_to_fit();
        self.delivered = self.at;
        Some(MatchedBatch { through: self.at.position, watermark: self.at.watermark, text: Bytes::from(text), lines })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn idle_reader_is_small() {
        assert!(size_of::<MatchReader>() <= 1024, "{}", size_of::<MatchReader>());
    }
}
