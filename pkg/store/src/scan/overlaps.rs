//! Time spans in which runs of a stream overlap. Only entries within them can have a duplicate in
//! another run.
//!
//! Streams are identified by hash, because the same labels have several stream IDs. Hash collisions
//! only cause additional comparisons.

use std::ops::ControlFlow;
use std::sync::Arc;

use tailwater_model::LogId;
use tailwater_visibility::View;
use tailwater_wire::log::{BlockScanStats, LogError};

use super::group_overlaps::GroupExtents;
use super::page_scheduler::{PageScheduler, ScanPlan, Visit};
use super::queue::ScanOrder;
use super::view::ScanView;
use super::{Cancel, Unit};
use crate::ByStream;
use crate::block_reader::BlockPredicate;

/// Maximum gap in nanoseconds between log runs that are merged. Runs from elsewhere within such a
/// gap are compared needlessly.
const MAX_GAP: i64 = 60_000_000_000;

/// Number of recent runs of a stream that the next run can extend. More than one tolerates late
/// runs.
const MAX_RECENT_RUNS: usize = 4;

/// Disjoint time spans of a stream, sorted, with inclusive ends.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct OverlapSpans(Vec<(i64, i64)>);

impl OverlapSpans {
    /// Returns true if a span contains the timestamp.
    pub(super) fn contains(&self, timestamp: i64) -> bool {
        self.overlaps(timestamp, timestamp)
    }

    /// Returns true if a span overlaps `[first, last]`.
    pub(super) fn overlaps(&self, first: i64, last: i64) -> bool {
        let next = self.0.partition_point(|(_, end)| *end < first);
        self.0.get(next).is_some_and(|(begin, _)| *begin <= last)
    }
}

/// Returns the time spans in which runs of a selected stream overlap, with the cost and the
/// warnings of the search.
pub(super) fn find_spans(
    units: impl Iterator<Item = Unit>,
    selected: impl BlockPredicate + 'static,
    view: &View,
    log: LogId,
    cancel: &Cancel,
) -> Result<(ByStream<OverlapSpans>, BlockScanStats, Vec<String>), LogError> {
    let selected: Arc<dyn BlockPredicate> = Arc::new(selected);
    let (view, predicate) = (ScanView::of_streams(view.restriction(), |_| false), Arc::clone(&selected));
    let plan = ScanPlan {
        order: ScanOrder::Any,
        predicate,
        deletions: Arc::default(),
        detect_level: false,
        view: view.clone(),
        log,
    };
    let scheduler = PageScheduler::new(units, plan, cancel);
    let (mut matching, mut seen, (first, last)) = (ByStream::default(), StreamRuns::default(), selected.time_range());
    let mut extents = GroupExtents::default();
    scheduler.run(&|_| false, &mut |visit| {
        match visit {
            Visit::Entries(batch) => {
                for run in batch.runs.iter().filter(|run| run.overlaps(first, last)) {
                    if *matching.entry(run.stream.id).or_insert_with(|| selected.selects(&run.stream)) {
                        seen.add_log_run(run.stream.hash, run.min, run.max);
                        extents.add_other(run.min, run.max);
                    }
                }
            }
            Visit::Page(page) => {
                seen.add_page(page.stream.hash, page.info.min, page.info.max);
                extents.add_other(page.info.min, page.info.max);
            }
            Visit::GroupExtent(opened, item) => extents.add_group(opened, item),
            Visit::Group(_) | Visit::Totals(..) => {}
        }
        ControlFlow::Continue(())
    });
    extents.add_runs(view, &scheduler, &mut seen);

    let (preliminary, warnings) = scheduler.finish_preliminary()?;
    Ok((seen.spans(), preliminary, warnings))
}

/// Time ranges of runs, by stream hash.
#[derive(Debug, Default)]
pub(super) struct StreamRuns(ByStream<Vec<(i64, i64)>>);

impl StreamRuns {
    /// Adds a run from the log. The runs of a stream are added in log order.
    pub(super) fn add_log_run(&mut self, hash: u64, min: i64, max: i64) {
        let runs = self.0.entry(hash).or_default();
        let recent = runs.len().saturating_sub(MAX_RECENT_RUNS);
        let recent = runs.get_mut(recent..).unwrap_or_default();
        let before =
            recent.iter().filter(|run| run.1 < min && min.saturating_sub(run.1) <= MAX_GAP).map(|run| run.1).max();
        // A merged run must not cover other runs. That would cost more comparisons than an
        // additional run.
        let free = before.filter(|end| recent.iter().all(|run| run.1 <= *end || run.0 > min));
        match recent.iter_mut().find(|run| Some(run.1) == free) {
            Some(run) => run.1 = max,
            None => runs.push((min, max)),
        }
    }

    /// Adds a run of a block.
    pub(super) fn add_page(&mut self, hash: u64, min: i64, max: i64) {
        self.0.entry(hash).or_default().push((min, max));
    }

    /// Returns the spans in which at least two runs overlap. Streams without overlap are omitted.
    pub(super) fn spans(self) -> ByStream<OverlapSpans> {
        let spans = |(hash, mut runs): (u64, Vec<(i64, i64)>)| {
            runs.sort_unstable();
            let mut highest = None;
            let mut spans: Vec<(i64, i64)> = Vec::new();
            for (min, max) in runs {
                if let Some(highest) = highest.filter(|highest| min <= *highest) {
                    let end = max.min(highest);
                    match spans.last_mut() {
                        Some(last) if min <= last.1 => last.1 = last.1.max(end),
                        _ => spans.push((min, end)),
                    }
                }
                highest = highest.max(Some(max));
            }
            (!spans.is_empty()).then_some((hash, OverlapSpans(spans)))
        };
        self.0.into_iter().filter_map(spans).collect()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn spans_cover_all_overlaps(
            runs in prop::collection::vec((0_i64..200, 0_i64..20, any::<bool>()), 0..12),
        ) {
            let mut runs_seen = StreamRuns::default();
            let scale = MAX_GAP / 7;
            for (min, len, page) in &runs {
                let (min, max) = (min * scale, (min + len) * scale);
                if *page { runs_seen.add_page(1, min, max) } else { runs_seen.add_log_run(1, min, max) }
            }
            let spans = runs_seen.spans().remove(&1).unwrap_or_default();
            prop_assert!(spans.0.is_sorted_by(|a, b| a.1 < b.0), "{spans:?}");
            for instant in 0..220 {
                let holding = runs.iter().filter(|(min, len, _)| (*min..=min + len).contains(&instant)).count();
                prop_assert!(holding < 2 || spans.contains(instant * scale), "{instant} {spans:?}");
            }
            // Distant runs are not compared.
            let far = |a: &(i64, i64, bool), b: &(i64, i64, bool)| a.0 + a.1 + 8 < b.0 || b.0 + b.1 + 8 < a.0;
            for (i, run) in runs.iter().enumerate() {
                if runs.iter().enumerate().all(|(j, other)| i == j || far(run, other)) {
                    prop_assert!(!spans.overlaps(run.0 * scale, (run.0 + run.1) * scale));
                }
            }
        }
    }

    #[test]
    fn runs_in_order_have_no_spans() {
        let spans = |runs: &[(i64, i64)]| {
            let mut runs_seen = StreamRuns::default();
            runs.iter().for_each(|(min, max)| runs_seen.add_log_run(7, *min, *max));
            runs_seen.spans().remove(&7)
        };
        assert_eq!(spans(&[(0, 10), (11, 20), (21, 30)]), None);
        assert_eq!(spans(&[(0, 10), (10, 20), (20, 30)]), Some(OverlapSpans(vec![(10, 10), (20, 20)])));
        assert_eq!(spans(&[(100, 110), (5, 6), (111, 120), (7, 9), (115, 116)]), Some(OverlapSpans(vec![(115, 116)])));
        assert_eq!(spans(&[(i64::MIN, i64::MIN), (i64::MAX, i64::MAX)]), None);
    }
}
