//! Validation of tail requests, in Loki's order: parameters first, then the tenant.

use std::sync::Arc;

use axum::extract::Request;
use axum::http::HeaderMap;
use axum::http::header::{ORIGIN, UPGRADE, USER_AGENT};
use tailwater_logql::ast::Expr;
use tailwater_logql::syntax;
use tailwater_querier::{MetricTailRequest, OnSlow, ResumeMode, run_blocking};
use tailwater_wire::frame::TailEncoding;

use super::adapter::Viewer;
use super::client::TailClient;
use super::socket::{ClientOptions, Heartbeat};
use super::{metric, resume};
use crate::access::Caller;
use crate::api_error::ApiError;
use crate::app::App;
use crate::http::form::Form;
use crate::params::{TIME_FORMS, TailParams, is_word};
use crate::read::{encoding, is_legacy, query_string};

/// Close reason for tails of metric queries without `metrics=1`. The text is Loki's.
const LOG_QUERIES_ONLY: &str = "only log selector is supported";

/// A valid request for a tail.
pub(super) struct TailRequest {
    pub(super) session: SessionRequest,
    pub(super) options: ClientOptions,
}

/// The session to open at the querier.
pub(super) enum SessionRequest {
    Logs(tailwater_querier::TailRequest),
    /// A tail with `ledger=true`.
    WithLedger(tailwater_querier::TailRequest),
    /// A tail of Grafana Explore or logcli.
    Adapted(tailwater_querier::TailRequest, Viewer),
    Canary(tailwater_querier::TailRequest),
    Metric(MetricTailRequest),
    /// A tail that is refused after the handshake, for this reason.
    Refused(String),
}

impl SessionRequest {
    /// The tenants and the text of the query. `None` if the tail is refused.
    pub(super) fn subject(&self) -> Option<(String, String)> {
        match self {
            Self::Logs(request) | Self::WithLedger(request) | Self::Adapted(request, _) | Self::Canary(request) => {
                Some((request.views.tenants().to_string(), request.expr.to_string()))
            }
            Self::Metric(request) => Some((request.views.tenants().to_string(), request.expr.to_string())),
            Self::Refused(_) => None,
        }
    }
}

/// Validates everything but the handshake.
///
/// # Errors
/// 401 or 400 with Loki's text, where Loki has the parameter.
pub(super) fn parse(app: &App, caller: &Caller, request: &Request) -> Result<TailRequest, ApiError> {
    let headers = request.headers();
    let query_string = query_string(request.uri(), headers);
    let form = Form::parse(b"", &query_string);
    let claim =
        app.tenancy.claim_with_parameter(caller, headers, form.as_ref().map_or("", |form| form.get("tenant")))?;
    let form = form.map_err(ApiError::bad_request)?;

    let (log_query, metric_query) = match run_blocking(|| syntax::parse(form.get("query")))? {
        Expr::Log(expr) => {
            let compiled = run_blocking(|| expr.compile_for_querier())?;
            (Some((expr, Arc::new(compiled))), None)
        }
        Expr::Metric(expr) => (None, Some(expr)),
    };

    // As in Loki, `regexp` filters nothing but must be a valid regular expression.
    tailwater_golang::regex::validate(form.get("regexp")).map_err(ApiError::bad_request)?;
    let params = TailParams::parse(&form, app.clock.now()).map_err(|why| {
        // Loki's clients get Loki's text for a word in the handshake of a WebSocket.
        let is_plain = headers.contains_key(UPGRADE) && is_word(form.get("start"));
        ApiError::bad_request(if is_plain { why.replace(TIME_FORMS, "") } else { why })
    })?;
    let on_slow = match form.get("on_slow") {
        "" | "wait" => OnSlow::Wait,
        "drop" => OnSlow::Drop,
        other => return Err(ApiError::bad_request(format!("invalid on_slow '{other}', expected wait or drop"))),
    };

    let client = TailClient::detect(headers, log_query.as_ref().map_or(&[], |(expr, _)| &expr.selector));
    let mut options = client.options();
    if let Some(heartbeat) = flag(&form, "heartbeat", "0 or 1")? {
        options.heartbeat = if heartbeat { Heartbeat::Periodic } else { Heartbeat::Never };
    }

    let notices = flag(&form, "notices", "true or false")?.unwrap_or(false);
    let ledger = flag(&form, "ledger", "true or false")?.unwrap_or(false);
    let takes_queries = flag(&form, "set_query", "true or false")?.unwrap_or(false);
    let resume = match resume::from_request(&form, headers) {
        // A change of the query is stated as a token.
        resume::ResumeParam::Off if takes_queries => resume::ResumeParam::Tokens,
        resume => resume,
    };

    if flag(&form, "metrics", "0 or 1")?.unwrap_or(false) {
        resume.check_metric()?;
        let request = metric::parse(app, request.uri(), &form, &params, on_slow, metric_query, (caller, claim))?;
        // A metric tail sends a frame at every step, so it needs no heartbeats.
        options.heartbeat = Heartbeat::Never;
        return Ok(TailRequest { session: SessionRequest::Metric(request), options });
    }

    let tenants = app.tenancy.tail_tenants(claim)?;
    let Some((expr, query)) = log_query else {
        return Ok(TailRequest { session: SessionRequest::Refused(LOG_QUERIES_ONLY.to_owned()), options });
    };
    app.querier.check_new(&expr, &tenants)?;
    let request = tailwater_querier::TailRequest {
        views: caller.views(tenants),
        owner: caller.owner(),
        expr,
        query,
        limit: params.limit as usize,
        start: params.start,
        delay_for: params.delay_for,
        encoding: frame_encoding(request),
        on_slow,
        resume: ResumeMode::Disabled,
        notices,
        is_internal: false,
    };

    // Other programs behind Grafana's proxy have its user agent too.
    let uses_extensions = notices || on_slow == OnSlow::Drop || resume != resume::ResumeParam::Off;
    let request = resume.apply(app, &form, request)?;
    options.takes_messages = takes_queries;
    let session = match client {
        _ if ledger => SessionRequest::WithLedger(request),
        TailClient::Grafana if !uses_extensions => {
            SessionRequest::Adapted(request, Viewer::explore(&query_string, headers, caller.owner().as_deref()))
        }
        // Releases of logcli that ask for legacy frames do not reconnect.
        TailClient::Logcli if !uses_extensions && request.encoding != TailEncoding::Legacy => {
            SessionRequest::Adapted(request, Viewer::logcli(&form, headers, caller.owner().as_deref()))
        }
        TailClient::Canary if !uses_extensions => SessionRequest::Canary(request),
        _ => SessionRequest::Logs(request),
    };
    Ok(TailRequest { session, options })
}

/// Returns true for the handshake of a web page. Libraries send `Origin` too, but name themselves.
pub(super) fn is_from_browser(headers: &HeaderMap) -> bool {
    headers.contains_key(ORIGIN)
        && headers.get(USER_AGENT).is_some_and(|agent| agent.as_bytes().starts_with(b"Mozilla/"))
}

/// The parameter `flags` stands for the header, which browsers cannot set for a WebSocket.
pub(super) fn frame_encoding(request: &Request) -> TailEncoding {
    match encoding(request.headers()) {
        _ if is_legacy(request.uri()) => TailEncoding::Legacy,
        TailEncoding::V1 { flags, .. } if flags.is_empty() => TailEncoding::v1(parameters(request).all("flags")),
        of_header => of_header,
    }
}

/// Empty if the query string is invalid, which [`parse`] reports.
pub(crate) fn parameters(request: &Request) -> Form {
    Form::parse(b"", &query_string(request.uri(), request.headers())).unwrap_or_default()
}

/// A boolean parameter. `None` if it is missing or empty.
pub(crate) fn flag(form: &Form, name: &str, expected: &str) -> Result<Option<bool>, ApiError> {
    match form.get(name) {
        "" => Ok(None),
        "0" | "false" => Ok(Some(false)),
        "1" | "true" => Ok(Some(true)),
        other => Err(ApiError::bad_request(format!("invalid {name} '{other}', expected {expected}"))),
    }
}
