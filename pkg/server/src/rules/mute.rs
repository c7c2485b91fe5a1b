//! `/api/v1/rules/mute`, which keeps the alerts of a rule from receivers for a while.

use std::sync::Arc;
use std::time::Duration;

use axum::extract::State;
use axum::http::{HeaderMap, Uri};
use axum::response::Response;
use serde_json::json;
use tailwater_golang::duration::parse_prometheus;
use tailwater_ruler::status::format_time;
use tailwater_visibility::Scope;

use super::{api_error, audit, ruler, scope};
use crate::access::{Audit, Caller};
use crate::api_error::ApiError;
use crate::app::App;
use crate::http::form::Form;
use crate::http::response;

/// Longest mute. A rule that is never wanted should be deleted.
const MAX_DURATION: Duration = Duration::from_hours(366 * 24);

/// `POST`
pub(crate) async fn set(
    State(app): State<Arc<App>>,
    caller: Caller,
    headers: HeaderMap,
    uri: Uri,
) -> Result<Response, ApiError> {
    let scope = scope(&app, &caller, &headers)?;
    let form = Form::parse(b"", uri.query().unwrap_or_default()).map_err(ApiError::bad_request)?;
    let text = form.get("for");
    let duration = parse_prometheus(text).ok().filter(|duration| !duration.is_zero() && *duration <= MAX_DURATION);
    let invalid = || ApiError::bad_request(format!("for has {text:?}; write a duration of up to a year, such as 2h"));

    change(&app, &caller, &scope, form.get("name"), Some(duration.ok_or_else(invalid)?)).await
}

/// `DELETE`
pub(crate) async fn end(
    State(app): State<Arc<App>>,
    caller: Caller,
    headers: HeaderMap,
    uri: Uri,
) -> Result<Response, ApiError> {
    let scope = scope(&app, &caller, &headers)?;
    let form = Form::parse(b"", uri.query().unwrap_or_default()).map_err(ApiError::bad_request)?;
    change(&app, &caller, &scope, form.get("name"), None).await
}

async fn change(
    app: &App,
    caller: &Caller,
    scope: &Scope,
    name: &str,
    duration: Option<Duration>,
) -> Result<Response, ApiError> {
    let ruler = ruler(app)?;
    let until = duration.map(|duration| app.clock.now().saturating_add(duration));

    let event = if until.is_some() { "rules.muted" } else { "rules.unmuted" };
    let fields = [("rule", Audit::typed(name)), ("until", until.map(format_time).into())];
    ruler.mute(scope, name, until, &|| audit(app, caller, event, scope, &fields)).await.map_err(api_error)?;

    let data = json!({"name": name, "mutedUntil": until.map(format_time)});
    Ok(response::ok("application/json", json!({"status": "success", "data": data}).to_string()))
}
