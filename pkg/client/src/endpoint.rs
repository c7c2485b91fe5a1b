//! Address and credentials of a server.

use std::path::PathBuf;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use hyper::header::{AUTHORIZATION, HeaderMap, HeaderName, HeaderValue};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use tailwater_sessions::protocol::{AGENT_HEADER, Hello, KEEP_STREAMS_HEADER};
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::address_file::AddressFile;
use super::proxy::Proxy;
use super::tls::{MaybeTlsStream, Tls, TlsOptions, handshake_failure};
use super::{CONNECT_TIMEOUT, ClientError};
use crate::Error;

/// Characters that are escaped in the value of a query parameter.
const ESCAPED_IN_QUERY_VALUE: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'~');
/// The server that commands use unless they are given another.
pub const DEFAULT_URL: &str = "http://127.0.0.1:3100";
const DEFAULT_HTTP_PORT: u16 = 80;
const DEFAULT_HTTPS_PORT: u16 = 443;

/// The server to connect to, and the credentials for it. Errors name the flags of the commands.
#[derive(Clone, Debug, Default)]
pub struct EndpointOptions {
    /// URL of the server. Without it, the server is on this machine.
    pub addr: Option<String>,
    /// The tenant.
    pub org_id: Option<String>,
    /// User name for basic authentication.
    pub username: Option<String>,
    /// Password for basic authentication.
    pub password: Option<String>,
    /// Token for bearer authentication.
    pub bearer_token: Option<String>,
    /// File with that token, which is read again for each request.
    pub bearer_token_file: Option<PathBuf>,
    /// Further headers, each as `Name: value`.
    pub headers: Vec<String>,
    /// Used if the URL begins with `https`.
    pub tls: TlsOptions,
}

impl EndpointOptions {
    /// Options for a server on this machine, without authentication.
    pub fn local(address: std::net::SocketAddr) -> Self {
        Self { addr: Some(format!("http://{address}")), ..Self::default() }
    }

    /// The URL of the server, as it was given.
    pub fn url(&self) -> &str {
        self.addr.as_deref().unwrap_or(DEFAULT_URL)
    }

    /// Validates the options.
    ///
    /// # Errors
    /// [`Error::Usage`] if the URL or the combination of credentials is invalid.
    pub fn endpoint(&self) -> Result<Endpoint, Error> {
        let mut headers = HeaderMap::new();
        let value = |what: &str, text: &str| {
            HeaderValue::from_str(text)
                .map_err(|_| Error::Usage(format!("{what} contains a character that headers cannot have")))
        };
        if let Some(tenant) = self.org_id.as_deref().filter(|t| !t.is_empty()) {
            headers.insert("x-scope-orgid", value("--org-id", tenant)?);
        }
        if let Some(mut secret) = self.authorization()? {
            secret.set_sensitive(true);
            headers.insert(AUTHORIZATION, secret);
        }
        for header in &self.headers {
            let (name, text) = header
                .split_once(':')
                .ok_or_else(|| Error::Usage(format!("--header {header:?} has no colon; write 'Name: value'")))?;
            let name: HeaderName = name.trim().parse().map_err(|_| {
                Error::Usage(format!("--header {header:?}: {:?} is not a valid header name", name.trim()))
            })?;
            headers.append(name, value("--header", text.trim())?);
        }
        let token_file = self.bearer_token_file.clone().filter(|path| path.is_file());
        Ok(Endpoint { token_file, ..Endpoint::parse(self.url(), headers, &self.tls)? })
    }

    fn authorization(&self) -> Result<Option<HeaderValue>, Error> {
        let non_empty = |s: &Option<String>| s.clone().filter(|s| !s.is_empty());
        let from_file = match self.bearer_token_file.as_deref().filter(|p| !p.as_os_str().is_empty()) {
            Some(path) => {
                let text = std::fs::read_to_string(path)
                    .map_err(|e| Error::Usage(format!("--bearer-token-file {}: {e}", path.display())))?;
                Some(text.trim().to_owned())
            }
            None => None,
        };
        let text =
            match (non_empty(&self.username), non_empty(&self.password), non_empty(&self.bearer_token), from_file) {
                (None, None, None, None) => return Ok(None),
                (Some(user), Some(password), None, None) => {
                    format!("Basic {}", BASE64_STANDARD.encode(format!("{user}:{password}")))
                }
                (None, None, Some(token), None) | (None, None, None, Some(token)) => format!("Bearer {token}"),
                (Some(_), None, None, None) => {
                    return Err(Error::Usage(
                        "--username (LOKI_USERNAME) also needs --password (LOKI_PASSWORD)".to_owned(),
                    ));
                }
                (None, Some(_), None, None) => {
                    return Err(Error::Usage(
                        "--password (LOKI_PASSWORD) also needs --username (LOKI_USERNAME)".to_owned(),
                    ));
                }
                _ => {
                    return Err(Error::Usage(
                        "use only one of --username/--password, --bearer-token and --bearer-token-file \
                     (LOKI_USERNAME, LOKI_PASSWORD, LOKI_BEARER_TOKEN and LOKI_BEARER_TOKEN_FILE count too)"
                            .to_owned(),
                    ));
                }
            };
        HeaderValue::from_str(&text)
            .map(Some)
            .map_err(|_| Error::Usage("the bearer token contains a character that headers cannot have".to_owned()))
    }
}

/// Address of a server, and the headers of all requests to it.
#[derive(Clone, Debug)]
pub struct Endpoint {
    host: String,
    port: u16,
    prefix: String,
    headers: HeaderMap,
    tls: Option<Tls>,
    /// TLS settings for [`Self::with_addr`].
    tls_options: TlsOptions,
    /// Overrides host and port for each connection.
    address_file: Option<AddressFile>,
    proxy: Option<Proxy>,
    /// Read for each request, because others renew the token in it.
    token_file: Option<PathBuf>,
}

impl Endpoint {
    /// The endpoint of another node of the same cluster, with the same headers. `None` if `addr` is
    /// not a valid URL.
    pub(crate) fn with_addr(&self, addr: &str) -> Option<Self> {
        Some(Self {
            token_file: self.token_file.clone(),
            ..Self::parse(addr, self.headers.clone(), &self.tls_options).ok()?
        })
    }

    /// This endpoint for a server that moves between processes.
    pub fn following(self, address_file: AddressFile) -> Self {
        Self { address_file: Some(address_file), ..self }
    }

    /// This endpoint with the tenant of servers without authentication, unless it has one.
    pub(crate) fn with_default_tenant(&self) -> Self {
        let mut endpoint = self.clone();
        endpoint.headers.entry("x-scope-orgid").or_insert(HeaderValue::from_static("fake"));
        endpoint
    }

    /// Connects through the proxy that the environment names, and returns its address.
    pub fn use_proxy(&mut self) -> Result<Option<String>, Error> {
        self.use_proxy_of(|name| std::env::var(name).ok())
    }

    /// Like [`Self::use_proxy`], with other variables.
    pub fn use_proxy_of(&mut self, get: impl Fn(&str) -> Option<String>) -> Result<Option<String>, Error> {
        self.proxy = Proxy::find(&self.host, self.tls.is_some(), get).map_err(Error::Usage)?;
        Ok(self.proxy.as_ref().map(|proxy| proxy.address.clone()))
    }

    /// Names an agent in all requests.
    pub fn set_agent(&mut self, hello: &Hello) {
        if let Ok(id) = HeaderValue::from_str(&hello.agent_id) {
            self.headers.insert(AGENT_HEADER, id);
        }
        if hello.keeps_streams {
            self.headers.insert(KEEP_STREAMS_HEADER, HeaderValue::from_static("true"));
        }
    }

    /// Replaces the tenant, unless headers cannot have its name.
    pub(super) fn set_tenant(&mut self, tenant: &str) {
        if let Ok(tenant) = HeaderValue::from_str(tenant) {
            self.headers.insert("x-scope-orgid", tenant);
        }
    }

    /// Creates an endpoint from a URL. Errors are [`Error::Usage`].
    pub fn parse(addr: &str, headers: HeaderMap, tls: &TlsOptions) -> Result<Self, Error> {
        let usage_error = |problem: &str| Error::Usage(format!("--addr {addr:?}: {problem}"));
        let uri: hyper::Uri =
            addr.trim().parse().map_err(|_| usage_error("not a URL; write for example http://127.0.0.1:3100"))?;
        let is_https = match uri.scheme_str() {
            Some("http") => false,
            Some("https") => true,
            Some(other) => return Err(usage_error(&format!("{other:?} is not supported; write http://host:port"))),
            None => return Err(usage_error(&format!("the scheme is missing; write http://{addr}"))),
        };
        let authority = uri.authority().ok_or_else(|| usage_error("the host is missing"))?;
        if authority.as_str().contains('@') {
            return Err(usage_error("the URL must not contain credentials; use --username and --password"));
        }
        if uri.query().is_some() {
            return Err(usage_error("the URL must not have a query part"));
        }
        let port = if is_https { DEFAULT_HTTPS_PORT } else { DEFAULT_HTTP_PORT };
        Ok(Self {
            tls: is_https.then(|| tls.for_host(authority.host())).transpose()?,
            host: authority.host().to_owned(),
            port: authority.port_u16().unwrap_or(port),
            // The configurations of other agents have the whole URL of pushes.
            prefix: uri.path().trim_end_matches('/').trim_end_matches("/loki/api/v1/push").to_owned(),
            headers,
            tls_options: tls.clone(),
            address_file: None,
            proxy: None,
            token_file: None,
        })
    }

    /// The URL of the server, without a slash at its end.
    pub fn url(&self) -> String {
        format!("{}://{}{}", if self.tls.is_some() { "https" } else { "http" }, self.address(), self.prefix)
    }

    /// The tenant that requests name, if there is one.
    pub fn tenant(&self) -> Option<String> {
        Some(self.headers.get("x-scope-orgid")?.to_str().ok()?.to_owned())
    }

    /// `host:port`, for messages and the `Host` header.
    pub fn address(&self) -> String {
        format!("{}:{}", self.host, self.port)
    }

    #[cfg(test)]
    fn headers(&self) -> &HeaderMap {
        &self.headers
    }

    /// Adds the headers to a request. The token of the start stands in for a file that is
    /// unreadable.
    pub(super) fn add_headers(&self, to: &mut HeaderMap) {
        self.headers.iter().for_each(|(name, value)| _ = to.append(name.clone(), value.clone()));
        let text = self.token_file.as_ref().and_then(|path| std::fs::read_to_string(path).ok());
        let token = text.as_deref().map(str::trim).filter(|token| !token.is_empty());
        if let Some(Ok(mut value)) = token.map(|token| HeaderValue::try_from(format!("Bearer {token}"))) {
            value.set_sensitive(true);
            to.insert(AUTHORIZATION, value);
        }
    }

    /// Builds path and query of a request: the path of the server's URL, `path` and the escaped
    /// parameters.
    pub fn target(&self, path: &str, parameters: &[(&str, &str)]) -> String {
        let mut target = format!("{}{path}", self.prefix);
        for (i, (name, value)) in parameters.iter().enumerate() {
            target.push(if i == 0 { '?' } else { '&' });
            target.push_str(name);
            target.push('=');
            target.extend(utf8_percent_encode(value, ESCAPED_IN_QUERY_VALUE));
        }
        target
    }

    /// Opens a connection without Nagle's algorithm.
    ///
    /// # Errors
    /// [`ClientError::Connect`], [`ClientError::Tls`].
    pub async fn connect(&self) -> Result<MaybeTlsStream, ClientError> {
        let connect_error = |reason: String| ClientError::Connect { address: self.address(), reason };
        let host = self.host.trim_start_matches('[').trim_end_matches(']');
        let connecting = async {
            let tcp = match (&self.address_file, &self.proxy) {
                (Some(file), _) => file.connect().await,
                (None, Some(proxy)) => proxy.connect(&self.address()).await?,
                (None, None) => TcpStream::connect((host, self.port)).await?,
            };
            tcp.set_nodelay(true)?;
            match &self.tls {
                None => Ok(MaybeTlsStream::Plain(tcp)),
                Some(tls) => tls.connect(tcp).await,
            }
        };
        timeout(CONNECT_TIMEOUT, connecting)
            .await
            .map_err(|_| connect_error(format!("no answer within {} s", CONNECT_TIMEOUT.as_secs())))?
            .map_err(|e| match handshake_failure(&e) {
                Some(reason) => ClientError::Tls { address: self.address(), reason },
                None => connect_error(e.to_string()),
            })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn args(addr: &str) -> EndpointOptions {
        EndpointOptions { addr: Some(addr.to_owned()), ..EndpointOptions::local("127.0.0.1:1".parse().unwrap()) }
    }

    #[test]
    fn url_path_is_kept_and_values_escaped() {
        let endpoint = args("http://[::1]:80/loki-proxy/").endpoint().unwrap();
        assert_eq!(endpoint.address(), "[::1]:80");
        assert_eq!(
            endpoint.target("/loki/api/v1/tail", &[("query", "{a=\"b c\"} |= `&`"), ("limit", "5")]),
            "/loki-proxy/loki/api/v1/tail?query=%7Ba%3D%22b%20c%22%7D%20%7C%3D%20%60%26%60&limit=5"
        );
    }

    #[test]
    fn invalid_url_error_says_what_to_write() {
        for (addr, expected) in [
            ("localhost:3100", "http://localhost:3100"),
            ("https://[x", "not a URL"),
            ("http://u:p@x", "--username"),
            ("http://x?y=1", "must not have a query part"),
            ("ftp://x", "\"ftp\" is not supported"),
            ("not a url", "not a URL"),
        ] {
            let error = args(addr).endpoint().unwrap_err();
            assert!(error.to_string().contains(expected), "{addr}: {error}");
            assert!(matches!(error, Error::Usage(_)));
        }
    }

    #[test]
    fn credentials_become_headers_and_exclude_each_other() {
        let mut a = args("http://x");
        a.username = Some("user".into());
        assert!(a.endpoint().unwrap_err().to_string().contains("--password"));
        a.password = Some("pass".into());
        a.org_id = Some("team-a".into());
        a.headers = vec!["X-Extra: 1".into()];
        let headers = a.endpoint().unwrap().headers().clone();
        assert_eq!(headers["authorization"], "Basic dXNlcjpwYXNz");
        assert_eq!(headers["x-scope-orgid"], "team-a");
        assert_eq!(headers["x-extra"], "1");
        a.bearer_token = Some("t".into());
        assert!(a.endpoint().unwrap_err().to_string().contains("use only one of"));
        (a.username, a.password) = (None, None);
        assert_eq!(a.endpoint().unwrap().headers()["authorization"], "Bearer t");
    }
}
