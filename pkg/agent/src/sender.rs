//! Retries one push until a server has stored or refused each of its lines.

use std::time::Duration;

use parking_lot::Mutex;
use tailwater_model::format::format_count;
use tailwater_model::{Backoff, LogLimiter};
use tailwater_source::{NoticeKind, Sink};
use tokio::time::{Instant, sleep, timeout};

use crate::on_demand::Outgoing;
use crate::{Body, Delivery, OnDemand};

const NAME: &str = "server";
const SMALL_PUSH_BURST: u32 = 4;
const SMALL_PUSH_BYTES: usize = 8 << 10;
/// Time between two looks whether a push is still wanted.
const DEMAND_INTERVAL: Duration = Duration::from_millis(250);
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(10));
/// The longest backoff under a rate limit, whose allowance would go unused, and at the end.
const SHORT_BACKOFF: Duration = Duration::from_millis(500);
/// A push that is throttled this often in a row may exceed the burst size, and is split.
const THROTTLED_TRIES: u32 = 6;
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
    /// Sends a body once.
    fn push(&mut self, body: &Body) -> impl Future<Output = Response> + Send;

    /// Opens the connection for the next push, if it can.
    fn prepare(&mut self) -> impl Future<Output = ()> + Send {
        async {}
    }

    /// The name in notices.
    fn name(&self) -> &str {
        NAME
    }

    /// The delays between attempts.
    fn backoff(&self) -> Backoff {
        BACKOFF
    }
}

pub(crate) struct Sender<'a, D> {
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

impl<'a, D: Destination> Sender<'a, D> {
    pub(crate) fn new(destination: D, sink: &'a Sink, delivery: &'a Mutex<Delivery>) -> Self {
        let [failures, limits, refusals] = [(); 3].map(|()| LogLimiter::new(NOTICE_INTERVAL));
        Self { destination, sink, delivery, max_bytes: usize::MAX, failures, limits, refusals }
    }

    /// Pushes what sessions want, until the sources have ended and no active session has lines.
    pub(crate) async fn serve(&mut self, on_demand: &OnDemand, pace: Duration) {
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
    pub(crate) async fn send(&mut self, body: Body) {
        let (mut parts, mut backoff, mut throttled, mut has_failed) =
            (vec![body], self.destination.backoff(), 0, false);
        while let Some(body) = parts.pop().filter(|body| body.lines > 0) {
            let is_too_large = body.bytes.len() > self.max_bytes || throttled >= THROTTLED_TRIES;
            if is_too_large && let Some([first, second]) = body.split() {
                parts.extend([second, first]);
                throttled = 0;
                continue;
            }
            let response = self.destination.push(&body).await;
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
                (backoff, throttled) = (self.destination.backoff(), 0);
                continue;
            };
            self.delivery.lock().retries += 1;
            parts.push(body);
            if timeout(delay, self.sink.stopped()).await.is_ok() {
                sleep(delay.min(SHORT_BACKOFF)).await;
            }
        }
        if has_failed {
            self.sink.notify(NoticeKind::Info, self.destination.name(), "accepts lines again");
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
        self.sink.notify(NoticeKind::Warning, self.destination.name(), text);
        true
    }
}
