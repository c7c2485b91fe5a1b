//! Who a credential stands for, and why one is refused.

use std::fmt;
use std::sync::Arc;

use ring::digest;
use tailwater_model::{TenantId, Timestamp};

use crate::{Error, Role};

/// A SHA-256 hash. Comparisons take the same time for all values, and `Debug` does not show it.
#[derive(Clone, Copy, Default, Eq)]
pub struct Digest(pub [u8; 32]);

impl Digest {
    /// Hashes bytes.
    #[must_use]
    pub fn of(bytes: &[u8]) -> Self {
        Self(digest::digest(&digest::SHA256, bytes).as_ref().try_into().expect("SHA-256 has 32 bytes"))
    }

    /// All 64 hexadecimal digits.
    #[must_use]
    pub fn hex(&self) -> String {
        self.0.iter().flat_map(|byte| [byte >> 4, byte & 15]).filter_map(|n| char::from_digit(n.into(), 16)).collect()
    }

    /// The first 8 hexadecimal digits.
    #[must_use]
    pub fn short(&self) -> String {
        self.hex()[..8].to_owned()
    }

    /// Parses the output of [`Digest::hex`].
    #[must_use]
    pub fn from_hex(text: &str) -> Option<Self> {
        let byte = |pair: &[u8]| Some(char::from(pair[0]).to_digit(16)? << 4 | char::from(*pair.get(1)?).to_digit(16)?);
        let bytes: Option<Vec<u8>> = text.as_bytes().chunks(2).map(|pair| byte(pair).map(|byte| byte as u8)).collect();
        bytes?.try_into().ok().map(Self)
    }
}

impl PartialEq for Digest {
    fn eq(&self, other: &Self) -> bool {
        std::hint::black_box(self.0.iter().zip(other.0).fold(0, |differences, (a, b)| differences | (a ^ b))) == 0
    }
}

impl std::hash::Hash for Digest {
    fn hash<H: std::hash::Hasher>(&self, state: &mut H) {
        state.write(&self.0[..8]);
    }
}

impl fmt::Debug for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Digest")
    }
}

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
            let tenant =
                TenantId::parse(name).map_err(|error| Error::new(format!("{name:?} is no tenant: {error}")))?;
            if tenant.as_str() != name {
                return Err(Error::new(format!("{name:?} is no tenant: it contains ':' or '|'")));
            }
            if !tenants.contains(&tenant) {
                tenants.push(tenant);
            }
        }
        match tenants {
            none if none.is_empty() => Err(Error::new("no tenant is named; '*' stands for all")),
            some if some.iter().any(|tenant| tenant.as_str() == "*") => Ok(Self::All),
            some => Ok(Self::Listed(some)),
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
}

impl Method {
    /// The name in answers and audit records.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Token => "token",
            Self::Jwt => "jwt",
        }
    }
}

/// The holder of a verified credential.
#[derive(Clone, Debug)]
pub struct Identity {
    /// Name for people, without control characters.
    pub name: String,
    /// The kind of the credential.
    pub method: Method,
    /// Public name of the credential: the ID of a token, or the first digits of a JWT's hash.
    pub credential: String,
    /// The hash of a token, or the fingerprint of the key that signed a JWT. The identity ends when
    /// the server's files no longer have it.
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

/// Why a credential is not accepted. Only the holder of a real one learns more than `Invalid`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// The form, ID, secret or signature is wrong.
    Invalid,
    /// It expired at this time.
    Expired(Timestamp),
    /// It is revoked.
    Revoked,
    /// A valid JWT gives no role or no tenant. The text says which.
    NotEntitled(String),
}

/// Formats a time in RFC 3339, in UTC and whole seconds.
#[must_use]
pub fn format_time(time: Timestamp) -> String {
    format!("{:.0}", jiff::Timestamp::from_nanosecond(time.nanos().into()).unwrap_or_default())
}

/// Returns true for a name of 1 to `max` characters without control characters.
pub(crate) fn is_name(name: &str, max: usize) -> bool {
    (1..=max).contains(&name.chars().count()) && !name.contains(char::is_control)
}
