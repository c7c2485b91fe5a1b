//! Members that run and do not work, as `tailwater cluster --check` and queries see them. The
//! simulation in `pkg/server` has all sicknesses.

use tailwater_integration::cluster::{Cluster, Role, Settings};
use tailwater_integration::{Batch, eventually};

use crate::roster::{STREAM, command, complete, query};
use crate::{S3_SERVER, pause, with_two_replicas};

/// Waits until the check fails at every running member, with a text.
async fn expect_trouble(cluster: &Cluster, text: &str) {
    for (name, _) in cluster.running_nodes() {
        eventually(text, async || {
            let (code, output) = command(cluster, name, &["--check"]).await;
            code == 1 && output.contains(text)
        })
        .await;
        let (code, output) = command(cluster, name, &[]).await;
        assert!(code == 0 && !output.contains("cluster forget"), "{output}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn check_fails_while_an_ingester_is_missing() {
    let mut cluster = Cluster::start(S3_SERVER, with_two_replicas(), 2, 1).await;
    cluster.terminate("i1").await;
    expect_trouble(&cluster, "pushes fail for lack of replicas").await;

    cluster.run("i1").await;
    eventually("a check without a finding", async || command(&cluster, "q0", &["--check"]).await.0 == 0).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn both_sides_name_a_mistyped_secret() {
    let mut cluster = Cluster::start(S3_SERVER, Settings::new(), 2, 0).await;
    cluster.define("mistyped", Role::Querier, &Settings::default().set("cluster", "secret: another-secret"));
    cluster.run("mistyped").await;
    expect_trouble(&cluster, "give all members the same cluster.secret").await;
    assert!(cluster.server("mistyped").log().contains("cluster.secret"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn both_sides_name_a_missing_secret() {
    let mut cluster = Cluster::start(S3_SERVER, Settings::new(), 1, 0).await;
    cluster.tenant("i0", "a").push_ok(&Batch::one(STREAM, "on i0")).await;
    cluster.define("open", Role::Querier, &Settings::default().set("cluster", "secret: ''"));
    cluster.run("open").await;
    for name in ["i0", "open"] {
        eventually(name, async || command(&cluster, name, &[]).await.1.contains("cluster.secret")).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn query_outlasts_a_pause_of_an_ingester() {
    let cluster = Cluster::start(S3_SERVER, with_two_replicas(), 2, 1).await;
    cluster.tenant("i1", "a").push_ok(&Batch::one(STREAM, "on i1")).await;
    cluster.pause("i1").await;
    let (answer, ()) = tokio::join!(query(&cluster, "q0"), async {
        pause(800).await;
        cluster.resume("i1").await;
    });
    assert_eq!(answer, complete(&["on i1"]));
}
