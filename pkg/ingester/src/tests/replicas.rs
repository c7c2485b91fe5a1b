//! Replicas of a log, which must answer all requests like the original.

use std::path::PathBuf;
use std::time::Duration;

use proptest::prelude::*;
use tailwater_model::{LogId, Seq, SeqRange};
use tailwater_visibility::View;
use tailwater_wire::log::{LogError, LogReader, LogState, MatchedLine, ReadRequest, StateRequest};
use tailwater_wire::peer::{ReplicaSink, ReplicatedRecord, ReplicationSource, ReplicationStart};

use super::durable::DataDir;
use super::*;
use crate::replicas::MAX_REPLICAS;
use crate::{ReplicaConfig, ReplicaStore, SyncPolicy};

const STREAMS: [&str; 3] = [r#"{app="a"}"#, r#"{app="b",job="j"}"#, r#"{app="c"}"#];

/// A node that stores replicas.
pub(super) struct ReplicaNode {
    dir: tempfile::TempDir,
    pub(super) disk: Arc<FaultyDisk>,
    pub(super) clock: Arc<ManualClock>,
    pub(super) config: ReplicaConfig,
    replicas: Option<ReplicaStore>,
}

impl ReplicaNode {
    pub(super) fn new(sync: SyncPolicy, memory_bytes: usize) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let wal = WalConfig { dir: PathBuf::new(), sync, segment_bytes: 1 << 10, keep_bytes: 0, max_bytes: 0 };
        let config = ReplicaConfig { wal, memory_bytes, max_bytes: 0 };
        let clock = Arc::new(ManualClock::new(Timestamp(NOW)));
        let mut replica_node = Self { dir, disk: Arc::default(), clock, config, replicas: None };
        replica_node.open();
        replica_node
    }

    fn open(&mut self) {
        let limits = Arc::new(Arc::new(no_limits()));
        let (disk, clock) = (Arc::clone(&self.disk) as _, Arc::<ManualClock>::clone(&self.clock));
        let dir = self.dir.path().to_owned();
        self.replicas = Some(ReplicaStore::open(disk, dir, self.config.clone(), limits, clock).unwrap());
    }

    /// Restarts the process, after a clean shutdown or not.
    pub(super) async fn reopen(&mut self, clean: bool) {
        let replicas = self.replicas.take().unwrap();
        if clean {
            replicas.close();
        }
        replicas.end_abruptly();
        drop(replicas);
        for folder in std::fs::read_dir(self.dir.path()).unwrap().flatten() {
            wait_until_unlocked(&folder.path()).await;
        }
        self.open();
        self.replicas().opened().await;
    }

    pub(super) fn replicas(&self) -> &ReplicaStore {
        self.replicas.as_ref().unwrap()
    }

    pub(super) async fn begin(&self, owner: &Ingester) -> Arc<dyn ReplicaSink> {
        let (log, flushed_through) = (LogReader::log_id(owner), ReplicationSource::flushed_through(owner));
        self.replicas().replicate(ReplicationStart { log, owner: "owner".to_owned(), flushed_through }).await.unwrap()
    }

    pub(super) fn node(&self, owner: &Ingester) -> Arc<dyn LogReader> {
        self.replicas().log_reader(LogReader::log_id(owner)).unwrap()
    }
}

/// Copies all records after a position to a replica.
async fn copy_records_after(owner: &Ingester, replica: &Arc<dyn ReplicaSink>, after: Seq) {
    let mut records = owner.records(after);
    let mut through = after;
    while through < owner.log.head() {
        let chunk = records.next().await.unwrap().unwrap();
        through = chunk.last().unwrap().last();
        assert!(replica.append(chunk).await.unwrap() >= through);
    }
}

pub(super) async fn copy_records(owner: &Ingester, replica: &Arc<dyn ReplicaSink>) {
    copy_records_after(owner, replica, replica.head()).await;
}

pub(super) type Line = (u64, u32, i64, i64, String, u64, String);

fn line(line: &MatchedLine, text: &[u8]) -> Line {
    let at = (line.seq, line.index, line.timestamp.nanos(), line.accepted_at.nanos());
    (
        at.0.get(),
        at.1,
        at.2,
        at.3,
        line.labels.to_string(),
        line.stream_hash,
        String::from_utf8_lossy(text).into_owned(),
    )
}

/// All lines of a tenant after a position, and the number of lines in gaps.
pub(super) async fn read(node: &dyn LogReader, of: &str, mut after: Seq) -> (Vec<Line>, Option<u64>) {
    let through = state(node).await.head;
    let (mut lines, mut lost) = (Vec::new(), None);
    while after < through {
        let request = ReadRequest {
            view: View::unrestricted(tenant(of)),
            query: match_all(),
            detect_level: true,
            range: SeqRange::new(after, through),
            max_bytes: 500,
        };
        let chunk = node.read(request).await.unwrap();
        assert!(chunk.through > after);
        lost = chunk.gap.map_or(lost, |gap| Some(lost.unwrap_or(0) + gap.lines));
        lines.extend(chunk.batch.lines.iter().map(|l| line(l, &chunk.batch.line(l))));
        after = chunk.through;
    }
    (lines, lost)
}

async fn select(node: &dyn LogReader, of: &str) -> Vec<Line> {
    let request = SelectRequest {
        view: View::unrestricted(tenant(of)),
        scope: ReadScope::All,
        query: match_all(),
        detect_level: false,
        as_of: Seq::MAX,
        start: Timestamp::MIN,
        end: Timestamp::MAX,
        direction: Direction::Backward,
        limit: 100_000,
        max_bytes: 256 << 20,
    };
    let selected = node.select(request).await.unwrap();
    assert_eq!(selected.warnings, Vec::<String>::new());
    selected.lines.iter().map(|(l, text)| line(l, text)).collect()
}

pub(super) async fn state(node: &dyn LogReader) -> LogState {
    node.state(StateRequest::default()).await.unwrap()
}

fn follow(node: &dyn LogReader, after: Seq) -> FollowStream {
    node.follow(FollowRequest {
        view: View::unrestricted(tenant("t")),
        query: match_all(),
        detect_level: false,
        after,
        purpose: FollowPurpose::Tail,
        pace: FollowPace::Steady,
    })
}

pub(super) fn push(bench: &Bench, of: &str, i: i64) -> u64 {
    let (one, two) = (format!("line {i}"), format!("other {i}"));
    let push = push_of(&[
        (STREAMS[usize::try_from(i).unwrap() % 3], &[(NOW + i, &one, &[("k", "v")])]),
        (STREAMS[0], &[(NOW + i, &two, &[])]),
    ]);
    (bench.push_to(&tenant(of), push).unwrap().seq.unwrap()).get()
}

#[tokio::test]
async fn replica_answers_like_the_original_log() {
    for sync in [SyncPolicy::Os, SyncPolicy::Always] {
        let data_dir = DataDir::new(SyncPolicy::Os);
        let (bench, replica_node) = (data_dir.open(no_limits(), 4_000).await, ReplicaNode::new(sync, 8_000));
        let replica = replica_node.begin(&bench.ingester).await;
        assert_eq!(replica.head(), Seq::BEGINNING);
        for i in 0..100 {
            push(&bench, if i % 3 == 0 { "else" } else { "t" }, i);
            if i % 11 == 0 {
                copy_records(&bench.ingester, &replica).await;
            }
        }
        copy_records(&bench.ingester, &replica).await;
        // Repeated records are skipped. Records that do not follow the last one are refused.
        copy_records_after(&bench.ingester, &replica, Seq::BEGINNING).await;
        let record = ReplicatedRecord::Missing { range: SeqRange::inclusive(Seq::new(102), Seq::new(103)), lost: true };
        assert!(replica.append(vec![record]).await.is_err());
        let node = replica_node.node(&bench.ingester);
        assert_eq!((node.log_id(), replica_node.replicas().logs()), (bench.ingester.log.id(), vec![node.log_id()]));
        let original: &dyn LogReader = &*bench.ingester;
        for of in ["t", "else", "nobody"] {
            assert_eq!(read(&*node, of, Seq::BEGINNING).await, read(original, of, Seq::BEGINNING).await, "{of}");
            assert_eq!(read(&*node, of, Seq::new(55)).await, read(original, of, Seq::new(55)).await, "{of}");
            assert_eq!(select(&*node, of).await, select(original, of).await, "{of}");
        }
        for clock in [&bench.clock, &replica_node.clock] {
            clock.advance(Duration::from_secs(10));
        }
        let (at, of) = (state(&*node).await, state(original).await);
        assert_eq!((at.head, at.flushed_through), (of.head, of.flushed_through));
        assert!(at.watermark < of.watermark, "the owner may have accepted what has not come yet");
        assert!(at.watermark > Timestamp(NOW), "but a tail does not stand still");
        let info = &replica_node.replicas().state()[0];
        assert!(info.is_ready && info.is_written && info.head == Seq::new(100) && info.bytes > 0);
        let refused =
            replica_node.replicas().replica_of(original.log_id()).push(&tenant("t"), push_of(&[]), None).await;
        assert!(refused.is_err());
    }
}

#[tokio::test]
async fn tail_continues_on_replica_without_loss() {
    let data_dir = DataDir::new(SyncPolicy::Os);
    let (bench, replica_node) = (data_dir.open(no_limits(), 4_000).await, ReplicaNode::new(SyncPolicy::Os, 8_000));
    let replica = replica_node.begin(&bench.ingester).await;
    let (mut original, mut seen, mut position) = (follow(&*bench.ingester, Seq::BEGINNING), Vec::new(), Seq::BEGINNING);
    for i in 0..50 {
        push(&bench, "t", i);
        if i == 40 {
            copy_records(&bench.ingester, &replica).await;
        }
    }
    while position < Seq::new(45) {
        let FollowEvent::Lines(batch) = next(&mut original).await.unwrap() else { panic!() };
        seen.extend(batch.lines.iter().map(|l| line(l, &batch.line(l))));
        position = batch.through;
    }
    // The replica is behind the position: the follower waits for it and receives no line twice.
    let node = replica_node.node(&bench.ingester);
    let mut replica_follower = follow(&*node, position);
    let Some(FollowEvent::Idle { through, .. }) = replica_follower.next().await else { panic!() };
    assert_eq!(through, position);
    copy_records(&bench.ingester, &replica).await;
    for i in 50..60 {
        push(&bench, "t", i);
        copy_records(&bench.ingester, &replica).await;
    }
    let all = read(&*bench.ingester, "t", Seq::BEGINNING).await.0;
    while seen.len() < all.len() {
        match next(&mut replica_follower).await.unwrap() {
            FollowEvent::Lines(batch) => seen.extend(batch.lines.iter().map(|l| line(l, &batch.line(l)))),
            event => panic!("{event:?}"),
        }
    }
    let plain = |lines: &[Line]| lines.iter().map(|l| (l.0, l.1, l.6.clone())).collect::<Vec<_>>();
    assert_eq!(plain(&seen), plain(&all));
    // A replicated record wakes followers at once, like a push.
    assert!(ready(&mut replica_follower).is_none_or(|event| matches!(event, FollowEvent::Idle { .. })));
    push(&bench, "t", 60);
    copy_records(&bench.ingester, &replica).await;
    assert_eq!(lines(&next(&mut replica_follower).await.unwrap()), ["line 60", "other 60"]);
}

#[tokio::test]
async fn followers_of_replica_receive_gaps() {
    let data_dir = DataDir::new(SyncPolicy::Os);
    let (bench, replica_node) = (data_dir.open(no_limits(), 64 << 20).await, ReplicaNode::new(SyncPolicy::Os, 1 << 20));
    let replica = replica_node.begin(&bench.ingester).await;
    push(&bench, "t", 0);
    copy_records(&bench.ingester, &replica).await;
    let mut replica_follower = follow(&*replica_node.node(&bench.ingester), Seq::BEGINNING);
    assert_eq!(lines(&next(&mut replica_follower).await.unwrap()).len(), 2);
    drop((bench, replica));
    data_dir.disk.boot_count.fetch_add(1, std::sync::atomic::Ordering::SeqCst);
    let bench = data_dir.open(no_limits(), 64 << 20).await;
    let replica = replica_node.begin(&bench.ingester).await;
    copy_records(&bench.ingester, &replica).await;
    push(&bench, "t", 1);
    copy_records(&bench.ingester, &replica).await;
    let Some(FollowEvent::Gap(gap)) = next(&mut replica_follower).await else { panic!() };
    assert_eq!((gap.range.after, gap.lines), (Seq::new(1), 0));
    assert_eq!(lines(&next(&mut replica_follower).await.unwrap()).len(), 2);
}

#[tokio::test]
async fn replica_starts_after_the_flush_checkpoint() {
    let mut data_dir = DataDir::new(SyncPolicy::Os);
    data_dir.wal.segment_bytes = 500;
    let (bench, mut replica_node) = (data_dir.open(no_limits(), 4_000).await, ReplicaNode::new(SyncPolicy::Os, 8_000));
    for i in 0..30 {
        push(&bench, "t", i);
    }
    bench.ingester.log.set_flushed(Seq::new(20));
    let replica = replica_node.begin(&bench.ingester).await;
    assert_eq!(replica.head(), Seq::new(20));
    copy_records(&bench.ingester, &replica).await;
    let node = replica_node.node(&bench.ingester);
    assert_eq!(read(&*node, "t", Seq::new(20)).await, read(&*bench.ingester, "t", Seq::new(20)).await);
    replica.mark_flushed(Seq::new(25));
    wait_until(|| replica_node.replicas().state()[0].flushed_through == Seq::new(25)).await;
    // The flush checkpoint is beyond the end of the replica.
    replica.mark_flushed(Seq::new(33));
    drop((replica, node));
    for i in 30..60 {
        push(&bench, "t", i);
    }
    bench.ingester.log.set_flushed(Seq::new(50));
    for known in [60, 0] {
        let replica = replica_node.begin(&bench.ingester).await;
        assert!(replica.head() >= Seq::new(50), "what is in blocks need not be copied");
        copy_records(&bench.ingester, &replica).await;
        let node = replica_node.node(&bench.ingester);
        assert_eq!(state(&*node).await.flushed_through, Seq::new(50));
        assert_eq!(read(&*node, "t", Seq::new(50)).await, read(&*bench.ingester, "t", Seq::new(50)).await);
        // Trimmed lines are reported with their known number, which is 0 after a restart.
        let (lines, lost) = read(&*node, "t", Seq::new(20)).await;
        assert_eq!((lines.len(), lost), (20, Some(known)));
        drop((replica, node));
        replica_node.reopen(false).await;
    }
}

#[tokio::test]
async fn unneeded_replicas_are_removed() {
    let data_dir = DataDir::new(SyncPolicy::Os);
    let (bench, replica_node) = (data_dir.open(no_limits(), 4_000).await, ReplicaNode::new(SyncPolicy::Os, 8_000));
    push(&bench, "t", 0);
    let replica = replica_node.begin(&bench.ingester).await;
    copy_records(&bench.ingester, &replica).await;
    let later = || replica_node.clock.advance(Duration::from_secs(7_200));
    later();
    replica_node.replicas().tidy();
    drop(replica);
    later();
    replica_node.replicas().tidy();
    assert_eq!(replica_node.replicas().logs().len(), 1, "it has lines that are in no block");
    let replica = replica_node.begin(&bench.ingester).await;
    replica.mark_flushed(Seq::new(1));
    wait_until(|| replica_node.replicas().state()[0].flushed_through == Seq::new(1)).await;
    replica_node.replicas().tidy();
    later();
    replica_node.replicas().tidy();
    assert_eq!(replica_node.replicas().logs().len(), 1, "somebody writes to it");
    drop(replica);
    replica_node.replicas().tidy();
    assert_eq!(replica_node.replicas().logs().len(), 1, "it was written to just now");
    later();
    replica_node.replicas().tidy();
    assert!(replica_node.replicas().logs().is_empty());
    assert_eq!(std::fs::read_dir(replica_node.dir.path()).unwrap().count(), 0);
    push(&bench, "t", 1);
    let replica = replica_node.begin(&bench.ingester).await;
    copy_records(&bench.ingester, &replica).await;
    let all = read(&*replica_node.node(&bench.ingester), "t", Seq::BEGINNING).await;
    assert_eq!(all.0.len(), 4, "it can come again");
}

#[tokio::test]
async fn replicas_are_bounded_in_size_and_number() {
    let data_dir = DataDir::new(SyncPolicy::Os);
    let (bench, mut replica_node) =
        (data_dir.open(no_limits(), 64 << 20).await, ReplicaNode::new(SyncPolicy::Os, 40_000));
    replica_node.config.max_bytes = 4_000;
    replica_node.replicas().end_abruptly();
    replica_node.open();
    for i in 0..40 {
        push(&bench, "t", i);
    }
    let replica = replica_node.begin(&bench.ingester).await;
    let mut records = bench.ingester.records(Seq::BEGINNING);
    let refused = loop {
        let chunk = records.next().await.unwrap().unwrap();
        if let Err(error) = replica.append(chunk).await {
            break error.to_string();
        }
    };
    assert!(refused.contains("ingester.copies_max_mb"), "{refused}");
    // Flushed records free space. This call returns after the trimming, whereas that of the writer
    // trims in the background, after the new checkpoint has become visible.
    let head = replica.head();
    replica_node.replicas().mark_flushed(bench.ingester.log.id(), head);
    let chunk = bench.ingester.records(head).next().await.unwrap().unwrap();
    assert!(replica.append(chunk).await.unwrap() > head);
    for other in 1..MAX_REPLICAS {
        let log = LogId::from_u128(other as u128);
        replica_node
            .replicas()
            .replicate(ReplicationStart { log, owner: String::new(), flushed_through: Seq::new(9) })
            .await
            .unwrap();
    }
    let log = LogId::from_u128(1 << 70);
    assert!(
        replica_node
            .replicas()
            .replicate(ReplicationStart { log, owner: String::new(), flushed_through: Seq::new(9) })
            .await
            .is_err()
    );
    assert!(replica_node.replicas().replica_of(bench.ingester.log.id()).log.max_memory() <= 40_000 / MAX_REPLICAS);
}

#[tokio::test]
async fn replica_acknowledges_only_synced_records() {
    let data_dir = DataDir::new(SyncPolicy::Os);
    let (bench, replica_node) =
        (data_dir.open(no_limits(), 64 << 20).await, ReplicaNode::new(SyncPolicy::Always, 1 << 20));
    let replica = replica_node.begin(&bench.ingester).await;
    push(&bench, "t", 0);
    copy_records(&bench.ingester, &replica).await;
    push(&bench, "t", 1);
    replica_node.disk.fail_syncs.store(true, std::sync::atomic::Ordering::SeqCst);
    let chunk = bench.ingester.records(Seq::new(1)).next().await.unwrap().unwrap();
    assert!(replica.append(chunk).await.is_err());
    drop(replica);
    let replica = replica_node.begin(&bench.ingester).await;
    assert_eq!(replica.head(), Seq::new(1), "what is not synced is not acknowledged");
    replica_node.disk.fail_syncs.store(false, std::sync::atomic::Ordering::SeqCst);
    push(&bench, "t", 2);
    copy_records(&bench.ingester, &replica).await;
    assert_eq!(replica.head(), Seq::new(3));
    assert_eq!(
        read(&*replica_node.node(&bench.ingester), "t", Seq::BEGINNING).await,
        read(&*bench.ingester, "t", Seq::BEGINNING).await
    );
}

pub(super) async fn wait_until(mut done: impl FnMut() -> bool) {
    for _ in 0..10_000 {
        if done() {
            return;
        }
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    panic!("it does not come to that");
}

#[derive(Clone, Debug)]
enum Op {
    Push {
        tenant: bool,
        lines: usize,
    },
    /// Copies chunks of records to the replica.
    Copy {
        chunks: usize,
    },
    /// Restarts the record stream, up to `back` records earlier than necessary.
    Restart {
        back: u64,
    },
    /// Marks batches as flushed. With `notify`, the replica is informed.
    MarkFlushed {
        batches: u64,
        notify: bool,
    },
    /// Restarts the owner of the log, with `power_loss` after a loss of power.
    RestartOwner {
        clean: bool,
        power_loss: bool,
    },
    /// Restarts the node with the replica.
    RestartReplica {
        clean: bool,
    },
}

fn op() -> impl Strategy<Value = Op> {
    prop_oneof![
        12 => (any::<bool>(), 1..6_usize).prop_map(|(tenant, lines)| Op::Push { tenant, lines }),
        6 => (1..5_usize).prop_map(|chunks| Op::Copy { chunks }),
        2 => (0..20_u64).prop_map(|back| Op::Restart { back }),
        1 => (0..10_u64, any::<bool>()).prop_map(|(batches, notify)| Op::MarkFlushed { batches, notify }),
        1 => (any::<bool>(), any::<bool>()).prop_map(|(clean, power_loss)| Op::RestartOwner { clean, power_loss }),
        1 => any::<bool>().prop_map(|clean| Op::RestartReplica { clean }),
    ]
}

async fn run(ops: Vec<Op>) {
    let mut data_dir = DataDir::new(SyncPolicy::Os);
    data_dir.wal.segment_bytes = 1 << 10;
    let (mut bench, mut replica_node) =
        (data_dir.open(no_limits(), 3_000).await, ReplicaNode::new(SyncPolicy::Os, 10_000));
    let mut replica = replica_node.begin(&bench.ingester).await;
    let mut records = bench.ingester.records(replica.head());
    let mut through = replica.head();
    let mut pushed = 0;
    for op in ops.into_iter().chain([Op::Restart { back: 0 }, Op::Copy { chunks: usize::MAX }]) {
        let mut restart = None;
        match op {
            Op::Push { tenant: other, lines } => {
                let texts: Vec<String> = (0..lines).map(|i| format!("line {pushed} {i}")).collect();
                let entries: Vec<TestEntry<'_>> = texts.iter().map(|t| (NOW + pushed, t.as_str(), &[][..])).collect();
                let stream = STREAMS[usize::try_from(pushed).unwrap() % 3];
                bench.push_to(&tenant(if other { "else" } else { "t" }), push_of(&[(stream, &entries)])).unwrap();
                bench.advance(3);
                pushed += 1;
            }
            Op::Copy { chunks } => {
                for _ in 0..chunks {
                    if through >= bench.ingester.log.head() {
                        break;
                    }
                    match records.next().await.unwrap() {
                        Ok(chunk) => {
                            through = chunk.last().unwrap().last();
                            assert!(replica.append(chunk).await.unwrap() >= through);
                        }
                        Err(LogError::Trimmed { .. }) => {
                            restart = Some(0);
                            break;
                        }
                        Err(error) => panic!("{error}"),
                    }
                }
                if chunks == usize::MAX && restart.is_some() {
                    replica = replica_node.begin(&bench.ingester).await;
                    copy_records(&bench.ingester, &replica).await;
                }
            }
            Op::Restart { back } => restart = Some(back),
            Op::MarkFlushed { batches, notify } => {
                let flushed = bench.ingester.log.flushed_through() + batches;
                bench.ingester.log.set_flushed(flushed);
                if notify {
                    replica.mark_flushed(bench.ingester.log.flushed_through());
                }
            }
            Op::RestartOwner { clean, power_loss } => {
                let now = bench.clock.now().nanos();
                if clean {
                    bench.ingester.close();
                    bench.ingester.close_log().unwrap();
                }
                drop(records);
                let log = Arc::downgrade(&bench.ingester.log);
                drop(bench);
                while log.strong_count() > 0 {
                    tokio::time::sleep(Duration::from_millis(1)).await;
                }
                if power_loss {
                    data_dir.disk.boot_count.fetch_add(1, std::sync::atomic::Ordering::SeqCst);
                }
                bench = Bench::reopen(no_limits(), 3_000, &data_dir.wal, &data_dir.disk, now).await;
                records = bench.ingester.records(Seq::BEGINNING);
                restart = Some(0);
            }
            Op::RestartReplica { clean } => {
                drop(replica);
                replica_node.reopen(clean).await;
                replica = replica_node.begin(&bench.ingester).await;
                restart = Some(0);
            }
        }
        if let Some(back) = restart {
            replica = replica_node.begin(&bench.ingester).await;
            through = Seq::new(replica.head().get().saturating_sub(back).max(bench.ingester.log.before_disk().get()));
            through = through.min(replica.head());
            records = bench.ingester.records(through);
        }
    }
    let (original, node) = (&*bench.ingester as &dyn LogReader, replica_node.node(&bench.ingester));
    assert_eq!(state(&*node).await.head, bench.ingester.log.head());
    // After the flush checkpoint, both have the same lines. Records skipped at the start of the
    // replica count as flushed.
    let after = bench
        .ingester
        .log
        .flushed_through()
        .max(replica_node.replicas().replica_of(original.log_id()).log.flushed_through());
    for of in ["t", "else"] {
        assert_eq!(read(&*node, of, after).await.0, read(original, of, after).await.0, "{of} after {after}");
        let lines = |lines: Vec<Line>| lines.into_iter().filter(|line| line.0 > after.get()).collect::<Vec<_>>();
        assert_eq!(lines(select(&*node, of).await), lines(select(original, of).await), "{of} after {after}");
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(40))]
    #[test]
    fn replica_equals_log_after_any_operations(ops in proptest::collection::vec(op(), 1..80)) {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(run(ops));
    }
}
