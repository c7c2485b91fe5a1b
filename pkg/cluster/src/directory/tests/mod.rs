//! Follows and reads of a log whose holders come and go. No network.

mod probes;
mod roster;

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt as _;
use futures_util::stream::{pending, unfold};
use proptest::prelude::*;
use tailwater_logql::LogQuery;
use tailwater_model::{LabelSet, Seq, SeqRange, SystemClock, TenantId, Timestamp};
use tailwater_visibility::View;
use tailwater_wire::log::{
    FollowEvent, FollowPace, FollowPurpose, FollowRequest, FollowStream, HEARTBEAT, LabelsRequest, LogError, LogFuture,
    LogState, MatchedBatch, MatchedLine, Partial, ReadChunk, ReadRequest, SkippedBackfill, StateRequest,
};
use tailwater_wire::peer::{ForwardedPush, PushResponse, ReplicaSink, ReplicationStart};
use tailwater_wire::testing;
use tokio::time::{Instant, sleep, timeout};

use super::*;
use crate::health::Handicap;
use crate::member::{Member, MemberState, Role};
use crate::testing::{member, members};

const LOG: LogId = LogId::from_u128(1);

/// A member's copy of the log: batches 1 to `head`, of one line each.
struct FakeHolder {
    name: String,
    head: watch::Sender<u64>,
    up: watch::Sender<bool>,
    /// Fails all calls but `state`.
    mute: watch::Sender<bool>,
    /// Calls and streams neither respond nor fail.
    hangs: watch::Sender<bool>,
    next_follow_hangs: watch::Sender<bool>,
    latency: watch::Sender<Duration>,
    flushed_through: watch::Sender<u64>,
    state_calls: watch::Sender<usize>,
}

impl FakeHolder {
    fn new(name: &str, head: u64) -> Arc<Self> {
        let [up, mute, hangs] = [true, false, false].map(watch::Sender::new);
        Arc::new(Self {
            name: name.to_owned(),
            head: watch::Sender::new(head),
            up,
            mute,
            hangs,
            next_follow_hangs: watch::Sender::new(false),
            latency: watch::Sender::new(Duration::from_millis(1)),
            flushed_through: watch::Sender::new(0),
            state_calls: watch::Sender::new(0),
        })
    }
}

/// Reads the log of a holder with the latency of a network.
struct HolderReader(Arc<FakeHolder>);

impl HolderReader {
    fn respond<T: Send + 'static>(&self, response: impl FnOnce(u64) -> T + Send + 'static) -> LogFuture<T> {
        let holder = Arc::clone(&self.0);
        if *holder.hangs.borrow() {
            return Box::pin(std::future::pending());
        }
        Box::pin(async move {
            let latency = *holder.latency.borrow();
            sleep(latency).await;
            if !*holder.up.borrow() {
                return Err(LogError::Unavailable { log: LOG, reason: format!("{} is down", holder.name) });
            }
            let head = *holder.head.borrow();
            Ok(response(head))
        })
    }
}

fn batch(seq: Seq) -> MatchedBatch {
    let labels = LabelSet::default();
    let line = MatchedLine {
        timestamp: Timestamp::MIN,
        accepted_at: Timestamp::MIN,
        seq,
        index: 0,
        offset: 0,
        len: 0,
        labels,
        stream_hash: 0,
    };
    MatchedBatch { through: seq, watermark: Timestamp::MIN, text: Bytes::new(), lines: vec![line] }
}

impl testing::FakeLog for HolderReader {
    fn log_id(&self) -> LogId {
        LOG
    }

    fn state(&self, _: StateRequest) -> LogFuture<LogState> {
        self.0.state_calls.send_modify(|calls| *calls += 1);
        let flushed_through = Seq::new(*self.0.flushed_through.borrow());
        self.respond(move |head| LogState {
            head: Seq::new(head),
            complete_through: Seq::new(head),
            aged_through: Seq::new(head),
            flushed_through,
            stored_through: flushed_through,
            is_unconfirmed: false,
            watermark: Timestamp(1),
        })
    }

    fn follow(&self, request: FollowRequest) -> FollowStream {
        let holder = Arc::clone(&self.0);
        if *holder.hangs.borrow() || holder.next_follow_hangs.send_replace(false) {
            return Box::pin(pending());
        }
        let (head, up) = (holder.head.subscribe(), holder.up.subscribe());
        Box::pin(unfold((head, up, request.after, false), move |(mut head, mut up, after, done)| {
            let name = holder.name.clone();
            async move {
                if done {
                    return None;
                }
                if !*up.borrow() {
                    let reason = format!("{name} is down").into();
                    return Some((FollowEvent::Unavailable { reason }, (head, up, after, true)));
                }
                let through = tokio::select! {
                    biased;
                    _ = up.wait_for(|up| !up) => None,
                    more = async { head.wait_for(|head| *head > after.get()).await.map(|_| ()) } => {
                        more.ok().map(|()| after + 1)
                    }
                    () = sleep(HEARTBEAT) => Some(after),
                };
                Some(match through {
                    None => {
                        let reason = format!("{name} went down").into();
                        (FollowEvent::Unavailable { reason }, (head, up, after, true))
                    }
                    Some(through) if through == after => (
                        FollowEvent::Idle { through, watermark: Timestamp::MIN, lag: Duration::ZERO },
                        (head, up, after, false),
                    ),
                    Some(through) => (FollowEvent::Lines(Arc::new(batch(through))), (head, up, through, false)),
                })
            }
        }))
    }

    fn read(&self, request: ReadRequest) -> LogFuture<ReadChunk> {
        self.respond(move |head| ReadChunk {
            through: Seq::new(request.range.through.get().min(head)),
            gap: None,
            batch: batch(Seq::new(head)),
            backfill: SkippedBackfill::default(),
        })
    }

    /// Returns the name of the member.
    fn labels(&self, _: LabelsRequest) -> LogFuture<Partial<Vec<String>>> {
        let name = self.0.name.clone();
        if *self.0.mute.borrow() {
            let reason = format!("{name} is mute");
            return Box::pin(async move { Err(LogError::Unavailable { log: LOG, reason }) });
        }
        self.respond(|_| Partial::complete(vec![name]))
    }
}

/// Members that all hold the log. The first one owns it.
struct FakeCluster {
    holders: BTreeMap<String, Arc<FakeHolder>>,
    published: watch::Sender<Arc<Members>>,
    members: Vec<Member>,
}

struct FakeTransport(BTreeMap<String, Arc<FakeHolder>>);

impl LogTransport for FakeTransport {
    fn reader(&self, _: LogId, member: &Member, _: bool) -> Arc<dyn LogReader> {
        Arc::new(HolderReader(Arc::clone(&self.0[&member.name])))
    }

    fn logs(&self, member: &Member) -> LogFuture<Vec<LogId>> {
        HolderReader(Arc::clone(&self.0[&member.name])).respond(|head| Vec::from_iter((head > 0).then_some(LOG)))
    }
}

/// This node, with its copy of the log if it has one.
struct LocalNode(Option<Arc<FakeHolder>>);

impl PeerService for LocalNode {
    fn log(&self, _: LogId) -> Option<Arc<dyn LogReader>> {
        let holder = self.0.clone()?;
        Some(Arc::new(HolderReader(holder)))
    }

    fn logs(&self) -> Vec<LogId> {
        self.0.iter().map(|_| LOG).collect()
    }

    fn push(&self, _: ForwardedPush) -> LogFuture<PushResponse> {
        Box::pin(std::future::pending())
    }

    fn replicate(&self, _: ReplicationStart) -> LogFuture<Arc<dyn ReplicaSink>> {
        Box::pin(std::future::pending())
    }
}

fn config(require_complete: bool) -> DirectoryConfig {
    DirectoryConfig { me: "me".to_owned(), require_complete, clock: Arc::new(SystemClock) }
}

fn directory_of(
    members: watch::Receiver<Arc<Members>>,
    require_complete: bool,
    local: Option<Arc<FakeHolder>>,
    holders: BTreeMap<String, Arc<FakeHolder>>,
) -> Arc<Directory> {
    let (local, transport) = (Arc::new(LocalNode(local)), Arc::new(FakeTransport(holders)));
    Directory::new(members, config(require_complete), local, transport, None, DirectoryMetrics::default())
}

impl FakeCluster {
    fn new(names: &[&str]) -> (Self, Arc<Directory>) {
        Self::with_completeness(names, false)
    }

    fn with_completeness(names: &[&str], require_complete: bool) -> (Self, Arc<Directory>) {
        let holders: BTreeMap<_, _> = names.iter().map(|name| ((*name).to_owned(), FakeHolder::new(name, 0))).collect();
        // Queriers own no log, so only the first member is an owner.
        let role = |index| if index == 0 { Role::All } else { Role::Querier };
        let all: Vec<_> = names.iter().enumerate().map(|(index, name)| member(name, role(index), None, &[1])).collect();
        let (published, receiver) = watch::channel(members(&all));
        let directory = directory_of(receiver, require_complete, None, holders.clone());
        (Self { holders, published, members: all }, directory)
    }

    fn push(&self, names: &[&str], head: Seq) {
        for name in names {
            self.holders[*name].head.send_replace(head.get());
        }
    }

    fn up(&self, name: &str, up: bool) {
        self.holders[name].up.send_replace(up);
    }

    fn change(&mut self, name: &str, change: impl FnOnce(&mut Member)) {
        change(self.members.iter_mut().find(|member| member.name == name).unwrap());
        self.published.send_replace(members(&self.members));
    }
}

fn reader(directory: &Directory) -> Arc<dyn LogReader> {
    let logs = directory.logs();
    let logs = logs.borrow();
    assert_eq!(logs.len(), 1);
    Arc::clone(&logs[0])
}

fn follow(reader: &Arc<dyn LogReader>, after: Seq) -> FollowStream {
    let query = Arc::new(LogQuery::parse(r#"{a="b"}"#).unwrap());
    reader.follow(FollowRequest {
        view: View::unrestricted(TenantId::parse("t").unwrap()),
        query,
        detect_level: false,
        after,
        purpose: FollowPurpose::Tail,
        pace: FollowPace::Steady,
    })
}

fn labels_request() -> LabelsRequest {
    LabelsRequest {
        view: View::unrestricted(TenantId::parse("t").unwrap()),
        scope: Default::default(),
        matchers: None,
        start: Timestamp::MIN,
        end: Timestamp::MAX,
        name: None,
    }
}

/// Reads up to the line `last`. Returns the positions of all lines, and the number of `Unavailable`
/// events.
async fn lines(follow: &mut FollowStream, last: Seq) -> (Vec<u64>, usize) {
    let (mut seqs, mut away) = (Vec::new(), 0);
    while seqs.last() != Some(&last.get()) {
        match timeout(Duration::from_secs(30), follow.next()).await.expect("an event").expect("no end") {
            FollowEvent::Lines(batch) => seqs.extend(batch.lines.iter().map(|line| line.seq.get())),
            FollowEvent::Unavailable { .. } => away += 1,
            FollowEvent::Idle { .. } => {}
            FollowEvent::Gap(gap) => panic!("{gap:?}"),
        }
    }
    (seqs, away)
}

async fn answering_member(reader: &Arc<dyn LogReader>) -> Result<String, LogError> {
    reader.labels(labels_request()).await.map(|answer| answer.value.concat())
}

#[tokio::test(start_paused = true)]
async fn follow_fails_over_to_best_replica_and_back() {
    let (cluster, directory) = FakeCluster::new(&["owner", "behind", "copy"]);
    let reader = reader(&directory);
    let mut tail = follow(&reader, Seq::BEGINNING);
    cluster.push(&["owner", "copy"], Seq::new(3));
    cluster.push(&["behind"], Seq::new(1));
    assert_eq!(lines(&mut tail, Seq::new(3)).await, (vec![1, 2, 3], 0));
    cluster.up("owner", false);
    let down = Instant::now();
    cluster.push(&["copy"], Seq::new(5));
    assert_eq!(lines(&mut tail, Seq::new(5)).await, (vec![4, 5], 0));
    assert!(down.elapsed() <= Duration::from_secs(1), "{:?}", down.elapsed());
    assert_eq!(answering_member(&reader).await.unwrap(), "copy");
    // The owner returns with more lines than the replica has.
    cluster.push(&["owner"], Seq::new(9));
    cluster.up("owner", true);
    assert_eq!(lines(&mut tail, Seq::new(9)).await, (vec![6, 7, 8, 9], 0));
    assert_eq!(answering_member(&reader).await.unwrap(), "owner");
}

#[tokio::test(start_paused = true)]
async fn slow_replica_is_read_if_no_other_has_the_lines() {
    let (cluster, directory) = FakeCluster::new(&["owner", "slow", "behind"]);
    let reader = reader(&directory);
    cluster.push(&["owner", "slow"], Seq::new(5));
    cluster.push(&["behind"], Seq::new(2));
    cluster.holders["slow"].latency.send_replace(Duration::from_secs(1));
    cluster.up("owner", false);

    let request = ReadRequest {
        view: View::unrestricted(TenantId::parse("t").unwrap()),
        query: Arc::new(LogQuery::parse(r#"{a="b"}"#).unwrap()),
        detect_level: false,
        range: SeqRange::new(Seq::new(3), Seq::new(5)),
        max_bytes: usize::MAX,
    };
    assert_eq!(reader.read(request).await.unwrap().through, Seq::new(5));

    let mut tail = follow(&reader, Seq::new(3));
    assert_eq!(lines(&mut tail, Seq::new(5)).await.0, [4, 5]);
}

#[tokio::test(start_paused = true)]
async fn replica_behind_the_position_is_not_read() {
    let (cluster, directory) = FakeCluster::new(&["owner", "copy"]);
    let reader = reader(&directory);
    let mut tail = follow(&reader, Seq::BEGINNING);
    cluster.push(&["owner"], Seq::new(5));
    cluster.push(&["copy"], Seq::new(4));
    lines(&mut tail, Seq::new(5)).await;
    cluster.up("owner", false);
    let event = async {
        loop {
            if let Some(FollowEvent::Unavailable { reason }) = tail.next().await {
                return reason;
            }
        }
    };
    assert!(event.await.contains("ends at 4"));
    let query = Arc::new(LogQuery::parse(r#"{a="b"}"#).unwrap());
    let read = |through| {
        reader.read(ReadRequest {
            view: View::unrestricted(TenantId::parse("t").unwrap()),
            query: Arc::clone(&query),
            detect_level: false,
            range: SeqRange::new(Seq::BEGINNING, through),
            max_bytes: 1,
        })
    };
    assert!(matches!(read(Seq::new(5)).await, Err(LogError::Unavailable { .. })));
    assert_eq!(read(Seq::new(4)).await.unwrap().through, Seq::new(4));
    // The replica has received the remaining lines from the owner in another way, so it can be
    // followed.
    cluster.push(&["copy"], Seq::new(6));
    assert_eq!(lines(&mut tail, Seq::new(6)).await, (vec![6], 0));
}

#[tokio::test(start_paused = true)]
async fn abandoned_log_is_followed_to_its_last_line() {
    let (mut cluster, directory) = FakeCluster::new(&["owner", "behind", "copy"]);
    let reader = reader(&directory);
    let mut tail = follow(&reader, Seq::BEGINNING);
    cluster.push(&["owner"], Seq::new(4));
    cluster.push(&["copy"], Seq::new(7));
    cluster.push(&["behind"], Seq::new(3));
    assert_eq!(lines(&mut tail, Seq::new(4)).await, (vec![1, 2, 3, 4], 0));
    // The owner lost power and its newest lines. It announces a new log first, so it only holds a
    // replica of this one.
    cluster.up("owner", false);
    cluster.holders["owner"].head.send_replace(2);
    cluster.change("owner", |member| {
        (member.state, member.generation, member.logs) = (MemberState::Joining, 9, vec![LogId::from_u128(99)]);
    });
    assert_eq!(lines(&mut tail, Seq::new(7)).await, (vec![5, 6, 7], 0));
    cluster.up("owner", true);
    sleep(Duration::from_secs(2)).await;
    assert_eq!(answering_member(&reader).await.unwrap(), "copy");
    cluster
        .change("owner", |member| (member.state, member.logs) = (MemberState::Active, vec![LogId::from_u128(99), LOG]));
    sleep(Duration::from_secs(2)).await;
    assert_eq!(answering_member(&reader).await.unwrap(), "copy", "it is not asked first any more");

    // The position of this follow is higher than all heads. It waits while a holder that may have
    // more is down.
    cluster.up("behind", false);
    let mut tail = follow(&reader, Seq::new(9));
    let event = timeout(Duration::from_secs(30), tail.next()).await.unwrap();
    assert!(matches!(event, Some(FollowEvent::Unavailable { .. })), "{event:?}");
    cluster.up("behind", true);
    let calm = async {
        loop {
            match tail.next().await {
                Some(FollowEvent::Idle { through, .. }) if through == Seq::new(9) => return,
                Some(FollowEvent::Unavailable { .. }) => {}
                event => panic!("{event:?}"),
            }
        }
    };
    timeout(Duration::from_secs(30), calm).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn follow_reports_unavailability_once_and_resumes() {
    let (mut cluster, directory) = FakeCluster::new(&["owner"]);
    let reader = reader(&directory);
    let mut tail = follow(&reader, Seq::BEGINNING);
    cluster.push(&["owner"], Seq::new(2));
    lines(&mut tail, Seq::new(2)).await;
    cluster.up("owner", false);
    cluster.push(&["owner"], Seq::new(4));
    let mut away = 0;
    let quiet = timeout(Duration::from_secs(20), async {
        while let Some(event) = tail.next().await {
            away += usize::from(matches!(event, FollowEvent::Unavailable { .. }));
        }
    });
    assert!(quiet.await.is_err(), "it does not end");
    assert_eq!(away, 1);
    assert!(matches!(answering_member(&reader).await, Err(LogError::Unavailable { .. })));
    // The owner returns at another address. Gossip reports it, so no backoff applies.
    cluster.change("owner", |member| (member.alive, member.state) = (false, MemberState::Active));
    cluster.up("owner", true);
    cluster.change("owner", |member| (member.alive, member.generation) = (true, 2));
    assert_eq!(lines(&mut tail, Seq::new(4)).await, (vec![3, 4], 0));
    assert_eq!(directory.logs().borrow().len(), 1);
    assert!(Arc::ptr_eq(&directory.logs().borrow()[0], &reader), "it stays the same object");
}

#[tokio::test(start_paused = true)]
async fn log_ends_when_all_holders_have_left() {
    let (mut cluster, directory) = FakeCluster::new(&["owner", "copy"]);
    let reader = reader(&directory);
    let mut tail = follow(&reader, Seq::BEGINNING);
    cluster.push(&["owner", "copy"], Seq::new(1));
    lines(&mut tail, Seq::new(1)).await;
    for name in ["owner", "copy"] {
        cluster.change(name, |member| member.state = MemberState::Leaving);
        assert!(directory.pick(&[], |_| Handicap::None).is_none_or(|pick| pick.member.name != name));
    }
    for name in ["owner", "copy"] {
        cluster.up(name, false);
        cluster.change(name, |member| member.alive = false);
    }
    let end = timeout(Duration::from_secs(20), async { while tail.next().await.is_some() {} });
    end.await.expect("it ends");
    assert!(directory.logs().borrow().is_empty());
}

#[tokio::test(start_paused = true)]
async fn local_logs_are_listed_and_read_in_process() {
    let (sender, receiver) = watch::channel(members(&[]));
    let me = member("me", Role::All, None, &[]);
    let directory = directory_of(receiver, false, Some(FakeHolder::new("me", 1)), BTreeMap::new());
    assert!(directory.logs().borrow().is_empty());
    sender.send_replace(members(std::slice::from_ref(&me)));
    let mut logs = directory.logs();
    timeout(Duration::from_secs(1), logs.wait_for(|logs| logs.len() == 1)).await.unwrap().unwrap();
    assert_eq!(answering_member(&reader(&directory)).await.unwrap(), "me");
    // The follow ends with the directory.
    let mut tail = follow(&reader(&directory), Seq::BEGINNING);
    lines(&mut tail, Seq::new(1)).await;
    drop(directory);
    let end = timeout(Duration::from_secs(5), async { while tail.next().await.is_some() {} });
    end.await.expect("it ends");
}

/// A replica that the owner has replaced is behind. Its response is marked as partial, or refused,
/// while the up-to-date replica is silent.
#[tokio::test(start_paused = true)]
async fn partial_responses_have_a_warning_or_fail() {
    for require_complete in [false, true] {
        let (mut cluster, directory) = FakeCluster::with_completeness(&["owner", "a", "b"], require_complete);
        let reader = reader(&directory);
        cluster.push(&["owner", "a", "b"], Seq::new(3));
        cluster.push(&["owner", "b"], Seq::new(9));
        cluster.up("owner", false);
        cluster.change("owner", |member| member.alive = false);
        let ask = async || reader.labels(labels_request()).await;
        assert_eq!(ask().await.unwrap(), Partial::complete(vec!["b".to_owned()]));
        for dead in [false, true] {
            cluster.up("b", false);
            cluster.change("b", |member| member.alive = !dead);
            match ask().await {
                Ok(Partial { value, warnings }) => {
                    assert_eq!((require_complete, value), (false, vec!["a".to_owned()]));
                    let says = |what| warnings.len() == 1 && warnings[0].contains(what);
                    assert!(says("may be partial") && says("b did not respond"), "{warnings:?}");
                }
                Err(error) => assert!(require_complete && matches!(error, LogError::Unavailable { .. }), "{error}"),
            }
            // The position of a log may be too low, so it needs no warning.
            assert_eq!(reader.state(StateRequest::default()).await.unwrap().head, Seq::new(3));
            cluster.up("b", true);
            cluster.change("b", |member| member.alive = true);
            assert_eq!(ask().await.unwrap(), Partial::complete(vec!["b".to_owned()]));
        }
        // The same applies when the most complete replica fails after it has reported its head.
        cluster.holders["b"].mute.send_replace(true);
        match ask().await {
            Ok(Partial { value, warnings }) => {
                assert_eq!((require_complete, value), (false, vec!["a".to_owned()]));
                assert!(warnings.len() == 1 && warnings[0].contains("b did not respond"), "{warnings:?}");
            }
            Err(error) => assert!(require_complete && matches!(error, LogError::Unavailable { .. }), "{error}"),
        }
        cluster.holders["b"].mute.send_replace(false);
        // A member that no longer announces the log is not waited for.
        cluster.up("b", false);
        cluster.change("b", |member| member.logs.clear());
        sleep(Duration::from_secs(1)).await;
        assert_eq!(ask().await.unwrap(), Partial::complete(vec!["a".to_owned()]));
    }
}

#[tokio::test(start_paused = true)]
async fn follow_reports_that_a_silent_replica_may_have_more() {
    let (mut cluster, directory) = FakeCluster::new(&["owner", "a", "b"]);
    let mut tail = follow(&reader(&directory), Seq::BEGINNING);
    cluster.push(&["owner", "a", "b"], Seq::new(3));
    cluster.push(&["owner", "b"], Seq::new(5));
    // The follow is behind, so the outdated replica still has lines for it.
    cluster.up("owner", false);
    cluster.up("b", false);
    cluster.change("owner", |member| member.alive = false);
    assert_eq!(lines(&mut tail, Seq::new(3)).await.0, [1, 2, 3]);
    let mut next = async || timeout(Duration::from_secs(30), tail.next()).await.expect("an event").expect("no end");
    let reason = loop {
        match next().await {
            FollowEvent::Unavailable { reason } => break reason,
            FollowEvent::Idle { through, .. } if through == Seq::new(3) => {}
            event => panic!("{event:?}"),
        }
    };
    assert_eq!(&*reason, "the replica on a may be behind b, which does not respond");
    // `Unavailable` is yielded once until something changes.
    assert!(timeout(Duration::from_secs(5), tail.next()).await.is_err());
    cluster.up("b", true);
    let (seqs, away) = lines(&mut tail, Seq::new(5)).await;
    assert_eq!((seqs, away), (vec![4, 5], 0));
    // The follow does not wait for a member that no longer announces the log.
    cluster.up("a", false);
    let mut away = 0;
    let until_away = async {
        while away == 0 {
            away += usize::from(matches!(tail.next().await, Some(FollowEvent::Unavailable { .. })));
        }
    };
    timeout(Duration::from_secs(30), until_away).await.expect("a may have more");
    cluster.change("a", |member| member.logs.clear());
    let until_back = async {
        while !matches!(tail.next().await, Some(FollowEvent::Idle { through, .. }) if through == Seq::new(5)) {}
    };
    timeout(Duration::from_secs(30), until_back).await.expect("nobody else has it");
}

#[tokio::test(start_paused = true)]
async fn returned_owner_answers_before_gossip_reports_it() {
    let (mut cluster, directory) = FakeCluster::new(&["owner", "copy"]);
    let reader = reader(&directory);
    cluster.push(&["owner", "copy"], Seq::new(3));
    cluster.change("owner", |member| member.state = MemberState::Joining);
    cluster.push(&["owner"], Seq::new(9));
    assert_eq!(answering_member(&reader).await.unwrap(), "owner");
    assert_eq!(reader.state(StateRequest::default()).await.unwrap().head, Seq::new(9));
    cluster.up("owner", false);
    assert_eq!(answering_member(&reader).await.unwrap(), "copy");
}

#[tokio::test(start_paused = true)]
async fn hanging_owner_is_replaced_by_a_replica() {
    let (mut cluster, directory) = FakeCluster::new(&["owner", "copy"]);
    cluster.push(&["owner", "copy"], Seq::new(2));
    cluster.holders["owner"].hangs.send_replace(true);
    let reader = reader(&directory);
    let mut tail = follow(&reader, Seq::BEGINNING);
    assert_eq!(lines(&mut tail, Seq::new(2)).await, (vec![1, 2], 0));
    // A call waits until gossip reports the member as dead.
    tokio::time::advance(Duration::from_secs(2)).await;
    let call = {
        let reader = Arc::clone(&reader);
        tokio::spawn(async move { answering_member(&reader).await })
    };
    sleep(Duration::from_millis(100)).await;
    cluster.change("owner", |member| member.alive = false);
    assert_eq!(timeout(Duration::from_secs(2), call).await.unwrap().unwrap().unwrap(), "copy");
}

#[tokio::test(start_paused = true)]
async fn replica_that_is_announced_while_the_owner_hangs_is_asked() {
    let (mut cluster, directory) = FakeCluster::new(&["owner", "old", "new"]);
    cluster.push(&["old"], Seq::new(2));
    cluster.push(&["owner", "new"], Seq::new(5));
    cluster.holders["owner"].hangs.send_replace(true);
    let announced = cluster.members[2].clone();
    cluster.change("new", |member| member.logs.clear());
    sleep(Duration::from_millis(100)).await;
    let reader = reader(&directory);
    let call = tokio::spawn(async move { answering_member(&reader).await });
    sleep(Duration::from_millis(100)).await;
    cluster.change("new", |member| *member = announced);
    cluster.change("owner", |member| member.alive = false);
    assert_eq!(call.await.unwrap().unwrap(), "new");
}

#[tokio::test(start_paused = true)]
async fn pushes_go_to_the_member_with_fewer_pending() {
    let mut all: Vec<_> = ["a", "b", "me"].iter().map(|name| member(name, Role::All, None, &[])).collect();
    for (name, change) in [("dead", 0), ("leaving", 1), ("querier", 2)] {
        let mut member = member(name, Role::All, None, &[]);
        match change {
            0 => member.alive = false,
            1 => member.state = MemberState::Leaving,
            _ => member.role = Role::Querier,
        }
        all.push(member);
    }
    let (_sender, receiver) = watch::channel(members(&all));
    let directory = directory_of(receiver, false, None, BTreeMap::new());
    let mut picked: Vec<PickedMember> = Vec::new();
    for round in 0..10 {
        picked.push(directory.pick(&[], |_| Handicap::None).unwrap());
        picked.push(directory.pick(&[], |_| Handicap::None).unwrap());
        let of_a = picked.iter().filter(|pick| pick.member.name == "a").count();
        assert_eq!((of_a, picked.len()), (round + 1, 2 * (round + 1)), "both alike");
    }
    picked.clear();
    let firsts: Vec<_> =
        (0..200).map(|_| directory.pick(&[], |_| Handicap::None).unwrap().member.name.clone()).collect();
    for name in ["a", "b"] {
        let count = firsts.iter().filter(|first| *first == name).count();
        assert!(count > 50, "{name} was picked {count} times of 200");
    }
    picked.extend((0..10).map(|_| directory.pick(&[], |_| Handicap::None).unwrap()));
    picked.retain(|pick| pick.member.name == "a");
    assert_eq!(directory.pick(&[], |_| Handicap::None).unwrap().member.name, "b");
    assert_eq!(directory.pick(&["b".to_owned()], |_| Handicap::None).unwrap().member.name, "a");
    assert!(directory.pick(&["b".to_owned(), "a".to_owned()], |_| Handicap::None).is_none());
}

#[derive(Clone, Debug)]
enum HolderChange {
    Push(u64),
    Copy(usize),
    Up(usize, bool),
    Gossip(usize, bool),
    Wait(u64),
}

fn any_change() -> impl Strategy<Value = HolderChange> {
    prop_oneof![
        3 => (1..5_u64).prop_map(HolderChange::Push),
        3 => (1..3_usize).prop_map(HolderChange::Copy),
        3 => (0..3_usize, any::<bool>()).prop_map(|(index, up)| HolderChange::Up(index, up)),
        2 => (0..3_usize, any::<bool>()).prop_map(|(index, alive)| HolderChange::Gossip(index, alive)),
        3 => (0..2500_u64).prop_map(HolderChange::Wait),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, ..ProptestConfig::default() })]

    /// Every line arrives once and in order, whichever members fail, whatever gossip reports, and
    /// however far replicas are behind.
    #[test]
    fn follow_yields_every_line_once_in_order(changes in proptest::collection::vec(any_change(), 1..40)) {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build().unwrap();
        runtime.block_on(async {
            const NAMES: [&str; 3] = ["owner", "b", "c"];
            let (mut cluster, directory) = FakeCluster::new(&NAMES);
            let mut tail = follow(&reader(&directory), Seq::BEGINNING);
            let (last, mut wanted) = watch::channel(None::<u64>);
            let tailing = tokio::spawn(async move {
                let mut seqs = Vec::new();
                while wanted.borrow_and_update().is_none_or(|last| seqs.last() != Some(&last)) {
                    tokio::select! {
                        event = tail.next() => if let FollowEvent::Lines(batch) = event.expect("no end") {
                            seqs.extend(batch.lines.iter().map(|line| line.seq.get()));
                        },
                        _ = wanted.changed() => {}
                    }
                }
                seqs
            });
            let head = |cluster: &FakeCluster| *cluster.holders["owner"].head.borrow();
            for change in changes {
                match change {
                    HolderChange::Push(more) if *cluster.holders["owner"].up.borrow() => cluster.push(&["owner"], Seq::new(head(&cluster) + more)),
                    HolderChange::Push(_) => {}
                    HolderChange::Copy(index) => cluster.push(&[NAMES[index]], Seq::new(head(&cluster))),
                    HolderChange::Up(index, up) => cluster.up(NAMES[index], up),
                    HolderChange::Gossip(index, alive) => cluster.change(NAMES[index], |member| member.alive = alive),
                    HolderChange::Wait(millis) => sleep(Duration::from_millis(millis)).await,
                }
            }
            cluster.up("owner", true);
            let end = head(&cluster) + 1;
            cluster.push(&["owner"], Seq::new(end));
            last.send_replace(Some(end));
            let seqs = timeout(Duration::from_secs(60), tailing).await.expect("the last line").unwrap();
            assert_eq!(seqs, (1..=end).collect::<Vec<_>>());
        });
    }
}
