//! HTTP requests of the remote backends: their progress, and hedging of silent ones.
//!
//! A request that makes no progress for [`HEDGE_DELAY`] is sent again on a new connection, and
//! again after twice the delay, and so on. The first useful response counts. A hung connection thus
//! costs one delay, while a storage that is slow for all requests still gets its time.
//!
//! Invariants:
//! * At most two copies of a request are under way: the oldest and the newest.
//! * A copy includes the body of its response, so a stalled download is hedged too.
//! * Copies never use the pool of connections, so they do not share one with HTTP/2 either. The
//!   pool is replaced if one of its connections hung, because the others may be dead as well.
//! * Several copies of a write may be applied. Unconditional writes have equal content. Of
//!   conditional ones at most one succeeds, and the caller learns of them by [`Progress::hedges`].

use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::future::{BoxFuture, FutureExt, select_all};
use futures_util::stream::{StreamExt, TryStreamExt, iter};
use http_body_util::BodyExt;
use object_store::client::{
    HttpClient, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpResponseBody, HttpService,
};
use parking_lot::Mutex;
use reqwest::header::CONTENT_LENGTH;
use reqwest::{Method, StatusCode};
use tailwater_bucket::Clients;
use tokio::time::{Instant, sleep_until, timeout_at};

use super::MAX_READ_BYTES;
use super::failure::is_transient;

/// Time without progress after which a request is first sent again, as AWS recommends.
const HEDGE_DELAY: Duration = Duration::from_secs(2);

/// Size of a request body in bytes above which its progress is observed.
const LARGE_BODY_BYTES: usize = 256 << 10;

/// Size of the pieces in which a large body is sent, in bytes.
const PIECE_BYTES: usize = 64 << 10;

/// Number of sent bytes that socket buffers may hold. Their progress is not visible.
const BUFFERED_BYTES: usize = 4 << 20;

/// Rate at which socket buffers are expected to drain, in bytes per second.
const DRAIN_RATE: f64 = (1 << 20) as f64;

tokio::task_local! {
    /// The attempt that the current requests belong to. `object_store` has no parameter for it.
    static PROGRESS: Arc<Progress>;
}

/// Progress of one attempt, which may consist of several requests.
pub(super) struct Progress {
    timeout: Duration,
    may_hedge: bool,
    last: Mutex<Instant>,
    hedges: AtomicU32,
}

impl Progress {
    /// Starts an attempt that ends after `timeout` without progress.
    pub(super) fn new(timeout: Duration, may_hedge: bool) -> Arc<Self> {
        Arc::new(Self { timeout, may_hedge, last: Mutex::new(Instant::now()), hedges: AtomicU32::new(0) })
    }

    /// Runs the attempt. Returns `None` if it timed out.
    pub(super) async fn watch<F: Future + Unpin>(self: &Arc<Self>, mut attempt: F) -> Option<F::Output> {
        let watched = async {
            loop {
                let last = self.last();
                match timeout_at(last + self.timeout, &mut attempt).await {
                    Ok(output) => return Some(output),
                    Err(_) if self.last() == last => return None,
                    Err(_) => {}
                }
            }
        };
        PROGRESS.scope(Arc::clone(self), watched).await
    }

    /// Time of the last progress, or of the start.
    pub(super) fn last(&self) -> Instant {
        *self.last.lock()
    }

    /// Number of additional copies of requests that were sent.
    pub(super) fn hedges(&self) -> u32 {
        self.hedges.load(Ordering::Relaxed)
    }

    fn advance(&self) {
        *self.last.lock() = Instant::now();
    }
}

/// Creates the [`Transport`] of a backend, or that for its credentials.
pub(super) fn connect(clients: Clients) -> object_store::Result<HttpClient> {
    let clients = clients.without_timeout();
    let pooled = Mutex::new(Some((HttpClient::new(clients.pooled()?), Instant::now())));
    Ok(HttpClient::new(Transport { clients, pooled, unpooled: Mutex::default() }))
}

/// HTTP clients with equal settings. Missing ones are created on demand.
#[derive(Debug)]
struct Transport {
    clients: Clients,
    /// Client that reuses connections, with the time of its creation.
    pooled: Mutex<Option<(HttpClient, Instant)>>,
    /// Client for further copies of requests, and for large bodies.
    unpooled: Mutex<Option<reqwest::Client>>,
}

/// Replaces the pool when it is dropped after a long wait for a pooled connection.
struct HangGuard<'a> {
    transport: &'a Transport,
    started: Instant,
    /// Duration from which the request counts as hung; `None` once it has ended.
    limit: Option<Duration>,
}

impl Drop for HangGuard<'_> {
    fn drop(&mut self) {
        if self.limit.is_some_and(|limit| self.started.elapsed() >= limit) {
            self.transport.pooled.lock().take_if(|(_, created)| *created <= self.started);
        }
    }
}

#[async_trait]
impl HttpService for Transport {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let progress = PROGRESS.try_with(Arc::clone).map_err(unknown)?;
        let mut delay = HEDGE_DELAY.min(progress.timeout / 2);
        let drain = Duration::from_secs_f64(request.body().content_length().min(BUFFERED_BYTES) as f64 / DRAIN_RATE);
        let mut copies = vec![self.send(&request, Some(delay), &progress)];
        let mut sent = Instant::now();
        loop {
            let quiet_since = sent.max(progress.last());
            tokio::select! {
                biased;
                (response, index) = select_all(&mut copies).map(|(response, index, _)| (response, index)) => {
                    drop(copies.remove(index));
                    if copies.is_empty() || response.as_ref().is_ok_and(|r| is_final(request.method(), r.status())) {
                        return response;
                    }
                }
                () = sleep_until(quiet_since + delay + drain), if progress.may_hedge && delay < progress.timeout => {
                    if progress.last() <= quiet_since {
                        copies.truncate(1);
                        copies.push(self.send(&request, None, &progress));
                        progress.hedges.fetch_add(1, Ordering::Relaxed);
                        (sent, delay) = (Instant::now(), delay * 2);
                    }
                }
            }
        }
    }
}

/// Returns true if other copies of a request cannot get a better response. A copy can fail because
/// another one is being applied: with status 409, or with any error if it completes an upload.
fn is_final(method: &Method, status: StatusCode) -> bool {
    status.is_success() || !(method == Method::POST || status == StatusCode::CONFLICT || is_transient(status.as_u16()))
}

impl Transport {
    /// Sends one copy of a request. It uses the pool if it has a `hang_limit`.
    fn send<'a>(
        &'a self,
        request: &HttpRequest,
        hang_limit: Option<Duration>,
        progress: &'a Arc<Progress>,
    ) -> BoxFuture<'a, Result<HttpResponse, HttpError>> {
        let request = request.clone();
        Box::pin(async move {
            let has_body = request.method() != Method::HEAD;
            if request.body().as_bytes().is_none() && request.body().content_length() > LARGE_BODY_BYTES {
                return receive(self.upload(request, Arc::clone(progress)).await?, has_body, progress).await;
            }
            let client = if hang_limit.is_some() {
                get_or_create(&self.pooled, || Ok((HttpClient::new(self.clients.pooled()?), Instant::now())))?.0
            } else {
                HttpClient::new(get_or_create(&self.unpooled, || self.clients.unpooled())?)
            };
            let mut guard = HangGuard { transport: self, started: Instant::now(), limit: hang_limit };
            let response = async { receive(client.execute(request).await?, has_body, progress).await }.await;
            guard.limit.take();
            response
        })
    }

    /// Sends a large body in pieces, each of which is progress. `object_store` would hide that.
    async fn upload(&self, request: HttpRequest, progress: Arc<Progress>) -> Result<HttpResponse, HttpError> {
        let client = get_or_create(&self.unpooled, || self.clients.unpooled())?;
        let (head, body) = request.into_parts();
        let pieces = body.into_data_stream().map_ok(|mut chunk: Bytes| {
            let next = move || (!chunk.is_empty()).then(|| Ok(chunk.split_to(PIECE_BYTES.min(chunk.len()))));
            iter(std::iter::from_fn(next))
        });
        let pieces = pieces.try_flatten().inspect(move |_: &Result<Bytes, HttpError>| progress.advance());
        let request = client.request(head.method, head.uri.to_string()).headers(head.headers);
        let response = request.body(reqwest::Body::wrap_stream(pieces)).send().await.map_err(from_reqwest)?;
        let mut converted = HttpResponse::new(HttpResponseBody::from(Bytes::new()));
        (*converted.status_mut(), *converted.headers_mut()) = (response.status(), response.headers().clone());
        *converted.body_mut() = HttpResponseBody::new(reqwest::Body::from(response).map_err(from_reqwest));
        Ok(converted)
    }
}

/// Reads the body of a response into memory. One that announces more than [`MAX_READ_BYTES`] is
/// left to the caller, which refuses it.
async fn receive(response: HttpResponse, has_body: bool, progress: &Progress) -> Result<HttpResponse, HttpError> {
    // An error that is slow to arrive must not extend the time for retries.
    let progress = response.status().is_success().then_some(progress);
    let advance = || progress.into_iter().for_each(Progress::advance);
    advance();
    let length = response.headers().get(CONTENT_LENGTH).and_then(|length| length.to_str().ok()?.parse().ok());
    let length: u64 = length.unwrap_or_default();
    if !has_body || length > MAX_READ_BYTES {
        return Ok(response);
    }
    let (head, body) = response.into_parts();
    let (mut chunks, mut all) = (body.bytes_stream(), Vec::with_capacity(length as usize));
    while let Some(chunk) = chunks.try_next().await? {
        advance();
        all.extend_from_slice(&chunk);
        if all.len() as u64 > MAX_READ_BYTES {
            return Err(unknown(std::io::Error::other("the response is too long")));
        }
    }
    Ok(HttpResponse::from_parts(head, all.into()))
}

fn get_or_create<T: Clone>(
    cell: &Mutex<Option<T>>,
    create: impl FnOnce() -> object_store::Result<T>,
) -> Result<T, HttpError> {
    let mut cell = cell.lock();
    match &*cell {
        Some(client) => Ok(client.clone()),
        None => Ok(cell.insert(create().map_err(|error| HttpError::new(HttpErrorKind::Connect, error))?).clone()),
    }
}

fn from_reqwest(error: reqwest::Error) -> HttpError {
    let kind = if error.is_connect() { HttpErrorKind::Connect } else { HttpErrorKind::Unknown };
    // The URL may contain a signature.
    HttpError::new(kind, error.without_url())
}

fn unknown(error: impl std::error::Error + Send + Sync + 'static) -> HttpError {
    HttpError::new(HttpErrorKind::Unknown, error)
}
