//! A WAL and a store of a release each notice that the other has gone missing during the upgrade.

use tailwater_integration::fixtures::{ALL, assert_same_lines, batch_lines, query, settings, stop};

use crate::{FIRST_WITH_TIES, assert_batches_in_blocks, assert_queries, flush, machine};

#[tokio::test]
async fn emptied_store_is_refilled_from_both_wals() {
    let machine = machine(FIRST_WITH_TIES, "ties");
    machine.remove("data/store");

    let server = machine.start(&settings()).await;
    flush(&server).await;
    assert_queries("flushed again", &server, 3).await;
    stop(server).await;
    assert_batches_in_blocks("flushed again", &machine.data(), 3).await;
}

#[tokio::test]
async fn missing_wal_warns_until_it_is_back() {
    let machine = machine(FIRST_WITH_TIES, "ties");
    let wal = machine.data().join("wal");
    let aside = machine.project.path("aside");
    std::fs::rename(&wal, &aside).unwrap();

    let server = machine.start(&settings()).await;
    let (lines, warnings) = query(&server.tenant("blue"), ALL).await;
    assert_same_lines("without the WAL", lines, batch_lines("blue", 0..2));
    assert!(warnings.concat().contains("tailwater storage accept-loss"), "{warnings:?}");
    stop(server).await;

    machine.remove("data/wal");
    std::fs::rename(&aside, &wal).unwrap();
    assert_queries("with the WAL", &machine.start(&settings()).await, 3).await;
}
