//! The requests that open the WebSocket of a session or `/ws/logs`. Everything is checked before
//! the upgrade.

use std::sync::Arc;
use std::time::Duration;

use axum::extract::{Path, Request, State};
use axum::http::StatusCode;
use axum::response::Response;
use tailwater_model::TenantId;
use tailwater_querier::{ResumeMode, TailRequest, run_blocking};
use tailwater_sessions::Session;

use super::Viewer;
use super::messages::{Messages, Style};
use super::lease::Seat;
use super::token::{Token, seal, unseal};
use crate::access::{Caller, Denial};
use crate::api_error::ApiError;
use crate::app::App;
use crate::sessions::api::has_ended;
use crate::sessions::request::{self, Asker};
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
) -> Result<Response, Denial> {
    let asker = Asker::new(&app, caller, &request)?;
    let session = asker.session(&app, &id).await?;
    if !session.is_running(app.clock.now()) {
        return Err(has_ended(StatusCode::GONE));
    }
    let tenant = TenantId::parse(&session.tenant).map_err(ApiError::internal)?;
    Box::pin(open(app, asker, tenant, Some(session), request)).await
}

/// `GET /ws/logs`
pub(crate) async fn all_logs(
    State(app): State<Arc<App>>,
    caller: Caller,
    request: Request,
) -> Result<Response, Denial> {
    let asker = Asker::new(&app, caller, &request)?;
    let tenant = asker.tenant()?.clone();
    Box::pin(open(app, asker, tenant, None, request)).await
}

fn parse(request: &Request, is_plain: bool) -> Result<(Style, Option<Token>), Denial> {
    let form = tail::parameters(request);
    let all_events = match form.get("events") {
        "" => false,
        "all" => true,
        other => return Err(Denial::bad_request(&format!("invalid events '{other}', expected all"))),
    };
    let resume = tail::resume_param(&form, request.headers());
    let batch = tail::flag(&form, "batch", "true or false")?.unwrap_or(false);
    let style = Style { is_plain, batch, resume: resume != ResumeParam::Off, all_events };
    let ResumeParam::From(text) = resume else { return Ok((style, None)) };
    let token = Token::parse(&text).filter(|token| !is_plain || !token.tail.is_empty());
    Ok((style, Some(token.ok_or_else(|| Denial::bad_request(INVALID_TOKEN))?)))
}

/// Makes a tail begin where its session did.
fn from_beginning(app: &App, tenant: &TenantId, seat: &Seat, tail: TailRequest) -> Result<TailRequest, Denial> {
    let bound_to = request::position_request(app, tenant)?;
    let position = seat.session.position.as_ref().and_then(|token| app.querier.verify_token(&bound_to, token).ok());
    Ok(match position {
        Some(position) => TailRequest { resume: ResumeMode::From(position), ..tail },
        None => TailRequest { start: seat.begin().min(tail.start), limit: FALLBACK_HISTORY_LINES, ..tail },
    })
}

async fn open(
    app: Arc<App>,
    asker: Asker,
    tenant: TenantId,
    session: Option<Session>,
    request: Request,
) -> Result<Response, Denial> {
    let (style, token) = parse(&request, session.is_none())?;
    let first_filter = session.as_ref().map(|session| session.first_filter.clone()).unwrap_or_default();
    let secret = session.as_ref().map_or("", |session| &session.secret);
    let filter = match (token.as_ref().map(|token| &token.received.filter), &session) {
        (Some(Some(sealed)), _) => {
            run_blocking(|| unseal(secret, sealed)).ok_or_else(|| Denial::bad_request(INVALID_TOKEN))?
        }
        (None, Some(session)) => session.terms.value.filter.clone(),
        _ => first_filter.clone(),
    };
    let (is_resumed, mut token) = (token.is_some(), token.unwrap_or_default());
    token.received.filter = seal(secret, &filter).filter(|_| filter != first_filter);
    let selector =
        session.as_ref().map(|session| request::selector_of(&session.target)).transpose()?.unwrap_or_default();
    let mut tail = asker.tail(&app, &tenant, &selector, &filter)?;
    if !token.tail.is_empty() {
        tail.resume = ResumeMode::From(app.querier.verify_token(&tail, &token.tail).map_err(Denial::of_querier)?);
    }
    let response = match tail::accept(request.method(), request.headers()) {
        Ok(response) => response,
        Err(refusal) => return Ok(*refusal),
    };
    request::check_ready(&app)?;
    app.distributor.wait_for_recovery().await;

    let (volume_before, is_at_beginning) = (token.received.volume, token.tail.is_empty());
    let mut messages = Messages::new(style, token);
    let seat = session.map(|session| Seat::take(&app, &asker, session, &filter)).transpose()?;
    if let Some((seat, was_requested)) = &seat {
        tail = if is_at_beginning { from_beginning(&app, &tenant, seat, tail)? } else { tail };
        if is_resumed && !was_requested {
            seat.report_missing(&mut messages, "not_requested", app.clock.now());
        }
    }
    let mut tail = app.querier.tail(tail).await.map_err(Denial::of_querier)?;
    if seat.is_some() {
        tail.set_max_duration(MAX_DURATION);
    } else if is_at_beginning {
        messages.token.tail = tail.initial_token().as_deref().unwrap_or_default().to_owned();
    }
    let viewer = Viewer {
        joined_at: app.clock.now(),
        app: Arc::clone(&app),
        asker: asker.clone(),
        tenant,
        selector,
        filter,
        tail,
        messages,
        seat: seat.map(|(seat, _)| seat),
        changes: Changes::default(),
        switch: None,
        narrow_after: None,
        frames_sent: 0,
        end: None,
        volume_before,
        has_finished: false,
        has_told_history_cut: !is_at_beginning,
    };
    if viewer.seat.is_some() || app.audit_of_reads().is_some() {
        asker.audit(
            &app,
            if viewer.seat.is_some() { "viewer.joined" } else { "tail.opened" },
            &viewer.audit_fields(),
        )?;
    }
    tail::converse(
        app,
        request,
        asker.caller,
        ClientOptions { takes_messages: true, ..ClientOptions::default() },
        viewer,
    );
    Ok(response)
}
