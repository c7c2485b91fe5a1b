//! Backfill keeps its mark when it is forwarded, and in the replica of a dead ingester.

use tailwater_integration::cluster::Cluster;
use tailwater_integration::read::RangeQuery;
use tailwater_integration::{Batch, client, eventually, now_ns, tail};

use crate::{S3_SERVER, with_two_replicas};

const STREAM: &str = r#"{app="a"}"#;
const DAY: i64 = 86_400_000_000_000;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn backfill_stays_out_of_tails_after_a_failover() {
    let mut cluster = Cluster::start(S3_SERVER, with_two_replicas(), 2, 1).await;
    let querier = cluster.tenant("q0", "a");
    let mut live = querier.tail(&[("query", STREAM), ("resume", "true")]).await;
    querier.wait_for_tails(1).await;
    querier.push_ok(&Batch::one(STREAM, "first")).await;
    let mut frame = live.frame().await;
    while tail::lines(&frame).is_empty() {
        frame = live.frame().await;
    }

    for (node, mode) in [("i0", "true"), ("q0", "true"), ("q0", "auto")] {
        let client = cluster.tenant(node, "a").header("X-Tailwater-Backfill", mode);
        let reply = client.push(&Batch::new().line(STREAM, now_ns() - 20 * DAY, "old")).await;
        assert_eq!(reply.status, 204);
        assert_eq!(reply.header("x-tailwater-backfill-lines"), "1");
    }
    cluster.tenant("i0", "a").push_ok(&Batch::one(STREAM, "last")).await;
    assert_eq!(live.lines_until("last").await.len(), 1);

    cluster.kill("i0").await;
    let query = RangeQuery { start: now_ns() - 21 * DAY, ..RangeQuery::all(STREAM) };
    eventually("all lines", async || query.read(&querier).await.is_ok_and(|found| found.lines.len() == 5)).await;
    let mut resumed = querier.tail(&[("query", STREAM), ("resume", frame["resume"].as_str().unwrap())]).await;
    assert_eq!(resumed.lines_until("last").await.len(), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn forwarded_backfill_warns_of_a_waiting_delete_request() {
    let settings = with_two_replicas().set("compactor", "retention_enabled: true");
    let cluster = Cluster::start(S3_SERVER, settings, 2, 1).await;
    let querier = cluster.tenant("q0", "deleting").header("X-Tailwater-Backfill", "auto");
    let delete = client::target("/loki/api/v1/delete", &[("query", STREAM), ("start", "1000000000")]);
    assert_eq!(querier.send("POST", &delete, &[], "").await.status, 204);

    eventually("the warning", async || {
        let reply = querier.push(&Batch::new().line(STREAM, now_ns() - DAY, "old")).await;
        reply.header("x-tailwater-warning") == "lines that a waiting delete request deletes: 1"
    })
    .await;
}
