//! Requests of a handler to the other routes of its server.
//!
//! Invariant: each passes the router with the headers and the address of the handler's caller, and
//! is admitted, limited, audited and counted there.

use std::net::SocketAddr;
use std::sync::Arc;

use axum::body::Body;
use axum::extract::Request;
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse as _, Response};
use bytes::Bytes;
use futures_util::future::BoxFuture;
use http_body_util::BodyExt as _;
use tailwater_client::{Endpoint, Responder, TlsOptions};

use crate::api_error::ApiError;
use crate::app::App;
use crate::http::connection::LONG_QUERY;
use crate::routes::Routes;
use crate::tenancy::TENANT_HEADER;

/// The beginnings of the headers that describe a message, and not its sender.
const OWN_HEADERS: [&str; 6] =
    ["content-", "accept-encoding", "transfer-encoding", "mcp-", "x-loki-response-encoding-flags", LONG_QUERY];

/// Returns this server as the caller of a request reaches it. [`Routes::call`] must know its path.
pub(crate) fn endpoint(app: &Arc<App>, request: &Request) -> Result<Arc<Endpoint>, ApiError> {
    let mut headers = HeaderMap::new();
    for (name, value) in request.headers() {
        if !OWN_HEADERS.iter().any(|start| name.as_str().starts_with(start)) {
            headers.append(name, value.clone());
        }
    }

    // Links name the tenant.
    let tenant = headers.get(TENANT_HEADER).map(|tenant| (TENANT_HEADER, tenant.clone()));
    let endpoint = Endpoint::parse("http://localhost", tenant.into_iter().collect(), &TlsOptions::default());
    let endpoint = endpoint.map_err(|error| ApiError::internal(error.to_string()))?;

    let routes = request.extensions().get().cloned().ok_or_else(|| ApiError::internal("the handler has no routes"))?;
    let sender = Sender { peer: request.extensions().get().copied(), app: Arc::clone(app), routes, headers };
    Ok(Arc::new(endpoint.answered_by(Arc::new(sender))))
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
