//! Large pushes work through a querier as they do at an ingester.

use tailwater_integration::cluster::{Cluster, Settings};
use tailwater_integration::{Batch, now_ns};

use crate::S3_SERVER;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn push_above_64_mib_is_forwarded() {
    let cluster = Cluster::start(S3_SERVER, Settings::new().set("ingester", "log_memory_mb: 256"), 1, 1).await;
    // Snappy finds no repetition within its window of 64 KiB.
    let mut numbers = tailwater_integration::lines::TestRng::new(1);
    let line: Vec<u8> = (0..250_000).map(|_| b' ' + numbers.below(95) as u8).collect();
    let batch = (0..280).fold(Batch::new(), |batch, n| batch.bytes(r#"{app="big"}"#, now_ns() + n, &line));
    assert!(batch.snappy().len() > 64 << 20);
    let q0 = cluster.tenant("q0", "a");
    q0.push_ok(&batch).await;
    let stats = q0.get_with("/loki/api/v1/index/stats", &[("query", r#"{app="big"}"#)]).await.json();
    assert_eq!(stats["entries"], 280, "{stats}");
}
