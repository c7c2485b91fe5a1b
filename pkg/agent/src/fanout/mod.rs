//! Delivers the entries of several jobs to several servers. Each job and each server goes at its
//! own pace.
//!
//! Invariants:
//! * For each server, the disk buffer holds the oldest bodies, then follow those in memory.
//! * Positions move past a batch once each server has decided on it or has it on disk, and in the
//!   order of the batches.
//! * A body moves to disk only if its server is stalled, and only if waiting could lose a line or
//!   stop the other servers. So the positions usually say what the servers have.

mod encoder;
mod job;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, VecDeque};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use crate::blocking::blocking;
use parking_lot::Mutex;
use tailwater_model::Labels;
use tailwater_source::{NoticeKind, Progress, Sink};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout};

use crate::pipeline::{Amount, Pipeline};
use crate::sender::Sender;
use crate::{Body, Delivery, Destination, DiskBuffer};

/// Memory of the bodies that wait for one server.
const MAX_WAITING_BYTES: usize = 4 << 20;
/// Memory of a waiting batch apart from its bodies.
const BATCH_OVERHEAD: usize = 1024;
/// A server is stalled once one push has taken this long.
const STALL_TIME: Duration = Duration::from_secs(1);

/// The form in which entries go to a server.
#[derive(Clone, Debug)]
pub struct Route {
    /// Labels for entries that lack them.
    pub labels: Labels,
    /// Most bytes of lines and metadata in a push.
    pub batch_bytes: usize,
}

struct Waiting {
    batch: u64,
    body: Body,
    /// True if its source cannot read it again.
    is_volatile: bool,
}

#[derive(Default)]
struct Outbox {
    disk: Option<DiskBuffer>,
    waiting: VecDeque<Waiting>,
    bytes: usize,
    /// The start of the running push.
    busy_since: Option<Instant>,
}

impl Outbox {
    fn pop(&mut self) -> Option<Waiting> {
        self.waiting.pop_front().inspect(|first| self.bytes -= first.body.bytes.len() + BATCH_OVERHEAD)
    }

    fn disk_bytes(&self) -> u64 {
        self.disk.as_ref().map_or(0, DiskBuffer::bytes)
    }
}

#[derive(Default)]
struct State {
    outboxes: Vec<Outbox>,
    /// The positions after batches that a server still waits for.
    progress: VecDeque<(u64, Vec<Progress>)>,
    batches: u64,
    dropped: BTreeMap<String, Amount>,
    /// True once no server is waited for.
    has_given_up: bool,
}

/// See the module documentation.
pub struct Fanout {
    routes: Vec<Route>,
    /// Gets the notices of delivery, and has the positions of all jobs.
    sink: Arc<Sink>,
    state: Mutex<State>,
    changed: Notify,
    deliveries: Vec<Mutex<Delivery>>,
    /// Called before positions move past lines that no server has.
    before_spill: Box<dyn Fn() + Send + Sync>,
}

impl Fanout {
    /// Creates the queues of the servers.
    pub fn new(
        sink: Arc<Sink>,
        servers: Vec<(Route, Option<DiskBuffer>)>,
        before_spill: impl Fn() + Send + Sync + 'static,
    ) -> Self {
        let (routes, outboxes): (Vec<_>, _) =
            servers.into_iter().map(|(route, disk)| (route, Outbox { disk, ..Outbox::default() })).unzip();
        Self {
            deliveries: routes.iter().map(|_| Mutex::default()).collect(),
            routes,
            sink,
            state: Mutex::new(State { outboxes, ..State::default() }),
            changed: Notify::new(),
            before_spill: Box::new(before_spill),
        }
    }

    /// Runs the lines in a job's sink through its stages, until that queue has ended. Batches that
    /// are not full are at least `batch_wait` apart.
    pub async fn run_job(&self, name: &str, sink: &Arc<Sink>, pipeline: Pipeline, batch_wait: Duration) {
        job::Job::new(self, name, sink, pipeline).run(batch_wait).await;
    }

    /// Pushes the bodies of a server, which `index` selects. Requires a runtime with several
    /// threads.
    pub async fn run_server(&self, index: usize, destination: impl Destination) -> Infallible {
        let mut sender = Sender::new(destination, &self.sink, &self.deliveries[index]);
        loop {
            let body = self.wait(|state| self.next_body(&mut state.outboxes[index])).await;
            let spilling = async {
                loop {
                    sleep(STALL_TIME / 4).await;
                    self.spill(index, false);
                }
            };
            tokio::select! {
                biased;
                () = sender.send(body) => {}
                () = spilling => {}
            }
            self.update(|state| {
                let outbox = &mut state.outboxes[index];
                outbox.busy_since = None;
                // The body may have moved to disk while it was sent.
                match outbox.disk.as_mut().filter(|disk| disk.bytes() > 0) {
                    Some(disk) => disk.pop(false),
                    None => drop(outbox.pop()),
                }
            });
        }
    }

    fn next_body(&self, outbox: &mut Outbox) -> Option<Body> {
        while let Some(disk) = &mut outbox.disk
            && let Some((lines, body)) = disk.oldest()
        {
            match body {
                Ok(body) => {
                    outbox.busy_since = Some(Instant::now());
                    return Some(body);
                }
                Err(error) => {
                    self.sink.report_dropped("disk buffer", lines, &format!("a batch cannot be read: {error}"))
                }
            }
            disk.pop(true);
        }
        let body = outbox.waiting.front()?.body.clone();
        outbox.busy_since = Some(Instant::now());
        Some(body)
    }

    /// Moves the bodies of a stalled server to disk as far as that is needed.
    fn spill(&self, index: usize, is_last: bool) {
        self.update(|State { outboxes, batches, .. }| {
            // The next run would send these batches to the other servers again.
            let next_batch = |outbox: &Outbox| outbox.waiting.front().map_or(*batches + 1, |first| first.batch);
            let furthest = outboxes.iter().map(next_batch).max().filter(|_| is_last).unwrap_or(0);
            let outbox = &mut outboxes[index];
            let is_full = outbox.bytes >= MAX_WAITING_BYTES && !is_last;
            let last = outbox.waiting.iter().rposition(|body| is_full || body.is_volatile || body.batch < furthest);
            let is_stalled = is_last || outbox.busy_since.is_some_and(|since| since.elapsed() >= STALL_TIME);
            for _ in last.filter(|_| is_stalled).into_iter().flat_map(|last| 0..=last) {
                let (Some(disk), Some(first)) = (&mut outbox.disk, outbox.waiting.front()) else { return };
                (self.before_spill)();
                if let Err(error) = blocking(|| disk.push(&first.body)) {
                    return self.sink.notify(
                        NoticeKind::Warning,
                        "disk buffer",
                        format!("lines wait in memory: {error}"),
                    );
                }
                outbox.pop();
            }
        });
    }

    /// Changes the state, and moves the positions that no server waits for.
    fn update(&self, change: impl FnOnce(&mut State)) {
        let state = &mut *self.state.lock();
        change(state);
        let oldest = state.outboxes.iter().filter_map(|outbox| Some(outbox.waiting.front()?.batch)).min();
        while let Some((_, progress)) = state.progress.pop_front_if(|(batch, _)| oldest.is_none_or(|at| *batch < at)) {
            self.sink.checkpoints.acknowledge(&progress);
        }
        self.changed.notify_waiters();
    }

    async fn wait<T>(&self, mut look: impl FnMut(&mut State) -> Option<T>) -> T {
        loop {
            let changed = self.changed.notified();
            if let Some(found) = look(&mut self.state.lock()) {
                return found;
            }
            changed.await;
        }
    }

    async fn room(&self) {
        let has_room = |outbox: &Outbox| outbox.bytes < MAX_WAITING_BYTES;
        self.wait(|state| (state.has_given_up || state.outboxes.iter().all(has_room)).then_some(())).await;
    }

    fn submit(
        &self,
        bodies: Vec<Vec<Body>>,
        progress: Vec<Progress>,
        is_volatile: bool,
        dropped: BTreeMap<String, Amount>,
    ) {
        self.update(|state| {
            state.batches += u64::from(bodies.iter().any(|bodies| !bodies.is_empty()));
            // Positions without lines follow those of the last batch, which bounds their number.
            match state.progress.back_mut().filter(|(batch, _)| *batch == state.batches) {
                Some((_, last)) => Progress::append(last, progress),
                None => state.progress.push_back((state.batches, progress)),
            }
            for (outbox, bodies) in state.outboxes.iter_mut().zip(bodies) {
                outbox.bytes += bodies.iter().map(|body| body.bytes.len() + BATCH_OVERHEAD).sum::<usize>();
                outbox.waiting.extend(bodies.into_iter().map(|body| Waiting {
                    batch: state.batches,
                    body,
                    is_volatile,
                }));
            }
            for (reason, (lines, bytes)) in dropped {
                let total = state.dropped.entry(reason).or_default();
                *total = (total.0 + lines, total.1 + bytes);
            }
        });
    }

    /// Returns once nothing waits in memory, and also nothing on disk with `empties_disk`.
    pub async fn drained(&self, empties_disk: bool) {
        let is_empty = |outbox: &Outbox| outbox.waiting.is_empty() && !(empties_disk && outbox.disk_bytes() > 0);
        self.wait(|state| state.outboxes.iter().all(is_empty).then_some(())).await;
    }

    /// Returns once a server has lines, and none has decided on any for `patience`.
    pub async fn stalled(&self, patience: Duration) {
        let decided = || self.deliveries().iter().map(|counts| counts.sent + counts.refused).sum::<u64>();
        loop {
            let before = decided();
            if timeout(patience, self.drained(true)).await.is_ok() {
                sleep(STALL_TIME / 4).await;
            } else if decided() == before {
                return;
            }
        }
    }

    /// Lets the jobs empty their queues although no server takes their batches.
    pub fn give_up(&self) {
        self.update(|state| state.has_given_up = true);
    }

    /// Accounts for the bodies that wait, after all jobs and servers have ended.
    pub fn close(&self) {
        (0..self.routes.len()).for_each(|index| self.spill(index, true));
        for (outbox, delivery) in self.state.lock().outboxes.iter().zip(&self.deliveries) {
            let counts = &mut *delivery.lock();
            counts.postponed += outbox.disk.as_ref().map_or(0, DiskBuffer::lines);
            for Waiting { body, is_volatile, .. } in &outbox.waiting {
                *(if *is_volatile { &mut counts.lost } else { &mut counts.postponed }) += body.lines;
            }
        }
    }

    /// Unlocks the disk buffers, after [`Self::close`].
    pub fn release_disks(&self) {
        self.state.lock().outboxes.iter_mut().for_each(|outbox| outbox.disk = None);
    }

    /// Calls `look` with true if a disk buffer has lines. No line moves to disk meanwhile.
    pub fn with_disk_state<T>(&self, look: impl FnOnce(bool) -> T) -> T {
        let state = self.state.lock();
        look(state.outboxes.iter().any(|outbox| outbox.disk_bytes() > 0))
    }

    /// The counters of each server.
    pub fn deliveries(&self) -> Vec<Delivery> {
        let state = self.state.lock();
        let both = self.deliveries.iter().zip(&state.outboxes);
        both.map(|(delivery, outbox)| Delivery { disk_bytes: outbox.disk_bytes(), ..*delivery.lock() }).collect()
    }

    /// The drops of all stages, by reason.
    pub fn dropped(&self) -> BTreeMap<String, Amount> {
        self.state.lock().dropped.clone()
    }
}
