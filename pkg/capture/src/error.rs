//! The error of this crate. Its kind determines the exit code of a command.

use std::io;
use std::path::Path;

/// The failure of an operation. The text says what is wrong, where, and what to do.
#[derive(Debug, thiserror::Error)]
#[error("{text}")]
pub struct Error {
    /// The cause.
    pub kind: ErrorKind,
    text: String,
}

/// The cause of an [`Error`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ErrorKind {
    /// An argument or a request is invalid.
    Usage,
    /// A request exceeds a limit.
    TooLarge,
    /// A file, folder or capture is missing.
    NotFound,
    /// Access is denied.
    Permission,
    /// Another machine cannot be reached.
    Network,
    /// The reader of the output has gone.
    ClosedOutput,
    /// Any other cause.
    Failed,
}

impl Error {
    /// Creates an error.
    pub fn new(kind: ErrorKind, text: impl Into<String>) -> Self {
        Self { kind, text: text.into() }
    }

    /// An error of [`ErrorKind::Usage`].
    pub fn usage(text: impl Into<String>) -> Self {
        Self::new(ErrorKind::Usage, text)
    }

    /// An error of [`ErrorKind::Failed`].
    pub fn failed(text: impl Into<String>) -> Self {
        Self::new(ErrorKind::Failed, text)
    }

    /// Returns a function that makes an error of the operating system one about `path`.
    pub fn at(path: &Path) -> impl Fn(io::Error) -> Self {
        move |error| Self::new(kind_of(&error), format!("{}: {error}", path.display()))
    }
}

/// For errors of output that has no path.
impl From<io::Error> for Error {
    fn from(error: io::Error) -> Self {
        Self::new(kind_of(&error), format!("cannot write: {error}"))
    }
}

fn kind_of(error: &io::Error) -> ErrorKind {
    match error.kind() {
        io::ErrorKind::NotFound => ErrorKind::NotFound,
        io::ErrorKind::PermissionDenied | io::ErrorKind::ReadOnlyFilesystem => ErrorKind::Permission,
        io::ErrorKind::BrokenPipe => ErrorKind::ClosedOutput,
        _ => ErrorKind::Failed,
    }
}
