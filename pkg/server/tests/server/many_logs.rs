//! Two ingesters with write-ahead logs that flush to one object store, the compactor, and a querier
//! that reads blocks itself. Every line must be returned once, whatever is flushed, merged, trimmed
//! and deleted before and during queries.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use proptest::prelude::*;
use tailwater_ingester::{Config as IngesterConfig, FlusherConfig, Ingester, SyncPolicy, WalConfig};
use tailwater_logql::ast::Expr;
use tailwater_logql::metric::{Evaluated, Steps};
use tailwater_model::{Clock, Limits, ManualClock, TenantId, TenantIds, TenantLimits, Timestamp};
use tailwater_querier::{Config, LogsRequest, MetaRequest, MetricRequest, Querier, StaticLogSet};
use tailwater_store::block_reader::BlockReader;
use tailwater_store::catalog::{Catalog, Refresh};
use tailwater_store::compactor::{Compactor, Settings};
use tailwater_store::deletes::{Deletes, NewRequest};
use tailwater_store::objects::Objects;
use tailwater_visibility::Views;
use tailwater_wire::compress::BodyLimits;
use tailwater_wire::log::{Direction, LogReader};
use tailwater_wire::push::{PushEntry, decode_snappy, encode_request};
use tokio::runtime::Handle;
use tokio::sync::watch;

const DAY: i64 = 86_400_000_000_000;

/// Two hours after midnight, so that some lines belong to the day before.
const NOW: i64 = 20_000 * DAY + DAY / 12;

struct TestCluster {
    clock: Arc<ManualClock>,
    ingesters: Vec<Arc<Ingester>>,
    querier: Arc<Querier>,
    compactor: Compactor,
    deletes: Arc<Deletes>,
    _dirs: Vec<tempfile::TempDir>,
}

fn tenant() -> TenantId {
    TenantId::parse("t").unwrap()
}

fn cluster() -> TestCluster {
    let clock = Arc::new(ManualClock::new(Timestamp(NOW)));
    let limits: Arc<dyn TenantLimits> = Arc::new(Arc::new(Limits {
        ingestion_rate_mb: 1e9,
        ingestion_burst_size_mb: 1e9,
        per_stream_rate_limit: 1 << 50,
        per_stream_rate_limit_burst: 1 << 50,
        reject_old_samples: false,
        out_of_order_window: Duration::from_secs(1 << 40),
        ..Limits::default()
    }));
    let of_clock = || Arc::<ManualClock>::clone(&clock) as Arc<dyn Clock>;
    let objects = Objects::open("memory:", &tailwater_store::objects::Options::default()).unwrap();
    // The catalog is reloaded only for a position that requires it.
    let shared = || Arc::new(Catalog::new(objects.clone(), Refresh::Shared { max_age: Duration::from_secs(3600) }));
    let deletes = || Arc::new(Deletes::new(objects.clone(), of_clock(), Duration::ZERO));
    let history = || BlockReader::new(shared(), Some(deletes()), 1 << 20, Handle::current());
    let mut ingesters = Vec::new();
    let mut dirs = Vec::new();
    for _ in 0..2 {
        let dir = tempfile::tempdir().unwrap();
        let wal = WalConfig {
            dir: dir.path().to_owned(),
            sync: SyncPolicy::Os,
            segment_bytes: 2 << 10,
            keep_bytes: 0,
            max_bytes: 0,
        };
        // Memory and log are so small that lines are evicted from both.
        let config = IngesterConfig { log_memory_bytes: 8 << 10, wal: Some(wal), ..IngesterConfig::default() };
        let ingester = Ingester::open(config, Arc::clone(&limits), of_clock()).unwrap();
        ingester.recover().unwrap();
        ingester.attach(history());
        ingester.start_flusher(shared(), FlusherConfig { target_block_bytes: 1 << 40, ..FlusherConfig::default() });
        ingesters.push(ingester);
        dirs.push(dir);
    }
    let nodes: Vec<_> = ingesters.iter().map(|ingester| Arc::clone(ingester) as Arc<dyn LogReader>).collect();
    let cluster = StaticLogSet::watching(watch::channel(nodes.into()).1, Some(Arc::new(history())));
    let of_logs = ingesters.clone();
    let settled = Arc::new(move || of_logs.iter().map(|of| of.flushed_until()).min().unwrap_or(Timestamp::MIN));
    let settings = Settings { block_bytes: 1 << 20, retention: true, ..Settings::default() };
    let compactor = Compactor::new(shared(), deletes(), Arc::clone(&limits), settled, settings, of_clock());
    let querier = Querier::new(Config::default(), cluster, limits, of_clock());
    TestCluster { clock: Arc::clone(&clock), ingesters, querier, compactor, deletes: deletes(), _dirs: dirs }
}

impl TestCluster {
    /// Pushes lines to a stream. Each line is its number.
    async fn push(&self, ingester: usize, stream: u8, lines: &[(i64, u64)]) {
        let texts: Vec<_> = lines.iter().map(|(_, n)| format!("{n} {}", "x".repeat(*n as usize % 300))).collect();
        let entry = |((time, _), text): (&(i64, u64), &'_ String)| (Timestamp(*time), text.clone());
        let entries: Vec<_> = lines.iter().zip(&texts).map(entry).collect();
        let outgoing = entries.iter().map(|(timestamp, text)| PushEntry {
            timestamp: *timestamp,
            line: text.as_bytes(),
            metadata: &[],
        });
        let body = encode_request([(format!("{{app=\"a\", s=\"{stream}\"}}").as_str(), outgoing)]).unwrap();
        let push = decode_snappy(&body, &BodyLimits::default()).unwrap();
        self.ingesters[ingester].push(&tenant(), push, Some(&body)).await.unwrap();
    }

    /// The numbers of the lines that a query returns, in its order.
    async fn found(&self, query: &str, direction: Direction, limit: usize) -> Vec<u64> {
        let request = LogsRequest {
            views: Views::unrestricted(TenantIds::from(tenant())),
            expr: tailwater_logql::parse_log(query).unwrap(),
            start: Timestamp(NOW - DAY),
            end: Timestamp(NOW + DAY),
            limit,
            direction,
            interval: Duration::ZERO,
        };
        let answer = self.querier.select_logs(request).await.unwrap();
        assert!(answer.warnings.is_empty(), "{:?}", answer.warnings);
        let number = |text: &[u8]| std::str::from_utf8(text).unwrap().split(' ').next().unwrap().parse().unwrap();
        answer.lines.iter().map(|(_, text)| number(text)).collect()
    }

    /// The number of lines, counted in two ways.
    async fn counted(&self) -> (u64, u64) {
        let text = r#"sum(count_over_time({app="a"}[2d]))"#;
        let Ok(Expr::Metric(expr)) = tailwater_logql::parse(text) else { panic!() };
        let tenants = TenantIds::from(tenant());
        let steps = Steps { start: Timestamp(NOW + DAY), step: 1, count: 1 };
        let request =
            MetricRequest { views: Views::unrestricted(tenants.clone()), expr, steps, max_series: 0, asked_at: None };
        let Evaluated::Series(series) = self.querier.evaluate(&request).await.unwrap().value else { panic!() };
        let start = Timestamp(NOW - DAY);
        let end = Timestamp(NOW + DAY);
        let stats = self
            .querier
            .stats(&MetaRequest { views: Views::unrestricted(tenants), selectors: Vec::new(), start, end })
            .await
            .unwrap();
        (series.first().and_then(|s| s.get(0)).unwrap_or(0.0) as u64, stats.value.entries)
    }
}

#[derive(Clone, Debug)]
enum Operation {
    Push { ingester: usize, stream: u8, lines: usize },
    Flush { ingester: usize },
    Compactor,
    Minutes(u32),
}

fn steps() -> impl Strategy<Value = Vec<Operation>> {
    let step = prop_oneof![
        6 => (0..2_usize, 0..3_u8, 1..30_usize).prop_map(|(ingester, stream, lines)| Operation::Push { ingester, stream, lines }),
        3 => (0..2_usize).prop_map(|ingester| Operation::Flush { ingester }),
        1 => Just(Operation::Compactor),
        1 => (1..30_u32).prop_map(Operation::Minutes),
    ];
    prop::collection::vec(step, 1..24)
}

async fn run(steps: Vec<Operation>) {
    let cluster = cluster();
    // Sorted by time. All timestamps differ.
    let mut all: Vec<(i64, u64)> = Vec::new();
    for step in steps {
        match step {
            Operation::Push { ingester, stream, lines } => {
                let first = all.len() as i64;
                // Jumps between the current day and the day before.
                let time = |n: i64| NOW + n * 1_000_000 - (n % 7) * DAY / 24;
                let new: Vec<_> = (first..first + lines as i64).map(|n| (time(n), n as u64)).collect();
                cluster.push(ingester, stream, &new).await;
                all.extend(new);
            }
            Operation::Flush { ingester } => {
                let done = Arc::new(AtomicBool::new(false));
                let of = Arc::clone(&cluster.ingesters[ingester]);
                let end = Arc::clone(&done);
                let flush = tokio::spawn(async move {
                    of.flush().await.unwrap();
                    end.store(true, Ordering::Release);
                });
                // Deleted lines must also be hidden while the deletion is in progress.
                loop {
                    let over = done.load(Ordering::Acquire);
                    assert_eq!(cluster.found(r#"{app="a"}"#, Direction::Forward, 1000).await.len(), all.len());
                    assert_eq!(cluster.counted().await, (all.len() as u64, all.len() as u64));
                    if over {
                        break;
                    }
                }
                flush.await.unwrap();
            }
            Operation::Compactor => {
                cluster.compactor.round().await.unwrap();
            }
            Operation::Minutes(minutes) => {
                cluster.clock.advance(Duration::from_secs(60 * u64::from(minutes)));
            }
        }
        let mut want = all.clone();
        want.sort_unstable();
        let mut want: Vec<u64> = want.into_iter().map(|(_, n)| n).collect();
        for limit in [1, 7, 1000] {
            let found = cluster.found(r#"{app="a"} |= "x" or " ""#, Direction::Forward, limit).await;
            assert_eq!(found, want[..limit.min(want.len())]);
        }
        want.reverse();
        assert_eq!(cluster.found(r#"{app=~"a|b"}"#, Direction::Backward, 5).await, want[..5.min(want.len())]);
        assert_eq!(cluster.counted().await, (want.len() as u64, want.len() as u64));
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 12, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn queries_find_every_line_once_at_any_time(steps in steps()) {
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap();
        runtime.block_on(run(steps));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn deleted_lines_stay_deleted_everywhere() {
    let cluster = cluster();
    let all = r#"{app="a"}"#;
    for (round, ingester) in [(0_u64, 0), (1, 1), (2, 0), (3, 1)] {
        let lines: Vec<_> = (0..10).map(|n| (NOW + (round * 10 + n) as i64, round * 10 + n)).collect();
        cluster.push(ingester, 1, &lines).await;
        if round == 1 {
            cluster.ingesters[0].flush().await.unwrap();
        }
    }
    assert_eq!(cluster.found(all, Direction::Forward, 1000).await.len(), 40);
    // Lines whose last digit is 3 are in blocks of one ingester and in the logs of both.
    let query = r#"{app="a"} |~ "^[0-9]*3 ""#.to_owned();
    let start = Timestamp(NOW);
    let end = Timestamp(NOW + 1000);
    cluster.clock.advance(Duration::from_secs(1));
    cluster.deletes.add(&tenant(), NewRequest { start, end, query }).await.unwrap();
    cluster.clock.advance(Duration::from_secs(11));
    let left: Vec<u64> = (0..40).filter(|n| n % 10 != 3).collect();
    assert_eq!(cluster.found(all, Direction::Forward, 1000).await, left);
    cluster.compactor.round().await.unwrap();
    assert!(cluster.deletes.list(&tenant()).await.unwrap()[0].processed_at.is_none(), "not all of it is in blocks");
    assert_eq!(cluster.found(all, Direction::Forward, 1000).await, left);
    for ingester in &cluster.ingesters {
        ingester.flush().await.unwrap();
    }
    cluster.clock.advance(Duration::from_secs(11));
    cluster.compactor.round().await.unwrap();
    assert!(cluster.deletes.list(&tenant()).await.unwrap()[0].processed_at.is_some());
    assert_eq!(cluster.found(all, Direction::Forward, 1000).await, left);
    // After that time the delete request is no longer applied to queries. The lines exist only in
    // blocks, which must not contain them.
    cluster.clock.advance(Duration::from_secs(2 * 3600));
    tokio::time::sleep(Duration::from_secs(6)).await;
    assert_eq!(cluster.found(all, Direction::Forward, 1000).await, left);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lines_after_a_processed_request_show_at_once() {
    let cluster = cluster();
    let all = r#"{app="a"}"#;
    cluster.push(0, 1, &[(NOW, 1), (NOW + 1, 2)]).await;
    cluster.ingesters[0].flush().await.unwrap();

    cluster.clock.advance(Duration::from_secs(1));
    let request = NewRequest { start: Timestamp(NOW), end: Timestamp(NOW + 1000), query: all.to_owned() };
    cluster.deletes.add(&tenant(), request).await.unwrap();
    // From now on, all members have the waiting request in their caches.
    assert_eq!(cluster.counted().await, (0, 0));

    cluster.clock.advance(Duration::from_secs(1));
    cluster.compactor.round().await.unwrap();
    assert!(cluster.deletes.list(&tenant()).await.unwrap()[0].processed_at.is_some());

    // The first line equals a deleted one, and must not be taken for a retry.
    cluster.clock.advance(Duration::from_secs(1));
    cluster.push(0, 1, &[(NOW, 1), (NOW + 1, 3)]).await;
    assert_eq!(cluster.found(all, Direction::Forward, 1000).await, [1, 3]);

    cluster.ingesters[0].flush().await.unwrap();
    assert_eq!(cluster.found(all, Direction::Forward, 1000).await, [1, 3]);
    assert_eq!(cluster.counted().await, (2, 2));
}
