//! The source of a cursor: the lines that a query selects of one tenant, in one log.

use std::sync::Arc;
use std::time::Duration;

use prometheus_client::metrics::gauge::Gauge;
use tailwater_logql::LogQuery;
use tailwater_memory::TailMemory;
use tailwater_model::{LogId, Seq, SeqRange};
use tailwater_wire::log::{GapCause, GapsRequest, LogReader, ReadRequest};
use tokio::sync::Semaphore;
use tokio::time::timeout;

use crate::tail::feed::FeedTenant;
use crate::{LogCoverage, LogEnding, LogSet};

/// Maximum number of concurrent reads of blocks by all cursors. Further ones wait.
const MAX_BLOCK_READS: usize = 8;

/// The reason of a wait for a log without a reader.
pub(super) const NO_READER: &str = "no member serves it";

/// The reason why a log cannot tell where it ends, nor whether its flushed batches still exist.
pub(crate) const UNCONFIRMED: &str = "its ingester has not yet compared the WAL with the object store";

/// Time for which [`Tiers::gap_causes`] waits for the store.
const GAPS_TIMEOUT: Duration = Duration::from_secs(5);

/// The logs and blocks of a querier, with the bounds that its cursors share.
pub(crate) struct Tiers {
    pub(crate) log_set: Arc<dyn LogSet>,
    pub(super) block_reads: Semaphore,
    pub(crate) memory: TailMemory,
    pub(super) read_ahead_bytes: Gauge,
}

impl Tiers {
    pub(crate) fn new(log_set: Arc<dyn LogSet>, memory: TailMemory, read_ahead_bytes: Gauge) -> Arc<Self> {
        Arc::new(Self { log_set, block_reads: Semaphore::new(MAX_BLOCK_READS), memory, read_ahead_bytes })
    }

    /// Returns the lines of a tenant that pass a query.
    pub(crate) fn select(self: &Arc<Self>, query: &Arc<LogQuery>, tenant: &FeedTenant) -> Selection {
        Selection { tiers: Arc::clone(self), query: Arc::clone(query), tenant: tenant.clone() }
    }

    /// Returns the causes of the gaps in flushed batches, for readers that count them in blocks.
    pub(crate) async fn gap_causes(&self, request: GapsRequest<'_>) -> Vec<GapCause> {
        match timeout(GAPS_TIMEOUT, self.log_set.gaps_in_blocks(request)).await {
            // Counts leave deleted lines out, as queries do.
            Ok(Ok(gaps)) => gaps.iter().map(|gap| gap.cause).filter(|cause| *cause != GapCause::Deleted).collect(),
            Ok(Err(_)) | Err(_) => vec![GapCause::Unknown],
        }
    }
}

/// The lines of a tenant that pass a query, in any log.
#[derive(Clone)]
pub(crate) struct Selection {
    pub(super) tiers: Arc<Tiers>,
    pub(super) query: Arc<LogQuery>,
    pub(super) tenant: FeedTenant,
}

impl Selection {
    /// Returns these lines in one log. `reader` serves while the log is not listed.
    pub(crate) fn in_log(self, log: LogId, reader: Option<Arc<dyn LogReader>>) -> LogSource {
        LogSource { selection: self, log, unlisted_reader: reader }
    }

    pub(super) fn log_set(&self) -> &dyn LogSet {
        self.tiers.log_set.as_ref()
    }

    pub(super) fn request(&self, range: SeqRange, max_bytes: usize) -> ReadRequest {
        let FeedTenant { view, detect_level } = self.tenant.clone();
        ReadRequest { view, query: Arc::clone(&self.query), detect_level, range, max_bytes }
    }
}

/// See the module documentation.
#[derive(Clone)]
pub(crate) struct LogSource {
    pub(super) selection: Selection,
    pub(super) log: LogId,
    unlisted_reader: Option<Arc<dyn LogReader>>,
}

impl LogSource {
    pub(super) fn log_set(&self) -> &dyn LogSet {
        self.selection.log_set()
    }

    pub(super) fn listed_reader(&self) -> Option<Arc<dyn LogReader>> {
        let logs = self.log_set().logs();
        logs.borrow().iter().find(|reader| reader.log_id() == self.log).cloned()
    }

    /// Returns a reader of the log, unless nobody can answer for it.
    pub(super) fn reader(&self) -> Option<Arc<dyn LogReader>> {
        self.listed_reader().or_else(|| self.unlisted_reader.clone().filter(|_reader| !self.is_given_up()))
    }

    /// Returns the last batch of a log that has ended with all its batches in blocks.
    pub(super) fn flushed_head(&self) -> Option<Seq> {
        self.log_set().store()?;
        match self.log_set().ending(self.log)? {
            LogEnding::Flushed(head) => Some(head),
            LogEnding::GivenUp => None,
        }
    }

    pub(crate) fn is_given_up(&self) -> bool {
        self.log_set().ending(self.log) == Some(LogEnding::GivenUp)
    }

    /// Returns true if no holder of the log can return.
    pub(super) fn has_left(&self) -> bool {
        self.log_set().coverage() == LogCoverage::Complete && self.listed_reader().is_none()
    }
}
