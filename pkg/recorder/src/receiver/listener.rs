//! The connections of a receiver: HTTP/1.1, with or without TLS.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use tailwater_capture::{Error, ErrorKind};
use tailwater_net::http::{Limits, Server};
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;
use tokio_util::sync::CancellationToken;

use super::{Receiver, routes};

const LIMITS: Limits = Limits { connections: 4096, single_request: None };

/// The port of a receiver. It is bound before the capture is opened, so that a taken port leaves no
/// folder behind.
pub struct Listener {
    socket: TcpListener,
    address: SocketAddr,
    tls: Option<TlsAcceptor>,
    host: String,
}

impl Listener {
    /// Binds `HOST:PORT`, or `:PORT` for all interfaces.
    ///
    /// # Errors
    /// The address is invalid, taken or forbidden.
    pub async fn bind(listen: &str, tls: Option<TlsAcceptor>) -> Result<Self, Error> {
        let usage_error = || Error::usage(format!("--listen {listen:?}: write HOST:PORT, or :PORT for all interfaces"));
        let (host, port) = listen.rsplit_once(':').ok_or_else(usage_error)?;
        let port = port.parse().map_err(|_| usage_error())?;

        let failed = |error: io::Error| {
            let is_denied = error.kind() == io::ErrorKind::PermissionDenied;
            let kind = if is_denied { ErrorKind::Permission } else { ErrorKind::Failed };
            Error::new(kind, format!("cannot listen on {listen}: {error}; --listen names another address"))
        };
        let socket = tailwater_net::listen(if host.is_empty() { "::" } else { host }, port).await.map_err(failed)?;
        let address = socket.local_addr().map_err(failed)?;

        Ok(Self { socket, address, tls, host: host.to_owned() })
    }

    /// The address as the user gave it, with the port that was bound.
    pub fn address(&self) -> String {
        format!("{}:{}", self.host, self.address.port())
    }

    /// Returns true if other machines reach the port without TLS.
    pub fn is_exposed(&self) -> bool {
        self.tls.is_none() && !self.address.ip().to_canonical().is_loopback()
    }

    /// Serves until `stop`, and then completes the requests in progress.
    pub fn serve(self, receiver: Arc<Receiver>, stop: CancellationToken) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let reporter = receiver.reporter;
            let server = Server { tls: self.tls, stop: stop.clone(), ..Server::plain(self.socket, LIMITS) };
            let serving = server.serve(move |peer, request| {
                let receiver = Arc::clone(&receiver);
                async move { routes::respond(&receiver, peer, request).await }
            });

            let announcing = async {
                stop.cancelled().await;
                reporter.status("shutting down...");
            };
            tokio::join!(biased; serving, announcing);
        })
    }
}
