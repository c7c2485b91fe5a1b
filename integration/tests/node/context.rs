//! The stage `context` as Grafana, the commands and other routes use it.

use std::process::Stdio;

use serde_json::json;
use tailwater_integration::server::command;
use tailwater_integration::tail::TailEvent;
use tailwater_integration::{Batch, Client, Server, client, now_ns, within};
use tokio::io::{AsyncBufReadExt, BufReader};

use crate::texts;

const STREAM: &str = r#"{app="a"}"#;
const HITS: &str = r#"{app="a"} |= "hit""#;
const QUERY: &str = r#"{app="a"} |= "hit" | context 1"#;
const LINES: [&str; 12] = ["a", "b", "hit 1", "c", "hit 2", "hit 3", "d", "e", "f", "hit 4", "g", "h"];
const RESULT: [&str; 9] = ["b", "hit 1", "c", "hit 2", "hit 3", "d", "f", "hit 4", "g"];

/// Pushes lines that all have one timestamp.
async fn push(client: &Client, texts: &[&str]) {
    let now = now_ns();
    client.push_ok(&texts.iter().fold(Batch::new(), |batch, text| batch.line(STREAM, now, text))).await;
}

async fn filled() -> (Server, Client) {
    let server = Server::start().await;
    let client = server.client();
    push(&client, &LINES).await;
    (server, client)
}

async fn query(server: &Server, args: &[&str]) -> Vec<String> {
    let url = server.url();
    let mut command = command([&["query", "--addr", &url], args].concat());
    let output = within("a query", command.stdin(Stdio::null()).output()).await.unwrap();

    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap().lines().map(str::to_owned).collect()
}

#[tokio::test]
async fn grafana_gets_marked_lines_and_counts_matches() {
    let (_server, client) = filled().await;
    let grafana = client.header("User-Agent", "Grafana/12.0");

    let categorizing = grafana.clone().header("X-Loki-Response-Encoding-Flags", "categorize-labels");
    let answer = categorizing.get_with("/loki/api/v1/query_range", &[("query", QUERY), ("limit", "1")]).await.json();
    let values = answer["data"]["result"][0]["values"].as_array().unwrap();
    let marks: Vec<_> =
        values.iter().map(|value| json!([value[1], value[2]["structuredMetadata"]["__context__"]])).collect();
    assert!(marks.contains(&json!(["hit 4", null])), "{answer}");
    assert!(marks.contains(&json!(["g", "true"])), "{answer}");

    let volume = format!("sum by (level, detected_level) (count_over_time({QUERY} | drop __error__[1h]))");
    let answer = grafana.get_with("/loki/api/v1/query", &[("query", &volume)]).await.json();
    assert_eq!(answer["data"]["result"][0]["value"][1], "4", "{answer}");
    assert_eq!(grafana.get_with("/loki/api/v1/detected_fields", &[("query", QUERY)]).await.status, 200);

    let mut live = grafana.tail(&[("query", QUERY)]).await;
    push(&grafana, &["i", "hit 5", "j"]).await;
    let lines: Vec<_> = live.lines_until("j").await.into_iter().map(|line| line.line).collect();
    assert_eq!(lines, [&RESULT[..], &["i", "hit 5", "j"]].concat());
}

#[tokio::test]
async fn context_stays_within_the_time_range() {
    let server = Server::start().await;
    let start = now_ns();
    let batch = LINES.iter().zip(start..).fold(Batch::new(), |batch, (text, at)| batch.line(STREAM, at, text));
    server.client().push_ok(&batch).await;

    let params = [("query", QUERY), ("start", &(start + 2).to_string()), ("end", &(start + 9).to_string())];
    let answer = server.client().get_with("/loki/api/v1/query_range", &params).await.json();

    assert_eq!(texts(&client::lines(&answer)), ["hit 1", "c", "hit 2", "hit 3", "d"]);
}

#[tokio::test]
async fn captures_have_context_and_deletes_refuse_it() {
    let server =
        Server::with_config("limits_config: {max_entries_limit_per_query: 2}\ncompactor: {retention_enabled: true}")
            .await;
    let client = server.client();
    push(&client, &LINES).await;

    let capture = client.get_with("/api/v1/capture", &[("query", QUERY)]).await;
    assert_eq!(capture.header("x-tailwater-lines"), RESULT.len().to_string());

    let delete = client::target("/loki/api/v1/delete", &[("query", QUERY), ("start", "1700000000")]);
    let refused = client.send("POST", &delete, &[], "").await;
    assert_eq!(refused.status, 400);
    assert!(refused.text().contains("context works only in the queries and tails"), "{}", refused.text());
}

#[tokio::test]
async fn set_query_takes_a_query_with_context() {
    let (_server, client) = filled().await;
    let mut tail = client.tail(&[("query", r#"{app="b"}"#), ("set_query", "true")]).await;

    tail.send_text(&json!({"type": "set_query", "query": QUERY}).to_string()).await;
    while !matches!(tail.event().await, TailEvent::Frame(frame) if frame["query"] == QUERY) {}
    push(&client, &["hit 5", "i"]).await;

    let lines: Vec<_> = tail.lines_until("i").await.into_iter().map(|line| line.line).collect();
    assert_eq!(lines, ["h", "hit 5", "i"]);
}

#[tokio::test]
async fn query_command_pages_by_matches() {
    let (server, _) = filled().await;
    let raw = ["-o", "raw", "-C", "1", "--batch", "1", HITS];

    assert_eq!(query(&server, &[&raw[..], &["--limit", "0", "--forward"]].concat()).await, RESULT);
    assert_eq!(query(&server, &[&raw[..], &["--limit", "2"]].concat()).await, ["g", "hit 4", "f", "d", "hit 3"]);

    let json = query(&server, &["-o", "jsonl", "--limit", "1", "--context", "1", HITS]).await;
    let is_marked: Vec<_> = json.iter().map(|line| line.contains(r#""__context__":"true""#)).collect();
    assert_eq!(is_marked, [true, false, true]);
}

#[tokio::test]
async fn query_command_says_that_the_limit_ends_context() {
    let (server, _) = filled().await;
    let mut command = command(["query", "--addr", &server.url(), "-C", "1", "--limit", "2", HITS]);
    let output = within("a query", command.stdin(Stdio::null()).output()).await.unwrap();

    let notes = String::from_utf8_lossy(&output.stderr);
    assert!(notes.contains("2 matching lines (--limit reached, so context ends before the next match;"), "{notes}");
}

/// Asserts that lines for people are [`RESULT`], marked and separated as by grep.
fn assert_like_grep(lines: &[String]) {
    let ends = ["- b", ": hit 1", "- c", ": hit 2", ": hit 3", "- d", "--", "- f", ": hit 4", "- g"];

    assert_eq!(lines.len(), ends.len(), "{lines:#?}");
    for (line, end) in lines.iter().zip(ends) {
        assert!(line.ends_with(end) && !line.contains("__context__"), "{lines:#?}");
    }
}

#[tokio::test]
async fn commands_print_context_like_grep() {
    let (server, _) = filled().await;
    assert_like_grep(&query(&server, &["--forward", "-C", "1", HITS]).await);

    let mut tail = command(["tail", "--addr", &server.url(), "-C", "1", HITS]);
    let mut tail = tail.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::null()).spawn().unwrap();
    let mut output = BufReader::new(tail.stdout.take().unwrap()).lines();
    let mut lines = Vec::new();
    for _ in 0..=RESULT.len() {
        lines.push(within("a tailed line", output.next_line()).await.unwrap().unwrap());
    }
    assert_like_grep(&lines);
}
