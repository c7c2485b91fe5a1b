//! Calls between nodes over in-memory connections.

mod calls;
mod codec;
mod follows;
mod golden;
mod heartbeats;
mod replication;
mod sim;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};

use futures_util::StreamExt as _;
use tailwater_logql::LogQuery;
use tailwater_logql::metric::{Column, SampleKey, SampleQuery, Steps, leaves};
use tailwater_logql::patterns::Pattern;
use tailwater_model::{Category, LabelPair, LabelSet, Labels, LogId, Seq, SeqRange, TenantId, Timestamp};
use tailwater_wire::log::*;
use tailwater_wire::peer::{ForwardedPush, PeerService, PushResponse, ReplicaSink, ReplicatedRecord, ReplicationStart};
use tailwater_wire::testing;
use tokio::sync::{broadcast, mpsc};
use tokio_stream::wrappers::ReceiverStream;

use super::*;

pub(super) const LOG: LogId = LogId::from_u128(7);

pub(super) fn query(text: &str) -> Arc<LogQuery> {
    Arc::new(LogQuery::parse(text).unwrap())
}

pub(super) fn sample_query(text: &str) -> Arc<SampleQuery> {
    let Ok(tailwater_logql::ast::Expr::Metric(expr)) = tailwater_logql::parse(text) else { panic!("{text}") };
    let leaf = &leaves(&expr)[0];
    Arc::new(SampleQuery::compile(leaf.aggregation, leaf.pushed.as_ref()).unwrap())
}

pub(super) fn tenant() -> TenantId {
    TenantId::parse("one").unwrap()
}

pub(super) fn labels(pairs: &[(&str, &str)]) -> Labels {
    Labels::from_pairs_keeping_empty(pairs.iter().map(|(n, v)| ((*n).into(), (*v).into())).collect())
}

pub(super) fn label_set(pairs: &[(&str, &str)]) -> LabelSet {
    let pair = |(n, v): &(&str, &str)| LabelPair { name: (*n).into(), value: (*v).into(), category: Category::Parsed };
    LabelSet::from_pairs(pairs.iter().map(pair).collect())
}

/// Returns a batch of lines with equal label sets that are not shared.
pub(super) fn batch(through: Seq, texts: &[&str]) -> MatchedBatch {
    let mut lines = Vec::new();
    let mut text = String::new();
    for (line, index) in texts.iter().zip(0..) {
        lines.push(MatchedLine {
            timestamp: Timestamp(1_700_000_000_000_000_000 + i64::from(index)),
            accepted_at: Timestamp(1_700_000_000_000_000_100),
            seq: through,
            index,
            offset: text.len() as u32,
            len: line.len() as u32,
            labels: label_set(&[("app", "x"), ("k", "")]),
            stream_hash: 42,
        });
        text.push_str(line);
    }
    MatchedBatch { through, watermark: Timestamp(9), text: text.into(), lines }
}

/// Counts how many of its instances were dropped.
pub(super) struct DropCounter(Arc<AtomicUsize>);

impl Drop for DropCounter {
    fn drop(&mut self) {
        self.0.fetch_add(1, Relaxed);
    }
}

/// Log whose responses depend on the requests.
pub(super) struct TestLog {
    pub(super) events: broadcast::Sender<FollowEvent>,
    /// Number of started follows and hanging calls.
    pub(super) started: Arc<AtomicUsize>,
    pub(super) dropped: Arc<AtomicUsize>,
    /// Lets `select` hang.
    pub(super) hangs: AtomicBool,
}

impl TestLog {
    fn new() -> Arc<Self> {
        let events = broadcast::channel(1024).0;
        let (started, dropped, hangs) = (Arc::default(), Arc::default(), AtomicBool::default());
        Arc::new(Self { events, started, dropped, hangs })
    }
}

fn ready<T: Send + 'static>(value: T) -> LogFuture<T> {
    Box::pin(async move { Ok(value) })
}

impl testing::FakeLog for TestLog {
    fn log_id(&self) -> LogId {
        LOG
    }

    fn state(&self, request: StateRequest) -> LogFuture<LogState> {
        let aged_through = Seq::new(request.age.map_or(9, |age| age.as_millis() as u64));
        let (head, flushed_through) = (Seq::new(9), Seq::new(4));
        ready(LogState {
            head,
            complete_through: head,
            aged_through,
            flushed_through,
            stored_through: flushed_through,
            is_unconfirmed: false,
            watermark: Timestamp(-3),
        })
    }

    fn follow(&self, request: FollowRequest) -> FollowStream {
        self.started.fetch_add(1, Relaxed);
        let guard = DropCounter(Arc::clone(&self.dropped));
        let first = FollowEvent::Idle { through: request.after, watermark: Timestamp(1), lag: Duration::ZERO };
        let events = futures_util::stream::unfold((self.events.subscribe(), guard), |(mut events, guard)| async move {
            events.recv().await.ok().map(|event| (event, (events, guard)))
        });
        Box::pin(futures_util::stream::iter([first]).chain(events))
    }

    fn read(&self, request: ReadRequest) -> LogFuture<ReadChunk> {
        if request.range.after == Seq::new(1) {
            return Box::pin(async { Err(LogError::Trimmed { log: LOG, through: Seq::new(5) }) });
        }
        let gap = Some(Gap { range: SeqRange::new(request.range.after, Seq::new(3)), lines: 2 });
        let mut batch = batch(request.range.through, &["a", "", "ccc"]);
        if request.max_bytes == 0 {
            batch.lines.clear();
        }
        ready(ReadChunk {
            through: request.range.through,
            gap,
            batch,
            backfill: tailwater_wire::log::SkippedBackfill::default(),
        })
    }

    fn select(&self, request: SelectRequest) -> LogFuture<SelectedLines> {
        if self.hangs.load(Relaxed) {
            self.started.fetch_add(1, Relaxed);
            let guard = DropCounter(Arc::clone(&self.dropped));
            return Box::pin(async move {
                let _guard = guard;
                std::future::pending().await
            });
        }
        let shared = label_set(&[("part", &format!("{:?}", request.scope))]);
        let line = |n: usize| {
            let text =
                if n.is_multiple_of(2) { vec![b'x'; 2000] } else { request.query.canonical().as_bytes().to_vec() };
            let line = MatchedLine {
                timestamp: Timestamp(request.start.0 + n as i64),
                accepted_at: request.end,
                seq: request.as_of,
                index: n as u32,
                offset: 0,
                len: text.len() as u32,
                labels: if n.is_multiple_of(3) { label_set(&[("n", &n.to_string())]) } else { shared.clone() },
                stream_hash: u64::from(request.detect_level),
            };
            (line, text.into())
        };
        let scanned =
            ScanStats { lines: 5, blocks: BlockScanStats { pages: 3, ..Default::default() }, ..Default::default() };
        ready(SelectedLines {
            lines: (0..request.limit).map(line).collect(),
            warnings: vec!["one".into()],
            has_outage: false,
            scanned,
        })
    }

    fn samples(&self, request: SamplesRequest) -> LogFuture<SampledSeries> {
        let max_bytes = request.max_bytes;
        if max_bytes == 1 {
            return Box::pin(async move { Err(LogError::TooLarge { limit: max_bytes }) });
        }
        let column = |n: i64| {
            let mut column = request.query.column();
            for i in 0..i64::from(request.grid.steps().count) {
                let key = SampleKey { timestamp: i, ..SampleKey::default() };
                column.add(i as u64, (n * i) as f64, key, &mut { usize::MAX }).unwrap();
            }
            (labels(&[("n", &n.to_string()), ("empty", "")]), column)
        };
        let series: Vec<(Labels, Column)> = (0..300).map(column).collect();
        let late = LateLines { lines: 3, oldest: request.settled.unwrap_or(Timestamp::MAX) };
        let gap = Some(Gap { range: SeqRange::new(request.range.after, Seq::new(2)), lines: 1 });
        let (through, watermark) = (request.range.through, request.from);
        ready(SampledSeries { series, through, watermark, gap, late, ..SampledSeries::default() })
    }

    fn labels(&self, request: LabelsRequest) -> LogFuture<Partial<Vec<String>>> {
        let mut names: Vec<_> = (0..3000).map(|n| n.to_string()).collect();
        names.extend(request.name);
        names.extend(request.matchers.iter().flat_map(|matchers| matchers.iter().map(ToString::to_string)));
        ready(Partial { value: names, warnings: vec!["a block is damaged".into()] })
    }
}

pub(super) struct TestPeerService {
    pub(super) log: Arc<TestLog>,
    pub(super) replica: Arc<TestReplica>,
}

#[derive(Default)]
pub(super) struct TestReplica {
    pub(super) records: parking_lot::Mutex<Vec<ReplicatedRecord>>,
    pub(super) in_blocks: AtomicUsize,
}

impl ReplicaSink for TestReplica {
    fn head(&self) -> Seq {
        self.records.lock().last().map_or(Seq::new(3), ReplicatedRecord::last)
    }

    fn append(&self, records: Vec<ReplicatedRecord>) -> LogFuture<Seq> {
        let mut all = self.records.lock();
        if records.first().is_some_and(|first| first.last() == Seq::new(666)) {
            return Box::pin(async { Err(LogError::Unavailable { log: LOG, reason: "the disk is full".into() }) });
        }
        all.extend(records);
        let last = all.last().map_or(Seq::BEGINNING, ReplicatedRecord::last);
        ready(last)
    }

    fn mark_flushed(&self, through: Seq) {
        self.in_blocks.store(through.get() as usize, Relaxed);
    }
}

impl PeerService for TestPeerService {
    fn log(&self, log: LogId) -> Option<Arc<dyn LogReader>> {
        (log == LOG).then(|| Arc::clone(&self.log) as Arc<dyn LogReader>)
    }

    fn name(&self) -> String {
        "a".into()
    }

    fn logs(&self) -> Vec<LogId> {
        vec![LOG, LogId::from_u128(8)]
    }

    fn push(&self, push: ForwardedPush) -> LogFuture<PushResponse> {
        ready(PushResponse {
            status: 429,
            refused_lines: 0,
            backfill_lines: 0,
            deleted_lines: 0,
            refused: Vec::new(),
            message: format!("{} {}", push.tenant, push.body.len()),
        })
    }

    fn replicate(&self, begin: ReplicationStart) -> LogFuture<Arc<dyn ReplicaSink>> {
        if begin.owner == "nobody" {
            let reason = "it keeps no copies".into();
            return Box::pin(async { Err(LogError::Unavailable { log: LOG, reason }) });
        }
        ready(Arc::clone(&self.replica) as Arc<dyn ReplicaSink>)
    }
}

/// Sends the other end of each connection to a server.
struct InMemoryConnector(mpsc::Sender<io::Result<Io>>);

impl Connect for InMemoryConnector {
    fn connect(&self, _: SocketAddr) -> Pin<Box<dyn Future<Output = io::Result<Io>> + Send>> {
        let to = self.0.clone();
        Box::pin(async move {
            let (local, remote) = tokio::io::duplex(1 << 20);
            to.send(Ok(Box::new(remote))).await.map_err(|_| io::ErrorKind::ConnectionRefused)?;
            Ok(Box::new(local) as Io)
        })
    }
}

/// A server and a peer that calls it.
pub(super) struct TestServer {
    pub(super) log: Arc<TestLog>,
    pub(super) replica: Arc<TestReplica>,
    pub(super) peer: Arc<Peer>,
    pub(super) metrics: RpcMetrics,
    pub(super) serve_metrics: ServeMetrics,
    pub(super) server: tokio::task::JoinHandle<()>,
    pub(super) stop: Option<tokio::sync::oneshot::Sender<()>>,
}

pub(super) fn address() -> SocketAddr {
    SocketAddr::from(([127, 0, 0, 1], 9))
}

pub(super) fn peer_service() -> Arc<TestPeerService> {
    Arc::new(TestPeerService { log: TestLog::new(), replica: Arc::default() })
}

pub(super) fn test_server_of(theirs: &str, ours: &str) -> TestServer {
    let peer_service = peer_service();
    let (to, incoming) = mpsc::channel(4);
    let (stop, stopped) = tokio::sync::oneshot::channel();
    let serve_metrics = ServeMetrics::default();
    let server = serve(
        ReceiverStream::new(incoming),
        Arc::clone(&peer_service) as _,
        theirs.into(),
        crate::rpc::Routes::default(),
        serve_metrics.clone(),
        async move {
            let _ = stopped.await;
        },
    );
    let metrics = RpcMetrics::default();
    let peers = Peers::new(Arc::new(InMemoryConnector(to)), ours.into(), metrics.clone());
    let peer = peers.peer(address());
    let (log, replica) = (Arc::clone(&peer_service.log), Arc::clone(&peer_service.replica));
    TestServer { log, replica, peer, metrics, serve_metrics, server: tokio::spawn(server), stop: Some(stop) }
}

pub(super) fn test_server() -> TestServer {
    test_server_of("c", "c")
}

impl TestServer {
    pub(super) fn remote(&self) -> Arc<dyn LogReader> {
        self.peer.reader(LOG, "a")
    }
}

/// Fails the test if the future takes too long.
pub(super) async fn with_timeout<T>(future: impl Future<Output = T>) -> T {
    tokio::time::timeout(Duration::from_secs(30), future).await.expect("it takes too long")
}

pub(super) async fn wait_until(mut holds: impl FnMut() -> bool) {
    with_timeout(async {
        while !holds() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    })
    .await;
}

pub(super) fn steps(count: u32) -> Steps {
    Steps { start: Timestamp(100), step: 10, count }
}
