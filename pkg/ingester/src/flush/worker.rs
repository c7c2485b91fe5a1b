//! One flush: steps 1 to 5 of the protocol in [`super`].

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Instant;

use futures_util::future::try_join;
use futures_util::stream::{self, StreamExt as _};
use tailwater_model::{Clock, LogId, Seq, SeqRange, TenantId, Timestamp};
use tailwater_store::block::{BlockOptions, BuiltBlock};
use tailwater_store::block_version::{IngestLoad, WriteVersion};
use tailwater_store::catalog::{Advance, BlockMeta, Catalog, Change, Committed, HeldRange, names};
use tailwater_store::deletes::DeleteFilter;
use tailwater_store::removals::{LeftOut, record_unflushed_deletions};
use tailwater_store::{Error, ErrorKind, log_record};
use tokio::sync::Semaphore;

use super::build::BlockBuilder;
use super::deleted::{Deleted, FlushDeletes, GroupLines};
use super::metrics::FlushMetrics;
use super::pace::{Pace, Urgency};
use super::patience::{Patience, StoreProbe, Trouble};
use super::plan::{DayGroup, FlushPlan};
use super::witness::Witness;
use crate::batch::Batch;
use crate::log::ArrivalLog;

/// Maximum attempts to advance the log's position in a manifest. Only this process normally
/// advances it, so the second attempt succeeds unless responses are lost.
const MAX_COMMIT_ATTEMPTS: usize = 5;

/// Number of tenants and days that are flushed concurrently. Most of their time is spent waiting
/// for the object store, which has further request slots for queries. All blocks of a flush
/// together are smaller than its lines.
const MAX_CONCURRENT_GROUPS: usize = 128;

/// Completed step of a flush.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FlushStep {
    /// The range was read from the log and synced.
    RangeRead,
    /// A manifest's position of the log was read.
    CoverageRead,
    /// A block was uploaded.
    Uploaded,
    /// A manifest lists the blocks of its day.
    Committed,
    /// Manifests or the index of held blocks list all blocks.
    AllCommitted,
}

/// Function that tests run after each step. An error ends the flush like a crash at that step.
#[cfg(test)]
pub(super) type StepHook =
    Arc<dyn Fn(FlushStep) -> futures_util::future::BoxFuture<'static, Result<(), Error>> + Send + Sync + 'static>;

/// Executes flushes of one log.
pub(super) struct FlushWorker {
    pub(super) log: Arc<ArrivalLog>,
    pub(super) clock: Arc<dyn Clock>,
    pub(super) catalog: Arc<Catalog>,
    options: BlockOptions,
    metrics: FlushMetrics,
    cancel: Arc<AtomicBool>,
    /// Permit to build a block.
    build_permit: Arc<Semaphore>,
    probe: StoreProbe,
    pub(super) deletes: Option<FlushDeletes>,
    pub(super) pace: Pace,
    /// `None` for a replica.
    pub(super) witness: Option<Witness>,
    #[cfg(test)]
    pub(super) step_hook: Option<StepHook>,
}

/// Result of a flush.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct FlushSummary {
    /// New flush checkpoint.
    pub(super) through: Seq,
    /// Number of blocks added to the catalog.
    pub(super) blocks: u64,
    /// Number of lines in these blocks.
    pub(super) lines: u64,
    /// Number of streams in these blocks.
    pub(super) streams: u64,
    /// Number of tenants and days.
    pub(super) groups: u64,
    /// Number of those whose lines were held.
    pub(super) held: u64,
}

/// Place of a group's lines after a flush.
enum Placed {
    /// The manifest has them, with these new blocks.
    Listed(Vec<BlockMeta>),
    /// They are in held blocks, which the index must list.
    Held(HeldRange),
}

impl FlushWorker {
    pub(super) fn new(
        log: Arc<ArrivalLog>,
        clock: Arc<dyn Clock>,
        catalog: Arc<Catalog>,
        options: BlockOptions,
        metrics: FlushMetrics,
        cancel: Arc<AtomicBool>,
    ) -> Self {
        log.attach(&catalog);
        Self {
            probe: StoreProbe::new(catalog.objects().clone(), Arc::clone(&log)),
            log,
            clock,
            catalog,
            options,
            metrics,
            cancel,
            build_permit: Arc::new(Semaphore::new(1)),
            deletes: None,
            witness: None,
            pace: Pace::new(WriteVersion::new(options.version), IngestLoad::default()),
            #[cfg(test)]
            step_hook: None,
        }
    }

    /// Flushes the batches after the flush checkpoint, at most up to `through`, until their lines
    /// have about `max_bytes`.
    ///
    /// # Errors
    /// The first error that does not concern a single tenant and day. The flush must then be
    /// repeated.
    pub(super) async fn flush_once(
        &self,
        through: Seq,
        max_bytes: u64,
        urgency: Urgency,
    ) -> Result<FlushSummary, Error> {
        let range = SeqRange::new(self.log.flushed_through(), through);
        // Read after the checkpoint, so it lists all held lines up to there.
        self.catalog.held_now().await?;
        if let Some(witness) = &self.witness {
            return Box::pin(witness.flush(self, through, max_bytes, urgency)).await;
        }

        let summary = Box::pin(self.write_range(self.log.id(), range, max_bytes, urgency)).await?;
        self.record_flush(self.log.id(), summary.through).await?;
        self.set_flushed(summary.through).await?;
        Ok(summary)
    }

    /// Raises the flush checkpoint in the store's record of the log `id`.
    pub(super) async fn record_flush(&self, id: LogId, through: Seq) -> Result<(), Error> {
        Box::pin(log_record::advance(self.catalog.objects(), id, self.log.date_batches(through))).await
    }

    /// Advances the flush checkpoint.
    pub(super) async fn set_flushed(&self, through: Seq) -> Result<(), Error> {
        let log = Arc::clone(&self.log);
        blocking("remembering what is in blocks", move || {
            log.set_flushed(through);
            Ok(())
        })
        .await
    }

    /// Executes steps 1 to 4 for the beginning of a range, with the positions of the log `id`.
    pub(super) async fn write_range(
        &self,
        id: LogId,
        SeqRange { after, through }: SeqRange,
        max_bytes: u64,
        urgency: Urgency,
    ) -> Result<FlushSummary, Error> {
        let log = Arc::clone(&self.log);
        let pace = self.pace.clone();
        let (plan, load, _pinned) = blocking("fetching lines from the WAL", move || {
            let pinned = log.pin_reads();
            let (mut batches, through) = log.read_batches(after, through, max_bytes)?;
            if id != log.id() {
                batches = batches.iter().filter_map(|batch| batch.to_retry()).map(Arc::new).collect();
            }
            if let Some(last) = batches.last() {
                log.sync(last.seq)?;
            }
            let plan = FlushPlan::new(batches, through);
            let load = pace.load_of(&plan);
            Ok((plan, load, pinned))
        })
        .await?;
        if self.log.has_unflushed_loss() {
            Box::pin(self.log.record_losses(&self.catalog)).await?;
        }
        self.after_step(FlushStep::RangeRead).await?;
        let choice = self.pace.begin(load, urgency);
        let options = BlockOptions { version: choice.version, ..self.options };
        let through = plan.through;
        let mut summary = FlushSummary { through, groups: plan.groups.len() as u64, ..FlushSummary::default() };
        let mut held = Vec::new();
        let lines = |group| GroupLines { log: id, batches: Arc::clone(&plan.batches), group: Arc::new(group) };
        let groups = stream::iter(plan.groups).map(|group| self.flush_group(lines(group), through, options));
        let mut flushed = groups.buffer_unordered(MAX_CONCURRENT_GROUPS);
        // The first error cancels the other groups.
        while let Some(placed) = flushed.next().await.transpose()? {
            match placed {
                Placed::Listed(blocks) => {
                    summary.blocks += blocks.len() as u64;
                    summary.streams += blocks.iter().map(|block| block.streams).sum::<u64>();
                    summary.lines += blocks.iter().map(|block| block.lines).sum::<u64>();
                }
                Placed::Held(range) => held.push(range),
            }
        }
        drop(flushed);
        self.pace.finish(&choice);
        if choice.defers_conversion {
            self.metrics.deferred.inc();
        }
        if !held.is_empty() {
            summary.held = held.len() as u64;
            self.catalog.hold(held).await?;
        }
        self.after_step(FlushStep::AllCommitted).await?;
        Ok(summary)
    }

    /// Executes steps 2 to 4 for a tenant and day, or holds its lines.
    async fn flush_group(&self, mut lines: GroupLines, through: Seq, options: BlockOptions) -> Result<Placed, Error> {
        if let Some(witness) = &self.witness {
            lines = Box::pin(witness.without_removed(self, lines)).await?;
        }

        let held = self.catalog.known_held().unwrap_or_default();
        let last_held = held.last_of(&lines.group.tenant, lines.group.day, lines.log);
        let mut done = last_held.map_or(Seq::BEGINNING, |range| range.last);
        let reason = match last_held.filter(|range| range.is_waiting()) {
            Some(range) => range.reason.clone(),
            None => match self.commit_group(&mut lines, through, options, &mut done).await {
                Ok(blocks) => return Ok(Placed::Listed(blocks)),
                Err(Trouble::Group(error)) => error.to_string(),
                Err(Trouble::Flush(error)) => return Err(error),
            },
        };
        let GroupLines { log, batches, group } = &lines;
        let mut builder = BlockBuilder::new(*log, batches, group, options, done, &self.cancel);
        let mut blocks = Vec::new();
        while let Some((rest, BuiltBlock { parts, summary })) = self.build(builder).await? {
            builder = rest;
            let block = BlockMeta::new(group.day, &summary, 0, self.creation_time(batches));
            Box::pin(self.catalog.objects().put(&names::held_block_path(block.id), parts)).await?;
            blocks.push(block);
            self.after_step(FlushStep::Uploaded).await?;
        }
        let accepted = |seq| {
            let batch = batches.get(batches.partition_point(|batch| batch.seq < seq));
            batch.map_or(Timestamp::MIN, |batch| batch.accepted_at)
        };
        Ok(HeldRange::new(&group.tenant, blocks, reason, accepted).map_or(Placed::Listed(Vec::new()), Placed::Held))
    }

    /// Adds the lines of a group to its manifest, and returns the new blocks. `done` is the last
    /// batch whose lines are known to be in blocks; it is updated from the manifest. Removes
    /// deleted lines from `lines`.
    async fn commit_group(
        &self,
        lines: &mut GroupLines,
        through: Seq,
        options: BlockOptions,
        done: &mut Seq,
    ) -> Result<Vec<BlockMeta>, Trouble> {
        let group = &Arc::clone(&lines.group);
        let (log, tenant, day) = (lines.log, &group.tenant, group.day);
        let (mut patience, manifest) =
            (self.probe.patience(&self.catalog, tenant), || names::manifest_path(tenant, day));
        let reads = try_join(self.catalog.covered(tenant, day, log), self.delete_filter(tenant));
        let (mut covered, filter) = patience.wait(manifest, reads).await?;
        if covered > self.log.head() && !self.log.is_replica() {
            // The release of held lines trusts only the blocks of a manifest.
            let reason = format!("it covers WAL {log} beyond its end");
            return Err(Trouble::Group(Error::Corrupt { what: self.catalog.objects().url_of(&manifest()), reason }));
        }
        if let Some(filter) = filter {
            let all = lines.clone();
            let removal = blocking("removing deleted lines", move || Ok(all.without_deleted(filter)));
            if let Some(Deleted { rest, batches, by }) = removal.await.map_err(Trouble::Flush)? {
                let accepted_until = self.creation_time(&lines.batches);
                let record = record_unflushed_deletions(self.catalog.objects(), tenant, &by, batches, accepted_until);
                patience.wait(manifest, Box::pin(record)).await?;
                *lines = rest;
            }
        }
        self.after_step(FlushStep::CoverageRead).await.map_err(Trouble::Flush)?;
        for _ in 0..MAX_COMMIT_ATTEMPTS {
            *done = covered.max(*done);
            if group.last <= *done {
                return Ok(Vec::new());
            }
            let blocks = self.upload(lines, *done, options, &mut patience).await?;
            let advance = Some(Advance { log, expected: covered, to: through });
            let change = Change { add: blocks, covered: advance, ..Change::default() };
            match patience.wait(manifest, self.catalog.commit(tenant, day, &change)).await? {
                Committed::Done => {
                    change.add.iter().for_each(|block| self.metrics.count_block(block));
                    self.after_step(FlushStep::Committed).await.map_err(Trouble::Flush)?;
                    return Ok(change.add);
                }
                Committed::Stale(actual) => {
                    patience.wait(manifest, self.delete_unlisted(group, &change.add)).await?;
                    covered = actual;
                }
                // Only changes that remove blocks have this result.
                Committed::Gone(_) => break,
            }
        }
        let what = self.catalog.objects().url_of(&manifest());
        Err(Trouble::Group(Error::Unavailable { what, reason: Error::Conflict.to_string() }))
    }

    /// Records the lines that a repeated flush leaves out of a group. A fault that concerns only
    /// this tenant must not stop the flushes of the others, so it is only logged.
    pub(super) async fn record_left_out(&self, lines: &GroupLines, left_out: &LeftOut) -> Result<(), Error> {
        let tenant = &lines.group.tenant;
        let record = left_out.record(self.catalog.objects(), tenant, self.creation_time(&lines.batches));
        let mut patience = self.probe.patience(&self.catalog, tenant);
        match patience.wait(|| names::removals_path(tenant), Box::pin(record)).await {
            Ok(()) => Ok(()),
            Err(Trouble::Group(error)) => {
                tracing::warn!(%tenant, %error, "removed lines cannot be recorded, so tails may not learn the cause");
                Ok(())
            }
            Err(Trouble::Flush(error)) => Err(error),
        }
    }

    /// Returns the filter of a tenant's deleted lines, if it has any.
    async fn delete_filter(&self, tenant: &TenantId) -> Result<Option<DeleteFilter>, Error> {
        let Some(deletes) = &self.deletes else { return Ok(None) };
        match deletes.filter(tenant).await {
            // Waiting would not help, and would hold the tenant's lines without end.
            Err(error) if error.kind() == ErrorKind::Corrupt => {
                tracing::error!(%tenant, %error, "lines are flushed without applying the tenant's delete requests");
                Ok(None)
            }
            result => result,
        }
    }

    /// See [`BlockMeta::created`].
    fn creation_time(&self, batches: &[Arc<Batch>]) -> Timestamp {
        batches.iter().map(|batch| batch.accepted_at).fold(self.clock.now(), Timestamp::max)
    }

    /// Builds the blocks of a group and uploads them to its folder, one after the other.
    async fn upload(
        &self,
        GroupLines { log, batches, group }: &GroupLines,
        covered: Seq,
        options: BlockOptions,
        patience: &mut Patience<'_>,
    ) -> Result<Vec<BlockMeta>, Trouble> {
        let mut builder = BlockBuilder::new(*log, batches, group, options, covered, &self.cancel);
        let mut blocks = Vec::new();
        while let Some((rest, BuiltBlock { parts, summary })) = self.build(builder).await.map_err(Trouble::Flush)? {
            builder = rest;
            let block = BlockMeta::new(group.day, &summary, 0, self.creation_time(batches));
            let path = block.path(&group.tenant);
            patience.allow_upload(block.bytes);
            patience.wait(|| path.clone(), self.catalog.objects().put(&path, parts)).await?;
            blocks.push(block);
            self.after_step(FlushStep::Uploaded).await.map_err(Trouble::Flush)?;
        }
        Ok(blocks)
    }

    /// Builds the next block, and returns it with the builder of the rest.
    async fn build(&self, mut builder: BlockBuilder) -> Result<Option<(BlockBuilder, BuiltBlock)>, Error> {
        if builder.is_done() {
            return Ok(None);
        }
        // One block is built at a time: the other cores are for pushes and searches.
        let permit = Arc::clone(&self.build_permit).acquire_owned().await;
        let pace = self.pace.clone();
        blocking("building a block", move || {
            let started = Instant::now();
            let built = builder.next_block();
            pace.add_build_time(started.elapsed());
            drop(permit);
            Ok(built?.map(|built| (builder, built)))
        })
        .await
    }

    /// Deletes uploaded blocks whose commit lost against another change. Keeps blocks that the
    /// manifest lists or has listed: the response to an earlier commit may have been lost.
    async fn delete_unlisted(&self, group: &DayGroup, blocks: &[BlockMeta]) -> Result<(), Error> {
        let manifest = self.catalog.manifest_near(&group.tenant, group.day, blocks).await?;
        for block in blocks {
            if manifest.knows(block.id) {
                continue;
            }
            let path = block.path(&group.tenant);
            if let Err(error) = self.catalog.objects().delete(&path).await {
                tracing::warn!(path, %error, "cannot delete an unused block; the compactor will delete it later");
            }
        }
        Ok(())
    }

    #[cfg(test)]
    async fn after_step(&self, step: FlushStep) -> Result<(), Error> {
        match &self.step_hook {
            Some(hook) => hook(step).await,
            None => Ok(()),
        }
    }

    #[cfg(not(test))]
    #[expect(clippy::unused_async, reason = "the variant for tests awaits a hook")]
    async fn after_step(&self, _step: FlushStep) -> Result<(), Error> {
        Ok(())
    }
}

/// Runs blocking work on a thread for it, in the current span.
pub(crate) async fn blocking<T: Send + 'static>(
    what: &'static str,
    work: impl FnOnce() -> Result<T, Error> + Send + 'static,
) -> Result<T, Error> {
    let span = tracing::Span::current();
    match tokio::task::spawn_blocking(move || span.in_scope(work)).await {
        Ok(result) => result,
        Err(error) => Err(Error::Io { what: what.into(), source: std::io::Error::other(error) }),
    }
}
