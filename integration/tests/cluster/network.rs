//! Nodes in network namespaces that lose packets: at random, in one direction, or all.
//!
//! The test is skipped if namespaces cannot be created; see [`tailwater_integration::skip`].

use tailwater_integration::cluster::Cluster;
use tailwater_integration::cluster_load::{ClusterLoad, ClusterLoadOptions};
use tailwater_integration::netns::TestNetwork;
use tailwater_integration::s3::S3Server;
use tailwater_integration::{ResumingTail, seeds};

use crate::{
    LOAD, Probe, S3_SERVER, assert_exact, finish, note, pause, shared, wait_for_acknowledged, wait_until_complete,
    with_two_replicas,
};

/// Numbers of the nodes in the network.
const I0: usize = 0;
const I1: usize = 1;
const I2: usize = 2;
const Q0: usize = 3;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn packet_loss_loses_no_line() {
    let net = match TestNetwork::new(5) {
        Ok(net) => net,
        Err(reason) => return tailwater_integration::skip("packet_loss_loses_no_line", &reason),
    };
    for seed in seeds::for_test("cluster-network") {
        let store = S3Server::start_on(S3_SERVER, net.host_ip()).await;
        let mut cluster = Cluster::new(store, with_two_replicas()).with_network(net.clone());
        cluster.populate(3, 2).await;
        let ledger = shared(seed);
        let near = ResumingTail::open(cluster.directory(), &["q0"], "a", LOAD).await;
        let far = ResumingTail::open(cluster.directory(), &["q1"], "b", LOAD).await;
        let probe = Probe::start(cluster.directory(), "q1", "a", &ledger);
        // Each check reads all lines so far, so the pushes of this long test are small.
        let load = ClusterLoadOptions { lines: seeds::short_or_long(8, 3), ..ClusterLoadOptions::default() };
        let pushers = ClusterLoad::start(cluster.directory(), &ledger, &load, seed);
        for round in 0..seeds::short_or_long(1, 5) {
            for percent in [5, 20] {
                net.drop_packets(percent).unwrap();
                pause(3_000).await;
                net.heal().unwrap();
                assert_recovered(&cluster, &ledger, &format!("seed {seed}, round {round}, {percent} % lost")).await;
            }

            // i1 gets no packets from i0, but i0 gets those from i1.
            net.block(I0, I1).unwrap();
            pause(4_000).await;
            net.heal().unwrap();
            assert_recovered(&cluster, &ledger, &format!("seed {seed}, round {round}, i0 not heard by i1")).await;

            // An isolated querier: its tails get a notice, and all lines after it is back.
            let seen = near.inspect(|kept| kept.notices.len());
            net.isolate(Q0).unwrap();
            near.until("a notice at the querier that is alone", |kept| {
                kept.notices[seen..].iter().any(|(_, notice)| notice["type"] == "away")
            })
            .await;
            net.heal().unwrap();
            assert_recovered(&cluster, &ledger, &format!("seed {seed}, round {round}, q0 alone")).await;

            // An isolated ingester cannot acknowledge pushes.
            net.isolate(I2).unwrap();
            pause(4_000).await;
            net.heal().unwrap();
            assert_recovered(&cluster, &ledger, &format!("seed {seed}, round {round}, i2 alone")).await;
        }
        let outcome = pushers.stop().await;
        assert_exact("healed", &near, "a", &ledger).await;
        assert_exact("healed", &far, "b", &ledger).await;
        for node in ["q0", "i0", "i2"] {
            wait_until_complete("healed", &cluster, node, &ledger).await;
        }
        let answers = probe.stop().await;
        note(&format!("{answers:?}"));
        finish(&mut cluster, &ledger, &outcome).await;
    }
}

/// Waits until all members see each other again, and checks that pushes are accepted and no line is
/// missing.
async fn assert_recovered(cluster: &Cluster, ledger: &tailwater_integration::load::SharedLedger, when: &str) {
    cluster.converge().await;
    wait_for_acknowledged(ledger, 200).await;
    for node in ["q0", "q1"] {
        wait_until_complete(when, cluster, node, ledger).await;
    }
}
