//! Finds the engine as the `docker` command does, and connects to it.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::{ClientConfig, RootCertStore};
use serde_json::Value;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpStream, UnixStream};
use tokio_rustls::TlsConnector;

use crate::context::SourceError;

const STANDARD_SOCKET: &str = "/var/run/docker.sock";

pub(super) trait Connection: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> Connection for T {}

pub(super) fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}

pub(super) struct Address {
    pub(super) url: String,
    /// The folder with `ca.pem`, `cert.pem` and `key.pem`.
    certificates: Option<PathBuf>,
}

/// The first socket of rootless Docker, Docker Desktop or Podman that exists.
fn user_socket() -> Option<PathBuf> {
    let runtime = variable("XDG_RUNTIME_DIR").map(PathBuf::from);
    let home = std::env::home_dir();
    let places = [
        (&runtime, "docker.sock"),
        (&home, ".docker/run/docker.sock"),
        (&home, ".docker/desktop/docker.sock"),
        (&runtime, "podman/podman.sock"),
    ];
    places.iter().filter_map(|(folder, name)| Some(folder.as_ref()?.join(name))).find(|path| path.exists())
}

fn json_text(file: &Path, pointer: &str) -> Option<String> {
    let json: Value = serde_json::from_str(&crate::read_text(file).ok()?).ok()?;
    json.pointer(pointer)?.as_str().filter(|text| !text.is_empty()).map(str::to_owned)
}

impl Address {
    pub(super) fn find(flag: Option<&str>) -> Result<Self, SourceError> {
        let config = variable("DOCKER_CONFIG").map(PathBuf::from);
        let config = config.unwrap_or_else(|| std::env::home_dir().unwrap_or_default().join(".docker"));
        if let Some(url) = flag.map(str::to_owned).or_else(|| variable("DOCKER_HOST")) {
            let has_tls = variable("DOCKER_TLS_VERIFY").is_some() || url.starts_with("https://");
            let certificates = has_tls.then(|| variable("DOCKER_CERT_PATH").map_or(config, PathBuf::from));
            return Ok(Self { url, certificates });
        }

        let context = variable("DOCKER_CONTEXT").or_else(|| json_text(&config.join("config.json"), "/currentContext"));
        if let Some(name) = context.filter(|name| name != "default") {
            let digest = ring::digest::digest(&ring::digest::SHA256, name.as_bytes());
            let hash = digest.as_ref().iter().map(|byte| format!("{byte:02x}")).collect::<Vec<_>>().concat();
            let description = config.join(format!("contexts/meta/{hash}/meta.json"));
            let Some(url) = json_text(&description, "/Endpoints/docker/Host") else {
                let text = format!("the Docker context {name:?} does not exist; \"docker context ls\" lists them");
                return Err(SourceError::permanent(text));
            };

            let certificates = Some(config.join(format!("contexts/tls/{hash}/docker"))).filter(|path| path.exists());
            return Ok(Self { url, certificates });
        }

        let existing = |path: &str| Some(PathBuf::from(path)).filter(|path| path.exists());
        let socket = existing(STANDARD_SOCKET).or_else(user_socket).or_else(|| existing("/run/podman/podman.sock"));
        Ok(Self { url: format!("unix://{}", socket.unwrap_or(STANDARD_SOCKET.into()).display()), certificates: None })
    }

    pub(super) async fn connect(&self) -> Result<Box<dyn Connection>, SourceError> {
        let url = self.shown_url();
        let failed = |error| self.failure(&error);
        let authority = match self.url.split_once("://") {
            Some(("unix", path)) => return Ok(Box::new(UnixStream::connect(path).await.map_err(failed)?)),
            Some(("tcp" | "http" | "https", authority)) => authority.trim_end_matches('/'),
            Some(("ssh", host)) => {
                return Err(SourceError::permanent(format!(
                    "{url} is not supported. Forward the socket with ssh -L /tmp/docker.sock:{STANDARD_SOCKET} {host}, \
                     then set DOCKER_HOST=unix:///tmp/docker.sock"
                )));
            }
            _ => {
                return Err(SourceError::permanent(format!(
                    "{url} is not supported; write unix:///PATH or tcp://HOST:PORT"
                )));
            }
        };

        let with_port = authority.rsplit_once(':').and_then(|(host, port)| Some((host, port.parse().ok()?)));
        let (host, port) = with_port.unwrap_or((authority, if self.certificates.is_some() { 2376 } else { 2375 }));
        let host = host.trim_matches(['[', ']']);
        let tcp = TcpStream::connect((host, port)).await.map_err(failed)?;
        let Some(folder) = &self.certificates else { return Ok(Box::new(tcp)) };
        let name =
            ServerName::try_from(host.to_owned()).map_err(|error| SourceError::permanent(format!("{url}: {error}")))?;
        Ok(Box::new(tls_connector(folder)?.connect(name, tcp).await.map_err(failed)?))
    }

    /// The URL for messages.
    pub(super) fn shown_url(&self) -> String {
        tailwater_private::url::hide_secrets(&self.url)
    }

    fn failure(&self, error: &io::Error) -> SourceError {
        let url = self.shown_url();
        match error.kind() {
            io::ErrorKind::NotFound => SourceError::temporary(format!(
                "no Docker engine at {url}: is it installed and running? DOCKER_HOST or \"docker context use\" name another."
            )),
            io::ErrorKind::ConnectionRefused => {
                SourceError::temporary(format!("the Docker engine at {url} is not running."))
            }
            io::ErrorKind::PermissionDenied => {
                let path = url.trim_start_matches("unix://");
                let rootless = user_socket().filter(|other| other != Path::new(path)).map(|other| {
                    format!(" Also, a rootless engine is at {0}: DOCKER_HOST=unix://{0}", other.display())
                });
                SourceError::permanent(format!(
                    "no permission for {path}. Join its group: sudo usermod -aG docker $USER, then log in again. \
                     (Members of it are root in effect.){}",
                    rootless.unwrap_or_default()
                ))
            }
            _ => SourceError::temporary(format!("cannot connect to the Docker engine at {url}: {error}")),
        }
    }
}

fn tls_connector(folder: &Path) -> Result<TlsConnector, SourceError> {
    let invalid = |name: &str, error: &dyn std::fmt::Display| {
        SourceError::permanent(format!("{}: {error}", folder.join(name).display()))
    };
    let read =
        |name: &str| crate::read_text(&folder.join(name)).map_err(|error| SourceError::permanent(error.to_string()));
    let certificates = |name: &str| {
        CertificateDer::pem_slice_iter(read(name)?.as_bytes())
            .collect::<Result<Vec<_>, _>>()
            .map_err(|e| invalid(name, &e))
    };

    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(certificates("ca.pem")?);
    let builder = ClientConfig::builder_with_provider(tailwater_net::tls::provider())
        .with_safe_default_protocol_versions()
        .map_err(|error| SourceError::permanent(format!("TLS: {error}")))?
        .with_root_certificates(roots);

    if !folder.join("cert.pem").exists() {
        return Ok(Arc::new(builder.with_no_client_auth()).into());
    }

    let key = PrivateKeyDer::from_pem_slice(read("key.pem")?.as_bytes()).map_err(|error| invalid("key.pem", &error))?;
    let config = builder.with_client_auth_cert(certificates("cert.pem")?, key).map_err(|e| invalid("cert.pem", &e))?;
    Ok(Arc::new(config).into())
}
