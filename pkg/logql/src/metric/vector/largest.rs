//! The largest series of a result, for clients that prefer a part of it to an error.
//!
//! Invariant: the size of a series is the sum of its values over all steps, without NaN. Of equal
//! sizes the first labels win, so the choice does not depend on the order of the input.

use std::hash::{DefaultHasher, Hash as _, Hasher as _};

use tailwater_model::Labels;

use super::aggregate::distinguishes;
use super::rows::is_instant;
use crate::ast::{Grouping, MetricExpr, VectorOp};
use crate::metric::{Series, Steps};

/// Keeps the `limit` largest series of a result, in their order. Returns false if these are all.
pub fn retain_largest(series: &mut Vec<Series>, steps: Steps, limit: usize) -> bool {
    let mut ranked = Vec::new();
    let mut first = 0;
    for equal in series.chunk_by(|a, b| !is_instant(steps) && a.labels == b.labels) {
        let values = equal.iter().flat_map(Series::iter).map(|(_, value)| value).filter(|value| !value.is_nan());
        let size = values.reduce(|sum, value| sum + value).filter(|sum| !sum.is_nan());
        ranked.push((size.unwrap_or(f64::NEG_INFINITY), first..first + equal.len()));
        first += equal.len();
    }
    if ranked.len() <= limit {
        return false;
    }

    ranked.sort_by(|(a_size, a), (b_size, b)| {
        b_size.total_cmp(a_size).then_with(|| series[a.start].labels.cmp(&series[b.start].labels))
    });
    let mut is_kept = vec![false; series.len()];
    for (_, places) in ranked.into_iter().take(limit) {
        is_kept[places].fill(true);
    }

    let mut is_kept = is_kept.into_iter();
    series.retain(|_| is_kept.next() == Some(true));
    true
}

/// Division of the series of a range aggregation into parts that can be evaluated one by one.
pub struct Partition<'a> {
    /// `None`: each series is a result of its own.
    grouping: Option<&'a Grouping>,
}

impl<'a> Partition<'a> {
    /// Returns the partition for a range aggregation, or for a grouped aggregation of one.
    #[must_use]
    pub fn of(expr: &'a MetricExpr) -> Option<Self> {
        match expr {
            MetricExpr::Range(_) => Some(Self { grouping: None }),
            MetricExpr::Vector(of) if matches!(of.op, VectorOp::Sort | VectorOp::SortDesc) => None,
            MetricExpr::Vector(of) if matches!(of.inner, MetricExpr::Range(_)) => {
                Some(Self { grouping: Some(of.grouping.as_ref()?) })
            }
            _ => None,
        }
    }

    /// Returns a number that is equal for all series that contribute to the same result.
    #[must_use]
    pub fn key(&self, labels: &Labels) -> u64 {
        let mut hasher = DefaultHasher::new();
        for (name, value) in labels.iter() {
            if !value.is_empty() && self.grouping.is_none_or(|grouping| distinguishes(grouping, name)) {
                (name, value).hash(&mut hasher);
            }
        }
        hasher.finish()
    }
}
