//! Construction of blocks from a group of a plan.
//!
//! Invariants:
//! * Beyond the batches, memory holds 16 bytes per entry of one stream, and the compressed output
//!   of one block until the caller takes it.
//! * A block ends at [`MAX_BLOCK_BYTES`] of lines or [`MAX_BLOCK_STREAMS`] streams, if necessary in
//!   the middle of a stream.
//! * Entries are written in the order (service, labels, timestamp, sequence number, index).
//! * Entries up to the position that the manifest covers are omitted.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use tailwater_model::{LogId, Seq};
use tailwater_store::Error;
use tailwater_store::block::{BlockOptions, BlockWriter, BuiltBlock, Entry};
use tailwater_store::entries::Run;

use super::plan::{DayGroup, RunRef};
use crate::batch::Batch;

/// Bytes of lines after which a block ends. Most flushes are smaller; a single push may be larger.
const MAX_BLOCK_BYTES: u64 = if cfg!(test) { 16 << 10 } else { 512 << 20 };

/// Streams after which a block ends: each takes space in tables and in the index.
const MAX_BLOCK_STREAMS: usize = if cfg!(test) { 64 } else { 200_000 };

/// Entries between two checks for cancellation. Each check also yields the processor to pushes.
const CANCEL_CHECK_ENTRIES: usize = 8192;

/// Reference to an entry of the current stream.
#[derive(Clone, Copy)]
struct EntryRef {
    timestamp: i64,
    /// Index of the batch in the plan.
    batch: u32,
    /// Index of the entry in the batch, over all runs.
    index: u32,
}

/// Builds the blocks of one group, one after the other.
pub(super) struct BlockBuilder {
    log: LogId,
    batches: Arc<[Arc<Batch>]>,
    group: Arc<DayGroup>,
    options: BlockOptions,
    cancel: Arc<AtomicBool>,
    /// Last batch whose entries the manifest covers already.
    covered: Seq,
    /// Index of the next stream's first reference in the group.
    next_ref: usize,
    /// Entries of the current stream, sorted.
    entries: Vec<EntryRef>,
    /// Number of `entries` that are written.
    written: usize,
    written_in_total: usize,
}

impl BlockBuilder {
    /// Creates a builder. Setting `cancel` ends its work early with an error.
    pub(super) fn new(
        log: LogId,
        batches: &Arc<[Arc<Batch>]>,
        group: &Arc<DayGroup>,
        options: BlockOptions,
        covered: Seq,
        cancel: &Arc<AtomicBool>,
    ) -> Self {
        Self {
            log,
            batches: Arc::clone(batches),
            group: Arc::clone(group),
            options,
            cancel: Arc::clone(cancel),
            covered,
            next_ref: 0,
            entries: Vec::new(),
            written: 0,
            written_in_total: 0,
        }
    }

    /// Returns true if no entries are left to look at.
    pub(super) fn is_done(&self) -> bool {
        self.written >= self.entries.len() && self.next_ref >= self.group.refs.len()
    }

    /// Builds the next block. Returns `None` once all entries are in blocks. Blocks.
    ///
    /// # Errors
    /// Errors of the block writer; [`Error::Unavailable`] after a cancellation.
    pub(super) fn next_block(&mut self) -> Result<Option<BuiltBlock>, Error> {
        if !self.load_entries() {
            return Ok(None);
        }
        let mut writer = BlockWriter::new(self.options);
        let (mut bytes, mut streams) = (0, 0);
        loop {
            bytes += self.write_stream(&mut writer, MAX_BLOCK_BYTES.saturating_sub(bytes))?;
            streams += 1;
            if bytes >= MAX_BLOCK_BYTES || streams >= MAX_BLOCK_STREAMS || !self.load_entries() {
                return writer.finish().map(Some);
            }
        }
    }

    /// Loads the next stream that has entries, if the current one is written. Returns false at the
    /// end of the group.
    fn load_entries(&mut self) -> bool {
        while self.written >= self.entries.len() {
            self.entries.clear();
            self.written = 0;
            let refs = self.group.refs.get(self.next_ref..).unwrap_or_default();
            let Some(first) = refs.first() else { return false };
            let count = refs.iter().take_while(|run_ref| run_ref.rank == first.rank).count();
            let mut sorted = true;
            for run_ref in refs.iter().take(count) {
                sorted &= collect_entries(&self.batches, run_ref, self.covered, &self.group, &mut self.entries);
            }
            if !sorted {
                // Entries are in the order (sequence number, index). The stable sort keeps it for
                // equal timestamps.
                self.entries.sort_by_key(|entry| entry.timestamp);
            }
            self.next_ref += count;
        }
        true
    }

    /// Writes entries of the current stream until their lines have about `max_bytes`. Returns the
    /// number of bytes written.
    fn write_stream(&mut self, writer: &mut BlockWriter, max_bytes: u64) -> Result<u64, Error> {
        let mut bytes = 0;
        let mut has_stream = false;
        // Neighbouring entries usually belong to the same run.
        let mut last_run: Option<(u32, &Run)> = None;
        while let Some(entry) = self.entries.get(self.written) {
            if has_stream && bytes >= max_bytes {
                break;
            }
            if self.written_in_total.is_multiple_of(CANCEL_CHECK_ENTRIES) {
                self.check_cancelled()?;
            }
            self.written_in_total += 1;
            self.written += 1;
            let Some(batch) = self.batches.get(entry.batch as usize) else { continue };
            let same = last_run.filter(|(batch, run)| *batch == entry.batch && contains(run, entry.index));
            let Some((_, run)) = same.or_else(|| Some((entry.batch, run_at(batch, entry.index)?))) else { continue };
            last_run = Some((entry.batch, run));
            let Some(span) = batch.entries(run).get((entry.index - run.first) as usize) else { continue };
            if !has_stream {
                writer.stream(&run.stream.labels, self.log);
                has_stream = true;
            }
            let position = batch.position(entry.index);
            let plain = Entry { timestamp: span.timestamp, line: batch.line(span), metadata: &[], position };
            if span.metadata_len == 0 {
                writer.entry(&plain);
            } else {
                writer.entry(&Entry { metadata: &batch.metadata(span), ..plain });
            }
            bytes += batch.bytes(span);
        }
        Ok(bytes)
    }

    fn check_cancelled(&self) -> Result<(), Error> {
        std::thread::yield_now();
        if self.cancel.load(Ordering::Relaxed) {
            return Err(Error::Unavailable { what: "the pager".into(), reason: "it is being stopped".into() });
        }
        Ok(())
    }
}

fn contains(run: &Run, index: u32) -> bool {
    index.checked_sub(run.first).is_some_and(|offset| offset < run.len)
}

/// The run that contains the entry with this index in the batch.
fn run_at(batch: &Batch, index: u32) -> Option<&Run> {
    let after = batch.runs.partition_point(|run| run.first <= index);
    after.checked_sub(1).and_then(|i| batch.runs.get(i)).filter(|run| contains(run, index))
}

/// Appends the uncovered entries of a run that belong to the group. Returns false if `entries` is
/// no longer sorted by time.
fn collect_entries(
    batches: &[Arc<Batch>],
    run_ref: &RunRef,
    covered: Seq,
    group: &DayGroup,
    entries: &mut Vec<EntryRef>,
) -> bool {
    let Some(batch) = batches.get(run_ref.batch as usize).filter(|batch| batch.seq > covered) else { return true };
    let Some(run) = batch.runs.get(run_ref.run as usize) else { return true };
    let day = group.day.range();
    let is_within_day = run.within(*day.start(), *day.end());
    let mut last = entries.last().map_or(i64::MIN, |entry| entry.timestamp);
    let mut sorted = true;
    for (i, span) in batch.entries(run).iter().enumerate() {
        if is_within_day || day.contains(&span.timestamp) {
            sorted &= span.timestamp >= last;
            last = span.timestamp;
            entries.push(EntryRef { timestamp: span.timestamp, batch: run_ref.batch, index: run.first + i as u32 });
        }
    }
    sorted
}
