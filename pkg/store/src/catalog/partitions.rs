//! Reading of partitions, and deletion of those that were replaced.
//!
//! Invariants:
//! * A result consists of partitions that one version of the manifest names, so it has each line
//!   once. A reader that finds one deleted begins again with the current manifest.
//! * A partition is deleted early only by the process whose write is known to have replaced it. All
//!   others are left to the search for orphans.

use std::collections::{HashMap, HashSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::{StreamExt as _, TryStreamExt as _, iter};
use parking_lot::Mutex;
use tailwater_model::{LogId, Seq, TenantId};
use tokio::time::Instant;
use ulid::Ulid;

use super::manifest::DocumentKey;
use super::manifest_cache::ManifestSlot;
use super::{BlockMeta, Catalog, Day, Freshness, MAX_CONCURRENT_READS, Manifest, Partition, Root, names};
use crate::Error;
use crate::objects::Objects;

/// Time for which a replaced partition stays, so that readers seldom have to begin again.
const REPLACED_RETENTION: Duration = Duration::from_secs(60);

/// Maximum number of replaced partitions that wait for their deletion. Further ones are orphans.
const MAX_REPLACED: usize = 1 << 16;

/// Maximum number of versions of a manifest whose partitions one call tries to read.
const MAX_READ_ATTEMPTS: usize = 8;

/// The blocks that a search needs.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Wanted {
    /// First and last timestamp, both inclusive.
    pub(crate) times: (i64, i64),
    /// Set if only the batches of one log after a number are read. Other blocks may be missing.
    pub(crate) after: Option<(LogId, Seq)>,
}

/// Some or all blocks of a day at one moment.
#[derive(Debug)]
pub(crate) struct DayParts {
    pub(crate) root: Arc<Root>,
    /// Content of the selected partitions, or the manifest of a day that has none.
    pub(crate) parts: Vec<Arc<Manifest>>,
}

impl DayParts {
    /// The listed blocks.
    pub(crate) fn blocks(&self) -> impl Iterator<Item = &Arc<BlockMeta>> {
        self.parts.iter().flat_map(|part| &part.blocks)
    }

    /// Returns the parts as one manifest.
    pub(crate) fn joined(&self) -> Arc<Manifest> {
        if self.root.partitions.is_empty() && !self.parts.is_empty() {
            return Arc::clone(&self.root.manifest);
        }

        let mut joined = Manifest { covered: self.root.manifest.covered.clone(), ..Manifest::default() };
        for part in &self.parts {
            joined.append(part);
        }
        Arc::new(joined)
    }
}

/// Paths of replaced partitions, with the times of their replacement.
#[derive(Debug, Default)]
pub(super) struct Replaced(Mutex<VecDeque<(Instant, String)>>);

impl Replaced {
    /// Adds paths, and deletes the objects that have waited long enough in the background.
    pub(super) fn add(&self, paths: Vec<String>, objects: &Objects) {
        let now = Instant::now();
        let mut waiting = self.0.lock();
        let count = waiting.partition_point(|(at, _)| now.duration_since(*at) >= REPLACED_RETENTION);
        let due: Vec<_> = waiting.drain(..count).map(|(_, path)| path).collect();

        let room = MAX_REPLACED - waiting.len();
        waiting.extend(paths.into_iter().take(room).map(|path| (now, path)));
        if due.is_empty() {
            return;
        }

        let objects = objects.clone();
        tokio::spawn(async move {
            for path in due {
                if let Err(error) = objects.delete(&path).await {
                    tracing::debug!(%error, "replaced partitions will be deleted as orphans");
                    return;
                }
            }
        });
    }
}

impl Catalog {
    /// Reads a manifest that has at least what the catalog knows of these blocks, never from the
    /// cache.
    ///
    /// # Errors
    /// As [`Self::manifest_now`].
    pub async fn manifest_near(
        &self,
        tenant: &TenantId,
        day: Day,
        blocks: &[BlockMeta],
    ) -> Result<Arc<Manifest>, Error> {
        let is_near = |partition: &Partition| blocks.iter().any(|block| partition.overlaps(block.min, block.min));
        Ok(self.read_parts(tenant, day, Freshness::Now, &is_near).await?.joined())
    }

    pub(super) async fn read_parts(
        &self,
        tenant: &TenantId,
        day: Day,
        freshness: Freshness,
        select: &(dyn Fn(&Partition) -> bool + Sync),
    ) -> Result<DayParts, Error> {
        let root = self.read_root(tenant, day, freshness).await?;
        self.parts(tenant, day, root, select).await
    }

    /// Reads the partitions of a day that may have wanted blocks.
    pub(super) async fn read_wanted(
        &self,
        tenant: &TenantId,
        day: Day,
        freshness: Freshness,
        wanted: Wanted,
    ) -> Result<DayParts, Error> {
        let root = self.read_root(tenant, day, freshness).await?;
        let overlaps = |partition: &Partition| partition.overlaps(wanted.times.0, wanted.times.1);

        let mut earlier = HashSet::new();
        if let Some((log, after)) = wanted.after {
            let mut partitions: Vec<_> = root.partitions.iter().filter(|partition| overlaps(partition)).collect();
            if root.manifest.covered.get(&log).is_some_and(|covered| *covered > after) {
                Box::pin(self.keep_earlier(tenant, day, &mut partitions, log, after)).await;
            }
            earlier.extend(partitions.iter().map(|partition| partition.id));
        }

        self.parts(tenant, day, root, &|partition| overlaps(partition) && !earlier.contains(&partition.id)).await
    }

    /// Keeps the partitions that were written before a batch of a log after `after` was flushed.
    /// `covered` never falls, so a binary search over their revisions finds them.
    async fn keep_earlier(
        &self,
        tenant: &TenantId,
        day: Day,
        partitions: &mut Vec<&Partition>,
        log: LogId,
        after: Seq,
    ) {
        partitions.sort_unstable_by_key(|partition| partition.revision);
        let mut low = partitions.partition_point(|partition| partition.revision == 0);
        let mut high = partitions.len();
        let mut earlier = 0;

        while low < high {
            let middle = low.midpoint(high);
            // A partition that cannot be read proves nothing. The search for blocks reports it.
            let content = self.partition(tenant, day, partitions[middle]).await.ok().flatten();
            if content.is_some_and(|content| content.covered.get(&log).is_none_or(|covered| *covered <= after)) {
                low = middle + 1;
                earlier = low;
            } else {
                high = middle;
            }
        }
        partitions.truncate(earlier);
    }

    /// Returns the manifest of a day as it was last read or written, however long ago.
    pub(crate) fn cached_root(&self, tenant: &TenantId, day: Day) -> Option<Arc<Root>> {
        self.days.slot(&(tenant.clone(), day)).cached().map(|cached| cached.value)
    }

    /// Reads the selected partitions of `root`, or of a later version if some of them are deleted.
    pub(crate) async fn parts(
        &self,
        tenant: &TenantId,
        day: Day,
        mut root: Arc<Root>,
        select: &(dyn Fn(&Partition) -> bool + Sync),
    ) -> Result<DayParts, Error> {
        // With these kept, each attempt is shorter than the one before, however small the cache is.
        let mut read: HashMap<Ulid, Arc<Manifest>> = HashMap::new();

        for _ in 0..MAX_READ_ATTEMPTS {
            if root.partitions.is_empty() {
                return Ok(DayParts { parts: vec![Arc::clone(&root.manifest)], root });
            }

            let selected: Vec<_> = root.partitions.iter().filter(|partition| select(partition)).cloned().collect();
            let unread: Vec<_> =
                selected.iter().filter(|partition| !read.contains_key(&partition.id)).cloned().collect();
            let reads = iter(unread).map(|partition| async move {
                let content = Box::pin(self.partition(tenant, day, &partition)).await?;
                Ok::<_, Error>(content.map(|content| (partition.id, content)))
            });
            let found: Vec<_> = reads.buffer_unordered(MAX_CONCURRENT_READS).try_collect().await?;
            read.extend(found.into_iter().flatten());

            let parts: Option<Vec<_>> = selected.iter().map(|partition| read.get(&partition.id).cloned()).collect();
            if let Some(parts) = parts {
                return Ok(DayParts { root, parts });
            }
            root = Box::pin(self.root_now(tenant, day)).await?;
        }

        let what = self.objects.url_of(&names::manifest_path(tenant, day));
        Err(Error::unavailable(what, "its partitions are replaced faster than they are read"))
    }

    /// Reads a partition. Returns `None` if it was replaced and deleted.
    pub(crate) async fn partition(
        &self,
        tenant: &TenantId,
        day: Day,
        partition: &Partition,
    ) -> Result<Option<Arc<Manifest>>, Error> {
        let path = names::partition_path(tenant, day, partition.id);
        let key = DocumentKey { tenant: tenant.as_str(), day: Some(day) };
        let slot = self.partitions.slot(&path);
        let _guard = slot.lock.lock().await;
        if let Some(cached) = slot.cached() {
            return Ok(Some(cached.value));
        }

        // The slot keeps only content that is verified.
        let fetched = self.validate(slot.fetch(&self.objects, &path, key).await?, &path)?;
        let found = Partition::new(partition.id, partition.key, partition.revision, &fetched.value);
        if fetched.version.is_some() && found == *partition {
            self.partitions.set_weight(&path, fetched.value.memory());
            return Ok(Some(fetched.value));
        }
        slot.invalidate();
        if fetched.version.is_some() {
            return Err(Error::corrupt(self.objects.url_of(&path), "it differs from what its manifest says"));
        }

        // The caller may hold the lock of the manifest, so this reads beside it.
        let root_path = names::manifest_path(tenant, day);
        let root = ManifestSlot::<Root>::new().fetch(&self.objects, &root_path, key).await?;
        if self.validate(root, &root_path)?.value.names(partition.id) {
            return Err(Error::corrupt(self.objects.url_of(&path), "it is missing, although its manifest names it"));
        }
        Ok(None)
    }

    /// Writes a new partition.
    pub(super) async fn write_partition(
        &self,
        tenant: &TenantId,
        day: Day,
        id: Ulid,
        content: Manifest,
    ) -> Result<(), Error> {
        let path = names::partition_path(tenant, day, id);
        let key = DocumentKey { tenant: tenant.as_str(), day: Some(day) };
        let slot = self.partitions.slot(&path);
        let _guard = slot.lock.lock().await;

        let written = slot.replace(&self.objects, &path, key, content, None).await?.ok_or(Error::Conflict)?;
        self.partitions.set_weight(&path, written.value.memory());
        Ok(())
    }
}
