//! Reads of the log and the blocks together, in slices whose results are cached.
//!
//! A slice has the entries of its time from all places, so duplicates between the log and the
//! blocks still meet in one scan.

use std::sync::Arc;

use tailwater_store::scan::{Permits, Search, Slicer};
use tailwater_wire::log::{LogFuture, SampledSeries, SamplesRequest, SelectRequest, SelectedLines};

use super::TenantSource;

/// One read in slices.
pub(crate) struct SlicedSearch {
    slicer: Arc<Slicer>,
    source: Arc<TenantSource>,
    search: Search,
}

impl SlicedSearch {
    /// Returns `None` if lines are in memory only.
    pub(crate) fn new(source: TenantSource, permits: &Arc<Permits>, seed: u64) -> Option<Self> {
        let slicer = Arc::clone(source.history.as_ref()?.slicer());
        let source = Arc::new(source);
        let search = Search { source: Arc::<TenantSource>::clone(&source), permits: Arc::clone(permits), seed };
        Some(Self { slicer, source, search })
    }

    pub(crate) fn select(self, request: SelectRequest) -> LogFuture<SelectedLines> {
        // All slices end at the same batch, even those that collect their units again.
        let as_of = request.as_of.min(self.source.end.seq);
        self.slicer.select(self.search, SelectRequest { as_of, ..request })
    }

    pub(crate) fn samples(self, request: SamplesRequest) -> LogFuture<SampledSeries> {
        let end = self.source.end;
        let through = request.range.through.min(end.seq);
        let response = SampledSeries { through, watermark: end.watermark, ..SampledSeries::default() };
        self.slicer.samples(self.search, request, response)
    }
}
