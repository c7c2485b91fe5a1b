//! Replicas that lack some records of their log.

use std::path::PathBuf;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tailwater_model::Seq;
use tailwater_wire::log::{LogError, LogReader};

use super::durable::DataDir;
use super::replicas::{ReplicaNode, copy_records, push, read, state, wait_until};
use super::*;

use crate::{ReplicaConfig, ReplicaStore, SyncPolicy};

fn folder(data_dir: &DataDir) -> PathBuf {
    ReplicaStore::folder(data_dir.dir.path())
}

/// Opens the node's replicas.
async fn replicas(data_dir: &DataDir) -> ReplicaStore {
    let config = ReplicaConfig { wal: data_dir.wal.clone(), memory_bytes: 8_000, max_bytes: 0 };
    let clock = Arc::new(ManualClock::new(Timestamp(NOW)));
    let limits = Arc::new(Arc::new(no_limits()));
    let replicas =
        ReplicaStore::open(Arc::clone(&data_dir.disk) as _, folder(data_dir), config, limits, clock).unwrap();
    replicas.opened().await;
    replicas
}

#[tokio::test]
async fn replica_with_corrupt_record_is_complete_before_it() {
    let data_dir = DataDir::new(SyncPolicy::Os);
    let bench = data_dir.open(no_limits(), 4_000).await;
    for i in 0..40 {
        push(&bench, "t", i);
    }
    let log = LogReader::log_id(&*bench.ingester);
    drop(bench);

    let mut segments: Vec<_> =
        std::fs::read_dir(&data_dir.wal.dir).unwrap().map(|entry| entry.unwrap().path()).collect();
    segments.retain(|path| path.extension().is_some_and(|extension| extension == "wal"));
    segments.sort();
    assert!(segments.len() > 1, "{segments:?}");
    let newest = segments.pop().unwrap();
    let mut bytes = std::fs::read(&newest).unwrap();
    // Damages the payload of the first record.
    bytes[150..154].fill(0);
    std::fs::write(&newest, bytes).unwrap();
    let first: u64 = newest.file_stem().unwrap().to_str().unwrap().parse().unwrap();
    std::fs::create_dir_all(folder(&data_dir)).unwrap();
    std::fs::rename(&data_dir.wal.dir, folder(&data_dir).join(log.to_string())).unwrap();
    let replicas = replicas(&data_dir).await;
    let node = replicas.log_reader(log).unwrap();
    let at = state(&*node).await;
    assert_eq!((at.head, at.complete_through, at.flushed_through), (Seq::new(40), Seq::new(first - 1), Seq::BEGINNING));
    // Another node's replica was complete, and has been flushed.
    replicas.catch_up(log, Seq::new(first));
    let at = state(&*node).await;
    assert_eq!((at.head, at.complete_through, at.flushed_through), (Seq::new(40), Seq::new(40), Seq::new(first)));
    replicas.end_abruptly();
}

#[tokio::test]
async fn short_replica_learns_later_flush_checkpoint() {
    let data_dir = DataDir::new(SyncPolicy::Os);
    let (bench, mut replica_node) =
        (data_dir.open(no_limits(), 64 << 20).await, ReplicaNode::new(SyncPolicy::Os, 8_000));
    let log = LogReader::log_id(&*bench.ingester);
    let replica = replica_node.begin(&bench.ingester).await;
    push(&bench, "t", 0);
    copy_records(&bench.ingester, &replica).await;
    push(&bench, "t", 1);
    replica_node.replicas().catch_up(log, Seq::new(2));
    assert_eq!(state(&*replica_node.node(&bench.ingester)).await.head, Seq::new(1), "it is being written");
    drop(replica);
    wait_until(|| !replica_node.replicas().state()[0].is_written).await;
    for _ in 0..2 {
        replica_node.replicas().catch_up(log, Seq::new(2));
        let at = state(&*replica_node.node(&bench.ingester)).await;
        assert_eq!((at.head, at.flushed_through), (Seq::new(2), Seq::new(2)));
        replica_node.reopen(false).await;
    }
    assert_eq!(state(&*replica_node.node(&bench.ingester)).await.flushed_through, Seq::new(2), "also after a restart");
    replica_node.clock.advance(Duration::from_secs(7_200));
    replica_node.replicas().tidy();
    assert!(replica_node.replicas().logs().is_empty(), "nobody needs it");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn checkpoint_on_a_stalled_disk_blocks_no_other_task() {
    for note_checkpoint in [ReplicaStore::mark_flushed, ReplicaStore::catch_up] {
        let data_dir = DataDir::new(SyncPolicy::Os);
        let bench = data_dir.open(no_limits(), 64 << 20).await;
        let replica_node = ReplicaNode::new(SyncPolicy::Always, 8_000);
        let replica = replica_node.begin(&bench.ingester).await;
        for i in 0..40 {
            push(&bench, "t", i);
        }
        copy_records(&bench.ingester, &replica).await;
        drop(replica);
        wait_until(|| !replica_node.replicas().state()[0].is_written).await;

        let log = LogReader::log_id(&*bench.ingester);
        let replicas = replica_node.replicas().clone();
        let disk = &replica_node.disk;
        let syncs = disk.syncs.load(Ordering::SeqCst);
        disk.hold_syncs(true);
        let noting = tokio::spawn(async move { note_checkpoint(&replicas, log, Seq::new(40)) });
        wait_until(|| disk.syncs.load(Ordering::SeqCst) > syncs).await;

        tokio::spawn(async {}).await.unwrap();
        assert!(!noting.is_finished(), "the other task has waited for the disk");
        disk.hold_syncs(false);
        noting.await.unwrap();
    }
}

#[tokio::test]
async fn replica_reports_flushed_batches_that_it_has_skipped() {
    for later_tenant in ["t", "other"] {
        let data_dir = DataDir::new(SyncPolicy::Os);
        let bench = data_dir.open(no_limits(), 64 << 20).await;
        let mut replica_node = ReplicaNode::new(SyncPolicy::Os, 1 << 20);
        let replica = replica_node.begin(&bench.ingester).await;
        for i in 0..3 {
            push(&bench, "t", i);
        }
        copy_records(&bench.ingester, &replica).await;
        // The owner has flushed only the first batch when it turns to another node.
        bench.ingester.log.set_flushed(Seq::new(1));
        drop(replica);

        for i in 3..6 {
            push(&bench, "t", i);
        }
        bench.ingester.log.set_flushed(Seq::new(6));
        let replica = replica_node.begin(&bench.ingester).await;
        push(&bench, later_tenant, 6);
        copy_records(&bench.ingester, &replica).await;
        drop(replica);

        for is_restarted in [false, true] {
            for after in 0..6 {
                let node = replica_node.node(&bench.ingester);
                let (_, lost) = read(&*node, "t", Seq::new(after)).await;
                assert!(lost.is_some(), "after {after}, before lines of {later_tenant}, restarted: {is_restarted}");
            }
            replica_node.reopen(false).await;
        }
    }
}

#[tokio::test]
async fn replica_answers_no_query_from_the_segments_around_batches_that_it_has_skipped() {
    let data_dir = DataDir::new(SyncPolicy::Os);
    let bench = data_dir.open(no_limits(), 64 << 20).await;
    let mut replica_node = ReplicaNode::new(SyncPolicy::Os, 1 << 20);
    replica_node.config.wal.keep_bytes = 1 << 20;
    replica_node.reopen(true).await;

    // The owner writes the batches 4 to 6 to another node, flushes them, and returns.
    for (pushes, flushed) in [(0..3, 0), (3..6, 6), (6..8, 6)] {
        for i in pushes {
            push(&bench, "t", i);
        }
        bench.ingester.log.set_flushed(Seq::new(flushed));
        copy_records(&bench.ingester, &replica_node.begin(&bench.ingester).await).await;
    }

    for is_restarted in [false, true] {
        for after in (0..=8).map(Seq::new) {
            let all = bench.select(u64::MAX, (i64::MIN, i64::MAX));
            let request = SelectRequest { scope: ReadScope::LogOnly { after }, limit: 1000, ..all };
            let of_owner = bench.ingester.select(request.clone()).await.unwrap();
            match replica_node.node(&bench.ingester).select(request).await {
                Ok(found) => assert_eq!(found.lines.len(), of_owner.lines.len(), "after {after}, {is_restarted}"),
                Err(LogError::Trimmed { through, .. }) => assert!(after < through && through == Seq::new(6)),
                Err(other) => panic!("{other}"),
            }
        }
        replica_node.reopen(false).await;
    }
}
