//! The error of all commands and its exit codes: 1 for failures, 2 for bad usage or configuration,
//! 3 for a partial or missing answer.

use std::io;
use std::process::ExitCode;

/// The failure of a command. The text says what is wrong, where, and what to do.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    /// An argument or the configuration is invalid. Exit code 2.
    #[error("{0}")]
    Usage(String),
    /// The command was valid but did not succeed. Exit code 1.
    #[error("{0}")]
    Failed(String),
    /// As [`Error::Failed`], but the reason has already been printed.
    #[error("failed")]
    AlreadyReported,
    /// An answer lacks lines, and `--fail-on-partial` is set. Exit code 3.
    #[error("the result is partial")]
    Partial,
    /// The server or a log has not answered `mark` or `expect`. Exit code 3.
    #[error("{0}")]
    Unanswered(String),
    /// The exit code of the user's program, or of a signal.
    #[error("exit code {0}")]
    Exit(u8),
    /// Standard output cannot be written. A closed pipe (`| head`) counts as success.
    #[error("cannot write to standard output: {0}")]
    Output(#[from] io::Error),
    /// The server cannot be reached or refuses the request.
    #[error("{0}")]
    Client(#[from] tailwater_client::ClientError),
}

impl From<tailwater_source::Error> for Error {
    fn from(error: tailwater_source::Error) -> Self {
        match error {
            tailwater_source::Error::Usage(text) => Self::Usage(text),
            other => Self::Failed(other.to_string()),
        }
    }
}

impl From<tailwater_config::ConfigErrors> for Error {
    fn from(errors: tailwater_config::ConfigErrors) -> Self {
        Self::Usage(errors.to_string())
    }
}

impl From<tailwater_client::Error> for Error {
    fn from(error: tailwater_client::Error) -> Self {
        match error {
            tailwater_client::Error::Usage(text) => Self::Usage(text),
            tailwater_client::Error::Failed(text) => Self::Failed(text),
            error @ tailwater_client::Error::TailClosed { .. } => Self::Failed(error.to_string()),
            tailwater_client::Error::Output(error) => Self::Output(error),
            tailwater_client::Error::Client(error) => Self::Client(error),
        }
    }
}

impl From<tailwater_terminal::signals::Error> for Error {
    fn from(error: tailwater_terminal::signals::Error) -> Self {
        Self::Failed(error.to_string())
    }
}

impl From<tailwater_viewer::Error> for Error {
    fn from(error: tailwater_viewer::Error) -> Self {
        Self::Failed(error.to_string())
    }
}

impl From<tailwater_import::Error> for Error {
    fn from(error: tailwater_import::Error) -> Self {
        match error {
            tailwater_import::Error::Usage(text) => Self::Usage(text),
            other => Self::Failed(other.to_string()),
        }
    }
}

impl From<tailwater_bench::Error> for Error {
    fn from(error: tailwater_bench::Error) -> Self {
        match error {
            tailwater_bench::Error::Usage(text) => Self::Usage(text),
            tailwater_bench::Error::Options(error) => error.into(),
            tailwater_bench::Error::Failed(text) => Self::Failed(text),
            tailwater_bench::Error::Client(error) => Self::Client(error),
        }
    }
}

impl Error {
    pub(crate) fn exit_code(&self) -> ExitCode {
        match self {
            Self::Exit(code) => ExitCode::from(*code),
            Self::Usage(_) => ExitCode::from(2),
            Self::Partial | Self::Unanswered(_) => ExitCode::from(3),
            Self::Output(e) if e.kind() == io::ErrorKind::BrokenPipe => ExitCode::SUCCESS,
            _ => ExitCode::FAILURE,
        }
    }

    /// Text for standard error. `None` if there is nothing to print.
    pub(crate) fn message(&self) -> Option<String> {
        match self {
            Self::AlreadyReported | Self::Exit(_) => None,
            Self::Output(e) if e.kind() == io::ErrorKind::BrokenPipe => None,
            other => Some(other.to_string()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn closed_pipe_is_a_silent_success() {
        let closed = Error::Output(io::Error::from(io::ErrorKind::BrokenPipe));
        assert_eq!(closed.exit_code(), ExitCode::SUCCESS);
        assert_eq!(closed.message(), None);
        let full = Error::Output(io::Error::from(io::ErrorKind::StorageFull));
        assert_eq!(full.exit_code(), ExitCode::FAILURE);
        assert!(full.message().unwrap().starts_with("cannot write to standard output"));
    }

    #[test]
    fn usage_errors_exit_with_2() {
        assert_eq!(Error::Usage("x".into()).exit_code(), ExitCode::from(2));
        assert_eq!(Error::Failed("x".into()).exit_code(), ExitCode::FAILURE);
        assert_eq!(Error::AlreadyReported.message(), None);
    }
}
