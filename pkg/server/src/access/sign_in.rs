//! `/session`, the sign-in of the web page, and `/api/v1/ticket`.
//!
//! The cookie has no `Path`. Browsers then use the folder of `/session`, which is also right behind
//! a proxy that strips a prefix.

use std::net::IpAddr;
use std::sync::Arc;

use axum::extract::{Request, State};
use axum::http::header::{CACHE_CONTROL, HOST, ORIGIN, SET_COOKIE};
use axum::http::{StatusCode, Uri};
use axum::response::{IntoResponse, Response};
use serde_json::{Value, json};
use tailwater_model::format::format_time;

use super::caller::{Authenticated, Via};
use super::presented::{self, MAX_CREDENTIAL_BYTES};
use super::signed::{SignIn, TICKET_LIFETIME};
use super::{Access, Caller, CodedError};
use crate::api_error::ApiError;
use crate::app::App;
use crate::{body, response};

pub(crate) const SESSION_PATH: &str = "/session";
pub(crate) const TICKET_PATH: &str = "/api/v1/ticket";

pub(super) const COOKIE_NAME: &str = "tailwater_session";
pub(super) const EXPIRED_COOKIE: &str = "tailwater_session=; Max-Age=0; HttpOnly; SameSite=Strict";

/// Runs a handler that exists only with access control.
fn respond(
    app: &App,
    caller: &Caller,
    handler: impl FnOnce(&Access, &Authenticated) -> Result<Response, CodedError>,
) -> Response {
    match app.access.as_deref().zip(caller.credential()) {
        Some((access, caller)) => handler(access, caller).unwrap_or_else(CodedError::into_json),
        None => ApiError::not_found().into_response(),
    }
}

fn json_response(body: &Value) -> Response {
    ([(CACHE_CONTROL, "no-store")], response::ok("application/json", body.to_string())).into_response()
}

fn describe(caller: &Authenticated) -> Response {
    let identity = &caller.identity;
    let role = identity.role.config();
    let redactor = identity.role.restriction().and_then(|restriction| restriction.redactor());
    json_response(&json!({
        "name": identity.name,
        "method": identity.method.name(),
        "role": identity.role.name(),
        "rights": role.rights.iter().map(|right| right.name()).collect::<Vec<_>>(),
        "tenants": identity.tenants.names(),
        "expires_at": caller.expires().map(format_time),
        "redacts": redactor.iter().flat_map(|redactor| redactor.names()).collect::<Vec<_>>(),
        "keep_labels": role.keep_labels,
        "select": role.select,
        "hides_lines": !role.lines.is_empty(),
        "cookie": caller.via == Via::Cookie,
    }))
}

/// `GET /session`
pub(crate) async fn show(State(app): State<Arc<App>>, caller: Caller) -> Response {
    respond(&app, &caller, |_, caller| Ok(describe(caller)))
}

/// `POST /session`
pub(crate) async fn sign_in(State(app): State<Arc<App>>, request: Request) -> Response {
    let Some(access) = &app.access else { return ApiError::not_found().into_response() };
    try_sign_in(&app, access, request).await.unwrap_or_else(CodedError::into_json)
}

async fn try_sign_in(app: &App, access: &Access, request: Request) -> Result<Response, CodedError> {
    // A form of another site could sign a visitor in as somebody else.
    if request.headers().get("sec-fetch-site").is_some_and(|site| site == "cross-site" || site == "same-site") {
        access.check_origin(&request)?;
    }
    let address = presented::address(&request, &access.config.trusted_proxies);
    let secure = if is_secure(access, &request) { "; Secure" } else { "" };

    let timeout = app.config.server.http_server_read_timeout;
    let body = body::collect(request.into_body(), MAX_CREDENTIAL_BYTES, timeout, app.distributor.body_memory())
        .await
        .map_err(|error| CodedError::with_code(error, "bad_request"))?;
    let json: Value = serde_json::from_slice(&body).unwrap_or_default();
    drop(body);
    let token = json["token"].as_str().ok_or_else(|| CodedError::bad_request("the body must be {\"token\":\"…\"}"))?;

    let now = app.clock.now();
    let identity = access.verify(token.trim(), address, now)?;
    let until = now.saturating_add(access.config.cookie_lifetime);
    let until = identity.expires.map_or(until, |expires| expires.min(until));
    let sign_in = Some(SignIn { id: fastrand::u64(..), until });
    let caller = Authenticated { identity, via: Via::Cookie, address, user: None, sign_in };

    let value = access.signer()?.cookie(&caller)?;
    access
        .audit
        .record("login", Some(&caller), &[])
        .map_err(|error| CodedError::with_code(error, "audit_unavailable"))?;

    // Rounded up, because `Max-Age=0` deletes the cookie.
    let seconds = until.since(now).as_nanos().div_ceil(1_000_000_000);
    let cookie = format!("{COOKIE_NAME}={value}; Max-Age={seconds}; HttpOnly; SameSite=Strict{secure}");
    Ok(([(SET_COOKIE, cookie)], describe(&caller)).into_response())
}

/// Returns false only for plain HTTP to loopback.
fn is_secure(access: &Access, request: &Request) -> bool {
    let header = |name| request.headers().get(name).and_then(|value| value.to_str().ok()).unwrap_or_default();
    let authority = header(HOST).parse::<Uri>().unwrap_or_default();
    let host = authority.host().unwrap_or_default().trim_matches(['[', ']']).to_ascii_lowercase();
    let is_loopback =
        host == "localhost" || host.ends_with(".localhost") || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback());
    !is_loopback
        || access.has_tls
        || header(ORIGIN).starts_with("https:")
        || presented::is_forwarded_https(request, &access.config.trusted_proxies)
}

/// `DELETE /session`
pub(crate) async fn sign_out(State(app): State<Arc<App>>, caller: Caller) -> Response {
    respond(&app, &caller, |access, caller| {
        if let Some(sign_in) = caller.sign_in {
            access.signer()?.sign_out(sign_in);
            access.credentials.send_modify(|_| {});
            access.audit.note("logout", Some(caller), &[]);
        }
        Ok((StatusCode::NO_CONTENT, [(SET_COOKIE, EXPIRED_COOKIE)]).into_response())
    })
}

/// `POST /api/v1/ticket`
pub(crate) async fn ticket(State(app): State<Arc<App>>, caller: Caller) -> Response {
    respond(&app, &caller, |access, caller| {
        let ticket = access.signer()?.ticket(caller, app.clock.now());
        Ok(json_response(&json!({ "ticket": ticket, "expires_in": TICKET_LIFETIME.as_secs() })))
    })
}
