//! Reads of the log by position for the flusher, and by time for searches.
//!
//! Invariants:
//! * A result has every requested batch exactly once, from memory or from the write-ahead log,
//!   however both are trimmed meanwhile.
//! * A search therefore receives its read boundary together with the units after it. All batches up
//!   to the boundary are in blocks. All later ones are in memory or in segments that the result
//!   keeps open.

use std::collections::HashMap;
use std::ops::ControlFlow;
use std::sync::Arc;

use tailwater_model::{Seq, SeqRange, TenantId, Timestamp};
use tailwater_store::Error;
use tailwater_store::catalog::{Catalog, Held, HeldRange, Loss};
use tailwater_store::entries::Entries;
use tailwater_store::scan::{SegmentEntries, Unit};
use tailwater_store::wal::{GapReason, RetiredSize, Segment, WalItem};

use super::disk::{DiskLog, corrupt};
use super::memory::{Evicted, SCAN_BATCHES};
use super::{Account, ArrivalLog, LogRole};
use crate::batch::Batch;

/// Bytes of payloads per read from disk.
const READ_BYTES: usize = 1 << 20;

/// Approximate size of a line in a segment, in bytes.
const LINE_BYTES: u64 = 40;

/// Size and age of the unflushed part of the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct UnflushedRange {
    /// Batches after the flush checkpoint, up to the head.
    pub(crate) range: SeqRange,
    /// Lower bound of the bytes of their lines and metadata; off by some MiB at most.
    pub(crate) bytes: u64,
    /// Acceptance time of the oldest batch, or a time some seconds before.
    pub(crate) oldest: Option<Timestamp>,
}

/// Choice of the read boundary of a search. Any boundary from `Lowest` to `Highest` is correct.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReadBoundary {
    /// Batches in memory are read from memory, even if they are in blocks.
    Lowest,
    /// Batches that are in blocks are read from blocks.
    Highest,
    /// Batches after this one are read from the log.
    At(Seq),
}

/// Part of a search that is read from the log.
#[derive(Debug)]
pub(crate) struct LogSnapshot {
    /// Read boundary: all batches up to it are in blocks. If it exceeds the requested
    /// [`ReadBoundary::At`], the log has trimmed batches in between, and the units are incomplete.
    pub(crate) boundary: Seq,
    /// Batches and segments after the boundary, in order.
    pub(crate) units: Vec<Unit>,
}

impl ArrivalLog {
    /// The flush checkpoint: the catalog lists blocks with all batches up to it, in manifests or as
    /// held blocks. [`Seq::BEGINNING`] without a write-ahead log.
    pub(crate) fn flushed_through(&self) -> Seq {
        self.disk.as_ref().map_or(Seq::BEGINNING, |disk| disk.flush_checkpoint.get())
    }

    /// Sets the catalog that knows which lines are held. Only the first call has an effect.
    pub(crate) fn attach(&self, catalog: &Arc<Catalog>) {
        self.catalog.get_or_init(|| Arc::clone(catalog));
    }

    /// The held blocks of all logs, if their index has been read.
    pub(crate) fn known_held(&self) -> Option<Arc<Held>> {
        self.catalog.get()?.known_held()
    }

    /// The earliest lines of this log that are known to be held.
    fn first_held(&self) -> Option<Arc<HeldRange>> {
        self.known_held()?.first_of_log(self.id).cloned()
    }

    /// The position after which lines may be held, while the index has not been read yet.
    fn maybe_held_after(&self) -> Option<Seq> {
        let is_unknown = !self.is_replica() && self.catalog.get()?.known_held().is_none();
        self.disk.as_ref()?.flush_checkpoint.before_trimmed.filter(|_| is_unknown)
    }

    /// Last batch up to which manifests have all lines: the flush checkpoint, or the batch before
    /// the first held line.
    pub(crate) fn listed_through(&self) -> Seq {
        // The index lists held lines before the checkpoint passes them, so it is read second.
        let flushed_through = self.flushed_through();
        flushed_through.min(self.before_held())
    }

    /// The batch before the first held line, or [`Seq::MAX`].
    fn before_held(&self) -> Seq {
        self.maybe_held_after().or_else(|| Some(self.first_held()?.first.previous())).unwrap_or(Seq::MAX)
    }

    /// Advances the flush checkpoint, at most to the head, and trims the write-ahead log. Never
    /// moves the checkpoint back. Blocks.
    pub(crate) fn set_flushed(&self, seq: Seq) {
        let Some(disk) = &self.disk else { return };
        let seq = seq.min(self.head());
        disk.flush_checkpoint.advance(seq, self.before_held());
        if let Some(written) = &disk.written {
            written.lock().set_flushed(seq);
        }
        disk.backlog.lock().trim(seq);
        disk.wal.trim(seq);
    }

    /// Range, size and age of the unflushed batches.
    pub(crate) fn unflushed(&self) -> UnflushedRange {
        let recent = self.recent.read();
        let range = SeqRange::new(self.flushed_through(), recent.head);
        let first = range.first();
        let empty = UnflushedRange { range, bytes: 0, oldest: None };
        if range.is_empty() {
            return empty;
        }
        let start = if first >= recent.first {
            recent
                .batches
                .get(recent.index_of(first))
                .map(|batch| (batch.bytes_before, self.corrected_time(batch.seq, batch.accepted_at)))
        } else {
            let sample = self.disk.as_ref().and_then(|disk| disk.backlog.lock().at(first));
            sample.map(|sample| (sample.bytes_before, self.corrected_time(sample.seq, sample.accepted_at)))
        };
        let Some((bytes_before, oldest)) = start else { return empty };
        UnflushedRange { bytes: recent.entry_bytes.saturating_sub(bytes_before), oldest: Some(oldest), ..empty }
    }

    /// Counts the unflushed parts of retired logs in the size limit and the metrics of this one.
    pub(crate) fn set_retired<'a>(&self, logs: impl IntoIterator<Item = &'a Self>) {
        let Some(disk) = &self.disk else { return };
        let mut size = RetiredSize::default();
        let mut ranges = Vec::new();
        for log in logs {
            let unflushed = log.unflushed();
            let segments = log.disk.as_ref().map(|disk| disk.wal.segments()).unwrap_or_default();
            for segment in segments.iter().filter(|segment| segment.last() > unflushed.range.after) {
                size.segments += 1;
                size.bytes += segment.bytes();
            }
            ranges.push(unflushed);
        }
        disk.wal.set_retired(size);
        *disk.retired.lock() = ranges;
    }

    /// Like [`ArrivalLog::unflushed`], with the bytes and the age of the retired logs.
    pub(crate) fn unflushed_with_retired(&self) -> UnflushedRange {
        let mut all = self.unflushed();
        for retired in self.disk.iter().flat_map(|disk| disk.retired.lock().clone()) {
            all.bytes += retired.bytes;
            all.oldest = all.oldest.into_iter().chain(retired.oldest).min();
        }
        all
    }

    /// Syncs the log up to a batch, so that it survives a loss of power. Blocks.
    ///
    /// # Errors
    /// The disk failed.
    pub(crate) fn sync(&self, seq: Seq) -> Result<(), Error> {
        self.disk.as_ref().map_or(Ok(()), |disk| disk.wal.sync_up_to(seq))
    }

    /// Time before which every accepted line is in a block of a manifest.
    pub(crate) fn listed_until(&self) -> Timestamp {
        let flushed_until = self.flushed_until();
        self.held_since().map_or(flushed_until, |since| since.min(flushed_until))
    }

    /// Time before which every accepted line is in a block, which may be held.
    pub(crate) fn flushed_until(&self) -> Timestamp {
        // The watermark is issued first: batches that are added later are accepted after it.
        let watermark = {
            let _recent = self.recent.read();
            self.accept_clock.lock().watermark(self.clock.now())
        };
        self.unflushed().oldest.map_or(watermark, |oldest| oldest.min(watermark))
    }

    /// Lower bound of the acceptance times of held lines, if there may be any.
    pub(super) fn held_since(&self) -> Option<Timestamp> {
        let unknown = self.maybe_held_after().map(|_| Timestamp::MIN);
        unknown.or_else(|| Some(Timestamp(self.first_held()?.accepted)))
    }

    /// Reads the batches of all tenants after `after` and up to `through`, in order, until their
    /// entries have about `max_bytes`. Returns at least one batch if any exists, and the last
    /// sequence number that was read. Omits and logs batches that cannot be decoded. Blocks.
    ///
    /// # Errors
    /// The disk failed; the read may be retried. For a replica also a loss at the start of the
    /// range.
    pub(crate) fn read_batches(
        &self,
        after: Seq,
        through: Seq,
        max_bytes: u64,
    ) -> Result<(Vec<Arc<Batch>>, Seq), Error> {
        let end = through.min(self.head());
        // No other copy would flush the batches before the checkpoint again.
        let may_be_elsewhere = self.role == LogRole::Replica && end > self.flushed_through();
        let (mut batches, mut bytes, mut through) = (Vec::new(), 0, after);
        let mut accounts = HashMap::<TenantId, Arc<Account>>::new();
        let mut pinned = 0;
        let mut pin = |batches: &[Arc<Batch>]| {
            let mut evicted = Evicted::new();
            self.recent.write().pin(&batches[std::mem::replace(&mut pinned, batches.len())..], &mut evicted);
        };
        while through < end && (bytes < max_bytes || batches.is_empty()) {
            pin(&batches);
            let recent = self.recent.read();
            let before_memory = recent.first.previous();
            if through >= before_memory {
                for batch in recent.batches.range(recent.index_of(through.next())..).take(SCAN_BATCHES) {
                    if batch.seq > end || (bytes >= max_bytes && !batches.is_empty()) {
                        break;
                    }
                    bytes += flush_weight(batch);
                    through = batch.seq;
                    batches.push(Arc::clone(batch));
                }
                // The remaining numbers up to the end may have no batch.
                if recent.batches.get(recent.index_of(through.next())).is_none_or(|next| next.seq > end) {
                    through = end;
                }
                continue;
            }
            drop(recent);
            let Some(disk) = &self.disk else {
                through = before_memory.min(end);
                continue;
            };
            let read = disk.wal.read(through, end.min(before_memory), READ_BYTES, |_| true)?;
            if may_be_elsewhere
                && let Some(missing) = read.missing.filter(|missing| missing.reason == GapReason::Corrupt)
            {
                // Batches that only this replica has lost must not count as flushed.
                let lost = || corrupt(missing.first, "this replica cannot read it, but the original WAL may have it");
                return if batches.is_empty() { Err(lost()) } else { Ok((batches, through)) };
            }
            if let Some(missing) = read.missing {
                self.note_missing(missing);
            }
            for stored in &read.records {
                let tenant = &stored.tenant;
                let account = accounts.entry(tenant.clone()).or_insert_with(|| Arc::new(Account::new(tenant.clone())));
                match disk.batch(stored, account) {
                    Ok(batch) => {
                        bytes += flush_weight(&batch);
                        batches.push(Arc::new(batch));
                    }
                    // The original may still have the lines.
                    Err(error) if may_be_elsewhere && batches.is_empty() => return Err(error),
                    Err(_) if may_be_elsewhere => return Ok((batches, stored.seq.previous())),
                    Err(error) => {
                        tracing::error!(%error, %tenant, lines = stored.lines, "lines are lost");
                        self.note_undecodable(stored.seq);
                    }
                }
                through = stored.seq;
                if bytes >= max_bytes {
                    pin(&batches);
                    return Ok((batches, through));
                }
            }
            if read.through <= through && read.records.is_empty() {
                return Err(corrupt(through.next(), "nothing can be read there"));
            }
            through = read.through.max(through);
        }
        pin(&batches);
        Ok((batches, through))
    }

    /// Returns true if the write-ahead log can read all batches that a range has had. Blocks.
    ///
    /// # Errors
    /// The disk failed.
    pub(crate) fn has_all(&self, mut range: SeqRange) -> Result<bool, Error> {
        while !range.is_empty() {
            let Some(disk) = &self.disk else { return Ok(false) };
            let read = disk.wal.read(range.after, range.through, READ_BYTES, |_| true)?;
            let reason = read.missing.map(|missing| missing.reason);
            if matches!(reason, Some(GapReason::Trimmed | GapReason::Corrupt)) || read.through <= range.after {
                return Ok(false);
            }
            range.after = read.through;
        }
        Ok(true)
    }

    /// The tenant's batches in `range` that are after the read boundary and may have timestamps in
    /// `[first, last]`.
    pub(crate) fn snapshot(
        self: &Arc<Self>,
        account: &Arc<Account>,
        range: SeqRange,
        (first, last): (i64, i64),
        boundary: ReadBoundary,
    ) -> LogSnapshot {
        loop {
            let mut snapshot = LogSnapshot { boundary: Seq::BEGINNING, units: Vec::new() };
            let recent = self.recent.read();
            let mut next = recent.first;
            if let Some(disk) = &self.disk {
                // The segments must be listed before the flush checkpoint is read. Batches in none
                // of them were flushed before, and flushed segments may be deleted at any time.
                let segments = disk.wal.segments();
                let chosen = match boundary {
                    ReadBoundary::Lowest => disk.flush_checkpoint.get().min(recent.first.previous()),
                    ReadBoundary::Highest => disk.flush_checkpoint.get(),
                    ReadBoundary::At(after) => {
                        let oldest = segments.first().map_or(recent.first, |oldest| oldest.first().min(recent.first));
                        after.max(oldest.previous())
                    }
                };
                snapshot.boundary = chosen.max(skipped_through(&segments));
                next = next.max(snapshot.boundary.next());
                let on_disk =
                    SeqRange::new(range.after.max(snapshot.boundary), range.through.min(recent.first.previous()));
                drop(recent);
                self.add_segments(&mut snapshot.units, &segments, account, on_disk, (first, last));
            } else {
                drop(recent);
            }
            next = next.max(range.first());
            if self.add_recent_batches(&mut snapshot.units, account, next, range.through, (first, last)) {
                return snapshot;
            }
        }
    }

    /// Adds the parts of segments that are in `range` and may have timestamps in `[first, last]`.
    fn add_segments(
        self: &Arc<Self>,
        units: &mut Vec<Unit>,
        segments: &[Arc<Segment>],
        account: &Arc<Account>,
        range: SeqRange,
        (first, last): (i64, i64),
    ) {
        if range.is_empty() {
            return;
        }
        for segment in segments {
            let overlaps = segment.first() <= range.through && segment.last() > range.after;
            if overlaps && segment.min() <= last && segment.max() >= first {
                let times = (first.max(segment.min()), last.min(segment.max()));
                units.push(Unit::Segment(Arc::new(SegmentRange {
                    log: Arc::clone(self),
                    segment: Arc::clone(segment),
                    account: Arc::clone(account),
                    range,
                    times,
                })));
            }
        }
    }

    /// Adds the tenant's batches in memory from `next` to `through`. Returns false if batches were
    /// skipped meanwhile, or evicted and their segments deleted; the search must then start again.
    fn add_recent_batches(
        self: &Arc<Self>,
        units: &mut Vec<Unit>,
        account: &Arc<Account>,
        mut next: Seq,
        through: Seq,
        (first, last): (i64, i64),
    ) -> bool {
        let mut skipped = false;
        loop {
            let recent = self.recent.read();
            if next < recent.first {
                if let Some(disk) = &self.disk {
                    // The batches were evicted meanwhile. They are in the write-ahead log, unless
                    // they were flushed and trimmed.
                    let segments = disk.wal.segments();
                    let evicted = SeqRange::new(next.previous(), through.min(recent.first.previous()));
                    next = recent.first;
                    drop(recent);
                    let is_trimmed = segments.first().is_none_or(|oldest| oldest.first() > evicted.first());
                    if is_trimmed || skipped_through(&segments) > evicted.after {
                        return false;
                    }
                    self.add_segments(units, &segments, account, evicted, (first, last));
                    continue;
                }
                next = recent.first;
            }
            if !skipped {
                // All earlier batches have only timestamps before `first`.
                next = next.max(recent.first_reaching(first));
                skipped = true;
            }
            let begin = recent.index_of(next);
            let mut is_done = true;
            for batch in recent.batches.range(begin..).take(SCAN_BATCHES).take_while(|batch| batch.seq <= through) {
                is_done = false;
                next = batch.seq.next();
                if Arc::ptr_eq(&batch.account, account) && batch.max >= first && batch.min <= last {
                    units.push(Unit::Batch(Arc::clone(&batch.entries)));
                }
            }
            if is_done {
                return true;
            }
        }
    }
}

/// Returns the last flushed batch that the log has skipped. A replica that is behind a flush
/// continues after it and keeps its older segments, so the oldest does not tell where it is whole.
fn skipped_through(segments: &[Arc<Segment>]) -> Seq {
    let after_gap = segments.iter().rfind(|segment| segment.follows_flushed_gap());
    after_gap.map_or(Seq::BEGINNING, |segment| segment.first().previous())
}

/// Bytes that a batch counts for in a flush: those of its entries, or half of its memory if that is
/// more. The latter bounds flushes of empty lines.
fn flush_weight(batch: &Batch) -> u64 {
    batch.entry_bytes.max(batch.memory() as u64 / 2)
}

/// A tenant's part of a segment, within positions and times.
struct SegmentRange {
    log: Arc<ArrivalLog>,
    segment: Arc<Segment>,
    account: Arc<Account>,
    range: SeqRange,
    times: (i64, i64),
}

impl SegmentRange {
    fn disk(&self) -> Result<&DiskLog, Error> {
        let no_disk = || Error::Unavailable { what: "the write-ahead log".into(), reason: "there is none".into() };
        self.log.disk.as_ref().ok_or_else(no_disk)
    }

    /// Returns the warning about unreadable batches. Without a loss, they are those of a replica,
    /// or a flush has put them into blocks that this search does not read.
    fn warning(&self, loss: Option<Loss>, error: Error) -> Option<Error> {
        let Some(loss) = loss else { return Some(error) };
        (!loss.accepted && loss.lines.may_have(&self.account.tenant, self.times)).then(Loss::warning)
    }
}

impl SegmentEntries for SegmentRange {
    fn min(&self) -> i64 {
        self.times.0
    }

    fn max(&self) -> i64 {
        self.times.1
    }

    fn lines(&self) -> u64 {
        let span = |first: i64, last: i64| u128::from(last.abs_diff(first)) + 1;
        let all = self.segment.bytes() / LINE_BYTES;
        let within = u128::from(all) * span(self.times.0, self.times.1);

        u64::try_from(within.div_ceil(span(self.segment.min(), self.segment.max()))).unwrap_or(all)
    }

    fn batches(&self) -> Option<SeqRange> {
        let after = self.range.after.max(self.segment.first().previous());
        Some(SeqRange { after, through: self.range.through.min(self.segment.last()) })
    }

    fn visit(&self, f: &mut dyn FnMut(Arc<Entries>) -> ControlFlow<()>) -> Result<(), Error> {
        let disk = self.disk()?;
        let mut loss = None;
        self.segment.scan(self.range, self.times, &self.account.tenant, |item| match item {
            WalItem::Record(stored) => match disk.batch(&stored, &self.account) {
                Ok(batch) => f(batch.entries),
                Err(error) => {
                    loss = self.warning(self.log.note_undecodable(stored.seq), error).or(loss.take());
                    ControlFlow::Continue(())
                }
            },
            WalItem::Missing(missing) => {
                if missing.reason == GapReason::Corrupt {
                    let error = corrupt(missing.first, "it cannot be read");
                    loss = self.warning(self.log.note_missing(missing), error).or(loss.take());
                }
                ControlFlow::Continue(())
            }
        })?;
        loss.map_or(Ok(()), Err)
    }
}
