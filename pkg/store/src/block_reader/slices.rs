//! Blocks in slices: their part of a key in the cache, their description for other members, and the
//! scan of such a description.

use std::collections::BTreeSet;
use std::sync::Arc;

use tailwater_model::{Seq, SeqRange, Timestamp};
use tailwater_wire::log::{
    ActiveDelete, LogFuture, SampledSeries, SamplesRequest, SelectRequest, SelectedLines, Slice, SliceBlock,
    SliceScanner,
};
use xxhash_rust::xxh3::xxh3_128;

use super::{Block, BlockReader, BlockRef, BlockScope, sorted_boundaries};
use crate::deletes::Deletion;
use crate::scan::Unit;

impl Block {
    /// Returns a hash of the block and of the positions in it that are read. Boundaries beyond its
    /// batches do not change it.
    pub(crate) fn content_hash(&self) -> u128 {
        let scope = &self.scope;
        let mut numbers = vec![self.meta.key];

        match self.meta.listing.as_ref().filter(|listing| !listing.logs.is_empty()) {
            Some(listing) => {
                for batches in &listing.logs {
                    let through = scope.range_of(batches.log).map_or(Seq::BEGINNING, |range| range.through);
                    numbers.push(through.min(batches.last).get().into());
                    // Only lines of the own log have positions.
                    numbers.push((batches.log == scope.own_log).into());
                }
            }
            None => {
                for (log, through) in scope.boundaries.iter().chain([&(scope.own_log, scope.range.through)]) {
                    numbers.extend([log.as_u128(), through.get().into()]);
                }
            }
        }
        xxh3_128(&numbers.into_iter().flat_map(u128::to_le_bytes).collect::<Vec<u8>>())
    }

    /// Returns the number of logs that its entries come from, or 1 if that is unknown.
    pub(crate) fn log_count(&self) -> u64 {
        match &self.meta.listing {
            Some(listing) if listing.logs.len() > 1 => {
                listing.logs.iter().map(|batches| batches.log).collect::<BTreeSet<_>>().len() as u64
            }
            _ => 1,
        }
    }

    /// Adds the block to a slice. All blocks of a query have the same scope.
    pub(crate) fn add_to(&self, slice: &mut Slice) {
        let BlockRef { path, min, max, lines, .. } = &self.meta;
        let block = SliceBlock { path: Arc::clone(path), first: Timestamp(*min), last: Timestamp(*max), lines: *lines };
        slice.blocks.push(block);
        slice.own_through = self.scope.range.through;
        slice.boundaries = Arc::clone(&self.scope.boundaries);
    }
}

impl From<&Deletion> for ActiveDelete {
    fn from(deletion: &Deletion) -> Self {
        Self {
            id: deletion.id.clone(),
            first: Timestamp(deletion.start),
            last: Timestamp(deletion.end),
            query: Arc::clone(&deletion.query),
            accepted_before: deletion.accepted_before,
        }
    }
}

impl BlockReader {
    fn units_of_slice(&self, slice: &Slice) -> Vec<Unit> {
        let scope = BlockScope {
            own_log: slice.own_log,
            range: SeqRange::new(Seq::BEGINNING, slice.own_through),
            other_logs: true,
            boundaries: sorted_boundaries(&slice.boundaries),
        };
        let block = |block: &SliceBlock| {
            BlockRef::new(Arc::clone(&block.path), (block.first.nanos(), block.last.nanos()), block.lines)
        };
        self.blocks(slice.blocks.iter().map(block), &scope)
    }
}

impl SliceScanner for BlockReader {
    fn select(&self, request: SelectRequest, slice: Slice) -> LogFuture<SelectedLines> {
        self.slicer().select_slice(request, &slice, self.units_of_slice(&slice), self.0.seed)
    }

    fn samples(&self, request: SamplesRequest, slice: Slice) -> LogFuture<SampledSeries> {
        self.slicer().sample_slice(request, &slice, self.units_of_slice(&slice), self.0.seed)
    }
}
