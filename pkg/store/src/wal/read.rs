//! Reading the log by position, in full, or by time.
//!
//! Invariants:
//! * No lock of the writer is held during file reads.
//! * Records come in order, each once.
//! * Skipped numbers are reported as [`MissingRange`].
//! * A read for one tenant skips the stretches in which the index has no record of it.
//! * Memory is limited to one window and the returned payloads.

use std::ops::ControlFlow;
use std::sync::Arc;

use bytes::Bytes;
use tailwater_model::{Seq, SeqRange, TenantId};

use super::cursor::{Cursor, CursorItem};
use super::format::RecordHeader;
use super::index::Tenants;
use super::log::WalShared;
use super::segment::{BAD_PAYLOAD, Segment, SegmentPart};
use super::{GapReason, MissingRange, Progress, StoredRecord, Wal, WalItem};
use crate::Error;

/// Bytes read at once if most payloads are skipped.
const SPARSE_WINDOW_BYTES: usize = 8 << 10;

/// Bytes read at once if everything is needed.
const RECOVERY_WINDOW_BYTES: usize = 1 << 20;

/// Bytes read at once by [`Segment::scan`], which needs some of the records.
const SEGMENT_SCAN_WINDOW_BYTES: usize = 64 << 10;

/// Maximum number of records that one [`Wal::read`] scans, selected or not.
const MAX_RECORDS_PER_READ: usize = 8192;

/// Maximum number of segments that one [`Wal::read`] scans.
const MAX_SEGMENTS_PER_READ: usize = 64;

/// Bytes of each payload that [`Wal::skim`] returns.
const PAYLOAD_HEAD_BYTES: usize = 1 << 10;

/// Bytes between two progress reports.
const PROGRESS_BYTES: u64 = 16 << 20;

/// Result of [`Wal::read`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct WalRead {
    /// Missing range directly after the start position.
    pub missing: Option<MissingRange>,
    /// Selected records after it, in order.
    pub records: Vec<StoredRecord>,
    /// Last sequence number scanned.
    pub through: Seq,
}

/// Iteration over the record headers of segments.
struct LogWalk<'a> {
    segments: &'a [Arc<Segment>],
    /// Index of the current segment.
    at: usize,
    cursor: Option<Cursor<'a>>,
    /// Offset of the last returned record.
    offset: u64,
    /// Last sequence number returned.
    last: Seq,
    through: Seq,
    window: usize,
    skip_unreadable: bool,
    /// Tenants whose stretches are read; the empty set for all.
    tenants: Tenants,
}

enum HeaderItem {
    Record(RecordHeader),
    Missing(MissingRange),
    /// Records of other tenants, up to this number.
    Skipped(Seq),
}

impl Wal {
    /// Reads the records of selected tenants after `after` up to `through`, in order. Payloads of
    /// other tenants are not read.
    ///
    /// The result ends once its payloads reach `max_bytes`, but has at least one record unless none
    /// matches or too many were scanned. It ends before a missing range, unless it starts with one.
    /// If [`WalRead::through`] is less than `through`, more may follow.
    ///
    /// # Errors
    /// Errors of the disk.
    pub fn read(
        &self,
        after: Seq,
        through: Seq,
        max_bytes: usize,
        select: impl FnMut(&TenantId) -> bool,
    ) -> Result<WalRead, Error> {
        self.read_where(SeqRange::new(after, through), max_bytes, Tenants::default(), select)
    }

    /// Like [`Wal::read`] for one tenant. Most headers of other tenants are not read either.
    ///
    /// # Errors
    /// Errors of the disk.
    pub fn read_tenant(&self, after: Seq, through: Seq, max_bytes: usize, tenant: &TenantId) -> Result<WalRead, Error> {
        self.read_where(SeqRange::new(after, through), max_bytes, Tenants::of(tenant), |other| other == tenant)
    }

    fn read_where(
        &self,
        range: SeqRange,
        max_bytes: usize,
        tenants: Tenants,
        mut select: impl FnMut(&TenantId) -> bool,
    ) -> Result<WalRead, Error> {
        let (segments, range) = self.shared.segments_of_read(range);
        let after = range.after;
        let mut walk = LogWalk { tenants, ..LogWalk::new(&segments, range, SPARSE_WINDOW_BYTES, false) };
        let mut read = WalRead { missing: None, records: Vec::new(), through: after };
        let mut bytes = 0;
        for _ in 0..MAX_RECORDS_PER_READ {
            let Some(next) = self.shared.next(&mut walk)? else { break };
            let missing = match next {
                HeaderItem::Missing(missing) => missing,
                HeaderItem::Skipped(last) => {
                    read.through = last;
                    continue;
                }
                HeaderItem::Record(header) => {
                    if !select(&header.tenant) {
                        read.through = header.seq;
                        continue;
                    }
                    match walk.payload(header)? {
                        WalItem::Missing(missing) => missing,
                        WalItem::Record(stored) => {
                            bytes += stored.payload.len();
                            read.through = stored.seq;
                            read.records.push(stored);
                            if bytes >= max_bytes {
                                break;
                            }
                            continue;
                        }
                    }
                }
            };
            if read.through > after {
                break;
            }
            read.through = missing.last;
            read.missing = Some(missing);
        }
        Ok(read)
    }

    /// Passes all records and missing ranges after a position to `f`, in order, until it returns
    /// `Break`. Sectors that the disk cannot read count as corrupt.
    ///
    /// # Errors
    /// Errors of the disk.
    pub fn recover(
        &self,
        after: Seq,
        mut f: impl FnMut(WalItem) -> ControlFlow<()>,
        mut progress: impl FnMut(Progress),
    ) -> Result<(), Error> {
        let through = self.next().previous();
        let segments = self.segments();
        let walk = LogWalk::new(&segments, SeqRange::new(after, through), RECOVERY_WINDOW_BYTES, true);
        let visit = |walk: &mut LogWalk<'_>, item| match item {
            HeaderItem::Record(header) => walk.payload(header).map(&mut f),
            HeaderItem::Missing(missing) => Ok(f(WalItem::Missing(missing))),
            HeaderItem::Skipped(_) => Ok(ControlFlow::Continue(())),
        };
        if self.shared.walk(walk, visit, &mut progress)?.is_continue() {
            let total = segments.iter().map(|segment| segment.bytes()).sum();
            progress(Progress { done: total, total });
        }
        Ok(())
    }

    /// Like [`Wal::recover`] for the old segments, without reading whole payloads. A segment is old
    /// if at least `newer_bytes` and `keep_bytes` follow it. `f` receives records with an
    /// unverified beginning of their payloads, and the lengths of the whole payloads.
    ///
    /// # Errors
    /// Errors of the disk.
    pub fn skim(
        &self,
        after: Seq,
        newer_bytes: u64,
        mut f: impl FnMut(WalItem, usize) -> ControlFlow<()>,
        mut progress: impl FnMut(Progress),
    ) -> Result<(), Error> {
        let segments = self.segments();
        let mut remaining = newer_bytes.max(self.shared.config.keep_bytes).max(1);
        let is_old = |segment: &&Arc<Segment>| {
            let is_old = remaining == 0;
            remaining = remaining.saturating_sub(segment.bytes());
            is_old
        };
        let Some(newest_old) = segments.iter().rev().find(is_old) else { return Ok(()) };
        let walk = LogWalk::new(&segments, SeqRange::new(after, newest_old.last()), SPARSE_WINDOW_BYTES, true);
        let visit = |walk: &mut LogWalk<'_>, item| match item {
            HeaderItem::Record(header) => {
                let len = header.payload_len;
                walk.payload_head(header).map(|item| f(item, len))
            }
            HeaderItem::Missing(missing) => Ok(f(WalItem::Missing(missing), 0)),
            HeaderItem::Skipped(_) => Ok(ControlFlow::Continue(())),
        };
        self.shared.walk(walk, visit, &mut progress).map(drop)
    }
}

impl WalShared {
    /// Returns the segments that a read scans, and the part of its range that they account for.
    fn segments_of_read(&self, range: SeqRange) -> (Vec<Arc<Segment>>, SeqRange) {
        let list = self.segment_list.read();
        let rest = &list.as_slice()[index_of(list.as_slice(), range.first())..];
        match rest.get(..MAX_SEGMENTS_PER_READ).filter(|_| rest.len() > MAX_SEGMENTS_PER_READ) {
            Some(some @ [.., last]) => (some.to_vec(), SeqRange::new(range.after, range.through.min(last.last()))),
            _ => (rest.to_vec(), range),
        }
    }

    /// Passes all items to `visit` until it returns `Break`, and reports the position in the log.
    fn walk<'a>(
        &self,
        mut walk: LogWalk<'a>,
        mut visit: impl FnMut(&mut LogWalk<'a>, HeaderItem) -> Result<ControlFlow<()>, Error>,
        progress: &mut dyn FnMut(Progress),
    ) -> Result<ControlFlow<()>, Error> {
        let size = |segments: &[Arc<Segment>]| segments.iter().map(|segment| segment.bytes()).sum::<u64>();
        let total = size(walk.segments);
        let (mut at, mut before, mut reported) = (0, 0, 0);
        while let Some(item) = self.next(&mut walk)? {
            before += size(&walk.segments[at..walk.at]);
            at = walk.at;
            let done = before + walk.offset;
            if done >= reported + PROGRESS_BYTES {
                reported = done;
                progress(Progress { done, total });
            }
            if visit(&mut walk, item)?.is_break() {
                return Ok(ControlFlow::Break(()));
            }
        }
        Ok(ControlFlow::Continue(()))
    }

    /// Returns the next item. Includes skipped numbers that are not yet recorded on disk.
    fn next(&self, walk: &mut LogWalk<'_>) -> Result<Option<HeaderItem>, Error> {
        if let Some(next) = walk.next()? {
            return Ok(Some(next));
        }
        if walk.last >= walk.through || walk.at < walk.segments.len() {
            return Ok(None);
        }
        let writer = self.writer.lock();
        let (last, reason) =
            (writer.next - 1, if writer.start.is_some() { GapReason::Crash } else { GapReason::Failed });
        Ok((last > walk.last).then(|| walk.missing(last, reason)))
    }
}

impl Segment {
    /// Passes the tenant's records in `range` that may have lines in `[min, max]` to `f`, in order,
    /// until it returns `Break`. Missing ranges of the segment are passed too.
    ///
    /// # Errors
    /// Errors of the disk.
    pub fn scan(
        self: &Arc<Self>,
        range: SeqRange,
        (min, max): (i64, i64),
        tenant: &TenantId,
        mut f: impl FnMut(WalItem) -> ControlFlow<()>,
    ) -> Result<(), Error> {
        let after = range.after.max(self.header.from.previous());
        let range = SeqRange { after, ..range };
        let walk = LogWalk::new(std::slice::from_ref(self), range, SEGMENT_SCAN_WINDOW_BYTES, false);
        let mut walk = LogWalk { tenants: Tenants::of(tenant), ..walk };
        while let Some(next) = walk.next()? {
            let item = match next {
                HeaderItem::Record(header) if header.min > max || header.max < min || header.tenant != *tenant => {
                    continue;
                }
                HeaderItem::Skipped(_) => continue,
                HeaderItem::Record(header) => walk.payload(header)?,
                HeaderItem::Missing(missing) => WalItem::Missing(missing),
            };
            if f(item).is_break() {
                return Ok(());
            }
        }
        Ok(())
    }
}

impl<'a> LogWalk<'a> {
    fn new(segments: &'a [Arc<Segment>], range: SeqRange, window: usize, skip_unreadable: bool) -> Self {
        Self {
            segments,
            at: index_of(segments, range.first()),
            cursor: None,
            offset: 0,
            last: range.after,
            through: range.through,
            window,
            skip_unreadable,
            tenants: Tenants::default(),
        }
    }

    /// Returns the next record header, or the missing range before it.
    fn next(&mut self) -> Result<Option<HeaderItem>, Error> {
        while self.last < self.through {
            let Some(segment) = self.segments.get(self.at) else { break };
            let Some(cursor) = &mut self.cursor else {
                let header = &segment.header;
                if header.from > self.last.next() {
                    let reason = if self.at == 0 { GapReason::Trimmed } else { GapReason::Corrupt };
                    return Ok(Some(self.missing(header.from.previous(), reason)));
                }
                if header.first > self.last.next() {
                    return Ok(Some(self.missing(header.first.previous(), header.reason)));
                }
                match segment.part(self.last, self.tenants, self.window, self.skip_unreadable) {
                    SegmentPart::Read(cursor) => self.cursor = Some(cursor),
                    SegmentPart::Skip(last) => {
                        self.last = last.min(self.through);
                        return Ok(Some(HeaderItem::Skipped(self.last)));
                    }
                    SegmentPart::End => (self.at, self.offset) = (self.at + 1, 0),
                }
                continue;
            };
            let before = cursor.last;
            match cursor.advance().map_err(|error| segment.error("read", error))? {
                CursorItem::Record(offset, header) if header.seq > self.last => {
                    if header.seq > self.through {
                        break;
                    }
                    self.last = header.seq;
                    self.offset = offset;
                    return Ok(Some(HeaderItem::Record(header)));
                }
                CursorItem::Record(..) => {}
                CursorItem::Gap { last, offset, reason } => {
                    segment.report_loss(offset, last - before, reason);
                    if last > self.last {
                        return Ok(Some(self.missing(last, GapReason::Corrupt)));
                    }
                }
                CursorItem::Garbage(garbage) if cursor.through() > before => {
                    segment.report_loss(garbage.offset, cursor.through() - before, garbage.reason);
                }
                CursorItem::Garbage(_) => {}
                CursorItem::End => {
                    let last = cursor.through();
                    self.cursor = None;
                    if last > self.last {
                        return Ok(Some(self.missing(last, GapReason::Corrupt)));
                    }
                }
            }
        }
        Ok(None)
    }

    /// Returns the range from the last returned number to `last`, limited to the requested range.
    fn missing(&mut self, last: Seq, reason: GapReason) -> HeaderItem {
        let first = self.last + 1;
        self.last = last.min(self.through);
        HeaderItem::Missing(MissingRange { first, last: self.last, reason })
    }

    /// Reads the payload of the record that [`Self::next`] has just returned.
    fn payload(&mut self, header: RecordHeader) -> Result<WalItem, Error> {
        let missing =
            WalItem::Missing(MissingRange { first: header.seq, last: header.seq, reason: GapReason::Corrupt });
        let (Some(segment), Some(cursor)) = (self.segments.get(self.at), &mut self.cursor) else { return Ok(missing) };
        let payload = cursor.payload(self.offset, &header);
        let payload = payload.map_err(|error| segment.error("read", error))?;
        let Some(payload) = payload else {
            segment.report_loss(self.offset, 1, BAD_PAYLOAD);
            return Ok(missing);
        };
        Ok(record(header, Bytes::from(payload)))
    }

    /// Like [`Self::payload`] with only the beginning of the payload, which is not verified.
    fn payload_head(&mut self, header: RecordHeader) -> Result<WalItem, Error> {
        let (Some(segment), Some(cursor)) = (self.segments.get(self.at), &mut self.cursor) else {
            return self.payload(header);
        };
        let head = cursor.payload_head(self.offset, &header, PAYLOAD_HEAD_BYTES);
        let head = Bytes::copy_from_slice(head.map_err(|error| segment.error("read", error))?);
        Ok(record(header, head))
    }
}

/// Index of the segment that accounts for a sequence number; 0 if it is before all.
fn index_of(segments: &[Arc<Segment>], seq: Seq) -> usize {
    segments.partition_point(|segment| segment.header.from <= seq).saturating_sub(1)
}

fn record(header: RecordHeader, payload: Bytes) -> WalItem {
    let RecordHeader { seq, accepted_at, tenant, tenant_lines, min, max, lines, .. } = header;
    WalItem::Record(StoredRecord { seq, accepted_at, tenant, tenant_lines, min, max, lines, payload })
}
