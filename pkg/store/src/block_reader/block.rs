//! Block as a unit of a scan, and what a scan wants of it. [`super::pages`] and [`super::groups`]
//! select and read the items of the two versions.

use std::fmt;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use tailwater_logql::Prefilter;
use tailwater_logql::matchers::Matchers;

use super::cache::{BlockPart, CacheKey, CachedPart};
use super::groups::OpenGroups;
use super::pages::OpenPages;
use super::parts::ScanCounters;
use super::screenings::Screen;
use super::{BlockReader, BlockRef, BlockScope};
use crate::block::{PageInfo, StripeExtent};
use crate::catalog::{BatchRange, BlockMeta};
use crate::deletes::Deletion;
use crate::derived::Zone;
use crate::group::{ColumnQuery, GroupInfo, Part, StreamCache, StreamTable};
use crate::{Error, Stream};

/// Condition of a scan on the entries of blocks.
pub(crate) trait BlockPredicate: Send + Sync {
    /// Returns the first and last timestamp of the scan, both inclusive.
    fn time_range(&self) -> (i64, i64);

    /// Returns true if the scan includes the stream.
    fn selects(&self, stream: &Stream) -> bool;

    /// Returns the selector behind [`BlockPredicate::selects`], if a single one decides.
    fn matchers(&self) -> Option<&Matchers>;

    /// Returns conditions that every matching line meets.
    fn prefilter(&self) -> Option<&Prefilter>;

    /// Returns the columns that the scan needs of a page, or `None` to skip it. `is_whole` is true
    /// if all positions of the page are in scope.
    fn projection(&self, stream: &Stream, page: &PageInfo, is_whole: bool) -> Option<Projection>;

    /// Returns [`BlockPredicate::selects`] for each stream of a table.
    fn select_streams(&self, table: &StreamTable, streams: &StreamCache) -> Vec<bool> {
        match self.matchers() {
            Some(matchers) => table.select(matchers),
            None => (0..table.len()).map(|stream| self.selects(&streams.get(table, stream))).collect(),
        }
    }

    /// Returns false for a row group that a sample leaves out.
    fn selects_group(&self, _group: &GroupInfo) -> bool {
        true
    }

    /// Returns what the scan needs of row groups.
    fn group_use(&self) -> GroupUse;

    /// Returns true if the sizes of its streams suffice for a stripe with this time range.
    fn takes_totals(&self, _times: (i64, i64)) -> bool {
        false
    }

    /// Returns the deletions that overrule [`BlockPredicate::projection`] and
    /// [`BlockPredicate::takes_totals`]. Blocks test them, because they refer to the stored labels,
    /// which a view may change.
    fn deletions(&self) -> &[Deletion] {
        &[]
    }

    /// Returns the query that workers run on columns, to learn which parts they will read.
    fn column_query(&self) -> Option<ColumnQuery<'_>> {
        None
    }

    /// Returns the screenings without which that query must not see a group.
    fn screen(&self) -> Option<Screen> {
        None
    }

    /// Returns the parts that workers read of a group with matching rows, besides those of the
    /// query.
    fn group_parts(&self, _group: &GroupInfo) -> Vec<Part> {
        Vec::new()
    }
}

/// Columns of a page that a scan needs, in ascending order of cost.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Projection {
    /// Row of the page table in the footer.
    Table,
    /// Times and lengths.
    Columns,
    /// All columns and lines.
    Lines,
}

/// Block of a tenant.
pub struct Block {
    reader: BlockReader,
    pub(super) meta: BlockRef,
    pub(super) scope: BlockScope,
    narrowing: Narrowing,
}

/// The answer of the index of keys for a block and one query.
#[derive(Clone)]
enum Narrowing {
    NotAsked,
    NotIndexed,
    /// The zones that may have matches, at least one.
    Zones(Arc<[Zone]>),
}

/// Level of detail at which a scan reads row groups.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum GroupUse {
    /// Their rows in the footer.
    Extent,
    /// Some parts; see [`BlockPredicate::group_parts`].
    Parts,
    /// Their entries, as far as [`BlockPredicate::column_query`] does not decide them.
    Entries,
}

/// Block with the pages or row groups that a scan reads, its *items*, in the order of the object.
pub(crate) enum OpenBlock {
    Pages(OpenPages),
    Groups(Arc<OpenGroups>),
}

impl Block {
    pub(super) fn new(reader: BlockReader, meta: BlockRef, scope: BlockScope) -> Self {
        Self { reader, meta, scope, narrowing: Narrowing::NotAsked }
    }

    /// Returns the block with the times and lines of the zones that may have matches, or `None` if
    /// there are none. `zones` is `None` for a block without an index.
    pub(super) fn narrowed_to(&self, zones: Option<Vec<Zone>>) -> Option<Self> {
        let mut meta = self.meta.clone();
        if let Some(zones) = &zones {
            meta.min = zones.iter().map(|zone| zone.min).min()?;
            meta.max = zones.iter().map(|zone| zone.max).max()?;
            meta.lines = zones.iter().map(|zone| zone.lines).sum();
        }

        let narrowing = zones.map_or(Narrowing::NotIndexed, |zones| Narrowing::Zones(zones.into()));
        Some(Self { reader: self.reader.clone(), meta, scope: self.scope.clone(), narrowing })
    }

    pub(super) fn is_narrowed(&self) -> bool {
        !matches!(self.narrowing, Narrowing::NotAsked)
    }

    /// Returns false if the index of keys excludes all entries with these times and batches, which
    /// are in a stripe or else in a page.
    pub(super) fn may_match(&self, times: (i64, i64), batches: &[BatchRange], stripe: Option<StripeExtent>) -> bool {
        let Narrowing::Zones(zones) = &self.narrowing else { return true };
        zones.iter().any(|zone| zone.may_have(times, batches, stripe))
    }

    /// Returns a lower bound of the timestamps.
    pub(crate) fn min(&self) -> i64 {
        self.meta.min
    }

    /// Returns an upper bound of the timestamps.
    pub(crate) fn max(&self) -> i64 {
        self.meta.max
    }

    /// Returns the number of entries, including those out of scope.
    pub(crate) fn lines(&self) -> u64 {
        self.meta.lines
    }

    pub(crate) fn reader(&self) -> &BlockReader {
        &self.reader
    }

    /// Returns the block with a scope of the own log only.
    pub(crate) fn without_other_logs(&self) -> Self {
        let scope = BlockScope { other_logs: false, ..self.scope.clone() };
        Self { reader: self.reader.clone(), meta: self.meta.clone(), scope, narrowing: self.narrowing.clone() }
    }

    /// Reads the footer and the indexes that help, and selects the items to read. Blocks the
    /// thread. Damage that affects only some items is passed to `report`.
    ///
    /// # Errors
    /// [`Error::Corrupt`] or [`Error::NotFound`] with the name of the block;
    /// [`Error::Unavailable`].
    pub(crate) fn open(
        self: &Arc<Self>,
        predicate: &dyn BlockPredicate,
        counters: &ScanCounters,
        report: &dyn Fn(Error),
    ) -> Result<OpenBlock, Error> {
        let runtime = self.reader.runtime();
        let footer = runtime
            .block_on(self.reader.0.footer(&self.meta, counters))
            .map_err(|e| self.reader.damage(&self.meta, e))?;
        match footer {
            CachedPart::Footer(footer) => OpenPages::open(self, footer, predicate, counters).map(OpenBlock::Pages),
            CachedPart::StripedFooter(footer) => {
                Ok(OpenBlock::Groups(OpenGroups::open(self, footer, predicate, counters, report)?.into()))
            }
            _ => Err(Error::corrupt(self.meta.path.as_ref(), "the cache holds something else")),
        }
    }

    /// Returns its entry in the catalog, if it is known that the scan reads all its entries.
    pub(crate) fn listing_if_whole(&self) -> Option<&BlockMeta> {
        self.meta.listing.as_deref().filter(|listing| self.covers(&listing.logs) == Some(true))
    }

    /// Returns whether all of these batches are in scope, or `None` if none is.
    pub(super) fn covers(&self, batches: &[BatchRange]) -> Option<bool> {
        let mut has_any = false;
        let mut has_all = true;
        for of in batches {
            let range = self.scope.range_of(of.log).unwrap_or_default();
            has_any |= of.last > range.after && of.first <= range.through;
            has_all &= of.first > range.after && of.last <= range.through;
        }
        has_any.then_some(has_all)
    }

    pub(super) fn meta(&self) -> &BlockRef {
        &self.meta
    }

    pub(super) fn scope(&self) -> &BlockScope {
        &self.scope
    }

    pub(super) fn key(&self, part: BlockPart) -> CacheKey {
        CacheKey { block: self.meta.key, part }
    }

    pub(super) fn damage(&self, error: Error) -> Error {
        self.reader.damage(&self.meta, error)
    }
}

impl OpenBlock {
    pub(crate) fn block(&self) -> &Arc<Block> {
        match self {
            Self::Pages(opened) => &opened.block,
            Self::Groups(opened) => &opened.block,
        }
    }

    /// Returns the number of items.
    pub(crate) fn len(&self) -> usize {
        match self {
            Self::Pages(opened) => opened.selected.len(),
            Self::Groups(opened) => opened.selected.len(),
        }
    }

    /// Returns the earliest and the latest timestamp of an item.
    pub(crate) fn times(&self, item: usize) -> Option<(i64, i64)> {
        match self {
            Self::Pages(opened) => opened.page(opened.selected.get(item)?).map(|(_, info)| (info.min, info.max)),
            Self::Groups(opened) => {
                let selected = opened.selected.get(item)?;
                Some(opened.info(selected).map_or(selected.stripe.times, |info| (info.min, info.max)))
            }
        }
    }

    /// Returns the number of bytes that [`OpenBlock::fetch`] reads of an item.
    pub(crate) fn fetch_bytes(&self, item: usize) -> Option<u64> {
        match self {
            Self::Pages(opened) => Some(opened.range(opened.selected.get(item)?)).map(|range| range.end - range.start),
            Self::Groups(opened) => Some(opened.selected.get(item)?.forecast_bytes()),
        }
    }

    /// Returns true for row groups of one stripe, whose parts lie between each other.
    pub(crate) fn are_interleaved(&self, item: usize, other: usize) -> bool {
        let Self::Groups(opened) = self else { return false };
        opened
            .selected
            .get(item)
            .zip(opened.selected.get(other))
            .is_some_and(|(a, b)| Arc::ptr_eq(&a.stripe, &b.stripe))
    }

    /// Returns true if the scan reads little of each item, so that fetching too many costs little.
    pub(crate) fn is_narrow(&self) -> bool {
        matches!(self, Self::Groups(opened) if opened.is_narrow())
    }

    /// Fetches ahead what the scan needs of some items.
    ///
    /// # Errors
    /// Same as [`Block::open`].
    pub(crate) async fn fetch(&self, items: Range<usize>, counters: &ScanCounters) -> Result<Vec<Bytes>, Error> {
        match self {
            Self::Pages(opened) => opened.fetch(opened.selected.get(items).unwrap_or_default(), counters).await,
            Self::Groups(opened) => opened.fetch(items, counters).await,
        }
    }
}

impl fmt::Debug for Block {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Block").field("meta", &self.meta).field("scope", &self.scope).finish_non_exhaustive()
    }
}
