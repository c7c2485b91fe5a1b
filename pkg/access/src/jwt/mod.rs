//! Verification of JSON Web Tokens (docs/adr/0030-jwt-verification.md).
//!
//! Invariants: a token chooses neither its algorithm nor a key outside the configured ones, and
//! nothing is fetched. Every fault that needs no valid signature is [`CredentialError::Invalid`].

#[cfg(any(test, fuzzing))]
pub mod checks;
mod id_token;
mod keys;
mod object;
mod rules;
#[cfg(test)]
mod tests;
mod token;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use tailwater_model::{Digest, Timestamp};

pub use self::id_token::{IdToken, OidcConfig};
pub use self::keys::{Algorithm, Keys};
use self::object::Object;
use self::rules::{Grant, Rules};
use self::token::{Token, shown};
use crate::{Cause, CredentialError, Identity, Method, Roles, Tenants};

/// An issuer as configured.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IssuerConfig {
    /// The required `iss`. Empty if JWTs are not used.
    pub issuer: String,
    /// Values of which `aud` must contain one.
    pub audience: Vec<String>,
    /// File with public keys.
    pub keys_file: PathBuf,
    /// Address of the public keys, or of a discovery document that names it.
    pub keys_url: String,
    /// File with the certificates to trust when keys are fetched. Empty: those of this machine.
    pub ca_file: PathBuf,
    /// File with a shared secret.
    pub secret_file: PathBuf,
    /// Allowed algorithms. Empty: those of the keys.
    pub algorithms: Vec<Algorithm>,
    /// Tolerated difference of clocks.
    pub leeway: Duration,
    /// Longest time from `iat` to `exp`, or from now to `exp` without `iat`. Zero: unlimited.
    pub max_lifetime: Duration,
    /// Path of the claim with the name.
    pub name_claim: String,
    /// Path of the claim with the tenants.
    pub tenants_claim: String,
    /// Path of the claim with the role.
    pub role_claim: String,
    /// The first entry whose value the role claim has applies. Empty: the claim names the role.
    pub role_map: Vec<RoleMapping>,
    /// The tenants claim may be `*`.
    pub allow_all_tenants: bool,
}

impl Default for IssuerConfig {
    fn default() -> Self {
        Self {
            issuer: String::new(),
            audience: Vec::new(),
            keys_file: PathBuf::new(),
            keys_url: String::new(),
            ca_file: PathBuf::new(),
            secret_file: PathBuf::new(),
            algorithms: Vec::new(),
            leeway: Duration::from_secs(30),
            max_lifetime: Duration::from_secs(24 * 3600),
            name_claim: "sub".to_owned(),
            tenants_claim: "tenants".to_owned(),
            role_claim: "role".to_owned(),
            role_map: Vec::new(),
            allow_all_tenants: false,
        }
    }
}

impl IssuerConfig {
    fn is_issuer_of(&self, claims: &Object) -> bool {
        claims.text("iss") == Some(&self.issuer)
    }

    fn is_audience_of(&self, claims: &Object) -> bool {
        claims.texts("aud").iter().any(|audience| self.audience.iter().any(|ours| ours == audience))
    }

    fn allows(&self, algorithm: Algorithm) -> bool {
        self.algorithms.is_empty() || self.algorithms.contains(&algorithm)
    }
}

/// An entry of [`IssuerConfig::role_map`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RoleMapping {
    /// A value of the role claim.
    pub claim: String,
    /// The role that it gives.
    pub role: String,
    /// The tenants that it gives. `None`: those of the tenants claim.
    pub tenants: Option<Tenants>,
}

/// An issuer with its current keys.
#[derive(Clone, Debug)]
pub struct Issuer {
    /// The settings.
    pub config: IssuerConfig,
    /// The content of its key file, or the keys that were last fetched.
    pub keys: Keys,
}

/// Verifies a token. `hash` is that of its text. The first entry of `issuers` that accepts it
/// applies.
///
/// # Errors
/// The token is not accepted. The error is that of the entry with which it passed most checks.
pub fn verify(
    issuers: &[Issuer],
    roles: &Roles,
    text: &str,
    hash: &Digest,
    now: Timestamp,
) -> Result<Identity, CredentialError> {
    let token = Token::parse(text)?;
    let is_named =
        |issuer: &&Issuer| issuer.config.is_issuer_of(&token.claims) && issuer.config.is_audience_of(&token.claims);

    let mut refusal: Option<CredentialError> = None;
    for issuer in issuers.iter().filter(is_named) {
        match verify_with(issuer, roles, &token, hash, now) {
            Ok(identity) => return Ok(identity),
            Err(error) if refusal.as_ref().is_none_or(|earlier| earlier.cause() < error.cause()) => {
                refusal = Some(error);
            }
            Err(_) => {}
        }
    }
    Err(refusal.unwrap_or_else(|| misdirected(issuers, &token.claims)))
}

/// Returns the indexes of the issuers that a token names, and that have no key for it. Newer keys
/// may verify it.
#[must_use]
pub fn issuers_without_key(issuers: &[Issuer], text: &str) -> Vec<usize> {
    let Ok(token) = Token::parse(text) else { return Vec::new() };

    let lacks_key = |Issuer { config, keys }: &Issuer| {
        let is_named = config.is_issuer_of(&token.claims) && config.is_audience_of(&token.claims);
        is_named && config.allows(token.algorithm) && keys.find_signer(&token, "").is_err()
    };
    (0..issuers.len()).filter(|index| lacks_key(&issuers[*index])).collect()
}

/// The error of a token that names no configured pair of issuer and audience.
fn misdirected(issuers: &[Issuer], claims: &Object) -> CredentialError {
    let configs = || issuers.iter().map(|issuer| &issuer.config);
    let audiences: Vec<_> =
        configs().filter(|config| config.is_issuer_of(claims)).flat_map(|config| &config.audience).collect();

    if audiences.is_empty() {
        let known: Vec<_> = configs().map(|config| &config.issuer).collect();
        let detail = format!("iss is {}; auth.jwt.issuer allows {known:?}", shown(claims.get("iss")));
        return CredentialError::invalid(Cause::Issuer, detail);
    }

    let detail = format!("aud is {}; auth.jwt.audience allows {audiences:?}", shown(claims.get("aud")));
    CredentialError::invalid(Cause::Audience, detail)
}

fn verify_with(
    Issuer { config, keys }: &Issuer,
    roles: &Roles,
    token: &Token<'_>,
    hash: &Digest,
    now: Timestamp,
) -> Result<Identity, CredentialError> {
    if !config.allows(token.algorithm) {
        let detail = format!("auth.jwt.algorithms lacks {}", token.algorithm.name());
        return Err(CredentialError::invalid(Cause::Algorithm, detail));
    }
    let origin = if config.keys_url.is_empty() { "auth.jwt.keys_file" } else { "auth.jwt.keys_url" };
    let key = keys.find_signer(token, origin)?;

    let rules = Rules { section: "auth.jwt", config };
    let expires = rules.check_times(&token.claims, now)?;
    let name = rules.name(&token.claims)?;
    let Grant { role, tenants, .. } = rules.grant(roles, &token.claims, name)?;

    Ok(Identity {
        name: name.to_owned(),
        issuer: Some(config.issuer.clone()),
        method: Method::Jwt,
        credential: public_name(hash),
        anchor: key.fingerprint,
        role: Arc::clone(role),
        tenants,
        expires: Some(expires),
        agent: None,
    })
}

/// The name of the JWT with this hash in audit records and in the log.
#[must_use]
pub fn public_name(hash: &Digest) -> String {
    format!("sha256:{}", hash.short())
}
