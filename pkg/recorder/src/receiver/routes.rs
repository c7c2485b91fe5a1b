//! The endpoints of a receiver.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use http_body_util::BodyExt as _;
use hyper::body::{Body as _, Incoming};
use hyper::header::{ALLOW, CONTENT_TYPE, HeaderValue, RETRY_AFTER};
use hyper::{Method, Request, Response, StatusCode};
use serde_json::json;
use tailwater_capture::{MAX_BODY_BYTES, Origin, PushFormat};
use tokio::time::timeout;

use super::{PushError, Receiver, handover};

const BODY_TIMEOUT: Duration = Duration::from_secs(30);
const JSON: &str = "application/json";
const TEXT: &str = "text/plain; charset=utf-8";

fn response(status: StatusCode, content_type: &'static str, body: String) -> Response<String> {
    let mut response = Response::new(body);
    *response.status_mut() = status;
    if status != StatusCode::NO_CONTENT {
        response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
    }
    response
}

fn wrong_method(allowed: &'static str) -> Response<String> {
    let mut response = response(StatusCode::METHOD_NOT_ALLOWED, TEXT, "Method Not Allowed\n".to_owned());
    response.headers_mut().insert(ALLOW, HeaderValue::from_static(allowed));
    response
}

pub(super) async fn respond(receiver: &Arc<Receiver>, address: IpAddr, request: Request<Incoming>) -> Response<String> {
    let format = match request.uri().path() {
        "/loki/api/v1/push" => PushFormat::Loki,
        "/api/prom/push" => PushFormat::LokiLegacy,
        "/otlp/v1/logs" | "/v1/logs" => PushFormat::Otlp,
        "/logtap/raw" => PushFormat::Raw,
        handover::LINES_PATH | handover::CLOSE_PATH if let Some(token) = &receiver.fetch_token => {
            return handover::respond(receiver, token, request).await;
        }
        path => return report(receiver, path, request.method()),
    };
    if request.method() != Method::POST {
        return wrong_method("POST");
    }

    let origin = Origin { address, format, began: Instant::now() };
    let content_type = request.headers().get(CONTENT_TYPE);
    let is_json = content_type.is_some_and(|value| value.as_bytes().starts_with(JSON.as_bytes()));
    let _active = ActivePush::begin(receiver, origin.began);

    match push(receiver, origin, request).await {
        Ok(()) if format != PushFormat::Otlp => response(StatusCode::NO_CONTENT, TEXT, String::new()),
        Ok(()) if is_json => response(StatusCode::OK, JSON, "{}".to_owned()),
        Ok(()) => response(StatusCode::OK, "application/x-protobuf", String::new()),
        Err(error) => {
            receiver.note_refusal(origin, &error).await;

            let mut response = response(error.status, TEXT, error.text + "\n");
            if tailwater_client::is_temporary(error.status) {
                response.headers_mut().insert(RETRY_AFTER, HeaderValue::from_static("1"));
            }
            response
        }
    }
}

/// The endpoints that only read.
fn report(receiver: &Receiver, path: &str, method: &Method) -> Response<String> {
    let answer = match path {
        "/healthz" => health_response(None),
        "/readyz" | "/ready" => health_response(receiver.not_ready_reason().as_deref()),
        "/api/version" => {
            let body = concat!(r#"{"version":""#, env!("CARGO_PKG_VERSION"), r#"","api":1}"#);
            response(StatusCode::OK, JSON, body.to_owned())
        }
        "/metrics" => {
            response(StatusCode::OK, "text/plain; version=0.0.4; charset=utf-8", receiver.metrics().to_string())
        }
        _ => {
            let text =
                "404 page not found\na receiver only accepts pushes; `tailwater capture open DIR` serves queries\n";
            return response(StatusCode::NOT_FOUND, TEXT, text.to_owned());
        }
    };

    if matches!(*method, Method::GET | Method::HEAD) { answer } else { wrong_method("GET, HEAD") }
}

fn health_response(not_ready_reason: Option<&str>) -> Response<String> {
    let Some(reason) = not_ready_reason else {
        return response(StatusCode::OK, JSON, json!({"status": "ok"}).to_string());
    };

    let body = format!(r#"{{"status":"not_ready","reason":{}}}"#, json!(reason));
    response(StatusCode::SERVICE_UNAVAILABLE, JSON, body)
}

async fn push(receiver: &Arc<Receiver>, origin: Origin, request: Request<Incoming>) -> Result<(), PushError> {
    let (head, mut body) = request.into_parts();
    let mut bytes = Vec::new();
    let mut memory = receiver.body_memory.try_acquire_many(0).map_err(|_| PushError::busy())?;

    let read = async {
        loop {
            if body.size_hint().lower().saturating_add(bytes.len() as u64) > MAX_BODY_BYTES as u64 {
                let text = format!("the push is larger than {} MiB; send smaller ones", MAX_BODY_BYTES >> 20);
                return Err(PushError::new(StatusCode::PAYLOAD_TOO_LARGE, text));
            }

            let Some(frame) = body.frame().await else { return Ok(()) };
            let frame = frame
                .map_err(|error| PushError::new(StatusCode::BAD_REQUEST, format!("the body is incomplete: {error}")))?;
            let data = frame.into_data().unwrap_or_default();
            let permits = receiver.body_memory.try_acquire_many(data.len() as u32).map_err(|_| PushError::busy())?;
            memory.merge(permits);
            bytes.extend_from_slice(&data);
        }
    };

    let late = |_| PushError::new(StatusCode::REQUEST_TIMEOUT, "the body did not arrive within 30 s");
    timeout(BODY_TIMEOUT, read).await.map_err(late)??;

    receiver.store(origin, head.headers, bytes.into()).await
}

/// Measures a push, also one whose sender leaves.
struct ActivePush<'a> {
    receiver: &'a Receiver,
    began: Instant,
}

impl<'a> ActivePush<'a> {
    fn begin(receiver: &'a Receiver, began: Instant) -> Self {
        receiver.metrics.lock().active_pushes += 1;
        Self { receiver, began }
    }
}

impl Drop for ActivePush<'_> {
    fn drop(&mut self) {
        self.receiver.metrics.lock().end_push(self.began.elapsed());
    }
}
