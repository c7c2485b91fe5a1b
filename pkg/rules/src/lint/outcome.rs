//! Finds queries whose result does not depend on the lines in the way that their author expects.
//!
//! The analysis bounds the values of each subexpression. It errs towards "anything can happen", so
//! that it reports only what is certain.

use tailwater_golang::number::format_v;
use tailwater_logql::ast::{BinOp, BinaryOp, MetricExpr, RangeAggregation, RangeOp, VectorAggregation, VectorOp};
use tailwater_logql::metric::leaves;

use super::{Check, Remark};

/// Subexpressions below this depth count as unknown.
const MAX_DEPTH: usize = 64;

/// The facts about a result that hold for any lines.
#[derive(Clone, Copy)]
struct Bounds {
    least: f64,
    greatest: f64,
    /// False if the result is always empty.
    may_have_series: bool,
    /// True if the result is never empty.
    has_series: bool,
    /// The value of a series that every result has.
    constant: Option<f64>,
    labels: Labelling,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Labelling {
    /// No series has labels.
    None,
    /// Each series has the labels of a stream.
    Streams,
    Unknown,
}

impl Bounds {
    const UNKNOWN: Self = Self {
        least: f64::NEG_INFINITY,
        greatest: f64::INFINITY,
        may_have_series: true,
        has_series: false,
        constant: None,
        labels: Labelling::Unknown,
    };

    fn of_number(value: f64) -> Self {
        Self {
            least: value,
            greatest: value,
            may_have_series: true,
            has_series: true,
            constant: Some(value),
            labels: Labelling::None,
        }
    }
}

/// Returns the remarks on the query of an alerting rule.
pub(super) fn remarks(expr: &MetricExpr) -> Vec<Remark> {
    let mut remarks = Vec::new();

    // A rule without lines is a watchdog, which is meant to fire for ever.
    if leaves(expr).is_empty() {
        if *expr == MetricExpr::Literal(0.0) {
            let text = "it always fires, because every number is an alert, also the 0 of a false comparison; \
                        write `vector(0) > 1` for a rule that never fires";
            remarks.push(Remark::warning(Check::AlwaysFires, text));
        }
        return remarks;
    }

    let bounds = bounds(expr, 0, &mut remarks);
    if !remarks.is_empty() {
        return remarks;
    }

    if matches!(expr, MetricExpr::Binary(operation) if operation.return_bool) {
        let text = "it fires whether the comparison holds or not, because `bool` returns 0 in place of no series, \
                    and every series is an alert; remove `bool`";
        remarks.push(Remark::warning(Check::AlwaysFires, text));
    } else if bounds.has_series {
        let text = "it always fires, because `or vector(…)` leaves a series in every result, and every series is \
                    an alert, also with the value 0; remove `or vector(…)`, or compare the whole: \
                    `(sum(…) or vector(0)) < 1`";
        remarks.push(Remark::warning(Check::AlwaysFires, text));
    }
    remarks
}

fn bounds(expr: &MetricExpr, depth: usize, remarks: &mut Vec<Remark>) -> Bounds {
    if depth > MAX_DEPTH {
        return Bounds::UNKNOWN;
    }

    match expr {
        MetricExpr::Literal(value) | MetricExpr::VectorLiteral(value) => Bounds::of_number(*value),
        MetricExpr::Range(aggregation) => of_range(aggregation),
        MetricExpr::Vector(aggregation) => of_vector(aggregation, bounds(&aggregation.inner, depth + 1, remarks)),
        MetricExpr::LabelReplace(replace) => {
            Bounds { labels: Labelling::Unknown, ..bounds(&replace.inner, depth + 1, remarks) }
        }
        MetricExpr::Binary(operation) => {
            let left = bounds(&operation.left, depth + 1, remarks);
            let right = bounds(&operation.right, depth + 1, remarks);
            of_binary(operation, left, right, remarks)
        }
    }
}

fn of_range(aggregation: &RangeAggregation) -> Bounds {
    let is_plain = aggregation.grouping.is_none() && aggregation.op != RangeOp::AbsentOverTime;
    let labels = if is_plain { Labelling::Streams } else { Labelling::Unknown };
    let unbounded = Bounds { labels, ..Bounds::UNKNOWN };

    match aggregation.op {
        RangeOp::AbsentOverTime => Bounds { least: 1.0, greatest: 1.0, ..unbounded },
        _ if aggregation.unwrap.is_some() => unbounded,
        RangeOp::CountOverTime => Bounds { least: 1.0, ..unbounded },
        RangeOp::Rate => Bounds { least: f64::MIN_POSITIVE, ..unbounded },
        _ => Bounds { least: 0.0, ..unbounded },
    }
}

fn of_vector(aggregation: &VectorAggregation, inner: Bounds) -> Bounds {
    let is_total = aggregation.grouping.as_ref().is_none_or(|by| !by.without && by.labels.is_empty());
    let labels = if is_total { Labelling::None } else { Labelling::Unknown };
    let grouped = Bounds { constant: None, labels, ..inner };

    match aggregation.op {
        VectorOp::Sort | VectorOp::SortDesc => inner,
        VectorOp::Topk | VectorOp::Bottomk | VectorOp::ApproxTopk => Bounds { constant: None, ..inner },
        VectorOp::Min | VectorOp::Max | VectorOp::Avg => grouped,
        VectorOp::Count => Bounds { least: 1.0, greatest: f64::INFINITY, ..grouped },
        VectorOp::Sum if inner.least >= 0.0 => Bounds { greatest: f64::INFINITY, ..grouped },
        _ => Bounds { least: f64::NEG_INFINITY, greatest: f64::INFINITY, ..grouped },
    }
}

fn of_binary(operation: &BinaryOp, left: Bounds, right: Bounds, remarks: &mut Vec<Remark>) -> Bounds {
    let filtered = Bounds { has_series: false, constant: None, ..left };

    match (operation.op, &operation.left, &operation.right) {
        (BinOp::Or, ..) => {
            remarks.extend(misplaced_threshold(operation));
            of_union(operation, left, right)
        }
        (BinOp::And | BinOp::Unless, ..) => filtered,
        _ if operation.return_bool => Bounds::UNKNOWN,
        (op, operand, MetricExpr::Literal(number)) if is_comparison(op) => {
            of_comparison(operand, left, op, *number, remarks)
        }
        (op, MetricExpr::Literal(number), operand) if is_comparison(op) => {
            // The series may take the number as their value.
            let compared = of_comparison(operand, right, mirrored(op), *number, remarks);
            Bounds { least: f64::NEG_INFINITY, greatest: f64::INFINITY, constant: None, ..compared }
        }
        (BinOp::Mul | BinOp::Div, _, MetricExpr::Literal(factor)) if *factor > 0.0 => scaled(left),
        (BinOp::Mul, MetricExpr::Literal(factor), _) if *factor > 0.0 => scaled(right),
        _ => Bounds::UNKNOWN,
    }
}

/// Returns the bounds after a multiplication with a positive number, which keeps the sign.
fn scaled(operand: Bounds) -> Bounds {
    let least = if operand.least >= 0.0 { operand.least.min(f64::MIN_POSITIVE) } else { f64::NEG_INFINITY };
    Bounds { least, greatest: f64::INFINITY, constant: operand.constant.filter(|value| *value == 0.0), ..operand }
}

fn of_union(operation: &BinaryOp, left: Bounds, right: Bounds) -> Bounds {
    if !right.may_have_series {
        return left;
    }

    // A series without labels is never displaced by those of streams.
    let is_beside =
        operation.matching.is_none() && left.labels == Labelling::Streams && right.labels == Labelling::None;
    Bounds {
        least: left.least.min(right.least),
        greatest: left.greatest.max(right.greatest),
        may_have_series: true,
        has_series: left.has_series || right.has_series,
        constant: if is_beside { right.constant } else { left.constant },
        labels: if left.labels == right.labels { left.labels } else { Labelling::Unknown },
    }
}

/// Finds `A or vector(0) > 5`, where the comparison binds more tightly than its author thinks.
fn misplaced_threshold(union: &BinaryOp) -> Option<Remark> {
    let MetricExpr::Binary(comparison) = &union.right else { return None };
    let MetricExpr::VectorLiteral(default) = comparison.left else { return None };
    let MetricExpr::Literal(number) = comparison.right else { return None };
    let op = comparison.op;

    // Counts are above 0 anyway, so generators of rules get the right result with this form.
    let is_harmless = matches!(op, BinOp::Gt | BinOp::Neq) && number == 0.0 || op == BinOp::Gte && number == 1.0;
    if !is_comparison(op) || is_harmless {
        return None;
    }

    let effect = if holds(op, default, number) { "it always fires" } else { "it fires at any value" };
    let default = format_v(default);
    let threshold = format!("{op} {}", format_v(number));
    let text = format!(
        "{effect}, because `{threshold}` applies only to `vector({default})`; write \
         `(… or vector({default})) {threshold}`"
    );
    Some(Remark::warning(Check::AlwaysFires, text))
}

fn of_comparison(operand: &MetricExpr, values: Bounds, op: BinOp, number: f64, remarks: &mut Vec<Remark>) -> Bounds {
    let at_least = holds(op, values.least, number);
    let at_greatest = holds(op, values.greatest, number);
    let is_inside = values.least < number && number < values.greatest;
    let may_hold = at_least || at_greatest || is_inside;
    let must_hold = at_least && at_greatest && !is_inside;

    let leaves = leaves(operand);
    if values.may_have_series && !may_hold && !leaves.is_empty() {
        let is_absence = leaves.iter().all(|leaf| leaf.aggregation.op == RangeOp::AbsentOverTime);
        let advice = if is_absence {
            "absent_over_time returns 1 or no series; remove the comparison"
        } else if values.least > 0.0 {
            "a window without lines has no series, instead of the value 0; write `absent_over_time(…)`, or \
             `(sum(…) or vector(0)) == 0`"
        } else {
            "no series can have such a value; correct the number or the operator"
        };
        let text = format!("`{op} {}` never holds, because {advice}", format_v(number));
        remarks.push(Remark::warning(Check::NeverFires, text));
    }

    let constant = values.constant.filter(|value| holds(op, *value, number));
    Bounds {
        may_have_series: values.may_have_series && may_hold,
        has_series: constant.is_some() || (values.has_series && must_hold),
        constant,
        ..values
    }
}

fn is_comparison(op: BinOp) -> bool {
    matches!(op, BinOp::Eq | BinOp::Neq | BinOp::Gt | BinOp::Gte | BinOp::Lt | BinOp::Lte)
}

/// Returns the comparison that has the same meaning with its operands swapped.
fn mirrored(op: BinOp) -> BinOp {
    match op {
        BinOp::Gt => BinOp::Lt,
        BinOp::Gte => BinOp::Lte,
        BinOp::Lt => BinOp::Gt,
        BinOp::Lte => BinOp::Gte,
        other => other,
    }
}

fn holds(op: BinOp, left: f64, right: f64) -> bool {
    match op {
        BinOp::Eq => left == right,
        BinOp::Gt => left > right,
        BinOp::Gte => left >= right,
        BinOp::Lt => left < right,
        BinOp::Lte => left <= right,
        _ => left != right,
    }
}
