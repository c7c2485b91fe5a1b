//! The part of a budget that tails may use, for as long as their clients take to read.
//!
//! Tails borrow from the pool of the largest queries, which still run one at a time when that is
//! empty. So a slow reader stops no query.
//!
//! Invariants:
//! * A holder may grow only in proportion to the free memory, less what its party has. One party
//!   thus leaves a quarter to the others. Whatever it holds beyond that does not count for them.
//! * One reservation at a time may exceed the capacity, and only until its read has ended. A slow
//!   client thus keeps no other party from that overdraft.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use tokio::sync::oneshot;
use tokio::time::Instant;

use crate::budget::{Budget, Purpose};
use crate::pool::{Party, Pool};

/// A party may hold this many times the free memory.
const SHARE_OF_FREE: usize = 3;

/// A buffer may always keep this much, in bytes. It is about one round of a feed.
const MIN_BUFFER_BYTES: usize = 128 << 10;

/// Buffers are counted in whole multiples of this, so that those of quiet tails take no lock.
const GRANULE_BYTES: usize = 16 << 10;

/// Number of a party's reservations that a later, smaller one may overtake.
const MAX_OVERTAKEN: usize = 64;

/// Time for which a party's reservations may wait before it counts as exhausted.
const MAX_WAIT: Duration = Duration::from_secs(30);

/// See the module documentation.
#[derive(Debug)]
pub struct TailMemory {
    /// For what can be given up at any time.
    buffers: Arc<Commons>,
    /// For what is read for one client, and stays until that has it.
    reads: Arc<Commons>,
    limit: Gauge,
}

/// The memory of a tenant's tails, or of its alerts.
#[derive(Clone, Debug)]
pub struct TailShare {
    buffers: Arc<Commons>,
    reads: Arc<Commons>,
    party: Party,
}

#[derive(Debug)]
struct Commons {
    capacity: usize,
    state: Mutex<State>,
    lender: Arc<Pool>,
    used: Gauge,
    waiting: Gauge,
}

#[derive(Debug, Default)]
struct State {
    /// Without the overdraft, and with at most `max_share` of each party.
    used: usize,
    max_share: usize,
    has_overdraft: bool,
    arrivals: u64,
    /// Has only those that hold memory or wait for some.
    parties: HashMap<Party, Usage>,
}

#[derive(Debug, Default)]
struct Usage {
    used: usize,
    /// By arrival. Each tail has at most two.
    waiting: BTreeMap<u64, Waiter>,
}

#[derive(Debug)]
struct Waiter {
    bytes: usize,
    since: Instant,
    grant: oneshot::Sender<Holding>,
}

/// Memory of one buffer or read, until it is dropped.
#[derive(Debug)]
pub struct Holding {
    commons: Arc<Commons>,
    party: Party,
    bytes: usize,
    is_overdraft: bool,
}

impl TailMemory {
    /// Takes up to half of a budget, while tails need it.
    #[must_use]
    pub fn within(budget: &Budget) -> Self {
        let lender = budget.largest_pool();
        let used = Gauge::default();
        let waiting = Gauge::default();
        let [buffers, reads] = [(); 2].map(|()| {
            let capacity = lender.capacity() / 2;
            let state =
                Mutex::new(State { max_share: capacity / (SHARE_OF_FREE + 1) * SHARE_OF_FREE, ..State::default() });
            Arc::new(Commons {
                capacity,
                state,
                lender: Arc::clone(lender),
                used: used.clone(),
                waiting: waiting.clone(),
            })
        });

        let limit = Gauge::default();
        limit.set(i64::try_from(lender.capacity()).unwrap_or(i64::MAX));
        Self { buffers, reads, limit }
    }

    /// Adds the metrics.
    pub fn register_metrics(&self, registry: &mut Registry) {
        registry.register("limit_bytes", "The part of querier.memory_budget_mb that tails may use", self.limit.clone());
        let used = "Memory of the histories, catch-ups, unsent frames and delayed lines of tails";
        registry.register("bytes", used, self.reads.used.clone());
        registry.register("waiting", "Histories and catch-ups that wait for memory", self.reads.waiting.clone());
    }

    /// Returns the share of a tenant.
    #[must_use]
    pub fn share(&self, tenant: &str, purpose: Purpose) -> TailShare {
        let party = Party { tenant: tenant.into(), purpose };
        TailShare { buffers: Arc::clone(&self.buffers), reads: Arc::clone(&self.reads), party }
    }
}

impl TailShare {
    /// Returns the empty memory of a buffer; see [`Holding::fit`].
    #[must_use]
    pub fn buffer(&self) -> Holding {
        self.buffers.holding(&self.party)
    }

    /// Returns the empty memory of a read that cannot wait.
    #[must_use]
    pub fn read(&self) -> Holding {
        self.reads.holding(&self.party)
    }

    /// Waits for the memory of a read.
    pub fn reserve(&self, bytes: usize) -> impl Future<Output = Holding> + Send + use<> {
        let (grant, granted) = oneshot::channel();
        let mut state = self.reads.state.lock();
        state.arrivals += 1;
        let arrival = state.arrivals;
        let waiter = Waiter { bytes, since: Instant::now(), grant };
        state.parties.entry(self.party.clone()).or_default().waiting.insert(arrival, waiter);
        drop(state);
        self.reads.waiting.inc();
        self.reads.grant();

        let place = Place { commons: Arc::clone(&self.reads), party: self.party.clone(), arrival };
        async move { granted.await.unwrap_or_else(|_never| place.commons.holding(&place.party)) }
    }

    /// Takes as much of some bytes as leaves room for other reads, without waiting.
    #[must_use]
    pub fn take_spare(&self, bytes: usize) -> Holding {
        let room = self.reads.room(&self.reads.state.lock(), &self.party, 0);
        let mut holding = self.read();
        holding.set(bytes.min(room / 2));
        holding
    }

    /// Returns true if making tails later no longer helps: their reads have waited for long, or
    /// their buffers exceed their share although they have shrunk.
    #[must_use]
    pub fn is_exhausted(&self) -> bool {
        let reads = self.reads.state.lock();
        let oldest = reads.parties.get(&self.party).and_then(|usage| usage.waiting.values().next());
        let has_waited = oldest.is_some_and(|waiter| waiter.since.elapsed() >= MAX_WAIT);
        drop(reads);

        let buffers = self.buffers.state.lock();
        let sharers = if buffers.used > self.buffers.capacity { buffers.parties.len() } else { 1 };
        has_waited || buffers.used_by(&self.party).saturating_mul(sharers) > self.buffers.capacity
    }
}

/// A place among the waiting reservations, left on drop.
struct Place {
    commons: Arc<Commons>,
    party: Party,
    arrival: u64,
}

impl Drop for Place {
    fn drop(&mut self) {
        let waiter = self.commons.state.lock().change(&self.party, |usage| usage.waiting.remove(&self.arrival));
        self.commons.waiting.dec_by(waiter.is_some().into());
    }
}

impl State {
    fn used_by(&self, party: &Party) -> usize {
        self.parties.get(party).map_or(0, |usage| usage.used)
    }

    fn change<T>(&mut self, party: &Party, change: impl FnOnce(&mut Usage) -> T) -> T {
        let usage = self.parties.entry(party.clone()).or_default();
        let before = usage.used;
        let result = change(usage);
        self.used = self.used + usage.used.min(self.max_share) - before.min(self.max_share);
        if usage.used == 0 && usage.waiting.is_empty() {
            self.parties.remove(party);
        }
        result
    }
}

impl Commons {
    fn holding(self: &Arc<Self>, party: &Party) -> Holding {
        Holding { commons: Arc::clone(self), party: party.clone(), bytes: 0, is_overdraft: false }
    }

    /// Returns the most that a holder may have, if it now has `own` bytes.
    fn room(&self, state: &State, party: &Party, own: usize) -> usize {
        let of_others = state.used - state.used_by(party).min(state.max_share);
        let of_party = state.used_by(party) - own;
        let free = self.capacity.saturating_sub(of_others + of_party);
        // This solves `x = SHARE_OF_FREE * (free - x) - (of_party + x)`.
        free.saturating_mul(SHARE_OF_FREE).saturating_sub(of_party) / (SHARE_OF_FREE + 2)
    }

    fn count(&self, before: usize, after: usize) {
        self.used.inc_by(after as i64 - before as i64);
        self.lender.change_loan(before, after);
    }

    fn grant(self: &Arc<Self>) {
        // A holding that nobody takes is dropped, which grants too. The list keeps that flat.
        let mut granted = Vec::new();
        let mut state = self.state.lock();
        while let Some((party, arrival, is_overdraft)) = self.next_in_line(&state) {
            let waiter = state.change(&party, |usage| {
                let waiter = usage.waiting.remove(&arrival)?;
                usage.used += if is_overdraft { 0 } else { waiter.bytes };
                Some(waiter)
            });
            let Some(Waiter { bytes, grant, .. }) = waiter else { break };
            state.has_overdraft |= is_overdraft;
            self.waiting.dec();
            self.count(0, bytes);
            granted.push((grant, Holding { commons: Arc::clone(self), party, bytes, is_overdraft }));
        }
        drop(state);

        for (grant, holding) in granted {
            drop(grant.send(holding));
        }
    }

    /// Returns a reservation that fits, of the party that holds least. Otherwise the oldest of that
    /// party gets the overdraft.
    fn next_in_line(&self, state: &State) -> Option<(Party, u64, bool)> {
        let fitting = state.parties.iter().filter_map(|(party, usage)| {
            let room = usage.waiting.first_key_value().map(|_| self.room(state, party, 0))?;
            let (arrival, _) = usage.waiting.iter().take(MAX_OVERTAKEN).find(|(_, waiter)| waiter.bytes <= room)?;
            Some((usage.used, *arrival, party))
        });
        if let Some((_, arrival, party)) = fitting.min_by_key(|(used, arrival, _)| (*used, *arrival)) {
            return Some((party.clone(), arrival, false));
        }

        let oldest = state.parties.iter().filter_map(|(party, it)| Some((it.used, *it.waiting.keys().next()?, party)));
        let first = oldest.min_by_key(|(used, arrival, _)| (*used, *arrival));
        // The lines that an overdraft reads stay in memory, so these bounds limit the excess.
        let is_possible = !state.has_overdraft && state.used < self.capacity;
        let (_, arrival, party) = first.filter(|(used, ..)| is_possible && *used <= self.capacity / 2)?;
        Some((party.clone(), arrival, true))
    }
}

impl Holding {
    /// Returns the held bytes.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Holds these bytes from now on, whether or not they are free. That ends an overdraft.
    pub fn set(&mut self, bytes: usize) {
        if bytes == self.bytes && !self.is_overdraft {
            return;
        }
        let before = std::mem::replace(&mut self.bytes, bytes);
        let commons = &self.commons;
        commons.count(before, bytes);

        let mut state = commons.state.lock();
        let was_overdraft = std::mem::take(&mut self.is_overdraft);
        let counted = if was_overdraft { 0 } else { before };
        state.change(&self.party, |usage| usage.used = usage.used + bytes - counted);
        state.has_overdraft &= !was_overdraft;
        drop(state);

        if commons.waiting.get() > 0 {
            commons.grant();
        }
    }

    /// Returns how much of its bytes a buffer may keep, and holds that.
    pub fn fit(&mut self, bytes: usize) -> usize {
        self.fit_at_least(bytes, 0)
    }

    /// Returns true if some bytes in place of the held ones keep the party within the capacity.
    #[must_use]
    pub fn is_within_capacity(&self, bytes: usize) -> bool {
        bytes <= MIN_BUFFER_BYTES
            || self.commons.state.lock().used_by(&self.party) - self.bytes + bytes <= self.commons.capacity
    }

    /// Same as [`Holding::fit`] for a buffer that must keep some of its bytes for a moment.
    pub fn fit_at_least(&mut self, bytes: usize, needed: usize) -> usize {
        let least = needed.max(MIN_BUFFER_BYTES);
        let mut allowed = bytes;
        if bytes > least {
            let room = self.commons.room(&self.commons.state.lock(), &self.party, self.bytes);
            allowed = bytes.min(room.max(least));
        }
        self.set(allowed - allowed % GRANULE_BYTES);
        allowed
    }
}

impl Drop for Holding {
    fn drop(&mut self) {
        self.set(0);
    }
}
