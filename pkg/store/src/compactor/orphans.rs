//! Deletion of orphans: objects of blocks that no manifest lists, because a process ended between
//! upload and commit.
//!
//! A block that is about to be listed looks the same, so only old objects are deleted. With shared
//! storage, ages are measured by the clock of the store, because the clocks of nodes may differ.
//!
//! One listing of a tenant is compared with the summaries of its days. Only days that differ are
//! examined.
//!
//! Invariants:
//! * A folder is listed before its manifest is read, so the manifest has all blocks added in
//!   between.
//! * Deleted objects have the name of a block, are older than [`Settings::orphan_grace`], and are
//!   neither listed nor in the list of removed blocks.
//! * A partition of that age is deleted unless the manifest names it.
//! * No block is deleted if the manifest is damaged or missing, so that it can be repaired.
//!
//! [`Settings::orphan_grace`]: super::Settings::orphan_grace

use std::collections::HashSet;

use futures_util::stream::{StreamExt, iter};
use tailwater_model::{TenantId, Timestamp};

use super::CompactionWorker;
use super::jobs::Job;
use super::round::{CONCURRENT_DAYS, Round};
use super::summary::Listing;
use crate::catalog::Day;
use crate::catalog::names::{self, BlockName};
use crate::{Error, ErrorKind};

impl CompactionWorker {
    /// Deletes the orphans of a tenant if
    /// [`Settings::orphan_interval`](super::Settings::orphan_interval) has passed. `listing` is one
    /// that this round has made.
    pub(super) async fn search_orphans(&self, tenant: &TenantId, round: &Round, listing: Option<Listing>) {
        let now = self.clock.now();
        let last = self.summaries.lock().get(tenant).and_then(|known| known.searched);
        if !self.leads() || last.is_some_and(|last| now.since(last) < self.settings.orphan_interval) {
            return;
        }
        let Some(_claim) = self.jobs.claim(tenant, Job::Orphans) else { return };
        let Some(store_now) = *round.store_now.get_or_init(|| self.store_now()).await else { return };
        let listing = match listing {
            Some(listing) => Ok(listing),
            None => self.list(tenant).await,
        };
        let Some(listing) = self.report(tenant, Job::Orphans, listing) else { return };
        let mut suspect = Vec::new();
        for (day, listed) in listing {
            let has_old = listed.oldest.is_some_and(|oldest| store_now.since(oldest) >= self.settings.orphan_grace);
            if has_old && self.with_summary(tenant, day, |known| known.ids) != Some(listed.ids) {
                suspect.push(day);
            }
        }
        let search = |day| Box::pin(self.delete_orphans_of_day(tenant, day, store_now));
        let mut searches = iter(suspect).map(search).buffer_unordered(CONCURRENT_DAYS);
        let mut is_complete = true;
        while let Some(result) = searches.next().await {
            // Other errors would only recur in the next round.
            is_complete &= !result.as_ref().is_err_and(|error| error.kind() == ErrorKind::Unavailable);
            self.report(tenant, Job::Orphans, result);
        }
        if is_complete {
            self.summaries.lock().entry(tenant.clone()).or_default().searched = Some(now);
        }
    }

    /// Returns the time by which the ages of objects are measured.
    async fn store_now(&self) -> Option<Timestamp> {
        if !self.catalog.is_shared() {
            return Some(self.clock.now());
        }
        let now = self.requests.run(|| self.catalog.objects().now()).await;
        now.inspect_err(|error| {
            self.metrics.failures.inc();
            tracing::warn!(%error, "the time of the store is unknown, so orphans are searched later");
        })
        .ok()
    }

    async fn delete_orphans_of_day(&self, tenant: &TenantId, day: Day, now: Timestamp) -> Result<(), Error> {
        let is_large = self.with_summary(tenant, day, |known| known.in_partitions > 0) == Some(true);
        let turn = if is_large { Some(self.large_search.lock().await) } else { None };
        let orphans = self.requests.run(|| self.find_orphans(tenant, day, now)).await?;
        drop(turn);

        self.delete_objects(orphans, |path, bytes| {
            if BlockName::parse(path).is_some() {
                self.metrics.orphans.inc();
                tracing::info!(path, bytes, "deleted a block that was never listed");
            }
        })
        .await
    }

    /// Returns the paths and sizes of the orphans of a day.
    async fn find_orphans(&self, tenant: &TenantId, day: Day, now: Timestamp) -> Result<Vec<(String, u64)>, Error> {
        let mut old = Vec::new();
        let mut blocks = 0_usize;
        let mut listing = self.catalog.objects().list(&names::day_folder(tenant, day));
        while let Some(listed) = listing.next().await {
            let listed = listed?;
            let name = BlockName::parse(&listed.path).filter(|name| name.tenant == *tenant && name.day == day);
            if now.since(listed.modified) < self.settings.orphan_grace {
                continue;
            }
            blocks += usize::from(name.is_some());
            if let Some(id) = name.map(|name| name.id).or_else(|| names::partition_id(tenant, day, &listed.path)) {
                old.push((id, listed));
            }
        }
        drop(listing);
        if old.is_empty() {
            return Ok(Vec::new());
        }

        let root = self.catalog.root_now(tenant, day).await?;
        if root.manifest.covered.is_empty() && blocks > 0 {
            tracing::error!(%tenant, %day, blocks, "there are blocks, but no manifest that lists any; they are left alone");
            return Ok(Vec::new());
        }

        let all = self.catalog.parts(tenant, day, root, &|_| true).await?;
        let mut known: HashSet<_> = all.root.partitions.iter().map(|partition| partition.id).collect();
        for part in &all.parts {
            known.extend(part.known_ids());
        }
        old.retain(|(id, _)| !known.contains(id));
        Ok(old.into_iter().map(|(_, listed)| (listed.path, listed.size)).collect())
    }
}
