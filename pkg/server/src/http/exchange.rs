//! The progress of the current request and response of an HTTP/1 connection. The HTTP library does
//! not reveal it, so it is observed at the bodies.
//! [`Connection`](crate::http::connection::Connection) derives its timeouts and its way of closing
//! from it.

use std::convert::Infallible;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, ready};

use axum::http::header::CONNECTION;
use axum::http::{HeaderValue, Request, Response, Uri};
use bytes::Bytes;
use futures_util::FutureExt as _;
use hyper::body::{Body, Frame, Incoming, SizeHint};

use crate::routes::Routes;

#[derive(Debug, Default)]
pub(crate) struct Exchange {
    /// The head of a request has arrived, and its response is not written completely.
    is_active: AtomicBool,
    /// The HTTP library has taken the whole response.
    is_answered: AtomicBool,
    has_unread_body: AtomicBool,
}

impl Exchange {
    /// Answers a request.
    pub(crate) fn serve(
        self: &Arc<Self>,
        routes: &Routes,
        mut request: Request<Incoming>,
    ) -> impl Future<Output = Result<Response<ObservedBody<axum::body::Body>>, Infallible>> + use<> {
        self.begin();
        self.has_unread_body.store(!request.body().is_end_stream(), Ordering::Relaxed);
        if let Some(uri) = with_single_slashes(request.uri()) {
            *request.uri_mut() = uri;
        }

        let observed =
            |body| axum::body::Body::new(ObservedBody { body, exchange: Arc::clone(self), is_response: false });
        let exchange = Arc::clone(self);
        routes.call(request.map(observed)).map(|mut response| {
            if exchange.has_unread_body() && !response.status().is_informational() {
                response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
            }
            Ok(response.map(|body| ObservedBody { body, exchange, is_response: true }))
        })
    }

    pub(crate) fn begin(&self) {
        self.is_active.store(true, Ordering::Relaxed);
        self.is_answered.store(false, Ordering::Relaxed);
    }

    /// Ends the exchange if its response is complete, and returns true then. The caller has written
    /// all buffered bytes.
    pub(crate) fn end_if_answered(&self) -> bool {
        self.is_answered.swap(false, Ordering::Relaxed) && self.is_active.swap(false, Ordering::Relaxed)
    }

    pub(crate) fn is_active(&self) -> bool {
        self.is_active.load(Ordering::Relaxed)
    }

    pub(crate) fn has_unread_body(&self) -> bool {
        self.has_unread_body.load(Ordering::Relaxed)
    }
}

/// Removes repeated slashes from a path; `None` if it has none. They come from addresses that are
/// configured with a slash at the end.
fn with_single_slashes(uri: &Uri) -> Option<Uri> {
    if !uri.path().contains("//") {
        return None;
    }

    let mut target = uri.path().as_bytes().to_vec();
    target.dedup_by(|a, b| (*a, *b) == (b'/', b'/'));
    if let Some(query) = uri.query() {
        target.push(b'?');
        target.extend_from_slice(query.as_bytes());
    }
    Uri::try_from(target).ok()
}

/// A body that reports its end to the exchange.
pub(crate) struct ObservedBody<B> {
    body: B,
    exchange: Arc<Exchange>,
    is_response: bool,
}

impl<B: Body<Data = Bytes> + Unpin> Body for ObservedBody<B> {
    type Data = Bytes;
    type Error = B::Error;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, B::Error>>> {
        let frame = ready!(Pin::new(&mut self.body).poll_frame(cx));
        if !self.is_response && (frame.is_none() || self.body.is_end_stream()) {
            self.exchange.has_unread_body.store(false, Ordering::Relaxed);
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

impl<B> Drop for ObservedBody<B> {
    fn drop(&mut self) {
        if self.is_response {
            self.exchange.is_answered.store(true, Ordering::Relaxed);
        }
    }
}
