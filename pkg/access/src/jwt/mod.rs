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
mod token;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use tailwater_model::format::format_time;
use tailwater_model::{Digest, Timestamp};

pub use self::keys::{Algorithm, Keys};
use self::object::Object;
use self::token::{Token, shown};
use crate::identity::is_name;
use crate::{Cause, CredentialError, Identity, Method, Role, Roles, Tenants};

const MAX_NAME_CHARS: usize = 200;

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
    /// The content of its key file.
    pub keys: Keys,
}

/// The role that the claims give.
struct Grant<'a> {
    role: &'a Arc<Role>,
    /// The tenants of the entry of [`IssuerConfig::role_map`], which replace the claimed ones.
    tenants: Option<&'a Tenants>,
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
    let key = keys.find_signer(token)?;

    let claims = &token.claims;
    let expires = check_times(config, claims, now)?;
    let name = claims.text(&config.name_claim).filter(|name| is_name(name, MAX_NAME_CHARS)).ok_or_else(|| {
        let claim = &config.name_claim;
        let detail =
            format!("{claim} (auth.jwt.name_claim) is missing, or no name of 1 to {MAX_NAME_CHARS} characters");
        CredentialError::invalid(Cause::Claim, detail)
    })?;

    let grant =
        find_grant(config, roles, claims).ok_or_else(|| CredentialError::NotEntitled(format!("no role for {name}")))?;
    let tenants = match grant.tenants {
        Some(mapped) => mapped.clone(),
        None => claimed_tenants(config, claims, name)?,
    };

    Ok(Identity {
        name: name.to_owned(),
        issuer: Some(config.issuer.clone()),
        method: Method::Jwt,
        credential: public_name(hash),
        anchor: key.fingerprint,
        role: Arc::clone(grant.role),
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

/// Returns the end of the identity: `exp`, or the end of the leeway once `exp` has passed. An
/// accepted token thus always has time left for its cookie or tail.
fn check_times(config: &IssuerConfig, claims: &Object, now: Timestamp) -> Result<Timestamp, CredentialError> {
    let expires = claims.time("exp")?.ok_or_else(|| CredentialError::invalid(Cause::Claim, "exp is missing"))?;
    let issued = claims.time("iat")?;
    let accepted_until = expires.saturating_add(config.leeway);
    if now >= accepted_until {
        return Err(CredentialError::Expired(expires));
    }

    // The issuer's clock may be ahead by the leeway.
    let latest_start = now.saturating_add(config.leeway);
    for (claim, start) in [("nbf", claims.time("nbf")?), ("iat", issued)] {
        if let Some(start) = start.filter(|start| *start > latest_start) {
            let start = format_time(start);
            let detail = format!("{claim} is {start}, beyond auth.jwt.leeway; compare the clocks of issuer and server");
            return Err(CredentialError::invalid(Cause::NotYetValid, detail));
        }
    }

    // Without `iat`, the lifetime is at least the time that remains.
    let lifetime = expires.since(issued.unwrap_or(latest_start));
    if !config.max_lifetime.is_zero() && lifetime > config.max_lifetime {
        let allowed = config.max_lifetime.as_secs();
        let detail = format!("it is valid for {}s; auth.jwt.max_lifetime allows {allowed}s", lifetime.as_secs());
        return Err(CredentialError::invalid(Cause::Lifetime, detail));
    }

    Ok(if now < expires { expires } else { accepted_until })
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
