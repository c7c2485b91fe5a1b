//! Evaluation of metric expressions, from the series of all range aggregations to the result.
//!
//! Operators process whole series, operands first. Groups, signatures and result labels depend only
//! on labels and are computed once per series. Each step is nevertheless independent: a series
//! without a value at a step takes no part in its sums and matches.
//!
//! Nothing here recurses. Memory grows with series times steps of the operands being processed.

mod aggregate;
mod binary;
mod error;
mod largest;
mod leaves;
mod matching;
mod rank;
mod replace;
mod rows;

use std::collections::{BTreeMap, HashSet};
use std::sync::atomic::{AtomicBool, Ordering};

use super::{Series, Steps};
use crate::ast::{MetricExpr, VectorOp};
pub use error::{EvaluationError, EvaluationErrorKind};
pub use largest::{Partition, retain_largest};
pub use leaves::{Leaf, leaves};
use rows::{is_instant, normalize, sorted_by_labels};
use tailwater_model::Labels;

/// Limits of an evaluation.
#[derive(Clone, Copy, Debug)]
pub struct EvaluationLimits {
    /// Maximum number of series in the result; 0 is unlimited.
    pub max_query_series: u32,
}

impl EvaluationLimits {
    /// Series with equal labels count separately in an instant query and once in a range query.
    fn check(self, nodes: &[&MetricExpr], series: &[Series], steps: Steps) -> Result<(), EvaluationError> {
        let equal = |a: &Series, b: &Series| !is_instant(steps) && a.labels == b.labels;
        let limit = self.max_query_series;
        if limit > 0 && series.chunk_by(equal).count() > limit as usize {
            let ranks = |node: &&MetricExpr| matches!(node, MetricExpr::Vector(of) if of.op.is_ranking());
            return Err(if nodes.iter().any(ranks) {
                EvaluationError::TooManyRanked { limit }
            } else {
                EvaluationError::TooManySeries { limit, cause: name_multiplier(series) }
            });
        }
        Ok(())
    }
}

/// Names the label with the most values, from a sample that is spread over the series.
fn name_multiplier(series: &[Series]) -> String {
    const MAX_SAMPLE: usize = 10_000;

    let mut values = BTreeMap::<&str, HashSet<&str>>::new();
    for one in series.iter().step_by(series.len().div_ceil(MAX_SAMPLE).max(1)) {
        for (name, value) in one.labels.iter() {
            values.entry(name).or_default().insert(value);
        }
    }

    let most = values.iter().rev().max_by_key(|(_, values)| values.len());
    let Some((name, values)) = most.filter(|(_, values)| values.len() > 1) else { return String::new() };
    let bound = if series.len() > MAX_SAMPLE { "at least " } else { "" };
    format!("; the label {name} has {bound}{} values, and sum without ({name}) (...) leaves it out", values.len())
}

/// Result of a metric query.
#[derive(Clone, Debug)]
pub enum Evaluated {
    /// Number; only for instant queries.
    Scalar(f64),
    /// Series in result order, each with at least one value. In a range query, adjacent series with
    /// equal labels form one series of the response: see [`merge_equal_series`].
    Series(Vec<Series>),
}

/// Intermediate result.
enum Operand {
    Scalar(f64),
    Series(Vec<Series>),
}

/// Returns true if the expression has `approx_topk`, which a tenant must enable. It gives the exact
/// result of `topk`.
#[must_use]
pub fn has_approx_topk(expr: &MetricExpr) -> bool {
    leaves::nodes(expr).iter().any(|node| matches!(node, MetricExpr::Vector(of) if of.op == VectorOp::ApproxTopk))
}

/// Evaluates an expression. `leaves` are the series of its range aggregations in the order of
/// [`leaves()`], each with as many steps as `steps`. The series of one aggregation have different
/// labels. Missing entries have no series.
///
/// If `steps.step` is 0, this is an instant query:
/// * a number is returned as a number;
/// * series are sorted by labels unless the expression contains `sort` or `sort_desc`;
/// * series that `label_replace` made equal are all listed.
///
/// In a range query a number is a series without labels, and series are sorted by labels.
///
/// # Errors Returns an [`EvaluationError`] if an operator fails at any step. If several fail, any
/// of them is reported.
pub fn evaluate(
    expr: &MetricExpr,
    steps: Steps,
    leaves: Vec<Vec<Series>>,
    limits: EvaluationLimits,
) -> Result<Evaluated, EvaluationError> {
    evaluate_until(expr, steps, leaves, limits, &AtomicBool::new(false))
}

/// Like [`evaluate`], but it begins no operator after `stop` is set. The result is then empty.
///
/// # Errors Same as [`evaluate`].
pub fn evaluate_until(
    expr: &MetricExpr,
    steps: Steps,
    leaves: Vec<Vec<Series>>,
    limits: EvaluationLimits,
    stop: &AtomicBool,
) -> Result<Evaluated, EvaluationError> {
    let nodes = leaves::nodes(expr);
    let mut leaves = leaves.into_iter();
    let mut values: Vec<Operand> = Vec::new();
    for (at, node) in nodes.iter().enumerate() {
        if stop.load(Ordering::Relaxed) {
            return Ok(Evaluated::Series(Vec::new()));
        }

        // Operands are evaluated first and popped from the end.
        let mut operand = || values.pop().unwrap_or(Operand::Series(Vec::new()));
        let value = match node {
            MetricExpr::Range(_) => Operand::Series(leaf(leaves.next().unwrap_or_default(), &nodes[at + 1..], steps)),
            MetricExpr::Literal(value) => Operand::Scalar(*value),
            MetricExpr::VectorLiteral(value) => Operand::Series(Operand::Scalar(*value).into_series(steps)),
            MetricExpr::Vector(of) => Operand::Series(aggregate::aggregate(of, operand().into_series(steps), steps)),
            MetricExpr::LabelReplace(of) => Operand::Series(replace::label_replace(of, operand().into_series(steps))?),
            MetricExpr::Binary(of) => {
                let (right, left) = (operand(), operand());
                binary::binary(of, left, right, steps)?
            }
        };
        values.push(match value {
            Operand::Series(series) => Operand::Series(normalize(series, steps)),
            number => number,
        });
    }
    let mut series = match values.pop() {
        Some(Operand::Scalar(value)) if is_instant(steps) => return Ok(Evaluated::Scalar(value)),
        Some(value) => value.into_series(steps),
        None => Vec::new(),
    };
    let sorts = |node: &&MetricExpr| match node {
        MetricExpr::Vector(of) => matches!(of.op, VectorOp::Sort | VectorOp::SortDesc),
        _ => false,
    };
    if is_instant(steps) && !nodes.iter().any(sorts) {
        series = sorted_by_labels(series);
    }
    limits.check(&nodes, &series, steps)?;
    Ok(Evaluated::Series(series))
}

/// Sorts the series of a range aggregation, so that the result does not depend on the order in
/// which they were found. `later` are the nodes after it, where an aggregation follows its operand.
fn leaf(mut series: Vec<Series>, later: &[&MetricExpr], steps: Steps) -> Vec<Series> {
    series.retain(|series| !series.is_empty());

    // Most series of a ranking lose by their values alone, and need not be sorted.
    let ranking = match later {
        [MetricExpr::Vector(sum), MetricExpr::Vector(ranking), ..]
            if sum.op == VectorOp::Sum && rank::ranks_all(ranking) =>
        {
            let grouping = sum.grouping.as_ref();
            series.iter().all(|one| aggregate::keeps_labels(grouping, &one.labels)).then_some(ranking)
        }
        [MetricExpr::Vector(ranking), ..] if rank::ranks_all(ranking) => Some(ranking),
        _ => None,
    };
    if let Some(ranking) = ranking {
        rank::retain_contenders(ranking, &mut series, steps);
    }
    sorted_by_labels(series)
}

/// Returns the series of a range query's response, with their points in order of time.
/// `label_replace` and `without` may make several series equal. They are merged into one series,
/// which has several points at steps where several of them have a value.
pub fn merge_equal_series(series: &[Series]) -> impl Iterator<Item = (&Labels, impl Iterator<Item = (u32, f64)> + '_)> {
    series.chunk_by(|a, b| a.labels == b.labels).filter_map(|equal| {
        let steps = equal.iter().map(Series::steps).max().unwrap_or(0);
        let at = move |step| equal.iter().filter_map(move |series| Some((step, series.get(step)?)));
        Some((&equal.first()?.labels, (0..steps).flat_map(at)))
    })
}

#[cfg(test)]
mod tests;
