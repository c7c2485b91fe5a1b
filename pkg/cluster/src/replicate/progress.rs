//! Progress of all replicas of the local log, shared by their streams.
//!
//! Invariants:
//! * The position of a replica only grows while its stream is open.
//! * Changes are reported to the log in the order in which they happened.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use parking_lot::Mutex;
use tailwater_model::Seq;
use tailwater_wire::peer::{ReplicaState, ReplicationSource};
use tokio::sync::Notify;

use super::metrics::ReplicatorMetrics;

/// Progress of a replica whose stream is open.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReplicaStatus {
    /// Name of the node that keeps the replica.
    pub node: String,
    /// Last batch that the node has acknowledged.
    pub through: Seq,
    /// True once the replica has caught up with the log since its stream was opened.
    pub up_to_date: bool,
    stream_id: u64,
}

/// Progress of the replicas of one log.
pub(super) struct ReplicationProgress {
    source: Arc<dyn ReplicationSource>,
    /// Number of replicas that must have a push before it is acknowledged.
    quorum: usize,
    replicas: Mutex<BTreeMap<String, ReplicaStatus>>,
    next_stream_id: AtomicU64,
    is_patient: AtomicBool,
    /// Notified when a replica has caught up.
    pub(super) caught_up: Notify,
    metrics: ReplicatorMetrics,
}

impl ReplicationProgress {
    pub(super) fn new(source: Arc<dyn ReplicationSource>, quorum: usize, metrics: ReplicatorMetrics) -> Self {
        source.set_replicas(&[], quorum);
        let (replicas, next_stream_id, caught_up) = (Mutex::default(), AtomicU64::new(0), Notify::new());
        Self { source, quorum, replicas, next_stream_id, is_patient: AtomicBool::new(false), caught_up, metrics }
    }

    pub(super) fn replicas(&self) -> Vec<ReplicaStatus> {
        self.replicas.lock().values().cloned().collect()
    }

    /// Makes streams wait longer for their nodes, because another node would be no quicker.
    pub(super) fn set_patient(&self, is_patient: bool) {
        self.is_patient.store(is_patient, Ordering::Relaxed);
    }

    pub(super) fn is_patient(&self) -> bool {
        self.is_patient.load(Ordering::Relaxed)
    }

    /// Returns the ID of a new stream, greater than all earlier ones.
    pub(super) fn next_stream_id(&self) -> u64 {
        self.next_stream_id.fetch_add(1, Ordering::Relaxed)
    }

    /// Records an acknowledgement. Returns true if it advances the replica. Acknowledgements of
    /// replaced streams are ignored.
    pub(super) fn on_ack(&self, node: &str, stream_id: u64, through: Seq) -> bool {
        let mut replicas = self.replicas.lock();
        let advanced = match replicas.get_mut(node).filter(|replica| replica.stream_id >= stream_id) {
            Some(replica) if replica.stream_id > stream_id => false,
            Some(replica) if replica.through >= through => false,
            Some(replica) => {
                replica.through = through;
                true
            }
            None => {
                let status = ReplicaStatus { node: node.to_owned(), through, up_to_date: false, stream_id };
                replicas.insert(node.to_owned(), status);
                true
            }
        };
        if advanced {
            self.report(&replicas);
        }
        advanced
    }

    pub(super) fn on_caught_up(&self, node: &str, stream_id: u64) {
        let mut replicas = self.replicas.lock();
        if let Some(replica) = replicas.get_mut(node).filter(|replica| replica.stream_id == stream_id) {
            replica.up_to_date = true;
        }
        self.report(&replicas);
        drop(replicas);
        self.caught_up.notify_one();
    }

    pub(super) fn on_stream_end(&self, node: &str, stream_id: u64) {
        let mut replicas = self.replicas.lock();
        if replicas.get(node).is_some_and(|replica| replica.stream_id == stream_id) {
            replicas.remove(node);
            self.report(&replicas);
        }
    }

    /// Reports all replicas to the log and the metrics.
    fn report(&self, replicas: &BTreeMap<String, ReplicaStatus>) {
        let up_to_date = replicas.values().filter(|replica| replica.up_to_date).count();
        self.metrics.copies.set(up_to_date as i64);
        self.metrics.catching_up.set((replicas.len() - up_to_date) as i64);
        let states: Vec<_> = replicas
            .values()
            .map(|replica| ReplicaState { node: replica.node.clone(), through: replica.through })
            .collect();
        self.source.set_replicas(&states, self.quorum);
    }
}
