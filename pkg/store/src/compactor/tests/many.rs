//! Tests of several processes on one storage. Each adds blocks, two run compactors at the same
//! time, all query.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use proptest::prelude::*;
use tailwater_model::{Clock, Limits, ManualClock, Seq, Timestamp};

use super::{CANCEL, DAY, HOUR, Line, TestStore, memory, some_lines, tenant};
use crate::catalog::Refresh;
use crate::compactor::Settings;
use crate::deletes::{ACTIVE_RETENTION, NewRequest, RequestStatus};

/// Real time after which cached manifests are read again. It exceeds the duration of a test.
const LONG: Duration = Duration::from_secs(3600);

fn settings() -> Settings {
    Settings { block_bytes: 1 << 20, retention: true, ..Settings::default() }
}

/// Creates processes on one storage. Those that only query cache manifests.
fn stores(count: usize, settings: &Settings, limits: &Limits, now: i64) -> Vec<Arc<TestStore>> {
    let (objects, clock) = (memory(), Arc::new(ManualClock::new(Timestamp(now))));
    let store = |n: usize| {
        let max_age = if n == 0 { LONG } else { Duration::ZERO };
        let (refresh, settings, limits) = (Refresh::Shared { max_age }, settings.clone(), limits.clone());
        Arc::new(TestStore::with_clock(objects.clone(), refresh, settings, limits, clock.clone()))
    };
    (0..count).map(store).collect()
}

/// Action of a process.
#[derive(Clone, Debug)]
enum Operation {
    /// Adds a block with lines of its own log on a day.
    Add { store: usize, day: i64, lines: usize },
    /// Runs rounds of two compactors concurrently.
    Rounds { one: usize, other: usize },
    /// Creates a delete request for lines of a day with a certain text.
    Delete { store: usize, day: i64, what: u64 },
    /// Advances the clock.
    Wait { minutes: u32 },
}

fn operations() -> impl Strategy<Value = Vec<Operation>> {
    let operation = prop_oneof![
        4 => (1..4_usize, 0..2_i64, 1..6_usize).prop_map(|(store, day, lines)| Operation::Add { store, day, lines }),
        3 => (1..4_usize, 1..4_usize).prop_map(|(one, other)| Operation::Rounds { one, other }),
        1 => (1..4_usize, 0..2_i64, 0..4_u64).prop_map(|(store, day, what)| Operation::Delete { store, day, what }),
        2 => (1..90_u32).prop_map(|minutes| Operation::Wait { minutes }),
    ];
    prop::collection::vec(operation, 1..24)
}

/// Returns all lines that a process finds with its cached catalog, without deleted ones.
async fn found(store: &TestStore) -> Vec<Line> {
    let t = tenant("t");
    let deletions = store.deletes.filter(&t).await.unwrap();
    let deleted = |line: &Line| {
        deletions.iter().any(|d| d.overlaps(line.timestamp, line.timestamp) && d.query.canonical().contains(&line.text))
    };
    let mut lines = Vec::new();
    for block in store.catalog.blocks(&t, i64::MIN, i64::MAX).await.unwrap().blocks {
        let (object, _) = store.objects.get(&block.path(&t)).await.unwrap().expect("what is listed, or was, is there");
        lines.extend(super::read(&object).into_iter().filter(|line| !deleted(line)));
    }
    lines.sort();
    lines
}

async fn run(operations: Vec<Operation>) {
    let now = 20_000 * DAY;
    let stores = stores(4, &settings(), &Limits::default(), now);
    let (mut lines, mut seqs): (BTreeSet<Line>, _) = (BTreeSet::new(), [0_u64; 4]);
    let mut requests: Vec<String> = Vec::new();
    for operation in operations {
        match operation {
            Operation::Add { store, day, lines: count } => {
                seqs[store] += 1;
                let times: Vec<i64> = (0..count as i64).map(|n| now - day * DAY + n).collect();
                let mut new = some_lines("a", Seq::new(seqs[store]), &times);
                for (n, line) in (0..).zip(&mut new) {
                    line.log = store as u128;
                    line.text = format!("kind {}-{}", requests.len(), (seqs[store] + n) % 5);
                }
                stores[store].add("t", &new).await;
                lines.extend(new);
            }
            Operation::Rounds { one, other } => {
                let round = |n: usize| {
                    let store = Arc::clone(&stores[n]);
                    tokio::spawn(async move { store.compactor.round().await.unwrap() })
                };
                let both = (round(one), round(other));
                both.0.await.unwrap();
                both.1.await.unwrap();
            }
            Operation::Delete { store, day, what } => {
                let (start, end) = (Timestamp(now - day * DAY), Timestamp(now - day * DAY + HOUR));
                // The request does not apply to later lines.
                let text = format!("kind {}-{what}", requests.len());
                let query = format!(r#"{{app="a"}} |= "{text}""#);
                let new = NewRequest { start, end, query };
                let id = stores[store].deletes.add(&tenant("t"), new).await.unwrap();
                requests.push(id);
                lines
                    .retain(|line| line.text != text || line.timestamp < start.nanos() || line.timestamp > end.nanos());
                stores[0].wait(CANCEL);
                // All processes read the request within seconds.
                stores[0].wait(Duration::from_secs(11));
                let unsettled: Vec<_> = stores.iter().map(|store| store.compactor.round()).collect();
                for round in unsettled {
                    round.await.unwrap();
                }
            }
            Operation::Wait { minutes } => stores[0].wait(Duration::from_secs(60) * minutes),
        }
        let want: Vec<Line> = lines.iter().cloned().collect();
        for store in &stores[1..] {
            assert_eq!(found(store).await, want);
        }
        // A process with an old catalog reads removed blocks within the delete delay.
        found(&stores[0]).await;
        stores[0]
            .catalog
            .blocks_since(&tenant("t"), i64::MIN, i64::MAX, Some(std::time::Instant::now()))
            .await
            .unwrap();
        assert_eq!(found(&stores[0]).await, want);
    }
    // The deleted lines are gone from blocks.
    stores[1].compactor.round().await.unwrap();
    let listed = stores[1].deletes.list(&tenant("t")).await.unwrap();
    assert_eq!(listed.iter().map(|request| request.request_id.clone()).collect::<Vec<_>>(), requests);
    assert!(listed.iter().all(|request| request.status == RequestStatus::Processed));
    assert_eq!(stores[1].lines("t").await, lines.into_iter().collect::<Vec<_>>());
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 48, ..ProptestConfig::default() })]

    #[test]
    fn concurrent_processes_return_each_line_once(operations in operations()) {
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap();
        runtime.block_on(run(operations));
    }
}

#[tokio::test]
async fn compactor_without_leadership_is_idle() {
    let stores = stores(2, &settings(), &Limits::default(), 20_000 * DAY + HOUR);
    for seq in 1..12 {
        stores[1].add("t", &some_lines("a", Seq::new(seq), &[20_000 * DAY - 3 * DAY])).await;
    }
    stores[1].is_leader.store(false, Ordering::Relaxed);
    stores[1].round().await;
    assert_eq!(stores[1].objects().await, 11);
    stores[1].is_leader.store(true, Ordering::Relaxed);
    stores[1].round().await;
    assert!(stores[1].objects().await > 11, "they were merged, and stay for a while");
}

#[tokio::test]
async fn delete_delay_applies_to_local_clock() {
    let stores = stores(3, &settings(), &Limits::default(), 20_000 * DAY + HOUR);
    for seq in 1..12 {
        stores[1].add("t", &some_lines("a", Seq::new(seq), &[20_000 * DAY - 3 * DAY])).await;
    }
    stores[1].round().await;
    let all = stores[1].objects().await;
    // The clock of the next leader is far ahead.
    stores[1].wait(Duration::from_secs(16 * 60));
    stores[2].round().await;
    assert_eq!(stores[2].objects().await, all);
    stores[2].wait(Duration::from_secs(15 * 60));
    stores[2].round().await;
    assert_eq!(stores[2].objects().await, all - 11);
}

#[tokio::test]
async fn orphan_age_uses_clock_of_store() {
    let settings = Settings { audit_interval: Duration::ZERO, ..settings() };
    let stores = stores(2, &settings, &Limits::default(), Timestamp::now().nanos());
    let lines = some_lines("a", Seq::new(1), &[Timestamp::now().nanos()]);
    stores[1].add("t", &lines).await;
    let built = super::build(&some_lines("a", Seq::new(2), &[Timestamp::now().nanos()]));
    let day = crate::catalog::Day::from_nanos(built.summary.min);
    let block = crate::catalog::BlockMeta::new(day, &built.summary, 0, stores[1].clock.now());
    stores[1].objects.put(&block.path(&tenant("t")), built.parts).await.unwrap();
    // A clock that is a week ahead has no effect.
    stores[1].wait(ACTIVE_RETENTION * 24 * 7);
    stores[1].round().await;
    assert_eq!(stores[1].objects().await, 2);
}
