//! Acknowledged batches that the owner of a log cannot read, and that are in no block.
//!
//! Invariants:
//! * Searches of the log warn of a loss until an operator has accepted it, also while the store is
//!   unavailable.
//! * The flush checkpoint passes a loss only after the catalog lists it.
//! * Replicas have no losses here: the owner or another replica may have their missing batches.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tailwater_model::{Seq, SeqRange, TenantId};
use tailwater_store::block_reader::BlockReader;
use tailwater_store::catalog::{Catalog, LineBounds, Loss};
use tailwater_store::scan::Unit;
use tailwater_store::wal::{GapReason, MissingRange, Span};
use tailwater_store::{Error, ErrorKind};
use tokio::sync::Notify;

use super::ArrivalLog;

/// Maximum number of separate losses. Further ones extend the last.
const MAX_LOSSES: usize = 64;

/// Delay before the catalog is tried again.
const RETRY_DELAY: Duration = Duration::from_secs(5);

/// The losses that this process has found.
#[derive(Debug, Default)]
pub(super) struct FoundLosses {
    list: Mutex<Vec<Loss>>,
    has_grown: Notify,
    /// Held while the catalog is changed, so that an older list never replaces a newer one.
    recording: tokio::sync::Mutex<()>,
}

impl FoundLosses {
    /// Adds a loss, and returns the entry that includes it.
    fn add(&self, loss: Loss) -> Loss {
        let mut list = self.list.lock();
        if let Some(known) = list.iter().find(|known| known.includes(&loss)) {
            return *known;
        }

        let touches = |known: &Loss| known.first <= loss.last.next() && loss.first <= known.last.next();
        let neighbour = list.iter().position(touches).or((list.len() == MAX_LOSSES).then_some(MAX_LOSSES - 1));
        let entry = neighbour.map(|index| list.remove(index)).map_or(loss, |known| Loss {
            first: known.first.min(loss.first),
            last: known.last.max(loss.last),
            lines: known.lines.join(loss.lines),
            ..loss
        });

        list.push(entry);
        self.has_grown.notify_one();
        entry
    }
}

impl ArrivalLog {
    /// Notes a batch before it is acknowledged, so that its loss would be noticed.
    pub(super) fn note_written(&self, seq: Seq, lines: LineBounds, bytes: u64) {
        if let Some(written) = self.disk.as_ref().and_then(|disk| disk.written.as_ref()) {
            written.lock().add(seq, lines, bytes);
        }
    }

    /// Notes numbers without a readable batch. Returns the loss, if they are one.
    pub(super) fn note_missing(&self, missing: MissingRange) -> Option<Loss> {
        let written = self.disk.as_ref()?.written.as_ref()?.lock();
        let flushed = self.flushed_through().max(written.content().flushed);
        let range = SeqRange::new(missing.first.previous().max(flushed), missing.last);
        let noted = written.content().within(range);
        drop(written);

        let Span { range, lines } = match missing.reason {
            GapReason::Failed => return None,
            // Most numbers that were skipped after a crash never had a batch.
            GapReason::Crash | GapReason::Trimmed => noted?,
            // Earlier releases have not noted their batches.
            GapReason::Corrupt => noted.unwrap_or(Span { range, lines: LineBounds::UNKNOWN }),
        };

        let loss = Loss { log: self.id, first: range.first(), last: range.through, lines, accepted: false };
        (!range.is_empty()).then(|| self.losses.add(loss))
    }

    /// Notes a batch that is in the log, but cannot be decoded.
    pub(super) fn note_undecodable(&self, seq: Seq) -> Option<Loss> {
        self.note_missing(MissingRange { first: seq, last: seq, reason: GapReason::Corrupt })
    }

    /// Returns a unit for each loss that may concern a search, unless it is accepted. Blocks.
    pub(crate) fn lost_units(
        &self,
        history: Option<&BlockReader>,
        tenant: &TenantId,
        range: SeqRange,
        times: (i64, i64),
    ) -> Vec<Unit> {
        let is_relevant = |loss: &Loss| {
            let is_in_range = loss.last > range.after && loss.first <= range.through;
            !loss.accepted && is_in_range && loss.lines.may_have(tenant, times)
        };
        if !self.losses.list.lock().iter().any(is_relevant) {
            return Vec::new();
        }

        let listed = history.and_then(BlockReader::losses).unwrap_or_default();
        let mut list = self.losses.list.lock();
        for loss in list.iter_mut() {
            loss.accepted |= listed.has_accepted(loss);
        }
        list.iter().filter(|loss| is_relevant(loss)).map(|loss| Unit::Lost(Arc::new(loss.to_error()))).collect()
    }

    /// Returns true if the next flushes will pass a loss.
    pub(crate) fn has_unflushed_loss(&self) -> bool {
        let flushed = self.flushed_through();
        self.losses.list.lock().iter().any(|loss| loss.last > flushed)
    }

    /// Makes the catalog list exactly the losses that were found after the flush checkpoint.
    ///
    /// # Errors
    /// The store is unavailable.
    pub(crate) async fn record_losses(&self, catalog: &Catalog) -> Result<(), Error> {
        let _alone = self.losses.recording.lock().await;
        let flushed = self.flushed_through();
        let found = self.losses.list.lock().clone();

        match catalog.record_losses(self.id, flushed, &found).await {
            // All queries warn of an unreadable list, so flushes need not wait for its repair.
            Err(error) if error.kind() == ErrorKind::Corrupt => {
                tracing::error!(%error, "lost lines cannot be recorded in the store");
                Ok(())
            }
            recorded => recorded,
        }
    }

    /// Keeps the catalog's list current. Never returns, unless this is a replica.
    pub(crate) async fn keep_losses_recorded(&self, catalog: &Catalog) {
        if self.is_replica {
            return;
        }

        // The first round withdraws losses whose segment is back. It also caches the list, so that
        // queries of recent lines do not need the store during a later outage.
        loop {
            while let Err(error) = self.record_losses(catalog).await {
                tracing::debug!(%error, "the list of lost lines cannot be updated yet");
                tokio::time::sleep(RETRY_DELAY).await;
            }
            self.losses.has_grown.notified().await;
        }
    }
}
