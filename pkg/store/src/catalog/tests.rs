//! Concurrent, interrupted and repeated changes, on each kind of storage.

use std::collections::BTreeMap;

use bytes::Bytes;
use futures_util::stream::TryStreamExt;
use tailwater_model::Seq;
use ulid::Ulid;

use super::*;
use crate::objects::Options;
use crate::objects::tests::s3::{Fault, Server};

const NANOS_PER_DAY: i64 = 86_400_000_000_000;

fn tenant(id: &str) -> TenantId {
    TenantId::parse(id).unwrap()
}

fn day(number: i64) -> Day {
    Day::from_nanos(number * NANOS_PER_DAY)
}

fn log(number: u128) -> LogId {
    LogId::from_u128(number)
}

/// A block with the given range, relative to the start of the day in nanoseconds.
fn block(id: u128, day: Day, from: i64, to: i64) -> BlockMeta {
    let first = *day.range().start();
    BlockMeta {
        id: Ulid(id),
        day,
        min: first + from,
        max: first + to,
        lines: 1,
        raw_bytes: 10,
        bytes: 100,
        streams: 1,
        level: 0,
        created: 0,
        logs: vec![],
    }
}

fn add(id: u128, day: Day) -> Change {
    Change { add: vec![block(id, day, 0, 1)], ..Change::default() }
}

fn cut(id: u128, day: Day, log: LogId, expected: Seq, to: Seq) -> Change {
    Change { covered: Some(Advance { log, expected, to }), ..add(id, day) }
}

fn memory() -> Objects {
    Objects::open("memory:", &Options::default()).unwrap()
}

fn exclusive(objects: &Objects) -> Catalog {
    Catalog::new(objects.clone(), Refresh::Exclusive)
}

fn shared(objects: &Objects) -> Catalog {
    Catalog::new(objects.clone(), Refresh::Shared { max_age: Duration::ZERO })
}

fn ids(found: &[Arc<BlockMeta>]) -> Vec<u128> {
    found.iter().map(|block| block.id.0).collect()
}

async fn listed(catalog: &Catalog, tenant: &TenantId, day: Day) -> Vec<u128> {
    ids(&catalog.manifest_now(tenant, day).await.unwrap().blocks)
}

#[tokio::test]
async fn queries_do_not_wait_for_writes_that_hang() {
    let (catalog, t) = (shared(&memory()), tenant("a"));
    assert_eq!(catalog.commit(&t, day(0), &add(1, day(0))).await.unwrap(), Committed::Done);
    let (days, manifest) = (catalog.tenants.slot(&t), catalog.days.slot(&(t.clone(), day(0))));
    let _writers = (days.lock.lock().await, manifest.lock.lock().await, catalog.held.lock.lock().await);
    let found = tokio::time::timeout(Duration::from_secs(60), catalog.blocks(&t, 0, 1)).await;
    assert_eq!(ids(&found.unwrap().unwrap().blocks), [1]);
}

#[tokio::test]
async fn blocks_are_found_by_time_range() {
    let catalog = exclusive(&memory());
    let t = tenant(".team's-(a)!*");
    for (n, number) in (0..).zip([-1, 0, 1, 5]) {
        let day = day(number);
        let add = vec![block(2 * n, day, 10, 20), block(2 * n + 1, day, 30, 40)];
        let change = Change { add, ..Change::default() };
        assert_eq!(catalog.commit(&t, day, &change).await.unwrap(), Committed::Done);
    }
    let count = async |start, end| {
        let found = catalog.blocks(&t, start, end).await.unwrap();
        assert!(found.corrupt.is_empty());
        found.blocks.len()
    };
    assert_eq!(count(i64::MIN, i64::MAX).await, 8);
    assert_eq!(count(-1, 0).await, 0);
    assert_eq!(count(10 - NANOS_PER_DAY, 10 - NANOS_PER_DAY).await, 1);
    assert_eq!(count(20 - NANOS_PER_DAY, 30).await, 4);
    assert_eq!(count(21, 29).await, 0);
    assert_eq!(count(40, NANOS_PER_DAY + 10).await, 2);
    assert_eq!(count(1, 0).await, 0);
    assert_eq!(catalog.days(&t).await.unwrap().0, [-1, 0, 1, 5].map(day).into());
    assert_eq!(catalog.tenants().await.unwrap(), std::slice::from_ref(&t));
    assert!(catalog.blocks(&tenant("other"), i64::MIN, i64::MAX).await.unwrap().blocks.is_empty());
    let wrong = Change { add: vec![block(9, day(1), 0, NANOS_PER_DAY)], ..Change::default() };
    assert!(matches!(catalog.commit(&t, day(1), &wrong).await, Err(Error::Corrupt { .. })));
}

#[tokio::test]
async fn covered_advances_only_from_expected_value() {
    let objects = memory();
    let (t, d) = (tenant("t"), day(3));
    let catalog = exclusive(&objects);
    assert_eq!(catalog.covered(&t, d, log(1)).await.unwrap(), Seq::BEGINNING);
    assert_eq!(catalog.commit(&t, d, &cut(1, d, log(1), Seq::BEGINNING, Seq::new(7))).await.unwrap(), Committed::Done);
    assert_eq!(catalog.covered(&t, d, log(1)).await.unwrap(), Seq::new(7));
    // After a crash before the response, the flusher builds another block with the same lines.
    let again = exclusive(&objects);
    assert_eq!(
        again.commit(&t, d, &cut(2, d, log(1), Seq::BEGINNING, Seq::new(7))).await.unwrap(),
        Committed::Stale(Seq::new(7))
    );
    assert_eq!(
        again.commit(&t, d, &cut(2, d, log(1), Seq::new(5), Seq::new(9))).await.unwrap(),
        Committed::Stale(Seq::new(7))
    );
    assert_eq!(listed(&again, &t, d).await, [1]);
    // An identical change is recognised.
    assert_eq!(again.commit(&t, d, &cut(1, d, log(1), Seq::BEGINNING, Seq::new(7))).await.unwrap(), Committed::Done);
    assert_eq!(again.commit(&t, d, &cut(3, d, log(1), Seq::new(7), Seq::new(9))).await.unwrap(), Committed::Done);
    // Other logs and days have separate values. A value never decreases.
    assert_eq!(again.commit(&t, d, &cut(4, d, log(2), Seq::BEGINNING, Seq::new(2))).await.unwrap(), Committed::Done);
    assert_eq!(again.covered(&t, day(4), log(1)).await.unwrap(), Seq::BEGINNING);
    assert_eq!(again.commit(&t, d, &cut(5, d, log(1), Seq::new(9), Seq::new(1))).await.unwrap(), Committed::Done);
    assert_eq!(again.covered(&t, d, log(1)).await.unwrap(), Seq::new(9));
}

#[tokio::test]
async fn concurrent_compactions_have_one_winner() {
    let objects = memory();
    let (t, d) = (tenant("t"), day(3));
    let (one, other) = (exclusive(&objects), shared(&objects));
    for id in 1..=3 {
        let _done = one.commit(&t, d, &add(id, d)).await.unwrap();
    }
    let merge = |ids: &[u128], into| Change { remove: ids.iter().map(|id| Ulid(*id)).collect(), ..add(into, d) };
    assert_eq!(other.commit(&t, d, &merge(&[1, 2], 10)).await.unwrap(), Committed::Done);
    assert_eq!(one.commit(&t, d, &merge(&[2, 3], 11)).await.unwrap(), Committed::Gone(Ulid(2)));
    assert_eq!(listed(&one, &t, d).await, [3, 10]);
    // A repeated change succeeds if it was already made.
    assert_eq!(one.commit(&t, d, &merge(&[1, 2], 10)).await.unwrap(), Committed::Done);
    assert_eq!(
        one.commit(&t, d, &Change { remove: vec![Ulid(10), Ulid(10)], ..Change::default() }).await.unwrap(),
        Committed::Done
    );
    assert_eq!(listed(&one, &t, d).await, [3]);
}

/// Runs writers that add blocks of their own logs and merge existing blocks. Afterwards every line
/// must be listed exactly once.
async fn race(objects: &Objects, writers: u128, rounds: u64) {
    let (t, d) = (tenant("t"), day(-3));
    let tasks: Vec<_> = (0..writers)
        .map(|writer| {
            let catalog = Arc::new(shared(objects));
            let t = t.clone();
            tokio::spawn(async move {
                for round in 1..=rounds {
                    let id = Ulid::generate().0;
                    let mut change = cut(id, d, log(writer), Seq::new(round - 1), Seq::new(round));
                    change.add[0].logs =
                        vec![BatchRange { log: log(writer), first: Seq::new(round), last: Seq::new(round) }];
                    assert_eq!(catalog.commit(&t, d, &change).await.unwrap(), Committed::Done);
                    let blocks = catalog.manifest(&t, d).await.unwrap().blocks.clone();
                    if blocks.len() > 3 {
                        let old = &blocks[..2];
                        let mut merged = block(Ulid::generate().0, d, 0, 1);
                        merged.lines = old.iter().map(|block| block.lines).sum();
                        merged.logs = old.iter().flat_map(|block| block.logs.clone()).collect();
                        let remove = old.iter().map(|block| block.id).collect();
                        let change = Change { add: vec![merged], remove, ..Change::default() };
                        let _won_or_not = catalog.commit(&t, d, &change).await.unwrap();
                    }
                }
            })
        })
        .collect();
    for task in tasks {
        task.await.unwrap();
    }
    let manifest = shared(objects).manifest(&t, d).await.unwrap();
    let expected: BTreeMap<_, _> = (0..writers).map(|writer| (log(writer), Seq::new(rounds))).collect();
    assert_eq!(manifest.covered, expected);
    let mut seen: Vec<_> = manifest.blocks.iter().flat_map(|b| &b.logs).map(|c| (c.log, c.first)).collect();
    seen.sort();
    let all: Vec<_> =
        (0..writers).flat_map(|writer| (1..=rounds).map(move |round| (log(writer), Seq::new(round)))).collect();
    assert_eq!(seen, all);
    assert_eq!(manifest.blocks.iter().map(|block| block.lines).sum::<u64>(), writers as u64 * rounds);
}

#[tokio::test(flavor = "multi_thread")]
async fn racing_writers_lose_nothing_in_memory() {
    race(&memory(), 4, 40).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn racing_writers_lose_nothing_in_a_folder() {
    let folder = tempfile::tempdir().unwrap();
    race(&Objects::open(folder.path().to_str().unwrap(), &Options::default()).unwrap(), 3, 8).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn racing_writers_lose_nothing_over_s3_with_faults() {
    let server = Server::start().await;
    let options = Options { timing: crate::objects::Timing::default(), ..server.options() };
    let objects = Objects::open("s3://logs/p", &options).unwrap();
    let lose_answers = async {
        let faults = [Fault::DoneBroken, Fault::DoneStatus, Fault::Broken, Fault::Status(503), Fault::Status(409)];
        for fault in faults.into_iter().cycle() {
            server.next([Fault::None, Fault::None, fault]);
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::select! {
        () = race(&objects, 3, 8) => {}
        () = lose_answers => {}
    }
}

#[tokio::test]
async fn uncertain_commit_can_be_retried() {
    let server = Server::start().await;
    let objects = server.objects("s3://logs");
    let (t, d) = (tenant("t"), day(0));
    let catalog = exclusive(&objects);
    let _done = catalog.commit(&t, d, &cut(1, d, log(1), Seq::BEGINNING, Seq::new(1))).await.unwrap();
    catalog.held_now().await.unwrap();
    let requests = server.requests();
    catalog.blocks(&t, i64::MIN, i64::MAX).await.unwrap();
    assert_eq!(server.requests(), requests, "what is known is not asked for");
    server.always(Fault::DoneStatus);
    let change = cut(2, d, log(1), Seq::new(1), Seq::new(2));
    assert!(matches!(catalog.commit(&t, d, &change).await, Err(Error::Unavailable { .. })));
    assert!(matches!(catalog.blocks(&t, i64::MIN, i64::MAX).await, Err(Error::Unavailable { .. })));
    server.always(Fault::None);
    assert_eq!(ids(&catalog.blocks(&t, i64::MIN, i64::MAX).await.unwrap().blocks), [1, 2]);
    assert_eq!(catalog.commit(&t, d, &change).await.unwrap(), Committed::Done);
    assert_eq!(listed(&catalog, &t, d).await, [1, 2]);
}

#[tokio::test]
async fn partial_commit_is_repaired_at_startup() {
    let folder = tempfile::tempdir().unwrap();
    let open = || Objects::open(folder.path().to_str().unwrap(), &Options::default()).unwrap();
    let (t, d) = (tenant("t"), day(0));
    {
        let objects = open();
        let catalog = exclusive(&objects);
        let _done = catalog.commit(&t, d, &cut(1, d, log(1), Seq::BEGINNING, Seq::new(1))).await.unwrap();
        // Only the block was written.
        objects.put(&block(2, day(1), 0, 1).path(&t), vec![Bytes::from_static(b"x")]).await.unwrap();
        // Only the day was listed.
        catalog.list_days(&t, &BTreeSet::from([day(2)])).await.unwrap();
    }
    {
        let catalog = exclusive(&open());
        let loaded = catalog.load().await.unwrap();
        assert_eq!((loaded.tenants, loaded.days, loaded.repaired, loaded.corrupt.len()), (1, 3, 1, 0));
        assert_eq!(ids(&catalog.blocks(&t, i64::MIN, i64::MAX).await.unwrap().blocks), [1]);
        assert_eq!(catalog.covered(&t, day(1), log(1)).await.unwrap(), Seq::BEGINNING);
        assert_eq!(
            catalog.commit(&t, day(1), &cut(3, day(1), log(1), Seq::BEGINNING, Seq::new(1))).await.unwrap(),
            Committed::Done
        );
    }
    // The list of days is lost, then corrupt.
    for content in [None, Some(Bytes::from_static(b"{\"version\":1,")), Some(Bytes::new())] {
        let objects = open();
        match content {
            None => objects.delete("t/tenant.json").await.unwrap(),
            Some(content) => objects.put("t/tenant.json", vec![content]).await.unwrap(),
        }
        let catalog = exclusive(&objects);
        assert_eq!(catalog.load().await.unwrap().repaired, 2);
        assert_eq!(ids(&catalog.blocks(&t, i64::MIN, i64::MAX).await.unwrap().blocks), [1, 3]);
    }
    // A commit repairs it as well.
    let objects = open();
    objects.put("t/tenant.json", vec![Bytes::from_static(b"[]")]).await.unwrap();
    let catalog = exclusive(&objects);
    assert_eq!(catalog.blocks(&t, i64::MIN, i64::MAX).await.unwrap().corrupt.len(), 1);
    assert_eq!(catalog.commit(&t, d, &cut(4, d, log(1), Seq::new(1), Seq::new(2))).await.unwrap(), Committed::Done);
    assert_eq!(ids(&catalog.blocks(&t, i64::MIN, i64::MAX).await.unwrap().blocks), [1, 4, 3]);
    // Read-only storage is not repaired.
    objects.put("t/tenant.json", vec![Bytes::from_static(b"[]")]).await.unwrap();
    let beside = Objects::open_read_only(folder.path().to_str().unwrap(), &Options::default()).unwrap();
    assert_eq!(shared(&beside).load().await.unwrap().corrupt.len(), 1);
}

#[tokio::test]
async fn corrupt_manifests_do_not_affect_other_days() {
    let objects = memory();
    let t = tenant("t");
    let catalog = exclusive(&objects);
    for number in 0..4_u8 {
        let day = day(number.into());
        let _done = catalog.commit(&t, day, &add(number.into(), day)).await.unwrap();
    }
    let newer = r#"{"version":3,"colour":"blue"}"#;
    for (number, content) in [(0, "{}"), (1, newer), (2, "")] {
        let path = names::manifest_path(&t, day(number));
        objects.put(&path, vec![Bytes::from_static(content.as_bytes())]).await.unwrap();
    }
    let catalog = exclusive(&objects);
    let found = catalog.blocks(&t, i64::MIN, i64::MAX).await.unwrap();
    assert_eq!(ids(&found.blocks), [3]);
    assert_eq!(found.corrupt.len(), 3);
    let text = found.corrupt[1].to_string();
    assert!(text.contains("memory:/t/1970-01-02/manifest.json") && text.contains("newer version (3)"), "{text}");
    assert!(!text.contains("damaged"), "{text}");
    for number in 0..3 {
        let refused = catalog.commit(&t, day(number), &add(9, day(number))).await;
        assert_eq!(refused.unwrap_err().kind(), ErrorKind::Corrupt);
    }
    assert_eq!(objects.get("t/1970-01-02/manifest.json").await.unwrap().unwrap().0, newer);

    // A tenant without days has nothing to report, and its file is repaired.
    objects.put("none/tenant.json", vec![Bytes::from_static(b"{")]).await.unwrap();
    assert_eq!(exclusive(&objects).load().await.unwrap().corrupt.len(), 0);
    assert!(exclusive(&objects).days(&tenant("none")).await.unwrap().0.is_empty());

    // Files of another tenant or a newer version are never replaced.
    let strange = r#"{"version":1,"tenant":"T","change":"00000000000000000000000002","days":[]}"#;
    let wider = r#"{"version":1,"tenant":"t","change":"00000000000000000000000002","days":[],"colour":1}"#;
    for content in [strange, newer, wider] {
        objects.put("t/tenant.json", vec![Bytes::from_static(content.as_bytes())]).await.unwrap();
        let catalog = exclusive(&objects);
        assert_eq!(catalog.load().await.unwrap().corrupt.len(), 1);
        assert!(matches!(catalog.commit(&t, day(3), &add(9, day(3))).await, Err(Error::Foreign { .. })));
        assert_eq!(objects.get("t/tenant.json").await.unwrap().unwrap().0, content);
    }
}

#[tokio::test]
async fn changes_of_other_writers_appear_within_max_age() {
    let objects = memory();
    let (t, d) = (tenant("t"), day(0));
    let writer = exclusive(&objects);
    let now = shared(&objects);
    let later = Catalog::new(objects.clone(), Refresh::Shared { max_age: Duration::from_secs(3600) });
    for catalog in [&now, &later] {
        assert!(catalog.blocks(&t, 0, 9).await.unwrap().blocks.is_empty());
    }
    let _done = writer.commit(&t, d, &add(1, d)).await.unwrap();
    assert_eq!(ids(&now.blocks(&t, 0, 9).await.unwrap().blocks), [1]);
    assert!(later.blocks(&t, 0, 9).await.unwrap().blocks.is_empty());
    // A change uses current data, and updates the cache.
    assert_eq!(later.commit(&t, d, &add(2, d)).await.unwrap(), Committed::Done);
    assert_eq!(ids(&later.blocks(&t, 0, 9).await.unwrap().blocks), [1, 2]);
}

#[tokio::test]
async fn empty_day_can_be_dropped() {
    let objects = memory();
    let (t, d) = (tenant("t"), day(0));
    let catalog = exclusive(&objects);
    let _done = catalog.commit(&t, d, &cut(1, d, log(1), Seq::BEGINNING, Seq::new(5))).await.unwrap();
    assert!(!catalog.drop_day(&t, d).await.unwrap());
    let change = Change { remove: vec![Ulid(1)], removed_at: 7, ..Change::default() };
    let _done = catalog.commit(&t, d, &change).await.unwrap();
    assert_eq!(
        catalog.covered(&t, d, log(1)).await.unwrap(),
        Seq::new(5),
        "what was covered stays so without its blocks"
    );
    let removed = catalog.manifest(&t, d).await.unwrap().removed.clone();
    assert_eq!(removed, [RemovedBlock { id: Ulid(1), min: 0, max: 1, at: 7 }]);
    assert_eq!(exclusive(&objects).manifest(&t, d).await.unwrap().removed, removed, "also for others, and later");
    assert!(!catalog.drop_day(&t, d).await.unwrap(), "there is an object to be deleted");
    let _done = catalog.commit(&t, d, &Change { purge: vec![Ulid(1)], ..Change::default() }).await.unwrap();
    assert!(catalog.manifest(&t, d).await.unwrap().removed.is_empty());
    assert!(catalog.drop_day(&t, d).await.unwrap());
    assert!(catalog.days(&t).await.unwrap().0.is_empty());
    let left: Vec<_> = objects.list("").map_ok(|object| object.path).try_collect().await.unwrap();
    assert_eq!(left, ["t/tenant.json"]);
    let _done = catalog.commit(&t, d, &add(2, d)).await.unwrap();
    assert_eq!(ids(&catalog.blocks(&t, 0, 9).await.unwrap().blocks), [2]);
}

#[tokio::test]
async fn dropped_day_returns_with_next_block() {
    let objects = memory();
    let (t, d) = (tenant("t"), day(0));
    let later = || Catalog::new(objects.clone(), Refresh::Shared { max_age: Duration::from_secs(3600) });
    let (one, other) = (later(), later());
    assert_eq!(one.commit(&t, d, &cut(1, d, log(1), Seq::BEGINNING, Seq::new(5))).await.unwrap(), Committed::Done);
    assert!(!other.drop_day(&t, d).await.unwrap(), "it has a block");
    let change = Change { remove: vec![Ulid(1)], removed_at: 7, ..Change::default() };
    assert_eq!(other.commit(&t, d, &change).await.unwrap(), Committed::Done);
    assert_eq!(
        other.commit(&t, d, &Change { purge: vec![Ulid(1)], ..Change::default() }).await.unwrap(),
        Committed::Done
    );
    assert!(other.drop_day(&t, d).await.unwrap());
    // The cache of `one` still has the day, with its `covered` values.
    assert_eq!(one.manifest(&t, d).await.unwrap().covered.len(), 1);
    assert_eq!(one.commit(&t, d, &cut(2, d, log(2), Seq::BEGINNING, Seq::new(9))).await.unwrap(), Committed::Done);
    assert_eq!(ids(&shared(&objects).blocks(&t, i64::MIN, i64::MAX).await.unwrap().blocks), [2]);
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_day_drops_hide_no_blocks() {
    let server = Server::start().await;
    let objects = server.objects("s3://logs");
    let t = tenant("t");
    let (adding, dropping) = (Arc::new(shared(&objects)), Arc::new(shared(&objects)));
    for round in 0..30 {
        let d = day(round);
        // Creates an empty day.
        assert_eq!(
            adding.commit(&t, d, &cut(1, d, log(1), Seq::BEGINNING, Seq::new(1))).await.unwrap(),
            Committed::Done
        );
        let change = Change { remove: vec![Ulid(1)], ..Change::default() };
        assert_eq!(adding.commit(&t, d, &change).await.unwrap(), Committed::Done);
        assert_eq!(
            adding.commit(&t, d, &Change { purge: vec![Ulid(1)], ..Change::default() }).await.unwrap(),
            Committed::Done
        );
        let (of_adding, of_t) = (adding.clone(), t.clone());
        let added = tokio::spawn(async move {
            tokio::time::sleep(Duration::from_micros(fastrand::u64(0..4000))).await;
            of_adding.commit(&of_t, d, &cut(2, d, log(2), Seq::BEGINNING, Seq::new(1))).await.unwrap()
        });
        let dropped = dropping.drop_day(&t, d).await.unwrap();
        assert_eq!(added.await.unwrap(), Committed::Done);
        let manifest = shared(&objects).manifest(&t, d).await.unwrap();
        let listed = shared(&objects).days(&t).await.unwrap().0.contains(&d);
        // A block that was added while the manifest was deleted is lost with it, as documented. No
        // existing block is hidden.
        assert!(listed || manifest.blocks.is_empty(), "round {round}: there is a block that nobody finds");
        assert!(dropped || !manifest.blocks.is_empty(), "round {round}: it was not dropped, and the block is gone");
    }
}

#[tokio::test]
async fn objects_cached_before_given_time_are_reread() {
    let objects = memory();
    let (t, d) = (tenant("t"), day(0));
    let reader = Catalog::new(objects.clone(), Refresh::Shared { max_age: Duration::from_secs(3600) });
    let writer = shared(&objects);
    assert_eq!(writer.commit(&t, d, &add(1, d)).await.unwrap(), Committed::Done);
    let found = async |since| ids(&reader.blocks_since(&t, i64::MIN, i64::MAX, since).await.unwrap().blocks);
    assert_eq!(found(None).await, [1]);
    let before = Instant::now();
    assert_eq!(found(Some(before)).await, [1]);
    // New days are found as well.
    assert_eq!(writer.commit(&t, day(1), &add(2, day(1))).await.unwrap(), Committed::Done);
    assert_eq!(writer.commit(&t, d, &add(3, d)).await.unwrap(), Committed::Done);
    assert_eq!(found(None).await, [1], "it is not old");
    assert_eq!(found(Some(before)).await, [1], "it was read after that");
    assert_eq!(found(Some(Instant::now())).await, [1, 3, 2]);
}

#[tokio::test]
async fn manifest_cache_stays_bounded() {
    let objects = memory();
    let t = tenant("t");
    let mut catalog = exclusive(&objects);
    catalog.days = ManifestCache::new(50_000);
    for number in -200..200 {
        let day = day(number);
        let add = (0..2).map(|n| block(Ulid::generate().0, day, n, n)).collect();
        let _done = catalog.commit(&t, day, &Change { add, ..Change::default() }).await.unwrap();
    }
    for _ in 0..2 {
        assert_eq!(catalog.blocks(&t, i64::MIN, i64::MAX).await.unwrap().blocks.len(), 800);
        let (slots, weight) = catalog.days.size();
        assert!((20..=50).contains(&slots) && weight <= 50_000, "{slots} {weight}");
    }
    let loaded = exclusive(&objects).load().await.unwrap();
    assert_eq!((loaded.tenants, loaded.days, loaded.repaired), (1, 400, 0));
}

#[tokio::test]
async fn cancelled_commit_leaves_no_stale_cache() {
    let server = Server::start().await;
    let objects = server.objects("s3://logs");
    let (t, d) = (tenant("t"), day(0));
    let catalog = exclusive(&objects);
    let _done = catalog.commit(&t, d, &add(1, d)).await.unwrap();
    server.next([Fault::Slow(Duration::from_millis(300))]);
    let change = add(2, d);
    let dropped = tokio::time::timeout(Duration::from_millis(100), catalog.commit(&t, d, &change)).await;
    assert!(dropped.is_err());
    tokio::time::sleep(Duration::from_millis(500)).await;
    let seen = ids(&catalog.blocks(&t, 0, 9).await.unwrap().blocks);
    assert_eq!(seen, listed(&shared(&objects), &t, d).await);
}
