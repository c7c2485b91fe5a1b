//! The logs that a process outside a cluster reads: its current one, and the retired ones until
//! they are flushed.
//!
//! Invariants:
//! * While several logs are listed, and for some time after that, the querier reads the blocks
//!   itself, as in a cluster. Each log would otherwise return all of them.
//! * A retired log whose end is lost counts as given up before it leaves the list.

use std::collections::HashMap;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use futures_util::TryFutureExt as _;
use futures_util::future::BoxFuture;
use tailwater_cluster::Logs;
use tailwater_ingester::{Ingester, OwnLogs, RetiredLog, RetiredLogs};
use tailwater_model::{Clock, LogId, SeqRange, TenantId, Timestamp};
use tailwater_querier::{
    BlockGaps, Doubts, EndedLog, LogCoverage, LogEnding, LogSet, LostLog, LostLogs, StoredBatches, TenantLogs,
};
use tailwater_store::block_reader::BlockReader;
use tailwater_wire::log::{BlockStore, GapsRequest, LogError, LogReader, LogState, Partial, StateRequest};
use tokio::sync::watch;
use tokio::time::timeout;

use super::{CONFIRM_TIMEOUT, Storage};

/// Time for which a read may still use the logs of an earlier list.
const STALE_LIST_TIME: Duration = Duration::from_secs(600);

/// Time in which a store that was away at the start shows that it is back.
const RETURN_TIMEOUT: Duration = Duration::from_millis(500);

pub(super) struct LocalLogSet {
    readers: watch::Receiver<Logs>,
    lost_logs: watch::Receiver<LostLogs>,
    /// `None` if lines are in memory only, like `history`.
    logs: Option<Arc<OwnLogs>>,
    history: Option<BlockReader>,
    /// The time at which the last retired log left the list. `None` if there never was one.
    alone_since: Option<Arc<OnceLock<Instant>>>,
    clock: Arc<dyn Clock>,
}

impl LocalLogSet {
    pub(super) fn new(storage: &Storage, clock: Arc<dyn Clock>) -> Self {
        let (sender, readers) = watch::channel(readers_of(storage.ingester.as_ref(), &[]));
        let (losses, mut lost_logs) = watch::channel(None);
        let mut alone_since = None;
        if let Some(logs) = &storage.logs
            && logs.unflushed_retired().is_some()
        {
            sender.send_replace(readers_of(Some(logs.current()), &logs.retired().borrow()));
            losses.send_replace(Some(Arc::default()));
            lost_logs.mark_unchanged();
            let since = Arc::clone(alone_since.insert(Arc::default()));
            tokio::spawn(follow_retired(Arc::clone(logs), logs.retired(), (sender, losses), since));
        }
        Self { readers, lost_logs, logs: storage.logs.clone(), history: storage.history.clone(), alone_since, clock }
    }

    fn given_up_logs(&self) -> Vec<LogId> {
        self.lost_logs.borrow().as_deref().unwrap_or_default().iter().map(LostLog::log).collect()
    }
}

fn readers_of(current: Option<&Arc<Ingester>>, retired: &[Arc<RetiredLog>]) -> Logs {
    let current = current.map(|current| Arc::clone(current) as Arc<dyn LogReader>);
    retired.iter().filter(|log| !log.is_flushed()).map(|log| log.reader()).chain(current).collect()
}

async fn follow_retired(
    logs: Arc<OwnLogs>,
    mut retired: watch::Receiver<RetiredLogs>,
    (readers, losses): (watch::Sender<Logs>, watch::Sender<LostLogs>),
    alone_since: Arc<OnceLock<Instant>>,
) {
    let mut lost = Vec::new();
    while readers.borrow().len() > 1 && retired.changed().await.is_ok() {
        let listed = readers_of(Some(logs.current()), &retired.borrow_and_update());
        let ended = logs.ties().ended_logs();
        for log in readers.borrow().iter().map(|reader| reader.log_id()) {
            if listed.iter().all(|reader| reader.log_id() != log) && ended.iter().all(|ended| ended.log != log) {
                lost.push(LostLog::unknown(log));
                losses.send_replace(Some(lost.as_slice().into()));
            }
        }
        readers.send_replace(listed);
    }
    drop(logs);
    alone_since.get_or_init(Instant::now);
    // Tails of a final list would not read the rest of a flushed log from blocks.
    readers.closed().await;
}

impl LogSet for LocalLogSet {
    fn logs(&self) -> watch::Receiver<Logs> {
        self.readers.clone()
    }

    fn coverage(&self) -> LogCoverage {
        LogCoverage::Complete
    }

    /// Spares the first queries after an outage the warning that the logs are not confirmed.
    fn renew(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let Some(logs) = self.logs.as_ref().filter(|logs| !logs.is_confirmed()) else { return };
            if let Ok(Ok(())) = timeout(RETURN_TIMEOUT, logs.ties().identity().refresh()).await
                && logs.ties().identity().known().is_some()
                && !logs.current().awaits_flusher()
            {
                drop(timeout(CONFIRM_TIMEOUT, logs.confirmed()).await);
            }
        })
    }

    fn logs_of(&self, _tenant: &TenantId) -> TenantLogs {
        TenantLogs { coverage: self.coverage(), readers: Arc::clone(&self.readers.borrow()), layout: 0 }
    }

    fn follow_logs_of(&self, _tenants: &[TenantId]) -> watch::Receiver<Logs> {
        self.logs()
    }

    fn logs_since(&self, _tenant: &TenantId, _time: Timestamp) -> Logs {
        Arc::clone(&self.readers.borrow())
    }

    /// A log in this process has no other holder that could be ahead.
    fn verified_state(&self, reader: &dyn LogReader) -> BoxFuture<'_, Result<Partial<LogState>, LogError>> {
        Box::pin(reader.state(StateRequest::default()).map_ok(Partial::complete))
    }

    fn doubts(&self) -> Doubts {
        watch::channel(None).1
    }

    fn may_gain_logs(&self) -> bool {
        false
    }

    fn lost_logs(&self) -> watch::Receiver<LostLogs> {
        self.lost_logs.clone()
    }

    fn had_tenant(&self, _log: LogId, _tenant: &TenantId, _since: Timestamp) -> bool {
        true
    }

    fn ended_within(&self, age: Duration, _tenant: &TenantId, _since: Timestamp) -> Vec<EndedLog> {
        let ended = self.logs.iter().flat_map(|logs| logs.ties().ended_logs());
        let recent = ended.filter(|ended| self.clock.now().since(Timestamp(ended.at)) <= age);
        let flushed = recent.map(|ended| (ended.log, Some(ended.head)));
        let given_up = self.given_up_logs().into_iter().map(|log| (log, None));
        flushed.chain(given_up).map(|(log, head)| EndedLog { log, head, may_have_tenant: true }).collect()
    }

    fn ending(&self, log: LogId) -> Option<LogEnding> {
        let ended = self.logs.as_ref()?.ties().ended_logs();
        let flushed = ended.iter().find(|ended| ended.log == log).map(|ended| LogEnding::Flushed(ended.head));
        flushed.or_else(|| self.given_up_logs().contains(&log).then_some(LogEnding::GivenUp))
    }

    fn batches_since<'a>(&'a self, tenant: &'a TenantId, time: Timestamp) -> BoxFuture<'a, StoredBatches> {
        Box::pin(stored_batches(self.history.as_ref(), tenant, time))
    }

    fn gaps_in_blocks<'a>(&'a self, request: GapsRequest<'a>) -> BoxFuture<'a, BlockGaps> {
        Box::pin(async move {
            self.renew().await;
            // Only the comparison with the store lists what a wrong one lacks.
            if self.logs.as_ref().is_some_and(|logs| !logs.is_confirmed()) {
                return Err("the store has not confirmed that it has the flushed lines".to_owned());
            }
            block_gaps(self.history.as_ref(), request).await
        })
    }

    fn store(&self) -> Option<Arc<dyn BlockStore>> {
        self.history.clone().map(|history| Arc::new(history) as Arc<dyn BlockStore>)
    }

    fn queries_read_store(&self) -> bool {
        let alone_since = self.alone_since.as_ref();
        alone_since.is_some_and(|since| since.get().is_none_or(|since| since.elapsed() < STALE_LIST_TIME))
    }

    fn has_member_without_sightings(&self) -> bool {
        false
    }

    fn store_outage(&self) -> Duration {
        self.history.as_ref().map_or(Duration::ZERO, BlockReader::unanswered)
    }
}

/// Implements [`LogSet::gaps_in_blocks`].
pub(crate) async fn block_gaps(history: Option<&BlockReader>, request: GapsRequest<'_>) -> BlockGaps {
    history.ok_or("there is no store")?.gaps(request).await.map_err(|error| error.to_string())
}

/// Implements [`LogSet::batches_since`].
pub(crate) async fn stored_batches(history: Option<&BlockReader>, tenant: &TenantId, time: Timestamp) -> StoredBatches {
    let history = history.ok_or("there is no store")?;
    let found = history.catalog().blocks_since(tenant, i64::MIN, i64::MAX, Some(Instant::now())).await;
    let found = found.map_err(|error| error.to_string())?;
    if !found.corrupt.is_empty() {
        return Ok(None);
    }

    let mut stored = HashMap::new();
    let recent = found.blocks.iter().chain(&found.held).filter(|block| block.created >= time.nanos());
    for batches in recent.flat_map(|block| &block.logs) {
        let after = batches.first.previous();
        let range = stored.entry(batches.log).or_insert(SeqRange::new(after, batches.last));
        *range = SeqRange::new(range.after.min(after), range.through.max(batches.last));
    }
    Ok(Some(stored))
}
