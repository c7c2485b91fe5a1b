//! Conversion of blocks to the version that is written, and merges in a store with both versions.

use std::time::Duration;

use prometheus_client::registry::Registry;
use tailwater_model::{Clock as _, Limits, Seq};

use super::{DAY, TestStore, some_lines, tenant};
use crate::block::BlockVersion::{self, V1, V2};
use crate::block_version::WriteVersion;
use crate::compactor::Settings;

fn store_writing(version: BlockVersion) -> TestStore {
    TestStore::new(Settings { write_version: WriteVersion::new(version), ..Settings::default() }, Limits::default())
}

/// Adds a block of version 1 with one line to the day that is `days_ago` in the past.
async fn add_block(store: &TestStore, seq: u64, days_ago: i64) {
    let timestamp = store.clock.now().nanos() - days_ago * DAY;
    store.add("a", &some_lines("app", Seq::new(seq), &[timestamp])).await;
}

/// Returns the versions of the listed blocks, sorted.
async fn versions(store: &TestStore) -> Vec<BlockVersion> {
    let tenant = tenant("a");

    let mut versions = Vec::new();
    for block in store.catalog.blocks(&tenant, i64::MIN, i64::MAX).await.unwrap().blocks {
        let (content, _) = store.objects.get(&block.path(&tenant)).await.unwrap().unwrap();
        versions.push(BlockVersion::from_trailer(&content).unwrap());
    }

    versions.sort();
    versions
}

/// Returns the sum of the compactor's series that begin with `prefix`.
fn metric(store: &TestStore, prefix: &str) -> u64 {
    let mut registry = Registry::default();
    store.compactor.register_metrics(&mut registry);

    let mut text = String::new();
    prometheus_client::encoding::text::encode(&mut text, &registry).unwrap();

    let series: Vec<_> = text.lines().filter(|line| line.starts_with(prefix)).collect();
    assert!(!series.is_empty(), "{prefix} is not in {text}");
    series.iter().map(|line| line.rsplit(' ').next().unwrap().parse::<u64>().unwrap()).sum()
}

#[tokio::test]
async fn blocks_are_converted_once_version_2_is_written() {
    let store = store_writing(V1);
    add_block(&store, 1, 3).await;
    add_block(&store, 2, 2).await;

    store.round().await;
    assert_eq!(versions(&store).await, [V1, V1]);

    store.settings.write_version.set(V2);
    store.round().await;
    assert_eq!(versions(&store).await, [V2, V2]);
    assert_eq!(metric(&store, "tailwater_housekeeping_converted_blocks_total"), 2);
    assert_eq!(metric(&store, "tailwater_housekeeping_unconverted_blocks"), 0);
}

#[tokio::test]
async fn finished_days_are_not_read_again() {
    let store = store_writing(V2);
    add_block(&store, 1, 3).await;
    store.round().await;

    // Without the cache, only the summary of the day can prevent further reads.
    store.compactor.worker.cache.lock().formats.clear();
    store.round().await;
    assert!(store.compactor.worker.cache.lock().formats.is_empty());
    assert_eq!(metric(&store, "tailwater_housekeeping_written_blocks_total"), 1);
}

#[tokio::test]
async fn merge_converts_without_a_second_rewrite() {
    let store = store_writing(V2);
    for seq in 1..=4 {
        add_block(&store, seq, 3).await;
    }

    store.round().await;
    assert_eq!(versions(&store).await, [V2]);
    assert_eq!(metric(&store, "tailwater_housekeeping_written_blocks_total"), 1);
}

#[tokio::test(start_paused = true)]
async fn conversion_waits_while_ingest_is_busy() {
    let store = store_writing(V2);
    add_block(&store, 1, 3).await;

    store.settings.ingest_load.report_behind();
    store.round().await;
    assert_eq!(versions(&store).await, [V1]);
    assert_eq!(metric(&store, "tailwater_housekeeping_unconverted_blocks"), 1);

    tokio::time::advance(Duration::from_secs(60)).await;
    store.round().await;
    assert_eq!(versions(&store).await, [V2]);
}

#[tokio::test]
async fn version_2_is_not_merged_while_version_1_is_written() {
    let store = store_writing(V2);
    add_block(&store, 1, 3).await;
    store.round().await;

    store.settings.write_version.set(V1);
    store.compactor.worker.cache.lock().formats.clear();
    add_block(&store, 2, 3).await;
    add_block(&store, 3, 3).await;
    store.round().await;
    assert_eq!(versions(&store).await, [V1, V2]);

    store.settings.write_version.set(V2);
    store.round().await;
    assert_eq!(versions(&store).await, [V2]);
}

#[tokio::test]
async fn damaged_block_does_not_stop_the_conversion() {
    let store = store_writing(V2);
    add_block(&store, 1, 3).await;

    let now = store.clock.now().nanos();
    let block = store.add("b", &some_lines("app", Seq::new(2), &[now])).await;
    let path = block.path(&tenant("b"));
    let mut content = store.objects.get(&path).await.unwrap().unwrap().0.to_vec();
    content[0] ^= 1;
    store.objects.put(&path, vec![content.into()]).await.unwrap();

    store.round().await;
    assert_eq!(versions(&store).await, [V2]);
    assert_eq!(metric(&store, "tailwater_housekeeping_damaged_blocks_total"), 1);
    assert_eq!(metric(&store, "tailwater_housekeeping_unconverted_blocks"), 0);
}
