//! A querier follows more tenants of an ingester than one connection takes.
//!
//! This test is a program of its own, so that no other runs beside it. Unoptimized, its servers
//! need about a core to keep the follows alive. With less, these fall silent and are opened anew.

use tailwater_integration::cluster::{Cluster, Settings};
use tailwater_integration::{Batch, read};

const S3_SERVER: &str = env!("CARGO_BIN_EXE_s3-server");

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
