//! Requests of web pages: CORS, and the origins that may open a tail.
//!
//! Browsers apply no same-origin policy to WebSockets. Without [`check_tail`], any page could read
//! the logs of a server on its visitor's machine.

use axum::extract::Request;
use axum::http::header::{
    ACCESS_CONTROL_ALLOW_CREDENTIALS, ACCESS_CONTROL_ALLOW_HEADERS, ACCESS_CONTROL_ALLOW_METHODS,
    ACCESS_CONTROL_ALLOW_ORIGIN, ACCESS_CONTROL_EXPOSE_HEADERS, ACCESS_CONTROL_MAX_AGE, ACCESS_CONTROL_REQUEST_HEADERS,
    ACCESS_CONTROL_REQUEST_METHOD, HOST, ORIGIN, VARY,
};
use axum::http::{HeaderMap, HeaderValue, Method, StatusCode};
use axum::response::{IntoResponse, Response};

use crate::api_error::ApiError;

const EXPOSED_HEADERS: &str = "Retry-After, X-Request-Id, X-Tailwater-Skip, X-Tailwater-Warning";

/// Checks that a tail has no origin, that of this server, or an allowed one.
///
/// # Errors
/// 403 for any other origin.
pub(crate) fn check_tail(allowed: &[String], headers: &HeaderMap) -> Result<(), ApiError> {
    match find_foreign(allowed, headers) {
        Some(origin) if !is_listed(allowed, b"*") => Err(refusal(origin)),
        _ => Ok(()),
    }
}

/// Returns the origin of a request, unless it is that of this server or is listed by name.
pub(crate) fn find_foreign<'h>(allowed: &[String], headers: &'h HeaderMap) -> Option<&'h HeaderValue> {
    let is_own = |origin: &HeaderValue| {
        let (scheme, authority) = origin.to_str().ok()?.split_once("://")?;
        let port = if scheme.eq_ignore_ascii_case("https") { ":443" } else { ":80" };
        let host = headers.get(HOST)?.to_str().ok()?;
        Some(authority.trim_end_matches('/').trim_end_matches(port).eq_ignore_ascii_case(host.trim_end_matches(port)))
    };
    headers.get_all(ORIGIN).iter().find(|origin| is_own(origin) != Some(true) && !is_listed(allowed, origin.as_bytes()))
}

/// Answers preflight requests, and lets pages of the allowed origins read responses. With access
/// control they must send a token: no page gets the visitor's cookie.
pub(crate) async fn with_cors<F: Future<Output = Response>>(
    allowed: &[String],
    has_access_control: bool,
    request: Request,
    respond: impl FnOnce(Request) -> F,
) -> Response {
    let headers = request.headers();
    let origin = headers.get(ORIGIN).cloned();
    let is_preflight = request.method() == Method::OPTIONS
        && (has_access_control || headers.contains_key(ACCESS_CONTROL_REQUEST_METHOD));
    let mut response = match &origin {
        Some(origin) if is_preflight && is_allowed(allowed, origin) => {
            let requested = headers.get(ACCESS_CONTROL_REQUEST_HEADERS);
            let requested = if has_access_control { with_credential_headers(requested) } else { requested.cloned() };
            let requested = requested.map(|names| [(ACCESS_CONTROL_ALLOW_HEADERS, names)]);
            let fixed = [(ACCESS_CONTROL_ALLOW_METHODS, "GET, POST, PUT, DELETE"), (ACCESS_CONTROL_MAX_AGE, "600")];
            (StatusCode::NO_CONTENT, requested, fixed, ()).into_response()
        }
        Some(_) if is_preflight && has_access_control => StatusCode::NO_CONTENT.into_response(),
        Some(origin) if is_preflight => refusal(origin).into_response(),
        _ => respond(request).await,
    };

    let headers = response.headers_mut();
    if !allowed.is_empty() {
        headers.append(VARY, HeaderValue::from_static("Origin"));
    }
    if let Some(origin) = origin.filter(|origin| is_allowed(allowed, origin)) {
        // With `*`, any page could otherwise use the visitor's login at a proxy.
        if is_listed(allowed, origin.as_bytes()) && !has_access_control {
            headers.insert(ACCESS_CONTROL_ALLOW_CREDENTIALS, HeaderValue::from_static("true"));
        }
        headers.insert(ACCESS_CONTROL_ALLOW_ORIGIN, origin);
        headers.insert(ACCESS_CONTROL_EXPOSE_HEADERS, HeaderValue::from_static(EXPOSED_HEADERS));
    }
    response
}

/// The headers that a page needs with access control, and the others that it asks for.
fn with_credential_headers(requested: Option<&HeaderValue>) -> Option<HeaderValue> {
    const NEEDED: [&str; 3] = ["authorization", "content-type", "x-scope-orgid"];
    let others = requested.and_then(|names| names.to_str().ok()).unwrap_or_default().split(',').map(str::trim);
    let others =
        others.filter(|name| !name.is_empty() && !NEEDED.iter().any(|needed| needed.eq_ignore_ascii_case(name)));
    NEEDED.into_iter().chain(others).collect::<Vec<_>>().join(", ").try_into().ok()
}

fn is_allowed(allowed: &[String], origin: &HeaderValue) -> bool {
    is_listed(allowed, origin.as_bytes()) || is_listed(allowed, b"*")
}

fn is_listed(allowed: &[String], origin: &[u8]) -> bool {
    allowed.iter().any(|listed| listed.as_bytes().eq_ignore_ascii_case(origin))
}

fn refusal(origin: &HeaderValue) -> ApiError {
    let text = format!("the origin {origin:?} is not allowed; add it to server.allowed_origins");
    ApiError::new(StatusCode::FORBIDDEN, text).with_newline()
}
