//! The batches of each log from which a tenant's lines were removed, as a part of `removals.json`.
//!
//! A reader compares them with its position. The rules of [`super::history`] cannot tell that,
//! because they name timestamps, which senders choose.
//!
//! Invariant: every removed line is in a listed range, or was accepted until `unlisted_until`.

use serde::{Deserialize, Serialize};
use tailwater_logql::LogQuery;
use tailwater_logql::matchers::Matchers;
use tailwater_model::Timestamp;
use tailwater_wire::log::{BlockGap, GapCause, GapsRequest};

use super::history::{Cause, Removal};
use crate::catalog::{BatchRange, BlockMeta};

/// Maximum number of ranges of one log and kind. Beyond it the first two are joined, because few
/// readers are that far behind.
const MAX_RANGES_PER_KIND: usize = 8;

/// Maximum number of ranges of a tenant. Beyond it only the time of the oldest is kept.
const MAX_RANGES: usize = 1024;

/// The batches that have lost lines.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
pub(super) struct RemovedBatches {
    /// The ranges may lack lines that were accepted until this time, in nanoseconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) unlisted_until: Option<i64>,
    ranges: Vec<RemovedRange>,
}

#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
struct RemovedRange {
    batches: BatchRange,
    /// No removed line was accepted after this time, in nanoseconds.
    accepted_until: i64,
    cause: RemovalKind,
}

/// The cause of a removal, as far as it matters to a reader.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum RemovalKind {
    SizeLimit,
    Retention,
    /// Only streams that the selector matches have lost lines.
    DeleteRequest {
        selector: String,
    },
}

impl RemovalKind {
    pub(super) fn of(removal: &Removal) -> Self {
        match &removal.cause {
            Cause::SizeLimit => Self::SizeLimit,
            Cause::Retention { .. } => Self::Retention,
            Cause::DeleteRequest { query } => match LogQuery::parse(query) {
                Ok(query) => Self::of_deletion(&query),
                Err(_) => Self::DeleteRequest { selector: String::new() },
            },
        }
    }

    pub(super) fn of_deletion(query: &LogQuery) -> Self {
        let matchers: Vec<String> = query.matchers().iter().map(ToString::to_string).collect();
        Self::DeleteRequest { selector: format!("{{{}}}", matchers.join(", ")) }
    }

    /// Returns the cause, unless no stream of a selector can have lost lines.
    fn cause_for(&self, matchers: &Matchers) -> Option<GapCause> {
        match self {
            Self::SizeLimit => Some(GapCause::SizeLimit),
            Self::Retention => Some(GapCause::Retention),
            Self::DeleteRequest { selector } => {
                let deleted = tailwater_logql::parse_selector(selector).ok().and_then(|it| Matchers::new(&it).ok());
                deleted.is_none_or(|deleted| deleted.may_overlap(matchers)).then_some(GapCause::Deleted)
            }
        }
    }
}

impl RemovedRange {
    fn is_like(&self, other: &Self) -> bool {
        self.batches.log == other.batches.log && self.cause == other.cause
    }

    fn extend(&mut self, other: &Self) {
        self.batches.first = self.batches.first.min(other.batches.first);
        self.batches.last = self.batches.last.max(other.batches.last);
        self.accepted_until = self.accepted_until.max(other.accepted_until);
    }
}

impl RemovedBatches {
    pub(super) fn unlisted_until(time: Option<i64>) -> Self {
        Self { unlisted_until: time, ranges: Vec::new() }
    }

    /// Returns a time after which no line was accepted that a cause has removed.
    pub(super) fn accepted_until(&self, cause: &RemovalKind) -> Timestamp {
        let of_cause = self.ranges.iter().filter(|range| range.cause == *cause);
        of_cause.map(|range| Timestamp(range.accepted_until)).fold(Timestamp::MIN, Timestamp::max)
    }

    /// Notes that a block loses some or all of its lines.
    pub(super) fn add_block(&mut self, block: &BlockMeta, cause: &RemovalKind) {
        // Such a block may have lines of any log.
        if block.logs.is_empty() {
            self.unlisted_until = self.unlisted_until.max(Some(block.created));
        }
        for batches in &block.logs {
            self.add(*batches, Timestamp(block.created), cause);
        }
    }

    pub(super) fn add(&mut self, batches: BatchRange, accepted_until: Timestamp, cause: &RemovalKind) {
        let added = RemovedRange { batches, accepted_until: accepted_until.nanos(), cause: cause.clone() };
        let mut alike: Vec<RemovedRange> = self.ranges.extract_if(.., |range| range.is_like(&added)).collect();
        alike.push(added);
        alike.sort_by_key(|range| range.batches.first);

        alike.dedup_by(|later, earlier| {
            let touches = later.batches.first <= earlier.batches.last.next();
            if touches {
                earlier.extend(later);
            }
            touches
        });
        if alike.len() > MAX_RANGES_PER_KIND {
            let first = alike.remove(0);
            alike[0].extend(&first);
        }

        self.ranges.extend(alike);
        self.ranges.sort_by_key(|range| (range.accepted_until, range.batches.log, range.batches.first));
        if self.ranges.len() > MAX_RANGES {
            let oldest = self.ranges.remove(0);
            self.unlisted_until = self.unlisted_until.max(Some(oldest.accepted_until));
        }
    }

    /// Returns the listed ranges that may have had lines which a reader wants.
    pub(super) fn gaps(&self, request: GapsRequest<'_>) -> Vec<BlockGap> {
        let mut gaps = Vec::new();
        for removed in &self.ranges {
            if let Some(gap) = request.gap(removed.batches.log, removed.batches.range(), GapCause::Unknown)
                && request.wanted.may_include(Timestamp(removed.accepted_until))
                && let Some(cause) = removed.cause.cause_for(request.matchers)
            {
                gaps.push(BlockGap { cause, ..gap });
            }
        }
        gaps
    }
}

#[cfg(test)]
mod tests {
    use tailwater_model::{LogId, Seq, SeqRange, TenantId};
    use tailwater_wire::log::{Moment, WantedBatches};

    use super::*;

    fn batches(log: u128, first: u64, last: u64) -> BatchRange {
        BatchRange { log: LogId::from_u128(log), first: Seq::new(first), last: Seq::new(last) }
    }

    /// Returns the first and last batch of each gap after a position in log 1.
    fn gaps_after(removed: &RemovedBatches, after: u64, query: &str, wanted: WantedBatches) -> Vec<(u64, u64)> {
        let tenant = TenantId::parse("t").unwrap();
        let query = LogQuery::parse(query).unwrap();
        let ranges = [(LogId::from_u128(1), SeqRange::new(Seq::new(after), Seq::MAX))];
        let request = GapsRequest { tenant: &tenant, matchers: query.matchers(), ranges: &ranges, wanted };
        removed.gaps(request).iter().map(|gap| (gap.range.first().get(), gap.range.through.get())).collect()
    }

    const ALL: WantedBatches = WantedBatches::All { accepted_since: Moment::at(Timestamp::MAX) };

    #[test]
    fn position_rules_out_earlier_removals() {
        let mut removed = RemovedBatches::default();
        removed.add(batches(1, 1, 4), Timestamp(10), &RemovalKind::Retention);
        removed.add(batches(1, 5, 6), Timestamp(20), &RemovalKind::Retention);
        removed.add(batches(1, 9, 9), Timestamp(30), &RemovalKind::Retention);
        removed.add(batches(2, 1, 99), Timestamp(40), &RemovalKind::Retention);

        assert_eq!(gaps_after(&removed, 5, r#"{a="b"}"#, ALL), [(6, 6), (9, 9)]);
        assert_eq!(gaps_after(&removed, 6, r#"{a="b"}"#, ALL), [(9, 9)]);
        assert_eq!(gaps_after(&removed, 9, r#"{a="b"}"#, ALL), []);
        assert_eq!(gaps_after(&removed, 0, r#"{a="b"}"#, WantedBatches::Since(Moment::at(Timestamp(21)))), [(9, 9)]);
    }

    #[test]
    fn deletion_concerns_only_its_streams() {
        let deletion = LogQuery::parse(r#"{app="a", note=~"\"x\".*"} |= "secret""#).unwrap();
        let mut removed = RemovedBatches::default();
        removed.add(batches(1, 1, 4), Timestamp(10), &RemovalKind::of_deletion(&deletion));

        assert_eq!(gaps_after(&removed, 0, r#"{env="prod"}"#, ALL), [(1, 4)]);
        assert_eq!(gaps_after(&removed, 0, r#"{app="b"}"#, ALL), []);
        assert!(!serde_json::to_string(&removed).unwrap().contains("secret"));
    }

    #[test]
    fn bounds_lose_only_precision() {
        let mut removed = RemovedBatches::default();
        for number in 1..=20 {
            removed.add(batches(1, number * 10, number * 10), Timestamp(1), &RemovalKind::SizeLimit);
        }
        let gaps = gaps_after(&removed, 0, r#"{a="b"}"#, ALL);
        assert_eq!((gaps.len(), gaps[0], gaps[7]), (MAX_RANGES_PER_KIND, (10, 130), (200, 200)));

        for log in 2..=MAX_RANGES as u128 {
            removed.add(batches(log, 1, 1), Timestamp(2), &RemovalKind::SizeLimit);
        }
        assert_eq!((removed.ranges.len(), removed.unlisted_until), (MAX_RANGES, Some(1)));
    }
}
