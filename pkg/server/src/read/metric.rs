//! Metric queries at `query_range` and `query`.

use axum::http::HeaderMap;
use tailwater_logql::ast::MetricExpr;
use tailwater_logql::metric::{Evaluated, Steps, leaves, merge_equal_series};
use tailwater_model::{Labels, Timestamp};
use tailwater_querier::{MetricAnswer, MetricRequest, check_metric};
use tailwater_wire::response::{self, QueryStats, Sample};

use super::QueryContext;
use super::logs::{allowed_range, check_bytes};
use crate::api_error::ApiError;
use crate::app::App;
use crate::params::RangeParams;

/// Header with tags of a query, such as `Source=app,Feature=beta`.
const QUERY_TAGS: &str = "x-query-tags";

/// Value of the tag `Source` in the queries of Grafana's Logs Drilldown.
const DRILLDOWN: &str = "grafana-lokiexplore-app";

/// Evaluates a metric query at one instant.
pub(super) async fn instant(
    app: &App,
    context: &QueryContext,
    expr: MetricExpr,
    time: Timestamp,
) -> Result<Vec<u8>, ApiError> {
    let found = run(app, context, expr, (time, time), Steps::instant(time)).await?;
    let sample = |value| Sample { timestamp: time, value };
    Ok(match found {
        None => response::vector(&[], &[], &stats(context, None, 0)),
        Some(MetricAnswer { value: Evaluated::Scalar(value), warnings, .. }) => {
            response::scalar(sample(value), &warnings, &stats(context, None, 1))
        }
        Some(found) => {
            let Evaluated::Series(series) = &found.value else { return Ok(Vec::new()) };
            let samples: Vec<_> = series.iter().filter_map(|s| Some((s.labels.clone(), sample(s.get(0)?)))).collect();
            response::vector(&samples, &found.warnings, &stats(context, Some(&found), samples.len()))
        }
    })
}

/// Evaluates a metric query at the steps of a range.
pub(super) async fn range(
    app: &App,
    context: &QueryContext,
    expr: MetricExpr,
    params: &RangeParams,
) -> Result<Vec<u8>, ApiError> {
    let RangeParams { start, end, step, .. } = params;
    let steps = Steps::aligned(*start, *end, *step);
    let Some(found) = run(app, context, expr, (*start, *end), steps).await? else {
        return Ok(response::matrix(&[], &[], &stats(context, None, 0)));
    };

    let Evaluated::Series(series) = &found.value else { return Ok(Vec::new()) };
    let series: Vec<(Labels, Vec<Sample>)> = merge_equal_series(series)
        .map(|(labels, points)| {
            let sample = |(step, value)| Sample { timestamp: steps.time(step), value };
            (labels.clone(), points.map(sample).collect())
        })
        .collect();
    let returned = series.iter().map(|(_, samples)| samples.len()).sum();
    Ok(response::matrix(&series, &found.warnings, &stats(context, Some(&found), returned)))
}

/// Runs a query. Returns `None` if the whole range is before `max_query_lookback`.
async fn run(
    app: &App,
    context: &QueryContext,
    expr: MetricExpr,
    (start, end): (Timestamp, Timestamp),
    mut steps: Steps,
) -> Result<Option<MetricAnswer>, ApiError> {
    check_metric(&expr, &context.limits)?;
    let selectors: Vec<_> = leaves(&expr).iter().map(|leaf| leaf.aggregation.log.selector.clone()).collect();
    if !selectors.is_empty() {
        let Some((allowed, _)) = allowed_range(context, start, end)? else { return Ok(None) };
        if allowed > start && steps.step > 0 {
            // Steps before `max_query_lookback` are left out.
            steps = Steps::range(Steps::floor(allowed, start, steps.step), steps.end(), steps.step);
        }
        let longest = leaves(&expr).iter().map(|leaf| leaf.aggregation.range).max().unwrap_or_default();
        check_bytes(app, context, selectors, allowed.saturating_sub(longest), end).await?;
    }

    let request =
        MetricRequest { views: context.views.clone(), expr, steps, max_series: context.limits.max_query_series };
    if is_from_drilldown(&context.headers) {
        return Ok(Some(app.querier.evaluate_largest(&request).await?));
    }
    Ok(Some(app.querier.evaluate(&request).await?))
}

/// Reads the tags as Loki does: only the first header counts, case is ignored, and spaces are not.
fn is_from_drilldown(headers: &HeaderMap) -> bool {
    let Some(tags) = headers.get(QUERY_TAGS) else { return false };

    String::from_utf8_lossy(tags.as_bytes()).split(',').any(|tag| {
        let parts: Vec<_> = tag.split('=').filter(|part| !part.is_empty()).collect();
        matches!(parts[..], [name, value] if name.eq_ignore_ascii_case("source") && value.eq_ignore_ascii_case(DRILLDOWN))
    })
}

fn stats(context: &QueryContext, found: Option<&MetricAnswer>, returned: usize) -> QueryStats {
    let scanned = found.map(|found| found.scanned).unwrap_or_default();
    QueryStats {
        bytes: scanned.bytes,
        lines: scanned.lines,
        column_lines: scanned.column_lines,
        matched: scanned.matched,
        batches: scanned.batches,
        blocks: scanned.blocks,
        returned: returned as u64,
        logs: found.map_or(0, |found| found.logs),
        took: context.started_at.elapsed(),
        queued: context.queued,
    }
}
