//! Queries over several logs and blocks: each line is read once, and unavailable logs cause
//! warnings.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use parking_lot::Mutex;
use proptest::prelude::*;
use tailwater_logql::ast::Expr;
use tailwater_logql::metric::{Column, Evaluated, SampleKey, Steps};
use tailwater_logql::patterns::Pattern;
use tailwater_model::{Labels, Limits, LogId, ManualClock, Seq, TenantId, TenantIds, Timestamp};
use tailwater_visibility::Views;
use tailwater_wire::log::{
    BlockStore, Direction, LabelsRequest, LogError, LogFuture, LogReader, LogState, MatchedLine, Partial,
    PatternsRequest, ReadScope, SampledSeries, SamplesRequest, SelectRequest, SelectedLines, SeriesRequest,
    StateRequest, Stats, StreamVolume, VolumeRequest,
};
use tailwater_wire::testing::FakeLog;
use tokio::sync::watch;

use crate::{
    Config, Error, ErrorKind, LogsRequest, MetaRequest, MetricRequest, Querier, VolumeBy,
    VolumeRequest as QuerierVolumeRequest,
};

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct StoredLine {
    stream: u8,
    time: i64,
    text: String,
}

impl StoredLine {
    fn labels(&self) -> Labels {
        Labels::from_pairs(vec![("s".into(), self.stream.to_string().into())])
    }
}

/// A log with one line per batch.
#[derive(Debug, Default)]
struct LogData {
    lines: Vec<StoredLine>,
    flushed_through: Seq,
    /// At most `flushed_through`.
    trimmed: Seq,
    /// Requests fail.
    is_unavailable: bool,
    /// Queries are refused, as by a member that lacks one of their stages.
    refuses_queries: bool,
    /// Reads of its blocks fail.
    has_refused_blocks: bool,
    /// Requests for the state receive no response.
    is_silent: bool,
    /// Number of requests for the state, and of other requests.
    requests: (u32, u32),
}

impl LogData {
    fn head(&self) -> Seq {
        Seq::new(self.lines.len() as u64)
    }
}

type SharedLog = Arc<Mutex<LogData>>;

/// Reader of a log, or of blocks with the lines of all logs.
struct SharedLogReader {
    id: LogId,
    logs: Arc<[(LogId, SharedLog)]>,
    /// For blocks: the last batch to read of each log. `None`: a log.
    blocks: Option<HashMap<LogId, Seq>>,
}

impl SharedLogReader {
    /// Returns the lines in a scope with their positions.
    fn lines(&self, scope: ReadScope) -> Result<Vec<(Seq, StoredLine)>, LogError> {
        let mut all = Vec::new();
        for (id, log) in self.logs.iter().filter(|(id, _)| self.blocks.is_some() || *id == self.id) {
            let mut log = log.lock();
            let numbered = (1..).map(Seq::new).zip(log.lines.clone());
            if let Some(through) = &self.blocks {
                if log.has_refused_blocks {
                    return Err(LogError::Unavailable { log: self.id, reason: "access denied".into() });
                }
                let through = through.get(id).copied().unwrap_or(Seq::MAX).min(log.flushed_through);
                all.extend(numbered.filter(|(seq, _)| *seq <= through).map(|(_, line)| (Seq::BEGINNING, line)));
                continue;
            }
            log.requests.1 += 1;
            if log.is_unavailable {
                return Err(LogError::Unavailable { log: *id, reason: "it is gone".into() });
            }
            if log.refuses_queries {
                return Err(LogError::Unavailable { log: *id, reason: "the query is refused: no such stage".into() });
            }
            let ReadScope::LogOnly { after } = scope else { panic!("blocks are read separately") };
            if log.trimmed > after {
                return Err(LogError::Trimmed { log: *id, through: log.trimmed });
            }
            all.extend(numbered.filter(|(seq, _)| *seq > after));
        }
        Ok(all)
    }

    fn answer<T: Send + 'static>(
        &self,
        scope: ReadScope,
        of: impl FnOnce(Vec<(Seq, StoredLine)>) -> T,
    ) -> LogFuture<T> {
        let answer = self.lines(scope).map(of);
        Box::pin(async move { answer })
    }
}

impl FakeLog for SharedLogReader {
    fn log_id(&self) -> LogId {
        self.id
    }

    fn state(&self, _: StateRequest) -> LogFuture<LogState> {
        let log = self.logs.iter().find(|(id, _)| *id == self.id).unwrap().1.clone();
        let id = self.id;
        Box::pin(async move {
            let (is_silent, is_unavailable) = {
                let mut log = log.lock();
                log.requests.0 += 1;
                (log.is_silent, log.is_unavailable)
            };
            if is_silent {
                std::future::pending::<()>().await;
            }
            if is_unavailable {
                return Err(LogError::Unavailable { log: id, reason: "it is gone".into() });
            }
            let log = log.lock();
            let (head, flushed_through) = (log.head(), log.flushed_through);
            Ok(LogState {
                head,
                complete_through: head,
                aged_through: head,
                flushed_through,
                stored_through: flushed_through,
                is_unconfirmed: false,
                watermark: Timestamp::MAX,
            })
        })
    }

    fn select(&self, request: SelectRequest) -> LogFuture<SelectedLines> {
        self.answer(request.scope, move |lines| {
            let mut runner = request.query.runner(false);
            let inside = |line: &StoredLine| (request.start.nanos()..request.end.nanos()).contains(&line.time);
            let mut found: Vec<(MatchedLine, Bytes)> = Vec::new();
            for (seq, line) in lines.into_iter().filter(|(_, line)| inside(line)) {
                runner.set_stream(&line.labels());
                let Some(hit) = runner.run(Timestamp(line.time), line.text.as_bytes(), &[]) else { continue };
                let matched = MatchedLine {
                    timestamp: Timestamp(line.time),
                    accepted_at: Timestamp(0),
                    seq,
                    index: 0,
                    offset: 0,
                    len: hit.line.len() as u32,
                    labels: hit.labels,
                    stream_hash: line.stream.into(),
                };
                found.push((matched, Bytes::copy_from_slice(hit.line)));
            }
            // Stable: lines of one instant and stream are in the order of the log.
            let backward = request.direction == Direction::Backward;
            if backward {
                found.reverse();
            }
            found.sort_by_key(|(l, _)| (l.timestamp.nanos() * if backward { -1 } else { 1 }, l.stream_hash));
            found.truncate(request.limit);
            SelectedLines { lines: found, ..SelectedLines::default() }
        })
    }

    fn samples(&self, request: SamplesRequest) -> LogFuture<SampledSeries> {
        self.answer(request.scope, move |lines| {
            let mut runner = request.query.runner(false);
            let mut columns = HashMap::<Labels, Column>::new();
            for (seq, line) in lines {
                let Some(pane) = request.grid.pane(line.time) else { continue };
                runner.set_stream(&line.labels());
                let run = runner.run(Timestamp(line.time), line.text.as_bytes(), &[]);
                let Some((number, value)) = run else { continue };
                let sample_key =
                    SampleKey { timestamp: line.time, stream_hash: line.stream.into(), seq: seq.get(), index: 0 };
                let column = columns.entry(runner.labels(number).unwrap().clone());
                let column = column.or_insert_with(|| request.query.column());
                column.add(pane.number, value, sample_key, &mut usize::MAX.clone()).unwrap();
            }
            SampledSeries { series: columns.into_iter().collect(), ..SampledSeries::default() }
        })
    }

    fn labels(&self, request: LabelsRequest) -> LogFuture<Partial<Vec<String>>> {
        self.answer(request.scope, |lines| {
            Partial::complete(lines.iter().map(|(_, line)| line.stream.to_string()).collect())
        })
    }

    fn series(&self, request: SeriesRequest) -> LogFuture<Partial<Vec<Labels>>> {
        self.answer(request.scope, |lines| Partial::complete(lines.iter().map(|(_, line)| line.labels()).collect()))
    }

    fn stats(&self, request: SeriesRequest) -> LogFuture<Partial<Stats>> {
        self.answer(request.scope, |lines| {
            let mut streams: Vec<_> = lines.iter().map(|(_, line)| line.stream).collect();
            streams.sort_unstable();
            streams.dedup();
            let bytes = lines.iter().map(|(_, line)| line.text.len() as u64).sum();
            let (streams, entries) = (streams.len() as u64, lines.len() as u64);
            Partial::complete(Stats { streams, chunks: 1, bytes, entries })
        })
    }

    fn volume(&self, request: VolumeRequest) -> LogFuture<Partial<Vec<StreamVolume>>> {
        self.answer(request.series.scope, move |lines| {
            let of = |(_, line): &(Seq, StoredLine)| StreamVolume {
                labels: line.labels(),
                bytes: vec![(request.series.end, line.text.len() as u64)],
            };
            Partial::complete(lines.iter().map(of).collect())
        })
    }

    fn patterns(&self, request: PatternsRequest) -> LogFuture<Partial<Vec<Pattern>>> {
        self.answer(request.series.scope, |lines| {
            let samples = vec![(0, lines.len() as u64)];
            Partial::complete(vec![Pattern { text: "<_>".into(), level: String::new(), samples }])
        })
    }
}

/// Several logs, and blocks with their lines and those of a removed log.
struct QueryFixture {
    logs: Arc<[(LogId, SharedLog)]>,
    log_set: watch::Sender<Arc<[Arc<dyn LogReader>]>>,
}

struct SharedBlocks(Arc<[(LogId, SharedLog)]>);

impl BlockStore for SharedBlocks {
    fn through(&self, boundaries: Arc<[(LogId, Seq)]>, own: LogId, fresh_since: Instant) -> Arc<dyn LogReader> {
        assert!(fresh_since <= Instant::now());
        for (log, through) in boundaries.iter() {
            let (_, of) = self.0.iter().find(|(id, _)| id == log).unwrap();
            assert!(*through <= of.lock().flushed_through, "blocks are read up to the flushed position");
        }
        let blocks = Some(boundaries.iter().copied().collect());
        Arc::new(SharedLogReader { id: own, logs: Arc::clone(&self.0), blocks })
    }
}

fn world(live: u128, allow_partial: bool) -> (Arc<QueryFixture>, Arc<Querier>) {
    let logs: Arc<[(LogId, SharedLog)]> =
        (1..=live + 1).map(|id| (LogId::from_u128(id), SharedLog::default())).collect();
    let reader = |(id, _): &(LogId, SharedLog)| {
        Arc::new(SharedLogReader { id: *id, logs: Arc::clone(&logs), blocks: None }) as Arc<dyn LogReader>
    };
    let log_set: Vec<_> = logs.iter().take(live as usize).map(reader).collect();
    let log_set = watch::Sender::new(log_set.into());
    let all_logs = crate::StaticLogSet::watching(log_set.subscribe(), Some(Arc::new(SharedBlocks(Arc::clone(&logs)))));
    let world = Arc::new(QueryFixture { logs, log_set });
    let config = Config { allow_partial, ..Config::default() };
    let limits = Arc::new(Arc::new(Limits::default()));
    let querier = Querier::new(config, all_logs, limits, Arc::new(ManualClock::new(Timestamp(0))));
    (world, querier)
}

impl QueryFixture {
    fn log(&self, number: usize) -> parking_lot::MutexGuard<'_, LogData> {
        self.logs[number].1.lock()
    }

    fn push(&self, number: usize, stream: u8, time: i64, text: &str) {
        self.log(number).lines.push(StoredLine { stream, time, text: text.into() });
    }
}

fn tenants() -> TenantIds {
    TenantIds::from(TenantId::parse("t").unwrap())
}

fn logs_request(query: &str, direction: Direction, limit: usize) -> LogsRequest {
    LogsRequest {
        views: Views::unrestricted(tenants()),
        expr: tailwater_logql::parse_log(query).unwrap(),
        start: Timestamp(0),
        end: Timestamp(1_000_000_000),
        limit,
        direction,
        interval: Duration::ZERO,
    }
}

async fn select(querier: &Querier, request: LogsRequest) -> (Vec<String>, Vec<String>) {
    let answer = querier.select_logs(request).await.unwrap();
    let text = |(_, text): &(MatchedLine, Bytes)| String::from_utf8_lossy(text).into_owned();
    (answer.lines.iter().map(text).collect(), answer.warnings)
}

const ALL: &str = r#"{s=~".+"}"#;

fn meta() -> MetaRequest {
    MetaRequest {
        views: Views::unrestricted(tenants()),
        selectors: Vec::new(),
        start: Timestamp(0),
        end: Timestamp(1_000_000_000),
    }
}

async fn count_lines(querier: &Querier) -> u64 {
    let text = r#"sum(count_over_time({s=~".+"}[1s]))"#;
    let Ok(Expr::Metric(expr)) = tailwater_logql::parse(text) else { panic!() };
    let steps = Steps { start: Timestamp(900_000_000), step: 1, count: 1 };
    let request = MetricRequest { views: Views::unrestricted(tenants()), expr, steps, max_series: 0, asked_at: None };
    match querier.evaluate(&request).await.unwrap().value {
        Evaluated::Series(series) => series.first().and_then(|s| s.get(0)).unwrap_or(0.0) as u64,
        Evaluated::Scalar(_) => panic!(),
    }
}

/// Events between queries.
#[derive(Clone, Debug)]
enum LogChange {
    Push {
        log: usize,
        stream: u8,
        time: i64,
    },
    /// Flushes and trims a part of the log.
    Flush {
        log: usize,
        through: u64,
        trim: u64,
    },
    SetAvailability {
        log: usize,
        is_unavailable: bool,
    },
}

fn operations() -> impl Strategy<Value = Vec<LogChange>> {
    let operation = prop_oneof![
        4 => (0..4_usize, 0..3_u8, 1..40_i64).prop_map(|(log, stream, time)| LogChange::Push { log, stream, time }),
        2 => (0..4_usize, 0..9_u64, 0..9_u64).prop_map(|(log, through, trim)| LogChange::Flush { log, through, trim }),
        1 => (0..3_usize, any::<bool>()).prop_map(|(log, is_unavailable)| LogChange::SetAvailability { log, is_unavailable }),
    ];
    prop::collection::vec(operation, 1..40)
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, ..ProptestConfig::default() })]

    #[test]
    fn lines_are_returned_once_during_flushes(operations in operations(), limit in 1..20_usize) {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(async {
            let (world, querier) = world(3, true);
            for (number, operation) in operations.into_iter().enumerate() {
                match operation {
                    // The removed log has only blocks.
                    LogChange::Push { log: 3, stream, time } => {
                        world.push(3, stream, time, &format!("{number}"));
                        let mut log = world.log(3);
                        log.flushed_through = log.head();
                    }
                    LogChange::Push { log, stream, time } => world.push(log, stream, time, &format!("{number}")),
                    LogChange::Flush { log, through, trim } => {
                        let mut log = world.log(log);
                        log.flushed_through = log.flushed_through.max(Seq::new(through)).min(log.head());
                        log.trimmed = log.trimmed.max(Seq::new(trim)).min(log.flushed_through);
                    }
                    LogChange::SetAvailability { log, is_unavailable } => {
                        world.log(log).is_unavailable = is_unavailable;
                        // Otherwise its return would be noticed within a second.
                        querier.flushed_positions().expire(&tenants().as_slice()[0]);
                    }
                }
                // Unavailable logs return only their flushed lines.
                let mut expected: Vec<StoredLine> = Vec::new();
                for (_, log) in world.logs.iter() {
                    let log = log.lock();
                    let readable = if log.is_unavailable { log.flushed_through.get() as usize } else { log.lines.len() };
                    expected.extend_from_slice(&log.lines[..readable]);
                }
                let unavailable_logs = world.logs.iter().filter(|(_, log)| log.lock().is_unavailable).count();
                expected.sort_by_key(|line| (line.time, line.stream, line.text.parse::<usize>().unwrap()));
                for direction in [Direction::Forward, Direction::Backward] {
                    let answer = querier.select_logs(logs_request(ALL, direction, limit)).await.unwrap();
                    prop_assert_eq!(answer.warnings.len(), unavailable_logs);
                    let key = |line: &StoredLine| (line.time, u64::from(line.stream), line.text.clone());
                    let mut received: Vec<_> = answer.lines.iter().map(|(l, t)| {
                        (l.timestamp.nanos(), l.stream_hash, String::from_utf8_lossy(t).into_owned())
                    }).collect();
                    let times: Vec<_> = received.iter().map(|(time, ..)| *time).collect();
                    let mut expected_times: Vec<_> = expected.iter().map(|line| line.time).collect();
                    if direction == Direction::Backward {
                        expected_times.reverse();
                    }
                    expected_times.truncate(limit);
                    prop_assert_eq!(times, expected_times);
                    // Which lines of the last instant remain within the limit depends on the order
                    // of logs.
                    received.sort();
                    received.dedup();
                    prop_assert_eq!(received.len(), expected.len().min(limit), "a line was returned twice");
                    prop_assert!(received.iter().all(|line| expected.iter().any(|wanted| key(wanted) == *line)));
                }
                prop_assert_eq!(count_lines(&querier).await, expected.len() as u64);
                let stats = querier.stats(&meta()).await.unwrap().value;
                let mut streams: Vec<_> = expected.iter().map(|line| line.stream.to_string()).collect();
                streams.sort();
                streams.dedup();
                let bytes = expected.iter().map(|line| line.text.len() as u64).sum::<u64>();
                prop_assert_eq!((stats.entries, stats.bytes, stats.streams), (expected.len() as u64, bytes, streams.len() as u64));
                prop_assert_eq!(querier.series(&meta()).await.unwrap().value.len(), streams.len());
                prop_assert_eq!(querier.labels(&meta(), Some("s")).await.unwrap().value, streams);
                let (by, target_labels) = (VolumeBy::Series, Vec::new());
                let volumes = QuerierVolumeRequest { meta: meta(), step: None, by, target_labels, limit: 100, max_series: 100 };
                let volumes = querier.volume(&volumes).await.unwrap().value;
                prop_assert_eq!(volumes.iter().map(|volume| volume.total).sum::<u64>(), bytes);
                let patterns = querier.patterns(&meta(), 1).await.unwrap().value;
                prop_assert_eq!(patterns.iter().map(Pattern::count).sum::<u64>(), expected.len() as u64);
            }
            Ok(())
        })?;
    }
}

#[tokio::test]
async fn repeated_pushes_are_returned_once() {
    let (world, querier) = world(2, true);
    for (log, text) in [(0, "a"), (0, "b"), (1, "b"), (1, "c"), (1, "a")] {
        world.push(log, 1, 5, text);
    }
    world.log(0).flushed_through = Seq::new(1);
    // Not repeated: another stream, another time.
    world.push(1, 2, 5, "a");
    world.push(1, 1, 6, "a");
    let (lines, warnings) = select(&querier, logs_request(ALL, Direction::Forward, 100)).await;
    assert_eq!((lines, warnings), (["a", "b", "c", "a", "a"].map(str::to_owned).to_vec(), vec![]));
    let (mut lines, _) = select(&querier, logs_request(ALL, Direction::Backward, 100)).await;
    lines[1..4].reverse();
    assert_eq!(lines, ["a", "a", "b", "c", "a"], "the same lines, in reverse order within a stream");
    // The limit applies to the remaining lines.
    assert_eq!(select(&querier, logs_request(ALL, Direction::Forward, 3)).await.0, ["a", "b", "c"]);
    // Rewritten lines may be equal although the originals were not.
    let query = format!(r#"{ALL} | line_format "x""#);
    assert_eq!(select(&querier, logs_request(&query, Direction::Forward, 100)).await.0.len(), 7);
    assert_eq!(count_lines(&querier).await, 7, "metric queries count repeated pushes");
}

#[tokio::test]
async fn flushed_positions_are_refreshed_after_trim() {
    let (world, querier) = world(2, true);
    for n in 0..9 {
        world.push(n % 2, 1, n as i64, &n.to_string());
    }
    for _ in 0..5 {
        assert_eq!(select(&querier, logs_request(ALL, Direction::Forward, 100)).await.0.len(), 9);
    }
    assert_eq!(world.log(0).requests, (1, 5));
    world.log(0).flushed_through = Seq::new(3);
    world.log(0).trimmed = Seq::new(2);
    assert_eq!(select(&querier, logs_request(ALL, Direction::Forward, 100)).await.0.len(), 9);
    assert_eq!(world.log(0).requests, (2, 7), "the first query was retried");
}

#[tokio::test(start_paused = true)]
async fn unreadable_blocks_fail_only_their_query() {
    let (world, querier) = world(1, true);
    world.push(0, 1, 1, "x");
    let request = || logs_request(ALL, Direction::Forward, 100);
    world.log(0).has_refused_blocks = true;
    let error = querier.select_logs(request()).await.unwrap_err();
    assert_eq!(error.to_string(), "the store cannot be read: access denied");
    world.log(0).has_refused_blocks = false;
    assert_eq!(select(&querier, request()).await, (vec!["x".to_owned()], Vec::new()));
}

#[tokio::test(start_paused = true)]
async fn refused_query_leaves_the_next_one_whole() {
    let (world, querier) = world(1, true);
    world.push(0, 1, 1, "x");
    let request = || logs_request(ALL, Direction::Forward, 100);

    world.log(0).refuses_queries = true;
    let (lines, warnings) = select(&querier, request()).await;
    assert_eq!((lines.len(), warnings.len()), (0, 1));

    world.log(0).refuses_queries = false;
    assert_eq!(select(&querier, request()).await, (vec!["x".to_owned()], Vec::new()));
}

#[tokio::test]
async fn unavailable_log_causes_warning_or_error() {
    let (world, querier) = world(2, true);
    for n in 0..6 {
        world.push(n % 2, 1, n as i64, &n.to_string());
    }
    let request = || logs_request(ALL, Direction::Forward, 100);
    assert_eq!(select(&querier, request()).await.0.len(), 6);
    // The log flushed lines after the last refresh and is unavailable: flushed lines are returned.
    world.log(0).is_unavailable = true;
    world.log(0).flushed_through = Seq::new(2);
    let (lines, warnings) = select(&querier, request()).await;
    assert_eq!(lines, ["0", "1", "2", "3", "5"]);
    assert_eq!(
        warnings,
        [format!(
            "the answer is partial: ingester {} is unavailable: it is gone; its unflushed lines are missing",
            world.logs[0].0
        )]
    );
    // Only blocks remain.
    world.log(1).is_unavailable = true;
    world.log(1).flushed_through = Seq::new(3);
    let (lines, warnings) = select(&querier, request()).await;
    assert_eq!((lines.len(), warnings.len()), (5, 2));
    world.log_set.send_replace(Arc::from([]));
    let (lines, warnings) = select(&querier, request()).await;
    assert_eq!((lines.len(), warnings.len()), (5, 1), "{warnings:?}");
    let (_, strict) = {
        let (world, querier) = self::world(1, false);
        world.push(0, 1, 1, "x");
        world.log(0).is_unavailable = true;
        (world, querier)
    };
    let error = strict.select_logs(request()).await.unwrap_err();
    assert!(matches!(error, Error::Log(LogError::Unavailable { .. })) && error.kind() == ErrorKind::Unavailable);
    assert!(strict.stats(&meta()).await.is_err());
}

#[tokio::test(start_paused = true)]
async fn silent_log_delays_no_query() {
    let (world, querier) = world(2, true);
    world.push(0, 1, 1, "x");
    world.push(1, 1, 1, "y");
    world.log(0).is_silent = true;
    let start = tokio::time::Instant::now();
    let (lines, warnings) = select(&querier, logs_request(ALL, Direction::Forward, 100)).await;
    assert_eq!((lines, warnings.len()), (vec!["y".to_owned()], 1));
    assert!(start.elapsed() < Duration::from_secs(1));
}
