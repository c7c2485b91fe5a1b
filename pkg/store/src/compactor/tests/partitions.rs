//! Maintenance and backup of a day that has partitions.

use futures_util::TryStreamExt as _;
use futures_util::future::BoxFuture;

use super::*;
use crate::backup::{self, Source};
use crate::block::BlockVersion;
use crate::block_version::WriteVersion;
use crate::catalog::{Committers, names};
use crate::compactor::Owners;
use crate::deletes::{NewRequest, RequestStatus};

const BLOCKS: i64 = 40;

/// A cluster in which each member commits its own changes.
#[derive(Debug)]
struct Alone;

impl Committers for Alone {
    fn send(&self, _: &str, _: usize, _: Bytes) -> Option<BoxFuture<'static, Result<Bytes, String>>> {
        None
    }

    fn know_partitions(&self) -> bool {
        true
    }
}

fn member(objects: &Objects, settings: Settings, limits: Limits) -> TestStore {
    let mut catalog = Catalog::new(objects.clone(), Refresh::Shared { max_age: Duration::ZERO });
    catalog.max_partition_weight = 8;
    catalog.allow_partitions(WriteVersion::new(BlockVersion::V2));
    TestStore::with_catalog(catalog, settings, limits, Arc::new(ManualClock::new(Timestamp::now())))
}

/// Creates a store whose first day has one line at each of the first nanoseconds.
async fn filled(settings: Settings, limits: Limits) -> TestStore {
    let store = member(&memory(), settings, limits);
    for time in 0..BLOCKS {
        store.add("t", &some_lines("app", Seq::new(time as u64 + 1), &[time])).await;
    }
    assert!(partitions(&store).await > 4);
    store
}

async fn partitions(store: &TestStore) -> usize {
    store.catalog.root_now(&tenant("t"), Day::from_nanos(0)).await.unwrap().partitions.len()
}

async fn times(store: &TestStore) -> Vec<i64> {
    store.lines("t").await.iter().map(|line| line.timestamp).collect()
}

fn without_merges() -> Settings {
    Settings { compaction: false, retention: true, ..Settings::default() }
}

#[tokio::test]
async fn owners_of_partitions_merge_the_day_back_into_one_manifest() {
    let first = filled(Settings::default(), Limits::default()).await;

    let mut members = Vec::new();
    for name in ["a", "b"] {
        let owners = Owners::default();
        owners.set(name, ["a", "b"]);
        let member = member(&first.objects, Settings { owners, ..Settings::default() }, Limits::default());
        member.is_leader.store(false, Ordering::Relaxed);
        members.push(member);
    }

    for _ in 0..16 {
        for member in &members {
            member.round().await;
            member.wait(Settings::default().delete_delay);
        }
        assert_eq!(times(&first).await, Vec::from_iter(0..BLOCKS));
    }
    assert_eq!(partitions(&first).await, 0);
    assert!(first.objects().await <= 4);
}

#[tokio::test]
async fn large_cluster_leaves_an_old_day_to_its_turns() {
    let first = filled(without_merges(), Limits::default()).await;
    let names: Vec<_> = (0..30).map(|number| format!("ingester-{number}")).collect();

    let mut visits = 0;
    for name in &names {
        let owners = Owners::default();
        owners.set(name, names.iter().map(String::as_str));
        let member = member(&first.objects, Settings { owners, ..without_merges() }, Limits::default());
        member.is_leader.store(false, Ordering::Relaxed);
        member.catalog.set_committers(Arc::new(Alone));

        // Each member has a turn in ten rounds, and has flushed to the tenant.
        for _ in 0..10 {
            member.round().await;
        }
        member.add("t", &some_lines("app", Seq::new(BLOCKS as u64 + 1), &[BLOCKS])).await;
        assert!(member.catalog.is_crowded(&tenant("t")));
        member.round().await;
        visits += usize::from(member.compactor.worker.visits(&tenant("t"), 0));
    }
    assert!(visits <= 10, "{visits} of 30 members visit the tenant");
}

#[tokio::test]
async fn orphans_are_deleted_and_listed_objects_stay() {
    let store = filled(Settings { orphan_grace: Duration::ZERO, ..without_merges() }, Limits::default()).await;
    let day = Day::from_nanos(0);
    let orphan = names::block_path(&tenant("t"), day, 1, 2, ulid::Ulid(7));
    store.objects.put(&orphan, vec![Bytes::from_static(b"x")]).await.unwrap();

    store.round().await;

    let listed: Vec<_> = store.objects.list("t").try_collect().await.unwrap();
    let stored = listed.iter().filter_map(|object| names::partition_id(&tenant("t"), day, &object.path)).count();
    assert_eq!(stored, partitions(&store).await);
    assert_eq!(store.objects().await, BLOCKS as usize);
    assert_eq!(times(&store).await, Vec::from_iter(0..BLOCKS));
}

#[tokio::test]
async fn delete_request_reaches_all_its_partitions() {
    let store = filled(without_merges(), Limits::default()).await;
    let request = NewRequest { start: Timestamp(5), end: Timestamp(100), query: r#"{app="app"}"#.into() };
    store.deletes.add(&tenant("t"), request).await.unwrap();
    store.wait(2 * CANCEL);

    store.round().await;

    assert_eq!(times(&store).await, Vec::from_iter(0..5));
    assert_eq!(store.deletes.list(&tenant("t")).await.unwrap()[0].status, RequestStatus::Processed);
}

#[tokio::test]
async fn expired_day_is_dropped() {
    let limits = Limits { retention_period: Duration::from_secs(24 * 3600), ..Limits::default() };
    let store = filled(without_merges(), limits).await;

    for _ in 0..4 {
        store.round().await;
        store.wait(Settings::default().delete_delay);
    }

    assert_eq!(store.objects().await, 0);
    assert!(store.catalog.days_now(&tenant("t")).await.unwrap().0.is_empty());
}

#[tokio::test]
async fn size_limit_removes_only_the_oldest_blocks_of_a_partition() {
    let first = filled(without_merges(), Limits::default()).await;
    let blocks = first.catalog.blocks(&tenant("t"), 11, BLOCKS).await.unwrap().blocks;
    let max_bytes = blocks.iter().map(|block| block.bytes).sum();

    member(&first.objects, Settings { max_bytes, ..without_merges() }, Limits::default()).round().await;

    assert_eq!(times(&first).await, Vec::from_iter(11..BLOCKS));
}

#[tokio::test]
async fn restored_day_has_its_lines_and_partitions() {
    let store = filled(without_merges(), Limits::default()).await;
    let target = memory();
    for is_first in [true, false] {
        let source = Source::new(&store.objects);
        let summary = backup::write(source, &target, false, Timestamp::now(), &|_| {}).await.unwrap();
        assert!(summary.gaps.is_empty());
        assert_eq!(summary.written_bytes > 0, is_first);
    }

    let restored = member(&memory(), without_merges(), Limits::default());
    assert!(backup::restore(&target, &restored.objects, false, &|_| {}).await.unwrap().problems.is_empty());
    assert!(partitions(&restored).await > 0);

    restored.add("t", &some_lines("app", Seq::new(BLOCKS as u64 + 1), &[BLOCKS])).await;
    assert_eq!(times(&restored).await, Vec::from_iter(0..=BLOCKS));
}

#[tokio::test]
async fn lost_partition_or_manifest_is_rebuilt_with_partitions() {
    for loses_manifest in [true, false] {
        let store = filled(without_merges(), Limits::default()).await;
        let day = Day::from_nanos(0);
        let root = store.catalog.root(&tenant("t"), day).await.unwrap();
        let partition = names::partition_path(&tenant("t"), day, root.partitions[1].id);
        store.objects.delete(if loses_manifest { accidents::MANIFEST } else { &partition }).await.unwrap();

        let store = member(&store.objects, without_merges(), Limits::default());
        store.round().await;
        assert!(store.warns().await);

        store.repair(false).await;
        assert!(!store.warns().await && partitions(&store).await > 4);
        assert_eq!(times(&store).await, Vec::from_iter(0..BLOCKS));
    }
}
