//! An S3 server in memory that answers only what a flush asks, each request after a delay.
//!
//! The server of the tests needs more processor time per request than the flusher, and would be
//! the limit. This one checks no signature, drops the content of blocks, and lists nothing.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use hyper::header::{ETAG, IF_MATCH, IF_NONE_MATCH, LAST_MODIFIED};
use hyper::{Method, Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use tokio::net::TcpListener;

/// Version and content of each object, by path.
type Objects = Mutex<HashMap<String, (u64, Bytes)>>;

/// Starts the server and returns its address.
pub(crate) async fn start(delay: Duration) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port is free");
    let addr = listener.local_addr().expect("the socket is bound");
    let objects = Arc::new(Objects::default());
    tokio::spawn(async move {
        while let Ok((socket, _)) = listener.accept().await {
            socket.set_nodelay(true).expect("the socket is open");
            let objects = Arc::clone(&objects);
            let service = hyper::service::service_fn(move |request| respond(Arc::clone(&objects), delay, request));
            tokio::spawn(hyper::server::conn::http1::Builder::new().serve_connection(TokioIo::new(socket), service));
        }
    });
    addr
}

async fn respond(
    objects: Arc<Objects>,
    delay: Duration,
    request: Request<Incoming>,
) -> hyper::Result<Response<Full<Bytes>>> {
    let (head, body) = request.into_parts();
    let body = body.collect().await?.to_bytes();
    tokio::time::sleep(delay).await;
    let (path, mut objects) = (head.uri.path(), objects.lock());
    let (version, content) = objects.get(path).cloned().unwrap_or_default();
    let (exists, tag) = (version > 0, |version: u64| format!("\"{version}\""));
    let has_other = |name| head.headers.get(name).is_some_and(|value| *value != tag(version));
    let has_same = |name| exists && head.headers.get(name).is_some_and(|value| value == "*" || *value == tag(version));
    let (status, version, content) = match head.method {
        Method::GET if head.uri.query().is_some() => {
            (StatusCode::OK, 0, "<ListBucketResult></ListBucketResult>".into())
        }
        Method::GET if has_same(IF_NONE_MATCH) => (StatusCode::NOT_MODIFIED, version, Bytes::new()),
        Method::GET if exists => (StatusCode::OK, version, content),
        Method::GET => (StatusCode::NOT_FOUND, 0, "<Error><Code>NoSuchKey</Code></Error>".into()),
        Method::PUT if has_other(IF_MATCH) || has_same(IF_NONE_MATCH) => {
            (StatusCode::PRECONDITION_FAILED, 0, Bytes::new())
        }
        Method::PUT => {
            if path.rsplit('.').next() != Some("blk") {
                // The body may share a large read buffer.
                objects.insert(path.to_owned(), (version + 1, Bytes::copy_from_slice(&body)));
            }
            (StatusCode::OK, version + 1, Bytes::new())
        }
        _ => (StatusCode::NOT_IMPLEMENTED, 0, Bytes::new()),
    };
    let response = Response::builder().status(status).header(ETAG, tag(version));
    Ok(response
        .header(LAST_MODIFIED, "Thu, 01 Jan 2026 00:00:00 GMT")
        .body(Full::new(content))
        .expect("the headers are valid"))
}
