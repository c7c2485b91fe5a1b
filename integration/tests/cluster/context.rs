//! The stage `context` for streams whose lines are spread over ingesters and blocks.

use std::collections::BTreeMap;
use std::ops::Range;

use tailwater_integration::cluster::{Cluster, Settings};
use tailwater_integration::read::metric;
use tailwater_integration::{Batch, Tail, client, now_ns, tail};

use crate::{S3_SERVER, flush, pause};

const QUERY: &str = r#"{app="a"} |= "hit" | context 2"#;
const MARK: &str = r#"__context__="true""#;

/// The numbers of lines by stream, each with whether it is marked as context.
type Found = BTreeMap<usize, Vec<(usize, bool)>>;

fn is_hit(stream: usize, number: usize) -> bool {
    (number + stream) % 11 == 5 || (number + stream) % 23 == 7
}

fn expected(streams: usize, numbers: Range<usize>) -> Found {
    let lines_of = |stream| {
        let is_near = |number: &usize| numbers.clone().any(|of| is_hit(stream, of) && of.abs_diff(*number) <= 2);
        numbers.clone().filter(is_near).map(|number| (number, !is_hit(stream, number))).collect()
    };
    (0..streams).map(|stream| (stream, lines_of(stream))).collect()
}

fn add(found: &mut Found, labels: &str, line: &str) {
    let numbers: Vec<usize> = line.split(' ').filter_map(|word| word.parse().ok()).collect();
    found.entry(numbers[0]).or_default().push((numbers[1], labels.contains(MARK)));
}

/// Pushes a line of each stream for each number, to both ingesters in turn.
async fn push(cluster: &Cluster, streams: usize, numbers: Range<usize>) {
    for number in numbers {
        let now = now_ns();
        let mut batch = Batch::new();
        for stream in 0..streams {
            let text = format!("{stream} {number} {}", if is_hit(stream, number) { "hit" } else { "other" });
            batch = batch.line(&format!(r#"{{app="a", pod="p{stream}"}}"#), now, &text);
        }
        cluster.tenant(["i0", "i1"][number % 2], "a").push_ok(&batch).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pages_have_context_from_logs_and_blocks() {
    let cluster = Cluster::start(S3_SERVER, Settings::new(), 2, 1).await;
    let querier = cluster.tenant("q0", "a");
    push(&cluster, 100, 0..30).await;
    flush(&cluster.tenant("i0", "a")).await;
    push(&cluster, 100, 30..60).await;

    querier.get_with("/loki/api/v1/query_range", &[("query", QUERY), ("limit", "1000")]).await;
    let reads = metric(&querier, "tailwater_querier_context_reads_total").await.unwrap();
    assert!(reads <= 10.0, "{reads} reads for about 800 matches");

    for (direction, limit) in [("forward", 1000), ("forward", 170), ("backward", 170)] {
        let mut found = Found::new();
        let mut cursor = Some("true".to_owned());
        while let Some(after) = cursor {
            let params =
                [("query", QUERY), ("direction", direction), ("limit", &limit.to_string()), ("cursor", &after)];
            let answer = querier.get_with("/loki/api/v1/query_range", &params).await.json();
            cursor = answer["cursor"].as_str().map(str::to_owned);

            let lines = client::lines(&answer);
            let matches = lines.iter().filter(|line| !line.labels.contains(MARK)).count();
            assert_eq!(matches == limit, cursor.is_some());
            for line in lines {
                add(&mut found, &line.labels, &line.line);
            }
        }

        for lines in found.values_mut() {
            lines.sort_unstable();
        }
        assert_eq!(found, expected(100, 0..60), "{direction}, limit {limit}");
    }
}

/// Reads a tail until it has sent these lines. Returns its last token.
async fn read(tail: &mut Tail, found: &mut Found, expected: &Found) -> String {
    let count = |found: &Found| found.values().map(Vec::len).sum::<usize>();
    let mut token = String::new();

    while count(found) < count(expected) {
        let frame = tail.frame().await;
        assert!(frame["dropped_entries"].is_null(), "{frame}");
        for line in tail::lines(&frame) {
            add(found, &line.labels, &line.line);
        }
        token = client::text(&frame["resume"]);
    }
    assert_eq!(found, expected);
    token
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tail_continues_its_context_on_another_member() {
    let cluster = Cluster::start(S3_SERVER, Settings::new(), 2, 1).await;
    push(&cluster, 11, 0..10).await;
    flush(&cluster.tenant("i1", "a")).await;
    push(&cluster, 11, 10..15).await;

    let mut found = Found::new();
    let mut first = cluster.tenant("q0", "a").tail(&[("query", QUERY), ("resume", "true"), ("delay_for", "2")]).await;
    read(&mut first, &mut found, &expected(11, 0..15)).await;
    push(&cluster, 11, 15..25).await;
    let token = read(&mut first, &mut found, &expected(11, 0..25)).await;
    drop(first);

    push(&cluster, 11, 25..45).await;
    flush(&cluster.tenant("i0", "a")).await;
    pause(2500).await;
    let mut resumed = cluster.tenant("i1", "a").tail(&[("query", QUERY), ("resume", &token)]).await;
    push(&cluster, 11, 45..55).await;
    read(&mut resumed, &mut found, &expected(11, 0..55)).await;
}
