//! Exact quantiles of many windows. Where they overlap widely, each value enters and leaves a
//! Fenwick tree once, so the time does not grow with the overlap.

use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};

use super::{fold, overlap};
use crate::metric::column::Cells;
use crate::metric::grid::Grid;
use crate::metric::quantile::{Ranks, ValueCounts, sort_key};
use crate::metric::series::Series;

/// Number of windows per pane up to which selecting in each is quicker than the tree.
const MAX_SEPARATE_WINDOWS: u32 = 16;

/// Sets the quantile of every window that has a sample, until `stop` is set.
pub(super) fn slide(cells: &Cells<ValueCounts>, q: f64, grid: &Grid, stop: &AtomicBool, out: &mut Series) {
    let overlaps_widely =
        grid.steps().count > MAX_SEPARATE_WINDOWS && grid.window(MAX_SEPARATE_WINDOWS).start < grid.window(0).end;
    if overlaps_widely {
        return slide_tree(cells, q, grid, stop, out);
    }

    for step in (0..grid.steps().count).take_while(|_| !stop.load(Ordering::Relaxed)) {
        if let Some(all) = fold(cells, grid.window(step)) {
            out.set(step, all.quantile(q));
        }
    }
}

fn slide_tree(cells: &Cells<ValueCounts>, q: f64, grid: &Grid, stop: &AtomicBool, out: &mut Series) {
    let mut tree = CountTree::new(runs_of(cells, cells.range()).map(|(value, _)| value).collect());
    let mut last = 0..0;
    for step in 0..grid.steps().count {
        // Each window overlaps the last one, so no pane is skipped.
        let window = grid.window(step);
        let entering = runs_of(cells, last.end.max(window.start)..window.end);
        let leaving = runs_of(cells, last.start..window.start.min(last.end));
        for (value, change) in entering.chain(leaving.map(|(value, count)| (value, count.wrapping_neg()))) {
            if stop.load(Ordering::Relaxed) {
                return;
            }
            tree.add(value, change);
        }

        if tree.total > 0 {
            out.set(step, tree.quantile(q));
        }
        last = window;
    }
}

/// Returns the values of some panes, with their counts.
fn runs_of(cells: &Cells<ValueCounts>, panes: Range<u64>) -> impl Iterator<Item = (f64, u64)> {
    let present = overlap(&panes, &cells.range()).filter_map(|pane| cells.get(pane));
    present.flat_map(|cell| cell.parts().0.iter().copied())
}

/// A multiset of values that are known beforehand. Sums wrap, so a negated count removes a value.
struct CountTree {
    /// Ascending and distinct.
    values: Vec<f64>,
    /// Entry `i` is the sum of the counts of the values `i & (i + 1)` to `i`.
    sums: Vec<u64>,
    total: u64,
}

impl CountTree {
    fn new(mut values: Vec<f64>) -> Self {
        values.sort_unstable_by_key(|value| sort_key(*value));
        values.dedup_by_key(|value| sort_key(*value));
        values.shrink_to_fit();
        Self { sums: vec![0; values.len()], values, total: 0 }
    }

    fn add(&mut self, value: f64, count: u64) {
        let key = sort_key(value);
        let mut index = self.values.partition_point(|other| sort_key(*other) < key);
        while let Some(sum) = self.sums.get_mut(index) {
            *sum = sum.wrapping_add(count);
            index |= index + 1;
        }
        self.total = self.total.wrapping_add(count);
    }

    fn quantile(&self, q: f64) -> f64 {
        match Ranks::new(q, self.total) {
            Ok(ranks) => ranks.interpolate(self.nth(ranks.low), self.nth(ranks.high)),
            Err(constant) => constant,
        }
    }

    /// Returns the sample of a 0-based rank.
    fn nth(&self, mut rank: u64) -> f64 {
        let mut skipped = 0;
        let mut width = self.sums.len().next_power_of_two();
        while width > 0 {
            if let Some(sum) = self.sums.get(skipped + width - 1).filter(|sum| **sum <= rank) {
                rank -= sum;
                skipped += width;
            }
            width /= 2;
        }
        self.values.get(skipped).copied().unwrap_or(f64::NAN)
    }
}
