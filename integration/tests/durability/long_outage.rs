//! The object store takes no writes for so long that the log has far more segments than the process
//! may open files. Pushes, queries, tails and restarts work, and the backlog drains afterwards.
//!
//! With `TAILWATER_TEST_LONG=1` and `--nocapture` this is the benchmark of such an outage.

use std::time::{Duration, Instant};

use futures_util::StreamExt as _;
use tailwater_integration::cluster::{Cluster, Role, Settings};
use tailwater_integration::read::{RangeQuery, metric};
use tailwater_integration::s3::S3Server;
use tailwater_integration::wal_files::split_segments;
use tailwater_integration::{Batch, Client, Server, ServerConfig, eventually, now_ns, seeds};

use crate::{LOAD, S3_SERVER, config, note, segments, wal};

const LARGE: &str = r#"{app="large"}"#;

/// Lines and their length in a large batch, which fills most of a segment.
const LARGE_LINES: usize = 5;
const LARGE_LINE_BYTES: usize = 180_000;

/// Segments that a process has open at most: shared ones for reads, and the newest of two logs.
const MAX_OPEN_SEGMENTS: usize = 16 + 2 * 4 + 2;

/// Runs a shell command before the server.
pub(crate) fn with_ulimit(server_config: ServerConfig, ulimit: &str) -> ServerConfig {
    server_config.runner_command(["sh", "-c", &format!("{ulimit}; exec \"$@\""), "sh"])
}

/// Returns a batch that cannot be compressed.
pub(crate) fn large_batch(number: usize) -> Batch {
    static TEXT: std::sync::LazyLock<Vec<u8>> = std::sync::LazyLock::new(|| {
        let next = |state: &u64| Some(state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1));
        let states = std::iter::successors(Some(1), next).take(LARGE_LINES * LARGE_LINE_BYTES);
        states.map(|state| b'0' + (state >> 58) as u8).collect()
    });
    let lines = TEXT.chunks(LARGE_LINE_BYTES);
    lines.fold(Batch::new(), |batch, line| {
        batch.bytes(LARGE, now_ns(), &[format!("{number} ").as_bytes(), line].concat())
    })
}

/// Pushes one line per batch: its number.
async fn push_numbers(client: &Client, numbers: std::ops::Range<usize>) {
    let push = async |number: usize| client.push_ok(&Batch::one(LOAD, &number.to_string())).await;
    futures_util::stream::iter(numbers).for_each_concurrent(4, push).await;
}

fn assert_numbers<'a>(when: &str, lines: impl Iterator<Item = &'a String>, count: usize) {
    let mut numbers: Vec<usize> = lines.map(|line| line.parse().unwrap()).collect();
    numbers.sort_unstable();
    assert!(numbers.iter().copied().eq(0..count), "{when}: {} lines instead of {count}", numbers.len());
}

async fn assert_query(when: &str, client: &Client, count: usize) -> Vec<String> {
    let answer = RangeQuery::all(LOAD).read(client).await.unwrap_or_else(|reply| panic!("{when}: {}", reply.text()));
    assert_numbers(when, answer.lines.iter().map(|line| &line.line), count);
    answer.warnings
}

/// Checks the open segments, and prints the resources of the process.
fn report(when: &str, server: &Server, since: Instant) {
    let files = std::fs::read_dir(format!("/proc/{}/fd", server.pid())).unwrap();
    let files: Vec<_> = files.filter_map(|entry| std::fs::read_link(entry.ok()?.path()).ok()).collect();
    let open = files.iter().filter(|path| path.to_string_lossy().contains(".wal")).count();
    let (seconds, mebibytes) = (since.elapsed().as_secs_f64(), server.resident_bytes() >> 20);
    note(&format!(
        "{when}: {seconds:.2} s, {mebibytes} MiB resident, {} open files, {open} segments open",
        files.len()
    ));
    assert!(open <= MAX_OPEN_SEGMENTS, "{when}: {files:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn backlog_exceeds_the_limit_of_open_files() {
    if tailwater_integration::skips::lacks_linux("/proc") {
        return;
    }

    let (limit, small, large) = seeds::short_or_long((128, 300, 21), (1024, 30_000, 1500));
    let mut store = S3Server::start(S3_SERVER).await;
    let yaml = config(&["target_block_mb: 8", "log_memory_mb: 8", &wal("interval", 1, 0)]);
    let server_config = with_ulimit(store.server_config(&yaml), &format!("ulimit -n {limit}"));
    let (server, first_time) = (server_config.start().await, now_ns());
    store.set_fault("reset PUT").await;
    let begin = Instant::now();
    push_numbers(&server.tenant("small"), 0..small).await;
    for number in 0..large {
        server.tenant("large").push_ok(&large_batch(number)).await;
    }
    report(&format!("{small} small and {large} large pushes"), &server, begin);
    server.kill().await;
    let count = split_segments(&server_config.data().join("wal"));
    assert_eq!(count, small + large);

    // The first process does not know which segments are synced, as after an upgrade.
    let begin = Instant::now();
    let server = server_config.start().await;
    report(&format!("start with {count} new segments"), &server, begin);
    push_numbers(&server.tenant("small"), small..small + 10).await;
    server.kill().await;
    let begin = Instant::now();
    let mut server = server_config.start().await;
    report("start after a kill", &server, begin);
    let (client, small) = (server.tenant("small"), small + 10);
    let unflushed = metric(&client, "tailwater_pager_uncovered_bytes").await.unwrap();
    assert!((unflushed / (large * LARGE_LINES * LARGE_LINE_BYTES) as f64 - 1.0).abs() < 0.05, "{unflushed}");

    let begin = Instant::now();
    assert_eq!(assert_query("backlog", &client, small).await, [""; 0]);
    report("query of the small tenant", &server, begin);
    let begin = Instant::now();
    let mut tail = client.tail(&[("query", LOAD), ("start", &first_time.to_string()), ("limit", "5000")]).await;
    let history = tail.lines(small.min(5000)).await;
    report("history of a tail", &server, begin);
    if small <= 5000 {
        assert_numbers("tail", history.iter().map(|line| &line.line), small);
    }

    let begin = Instant::now();
    store.set_fault("ok").await;
    // The whole backlog may take longer than one deadline, and so may the deletion of its files.
    // Each start without the store has begun a log, and each log keeps its newest segment.
    let mut left = usize::MAX;
    while left > 3 {
        let before = left;
        eventually("fewer segments", async || {
            let _unfinished =
                tokio::time::timeout(Duration::from_secs(1), client.send("POST", "/flush", &[], "")).await;
            left = segments(&server_config).len();
            left < before
        })
        .await;
    }
    eventually("a flush", async || client.send("POST", "/flush", &[], "").await.status == 204).await;
    eventually("one short log", async || metric(&client, "tailwater_wal_segments").await == Some(1.0)).await;
    eventually("short logs", async || segments(&server_config).len() == 3).await;
    report("flush of the backlog", &server, begin);

    assert_eq!(assert_query("blocks", &client, small).await, [""; 0]);
    let count = format!("sum(count_over_time({LARGE}[1h]))");
    let answer = server.tenant("large").get_with("/loki/api/v1/query", &[("query", &count)]).await.json();
    assert_eq!(answer["data"]["result"][0]["value"][1], (large * LARGE_LINES).to_string(), "{answer}");
    server.assert_healthy();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn replica_with_many_segments_serves_a_dead_owner() {
    if tailwater_integration::skips::lacks_linux("/proc") {
        return;
    }

    let count = seeds::short_or_long(100, 10_000);
    let settings = Settings::new().set("common", "replication_factor: 2").set("ingester", "log_memory_mb: 1");
    let mut cluster = Cluster::start(S3_SERVER, settings, 2, 0).await;
    push_numbers(&cluster.tenant("i0", "a"), 0..count).await;
    cluster.kill_all().await;
    assert!(split_segments(&cluster.data("i1").join("copies")) >= count);
    let begin = Instant::now();
    cluster.run("i1").await;
    cluster.add("q0", Role::Querier).await;
    let client = cluster.tenant("q0", "a");
    let is_complete = async || RangeQuery::all(LOAD).read(&client).await.is_ok_and(|all| all.lines.len() >= count);
    eventually("the lines of the replica", is_complete).await;
    assert_query("replica", &client, count).await;
    report(&format!("start with a replica of {count} segments"), cluster.server("i1"), begin);
}
