//! Syncing records to disk, and handling failed syncs.
//!
//! Invariants:
//! * Only one sync runs at a time.
//! * `synced` never passes a record whose sync did not succeed.
//! * After one failed sync, no later success is trusted for that segment. Its records are discarded
//!   if they were not acknowledged ([`SyncPolicy::Always`]), and copied into a new file otherwise.
//!   See [the module](super).
//! * A sync takes time in proportion to the unsynced segments, not to all.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tailwater_model::Seq;

use super::format::SegmentHeader;
use super::log::{DiscardedRange, WalShared, WalWriter};
use super::meta::Meta;
use super::segment::Segment;
use super::{GapReason, SyncPolicy, Wal};
use crate::Error;

/// Maximum number of separate failed ranges. Beyond it, the oldest two are merged, including the
/// numbers between them.
const MAX_FAILED_RANGES: usize = 256;

/// Minimum time between two log messages about failed syncs.
pub(super) const SYNC_ERROR_LOG_INTERVAL: Duration = Duration::from_secs(10);

/// Number of synced segments after which `meta` records the progress. The next process syncs only
/// later segments.
const SEGMENTS_PER_META: u32 = 64;

/// State of the running sync, and the discarded records.
#[derive(Debug, Default)]
pub(super) struct SyncState {
    running: bool,
    /// Segments that were synced for the first time since `meta` was written.
    new_segments: u32,
    /// First and last sequence number of each discarded range, in order.
    failed: VecDeque<(Seq, Seq)>,
}

impl SyncState {
    pub(super) fn has_failed(&self, seq: Seq) -> bool {
        self.failed.iter().any(|(first, last)| (*first..=*last).contains(&seq))
    }

    fn fail(&mut self, first: Seq, last: Seq) {
        match self.failed.back_mut() {
            Some(before) if before.1 + 1 >= first => before.1 = before.1.max(last),
            _ => self.failed.push_back((first, last)),
        }
        if self.failed.len() > MAX_FAILED_RANGES
            && let (Some(oldest), Some(next)) = (self.failed.pop_front(), self.failed.front_mut())
        {
            next.0 = oldest.0;
        }
    }
}

impl Wal {
    /// Last record that survives a power failure, with all records before it.
    #[must_use]
    pub fn synced(&self) -> Seq {
        self.shared.synced()
    }

    /// Blocks until an appended record survives a power failure. One `fdatasync` serves all callers
    /// that appended before it started.
    ///
    /// # Errors
    /// Errors of the disk. With [`SyncPolicy::Always`] the record is then permanently removed, and
    /// its number is never reused. With other policies the record stays, and the sync is retried.
    pub fn sync_up_to(&self, seq: Seq) -> Result<(), Error> {
        let shared = &*self.shared;
        let mut tried = false;
        let mut syncs = shared.syncs.lock();
        loop {
            if syncs.has_failed(seq) {
                return Err(Error::unavailable(shared.what(), "what was appended could not be synced"));
            }
            if shared.synced() >= seq {
                return Ok(());
            }
            if syncs.running {
                shared.sync_done.wait(&mut syncs);
                continue;
            }
            if tried {
                let text = format!("record {seq} was not appended");
                return Err(Error::io("sync", io::Error::new(io::ErrorKind::InvalidInput, text)));
            }
            syncs.running = true;
            drop(syncs);
            let result = shared.run_sync_round();
            syncs = shared.syncs.lock();
            syncs.running = false;
            shared.sync_done.notify_all();
            result?;
            tried = true;
        }
    }

    /// Syncs all appended records.
    ///
    /// # Errors
    /// As [`Self::sync_up_to`].
    pub fn sync(&self) -> Result<(), Error> {
        self.shared.sync_now()
    }
}

impl WalShared {
    /// Waits until no other sync is running, then syncs.
    pub(super) fn sync_now(&self) -> Result<(), Error> {
        let mut syncs = self.syncs.lock();
        while syncs.running {
            self.sync_done.wait(&mut syncs);
        }
        syncs.running = true;
        drop(syncs);
        let result = self.run_sync_round();
        self.syncs.lock().running = false;
        self.sync_done.notify_all();
        result
    }

    /// Syncs all records appended so far. The caller must have set `running`.
    fn run_sync_round(&self) -> Result<(), Error> {
        let (dirty, last, is_started) = {
            let mut writer = self.writer.lock();
            self.persist_discarded(&mut writer)?;
            (self.dirty_segments(), writer.next - 1, writer.start.is_none())
        };
        if !dirty.is_empty() {
            self.metrics.syncs.inc();
            self.update_gauges();
        }
        // One sync of the folder serves the names of all these segments.
        let mut is_dir_synced = false;
        for segment in dirty {
            let is_new = !segment.state.read().name_synced;
            let synced = self.sync_segment(&segment, &mut is_dir_synced);
            let synced = synced.or_else(|error| self.handle_failure(&segment, error))?;
            self.synced.fetch_max(synced, Ordering::AcqRel);
            if is_new && is_started {
                self.record_progress();
            }
        }
        self.synced.fetch_max(last, Ordering::AcqRel);
        Ok(())
    }

    /// Segments that would not wholly survive a power failure, oldest first.
    fn dirty_segments(&self) -> Vec<Arc<Segment>> {
        let list = self.segment_list.read();
        list.reaching(self.synced()).iter().filter(|segment| segment.is_dirty()).cloned().collect()
    }

    /// Syncs a segment and returns the last number that this covers.
    pub(super) fn sync_segment(&self, segment: &Segment, is_dir_synced: &mut bool) -> Result<Seq, Error> {
        let (end, last, sync_failed, name_synced) = {
            let state = segment.state.read();
            (state.end, state.last, state.sync_failed, state.name_synced)
        };
        let mut sync = || {
            if sync_failed {
                return Err(io::Error::other("an earlier sync has failed, so nothing is known of a later one"));
            }
            segment.file.open()?.sync()?;
            if !name_synced && !*is_dir_synced {
                self.disk.sync_dir(&self.config.dir)?;
                *is_dir_synced = true;
            }
            Ok(())
        };
        let result = sync();
        let mut state = segment.state.write();
        if result.is_ok() {
            (state.synced, state.synced_last, state.name_synced) = (end, last, true);
        } else {
            state.sync_failed = true;
        }
        drop(state);
        result.map(|()| last).map_err(|error| segment.error("sync", error))
    }

    /// Discards or copies the records of a failed sync. Returns the last number that is synced
    /// afterwards.
    fn handle_failure(&self, segment: &Arc<Segment>, error: Error) -> Result<Seq, Error> {
        self.metrics.sync_failures.inc();
        if let Some(kept_back) = self.sync_error_limiter.allow() {
            tracing::error!(%error, segment = segment.name(), kept_back, "the write-ahead log cannot be synced");
        }
        if self.config.sync != SyncPolicy::Always || segment.must_preserve() || self.is_replica {
            return self.rescue(segment)?.ok_or(error);
        }
        let mut writer = self.writer.lock();
        self.discard_unsynced(&mut writer);
        // If this fails, the next append retries it and is refused until it succeeds.
        let _ = self.persist_discarded(&mut writer);
        Err(error)
    }

    /// Counts a synced segment, and writes `meta` after [`SEGMENTS_PER_META`].
    fn record_progress(&self) {
        let mut syncs = self.syncs.lock();
        syncs.new_segments = (syncs.new_segments + 1) % SEGMENTS_PER_META;
        if syncs.new_segments > 0 {
            return;
        }
        drop(syncs);
        let synced = self.synced();
        let next = synced.max(self.last_at_open).next();
        let meta = Meta { log: self.log, boot: self.disk.boot_id(), clean: false, next, synced, trimmed: None };
        if let Err(error) = self.save_meta(&meta) {
            tracing::debug!(%error, "cannot remember up to where the write-ahead log is synced");
        }
    }

    /// Removes all unsynced records: immediately for readers and waiting callers, then on disk by
    /// [`Self::persist_discarded`].
    fn discard_unsynced(&self, writer: &mut WalWriter) {
        let from = self.synced().max(self.last_at_open) + 1;
        let mut segments = self.dirty_segments();
        segments.retain(|segment| !segment.must_preserve());
        self.change_list(|list| {
            list.edit(|_| segments.iter().for_each(|segment| segment.state.write().drop_unsynced()))
        });
        self.syncs.lock().fail(from, writer.next - 1);
        writer.discarded = Some(DiscardedRange { from, segments });
    }

    /// Records the discarded range on disk, then deletes its records from the files.
    pub(super) fn persist_discarded(&self, writer: &mut WalWriter) -> Result<(), Error> {
        let Some(discarded) = &writer.discarded else { return Ok(()) };
        let header =
            SegmentHeader { log: self.log, first: writer.next, from: discarded.from, reason: GapReason::Failed };
        let new = self.create_synced(header)?;
        let segments = writer.discarded.take().map(|discarded| discarded.segments).unwrap_or_default();
        // A segment without synced bytes, not even its header, is deleted.
        let (deleted, truncated): (Vec<_>, Vec<_>) =
            segments.iter().partition(|segment| segment.state.read().synced == 0);
        self.change_list(|list| {
            list.edit(|list| {
                list.retain(|segment| !deleted.iter().any(|deleted| Arc::ptr_eq(deleted, segment)));
                list.push(Arc::clone(&new));
            });
        });
        // Records that cannot be deleted here are invalid nevertheless. They take space until the
        // log is opened again.
        for segment in deleted.iter().filter(|segment| segment.first() != new.first()) {
            if let Err(error) = self.disk.remove(&segment.file.path()) {
                tracing::warn!(%error, segment = segment.name(), "cannot delete a segment of records that are void");
            }
        }
        for segment in truncated {
            segment.state.write().sync_failed = false;
            if let Err(error) = segment.file.open().and_then(|file| file.truncate(segment.bytes())) {
                tracing::warn!(%error, segment = segment.name(), "cannot cut records off that are void");
            }
        }
        writer.active = new;
        writer.roll = false;
        writer.torn = false;
        Ok(())
    }
}
