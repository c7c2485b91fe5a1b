//! Large pushes and many tails work through a querier as they do at an ingester.

use tailwater_integration::cluster::{Cluster, Settings};
use tailwater_integration::{Batch, now_ns, read};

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

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tail_beyond_one_connection_gets_lines() {
    let settings = Settings::new().set("querier", "multi_tenant_queries_enabled: true");
    let cluster = Cluster::start(S3_SERVER, settings, 1, 1).await;
    let mut wide = Vec::new();
    for number in 0..7 {
        let tenants: Vec<_> = (0..256).map(|tenant| format!("t{number}x{tenant}")).collect();
        wide.push(cluster.tenant("q0", &tenants.join("|")).tail(&[("query", r#"{app="t"}"#), ("limit", "1")]).await);
    }
    let q0 = cluster.tenant("q0", "bob");
    let follows = async || read::metric(&q0, "tailwater_rpc_follows_active").await;
    tailwater_integration::eventually("all follows", async || follows().await == Some(1792.0)).await;
    let mut tail = q0.tail(&[("query", r#"{app="t"}"#)]).await;
    // The first line may be history.
    for line in ["first", "live"] {
        cluster.tenant("i0", "bob").push_ok(&Batch::one(r#"{app="t"}"#, line)).await;
        assert_eq!(tail.lines(1).await[0].line, line);
    }
}
