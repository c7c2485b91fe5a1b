//! The path of a push from its body to the recorder, and the bounds on the way.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use hyper::header::{CONTENT_ENCODING, CONTENT_TYPE};
use hyper::{HeaderMap, StatusCode};
use parking_lot::Mutex;
use tailwater_capture::{Error, ErrorKind, Event, Listing, Origin, PushRequest, Received, Recorder, Redaction, Stats};
use tailwater_model::format::capture::size;
use tailwater_terminal::{escape, print_status};
use tokio::sync::Semaphore;
use tokio::task::spawn_blocking;
use tokio::time::timeout;

use super::metrics::Metrics;
use super::webhooks::Webhooks;
use crate::capture::commands::warn;

/// The memory limit for the bodies of all pushes in progress.
const BODY_MEMORY_BYTES: usize = 256 << 20;
/// Pushes that are decoded or wait for the queue. Each takes up to 128 MiB.
const MAX_DECODED: usize = 4;
/// Most senders give up after 10 s.
const QUEUE_TIMEOUT: Duration = Duration::from_secs(5);

/// Why a push was not stored, or not all of it.
pub(in crate::capture) struct Refusal {
    pub(in crate::capture) status: StatusCode,
    pub(in crate::capture) text: String,
    /// The decoded lines that were not stored.
    lines: u64,
}

impl Refusal {
    pub(super) fn new(status: StatusCode, text: impl Into<String>) -> Self {
        Self { status, text: text.into(), lines: 0 }
    }

    pub(super) fn busy() -> Self {
        Self::new(
            StatusCode::TOO_MANY_REQUESTS,
            "the receiver is behind; nothing of this push was stored, send it again",
        )
    }

    fn unavailable(cause: impl std::fmt::Display) -> Self {
        Self::new(StatusCode::SERVICE_UNAVAILABLE, format!("the push was not stored: {cause}"))
    }
}

pub(in crate::capture) struct Receiver {
    /// `None` after the stop. Only blocking threads lock it, because it waits for the disk.
    recorder: Mutex<Option<Recorder>>,
    redaction: Option<Redaction>,
    /// One permit per byte.
    pub(super) body_memory: Semaphore,
    decoders: Arc<Semaphore>,
    /// One permit per line.
    queue: Arc<Semaphore>,
    queue_lines: u32,
    pub(super) metrics: Mutex<Metrics>,
    pub(super) webhooks: Webhooks,
    /// The secret with which the capture is handed over.
    pub(super) fetch_token: Option<String>,
    /// True once pushes are refused for good. It changes only with the lock of the recorder.
    is_closed: AtomicBool,
}

impl Receiver {
    pub(super) fn new(recorder: Recorder, redaction: Option<Redaction>, queue_lines: u32, webhooks: Webhooks) -> Self {
        let queue_lines = queue_lines.max(1);
        Self {
            metrics: Mutex::new(Metrics { stats: recorder.stats(), ..Metrics::default() }),
            recorder: Mutex::new(Some(recorder)),
            redaction,
            body_memory: Semaphore::new(BODY_MEMORY_BYTES),
            decoders: Arc::new(Semaphore::new(MAX_DECODED)),
            queue: Arc::new(Semaphore::new(queue_lines as usize)),
            queue_lines,
            webhooks,
            fetch_token: None,
            is_closed: AtomicBool::new(false),
        }
    }

    #[cfg(feature = "kubernetes")]
    pub(in crate::capture) fn without_webhooks(recorder: Recorder) -> Result<Self, crate::capture::failure::Failure> {
        let webhooks = Webhooks::start("", "", None, recorder.folder())?;
        Ok(Self::new(recorder, None, u32::MAX >> 12, webhooks))
    }

    /// Blocks. Afterwards, the capture has every line that was or will be acknowledged.
    pub(super) fn close(&self) {
        let _no_write_runs = self.recorder.lock();
        self.is_closed.store(true, Ordering::Relaxed);
    }

    /// Blocks.
    pub(super) fn listing(&self) -> Result<Listing, Error> {
        self.with_recorder(|recorder| Listing::of(recorder.folder()))
    }

    /// Blocks. Records that lines are missing; 0 if their number is unknown.
    pub(in crate::capture) fn add_gap(&self, lines: u64, reason: &str) {
        drop(self.with_recorder(|recorder| {
            recorder.add_gap(lines, reason);
            Ok(())
        }));
    }

    #[cfg(feature = "kubernetes")]
    pub(in crate::capture) fn mark_as_copy(&self) {
        drop(self.with_recorder(|recorder| {
            recorder.mark_as_copy();
            Ok(())
        }));
    }

    /// The number of patterns with which it redacts.
    pub(super) fn patterns(&self) -> usize {
        self.redaction.as_ref().map_or(0, |redaction| redaction.names().len())
    }

    pub(super) fn queue_length(&self) -> usize {
        self.queue_lines as usize - self.queue.available_permits()
    }

    /// Why pushes would be refused or delayed.
    pub(super) fn obstacle(&self) -> Option<String> {
        let is_full = self.queue.available_permits() == 0;
        self.metrics.lock().failure.clone().or_else(|| is_full.then(|| "writer backpressure".to_owned()))
    }

    /// Decodes, redacts and writes a push. If the sender leaves, the bounds hold until the work
    /// ends.
    pub(in crate::capture) async fn store(
        self: &Arc<Self>,
        origin: Origin,
        headers: HeaderMap,
        body: Bytes,
    ) -> Result<(), Refusal> {
        let decoder =
            timeout(QUEUE_TIMEOUT, Arc::clone(&self.decoders).acquire_owned()).await.map_err(|_| Refusal::busy())?;
        let this = Arc::clone(self);
        let decode = move || {
            let [content_type, encoding] =
                [CONTENT_TYPE, CONTENT_ENCODING].map(|name| headers.get(name).and_then(|value| value.to_str().ok()));
            let request = PushRequest { format: origin.format, content_type, encoding, body: &body };
            (Received::decode(&request, this.redaction.as_ref()), decoder)
        };
        let (push, decoder) = spawn_blocking(decode).await.map_err(Refusal::unavailable)?;
        let push = push.map_err(|error| {
            let status =
                if error.kind == ErrorKind::TooLarge { StatusCode::PAYLOAD_TOO_LARGE } else { StatusCode::BAD_REQUEST };
            Refusal::new(status, error.to_string())
        })?;
        let lines = push.batch.lines() as u64;
        // A push of long lines counts by its size, so that the queue is bounded in bytes too.
        let weight = push.batch.lines().max(push.batch.bytes() >> 10).min(self.queue_lines as usize) as u32;
        let place = timeout(QUEUE_TIMEOUT, Arc::clone(&self.queue).acquire_many_owned(weight)).await;
        let place = place.map_err(|_| Refusal { lines, ..Refusal::busy() })?;
        drop(decoder);
        let this = Arc::clone(self);
        let write = move || {
            let written = this.with_recorder(|recorder| match this.is_closed.load(Ordering::Relaxed) {
                true => Err(Error::failed("the capture is finished")),
                false => recorder.receive(&push, origin),
            });
            drop(place);
            written.map_err(|error| Refusal { lines, ..Refusal::unavailable(error) })?;
            this.metrics.lock().add_push(push.redactions, push.talkers);
            push.refusal.map_or(Ok(()), |text| {
                Err(Refusal::new(StatusCode::BAD_REQUEST, format!("{text} (entries stored: {lines})")))
            })
        };
        spawn_blocking(write).await.map_err(Refusal::unavailable)?
    }

    /// Counts and audits a refusal.
    pub(super) async fn note_refusal(self: &Arc<Self>, origin: Origin, refusal: &Refusal) {
        let (this, status, lines) = (Arc::clone(self), refusal.status, refusal.lines);
        if self.metrics.lock().add_refusal(status, lines) {
            warn(format_args!(
                "a push from {} was refused with {status}; audit.jsonl lists further ones",
                origin.address.to_canonical()
            ));
        }
        let audit = spawn_blocking(move || {
            this.with_recorder(|recorder| {
                recorder.audit_refusal(origin, status.as_u16(), lines);
                Ok(())
            })
        });
        // A disk that hangs must not delay the refusal for long.
        drop(timeout(QUEUE_TIMEOUT / 5, audit).await);
    }

    /// Blocks. Afterwards, the metrics and the webhooks know what the recorder has done.
    fn with_recorder<T>(&self, work: impl FnOnce(&mut Recorder) -> Result<T, Error>) -> Result<T, Error> {
        let mut recorder = self.recorder.lock();
        let recorder = recorder.as_mut().ok_or_else(|| Error::failed("the receiver has stopped"))?;
        let (result, stats) = (work(recorder), recorder.stats());
        let mut metrics = self.metrics.lock();
        (metrics.stats, metrics.failure) = (stats, recorder.failure().map(str::to_owned));
        for event in recorder.take_events() {
            match event {
                Event::Rotated => {
                    metrics.rotations += 1;
                    self.webhooks.send("rotation", None, Some("size"));
                }
                Event::RotationFailed(text) => {
                    metrics.rotation_errors += 1;
                    warn(format_args!("a file was not compressed or indexed; its lines are safe: {text}"));
                    self.webhooks.send("error", None, Some(&text));
                }
                Event::Failing(text) => {
                    warn(format_args!("pushes are refused until the capture can be written: {text}"));
                    self.webhooks.send("error", None, Some(&text));
                }
                Event::DiskWarning => {
                    warn(format_args!("the capture has reached 80 % of its disk cap of {}", size(stats.disk_cap)));
                    self.webhooks.send("disk-warning", Some(stats), None);
                }
                Event::Notice(text) => print_status(&escape::one_line(&text)),
            }
        }
        result
    }

    /// Blocks. Must be called every second.
    pub(super) fn tick(&self) {
        if let Ok(Some(Err(error))) =
            self.with_recorder(|recorder| Ok(recorder.tick())).map(|file| file.map(|file| file.sync_data()))
        {
            let reason = format!("the disk did not confirm the last lines: {error}");
            warn(&reason);
            self.add_gap(0, &reason);
        }
    }

    /// Blocks. Finishes the capture, and refuses all further pushes.
    pub(in crate::capture) fn stop(&self) -> Result<Stats, Error> {
        let mut recorder = self.recorder.lock().take().ok_or_else(|| Error::failed("the receiver has stopped"))?;
        let stopped = recorder.stop();
        for event in recorder.take_events() {
            if let Event::RotationFailed(text) | Event::Notice(text) = event {
                warn(text);
            }
        }
        stopped.map(|()| recorder.stats())
    }
}
