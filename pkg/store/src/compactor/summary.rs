//! Summaries that rounds keep of each day, and the listing of a tenant that it is compared with.
//!
//! Invariants:
//! * A summary with a [`DaySummary::tag`] is at least as new as the listing that had this tag.
//!   While listings have the same tag, the manifest is therefore unchanged.
//! * After the compactor has changed a manifest, or may have, the summary is new or absent. The
//!   size limit never counts blocks that the compactor has removed.
//!
//! Memory: about 350 bytes per day of the catalog. With a size limit, also 32 bytes per block,
//! or per partition if the day has some.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures_util::TryStreamExt;
use tailwater_model::{TenantId, Timestamp};
use ulid::Ulid;
use xxhash_rust::xxh3::xxh3_64;

use super::CompactionWorker;
use super::convert::Backlog;
use super::round::TenantSlots;
use crate::catalog::names::{self, BlockName};
use crate::catalog::{BlockMeta, Change, Committed, Day, DayParts, MAX_CACHED_MANIFEST_BYTES, Partition, Root, Seal};
use crate::{Error, ErrorKind};

/// Number of manifests that the catalog's cache is expected to keep, at about 100 blocks each.
const CACHED_DAYS: usize = MAX_CACHED_MANIFEST_BYTES / (32 << 10);

/// Number of objects that one request lists.
const LISTED_PER_REQUEST: usize = 1000;

/// Number of reads that cost as much as one request of a listing, at the prices of S3.
const READS_PER_LISTING: usize = 12;

/// Summary of a tenant.
#[derive(Default)]
pub(super) struct TenantSummary {
    pub(super) days: BTreeMap<Day, DaySummary>,
    /// Time of the last audit. `None` makes the next one due.
    pub(super) audited: Option<Timestamp>,
    /// The days whose next audit must read the footers, because no seal vouches for the manifest.
    pub(super) doubted: BTreeSet<Day>,
    /// A block of each day whose manifest has ceased to know it, until the next audit.
    pub(super) vanished: BTreeMap<Day, Arc<BlockMeta>>,
    /// True if the last visit found work for this process.
    pub(super) had_work: bool,
    pub(super) slots: Arc<TenantSlots>,
}

/// The manifest of a day, as it was last read.
pub(super) struct DaySummary {
    /// Hash of the manifest's tag in a listing.
    pub(super) tag: Option<u64>,
    /// Fingerprint of the rules under which these blocks need no work.
    pub(super) idle: Option<u64>,
    /// Size of the listed blocks in bytes.
    pub(super) bytes: u64,
    /// The listed and removed blocks, or the partitions.
    pub(super) ids: IdSet,
    /// Approximate number of blocks in partitions.
    pub(super) in_partitions: usize,
    /// The listed blocks, or the partitions by their keys; empty without a size limit.
    pub(super) blocks: Box<[BlockSize]>,
    /// The listed blocks that wait for their conversion; `None` until they have been surveyed.
    pub(super) backlog: Option<Backlog>,
    progress: Progress,
}

/// The state that later versions of a manifest keep, unless it was lost or put back.
struct Progress {
    /// The block that was listed last. It stays known for a while after its removal.
    last_block: Option<Arc<BlockMeta>>,
    /// Sum of the positions that the manifest covers.
    covered: u64,
    has_partitions: bool,
    /// A member of an earlier release erases the mark with its next change.
    is_marked: bool,
}

impl Progress {
    fn of(root: &Root) -> Self {
        let last_block = root.manifest.blocks.last().cloned();
        let covered = root.manifest.covered.values().fold(0_u64, |sum, seq| sum.saturating_add(seq.get()));
        Self {
            last_block,
            covered,
            has_partitions: !root.partitions.is_empty(),
            is_marked: root.seal == Seal::Incomplete,
        }
    }

    /// Returns false if `root` may not be a later version. That only costs an audit.
    fn continues_in(&self, root: &Root) -> bool {
        let next = Self::of(root);
        next.covered >= self.covered
            && next.has_partitions == self.has_partitions
            && (next.is_marked || !self.is_marked)
            && self.last_block.as_ref().is_none_or(|block| root.manifest.knows(block.id))
    }
}

impl DaySummary {
    /// Returns true if this is the summary of a manifest with the same blocks.
    pub(super) fn is_of(&self, root: &Root) -> bool {
        self.ids == IdSet::of(root)
    }
}

/// A block or partition, ordered by its latest timestamp.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct BlockSize {
    pub(super) max: i64,
    pub(super) id: Ulid,
    pub(super) bytes: u64,
}

/// Fingerprint of a set of blocks.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct IdSet {
    len: usize,
    sum: u64,
}

impl IdSet {
    /// Returns the set of the objects that a manifest names.
    fn of(root: &Root) -> Self {
        let partitions = root.partitions.iter().map(|partition| partition.id);
        root.manifest.known_ids().chain(partitions).fold(Self::default(), Self::with)
    }

    fn with(self, id: Ulid) -> Self {
        Self { len: self.len + 1, sum: self.sum.wrapping_add(xxh3_64(&id.to_bytes())) }
    }
}

/// The objects in the folder of a day.
#[derive(Default)]
pub(super) struct ListedDay {
    /// Hash of the manifest's tag.
    pub(super) tag: Option<u64>,
    pub(super) ids: IdSet,
}

pub(super) type Listing = BTreeMap<Day, ListedDay>;

impl CompactionWorker {
    /// Returns true if a listing of a tenant is cheaper than reading its manifests.
    pub(super) fn is_worth_listing(&self, tenant: &TenantId, days: usize, tenants: usize) -> bool {
        let is_cached = !self.catalog.is_shared() && days.saturating_mul(tenants) <= CACHED_DAYS;
        let summaries = self.summaries.lock();
        let blocks: usize = summaries
            .get(tenant)
            .map_or(0, |known| known.days.values().map(|day| day.ids.len + day.in_partitions).sum());
        !is_cached && days >= (1 + (days + blocks) / LISTED_PER_REQUEST) * READS_PER_LISTING
    }

    /// Lists all days of a tenant.
    pub(super) async fn list(&self, tenant: &TenantId) -> Result<Listing, Error> {
        let list = || async {
            let mut objects = self.catalog.objects().list(&names::tenant_folder(tenant));
            let mut listing = Listing::new();
            while let Some(object) = objects.try_next().await? {
                let Some(day) = object.path.split('/').nth(1).and_then(|day| day.parse().ok()) else { continue };
                let listed = listing.entry(day).or_default();
                let block = BlockName::parse(&object.path).map(|name| name.id);
                if let Some(id) = block.or_else(|| names::partition_id(tenant, day, &object.path)) {
                    listed.ids = listed.ids.with(id);
                } else if object.path == names::manifest_path(tenant, day) {
                    let (size, modified) = (object.size, object.modified.nanos());
                    let tag = object.tag.filter(|tag| !tag.trim_matches('"').is_empty());
                    listed.tag = tag.map(|tag| xxh3_64(format!("{tag} {size} {modified}").as_bytes()));
                }
            }
            Ok(listing)
        };
        self.requests.run(list).await
    }

    /// Calls `f` with the summary of a day, if there is one.
    pub(super) fn with_summary<T>(
        &self,
        tenant: &TenantId,
        day: Day,
        f: impl FnOnce(&mut DaySummary) -> T,
    ) -> Option<T> {
        self.summaries.lock().get_mut(tenant)?.days.get_mut(&day).map(f)
    }

    /// Reads the blocks of a day that this process owns.
    pub(super) async fn read_share(&self, tenant: &TenantId, day: Day) -> Result<DayParts, Error> {
        let root = self.read_root(tenant, day, None).await?;
        self.share_of(tenant, day, root).await
    }

    /// As [`Self::read_share`], for a manifest that was just read.
    pub(super) async fn share_of(&self, tenant: &TenantId, day: Day, root: Arc<Root>) -> Result<DayParts, Error> {
        let is_owned = |partition: &Partition| self.owns_partition(partition);
        let mut share = self.read_parts(tenant, day, root, &is_owned).await?;
        if share.root.partitions.is_empty() && !self.owns(tenant, day) {
            share.parts.clear();
        }
        Ok(share)
    }

    /// Reads the selected partitions of a day. A day without partitions is selected as a whole.
    pub(super) async fn read_parts(
        &self,
        tenant: &TenantId,
        day: Day,
        root: Arc<Root>,
        select: &(dyn Fn(&Partition) -> bool + Sync),
    ) -> Result<DayParts, Error> {
        if root.partitions.is_empty() {
            return Ok(DayParts { parts: vec![Arc::clone(&root.manifest)], root });
        }
        self.requests.run(|| self.catalog.parts(tenant, day, root, select)).await
    }

    /// Reads a manifest and summarises it. `tag` is from a listing that has ended.
    pub(super) async fn read_root(&self, tenant: &TenantId, day: Day, tag: Option<u64>) -> Result<Arc<Root>, Error> {
        let read = || async {
            // An operator may have repaired the manifest behind the cache of a single server.
            let is_marked = self.catalog.cached_root(tenant, day).is_some_and(|root| root.seal == Seal::Incomplete);
            if is_marked || (tag.is_some() && self.catalog.is_shared()) {
                self.catalog.root_now(tenant, day).await
            } else {
                self.catalog.root(tenant, day).await
            }
        };
        let manifest = self.requests.run(read).await;
        match &manifest {
            Ok(manifest) => self.summarise(tenant, day, manifest, tag),
            Err(error) if error.kind() == ErrorKind::Corrupt => self.forget(tenant, day),
            // The last known size stays the best estimate.
            Err(_) => {}
        }
        manifest
    }

    /// Changes a manifest, and renews its summary.
    pub(super) async fn commit(&self, tenant: &TenantId, day: Day, change: &Change) -> Result<Committed, Error> {
        let commit = || async {
            // Until the outcome is known, removed blocks must not count towards the size limit.
            if !change.remove.is_empty() {
                self.forget(tenant, day);
            }
            let committed = self.catalog.commit(tenant, day, change).await?;
            match self.catalog.root(tenant, day).await {
                Ok(manifest) => self.summarise(tenant, day, &manifest, None),
                Err(_) => self.forget(tenant, day),
            }
            Ok(committed)
        };
        self.requests.run(commit).await
    }

    fn summarise(&self, tenant: &TenantId, day: Day, root: &Root, tag: Option<u64>) {
        let manifest = &root.manifest;
        let listed = manifest.blocks.iter().map(|block| BlockSize { max: block.max, id: block.id, bytes: block.bytes });
        // One block with a late end must not keep a whole partition.
        let size = |partition: &Partition| BlockSize { max: partition.last, id: partition.id, bytes: partition.bytes };
        let listed = listed.chain(root.partitions.iter().filter(|partition| partition.blocks > 0).map(size));
        let in_partitions = root.partitions.iter().fold(0, |sum, partition| partition.weight.saturating_add(sum));
        let ids = IdSet::of(root);
        let bytes = listed.clone().fold(0_u64, |bytes, block| bytes.saturating_add(block.bytes));
        let blocks = if self.settings.max_bytes == 0 { Box::default() } else { listed.collect() };
        let mut summaries = self.summaries.lock();
        let TenantSummary { days, audited, doubted, vanished, .. } = summaries.entry(tenant.clone()).or_default();
        if let Some(known) = days.get(&day).filter(|known| !known.progress.continues_in(root)) {
            *audited = None;
            vanished.extend(known.progress.last_block.clone().map(|block| (day, block)));
        }
        if root.seal == Seal::Incomplete || (root.seal == Seal::Absent && !root.is_empty()) {
            doubted.insert(day);
        }

        let same = days.get(&day).filter(|known| known.ids == ids && manifest.removed.is_empty());
        let idle = same.and_then(|known| known.idle);
        let backlog = days.get(&day).filter(|known| known.ids == ids).and_then(|known| known.backlog);
        days.insert(
            day,
            DaySummary { tag, idle, bytes, ids, in_partitions, blocks, backlog, progress: Progress::of(root) },
        );
    }

    fn forget(&self, tenant: &TenantId, day: Day) {
        if let Some(known) = self.summaries.lock().get_mut(tenant) {
            known.days.remove(&day);
        }
    }
}
