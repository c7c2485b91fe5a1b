//! The connections of a receiver: HTTP/1.1, with or without TLS.

use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tailwater_capture::Error;
use tailwater_net::http::{Limits, Server};
use tailwater_terminal::print_status;
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;
use tokio_util::sync::CancellationToken;

use super::receiver::Receiver;
use super::routes;
use crate::capture::failure::{Cause, Failure};

const LIMITS: Limits = Limits { connections: 4096, single_request: None };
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
        let server = Server { listener: self.socket, tls: self.tls, limits: LIMITS, stop: stop.clone() };
        let receiver = Arc::clone(receiver);
        let serving = server.serve(move |peer, request| {
            let receiver = Arc::clone(&receiver);
            async move { routes::respond(&receiver, peer, request).await }
        });

        let announcing = async {
            stop.cancelled().await;
            print_status("shutting down...");
        };
        tokio::join!(biased; serving, announcing);
    }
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
    let builder = rustls::ServerConfig::builder_with_provider(tailwater_net::tls::provider());
    let builder = builder.with_safe_default_protocol_versions().map_err(|error| Failure::failed(error.to_string()))?;
    Ok(Arc::new(builder.with_no_client_auth().with_cert_resolver(identity)).into())
}
