//! Tails with resume tokens continue at any querier after nodes, or all of them, have ended.

use std::time::Duration;

use tailwater_integration::cluster::{Cluster, Settings};
use tailwater_integration::cluster_load::{ClusterLoad, ClusterLoadOptions};
use tailwater_integration::{ResumingTail, seeds};

use crate::{
    LOAD, Probe, S3_SERVER, assert_exact, finish, note, pause, shared, wait_for_acknowledged, wait_until_complete,
    with_two_replicas,
};

/// Maximum duration of a push with all its retries during a rolling restart.
const PUSH_TIMEOUT: Duration = Duration::from_secs(20);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tail_resumes_at_another_querier_and_after_a_full_restart() {
    for seed in seeds::for_test("cluster-resume") {
        let mut cluster = Cluster::start(S3_SERVER, Settings::new(), 2, 2).await;
        let ledger = shared(seed);
        let watch = ResumingTail::open(cluster.directory(), &["q0", "q1"], "a", LOAD).await;
        // Only push to nodes that stay up at first.
        let shape = ClusterLoadOptions {
            tenants: vec!["a".to_owned()],
            nodes: vec!["i0".to_owned(), "i1".to_owned()],
            pushers: 3,
            ..ClusterLoadOptions::default()
        };
        let pushers = ClusterLoad::start(cluster.directory(), &ledger, &shape, seed);
        watch.until("a first token", |kept| kept.token.is_some() && kept.lines.len() > 200).await;
        cluster.kill("q0").await;
        watch
            .until("the tail at the other querier", |kept| kept.served_by.last().is_some_and(|node| node == "q1"))
            .await;
        let seen = watch.inspect(|kept| kept.lines.len());
        watch.until("lines there", |kept| kept.lines.len() > seen + 200).await;
        let outcome = pushers.stop().await;
        assert_exact("at the other querier", &watch, "a", &ledger).await;
        assert_eq!(outcome.statuses.keys().copied().collect::<Vec<_>>(), [204], "nobody who is pushed to has died");
        cluster.start_all().await;

        for round in 0..seeds::short_or_long(1, 5) {
            let shape = ClusterLoadOptions { prefix: format!("r{round}"), ..shape.clone() };
            let pushers = ClusterLoad::start(cluster.directory(), &ledger, &shape, seed + 1 + round);
            wait_for_acknowledged(&ledger, 300).await;
            cluster.kill_all().await;
            pause(200).await;
            cluster.start_all().await;
            wait_for_acknowledged(&ledger, 300).await;
            let outcome = pushers.stop().await;
            assert_exact(&format!("all killed, round {round}"), &watch, "a", &ledger).await;
            for node in ["q0", "q1", "i1"] {
                wait_until_complete(&format!("all killed, round {round}"), &cluster, node, &ledger).await;
            }
            note(&format!("{outcome:?}"));
        }
        note(&format!("served by {:?}", watch.stop().await.served_by));
        finish(&mut cluster, &ledger, &outcome).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rolling_restart_loses_nothing() {
    for seed in seeds::for_test("cluster-rolling") {
        let mut cluster = Cluster::start(S3_SERVER, with_two_replicas(), 3, 2).await;
        let ledger = shared(seed);
        let watches = [
            ("a", ResumingTail::open(cluster.directory(), &["q0", "q1"], "a", LOAD).await),
            ("b", ResumingTail::open(cluster.directory(), &["q1", "q0"], "b", LOAD).await),
        ];
        let pushers = ClusterLoad::start(
            cluster.directory(),
            &ledger,
            &ClusterLoadOptions { routes: false, ..ClusterLoadOptions::default() },
            seed,
        );
        for (_, watch) in &watches {
            watch.until("a first token", |kept| kept.token.is_some()).await;
        }
        let probe = Probe::start(cluster.directory(), "q1", "b", &ledger);
        for node in ["i0", "q0", "i1", "i2", "q1"] {
            wait_for_acknowledged(&ledger, 150).await;
            let (status, log) = cluster.terminate(node).await;
            assert_eq!(status.code(), Some(0), "{node}: {log}");
            wait_for_acknowledged(&ledger, 50).await;
            cluster.run(node).await;
            cluster.converge().await;
        }
        wait_for_acknowledged(&ledger, 150).await;
        let outcome = pushers.stop().await;
        for (tenant, watch) in &watches {
            assert_exact("restarted one by one", watch, tenant, &ledger).await;
            note(&format!("served by {:?}", watch.inspect(|kept| kept.served_by.clone())));
        }
        for node in ["q0", "q1", "i0"] {
            wait_until_complete("restarted one by one", &cluster, node, &ledger).await;
        }
        note(&format!("{:?}", probe.stop().await));
        seeds::assert_quick("the longest push", outcome.longest, PUSH_TIMEOUT);
        finish(&mut cluster, &ledger, &outcome).await;
    }
}
