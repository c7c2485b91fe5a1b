//! The failure of a call, and the advice that a model gets with it.

use http::StatusCode;
use tailwater_client::{ClientError, RefusalCause};

use crate::answer::{Answer, Section, cut};

const MAX_ROW_BYTES: usize = 600;

/// The reason why a call has no answer. Its text may quote logs.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// An argument is invalid.
    #[error("{0}")]
    Usage(String),
    /// The arguments are valid, but the work did not succeed.
    #[error("{0}")]
    Failed(String),
    /// The server cannot be reached or refuses a request.
    #[error("{0}")]
    Client(#[from] ClientError),
}

impl From<tailwater_client::Error> for Error {
    fn from(error: tailwater_client::Error) -> Self {
        match error {
            tailwater_client::Error::Usage(text) => Self::Usage(text),
            tailwater_client::Error::Client(error) => Self::Client(error),
            other => Self::Failed(other.to_string()),
        }
    }
}

impl Error {
    /// Returns true if the server has gone or is not ready, and may be back in a moment.
    pub(crate) fn is_outage(&self) -> bool {
        matches!(
            self,
            Self::Client(
                ClientError::Connect { .. }
                    | ClientError::Transport { .. }
                    | ClientError::Refused { status: StatusCode::SERVICE_UNAVAILABLE, .. }
            )
        )
    }

    /// Returns true if the same request may succeed later.
    pub(crate) fn is_temporary(&self) -> bool {
        matches!(self, Self::Client(error) if error.is_temporary())
    }

    /// Returns true if the mark of the call may be of no use for the next one.
    pub(crate) fn voids_mark(&self) -> bool {
        matches!(self, Self::Usage(_) | Self::Client(ClientError::Refused { status: StatusCode::BAD_REQUEST, .. }))
    }

    pub(crate) fn to_answer(&self) -> Answer {
        // The client's own advice is about the flags of commands.
        let reason = match self {
            Self::Client(ClientError::Refused { status, text }) => format!("the server returned {status}: {text}"),
            Self::Client(ClientError::Connect { address, reason }) => format!("cannot connect to {address}: {reason}"),
            other => other.to_string(),
        };
        let rows = reason.lines().map(|line| cut(line.trim(), MAX_ROW_BYTES)).collect();

        let mut answer = Answer::failure();
        answer.add(Section::rows("The call failed:", rows, "lines of the error", "raise max_bytes"));
        answer.say(self.advice());
        answer
    }

    fn advice(&self) -> &'static str {
        let error = match self {
            Self::Usage(_) => return "Correct the arguments, and call again.",
            Self::Failed(_) => return "This says nothing about which lines exist.",
            Self::Client(error) => error,
        };

        match (error, error.refusal_cause()) {
            (_, Some(RefusalCause::TenantMissing | RefusalCause::TenantForbidden | RefusalCause::SeveralTenants)) => {
                "No argument helps. Ask the user to set the tenant: --org-id of `tailwater mcp`, or the header \
                 X-Scope-OrgID of /mcp."
            }
            (ClientError::Refused { status: StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN, .. }, _) => {
                "No argument helps. Ask the user for a token that may read: LOKI_BEARER_TOKEN or `tailwater login` \
                 for `tailwater mcp`, or the header Authorization of /mcp."
            }
            (ClientError::Refused { status: StatusCode::BAD_REQUEST, text }, _) if text.starts_with("the mark ") => {
                "Take a new mark with the tool mark."
            }
            (ClientError::Refused { status: StatusCode::BAD_REQUEST, .. }, _) => {
                "Correct the arguments, or narrow the query or the range. A query is a filter such as \
                 app=web level>=warn timeout, or LogQL such as {app=\"web\"} |= \"timeout\"."
            }
            (ClientError::Refused { status: StatusCode::GATEWAY_TIMEOUT, .. } | ClientError::TooLarge, _) => {
                "Shorten the range, or select fewer streams by a label in the query."
            }
            (ClientError::Connect { .. }, _) => {
                "No server runs there. In a project, `tailwater stream -- COMMAND` collects a program's lines; start \
                 it and call again. For another server, ask the user to set --addr of `tailwater mcp`."
            }
            _ if error.is_temporary() => "This says nothing about which lines exist. Call again in a few seconds.",
            _ => "No argument helps. Ask the user to check the address of the server.",
        }
    }
}
