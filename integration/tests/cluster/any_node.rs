//! A healthy cluster: every node accepts pushes and answers for all logs, open tails follow a new
//! ingester, and tenants are separate.

use std::time::{Duration, Instant};

use tailwater_integration::cluster::{Cluster, Role, Settings};
use tailwater_integration::cluster_load::{ClusterLoad, ClusterLoadOptions};
use tailwater_integration::{ResumingTail, eventually, now_ns, seeds, server};

use crate::{
    LOAD, S3_SERVER, assert_exact, assert_exact_since, finish, note, shared, wait_until_balanced, wait_until_complete,
};

/// Time until an open tail has lines of a new ingester. The goal is one second; the rest allows for
/// a busy machine.
const FOLLOW_TIMEOUT: Duration = Duration::from_secs(5);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_node_accepts_pushes_and_answers_for_all() {
    for seed in seeds::for_test("cluster-any-node") {
        let mut cluster = Cluster::start(S3_SERVER, Settings::new(), 3, 2).await;
        let ledger = shared(seed);
        let mut watches = Vec::new();
        for (node, tenant) in [("q0", "a"), ("q1", "b"), ("i1", "a")] {
            watches.push((node, tenant, ResumingTail::open(cluster.directory(), &[node], tenant, LOAD).await));
        }
        let pushers = ClusterLoad::start(cluster.directory(), &ledger, &ClusterLoadOptions::default(), seed);
        tokio::time::sleep(Duration::from_secs(2)).await;
        let outcome = pushers.stop().await;
        assert_eq!(outcome.statuses.keys().copied().collect::<Vec<_>>(), [204], "{:?}", outcome.refusals);
        for (node, tenant, watch) in &watches {
            assert_exact(node, watch, tenant, &ledger).await;
        }
        for node in ["q0", "q1", "i0", "i1", "i2"] {
            wait_until_complete("every node", &cluster, node, &ledger).await;
            check_metadata_queries(&cluster, node).await;
        }
        assert_all_logs_have_lines(&cluster).await;

        // Add an ingester while the tails are open.
        cluster.define("i3", Role::Ingester, &Settings::default());
        cluster.run("i3").await;
        cluster.server("i3").ready().await;
        let begun = Instant::now();
        let (batch, receipt) =
            ledger.lock().push("a", &[("new", now_ns())], 1, &mut tailwater_integration::lines::TestRng::new(1));
        cluster.tenant("i3", "a").push_ok(&batch).await;
        ledger.lock().acknowledge(&receipt);
        let watch = &watches[0].2;
        watch
            .until("a line of the new ingester", |kept| kept.lines.iter().any(|l| l.line.starts_with("part=new ")))
            .await;
        let took = begun.elapsed();
        note(&format!("a tail had the first line of a new ingester after {took:?}"));
        seeds::assert_quick("following a new ingester", took, FOLLOW_TIMEOUT);
        cluster.converge().await;
        wait_until_complete("with a new one", &cluster, "q1", &ledger).await;

        // A tail without a start gets the lines pushed from then on, after a page of history.
        let earlier = ledger.lock().clone();
        let late = ResumingTail::open(cluster.directory(), &["q1"], "b", LOAD).await;
        let shape = ClusterLoadOptions { prefix: "late".to_owned(), ..ClusterLoadOptions::default() };
        let pushers = ClusterLoad::start(cluster.directory(), &ledger, &shape, seed + 1);
        crate::wait_for_acknowledged(&ledger, 300).await;
        pushers.stop().await;
        assert_exact_since("late", &late, "b", &ledger, Some(&earlier)).await;
        for (node, tenant, watch) in &watches {
            assert_exact(node, watch, tenant, &ledger).await;
            wait_until_balanced(&cluster.tenant(node, tenant)).await;
        }
        cluster_is_printed(&cluster).await;
        finish(&mut cluster, &ledger, &outcome).await;
    }
}

/// Checks that labels, series and statistics cover all logs, separately for each tenant.
async fn check_metadata_queries(cluster: &Cluster, node: &str) {
    for tenant in ["a", "b"] {
        let (client, first) = (cluster.tenant(node, tenant), cluster.tenant("q0", tenant));
        for (path, params) in [
            ("/loki/api/v1/label/part/values", vec![]),
            ("/loki/api/v1/series", vec![("match[]", LOAD)]),
            ("/loki/api/v1/index/stats", vec![("query", LOAD)]),
        ] {
            let answers = [client.get_with(path, &params).await.json(), first.get_with(path, &params).await.json()];
            let sorted = answers.map(|mut answer| {
                if let Some(data) = answer["data"].as_array_mut() {
                    data.sort_by_key(ToString::to_string);
                }
                answer
            });
            assert_eq!(sorted[0], sorted[1], "{path} at {node}");
        }
        let parts = client.get("/loki/api/v1/label/part/values").await.text();
        let other = if tenant == "a" { "p1s" } else { "p0s" };
        assert!(!parts.contains(other), "{node}, tenant {tenant}: parts of another one: {parts}");
    }
}

/// Checks that every ingester has received a part of the load.
async fn assert_all_logs_have_lines(cluster: &Cluster) {
    for node in ["i0", "i1", "i2"] {
        let head = tailwater_integration::read::metric(&cluster.server(node).client(), "tailwater_log_head").await;
        assert!(head.unwrap_or(0.0) >= 1.0, "{node} has no lines");
    }
}

/// Checks that `tailwater cluster` and `/ring` list every member.
async fn cluster_is_printed(cluster: &Cluster) {
    let url = cluster.server("q1").url();
    let output = server::command(["cluster", "--addr", &url]).output().await.unwrap();
    let stdout = String::from_utf8_lossy(&output.stdout).into_owned();
    assert!(output.status.success(), "{stdout} {}", String::from_utf8_lossy(&output.stderr));
    for (name, server) in cluster.running_nodes() {
        assert!(stdout.contains(name), "{name} is not in what `tailwater cluster` says: {stdout}");
        eventually("a page at /ring", async || {
            let page = server.client().get("/ring").await;
            page.status == 200 && ["i0", "i3", "q1"].iter().all(|name| page.text().contains(name))
        })
        .await;
    }
}
