//! The delete requests as pushes see them.
//!
//! Invariants:
//! * Lines are compared with the cached requests, whatever their age. Lines that are newer than all
//!   waiting requests take no lock.
//! * Pushes start one read per tenant at a time. All of them stop waiting for it
//!   [`REFRESH_TIMEOUT`] after its start, and after a failure they start none for [`CACHE_TTL`].

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tailwater_model::{Labels, TenantId};
use tokio::sync::watch;
use tokio::time::Instant;

use super::requests::{CACHE_TTL, REFRESH_TIMEOUT};
use super::{DeleteFilter, Deletes, Deletion};
use crate::entries::Entries;

/// Maximum number of reads for pushes at a time. Further tenants go on with their cached requests.
const MAX_READS: usize = 256;

/// The part of [`Deletes`] that serves pushes.
#[derive(Default)]
pub(super) struct PushState {
    /// The latest end of the waiting requests that were ever cached, of all tenants.
    latest_end: AtomicI64,
    reads: Mutex<HashMap<TenantId, Read>>,
}

/// A read of a tenant's requests that runs, or has lately failed.
#[derive(Clone)]
struct Read {
    /// Its sender is dropped when the read ends.
    ended: watch::Receiver<()>,
    deadline: Instant,
}

impl PushState {
    /// Notes requests that enter the cache.
    pub(super) fn note(&self, deletions: &[Deletion]) {
        for deletion in deletions.iter().filter(|deletion| deletion.accepted_before.is_none()) {
            self.latest_end.fetch_max(deletion.end, Ordering::SeqCst);
        }
    }
}

impl Read {
    async fn wait(mut self) {
        let _ended = tokio::time::timeout_at(self.deadline, self.ended.changed()).await;
    }
}

impl Deletes {
    /// Returns the number of new entries that waiting requests delete.
    #[must_use]
    pub fn count_deleted(&self, tenant: &TenantId, entries: &Entries) -> u64 {
        if entries.min > self.pushes.latest_end.load(Ordering::SeqCst) {
            return 0;
        }

        let known = self.known(tenant);
        let waiting = known.iter().filter(|deletion| deletion.accepted_before.is_none());
        let overlapping: Vec<Deletion> =
            waiting.filter(|deletion| deletion.overlaps(entries.min, entries.max)).cloned().collect();
        if overlapping.is_empty() {
            return 0;
        }

        let kept = DeleteFilter::new(overlapping.into(), self.detects_levels(tenant)).kept(entries);
        kept.map_or(0, |kept| kept.iter().filter(|is_kept| !**is_kept).count() as u64)
    }

    /// Returns the requests that select a stream, including processed ones.
    #[must_use]
    pub fn selecting(&self, tenant: &TenantId, stream: &Labels) -> Vec<Deletion> {
        self.known(tenant).iter().filter(|deletion| deletion.query.matchers().matches(stream)).cloned().collect()
    }

    /// Reads the requests for later pushes, unless they are recent.
    pub fn refresh_in_background(self: &Arc<Self>, tenant: &TenantId) {
        if !self.is_recent(tenant) {
            self.start_read(tenant);
        }
    }

    /// Reads the requests for a push that can wait a second. `None` if it need not wait.
    #[must_use]
    pub fn refresh(self: &Arc<Self>, tenant: &TenantId) -> Option<BoxFuture<'static, ()>> {
        if self.is_current(tenant) {
            return None;
        }
        let read = self.start_read(tenant)?;
        Some(Box::pin(read.wait()))
    }

    fn start_read(self: &Arc<Self>, tenant: &TenantId) -> Option<Read> {
        let mut reads = self.pushes.reads.lock();
        if let Some(read) = reads.get(tenant) {
            return Some(read.clone());
        }
        if reads.len() >= MAX_READS {
            return None;
        }

        let (running, ended) = watch::channel(());
        let read = Read { ended, deadline: Instant::now() + REFRESH_TIMEOUT };
        reads.insert(tenant.clone(), read.clone());
        drop(reads);

        tokio::spawn(Arc::clone(self).read_for_pushes(tenant.clone(), running));
        Some(read)
    }

    async fn read_for_pushes(self: Arc<Self>, tenant: TenantId, running: watch::Sender<()>) {
        // Queries and flushes report the failure.
        let has_failed = self.list(&tenant).await.is_err();
        if has_failed {
            drop(running);
            tokio::time::sleep(CACHE_TTL).await;
        }
        self.pushes.reads.lock().remove(&tenant);
    }
}
