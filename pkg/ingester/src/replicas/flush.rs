//! Flushes of orphaned logs from their replicas.
//!
//! A replica is flushed like a node's own log, with the positions of the original. Each flush
//! advances the position in a manifest by compare-and-swap, whichever node executes it. If several
//! nodes have replicas of a log, each therefore omits the lines that another has flushed. Records
//! that only this replica has lost stop the flush: the original may have them.

use std::sync::Arc;
use std::time::Duration;

use tailwater_model::{Backoff, Clock};
use tailwater_store::catalog::Catalog;
use tokio::task::JoinHandle;

use super::metrics::ReplicaMetrics;
use super::replica::Replica;
use crate::flush::{FlushFailure, Flusher, FlusherConfig};

/// Delays between attempts after failures.
const RETRY_BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(60));

/// Running flush of an adopted replica. Dropping it stops the flush.
pub(super) struct ReplicaFlush {
    flusher: Arc<Flusher>,
    task: JoinHandle<()>,
}

impl ReplicaFlush {
    pub(super) fn is_running(&self) -> bool {
        !self.task.is_finished()
    }

    pub(super) fn failure(&self) -> Option<FlushFailure> {
        self.flusher.failure()
    }
}

impl Drop for ReplicaFlush {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Replica {
    /// Implements [`super::ReplicaStore::adopt`].
    pub(super) fn adopt(
        &self,
        catalog: Arc<Catalog>,
        config: FlusherConfig,
        clock: Arc<dyn Clock>,
        metrics: &ReplicaMetrics,
    ) -> bool {
        let mut flush = self.flush.lock();
        if !self.is_ready() || self.is_written() {
            return false;
        }
        if flush.as_ref().is_some_and(ReplicaFlush::is_running) {
            return true;
        }
        let log = Arc::clone(&self.ingester.log);
        let (id, head, in_blocks) = (log.id(), log.head(), log.flushed_through());
        if in_blocks >= head {
            return true;
        }
        tracing::info!(log = %id, %head, %in_blocks, "flushing the WAL replica of a node that is down");
        let flusher = Arc::new(Flusher::start(log, catalog, config, clock, metrics.flusher.clone()));
        let (task_flusher, flushed_logs) = (Arc::clone(&flusher), metrics.flushed_logs.clone());
        let task = tokio::spawn(async move {
            let mut backoff = RETRY_BACKOFF;
            while let Err(error) = task_flusher.flush().await {
                tracing::debug!(%error, log = %id, "a WAL replica cannot be flushed yet");
                tokio::time::sleep(backoff.next_delay()).await;
            }
            flushed_logs.inc();
            tracing::info!(
                log = %id, through = %head,
                "flushed the WAL replica of a node that is down; other replicas may have more lines"
            );
        });
        *flush = Some(ReplicaFlush { flusher, task });
        true
    }

    /// Stops a running flush after its current step.
    pub(super) fn abandon(&self) {
        drop(self.flush.lock().take());
    }
}
