//! The requests that open the WebSocket of a session or `/ws/logs`. Everything is checked before
//! the upgrade.

use std::sync::Arc;
use std::time::Duration;

use axum::extract::{Path, Request, State};
use axum::http::StatusCode;
use axum::response::Response;
use tailwater_model::TenantId;
use tailwater_querier::{ResumeMode, TailRequest, run_blocking};
use tailwater_sessions::{Filter, Session};

use super::Viewer;
use super::lease::ViewerLease;
use super::messages::{Messages, Style};
use super::token::{Token, seal_unless_first, unseal};
use crate::access::{Caller, CodedError};
use crate::api_error::ApiError;
use crate::app::App;
use crate::sessions::api::has_ended;
use crate::sessions::request::{self, Requester};
use crate::tail::{self, Changes, ClientOptions, ResumeParam};

const INVALID_TOKEN: &str = "the resume token is not valid";

/// History of a viewer whose session has no usable position.
const FALLBACK_HISTORY_LINES: usize = 100_000;

/// The end of a session, not `tail_max_duration`, ends its tails.
const MAX_DURATION: Duration = Duration::from_secs(30 * 86_400);

/// `GET /api/v1/stream/ws/{id}`
pub(crate) async fn join(
    State(app): State<Arc<App>>,
    Path(id): Path<String>,
    caller: Caller,
    request: Request,
) -> Result<Response, CodedError> {
    let requester = Requester::new(&app, caller, &request)?;
    let session = requester.session(&app, &id).await?;
    if !session.is_running(app.clock.now()) {
        return Err(has_ended(StatusCode::GONE));
    }

    let tenant = TenantId::parse(&session.tenant).map_err(ApiError::internal)?;
    Box::pin(open(app, requester, tenant, Some(session), request)).await
}

/// `GET /ws/logs`
pub(crate) async fn all_logs(
    State(app): State<Arc<App>>,
    caller: Caller,
    request: Request,
) -> Result<Response, CodedError> {
    let requester = Requester::new(&app, caller, &request)?;
    let tenant = requester.tenant()?.clone();
    Box::pin(open(app, requester, tenant, None, request)).await
}

fn parse(request: &Request, is_plain: bool) -> Result<(Style, Option<Token>), CodedError> {
    let form = tail::parameters(request);
    let all_events = match form.get("events") {
        "" => false,
        "all" => true,
        other => return Err(CodedError::bad_request(&format!("invalid events '{other}', expected all"))),
    };

    let resume = tail::resume_param(&form, request.headers());
    let batch = tail::flag(&form, "batch", "true or false")?.unwrap_or(false);
    let style = Style { is_plain, batch, resume: resume != ResumeParam::Off, all_events };

    let ResumeParam::From(text) = resume else { return Ok((style, None)) };
    match Token::parse(&text) {
        // Only a session has a beginning for which an empty position can stand.
        Some(token) if !is_plain || !token.tail.is_empty() => Ok((style, Some(token))),
        _ => Err(CodedError::bad_request(INVALID_TOKEN)),
    }
}

/// The filter of the token, or the present one of the session for a viewer without a token.
fn initial_filter(session: Option<&Session>, token: Option<&Token>) -> Result<Filter, CodedError> {
    let Some(token) = token else {
        return Ok(session.map(|session| session.terms.value.filter.clone()).unwrap_or_default());
    };
    let Some(sealed) = &token.received.filter else {
        return Ok(session.map(|session| session.first_filter.clone()).unwrap_or_default());
    };

    let secret = session.map_or("", |session| &session.secret);
    run_blocking(|| unseal(secret, sealed)).ok_or_else(|| CodedError::bad_request(INVALID_TOKEN))
}

/// Makes a tail begin where its session did.
fn from_beginning(
    app: &App,
    tenant: &TenantId,
    lease: &ViewerLease,
    tail: TailRequest,
) -> Result<TailRequest, CodedError> {
    let bound_to = request::position_request(app, tenant)?;
    let position = lease.session.position.as_ref().and_then(|token| app.querier.verify_token(&bound_to, token).ok());
    Ok(match position {
        Some(position) => TailRequest { resume: ResumeMode::From(position), ..tail },
        None => TailRequest { start: lease.session.begin().min(tail.start), limit: FALLBACK_HISTORY_LINES, ..tail },
    })
}

async fn open(
    app: Arc<App>,
    requester: Requester,
    tenant: TenantId,
    session: Option<Session>,
    request: Request,
) -> Result<Response, CodedError> {
    let (style, token) = parse(&request, session.is_none())?;
    let filter = initial_filter(session.as_ref(), token.as_ref())?;
    let is_resumed = token.is_some();
    let mut token = token.unwrap_or_default();
    token.received.filter = seal_unless_first(session.as_ref(), &filter);

    let selector = match &session {
        Some(session) => request::selector_of(&session.target)?,
        None => Vec::new(),
    };
    let mut tail = requester.tail(&app, &tenant, &selector, &filter)?;
    if !token.tail.is_empty() {
        tail.resume = ResumeMode::From(app.querier.verify_token(&tail, &token.tail).map_err(CodedError::of_querier)?);
    }

    let response = match tail::accept(request.method(), request.headers()) {
        Ok(response) => response,
        Err(refusal) => return Ok(*refusal),
    };
    request::check_ready(&app)?;
    app.distributor.wait_for_recovery().await;

    let volume_before = token.received.volume;
    let is_at_beginning = token.tail.is_empty();
    let mut messages = Messages::new(style, token);

    let lease = session
        .map(|session| ViewerLease::take(&app.sessions, &app.config.sessions, &requester, session, &filter))
        .transpose()?;
    if let Some(lease) = &lease {
        if is_at_beginning {
            tail = from_beginning(&app, &tenant, lease, tail)?;
        }
        if is_resumed && !lease.was_requested {
            lease.report_missing(&mut messages, "not_requested", app.clock.now());
        }
    }

    let mut tail = app.querier.tail(tail).await.map_err(CodedError::of_querier)?;
    if lease.is_some() {
        tail.set_max_duration(MAX_DURATION);
    } else if is_at_beginning {
        messages.token.tail = tail.initial_token().as_deref().unwrap_or_default().to_owned();
    }

    let viewer = Viewer {
        joined_at: app.clock.now(),
        app: Arc::clone(&app),
        requester: requester.clone(),
        tenant,
        selector,
        filter,
        tail,
        messages,
        lease,
        changes: Changes::default(),
        switch: None,
        narrowing: None,
        frames_sent: 0,
        end: None,
        volume_before,
        has_finished: false,
        has_reported_history_cut: !is_at_beginning,
    };
    if viewer.is_audited() {
        let event = if viewer.lease.is_some() { "viewer.joined" } else { "tail.opened" };
        requester.audit(&app, event, &viewer.audit_fields())?;
    }

    let options = ClientOptions { takes_messages: true, ..ClientOptions::default() };
    tail::converse(app, request, requester.caller, options, viewer);
    Ok(response)
}
