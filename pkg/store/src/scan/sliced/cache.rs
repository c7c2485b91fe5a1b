//! Cache of the results of slices.
//!
//! Invariants:
//! * A key covers all that its result depends on: the request, the view, the time range and its
//!   panes, and the units and delete requests that touch the range. Nothing is ever invalidated.
//! * A result with a warning is not cached.
//! * The results take at most the configured memory. Those that are asked again stay longest.

use std::sync::Arc;

use quick_cache::sync::{Cache, DefaultLifecycle};
use quick_cache::{DefaultHashBuilder, OptionsBuilder, Weighter};
use tailwater_model::{Digest, Seq};
use tailwater_wire::log::SliceKey;
use xxhash_rust::xxh3::xxh3_128;

use super::Times;
use super::metrics::SliceMetrics;
use super::read::{Part, Read};
use crate::deletes::Deletion;
use crate::scan::Unit;

/// Memory of an entry in the tables of the cache, in bytes.
const ENTRY_OVERHEAD: usize = 160;

/// Memory of a usual result in bytes.
const USUAL_RESULT_BYTES: usize = 8 << 10;

/// Divisor of the capacity that gives the size of the largest result of a scan that is cached.
const MAX_SHARE_DIVISOR: usize = 4;

/// A time range whose result is one entry of the cache.
#[derive(Clone, Copy, Debug)]
pub(super) struct Cell {
    pub(super) times: Times,
    pub(super) key: SliceKey,
}

#[derive(Clone)]
struct Entry {
    part: Arc<Part>,
    bytes: usize,
}

#[derive(Clone)]
struct EntryWeighter;

impl Weighter<SliceKey, Entry> for EntryWeighter {
    fn weight(&self, _: &SliceKey, entry: &Entry) -> u64 {
        (entry.bytes + ENTRY_OVERHEAD) as u64
    }
}

pub(super) struct ResultCache {
    entries: Cache<SliceKey, Entry, EntryWeighter>,
    capacity: usize,
    metrics: SliceMetrics,
}

impl ResultCache {
    pub(super) fn new(capacity: usize, metrics: SliceMetrics) -> Self {
        let options = OptionsBuilder::new()
            .shards(1)
            .estimated_items_capacity((capacity / USUAL_RESULT_BYTES).clamp(1, 1 << 20))
            .weight_capacity(capacity as u64)
            .hot_allocation(0.75)
            .build()
            .expect("the capacity is set");
        let entries =
            Cache::with_options(options, EntryWeighter, DefaultHashBuilder::default(), DefaultLifecycle::default());
        Self { entries, capacity, metrics }
    }

    pub(super) fn is_enabled(&self) -> bool {
        self.capacity > 0
    }

    pub(super) fn get(&self, key: &SliceKey) -> Option<Arc<Part>> {
        self.entries.get(key).map(|entry| entry.part)
    }

    /// Caches the result of one scan over adjacent cells. They must share no pane.
    pub(super) fn fill(&self, read: &Read, cells: &[Cell], part: &Part) {
        self.metrics.misses.inc_by(cells.len() as u64);
        self.insert(read, cells, part);
    }

    /// Same as [`ResultCache::fill`] for a result whose miss is counted already.
    pub(super) fn insert(&self, read: &Read, cells: &[Cell], part: &Part) {
        if cells.is_empty() || !part.warnings.is_empty() {
            return;
        }

        // Each cell has the labels of its series, so all of them may be far larger than the result.
        let mut entries = Vec::with_capacity(cells.len());
        let mut bytes = 0;
        for (number, cell) in cells.iter().enumerate() {
            let until = cells.get(number + 1).map(|next| next.times.0);
            let part = read.extract(part, cell.times.0, until);
            let entry = Entry { bytes: part.memory(), part: Arc::new(part) };

            bytes += entry.bytes;
            if bytes > self.capacity / MAX_SHARE_DIVISOR {
                self.metrics.oversized.inc();
                return;
            }
            entries.push(entry);
        }

        for (cell, entry) in cells.iter().zip(entries) {
            self.entries.insert(cell.key, entry);
        }
        self.metrics.cached_bytes.set(i64::try_from(self.entries.weight()).unwrap_or(i64::MAX));
    }
}

/// Makes the keys of one query.
pub(super) struct Keys {
    request: Digest,
    /// Time range and hash of each delete request.
    deletions: Vec<(Times, Digest)>,
}

impl Keys {
    pub(super) fn new(read: &Read, deletions: &[Deletion]) -> Self {
        let hashes =
            deletions.iter().map(|deletion| ((deletion.start, deletion.end), Digest::of(&deletion.identity())));
        Self { request: Digest::of(&read.identity()), deletions: hashes.collect() }
    }

    /// Returns the cell of a time range. `contents` is the sum of [`content_hash`] of its units.
    pub(super) fn cell(&self, read: &Read, times: Times, contents: u128) -> Cell {
        let mut bytes = self.request.0.to_vec();
        bytes.extend(contents.to_le_bytes());
        bytes.extend([times.0, times.1].into_iter().chain(read.pane_layout(times)).flat_map(i64::to_le_bytes));
        for ((first, last), hash) in &self.deletions {
            if *first <= times.1 && *last >= times.0 {
                bytes.extend(hash.0);
            }
        }
        Cell { times, key: Digest::of(&bytes).0 }
    }
}

/// Returns a hash that identifies the entries of a unit, or `None` if nothing does. Senders of
/// lines choose none of its input.
pub(super) fn content_hash(unit: &Unit, log: u128) -> Option<u128> {
    let (first, last) = match unit {
        Unit::Block(block) => return Some(block.content_hash()),
        Unit::Batch(entries) => {
            let seq = entries.position(0).seq;
            (entries.is_one_batch() && seq != Seq::BEGINNING).then_some((seq, seq))?
        }
        Unit::Segment(segment) => segment.batches().map(|range| (range.first(), range.through))?,
        Unit::Lost(_) => return None,
    };
    let numbers = [log, first.get().into(), last.get().into()];
    Some(xxh3_128(numbers.map(u128::to_le_bytes).as_flattened()))
}
