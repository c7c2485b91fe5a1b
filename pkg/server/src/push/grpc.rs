//! Pushes over gRPC: Loki's `logproto.Pusher` and OTLP's `LogsService`.
//!
//! Both are unary calls, served as HTTP/2 requests. Their bodies thus have the memory limits and
//! the decoders of all other pushes, which a generated service would bypass.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Instant;

use axum::Router;
use axum::body::Body;
use axum::extract::Request;
use axum::http::header::CONTENT_TYPE;
use axum::http::{HeaderMap, HeaderValue, StatusCode, Uri, Version};
use axum::response::{IntoResponse, Response};
use axum::routing::post;
use bytes::Bytes;
use http_body_util::StreamBody;
use hyper::body::Frame;
use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};
use tailwater_net::browser::may_be_from_page;
use tailwater_wire::otlp::OtlpEncoding;
use tracing::Instrument as _;

use super::PushReceiver;
use super::decoder::PushFormat;
use super::http::log_misdirected;
use crate::api_error::ApiError;
use crate::http::request_id::{REQUEST_ID, RequestId};

const PUSHER: &str = "/logproto.Pusher/Push";
const OTLP: &str = "/opentelemetry.proto.collector.logs.v1.LogsService/Export";

/// Longest error text in bytes. Clients limit all headers to 8 KiB, and escapes triple the size.
const MAX_MESSAGE_BYTES: usize = 2000;

const ESCAPED: &AsciiSet = &CONTROLS.add(b'%');

const HEADERS: [(&str, &str); 2] =
    [("content-type", "application/grpc"), ("grpc-accept-encoding", "identity,gzip,deflate,snappy,zstd")];

/// The routes of the port of `--grpc-listen`.
pub(crate) fn pusher(receiver: &Arc<PushReceiver>) -> Router {
    router(receiver, PUSHER, PushFormat::LokiGrpc)
}

/// The routes of the port of `--otlp-grpc-listen`.
pub(crate) fn otlp(receiver: &Arc<PushReceiver>) -> Router {
    router(receiver, OTLP, PushFormat::OtlpGrpc)
}

fn router(receiver: &Arc<PushReceiver>, path: &'static str, format: PushFormat) -> Router {
    let receiver = Arc::clone(receiver);
    let handler = move |request: Request| async move { call(&receiver, request, path, format).await };
    Router::new().route(path, post(handler)).fallback(unknown_method)
}

async fn call(receiver: &PushReceiver, request: Request, path: &str, format: PushFormat) -> Response {
    if is_from_page(&request) {
        let text = "browsers cannot push to a gRPC port; use the port of --http-listen, and set server.allowed_origins";
        return crate::http::origin::forbidden(text.to_owned()).into_response();
    }

    let id = RequestId::from_headers(request.headers());
    let started_at = Instant::now();
    let span = id.span("push", receiver.tenancy.tenant_for_log(request.headers()));
    id.attach_to(&span);
    let outcome = receiver.receive(request, format, &id).instrument(span).await;

    let common_headers = outcome.common_headers();
    let result = match format {
        PushFormat::OtlpGrpc => {
            outcome.into_otlp(OtlpEncoding::Protobuf).map(|message| success(HeaderMap::new(), &message))
        }
        _ => outcome.into_loki().map(|headers| success(headers, &[])),
    };

    let status = result.as_ref().map_or_else(|error| error.status, |_| StatusCode::OK);
    receiver.metrics.request("POST", path, status.as_u16(), started_at.elapsed());
    let mut response = (common_headers, result.unwrap_or_else(|error| failure(&error))).into_response();
    response.headers_mut().insert(REQUEST_ID.clone(), id.into_header());
    response
}

/// A proxy for gRPC-Web passes on the origin of its page, but makes a real call. A page cannot: it
/// has HTTP/2 only with a certificate that fits, and this content type only after a preflight.
fn is_from_page(request: &Request) -> bool {
    let headers = request.headers();
    let is_grpc = || headers.get(CONTENT_TYPE).is_some_and(|value| value.as_bytes().starts_with(b"application/grpc"));
    may_be_from_page(headers) && !(request.version() == Version::HTTP_2 && is_grpc())
}

async fn unknown_method(version: Version, uri: Uri) -> Response {
    if version < Version::HTTP_2 {
        let advice = "This port serves gRPC; HTTP goes to the port of --http-listen, with the path /otlp/v1/logs or /loki/api/v1/push";
        log_misdirected(advice);
        return ApiError::bad_request(advice).with_newline().into_response();
    }

    let text = match uri.path() {
        OTLP => "OTLP is served on the port of --otlp-grpc-listen, usually 4317".to_owned(),
        PUSHER => "logproto.Pusher is served on the port of --grpc-listen, usually 9095".to_owned(),
        path => format!("unknown method {path}: this port accepts only logs"),
    };
    if matches!(uri.path(), OTLP | PUSHER) {
        log_misdirected(&text);
    }
    failure(&ApiError::new(StatusCode::NOT_FOUND, text))
}

/// The gRPC status code of an error.
pub(super) fn code(status: StatusCode) -> u8 {
    const INVALID_ARGUMENT: u8 = 3;
    const PERMISSION_DENIED: u8 = 7;
    const RESOURCE_EXHAUSTED: u8 = 8;
    const UNIMPLEMENTED: u8 = 12;
    const UNAVAILABLE: u8 = 14;
    const UNAUTHENTICATED: u8 = 16;

    match status {
        StatusCode::BAD_REQUEST | StatusCode::UNPROCESSABLE_ENTITY => INVALID_ARGUMENT,
        StatusCode::PAYLOAD_TOO_LARGE => RESOURCE_EXHAUSTED,
        StatusCode::NOT_FOUND => UNIMPLEMENTED,
        StatusCode::FORBIDDEN => PERMISSION_DENIED,
        StatusCode::UNAUTHORIZED => UNAUTHENTICATED,
        // Includes rate limits: this is the one code after which all senders retry.
        _ => UNAVAILABLE,
    }
}

fn success(headers: HeaderMap, message: &[u8]) -> Response {
    let data = Bytes::from([&[0][..], &(message.len() as u32).to_be_bytes(), message].concat());
    let frames = [Frame::data(data), Frame::trailers(status(0))].map(Ok::<_, Infallible>);
    respond(headers, Body::new(StreamBody::new(futures_util::stream::iter(frames))))
}

/// A response of trailers only.
fn failure(error: &ApiError) -> Response {
    let mut headers = status(code(error.status));
    let text = &error.text[..error.text.floor_char_boundary(MAX_MESSAGE_BYTES)];
    if let Ok(text) = HeaderValue::try_from(utf8_percent_encode(text.trim(), ESCAPED).to_string()) {
        headers.insert("grpc-message", text);
    }
    respond(headers, Body::empty())
}

fn status(code: u8) -> HeaderMap {
    let mut headers = HeaderMap::new();
    headers.insert("grpc-status", u16::from(code).into());
    headers
}

fn respond(headers: HeaderMap, body: Body) -> Response {
    (HEADERS, headers, body).into_response()
}
