//! The beginning of young logs. Time without logs would lower the rates of a side, so that steady
//! traffic seemed to have grown.
//!
//! The logs are the streams of the query, whatever its filters. The calm time before a first error
//! therefore counts, and so does the time before one of several services begins.

use std::time::Duration;

use tailwater_logql::ast::{LogExpr, MatchOp, Matcher};
use tailwater_meaning::level::LEVEL_LABELS;
use tailwater_model::Timestamp;
use tailwater_wire::log::Direction;

use super::CompareRequest;
use super::count::{Sides, Span};
use crate::{Error, LogsRequest, Querier};

/// A side stays whole if its logs begin within this part of it.
const NEGLIGIBLE_PART: f64 = 0.05;

/// The times of one side that are compared.
pub(super) struct Times {
    pub(super) spans: Vec<Span>,
    /// The start of the first span, if it was moved.
    pub(super) late_start: Option<Timestamp>,
}

impl Times {
    /// A side that ends before the logs begin stays whole, and has no lines.
    fn since(beginning: Timestamp, whole: &[Span]) -> Self {
        let before = [Span { start: Timestamp::MIN, end: beginning }];
        let spans: Vec<Span> = whole.iter().flat_map(|span| span.without(&before)).collect();
        if spans.is_empty() || seconds_of(&spans) >= (1.0 - NEGLIGIBLE_PART) * seconds_of(whole) {
            return Self { spans: whole.to_vec(), late_start: None };
        }
        Self { late_start: spans.first().map(|span| span.start), spans }
    }
}

fn seconds_of(spans: &[Span]) -> f64 {
    spans.iter().map(|span| span.end.since(span.start).as_secs_f64()).sum()
}

fn times_since(beginning: Timestamp, request: &CompareRequest) -> Sides<Times> {
    Sides { range: Times::since(beginning, &request.range), baseline: Times::since(beginning, &request.baseline) }
}

/// Returns both sides without the time before the logs begin. It asks for at most three lines, and
/// for none if there is no baseline.
pub(super) async fn times_with_logs(querier: &Querier, request: &CompareRequest) -> Result<Sides<Times>, Error> {
    let whole = times_since(Timestamp::MIN, request);
    let Some(range) = Span::around(&request.range) else { return Ok(whole) };
    let Some(baseline) = Span::around(&request.baseline) else { return Ok(whole) };

    let mut sides = [baseline, range];
    sides.sort_by_key(|side| side.start);
    for side in sides {
        let Some(first) = first_line(querier, request, side).await? else { continue };
        let times = times_since(first, request);
        if times.range.late_start.is_none() && times.baseline.late_start.is_none() {
            break;
        }

        // Logs that come in bursts have pauses, which count.
        let start = side.start.saturating_sub(side.end.since(side.start));
        let earlier = Span { start: request.lookback.cut(start).unwrap_or(start), end: side.start };
        let is_pause = earlier.start < earlier.end && first_line(querier, request, earlier).await?.is_some();
        return Ok(if is_pause { whole } else { times });
    }
    Ok(whole)
}

/// Returns the time of the first line in a span. If lines may be missing, that is its start.
async fn first_line(querier: &Querier, request: &CompareRequest, span: Span) -> Result<Option<Timestamp>, Error> {
    let selector = request.expr.selector.iter().map(with_any_level).collect();
    let question = LogsRequest {
        views: request.views.clone(),
        expr: LogExpr { selector, stages: Vec::new() },
        start: span.start,
        end: span.end,
        limit: 1,
        direction: Direction::Forward,
        interval: Duration::ZERO,
    };

    let answer = querier.select_logs(question).await?;
    if !answer.warnings.is_empty() {
        return Ok(Some(span.start));
    }
    Ok(answer.lines.first().map(|(line, _)| line.timestamp))
}

/// Widens a matcher of the level, which is a filter even if a collector has made it a label.
fn with_any_level(matcher: &Matcher) -> Matcher {
    if !LEVEL_LABELS.contains(&matcher.name.as_str()) {
        return matcher.clone();
    }
    Matcher { name: matcher.name.clone(), op: MatchOp::Re, value: ".*".into() }
}
