//! Rewrite of blocks of any version as blocks of version 2.
//!
//! The writer sorts each stripe itself, so the inputs need no exact merge. Their pages and row
//! groups are taken by service and time, each input in its own order. Stripes that are large and
//! lose no entry stay whole. With current levels they are copied, so most lines are split into
//! columns only once.
//!
//! Invariants:
//! * Retained entries are unchanged: line, metadata, timestamp, position and log. Omitted entries
//!   are counted. Entries with the same position in the same log are written once.
//! * Memory: one compressed stripe or one window per input, one decoded group, the writer, and one
//!   bit per entry.

use std::cmp::Reverse;
use std::collections::{BinaryHeap, HashSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use tailwater_model::LogId;
use tokio::runtime::Handle;

use super::rewrite::{Dropped, RewriteFilter, RewriteOptions};
use crate::Error;
use crate::block::{
    BlockOptions, BuiltBlock, Entry, LoadedStripe, Positions, SequentialReader, StripeExtent, StripedWriter,
};
use crate::deletes::DeletedLines;
use crate::entries::{Entries, Run};
use crate::group::LogEntries;

/// Divisor of [`BlockOptions::stripe_bytes`] that gives the size from which a stripe is copied.
const COPIED_STRIPE_DIVISOR: u64 = 4;

/// Fewest entries per stream in a stripe that is copied. With fewer, its table of streams takes
/// much of the space and of the time of queries.
const MIN_COPIED_ROWS_PER_STREAM: u64 = 16;

/// The next page or group of an input.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct NextUnit {
    service: Box<str>,
    min: i64,
    input: usize,
    unit: u32,
}

/// Rewrite in progress.
pub(super) struct Regroup {
    inputs: Vec<SequentialReader>,
    filter: RewriteFilter,
    options: RewriteOptions,
    cancel: Arc<AtomicBool>,
    runtime: Handle,
    /// `None` before the first block.
    next: Option<BinaryHeap<Reverse<NextUnit>>>,
    /// `None` if the inputs have no batch in common, which is the rule.
    written: Option<Positions>,
    /// The stripes that have stayed whole so far, and those that have not.
    whole: HashSet<StripeExtent>,
    divided: HashSet<StripeExtent>,
    pub(super) dropped: Dropped,
    /// Index of the input that is damaged.
    pub(super) unreadable: Option<usize>,
}

impl Regroup {
    /// Creates a rewrite. Setting `cancel` ends it with an error.
    pub(super) fn new(
        inputs: Vec<SequentialReader>,
        filter: RewriteFilter,
        options: RewriteOptions,
        cancel: Arc<AtomicBool>,
    ) -> Self {
        let mut ranges: Vec<_> = inputs.iter().flat_map(SequentialReader::logs).collect();
        ranges.sort_by_key(|range| (range.log, range.first));
        let shares_batches = ranges.array_windows().any(|[a, b]| a.log == b.log && b.first <= a.last);

        let written = shares_batches.then(Positions::default);
        Self {
            inputs,
            filter,
            options,
            cancel,
            runtime: Handle::current(),
            next: None,
            written,
            whole: HashSet::new(),
            divided: HashSet::new(),
            dropped: Dropped::default(),
            unreadable: None,
        }
    }

    /// Returns the next block, or `None` at the end. Blocks the thread.
    ///
    /// # Errors
    /// An input cannot be read, encoding fails, or the rewrite was cancelled.
    pub(super) fn next_block(&mut self) -> Result<Option<BuiltBlock>, Error> {
        let mut next = self.next.take().map_or_else(|| self.first_units(), Ok)?;
        let mut writer = StripedWriter::new(self.options.block);
        let mut written = Written::default();
        while written.bytes < self.options.block_bytes {
            let Some(Reverse(NextUnit { input, unit, .. })) = next.pop() else { break };
            std::thread::yield_now();
            if self.cancel.load(Ordering::Relaxed) {
                return Err(super::stopped());
            }

            let next_unit = self.write_unit(input, unit, &mut writer, &mut written);
            let next_unit = next_unit.inspect_err(|_| self.unreadable = Some(input))?;
            next.extend(self.describe(input, next_unit)?);
        }

        self.next = Some(next);
        if written.lines == 0 { Ok(None) } else { writer.finish().map(Some) }
    }

    /// Returns, at the end, the extents with which all stripes of the inputs have stayed whole.
    pub(super) fn kept_stripes(&self) -> HashSet<StripeExtent> {
        &self.whole - &self.divided
    }

    /// Writes a unit, or the whole stripe that starts with it. Returns the next unit of the input.
    fn write_unit(
        &mut self,
        input: usize,
        unit: u32,
        writer: &mut StripedWriter,
        written: &mut Written,
    ) -> Result<u32, Error> {
        if self.written.is_none()
            && let Some(loaded) = self.runtime.block_on(self.inputs[input].stripe_from(unit))?
            && let Some(group) = loaded.groups.first()
        {
            let extent = StripeExtent::of(loaded.groups);
            if is_worth_copying(loaded, &self.options.block) && keeps_all(loaded, &mut self.filter) {
                if loaded.stripe.has_outdated_levels(group)? {
                    writer.renew(loaded)?;
                } else {
                    writer.copy(loaded)?;
                }

                self.whole.insert(extent);
                written.lines += extent.lines;
                written.bytes += loaded.stripe.streams.entry_bytes();
                return Ok(loaded.info.groups.end);
            }
            self.divided.insert(extent);
        }

        for LogEntries { log, entries } in self.runtime.block_on(self.inputs[input].unit(unit))? {
            for run in &entries.runs {
                self.write_run(log, &entries, run, writer, written);
            }
        }
        Ok(unit + 1)
    }

    fn first_units(&mut self) -> Result<BinaryHeap<Reverse<NextUnit>>, Error> {
        (0..self.inputs.len()).filter_map(|input| self.describe(input, 0).transpose()).collect()
    }

    fn describe(&mut self, input: usize, unit: u32) -> Result<Option<Reverse<NextUnit>>, Error> {
        let start = self
            .runtime
            .block_on(self.inputs[input].unit_start(unit))
            .inspect_err(|_| self.unreadable = Some(input))?;
        Ok(start.map(|(service, min)| Reverse(NextUnit { service, min, input, unit })))
    }

    fn write_run(
        &mut self,
        log: LogId,
        entries: &Entries,
        run: &Run,
        writer: &mut StripedWriter,
        written: &mut Written,
    ) {
        let deleted = self.filter.eraser.as_mut().map_or(DeletedLines::None, |eraser| eraser.start_run(run));
        if deleted == DeletedLines::All || !(self.filter.keeps)(&run.stream.labels) {
            self.dropped.lines += u64::from(run.len);
            self.dropped.bytes += run.bytes;
            return;
        }

        writer.stream(&run.stream.labels, log);
        let mut eraser = if deleted == DeletedLines::Some { self.filter.eraser.as_mut() } else { None };
        for (span, position) in entries.entries(run).iter().zip(entries.positions(run)) {
            let is_deleted =
                eraser.as_mut().is_some_and(|eraser| eraser.deletes(run, entries, span, position.accepted_at));
            let is_repeated = !is_deleted && self.written.as_mut().is_some_and(|known| !known.insert(log, position));
            if is_deleted || is_repeated {
                self.dropped.lines += 1;
                self.dropped.bytes += u64::from(span.line_len);
                self.dropped.repeated += u64::from(is_repeated);
                continue;
            }

            let metadata = entries.metadata(span);
            writer.entry(&Entry { timestamp: span.timestamp, line: entries.line(span), metadata: &metadata, position });
            written.lines += 1;
            written.bytes += entries.bytes(span);
        }
    }
}

/// Returns true if a stripe would gain little from being joined with others.
fn is_worth_copying(loaded: LoadedStripe<'_>, options: &BlockOptions) -> bool {
    let rows = StripeExtent::of(loaded.groups).lines;
    loaded.stripe.streams.entry_bytes() >= options.stripe_bytes as u64 / COPIED_STRIPE_DIVISOR
        && rows >= u64::from(loaded.info.streams) * MIN_COPIED_ROWS_PER_STREAM
}

/// Returns true if the filter surely retains all entries of a stripe.
fn keeps_all(loaded: LoadedStripe<'_>, filter: &mut RewriteFilter) -> bool {
    loaded.stripe.streams.runs(StripeExtent::of(loaded.groups).times).all(|run| {
        let deleted = filter.eraser.as_mut().map_or(DeletedLines::None, |eraser| eraser.start_run(&run));
        deleted == DeletedLines::None && (filter.keeps)(&run.stream.labels)
    })
}

/// Size of the block that is being written.
#[derive(Default)]
struct Written {
    lines: u64,
    bytes: u64,
}
