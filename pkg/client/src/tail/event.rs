//! Events of a tail that are not lines.

use std::time::Duration;

use tailwater_wire::frame::Notice;

use crate::response::DroppedLines;

/// Something that the user should know about a tail.
#[derive(Clone, Debug, PartialEq)]
pub enum TailEvent {
    /// The first connection is open.
    Connected,
    /// The connection broke and is retried. Reported once, however many retries follow.
    Disconnected {
        /// The server's close reason, or the error of the network.
        reason: String,
    },
    /// A connection is open again.
    Reconnected,
    /// The server did not send some lines.
    Dropped(Vec<DroppedLines>),
    /// The server no longer has the last printed lines, so later ones may be missing too.
    Gap,
    /// The server rejected the resume token. The tail continues by time.
    TokenRejected,
    /// The tail resumes with a token that is older than the last printed line.
    StaleToken {
        /// Lines printed since the token.
        lines: u64,
        /// Those of them that are no longer remembered, so that they may be printed again.
        may_repeat: u64,
    },
    /// The resume file is older than the last printed line. The next run prints these lines again.
    ResumeFileBehind {
        /// Lines printed since the token in the file.
        lines: u64,
    },
    /// The server has given no token for the resume file.
    NoPosition,
    /// A notice of the server.
    Notice(Notice),
    /// The time for which the next lines have waited on the server, if the tail asks for it.
    Behind(Duration),
    /// A frame could not be decoded.
    InvalidFrame(String),
}

impl TailEvent {
    /// Returns true if lines are or may be missing.
    pub fn is_loss(&self) -> bool {
        matches!(self, Self::Dropped(_) | Self::Gap | Self::TokenRejected | Self::NoPosition | Self::InvalidFrame(_))
            || self.is_lasting_gap()
    }

    /// Returns true for a notice about lines that this tail will never get.
    pub fn is_lasting_gap(&self) -> bool {
        let Self::Notice(Notice::Away { reason, .. }) = self else { return false };
        reason.starts_with(Notice::INCOMPLETE_HISTORY) || reason == Notice::ENDED_LOG
    }
}
