//! Stores with a large day, derived data, partitions, a backup and a loss.

use std::path::Path;

use serde_json::json;
use tailwater_integration::fixtures::scenes::{
    LARGE_DAY_LINES, PARTITIONED_LINES, large_day_line, level_settings, partitioned_line, partitions,
};
use tailwater_integration::fixtures::{
    ALL, DELETE_TENANT, Machine, PENDING_DELETE, batch, batch_of, count_errors, query, settings, stop,
};
use tailwater_integration::read::metric;
use tailwater_integration::{client, eventually, wal_files};

use crate::{delete, flush, push};

/// Writes a day whose blocks have the levels of the release.
pub(crate) async fn write_large_day(fixture: &Path) {
    let mut machine = Machine::default();
    let server = machine.start(&level_settings()).await;
    let client = server.client();
    client.push_ok(&batch_of((0..LARGE_DAY_LINES).map(large_day_line))).await;
    flush(&client).await;
    machine.notes["errors"] = json!(count_errors(&client).await.0);
    stop(server).await;

    // Queries would read the lines from the log.
    machine.remove("data/wal");
    machine.pack(fixture);
}

/// Writes the large day with its index of keys, its summary and the record of its checks.
pub(crate) async fn write_derived(fixture: &Path) {
    let machine = Machine::default();
    let server = machine.start(&level_settings()).await;
    server.client().push_ok(&batch_of((0..LARGE_DAY_LINES).map(large_day_line))).await;
    flush(&server.client()).await;
    stop(server).await;

    // Queries would read the lines from the WAL.
    machine.remove("data/wal");
    let server = machine.start(&level_settings().set("compactor", "compaction_interval: 100ms")).await;
    let client = server.client();
    for suffix in [".keys", ".summary", "checks.json"] {
        eventually(suffix, async || !machine.files("data/store/.derived", suffix).is_empty()).await;
    }
    for backlog in ["tailwater_housekeeping_unindexed_bytes", "tailwater_housekeeping_unsummarized_lines"] {
        eventually(backlog, async || metric(&client, backlog).await == Some(0.0)).await;
    }
    stop(server).await;
    machine.pack(fixture);
}

/// Writes a day whose partitions each have listed blocks, and removed ones that await deletion.
pub(crate) async fn write_partitions(fixture: &Path) {
    let machine = Machine::default();
    let (late, early): (Vec<_>, Vec<_>) = (0..PARTITIONED_LINES).partition(|number| number % 400 == 0);

    // Tests would take long to read thousands of blocks, and removed ones weigh as much.
    flush_each(&machine, &early).await;
    merge(&machine).await;
    flush_each(&machine, &late).await;

    let partitions = partitions(&machine);
    assert!(partitions.len() > 1 && partitions.iter().all(|partition| partition["blocks"] != 0), "{partitions:?}");

    // Replaced partitions take tens of megabytes until the release deletes them as orphans.
    let names: Vec<_> = partitions.iter().map(|named| client::text(&named["id"]) + ".partition.json").collect();
    for path in machine.files("data/store", ".partition.json") {
        if !names.iter().any(|name| path.ends_with(name)) {
            std::fs::remove_file(path).expect("the folder is writable");
        }
    }
    machine.remove("data/wal");
    machine.pack(fixture);
}

async fn flush_each(machine: &Machine, numbers: &[u32]) {
    let idle = settings().set("compactor", "compaction_interval: 24h").set("ingester", "max_chunk_age: 24h");
    let server = machine.start(&idle).await;
    let client = server.client();
    for number in numbers {
        client.push_ok(&batch_of([partitioned_line(*number)])).await;
        flush(&client).await;
    }
    stop(server).await;
}

async fn merge(machine: &Machine) {
    let server = machine.start(&settings().set("compactor", "compaction_interval: 100ms")).await;
    eventually("the blocks to be merged", async || machine.run("storage ls --blocks fake").await.lines().len() < 20)
        .await;
    stop(server).await;
}

/// Writes a backup with the batches 0 and 1 and a delete request, and its server, which also has
/// batch 2.
pub(crate) async fn write_backup(fixture: &Path) {
    let machine = Machine::default();
    let server = machine.start(&settings()).await;
    let nodes = [server.addr(); 2];
    push(&nodes, 0).await;
    push(&nodes, 1).await;

    let client = server.tenant(DELETE_TENANT);
    client.push_ok(&batch(DELETE_TENANT, 0)).await;
    delete(&client, PENDING_DELETE).await;

    machine.run(&format!("storage backup backup --addr {}", server.url())).await;
    push(&nodes, 2).await;
    stop(server).await;
    machine.pack(fixture);
}

/// Writes a store that has the batches 0 and 2, and records that its log has lost batch 1.
pub(crate) async fn write_loss(fixture: &Path) {
    let machine = Machine::default();
    let server = machine.start(&settings()).await;
    for number in 0..3 {
        server.tenant("blue").push_ok(&batch("blue", number)).await;
    }
    stop(server).await;

    let path = &machine.files("data/wal", ".wal")[0];
    let mut segment = std::fs::read(path).expect("the segment can be read");
    let last_byte = wal_files::records(&segment)[1].end - 1;
    segment[last_byte] ^= 1;
    std::fs::write(path, segment).expect("the segment is writable");

    let server = machine.start(&settings()).await;
    flush(&server.client()).await;
    eventually("the loss to be recorded", async || machine.data().join("store/.losses.json").exists()).await;
    assert!(!query(&server.tenant("blue"), ALL).await.1.is_empty(), "queries must warn");
    stop(server).await;

    // A later release would find the damage again.
    machine.remove("data/wal");
    machine.pack(fixture);
}
