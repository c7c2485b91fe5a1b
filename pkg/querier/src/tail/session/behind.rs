//! Sessions that lack frames of their feed. They drop those lines, or read them again.
//!
//! Invariants:
//! * A session reports the gaps of the frames that it skips, unless it reads all their lines from
//!   blocks. A resumed one has only its own reads to tell.
//! * No token passes lost lines before a frame has reported them.

use std::sync::atomic::Ordering;

use tailwater_wire::frame::Dropped;

use super::{AfterReplay, Session, SessionState};
use crate::OnSlow;
use crate::tail::catch_up::{CatchUp, CatchUpChunk, LostRange};
use crate::tail::delivered::Delivered;
use crate::tail::dropped::{dropped_notice, lost_notice, trimmed_notice};
use crate::tail::replay::ReplayedLines;

impl Session {
    /// Skips evicted frames or reads their lines again.
    pub(super) fn on_evicted(&mut self) {
        if self.on_slow == OnSlow::Drop {
            return self.drop_evicted();
        }

        self.metrics.catch_ups.inc();
        if self.resume_state.is_some() {
            self.rejoin_feed();
        } else {
            self.start_catch_up();
        }
    }

    fn drop_evicted(&mut self) {
        let removed = self.feed.buffer.lock().removed(self.next);
        let skipped = removed.lines - self.lines_before_next;
        self.count_matched(skipped);
        self.count_dropped(skipped);

        let gaps = removed.gaps.since(self.gaps_before_next);
        if gaps.any() {
            self.report_gap(gaps.lines);
        }
        for line in removed.unsent {
            self.dropped.push(Dropped { timestamp: line.timestamp, labels: line.labels });
        }
        self.on_availability_changed(removed.unavailable);

        self.next = removed.next;
        self.lines_before_next = removed.lines;
        self.gaps_before_next = removed.gaps;
        self.cursor.store(removed.next, Ordering::Relaxed);
        self.state = SessionState::Replaying(ReplayedLines::new(), AfterReplay::Live);
    }

    fn start_catch_up(&mut self) {
        let snapshot = self.feed.buffer.lock().snapshot();
        // The session needs all frames from here on.
        self.cursor.store(snapshot.next, Ordering::Relaxed);

        if snapshot.gaps.since(self.gaps_before_next).uncounted > 0 {
            self.report_gap(0);
        }

        let delivered = Delivered::new(self.origin, self.feed.portable(self.checkpoint.clone()));
        let catch_up = CatchUp::to_feed(&self.log_access, delivered, snapshot, false, false);
        self.state = SessionState::CatchUp(Box::new(catch_up));
    }

    /// 0 lines stand for an unknown number.
    fn report_gap(&mut self, lines: u64) {
        self.account.lines_trimmed(lines);
        self.dropped.push(trimmed_notice(lines, self.clock.now()));
    }

    /// Reports the losses of a catch-up that will not reach its end.
    pub(super) fn abandon_catch_up(&mut self) {
        if std::mem::take(&mut self.has_unreported_loss) {
            self.report_gap(0);
        }
    }

    /// Handles a chunk of a catch-up, or its end (`None`).
    pub(super) fn on_catch_up_read(&mut self, read: Option<CatchUpChunk>) {
        self.check_lost_logs();
        let SessionState::CatchUp(catch_up) = std::mem::replace(&mut self.state, SessionState::Live) else { return };
        match read {
            Some(CatchUpChunk { lines, lost }) => {
                let follows_gap = !lost.is_empty();
                self.report_ranges(lost);
                self.replay(lines, follows_gap, AfterReplay::CatchUp(catch_up));
            }
            None if self.resume_state.is_some() => self.on_resume_read(*catch_up),
            None => self.finish_catch_up(*catch_up),
        }
    }

    /// Reports the ranges that a catch-up could not read, if the client may resume behind them.
    fn report_ranges(&mut self, mut lost: Vec<LostRange>) {
        let is_resumed = self.resume_state.is_some();
        lost.retain(|range| !self.is_reported(range));
        if lost.is_empty() {
            return;
        }
        if !is_resumed && !self.feed.key().resume {
            self.has_unreported_loss = true;
            return;
        }

        // A session that was only slow learns the number of matching lines at the end.
        if !is_resumed || self.feed.key().hides_trimmed() {
            lost.iter_mut().for_each(|range| range.lines = 0);
        }
        let now = self.clock.now();
        self.dropped.extend(lost.iter().map(|range| lost_notice(range, now)));
        if is_resumed {
            self.account.lines_trimmed(lost.iter().map(|range| range.lines).sum());
            self.metrics.resume_gaps.inc_by(lost.len() as u64);
            self.resumed = Some(false);
        }
    }

    /// Compares the lines of a catch-up with those of the skipped frames, and continues live.
    fn finish_catch_up(&mut self, catch_up: CatchUp) {
        let CatchUp { lines_found: found, has_losses, has_unread_logs, .. } = catch_up;
        let (_, _, Some(snapshot)) = catch_up.into_parts() else { return };
        let expected = snapshot.lines - self.lines_before_next;
        let gaps = snapshot.gaps.since(self.gaps_before_next);
        self.pass_all(&snapshot);
        self.on_availability_changed(snapshot.unavailable);

        if (found > expected && !gaps.any()) || (found < expected && !has_losses) {
            self.metrics.ledger_violations.inc();
            tracing::error!(tail = self.account.id, wanted = expected, found, "a catch-up does not balance");
        }
        if found < expected {
            self.report_missing(expected - found, has_unread_logs);
        }
        if has_losses && gaps.counted > 0 {
            // Blocks may have had any of these lines, which then hide lost ones in `found`.
            let has_blocks = self.log_access.log_set.catch_up_blocks().is_some();
            self.report_gap(if has_blocks { 0 } else { gaps.lines });
        }
        self.has_unreported_loss = false;
        self.state = SessionState::Replaying(ReplayedLines::new(), AfterReplay::Live);
    }

    fn report_missing(&mut self, lines: u64, has_unread_logs: bool) {
        if self.feed.is_filtered_by_sessions() {
            // Nobody knows which of them would have been sent.
            self.account.lines_trimmed(lines);
        } else {
            self.count_matched(lines);
            self.count_dropped(lines);
        }

        let now = self.clock.now();
        if has_unread_logs {
            self.metrics.unread_lines.inc_by(lines);
            self.dropped.push(dropped_notice(lines, "log_unavailable", now));
        } else {
            self.dropped.push(trimmed_notice(lines, now));
        }
    }
}
