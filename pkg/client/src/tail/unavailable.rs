//! The failures of a tail after which a reader can poll with queries instead.

use crate::{ClientError, CloseCause, Error, RefusalCause};

/// The reason why a server that may answer queries gives no tail.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TailUnavailable {
    /// The tenant has reached its limit of open tails.
    TooManyTails,
    /// The server, or a proxy before it, refuses the WebSocket. If the query is the reason, the
    /// first poll reports that.
    Refused,
}

impl TailUnavailable {
    /// Classifies an error of the first connection. `None` if polling would not help.
    pub fn when_opening(error: &Error) -> Option<Self> {
        match error {
            Error::Client(error @ ClientError::Refused { .. }) => match error.refusal_cause() {
                Some(RefusalCause::TooManyTails) => Some(Self::TooManyTails),
                _ => Some(Self::Refused),
            },
            _ => None,
        }
    }

    /// Classifies an error of a tail that was open. Loki accepts the WebSocket before it checks its
    /// limit of tails.
    pub fn when_following(error: &Error) -> Option<Self> {
        match error {
            Error::TailClosed { cause: CloseCause::TooManyTails, .. } => Some(Self::TooManyTails),
            _ => None,
        }
    }
}
