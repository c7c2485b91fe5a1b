//! The process is killed while it uploads a block or replaces the manifest, or just after, with a
//! store that is slow or whose responses are lost. Afterwards every line is there once, whatever
//! the store had received.

use std::time::Duration;

use tailwater_integration::lines::TestRng;
use tailwater_integration::load::{LoadOptions, ServerLoad, SharedLedger};
use tailwater_integration::s3::S3Server;
use tailwater_integration::{Server, eventually, seeds};

use crate::{S3_SERVER, assert_complete, check_query, config, flush, note, shared, wait_for_acknowledged, wal};

/// Objects that a flush writes. The rounds take them in turn.
const FLUSH_OBJECTS: [&str; 5] = ["tenant.json", "manifest.json", ".blk", "manifest.json", ".blk"];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn flush_interrupted_by_a_kill_is_completed() {
    for seed in seeds::for_test("store-kills") {
        kill_during_flushes(seed, seeds::short_or_long(3, 100)).await;
    }
}

/// The lines of one round, in streams of their own. A round reads only these, so that the time of
/// the test is linear in its rounds. All rounds are read again at the end.
struct RoundLines {
    prefix: String,
    ledger: SharedLedger,
}

impl RoundLines {
    async fn assert_complete(&self, when: &str, server: &Server) {
        let query = format!(r#"{{app="load", part=~"{}.+"}}"#, self.prefix);
        let warnings = check_query(when, server, &self.ledger, &query).await;
        assert!(warnings.is_empty(), "{when}: {warnings:?}");
    }
}

async fn kill_during_flushes(seed: u64, rounds: u64) {
    let mut numbers = TestRng::new(seed);
    let mut store = S3Server::start(S3_SERVER).await;
    let yaml = config(&["target_block_mb: 1024", "max_block_age: 1h", &wal("os", 1, 0)]);
    let server_config = store.server_config(&yaml);
    let pause = Duration::from_millis(seeds::short_or_long(50, 2));
    let mut all_rounds = Vec::new();
    for round in 0..rounds {
        let lines = RoundLines { prefix: format!("r{round}-"), ledger: shared(seed) };
        let shape = LoadOptions { pause, prefix: lines.prefix.clone(), ..LoadOptions::default() };
        let server = server_config.start().await;
        let load = ServerLoad::start(&server.client(), &lines.ledger, &shape, numbers.next());
        wait_for_acknowledged(&lines.ledger, 300).await;
        let write = FLUSH_OBJECTS[round as usize % FLUSH_OBJECTS.len()];
        let fault = match numbers.below(3) {
            0 => "lost-answers".to_owned(),
            _ => format!("slow {}", 1 + numbers.below(300)),
        };
        let command = format!("{fault} PUT {write}");
        let when = format!("seed {seed}, round {round}, {command}");
        store.set_fault(&command).await;
        let client = server.client();
        let flushing = tokio::spawn(async move {
            // The request fails when the server is killed.
            let _ = client.try_send("POST", "/flush", &[], bytes::Bytes::new()).await;
        });
        // The list of a tenant's days changes rarely.
        let hit = tokio::time::timeout(
            Duration::from_secs(if write == "tenant.json" { 1 } else { 60 }),
            store.wait_for_fault(),
        );
        let hit = hit.await.unwrap_or_default();
        assert!(write == "tenant.json" || !hit.is_empty(), "{when}: nothing was written");
        tokio::time::sleep(Duration::from_millis(numbers.below(400))).await;
        server.kill().await;
        load.stop().await;
        flushing.await.unwrap();
        store.set_fault("ok").await;
        // Requests of the dead process may still be served while the next one starts.
        let server = server_config.start().await;
        lines.assert_complete(&when, &server).await;
        if numbers.below(2) == 0 {
            flush(&server.client()).await;
            lines.assert_complete(&format!("{when}, in blocks"), &server).await;
        }
        server.kill().await;
        all_rounds.push(lines);
    }

    let server = server_config.start().await;
    flush(&server.client()).await;
    let mut acknowledged = 0;
    for (round, lines) in all_rounds.iter().enumerate() {
        lines.assert_complete(&format!("seed {seed}, lines of round {round} at the end"), &server).await;
        acknowledged += lines.ledger.lock().counts().1;
    }
    note(&format!("{acknowledged} lines acknowledged, {} blocks", store.objects(".blk").len()));
}

/// If the response to a successful replacement of the manifest is lost, the retry looks like a lost
/// race.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lost_store_responses_neither_lose_nor_duplicate_lines() {
    let mut store = S3Server::start(S3_SERVER).await;
    let yaml = config(&["target_block_mb: 1024", "max_block_age: 1h", &wal("os", 1, 0)]);
    let server_config = store.server_config(&yaml);
    let ledger = shared(6);
    let mut server = server_config.start().await;
    for write in ["manifest.json", ".blk", "tenant.json", ""] {
        let shape = LoadOptions { prefix: format!("w{}", write.len()), ..LoadOptions::default() };
        let load = ServerLoad::start(&server.client(), &ledger, &shape, 6);
        wait_for_acknowledged(&ledger, 300).await;
        load.stop().await;
        store.set_fault(&format!("lost-answers PUT {write}")).await;
        let client = server.client();
        let flushing = tokio::spawn(async move { client.send("POST", "/flush", &[], "").await.status });
        tokio::time::sleep(Duration::from_millis(500)).await;
        store.set_fault("ok").await;
        let status = flushing.await.unwrap();
        assert!(status == 204 || status >= 500, "{status}");
        assert_complete(&format!("answers to PUT {write} were lost"), &server, &ledger).await;
        eventually("a flush", async || server.client().send("POST", "/flush", &[], "").await.status == 204).await;
        assert_complete(&format!("answers to PUT {write} were lost, in blocks"), &server, &ledger).await;
    }
    server.assert_healthy();
    server.kill().await;
    let server = server_config.start().await;
    assert_complete("started again", &server, &ledger).await;
}
