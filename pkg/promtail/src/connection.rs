//! The HTTP connection of a client of a Promtail file, with its credentials.

use std::sync::Arc;
use std::time::{Duration, Instant};

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use hyper::StatusCode;
use hyper::header::{AUTHORIZATION, CONTENT_TYPE, HOST, HeaderMap, HeaderName, HeaderValue, PROXY_AUTHORIZATION};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use tailwater_client::push::sender::PROTOBUF_CONTENT_TYPE;
use tailwater_client::push::{PushError, PushErrorKind};
use tailwater_client::{Endpoint, EndpointOptions, HttpClient, HttpResponse, SettingNames, TlsOptions};
use tailwater_wire::push::{BACKFILL_HEADER, PushMode};

use crate::{Authorization, Client, OAuth2, Tls};

/// A token is renewed this long before its end.
const TOKEN_MARGIN: Duration = Duration::from_secs(10);
const DEFAULT_TOKEN_LIFE: Duration = Duration::from_secs(3600);
const MAX_TOKEN_LIFE: Duration = Duration::from_secs(24 * 3600);
const FORM_CONTENT_TYPE: &str = "application/x-www-form-urlencoded";
const ESCAPED_IN_FORM: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.');
/// The keys of the file that errors name in place of flags.
const SETTING_NAMES: SettingNames =
    SettingNames { addr: "url", tls_ca: "ca_file", tls_cert: "cert_file", tls_key: "key_file" };

fn header(text: &str) -> Result<HeaderValue, String> {
    HeaderValue::from_bytes(text.as_bytes()).map_err(|_| "a header has a character that HTTP does not allow".to_owned())
}

fn basic(credentials: &[u8]) -> String {
    format!("Basic {}", BASE64_STANDARD.encode(credentials))
}

struct Url<'a> {
    scheme: &'a str,
    /// The host with its port.
    host: &'a str,
    /// The user and the password, as the value of a header.
    credentials: Option<HeaderValue>,
    /// The path with the query.
    target: &'a str,
}

impl<'a> Url<'a> {
    /// Splits a URL, whose host need not be a valid name.
    fn parse(url: &'a str) -> Result<Self, String> {
        let (scheme, rest) = url.split_once("://").ok_or("a URL must begin with http:// or https://")?;
        let (authority, target) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
        let target = if target.is_empty() { "/" } else { target };

        let Some((user, host)) = authority.rsplit_once('@') else {
            return Ok(Self { scheme, host: authority, credentials: None, target });
        };
        let credentials = header(&basic(&Vec::from_iter(percent_decode_str(user))))?;
        Ok(Self { scheme, host, credentials: Some(credentials), target })
    }

    fn origin(&self) -> String {
        format!("{}://{}", self.scheme, self.host)
    }
}

/// A URL to post to.
struct Target {
    /// `None` if the host is no valid name, as with a variable that was not replaced.
    http: Option<HttpClient>,
    target: String,
    headers: HeaderMap,
}

impl Target {
    fn new(text: &str, tls: &Tls, client: &Client) -> Result<Self, String> {
        let url = Url::parse(text)?;
        let mut address = url.origin();
        let mut target = url.target.to_owned();
        let mut headers = HeaderMap::new();
        headers.insert(HOST, header(url.host)?);
        if let Some(credentials) = url.credentials {
            headers.insert(AUTHORIZATION, credentials);
        }

        // Proxies allow tunnels only for TLS, so a plain request goes to them with its whole URL.
        let mut tunnel = None;
        match client.proxy.as_deref() {
            Some(proxy) if url.scheme.starts_with("https") => tunnel = Some(proxy),
            Some(proxy) => {
                let proxy = Url::parse(proxy)?;
                target.insert_str(0, &address);
                address = proxy.origin();
                if let Some(credentials) = proxy.credentials {
                    headers.insert(PROXY_AUTHORIZATION, credentials);
                }
            }
            None => {}
        }

        if text.contains("${") {
            return Ok(Self { http: None, target, headers });
        }
        let endpoint = endpoint(address, tls, tunnel, client).map_err(|error| error.to_string())?;
        Ok(Self { http: Some(HttpClient::new(Arc::new(endpoint))), target, headers })
    }

    async fn post(&mut self, content_type: &'static str, own: HeaderMap, body: Bytes) -> Result<HttpResponse, String> {
        let http = self.http.as_mut().ok_or("the URL has a variable, which only -config.expand-env=true replaces")?;

        let mut headers = self.headers.clone();
        headers.insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
        headers.extend(own);

        // Further lines are advice about the flags of other commands.
        let response = http.post_to(&self.target, headers, body).await;
        response.map_err(|error| error.to_string().lines().next().unwrap_or_default().to_owned())
    }
}

fn endpoint(
    address: String,
    tls: &Tls,
    tunnel: Option<&str>,
    client: &Client,
) -> Result<Endpoint, tailwater_client::Error> {
    let tls = TlsOptions {
        tls_ca: tls.ca_file.clone(),
        tls_cert: tls.cert_file.clone(),
        tls_key: tls.key_file.clone(),
        server_name: tls.server_name.clone(),
        skips_verification: tls.skips_verification,
    };
    let options = EndpointOptions { addr: Some(address), tls, names: SETTING_NAMES, ..EndpointOptions::default() };
    let mut endpoint = options.endpoint()?;

    if let Some(proxy) = tunnel {
        endpoint.use_proxy_of(|name| (name == "HTTPS_PROXY").then(|| proxy.to_owned()))?;
    } else if client.uses_environment_proxy && client.proxy.is_none() {
        endpoint.use_proxy()?;
    }
    Ok(endpoint)
}

/// An access token of OAuth 2.
struct Token {
    /// The value of the header `Authorization`.
    header: String,
    renew_at: Instant,
}

/// The connection to the server of a [`Client`]. It is opened by the first push.
pub struct Connection {
    pushes: Target,
    authorization: Option<Authorization>,
    issuer: Option<Target>,
    token: Option<Token>,
}

impl Connection {
    /// Checks the URLs and headers of a client, and reads its certificates.
    ///
    /// # Errors
    /// A text for the user, which names the key.
    pub fn new(client: &Client) -> Result<Self, String> {
        let mut pushes = Target::new(&client.url, &client.tls, client)?;
        for (name, value) in &client.headers {
            let name = HeaderName::try_from(name).map_err(|_| format!("headers: {name:?} is no name of a header"))?;
            pushes.headers.insert(name, header(value)?);
        }

        let issuer = match &client.authorization {
            Some(Authorization::OAuth2(settings)) => Some(Target::new(&settings.token_url, &settings.tls, client)?),
            _ => None,
        };
        Ok(Self { pushes, authorization: client.authorization.clone(), issuer, token: None })
    }

    /// Asks the server to store old lines as backfill, unless the client's `headers` name a mode.
    pub(crate) fn ask_for_backfill(&mut self) {
        let mode = HeaderValue::from_static(PushMode::Auto.header_value());
        self.pushes.headers.entry(HeaderName::from_static(BACKFILL_HEADER)).or_insert(mode);
    }

    /// Sends a body in protobuf once. Returns the status with which it was accepted.
    pub(crate) async fn post(&mut self, body: Bytes, tenant: Option<&str>) -> Result<StatusCode, PushError> {
        let mut headers = HeaderMap::new();
        if let Some(tenant) = tenant {
            headers.insert("x-scope-orgid", header(tenant).map_err(|_| invalid_tenant(tenant))?);
        }
        if let Some(text) = self.authorization().await.map_err(PushError::connection)? {
            headers.insert(AUTHORIZATION, header(&text).map_err(PushError::connection)?);
        }

        let response = self.pushes.post(PROTOBUF_CONTENT_TYPE, headers, body).await.map_err(PushError::connection)?;
        if response.status == StatusCode::UNAUTHORIZED {
            self.token = None;
        }

        PushError::check(&response)?;
        Ok(response.status)
    }

    async fn authorization(&mut self) -> Result<Option<String>, String> {
        let text = match &self.authorization {
            None => return Ok(None),
            Some(Authorization::Basic(user, password)) => {
                basic(format!("{}:{}", user.read()?, password.read()?).as_bytes())
            }
            Some(Authorization::Token(scheme, token)) => format!("{scheme} {}", token.read()?),
            Some(Authorization::OAuth2(settings)) => {
                let Some(issuer) = &mut self.issuer else { return Ok(None) };
                let token = match self.token.take() {
                    Some(token) if Instant::now() < token.renew_at => token,
                    _ => request_token(settings, issuer).await.map_err(|problem| format!("oauth2: {problem}"))?,
                };
                self.token.insert(token).header.clone()
            }
        };
        Ok(Some(text))
    }
}

/// The tenant may come from a line, and no retry can repair it.
fn invalid_tenant(tenant: &str) -> PushError {
    PushError {
        kind: PushErrorKind::InvalidLines,
        status: Some(StatusCode::BAD_REQUEST),
        ..PushError::connection(format!("{tenant:?} cannot be a tenant"))
    }
}

/// Issuers want the credentials in a header or in the form, so both are tried.
async fn request_token(settings: &OAuth2, issuer: &mut Target) -> Result<Token, String> {
    let escape = |text: &str| utf8_percent_encode(text, ESCAPED_IN_FORM).to_string();
    let id = escape(&settings.client_id);
    let secret = escape(&settings.client_secret.read()?);
    let mut form = "grant_type=client_credentials".to_owned();
    for (name, value) in &settings.parameters {
        form.push_str(&format!("&{}={}", escape(name), escape(value)));
    }

    let mut credentials = HeaderMap::new();
    credentials.insert(AUTHORIZATION, header(&basic(format!("{id}:{secret}").as_bytes()))?);
    let mut response = issuer.post(FORM_CONTENT_TYPE, credentials, form.clone().into()).await?;
    if response.status.is_client_error() {
        let form = format!("{form}&client_id={id}&client_secret={secret}");
        response = issuer.post(FORM_CONTENT_TYPE, HeaderMap::new(), form.into()).await?;
    }

    let answer: serde_json::Value = serde_json::from_slice(&response.body).unwrap_or_default();
    let Some(token) = answer["access_token"].as_str() else {
        return Err(format!("{}: {:.200}", response.status, response.text()));
    };
    let life = answer["expires_in"].as_u64().map_or(DEFAULT_TOKEN_LIFE, Duration::from_secs).min(MAX_TOKEN_LIFE);
    Ok(Token { header: format!("Bearer {token}"), renew_at: Instant::now() + life.saturating_sub(TOKEN_MARGIN) })
}
