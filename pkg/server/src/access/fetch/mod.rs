//! The keys of `auth.jwt.keys_url`, which are fetched, cached and renewed.
//!
//! Invariants:
//! * The keys that were last fetched stay in force for as long as their issuer is away.
//! * A JWT with an unknown key gets 401 only after a fetch has shown that its issuer lacks the key.
//!   Until then it gets 503, because senders drop their lines after a 401.

mod cache;
mod renewal;

use std::sync::Arc;

use axum::extract::Request;
use axum::http::StatusCode;
use futures_util::future::join_all;
use parking_lot::Mutex;
use tailwater_access::jwt::Keys;
use tailwater_config::{Config, ConfigError};
use tailwater_oidc::{Error, Transport};

use self::cache::KeyCache;
pub(super) use self::renewal::Renewal;
use super::presented::{self, Presented};
use super::{Access, CodedError, Need};
use crate::api_error::ApiError;

const SETTING: &str = "auth.jwt.keys_url";

/// An issuer whose keys are at a URL.
struct Publisher {
    /// Its place among all issuers.
    index: usize,
    issuer: String,
    url: String,
    transport: Transport,
    renewal: Renewal,
}

/// All issuers with a `keys_url`.
pub(super) struct FetchedKeys {
    publishers: Vec<Publisher>,
    cache: Mutex<KeyCache>,
}

/// A credential that newer keys may verify.
enum Doubt {
    /// A JWT that names the issuers with these indexes.
    Jwt(Vec<usize>),
    /// A cookie or ticket. Another member may have made it from a JWT with a new key.
    Signed,
}

impl FetchedKeys {
    /// Reads the cache. Blocks.
    ///
    /// # Errors
    /// The certificates for an issuer cannot be used.
    pub(super) fn open(config: &Config) -> Result<Self, ConfigError> {
        let mut publishers = Vec::new();
        for (index, issuer) in config.auth.issuers().enumerate().filter(|(_, issuer)| !issuer.keys_url.is_empty()) {
            let url = issuer.keys_url.clone();
            let transport = Transport::new(&issuer.ca_file, "auth.jwt.ca_file");
            transport.check(&url).map_err(|error| ConfigError { at: SETTING.to_owned(), what: error.to_string() })?;

            let issuer = issuer.issuer.clone();
            publishers.push(Publisher { index, issuer, url, transport, renewal: Renewal::default() });
        }

        let urls: Vec<_> = publishers.iter().map(|publisher| publisher.url.as_str()).collect();
        let cache = Mutex::new(KeyCache::open(&config.data_dir, &urls));
        Ok(Self { publishers, cache })
    }
}

/// Fetches the key that the credential of a request needs, if there is one to fetch. Precedes
/// [`super::admit`].
///
/// # Errors
/// 503 if the issuer is away.
pub(crate) fn fetch_missing_key<'a>(
    access: Option<&'a Access>,
    need: Need,
    request: &Request,
) -> impl Future<Output = Result<(), CodedError>> + use<'a> {
    let doubted = access.and_then(|access| Some((access, access.doubt_of(request, need)?)));

    async move {
        match doubted {
            // Boxed, because every push carries this future.
            Some((access, doubt)) => Box::pin(access.resolve(doubt)).await,
            None => Ok(()),
        }
    }
}

impl Access {
    /// Applies the cached keys. Blocks.
    pub(super) fn load_cached_keys(&self) {
        let cache = self.fetched.cache.lock();
        for Publisher { index, url, .. } in &self.fetched.publishers {
            if let Some(Ok(keys)) = cache.get(url).map(Keys::from_published) {
                self.set_keys(*index, keys);
            }
        }
    }

    /// Keeps the keys of issuers and of the provider current until the future is dropped.
    pub(crate) async fn fetch_keys(self: Arc<Self>) {
        let failures = &self.metrics.fetch_failures;
        let of_issuers = self.fetched.publishers.iter().map(|publisher| {
            let access = &self;
            publisher.renewal.run(SETTING, failures, move || access.fetch_from(publisher))
        });
        let of_provider = async {
            if let Some(provider) = &self.provider {
                provider.keep_current(failures).await;
            }
        };

        tokio::join!(join_all(of_issuers), of_provider);
    }

    /// Asks for new keys without waiting for them.
    pub(super) fn fetch_again(&self) {
        for publisher in &self.fetched.publishers {
            publisher.renewal.request();
        }
        if let Some(provider) = &self.provider {
            provider.renewal.request();
        }
    }

    async fn fetch_from(self: &Arc<Self>, publisher: &Publisher) -> Result<(), Error> {
        let document = tailwater_oidc::fetch_keys(&publisher.transport, &publisher.url, &publisher.issuer).await?;
        let keys = Keys::from_published(&document).map_err(|error| Error::Unavailable(error.to_string()))?;

        let access = Arc::clone(self);
        let index = publisher.index;
        let url = publisher.url.clone();
        let applying = tokio::task::spawn_blocking(move || {
            let mut cache = access.fetched.cache.lock();
            if access.credentials.borrow().issuers.has_keys(index, &keys) {
                return;
            }

            tracing::info!("{SETTING}: the keys that were fetched now apply");
            access.set_keys(index, keys);
            cache.set(&url, document);
        });
        applying.await.map_err(|error| Error::Unavailable(error.to_string()))
    }

    /// Like [`fetch_missing_key`], for the JWT of a sign-in.
    pub(super) async fn fetch_key_of(&self, text: &str) -> Result<(), CodedError> {
        let issuers = Arc::clone(&self.credentials.borrow().issuers);
        self.resolve(Doubt::Jwt(issuers.without_key_for(text))).await
    }

    fn doubt_of(&self, request: &Request, need: Need) -> Option<Doubt> {
        if self.fetched.publishers.is_empty() {
            return None;
        }

        let issuers = Arc::clone(&self.credentials.borrow().issuers);
        match presented::find(request, matches!(need, Need::Socket(_))).ok()? {
            Presented::Token { text, .. } => {
                let indexes = issuers.without_key_for(&text);
                (!indexes.is_empty()).then_some(Doubt::Jwt(indexes))
            }
            Presented::Signed { text, .. } => super::signed::lacks_anchor(&text, &issuers).then_some(Doubt::Signed),
        }
    }

    async fn resolve(&self, doubt: Doubt) -> Result<(), CodedError> {
        let is_concerned = |publisher: &&Publisher| match &doubt {
            Doubt::Jwt(indexes) => indexes.contains(&publisher.index),
            Doubt::Signed => true,
        };
        let demands = self.fetched.publishers.iter().filter(is_concerned).map(|publisher| publisher.renewal.demand());
        let outcomes = join_all(demands).await;

        // A stale cookie must get its 401, or the page could not offer another way to sign in.
        if matches!(doubt, Doubt::Signed) || outcomes.iter().all(Result::is_ok) {
            return Ok(());
        }

        let text = "the key of the token is unknown, and its issuer cannot be asked at present";
        let error = ApiError::new(StatusCode::SERVICE_UNAVAILABLE, text).retry_after(5);
        Err(self.counted(CodedError::with_code(error, "provider_unavailable")))
    }
}
