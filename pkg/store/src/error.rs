//! Errors of the storage.

use std::io;

/// Category of an [`Error`], for callers that map it to a response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ErrorKind {
    /// The local disk failed.
    Io,
    /// The object storage is unreachable or overloaded. A retry may succeed later.
    Unavailable,
    /// The object storage refuses the operation. Operations on other objects may succeed.
    Refused,
    /// The object does not exist.
    NotFound,
    /// The data is corrupt, or in an unknown format. A retry cannot succeed.
    Corrupt,
    /// The disk or quota is full.
    Full,
    /// The configuration is invalid.
    Config,
    /// Concurrent changes prevented the operation.
    Conflict,
}

/// Reason why stored data could not be read or written.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A file operation on the local disk failed.
    #[error("{what}: {source}")]
    Io {
        /// Operation and file.
        what: String,
        /// Error of the operating system.
        source: io::Error,
    },
    /// The object storage does not respond, or only with transient errors.
    #[error("{what}: {reason}")]
    Unavailable {
        /// Operation and URL.
        what: String,
        /// Response of the storage, or the lack of one, with a hint where possible.
        reason: String,
    },
    /// The object storage refuses the request, or is not fit for writes. A retry fails until an
    /// operator has removed the cause.
    #[error("{what}: {reason}")]
    Refused {
        /// Operation and URL.
        what: String,
        /// Response of the storage, with a hint where possible.
        reason: String,
    },
    /// An object does not exist.
    #[error("{path} does not exist")]
    NotFound {
        /// URL or path of the object.
        path: String,
    },
    /// The content of an object or file is corrupt.
    #[error("{what} is damaged: {reason}")]
    Corrupt {
        /// Name of the object or file.
        what: String,
        /// Kind of damage.
        reason: String,
    },
    /// An intact object or file has a format that this version does not know.
    #[error("{what}: {reason}")]
    UnknownFormat {
        /// Name of the object or file.
        what: String,
        /// Its format.
        reason: String,
    },
    /// An object is intact, but this process cannot use it, for example one of a newer version.
    #[error("{what} {reason}")]
    Foreign {
        /// Name of the object.
        what: String,
        /// Rest of the sentence.
        reason: String,
    },
    /// The disk or its quota is full.
    #[error("{what}: no space left")]
    Full {
        /// Write operation that failed.
        what: String,
    },
    /// The storage configuration is invalid.
    #[error("{reason}")]
    Config {
        /// Problem and expected value.
        reason: String,
    },
    /// Every attempt lost a race against other changes of the same object.
    #[error("it is being changed by others all the time")]
    Conflict,
}

/// Payload of an I/O error about a file of a newer version: the part that is unknown.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(crate) struct NewerFormat(pub(crate) String);

impl Error {
    /// Creates the error for data of a newer version. `unknown` names the part that shows it.
    pub fn newer(what: impl Into<String>, unknown: impl std::fmt::Display) -> Self {
        let reason = format!("a newer version wrote it ({unknown}); run that version of Tailwater to read it");
        Self::UnknownFormat { what: what.into(), reason }
    }

    /// Returns true if the data is intact, but this version cannot read it.
    #[must_use]
    pub fn is_unknown_format(&self) -> bool {
        matches!(self, Self::UnknownFormat { .. })
    }

    /// Category of the error.
    #[must_use]
    pub fn kind(&self) -> ErrorKind {
        match self {
            Self::Io { .. } => ErrorKind::Io,
            Self::Unavailable { .. } => ErrorKind::Unavailable,
            Self::Refused { .. } => ErrorKind::Refused,
            Self::NotFound { .. } => ErrorKind::NotFound,
            Self::Corrupt { .. } | Self::UnknownFormat { .. } | Self::Foreign { .. } => ErrorKind::Corrupt,
            Self::Full { .. } => ErrorKind::Full,
            Self::Config { .. } => ErrorKind::Config,
            Self::Conflict => ErrorKind::Conflict,
        }
    }

    /// Converts an I/O error. A full disk or quota becomes [`Error::Full`].
    pub(crate) fn io(what: impl Into<String>, source: io::Error) -> Self {
        if let Some(newer) = source.get_ref().and_then(|inner| inner.downcast_ref::<NewerFormat>()) {
            return Self::newer(what, newer);
        }
        match source.kind() {
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => Self::Full { what: what.into() },
            _ => Self::Io { what: what.into(), source },
        }
    }

    pub(crate) fn unavailable(what: impl Into<String>, reason: impl Into<String>) -> Self {
        Self::Unavailable { what: what.into(), reason: reason.into() }
    }

    pub(crate) fn corrupt(what: impl Into<String>, reason: impl Into<String>) -> Self {
        Self::Corrupt { what: what.into(), reason: reason.into() }
    }
}
