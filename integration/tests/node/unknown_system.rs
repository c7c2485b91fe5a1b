//! A server on a system that tells neither boot ID, memory nor usage, and lacks Linux's socket
//! options.

use tailwater_integration::read::metric;
use tailwater_integration::server::{UNKNOWN_SYSTEM, WIDE_LIMITS};
use tailwater_integration::tail;
use tailwater_integration::{Batch, Checker, ServerConfig, Tail, client};

use crate::slow_tails::push_much;

const STREAM: &str = r#"{app="any"}"#;

fn config() -> ServerConfig {
    ServerConfig::new(WIDE_LIMITS).env(UNKNOWN_SYSTEM, "1")
}

#[tokio::test]
async fn unknown_usage_has_no_metric() {
    let server = config().start().await;
    let client = server.client();

    assert_eq!(metric(&client, "process_resident_memory_bytes").await, None);
    assert_eq!(metric(&client, "process_cpu_seconds_total").await, None);
    assert_eq!(client.get("/api/v1/status").await.status, 200);
}

/// Without a boot ID, a kill looks like a power failure.
#[tokio::test]
async fn kill_loses_no_line() {
    let config = config();
    let server = config.start().await;
    server.client().push_ok(&Batch::one(STREAM, "before")).await;
    server.kill().await;

    let mut server = config.start().await;
    server.client().push_ok(&Batch::one(STREAM, "after")).await;

    let mut lines: Vec<_> = server.client().lines(STREAM).await.into_iter().map(|line| line.line).collect();
    lines.sort();
    assert_eq!(lines, ["after", "before"]);
    server.assert_healthy();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn slow_tail_loses_nothing_with_a_bounded_send_buffer() {
    let mut server = config().start().await;
    let client = server.client();
    let target = client::target("/loki/api/v1/tail", &[("query", STREAM), ("limit", "1000000")]);
    let mut slow = Tail::open_with_small_buffer(&client, &target).await.ok().unwrap();
    let mut checker = Checker::new();

    let frames = slow.read_slowly_during(push_much(&client, &mut checker, STREAM, 8)).await;

    let mut lines: Vec<_> = frames.iter().flat_map(tail::lines).collect();
    lines.extend(slow.lines(4000 - lines.len()).await);
    checker.assert_exact("fake", &lines, |_, _| true);
    server.assert_healthy();
}
