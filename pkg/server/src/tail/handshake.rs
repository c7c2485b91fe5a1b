//! The WebSocket handshake of a tail, with checks in Loki's order. No subprotocol or extension is
//! supported.

use std::time::Duration;

use axum::http::header::{
    CONNECTION, HeaderName, SEC_WEBSOCKET_ACCEPT, SEC_WEBSOCKET_KEY, SEC_WEBSOCKET_VERSION, UPGRADE,
};
use axum::http::{HeaderMap, HeaderValue, Method, StatusCode};
use axum::response::{IntoResponse, Response};
use tailwater_model::LogLimiter;
use tokio_tungstenite::tungstenite::handshake::derive_accept_key;

use crate::api_error::ApiError;

static REFUSED_HANDSHAKES: LogLimiter = LogLimiter::new(Duration::from_secs(1));

const PROXY_HINT: &str =
    "a tail is a WebSocket, and a proxy must pass on the headers Upgrade and Connection over HTTP/1.1";

/// Creates the response with status 101.
///
/// # Errors
/// The error response for an invalid handshake.
pub(crate) fn accept(method: &Method, headers: &HeaderMap) -> Result<Response, Box<Response>> {
    if !has_token(headers, &CONNECTION, "upgrade") {
        return Err(refuse(
            StatusCode::BAD_REQUEST,
            &format!("The header Connection: Upgrade is missing: {PROXY_HINT}"),
        ));
    }
    if !has_token(headers, &UPGRADE, "websocket") {
        let mut response =
            refuse(StatusCode::UPGRADE_REQUIRED, &format!("The header Upgrade: websocket is missing: {PROXY_HINT}"));
        response.headers_mut().insert(UPGRADE, HeaderValue::from_static("websocket"));
        return Err(response);
    }
    if method != Method::GET {
        return Err(refuse(StatusCode::METHOD_NOT_ALLOWED, "A WebSocket is opened with GET"));
    }
    if !has_token(headers, &SEC_WEBSOCKET_VERSION, "13") {
        return Err(refuse(StatusCode::BAD_REQUEST, "The header Sec-WebSocket-Version must be 13"));
    }

    let key = headers.get(SEC_WEBSOCKET_KEY).map(|key| key.as_bytes().trim_ascii());
    let accept = key
        .filter(|key| is_challenge(key))
        .and_then(|key| HeaderValue::from_bytes(derive_accept_key(key).as_bytes()).ok());
    let Some(accept) = accept else {
        return Err(refuse(StatusCode::BAD_REQUEST, "The header Sec-WebSocket-Key must be 16 bytes in base64"));
    };

    let mut response = StatusCode::SWITCHING_PROTOCOLS.into_response();
    let headers = response.headers_mut();
    headers.insert(CONNECTION, HeaderValue::from_static("Upgrade"));
    headers.insert(UPGRADE, HeaderValue::from_static("websocket"));
    headers.insert(SEC_WEBSOCKET_ACCEPT, accept);
    Ok(response)
}

fn refuse(status: StatusCode, cause: &str) -> Box<Response> {
    if let Some(suppressed) = REFUSED_HANDSHAKES.allow() {
        tracing::warn!(cause, suppressed, "tail rejected");
    }

    let reason = status.canonical_reason().unwrap_or("Bad Request");
    let mut response = ApiError::new(status, format!("{reason}. {cause}")).with_newline().into_response();
    response.headers_mut().insert(SEC_WEBSOCKET_VERSION, HeaderValue::from_static("13"));
    Box::new(response)
}

fn has_token(headers: &HeaderMap, name: &HeaderName, token: &str) -> bool {
    let values = headers.get_all(name).into_iter().filter_map(|value| value.to_str().ok());
    values.flat_map(|value| value.split(',')).any(|item| item.trim().eq_ignore_ascii_case(token))
}

/// Returns true if the key has the form of 16 bytes in base64.
fn is_challenge(key: &[u8]) -> bool {
    matches!(key, [body @ .., b'=', b'='] if body.len() == 22
        && body.iter().all(|b| b.is_ascii_alphanumeric() || matches!(b, b'+' | b'/')))
}

#[cfg(test)]
mod tests {
    use super::*;

    const GOOD: [(&str, &str); 4] = [
        ("connection", "keep-alive, Upgrade"),
        ("upgrade", "WebSocket"),
        ("sec-websocket-version", "13"),
        ("sec-websocket-key", "dGhlIHNhbXBsZSBub25jZQ=="),
    ];

    fn with(method: &Method, name: &str, value: Option<&'static str>) -> Response {
        let mut headers = HeaderMap::new();
        for (n, v) in GOOD {
            let v = if n == name { value } else { Some(v) };
            if let Some(v) = v {
                headers.insert(n, HeaderValue::from_static(v));
            }
        }
        accept(method, &headers).unwrap_or_else(|refused| *refused)
    }

    #[test]
    fn handshake_accepts_the_example_of_the_rfc() {
        let response = with(&Method::GET, "", None);
        assert_eq!(response.status(), 101);
        assert_eq!(response.headers()[SEC_WEBSOCKET_ACCEPT], "s3pPLMBiTxaQ9kYGzzhZRbK+xOo=");
        assert_eq!(response.headers()[UPGRADE], "websocket");
    }

    #[test]
    fn handshake_errors_depend_on_the_missing_header() {
        for (method, name, value, status) in [
            (Method::GET, "connection", None, 400),
            (Method::GET, "connection", Some("close"), 400),
            (Method::GET, "upgrade", None, 426),
            (Method::GET, "upgrade", Some("h2c"), 426),
            (Method::GET, "sec-websocket-version", Some("8"), 400),
            (Method::GET, "sec-websocket-key", None, 400),
            (Method::GET, "sec-websocket-key", Some("short"), 400),
            (Method::POST, "", None, 405),
            (Method::POST, "connection", None, 400),
        ] {
            let response = with(&method, name, value);
            assert_eq!(response.status(), status, "{method} {name} {value:?}");
            assert_eq!(response.headers()[SEC_WEBSOCKET_VERSION], "13");
            assert_eq!(response.headers().contains_key(UPGRADE), status == 426);
        }
    }
}
