//! Compactor: background maintenance of blocks.
//!
//! A round processes each day of each tenant in this order:
//!
//! * **Removed blocks** are deleted after [`Settings::delete_delay`], because running queries may
//!   still read them. The manifest lists them until then, so the delay survives a restart.
//! * **Retention** removes blocks without retained streams, and rewrites others if that frees
//!   enough (see [`apply_retention`]). It requires [`Settings::retention`].
//! * **Compaction** merges small blocks (see [`compaction`]).
//! * **Delete requests** that can no longer be cancelled are executed (see [`delete`]).
//!
//! Afterwards, the oldest blocks of all tenants are removed while their size exceeds
//! [`Settings::max_bytes`] (see [`size_limit`]). At [`Settings::orphan_interval`], objects that no
//! manifest lists are deleted (see [`orphans`]).
//!
//! In a cluster every node has a compactor, and only the one on the maintenance leader works (see
//! [`Compactor::with_leader_check`]). Two leaders at the same time are harmless: only one of them
//! replaces or removes a given block, and the other repeats its work.
//!
//! Invariants:
//! * A manifest changes atomically from the old to the new blocks, so queries see each line exactly
//!   once. If another node removed one of the old blocks first, nothing changes, and the new blocks
//!   are deleted.
//! * Objects are deleted only if no manifest lists them or has listed them within the delay.
//! * Damaged blocks stay unchanged, are logged once, and do not block other work.
//! * Memory: see [`rewrite`]. A round opens at most [`MAX_OPENED_BLOCKS`] blocks and rewrites about
//!   [`MAX_REWRITTEN_BYTES`] of lines. The next round follows soon and continues.
//! * After a crash at any point, uploaded blocks that were not listed are orphans. All other
//!   operations are either complete or have no effect.

mod apply_retention;
mod compaction;
mod delete;
mod input;
mod metrics;
mod orphans;
mod replace;
mod retention;
mod rewrite;
mod size_limit;
#[cfg(test)]
mod tests;

use std::collections::HashMap;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use prometheus_client::registry::Registry;
use tailwater_model::{Clock, DeletionMode, TenantId, TenantLimits, Timestamp};
use tokio::sync::Notify;
use tokio::task::JoinHandle;
use ulid::Ulid;

use self::compaction::MergeCandidate;
use self::metrics::{CompactorMetrics, DropReason};
use self::rewrite::RewriteFilter;
use crate::block::BlockOptions;
use crate::catalog::{BlockMeta, Catalog, Change, Committed, Day};
use crate::deletes::Deletes;
use crate::{Error, ErrorKind};

pub use self::retention::{Retention, StreamRule};

/// Maximum number of blocks opened per round.
const MAX_OPENED_BLOCKS: u64 = 2000;

/// Approximate maximum size of lines rewritten per round, in bytes.
const MAX_REWRITTEN_BYTES: u64 = 8 << 30;

/// Delay before a round that continues the previous one.
const CONTINUE_INTERVAL: Duration = Duration::from_secs(5);

/// Time after the end of a day during which many late lines are expected.
const LATE_ENTRY_GRACE: Duration = Duration::from_secs(2 * 3600);

/// Maximum number of blocks in each table of [`WorkerCache`].
const MAX_CACHED_BLOCKS: usize = 1 << 16;

/// Configuration of the compactor.
#[derive(Clone, Debug)]
pub struct Settings {
    /// Time between rounds.
    pub interval: Duration,
    /// Time until the object of a removed block is deleted. It must exceed the duration of the
    /// longest query.
    pub delete_delay: Duration,
    /// Minimum age of deleted orphans. It must exceed the duration of the longest upload.
    pub orphan_grace: Duration,
    /// Time between searches for orphans.
    pub orphan_interval: Duration,
    /// Maximum size of all blocks in bytes; 0 for no limit.
    pub max_bytes: u64,
    /// Applies retention periods and delete requests.
    pub retention: bool,
    /// Merges small blocks.
    pub compaction: bool,
    /// Maximum size of the lines in a merged block, in bytes.
    pub block_bytes: u64,
    /// Options for written blocks.
    pub block: BlockOptions,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            interval: Duration::from_secs(60),
            delete_delay: Duration::from_secs(15 * 60),
            orphan_grace: Duration::from_secs(24 * 3600),
            orphan_interval: Duration::from_secs(6 * 3600),
            max_bytes: 0,
            retention: false,
            compaction: true,
            block_bytes: 1 << 30,
            block: BlockOptions::default(),
        }
    }
}

/// Function that returns a time before which all accepted entries are in blocks.
///
/// In a cluster, this is the minimum over all logs that may still add entries to blocks. An
/// unreachable log counts with its last known time, or with [`Timestamp::MIN`]. If a log were
/// ignored, deleted lines could reach blocks after their delete request was processed.
pub type FlushedUntil = Arc<dyn Fn() -> Timestamp + Send + Sync>;

/// Function that returns true on the maintenance leader.
pub type IsLeader = Arc<dyn Fn() -> bool + Send + Sync>;

/// Compactor of all blocks in a catalog. Dropping it stops the background task.
pub struct Compactor {
    worker: Arc<CompactionWorker>,
    task: Mutex<Option<JoinHandle<()>>>,
}

/// State of the background task.
pub(super) struct CompactionWorker {
    catalog: Arc<Catalog>,
    deletes: Arc<Deletes>,
    limits: Arc<dyn TenantLimits>,
    flushed_until: FlushedUntil,
    is_leader: IsLeader,
    settings: Settings,
    clock: Arc<dyn Clock>,
    metrics: CompactorMetrics,
    wake: Notify,
    stop: Arc<AtomicBool>,
    cache: Mutex<WorkerCache>,
}

/// Results of earlier rounds. Losing them only causes repeated work.
#[derive(Default)]
struct WorkerCache {
    /// Blocks without work to do, with a fingerprint of the periods or delete requests they were
    /// checked for.
    checked: HashMap<(Ulid, BlockCheck), u64>,
    /// Damaged blocks.
    damaged: HashMap<Ulid, ()>,
    /// First tenant that the last round did not process.
    resume: Option<TenantId>,
    /// Time of the last search for orphans.
    orphans: Option<Timestamp>,
    /// Time at which each removed block was first seen, by the local clock. The time in the
    /// manifest may be from another node's clock.
    removed: HashMap<Ulid, Timestamp>,
}

/// Purpose for which a block was checked.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum BlockCheck {
    Retention,
    Deletes,
}

/// Remaining work of a round.
struct RoundBudget {
    opened: u64,
    bytes: u64,
}

impl RoundBudget {
    fn is_done(&self) -> bool {
        self.opened == 0 || self.bytes == 0
    }

    /// Subtracts the cost of rewriting a block.
    fn charge(&mut self, block: &BlockMeta) {
        self.opened = self.opened.saturating_sub(1);
        self.bytes = self.bytes.saturating_sub(block.raw_bytes);
    }
}

impl Compactor {
    /// Creates a compactor that is not started. `flushed_until` is called before delete requests
    /// are executed.
    #[must_use]
    pub fn new(
        catalog: Arc<Catalog>,
        deletes: Arc<Deletes>,
        limits: Arc<dyn TenantLimits>,
        flushed_until: FlushedUntil,
        settings: Settings,
        clock: Arc<dyn Clock>,
    ) -> Self {
        Self::with_leader_check(catalog, deletes, limits, flushed_until, Arc::new(|| true), settings, clock)
    }

    /// Same as [`Compactor::new`], but rounds do nothing unless `is_leader` returns true.
    #[must_use]
    pub fn with_leader_check(
        catalog: Arc<Catalog>,
        deletes: Arc<Deletes>,
        limits: Arc<dyn TenantLimits>,
        flushed_until: FlushedUntil,
        is_leader: IsLeader,
        settings: Settings,
        clock: Arc<dyn Clock>,
    ) -> Self {
        let worker = CompactionWorker {
            catalog,
            deletes,
            limits,
            flushed_until,
            is_leader,
            settings,
            clock,
            metrics: CompactorMetrics::default(),
            wake: Notify::new(),
            stop: Arc::new(AtomicBool::new(false)),
            cache: Mutex::default(),
        };
        Self { worker: Arc::new(worker), task: Mutex::new(None) }
    }

    /// Starts the background task, unless it is running. Requires a tokio runtime.
    pub fn start(&self) {
        let mut task = self.task.lock();
        if task.is_none() {
            *task = Some(tokio::spawn(Arc::clone(&self.worker).run()));
        }
    }

    /// Runs one round. Returns true if work is left for another round.
    ///
    /// # Errors
    /// The object store is unavailable. Completed steps are kept.
    pub async fn round(&self) -> Result<bool, Error> {
        self.worker.round().await
    }

    /// Stops the background task after its current step.
    pub async fn stop(&self) {
        self.worker.stop();
        let task = self.task.lock().take();
        if let Some(task) = task {
            // The task has ended, even if it panicked.
            let _ = task.await;
        }
    }

    /// Registers the metrics of the compactor.
    pub fn register_metrics(&self, registry: &mut Registry) {
        self.worker.metrics.register(registry);
    }
}

impl Drop for Compactor {
    fn drop(&mut self) {
        self.worker.stop();
    }
}

impl fmt::Debug for Compactor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Compactor").field("settings", &self.worker.settings).finish_non_exhaustive()
    }
}

impl CompactionWorker {
    fn stop(&self) {
        self.stop.store(true, Ordering::Release);
        self.wake.notify_one();
    }

    fn is_stopped(&self) -> bool {
        self.stop.load(Ordering::Acquire)
    }

    /// Returns true if the current round must end.
    fn should_stop(&self) -> bool {
        self.is_stopped() || !(self.is_leader)()
    }

    async fn run(self: Arc<Self>) {
        let mut pause = CONTINUE_INTERVAL;
        while !self.is_stopped() {
            tokio::select! {
                () = self.wake.notified() => continue,
                () = tokio::time::sleep(pause) => {}
            }
            let round = tokio::select! {
                round = self.round() => round,
                () = self.wake.notified() => continue,
            };
            pause = match round {
                Ok(true) => CONTINUE_INTERVAL.min(self.settings.interval),
                Ok(false) => self.settings.interval,
                Err(error) => {
                    self.metrics.failures.inc();
                    tracing::warn!(%error, "housekeeping failed, going on later");
                    self.settings.interval
                }
            };
        }
    }

    async fn round(&self) -> Result<bool, Error> {
        if !(self.is_leader)() {
            return Ok(false);
        }
        let mut budget = RoundBudget { opened: MAX_OPENED_BLOCKS, bytes: MAX_REWRITTEN_BYTES };
        let mut tenants = self.catalog.tenants().await?;
        tenants.sort();
        // Continues with the tenant at which the last round ended.
        let resume = self.cache.lock().resume.take();
        let begin = resume.map_or(0, |resume| tenants.partition_point(|tenant| *tenant < resume));
        tenants.rotate_left(begin);
        for tenant in &tenants {
            if budget.is_done() {
                self.cache.lock().resume = Some(tenant.clone());
                break;
            }
            match self.tenant(tenant, &mut budget).await {
                Ok(()) => {}
                Err(error) if error.kind() == ErrorKind::Unavailable => return Err(error),
                Err(error) => self.log_failure(tenant, &error),
            }
        }
        if !(self.is_leader)() {
            return Ok(false);
        }
        self.enforce_size_limit(&tenants).await?;
        self.delete_orphans(&tenants).await?;
        self.metrics.rounds.inc();
        Ok(budget.is_done())
    }

    async fn tenant(&self, tenant: &TenantId, budget: &mut RoundBudget) -> Result<(), Error> {
        // Read before the manifests, which therefore list all entries accepted until then.
        let flushed_until = (self.flushed_until)();
        let retention = self.tenant_retention(tenant);
        let days = self.catalog.days(tenant).await?;
        for day in &days.0 {
            let done = self.day(tenant, *day, retention.as_ref(), budget).await;
            match done {
                Ok(()) => {}
                Err(error) if error.kind() == ErrorKind::Unavailable => return Err(error),
                Err(error) => self.log_failure(tenant, &error),
            }
            if budget.is_done() || self.should_stop() {
                return Ok(());
            }
        }
        let may_erase = self.limits.limits(tenant).deletion_mode == DeletionMode::FilterAndDelete;
        if self.settings.retention && may_erase {
            self.apply_deletes(tenant, flushed_until, budget).await
        } else {
            Ok(())
        }
    }

    async fn day(
        &self,
        tenant: &TenantId,
        day: Day,
        retention: Option<&Retention>,
        budget: &mut RoundBudget,
    ) -> Result<(), Error> {
        self.purge(tenant, day).await?;
        if let Some(retention) = retention {
            self.apply_retention(tenant, day, retention, budget).await?;
        }
        if self.settings.compaction {
            while !budget.is_done() && self.compact(tenant, day, budget).await? {}
        }
        Ok(())
    }

    /// Returns the retention of a tenant, or `None` if nothing expires.
    fn tenant_retention(&self, tenant: &TenantId) -> Option<Retention> {
        if !self.settings.retention {
            return None;
        }
        match Retention::new(&self.limits.limits(tenant)) {
            Ok(retention) => Some(retention),
            Err(error) => {
                // Keeping lines too long is better than deleting them too early.
                tracing::error!(%tenant, %error, "the retention of a tenant cannot be understood, nothing is expired");
                None
            }
        }
    }

    /// Deletes the objects of blocks that were removed long enough ago.
    async fn purge(&self, tenant: &TenantId, day: Day) -> Result<(), Error> {
        let manifest = self.catalog.manifest(tenant, day).await?;
        let now = self.clock.now();
        let is_old = |at: Timestamp| now.since(at) >= self.settings.delete_delay;
        let due = manifest.removed.iter().filter(|block| {
            let seen = self.seen(block.id, now);
            is_old(Timestamp(block.at)) && is_old(seen)
        });
        let mut purged = Vec::new();
        for block in due {
            self.catalog.objects().delete(&block.path(tenant, day)).await?;
            purged.push(block.id);
        }
        if purged.is_empty() {
            return Ok(());
        }
        self.cache.lock().removed.retain(|id, _| !purged.contains(id));
        self.metrics.deleted_blocks.inc_by(purged.len() as u64);
        match self.catalog.commit(tenant, day, &Change { purge: purged, ..Change::default() }).await? {
            Committed::Done => Ok(()),
            // This change has no precondition.
            Committed::Stale(_) | Committed::Gone(_) => Err(Error::Conflict),
        }
    }

    /// Returns the time at which a removed block was first seen. In a cluster the manifest has the
    /// time of another node's clock, so the delay must have passed on the local clock as well.
    fn seen(&self, id: Ulid, now: Timestamp) -> Timestamp {
        if !self.catalog.is_shared() {
            return Timestamp::MIN;
        }
        let mut cache = self.cache.lock();
        if cache.removed.len() >= MAX_CACHED_BLOCKS {
            cache.removed.retain(|_, at| now.since(*at) <= self.settings.delete_delay);
        }
        if cache.removed.len() >= MAX_CACHED_BLOCKS {
            return now;
        }
        *cache.removed.entry(id).or_insert(now)
    }

    /// Merges some blocks of a day. Returns true if more may be merged.
    async fn compact(&self, tenant: &TenantId, day: Day, budget: &mut RoundBudget) -> Result<bool, Error> {
        let manifest = self.catalog.manifest(tenant, day).await?;
        let candidates = {
            let cache = self.cache.lock();
            let sound = manifest.blocks.iter().enumerate().filter(|(_, b)| !cache.damaged.contains_key(&b.id));
            sound.map(|(number, b)| MergeCandidate { number, bytes: b.raw_bytes, min: b.min }).collect()
        };
        let over = self.clock.now() > Timestamp(*day.range().end()).saturating_add(LATE_ENTRY_GRACE);
        let Some(chosen) = compaction::choose(candidates, self.settings.block_bytes, over) else { return Ok(false) };
        let blocks: Vec<_> = chosen.iter().filter_map(|number| manifest.blocks.get(*number).cloned()).collect();
        for block in &blocks {
            budget.charge(block);
        }
        let merged = self.replace(tenant, day, &blocks, RewriteFilter::nothing(), false).await?;
        if let Some(dropped) = merged {
            self.metrics.merged_blocks.inc_by(blocks.len() as u64);
            self.metrics.dropped(DropReason::Repeated, dropped.lines, dropped.bytes);
        }
        Ok(merged.is_some())
    }

    /// Removes blocks from the catalog. Returns false if another node removed one of them first.
    async fn remove(
        &self,
        tenant: &TenantId,
        day: Day,
        blocks: &[Arc<BlockMeta>],
        reason: DropReason,
    ) -> Result<bool, Error> {
        if blocks.is_empty() {
            return Ok(true);
        }
        let remove = blocks.iter().map(|block| block.id).collect();
        let change = Change { remove, removed_at: self.clock.now().nanos(), ..Change::default() };
        if self.catalog.commit(tenant, day, &change).await? != Committed::Done {
            return Ok(false);
        }
        let sum = |of: fn(&BlockMeta) -> u64| blocks.iter().map(|block| of(block)).sum();
        self.metrics.dropped(reason, sum(|b| b.lines), sum(|b| b.raw_bytes));
        Ok(true)
    }

    /// Returns true if the block was already checked with the same fingerprint.
    fn is_checked(&self, block: &BlockMeta, check: BlockCheck, fingerprint: u64) -> bool {
        self.cache.lock().checked.get(&(block.id, check)) == Some(&fingerprint)
    }

    fn mark_checked(&self, block: &BlockMeta, check: BlockCheck, fingerprint: u64) {
        let mut cache = self.cache.lock();
        if cache.checked.len() >= MAX_CACHED_BLOCKS {
            cache.checked.clear();
        }
        cache.checked.insert((block.id, check), fingerprint);
    }

    /// Logs and counts a damaged block once.
    fn mark_damaged(&self, tenant: &TenantId, block: &BlockMeta, error: &Error) {
        let mut cache = self.cache.lock();
        if cache.damaged.len() >= MAX_CACHED_BLOCKS {
            cache.damaged.clear();
        }
        if cache.damaged.insert(block.id, ()).is_none() {
            self.metrics.damaged_blocks.inc_by(u64::from(!error.is_unknown_format()));
            let (path, lines) = (block.path(tenant), block.lines);
            tracing::error!(path, lines, %error, "a block cannot be read; housekeeping leaves it alone");
        }
    }

    fn log_failure(&self, tenant: &TenantId, error: &Error) {
        self.metrics.failures.inc();
        tracing::warn!(%tenant, %error, "housekeeping of a tenant failed, going on with others");
    }
}

fn stopped() -> Error {
    Error::Unavailable { what: "housekeeping".into(), reason: "it is stopped".into() }
}
