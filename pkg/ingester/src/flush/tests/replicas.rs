//! Flushes of one log by several nodes: its owner, and nodes with replicas.

use futures_util::StreamExt as _;
use tailwater_store::wal::LocalDisk;
use tailwater_wire::peer::{ReplicaSink, ReplicationSource as _, ReplicationStart};

use super::*;
use crate::log::ArrivalLog;
use crate::{ReplicaConfig, ReplicaStore};

/// A node with a replica of the fixture's log.
struct ReplicaHolder {
    dir: tempfile::TempDir,
    replicas: ReplicaStore,
}

impl ReplicaHolder {
    /// Creates a replica and returns the sink that writes to it.
    async fn new(fixture: &FlushFixture) -> (Self, Arc<dyn ReplicaSink>) {
        let dir = tempfile::tempdir().unwrap();
        let wal = WalConfig {
            dir: dir.path().to_owned(),
            sync: SyncPolicy::Os,
            segment_bytes: 2 << 10,
            keep_bytes: 0,
            max_bytes: 0,
        };
        let config = ReplicaConfig { wal, memory_bytes: 8 << 10, max_bytes: 0 };
        let limits = Arc::new(Arc::new(Limits::default()));
        let replicas = ReplicaStore::open(
            Arc::new(LocalDisk),
            dir.path().into(),
            config,
            limits,
            Arc::<ManualClock>::clone(&fixture.clock),
        )
        .unwrap();
        let log = fixture.ingester.log.id();
        let start = ReplicationStart {
            log,
            owner: "owner".to_owned(),
            flushed_through: fixture.ingester.log.flushed_through(),
        };
        let replica = replicas.replicate(start).await.unwrap();
        (Self { dir, replicas }, replica)
    }

    fn log(&self, fixture: &FlushFixture) -> Arc<ArrivalLog> {
        Arc::clone(&self.replicas.replica_of(fixture.ingester.log.id()).log)
    }
}

/// Sends records to a replica until it has the batch `through`.
async fn replicate_through(fixture: &FlushFixture, replica: &Arc<dyn ReplicaSink>, through: Seq) {
    let mut records = fixture.ingester.records(replica.head());
    while replica.head() < through {
        let mut chunk = records.next().await.unwrap().unwrap();
        chunk.retain(|record| record.last() <= through);
        replica.append(chunk).await.unwrap();
    }
}

impl FlushFixture {
    /// Flush worker of another node, with its own catalog client.
    fn worker_for(&self, log: Arc<ArrivalLog>, hook: Option<StepHook>) -> FlushWorker {
        let mut worker = FlushWorker::new(
            log,
            Arc::<ManualClock>::clone(&self.clock),
            Arc::new(Catalog::new(self.objects.clone(), Refresh::Shared { max_age: Duration::from_secs(3600) })),
            BlockOptions { page_bytes: 256, ..BlockOptions::default() },
            FlushMetrics::new(),
            Arc::new(AtomicBool::new(false)),
        );
        worker.step_hook = hook;
        worker
    }

    /// Asserts that readers see every line once, and that no line is in two blocks.
    async fn assert_once(&self, when: &str) {
        assert_eq!(self.visible_lines().await, self.expected_lines(), "{when}");
        let mut all = self.lines_in_blocks(|_, _| true).await;
        all.sort();
        all.dedup_by(|a, b| a == b && panic!("{when}: {a:?} is in two blocks"));
    }
}

async fn flush_all(worker: &FlushWorker, log: &ArrivalLog, max_bytes: u64) -> Result<(), Error> {
    while log.flushed_through() < log.head() {
        worker.flush_once(log.head(), max_bytes, Urgency::Requested).await?;
    }
    Ok(())
}

#[tokio::test]
async fn flushes_by_crashing_nodes_write_every_line_once() {
    for step in (0..).step_by(3) {
        let mut fixture = FlushFixture::new();
        fixture.push_few_varied_lines().await;
        let head = fixture.ingester.log.head();
        let ((first, first_sink), (second, second_sink)) =
            (ReplicaHolder::new(&fixture).await, ReplicaHolder::new(&fixture).await);
        replicate_through(&fixture, &first_sink, head - 3).await;
        replicate_through(&fixture, &second_sink, head).await;
        drop((first_sink, second_sink));
        // The owner crashes during a flush, and so does the first node that continues it.
        let owner = fixture.worker_for(Arc::clone(&fixture.ingester.log), Some(fail_at(step % 5)));
        let _ = owner.flush_once(Seq::new(head.get() / 2), u64::MAX, Urgency::Requested).await;
        // The worker keeps the owner's log open.
        drop(owner);
        let log = first.log(&fixture);
        let result = flush_all(&fixture.worker_for(Arc::clone(&log), Some(fail_at(step))), &log, 2_000).await;
        fixture.assert_once("after the first replica").await;
        // The second node continues, or the owner restarts before that.
        if step % 2 == 0 {
            let log = second.log(&fixture);
            flush_all(&fixture.worker_for(Arc::clone(&log), None), &log, 1_500).await.unwrap();
            fixture.assert_once("after the second replica").await;
            assert_eq!(fixture.lines_in_blocks(|_, _| true).await.len(), fixture.pushed.len());
        }
        let mut fixture = fixture.crash();
        fixture.assert_once("after the restart of the owner").await;
        fixture.push("a", &[("later", NOW, "later", &[])]).await;
        flush_all(&fixture.worker_for(Arc::clone(&fixture.ingester.log), None), &fixture.ingester.log, 3_000)
            .await
            .unwrap();
        flush_all(&fixture.worker_for(Arc::clone(&log), None), &log, 3_000).await.unwrap();
        fixture.assert_once("after all flushes").await;
        assert_eq!(fixture.lines_in_blocks(|_, _| true).await.len(), fixture.pushed.len());
        if result.is_ok() {
            assert!(step > 20);
            return;
        }
    }
}

#[tokio::test]
async fn owner_and_replica_flush_concurrently() {
    for hook_step in [FlushStep::RangeRead, FlushStep::CoverageRead, FlushStep::Uploaded, FlushStep::Committed] {
        for replica_first in [true, false] {
            let mut fixture = FlushFixture::new();
            fixture.push_varied_lines().await;
            let (holder, replica) = ReplicaHolder::new(&fixture).await;
            let head = fixture.ingester.log.head();
            replicate_through(&fixture, &replica, head - 2).await;
            let (original, copy) = (Arc::clone(&fixture.ingester.log), holder.log(&fixture));
            let (first, second) = if replica_first { (copy, original) } else { (original, copy) };
            // The second worker flushes whenever the first completes the step.
            let (other, log) = (Arc::new(fixture.worker_for(Arc::clone(&second), None)), Arc::clone(&second));
            let hook: StepHook = Arc::new(move |step| {
                let (other, log) = (Arc::clone(&other), Arc::clone(&log));
                Box::pin(async move {
                    if step == hook_step && log.flushed_through() < log.head() {
                        other.flush_once(log.head(), 1_200, Urgency::Requested).await?;
                    }
                    Ok(())
                })
            });
            flush_all(&fixture.worker_for(Arc::clone(&first), Some(hook)), &first, 2_500).await.unwrap();
            fixture.assert_once("during concurrent flushes").await;
            flush_all(&fixture.worker_for(Arc::clone(&second), None), &second, u64::MAX).await.unwrap();
            flush_all(&fixture.worker_for(Arc::clone(&fixture.ingester.log), None), &fixture.ingester.log, 999)
                .await
                .unwrap();
            fixture.assert_once("after both flushes").await;
            assert_eq!(fixture.lines_in_blocks(|_, _| true).await.len(), fixture.pushed.len());
        }
    }
}

#[tokio::test]
async fn adopted_replica_is_flushed_unless_written_to() {
    let mut fixture = FlushFixture::new();
    fixture.push_varied_lines().await;
    let (holder, replica) = ReplicaHolder::new(&fixture).await;
    let (head, id) = (fixture.ingester.log.head(), fixture.ingester.log.id());
    replicate_through(&fixture, &replica, head).await;
    let adopt = || holder.replicas.adopt(id, Arc::clone(&fixture.catalog), FlusherConfig::default());
    assert!(!adopt(), "the owner writes to it");
    drop(replica);
    assert!(adopt() && adopt());
    wait_until(|| holder.replicas.state()[0].flushed_through == head).await;
    assert_eq!(fixture.lines_in_blocks(|_, _| true).await.len(), fixture.pushed.len());
    assert!(adopt(), "nothing is left to flush");
    holder.replicas.abandon(id);
    assert!(!holder.replicas.adopt(LogId::generate(), Arc::clone(&fixture.catalog), FlusherConfig::default()));
    // The restarted owner finds its lines in blocks.
    let mut fixture = fixture.crash();
    fixture.flush_all(&fixture.worker(None), u64::MAX).await.unwrap();
    fixture.push("a", &[("x", NOW, "later", &[])]).await;
    fixture.flush_all(&fixture.worker(None), u64::MAX).await.unwrap();
    fixture.assert_once("after the last flush").await;
    assert_eq!(fixture.lines_in_blocks(|_, _| true).await.len(), fixture.pushed.len());
}

#[tokio::test]
async fn flush_stops_at_records_that_only_the_replica_lost() {
    let mut fixture = FlushFixture::new();
    fixture.push_varied_lines().await;
    let (mut holder, replica) = ReplicaHolder::new(&fixture).await;
    let id = fixture.ingester.log.id();
    replicate_through(&fixture, &replica, fixture.ingester.log.head()).await;
    drop(replica);
    holder.replicas.end_abruptly();
    let folder = holder.dir.path().join(id.to_string());
    let mut segments: Vec<_> = std::fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path()).collect();
    segments.retain(|path| path.extension().is_some_and(|extension| extension == "wal"));
    segments.sort();
    let damaged = &segments[1];
    let mut bytes = std::fs::read(damaged).unwrap();
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    std::fs::write(damaged, bytes).unwrap();
    let wal = WalConfig {
        dir: holder.dir.path().to_owned(),
        sync: SyncPolicy::Os,
        segment_bytes: 2 << 10,
        keep_bytes: 0,
        max_bytes: 0,
    };
    let config = ReplicaConfig { wal, memory_bytes: 8 << 10, max_bytes: 0 };
    let limits = Arc::new(Arc::new(Limits::default()));
    holder.replicas = ReplicaStore::open(
        Arc::new(LocalDisk),
        holder.dir.path().into(),
        config,
        limits,
        Arc::<ManualClock>::clone(&fixture.clock),
    )
    .unwrap();
    wait_until(|| holder.replicas.state().iter().any(|replica| replica.is_ready)).await;
    let log = holder.log(&fixture);
    let error = flush_all(&fixture.worker_for(Arc::clone(&log), None), &log, u64::MAX).await.unwrap_err();
    assert!(error.to_string().contains("the original WAL may have it"), "{error}");
    assert!(
        log.flushed_through() > Seq::BEGINNING && log.flushed_through() < log.head(),
        "the lines before the damage are flushed"
    );
    fixture.assert_once("after the flush by the replica").await;
    fixture.flush_all(&fixture.worker(None), u64::MAX).await.unwrap();
    fixture.assert_once("after the flush by the owner").await;
    assert_eq!(fixture.lines_in_blocks(|_, _| true).await.len(), fixture.pushed.len());
}
