//! The requests that start, list, extend and stop sessions.

use std::sync::Arc;
use std::time::Duration;

use axum::extract::{Path, Request, State};
use axum::http::StatusCode;
use axum::http::header::CACHE_CONTROL;
use axum::response::{IntoResponse, Response};
use serde::Serialize;
use serde_json::Value;
use tailwater_model::format::format_time;
use tailwater_model::{TenantId, Timestamp};
use tailwater_sessions::protocol::MAX_HISTORY_SECONDS;
use tailwater_sessions::{
    End, Ending, Feedback, Owner, Session, Table, Target, Terms, Versioned, Volume, scope_stages,
};

use super::request::{self, Body, Requester, too_many};
use super::{Urgency, agents, sync};
use crate::access::{self, Audit, Caller, CodedError};
use crate::api_error::ApiError;
use crate::app::App;
use crate::http::response;
use crate::tail;

pub(crate) const SOCKET_PATH: &str = "/api/v1/stream/ws/{id}";

const MAX_REASON_CHARS: usize = 500;
const MAX_SELECTOR_BYTES: usize = 2 << 10;

/// Most stored lines with which a session begins.
const MAX_HISTORY_LINES: usize = 100_000;

/// A session as the API shows it. The order of the fields is part of the API.
#[derive(Serialize)]
struct Shown<'a> {
    id: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    agent_id: Option<&'a str>,
    #[serde(rename = "agent_name", skip_serializing_if = "Option::is_none")]
    agent_name_in_list: Option<String>,
    status: &'static str,
    started_at: String,
    expires_at: String,
    websocket_url: String,
    /// Fields that do not always apply.
    #[serde(flatten)]
    rest: serde_json::Map<String, Value>,
}

/// The place of a session in an answer. It decides where `agent_name` stands among the fields.
#[derive(Clone, Copy)]
enum Placement {
    Alone,
    InList,
}

/// The target that a request has named.
struct FoundTarget {
    target: Target,
    /// True for an agent that is offline.
    waits: bool,
}

/// Everything that the answer to a request depends on besides its sessions.
struct Answer<'a> {
    app: &'a App,
    requester: Requester,
    /// The address of the server for WebSockets.
    base: String,
}

impl<'a> Answer<'a> {
    fn new(app: &'a App, caller: Caller, request: &Request) -> Result<Self, CodedError> {
        let base = crate::http::origin::public_url(app, request.headers()).replacen("http", "ws", 1);
        Ok(Self { app, requester: Requester::new(app, caller, request)?, base })
    }

    fn show<'s>(&self, table: &Table, session: &'s Session, placement: Placement) -> Shown<'s> {
        let now = self.app.clock.now();
        let mut rest = self.details(session, now);

        let mut agent_name_in_list = None;
        if let Target::Agent { name, .. } = &session.target {
            let name = self.requester.redacted("host", name);
            match placement {
                Placement::Alone => rest.insert(0, ("agent_name", name.into())),
                Placement::InList => agent_name_in_list = Some(name),
            }
        }

        Shown {
            id: &session.id,
            agent_id: session.agent_id(),
            agent_name_in_list,
            status: self.status(table, session, now),
            started_at: format_time(session.started_at),
            expires_at: format_time(session.terms.value.expires_at),
            websocket_url: format!("{}{}", self.base, SOCKET_PATH.replace("{id}", &session.id)),
            rest: rest.into_iter().map(|(name, value)| (name.to_owned(), value)).collect(),
        }
    }

    fn status(&self, table: &Table, session: &Session, now: Timestamp) -> &'static str {
        if !session.is_running(now) {
            return match session.ending().reason {
                End::Stopped => "stopped",
                End::Expired => "expired",
                End::Revoked | End::TokenExpired => "revoked",
            };
        }

        let agent = session.agent_id().and_then(|id| table.agent(&session.tenant, id));
        let is_online = agent.is_some_and(|agent| self.app.sessions.is_online(agent));
        if session.waits && !session.feedback.value.was_online && !is_online { "waiting" } else { "active" }
    }

    /// The fields that depend on the state of a session, and on the caller's rights.
    fn details(&self, session: &Session, now: Timestamp) -> Vec<(&'static str, Value)> {
        let hub = &self.app.sessions;
        let is_running = session.is_running(now);
        let may_change = self.requester.may_change(session);

        let mut fields = Vec::new();
        if may_change && let Target::Selector(text) = &session.target {
            fields.push(("selector", text.as_str().into()));
        }
        if let Some(owner) = &session.owner {
            fields.push(("owner", owner.name.as_str().into()));
        }
        if may_change {
            if let Some(reason) = &session.reason {
                fields.push(("reason", reason.as_str().into()));
            }
            fields.push(("filters", session.terms.value.filter.to_json()));
        }
        if !is_running {
            fields.push(("ended_at", format_time(session.ending().at).into()));
        }

        let viewers = if is_running { hub.viewers(session, now) } else { 0 };
        fields.push(("viewers", viewers.into()));

        // Counts of another role's lines would tell of hidden ones.
        if self.requester.sees_all_lines_of(session) {
            let Volume { lines, bytes } = session.volume();
            let rate = if is_running { hub.rates.lock().bytes_per_hour(session, now) } else { 0 };
            fields.extend([("lines", lines.into()), ("bytes", bytes.into()), ("bytes_per_hour", rate.into())]);
        }

        fields.push(("can_change", may_change.into()));
        fields
    }

    fn one(&self, session: &Session) -> Response {
        let shown = self.app.sessions.read(|table| self.show(table, session, Placement::Alone));
        json_response(format!(r#"{{"session":{}}}"#, serde_json::to_string(&shown).unwrap_or_default()))
    }

    /// The session that a body names, if the caller may change it.
    async fn own_session(&self, body: &Body) -> Result<Session, CodedError> {
        let id = body.text("session_id")?.ok_or_else(|| CodedError::bad_request("session_id is missing"))?;
        let session = self.requester.session(self.app, id).await?;
        if !self.requester.may_change(&session) {
            return Err(CodedError::forbidden("only its owner or an administrator may change a session".to_owned()));
        }
        Ok(session)
    }

    fn timeout(&self, body: &Body) -> Result<Duration, CodedError> {
        let config = &self.app.config.sessions;
        let of_role = self.requester.caller.credential().and_then(|caller| caller.identity.role.config().max_session);
        let most = config.max_timeout.min(config.max_total).min(of_role.unwrap_or(Duration::MAX));

        let seconds = body.seconds("timeout_seconds", 1, most.as_secs())?;
        Ok(seconds.map_or(config.default_timeout.min(most), Duration::from_secs))
    }

    fn target(&self, tenant: &TenantId, body: &Body) -> Result<FoundTarget, CodedError> {
        let may_wait = body.get("wait", "true or false")?.unwrap_or(false);
        let wanted = match (body.text("agent_id")?, body.text("selector")?) {
            (Some(wanted), None) => wanted,
            (None, Some(text)) if text.len() <= MAX_SELECTOR_BYTES => {
                return Ok(FoundTarget { target: Target::Selector(text.into()), waits: false });
            }
            (None, Some(_)) => return Err(CodedError::bad_request("a selector has at most 2048 bytes")),
            _ => return Err(CodedError::bad_request("a session needs either agent_id or selector")),
        };

        self.app.sessions.read(|table| {
            let agent = agents::find(&self.app.sessions, table, &self.requester, tenant, wanted)?;
            let is_offline = !self.app.sessions.is_online(agent);
            if is_offline && !may_wait {
                let name = self.requester.redacted("host", &agent.name);
                let last_seen = format_time(agent.last_seen);
                let text = format!("the agent '{name}' is offline since {last_seen}");
                return Err(CodedError::new(StatusCode::CONFLICT, "agent_offline", text).with("last_seen", last_seen));
            }

            let target = Target::Agent { id: agent.id.clone(), name: agent.name.clone() };
            Ok(FoundTarget { target, waits: is_offline })
        })
    }

    /// Validates the body of a start.
    async fn draft(&self, body: &Body) -> Result<Session, CodedError> {
        let Self { app, requester, .. } = self;
        let tenant = requester.tenant()?;
        let timeout = self.timeout(body)?;
        let filter = body.filter()?;
        let reason = body.text("reason")?;
        let history_seconds = body.seconds("history_seconds", 0, MAX_HISTORY_SECONDS)?.unwrap_or(0);
        match reason {
            Some(reason) if reason.chars().count() > MAX_REASON_CHARS => {
                return Err(CodedError::bad_request("reason has at most 500 characters"));
            }
            None if app.config.sessions.require_reason => {
                return Err(CodedError::bad_request("reason is missing; this server needs one for every session"));
            }
            _ => {}
        }

        let FoundTarget { target, waits } = self.target(tenant, body)?;
        requester.tail(app, tenant, &request::selector_of(&target)?, &filter)?;

        request::check_ready(app)?;
        app.distributor.wait_for_recovery().await;
        let mut position = request::position_request(app, tenant)?;
        position.start = position.start.saturating_sub(Duration::from_secs(history_seconds));
        position.limit = if history_seconds > 0 { MAX_HISTORY_LINES } else { 0 };
        let position = app.querier.position(&position).await.map_err(CodedError::of_querier)?;

        let identity = requester.caller.credential().map(|caller| &caller.identity);
        let redacts_on_ingest = !app.limits.limits(tenant).redact.is_empty();
        // `lines` is about the stored text, which the agent does not have if ingest redacts.
        let scope = identity
            .map(|identity| identity.role.config())
            .map(|role| scope_stages(&role.select, if redacts_on_ingest { "" } else { &role.lines }));

        let now = app.clock.now();
        let mut terms = Terms { expires_at: now.saturating_add(timeout), filter: filter.clone(), ..Terms::default() };
        self.bind_to_credential(&mut terms);

        // The earlier lines of such an agent lack the label by which the session finds them.
        let keeps_streams =
            |id| app.sessions.read(|table| table.agent(tenant.as_str(), id).is_some_and(|agent| agent.keeps_streams));
        let mut feedback = Feedback::default();
        if history_seconds > 0 && matches!(&target, Target::Agent { id, .. } if keeps_streams(id)) {
            let begin = now.saturating_sub(Duration::from_secs(history_seconds));
            feedback.add_loss("history_incomplete", 0, (format_time(begin), format_time(now)));
        }

        Ok(Session {
            id: format!("sess_{}", String::from_iter(std::iter::repeat_with(fastrand::alphanumeric).take(12))),
            tenant: tenant.to_string(),
            target,
            owner: identity.zip(requester.caller.principal()).map(|(identity, principal)| Owner {
                name: identity.name.clone(),
                principal,
                issuer: identity.issuer.clone(),
                role: identity.role.name().to_owned(),
            }),
            reason: reason.map(str::to_owned),
            first_filter: filter,
            scope: scope.unwrap_or_default(),
            hides_text: redacts_on_ingest || requester.restriction().is_some_and(|view| view.redactor().is_some()),
            history_seconds,
            position,
            secret: tailwater_access::token::generate().map_err(ApiError::internal)?.split_off(4),
            started_at: now,
            waits,
            terms: Versioned::new(app.sessions.member(), terms),
            end: None,
            viewers: Default::default(),
            was_viewed: false,
            viewed: Volume::default(),
            feedback: Versioned::new(app.sessions.member(), feedback),
        })
    }

    /// Makes a session end with the caller's credential.
    fn bind_to_credential(&self, terms: &mut Terms) {
        let identity = self.requester.caller.credential().map(|caller| &caller.identity);
        terms.credential = identity.map(|identity| access::revocation_key(identity));
        terms.credential_expires_at = identity.and_then(|identity| identity.expires);
    }

    fn check_limits(&self, table: &Table, new: &Session) -> Result<(), CodedError> {
        let config = &self.app.config.sessions;
        let now = self.app.clock.now();
        let of_tenant = || table.running(&new.tenant, now);
        let of_user = table.sessions().filter(|s| s.is_running(now) && s.owner.is_some() && self.requester.owns(s));
        let of_agent = of_tenant().filter(|session| new.agent_id().is_some() && session.agent_id() == new.agent_id());

        for (whose, count, most, key) in [
            ("you have", of_user.count(), config.max_per_user, "sessions.max_per_user"),
            ("the agent has", of_agent.count(), config.max_per_agent, "sessions.max_per_agent"),
            ("the tenant has", of_tenant().count(), config.max_per_tenant, "sessions.max_per_tenant"),
        ] {
            if most > 0 && count >= most {
                return Err(too_many(&self.app.sessions, key, &format!("{whose} {count} running sessions; stop one")));
            }
        }
        Ok(())
    }
}

pub(super) fn json_response(body: String) -> Response {
    ([(CACHE_CONTROL, "no-store")], response::ok("application/json", body)).into_response()
}

pub(super) fn has_ended(status: StatusCode) -> CodedError {
    CodedError::new(status, "session_ended", "the session has ended")
}

/// `POST /api/v1/stream/start`
pub(crate) async fn start(
    State(app): State<Arc<App>>,
    caller: Caller,
    request: Request,
) -> Result<Response, CodedError> {
    let answer = Answer::new(&app, caller, &request)?;
    answer.requester.tenant()?;
    let body = Body::read(&app, request).await?;
    let session = Box::pin(answer.draft(&body)).await?;

    let hub = &app.sessions;
    let starting = hub.starting.lock().await;
    hub.read(|table| answer.check_limits(table, &session))?;

    let seconds = session.terms.value.expires_at.since(session.started_at).as_secs();
    let mut fields = request::audit_fields(&session);
    if let Some(reason) = &session.reason {
        fields.push(("reason", Audit::typed(reason)));
    }
    fields.extend([
        ("timeout_seconds", seconds.into()),
        ("filters", request::audited_filter(session.first_filter.to_json())),
    ]);
    answer.requester.audit(&app, "session.started", &fields)?;

    hub.change(Urgency::Now, |table| table.insert_session(session.clone()));
    drop(starting);

    sync::replicated(hub).await;
    Ok(answer.one(&session))
}

/// `POST /api/v1/stream/extend`
pub(crate) async fn extend(
    State(app): State<Arc<App>>,
    caller: Caller,
    request: Request,
) -> Result<Response, CodedError> {
    let answer = Answer::new(&app, caller, &request)?;
    let body = Body::read(&app, request).await?;
    let timeout = answer.timeout(&body)?;
    let session = answer.own_session(&body).await?;

    let now = app.clock.now();
    if !session.is_running(now) {
        return Err(has_ended(StatusCode::CONFLICT));
    }
    let left = app.config.sessions.max_total.saturating_sub(now.since(session.started_at));
    if timeout > left {
        let text = format!("timeout_seconds must be at most {} for this session (sessions.max_total)", left.as_secs());
        return Err(CodedError::bad_request(&text).with("limit", "sessions.max_total"));
    }

    let mut fields = request::audit_fields(&session);
    fields.push(("timeout_seconds", timeout.as_secs().into()));
    answer.requester.audit(&app, "session.extended", &fields)?;

    let extended = app.sessions.update(Urgency::Now, &session.id, |session, member| {
        let is_owner = answer.requester.owns(session);
        let terms = session.terms.write(member);
        terms.expires_at = now.saturating_add(timeout);
        // The owner may have a newer JWT by now.
        if is_owner {
            answer.bind_to_credential(terms);
        }
        session.clone()
    });
    let session = extended.filter(|session| session.end.is_none()).ok_or_else(|| has_ended(StatusCode::CONFLICT))?;

    sync::replicated(&app.sessions).await;
    Ok(answer.one(&session))
}

/// `POST /api/v1/stream/stop`
pub(crate) async fn stop(
    State(app): State<Arc<App>>,
    caller: Caller,
    request: Request,
) -> Result<Response, CodedError> {
    let answer = Answer::new(&app, caller, &request)?;
    let body = Body::read(&app, request).await?;
    let session = answer.own_session(&body).await?;

    let now = app.clock.now();
    let stopped = app.sessions.update(Urgency::Now, &session.id, |session, _| {
        let was_running = session.is_running(now);
        if was_running {
            session.end = Some(Ending { at: now, reason: End::Stopped });
        }
        (session.clone(), was_running)
    });
    let (session, was_running) = stopped.unwrap_or((session, false));

    if was_running {
        answer.requester.note(&app, "session.stopped", &request::audit_fields_of_end(&session));
        sync::replicated(&app.sessions).await;
    }
    Ok(answer.one(&session))
}

/// `GET /api/v1/stream/sessions/{id}`
pub(crate) async fn show(
    State(app): State<Arc<App>>,
    Path(id): Path<String>,
    caller: Caller,
    request: Request,
) -> Result<Response, CodedError> {
    let answer = Answer::new(&app, caller, &request)?;
    let session = answer.requester.session(&app, &id).await?;
    Ok(answer.one(&session))
}

/// `GET /api/v1/stream/sessions`
pub(crate) async fn list(
    State(app): State<Arc<App>>,
    caller: Caller,
    request: Request,
) -> Result<Response, CodedError> {
    let answer = Answer::new(&app, caller, &request)?;
    answer.requester.tenant()?;
    let with_ended = tail::flag(&tail::parameters(&request), "all", "true or false")?.unwrap_or(false);

    let now = app.clock.now();
    let body = app.sessions.read(|table| {
        let is_listed =
            |session: &&Session| (with_ended || session.is_running(now)) && answer.requester.sees(table, session);
        let mut listed: Vec<_> = table.sessions().filter(is_listed).collect();
        listed.sort_by_key(|session| std::cmp::Reverse(session.started_at));

        let shown: Vec<_> = listed.into_iter().map(|session| answer.show(table, session, Placement::InList)).collect();
        format!(r#"{{"sessions":{},"total":{}}}"#, serde_json::to_string(&shown).unwrap_or_default(), shown.len())
    });
    Ok(json_response(body))
}
