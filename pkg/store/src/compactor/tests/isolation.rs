//! Tests of rounds with damaged manifests, and of the requests that idle rounds make.

use std::sync::Arc;
use std::time::Duration;

use prometheus_client::registry::Registry;
use tailwater_model::{Limits, ManualClock, Seq, Timestamp};

use super::{DAY, TestStore, memory, some_lines, tenant};
use crate::catalog::{Day, Refresh, names};
use crate::compactor::Settings;

/// Creates a member of a cluster that caches nothing.
fn member(settings: Settings, limits: Limits) -> TestStore {
    let clock = Arc::new(ManualClock::new(Timestamp(20_000 * DAY)));
    TestStore::with_clock(memory(), Refresh::Shared { max_age: Duration::ZERO }, settings, limits, clock)
}

/// Runs a round and returns the number of its reads.
async fn reads_of_round(store: &TestStore) -> u64 {
    let mut registry = Registry::default();
    store.objects.register(&mut registry);
    let reads = || {
        let mut text = String::new();
        prometheus_client::encoding::text::encode(&mut text, &registry).unwrap();
        let lines =
            text.lines().filter(|line| line.starts_with("tailwater_objects_operations_total{operation=\"get\""));
        lines.map(|line| line.rsplit(' ').next().unwrap().parse::<u64>().unwrap()).sum::<u64>()
    };
    let before = reads();
    store.round().await;
    reads() - before
}

#[tokio::test]
async fn unchanged_days_are_read_once() {
    let limits = Limits { retention_period: Duration::from_secs(30 * 24 * 3600), ..Limits::default() };
    let settings =
        Settings { retention: true, max_bytes: 1 << 30, orphan_grace: Duration::ZERO, ..Settings::default() };
    let store = member(settings, limits);
    for ago in 1..=30 {
        store.add("t", &some_lines("a", Seq::new(1), &[(20_000 - ago) * DAY])).await;
    }
    // Besides manifests, a round reads the days and the delete requests, and the first one the
    // clock.
    assert_eq!(reads_of_round(&store).await, 30 + 3);
    assert_eq!(reads_of_round(&store).await, 2);
    // A late block and the passing of time are noticed.
    store.add("t", &some_lines("a", Seq::new(2), &[19_990 * DAY])).await;
    store.wait(Duration::from_secs(25 * 3600));
    store.round().await;
    let blocks =
        async |day: i64| store.catalog.manifest(&tenant("t"), Day::from_nanos(day * DAY)).await.unwrap().blocks.len();
    assert_eq!((blocks(19_990).await, blocks(19_970).await, store.lines("t").await.len()), (1, 0, 30));
}

#[tokio::test]
async fn unreadable_manifests_stop_nothing_else() {
    let probe = TestStore::new(Settings::default(), Limits::default());
    let size = probe.add("t", &some_lines("a", Seq::new(1), &[DAY])).await.bytes;
    let store = member(Settings { max_bytes: size * 5 / 2, ..Settings::default() }, Limits::default());
    for (of, day) in [("a", 1), ("a", 2), ("a", 3), ("a", 6), ("z", 4), ("z", 5), ("z", 5)] {
        let seq = Seq::new(store.objects().await as u64 + 1);
        store.add(of, &some_lines("a", seq, &[day * DAY])).await;
    }
    for (day, content) in [(1, "{"), (2, r#"{"version":3}"#)] {
        let path = names::manifest_path(&tenant("a"), Day::from_nanos(day * DAY));
        store.objects.put(&path, vec![content.into()]).await.unwrap();
    }
    store.round().await;
    let days = async |of: &str| store.lines(of).await.iter().map(|line| line.timestamp / DAY).collect::<Vec<_>>();
    assert_eq!((days("a").await, days("z").await), (vec![6], vec![5, 5]));
    assert_eq!(store.compactor.worker.metrics.merged_blocks.get(), 2);
    assert_eq!(store.compactor.worker.metrics.failures.get(), 2);
}
