//! Sessions whose query has context. They get all lines of the selector, and pick theirs with a
//! [`LiveContext`].
//!
//! ```text
//!   Live or CatchUp ──▶ (ReadingPasts) ──▶ Replaying ──▶ Live or CatchUp
//! ```

use std::sync::Arc;

use super::{AfterReplay, Session, SessionState};
use crate::OnSlow;
use crate::context::ContextReader;
use crate::context::live::{ContextProgress, LiveContext, Pasts};
use crate::tail::dropped::{dropped_notice, gap_notice};
use crate::tail::feed::Feed;
use crate::tail::frame_buffer::{Frame, Skip};
use crate::tail::history::History;
use crate::tail::replay::ReplayedLines;

/// Reason of the notice that lines around a match may be missing.
const CONTEXT_UNREADABLE: &str = "log_context_unreadable";

/// Returns the behaviour of a slow session. A feed that does not know which of its lines match
/// could not report dropped ones.
pub(super) fn on_slow(feed: &Feed, chosen: OnSlow) -> OnSlow {
    if feed.is_filtered_by_sessions() { OnSlow::Wait } else { chosen }
}

impl Session {
    /// Sets up the context of the feed's query, if it has any.
    pub(super) fn start_context(&mut self, progress: ContextProgress) {
        self.context = self.feed.context.as_ref().map(|query| {
            let querier = Arc::clone(&self.querier);
            let reader = ContextReader { querier, views: self.views.clone(), query: Arc::clone(query) };
            Box::new(LiveContext::new(reader, progress))
        });
    }

    pub(super) fn on_history_context(&mut self, history: &History) {
        if let Some(context) = &mut self.context
            && let Some(progress) = self.history.as_ref().filter(|progress| progress.limit > 0)
        {
            context.on_history(history.cut_at.unwrap_or(progress.start), &history.streams);
        }
        if history.lacks_context {
            self.report_missing_context();
        }
    }

    /// Replays a frame of the feed that has stored lines.
    pub(super) fn replay_stored(&mut self, mut frame: Frame) {
        self.pass(&mut frame);
        self.on_availability_changed(frame.unavailable);

        let Some(stored) = frame.stored else { return };
        let now = self.clock.now();
        self.dropped.extend(frame.skips.iter().filter_map(Skip::lost).map(|gap| gap_notice(gap, now)));
        self.replay(stored.iter().cloned().collect(), !frame.skips.is_empty(), AfterReplay::Live);
    }

    /// Replays lines of the feed's query.
    pub(super) fn replay(&mut self, lines: ReplayedLines, follows_gap: bool, after: AfterReplay) {
        if let Some(novelty) = self.novelty.take() {
            return self.start_judging(novelty, lines.into(), after);
        }

        let mut reading = None;
        if let Some(context) = &mut self.context {
            if follows_gap {
                context.on_gap();
            }
            reading = context.prepare(&lines);
        }

        self.state = match reading {
            Some(reading) => SessionState::ReadingPasts(reading, lines, after),
            None => SessionState::Replaying(lines, after),
        };
    }

    pub(super) fn on_pasts_read(&mut self, pasts: Pasts) {
        if self.context.as_mut().is_some_and(|context| !context.on_pasts(pasts)) {
            self.report_missing_context();
        }

        if let SessionState::ReadingPasts(_, lines, after) = std::mem::replace(&mut self.state, SessionState::Live) {
            self.state = SessionState::Replaying(lines, after);
        }
    }

    fn report_missing_context(&mut self) {
        self.metrics.context_failures.inc();
        self.dropped.push(dropped_notice(0, CONTEXT_UNREADABLE, self.clock.now()));
    }
}
