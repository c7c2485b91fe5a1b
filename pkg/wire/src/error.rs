//! Errors of push bodies. Clients see these texts and some match on them, so they are Loki's.

/// Reason why a body is rejected. [`std::fmt::Display`] is the text of the response, without a
/// trailing newline.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// Invalid protobuf, JSON or compression, or an unknown content type or encoding.
    #[error("{0}")]
    Malformed(Box<str>),
    /// Invalid label text of a stream.
    #[error("couldn't parse labels: {0}")]
    Labels(Box<str>),
    /// Valid JSON that is no push, with a sentence about what it is.
    #[error("{}. {}", crate::push::NO_STREAMS, .0)]
    NoStreams(Box<str>),
    /// A limit is exceeded.
    #[error("request body too large: {0}")]
    TooLarge(Box<str>),
}

/// Class of an [`Error`], which determines the status code.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum ErrorKind {
    /// The request is invalid, a retry would fail as well (HTTP 400).
    BadRequest,
    /// The request has no streams (HTTP 422).
    NoStreams,
    /// The request is too large (HTTP 413).
    TooLarge,
}

impl Error {
    /// The class of the error.
    #[must_use]
    pub fn kind(&self) -> ErrorKind {
        match self {
            Self::Malformed(_) | Self::Labels(_) => ErrorKind::BadRequest,
            Self::NoStreams(_) => ErrorKind::NoStreams,
            Self::TooLarge(_) => ErrorKind::TooLarge,
        }
    }

    /// Appends a sentence about the cause of a malformed body.
    pub(crate) fn with_hint(self, hint: impl FnOnce() -> Option<String>) -> Self {
        match &self {
            Self::Malformed(text) => hint().map(|hint| Self::malformed(format!("{text}. {hint}"))).unwrap_or(self),
            _ => self,
        }
    }

    pub(crate) fn malformed(text: impl Into<Box<str>>) -> Self {
        Self::Malformed(text.into())
    }
}
