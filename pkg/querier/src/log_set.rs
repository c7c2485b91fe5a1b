//! The set of logs that a querier reads.

use std::collections::HashMap;
use std::future::ready;
use std::sync::Arc;
use std::time::Duration;

use futures_util::TryFutureExt as _;
use futures_util::future::BoxFuture;
use tailwater_model::{LogId, Seq, SeqRange, TenantId, Timestamp};
use tailwater_wire::log::{
    BlockGap, BlockStore, GapCause, GapsRequest, LogError, LogReader, LogState, Partial, StateRequest,
};
use tokio::sync::watch;

use crate::LostLogs;

/// Current logs, see [`LogSet::logs`].
pub(crate) type LogSetWatch = watch::Receiver<Arc<[Arc<dyn LogReader>]>>;

/// See [`LogSet::doubts`].
pub type Doubts = watch::Receiver<Option<String>>;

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

/// The logs that may have lines of one tenant which are not in blocks.
pub struct TenantLogs {
    /// Certainty that these are all.
    pub coverage: LogCoverage,
    /// The logs. Every change makes a new allocation.
    pub readers: Arc<[Arc<dyn LogReader>]>,
    /// Counts the changes of the tenants' ingesters. 0 means that all tenants have the same logs.
    /// A caller that misses a number may have missed a log.
    pub layout: u64,
}

/// A log whose owner has left or was given up.
#[derive(Clone, Copy, Debug)]
pub struct EndedLog {
    /// ID of the log.
    pub log: LogId,
    /// Its last batch, unless it was given up.
    pub head: Option<Seq>,
    /// False if its owner has taken no pushes of the tenant.
    pub may_have_tenant: bool,
}

/// The way in which a log has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogEnding {
    /// Blocks have all its batches, up to this one.
    Flushed(Seq),
    /// Its batches outside blocks are lost, and nobody knows their number.
    GivenUp,
}

/// The range of each log's batches in some blocks, or the reason why the store is unavailable.
/// `None`: a manifest is corrupt, so the blocks may have any batch.
pub type StoredBatches = Result<Option<HashMap<LogId, SeqRange>>, String>;

/// The gaps in some blocks, or the reason why the store cannot tell for now.
pub type BlockGaps = Result<Vec<BlockGap>, String>;

/// The logs of a cluster or process, with one [`LogReader`] each. No method has a default, because
/// each would have to claim that all is well.
pub trait LogSet: Send + Sync + 'static {
    /// Returns the current logs and notifies of changes. A log keeps its reader while it is listed,
    /// and is removed once it has ended for good. If the sender is dropped, the set is final: tails
    /// end once all their logs have ended.
    fn logs(&self) -> watch::Receiver<Arc<[Arc<dyn LogReader>]>>;

    /// Returns whether [`LogSet::logs`] is complete. Must be called before that.
    fn coverage(&self) -> LogCoverage;

    /// Returns false on a single server. A log that it neither lists nor has seen end is gone.
    fn may_gain_logs(&self) -> bool;

    /// Waits briefly if the logs of tenants are about to be known better.
    fn renew(&self) -> BoxFuture<'_, ()>;

    /// Returns the logs that a query of a tenant must read.
    fn logs_of(&self, tenant: &TenantId) -> TenantLogs;

    /// Like [`LogSet::logs`], but only the logs that a tail of these tenants, which begins now,
    /// must follow.
    fn follow_logs_of(&self, tenants: &[TenantId]) -> watch::Receiver<Arc<[Arc<dyn LogReader>]>>;

    /// Returns the logs that may have accepted lines of a tenant since a time.
    fn logs_since(&self, tenant: &TenantId, time: Timestamp) -> Arc<[Arc<dyn LogReader>]>;

    /// Returns the state of a listed log. Without warnings, its head is after all batches that have
    /// been acknowledged.
    fn verified_state(&self, reader: &dyn LogReader) -> BoxFuture<'_, Result<Partial<LogState>, LogError>>;

    /// Returns the reason why [`LogSet::follow_logs_of`] may lack logs, and notifies when such a
    /// reason appears or goes. Their lines are late, not lost.
    fn doubts(&self) -> Doubts;

    /// Returns at least the logs that have ended within the last `age`, and are listed or have
    /// accepted a batch in that time. [`Duration::MAX`] gives all ended logs. `since` is the time
    /// for [`EndedLog::may_have_tenant`].
    fn ended_within(&self, age: Duration, tenant: &TenantId, since: Timestamp) -> Vec<EndedLog>;

    /// Returns how a log has ended, or `None` if it is open or unknown. An end is known before the
    /// log leaves the lists and before its follow streams end.
    fn ending(&self, log: LogId) -> Option<LogEnding>;

    /// Returns the logs that were given up, and notifies of changes.
    fn lost_logs(&self) -> watch::Receiver<LostLogs>;

    /// Returns false if the owner of an ended log has taken no pushes of a tenant since a time.
    fn had_tenant(&self, log: LogId, tenant: &TenantId, since: Timestamp) -> bool;

    /// Returns the batches in the blocks of a tenant that were created since a time.
    fn batches_since<'a>(&'a self, tenant: &'a TenantId, time: Timestamp) -> BoxFuture<'a, StoredBatches>;

    /// Returns the gaps in the blocks that were read before this call.
    fn gaps_in_blocks<'a>(&'a self, request: GapsRequest<'a>) -> BoxFuture<'a, BlockGaps>;

    /// Returns the blocks, unless lines are in memory only.
    fn store(&self) -> Option<Arc<dyn BlockStore>>;

    /// Returns true if queries read the blocks themselves. Otherwise each log also returns the
    /// lines in its blocks.
    fn queries_read_store(&self) -> bool;

    /// Returns true while a member runs a release without the stage `new`.
    fn has_member_without_sightings(&self) -> bool;

    /// Returns the time for which the object store has responded to no read of this process. 0 if
    /// no read is pending or the time is unknown.
    fn store_outage(&self) -> Duration;
}

/// Logs about which nothing is known but their list, for tests and benchmarks. None ever ends, and
/// no read of blocks by position is known to be complete.
pub struct StaticLogSet {
    logs: LogSetWatch,
    store: Option<Arc<dyn BlockStore>>,
}

impl StaticLogSet {
    /// Creates a set of these logs, in this order.
    #[must_use]
    pub fn new(logs: Vec<Arc<dyn LogReader>>) -> Arc<Self> {
        Self::watching(watch::channel(logs.into()).1, None)
    }

    /// Creates a set of the logs in a list, with blocks that queries read themselves.
    #[must_use]
    pub fn watching(logs: LogSetWatch, store: Option<Arc<dyn BlockStore>>) -> Arc<Self> {
        Arc::new(Self { logs, store })
    }
}

impl LogSet for StaticLogSet {
    fn logs(&self) -> LogSetWatch {
        self.logs.clone()
    }

    fn coverage(&self) -> LogCoverage {
        LogCoverage::Unverified
    }

    fn may_gain_logs(&self) -> bool {
        self.logs.has_changed().is_ok()
    }

    fn renew(&self) -> BoxFuture<'_, ()> {
        Box::pin(ready(()))
    }

    fn logs_of(&self, _tenant: &TenantId) -> TenantLogs {
        TenantLogs { coverage: self.coverage(), readers: Arc::clone(&self.logs.borrow()), layout: 0 }
    }

    fn follow_logs_of(&self, _tenants: &[TenantId]) -> LogSetWatch {
        self.logs()
    }

    fn logs_since(&self, _tenant: &TenantId, _time: Timestamp) -> Arc<[Arc<dyn LogReader>]> {
        Arc::clone(&self.logs.borrow())
    }

    fn verified_state(&self, reader: &dyn LogReader) -> BoxFuture<'_, Result<Partial<LogState>, LogError>> {
        Box::pin(reader.state(StateRequest::default()).map_ok(Partial::complete))
    }

    fn doubts(&self) -> Doubts {
        watch::channel(None).1
    }

    fn ended_within(&self, _age: Duration, _tenant: &TenantId, _since: Timestamp) -> Vec<EndedLog> {
        Vec::new()
    }

    fn ending(&self, _log: LogId) -> Option<LogEnding> {
        None
    }

    fn lost_logs(&self) -> watch::Receiver<LostLogs> {
        watch::channel(None).1
    }

    fn had_tenant(&self, _log: LogId, _tenant: &TenantId, _since: Timestamp) -> bool {
        true
    }

    fn batches_since<'a>(&'a self, _tenant: &'a TenantId, _time: Timestamp) -> BoxFuture<'a, StoredBatches> {
        Box::pin(ready(Ok(None)))
    }

    fn gaps_in_blocks<'a>(&'a self, request: GapsRequest<'a>) -> BoxFuture<'a, BlockGaps> {
        Box::pin(ready(Ok(request.all(GapCause::Unknown))))
    }

    fn store(&self) -> Option<Arc<dyn BlockStore>> {
        self.store.clone()
    }

    fn queries_read_store(&self) -> bool {
        true
    }

    fn has_member_without_sightings(&self) -> bool {
        false
    }

    fn store_outage(&self) -> Duration {
        Duration::ZERO
    }
}
