//! Standing queries over real ingesters with blocks in memory, on a paused clock.

mod failures;
mod random;
mod turns;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tailwater_ingester::{FlusherConfig, Ingester, SyncPolicy, WalConfig};
use tailwater_logql::ast::{Expr, MetricExpr};
use tailwater_logql::metric::{Evaluated, Steps};
use tailwater_logql::patterns::Pattern;
use tailwater_model::{Clock, Labels, Limits, LogId, TenantId, TenantIds, TenantLimits, Timestamp};
use tailwater_store::block_reader::BlockReader;
use tailwater_store::catalog::{Catalog, Refresh};
use tailwater_store::deletes::{Deletes, NewRequest};
use tailwater_store::objects::{Objects, Options};
use tailwater_store::scan::SliceSettings;
use tailwater_visibility::Views;
use tailwater_wire::compress::{BodyLimits, snappy};
use tailwater_wire::log::{
    BlockStore, FollowRequest, FollowStream, LabelsRequest, LogError, LogFuture, LogReader, LogState, Partial,
    PatternsRequest, ReadChunk, ReadRequest, SampledSeries, SamplesRequest, SelectRequest, SelectedLines,
    SeriesRequest, StateRequest, Stats, StreamVolume, VolumeRequest,
};
use tailwater_wire::push::{self, PushEntry, PushMode};
use tokio::time::{Instant, sleep};

use super::metrics::StandingMetrics;
use super::{StandingEvent, StandingQuery, StandingRequest, StandingSet, Turn, TurnResult};
use crate::query::read_plan::QUERY_REFUSED;
use crate::testing::TestLogSet;
use crate::{Config, Error, LogCoverage, MetricRequest, Querier};

const SECOND: i64 = 1_000_000_000;

/// Initial time of the clock: a second after a full hour.
const BEGIN: i64 = 1_800_000_001 * SECOND;

const COUNT: &str = r#"sum(count_over_time({app="a"}[10m]))"#;

pub(crate) fn seconds(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

/// The runtime's clock.
struct TestClock(Instant, tokio::runtime::Handle);

impl Clock for TestClock {
    fn now(&self) -> Timestamp {
        // Other threads see the paused time only within the runtime.
        let _entered = self.1.enter();
        Timestamp(BEGIN).saturating_add(self.0.elapsed())
    }
}

struct ChangingLimits(Mutex<Arc<Limits>>);

impl TenantLimits for ChangingLimits {
    fn limits(&self, _: &TenantId) -> Arc<Limits> {
        Arc::clone(&self.0.lock())
    }
}

/// An ingester behind a network that can fail.
pub(crate) struct Node {
    ingester: Arc<Ingester>,
    is_away: AtomicBool,
    pub(crate) fails_samples: AtomicBool,
    /// It answers requests for samples as a member that is too old for them.
    pub(crate) refuses_samples: AtomicBool,
    /// Its samples come with a warning of lost lines.
    pub(crate) has_lost_lines: AtomicBool,
    /// Its samples come with a warning that another replica may have more.
    pub(crate) has_silent_replica: AtomicBool,
    /// Seconds that a request for the samples of a range of an hour or more takes.
    long_samples_delay: AtomicU64,
    /// Requests for the state wait while this is locked.
    gate: Arc<tokio::sync::Mutex<()>>,
    _folder: tempfile::TempDir,
}

impl Node {
    fn call<T: Send + 'static>(&self, response: LogFuture<T>) -> LogFuture<T> {
        if self.is_away.load(Ordering::Relaxed) { self.refusal() } else { response }
    }

    fn refusal<T: Send + 'static>(&self) -> LogFuture<T> {
        Box::pin(std::future::ready(Err(LogError::Unavailable { log: self.log_id(), reason: "it is away".to_owned() })))
    }

    pub(crate) fn set_away(&self, is_away: bool) {
        self.is_away.store(is_away, Ordering::Relaxed);
    }

    pub(crate) async fn push_as(&self, mode: PushMode, lines: &[TestLine]) {
        let metadata: Vec<Vec<_>> =
            lines.iter().map(|line| line.user.iter().map(|user| ("user", *user)).collect()).collect();
        let streams = lines.iter().zip(&metadata).map(|(line, metadata)| {
            (line.stream.as_str(), [PushEntry { timestamp: line.time, line: line.text.as_bytes(), metadata }])
        });
        let body = push::encode_request(streams).unwrap();
        let decoded = push::decode_protobuf(snappy(&body, &BodyLimits::default()).unwrap()).unwrap();
        self.ingester.push_as(mode, &tenant(), decoded, None).await.unwrap();
    }

    pub(crate) async fn push(&self, lines: &[TestLine]) {
        self.push_as(PushMode::Live, lines).await;
    }
}

macro_rules! forward {
    ($($method:ident($request:ty) -> $response:ty;)*) => {
        $(fn $method(&self, request: $request) -> LogFuture<$response> {
            self.call(self.ingester.$method(request))
        })*
    };
}

impl LogReader for Node {
    fn log_id(&self) -> LogId {
        self.ingester.log_id()
    }

    fn state(&self, request: StateRequest) -> LogFuture<LogState> {
        let gate = Arc::clone(&self.gate);
        let ingester = Arc::clone(&self.ingester);
        self.call(Box::pin(async move {
            drop(gate.lock().await);
            ingester.state(request).await
        }))
    }

    fn follow(&self, request: FollowRequest) -> FollowStream {
        self.ingester.follow(request)
    }

    fn samples(&self, request: SamplesRequest) -> LogFuture<SampledSeries> {
        if self.fails_samples.load(Ordering::Relaxed) {
            return self.refusal();
        }
        if self.refuses_samples.load(Ordering::Relaxed) {
            let reason = format!("{QUERY_REFUSED}: malformed bytes");
            return Box::pin(std::future::ready(Err(LogError::Unavailable { log: self.log_id(), reason })));
        }
        let is_long = request.query.aggregation().range >= seconds(3600);
        let delay = if is_long { self.long_samples_delay.load(Ordering::Relaxed) } else { 0 };
        let response = self.call(self.ingester.samples(request));
        let warning = self.has_lost_lines.load(Ordering::Relaxed).then(|| "lines are lost".to_owned());
        let has_silent_replica = self.has_silent_replica.load(Ordering::Relaxed);
        Box::pin(async move {
            if delay > 0 {
                sleep(seconds(delay)).await;
            }
            let mut samples = response.await?;
            samples.warnings.extend(warning);
            if has_silent_replica {
                samples.warnings.push("a replica is silent".to_owned());
                samples.has_outage = true;
            }
            Ok(samples)
        })
    }

    forward! {
        read(ReadRequest) -> ReadChunk;
        select(SelectRequest) -> SelectedLines;
        labels(LabelsRequest) -> Partial<Vec<String>>;
        series(SeriesRequest) -> Partial<Vec<Labels>>;
        stats(SeriesRequest) -> Partial<Stats>;
        volume(VolumeRequest) -> Partial<Vec<StreamVolume>>;
        patterns(PatternsRequest) -> Partial<Vec<Pattern>>;
    }
}

#[derive(Clone, Debug)]
pub(crate) struct TestLine {
    pub(crate) stream: String,
    pub(crate) time: Timestamp,
    pub(crate) text: String,
    /// Structured metadata.
    pub(crate) user: Option<&'static str>,
}

pub(crate) struct World {
    pub(crate) querier: Arc<Querier>,
    members: Arc<TestLogSet>,
    blocks: BlockReader,
    /// The querier reads blocks itself, as in a cluster.
    is_cluster: bool,
    deletes: Arc<Deletes>,
    clock: Arc<dyn Clock>,
    limits: Arc<ChangingLimits>,
    pub(crate) views: Views,
}

fn tenant() -> TenantId {
    TenantId::parse("t").unwrap()
}

fn metric(query: &str) -> MetricExpr {
    let Ok(Expr::Metric(expr)) = tailwater_logql::parse(query) else { panic!("{query}") };
    expr
}

impl World {
    pub(crate) fn new(is_cluster: bool, config: Config) -> Self {
        Self::with_slices(is_cluster, config, SliceSettings::default())
    }

    pub(crate) fn with_slices(is_cluster: bool, config: Config, slices: SliceSettings) -> Self {
        let runtime = tokio::runtime::Handle::current();
        let clock: Arc<dyn Clock> = Arc::new(TestClock(Instant::now(), runtime.clone()));
        let limits = Limits { out_of_order_window: seconds(86_400), ..Limits::default() };
        let limits = Arc::new(ChangingLimits(Mutex::new(Arc::new(limits))));

        let objects = Objects::open("memory:", &Options::default()).unwrap();
        let deletes = Arc::new(Deletes::new(objects.clone(), Arc::clone(&clock), seconds(86_400)));
        let catalog = Arc::new(Catalog::new(objects, Refresh::Exclusive));
        let blocks = BlockReader::with_slices(catalog, Some(Arc::clone(&deletes)), 8 << 20, runtime, slices);
        let members = TestLogSet::new(Some(Arc::new(blocks.clone())));
        *members.coverage.lock() = LogCoverage::Complete;
        members.queries_read_store.store(is_cluster, Ordering::Relaxed);

        let querier = Querier::new(
            config,
            Arc::<TestLogSet>::clone(&members),
            Arc::<ChangingLimits>::clone(&limits),
            Arc::clone(&clock),
        );
        Self {
            querier,
            members,
            blocks,
            is_cluster,
            deletes,
            clock,
            limits,
            views: Views::unrestricted(TenantIds::parse("t").unwrap()),
        }
    }

    /// Returns a cluster with one listed node.
    pub(crate) fn with_node() -> (Self, Arc<Node>) {
        let world = Self::new(true, Config::default());
        let node = world.listed_node();
        (world, node)
    }

    /// Starts a node that keeps next to nothing of the lines that it has flushed.
    fn node(&self) -> Arc<Node> {
        let folder = tempfile::tempdir().unwrap();
        let dir = folder.path().to_owned();
        let wal = WalConfig { dir, sync: SyncPolicy::Os, segment_bytes: 2 << 10, keep_bytes: 0, max_bytes: 0 };
        let config = tailwater_ingester::Config { log_memory_bytes: 8 << 10, wal: Some(wal), ..Default::default() };

        let ingester =
            Ingester::open(config, Arc::<ChangingLimits>::clone(&self.limits), Arc::clone(&self.clock)).unwrap();
        ingester.recover().unwrap();
        ingester.attach(self.blocks.clone());
        ingester.start_flusher(Arc::clone(self.blocks.catalog()), FlusherConfig::default());
        Arc::new(Node {
            ingester,
            is_away: AtomicBool::new(false),
            fails_samples: AtomicBool::new(false),
            refuses_samples: AtomicBool::new(false),
            has_lost_lines: AtomicBool::new(false),
            has_silent_replica: AtomicBool::new(false),
            long_samples_delay: AtomicU64::new(0),
            gate: Arc::default(),
            _folder: folder,
        })
    }

    pub(crate) fn listed_node(&self) -> Arc<Node> {
        let node = self.node();
        self.list(&node);
        node
    }

    fn list(&self, node: &Arc<Node>) {
        let reader: Arc<dyn LogReader> = Arc::<Node>::clone(node);
        self.members.logs.send_modify(|logs| *logs = logs.iter().cloned().chain([reader]).collect());
    }

    fn unlist(&self, node: &Node) {
        self.members
            .logs
            .send_modify(|logs| *logs = logs.iter().filter(|log| log.log_id() != node.log_id()).cloned().collect());
    }

    pub(crate) async fn flush(&self, node: &Node) {
        node.ingester.flush().await.unwrap();
        self.querier.flushed_positions().expire(&tenant());
    }

    async fn delete(&self, query: &str, start: Timestamp, end: Timestamp) -> String {
        self.deletes.add(&tenant(), NewRequest { start, end, query: query.to_owned() }).await.unwrap()
    }

    pub(crate) fn change_limits(&self, change: impl FnOnce(&mut Limits)) {
        change(Arc::make_mut(&mut self.limits.0.lock()));
    }

    /// Returns a line of the stream `{app="a"}` with a timestamp some seconds from now.
    pub(crate) fn line(&self, seconds: i64, text: &str) -> TestLine {
        let time = Timestamp(self.clock.now().nanos() + seconds * SECOND);
        TestLine { stream: r#"{app="a"}"#.to_owned(), time, text: text.to_owned(), user: None }
    }

    fn request(&self, queries: &[impl AsRef<str>], step: u64) -> StandingRequest {
        let queries = queries.iter().map(|query| StandingQuery {
            expr: metric(query.as_ref()),
            is_early: false,
            keeps_lines: true,
        });
        StandingRequest {
            views: self.views.clone(),
            queries: queries.collect(),
            step: seconds(step),
            offset: Duration::ZERO,
        }
    }

    /// Starts a set with a step of ten seconds.
    fn stand(&self, queries: &[&str]) -> StandingSet {
        self.querier.stand(self.request(queries, 10))
    }

    pub(crate) async fn instant(&self, query: &str, time: Timestamp) -> Result<Evaluated, Error> {
        let max_series = self.limits.limits(&tenant()).max_query_series;
        let request = MetricRequest {
            views: self.views.clone(),
            expr: metric(query),
            steps: Steps::instant(time),
            max_series,
            asked_at: None,
        };
        let answer = self.querier.evaluate(&request).await?;
        assert_eq!(answer.warnings, [""; 0]);
        Ok(answer.value)
    }

    fn metrics(&self) -> &StandingMetrics {
        &self.querier.standing().metrics
    }
}

async fn next_turn(set: &mut StandingSet) -> Turn {
    match tokio::time::timeout(seconds(3600), set.next()).await {
        Ok(Some(StandingEvent::Turn(turn))) => turn,
        other => panic!("{other:?}"),
    }
}

/// Returns the result of the first query at the next turn.
async fn next_result(set: &mut StandingSet) -> TurnResult {
    next_turn(set).await.results.swap_remove(0)
}

/// Returns the only value of the first query at the next turn, which must be complete.
async fn next_count(set: &mut StandingSet) -> f64 {
    let result = next_result(set).await;
    assert_eq!(result.warnings, [""; 0]);
    count(&result.value.unwrap())
}

fn values(value: &Evaluated) -> Vec<(String, f64)> {
    match value {
        Evaluated::Scalar(value) => vec![("scalar".to_owned(), *value)],
        Evaluated::Series(series) => series.iter().map(|one| (one.labels.to_string(), one.get(0).unwrap())).collect(),
    }
}

/// Returns the only value, or 0 if there is none.
pub(crate) fn count(value: &Evaluated) -> f64 {
    match values(value).as_slice() {
        [] => 0.0,
        [(_, value)] => *value,
        several => panic!("{several:?}"),
    }
}
