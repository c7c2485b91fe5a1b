//! Memory for which parties wait in turn.
//!
//! Invariants:
//! * A party that runs nothing goes first, and among equals the one whose last turn is longest ago.
//! * The last quarter of the pool is only for the first two requests of each party.
//! * No request overtakes the one whose turn it is, so small ones cannot starve a large one.
//! * A request counts as at most three quarters of the pool, so each one fits at some time.
//! * Responses that clients read slowly can stop only their own party, once they fill half the
//!   pool.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use parking_lot::Mutex;
use tokio::sync::oneshot;

use crate::budget::Purpose;
use crate::metrics::Metrics;

/// Requests that share one place in the order of turns.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Party {
    pub(crate) tenant: Arc<str>,
    pub(crate) purpose: Purpose,
}

#[derive(Debug)]
pub(crate) struct Pool {
    capacity: usize,
    state: Mutex<State>,
    /// Bytes that tails use. Requests wait for them only while another request runs.
    lent: AtomicUsize,
    metrics: Metrics,
}

#[derive(Debug, Default)]
struct State {
    reserved: usize,
    /// Orders requests and turns.
    clock: u64,
    /// Has only those that run, wait or send.
    parties: HashMap<Party, Requests>,
}

#[derive(Debug)]
struct Requests {
    last_turn: u64,
    running: usize,
    /// The bytes of its responses that are being sent.
    unsent: usize,
    /// By the time of arrival. The callers bound their number.
    waiting: BTreeMap<u64, Waiter>,
}

#[derive(Debug)]
struct Waiter {
    bytes: usize,
    admit: oneshot::Sender<()>,
}

/// Reserved memory, until it is dropped.
#[derive(Debug)]
pub struct Reservation {
    pool: Arc<Pool>,
    party: Party,
    /// `None` once the query has ended.
    arrival: Option<u64>,
    bytes: usize,
}

impl Pool {
    pub(crate) fn new(capacity: usize, metrics: Metrics) -> Arc<Self> {
        Arc::new(Self { capacity, state: Mutex::default(), lent: AtomicUsize::new(0), metrics })
    }

    pub(crate) fn capacity(&self) -> usize {
        self.capacity
    }

    pub(crate) fn change_loan(&self, before: usize, after: usize) {
        self.lent.fetch_add(after.wrapping_sub(before), Ordering::Relaxed);
    }

    fn taken(&self, reserved: usize) -> usize {
        reserved.saturating_add(self.lent.load(Ordering::Relaxed))
    }

    /// Returns true if half of the pool would stay free beside these bytes.
    pub(crate) fn can_spare(&self, bytes: usize) -> bool {
        self.taken(self.state.lock().reserved).saturating_add(bytes) <= self.capacity / 2
    }

    pub(crate) async fn reserve(self: &Arc<Self>, party: Party, bytes: usize) -> Reservation {
        let (reservation, admitted) = self.enqueue(party, bytes);
        let _never_closed = admitted.await;
        reservation
    }

    /// Reserves memory if it is free, and nobody waits.
    pub(crate) fn try_reserve(self: &Arc<Self>, party: Party, bytes: usize) -> Option<Reservation> {
        if self.state.lock().parties.values().any(|requests| !requests.waiting.is_empty()) {
            return None;
        }
        let (reservation, mut admitted) = self.enqueue(party, bytes);
        admitted.try_recv().is_ok().then_some(reservation)
    }

    fn enqueue(self: &Arc<Self>, party: Party, bytes: usize) -> (Reservation, oneshot::Receiver<()>) {
        let bytes = bytes.min(self.common_capacity());
        let (admit, admitted) = oneshot::channel();
        let mut state = self.state.lock();
        let arrival = state.tick();
        let none = Requests { last_turn: arrival, running: 0, unsent: 0, waiting: BTreeMap::new() };
        state.parties.entry(party.clone()).or_insert(none).waiting.insert(arrival, Waiter { bytes, admit });
        self.metrics.waiting.inc();
        self.admit_next(&mut state);
        (Reservation { pool: Arc::clone(self), party, arrival: Some(arrival), bytes }, admitted)
    }

    /// Returns the part of the pool that is open to parties which run several requests.
    fn common_capacity(&self) -> usize {
        self.capacity - self.capacity / 4
    }

    fn admit_next(&self, state: &mut State) {
        loop {
            let now = state.tick();
            let is_idle = state.parties.values().all(|requests| requests.running == 0);
            let waiting = state
                .parties
                .values_mut()
                .filter(|requests| !requests.waiting.is_empty() && requests.unsent <= self.capacity / 2);
            let Some(next) = waiting.min_by_key(|requests| (requests.running > 0, requests.last_turn)) else { return };

            let capacity = if next.running > 1 { self.common_capacity() } else { self.capacity };
            let free = capacity.saturating_sub(self.taken(state.reserved));
            let Some(first) = next.waiting.first_entry().filter(|first| is_idle || first.get().bytes <= free) else {
                return;
            };

            let Waiter { bytes, admit } = first.remove();
            next.running += 1;
            next.last_turn = now;
            state.reserved += bytes;
            self.metrics.waiting.dec();
            self.metrics.reserved_bytes.inc_by(bytes as i64);
            // The reservation of a caller that has left returns the bytes.
            let _unheard = admit.send(());
        }
    }
}

impl State {
    fn tick(&mut self) -> u64 {
        self.clock += 1;
        self.clock
    }
}

impl Reservation {
    /// Ends the turn of the query, and keeps only the memory of its response.
    pub fn keep_only(&mut self, bytes: usize) {
        let mut state = self.pool.state.lock();
        let now = state.tick();
        if let Some(requests) = state.parties.get_mut(&self.party) {
            match self.arrival.take() {
                None => requests.unsent -= self.bytes,
                Some(arrival) if requests.waiting.remove(&arrival).is_some() => {
                    self.pool.metrics.waiting.dec();
                    self.bytes = 0;
                }
                Some(_) => {
                    requests.running -= 1;
                    requests.last_turn = now;
                }
            }
            requests.unsent += bytes;
            if requests.running == 0 && requests.unsent == 0 && requests.waiting.is_empty() {
                state.parties.remove(&self.party);
            }
        }

        state.reserved = state.reserved - self.bytes + bytes;
        self.pool.metrics.reserved_bytes.inc_by(bytes as i64 - self.bytes as i64);
        self.bytes = bytes;
        self.pool.admit_next(&mut state);
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.keep_only(0);
    }
}
