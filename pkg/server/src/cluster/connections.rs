//! Connections between members, in both directions, with or without TLS.
//!
//! Invariants: a slow or failed handshake does not delay other connections. At most
//! [`MAX_HANDSHAKES`] run at the same time.

use std::future::Future;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures_core::Stream as Items;
use rustls::pki_types::ServerName;
use rustls::{ClientConfig, ServerConfig};
use tailwater_cluster::rpc::Io;
use tailwater_model::LogLimiter;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Semaphore, mpsc};
use tokio_rustls::{TlsAcceptor, TlsConnector};

use crate::http::stream::Stream;
use crate::tls::{CertificateError, Reloadable};

const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);

const MAX_HANDSHAKES: usize = 64;

/// Accepted connections that are not served yet.
const MAX_QUEUED_CONNECTIONS: usize = 16;

/// Delay after a failure to accept a connection, for example because no file descriptors are left.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(50);

static FAILED_CONNECTIONS: LogLimiter = LogLimiter::new(Duration::from_secs(1));

/// Accepted connections after their TLS handshake. Dropping it closes the listener.
pub(crate) struct IncomingConnections(mpsc::Receiver<io::Result<Stream>>);

impl IncomingConnections {
    pub(crate) fn new(listener: TcpListener, tls: Option<Arc<Reloadable<ServerConfig>>>) -> Self {
        let (sender, receiver) = mpsc::channel(MAX_QUEUED_CONNECTIONS);
        tokio::spawn(accept(listener, tls, sender));
        Self(receiver)
    }
}

impl Items for IncomingConnections {
    type Item = io::Result<Stream>;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<io::Result<Stream>>> {
        self.get_mut().0.poll_recv(cx)
    }
}

async fn accept(
    listener: TcpListener,
    tls: Option<Arc<Reloadable<ServerConfig>>>,
    to: mpsc::Sender<io::Result<Stream>>,
) {
    let handshakes = Arc::new(Semaphore::new(MAX_HANDSHAKES));
    loop {
        let accepted = tokio::select! {
            accepted = listener.accept() => accepted,
            () = to.closed() => return,
        };

        let tcp = match accepted {
            Ok((tcp, _)) => tcp,
            Err(error) => {
                log_failure(&error);
                tokio::time::sleep(ACCEPT_BACKOFF).await;
                continue;
            }
        };

        let _supported = tcp.set_nodelay(true);
        let Some(tls) = &tls else {
            if to.send(Ok(tcp.into())).await.is_err() {
                return;
            }
            continue;
        };

        // The semaphore is never closed.
        let Ok(permit) = Arc::clone(&handshakes).acquire_owned().await else { return };
        let acceptor = TlsAcceptor::from(tls.current());
        let to = to.clone();
        tokio::spawn(async move {
            let handshaken = with_timeout(acceptor.accept(tcp)).await;
            drop(permit);
            match handshaken {
                Ok(stream) => drop(to.send(Ok(stream.into())).await),
                Err(error) => log_failure(&error),
            }
        });
    }
}

fn log_failure(error: &io::Error) {
    if let Some(suppressed) = FAILED_CONNECTIONS.allow() {
        tracing::warn!(%error, suppressed, "a connection of another member failed");
    }
}

async fn with_timeout<T>(handshake: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    let late =
        |_elapsed| Err(io::Error::new(io::ErrorKind::TimedOut, format!("no handshake within {HANDSHAKE_TIMEOUT:?}")));
    tokio::time::timeout(HANDSHAKE_TIMEOUT, handshake).await.unwrap_or_else(late)
}

/// Connects to other members. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Dialer {
    tls: Option<Arc<Reloadable<ClientConfig>>>,
    /// The name in the certificates of the members. `None` means the IP address that is called.
    name: Option<ServerName<'static>>,
}

impl Dialer {
    /// `name` is [`tailwater_config::ClientTlsConfig::server_name`].
    ///
    /// # Errors
    /// `name` is not a valid DNS name or IP address.
    pub(crate) fn new(tls: Option<Arc<Reloadable<ClientConfig>>>, name: &str) -> Result<Self, CertificateError> {
        let name = match name {
            "" => None,
            name => Some(ServerName::try_from(name.to_owned()).map_err(|error| {
                CertificateError::new(std::path::Path::new("cluster.tls.server_name"), format!("{name:?}: {error}"))
            })?),
        };
        Ok(Self { tls, name })
    }

    /// Returns true if the called member must have a valid certificate.
    pub(crate) fn verifies_members(&self) -> bool {
        self.tls.is_some()
    }

    /// Opens a connection without Nagle's algorithm.
    ///
    /// # Errors
    /// The member cannot be reached, or its certificate is invalid.
    pub(crate) async fn connect(&self, to: SocketAddr) -> io::Result<Io> {
        let tcp = TcpStream::connect(to).await?;
        tcp.set_nodelay(true)?;

        let Some(tls) = &self.tls else { return Ok(Box::new(tcp)) };
        let name = self.name.clone().unwrap_or_else(|| ServerName::from(to.ip()));
        let stream = with_timeout(TlsConnector::from(tls.current()).connect(name, tcp)).await?;
        Ok(Box::new(stream))
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;

    use tailwater_config::{ClientAuth, ClientTlsConfig, ServerTlsConfig};
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;
    use crate::tls::testing::Authority;
    use crate::tls::{ALPN_GRPC, load_client, load_server};

    async fn incoming(files: Option<&ServerTlsConfig>) -> (IncomingConnections, SocketAddr) {
        let tcp = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let at = tcp.local_addr().unwrap();
        let tls = files.and_then(|files| load_server("test", files, ALPN_GRPC).unwrap());
        (IncomingConnections::new(tcp, tls), at)
    }

    async fn next(incoming: &mut IncomingConnections) -> Stream {
        poll_fn(|cx| Pin::new(&mut *incoming).poll_next(cx)).await.unwrap().unwrap()
    }

    #[tokio::test]
    async fn member_connections_require_valid_certificates() {
        let dir = tempfile::tempdir().unwrap();
        let (cert_file, key_file, ca_file) = Authority::new().write(dir.path());
        let files = ServerTlsConfig {
            cert_file: cert_file.clone(),
            key_file: key_file.clone(),
            client_ca_file: ca_file.clone(),
            client_auth_type: ClientAuth::RequireAndVerifyClientCert,
        };
        let (mut incoming, at) = incoming(Some(&files)).await;
        let known = ClientTlsConfig { ca_file: ca_file.clone(), cert_file, key_file, server_name: String::new() };
        let dial = |files: &ClientTlsConfig, name: &str| {
            Dialer::new(load_client("test", files, ALPN_GRPC).unwrap(), name).unwrap()
        };

        // A client that sends nothing, and one without a certificate, do not affect others.
        let _silent = TcpStream::connect(at).await.unwrap();
        let nameless = ClientTlsConfig { ca_file, ..ClientTlsConfig::default() };
        if let Ok(mut refused) = dial(&nameless, "").connect(at).await {
            assert!(refused.read_u8().await.is_err(), "a certificate is required");
        }
        for name in ["", "localhost"] {
            let mut near = dial(&known, name).connect(at).await.unwrap();
            let mut far = next(&mut incoming).await;
            near.write_all(b"hello").await.unwrap();
            near.flush().await.unwrap();
            let mut got = [0; 5];
            far.read_exact(&mut got).await.unwrap();
            assert_eq!(&got, b"hello");
        }
        assert!(dial(&known, "elsewhere").connect(at).await.is_err());
        assert!(Dialer::new(None, "not a name").is_err());
    }

    #[tokio::test]
    async fn dropped_listener_closes_its_port() {
        let (mut incoming, at) = incoming(None).await;
        let dial = Dialer::new(None, "").unwrap();
        let mut near = dial.connect(at).await.unwrap();
        let mut far = next(&mut incoming).await;
        far.write_all(b"x").await.unwrap();
        assert_eq!(near.read_u8().await.unwrap(), b'x');
        drop(incoming);
        while dial.connect(at).await.is_ok() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }
}
