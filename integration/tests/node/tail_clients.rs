//! Tails of Grafana Explore, logcli and loki-canary, and their start and continuation.

use std::time::{Duration, Instant};

use tailwater_integration::server::WIDE_LIMITS;
use tailwater_integration::tail::{Tail, TailEvent, TailLine};
use tailwater_integration::{Batch, Client, Server, ServerConfig, eventually, now_ns};

const STREAM: &str = r#"{name="loki-canary"}"#;
const QUERY: [(&str, &str); 1] = [("query", STREAM)];

fn grafana(server: &Server) -> Client {
    server.client().header("User-Agent", "Grafana/12.0")
}

async fn logcli(server: &Server, start: i64) -> Tail {
    let client = server.client().header("User-Agent", "loki-logcli/3.5.0");
    client.tail(&[("query", STREAM), ("limit", "30"), ("start", &start.to_string())]).await
}

async fn push(server: &Server, numbers: std::ops::Range<u32>) -> Vec<String> {
    let lines: Vec<_> = numbers.map(|n| n.to_string()).collect();
    server.client().push_ok(&lines.iter().fold(Batch::new(), |batch, line| batch.line(STREAM, now_ns(), line))).await;
    lines
}

fn texts(lines: Vec<TailLine>) -> Vec<String> {
    lines.into_iter().map(|line| line.line).collect()
}

#[tokio::test]
async fn lines_after_the_handshake_are_live() {
    let server = Server::start().await;
    for round in 0..20 {
        let client = server.tenant(&format!("t{round}"));
        let batch = (0..3).fold(Batch::new(), |batch, _| batch.line(STREAM, now_ns(), "live"));
        let mut tail = client.tail(&[("query", STREAM), ("limit", "1")]).await;
        client.push_ok(&batch).await;
        assert_eq!(texts(tail.lines(3).await), ["live"; 3]);
    }
}

#[tokio::test]
async fn explore_continues_after_a_crash_and_a_restart() {
    let config = ServerConfig::new("");
    let server = config.start().await;
    let _without_lines = grafana(&server).tail(&QUERY).await;
    eventually("a saved bookmark", async || config.data().join("tail-bookmarks.json").exists()).await;
    server.kill().await;
    for numbers in [0..300, 300..350, 350..700] {
        let server = config.start().await;
        let missed = push(&server, numbers).await;
        let mut stranger = grafana(&server).header("X-Forwarded-For", "192.0.2.1").tail(&QUERY).await;
        assert_eq!(texts(stranger.lines(100).await).last(), missed.last());
        stranger.close(1000).await;
        let mut tail = grafana(&server).tail(&QUERY).await;
        assert_eq!(texts(tail.lines(missed.len()).await), missed);
        server.terminate().await;
    }
}

#[tokio::test]
async fn explore_is_told_about_gaps_and_refusals() {
    let server = Server::with_config("limits_config: {max_concurrent_tail_requests: 1}").await;
    let client = grafana(&server);
    let broken = client.tail(&QUERY).await;
    for (query, cause) in [(STREAM, "max concurrent tail requests"), ("{name=}", "parse error")] {
        let (lines, end) = client.tail(&[("query", query)]).await.until_end().await;
        assert!(lines[0].line.starts_with(&format!("[tailwater] Live tailing has stopped: {cause}")), "{lines:?}");
        assert!(matches!(end, TailEvent::Closed(1011, _)), "{end:?}");
    }
    drop(broken);
    client.wait_for_tails(0).await;
    push(&server, 0..300).await;
    let lines = client.tail(&QUERY).await.lines(101).await;
    assert!(lines[100].line.contains("may be missing"), "{:?}", lines[100]);
}

#[tokio::test]
async fn logcli_gets_no_close_frame_at_shutdown() {
    let server = Server::start().await;
    let mut tail = server.client().header("User-Agent", "loki-logcli/3.5.0").tail(&QUERY).await;
    server.terminate().await;
    assert!(matches!(tail.until_end().await.1, TailEvent::Gone));
}

#[tokio::test]
async fn logcli_continues_after_a_crash_and_a_restart() {
    let config = ServerConfig::new("");
    let mut start = now_ns() - 1;
    let server = config.start().await;
    let _without_lines = logcli(&server, start).await;
    server.kill().await;

    for numbers in [0..300, 300..350] {
        let server = config.start().await;
        let missed = push(&server, numbers).await;
        let mut tail = logcli(&server, start).await;
        let lines = tail.lines(missed.len()).await;
        start = lines.last().unwrap().timestamp;
        assert_eq!(texts(lines), missed);

        tokio::join!(server.terminate(), async move { tail.until_end().await });
    }
}

#[tokio::test]
async fn canary_gets_even_old_lines_with_a_delay() {
    let server = Server::start().await;
    for (tenant, agent) in [("a", "loki-canary/3.5.0"), ("b", "Go-http-client/1.1")] {
        let client = server.tenant(tenant).header("User-Agent", agent);
        let (mut tail, before_push) = (client.tail(&QUERY).await, Instant::now());
        client.push_ok(&Batch::new().line(STREAM, now_ns() - 30_000_000_000, "out of order")).await;
        tail.lines(1).await;
        assert!(before_push.elapsed() >= Duration::from_millis(250), "{agent}");
    }
}

#[tokio::test]
async fn resumed_tail_reads_trimmed_lines_from_blocks() {
    let server = Server::with_config(&format!(
        "{WIDE_LIMITS}ingester: {{log_memory_mb: 1, wal: {{segment_mb: 1, keep_mb: 0}}}}"
    ))
    .await;
    let client = server.client();
    push(&server, 0..1).await;
    let frame = client.tail(&[("query", STREAM), ("resume", "true")]).await.frame().await;
    let (mut missed, mut rng) = (Vec::new(), tailwater_integration::lines::TestRng::new(1));
    for round in 1..30 {
        missed.extend(push(&server, round * 10..round * 10 + 10).await);
        // Text that snappy cannot compress fills the segments.
        let filler: String = (0..10_000).map(|_| format!("{:x}", rng.below(u64::MAX))).collect();
        client.push_ok(&Batch::one(r#"{name="filler"}"#, &filler)).await;
    }
    assert_eq!(client.send("POST", "/flush", &[], "").await.status, 204);
    let segments = || tailwater_integration::s3::files(server.folder(), ".wal").len();
    eventually("a trimmed log", async || (1..=2).contains(&segments())).await;
    let mut tail = client.tail(&[("query", STREAM), ("resume", frame["resume"].as_str().unwrap())]).await;
    assert_eq!(texts(tail.lines(missed.len()).await), missed);
}
