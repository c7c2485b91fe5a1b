//! Opening of a log that is on disk, and replay of its records.
//!
//! Invariants:
//! * The records of the write-ahead log are read once, in order, one at a time. Memory then holds
//!   the newest batches that are not in blocks. Nothing is appended meanwhile.
//! * Old segments, which would be trimmed if they were flushed, only restore the counts of lines.
//!   Their payloads are not decoded, so a long backlog restores no more streams than a short one.
//! * A log with a payload of a newer version is refused, because a flush would drop its lines.
//! * Where records are lost, no earlier batch stays in memory. Readers therefore pass the loss on
//!   disk, where it is reported.

use std::ops::ControlFlow;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use tailwater_model::{Clock, Seq, Timestamp};
use tailwater_store::catalog::LineBounds;
use tailwater_store::wal::{
    self, FoundLog, GapReason, MissingRange, OpenSummary, OpenedWal, Origin, Progress, StoredRecord, Wal, WalItem,
    WrittenFile,
};
use tailwater_store::{Error, Stream};

use super::append::AppendObserver;
use super::disk::{DiskLog, check_version, decode_batch, lines_before};
use super::flush_checkpoint::{FlushCheckpoint, check_checkpoint_version};
use super::memory::{Evicted, RecentBatches};
use super::{Account, ArrivalLog, payload};
use crate::batch::Batch;

/// Minimum of the newest bytes of the write-ahead log that are decoded.
const MIN_REPLAY_BYTES: u64 = 16 << 20;

/// Observer of replayed batches, for which no push waits.
struct NoopObserver;

impl AppendObserver for NoopObserver {
    fn on_placed(&mut self, _seq: Seq, _accepted_at: Timestamp) {}

    fn on_published(&mut self) {}

    fn on_failed(&mut self) {}
}

/// The part that a copy plays for its log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LogRole {
    /// It takes the pushes.
    Owner,
    /// Other copies may have the batches that it has lost.
    Replica,
    /// It is retired, and has no replicas.
    OnlyCopy,
}

/// Locks and scans a node's own log. Blocks.
///
/// # Errors
/// Errors of [`FoundLog::scan`].
pub(crate) fn scan(config: wal::Config, disk: Arc<dyn wal::Disk>) -> Result<FoundLog, Error> {
    check_checkpoint_version(&config.dir)?;
    FoundLog::scan(config, disk)
}

impl ArrivalLog {
    /// Creates the arrival log of an opened write-ahead log, whose folder and sync policy are
    /// given. Memory is empty until [`ArrivalLog::recover`] has run, and then holds at most
    /// `memory` bytes.
    ///
    /// # Errors
    /// The thread that syncs the log cannot be started.
    pub(crate) fn open(
        memory: usize,
        dir_and_sync: (PathBuf, wal::SyncPolicy),
        opened: OpenedWal,
        clock: Arc<dyn Clock>,
    ) -> Result<(Arc<Self>, OpenSummary), Error> {
        let (log, found) = Self::from_opened(memory, dir_and_sync, opened, clock, LogRole::Owner);
        log.start_syncing()
            .map_err(|source| Error::Io { what: "start the thread that syncs the write-ahead log".into(), source })?;
        Ok((log, found))
    }

    /// Opens a replica of a log, or creates it. Otherwise like [`ArrivalLog::open`]. Blocks.
    ///
    /// # Errors
    /// Errors of [`Wal::open_replica`].
    pub(crate) fn open_replica(
        memory: usize,
        config: wal::Config,
        disk: Arc<dyn wal::Disk>,
        origin: Origin,
        role: LogRole,
        clock: Arc<dyn Clock>,
    ) -> Result<(Arc<Self>, OpenSummary), Error> {
        check_checkpoint_version(&config.dir)?;
        let dir_and_sync = (config.dir.clone(), config.sync);
        let opened = Wal::open_replica(config, disk, wal::Metrics::default(), origin)?;
        Ok(Self::from_opened(memory, dir_and_sync, opened, clock, role))
    }

    fn from_opened(
        memory: usize,
        (dir, sync): (PathBuf, wal::SyncPolicy),
        opened: OpenedWal,
        clock: Arc<dyn Clock>,
        role: LogRole,
    ) -> (Arc<Self>, OpenSummary) {
        let before = opened.wal.first().previous();
        let written = (role != LogRole::Replica).then(|| WrittenFile::open(&dir, opened.log));
        let flush_checkpoint = FlushCheckpoint::open(dir, opened.log, (before, opened.next.previous()));
        let disk = Some(DiskLog::new(opened.wal, sync, flush_checkpoint, written));
        (Arc::new(Self::new(opened.log, RecentBatches::new(memory, before), disk, clock, role)), opened.summary)
    }

    /// Replays the write-ahead log. All callbacks receive `context`. Blocks.
    ///
    /// * `account`: returns the account for a record. Called for every record, in order.
    /// * `stream`: returns the stream for a label text of the record's tenant and the stored value
    ///   of its `service_name`.
    /// * `on_batch`: called for every decoded batch.
    ///
    /// # Errors
    /// The disk failed, or a newer version wrote a payload.
    pub(crate) fn recover<C>(
        &self,
        context: &mut C,
        mut account: impl FnMut(&mut C, &StoredRecord) -> Arc<Account>,
        mut stream: impl FnMut(&mut C, &[u8], Option<&str>) -> Result<Arc<Stream>, tailwater_wire::Error>,
        mut on_batch: impl FnMut(&mut C, &Batch),
        mut progress: impl FnMut(Progress),
    ) -> Result<(), Error> {
        let Some(disk) = &self.disk else { return Ok(()) };
        self.skim(disk, |stored| account(context, stored), &mut progress)?;
        let mut version = Ok(());
        let replay = |item| {
            match item {
                WalItem::Record(stored) => {
                    version = check_version(&stored);
                    if version.is_err() {
                        return ControlFlow::Break(());
                    }
                    let account = account(context, &stored);
                    account.continue_from(&stored);
                    let batch =
                        decode_batch(&stored, &account, |text, service_name| stream(context, text, service_name));
                    if let Ok(batch) = &batch {
                        on_batch(context, batch);
                    }
                    self.add_stored(&stored, &account, batch, &mut NoopObserver);
                    if stored.seq <= self.flushed_through() {
                        self.recent.write().evict_through(stored.seq, &mut Evicted::new());
                    }
                }
                WalItem::Missing(missing) => self.add_missing(missing),
            }
            ControlFlow::Continue(())
        };
        disk.wal.recover(self.head(), replay, progress)?;
        version?;
        self.skip_through(disk.wal.next().previous(), GapReason::Failed, || ());
        disk.backlog.lock().finish_recovery();
        Ok(())
    }

    /// Restores the counts of lines from the old segments, as if their batches had been evicted.
    fn skim(
        &self,
        disk: &DiskLog,
        mut account: impl FnMut(&StoredRecord) -> Arc<Account>,
        progress: impl FnMut(Progress),
    ) -> Result<(), Error> {
        let mut version = Ok(());
        let count = |item, payload_len| {
            match item {
                WalItem::Record(head) => {
                    if check_version(&head).is_err() {
                        // Only the checksum of the whole payload tells a version from damage.
                        let whole = disk.wal.read(head.seq.previous(), head.seq, 1, |_| true);
                        version = whole.and_then(|whole| whole.records.iter().try_for_each(check_version));
                    }
                    let entry_bytes = payload::estimate_entry_bytes(&head.payload, head.lines);
                    self.add_evicted(disk, &head, &account(&head), entry_bytes.unwrap_or(payload_len as u64));
                }
                WalItem::Missing(missing) => self.add_missing(missing),
            }
            if version.is_ok() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        };
        disk.wal.skim(self.head(), MIN_REPLAY_BYTES.max(self.max_memory() as u64), count, progress)?;
        version
    }

    /// Counts a record whose batch stays on disk. Memory must be empty.
    fn add_evicted(&self, disk: &DiskLog, stored: &StoredRecord, account: &Account, entry_bytes: u64) {
        self.note_written(stored.seq, LineBounds::new(&stored.tenant, stored.min, stored.max), entry_bytes);
        account.set_counts(stored.tenant_lines);
        account.last.store(stored.seq, Ordering::Relaxed);
        self.accept_clock.lock().restore(stored.seq, stored.accepted_at);
        self.skip_through(stored.seq, GapReason::Trimmed, || ());
        let mut recent = self.recent.write();
        disk.backlog.lock().add(stored.seq, recent.entry_bytes, stored.accepted_at);
        recent.entry_bytes = recent.entry_bytes.saturating_add(entry_bytes);
        recent.forget_gaps();
    }

    fn add_missing(&self, missing: MissingRange) {
        let loss = self.note_missing(missing);
        if missing.reason == GapReason::Crash {
            self.note_skipped(missing, loss);
        }
        if missing.reason == GapReason::Corrupt {
            self.record_loss(missing.first, missing.last);
        }
        self.skip_through(missing.last, missing.reason, || ());
    }

    /// Adds the batch of a record that is in the write-ahead log. The lines of a batch that could
    /// not be decoded are lost.
    pub(super) fn add_stored(
        &self,
        stored: &StoredRecord,
        account: &Account,
        batch: Result<Batch, Error>,
        observer: &mut dyn AppendObserver,
    ) {
        match batch {
            Ok(batch) => {
                let mut evicted = Evicted::new();
                self.accept_clock.lock().restore(stored.seq, batch.accepted_at);
                self.publish(batch, None, observer, &mut evicted);
            }
            Err(error) => {
                tracing::error!(%error, tenant = %stored.tenant, lines = stored.lines, "lines are lost");
                account.total.store(stored.tenant_lines, Ordering::Relaxed);
                self.note_undecodable(stored.seq);
                self.record_loss(stored.seq, stored.seq);
                self.skip_through(stored.seq, GapReason::Corrupt, || {
                    observer.on_placed(stored.seq, stored.accepted_at)
                });
            }
        }
        account.written.store(stored.tenant_lines, Ordering::Relaxed);
    }

    /// Records the loss of batches by a replica: the original or another replica may have them.
    fn record_loss(&self, first: Seq, last: Seq) {
        if self.role == LogRole::Replica {
            self.lost_ranges.add(first, last);
        }
    }

    /// Marks the sequence numbers up to `last` as used but without a batch. `before_visible` is
    /// called before readers can see that.
    pub(super) fn skip_through(&self, last: Seq, reason: GapReason, before_visible: impl FnOnce()) {
        let mut evicted = Evicted::new();
        let mut recent = self.recent.write();
        before_visible();
        match reason {
            GapReason::Failed => recent.skip(last),
            GapReason::Trimmed | GapReason::Crash | GapReason::Corrupt => recent.evict_through(last, &mut evicted),
        }
        if self.is_replica() && reason == GapReason::Trimmed {
            recent.unseen_through = recent.unseen_through.max(last);
        }
        if let Some(disk) = &self.disk {
            disk.record_buffer.skip(recent.head);
        }
        self.head.store(recent.head, Ordering::Release);
    }

    /// Closes the log cleanly: everything survives a loss of power, and appends fail from now on.
    /// Blocks.
    ///
    /// # Errors
    /// Some data could not be written. The call may be repeated.
    pub(crate) fn close(&self) -> Result<(), Error> {
        self.disk.as_ref().map_or(Ok(()), |disk| disk.wal.close())
    }
}

impl Account {
    /// Initializes the counts from the tenant's first record, because earlier ones may be trimmed.
    pub(super) fn continue_from(&self, stored: &StoredRecord) {
        if self.written.load(Ordering::Relaxed) == 0 {
            self.set_counts(lines_before(stored));
        }
    }

    /// Sets all counts to a number of lines, none of which are in memory.
    fn set_counts(&self, lines: u64) {
        for count in [&self.written, &self.total, &self.evicted, &self.unsampled] {
            count.store(lines, Ordering::Relaxed);
        }
    }
}
