//! Conversion between [`LogError`] and the status of a call.

use bytes::Bytes;
use prost::Message as _;
use tailwater_model::{LogId, Seq, TenantError};
use tailwater_wire::log::{LogError, TOO_OLD_FOR_VIEWS};
use tonic::{Code, Status};

use super::proto;
use super::requests::{decode_log_id, encode_log_id};

/// Maximum length of a reason in bytes. It is sent in an HTTP/2 header.
const MAX_REASON_BYTES: usize = 1024;

fn truncate(text: &str) -> &str {
    &text[..text.floor_char_boundary(MAX_REASON_BYTES)]
}

/// Converts an error into a status.
pub(super) fn to_status(error: &LogError) -> Status {
    use proto::failure::What;
    let (code, message, what) = match error {
        LogError::Unavailable { log, reason } => {
            (Code::Unavailable, truncate(reason).to_owned(), What::Unavailable(encode_log_id(*log)))
        }
        LogError::Trimmed { log, through } => {
            let trimmed = proto::Trimmed { log: encode_log_id(*log), through: through.get() };
            (Code::OutOfRange, error.to_string(), What::Trimmed(trimmed))
        }
        LogError::TooLarge { limit } => (Code::ResourceExhausted, error.to_string(), What::TooLarge(*limit as u64)),
    };
    let details = proto::Failure { what: Some(what) }.encode_to_vec();
    Status::with_details(code, message, Bytes::from(details))
}

/// Converts the status of a failed call into an error. `peer` names the called node.
pub(super) fn from_status(status: &Status, log: LogId, peer: &str) -> LogError {
    use proto::failure::What;
    let details = proto::Failure::decode(status.details()).ok().and_then(|failure| failure.what);
    match details {
        Some(What::Trimmed(trimmed)) => {
            LogError::Trimmed { log: decode_log_id(&trimmed.log).unwrap_or(log), through: Seq::new(trimmed.through) }
        }
        Some(What::TooLarge(limit)) => LogError::TooLarge { limit: usize::try_from(limit).unwrap_or(usize::MAX) },
        Some(What::Unavailable(of)) => LogError::Unavailable {
            log: decode_log_id(&of).unwrap_or(log),
            reason: format!("{peer}: {}", status.message()),
        },
        None => LogError::Unavailable { log, reason: call_failure(status, peer) },
    }
}

/// Describes a call that `peer` has not answered.
pub(super) fn call_failure(status: &Status, peer: &str) -> String {
    // Only requests with a restricted view have an empty tenant.
    if lacks_tenant(status) {
        return format!("{} {TOO_OLD_FOR_VIEWS}", peer.rsplit_once(" at ").map_or(peer, |(name, _)| name));
    }
    format!("{peer}: {}", status_reason(status))
}

/// Returns true if the peer has not found the tenant, which is in a field that it does not know.
pub(super) fn lacks_tenant(status: &Status) -> bool {
    status.code() == Code::InvalidArgument && status.message() == TenantError::Missing.to_string()
}

/// Returns true if the peer has refused a call for its cluster, proof or protocol, without reading
/// it. Only for methods that do not use these codes themselves.
pub(super) fn is_refused_unread(status: &Status) -> bool {
    matches!(status.code(), Code::Unauthenticated | Code::FailedPrecondition)
}

/// Returns the message of a status with its causes.
pub(super) fn status_reason(status: &Status) -> String {
    let mut text = if status.message().is_empty() { status.code().to_string() } else { status.message().to_owned() };
    let mut cause = std::error::Error::source(status);
    while let Some(next) = cause {
        let more = next.to_string();
        if !text.contains(&more) {
            text = format!("{text}: {more}");
        }
        cause = next.source();
    }
    truncate(&text).to_owned()
}
