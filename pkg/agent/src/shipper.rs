//! Sends batches one after the other, and retries each until the server has decided on it.
//!
//! Invariants:
//! * The disk buffer holds the oldest lines, then follows the pending batch, then the queue.
//! * A batch is acknowledged once the server has stored or refused it, or once it is on disk.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use crate::blocking::blocking;
use parking_lot::Mutex;
use tailwater_source::{NoticeKind, Sink};
use tokio::time::{Instant, sleep, timeout, timeout_at};

use crate::batch::{Batch, Body};
use crate::sender::Sender;
use crate::{BatchEncoder, Delivery, Destination, DiskBuffer, OnDemand};

const BATCH_BYTES: usize = 1 << 20;
/// The ring of an on-demand agent is read and overwritten in units of about this size.
const BLOCK_BYTES: usize = 64 << 10;
/// The headers of a push take about 600 bytes of a paid link. After a burst of small pushes, they
/// are therefore this many times `batch_wait` apart, up to [`MAX_PACE`].
const PACE_FACTOR: u32 = 5;
const MAX_PACE: Duration = Duration::from_millis(500);
/// A batch moves to disk after this time, and later lines gather for as long.
const SPILL_DELAY: Duration = Duration::from_secs(1);

/// See the module documentation.
pub struct Shipper {
    /// The origin of the lines.
    pub sink: Arc<Sink>,
    /// The treatment of the lines.
    pub encoder: BatchEncoder,
    /// The buffer for outages.
    pub disk: Option<DiskBuffer>,
    /// Holds lines back until a session wants them.
    pub on_demand: Option<Arc<OnDemand>>,
    /// The shortest time between pushes that are not full.
    pub batch_wait: Duration,
    /// The time for which the server may store nothing after the sources have stopped.
    pub patience: Duration,
    /// False if the sources end by themselves. Then the disk buffer is emptied at the end, and
    /// `patience` also applies before it.
    pub follows: bool,
    /// The counters.
    pub delivery: Arc<Mutex<Delivery>>,
}

impl Shipper {
    /// Delivers until the queue has ended, or until `abort`, and accounts for the rest. Requires a
    /// runtime with several threads.
    pub async fn run(mut self, destination: impl Destination, abort: impl Future) {
        let (sink, delivery) = (Arc::clone(&self.sink), Arc::clone(&self.delivery));
        let mut sender = Sender::new(destination, &sink, &delivery);
        let (mut pending, has_deadline) = (None, self.follows && self.disk.is_some());
        let (patience, follows) = (self.patience, self.follows);
        let give_up = async {
            if follows {
                sink.stopped().await;
            }
            let decided = |counts: &Delivery| counts.sent + counts.refused + counts.filtered;
            loop {
                let (before, was_stopped) = (*delivery.lock(), sink.is_stopped());
                sleep(patience).await;
                let after = *delivery.lock();
                if has_deadline
                    || (decided(&after) == decided(&before) && (was_stopped || after.retries > before.retries))
                {
                    return sink.stop();
                }
            }
        };
        tokio::select! {
            () = self.deliver(&mut sender, &mut pending) => {}
            () = give_up => {}
            _ = abort => {}
        }
        let mut has_room = true;
        while pending.is_some() || sink.to_server.ready(BATCH_BYTES).await {
            let batch = pending.take().unwrap_or_else(|| self.take_batch(BATCH_BYTES));
            has_room = has_room && self.spill(&batch);
            if !has_room {
                let counts = &mut *delivery.lock();
                (counts.lost, counts.postponed) =
                    (counts.lost + batch.volatile, counts.postponed + batch.body.lines - batch.volatile);
            }
        }
        delivery.lock().postponed += self.disk.as_ref().map_or(0, DiskBuffer::lines);
    }

    async fn deliver(&mut self, sender: &mut Sender<'_, impl Destination>, pending: &mut Option<Batch>) {
        if let Some(on_demand) = self.on_demand.clone() {
            let pace = self.batch_wait.saturating_mul(PACE_FACTOR).min(MAX_PACE.max(self.batch_wait));
            tokio::join!(self.fill(&on_demand), sender.serve(&on_demand, pace));
            return;
        }
        let mut next_push = Instant::now();
        loop {
            let oldest = self.oldest_on_disk();
            if oldest.is_none() && pending.is_none() {
                let _elapsed = timeout_at(next_push, self.sink.to_server.ready(BATCH_BYTES)).await;
                if !self.sink.to_server.ready(1).await {
                    return;
                }
                (*pending, next_push) = (Some(self.take_batch(BATCH_BYTES)), Instant::now() + self.batch_wait);
            }
            let delay = if oldest.is_some() { Duration::ZERO } else { SPILL_DELAY };
            let body = oldest.or_else(|| Some(pending.as_ref()?.body.clone())).unwrap_or_default();
            tokio::select! {
                biased;
                () = sender.send(body) => {}
                never = self.keep_spilling(pending, delay) => match never {},
            }
            // The pending batch may have moved to disk while it was sent.
            match self.disk.as_mut().filter(|disk| disk.bytes() > 0) {
                Some(disk) => disk.pop(false),
                None => self.sink.checkpoints.acknowledge(&pending.take().unwrap_or_default().progress),
            }
        }
    }

    /// Moves lines into the ring. Their positions are acknowledged there.
    async fn fill(&mut self, on_demand: &OnDemand) {
        while self.sink.to_server.ready(1).await {
            let (batch, next) = (self.take_batch(BLOCK_BYTES), Instant::now() + self.batch_wait);
            self.sink.checkpoints.acknowledge(&batch.progress);
            if batch.body.lines > 0 {
                on_demand.add(batch.body);
            }
            // A source that is never empty must not starve the pushes.
            tokio::task::yield_now().await;
            let _elapsed = timeout_at(next, self.sink.to_server.ready(BLOCK_BYTES)).await;
        }
        on_demand.close();
    }

    fn take_batch(&mut self, bytes: usize) -> Batch {
        let batch = self.encoder.encode(&self.sink.to_server.take(bytes));
        self.sink.checkpoints.before_send(&batch.progress);
        self.delivery.lock().filtered += batch.filtered;
        if batch.oversized > 0 {
            self.sink.report_dropped("stages", batch.oversized, "the result is too large for a push");
        }
        batch
    }

    fn oldest_on_disk(&mut self) -> Option<Body> {
        let disk = self.disk.as_mut()?;
        loop {
            self.delivery.lock().disk_bytes = disk.bytes();
            match disk.oldest()? {
                (_, Ok(body)) => return Some(body),
                (lines, Err(error)) => {
                    self.sink.report_dropped("disk buffer", lines, &format!("a batch cannot be read: {error}"))
                }
            }
            disk.pop(true);
        }
    }

    /// Moves the lines in memory to disk, for as long as a push takes. Cancel-safe.
    async fn keep_spilling(&mut self, pending: &mut Option<Batch>, delay: Duration) -> Infallible {
        if self.disk.is_none() {
            return std::future::pending().await;
        }
        sleep(delay).await;
        loop {
            pending.take_if(|batch| self.spill(batch));
            let queue = &self.sink.to_server;
            if pending.is_some() || timeout(SPILL_DELAY, queue.ready(BATCH_BYTES)).await == Ok(false) {
                sleep(SPILL_DELAY).await;
            } else if queue.bytes() > 0 {
                *pending = Some(self.take_batch(BATCH_BYTES));
                tokio::task::yield_now().await;
            }
        }
    }

    /// Returns false if the batch has to stay in memory.
    fn spill(&mut self, batch: &Batch) -> bool {
        let Some(disk) = &mut self.disk else { return false };
        if batch.body.lines > 0
            && let Err(error) = blocking(|| disk.push(&batch.body))
        {
            self.sink.notify(NoticeKind::Warning, "disk buffer", format!("lines wait in memory: {error}"));
            return false;
        }
        self.delivery.lock().disk_bytes = disk.bytes();
        self.sink.checkpoints.acknowledge(&batch.progress);
        true
    }
}
