//! The set of logs that a querier reads.

use std::sync::Arc;
use std::time::Duration;

use tailwater_wire::log::{BlockStore, LogReader};
use tokio::sync::watch;

/// Current logs, see [`LogSet::logs`].
pub(crate) type LogSetWatch = watch::Receiver<Arc<[Arc<dyn LogReader>]>>;

/// Certainty that a [`LogSet`] lists every log with lines that are not in blocks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LogCoverage {
    /// All such logs are listed, even if the list is empty.
    Complete,
    /// The logs of running nodes are listed. An empty list may mean that none has been found yet.
    Unverified,
    /// Logs may be missing, for this reason.
    Unknown(String),
}

/// The logs of a cluster or process, with one [`LogReader`] each.
pub trait LogSet: Send + Sync + 'static {
    /// Returns the current logs and notifies of changes. A log keeps its reader while it is listed,
    /// and is removed once it has ended for good. If the sender is dropped, the set is final: tails
    /// end once all their logs have ended.
    fn logs(&self) -> watch::Receiver<Arc<[Arc<dyn LogReader>]>>;

    /// Returns whether [`LogSet::logs`] is complete. Must be called before that.
    fn coverage(&self) -> LogCoverage {
        LogCoverage::Unverified
    }

    /// Returns the blocks, if the querier reads them itself. Otherwise each log also returns the
    /// lines in its blocks.
    fn blocks(&self) -> Option<Arc<dyn BlockStore>> {
        None
    }

    /// Returns the blocks in which tails look for lines that a log has trimmed.
    fn catch_up_blocks(&self) -> Option<Arc<dyn BlockStore>> {
        self.blocks()
    }

    /// Returns the time for which the object store has responded to no read of this process. 0 if
    /// no read is pending or the time is unknown.
    fn store_outage(&self) -> Duration {
        Duration::ZERO
    }
}

/// A log set that never changes.
pub struct StaticLogSet(watch::Receiver<Arc<[Arc<dyn LogReader>]>>);

impl StaticLogSet {
    /// Creates a set of these logs, in this order.
    #[must_use]
    pub fn new(logs: Vec<Arc<dyn LogReader>>) -> Arc<Self> {
        Arc::new(Self(watch::channel(logs.into()).1))
    }
}

impl LogSet for StaticLogSet {
    fn logs(&self) -> watch::Receiver<Arc<[Arc<dyn LogReader>]>> {
        self.0.clone()
    }
}
