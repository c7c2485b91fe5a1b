//! The path of a push from its body to the recorder, and the bounds on the way.
//!
//! Invariants:
//! * A push is acknowledged after it is written. One that cannot be written is refused with a
//!   status that senders retry.
//! * Only a push's decoding shows its size. Each is first decoded within [`PushLimits::USUAL`], and
//!   at most one larger push is in memory at a time.

pub mod handover;
pub(crate) mod listener;
pub(crate) mod metrics;
mod routes;
pub(crate) mod webhooks;

use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use hyper::header::{CONTENT_ENCODING, CONTENT_TYPE};
use hyper::{HeaderMap, StatusCode};
use parking_lot::Mutex;
use tailwater_capture::{
    AlertInput, AlertRules, Error, ErrorKind, Event, Listing, Origin, PushLimits, PushRequest, Received, Recorder,
    Redaction, Stats,
};
use tailwater_model::format::capture::{count, size};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::{block_in_place, spawn_blocking};
use tokio::time::{sleep, timeout};

use self::metrics::Metrics;
use self::webhooks::Webhooks;
use crate::Reporter;

/// The memory limit for the bodies of all pushes in progress.
const BODY_MEMORY_BYTES: usize = 64 << 20;
/// Pushes of usual size that are decoded or wait for the queue.
const MAX_DECODED: usize = 4;
/// Most senders give up after 10 s.
const QUEUE_TIMEOUT: Duration = Duration::from_secs(5);
/// A disk that hangs must not delay a refusal for long.
const AUDIT_TIMEOUT: Duration = Duration::from_secs(1);
const TICK_INTERVAL: Duration = Duration::from_secs(1);

/// The reason why a push was not stored, or not all of it.
#[derive(Debug)]
pub struct PushError {
    /// The status for the sender, which tells it whether to retry.
    pub status: StatusCode,
    /// The body for the sender. It may quote the push.
    pub text: String,
    /// The decoded lines that were not stored.
    lines: u64,
}

impl PushError {
    fn new(status: StatusCode, text: impl Into<String>) -> Self {
        Self { status, text: text.into(), lines: 0 }
    }

    fn busy() -> Self {
        let text = "the receiver is behind; nothing of this push was stored, send it again";
        Self::new(StatusCode::TOO_MANY_REQUESTS, text)
    }

    fn unavailable(cause: impl std::fmt::Display) -> Self {
        Self::new(StatusCode::SERVICE_UNAVAILABLE, format!("the push was not stored: {cause}"))
    }

    fn invalid(error: &Error) -> Self {
        let status = match error.kind {
            ErrorKind::TooLarge => StatusCode::PAYLOAD_TOO_LARGE,
            _ => StatusCode::BAD_REQUEST,
        };
        Self::new(status, error.to_string())
    }
}

/// A decoded push with the permit for its memory.
struct Decoded {
    push: Received,
    permit: OwnedSemaphorePermit,
}

/// The settings of a [`Receiver`], apart from those of its files.
pub struct ReceiverOptions {
    /// The patterns that are applied before anything is written.
    pub redaction: Option<Redaction>,
    /// Lines that may wait for the disk. Further pushes wait, and then get 429.
    pub queue_lines: u32,
    /// The destinations of events.
    pub webhooks: Webhooks,
    /// The secret with which the capture is handed over. Without it, there is no [`handover`].
    pub fetch_token: Option<String>,
    /// The destination of warnings.
    pub reporter: Reporter,
}

impl ReceiverOptions {
    /// The options for a copy of another receiver's capture: no redaction, webhook or handover.
    #[must_use]
    pub fn for_copy(reporter: Reporter) -> Self {
        Self { redaction: None, queue_lines: 1 << 20, webhooks: Webhooks::none(), fetch_token: None, reporter }
    }
}

/// The shared state of all connections that push into one capture.
pub struct Receiver {
    /// `None` after the stop. Only blocking threads lock it, because it waits for the disk.
    recorder: Mutex<Option<Recorder>>,
    redaction: Option<Redaction>,
    /// One permit per byte.
    body_memory: Semaphore,
    decoders: Arc<Semaphore>,
    /// One permit, which a push beyond the usual size has until it is written.
    large_push: Arc<Semaphore>,
    /// One permit per line.
    queue: Arc<Semaphore>,
    queue_lines: u32,
    metrics: Mutex<Metrics>,
    webhooks: Webhooks,
    fetch_token: Option<String>,
    /// True once pushes are refused for good. It changes only with the lock of the recorder.
    is_closed: AtomicBool,
    reporter: Reporter,
}

impl Receiver {
    /// Creates a receiver that writes with `recorder`. A [`listener::Listener`] brings it pushes.
    #[must_use]
    pub fn new(recorder: Recorder, options: ReceiverOptions) -> Arc<Self> {
        let queue_lines = options.queue_lines.max(1);
        Arc::new(Self {
            metrics: Mutex::new(Metrics { stats: recorder.stats(), ..Metrics::default() }),
            recorder: Mutex::new(Some(recorder)),
            redaction: options.redaction,
            body_memory: Semaphore::new(BODY_MEMORY_BYTES),
            decoders: Arc::new(Semaphore::new(MAX_DECODED)),
            large_push: Arc::new(Semaphore::new(1)),
            queue: Arc::new(Semaphore::new(queue_lines as usize)),
            queue_lines,
            webhooks: options.webhooks,
            fetch_token: options.fetch_token.filter(|token| !token.is_empty()),
            is_closed: AtomicBool::new(false),
            reporter: options.reporter,
        })
    }

    /// Sends the event `start`. Then syncs the capture and evaluates `rules` every second, until
    /// `work`, which brings the lines, has ended.
    pub async fn run<T>(self: &Arc<Self>, rules: AlertRules, work: impl Future<Output = T>) -> T {
        self.webhooks.send("start", None, None);

        tokio::select! {
            result = work => result,
            never = self.maintain(rules) => match never {},
        }
    }

    async fn maintain(self: &Arc<Self>, mut rules: AlertRules) -> Infallible {
        let mut dropped_before = 0;
        loop {
            let this = Arc::clone(self);
            let synced = spawn_blocking(move || this.sync());
            sleep(TICK_INTERVAL).await;
            drop(synced.await);

            let Metrics { stats, dropped, .. } = self.metrics();
            let disk_percent =
                if stats.disk_cap == 0 { 0.0 } else { stats.disk_usage as f64 * 100.0 / stats.disk_cap as f64 };
            let drop_rate = dropped - dropped_before;
            dropped_before = dropped;

            for rule in rules.evaluate(AlertInput { received: stats.lines_written, dropped, drop_rate, disk_percent }) {
                self.reporter.warn(format_args!("alert {}: {}", rule.name, rule.detail));
                self.webhooks.send_alert(&rule.name, &rule.detail);
            }
        }
    }

    /// Finishes the capture after [`Self::run`], and waits until the webhooks know of it.
    ///
    /// # Errors
    /// As for [`Self::stop`].
    pub async fn finish(&self) -> Result<Stats, Error> {
        let stats = block_in_place(|| self.stop());

        self.webhooks.send("stop", stats.as_ref().ok().copied(), None);
        self.webhooks.flush().await;
        stats
    }

    /// Finishes the capture, and refuses all further pushes. Blocks.
    ///
    /// # Errors
    /// The metadata cannot be written, or the receiver has stopped before.
    pub fn stop(&self) -> Result<Stats, Error> {
        let mut recorder = self.recorder.lock().take().ok_or_else(has_stopped)?;
        let stopped = recorder.stop();

        for event in recorder.take_events() {
            if let Event::RotationFailed(text) | Event::Notice(text) = event {
                self.reporter.warn(text);
            }
        }
        stopped.map(|()| recorder.stats())
    }

    /// Refuses all further pushes. Afterwards, the capture has every line that was or will be
    /// acknowledged. Blocks.
    fn close(&self) {
        let _no_write_runs = self.recorder.lock();
        self.is_closed.store(true, Ordering::Relaxed);
    }

    /// Lists the data files while no write can rename one. Blocks.
    fn listing(&self) -> Result<Listing, Error> {
        self.with_recorder(|recorder| Listing::of(recorder.folder()))?
    }

    /// Warns that lines are missing, and records it in the capture. `lines` is 0 if their number is
    /// unknown. Blocks.
    pub fn report_gap(&self, lines: u64, reason: &str) {
        let amount = if lines == 0 { "lines may be".to_owned() } else { format!("{} are", count(lines, "line")) };
        self.reporter.warn(format_args!("{amount} missing: {reason}"));

        let _has_stopped = self.with_recorder(|recorder| recorder.add_gap(lines, reason));
    }

    /// Makes the capture's period that of its lines, because another receiver took them first.
    /// Blocks.
    pub fn mark_as_copy(&self) {
        let _has_stopped = self.with_recorder(Recorder::mark_as_copy);
    }

    /// The number of patterns with which it redacts.
    pub fn redaction_patterns(&self) -> usize {
        self.redaction.as_ref().map_or(0, |redaction| redaction.names().len())
    }

    /// The figures of this moment.
    pub fn metrics(&self) -> Metrics {
        let queue_length = self.queue_lines as usize - self.queue.available_permits();
        Metrics { queue_length, unsent_webhooks: self.webhooks.unsent(), ..self.metrics.lock().clone() }
    }

    /// The reason why pushes would be refused or delayed.
    fn not_ready_reason(&self) -> Option<String> {
        let failure = self.metrics.lock().failure.clone();
        let is_full = self.queue.available_permits() == 0;
        failure.or_else(|| is_full.then(|| "writer backpressure".to_owned()))
    }

    /// Decodes, redacts and writes a push. If the sender leaves, the bounds hold until the work
    /// ends.
    ///
    /// # Errors
    /// The push is invalid in whole or in part, the queue is full, or the disk has failed.
    pub async fn store(self: &Arc<Self>, origin: Origin, headers: HeaderMap, body: Bytes) -> Result<(), PushError> {
        let decode = |permits, limits| self.decode(origin, headers.clone(), body.clone(), permits, limits);
        let usual = decode(&self.decoders, PushLimits::USUAL).await;
        let is_large = usual.as_ref().is_err_and(|error| error.status == StatusCode::PAYLOAD_TOO_LARGE);
        let Decoded { push, permit } =
            if is_large { decode(&self.large_push, PushLimits::LARGEST).await? } else { usual? };

        // A push of long lines counts by its size, so that the queue is bounded in bytes too.
        let weight = push.batch.lines().max(push.batch.bytes() >> 10).min(self.queue_lines as usize) as u32;
        let place = timeout(QUEUE_TIMEOUT, Arc::clone(&self.queue).acquire_many_owned(weight)).await;
        let place = place.map_err(|_| PushError { lines: push.batch.lines() as u64, ..PushError::busy() })?;
        let large_permit = is_large.then_some(permit);

        let this = Arc::clone(self);
        let write = move || {
            let _place = place;
            let _large_permit = large_permit;
            this.write(push, origin)
        };
        spawn_blocking(write).await.map_err(PushError::unavailable)?
    }

    /// Waits for one of `permits`, and decodes a push within `limits`.
    async fn decode(
        self: &Arc<Self>,
        origin: Origin,
        headers: HeaderMap,
        body: Bytes,
        permits: &Arc<Semaphore>,
        limits: PushLimits,
    ) -> Result<Decoded, PushError> {
        let permit = timeout(QUEUE_TIMEOUT, Arc::clone(permits).acquire_owned()).await;
        let permit = permit.map_err(|_| PushError::busy())?.map_err(PushError::unavailable)?;

        let this = Arc::clone(self);
        let decode = move || {
            let header = |name| headers.get(name).and_then(|value| value.to_str().ok());
            let request = PushRequest {
                format: origin.format,
                content_type: header(CONTENT_TYPE),
                encoding: header(CONTENT_ENCODING),
                body: &body,
            };
            Received::decode(&request, this.redaction.as_ref(), limits).map(|push| Decoded { push, permit })
        };

        let decoded = spawn_blocking(decode).await.map_err(PushError::unavailable)?;
        decoded.map_err(|error| PushError::invalid(&error))
    }

    /// Writes a decoded push, unless the receiver is closed. Blocks.
    fn write(&self, push: Received, origin: Origin) -> Result<(), PushError> {
        let lines = push.batch.lines() as u64;
        let written = self.with_recorder(|recorder| {
            if self.is_closed.load(Ordering::Relaxed) {
                return Err(Error::failed("the capture is finished"));
            }
            recorder.receive(&push, origin)
        });
        written.flatten().map_err(|error| PushError { lines, ..PushError::unavailable(error) })?;

        self.metrics.lock().add_push(push.redactions, push.talkers);

        match push.refusal {
            Some(text) => Err(PushError::new(StatusCode::BAD_REQUEST, format!("{text} (entries stored: {lines})"))),
            None => Ok(()),
        }
    }

    /// Counts and audits a refusal.
    async fn note_refusal(self: &Arc<Self>, origin: Origin, error: &PushError) {
        let PushError { status, lines, .. } = *error;
        let is_first = self.metrics.lock().add_refusal(status, lines);
        if is_first {
            let sender = origin.address.to_canonical();
            let text = format!("a push from {sender} was rejected with {status}; audit.jsonl lists further ones");
            self.reporter.warn(text);
        }

        let this = Arc::clone(self);
        let audit = move || this.with_recorder(|recorder| recorder.audit_refusal(origin, status.as_u16(), lines));
        drop(timeout(AUDIT_TIMEOUT, spawn_blocking(audit)).await);
    }

    /// Runs `work` unless the receiver has stopped. Afterwards, the metrics and the webhooks know
    /// what the recorder has done. Blocks.
    fn with_recorder<T>(&self, work: impl FnOnce(&mut Recorder) -> T) -> Result<T, Error> {
        let mut recorder = self.recorder.lock();
        let recorder = recorder.as_mut().ok_or_else(has_stopped)?;
        let result = work(recorder);

        let mut metrics = self.metrics.lock();
        metrics.stats = recorder.stats();
        metrics.failure = recorder.failure().map(str::to_owned);

        for event in recorder.take_events() {
            self.publish(event, &mut metrics);
        }
        Ok(result)
    }

    fn publish(&self, event: Event, metrics: &mut Metrics) {
        match event {
            Event::Rotated => {
                metrics.rotations += 1;
                self.webhooks.send("rotation", None, Some("size"));
            }
            Event::RotationFailed(text) => {
                metrics.rotation_errors += 1;
                self.reporter.warn(format_args!("a file was not compressed or indexed; its lines are safe: {text}"));
                self.webhooks.send("error", None, Some(&text));
            }
            Event::Failing(text) => {
                self.reporter.warn(format_args!("pushes are rejected until the capture can be written: {text}"));
                self.webhooks.send("error", None, Some(&text));
            }
            Event::DiskWarning => {
                let cap = size(metrics.stats.disk_cap);
                self.reporter.warn(format_args!("the capture has reached 80 % of its disk cap of {cap}"));
                self.webhooks.send("disk-warning", Some(metrics.stats), None);
            }
            Event::Notice(text) => self.reporter.status(text),
        }
    }

    /// Waits for the disk without the lock of the recorder, so that pushes go on. Blocks.
    fn sync(&self) {
        let Ok(Some(file)) = self.with_recorder(Recorder::tick) else { return };

        if let Err(error) = file.sync_data() {
            let reason = format!("the disk did not confirm the last lines: {error}");
            self.reporter.warn(&reason);
            let _has_stopped = self.with_recorder(|recorder| recorder.add_gap(0, &reason));
        }
    }
}

fn has_stopped() -> Error {
    Error::failed("the receiver has stopped")
}

#[cfg(test)]
mod tests;
