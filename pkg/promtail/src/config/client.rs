//! The servers that get the entries, and the credentials for them.

use std::path::PathBuf;
use std::time::Duration;

use tailwater_model::{Backoff, Labels};
use tailwater_yaml::Node;

use super::Overrides;
use super::item::{Findings, Item};

/// The keys that all of Prometheus's HTTP clients have.
pub(super) const HTTP_KEYS: &str = "basic_auth bearer_token bearer_token_file authorization oauth2 tls_config proxy_url \
                                    no_proxy proxy_from_environment follow_redirects enable_http2";
pub(super) const TLS_KEYS: &str =
    "ca_file cert_file key_file server_name insecure_skip_verify min_version max_version ca cert key";
const KEYS: &str = "url name tenant_id external_labels batchwait batchsize timeout headers backoff_config \
                    drop_rate_limited_batches stream_lag_labels";
/// A longer pause would only delay the lines, since none is given up.
const MAX_BACKOFF: Duration = Duration::from_secs(10);

/// A text that is in the configuration, or in a file that is read for each use.
#[derive(Clone)]
pub enum Secret {
    /// The text itself.
    Text(String),
    /// The file.
    File(PathBuf),
}

impl Secret {
    fn parse(item: &Item<'_>, key: &str) -> Option<Self> {
        let file = item.get(&format!("{key}_file")).string().map(|path| Self::File(path.into()));
        item.get(key).string().map(Self::Text).or(file)
    }

    /// The present text.
    ///
    /// # Errors
    /// A text that names the file.
    pub fn read(&self) -> Result<String, String> {
        match self {
            Self::Text(text) => Ok(text.clone()),
            Self::File(path) => {
                tailwater_source::read_text(path).map(|text| text.trim().to_owned()).map_err(|e| e.to_string())
            }
        }
    }
}

/// The client credentials flow of OAuth 2.
#[derive(Clone)]
pub struct OAuth2 {
    /// The endpoint that issues tokens.
    pub token_url: String,
    /// The name of the client.
    pub client_id: String,
    /// The password of the client.
    pub client_secret: Secret,
    /// Further fields of the request.
    pub parameters: Vec<(String, String)>,
    /// TLS for `token_url`.
    pub tls: Tls,
}

/// The header `Authorization`.
#[derive(Clone)]
pub enum Authorization {
    /// A user and a password.
    Basic(Secret, Secret),
    /// A scheme, such as `Bearer`, and its credentials.
    Token(String, Secret),
    /// A token that has to be asked for.
    OAuth2(Box<OAuth2>),
}

impl Authorization {
    pub(super) fn parse(item: &Item<'_>) -> Option<Self> {
        let basic = item.get("basic_auth");
        let own = item.get("authorization");
        let oauth2 = item.get("oauth2");
        basic.keys("username username_file password password_file");
        own.keys("type credentials credentials_file");
        oauth2.keys("client_id client_secret client_secret_file token_url scopes endpoint_params tls_config");

        let or_empty = |item: &Item<'_>, key| Secret::parse(item, key).unwrap_or(Secret::Text(String::new()));
        let scopes = Some(oauth2.get("scopes").texts().join(" ")).filter(|scopes| !scopes.is_empty());
        let parameters = oauth2.get("endpoint_params").pairs().into_iter();
        let parameters = parameters.map(|(name, value)| (name.to_owned(), value.string().unwrap_or_default()));
        let scheme = own.get("type").string().unwrap_or("Bearer".to_owned());
        let all = [
            basic.is_set().then(|| Self::Basic(or_empty(&basic, "username"), or_empty(&basic, "password"))),
            Secret::parse(item, "bearer_token").map(|token| Self::Token("Bearer".to_owned(), token)),
            Secret::parse(&own, "credentials").map(|token| Self::Token(scheme, token)),
            oauth2.is_set().then(|| {
                Self::OAuth2(Box::new(OAuth2 {
                    token_url: oauth2.get("token_url").required().unwrap_or_default().to_owned(),
                    client_id: oauth2.get("client_id").required().unwrap_or_default().to_owned(),
                    client_secret: or_empty(&oauth2, "client_secret"),
                    parameters: parameters.chain(scopes.map(|scopes| ("scope".to_owned(), scopes))).collect(),
                    tls: Tls::parse(&oauth2.get("tls_config")),
                }))
            }),
        ];

        if all.iter().flatten().count() > 1 {
            item.error("use only one of basic_auth, bearer_token, authorization and oauth2");
        }
        all.into_iter().flatten().next()
    }
}

/// The TLS settings of a client.
#[derive(Clone, Debug, Default)]
pub struct Tls {
    /// The certificates to trust.
    pub ca_file: Option<PathBuf>,
    /// The client's certificate.
    pub cert_file: Option<PathBuf>,
    /// The private key of `cert_file`.
    pub key_file: Option<PathBuf>,
    /// The name in the server's certificate, if it is not the host.
    pub server_name: Option<String>,
    /// Accept every certificate.
    pub skips_verification: bool,
}

impl Tls {
    pub(super) fn parse(item: &Item<'_>) -> Self {
        Self::among_other_keys(item.keys(TLS_KEYS))
    }

    /// Reads the [`TLS_KEYS`] of an item whose keys the caller checks.
    pub(super) fn among_other_keys(item: &Item<'_>) -> Self {
        for key in ["ca", "cert", "key"].into_iter().filter(|key| item.get(key).string().is_some()) {
            item.get(key).error(format!("is not supported. Save it in a file, and name that with {key}_file"));
        }

        let path = |key| item.get(key).string().map(PathBuf::from);
        Self {
            ca_file: path("ca_file"),
            cert_file: path("cert_file"),
            key_file: path("key_file"),
            server_name: item.get("server_name").string(),
            skips_verification: item.get("insecure_skip_verify").is_true(),
        }
    }
}

/// A server that gets all entries.
#[derive(Clone)]
pub struct Client {
    /// The whole URL of pushes. It may have credentials.
    pub url: String,
    /// The tenant of entries that have none.
    pub tenant: Option<String>,
    /// The credentials, unless the URL has them.
    pub authorization: Option<Authorization>,
    /// The settings for `https` URLs.
    pub tls: Tls,
    /// The URL of an HTTP proxy.
    pub proxy: Option<String>,
    /// Use the proxy that `HTTP_PROXY` or `HTTPS_PROXY` names.
    pub uses_environment_proxy: bool,
    /// Further headers.
    pub headers: Vec<(String, String)>,
    pub(crate) labels: Labels,
    pub(crate) batch_wait: Duration,
    pub(crate) batch_bytes: usize,
    pub(crate) timeout: Duration,
    pub(crate) backoff: Backoff,
    pub(crate) drops_throttled: bool,
}

impl Client {
    fn parse(item: &Item<'_>, overrides: &Overrides) -> Option<Self> {
        item.keys(&format!("{KEYS} {HTTP_KEYS}"));
        let url = item.get("url");
        let backoff = item.get("backoff_config");
        backoff.keys("min_period max_period max_retries");
        if backoff.get("max_retries").number::<u64>().is_some() {
            backoff.get("max_retries").note("has no effect: a batch is sent until the server decides on it");
        }

        match url.required() {
            Some(text) if text.contains("${") && !overrides.expands_variables => {
                url.warn("has a variable, which only -config.expand-env=true replaces");
            }
            Some(text) if !text.starts_with("http://") && !text.starts_with("https://") => {
                url.error("write a URL such as http://loki:3100/loki/api/v1/push");
            }
            Some(text) if text.split('/').skip(3).all(str::is_empty) => {
                url.warn("has no path, so Loki would reject all lines; append /loki/api/v1/push");
            }
            _ => {}
        }

        let first =
            backoff.get("min_period").duration().unwrap_or(Duration::from_millis(500)).max(Duration::from_millis(1));
        let longest = backoff.get("max_period").duration().unwrap_or(MAX_BACKOFF).min(MAX_BACKOFF).max(first);
        let labels = overrides.labels.clone().into_iter().chain(item.get("external_labels").labels());
        let labels: std::collections::BTreeMap<_, _> =
            labels.map(|(name, value)| (name.into(), value.into())).collect();
        let headers = item.get("headers").pairs().into_iter();

        Some(Self {
            tenant: item.get("tenant_id").string(),
            authorization: Authorization::parse(item),
            tls: Tls::parse(&item.get("tls_config")),
            proxy: item.get("proxy_url").string(),
            uses_environment_proxy: item.get("proxy_from_environment").is_true(),
            headers: headers.map(|(name, value)| (name.to_owned(), value.string().unwrap_or_default())).collect(),
            labels: Labels::from_pairs(labels.into_iter().collect()),
            batch_wait: item.get("batchwait").duration().unwrap_or(Duration::from_secs(1)),
            batch_bytes: item.get("batchsize").size().unwrap_or(1 << 20),
            timeout: item.get("timeout").duration().filter(|time| !time.is_zero()).unwrap_or(Duration::from_secs(10)),
            backoff: Backoff::new(first, longest),
            drops_throttled: item.get("drop_rate_limited_batches").is_true(),
            url: url.string()?,
        })
    }

    /// `host:port` as the URL has it.
    pub(crate) fn host(&self) -> String {
        tailwater_private::url::without_user(&self.url).split(['/', '?', '#']).nth(2).unwrap_or_default().to_owned()
    }
}

/// The clients of the file, and that of the flags.
pub(super) fn parse_all(root: &Item<'_>, overrides: &Overrides, findings: &Findings) -> Vec<Client> {
    let mut flags = Node::default();
    let single = root.get("client");
    for (path, value) in &overrides.client {
        flags.value.set(&format!("client.{path}"), value);
    }

    let mut items = root.get("clients").list();
    let flags = findings.root(&flags).get("client");
    items.extend([single, flags].into_iter().filter(|item| item.get("url").is_set()));
    if items.is_empty() && !overrides.mode.is_dry_run {
        root.get("clients").error("there is no client; name a server with `clients: [{url: …}]` or -client.url");
    }
    items.iter().filter_map(|item| Client::parse(item, overrides)).collect()
}
