//! `/mcp`: the tools of [`tailwater_mcp`] over HTTP (docs/adr/0053-mcp.md).
//!
//! Invariant: a tool has no access of its own. Each of its requests passes the router with the
//! headers and the address of the caller, and is admitted, limited, audited and counted there.

use std::net::SocketAddr;
use std::sync::Arc;

use axum::body::Body;
use axum::extract::{Request, State};
use axum::http::{HeaderMap, HeaderName, StatusCode};
use axum::response::{IntoResponse as _, Response};
use axum::routing::{MethodRouter, post};
use bytes::Bytes;
use futures_util::future::BoxFuture;
use http_body_util::BodyExt as _;
use tailwater_client::{Endpoint, Responder, TlsOptions};
use tailwater_mcp::{Connection, Error, Logs, MAX_MESSAGE_BYTES};
use tailwater_model::TenantIds;
use tailwater_querier::Shares;

use crate::access::Caller;
use crate::api_error::ApiError;
use crate::app::App;
use crate::http::connection::LONG_QUERY;
use crate::http::{body, origin};
use crate::read::credential_ended;
use crate::routes::Routes;
use crate::tenancy::{Claim, TENANT_HEADER};

pub(crate) const PATH: &str = "/mcp";

/// Most requests in progress. A call holds lines after its queries have left their queue.
const MAX_CALLS: usize = 256;

/// The beginnings of the headers that describe the message of MCP, and not its sender.
const OWN_HEADERS: [&str; 6] =
    ["content-", "accept-encoding", "transfer-encoding", "mcp-", "x-loki-response-encoding-flags", LONG_QUERY];

pub(crate) fn route() -> MethodRouter<Arc<App>> {
    let calls = Arc::new(Shares::new(MAX_CALLS));
    post(move |State(app): State<Arc<App>>, caller: Caller, request: Request| async move {
        respond(app, &calls, &caller, request).await
    })
}

async fn respond(app: Arc<App>, calls: &Shares, caller: &Caller, request: Request) -> Result<Response, ApiError> {
    origin::check_socket(&app, &request)?;
    // A client shows a refusal of its first request to the user, and that of a tool to its model.
    let tenants: TenantIds = match app.tenancy.claim(caller, request.headers())? {
        Claim::Default(tenant) => tenant.into(),
        Claim::Header(text) => TenantIds::parse(&text).map_err(ApiError::bad_request)?,
    };

    // A call takes one place, however many tenants it names.
    let first_tenant = Vec::from_iter(tenants.as_slice().first().cloned());
    let Some(_share) = calls.take(first_tenant) else {
        let text = format!("this member has room for {MAX_CALLS} calls of MCP, and half of it for one tenant");
        return Err(ApiError::new(StatusCode::TOO_MANY_REQUESTS, text).retry_after(1));
    };

    let (mut head, message) = request.into_parts();
    let timeout = app.config.server.http_server_read_timeout;
    let message = body::collect(message, MAX_MESSAGE_BYTES, timeout, app.distributor.body_memory()).await?;

    let mut headers = HeaderMap::new();
    let is_own = |name: &HeaderName| OWN_HEADERS.iter().any(|start| name.as_str().starts_with(start));
    for (name, value) in &head.headers {
        if !is_own(name) {
            headers.append(name, value.clone());
        }
    }

    let routes = head.extensions.remove().ok_or_else(|| ApiError::internal("the tools have no routes"))?;
    let api = Api(Arc::new(Sender { peer: head.extensions.get().copied(), app: Arc::clone(&app), routes, headers }));

    let request = Request::from_parts(head, Bytes::copy_from_slice(&message));

    // A `wait` ends with its credential, as a tail does. Its own request is refused at the same
    // moment, but only a status makes the client renew the credential.
    tokio::select! {
        biased;
        refusal = credential_ended(&app, caller) => Err(refusal),
        response = tailwater_mcp::answer_http(Arc::new(api), request) => Ok(response.map(Body::new)),
    }
}

/// The routes of this server, as one caller reaches them.
struct Sender {
    app: Arc<App>,
    routes: Routes,
    headers: HeaderMap,
    peer: Option<SocketAddr>,
}

/// The headers have a credential.
impl std::fmt::Debug for Sender {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Sender").finish_non_exhaustive()
    }
}

impl Responder for Sender {
    fn respond(&self, request: Request<Bytes>) -> BoxFuture<'_, Response<Bytes>> {
        let mut request = request.map(Body::from);
        request.headers_mut().extend(self.headers.clone());
        if let Some(peer) = self.peer {
            request.extensions_mut().insert(peer);
        }

        Box::pin(async move {
            // A `wait` would delay the shutdown.
            let response = if self.app.is_stopping() {
                ApiError::new(StatusCode::SERVICE_UNAVAILABLE, "the server is shutting down").into_response()
            } else {
                self.routes.call(request).await
            };

            let (mut head, body) = response.into_parts();
            let body = body.collect().await.map(|body| body.to_bytes()).unwrap_or_else(|error| {
                head.status = StatusCode::INTERNAL_SERVER_ERROR;
                error.to_string().into()
            });
            Response::from_parts(head, body)
        })
    }
}

struct Api(Arc<Sender>);

impl Logs for Api {
    fn connect(&self) -> BoxFuture<'_, Result<Connection, Error>> {
        Box::pin(async {
            let Sender { app, headers, .. } = &*self.0;
            // Links name the tenant.
            let tenant = headers.get(TENANT_HEADER).map(|tenant| (TENANT_HEADER, tenant.clone()));
            let endpoint = Endpoint::parse("http://localhost", tenant.into_iter().collect(), &TlsOptions::default())?;

            let endpoint = Arc::new(endpoint.answered_by(Arc::clone(&self.0) as _));
            Ok(Connection { endpoint, url: origin::public_url(app, headers), is_project: false, host: None })
        })
    }

    fn is_remote(&self) -> bool {
        false
    }
}
