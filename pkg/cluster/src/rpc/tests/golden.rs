//! Compatibility of the protocol with the release 6cd5e8d, byte by byte. During a rolling upgrade,
//! members of both versions form one cluster. `fixtures/6cd5e8d` holds the messages of that
//! release.
//!
//! Calls pass a [`Tap`] between a real client and a real server. The tests compare the transferred
//! bytes with those of the release, and the values on both ends with each other. So this version
//! writes what the release reads, and reads what it writes.
//!
//! `TAILWATER_WRITE_GOLDEN=1` writes the files instead, for another release in another folder.
//! Files of published releases never change.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::path::Path;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use futures_util::stream;
use http::HeaderMap;
use hyper::body::{Body, Frame, Incoming, SizeHint};
use hyper_util::rt::{TokioExecutor, TokioIo};
use parking_lot::Mutex;
use prost::Message as _;
use tailwater_logql::matchers::Matchers;
use tailwater_logql::metric::Grid;
use tailwater_visibility::View;

use super::*;

/// Size above which messages are recorded as length and checksum.
const SHOWN_BYTES: usize = 4096;

/// Compares a text with the file of the release, line by line.
fn assert_golden(file: &str, text: &str) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("fixtures/6cd5e8d").join(file);
    if std::env::var_os("TAILWATER_WRITE_GOLDEN").is_some() {
        return std::fs::write(path, text).unwrap();
    }
    let golden = std::fs::read_to_string(path).unwrap();
    for (number, (golden, now)) in golden.lines().zip(text.lines()).enumerate() {
        assert_eq!(golden, now, "{file}:{}: the release (left) and this version (right) differ", number + 1);
    }
    assert_eq!(golden.lines().count(), text.lines().count(), "{file}: lines");
}

fn hex(bytes: &[u8]) -> String {
    let hex = |bytes: &[u8]| bytes.iter().map(|byte| format!("{byte:02x}")).collect::<String>();
    if bytes.len() <= SHOWN_BYTES {
        return hex(bytes);
    }
    let checksum = ring::digest::digest(&ring::digest::SHA256, bytes);
    format!("{} bytes, SHA-256 {}", bytes.len(), hex(checksum.as_ref()))
}

/// A recorded call.
#[derive(Default)]
struct Call {
    head: String,
    /// Request and response messages, each with its gRPC prefix.
    sent: Vec<u8>,
    received: Vec<u8>,
    /// Status of a failed call.
    failure: String,
}

impl Call {
    fn record_status(&mut self, headers: &HeaderMap) {
        let text = |name| headers.get(name).and_then(|value: &http::HeaderValue| value.to_str().ok());
        if let Some(code) = text("grpc-status").filter(|code| *code != "0") {
            let (message, details) = (text("grpc-message"), text("grpc-status-details-bin"));
            self.failure = format!("! {code} {:?} {}\n", message.unwrap_or_default(), details.unwrap_or_default());
        }
    }

    fn write(&self, out: &mut String) {
        writeln!(out, "{}", self.head).unwrap();
        for (direction, mut bytes) in [('>', &self.sent[..]), ('<', &self.received)] {
            while let Some((prefix, rest)) = bytes.split_first_chunk::<5>() {
                let [0, length @ ..] = *prefix else { panic!("a compressed message") };
                let (message, rest) = rest.split_at(u32::from_be_bytes(length) as usize);
                writeln!(out, "{direction} {}", hex(message)).unwrap();
                bytes = rest;
            }
        }
        out.push_str(&self.failure);
    }
}

/// Proxy between a client and a server that records the calls.
#[derive(Clone)]
struct Tap {
    calls: Arc<Mutex<Vec<Call>>>,
    server: mpsc::Sender<io::Result<Io>>,
}

/// Body that passes the tap.
struct TappedBody {
    body: Incoming,
    calls: Arc<Mutex<Vec<Call>>>,
    call: usize,
    is_request: bool,
}

impl Body for TappedBody {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<hyper::Result<Frame<Bytes>>>> {
        let frame = ready!(Pin::new(&mut self.body).poll_frame(cx));
        if let Some(Ok(frame)) = &frame {
            let call = &mut self.calls.lock()[self.call];
            let messages = if self.is_request { &mut call.sent } else { &mut call.received };
            frame.data_ref().into_iter().for_each(|data| messages.extend_from_slice(data));
            frame.trailers_ref().into_iter().for_each(|trailers| call.record_status(trailers));
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

impl Connect for Tap {
    fn connect(&self, _: SocketAddr) -> Pin<Box<dyn Future<Output = io::Result<Io>> + Send>> {
        let tap = self.clone();
        Box::pin(async move {
            let (client, from_client) = tokio::io::duplex(1 << 20);
            let (to_server, server) = tokio::io::duplex(1 << 20);
            tap.server.send(Ok(Box::new(server))).await.map_err(|_| io::ErrorKind::ConnectionRefused)?;
            let builder = hyper::client::conn::http2::Builder::new(TokioExecutor::new());
            let (sender, connection) = builder.handshake(TokioIo::new(to_server)).await.map_err(io::Error::other)?;
            tokio::spawn(connection);
            let service = hyper::service::service_fn(move |request| tap.clone().pass(request, sender.clone()));
            let builder = hyper::server::conn::http2::Builder::new(TokioExecutor::new());
            tokio::spawn(builder.serve_connection(TokioIo::new(from_client), service));
            Ok(Box::new(client) as Io)
        })
    }
}

impl Tap {
    async fn pass(
        self,
        mut request: http::Request<Incoming>,
        mut server: hyper::client::conn::http2::SendRequest<TappedBody>,
    ) -> hyper::Result<http::Response<TappedBody>> {
        let mut head = request.uri().path().to_owned();
        // The first release sends no version, and ignores it.
        assert_eq!(request.headers()["tailwater-protocol"], "1");
        // It also ignores the offer of shared heartbeats, and makes none.
        request.headers_mut().remove(crate::rpc::heartbeats::FOLLOW_HEADER);
        // The same holds for the version of the level rule.
        assert!(request.headers_mut().remove(crate::rpc::levels::LEVEL_RULE_HEADER).is_some());
        let is_recorded = |name: &str| name.starts_with("tailwater-") && name != "tailwater-protocol";
        for (name, value) in request.headers().iter().filter(|(name, _)| is_recorded(name.as_str())) {
            write!(head, " {name}={}", value.to_str().unwrap()).unwrap();
        }
        let call = {
            let mut calls = self.calls.lock();
            calls.push(Call { head, ..Call::default() });
            calls.len() - 1
        };
        let tapped = |is_request| {
            let calls = Arc::clone(&self.calls);
            move |body| TappedBody { body, calls, call, is_request }
        };
        let response = server.send_request(request.map(tapped(true))).await?;
        self.calls.lock()[call].record_status(response.headers());
        Ok(response.map(tapped(false)))
    }

    /// Returns the last request without its gRPC prefix.
    fn last_request(&self) -> Vec<u8> {
        self.calls.lock().last().unwrap().sent[5..].to_vec()
    }
}

/// Log with one fixed response per method. It records the requests.
#[derive(Default)]
struct FixedLog {
    last_request: Mutex<Vec<u8>>,
    last_push: Mutex<Option<ForwardedPush>>,
    started: Mutex<Option<ReplicationStart>>,
    replica: Arc<TestReplica>,
    /// Lets all calls fail.
    fails: AtomicBool,
}

impl FixedLog {
    fn respond<T: Send + 'static>(&self, request: &impl prost::Message, response: T) -> LogFuture<T> {
        *self.last_request.lock() = request.encode_to_vec();
        let fails = self.fails.load(Relaxed);
        Box::pin(async move {
            if fails { Err(LogError::Trimmed { log: LOG, through: Seq::new(77) }) } else { Ok(response) }
        })
    }
}

fn line(number: u32, labels: LabelSet, len: u32) -> MatchedLine {
    MatchedLine {
        timestamp: Timestamp(1_700_000_000_000_000_000 - i64::from(number)),
        accepted_at: Timestamp(1_700_000_001_000_000_000 + i64::from(number)),
        seq: Seq::new(300 + u64::from(number / 2)),
        index: number % 2,
        offset: 5 * number,
        len,
        labels,
        stream_hash: 0x0102_0304_0506_0708 + u64::from(number / 3),
    }
}

fn shared_labels() -> LabelSet {
    let pair = |name: &str, value: &str, category| LabelPair { name: name.into(), value: value.into(), category };
    LabelSet::from_pairs(vec![
        pair("app", "shop", Category::Stream),
        pair("level", "warn", Category::Parsed),
        pair("trace", "ü", Category::Metadata),
    ])
}

/// Returns lines with more label sets than the test dictionary holds, so that it is cleared once.
fn matched() -> MatchedBatch {
    let labels = |number: u32| {
        if number.is_multiple_of(3) { shared_labels() } else { label_set(&[("n", &number.to_string())]) }
    };
    let lines: Vec<_> = (0..30).map(|number| line(number, labels(number), 4)).collect();
    MatchedBatch {
        through: Seq::new(320),
        watermark: Timestamp(1_700_000_002_000_000_000),
        text: vec![b'x'; 150].into(),
        lines,
    }
}

fn gap() -> Gap {
    Gap { range: SeqRange::new(Seq::new(5), Seq::new(6)), lines: 700 }
}

fn scanned() -> ScanStats {
    let blocks = BlockScanStats {
        blocks: 5,
        pages: 6,
        pruned_by_streams: 7,
        pruned_by_fields: 8,
        pruned_by_grams: 9,
        fetched_bytes: 10,
        fetch_nanos: 11,
        cache_hits: 12,
        compressed_bytes: 13,
        decompressed_bytes: 14,
        lines: 15,
        ..BlockScanStats::default()
    };
    ScanStats { lines: 1, bytes: 2, column_lines: 0, matched: 3, batches: 4, blocks }
}

fn events() -> Vec<FollowEvent> {
    let large = MatchedBatch { text: vec![b'y'; 3 << 20].into(), ..matched() };
    vec![
        FollowEvent::Idle { through: Seq::new(299), watermark: Timestamp(-1), lag: Duration::ZERO },
        FollowEvent::Lines(Arc::new(matched())),
        FollowEvent::Gap(gap()),
        FollowEvent::Lines(Arc::new(matched())),
        FollowEvent::Unavailable { reason: "it restarts".into() },
        FollowEvent::Lines(Arc::new(large)),
    ]
}

fn chunk() -> ReadChunk {
    ReadChunk {
        through: Seq::new(321),
        gap: Some(gap()),
        batch: matched(),
        backfill: tailwater_wire::log::SkippedBackfill::default(),
    }
}

fn selected() -> SelectedLines {
    let text = |number: u32| Bytes::from(vec![b'z'; 3 + number as usize]);
    let lines = (0..5).map(|number| (line(number, shared_labels(), 3 + number), text(number))).collect();
    SelectedLines { lines, warnings: vec!["a block is damaged".to_owned()], has_outage: false, scanned: scanned() }
}

/// Aggregations that produce every type of column.
const AGGREGATIONS: [&str; 15] = [
    r#"rate({app="shop"}[1m])"#,
    r#"count_over_time({app="shop"} |= "x" [90s] offset 5m)"#,
    r#"bytes_rate({app="shop"}[1m])"#,
    r#"bytes_over_time({app="shop"}[1m] offset -5m)"#,
    r#"absent_over_time({app="shop"}[1m])"#,
    r#"rate_counter({app="shop"} | unwrap v [1m])"#,
    r#"avg_over_time({app="shop"} | unwrap duration(v) [1m]) by (pod, env)"#,
    r#"sum_over_time({app="shop"} | unwrap bytes(v) | v > 5 [1m])"#,
    r#"min_over_time({app="shop"} | unwrap duration_seconds(v) | __error__="" [1m]) without (pod)"#,
    r#"max_over_time({app="shop"} | unwrap v [1m])"#,
    r#"stdvar_over_time({app="shop"} | unwrap v [1m])"#,
    r#"stddev_over_time({app="shop"} | unwrap v [1m])"#,
    r#"quantile_over_time(0.95, {app="shop"} | unwrap v [1m])"#,
    r#"first_over_time({app="shop"} | unwrap v [1m])"#,
    r#"last_over_time({app="shop"} | unwrap v [1m])"#,
];

fn sampled() -> SampledSeries {
    let series = AGGREGATIONS.iter().map(|aggregation| {
        let mut column = sample_query(aggregation).column();
        for (pane, value) in [(7, 0.5), (7, f64::INFINITY), (9, -2.0), (9, 3.25)] {
            let key = SampleKey { timestamp: 1_700_000_000 - pane as i64, stream_hash: 9, seq: pane, index: 3 };
            column.add(pane, value, key, &mut { 1 << 20 }).unwrap();
        }
        (labels(&[("app", "shop"), ("empty", "")]), column)
    });
    SampledSeries {
        tally: Default::default(),
        series: series.collect(),
        through: Seq::new(322),
        watermark: Timestamp(1_700_000_003_000_000_000),
        gap: Some(gap()),
        late: LateLines { lines: 4, oldest: Timestamp(1_699_999_999_000_000_000) },
        warnings: vec!["a block is gone".to_owned()],
        has_outage: false,
        scanned: scanned(),
    }
}

fn partial<T>(value: T) -> Partial<T> {
    Partial { value, warnings: vec!["a block is damaged".to_owned(), "ä".to_owned()] }
}

fn names() -> Partial<Vec<String>> {
    partial(vec!["app".to_owned(), "ünit".to_owned()])
}

fn streams() -> Partial<Vec<Labels>> {
    partial(vec![labels(&[("app", "shop"), ("empty", "")]), labels(&[])])
}

fn stats() -> Partial<Stats> {
    partial(Stats { streams: 1, chunks: 2, bytes: 300, entries: 4 })
}

fn volumes() -> Partial<Vec<StreamVolume>> {
    let bytes = vec![(Timestamp(1_700_000_000_000_000_000), 5), (Timestamp(-8), u64::MAX)];
    partial(vec![StreamVolume { labels: labels(&[("app", "shop")]), bytes }])
}

fn patterns() -> Partial<Vec<Pattern>> {
    let samples = vec![(1_700_000_000_000_000_000, 6), (-9, 7)];
    partial(vec![Pattern { text: "<_> paid <_>".to_owned(), level: "info".to_owned(), samples }])
}

fn log_state() -> LogState {
    LogState {
        head: Seq::new(322),
        complete_through: Seq::new(321),
        aged_through: Seq::new(320),
        flushed_through: Seq::new(319),
        stored_through: Seq::new(319),
        is_unconfirmed: false,
        watermark: Timestamp(1_700_000_004_000_000_000),
    }
}

impl testing::FakeLog for FixedLog {
    fn log_id(&self) -> LogId {
        LOG
    }

    fn state(&self, request: StateRequest) -> LogFuture<LogState> {
        self.respond(&requests::encode_state(LOG, request), log_state())
    }

    fn follow(&self, request: FollowRequest) -> FollowStream {
        *self.last_request.lock() = requests::encode_follow(LOG, &request).encode_to_vec();
        Box::pin(stream::iter(events()).chain(stream::pending()))
    }

    fn read(&self, request: ReadRequest) -> LogFuture<ReadChunk> {
        self.respond(&requests::encode_read(LOG, &request), chunk())
    }

    fn select(&self, request: SelectRequest) -> LogFuture<SelectedLines> {
        self.respond(&requests::encode_select(LOG, &request), selected())
    }

    fn samples(&self, request: SamplesRequest) -> LogFuture<SampledSeries> {
        self.respond(&requests::encode_samples(LOG, &request), sampled())
    }

    fn labels(&self, request: LabelsRequest) -> LogFuture<Partial<Vec<String>>> {
        self.respond(&requests::encode_labels(LOG, &request), names())
    }

    fn series(&self, request: SeriesRequest) -> LogFuture<Partial<Vec<Labels>>> {
        self.respond(&requests::encode_series(LOG, &request), streams())
    }

    fn stats(&self, request: SeriesRequest) -> LogFuture<Partial<Stats>> {
        self.respond(&requests::encode_series(LOG, &request), stats())
    }

    fn volume(&self, request: VolumeRequest) -> LogFuture<Partial<Vec<StreamVolume>>> {
        self.respond(&requests::encode_volume(LOG, &request), volumes())
    }

    fn patterns(&self, request: PatternsRequest) -> LogFuture<Partial<Vec<Pattern>>> {
        self.respond(&requests::encode_patterns(LOG, &request), patterns())
    }
}

struct FixedPeer(Arc<FixedLog>);

impl PeerService for FixedPeer {
    fn log(&self, log: LogId) -> Option<Arc<dyn LogReader>> {
        (log == LOG).then(|| Arc::clone(&self.0) as Arc<dyn LogReader>)
    }

    fn name(&self) -> String {
        "ingester-0".to_owned()
    }

    fn logs(&self) -> Vec<LogId> {
        vec![LOG, LogId::from_u128(8 << 64)]
    }

    fn push(&self, push: ForwardedPush) -> LogFuture<PushResponse> {
        *self.0.last_push.lock() = Some(push);
        Box::pin(async {
            Ok(PushResponse {
                status: 429,
                refused_lines: 0,
                backfill_lines: 0,
                deleted_lines: 0,
                refused: Vec::new(),
                message: "slower".to_owned(),
            })
        })
    }

    fn replicate(&self, begin: ReplicationStart) -> LogFuture<Arc<dyn ReplicaSink>> {
        *self.0.started.lock() = Some(begin);
        let replica = Arc::clone(&self.0.replica) as Arc<dyn ReplicaSink>;
        Box::pin(async { Ok(replica) })
    }
}

/// Returns a client and a server with a tap between them.
fn tapped() -> (Arc<Peer>, Arc<FixedLog>, Tap) {
    let (server, incoming) = mpsc::channel(4);
    let tap = Tap { calls: Arc::default(), server };
    let fixed = Arc::new(FixedLog::default());
    let peer_service = Arc::new(FixedPeer(Arc::clone(&fixed)));
    let incoming = ReceiverStream::new(incoming);
    tokio::spawn(serve(
        incoming,
        peer_service,
        "shop-logs".into(),
        crate::rpc::Routes::default(),
        ServeMetrics::default(),
        std::future::pending(),
    ));
    let peers = Peers::new(Arc::new(tap.clone()), "shop-logs".into(), RpcMetrics::default());
    (peers.peer(address()), fixed, tap)
}

fn debug_text(value: &impl std::fmt::Debug) -> String {
    format!("{value:?}")
}

fn matchers(text: &str) -> Arc<Matchers> {
    Arc::new(Matchers::new(&tailwater_logql::parse_match(text).unwrap()).unwrap())
}

#[tokio::test]
async fn calls_match_the_release() {
    let (peer, fixed, tap) = tapped();
    let reader = peer.reader(LOG, "ingester-0");
    /// Asserts that request and response arrive unchanged.
    macro_rules! assert_response {
        ($method:ident, $request:expr, $response:expr) => {
            assert_eq!(debug_text(&with_timeout(reader.$method($request)).await.unwrap()), debug_text(&$response));
            assert_eq!(*fixed.last_request.lock(), tap.last_request(), "{}", stringify!($method));
        };
    }
    let (start, end) = (Timestamp(1_700_000_000_000_000_000), Timestamp(1_700_000_600_000_000_000));
    let (query, tenant) = (query(r#"{app="shop"} |= "paid""#), tenant());

    assert_response!(state, StateRequest { age: None }, log_state());
    assert_response!(state, StateRequest { age: Some(Duration::from_nanos(1_500_000_001)) }, log_state());
    with_timeout(peer.owner_reader(LOG, "ingester-0").state(StateRequest { age: None })).await.unwrap();

    let follow = FollowRequest {
        view: View::unrestricted(tenant.clone()),
        query: Arc::clone(&query),
        detect_level: true,
        after: Seq::new(298),
        purpose: FollowPurpose::Tail,
        pace: FollowPace::Steady,
    };
    let events_received: Vec<_> = with_timeout(reader.follow(follow).take(events().len()).collect()).await;
    assert_eq!(debug_text(&events_received), debug_text(&events()));
    assert_eq!(*fixed.last_request.lock(), tap.last_request());

    let read = ReadRequest {
        view: View::unrestricted(tenant.clone()),
        query: Arc::clone(&query),
        detect_level: false,
        range: SeqRange::new(Seq::new(1), Seq::new(2)),
        max_bytes: 3,
    };
    assert_response!(read, read, chunk());

    let select = SelectRequest {
        view: View::unrestricted(tenant.clone()),
        scope: ReadScope::All,
        query,
        detect_level: true,
        as_of: Seq::new(4),
        start,
        end,
        direction: Direction::Backward,
        limit: 100,
        max_bytes: requests::DEFAULT_SELECT_BYTES,
    };
    assert_response!(select, select.clone(), selected());
    let forward =
        SelectRequest { scope: ReadScope::LogOnly { after: Seq::BEGINNING }, direction: Direction::Forward, ..select };
    assert_response!(select, forward, selected());

    let samples = SamplesRequest {
        view: View::unrestricted(tenant.clone()),
        scope: ReadScope::LogOnly { after: Seq::new(5) },
        query: sample_query(AGGREGATIONS[6]),
        detect_level: true,
        range: SeqRange::new(Seq::new(6), Seq::new(7)),
        grid: Grid::new(Steps { start, step: 15_000_000_000, count: 11 }, 60_000_000_000, -300_000_000_000),
        from: end,
        settled: Some(Timestamp(8)),
        max_bytes: 1 << 20,
    };
    assert_response!(samples, samples.clone(), sampled());
    assert_response!(samples, SamplesRequest { scope: ReadScope::All, settled: None, ..samples }, sampled());

    let labels = LabelsRequest {
        view: View::unrestricted(tenant.clone()),
        scope: ReadScope::LogOnly { after: Seq::new(9) },
        matchers: Some(matchers(r#"{app=~"sh.*", env!="test"}"#)),
        start,
        end,
        name: Some("pod".to_owned()),
    };
    assert_response!(labels, labels.clone(), names());
    assert_response!(labels, LabelsRequest { scope: ReadScope::All, matchers: None, name: None, ..labels }, names());

    let matchers = vec![matchers(r#"{app="shop"}"#), matchers("{}")];
    let series = SeriesRequest {
        view: View::unrestricted(tenant.clone()),
        scope: ReadScope::LogOnly { after: Seq::new(10) },
        matchers,
        start,
        end,
    };
    assert_response!(series, series.clone(), streams());
    assert_response!(stats, SeriesRequest { scope: ReadScope::All, ..series.clone() }, stats());
    assert_response!(volume, VolumeRequest { series: series.clone(), step: Some(60_000_000_000) }, volumes());
    assert_response!(volume, VolumeRequest { series: series.clone(), step: None }, volumes());
    let patterns_request = PatternsRequest { series, step: 10_000_000_000, detect_level: true, limit: 300 };
    assert_response!(patterns, patterns_request, patterns());

    fixed.fails.store(true, Relaxed);
    let trimmed = with_timeout(reader.state(StateRequest { age: None })).await.unwrap_err();
    assert!(matches!(trimmed, LogError::Trimmed { log: LOG, through } if through == Seq::new(77)), "{trimmed:?}");
    let unknown_log = peer.reader(LogId::from_u128(5), "ingester-0");
    assert!(with_timeout(unknown_log.state(StateRequest { age: None })).await.is_err());

    let push = ForwardedPush {
        tenant,
        body: Bytes::from_static(b"\x00\xffsnappy"),
        mode: Default::default(),
        routing: Default::default(),
        documents: None,
    };
    let response = with_timeout(peer.push(push.clone())).await.unwrap();
    assert_eq!(
        response,
        PushResponse {
            status: 429,
            refused_lines: 0,
            backfill_lines: 0,
            deleted_lines: 0,
            refused: Vec::new(),
            message: "slower".to_owned()
        }
    );
    assert_eq!(debug_text(&*fixed.last_push.lock()), debug_text(&Some(push)));
    let info = with_timeout(peer.info()).await.unwrap();
    assert_eq!((info.name.as_str(), info.logs), ("ingester-0", vec![LOG, LogId::from_u128(8 << 64)]));

    let mut text = String::new();
    tap.calls.lock().iter().for_each(|call| call.write(&mut text));
    assert_golden("calls.txt", &text);
}

#[tokio::test]
async fn replication_matches_the_release() {
    let (peer, fixed, tap) = tapped();
    let begin = ReplicationStart { log: LOG, owner: "ingester-1".to_owned(), flushed_through: Seq::new(3) };
    let copy = with_timeout(peer.replicate(begin.clone())).await.unwrap();
    assert_eq!((copy.head, &*fixed.started.lock()), (Seq::new(3), &Some(begin)));
    let batch = |seq, payload: Vec<u8>| ReplicatedRecord::Batch {
        seq,
        accepted_at: Timestamp(1_700_000_000_000_000_000),
        tenant: tenant(),
        tenant_lines: 70,
        min: -5,
        max: 1_700_000_000_000_000_001,
        lines: 2,
        payload: payload.into(),
    };
    let missing = |first, last, lost| ReplicatedRecord::Missing {
        range: SeqRange::inclusive(Seq::new(first), Seq::new(last)),
        lost,
    };
    let mut records = vec![
        batch(Seq::new(4), vec![1, 2, 3]),
        missing(5, 6, true),
        missing(7, 7, false),
        batch(Seq::new(8), Vec::new()),
    ];
    with_timeout(copy.send(records.clone())).await.unwrap();
    assert_eq!(with_timeout(copy.next_ack()).await.unwrap(), Seq::new(8));
    // The payload exceeds a message and is sent before its record.
    records.push(batch(Seq::new(9), vec![9; MAX_PIECE_BYTES + 1]));
    with_timeout(copy.send(records[4..].to_vec())).await.unwrap();
    assert_eq!(with_timeout(copy.next_ack()).await.unwrap(), Seq::new(9));
    with_timeout(copy.mark_flushed(Seq::new(6))).await.unwrap();
    wait_until(|| fixed.replica.in_blocks.load(Relaxed) == 6).await;
    assert_eq!(*fixed.replica.records.lock(), records);
    let mut text = String::new();
    tap.calls.lock().iter().for_each(|call| call.write(&mut text));
    assert_golden("copies.txt", &text);
}

/// Queries with every stage, operator and type of filter.
const QUERIES: [&str; 13] = [
    r#"{app="shop", env!="test", pod=~"a.*", zone!~"b|c"}"#,
    r#"{app="shop"} |= "a" or "b" != "c" |~ "d.*" !~ "e+" |> "<_> f <_>" !> "g <_>""#,
    r#"{app="shop"} |= ip("10.0.0.0/8") != ip("10.0.0.1-10.0.0.9")"#,
    r#"{app="shop"} | json | json first="a.b[0]", second"#,
    r#"{app="shop"} | logfmt | logfmt --strict --keep-empty a="x", b"#,
    r#"{app="shop"} | regexp "(?P<method>\\w+) (?P<path>.*)" | pattern "<ip> - <_>""#,
    r#"{app="shop"} | unpack | decolorize | line_format "{{.method}} \xff""#,
    r#"{app="shop"} | label_format a=b, c="{{.d | ToUpper}}""#,
    r#"{app="shop"} | drop a, b="c", d=~"e.*" | keep f, g!="h""#,
    r#"{app="shop"} | a="b" | c!="d" | e=~"f" | g!~"h""#,
    r#"{app="shop"} | a = 1 | b != 2.5 | c > 3 | d >= -4 | e < 5 | f <= 6e9"#,
    r#"{app="shop"} | a > 5s and b < 1h30m or c == 10KB and (d != 1MiB or e >= 3B)"#,
    r#"{app="shop"} | addr = ip("192.168.0.0/16") | addr != ip("::1")"#,
];

#[test]
fn queries_match_the_release() {
    let mut text = String::new();
    for query in QUERIES {
        let bytes = LogQuery::parse(query).unwrap().to_bytes();
        assert_eq!(LogQuery::from_bytes(&bytes).unwrap().to_bytes(), bytes);
        writeln!(text, "{query}\n{}", hex(&bytes)).unwrap();
    }
    for aggregation in AGGREGATIONS {
        let bytes = sample_query(aggregation).to_bytes();
        assert_eq!(SampleQuery::from_bytes(&bytes).unwrap().to_bytes(), bytes);
        writeln!(text, "{aggregation}\n{}", hex(&bytes)).unwrap();
    }
    assert_golden("queries.txt", &text);
}

/// Returns the statements of a protocol definition, each prefixed with its enclosing blocks.
fn statements(proto: &str) -> BTreeSet<String> {
    let mut blocks = Vec::new();
    let mut statements = BTreeSet::new();
    for line in proto.lines().map(|line| line.split("//").next().unwrap_or_default().trim()) {
        match line.strip_suffix('{') {
            Some(block) => blocks.push(block.trim()),
            None if line == "}" => drop(blocks.pop()),
            None if line.is_empty() => {}
            None => drop(statements.insert(format!("{} {line}", blocks.join(" ")).trim().to_owned())),
        }
    }
    statements
}

/// Services, messages and fields keep their names, numbers and types, because other programs may
/// call members. New ones may be added.
#[test]
fn protocol_keeps_all_released_names() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../proto/tailwater/v1");
    let fixture = Path::new(env!("CARGO_MANIFEST_DIR")).join("fixtures/6cd5e8d/protocol.txt");
    let read = |file| std::fs::read_to_string(folder.join(file)).unwrap();
    let now: BTreeSet<_> =
        ["node.proto", "host.proto", "push.proto"].into_iter().flat_map(|f| statements(&read(f))).collect();
    if std::env::var_os("TAILWATER_WRITE_GOLDEN").is_some() {
        let text: String = now.iter().map(|statement| format!("{statement}\n")).collect();
        return std::fs::write(fixture, text).unwrap();
    }
    let released = std::fs::read_to_string(fixture).unwrap();
    let gone: Vec<_> = released.lines().filter(|statement| !now.contains(*statement)).collect();
    assert!(gone.is_empty(), "not in proto/ any more: {gone:#?}");
}

/// Members compare these bytes, and reject a call if they differ.
#[test]
fn cluster_header_has_the_released_bytes() {
    assert_eq!(crate::rpc::cluster_header("köln").as_bytes(), "köln".as_bytes());
    assert_eq!(crate::rpc::cluster_header("a\n").as_bytes(), b"610a");
}
