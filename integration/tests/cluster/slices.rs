//! One query on all queriers, while some pause and die, and the cache of its slices.

use serde_json::Value;
use tailwater_integration::cluster::{Cluster, Settings};
use tailwater_integration::{Batch, Client, eventually, now_ns, read};

use crate::{S3_SERVER, flush};

const SECOND: i64 = 1_000_000_000;
const LINES: i64 = 6000;
const CHART: &str = r#"sum by (odd) (count_over_time({app="a"} | logfmt | line_format "{{.n}}" != "x" [1m]))"#;

/// Returns the result of a query over the hour before `end`, and the number of scanned lines.
async fn ask(client: &Client, query: &str, end: i64) -> (Value, u64) {
    let start = (end - 3600 * SECOND).to_string();
    let end = end.to_string();
    let parameters = [("query", query), ("start", &start), ("end", &end), ("step", "60"), ("limit", "50")];

    let answer = client.get_with("/loki/api/v1/query_range", &parameters).await.json();
    assert_eq!(read::warnings(&answer), [""; 0]);
    let scanned = answer["data"]["stats"]["summary"]["totalLinesProcessed"].as_u64().unwrap();
    (answer["data"]["result"].clone(), scanned)
}

/// Returns the sum of all values of a chart.
fn total(chart: &Value) -> i64 {
    let samples = chart.as_array().unwrap().iter().flat_map(|series| series["values"].as_array().unwrap());
    samples.map(|sample| sample[1].as_str().unwrap().parse::<i64>().unwrap()).sum()
}

async fn count(cluster: &Cluster, node: &str, metric: &str) -> f64 {
    read::metric(&cluster.tenant(node, "a"), metric).await.unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn slices_survive_queriers_and_are_cached() {
    let mut cluster = Cluster::start(S3_SERVER, Settings::new().set("querier", "slice_lines: 200"), 1, 3).await;
    let end = now_ns() / (60 * SECOND) * (60 * SECOND);
    let mut batch = Batch::new();
    for n in 0..LINES {
        batch = batch.line(r#"{app="a"}"#, end - (LINES - n) * SECOND / 2, &format!("n={n} odd={}", n % 2));
    }
    let ingester = cluster.tenant("i0", "a");
    ingester.push_ok(&batch).await;
    flush(&ingester).await;

    let cached = cluster.tenant("q0", "a");
    let uncached = cluster.tenant("q0", "a").header("Cache-Control", "max-age=0, No-Cache");
    let rare = r#"{app="a"} |~ "n=[0-9]*77 ""#;
    let (chart, _) = ask(&uncached, CHART, end).await;
    let (lines, _) = ask(&uncached, rare, end).await;
    assert_eq!(total(&chart), LINES);
    assert_eq!(lines[0]["values"].as_array().unwrap().len(), 50);

    eventually("slices on both other queriers", async || {
        assert_eq!(ask(&uncached, CHART, end).await, (chart.clone(), LINES as u64));
        let served = async |node| count(&cluster, node, "tailwater_slices_served_total").await > 0.0;
        served("q1").await && served("q2").await
    })
    .await;
    assert_eq!(count(&cluster, "i0", "tailwater_slices_served_total").await, 0.0);
    for node in ["q0", "q1", "q2"] {
        assert_eq!(count(&cluster, node, "tailwater_result_cache_bytes").await, 0.0);
    }

    cluster.pause("q1").await;
    cluster.kill("q2").await;
    assert_eq!(ask(&cached, CHART, end).await, (chart.clone(), LINES as u64));
    assert_eq!(ask(&uncached, rare, end).await.0, lines);
    cluster.resume("q1").await;

    assert_eq!(ask(&cached, CHART, end).await, (chart, 0));
    ingester.push_ok(&Batch::new().line(r#"{app="a"}"#, end - 600 * SECOND + 1, "n=late odd=0")).await;
    assert_eq!(total(&ask(&cached, CHART, end).await.0), LINES + 1);
    cluster.assert_healthy();
}
