//! Reports of lost logs and of gaps, alike for sessions that are live, slow or resumed.
//!
//! Invariants:
//! * A loss is reported once, if the tail has followed the log or its tenants have lived there. The
//!   report comes with the next frame, so lines of the log that are in blocks may follow it.
//! * No token names a loss before the frame that reports it, and all later tokens do.
//! * A gap is reported once. Tokens name it until its catch-up has ended.
//! * A log of a token that is neither listed nor ended is lost, once it cannot appear any more.

use tailwater_model::{LogId, Seq, SeqRange};
use tailwater_wire::log::GapCause;
use tokio::sync::watch;

use super::{AfterReplay, Session, SessionState};
use crate::LogEnding;
use crate::cursor::{CLOCK_MARGIN, Gap};
use crate::tail::delivered::{PortableCheckpoint, SourceKey};
use crate::tail::dropped::{gap_notice, gone_notice};
use crate::tail::frame_buffer::Skip;
use crate::tail::losses::{LossId, LostLog, LostLogs, MAX_REPORTED_GAPS, SettledLosses, settle};
use crate::tail::replay::ReplayedLines;

/// A session's knowledge of lost logs.
pub(super) struct Losses {
    changes: watch::Receiver<LostLogs>,
    /// The list that the session has last dealt with.
    pub(super) seen: LostLogs,
    /// `None`: it is unknown which logs were lost before the tail began.
    pub(super) settled: Option<SettledLosses>,
    /// Gaps of which the end of a catch-up tells if they had matching lines. One per log and cause.
    withheld: Vec<Gap>,
    /// Gaps that frames of the feed have reported, and that the session has not passed yet.
    open: Vec<Gap>,
}

impl Losses {
    /// Returns the state of a new tail, which the losses so far do not concern.
    pub(super) fn new(mut changes: watch::Receiver<LostLogs>) -> Self {
        let seen = changes.borrow_and_update().clone();
        Self { settled: seen.as_deref().map(settle), seen, changes, withheld: Vec::new(), open: Vec::new() }
    }

    /// Drops the losses that a catch-up has left behind, so that they do not pile up in tokens.
    pub(super) fn forget_reports(&mut self) {
        self.settled = self.seen.as_deref().map(settle);
        self.withheld.clear();
    }

    pub(super) fn withhold(&mut self, gap: Gap) {
        match self.withheld.iter_mut().find(|earlier| earlier.log == gap.log && earlier.cause == gap.cause) {
            Some(earlier) => earlier.range = earlier.range.hull(gap.range),
            None => self.withheld.push(gap),
        }
    }

    /// Returns the parts of the gap of which the client has not heard.
    fn settle_gap(&mut self, gap: &Gap) -> Vec<SeqRange> {
        let settled = self.settled.get_or_insert_default();
        let parts = settled.unreported_parts(gap);
        if !parts.is_empty() {
            settled.add_gap(gap);
        }
        parts
    }
}

impl Session {
    /// Reports the logs that were given up since the last call.
    pub(super) fn check_lost_logs(&mut self) {
        let has_position = !matches!(self.state, SessionState::CompletingToken(_) | SessionState::Done(_));
        if has_position && self.losses.changes.has_changed().unwrap_or(false) {
            self.report_lost_logs();
        }
    }

    /// Reports the logs that were given up and are not settled.
    pub(super) fn report_lost_logs(&mut self) {
        let Some(lost_logs) = self.losses.changes.borrow_and_update().clone() else { return };
        let mut has_new_loss = false;
        for lost in lost_logs.iter() {
            if self.must_report(lost) {
                self.report_gone(lost.log);
                has_new_loss = true;
            }
        }
        self.losses.settled.get_or_insert_default().logs.extend(settle(&lost_logs).logs);
        self.losses.seen = Some(lost_logs);

        if !matches!(self.state, SessionState::Live) {
            return;
        }
        if has_new_loss && self.resume_state.is_some() {
            // Blocks have all that is left of a log for which the session has waited.
            self.rejoin_feed();
        } else if !self.dropped.is_empty() {
            // The frames of the feed are shared, so the report needs one of its own.
            self.state = SessionState::Replaying(ReplayedLines::new(), AfterReplay::Live);
        }
    }

    /// Reports the logs of the resume token of which this querier knows nothing. Blocks cannot tell
    /// whether they have all lines of such a log.
    pub(super) fn report_unknown_logs(&mut self) {
        let named = self.resumed_checkpoints().iter().flat_map(PortableCheckpoint::source_keys);
        let unknown: Vec<LogId> = named.filter(|key| self.is_unknown(key)).map(|key| key.log).collect();
        for log in unknown {
            if self.losses.settled.get_or_insert_default().logs.insert(LossId::of_unknown(log)) {
                self.report_gone(log);
            }
        }
    }

    /// Reports logs in which the client has no position, so that any batch may be missing.
    pub(super) fn report_unreachable_logs(&mut self, logs: &[LogId]) {
        for &log in logs {
            self.report_gap(Gap { log, range: SeqRange::ALL, lines: None, cause: GapCause::Unreachable });
        }
    }

    /// Reports a gap with the next frame, unless the client has heard of it.
    pub(super) fn report_gap(&mut self, gap: Gap) {
        if self.is_reported_as_a_whole(&gap) {
            return;
        }
        for range in self.losses.settle_gap(&gap) {
            let lines = gap.lines.filter(|_| range == gap.range && !self.feed.key().hides_trimmed());
            self.account.lines_trimmed(lines.unwrap_or_default());
            self.dropped.push(gap_notice(&Gap { range, lines, ..gap }, self.clock.now()));
            if self.resume_state.is_some() {
                self.metrics.resume_gaps.inc();
                self.resumed = Some(false);
            }
        }
    }

    /// Keeps the gaps of a passed frame in the session's own tokens, as the feed does in its.
    pub(super) fn track_open_gaps(&mut self, skips: &[Skip]) {
        for gap in skips.iter().filter_map(Skip::lost) {
            if !self.losses.settle_gap(gap).is_empty() && self.losses.open.len() < MAX_REPORTED_GAPS {
                self.losses.open.push(*gap);
            }
        }
        // The backlog may have the rest of a gap, and would find it again.
        if self.losses.open.is_empty() || self.backlog.is_some() {
            return;
        }

        let position = self.feed.portable(self.checkpoint.clone());
        for gap in self.losses.open.extract_if(.., |gap| position.position_in(gap.log) >= Some(gap.range.through)) {
            self.losses.settled.get_or_insert_default().remove_gap(&gap);
        }
    }

    /// Reports the gaps of a catch-up whose end will not tell whether they had matching lines.
    pub(super) fn report_withheld_gaps(&mut self) {
        for gap in std::mem::take(&mut self.losses.withheld) {
            self.report_gap(gap);
        }
    }

    fn is_reported_as_a_whole(&self, gap: &Gap) -> bool {
        let seen = self.losses.seen.as_deref().unwrap_or_default();
        gap.cause == GapCause::Unreachable && seen.iter().any(|lost| lost.log == gap.log) && self.is_given_up(gap.log)
    }

    fn is_given_up(&self, log: LogId) -> bool {
        self.log_access.log_set().ending(log) == Some(LogEnding::GivenUp)
    }

    fn is_unknown(&self, source_key: &SourceKey) -> bool {
        self.log_access.source(source_key).is_none() && self.log_access.log_set().ending(source_key.log).is_none()
    }

    fn must_report(&self, lost: &LostLog) -> bool {
        let settled = self.losses.settled.as_ref();
        // Gossip may have told of the owner's return before the list does.
        if settled.is_some_and(|settled| settled.logs.contains(&lost.id)) || !self.is_given_up(lost.log) {
            return false;
        }
        let is_followed = self.feed.sources.iter().any(|(_, source)| source.reader.log_id() == lost.log);
        if is_followed || self.position_in(lost.log).is_some() {
            return true;
        }

        // Tokens of 0.3.0 name no losses. An upgrade must not report all earlier ones to each tail.
        let is_new = settled.is_some() || lost.started_at >= self.origin.saturating_sub(CLOCK_MARGIN);
        let mut tenants = self.feed.key().tenants.iter().map(|tenant| tenant.view.tenant());
        is_new && tenants.any(|tenant| self.log_access.log_set().had_tenant(lost.log, tenant, self.origin))
    }

    fn report_gone(&mut self, log: LogId) {
        let deferred = self.backlog.iter().flat_map(|backlog| backlog.unread());
        let starts = deferred.filter(|unread| unread.source_key.log == log).map(|unread| unread.range().after);
        let after = starts.fold(self.position_in(log).unwrap_or_default(), Seq::min);
        self.dropped.push(gone_notice(log, after, self.clock.now()));
        if self.resume_state.is_some() {
            self.metrics.resume_gaps.inc();
            self.resumed = Some(false);
        }
    }

    /// Returns a batch of a log up to which the client lacks no line.
    fn position_in(&self, log: LogId) -> Option<Seq> {
        let resumed = self.resumed_checkpoints().iter().filter_map(|checkpoint| checkpoint.position_in(log)).max();
        if self.resume_state.is_some() && !matches!(self.state, SessionState::Live) {
            // The client may not have reached the session's checkpoint yet.
            return resumed;
        }
        resumed.max(self.feed.portable(self.checkpoint.clone()).position_in(log))
    }
}
