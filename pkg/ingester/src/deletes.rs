//! Pushes whose lines a delete request names.
//!
//! A request ends before its creation. One that names present lines is therefore too new for other
//! members to know, and only pushes with older lines make this process read the requests.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use tailwater_model::{Labels, TenantId, Timestamp};
use tailwater_store::deletes::{Deletes, Deletion};
use tailwater_store::entries::Entries;
use tailwater_wire::log::DELETE_REQUESTS_TTL;
use tailwater_wire::push::{Push, PushMode};

use crate::backfill::MIN_STALE_AGE;
use crate::ingester::Ingester;

impl Ingester {
    /// Brings the delete requests up to date for a push. For backfill, it may return a future of at
    /// most a second, which the caller awaits before the push. Must be called within a runtime.
    #[must_use]
    pub fn refresh_deletes(&self, mode: PushMode, tenant: &TenantId, push: &Push) -> Option<BoxFuture<'static, ()>> {
        let deletes = self.deletes()?;
        let oldest = push.entries.iter().map(|entry| entry.timestamp).min()?;
        let age = self.clock.now().since(Timestamp(oldest));

        let has_backfill = match mode {
            PushMode::Backfill => true,
            PushMode::Auto => age > MIN_STALE_AGE && age > self.limits.limits(tenant).out_of_order_window,
            PushMode::Live | PushMode::Denied => false,
        };
        if has_backfill {
            return deletes.refresh(tenant);
        }

        if age > DELETE_REQUESTS_TTL {
            deletes.refresh_in_background(tenant);
        }
        None
    }

    /// Returns the number of new entries that waiting requests delete.
    pub(crate) fn count_deleted(&self, tenant: &TenantId, entries: &Entries) -> u64 {
        self.deletes().map_or(0, |deletes| deletes.count_deleted(tenant, entries))
    }

    /// Returns the requests that may have deleted earlier entries of a stream.
    pub(crate) fn deletions_of(&self, tenant: &TenantId, stream: &Labels) -> Vec<Deletion> {
        self.deletes().map(|deletes| deletes.selecting(tenant, stream)).unwrap_or_default()
    }

    fn deletes(&self) -> Option<&Arc<Deletes>> {
        self.history.get()?.deletes()
    }
}
