//! The arrival log: accepted batches in order of acceptance. The newest batches are in memory. All
//! unflushed batches are in the write-ahead log, if one is configured.
//!
//! Invariants:
//! * Sequence numbers start at 1 and increase from batch to batch. They increase by one, unless the
//!   write-ahead log had to skip numbers. Only [`ArrivalLog::append`] assigns them.
//! * A batch is durable before readers see it.
//! * `accepted_at` never decreases with the sequence number. No batch is accepted before a
//!   watermark that was issued earlier. Both hold unless the clock is set back ([`accept_clock`]).
//! * Readers hold no lock while they read. They fetch a few batches at a time and delay the writer
//!   at most for the duration of one fetch.
//! * A reader that falls behind memory continues from the write-ahead log ([`Fetched::OnDisk`]), on
//!   a thread that may block. Only batches that were trimmed there, too, are a gap.
//! * Each batch has the number of its tenant's lines up to it. The size of a gap between any two
//!   positions is therefore known, or at least a lower bound.
//! * The write-ahead log trims only batches up to the flush checkpoint.
//! * A log may be a replica of another one. Its records then have the numbers and times of the
//!   original ([`ArrivalLog::append_replicated`]), and nothing else is appended.

mod accept_clock;
mod age;
mod append;
mod backlog;
mod disk;
mod flush_checkpoint;
mod losses;
mod lost_ranges;
mod memory;
mod payload;
mod range_read;
mod record_buffer;
mod records;
mod recover;
mod replica;
mod stream_cache;
mod trust;

use std::fmt;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::{Mutex, RwLock};
use smallvec::SmallVec;
use tailwater_model::{AtomicSeq, Clock, LogId, Seq, SeqRange, TenantId, Timestamp};
use tailwater_store::catalog::Catalog;
use tailwater_store::log_record::FlushedBatches;
use tailwater_wire::log::{Gap, LogState};
use tokio::sync::Notify;
use tokio::time::Instant;

use self::accept_clock::AcceptClock;
use self::disk::DiskLog;
use self::losses::FoundLosses;
use self::lost_ranges::LostRanges;
use self::memory::{FETCH_BATCHES, Pinned, RecentBatches};
use self::trust::Trust;
use crate::batch::Batch;

pub(crate) use self::append::{AppendObserver, Appended, DurabilityReceiver};
pub(crate) use self::flush_checkpoint::stored_checkpoint;
#[cfg(test)]
pub(crate) use self::payload::decode;
pub(crate) use self::payload::encode_head;
pub(crate) use self::range_read::{LogSnapshot, ReadBoundary};
pub(crate) use self::recover::{LogRole, scan};
pub(crate) use self::stream_cache::StreamCache;
pub(crate) use self::trust::FORKED;

/// Counts of one tenant's lines and batches in a log.
#[derive(Debug)]
pub(crate) struct Account {
    pub(crate) tenant: TenantId,
    /// Lines ever written to the write-ahead log. Changed only under the appender's lock.
    written: AtomicU64,
    /// Lines that readers may ever have seen. This and the following fields change only under the
    /// log's write lock.
    total: AtomicU64,
    /// Lines ever evicted from memory.
    evicted: AtomicU64,
    /// Lines up to the newest line count that was dropped.
    unsampled: AtomicU64,
    /// Batches in memory.
    batches: AtomicU64,
    /// Last batch of the tenant.
    last: AtomicSeq,
}

impl Account {
    /// Creates the account of a tenant without batches in the log.
    pub(crate) fn new(tenant: TenantId) -> Self {
        let zero = AtomicU64::default;
        Self {
            tenant,
            written: zero(),
            total: zero(),
            evicted: zero(),
            unsampled: zero(),
            batches: zero(),
            last: AtomicSeq::default(),
        }
    }
}

/// Lag of a replica's watermark behind its own clock. Batches of a replica have acceptance times of
/// another clock. Lines that take longer to arrive count as late.
const REPLICA_WATERMARK_LAG: Duration = Duration::from_secs(1);

/// Time after which an append counts as delayed by the disk. Waiting for a quicker one costs less
/// than handing a push to another thread.
const SLOW_APPEND: Duration = Duration::from_millis(1);

/// The arrival log; see [the module](self).
pub(crate) struct ArrivalLog {
    id: LogId,
    clock: Arc<dyn Clock>,
    pub(crate) opened_at: Instant,
    /// Last batch that readers may see.
    head: AtomicSeq,
    accept_clock: Mutex<AcceptClock>,
    recent: RwLock<RecentBatches>,
    /// The write-ahead log, if one is configured.
    disk: Option<DiskLog>,
    role: LogRole,
    trust: Trust,
    /// Batches that only this replica has lost.
    lost_ranges: LostRanges,
    /// Batches that the owner has lost.
    losses: FoundLosses,
    /// Catalog that knows which flushed lines are held.
    catalog: OnceLock<Arc<Catalog>>,
    /// Bytes of all lines since the log was opened, at which an append notifies `has_grown`.
    growth_target: AtomicU64,
    /// True while pushes are refused instead of waiting for the disk.
    pub(crate) is_stalled: AtomicBool,
    has_grown: Notify,
}

/// Guard of [`ArrivalLog::pin_reads`].
pub(crate) struct PinnedBatches(Arc<ArrivalLog>);

impl Drop for PinnedBatches {
    fn drop(&mut self) {
        self.0.recent.write().pinned = None;
    }
}

/// Totals of the batches that were evicted from memory.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct EvictedTotals {
    pub(crate) batches: u64,
    pub(crate) lines: u64,
}

/// Current size of the log in memory.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LogSize {
    pub(crate) head: Seq,
    pub(crate) batches: u64,
    pub(crate) bytes: u64,
    pub(crate) evicted: EvictedTotals,
}

/// End of the log at one instant.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LogEnd {
    /// Last batch.
    pub(crate) seq: Seq,
    /// Lower bound of the acceptance times of all later batches.
    pub(crate) watermark: Timestamp,
}

/// A [`LogEnd`] with the number of one tenant's lines.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Head {
    /// Last batch.
    pub(crate) seq: Seq,
    /// Lower bound of the acceptance times of all later batches.
    pub(crate) watermark: Timestamp,
    /// Number of the tenant's lines up to the last batch.
    pub(crate) tenant_lines: u64,
}

/// Result of [`ArrivalLog::fetch`].
pub(crate) enum Fetched {
    /// The tenant's next batches after the position, in order; possibly none.
    Batches {
        batches: SmallVec<Arc<Batch>, FETCH_BATCHES>,
        /// Last sequence number that was scanned.
        through: Seq,
    },
    /// The batch after the position was trimmed.
    Trimmed {
        gap: Gap,
        /// Number of the tenant's lines up to the end of the gap, if known.
        tenant_lines: Option<u64>,
        /// True if `gap.lines` is exact; otherwise it is a lower bound.
        exact: bool,
    },
    /// The batch after the position is not in memory. [`ArrivalLog::fetch_from_disk`] continues.
    OnDisk,
}

impl ArrivalLog {
    /// Creates a log that is only in memory and takes at most `memory` bytes.
    pub(crate) fn in_memory(memory: usize, clock: Arc<dyn Clock>) -> Self {
        Self::new(LogId::generate(), RecentBatches::new(memory, Seq::BEGINNING), None, clock, LogRole::Owner)
    }

    fn new(id: LogId, recent: RecentBatches, disk: Option<DiskLog>, clock: Arc<dyn Clock>, role: LogRole) -> Self {
        Self {
            id,
            clock,
            opened_at: Instant::now(),
            head: AtomicSeq::new(recent.head),
            accept_clock: Mutex::default(),
            recent: RwLock::new(recent),
            disk,
            role,
            trust: Trust::default(),
            lost_ranges: LostRanges::default(),
            losses: FoundLosses::default(),
            catalog: OnceLock::new(),
            growth_target: AtomicU64::new(u64::MAX),
            is_stalled: AtomicBool::new(false),
            has_grown: Notify::new(),
        }
    }

    pub(crate) fn id(&self) -> LogId {
        self.id
    }

    /// Size of the write-ahead log, in bytes.
    pub(crate) fn bytes_on_disk(&self) -> u64 {
        self.disk.as_ref().map_or(0, |disk| disk.wal.bytes())
    }

    /// Returns true if the write-ahead log has ever had a batch.
    pub(crate) fn has_written(&self) -> bool {
        self.last_written() > Seq::BEGINNING
    }

    /// Last number that the write-ahead log has used. Unlike the head, it is known before the
    /// recovery.
    pub(crate) fn last_written(&self) -> Seq {
        self.disk.as_ref().map_or(Seq::BEGINNING, |disk| disk.wal.next().previous())
    }

    /// Returns true if the write-ahead log has a size limit, and the unflushed lines have a third
    /// of that size.
    pub(crate) fn is_filling_up(&self) -> bool {
        let max_bytes = self.disk.as_ref().map_or(0, |disk| disk.wal.max_bytes());
        max_bytes > 0 && self.unflushed().bytes >= max_bytes / 3
    }

    /// Returns true if appends to the write-ahead log do not end within [`SLOW_APPEND`].
    pub(crate) fn is_busy(&self) -> bool {
        self.disk
            .as_ref()
            .is_some_and(|disk| disk.appender.is_locked() && disk.appender.try_lock_for(SLOW_APPEND).is_none())
    }

    /// Returns true if the log has a write-ahead log.
    pub(crate) fn is_durable(&self) -> bool {
        self.disk.is_some()
    }

    /// Returns true if this is a replica of another node's log, or a retired log.
    pub(crate) fn is_replica(&self) -> bool {
        self.role != LogRole::Owner
    }

    /// Upper bound of the watermarks that may be issued now.
    pub(crate) fn latest_watermark(&self) -> Timestamp {
        let now = self.clock.now();
        if self.is_replica() { now.saturating_sub(REPLICA_WATERMARK_LAG) } else { now }
    }

    /// Returns the batches up to a flush checkpoint, with a time for the store's record.
    pub(crate) fn date_batches(&self, through: Seq) -> FlushedBatches {
        // Batches that were flushed before the last start have not been restored.
        let now = self.clock.now();
        FlushedBatches { through, accepted_until: self.accept_clock.lock().latest().max(now) }
    }

    /// Returns the acceptance time of a batch by the present clock, from which its age follows.
    fn corrected_time(&self, seq: Seq, accepted_at: Timestamp) -> Timestamp {
        let mut accept_clock = self.accept_clock.lock();
        accept_clock.follow(self.latest_watermark());
        accept_clock.correct(seq, accepted_at)
    }

    /// Memory limit, in bytes.
    pub(crate) fn max_memory(&self) -> usize {
        self.recent.read().max_bytes()
    }

    /// Counts the batches that [`ArrivalLog::read_batches`] returns towards the memory limit, until
    /// the result is dropped.
    pub(crate) fn pin_reads(self: &Arc<Self>) -> PinnedBatches {
        self.recent.write().pinned = Some(Pinned::default());
        PinnedBatches(Arc::clone(self))
    }

    /// Bytes of the entries of all batches since the log was opened.
    pub(crate) fn appended_bytes(&self) -> u64 {
        self.recent.read().entry_bytes
    }

    /// Waits until the unflushed lines have about `bytes`.
    pub(crate) async fn wait_for_unflushed(&self, bytes: u64) {
        let appended = self.appended_bytes();
        let missing = bytes.saturating_sub(self.unflushed().bytes);
        self.growth_target.store(appended.saturating_add(missing), Ordering::Relaxed);
        self.has_grown.notified().await;
    }

    /// Last batch that readers may see.
    pub(crate) fn head(&self) -> Seq {
        self.head.load(Ordering::Acquire)
    }

    /// Last sequence number before the batches in memory.
    pub(crate) fn before_memory(&self) -> Seq {
        self.recent.read().first - 1
    }

    /// Last sequence number before the batches in memory or on disk.
    pub(crate) fn before_retained(&self) -> Seq {
        let before_memory = self.before_memory();
        self.disk.as_ref().map_or(before_memory, |disk| disk.first().previous().min(before_memory))
    }

    /// Last sequence number before the batches on disk.
    #[cfg(test)]
    pub(crate) fn before_disk(&self) -> Seq {
        self.disk.as_ref().map_or(Seq::BEGINNING, |disk| disk.first().previous())
    }

    /// Returns the end of the log.
    pub(crate) fn end(&self) -> LogEnd {
        self.end_of(&self.recent.read())
    }

    fn end_of(&self, recent: &RecentBatches) -> LogEnd {
        // A batch receives its acceptance time before it is added. Until then it holds back the
        // watermark.
        let watermark = self.accept_clock.lock().watermark(self.latest_watermark());
        LogEnd { seq: recent.head, watermark }
    }

    /// Returns the end of the log and the result of `read`, which runs while no batch can be added.
    pub(crate) fn with_head<T>(&self, account: &Account, read: impl FnOnce() -> T) -> (Head, T) {
        let recent = self.recent.read();
        let tenant_lines = account.total.load(Ordering::Relaxed);
        let LogEnd { seq, watermark } = self.end_of(&recent);
        let head = Head { seq, watermark, tenant_lines };
        let result = read();
        drop(recent);
        (head, result)
    }

    /// Current positions of the log, and its position `age` ago. Held lines do not count as
    /// flushed.
    pub(crate) fn log_state(&self, age: Option<Duration>) -> LogState {
        let now = self.clock.now();
        let (checkpoint, flushed_through) = (self.flushed_through(), self.listed_through());
        let held_since = self.held_since();
        let recent = self.recent.read();
        let watermark = self.accept_clock.lock().watermark(self.latest_watermark());
        let aged_through = age.map_or(recent.head, |age| {
            let time = now.saturating_sub(age);
            let aged = self.last_before(&recent, time, now);
            // The log may lack the times of flushed batches, but held ones must count as that old.
            if held_since.is_some_and(|since| since < time) {
                aged.max(flushed_through.next().min(recent.head))
            } else {
                aged
            }
        });
        let complete_through = self.lost_ranges.complete_through(checkpoint, recent.head);
        LogState {
            head: recent.head,
            complete_through,
            aged_through,
            flushed_through,
            // Otherwise members would end the log where this copy ends.
            stored_through: if self.is_replica() && self.is_doubted() { Seq::BEGINNING } else { checkpoint },
            // No wait would end the doubt about a fork.
            is_unconfirmed: self.is_doubted() && !self.is_forked(),
            watermark,
        }
    }

    /// Returns the last batch that is known to have been accepted before a time.
    fn last_before(&self, recent: &RecentBatches, time: Timestamp, now: Timestamp) -> Seq {
        let later = {
            let mut clock = self.accept_clock.lock();
            clock.follow(self.latest_watermark());
            recent.batches.partition_point(|batch| clock.date_for_start(batch.seq, batch.accepted_at, now) < time)
        };
        match (later.checked_sub(1).and_then(|last| recent.batches.get(last)), &self.disk) {
            (Some(last), _) => last.seq,
            // Positions before the batches in memory are approximate.
            (None, Some(disk)) => disk.backlog.lock().before(time, &self.accept_clock.lock(), now),
            (None, None) => Seq::BEGINNING,
        }
    }

    /// Fetches some of the tenant's batches after `after` and up to `through`, which must not
    /// exceed the head. `seen`: number of the tenant's lines up to `after`, if known.
    pub(crate) fn fetch(&self, account: &Arc<Account>, after: Seq, through: Seq, seen: Option<u64>) -> Fetched {
        if after >= through {
            return Fetched::Batches { batches: SmallVec::new(), through: after };
        }
        let recent = self.recent.read();
        if after.next() >= recent.first {
            return recent.fetch(account, after, through);
        }
        if self.disk.as_ref().is_some_and(|disk| disk.has_before(recent.first)) {
            return Fetched::OnDisk;
        }
        recent.gap(account, SeqRange::new(after, through.min(recent.first.previous())), seen)
    }

    /// The trimmed part of a range, if the tenant had lines there or may have had some.
    pub(crate) fn gap_in(&self, account: &Arc<Account>, range: SeqRange) -> Option<Gap> {
        let gap = {
            let recent = self.recent.read();
            if range.first() >= recent.first || range.is_empty() {
                return None;
            }
            match &self.disk {
                Some(disk) if disk.has_before(recent.first) => None,
                _ => {
                    let evicted = SeqRange::new(range.after, range.through.min(recent.first.previous()));
                    Some(recent.gap(account, evicted, None))
                }
            }
        };
        match gap.unwrap_or_else(|| self.gap_on_disk(account, range)) {
            Fetched::Trimmed { gap, exact, .. } if gap.lines > 0 || !exact => Some(gap),
            _ => None,
        }
    }

    pub(crate) fn size(&self) -> LogSize {
        let recent = self.recent.read();
        LogSize {
            head: self.head(),
            batches: recent.batches.len() as u64,
            bytes: recent.memory() as u64,
            evicted: recent.evicted,
        }
    }

    /// Returns true if the tenant has no batches left, neither in memory nor on disk.
    pub(crate) fn has_nothing_of(&self, account: &Account) -> bool {
        let last = account.last.load(Ordering::Relaxed);
        account.batches.load(Ordering::Relaxed) == 0
            && account.written.load(Ordering::Relaxed) <= account.total.load(Ordering::Relaxed)
            && self.disk.as_ref().is_none_or(|disk| last < disk.first())
    }

    /// Returns true if the tenant has batches after a position, also pending ones.
    pub(crate) fn has_batches_after(&self, account: &Account, after: Seq) -> bool {
        let _no_publishing = self.recent.read();
        let is_pending = account.written.load(Ordering::Relaxed) > account.total.load(Ordering::Relaxed);
        is_pending || account.last.load(Ordering::Relaxed) > after
    }

    /// Drops the line counts of a tenant without batches. The sizes of gaps before this moment
    /// become lower bounds.
    pub(crate) fn forget(&self, account: &Account) {
        if account.total.load(Ordering::Relaxed) > 0 {
            self.recent.write().forget_gaps();
        }
    }
}

impl Drop for ArrivalLog {
    fn drop(&mut self) {
        if let Some(disk) = &self.disk {
            disk.sync_signal.notify();
        }
    }
}

impl fmt::Debug for ArrivalLog {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ArrivalLog").field("id", &self.id).field("size", &self.size()).finish_non_exhaustive()
    }
}
