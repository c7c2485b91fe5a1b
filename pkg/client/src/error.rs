//! The errors of clients. Callers decide by their types, never by their texts.

use std::error::Error as StdError;
use std::io;
use std::time::Duration;

use hyper::StatusCode;

use crate::http::MAX_RESPONSE_BYTES;
use crate::refusal::{CloseCause, RefusalCause, hint, is_temporary};
use crate::tls::HandshakeError;

/// `EMFILE`, for which the standard library has no stable `ErrorKind`.
const TOO_MANY_OPEN_FILES: i32 = 24;

/// The reason why a client cannot do its work. Texts may quote a server, and must be escaped for a
/// terminal.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// An option is invalid.
    #[error("{0}")]
    Usage(String),
    /// The options are valid, but the work did not succeed.
    #[error("{0}")]
    Failed(String),
    /// The server has closed a tail, and another connection would not help.
    #[error("the server ended the tail: {reason}{}", hint(StatusCode::BAD_REQUEST, reason))]
    TailClosed {
        /// The meaning of `reason`.
        cause: CloseCause,
        /// The server's text.
        reason: String,
    },
    /// The lines cannot be written.
    #[error("cannot write to standard output: {0}")]
    Output(#[from] io::Error),
    /// The server cannot be reached or refuses the request.
    #[error("{0}")]
    Client(#[from] ClientError),
}

/// The reason why a request has no usable response.
#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    /// The connection could not be opened, so the server has not seen the request.
    #[error(
        "cannot connect to {address}: {reason}\n  is a server running there? start one with `tailwater serve`, or choose another one with --addr"
    )]
    Connect {
        /// `host:port`.
        address: String,
        /// The step that failed.
        reason: ConnectError,
    },
    /// The server was reached, but the TLS handshake failed.
    #[error("cannot connect to {address}: {reason}")]
    Tls {
        /// `host:port`.
        address: String,
        /// The cause, with advice.
        reason: HandshakeError,
    },
    /// The response exceeds what a client keeps in memory.
    #[error("the server's response is larger than {} MiB", MAX_RESPONSE_BYTES >> 20)]
    TooLarge,
    /// The connection broke, or the response took too long. The server may or may not have
    /// processed the request.
    #[error("the connection to {address} failed: {reason}")]
    Transport {
        /// `host:port`.
        address: String,
        /// The error of the network or of HTTP.
        reason: TransportError,
    },
    /// The server refused the request. [`ClientError::refusal_cause`] tells what its text means.
    #[error("the server returned {status}: {text}{hint}", hint = hint(*.status, text))]
    Refused {
        /// Any status outside of 2xx.
        status: StatusCode,
        /// Body without trailing white space.
        text: String,
    },
    /// The response does not have the expected format.
    #[error("the server's response cannot be read: {reason}\n  is {address} a Loki-compatible server?")]
    InvalidResponse {
        /// `host:port`.
        address: String,
        /// The error of the decoder.
        reason: String,
    },
}

impl ClientError {
    /// Replaces a refusal in JSON by its sentence.
    pub fn with_plain_text(self) -> Self {
        let Self::Refused { status, text } = self else { return self };

        let json: serde_json::Value = serde_json::from_str(&text).unwrap_or_default();
        Self::Refused { status, text: json["error"].as_str().map_or(text, str::to_owned) }
    }

    /// Returns true if a retry may succeed. Loki's clients retry 429, 5xx and broken connections,
    /// nothing else.
    pub fn is_temporary(&self) -> bool {
        match self {
            Self::Connect { .. } | Self::Tls { .. } | Self::Transport { .. } => true,
            Self::Refused { status, .. } => is_temporary(*status),
            Self::InvalidResponse { .. } | Self::TooLarge => false,
        }
    }

    /// Returns the cause of a refusal, and `None` for all other errors.
    pub fn refusal_cause(&self) -> Option<RefusalCause> {
        match self {
            Self::Refused { status, text } => Some(RefusalCause::of(*status, text)),
            _ => None,
        }
    }
}

/// The reason why a connection could not be opened.
#[derive(Debug, thiserror::Error)]
pub enum ConnectError {
    /// The name is unknown, or the network or the host refuses the connection.
    #[error("{0}")]
    Network(String),
    /// This process has reached its limit of open files.
    #[error("{0}")]
    TooManyFiles(String),
    /// Name resolution, TCP, the tunnel and TLS together took longer than this.
    #[error("no response within {} s", .0.as_secs())]
    Timeout(Duration),
    /// The proxy cannot be reached.
    #[error("the proxy {proxy}: {error}")]
    ProxyUnreachable {
        /// `host:port`.
        proxy: String,
        /// The error of the network.
        error: io::Error,
    },
    /// The proxy opens no tunnel.
    #[error("the proxy {proxy}: it returned {status:.100}")]
    TunnelRefused {
        /// `host:port`.
        proxy: String,
        /// The status and its phrase, as the proxy has written them.
        status: String,
    },
}

impl From<&io::Error> for ConnectError {
    fn from(error: &io::Error) -> Self {
        if error.raw_os_error() == Some(TOO_MANY_OPEN_FILES) {
            Self::TooManyFiles(error.to_string())
        } else {
            Self::Network(error.to_string())
        }
    }
}

impl From<io::Error> for ConnectError {
    fn from(error: io::Error) -> Self {
        Self::from(&error)
    }
}

/// The reason why an open connection has not brought a response.
#[derive(Debug, thiserror::Error)]
pub enum TransportError {
    /// The connection broke, or a message is malformed.
    #[error("{0}")]
    Broken(String),
    /// The answer does not begin like HTTP.
    #[error("{0}; if the server uses TLS, write https://")]
    NotHttp(String),
    /// The response took longer than this.
    #[error("no response within {} s", .0.as_secs())]
    Timeout(Duration),
    /// The answer to the upgrade of a WebSocket took longer than this.
    #[error("no response to the WebSocket handshake within {} s", .0.as_secs())]
    UpgradeTimeout(Duration),
}

impl TransportError {
    /// Classifies the failure of a request.
    pub(crate) fn of(error: &(dyn StdError + 'static)) -> Self {
        let error = without_wrappers(error);
        let text = error_chain(error);

        // hyper has no predicate that tells this apart from its other errors of parsing.
        let is_malformed = error.downcast_ref().is_some_and(hyper::Error::is_parse);
        if is_malformed && text.contains("invalid HTTP version") { Self::NotHttp(text) } else { Self::Broken(text) }
    }

    /// Classifies a failure in the middle of a response's body.
    pub(crate) fn of_body(error: &(dyn StdError + 'static)) -> Self {
        Self::Broken(without_wrappers(error).to_string())
    }
}

/// Returns the error of hyper within `error`, or else its innermost cause. The wrappers of reqwest
/// quote the URL, whose query may be long or secret.
fn without_wrappers<'a>(error: &'a (dyn StdError + 'static)) -> &'a (dyn StdError + 'static) {
    let of_hyper = causes(error).find(|cause| cause.is::<hyper::Error>());
    of_hyper.or_else(|| causes(error).last()).unwrap_or(error)
}

/// Returns `error` and all that caused it, from the outside in.
pub(crate) fn causes<'a>(error: &'a (dyn StdError + 'static)) -> impl Iterator<Item = &'a (dyn StdError + 'static)> {
    std::iter::successors(Some(error), |&error| match error.downcast_ref::<io::Error>() {
        // `source` would skip the error that an `io::Error` wraps.
        Some(error) => error.get_ref().map(|inner| inner as &(dyn StdError + 'static)),
        None => error.source(),
    })
}

/// Returns the text of an error and of its causes, without repetitions.
pub fn error_chain(error: &dyn StdError) -> String {
    let mut text = error.to_string();
    let mut cause = error.source();
    while let Some(inner) = cause {
        let cause_text = inner.to_string();
        if !text.contains(&cause_text) {
            text = format!("{text}: {cause_text}");
        }
        cause = inner.source();
    }
    text
}
