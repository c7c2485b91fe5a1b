//! The holder of a credential.

use std::sync::Arc;

use tailwater_model::{Digest, TenantId, Timestamp};

use crate::{Error, Role};

/// The tenants of a credential.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Tenants {
    /// All, also future ones. Written as `*`.
    All,
    /// At least one.
    Listed(Vec<TenantId>),
}

impl Tenants {
    /// Parses the names of tenants.
    ///
    /// # Errors
    /// There is none, or one is not exactly one valid ID.
    pub fn parse<S: AsRef<str>>(names: &[S]) -> Result<Self, Error> {
        let mut tenants = Vec::new();
        for name in names.iter().map(AsRef::as_ref) {
            let invalid = |reason: String| Error::InvalidTenant { name: name.to_owned(), reason };
            let tenant = TenantId::parse(name).map_err(|error| invalid(error.to_string()))?;
            if tenant.as_str() != name {
                return Err(invalid("it contains ':' or '|'".to_owned()));
            }
            if !tenants.contains(&tenant) {
                tenants.push(tenant);
            }
        }

        if tenants.is_empty() {
            Err(Error::NoTenant)
        } else if tenants.iter().any(|tenant| tenant.as_str() == "*") {
            Ok(Self::All)
        } else {
            Ok(Self::Listed(tenants))
        }
    }

    /// Returns true if a tenant is one of them.
    #[must_use]
    pub fn contains(&self, tenant: &TenantId) -> bool {
        match self {
            Self::All => true,
            Self::Listed(tenants) => tenants.contains(tenant),
        }
    }

    /// The names as they are parsed.
    #[must_use]
    pub fn names(&self) -> Vec<&str> {
        match self {
            Self::All => vec!["*"],
            Self::Listed(tenants) => tenants.iter().map(TenantId::as_str).collect(),
        }
    }
}

/// The kind of a credential.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Method {
    /// An entry of the tokens file.
    Token,
    /// A JSON Web Token.
    Jwt,
    /// A sign-in at a provider of OpenID Connect.
    Oidc,
}

impl Method {
    /// The name in answers and audit records.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Token => "token",
            Self::Jwt => "jwt",
            Self::Oidc => "oidc",
        }
    }
}

/// The holder of a verified credential.
#[derive(Clone, Debug)]
pub struct Identity {
    /// Name for people, without control characters.
    pub name: String,
    /// The `iss` of a JWT. The name is unique only within it. `None` for a token, and for a cookie
    /// of version 1 whose key several issuers have.
    pub issuer: Option<String>,
    /// The kind of the credential.
    pub method: Method,
    /// Public name of the credential: the ID of a token, or the first digits of a JWT's hash.
    pub credential: String,
    /// The hash of a token, the fingerprint of the key that signed a JWT, or the hash of the rule
    /// that gave a sign-in its role. The identity lasts only while the server has it.
    pub anchor: Digest,
    /// The role in all tenants.
    pub role: Arc<Role>,
    /// The tenants.
    pub tenants: Tenants,
    /// The first time at which the credential is invalid.
    pub expires: Option<Timestamp>,
    /// The agent ID to which a token is bound.
    pub agent: Option<String>,
}

/// Returns true for a name of 1 to `max` characters without control characters.
pub(crate) fn is_name(name: &str, max: usize) -> bool {
    (1..=max).contains(&name.chars().count()) && !name.contains(char::is_control)
}
