//! One HTTP request to a destination.
//!
//! Invariants:
//! * No redirect is followed, because it would take credentials and lines to another server.
//! * No text of a [`Failure`] has credentials, or any part of a receiver's address.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use http::header::{AUTHORIZATION, HOST, PROXY_AUTHORIZATION, RETRY_AFTER};
use http::{HeaderMap, HeaderName, HeaderValue, StatusCode, Uri};
use percent_encoding::percent_decode_str;
use tailwater_client::{ClientError, EndpointOptions, HttpClient, HttpResponse, SettingNames, TlsOptions};
use tailwater_golang::template::Datum;
use tailwater_model::TenantId;
use tailwater_model::format::format_duration;
use tailwater_private::Secret;
use tailwater_private::url::{HIDDEN, is_loopback};
use tailwater_text::escape;

use crate::settings::{Credentials, SecretSource, Tls, WebhookTemplate};

const MAX_RESPONSE_BYTES: usize = 1 << 20;
const MAX_QUOTED_CHARS: usize = 300;
const MAX_RETRY_AFTER: Duration = Duration::from_secs(3600);
/// Shorter parts of credentials are too common in ordinary text to be hidden there.
const MIN_HIDDEN_BYTES: usize = 4;
const SETTING_NAMES: SettingNames =
    SettingNames { addr: "the address", tls_ca: "the CA file", tls_cert: "the certificate", tls_key: "the key" };

pub(crate) struct Request {
    pub(crate) url: SecretSource,
    /// A path that follows the one of the address.
    pub(crate) path: &'static str,
    /// Receivers have secret addresses, and use the proxy of the environment.
    pub(crate) is_receiver: bool,
    pub(crate) credentials: Credentials,
    pub(crate) tls: Tls,
    pub(crate) proxy_url: Secret,
    /// Later headers replace earlier ones of the same name.
    pub(crate) headers: Vec<(String, Secret)>,
    pub(crate) body: Bytes,
    /// Adds headers and may replace the body when the request is sent. It has its input beside it.
    pub(crate) template: Option<(Arc<WebhookTemplate>, Datum)>,
    pub(crate) timeout: Duration,
}

/// The reason why a request has not succeeded.
#[derive(Debug, Default)]
pub(crate) struct Failure {
    /// `None` if there is no answer.
    pub(crate) status: Option<StatusCode>,
    pub(crate) text: String,
    /// The beginning of the answer. It may quote labels, so only the server's log shows it.
    pub(crate) answer: String,
    pub(crate) retry_after: Option<Duration>,
}

impl Failure {
    /// Returns true if the content is at fault, so that no retry can succeed.
    pub(crate) fn is_about_content(&self) -> bool {
        self.status.is_some_and(|status| matches!(status.as_u16(), 400 | 413 | 422))
    }
}

impl From<String> for Failure {
    fn from(text: String) -> Self {
        Self { text, ..Self::default() }
    }
}

/// A client, with the settings that it was made for.
pub(crate) struct Connection {
    origin: String,
    tls: Tls,
    proxy_url: Secret,
    client: HttpClient,
}

/// The parts of an address.
pub(crate) struct Url {
    pub(crate) scheme: String,
    /// `user:password`, with its escapes.
    pub(crate) user: Option<String>,
    pub(crate) host: String,
    /// The host with its port, if it has one.
    pub(crate) authority: String,
    pub(crate) path: String,
    /// The query with its `?`, or nothing.
    pub(crate) query: String,
}

impl Url {
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let uri: Uri = text.trim().parse().ok()?;
        let scheme = uri.scheme_str().filter(|scheme| matches!(*scheme, "http" | "https"))?;
        let authority = uri.authority()?;
        let credentials = authority.as_str().rsplit_once('@');
        let server = credentials.map_or(authority.as_str(), |(_, rest)| rest);

        // A password with an unescaped slash looks like a port and a path, which would be shown.
        if server != authority.host() && authority.port_u16().is_none() {
            return None;
        }

        Some(Self {
            scheme: scheme.to_owned(),
            user: credentials.map(|(user, _)| user.to_owned()),
            host: authority.host().to_owned(),
            authority: server.to_owned(),
            path: uri.path().to_owned(),
            query: uri.query().map(|query| format!("?{query}")).unwrap_or_default(),
        })
    }

    pub(crate) fn origin(&self) -> String {
        format!("{}://{}", self.scheme, self.authority)
    }

    fn authorization(&self) -> Option<String> {
        let user = self.user.as_deref()?;
        let colon = if user.contains(':') { "" } else { ":" };
        Some(basic(&Vec::from_iter(percent_decode_str(&format!("{user}{colon}")))))
    }
}

/// A request whose secrets are read.
struct Prepared {
    url: Url,
    /// The server that gets the connection.
    origin: String,
    target: String,
    headers: HeaderMap,
    /// Texts that no message may have.
    secrets: Vec<String>,
}

impl Request {
    pub(crate) fn new(url: SecretSource, content_type: &str, body: Vec<u8>, timeout: Duration) -> Self {
        let request = Self {
            url,
            path: "",
            is_receiver: false,
            credentials: Credentials::OfUrl,
            tls: Tls::default(),
            proxy_url: Secret::default(),
            headers: Vec::new(),
            body: body.into(),
            template: None,
            timeout,
        };
        request.with_header("content-type", content_type)
    }

    pub(crate) fn with_header(mut self, name: &str, value: &str) -> Self {
        self.headers.push((name.to_owned(), Secret::new(value.to_owned())));
        self
    }

    pub(crate) fn with_tenant(self, tenant: &TenantId) -> Self {
        self.with_header("x-scope-orgid", tenant.as_str())
    }

    /// Sends the request once. Only a connection that has worked is returned, so the files of TLS
    /// are read again after each failure.
    pub(crate) async fn send(self, known: Option<Connection>) -> Result<Connection, Failure> {
        let timeout = self.timeout;
        match tokio::time::timeout(timeout, Box::pin(self.exchange(known))).await {
            Ok(result) => result,
            Err(_) => Err(format!("no response within {}", format_duration(timeout)).into()),
        }
    }

    async fn exchange(mut self, known: Option<Connection>) -> Result<Connection, Failure> {
        let mut secrets = Vec::new();
        if let Some((template, message)) = &self.template {
            let rendered = template.fill(message).await?;
            secrets = rendered.secrets;
            self.headers.extend(rendered.headers);
            self.body = rendered.body.map_or(self.body, Bytes::from);
        }
        let mut prepared = self.prepare().await?;
        prepared.secrets.append(&mut secrets);

        let is_usable = |known: &Connection| {
            known.origin == prepared.origin && known.tls == self.tls && known.proxy_url == self.proxy_url
        };
        let mut connection = match known.filter(is_usable) {
            Some(connection) => connection,
            None => self.connect(&prepared).map_err(|error| prepared.quote(&error.to_string()))?,
        };

        let headers = std::mem::take(&mut prepared.headers);
        match connection.client.post_to(&prepared.target, headers, self.body.clone()).await {
            Ok(response) if response.status.is_success() => Ok(connection),
            Ok(response) => Err(self.refusal(&prepared, &response)),
            Err(error) => Err(prepared.quote(&describe(&error)).into()),
        }
    }

    async fn prepare(&self) -> Result<Prepared, String> {
        let url =
            Url::parse(&read_secret(&self.url).await?).ok_or("its address is not a URL with http:// or https://")?;
        let path = if self.path.is_empty() { &url.path } else { url.path.trim_end_matches('/') };
        let mut prepared = Prepared {
            origin: url.origin(),
            target: format!("{path}{}{}", self.path, url.query),
            headers: HeaderMap::new(),
            secrets: url.query.split(['?', '&', '=']).map(str::to_owned).collect(),
            url,
        };
        if self.is_receiver {
            prepared.secrets.extend([prepared.url.authority.clone(), prepared.url.host.clone()]);
            prepared.secrets.extend(prepared.url.path.split('/').map(str::to_owned));
        }

        prepared.headers.insert(HOST, header_value(&prepared.url.authority)?);
        let authorization = match &self.credentials {
            Credentials::OfUrl => prepared.url.authorization(),
            Credentials::Basic { user, password } => {
                Some(basic(format!("{user}:{}", read_secret(password).await?).as_bytes()))
            }
            Credentials::Token { scheme, token } => Some(format!("{scheme} {}", read_secret(token).await?)),
        };
        if let Some(authorization) = authorization {
            prepared.set_secret_header(AUTHORIZATION, &authorization)?;
        }
        for (name, value) in &self.headers {
            let name = HeaderName::try_from(name).map_err(|_| format!("{name:?} is not a header name"))?;
            prepared.set_secret_header(name, value.reveal())?;
        }

        // Proxies allow tunnels only for TLS, so a plain request goes to them with its whole URL.
        if !self.proxy_url.is_empty() && prepared.url.scheme == "http" {
            let proxy = Url::parse(self.proxy_url.reveal()).ok_or("proxy_url is not a URL with http:// or https://")?;
            prepared.target.insert_str(0, &prepared.origin);
            prepared.origin = proxy.origin();
            if let Some(authorization) = proxy.authorization() {
                prepared.set_secret_header(PROXY_AUTHORIZATION, &authorization)?;
            }
        }
        Ok(prepared)
    }

    fn connect(&self, prepared: &Prepared) -> Result<Connection, tailwater_client::Error> {
        let file = |path: &Path| Some(path.to_owned()).filter(|path| !path.as_os_str().is_empty());
        let tls = TlsOptions {
            tls_ca: file(&self.tls.ca_file),
            tls_cert: file(&self.tls.cert_file),
            tls_key: file(&self.tls.key_file),
            server_name: Some(self.tls.server_name.clone()).filter(|name| !name.is_empty()),
            skips_verification: self.tls.insecure_skip_verify,
        };
        let origin = prepared.origin.clone();
        let options =
            EndpointOptions { addr: Some(origin.clone()), tls, names: SETTING_NAMES, ..EndpointOptions::default() };
        let mut endpoint = options.endpoint()?;

        if prepared.url.scheme == "https" {
            if !self.proxy_url.is_empty() {
                endpoint.use_proxy_of(|name| (name == "HTTPS_PROXY").then(|| self.proxy_url.reveal().to_owned()))?;
            } else if self.is_receiver && !is_loopback(&prepared.url.host) {
                endpoint.use_proxy()?;
            }
        }

        let client = HttpClient::new(Arc::new(endpoint)).with_response_limit(MAX_RESPONSE_BYTES);
        Ok(Connection { origin, tls: self.tls.clone(), proxy_url: self.proxy_url.clone(), client })
    }

    fn refusal(&self, prepared: &Prepared, response: &HttpResponse) -> Failure {
        let status = response.status;
        let mut text = format!("it responds with {status}");
        let mut answer = response.text();

        if status.is_redirection() {
            text.push_str("; redirects are not followed, so configure the final address");
        }

        // Pages of errors quote the path. Slack answers with a word such as `channel_not_found`.
        if self.is_receiver {
            let is_word = answer.len() <= 64 && answer.bytes().all(|byte| byte.is_ascii_lowercase() || byte == b'_');
            if is_word && !prepared.target.contains(&answer) {
                text = format!("{text} ({answer})");
            }
            // The author of a template needs the reason, which APIs give as JSON.
            if self.template.is_none() || !answer.starts_with('{') {
                answer.clear();
            }
        }

        // Discord sends fractions.
        let seconds = response.headers.get(RETRY_AFTER).and_then(|value| value.to_str().ok()?.trim().parse().ok());
        let retry_after = seconds.and_then(|seconds: f64| Duration::try_from_secs_f64(seconds).ok());
        let retry_after = retry_after.map(|pause| pause.min(MAX_RETRY_AFTER));
        Failure { status: Some(status), text, answer: prepared.quote(&answer), retry_after }
    }
}

impl Prepared {
    fn set_secret_header(&mut self, name: HeaderName, text: &str) -> Result<(), String> {
        self.headers.insert(name, header_value(text)?);
        self.secrets.extend(text.rsplit(' ').next().map(str::to_owned));
        Ok(())
    }

    /// The beginning of a foreign text, on one line and without the secrets of this request.
    fn quote(&self, text: &str) -> String {
        let mut text = text.to_owned();
        for secret in self.secrets.iter().filter(|secret| secret.len() >= MIN_HIDDEN_BYTES) {
            text = text.replace(secret, HIDDEN);
        }
        escape::one_line(&String::from_iter(text.chars().take(MAX_QUOTED_CHARS)))
    }
}

/// Words an error without the address, and without advice about the flags of commands.
fn describe(error: &ClientError) -> String {
    match error {
        ClientError::Connect { reason, .. } => format!("cannot connect: {reason}"),
        ClientError::Tls { reason, .. } => format!("cannot connect: {reason}"),
        ClientError::Transport { reason, .. } => format!("the connection failed: {reason}"),
        ClientError::TooLarge | ClientError::Refused { .. } | ClientError::InvalidResponse { .. } => {
            "its response is too large or cannot be read".to_owned()
        }
    }
}

fn header_value(text: &str) -> Result<HeaderValue, String> {
    HeaderValue::from_bytes(text.as_bytes())
        .map_err(|_| "a header or a token has a character that HTTP does not allow".to_owned())
}

fn basic(credentials: &[u8]) -> String {
    format!("Basic {}", BASE64_STANDARD.encode(credentials))
}

pub(crate) async fn read_secret(source: &SecretSource) -> Result<String, String> {
    let path = match source {
        SecretSource::Text(secret) => return Ok(secret.reveal().to_owned()),
        SecretSource::File(path) => path,
    };

    secret_in(path, tokio::fs::read_to_string(path).await)
}

/// Returns the secret in the result of reading a file.
pub(crate) fn secret_in(path: &Path, text: std::io::Result<String>) -> Result<String, String> {
    let text = text.map_err(|error| format!("cannot read {}: {error}", path.display()))?;
    match text.trim_start_matches('\u{feff}').trim() {
        "" => Err(format!("{} is empty", path.display())),
        secret => Ok(secret.to_owned()),
    }
}
