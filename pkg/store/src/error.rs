//! Errors of the storage.

use std::io;

/// Category of an [`Error`], for callers that map it to a response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ErrorKind {
    /// The local disk failed.
    Io,
    /// The object storage is unreachable or denies access. A retry may succeed later.
    Unavailable,
    /// The object does not exist.
    NotFound,
    /// The data is corrupt.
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
    /// The object storage does not respond, or refuses the request.
    #[error("{what}: {reason}")]
    Unavailable {
        /// Operation and URL.
        what: String,
        /// Response of the storage, or the lack of one, with a hint where possible.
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

impl Error {
    /// Category of the error.
    #[must_use]
    pub fn kind(&self) -> ErrorKind {
        match self {
            Self::Io { .. } => ErrorKind::Io,
            Self::Unavailable { .. } => ErrorKind::Unavailable,
            Self::NotFound { .. } => ErrorKind::NotFound,
            Self::Corrupt { .. } | Self::Foreign { .. } => ErrorKind::Corrupt,
            Self::Full { .. } => ErrorKind::Full,
            Self::Config { .. } => ErrorKind::Config,
            Self::Conflict => ErrorKind::Conflict,
        }
    }

    /// Converts an I/O error. A full disk or quota becomes [`Error::Full`].
    pub(crate) fn io(what: impl Into<String>, source: io::Error) -> Self {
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
