//! Tails that are slower than memory can hold continue from the segments of the write-ahead log, or
//! from blocks, and miss nothing.

use tailwater_integration::read::metric;
use tailwater_integration::tail;
use tailwater_integration::{Batch, Checker, Client, ServerConfig, Tail, now_ns};

use crate::{config, flush, wal};

const STREAM: &str = r#"{app="much"}"#;
const PUSHES: usize = 60;
const LINES: usize = 400;

/// Opens a tail with a small receive buffer.
async fn open_narrow_tail(client: &Client, query: &str) -> Tail {
    let params = [("query", query), ("limit", "1000000")];
    let target = tailwater_integration::client::target("/loki/api/v1/tail", &params);
    Tail::open_with_small_buffer(client, &target).await.unwrap_or_else(|reply| panic!("{}", reply.text()))
}

/// Pushes 24 MB, much more than memory, sockets and queues hold.
async fn push_24_mb(client: &Client, checker: &mut Checker, flushes: bool) {
    for push in 0..PUSHES {
        let mut batch = Batch::new();
        for i in 0..LINES {
            batch = batch.line(STREAM, now_ns(), &format!("{push}/{i} {}", "0123456789".repeat(100)));
        }
        client.push_ok(&batch).await;
        checker.pushed("fake", &batch, true);
        if flushes && push % 20 == 19 {
            flush(client).await;
        }
    }
}

async fn check_late_tail(yaml: &str, flushes: bool) {
    let server_config = ServerConfig::new(yaml);
    let mut server = server_config.start().await;
    let client = server.client();
    let mut late = open_narrow_tail(&client, STREAM).await;
    let mut filtered = open_narrow_tail(&client, r#"{app="much"} |= "7/""#).await;
    client.wait_for_tails(2).await;
    let mut checker = Checker::new();
    let mut filtered_frames = Vec::new();
    let pushes = push_24_mb(&client, &mut checker, flushes);
    let frames = late.read_slowly_during(async { filtered_frames = filtered.read_slowly_during(pushes).await }).await;
    let mut lines: Vec<_> = frames.iter().flat_map(tail::lines).collect();
    let mut sevens: Vec<_> = filtered_frames.iter().flat_map(tail::lines).collect();
    let held = metric(&client, "tailwater_log_memory_bytes").await.unwrap();
    assert!(held < 12e6, "memory holds {held} bytes, so nobody is late");
    assert!(lines.len() < PUSHES * LINES / 2, "{} lines were taken, so nobody is late", lines.len());

    // Both read at once, because neither may stall for as long as the other one takes.
    let wanted = (0..PUSHES).filter(|push| push % 10 == 7).count() * LINES;
    let read_all = async { lines.extend(late.lines(PUSHES * LINES - lines.len()).await) };
    let read_sevens = async { sevens.extend(filtered.lines(wanted - sevens.len()).await) };
    tokio::join!(read_all, read_sevens);

    checker.assert_exact("fake", &lines, |_, _| true);
    sevens.extend(filtered.lines_within(std::time::Duration::from_millis(200)).await);
    checker.assert_exact("fake", &sevens, |_, line| line.contains("7/"));
    // The tail has caught up and gets live lines.
    let last = Batch::one(STREAM, "last");
    client.push_ok(&last).await;
    assert_eq!(late.lines(1).await[0].line, "last");
    server.assert_healthy();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn late_tail_continues_from_the_wal() {
    check_late_tail(&config(&["log_memory_mb: 4", "target_block_mb: 1024", &wal("interval", 4, 256)]), false).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn late_tail_continues_from_flushed_segments() {
    check_late_tail(&config(&["log_memory_mb: 4", "target_block_mb: 4", &wal("interval", 4, 256)]), true).await;
}

/// If segments are trimmed before a tail has read them, it gets their lines from blocks, and no
/// report.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn late_tail_continues_from_blocks() {
    let yaml = config(&["log_memory_mb: 4", "target_block_mb: 2", &wal("interval", 1, 0)]);
    let server_config = ServerConfig::new(&yaml);
    let mut server = server_config.start().await;
    let client = server.client();
    let mut late = open_narrow_tail(&client, STREAM).await;
    client.wait_for_tails(1).await;

    let mut checker = Checker::new();
    let frames = late.read_slowly_during(push_24_mb(&client, &mut checker, true)).await;
    for frame in &frames {
        assert!(frame["dropped_entries"].is_null(), "lines were dropped: {}", frame["dropped_entries"]);
    }
    let mut lines: Vec<_> = frames.iter().flat_map(tail::lines).collect();
    assert!(lines.len() < PUSHES * LINES / 2, "{} lines were taken, so nobody is late", lines.len());

    lines.extend(late.lines(PUSHES * LINES - lines.len()).await);
    checker.assert_exact("fake", &lines, |_, _| true);
    let fetched = metric(&client, "tailwater_history_fetched_bytes_total").await.unwrap();
    assert!(fetched > 0.0, "no block was read, so the log had all lines");
    server.assert_healthy();
}
