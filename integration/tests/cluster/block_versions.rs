//! The version of the blocks of new stores, and members that hold it back.

use serde_json::json;
use tailwater_integration::block_versions::{
    STAYS_AT_VERSION_1, listed_versions, wait_for_version, write_marker, written_version,
};
use tailwater_integration::cluster::{Cluster, Role, Settings};
use tailwater_integration::s3::S3Server;
use tailwater_integration::{Batch, Server, eventually, now_ns, server};

use crate::{S3_SERVER, flush};

const STREAM: &str = r#"{app="t"}"#;

async fn add_block(server: &Server) {
    server.tenant("a").push_ok(&Batch::one(STREAM, "a line")).await;
    flush(&server.client()).await;
}

/// Runs `tailwater cluster` at a server, and returns all output.
async fn command(server: &Server, args: &[&str]) -> String {
    let output = server::command([&["cluster"], args, &["--addr", &server.url()]].concat()).output().await.unwrap();
    String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn new_folder_has_version_2_at_every_start() {
    let server = Server::start().await;
    let home = server.home().clone();
    assert_eq!(written_version(&server).await, Some(2.0));
    add_block(&server).await;
    server.kill().await;

    let server = home.start().await;
    assert_eq!(written_version(&server).await, Some(2.0));
    assert!(!server.log().contains(STAYS_AT_VERSION_1));
    assert_eq!(listed_versions(&home.data().join("store")), [2].into());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn new_cluster_has_version_2_while_members_are_away() {
    let mut cluster = Cluster::start(S3_SERVER, Settings::new(), 2, 1).await;
    for (_, server) in cluster.running_nodes() {
        wait_for_version(server, 2).await;
    }

    cluster.kill_all().await;
    cluster.run("i0").await;
    cluster.converge().await;
    wait_for_version(cluster.server("i0"), 2).await;

    add_block(cluster.server("i0")).await;
    assert_eq!(listed_versions(&cluster.store().store_folder()), [2].into());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn new_store_that_is_down_at_the_start_gets_version_2() {
    let mut store = S3Server::start(S3_SERVER).await;
    store.set_fault("down").await;

    let mut cluster = Cluster::new(store, Settings::new().set("storage", "request_timeout: 1s"));
    cluster.populate(2, 0).await;
    cluster.tenant("i0", "a").push_ok(&Batch::one(STREAM, "early")).await;
    assert_eq!(written_version(cluster.server("i0")).await, Some(1.0));

    // The roster reaches the store before the marker does.
    cluster.store().set_fault("refuse PUT .block-version").await;
    eventually("the roster", async || !cluster.store().objects(".roster").is_empty()).await;
    cluster.store().set_fault("ok").await;

    for (_, server) in cluster.running_nodes() {
        wait_for_version(server, 2).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn setting_of_one_member_switches_the_cluster() {
    let store = S3Server::start(S3_SERVER).await;
    write_marker(&store.store_folder(), &json!({"version": 1, "block_version": 1}));

    let mut cluster = Cluster::new(store, Settings::new());
    cluster.define("fixed", Role::Ingester, &Settings::default().set("storage", "block_version: 1"));
    cluster.populate(1, 0).await;
    assert_eq!(written_version(cluster.server("i0")).await, Some(1.0));
    assert!(cluster.server("i0").log().contains(STAYS_AT_VERSION_1));

    cluster.define("q0", Role::Querier, &Settings::default().set("storage", "block_version: 2"));
    cluster.start_all().await;
    wait_for_version(cluster.server("i0"), 2).await;
    assert_eq!(written_version(cluster.server("fixed")).await, Some(1.0));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn dead_querier_holds_version_2_back_until_forgotten() {
    let label = format!("held-back-{}", now_ns());
    let store = S3Server::start(S3_SERVER).await;
    let folder = store.store_folder();
    let members = json!({"old": {"generation": 1, "max_block_version": 1}});
    write_marker(&folder, &json!({"version": 1, "block_version": 2, "clusters": {&label: members}}));

    let mut cluster = Cluster::new(store, Settings::new().set("compactor", "compaction_interval: 100ms"));
    for name in ["a", "b"] {
        cluster.define(name, Role::All, &Settings::default().set("memberlist", &format!("cluster_label: {label}")));
    }
    cluster.start_all().await;
    cluster.kill_all().await;
    cluster.start_all().await;

    let server = cluster.server("b");
    add_block(server).await;
    assert_eq!(listed_versions(&folder), [1].into());

    eventually("gossip to have had time to tell of it", async || command(server, &[]).await.contains("old\t")).await;
    let text = command(server, &[]).await;
    assert!(text.contains("old\taway\t") && text.contains("block version 2 is held back by old"), "{text}");
    assert!(text.contains("tailwater cluster forget old"), "{text}");

    let ring: serde_json::Value = serde_json::from_str(&command(server, &["--json"]).await).unwrap();
    let holder = json!({"name": "old", "max_block_version": 1, "alive": false});
    assert_eq!(ring["block_version"], json!({"writing": 1, "wanted": 2, "held_back_by": [holder]}));
    assert_eq!(ring["members"][0]["max_block_version"], 2);
    assert!(server.client().get("/ring").await.text().contains("<td>old<td"));

    assert!(command(server, &["forget", "old"]).await.contains("old no longer holds back"));
    assert!(command(server, &["forget", "old"]).await.contains("no WAL is waiting"));
    for (_, server) in cluster.running_nodes() {
        wait_for_version(server, 2).await;
    }

    eventually("the block to be converted", async || listed_versions(&folder) == [2].into()).await;
    assert_eq!(server.tenant("a").lines(STREAM).await.len(), 1);
    cluster.assert_healthy();
}
