//! Equal entries of one push all count, and a repeated push adds nothing, in every view.

use std::collections::BTreeMap;

use tailwater_integration::client::lines;
use tailwater_integration::lines::TestRng;
use tailwater_integration::{Batch, Client, Server, ServerConfig, now_ns};

/// Number of entries by timestamp and line.
type Counts = BTreeMap<(i64, String), usize>;

fn count(entries: impl IntoIterator<Item = (i64, String)>) -> Counts {
    let mut counts = Counts::new();
    entries.into_iter().for_each(|entry| *counts.entry(entry).or_default() += 1);
    counts
}

async fn assert_stored(client: &Client, stream: &str, expected: &Counts, when: &str) {
    let total: usize = expected.values().sum();
    let queried = client.lines(stream).await;
    assert_eq!(&count(queried.into_iter().map(|l| (l.timestamp, l.line))), expected, "query, {when}");
    let mut tail = client.tail(&[("query", stream), ("limit", "5000")]).await;
    assert_eq!(&count(tail.lines(total).await.into_iter().map(|l| (l.timestamp, l.line))), expected, "history, {when}");
    tail.close(1000).await;
    let query = format!("sum(count_over_time({stream}[1h]))");
    let counted = client.get_with("/loki/api/v1/query", &[("query", &query)]).await.json();
    assert_eq!(counted["data"]["result"][0]["value"][1], total.to_string(), "count, {when}");
    let stats = client.get_with("/loki/api/v1/index/stats", &[("query", stream)]).await.json();
    assert_eq!(stats["entries"], total, "statistics, {when}");
}

#[tokio::test]
async fn entries_count_as_in_their_fullest_push() {
    let config = ServerConfig::new("");
    let mut server = config.start().await;
    let start = now_ns() - 60_000_000_000;
    for seed in 0..6 {
        let (mut rng, stream) = (TestRng::new(seed), format!(r#"{{seed="{seed}"}}"#));
        let (mut batches, mut expected) = (Vec::new(), Counts::new());
        for step in 0..10 {
            match rng.below(8) {
                0 | 1 if step > 0 => server.client().push_ok(&batches[rng.below(batches.len() as u64) as usize]).await,
                2 | 3 if step > 0 => {
                    assert_eq!(server.client().send("POST", "/flush", &[], "").await.status, 204);
                    if rng.below(2) == 0 {
                        server.kill().await;
                        server = config.start().await;
                    }
                }
                _ => {
                    let entries: Vec<_> =
                        (0..=rng.below(9)).map(|_| (start + rng.below(2) as i64, rng.below(2).to_string())).collect();
                    let batch = entries.iter().fold(Batch::new(), |batch, (at, line)| batch.line(&stream, *at, line));
                    server.client().push_ok(&batch).await;
                    batches.push(batch);
                    for (entry, n) in count(entries) {
                        expected.entry(entry).and_modify(|max| *max = n.max(*max)).or_insert(n);
                    }
                }
            }
            assert_stored(&server.client(), &stream, &expected, &format!("seed {seed}, step {step}")).await;
        }
    }
}

#[tokio::test]
async fn tail_has_a_retried_push_once() {
    let server =
        Server::with_config("limits_config: {per_stream_rate_limit: 1KB, per_stream_rate_limit_burst: 1KB}").await;
    let (client, at) = (server.client(), now_ns());
    let mut tail = client.tail(&[("query", r#"{app="good"}"#)]).await;
    // Two spellings of one stream are two parts of the push.
    let batch = Batch::new()
        .line(r#"{app="good"}"#, at, "a")
        .line(r#"{app="good"}"#, at, "b")
        .line(r#"{app="flood"}"#, at, &"x".repeat(5000))
        .line(r#"{ app="good" }"#, at, "a");
    for attempt in ["1", "2", "3"] {
        assert_eq!(client.push(&batch).await.status, 429);
        client.push_ok(&Batch::one(r#"{app="good"}"#, attempt)).await;
    }
    let lines: Vec<_> = tail.lines(6).await.into_iter().map(|line| line.line).collect();
    assert_eq!(lines, ["a", "b", "a", "1", "2", "3"]);
}

#[tokio::test]
async fn skip_pages_through_one_timestamp() {
    let server = Server::start().await;
    let (client, at) = (server.client(), now_ns());
    let entries = (0..).zip([0, 0, 0, 1, 2, 2, 2]);
    client.push_ok(&entries.fold(Batch::new(), |b, (n, t)| b.line(r#"{a="b"}"#, at + t, &format!("{n}")))).await;
    let (start, end) = (at.to_string(), (at + 3).to_string());
    for (direction, skip, expected) in
        [("forward", "2", ["2", "3"]), ("backward", "2", ["3", "4"]), ("forward", "9", ["3", "4"])]
    {
        let params = [
            ("query", r#"{a="b"}"#),
            ("start", &start),
            ("end", &end),
            ("limit", "2"),
            ("direction", direction),
            ("skip", skip),
        ];
        let reply = client.get_with("/loki/api/v1/query_range", &params).await;
        assert_eq!(reply.header("x-tailwater-skip"), skip);
        assert_eq!(crate::texts(&lines(&reply.json())), expected, "{direction} {skip}");
    }
}
