//! Pushes that wait until enough replicas of the log have them.
//!
//! Invariants:
//! * A batch that enough replicas had at any time stays acknowledged.
//! * During a shutdown, blocks in the store stand in for the replicas.
//! * Each waiting push receives one result: the acknowledgement, or a timeout. A timeout removes
//!   nothing from the log.
//! * At most [`MAX_WAITING`] wait. Further pushes are rejected before anything is stored.

use std::collections::BTreeMap;
use std::fmt;
use std::future::Future as _;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use prometheus_client::metrics::counter::Counter;
use tailwater_model::Seq;
use tailwater_wire::peer::ReplicaState;
use tokio::sync::oneshot;
use tokio::time::{Instant, Sleep};

/// Maximum number of pushes that wait for replicas. (Small in tests.)
pub(crate) const MAX_WAITING: usize = if cfg!(test) { 64 } else { 1 << 14 };

/// Conditions for the acknowledgement of a push, beyond being in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Replication {
    /// Initial number of replicas that must have the push, in addition to the log itself.
    /// [`ReplicationSource::set_replicas`] changes it.
    ///
    /// [`ReplicationSource::set_replicas`]: tailwater_wire::peer::ReplicationSource::set_replicas
    pub quorum: usize,
    /// Maximum time until they have it (`ingester.replication_timeout`). After that the push fails,
    /// but its lines stay in the log.
    pub timeout: Duration,
}

impl Default for Replication {
    fn default() -> Self {
        Self { quorum: 0, timeout: Duration::from_secs(5) }
    }
}

/// Progress of the replicas, and the pushes that wait for it; see [the module](self).
#[derive(Debug)]
pub(crate) struct Quorum {
    timeout: Duration,
    /// Current value of [`Replication::quorum`].
    needed: AtomicUsize,
    /// Number of waiting pushes.
    waiting: AtomicUsize,
    state: Mutex<QuorumState>,
    pub(crate) timeouts: Counter,
}

#[derive(Debug, Default)]
struct QuorumState {
    /// Last batch that enough replicas or the store have, together with all earlier ones.
    acknowledged_through: Seq,
    replicas: Vec<ReplicaState>,
    last_id: u64,
    waiting: BTreeMap<WaitKey, oneshot::Sender<()>>,
}

/// A batch, and a number that is unique to the waiting push.
type WaitKey = (Seq, u64);

/// Wait of a push until enough replicas have its batch.
pub(crate) struct QuorumWait {
    key: WaitKey,
    quorum: Arc<Quorum>,
    acknowledged: oneshot::Receiver<()>,
    deadline: Instant,
    timer: Option<Pin<Box<Sleep>>>,
}

/// Error of a [`QuorumWait`]: too few replicas had the batch in time.
#[derive(Debug)]
pub(crate) struct QuorumTimeout;

impl Quorum {
    pub(crate) fn new(Replication { quorum, timeout }: Replication) -> Self {
        Self {
            timeout,
            needed: quorum.into(),
            waiting: AtomicUsize::new(0),
            state: Mutex::default(),
            timeouts: Counter::default(),
        }
    }

    /// Updates the progress of the replicas and the number of them that a push needs. Notifies the
    /// pushes that now have enough.
    pub(crate) fn set_replicas(&self, replicas: &[ReplicaState], quorum: usize) {
        let mut state = self.state.lock();
        self.needed.store(quorum, Ordering::Relaxed);
        state.replicas = replicas.to_vec();
        let acknowledged_through = match quorum.checked_sub(1) {
            None => Seq::MAX,
            Some(last) => {
                let mut through: Vec<Seq> = replicas.iter().map(|replica| replica.through).collect();
                through.sort_unstable_by(|a, b| b.cmp(a));
                let reached = through.get(last).copied().unwrap_or_default();
                state.acknowledged_through = state.acknowledged_through.max(reached);
                state.acknowledged_through
            }
        };
        self.notify_through(state, acknowledged_through);
    }

    /// Acknowledges the batches up to `through` without replicas, because the store has them.
    pub(crate) fn set_stored(&self, through: Seq) {
        let mut state = self.state.lock();
        state.acknowledged_through = state.acknowledged_through.max(through);
        self.notify_through(state, through);
    }

    fn notify_through(&self, mut state: MutexGuard<'_, QuorumState>, through: Seq) {
        let still_waiting = state.waiting.split_off(&(through.next(), 0));
        let acknowledged = std::mem::replace(&mut state.waiting, still_waiting);
        drop(state);
        self.waiting.fetch_sub(acknowledged.len(), Ordering::Relaxed);
        for sender in acknowledged.into_values() {
            // The push may have stopped waiting.
            let _ = sender.send(());
        }
    }

    /// Starts the wait for a batch. Returns `None` if enough replicas have it, or none are needed.
    pub(crate) fn wait(self: &Arc<Self>, seq: Seq) -> Option<QuorumWait> {
        if self.needed.load(Ordering::Relaxed) == 0 {
            return None;
        }
        let mut state = self.state.lock();
        // The number may have changed before the lock was acquired.
        if self.needed.load(Ordering::Relaxed) == 0 || state.acknowledged_through >= seq {
            return None;
        }
        state.last_id += 1;
        let key = (seq, state.last_id);
        let (sender, acknowledged) = oneshot::channel();
        state.waiting.insert(key, sender);
        // Under the lock, so that an acknowledgement cannot take the count below zero.
        self.waiting.fetch_add(1, Ordering::Relaxed);
        drop(state);
        let deadline = Instant::now() + self.timeout;
        Some(QuorumWait { key, quorum: Arc::clone(self), acknowledged, deadline, timer: None })
    }

    /// Returns true if the maximum number of pushes wait.
    pub(crate) fn is_full(&self) -> bool {
        self.waiting() >= MAX_WAITING
    }

    /// Number of waiting pushes.
    pub(crate) fn waiting(&self) -> usize {
        self.waiting.load(Ordering::Relaxed)
    }

    /// Number of replicas that must have a push.
    pub(crate) fn needed(&self) -> usize {
        self.needed.load(Ordering::Relaxed)
    }

    /// Progress of each replica.
    pub(crate) fn replicas(&self) -> Vec<ReplicaState> {
        self.state.lock().replicas.clone()
    }

    pub(crate) fn timeout(&self) -> Duration {
        self.timeout
    }
}

impl QuorumWait {
    pub(crate) fn poll(&mut self, context: &mut Context<'_>) -> Poll<Result<(), QuorumTimeout>> {
        if let Poll::Ready(result) = Pin::new(&mut self.acknowledged).poll(context) {
            return Poll::Ready(result.map_err(|_| QuorumTimeout));
        }
        let deadline = self.deadline;
        let timer = self.timer.get_or_insert_with(|| Box::pin(tokio::time::sleep_until(deadline)));
        ready!(timer.as_mut().poll(context));
        self.quorum.timeouts.inc();
        Poll::Ready(Err(QuorumTimeout))
    }

    pub(crate) fn timeout(&self) -> Duration {
        self.quorum.timeout()
    }
}

impl Drop for QuorumWait {
    fn drop(&mut self) {
        if self.quorum.state.lock().waiting.remove(&self.key).is_some() {
            self.quorum.waiting.fetch_sub(1, Ordering::Relaxed);
        }
    }
}

impl fmt::Debug for QuorumWait {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("QuorumWait").field("key", &self.key).finish_non_exhaustive()
    }
}
