//! The push endpoints of the HTTP listener.

use std::sync::Arc;
use std::time::Duration;

use axum::extract::{Request, State};
use axum::http::header::{CONTENT_TYPE, RETRY_AFTER};
use axum::http::{HeaderValue, StatusCode};
use axum::response::{IntoResponse, Response};
use tailwater_model::LogLimiter;
use tailwater_wire::otlp::OtlpEncoding;

use super::decoder::PushFormat;
use super::outcome::PushOutcome;
use super::{PushReceiver, grpc};
use crate::response;

/// The number of lines that a response with status 400 has not stored.
const REFUSED_LINES_HEADER: &str = "x-tailwater-refused-lines";

/// `/loki/api/v1/push`
pub(crate) async fn v1(State(receiver): State<Arc<PushReceiver>>, request: Request) -> Response {
    loki_response(receiver.receive(request, PushFormat::LokiV1).await)
}

/// `/api/prom/push`
pub(crate) async fn legacy(State(receiver): State<Arc<PushReceiver>>, request: Request) -> Response {
    loki_response(receiver.receive(request, PushFormat::LokiLegacy).await)
}

fn loki_response(outcome: PushOutcome) -> Response {
    // Unreadable parts of a push have no number of lines.
    let is_counted = outcome.report.error().is_none();
    match outcome.into_loki() {
        Ok(headers) => (StatusCode::NO_CONTENT, headers).into_response(),
        Err(error) if is_counted && error.status == StatusCode::BAD_REQUEST && error.refused_lines > 0 => {
            ([(REFUSED_LINES_HEADER, error.refused_lines)], error.with_newline()).into_response()
        }
        Err(error) => error.with_newline().into_response(),
    }
}

/// `/otlp/v1/logs`
pub(crate) async fn otlp(State(receiver): State<Arc<PushReceiver>>, request: Request) -> Response {
    let content_type = request.headers().get(CONTENT_TYPE).and_then(|value| value.to_str().ok());
    // Requests without a valid type come from people, who can read JSON.
    let encoding = content_type.and_then(OtlpEncoding::from_content_type).unwrap_or(OtlpEncoding::Json);
    match receiver.receive(request, PushFormat::Otlp).await.into_otlp(encoding) {
        Ok(message) => response::ok(encoding.content_type(), message),
        Err(error) => {
            let mut response =
                response::ok(encoding.content_type(), encoding.status(grpc::code(error.status), &error.text));
            *response.status_mut() = error.status;
            response.headers_mut().extend(error.retry_after.map(|seconds| (RETRY_AFTER, HeaderValue::from(seconds))));
            response
        }
    }
}

/// Logs advice for a sender that uses a wrong path or port. Many senders hide the response.
pub(crate) fn log_misdirected(advice: &str) {
    static MISDIRECTED: LogLimiter = LogLimiter::new(Duration::from_secs(1));
    if let Some(suppressed) = MISDIRECTED.allow() {
        tracing::warn!(advice, suppressed, "a sender uses a wrong address");
    }
}

/// A sentence for a sender that posts to an unknown path. Senders append their own path to the
/// configured address, so the end of the path tells their protocol.
pub(crate) fn address_hint(path: &str) -> Option<&'static str> {
    Some(match path.trim_end_matches('/').rsplit('/').next()? {
        "logs" | "otlp" => "OTLP logs go to /otlp/v1/logs; exporters that append /v1/logs need the endpoint /otlp",
        "push" => "Loki pushes go to /loki/api/v1/push; clients that append this path need the address without a path",
        "traces" | "metrics" => "This server stores only logs; OTLP logs go to /otlp/v1/logs",
        "" | "loki" | "api" | "v1" => "Loki pushes go to /loki/api/v1/push, OTLP logs to /otlp/v1/logs",
        _ => return None,
    })
}
