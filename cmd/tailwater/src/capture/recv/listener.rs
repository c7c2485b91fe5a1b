//! The connections of a receiver: HTTP/1.1, with or without TLS.

use std::convert::Infallible;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tailwater_capture::Error;
use tailwater_terminal::print_status;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpListener;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tokio_rustls::TlsAcceptor;
use tokio_util::sync::CancellationToken;

use super::receiver::Receiver;
use super::routes;
use crate::capture::failure::{Cause, Failure};

/// Further connections wait.
const MAX_CONNECTIONS: usize = 4096;
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(30);
/// Between requests, and for the head of one.
const IDLE_TIMEOUT: Duration = Duration::from_secs(120);
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(5);
const ACCEPT_ERROR_DELAY: Duration = Duration::from_millis(100);
const MAX_PEM_BYTES: u64 = 1 << 20;

pub(super) struct Listener {
    socket: TcpListener,
    address: SocketAddr,
    tls: Option<TlsAcceptor>,
    /// The address as the user gave it, with the port that was bound.
    pub(super) shown: String,
}

impl Listener {
    /// `tls` names the files of certificate and key.
    pub(super) async fn bind(listen: &str, tls: Option<(PathBuf, PathBuf)>) -> Result<Self, Failure> {
        let tls = tls.map(|(chain, key)| acceptor(&chain, &key)).transpose()?;
        let parts = listen.rsplit_once(':').and_then(|(host, port)| Some((host, port.parse::<u16>().ok()?)));
        let (host, port) = parts.ok_or_else(|| {
            Failure::usage(format!("--listen {listen:?}: write HOST:PORT, or :PORT for all interfaces"))
        })?;
        let socket = match host.trim_matches(['[', ']']) {
            "" => match TcpListener::bind(("::", port)).await {
                // The machine has no IPv6.
                Err(error) if error.kind() != io::ErrorKind::AddrInUse => TcpListener::bind(("0.0.0.0", port)).await,
                bound => bound,
            },
            host => TcpListener::bind((host, port)).await,
        };
        let (address, socket) = socket.and_then(|socket| Ok((socket.local_addr()?, socket))).map_err(|error| {
            let cause =
                if error.kind() == io::ErrorKind::PermissionDenied { Cause::Permission } else { Cause::Internal };
            Failure::new(cause, format!("cannot listen on {listen}: {error}; --listen names another address"))
        })?;
        Ok(Self { socket, address, tls, shown: format!("{host}:{}", address.port()) })
    }

    pub(super) fn is_exposed(&self) -> bool {
        self.tls.is_none() && !self.address.ip().to_canonical().is_loopback()
    }

    /// Serves until `stop`, and then completes the requests in progress.
    pub(super) async fn serve(self, receiver: &Arc<Receiver>, stop: CancellationToken) {
        let mut connections = JoinSet::new();
        loop {
            let accepted = tokio::select! {
                () = stop.cancelled() => break,
                Some(_) = connections.join_next() => continue,
                accepted = self.socket.accept(), if connections.len() < MAX_CONNECTIONS => accepted,
            };
            let Ok((socket, peer)) = accepted else {
                sleep(ACCEPT_ERROR_DELAY).await;
                continue;
            };
            drop(socket.set_nodelay(true));
            let (receiver, tls, stop) = (Arc::clone(receiver), self.tls.clone(), stop.clone());
            connections.spawn(async move {
                let Some(tls) = tls else { return serve_connection(socket, &receiver, peer.ip(), stop).await };
                if let Ok(Ok(socket)) = timeout(HANDSHAKE_TIMEOUT, Box::pin(tls.accept(socket))).await {
                    serve_connection(Box::new(socket), &receiver, peer.ip(), stop).await;
                }
            });
        }
        drop(self.socket);
        print_status("shutting down...");
        drop(timeout(SHUTDOWN_TIMEOUT, connections.join_all()).await);
    }
}

async fn serve_connection(
    socket: impl AsyncRead + AsyncWrite + Unpin,
    receiver: &Arc<Receiver>,
    peer: IpAddr,
    stop: CancellationToken,
) {
    let service =
        service_fn(|request| async move { Ok::<_, Infallible>(routes::respond(receiver, peer, request).await) });
    let mut builder = http1::Builder::new();
    let connection = builder
        .timer(TokioTimer::new())
        .header_read_timeout(IDLE_TIMEOUT)
        .serve_connection(TokioIo::new(socket), service);
    let mut connection = Box::pin(connection);
    tokio::select! {
        _ = connection.as_mut() => return,
        () = stop.cancelled() => connection.as_mut().graceful_shutdown(),
    }
    drop(connection.await);
}

fn acceptor(chain_file: &Path, key_file: &Path) -> Result<TlsAcceptor, Failure> {
    let invalid = |path: &Path, what: &str| Failure::usage(format!("{} {what}", path.display()));
    let read = |path: &Path| {
        std::fs::File::open(path).map_err(Error::at(path))?;
        tailwater_config::read_text(path, MAX_PEM_BYTES).map_err(|rest| invalid(path, &rest))
    };
    let chain: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(read(chain_file)?.as_bytes()).collect();
    let chain =
        chain.ok().filter(|chain| !chain.is_empty()).ok_or_else(|| invalid(chain_file, "has no certificate in PEM"))?;
    let key = PrivateKeyDer::from_pem_slice(read(key_file)?.as_bytes())
        .map_err(|_| invalid(key_file, "has no unencrypted key in PEM"))?;
    let identity = tailwater_net::tls::identity(chain, key)
        .map_err(|text| Failure::usage(format!("{}: {text}", key_file.display())))?;
    let builder = rustls::ServerConfig::builder_with_provider(rustls::crypto::ring::default_provider().into());
    let builder = builder.with_safe_default_protocol_versions().map_err(|error| Failure::failed(error.to_string()))?;
    Ok(Arc::new(builder.with_no_client_auth().with_cert_resolver(identity)).into())
}
