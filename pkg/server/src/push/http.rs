//! The push endpoints of the HTTP listener.

use std::time::Duration;

use axum::extract::Request;
use axum::http::header::{CONTENT_TYPE, RETRY_AFTER};
use axum::http::{HeaderValue, StatusCode};
use axum::response::{IntoResponse, Response};
use tailwater_model::LogLimiter;
use tailwater_wire::otlp::OtlpEncoding;

use super::decoder::PushFormat;
use super::outcome::PushOutcome;
use super::{PushReceiver, grpc};
use crate::http::request_id::RequestId;
use crate::http::response;

/// The number of lines that a response has not stored: with status 400, and with 429 for the
/// limit of streams.
pub(super) const REFUSED_LINES_HEADER: &str = "x-tailwater-refused-lines";

/// The paths that take pushes.
pub(crate) const ROUTES: [(&str, PushFormat); 3] = [
    ("/loki/api/v1/push", PushFormat::LokiV1),
    ("/api/prom/push", PushFormat::LokiLegacy),
    ("/otlp/v1/logs", PushFormat::Otlp),
];

/// Stores a push and answers it.
pub(crate) async fn respond(receiver: &PushReceiver, request: Request, format: PushFormat, id: &RequestId) -> Response {
    let otlp_encoding = (format == PushFormat::Otlp).then(|| {
        let content_type = request.headers().get(CONTENT_TYPE).and_then(|value| value.to_str().ok());
        // Requests without a valid type come from people, who can read JSON.
        content_type.and_then(OtlpEncoding::from_content_type).unwrap_or(OtlpEncoding::Json)
    });
    let outcome = receiver.receive(request, format, id).await;
    let common_headers = outcome.common_headers();
    let response = match otlp_encoding {
        Some(encoding) => otlp_response(outcome, encoding),
        None => loki_response(outcome),
    };
    (common_headers, response).into_response()
}

fn loki_response(outcome: PushOutcome) -> Response {
    // Unreadable parts of a push have no number of lines.
    let is_counted = outcome.report.error().is_none();
    match outcome.into_loki() {
        Ok(headers) => (StatusCode::NO_CONTENT, headers).into_response(),
        Err(error) if is_counted && error.status.is_client_error() && error.refused_lines > 0 => {
            ([(REFUSED_LINES_HEADER, error.refused_lines)], error.with_newline()).into_response()
        }
        Err(error) => error.with_newline().into_response(),
    }
}

fn otlp_response(outcome: PushOutcome, encoding: OtlpEncoding) -> Response {
    match outcome.into_otlp(encoding) {
        Ok(message) => response::ok(encoding.content_type(), message),
        Err(error) => {
            let mut response =
                response::ok(encoding.content_type(), encoding.status(grpc::code(error.status), &error.text));
            *response.status_mut() = error.status;
            if let Some(seconds) = error.retry_after {
                response.headers_mut().insert(RETRY_AFTER, HeaderValue::from(seconds));
            }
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
        "_bulk" => "Elasticsearch's clients need the address with the path /insert/elasticsearch",
        "jsonline" => "JSON lines go to /insert/jsonline",
        "traces" | "metrics" => "This server stores only logs; OTLP logs go to /otlp/v1/logs",
        "" | "loki" | "api" | "v1" => "Loki pushes go to /loki/api/v1/push, OTLP logs to /otlp/v1/logs",
        _ => return None,
    })
}
