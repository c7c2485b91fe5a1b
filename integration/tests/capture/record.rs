//! Captures of a server's lines: `record`, and the route of the web page.

use serde_json::json;
use tailwater_integration::collector::Project;
use tailwater_integration::{Batch, Server, now_ns};

use crate::{SECOND, entries, result, run, spawn, texts};

const API: &str = r#"{app="api"}"#;

#[tokio::test]
async fn past_and_live_lines_join_without_gap_or_repeat() {
    let (project, server) = (Project::new(), Server::start_with_wide_limits().await);
    let (client, began) = (server.client(), now_ns());
    let batch = |first: i64, at: i64| {
        (first..first + 50).fold(Batch::new(), |batch, n| batch.line(API, at, &format!("{n:05}")))
    };
    client.push_ok(&batch(0, began - 30 * SECOND).line(API, began - 90 * SECOND, "too old")).await;
    let mut process = spawn(&project, &format!("record '{API}' --since 1m --for 1h --addr {}", server.url()));
    let (mut pushed, mut rounds_left) = (50, 20);
    while rounds_left > 0 {
        // Every second push is late, and so belongs to the past and to the tail.
        client.push_ok(&batch(pushed, now_ns() - pushed % 100 * SECOND / 10)).await;
        (pushed, rounds_left) = (pushed + 50, rounds_left - i32::from(process.stderr().contains("recording")));
    }
    let folder = project
        .folder()
        .read_dir()
        .unwrap()
        .flatten()
        .map(|entry| entry.file_name().into_string().unwrap())
        .find(|name| name.starts_with("capture-20"))
        .unwrap();
    tailwater_integration::eventually("the late lines", async || texts(&project, &folder).await.len() as i64 >= pushed)
        .await;
    // The query at the end finds these, if the tail has not delivered them.
    client.push_ok(&batch(pushed, now_ns())).await;
    assert_eq!(process.stop("INT").await, 0, "{}", process.stderr());
    let mut found = texts(&project, &folder).await;
    found.sort();
    assert_eq!(found, Vec::from_iter((0..pushed + 50).map(|n| format!("{n:05}"))));
}

#[tokio::test]
async fn a_trigger_saves_the_lines_before_and_after_it() {
    let (project, server) = (Project::new(), Server::start().await);
    let (client, now) = (server.client(), now_ns());
    client
        .push_ok(&Batch::new().line(API, now - 600 * SECOND, "old panic").with_metadata(
            API,
            now - 20 * SECOND,
            "before",
            &[("id", "7")],
        ))
        .await;
    let line = format!("record --when '{API} |= \"panic\"' --before 5m --after 1h -o c --json --addr {}", server.url());
    let mut process = spawn(&project, &line);
    process.wait_for_stderr("waiting").await;
    assert!(!project.path("c").exists());
    client.push_ok(&Batch::one(API, "panic")).await;
    process.wait_for_stderr("recording").await;
    client.push_ok(&Batch::one(API, "after")).await;
    assert_eq!(process.stop("TERM").await, 0, "{}", process.stderr());
    assert_eq!(texts(&project, "c").await, ["before", "panic", "after"]);
    assert_eq!(entries(&project, "c").await[0]["meta"], json!({"id": "7"}));
    assert!(run(&project, &line, 1).await.stderr().contains("capture"));
    let ended = result(&project, &format!("record '{API}' --since 1h --for 200ms -o d --addr {}", server.url())).await;
    assert_eq!(json!([ended["entries"], ended["complete"]]), json!([4, true]));
}

#[tokio::test]
async fn a_recording_that_lost_its_server_says_so() {
    let (project, server) = (Project::new(), Server::start().await);
    let mut process = spawn(&project, &format!("record '{API}' -o c --addr {}", server.url()));
    process.wait_for_stderr("recording").await;
    server.client().push_ok(&Batch::one(API, "kept")).await;
    tailwater_integration::eventually("the line", async || texts(&project, "c").await == ["kept"]).await;
    server.kill().await;
    assert_eq!(process.stop("INT").await, 5);
    assert!(run(&project, "inspect c", 0).await.stderr().contains("lines may be missing"));
}

#[tokio::test]
async fn the_route_pages_through_equal_timestamps() {
    let (project, server) =
        (Project::new(), Server::with_config("limits_config:\n  max_entries_limit_per_query: 7\n").await);
    let (client, at) = (server.client(), now_ns() - SECOND);
    client.push_ok(&(0..50).fold(Batch::new(), |batch, n| batch.line(API, at + n / 20, &n.to_string()))).await;
    let reply = client.get_with("/api/v1/capture", &[("query", API)]).await;
    assert_eq!([reply.header("x-tailwater-lines"), reply.header("x-tailwater-incomplete")], ["50", ""]);
    project.write("saved.tar.zst", reply.body);
    assert_eq!(texts(&project, "saved.tar.zst").await, Vec::from_iter((0..50).map(|n| n.to_string())));
    assert_eq!(client.get_with("/api/v1/capture", &[("query", "vector(1)")]).await.status, 400);
}
