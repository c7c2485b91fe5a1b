//! Batches whose lines blocks may lack. A read of the blocks does not show them.

use tailwater_logql::matchers::Matchers;
use tailwater_model::{LogId, SeqRange, TenantId, Timestamp};

/// The reason why lines may be missing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum GapCause {
    /// The log has evicted them, and there is no store.
    Trimmed,
    /// `storage.max_bytes` has removed them.
    SizeLimit,
    /// Retention has removed them.
    Retention,
    /// A delete request hides them, or has removed them.
    Deleted,
    /// A log or a block is corrupt or gone, or power has failed.
    DataLoss,
    /// No holder of the log responds, and blocks end before them.
    Unreachable,
    /// The records of the store cannot tell.
    Unknown,
}

impl GapCause {
    /// The name that clients see.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Trimmed => "trimmed",
            Self::SizeLimit => "size_limit",
            Self::Retention => "retention",
            Self::Deleted => "deleted",
            Self::DataLoss => "data_loss",
            Self::Unreachable => "unreachable",
            Self::Unknown => "unknown",
        }
    }

    /// Inverse of [`GapCause::as_str`]. A later release may have further names.
    #[must_use]
    pub fn from_name(name: &str) -> Option<Self> {
        use GapCause::{DataLoss, Deleted, Retention, SizeLimit, Trimmed, Unknown, Unreachable};
        let all = [Trimmed, SizeLimit, Retention, Deleted, DataLoss, Unreachable, Unknown];
        all.into_iter().find(|cause| cause.as_str() == name)
    }

    /// The cause as a clause, for people.
    #[must_use]
    pub const fn describe(self) -> &'static str {
        match self {
            Self::Trimmed => "they were evicted from memory",
            Self::SizeLimit => "storage.max_bytes has removed lines",
            Self::Retention => "retention has removed lines",
            Self::Deleted => "a delete request covers lines",
            Self::DataLoss => "a WAL or a block is corrupt or missing, or power has failed",
            Self::Unreachable => "their ingester is unreachable",
            Self::Unknown => "the object store cannot tell whether it has them all",
        }
    }
}

/// Batches of which blocks may lack matching lines.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BlockGap {
    /// Their log.
    pub log: LogId,
    /// The batches, all of which were requested.
    pub range: SeqRange,
    /// The reason.
    pub cause: GapCause,
}

/// A question about the gaps in blocks that were just read.
#[derive(Clone, Copy)]
pub struct GapsRequest<'a> {
    /// Tenant whose lines were read.
    pub tenant: &'a TenantId,
    /// Removals from streams that they do not match are no gaps.
    pub matchers: &'a Matchers,
    /// The batches that were read.
    pub ranges: &'a [(LogId, SeqRange)],
    /// The batches of the ranges that the reader wants.
    pub wanted: WantedBatches,
}

impl GapsRequest<'_> {
    /// Returns the gap that some batches of a log leave in the requested ones.
    #[must_use]
    pub fn gap(&self, log: LogId, batches: SeqRange, cause: GapCause) -> Option<BlockGap> {
        let (_, requested) = self.ranges.iter().find(|(requested, _)| *requested == log)?;
        let range = batches.intersection(*requested);
        (!range.is_empty()).then_some(BlockGap { log, range, cause })
    }

    /// Returns all requested batches as gaps.
    #[must_use]
    pub fn all(&self, cause: GapCause) -> Vec<BlockGap> {
        let ranges = self.ranges.iter().filter(|(_, range)| !range.is_empty());
        ranges.map(|&(log, range)| BlockGap { log, range, cause }).collect()
    }
}

/// The batches of a range that a reader wants.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WantedBatches {
    /// All. The moment only rules out records that name no batches.
    All {
        /// No batch of the range was accepted before this moment.
        accepted_since: Moment,
    },
    /// Those that were accepted since a moment.
    Since(Moment),
}

/// One moment by two clocks, which may differ.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Moment {
    /// For comparisons with the times that the log's owner has given to its batches and blocks.
    pub by_log: Timestamp,
    /// For comparisons with the times of any other member.
    pub by_reader: Timestamp,
}

impl Moment {
    /// Returns a moment of which only one clock's time is known.
    #[must_use]
    pub const fn at(time: Timestamp) -> Self {
        Self { by_log: time, by_reader: time }
    }

    /// Returns the moment, or a later time.
    #[must_use]
    pub fn at_least(self, time: Timestamp) -> Self {
        Self { by_log: self.by_log.max(time), by_reader: self.by_reader.max(time) }
    }
}

impl WantedBatches {
    /// No wanted batch was accepted before this moment.
    #[must_use]
    pub const fn earliest(self) -> Moment {
        match self {
            Self::All { accepted_since: moment } | Self::Since(moment) => moment,
        }
    }

    /// Returns true unless it is known that no batch which was accepted until a time is wanted.
    /// Clocks differ, so a time never overrules the position of a batch.
    #[must_use]
    pub fn may_include(self, accepted_until: Timestamp) -> bool {
        match self {
            Self::All { .. } => true,
            Self::Since(moment) => accepted_until >= moment.by_log,
        }
    }
}
