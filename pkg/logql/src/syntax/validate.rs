//! Rules for expressions beyond the grammar. They are checked when an expression is built, and
//! violations are reported after the whole text was parsed.

use tailwater_golang::{number, regex};

use super::checks;
use crate::ast::{Grouping, MatchOp, Matcher, RangeOp, Unwrap, VectorOp};
use crate::error::Error;

const SELECTS_NOTHING: &str = "queries require at least one regexp or equality matcher that does not have an empty-compatible \
    value. For instance, app=~\".*\" does not meet this requirement, but app=~\".+\" will";

/// Checks that at least one matcher refuses the empty value. Otherwise the query would select every
/// stream.
pub(crate) fn selector(matchers: &[Matcher]) -> Result<(), Error> {
    for matcher in matchers {
        let accepts_empty = match matcher.op {
            MatchOp::Eq => matcher.value.as_bytes().is_empty(),
            MatchOp::Neq => !matcher.value.as_bytes().is_empty(),
            MatchOp::Re | MatchOp::NotRe => matches_empty(matcher)?,
        };
        if !accepts_empty {
            return Ok(());
        }
    }
    Err(Error::invalid(SELECTS_NOTHING))
}

fn matches_empty(matcher: &Matcher) -> Result<bool, Error> {
    let matches = regex::compile_anchored(&matcher.value.0, true).map_err(Error::Invalid)?.is_match(b"");
    Ok(matches == (matcher.op == MatchOp::Re))
}

/// Checks parameter, grouping and unwrap of a range aggregation. Returns the parameter.
pub(crate) fn range(
    op: RangeOp,
    parameter: Option<&str>,
    grouping: Option<&Grouping>,
    unwrap: Option<&Unwrap>,
) -> Result<Option<f64>, Error> {
    let parameter = match (parameter, op) {
        (Some(text), RangeOp::QuantileOverTime) => Some(
            number::parse_float(text)
                .map_err(|e| Error::invalid(format!("invalid parameter for operation {op}: {e}")))?,
        ),
        (Some(text), _) => return Err(Error::invalid(format!("parameter {text} not supported for operation {op}"))),
        (None, RangeOp::QuantileOverTime) => {
            return Err(Error::invalid(format!("parameter required for operation {op}")));
        }
        (None, _) => None,
    };
    if grouping.is_some() && !may_group(op) {
        return Err(Error::invalid(format!("grouping not allowed for {op} aggregation")));
    }
    match unwrap {
        Some(_) if !aggregates_values(op) => Err(Error::invalid(format!("invalid aggregation {op} with unwrap"))),
        None if !aggregates_lines(op) => Err(Error::invalid(format!("invalid aggregation {op} without unwrap"))),
        _ => Ok(parameter),
    }
}

/// Checks the arguments of `approx_count_distinct`.
pub(crate) fn count_distinct(
    label: &str,
    range_nanos: i64,
    grouping: Option<&Grouping>,
    unwrap: Option<&Unwrap>,
) -> Result<(), Error> {
    let op = RangeOp::ApproxCountDistinct;
    let fault = match grouping {
        _ if unwrap.is_some() => format!("unwrap is not supported for {op}"),
        _ if range_nanos <= 0 => format!("{op} requires a positive range"),
        Some(grouping) if grouping.without => format!("without is not supported for {op}; use by"),
        Some(by) if by.labels.iter().any(|name| name == label) => {
            format!("{op} cannot group by the counted field {label:?}")
        }
        _ => return Ok(()),
    };
    Err(Error::invalid(fault))
}

fn may_group(op: RangeOp) -> bool {
    use RangeOp::*;
    matches!(
        op,
        AvgOverTime
            | StddevOverTime
            | StdvarOverTime
            | QuantileOverTime
            | MaxOverTime
            | MinOverTime
            | FirstOverTime
            | LastOverTime
            | ApproxCountDistinct
    )
}

fn aggregates_values(op: RangeOp) -> bool {
    !matches!(op, RangeOp::CountOverTime | RangeOp::BytesOverTime | RangeOp::BytesRate)
}

fn aggregates_lines(op: RangeOp) -> bool {
    use RangeOp::*;
    matches!(op, CountOverTime | BytesOverTime | Rate | BytesRate | AbsentOverTime)
}

/// Checks parameter and grouping of a vector aggregation. Returns the parameter. The unbalanced
/// parentheses are Loki's.
pub(crate) fn vector(op: VectorOp, parameter: Option<&str>, grouping: Option<&Grouping>) -> Result<Option<i64>, Error> {
    let limited = op.is_ranking();
    let parameter = match parameter {
        Some(text) if limited => match number::atoi(text) {
            Ok(count) if count > 0 => Some(count),
            Ok(_) => return Err(Error::invalid(format!("invalid parameter (must be greater than 0) {op}({text}"))),
            Err(_) => return Err(Error::invalid(format!("invalid parameter {op}({text},"))),
        },
        Some(text) => return Err(Error::invalid(format!("unsupported parameter for operation {op}({text},"))),
        None if limited => return Err(Error::invalid(format!("parameter required for operation {op}"))),
        None => None,
    };
    match (op, grouping) {
        (VectorOp::ApproxTopk, Some(_)) => Err(Error::invalid(format!("grouping not allowed for {op} aggregation"))),
        (VectorOp::Sort | VectorOp::SortDesc, Some(grouping)) if !grouping.labels.is_empty() => {
            Err(Error::invalid("sort and sort_desc doesn't allow grouping by "))
        }
        _ => Ok(parameter),
    }
}

/// Checks the regular expression of `label_replace`.
pub(crate) fn replacement(pattern: &[u8]) -> Result<(), Error> {
    let anchored = [b"^(?:", pattern, b")$"].concat();
    checks::regex(&anchored).map_err(|e| Error::invalid(format!("invalid regex in label_replace: {e}")))
}
