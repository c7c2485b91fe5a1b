//! An ingester dies in a cluster without replicas: only its own lines are unavailable, and they are
//! back after its restart.

use tailwater_integration::cluster::{Cluster, Role, Settings};
use tailwater_integration::cluster_load::{ClusterLoad, ClusterLoadOptions};
use tailwater_integration::{ResumingTail, eventually, seeds};

use crate::{
    LOAD, Probe, S3_SERVER, assert_exact, assert_exact_since, finish, note, shared, verdict, wait_for_acknowledged,
    wait_until_complete,
};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unreplicated_lines_are_back_after_a_restart() {
    for seed in seeds::for_test("cluster-deaths") {
        let mut cluster = Cluster::start(S3_SERVER, Settings::new(), 3, 1).await;
        let strict = Settings::default().set("querier", "allow_partial: false");
        cluster.define("strict", Role::Querier, &strict);
        cluster.start_all().await;
        let ledger = shared(seed);
        let watch = ResumingTail::open(cluster.directory(), &["q0"], "a", LOAD).await;
        let shape = ClusterLoadOptions { tenants: vec!["a".to_owned()], pushers: 3, ..ClusterLoadOptions::default() };
        let pushers = ClusterLoad::start(cluster.directory(), &ledger, &shape, seed);
        wait_for_acknowledged(&ledger, 500).await;
        cluster.kill("i1").await;
        watch.until("a notice that a log is away", |kept| kept.noticed("away")).await;

        // Lines of the other ingesters continue.
        let seen = watch.inspect(|kept| kept.lines.len());
        watch.until("lines of the others", |kept| kept.lines.len() > seen + 200).await;
        // A new tail opens without the dead ingester.
        let late = ResumingTail::open(cluster.directory(), &["q0"], "a", LOAD).await;
        // Lines that are made from here on have timestamps after the start of that tail.
        let earlier = ledger.lock().clone();
        late.until("lines of the others in a new tail", |kept| kept.lines.len() > 200).await;
        late.until("a notice in a new tail", |kept| kept.noticed("away")).await;

        // A query warns about missing lines and misses no others; one that must not be partial
        // fails. A push to a querier may have been stored by any ingester.
        let routes = ["i0", "i2"].map(|name| format!("route={}", cluster.number(name)));
        let q0 = cluster.tenant("q0", "a");
        let mut lost = 0;
        eventually("a partial answer", async || {
            let (verdict, warnings) = verdict(&q0, "a", &ledger).await.unwrap();
            lost = verdict.lost.len();
            let others: Vec<_> =
                verdict.lost.iter().filter(|line| routes.iter().any(|route| line.ends_with(route))).collect();
            assert!(others.is_empty(), "lost of those who are there: {others:?}; {warnings:?}");
            assert!(warnings.is_empty() != (lost > 0), "{lost} lines are missing, and it is said: {warnings:?}");
            !warnings.is_empty()
        })
        .await;
        let strict = cluster.tenant("strict", "a");
        let refused = verdict(&strict, "a", &ledger).await.err();
        note(&format!("{lost} lines away; a query that must be whole: {refused:?}"));
        assert!(refused.as_ref().is_some_and(|text| text.starts_with('5')), "{refused:?}");

        // The ingester restarts with lines that the tails have not received.
        cluster.run("i1").await;
        cluster.converge().await;
        watch.until("a notice that it is back", |kept| kept.noticed("back")).await;
        let probe = Probe::start(cluster.directory(), "strict", "a", &ledger);
        wait_for_acknowledged(&ledger, 300).await;
        let outcome = pushers.stop().await;
        assert_exact("open all the time", &watch, "a", &ledger).await;
        assert_exact_since("opened while it was away", &late, "a", &ledger, Some(&earlier)).await;
        for node in ["q0", "strict", "i0"] {
            wait_until_complete("back again", &cluster, node, &ledger).await;
        }
        note(&format!("{:?}", probe.stop().await));
        finish(&mut cluster, &ledger, &outcome).await;
    }
}
