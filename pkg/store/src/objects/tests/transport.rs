//! Tests of hedging and of timeouts by progress.

use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures_util::stream::{BoxStream, StreamExt, iter, pending};
use http_body_util::{BodyExt, StreamBody};
use hyper::body::{Frame, Incoming};
use hyper::server::conn::{http1, http2};
use hyper::service::service_fn;
use hyper::{Request, Response};
use hyper_util::rt::{TokioExecutor, TokioIo};
use object_store::client::{HttpClient, HttpRequestBody};
use object_store::{ClientOptions, PutPayload};
use tokio::net::TcpSocket;
use tokio::time::sleep;

use crate::objects::transport::{Progress, connect};

const TIMEOUT: Duration = Duration::from_secs(1);

type Chunks = BoxStream<'static, Bytes>;

/// A client and the URL of its server.
struct Pair(HttpClient, String);

impl Pair {
    /// Starts a server. `respond` gets the number of the connection and the body of the request.
    async fn new<F>(is_http2: bool, respond: impl Fn(usize, Incoming) -> F + Clone + Send + 'static) -> Self
    where
        F: Future<Output = Chunks> + Send + 'static,
    {
        let socket = TcpSocket::new_v4().unwrap();
        socket.set_recv_buffer_size(64 << 10).unwrap();
        socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let listener = socket.listen(16).unwrap();
        let url = format!("http://{}/x", listener.local_addr().unwrap());
        tokio::spawn(async move {
            for connection in 0..usize::MAX {
                let (socket, respond) = (TokioIo::new(listener.accept().await.unwrap().0), respond.clone());
                let service = service_fn(move |request: Request<Incoming>| {
                    let chunks = respond(connection, request.into_body());
                    async move {
                        let frames = chunks.await.map(|chunk| Ok::<_, Infallible>(Frame::data(chunk)));
                        Ok::<_, Infallible>(Response::new(StreamBody::new(frames)))
                    }
                });
                if is_http2 {
                    tokio::spawn(http2::Builder::new(TokioExecutor::new()).serve_connection(socket, service));
                } else {
                    tokio::spawn(http1::Builder::new().serve_connection(socket, service));
                }
            }
        });
        let options = ClientOptions::new().with_allow_http(true);
        let options = if is_http2 { options.with_http2_only() } else { options };
        Self(connect(tailwater_bucket::Clients::without_tls(options)).unwrap(), url)
    }

    /// Returns the body of the response unless the request timed out, and the number of hedges.
    async fn put(&self, body: HttpRequestBody, timeout: Duration) -> (Option<Bytes>, u32) {
        let request = Request::put(&self.1).body(body).unwrap();
        let progress = Progress::new(timeout, true);
        let send = async { self.0.execute(request).await.unwrap().into_body().bytes().await.unwrap() };
        (progress.watch(Box::pin(send)).await, progress.hedges())
    }

    async fn ask(&self) -> (Option<Bytes>, u32) {
        self.put(HttpRequestBody::empty(), 2 * TIMEOUT).await
    }
}

fn text(text: String) -> Chunks {
    iter([Bytes::from(text)]).boxed()
}

#[tokio::test]
async fn hung_connection_is_left_for_new_ones() {
    let check = async |(is_http2, in_body): (bool, bool)| {
        let requests = Arc::new(AtomicUsize::new(0));
        let pair = Pair::new(is_http2, move |connection, _| {
            let hangs = requests.fetch_add(1, Ordering::Relaxed) > 0 && connection == 0;
            async move {
                match (hangs, in_body) {
                    (false, _) => text(connection.to_string()),
                    (true, true) => text("half".to_owned()).chain(pending()).boxed(),
                    (true, false) => std::future::pending().await,
                }
            }
        })
        .await;
        for (connection, hedges) in [("0", 0), ("1", 1), ("2", 0), ("2", 0)] {
            assert_eq!(pair.ask().await, (Some(connection.into()), hedges), "{is_http2} {in_body}");
        }
    };
    futures_util::future::join_all([(false, false), (false, true), (true, false), (true, true)].map(check)).await;
}

#[tokio::test]
async fn slow_response_outlives_its_hedge() {
    let pair = Pair::new(false, async |connection: usize, _| {
        sleep(TIMEOUT * 3 / 2).await;
        text(connection.to_string())
    })
    .await;
    assert_eq!(pair.ask().await, (Some("0".into()), 1));
}

#[tokio::test]
async fn download_may_outlast_the_timeout() {
    let slowly = async |_| sleep(TIMEOUT / 20).await;
    let pair = Pair::new(false, move |_, _| async move { iter(0..40).then(slowly).map(|()| "x".into()).boxed() }).await;
    assert_eq!(pair.put(HttpRequestBody::empty(), TIMEOUT).await.0, Some("x".repeat(40).into()));
}

#[tokio::test]
async fn upload_is_limited_by_progress() {
    let body = || PutPayload::from(vec![7; 32 << 20]).into();
    let slow = Pair::new(false, async |_, mut body: Incoming| {
        let mut bytes = 0;
        while let Some(frame) = body.frame().await {
            let before = bytes >> 20;
            bytes += frame.unwrap().into_data().unwrap().len();
            if bytes >> 20 > before {
                sleep(TIMEOUT / 16).await;
            }
        }
        text(bytes.to_string())
    })
    .await;
    let stalled = Pair::new(false, async |_, _body| std::future::pending().await).await;
    let (slow, stalled) = tokio::join!(slow.put(body(), TIMEOUT), stalled.put(body(), TIMEOUT));
    assert_eq!((slow, stalled.0), ((Some((32 << 20).to_string().into()), 0), None));
}
