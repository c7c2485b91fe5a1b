//! Execution of delete requests.
//!
//! A request is due when it can no longer be cancelled and all entries accepted before that time
//! are in blocks. Blocks with matching lines are rewritten without them; others stay unchanged. The
//! request is processed after all blocks listed for its time range were checked. Manifests are read
//! after the flush time, so they list all affected blocks. Queries exclude the lines until then,
//! and for some time afterwards.
//!
//! A damaged block delays the completion of a request, because its readable parts may still be
//! returned by queries.

use std::sync::Arc;

use tailwater_model::{TenantId, Timestamp};
use xxhash_rust::xxh3::xxh3_64;

use super::metrics::DropReason;
use super::rewrite::RewriteFilter;
use super::{BlockCheck, CompactionWorker, RoundBudget};
use crate::Error;
use crate::catalog::{BlockMeta, Day, Manifest};
use crate::deletes::{DeleteFilter, DeleteRequest, DeletedLines, Deletion};

impl CompactionWorker {
    /// Executes the requests of a tenant that are due.
    pub(super) async fn apply_deletes(
        &self,
        tenant: &TenantId,
        flushed_until: Timestamp,
        budget: &mut RoundBudget,
    ) -> Result<(), Error> {
        let now = self.clock.now();
        let requests = self.deletes.list(tenant).await?;
        let is_due = |request: &&DeleteRequest| {
            self.deletes.is_due(request, now) && flushed_until >= self.deletes.deadline(request)
        };
        // Invalid requests were logged when they were read.
        let due: Arc<[Deletion]> = requests.iter().filter(is_due).filter_map(|r| Deletion::new(r).ok()).collect();
        if due.is_empty() {
            return Ok(());
        }
        let ids: Vec<String> = due.iter().map(|deletion| deletion.id.clone()).collect();
        let fingerprint = xxh3_64(ids.join(",").as_bytes());
        // Held blocks are not rewritten. The requests wait until manifests have their lines.
        let mut complete = !self.catalog.holds(tenant).await?;
        // Days are read again, because another node may have added one.
        for day in &self.catalog.days_now(tenant).await?.0 {
            let range = day.range();
            if !due.iter().any(|deletion| deletion.overlaps(*range.start(), *range.end())) {
                continue;
            }
            let root = self.catalog.root_now(tenant, *day).await?;
            complete &= self.apply_deletes_to_list(tenant, &root.manifest, &due, fingerprint, budget).await?;

            for partition in &root.partitions {
                let is_clean =
                    self.cache.lock().checked.get(&(partition.id, BlockCheck::Deletes)) == Some(&fingerprint);
                if is_clean || !due.iter().any(|deletion| deletion.overlaps(partition.first, partition.max)) {
                    continue;
                }
                if budget.is_done() || self.should_stop() {
                    return Ok(());
                }
                let Some(content) = Box::pin(self.catalog.partition(tenant, *day, partition)).await? else {
                    complete = false;
                    continue;
                };

                complete &= self.apply_deletes_to_list(tenant, &content, &due, fingerprint, budget).await?;
                if !content.blocks.iter().any(|block| self.needs_check(block, &due, fingerprint)) {
                    // One entry stands for all, since the cache cannot hold a million.
                    let mut cache = self.cache.lock();
                    for block in &content.blocks {
                        cache.checked.remove(&(block.id, BlockCheck::Deletes));
                    }
                    cache.mark_checked(partition.id, BlockCheck::Deletes, fingerprint);
                }
            }
        }
        if complete {
            self.deletes.processed(tenant, &ids).await?;
            tracing::info!(%tenant, requests = ids.join(","), "delete requests are carried out");
        }
        Ok(())
    }

    fn needs_check(&self, block: &BlockMeta, due: &[Deletion], fingerprint: u64) -> bool {
        due.iter().any(|deletion| deletion.overlaps(block.min, block.max))
            && !self.is_checked(block, BlockCheck::Deletes, fingerprint)
    }

    /// Removes deleted lines from the blocks of a manifest or partition. Returns true if they are
    /// known to have none left.
    async fn apply_deletes_to_list(
        &self,
        tenant: &TenantId,
        list: &Manifest,
        due: &Arc<[Deletion]>,
        fingerprint: u64,
        budget: &mut RoundBudget,
    ) -> Result<bool, Error> {
        let detect_level = self.limits.limits(tenant).discover_log_levels;
        let mut complete = true;
        for block in &list.blocks {
            if !self.needs_check(block, due, fingerprint) {
                continue;
            }
            if budget.is_done() || self.should_stop() {
                return Ok(false);
            }
            let eraser = DeleteFilter::new(Arc::clone(due), detect_level);
            complete &=
                Box::pin(self.apply_deletes_to_block(tenant, block.day, block, eraser, fingerprint, budget)).await?;
        }
        Ok(complete)
    }

    /// Removes deleted lines from a block. Returns true if the block is known to have none left.
    async fn apply_deletes_to_block(
        &self,
        tenant: &TenantId,
        day: Day,
        block: &Arc<BlockMeta>,
        mut eraser: DeleteFilter,
        fingerprint: u64,
        budget: &mut RoundBudget,
    ) -> Result<bool, Error> {
        let mut is_affected = false;
        if !self.visit_runs(tenant, block, |run| is_affected |= eraser.start_run(run) != DeletedLines::None).await? {
            return Ok(false);
        }
        budget.opened = budget.opened.saturating_sub(1);
        if !is_affected {
            self.mark_checked(block, BlockCheck::Deletes, fingerprint);
            return Ok(true);
        }
        budget.charge(block);
        let filter = RewriteFilter { keeps: Box::new(|_| true), eraser: Some(eraser) };
        let Some(dropped) = self.replace(tenant, day, std::slice::from_ref(block), filter, true).await? else {
            return Ok(false);
        };
        if dropped.lines == 0 {
            self.mark_checked(block, BlockCheck::Deletes, fingerprint);
        }
        self.metrics.dropped(DropReason::DeletedLines, dropped.lines, dropped.bytes);
        Ok(true)
    }
}
