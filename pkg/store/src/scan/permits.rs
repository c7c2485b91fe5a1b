//! Permits for scans, shared fairly between tenants.
//!
//! Invariants:
//! * A free permit goes to the waiting tenant with the fewest running scans. Equals take turns.
//! * A tenant without a running scan may exceed the capacity, up to [`OVERDRAFT`] times in all.
//!   The long scans of one tenant therefore never hold up the first scan of another.
//! * Tenants without scans use no memory. The queues of queries bound the number that wait.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;

use parking_lot::Mutex;
use tailwater_model::TenantId;
use tokio::sync::oneshot;

/// Factor by which the first scans of tenants may exceed the capacity.
const OVERDRAFT: usize = 2;

/// A limit of concurrent scans.
#[derive(Debug)]
pub struct Permits {
    capacity: usize,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    running: usize,
    turns: u64,
    tenants: HashMap<TenantId, TenantScans>,
}

#[derive(Debug)]
struct TenantScans {
    running: usize,
    /// Value of [`State::turns`] when the tenant arrived or was last served.
    turn: u64,
    waiting: VecDeque<oneshot::Sender<Permit>>,
}

/// The right to run one scan.
#[derive(Debug)]
pub(super) struct Permit {
    permits: Arc<Permits>,
    tenant: TenantId,
}

impl Permits {
    /// Creates permits for `capacity` scans at a time.
    #[must_use]
    pub fn new(capacity: usize) -> Arc<Self> {
        Arc::new(Self { capacity: capacity.max(1), state: Mutex::default() })
    }

    /// Asks for a permit. Dropping the receiver withdraws the request.
    pub(super) fn request(self: &Arc<Self>, tenant: &TenantId) -> oneshot::Receiver<Permit> {
        let (sender, receiver) = oneshot::channel();

        let mut state = self.state.lock();
        let turn = state.turns;
        let new = || TenantScans { running: 0, turn, waiting: VecDeque::new() };
        state.tenants.entry(tenant.clone()).or_insert_with(new).waiting.push_back(sender);
        drop(state);

        self.grant();
        receiver
    }

    fn grant(self: &Arc<Self>) {
        while let Some((tenant, sender)) = self.next_in_line() {
            // A permit that nobody takes is dropped, which needs the lock.
            let _withdrawn = sender.send(Permit { permits: Arc::clone(self), tenant });
        }
    }

    /// Removes the request that is next, if it may run, and counts it as running.
    fn next_in_line(&self) -> Option<(TenantId, oneshot::Sender<Permit>)> {
        let mut guard = self.state.lock();
        let state = &mut *guard;
        state.tenants.retain(|_, scans| {
            while scans.waiting.front().is_some_and(oneshot::Sender::is_closed) {
                scans.waiting.pop_front();
            }
            scans.running > 0 || !scans.waiting.is_empty()
        });

        let waiting = state.tenants.iter_mut().filter(|(_, scans)| !scans.waiting.is_empty());
        let (tenant, scans) = waiting.min_by_key(|(_, scans)| (scans.running, scans.turn))?;
        let limit = if scans.running == 0 { self.capacity * OVERDRAFT } else { self.capacity };
        if state.running >= limit {
            return None;
        }

        let sender = scans.waiting.pop_front()?;
        state.running += 1;
        state.turns += 1;
        scans.running += 1;
        scans.turn = state.turns;
        Some((tenant.clone(), sender))
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        let mut state = self.permits.state.lock();
        state.running -= 1;
        if let Some(scans) = state.tenants.get_mut(&self.tenant) {
            scans.running -= 1;
        }
        drop(state);

        self.permits.grant();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn permits_go_to_the_tenant_with_fewest_scans() {
        let permits = Permits::new(3);
        let request = |tenant| permits.request(&TenantId::parse(tenant).unwrap());
        let mut heavy: Vec<_> = (0..3).map(|_| request("heavy").try_recv().unwrap()).collect();
        let mut more_heavy = request("heavy");

        let _first = request("small").try_recv().unwrap();
        let mut second = request("small");
        heavy.pop();
        assert!(second.try_recv().is_err() && more_heavy.try_recv().is_err());

        let _third_tenant = request("other").try_recv().unwrap();
        heavy.pop();
        assert!(second.try_recv().is_err() && more_heavy.try_recv().is_err());
        heavy.pop();
        assert!(more_heavy.try_recv().is_ok());
    }

    #[test]
    fn permits_are_bounded_and_survive_withdrawn_requests() {
        let permits = Permits::new(1);
        let request = |tenant| permits.request(&TenantId::parse(tenant).unwrap());
        let first = request("a").try_recv().unwrap();
        let unclaimed = request("b");
        let withdrawn = request("c");
        let mut last = request("d");
        assert!(last.try_recv().is_err());

        drop((withdrawn, unclaimed));
        drop((last.try_recv().unwrap(), first));
        let state = permits.state.lock();
        assert_eq!((state.running, state.tenants.len()), (0, 0));
    }
}
