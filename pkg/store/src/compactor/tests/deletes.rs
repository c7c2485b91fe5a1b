//! Tests of delete requests, from creation to execution.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use tailwater_model::{Clock, DeletionMode, Limits, ManualClock, Seq, Timestamp};

use super::{CANCEL, DAY, TestStore, some_lines, tenant};
use crate::catalog::Refresh;
use crate::compactor::Settings;
use crate::deletes::{ACTIVE_RETENTION, CancelOutcome, DeleteError, NewRequest, RequestStatus};
use crate::objects::tests::s3::{Fault, Server};
use crate::objects::{Objects, Options, Timing};

fn settings() -> Settings {
    Settings { block_bytes: 1 << 20, compaction: false, retention: true, ..Settings::default() }
}

fn store() -> TestStore {
    TestStore::new(settings(), Limits::default())
}

fn request(start: i64, end: i64, query: &str) -> NewRequest {
    NewRequest { start: Timestamp(start), end: Timestamp(end), query: query.into() }
}

#[tokio::test]
async fn delete_requests_are_added_listed_and_cancelled() {
    let store = store();
    let (t, u) = (tenant("t"), tenant("u"));
    assert!(store.deletes.filter(&t).await.unwrap().is_empty());
    let id = store.deletes.add(&t, request(1, 2, r#"{app="a"}"#)).await.unwrap();
    assert_eq!(store.deletes.filter(&t).await.unwrap().len(), 1, "at once");
    assert!(store.deletes.filter(&u).await.unwrap().is_empty());
    let other = store.deletes.add(&t, request(1, 2, r#"{app="b"} |= "x""#)).await.unwrap();
    let listed = store.deletes.list(&t).await.unwrap();
    assert_eq!(listed.iter().map(|r| &r.request_id).collect::<Vec<_>>(), [&id, &other]);
    assert!(listed.iter().all(|r| r.status == RequestStatus::Received));
    // Other processes see the request, too.
    assert_eq!(store.again().deletes.filter(&t).await.unwrap().len(), 2);
    assert_eq!(store.deletes.cancel(&t, "nothing", false).await.unwrap(), CancelOutcome::Unknown);
    assert_eq!(store.deletes.cancel(&t, &id, false).await.unwrap(), CancelOutcome::Done);
    assert_eq!(store.deletes.filter(&t).await.unwrap().len(), 1, "at once");
    store.wait(CANCEL);
    assert_eq!(store.deletes.cancel(&t, &other, false).await.unwrap(), CancelOutcome::PastDeadline);
    assert_eq!(store.deletes.cancel(&t, &other, true).await.unwrap(), CancelOutcome::Done);
    assert!(store.deletes.list(&t).await.unwrap().is_empty());
}

#[tokio::test]
async fn cached_requests_apply_without_store_response() {
    let server = Server::start().await;
    let (objects, clock) = (server.objects("s3://logs/p"), Arc::new(ManualClock::new(Timestamp(DAY))));
    let store =
        |objects| TestStore::with_clock(objects, Refresh::Exclusive, settings(), Limits::default(), Arc::clone(&clock));
    let (writer, reader) = (store(objects.clone()), store(objects.clone()));
    let t = tenant("t");
    writer.deletes.add(&t, request(1, 2, r#"{app="a"}"#)).await.unwrap();
    assert_eq!(reader.deletes.filter(&t).await.unwrap().len(), 1);
    writer.deletes.add(&t, request(1, 2, r#"{app="b"}"#)).await.unwrap();
    reader.wait(Duration::from_secs(11));
    server.always(Fault::Slow(Duration::from_secs(60)));
    assert_eq!(reader.deletes.filter(&t).await.unwrap().len(), 1);
    assert!(objects.read_outage() >= Duration::from_millis(900), "{:?}", objects.read_outage());
    assert!(reader.deletes.filter(&tenant("u")).await.is_err(), "of this tenant nothing is known");
    // A response that no caller waits for is still cached.
    server.always(Fault::None);
    reader.wait(Duration::from_secs(11));
    server.next([Fault::Slow(Duration::from_millis(1500)), Fault::None]);
    let options =
        Options { timing: Timing { attempt: Duration::from_secs(30), ..server.options().timing }, ..server.options() };
    let patient = store(Objects::open("s3://logs/p", &options).unwrap());
    assert_eq!(patient.deletes.filter(&t).await.unwrap().len(), 2);
    patient.wait(Duration::from_secs(11));
    writer.deletes.add(&t, request(1, 2, r#"{app="c"}"#)).await.unwrap();
    server.next([Fault::Slow(Duration::from_millis(1500))]);
    assert_eq!(patient.deletes.filter(&t).await.unwrap().len(), 2, "it does not wait for the slow answer");
    let deadline = Instant::now() + Duration::from_secs(20);
    while patient.deletes.filter(&t).await.unwrap().len() < 3 {
        assert!(Instant::now() < deadline, "the third request is never seen");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    assert_eq!(objects.read_outage(), Duration::ZERO);
}

#[tokio::test]
async fn invalid_delete_requests_are_refused() {
    let store = store();
    let t = tenant("t");
    let refused = async |new| store.deletes.add(&t, new).await.unwrap_err();
    assert!(matches!(refused(request(1, 2, "{")).await, DeleteError::Query(_)));
    assert!(matches!(refused(request(1, 2, r#"rate({app="a"}[1m])"#)).await, DeleteError::Query(_)));
    assert!(matches!(refused(request(2, 1, r#"{app="a"}"#)).await, DeleteError::Range));
    let long = format!(r#"{{app="{}"}}"#, "x".repeat(20_000));
    assert!(matches!(refused(request(1, 2, &long)).await, DeleteError::TooLong));
    assert!(store.deletes.list(&t).await.unwrap().is_empty());
}

#[tokio::test]
async fn concurrent_delete_requests_are_all_kept() {
    let store = store();
    let others = [store.again(), store.again(), store.again()];
    let t = tenant("t");
    let ask = |store: &TestStore| {
        let (deletes, t) = (store.deletes.clone(), t.clone());
        tokio::spawn(async move {
            for _ in 0..5 {
                deletes.add(&t, request(1, 2, r#"{app="a"}"#)).await.unwrap();
            }
        })
    };
    for asked in others.iter().map(ask).collect::<Vec<_>>() {
        asked.await.unwrap();
    }
    assert_eq!(store.deletes.list(&t).await.unwrap().len(), 15);
}

#[tokio::test]
async fn lines_are_deleted_after_cancel_period() {
    let store = store();
    let t = tenant("t");
    let base = store.clock.now().nanos() / DAY * DAY - DAY;
    store.add("t", &some_lines("a", Seq::new(1), &[base, base + 1, base + 2])).await;
    store.add("t", &some_lines("b", Seq::new(2), &[base + 1])).await;
    store.add("t", &some_lines("a", Seq::new(3), &[base + DAY])).await;
    let untouched = store.add("t", &some_lines("a", Seq::new(4), &[base + 5])).await;
    let id = store.deletes.add(&t, request(base + 1, base + DAY, r#"{app="a"} != "line 4""#)).await.unwrap();
    store.round().await;
    assert_eq!(store.lines("t").await.len(), 6, "it can still be cancelled");
    store.wait(CANCEL);
    store.flushed_until.store(store.clock.now().nanos() - 1, Ordering::Relaxed);
    store.round().await;
    assert_eq!(store.lines("t").await.len(), 6, "there may be lines that are in no block yet");
    store.flushed_until.store(store.clock.now().nanos(), Ordering::Relaxed);
    store.round().await;
    let left: Vec<_> = store.lines("t").await.into_iter().map(|line| (line.app, line.seq, line.index)).collect();
    let entry = |app: &str, seq, index| (app.to_owned(), Seq::new(seq), index);
    assert_eq!(left, [entry("a", 1, 0), entry("a", 4, 0), entry("b", 2, 0)]);
    let blocks = store.catalog.blocks(&t, i64::MIN, i64::MAX).await.unwrap().blocks;
    assert!(blocks.iter().any(|block| block.id == untouched.id), "a block without such lines stays as it is");
    let listed = store.deletes.list(&t).await.unwrap();
    assert_eq!((listed[0].request_id.as_str(), listed[0].status), (id.as_str(), RequestStatus::Processed));
    assert_eq!(store.deletes.cancel(&t, &id, true).await.unwrap(), CancelOutcome::Processed);
    // Queries exclude the lines for some time, because their catalog may be older.
    assert_eq!(store.deletes.filter(&t).await.unwrap().len(), 1);
    store.wait(ACTIVE_RETENTION + Duration::from_secs(10));
    assert!(store.deletes.filter(&t).await.unwrap().is_empty());
}

#[tokio::test]
async fn ended_requests_are_recorded_as_removals() {
    let store = store();
    let add = async || store.deletes.add(&tenant("t"), request(0, 1, r#"{app="a"}"#)).await.unwrap();

    store.deletes.cancel(&tenant("t"), &add().await, true).await.unwrap();
    assert_eq!(store.removed_until().await, i64::MIN, "nothing was erased yet");

    let id = add().await;
    store.wait(CANCEL);
    store.deletes.cancel(&tenant("t"), &id, true).await.unwrap();
    assert_eq!(store.removed_until().await, store.clock.now().nanos());

    store.wait(CANCEL);
    store.deletes.processed(&tenant("t"), &[add().await]).await.unwrap();
    assert_eq!(store.removed_until().await, store.clock.now().nanos());
}

#[tokio::test]
async fn filter_only_mode_keeps_lines_in_blocks() {
    let filter_only = Limits { deletion_mode: DeletionMode::FilterOnly, ..Limits::default() };
    for (settings, limits) in
        [(settings(), filter_only), (Settings { retention: false, ..settings() }, Limits::default())]
    {
        let store = TestStore::new(settings, limits);
        let t = tenant("t");
        store.add("t", &some_lines("a", Seq::new(1), &[5])).await;
        store.deletes.add(&t, request(1, 9, r#"{app="a"}"#)).await.unwrap();
        store.wait(CANCEL);
        store.round().await;
        assert_eq!(store.lines("t").await.len(), 1);
        assert_eq!(store.deletes.list(&t).await.unwrap()[0].status, RequestStatus::Received);
        assert_eq!(store.deletes.filter(&t).await.unwrap().len(), 1, "searches leave it out");
    }
}

#[tokio::test]
async fn damaged_block_delays_delete_request() {
    let store = store();
    let t = tenant("t");
    let bad = store.add("t", &some_lines("a", Seq::new(1), &[5])).await;
    let (object, _) = store.objects.get(&bad.path(&t)).await.unwrap().unwrap();
    let mut object = object.to_vec();
    object[10] ^= 1;
    store.objects.put(&bad.path(&t), vec![object.into()]).await.unwrap();
    store.deletes.add(&t, request(1, 9, r#"{app="a"} |= "line""#)).await.unwrap();
    store.wait(CANCEL);
    store.round().await;
    assert_eq!(store.deletes.list(&t).await.unwrap()[0].status, RequestStatus::Received);
    assert_eq!(store.deletes.filter(&t).await.unwrap().len(), 1);
}
