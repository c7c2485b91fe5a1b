//! Heartbeats on the called node. An entry ends with its stream at the latest, so the limits of
//! connections and streams bound all tables.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use tailwater_model::{LogId, Seq, TenantId};
use tailwater_wire::log::{FollowEvent, FollowRequest, LogReader};

use super::{FollowId, HEARTBEAT_INTERVAL, Progress};
use crate::rpc::proto;
use crate::rpc::requests::encode_log_id;

/// Number of `Idle` events in a row after which heartbeats may take over. Follows that always have
/// lines stay out of them.
const IDLE_EVENTS_BEFORE_COVERAGE: u64 = 2;

/// The callers that have follows or a stream of heartbeats on this node.
#[derive(Default)]
pub(in crate::rpc) struct Callers(Mutex<BTreeMap<u64, Weak<Caller>>>);

struct Caller {
    id: u64,
    callers: Arc<Callers>,
    state: Mutex<CallerState>,
}

#[derive(Default)]
struct CallerState {
    follows: BTreeMap<u64, FollowState>,
    /// Covered follows that have ended since the previous heartbeat.
    ended: Vec<u64>,
    /// The highest position in each log at the previous heartbeat. A follow that is still before it
    /// is not covered, because it would hold back the others.
    leads: BTreeMap<LogId, Seq>,
    /// Number of the newest stream of heartbeats. Earlier ones end.
    stream: u64,
}

struct FollowState {
    log: LogId,
    /// The requested position. A replica reports it while it is still behind.
    after: Seq,
    /// Progress since the previous heartbeat.
    progress: Option<Progress>,
    idle_events_in_a_row: u64,
    /// Its last `Idle` event has had a lag.
    is_behind: bool,
    sent_events: u64,
    /// The value of `sent_events` that the caller was told. `None`: the follow is not covered.
    coverage: Option<u64>,
}

impl Callers {
    /// Lets heartbeats cover a follow. Returns `None` if its ID is in use.
    pub(in crate::rpc) fn track(
        self: &Arc<Self>,
        id: FollowId,
        reader: &Arc<dyn LogReader>,
        request: &FollowRequest,
    ) -> Option<TrackedFollow> {
        let caller = self.caller(id.caller);
        let follow = FollowState {
            log: reader.log_id(),
            after: request.after,
            progress: None,
            idle_events_in_a_row: 0,
            is_behind: false,
            sent_events: 0,
            coverage: None,
        };
        match caller.state.lock().follows.entry(id.number) {
            Entry::Vacant(entry) => entry.insert(follow),
            Entry::Occupied(_) => return None,
        };

        Some(TrackedFollow {
            caller,
            number: id.number,
            reader: Arc::clone(reader),
            tenant: request.view.tenant().clone(),
            sent_through: request.after,
            omitted: None,
        })
    }

    /// Starts the heartbeats of a caller, and ends those that it had before.
    pub(in crate::rpc) fn heartbeats(self: &Arc<Self>, caller: u64) -> HeartbeatSender {
        let caller = self.caller(caller);
        let stream = caller.state.lock().end_stream();
        HeartbeatSender { caller, stream }
    }

    fn caller(self: &Arc<Self>, id: u64) -> Arc<Caller> {
        let mut callers = self.0.lock();
        if let Some(caller) = callers.get(&id).and_then(Weak::upgrade) {
            return caller;
        }

        let caller = Arc::new(Caller { id, callers: Arc::clone(self), state: Mutex::default() });
        callers.insert(id, Arc::downgrade(&caller));
        caller
    }
}

impl Drop for Caller {
    fn drop(&mut self) {
        let mut callers = self.callers.0.lock();
        // The ID may already belong to a new entry.
        if callers.get(&self.id).is_some_and(|caller| caller.strong_count() == 0) {
            callers.remove(&self.id);
        }
    }
}

impl CallerState {
    /// Lets all follows send their own events again. Returns the number of the next stream.
    fn end_stream(&mut self) -> u64 {
        for follow in self.follows.values_mut() {
            follow.coverage = None;
        }
        self.ended.clear();
        self.stream += 1;
        self.stream
    }

    fn heartbeat(&mut self) -> proto::Heartbeat {
        let mut changes: Vec<_> = self.ended.drain(..).map(|follow| proto::Coverage { follow, events: None }).collect();
        let mut slowest = BTreeMap::<LogId, Progress>::new();
        let previous_leads = std::mem::take(&mut self.leads);

        for (number, follow) in &mut self.follows {
            let mut coverage = None;
            if let Some(progress) = follow.progress.take() {
                let is_idle = follow.coverage.is_some() || follow.idle_events_in_a_row >= IDLE_EVENTS_BEFORE_COVERAGE;
                let keeps_up = previous_leads.get(&follow.log).is_none_or(|lead| progress.through >= *lead);
                if is_idle && keeps_up && !follow.is_behind {
                    coverage = Some(follow.sent_events);
                    let slowest = slowest.entry(follow.log).or_insert(progress);
                    *slowest = slowest.min(progress);
                }
                if progress.through != follow.after {
                    let lead = self.leads.entry(follow.log).or_insert(progress.through);
                    *lead = progress.through.max(*lead);
                }
            }

            if coverage != follow.coverage {
                follow.coverage = coverage;
                changes.push(proto::Coverage { follow: *number, events: coverage });
            }
        }

        let logs = slowest.into_iter().map(|(log, progress)| proto::LogProgress {
            log: encode_log_id(log),
            through: progress.through.get(),
            watermark: progress.watermark.0,
        });
        proto::Heartbeat { logs: logs.collect(), changes }
    }
}

/// The stream of heartbeats of a caller.
pub(in crate::rpc) struct HeartbeatSender {
    caller: Arc<Caller>,
    stream: u64,
}

impl HeartbeatSender {
    /// Waits for the next heartbeat. Returns `None` if another stream has replaced this one.
    pub(in crate::rpc) async fn next(&self) -> Option<proto::Heartbeat> {
        tokio::time::sleep(HEARTBEAT_INTERVAL).await;

        let mut state = self.caller.state.lock();
        (state.stream == self.stream).then(|| state.heartbeat())
    }
}

impl Drop for HeartbeatSender {
    fn drop(&mut self) {
        let mut state = self.caller.state.lock();
        if state.stream == self.stream {
            state.end_stream();
        }
    }
}

/// A follow that heartbeats may cover.
pub(in crate::rpc) struct TrackedFollow {
    caller: Arc<Caller>,
    number: u64,
    reader: Arc<dyn LogReader>,
    tenant: TenantId,
    /// Position of the last event that was sent.
    sent_through: Seq,
    /// The last event, unless it was sent.
    omitted: Option<FollowEvent>,
}

impl TrackedFollow {
    /// Records an event. Returns it if it must be sent.
    pub(in crate::rpc) fn record(&mut self, event: FollowEvent) -> Option<FollowEvent> {
        let progress = Progress::after(&event);
        let through = progress.map_or(self.sent_through, |progress| progress.through);
        let is_idle = matches!(event, FollowEvent::Idle { .. });
        let can_wait = is_idle && !self.passes_backfill(through);

        let mut state = self.caller.state.lock();
        let Some(follow) = state.follows.get_mut(&self.number) else { return Some(event) };
        follow.progress = progress;
        follow.idle_events_in_a_row = if is_idle { follow.idle_events_in_a_row + 1 } else { 0 };
        let was_behind = follow.is_behind;
        if let FollowEvent::Idle { lag, .. } = &event {
            follow.is_behind = !lag.is_zero();
        }
        if can_wait && follow.coverage.is_some() && !was_behind && !follow.is_behind {
            self.omitted = Some(event);
            return None;
        }

        follow.sent_events += 1;
        self.sent_through = through;
        self.omitted = None;
        Some(event)
    }

    /// Ends the follow. Returns its last event unless that was sent.
    pub(in crate::rpc) fn finish(mut self) -> Option<FollowEvent> {
        self.omitted.take()
    }

    fn passes_backfill(&self, through: Seq) -> bool {
        let backfill = self.reader.last_backfill(&self.tenant);
        self.sent_through < backfill && backfill <= through
    }
}

impl Drop for TrackedFollow {
    fn drop(&mut self) {
        let mut state = self.caller.state.lock();
        // The next heartbeat may overtake the end of the stream, and must not apply to it.
        if state.follows.remove(&self.number).is_some_and(|follow| follow.coverage.is_some()) {
            state.ended.push(self.number);
        }
    }
}
