//! TLS of client connections.

use std::error::Error as StdError;
use std::path::{Path, PathBuf};
use std::sync::{Arc, LazyLock};
use std::{fmt, io};

use rustls::pki_types::ServerName;
use rustls::sign::SingleCertAndKey;
use rustls::{AlertDescription, CertificateError, ClientConfig, RootCertStore};
use tailwater_net::tls::{Advice, PemFile, Verifier, config_builder};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use crate::error::causes;
use crate::{Error, SettingNames};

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

impl TlsOptions {
    /// Creates the TLS settings for a host.
    ///
    /// # Errors
    /// [`Error::Usage`] if a file is invalid or no CA certificate is available.
    pub(crate) fn for_host(&self, host: &str, names: &SettingNames) -> Result<Tls, Error> {
        let host = self.server_name.as_deref().unwrap_or(host).trim_start_matches('[').trim_end_matches(']');
        let Ok(name) = ServerName::try_from(host.to_owned()) else {
            return Err(Error::Usage(format!("{}: {host:?} is not a valid host name for TLS", names.addr)));
        };

        Ok(Tls { config: Arc::new(self.config(names)?), name, has_other_name: self.server_name.is_some() })
    }

    /// Creates the TLS settings for any host.
    ///
    /// # Errors
    /// [`Error::Usage`] if a file is invalid or no CA certificate is available.
    pub fn config(&self, names: &SettingNames) -> Result<ClientConfig, Error> {
        let advice = Advice { ca_file: names.tls_ca, address: names.addr };
        let verifier = Arc::new(self.verifier(names)?.with_advice(advice));
        let builder = config_builder().dangerous().with_custom_certificate_verifier(verifier);
        Ok(match self.identity(names)? {
            Some(identity) => builder.with_client_cert_resolver(identity),
            None => builder.with_no_client_auth(),
        })
    }

    fn verifier(&self, names: &SettingNames) -> Result<Verifier, Error> {
        if self.skips_verification {
            return Ok(Verifier::trusting_all());
        }

        if let Some(path) = non_empty(self.tls_ca.as_deref()) {
            let file = PemFile::read(names.tls_ca, path).map_err(Error::Usage)?;
            return Verifier::with_named(file.certificates().map_err(Error::Usage)?)
                .ok_or_else(|| Error::Usage(file.error("its certificates are corrupt")));
        }

        // Unreadable certificates of the machine are skipped. If one of them is needed, the
        // connection reports it.
        Verifier::with_system_roots(rustls_native_certs::load_native_certs().certs).ok_or_else(|| {
            Error::Usage(format!("this machine has no CA certificates; name a file with {} FILE", names.tls_ca))
        })
    }

    /// Loads the client certificate with its key.
    fn identity(&self, names: &SettingNames) -> Result<Option<Arc<SingleCertAndKey>>, Error> {
        let also_needs = |given: &str, missing: &str| Error::Usage(format!("{given} also needs {missing}"));
        let key_path = non_empty(self.tls_key.as_deref());
        let Some(cert_path) = non_empty(self.tls_cert.as_deref()) else {
            return if key_path.is_some() { Err(also_needs(names.tls_key, names.tls_cert)) } else { Ok(None) };
        };

        let cert_file = PemFile::read(names.tls_cert, cert_path).map_err(Error::Usage)?;
        let chain = cert_file.certificates().map_err(Error::Usage)?;
        let key = match key_path {
            Some(path) => {
                PemFile::read(names.tls_key, path).and_then(|file| file.private_key()).map_err(Error::Usage)?
            }
            None => cert_file.private_key().map_err(|_| also_needs(names.tls_cert, names.tls_key))?,
        };

        let identity =
            tailwater_net::tls::identity(chain, key).map_err(|reason| Error::Usage(cert_file.error(reason)))?;
        Ok(Some(identity))
    }
}

fn non_empty(path: Option<&Path>) -> Option<&Path> {
    path.filter(|path| !path.as_os_str().is_empty())
}

/// Returns a configuration that trusts nobody, for clients that speak only plain HTTP.
pub(crate) fn unused_config() -> ClientConfig {
    static CONFIG: LazyLock<ClientConfig> =
        LazyLock::new(|| config_builder().with_root_certificates(RootCertStore::empty()).with_no_client_auth());
    CONFIG.clone()
}

/// TLS settings for one host.
#[derive(Clone)]
pub(crate) struct Tls {
    pub(crate) config: Arc<ClientConfig>,
    name: ServerName<'static>,
    /// The user has chosen `name`, so it may differ from the host of the URL.
    pub(crate) has_other_name: bool,
}

impl Tls {
    /// Performs the TLS handshake.
    pub(crate) async fn connect(&self, tcp: TcpStream) -> io::Result<TlsStream<TcpStream>> {
        TlsConnector::from(Arc::clone(&self.config)).connect(self.name.clone(), tcp).await
    }
}

impl fmt::Debug for Tls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Tls").field("name", &self.name).finish_non_exhaustive()
    }
}

/// The reason why a TLS handshake failed.
#[derive(Debug, thiserror::Error)]
pub enum HandshakeError {
    /// The server's certificate is refused. The text says why, and what to do.
    #[error("{0}")]
    Certificate(String),
    /// The answer is not TLS.
    #[error("the server did not respond with TLS; try http:// in --addr")]
    NotTls,
    /// The server has sent the alert `handshake_failure`, which has several causes.
    #[error(
        "the server ends the TLS handshake: it needs a client certificate (--tls-cert), or its key is none of RSA, \
         P-256, P-384 and Ed25519"
    )]
    RefusedByServer,
    /// Any other error of the protocol.
    #[error("TLS: {0}")]
    Other(String),
}

impl HandshakeError {
    /// Looks for an error of TLS among the causes of `error`. `None` if the network has failed.
    pub(crate) fn find(error: &(dyn StdError + 'static)) -> Option<Self> {
        let error = causes(error).find_map(|cause| cause.downcast_ref::<rustls::Error>())?;

        Some(match error {
            rustls::Error::InvalidCertificate(CertificateError::Other(reason)) => Self::Certificate(reason.to_string()),
            rustls::Error::InvalidMessage(_) => Self::NotTls,
            rustls::Error::AlertReceived(AlertDescription::HandshakeFailure) => Self::RefusedByServer,
            other => Self::Other(other.to_string()),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{ClientError, EndpointOptions, HttpClient, socket};

    /// Writes a self-signed certificate for `localhost` and its key, and returns their paths.
    fn write_identity(folder: &Path) -> (PathBuf, PathBuf) {
        let key = rcgen::KeyPair::generate().unwrap();
        let certificate = rcgen::CertificateParams::new(["localhost".to_owned()]).unwrap().self_signed(&key).unwrap();

        let cert_path = folder.join("cert.pem");
        let key_path = folder.join("key.pem");
        std::fs::write(&cert_path, certificate.pem()).unwrap();
        std::fs::write(&key_path, key.serialize_pem()).unwrap();
        (cert_path, key_path)
    }

    #[test]
    fn unusable_tls_file_is_named_in_error() {
        let check = |options: &TlsOptions, host| {
            options.for_host(host, &SettingNames::default()).map_err(|error| error.to_string())
        };
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("cert.pem");
        let options = TlsOptions { tls_ca: Some(file.clone()), ..TlsOptions::default() };
        let text = check(&options, "localhost").unwrap_err();
        assert!(text.starts_with(&format!("--tls-ca {}", file.display())), "{text}");

        std::fs::write(&file, "nothing").unwrap();
        assert!(check(&options, "localhost").unwrap_err().ends_with("the file contains no certificate"));

        let (cert, key) = write_identity(folder.path());
        assert!(check(&options, "localhost").is_ok());
        assert!(check(&options, "[::1]").is_ok());
        assert!(check(&options, "not a name").is_err());

        let without_key = TlsOptions { tls_cert: Some(cert), ..options };
        assert!(check(&without_key, "localhost").unwrap_err().contains("also needs --tls-key"));

        let with_key = TlsOptions { tls_key: Some(key), ..without_key };
        assert!(check(&with_key, "localhost").is_ok());
    }

    #[tokio::test]
    async fn tls_connects_only_to_trusted_servers() {
        let folder = tempfile::tempdir().unwrap();
        let (cert, key) = write_identity(folder.path());
        let mut config = tailwater_config::Config::default();
        config.server.http_listen_port = 0;
        config.server.http_tls.cert_file = cert.clone();
        config.server.http_tls.key_file = key;
        config.ingester.wal.enabled = false;
        let server = tailwater_server::Server::start(config).await.unwrap();
        let port = server.addrs().http.port();
        tokio::spawn(server.run_until(std::future::pending()));

        let endpoint = |host: &str, server_name: Option<&str>| {
            let server_name = server_name.map(str::to_owned);
            let tls = TlsOptions { tls_ca: Some(cert.clone()), server_name, ..TlsOptions::default() };
            let addr = Some(format!("https://{host}:{port}"));
            Arc::new(EndpointOptions { addr, tls, ..EndpointOptions::default() }.endpoint().unwrap())
        };

        for trusted in [endpoint("localhost", None), endpoint("127.0.0.1", Some("localhost"))] {
            let mut http = HttpClient::new(Arc::clone(&trusted));
            assert_eq!(&http.get("/ready", &[]).await.unwrap()[..], b"ready\n");

            let target = trusted.target("/loki/api/v1/tail", &[("query", "{a=\"b\"}")]);
            let socket = socket::open(&trusted, &target, 1024).await;
            assert!(socket.is_ok(), "{:?}", socket.err());
        }

        // The certificate is valid for this one name, and not for the address.
        for untrusted in [endpoint("127.0.0.1", None), endpoint("localhost", Some("logs.test"))] {
            let error = HttpClient::new(untrusted).get("/ready", &[]).await.unwrap_err();
            assert!(matches!(error, ClientError::Tls { reason: HandshakeError::Certificate(_), .. }), "{error}");
        }
    }
}
