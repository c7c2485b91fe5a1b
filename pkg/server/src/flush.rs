//! `/flush`: flushes all accepted lines to blocks, and responds once that is complete.
//!
//! With `member=NAME`, the server passes the request on over the members' own calls. A client then
//! needs no address but the one that it was given, and sends its credentials to no other.

use std::sync::Arc;

use axum::extract::State;
use axum::http::{HeaderMap, HeaderValue, StatusCode, Uri};
use axum::response::{IntoResponse, Response};
use tailwater_wire::peer::FlushOutcome;

use crate::api_error::ApiError;
use crate::app::App;
use crate::http::form::Form;
use crate::read::query_string;

/// Header of a flush's response that names the store. A backup compares it with the one it copies.
pub const STORE_HEADER: &str = "x-tailwater-store";

/// Header that repeats the parameter `member`. Releases up to 0.2.0 ignore that parameter, flush
/// their own log, and lack this header.
pub const MEMBER_HEADER: &str = "x-tailwater-member";

/// `/flush`
pub(crate) async fn flush(State(app): State<Arc<App>>, uri: Uri, headers: HeaderMap) -> Response {
    let form = Form::parse(b"", &query_string(&uri, &headers));
    let member = form.as_ref().map_or("", |form| form.get("member"));

    let is_own = member.is_empty() || app.cluster.as_ref().is_some_and(|cluster| cluster.local.name == member);
    let flushed = if is_own { flush_own(&app).await } else { flush_member(&app, member).await };
    let mut response = match flushed {
        Ok(outcome) => respond(outcome),
        Err(error) => error.with_newline().into_response(),
    };

    if !member.is_empty()
        && let Ok(member) = HeaderValue::from_bytes(member.as_bytes())
    {
        response.headers_mut().insert(MEMBER_HEADER, member);
    }
    response
}

async fn flush_own(app: &App) -> Result<FlushOutcome, ApiError> {
    if app.distributor.ingester().is_none() {
        let text = "this process is a querier and has no WAL; send the request to the ingesters, which /ring lists";
        return Err(ApiError::new(StatusCode::NOT_FOUND, text));
    }

    let error = app.storage.flush().await.err();
    Ok(FlushOutcome { error, store: app.config.resolved_storage_url() })
}

async fn flush_member(app: &App, name: &str) -> Result<FlushOutcome, ApiError> {
    let unknown = || ApiError::new(StatusCode::NOT_FOUND, format!("no ingester is named {name:?}; /ring lists them"));
    let cluster = app.cluster.as_ref().ok_or_else(unknown)?;
    let member = cluster.members.borrow().get(name).filter(|member| member.role.ingests()).cloned();
    let member = member.ok_or_else(unknown)?;

    match (cluster.request_flush)(member.grpc).await {
        Ok(Some(outcome)) => Ok(outcome),
        Ok(None) => {
            let text = format!("{name} has version {}, and flushes only if it is asked itself", member.version);
            Err(ApiError::new(StatusCode::NOT_IMPLEMENTED, text))
        }
        Err(reason) => Err(ApiError::new(StatusCode::BAD_GATEWAY, format!("{name} does not respond: {reason}"))),
    }
}

fn respond(FlushOutcome { error, store }: FlushOutcome) -> Response {
    let mut response = match error {
        None => StatusCode::NO_CONTENT.into_response(),
        Some(error) => {
            let text = format!("the flush is incomplete; no line is lost, and it will be retried: {error}");
            ApiError::new(StatusCode::SERVICE_UNAVAILABLE, text).with_newline().into_response()
        }
    };

    if let Ok(store) = HeaderValue::from_bytes(store.as_bytes()) {
        response.headers_mut().insert(STORE_HEADER, store);
    }
    response
}
