//! The folders of two members with replicas of each other's logs. One was killed, one was stopped.

use std::path::Path;

use serde_json::Value;
use tailwater_integration::cluster::{Cluster, Role, Settings};
use tailwater_integration::fixtures::{cluster_settings, unpack};
use tailwater_integration::s3::S3Server;

use crate::{
    FIRST_RELEASE, FIRST_WITH_TIES, FIRST_WITH_VERSION_2, LAST_WITH_VERSION_1, S3_SERVER, assert_queries,
    assert_tokens, fixture_of, flush, push,
};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_continue_with_logs_and_replicas_of_the_release() {
    assert_members_continue(FIRST_RELEASE).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_continue_with_logs_and_replicas_of_fbbe21d() {
    assert_members_continue(LAST_WITH_VERSION_1).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_continue_with_logs_and_replicas_of_52df84b4() {
    assert_members_continue(FIRST_WITH_VERSION_2).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_continue_with_logs_and_replicas_of_2d01853a() {
    assert_members_continue(FIRST_WITH_TIES).await;
}

/// Returns the name under which a store has the records of its cluster.
fn cluster_label(store: &Path) -> String {
    let marker: Value = serde_json::from_slice(&std::fs::read(store.join(".block-version")).unwrap()).unwrap();
    marker["clusters"].as_object().unwrap().keys().next().unwrap().clone()
}

async fn assert_members_continue(release: &str) {
    let fixture = fixture_of(release, "cluster");
    let mut cluster = Cluster::new(S3Server::start(S3_SERVER).await, cluster_settings());
    let mut own = Settings::default();
    let has_store = ![FIRST_RELEASE, LAST_WITH_VERSION_1].contains(&release);
    if has_store {
        let store = cluster.store().store_folder();
        unpack(&fixture.join("store"), &store);
        own = own.set("memberlist", &format!("cluster_label: {}", cluster_label(&store)));
    }
    for name in ["i0", "i1"] {
        cluster.define(name, Role::All, &own);
        unpack(&fixture.join(name), cluster.data(name));
    }

    // One member has the lines of both. A roster trusts only the one that ran last.
    let first = if has_store { "i0" } else { "i1" };
    cluster.run(first).await;
    cluster.converge().await;
    assert_queries("one member", cluster.server(first), 4).await;

    cluster.start_all().await;
    for name in ["i0", "i1"] {
        assert_queries(&format!("both members, {name}"), cluster.server(name), 4).await;
    }
    push(cluster.server("i0"), 4).await;
    assert_queries("after a push", cluster.server("i1"), 5).await;
    assert_tokens("after a push", cluster.server("i0"), &fixture, 5).await;
    cluster.kill("i0").await;
    cluster.run("i0").await;
    cluster.converge().await;
    for name in ["i0", "i1"] {
        flush(cluster.server(name)).await;
    }
    for name in ["i0", "i1"] {
        assert_queries(&format!("in blocks, {name}"), cluster.server(name), 5).await;
    }
    assert_tokens("in blocks", cluster.server("i1"), &fixture, 5).await;
    cluster.assert_healthy();
}
