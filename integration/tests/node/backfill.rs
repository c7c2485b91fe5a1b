//! Backfill: old lines that queries see, and tails do not.

use std::time::Duration;

use tailwater_integration::client::Reply;
use tailwater_integration::push::otlp_json;
use tailwater_integration::read::{RangeQuery, metric};
use tailwater_integration::tail::{TailEvent, TailLine};
use tailwater_integration::{Batch, Client, Server, ServerConfig, Tail, eventually, now_ns, within};

const HEADER: &str = "x-tailwater-backfill";
const STREAM: &str = r#"{app="a"}"#;
const MINUTE: i64 = 60_000_000_000;
const DAY: i64 = 1440 * MINUTE;

fn marked(server: &Server, mode: &str) -> Client {
    server.client().header(HEADER, mode)
}

fn aged(lines: &[(i64, &str)]) -> Batch {
    let now = now_ns();
    lines.iter().fold(Batch::new(), |batch, (age, line)| batch.line(STREAM, now - age, line))
}

/// The lines of the last 29 days, oldest first.
async fn stored(server: &Server) -> Vec<String> {
    let query = RangeQuery { start: now_ns() - 29 * DAY, ..RangeQuery::all(STREAM) };
    let found = query.read(&server.client()).await.unwrap();
    found.lines.into_iter().map(|line| line.line).collect()
}

fn texts(lines: Vec<TailLine>) -> Vec<String> {
    lines.into_iter().map(|line| line.line).collect()
}

async fn live_tail(server: &Server) -> Tail {
    let tail = server.client().tail(&[("query", STREAM), ("resume", "true")]).await;
    server.client().wait_for_tails(1).await;
    tail
}

async fn flush(server: &Server) {
    assert_eq!(server.client().send("POST", "/flush", &[], "").await.status, 204);
}

#[track_caller]
fn assert_refused(reply: &Reply, lines: &str, text: &str) {
    assert_eq!(reply.status, 400);
    assert_eq!(reply.header("x-tailwater-refused-lines"), lines);
    assert!(reply.text().contains(text), "{}", reply.text());
}

#[tokio::test]
async fn backfill_reaches_queries_and_history_but_no_live_tail() {
    let server = Server::start().await;
    let mut tail = live_tail(&server).await;
    server.client().push_ok(&aged(&[(0, "first")])).await;

    let old = aged(&[(2 * DAY, "behind"), (20 * DAY, "too old"), (MINUTE, "recent")]);
    assert_refused(&server.client().push(&aged(&[(2 * DAY, "x"), (20 * DAY, "y")])).await, "2", "too old");
    let reply = marked(&server, "true").push(&old).await;
    assert_eq!(reply.status, 204);
    assert_eq!(reply.header(HEADER), "true");

    let start = (now_ns() - 29 * DAY).to_string();
    let all = ["too old", "behind", "recent", "first"];
    assert_eq!(stored(&server).await, all);
    // A new tail has the history up to the position of the open one, which follows the push.
    eventually("the backfill to be history", async || {
        let mut joined = server.client().tail(&[("query", STREAM), ("resume", "true"), ("start", &start)]).await;
        texts(joined.lines_until("first").await) == all
    })
    .await;

    marked(&server, "true").push_ok(&old).await;
    server.client().push_ok(&aged(&[(0, "last")])).await;
    assert_eq!(texts(tail.lines_until("last").await), ["first", "last"]);
    assert_eq!(metric(&server.client(), "tailwater_backfill_lines_total").await, Some(3.0));
}

#[tokio::test]
async fn backfill_is_taken_in_otlp_and_keeps_other_limits() {
    let server = Server::with_config("limits_config: {max_line_size: 10}").await;
    let client = marked(&server, "true");

    let body = otlp_json(&[("service.name", "o")], &[(now_ns() - 20 * DAY, "old", &[])]).to_string();
    let reply = client.send("POST", "/otlp/v1/logs", &[("Content-Type", "application/json")], body).await;
    assert_eq!(reply.status, 200);
    assert_eq!(reply.header(HEADER), "true");

    assert_refused(&client.push(&aged(&[(-DAY, "future")])).await, "1", "too new");
    assert_refused(&client.push(&aged(&[(DAY, "more than ten bytes")])).await, "1", "max entry size");
    assert_refused(&client.push(&Batch::new().line(STREAM, 1_700_000_000, "unit")).await, "1", "like seconds");
    assert_eq!(marked(&server, "yes").push(&aged(&[(0, "x")])).await.status, 400);
    assert_eq!(metric(&client, "tailwater_backfill_lines_total").await, Some(1.0));
}

#[tokio::test]
async fn auto_backfills_only_lines_that_cannot_be_live() {
    let server = Server::with_config("ingester: {max_chunk_age: 10m}").await;
    let mut tail = live_tail(&server).await;
    let client = marked(&server, "auto");

    let mixed = [(20 * DAY, "too old"), (DAY, "stale"), (30 * MINUTE, "slow"), (0, "new"), (20 * MINUTE, "behind")];
    let reply = client.push(&aged(&mixed)).await;
    assert_eq!(reply.status, 204, "{}", reply.text());
    assert_eq!(reply.header(HEADER), "auto");
    assert_refused(&client.push(&aged(&[(10 * MINUTE, "behind too"), (-DAY, "x"), (0, "last")])).await, "1", "too new");

    assert_eq!(texts(tail.lines_until("last").await), ["slow", "new", "last"]);
    assert_eq!(stored(&server).await, ["too old", "stale", "slow", "behind", "behind too", "new", "last"]);
}

#[tokio::test]
async fn backfill_moves_no_window_even_after_a_kill() {
    let config = ServerConfig::new("ingester: {max_chunk_age: 10m}");
    let server = config.start().await;
    marked(&server, "true").push_ok(&aged(&[(0, "backfill")])).await;
    server.client().push_ok(&aged(&[(50 * MINUTE, "a")])).await;
    server.kill().await;

    let server = config.start().await;
    server.client().push_ok(&aged(&[(40 * MINUTE, "b")])).await;
    assert_eq!(stored(&server).await, ["a", "b", "backfill"]);
}

#[tokio::test]
async fn resumed_tail_skips_backfill_in_the_log_and_in_blocks() {
    for version in [1, 2] {
        let config = ServerConfig::new(&format!(
            "storage: {{block_version: {version}}}\ningester: {{log_memory_mb: 1, wal: {{segment_mb: 1, keep_mb: 0}}}}"
        ));
        let server = config.start().await;
        let mut tail = live_tail(&server).await;
        server.client().push_ok(&aged(&[(0, "first")])).await;
        let mut frame = tail.frame().await;
        while frame["streams"].as_array().is_none_or(Vec::is_empty) {
            frame = tail.frame().await;
        }
        let token = frame["resume"].as_str().unwrap();

        let names: Vec<_> = (0..25).rev().map(|days| (days * DAY + MINUTE, format!("day {days}"))).collect();
        let days: Vec<_> = names.iter().map(|(age, name)| (*age, name.as_str())).collect();
        marked(&server, "true").push_ok(&aged(&days)).await;
        server.client().push_ok(&aged(&[(0, "last")])).await;
        let mut expected: Vec<_> = days.iter().map(|(_, name)| *name).collect();
        expected.extend(["first", "last"]);

        let check = async |server: &Server| {
            let mut resumed = server.client().tail(&[("query", STREAM), ("resume", token)]).await;
            assert_eq!(texts(resumed.lines_until("last").await), ["last"], "version {version}");
            assert_eq!(stored(server).await, expected, "version {version}");
        };
        server.kill().await;
        let server = config.start().await;
        check(&server).await;

        // Later segments let the log trim the one with the backfill.
        for round in 0..24_u64 {
            let noise = |n: u64| format!("{:016x}", (round << 20 | n).wrapping_mul(0x9e37_79b9_7f4a_7c15));
            server.client().push_ok(&Batch::one(r#"{app="noise"}"#, &(0..8000).map(noise).collect::<String>())).await;
        }
        flush(&server).await;
        server.terminate().await;
        let server = config.start().await;
        assert!(metric(&server.client(), "tailwater_log_recovered_batches").await < Some(24.0), "nothing was trimmed");
        check(&server).await;
    }
}

#[tokio::test]
async fn backfill_joins_days_that_were_flushed_and_queried() {
    let server = Server::start().await;
    let mut expected = Vec::new();
    for (round, line) in (0..).zip(["a", "b", "c"]) {
        marked(&server, "true").push_ok(&aged(&[(20 * DAY + round, line)])).await;
        expected.push(line);
        assert_eq!(stored(&server).await, expected);
        flush(&server).await;
        assert_eq!(stored(&server).await, expected);
    }
}

#[tokio::test]
async fn metric_tail_counts_no_backfill() {
    let server = Server::start().await;
    let query = r#"sum(count_over_time({app="a"}[1h]))"#;
    let mut tail = server.client().tail(&[("query", query), ("metrics", "1"), ("step", "1s")]).await;
    let mut next_value = async || loop {
        match tail.event().await {
            TailEvent::Frame(frame) => return frame["data"]["result"][0]["value"][1].as_str().map(str::to_owned),
            TailEvent::Ping(_) => {}
            end => panic!("the tail ended: {end:?}"),
        }
    };
    assert_eq!(next_value().await, None);
    tokio::time::sleep(Duration::from_secs(1)).await;

    marked(&server, "true").push_ok(&aged(&[(MINUTE, "old"), (0, "new")])).await;
    server.client().push_ok(&aged(&[(-MINUTE / 60, "live")])).await;
    let first_value = async {
        loop {
            if let Some(value) = next_value().await {
                return value;
            }
        }
    };
    assert_eq!(within("the live line", first_value).await, "1");
    assert_eq!(next_value().await.unwrap(), "1");
}

#[tokio::test]
async fn lines_beyond_retention_are_refused() {
    let limits = r#"limits_config: {retention_period: 3d, retention_stream: [{selector: '{app="b"}', priority: 1, period: 9d}]}"#;
    let server = Server::with_config(&format!("compactor: {{retention_enabled: true}}\n{limits}")).await;

    for mode in ["true", "auto"] {
        let batch = aged(&[(4 * DAY, "expired"), (2 * DAY, mode)]).line(r#"{app="b"}"#, now_ns() - 8 * DAY, "kept");
        assert_refused(&marked(&server, mode).push(&batch).await, "1", "beyond retention");
    }
    assert_eq!(stored(&server).await, ["true", "auto"]);

    let without_compactor = Server::with_config(limits).await;
    marked(&without_compactor, "true").push_ok(&aged(&[(4 * DAY, "kept")])).await;
}

#[tokio::test]
async fn backfill_takes_no_place_of_a_live_stream_even_after_a_kill() {
    let config = ServerConfig::new("limits_config: {max_global_streams_per_user: 2}");
    let server = config.start().await;
    let history = server.client().header("x-tailwater-backfill", "true");
    let now = now_ns();
    for (pod, hours, status) in [(1, 9, 204), (2, 9, 204), (3, 9, 429), (3, 8, 204), (4, 7, 204)] {
        let batch = Batch::new().line(&format!(r#"{{pod="{pod}"}}"#), now - hours * 3_600_000_000_000, "old");
        assert_eq!(history.push(&batch).await.status, status, "{pod}");
    }
    server.client().push_ok(&Batch::one(r#"{pod="1"}"#, "live")).await;

    server.kill().await;
    let server = config.start().await;
    for (pod, status) in [(5, 204), (2, 429), (1, 204)] {
        assert_eq!(
            server.client().push(&Batch::one(&format!(r#"{{pod="{pod}"}}"#), "live")).await.status,
            status,
            "{pod}"
        );
    }
}
