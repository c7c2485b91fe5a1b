//! The small HTTP/1.1 server of agents and receivers.
//!
//! Invariants:
//! * At most [`Limits::connections`] are served at a time. Further ones wait in the kernel.
//! * After a stop the port is closed at once, and requests in progress get [`SHUTDOWN_TIMEOUT`].
//! * Dropping the future of [`Server::serve`] closes all connections.
//! * Handlers see no request that the rules of [`crate::browser`] refuse.

use std::convert::Infallible;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use hyper::body::Incoming;
use hyper::header::{CONTENT_TYPE, HeaderValue};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Request, Response, StatusCode};
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tokio_rustls::TlsAcceptor;
use tokio_util::sync::CancellationToken;

use crate::browser::{AllowLists, Guard, ListSource, Protection};
use crate::prometheus;

const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(30);
/// Between requests, and for the head of one.
const IDLE_TIMEOUT: Duration = Duration::from_secs(120);
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(5);
/// Accepting fails at once while the process has no free descriptor.
const ACCEPT_ERROR_DELAY: Duration = Duration::from_millis(100);

type BoxFuture<T> = Pin<Box<dyn Future<Output = T> + Send>>;
type Handler = Arc<dyn Fn(IpAddr, Request<Incoming>) -> BoxFuture<Response<String>> + Send + Sync>;

/// The bounds of a server.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// Connections that are served at a time.
    pub connections: usize,
    /// If set, a connection has one request and at most this time, so that idle clients cannot keep
    /// all of few connections.
    pub single_request: Option<Duration>,
}

/// A bound port and the way to serve it.
pub struct Server {
    /// The port.
    pub listener: TcpListener,
    /// If set, all connections use TLS.
    pub tls: Option<TlsAcceptor>,
    /// The bounds.
    pub limits: Limits,
    /// Ends the server.
    pub stop: CancellationToken,
    /// Returns true for the paths at which a GET changes something too.
    pub changes_on_get: fn(&str) -> bool,
}

impl Server {
    /// A server without TLS that runs until its future is dropped.
    #[must_use]
    pub fn plain(listener: TcpListener, limits: Limits) -> Self {
        Self { listener, tls: None, limits, stop: CancellationToken::new(), changes_on_get: |_| false }
    }

    /// Answers requests with `respond`, which also gets the address of the client.
    pub async fn serve<R, F>(self, respond: R)
    where
        R: Fn(IpAddr, Request<Incoming>) -> F + Send + Sync + 'static,
        F: Future<Output = Response<String>> + Send + 'static,
    {
        self.serve_boxed(Arc::new(move |peer, request| Box::pin(respond(peer, request)))).await;
    }

    /// Without the boxes, hyper's server would be compiled again for each handler.
    fn serve_boxed(self, respond: Handler) -> BoxFuture<()> {
        Box::pin(self.accept(respond))
    }

    async fn accept(self, respond: Handler) {
        let gate = Arc::new(self.gate());
        let mut connections = JoinSet::new();
        loop {
            let accepted = tokio::select! {
                biased;
                () = self.stop.cancelled() => break,
                Some(_) = connections.join_next() => continue,
                accepted = self.listener.accept(), if connections.len() < self.limits.connections => accepted,
            };
            let Ok((socket, peer)) = accepted else {
                sleep(ACCEPT_ERROR_DELAY).await;
                continue;
            };

            let connection = Connection {
                peer: peer.ip(),
                gate: Arc::clone(&gate),
                respond: Arc::clone(&respond),
                limits: self.limits,
                stop: self.stop.clone(),
            };
            let lifetime = self.limits.single_request.unwrap_or(Duration::MAX);
            connections.spawn(timeout(lifetime, connection.open(socket, self.tls.clone())));
        }

        drop(self.listener);
        let _unfinished = timeout(SHUTDOWN_TIMEOUT, async { while connections.join_next().await.is_some() {} }).await;
    }

    fn gate(&self) -> Gate {
        // A socket that is bound has an address.
        let address = self.listener.local_addr().unwrap_or(SocketAddr::from((Ipv4Addr::UNSPECIFIED, 0)));
        let protection = if self.tls.is_some() { Protection::TlsOrCredentials } else { Protection::None };
        let guard = Guard::new(AllowLists::from_environment(), ListSource::Environment, address, protection);
        Gate { guard, changes_on_get: self.changes_on_get }
    }
}

/// Keeps pages of other sites from the handler.
struct Gate {
    guard: Guard,
    changes_on_get: fn(&str) -> bool,
}

impl Gate {
    fn check(&self, request: &Request<Incoming>) -> Result<(), String> {
        self.guard.check_host(request.headers())?;

        if !request.method().is_safe() || (self.changes_on_get)(request.uri().path()) {
            self.guard.check_change(request.method(), request.headers())?;
        }
        Ok(())
    }
}

/// A response in plain text, with the content type that Prometheus expects.
#[must_use]
pub fn text_response(status: StatusCode, text: String) -> Response<String> {
    let mut response = Response::new(text);
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(prometheus::CONTENT_TYPE));
    response
}

struct Connection {
    peer: IpAddr,
    gate: Arc<Gate>,
    respond: Handler,
    limits: Limits,
    stop: CancellationToken,
}

impl Connection {
    /// Errors only end this connection, and its client sees them.
    async fn open(self, socket: TcpStream, tls: Option<TlsAcceptor>) {
        let _slower = socket.set_nodelay(true);
        let Some(tls) = tls else { return self.exchange(socket).await };

        if let Ok(Ok(socket)) = timeout(HANDSHAKE_TIMEOUT, Box::pin(tls.accept(socket))).await {
            self.exchange(Box::new(socket)).await;
        }
    }

    async fn exchange(self, socket: impl AsyncRead + AsyncWrite + Unpin) {
        let Self { peer, gate, respond, limits, stop } = self;
        let service = service_fn(move |request| {
            let admitted = gate.check(&request).map(|()| respond(peer, request));
            async move {
                Ok::<_, Infallible>(match admitted {
                    Ok(response) => response.await,
                    Err(refusal) => text_response(StatusCode::FORBIDDEN, refusal + "\n"),
                })
            }
        });

        let mut builder = http1::Builder::new();
        builder.timer(TokioTimer::new()).header_read_timeout(IDLE_TIMEOUT).keep_alive(limits.single_request.is_none());
        let mut connection = Box::pin(builder.serve_connection(TokioIo::new(socket), service));

        tokio::select! {
            _ = connection.as_mut() => return,
            () = stop.cancelled() => connection.as_mut().graceful_shutdown(),
        }
        let _client_left = connection.await;
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::sync::Barrier;

    use super::*;

    async fn bind(limits: Limits) -> (Server, SocketAddr) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        (Server::plain(listener, limits), address)
    }

    /// Sends a request, and reads until the server closes the connection.
    async fn get(address: SocketAddr) -> String {
        let mut socket = TcpStream::connect(address).await.unwrap();
        socket.write_all(b"GET / HTTP/1.1\r\nHost: test\r\n\r\n").await.unwrap();
        let mut text = String::new();
        socket.read_to_string(&mut text).await.unwrap();
        text
    }

    #[tokio::test]
    async fn stop_completes_the_request_in_progress() {
        let (server, address) = bind(Limits { connections: 2, single_request: None }).await;
        let stop = server.stop.clone();
        let barrier = Arc::new(Barrier::new(2));
        let in_handler = Arc::clone(&barrier);
        let serving = tokio::spawn(server.serve(move |_, _| {
            let barrier = Arc::clone(&in_handler);
            async move {
                barrier.wait().await;
                barrier.wait().await;
                text_response(StatusCode::OK, "stored".to_owned())
            }
        }));

        let response = tokio::spawn(get(address));
        barrier.wait().await;
        stop.cancel();
        barrier.wait().await;

        assert!(response.await.unwrap().ends_with("stored"));
        serving.await.unwrap();
    }

    #[tokio::test]
    async fn silent_client_gives_up_its_connection() {
        let limits = Limits { connections: 1, single_request: Some(Duration::from_secs(1)) };
        let (server, address) = bind(limits).await;
        let mut silent = TcpStream::connect(address).await.unwrap();
        tokio::spawn(server.serve(|_, _| async { text_response(StatusCode::OK, "ready".to_owned()) }));

        assert!(get(address).await.ends_with("ready"));
        assert_eq!(silent.read(&mut [0]).await.unwrap(), 0, "it was closed");
    }
}
