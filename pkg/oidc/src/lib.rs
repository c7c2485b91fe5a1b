//! A client of OpenID Connect providers: discovery, keys, and the two flows that get an ID token
//! (docs/adr/0036-sign-in.md). `tailwater-access` verifies that token.
//!
//! Invariants:
//! * No error text contains a secret, a code or a token.
//! * An issuer with `https://` is never followed to an `http://` address, and no redirect is.

mod attempt;
mod client;
mod discovery;
mod habits;
mod transport;

pub use attempt::Attempt;
pub use client::{Client, DeviceCode, DevicePoll, Prompt, Registration, Tokens};
pub use discovery::{Metadata, fetch_keys};
pub use transport::Transport;

/// The reason why a provider has not given what was asked. Texts may quote the provider.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The provider cannot be reached, or its answer is not that of a provider.
    #[error("{0}")]
    Unavailable(String),
    /// The provider refuses this client, or lacks what it needs. Only the operator can help.
    #[error("{0}")]
    Misconfigured(String),
    /// The provider refuses this one sign-in.
    #[error("{0}")]
    Refused(String),
}
