//! Sends batches one after the other, and retries each until the server has decided on it.
//!
//! Invariants:
//! * The disk buffer holds the oldest lines, then follows the pending batch, then the queue.
//! * A batch is acknowledged once the server has stored or refused it, or once it is on disk.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use tailwater_model::format::format_count;
use tailwater_model::{Backoff, LogLimiter};
use tailwater_source::{NoticeKind, Sink};
use tokio::task::block_in_place;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use crate::batch::{Batch, Body};
use crate::on_demand::Outgoing;
use crate::{BatchEncoder, Delivery, DiskBuffer, OnDemand};

const NAME: &str = "server";
const BATCH_BYTES: usize = 1 << 20;
/// The ring of an on-demand agent is read and overwritten in units of about this size.
const BLOCK_BYTES: usize = 64 << 10;
/// The headers of a push take about 600 bytes of a paid link. After a burst of small pushes, they
/// are therefore this many times `batch_wait` apart, up to [`MAX_PACE`].
const PACE_FACTOR: u32 = 5;
const MAX_PACE: Duration = Duration::from_millis(500);
const SMALL_PUSH_BURST: u32 = 4;
const SMALL_PUSH_BYTES: usize = 8 << 10;
/// Time between two looks whether a push is still wanted.
const DEMAND_INTERVAL: Duration = Duration::from_millis(250);
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(10));
/// The longest backoff under a rate limit, whose allowance would go unused, and at the end.
const SHORT_BACKOFF: Duration = Duration::from_millis(500);
/// A push that is throttled this often in a row may exceed the burst size, and is split.
const THROTTLED_TRIES: u32 = 6;
/// A batch moves to disk after this time, and later lines gather for as long.
const SPILL_DELAY: Duration = Duration::from_secs(1);
const NOTICE_INTERVAL: Duration = Duration::from_secs(30);

/// The result of a push. The texts are the reasons.
#[derive(Clone, Debug)]
pub enum Response {
    /// All lines are stored.
    Stored,
    /// Some lines can never be stored, and their number if the server gives it.
    Refused(String, Option<u64>),
    /// The body is too large.
    TooLarge(String),
    /// A limit is reached, with the delay that the server asks for.
    Throttled(String, Option<Duration>),
    /// The push may succeed later.
    Failed(String),
}

/// A server.
pub trait Destination: Send {
    /// Sends a body of snappy-compressed protobuf once.
    fn push(&mut self, body: Bytes) -> impl Future<Output = Response> + Send;

    /// Opens the connection for the next push, if it can.
    fn prepare(&mut self) -> impl Future<Output = ()> + Send {
        async {}
    }
}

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
        let mut sender = Sender {
            destination,
            sink: &sink,
            delivery: &delivery,
            max_bytes: usize::MAX,
            failures: LogLimiter::new(NOTICE_INTERVAL),
            limits: LogLimiter::new(NOTICE_INTERVAL),
            refusals: LogLimiter::new(NOTICE_INTERVAL),
        };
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
                (lines, Ok(bytes)) => return Some(Body { bytes, lines }),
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
            && let Err(error) = block_in_place(|| disk.push(&batch.body))
        {
            self.sink.notify(NoticeKind::Warning, "disk buffer", format!("lines wait in memory: {error}"));
            return false;
        }
        self.delivery.lock().disk_bytes = disk.bytes();
        self.sink.checkpoints.acknowledge(&batch.progress);
        true
    }
}

struct Sender<'a, D> {
    destination: D,
    sink: &'a Sink,
    delivery: &'a Mutex<Delivery>,
    /// Larger bodies have been refused for their size.
    max_bytes: usize,
    /// The texts of servers differ each time, so the sink cannot merge these notices.
    failures: LogLimiter,
    limits: LogLimiter,
    refusals: LogLimiter,
}

impl<D: Destination> Sender<'_, D> {
    /// Pushes what sessions want, until the sources have ended and no active session has lines.
    async fn serve(&mut self, on_demand: &OnDemand, pace: Duration) {
        let (mut is_prepared, mut paced_until, mut ordered) = (false, Instant::now(), on_demand.ordered.subscribe());
        loop {
            let is_closed = on_demand.is_closed();
            ordered.mark_unchanged();
            let Some(outgoing) = on_demand.take() else {
                if is_closed {
                    return;
                }
                let is_active = on_demand.is_active();
                if !std::mem::replace(&mut is_prepared, is_active) && is_active {
                    self.destination.prepare().await;
                }
                on_demand.changed().await;
                continue;
            };
            let (began, refused) = (Instant::now(), self.delivery.lock().refused);
            let is_done = self.send_while_wanted(on_demand, &outgoing).await;
            let refused = self.delivery.lock().refused - refused;
            on_demand.finish(&outgoing, is_done.then_some(refused));
            if let (rate @ 1.., 1..) = (on_demand.options.max_rate, outgoing.body.lines) {
                sleep(
                    Duration::from_secs_f64(outgoing.body.bytes.len() as f64 / rate as f64)
                        .saturating_sub(began.elapsed()),
                )
                .await;
            }
            if outgoing.body.lines > 0 && outgoing.body.bytes.len() < SMALL_PUSH_BYTES && !outgoing.has_more {
                paced_until = paced_until.max(began) + pace;
                let ahead = paced_until.saturating_duration_since(Instant::now());
                // The first lines of a session do not wait.
                let _ordered_or_due = timeout(ahead.saturating_sub(pace * SMALL_PUSH_BURST), ordered.changed()).await;
            }
            tokio::task::yield_now().await;
        }
    }

    /// Returns false if the sessions of a push have ended before the server has decided on it.
    async fn send_while_wanted(&mut self, on_demand: &OnDemand, outgoing: &Outgoing) -> bool {
        let mut connected = on_demand.connected.subscribe();
        while on_demand.is_wanted(outgoing) {
            let unwanted = async {
                while on_demand.is_active() && on_demand.is_wanted(outgoing) {
                    sleep(DEMAND_INTERVAL).await;
                }
            };
            tokio::select! {
                biased;
                () = unwanted => {}
                // The link has broken, so the connection of this push may be dead without knowing.
                _ = connected.changed() => {}
                () = self.send(outgoing.body.clone()) => return true,
            }
            while !on_demand.is_active() && on_demand.is_wanted(outgoing) {
                if on_demand.is_closed() {
                    return false;
                }
                on_demand.changed().await;
            }
        }
        false
    }

    /// Returns once the server has stored or refused each line.
    async fn send(&mut self, body: Body) {
        let (mut parts, mut backoff, mut throttled, mut has_failed) = (vec![body], BACKOFF, 0, false);
        while let Some(body) = parts.pop().filter(|body| body.lines > 0) {
            let is_too_large = body.bytes.len() > self.max_bytes || throttled >= THROTTLED_TRIES;
            if is_too_large && let Some([first, second]) = body.split() {
                parts.extend([second, first]);
                throttled = 0;
                continue;
            }
            let response = self.destination.push(body.bytes.clone()).await;
            self.delivery.lock().pushes += 1;
            let delay = match response {
                Response::Stored => self.count(&body, None),
                Response::TooLarge(_) if !is_too_large => {
                    self.max_bytes = body.bytes.len() / 4 * 3;
                    Some(Duration::ZERO)
                }
                Response::TooLarge(text) => self.count(&body, Some((text, Some(body.lines)))),
                Response::Refused(text, lines) => self.count(&body, Some((text, lines))),
                Response::Throttled(text, delay) => {
                    throttled += 1;
                    self.notify(&self.limits, format!("{text}; retrying"));
                    delay.or(Some(backoff.next_delay().min(SHORT_BACKOFF)))
                }
                Response::Failed(text) => {
                    has_failed |= self.notify(&self.failures, format!("{text}; retrying, lines wait"));
                    Some(backoff.next_delay())
                }
            };
            let Some(delay) = delay else {
                (backoff, throttled) = (BACKOFF, 0);
                continue;
            };
            self.delivery.lock().retries += 1;
            parts.push(body);
            if timeout(delay, self.sink.stopped()).await.is_ok() {
                sleep(delay.min(SHORT_BACKOFF)).await;
            }
        }
        if has_failed {
            self.sink.notify(NoticeKind::Info, NAME, "accepts lines again");
            self.failures = LogLimiter::new(NOTICE_INTERVAL);
        }
    }

    /// Counts the lines of a push that needs no retry, and so no delay.
    fn count(&self, body: &Body, refusal: Option<(String, Option<u64>)>) -> Option<Duration> {
        let refused = refusal.map_or(0, |(text, lines)| {
            let (refused, bound) = lines.map_or((body.lines, "up to "), |lines| (lines.min(body.lines), ""));
            self.notify(&self.refusals, format!("{bound}{} refused: {text}", format_count(refused, "line")));
            refused
        });
        let counts = &mut *self.delivery.lock();
        (counts.sent, counts.refused) = (counts.sent + body.lines - refused, counts.refused + refused);
        None
    }

    /// Returns false if a similar notice was printed recently.
    fn notify(&self, limiter: &LogLimiter, text: String) -> bool {
        let Some(repeats) = limiter.allow() else { return false };
        let text = if repeats > 0 { format!("{text} ({})", format_count(repeats, "more time")) } else { text };
        self.sink.notify(NoticeKind::Warning, NAME, text);
        true
    }
}
