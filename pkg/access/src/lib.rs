//! Credentials and roles. A token or JWT proves an [`Identity`]. Its [`Role`] has rights and gives
//! the [`View`](tailwater_visibility::View) through which every read sees a tenant's lines.
//!
//! Invariants: no I/O and no clock; no input causes a panic; no error text and no `Debug` output
//! contains a token or its hash.

mod bounded_map;
mod failures;
mod identity;
pub mod jwt;
mod refusal;
mod role;
pub mod token;
mod token_list;

pub use bounded_map::BoundedMap;
pub use failures::{FailureLimiter, sender_network};
pub use identity::{Identity, Method, Tenants};
pub use refusal::{Cause, CredentialError, Fault};
pub use role::{Right, Role, RoleConfig, Roles};
pub use token_list::{MAX_TOKENS_FILE_BYTES, TokenEntry, TokenList, TokenState, Tokens};

/// A role, key, token or file that cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// An error in one part of a file or of the configuration.
    #[error("{place}: {error}")]
    At {
        /// The line, key or name of the part.
        place: String,
        /// The error in it.
        error: Box<Error>,
    },
    /// A name that is not exactly one tenant ID.
    #[error("{name:?} is no tenant: {reason}")]
    InvalidTenant {
        /// The name as it was given.
        name: String,
        /// The rule that it breaks.
        reason: String,
    },
    /// An empty list of tenants.
    #[error("no tenant is named; '*' stands for all")]
    NoTenant,
    /// A role whose name or rights cannot be used.
    #[error("{0}")]
    InvalidRole(String),
    /// A role whose selectors, stages or patterns cannot be used.
    #[error(transparent)]
    InvalidRestriction(#[from] tailwater_visibility::Error),
    /// A name that no role has.
    #[error("{name:?} is not a role; known roles are {}", known.join(", "))]
    UnknownRole {
        /// The name as it was given.
        name: String,
        /// The names of all roles.
        known: Vec<String>,
    },
    /// A key or secret for JWTs that is damaged, weak or unsupported.
    #[error("{0}")]
    InvalidKey(String),
    /// A tokens file, or an entry for one, that breaks a rule of the format.
    #[error("{0}")]
    InvalidTokenList(String),
    /// An ID or name that no token has.
    #[error("no token has the id or name {0:?}")]
    UnknownToken(String),
    /// A name that several tokens have.
    #[error("several tokens are named {name:?}; give an id: {}", ids.join(", "))]
    AmbiguousToken {
        /// The name as it was given.
        name: String,
        /// The IDs of these tokens.
        ids: Vec<String>,
    },
    /// A failure of the system's random generator.
    #[error("the system provides no random numbers")]
    NoRandomness,
}

impl Error {
    fn at(self, place: impl std::fmt::Display) -> Self {
        Self::At { place: place.to_string(), error: Box::new(self) }
    }
}
