//! Verification of JSON Web Tokens (docs/adr/0030-jwt-verification.md).
//!
//! Invariants: a token chooses neither its algorithm nor a key outside the configured ones, and
//! nothing is fetched. Every fault that needs no valid signature is [`CredentialError::Invalid`].

#[cfg(any(test, fuzzing))]
pub mod checks;
mod keys;
mod object;
#[cfg(test)]
mod tests;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use tailwater_model::{Digest, Timestamp};

pub use self::keys::{Algorithm, Keys};
use self::object::Object;
use crate::identity::is_name;
use crate::{CredentialError, Identity, Method, Role, Roles, Tenants};

const MAX_TOKEN_BYTES: usize = 8 << 10;
const MAX_NAME_CHARS: usize = 200;

/// The values of `typ` that stand for an access token.
const TYPES: [&str; 3] = ["JWT", "at+jwt", "application/at+jwt"];

/// An issuer as configured.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IssuerConfig {
    /// The required `iss`. Empty if JWTs are not used.
    pub issuer: String,
    /// Values of which `aud` must contain one.
    pub audience: Vec<String>,
    /// File with public keys.
    pub keys_file: PathBuf,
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
    /// Returns true if the claims name this issuer and this server.
    fn is_named_by(&self, claims: &Object) -> bool {
        let is_ours = |audience: &&str| self.audience.iter().any(|ours| ours == audience);
        claims.text("iss") == Some(&self.issuer) && claims.texts("aud").iter().any(is_ours)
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
    /// The content of its key file.
    pub keys: Keys,
}

/// An accepted token.
#[derive(Debug)]
pub struct Verified {
    /// Its holder. The identity expires with `exp`.
    pub identity: Identity,
    /// The time until which requests are accepted: `exp` and the leeway.
    pub accepted_until: Timestamp,
}

/// A token that has a valid signature and is meant for this server.
struct Signed<'a> {
    config: &'a IssuerConfig,
    key_fingerprint: Digest,
    claims: Object,
}

/// The role that the claims give.
struct Grant<'a> {
    role: &'a Arc<Role>,
    /// The tenants of the entry of [`IssuerConfig::role_map`], which replace the claimed ones.
    tenants: Option<&'a Tenants>,
}

/// Verifies a token. `hash` is that of its text.
///
/// # Errors
/// The token is not accepted.
pub fn verify(
    issuers: &[Issuer],
    roles: &Roles,
    text: &str,
    hash: &Digest,
    now: Timestamp,
) -> Result<Verified, CredentialError> {
    let Signed { config, key_fingerprint, claims } = verify_signature(issuers, text).ok_or(CredentialError::Invalid)?;
    let expires = check_times(config, &claims, now)?;

    let name =
        claims.text(&config.name_claim).filter(|name| is_name(name, MAX_NAME_CHARS)).ok_or(CredentialError::Invalid)?;
    let grant = find_grant(config, roles, &claims)
        .ok_or_else(|| CredentialError::NotEntitled(format!("no role for {name}")))?;
    let tenants = match grant.tenants {
        Some(mapped) => mapped.clone(),
        None => claimed_tenants(config, &claims, name)?,
    };

    let identity = Identity {
        name: name.to_owned(),
        method: Method::Jwt,
        credential: format!("sha256:{}", hash.short()),
        anchor: key_fingerprint,
        role: Arc::clone(grant.role),
        tenants,
        expires: Some(expires),
        agent: None,
    };
    Ok(Verified { identity, accepted_until: expires.saturating_add(config.leeway) })
}

/// The fingerprints of all keys.
pub fn fingerprints(issuers: &[Issuer]) -> impl Iterator<Item = &Digest> {
    issuers.iter().flat_map(|issuer| &issuer.keys.0).map(|key| &key.fingerprint)
}

fn verify_signature<'a>(issuers: &'a [Issuer], text: &str) -> Option<Signed<'a>> {
    if text.len() > MAX_TOKEN_BYTES {
        return None;
    }

    let (message, signature) = text.rsplit_once('.')?;
    let (header, claims) = message.split_once('.')?;
    let header = Object::decode(header)?;
    let claims = Object::decode(claims)?;
    let signature = URL_SAFE_NO_PAD.decode(signature).ok()?;

    // `crit` lists extensions that a verifier must understand, and none is supported.
    if header.get("crit").is_some() || !is_access_token(&header) {
        return None;
    }
    let algorithm = Algorithm::named(header.text("alg")?)?;
    let key_id = match header.get("kid") {
        Some(id) => Some(id.as_str()?),
        None => None,
    };

    let issuer = issuers.iter().find(|issuer| issuer.config.is_named_by(&claims) && issuer.config.allows(algorithm))?;
    let key = issuer.keys.find_signer(algorithm, key_id, message.as_bytes(), &signature)?;
    Some(Signed { config: &issuer.config, key_fingerprint: key.fingerprint, claims })
}

fn is_access_token(header: &Object) -> bool {
    let Some(typ) = header.get("typ") else { return true };
    typ.as_str().is_some_and(|typ| TYPES.iter().any(|known| known.eq_ignore_ascii_case(typ)))
}

/// Returns the time of expiry.
fn check_times(config: &IssuerConfig, claims: &Object, now: Timestamp) -> Result<Timestamp, CredentialError> {
    let expires = claims.time("exp")?.ok_or(CredentialError::Invalid)?;
    let issued = claims.time("iat")?;
    if now >= expires.saturating_add(config.leeway) {
        return Err(CredentialError::Expired(expires));
    }

    // The issuer's clock may be ahead by the leeway.
    let latest_start = now.saturating_add(config.leeway);
    let not_before = claims.time("nbf")?;
    if not_before.is_some_and(|time| time > latest_start) || issued.is_some_and(|time| time > latest_start) {
        return Err(CredentialError::Invalid);
    }

    // Without `iat`, the lifetime is at least the time that remains.
    let lifetime = expires.since(issued.unwrap_or(latest_start));
    if !config.max_lifetime.is_zero() && lifetime > config.max_lifetime {
        return Err(CredentialError::Invalid);
    }

    Ok(expires)
}

fn find_grant<'a>(config: &'a IssuerConfig, roles: &'a Roles, claims: &Object) -> Option<Grant<'a>> {
    let claimed = claims.texts(&config.role_claim);
    if !config.role_map.is_empty() {
        let mapping = config.role_map.iter().find(|mapping| claimed.contains(&mapping.claim.as_str()))?;
        return Some(Grant { role: roles.get(&mapping.role).ok()?, tenants: mapping.tenants.as_ref() });
    }

    // Without a map, nothing says which of several roles is meant.
    let known: Vec<_> = roles.iter().filter(|role| claimed.contains(&role.name())).collect();
    match known[..] {
        [role] => Some(Grant { role, tenants: None }),
        _ => None,
    }
}

fn claimed_tenants(config: &IssuerConfig, claims: &Object, name: &str) -> Result<Tenants, CredentialError> {
    match Tenants::parse(&claims.texts(&config.tenants_claim)) {
        Ok(Tenants::All) if !config.allow_all_tenants => Err(CredentialError::NotEntitled(format!(
            "{name} claims all tenants, and auth.jwt.allow_all_tenants is off"
        ))),
        Ok(tenants) => Ok(tenants),
        Err(_) => Err(CredentialError::NotEntitled(format!("no valid tenant for {name}"))),
    }
}
