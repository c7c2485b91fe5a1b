//! Aggregations over series, such as `sum by (…) (…)`.
//!
//! A group has a value at every step at which one of its series has one. Values are combined in the
//! order of the series.

use std::collections::BTreeMap;

use tailwater_model::Labels;

use super::rank;
use super::rows::{no_labels, restricted};
use crate::ast::{Grouping, VectorAggregation, VectorOp};
use crate::metric::{Series, Steps};

pub(super) fn aggregate(of: &VectorAggregation, series: Vec<Series>, steps: Steps) -> Vec<Series> {
    let grouping = of.grouping.as_ref();
    match of.op {
        VectorOp::Sort | VectorOp::SortDesc => rank::sorted(of.op, series, steps),
        VectorOp::Topk | VectorOp::Bottomk | VectorOp::ApproxTopk => {
            rank::select_top(of.op, rank::count(of), &series, &groups(&series, grouping), steps)
        }

        VectorOp::Sum if is_grouped(&series, grouping) => series,
        VectorOp::Sum
        | VectorOp::Avg
        | VectorOp::Min
        | VectorOp::Max
        | VectorOp::Count
        | VectorOp::Stddev
        | VectorOp::Stdvar => {
            let groups = groups(&series, grouping);
            let one = |(key, members): (&Labels, &Vec<usize>)| {
                let members = members.iter().filter_map(|&at| series.get(at));
                folded(of.op, answered_labels(key, grouping), members, steps)
            };
            groups.iter().map(one).collect()
        }
    }
}

/// Returns true if each series is a group of its own with the same labels, and in the order of
/// groups. That is the rule after a grouping was pushed down.
fn is_grouped(series: &[Series], grouping: Option<&Grouping>) -> bool {
    series.iter().all(|one| keeps_labels(grouping, &one.labels)) && series.is_sorted_by(|a, b| a.labels < b.labels)
}

/// Returns true if the group of a series has the labels of the series.
pub(super) fn keeps_labels(grouping: Option<&Grouping>, labels: &Labels) -> bool {
    let Some(grouping) = grouping else { return labels.is_empty() };
    labels.iter().all(|(name, value)| distinguishes(grouping, name) && !(grouping.without && value.is_empty()))
}

pub(super) fn distinguishes(grouping: &Grouping, name: &str) -> bool {
    let is_listed = grouping.labels.iter().any(|label| label == name);
    if grouping.without { !is_listed && name != "__name__" } else { is_listed }
}

/// Returns the indexes of the series of each group, by the labels that distinguish groups.
fn groups(series: &[Series], grouping: Option<&Grouping>) -> BTreeMap<Labels, Vec<usize>> {
    let mut groups: BTreeMap<Labels, Vec<usize>> = BTreeMap::new();
    let Some(grouping) = grouping else {
        if !series.is_empty() {
            groups.insert(no_labels(), (0..series.len()).collect());
        }
        return groups;
    };

    for (at, one) in series.iter().enumerate() {
        let key = restricted(&one.labels, |name, _| distinguishes(grouping, name));
        groups.entry(key).or_default().push(at);
    }
    groups
}

/// Returns the labels of a group in the result. Empty labels distinguish groups, but `without`
/// omits them.
fn answered_labels(key: &Labels, grouping: Option<&Grouping>) -> Labels {
    match grouping {
        Some(Grouping { without: true, .. }) => restricted(key, |_, value| !value.is_empty()),
        _ => key.clone(),
    }
}

fn folded<'a>(op: VectorOp, labels: Labels, members: impl Iterator<Item = &'a Series>, steps: Steps) -> Series {
    match op {
        VectorOp::Sum => fold(labels, members, steps, |v| v, |sum, v| sum + v, |sum| sum),
        VectorOp::Min => {
            fold(labels, members, steps, |v| v, |min, v| if v < min || min.is_nan() { v } else { min }, |min| min)
        }
        VectorOp::Max => {
            fold(labels, members, steps, |v| v, |max, v| if v > max || max.is_nan() { v } else { max }, |max| max)
        }
        VectorOp::Avg => fold(labels, members, steps, |v| (1.0, v), mean, |(_, mean)| mean),
        VectorOp::Stddev => {
            fold(labels, members, steps, RunningVariance::first, RunningVariance::next, |m| m.variance().sqrt())
        }
        VectorOp::Stdvar => {
            fold(labels, members, steps, RunningVariance::first, RunningVariance::next, |m| m.variance())
        }
        // The remaining operators select series and are handled elsewhere.
        _ => fold(labels, members, steps, |_| 1.0, |count, _| count + 1.0, |count| count),
    }
}

fn fold<'a, A: Copy>(
    labels: Labels,
    members: impl Iterator<Item = &'a Series>,
    steps: Steps,
    first: impl Fn(f64) -> A,
    next: impl Fn(A, f64) -> A,
    last: impl Fn(A) -> f64,
) -> Series {
    let mut folded: Vec<Option<A>> = vec![None; steps.count as usize];
    for series in members {
        for (step, value) in series.iter() {
            if let Some(slot) = folded.get_mut(step as usize) {
                *slot = Some(slot.map_or_else(|| first(value), |so_far| next(so_far, value)));
            }
        }
    }
    let mut out = Series::empty(labels, steps.count);
    for (step, value) in (0..).zip(folded) {
        if let Some(value) = value {
            out.set(step, last(value));
        }
    }
    out
}

/// Running mean, which does not overflow like a sum. An infinite mean persists until it meets the
/// opposite infinity or NaN, because the difference to it would be NaN.
fn mean((count, mean): (f64, f64), value: f64) -> (f64, f64) {
    let count = count + 1.0;
    let stays = mean.is_infinite() && (value.is_finite() || value == mean);
    (count, if stays { mean } else { mean + (value - mean) / count })
}

/// Welford's running mean and variance.
#[derive(Clone, Copy)]
struct RunningVariance {
    count: f64,
    mean: f64,
    /// Sum of squared deviations from the mean.
    spread: f64,
}

impl RunningVariance {
    fn first(value: f64) -> Self {
        Self { count: 1.0, mean: value, spread: 0.0 }
    }

    fn next(self, value: f64) -> Self {
        let count = self.count + 1.0;
        let off = value - self.mean;
        let mean = self.mean + off / count;
        Self { count, mean, spread: self.spread + off * (value - mean) }
    }

    /// Population variance.
    fn variance(self) -> f64 {
        self.spread / self.count
    }
}
