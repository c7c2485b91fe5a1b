//! Heartbeats on the calling node.

use std::hash::{BuildHasher as _, RandomState};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use hashbrown::HashMap;
use tailwater_model::{LogId, Seq, Timestamp};
use tailwater_wire::log::FollowEvent;
use tokio::sync::watch;
use tokio::task::AbortHandle;
use tokio::time::{sleep, timeout};

use super::{FollowId, HEARTBEAT_INTERVAL, Progress};
use crate::rpc::peer::{Connection, Peer};
use crate::rpc::requests::decode_log_id;
use crate::rpc::{errors, proto};

/// Silence after which the stream of heartbeats is replaced. The follows send their own events
/// meanwhile, before their silence ends them.
const STREAM_TIMEOUT: Duration = HEARTBEAT_INTERVAL.saturating_mul(4);

/// The heartbeats of one connection. They end with its last follow.
pub(in crate::rpc) struct HeartbeatReceiver {
    caller: u64,
    next_number: AtomicU64,
    /// Follows are woken by heartbeats only.
    state: watch::Sender<State>,
    task: OnceLock<AbortHandle>,
}

/// The result of all heartbeats of the open stream.
#[derive(Default)]
struct State {
    logs: HashMap<LogId, Progress>,
    /// Each open follow, with the number of its sent events if it is covered.
    follows: HashMap<u64, Option<u64>>,
}

impl State {
    fn apply(&mut self, heartbeat: proto::Heartbeat) {
        self.logs.clear();
        for proto::LogProgress { log, through, watermark } in heartbeat.logs {
            if let Some(log) = decode_log_id(&log) {
                self.logs.insert(log, Progress { through: Seq::new(through), watermark: Timestamp(watermark) });
            }
        }

        for change in heartbeat.changes {
            if let Some(coverage) = self.follows.get_mut(&change.follow) {
                *coverage = change.events;
            }
        }
    }
}

/// Changes the state without waking the follows.
fn modify_silently(state: &watch::Sender<State>, modify: impl FnOnce(&mut State)) {
    state.send_if_modified(|state| {
        modify(state);
        false
    });
}

impl HeartbeatReceiver {
    pub(in crate::rpc) fn new() -> Arc<Self> {
        Arc::new(Self {
            // The keys of the hasher are random numbers of the operating system.
            caller: RandomState::new().hash_one(0_u8),
            next_number: AtomicU64::new(0),
            state: watch::Sender::default(),
            task: OnceLock::new(),
        })
    }

    /// Adds a follow. That must precede its call, because a heartbeat may overtake the response.
    pub(in crate::rpc) fn add_follow(self: Arc<Self>, log: LogId) -> FollowHeartbeats {
        let number = self.next_number.fetch_add(1, Ordering::Relaxed);
        modify_silently(&self.state, |state| {
            state.follows.insert(number, None);
        });

        let state = self.state.subscribe();
        let progress = Progress { through: Seq::BEGINNING, watermark: Timestamp::MIN };
        FollowHeartbeats { receiver: self, number, log, state, received_events: 0, progress }
    }
}

impl Drop for HeartbeatReceiver {
    fn drop(&mut self) {
        if let Some(task) = self.task.get() {
            task.abort();
        }
    }
}

/// Keeps a stream of heartbeats open.
async fn receive(peer: Arc<Peer>, connection: Arc<Connection>, caller: u64, state: watch::Sender<State>) {
    loop {
        if let Err(reason) = receive_stream(&peer, &connection, caller, &state).await {
            tracing::debug!(peer = %peer.address(), %reason, "the heartbeats of another node have stopped");
        }
        modify_silently(&state, |state| {
            for coverage in state.follows.values_mut() {
                *coverage = None;
            }
        });

        sleep(HEARTBEAT_INTERVAL).await;
    }
}

async fn receive_stream(
    peer: &Peer,
    connection: &Arc<Connection>,
    caller: u64,
    state: &watch::Sender<State>,
) -> Result<(), String> {
    let silent = |_| format!("silent for {STREAM_TIMEOUT:?}");
    let failed = |status: tonic::Status| errors::status_reason(&status);

    let mut client = peer.node_client(None, Some(connection)).await.map_err(|reason| reason.to_string())?;
    let response = timeout(STREAM_TIMEOUT, client.heartbeats(proto::HeartbeatsRequest { caller })).await;
    let mut heartbeats = response.map_err(silent)?.map_err(failed)?.into_inner();

    while let Some(heartbeat) = timeout(STREAM_TIMEOUT, heartbeats.message()).await.map_err(silent)?.map_err(failed)? {
        state.send_modify(|state| state.apply(heartbeat));
    }
    Ok(())
}

/// The part of one follow in the heartbeats of its connection.
pub(in crate::rpc) struct FollowHeartbeats {
    receiver: Arc<HeartbeatReceiver>,
    number: u64,
    log: LogId,
    state: watch::Receiver<State>,
    received_events: u64,
    /// The highest position and watermark that the follow has yielded.
    progress: Progress,
}

impl FollowHeartbeats {
    pub(in crate::rpc) fn id(&self) -> FollowId {
        FollowId { caller: self.receiver.caller, number: self.number }
    }

    /// Asks the peer for heartbeats, unless another follow of the connection has done so.
    pub(in crate::rpc) fn start(&self, peer: &Arc<Peer>, connection: &Arc<Connection>) {
        let HeartbeatReceiver { caller, state, task, .. } = &*self.receiver;
        task.get_or_init(|| {
            tokio::spawn(receive(Arc::clone(peer), Arc::clone(connection), *caller, state.clone())).abort_handle()
        });
    }

    /// Records an event of the follow's own stream.
    pub(in crate::rpc) fn record(&mut self, event: &FollowEvent) {
        self.received_events += 1;
        if let Some(progress) = Progress::after(event) {
            self.progress = self.progress.max(progress);
        }
    }

    /// Waits for a heartbeat that applies to the follow, and returns its event. Cancel-safe.
    pub(in crate::rpc) async fn next_idle(&mut self) -> FollowEvent {
        loop {
            self.state.changed().await.expect("the receiver holds the sender");

            let state = self.state.borrow_and_update();
            if state.follows.get(&self.number) == Some(&Some(self.received_events))
                && let Some(progress) = state.logs.get(&self.log)
            {
                self.progress = self.progress.max(*progress);
                let Progress { through, watermark } = self.progress;
                return FollowEvent::Idle { through, watermark, lag: Duration::ZERO };
            }
        }
    }
}

impl Drop for FollowHeartbeats {
    fn drop(&mut self) {
        modify_silently(&self.receiver.state, |state| {
            state.follows.remove(&self.number);
        });
    }
}
