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
//! * Sources that stay missing are reported as lost after [`RESUME_DEADLINE`], also those that the
//!   token lacks. The deadline moves while the querier may not know all logs, and for a log that
//!   was listed during the wait.

use std::sync::atomic::Ordering;
use std::time::Duration;

use tailwater_model::LogId;
use tokio::time::Instant;

use super::{AfterReplay, Session, SessionState};
use crate::LogCoverage;
use crate::cursor::{CLOCK_MARGIN, STORE_PATIENCE};
use crate::resume::{BacklogPoint, Place, ResumePoint, ResumeToken};
use crate::tail::catch_up::CatchUp;
use crate::tail::checkpoint::Checkpoint;
use crate::tail::delivered::{Delivered, PortableCheckpoint};
use crate::tail::feed::Feed;
use crate::tail::replay::ReplayedLines;
use crate::tail::unnamed_logs::Completion;

/// Time for which a resumed session waits for logs that its feed does not follow. It exceeds the
/// restart time of an ingester, and the time until its replicas flush its log.
const RESUME_DEADLINE: Duration = Duration::from_secs(180);

/// Delay before a session that cannot go on without the store searches it again.
const SEARCH_RETRY_DELAY: Duration = Duration::from_secs(2);

/// Timeout of such a search. A slow store must be able to finish it.
const SEARCH_RETRY_TIMEOUT: Duration = Duration::from_secs(600);

/// Lines received from other feeds, while logs may be missing from the session's own feed.
pub(super) struct ResumeState {
    pub(super) delivered: Delivered,
    /// Time at which missing logs are reported as lost.
    pub(super) deadline: Instant,
    /// The logs that were listed when the deadline was set.
    awaited: Vec<LogId>,
}

impl ResumeState {
    pub(super) fn new(delivered: Delivered, feed: &Feed) -> Self {
        let awaited = feed.logs().iter().map(|reader| reader.log_id()).collect();
        Self { delivered, deadline: Instant::now() + RESUME_DEADLINE, awaited }
    }
}

impl Session {
    /// Starts at the position of a token.
    pub(super) fn resume_from(&mut self, mut token: ResumeToken) {
        self.metrics.resumed.inc();
        if let Some(BacklogPoint { floor, unread }) = token.backlog.take() {
            self.defer(floor, unread);
        }
        if self.backlog.is_some() {
            self.on_store_failure(&"the tail has yet to read lines from before an outage".into());
        }

        let completion = Completion::new(&self.log_access, token);
        if completion.is_complete() {
            self.continue_at(completion);
        } else {
            let search = completion.search(self.log_access.clone(), STORE_PATIENCE);
            self.state = SessionState::CompletingToken(Box::pin(search));
        }
    }

    /// Handles the end of a search for the logs that the token does not name.
    pub(super) fn on_token_searched(&mut self, mut completion: Completion) {
        let Some(reason) = completion.store_failure.take() else {
            self.on_store_progress();
            return self.continue_at(completion);
        };
        self.on_store_failure(&reason);

        if self.may_defer() {
            let floor = Place { origin: completion.token.origin, resume_point: completion.token.resume_point.clone() };
            self.defer(floor, completion.defer_rest());
            self.continue_at(completion);
        } else {
            let logs = self.log_access.clone();
            self.state = SessionState::CompletingToken(Box::pin(async move {
                tokio::time::sleep(SEARCH_RETRY_DELAY).await;
                completion.search(logs, SEARCH_RETRY_TIMEOUT).await
            }));
        }
    }

    fn continue_at(&mut self, Completion { token, gaps, .. }: Completion) {
        self.resumed = Some(true);
        self.state = SessionState::Joining;

        let ResumeToken { origin, resume_point, settled_losses, .. } = token;
        self.origin = origin;
        self.start_novelty(&resume_point);
        let checkpoints = match &resume_point {
            ResumePoint::Checkpoints(checkpoints) | ResumePoint::CatchUp { checkpoints, .. } => checkpoints.clone(),
            ResumePoint::History(history) => vec![history.checkpoint.clone()],
        };
        if let ResumePoint::History(history) = resume_point {
            self.start_history(history, true);
        } else if let Some(catch_up) = CatchUp::resumed(&self.log_access, origin, resume_point) {
            self.state = SessionState::CatchUp(Box::new(catch_up));
        }

        self.resume_state = Some(ResumeState::new(Delivered { origin, checkpoints }, &self.feed));
        self.losses.settled = settled_losses;
        self.report_lost_logs();
        for gap in gaps {
            self.report_gap(gap);
        }
        if !self.log_access.log_set().may_gain_logs() {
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
        let delivered = resume_state.delivered.clone();

        let snapshot = self.feed.buffer.lock().snapshot();
        // The session needs all frames from here on.
        self.cursor.store(snapshot.next, Ordering::Relaxed);

        let mut is_last_attempt = false;
        if Instant::now() >= resume_state.deadline {
            let unstarted = self.unstarted_logs(&delivered, &snapshot.checkpoint);
            // Only the token's origin says where the tail begins in logs that appear later.
            is_last_attempt = !self.may_lack_logs() && unstarted.iter().all(|log| resume_state.awaited.contains(log));
            if is_last_attempt {
                self.report_unreachable_logs(&unstarted);
            } else {
                self.resume_state = Some(ResumeState::new(delivered.clone(), &self.feed));
            }
        }

        let mut catch_up = CatchUp::to_feed(&self.log_access, delivered, snapshot, true);
        catch_up.is_last_attempt = is_last_attempt;
        self.state = SessionState::CatchUp(Box::new(catch_up));
        if is_last_attempt {
            self.report_unknown_logs();
        }
    }

    /// Returns the logs that the feed has yet to start, and in which the client has no position. No
    /// catch-up reads them, and the feed will skip their lines from before it opened.
    fn unstarted_logs(&self, delivered: &Delivered, of_feed: &Checkpoint) -> Vec<LogId> {
        let opened = self.feed.opened();
        if opened == delivered.origin || opened.saturating_add(CLOCK_MARGIN) <= delivered.origin {
            return Vec::new();
        }

        let of_feed = self.feed.portable(of_feed.clone());
        let mut logs: Vec<LogId> = self.feed.logs().iter().map(|reader| reader.log_id()).collect();
        for checkpoint in delivered.checkpoints.iter().chain([&of_feed]) {
            logs.retain(|log| checkpoint.position_in(*log).is_none());
        }
        logs
    }

    fn may_lack_logs(&self) -> bool {
        let log_set = self.log_access.log_set();
        matches!(log_set.coverage(), LogCoverage::Unknown(_)) || log_set.doubts().borrow().is_some()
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
        for gap in snapshot.open_gaps {
            self.report_gap(gap);
        }
        if delivered.checkpoints.iter().any(|checkpoint| current.lags(checkpoint)) {
            self.continue_with(delivered, SessionState::Lagging);
            return;
        }
        delivered.checkpoints.retain(|checkpoint| !current.covers(checkpoint));
        let is_caught_up = delivered.checkpoints.is_empty() && delivered.origin == self.feed.opened();
        if is_caught_up || is_last_attempt {
            self.resume_state = None;
            self.losses.forget_reports();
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
