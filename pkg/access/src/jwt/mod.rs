//! Verification of JSON Web Tokens.
//!
//! Invariants: a token chooses neither its algorithm nor a key outside the configured ones, and
//! nothing is fetched. Every fault that needs no valid signature is [`Refusal::Invalid`].

mod keys;
#[cfg(test)]
mod tests;

use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde::de::{Deserialize, Deserializer, Error as _, MapAccess, Visitor};
use serde_json::{Map, Value};
use tailwater_model::{Digest, Timestamp};

pub use self::keys::{Algorithm, Keys};
use crate::identity::is_name;
use crate::{Identity, Method, Refusal, Role, Roles, Tenants};

const MAX_TOKEN_BYTES: usize = 8 << 10;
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
    /// Longest time from `iat` to `exp`. Zero: unlimited.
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

/// A JSON object without repeated names.
struct Object(Map<String, Value>);

impl<'de> Deserialize<'de> for Object {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(Self(Map::new()))
    }
}

impl<'de> Visitor<'de> for Object {
    type Value = Self;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut members: A) -> Result<Self, A::Error> {
        while let Some((name, value)) = members.next_entry()? {
            if self.0.insert(name, value).is_some() {
                return Err(A::Error::custom("a name is repeated"));
            }
        }
        Ok(self)
    }
}

impl Object {
    fn decode(part: &str) -> Option<Self> {
        serde_json::from_slice(&URL_SAFE_NO_PAD.decode(part).ok()?).ok()
    }

    /// The value at a path with dots. A name may contain dots itself, as URLs do.
    fn get(&self, path: &str) -> Option<&Value> {
        fn find<'v>(object: &'v Map<String, Value>, path: &str) -> Option<&'v Value> {
            let below = |(dot, _): (usize, &str)| find(object.get(&path[..dot])?.as_object()?, &path[dot + 1..]);
            object.get(path).or_else(|| path.match_indices('.').find_map(below))
        }
        find(&self.0, path)
    }

    fn text(&self, path: &str) -> Option<&str> {
        self.get(path)?.as_str()
    }

    /// A text or a list of texts; empty for anything else.
    fn texts(&self, path: &str) -> Vec<&str> {
        match self.get(path) {
            Some(Value::String(text)) => vec![text],
            Some(Value::Array(items)) => items.iter().map(Value::as_str).collect::<Option<_>>().unwrap_or_default(),
            _ => Vec::new(),
        }
    }

    fn time(&self, name: &str) -> Result<Option<Timestamp>, Refusal> {
        let nanos = |value: &Value| {
            let seconds = value.as_f64().filter(|seconds| (0.0..9e9).contains(seconds))?;
            Some(Timestamp(seconds as i64 * 1_000_000_000))
        };
        self.0.get(name).map(|value| nanos(value).ok_or(Refusal::Invalid)).transpose()
    }
}

/// Verifies a token. `hash` is that of its text. The identity expires with `exp`; requests are
/// accepted until the returned time, which includes the leeway.
///
/// # Errors
/// The token is not accepted.
pub fn verify(
    issuers: &[Issuer],
    roles: &Roles,
    (text, hash): (&str, &Digest),
    now: Timestamp,
) -> Result<(Identity, Timestamp), Refusal> {
    let (issuer, anchor, claims) = verify_signature(issuers, text).ok_or(Refusal::Invalid)?;
    let config = &issuer.config;
    let expires = check_times(config, &claims, now)?;
    let name = claims.text(&config.name_claim).filter(|name| is_name(name, MAX_NAME_CHARS)).ok_or(Refusal::Invalid)?;
    let (role, mapped_tenants) =
        find_role(config, roles, &claims).ok_or_else(|| Refusal::NotEntitled(format!("no role for {name}")))?;
    let tenants = mapped_tenants.cloned().or_else(|| Tenants::parse(&claims.texts(&config.tenants_claim)).ok());
    let tenants = match tenants {
        Some(Tenants::All) if mapped_tenants.is_none() && !config.allow_all_tenants => {
            return Err(Refusal::NotEntitled(format!(
                "{name} claims all tenants, and auth.jwt.allow_all_tenants is off"
            )));
        }
        Some(tenants) => tenants,
        None => return Err(Refusal::NotEntitled(format!("no valid tenant for {name}"))),
    };
    let (name, credential, role) = (name.to_owned(), format!("sha256:{}", hash.short()), Arc::clone(role));
    let identity =
        Identity { name, method: Method::Jwt, credential, anchor, role, tenants, expires: Some(expires), agent: None };
    Ok((identity, expires.saturating_add(config.leeway)))
}

/// The fingerprints of all keys.
pub fn fingerprints(issuers: &[Issuer]) -> impl Iterator<Item = &Digest> {
    issuers.iter().flat_map(|issuer| &issuer.keys.0).map(|key| &key.fingerprint)
}

/// Returns the issuer, the fingerprint of the key and the claims of a token that is signed and is
/// meant for this server.
fn verify_signature<'i>(issuers: &'i [Issuer], text: &str) -> Option<(&'i Issuer, Digest, Object)> {
    let (signed, signature) = text.rsplit_once('.').filter(|_| text.len() <= MAX_TOKEN_BYTES)?;
    let (header, claims) = signed.split_once('.')?;
    let (header, claims) = (Object::decode(header)?, Object::decode(claims)?);
    let signature = URL_SAFE_NO_PAD.decode(signature).ok()?;
    let algorithm = Algorithm::named(header.text("alg")?)?;
    let is_type = |name: &str| ["JWT", "at+jwt", "application/at+jwt"].iter().any(|typ| typ.eq_ignore_ascii_case(name));
    if header.get("crit").is_some() || header.get("typ").is_some_and(|typ| !typ.as_str().is_some_and(is_type)) {
        return None;
    }
    let id = header.get("kid").map_or(Some(None), |id| id.as_str().map(Some))?;
    let is_for_us = |config: &IssuerConfig| {
        claims.text("iss") == Some(&config.issuer)
            && claims.texts("aud").iter().any(|audience| config.audience.iter().any(|ours| ours == audience))
            && (config.algorithms.is_empty() || config.algorithms.contains(&algorithm))
    };
    let issuer = issuers.iter().find(|issuer| is_for_us(&issuer.config))?;
    // Secrets and keys in PEM have no ID, so that of the token says nothing about them.
    let keys = issuer.keys.0.iter().filter(|key| key.algorithm() == algorithm);
    let keys: Vec<_> = keys.filter(|key| id.is_none() || key.id.is_none() || key.id.as_deref() == id).collect();
    if id.is_none() && keys.len() > 1 {
        return None;
    }
    let key = keys.into_iter().find(|key| key.verifies(signed.as_bytes(), &signature))?;
    Some((issuer, key.fingerprint, claims))
}

/// Returns the time of expiry.
fn check_times(config: &IssuerConfig, claims: &Object, now: Timestamp) -> Result<Timestamp, Refusal> {
    let (expires, issued) = (claims.time("exp")?.ok_or(Refusal::Invalid)?, claims.time("iat")?);
    if now >= expires.saturating_add(config.leeway) {
        return Err(Refusal::Expired(expires));
    }
    let is_early = claims.time("nbf")?.max(issued) > Some(now.saturating_add(config.leeway));
    let is_too_long =
        !config.max_lifetime.is_zero() && issued.is_some_and(|at| expires.since(at) > config.max_lifetime);
    if is_early || is_too_long { Err(Refusal::Invalid) } else { Ok(expires) }
}

fn find_role<'a>(
    config: &'a IssuerConfig,
    roles: &'a Roles,
    claims: &Object,
) -> Option<(&'a Arc<Role>, Option<&'a Tenants>)> {
    let claimed = claims.texts(&config.role_claim);
    if !config.role_map.is_empty() {
        let mapping = config.role_map.iter().find(|mapping| claimed.contains(&mapping.claim.as_str()))?;
        return Some((roles.get(&mapping.role).ok()?, mapping.tenants.as_ref()));
    }
    let mut known = roles.iter().filter(|role| claimed.contains(&role.name()));
    known.next().filter(|_| known.next().is_none()).map(|role| (role, None))
}
