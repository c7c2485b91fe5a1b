//! Historic reads: by position in this module, by time in the store. They run on threads for
//! blocking work ([`scan::blocking`]).

mod chunk;
mod sliced;
mod tenant_source;
mod wait_for_position;

use tailwater_model::{Seq, SeqRange};
use tailwater_store::scan::{self, Cancel};
use tailwater_wire::log::{Gap, LogError, ReadScope, SampledSeries, SamplesRequest};

pub(crate) use self::chunk::chunk;
pub(crate) use self::sliced::SlicedSearch;
pub(crate) use self::tenant_source::{TenantSource, TenantSources};
pub(crate) use self::wait_for_position::wait_for_position;

/// Implements [`tailwater_wire::log::LogReader::samples`].
pub(crate) fn samples(
    source: &TenantSource,
    request: &SamplesRequest,
    seed: u64,
    cancel: &Cancel,
) -> Result<SampledSeries, LogError> {
    let TenantSource { log, end, account, history, scope, .. } = source;
    let range = SeqRange::new(request.range.after, request.range.through.min(end.seq));
    let is_from_beginning = range.after == Seq::BEGINNING && request.settled.is_none();
    // With blocks, no trimmed batch is missing. Callers that read blocks themselves receive
    // `LogError::Trimmed` instead of a gap.
    let reads_blocks = history.is_some() || (*scope != ReadScope::All && log.is_durable());
    let gap = if is_from_beginning {
        None
    } else if reads_blocks {
        log.skipped_in(range).map(|range| Gap { range, lines: 0 })
    } else {
        log.gap_in(account, range)
    };
    let series = SampledSeries { through: range.through, watermark: end.watermark, gap, ..SampledSeries::default() };
    match (scan::samples(source, request, series.clone(), seed, cancel), scope) {
        // The trimmed batches are before the requested range. They would only show which later
        // entries are duplicates.
        (Err(LogError::Trimmed { .. }), ReadScope::LogOnly { after }) if range.after > *after => {
            let later = TenantSource { scope: ReadScope::LogOnly { after: range.after }, ..source.clone() };
            scan::samples(&later, request, series, seed, cancel)
        }
        (result, _) => result,
    }
}
