//! The routes that list and change saved views (docs/api.md).

use std::sync::Arc;

use axum::extract::{Request, State};
use axum::http::header::CACHE_CONTROL;
use axum::http::{HeaderMap, StatusCode, Uri};
use axum::response::{IntoResponse as _, Response};
use serde::Serialize;
use tailwater_access::Right;
use tailwater_querier::run_blocking;
use tailwater_views::{Change, Editor, Listing, MAX_VIEW_BYTES, PATH, SavedView};

use crate::access::scope::{record_change, scope_of};
use crate::access::{Audit, Caller, CodedError};
use crate::api_error::ApiError;
use crate::app::App;
use crate::http::form::{Form, unescape};
use crate::http::{body, response};

/// A name may have slashes, which some proxies decode.
pub(crate) const VIEW_PATH: &str = "/api/v1/views/{*name}";

/// Leaves room for the spaces and escapes of any writer of JSON.
const MAX_BODY_BYTES: usize = 8 * MAX_VIEW_BYTES;

/// `GET /api/v1/views`
pub(crate) async fn list(
    State(app): State<Arc<App>>,
    caller: Caller,
    headers: HeaderMap,
) -> Result<Response, CodedError> {
    let editor = editor(&app, &caller, &headers)?;
    let saved = &app.saved_views;

    let views = saved.read(&editor.scope.tenant).await?.list(&editor);
    let writable = caller.may(Right::Views) && saved.writable().is_ok();
    Ok(json(&Listing { views, writable, warning: saved.warning.map(str::to_owned) }))
}

/// `GET /api/v1/views/NAME`
pub(crate) async fn show(
    State(app): State<Arc<App>>,
    caller: Caller,
    headers: HeaderMap,
    uri: Uri,
) -> Result<Response, CodedError> {
    let editor = editor(&app, &caller, &headers)?;
    let name = name_in(&uri)?;

    let views = app.saved_views.read(&editor.scope.tenant).await?;
    Ok(json(&views.get(&editor, &name)?))
}

/// `PUT /api/v1/views/NAME`
pub(crate) async fn set(State(app): State<Arc<App>>, caller: Caller, request: Request) -> Result<Response, CodedError> {
    let editor = editor(&app, &caller, request.headers())?;
    let name = name_in(request.uri())?;
    let takes_default = parameters(request.uri())?.get("take_default") == "true";

    let timeout = app.config.server.http_server_read_timeout;
    let body = body::collect(request.into_body(), MAX_BODY_BYTES, timeout, app.distributor.body_memory()).await?;
    let mut view: SavedView = serde_json::from_slice(&body)
        .map_err(|error| ApiError::bad_request(format!("the body is no view: {error}")))?;
    if view.name.is_empty() {
        view.name.clone_from(&name);
    }
    run_blocking(|| view.check())?;

    let content = serde_json::to_string(&view.content()).expect("plain data is always JSON");
    let fields = [("view", Audit::typed(&name)), ("content", Audit::typed(&content))];
    let new_name = view.name.clone();
    let change = Change::Set { view: Box::new(view), takes_default };
    let changing = app.saved_views.change(&editor, &name, &change, app.clock.now(), || {
        Ok(record_change(&app, &caller, "views.set", &editor.scope, &fields)?)
    });
    Ok(json(&changing.await?.get(&editor, &new_name)?))
}

/// `DELETE /api/v1/views/NAME`
pub(crate) async fn delete(
    State(app): State<Arc<App>>,
    caller: Caller,
    headers: HeaderMap,
    uri: Uri,
) -> Result<StatusCode, CodedError> {
    let editor = editor(&app, &caller, &headers)?;
    let name = name_in(&uri)?;

    let change = Change::Delete { revision: parameters(&uri)?.get("revision").to_owned() };
    let changing = app.saved_views.change(&editor, &name, &change, app.clock.now(), || {
        Ok(record_change(&app, &caller, "views.deleted", &editor.scope, &[("view", Audit::typed(&name))])?)
    });
    changing.await?;
    Ok(StatusCode::NO_CONTENT)
}

fn editor<'a>(app: &'a App, caller: &Caller, headers: &HeaderMap) -> Result<Editor<'a>, ApiError> {
    Ok(Editor {
        scope: scope_of(app, caller, headers, "views")?,
        name: caller.credential().map(|caller| caller.identity.name.as_str().to_owned()),
        unrestricted_roles: &app.saved_views.unrestricted_roles,
    })
}

fn name_in(uri: &Uri) -> Result<String, ApiError> {
    let encoded = uri.path().strip_prefix(PATH).and_then(|rest| rest.strip_prefix('/')).unwrap_or_default();
    unescape(encoded.as_bytes(), false).map_err(ApiError::bad_request)
}

fn parameters(uri: &Uri) -> Result<Form, ApiError> {
    Form::parse(b"", uri.query().unwrap_or_default()).map_err(ApiError::bad_request)
}

/// The address is the same for all tenants and roles, so no cache may keep the answer.
fn json(answer: &impl Serialize) -> Response {
    let body = serde_json::to_vec(answer).expect("plain data is always JSON");
    ([(CACHE_CONTROL, "no-store")], response::ok("application/json", body)).into_response()
}
