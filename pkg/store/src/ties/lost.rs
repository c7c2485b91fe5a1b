//! Reports of the lines that neither the store nor the data folder has.
//!
//! Invariant: a loss is listed before the evidence of it is replaced.

use std::collections::BTreeSet;

use tailwater_model::{LogId, Seq, SeqRange, Timestamp};

use super::{Deployment, Ties};
use crate::backup::{RESTORE_MARK, StoredPositions};
use crate::catalog::{Catalog, LineBounds, Loss};
use crate::{Error, log_record, removals};

/// The state of a store that lacks what a log has flushed.
#[derive(Clone, Copy, Debug)]
pub struct Rollback {
    /// The log must be flushed again after this batch.
    pub after: Seq,
    /// Batches up to this one are no loss if the log has trimmed them.
    pub stored: Seq,
}

impl Ties {
    /// Must precede each comparison. A single server reports here the logs that the store knows,
    /// and that its folder lacks.
    ///
    /// # Errors
    /// The store is unavailable, or is not that of the cluster.
    pub async fn enter(&self, catalog: &Catalog) -> Result<(), Error> {
        if self.identity.known().is_none() {
            self.identity.refresh().await?;
        }
        self.identity.ensure_admitted().await?;

        let mut entered = self.entered.lock().await;
        let store = self.identity.known();
        if store.is_none() {
            // A policy may refuse only the records. A store that refuses all has confirmed nothing.
            return catalog.held_now().await.map(drop);
        }
        if *entered == store {
            return Ok(());
        }

        if self.folder.lock().store != store {
            let has_lines = !self.is_former_store().await? && !catalog.tenants().await?.is_empty();
            self.folder.lock().has_other_lines |= has_lines;
            self.edit(|folder| folder.store = store).await;
        }
        if self.deployment == Deployment::Single {
            Box::pin(self.report_missing_logs(catalog)).await?;
        }
        *entered = store;
        Ok(())
    }

    /// Returns true if the folder has had this store before, or the original of which it is a copy.
    async fn is_former_store(&self) -> Result<bool, Error> {
        let has_had_store = self.folder.lock().store.is_some();
        let oldest = self.folder.lock().logs.keys().next().copied();
        let Some(log) = oldest.filter(|_| has_had_store) else { return Ok(false) };
        Ok(log_record::read(self.identity.objects(), log).await?.is_some())
    }

    /// Returns true if the folder has all logs that the store expects of a single server.
    ///
    /// # Errors
    /// The identity of the store cannot be read.
    pub async fn has_expected_logs(&self) -> Result<bool, Error> {
        let expected = self.identity.single_logs().await?;
        Ok(self.deployment != Deployment::Single
            || expected.iter().all(|log| self.folder.lock().logs.contains_key(log)))
    }

    async fn report_missing_logs(&self, catalog: &Catalog) -> Result<(), Error> {
        let present: BTreeSet<_> = self.folder.lock().logs.keys().copied().collect();
        let expected = self.identity.single_logs().await?;
        if present == expected {
            return Ok(());
        }

        // An earlier release may have flushed a log without recording that.
        if !self.follows_earlier_release {
            for log in expected.difference(&present) {
                let unflushed = self.unflushed(*log).await?;
                if !unflushed.is_empty() {
                    catalog.record_lost_end(*log, unflushed.after).await?;
                }
            }
        }
        self.identity.set_single_logs(&present).await
    }

    /// Returns the batches that some copy of a log is known to have accepted, and that none has
    /// flushed. There may be later ones.
    ///
    /// # Errors
    /// The store is unavailable.
    pub async fn unflushed(&self, log: LogId) -> Result<SeqRange, Error> {
        let record = log_record::read(self.identity.objects(), log).await?.unwrap_or_default();
        let head = record.head.max(record.flushed).max(self.tie(log).acknowledged);
        Ok(SeqRange::new(record.flushed, head))
    }

    /// Answers a [`Verdict::StoreBehind`](super::Verdict). Queries warn until
    /// [`Ties::end_rollback`]. They go on warning if the store also had lines of other logs,
    /// because nobody can tell which of those are back.
    ///
    /// # Errors
    /// The store is unavailable, is not that of the cluster, or is being restored.
    pub async fn begin_rollback(&self, catalog: &Catalog, log: LogId) -> Result<Rollback, Error> {
        let objects = catalog.objects();
        if objects.get(RESTORE_MARK).await?.is_some() {
            return Err(Error::unavailable(objects.url(), "its restore is incomplete"));
        }
        catalog.clear_caches().await;
        self.identity.refresh().await?;
        *self.entered.lock().await = None;
        self.enter(catalog).await?;

        let tie = self.tie(log);
        let record = log_record::read(objects, log).await?;
        let after = record.unwrap_or_default().confirmed;
        // A copy of the store, or a backup of an earlier release, may lack only the record.
        let stored = if record.is_some() { after } else { StoredPositions::read(objects, log).await?.last() };
        if record.is_none() && stored > Seq::BEGINNING && stored >= tie.confirmed {
            return Ok(Rollback { after, stored });
        }

        let is_unknown_here = record.is_none() && stored == Seq::BEGINNING;
        let had_other_lines = self.shared_store().is_some() || (is_unknown_here && self.folder.lock().has_other_lines);
        // A store that is older than the last one is the right one again, after a mistake.
        if had_other_lines && self.identity.known() >= tie.store {
            report_lost_blocks(catalog).await?;
        }
        catalog.set_awaited(log, stored < tie.confirmed).await?;
        Ok(Rollback { after, stored })
    }

    /// Notes that a log has flushed again what it has. Unless that `is_complete`, queries warn
    /// until an operator accepts the loss.
    ///
    /// # Errors
    /// The store is unavailable.
    pub async fn end_rollback(&self, catalog: &Catalog, log: LogId, is_complete: bool) -> Result<(), Error> {
        if !is_complete {
            report_lost_blocks(catalog).await?;
        }
        catalog.set_awaited(log, false).await?;
        self.edit_tie(log, |tie| tie.store = None).await;
        Ok(())
    }
}

async fn report_lost_blocks(catalog: &Catalog) -> Result<(), Error> {
    // Reads after a mark must not take the absence of a line for a proof.
    let now = Timestamp::now();
    removals::record(catalog.objects(), now, now).await?;
    catalog.record_lost_blocks(LineBounds::UNKNOWN).await?;
    tracing::error!(
        store = catalog.objects().url(),
        "the store was emptied, put back or swapped: {}",
        Loss::warning_of_blocks()
    );
    Ok(())
}
