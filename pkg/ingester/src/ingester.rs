//! The public interface of the ingester.

use std::fmt;
use std::hash::{BuildHasher, RandomState};

use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures_util::stream::{self, StreamExt as _};
use prometheus_client::registry::Registry;
use tailwater_logql::patterns::Pattern;
use tailwater_model::{Clock, Labels, LogId, Seq, TenantId, TenantLimits, Timestamp};
use tailwater_store::Error;
use tailwater_store::block_reader::BlockReader;
use tailwater_store::scan::{self, Cancel};
use tailwater_store::wal::{self, FoundLog, LocalDisk, OpenSummary, Origin};
use tailwater_visibility::redact::{Patterns, Redactor};
use tailwater_wire::log::{
    FollowRequest, FollowStream, LabelValues, LabelsRequest, LogError, LogFuture, LogReader, LogState, Partial,
    PatternsRequest, ReadChunk, ReadRequest, ReadScope, SampledSeries, SamplesRequest, SelectRequest, SelectedLines,
    SeriesRequest, StateRequest, Stats, StreamVolume, VolumeRequest,
};
use tailwater_wire::peer::Draw;
use tailwater_wire::push::{DocumentRules, Push, PushMode};

use crate::backfill::{self, BatchRules};
use crate::error::{PushError, PushErrorKind};
use crate::flush::{FlushMetrics, Flusher};
use crate::log::{ArrivalLog, FORKED, LogRole};
use crate::metrics::{LogCollector, Metrics};
use crate::push_ack::PushAck;
use crate::quorum::{Quorum, Replication};
use crate::read::{self, TenantSource, TenantSources};
use crate::recent_pushes::Fingerprinter;
use crate::recover::{self, Readiness, RecoveryProgress};
use crate::tails::{Follower, TailGroup, TailHost, Turns};

use crate::replication_source::REPLICATION_NEEDS_WAL;
use crate::tenant::Tenants;
use crate::validate::Reason;

/// Time between two removals of idle streams and tenants.
const SWEEP_INTERVAL: Duration = Duration::from_secs(60);

/// Maximum number of concurrent queries per core. They run on blocking threads and are bound by the
/// processor, so more would only slow each other down.
const READS_PER_CORE: usize = 2;

/// Configuration of an ingester.
#[derive(Clone, Debug)]
pub struct Config {
    /// Maximum memory of the arrival log, in bytes.
    pub log_memory_bytes: usize,
    /// The write-ahead log. Without one, accepted lines are lost when the process ends.
    pub wal: Option<wal::Config>,
    /// Replicas required before a push is acknowledged. Requires a write-ahead log.
    pub replication: Replication,

    /// False to count all tenants in one series of each metric.
    pub tenant_metrics: bool,
    /// What is redacted, on ingest or for readers.
    pub redaction: Redaction,
}

/// The patterns that an ingester knows.
#[derive(Clone, Debug, Default)]
pub struct Redaction {
    /// The patterns that the limits of tenants can name.
    pub patterns: Patterns,
    /// The patterns of all roles. A retry with a match is not dropped on arrival: its absence from
    /// a live tail would confirm a guess about the hidden text.
    pub of_readers: Option<Redactor>,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            log_memory_bytes: 256 << 20,
            wal: None,
            replication: Replication::default(),

            tenant_metrics: true,
            redaction: Redaction::default(),
        }
    }
}

/// One node's streams, arrival log and readers.
pub struct Ingester {
    pub(crate) log: Arc<ArrivalLog>,
    pub(crate) tenants: Arc<Tenants>,
    pub(crate) limits: Arc<dyn TenantLimits>,
    pub(crate) clock: Arc<dyn Clock>,
    /// Random seed for hashes of data from clients, which could otherwise cause collisions.
    pub(crate) seed: u64,
    pub(crate) fingerprinter: Fingerprinter,
    pub(crate) redaction: Redaction,
    metrics: Metrics,
    pub(crate) flusher: OnceLock<Flusher>,
    pub(crate) flush_metrics: FlushMetrics,
    wal_metrics: wal::Metrics,
    pub(crate) readiness: Arc<Readiness>,
    pub(crate) quorum: Arc<Quorum>,
    pub(crate) refuses_expired: AtomicBool,
    tail_host: Arc<TailHost>,
    reads: Arc<scan::Permits>,
    /// Time of the last removal of idle streams and tenants, in nanoseconds.
    swept_at: AtomicI64,
    pub(crate) history: OnceLock<BlockReader>,
}

impl Ingester {
    /// Creates an ingester with an empty log in memory, which is ready at once. Ignores the
    /// write-ahead log in the configuration.
    #[must_use]
    pub fn new(config: Config, limits: Arc<dyn TenantLimits>, clock: Arc<dyn Clock>) -> Arc<Self> {
        let log = Arc::new(ArrivalLog::in_memory(config.log_memory_bytes, Arc::clone(&clock)));
        Self::with_log(
            log,
            wal::Metrics::default(),
            Replication::default(),
            Metrics::new(config.tenant_metrics),
            config.redaction,
            limits,
            clock,
        )
    }

    /// Creates an ingester that continues the configured write-ahead log, if any. It becomes ready
    /// when [`Ingester::recover`] returns. Reads the headers of all records; blocks.
    ///
    /// # Errors
    /// The write-ahead log cannot be opened.
    pub fn open(config: Config, limits: Arc<dyn TenantLimits>, clock: Arc<dyn Clock>) -> Result<Arc<Self>, Error> {
        Self::open_on(Arc::new(LocalDisk), config, limits, clock)
    }

    /// Like [`Ingester::open`], with the given file system.
    pub(crate) fn open_on(
        disk: Arc<dyn wal::Disk>,
        config: Config,
        limits: Arc<dyn TenantLimits>,
        clock: Arc<dyn Clock>,
    ) -> Result<Arc<Self>, Error> {
        let Some(wal) = config.wal.clone() else {
            if config.replication.quorum > 0 {
                return Err(Error::Config { reason: REPLICATION_NEEDS_WAL.to_owned() });
            }
            return Ok(Self::new(config, limits, clock));
        };
        Self::open_found(crate::log::scan(wal, disk)?, config, limits, clock)
    }

    /// Like [`Ingester::open`], for a log that is scanned already.
    pub(crate) fn open_found(
        found: FoundLog,
        config: Config,
        limits: Arc<dyn TenantLimits>,
        clock: Arc<dyn Clock>,
    ) -> Result<Arc<Self>, Error> {
        let Config { log_memory_bytes: memory, replication, tenant_metrics, redaction, .. } = config;
        let metrics = found.metrics();
        let wal_settings = (found.dir().to_owned(), found.config().sync);
        let (log, found) = ArrivalLog::open(memory, wal_settings, found.open()?, Arc::clone(&clock))?;
        log_opening("the write-ahead log", log.id(), found);
        Ok(Self::with_log(log, metrics, replication, Metrics::new(tenant_metrics), redaction, limits, clock))
    }

    /// Opens a replica of another node's log, like [`Ingester::open`]. It accepts no pushes and
    /// answers queries under the ID of the original log.
    pub(crate) fn open_replica(
        disk: Arc<dyn wal::Disk>,
        memory: usize,
        wal: wal::Config,
        origin: Origin,
        role: LogRole,
        limits: Arc<dyn TenantLimits>,
        clock: Arc<dyn Clock>,
    ) -> Result<Arc<Self>, Error> {
        let (log, found) = ArrivalLog::open_replica(memory, wal, disk, origin, role, Arc::clone(&clock))?;
        log_opening("a WAL replica", log.id(), found);
        Ok(Self::with_log(
            log,
            wal::Metrics::default(),
            Replication::default(),
            Metrics::new(false),
            Redaction::default(),
            limits,
            clock,
        ))
    }

    fn with_log(
        log: Arc<ArrivalLog>,
        wal_metrics: wal::Metrics,
        replication: Replication,
        metrics: Metrics,
        redaction: Redaction,
        limits: Arc<dyn TenantLimits>,
        clock: Arc<dyn Clock>,
    ) -> Arc<Self> {
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        let turns = Turns::new(cores, metrics.tail_waiting_steps.clone());
        let tail_host =
            Arc::new(TailHost { log: Arc::clone(&log), turns, metrics: metrics.clone(), closed: Arc::default() });
        Arc::new(Self {
            readiness: Arc::new(Readiness::new(!log.is_durable(), log.bytes_on_disk())),
            log,
            flusher: OnceLock::new(),
            flush_metrics: FlushMetrics::new(),
            wal_metrics,
            quorum: Arc::new(Quorum::new(replication)),
            tenants: Arc::new(Tenants::new(metrics.clone())),
            limits,
            seed: RandomState::new().hash_one(0),
            fingerprinter: Fingerprinter::default(),
            redaction,
            metrics,
            refuses_expired: AtomicBool::new(false),
            tail_host,
            reads: scan::Permits::new(cores * READS_PER_CORE),
            swept_at: AtomicI64::new(clock.now().nanos()),
            clock,
            history: OnceLock::new(),
        })
    }

    /// Replays the write-ahead log, after which the ingester is ready. Must be called once, on a
    /// thread that may block.
    ///
    /// # Errors
    /// The write-ahead log cannot be read. The ingester does not become ready; a retry needs a new
    /// one.
    pub fn recover(&self) -> Result<(), Error> {
        recover::recover(self)
    }

    /// Includes blocks in queries. Must be called once, before the first query, and only if the
    /// ingester has a write-ahead log and a flusher ([`Ingester::start_flusher`]).
    pub fn attach(&self, history: BlockReader) {
        self.log.attach(history.catalog());
        self.history.get_or_init(|| history);
    }

    /// Progress of the recovery; `None` once the ingester is ready.
    #[must_use]
    pub fn recovering(&self) -> Option<RecoveryProgress> {
        self.readiness.recovering()
    }

    /// Waits until the recovery is complete.
    pub async fn recovered(&self) {
        // The sender is a part of the ingester, so it is not dropped meanwhile.
        drop(self.readiness.subscribe().wait_for(|ready| *ready).await);
    }

    /// Returns true if the log has lines of this tenant, or with `None`, of any tenant.
    #[must_use]
    pub fn has_lines(&self, tenant: Option<&TenantId>) -> bool {
        match tenant {
            Some(id) => self.tenants.get(id).is_some_and(|tenant| tenant.has_lines(&self.log)),
            None => self.tenants.any(|tenant| tenant.has_lines(&self.log)),
        }
    }

    /// Returns the tenants with lines that are not in blocks, or in held ones. Must be called after
    /// the recovery.
    #[must_use]
    pub fn unflushed_tenants(&self) -> Vec<TenantId> {
        self.tenants.with_batches_after(&self.log, self.log.listed_through())
    }

    /// Returns true if the write-ahead log has ever had a batch. It is known before the recovery.
    #[must_use]
    pub fn has_written(&self) -> bool {
        self.log.has_written()
    }

    /// Counts entries of a push that could not be decoded as discarded.
    pub fn count_malformed(&self, tenant: &TenantId, lines: u64) {
        if let Some(tenant) = self.tenants.admit(tenant) {
            tenant.metrics.discarded(Reason::Malformed, lines, 0);
        }
    }

    /// Returns whether the disk delays another push. A thread that must not block should then
    /// delegate its own. Takes a millisecond at most.
    #[must_use]
    pub fn is_busy(&self) -> bool {
        self.log.is_busy()
    }

    /// Makes pushes fail unstored instead of waiting for the disk, so that another node takes them.
    pub fn set_stalled(&self, is_stalled: bool) {
        self.log.is_stalled.store(is_stalled, Ordering::Relaxed);
    }

    /// Validates a push, stores its valid entries and wakes the followers that may match.
    ///
    /// Takes about 0.2 µs per line. It never waits for a reader, and for the disk only if the
    /// operating system blocks the write. The result is available at once, unless the batch must
    /// first be synced or replicated. The push is stored even if the result is dropped.
    ///
    /// `original_body` is the snappy-compressed protobuf body that `push` was decoded from, if any.
    ///
    /// # Errors
    /// The refused entries. All other entries are stored, unless [`PushErrorKind`] states
    /// otherwise.
    pub fn push(&self, tenant: &TenantId, push: Push, original_body: Option<&[u8]>) -> PushAck {
        self.push_as(PushMode::Live, tenant, push, original_body)
    }

    /// Like [`Ingester::push`], with any treatment of old lines.
    pub fn push_as(&self, mode: PushMode, tenant: &TenantId, push: Push, original_body: Option<&[u8]>) -> PushAck {
        self.push_part(mode, None, None, tenant, push, original_body)
    }

    /// Like [`Ingester::push_as`]. With a draw, other ingesters get the other streams of the push.
    pub fn push_part(
        &self,
        mode: PushMode,
        draw: Option<Draw>,
        documents: Option<&DocumentRules>,
        tenant: &TenantId,
        push: Push,
        original_body: Option<&[u8]>,
    ) -> PushAck {
        let unavailable = |text| PushAck::ready(Err(PushError::new(PushErrorKind::Unavailable, text)));
        if self.tail_host.closed.load(Ordering::Acquire) {
            return unavailable("Ingester is shutting down");
        }
        if !self.readiness.is_ready() {
            return unavailable("Ingester is starting");
        }
        if self.log.is_replica() {
            return unavailable("a WAL replica does not accept pushes");
        }
        if self.log.is_forked() {
            return unavailable(FORKED);
        }
        if self.quorum.is_full() {
            return unavailable("too many pushes wait for replicas to confirm them");
        }
        if let Some(text) = self.flusher.get().and_then(|flusher| flusher.refusal(tenant)) {
            self.report_rejected_push(tenant, &push, crate::RejectionReason::UNAVAILABLE);
            return PushAck::ready(Err(PushError::new(PushErrorKind::RateLimited, text)));
        }
        let answer = match documents {
            Some(rules) => crate::push::documents::push(self, tenant, push, original_body, mode, rules),
            None => {
                backfill::push(self, tenant, push, original_body, mode, BatchRules { draw, ..BatchRules::default() })
            }
        };
        self.sweep_if_due();
        answer
    }

    /// Declares that a compactor deletes lines by their timestamps. All modes but
    /// [`PushMode::Live`] then refuse lines beyond retention.
    pub fn set_refuses_expired(&self, refuses: bool) {
        self.refuses_expired.store(refuses, Ordering::Relaxed);
    }

    /// Registers the metrics of the ingester, and those of its block reader if one is attached.
    pub fn register_metrics(&self, registry: &mut Registry) {
        self.metrics.register(registry);
        let (log, readiness) = (Arc::clone(&self.log), Arc::clone(&self.readiness));
        if log.is_durable() {
            self.wal_metrics.register(registry);
            self.flush_metrics.register(registry, &log, &self.clock);
            self.quorum.register(registry, &log);
        }
        registry.register_collector(Box::new(LogCollector { log, readiness }));
        if let Some(history) = self.history.get() {
            history.register(registry);
        }
    }

    /// Refuses all further pushes. Followers end once they have returned all lines.
    pub fn close(&self) {
        self.tail_host.closed.store(true, Ordering::Release);
        self.tenants.for_each(|tenant| tenant.tails.wake_all());
    }

    /// Syncs and closes the write-ahead log, so that it survives a loss of power and the next start
    /// is fast. Must be called after [`Ingester::close`]; blocks.
    ///
    /// # Errors
    /// The log could not be written completely. Accepted lines are as durable as before the call.
    pub fn close_log(&self) -> Result<(), Error> {
        self.log.close()
    }

    /// Numbers of tail groups and followers.
    #[cfg(test)]
    pub(crate) fn tail_counts(&self) -> (i64, i64) {
        (self.metrics.tail_groups.get(), self.metrics.followers.get())
    }

    /// Removes idle streams and tenants once per minute.
    pub fn sweep_if_due(&self) {
        let now = self.clock.now();
        if !self.readiness.is_ready() {
            // Replayed streams look idle until the replay is complete.
            return;
        }
        let last = self.swept_at.load(Ordering::Relaxed);
        let is_due = Timestamp(last).age_at(now) >= SWEEP_INTERVAL;
        if is_due && self.swept_at.compare_exchange(last, now.nanos(), Ordering::Relaxed, Ordering::Relaxed).is_ok() {
            self.tenants.sweep(&self.log, now);
        }
    }

    pub(crate) fn sources(&self) -> TenantSources {
        TenantSources {
            log: Arc::clone(&self.log),
            tenants: Arc::clone(&self.tenants),
            history: self.history.get().cloned(),
            flushes_columns: self.flusher.get().is_some_and(Flusher::writes_columns),
        }
    }

    fn check_ready(&self) -> Result<(), LogError> {
        let starting = || LogError::Unavailable { log: self.log.id(), reason: "it is starting".to_owned() };
        self.readiness.is_ready().then_some(()).ok_or_else(starting)
    }

    /// Runs a query on the tenant's entries, on a thread that may block. It is queued if too many
    /// are running, and includes the lines that arrive meanwhile.
    fn search<T: Send + 'static>(
        &self,
        (tenant, scope): (&TenantId, ReadScope),
        work: impl FnOnce(&TenantSource, &Cancel) -> Result<T, LogError> + Send + 'static,
    ) -> LogFuture<T> {
        if let Err(error) = self.check_ready() {
            return Box::pin(async { Err(error) });
        }

        let sources = self.sources();
        let tenant = tenant.clone();
        scan::blocking(Arc::clone(&self.reads), tenant.clone(), self.log.id(), move |cancel| {
            work(&sources.open(&tenant, scope), cancel)
        })
    }

    /// Returns the means to read the log and the blocks in slices, if there are both.
    fn sliced(&self, tenant: &TenantId) -> Option<read::SlicedSearch> {
        self.check_ready().ok()?;
        read::SlicedSearch::new(self.sources().open(tenant, ReadScope::All), &self.reads, self.seed)
    }
}

fn log_opening(what: &str, log: LogId, found: OpenSummary) {
    let OpenSummary { clean, segments, records, bytes, cut_bytes, corrupt_segments, lost_records, skipped } = found;
    let [cut_bytes, corrupt_segments, lost_records, skipped] =
        [cut_bytes, corrupt_segments, lost_records, skipped].map(std::num::NonZero::new);
    tracing::info!(%log, clean, segments, records, bytes, cut_bytes, corrupt_segments, lost_records, skipped, "opened {what}");
}

impl LogReader for Ingester {
    fn log_id(&self) -> LogId {
        self.log.id()
    }

    fn state(&self, request: StateRequest) -> LogFuture<LogState> {
        let state = self.check_ready().map(|()| self.log.log_state(request.age));
        Box::pin(async move { state })
    }

    fn follow(&self, request: FollowRequest) -> FollowStream {
        self.sweep_if_due();
        let host = Arc::clone(&self.tail_host);
        let tenants = Arc::clone(&self.tenants);
        let after = request.after;
        let start = move || {
            let tenant = tenants.get_or_create(request.view.tenant());
            let group = TailGroup::join(&host, &tenant, &request);
            stream::unfold(Follower::new(group, request), |mut follower| async move {
                let event = follower.next().await?;
                Some((event, follower))
            })
        };
        if self.log.is_replica() {
            // The replica may be behind the requested position. The follower then waits for it.
            let (log, closed) = (Arc::clone(&self.log), Arc::clone(&self.tail_host.closed));
            let start = async move { stream::iter([start()]).flatten() };
            return Box::pin(
                read::wait_for_position(log, closed, self.readiness.subscribe(), after)
                    .chain(stream::once(start).flatten()),
            );
        }
        if self.readiness.is_ready() {
            return Box::pin(start());
        }
        // The head is unknown until the recovery is complete.
        let mut ready = self.readiness.subscribe();
        let start = async move {
            let is_ready = ready.wait_for(|is_ready| *is_ready).await.is_ok();
            stream::iter(is_ready.then(start)).flatten()
        };
        Box::pin(stream::once(start).flatten())
    }

    fn last_backfill(&self, tenant: &TenantId) -> Seq {
        self.tenants.get(tenant).map_or(Seq::BEGINNING, |tenant| tenant.tails.last_backfill.load(Ordering::Acquire))
    }

    fn read(&self, request: ReadRequest) -> LogFuture<ReadChunk> {
        let tenant = request.view.tenant().clone();
        let renewal = self.sources().open(&tenant, ReadScope::All).renew_removals(request.range.after);
        let flush_trigger = self.flusher.get().map(Flusher::trigger).unwrap_or_default();
        let read = self.search((&tenant, ReadScope::All), move |source, cancel| {
            read::chunk(source, &request, &flush_trigger, cancel)
        });
        Box::pin(async move {
            renewal.await;
            read.await
        })
    }

    fn select(&self, request: SelectRequest) -> LogFuture<SelectedLines> {
        let seed = self.seed;
        let (tenant, scope) = (request.view.tenant().clone(), request.scope);
        if scan::Slicer::takes_select(&request)
            && let Some(sliced) = self.sliced(&tenant)
        {
            return sliced.select(request);
        }
        self.search((&tenant, scope), move |source, cancel| scan::select(source, &request, seed, cancel))
    }

    fn samples(&self, request: SamplesRequest) -> LogFuture<SampledSeries> {
        let seed = self.seed;
        let (tenant, scope) = (request.view.tenant().clone(), request.scope);
        if scan::Slicer::takes_samples(&request)
            && let Some(sliced) = self.sliced(&tenant)
        {
            return sliced.samples(request);
        }
        self.search((&tenant, scope), move |source, cancel| read::samples(source, &request, seed, cancel))
    }

    fn labels(&self, request: LabelsRequest) -> LogFuture<Partial<Vec<String>>> {
        let (tenant, scope) = (request.view.tenant().clone(), request.scope);
        self.search((&tenant, scope), move |source, cancel| scan::labels(source, &request, cancel))
    }

    fn series(&self, request: SeriesRequest) -> LogFuture<Partial<Vec<Labels>>> {
        let (tenant, scope) = (request.view.tenant().clone(), request.scope);
        self.search((&tenant, scope), move |source, cancel| scan::series(source, &request, cancel))
    }

    fn label_values(&self, request: SeriesRequest) -> LogFuture<Partial<LabelValues>> {
        let tenant = request.view.tenant().clone();
        self.search((&tenant, request.scope), move |source, cancel| scan::label_values(source, &request, cancel))
    }

    fn stats(&self, request: SeriesRequest) -> LogFuture<Partial<Stats>> {
        let (tenant, scope) = (request.view.tenant().clone(), request.scope);
        self.search((&tenant, scope), move |source, cancel| scan::stats(source, &request, cancel))
    }

    fn volume(&self, request: VolumeRequest) -> LogFuture<Partial<Vec<StreamVolume>>> {
        let (tenant, scope) = (request.series.view.tenant().clone(), request.series.scope);
        self.search((&tenant, scope), move |source, cancel| scan::volume(source, &request, cancel))
    }

    fn patterns(&self, request: PatternsRequest) -> LogFuture<Partial<Vec<Pattern>>> {
        let (tenant, scope) = (request.series.view.tenant().clone(), request.series.scope);
        self.search((&tenant, scope), move |source, cancel| scan::patterns(source, &request, cancel))
    }
}

impl fmt::Debug for Ingester {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Ingester").field("log", &self.log).finish_non_exhaustive()
    }
}
