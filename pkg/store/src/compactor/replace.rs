//! Replacement of blocks by rewritten ones.

use std::sync::Arc;

use tailwater_model::TenantId;

use super::index::Succession;
use super::remove::latest_creation;
use super::rewrite::{Dropped, Rewrite, RewriteFilter, RewriteOptions};
use super::{CompactionWorker, SMALL_REWRITE_BYTES};
use crate::block::{BlockOptions, BuiltBlock, SequentialReader};
use crate::catalog::{BlockMeta, Change, Committed, Day};
use crate::derived::TenantDay;
use crate::entries::Run;
use crate::removals::Removal;
use crate::{Error, ErrorKind};

impl CompactionWorker {
    /// Rewrites blocks and replaces them in the catalog. With the `reasons` for a filter, they stay
    /// if no line is dropped. Returns the dropped lines, or `None` if a block is damaged or was
    /// removed meanwhile, or if the round must end.
    ///
    /// # Errors
    /// The object store is unavailable.
    pub(super) async fn replace(
        &self,
        tenant: &TenantId,
        day: Day,
        blocks: &[Arc<BlockMeta>],
        filter: RewriteFilter,
        reasons: &[Removal],
    ) -> Result<Option<Dropped>, Error> {
        let bytes = self.total_entry_bytes(tenant, blocks).await?;
        let pool = if bytes <= SMALL_REWRITE_BYTES { &self.small_rewrites } else { &self.large_rewrites };
        let mut succession = self.indexer.begin_succession(blocks, bytes);
        let dropped = pool.run(|| self.replace_now(tenant, day, blocks, filter, reasons, &mut succession)).await?;

        if let Some(dropped) = dropped.filter(|dropped| dropped.lines == dropped.repeated) {
            let day = TenantDay { tenant: tenant.clone(), day };
            Box::pin(self.inherit_derived(day, succession, dropped.repeated)).await;
        }
        Ok(dropped)
    }

    async fn replace_now(
        &self,
        tenant: &TenantId,
        day: Day,
        blocks: &[Arc<BlockMeta>],
        filter: RewriteFilter,
        reasons: &[Removal],
        succession: &mut Succession<'_>,
    ) -> Result<Option<Dropped>, Error> {
        // The wait for a slot may have been long.
        if self.should_stop() {
            return Ok(None);
        }
        let mut inputs = Vec::with_capacity(blocks.len());
        for block in blocks {
            match self.open(tenant, block).await? {
                Some(input) => inputs.push(input),
                None => return Ok(None),
            }
        }
        let block = BlockOptions { version: self.rewrite_version(blocks.len()), ..self.settings.block };
        let options = RewriteOptions { block, block_bytes: self.settings.block_bytes };
        let rewrite = Rewrite::new(inputs, filter, options, Arc::clone(&self.stop));
        let only_if_dropped = !reasons.is_empty();
        let mut written = Vec::new();
        let finished = match self.write(tenant, day, blocks, rewrite, only_if_dropped, &mut written).await {
            Ok(finished) => finished,
            Err(error) => {
                self.delete_written(tenant, day, &written).await;
                return Err(error);
            }
        };
        let Some(finished) = finished else {
            self.delete_written(tenant, day, &written).await;
            return Ok(None);
        };
        let dropped = finished.dropped();
        let kept_stripes = finished.kept_stripes();
        // It holds the memory of its inputs.
        drop(finished);

        if only_if_dropped && dropped.lines == 0 {
            self.delete_written(tenant, day, &written).await;
            return Ok(Some(dropped));
        }
        if dropped.lines > dropped.repeated
            && let Err(error) = Box::pin(self.record_removal(tenant, blocks, reasons)).await
        {
            self.delete_written(tenant, day, &written).await;
            return Err(error);
        }
        succession.set_outputs(&written, kept_stripes);
        let change = Change { add: written, ..Change::removing(blocks, self.clock.now().nanos()) };
        // After an error the change may have been committed, so the objects are kept. Otherwise
        // they are orphans.
        match self.commit(tenant, day, &change).await? {
            Committed::Done => {
                self.metrics.written_blocks.inc_by(change.add.len() as u64);

                Ok(Some(dropped))
            }
            Committed::Gone(_) | Committed::Stale(_) => {
                self.delete_written(tenant, day, &change.add).await;
                Ok(None)
            }
        }
    }

    /// Opens a block. Returns `None` if it is damaged.
    ///
    /// # Errors
    /// The object store is unavailable.
    pub(super) async fn open(&self, tenant: &TenantId, block: &BlockMeta) -> Result<Option<SequentialReader>, Error> {
        let path = block.path(tenant);
        match self.requests.run(|| SequentialReader::open(self.catalog.objects(), &path)).await {
            Ok(input) => Ok(Some(input)),
            Err(error) if is_damage(&error) => {
                self.mark_damaged(tenant, block, &error);
                Ok(None)
            }
            Err(error) => Err(error),
        }
    }

    /// Calls `visit` with the sizes of the streams in a block. Returns false if it is damaged.
    ///
    /// # Errors
    /// The object store is unavailable.
    pub(super) async fn visit_runs(
        &self,
        tenant: &TenantId,
        block: &BlockMeta,
        visit: impl FnMut(&Run),
    ) -> Result<bool, Error> {
        let Some(input) = self.open(tenant, block).await? else { return Ok(false) };
        match self.requests.run(|| input.visit_runs(visit)).await {
            Ok(()) => Ok(true),
            Err(error) if is_damage(&error) => {
                self.mark_damaged(tenant, block, &error);
                Ok(false)
            }
            Err(error) => Err(error),
        }
    }

    /// Writes and uploads the rewritten blocks. With `only_if_dropped`, nothing is uploaded if no
    /// line is dropped. Returns the finished rewrite, or `None` if a block is damaged.
    async fn write(
        &self,
        tenant: &TenantId,
        day: Day,
        blocks: &[Arc<BlockMeta>],
        mut rewrite: Rewrite,
        only_if_dropped: bool,
        written: &mut Vec<BlockMeta>,
    ) -> Result<Option<Rewrite>, Error> {
        let level = blocks.iter().map(|block| block.level).max().unwrap_or(0);
        let level = if blocks.len() > 1 { level.saturating_add(1) } else { level };
        // One block is kept in memory until it is known whether an upload is needed.
        let mut pending: Option<BuiltBlock> = None;
        loop {
            let built;
            let encode_next = move || {
                let built = rewrite.next_block();
                (rewrite, built)
            };
            let result = tokio::task::spawn_blocking(encode_next).await;
            let failed = |error| Error::Io { what: "rewriting blocks".into(), source: std::io::Error::other(error) };
            (rewrite, built) = result.map_err(failed)?;
            let next = match built {
                Ok(next) => next,
                Err(error) if is_damage(&error) => {
                    let Some(block) = rewrite.unreadable().and_then(|number| blocks.get(number)) else {
                        return Err(error);
                    };
                    self.mark_damaged(tenant, block, &error);
                    return Ok(None);
                }
                Err(error) => return Err(error),
            };
            let is_last = next.is_none();
            if is_last && only_if_dropped && written.is_empty() && rewrite.dropped().lines == 0 {
                return Ok(Some(rewrite));
            }
            if let Some(BuiltBlock { parts, summary }) = std::mem::replace(&mut pending, next) {
                let block = BlockMeta::new(day, &summary, level, latest_creation(blocks).max(self.clock.now()));
                self.catalog.objects().put(&block.path(tenant), parts).await?;
                written.push(block);
            }
            if is_last {
                return Ok(Some(rewrite));
            }
        }
    }

    /// Deletes the objects of blocks that were not committed. Blocks in the manifest are kept,
    /// because a commit whose response was lost may have succeeded.
    async fn delete_written(&self, tenant: &TenantId, day: Day, blocks: &[BlockMeta]) {
        if blocks.is_empty() {
            return;
        }
        let manifest = match self.catalog.manifest_near(tenant, day, blocks).await {
            Ok(manifest) => manifest,
            Err(error) => {
                tracing::debug!(%tenant, %day, %error, "blocks that are not needed will be deleted as orphans");
                return;
            }
        };
        for block in blocks.iter().filter(|block| !manifest.knows(block.id)) {
            let path = block.path(tenant);
            if let Err(error) = self.catalog.objects().delete(&path).await {
                tracing::warn!(path, %error, "a block that is not needed could not be deleted; it will be as an orphan");
            }
        }
    }
}

/// Returns true if the block is damaged or missing, which a retry cannot fix.
pub(super) fn is_damage(error: &Error) -> bool {
    matches!(error.kind(), ErrorKind::Corrupt | ErrorKind::NotFound)
}
