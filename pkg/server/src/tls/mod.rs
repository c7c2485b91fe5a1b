//! TLS for the listeners and for calls to other members. Certificates are read from PEM files and
//! reloaded when these change.
//!
//! Invariants:
//! * Files are checked every [`RELOAD_INTERVAL`] and on request of the operator. Open connections
//!   keep their certificates.
//! * Invalid files are logged and ignored: the previous certificates remain in use.

#[cfg(test)]
pub(crate) mod testing;
#[cfg(test)]
mod tests;

use std::fmt;
use std::fs::Metadata;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use parking_lot::{Mutex, RwLock};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::WebPkiClientVerifier;
use rustls::sign::SingleCertAndKey;
use rustls::{ClientConfig, RootCertStore, ServerConfig};
use tailwater_config::{ClientAuth, ClientTlsConfig, ServerTlsConfig};
use tailwater_net::tls::provider;

/// Interval at which the files are checked for changes.
const RELOAD_INTERVAL: Duration = Duration::from_secs(5);

/// ALPN protocol of HTTP.
pub(crate) const ALPN_HTTP1: &[u8] = b"http/1.1";

/// ALPN protocol of gRPC.
pub(crate) const ALPN_GRPC: &[u8] = b"h2";

/// An error in a certificate, key or name. The text starts with the file.
#[derive(Debug, thiserror::Error)]
#[error("{file}: {what}")]
pub(crate) struct CertificateError {
    file: String,
    what: String,
}

impl CertificateError {
    pub(crate) fn new(file: &Path, what: impl fmt::Display) -> Self {
        Self { file: file.display().to_string(), what: what.to_string() }
    }
}

/// Creates the configuration of a listener.
///
/// # Errors
/// A file cannot be read or is invalid, or the key does not belong to the certificate.
pub(crate) fn server_config(files: &ServerTlsConfig, protocol: &[u8]) -> Result<Arc<ServerConfig>, CertificateError> {
    let identity = identity(&files.cert_file, &files.key_file)?;
    let builder = ServerConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()
        .map_err(|error| CertificateError::new(&files.cert_file, error))?;

    let builder = match files.client_auth_type {
        ClientAuth::NoClientCert => builder.with_no_client_auth(),
        asked => {
            let roots = Arc::new(roots(&files.client_ca_file)?);
            let verifier = WebPkiClientVerifier::builder_with_provider(roots, provider());
            let verifier =
                if asked == ClientAuth::VerifyClientCertIfGiven { verifier.allow_unauthenticated() } else { verifier };
            let verifier = verifier.build().map_err(|error| CertificateError::new(&files.client_ca_file, error))?;
            builder.with_client_cert_verifier(verifier)
        }
    };

    let mut config = builder.with_cert_resolver(identity);
    config.alpn_protocols = vec![protocol.to_vec()];
    Ok(Arc::new(config))
}

/// Creates the configuration of calls to other members.
///
/// # Errors
/// Like [`server_config`].
pub(crate) fn client_config(files: &ClientTlsConfig, protocol: &[u8]) -> Result<Arc<ClientConfig>, CertificateError> {
    let builder = ClientConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()
        .map_err(|error| CertificateError::new(&files.ca_file, error))?
        .with_root_certificates(roots(&files.ca_file)?);
    let mut config = if files.cert_file.as_os_str().is_empty() {
        builder.with_no_client_auth()
    } else {
        builder.with_client_cert_resolver(identity(&files.cert_file, &files.key_file)?)
    };
    config.alpn_protocols = vec![protocol.to_vec()];
    Ok(Arc::new(config))
}

fn identity(cert: &Path, key: &Path) -> Result<Arc<SingleCertAndKey>, CertificateError> {
    let chain = certificates(cert)?;
    let key = PrivateKeyDer::from_pem_slice(&read(key)?).map_err(|error| CertificateError::new(key, error))?;
    tailwater_net::tls::identity(chain, key).map_err(|error| CertificateError::new(cert, error))
}

fn roots(file: &Path) -> Result<RootCertStore, CertificateError> {
    let mut roots = RootCertStore::empty();
    for certificate in certificates(file)? {
        roots.add(certificate).map_err(|error| CertificateError::new(file, error))?;
    }
    Ok(roots)
}

fn certificates(file: &Path) -> Result<Vec<CertificateDer<'static>>, CertificateError> {
    let text = read(file)?;
    let all: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&text).collect();
    let all = all.map_err(|error| CertificateError::new(file, error))?;
    if all.is_empty() { Err(CertificateError::new(file, "there is no certificate in it")) } else { Ok(all) }
}

fn read(file: &Path) -> Result<Vec<u8>, CertificateError> {
    std::fs::read(file).map_err(|error| CertificateError::new(file, error))
}

/// A value created from files, and created again when they change.
pub(crate) struct Reloadable<T> {
    what: &'static str,
    files: Vec<PathBuf>,
    make: Box<dyn Fn() -> Result<Arc<T>, CertificateError> + Send + Sync>,
    current: RwLock<Arc<T>>,
    /// Fingerprints of the files when they were loaded last. `None` for files that cannot be read.
    fingerprints: Mutex<Vec<Option<FileFingerprint>>>,
}

/// Modification time, length and inode.
type FileFingerprint = (SystemTime, u64, u64);

impl<T: Send + Sync + 'static> Reloadable<T> {
    /// Loads the files. `what` names their purpose in log messages.
    ///
    /// # Errors
    /// The files are invalid.
    fn new(
        what: &'static str,
        files: Vec<PathBuf>,
        make: impl Fn() -> Result<Arc<T>, CertificateError> + Send + Sync + 'static,
    ) -> Result<Arc<Self>, CertificateError> {
        let loaded = fingerprints(&files);
        let current = RwLock::new(make()?);
        Ok(Arc::new(Self { what, files, make: Box::new(make), current, fingerprints: Mutex::new(loaded) }))
    }

    /// The current value.
    pub(crate) fn current(&self) -> Arc<T> {
        Arc::clone(&self.current.read())
    }
}

trait Reload: Send + Sync {
    /// Loads the files again if they have changed, or always with `force`. Blocks.
    fn reload_files(&self, force: bool);
}

impl<T: Send + Sync + 'static> Reload for Reloadable<T> {
    fn reload_files(&self, force: bool) {
        let mut loaded = self.fingerprints.lock();
        let current = fingerprints(&self.files);
        if *loaded == current && !force {
            return;
        }

        *loaded = current;
        match (self.make)() {
            Ok(made) => {
                *self.current.write() = made;
                tracing::info!(of = self.what, "certificates were read again");
            }
            Err(error) => {
                tracing::error!(of = self.what, %error, "new certificates cannot be used; the old ones stay in force");
            }
        }
    }
}

fn fingerprints(files: &[PathBuf]) -> Vec<Option<FileFingerprint>> {
    let fingerprint = |meta: Metadata| Some((meta.modified().ok()?, meta.len(), meta.ino()));
    files.iter().map(|file| std::fs::metadata(file).ok().and_then(fingerprint)).collect()
}

/// The certificates of a listener. `None` if TLS is not configured.
///
/// # Errors
/// Like [`server_config`].
pub(crate) fn load_server(
    what: &'static str,
    files: &ServerTlsConfig,
    protocol: &'static [u8],
) -> Result<Option<Arc<Reloadable<ServerConfig>>>, CertificateError> {
    if !files.is_on() {
        return Ok(None);
    }
    let watched = named([&files.cert_file, &files.key_file, &files.client_ca_file]);
    let files = files.clone();
    Reloadable::new(what, watched, move || server_config(&files, protocol)).map(Some)
}

/// The certificates of calls to other members. `None` if TLS is not configured.
///
/// # Errors
/// Like [`client_config`].
pub(crate) fn load_client(
    what: &'static str,
    files: &ClientTlsConfig,
    protocol: &'static [u8],
) -> Result<Option<Arc<Reloadable<ClientConfig>>>, CertificateError> {
    if !files.is_on() {
        return Ok(None);
    }
    let watched = named([&files.ca_file, &files.cert_file, &files.key_file]);
    let files = files.clone();
    Reloadable::new(what, watched, move || client_config(&files, protocol)).map(Some)
}

fn named<const N: usize>(files: [&PathBuf; N]) -> Vec<PathBuf> {
    files.into_iter().filter(|file| !file.as_os_str().is_empty()).cloned().collect()
}

/// All certificates of a process. Cheap to clone.
#[derive(Clone, Default)]
pub struct Certificates(Arc<Mutex<Vec<Arc<dyn Reload>>>>);

impl Certificates {
    pub(crate) fn add<T: Send + Sync + 'static>(&self, reloadable: Option<&Arc<Reloadable<T>>>) {
        if let Some(reloadable) = reloadable {
            self.0.lock().push(Arc::clone(reloadable) as Arc<dyn Reload>);
        }
    }

    /// Loads all files again, even if they seem unchanged. The result is logged.
    pub async fn reload(&self) {
        self.reload_files(true).await;
    }

    async fn reload_files(&self, force: bool) {
        let all = self.0.lock().clone();
        let renewing = tokio::task::spawn_blocking(move || {
            for reloadable in all {
                reloadable.reload_files(force);
            }
        });
        if let Err(error) = renewing.await {
            tracing::error!(%error, "cannot check the certificates for changes");
        }
    }

    /// Checks the files at regular intervals until the future is dropped.
    pub(crate) async fn watch(&self) {
        if self.0.lock().is_empty() {
            return std::future::pending().await;
        }
        loop {
            tokio::time::sleep(RELOAD_INTERVAL).await;
            self.reload_files(false).await;
        }
    }
}

impl fmt::Debug for Certificates {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Certificates").finish_non_exhaustive()
    }
}
