//! A segment: its file, its end, and a sparse index.
//!
//! Invariants:
//! * `end` is the end of the last acknowledged record, so everything before it was written
//!   completely.
//! * `end` only grows, except after a failed sync, which removes all unsynced records.
//! * A search by sequence number reads at most one stretch of the index in vain.

use std::fmt;
use std::io::{self, IoSlice};
use std::path::Path;
use std::sync::Arc;

use parking_lot::{Mutex, RwLock};
use tailwater_model::{Seq, Timestamp};

use super::GapReason;
use super::age::Accepted;
use super::cursor::{Cursor, CursorItem, Garbage, Window};
use super::disk::{Disk, append_all};
use super::file::SegmentFile;
use super::format::{SEGMENT_HEADER_BYTES, SegmentHeader, crc_seed};
use super::index::{Mark, SegmentIndex, Tenants};
use super::metrics::Metrics;
use crate::Error;

/// Maximum number of corrupt ranges per segment that are reported only once. Further ones are
/// reported each time they are read.
const MAX_REPORTED: usize = 1024;

/// Reason for a lost record with a valid header.
pub(super) const BAD_PAYLOAD: &str = "a record's payload is not what was written";

/// A segment of the log.
pub struct Segment {
    pub(super) file: Arc<SegmentFile>,
    pub(super) header: SegmentHeader,
    pub(super) state: RwLock<SegmentState>,
    metrics: Metrics,
    /// Last record that an earlier process accepted; 0 if the segment is newer than this process.
    pub(super) last_at_open: Seq,
    reported: Mutex<Vec<u64>>,
}

/// Content of a segment at one instant.
#[derive(Clone, Debug)]
pub(super) struct SegmentState {
    /// Size in bytes, up to the end of the last record.
    pub(super) end: u64,
    /// Sequence number of the last record; one less than the first if there is none.
    pub(super) last: Seq,
    pub(super) records: u64,
    /// Earliest timestamp, in nanoseconds.
    pub(super) min: i64,
    /// Latest timestamp, in nanoseconds.
    pub(super) max: i64,
    /// `None` without records.
    accepted: Option<Accepted>,
    pub(super) index: SegmentIndex,
    /// Bytes that survive a power failure.
    pub(super) synced: u64,
    /// Last record that survives a power failure.
    pub(super) synced_last: Seq,
    /// True if the file name survives a power failure.
    pub(super) name_synced: bool,
    /// True if a sync has failed. Data that was unsynced then may never reach the disk, even if
    /// later syncs succeed.
    pub(super) sync_failed: bool,
}

/// Next part of a segment for a reader.
pub(super) enum SegmentPart<'a> {
    /// Records that may be of the reader's tenants.
    Read(Cursor<'a>),
    /// Records of other tenants, up to this sequence number.
    Skip(Seq),
    /// No further records.
    End,
}

/// Damage found by [`Segment::check`].
#[derive(Debug, Default)]
pub(super) struct SegmentCheck {
    /// Invalid bytes after the last record.
    pub(super) garbage: Option<Garbage>,
    /// Sectors that the disk could not read.
    pub(super) unreadable: u64,
    /// Corrupt ranges.
    pub(super) holes: u64,
    /// Records lost in them.
    pub(super) lost: u64,
}

impl SegmentState {
    pub(super) fn empty(first: Seq) -> Self {
        Self {
            end: SEGMENT_HEADER_BYTES,
            last: first - 1,
            records: 0,
            min: i64::MAX,
            max: i64::MIN,
            accepted: None,
            index: SegmentIndex::default(),
            synced: 0,
            synced_last: first - 1,
            name_synced: false,
            sync_failed: false,
        }
    }

    /// Adds the next record, which ends at the offset `end`.
    pub(super) fn add(&mut self, end: u64, seq: Seq, (min, max): (i64, i64), tenants: Tenants, stretch_bytes: u64) {
        let tenants = if seq == self.last.next() { tenants } else { Tenants::ALL };
        self.index.add(Mark { offset: self.end, after: self.last }, tenants, stretch_bytes);
        self.end = end;
        self.last = seq;
        self.records += 1;
        self.min = self.min.min(min);
        self.max = self.max.max(max);
    }

    /// Notes the acceptance time of a record.
    pub(super) fn note_accepted(&mut self, at: Timestamp) {
        let known = self.accepted.unwrap_or(Accepted { first: at, last: at });
        self.accepted = Some(Accepted { first: known.first.min(at), last: known.last.max(at) });
    }

    /// Removes all unsynced records. The time range stays and may be too wide.
    pub(super) fn drop_unsynced(&mut self) {
        self.end = self.synced.max(SEGMENT_HEADER_BYTES);
        self.last = self.synced_last;
        self.index.truncate(self.end);
    }

    /// Extends the segment by bytes in which the records up to `last` are lost.
    pub(super) fn add_lost(&mut self, end: u64, last: Seq) {
        if last > self.last {
            self.index.add(Mark { offset: self.end, after: self.last }, Tenants::ALL, 0);
        }
        (self.end, self.last) = (end, last);
    }

    /// Marks everything as surviving a power failure.
    pub(super) fn set_synced(&mut self) {
        (self.synced, self.synced_last, self.name_synced) = (self.end, self.last, true);
    }
}

impl Segment {
    /// Creates a segment. Neither the file nor its name is synced.
    pub(super) fn create(
        disk: &Arc<dyn Disk>,
        dir: &Path,
        header: SegmentHeader,
        metrics: &Metrics,
    ) -> io::Result<Arc<Self>> {
        let path = dir.join(file_name(header.first));
        let file = disk.create(&path).or_else(|error| {
            if error.kind() != io::ErrorKind::AlreadyExists {
                return Err(error);
            }
            // A failed attempt left this file, since the log has no segment of that number. The
            // file is not deleted, so that the number stays known.
            let file = disk.open(&path)?;
            file.truncate(0)?;
            Ok(file)
        })?;
        if let Err(error) = append_all(&*file, &mut [IoSlice::new(&header.encode())]) {
            let _ = file.truncate(0);
            return Err(error);
        }
        Ok(Arc::new(Self::new(SegmentFile::new(disk, path, Some(file)), header, metrics.clone())))
    }

    /// Creates a segment that survives a power failure.
    pub(super) fn create_synced(
        disk: &Arc<dyn Disk>,
        dir: &Path,
        header: SegmentHeader,
        metrics: &Metrics,
    ) -> io::Result<Arc<Self>> {
        let segment = Self::create(disk, dir, header, metrics)?;
        segment.file.open()?.sync()?;
        disk.sync_dir(dir)?;
        segment.state.write().set_synced();
        Ok(segment)
    }

    pub(super) fn new(file: Arc<SegmentFile>, header: SegmentHeader, metrics: Metrics) -> Self {
        let state = RwLock::new(SegmentState::empty(header.first));
        Self { file, header, state, metrics, last_at_open: Seq::BEGINNING, reported: Mutex::default() }
    }

    /// Scans all records and builds the index. `through` is the last number that may be in the
    /// segment. `payloads`: also verifies payloads.
    pub(super) fn check(
        &self,
        (len, through): (u64, Seq),
        window: usize,
        payloads: bool,
        stretch_bytes: u64,
    ) -> io::Result<SegmentCheck> {
        let mut check = SegmentCheck::default();
        let mut state = SegmentState::empty(self.header.first);
        let window = Window::new(&self.file, window, true);
        let start = (SEGMENT_HEADER_BYTES, self.header.first - 1);
        let mut cursor = Cursor::new(window, crc_seed(self.header.log), start, (len, through));
        loop {
            let (offset, records, reason) = match cursor.advance()? {
                CursorItem::Record(offset, header) => {
                    let whole = !payloads || cursor.verify(offset, &header)?;
                    let tenants = Tenants::of(&header.tenant);
                    state.add(cursor.offset, header.seq, (header.min, header.max), tenants, stretch_bytes);
                    state.note_accepted(header.accepted_at);
                    if whole {
                        continue;
                    }
                    (offset, 1, BAD_PAYLOAD)
                }
                CursorItem::Gap { last, offset, reason } => (offset, last - cursor.last, reason),
                CursorItem::Garbage(garbage) => {
                    check.garbage = Some(garbage);
                    continue;
                }
                CursorItem::End => break,
            };
            check.holes += 1;
            check.lost += records;
            self.report_loss(offset, records, reason);
        }
        check.unreadable = cursor.window.unreadable;
        state.index.coarsen(stretch_bytes);
        *self.state.write() = state;
        Ok(check)
    }

    /// Returns the part with the first record after `after`. Its cursor may start at an earlier
    /// record. The empty set of `tenants` selects all records.
    pub(super) fn part(&self, after: Seq, tenants: Tenants, window: usize, skip_unreadable: bool) -> SegmentPart<'_> {
        let state = self.state.read();
        let Some(run) = state.index.run(after, tenants).filter(|_| after < state.last) else { return SegmentPart::End };
        let end = run.end.unwrap_or(Mark { offset: state.end, after: state.last });
        if !run.is_match {
            return SegmentPart::Skip(end.after);
        }
        let window = Window::new(&self.file, window, skip_unreadable);
        let (start, end) = ((run.start.offset, run.start.after), (end.offset, end.after));
        SegmentPart::Read(Cursor::new(window, crc_seed(self.header.log), start, end))
    }

    /// Describes a failed operation on the file.
    pub(super) fn error(&self, operation: &str, error: io::Error) -> Error {
        Error::io(format!("{operation} {}", self.file.path().display()), error)
    }

    /// Reports a corrupt range, once.
    pub(super) fn report_loss(&self, offset: u64, records: u64, reason: &str) {
        let mut reported = self.reported.lock();
        if reported.contains(&offset) {
            return;
        }
        if reported.len() < MAX_REPORTED {
            reported.push(offset);
        }
        drop(reported);
        self.metrics.record_loss(&self.name(), offset, records, reason);
    }

    /// Acceptance times of its records; `None` if it has none.
    pub(super) fn accepted(&self) -> Option<Accepted> {
        self.state.read().accepted
    }

    /// Name of the file.
    pub(super) fn name(&self) -> String {
        file_name(self.header.first)
    }

    /// Returns true if any of it would not survive a power failure.
    pub(super) fn is_dirty(&self) -> bool {
        let state = self.state.read();
        state.synced < state.end || !state.name_synced
    }

    /// Returns true if records that an earlier process accepted would not survive a power failure.
    pub(super) fn must_preserve(&self) -> bool {
        let state = self.state.read();
        self.last_at_open > Seq::BEGINNING && (state.synced == 0 || state.synced_last < self.last_at_open)
    }

    /// First sequence number that may be in the segment.
    #[must_use]
    pub fn first(&self) -> Seq {
        self.header.first
    }

    /// Returns true if the log has skipped the batches just before this segment, because blocks had
    /// them. Older segments may still exist.
    #[must_use]
    pub fn follows_flushed_gap(&self) -> bool {
        self.header.reason == GapReason::Trimmed && self.header.from < self.header.first
    }

    /// Sequence number of the last record; one less than [`Self::first`] if there is none.
    #[must_use]
    pub fn last(&self) -> Seq {
        self.state.read().last
    }

    /// Lower bound of all timestamps, in nanoseconds.
    #[must_use]
    pub fn min(&self) -> i64 {
        self.state.read().min
    }

    /// Upper bound of all timestamps, in nanoseconds.
    #[must_use]
    pub fn max(&self) -> i64 {
        self.state.read().max
    }

    /// Size of the file in bytes.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.state.read().end
    }
}

impl fmt::Debug for Segment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Segment")
            .field("path", &self.file.path())
            .field("extent", &*self.state.read())
            .finish_non_exhaustive()
    }
}

/// Name of the segment file that starts with `first`.
pub(super) fn file_name(first: Seq) -> String {
    format!("{first:020}.wal")
}

/// Sequence number in a segment's file name; `None` for other names.
#[must_use]
pub fn parse_file_name(name: &str) -> Option<Seq> {
    let digits = name.strip_suffix(".wal")?;
    (digits.len() == 20 && digits.bytes().all(|b| b.is_ascii_digit()))
        .then(|| digits.parse().ok())?
        .filter(|n| *n > 0)
        .map(Seq::new)
}
