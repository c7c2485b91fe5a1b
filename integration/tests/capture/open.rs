//! `open`: a capture in a server of its own.

use serde_json::json;
use tailwater_integration::client::lines;
use tailwater_integration::collector::Project;
use tailwater_integration::{Client, eventually};

use crate::{capture_of, entry, push_raw, receiver, shop, spawn};

async fn query(client: &Client, query: &str) -> Vec<String> {
    let parameters = [
        ("query", query),
        ("start", "1"),
        ("end", "2200-01-01T00:00:00Z"),
        ("limit", "5000"),
        ("direction", "forward"),
    ];
    lines(&client.get_with("/loki/api/v1/query_range", &parameters).await.json())
        .into_iter()
        .map(|line| line.line)
        .collect()
}

#[tokio::test]
async fn old_odd_and_equal_lines_are_all_served() {
    let project = Project::new();
    let many: serde_json::Map<_, _> = (0..100).map(|n| (format!("l{n}"), "v".repeat(3000).into())).collect();
    let odd = [
        json!({"ts": "1971-01-01T00:00:00Z", "labels": {"bäcker": "x", "a.b": "y"}, "msg": "odd"}),
        json!({"ts": "2150-01-01T00:00:00Z", "msg": "no labels"}),
        json!({"ts": "2026-03-01T09:00:00Z", "labels": many, "msg": "many labels"}),
    ];
    let long = || entry(1, "long", &"x".repeat(1_200_000));
    capture_of(&project, "", shop().chain(odd.map(|entry| entry.to_string())).chain([long(), long()])).await;
    let temporary = project.path("tmp/x").parent().unwrap().to_owned();
    let mut process = spawn(&project.clone().env("TMPDIR", &temporary), "open capture");
    let client = process.client_after("Web UI:    http://").await;
    assert_eq!(query(&client, r#"{service_name=~".+"}"#).await.len(), 605, "{}", process.stderr());
    assert_eq!(query(&client, r#"{a_b="y", b_cker="x"}"#).await, ["odd"]);
    assert!(process.stderr().contains("\"bäcker\" is b_cker"));
    assert_eq!(client.get("/ui/").await.header("location"), "./?q=&from=1971-01-01T00:00:00Z&to=2150-01-01T00:00:01Z");
    assert_eq!(process.stop("INT").await, 0);
    assert_eq!(temporary.read_dir().unwrap().count(), 0);
}

#[tokio::test]
async fn a_live_capture_is_followed_and_a_replay_is_paced() {
    let project = Project::new();
    let (mut writer, pusher) = receiver(&project, "--max-file 4KB").await;
    push_raw(&pusher, shop().take(100).collect()).await;
    let process = spawn(&project, "open capture --label app=till");
    let client = process.client_after("Web UI:    http://").await;
    assert_eq!(query(&client, r#"{app=~".+"}"#).await.len(), 50);
    push_raw(&pusher, shop().skip(100).collect()).await;
    writer.stop("TERM").await;
    process.wait_for_stderr("ended after 300 lines").await;
    assert_eq!(query(&client, r#"{app=~".+"}"#).await.len(), 300);

    let mut replay = spawn(&project, "open capture --speed 2x");
    let client = replay.client_after("Web UI:    http://").await;
    eventually("the second line", async || (2..600).contains(&query(&client, r#"{app=~".+"}"#).await.len())).await;
    assert_eq!(replay.stop("TERM").await, 0);
}
