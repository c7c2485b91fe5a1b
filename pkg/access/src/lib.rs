//! Who may see what. A token or JWT proves an [`Identity`]. Its [`Role`] has rights, and gives the
//! [`View`](tailwater_visibility::View) through which every read sees a tenant's lines.
//!
//! Invariants: no I/O and no clock; no input causes a panic; no error text and no `Debug` output
//! contains a token or its hash.

mod bounded_map;
mod failures;
mod identity;
pub mod jwt;
mod role;
pub mod token;
mod token_list;

pub use bounded_map::BoundedMap;
pub use failures::FailureLimiter;
pub use identity::{Identity, Method, Refusal, Tenants};
pub use role::{Right, Role, RoleConfig, Roles};
pub use token_list::{MAX_TOKENS_FILE_BYTES, TokenEntry, TokenList, TokenState, Tokens};

/// A role, pattern, key or file that cannot be used. The text says what is wrong.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Error(String);

impl From<tailwater_visibility::Error> for Error {
    fn from(error: tailwater_visibility::Error) -> Self {
        Self(error.to_string())
    }
}

impl Error {
    fn new(text: impl Into<String>) -> Self {
        Self(text.into())
    }

    /// Puts the name of the faulty part before the text.
    fn at(self, place: impl std::fmt::Display) -> Self {
        Self(format!("{place}: {}", self.0))
    }
}
