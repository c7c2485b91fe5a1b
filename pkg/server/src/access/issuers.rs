//! The issuers of JWTs with their current keys, and the provider's rules for sign-ins.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tailwater_access::jwt::{self, Issuer, IssuerConfig, Keys};
use tailwater_access::{BoundedMap, CredentialError, Identity, Method, Roles};
use tailwater_config::AuthConfig;
use tailwater_model::{Digest, Timestamp};

use super::seal::Anchor;

/// Most verified JWTs that are remembered, and the longest time for that.
const MAX_VERIFIED: usize = 10_000;
const VERIFIED_LIFETIME: Duration = Duration::from_secs(60);

/// The issuers, and the JWTs that their current keys have verified.
pub(super) struct Issuers {
    issuers: Vec<Issuer>,
    provider: SignInRules,
    verified: Mutex<BoundedMap<Digest, (Arc<Identity>, Timestamp)>>,
}

/// The anchors of sign-ins at the provider. Empty without one.
#[derive(Clone, Default)]
struct SignInRules {
    issuer: String,
    anchors: Vec<Digest>,
}

impl Default for Issuers {
    fn default() -> Self {
        Self::new(Vec::new(), SignInRules::default())
    }
}

impl Issuers {
    fn new(issuers: Vec<Issuer>, provider: SignInRules) -> Self {
        Self { issuers, provider, verified: Mutex::new(BoundedMap::new(MAX_VERIFIED)) }
    }

    pub(super) fn without_keys(config: &AuthConfig) -> Self {
        let without_keys = |config: &IssuerConfig| Issuer { config: config.clone(), keys: Keys::default() };
        let provider =
            config.provider().map(|oidc| SignInRules { issuer: oidc.provider.issuer.clone(), anchors: oidc.anchors() });

        Self::new(config.issuers().map(without_keys).collect(), provider.unwrap_or_default())
    }

    /// These issuers, of which the one with this index has other keys.
    pub(super) fn with_keys(&self, index: usize, keys: Keys) -> Self {
        let mut issuers = self.issuers.clone();
        issuers[index].keys = keys;
        Self::new(issuers, self.provider.clone())
    }

    /// Returns true if the issuer with this index has exactly these keys.
    pub(super) fn has_keys(&self, index: usize, keys: &Keys) -> bool {
        self.issuers[index].keys == *keys
    }

    pub(super) fn verify(
        &self,
        roles: &Roles,
        text: &str,
        hash: &Digest,
        now: Timestamp,
    ) -> Result<Arc<Identity>, CredentialError> {
        if let Some((identity, until)) = self.verified.lock().get(hash)
            && now < *until
        {
            return Ok(Arc::clone(identity));
        }

        let identity = Arc::new(jwt::verify(&self.issuers, roles, text, hash, now)?);

        let until = identity.expires.unwrap_or(now).min(now.saturating_add(VERIFIED_LIFETIME));
        self.verified.lock().insert(*hash, (Arc::clone(&identity), until));
        Ok(identity)
    }

    /// The indexes of the issuers that a JWT names, and that have no key for it.
    pub(super) fn without_key_for(&self, text: &str) -> Vec<usize> {
        if self.verified.lock().get(&Digest::of(text.as_bytes())).is_some() {
            return Vec::new();
        }
        jwt::issuers_without_key(&self.issuers, text)
    }

    /// Each key with its issuer, and each rule of the provider.
    pub(super) fn anchors(&self) -> impl Iterator<Item = Anchor<'_>> {
        let of_keys = self.issuers.iter().flat_map(|Issuer { config, keys }| {
            keys.fingerprints().map(|digest| Anchor { digest: *digest, issuer: Some(&config.issuer) })
        });
        let SignInRules { issuer, anchors } = &self.provider;
        let of_rules = anchors.iter().map(|digest| Anchor { digest: *digest, issuer: Some(issuer) });

        of_keys.chain(of_rules)
    }

    /// The kind of the identities with one of [`Self::anchors`].
    pub(super) fn method_of(&self, anchor: &Anchor<'_>) -> Method {
        if self.provider.anchors.contains(&anchor.digest) { Method::Oidc } else { Method::Jwt }
    }

    /// Returns true if the issuer of an identity still has its key or rule.
    pub(super) fn has_anchor_of(&self, identity: &Identity) -> bool {
        let issuer = identity.issuer.as_deref();
        self.anchors().any(|anchor| anchor.digest == identity.anchor && (issuer.is_none() || anchor.issuer == issuer))
    }
}
