//! Address and credentials of a server.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use hyper::header::{AUTHORIZATION, HOST, HeaderMap, HeaderName, HeaderValue, USER_AGENT};
use hyper::{Method, Request, Uri};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use tailwater_private::url::{hide_secrets, is_loopback};
use tailwater_sessions::protocol::{AGENT_HEADER, Hello, KEEP_STREAMS_HEADER};

use crate::address_file::AddressFile;
use crate::logins::Logins;
use crate::proxy::Proxy;
use crate::tls::{Tls, TlsOptions};
use crate::{ClientError, ConnectError, Error, Responder, TransportError};

/// Characters that are escaped in the value of a query parameter.
const ESCAPED_IN_QUERY_VALUE: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'~');
/// The server that commands use unless they are given another.
pub const DEFAULT_URL: &str = "http://127.0.0.1:3100";
pub(crate) const DEFAULT_HTTP_PORT: u16 = 80;
const DEFAULT_HTTPS_PORT: u16 = 443;
const TENANT_HEADER: &str = "x-scope-orgid";
const USER_AGENT_VALUE: &str = concat!("tailwater/", env!("CARGO_PKG_VERSION"));

/// The names under which the user knows the settings that errors of [`EndpointOptions::endpoint`]
/// mention. The defaults are the flags of the commands.
#[derive(Clone, Copy, Debug)]
pub struct SettingNames {
    /// The name of [`EndpointOptions::addr`].
    pub addr: &'static str,
    /// The name of [`TlsOptions::tls_ca`].
    pub tls_ca: &'static str,
    /// The name of [`TlsOptions::tls_cert`].
    pub tls_cert: &'static str,
    /// The name of [`TlsOptions::tls_key`].
    pub tls_key: &'static str,
}

impl Default for SettingNames {
    fn default() -> Self {
        Self { addr: "--addr", tls_ca: "--tls-ca", tls_cert: "--tls-cert", tls_key: "--tls-key" }
    }
}

/// The server to connect to, and the credentials for it.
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
    /// The tokens of `tailwater login`. This server's is used if no other credential is given.
    pub logins: Option<Logins>,
    /// Further headers, each as `Name: value`, or as `@FILE` for the lines of a file.
    pub headers: Vec<String>,
    /// Used if the URL begins with `https`.
    pub tls: TlsOptions,
    /// The names of these settings in errors.
    pub names: SettingNames,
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
        let headers = self.header_map()?;
        let endpoint = Endpoint::parse_with_names(self.url(), headers, &self.tls, &self.names)?;

        // A pipe can be read only once.
        let mut token_file = self.bearer_token_file.clone().filter(|path| path.is_file());

        if !endpoint.headers.contains_key(AUTHORIZATION)
            && let Some(logins) = &self.logins
        {
            token_file = Some(logins.path_of(&endpoint)).filter(|path| path.is_file());
        }
        Ok(Endpoint { token_file, ..endpoint })
    }

    /// The file that should hold the token, if it holds none.
    pub fn empty_token_file(&self) -> Option<&Path> {
        let path = self.bearer_token_file.as_deref().filter(|path| path.is_file())?;
        read_text(path).is_ok_and(|text| text.trim().is_empty()).then_some(path)
    }

    fn header_map(&self) -> Result<HeaderMap, Error> {
        let mut headers = HeaderMap::new();
        if let Some(tenant) = non_empty(self.org_id.as_deref()) {
            headers.insert(TENANT_HEADER, header_value("--org-id", tenant)?);
        }

        if let Some(credentials) = self.authorization()? {
            let mut secret = header_value("the bearer token", &credentials)?;
            secret.set_sensitive(true);
            headers.insert(AUTHORIZATION, secret);
        }

        for header in &self.headers {
            let Some(path) = header.strip_prefix('@') else {
                append_header(&mut headers, "--header", header)?;
                continue;
            };

            let setting = format!("--header {header}");
            let text = read_text(Path::new(path)).map_err(|error| Error::Usage(format!("{setting}: {error}")))?;
            for line in text.lines().filter(|line| !line.trim().is_empty()) {
                append_header(&mut headers, &setting, line)?;
            }
        }
        Ok(headers)
    }

    /// Returns the value of the header `Authorization`.
    fn authorization(&self) -> Result<Option<String>, Error> {
        let usage_error = |text: &str| Err(Error::Usage(text.to_owned()));
        let username = non_empty(self.username.as_deref());
        let password = non_empty(self.password.as_deref());
        let token = non_empty(self.bearer_token.as_deref());
        let token_from_file = self.read_token_file()?;

        match (username, password, token, token_from_file.as_deref()) {
            (None, None, None, None) => Ok(None),
            (Some(username), Some(password), None, None) => {
                Ok(Some(format!("Basic {}", BASE64_STANDARD.encode(format!("{username}:{password}")))))
            }
            (None, None, Some(token), None) | (None, None, None, Some(token)) => Ok(Some(format!("Bearer {token}"))),
            (Some(_), None, None, None) => {
                usage_error("--username (LOKI_USERNAME) also needs --password (LOKI_PASSWORD)")
            }
            (None, Some(_), None, None) => {
                usage_error("--password (LOKI_PASSWORD) also needs --username (LOKI_USERNAME)")
            }
            _ => usage_error(
                "use only one of --username/--password, --bearer-token and --bearer-token-file \
                 (LOKI_USERNAME, LOKI_PASSWORD, LOKI_BEARER_TOKEN and LOKI_BEARER_TOKEN_FILE count too)",
            ),
        }
    }

    fn read_token_file(&self) -> Result<Option<String>, Error> {
        let Some(path) = self.bearer_token_file.as_deref().filter(|path| !path.as_os_str().is_empty()) else {
            return Ok(None);
        };

        match read_text(path) {
            Ok(text) => Ok(Some(text.trim().to_owned())),
            Err(error) => Err(Error::Usage(format!("--bearer-token-file {}: {error}", path.display()))),
        }
    }
}

/// Reads a file with credentials. Editors and shells of Windows write byte order marks and UTF-16.
fn read_text(path: &Path) -> std::io::Result<String> {
    let bytes = std::fs::read(path)?;
    match encoding_rs::UTF_8.decode(&bytes) {
        (text, _, false) => Ok(text.into_owned()),
        _ => Err(std::io::Error::other("it is not valid text; save it as UTF-8")),
    }
}

/// Treats an empty text as unset, which is how an empty variable of the environment arrives.
fn non_empty(text: Option<&str>) -> Option<&str> {
    text.filter(|text| !text.is_empty())
}

/// Adds `Name: value`. Errors quote no part of it, because a mistyped one has its secret anywhere.
fn append_header(headers: &mut HeaderMap, setting: &str, header: &str) -> Result<(), Error> {
    let Some((name, value)) = header.split_once(':') else {
        return Err(Error::Usage(format!("{setting}: a header has no colon; write 'Name: value'")));
    };
    let Ok(name) = name.trim().parse::<HeaderName>() else {
        return Err(Error::Usage(format!("{setting}: the text before the colon is not a valid header name")));
    };

    headers.append(name, header_value(setting, value.trim())?);
    Ok(())
}

fn header_value(setting: &str, text: &str) -> Result<HeaderValue, Error> {
    HeaderValue::from_bytes(text.as_bytes())
        .map_err(|_| Error::Usage(format!("{setting} contains a character that headers cannot have")))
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
    /// Answers the requests of an [`HttpClient`](crate::HttpClient) in place of a connection.
    responder: Option<Arc<dyn Responder>>,
}

impl Endpoint {
    /// This endpoint for a server in the same process, which needs no connection.
    pub fn answered_by(self, responder: Arc<dyn Responder>) -> Self {
        Self { responder: Some(responder), ..self }
    }

    /// The endpoint of another node of the same cluster, with the same headers. `None` if `addr` is
    /// not a valid URL, or if it would send in clear what this endpoint sends over TLS.
    pub fn with_addr(&self, addr: &str) -> Option<Self> {
        let endpoint = Self::parse(addr, self.headers.clone(), &self.tls_options).ok()?;
        if self.tls.is_some() && endpoint.tls.is_none() {
            return None;
        }

        Some(Self { token_file: self.token_file.clone(), ..endpoint })
    }

    /// This endpoint for a server that moves between processes.
    pub fn following(self, address_file: AddressFile) -> Self {
        Self { address_file: Some(address_file), ..self }
    }

    /// This endpoint with the tenant of servers without authentication, unless it has one.
    pub(crate) fn with_default_tenant(&self) -> Self {
        let mut endpoint = self.clone();
        endpoint.headers.entry(TENANT_HEADER).or_insert(HeaderValue::from_static("fake"));
        endpoint
    }

    pub(crate) fn with_invalid_tenant(&self) -> Self {
        let mut endpoint = self.clone();
        endpoint.headers.insert(TENANT_HEADER, HeaderValue::from_static(".."));
        endpoint
    }

    /// Connects through the proxy that the environment names, and returns its address.
    pub fn use_proxy(&mut self) -> Result<Option<String>, Error> {
        self.use_proxy_of(|name| std::env::var(name).ok())
    }

    /// Like [`Self::use_proxy`], with other variables.
    pub fn use_proxy_of(&mut self, get: impl Fn(&str) -> Option<String>) -> Result<Option<String>, Error> {
        let origin: Uri = self.origin().parse().expect("host and port come from a valid URL");
        self.proxy = Proxy::find(&origin, get)?;
        Ok(self.proxy.as_ref().map(|proxy| proxy.address.clone()))
    }

    /// Names an agent in all requests.
    pub fn set_agent(&mut self, hello: &Hello) {
        if let Ok(id) = HeaderValue::from_bytes(hello.agent_id.as_bytes()) {
            self.headers.insert(AGENT_HEADER, id);
        }
        if hello.keeps_streams {
            self.headers.insert(KEEP_STREAMS_HEADER, HeaderValue::from_static("true"));
        }
    }

    /// Replaces the tenant, unless headers cannot have its name.
    pub(crate) fn set_tenant(&mut self, tenant: &str) {
        if let Ok(tenant) = HeaderValue::from_bytes(tenant.as_bytes()) {
            self.headers.insert(TENANT_HEADER, tenant);
        }
    }

    /// Creates an endpoint from a URL. Errors are [`Error::Usage`].
    pub fn parse(addr: &str, headers: HeaderMap, tls: &TlsOptions) -> Result<Self, Error> {
        Self::parse_with_names(addr, headers, tls, &SettingNames::default())
    }

    fn parse_with_names(addr: &str, headers: HeaderMap, tls: &TlsOptions, names: &SettingNames) -> Result<Self, Error> {
        let shown = hide_secrets(addr);
        let usage_error = |problem: &str| Error::Usage(format!("{} {shown:?}: {problem}", names.addr));

        let uri: Uri =
            addr.trim().parse().map_err(|_| usage_error("not a URL; write for example http://127.0.0.1:3100"))?;
        let is_https = match uri.scheme_str() {
            Some("http") => false,
            Some("https") => true,
            Some(other) => return Err(usage_error(&format!("{other:?} is not supported; write http://host:port"))),
            None => return Err(usage_error(&format!("the scheme is missing; write http://{shown}"))),
        };
        let authority = uri.authority().ok_or_else(|| usage_error("the host is missing"))?;
        if authority.as_str().contains('@') {
            return Err(usage_error("the URL must not contain credentials; use --username and --password"));
        }
        if uri.query().is_some() {
            return Err(usage_error("the URL must not have a query part"));
        }

        let default_port = if is_https { DEFAULT_HTTPS_PORT } else { DEFAULT_HTTP_PORT };
        Ok(Self {
            tls: if is_https { Some(tls.for_host(authority.host(), names)?) } else { None },
            host: authority.host().to_owned(),
            port: authority.port_u16().unwrap_or(default_port),
            // The configurations of other agents have the whole URL of pushes.
            prefix: uri.path().trim_end_matches('/').trim_end_matches("/loki/api/v1/push").to_owned(),
            headers,
            tls_options: tls.clone(),
            address_file: None,
            proxy: None,
            token_file: None,
            responder: None,
        })
    }

    /// The URL of the server, without a slash at its end.
    pub fn url(&self) -> String {
        self.origin() + &self.prefix
    }

    /// Returns true if both have the same URL, or differ only in their names for this machine.
    pub fn has_address_of(&self, other: &Self) -> bool {
        let are_local = is_loopback(&self.host) && is_loopback(&other.host);
        self.url() == other.url() || (are_local && self.port == other.port && self.prefix == other.prefix)
    }

    /// `scheme://host:port`
    pub(crate) fn origin(&self) -> String {
        let scheme = if self.tls.is_some() { "https" } else { "http" };
        format!("{scheme}://{}:{}", self.host, self.port)
    }

    /// Returns true if requests cross a network without TLS.
    pub fn is_in_clear(&self) -> bool {
        self.tls.is_none() && !is_loopback(&self.host)
    }

    /// The tenant that requests name, if there is one.
    pub fn tenant(&self) -> Option<String> {
        Some(self.headers.get(TENANT_HEADER)?.to_str().ok()?.to_owned())
    }

    /// `host:port`, for messages and the `Host` header.
    pub fn address(&self) -> String {
        format!("{}:{}", self.host, self.port)
    }

    /// The host without the brackets of IPv6, and the port.
    pub(crate) fn host_and_port(&self) -> (&str, u16) {
        (self.host.trim_matches(['[', ']']), self.port)
    }

    pub(crate) fn tls(&self) -> Option<&Tls> {
        self.tls.as_ref()
    }

    pub(crate) fn proxy(&self) -> Option<&Proxy> {
        self.proxy.as_ref()
    }

    pub(crate) fn responder(&self) -> Option<&dyn Responder> {
        self.responder.as_deref()
    }

    pub(crate) fn address_file(&self) -> Option<&AddressFile> {
        self.address_file.as_ref()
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

    /// Builds a request with `headers`, followed by those of all requests to this server.
    pub(crate) fn request(
        &self,
        method: Method,
        target: &str,
        headers: impl IntoIterator<Item = (HeaderName, HeaderValue)>,
        body: Bytes,
    ) -> Result<Request<Bytes>, ClientError> {
        let mut request = Request::builder()
            .method(method)
            .uri(target)
            .header(HOST, self.address())
            .header(USER_AGENT, USER_AGENT_VALUE)
            .body(body)
            .map_err(|error| self.transport_error(TransportError::Broken(error.to_string())))?;

        for (name, value) in headers {
            request.headers_mut().append(name, value);
        }
        for (name, value) in &self.headers {
            request.headers_mut().append(name, value.clone());
        }
        // The token of the start stands in for a file that is unreadable.
        if let Some(token) = self.current_token() {
            request.headers_mut().insert(AUTHORIZATION, token);
        }
        Ok(request)
    }

    fn current_token(&self) -> Option<HeaderValue> {
        let text = read_text(self.token_file.as_ref()?).ok()?;
        let token = non_empty(Some(text.trim()))?;

        let mut value = HeaderValue::from_bytes(format!("Bearer {token}").as_bytes()).ok()?;
        value.set_sensitive(true);
        Some(value)
    }

    pub(crate) fn connect_error(&self, reason: ConnectError) -> ClientError {
        ClientError::Connect { address: self.address(), reason }
    }

    pub(crate) fn transport_error(&self, reason: TransportError) -> ClientError {
        ClientError::Transport { address: self.address(), reason }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn options(addr: &str) -> EndpointOptions {
        EndpointOptions { addr: Some(addr.to_owned()), ..EndpointOptions::default() }
    }

    #[test]
    fn url_path_is_kept_and_values_escaped() {
        let endpoint = options("http://[::1]:80/loki-proxy/").endpoint().unwrap();
        assert_eq!(endpoint.address(), "[::1]:80");
        assert_eq!(
            endpoint.target("/loki/api/v1/tail", &[("query", "{a=\"b c\"} |= `&`"), ("limit", "5")]),
            "/loki-proxy/loki/api/v1/tail?query=%7Ba%3D%22b%20c%22%7D%20%7C%3D%20%60%26%60&limit=5"
        );
    }

    #[test]
    fn names_of_this_machine_are_one_address() {
        let local = options("http://127.0.0.1:3100").endpoint().unwrap();
        for (addr, expected) in [
            ("http://localhost:3100", true),
            ("http://[::1]:3100/", true),
            ("http://localhost:3101", false),
            ("http://localhost:3100/loki", false),
            ("http://loki:3100", false),
        ] {
            assert_eq!(options(addr).endpoint().unwrap().has_address_of(&local), expected, "{addr}");
        }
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
            let error = options(addr).endpoint().unwrap_err();
            assert!(error.to_string().contains(expected), "{addr}: {error}");
            assert!(matches!(error, Error::Usage(_)));
        }
    }

    #[test]
    fn errors_quote_no_secret() {
        for addr in ["http://u:hunter2@x", "u:hunter2@x", "http://x?key=hunter2", "ftp://u:hunter2@x y"] {
            let error = options(addr).endpoint().unwrap_err().to_string();
            assert!(!error.contains("hunter2"), "{error}");
        }

        for header in ["Authorization Bearer hunter2", "Authorization Basic hunter2:x"] {
            let options = EndpointOptions { headers: vec![header.to_owned()], ..options("http://x") };
            let error = options.endpoint().unwrap_err().to_string();
            assert!(!error.contains("hunter2"), "{error}");
        }
    }

    #[test]
    fn headers_are_read_from_a_file() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, "X-Key: a:b\r\n\nX-Other: ç\n").unwrap();

        let options = EndpointOptions { headers: vec![format!("@{}", file.path().display())], ..options("http://x") };
        let headers = options.endpoint().unwrap().headers;

        assert_eq!(headers["x-key"], "a:b");
        assert_eq!(headers["x-other"], "ç");
    }

    #[test]
    fn credential_files_may_have_a_byte_order_mark() {
        let utf8 = |text: &str| format!("\u{feff}{text}\r\n").into_bytes();
        let utf16 = |text: &str| format!("\u{feff}{text}\r\n").encode_utf16().flat_map(u16::to_le_bytes).collect();

        for encode in [utf8, utf16] {
            let folder = tempfile::tempdir().unwrap();
            std::fs::write(folder.path().join("token"), encode("abc")).unwrap();
            std::fs::write(folder.path().join("headers"), encode("X-Key: d")).unwrap();

            let headers = vec![format!("@{}", folder.path().join("headers").display())];
            let bearer_token_file = Some(folder.path().join("token"));
            let endpoint = EndpointOptions { headers, bearer_token_file, ..options("http://x") }.endpoint().unwrap();

            assert_eq!(endpoint.current_token().unwrap(), "Bearer abc");
            assert_eq!(endpoint.headers["x-key"], "d");
        }
    }

    #[test]
    fn endpoint_with_tls_moves_only_to_tls() {
        let tls = TlsOptions { skips_verification: true, ..TlsOptions::default() };
        let endpoint = |addr| EndpointOptions { tls: tls.clone(), ..options(addr) }.endpoint().unwrap();

        assert!(endpoint("https://a").with_addr("http://a:443").is_none());
        assert!(endpoint("https://a").with_addr("https://b").is_some());
        assert!(endpoint("http://a").with_addr("http://b").is_some());
        assert!(endpoint("http://a").with_addr("https://b").is_some());
    }

    #[test]
    fn errors_use_the_names_of_the_settings() {
        let names = SettingNames { addr: "url", tls_ca: "ca_file", tls_cert: "cert_file", tls_key: "key_file" };
        let error_of = |options| EndpointOptions { names, ..options }.endpoint().unwrap_err().to_string();

        assert!(error_of(options("ftp://x")).starts_with("url \"ftp://x\": "));

        let tls = TlsOptions { tls_key: Some("key.pem".into()), skips_verification: true, ..TlsOptions::default() };
        assert_eq!(error_of(EndpointOptions { tls, ..options("https://x") }), "key_file also needs cert_file");
    }

    #[test]
    fn credentials_become_headers_and_exclude_each_other() {
        let mut options = options("http://x");
        options.username = Some("user".into());
        assert!(options.endpoint().unwrap_err().to_string().contains("--password"));

        options.password = Some("pass".into());
        options.org_id = Some("team-a".into());
        options.headers = vec!["X-Extra: 1".into()];
        let headers = options.endpoint().unwrap().headers;
        assert_eq!(headers["authorization"], "Basic dXNlcjpwYXNz");
        assert_eq!(headers["x-scope-orgid"], "team-a");
        assert_eq!(headers["x-extra"], "1");

        options.bearer_token = Some("t".into());
        assert!(options.endpoint().unwrap_err().to_string().contains("use only one of"));

        options.username = None;
        options.password = None;
        assert_eq!(options.endpoint().unwrap().headers["authorization"], "Bearer t");
    }
}
