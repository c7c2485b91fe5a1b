//! Two replicas of every line: one of three ingesters dies, pauses or is lost for good, and neither
//! tails nor queries miss an acknowledged line.

use tailwater_integration::cluster::{Cluster, Role};
use tailwater_integration::cluster_load::{ClusterLoad, ClusterLoadOptions};
use tailwater_integration::lines::TestRng;
use tailwater_integration::{ResumingTail, eventually, seeds};

use crate::{
    LOAD, Probe, S3_SERVER, assert_exact, finish, note, pause, shared, wait_for_acknowledged, wait_until_complete,
    with_two_replicas,
};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn replicas_survive_a_dead_or_paused_ingester() {
    for seed in seeds::for_test("cluster-replicas") {
        let mut numbers = TestRng::new(seed);
        // Each check reads all lines while more arrive, so the rounds of one cluster take ever
        // longer.
        for _ in 0..seeds::short_or_long(1, 7) {
            kill_and_pause_ingesters(seed, &mut numbers).await;
        }
    }
}

async fn kill_and_pause_ingesters(seed: u64, numbers: &mut TestRng) {
    let mut cluster = Cluster::start(S3_SERVER, with_two_replicas(), 3, 1).await;
    let ledger = shared(seed);
    let watches = [
        ("a", ResumingTail::open(cluster.directory(), &["q0"], "a", LOAD).await),
        ("b", ResumingTail::open(cluster.directory(), &["q0"], "b", LOAD).await),
    ];
    let pushers = ClusterLoad::start(cluster.directory(), &ledger, &ClusterLoadOptions::default(), seed);
    let probe = Probe::start(cluster.directory(), "q0", "a", &ledger);
    for round in 0..seeds::short_or_long(1, 3) {
        wait_for_acknowledged(&ledger, 300).await;
        let victim = format!("i{}", numbers.below(3));
        let when = format!("seed {seed}, round {round}, {victim} killed");
        pause(numbers.below(200)).await;
        cluster.kill(&victim).await;
        // Pushes continue. Lines of the dead ingester come from its replica.
        wait_for_acknowledged(&ledger, 300).await;
        wait_until_complete(&when, &cluster, "q0", &ledger).await;
        cluster.run(&victim).await;
        cluster.converge().await;

        wait_for_acknowledged(&ledger, 300).await;
        let victim = format!("i{}", numbers.below(3));
        let when = format!("seed {seed}, round {round}, {victim} stopped");
        cluster.pause(&victim).await;
        pause(3_000).await;
        cluster.resume(&victim).await;
        wait_for_acknowledged(&ledger, 300).await;
        wait_until_complete(&when, &cluster, "q0", &ledger).await;
        cluster.converge().await;
    }
    let outcome = pushers.stop().await;
    for (tenant, watch) in &watches {
        assert_exact(&format!("seed {seed}"), watch, tenant, &ledger).await;
    }
    for node in ["q0", "i0", "i1", "i2"] {
        wait_until_complete("at last", &cluster, node, &ledger).await;
    }
    probe.wait_for_complete(6).await;
    let answers = probe.stop().await;
    note(&format!("{answers:?}"));
    finish(&mut cluster, &ledger, &outcome).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn orphaned_log_is_adopted() {
    for seed in seeds::for_test("cluster-orphans") {
        let settings = with_two_replicas().set("ingester", "orphan_after: 2s");
        let mut cluster = Cluster::start(S3_SERVER, settings, 3, 1).await;
        let ledger = shared(seed);
        let watch = ResumingTail::open(cluster.directory(), &["q0"], "a", LOAD).await;
        let shape = ClusterLoadOptions { tenants: vec!["a".to_owned()], ..ClusterLoadOptions::default() };
        let pushers = ClusterLoad::start(cluster.directory(), &ledger, &shape, seed);
        wait_for_acknowledged(&ledger, 800).await;
        cluster.kill("i2").await;
        cluster.forget("i2");
        wait_for_acknowledged(&ledger, 200).await;
        let outcome = pushers.stop().await;
        wait_until_complete("from the copies", &cluster, "q0", &ledger).await;
        assert!(cluster.store().objects(".blk").is_empty(), "blocks were cut before an orphan was one");
        // Nodes with replicas flush them into blocks.
        eventually("blocks of the orphan", async || !cluster.store().objects(".blk").is_empty()).await;
        wait_until_complete("while it becomes blocks", &cluster, "q0", &ledger).await;
        // The orphaned log is adopted completely, also by nodes that never knew its owner.
        cluster.kill_all().await;
        cluster.start_all().await;
        for node in ["q0", "i0", "i1"] {
            wait_until_complete("all started again", &cluster, node, &ledger).await;
        }
        assert_exact("after all", &watch, "a", &ledger).await;
        // A new node may use the name.
        cluster.add("i2", Role::Ingester).await;
        let pushers = ClusterLoad::start(
            cluster.directory(),
            &ledger,
            &ClusterLoadOptions { prefix: "new".to_owned(), ..shape },
            seed + 1,
        );
        wait_for_acknowledged(&ledger, 300).await;
        pushers.stop().await;
        wait_until_complete("with a new one", &cluster, "q0", &ledger).await;
        assert_exact("with a new one", &watch, "a", &ledger).await;
        finish(&mut cluster, &ledger, &outcome).await;
    }
}

/// Pushes to a node whose only follower is down are refused within the timeout.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pushes_without_a_replica_are_refused() {
    let mut cluster = Cluster::start(S3_SERVER, with_two_replicas(), 2, 1).await;
    let ledger = shared(1);
    cluster.kill("i1").await;
    let (batch, receipt) = ledger.lock().push("a", &[("x", tailwater_integration::now_ns())], 3, &mut TestRng::new(1));
    let client = cluster.tenant("i0", "a");
    let reply = client.push(&batch).await;
    note(&format!("{} {}", reply.status, reply.text()));
    assert_eq!((reply.status, reply.header("retry-after").is_empty()), (503, false), "{}", reply.text());
    // With the follower back, the push is accepted. A query returns its lines once, although they
    // were stored before.
    cluster.run("i1").await;
    cluster.converge().await;
    ledger.lock().record_resend(&receipt);
    eventually("the push to be taken", async || client.push(&batch).await.status == 204).await;
    ledger.lock().acknowledge(&receipt);
    wait_until_complete("sent again", &cluster, "q0", &ledger).await;
    cluster.assert_healthy();
}
