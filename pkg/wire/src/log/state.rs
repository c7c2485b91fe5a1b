//! The positions and the clock of a log, as its holder reports them.

use std::time::Duration;

use tailwater_model::{Seq, Timestamp};

/// Request of [`LogReader::state`](super::LogReader::state).
#[derive(Clone, Copy, Debug, Default)]
pub struct StateRequest {
    /// Asks for [`LogState::aged_through`] of batches that are older than this, by the log's clock.
    pub age: Option<Duration>,
}

/// Positions and clock of a log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogState {
    /// The last accepted batch.
    pub head: Seq,
    /// Last batch up to which this replica lacks nothing that is in no block either. For the log
    /// of the owner this is `head`.
    pub complete_through: Seq,
    /// The last batch older than [`StateRequest::age`]; `head` if no age was requested. If that
    /// batch has been forgotten, the last one whose age is known.
    pub aged_through: Seq,
    /// Flush checkpoint: every batch up to this one is in blocks, and every later read of the
    /// catalog finds them. [`Seq::BEGINNING`] if nothing is, or if there are no blocks.
    pub flushed_through: Seq,
    /// Like `flushed_through`, but blocks that wait for a manifest count too. The store has every
    /// batch up to this one.
    pub stored_through: Seq,
    /// The holder has not compared the log with the store since its start. `head` may be too low,
    /// and the store may lack flushed batches.
    pub is_unconfirmed: bool,
    /// The log's clock: later batches are accepted at or after this time.
    pub watermark: Timestamp,
}
