//! Stores of earlier releases stay at block version 1 until version 2 is set, and are converted
//! then. Everything works on a store with both versions.

use std::collections::BTreeSet;
use std::path::Path;

use serde_json::Value;
use tailwater_integration::block_versions::{STAYS_AT_VERSION_1, listed_versions, wait_for_version, written_version};
use tailwater_integration::client::QueryLine;
use tailwater_integration::cluster::{Cluster, Role, Settings};
use tailwater_integration::fixtures::{
    ALL, DELETE_TENANT, END, START, TENANTS, assert_same_lines, batch_lines, cluster_settings, query, settings, unpack,
};
use tailwater_integration::read::metric;
use tailwater_integration::s3::S3Server;
use tailwater_integration::server::command;
use tailwater_integration::{Server, ServerConfig, client, eventually, now_ns};

use crate::{
    FIRST_RELEASE, LAST_WITH_VERSION_1, S3_SERVER, assert_batches_in_blocks, assert_blocks, assert_queries, fixture_of,
    flush, push, storage,
};

/// Queries whose answers must not depend on the version of the blocks.
const QUERIES: [&str; 7] = [
    ALL,
    r#"{app="shop"} |= "card=""#,
    r#"{app=~".+"} | logfmt | level="error""#,
    r#"{app=~".+"} | trace_id="0000000100000002""#,
    r#"{app="shop"} | pattern "<id> <rest>" | id=~".*-7.""#,
    r#"sum by (app, zone) (count_over_time({app=~".+"}[6h]))"#,
    r#"sum by (level) (bytes_over_time({app=~".+"} | logfmt | drop __error__, __error_details__ [6h]))"#,
];

/// Settings with which the compactor works at once.
fn eager() -> Settings {
    settings().set("compactor", "compaction_interval: 100ms")
}

fn with_version(version: u8) -> Settings {
    eager().set("storage", &format!("block_version: {version}"))
}

/// A data folder that servers with different settings use in turn.
struct DataFolder(ServerConfig);

impl DataFolder {
    fn empty() -> Self {
        Self(ServerConfig::new(""))
    }

    fn unpacked(release: &str, name: &str) -> Self {
        let folder = Self::empty();
        unpack(&fixture_of(release, name).join("data"), folder.path());
        folder
    }

    /// The blocks of fbbe21d with the batches 0 to 3.
    fn with_blocks() -> Self {
        let folder = Self::unpacked(LAST_WITH_VERSION_1, "stopped");
        folder.remove("wal");
        folder
    }

    /// The batches 0 to 3 in blocks of version 2, and batch 4 in blocks of version 1.
    async fn with_both_versions() -> Self {
        let folder = Self::with_blocks();

        let server = folder.start(&with_version(2)).await;
        folder.wait_for_conversion().await;
        stop(server).await;

        let server = folder.start(&with_version(1)).await;
        push(&server, 4).await;
        flush(&server).await;
        stop(server).await;

        folder.remove("wal");
        assert_eq!(folder.versions(), [1, 2].into());
        folder
    }

    fn path(&self) -> &Path {
        self.0.data()
    }

    /// Deletes a folder. Queries read lines from `wal` as long as it has them.
    fn remove(&self, name: &str) {
        std::fs::remove_dir_all(self.path().join(name)).unwrap();
    }

    async fn start(&self, settings: &Settings) -> Server {
        ServerConfig::new(&settings.yaml()).data_dir(self.path()).start().await
    }

    fn versions(&self) -> BTreeSet<u8> {
        listed_versions(&self.path().join("store"))
    }

    async fn wait_for_conversion(&self) {
        eventually("all blocks to have version 2", async || self.versions() == [2].into()).await;
    }
}

/// Stops a server. Returns how often it has said that its store stays at version 1.
async fn stop(server: Server) -> usize {
    let (status, log) = server.terminate().await;
    assert_eq!(status.code(), Some(0), "{log}");

    let names_setting = |line: &&str| line.contains(STAYS_AT_VERSION_1) && line.contains("storage.block_version: 2");
    log.lines().filter(names_setting).count()
}

async fn wait_for_rounds(server: &Server) {
    let rounds = async || metric(&server.client(), "tailwater_housekeeping_rounds_total").await.unwrap();
    let enough = rounds().await + 3.0;
    eventually("rounds of the compactor", async || rounds().await >= enough).await;
}

/// Returns the results of all [`QUERIES`] for all tenants.
async fn answers(server: &Server) -> Vec<Value> {
    let start = START.to_string();
    let end = END.to_string();

    let mut answers = Vec::new();
    for tenant in TENANTS.into_iter().chain([DELETE_TENANT]) {
        for query in QUERIES {
            let params = [("query", query), ("start", &start), ("end", &end), ("step", "6h"), ("limit", "5000")];
            let reply = server.tenant(tenant).get_with("/loki/api/v1/query_range", &params).await;
            assert_eq!(reply.status, 200, "{query}: {}", reply.text());

            let result = reply.json()["data"]["result"].take();
            assert!(tenant == DELETE_TENANT || result[0].is_object(), "{query} finds nothing");
            answers.push(result);
        }
    }
    answers
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn earlier_store_stays_at_version_1_and_says_so() {
    for release in [FIRST_RELEASE, LAST_WITH_VERSION_1] {
        let folder = DataFolder::unpacked(release, "killed");

        for batch in [4, 5] {
            let server = folder.start(&eager()).await;
            push(&server, batch).await;
            flush(&server).await;
            wait_for_rounds(&server).await;

            assert_eq!(written_version(&server).await, Some(1.0));
            assert_eq!(stop(server).await, 1, "{release}");
            assert_eq!(folder.versions(), [1].into());
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn earlier_log_or_store_alone_means_version_1() {
    for missing in ["wal", "store"] {
        let folder = DataFolder::unpacked(LAST_WITH_VERSION_1, "killed");
        folder.remove(missing);

        let server = folder.start(&settings()).await;
        assert_eq!(written_version(&server).await, Some(1.0), "without {missing}");
        assert_eq!(stop(server).await, 1, "without {missing}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn store_remembers_version_2_but_obeys_version_1() {
    let folder = DataFolder::with_blocks();

    for (settings, version) in [(with_version(2), 2.0), (settings(), 2.0), (with_version(1), 1.0), (settings(), 2.0)] {
        let server = folder.start(&settings).await;
        assert_eq!(written_version(&server).await, Some(version));
        assert_eq!(stop(server).await, 0);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restored_store_has_the_version_of_its_backup() {
    let earlier = DataFolder::with_blocks();
    let backup = earlier.0.folder().join("backup");
    let backup = backup.to_str().unwrap();
    storage(earlier.path(), &["backup", backup, "--no-flush"]).await;

    // This start marks the empty store as new.
    let restored = DataFolder::empty();
    stop(restored.start(&settings()).await).await;
    storage(restored.path(), &["restore", backup]).await;
    assert_eq!(stop(restored.start(&settings()).await).await, 1);

    stop(earlier.start(&with_version(2)).await).await;
    storage(earlier.path(), &["backup", backup, "--no-flush"]).await;

    let restored = DataFolder::empty();
    storage(restored.path(), &["restore", backup]).await;
    assert_eq!(written_version(&restored.start(&settings()).await).await, Some(2.0));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn dead_ingester_of_fbbe21d_holds_version_2_back() {
    let fixture = fixture_of(LAST_WITH_VERSION_1, "cluster");
    let mut cluster = Cluster::new(S3Server::start(S3_SERVER).await, cluster_settings());

    // The roster gets a label that no other test has.
    let label = format!("compat-{}", now_ns());
    let store = cluster.store().store_folder();
    unpack(&fixture.join("store"), &store);
    let roster = std::fs::read_to_string(store.join(".roster")).unwrap();
    let parsed: Value = serde_json::from_str(&roster).unwrap();
    let stored_label = parsed["clusters"].as_object().unwrap().keys().next().unwrap();
    std::fs::write(store.join(".roster"), roster.replace(stored_label, &label)).unwrap();

    let own =
        Settings::default().set("memberlist", &format!("cluster_label: {label}")).set("storage", "block_version: 2");
    cluster.define("i0", Role::All, &own);
    unpack(&fixture.join("i0"), cluster.data("i0"));
    cluster.start_all().await;

    let server = cluster.server("i0");
    flush(server).await;
    assert_eq!(listed_versions(&store), [1].into());

    eventually("i1 to be named", async || {
        let ring = server.client().get("/ring?format=json").await.json();
        ring["block_version"]["held_back_by"][0]["name"] == "i1"
    })
    .await;

    let output = command(["cluster", "forget", "i1", "--addr", &server.url()]).output().await.unwrap();
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success() && said.contains("i1 no longer holds back"), "{said}");
    wait_for_version(server, 2).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn converted_store_gives_equal_answers() {
    let folder = DataFolder::with_blocks();

    let server = folder.start(&settings()).await;
    let before = answers(&server).await;
    stop(server).await;

    let server = folder.start(&with_version(2)).await;
    assert!(answers(&server).await == before, "during the conversion");
    folder.wait_for_conversion().await;
    assert!(answers(&server).await == before, "after the conversion");
    assert_queries("converted", &server, 4).await;

    let client = server.client();
    let left = async || metric(&client, "tailwater_housekeeping_unconverted_blocks").await;
    eventually("no block to be left", async || left().await == Some(0.0)).await;
    assert!(metric(&client, "tailwater_housekeeping_converted_blocks_total").await > Some(0.0));

    stop(server).await;
    assert_batches_in_blocks("converted", folder.path(), 4).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn both_versions_are_checked_backed_up_and_restored() {
    let folder = DataFolder::with_both_versions().await;
    assert_batches_in_blocks("both versions", folder.path(), 5).await;

    let backup = folder.0.folder().join("backup");
    let backup = backup.to_str().unwrap();
    storage(folder.path(), &["backup", backup, "--no-flush"]).await;

    let restored = DataFolder::empty();
    storage(restored.path(), &["restore", backup]).await;
    assert_eq!(restored.versions(), [1, 2].into());
    assert_batches_in_blocks("restored", restored.path(), 5).await;

    let server = restored.start(&eager()).await;
    assert_queries("restored", &server, 5).await;
    restored.wait_for_conversion().await;
    assert_queries("restored and converted", &server, 5).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn both_versions_lose_deleted_lines() {
    let folder = DataFolder::with_both_versions().await;
    let server = folder.start(&with_version(1).set("compactor", "delete_request_cancel_period: 0s")).await;
    let blue = server.tenant("blue");

    let start = (START / 1_000_000_000).to_string();
    let params = [("query", r#"{app=~".+"} |= "card=""#), ("start", &start)];
    let reply = blue.send("POST", &client::target("/loki/api/v1/delete", &params), &[], "").await;
    assert_eq!(reply.status, 204, "{}", reply.text());

    let is_processed = async || blue.get("/loki/api/v1/delete").await.json()[0]["status"] == "processed";
    eventually("the delete request to be executed", is_processed).await;
    stop(server).await;

    let mut kept = batch_lines("blue", 0..5);
    kept.retain(|line| !line.line.contains("card="));
    assert_blocks("deleted", folder.path(), "blue", &kept).await;
    assert_eq!(listed_versions(&folder.path().join("store/blue")), [1, 2].into());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn both_versions_lose_expired_streams() {
    let folder = DataFolder::with_both_versions().await;
    let rule = r#"retention_stream: [{selector: '{app=~"mail|stock"}', priority: 1, period: 24h}]"#;
    let server = folder.start(&with_version(1).set("limits_config", rule)).await;

    let is_kept = |line: &QueryLine| line.labels.contains(r#"app="shop""#);
    let blue = server.tenant("blue");
    eventually("the streams to expire", async || query(&blue, ALL).await.0.iter().all(is_kept)).await;

    let mut kept = batch_lines("blue", 0..5);
    kept.retain(is_kept);
    assert_same_lines("expired", query(&blue, ALL).await.0, kept.clone());
    stop(server).await;

    assert_blocks("expired", folder.path(), "blue", &kept).await;
    assert_eq!(listed_versions(&folder.path().join("store/blue")), [1, 2].into());
}
