//! Classification of storage errors: missing object, failed condition, transient or permanent.
//!
//! The crate `object_store` exposes the HTTP status only in its error messages, so they are parsed
//! here. Errors that are not recognised count as transient.

use std::io;

use object_store::client::{HttpError, HttpErrorKind};
use tailwater_bucket::{CredentialError, STATUS_PREFIX, causes};
use tailwater_private::url::hide_secrets_in;

use super::SpellingError;
use crate::Error;

/// Maximum length of a response body in error messages, in bytes.
const MAX_BODY_EXCERPT_BYTES: usize = 200;

/// Prefix of `object_store`'s message for a redirect that names no address, as those of S3 do.
const BARE_REDIRECT_PREFIX: &str = "Received redirect without LOCATION";

/// Reason why an attempt or an operation failed.
#[derive(Debug)]
pub(super) enum ObjectError {
    /// The object does not exist.
    NotFound,
    /// The object does not have the expected version, or exists although it should not.
    PreconditionFailed,
    /// The object still has the version that the caller knows.
    NotModified,
    /// The requested range lies beyond the end of the object.
    OutOfRange(String),
    /// A transient error; a retry may succeed.
    Transient(String),
    /// The server does not understand the request (400, 405, 501).
    Rejected(String),
    /// A permanent error, or the end of the retries.
    Permanent(Error),
}

impl ObjectError {
    /// Converts to an error for callers without special cases. `url` names the object.
    pub(super) fn into_error(self, what: &str, url: &str) -> Error {
        match self {
            Self::NotFound => Error::NotFound { path: url.to_owned() },
            Self::PreconditionFailed | Self::NotModified => Error::Conflict,
            Self::OutOfRange(reason) => Error::Corrupt { what: url.to_owned(), reason },
            Self::Transient(reason) => Error::Unavailable { what: what.to_owned(), reason },
            Self::Rejected(reason) => Error::Refused { what: what.to_owned(), reason },
            Self::Permanent(error) => error,
        }
    }

    /// Value of the metric label `outcome`.
    pub(super) fn outcome(&self) -> &'static str {
        match self {
            Self::NotFound => "missing",
            Self::PreconditionFailed => "conflict",
            Self::NotModified => "unchanged",
            Self::OutOfRange(_) => "corrupt",
            Self::Transient(_) | Self::Permanent(Error::Unavailable { .. }) => "unavailable",
            Self::Rejected(_) | Self::Permanent(_) => "refused",
        }
    }
}

/// Classifies the error of an attempt. `what` is the operation and the URL, and `credentials` names
/// their source.
pub(super) fn classify(error: &object_store::Error, what: &str, credentials: Option<&str>) -> ObjectError {
    use object_store::Error as Source;
    let refuse = |reason: String| ObjectError::Permanent(Error::Refused { what: what.to_owned(), reason });
    if let Some(error) = credential_error(error) {
        return if error.is_transient() {
            ObjectError::Transient(error.to_string())
        } else {
            refuse(error.to_string())
        };
    }

    let response = ErrorResponse::from_error(error);
    if let Some(response) = response.as_ref().filter(|response| response.is_missing_bucket()) {
        return refuse(format!("{}: the bucket does not exist; create it first", response.summary()));
    }
    if is_denied(error) {
        let summary = response.map_or_else(|| innermost(error), |response| response.summary());
        let source = credentials.map(|source| format!("; their source is {source}")).unwrap_or_default();
        return refuse(format!(
            "access denied ({summary}): check the credentials, and what they permit on the bucket{source}"
        ));
    }
    if is_misdirected(error) {
        let summary = response.map_or_else(|| innermost(error), |response| response.summary());
        return refuse(format!(
            "{summary}: check the region and the endpoint, and set AWS_REGION or storage.s3.region"
        ));
    }
    match error {
        Source::NotFound { .. } => ObjectError::NotFound,
        Source::AlreadyExists { .. } | Source::Precondition { .. } => ObjectError::PreconditionFailed,
        Source::NotModified { .. } => ObjectError::NotModified,
        Source::NotImplemented { .. } | Source::NotSupported { .. } | Source::UnknownConfigurationKey { .. } => {
            ObjectError::Permanent(Error::Config { reason: format!("{what}: {}", innermost(error)) })
        }
        Source::InvalidPath { .. } => refuse(innermost(error)),
        _ => match response {
            Some(response) if response.status == 416 => ObjectError::OutOfRange(response.summary()),
            Some(response) if response.is_transient() => ObjectError::Transient(response.summary()),
            Some(response) if matches!(response.status, 400 | 405 | 501) => ObjectError::Rejected(response.summary()),
            Some(response) => refuse(response.summary()),
            None => classify_without_response(error, what),
        },
    }
}

/// Like [`classify`], for a listing. A bucket lists an unused prefix as empty, so a status of 404
/// says nothing about its objects.
pub(super) fn classify_listing(error: &object_store::Error, what: &str, credentials: Option<&str>) -> ObjectError {
    match classify(error, what, credentials) {
        ObjectError::NotFound if let Some(response) = ErrorResponse::from_error(error) => {
            ObjectError::Permanent(Error::Refused { what: what.to_owned(), reason: response.summary() })
        }
        failure => failure,
    }
}

/// Returns true if the storage has answered that the bucket does not exist.
pub(super) fn is_missing_bucket(error: &object_store::Error) -> bool {
    ErrorResponse::from_error(error).is_some_and(|response| response.is_missing_bucket())
}

/// Returns true if the storage has refused the credentials, or what they may do.
pub(super) fn is_denied(error: &object_store::Error) -> bool {
    matches!(error, object_store::Error::PermissionDenied { .. } | object_store::Error::Unauthenticated { .. })
        || ErrorResponse::from_error(error).is_some_and(|response| response.is_denied())
}

/// Returns true if the storage has answered that the bucket is in another region.
pub(super) fn is_misdirected(error: &object_store::Error) -> bool {
    match ErrorResponse::from_error(error) {
        Some(response) => response.is_misdirected(),
        None => causes(error).any(|cause| cause.to_string().starts_with(BARE_REDIRECT_PREFIX)),
    }
}

/// Returns true if the storage has asked for fewer requests.
pub(super) fn is_throttled(error: &object_store::Error) -> bool {
    ErrorResponse::from_error(error).is_some_and(|response| response.status == 429)
}

/// The reason why a request was not sent for lack of credentials.
pub(super) fn credential_error(error: &object_store::Error) -> Option<&CredentialError> {
    causes(error).find_map(|cause| cause.downcast_ref())
}

/// Classifies an error without an HTTP response: of the network or the local disk.
fn classify_without_response(error: &object_store::Error, what: &str) -> ObjectError {
    if let Some(http) = causes(error).find_map(|e| e.downcast_ref::<HttpError>()) {
        let cause = innermost(error);
        return ObjectError::Transient(match http.kind() {
            HttpErrorKind::Timeout => "no response in time".to_owned(),
            HttpErrorKind::Connect => format!("cannot connect: {cause}"),
            _ => format!("the connection broke: {cause}"),
        });
    }
    let refuse = |reason| ObjectError::Permanent(Error::Refused { what: what.to_owned(), reason });
    if let Some(source) = causes(error).find_map(|e| e.downcast_ref::<io::Error>()) {
        return match source.kind() {
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => {
                ObjectError::Permanent(Error::Full { what: what.to_owned() })
            }
            io::ErrorKind::PermissionDenied => {
                refuse(format!("{source}: check the owner and permissions of the directory"))
            }
            _ if matches!(source.get_ref(), Some(inner) if inner.is::<SpellingError>()) => refuse(source.to_string()),
            _ => ObjectError::Permanent(Error::unavailable(what, source.to_string())),
        };
    }
    ObjectError::Transient(innermost(error))
}

/// Returns true if a retry may succeed after a response with this status.
pub(super) fn is_transient(status: u16) -> bool {
    matches!(status, 408 | 429 | 500 | 502..)
}

/// An unsuccessful HTTP response.
struct ErrorResponse {
    /// HTTP status code.
    status: u16,
    /// Status line and body.
    text: String,
}

impl ErrorResponse {
    fn from_error(error: &object_store::Error) -> Option<Self> {
        causes(error).find_map(|cause| {
            let text = cause.to_string();
            let text = text.strip_prefix(STATUS_PREFIX)?;
            Some(Self { status: text.get(..3)?.parse().ok()?, text: text.to_owned() })
        })
    }

    /// Returns true if a retry may succeed.
    fn is_transient(&self) -> bool {
        // S3 reports a stalled upload with status 400.
        is_transient(self.status) || self.text.contains("<Code>RequestTimeout</Code>")
    }

    fn is_denied(&self) -> bool {
        // S3 reports these faults of credentials with status 400.
        const CODES: [&str; 4] = ["ExpiredToken", "InvalidToken", "InvalidTokenId", "AuthorizationHeaderMalformed"];

        matches!(self.status, 401 | 403) || CODES.iter().any(|code| self.text.contains(&format!("<Code>{code}</Code>")))
    }

    fn is_misdirected(&self) -> bool {
        matches!(self.status, 301 | 307 | 308) || self.text.contains("<Code>IllegalLocationConstraintException</Code>")
    }

    fn is_missing_bucket(&self) -> bool {
        ["NoSuchBucket", "ContainerNotFound", "bucket does not exist"].iter().any(|text| self.text.contains(text))
    }

    /// Summary in one line: status, and code and message of the XML body or the beginning of
    /// another body.
    fn summary(&self) -> String {
        let (status, body) = self.text.split_once(": ").unwrap_or((&self.text, ""));
        let inside = |tag: &str| {
            let (_, rest) = body.split_once(&format!("<{tag}>"))?;
            let (inside, _) = rest.split_once(&format!("</{tag}>"))?;
            Some(inside)
        };
        let text = match (inside("Code"), inside("Message")) {
            (Some(code), Some(message)) => format!("{code}: {message}"),
            (Some(code), None) => code.to_owned(),
            _ => body.split_whitespace().collect::<Vec<_>>().join(" "),
        };
        if text.is_empty() {
            return status.to_owned();
        }
        let end = (0..=MAX_BODY_EXCERPT_BYTES.min(text.len())).rev().find(|at| text.is_char_boundary(*at)).unwrap_or(0);
        format!("{status}, {}", text.get(..end).unwrap_or_default())
    }
}

/// Message of the root cause.
pub(super) fn innermost(error: &object_store::Error) -> String {
    causes(error).last().map(|cause| hide_secrets_in(&tailwater_bucket::describe(cause))).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug, thiserror::Error)]
    #[error("{0}")]
    struct TextError(String);

    fn generic(text: &str) -> object_store::Error {
        object_store::Error::Generic { store: "S3", source: Box::new(TextError(text.to_owned())) }
    }

    #[test]
    fn responses_are_summarised_in_one_line() {
        let busy = generic(
            "Server returned non-2xx status code: 503 Service Unavailable: <Error><Code>SlowDown</Code><Message>Reduce your rate</Message></Error>",
        );
        match classify(&busy, "get s3://b/x", None) {
            ObjectError::Transient(reason) => assert_eq!(reason, "503 Service Unavailable, SlowDown: Reduce your rate"),
            other => panic!("{other:?}"),
        }
        let long = generic(&format!("Server returned non-2xx status code: 400 Bad Request: {}", "ä".repeat(500)));
        match classify(&long, "get s3://b/x", None) {
            ObjectError::Rejected(reason) => assert!(reason.len() < 250, "{reason}"),
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn full_disk_differs_from_failed_disk() {
        let full = object_store::Error::Generic {
            store: "LocalFileSystem",
            source: Box::new(io::Error::from(io::ErrorKind::StorageFull)),
        };
        assert!(matches!(classify(&full, "put x", None), ObjectError::Permanent(Error::Full { .. })));
        let denied = object_store::Error::Generic {
            store: "LocalFileSystem",
            source: Box::new(io::Error::from(io::ErrorKind::PermissionDenied)),
        };
        assert!(matches!(classify(&denied, "put x", None), ObjectError::Permanent(Error::Refused { .. })));
        assert!(matches!(classify(&generic("what is this"), "put x", None), ObjectError::Transient(_)));
    }
}
