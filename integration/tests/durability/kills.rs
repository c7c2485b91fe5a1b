//! The process is killed at any moment: afterwards every acknowledged line is there once, and no
//! sequence number is used twice.

use std::time::Duration;

use tailwater_integration::lines::TestRng;
use tailwater_integration::load::{LoadOptions, ServerLoad};
use tailwater_integration::read::{RangeQuery, metric};
use tailwater_integration::{Server, ServerConfig, eventually, seeds};
use tokio::task::JoinHandle;

use crate::{LOAD, SMALL, assert_complete, config, flush, note, shared, total_size, wal};

/// Head of the log, which must never decrease.
async fn head(server: &Server) -> Option<f64> {
    metric(&server.client(), "tailwater_log_head").await
}

/// Queries, flushes and reads the head of the log until the server dies. Returns the last head.
fn run_requests_until_death(server: &Server, mut numbers: TestRng) -> JoinHandle<f64> {
    let client = server.client();
    let reader = server.tenant("a");
    tokio::spawn(async move {
        let mut newest = 0_f64;
        loop {
            tokio::time::sleep(Duration::from_millis(5 + numbers.below(60))).await;
            let alive = match numbers.below(4) {
                0 => client.try_send("POST", "/flush", &[], bytes::Bytes::new()).await.is_ok(),
                1 => {
                    let target = tailwater_integration::client::target("/loki/api/v1/query_range", &[("query", LOAD)]);
                    reader.try_send("GET", &target, &[], bytes::Bytes::new()).await.is_ok()
                }
                _ => match metric(&client, "tailwater_log_head").await {
                    Some(head) => {
                        assert!(head >= newest, "the log went back from {newest} to {head}");
                        newest = head;
                        true
                    }
                    None => false,
                },
            };
            if !alive {
                return newest;
            }
        }
    })
}

async fn kill_again_and_again(sync: &str, seed: u64, rounds: u64) {
    let mut numbers = TestRng::new(seed);
    let wal = wal(sync, 1, numbers.below(3) as u32);
    let yaml = config(&[&SMALL[..], &[&wal]].concat());
    let server_config = ServerConfig::new(&yaml);
    let ledger = shared(seed);
    let mut newest = 0_f64;
    for round in 0..rounds {
        let when = format!("{sync}, seed {seed}, round {round}");
        if numbers.below(3) == 0 {
            // The server is killed while it starts, up to twice.
            for _ in 0..=numbers.below(2) {
                let starting = server_config.spawn();
                tokio::time::sleep(Duration::from_millis(numbers.below(200))).await;
                let log = starting.kill().await;
                assert!(!log.contains("panicked at"), "{when}: {log}");
            }
        }
        let server = server_config.start().await;
        if let Some(head) = head(&server).await {
            assert!(head >= newest, "{when}: the log went back from {newest} to {head}");
        }
        assert_complete(&when, &server, &ledger).await;
        let shape = LoadOptions { pushers: 2 + numbers.below(4) as usize, ..LoadOptions::default() };
        let load = ServerLoad::start(&server.client(), &ledger, &shape, numbers.next());
        let disturber = run_requests_until_death(&server, TestRng::new(numbers.next()));
        crate::wait_for_acknowledged(&ledger, 150).await;
        tokio::time::sleep(Duration::from_millis(numbers.below(400))).await;
        server.kill().await;
        load.stop().await;
        newest = newest.max(disturber.await.unwrap());
    }
    let mut server = server_config.start().await;
    assert_complete("at last", &server, &ledger).await;
    flush(&server.client()).await;
    assert_complete("in blocks", &server, &ledger).await;
    server.assert_healthy();
    server.kill().await;
    let mut server = server_config.start().await;
    assert_complete("in blocks, started again", &server, &ledger).await;
    server.assert_healthy();
    let (sent, acknowledged) = ledger.lock().counts();
    note(&format!("{sync}: {sent} lines sent, {acknowledged} acknowledged, {rounds} kills"));
    assert!(acknowledged > 100 * rounds as usize, "too little load to prove anything: {acknowledged} lines");
    // The load was flushed while it came, and the write-ahead log was trimmed.
    assert!(total_size(server_config.data(), ".blk") > 0, "no block was cut");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn kill_loses_nothing_with_sync_always() {
    for seed in seeds::for_test("kill-always") {
        kill_again_and_again("always", seed, seeds::short_or_long(4, 50)).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn kill_loses_nothing_with_sync_interval() {
    for seed in seeds::for_test("kill-interval") {
        kill_again_and_again("interval", seed, seeds::short_or_long(3, 50)).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn kill_loses_nothing_with_sync_os() {
    for seed in seeds::for_test("kill-os") {
        kill_again_and_again("os", seed, seeds::short_or_long(3, 50)).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn starting_server_answers_nothing_or_everything() {
    let yaml = config(&[&wal("os", 1, 64)]);
    let server_config = ServerConfig::new(&yaml);
    let ledger = shared(1);
    let server = server_config.start().await;
    let load = ServerLoad::start(&server.client(), &ledger, &LoadOptions { lines: 200, ..LoadOptions::default() }, 1);
    crate::wait_for_acknowledged(&ledger, 20_000).await;
    load.stop().await;
    server.kill().await;
    let server = server_config.launch().await;
    let mut refused = 0;
    let client = server.tenant("a");
    eventually("an answer to a query", async || match RangeQuery::all(LOAD).read(&client).await {
        Ok(answer) => {
            ledger.lock().assert_exact(
                "the first answer",
                "a",
                &answer.lines,
                &tailwater_integration::ledger::Selection::ALL,
            );
            true
        }
        Err(reply) => {
            assert!(reply.status == 503, "{} {}", reply.status, reply.text());
            refused += 1;
            false
        }
    })
    .await;
    note(&format!("{refused} queries were refused before the first answer"));
    server.ready().await;
    assert_complete("ready", &server, &ledger).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn shutdown_loses_nothing() {
    let yaml = config(&[&SMALL[..], &[&wal("interval", 1, 0)]].concat());
    let server_config = ServerConfig::new(&yaml);
    let ledger = shared(2);
    for round in 0..3 {
        let server = server_config.start().await;
        assert_complete("started again", &server, &ledger).await;
        let load = ServerLoad::start(&server.client(), &ledger, &LoadOptions::default(), round);
        tokio::time::sleep(Duration::from_millis(300)).await;
        let (status, log) = server.terminate().await;
        assert_eq!(status.code(), Some(0), "{log}");
        load.stop().await;
    }
    let server = server_config.start().await;
    assert_complete("at last", &server, &ledger).await;
}
