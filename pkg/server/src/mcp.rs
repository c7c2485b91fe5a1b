//! `/mcp`: the tools of [`tailwater_mcp`] over HTTP (docs/adr/0053-mcp.md).
//!
//! Invariant: a tool has no access of its own. It calls the [`own_routes`] as its caller.

use std::sync::Arc;

use axum::body::Body;
use axum::extract::{Request, State};
use axum::http::StatusCode;
use axum::response::Response;
use axum::routing::{MethodRouter, post};
use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use tailwater_client::Endpoint;
use tailwater_mcp::{Connection, Error, Logs, MAX_MESSAGE_BYTES};
use tailwater_model::TenantIds;
use tailwater_querier::Shares;

use crate::access::Caller;
use crate::api_error::ApiError;
use crate::app::App;
use crate::http::{body, origin};
use crate::own_routes;
use crate::read::credential_ended;
use crate::tenancy::Claim;

pub(crate) const PATH: &str = "/mcp";

/// Most requests in progress. A call holds lines after its queries have left their queue.
const MAX_CALLS: usize = 256;

pub(crate) fn route() -> MethodRouter<Arc<App>> {
    let calls = Arc::new(Shares::new(MAX_CALLS));
    post(move |State(app): State<Arc<App>>, caller: Caller, request: Request| async move {
        respond(app, &calls, &caller, request).await
    })
}

async fn respond(app: Arc<App>, calls: &Shares, caller: &Caller, request: Request) -> Result<Response, ApiError> {
    origin::check_socket(&app, &request)?;
    app.browsers.check_local_origin(request.headers()).map_err(|text| ApiError::new(StatusCode::FORBIDDEN, text))?;
    // A client shows a refusal of its first request to the user, and that of a tool to its model.
    let tenants: TenantIds = match app.tenancy.claim(caller, request.headers())? {
        Claim::Default(tenant) => tenant.into(),
        Claim::Header(text) => TenantIds::parse(&text).map_err(ApiError::bad_request)?,
    };

    // A call takes one place, however many tenants it names.
    let first_tenant = Vec::from_iter(tenants.as_slice().first().cloned());
    let Some(_share) = calls.take(first_tenant) else {
        let text =
            format!("this member is limited to {MAX_CALLS} concurrent MCP calls, and each tenant to half as many");
        return Err(ApiError::new(StatusCode::TOO_MANY_REQUESTS, text).retry_after(1));
    };

    let api = Api { endpoint: own_routes::endpoint(&app, &request)?, url: origin::public_url(&app, request.headers()) };
    let (head, message) = request.into_parts();
    let timeout = app.config.server.http_server_read_timeout;
    let message = body::collect(message, MAX_MESSAGE_BYTES, timeout, app.distributor.body_memory()).await?;

    let request = Request::from_parts(head, Bytes::copy_from_slice(&message));

    // A `wait` ends with its credential, as a tail does.
    let response = tokio::select! {
        refusal = credential_ended(&app, caller) => return Err(refusal),
        response = tailwater_mcp::answer_http(Arc::new(api), request) => response,
    };

    // The tool's own request may be refused first, but only a status makes the client renew the
    // credential.
    match credential_ended(&app, caller).now_or_never() {
        Some(refusal) => Err(refusal),
        None => Ok(response.map(Body::new)),
    }
}

struct Api {
    endpoint: Arc<Endpoint>,
    url: String,
}

impl Logs for Api {
    fn connect(&self) -> BoxFuture<'_, Result<Connection, Error>> {
        Box::pin(async {
            Ok(Connection {
                endpoint: Arc::clone(&self.endpoint),
                url: self.url.clone(),
                is_project: false,
                host: None,
            })
        })
    }

    fn is_remote(&self) -> bool {
        false
    }
}
