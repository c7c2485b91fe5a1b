//! The messages that the server of NATS waits for an answer to.
//!
//! Invariants:
//! * A message is acknowledged only after its receipt is confirmed.
//! * Until then it is declared to be in progress, so an outage causes no second delivery.
//! * An answer that is lost causes a second delivery, and nothing worse.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use async_nats::{Client, Subject};
use parking_lot::Mutex;
use tailwater_source::Sink;
use tailwater_source::broker::Receipt;
use tokio::time::{Instant, sleep};

/// Most messages that one agent holds.
const MAX_UNANSWERED: usize = 20_000;
const BUSY_INTERVAL: Duration = Duration::from_millis(10);
const IDLE_INTERVAL: Duration = Duration::from_millis(100);
/// The declarations of progress within each period of waiting.
const RENEWALS: u32 = 3;

const STORED: &str = "+ACK";
const IN_PROGRESS: &str = "+WPI";
const GIVEN_BACK: &str = "-NAK";

/// The messages of a chunk.
struct Waiting {
    sequences: Vec<u64>,
    /// `None` if the source keeps no position.
    receipt: Option<Receipt>,
}

#[derive(Default)]
struct State {
    /// The address for the answer to each message, by its sequence number.
    replies: BTreeMap<u64, Subject>,
    /// Those of these messages that the stream has removed.
    removed: BTreeSet<u64>,
    waiting: VecDeque<Waiting>,
    stream: String,
    /// The time for which the server waits for an answer.
    ack_wait: Duration,
    is_closed: bool,
}

#[derive(Default)]
pub(super) struct Acks(Mutex<State>);

impl Acks {
    /// Forgets all messages, because their numbers belong to a consumer that is gone.
    pub(super) fn clear(&self) {
        let mut state = self.0.lock();
        state.replies.clear();
        state.removed.clear();
        state.waiting.clear();
    }

    pub(super) fn attach(&self, stream: &str, ack_wait: Duration) {
        let mut state = self.0.lock();
        stream.clone_into(&mut state.stream);
        state.ack_wait = ack_wait;
    }

    pub(super) fn reads(&self, stream: &str) -> bool {
        self.0.lock().stream == stream
    }

    /// Notes that a message cannot be delivered again. Returns false if it is not held here.
    pub(super) fn mark_removed(&self, sequence: u64) -> bool {
        let mut state = self.0.lock();
        let is_held = state.replies.contains_key(&sequence);
        if is_held {
            state.removed.insert(sequence);
        }
        is_held
    }

    /// The number of held messages that cannot be delivered again.
    pub(super) fn count_removed(&self) -> u64 {
        self.0.lock().removed.len() as u64
    }

    /// The number of further messages that may be held.
    pub(super) fn room(&self) -> usize {
        MAX_UNANSWERED.saturating_sub(self.0.lock().replies.len())
    }

    /// Notes a message. Returns false if it is already on its way to the servers.
    pub(super) fn hold(&self, sequence: u64, reply: Subject) -> bool {
        self.0.lock().replies.insert(sequence, reply).is_none()
    }

    pub(super) fn answer_after(&self, sequences: Vec<u64>, receipt: Option<Receipt>) {
        self.0.lock().waiting.push_back(Waiting { sequences, receipt });
    }

    /// Declares that no message follows.
    pub(super) fn close(&self) {
        self.0.lock().is_closed = true;
    }

    /// Answers until the servers have all messages, or are given up.
    pub(super) async fn run(&self, client: &Client, sink: &Sink) {
        let mut renewed = Instant::now();
        loop {
            // Read first, because receipts may be confirmed in between.
            let has_delivery_ended = sink.has_delivery_ended();
            answer(client, self.take_stored(), STORED).await;

            if has_delivery_ended || self.is_finished() {
                return answer(client, self.unanswered(), GIVEN_BACK).await;
            }

            let ack_wait = self.0.lock().ack_wait;
            if renewed.elapsed() >= ack_wait / RENEWALS {
                renewed = Instant::now();
                answer(client, self.unanswered(), IN_PROGRESS).await;
            }

            let is_idle = self.room() == MAX_UNANSWERED;
            sleep(if is_idle { IDLE_INTERVAL } else { BUSY_INTERVAL }).await;
        }
    }

    fn is_finished(&self) -> bool {
        let state = self.0.lock();
        state.is_closed && state.replies.is_empty()
    }

    fn take_stored(&self) -> Vec<Subject> {
        let state = &mut *self.0.lock();
        let is_stored = |first: &mut Waiting| first.receipt.as_ref().is_none_or(Receipt::is_confirmed);

        let mut replies = Vec::new();
        while let Some(done) = state.waiting.pop_front_if(is_stored) {
            for sequence in &done.sequences {
                state.removed.remove(sequence);
                replies.extend(state.replies.remove(sequence));
            }
        }
        replies
    }

    fn unanswered(&self) -> Vec<Subject> {
        self.0.lock().replies.values().cloned().collect()
    }
}

async fn answer(client: &Client, replies: Vec<Subject>, text: &'static str) {
    for reply in replies {
        let _delivered_again = client.publish(reply, text.into()).await;
    }
}
