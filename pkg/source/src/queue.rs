//! A queue between sources and one consumer, bounded in bytes.
//!
//! Sources that can pause wait for room. For the others, the oldest chunks of such sources are
//! evicted and counted.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tailwater_model::Timestamp;
use tokio::sync::Notify;

use crate::{Chunk, Ledger, Notice};

/// A consumer that makes room within this time is busy rather than stalled. It is waited for, so
/// that a burst loses nothing.
const STALL_TIME: Duration = Duration::from_millis(250);
/// Share of the limit that is evicted at once, which amortises the search.
const EVICTED_SHARE: usize = 32;

/// An item of a queue.
#[derive(Clone, Debug)]
pub enum Event {
    /// Lines of a source.
    Lines(Arc<Chunk>),
    /// A message with its time.
    Notice(Timestamp, Notice),
    /// An unfinished line of a program, which may be a question to the user.
    Prompt(String),
}

/// The fate of an event while the consumer is stalled and the queue is full.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Retention {
    Kept,
    /// For lines whose source cannot pause.
    Evictable,
}

struct Item {
    event: Event,
    bytes: usize,
    retention: Retention,
}

#[derive(Default)]
struct State {
    items: VecDeque<Item>,
    bytes: usize,
    evicted: Ledger,
    /// The size at which the consumer wants to be woken.
    wanted: usize,
    is_stalled: bool,
    is_closed: bool,
}

/// The events that wait for the server, or for the terminal.
pub struct Queue {
    state: Mutex<State>,
    /// Size at which sources pause.
    read_ahead: usize,
    /// Size at which chunks are evicted.
    limit: usize,
    filled: Notify,
    drained: Notify,
}

impl Queue {
    pub(crate) fn new(read_ahead: usize, limit: usize) -> Self {
        Self { state: Mutex::default(), read_ahead, limit, filled: Notify::new(), drained: Notify::new() }
    }

    /// Approximate memory of the waiting events.
    pub fn bytes(&self) -> usize {
        self.state.lock().bytes
    }

    pub(crate) fn has_room(&self) -> bool {
        self.bytes() < self.read_ahead
    }

    pub(crate) async fn room(&self) {
        self.wait(&self.drained, |state| state.bytes < self.read_ahead).await;
    }

    /// Returns once a chunk fits without eviction, or the consumer has stalled.
    pub(crate) async fn room_or_stall(&self) {
        let room = self.wait(&self.drained, |state| state.is_stalled || state.bytes < self.limit);
        if tokio::time::timeout(STALL_TIME, room).await.is_err() {
            self.state.lock().is_stalled = true;
        }
    }

    pub(crate) fn push(&self, event: Event, retention: Retention) {
        let content_bytes = match &event {
            Event::Lines(chunk) => chunk.bytes(),
            Event::Notice(_, Notice { text, .. }) | Event::Prompt(text) => text.len(),
        };
        let bytes = size_of::<Item>() + content_bytes;
        let mut state = self.state.lock();

        // Notices that nobody reads must not accumulate. Losses remain in the ledger.
        if state.is_closed || (!matches!(event, Event::Lines(_)) && state.bytes / 2 > self.limit) {
            return;
        }
        if retention == Retention::Evictable && state.is_stalled && state.bytes >= self.limit {
            state.evict(self.limit - self.limit / EVICTED_SHARE);
        }

        state.bytes += bytes;
        state.items.push_back(Item { event, bytes, retention });
        if state.bytes >= state.wanted {
            drop(state);
            self.filled.notify_waiters();
        }
    }

    /// Evicts the lines that exceed the read-ahead.
    pub fn skip_backlog(&self) {
        self.state.lock().evict(self.read_ahead);
    }

    /// The lines that were evicted since the last call, as `dropped`.
    pub(crate) fn take_evicted(&self) -> Ledger {
        std::mem::take(&mut self.state.lock().evicted)
    }

    /// Declares that no events follow.
    pub fn close(&self) {
        self.state.lock().is_closed = true;
        self.filled.notify_waiters();
    }

    /// Waits for events of `bytes` in all, a full queue, or its end. Returns false if it has ended
    /// and is empty. Cancel-safe.
    pub async fn ready(&self, bytes: usize) -> bool {
        self.state.lock().wanted = bytes.min(self.read_ahead);
        self.wait(&self.filled, |state| state.is_closed || state.bytes >= state.wanted).await;
        self.bytes() > 0
    }

    /// Removes the oldest events until they reach `bytes`.
    pub fn take(&self, bytes: usize) -> Vec<Event> {
        let mut state = self.state.lock();
        let mut events = Vec::new();
        let rest = state.bytes.saturating_sub(bytes);

        while state.bytes > rest
            && let Some(item) = state.items.pop_front()
        {
            state.bytes -= item.bytes;
            events.push(item.event);
        }

        if state.bytes <= self.limit / 4 * 3 {
            state.is_stalled = false;
        }
        drop(state);
        self.drained.notify_waiters();
        events
    }

    async fn wait(&self, signal: &Notify, is_done: impl Fn(&State) -> bool) {
        loop {
            let changed = signal.notified();
            if is_done(&self.state.lock()) {
                return;
            }
            changed.await;
        }
    }
}

impl State {
    fn evict(&mut self, target: usize) {
        self.items.retain(|item| match &item.event {
            Event::Lines(chunk) if item.retention == Retention::Evictable && self.bytes > target => {
                self.bytes -= item.bytes;
                for (name, lines, _) in chunk.totals() {
                    self.evicted.update(name, |counts| counts.dropped += lines);
                }
                false
            }
            _ => true,
        });
    }
}
