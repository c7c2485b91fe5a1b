//! Reads of batches that were evicted from memory, from the write-ahead log.
//!
//! Invariants:
//! * These reads block, so they never run on a thread of the runtime.
//! * A fetch is bounded in work and memory.
//! * Trimmed or unreadable records are reported as a gap with the number of the tenant's lines in
//!   it. Sequence numbers that no reader ever saw are not reported.

use std::sync::Arc;

use parking_lot::Mutex;
use smallvec::SmallVec;
use tailwater_model::{Seq, SeqRange};
use tailwater_store::wal::{GapReason, StoredRecord, SyncPolicy, Wal, WrittenFile};
use tailwater_store::{Error, Stream};
use tailwater_wire::log::Gap;
use tokio::sync::Semaphore;

use super::append::{Appender, SyncSignal};
use super::backlog::BacklogIndex;
use super::flush_checkpoint::FlushCheckpoint;
use super::range_read::UnflushedRange;
use super::record_buffer::RecordBuffer;
use super::stream_cache::StreamCache;
use super::{Account, ArrivalLog, Fetched, payload};
use crate::batch::Batch;

/// Bytes of payloads that a fetch reads. (Small in tests, so that several fetches are needed.)
const FETCH_BYTES: usize = if cfg!(test) { 200 } else { 256 << 10 };

/// Memory of decoded batches after which a fetch returns, in bytes.
const MAX_FETCH_MEMORY: usize = 8 << 20;

/// Followers that read from disk concurrently. More would only cause seeks.
const MAX_FOLLOWER_READS: usize = 4;

/// Replication streams that read from disk concurrently. They do not wait for followers.
const MAX_REPLICATION_READS: usize = 2;

/// The durable part of the log.
pub(super) struct DiskLog {
    pub(super) wal: Wal,
    pub(super) sync: SyncPolicy,
    pub(super) appender: Mutex<Appender>,
    pub(super) sync_signal: Arc<SyncSignal>,
    pub(super) flush_checkpoint: FlushCheckpoint,
    /// `None` in a replica.
    pub(super) written: Option<Mutex<WrittenFile>>,
    pub(super) backlog: Mutex<BacklogIndex>,
    /// The unflushed parts of the folder's retired logs.
    pub(super) retired: Mutex<Vec<UnflushedRange>>,
    stream_cache: Mutex<StreamCache<Arc<Stream>>>,
    /// Permits of followers that read from disk.
    follower_permits: Arc<Semaphore>,
    /// Newest records, for replicas.
    pub(super) record_buffer: Arc<RecordBuffer>,
    /// Permits of replication streams that read from disk.
    pub(super) replication_permits: Arc<Semaphore>,
}

impl DiskLog {
    pub(super) fn new(
        wal: Wal,
        sync: SyncPolicy,
        flush_checkpoint: FlushCheckpoint,
        written: Option<WrittenFile>,
    ) -> Self {
        Self {
            wal,
            sync,
            appender: Mutex::default(),
            sync_signal: Arc::default(),
            flush_checkpoint,
            written: written.map(Mutex::new),
            backlog: Mutex::default(),
            retired: Mutex::default(),
            stream_cache: Mutex::default(),
            follower_permits: Arc::new(Semaphore::new(MAX_FOLLOWER_READS)),
            record_buffer: Arc::default(),
            replication_permits: Arc::new(Semaphore::new(MAX_REPLICATION_READS)),
        }
    }

    /// The oldest sequence number that may be on disk.
    pub(super) fn first(&self) -> Seq {
        self.wal.first()
    }

    /// Returns true if batches before a sequence number may be on disk.
    pub(super) fn has_before(&self, seq: Seq) -> bool {
        self.wal.first() < seq
    }

    /// Decodes the batch of a record.
    pub(super) fn batch(&self, stored: &StoredRecord, account: &Arc<Account>) -> Result<Batch, Error> {
        // The cache is locked per stream, not while the rest of the payload is decoded.
        decode_batch(stored, account, |text, service_name| self.stream_cache.lock().stream(text, service_name))
    }
}

/// Decodes the batch of a record. `stream` returns the stream for a label text and the stored value
/// of its `service_name`.
pub(super) fn decode_batch(
    stored: &StoredRecord,
    account: &Arc<Account>,
    stream: impl FnMut(&[u8], Option<&str>) -> Result<Arc<Stream>, tailwater_wire::Error>,
) -> Result<Batch, Error> {
    check_version(stored)?;
    let decoded = payload::decode(&stored.payload, stream).and_then(|(runs, push)| {
        let is_complete = push.entries.len() as u64 == u64::from(stored.lines);
        if is_complete { Ok((runs, push)) } else { Err("its lines are not all there".to_owned()) }
    });
    let (runs, push) = decoded.map_err(|reason| corrupt(stored.seq, &reason))?;
    let mut batch = Batch::new(Arc::clone(account), runs, push, payload::is_backfill(&stored.payload));
    batch.set_position(stored.seq, stored.accepted_at, stored.tenant_lines);
    Ok(batch)
}

/// Refuses a record whose payload has a newer version.
pub(super) fn check_version(stored: &StoredRecord) -> Result<(), Error> {
    let Some(version) = payload::newer_version(&stored.payload) else { return Ok(()) };
    Err(Error::newer(format!("batch {} of the write-ahead log", stored.seq), format!("payload version {version}")))
}

/// Error for a record whose checksum is right but whose content cannot be decoded.
pub(super) fn corrupt(seq: Seq, reason: &str) -> Error {
    Error::Corrupt { what: format!("batch {seq} of the write-ahead log"), reason: reason.into() }
}

/// Number of the tenant's lines before a record.
pub(super) fn lines_before(stored: &StoredRecord) -> u64 {
    stored.tenant_lines.saturating_sub(u64::from(stored.lines))
}

impl ArrivalLog {
    /// Continues a fetch for which [`ArrivalLog::fetch`] returned [`Fetched::OnDisk`]. Returns only
    /// batches that are not in memory. Blocks.
    ///
    /// # Errors
    /// The disk failed. The fetch may be retried.
    pub(crate) fn fetch_from_disk(
        &self,
        account: &Arc<Account>,
        after: Seq,
        through: Seq,
        seen: Option<u64>,
    ) -> Result<Fetched, Error> {
        let end = through.min(self.before_memory());
        let mut batches = SmallVec::new();
        let Some(disk) = self.disk.as_ref().filter(|_| after < end) else {
            return Ok(Fetched::Batches { batches, through: after });
        };
        let read = disk.wal.read_tenant(after, end, FETCH_BYTES, &account.tenant)?;
        if let Some(missing) = read.missing
            && missing.reason != GapReason::Failed
        {
            let (next, range) = (read.records.first(), SeqRange::new(after, missing.last.min(end)));
            let gap = self.measure_gap(account, range, seen, next.map(lines_before), missing.reason)?;
            if !matches!(gap, Fetched::Trimmed { gap: Gap { lines: 0, .. }, exact: true, .. }) {
                return Ok(gap);
            }
        }
        let (mut memory, mut through) = (0, after);
        for stored in &read.records {
            match disk.batch(stored, account) {
                Ok(batch) => {
                    memory += batch.memory();
                    batches.push(Arc::new(batch));
                }
                Err(error) if batches.is_empty() => {
                    tracing::error!(%error, tenant = %account.tenant, lines = stored.lines, "lines are lost");
                    let gap =
                        Gap { range: SeqRange::inclusive(stored.seq, stored.seq), lines: u64::from(stored.lines) };
                    return Ok(Fetched::Trimmed { gap, tenant_lines: Some(stored.tenant_lines), exact: true });
                }
                Err(_) => {
                    // The next fetch starts at this record and reports it.
                    return Ok(Fetched::Batches { batches, through: stored.seq.previous() });
                }
            }
            through = stored.seq;
            if memory >= MAX_FETCH_MEMORY {
                return Ok(Fetched::Batches { batches, through });
            }
        }
        let through = read.through.max(through).min(end);
        if through == after {
            return Err(corrupt(after.next(), "nothing can be read there"));
        }
        Ok(Fetched::Batches { batches, through })
    }

    /// Runs [`ArrivalLog::fetch_from_disk`] for a follower on a thread that may block. The number
    /// of concurrent reads is limited.
    ///
    /// # Errors
    /// The disk failed, or the log has no write-ahead log.
    pub(crate) async fn fetch_in_turn(
        self: Arc<Self>,
        account: Arc<Account>,
        range: SeqRange,
        seen: Option<u64>,
    ) -> Result<Fetched, Error> {
        let unavailable = |reason: String| Error::Unavailable { what: "reading the write-ahead log".into(), reason };
        let Some(permits) = self.disk.as_ref().map(|disk| Arc::clone(&disk.follower_permits)) else {
            return Err(unavailable("there is none".to_owned()));
        };
        let permit = permits.acquire_owned().await.map_err(|error| unavailable(error.to_string()))?;
        let span = tracing::Span::current();
        let read = tokio::task::spawn_blocking(move || {
            let fetched = span.in_scope(|| self.fetch_from_disk(&account, range.after, range.through, seen));
            drop(permit);
            fetched
        });
        read.await.unwrap_or_else(|error| Err(unavailable(error.to_string())))
    }

    /// The part of a range that was trimmed from the write-ahead log, or no batches if nothing was.
    pub(super) fn gap_on_disk(&self, account: &Arc<Account>, range: SeqRange) -> Fetched {
        let first = self.disk.as_ref().map_or(Seq::BEGINNING, DiskLog::first);
        if range.first() >= first {
            return Fetched::Batches { batches: SmallVec::new(), through: range.after };
        }
        let range = SeqRange::new(range.after, range.through.min(first.previous()));
        match self.measure_gap(account, range, None, None, GapReason::Trimmed) {
            Ok(gap) => gap,
            Err(error) => {
                tracing::warn!(%error, "how many lines were trimmed cannot be learnt");
                Fetched::Trimmed { gap: Gap { range, lines: 0 }, tenant_lines: None, exact: false }
            }
        }
    }

    /// Counts the tenant's lines within a range of missing numbers. `seen` and `next`: number of
    /// its lines before and after the range, if known.
    fn measure_gap(
        &self,
        account: &Arc<Account>,
        range: SeqRange,
        seen: Option<u64>,
        next: Option<u64>,
        reason: GapReason,
    ) -> Result<Fetched, Error> {
        let begin = match seen {
            None => self.recent.read().lines_at(account, range.after),
            seen => seen,
        };
        let end = match next {
            None => self.tenant_lines_through(account, range.through, reason)?,
            next => next,
        };
        // If either count is unknown, the certain minimum is 0. Later gaps include the lines.
        let lines = begin.zip(end).map_or(0, |(begin, end)| end.saturating_sub(begin));
        // Counts may omit lines that a crash or a lost end of the log has taken, or that a replica
        // has skipped.
        let may_omit = reason == GapReason::Crash
            || (reason == GapReason::Corrupt && self.may_have_lost(&account.tenant, range))
            || range.after < self.recent.read().unseen_through;
        let exact = begin.is_some() && end.is_some() && !may_omit;
        Ok(Fetched::Trimmed { gap: Gap { range, lines }, tenant_lines: end.or(begin), exact })
    }

    /// Number of the tenant's lines up to a batch that is not in memory, if known. For trimmed
    /// batches, which were in memory once, the samples of line counts may have it. Otherwise the
    /// tenant's next batch has it, unless other records are missing before that.
    fn tenant_lines_through(&self, account: &Arc<Account>, seq: Seq, reason: GapReason) -> Result<Option<u64>, Error> {
        let Some(disk) = &self.disk else { return Ok(None) };
        let mut after = seq;
        loop {
            let before_memory = {
                let recent = self.recent.read();
                if reason == GapReason::Trimmed
                    && let Some(lines) = recent.lines_at(account, seq)
                {
                    return Ok(Some(lines));
                }
                if after + 1 >= recent.first {
                    return Ok(Some(recent.lines_before(account)));
                }
                recent.first - 1
            };
            let read = disk.wal.read_tenant(after, before_memory, 1, &account.tenant)?;
            if read.missing.is_some_and(|missing| missing.reason != GapReason::Failed) || read.through <= after {
                return Ok(None);
            }
            if let Some(stored) = read.records.first() {
                return Ok(Some(lines_before(stored)));
            }
            after = read.through;
        }
    }
}
