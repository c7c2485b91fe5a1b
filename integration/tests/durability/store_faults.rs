//! The object store is down, slow or returns errors. Pushes and tails continue, lines in memory and
//! write-ahead log can be queried, and a query that would be incomplete fails. After the fault,
//! blocks are uploaded and the write-ahead log shrinks.

use std::time::Duration;

use tailwater_integration::collector::Project;
use tailwater_integration::ledger::Selection;
use tailwater_integration::load::{LoadOptions, ServerLoad};
use tailwater_integration::read::RangeQuery;
use tailwater_integration::s3::S3Server;
use tailwater_integration::{eventually, now_ns, seeds};

use crate::{
    LOAD, S3_SERVER, assert_complete, config, flush, note, read_until_marker, segments, shared, total_size,
    wait_for_acknowledged, wal,
};

/// Maximum size of the write-ahead log when everything is in blocks: the current segment and one
/// that is about to be removed.
const MAX_FLUSHED_WAL_BYTES: u64 = 3 << 20;

/// Runs with a fault for some seconds, or for a minute in long runs.
async fn run_with_fault(command: &str, seconds: u64) {
    let seconds = seeds::short_or_long(seconds, 60);
    let mut store = S3Server::start(S3_SERVER).await;
    let yaml = config(&["target_block_mb: 2", "max_block_age: 1s", "log_memory_mb: 64", &wal("interval", 1, 0)]);
    let server_config = store.server_config(&yaml);
    let ledger = shared(8);
    let mut server = server_config.start().await;
    let tenant = server.tenant("a");
    // One fault lasts until a segment is full, so that the WAL has one to remove at the end.
    let fills_wal = command == "down";
    let wal_bytes = || total_size(&server_config.data().join("wal"), ".wal");
    let pause = Duration::from_millis(seeds::short_or_long(if fills_wal { 30 } else { 100 }, 10));
    let shape = LoadOptions { pause, pushers: 3, ..LoadOptions::default() };
    let load = ServerLoad::start(&server.client(), &ledger, &shape, 8);
    wait_for_acknowledged(&ledger, 1_000).await;
    flush(&server.client()).await;
    let before = store.objects(".blk").len();
    assert!(before > 0, "no block before the trouble");
    let begin = now_ns();
    let mut tail = tenant.tail(&[("query", LOAD), ("start", &begin.to_string()), ("limit", "10000000")]).await;
    // The server closes a tail whose client takes nothing for 15 seconds.
    let (stop_reading, stopped) = tokio::sync::oneshot::channel();
    let reader = tokio::spawn(async move {
        let mut lines = Vec::new();
        while stopped.is_empty() {
            lines.extend(tail.lines_within(Duration::from_millis(200)).await);
        }
        (tail, lines)
    });
    store.set_fault(command).await;
    let until = tokio::time::Instant::now() + Duration::from_secs(seconds);
    let (mut recent, mut old_failed, mut old_answered) = (0, 0, 0);
    while tokio::time::Instant::now() < until {
        // Pushes continue.
        wait_for_acknowledged(&ledger, 100).await;
        // Lines that are in no uploaded block yet.
        let query = RangeQuery { start: now_ns() - 500_000_000, limit: 100, forward: false, ..RangeQuery::all(LOAD) };
        match query.page(&tenant).await {
            Ok(page) => recent += usize::from(!page.lines.is_empty()),
            Err(reply) => assert!(reply.status >= 500, "{} {}", reply.status, reply.text()),
        }
        // A query returns all lines that were acknowledged before, or it fails.
        let before = ledger.lock().clone();
        match RangeQuery::all(LOAD).read(&tenant).await {
            Ok(answer) => {
                let as_of = ledger.lock().as_of(&before);
                as_of.assert_exact(command, "a", &answer.lines, &Selection::ALL);
                old_answered += 1;
            }
            Err(reply) => {
                assert!(reply.status >= 500 && !reply.text().is_empty(), "{} {}", reply.status, reply.text());
                old_failed += 1;
            }
        }
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
    if fills_wal {
        eventually("a full segment", async || segments(&server_config).len() > 1).await;
    }
    let mut full_segments = segments(&server_config);
    full_segments.pop();
    server.assert_healthy();
    let grown = wal_bytes();
    note(&format!(
        "{command}: recent lines {recent} times, all {old_answered} times, refused {old_failed} times, WAL {grown}"
    ));
    assert!(recent > 0, "{command}: recent lines could never be queried");
    store.set_fault("ok").await;
    let statuses = load.stop().await;
    assert_eq!(statuses.keys().copied().collect::<Vec<_>>(), [204], "{command}: pushes were refused: {statuses:?}");
    stop_reading.send(()).unwrap();
    let (mut tail, mut lines) = reader.await.unwrap();
    lines.extend(read_until_marker(&mut tail, &server, &ledger, "a", "z").await);
    lines.retain(|line| line.timestamp >= begin);
    let scope = Selection { time: begin..i64::MAX, ..Selection::ALL };
    ledger.lock().assert_exact(&format!("{command}, tail"), "a", &lines, &scope);
    eventually("blocks to arrive", async || store.objects(".blk").len() > before).await;
    eventually("a flush", async || server.client().send("POST", "/flush", &[], "").await.status == 204).await;
    eventually("the WAL to shrink", async || wal_bytes() <= MAX_FLUSHED_WAL_BYTES).await;
    eventually("full segments to be removed", async || !full_segments.iter().any(|path| path.exists())).await;
    assert_complete(&format!("{command}, well again"), &server, &ledger).await;
    server.assert_healthy();
    server.kill().await;
    let server = server_config.start().await;
    assert_complete(&format!("{command}, started again"), &server, &ledger).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn store_is_down() {
    run_with_fault("down", 5).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn store_is_slow() {
    run_with_fault("slow 400", 3).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn store_returns_errors() {
    run_with_fault("errors 40", 3).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn store_resets_connections() {
    run_with_fault("reset", 3).await;
}

/// A server starts while its store is down, accepts pushes, and flushes them when the store is up.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn server_starts_and_accepts_pushes_without_its_store() {
    let mut store = S3Server::start(S3_SERVER).await;
    let server_config = store.server_config(&config(&["target_block_mb: 1", "max_block_age: 1s", &wal("os", 1, 0)]));
    let ledger = shared(9);
    for round in 0..2 {
        let server = server_config.start().await;
        let shape = LoadOptions { prefix: format!("r{round}"), ..LoadOptions::default() };
        let load = ServerLoad::start(&server.client(), &ledger, &shape, 9);
        wait_for_acknowledged(&ledger, 1_000).await;
        if round == 0 {
            flush(&server.client()).await;
        } else {
            store.set_fault("ok").await;
            eventually("a flush", async || server.client().send("POST", "/flush", &[], "").await.status == 204).await;
        }
        load.stop().await;
        assert_complete(&format!("round {round}"), &server, &ledger).await;
        server.kill().await;
        if round == 0 {
            store.set_fault("down").await;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tail_into_a_pipe_says_that_its_history_is_incomplete() {
    let (mut store, project) = (S3Server::start(S3_SERVER).await, Project::new());
    let server_config = store.server_config(&config(&[&wal("os", 1, 0)]));
    let server = server_config.start().await;
    project.write("lines", "in a block\n");
    project.run(&["push", "--addr", &server.url(), "--label", "app=a", "lines"], 0).await;
    flush(&server.client()).await;
    server.kill().await;
    store.set_fault("down").await;
    let server = server_config.start().await;
    let mut tail = project.spawn(&["tail", "--quiet", "--addr", &server.url(), r#"{app="a"}"#]);
    tail.wait_for_stderr("the history is incomplete").await;
    tail.stop("INT").await;
    let stderr = tail.stderr();
    assert!(!stderr.contains("available again") && !stderr.contains("ingester"), "{stderr}");
}
