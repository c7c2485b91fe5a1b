//! Replication records of the log, and pushes that wait for replicas.

use std::time::Duration;

use tailwater_wire::log::LogError;
use tailwater_wire::peer::{RecordStream, ReplicaState, ReplicatedRecord, ReplicationSource};

use tailwater_model::{Seq, SeqRange};

use super::durable::DataDir;
use super::*;
use crate::quorum::MAX_WAITING;
use crate::{PushAck, PushErrorKind, Replication, SyncPolicy};

const A: &str = r#"{app="a"}"#;

pub(super) fn replica_state(node: &str, through: Seq) -> ReplicaState {
    ReplicaState { node: node.to_owned(), through }
}

async fn next_records(records: &mut RecordStream) -> Vec<ReplicatedRecord> {
    let chunk = tokio::time::timeout(Duration::from_secs(20), records.next()).await.expect("records come");
    let chunk = chunk.unwrap().unwrap();
    let bytes = |record: &ReplicatedRecord| match record {
        ReplicatedRecord::Batch { payload, .. } => payload.len(),
        ReplicatedRecord::Missing { .. } => 0,
    };
    assert!(!chunk.is_empty());
    assert!(chunk.len() == 1 || chunk.iter().map(bytes).sum::<usize>() <= 400);
    chunk
}

async fn records_through(records: &mut RecordStream, last: Seq) -> Vec<ReplicatedRecord> {
    let mut all = Vec::new();
    while all.last().is_none_or(|record: &ReplicatedRecord| record.last() < last) {
        all.extend(next_records(records).await);
    }
    all
}

fn push_line(bench: &Bench, i: i64) -> PushAck {
    bench.ingester.push(&tenant("t"), push_of(&[(A, &[(NOW + i, &format!("line {i}"), &[])])]), None)
}

#[tokio::test]
async fn replicated_records_are_equal_from_memory_and_disk() {
    for sync in [SyncPolicy::Os, SyncPolicy::Always] {
        let data_dir = DataDir::new(sync);
        let bench = data_dir.open(no_limits(), 2_000).await;
        let mut live = bench.ingester.records(Seq::BEGINNING);
        assert!(live.next().now_or_never().is_none());
        for i in 0..60 {
            push_line(&bench, i).await.unwrap();
            if i % 7 == 0 {
                next_records(&mut live).await;
            }
        }
        let head = bench.ingester.log.head();
        let all = records_through(&mut bench.ingester.records(Seq::BEGINNING), head).await;
        assert_eq!(all.len(), 60);
        for after in [0, 1, 30, 58] {
            let late = records_through(&mut bench.ingester.records(Seq::new(after)), head).await;
            assert_eq!(late, all[after as usize..]);
        }
        // New records are available from memory as soon as they are appended.
        records_through(&mut live, head).await;
        let mut early = bench.ingester.records(head);
        assert!(live.next().now_or_never().is_none() && early.next().now_or_never().is_none());
        data_dir.disk.fail_reads.store(true, std::sync::atomic::Ordering::SeqCst);
        push_line(&bench, 100).await.unwrap();
        let new = live.next().now_or_never().expect("it is at hand").unwrap().unwrap();
        assert_eq!(new.iter().map(ReplicatedRecord::last).collect::<Vec<_>>(), [head + 1]);
        assert_eq!(early.next().now_or_never().unwrap().unwrap().unwrap(), new);
        data_dir.disk.fail_reads.store(false, std::sync::atomic::Ordering::SeqCst);
        assert_eq!(next_records(&mut bench.ingester.records(head)).await, new, "and the same as on disk");
    }
}

#[tokio::test]
async fn replication_reports_failed_skipped_and_trimmed_batches() {
    let mut data_dir = DataDir::new(SyncPolicy::Always);
    data_dir.wal.segment_bytes = 300;
    let bench = data_dir.open(no_limits(), 64 << 20).await;
    push_line(&bench, 0).await.unwrap();
    let mut live = bench.ingester.records(Seq::BEGINNING);
    assert_eq!(next_records(&mut live).await.len(), 1);
    data_dir.disk.fail_syncs.store(true, std::sync::atomic::Ordering::SeqCst);
    assert!(push_line(&bench, 1).await.is_err());
    data_dir.disk.fail_syncs.store(false, std::sync::atomic::Ordering::SeqCst);
    assert!(live.next().now_or_never().is_none(), "no copy hears of what could not be synced");
    let seq = push_line(&bench, 2).await.unwrap().seq.unwrap();
    let missing =
        ReplicatedRecord::Missing { range: SeqRange::inclusive(Seq::new(2), Seq::new((seq - 1).get())), lost: false };
    assert_eq!(records_through(&mut live, seq).await[0], missing);
    assert_eq!(records_through(&mut bench.ingester.records(Seq::new(1)), seq).await[0], missing);
    let log = Arc::downgrade(&bench.ingester.log);
    drop((bench, live));
    while log.strong_count() > 0 {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    // Simulates a loss of power.
    data_dir.disk.boot_count.fetch_add(1, std::sync::atomic::Ordering::SeqCst);
    let bench = data_dir.open(no_limits(), 64 << 20).await;
    let head = bench.ingester.log.head();
    assert!(head > seq);
    let records = records_through(&mut bench.ingester.records(Seq::new(1)), head).await;
    assert_eq!(
        records.last(),
        Some(&ReplicatedRecord::Missing {
            range: SeqRange::inclusive(Seq::new((seq + 1).get()), Seq::new(head.get())),
            lost: true
        })
    );
    let last = push_line(&bench, 3).await.unwrap().seq.unwrap();
    assert_eq!(last, head + 1);
    for i in 10..30 {
        push_line(&bench, i).await.unwrap();
    }
    bench.ingester.log.set_flushed(Seq::MAX);
    assert_eq!(ReplicationSource::flushed_through(&*bench.ingester), bench.ingester.log.head());
    let mut trimmed = bench.ingester.records(Seq::new(1));
    let Some(Err(LogError::Trimmed { through, .. })) = trimmed.next().await else { panic!() };
    assert!(through >= last);
    assert!(trimmed.next().await.is_none());
    assert!(bench.ingester.records(through).next().await.unwrap().is_ok());
}

#[tokio::test]
async fn memory_only_logs_cannot_be_replicated() {
    let bench = Bench::new(no_limits());
    assert!(bench.ingester.records(Seq::BEGINNING).next().await.unwrap().is_err());
    let replication = Replication { quorum: 1, ..Replication::default() };
    let config = Config { replication, ..Config::default() };
    let limits = Arc::new(Arc::new(no_limits()));
    let error = Ingester::open(config.clone(), limits, Arc::<ManualClock>::clone(&bench.clock)).unwrap_err();
    assert!(error.to_string().contains("ingester.wal.enabled: true"), "{error}");
    assert!(crate::ReplicaConfig::from_ingester(&config, 0).unwrap_err().to_string().contains("ingester.wal.enabled"));
}

/// An ingester whose pushes must be confirmed by `quorum` replicas.
async fn replicated(data_dir: &DataDir, quorum: usize) -> Bench {
    let clock = Arc::new(ManualClock::new(Timestamp(NOW)));
    let replication = Replication { quorum, timeout: Duration::from_secs(5) };
    let config =
        Config { log_memory_bytes: 64 << 20, wal: Some(data_dir.wal.clone()), replication, ..Config::default() };
    let limits = Arc::new(Arc::new(no_limits()));
    let ingester =
        Ingester::open_on(Arc::clone(&data_dir.disk) as _, config, limits, Arc::<ManualClock>::clone(&clock));
    let ingester = ingester.unwrap();
    ingester.recover().unwrap();
    Bench { ingester, clock }
}

#[tokio::test(start_paused = true)]
async fn push_waits_for_replicas_until_timeout() {
    let data_dir = DataDir::new(SyncPolicy::Os);
    let bench = replicated(&data_dir, 1).await;
    // No replica exists yet.
    let error = push_line(&bench, 0).await.unwrap_err();
    assert_eq!(error.kind, PushErrorKind::Unavailable);
    assert!(error.to_string().contains("may have been stored"), "{error}");
    assert_eq!(bench.ingester.log.head(), Seq::new(1), "it is there all the same");
    // A repeated push is dropped as a duplicate, but acknowledged only once replicas have the
    // original.
    let mut again = push_line(&bench, 0);
    assert!((&mut again).now_or_never().is_none());
    let mut receipts = vec![push_line(&bench, 1), push_line(&bench, 2), push_line(&bench, 3)];
    assert_eq!(bench.ingester.quorum.waiting(), 4);
    let set_replicas = |replicas: &[ReplicaState], quorum| bench.ingester.set_replicas(replicas, quorum);
    set_replicas(&[replica_state("x", Seq::new(3)), replica_state("y", Seq::new(1))], 2);
    assert!(again.now_or_never().unwrap().is_ok());
    assert!(receipts.iter_mut().all(|push_ack| push_ack.now_or_never().is_none()));
    set_replicas(&[replica_state("x", Seq::new(3))], 2);
    assert!(receipts[0].now_or_never_ref().is_none(), "one copy is not two");
    set_replicas(&[replica_state("x", Seq::new(3)), replica_state("z", Seq::new(3))], 2);
    let last = receipts.pop().unwrap();
    for push_ack in receipts {
        assert!(push_ack.now_or_never().unwrap().is_ok());
    }
    // Acknowledged batches stay acknowledged. With a quorum of 0, no push waits.
    set_replicas(&[], 2);
    assert!(bench.ingester.quorum.wait(Seq::new(3)).is_none());
    set_replicas(&[], 0);
    assert!(last.now_or_never().unwrap().is_ok());
    assert!(push_line(&bench, 4).now_or_never().unwrap().is_ok());
    assert_eq!(bench.ingester.quorum.waiting(), 0);
    assert_eq!(bench.ingester.quorum.timeouts.get(), 1);
}

trait NowOrNeverRef: std::future::Future + Unpin {
    fn now_or_never_ref(&mut self) -> Option<Self::Output> {
        self.now_or_never()
    }
}

impl NowOrNeverRef for PushAck {}

#[tokio::test(start_paused = true)]
async fn pushes_waiting_for_replicas_are_bounded() {
    let data_dir = DataDir::new(SyncPolicy::Os);
    let bench = replicated(&data_dir, 1).await;
    let mut waiting: Vec<_> = (0..MAX_WAITING as i64).map(|i| push_line(&bench, i)).collect();
    let head = bench.ingester.log.head();
    let error = push_line(&bench, 1000).await.unwrap_err();
    assert_eq!(error.kind, PushErrorKind::Unavailable);
    assert_eq!(bench.ingester.log.head(), head, "nothing of it is stored");
    waiting.pop();
    let next = push_line(&bench, 1001);
    assert_eq!(bench.ingester.log.head(), head + 1);
    drop((waiting, next));
    assert_eq!(bench.ingester.quorum.waiting(), 0);
}

#[tokio::test]
async fn synced_push_waits_for_disk_and_replicas() {
    let data_dir = DataDir::new(SyncPolicy::Always);
    let bench = replicated(&data_dir, 1).await;
    data_dir.disk.hold_syncs(true);
    let mut push = push_line(&bench, 0);
    bench.ingester.set_replicas(&[replica_state("x", Seq::new(7))], 1);
    tokio::time::sleep(Duration::from_millis(20)).await;
    assert!((&mut push).now_or_never().is_none());
    data_dir.disk.hold_syncs(false);
    assert_eq!(push.await.unwrap().seq, Some(Seq::new(1)));
}
