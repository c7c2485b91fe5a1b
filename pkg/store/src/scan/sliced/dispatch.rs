//! Runs the scans of a plan on this process and on other members.
//!
//! Each scan prefers one member ([`super::assign`]). A member that is idle takes the waiting scans
//! of others, so all finish at about the same time.
//!
//! Invariants:
//! * Each step is added to the sum exactly once, or the query fails. Lines are added in order.
//! * Only this process fails a query or adds a warning. It repeats a scan that ended with one
//!   elsewhere, because the cause may be that member's.
//! * A member that fails or is overtaken gets no further scan of the query.
//! * Scans that run together share the memory of the query. One that needs more starts again, with
//!   fewer beside it.
//! * Scans are futures of the query. Dropping it cancels them all.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::future::{AbortHandle, BoxFuture, abortable};
use futures_util::stream::FuturesUnordered;
use tailwater_logql::Prefilter;
use tailwater_wire::log::{LogError, LogFuture, SliceMember};
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::time::{Instant, timeout};

use super::plan::{Job, Plan, Query, Step};
use super::read::{Part, Read, Sum};
use crate::scan::{CORES, blocking};

/// Time for which only this process scans. Indexes may leave little of many lines. Tests spread
/// at once.
const HEAD_START: Duration = Duration::from_millis(if cfg!(test) { 0 } else { 10 });

/// Time after which a query with a limit doubles the number of slices that it reads ahead.
const LOOKAHEAD_DOUBLING: Duration = Duration::from_millis(100);

/// Time for which a query that seeks no text reads further ahead only as slices end. The first
/// usually has all its lines, but takes several round trips to a bucket.
const FIRST_SLICE_TIME: Duration = Duration::from_secs(1);

/// Minimum duration of a scan before an idle member starts it too.
const MIN_OVERDUE: Duration = Duration::from_secs(1);

/// Factor by which an overdue scan takes longer than any that has finished.
const OVERDUE_FACTOR: u32 = 3;

/// Minimum number of scans of a query on one member. One runs while another waits for the store.
const MIN_SCANS_PER_MEMBER: usize = 2;

/// The same for lines. Searches for rare ones mostly wait for blocks to open.
const MIN_SEARCHES_PER_MEMBER: usize = 8;

/// Maximum number of scans of a query on all members.
const MAX_SCANS: usize = 256;

/// Factor by which the memory of each scan grows when one has needed more.
const ALLOWANCE_GROWTH: usize = 4;

/// Number of cores that one scan keeps busy.
const CORES_PER_SCAN: usize = 4;

/// Memory of a result from which its merge leaves the runtime's thread to other tasks, in bytes.
const LARGE_RESULT_BYTES: usize = 1 << 20;

/// Index of this process among the workers.
const LOCAL: usize = 0;

/// A member as one query sees it.
struct Worker {
    member: SliceMember,
    /// The tasks that prefer it, and have not started.
    queue: BTreeSet<usize>,
    running: usize,
    /// False if it has failed, or is this process and takes no slices of others.
    is_used: bool,
}

struct Task {
    step: Step,
    /// The scans that run for it, the oldest first.
    attempts: Vec<Attempt>,
    /// True if only this process may scan it.
    is_pinned: bool,
    /// Set for a scan with only the lines that the sum still lacks.
    limit: Option<usize>,
    /// A result that waits for those before it.
    result: Option<Result<Part, LogError>>,
}

struct Attempt {
    worker: usize,
    started: Instant,
    /// Its limit of memory, in bytes.
    max_bytes: usize,
    abort: AbortHandle,
}

/// The end of an attempt.
struct Outcome {
    task: usize,
    worker: usize,
    /// `None` if it was aborted.
    result: Option<Result<Part, LogError>>,
}

pub(super) struct Dispatcher {
    query: Arc<Query>,
    sum: Sum,
    tasks: Vec<Task>,
    workers: Vec<Worker>,
    /// Pinned tasks that have not started.
    pinned: BTreeSet<usize>,
    running: FuturesUnordered<BoxFuture<'static, Outcome>>,
    /// Number of tasks in the sum. With an order, they are the first ones.
    added: usize,
    started: Instant,
    longest_scan: Duration,
    /// Maximum number of scans on one member.
    per_member: usize,
    /// Memory of each scan that starts now, in bytes.
    allowance: usize,
}

impl Dispatcher {
    pub(super) fn new(Plan { query, steps, sum, members }: Plan) -> Self {
        let worker = |member, is_used| Worker { member, queue: BTreeSet::new(), running: 0, is_used };
        let mut workers = vec![worker(SliceMember { name: String::new(), scanner: None }, false)];
        let mut worker_of_member = Vec::with_capacity(members.len());
        for member in members {
            if member.scanner.is_some() {
                worker_of_member.push(workers.len());
                workers.push(worker(member, true));
            } else {
                worker_of_member.push(LOCAL);
                workers[LOCAL] = worker(member, true);
            }
        }
        workers[LOCAL].is_used |= workers.len() == 1;

        let mut pinned = BTreeSet::new();
        let mut tasks = Vec::with_capacity(steps.len());
        for (number, step) in steps.into_iter().enumerate() {
            let mut is_pinned = false;
            if let Step::Scan(job) = &step {
                is_pinned = !query.is_portable(job);
                let preferred = worker_of_member.get(job.member).copied().unwrap_or(LOCAL);
                let queue = if is_pinned { &mut pinned } else { &mut workers[preferred].queue };
                queue.insert(number);
            }
            tasks.push(Task { step, attempts: Vec::new(), is_pinned, limit: None, result: None });
        }

        let least = if query.read.direction().is_some() { MIN_SEARCHES_PER_MEMBER } else { MIN_SCANS_PER_MEMBER };
        let per_member = (*CORES / CORES_PER_SCAN).max(least);
        let scans = (workers.len() * per_member).min(tasks.len()).clamp(1, MAX_SCANS);
        let allowance = (query.read.max_bytes() / scans).max(1);

        Self {
            query,
            sum,
            tasks,
            workers,
            pinned,
            running: FuturesUnordered::new(),
            added: 0,
            started: Instant::now(),
            longest_scan: Duration::ZERO,
            per_member,
            allowance,
        }
    }

    pub(super) async fn run(mut self) -> Result<Part, LogError> {
        loop {
            if self.is_ordered() {
                self.add_in_order()?;
            }
            if self.added == self.tasks.len() || self.sum.missing_lines() == 0 {
                break;
            }

            self.start_scans();
            let interval = if self.started.elapsed() < HEAD_START { HEAD_START } else { LOOKAHEAD_DOUBLING };
            match timeout(interval, self.running.next()).await {
                Ok(Some(outcome)) => self.finish(outcome)?,
                Ok(None) => {
                    let reason = "a slice of the query was left without a member".to_owned();
                    return Err(LogError::Unavailable { log: self.query.search.source.log(), reason });
                }
                Err(_elapsed) => {}
            }
        }

        for unused in self.tasks.iter().filter_map(|task| task.result.as_ref()?.as_ref().ok()) {
            self.sum.scanned += unused.scanned;
        }
        Ok(self.sum.finish())
    }

    fn is_ordered(&self) -> bool {
        self.query.read.direction().is_some()
    }

    /// Adds the results that are next, until the limit is reached.
    fn add_in_order(&mut self) -> Result<(), LogError> {
        while self.sum.missing_lines() > 0
            && let Some(task) = self.tasks.get_mut(self.added)
        {
            let result = match &task.step {
                Step::Cached(times, cached) => Some(Ok(self.query.restore(cached, *times))),
                Step::Scan(_) => task.result.take(),
            };
            match result {
                None => break,
                // The lines that did not fit may be beyond the limit.
                Some(Err(LogError::TooLarge { .. })) if task.limit.is_none() && self.added > 0 => {
                    task.limit = Some(self.sum.missing_lines());
                    task.is_pinned = true;
                    self.pinned.insert(self.added);
                }
                Some(result) => {
                    self.sum.add(result?)?;
                    self.added += 1;
                }
            }
        }
        Ok(())
    }

    /// Returns the number of the first task that may not start yet.
    fn horizon(&self) -> usize {
        if !self.is_ordered() {
            return self.tasks.len();
        }
        let prefilter = self.query.read.prefilter();
        let seeks_text = *prefilter != Prefilter::default();
        let waited = self.started.elapsed().saturating_sub(if seeks_text { Duration::ZERO } else { FIRST_SLICE_TIME });
        let doublings = (waited.as_millis() / LOOKAHEAD_DOUBLING.as_millis()).min(12) as u32;
        let lookahead = ((1 + self.added) << doublings).min(self.max_results());

        // No line is needed from beyond the results that reach the limit.
        let mut lines = 0;
        for (number, task) in self.tasks.iter().enumerate().skip(self.added).take(lookahead) {
            if let Some(Ok(part)) = &task.result {
                lines += part.lines.len();
            }
            if lines >= self.sum.missing_lines() {
                return number;
            }
        }
        self.added + lookahead
    }

    /// Returns the number of results that fit into the memory of the query.
    fn max_results(&self) -> usize {
        (self.query.read.max_bytes() / self.allowance).max(1)
    }

    fn start_scans(&mut self) {
        let horizon = self.horizon();
        let is_spread = self.started.elapsed() >= HEAD_START;
        let workers = if is_spread { self.workers.len() } else { 1 };

        while self.workers[LOCAL].running < self.per_member
            && self.running.len() < self.max_results()
            && let Some(task) = pop_before(&mut self.pinned, horizon)
        {
            self.start(task, LOCAL);
        }

        for slots in 1..=self.per_member {
            for worker in 0..workers {
                if self.workers[worker].is_used
                    && self.workers[worker].running < slots
                    && self.running.len() < self.max_results()
                    && let Some(task) = pop_before(&mut self.workers[worker].queue, horizon)
                {
                    self.start(task, worker);
                }
            }
        }

        let is_alone = !is_spread || self.workers.iter().all(|worker| !worker.is_used);
        for worker in 0..workers {
            let Worker { running, is_used, .. } = self.workers[worker];
            if running > 0 || !(is_used || worker == LOCAL) {
                continue;
            }

            let may_take = (is_used || is_alone) && self.running.len() < self.max_results();
            let waiting = if may_take || self.running.is_empty() { self.take_waiting(horizon) } else { None };
            if let Some(task) = waiting {
                self.start(task, worker);
            } else if let Some(task) = self.overdue() {
                self.query.slicer.metrics.retried.inc();
                self.start(task, worker);
            } else if is_used {
                break;
            }
        }
    }

    /// Takes the first task that waits for any member.
    fn take_waiting(&mut self, horizon: usize) -> Option<usize> {
        let queues = self.workers.iter_mut().map(|worker| &mut worker.queue).filter(|queue| !queue.is_empty());
        pop_before(queues.min_by_key(|queue| queue.first().copied())?, horizon)
    }

    /// Returns a task whose only scan takes too long.
    fn overdue(&self) -> Option<usize> {
        let limit = MIN_OVERDUE.max(self.longest_scan * OVERDUE_FACTOR);
        let is_overdue = |task: &Task| matches!(&task.attempts[..], [only] if only.started.elapsed() > limit);
        self.tasks.iter().position(|task| !task.is_pinned && is_overdue(task))
    }

    fn start(&mut self, task: usize, worker: usize) {
        let Step::Scan(job) = &self.tasks[task].step else { return };
        let read = self.query.read.within(self.allowance, self.tasks[task].limit);
        let max_bytes = read.max_bytes();
        let scan = match &self.workers[worker].member.scanner {
            Some(scanner) => {
                self.query.slicer.metrics.sent.inc();
                read.send(&**scanner, self.query.slice(job))
            }
            None => self.scan_here(task, read, Arc::clone(job)),
        };

        let (scan, abort) = abortable(scan);
        self.running.push(Box::pin(async move { Outcome { task, worker, result: scan.await.ok() } }));
        self.tasks[task].attempts.push(Attempt { worker, started: Instant::now(), max_bytes, abort });
        self.workers[worker].running += 1;
    }

    fn scan_here(&self, task: usize, read: Read, job: Arc<Job>) -> LogFuture<Part> {
        let query = Arc::clone(&self.query);
        query.slicer.metrics.local.inc();

        // The first slice of lines usually fills a screen, and waits for no slices of others.
        let is_urgent = self.is_ordered() && task == 0;
        let permits = Arc::clone(if is_urgent { &query.search.permits } else { &query.slicer.permits });
        let tenant = read.view().tenant().clone();
        let log = query.search.source.log();
        blocking(permits, tenant, log, move |cancel| query.scan(&read, &job, cancel))
    }

    fn finish(&mut self, Outcome { task: number, worker, result }: Outcome) -> Result<(), LogError> {
        self.workers[worker].running -= 1;
        let is_ordered = self.is_ordered();
        let serves_others = self.workers.len() > 1 && self.workers[LOCAL].is_used;
        let task = &mut self.tasks[number];
        let Some(result) = result else { return Ok(()) };
        let Some(position) = task.attempts.iter().position(|attempt| attempt.worker == worker) else { return Ok(()) };
        let attempt = task.attempts.remove(position);

        let all_memory = self.query.read.max_bytes();
        if matches!(result, Err(LogError::TooLarge { .. })) && attempt.max_bytes < all_memory {
            let needed = attempt.max_bytes.saturating_mul(ALLOWANCE_GROWTH);
            self.allowance = self.allowance.max(needed.min(all_memory));
            self.requeue(number, worker);
            return Ok(());
        }
        if worker != LOCAL && !result.as_ref().is_ok_and(|part| part.warnings.is_empty()) {
            self.retry(number, worker, result.err());
            return Ok(());
        }
        for other in task.attempts.drain(..) {
            other.abort.abort();
            if other.started < attempt.started && other.worker != LOCAL {
                self.workers[other.worker].is_used = false;
            }
        }
        self.longest_scan = self.longest_scan.max(attempt.started.elapsed());

        let bytes = result.as_ref().map_or(0, Part::memory);
        run_merge(bytes, || {
            if let (Step::Scan(job), Ok(part), None) = (&task.step, &result, task.limit) {
                self.query.fill(job, part);
                if worker == LOCAL && serves_others {
                    self.query.fill_for_others(job, part);
                }
            }
            if is_ordered {
                task.result = Some(result);
                return Ok(());
            }
            self.added += 1;
            self.sum.add(result?)
        })
    }

    /// Repeats a task that another member has answered with an error, or else with a warning.
    fn retry(&mut self, number: usize, worker: usize, error: Option<LogError>) {
        match error {
            Some(LogError::Unavailable { reason, .. }) => {
                tracing::debug!(
                    member = self.workers[worker].member.name,
                    reason,
                    "a query split is retried elsewhere"
                );
                self.workers[worker].is_used = false;
            }
            _ => self.tasks[number].is_pinned = true,
        }
        self.requeue(number, worker);
    }

    /// Makes a task wait for a member again, unless another scan of it still runs.
    fn requeue(&mut self, number: usize, worker: usize) {
        let task = &self.tasks[number];
        if task.attempts.is_empty() {
            self.query.slicer.metrics.retried.inc();
            let queue = if task.is_pinned { &mut self.pinned } else { &mut self.workers[worker].queue };
            queue.insert(number);
        }
    }
}

fn pop_before(queue: &mut BTreeSet<usize>, horizon: usize) -> Option<usize> {
    if *queue.first()? < horizon { queue.pop_first() } else { None }
}

/// Runs the merge of a result. If that is large, other threads take over the tasks of this one.
fn run_merge<T>(bytes: usize, merge: impl FnOnce() -> T) -> T {
    if bytes >= LARGE_RESULT_BYTES && Handle::current().runtime_flavor() == RuntimeFlavor::MultiThread {
        return tokio::task::block_in_place(merge);
    }
    merge()
}
