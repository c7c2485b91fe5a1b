//! The HTTP connection of a client of a Promtail file, with its credentials.

use std::sync::Arc;
use std::time::{Duration, Instant};

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use hyper::header::{AUTHORIZATION, CONTENT_TYPE, HOST, HeaderMap, HeaderName, HeaderValue, PROXY_AUTHORIZATION};
use percent_encoding::{NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use tailwater_client::push::sender::PROTOBUF_CONTENT_TYPE;
use tailwater_client::{Endpoint, HttpClient, HttpResponse, TlsOptions};
use tailwater_promtail::{Authorization, Client, OAuth2, Reply, Tls, Transport};

/// A token is renewed this long before its end.
const TOKEN_MARGIN: Duration = Duration::from_secs(10);
const DEFAULT_TOKEN_SECONDS: u64 = 3600;

fn header(text: &str) -> Result<HeaderValue, String> {
    HeaderValue::from_str(text).map_err(|_| "a header has a character that HTTP does not allow".to_owned())
}

fn basic(credentials: &[u8]) -> String {
    format!("Basic {}", BASE64_STANDARD.encode(credentials))
}

/// The parts of a URL: scheme and host, its credentials as a header, and the path with the query.
fn split_url(url: &str) -> Result<(String, Option<HeaderValue>, &str), String> {
    let (scheme, rest) = url.split_once("://").ok_or("a URL must begin with http:// or https://")?;
    let (authority, target) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
    let (credentials, host) = authority.rsplit_once('@').map_or((None, authority), |(user, host)| (Some(user), host));
    let credentials = credentials.map(|text| header(&basic(&Vec::from_iter(percent_decode_str(text))))).transpose()?;
    Ok((format!("{scheme}://{host}"), credentials, if target.is_empty() { "/" } else { target }))
}

/// A URL to post to.
struct Target {
    /// `None` if the host is no valid name, as with a variable that was not replaced.
    client: Option<HttpClient>,
    target: String,
    headers: HeaderMap,
}

impl Target {
    fn new(url: &str, tls: &Tls, client: &Client) -> Result<Self, String> {
        let (origin, credentials, target) = split_url(url)?;
        let (mut address, mut target, mut headers) = (origin.clone(), target.to_owned(), HeaderMap::new());
        headers.extend(credentials.map(|value| (AUTHORIZATION, value)));
        headers.insert(HOST, header(origin.split_once("://").unwrap_or_default().1)?);
        // Proxies allow tunnels only for TLS, so a plain request goes to them with its whole URL.
        let tunnel = client.proxy.as_ref().filter(|_| origin.starts_with("https"));
        if let Some(proxy) = client.proxy.as_ref().filter(|_| tunnel.is_none()) {
            let (proxy, credentials, _) = split_url(proxy)?;
            headers.extend(credentials.map(|value| (PROXY_AUTHORIZATION, value)));
            (address, target) = (proxy, origin + &target);
        }
        if url.contains("${") {
            return Ok(Self { client: None, target, headers });
        }
        let Tls { ca_file: tls_ca, cert_file: tls_cert, key_file: tls_key, server_name, skips_verification } =
            tls.clone();
        let tls = TlsOptions { tls_ca, tls_cert, tls_key, server_name, skips_verification };
        let in_our_words = |error: tailwater_client::Error| {
            let names =
                [("--tls-ca", "ca_file"), ("--tls-cert", "cert_file"), ("--tls-key", "key_file"), ("--addr", "url")];
            names.iter().fold(error.to_string(), |text, (flag, key)| text.replace(flag, key))
        };
        let mut endpoint = Endpoint::parse(&address, HeaderMap::new(), &tls).map_err(in_our_words)?;
        if let Some(proxy) = tunnel {
            endpoint.use_proxy_of(|name| (name == "HTTPS_PROXY").then(|| proxy.clone())).map_err(in_our_words)?;
        } else if client.uses_environment_proxy && client.proxy.is_none() {
            endpoint.use_proxy().map_err(in_our_words)?;
        }
        Ok(Self { client: Some(HttpClient::new(Arc::new(endpoint))), target, headers })
    }

    async fn post(&mut self, content_type: &'static str, own: HeaderMap, body: Bytes) -> Result<HttpResponse, String> {
        let client =
            self.client.as_mut().ok_or("the URL has a variable, which only -config.expand-env=true replaces")?;
        let mut headers = self.headers.clone();
        headers.insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
        headers.extend(own);
        client
            .post_to(&self.target, headers, body)
            .await
            .map_err(|error| error.to_string().lines().next().unwrap_or_default().to_owned())
    }
}

pub(super) struct HttpTransport {
    pushes: Target,
    authorization: Option<Authorization>,
    issuer: Option<Target>,
    /// The header with a token of OAuth 2, and the end of its use.
    token: Option<(String, Instant)>,
}

impl HttpTransport {
    pub(super) fn new(client: &Client) -> Result<Self, String> {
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

    async fn authorization(&mut self) -> Result<Option<String>, String> {
        Ok(Some(match (&self.authorization, &mut self.issuer) {
            (Some(Authorization::Basic(user, password)), _) => {
                basic(format!("{}:{}", user.read()?, password.read()?).as_bytes())
            }
            (Some(Authorization::Token(scheme, token)), _) => format!("{scheme} {}", token.read()?),
            (Some(Authorization::OAuth2(settings)), Some(issuer)) => {
                let token = match self.token.take().filter(|(_, end)| Instant::now() < *end) {
                    Some(token) => token,
                    None => request_token(settings, issuer).await.map_err(|problem| format!("oauth2: {problem}"))?,
                };
                self.token.insert(token).0.clone()
            }
            _ => return Ok(None),
        }))
    }
}

/// Issuers want the credentials in a header or in the form, so both are tried.
async fn request_token(settings: &OAuth2, issuer: &mut Target) -> Result<(String, Instant), String> {
    const FORM: &str = "application/x-www-form-urlencoded";
    let escape = |text: &str| {
        utf8_percent_encode(text, const { &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.') }).to_string()
    };
    let (id, secret) = (escape(&settings.client_id), escape(&settings.client_secret.read()?));
    let parameters = settings.parameters.iter().map(|(name, value)| format!("&{}={}", escape(name), escape(value)));
    let form = format!("grant_type=client_credentials{}", parameters.collect::<String>());
    let credentials = HeaderMap::from_iter([(AUTHORIZATION, header(&basic(format!("{id}:{secret}").as_bytes()))?)]);
    let mut response = issuer.post(FORM, credentials, form.clone().into()).await?;
    if response.status.is_client_error() {
        response =
            issuer.post(FORM, HeaderMap::new(), format!("{form}&client_id={id}&client_secret={secret}").into()).await?;
    }
    let answer: serde_json::Value = serde_json::from_slice(&response.body).unwrap_or_default();
    let token =
        answer["access_token"].as_str().ok_or_else(|| format!("{}: {:.200}", response.status, response.text()))?;
    let life = Duration::from_secs(
        answer["expires_in"].as_u64().unwrap_or(DEFAULT_TOKEN_SECONDS).min(24 * DEFAULT_TOKEN_SECONDS),
    );
    Ok((format!("Bearer {token}"), Instant::now() + life.saturating_sub(TOKEN_MARGIN)))
}

impl Transport for HttpTransport {
    async fn post(&mut self, body: Bytes, tenant: Option<&str>) -> Result<Reply, String> {
        let mut headers = HeaderMap::new();
        if let Some(tenant) = tenant {
            // It may come from a line, and no retry can repair it.
            let Ok(value) = header(tenant) else {
                return Ok(Reply { status: 400, text: format!("{tenant:?} cannot be a tenant"), ..Reply::default() });
            };
            headers.insert("x-scope-orgid", value);
        }
        headers.extend(
            self.authorization().await?.map(|text| header(&text)).transpose()?.map(|value| (AUTHORIZATION, value)),
        );
        let response = self.pushes.post(PROTOBUF_CONTENT_TYPE, headers, body).await?;
        self.token.take_if(|_| response.status == hyper::StatusCode::UNAUTHORIZED);
        let number = |name: &str| response.headers.get(name).and_then(|value| value.to_str().ok()?.parse().ok());
        let (retry_after, refused_lines) = (number("retry-after"), number("x-tailwater-refused-lines"));
        Ok(Reply { status: response.status.as_u16(), text: response.text(), retry_after, refused_lines })
    }
}
