//! State of an open log, and appending.
//!
//! Invariants:
//! * Only the holder of [`WalWriter`] changes the end of the log.
//! * Sequence numbers are appended without gaps, each once.
//! * Nothing is appended after bytes that are not an acknowledged record.
//! * At most [`MAX_UNSYNCED_RECORDS`] numbers follow the last one that a power failure leaves.
//! * An append takes amortized constant time, however many segments the log has.
//!
//! Lock order: writer, trimming, syncs, segment list, ages, state of a segment, its file.

use std::fmt;
use std::io::{self, IoSlice};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use parking_lot::{Condvar, Mutex, RwLock};
use smallvec::SmallVec;
use tailwater_model::{AtomicSeq, LogId, LogLimiter, Seq};

use super::age::{Ages, SEGMENT_SPAN};
use super::disk::{Disk, LockGuard, append_all};
use super::format::{MAX_PAYLOAD_BYTES, SEGMENT_HEADER_BYTES, SegmentHeader, crc_seed, encode_header};
use super::index::Tenants;
use super::list::SegmentList;
use super::meta::{Meta, MetaFile};
use super::metrics::Metrics;
use super::retire::RetiredSize;
use super::segment::Segment;
use super::sync::SyncState;
use super::sync_thread::{SyncSignal, SyncThread};
use super::{Config, GapReason, MAX_UNSYNCED_RECORDS, Record, SyncPolicy};
use crate::Error;
use crate::state_file::StateFile;

/// Number of payload parts that are written without an allocation.
const INLINE_PARTS: usize = 16;

/// Number of unsynced records that starts a sync, whatever the policy.
const SYNC_AFTER_RECORDS: u64 = MAX_UNSYNCED_RECORDS / 4;

/// Number of unsynced segments that starts a sync, whatever the policy. It bounds the work of the
/// next sync, and thus the time to close the log or to open it after a kill.
const SYNC_AFTER_SEGMENTS: usize = 64;

/// Error numbers of a process and of a system without free file descriptors: `EMFILE`, `ENFILE`.
const OUT_OF_FILES: [i32; 2] = [24, 23];

/// An open [write-ahead log](super). Dropping it without [`Wal::close`] has the effect of a killed
/// process.
pub struct Wal {
    pub(super) shared: Arc<WalShared>,
    pub(super) sync_thread: Mutex<Option<SyncThread>>,
}

pub(super) struct WalShared {
    pub(super) config: Config,
    pub(super) disk: Arc<dyn Disk>,
    pub(super) log: LogId,
    pub(super) metrics: Metrics,
    pub(super) writer: Mutex<WalWriter>,
    /// Copy of [`WalWriter::next`], for readers that must not wait for the disk.
    pub(super) next: AtomicSeq,
    /// Held while segments are deleted.
    pub(super) trimming: Mutex<()>,
    /// No other lock is taken while this one is held.
    pub(super) meta: Mutex<MetaFile>,
    pub(super) retired: Mutex<RetiredSize>,
    pub(super) ages: Arc<StateFile<Ages>>,
    pub(super) segment_list: RwLock<SegmentList>,
    pub(super) syncs: Mutex<SyncState>,
    /// Signalled after each sync.
    pub(super) sync_done: Condvar,
    pub(super) sync_signal: SyncSignal,
    /// Last sequence number that survives a power failure, with all records before it.
    pub(super) synced: AtomicSeq,
    /// Last sequence number up to which all records are in blocks.
    pub(super) flushed_through: AtomicSeq,
    /// Last sequence number when the log was opened. Records up to here were acknowledged by an
    /// earlier process.
    pub(super) last_at_open: Seq,
    /// True if another log assigns the sequence numbers.
    pub(super) is_replica: bool,
    pub(super) sync_error_limiter: LogLimiter,
    pub(super) _guard: Box<dyn LockGuard>,
}

/// The end of the log, where records are appended.
pub(super) struct WalWriter {
    pub(super) active: Arc<Segment>,
    /// Sequence number of the next record.
    pub(super) next: Seq,
    /// Buffer for record headers, reused to save allocations.
    header: Vec<u8>,
    /// True if a failed append may have left bytes after the end of the active segment.
    pub(super) torn: bool,
    /// True if the next record starts a new segment.
    pub(super) roll: bool,
    /// Changes that must be on disk before the first append.
    pub(super) start: Option<PendingStart>,
    /// Range that must be recorded as skipped before the next append, after a failed sync.
    pub(super) discarded: Option<DiscardedRange>,
    pub(super) closed: bool,
}

/// Changes that must be on disk before the first append: first the skipped numbers, then the boot
/// ID.
pub(super) struct PendingStart {
    pub(super) skip: Option<SegmentHeader>,
    pub(super) meta: Meta,
}

/// Numbers that must be recorded as skipped, and segments from which their records are deleted
/// afterwards.
pub(super) struct DiscardedRange {
    pub(super) from: Seq,
    pub(super) segments: Vec<Arc<Segment>>,
}

impl WalWriter {
    pub(super) fn new(active: Arc<Segment>, next: Seq, roll: bool, start: Option<PendingStart>) -> Self {
        Self { active, next, header: Vec::new(), torn: false, roll, start, discarded: None, closed: false }
    }
}

impl Wal {
    /// Appends a record. Its payload is the concatenation of the parts. The record survives the
    /// death of the process once this returns, and a power failure once it is synced.
    ///
    /// # Errors
    /// [`Error::Full`] if the disk, a quota or `max_bytes` leaves no room. Other errors of the
    /// disk. [`Error::Unavailable`] if [`MAX_UNSYNCED_RECORDS`] wait for a sync. A wrong sequence
    /// number, or a payload above [`MAX_PAYLOAD_BYTES`]. The record is then not in the log, its
    /// number stays free, and the next append may succeed.
    pub fn append(&self, record: &Record<'_>, payload: &[&[u8]]) -> Result<(), Error> {
        let mut writer = self.shared.writer.lock();
        let result = self.shared.append(&mut writer, record, payload);
        if result.is_err() {
            self.shared.metrics.append_failures.inc();
        }
        result
    }

    /// ID of the log.
    #[must_use]
    pub fn log(&self) -> LogId {
        self.shared.log
    }

    /// Sequence number that the next record must have.
    #[must_use]
    pub fn next(&self) -> Seq {
        self.shared.next.load(Ordering::Acquire)
    }

    /// Current segments, oldest first, at least one. A segment stays readable while it is
    /// referenced, even after its deletion.
    #[must_use]
    pub fn segments(&self) -> Arc<Vec<Arc<Segment>>> {
        self.shared.segment_list.read().snapshot()
    }

    /// Oldest sequence number that may still be in the log. Lost records count as part of it, so
    /// that they are not taken for trimmed ones.
    #[must_use]
    pub fn first(&self) -> Seq {
        match self.shared.segment_list.read().as_slice().first().map(|oldest| oldest.header) {
            Some(SegmentHeader { from, reason: GapReason::Corrupt, .. }) => from,
            Some(header) => header.first,
            None => Seq::BEGINNING.next(),
        }
    }

    /// Size of all segments in bytes.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.shared.bytes()
    }

    /// Syncs all records and marks the log as cleanly closed. Later appends fail.
    ///
    /// # Errors
    /// Not everything could be written. The log then counts as not closed, and the call may be
    /// repeated.
    pub fn close(&self) -> Result<(), Error> {
        self.shared.writer.lock().closed = true;
        drop(self.sync_thread.lock().take());
        self.shared.sync_now()?;
        let mut writer = self.shared.writer.lock();
        self.shared.persist_start(&mut writer)?;
        self.shared.persist_discarded(&mut writer)?;
        self.shared.truncate_torn(&mut writer)?;
        let (log, boot, next) = (self.shared.log, self.shared.disk.boot_id(), writer.next);
        let meta = Meta { log, boot, clean: true, next, synced: next.previous(), trimmed: None };
        let saved = self.shared.save_meta(&meta);
        saved.map_err(|error| Error::io("mark the write-ahead log as closed", error))
    }
}

impl Drop for Wal {
    fn drop(&mut self) {
        drop(self.sync_thread.lock().take());
    }
}

impl fmt::Debug for Wal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Wal")
            .field("config", &self.shared.config)
            .field("log", &self.shared.log)
            .finish_non_exhaustive()
    }
}

impl WalShared {
    fn append(&self, writer: &mut WalWriter, record: &Record<'_>, payload: &[&[u8]]) -> Result<(), Error> {
        self.prepare_append(writer)?;
        let refused = |text: String| Err(Error::io("append", io::Error::new(io::ErrorKind::InvalidInput, text)));
        if record.seq != writer.next || record.seq == Seq::MAX {
            return refused(format!("record {} comes where {} is next", record.seq, writer.next));
        }
        self.limit_unsynced(writer)?;
        let len: usize = payload.iter().map(|part| part.len()).sum();
        if len > MAX_PAYLOAD_BYTES {
            return refused(format!("a payload of {len} bytes, the most is {MAX_PAYLOAD_BYTES}"));
        }
        let mut header = std::mem::take(&mut writer.header);
        encode_header(&mut header, crc_seed(self.log), record, payload);
        let mut parts: SmallVec<IoSlice<'_>, INLINE_PARTS> = SmallVec::new();
        let size = (header.len() + len) as u64;
        let mut try_write = || {
            parts.clear();
            parts.push(IoSlice::new(&header));
            parts.extend(payload.iter().map(|part| IoSlice::new(part)));
            self.write(writer, record, &mut parts, size)
        };
        let mut result = try_write();
        if matches!(result, Err(Error::Full { .. })) && self.reclaim_space() {
            result = try_write();
        }
        drop(parts);
        writer.header = header;
        result
    }

    /// Starts a sync once many records are unsynced, and refuses more than the numbers that are
    /// skipped after a power failure can cover. A replica assigns no numbers.
    fn limit_unsynced(&self, writer: &WalWriter) -> Result<(), Error> {
        // `meta` has the numbers up to `last_at_open`, even if their records are not synced.
        let unsynced = writer.next.previous() - self.synced().max(self.last_at_open);
        if unsynced < SYNC_AFTER_RECORDS || self.is_replica {
            return Ok(());
        }
        self.sync_signal.request();
        if unsynced < MAX_UNSYNCED_RECORDS {
            return Ok(());
        }
        let reason = format!("{unsynced} records are not synced yet, because the disk fails or is too slow");
        Err(Error::unavailable(self.what(), reason))
    }

    fn write(
        &self,
        writer: &mut WalWriter,
        record: &Record<'_>,
        parts: &mut [IoSlice<'_>],
        size: u64,
    ) -> Result<(), Error> {
        self.truncate_torn(writer)?;
        let end = writer.active.bytes();
        let is_old = writer.active.accepted().is_some_and(|of| record.accepted_at.since(of.first) >= SEGMENT_SPAN);
        let roll = writer.roll
            || is_old
            || (end > SEGMENT_HEADER_BYTES && end.saturating_add(size) > self.config.segment_bytes);
        if self.config.max_bytes > 0 {
            let more = size + if roll { SEGMENT_HEADER_BYTES } else { 0 };
            if self.bytes().saturating_add(self.retired.lock().bytes).saturating_add(more) > self.config.max_bytes {
                return Err(Error::Full { what: self.what() });
            }
        }
        if roll {
            match self.roll_segment(writer) {
                // The segment grows beyond its size until a file can be opened.
                Err(Error::Io { source, .. }) if !writer.roll && is_out_of_files(&source) => {}
                result => result?,
            }
        }
        let active = Arc::clone(&writer.active);
        let offset = active.bytes();
        if let Err(error) = active.file.open().and_then(|file| append_all(&*file, parts)) {
            writer.torn = true;
            // If this fails too, the next append retries it and is refused until it succeeds.
            let _ = self.truncate_torn(writer);
            return Err(active.error("append to", error));
        }
        let (tenants, stretch_bytes) = (Tenants::of(record.tenant), self.segment_list.read().stretch_bytes());
        let mut state = active.state.write();
        state.add(offset + size, record.seq, (record.min, record.max), tenants, stretch_bytes);
        state.note_accepted(record.accepted_at);
        drop(state);

        self.set_next(writer, record.seq + 1);
        self.metrics.records.inc();
        self.metrics.appended_bytes.inc_by(size);
        Ok(())
    }

    pub(super) fn set_next(&self, writer: &mut WalWriter, next: Seq) {
        writer.next = next;
        self.next.store(next, Ordering::Release);
    }

    /// Completes all changes that must precede an append.
    pub(super) fn prepare_append(&self, writer: &mut WalWriter) -> Result<(), Error> {
        self.sync_signal.on_append();
        if writer.closed {
            return Err(Error::unavailable(self.what(), "it is closed"));
        }
        self.persist_start(writer)?;
        self.persist_discarded(writer)?;
        self.truncate_torn(writer)
    }

    /// Truncates the bytes that a failed append has left.
    pub(super) fn truncate_torn(&self, writer: &mut WalWriter) -> Result<(), Error> {
        if writer.torn {
            let cut = writer.active.file.open().and_then(|file| file.truncate(writer.active.bytes()));
            cut.map_err(|error| writer.active.error("cut back", error))?;
            writer.torn = false;
        }
        Ok(())
    }

    /// Starts a new segment.
    pub(super) fn roll_segment(&self, writer: &mut WalWriter) -> Result<(), Error> {
        let active = Arc::clone(&writer.active);
        let empty = active.first() == writer.next;
        if empty && !active.state.read().sync_failed {
            // A new segment would be identical.
            writer.roll = false;
            return Ok(());
        }
        // An empty segment that could not be synced is written again.
        let header = SegmentHeader { log: self.log, first: writer.next, from: writer.next, reason: GapReason::Trimmed };
        let header = if empty { active.header } else { header };
        let made = Segment::create(&self.disk, &self.config.dir, header, &self.metrics);
        let segment = made.map_err(|error| Error::io("begin a segment of the write-ahead log", error))?;
        if empty {
            // One change, because trimming the old segment would take the file of the new one.
            self.change_list(|list| list.edit(|list| drop(list.splice(list.len() - 1.., [Arc::clone(&segment)]))));
            (writer.active, writer.roll) = (segment, false);
        } else {
            self.activate(writer, segment);
        }
        Ok(())
    }

    /// Adds a new segment, to which records are appended from now on.
    pub(super) fn activate(&self, writer: &mut WalWriter, segment: Arc<Segment>) {
        self.change_list(|list| list.push(Arc::clone(&segment)));
        (writer.active, writer.roll) = (segment, false);
        if self.segment_list.read().reaching(self.synced()).len() > SYNC_AFTER_SEGMENTS {
            self.sync_signal.request();
        }
    }

    /// Writes the changes that must precede the first append.
    pub(super) fn persist_start(&self, writer: &mut WalWriter) -> Result<(), Error> {
        if let Some(header) = writer.start.as_ref().and_then(|start| start.skip) {
            self.activate(writer, self.create_synced(header)?);
        }
        let Some(start) = &mut writer.start else { return Ok(()) };
        start.skip = None;
        let saved = self.save_meta(&start.meta);
        saved.map_err(|error| Error::io("write the write-ahead log's meta", error))?;
        writer.start = None;
        Ok(())
    }

    pub(super) fn save_meta(&self, meta: &Meta) -> io::Result<()> {
        self.meta.lock().save(meta, &*self.disk, &self.config.dir)
    }

    /// Creates a segment that survives a power failure.
    pub(super) fn create_synced(&self, header: SegmentHeader) -> Result<Arc<Segment>, Error> {
        let made = Segment::create_synced(&self.disk, &self.config.dir, header, &self.metrics);
        made.map_err(|error| Error::io("begin a segment of the write-ahead log", error))
    }

    pub(super) fn change_list(&self, change: impl FnOnce(&mut SegmentList)) {
        change(&mut self.segment_list.write());
        self.update_gauges();
    }

    pub(super) fn bytes(&self) -> u64 {
        self.segment_list.read().bytes()
    }

    pub(super) fn update_gauges(&self) {
        let list = self.segment_list.read();
        let retired = *self.retired.lock();
        self.metrics.segments.set((list.as_slice().len() + retired.segments) as i64);
        self.metrics.bytes.set(i64::try_from(list.bytes().saturating_add(retired.bytes)).unwrap_or(i64::MAX));
    }

    pub(super) fn synced(&self) -> Seq {
        self.synced.load(Ordering::Acquire)
    }

    /// Returns true if the folder is synced after files were created or deleted.
    pub(super) fn syncs_dir(&self) -> bool {
        self.config.sync != SyncPolicy::Os
    }

    pub(super) fn what(&self) -> String {
        format!("the write-ahead log {}", self.config.dir.display())
    }
}

fn is_out_of_files(error: &io::Error) -> bool {
    error.raw_os_error().is_some_and(|code| OUT_OF_FILES.contains(&code))
}
