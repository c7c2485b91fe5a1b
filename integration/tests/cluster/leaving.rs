//! Nodes shut down gracefully: clients of their tails are sent to other nodes, pushes go elsewhere,
//! and their lines are in blocks.

use std::time::Duration;

use tailwater_integration::cluster::{Cluster, Settings};
use tailwater_integration::cluster_load::{ClusterLoad, ClusterLoadOptions};
use tailwater_integration::read::metric;
use tailwater_integration::{Batch, ResumingTail, eventually, seeds};

use crate::{LOAD, S3_SERVER, assert_exact, finish, note, shared, wait_for_acknowledged, wait_until_complete};

/// Maximum duration of a push with all its retries.
const PUSH_TIMEOUT: Duration = Duration::from_secs(10);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leaving_nodes_redirect_tails_and_flush() {
    for seed in seeds::for_test("cluster-leaving") {
        let settings =
            Settings::new().set("ingester", "wal: {sync: os, segment_mb: 1, keep_mb: 64, flush_on_shutdown: true}");
        let mut cluster = Cluster::start(S3_SERVER, settings, 3, 2).await;
        let ledger = shared(seed);
        let at_querier = ResumingTail::open(cluster.directory(), &["q1", "q0"], "a", LOAD).await;
        let at_ingester = ResumingTail::open(cluster.directory(), &["i2", "q0"], "a", LOAD).await;
        let shape =
            ClusterLoadOptions { tenants: vec!["a".to_owned()], routes: false, ..ClusterLoadOptions::default() };
        let pushers = ClusterLoad::start(cluster.directory(), &ledger, &shape, seed);
        for watch in [&at_querier, &at_ingester] {
            watch.until("a first token", |kept| kept.token.is_some()).await;
        }
        wait_for_acknowledged(&ledger, 300).await;
        for (node, watch) in [("q1", &at_querier), ("i2", &at_ingester)] {
            let (status, log) = cluster.terminate(node).await;
            assert_eq!(status.code(), Some(0), "{log}");
            watch
                .until("the tail at another node", |kept| kept.served_by.last().is_some_and(|last| last == "q0"))
                .await;
            let urls: Vec<_> = cluster.running_nodes().map(|(_, server)| server.url()).collect();
            watch.inspect(|kept| {
                let draining = kept.notices.iter().find(|(_, notice)| notice["type"] == "draining");
                let (_, notice) = draining.unwrap_or_else(|| {
                    panic!(
                        "{node} left without a word: {:?}; served by {:?}, ended {:?}",
                        kept.notices, kept.served_by, kept.end_reasons
                    )
                });
                let named = notice["nodes"].as_array().into_iter().flatten().any(|url| urls.iter().any(|u| url == u));
                assert!(named, "{notice} names nobody of {urls:?}");
            });
            wait_for_acknowledged(&ledger, 200).await;
        }
        // Nodes that left are not members.
        for (_, server) in cluster.running_nodes() {
            let left = |names: &std::collections::BTreeSet<String>| !names.contains("i2") && !names.contains("q1");
            eventually("the ring without them", async || {
                left(&tailwater_integration::cluster::active_members(&server.client()).await)
            })
            .await;
        }
        let outcome = pushers.stop().await;
        for watch in [&at_querier, &at_ingester] {
            assert_exact("after they left", watch, "a", &ledger).await;
        }
        for node in ["q0", "i0", "i1"] {
            wait_until_complete("after they left", &cluster, node, &ledger).await;
        }
        note(&format!("the longest push took {:?}", outcome.longest));
        seeds::assert_quick("the longest push", outcome.longest, PUSH_TIMEOUT);
        finish(&mut cluster, &ledger, &outcome).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn notices_name_dead_member_but_not_leaving_one() {
    let mut cluster = Cluster::start(S3_SERVER, Settings::new(), 3, 1).await;
    let watch = ResumingTail::open(cluster.directory(), &["q0"], "a", LOAD).await;
    for node in ["i0", "i1", "i2"] {
        cluster.tenant(node, "a").push_ok(&Batch::one(LOAD, node)).await;
    }
    watch.until("a first token", |kept| kept.token.is_some()).await;

    // The flush outlasts the time in which the end of the streams alone excuses the member.
    cluster.store().set_fault("hang 2 PUT manifest.json").await;
    let (status, log) = cluster.terminate("i2").await;
    assert_eq!(status.code(), Some(0), "{log}");

    cluster.kill("i1").await;
    watch.until("a notice that a log is away", |kept| kept.noticed("away")).await;
    watch.inspect(|kept| {
        let members: Vec<_> = kept.notices.iter().map(|(_, notice)| &notice["member"]).collect();
        assert_eq!(members, ["i1"], "{:?}", kept.notices);
    });
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn last_leaving_ingester_acknowledges_flushed_pushes() {
    let settings = Settings::new()
        .set("common", "replication_factor: 2")
        .set("ingester", "replication_timeout: 10m")
        .set("ingester", "wal: {flush_on_shutdown: true}");
    let mut cluster = Cluster::start(S3_SERVER, settings, 2, 1).await;
    let watch = ResumingTail::open(cluster.directory(), &["q0"], "a", LOAD).await;
    let ingester = cluster.tenant("i0", "a");
    let querier = cluster.tenant("q0", "a");
    ingester.push_ok(&Batch::one(LOAD, "replicated")).await;
    watch.until("a first token", |kept| kept.token.is_some()).await;
    cluster.terminate("i1").await;

    let direct = Batch::one(LOAD, "direct");
    let forwarded = Batch::one(LOAD, "forwarded");
    let leave = async {
        let waiting = async || metric(&ingester, "tailwater_replication_waiting_pushes").await == Some(2.0);
        eventually("two pushes that wait for a replica", waiting).await;
        let (status, log) = cluster.terminate("i0").await;
        assert_eq!(status.code(), Some(0), "{log}");
    };
    tokio::join!(ingester.push_ok(&direct), querier.push_ok(&forwarded), leave);

    // The owner stays away, and the replica that returns ends before the two pushes.
    cluster.run("i1").await;
    cluster.converge().await;
    let expected = ["direct", "forwarded", "replicated"];
    for node in ["q0", "i1"] {
        let mut lines: Vec<_> = cluster.tenant(node, "a").lines(LOAD).await.into_iter().map(|line| line.line).collect();
        lines.sort();
        assert_eq!(lines, expected, "{node}");
    }

    watch.until("all lines", |kept| kept.lines.len() >= expected.len()).await;
    let mut lines: Vec<_> = watch.stop().await.lines.into_iter().map(|line| line.line).collect();
    lines.sort();
    assert_eq!(lines, expected);
}
