//! Fetches of block parts through the cache.
//!
//! Invariants: the parts of one call are fetched together; adjacent parts share a request; cached
//! parts do not keep larger buffers alive.

use std::ops::Range;
use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use futures_util::future::{try_join, try_join_all};
use parking_lot::Mutex;
use tailwater_wire::log::BlockScanStats;

use super::cache::{BlockPart, CacheKey, CacheLookup, CachedPart, LoadTicket, PageGrams};
use super::{BlockRef, ReaderInner};
use crate::Error;
use crate::block::{BlockFooter, Footer, Index, decode_grams};

/// Number of pages whose grams are fetched and cached together.
pub(super) const PAGES_PER_GRAMS_GROUP: u32 = 64;

/// Maximum gap in bytes between two parts that share a request. Requests to remote stores cost more
/// than the bytes in between.
const REMOTE_GAP_BYTES: u64 = 128 << 10;
const REMOTE_COLUMN_GAP_BYTES: u64 = 16 << 10;
pub(super) const LOCAL_GAP_BYTES: u64 = 4 << 10;

/// Counts of a scan over blocks.
#[derive(Debug, Default)]
pub(crate) struct ScanCounters(Mutex<BlockScanStats>);

impl ScanCounters {
    pub(crate) fn add(&self, change: impl FnOnce(&mut BlockScanStats)) {
        change(&mut self.0.lock());
    }

    pub(crate) fn sum(&self) -> BlockScanStats {
        *self.0.lock()
    }
}

/// Returns a range of an object if it needs no fetch.
type AtHand<'a> = dyn Fn(&Range<u64>) -> Option<Bytes> + Sync + 'a;

/// Hints that save requests or bytes when parts are fetched.
#[derive(Clone, Copy, Default)]
pub(super) struct FetchHints<'a> {
    pub(super) at_hand: Option<&'a AtHand<'a>>,
    /// True if most bytes between the parts are of no use, so that only small gaps are bridged.
    pub(super) is_sparse: bool,
}

impl ReaderInner {
    /// Returns the footer of a block of any version.
    pub(super) async fn footer(&self, block: &BlockRef, counters: &ScanCounters) -> Result<CachedPart, Error> {
        let key = CacheKey { block: block.key, part: BlockPart::Footer };
        let (footer, hit) = self.cache.get(key, async || self.fetch_footer(block, counters).await).await?;
        counters.add(|t| t.cache_hits += u64::from(hit));
        Ok(footer)
    }

    async fn fetch_footer(&self, block: &BlockRef, counters: &ScanCounters) -> Result<CachedPart, Error> {
        let start = Instant::now();
        let fetched = BlockFooter::fetch(&self.objects, &block.path).await?;
        counters.add(|t| {
            t.fetched_bytes += fetched.fetched_bytes;
            t.fetch_nanos += elapsed_nanos(start);
        });
        Ok(match fetched.footer {
            BlockFooter::Pages(footer) => CachedPart::Footer(footer.into()),
            BlockFooter::Stripes(footer) => CachedPart::StripedFooter(footer.into()),
        })
    }

    /// Returns the index of a block. The footer must list one.
    pub(super) async fn index(
        &self,
        block: &BlockRef,
        footer: &Footer,
        counters: &ScanCounters,
    ) -> Result<Arc<Index>, Error> {
        let open = |_, bytes: Bytes| Ok(CachedPart::Index(Arc::new(Index::open(&bytes, footer)?)));
        let requests = vec![(BlockPart::Index, footer.index.range.clone())];
        match self.parts(block, requests, FetchHints::default(), open, counters).await?.pop() {
            Some(CachedPart::Index(index)) => Ok(index),
            _ => Err(Error::corrupt(block.path.as_ref(), "the cache holds something else")),
        }
    }

    /// Returns the grams of groups of [`PAGES_PER_GRAMS_GROUP`] pages.
    pub(super) async fn grams(
        &self,
        block: &BlockRef,
        footer: &Footer,
        groups: &[u32],
        counters: &ScanCounters,
    ) -> Result<Vec<PageGrams>, Error> {
        let pages = |group: u32| {
            let first = group.saturating_mul(PAGES_PER_GRAMS_GROUP);
            first..first.saturating_add(PAGES_PER_GRAMS_GROUP).min(footer.pages.len() as u32)
        };
        let requests =
            groups.iter().map(|group| (BlockPart::Grams(*group), footer.grams_range(pages(*group)))).collect();
        let decode = |part: BlockPart, bytes: Bytes| {
            let BlockPart::Grams(group) = part else { return Ok(CachedPart::Bytes(bytes)) };
            let pages = pages(group);
            let of = footer.pages.get(pages.start as usize..pages.end as usize).unwrap_or_default();
            Ok(CachedPart::Grams(decode_grams(&bytes, of)?.into()))
        };
        let values = self.parts(block, requests, FetchHints::default(), decode, counters).await?;
        let grams = |value| match value {
            CachedPart::Grams(grams) => grams,
            _ => PageGrams::default(),
        };
        Ok(values.into_iter().map(grams).collect())
    }

    /// Returns the bytes of parts of a block.
    pub(super) async fn bytes(
        &self,
        block: &BlockRef,
        requests: Vec<(BlockPart, Range<u64>)>,
        counters: &ScanCounters,
    ) -> Result<Vec<Bytes>, Error> {
        let values = self
            .parts(block, requests, FetchHints::default(), |_, bytes| Ok(CachedPart::Bytes(bytes)), counters)
            .await?;
        Ok(values.into_iter().map(CachedPart::into_bytes).collect())
    }

    /// Returns parts of a block from the cache, from concurrent fetches of other tasks, or from one
    /// fetch for the rest.
    pub(super) async fn parts(
        &self,
        block: &BlockRef,
        requests: Vec<(BlockPart, Range<u64>)>,
        hints: FetchHints<'_>,
        decode: impl Fn(BlockPart, Bytes) -> Result<CachedPart, Error>,
        counters: &ScanCounters,
    ) -> Result<Vec<CachedPart>, Error> {
        let mut found: Vec<Option<CachedPart>> = vec![None; requests.len()];
        let mut pending: Vec<usize> = Vec::new();
        let mut loads: Vec<(usize, LoadTicket<'_>)> = Vec::new();
        let key = |number: usize| CacheKey { block: block.key, part: requests[number].0 };
        for (number, found) in found.iter_mut().enumerate() {
            match self.cache.lookup(key(number)) {
                CacheLookup::Hit(part) => *found = Some(part),
                CacheLookup::Pending => pending.push(number),
                CacheLookup::Load(ticket) => match hints.at_hand.and_then(|at_hand| at_hand(&requests[number].1)) {
                    Some(bytes) => ticket.complete(found.insert(decode(requests[number].0, bytes)?)),
                    None => loads.push((number, ticket)),
                },
            }
        }
        let hits = (requests.len() - loads.len()) as u64;
        counters.add(|t| t.cache_hits += hits);
        let gap = match (self.objects.is_local(), hints.is_sparse) {
            (true, _) => LOCAL_GAP_BYTES,
            (false, true) => REMOTE_COLUMN_GAP_BYTES,
            (false, false) => REMOTE_GAP_BYTES,
        };
        let wait = async |number: usize| {
            let (part, range) = &requests[number];
            let fetch = async || {
                let fetched = self.fetch(block, std::slice::from_ref(range), gap, counters).await?.pop();
                decode(*part, fetched.unwrap_or_default())
            };
            Ok((number, self.cache.get(key(number), fetch).await?.0))
        };
        let load = async {
            if loads.is_empty() {
                return Ok(Vec::new());
            }
            let ranges: Vec<_> = loads.iter().map(|(number, _)| requests[*number].1.clone()).collect();
            let fetched = self.fetch(block, &ranges, gap, counters).await?;
            let complete = |((number, ticket), bytes): ((usize, LoadTicket<'_>), Bytes)| {
                let part = decode(requests[number].0, bytes)?;
                ticket.complete(&part);
                Ok((number, part))
            };
            loads.into_iter().zip(fetched).map(complete).collect::<Result<Vec<_>, Error>>()
        };
        // Both run concurrently. Otherwise two tasks could wait for each other.
        let (awaited, loaded) = try_join(try_join_all(pending.into_iter().map(wait)), load).await?;
        for (number, part) in awaited.into_iter().chain(loaded) {
            found[number] = Some(part);
        }
        Ok(found.into_iter().flatten().collect())
    }

    /// Fetches ranges of an object and returns them in the same order.
    pub(super) async fn fetch(
        &self,
        block: &BlockRef,
        ranges: &[Range<u64>],
        gap: u64,
        counters: &ScanCounters,
    ) -> Result<Vec<Bytes>, Error> {
        let start = Instant::now();
        let is_near = self.objects.is_local();
        let merged = coalesce(ranges, gap);
        let read = if is_near {
            self.objects.ranges(&block.path, &merged).await?
        } else {
            // One request per range, because `ranges` of remote stores would also read the gaps.
            let one = async |range: &Range<u64>| self.objects.ranges(&block.path, std::slice::from_ref(range)).await;
            try_join_all(merged.iter().map(one)).await?.into_iter().flatten().collect()
        };
        counters.add(|t| {
            t.fetched_bytes += merged.iter().map(|range| range.end - range.start).sum::<u64>();
            t.fetch_nanos += elapsed_nanos(start);
        });
        let part = |range: &Range<u64>| {
            let at = merged.partition_point(|whole| whole.end < range.end);
            let (whole, bytes) = merged.get(at).zip(read.get(at))?;
            if whole == range {
                return Some(bytes.clone());
            }
            let start = usize::try_from(range.start.checked_sub(whole.start)?).ok()?;
            let end = usize::try_from(range.end.checked_sub(whole.start)?).ok()?;
            // Copied, because a slice would keep the whole buffer alive.
            bytes.get(start..end).map(Bytes::copy_from_slice)
        };
        let missing = || Error::corrupt(block.path.as_ref(), "less was read than was asked for");
        ranges.iter().map(|range| part(range).ok_or_else(missing)).collect()
    }
}

/// Sorts ranges and merges those that are at most `gap` bytes apart.
fn coalesce(ranges: &[Range<u64>], gap: u64) -> Vec<Range<u64>> {
    let mut sorted: Vec<_> = ranges.to_vec();
    sorted.sort_unstable_by_key(|range| (range.start, range.end));
    let mut merged: Vec<Range<u64>> = Vec::with_capacity(sorted.len());
    for range in sorted {
        match merged.last_mut() {
            Some(last) if range.start <= last.end.saturating_add(gap) => last.end = last.end.max(range.end),
            _ => merged.push(range),
        }
    }
    merged
}

pub(super) fn elapsed_nanos(start: Instant) -> u64 {
    u64::try_from(start.elapsed().as_nanos()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn adjacent_ranges_are_merged() {
        let merged = |ranges: &[Range<u64>]| coalesce(ranges, 10);
        assert_eq!(merged(&[]), []);
        assert_eq!(merged(&[30..40, 0..10, 10..15]), [0..15, 30..40]);
        assert_eq!(merged(&[0..10, 20..30, 41..50]), [0..30, 41..50]);
        assert_eq!(merged(&[0..100, 10..20, 105..106]), vec![std::ops::Range { start: 0, end: 106 }]);
    }
}
