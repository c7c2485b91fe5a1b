//! The progress of a session between two frames, for clients that display it.
//!
//! Invariants:
//! * Counts and token cover exactly the frames returned so far.
//! * The lag follows from acceptance times, never from timestamps, which senders choose.

use std::sync::Arc;
use std::time::Duration;

use tailwater_model::Timestamp;

use super::{AfterReplay, Ledger, Session, SessionState, TailLag};

/// See [`Session::take_progress`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Progress {
    /// Counts of lines so far.
    pub ledger: Ledger,
    /// Time since the acceptance of the oldest live line that waits to be evaluated or sent. Zero
    /// if none does.
    pub behind: Duration,
    /// Time of the measurement.
    pub now: Timestamp,
    /// True if the tail was resumed without losses. `None` once a frame has reported it.
    pub resumed: Option<bool>,
    /// Resume token. `None` while lines are replayed; their frames have tokens.
    pub token: Option<Arc<str>>,
}

impl Session {
    /// Ends the tail after this time from now, in place of `tail_max_duration`.
    pub fn set_max_duration(&mut self, duration: Duration) {
        self.deadline.as_mut().reset(tokio::time::Instant::now() + duration);
    }

    /// Measures the progress. The caller must pass [`Progress::resumed`] on to the client. Returns
    /// `None` if a frame that is already counted has to be sent first.
    pub fn take_progress(&mut self) -> Option<Progress> {
        if self.pending_frame.is_some() {
            return None;
        }
        let now = self.clock.now();
        let oldest = self.oldest_unsent();
        self.unsent_since = oldest.unwrap_or(now);
        let (resumed, token) = match self.state {
            SessionState::History(_) => (None, self.initial_token()),
            SessionState::Live => {
                self.advance_checkpoint();
                (self.resumed.take(), self.signed_token(&self.resume_point()))
            }
            _ => (None, None),
        };
        let behind = now.since(self.unsent_since).max(self.feed.lag.get());
        Some(Progress { ledger: self.ledger(), behind, now, resumed, token })
    }

    /// Returns a gauge of [`Progress::behind`] that can be read without the session.
    #[must_use]
    pub fn lag(&self) -> TailLag {
        TailLag(Arc::clone(&self.account))
    }

    /// Returns true while the lines that are sent next are not in the frames of the feed.
    pub(super) fn is_catching_up(&self) -> bool {
        matches!(
            self.state,
            SessionState::Replaying(_, AfterReplay::CatchUp(_))
                | SessionState::CompletingToken(_)
                | SessionState::CatchUp(_)
                | SessionState::Joining
                | SessionState::ReadingPasts(..)
                | SessionState::Judging(..)
        )
    }

    /// Returns the acceptance time of the oldest line among those that are sent next.
    fn oldest_unsent(&self) -> Option<Timestamp> {
        match &self.state {
            SessionState::Replaying(lines, AfterReplay::CatchUp(_)) => {
                lines.iter().map(|(line, _)| line.accepted_at).min().or(Some(self.unsent_since))
            }
            SessionState::Lagging | SessionState::Done(_) => None,
            _ if self.is_catching_up() => Some(self.unsent_since),
            _ => self.feed.buffer.lock().oldest_from(self.next, self.unsent_since),
        }
    }

    /// Moves past batches without matching lines. A quiet tail would otherwise be resumed at its
    /// last line, which the log may have trimmed long ago.
    pub(super) fn advance_checkpoint(&mut self) {
        let snapshot = self.feed.buffer.lock().snapshot();
        if snapshot.next == self.next && !self.has_missing_sources(&snapshot.checkpoint) {
            self.checkpoint = snapshot.checkpoint;
        }
    }
}
