//! Blocks of a stopped server's log. They are flushed into a scratch store, from which a backup
//! takes them, so the server's own folders stay unchanged.
//!
//! Invariant: the scratch store starts with the positions of the real one. The flush therefore
//! omits the lines that an interrupted flush has already stored.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use futures_util::stream::{StreamExt as _, iter};
use tailwater_model::{LogId, Seq, TenantId};

use super::MAX_CONCURRENT_COPIES;
use crate::catalog::{Advance, Catalog, Change, Day, Losses, Refresh};
use crate::objects::Objects;
use crate::{Error, ErrorKind};

/// The scratch store of one log.
#[derive(Debug)]
pub struct LogBlocks {
    /// Catalog of the scratch store.
    pub catalog: Arc<Catalog>,
    pub(super) log: LogId,
    /// Flush checkpoint of the original log.
    pub(super) flushed: Seq,
}

/// The positions up to which the real store has the lines of one log.
#[derive(Debug)]
pub struct StoredPositions {
    /// ID of the log.
    pub log: LogId,
    positions: BTreeMap<(TenantId, Day), Seq>,
    losses: Arc<Losses>,
}

impl StoredPositions {
    /// Reads all manifests.
    ///
    /// # Errors
    /// The store fails. Damaged objects are skipped: backups and checks report them themselves.
    pub fn read(store: &Objects, log: LogId) -> BoxFuture<'_, Result<Self, Error>> {
        Box::pin(async move {
            let store = &Catalog::new(store.clone(), Refresh::Exclusive);
            let mut positions = BTreeMap::new();

            let held = intact(store.held_now().await)?;
            for range in held.ranges().filter(|range| range.log == log) {
                positions.insert((range.tenant.clone(), range.day), range.last);
            }

            for tenant in &store.tenants().await? {
                let days = iter(store.stored_days(tenant).await?);
                let reads = days.map(|day| async move { (day, store.covered(tenant, day, log).await) });
                let mut reads = reads.buffer_unordered(MAX_CONCURRENT_COPIES);
                while let Some((day, covered)) = reads.next().await {
                    let position = positions.entry((tenant.clone(), day)).or_default();
                    *position = intact(covered)?.max(*position);
                }
            }

            Ok(Self { log, positions, losses: intact(store.losses(None).await)? })
        })
    }

    /// Returns true if the store has lines of the log.
    #[must_use]
    pub fn has_lines(&self) -> bool {
        self.last() > Seq::BEGINNING
    }

    /// The highest position of any day.
    pub(crate) fn last(&self) -> Seq {
        self.positions.values().copied().max().unwrap_or_default()
    }
}

impl LogBlocks {
    /// Prepares an empty store for the flush of a log's batches after `flushed`.
    ///
    /// # Errors
    /// The scratch store fails.
    pub fn prepare(stored: StoredPositions, scratch: Objects, flushed: Seq) -> BoxFuture<'static, Result<Self, Error>> {
        Box::pin(async move {
            let StoredPositions { log, positions, losses } = stored;
            let catalog = Arc::new(Catalog::new(scratch, Refresh::Exclusive));

            // Without them, positions that have passed a loss would look like a proof of its lines.
            catalog.record_losses(log, flushed, losses.all()).await?;
            for ((tenant, day), to) in positions.into_iter().filter(|(_, position)| *position > flushed) {
                let change =
                    Change { covered: Some(Advance { log, expected: Seq::BEGINNING, to }), ..Change::default() };
                // Nothing else writes to the scratch store, so the change cannot be refused.
                let _done = catalog.commit(&tenant, day, &change).await?;
            }
            Ok(Self { catalog, log, flushed })
        })
    }

    /// Returns the losses of the real store together with those that the flush has found.
    ///
    /// # Errors
    /// The scratch store fails.
    pub async fn add_losses(&self, listed: &Losses) -> Result<Losses, Error> {
        let found: Vec<_> = self.catalog.losses(None).await?.open().copied().collect();
        Ok(listed.with_unflushed(self.log, self.flushed, &found))
    }
}

fn intact<T: Default>(read: Result<T, Error>) -> Result<T, Error> {
    match read {
        Err(error) if error.kind() == ErrorKind::Corrupt => Ok(T::default()),
        read => read,
    }
}
