//! The ingester's log as the source of its replicas.

use std::sync::Arc;

use futures_util::stream::{self, StreamExt as _};
use tailwater_model::{LogId, Seq};
use tailwater_wire::peer::{RecordStream, ReplicaState, ReplicationSource};

use crate::Ingester;

/// Error text for a configuration that requests replicas of a log without a write-ahead log.
pub const REPLICATION_NEEDS_WAL: &str = "lines that are in memory only cannot be replicated: \
     common.replication_factor above 1 needs ingester.wal.enabled: true";

impl ReplicationSource for Ingester {
    fn log_id(&self) -> LogId {
        self.log.id()
    }

    fn flushed_through(&self) -> Seq {
        self.log.flushed_through()
    }

    fn accepts_replica(&self, head: Seq) -> bool {
        if head > self.log.last_written() {
            self.log.set_forked();
        }
        !self.log.is_forked()
    }

    fn records(&self, after: Seq) -> RecordStream {
        if self.readiness.is_ready() {
            return self.log.records(after);
        }
        // The end of the log is unknown before the recovery is complete.
        let (log, mut ready) = (Arc::clone(&self.log), self.readiness.subscribe());
        let records = async move {
            let is_ready = ready.wait_for(|is_ready| *is_ready).await.is_ok();
            stream::iter(is_ready.then(|| log.records(after))).flatten()
        };
        Box::pin(stream::once(records).flatten())
    }

    fn set_replicas(&self, replicas: &[ReplicaState], quorum: usize) {
        self.quorum.set_replicas(replicas, quorum);
    }
}
