//! Resumed sessions, until their feed has passed the token in all sources.
//!
//! ```text
//!   Joining ──▶ CatchUp ──▶ Live, or Lagging ──▶ Joining
//! ```
//!
//! Invariants:
//! * While [`ResumeState`] exists, the client has received the lines of its checkpoints and of the
//!   session's checkpoint.
//! * A frame of the feed is used only if the client has received none of its lines: the feed's
//!   checkpoint must cover all others in the sources that it names. Sources that the feed starts
//!   later are first read up to the feed's position.
//! * Sources that stay missing are reported as lost after [`RESUME_DEADLINE`].

use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::time::Instant;

use super::{AfterReplay, Session, SessionState};
use crate::resume::{ResumePoint, ResumeToken};
use crate::tail::catch_up::CatchUp;
use crate::tail::checkpoint::Checkpoint;
use crate::tail::delivered::{Delivered, PortableCheckpoint};
use crate::tail::dropped::lost_notice;
use crate::tail::replay::ReplayedLines;
use crate::tail::unnamed_logs::{CompletedToken, complete_token, unnamed_ended_logs};

/// Time for which a resumed session waits for logs that its feed does not follow. It exceeds the
/// restart time of an ingester, and the time until its replicas flush its log.
const RESUME_DEADLINE: Duration = Duration::from_secs(180);

/// Lines received from other feeds, while logs may be missing from the session's own feed.
pub(super) struct ResumeState {
    pub(super) delivered: Delivered,
    /// Time at which missing logs are reported as lost.
    pub(super) deadline: Instant,
}

impl ResumeState {
    pub(super) fn new(delivered: Delivered) -> Self {
        Self { delivered, deadline: Instant::now() + RESUME_DEADLINE }
    }
}

impl Session {
    /// Starts at the position of a token.
    pub(super) fn resume_from(&mut self, token: ResumeToken) {
        self.metrics.resumed.inc();
        let unnamed = unnamed_ended_logs(&self.log_access, &token);
        if unnamed.is_empty() {
            self.continue_at(CompletedToken { token, lost: None, doubtful: Vec::new() });
        } else {
            let search = complete_token(self.log_access.clone(), token, unnamed);
            self.state = SessionState::CompletingToken(Box::pin(search));
        }
    }

    pub(super) fn continue_at(&mut self, CompletedToken { token, lost, doubtful }: CompletedToken) {
        self.resumed = Some(lost.is_none());
        self.dropped.extend(lost.map(|lost| lost_notice(&lost, self.clock.now())));
        self.state = SessionState::Joining;

        let ResumeToken { origin, resume_point, settled_losses, .. } = token;
        self.origin = origin;
        self.start_novelty(&resume_point);
        let delivered = match resume_point {
            ResumePoint::Checkpoints(checkpoints) => Delivered { origin, checkpoints },
            ResumePoint::History(history) => {
                let delivered = Delivered::new(origin, history.checkpoint.clone());
                self.start_history(history, true);
                delivered
            }
            ResumePoint::CatchUp { checkpoints, target, unfinished, partial } => {
                let delivered = Delivered { origin, checkpoints };
                let catch_up =
                    CatchUp::resumed(&self.log_access, delivered.clone(), target, unfinished, partial.as_ref());
                self.state = SessionState::CatchUp(Box::new(catch_up));
                delivered
            }
        };
        self.resume_state = Some(ResumeState::new(delivered));

        self.losses.settled = settled_losses;
        self.report_lost_logs();
        self.report_once(&doubtful);
        if self.log_access.is_final() {
            self.report_unknown_logs();
        }
    }

    /// Returns the checkpoints of the lines that the client has received from other feeds.
    pub(super) fn resumed_checkpoints(&self) -> &[PortableCheckpoint] {
        match &self.resume_state {
            Some(resume_state) => &resume_state.delivered.checkpoints,
            None => &[],
        }
    }

    /// Returns whether the feed has started sources of which the client may need earlier lines.
    pub(super) fn has_missing_sources(&self, checkpoint: &Checkpoint) -> bool {
        self.resume_state.is_some() && checkpoint.start.len() > self.checkpoint.start.len()
    }

    /// Reads the difference to the feed again.
    pub(super) fn rejoin_feed(&mut self) {
        let current = self.feed.portable(self.checkpoint.clone());
        if let Some(resume_state) = &mut self.resume_state {
            resume_state.delivered.add(current);
        }
        self.state = SessionState::Joining;
    }

    /// Starts to read the lines that the feed has emitted and the client has not received.
    pub(super) fn catch_up_with_feed(&mut self) {
        let Some(resume_state) = &self.resume_state else {
            self.state = SessionState::Live;
            return;
        };
        let snapshot = self.feed.buffer.lock().snapshot();
        // The session needs all frames from here on.
        self.cursor.store(snapshot.next, Ordering::Relaxed);
        let is_last_attempt = Instant::now() >= resume_state.deadline;
        let catch_up =
            CatchUp::to_feed(&self.log_access, resume_state.delivered.clone(), snapshot, true, is_last_attempt);
        self.state = SessionState::CatchUp(Box::new(catch_up));
        if is_last_attempt {
            self.report_unknown_logs();
        }
    }

    /// Handles the end of a catch-up of a resumed session.
    pub(super) fn on_resume_read(&mut self, catch_up: CatchUp) {
        let is_last_attempt = catch_up.is_last_attempt;
        let (mut delivered, target, snapshot) = catch_up.into_parts();
        delivered.add(target);
        let Some(snapshot) = snapshot else {
            self.continue_with(delivered, SessionState::Joining);
            return;
        };
        let current = self.feed.portable(snapshot.checkpoint.clone());
        self.pass_all(&snapshot);
        self.on_availability_changed(snapshot.unavailable);
        if delivered.checkpoints.iter().any(|checkpoint| current.lags(checkpoint)) {
            self.continue_with(delivered, SessionState::Lagging);
            return;
        }
        delivered.checkpoints.retain(|checkpoint| !current.covers(checkpoint));
        let is_caught_up = delivered.checkpoints.is_empty() && delivered.origin == self.feed.opened();
        if is_caught_up || is_last_attempt {
            self.resume_state = None;
            self.losses.end_resume();
            self.origin = self.feed.opened();
        }
        // Pending notices precede the feed's frames.
        self.continue_with(delivered, SessionState::Replaying(ReplayedLines::new(), AfterReplay::Live));
    }

    fn continue_with(&mut self, delivered: Delivered, next_state: SessionState) {
        if let Some(resume_state) = &mut self.resume_state {
            resume_state.delivered = delivered;
        }
        self.state = next_state;
    }
}
