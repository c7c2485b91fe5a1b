//! Tails while logs appear, disappear and are unavailable for a while.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use parking_lot::Mutex;
use proptest::prelude::*;
use tailwater_model::{Clock, LogId, ManualClock, Seq, Timestamp};
use tailwater_wire::frame::Notice;
use tailwater_wire::log::{BlockStore, LogReader};
use tokio::time::{Instant, sleep};

use crate::tail::tests::session::{SECOND, drain, everything, lines_of, numbers, request};
use crate::testing::{TestLog, TestLogSet};
use crate::{Config, EndReason, Error, LogSet, OnSlow, Querier, Session, SessionEvent, TailRequest};

struct LogChangeFixture {
    querier: Arc<Querier>,
    log_set: Arc<TestLogSet>,
    logs: Vec<Arc<TestLog>>,
    clock: Arc<ManualClock>,
}

fn querier(log_set: Arc<dyn LogSet>, config: Config, clock: &Arc<ManualClock>) -> Arc<Querier> {
    let limits = Arc::new(Arc::new(tailwater_model::Limits::default()));
    Querier::new(config, log_set, limits, Arc::clone(clock) as Arc<_>)
}

/// Returns three logs, of which the first `listed` are in the log set.
fn world(listed: usize, config: Config) -> LogChangeFixture {
    let logs: Vec<_> = (1..=3).map(TestLog::new).collect();
    let clock = Arc::new(ManualClock::new(Timestamp(1000 * SECOND)));
    let log_set = TestLogSet::new(None);
    log_set.set(&logs.iter().take(listed).collect::<Vec<_>>());
    LogChangeFixture { querier: querier(Arc::clone(&log_set) as Arc<_>, config, &clock), log_set, logs, clock }
}

impl LogChangeFixture {
    fn push(&self, log: usize, line: &str) {
        self.clock.advance(Duration::from_nanos(1));
        let now = self.clock.now().nanos();
        self.logs[log].push(now, &[(now, line)]);
    }

    async fn tail(&self) -> Session {
        self.querier.tail(TailRequest { notices: true, ..request(Duration::ZERO) }).await.unwrap()
    }

    fn metric(&self, name: &str) -> i64 {
        let mut registry = prometheus_client::registry::Registry::default();
        self.querier.register_metrics(&mut registry);
        let mut text = String::new();
        prometheus_client::encoding::text::encode(&mut text, &registry).unwrap();
        let line = text.lines().find_map(|line| line.strip_prefix(&format!("tailwater_querier_{name} ")));
        line.unwrap_or_else(|| panic!("no {name} in {text}")).parse().unwrap()
    }
}

/// Returns lines and notices in order, until none arrives for a while.
async fn events_of(session: &mut Session) -> Vec<String> {
    let mut all = Vec::new();
    while let Ok(SessionEvent::Frame(frame)) = tokio::time::timeout(Duration::from_secs(5), session.next()).await {
        all.extend(events_of_frame(&frame));
    }
    all
}

/// Returns the notices and lines of a frame.
fn events_of_frame(frame: &[u8]) -> Vec<String> {
    let (lines, dropped) = lines_of(frame);
    assert_eq!(dropped, 0);
    let frame: serde_json::Value = serde_json::from_slice(frame).unwrap();
    let notices = frame["notices"].as_array().into_iter().flatten().map(|notice| {
        let what = notice["what"].as_str().unwrap().trim_start_matches('0');
        format!("{} {what}", notice["type"].as_str().unwrap())
    });
    notices.chain(lines).collect()
}

/// Returns the notices and lines of the first frame, and the time until it arrived.
async fn first_events(session: &mut Session) -> (Vec<String>, Duration) {
    let start = Instant::now();
    let SessionEvent::Frame(frame) = session.next().await else { panic!("the tail has ended") };
    (events_of_frame(&frame), start.elapsed())
}

#[tokio::test(start_paused = true)]
async fn unresponsive_log_joins_feed_later() {
    for reason in ["silent", "gone"] {
        let w = world(2, Config::default());
        w.push(1, "before");
        sleep(Duration::from_secs(10)).await;
        w.logs[1].set_unavailable(Some(reason));
        let start = Instant::now();
        let mut session = w.tail().await;
        assert!(start.elapsed() <= Duration::from_millis(300));
        w.push(0, "a");
        w.push(1, "b");
        assert_eq!(events_of(&mut session).await, ["away 2", "away history", "back history", "a"]);
        assert_eq!((w.metric("feed_sources"), w.metric("feed_logs_away")), (1, 1));
        // Sessions that join later are informed as well.
        let mut second = w.tail().await;
        assert_eq!(events_of(&mut second).await, ["away 2", "away history", "back history", "a"]);
        let mut without_notices = w.querier.tail(request(Duration::ZERO)).await.unwrap();
        w.logs[1].set_unavailable(None);
        w.push(1, "c");
        for session in [&mut session, &mut second] {
            assert_eq!(events_of(session).await, ["back 2", "b", "c"], "from its position when the feed opened");
        }
        assert_eq!(events_of(&mut without_notices).await, ["a", "c"], "its feed opened later");
        assert_eq!((w.metric("feed_sources"), w.metric("feed_logs_away")), (4, 0));
        let mut third = w.tail().await;
        assert_eq!(events_of(&mut third).await, ["before", "a", "b", "c"]);
        drop((session, second, without_notices, third));
        tokio::task::yield_now().await;
        assert_eq!(w.metric("feed_sources"), 0);
    }
}

#[tokio::test(start_paused = true)]
async fn broken_follow_stream_is_announced_and_resumed() {
    let w = world(2, Config::default());
    let mut session = w.tail().await;
    w.push(0, "a");
    w.push(1, "b");
    assert_eq!(events_of(&mut session).await, ["a", "b"]);
    w.logs[0].set_unavailable(Some("cut"));
    let frame = tokio::time::timeout(Duration::from_millis(10), session.next()).await;
    let Ok(SessionEvent::Frame(frame)) = frame else { panic!("{frame:?}") };
    assert!(String::from_utf8_lossy(&frame).contains(r#""type":"away""#));
    w.push(0, "c");
    w.push(1, "d");
    assert_eq!(events_of(&mut session).await, ["d"]);
    w.logs[0].set_unavailable(None);
    assert_eq!(events_of(&mut session).await, ["back 1", "c"]);
    assert_eq!(w.metric("tail_lines_late_total"), 1);
    // The same without other logs and new lines.
    w.logs[1].set_unavailable(Some("cut"));
    w.logs[1].set_unavailable(None);
    w.logs[0].set_unavailable(Some("cut"));
    assert_eq!(events_of(&mut session).await.last().unwrap(), "away 1");
    w.logs[0].set_unavailable(None);
    assert_eq!(events_of(&mut session).await, ["back 1"]);
}

#[tokio::test(start_paused = true)]
async fn logs_appear_disappear_and_return() {
    let w = world(0, Config::default());
    assert!(matches!(w.querier.tail(request(Duration::ZERO)).await, Err(Error::NoIngester)));
    let opening = tokio::spawn({
        let querier = Arc::clone(&w.querier);
        async move { querier.tail(TailRequest { notices: true, ..request(Duration::ZERO) }).await }
    });
    sleep(Duration::from_millis(500)).await;
    w.log_set.set(&[&w.logs[0]]);
    let mut session = opening.await.unwrap().unwrap();
    sleep(Duration::from_secs(5)).await;
    w.push(0, "a");
    w.push(1, "new");
    w.log_set.set(&[&w.logs[0], &w.logs[1]]);
    sleep(Duration::from_secs(1)).await;
    assert_eq!(events_of(&mut session).await, ["a", "new"]);
    // A removed log is followed a little longer, then the tail continues without it.
    w.log_set.set(&[&w.logs[1]]);
    w.push(0, "last");
    assert_eq!(events_of(&mut session).await, ["last"]);
    sleep(Duration::from_secs(10)).await;
    assert_eq!(w.metric("feed_sources"), 1);
    w.push(0, "unseen");
    w.push(1, "b");
    assert_eq!(events_of(&mut session).await, ["b"]);
    // When it returns it is followed from its last position.
    w.log_set.set(&[&w.logs[1], &w.logs[0]]);
    assert_eq!(events_of(&mut session).await, ["unseen"]);
    // Without any log the tail waits.
    w.log_set.clear();
    w.logs.iter().for_each(|log| log.close());
    assert_eq!(events_of(&mut session).await, [""; 0]);
    w.querier.close();
    let end = session.next().await;
    assert!(matches!(end, SessionEvent::End(EndReason::IngestersGone)), "{end:?}");
}

#[tokio::test(start_paused = true)]
async fn log_that_is_given_up_is_announced_as_ended() {
    for has_answered in [true, false] {
        let w = world(2, Config::default());
        if !has_answered {
            w.logs[1].set_unavailable(Some("cut"));
        }
        let mut session = w.tail().await;
        w.logs[1].set_unavailable(Some("cut"));
        assert_eq!(events_of(&mut session).await[0], "away 2");

        w.log_set.set(&[&w.logs[0]]);
        let SessionEvent::Frame(frame) = session.next().await else { panic!("the tail has ended") };

        assert_eq!(events_of_frame(&frame), ["away 2", "back 2"], "{has_answered}");
        assert!(String::from_utf8_lossy(&frame).contains(Notice::ENDED_LOG), "{frame:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn closing_ends_tails_of_open_logs() {
    let w = world(2, Config::default());
    let mut session = w.tail().await;
    w.logs[1].close();
    assert_eq!(events_of(&mut session).await, ["away 2"], "the follow stream is retried");
    w.push(0, "a");
    w.querier.close();
    assert_eq!(events_of(&mut session).await, ["a"]);
    assert!(matches!(session.next().await, SessionEvent::End(EndReason::IngestersGone)));
}

#[tokio::test(start_paused = true)]
async fn catch_up_waits_for_unavailable_log_until_timeout() {
    for returns in [true, false] {
        let w = world(2, Config { feed_ring_bytes: 2000, ..Config::default() });
        let (mut slow, mut quick) = (w.tail().await, w.tail().await);
        let mut pushed = Vec::new();
        for i in 0..200 {
            w.push(i % 2, &format!("line {i}"));
            pushed.extend(next_lines(&mut quick).await);
        }
        assert_eq!(pushed, numbers(0..200));
        w.logs[1].set_unavailable(Some("cut"));
        let start = Instant::now();
        if returns {
            let log = Arc::clone(&w.logs[1]);
            tokio::spawn(async move {
                sleep(Duration::from_secs(20)).await;
                log.set_unavailable(None);
            });
        }
        let (mut lines, mut dropped) = (Vec::new(), 0);
        while let Ok(SessionEvent::Frame(frame)) = tokio::time::timeout(Duration::from_secs(90), slow.next()).await {
            let (more_lines, more_dropped) = lines_of(&frame);
            lines.extend(more_lines);
            dropped += more_dropped;
            if lines.len() as u64 + dropped == 200 {
                break;
            }
        }
        lines.sort_by_key(|line| line[5..].parse::<u64>().unwrap());
        if returns {
            assert_eq!((lines, dropped), (numbers(0..200), 0));
        } else {
            assert_eq!((lines.len(), dropped), (100, 100));
            assert!(start.elapsed() >= Duration::from_secs(60) && start.elapsed() < Duration::from_secs(80));
        }
        assert_eq!(w.metric("tail_invariant_violations_total"), 0);
        let ledger = slow.ledger();
        assert_eq!(ledger.matched, ledger.delivered + ledger.dropped);
        w.logs[1].set_unavailable(None);
        w.push(1, "later");
        let after = events_of(&mut slow).await;
        assert_eq!(after.last().unwrap(), "later", "{after:?}");
        assert_eq!(after.contains(&"away 2".to_owned()), after.contains(&"back 2".to_owned()), "{after:?}");
    }
}

async fn next_lines(session: &mut Session) -> Vec<String> {
    match tokio::time::timeout(Duration::from_millis(100), session.next()).await {
        Ok(SessionEvent::Frame(frame)) => lines_of(&frame).0,
        _ => Vec::new(),
    }
}

#[tokio::test(start_paused = true)]
async fn history_names_unreadable_logs() {
    let w = world(2, Config::default());
    w.push(0, "a");
    w.push(1, "b");
    let mut first = w.tail().await;
    assert_eq!(events_of(&mut first).await, ["a", "b"]);
    w.logs[1].set_unavailable(Some("cut"));
    assert_eq!(events_of(&mut first).await, ["away 2"]);
    let mut second = w.tail().await;
    assert_eq!(events_of(&mut second).await, ["away 2", "away history", "back history", "a"]);
    assert_eq!(w.metric("tail_histories_incomplete_total"), 1);
    w.logs[1].set_unavailable(None);
    assert_eq!(events_of(&mut second).await, ["back 2"]);
    // A warning of a log counts as missing lines, although the log is available.
    w.logs[0].warnings.lock().push("a block is damaged".to_owned());
    let mut third = w.tail().await;
    assert_eq!(events_of(&mut third).await, ["away 1", "back 1", "a", "b"]);
}

/// Blocks with the flushed lines of some logs.
struct FlushedBlocks {
    logs: Vec<Arc<TestLog>>,
    /// Start of an outage of the store.
    outage: Arc<Mutex<Option<Instant>>>,
}

impl BlockStore for FlushedBlocks {
    fn through(&self, boundaries: Arc<[(LogId, Seq)]>, own: LogId, _: std::time::Instant) -> Arc<dyn LogReader> {
        let through = |log: &Arc<TestLog>| {
            let boundary = boundaries.iter().find(|(id, _)| *id == log.log_id());
            let flushed = *log.flushed_through.lock();
            (Arc::clone(log), boundary.map_or(flushed, |(_, boundary)| flushed.min(*boundary)))
        };
        let blocks = TestLog::as_blocks(own, self.logs.iter().map(through).collect());
        blocks.set_unavailable(self.outage.lock().map(|_| "silent"));
        blocks
    }
}

fn with_blocks(w: &LogChangeFixture) -> (Arc<Querier>, Arc<FlushedBlocks>) {
    let blocks = Arc::new(FlushedBlocks { logs: w.logs.clone(), outage: Arc::clone(&w.log_set.outage) });
    *w.log_set.blocks.lock() = Some(Arc::<FlushedBlocks>::clone(&blocks));
    (querier(Arc::<TestLogSet>::clone(&w.log_set), Config::default(), &w.clock), blocks)
}

#[tokio::test(start_paused = true)]
async fn history_does_not_warn_of_an_ended_log() {
    let w = world(2, Config::default());
    let (querier, _) = with_blocks(&w);
    let w = LogChangeFixture { querier, ..w };
    let mut first = w.tail().await;
    w.push(0, "a");
    w.push(1, "b");
    assert_eq!(events_of(&mut first).await, ["a", "b"]);

    // The open feed keeps the log among its sources.
    *w.logs[1].flushed_through.lock() = Seq::new(1);
    w.logs[1].fails_requests.store(true, Ordering::Relaxed);
    assert_eq!(events_of(&mut w.tail().await).await, ["away 2", "back 2", "a", "b"], "it is still listed");

    w.log_set.set(&[&w.logs[0]]);
    assert_eq!(events_of(&mut w.tail().await).await, ["a", "b"]);
}

#[tokio::test(start_paused = true)]
async fn history_skips_blocks_during_store_outage() {
    let w = world(2, Config::default());
    let (querier, blocks) = with_blocks(&w);
    for i in 0..6 {
        w.push(i % 2, &format!("line {i}"));
    }
    // The first two of each log are in blocks.
    w.logs.iter().for_each(|log| *log.flushed_through.lock() = Seq::new(2));
    *blocks.outage.lock() = Some(Instant::now());
    let w = LogChangeFixture { querier, ..w };
    let mut session = w.tail().await;
    let (events, elapsed) = first_events(&mut session).await;
    assert_eq!(events, ["away blocks", "back blocks", "line 4", "line 5"]);
    assert!((Duration::from_secs(2)..Duration::from_secs(3)).contains(&elapsed), "{elapsed:?}");
    w.push(0, "line 6");
    assert_eq!(events_of(&mut session).await, ["line 6"]);
    assert_eq!(w.metric("tail_histories_incomplete_total"), 1);
    // Later histories wait for less time: the outage has lasted long enough.
    let (events, elapsed) = first_events(&mut w.tail().await).await;
    assert_eq!(events, ["away blocks", "back blocks", "line 4", "line 5", "line 6"]);
    assert!(elapsed < Duration::from_secs(2), "{elapsed:?}");
    *blocks.outage.lock() = None;
    assert_eq!(drain(&mut w.tail().await).await, (numbers(0..7), 0));
}

#[tokio::test(start_paused = true)]
async fn history_of_log_without_readable_blocks_has_unflushed_lines() {
    let w = world(1, Config::default());
    for i in 0..4 {
        w.push(0, &format!("line {i}"));
    }
    *w.logs[0].flushed_through.lock() = Seq::new(3);
    w.logs[0].set_without_blocks(true);
    let mut session = w.tail().await;
    assert_eq!(events_of(&mut session).await, ["away blocks", "back blocks", "line 3"]);
    assert_eq!(w.metric("tail_histories_incomplete_total"), 1);
}

#[tokio::test(start_paused = true)]
async fn history_from_blocks_and_logs_has_each_line_once() {
    for delay in [0, 2] {
        let w = world(2, Config::default());
        let (querier, _) = with_blocks(&w);
        let tail = async || querier.tail(request(Duration::from_secs(delay))).await.unwrap();
        // The third log is not in the log set: its lines are only in blocks.
        (0..10).for_each(|i| w.push(2, &format!("line {i}")));
        *w.logs[2].flushed_through.lock() = Seq::new(10);
        (10..20).for_each(|i| w.push(i % 2, &format!("line {i}")));
        *w.logs[0].flushed_through.lock() = Seq::new(3);
        w.logs[0].trim(Seq::new(2));
        let mut first = tail().await;
        (20..40).for_each(|i| w.push(i % 2, &format!("line {i}")));
        sleep(Duration::from_millis(100)).await;
        // These are flushed, but with a delay the feed has not emitted them yet.
        *w.logs[1].flushed_through.lock() = Seq::new(12);
        let mut second = tail().await;
        w.clock.advance(Duration::from_secs(10));
        for session in [&mut first, &mut second] {
            let (mut lines, dropped) = drain(session).await;
            lines.sort_by_key(|line| line[5..].parse::<u64>().unwrap());
            assert_eq!((lines, dropped), (numbers(0..40), 0));
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]
    /// Logs fail, recover, appear and disappear in any order while sessions join, read and lag.
    /// Each session receives lines pushed after it joined once, and earlier ones at most once.
    #[test]
    fn lines_are_delivered_once_while_logs_change(
        delay in prop_oneof![Just(0u64), Just(2)],
        buffer_bytes in prop_oneof![Just(600usize), Just(20_000)],
        steps in prop::collection::vec((0u8..8, 0usize..3, 1u64..20), 5..60),
    ) {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build().unwrap();
        runtime.block_on(async {
            // The sessions are read one after another, so none may wait for the memory of another.
            let w = world(2, Config { feed_ring_bytes: buffer_bytes, memory_budget_bytes: 1 << 36, ..Config::default() });
            let mut listed = [true, true, false];
            let (mut sessions, mut pushed): (Vec<(Session, usize, Vec<String>)>, usize) = (Vec::new(), 0);
            let set = |listed: [bool; 3]| {
                let logs: Vec<_> = w.logs.iter().zip(listed).filter(|(_, listed)| *listed).map(|(log, _)| log).collect();
                w.log_set.set(&logs);
            };
            for (operation, index, n) in steps {
                match operation {
                    0..=2 => {
                        for _ in 0..n {
                            w.clock.advance(Duration::from_millis(20));
                            w.push(index, &format!("{pushed}"));
                            pushed += 1;
                        }
                        sleep(Duration::from_millis(20 * n)).await;
                    }
                    3 => w.logs[index].set_unavailable(Some(["cut", "silent"][n as usize % 2])),
                    4 => w.logs[index].set_unavailable(None),
                    5 => {
                        listed[index] = !listed[index];
                        if listed.contains(&true) {
                            set(listed);
                        } else {
                            listed[index] = true;
                        }
                    }
                    6 if sessions.len() < 3 => {
                        let tail = TailRequest { limit: 100_000, ..request(Duration::from_secs(delay)) };
                        sessions.push((w.querier.tail(tail).await.unwrap(), pushed, Vec::new()));
                    }
                    _ => {
                        let at = index % sessions.len().max(1);
                        if let Some((session, _, seen)) = sessions.get_mut(at) {
                            for _ in 0..n {
                                let next = tokio::time::timeout(Duration::from_millis(1), session.next()).await;
                                let Ok(SessionEvent::Frame(frame)) = next else { break };
                                seen.extend(lines_of(&frame).0);
                            }
                        }
                    }
                }
            }
            w.logs.iter().for_each(|log| log.set_unavailable(None));
            set([true; 3]);
            sleep(Duration::from_secs(3)).await;
            w.clock.advance(Duration::from_secs(100));
            for (session, from, mut seen) in sessions {
                let mut session = session;
                while let Ok(SessionEvent::Frame(frame)) = tokio::time::timeout(Duration::from_secs(100), session.next()).await {
                    let (lines, dropped) = lines_of(&frame);
                    assert_eq!(dropped, 0);
                    seen.extend(lines);
                }
                let mut numbers: Vec<usize> = seen.iter().map(|line| line.parse().unwrap()).collect();
                numbers.sort();
                assert!(numbers.windows(2).all(|pair| pair[0] < pair[1]), "twice: {numbers:?}");
                let live: Vec<_> = numbers.into_iter().filter(|n| *n >= from).collect();
                assert_eq!(live, (from..pushed).collect::<Vec<_>>(), "from {from}");
            }
            assert_eq!(w.metric("tail_invariant_violations_total"), 0);
        });
    }
}

#[tokio::test(start_paused = true)]
async fn dropping_session_is_informed_of_unavailable_logs() {
    let w = world(2, Config { feed_ring_bytes: 2000, ..Config::default() });
    let tail = TailRequest { notices: true, on_slow: OnSlow::Drop, start: Timestamp(0), ..request(Duration::ZERO) };
    let mut slow = w.querier.tail(TailRequest { expr: everything(), ..tail }).await.unwrap();
    assert_eq!(events_of(&mut slow).await, [""; 0]);
    w.logs[1].set_unavailable(Some("cut"));
    for i in 0..50 {
        w.push(0, &format!("line {i}"));
        sleep(Duration::from_millis(1)).await;
    }
    let mut text = String::new();
    while let Ok(SessionEvent::Frame(frame)) = tokio::time::timeout(Duration::from_secs(1), slow.next()).await {
        text.push_str(&String::from_utf8_lossy(&frame));
    }
    assert_eq!(text.matches(r#""type":"away""#).count(), 1, "{text}");
}
