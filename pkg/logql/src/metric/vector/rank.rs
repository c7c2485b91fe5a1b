//! Aggregations that order or select series and keep their labels: `sort`, `topk` and similar.

use std::cmp::Ordering;
use std::collections::BTreeMap;

use tailwater_model::Labels;

use super::rows::{LazySeries, is_instant};
use crate::ast::{VectorAggregation, VectorOp};
use crate::metric::{Series, Steps};

/// Orders two values. NaN is last in both directions.
fn order(op: VectorOp, a: f64, b: f64) -> Ordering {
    let descending = matches!(op, VectorOp::Topk | VectorOp::SortDesc | VectorOp::ApproxTopk);
    let (first, second) = if descending { (b, a) } else { (a, b) };
    first.partial_cmp(&second).unwrap_or_else(|| a.is_nan().cmp(&b.is_nan()))
}

/// `sort` and `sort_desc`. They apply only to instant queries; the series of a range query have no
/// order by value.
pub(super) fn sorted(op: VectorOp, mut series: Vec<Series>, steps: Steps) -> Vec<Series> {
    if is_instant(steps) {
        let value = |series: &Series| series.get(0).unwrap_or(f64::NAN);
        series.sort_by(|a, b| order(op, value(a), value(b)));
    }
    series
}

/// Returns the number of series that `topk` or `bottomk` selects.
pub(super) fn count(of: &VectorAggregation) -> usize {
    of.param.map_or(0, |k| usize::try_from(k).unwrap_or(0))
}

/// Returns true for `topk` and `bottomk` with all series in one group.
pub(super) fn ranks_all(of: &VectorAggregation) -> bool {
    of.op.is_ranking() && of.grouping.is_none()
}

/// Removes the series that a ranking of all of them selects at no step, whatever their order.
pub(super) fn retain_contenders(of: &VectorAggregation, series: &mut Vec<Series>, steps: Steps) {
    let Some(last) = count(of).checked_sub(1) else { return };

    // The worst selected value of each step; `None` where every value is selected.
    let mut thresholds = Vec::with_capacity(steps.count as usize);
    let mut values = Vec::new();
    for step in 0..steps.count {
        values.clear();
        values.extend(series.iter().filter_map(|one| one.get(step)));
        let is_contested = last < values.len();
        thresholds.push(is_contested.then(|| *values.select_nth_unstable_by(last, |a, b| order(of.op, *a, *b)).1));
    }

    let contends = |(step, value): (u32, f64)| {
        let threshold = thresholds.get(step as usize).copied().flatten();
        threshold.is_none_or(|threshold| order(of.op, value, threshold).is_le())
    };
    series.retain(|one| one.iter().any(contends));
}

/// `topk` and `bottomk`: selects the first `count` series of each group per step. Of equal values,
/// earlier series take precedence. In an instant query the result is ordered by value.
pub(super) fn select_top(
    op: VectorOp,
    count: usize,
    series: &[Series],
    groups: &BTreeMap<Labels, Vec<usize>>,
    steps: Steps,
) -> Vec<Series> {
    let before = |&(a, at): &(f64, usize), &(b, bt): &(f64, usize)| order(op, a, b).then(at.cmp(&bt));
    let mut rows: Vec<LazySeries> = series.iter().map(|_| LazySeries::default()).collect();
    let mut by_value = Vec::new();
    let mut values: Vec<(f64, usize)> = Vec::new();
    for members in groups.values() {
        for step in 0..steps.count {
            values.clear();
            values.extend(members.iter().filter_map(|&at| Some((series.get(at)?.get(step)?, at))));
            if count < values.len() {
                values.select_nth_unstable_by(count, before);
                values.truncate(count);
            }
            if is_instant(steps) {
                values.sort_by(before);
                by_value.extend(values.iter().map(|&(_, at)| at));
            }
            for &(value, at) in &values {
                if let (Some(row), Some(from)) = (rows.get_mut(at), series.get(at)) {
                    row.set(&from.labels, steps, step, value);
                }
            }
        }
    }
    if !is_instant(steps) {
        return rows.into_iter().filter_map(LazySeries::into_series).collect();
    }
    by_value.into_iter().filter_map(|at| std::mem::take(rows.get_mut(at)?).into_series()).collect()
}
