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
use tailwater_access::Identity;
use tailwater_model::format::format_time;
use tailwater_private::url::is_loopback;

use super::caller::{Authenticated, Via};
use super::presented::{self, MAX_CREDENTIAL_BYTES};
use super::signed::{SignIn, TICKET_LIFETIME};
use super::{Access, Caller, CodedError, oidc};
use crate::api_error::ApiError;
use crate::app::App;
use crate::http::{body, response};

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

pub(super) fn json_response(body: &Value) -> Response {
    ([(CACHE_CONTROL, "no-store")], response::ok("application/json", body.to_string())).into_response()
}

/// Reads the body of a step of a sign-in. `null` if it is no JSON.
pub(super) async fn read_json(app: &App, request: Request) -> Result<Value, CodedError> {
    let timeout = app.config.server.http_server_read_timeout;
    let body = body::collect(request.into_body(), MAX_CREDENTIAL_BYTES, timeout, app.distributor.body_memory()).await;
    let body = body.map_err(|error| CodedError::with_code(error, "bad_request"))?;

    Ok(serde_json::from_slice(&body).unwrap_or_default())
}

pub(super) fn description(caller: &Authenticated) -> Value {
    let identity = &caller.identity;
    let role = identity.role.config();
    let redactor = identity.role.restriction().and_then(|restriction| restriction.redactor());
    json!({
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
    })
}

/// `GET /session`
pub(crate) async fn show(State(app): State<Arc<App>>, caller: Caller) -> Response {
    respond(&app, &caller, |_, caller| Ok(json_response(&description(caller))))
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

    let body = read_json(app, request).await?;
    let identity = match body["token"].as_str().map(str::trim) {
        Some(token) => {
            access.fetch_key_of(token).await?;
            access.verify(token, address, app.clock.now())?
        }
        None if body.get("code").is_some() => Arc::new(oidc::redeem_code(app, body, address).await?),
        None => return Err(CodedError::bad_request("the body must be {\"token\":\"…\"}")),
    };

    let (caller, value) = access.begin_sign_in(identity, Via::Cookie, address)?;

    // Rounded up, because `Max-Age=0` deletes the cookie.
    let left = caller.expires().map(|until| until.since(app.clock.now())).unwrap_or_default();
    let seconds = left.as_nanos().div_ceil(1_000_000_000).max(1);
    let cookie = format!("{COOKIE_NAME}={value}; Max-Age={seconds}; HttpOnly; SameSite=Strict{secure}");
    Ok(([(SET_COOKIE, cookie)], json_response(&description(&caller))).into_response())
}

impl Access {
    /// Records a sign-in. Returns its caller, and the signed statement that stands for it.
    pub(super) fn begin_sign_in(
        &self,
        identity: Arc<Identity>,
        via: Via,
        address: IpAddr,
    ) -> Result<(Authenticated, String), CodedError> {
        let until = self.clock.now().saturating_add(self.config.cookie_lifetime);
        let until = identity.expires.map_or(until, |expires| expires.min(until));
        let sign_in = Some(SignIn { id: fastrand::u64(..), until });
        let caller = Authenticated { identity, via, address, user: None, sign_in };

        let statement = self.signer()?.cookie(&caller)?;
        let recorded = self.audit.record("login", Some(&caller), &[]);
        recorded.map_err(|error| CodedError::with_code(error, "audit_unavailable"))?;

        Ok((caller, statement))
    }
}

/// Returns false only for plain HTTP to loopback.
fn is_secure(access: &Access, request: &Request) -> bool {
    let header = |name| request.headers().get(name).and_then(|value| value.to_str().ok()).unwrap_or_default();
    let authority = header(HOST).parse::<Uri>().unwrap_or_default();

    !is_loopback(authority.host().unwrap_or_default())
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
