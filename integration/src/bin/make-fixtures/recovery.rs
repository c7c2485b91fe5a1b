//! The records that matter after an accident: removals, and the ties between a WAL and its store.

use std::path::Path;

use tailwater_integration::cluster::Settings;
use tailwater_integration::fixtures::{
    DELETE_TENANT, END, EXECUTED_DELETE, Machine, PENDING_DELETE, batch, settings, stop,
};
use tailwater_integration::read::metric;
use tailwater_integration::{Batch, Server, eventually};

use crate::{delete, flush, push, wait_for_deletion};

/// Writes a server whose batch 0 has lost its first day to the size limit, a stream to retention,
/// and lines to a delete request. Another request is pending. The WAL, the replaced blocks and a
/// backup still have all lines.
pub(crate) async fn write_removals(fixture: &Path) {
    let mut machine = Machine::default();
    let server = machine.start(&settings()).await;

    // A read after this mark needs `.removals`, because its WAL has ended and its tenant has no
    // delete request.
    let client = server.tenant("blue");
    machine.notes["mark"] = client.get("/api/v1/mark").await.json()["data"]["mark"].take();
    client.push_ok(&Batch::new().line(r#"{app="shop"}"#, END - 1, "kept")).await;
    let server = retire_wal(&machine, server).await;

    server.tenant(DELETE_TENANT).push_ok(&batch(DELETE_TENANT, 0)).await;
    machine.run(&format!("storage backup backup --addr {}", server.url())).await;
    stop(server).await;

    let eager = settings().set("compactor", "compaction_interval: 100ms");
    let first_day = format!("data/store/{DELETE_TENANT}/2026-01-05");
    let max_bytes = block_bytes(&machine, "data/store") - block_bytes(&machine, &first_day);
    drop_lines(&machine, &eager.clone().set("storage", &format!("max_bytes: {max_bytes}"))).await;

    let retention = r#"retention_stream: [{selector: '{app="mail"}', priority: 1, period: 24h}]"#;
    drop_lines(&machine, &eager.clone().set("limits_config", retention)).await;

    let server = machine.start(&eager.clone().set("compactor", "delete_request_cancel_period: 0s")).await;
    let client = server.tenant(DELETE_TENANT);
    delete(&client, EXECUTED_DELETE).await;
    flush(&client).await;
    wait_for_deletion(&client).await;
    stop(server).await;

    let server = machine.start(&eager).await;
    delete(&server.tenant(DELETE_TENANT), PENDING_DELETE).await;
    eventually("the data directory to know all removals", async || {
        let text = std::fs::read_to_string(machine.data().join("wal/removals.json")).unwrap_or_default();
        ["size_limit", "retention", "card=", "phone="].iter().all(|word| text.contains(word))
    })
    .await;
    stop(server).await;
    machine.pack(fixture);
}

fn block_bytes(machine: &Machine, directory: &str) -> u64 {
    machine.files(directory, ".blk").iter().map(|block| block.metadata().expect("the block exists").len()).sum()
}

/// Runs a server until its settings have removed lines from the blocks.
async fn drop_lines(machine: &Machine, settings: &Settings) {
    let server = machine.start(settings).await;
    eventually("lines to be removed", async || {
        metric(&server.client(), "tailwater_housekeeping_dropped_lines_total").await > Some(0.0)
    })
    .await;
    stop(server).await;
}

/// Writes a stopped server with batch 0 in a retired WAL, and the batches 1 and 2 in the current
/// one. Only batch 2 is not in blocks.
pub(crate) async fn write_ties(fixture: &Path) {
    let machine = Machine::default();
    let server = machine.start(&settings()).await;
    push(&[server.addr(); 2], 0).await;

    let server = retire_wal(&machine, server).await;
    let nodes = [server.addr(); 2];
    push(&nodes, 1).await;
    flush(&server.client()).await;
    push(&nodes, 2).await;
    stop(server).await;
    machine.pack(fixture);
}

/// Flushes a server, and restarts it with a new WAL.
async fn retire_wal(machine: &Machine, server: Server) -> Server {
    flush(&server.client()).await;
    server.kill().await;

    // Without its anchor, a WAL that was not closed looks like a copy.
    std::fs::remove_file(machine.data().join("wal/anchor")).expect("the WAL has an anchor");
    let server = machine.start(&settings()).await;
    assert!(!machine.files("data/wal/retired", ".wal").is_empty(), "the WAL must be retired");
    server
}
