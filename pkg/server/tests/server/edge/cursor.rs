//! Paging of log queries with `cursor`.

use serde_json::{Value, json};

use super::client::{TestServer, now};

const RANGE: &str = "/loki/api/v1/query_range";
const QUERY: (&str, &str) = ("query", r#"{app="a"}"#);

/// Pushes the lines 0, 1, … with these timestamps, spread over three streams.
async fn push(server: &TestServer, times: &[u128]) {
    let stream = |pod: usize| {
        let lines = times.iter().enumerate().skip(pod).step_by(3);
        let values: Vec<_> = lines.map(|(n, at)| [at.to_string(), n.to_string()]).collect();
        json!({"stream": {"app": "a", "pod": pod.to_string()}, "values": values})
    };
    let body = json!({"streams": [stream(0), stream(1), stream(2)]}).to_string();
    let headers = [("Content-Type", "application/json")];
    assert_eq!(server.send("POST", "/loki/api/v1/push", &headers, body.as_bytes()).await.status, 204);
}

/// Returns the lines of all pages, sorted.
async fn all_pages(server: &TestServer, params: &[(&str, &str)]) -> Vec<usize> {
    let mut lines = Vec::new();
    let mut cursor = Value::from("true");
    while let Some(text) = cursor.as_str() {
        let page = server.ask(RANGE, &[params, &[QUERY, ("cursor", text)]].concat()).await.json();
        let values = page["data"]["result"].as_array().unwrap().iter().flat_map(|s| s["values"].as_array().unwrap());
        lines.extend(values.map(|value| value[1].as_str().unwrap().parse::<usize>().unwrap()));
        assert_ne!(page["cursor"], cursor);
        cursor = page["cursor"].clone();
    }
    lines.sort_unstable();
    lines
}

#[tokio::test]
async fn cursor_pages_through_one_nanosecond() {
    let server = TestServer::start("").await;
    let at = now() - 1000;
    push(&server, &[vec![at - 1; 7], vec![at; 6_000], vec![at + 1; 7]].concat()).await;
    for direction in ["forward", "backward"] {
        let lines = all_pages(&server, &[("direction", direction), ("limit", "2500")]).await;
        assert!(lines.into_iter().eq(0..6_014), "{direction}");
    }
}

#[tokio::test]
async fn cursor_keeps_the_range_at_every_limit() {
    let server = TestServer::start("").await;
    let at = now() - 1000;
    push(&server, &[0, 1, 1, 1, 1, 2, 3, 3, 3, 4].map(|n| at + n)).await;
    for (start, end, expected) in [(1, 4, 1..9), (1, 1, 1..5)] {
        let start = (at + start).to_string();
        let end = (at + end).to_string();
        for direction in ["forward", "backward"] {
            for limit in ["1", "2", "3", "4", "8", "9"] {
                let params = [("direction", direction), ("limit", limit), ("start", &start), ("end", &end)];
                assert_eq!(all_pages(&server, &params).await, Vec::from_iter(expected.clone()), "{params:?}");
            }
        }
    }
}

#[tokio::test]
async fn cursor_is_opt_in_and_validated() {
    let server = TestServer::start("").await;
    server.push(&json!({"app": "a"}), &["one", "two"]).await;
    assert_eq!(server.ask(RANGE, &[QUERY, ("limit", "1")]).await.json().get("cursor"), None);
    let page = server.ask(RANGE, &[QUERY, ("limit", "1"), ("cursor", "true")]).await.json();
    let cursor = page["cursor"].as_str().unwrap();
    let text = "invalid cursor, expected true or the cursor of a response with the same query and direction";
    for change in [("cursor", "é"), ("cursor", &cursor[..28]), ("direction", "forward"), ("query", r#"{a="b"}"#)] {
        server.ask(RANGE, &[change, QUERY, ("cursor", cursor)]).await.fails(400, text);
    }
    for other in [("skip", "1"), ("interval", "1s")] {
        let response = server.ask(RANGE, &[other, QUERY, ("cursor", "true")]).await;
        response.fails(400, "cursor cannot be combined with skip or interval");
    }
}
