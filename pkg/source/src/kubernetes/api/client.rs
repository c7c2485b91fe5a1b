//! The HTTP client for the settings of a kubeconfig.
//!
//! It is made of the layers of the crate `kube`, whose own client refuses files that kubectl takes:
//! tokens with a newline, client certificates of version 1, and a server's own certificate as the
//! authority. Named certificates are judged as in docs/adr/0027-certificates.md.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use hyper::header::{AUTHORIZATION, HeaderValue};
use hyper::{Method, Request, Response, Uri};
use hyper_rustls::{FixedServerNameResolver, HttpsConnector, HttpsConnectorBuilder, MaybeHttpsStream};
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::client::legacy::connect::proxy::Tunnel;
use hyper_util::client::proxy::matcher::Matcher;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use k8s_openapi::jiff::Timestamp;
use kube::client::{Body, ConfigExt as _};
use kube::config::AuthInfo;
use kube::{Client, Config};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::sign::SingleCertAndKey;
use rustls::{CertificateError, ClientConfig};
use secrecy::ExposeSecret as _;
use tailwater_net::tls::{self, Advice, Verifier};
use tokio::net::TcpStream;
use tower::util::BoxCloneSyncService;
use tower::{BoxError, ServiceBuilder, ServiceExt as _};
use x509_cert::der::Decode as _;

use crate::text_file::read_text;

const ADVICE: Advice = Advice { ca_file: "certificate-authority", address: "server or tls-server-name" };

/// Most attempts of a request whose connection ends before the response.
const MAX_ATTEMPTS: usize = 4;

/// Opens connections to the API server, directly or through a proxy.
type Transport = BoxCloneSyncService<Uri, MaybeHttpsStream<TokioIo<TcpStream>>, BoxError>;

/// Makes a client. It blocks while a login program runs.
pub(super) fn build(mut config: Config) -> Result<Client, BoxError> {
    let _already_installed = Arc::unwrap_or_clone(tailwater_net::tls::provider()).install_default();

    let mut token = Token::take(&mut config.auth_info)?;
    let identity = take_identity(&mut config.auth_info)?;
    let login = config.auth_layer()?;
    if login.is_some() {
        // The program has no certificate, so the settings of TLS need not run it again.
        config.auth_info.exec = None;
        config.auth_info.auth_provider = None;
    }

    let mut tls = config.rustls_client_config()?;
    let valid_until = certificate_expiry(&tls);
    if let Some(identity) = identity
        && !tls.client_auth_cert_resolver.has_certs()
    {
        tls.client_auth_cert_resolver = identity;
    }
    if let Some(verifier) = named_verifier(&config) {
        tls.dangerous().set_certificate_verifier(Arc::new(verifier));
    }

    let connector = with_tls(&config, &tls, transport(&config, &tls)?)?;
    let http = hyper_util::client::legacy::Builder::new(TokioExecutor::new())
        .pool_timer(TokioTimer::new())
        .build::<_, Body>(connector);

    let service = ServiceBuilder::new()
        .map_request(move |mut request: Request<Body>| {
            if let Some(token) = &mut token {
                request.headers_mut().insert(AUTHORIZATION, token.current());
            }
            request
        })
        .layer(config.base_uri_layer())
        .option_layer(login)
        .layer(config.extra_headers_layer()?)
        .map_err(BoxError::from)
        .service(http);
    Ok(Client::new(service, config.default_namespace).with_valid_until(valid_until))
}

/// Sends a request. A `GET` is repeated if its connection ends without a response, because a server
/// may close an idle connection just as it is used again. Other requests may have had an effect.
pub(super) async fn send(client: &Client, request: Request<Vec<u8>>) -> Result<Response<Body>, kube::Error> {
    let mut attempts_left = if request.method() == Method::GET { MAX_ATTEMPTS } else { 1 };
    loop {
        attempts_left -= 1;
        let attempt = request.clone().map(|body| if body.is_empty() { Body::empty() } else { body.into() });
        match client.send(attempt).await {
            Err(error) if attempts_left > 0 && is_lost_connection(&error) => {}
            result => return result,
        }
    }
}

fn is_lost_connection(error: &(dyn std::error::Error + 'static)) -> bool {
    let kind = error.downcast_ref().map(std::io::Error::kind);
    matches!(kind, Some(ErrorKind::ConnectionReset | ErrorKind::BrokenPipe | ErrorKind::UnexpectedEof))
        || error.downcast_ref().is_some_and(hyper::Error::is_incomplete_message)
        || error.source().is_some_and(is_lost_connection)
}

/// The innermost cause of a failed request. rustls would print a refusal as a debug value.
pub(super) fn describe(error: &(dyn std::error::Error + 'static)) -> String {
    if let Some(rustls::Error::InvalidCertificate(CertificateError::Other(reason))) = error.downcast_ref() {
        return reason.to_string();
    }

    // An I/O error does not list its payload as its source.
    match error.downcast_ref().and_then(std::io::Error::get_ref) {
        Some(payload) => describe(payload),
        None => error.source().map_or_else(|| error.to_string(), describe),
    }
}

/// The `token` or `tokenFile` of a user.
#[derive(Clone)]
struct Token {
    header: HeaderValue,
    file: Option<PathBuf>,
}

impl Token {
    /// Removes the token from the settings, unless another means of login precedes it.
    fn take(user: &mut AuthInfo) -> Result<Option<Self>, String> {
        if user.auth_provider.is_some() || (user.username.is_some() && user.password.is_some()) {
            return Ok(None);
        }

        let token = match (user.token.take(), user.token_file.take()) {
            (Some(text), _) => Self { header: bearer(text.expose_secret(), "token")?, file: None },
            (None, Some(file)) => Self { header: read_token(file.as_ref())?, file: Some(file.into()) },
            (None, None) => return Ok(None),
        };
        user.exec = None;
        Ok(Some(token))
    }

    /// The kubelet renews the file of a pod. If it cannot be read, the last token stays in use.
    fn current(&mut self) -> HeaderValue {
        if let Some(file) = self.file.as_deref().filter(|file| file.is_file())
            && let Ok(header) = read_token(file)
        {
            self.header = header;
        }
        self.header.clone()
    }
}

fn read_token(file: &Path) -> Result<HeaderValue, String> {
    let text = read_text(file).map_err(|error| format!("tokenFile {error}"))?;
    let setting = format!("tokenFile {}", file.display());
    if text.trim().is_empty() {
        return Err(format!("{setting} is empty"));
    }
    bearer(&text, &setting)
}

fn bearer(token: &str, setting: &str) -> Result<HeaderValue, String> {
    let header = HeaderValue::from_bytes(format!("Bearer {}", token.trim()).as_bytes());
    let mut header = header.map_err(|_| format!("{setting} must hold one line without control characters"))?;
    header.set_sensitive(true);
    Ok(header)
}

/// Removes the client certificate and its key from the settings.
fn take_identity(user: &mut AuthInfo) -> Result<Option<Arc<SingleCertAndKey>>, String> {
    let chain = user.client_certificate_data.take();
    let chain = read_pem("client-certificate", chain.as_deref(), user.client_certificate.take())?;
    let key = user.client_key_data.take();
    let key = read_pem("client-key", key.as_ref().map(|key| key.expose_secret()), user.client_key.take())?;

    match (chain, key) {
        (None, None) => Ok(None),
        (Some(chain), Some(key)) => {
            let chain = CertificateDer::pem_slice_iter(&chain).collect::<Result<_, _>>();
            let chain = chain.map_err(|error| format!("client-certificate: {error}"))?;
            let key = PrivateKeyDer::from_pem_slice(&key);
            let key = key.map_err(|error| format!("client-key has no unencrypted private key: {error}"))?;
            tls::identity(chain, key).map(Some).map_err(|error| format!("client-certificate: {error}"))
        }
        _ => Err("client-certificate and client-key are only valid together".to_owned()),
    }
}

/// The content of `SETTING-data`, or else that of the file `SETTING`.
fn read_pem(setting: &str, data: Option<&str>, file: Option<String>) -> Result<Option<Vec<u8>>, String> {
    if let Some(data) = data {
        let decoded = BASE64_STANDARD.decode(data.split_whitespace().collect::<String>());
        return decoded.map(Some).map_err(|_| format!("{setting}-data is not in base64"));
    }

    let text = file.map(|file| read_text(file.as_ref())).transpose();
    Ok(text.map_err(|error| format!("{setting} {error}"))?.map(String::into_bytes))
}

/// The end of the certificate that a login program has issued.
fn certificate_expiry(tls: &ClientConfig) -> Option<Timestamp> {
    let identity = tls.client_auth_cert_resolver.resolve(&[], &[])?;
    let certificate = x509_cert::Certificate::from_der(identity.cert.first()?).ok()?;
    Timestamp::UNIX_EPOCH.checked_add(certificate.tbs_certificate().validity().not_after.to_unix_duration()).ok()
}

/// The judge for `certificate-authority`. In a pod, `kube` keeps its own, which follows the file.
fn named_verifier(config: &Config) -> Option<Verifier> {
    if config.accept_invalid_certs || config.root_cert_file.is_some() {
        return None;
    }

    let certificates = config.root_cert.iter().flatten().cloned().map(CertificateDer::from).collect();
    Some(Verifier::with_named(certificates)?.without_common_name().with_advice(ADVICE))
}

fn with_tls<C>(config: &Config, tls: &ClientConfig, connector: C) -> Result<HttpsConnector<C>, String> {
    let mut builder = HttpsConnectorBuilder::new().with_tls_config(tls.clone()).https_or_http();
    if let Some(name) = &config.tls_server_name {
        let name = ServerName::try_from(name.clone()).map_err(|_| format!("tls-server-name {name:?} is no host"))?;
        builder = builder.with_server_name_resolver(FixedServerNameResolver::new(name));
    }
    Ok(builder.enable_http1().wrap_connector(connector))
}

fn transport(config: &Config, tls: &ClientConfig) -> Result<Transport, String> {
    let mut tcp = HttpConnector::new();
    tcp.enforce_http(false);
    tcp.set_connect_timeout(config.connect_timeout);

    let Some(url) = &config.proxy_url else {
        return Ok(Transport::new(tcp.map_response(MaybeHttpsStream::Http).map_err(BoxError::from)));
    };
    if !matches!(url.scheme_str(), Some("http" | "https")) {
        return Err("proxy-url or HTTPS_PROXY must begin with http:// or https://".to_owned());
    }

    let mut tunnel = Tunnel::new(url.clone(), with_tls(config, tls, tcp)?);
    let proxy = Matcher::builder().all(url.to_string()).build_lossy().intercept(&config.cluster_url);
    if let Some(credentials) = proxy.as_ref().and_then(|proxy| proxy.basic_auth()) {
        tunnel = tunnel.with_auth(credentials.clone());
    }
    Ok(Transport::new(tunnel.map_err(BoxError::from)))
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};

    use super::*;

    /// Returns the client of a server that closes its first connections in place of a response.
    async fn client_of_closing_server(closed: usize) -> Client {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        tokio::spawn(async move {
            for number in 0..=closed {
                let mut lines = BufReader::new(listener.accept().await.unwrap().0).lines();
                while lines.next_line().await.unwrap().is_some_and(|line| !line.is_empty()) {}
                if number == closed {
                    lines.get_mut().write_all(b"HTTP/1.1 204 No Content\r\n\r\n").await.unwrap();
                }
            }
        });
        build(Config::new(url.parse().unwrap())).unwrap()
    }

    #[tokio::test]
    async fn only_reads_are_repeated_after_a_lost_connection() {
        for (method, closed, is_answered) in [("GET", 2, true), ("GET", MAX_ATTEMPTS, false), ("POST", 1, false)] {
            let client = client_of_closing_server(closed).await;
            let request = Request::builder().method(method).uri("/").body(Vec::new()).unwrap();

            assert_eq!(send(&client, request).await.is_ok(), is_answered, "{method} {closed}");
        }
    }

    #[test]
    fn token_file_is_trimmed_and_followed() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("token");
        std::fs::write(&file, "\u{feff}first\r\n").unwrap();
        let mut user = AuthInfo { token_file: Some(file.display().to_string()), ..AuthInfo::default() };

        let mut token = Token::take(&mut user).unwrap().unwrap();
        assert_eq!(token.current(), "Bearer first");

        std::fs::write(&file, "second\n").unwrap();
        assert_eq!(token.current(), "Bearer second");

        std::fs::write(&file, "").unwrap();
        assert_eq!(token.current(), "Bearer second");

        std::fs::remove_file(&file).unwrap();
        assert_eq!(token.current(), "Bearer second");
    }

    #[test]
    fn token_of_two_lines_is_refused_unprinted() {
        let mut user = AuthInfo { token: Some("first\nsecond".into()), ..AuthInfo::default() };

        assert_eq!(Token::take(&mut user).err().unwrap(), "token must hold one line without control characters");
    }
}
