//! Lost logs, and the losses that the client of a tail need not hear of again.
//!
//! The roster does not say when a log was given up. A resume token therefore names the losses that
//! its tail has dealt with, and every other loss is new to it.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use ring::digest;
use tailwater_model::{LogId, Seq, SeqRange, Timestamp};
use tailwater_wire::log::GapCause;

use crate::cursor::Gap;

/// Maximum number of gaps that a tail, and each of its tokens, keeps track of.
pub(crate) const MAX_REPORTED_GAPS: usize = 64;

/// Fingerprint of one loss of a log. It is short, because every token of a cluster has them all.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct LossId(pub(crate) u32);

impl LossId {
    /// The hash is part of the token format.
    fn new(log: LogId, generation: u64, revision: u64) -> Self {
        let mut context = digest::Context::new(&digest::SHA256);
        context.update(&log.as_u128().to_be_bytes());
        context.update(&generation.to_be_bytes());
        context.update(&revision.to_be_bytes());

        let hash = context.finish();
        let mut prefix = [0; 4];
        prefix.copy_from_slice(&hash.as_ref()[..4]);
        Self(u32::from_be_bytes(prefix))
    }

    /// Returns the ID that all gaps of one log and cause share.
    fn of_gaps_like(gap: &Gap) -> Self {
        Self::new(gap.log, 0, gap.cause as u64 + 1)
    }

    /// Returns the ID for a log that has vanished without being given up.
    pub(crate) fn of_unknown(log: LogId) -> Self {
        Self::new(log, 0, 0)
    }
}

/// A log that an operator has given up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LostLog {
    pub(crate) log: LogId,
    pub(crate) id: LossId,
    /// Last start of its owner.
    pub(crate) started_at: Timestamp,
}

impl LostLog {
    /// Takes the version of the log's entry in the roster. A log that returns and is given up again
    /// is thus another loss. A generation is a time in nanoseconds since 1970.
    #[must_use]
    pub fn new(log: LogId, generation: u64, revision: u64) -> Self {
        let started_at = Timestamp(i64::try_from(generation).unwrap_or(i64::MAX));
        Self { log, id: LossId::new(log, generation, revision), started_at }
    }

    /// Returns the loss of a log without a roster. A tail that has reported it stays silent when
    /// the next process does not know the log at all.
    #[must_use]
    pub fn unknown(log: LogId) -> Self {
        Self { log, id: LossId::of_unknown(log), started_at: Timestamp::MIN }
    }

    /// ID of the log.
    #[must_use]
    pub fn log(&self) -> LogId {
        self.log
    }
}

/// The lost logs of the roster, which bounds their number. `None` while no roster is known.
pub type LostLogs = Option<Arc<[LostLog]>>;

/// A gap of which a client has heard, and which its tail may find again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ReportedGap {
    /// Stands for the log and the cause.
    pub(crate) id: LossId,
    pub(crate) range: SeqRange,
}

impl From<&Gap> for ReportedGap {
    fn from(gap: &Gap) -> Self {
        Self { id: LossId::of_gaps_like(gap), range: gap.range }
    }
}

/// Losses that were reported to a client, are older than its tail, or concern other tenants.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct SettledLosses {
    pub(crate) logs: BTreeSet<LossId>,
    pub(crate) gaps: Vec<ReportedGap>,
}

impl SettledLosses {
    /// Remembers a report. Beyond the limit it forgets the oldest, whose gap the tail has most
    /// likely passed. A client with short connections keeps the reports of all its catch-ups.
    pub(crate) fn add_gap(&mut self, gap: &Gap) {
        if self.gaps.len() >= MAX_REPORTED_GAPS {
            self.gaps.remove(0);
        }
        self.gaps.push(gap.into());
    }

    pub(crate) fn remove_gap(&mut self, gap: &Gap) {
        let passed = ReportedGap::from(gap);
        self.gaps.retain(|reported| *reported != passed);
    }

    /// Returns the parts of a gap that no report has covered. A resumed tail may find other bounds
    /// than before: a gap begins at the reader's position, and may end where the reader leaves
    /// blocks. One with the end of a reported gap is that gap.
    pub(crate) fn unreported_parts(&self, gap: &Gap) -> Vec<SeqRange> {
        let id = LossId::of_gaps_like(gap);
        let reported = self.gaps.iter().filter(|reported| reported.id == id).map(|reported| reported.range);
        if reported.clone().any(|range| range.through == gap.range.through) {
            return Vec::new();
        }
        subtract(gap.range, reported)
    }
}

/// The gaps that one connection of a tail with `in` or `not in` has reported. Its outer and inner
/// query are at different positions, and each of their reads within a gap finds it again.
#[derive(Default)]
pub(crate) struct RecentGaps(VecDeque<Gap>);

impl RecentGaps {
    /// Forgets that a log was given up. It has returned, and may be lost again.
    pub(crate) fn on_listed(&mut self, log: LogId) {
        self.0.retain(|gap| gap.log != log || gap.cause != GapCause::Unreachable);
    }

    /// Takes the gaps of one round of reads, and returns the parts that are new.
    pub(crate) fn add_round(&mut self, gaps: &[Gap]) -> Vec<Gap> {
        let mut new = Vec::new();
        for gap in gaps {
            let earlier = self.0.iter().filter(|earlier| earlier.log == gap.log && earlier.cause == gap.cause);
            let parts = subtract(gap.range, earlier.map(|earlier| earlier.range));
            if parts.is_empty() {
                continue;
            }

            if self.0.len() == MAX_REPORTED_GAPS {
                self.0.pop_front();
            }
            self.0.push_back(*gap);
            // A count of lines would tell a restricted role of those that it cannot see.
            new.extend(parts.into_iter().map(|range| Gap { range, lines: None, ..*gap }));
        }
        new
    }
}

/// Returns the parts of a range that none of the others covers.
fn subtract(range: SeqRange, others: impl Iterator<Item = SeqRange>) -> Vec<SeqRange> {
    let mut parts = vec![range];
    for other in others {
        let outside = [SeqRange::new(Seq::BEGINNING, other.after), SeqRange::new(other.through, Seq::MAX)];
        parts = parts.iter().flat_map(|part| outside.map(|side| part.intersection(side))).collect();
        parts.retain(|part| !part.is_empty());
    }
    parts
}

/// Returns the settled losses of a tail that has dealt with all these logs.
pub(crate) fn settle(lost_logs: &[LostLog]) -> SettledLosses {
    SettledLosses { logs: lost_logs.iter().map(|lost| lost.id).collect(), gaps: Vec::new() }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn gap(after: u64, through: u64) -> Gap {
        let range = SeqRange::new(Seq::new(after), Seq::new(through));
        Gap { log: LogId::from_u128(1), range, lines: None, cause: GapCause::DataLoss }
    }

    #[test]
    fn only_reported_batches_are_left_out() {
        let mut settled = SettledLosses::default();
        settled.add_gap(&gap(8, 10));

        assert_eq!(settled.unreported_parts(&gap(8, 12)), [gap(10, 12).range]);
        assert_eq!(settled.unreported_parts(&gap(5, 12)), [gap(5, 8).range, gap(10, 12).range]);
        assert_eq!(settled.unreported_parts(&gap(2, 5)), [gap(2, 5).range]);
        assert_eq!(settled.unreported_parts(&gap(8, 9)), []);
        assert_eq!(settled.unreported_parts(&gap(9, 10)), []);

        let expired = Gap { cause: GapCause::Retention, ..gap(8, 10) };
        assert_eq!(settled.unreported_parts(&expired), [expired.range]);
    }

    #[test]
    fn latest_of_many_settled_gaps_is_left_out() {
        let mut settled = SettledLosses::default();
        for after in 0..3 * MAX_REPORTED_GAPS as u64 {
            settled.add_gap(&gap(after, after + 1));
            assert_eq!(settled.unreported_parts(&gap(after, after + 1)), []);
        }
        assert_eq!(settled.gaps.len(), MAX_REPORTED_GAPS);
    }

    #[test]
    fn reader_that_is_further_back_reports_its_own_part() {
        let mut recent = RecentGaps::default();
        assert_eq!(recent.add_round(&[gap(50, 100), gap(20, 100), gap(20, 100)]), [gap(50, 100), gap(20, 50)]);
        assert_eq!(recent.add_round(&[]), []);
        assert_eq!(recent.add_round(&[gap(30, 100)]), []);
    }

    #[test]
    fn log_that_is_lost_again_is_reported_again() {
        let mut recent = RecentGaps::default();
        let given_up = [Gap { cause: GapCause::Unreachable, ..gap(5, u64::MAX) }];
        assert_eq!(recent.add_round(&given_up), given_up);
        assert_eq!(recent.add_round(&given_up), []);

        recent.on_listed(given_up[0].log);
        assert_eq!(recent.add_round(&given_up), given_up);
    }

    #[test]
    fn latest_of_many_gaps_is_reported_once() {
        let mut recent = RecentGaps::default();
        for after in 0..3 * MAX_REPORTED_GAPS as u64 {
            assert_eq!(recent.add_round(&[gap(after, after + 1)]).len(), 1);
            assert_eq!(recent.add_round(&[gap(after, after + 1)]), []);
        }
    }
}
