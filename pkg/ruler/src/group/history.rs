//! Results of missed turns, from a range query.

use tailwater_logql::ast::{BinOp, MetricExpr, RangeOp};
use tailwater_logql::metric::{Evaluated, MAX_STEPS, Steps};
use tailwater_model::Timestamp;
use tailwater_querier::{Error, ErrorKind, MetricRequest};
use tailwater_rules::Pairs;

use super::context::Context;

/// The series of a query at one time, with their values.
pub(super) type Vector = Vec<(Pairs, f64)>;

/// The reason why a query has no complete result.
pub(super) enum Failure {
    /// Lines may be missing, or the server is busy. A later attempt may succeed.
    Incomplete(String),
    /// The query fails on these lines.
    Lasting(String),
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        match error.kind() {
            ErrorKind::BadRequest | ErrorKind::Internal => Self::Lasting(error.to_string()),
            ErrorKind::Overloaded | ErrorKind::Unavailable | ErrorKind::Timeout => Self::Incomplete(error.to_string()),
        }
    }
}

/// Returns the series of a result at one of its steps. A number is a series without labels.
pub(super) fn vector_at(value: &Evaluated, step: u32) -> Vector {
    match value {
        Evaluated::Scalar(value) => vec![(Pairs::new(), *value)],
        Evaluated::Series(all) => {
            let sample = |series: &tailwater_logql::metric::Series| {
                let value = series.get(step)?;
                let labels = series.labels.iter().filter(|(_, value)| !value.is_empty());
                Some((labels.map(|(name, value)| (name.to_owned(), value.to_owned())).collect(), value))
            };
            all.iter().filter_map(sample).collect()
        }
    }
}

/// The turns between two that were evaluated.
pub(super) struct MissedTurns {
    /// Those that are young enough to be evaluated. `None` if there are none.
    pub(super) recent: Option<Steps>,
    /// The number of older ones.
    pub(super) too_old: u64,
}

impl MissedTurns {
    pub(super) fn between(context: &Context, last: Timestamp, next: Timestamp) -> Self {
        let step = context.interval_nanos();
        let longest = context.interval.saturating_mul(MAX_STEPS - 1).min(context.ruler.config.outage_tolerance);
        let first = context.turn_after(last);
        let oldest = context.turn_after(Timestamp(next.saturating_sub(longest).nanos().saturating_sub(1)));

        let start = first.max(oldest).min(next);
        let too_old = (start.nanos().saturating_sub(first.nanos()) / step).try_into().unwrap_or(0);
        let recent = (start < next).then(|| Steps::range(start, next.saturating_sub(context.interval), step));
        Self { recent, too_old }
    }
}

/// Evaluates a query at some turns.
pub(super) async fn evaluate(context: &Context, expr: &MetricExpr, turns: Steps) -> Result<Evaluated, Failure> {
    let views = context.views.clone().map_err(Failure::Lasting)?;
    let steps = Steps { start: turns.start.saturating_sub(context.offset), ..turns };
    // The limit of series holds for each turn, and not for all together. Memory bounds the query.
    let request = MetricRequest { views, expr: expr.clone(), steps, max_series: 0, asked_at: None };

    let _permit = context.ruler.replays.acquire().await;
    let answer = context.ruler.environment.querier.evaluate(&request).await?;
    // The lookback has moved on, so these turns would count less than they did in their time.
    if let Some(warning) = answer.cut_warning {
        return Err(Failure::Lasting(warning));
    }
    if answer.warnings.is_empty() { Ok(answer.value) } else { Err(Failure::Incomplete(answer.warnings.join("; "))) }
}

/// Returns true if a query can get a result from lines that are missing.
pub(super) fn fires_on_silence(expr: &MetricExpr) -> bool {
    let mut open = vec![expr];
    while let Some(node) = open.pop() {
        match node {
            MetricExpr::Range(of) if of.op == RangeOp::AbsentOverTime => return true,
            MetricExpr::Vector(of) => open.push(&of.inner),
            MetricExpr::LabelReplace(of) => open.push(&of.inner),
            MetricExpr::Binary(of) => {
                let is_number = |side: &MetricExpr| matches!(side, MetricExpr::Literal(_));
                let is_upper_bound = match of.op {
                    BinOp::Lt | BinOp::Lte => !is_number(&of.left),
                    BinOp::Gt | BinOp::Gte => is_number(&of.left),
                    op => matches!(op, BinOp::Eq | BinOp::Unless),
                };
                if is_upper_bound {
                    return true;
                }
                open.extend([&of.left, &of.right]);
            }
            MetricExpr::Range(_) | MetricExpr::Literal(_) | MetricExpr::VectorLiteral(_) => {}
        }
    }
    false
}

#[cfg(test)]
mod tests {
    use tailwater_logql::ast::Expr;

    use super::*;

    #[test]
    fn absence_and_upper_bounds_fire_on_silence() {
        for (query, expected) in [
            ("absent_over_time(LOG)", true),
            ("sum(rate(LOG)) < 2", true),
            ("2 > sum(rate(LOG))", true),
            ("vector(1) unless sum(rate(LOG))", true),
            ("(sum(rate(LOG)) or vector(0)) == 0", true),
            ("sum(rate(LOG)) > 2", false),
            ("2 < sum(rate(LOG)) / sum(rate(LOG))", false),
        ] {
            let Ok(Expr::Metric(expr)) = tailwater_logql::parse(&query.replace("LOG", r#"{a="b"}[1m]"#)) else {
                panic!()
            };
            assert_eq!(fires_on_silence(&expr), expected, "{query}");
        }
    }
}
