//! Limit on the size of all blocks.
//!
//! Above the limit, blocks are removed in the order of their latest timestamp, regardless of the
//! tenant. Their objects are deleted after
//! [`Settings::delete_delay`](super::Settings::delete_delay); until then the storage can exceed the
//! limit. Dropped lines are logged and counted.
//!
//! The blocks are chosen from the summaries of the days, without a request. Those that cannot be
//! removed keep the storage above the limit, and days of unknown size do not count. No tenant thus
//! loses newer lines because of another one's failure.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use futures_util::future::FutureExt;
use futures_util::stream::{StreamExt, iter};
use tailwater_model::TenantId;
use ulid::Ulid;

use super::CompactionWorker;
use super::jobs::Job;
use super::metrics::DropReason;
use super::round::{CONCURRENT_DAYS, Work};
use crate::Error;
use crate::catalog::{Day, Partition};

/// Blocks and keys of partitions by tenant and day, each with the bytes that it must free.
type Chosen = BTreeMap<TenantId, BTreeMap<Day, HashMap<Ulid, u64>>>;

impl CompactionWorker {
    /// Updates the metric of stored bytes, and returns the work that enforces the limit.
    pub(super) fn enforce_size_limit(&self) -> Work<'_> {
        let work = Work::new();
        for (tenant, days) in self.choose_oldest() {
            let mut jobs = Vec::new();
            for (day, ids) in days {
                let Some(claim) = self.jobs.claim(&tenant, Job::Shrink(day)) else { continue };
                let tenant = tenant.clone();
                jobs.push(async move {
                    let (_claim, slots) = (claim, self.slots(&tenant));
                    let _slot = slots.removals.acquire().await;
                    self.report(&tenant, Job::Shrink(day), Box::pin(self.shrink(&tenant, day, &ids)).await);
                });
            }
            let shrink = move || iter(jobs).buffer_unordered(CONCURRENT_DAYS).collect::<()>();
            work.push(self.tenants.run(shrink).map(|()| false).boxed());
        }
        work
    }

    fn choose_oldest(&self) -> Chosen {
        let summaries = self.summaries.lock();
        let all_days = || summaries.iter().flat_map(|(tenant, known)| known.days.iter().map(move |day| (tenant, day)));
        let bytes = all_days().fold(0_u64, |bytes, (_, (_, known))| bytes.saturating_add(known.bytes));
        self.metrics.stored_bytes.set(i64::try_from(bytes).unwrap_or(i64::MAX));
        let mut over = bytes.saturating_sub(self.settings.max_bytes);
        let mut chosen = Chosen::new();
        if self.settings.max_bytes == 0 || over == 0 {
            return chosen;
        }
        let mut days: Vec<_> = all_days().collect();
        days.sort_unstable_by_key(|(_, (day, _))| **day);
        for of_day in days.chunk_by(|(_, (one, _)), (_, (other, _))| one == other) {
            let mut blocks = Vec::new();
            for (tenant, (day, known)) in of_day {
                blocks.extend(known.blocks.iter().map(|block| (block, *tenant, **day)));
            }
            blocks.sort_unstable();
            for (block, tenant, day) in blocks {
                chosen
                    .entry(tenant.clone())
                    .or_default()
                    .entry(day)
                    .or_default()
                    .insert(block.id, over.min(block.bytes));
                over = over.saturating_sub(block.bytes);
                if over == 0 {
                    return chosen;
                }
            }
        }
        chosen
    }

    /// Removes those of the blocks that are still listed, and the oldest blocks of the partitions.
    async fn shrink(&self, tenant: &TenantId, day: Day, ids: &HashMap<Ulid, u64>) -> Result<(), Error> {
        let root = self.read_root(tenant, day, None).await?;
        let mut blocks: Vec<_> =
            root.manifest.blocks.iter().filter(|block| ids.contains_key(&block.id)).cloned().collect();

        let is_chosen = |partition: &Partition| ids.contains_key(&partition.id);
        if root.partitions.iter().any(is_chosen) {
            let mut over: u64 = root.partitions.iter().filter_map(|partition| ids.get(&partition.id)).sum();
            let parts = self.read_parts(tenant, day, root, &is_chosen).await?;
            let mut oldest: Vec<_> = parts.blocks().collect();
            oldest.sort_by_key(|block| block.max);
            for block in oldest {
                if over == 0 {
                    break;
                }
                over = over.saturating_sub(block.bytes);
                blocks.push(Arc::clone(block));
            }
        }

        if !blocks.is_empty() && self.leads() && self.remove(tenant, day, &blocks, DropReason::Cap).await? {
            let lines: u64 = blocks.iter().map(|block| block.lines).sum();
            let bytes: u64 = blocks.iter().map(|block| block.bytes).sum();
            tracing::warn!(%tenant, %day, lines, bytes, "the storage is full: the oldest lines were dropped");
        }
        Ok(())
    }
}
