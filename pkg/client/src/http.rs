//! HTTP/1.1 client with one connection, which is opened on demand.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt as _, Full, LengthLimitError, Limited};
use hyper::client::conn::http1::{self, SendRequest};
use hyper::header::{CONTENT_TYPE, HOST, HeaderMap, HeaderValue, USER_AGENT};
use hyper::{Method, Request, StatusCode};
use hyper_util::rt::TokioIo;
use tokio::time::timeout;

use super::{ClientError, Endpoint};

pub(crate) const USER_AGENT_VALUE: &str = concat!("tailwater/", env!("CARGO_PKG_VERSION"));
/// Longer than the default query timeout of servers, which is one minute.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(90);
pub(super) const MAX_RESPONSE_BYTES: usize = 256 << 20;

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

    /// Body as text, without trailing white space.
    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).trim_end().to_owned()
    }
}

/// A client that sends its requests one after the other.
pub struct HttpClient {
    endpoint: Arc<Endpoint>,
    connection: Option<SendRequest<Full<Bytes>>>,
}

impl HttpClient {
    /// Creates a client. It connects with the first request.
    pub fn new(endpoint: Arc<Endpoint>) -> Self {
        Self { endpoint, connection: None }
    }

    /// The server that gets the requests.
    pub fn endpoint(&self) -> &Arc<Endpoint> {
        &self.endpoint
    }

    /// Sends further requests as this tenant.
    pub fn set_tenant(&mut self, tenant: &str) {
        Arc::make_mut(&mut self.endpoint).set_tenant(tenant);
    }

    /// Sends a `GET` request. Its header makes servers separate structured metadata from labels.
    ///
    /// # Errors
    /// [`ClientError`], also if the server refuses the request.
    pub async fn get(&mut self, path: &str, parameters: &[(&str, &str)]) -> Result<Bytes, ClientError> {
        self.get_response(path, parameters).await?.success_body()
    }

    /// Like [`Self::get`], but a refusal is a response.
    pub async fn get_response(&mut self, path: &str, parameters: &[(&str, &str)]) -> Result<HttpResponse, ClientError> {
        let target = self.endpoint.target(path, parameters);
        let request = self.request(Method::GET, &target, Bytes::new(), |r| {
            r.header("x-loki-response-encoding-flags", "categorize-labels")
        })?;
        self.send(request).await
    }

    /// Sends a `DELETE` request.
    ///
    /// # Errors
    /// [`ClientError`], also if the server refuses the request.
    pub async fn delete(&mut self, path: &str, parameters: &[(&str, &str)]) -> Result<Bytes, ClientError> {
        let target = self.endpoint.target(path, parameters);
        let request = self.request(Method::DELETE, &target, Bytes::new(), |r| r)?;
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
        let content_type = HeaderValue::from_static(content_type);
        let request = self.request(Method::POST, &target, body, |r| r.header(CONTENT_TYPE, content_type))?;
        self.send(request).await
    }

    /// Like [`Self::post`], to a path with its query, and with the caller's headers.
    pub async fn post_to(
        &mut self,
        target: &str,
        headers: HeaderMap,
        body: Bytes,
    ) -> Result<HttpResponse, ClientError> {
        let mut request = self.request(Method::POST, target, body, |r| r)?;
        request.headers_mut().extend(headers);
        self.send(request).await
    }

    fn request(
        &self,
        method: Method,
        target: &str,
        body: Bytes,
        add_headers: impl FnOnce(hyper::http::request::Builder) -> hyper::http::request::Builder,
    ) -> Result<Request<Full<Bytes>>, ClientError> {
        let builder = Request::builder()
            .method(method)
            .uri(target)
            .header(HOST, self.endpoint.address())
            .header(USER_AGENT, USER_AGENT_VALUE);
        let mut request =
            add_headers(builder).body(Full::new(body)).map_err(|e| self.transport_error(e.to_string()))?;
        self.endpoint.add_headers(request.headers_mut());
        Ok(request)
    }

    async fn send(&mut self, request: Request<Full<Bytes>>) -> Result<HttpResponse, ClientError> {
        let mut sender = self.ready_sender().await?;
        let exchange = async {
            let response = sender.send_request(request).await.map_err(|e| self.transport_error(error_chain(&e)))?;
            let (head, body) = response.into_parts();
            let body = Limited::new(body, MAX_RESPONSE_BYTES).collect().await.map_err(|e| {
                if e.is::<LengthLimitError>() { ClientError::TooLarge } else { self.transport_error(e.to_string()) }
            })?;
            Ok(HttpResponse { status: head.status, headers: head.headers, body: body.to_bytes() })
        };
        let response = timeout(RESPONSE_TIMEOUT, exchange)
            .await
            .map_err(|_| self.transport_error(format!("no answer within {} s", RESPONSE_TIMEOUT.as_secs())))??;
        self.connection = Some(sender);
        Ok(response)
    }

    /// Opens the connection before a request needs it. That request reports a failure.
    pub async fn connect_early(&mut self) {
        self.connection = self.ready_sender().await.ok();
    }

    /// Returns the open connection, or opens a new one.
    async fn ready_sender(&mut self) -> Result<SendRequest<Full<Bytes>>, ClientError> {
        if let Some(mut sender) = self.connection.take()
            && sender.ready().await.is_ok()
        {
            return Ok(sender);
        }
        let stream = self.endpoint.connect().await?;
        let (mut sender, connection) =
            http1::handshake(TokioIo::new(stream)).await.map_err(|e| self.transport_error(error_chain(&e)))?;
        tokio::spawn(async move {
            // Errors of the connection also fail the pending request, which reports them.
            let _ended = connection.await;
        });
        sender.ready().await.map_err(|e| self.transport_error(error_chain(&e)))?;
        Ok(sender)
    }

    fn transport_error(&self, reason: String) -> ClientError {
        let hint =
            if reason.contains("invalid HTTP version") { "; if the server uses TLS, write https://" } else { "" };
        ClientError::Transport { address: self.endpoint.address(), reason: reason + hint }
    }
}

/// Text of an error and of its causes, without repetitions.
pub fn error_chain(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut cause = error.source();
    while let Some(inner) = cause {
        let cause_text = inner.to_string();
        if !text.contains(&cause_text) {
            text = format!("{text}: {cause_text}");
        }
        cause = inner.source();
    }
    text
}
