//! The errors of capture commands, with the exit codes and the JSON of logtap.

use std::io;
use std::process::ExitCode;

use hyper::StatusCode;
use serde::Serialize;
use tailwater_capture::ErrorKind;
use tailwater_client::ClientError;
use tailwater_terminal::{Screen, escape, print_status};

use crate::error::Error;

/// The class of an error. Its value is the exit code.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Cause {
    /// The reader of the output has gone, as with `| head`.
    ClosedOutput = 0,
    Internal = 1,
    InvalidArgs = 2,
    NotFound = 3,
    Permission = 4,
    Network = 5,
    Findings = 6,
}

#[derive(Debug)]
pub(super) struct CommandError {
    pub(super) cause: Cause,
    pub(super) message: String,
}

impl CommandError {
    pub(super) fn new(cause: Cause, message: impl Into<String>) -> Self {
        Self { cause, message: message.into() }
    }

    pub(super) fn usage(message: impl Into<String>) -> Self {
        Self::new(Cause::InvalidArgs, message)
    }

    pub(super) fn failed(message: impl Into<String>) -> Self {
        Self::new(Cause::Internal, message)
    }

    /// Prints the help, or the usage that goes before an error. `None` if the user asked for help.
    pub(super) fn of_arguments(error: &clap::Error, is_json: bool) -> Option<Self> {
        if !error.use_stderr() {
            drop(error.print());
            return None;
        }

        let text = error.render().to_string();
        let (message, usage) = match text.strip_prefix("error: ") {
            Some(text) => text.split_once("\n\n").unwrap_or((text, "")),
            None => ("a command is needed", text.as_str()),
        };
        if !is_json {
            print_status(usage);
        }
        Some(Self::usage(message))
    }

    /// Prints the error as the last line of standard error, where scripts look for it.
    pub(super) fn report(self, is_json: bool) -> ExitCode {
        #[derive(Serialize)]
        struct Report {
            exit_code: u8,
            error: Cause,
            message: String,
            recoverable: bool,
        }

        let lines: Vec<_> = self.message.lines().map(str::trim).collect();
        let message = lines.join("; ").replace(":; ", ": ");
        let report = Report {
            exit_code: self.cause as u8,
            error: self.cause,
            message,
            recoverable: self.cause == Cause::Network,
        };

        match self.cause {
            Cause::ClosedOutput => {}
            _ if is_json => print_status(&escape::json_document(&serde_json::to_string(&report).unwrap_or_default())),
            _ => {
                let label = Screen::detect(false).err.failure("error:");
                print_status(&format!("{label} {}", escape::message(&report.message)));
            }
        }
        ExitCode::from(report.exit_code)
    }
}

impl From<tailwater_capture::Error> for CommandError {
    fn from(error: tailwater_capture::Error) -> Self {
        let cause = match error.kind {
            ErrorKind::Usage => Cause::InvalidArgs,
            ErrorKind::NotFound => Cause::NotFound,
            ErrorKind::Permission => Cause::Permission,
            ErrorKind::Network => Cause::Network,
            ErrorKind::ClosedOutput => Cause::ClosedOutput,
            ErrorKind::TooLarge | ErrorKind::Failed => Cause::Internal,
        };
        Self::new(cause, error.to_string())
    }
}

/// For errors of standard output.
impl From<io::Error> for CommandError {
    fn from(error: io::Error) -> Self {
        tailwater_capture::Error::from(error).into()
    }
}

impl From<tailwater_client::Error> for CommandError {
    fn from(error: tailwater_client::Error) -> Self {
        Error::from(error).into()
    }
}

impl From<tailwater_terminal::signals::Error> for CommandError {
    fn from(error: tailwater_terminal::signals::Error) -> Self {
        Error::from(error).into()
    }
}

impl From<tailwater_recorder::Error> for CommandError {
    fn from(error: tailwater_recorder::Error) -> Self {
        match error {
            tailwater_recorder::Error::Capture(error) => error.into(),
            tailwater_recorder::Error::Client(error) => error.into(),
        }
    }
}

impl From<Error> for CommandError {
    fn from(error: Error) -> Self {
        let cause = match &error {
            Error::Usage(_) | Error::Client(ClientError::Refused { status: StatusCode::BAD_REQUEST, .. }) => {
                Cause::InvalidArgs
            }
            Error::Client(ClientError::Connect { .. } | ClientError::Transport { .. }) => Cause::Network,
            Error::Client(ClientError::Refused {
                status: StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN, ..
            }) => Cause::Permission,
            _ => Cause::Internal,
        };
        Self::new(cause, error.to_string())
    }
}
