//! Requests over HTTP/1.1 whose responses are read to their end.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use http_body_util::{BodyExt as _, LengthLimitError, Limited};
use hyper::header::{ACCEPT_ENCODING, CONTENT_ENCODING, CONTENT_TYPE, HeaderMap, HeaderName, HeaderValue};
use hyper::{Method, Request, StatusCode};
use tailwater_wire::compress::{self, BodyLimits};
use tailwater_wire::push::PushMode;
use tokio::time::timeout;

use crate::transport::Transport;
use crate::{ClientError, Endpoint, TransportError, is_temporary};

/// Longer than the default query timeout of servers, which is one minute.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(90);
pub(crate) const MAX_RESPONSE_BYTES: usize = 256 << 20;
const MAX_RETRY_AFTER_SECONDS: u64 = 300;
const LIMITS_PATH: &str = "/config/tenant/v1/limits";

/// The header that makes servers separate structured metadata from labels.
pub(crate) fn categorize_labels() -> (HeaderName, HeaderValue) {
    (HeaderName::from_static("x-loki-response-encoding-flags"), HeaderValue::from_static("categorize-labels"))
}

/// A response that has been read to its end.
#[derive(Clone, Debug)]
pub struct HttpResponse {
    /// The status, which may be a refusal.
    pub status: StatusCode,
    /// All headers of the response.
    pub headers: HeaderMap,
    /// At most 256 MiB.
    pub body: Bytes,
}

impl HttpResponse {
    /// Returns the body of a successful response.
    ///
    /// # Errors
    /// [`ClientError::Refused`] with the server's text for all statuses but 2xx.
    pub fn success_body(self) -> Result<Bytes, ClientError> {
        if self.status.is_success() {
            Ok(self.body)
        } else {
            Err(ClientError::Refused { status: self.status, text: self.text() })
        }
    }

    /// The delay that the server asks for, between a second and five minutes.
    pub fn retry_after(&self) -> Option<Duration> {
        let seconds: u64 = self.headers.get("retry-after")?.to_str().ok()?.parse().ok()?;
        Some(Duration::from_secs(seconds.clamp(1, MAX_RETRY_AFTER_SECONDS)))
    }

    /// Returns the body as text, without trailing white space.
    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).trim_end().to_owned()
    }
}

/// A client that sends its requests one after the other. It shares no connection with others.
pub struct HttpClient {
    endpoint: Arc<Endpoint>,
    transport: Transport,
    max_response_bytes: usize,
    accepts_gzip: bool,
    /// The treatment of old lines that its pushes ask for.
    pub(crate) push_mode: PushMode,
    /// The lines that its pushes have stored as backfill, until they are asked for.
    pub(crate) backfill_lines: u64,
    /// The same for the lines that a waiting delete request deletes.
    pub(crate) deleted_lines: u64,
    pub(crate) dropped_lines: u64,
}

impl HttpClient {
    /// Creates a client. It connects with the first request.
    pub fn new(endpoint: Arc<Endpoint>) -> Self {
        Self {
            endpoint,
            transport: Transport::default(),
            max_response_bytes: MAX_RESPONSE_BYTES,
            accepts_gzip: false,
            push_mode: PushMode::Live,
            backfill_lines: 0,
            deleted_lines: 0,
            dropped_lines: 0,
        }
    }

    /// Creates a client that has exactly one connection and no pool, for callers that count their
    /// connections, their memory or the cost of a request.
    pub fn with_dedicated_connection(endpoint: Arc<Endpoint>) -> Self {
        Self {
            endpoint,
            transport: Transport::dedicated(),
            max_response_bytes: MAX_RESPONSE_BYTES,
            accepts_gzip: false,
            push_mode: PushMode::Live,
            backfill_lines: 0,
            deleted_lines: 0,
            dropped_lines: 0,
        }
    }

    /// This client with a lower limit, above which a response is [`ClientError::TooLarge`].
    #[must_use]
    pub fn with_response_limit(self, max_response_bytes: usize) -> Self {
        Self { max_response_bytes: max_response_bytes.min(self.max_response_bytes), ..self }
    }

    /// This client for a slow network: it asks for compressed responses.
    #[must_use]
    pub fn with_gzip(self, accepts_gzip: bool) -> Self {
        Self { accepts_gzip, ..self }
    }

    /// This client for lines with their own times: its pushes ask the server to store those as
    /// backfill that are too old to be live.
    #[must_use]
    pub fn with_backfill(self, backfills: bool) -> Self {
        Self { push_mode: if backfills { PushMode::Auto } else { PushMode::Live }, ..self }
    }

    /// This client for history: its pushes ask the server to store every line as backfill.
    #[must_use]
    pub fn with_only_backfill(self) -> Self {
        Self { push_mode: PushMode::Backfill, ..self }
    }

    /// The server that gets the requests.
    pub fn endpoint(&self) -> &Arc<Endpoint> {
        &self.endpoint
    }

    /// Sends further requests as this tenant.
    pub fn set_tenant(&mut self, tenant: &str) {
        Arc::make_mut(&mut self.endpoint).set_tenant(tenant);
    }

    /// Opens the connection before a request needs it.
    pub async fn connect_early(&mut self) {
        // The next request tries again, and reports a failure.
        let _connected = self.transport.connect(&self.endpoint).await;
    }

    /// Sends a `GET` request. Its header makes servers separate structured metadata from labels.
    ///
    /// # Errors
    /// [`ClientError`], also if the server refuses the request.
    pub async fn get(&mut self, path: &str, parameters: &[(&str, &str)]) -> Result<Bytes, ClientError> {
        self.get_response(path, parameters).await?.success_body()
    }

    /// Like [`Self::get`], but a refusal is a response.
    pub fn get_response<'a>(
        &'a mut self,
        path: &'a str,
        parameters: &'a [(&'a str, &'a str)],
    ) -> BoxFuture<'a, Result<HttpResponse, ClientError>> {
        Box::pin(async move {
            let target = self.endpoint.target(path, parameters);
            let request = self.endpoint.request(Method::GET, &target, [categorize_labels()], Bytes::new())?;
            self.send(request).await
        })
    }

    /// Like [`Self::get`], but the server takes no result from its cache.
    ///
    /// # Errors
    /// Those of [`Self::get`].
    pub async fn get_uncached(&mut self, path: &str, parameters: &[(&str, &str)]) -> Result<Bytes, ClientError> {
        self.get_uncached_response(path, parameters).await?.success_body()
    }

    /// Like [`Self::get_uncached`], but a refusal is a response.
    pub fn get_uncached_response<'a>(
        &'a mut self,
        path: &'a str,
        parameters: &'a [(&'a str, &'a str)],
    ) -> BoxFuture<'a, Result<HttpResponse, ClientError>> {
        Box::pin(async move {
            let target = self.endpoint.target(path, parameters);
            let no_cache = (HeaderName::from_static("cache-control"), HeaderValue::from_static("no-cache"));
            let request = self.endpoint.request(Method::GET, &target, [categorize_labels(), no_cache], Bytes::new())?;
            self.send(request).await
        })
    }

    /// The value of one of the tenant's limits, or `None` if the server does not publish it.
    ///
    /// # Errors
    /// The server cannot be asked now.
    pub async fn published_limit(&self, name: &str) -> Result<Option<String>, ClientError> {
        // This path requires a tenant even where other requests do not.
        let mut http = Self::new(self.endpoint.with_default_tenant().into());
        let response = http.get_response(LIMITS_PATH, &[]).await?;
        let text = response.text();
        if is_temporary(response.status) {
            return Err(ClientError::Refused { status: response.status, text });
        }

        let value = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
        Ok(value.map(|value| value.trim_matches([' ', '"']).to_owned()))
    }

    /// Returns true if the server, or a proxy before it, answers for one tenant whichever is named.
    /// A server that reads the name refuses an invalid one.
    pub async fn ignores_tenant(&self) -> bool {
        let mut http = Self::new(self.endpoint.with_invalid_tenant().into());
        http.get("/loki/api/v1/labels", &[("since", "1s")]).await.is_ok()
    }

    /// Sends a `DELETE` request.
    ///
    /// # Errors
    /// [`ClientError`], also if the server refuses the request.
    pub async fn delete(&mut self, path: &str, parameters: &[(&str, &str)]) -> Result<Bytes, ClientError> {
        let target = self.endpoint.target(path, parameters);
        let request = self.endpoint.request(Method::DELETE, &target, [], Bytes::new())?;
        self.send(request).await?.success_body()
    }

    /// Sends a `POST` request. A refusal is a response, not an error.
    ///
    /// # Errors
    /// [`ClientError::Connect`] and [`ClientError::Transport`]. After the latter, the server may or
    /// may not have processed the request.
    pub async fn post(
        &mut self,
        path: &str,
        content_type: &'static str,
        body: Bytes,
    ) -> Result<HttpResponse, ClientError> {
        let target = self.endpoint.target(path, &[]);
        let headers = [(CONTENT_TYPE, HeaderValue::from_static(content_type))];
        let request = self.endpoint.request(Method::POST, &target, headers, body)?;
        self.send(request).await
    }

    /// Like [`Self::post`], to a path with its query. The caller's headers replace the endpoint's.
    pub async fn post_to(
        &mut self,
        target: &str,
        headers: HeaderMap,
        body: Bytes,
    ) -> Result<HttpResponse, ClientError> {
        self.send_to(Method::POST, target, headers, body).await
    }

    /// Like [`Self::post_to`], with any method.
    pub async fn send_to(
        &mut self,
        method: Method,
        target: &str,
        headers: HeaderMap,
        body: Bytes,
    ) -> Result<HttpResponse, ClientError> {
        let mut request = self.endpoint.request(method, target, [], body)?;
        request.headers_mut().extend(headers);
        self.send(request).await
    }

    async fn send(&mut self, request: Request<Bytes>) -> Result<HttpResponse, ClientError> {
        match timeout(RESPONSE_TIMEOUT, self.exchange(request)).await {
            Ok(result) => result,
            Err(_) => Err(self.endpoint.transport_error(TransportError::Timeout(RESPONSE_TIMEOUT))),
        }
    }

    fn decompress(&self, headers: &HeaderMap, body: Bytes) -> Result<Bytes, ClientError> {
        if !self.accepts_gzip
            || body.is_empty()
            || headers.get(CONTENT_ENCODING).is_none_or(|encoding| encoding != "gzip")
        {
            return Ok(body);
        }
        match compress::gzip(&body, &BodyLimits { max_body: body.len(), max_decompressed: self.max_response_bytes }) {
            Ok(body) => Ok(body.into()),
            Err(tailwater_wire::Error::TooLarge(_)) => Err(ClientError::TooLarge),
            Err(error) => {
                Err(ClientError::InvalidResponse { address: self.endpoint.address(), reason: error.to_string() })
            }
        }
    }

    async fn exchange(&mut self, mut request: Request<Bytes>) -> Result<HttpResponse, ClientError> {
        if self.accepts_gzip {
            request.headers_mut().insert(ACCEPT_ENCODING, HeaderValue::from_static("gzip"));
        }
        let (head, body) = self.transport.send(&self.endpoint, request).await?.into_parts();

        match Limited::new(body, self.max_response_bytes).collect().await {
            Ok(body) => Ok(HttpResponse {
                status: head.status,
                body: self.decompress(&head.headers, body.to_bytes())?,
                headers: head.headers,
            }),
            Err(error) if error.is::<LengthLimitError>() => Err(ClientError::TooLarge),
            Err(error) => Err(self.endpoint.transport_error(TransportError::of_body(&*error))),
        }
    }
}
