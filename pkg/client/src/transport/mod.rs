//! The way of a request to its server (docs/adr/0028-http-client.md).
//!
//! reqwest sends a request unless the connection must be opened in a way that it does not offer.
//! Both ways follow no redirects, repeat no request that may have been sent, and fail with the same
//! errors.

mod dedicated;
mod pooled;

use std::fmt::Debug;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use http_body_util::Either;
use hyper::body::Incoming;
use hyper::{Request, Response};

use self::dedicated::DedicatedConnection;
use self::pooled::Pool;
use crate::{ClientError, Endpoint};

/// The limit for name resolution, TCP, a proxy's tunnel and TLS together.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

pub(crate) type ResponseBody = Either<reqwest::Body, Incoming>;

/// A server in the same process as its client.
pub trait Responder: Debug + Send + Sync {
    /// Answers a request. The work ends if the future is dropped.
    fn respond(&self, request: Request<Bytes>) -> BoxFuture<'_, Response<Bytes>>;
}

/// The connections of one client to one server. Dropping it closes them.
#[derive(Default)]
pub(crate) struct Transport {
    pool: Pool,
    /// Once this is set, it carries all requests.
    dedicated: Option<DedicatedConnection>,
}

impl Transport {
    /// Creates a transport that never uses reqwest.
    pub(crate) fn dedicated() -> Self {
        Self { pool: Pool::default(), dedicated: Some(DedicatedConnection::default()) }
    }

    /// Opens a connection for the next request, and sends nothing on it.
    pub(crate) async fn connect(&mut self, endpoint: &Endpoint) -> Result<(), ClientError> {
        self.dedicated.get_or_insert_default().connect(endpoint).await
    }

    /// Sends a request, and returns with the head of its response. The caller limits the time.
    pub(crate) async fn send(
        &mut self,
        endpoint: &Endpoint,
        request: Request<Bytes>,
    ) -> Result<Response<ResponseBody>, ClientError> {
        if let Some(responder) = endpoint.responder() {
            return Ok(responder.respond(request).await.map(|body| Either::Left(body.into())));
        }

        if self.dedicated.is_none()
            && let Some(url) = pooled::url_for(endpoint, request.uri())
        {
            let response = self.pool.send(endpoint, url, request).await?;
            return Ok(response.map(Either::Left));
        }

        let response = self.dedicated.get_or_insert_default().send(endpoint, request).await?;
        Ok(response.map(Either::Right))
    }
}

#[cfg(test)]
mod tests;
