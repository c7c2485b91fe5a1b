//! Sessions that lack frames of their feed. They drop those lines, or read them again.
//!
//! Invariants:
//! * A session reports the gaps of the frames that it skips. A resumed one has only its own reads
//!   to tell, and the gaps that the feed has not passed yet.
//! * No token passes lost lines before a frame has reported them.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

use tailwater_wire::frame::Dropped;

use super::{AfterReplay, Session, SessionState};
use crate::OnSlow;
use crate::cursor::Gap;
use crate::resume::{Place, ResumePoint};
use crate::tail::catch_up::{CatchUp, CatchUpChunk, Tally, Unread};
use crate::tail::delivered::{Delivered, PortableCheckpoint};
use crate::tail::dropped::{dropped_notice, trimmed_notice, unknown_gaps_notice};
use crate::tail::frame_buffer::{Skip, SkippedFrames};
use crate::tail::replay::ReplayedLines;

impl Session {
    /// Skips evicted frames or reads their lines again.
    pub(super) fn on_evicted(&mut self) {
        self.unsent_since = self.unsent_since.max(self.feed.buffer.lock().evicted_since);
        if self.on_slow == OnSlow::Drop {
            self.drop_evicted();
        } else {
            self.read_frames_again();
        }
    }

    /// Reads the lines of all frames that the session has not sent.
    pub(super) fn read_frames_again(&mut self) {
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

        self.report_gaps_of(&removed.skipped);
        self.defer_skipped(&removed.skipped.skips);
        for line in removed.unsent {
            self.dropped.push(Dropped { timestamp: line.timestamp, labels: line.labels });
        }

        self.on_availability_changed(removed.unavailable);
        self.next = removed.next;
        self.lines_before_next = removed.lines;
        self.cursor.store(removed.next, Ordering::Relaxed);
        self.state = SessionState::Replaying(ReplayedLines::new(), AfterReplay::Live);
    }

    fn start_catch_up(&mut self) {
        let buffer = self.feed.buffer.lock();
        let snapshot = buffer.snapshot();
        let mut skipped = buffer.skipped(self.next..snapshot.next);
        // The session needs all frames from here on.
        self.cursor.store(snapshot.next, Ordering::Relaxed);
        drop(buffer);

        // A read may not notice what the feed has, such as the gaps before the start of a source.
        let position = self.feed.portable(self.checkpoint.clone());
        if self.feed.key().resume {
            extend_gaps_back(&mut skipped.skips, &position);
        }
        self.report_gaps_of(&skipped);

        let delivered = Delivered::new(self.origin, position);
        let mut catch_up = CatchUp::to_feed(&self.log_access, delivered, snapshot, false);
        catch_up.tally.has_gaps_of_feed = !skipped.skips.is_empty();
        catch_up.tally.has_deferred = skipped.is_incomplete || skipped.skips.iter().any(|skip| skip.lost().is_none());
        self.state = SessionState::CatchUp(Box::new(catch_up));
    }

    fn report_gaps_of(&mut self, skipped: &SkippedFrames) {
        for gap in skipped.skips.iter().filter_map(Skip::lost) {
            self.report_gap(*gap);
        }
        if skipped.is_incomplete {
            self.dropped.push(unknown_gaps_notice(self.clock.now()));
        }
    }

    /// Takes over the batches that the feed has left unread in frames that the session passes.
    pub(super) fn defer_skipped(&mut self, skips: &[Skip]) {
        for skip in skips {
            let Skip::Unread(source_key, batches) = skip else { continue };
            let floor = Place { origin: self.origin, resume_point: self.resume_point() };
            let mut unread = Unread::whole(source_key.clone(), self.origin, batches.after, batches.through);
            unread.is_flushed = batches.is_flushed;

            self.defer(floor, vec![unread]);
            self.on_store_failure(&batches.reason);
        }
    }

    /// Handles a chunk of a catch-up, or its end (`None`).
    pub(super) fn on_catch_up_read(&mut self, read: Option<CatchUpChunk>) {
        self.check_lost_logs();
        let SessionState::CatchUp(catch_up) = std::mem::replace(&mut self.state, SessionState::Live) else { return };
        let Some(CatchUpChunk { lines, gaps, deferred, store_failure }) = read else {
            self.on_store_progress();
            if self.resume_state.is_some() {
                self.on_resume_read(*catch_up);
            } else {
                self.finish_catch_up(*catch_up);
            }
            return;
        };

        if !deferred.is_empty() {
            let Delivered { origin, checkpoints } = catch_up.delivered.clone();
            self.defer(Place { origin, resume_point: ResumePoint::Checkpoints(checkpoints) }, deferred);
        }
        match store_failure {
            Some(reason) => self.on_store_failure(&reason),
            None if self.store_wait.is_some() && !catch_up.sources.waits_for_store() => self.on_store_progress(),
            None => {}
        }

        let follows_gap = !gaps.is_empty();
        for gap in gaps {
            self.on_gap_of_catch_up(gap);
        }
        self.replay(lines, follows_gap, AfterReplay::CatchUp(catch_up));
    }

    /// Reports a gap at once, if the client may resume behind it.
    fn on_gap_of_catch_up(&mut self, gap: Gap) {
        // A session that was only slow learns the number of matching lines at the end.
        let uncounted = Gap { lines: None, ..gap };
        if self.resume_state.is_some() {
            self.report_gap(gap);
        } else if self.feed.key().resume {
            self.report_gap(uncounted);
        } else {
            self.losses.withhold(uncounted);
        }
    }

    /// Compares the lines of a catch-up with those of the skipped frames, and continues live.
    fn finish_catch_up(&mut self, catch_up: CatchUp) {
        let Tally { lines: found, has_gaps, has_unreachable_logs, has_gaps_of_feed, has_deferred } = catch_up.tally;
        let (_, _, Some(snapshot)) = catch_up.into_parts() else { return };
        let expected = snapshot.lines - self.lines_before_next;
        self.pass_all(&snapshot);
        self.on_availability_changed(snapshot.unavailable);

        // Lines that the feed has missed may hide lost ones in `found`.
        if has_deferred || has_gaps_of_feed {
            self.report_withheld_gaps();
        }
        if !has_deferred {
            if (found > expected && !has_gaps_of_feed) || (found < expected && !has_gaps) {
                self.metrics.ledger_violations.inc();
                tracing::error!(tail = self.account.id, wanted = expected, found, "a catch-up does not balance");
            }
            if found < expected {
                self.report_missing(expected - found, has_unreachable_logs);
            }
        }

        self.losses.forget_reports();
        self.state = SessionState::Replaying(ReplayedLines::new(), AfterReplay::Live);
    }

    fn report_missing(&mut self, lines: u64, has_unreachable_logs: bool) {
        if self.feed.is_filtered_by_sessions() {
            // Nobody knows which of them would have been sent.
            self.account.lines_trimmed(lines);
        } else {
            self.count_matched(lines);
            self.count_dropped(lines);
        }

        let now = self.clock.now();
        if has_unreachable_logs {
            self.metrics.unread_lines.inc_by(lines);
            self.dropped.push(dropped_notice(lines, "log_unavailable", now));
        } else {
            self.dropped.push(trimmed_notice(lines, now));
        }
    }
}

/// Makes the gaps of a feed begin at the position of a client. They may have taken lines that the
/// feed had read before, and a gap with the same end is not reported again.
fn extend_gaps_back(skips: &mut [Skip], position: &PortableCheckpoint) {
    let mut ends = BTreeMap::new();
    for skip in skips {
        let Skip::Lost(gap) = skip else { continue };
        let earlier_end = ends.insert((gap.log, gap.cause), gap.range.through);
        let start = earlier_end.or_else(|| position.position_in(gap.log)).unwrap_or_default();
        gap.range.after = gap.range.after.min(start);
    }
}
