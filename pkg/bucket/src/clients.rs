//! HTTP clients with the settings of `object_store` and our own judge of certificates.
//!
//! The connector of `object_store` takes no verifier, so its settings are applied here.

use std::error::Error as StdError;
use std::sync::Arc;
use std::time::Duration;

use object_store::client::{HttpClient, HttpConnector};
use object_store::{ClientConfigKey as Key, ClientOptions};
use reqwest::dns::{Addrs, Name, Resolve, Resolving};
use reqwest::{Client, ClientBuilder, NoProxy, Proxy};
use rustls::{CertificateError, ClientConfig};
use tailwater_net::tls::{Verifier, config_builder};

use crate::settings::is_true;
use crate::{Network, causes};

/// Creates the clients of a bucket and of its token services.
#[derive(Clone, Debug)]
pub(crate) struct Connector {
    verifier: Arc<Verifier>,
    connect: fn(Clients) -> object_store::Result<HttpClient>,
}

impl Connector {
    pub(crate) fn new(verifier: Verifier, network: &Network) -> Self {
        Self { verifier: Arc::new(verifier), connect: network.connect }
    }
}

impl HttpConnector for Connector {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        (self.connect)(Clients { verifier: Arc::clone(&self.verifier), options: options.clone() })
    }
}

/// A factory of HTTP clients with equal settings.
#[derive(Debug)]
pub struct Clients {
    verifier: Arc<Verifier>,
    options: ClientOptions,
}

impl Clients {
    /// Creates clients that trust no certificate.
    pub fn without_tls(options: ClientOptions) -> Self {
        Self { verifier: Arc::new(Verifier::trusting_none()), options }
    }

    /// Removes the limit on the duration of a whole request.
    #[must_use]
    pub fn without_timeout(self) -> Self {
        Self { options: self.options.with_timeout_disabled(), ..self }
    }

    /// Creates a client that reuses connections.
    ///
    /// # Errors
    /// A setting is invalid.
    pub fn pooled(&self) -> object_store::Result<Client> {
        self.builder()?.build().map_err(invalid)
    }

    /// Creates a client that opens a connection for each request.
    ///
    /// # Errors
    /// A setting is invalid.
    pub fn unpooled(&self) -> object_store::Result<Client> {
        self.builder()?.pool_max_idle_per_host(0).build().map_err(invalid)
    }

    fn builder(&self) -> object_store::Result<ClientBuilder> {
        // Decompression would hide the sizes of objects.
        let mut builder = Client::builder()
            .no_gzip()
            .no_brotli()
            .no_zstd()
            .no_deflate()
            .tls_backend_preconfigured(self.tls())
            .https_only(!self.is_on(Key::AllowHttp))
            .http2_keep_alive_while_idle(self.is_on(Key::Http2KeepAliveWhileIdle))
            .http2_keep_alive_interval(self.duration(Key::Http2KeepAliveInterval)?);

        if let Some(agent) = self.text(Key::UserAgent) {
            builder = builder.user_agent(agent);
        }
        if let Some(url) = self.text(Key::ProxyUrl) {
            let excluded = self.text(Key::ProxyExcludes).and_then(|hosts| NoProxy::from_string(&hosts));
            builder = builder.proxy(Proxy::all(url).map_err(invalid)?.no_proxy(excluded));
        }
        if self.is_on(Key::RandomizeAddresses) {
            builder = builder.dns_resolver(Arc::new(ShuffledAddresses));
        }

        if let Some(timeout) = self.duration(Key::Timeout)? {
            builder = builder.timeout(timeout);
        }
        if let Some(timeout) = self.duration(Key::ConnectTimeout)? {
            builder = builder.connect_timeout(timeout);
        }
        if let Some(timeout) = self.duration(Key::ReadTimeout)? {
            builder = builder.read_timeout(timeout);
        }
        if let Some(timeout) = self.duration(Key::PoolIdleTimeout)? {
            builder = builder.pool_idle_timeout(timeout);
        }
        if let Some(timeout) = self.duration(Key::Http2KeepAliveTimeout)? {
            builder = builder.http2_keep_alive_timeout(timeout);
        }

        if let Some(count) = self.text(Key::PoolMaxIdlePerHost) {
            builder = builder.pool_max_idle_per_host(count.parse().map_err(invalid)?);
        }
        if let Some(bytes) = self.text(Key::Http2MaxFrameSize) {
            builder = builder.http2_max_frame_size(bytes.parse::<u32>().map_err(invalid)?);
        }
        if self.is_on(Key::Http2Only) {
            builder = builder.http2_prior_knowledge();
        } else if self.is_on(Key::Http1Only) {
            builder = builder.http1_only();
        }
        Ok(builder)
    }

    fn tls(&self) -> ClientConfig {
        let verifier = Arc::<Verifier>::clone(&self.verifier);
        let mut config = config_builder().dangerous().with_custom_certificate_verifier(verifier).with_no_client_auth();

        if self.is_on(Key::Http2Only) || !self.is_on(Key::Http1Only) {
            config.alpn_protocols.push(b"h2".to_vec());
        }
        if !self.is_on(Key::Http2Only) {
            config.alpn_protocols.push(b"http/1.1".to_vec());
        }
        config
    }

    fn text(&self, key: Key) -> Option<String> {
        self.options.get_config_value(&key)
    }

    fn is_on(&self, key: Key) -> bool {
        self.text(key).is_some_and(|text| is_true(&text))
    }

    fn duration(&self, key: Key) -> object_store::Result<Option<Duration>> {
        let parse = |text: String| humantime::parse_duration(&text);
        self.text(key).map(parse).transpose().map_err(|error| invalid(format!("{}: {error}", key.as_ref())))
    }
}

fn invalid(error: impl Into<Box<dyn StdError + Send + Sync>>) -> object_store::Error {
    object_store::Error::Generic { store: "HTTP client", source: error.into() }
}

/// Spreads connections over all addresses of a store.
struct ShuffledAddresses;

impl Resolve for ShuffledAddresses {
    fn resolve(&self, name: Name) -> Resolving {
        Box::pin(async move {
            let mut addresses: Vec<_> = tokio::net::lookup_host((name.as_str(), 0)).await?.collect();
            fastrand::shuffle(&mut addresses);
            Ok(Box::new(addresses.into_iter()) as Addrs)
        })
    }
}

/// The message of a root cause. For a refused certificate it is the verifier's own sentence, which
/// rustls would print as a debug value.
pub fn describe(cause: &(dyn StdError + 'static)) -> String {
    match certificate_error(cause) {
        Some(CertificateError::Other(reason)) => reason.to_string(),
        _ => cause.to_string(),
    }
}

/// Returns true if a request has failed because the certificate of its server is not accepted.
pub fn is_refused_certificate(error: &object_store::Error) -> bool {
    causes(error).any(|cause| certificate_error(cause).is_some())
}

fn certificate_error<'a>(cause: &'a (dyn StdError + 'static)) -> Option<&'a CertificateError> {
    // An I/O error does not list its payload as its source.
    let mut inner = cause;
    while let Some(payload) = inner.downcast_ref::<std::io::Error>().and_then(std::io::Error::get_ref) {
        inner = payload;
    }

    match inner.downcast_ref()? {
        rustls::Error::InvalidCertificate(error) => Some(error),
        _ => None,
    }
}
