//! Turns for the evaluation of tails, which shares its threads with pushes.
//!
//! A [`Party`] evaluates at once while it takes little time. Beyond that its steps queue, and a few
//! tasks run them. However many tails are behind, a push thus waits for about one step.
//!
//! Invariants:
//! * Tenants take turns. Within a tenant, so do routing and evaluation, each of tails and alerts.
//! * A step runs in a task of the queue and not in that of its follower, which a slow client may
//!   leave unpolled for long. No turn is thus held by anybody who does not use it.
//! * Each follower and router has at most one step in the queue.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use prometheus_client::metrics::gauge::Gauge;
use tailwater_model::TenantId;
use tailwater_wire::log::FollowPurpose;
use tokio::sync::oneshot;
use tokio::time::Instant;

/// A party may evaluate at once for one in this many parts of the time.
const SHARE: u32 = 2;

/// Time of evaluation by which it may run ahead of that share.
pub(super) const ALLOWANCE: Duration = Duration::from_millis(2);

/// The kinds of steps.
#[derive(Clone, Copy)]
pub(super) enum Work {
    Routing,
    Evaluation,
}

/// One for each purpose and kind of step.
const LANES: usize = 4;

type Job = Box<dyn FnOnce() + Send>;

/// See the module documentation.
pub(crate) struct Turns {
    max_workers: usize,
    queue: Mutex<Queue>,
    waiting: Gauge,
}

#[derive(Default)]
struct Queue {
    workers: usize,
    /// The tenants with waiting steps, in the order of their turns.
    order: VecDeque<TenantId>,
    tenants: HashMap<TenantId, Lanes>,
}

/// The waiting steps of a tenant.
#[derive(Default)]
struct Lanes {
    jobs: [VecDeque<Job>; LANES],
    next: usize,
}

impl Turns {
    pub(crate) fn new(max_workers: usize, waiting: Gauge) -> Arc<Self> {
        Arc::new(Self { max_workers: max_workers.max(1), queue: Mutex::default(), waiting })
    }

    fn add(self: &Arc<Self>, tenant: &TenantId, lane: usize, job: Job) {
        self.waiting.inc();
        let mut queue = self.queue.lock();
        if !queue.tenants.contains_key(tenant) {
            queue.order.push_back(tenant.clone());
        }
        queue.tenants.entry(tenant.clone()).or_default().jobs[lane].push_back(job);

        if queue.workers < self.max_workers {
            queue.workers += 1;
            drop(queue);
            tokio::spawn(Worker { turns: Arc::clone(self), is_counted: true }.run());
        }
    }
}

impl Queue {
    fn take_next(&mut self) -> Option<Job> {
        let tenant = self.order.pop_front()?;
        let lanes = self.tenants.get_mut(&tenant)?;
        let lane =
            (lanes.next..lanes.next + LANES).map(|lane| lane % LANES).find(|lane| !lanes.jobs[*lane].is_empty())?;
        let job = lanes.jobs[lane].pop_front();
        lanes.next = lane + 1;

        if lanes.jobs.iter().all(VecDeque::is_empty) {
            self.tenants.remove(&tenant);
        } else {
            self.order.push_back(tenant);
        }
        job
    }
}

/// A task that runs steps until none waits.
struct Worker {
    turns: Arc<Turns>,
    is_counted: bool,
}

impl Worker {
    async fn run(mut self) {
        while let Some(job) = self.take_next() {
            job();
            // The runtime then runs all other tasks, and polls the sockets.
            tokio::task::yield_now().await;
        }
    }

    fn take_next(&mut self) -> Option<Job> {
        let mut queue = self.turns.queue.lock();
        let job = queue.take_next();
        if job.is_some() {
            self.turns.waiting.dec();
        } else {
            queue.workers -= 1;
            self.is_counted = false;
        }
        job
    }
}

impl Drop for Worker {
    fn drop(&mut self) {
        if self.is_counted {
            self.turns.queue.lock().workers -= 1;
        }
    }
}

/// The tails of a tenant, or its alerts.
pub(super) struct Party {
    turns: Arc<Turns>,
    tenant: TenantId,
    purpose: FollowPurpose,
    /// The time at which its share will have paid for its steps so far.
    paid_at: Mutex<Instant>,
    /// Number of its steps in the queue.
    waiting: AtomicUsize,
}

impl Party {
    pub(super) fn new(turns: &Arc<Turns>, tenant: TenantId, purpose: FollowPurpose) -> Arc<Self> {
        let paid_at = Mutex::new(Instant::now());
        Arc::new(Self { turns: Arc::clone(turns), tenant, purpose, paid_at, waiting: AtomicUsize::new(0) })
    }

    pub(super) fn may_run_at_once(&self) -> bool {
        self.waiting.load(Ordering::Relaxed) == 0 && *self.paid_at.lock() <= Instant::now() + ALLOWANCE * SHARE
    }

    /// Runs a step, and returns its duration too.
    pub(super) fn run_at_once<T>(&self, step: impl FnOnce() -> T) -> (T, Duration) {
        let began = Instant::now();
        let result = step();
        let took = began.elapsed();

        // The debt is bounded, so that a party is quick again soon after an overload.
        let mut paid_at = self.paid_at.lock();
        *paid_at = (began.max(*paid_at) + took * SHARE).min(began + took + 2 * ALLOWANCE * SHARE);
        (result, took)
    }

    /// Queues a step. Dropping the receiver withdraws it.
    pub(super) fn run_in_turn<T: Send + 'static>(
        self: &Arc<Self>,
        work: Work,
        step: impl FnOnce() -> T + Send + 'static,
    ) -> oneshot::Receiver<T> {
        let (sender, receiver) = oneshot::channel();
        let party = Arc::clone(self);
        let job = move || {
            party.waiting.fetch_sub(1, Ordering::Relaxed);
            if !sender.is_closed() {
                drop(sender.send(party.run_at_once(step).0));
            }
        };

        self.waiting.fetch_add(1, Ordering::Relaxed);
        self.turns.add(&self.tenant, 2 * self.purpose as usize + work as usize, Box::new(job));
        receiver
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn party(turns: &Arc<Turns>, tenant: &str, purpose: FollowPurpose) -> Arc<Party> {
        Party::new(turns, TenantId::parse(tenant).unwrap(), purpose)
    }

    #[tokio::test]
    async fn tenants_take_turns_and_so_do_tails_and_alerts() {
        let turns = Turns::new(1, Gauge::default());
        let order = Arc::new(Mutex::new(String::new()));
        let mut steps = Vec::new();
        for (name, tenant, purpose, count) in [
            ('t', "busy", FollowPurpose::Tail, 5),
            ('a', "busy", FollowPurpose::Alert, 2),
            ('o', "other", FollowPurpose::Tail, 2),
        ] {
            for _ in 0..count {
                let order = Arc::clone(&order);
                steps.push(
                    party(&turns, tenant, purpose).run_in_turn(Work::Evaluation, move || order.lock().push(name)),
                );
            }
        }

        // Nobody polls the other receivers.
        drop(steps.remove(0));
        steps.swap_remove(3).await.unwrap();
        assert_eq!(*order.lock(), "oaotattt");
        assert_eq!(turns.waiting.get(), 0);
    }

    #[tokio::test(start_paused = true)]
    async fn party_queues_while_it_is_in_debt_or_has_waiting_steps() {
        let busy = party(&Turns::new(1, Gauge::default()), "busy", FollowPurpose::Tail);
        let long_step = || futures_util::FutureExt::now_or_never(tokio::time::advance(100 * ALLOWANCE));
        assert_eq!(busy.run_at_once(long_step).1, 100 * ALLOWANCE);
        assert!(!busy.may_run_at_once());

        tokio::time::sleep(ALLOWANCE * SHARE).await;
        assert!(busy.may_run_at_once());
        let step = busy.run_in_turn(Work::Routing, || ());
        assert!(!busy.may_run_at_once());
        step.await.unwrap();
        assert!(busy.may_run_at_once());
    }
}
