//! Holds the bodies of all jobs until each server has them. Each job and each server goes at its
//! own pace.
//!
//! Invariants:
//! * Positions move past a batch once each server has stored or refused it, or has it on disk. They
//!   move in the order of the batches.
//! * The receipts of brokers move likewise, but a body on disk holds them back.
//! * Positions never move past a body that was abandoned at the end.
//! * A body moves to disk only if its server is stalled, and only if waiting could lose a line or
//!   hold up the jobs.

mod batch_job;
mod encoder;
mod outbox;
mod pipeline_job;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tailwater_client::push::{Body, Destination};
use tailwater_source::broker::Receipt;
use tailwater_source::{NoticeKind, Progress, Sink};
use tokio::sync::Notify;
use tokio::task::yield_now;
use tokio::time::sleep;

pub(crate) use self::batch_job::BatchJob;
pub use self::encoder::Route;
pub(crate) use self::outbox::Encoded;
use self::outbox::Outbox;
pub use self::pipeline_job::JobOptions;
pub(crate) use self::pipeline_job::PipelineJob;
use crate::pipeline::Amount;
use crate::sender::Sender;
use crate::{Delivery, DiskBuffer, Server};

/// Memory of the bodies that wait for one server, with [`Buffering::ReadAhead`].
const READ_AHEAD_BYTES: usize = 4 << 20;
/// A server is stalled once one push has taken this long.
const STALL_TIME: Duration = Duration::from_secs(1);

/// The amount that may wait in memory for a server.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Buffering {
    /// One batch. Later lines stay in the sink's queue, where they gather into larger batches and
    /// can be evicted. So all lines of a stalled server go to disk.
    OneBatch,
    /// [`READ_AHEAD_BYTES`], so that servers do not wait for each other. Lines that can be read
    /// again rarely go to disk, so the positions usually say what the servers have.
    ReadAhead,
}

/// The changes of positions that follow once no server waits for a batch.
struct PendingProgress {
    batch: u64,
    progress: Vec<Progress>,
}

/// A receipt that is confirmed once each server has a batch.
struct PendingReceipt {
    batch: u64,
    receipt: Receipt,
}

#[derive(Default)]
struct State {
    outboxes: Vec<Outbox>,
    pending: VecDeque<PendingProgress>,
    /// Their sources bound their number.
    receipts: VecDeque<PendingReceipt>,
    /// The number of the last batch.
    batches: u64,
    /// The number of pushes that have ended, of all servers.
    finished_pushes: u64,
    /// True once all jobs have ended.
    has_input_ended: bool,
    /// True once no server is waited for.
    has_given_up: bool,
    /// True once lines have left the outboxes unsent. The positions are final then.
    has_abandoned: bool,
}

impl State {
    fn add_progress(&mut self, mut progress: Vec<Progress>) {
        if self.has_abandoned {
            return;
        }

        for receipt in progress.iter().filter_map(Progress::receipt) {
            self.receipts.push_back(PendingReceipt { batch: self.batches, receipt: receipt.clone() });
        }
        progress.retain(|progress| progress.receipt().is_none());

        // Positions without lines follow those of the last batch, which bounds their number.
        match self.pending.back_mut() {
            Some(last) if last.batch == self.batches => Progress::append(&mut last.progress, progress),
            _ => self.pending.push_back(PendingProgress { batch: self.batches, progress }),
        }
    }

    /// Moves the positions that no server waits for.
    fn acknowledge(&mut self, sink: &Sink) {
        let oldest = self.outboxes.iter().filter_map(Outbox::oldest_batch).min().unwrap_or(u64::MAX);
        while let Some(done) = self.pending.pop_front_if(|pending| pending.batch < oldest) {
            sink.checkpoints.acknowledge(&done.progress);
        }

        let oldest = self.outboxes.iter_mut().filter_map(Outbox::oldest_unsent_batch).min().unwrap_or(u64::MAX);
        while let Some(done) = self.receipts.pop_front_if(|pending| pending.batch < oldest) {
            done.receipt.confirm();
        }
    }

    /// The first batch that the most advanced server neither has, nor has on disk.
    fn furthest_batch(&self) -> u64 {
        let next_batches = self.outboxes.iter().map(|outbox| outbox.oldest_batch().unwrap_or(self.batches + 1));
        next_batches.max().unwrap_or(0)
    }
}

/// The outboxes of all servers, and the positions that wait for them.
pub struct Fanout {
    /// Gets the notices of delivery, and has the positions of all jobs.
    sink: Arc<Sink>,
    buffering: Buffering,
    state: Mutex<State>,
    changed: Notify,
    /// The counters of each server. They can be read while `state` is locked for a write to disk.
    counters: Vec<Mutex<Delivery>>,
    filtered: AtomicU64,
    dropped: Mutex<BTreeMap<String, Amount>>,
    before_spill: Box<dyn Fn() + Send + Sync>,
}

impl Fanout {
    /// Creates an outbox for each item of `disks`. `before_spill` is called before positions move
    /// past lines that a server does not have.
    pub fn new(
        sink: Arc<Sink>,
        disks: Vec<Option<DiskBuffer>>,
        before_spill: impl Fn() + Send + Sync + 'static,
    ) -> Self {
        let outboxes: Vec<_> = disks.into_iter().map(Outbox::new).collect();
        let counters = outboxes
            .iter()
            .map(|outbox| Mutex::new(Delivery { disk_bytes: outbox.disk_bytes(), ..Delivery::default() }))
            .collect();

        Self {
            sink,
            buffering: Buffering::ReadAhead,
            state: Mutex::new(State { outboxes, ..State::default() }),
            changed: Notify::new(),
            counters,
            filtered: AtomicU64::new(0),
            dropped: Mutex::default(),
            before_spill: Box::new(before_spill),
        }
    }

    /// Creates a fanout for one job and one server, which holds one batch in memory.
    pub fn with_one_server(sink: Arc<Sink>, disk: Option<DiskBuffer>) -> Self {
        Self { buffering: Buffering::OneBatch, ..Self::new(sink, vec![disk], || ()) }
    }

    /// The sink for the notices of delivery.
    pub fn sink(&self) -> &Arc<Sink> {
        &self.sink
    }

    /// The sum of the counters of all servers.
    pub fn delivery(&self) -> Delivery {
        let mut total = Delivery { filtered: self.filtered.load(Ordering::Relaxed), ..Delivery::default() };
        for counters in &self.counters {
            total.add(&counters.lock());
        }
        total
    }

    /// The size of the bodies that wait for servers, in memory and on disk.
    pub(crate) fn waiting_bytes(&self) -> u64 {
        self.state.lock().outboxes.iter().map(|outbox| outbox.memory_bytes() as u64 + outbox.disk_bytes()).sum()
    }

    /// The drops of the stages of all [`JobOptions`], by reason.
    pub fn dropped(&self) -> BTreeMap<String, Amount> {
        self.dropped.lock().clone()
    }

    /// Calls `look` with true if a disk buffer has lines. No line moves to disk meanwhile.
    pub fn with_disk_state<T>(&self, look: impl FnOnce(bool) -> T) -> T {
        let state = self.state.lock();
        look(state.outboxes.iter().any(|outbox| outbox.disk_bytes() > 0))
    }

    /// Unlocks the disk buffers, after the run.
    pub fn release_disks(&self) {
        for outbox in &mut self.state.lock().outboxes {
            outbox.disk = None;
        }
    }

    pub(crate) fn counters(&self, index: usize) -> &Mutex<Delivery> {
        &self.counters[index]
    }

    pub(crate) fn has_disk_buffer(&self) -> bool {
        self.state.lock().outboxes.iter().any(|outbox| outbox.disk.is_some())
    }

    /// Changes the state, and then does what follows from any change.
    fn update<T>(&self, change: impl FnOnce(&mut State) -> T) -> T {
        let mut state = self.state.lock();
        let result = change(&mut state);

        state.acknowledge(&self.sink);
        for (outbox, counters) in state.outboxes.iter().zip(&self.counters) {
            counters.lock().disk_bytes = outbox.disk_bytes();
        }
        drop(state);

        self.changed.notify_waiters();
        result
    }

    /// Cancel-safe.
    async fn wait_until(&self, condition: impl Fn(&State) -> bool) {
        loop {
            let changed = self.changed.notified();
            if condition(&self.state.lock()) {
                return;
            }
            changed.await;
        }
    }

    fn is_full(&self, outbox: &Outbox) -> bool {
        match self.buffering {
            Buffering::OneBatch => outbox.bodies_in_memory() > 0,
            Buffering::ReadAhead => outbox.memory_bytes() >= READ_AHEAD_BYTES,
        }
    }
}

/// The side of the jobs.
impl Fanout {
    /// Waits until each server can take another batch.
    async fn room(&self) {
        self.wait_until(|state| state.has_given_up || !state.outboxes.iter().any(|outbox| self.is_full(outbox))).await;
    }

    async fn next_push_finished(&self) {
        let before = self.state.lock().finished_pushes;
        self.wait_until(|state| state.finished_pushes > before).await;
    }

    fn has_given_up(&self) -> bool {
        self.state.lock().has_given_up
    }

    /// Adds a batch: the bodies for each server, and the positions after them.
    fn submit(&self, bodies: Vec<Vec<Encoded>>, progress: Vec<Progress>) {
        self.update(|state| {
            if bodies.iter().any(|of_server| !of_server.is_empty()) {
                state.batches += 1;
            }
            state.add_progress(progress);

            for (outbox, of_server) in state.outboxes.iter_mut().zip(bodies) {
                for encoded in of_server {
                    outbox.push(state.batches, encoded);
                }
            }
            self.settle_early(state);
        });
    }

    fn count_filtered(&self, lines: u64) {
        self.filtered.fetch_add(lines, Ordering::Relaxed);
    }

    fn count_dropped(&self, drops: BTreeMap<String, Amount>) {
        let mut totals = self.dropped.lock();
        for (reason, amount) in drops {
            self.count_filtered(amount.lines);
            *totals.entry(reason).or_default() += amount;
        }
    }
}

/// The side of the servers.
impl Fanout {
    /// Pushes the bodies of the server `index`, until the input has ended and none is left.
    pub(crate) async fn run_server(&self, index: usize, server: Server<impl Destination>) {
        let mut sender = Sender::new(server, &self.sink, &self.counters[index]);
        while let Some(body) = self.next_body(index).await {
            tokio::select! {
                biased;
                () = sender.send(body) => {}
                () = self.keep_spilling(index) => {}
            }

            self.update(|state| {
                state.outboxes[index].remove_oldest();
                state.finished_pushes += 1;
            });
        }
    }

    async fn next_body(&self, index: usize) -> Option<Body> {
        loop {
            self.wait_until(|state| state.has_input_ended || !state.outboxes[index].is_empty()).await;

            // Read first, because a job may add a last body and end in between.
            let has_input_ended = self.state.lock().has_input_ended;
            let body = self.update(|state| state.outboxes[index].oldest(&self.sink));
            if body.is_some() || has_input_ended {
                return body;
            }
        }
    }

    /// Moves bodies to disk for as long as a push takes. It never returns, and is cancel-safe.
    async fn keep_spilling(&self, index: usize) {
        // A single batch in memory would hold up the job until the whole disk buffer is sent.
        let is_catching_up = self.buffering == Buffering::OneBatch && self.counters[index].lock().disk_bytes > 0;
        if !is_catching_up {
            sleep(STALL_TIME).await;
        }

        loop {
            self.wait_until(|state| self.bodies_to_spill(&state.outboxes[index]) > 0).await;

            let is_spilled = self.update(|state| {
                let outbox = &mut state.outboxes[index];
                self.spill(outbox, self.bodies_to_spill(outbox))
            });
            if is_spilled {
                yield_now().await;
            } else {
                sleep(STALL_TIME).await;
            }
        }
    }

    /// The number of bodies of a stalled server that must go to disk.
    fn bodies_to_spill(&self, outbox: &Outbox) -> usize {
        if outbox.disk.is_none() {
            0
        } else if self.is_full(outbox) {
            outbox.bodies_in_memory()
        } else {
            outbox.bodies_at_risk(0)
        }
    }

    /// Returns false if the disk buffer has failed.
    fn spill(&self, outbox: &mut Outbox, count: usize) -> bool {
        let result = outbox.spill(count, &*self.before_spill);
        if let Err(error) = &result {
            self.sink.notify(NoticeKind::Warning, "disk buffer", format!("lines wait in memory: {error}"));
        }
        result.is_ok()
    }
}

/// The end of a run.
impl Fanout {
    /// Declares that all jobs have ended.
    pub(crate) fn end_input(&self) {
        self.update(|state| state.has_input_ended = true);
    }

    pub(crate) async fn input_ended(&self) {
        self.wait_until(|state| state.has_input_ended).await;
    }

    /// Waits until no body waits, in memory or on disk.
    pub(crate) async fn drained(&self) {
        self.wait_until(|state| state.outboxes.iter().all(Outbox::is_empty)).await;
    }

    /// Lets the jobs empty their queues. The servers must have ended.
    pub(crate) fn give_up(&self) {
        self.update(|state| {
            state.has_given_up = true;
            self.settle_early(state);
        });
    }

    /// Accounts for all bodies that wait. The jobs and servers must have ended.
    pub(crate) fn close(&self) {
        self.update(|state| {
            self.settle(state);
            for (outbox, counters) in state.outboxes.iter().zip(&self.counters) {
                counters.lock().postponed += outbox.disk.as_ref().map_or(0, DiskBuffer::lines);
            }
        });
    }

    /// Keeps the bound of [`Buffering::OneBatch`] without a server. A program may write on.
    fn settle_early(&self, state: &mut State) {
        if state.has_given_up && self.buffering == Buffering::OneBatch {
            self.settle(state);
        }
    }

    /// Empties the memory of all outboxes: to disk as far as that is needed, and abandons the rest.
    fn settle(&self, state: &mut State) {
        // After abandoned lines, later ones on disk would be sent out of order by the next run.
        if !state.has_abandoned {
            for index in 0..state.outboxes.len() {
                // The next run would send the batches before this one to another server again.
                let furthest = state.furthest_batch();
                let outbox = &mut state.outboxes[index];
                let count = match self.buffering {
                    Buffering::OneBatch => outbox.bodies_in_memory(),
                    Buffering::ReadAhead => outbox.bodies_at_risk(furthest),
                };
                self.spill(outbox, count);
            }
            state.acknowledge(&self.sink);
        }

        for (outbox, counters) in state.outboxes.iter_mut().zip(&self.counters) {
            if outbox.bodies_in_memory() == 0 {
                continue;
            }
            state.has_abandoned = true;
            state.pending.clear();
            state.receipts.clear();

            let unsent = outbox.abandon();
            let mut counters = counters.lock();
            counters.postponed += unsent.postponed;
            counters.lost += unsent.lost;
        }
    }
}
