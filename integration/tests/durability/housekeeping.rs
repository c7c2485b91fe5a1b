//! The compactor while the store refuses or does not answer some of its requests.

use tailwater_integration::s3::S3Server;
use tailwater_integration::{Batch, Server, eventually, now_ns};

use crate::{LOAD, S3_SERVER, flush};

/// Timeouts beyond the patience of the tests, and rounds in quick succession.
const CONFIG: &str = "auth_enabled: true\nstorage: {request_timeout: 1h}\n\
    compactor: {compaction_interval: 100ms, retention_delete_delay: 1ms}\n";

/// Flushes four blocks of each tenant, which the compactor merges.
async fn add_blocks(server: &Server, tenants: &[&str]) {
    let now = now_ns();
    for block in 0..4 {
        for tenant in tenants {
            server.tenant(tenant).push_ok(&Batch::new().line(LOAD, now, &format!("line {block}"))).await;
        }
        flush(&server.client()).await;
    }
}

async fn metric(server: &Server, name: &str) -> f64 {
    let (text, name) = (server.client().get("/metrics").await.text(), format!("tailwater_housekeeping_{name} "));
    text.lines().find_map(|line| line.strip_prefix(&name)).unwrap().parse().unwrap()
}

async fn wait_for(server: &Server, name: &str, value: f64) {
    eventually(&format!("{name} to reach {value}"), async || metric(server, name).await >= value).await;
}

/// Deletes of one tenant fail. The other one is purged, and both are merged again and again.
async fn run_with_failing_deletes(fault: &str) -> (S3Server, Server) {
    let mut store = S3Server::start(S3_SERVER).await;
    store.set_fault(fault).await;
    let server = store.server_config(CONFIG).start().await;
    add_blocks(&server, &["aaa", "zzz"]).await;
    store.wait_for_fault().await;
    add_blocks(&server, &["aaa", "zzz"]).await;
    wait_for(&server, "written_blocks_total", 4.0).await;
    wait_for(&server, "deleted_blocks_total", 8.0).await;
    for tenant in ["aaa", "zzz"] {
        assert_eq!(server.tenant(tenant).lines(LOAD).await.len(), 8);
    }
    (store, server)
}

#[tokio::test]
async fn refused_deletes_delay_nothing_else() {
    let (mut store, server) = run_with_failing_deletes("refuse DELETE aaa/").await;
    wait_for(&server, "failures_total", 3.0).await;
    let log = server.log();
    let failures: Vec<_> = log.lines().filter(|line| line.contains("compaction failed for a tenant")).collect();
    assert!(matches!(failures[..], [line] if line.contains("s3://logs/here/aaa/") && line.contains("403")), "{log}");
    store.set_fault("ok").await;
    wait_for(&server, "deleted_blocks_total", 16.0).await;
}

#[tokio::test]
async fn hanging_deletes_delay_nothing_else() {
    let (_store, server) = run_with_failing_deletes("hang 0 DELETE aaa/").await;
    wait_for(&server, "unfinished_tenants", 1.0).await;
}

#[tokio::test]
async fn hanging_tenant_does_not_stop_the_size_limit() {
    let mut store = S3Server::start(S3_SERVER).await;
    let server = store.server_config("auth_enabled: true\n").start().await;
    add_blocks(&server, &["aaa", "zzz"]).await;
    server.kill().await;
    store.set_fault("hang 0 aaa/").await;
    let server = store.server_config(&CONFIG.replace("1h}", "1h, max_bytes: 1B}")).start().await;
    wait_for(&server, "rounds_total", 3.0).await;
    eventually("the size limit", async || server.tenant("zzz").lines(LOAD).await.is_empty()).await;
    wait_for(&server, "unfinished_tenants", 1.0).await;
}
