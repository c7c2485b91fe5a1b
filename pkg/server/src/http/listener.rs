//! Listeners for clients: they accept connections within a limit, and serve HTTP/1 or gRPC on them.
//!
//! An HTTP connection with a reserved descriptor ([`open_files`]) serves one request that is not a
//! tail, so pushes and probes go on. Other such connections are refused.

use std::net::SocketAddr;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::Duration;

use axum::http::header::UPGRADE;
use hyper::body::Incoming;
use hyper::rt::Executor as _;
use hyper::server::conn::{http1, http2};
use hyper::service::Service as _;
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use prometheus_client::metrics::gauge::Gauge;
use rustls::ServerConfig;
use tailwater_cluster::rpc::ConnectionExecutor;
use tailwater_config::ServerTlsConfig;
use tailwater_model::LogLimiter;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};
use tokio_rustls::TlsAcceptor;

use crate::Error;
use crate::app::App;
use crate::http::connection::{Connection, MAX_HEAD_BYTES, Timeouts};
use crate::http::exchange::Exchange;
use crate::http::open_files;
use crate::http::refusal::ConnectionRefuser;
use crate::http::stream::Stream;
use crate::push::http::log_misdirected;
use crate::routes::Routes;
use crate::tls::{self, Certificates, Reloadable};

const TLS_HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

/// Delay after a failure to accept a connection, for example because no file descriptors are left.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(50);

/// Time in which a connection with a reserved descriptor must begin its request.
const SINGLE_REQUEST_TIMEOUT: Duration = Duration::from_secs(1);

/// Unsent bytes that the kernel may buffer. With megabytes, a slow reader would seem to make no
/// progress for longer than the write timeout.
const MAX_UNSENT_BYTES: u32 = 128 << 10;

/// Time for the calls of a gRPC connection at shutdown. Idle clients may never confirm the end.
const GRPC_CLOSE_TIMEOUT: Duration = Duration::from_secs(2);

static ACCEPT_ERRORS: LogLimiter = LogLimiter::new(Duration::from_secs(1));

#[derive(Clone, Copy, Debug)]
pub(crate) enum Protocol {
    Http,
    Grpc,
}

pub(crate) struct Listener {
    socket: TcpListener,
    pub(crate) addr: SocketAddr,
    tls: Option<Arc<Reloadable<ServerConfig>>>,
    protocol: Protocol,
}

/// Binds an address. An empty host means all interfaces, port 0 any free port.
///
/// # Errors
/// The address is invalid, in use or not permitted.
pub(crate) async fn bind(host: &str, port: u16) -> Result<TcpListener, Error> {
    let host = match host {
        "" => "0.0.0.0",
        host => host.trim_start_matches('[').trim_end_matches(']'),
    };
    let bound = tailwater_net::listen(host, port).await;
    bound.map_err(|source| Error::Bind { address: format!("{host}:{port}"), source })
}

impl Listener {
    /// Binds an address, and adds the listener's certificate to those that are reloaded.
    ///
    /// # Errors
    /// The address cannot be bound, or the certificate is invalid.
    pub(crate) async fn open(
        protocol: Protocol,
        (host, port): (&str, u16),
        tls: &ServerTlsConfig,
        certificates: &Certificates,
    ) -> Result<Self, Error> {
        let socket = bind(host, port).await?;
        let addr = socket.local_addr().map_err(|source| Error::Bind { address: format!("{host}:{port}"), source })?;

        let tls = match protocol {
            Protocol::Http => tls::load_server("HTTP", tls, tls::ALPN_HTTP1),
            Protocol::Grpc => tls::load_server("gRPC", tls, tls::ALPN_GRPC),
        };
        let tls = tls.map_err(Error::tls)?;
        certificates.add(tls.as_ref());
        Ok(Self { socket, addr, tls, protocol })
    }

    /// Accepts connections until the future is dropped. They end after `finish` changes.
    pub(crate) async fn serve(self, routes: Routes, app: &App, finish: &watch::Sender<bool>) {
        let config = &app.config.server;
        let limit = config.http_listen_conn_limit;
        let permits = Arc::new(Semaphore::new(if limit == 0 { Semaphore::MAX_PERMITS } else { limit }));
        let timeouts = Timeouts {
            read: config.http_server_read_timeout,
            write: config.http_server_write_timeout,
            idle: config.http_server_idle_timeout,
        };

        let refuser = ConnectionRefuser(app.metrics.connections_refused.clone());
        let without_tails = Routes::from(refuser.without_tails(routes.router()));
        let single_requests = Arc::new(Semaphore::new(match self.protocol {
            Protocol::Http => open_files::max_single_requests(),
            Protocol::Grpc => 0,
        }));

        // The semaphore is never closed.
        while let Ok(permit) = Arc::clone(&permits).acquire_owned().await {
            let (tcp, peer) = match self.socket.accept().await {
                Ok(accepted) => accepted,
                Err(error) => {
                    app.metrics.accept_failures.inc();
                    if let Some(suppressed) = ACCEPT_ERRORS.allow() {
                        tracing::warn!(%error, suppressed, "cannot accept a connection");
                    }
                    tokio::time::sleep(ACCEPT_BACKOFF).await;
                    continue;
                }
            };

            let single = open_files::is_reserved(&tcp).then(|| Arc::clone(&single_requests).try_acquire_owned());
            let Ok(single) = single.transpose() else {
                refuser.close(tcp, self.tls.is_none().then_some(self.protocol));
                continue;
            };

            // Responses and frames are written as a whole, so Nagle's algorithm only adds delay.
            let _supported = tcp.set_nodelay(true);
            tailwater_os::net::limit_unsent_bytes(&tcp, MAX_UNSENT_BYTES);
            let guard = Arc::new(ConnectionGuard::new(permit, app.metrics.connections.clone()));
            let server = ConnectionServer {
                routes: if single.is_some() { &without_tails } else { &routes }.clone(),
                single_request: single.map(|permit| (permit, refuser.clone())),
                timeouts,
                guard,
                peer: app.access.is_some().then_some(peer),
                finish: finish.subscribe(),
            };
            let tls = self.tls.as_ref().map(|tls| tls.current().into());
            ConnectionExecutor.execute(server.run(tcp, tls, self.protocol));
        }
    }
}

/// Serves the requests of one connection.
struct ConnectionServer {
    routes: Routes,
    /// Set if the connection has a reserved descriptor.
    single_request: Option<(OwnedSemaphorePermit, ConnectionRefuser)>,
    timeouts: Timeouts,
    guard: Arc<ConnectionGuard>,
    /// The client's address, which requests carry as an extension if there is access control.
    peer: Option<SocketAddr>,
    finish: watch::Receiver<bool>,
}

impl ConnectionServer {
    async fn run(mut self, tcp: TcpStream, tls: Option<TlsAcceptor>, mut protocol: Protocol) {
        if let Some((_, refuser)) = &self.single_request
            && tokio::time::timeout(SINGLE_REQUEST_TIMEOUT, tcp.peek(&mut [0])).await.is_err()
        {
            return refuser.close(tcp, tls.is_none().then_some(protocol));
        }

        let stream: Stream = match tls {
            None => {
                if let Protocol::Grpc = protocol {
                    let Some(spoken) = self.detect_protocol(&tcp).await else { return };
                    protocol = spoken;
                }
                tcp.into()
            }
            Some(tls) => {
                match self.until_finish(pin!(tokio::time::timeout(TLS_HANDSHAKE_TIMEOUT, tls.accept(tcp)))).await {
                    Some(Ok(Ok(stream))) => stream.into(),
                    Some(Ok(Err(error))) => return tracing::debug!(%error, "TLS handshake failed"),
                    Some(Err(_elapsed)) => return tracing::debug!("TLS handshake took too long"),
                    None => return,
                }
            }
        };

        let result = match protocol {
            Protocol::Http => self.serve_http(stream).await,
            Protocol::Grpc => Box::pin(self.serve_grpc(stream)).await,
        };
        match result {
            Err(error) if error.is_parse_version_h2() => log_misdirected(
                "This port serves HTTP/1.1; gRPC goes to the port of --otlp-grpc-listen (OTLP) or --grpc-listen (Loki)",
            ),
            Err(error) => tracing::debug!(%error, "connection failed"),
            Ok(()) => {}
        }
    }

    /// Looks at the first bytes, so that an HTTP/1 client at a gRPC port gets an answer. `None` if
    /// the client sends nothing.
    async fn detect_protocol(&mut self, tcp: &TcpStream) -> Option<Protocol> {
        let mut first = [0; 3];
        let timeout = self.timeouts.idle;
        let len = self.until_finish(pin!(tokio::time::timeout(timeout, tcp.peek(&mut first)))).await?.ok()?.ok()?;
        Some(if b"PRI".starts_with(&first[..len]) { Protocol::Grpc } else { Protocol::Http })
    }

    /// Returns the output of `work`, or `None` once connections must finish.
    async fn until_finish<F: Future>(&mut self, work: Pin<&mut F>) -> Option<F::Output> {
        tokio::select! {
            output = work => Some(output),
            _changed = self.finish.changed() => None,
        }
    }

    async fn serve_http(&mut self, stream: Stream) -> hyper::Result<()> {
        let exchange = Arc::<Exchange>::default();
        let routes = self.routes.clone();
        let guard = Arc::clone(&self.guard);
        let connection = Connection::new(stream, self.timeouts, Arc::clone(&exchange));
        let peer = self.peer;
        let service = hyper::service::service_fn(move |mut request: hyper::Request<_>| {
            // A tail keeps the guard after the upgrade, so that it still counts as a connection.
            if request.headers().contains_key(UPGRADE) {
                request.extensions_mut().insert(Arc::clone(&guard));
            }
            exchange.serve(&routes, with_peer(request, peer))
        });

        let mut http = http1::Builder::new();
        // `Connection` has its own timeouts.
        http.header_read_timeout(None).max_buf_size(MAX_HEAD_BYTES).keep_alive(self.single_request.is_none());
        let mut serving = pin!(http.serve_connection(TokioIo::new(connection), service).with_upgrades());
        if let Some(result) = self.until_finish(serving.as_mut()).await {
            return result;
        }

        serving.as_mut().graceful_shutdown();
        serving.await
    }

    async fn serve_grpc(&mut self, stream: Stream) -> hyper::Result<()> {
        let mut http = http2::Builder::new(ConnectionExecutor);
        http.timer(TokioTimer::new()).keep_alive_interval(self.timeouts.idle).keep_alive_timeout(self.timeouts.read);
        let router = TowerToHyperService::new(self.routes.router());
        let peer = self.peer;
        let service = hyper::service::service_fn(move |request| router.call(with_peer(request, peer)));
        let mut serving = pin!(http.serve_connection(TokioIo::new(stream), service));
        if let Some(result) = self.until_finish(serving.as_mut()).await {
            return result;
        }

        serving.as_mut().graceful_shutdown();
        tokio::time::timeout(GRPC_CLOSE_TIMEOUT, serving).await.unwrap_or(Ok(()))
    }
}

fn with_peer(mut request: hyper::Request<Incoming>, peer: Option<SocketAddr>) -> hyper::Request<Incoming> {
    if let Some(peer) = peer {
        request.extensions_mut().insert(peer);
    }
    request
}

/// Counts a connection as open, and towards `http_listen_conn_limit`, until it is dropped.
pub(crate) struct ConnectionGuard {
    _permit: OwnedSemaphorePermit,
    open: Gauge,
}

impl ConnectionGuard {
    fn new(permit: OwnedSemaphorePermit, open: Gauge) -> Self {
        open.inc();
        Self { _permit: permit, open }
    }
}

impl Drop for ConnectionGuard {
    fn drop(&mut self) {
        self.open.dec();
    }
}
