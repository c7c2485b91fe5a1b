//! Queries about the content of lines: `detected_labels`, `detected_fields` and `patterns`.

use std::sync::Arc;
use std::time::Duration;

use tailwater_logql::ast::Expr;
use tailwater_logql::{parse_selector, syntax};
use tailwater_querier::{LogsRequest, MetaRequest};
use tailwater_wire::log::{Direction, Partial};
use tailwater_wire::response;

use super::logs::{allowed_range, check_limits};
use super::{QueryContext, label_in_path, parse_stoppably, with_warnings};
use crate::api_error::ApiError;
use crate::app::App;
use crate::params::{FieldsParams, parse_step, time_range};

/// Smallest step of `patterns`, in nanoseconds.
const MIN_PATTERN_STEP: i64 = 1_000_000_000;

/// `/loki/api/v1/detected_labels`
pub(crate) async fn detected_labels(app: Arc<App>, context: QueryContext) -> Result<Vec<u8>, ApiError> {
    let (start, end) = time_range(&context.form, context.now).map_err(ApiError::bad_request)?;
    let selectors = match context.form.get("query") {
        "" => Vec::new(),
        query => vec![parse_stoppably(query, parse_selector).await?],
    };
    let Some((start, end)) = allowed_range(&context, start, end)? else { return Ok(response::detected_labels([])) };
    let request = MetaRequest { views: context.views.clone(), selectors, start, end };
    let found = app.querier.detected_labels(&request).await?;
    Ok(with_warnings(&found, |labels| {
        response::detected_labels(labels.iter().map(|l| (l.name.as_str(), l.cardinality)))
    }))
}

/// `/loki/api/v1/detected_fields`
pub(crate) async fn detected_fields(app: Arc<App>, context: QueryContext) -> Result<Vec<u8>, ApiError> {
    let params = FieldsParams::parse(&context.form, context.now).map_err(ApiError::bad_request)?;
    let fields = match lines(&context, &params).await? {
        Some(lines) => app.querier.detected_fields(lines, params.limit as usize).await?,
        None => Partial::default(),
    };
    Ok(with_warnings(&fields, |fields| response::detected_fields(fields, params.limit)))
}

/// `/loki/api/v1/detected_field/{name}/values`
pub(crate) async fn field_values(app: Arc<App>, context: QueryContext) -> Result<Vec<u8>, ApiError> {
    let name = label_in_path(&context.uri)?;
    let params = FieldsParams::parse(&context.form, context.now).map_err(ApiError::bad_request)?;
    let values = match lines(&context, &params).await? {
        Some(lines) => app.querier.field_values(lines, &name, params.limit as usize).await?,
        None => Partial::default(),
    };
    Ok(with_warnings(&values, |values| response::field_values(values, params.limit)))
}

/// The request for the lines to examine: the newest ones of the query.
async fn lines(context: &QueryContext, params: &FieldsParams) -> Result<Option<LogsRequest>, ApiError> {
    let Expr::Log(expr) = parse_stoppably(context.form.get("query"), syntax::parse).await? else {
        return Err(ApiError::bad_request("only log selector is supported"));
    };
    check_limits(context, &expr, params.line_limit)?;
    let range = allowed_range(context, params.start, params.end)?;
    Ok(range.map(|(start, end)| LogsRequest {
        views: context.views.clone(),
        expr,
        start,
        end,
        limit: params.line_limit as usize,
        direction: Direction::Backward,
        interval: Duration::ZERO,
    }))
}

/// `/loki/api/v1/patterns`
pub(crate) async fn patterns(app: Arc<App>, context: QueryContext) -> Result<Vec<u8>, ApiError> {
    let (start, end) = time_range(&context.form, context.now).map_err(ApiError::bad_request)?;
    let step = parse_step(&context.form, start, end).map_err(ApiError::bad_request)?;
    let selector = parse_stoppably(context.form.get("query"), parse_selector).await?;
    let Some((start, end)) = allowed_range(&context, start, end)? else { return Ok(response::patterns(&[], &[])) };
    let request = MetaRequest { views: context.views.clone(), selectors: vec![selector], start, end };
    let found = app.querier.patterns(&request, step.max(MIN_PATTERN_STEP)).await?;
    Ok(response::patterns(&found.value, &found.warnings))
}
