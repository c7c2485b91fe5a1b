//! The ways in which a tail ends, each with its metric label and its close frame.

use tailwater_querier::EndReason;

use super::codec;
use super::socket::ClientOptions;

/// Close code after which a client of a session, or an agent, connects again.
pub(crate) const GOING_AWAY: u16 = 1001;

/// Close code when the credential has ended.
pub(crate) const POLICY_VIOLATION: u16 = 1008;

/// Close code of every other end that the server decides on.
const INTERNAL_ERROR: u16 = 1011;

/// Close reason for a client that has read nothing for
/// [`STALL_TIMEOUT`](super::socket::STALL_TIMEOUT).
pub(super) const STALL_REASON: &str = "the client has taken nothing for 15s";

/// Close reason when this process, or all ingesters, shut down. The text is Loki's.
const SHUTDOWN_REASON: &str = "all ingesters closed the connection";

/// Close reason after `tail_max_duration`. Loki's canary compares this text exactly.
const MAX_DURATION_REASON: &str = "reached tail max duration limit";

/// The reason for which a tail ends.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum TailEnd {
    /// The connection is closed or broken.
    Disconnected,
    /// The client sent a close frame, with this code if it had one.
    ClosedByClient(Option<u16>),
    /// The client violated the protocol: the close code and the reason.
    ProtocolViolation(u16, &'static str),
    /// The client reads nothing.
    Stalled,
    /// The session could not be opened, for this reason.
    Refused(String),
    /// The credential has ended, for this reason.
    Unauthorized(&'static str),
    /// A streaming session or the connection of an agent ends with this code and reason.
    Closed(u16, String),
    /// The session is over.
    Session(EndReason),
    /// The process shuts down and the time for tails to end by themselves is over.
    Shutdown,
}

impl TailEnd {
    /// All values of [`Self::label`].
    pub(crate) const LABELS: [&str; 11] = [
        "gone",
        "client",
        "protocol",
        "stalled",
        "refused",
        "unauthorized",
        "closed",
        "max_duration",
        "ingesters_gone",
        "failed",
        "cut",
    ];

    /// The value of the label `reason` in `tailwater_tails_closed_total`.
    pub(crate) fn label(&self) -> &'static str {
        match self {
            Self::Disconnected => "gone",
            Self::ClosedByClient(_) => "client",
            Self::ProtocolViolation(..) => "protocol",
            Self::Stalled => "stalled",
            Self::Refused(_) => "refused",
            Self::Unauthorized(_) => "unauthorized",
            Self::Closed(..) => "closed",
            Self::Session(EndReason::MaxDuration) => "max_duration",
            Self::Session(EndReason::IngestersGone) => "ingesters_gone",
            Self::Session(EndReason::Failed(_)) => "failed",
            Self::Shutdown => "cut",
        }
    }

    /// Returns true if the server ends the tail, and a new connection can continue it.
    pub(super) fn is_resumable(&self) -> bool {
        matches!(
            self,
            Self::Stalled | Self::Shutdown | Self::Session(EndReason::MaxDuration | EndReason::IngestersGone)
        )
    }

    /// The reason, if the tail was refused or has failed.
    pub(super) fn failure(&self) -> Option<&str> {
        match self {
            Self::Session(EndReason::Failed(reason)) | Self::Refused(reason) => Some(reason),
            Self::Unauthorized(reason) => Some(reason),
            _ => None,
        }
    }

    /// The close frame. Empty if the connection must end without one: clients with
    /// [`ClientOptions::drop_to_resume`] reconnect only then.
    pub(super) fn close_frame(&self, options: ClientOptions) -> Vec<u8> {
        let mut frame = Vec::new();
        match self {
            Self::Disconnected => {}
            Self::ClosedByClient(None) => codec::close_empty(&mut frame),
            Self::ClosedByClient(Some(code)) => codec::close(*code, "", &mut frame),
            Self::ProtocolViolation(code, reason) => codec::close(*code, reason, &mut frame),
            Self::Unauthorized(reason) => codec::close(POLICY_VIOLATION, reason, &mut frame),
            Self::Closed(code, reason) => codec::close(*code, reason, &mut frame),
            Self::Session(EndReason::Failed(reason)) | Self::Refused(reason) => {
                codec::close(INTERNAL_ERROR, reason, &mut frame);
            }
            Self::Stalled => close_resumable(STALL_REASON, options, &mut frame),
            Self::Session(EndReason::MaxDuration) => close_resumable(MAX_DURATION_REASON, options, &mut frame),
            Self::Session(EndReason::IngestersGone) | Self::Shutdown => {
                close_resumable(SHUTDOWN_REASON, options, &mut frame);
            }
        }
        frame
    }
}

/// Appends the close frame of an end after which a new connection can continue.
fn close_resumable(reason: &str, options: ClientOptions, frame: &mut Vec<u8>) {
    if options.invites_retry {
        codec::close(GOING_AWAY, reason, frame);
    } else if !options.drop_to_resume {
        codec::close(INTERNAL_ERROR, reason, frame);
    }
}
