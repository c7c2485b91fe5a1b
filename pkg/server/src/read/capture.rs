//! `/api/v1/capture`: the lines of a log query as the snapshot of a capture.
//!
//! Invariant: the lines come from the querier with the caller's views, like those of any query.

use std::sync::Arc;

use axum::extract::{Request, State};
use axum::http::header::{CACHE_CONTROL, CONTENT_DISPOSITION, CONTENT_TYPE};
use axum::http::{HeaderValue, StatusCode};
use axum::response::{IntoResponse, Response};
use tailwater_capture::{Batch, Converter, MemoryCapture};
use tailwater_logql::ast::Expr;
use tailwater_logql::syntax;
use tailwater_querier::{Error, LogsRequest, run_blocking};
use tailwater_wire::log::Direction;

use super::logs::{allowed_range, check_bytes, check_limits};
use super::{QueryContext, parse_request, run_limited};
use crate::access::Caller;
use crate::api_error::ApiError;
use crate::app::App;
use crate::params::RangeParams;

const MAX_LINES: u64 = 1_000_000;
/// Compressed.
const MAX_BYTES: u64 = 64 << 20;
const PAGE_LINES: u32 = 50_000;
const LINES_HEADER: &str = "x-tailwater-lines";
/// Why lines may be missing. The capture says it too.
const INCOMPLETE_HEADER: &str = "x-tailwater-incomplete";
const MAX_REASON_BYTES: usize = 500;

pub(crate) async fn capture(
    State(app): State<Arc<App>>,
    caller: Caller,
    request: Request,
) -> Result<Response, ApiError> {
    let context = parse_request(&app, &caller, request).await?;
    run_limited(&app, context, &build).await
}

async fn build(app: Arc<App>, context: QueryContext) -> Result<Response, ApiError> {
    let params = RangeParams::parse(&context.form, context.now).map_err(ApiError::bad_request)?;
    let query = context.form.get("query");
    let Expr::Log(expr) = run_blocking(|| syntax::parse(query))? else {
        return Err(ApiError::bad_request("a capture holds lines; give a log query"));
    };
    let most = context.limits.max_entries_limit_per_query;
    let limit = if most == 0 { PAGE_LINES } else { most.min(PAGE_LINES) };
    check_limits(&context, &expr, limit)?;
    let failed = |error: std::io::Error| {
        ApiError::new(StatusCode::INTERNAL_SERVER_ERROR, format!("cannot build the capture: {error}"))
    };
    let (mut capture, mut converter) = (MemoryCapture::new(query).map_err(failed)?, Converter::default());
    let mut reasons = Vec::new();
    if let Some((start, end)) = allowed_range(&context, params.start, params.end)? {
        check_bytes(&app, &context, vec![expr.selector.clone()], start, end).await?;
        let (views, limit) = (context.views.clone(), limit as usize);
        let mut request =
            LogsRequest { views, expr, start, end, limit, direction: Direction::Forward, interval: Default::default() };
        let mut skip = 0;
        loop {
            let found = match app.querier.select_logs_after(request.clone(), skip).await {
                Err(Error::LinesTooLarge { .. }) if request.limit > 1 => {
                    request.limit /= 2;
                    continue;
                }
                found => found?,
            };
            let new: Vec<_> = found.warnings.into_iter().filter(|warning| !reasons.contains(warning)).collect();
            reasons.extend(new);
            let Some(last) = found.lines.last().map(|(line, _)| line.timestamp) else { break };
            let is_late = skip > 0 && context.started_at.elapsed() > context.limits.query_timeout * 3 / 4;
            if is_late || capture.lines() >= MAX_LINES || capture.stored_bytes() >= MAX_BYTES {
                let limit =
                    if is_late { "takes at most the time of a query" } else { "holds a million lines or 64 MB" };
                reasons.insert(
                    0,
                    format!(
                        "the last lines are left out, because a download {limit}; tailwater capture record saves all"
                    ),
                );
                break;
            }
            run_blocking(|| {
                let mut batch = Batch::default();
                found
                    .lines
                    .iter()
                    .for_each(|(line, text)| converter.add(&mut batch, line.timestamp, &line.labels, text));
                capture.append(&batch)
            })
            .map_err(failed)?;
            if found.lines.len() < request.limit {
                break;
            }
            let earlier = if last == request.start { skip } else { 0 };
            skip = earlier + found.lines.iter().rev().take_while(|(line, _)| line.timestamp == last).count();
            request.start = last;
        }
    }
    reasons.iter().for_each(|reason| capture.add_gap(reason));
    let incomplete = reasons.first().and_then(|reason| {
        let text: String =
            reason.chars().map(|c| if matches!(c, ' '..='~') { c } else { '?' }).take(MAX_REASON_BYTES).collect();
        Some([(INCOMPLETE_HEADER, HeaderValue::try_from(text).ok()?)])
    });
    let headers = [
        (CONTENT_TYPE, "application/zstd"),
        (CONTENT_DISPOSITION, "attachment; filename=\"capture.tar.zst\""),
        (CACHE_CONTROL, "no-store"),
    ];
    Ok((headers, [(LINES_HEADER, capture.lines())], incomplete, run_blocking(|| capture.finish()).map_err(failed)?)
        .into_response())
}
