//! Replication of a log to nodes that fail, hang and respond slowly. No network.

use futures_util::stream::unfold;
use parking_lot::Mutex;
use tailwater_model::{LogId, Seq, TenantId, Timestamp};
use tailwater_wire::log::{LogError, LogFuture};
use tailwater_wire::peer::{RecordStream, ReplicaState, ReplicatedRecord, ReplicationStart};
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};

use super::*;
use crate::member::{MemberState, Role};
use crate::testing::{member, members};

const LOG: LogId = LogId::from_u128(9);

/// A log of batches 1 to `head`.
struct FakeSource {
    head: watch::Sender<Seq>,
    flushed_through: watch::Sender<Seq>,
    payload: usize,
    reported: watch::Sender<(Vec<ReplicaState>, usize)>,
}

impl FakeSource {
    fn new(head: Seq, payload: usize) -> Arc<Self> {
        let (head, flushed_through) = (watch::Sender::new(head), watch::Sender::new(Seq::BEGINNING));
        Arc::new(Self { head, flushed_through, payload, reported: watch::Sender::new((Vec::new(), 99)) })
    }

    /// Waits until exactly these nodes have replicas, and each has the whole log.
    async fn wait_for_replicas(&self, names: &[&str]) {
        let (head, names) = (*self.head.borrow(), sorted(names));
        let mut reported = self.reported.subscribe();
        let all = reported.wait_for(|(replicas, _)| {
            replicas.iter().map(|replica| &replica.node).eq(&names)
                && replicas.iter().all(|replica| replica.through == head)
        });
        if timeout(Duration::from_secs(100), all).await.is_err() {
            panic!("{names:?} do not have {head}: {:?}", self.reported.borrow());
        }
    }
}

impl ReplicationSource for FakeSource {
    fn log_id(&self) -> LogId {
        LOG
    }

    fn flushed_through(&self) -> Seq {
        *self.flushed_through.borrow()
    }

    fn records(&self, after: Seq) -> RecordStream {
        let (head, payload) = (self.head.subscribe(), self.payload);
        Box::pin(unfold((head, after), move |(mut head, after)| async move {
            let last = *head.wait_for(|head| *head > after).await.ok()?;
            let last = last.min(after + 3);
            let record = |seq: Seq| ReplicatedRecord::Batch {
                seq,
                accepted_at: Timestamp::MIN,
                tenant: TenantId::parse("t").unwrap(),
                tenant_lines: seq.get(),
                min: 0,
                max: 0,
                lines: 1,
                payload: vec![0; payload].into(),
            };
            Some((Ok((after.next().get()..=last.get()).map(Seq::new).map(record).collect()), (head, last)))
        }))
    }

    fn set_replicas(&self, replicas: &[ReplicaState], quorum: usize) {
        self.reported.send_replace((replicas.to_vec(), quorum));
    }
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Health {
    Healthy,
    /// Refuses connections, and breaks the open ones.
    Dead,
    /// Reads no messages.
    Stalled,
    /// Delays each message by this time.
    Slow(Duration),
}

#[derive(Default)]
struct FakeReplica {
    first: Option<Seq>,
    head: Seq,
    flushed_through: Seq,
}

struct FakeNode {
    health: watch::Sender<Health>,
    replica: Arc<Mutex<FakeReplica>>,
}

#[derive(Default)]
struct FakeNetwork(BTreeMap<String, FakeNode>);

impl FakeNetwork {
    fn new(names: &[&str]) -> Arc<Self> {
        let node = || FakeNode { health: watch::Sender::new(Health::Healthy), replica: Arc::default() };
        Arc::new(Self(names.iter().map(|name| ((*name).to_owned(), node())).collect()))
    }

    fn set(&self, name: &str, health: Health) {
        self.0[name].health.send_replace(health);
    }
}

enum Message {
    Records(Vec<ReplicatedRecord>),
    Flushed(Seq),
}

struct FakeSink(mpsc::Sender<Message>);

impl FakeSink {
    fn send_message(&self, sent: Message) -> LogFuture<()> {
        let sender = self.0.clone();
        Box::pin(async move { sender.send(sent).await.map_err(|_| broken_error()) })
    }
}

impl RecordSink for FakeSink {
    fn send(&mut self, records: Vec<ReplicatedRecord>) -> LogFuture<()> {
        self.send_message(Message::Records(records))
    }

    fn mark_flushed(&mut self, through: Seq) -> LogFuture<()> {
        self.send_message(Message::Flushed(through))
    }
}

fn broken_error() -> LogError {
    LogError::Unavailable { log: LOG, reason: "gone".to_owned() }
}

impl ReplicaTransport for FakeNetwork {
    fn replicate(&self, member: &Member, start: ReplicationStart) -> LogFuture<ReplicaConnection> {
        let node = &self.0[&member.name];
        let (mut health, replica) = (node.health.subscribe(), Arc::clone(&node.replica));
        Box::pin(async move {
            if *health.borrow() == Health::Dead {
                return Err(broken_error());
            }
            {
                let mut replica = replica.lock();
                if replica.first.is_none() {
                    (replica.first, replica.head) = (Some(start.flushed_through.next()), start.flushed_through);
                }
            }
            let head = replica.lock().head;
            let (sender, mut sent) = mpsc::channel(4);
            let (ack, acks) = mpsc::channel(64);
            tokio::spawn(async move {
                let mut alive = health.clone();
                let serve = async {
                    while let Some(sent) = sent.recv().await {
                        health.wait_for(|health| *health != Health::Stalled).await.unwrap();
                        let now = *health.borrow();
                        if let Health::Slow(pause) = now {
                            sleep(pause).await;
                        }
                        match sent {
                            Message::Flushed(through) => replica.lock().flushed_through = Seq::new(through.get()),
                            Message::Records(records) => {
                                let through = {
                                    let mut replica = replica.lock();
                                    for record in &records {
                                        assert_eq!(record.last(), replica.head + 1, "a record does not follow");
                                        replica.head = record.last();
                                    }
                                    replica.head
                                };
                                if ack.send(Ok(through)).await.is_err() {
                                    return;
                                }
                            }
                        }
                    }
                };
                tokio::select! {
                    () = serve => {}
                    _ = alive.wait_for(|health| *health == Health::Dead) => {}
                }
            });
            let acks = unfold(acks, |mut acks| async move { Some((acks.recv().await?, acks)) });
            Ok(ReplicaConnection { head, sink: Box::new(FakeSink(sender)), acks: Box::pin(acks) })
        })
    }
}

const NAMES: [&str; 5] = ["a", "b", "c", "d", "e"];

/// Returns a member for each name, best candidate first. `zone` returns the zone of a name.
fn candidates(zone: impl Fn(&str) -> Option<String>) -> Vec<Member> {
    let mut all: Vec<_> =
        NAMES.iter().map(|name| Member { zone: zone(name), ..member(name, Role::All, None, &[]) }).collect();
    all.sort_by_key(|member| std::cmp::Reverse(placement::score(LOG, &member.name)));
    all
}

fn me() -> Member {
    member("me", Role::All, Some("mine"), &[9])
}

fn sorted(names: &[&str]) -> Vec<String> {
    let mut names: Vec<_> = names.iter().map(|name| (*name).to_owned()).collect();
    names.sort();
    names
}

#[tokio::test(start_paused = true)]
async fn failed_and_stuck_replicas_are_replaced() {
    let all = candidates(|name| Some(name.to_owned()));
    let [n0, n1, n2, n3] = [0, 1, 2, 3].map(|at: usize| all[at].name.as_str());
    let (log, network) = (FakeSource::new(Seq::new(100), 10), FakeNetwork::new(&NAMES));
    log.flushed_through.send_replace(Seq::new(40));
    let (tx, rx) = watch::channel(members(&all));
    let metrics = ReplicatorMetrics::default();
    let replicator = Replicator::start(Arc::clone(&log) as _, rx, me(), Arc::clone(&network) as _, 3, metrics.clone());
    log.wait_for_replicas(&[n0, n1]).await;
    assert_eq!(log.reported.borrow().1, 1, "the quorum of three is the owner and one more");
    // A new replica begins after the flush checkpoint, and receives later checkpoints.
    assert_eq!(network.0[n0].replica.lock().first, Some(Seq::new(41)));
    log.flushed_through.send_replace(Seq::new(60));
    sleep(Duration::from_secs(2)).await;
    assert_eq!(network.0[n0].replica.lock().flushed_through, Seq::new(60));

    network.set(n0, Health::Dead);
    log.head.send_replace(Seq::new(120));
    let died = Instant::now();
    log.wait_for_replicas(&[n1, n2]).await;
    assert!(died.elapsed() < Duration::from_millis(100), "gossip is not waited for: {:?}", died.elapsed());

    network.set(n1, Health::Stalled);
    // A replica without unacknowledged records is not stuck.
    sleep(Duration::from_secs(10)).await;
    let names = || replicator.state().replicas.into_iter().map(|replica| replica.node).collect::<Vec<_>>();
    assert_eq!(names(), sorted(&[n1, n2]));
    log.head.send_replace(Seq::new(130));
    let stalled = Instant::now();
    log.wait_for_replicas(&[n2, n3]).await;
    assert!(stalled.elapsed() <= stream::ACK_TIMEOUT + Duration::from_millis(100), "{:?}", stalled.elapsed());
    assert_eq!(metrics.stuck.get(), 1);

    // The nodes recover. They get their replicas back after `MIN_CANDIDATE_AGE`, without the
    // records that they have.
    network.set(n0, Health::Healthy);
    network.set(n1, Health::Healthy);
    sleep(MIN_CANDIDATE_AGE / 2).await;
    assert_eq!(names(), sorted(&[n2, n3]));
    sleep(MIN_CANDIDATE_AGE).await;
    log.wait_for_replicas(&[n0, n1]).await;

    // A node announces that it is leaving. Its stream stays open until another replica is up to
    // date.
    let mut changed = all.clone();
    changed[0].state = MemberState::Leaving;
    tx.send_replace(members(&changed));
    log.head.send_replace(Seq::new(140));
    log.wait_for_replicas(&[n1, n2]).await;
    // A node that is silent only in gossip keeps its replica.
    changed[1].alive = false;
    tx.send_replace(members(&changed));
    sleep(MIN_CANDIDATE_AGE).await;
    log.wait_for_replicas(&[n1, n2]).await;
    drop(replicator);
}

#[tokio::test(start_paused = true)]
async fn replica_moves_to_a_zone_that_appears_later() {
    let all = candidates(|_| Some("mine".to_owned()));
    let mut zoned = all.clone();
    zoned[4].zone = Some("other".to_owned());
    let (log, network) = (FakeSource::new(Seq::new(5), 10), FakeNetwork::new(&NAMES));
    let (tx, rx) = watch::channel(members(&all));
    let _replicator = Replicator::start(Arc::clone(&log) as _, rx, me(), network, 2, ReplicatorMetrics::default());
    log.wait_for_replicas(&[&all[0].name]).await;
    // The member has been a candidate all the time, but announces its zone only now.
    sleep(MIN_CANDIDATE_AGE).await;
    tx.send_replace(members(&zoned));
    log.wait_for_replicas(&[&all[4].name]).await;
}

#[tokio::test(start_paused = true)]
async fn replication_waits_for_a_suitable_node() {
    let all = candidates(|_| None);
    let (log, network) = (FakeSource::new(Seq::new(5), 10), FakeNetwork::new(&NAMES));
    let mut unfit = all.clone();
    unfit[0].role = Role::Querier;
    unfit[1].alive = false;
    unfit[2].state = MemberState::Joining;
    unfit[3].state = MemberState::Leaving;
    unfit.truncate(4);
    unfit.push(me());
    let (tx, rx) = watch::channel(members(&unfit));
    let metrics = ReplicatorMetrics::default();
    let _replicator = Replicator::start(Arc::clone(&log) as _, rx, me(), network, 2, metrics.clone());
    sleep(Duration::from_secs(5)).await;
    assert_eq!(*log.reported.borrow(), (Vec::new(), 1));
    assert_eq!(metrics.missing.get(), 1);
    unfit.push(all[4].clone());
    tx.send_replace(members(&unfit));
    log.wait_for_replicas(&[&all[4].name]).await;
    sleep(Duration::from_secs(1)).await;
    assert_eq!((metrics.missing.get(), metrics.copies.get()), (0, 1));
}

#[tokio::test(start_paused = true)]
async fn replica_survives_slowness_and_resumes_after_failure() {
    let all = candidates(|_| None);
    let name = all[0].name.as_str();
    // 40 MiB are many times `MAX_IN_FLIGHT_BYTES`.
    let (log, network) = (FakeSource::new(Seq::new(40), 1 << 20), FakeNetwork::new(&NAMES));
    network.set(name, Health::Slow(Duration::from_millis(900)));
    let (_tx, rx) = watch::channel(members(&all[..1]));
    let metrics = ReplicatorMetrics::default();
    let _replicator = Replicator::start(Arc::clone(&log) as _, rx, me(), Arc::clone(&network) as _, 2, metrics.clone());
    sleep(Duration::from_secs(3)).await;
    assert!(metrics.in_flight_bytes.get() <= (stream::MAX_IN_FLIGHT_BYTES + (4 << 20)) as i64);
    log.wait_for_replicas(&[name]).await;
    assert_eq!((metrics.breaks.get(), metrics.in_flight_bytes.get()), (0, 0));
    network.set(name, Health::Dead);
    log.head.send_replace(Seq::new(41));
    sleep(Duration::from_secs(30)).await;
    assert!(log.reported.borrow().0.is_empty());
    assert!(metrics.breaks.get() < 20, "it is not tried too often: {}", metrics.breaks.get());
    network.set(name, Health::Healthy);
    log.wait_for_replicas(&[name]).await;
    assert_eq!(network.0[name].replica.lock().first, Some(Seq::new(1)));
}

#[tokio::test(start_paused = true)]
async fn log_without_replicas_has_no_quorum() {
    let (log, network) = (FakeSource::new(Seq::new(5), 10), FakeNetwork::new(&NAMES));
    let (_tx, rx) = watch::channel(members(&candidates(|_| None)));
    let replicator = Replicator::start(Arc::clone(&log) as _, rx, me(), network, 1, ReplicatorMetrics::default());
    sleep(Duration::from_secs(5)).await;
    assert_eq!(*log.reported.borrow(), (Vec::new(), 0));
    assert_eq!(replicator.state(), Replication { factor: 1, quorum: 0, replicas: Vec::new() });
}

#[tokio::test(start_paused = true)]
async fn first_replica_waits_briefly_for_a_crowd_that_is_joining() {
    let joining = |n| Member { state: MemberState::Joining, ..member(&format!("n{n}"), Role::All, None, &[]) };
    let mut all: Vec<_> = (0..40).map(joining).collect();
    all.push(member("first", Role::All, None, &[]));
    all.push(Member { state: MemberState::Joining, ..me() });
    let (published, receiver) = watch::channel(members(&all));
    let log = FakeSource::new(Seq::new(1), 10);
    let network = FakeNetwork::new(&["first"]);
    let replicator = Replicator::start(Arc::clone(&log) as _, receiver, me(), network, 2, ReplicatorMetrics::default());

    sleep(2 * CROWDED_START_DELAY).await;
    all.last_mut().unwrap().state = MemberState::Active;
    published.send_replace(members(&all));
    sleep(CROWDED_START_DELAY / 2).await;
    assert!(replicator.state().replicas.is_empty());

    sleep(CROWDED_START_DELAY).await;
    assert_eq!(replicator.state().replicas[0].node, "first");
}

#[tokio::test(start_paused = true)]
async fn cancelled_stream_has_no_bytes_in_flight() {
    let all = candidates(|_| None);
    let log = FakeSource::new(Seq::new(40), 1 << 20);
    let network = FakeNetwork::new(&NAMES);
    network.set(&all[0].name, Health::Slow(Duration::from_millis(900)));
    let (_tx, rx) = watch::channel(members(&all[..1]));
    let metrics = ReplicatorMetrics::default();
    let replicator = Replicator::start(log, rx, me(), network, 2, metrics.clone());
    sleep(Duration::from_secs(3)).await;
    assert!(metrics.in_flight_bytes.get() > 0);

    drop(replicator);
    sleep(Duration::from_millis(1)).await;
    assert_eq!(metrics.in_flight_bytes.get(), 0);
}
