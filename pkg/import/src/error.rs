//! The errors that end an import. Their texts may quote a server, and must be escaped for a
//! terminal.

use std::fmt;

use tailwater_client::{ClientError, hint};

/// The beginnings of the flags that exist for both servers.
const SHARED_FLAGS: [&str; 6] = ["org-id", "username", "password", "bearer-token", "header", "tls-"];

/// One of the two servers of an import.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Side {
    /// The server that has the lines.
    Source,
    /// The server that gets them.
    Destination,
}

impl fmt::Display for Side {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Source => "the source",
            Self::Destination => "the destination",
        })
    }
}

/// The reason why an import cannot go on.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// An option is invalid.
    #[error("{0}")]
    Usage(String),
    /// A server cannot be reached, or refuses a query in a way that no other query avoids.
    #[error("{}", describe(*.0, .1))]
    Query(Side, ClientError),
    /// Any other failure.
    #[error("{0}")]
    Failed(String),
}

/// Words the failure of a query. Its advice names the flags of the server that has failed.
pub(crate) fn describe(side: Side, error: &ClientError) -> String {
    let for_side = |text: &str| if side == Side::Source { with_source_names(text) } else { text.to_owned() };

    match error {
        ClientError::Refused { status, text } => {
            format!("{side} returned {status}: {text}{}", for_side(&hint(*status, text)))
        }
        ClientError::Connect { address, reason } => {
            format!("cannot connect to {side} at {address}: {reason}\n  {}", for_side("check --addr"))
        }
        other => format!("{side}: {}", for_side(&other.to_string())),
    }
}

/// Rewrites a client's advice for the source. With the usual names, it would ask the user to give
/// the source's credentials to the destination.
pub fn with_source_names(advice: &str) -> String {
    let mut text = advice.replace("--addr", "--source").replace("LOKI_", "LOKI_SOURCE_");
    for flag in SHARED_FLAGS {
        text = text.replace(&format!("--{flag}"), &format!("--source-{flag}"));
    }
    text
}
