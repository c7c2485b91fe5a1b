//! The delete API: requests to delete the lines of a query within a time range. Without retention
//! its paths do not exist.
//!
//! Parameters are in the query string, also for POST and PUT. Times have the forms of queries,
//! except for numbers whose digits do not tell their unit.

use std::sync::Arc;

use axum::extract::{Request, State};
use axum::http::{HeaderMap, HeaderName, HeaderValue, StatusCode, Uri};
use axum::response::{IntoResponse, Response};
use serde_json::{Value, json};
use tailwater_model::{DeletionMode, TenantId, Timestamp};
use tailwater_store::deletes::{CancelOutcome, DeleteError, DeleteRequest, Deletes, NewRequest};

use crate::access::{Audit, Caller};
use crate::api_error::ApiError;
use crate::app::App;
use crate::http::form::Form;
use crate::http::response;
use crate::params::{TIME_FORMS, parse_time};
use crate::read::query_string;
use crate::tenancy::Tenancy;

/// Response header with the id of a new delete request.
static DELETE_REQUEST_ID: HeaderName = HeaderName::from_static("x-delete-request-id");

const NANOS_PER_SECOND: i64 = 1_000_000_000;

/// `POST`, `PUT /loki/api/v1/delete`
pub(crate) async fn add(State(app): State<Arc<App>>, caller: Caller, request: Request) -> Response {
    let context = match DeleteContext::new(&app, &caller, request.headers(), request.uri()) {
        Ok(context) => context,
        Err(error) => return error.with_newline().into_response(),
    };
    let new = match new_request(&context.form, app.clock.now()) {
        Ok(new) => new,
        Err(why) => return ApiError::bad_request(why).with_newline().into_response(),
    };

    if let Err(error) = app.distributor.spellings.reserve(&context.tenant) {
        return ApiError::from(error).with_newline().into_response();
    }

    let id = match context.deletes.add(&context.tenant, new).await {
        Ok(id) => id,
        Err(error) => return api_error(&error).with_newline().into_response(),
    };

    if let Some(access) = &app.access {
        let mut fields = vec![("tenant", context.tenant.as_str().into()), ("request", id.as_str().into())];
        for name in ["query", "start", "end"] {
            fields.push((name, Audit::typed(context.form.get(name))));
        }
        // A request that cannot be recorded is taken back, if that is still possible.
        if let Err(error) = access.audit.record("lines.deleted", caller.credential(), &fields)
            && matches!(context.deletes.cancel(&context.tenant, &id, true).await, Ok(CancelOutcome::Done))
        {
            return error.with_newline().into_response();
        }
    }
    // The query is left out: people delete exactly what must not be logged.
    tracing::info!(tenant = %context.tenant, id, "lines are to be deleted");

    let mut response = StatusCode::NO_CONTENT.into_response();
    if let Ok(id) = HeaderValue::from_bytes(id.as_bytes()) {
        response.headers_mut().insert(DELETE_REQUEST_ID.clone(), id);
    }
    response
}

/// `GET /loki/api/v1/delete`
pub(crate) async fn list(State(app): State<Arc<App>>, caller: Caller, request: Request) -> Response {
    let context = match DeleteContext::new(&app, &caller, request.headers(), request.uri()) {
        Ok(context) => context,
        Err(error) => return error.with_newline().into_response(),
    };

    match context.deletes.list(&context.tenant).await {
        Ok(requests) => {
            let all: Vec<_> = requests.iter().map(to_json).collect();
            response::ok("application/json", format!("{}\n", Value::from(all)))
        }
        Err(error) => api_error(&error.into()).with_newline().into_response(),
    }
}

/// `DELETE /loki/api/v1/delete`
pub(crate) async fn cancel(State(app): State<Arc<App>>, caller: Caller, request: Request) -> Response {
    let context = match DeleteContext::new(&app, &caller, request.headers(), request.uri()) {
        Ok(context) => context,
        Err(error) => return error.with_newline().into_response(),
    };

    let id = context.form.get("request_id");
    let force = context.form.get("force") == "true";
    let refusal = match context.deletes.cancel(&context.tenant, id, force).await {
        Ok(CancelOutcome::Done) => return StatusCode::NO_CONTENT.into_response(),
        Ok(CancelOutcome::Unknown) => {
            ApiError::new(StatusCode::NOT_FOUND, "could not find delete request with given id")
        }
        Ok(CancelOutcome::Processed) => {
            ApiError::bad_request("deletion of request which is already processed is not allowed")
        }
        Ok(CancelOutcome::PastDeadline) => ApiError::bad_request(
            "deletion of request past the deadline of compactor.delete_request_cancel_period since its creation is not allowed; \
             force=true cancels what is left of it",
        ),
        Err(error) => api_error(&error.into()),
    };
    refusal.with_newline().into_response()
}

/// The valid part that all requests to this API have in common.
struct DeleteContext {
    deletes: Arc<Deletes>,
    tenant: TenantId,
    form: Form,
}

impl DeleteContext {
    fn new(app: &App, caller: &Caller, headers: &HeaderMap, uri: &Uri) -> Result<Self, ApiError> {
        let claim = app.tenancy.claim(caller, headers);
        let Some(deletes) = app.deletes() else {
            return match claim {
                Err(error) if app.access.is_some() => Err(error),
                _ => Err(ApiError::not_found()),
            };
        };

        let tenant = Tenancy::single(claim?)?;
        if app.limits.limits(&tenant).deletion_mode == DeletionMode::Disabled {
            return Err(ApiError::new(StatusCode::FORBIDDEN, "deletion is not available for this tenant"));
        }
        let form = Form::parse(b"", &query_string(uri, headers)).map_err(ApiError::bad_request)?;
        Ok(Self { deletes, tenant, form })
    }
}

fn new_request(form: &Form, now: Timestamp) -> Result<NewRequest, String> {
    let query = form.get("query");
    if query.is_empty() {
        return Err("query not set".to_owned());
    }

    let invalid = |name: &str| format!("invalid {name} time: require unix seconds or RFC3339 format{TIME_FORMS}");
    let start = match form.get("start") {
        "" => return Err("start time not set".to_owned()),
        text => parse_time(text, now).ok_or_else(|| invalid("start"))?,
    };
    let end = match form.get("end") {
        "" => now,
        text => parse_time(text, now).ok_or_else(|| invalid("end"))?,
    };

    if end > now {
        return Err("deletes in the future are not allowed".to_owned());
    }
    if start > end {
        return Err("start time can't be greater than end time".to_owned());
    }
    Ok(NewRequest { start, end, query: query.to_owned() })
}

/// A delete request in the format of the API. Its times are in seconds.
fn to_json(request: &DeleteRequest) -> Value {
    json!({
        "request_id": request.request_id,
        "start_time": seconds(request.start),
        "end_time": seconds(request.end),
        "query": request.query,
        "status": request.status.to_string(),
        "created_at": seconds(request.created_at),
        "user_id": "",
    })
}

/// Nanoseconds as seconds, with a fraction only if there are milliseconds.
fn seconds(nanos: i64) -> Value {
    let millis = nanos.div_euclid(NANOS_PER_SECOND / 1000);
    if millis % 1000 == 0 { json!(millis / 1000) } else { json!(millis as f64 / 1000.0) }
}

fn api_error(error: &DeleteError) -> ApiError {
    match error {
        DeleteError::Store(error) => ApiError::new(StatusCode::SERVICE_UNAVAILABLE, error.to_string()),
        DeleteError::Query(error) => ApiError::bad_request(format!("invalid query: {error}")),
        other => ApiError::bad_request(other),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Timestamp = Timestamp(1_800_000_000 * NANOS_PER_SECOND);

    fn context(query: &str) -> Result<NewRequest, String> {
        new_request(&Form::parse(b"", query).unwrap(), NOW)
    }

    #[test]
    fn delete_requests_need_query_and_start() {
        assert_eq!(context("start=1700000000").unwrap_err(), "query not set");
        assert_eq!(context("query={a=\"b\"}").unwrap_err(), "start time not set");
        for bad in ["1", "17000000000", "20231114", "yesterday", "-700000000"] {
            let text = format!("query=%7Ba%3D%22b%22%7D&start={bad}");
            assert_eq!(
                context(&text).unwrap_err(),
                format!("invalid start time: require unix seconds or RFC3339 format{TIME_FORMS}"),
                "{bad}"
            );
        }
        let new = context("query=%7Ba%3D%22b%22%7D&start=1700000000").unwrap();
        assert_eq!((new.start, new.end), (Timestamp(1_700_000_000 * NANOS_PER_SECOND), NOW));
        let new = context("query=%7Ba%3D%22b%22%7D&start=2023-11-14T22:13:20Z&end=1700000001000").unwrap();
        assert_eq!(new.start, Timestamp(1_700_000_000 * NANOS_PER_SECOND));
        assert_eq!(new.end, Timestamp(1_700_000_001 * NANOS_PER_SECOND));
        assert!(context("query=q&start=1700000001&end=1700000000").is_err());
        assert!(context("query=q&start=1700000001&end=1900000000").is_err(), "the future cannot be deleted");
    }

    #[test]
    fn delete_request_times_are_in_seconds() {
        assert_eq!(seconds(1_700_000_000 * NANOS_PER_SECOND).to_string(), "1700000000");
        assert_eq!(seconds(1_700_000_000 * NANOS_PER_SECOND + 250_000_000).to_string(), "1700000000.25");
    }
}
