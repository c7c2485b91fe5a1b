//! One object store for the blocks of all nodes. A line is returned once, wherever it is stored and
//! while it is moved. A deletion applies to all nodes. Pushes and tails continue while the store is
//! down.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use tailwater_integration::cluster::{Cluster, Settings};
use tailwater_integration::cluster_load::{ClusterLoad, ClusterLoadOptions};
use tailwater_integration::{Batch, Client, ResumingTail, eventually, now_ns, seeds};
use tokio::task::JoinHandle;

use crate::{
    LOAD, Probe, S3_SERVER, assert_exact, finish, flush, note, pause, shared, wait_for_acknowledged,
    wait_until_complete,
};

/// Flushes blocks until it is stopped.
fn keep_flushing(clients: Vec<Client>, stop: Arc<AtomicBool>) -> JoinHandle<usize> {
    tokio::spawn(async move {
        let mut flushes = 0;
        while !stop.load(Ordering::Relaxed) {
            futures_util::future::join_all(clients.iter().map(flush)).await;
            flushes += 1;
            pause(50).await;
        }
        flushes
    })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn blocks_of_all_nodes_are_one_history() {
    for seed in seeds::for_test("cluster-stores") {
        let settings = Settings::new()
            .set("compactor", "retention_enabled: true")
            .set("compactor", "compaction_interval: 1s")
            .set("ingester", "wal: {sync: os, segment_mb: 1, keep_mb: 0}")
            .set("ingester", "log_memory_mb: 4");
        let mut cluster = Cluster::start(S3_SERVER, settings, 2, 1).await;
        let ledger = shared(seed);
        let watch = ResumingTail::open(cluster.directory(), &["q0"], "a", LOAD).await;
        let stop = Arc::new(AtomicBool::new(false));
        let clients = ["i0", "i1"].map(|node| cluster.server(node).client()).into();
        let flushing = keep_flushing(clients, stop.clone());
        let probes = ["q0", "i0"].map(|node| Probe::start(cluster.directory(), node, "a", &ledger));
        let pushers = ClusterLoad::start(
            cluster.directory(),
            &ledger,
            &ClusterLoadOptions { lines: seeds::short_or_long(20, 60), ..ClusterLoadOptions::default() },
            seed,
        );
        pause(seeds::short_or_long(4_000, 60_000)).await;
        for probe in &probes {
            probe.wait_for_complete(6).await;
        }
        stop.store(true, Ordering::Relaxed);
        let flushes = flushing.await.unwrap();
        for probe in probes {
            let answers = probe.stop().await;
            note(&format!("{answers:?}"));
            assert!(answers.partial.is_empty() && answers.failed.is_empty() && answers.complete > 0, "{answers:?}");
        }

        // The store goes down: pushes and tails continue. Queries recover with the store.
        cluster.store().set_fault("down").await;
        wait_for_acknowledged(&ledger, 500).await;
        let owed = ledger.lock().counts().1;
        note(&format!("{owed} lines acknowledged by the time that the store came back"));
        let outcome = pushers.stop().await;
        assert_exact("without a store", &watch, "a", &ledger).await;
        cluster.store().set_fault("ok").await;
        for node in ["q0", "i0", "i1"] {
            wait_until_complete("with the store again", &cluster, node, &ledger).await;
        }

        // Flush everything and restart all nodes.
        for node in ["i0", "i1"] {
            let client = cluster.server(node).client();
            eventually("a flush", async || client.send("POST", "/flush", &[], "").await.status == 204).await;
        }
        cluster.kill_all().await;
        cluster.start_all().await;
        for node in ["q0", "i0", "i1"] {
            wait_until_complete("all in blocks", &cluster, node, &ledger).await;
        }
        note(&format!("{flushes} rounds of flushes, {} blocks", cluster.store().objects(".blk").len()));
        check_deletion_on_all_nodes(&cluster).await;
        wait_until_complete("others' lines were deleted", &cluster, "q0", &ledger).await;
        assert_exact("at last", &watch, "a", &ledger).await;
        finish(&mut cluster, &ledger, &outcome).await;
    }
}

/// Deletes lines in blocks and logs of several nodes by a request to one node.
async fn check_deletion_on_all_nodes(cluster: &Cluster) {
    let stream = r#"{app="gone"}"#;
    let batch = |text: &str| Batch::one(stream, text).line(r#"{app="kept"}"#, now_ns(), text);
    for node in ["i0", "i1"] {
        cluster.tenant(node, "a").push_ok(&batch(&format!("in a block of {node}"))).await;
        flush(&cluster.server(node).client()).await;
        cluster.tenant(node, "a").push_ok(&batch(&format!("in the log of {node}"))).await;
    }
    cluster.tenant("i0", "b").push_ok(&batch("of another tenant")).await;
    let nodes = ["q0", "i0", "i1"];
    for node in nodes {
        assert_eq!(cluster.tenant(node, "a").lines(stream).await.len(), 4, "{node}");
    }
    // Times of deletion requests are whole seconds in the past, so the second of the lines must be
    // over.
    tokio::time::sleep(std::time::Duration::from_secs(1)).await;
    let (start, end) = ((now_ns() / 1_000_000_000 - 3_600).to_string(), (now_ns() / 1_000_000_000).to_string());
    let params = [("query", stream), ("start", &start), ("end", &end)];
    let target = tailwater_integration::client::target("/loki/api/v1/delete", &params);
    let reply = cluster.tenant("i1", "a").send("POST", &target, &[], "").await;
    assert_eq!(reply.status, 204, "{}", reply.text());
    for node in nodes {
        let client = cluster.tenant(node, "a");
        eventually("what was deleted to be gone everywhere", async || client.lines(stream).await.is_empty()).await;
        assert_eq!(client.lines(r#"{app="kept"}"#).await.len(), 4, "{node}");
        assert_eq!(cluster.tenant(node, "b").lines(stream).await.len(), 1, "{node}: another tenant's");
        let requests = client.get("/loki/api/v1/delete").await.text();
        assert!(requests.contains("gone"), "{node} does not list the request: {requests}");
    }
}
