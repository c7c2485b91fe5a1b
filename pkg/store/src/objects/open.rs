//! Opening a storage URL: choice of the backend, credentials and TLS.
//!
//! Credentials and endpoints come from the environment variables of the providers' own tools
//! (`AWS_*`, `GOOGLE_*`, `AZURE_*`). The configuration takes precedence. The crate `object_store`
//! makes one attempt per request. Retries are made here, so that all backends have the same time
//! budgets.

use std::collections::BTreeMap;
use std::fmt;
use std::path::Path as FilePath;
use std::sync::{Arc, Once};
use std::time::Duration;

use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey, S3ConditionalPut};
use object_store::azure::{AzureConfigKey, MicrosoftAzureBuilder};
use object_store::gcp::{GoogleCloudStorageBuilder, GoogleConfigKey};
use object_store::memory::InMemory;
use object_store::multipart::MultipartStore;
use object_store::{BackoffConfig, Certificate, ClientConfigKey, ClientOptions, ObjectStore, RetryConfig};
use tailwater_private::url::{hide_secrets, hide_secrets_in};

use super::addressing::Addressing;
use super::conditions::WriteGate;
use super::emulation::WriteLocks;
use super::folder::Folder;
use super::metrics::ObjectMetrics;
use super::outage::OutageTracker;
use super::slots::Slots;
use super::transport::Connector;
use super::url::{Scheme, StorageUrl};
use super::{Objects, ObjectsInner};
use crate::Error;

/// Default of [`Options::concurrency`].
const DEFAULT_CONCURRENCY: usize = 64;

/// Bound of the timeout of a request, so that deadlines cannot overflow.
const MAX_REQUEST_TIMEOUT: Duration = Duration::from_secs(365 * 24 * 3600);

/// Shortest timeout of connecting. It allows for lost packets.
const MIN_CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// Part of the TLS library's error if it finds no root certificates.
const NO_ROOTS: &str = "No CA certificates";

/// Access to the storage. By default everything comes from the environment.
#[derive(Clone, Debug)]
pub struct Options {
    /// Endpoint such as `http://127.0.0.1:9000`; by default the provider's.
    pub endpoint: Option<String>,
    /// S3 region.
    pub region: Option<String>,
    /// S3 access key.
    pub access_key_id: Option<String>,
    /// Secret of the access key.
    pub secret_access_key: Option<Secret>,
    /// True if endpoints without TLS are allowed.
    pub allow_http: Option<bool>,
    /// True if S3 URLs have the bucket in the path (the default) instead of the host name.
    pub path_style: Option<bool>,
    /// Further settings of the URL's backend.
    pub backend: BTreeMap<BackendOption, Secret>,
    /// Timeouts.
    pub timing: Timing,
    /// Limit of concurrent operations below one top-level folder, at least 1. All folders together
    /// have three times as many.
    pub concurrency: usize,
    /// True if no other process writes to the storage. A storage that ignores conditions is then
    /// accepted.
    pub single_writer: bool,
}

/// A setting of a backend.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum BackendOption {
    /// Endpoint of Google or Azure. One with `http://` is allowed.
    Endpoint,
    /// `true`: accept any certificate of the service.
    SkipVerification,
    /// File with further certificate authorities (PEM).
    S3CaFile,
    /// Token of temporary credentials.
    S3SessionToken,
    /// Server-side encryption: `AES256` or `aws:kms`.
    S3Encryption,
    /// Key for `aws:kms`.
    S3KmsKeyId,
    /// Key of a service account (JSON).
    GoogleServiceAccount,
    /// Name of the storage account.
    AzureAccount,
    /// Key of the storage account.
    AzureKey,
    /// Shared access signature.
    AzureSignature,
    /// ID of a service principal or managed identity.
    AzureClientId,
    /// Secret of a service principal.
    AzureClientSecret,
    /// Directory of a service principal.
    AzureTenantId,
    /// URL of the login service.
    AzureAuthority,
}

impl Options {
    /// The backend options as settings of `object_store`.
    fn backend_settings(&self) -> impl Iterator<Item = (&str, &str)> {
        self.backend.iter().filter_map(|(option, Secret(value))| {
            let key = match option {
                BackendOption::Endpoint => return value.starts_with("http://").then_some(("allow_http", "true")),
                BackendOption::S3CaFile => return None,
                BackendOption::SkipVerification => "allow_invalid_certificates",
                BackendOption::S3SessionToken => "aws_session_token",
                BackendOption::S3Encryption => "aws_server_side_encryption",
                BackendOption::S3KmsKeyId => "aws_sse_kms_key_id",
                BackendOption::GoogleServiceAccount => "google_service_account_key",
                BackendOption::AzureAccount => "azure_storage_account_name",
                BackendOption::AzureKey => "azure_storage_account_key",
                BackendOption::AzureSignature => "azure_storage_sas_key",
                BackendOption::AzureClientId => "azure_client_id",
                BackendOption::AzureClientSecret => "azure_client_secret",
                BackendOption::AzureTenantId => "azure_tenant_id",
                BackendOption::AzureAuthority => "azure_authority_host",
            };
            Some((key, value.as_str()))
        })
    }

    fn backend_endpoint(&self) -> Option<&String> {
        self.endpoint.as_ref().or(self.backend.get(&BackendOption::Endpoint).map(|Secret(url)| url))
    }
}

/// Timeouts of operations.
#[derive(Clone, Copy, Debug)]
pub struct Timing {
    /// Longest time for which an attempt may neither send nor receive anything.
    pub attempt: Duration,
    /// Timeout of connecting.
    pub connect: Duration,
    /// Time for which a failing read is retried. It is short because queries wait for it.
    pub reads: Duration,
    /// Time for which a failing write, or one part of a large object, is retried.
    pub writes: Duration,
}

impl Timing {
    /// Derives all timeouts from that of a request.
    #[must_use]
    pub fn from_request_timeout(timeout: Duration) -> Self {
        let timeout = timeout.min(MAX_REQUEST_TIMEOUT);
        Self { attempt: timeout, connect: (timeout / 6).max(MIN_CONNECT_TIMEOUT), reads: timeout / 3, writes: timeout }
    }
}

/// A string that is hidden in debug output.
#[derive(Clone)]
pub struct Secret(pub String);

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("…")
    }
}

impl Default for Options {
    fn default() -> Self {
        Self {
            endpoint: None,
            region: None,
            access_key_id: None,
            secret_access_key: None,
            allow_http: None,
            path_style: None,
            backend: BTreeMap::new(),
            timing: Timing::default(),
            concurrency: DEFAULT_CONCURRENCY,
            single_writer: false,
        }
    }
}

impl Default for Timing {
    fn default() -> Self {
        Self::from_request_timeout(Duration::from_secs(30))
    }
}

/// An opened backend.
struct Opened {
    store: Arc<dyn ObjectStore>,
    /// Multipart interface for large objects, if the backend has one.
    parts: Option<Arc<dyn MultipartStore>>,
    folder: Option<Folder>,
}

/// Opens the backend that a URL names.
pub(super) fn open(url: &str, options: &Options, write: bool) -> Result<Objects, Error> {
    let url = StorageUrl::parse(url)?;
    let opened = match url.scheme {
        Scheme::Memory => {
            let store = Arc::new(InMemory::new());
            Opened { parts: Some(Arc::clone(&store) as _), store, folder: None }
        }
        Scheme::Folder => {
            let folder = Folder::open(FilePath::new(&url.root), write)?;
            Opened { store: folder.store(), parts: None, folder: Some(folder) }
        }
        Scheme::S3 | Scheme::Google | Scheme::Azure => open_remote(&url, options)?,
    };
    let metrics = ObjectMetrics::new();
    let is_local = matches!(url.scheme, Scheme::Memory | Scheme::Folder);
    metrics.set_conditions(if is_local { "supported" } else { "unchecked" });
    Ok(Objects(Arc::new(ObjectsInner {
        last_errors: super::retry::LastErrors::default(),
        lacks_bucket: false.into(),
        store: opened.store,
        parts: opened.parts,
        folder: opened.folder,
        url,
        timing: options.timing,
        slots: Slots::new(options.concurrency),
        gate: WriteGate::new(options.single_writer),
        write_locks: WriteLocks::default(),
        outage: OutageTracker::new(),
        metrics,
        writable: write,
    })))
}

fn open_remote(url: &StorageUrl, options: &Options) -> Result<Opened, Error> {
    install_tls();
    let built = match url.scheme {
        Scheme::Google => google(url, options),
        Scheme::Azure => azure(url, options),
        _ => s3(url, options),
    };
    built.map_err(|error| match error {
        Error::Config { reason } => Error::Config { reason: format!("storage {}: {reason}", url.url_of("")) },
        other => other,
    })
}

/// Installs the TLS implementation, once per process. An implementation that is already installed
/// stays.
fn install_tls() {
    static ONCE: Once = Once::new();
    ONCE.call_once(|| {
        let _already_chosen = rustls::crypto::ring::default_provider().install_default();
    });
}

fn config(error: &object_store::Error) -> Error {
    let mut reason = error.to_string();
    let mut cause: Option<&dyn std::error::Error> = std::error::Error::source(error);
    while let Some(error) = cause {
        let text = error.to_string();
        if !reason.contains(&text) {
            reason = format!("{reason}: {text}");
        }
        cause = error.source();
    }
    if reason.contains(NO_ROOTS) {
        reason += "; install the package ca-certificates, or name a file of root certificates in SSL_CERT_FILE";
    }
    Error::Config { reason: hide_secrets_in(&reason) }
}

/// Creates a client. Without root certificates this fails, unless the client is configured to trust
/// none. That is the fallback for endpoints without TLS.
fn build<T>(endpoint: Option<&str>, build: impl Fn(bool) -> object_store::Result<T>) -> Result<T, Error> {
    let plain = endpoint.is_some_and(|endpoint| endpoint.starts_with("http://"));
    match build(false).map_err(|error| config(&error)) {
        Err(error) if plain && error.to_string().contains(NO_ROOTS) => build(true).map_err(|error| config(&error)),
        built => built,
    }
}

/// Disables the retries of `object_store`, since [`Retry`](super::retry::Retry) makes them.
fn no_retries() -> RetryConfig {
    RetryConfig { backoff: BackoffConfig::default(), max_retries: 0, retry_timeout: Duration::ZERO }
}

/// Client settings that all backends share.
fn client_settings(options: &Options) -> Vec<(ClientConfigKey, String)> {
    let millis = |time: Duration| format!("{}ms", time.as_millis().max(1));
    let mut settings = vec![
        (ClientConfigKey::ConnectTimeout, millis(options.timing.connect)),
        (ClientConfigKey::UserAgent, concat!("tailwater/", env!("CARGO_PKG_VERSION")).to_owned()),
    ];
    if let Some(allow) = options.allow_http {
        settings.push((ClientConfigKey::AllowHttp, allow.to_string()));
    }
    settings
}

/// Returns true for the texts that `object_store` reads as true.
pub(super) fn is_true(text: &str) -> bool {
    ["1", "true", "on", "yes", "y"].iter().any(|word| text.eq_ignore_ascii_case(word))
}

/// Refuses endpoints for which every request would fail.
fn check_endpoint(endpoint: Option<&str>, allow_http: Option<&str>) -> Result<(), Error> {
    let Some(endpoint) = endpoint else { return Ok(()) };
    let reason = if endpoint.starts_with("http://") {
        if allow_http.is_some_and(|allowed| matches!(allowed, "true" | "1")) {
            return Ok(());
        }
        "is without TLS; if that is meant, set storage.s3.allow_http: true, or AWS_ALLOW_HTTP=true (GOOGLE_ALLOW_HTTP, AZURE_ALLOW_HTTP)"
    } else if endpoint.starts_with("https://") {
        return Ok(());
    } else {
        "has to begin with https:// or http://"
    };
    Err(Error::Config { reason: format!("the endpoint {} {reason}", hide_secrets(endpoint)) })
}

fn s3(url: &StorageUrl, options: &Options) -> Result<Opened, Error> {
    let mut builder = AmazonS3Builder::from_env()
        .with_url(&url.root)
        .with_conditional_put(S3ConditionalPut::ETagMatch)
        .with_disable_bulk_delete(true)
        .with_retry(no_retries());
    let mut connector = Connector::new(options.timing.connect);
    if let Some(Secret(file)) = options.backend.get(&BackendOption::S3CaFile) {
        let pem = std::fs::read(file).map_err(|error| Error::Config { reason: format!("CA file {file}: {error}") })?;
        let roots = Certificate::from_pem_bundle(&pem).map_err(|error| config(&error))?;
        builder = builder
            .with_client_options(roots.into_iter().fold(ClientOptions::new(), ClientOptions::with_root_certificate));
        connector.roots = pem;
    }
    builder = builder.with_http_connector(connector);
    for (key, value) in options.backend_settings() {
        builder = builder.with_config(key.parse().map_err(|error| config(&error))?, value);
    }
    for (key, value) in client_settings(options) {
        builder = builder.with_config(AmazonS3ConfigKey::Client(key), value);
    }
    let settings = [
        (AmazonS3ConfigKey::S3Endpoint, options.endpoint.clone()),
        (AmazonS3ConfigKey::Region, options.region.clone()),
        (AmazonS3ConfigKey::AccessKeyId, options.access_key_id.clone()),
        (AmazonS3ConfigKey::SecretAccessKey, options.secret_access_key.as_ref().map(|secret| secret.0.clone())),
        (AmazonS3ConfigKey::VirtualHostedStyleRequest, options.path_style.map(|path| (!path).to_string())),
    ];
    for (key, value) in settings {
        if let Some(value) = value {
            builder = builder.with_config(key, value);
        }
    }
    let setting = |key| builder.get_config_value(&key);
    let endpoint = setting(AmazonS3ConfigKey::S3Endpoint).or_else(|| setting(AmazonS3ConfigKey::Endpoint));
    let allow_http = setting(AmazonS3ConfigKey::Client(ClientConfigKey::AllowHttp));
    check_endpoint(endpoint.as_deref(), allow_http.as_deref())?;
    if setting(AmazonS3ConfigKey::VirtualHostedStyleRequest).is_some_and(|value| is_true(&value)) {
        builder = match Addressing::prefer_host(endpoint.as_deref(), url.root.trim_start_matches("s3://")) {
            Addressing::Path => builder.with_virtual_hosted_style_request(false),
            Addressing::Host(None) => builder,
            Addressing::Host(Some(endpoint)) => builder.with_config(AmazonS3ConfigKey::S3Endpoint, endpoint),
        };
    }
    let store = Arc::new(build(endpoint.as_deref(), |without_roots| {
        let roots = AmazonS3ConfigKey::Client(ClientConfigKey::NoSystemCertificates);
        let builder = builder.clone();
        if without_roots { builder.with_config(roots, "true").build() } else { builder.build() }
    })?);
    Ok(Opened { parts: Some(Arc::clone(&store) as _), store, folder: None })
}

fn google(url: &StorageUrl, options: &Options) -> Result<Opened, Error> {
    let mut builder = GoogleCloudStorageBuilder::from_env()
        .with_url(&url.root)
        .with_retry(no_retries())
        .with_http_connector(Connector::new(options.timing.connect));
    for (key, value) in client_settings(options) {
        builder = builder.with_config(GoogleConfigKey::Client(key), value);
    }
    for (key, value) in options.backend_settings() {
        builder = builder.with_config(key.parse().map_err(|error| config(&error))?, value);
    }
    if let Some(endpoint) = options.backend_endpoint() {
        builder = builder.with_base_url(endpoint);
    }
    let endpoint = builder.get_config_value(&GoogleConfigKey::BaseUrl);
    let allow_http = builder.get_config_value(&GoogleConfigKey::Client(ClientConfigKey::AllowHttp));
    check_endpoint(endpoint.as_deref(), allow_http.as_deref())?;
    let store = Arc::new(build(endpoint.as_deref(), |without_roots| {
        let roots = GoogleConfigKey::Client(ClientConfigKey::NoSystemCertificates);
        let builder = builder.clone();
        if without_roots { builder.with_config(roots, "true").build() } else { builder.build() }
    })?);
    Ok(Opened { parts: Some(Arc::clone(&store) as _), store, folder: None })
}

fn azure(url: &StorageUrl, options: &Options) -> Result<Opened, Error> {
    let mut builder = MicrosoftAzureBuilder::from_env()
        .with_url(&url.root)
        .with_retry(no_retries())
        .with_http_connector(Connector::new(options.timing.connect));
    for (key, value) in client_settings(options) {
        builder = builder.with_config(AzureConfigKey::Client(key), value);
    }
    for (key, value) in options.backend_settings() {
        builder = builder.with_config(key.parse().map_err(|error| config(&error))?, value);
    }
    if let Some(endpoint) = options.backend_endpoint() {
        builder = builder.with_endpoint(endpoint.clone());
    }
    let endpoint = builder.get_config_value(&AzureConfigKey::Endpoint);
    let allow_http = builder.get_config_value(&AzureConfigKey::Client(ClientConfigKey::AllowHttp));
    check_endpoint(endpoint.as_deref(), allow_http.as_deref())?;
    let store = Arc::new(build(endpoint.as_deref(), |without_roots| {
        let roots = AzureConfigKey::Client(ClientConfigKey::NoSystemCertificates);
        let builder = builder.clone();
        if without_roots { builder.with_config(roots, "true").build() } else { builder.build() }
    })?);
    Ok(Opened { parts: Some(Arc::clone(&store) as _), store, folder: None })
}
