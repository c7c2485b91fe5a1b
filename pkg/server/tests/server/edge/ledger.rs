//! Tails with `ledger=true`.

use std::time::Duration;

use serde_json::{Value, json};

use super::client::{Frame, Tail, TestServer, form, now};

async fn open(server: &TestServer, resume: &str) -> Tail {
    let params = form(&[("query", r#"{app="a"}"#), ("resume", resume)]);
    Tail::open(server, &format!("/loki/api/v1/tail?{params}&start=now&limit=1&ledger=true"), &[]).await.unwrap()
}

async fn next(tail: &mut Tail) -> Value {
    match tokio::time::timeout(Duration::from_secs(20), tail.next_but_pings()).await.unwrap() {
        Frame::Text(frame) => frame,
        other => panic!("{other:?}"),
    }
}

#[tokio::test]
async fn ledger_comes_first_and_only_after_changes() {
    let server = TestServer::start("").await;
    let before = now();
    let mut tail = open(&server, "false").await;
    let mut first = next(&mut tail).await;
    assert!((before..=now()).contains(&first["now"].take().as_str().unwrap().parse().unwrap()));
    let zero = json!({"matched": 0, "delivered": 0, "dropped": 0, "trimmed": 0});
    assert_eq!(first, json!({"streams": [], "ledger": zero, "behind_ms": 0, "now": null}));
    assert_eq!([tail.next().await, tail.next().await], [Frame::Ping, Frame::Ping]);
    server.push(&json!({"app": "a"}), &["one", "two"]).await;
    tail.lines(2).await;
    assert_eq!(next(&mut tail).await["ledger"]["delivered"], 2);
}

#[tokio::test]
async fn quiet_tail_resumes_from_ledger_tokens() {
    let server = TestServer::start("").await;
    server.push(&json!({"app": "a"}), &["before"]).await;
    let first = next(&mut open(&server, "true").await).await;
    let mut resumed = open(&server, first["resume"].as_str().unwrap()).await;
    let mut confirmation = next(&mut resumed).await;
    while confirmation["resumed"] != true {
        confirmation = next(&mut resumed).await;
    }
    drop(resumed);
    server.push(&json!({"app": "a"}), &["one", "two", "three"]).await;
    for frame in [first, confirmation] {
        let mut tail = open(&server, frame["resume"].as_str().unwrap()).await;
        assert_eq!(tail.lines(3).await, ["one", "two", "three"]);
    }
}

#[tokio::test]
async fn ledger_frames_interrupt_a_backlog() {
    let server = TestServer::start("querier: {feed_ring_mb: 1}").await;
    let mut tail = open(&server, "true").await;
    // More than the socket's buffers and the feed hold.
    let line = format!("level=info {}", "x".repeat(10_000));
    for _ in 0..10 {
        server.push(&json!({"app": "a"}), &[line.as_str(); 50]).await;
    }
    tokio::time::sleep(Duration::from_millis(1100)).await;
    let mut received = 0;
    let mut most_behind = 0;
    loop {
        let frame = next(&mut tail).await;
        received += frame["streams"].as_array().unwrap().iter().flat_map(|s| s["values"].as_array().unwrap()).count();
        let Some(behind) = frame["behind_ms"].as_u64() else { continue };
        assert_eq!(frame["ledger"]["delivered"], received);
        most_behind = most_behind.max(behind);
        if received == 500 && behind == 0 {
            break;
        }
    }
    assert!(most_behind >= 1000, "{most_behind}");
}
