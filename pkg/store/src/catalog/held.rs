//! Held blocks: flushed lines that the manifest of their tenant and day could not take.
//!
//! They are stored below `.held/`, outside of every tenant's folder, and `.held/index.json` lists
//! them. Queries read them like other blocks. [`super::release`] moves them to their manifests.
//!
//! Invariants:
//! * The ranges of one tenant, day and log are in log order and do not overlap.
//! * While a range is not released, flushes hold all later lines of its tenant, day and log too.
//!   Therefore `covered` in the manifest tells a reader which held lines the manifest has already.
//! * A released range stays listed for some time. A reader that finds any range of its tenant uses
//!   only manifests that it has read after the index, so it never misses a moved block.

use std::collections::{BTreeMap, HashMap};
use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use serde::{Deserialize, Serialize};
use tailwater_model::format::format_count;
use tailwater_model::{LogId, Seq, TenantId, Timestamp};
use ulid::Ulid;

use super::manifest::{self, Document, DocumentError, DocumentKey, text};
use super::{BlockMeta, Catalog, Day, FoundBlocks, Freshness, MAX_ATTEMPTS, Manifest, RACE_BACKOFF, VERSION, names};
use crate::Error;

/// Identity of the index, which belongs to no tenant.
pub(super) const INDEX_KEY: DocumentKey<'static> = DocumentKey { tenant: "", day: None };

/// The held lines of one tenant and day from a range of one log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct HeldRange {
    /// Unique ID.
    #[serde(with = "text")]
    pub id: Ulid,
    /// Tenant of the lines.
    #[serde(with = "text")]
    pub tenant: TenantId,
    /// Day of the lines.
    pub day: Day,
    /// ID of the log.
    #[serde(with = "text")]
    pub log: LogId,
    /// First batch with lines in the blocks.
    pub first: Seq,
    /// Last batch with lines in the blocks.
    pub last: Seq,
    /// Acceptance time of the first batch, in nanoseconds.
    pub accepted: i64,
    /// Error that kept the lines from their manifest.
    pub reason: String,
    /// Blocks, stored at [`names::held_block_path`].
    pub blocks: Vec<BlockMeta>,
    /// Time since which the manifest has the lines, in nanoseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub released: Option<i64>,
}

impl HeldRange {
    /// Describes blocks of one log. `accepted` returns the acceptance time of a batch. Returns
    /// `None` without blocks.
    #[must_use]
    pub fn new(
        tenant: &TenantId,
        blocks: Vec<BlockMeta>,
        reason: String,
        accepted: impl FnOnce(Seq) -> Timestamp,
    ) -> Option<Self> {
        let batches = || blocks.iter().flat_map(|block| &block.logs);
        let (first, last) = (batches().map(|of| of.first).min()?, batches().map(|of| of.last).max()?);
        let (log, day, accepted) = (batches().next()?.log, blocks.first()?.day, accepted(first).nanos());
        let (id, tenant) = (Ulid::generate(), tenant.clone());
        Some(Self { id, tenant, day, log, first, last, accepted, reason, blocks, released: None })
    }

    /// Returns true until the manifest is known to have the lines.
    #[must_use]
    pub fn is_waiting(&self) -> bool {
        self.released.is_none()
    }
}

/// Size of ranges that are not released.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HeldSize {
    /// Number of ranges.
    pub ranges: usize,
    /// Size of their blocks in bytes.
    pub bytes: u64,
}

/// The waiting lines of one tenant and day.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HeldDay {
    /// Tenant of the lines.
    #[serde(with = "text")]
    pub tenant: TenantId,
    /// Day of the lines.
    pub day: Day,
    /// Number of lines.
    pub lines: u64,
    /// Error that kept the first of them from their manifest.
    pub reason: String,
}

impl HeldDay {
    /// The text of [`fmt::Display`] without the command that lists the blocks.
    #[must_use]
    pub fn summary(&self) -> String {
        self.describe("")
    }

    fn describe(&self, advice: &str) -> String {
        let Self { tenant, day, lines, reason } = self;
        format!(
            "tenant {tenant}, {day}: {} held until the manifest takes them. They are stored and readable{advice}. \
             First cause: {reason}",
            format_count(*lines, "line")
        )
    }
}

impl fmt::Display for HeldDay {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.describe(&format!(
            "; with the server's --storage-url or --config, `tailwater storage ls --blocks {}` lists them below .held/",
            self.tenant
        )))
    }
}

/// Content of the index of held blocks.
#[derive(Debug, Default)]
pub struct Held {
    /// Ranges of each tenant in the order of their addition, and the size of the waiting ones.
    tenants: BTreeMap<TenantId, (Vec<Arc<HeldRange>>, HeldSize)>,
    /// First waiting range of each log.
    logs: HashMap<LogId, Arc<HeldRange>>,
    size: HeldSize,
}

impl Held {
    pub(super) fn new(ranges: impl IntoIterator<Item = Arc<HeldRange>>) -> Self {
        let mut held = Self::default();
        for range in ranges {
            let (of_tenant, size) = held.tenants.entry(range.tenant.clone()).or_default();
            if range.is_waiting() {
                for size in [size, &mut held.size] {
                    size.ranges += 1;
                    size.bytes = range.blocks.iter().fold(size.bytes, |sum, block| sum.saturating_add(block.bytes));
                }
                if held.logs.get(&range.log).is_none_or(|first| range.first < first.first) {
                    held.logs.insert(range.log, Arc::clone(&range));
                }
            }
            of_tenant.push(range);
        }
        held
    }

    /// All ranges, including released ones.
    pub fn ranges(&self) -> impl Iterator<Item = &Arc<HeldRange>> {
        self.tenants.values().flat_map(|(ranges, _)| ranges)
    }

    /// Ranges of a tenant, including released ones.
    #[must_use]
    pub fn of_tenant(&self, tenant: &TenantId) -> &[Arc<HeldRange>] {
        self.tenants.get(tenant).map_or(&[], |(ranges, _)| ranges)
    }

    /// Last range of a tenant, day and log, released or not.
    #[must_use]
    pub fn last_of(&self, tenant: &TenantId, day: Day, log: LogId) -> Option<&Arc<HeldRange>> {
        self.of_tenant(tenant).iter().rfind(|range| range.day == day && range.log == log)
    }

    /// The blocks that wait for the manifest of a day.
    pub(crate) fn waiting_blocks(&self, tenant: &TenantId, day: Day) -> impl Iterator<Item = &BlockMeta> {
        let ranges = self.of_tenant(tenant).iter().filter(move |range| range.is_waiting() && range.day == day);
        ranges.flat_map(|range| &range.blocks)
    }

    /// Waiting range with the earliest batch of a log.
    #[must_use]
    pub fn first_of_log(&self, log: LogId) -> Option<&Arc<HeldRange>> {
        self.logs.get(&log)
    }

    /// The waiting lines by tenant and day.
    #[must_use]
    pub fn days(&self) -> Vec<HeldDay> {
        let mut days = BTreeMap::new();
        for range in self.ranges().filter(|range| range.is_waiting()) {
            let HeldRange { tenant, day, reason, blocks, .. } = &**range;
            let new = || HeldDay { tenant: tenant.clone(), day: *day, lines: 0, reason: reason.clone() };
            let held = days.entry((tenant, day)).or_insert_with(new);
            held.lines = blocks.iter().fold(held.lines, |sum, block| sum.saturating_add(block.lines));
        }
        days.into_values().collect()
    }

    /// Size of all waiting ranges.
    #[must_use]
    pub fn size(&self) -> HeldSize {
        self.size
    }

    /// Size of the waiting ranges of a tenant.
    #[must_use]
    pub fn size_of(&self, tenant: &TenantId) -> HeldSize {
        self.tenants.get(tenant).map(|(_, size)| *size).unwrap_or_default()
    }

    /// Adds the tenant's held blocks in `[start, end]` whose lines `manifests` do not have.
    pub(super) fn find(
        &self,
        tenant: &TenantId,
        (start, end): (i64, i64),
        manifests: &BTreeMap<Day, Arc<Manifest>>,
        found: &mut FoundBlocks,
    ) {
        for range in self.of_tenant(tenant).iter().filter(|range| range.is_waiting()) {
            let mut blocks = range.blocks.iter().filter(|block| block.overlaps(start, end)).peekable();
            let covered = manifests.get(&range.day).and_then(|manifest| manifest.covered.get(&range.log));
            let covered = covered.copied().unwrap_or_default();
            if covered < range.first {
                found.held.extend(blocks.cloned().map(Arc::new));
            } else if covered < range.last && blocks.peek().is_some() {
                // The flush that held the range could not read that the manifest has a part of it.
                let what = format!("a part of day {} of tenant {tenant}", range.day);
                found.corrupt.push(Error::Foreign { what, reason: "is being moved to its manifest".to_owned() });
            }
        }
    }
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct HeldJson<R> {
    version: u32,
    #[serde(with = "text")]
    change: Ulid,
    ranges: Vec<R>,
}

impl Document for Held {
    fn parse(bytes: &[u8], _: DocumentKey<'_>) -> Result<Self, DocumentError> {
        let json = manifest::read(bytes, |json: &HeldJson<HeldRange>| json.version)?;
        Ok(Self::new(json.ranges.into_iter().map(Arc::new)))
    }

    fn to_bytes(&self, _: DocumentKey<'_>, change: Ulid) -> Bytes {
        let json: HeldJson<&HeldRange> =
            HeldJson { version: VERSION, change, ranges: self.ranges().map(Arc::as_ref).collect() };
        Bytes::from(serde_json::to_vec(&json).expect("plain data is always JSON"))
    }
}

impl Catalog {
    /// The index as this process has last read or written it; `None` before that.
    #[must_use]
    pub fn known_held(&self) -> Option<Arc<Held>> {
        self.known_held.read().clone()
    }

    /// Reads the index, never from the cache.
    ///
    /// # Errors
    /// [`Error::Unavailable`], [`Error::Corrupt`], [`Error::Foreign`].
    pub fn held_now(&self) -> BoxFuture<'_, Result<Arc<Held>, Error>> {
        Box::pin(async move { self.read_held(Freshness::Now).await })
    }

    /// Returns true if lines of a tenant are in no manifest yet, but in held blocks.
    ///
    /// # Errors
    /// As [`Self::held_now`].
    pub fn holds<'a>(&'a self, tenant: &'a TenantId) -> BoxFuture<'a, Result<bool, Error>> {
        Box::pin(async move { Ok(self.held_now().await?.size_of(tenant).ranges > 0) })
    }

    pub(super) async fn read_held(&self, freshness: Freshness) -> Result<Arc<Held>, Error> {
        if let Some(cached) = self.fresh(&self.held, freshness) {
            return Ok(cached.value);
        }
        let Ok(_guard) = tokio::time::timeout(super::MAX_READ_WAIT, self.held.lock.lock()).await else {
            return Ok(self.read(&self.held, names::HELD_INDEX_PATH, INDEX_KEY, freshness).await?.value);
        };
        let held = self.read_locked(&self.held, names::HELD_INDEX_PATH, INDEX_KEY, freshness).await?.value;
        *self.known_held.write() = Some(Arc::clone(&held));
        Ok(held)
    }

    /// Adds ranges to the index. Their objects must exist.
    ///
    /// # Errors
    /// As [`Self::commit`]. [`Error::Conflict`] also if another process has held some of the lines
    /// meanwhile; nothing was changed then.
    pub fn hold(&self, ranges: Vec<HeldRange>) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            let ranges: Vec<_> = ranges.into_iter().map(Arc::new).collect();
            self.change_held(|held| {
                let mut new = Vec::new();
                for range in &ranges {
                    // An attempt whose response was lost may have added it.
                    if held.of_tenant(&range.tenant).iter().any(|listed| listed.id == range.id) {
                        continue;
                    }
                    if held.last_of(&range.tenant, range.day, range.log).is_some_and(|last| last.last >= range.first) {
                        return Err(Error::Conflict);
                    }
                    new.push(Arc::clone(range));
                }
                Ok(held.ranges().cloned().chain(new).collect())
            })
            .await
        })
    }

    /// Replaces the ranges of the index by the result of `edit`.
    pub(super) async fn change_held(
        &self,
        edit: impl Fn(&Held) -> Result<Vec<Arc<HeldRange>>, Error>,
    ) -> Result<(), Error> {
        let (slot, path) = (&self.held, names::HELD_INDEX_PATH);
        let _guard = slot.lock.lock().await;
        let mut backoff = RACE_BACKOFF;
        for _ in 0..MAX_ATTEMPTS {
            let current = self.read_locked(slot, path, INDEX_KEY, Freshness::Now).await?;
            let next = Held::new(edit(&current.value)?);
            if let Some(written) = slot.replace(&self.objects, path, INDEX_KEY, next, current.version.as_ref()).await? {
                *self.known_held.write() = Some(written.value);
                return Ok(());
            }
            self.metrics.conflicts.inc();
            tokio::time::sleep(backoff.next_delay()).await;
        }
        Err(Error::Conflict)
    }
}
