//! The task that sends and saves for one tenant and kind.
//!
//! Invariants:
//! * No request and no write holds up another destination.
//! * At most one write is under way, and the task does not end before it.
//! * The file exists only while some content has passed its time of saving.

use std::sync::Arc;
use std::time::Duration;

use tailwater_model::TenantId;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

use super::lanes::{Attempt, Lanes};
use super::{Context, Shared};
use crate::queue::{Now, Queue};
use crate::request::{Connection, Failure};

/// Changed settings and expired content are noticed within this time.
const TICK: Duration = Duration::from_secs(1);
const IDLE_LIFE: Duration = Duration::from_secs(120);
/// The pause after a write, which grows with its size so that an outage does not occupy the disk.
const MIN_WRITE_PAUSE: Duration = Duration::from_millis(500);
const WRITTEN_BYTES_PER_SECOND: f64 = (4 << 20) as f64;

/// The result of writing or removing the file.
struct Written {
    is_success: bool,
    /// `None` for a removal.
    bytes: Option<usize>,
}

/// The end of a request.
struct Answer {
    lane: u64,
    result: Result<Connection, Failure>,
}

/// Makes a request, unless the witness shows that it is outdated.
async fn send<Q: Queue>(attempt: Attempt, shared: Arc<Shared<Q>>, context: Arc<Context>) -> Option<Answer> {
    let Attempt { lane, request, subject, connection } = attempt;
    if let Some((witness, subject)) = context.witness.get().zip(subject) {
        let past = witness.past_firings(subject).await;
        if shared.lanes.lock().retract(lane, &past, Now::read()) {
            return None;
        }
    }
    Some(Answer { lane, result: request.send(connection).await })
}

pub(super) struct Task<Q: Queue> {
    tenant: TenantId,
    shared: Arc<Shared<Q>>,
    context: Arc<Context>,
    requests: JoinSet<Option<Answer>>,
    writes: JoinSet<Written>,
    /// True if there may be a file, or the report of a failed write.
    has_file: bool,
    /// True if the last write has failed.
    has_failed: bool,
    next_write: Instant,
    last_busy: Instant,
}

impl<Q: Queue> Task<Q> {
    pub(super) fn new(tenant: TenantId, shared: Arc<Shared<Q>>, context: Arc<Context>, has_file: bool) -> Self {
        let now = Instant::now();
        let requests = JoinSet::new();
        Self {
            tenant,
            shared,
            context,
            requests,
            writes: JoinSet::new(),
            has_file,
            has_failed: false,
            next_write: now,
            last_busy: now,
        }
    }

    pub(super) async fn run(mut self) {
        let shared = Arc::clone(&self.shared);
        let mut closing = self.context.closing.subscribe();
        let mut discovered = self.context.discovery.changes();

        loop {
            let deadline = *closing.borrow_and_update();
            let Some(wake_time) = self.step(deadline) else { break };

            tokio::select! {
                Some(Ok(answer)) = self.requests.join_next() => {
                    if let Some(Answer { lane, result }) = answer {
                        shared.lanes.lock().finish(lane, result, deadline.is_some(), Now::read());
                    }
                }
                Some(Ok(written)) = self.writes.join_next() => self.note(&written),
                () = shared.pushed.notified() => {}
                () = sleep_until(wake_time) => {}
                Ok(()) = closing.changed() => {}
                Ok(()) = discovered.changed() => {}
            }
        }

        if !shared.lanes.lock().is_ended {
            self.close().await;
        }
    }

    /// Begins what is due. Returns the time of the next step, or `None` at the end of the task.
    fn step(&mut self, deadline: Option<Instant>) -> Option<Instant> {
        let settings = (self.context.destinations)(&self.tenant);
        let shared = Arc::clone(&self.shared);
        let mut lanes = shared.lanes.lock();
        let now = Now::read();

        lanes.follow(settings, &self.context.discovery, now);
        lanes.expire(now);
        if deadline.is_some_and(|deadline| deadline <= now.instant) {
            return None;
        }

        for attempt in lanes.begin(deadline.is_some(), now) {
            self.requests.spawn(send(attempt, Arc::clone(&shared), Arc::clone(&self.context)));
        }
        let request_time = lanes.due(deadline.is_some(), now);
        let write_time = self.keep_saved(&mut lanes, now);

        if let Some(deadline) = deadline {
            if self.requests.is_empty() && request_time.is_none_or(|time| time >= deadline) {
                return None;
            }
        } else if !lanes.is_idle() || self.has_file || !self.writes.is_empty() {
            self.last_busy = now.instant;
        } else if now.instant > self.last_busy + IDLE_LIFE {
            lanes.end(true, now);
            return None;
        }

        [request_time, write_time, deadline, Some(now.after(TICK))].into_iter().flatten().min()
    }

    /// Begins to write or remove the file, or returns the time at which that may be needed.
    fn keep_saved(&mut self, lanes: &mut Lanes<Q>, now: Now) -> Option<Instant> {
        if self.context.outbox.is_none() || !self.writes.is_empty() {
            return None;
        }

        let save_time = lanes.save_time();
        let is_needed = save_time.is_some_and(|time| time <= now.instant);
        let is_outdated = if is_needed { lanes.is_changed || !self.has_file || self.has_failed } else { self.has_file };
        if !is_outdated {
            return if is_needed { None } else { save_time };
        }
        if now.instant < self.next_write && (is_needed || self.has_failed) {
            return Some(self.next_write);
        }

        self.write(lanes, is_needed);
        None
    }

    fn write(&mut self, lanes: &mut Lanes<Q>, is_needed: bool) {
        let content = is_needed.then(|| lanes.save());
        let tenant = self.tenant.clone();
        let context = Arc::clone(&self.context);
        lanes.is_changed = false;

        self.writes.spawn_blocking(move || {
            let body = content.map(|content| serde_json::to_vec(&content).expect("all keys are texts"));
            let is_success =
                context.outbox.as_ref().is_some_and(|outbox| outbox.save(&tenant, Q::KIND, body.as_deref()));
            Written { is_success, bytes: body.map(|body| body.len()) }
        });
    }

    fn note(&mut self, written: &Written) {
        self.has_file = written.bytes.is_some() || !written.is_success;
        self.has_failed = !written.is_success;
        if self.has_file {
            let seconds = written.bytes.unwrap_or(0) as f64 / WRITTEN_BYTES_PER_SECOND;
            self.next_write = Instant::now() + MIN_WRITE_PAUSE + Duration::from_secs_f64(seconds);
        }
    }

    /// Ends the requests, and saves all that is unsent.
    async fn close(mut self) {
        self.requests.abort_all();
        while let Some(ended) = self.requests.join_next().await {
            if let Ok(Some(Answer { lane, result })) = ended {
                self.shared.lanes.lock().finish(lane, result, true, Now::read());
            }
        }
        self.writes.join_next().await;

        let shared = Arc::clone(&self.shared);
        {
            let mut lanes = shared.lanes.lock();
            let is_needed = lanes.save_time().is_some();
            self.write(&mut lanes, is_needed);
        }

        let is_saved = matches!(self.writes.join_next().await, Some(Ok(Written { is_success: true, .. })));
        shared.lanes.lock().end(is_saved, Now::read());
    }
}
