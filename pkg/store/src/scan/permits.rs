//! Permits for scans, shared fairly between tenants.
//!
//! Invariants:
//! * A free permit goes to the waiting tenant with the fewest running scans. Equals take turns.
//! * A tenant without a running scan may exceed the capacity, up to [`OVERDRAFT`] times in all.
//!   The long scans of one tenant therefore never hold up the first scan of another.
//! * Tenants without scans use no memory. The queues of queries bound the number that wait.
//! * A request or a release looks at no tenant but its own and those at the head of the line.

use std::collections::{BTreeMap, HashMap, VecDeque};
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
    /// The tenants with waiting requests, by their running scans and turns.
    line: BTreeMap<(usize, u64), TenantId>,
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

impl State {
    fn next_turn(&mut self) -> u64 {
        self.turns += 1;
        self.turns
    }

    /// Changes the scans of a tenant, and moves it to its place in the line. Withdrawn requests at
    /// the head of its queue are dropped.
    fn change<T>(&mut self, tenant: &TenantId, change: impl FnOnce(&mut TenantScans) -> T) -> T {
        let known = self.tenants.remove(tenant);
        let mut scans =
            known.unwrap_or_else(|| TenantScans { running: 0, turn: self.next_turn(), waiting: VecDeque::new() });
        self.line.remove(&(scans.running, scans.turn));

        let changed = change(&mut scans);
        while scans.waiting.front().is_some_and(oneshot::Sender::is_closed) {
            scans.waiting.pop_front();
        }

        if !scans.waiting.is_empty() {
            self.line.insert((scans.running, scans.turn), tenant.clone());
        }
        if scans.running > 0 || !scans.waiting.is_empty() {
            self.tenants.insert(tenant.clone(), scans);
        }
        changed
    }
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

        self.state.lock().change(tenant, |scans| scans.waiting.push_back(sender));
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
        let mut state = self.state.lock();
        loop {
            let (&(running, _), tenant) = state.line.first_key_value()?;
            let tenant = tenant.clone();
            let limit = if running == 0 { self.capacity * OVERDRAFT } else { self.capacity };
            if state.running >= limit {
                return None;
            }

            let turn = state.next_turn();
            let next = state.change(&tenant, |scans| {
                let sender = scans.waiting.pop_front().filter(|sender| !sender.is_closed())?;
                scans.running += 1;
                scans.turn = turn;
                Some(sender)
            });
            if let Some(sender) = next {
                state.running += 1;
                return Some((tenant, sender));
            }
        }
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        let mut state = self.permits.state.lock();
        state.running -= 1;
        state.change(&self.tenant, |scans| scans.running -= 1);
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
        assert_eq!((state.running, state.tenants.len(), state.line.len()), (0, 0, 0));
    }

    #[test]
    fn many_tenants_are_served_in_the_order_of_arrival() {
        let permits = Permits::new(1);
        let request = |number: usize| permits.request(&TenantId::parse(&format!("t{number}")).unwrap());
        let _long = request(0).try_recv().unwrap();
        let mut running = request(1).try_recv().unwrap();

        // Every second request is withdrawn.
        let all: Vec<_> = (2..20_000).map(request).collect();
        let kept: Vec<_> = all.into_iter().step_by(2).collect();
        for mut waiting in kept {
            assert!(waiting.try_recv().is_err());
            drop(running);
            running = waiting.try_recv().unwrap();
        }

        drop(running);
        assert_eq!(permits.state.lock().tenants.len(), 1);
    }
}
