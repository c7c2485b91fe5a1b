//! Members that share the work on manifests.

use super::*;
use crate::compactor::Owners;

const NAMES: [&str; 3] = ["a", "b", "c"];

const DAYS: i64 = 12;

/// Creates members on one store, of which the first leads.
fn cluster(settings: &Settings) -> Vec<TestStore> {
    let objects = memory();
    let clock = Arc::new(ManualClock::new(Timestamp::now()));

    let mut members = Vec::new();
    for name in NAMES {
        let settings = Settings { owners: Owners::default(), ..settings.clone() };
        settings.owners.set(name, NAMES);

        let refresh = Refresh::Shared { max_age: Duration::ZERO };
        let member = TestStore::with_clock(objects.clone(), refresh, settings, Limits::default(), clock.clone());
        member.is_leader.store(members.is_empty(), Ordering::Relaxed);
        members.push(member);
    }
    members
}

/// Adds four blocks to each of some days.
async fn fill(store: &TestStore) {
    for number in 0..DAYS * 4 {
        store.add("t", &some_lines("app", Seq::new(number as u64 + 1), &[number / 4 * DAY + number])).await;
    }
}

async fn listed(store: &TestStore) -> usize {
    store.catalog.blocks(&tenant("t"), i64::MIN, i64::MAX).await.unwrap().blocks.len()
}

#[tokio::test]
async fn each_member_merges_and_purges_its_share() {
    let members = cluster(&Settings::default());
    fill(&members[0]).await;
    let lines = members[0].lines("t").await;

    for member in &members {
        let before = listed(member).await;
        member.round().await;
        assert!(listed(member).await < before);
    }
    assert_eq!(listed(&members[0]).await, DAYS as usize);

    for _ in 0..2 {
        for member in &members {
            member.round().await;
        }
        members[0].wait(Settings::default().delete_delay);
    }
    assert_eq!(members[0].objects().await, DAYS as usize);
    assert_eq!(members[0].lines("t").await, lines);
}

#[tokio::test]
async fn only_the_leader_enforces_the_size_limit() {
    let members = cluster(&Settings { max_bytes: 1, compaction: false, ..Settings::default() });
    fill(&members[0]).await;

    members[1].round().await;
    assert_eq!(listed(&members[0]).await, DAYS as usize * 4);

    members[0].round().await;
    assert_eq!(listed(&members[0]).await, 0);
}
