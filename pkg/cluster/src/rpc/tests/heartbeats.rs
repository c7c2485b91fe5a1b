//! Idle follows of a log that always takes lines of others.

use std::sync::atomic::AtomicU64;

use futures_util::future::join_all;
use futures_util::stream;
use tailwater_visibility::View;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::*;
use crate::rpc::heartbeats::{Callers, FollowId};

/// Time between two `Idle` events of the log.
const IDLE_INTERVAL: Duration = Duration::from_millis(200);

/// Time in which heartbeats take over from a new follow.
const SETTLE_TIME: Duration = Duration::from_secs(2);

/// The tenant whose follows obey [`BusyLog::behaviour`]. All others are always idle.
const SCRIPTED: &str = "scripted";

#[derive(Clone, Copy)]
enum Behaviour {
    Idle,
    /// Yields a line of this many bytes, and is idle afterwards.
    Line(usize),
    /// Stays at its position, as during a read from disk.
    Behind,
    /// Keeps up with the position, and says that it is so late.
    Late(Duration),
    Stuck,
    Ended,
}

/// A log that accepts a batch every millisecond.
struct BusyLog {
    opened_at: Instant,
    behaviour: watch::Sender<Behaviour>,
    last_backfill: AtomicU64,
}

impl BusyLog {
    fn head(&self) -> Seq {
        Seq::new(self.opened_at.elapsed().as_millis() as u64)
    }
}

#[derive(Clone)]
struct BusyNode(Arc<BusyLog>);

/// A follow of a [`BusyLog`].
struct BusyFollow {
    log: Arc<BusyLog>,
    behaviour: watch::Receiver<Behaviour>,
    is_scripted: bool,
    position: Seq,
}

impl BusyFollow {
    async fn next(mut self) -> Option<(FollowEvent, Self)> {
        let has_changed = tokio::select! {
            () = sleep(IDLE_INTERVAL) => false,
            _ = self.behaviour.changed(), if self.is_scripted => true,
        };

        let behaviour = if self.is_scripted { *self.behaviour.borrow() } else { Behaviour::Idle };
        match behaviour {
            Behaviour::Line(bytes) if has_changed => {
                self.position = self.log.head();
                return Some((FollowEvent::Lines(Arc::new(batch(self.position, &[&"x".repeat(bytes)]))), self));
            }
            Behaviour::Idle | Behaviour::Line(_) | Behaviour::Late(_) => self.position = self.log.head(),
            Behaviour::Behind => {}
            Behaviour::Stuck => std::future::pending().await,
            Behaviour::Ended => return None,
        }
        let watermark = Timestamp(self.position.get() as i64);
        let lag = if let Behaviour::Late(lag) = behaviour { lag } else { Duration::ZERO };
        Some((FollowEvent::Idle { through: self.position, watermark, lag }, self))
    }
}

impl testing::FakeLog for BusyNode {
    fn log_id(&self) -> LogId {
        LOG
    }

    fn follow(&self, request: FollowRequest) -> FollowStream {
        let follow = BusyFollow {
            log: Arc::clone(&self.0),
            behaviour: self.0.behaviour.subscribe(),
            is_scripted: request.view.tenant().as_str() == SCRIPTED,
            position: request.after,
        };
        Box::pin(stream::unfold(follow, BusyFollow::next))
    }

    fn last_backfill(&self, _: &TenantId) -> Seq {
        Seq::new(self.0.last_backfill.load(Relaxed))
    }
}

impl PeerService for BusyNode {
    fn log(&self, _: LogId) -> Option<Arc<dyn LogReader>> {
        Some(Arc::new(self.clone()))
    }

    fn logs(&self) -> Vec<LogId> {
        vec![LOG]
    }

    fn push(&self, _: ForwardedPush) -> LogFuture<PushResponse> {
        Box::pin(std::future::pending())
    }

    fn replicate(&self, _: ReplicationStart) -> LogFuture<Arc<dyn ReplicaSink>> {
        Box::pin(std::future::pending())
    }
}

/// A node with a [`BusyLog`], and a peer that calls it.
struct Pair {
    log: Arc<BusyLog>,
    peer: Arc<Peer>,
    metrics: RpcMetrics,
}

impl Pair {
    fn new() -> Self {
        let behaviour = watch::Sender::new(Behaviour::Idle);
        let log = Arc::new(BusyLog { opened_at: Instant::now(), behaviour, last_backfill: AtomicU64::new(0) });
        let (to, incoming) = mpsc::channel(4);
        tokio::spawn(serve(
            ReceiverStream::new(incoming),
            Arc::new(BusyNode(Arc::clone(&log))),
            "c".into(),
            crate::rpc::Routes::default(),
            ServeMetrics::default(),
            std::future::pending(),
        ));

        let metrics = RpcMetrics::default();
        let peer = Peers::new(Arc::new(InMemoryConnector(to)), "c".into(), metrics.clone()).peer(address());
        Self { log, peer, metrics }
    }

    fn follow(&self, tenant: &str) -> FollowStream {
        self.peer.reader(LOG, "a").follow(request(tenant))
    }

    /// Returns a scripted follow and another one, just after a heartbeat that covers both.
    async fn settled_follows(&self) -> [FollowStream; 2] {
        let mut follows = [self.follow(SCRIPTED), self.follow("other")];
        join_all(follows.iter_mut().map(|follow| positions(follow, SETTLE_TIME))).await;
        join_all(follows.iter_mut().map(|follow| follow.next())).await;
        follows
    }

    /// Returns the bytes of both directions so far.
    fn traffic(&self) -> u64 {
        self.metrics.received.get() + self.metrics.sent.get()
    }

    /// Asserts that a position is no older than a heartbeat and the event before it.
    fn assert_recent(&self, position: Seq) {
        let age = Duration::from_millis(self.log.head().get() - position.get());
        assert!(age <= HEARTBEAT_INTERVAL + 2 * IDLE_INTERVAL, "{age:?}");
    }
}

fn request(tenant: &str) -> FollowRequest {
    let view = View::unrestricted(TenantId::parse(tenant).unwrap());
    FollowRequest {
        view,
        query: query(r#"{a="1"}"#),
        detect_level: false,
        after: Seq::BEGINNING,
        purpose: FollowPurpose::Tail,
        pace: FollowPace::Steady,
    }
}

/// Returns the positions of the events during some time, all of which must be `Idle`.
async fn positions(follow: &mut FollowStream, duration: Duration) -> Vec<Seq> {
    let end = Instant::now() + duration;
    let mut positions = Vec::new();
    while let Ok(event) = timeout_at(end, follow.next()).await {
        let Some(FollowEvent::Idle { through, watermark, .. }) = event else { panic!("{event:?}") };
        assert!(watermark.0 <= through.get() as i64, "the watermark is ahead of the position");
        positions.push(through);
    }
    assert!(positions.is_sorted(), "{positions:?}");
    positions
}

/// Returns the bytes that some idle follows cost in ten seconds.
async fn idle_traffic(count: usize) -> u64 {
    let pair = Pair::new();
    let mut follows: Vec<_> = (0..count).map(|number| pair.follow(&format!("t{number}"))).collect();
    join_all(follows.iter_mut().map(|follow| positions(follow, SETTLE_TIME))).await;

    let before = pair.traffic();
    for positions in join_all(follows.iter_mut().map(|follow| positions(follow, 20 * HEARTBEAT_INTERVAL))).await {
        assert!((19..=21).contains(&positions.len()), "one event per heartbeat: {positions:?}");
        pair.assert_recent(*positions.last().unwrap());
    }
    assert_eq!(pair.metrics.calls.get(), count as u64 + 1);
    pair.traffic() - before
}

#[tokio::test(start_paused = true)]
async fn idle_follows_cost_as_much_as_one() {
    // A heartbeat with its headers. Pings take less than one each.
    const MESSAGE_BYTES: u64 = 50;

    let one = idle_traffic(1).await;
    let many = idle_traffic(200).await;
    assert!(one <= 25 * MESSAGE_BYTES, "{one}");
    assert!(many.abs_diff(one) <= MESSAGE_BYTES, "{one} and {many}");
}

#[tokio::test(start_paused = true)]
async fn line_does_not_wait_for_a_heartbeat() {
    let pair = Pair::new();
    let [mut follow, _other] = pair.settled_follows().await;

    pair.log.behaviour.send_replace(Behaviour::Line(1));
    let event = timeout(Duration::from_millis(5), follow.next()).await;
    assert!(matches!(event, Ok(Some(FollowEvent::Lines(_)))), "{event:?}");

    let after = positions(&mut follow, 4 * HEARTBEAT_INTERVAL).await;
    assert!(after.len() <= 4, "heartbeats still cover it: {after:?}");
    pair.assert_recent(*after.last().unwrap());
}

#[tokio::test(start_paused = true)]
async fn position_never_passes_a_line_in_flight() {
    for heartbeats in 1..4 {
        let pair = Pair::new();
        let [mut follow, _other] = pair.settled_follows().await;

        // The line exceeds the window of its stream, so heartbeats overtake it while it is unread.
        pair.log.behaviour.send_replace(Behaviour::Line(3 * STREAM_WINDOW_BYTES as usize));
        sleep(heartbeats * HEARTBEAT_INTERVAL + IDLE_INTERVAL).await;

        let event = follow.next().await;
        assert!(matches!(event, Some(FollowEvent::Lines(_))), "{event:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn stuck_follow_falls_silent_alone() {
    let pair = Pair::new();
    let [mut stuck, mut other] = pair.settled_follows().await;

    pair.log.behaviour.send_replace(Behaviour::Stuck);
    let stuck_at = pair.log.head();
    let last = positions(&mut stuck, HEARTBEAT_INTERVAL + IDLE_INTERVAL).await;
    assert!(last.iter().all(|position| *position <= stuck_at), "{last:?}");

    assert_eq!(positions(&mut stuck, 10 * HEARTBEAT_INTERVAL).await, []);
    pair.assert_recent(*positions(&mut other, IDLE_INTERVAL).await.last().unwrap());
}

#[tokio::test(start_paused = true)]
async fn slow_follow_does_not_hold_back_others() {
    let pair = Pair::new();
    let [mut slow, mut other] = pair.settled_follows().await;

    pair.log.behaviour.send_replace(Behaviour::Behind);
    let behind_at = pair.log.head();
    let own = positions(&mut slow, 10 * HEARTBEAT_INTERVAL).await;
    assert!(own.len() >= 10 && own.iter().all(|position| *position <= behind_at), "{own:?}");
    pair.assert_recent(*positions(&mut other, IDLE_INTERVAL).await.last().unwrap());

    pair.log.behaviour.send_replace(Behaviour::Idle);
    positions(&mut slow, SETTLE_TIME).await;
    let covered = positions(&mut slow, 10 * HEARTBEAT_INTERVAL).await;
    assert!((9..=11).contains(&covered.len()), "{covered:?}");
}

#[tokio::test(start_paused = true)]
async fn no_heartbeat_hides_a_lag_or_its_end() {
    let pair = Pair::new();
    let [mut follow, _other] = pair.settled_follows().await;

    for late in [Duration::from_secs(7), Duration::ZERO] {
        pair.log.behaviour.send_replace(Behaviour::Late(late));
        let first = timeout(Duration::from_millis(5), follow.next()).await.unwrap();
        let later: Vec<_> = follow.by_ref().take(20).collect().await;
        for event in first.into_iter().chain(later) {
            assert!(matches!(event, FollowEvent::Idle { lag, .. } if lag == late), "{event:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn position_passes_backfill_at_once() {
    let pair = Pair::new();
    let [mut follow, _other] = pair.settled_follows().await;

    let backfill = pair.log.head();
    pair.log.last_backfill.store(backfill.get(), Relaxed);
    pair.log.behaviour.send_replace(Behaviour::Idle);
    assert_eq!(positions(&mut follow, Duration::from_millis(5)).await, [backfill]);
}

#[tokio::test(start_paused = true)]
async fn last_position_precedes_the_end() {
    let pair = Pair::new();
    let [mut follow, _other] = pair.settled_follows().await;

    let last = pair.log.head();
    pair.log.behaviour.send_replace(Behaviour::Idle);
    assert_eq!(positions(&mut follow, Duration::from_millis(5)).await, []);

    pair.log.behaviour.send_replace(Behaviour::Ended);
    assert!(matches!(follow.next().await, Some(FollowEvent::Idle { through, .. }) if through == last));
    assert!(matches!(follow.next().await, Some(FollowEvent::Unavailable { reason }) if reason.ends_with(FOLLOW_ENDED)));
}

#[tokio::test(start_paused = true)]
async fn heartbeats_end_with_the_last_follow() {
    let pair = Pair::new();
    drop(pair.settled_follows().await);
    sleep(IDLE_INTERVAL).await;

    let before = pair.traffic();
    sleep(3 * HEARTBEAT_INTERVAL).await;
    assert_eq!(pair.traffic(), before);
}

#[tokio::test(start_paused = true)]
async fn caller_of_an_earlier_release_gets_all_events() {
    let pair = Pair::new();
    let _covered = pair.settled_follows().await;
    let mut client = pair.peer.node_client(None, None).await.unwrap();
    let mut events = client.follow(requests::encode_follow(LOG, &request("old"))).await.unwrap().into_inner();

    for _ in 0..20 {
        let event = timeout(HEARTBEAT, events.message()).await.unwrap().unwrap().unwrap();
        assert!(matches!(event.what, Some(proto::follow_event::What::Idle(_))));
    }
}

#[tokio::test(start_paused = true)]
async fn coverage_ends_with_either_stream() {
    let mut metadata = tonic::metadata::MetadataMap::new();
    metadata.insert(crate::rpc::heartbeats::FOLLOW_HEADER, "a.5".parse().unwrap());
    let id = FollowId::read(&metadata).unwrap();
    let reader: Arc<dyn LogReader> = Arc::new(BusyNode(Pair::new().log));
    let idle = || FollowEvent::Idle { through: Seq::new(3), watermark: Timestamp(3), lag: Duration::ZERO };
    let coverage = |events| [proto::Coverage { follow: 5, events }];

    let callers = Arc::new(Callers::default());
    let mut follow = callers.track(id, &reader, &request("t")).unwrap();
    assert!(callers.track(id, &reader, &request("t")).is_none(), "the ID is in use");
    let first = callers.heartbeats(0xa);
    assert!(follow.record(idle()).is_some() && follow.record(idle()).is_some());
    assert_eq!(first.next().await.unwrap().changes, coverage(Some(2)));
    assert!(follow.record(idle()).is_none());

    // Another stream begins anew, and the end of the replaced one does not concern it.
    let second = callers.heartbeats(0xa);
    assert!(follow.record(idle()).is_some());
    assert_eq!(second.next().await.unwrap().changes, coverage(Some(3)));
    assert_eq!(first.next().await, None);
    drop(first);
    assert!(follow.record(idle()).is_none());

    drop(second);
    assert!(follow.record(idle()).is_some());

    let third = callers.heartbeats(0xa);
    assert_eq!(third.next().await.unwrap().changes, coverage(Some(4)));
    drop(follow);
    assert_eq!(third.next().await.unwrap().changes, coverage(None));
}
