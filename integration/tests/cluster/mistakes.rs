//! Members with an older folder, another store, a name in use, or no way to the others.

use tailwater_integration::cluster::{Cluster, Role, Settings, active_members};
use tailwater_integration::s3::S3Server;
use tailwater_integration::wal_files::copy_folder;
use tailwater_integration::{Batch, Server, eventually, eventually_ok};

use crate::roster::{STREAM, command, complete, query};
use crate::{S3_SERVER, flush, with_two_replicas};

async fn push(cluster: &Cluster, node: &str, line: &str) {
    cluster.tenant(node, "a").push_ok(&Batch::one(STREAM, line)).await;
}

/// Waits for an answer of `i0` without a warning, which must have exactly these lines.
async fn assert_lines(cluster: &Cluster, lines: &[&str]) {
    eventually_ok("an answer without a warning", async || {
        let answer = query(cluster, "i0").await;
        if !answer.as_ref().is_ok_and(|(_, warnings)| warnings.is_empty()) {
            return Err(format!("{answer:?}"));
        }
        assert_eq!(answer, complete(lines));
        Ok(())
    })
    .await;
}

async fn assert_refuses(server: &Server, reason: &str) {
    eventually(reason, async || server.client().get("/ready").await.text().contains(reason)).await;
    let reply = server.tenant("a").push(&Batch::one(STREAM, "refused")).await;
    assert!(reply.status == 503 && reply.text().contains(reason), "{} {}", reply.status, reply.text());
}

async fn wait_for_advice(cluster: &Cluster, advice: &str) {
    eventually(advice, async || command(cluster, "i0", &[]).await.1.contains(advice)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn older_folder_and_its_clone_begin_new_logs() {
    let mut cluster = Cluster::start(S3_SERVER, Settings::new(), 2, 0).await;
    let mut tail = cluster.tenant("i0", "a").tail(&[("query", STREAM)]).await;
    push(&cluster, "i1", "1").await;
    cluster.terminate("i1").await;
    cluster.define("clone", Role::Ingester, &Settings::default());
    copy_folder(cluster.data("i1"), cluster.data("clone"));

    cluster.run("i1").await;
    cluster.converge().await;
    push(&cluster, "i1", "2").await;
    push(&cluster, "i1", "3").await;
    cluster.terminate("i1").await;
    copy_folder(cluster.data("clone"), cluster.data("i1"));
    cluster.start_all().await;

    let all = ["1", "2", "3", "4", "5"];
    push(&cluster, "i1", "4").await;
    push(&cluster, "clone", "5").await;
    let mut tailed: Vec<_> = tail.lines(all.len()).await.into_iter().map(|line| line.line).collect();
    tailed.sort();
    assert_eq!(tailed, all);
    for node in ["i1", "clone"] {
        flush(&cluster.server(node).client()).await;
        assert_lines(&cluster, &all).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn snapshot_that_only_a_replica_can_tell_refuses_pushes_until_a_restart() {
    let mut cluster = Cluster::start(S3_SERVER, with_two_replicas(), 2, 0).await;
    // Until the roster names a replica, readers rightly wait for the copy that the snapshot
    // replaces.
    let roster = cluster.store().store_folder().join(".roster");
    eventually("the roster to name the replica", async || {
        std::fs::read_to_string(&roster).unwrap_or_default().contains(r#""holders":["i0"]"#)
    })
    .await;
    push(&cluster, "i1", "1").await;
    cluster.store().set_fault("refuse PUT .logs/").await;
    let wal = cluster.data("i1").join("wal");
    let snapshot = wal.with_file_name("snapshot");
    copy_folder(&wal, &snapshot);
    push(&cluster, "i1", "2").await;
    cluster.kill("i1").await;
    cluster.store().set_fault("ok").await;

    // The files of a volume's snapshot have the inodes of the originals.
    std::fs::rename(wal.join("anchor"), snapshot.join("anchor")).unwrap();
    std::fs::remove_dir_all(&wal).unwrap();
    std::fs::rename(snapshot, wal).unwrap();
    cluster.run("i1").await;
    assert_refuses(cluster.server("i1"), "a clone of this data directory").await;

    cluster.terminate("i1").await;
    cluster.start_all().await;
    push(&cluster, "i1", "3").await;
    assert_lines(&cluster, &["1", "2", "3"]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn member_with_another_store_is_refused_and_named() {
    let mut cluster = Cluster::start(S3_SERVER, Settings::new(), 2, 0).await;
    let other = S3Server::start(S3_SERVER).await;
    push(&cluster, "i1", "1").await;
    cluster.kill("i1").await;
    cluster.define("new", Role::Ingester, &Settings::default());

    for node in ["i1", "new"] {
        cluster.set_store(node, Some(&other));
        cluster.run(node).await;
        assert_refuses(cluster.server(node), "has another store than i0").await;
        wait_for_advice(&cluster, &format!("warning: {node} at ")).await;
        assert!(query(&cluster, node).await.unwrap().1.contains("has another store"));
    }
    push(&cluster, "i0", "2").await;

    for node in ["i1", "new"] {
        cluster.terminate(node).await;
        cluster.set_store(node, None);
    }
    assert_eq!(other.objects(".blk").len(), 0);
    cluster.start_all().await;
    assert_lines(&cluster, &["1", "2"]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn clusters_that_hear_each_other_stay_apart() {
    let label = Settings::default().set("memberlist", &format!("cluster_label: both-{}", std::process::id()));
    let mut clusters = Vec::new();
    for second in ["left", "right"] {
        let mut cluster = Cluster::new(S3Server::start(S3_SERVER).await, Settings::new());
        cluster.define("i0", Role::Ingester, &label);
        cluster.define(second, Role::Ingester, &label);
        cluster.start_all().await;
        clusters.push((cluster, second));
    }

    // A member of the one comes back with a seed that now belongs to the other.
    let home = clusters[0].0.server("left").home().clone();
    clusters[0].0.terminate("left").await;
    let _left = home.arg("--join").arg(clusters[1].0.seeds()[0].to_string()).start().await;

    for (cluster, second) in &clusters {
        wait_for_advice(cluster, "warning: i0 at ").await;
        let own = ["i0", second].map(str::to_owned).into();
        eventually("only its own members", async || active_members(&cluster.server("i0").client()).await == own).await;
        push(cluster, "i0", second).await;
        assert_lines(cluster, &[second]).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn member_that_loses_its_name_flushes_and_waits() {
    let mut cluster = Cluster::start(S3_SERVER, Settings::new(), 2, 0).await;
    push(&cluster, "i1", "1").await;
    cluster.define("twin", Role::Ingester, &Settings::default().set("memberlist", "node_name: i1"));
    cluster.run("twin").await;

    assert_refuses(cluster.server("i1"), "has taken the name of this one").await;
    wait_for_advice(&cluster, "a second node named i1").await;
    assert_lines(&cluster, &["1"]).await;

    cluster.terminate("twin").await;
    cluster.converge().await;
    push(&cluster, "i1", "2").await;
    assert_lines(&cluster, &["1", "2"]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_a_new_member_waits_until_somebody_knows_it() {
    let mut store = S3Server::start(S3_SERVER).await;
    let nobody = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
    let mut home = store.server_config("").arg("--join").arg(nobody.local_addr().unwrap().to_string());
    home = home.arg("--grpc-listen=127.0.0.1:0").arg("--gossip-listen=127.0.0.1:0");

    store.set_fault("down").await;
    home.launch().await.kill().await;
    let server = home.launch().await;
    assert_refuses(&server, "has reached neither the store nor another member").await;
    store.set_fault("ok").await;
    server.ready().await;
    server.kill().await;

    store.set_fault("down").await;
    home.start().await.tenant("a").push_ok(&Batch::one(STREAM, "1")).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn killed_member_that_returns_under_another_name_is_not_awaited() {
    let mut cluster = Cluster::start(S3_SERVER, Settings::new(), 2, 0).await;
    push(&cluster, "i1", "1").await;
    cluster.kill("i1").await;

    cluster.define("renamed", Role::Ingester, &Settings::default());
    std::fs::rename(cluster.data("i1"), cluster.data("renamed")).unwrap();
    cluster.run("renamed").await;
    assert_lines(&cluster, &["1"]).await;
}
