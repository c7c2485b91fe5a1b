//! Limit on the size of all blocks.
//!
//! Above the limit, blocks are removed in the order of their latest timestamp, regardless of the
//! tenant. Their objects are deleted after
//! [`Settings::delete_delay`](super::Settings::delete_delay); until then the storage can exceed the
//! limit. Dropped lines are logged and counted. A large block is [cut](super::cut) instead, so the
//! excess never costs more than a further tenth of the limit.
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
use super::cut::newest_to_remove;
use super::jobs::Job;
use super::metrics::DropReason;
use super::remove::Outgoing;
use super::round::{CONCURRENT_DAYS, Work};
use super::summary::BlockSize;
use crate::Error;
use crate::catalog::{Day, Partition};
use crate::removals::Removal;

/// Blocks and keys of partitions by tenant and day, each with the bytes that it must free.
type Chosen = BTreeMap<TenantId, BTreeMap<Day, HashMap<Ulid, u64>>>;

/// The blocks that the limit takes.
#[derive(Default)]
struct Choice {
    chosen: Chosen,
    /// The large blocks in the day at which the choice ends.
    large: Vec<(TenantId, Day, Ulid)>,
}

impl CompactionWorker {
    /// Returns the work that finds the layers of the blocks that the limit may have to cut.
    pub(super) fn measure_large_blocks(&self) -> Work<'_> {
        let mut large = self.choose_oldest().large;
        let layers = &mut self.cache.lock().layers;
        layers.retain(|measured, _| large.iter().any(|(_, _, id)| id == measured));
        large.retain(|(_, _, id)| !layers.contains_key(id));

        let work = Work::new();
        for (tenant, day, id) in large {
            let Some(claim) = self.jobs.claim(&tenant, Job::Measure(id)) else { continue };
            work.push(
                async move {
                    let _claim = claim;
                    self.report(&tenant, Job::Measure(id), self.measure(&tenant, day, id).await);
                    false
                }
                .boxed(),
            );
        }
        work
    }

    /// Updates the metric of stored bytes, and returns the work that enforces the limit.
    pub(super) fn enforce_size_limit(&self) -> Work<'_> {
        let work = Work::new();
        for (tenant, days) in self.choose_oldest().chosen {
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

    fn choose_oldest(&self) -> Choice {
        let layers = self.cache.lock().layers.clone();
        let summaries = self.summaries.lock();
        let all_days = || summaries.iter().flat_map(|(tenant, known)| known.days.iter().map(move |day| (tenant, day)));
        let bytes = all_days().fold(0_u64, |bytes, (_, (_, known))| bytes.saturating_add(known.bytes));
        self.metrics.stored_bytes.set(i64::try_from(bytes).unwrap_or(i64::MAX));
        let mut over = bytes.saturating_sub(self.settings.max_bytes);
        let mut choice = Choice::default();
        if self.settings.max_bytes == 0 || over == 0 {
            return choice;
        }
        let mut days: Vec<_> = all_days().collect();
        days.sort_unstable_by_key(|(_, (day, _))| **day);
        for of_day in days.chunk_by(|(_, (one, _)), (_, (other, _))| one == other) {
            let is_last = of_day.iter().fold(0_u64, |bytes, (_, (_, known))| bytes.saturating_add(known.bytes)) > over;
            let mut units = Vec::new();
            let mut is_measured = true;
            for (tenant, (day, known)) in of_day {
                for block in &known.blocks {
                    let mut of_block = &[][..];
                    if is_last && known.in_partitions == 0 && self.is_large(block.bytes) {
                        choice.large.push((TenantId::clone(tenant), **day, block.id));
                        is_measured &= layers.contains_key(&block.id);
                        of_block = layers.get(&block.id).map_or(of_block, |layers| layers);
                    }
                    let parts = of_block.iter().map(|layer| BlockSize {
                        max: layer.newest.timestamp,
                        bytes: layer.bytes,
                        ..*block
                    });
                    let whole = of_block.is_empty().then_some(*block);
                    units.extend(parts.chain(whole).map(|unit| (unit, *tenant, **day)));
                }
            }
            // Until then, the oldest lines of the day are unknown.
            if !is_measured {
                break;
            }

            units.sort_unstable();
            for (unit, tenant, day) in units {
                let of_day = choice.chosen.entry(tenant.clone()).or_default().entry(day).or_default();
                *of_day.entry(unit.id).or_default() += over.min(unit.bytes);
                over = over.saturating_sub(unit.bytes);
                if over == 0 {
                    return choice;
                }
            }
        }
        choice
    }

    /// Removes those of the blocks that are still listed, and the oldest blocks of the partitions.
    async fn shrink(&self, tenant: &TenantId, day: Day, ids: &HashMap<Ulid, u64>) -> Result<(), Error> {
        let root = self.read_root(tenant, day, None).await?;
        let mut blocks = Vec::new();
        let mut cuts = Vec::new();
        for block in &root.manifest.blocks {
            let Some(bytes) = ids.get(&block.id) else { continue };
            match self.cache.lock().layers.get(&block.id).map(|layers| newest_to_remove(layers, *bytes)) {
                Some(Some(newest)) => cuts.push((Arc::clone(block), newest)),
                // A later round has dropped its layers, and has chosen anew.
                None if self.is_large(block.bytes) && *bytes < block.bytes => {}
                Some(None) | None => blocks.push(Arc::clone(block)),
            }
        }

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

        // Whole blocks go first, because a cut needs room on the disk.
        if let Some(end) = blocks.iter().map(|block| block.max).max()
            && self.leads()
        {
            let removal = Removal::by_size_limit(end);
            self.remove(tenant, day, Outgoing { blocks: &blocks, rest: None, removal, reason: DropReason::Cap })
                .await?;
        }
        for (block, newest) in cuts {
            self.cut(tenant, &block, newest).await?;
        }
        Ok(())
    }
}
