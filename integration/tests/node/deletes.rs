//! Delete requests, and the lines that are pushed before and after their processing.

use std::fs;

use tailwater_integration::collector::Project;
use tailwater_integration::push::{otlp_json, rfc3339};
use tailwater_integration::{Batch, Client, Server, ServerConfig, client, eventually, now_ns};

const ANN: &str = r#"{user="ann"}"#;
const BOB: &str = r#"{user="bob"}"#;
const MINUTE: i64 = 60_000_000_000;
const HEADER: &str = "x-tailwater-warning";
const ONE_DELETED: &str = "lines that a waiting delete request deletes: 1";

const WAITING: &str = "compactor: {retention_enabled: true}";
const PROCESSING: &str =
    "compactor: {retention_enabled: true, compaction_interval: 200ms, delete_request_cancel_period: 0s}";

async fn delete(client: &Client, query: &str) {
    let target = client::target("/loki/api/v1/delete", &[("query", query), ("start", "1000000000")]);
    assert_eq!(client.send("POST", &target, &[], "").await.status, 204);
}

async fn wait_until_processed(client: &Client) {
    eventually("the processing", async || client.get("/loki/api/v1/delete").await.json()[0]["status"] == "processed")
        .await;
}

async fn flush(client: &Client) {
    assert_eq!(client.send("POST", "/flush", &[], "").await.status, 204);
}

async fn stored(client: &Client) -> Vec<String> {
    client.lines(ANN).await.into_iter().map(|line| line.line).collect()
}

#[tokio::test]
async fn bad_import_is_replaced_after_the_processing() {
    for version in [1, 2] {
        let server = Server::with_config(&format!("{PROCESSING}\nstorage: {{block_version: {version}}}")).await;
        let client = server.client().header("x-tailwater-backfill", "true");
        let past = now_ns() - MINUTE;
        client.push_ok(&Batch::new().line(ANN, past, "right").line(ANN, past + 1, "wrong")).await;
        flush(&client).await;
        delete(&client, ANN).await;
        wait_until_processed(&client).await;

        let reply = client.push(&Batch::new().line(ANN, past, "right").line(ANN, past + 1, "corrected")).await;
        assert_eq!((reply.status, reply.header(HEADER)), (204, ""));
        assert_eq!(stored(&client).await, ["right", "corrected"]);
        flush(&client).await;
        assert_eq!(stored(&client).await, ["right", "corrected"]);

        let project = Project::new().env("LOKI_ADDR", server.url());
        let mark = project.run(&["mark"], 0).await.stdout().trim().to_owned();
        server.client().push_ok(&Batch::new().line(ANN, past + 2, "live")).await;
        project.run(&["expect", ANN, "--within", "0", "--after", &mark], 0).await;
    }
}

#[tokio::test]
async fn flush_of_a_single_server_omits_deleted_lines() {
    let home = ServerConfig::new(PROCESSING);
    let server = home.start().await;
    let past = now_ns() - MINUTE;
    server.client().push_ok(&Batch::new().line(ANN, past, "secret").line(ANN, past + 1, "kept")).await;
    server.kill().await;

    // Without its log, the request is processed while the lines are in no block.
    let wal = home.data().join("wal");
    let away = home.folder().join("away");
    fs::rename(&wal, &away).unwrap();
    let server = home.start().await;
    delete(&server.client(), r#"{user="ann"} |= "secret""#).await;
    wait_until_processed(&server.client()).await;
    server.terminate().await;
    fs::remove_dir_all(&wal).unwrap();
    fs::rename(&away, &wal).unwrap();

    let server = home.start().await;
    flush(&server.client()).await;
    server.terminate().await;

    // This server applies no request, so it shows what the blocks contain.
    fs::remove_dir_all(&wal).unwrap();
    let raw = ServerConfig::new("").data_dir(home.data());
    let server = raw.start().await;
    assert_eq!(stored(&server.client()).await, ["kept"]);
}

#[tokio::test]
async fn push_warns_of_a_waiting_request_after_a_restart() {
    let home = ServerConfig::new(WAITING);
    let server = home.start().await;
    let past = now_ns() - MINUTE;
    delete(&server.client(), r#"{service_name=~".+"} |= "secret""#).await;
    server.kill().await;

    let server = home.start().await;
    let client = server.client();
    let batch = Batch::new().line(ANN, past, "secret").line(ANN, past + 1, "kept");
    for attempt in ["first", "retry"] {
        let reply = client.push(&batch).await;
        assert_eq!((reply.status, reply.header(HEADER)), (204, ONE_DELETED), "{attempt}");
    }
    assert_eq!(client.push(&Batch::one(ANN, "later secret")).await.header(HEADER), "");

    let reply = client.push(&batch.line(ANN, past + 600 * MINUTE, "too new")).await;
    assert_eq!((reply.status, reply.header(HEADER)), (400, ONE_DELETED));

    let body = otlp_json(&[("service.name", "o")], &[(past, "secret", &[])]).to_string();
    let reply = client.send("POST", "/otlp/v1/logs", &[("Content-Type", "application/json")], body).await;
    assert_eq!(reply.json()["partialSuccess"]["errorMessage"], ONE_DELETED);

    let file = home.folder().join("old.log");
    fs::write(&file, format!("{} secret\n", rfc3339(past))).unwrap();
    let project = Project::new().env("LOKI_ADDR", server.url());
    let pushed = project.run(&["push", "--label", "user=bob", "--time", "auto", file.to_str().unwrap()], 0).await;
    assert!(pushed.stderr().contains("waiting delete request"), "{}", pushed.stderr());
}

#[tokio::test]
async fn routes_of_labels_and_sizes_omit_deleted_streams() {
    let server = Server::with_config(WAITING).await;
    let client = server.client();
    let past = now_ns() - MINUTE;
    let batch = Batch::new().line(r#"{user="ann", secret="x"}"#, past, "gone").line(BOB, past, "kept");
    client.push_ok(&batch).await;
    delete(&client, ANN).await;

    let params = [("query", r#"{user=~".+"}"#), ("match[]", r#"{user=~".+"}"#)];
    for place in ["log", "block"] {
        for route in ["series", "labels", "label/user/values", "detected_labels", "index/volume", "index/volume_range"]
        {
            let text = client.get_with(&format!("/loki/api/v1/{route}"), &params).await.text();
            assert!(text.contains("\"bob\"") || text.contains("\"user\""), "{place}, {route}: {text}");
            assert!(!text.contains("\"ann\"") && !text.contains("secret"), "{place}, {route}: {text}");
        }
        let stats = client.get_with("/loki/api/v1/index/stats", &params).await.json();
        assert!(stats["streams"] == 1 && stats["entries"] == 1, "{place}: {stats}");
        flush(&client).await;
    }
}

#[tokio::test]
async fn start_warns_of_requests_that_are_not_applied() {
    let home = ServerConfig::new(WAITING);
    let server = home.start().await;
    delete(&server.client(), ANN).await;
    server.terminate().await;

    let disabled = format!("{WAITING}\nlimits_config: {{deletion_mode: disabled}}");
    for (yaml, warning) in
        [("", "delete requests are not applied"), (disabled.as_str(), "delete requests are not processed")]
    {
        let config = ServerConfig::new(yaml).data_dir(home.data());
        let server = config.start().await;
        eventually("the warning", async || server.log().contains(warning)).await;
        server.terminate().await;
    }
}
