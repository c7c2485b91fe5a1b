//! Events of a tail that are not lines, and their texts for standard error.

use std::time::Duration;

use tailwater_model::format::format_count;
use tailwater_wire::frame::Notice;

use crate::client::response::DroppedLines;
use crate::terminal::escape;
use crate::terminal::style::Palette;

/// Something that the user should know about a tail.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum TailEvent {
    /// The first connection is open.
    Connected,
    /// The connection broke and is retried. Reported once, however many retries follow.
    Disconnected {
        reason: String,
    },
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
    pub(crate) fn is_loss(&self) -> bool {
        matches!(self, Self::Dropped(_) | Self::Gap | Self::TokenRejected | Self::NoPosition | Self::InvalidFrame(_))
            || self.is_lasting_gap()
    }

    pub(crate) fn is_lasting_gap(&self) -> bool {
        matches!(self, Self::Notice(Notice::Away { reason, .. }) if reason.starts_with(Notice::INCOMPLETE_HISTORY) || reason == Notice::ENDED_LOG)
    }

    /// One line for standard error.
    pub(crate) fn text(&self, palette: Palette) -> String {
        match self {
            Self::Connected => palette.dim("tailing; press Ctrl-C to stop").to_string(),
            Self::Disconnected { reason } => {
                palette.warning(format!("connection lost ({}); reconnecting", escape::message(reason))).to_string()
            }
            Self::Reconnected => palette.good("reconnected; the tail continues where it stopped").to_string(),
            Self::Dropped(dropped) => palette.failure(dropped_text(dropped)).to_string(),
            Self::Gap => palette
                .failure("lines may be missing here: the server no longer has the last lines that were printed")
                .to_string(),
            Self::TokenRejected => palette
                .warning(
                    "the server no longer knows the position of this tail; it continues by time, lines may be missing",
                )
                .to_string(),
            Self::StaleToken { lines, may_repeat: 0 } => {
                let lines = format_count(*lines, "line");
                palette.dim(format!("resuming {lines} back; lines that were already printed are skipped")).to_string()
            }
            Self::StaleToken { lines, may_repeat } => {
                let (lines, may_repeat) = (format_count(*lines, "line"), format_count(*may_repeat, "line"));
                palette.warning(format!("resuming {lines} back; up to {may_repeat} may be printed twice")).to_string()
            }
            Self::ResumeFileBehind { lines } => {
                let lines = format_count(*lines, "line");
                palette
                    .warning(format!("--resume-file does not cover the last {lines}: the next run prints them again"))
                    .to_string()
            }
            Self::NoPosition => palette
                .warning("the server has given no position for --resume-file: the next run may miss lines")
                .to_string(),
            Self::Behind(lag) => palette.dim(format!("{} s behind", lag.as_secs())).to_string(),
            Self::Notice(notice) => notice_text(notice, palette),
            Self::InvalidFrame(error) => {
                let error = escape::message(error);
                palette
                    .failure(format!("lines are missing here: a frame of the server cannot be read: {error}"))
                    .to_string()
            }
        }
    }
}

fn dropped_text(dropped: &[DroppedLines]) -> String {
    let lines = format_count(dropped.iter().map(|d| d.count).sum(), "line");
    if let Some(reason) = dropped.iter().find_map(|d| d.reason.as_deref()) {
        let reason = escape::message(reason);
        return format!(
            "{lines} or more are missing here, whether or not they match: the server could not read them ({reason})"
        );
    }
    let first = dropped.first().map(|d| escape::message(&d.labels)).unwrap_or_default();
    format!("the server dropped {lines} because this tail is too slow; the first one is from {first}")
}

fn notice_text(notice: &Notice, palette: Palette) -> String {
    match notice {
        Notice::NoToken { reason } => {
            let reason = escape::message(reason);
            palette.warning(format!("the server cannot save the position of this tail for now ({reason})")).to_string()
        }
        Notice::Away { reason, .. } if reason.starts_with(Notice::INCOMPLETE_HISTORY) => {
            palette.warning(format!("{}; query that time again later", escape::message(reason))).to_string()
        }
        Notice::Away { what, reason } if reason == Notice::ENDED_LOG => {
            palette.warning(format!("{} does not return: {reason}", escape::message(what))).to_string()
        }
        Notice::Away { what, reason } => {
            let (what, reason) = (escape::message(what), escape::message(reason));
            palette.warning(format!("{what} is unavailable ({reason}); its lines will follow later")).to_string()
        }
        Notice::Back { what } => palette.good(format!("{} is available again", escape::message(what))).to_string(),
        Notice::Draining { nodes } if nodes.is_empty() => palette.dim("the server is shutting down").to_string(),
        Notice::Draining { .. } => {
            palette.dim("the server is shutting down; the tail continues on another node").to_string()
        }
    }
}
