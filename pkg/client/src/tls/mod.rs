//! TLS of client connections.

mod certificate;
mod verifier;

use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::{fmt, io};

use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::{AlertDescription, CertificateError, ClientConfig};
use tailwater_net::tls::identity as tls_identity;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use x509_cert::der::oid::ObjectIdentifier;
use x509_cert::der::oid::db::rfc5280;
use x509_cert::der::{AnyRef, Decode as _, Reader as _, SliceReader, Tag, Tagged as _};

use self::verifier::Verifier;
use crate::Error;

/// The certificates that a client trusts and shows.
#[derive(Clone, Debug, Default)]
pub struct TlsOptions {
    /// File with the certificates to trust, in place of those of this machine.
    pub tls_ca: Option<PathBuf>,
    /// File with the client certificate.
    pub tls_cert: Option<PathBuf>,
    /// File with its key, unless that is in `tls_cert`.
    pub tls_key: Option<PathBuf>,
    /// The name in the server's certificate, if it is not the host.
    pub server_name: Option<String>,
    /// Accept every certificate. Only the files of Promtail and the variables of logtap ask for it.
    pub skips_verification: bool,
}

/// TLS settings for one host.
#[derive(Clone)]
pub struct Tls {
    connector: TlsConnector,
    name: ServerName<'static>,
}

impl TlsOptions {
    /// Creates the TLS settings for a host.
    ///
    /// # Errors
    /// [`Error::Usage`] if a file is invalid or no CA certificate is available.
    pub(crate) fn for_host(&self, host: &str) -> Result<Tls, Error> {
        let host = self.server_name.as_deref().unwrap_or(host).trim_start_matches('[').trim_end_matches(']');
        let name = ServerName::try_from(host.to_owned());
        let name = name.map_err(|_| Error::Usage(format!("--addr: {host:?} is not a valid host name for TLS")))?;
        let non_empty = |file: &Option<PathBuf>| file.clone().filter(|file| !file.as_os_str().is_empty());
        let verifier = match non_empty(&self.tls_ca) {
            _ if self.skips_verification => Verifier::trusting_all(),
            Some(file) => Verifier::with_named(read_certificates("--tls-ca", &file)?)
                .ok_or_else(|| file_error("--tls-ca", &file, "its certificates are damaged"))?,
            // Unreadable certificates of the machine are skipped. If one of them is needed, the
            // connection reports it.
            None => Verifier::with_system_roots(rustls_native_certs::load_native_certs().certs).ok_or_else(|| {
                Error::Usage("this machine has no CA certificates; name a file with --tls-ca FILE".to_owned())
            })?,
        };
        let builder = ClientConfig::builder_with_provider(tailwater_net::tls::provider())
            .with_safe_default_protocol_versions()
            .map_err(|e| Error::Failed(format!("TLS: {e}")))?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(verifier));
        let config = match (non_empty(&self.tls_cert), non_empty(&self.tls_key)) {
            (None, None) => builder.with_no_client_auth(),
            (Some(cert), key) => {
                let chain = read_certificates("--tls-cert", &cert)?;
                let key = match key {
                    Some(key) => PrivateKeyDer::from_pem_slice(read_pem("--tls-key", &key)?.as_bytes())
                        .map_err(|e| file_error("--tls-key", &key, format!("no unencrypted private key: {e}")))?,
                    None => PrivateKeyDer::from_pem_slice(read_pem("--tls-cert", &cert)?.as_bytes())
                        .map_err(|_| Error::Usage("--tls-cert also needs --tls-key".to_owned()))?,
                };
                builder.with_client_cert_resolver(
                    tls_identity(chain, key).map_err(|e| file_error("--tls-cert", &cert, e))?,
                )
            }
            (None, Some(_)) => return Err(Error::Usage("--tls-key also needs --tls-cert".to_owned())),
        };
        Ok(Tls { connector: TlsConnector::from(Arc::new(config)), name })
    }
}

impl Tls {
    /// Performs the TLS handshake.
    ///
    /// # Errors
    /// The server's certificate is not trusted, or the server does not speak TLS.
    pub async fn connect(&self, tcp: TcpStream) -> io::Result<MaybeTlsStream> {
        let stream = self.connector.connect(self.name.clone(), tcp).await?;
        Ok(MaybeTlsStream::Tls(Box::new(stream)))
    }
}

impl fmt::Debug for Tls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Tls").field("name", &self.name).finish_non_exhaustive()
    }
}

/// The cause of a failed handshake. `None` if it is one of the network.
pub(super) fn handshake_failure(error: &io::Error) -> Option<String> {
    Some(match error.get_ref()?.downcast_ref()? {
        rustls::Error::InvalidCertificate(CertificateError::Other(reason)) => reason.to_string(),
        rustls::Error::InvalidMessage(_) => "the server does not answer with TLS; try http:// in --addr".to_owned(),
        rustls::Error::AlertReceived(AlertDescription::HandshakeFailure) => "the server ends the TLS handshake: it \
            needs a client certificate (--tls-cert), or its key is none of RSA, P-256, P-384 and Ed25519"
            .to_owned(),
        other => format!("TLS: {other}"),
    })
}

fn read_pem(flag: &str, file: &Path) -> Result<String, Error> {
    let bytes = std::fs::read(file).map_err(|e| file_error(flag, file, e))?;
    Ok(String::from_utf8_lossy(&bytes).replace('\u{feff}', ""))
}

/// Removes the settings that OpenSSL appends in a `TRUSTED CERTIFICATE`. `None` if they do not
/// allow it for servers.
fn without_trust_settings(der: CertificateDer<'static>) -> Option<CertificateDer<'static>> {
    let length = SliceReader::new(&der).and_then(|mut reader| reader.tlv_bytes()).map_or(der.len(), <[u8]>::len);
    if length == der.len() {
        return Some(der);
    }
    let mut settings = Vec::<AnyRef<'_>>::from_der(&der[length..]).ok()?.into_iter();
    let is_allowed = settings.all(|purposes| {
        let lists = |id: &ObjectIdentifier| memchr::memmem::find(purposes.value(), id.as_bytes()).is_some();
        let has_servers = [rfc5280::ID_KP_SERVER_AUTH, rfc5280::ANY_EXTENDED_KEY_USAGE].iter().any(lists);
        // The sequence has the trusted purposes, the tagged list the rejected ones.
        match purposes.tag() {
            Tag::Sequence => has_servers,
            Tag::ContextSpecific { .. } => !has_servers,
            _ => true,
        }
    });
    is_allowed.then(|| der[..length].to_vec().into())
}

fn read_certificates(flag: &str, file: &Path) -> Result<Vec<CertificateDer<'static>>, Error> {
    let text = read_pem(flag, file)?.replace(" TRUSTED CERT", " CERT").replace(" X509 CERT", " CERT");
    let all: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(text.as_bytes()).collect();
    let all: Vec<_> =
        all.map_err(|e| file_error(flag, file, e))?.into_iter().filter_map(without_trust_settings).collect();
    if all.is_empty() { Err(file_error(flag, file, "the file contains no certificate")) } else { Ok(all) }
}

fn file_error(flag: &str, file: &Path, reason: impl fmt::Display) -> Error {
    Error::Usage(format!("{flag} {}: {reason}", file.display()))
}

/// A connection with or without TLS.
#[derive(Debug)]
pub enum MaybeTlsStream {
    /// For `http`.
    Plain(TcpStream),
    /// For `https`.
    Tls(Box<TlsStream<TcpStream>>),
}

impl AsyncRead for MaybeTlsStream {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Plain(tcp) => Pin::new(tcp).poll_read(cx, buf),
            Self::Tls(tls) => Pin::new(tls).poll_read(cx, buf),
        }
    }
}

impl AsyncWrite for MaybeTlsStream {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        match self.get_mut() {
            Self::Plain(tcp) => Pin::new(tcp).poll_write(cx, buf),
            Self::Tls(tls) => Pin::new(tls).poll_write(cx, buf),
        }
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        match self.get_mut() {
            Self::Plain(tcp) => Pin::new(tcp).poll_write_vectored(cx, bufs),
            Self::Tls(tls) => Pin::new(tls).poll_write_vectored(cx, bufs),
        }
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Plain(tcp) => Pin::new(tcp).poll_flush(cx),
            Self::Tls(tls) => Pin::new(tls).poll_flush(cx),
        }
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Plain(tcp) => Pin::new(tcp).poll_shutdown(cx),
            Self::Tls(tls) => Pin::new(tls).poll_shutdown(cx),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unusable_tls_file_is_named_in_error() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("ca.pem");
        let args = TlsOptions { tls_ca: Some(file.clone()), ..TlsOptions::default() };
        let text = args.for_host("localhost").unwrap_err().to_string();
        assert!(text.starts_with(&format!("--tls-ca {}", file.display())), "{text}");
        std::fs::write(&file, "nothing").unwrap();
        assert!(args.for_host("localhost").unwrap_err().to_string().ends_with("the file contains no certificate"));
        let key = rcgen::KeyPair::generate().unwrap();
        let cert = rcgen::CertificateParams::new(vec!["localhost".to_owned()]).unwrap().self_signed(&key).unwrap();
        std::fs::write(&file, cert.pem()).unwrap();
        assert!(args.for_host("localhost").is_ok() && args.for_host("[::1]").is_ok());
        assert!(args.for_host("not a name").is_err());
        let without_key = TlsOptions { tls_cert: Some(file), ..args };
        assert!(without_key.for_host("localhost").unwrap_err().to_string().contains("also needs --tls-key"));
        std::fs::write(dir.path().join("key.pem"), key.serialize_pem()).unwrap();
        let with_key = TlsOptions { tls_key: Some(dir.path().join("key.pem")), ..without_key };
        assert!(with_key.for_host("localhost").is_ok());
    }

    #[tokio::test]
    async fn tls_connects_only_to_trusted_servers() {
        let dir = tempfile::tempdir().unwrap();
        let (cert, key) = (dir.path().join("cert.pem"), dir.path().join("key.pem"));
        let key_pair = rcgen::KeyPair::generate().unwrap();
        let certificate =
            rcgen::CertificateParams::new(vec!["localhost".to_owned()]).unwrap().self_signed(&key_pair).unwrap();
        std::fs::write(&cert, certificate.pem()).unwrap();
        std::fs::write(&key, key_pair.serialize_pem()).unwrap();
        let mut config = tailwater_config::Config::default();
        config.server.http_listen_port = 0;
        (config.server.http_tls.cert_file, config.server.http_tls.key_file) = (cert.clone(), key);
        config.ingester.wal.enabled = false;
        let server = Box::pin(tailwater_server::Server::start(config)).await.unwrap();
        let address = server.addrs().http;
        let stopped = tokio_util::sync::CancellationToken::new();
        tokio::spawn(server.run_until(async move { stopped.cancelled().await }));

        let endpoint = |addr: String, tls_ca: Option<PathBuf>| {
            let tls = TlsOptions { tls_ca, ..TlsOptions::default() };
            crate::EndpointOptions { addr: Some(addr), tls, ..crate::EndpointOptions::local(address) }
                .endpoint()
                .map(Arc::new)
        };
        let localhost = format!("https://localhost:{}", address.port());
        let trusted = endpoint(localhost, Some(cert.clone())).unwrap();
        let mut http = crate::HttpClient::new(Arc::clone(&trusted));
        assert_eq!(&http.get("/ready", &[]).await.unwrap()[..], b"ready\n");
        let target = trusted.target("/loki/api/v1/tail", &[("query", "{a=\"b\"}")]);
        let socket = crate::socket::open(&trusted, &target, 1024).await;
        assert!(socket.is_ok(), "{:?}", socket.err());
        // The certificate is valid for the name only, not for the address.
        let untrusted = endpoint(format!("https://{address}"), Some(cert)).unwrap();
        let refused = crate::HttpClient::new(untrusted).get("/ready", &[]).await.unwrap_err().to_string();
        assert!(refused.starts_with("cannot connect to"), "{refused}");
    }
}
