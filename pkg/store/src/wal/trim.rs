//! Deletion of segments whose records are all in blocks.
//!
//! Invariants: segments are deleted oldest first, so the remaining ones are contiguous. The newest
//! segment is never deleted, nor one with a record that is not in blocks. Appends continue
//! meanwhile.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use tailwater_model::Seq;

use super::Wal;
use super::log::WalShared;

impl Wal {
    /// Size limit of the log in bytes; 0 for none.
    #[must_use]
    pub fn max_bytes(&self) -> u64 {
        self.shared.config.max_bytes
    }

    /// Advances the flush checkpoint. Deletes segments before it, but keeps the newest `keep_bytes`
    /// of the log. A segment that cannot be deleted is retried next time.
    pub fn trim(&self, flushed_through: Seq) {
        self.shared.flushed_through.fetch_max(flushed_through, Ordering::AcqRel);
        self.shared.trim(self.shared.config.keep_bytes);
    }
}

impl WalShared {
    /// Deletes all flushed segments, including those kept for slow readers. Returns whether there
    /// were any.
    pub(super) fn reclaim_space(&self) -> bool {
        self.trim(0)
    }

    fn trim(&self, keep: u64) -> bool {
        let _alone = self.trimming.lock();
        let flushed_through = self.flushed_through.load(Ordering::Acquire);
        let mut any = false;
        loop {
            let segments = self.segments();
            let [oldest, _, ..] = segments.as_slice() else { return any };
            if oldest.last() > flushed_through || self.bytes().saturating_sub(oldest.bytes()) < keep {
                return any;
            }
            // Each deletion is synced before the next. Otherwise a power failure might restore an
            // older segment without a newer one.
            let removed = match self.disk.remove(&oldest.path) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
                _ if self.syncs_dir() => self.disk.sync_dir(&self.config.dir),
                _ => Ok(()),
            };
            if let Err(error) = removed {
                tracing::warn!(%error, segment = oldest.name(), "cannot delete a segment of the write-ahead log");
                return any;
            }
            self.update_segments(|list| list.retain(|segment| !Arc::ptr_eq(segment, oldest)));
            self.metrics.trimmed_segments.inc();
            any = true;
        }
    }
}
