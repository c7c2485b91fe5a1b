//! A router reads each batch of its tenant once, and gives each group its candidates.
//!
//! Invariants:
//! * Every candidate up to [`Router::routed`] has reached the signal of its group.
//! * A group registers before it reads the head of the log, and a router takes new registrations
//!   after it has fetched batches. So each batch is before that head, or is searched for the group.
//! * A router that falls behind reads the disk. Batches that it cannot read are candidates of all
//!   groups, which then find the gap themselves.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, OnceLock, Weak};

use parking_lot::Mutex;
use tailwater_logql::index::QueryId;
use tailwater_model::{Seq, SeqRange, Timestamp};
use tailwater_wire::log::FollowPurpose;
use tokio::sync::Notify;
use tokio::task::AbortHandle;

use super::TailHost;
use super::candidates::Candidates;
use super::reading::DISK_RETRY_BACKOFF;
use super::routes::{Registration, Routes};
use super::turns::{Party, Work};
use crate::batch::Batch;
use crate::log::{Account, ArrivalLog, Fetched};
use crate::match_reader::{MAX_STEP_BYTES, ReaderPosition};

/// Cost of a fetch, and of adding or removing a group, in bytes of a step.
const FETCH_COST: usize = MAX_STEP_BYTES / 64;
const CHANGE_COST: usize = MAX_STEP_BYTES / 64;

/// The batches of the tenant that wait for a router.
pub(super) struct Arrivals {
    progress: Mutex<Progress>,
    pub(super) notify: Notify,
}

#[derive(Clone, Copy)]
struct Progress {
    routed: ReaderPosition,
    /// The tenant has no later batch.
    last: Seq,
}

impl Progress {
    fn is_complete(&self) -> bool {
        self.routed.position >= self.last
    }
}

impl Arrivals {
    pub(super) fn add(&self, batches: SeqRange, accepted_at: Timestamp) {
        let mut progress = self.progress.lock();
        // The batches of other tenants since the last one may long have been trimmed.
        if progress.is_complete() {
            progress.routed.position = progress.routed.position.max(batches.after);
            progress.routed.watermark = accepted_at;
        }
        progress.last = progress.last.max(batches.through);
    }

    fn advance(&self, to: ReaderPosition) -> Progress {
        let mut progress = self.progress.lock();
        if to.position > progress.routed.position {
            progress.routed = to;
        }
        *progress
    }
}

/// The position up to which a group has all its candidates.
#[derive(Clone, Copy)]
pub(super) enum Routed {
    Head(ReaderPosition),
    /// Later batches wait for the router.
    Behind(ReaderPosition),
}

/// See the module documentation.
pub(super) struct Router {
    log: Arc<ArrivalLog>,
    account: Arc<Account>,
    pub(super) arrivals: Arc<Arrivals>,
    pub(super) party: Arc<Party>,
    changes: Mutex<Changes>,
    routing: Mutex<Routing>,
    task: OnceLock<AbortHandle>,
}

#[derive(Default)]
struct Changes {
    /// `None`: the group has left. There is at most one item per group that exists or is routed.
    waiting: BTreeMap<QueryId, Option<Registration>>,
    last_id: QueryId,
}

struct Routing {
    routes: Routes,
    at: ReaderPosition,
    /// The tenant's batches after `at` and up to `fetched`.
    queue: VecDeque<Arc<Batch>>,
    fetched: Seq,
}

enum RouterStep {
    More,
    /// The next batches must be fetched from the disk.
    OnDisk(ReaderPosition, Seq),
    Idle,
}

impl Router {
    pub(super) fn new(host: &TailHost, account: &Arc<Account>, purpose: FollowPurpose) -> Arc<Self> {
        let at = ReaderPosition::after(Seq::BEGINNING);
        let progress = Mutex::new(Progress { routed: at, last: Seq::BEGINNING });
        let routes = Routes::new(host.metrics.tail_candidate_overflows.clone());
        Arc::new(Self {
            log: Arc::clone(&host.log),
            account: Arc::clone(account),
            arrivals: Arc::new(Arrivals { progress, notify: Notify::new() }),
            party: Party::new(&host.turns, account.tenant.clone(), purpose),
            changes: Mutex::default(),
            routing: Mutex::new(Routing { routes, at, queue: VecDeque::new(), fetched: at.position }),
            task: OnceLock::new(),
        })
    }

    /// Starts the task of the router, unless it runs.
    pub(super) fn start(self: &Arc<Self>) {
        self.task.get_or_init(|| tokio::spawn(run(Arc::downgrade(self), Arc::clone(&self.arrivals))).abort_handle());
    }

    pub(super) fn register(&self, registration: Registration) -> QueryId {
        let mut changes = self.changes.lock();
        changes.last_id += 1;
        let id = changes.last_id;
        changes.waiting.insert(id, Some(registration));
        self.arrivals.notify.notify_one();
        id
    }

    pub(super) fn unregister(&self, id: QueryId) {
        let mut changes = self.changes.lock();
        if changes.waiting.remove(&id).is_none() {
            changes.waiting.insert(id, None);
            self.arrivals.notify.notify_one();
        }
    }

    pub(super) fn routed(&self) -> Routed {
        let (head, progress) = self.log.with_head(&self.account, || *self.arrivals.progress.lock());
        if progress.is_complete() { Routed::Head(ReaderPosition::at(head)) } else { Routed::Behind(progress.routed) }
    }

    /// Does one step for a follower that is awake anyway. Returns false if it was of no use.
    pub(super) fn help(&self) -> bool {
        let Some(mut routing) = self.routing.try_lock() else { return false };
        !matches!(self.step_with(&mut routing), RouterStep::OnDisk(..))
    }

    fn step(&self) -> RouterStep {
        self.step_with(&mut self.routing.lock())
    }

    fn step_with(&self, routing: &mut Routing) -> RouterStep {
        let step = self.route(routing);
        self.arrivals.advance(routing.at);
        routing.routes.wake_groups();
        step
    }

    fn route(&self, routing: &mut Routing) -> RouterStep {
        let mut budget = MAX_STEP_BYTES;
        while routing.route_queue(&mut budget) {
            self.apply_changes(&mut routing.routes, &mut budget);
            if budget == 0 {
                break;
            }

            let progress = self.arrivals.advance(routing.at);
            routing.at = progress.routed;
            if progress.is_complete() {
                return RouterStep::Idle;
            }
            match self.log.fetch(&self.account, routing.at.position, progress.last, routing.at.seen) {
                Fetched::OnDisk => return RouterStep::OnDisk(routing.at, progress.last),
                fetched => self.on_fetched(routing, fetched),
            }
            budget = budget.saturating_sub(FETCH_COST);
        }
        RouterStep::More
    }

    fn apply_changes(&self, routes: &mut Routes, budget: &mut usize) {
        while *budget > 0 {
            let change = self.changes.lock().waiting.pop_first();
            match change {
                Some((id, Some(registration))) => routes.insert(id, registration),
                Some((id, None)) => routes.remove(id),
                None => return,
            }
            *budget = budget.saturating_sub(CHANGE_COST);
        }
    }

    fn on_fetched(&self, routing: &mut Routing, fetched: Fetched) {
        let mut unlimited = usize::MAX;
        self.apply_changes(&mut routing.routes, &mut unlimited);
        match fetched {
            Fetched::Batches { batches, through } => {
                routing.queue.extend(batches);
                routing.fetched = through;
            }
            Fetched::Trimmed { gap, tenant_lines, exact } => {
                let through = gap.range.through;
                if gap.lines > 0 || !exact {
                    routing.routes.route_to_all(&Candidates { start: routing.at, through, tenant_lines, lines: None });
                }
                routing.at = ReaderPosition { position: through, seen: tenant_lines, ..routing.at };
            }
            Fetched::OnDisk => {}
        }
    }

    async fn fetch_from_disk(&self, start: ReaderPosition, through: Seq) {
        let range = SeqRange::new(start.position, through);
        match Arc::clone(&self.log).fetch_in_turn(Arc::clone(&self.account), range, start.seen).await {
            Ok(fetched) => {
                let mut routing = self.routing.lock();
                // A follower may have helped meanwhile, if the batches were trimmed.
                if routing.at.position == start.position && routing.queue.is_empty() {
                    self.on_fetched(&mut routing, fetched);
                }
            }
            Err(error) => {
                tracing::warn!(%error, "tails cannot read the WAL on disk, and try again");
                tokio::time::sleep(DISK_RETRY_BACKOFF).await;
            }
        }
    }
}

impl Routing {
    /// Routes the fetched batches. Returns false if the budget has ended first.
    fn route_queue(&mut self, budget: &mut usize) -> bool {
        while let Some(batch) = self.queue.front() {
            if !self.routes.route(batch, budget) {
                return false;
            }
            self.at =
                ReaderPosition { position: batch.seq, seen: Some(batch.tenant_lines), watermark: batch.accepted_at };
            self.queue.pop_front();
        }
        self.at.position = self.at.position.max(self.fetched);
        true
    }
}

impl Drop for Router {
    fn drop(&mut self) {
        if let Some(task) = self.task.get() {
            task.abort();
        }
    }
}

async fn run(router: Weak<Router>, arrivals: Arc<Arrivals>) {
    let mut has_backlog = false;
    loop {
        let Some(router) = router.upgrade() else { return };
        let step = if !has_backlog && router.party.may_run_at_once() {
            router.party.run_at_once(|| router.step()).0
        } else {
            let own = Arc::clone(&router);
            let Ok(step) = router.party.run_in_turn(Work::Routing, move || own.step()).await else { return };
            step
        };

        has_backlog = !matches!(step, RouterStep::Idle);
        match step {
            RouterStep::More => {}
            RouterStep::OnDisk(start, through) => router.fetch_from_disk(start, through).await,
            RouterStep::Idle => {
                drop(router);
                arrivals.notify.notified().await;
            }
        }
    }
}
