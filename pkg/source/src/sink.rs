//! The output of all sources: the queues to the server and to the terminal, the ledger, and the
//! request to stop.

use std::collections::HashSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tailwater_model::Timestamp;
use tailwater_model::format::format_count;
use tokio::sync::watch;

use crate::checkpoint::Save;
use crate::notice::Repeats;
use crate::queue::Retention;
use crate::{Checkpoints, Chunk, Counts, Event, Ledger, Notice, NoticeKind, Queue};

/// Sources that keep their lines gain little from reading further ahead of the server.
const SERVER_READ_AHEAD: usize = 16 << 20;
/// Small, because all of it is printed after Ctrl-C.
const TERMINAL_READ_AHEAD: usize = 1 << 20;
/// Time for the last commits to brokers.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(3);

/// The destination that all sources of a command share, and their signal to stop.
pub struct Sink {
    /// Lines for the server.
    pub to_server: Queue,
    /// Notices, and lines if they are printed.
    pub to_terminal: Queue,
    /// The saved positions.
    pub checkpoints: Arc<Checkpoints>,
    prints_lines: bool,
    ledger: Mutex<Ledger>,
    unprinted: AtomicU64,
    repeats: Mutex<Repeats>,
    claims: Mutex<HashSet<String>>,
    stop: watch::Sender<bool>,
    /// The channel of each consumer of a broker, which closes after its last commit.
    consumers: Mutex<Vec<watch::Receiver<bool>>>,
    has_delivery_ended: AtomicBool,
}

/// The exclusive right to read an input that several sources select.
pub(crate) struct Claim {
    sink: Arc<Sink>,
    input: String,
}

impl Drop for Claim {
    fn drop(&mut self) {
        self.sink.claims.lock().remove(&self.input);
    }
}

impl Sink {
    /// Creates a sink whose queues hold `buffer_bytes`. They share the chunks.
    pub fn new(checkpoints: impl Into<Arc<Checkpoints>>, buffer_bytes: usize, prints_lines: bool) -> Arc<Self> {
        Arc::new(Self {
            to_server: Queue::new(SERVER_READ_AHEAD.min(buffer_bytes / 2), buffer_bytes),
            to_terminal: Queue::new(TERMINAL_READ_AHEAD, buffer_bytes.max(4 * TERMINAL_READ_AHEAD)),
            checkpoints: checkpoints.into(),
            prints_lines,
            ledger: Mutex::default(),
            unprinted: AtomicU64::new(0),
            repeats: Mutex::default(),
            claims: Mutex::default(),
            stop: watch::Sender::new(false),
            consumers: Mutex::default(),
            has_delivery_ended: AtomicBool::new(false),
        })
    }

    /// Asks the sources to yield what they hold and to end.
    pub fn stop(&self) {
        self.stop.send_replace(true);
    }

    /// Returns true after [`Self::stop`].
    pub fn is_stopped(&self) -> bool {
        *self.stop.borrow()
    }

    /// Waits for [`Self::stop`]. Cancel-safe.
    pub async fn stopped(&self) {
        let _never_closed = self.stop.subscribe().wait_for(|is_stopped| *is_stopped).await.is_err();
    }

    /// Runs `work`. Returns `None` if the sources are stopped first.
    pub async fn until_stopped<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        tokio::select! {
            biased;
            () = self.stopped() => None,
            result = work => Some(result),
        }
    }

    pub(crate) fn await_at_end(&self, consumer: watch::Receiver<bool>) {
        self.consumers.lock().push(consumer);
    }

    /// Declares that no more receipts are confirmed, and waits for the last commits to brokers.
    pub async fn end_delivery(&self) {
        self.has_delivery_ended.store(true, Ordering::Release);
        let consumers = std::mem::take(&mut *self.consumers.lock());
        let committed = async {
            for mut consumer in consumers {
                while consumer.changed().await.is_ok() {}
            }
        };

        if tokio::time::timeout(COMMIT_TIMEOUT, committed).await.is_err() {
            self.notify(NoticeKind::Warning, "tailwater", "a broker did not respond; a restart may repeat lines");
        }
    }

    /// Returns true after [`Self::end_delivery`].
    pub fn has_delivery_ended(&self) -> bool {
        self.has_delivery_ended.load(Ordering::Acquire)
    }

    #[cfg(feature = "kubernetes")]
    pub(crate) fn prints_lines(&self) -> bool {
        self.prints_lines
    }

    fn queues(&self) -> impl Iterator<Item = &Queue> {
        std::iter::once(&self.to_server).chain(self.prints_lines.then_some(&self.to_terminal))
    }

    pub(crate) fn has_room(&self) -> bool {
        self.queues().all(Queue::has_room)
    }

    /// Waits until sources that can pause may continue, or must stop. Cancel-safe.
    pub async fn room(&self) {
        while let Some(full) = self.queues().find(|queue| !queue.has_room()) {
            if self.until_stopped(full.room()).await.is_none() {
                return;
            }
        }
    }

    /// Adds a chunk that is never evicted. Its source waits for room before it reads on.
    pub fn send(&self, chunk: Chunk) {
        self.push(chunk, Retention::Kept);
    }

    /// Adds a chunk of a source that cannot pause.
    pub async fn send_evictable(&self, chunk: Chunk) {
        for queue in self.queues() {
            queue.room_or_stall().await;
        }
        self.push(chunk, Retention::Evictable);
    }

    fn push(&self, mut chunk: Chunk, retention: Retention) {
        if chunk.is_empty() && chunk.progress.is_none() {
            return;
        }

        chunk.shrink();
        let mut ledger = self.ledger.lock();
        for (name, lines, bytes) in chunk.totals() {
            ledger.update(name, |counts| {
                counts.lines += lines;
                counts.bytes += bytes;
            });
        }

        drop(ledger);
        let event = Event::Lines(Arc::new(chunk));
        for queue in self.queues() {
            queue.push(event.clone(), retention);
        }
    }

    /// Reports an event of a source. Repeats are merged.
    pub fn notify(&self, kind: NoticeKind, source: &str, text: impl Into<String>) {
        match kind {
            NoticeKind::Gap => self.count(source, |counts| counts.gaps += 1),
            NoticeKind::Error => self.count(source, |counts| counts.errors += 1),
            _ => {}
        }

        let notice = Notice { kind, source: source.to_owned(), text: text.into() };
        if self.repeats.lock().admit(&notice) {
            self.print(notice);
        }
    }

    /// Counts and reports lost lines.
    pub fn report_dropped(&self, source: &str, lines: u64, reason: &str) {
        self.count(source, |counts| counts.dropped += lines);
        self.notify(NoticeKind::Warning, source, format!("{} dropped, {reason}", format_count(lines, "line")));
    }

    fn print(&self, notice: Notice) {
        self.to_terminal.push(Event::Notice(Timestamp::now(), notice), Retention::Kept);
    }

    pub(crate) fn count(&self, source: &str, change: impl FnOnce(&mut Counts)) {
        self.ledger.lock().update(source, change);
    }

    pub(crate) fn rename(&self, old: &str, new: &str) {
        self.ledger.lock().rename(old, new);
    }

    /// A copy of the counters.
    pub fn ledger(&self) -> Ledger {
        self.ledger.lock().clone()
    }

    /// Lines that were evicted from the terminal's queue.
    pub fn unprinted(&self) -> u64 {
        self.unprinted.load(Ordering::Relaxed)
    }

    /// Returns `None` if another source reads the input.
    pub(crate) fn claim(self: &Arc<Self>, input: &str) -> Option<Claim> {
        let is_free = self.claims.lock().insert(input.to_owned());
        is_free.then(|| Claim { sink: Arc::clone(self), input: input.to_owned() })
    }

    /// Saves the positions, and reports evictions and repeats. To be called once a second and at
    /// the end. It writes to a file.
    pub fn maintain(&self, is_last: bool) {
        let extent = if is_last { Save::Snapshot } else { Save::Changes };
        if let Err(error) = self.checkpoints.save(extent) {
            self.notify(NoticeKind::Warning, "state", format!("{error}; a restart may repeat lines"));
        }

        for (name, counts) in self.to_server.take_evicted().iter() {
            self.report_dropped(name, counts.dropped, "the server is too slow (--buffer, --when-full block)");
        }

        for (name, counts) in self.to_terminal.take_evicted().iter() {
            self.unprinted.fetch_add(counts.dropped, Ordering::Relaxed);
            let lines = format_count(counts.dropped, "line");
            self.notify(NoticeKind::Warning, name, format!("{lines} not printed, the output is too slow"));
        }

        let due = self.repeats.lock().take_due(is_last);
        for notice in due {
            self.print(notice);
        }
    }
}
