//! Requests of web pages: CORS, and the server's use of the rules of [`tailwater_net::browser`].
//!
//! Browsers apply no same-origin policy to WebSockets, and send forms to any site. Without these
//! checks, any page could read or delete the logs of a server on its visitor's machine.

use std::net::SocketAddr;

use axum::extract::Request;
use axum::http::header::{
    ACCESS_CONTROL_ALLOW_CREDENTIALS, ACCESS_CONTROL_ALLOW_HEADERS, ACCESS_CONTROL_ALLOW_METHODS,
    ACCESS_CONTROL_ALLOW_ORIGIN, ACCESS_CONTROL_EXPOSE_HEADERS, ACCESS_CONTROL_MAX_AGE, ACCESS_CONTROL_REQUEST_HEADERS,
    ACCESS_CONTROL_REQUEST_METHOD, HOST, ORIGIN, VARY,
};
use axum::http::{HeaderMap, HeaderValue, Method, StatusCode};
use axum::response::{IntoResponse, Response};
use tailwater_config::Config;
use tailwater_net::browser::{AllowLists, Guard, ListSource, Protection, is_browser, is_listed_origin};

use crate::api_error::ApiError;
use crate::app::App;
use crate::tail::parameters;

const EXPOSED_HEADERS: &str = "Retry-After, X-Request-Id, X-Tailwater-Backfill, X-Tailwater-Backfill-Lines, \
    X-Tailwater-Skip, X-Tailwater-Warning";

/// The rules of the HTTP port at `address`.
pub(crate) fn guard(config: &Config, address: SocketAddr) -> Guard {
    let server = &config.server;
    let allowed = AllowLists { hosts: server.allowed_hosts.clone(), origins: server.allowed_origins.clone() };
    let is_protected = config.auth.is_on() || server.http_tls.is_on();
    let protection = if is_protected { Protection::TlsOrCredentials } else { Protection::None };
    Guard::new(allowed, ListSource::Configuration, address, protection)
}

/// The URL of this server for the sender of a request, without a slash at its end.
pub(crate) fn public_url(app: &App, headers: &HeaderMap) -> String {
    // Clients send their credentials to this address, so it has TLS if their request had. A false
    // claim of TLS harms only its sender, so the proxy need not be a trusted one.
    let header = |name: &str| headers.get(name).and_then(|value| value.to_str().ok());
    let first_scheme = header("x-forwarded-proto").and_then(|schemes| schemes.split(',').next());
    let is_tls = app.config.server.http_tls.is_on()
        || first_scheme.is_some_and(|scheme| scheme.trim().eq_ignore_ascii_case("https"));

    match app.config.server.public_url.trim_end_matches('/').strip_prefix("http") {
        Some(rest) if !is_tls || rest.starts_with('s') => format!("http{rest}"),
        _ => format!("http{}://{}", if is_tls { "s" } else { "" }, header(HOST.as_str()).unwrap_or("localhost")),
    }
}

/// Checks that a WebSocket or a request of MCP has an allowed origin or a valid pass.
///
/// # Errors
/// 403 otherwise.
pub(crate) fn check_socket(app: &App, request: &Request) -> Result<(), ApiError> {
    app.browsers.check_origin(request.headers()).or_else(|refusal| check_pass(app, request, refusal))
}

/// Checks that a request which changes something is not from a page of another site.
///
/// # Errors
/// 403 otherwise.
pub(crate) fn check_change(app: &App, request: &Request) -> Result<(), ApiError> {
    // A program's credential proves its intent. A browser may have one from a proxy's login.
    if app.access.is_some() && !is_browser(request.headers()) {
        return Ok(());
    }

    app.browsers.check_change(request.method(), request.headers()).or_else(|refusal| check_pass(app, request, refusal))
}

fn check_pass(app: &App, request: &Request, refusal: String) -> Result<(), ApiError> {
    match parameters(request).get("pass") {
        "" => Err(forbidden(refusal)),
        pass if app.passes.is_valid(pass, app.clock.now()) => Ok(()),
        _ => Err(forbidden(format!("the pass is invalid or has expired, and {refusal}"))),
    }
}

/// The response to a refusal of a [`Guard`].
pub(crate) fn forbidden(refusal: String) -> ApiError {
    ApiError::new(StatusCode::FORBIDDEN, refusal).with_newline()
}

/// Answers preflight requests, and lets pages of the allowed origins read responses. With access
/// control they must send a token: no page gets the visitor's cookie.
pub(crate) async fn with_cors<F: Future<Output = Response>>(
    app: &App,
    request: Request,
    respond: impl FnOnce(Request) -> F,
) -> Response {
    let allowed = &app.config.server.allowed_origins;
    let has_access_control = app.access.is_some();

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
        Some(origin) if is_preflight => forbidden(app.browsers.origin_refusal(origin.as_bytes())).into_response(),
        _ => respond(request).await,
    };

    let headers = response.headers_mut();
    if !allowed.is_empty() {
        headers.append(VARY, HeaderValue::from_static("Origin"));
    }
    if let Some(origin) = origin.filter(|origin| is_allowed(allowed, origin)) {
        // With `*`, any page could otherwise use the visitor's login at a proxy.
        if is_listed_origin(allowed, origin.as_bytes()) && !has_access_control {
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
    is_listed_origin(allowed, origin.as_bytes()) || is_listed_origin(allowed, b"*")
}
