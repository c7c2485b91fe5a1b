//! Saved views: their routes, their object in the store, and `tailwater views`.

use std::fs;
use std::path::Path;

use futures_util::future::join_all;
use serde_json::{Value, json};
use tailwater_integration::client::encode;
use tailwater_integration::server::command;
use tailwater_integration::{Client, Reply, Server, ServerConfig, within};

const VIEWS: &str = "/api/v1/views";

const FILE: &str = r"views:
  - name: Slow / größer 100%
    filter: service_name=postgres took>100
    default_for: postgres
    fields:
      - regexp: 'duration: (?P<took>[\d.]+) ms'
    charts:
      - {show: p95, of: took}
";

async fn put(client: &Client, name: &str, view: Value) -> Reply {
    client.send("PUT", &format!("{VIEWS}/{}", encode(name)), &[], view.to_string()).await
}

async fn listed(client: &Client) -> Vec<Value> {
    client.get(VIEWS).await.json()["views"].as_array().unwrap().clone()
}

/// Checks the exit code of a command, and returns all its output.
async fn run(server: &Server, code: i32, args: &[&str]) -> String {
    let mut command = command(args);
    command.current_dir(server.folder()).env("LOKI_ADDR", server.url());

    let output = within("a command", command.output()).await.unwrap();
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    assert_eq!(output.status.code(), Some(code), "{args:?}: {text}");
    text
}

fn text(path: &Path) -> &str {
    path.to_str().unwrap()
}

#[tokio::test]
async fn one_of_many_editors_of_a_view_wins() {
    let server = Server::start().await;
    let client = server.tenant("a");
    let names = ["a", "b", "c", "d", "e", "f"];
    let created = join_all(names.map(|name| put(&client, name, json!({})))).await;
    assert_eq!(listed(&client).await.len(), names.len());
    assert!(listed(&server.tenant("b")).await.is_empty());

    let revision = &created[0].json()["view"]["revision"];
    let edits = join_all(names.map(|word| put(&client, "a", json!({"revision": revision, "filter": word})))).await;
    let (won, lost): (Vec<_>, Vec<_>) = edits.iter().partition(|reply| reply.status == 200);
    assert_eq!(won.len(), 1);
    assert!(lost.iter().all(|reply| reply.status == 409 && reply.text().contains(r#""code":"changed""#)));
    assert_eq!(client.get("/api/v1/views/a").await.json(), won[0].json());
}

#[tokio::test]
async fn invalid_views_and_other_sites_change_nothing() {
    let server = Server::start().await;
    let client = server.client();
    put(&client, "a", json!({})).await;
    let before = listed(&client).await;

    for view in [json!(1), json!({"layout": 1}), json!({"filter": "{"}), json!({"filter": "a".repeat(20_000)})] {
        assert_eq!(put(&client, "b", view).await.status, 400);
    }
    let foreign = client.clone().header("User-Agent", "Mozilla/5.0").header("Origin", "https://site.example");
    assert_eq!(put(&foreign, "b", json!({})).await.status, 403);
    assert_eq!(foreign.send("DELETE", "/api/v1/views/a", &[], "").await.status, 403);
    assert_eq!(listed(&client).await, before);
}

#[tokio::test]
async fn views_are_restored_from_a_backup() {
    let server = Server::start().await;
    let saved = put(&server.tenant("a"), "a", json!({"filter": "kept"})).await.json();
    let backup = server.folder().join("backup");
    let data = text(server.home().data());
    run(&server, 0, &["storage", "backup", text(&backup), "--data-dir", data, "--addr", &server.url()]).await;

    let home = ServerConfig::new("");
    run(&server, 0, &["storage", "restore", text(&backup), "--data-dir", text(home.data())]).await;
    let restored = home.start().await;
    assert_eq!(listed(&restored.tenant("a")).await, [saved]);
}

#[tokio::test]
async fn newer_and_damaged_objects_are_never_replaced() {
    let store = tempfile::tempdir().unwrap();
    let server = Server::with_config(&format!("storage: {{url: 'file://{}'}}", text(store.path()))).await;
    assert_eq!(put(&server.tenant("other"), "a", json!({})).await.status, 200);

    for (tenant, content, reason) in [("a", r#"{"version":2}"#, "newer version"), ("b", "{", "b.json")] {
        let path = store.path().join(format!(".views/{tenant}.json"));
        fs::write(&path, content).unwrap();

        let client = server.tenant(tenant);
        for reply in [client.get(VIEWS).await, put(&client, "a", json!({})).await] {
            assert!(reply.status == 503 && reply.text().contains(reason), "{}", reply.text());
        }
        assert_eq!(fs::read_to_string(path).unwrap(), content);
    }
}

#[tokio::test]
async fn server_without_a_store_keeps_views_and_warns() {
    let server = Server::with_config("ingester: {wal: {enabled: false}}").await;
    put(&server.client(), "kept", json!({})).await;

    let output = run(&server, 0, &["views"]).await;
    assert!(output.contains("kept\t") && output.contains("until it stops"), "{output}");
}

#[tokio::test]
async fn files_overwrite_no_later_change_unasked() {
    let server = Server::start().await;
    let client = server.client();
    let file = server.folder().join("views.yaml");
    fs::write(&file, FILE).unwrap();
    assert!(run(&server, 0, &["views", "apply", "views.yaml", "--dry-run"]).await.contains("+default_for: postgres"));
    assert!(listed(&client).await.is_empty());
    assert!(run(&server, 0, &["views", "apply", "views.yaml"]).await.contains("1 created"));
    assert!(run(&server, 0, &["views", "apply", "views.yaml"]).await.contains("1 unchanged"));

    let exported = run(&server, 0, &["views", "export"]).await;
    fs::write(&file, exported.replace("p95", "p99")).unwrap();
    assert!(run(&server, 0, &["views", "apply", "views.yaml"]).await.contains("1 updated"));
    fs::write(&file, exported.replace("p95", "max")).unwrap();
    assert!(run(&server, 1, &["views", "apply", "views.yaml"]).await.contains("--force"));
    assert_eq!(listed(&client).await[0]["view"]["charts"][0]["show"], "p99");

    put(&client, "other", json!({})).await;
    let forced = run(&server, 0, &["views", "apply", "views.yaml", "--force", "--prune"]).await;
    assert!(forced.contains("1 updated, 1 deleted"), "{forced}");
    run(&server, 1, &["views", "export", "other"]).await;
    run(&server, 0, &["views", "delete", "Slow / größer 100%"]).await;
    assert!(listed(&client).await.is_empty());
}
