//! Tails that are interrupted after some frame and resumed with its token, on the same or another
//! querier. Both parts together must equal the uninterrupted tail.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use proptest::prelude::*;
use tailwater_model::{Clock, Limits, LogId, ManualClock, Seq, TenantIds, Timestamp};
use tailwater_visibility::Views;
use tailwater_wire::log::{BlockStore, LogReader, StateRequest};

use crate::tail::tests::session::{SECOND, lines_of, request};
use crate::testing::{TestLog, TestLogSet};
use crate::{Config, Error, Querier, ResumeMode, Session, SessionEvent, TailRequest};

/// Blocks with all lines of all logs.
#[derive(Clone)]
pub(super) struct AllBlocks(pub(super) Vec<Arc<TestLog>>);

impl BlockStore for AllBlocks {
    fn through(&self, _: Arc<[(LogId, Seq)]>, own: LogId, _: std::time::Instant) -> Arc<dyn LogReader> {
        Arc::clone(self.0.iter().find(|log| log.log_id() == own).expect("a log of this test")) as Arc<dyn LogReader>
    }
}

pub(super) struct ResumeFixture {
    pub(super) clock: Arc<ManualClock>,
    pub(super) logs: Vec<Arc<TestLog>>,
    pub(super) blocks: AllBlocks,
    buffer_bytes: usize,
}

impl ResumeFixture {
    pub(super) fn new(logs: u128, buffer_bytes: usize) -> Self {
        let clock = Arc::new(ManualClock::new(Timestamp(1000 * SECOND)));
        let build = || (1..=logs).map(|id| TestLog::with_clock(id, &clock)).collect();
        Self { logs: build(), blocks: AllBlocks(build()), clock: Arc::clone(&clock), buffer_bytes }
    }

    fn push(&self, log: usize, tenant: &str, skew: i64, text: &str) {
        self.clock.advance(Duration::from_millis(20));
        let now = self.clock.now().nanos();
        for log in [&self.logs[log], &self.blocks.0[log]] {
            log.push_as(tenant, now, &[(now + skew * SECOND, text)]);
        }
    }

    /// Returns a querier of these logs.
    pub(super) fn querier(&self, order: &[usize], has_blocks: bool) -> Arc<Querier> {
        self.querier_and_log_set(order, has_blocks).0
    }

    pub(super) fn querier_and_log_set(&self, order: &[usize], has_blocks: bool) -> (Arc<Querier>, Arc<TestLogSet>) {
        let blocks = has_blocks.then(|| Arc::new(self.blocks.clone()) as Arc<dyn BlockStore>);
        let log_set = TestLogSet::new(blocks);
        self.set_logs(&log_set, order);
        let config =
            Config { feed_ring_bytes: self.buffer_bytes, resume_secret: Some(b"s".to_vec()), ..Config::default() };
        let limits = Arc::new(Arc::new(Limits { max_concurrent_tail_requests: 0, ..Limits::default() }));
        let querier = Querier::new(config, Arc::clone(&log_set) as Arc<_>, limits, Arc::clone(&self.clock) as Arc<_>);
        (querier, log_set)
    }

    fn set_logs(&self, log_set: &TestLogSet, order: &[usize]) {
        log_set.set(&order.iter().map(|index| &self.logs[*index]).collect::<Vec<_>>());
    }
}

pub(super) fn tail(tenants: &str, delay: u64) -> TailRequest {
    let tenants = TenantIds::parse(tenants).unwrap();
    TailRequest {
        views: Views::unrestricted(tenants),
        owner: None,
        limit: 100_000,
        resume: ResumeMode::WithTokens,
        ..request(Duration::from_secs(delay))
    }
}

pub(super) async fn resume(querier: &Arc<Querier>, request: &TailRequest, token: &str) -> Session {
    let token = querier.verify_token(request, token).unwrap();
    assert_eq!(token.delay_for(), request.delay_for);
    querier.tail(TailRequest { resume: ResumeMode::From(token), ..request.clone() }).await.unwrap()
}

#[derive(Debug)]
pub(super) struct ParsedFrame {
    pub(super) lines: Vec<String>,
    dropped: u64,
    pub(super) token: String,
    pub(super) resumed: Option<bool>,
    pub(super) dropped_entries: Vec<serde_json::Value>,
}

fn parse(frame: &[u8]) -> ParsedFrame {
    let (lines, dropped) = lines_of(frame);
    let json: serde_json::Value = serde_json::from_slice(frame).unwrap();
    let dropped_entries = json["dropped_entries"].as_array().cloned().unwrap_or_default();
    let (token, resumed) = (json["resume"].as_str().unwrap().to_owned(), json["resumed"].as_bool());
    ParsedFrame { lines, dropped, token, resumed, dropped_entries }
}

pub(super) async fn next(session: &mut Session, timeout: Duration) -> Option<ParsedFrame> {
    match tokio::time::timeout(timeout, session.next()).await {
        Ok(SessionEvent::Frame(frame)) => Some(parse(&frame)),
        Ok(SessionEvent::End(reason)) => panic!("the tail ended: {reason:?}"),
        Err(_) => None,
    }
}

/// Returns all lines until no frame arrives for a while.
pub(super) async fn remaining_lines(session: &mut Session) -> Vec<String> {
    let mut lines = Vec::new();
    while let Some(frame) = next(session, Duration::from_secs(5)).await {
        assert_eq!(frame.dropped, 0, "{frame:?}");
        lines.extend(frame.lines);
    }
    lines
}

pub(super) fn numbers(range: std::ops::Range<u32>) -> Vec<String> {
    range.map(|i| format!("line {i:05}")).collect()
}

pub(super) fn push(w: &ResumeFixture, log: usize, range: std::ops::Range<u32>) {
    numbers(range).iter().for_each(|text| w.push(log, "t", 0, text));
}

#[tokio::test(start_paused = true)]
async fn tail_resumes_after_every_frame() {
    let w = ResumeFixture::new(1, 1 << 20);
    push(&w, 0, 0..450);
    let request = tail("t", 0);
    let mut uninterrupted = w.querier(&[0], false).tail(request.clone()).await.unwrap();
    let mut frames = Vec::new();
    for i in 0..8 {
        if i > 4 {
            push(&w, 0, 450 + (i - 5) * 20..450 + (i - 4) * 20);
        }
        frames.push(next(&mut uninterrupted, Duration::from_secs(1)).await.unwrap());
    }
    push(&w, 0, 510..520);
    let mut delivered = Vec::new();
    for frame in &frames {
        assert_eq!(frame.resumed, None);
        delivered.extend(frame.lines.iter().cloned());
        let mut session = resume(&w.querier(&[0], false), &request, &frame.token).await;
        let first = next(&mut session, Duration::from_secs(1)).await.unwrap();
        assert_eq!(first.resumed, Some(true));
        let mut lines = delivered.clone();
        lines.extend(first.lines);
        lines.extend(remaining_lines(&mut session).await);
        assert_eq!(lines, numbers(0..520));
    }
}

#[tokio::test(start_paused = true)]
async fn trimmed_lines_are_read_from_blocks_or_reported_once() {
    let w = ResumeFixture::new(1, 1 << 20);
    let request = tail("t", 0);
    let mut uninterrupted = w.querier(&[0], false).tail(request.clone()).await.unwrap();
    push(&w, 0, 0..10);
    let token = next(&mut uninterrupted, Duration::from_secs(1)).await.unwrap().token;
    push(&w, 0, 10..100);
    *w.logs[0].flushed_through.lock() = Seq::new(50);
    w.logs[0].trim(Seq::new(50));
    let mut session = resume(&w.querier(&[0], true), &request, &token).await;
    assert_eq!(remaining_lines(&mut session).await, numbers(10..100));
    let mut session = resume(&w.querier(&[0], false), &request, &token).await;
    let first = next(&mut session, Duration::from_secs(1)).await.unwrap();
    assert_eq!((first.dropped, first.resumed), (40, Some(false)));
    let labels = &first.dropped_entries[0]["labels"];
    assert_eq!(
        (&labels["after"], &labels["through"], &labels["reason"]),
        (&"10".into(), &"50".into(), &"log_trimmed".into())
    );
    let first_lines = first.lines.len() as u32;
    let mut lines = first.lines;
    let mut again = resume(&w.querier(&[0], false), &request, &first.token).await;
    lines.extend(remaining_lines(&mut session).await);
    assert_eq!(lines, numbers(50..100));
    assert_eq!(remaining_lines(&mut again).await, numbers(50 + first_lines..100), "not reported again");
    assert_eq!(session.ledger().trimmed, 40);
}

#[tokio::test(start_paused = true)]
async fn missing_log_is_read_from_blocks_or_awaited_until_timeout() {
    let w = ResumeFixture::new(2, 1 << 20);
    let request = tail("t", 0);
    let mut uninterrupted = w.querier(&[0, 1], false).tail(request.clone()).await.unwrap();
    push(&w, 1, 0..10);
    let mut token = String::new();
    while let Some(frame) = next(&mut uninterrupted, Duration::from_secs(1)).await {
        token = frame.token;
    }
    push(&w, 1, 10..20);
    push(&w, 0, 20..30);
    // Its blocks are read after the timeout. An interrupted flush may have left holes in them.
    let mut session = resume(&w.querier(&[0], true), &request, &token).await;
    assert_eq!(remaining_lines(&mut session).await, numbers(20..30));
    let mut report = next(&mut session, Duration::from_secs(600)).await.unwrap();
    assert_eq!(report.dropped_entries[0]["labels"]["after"], "10");
    report.lines.extend(remaining_lines(&mut session).await);
    assert_eq!(report.lines, numbers(10..20));
    // Without them, the lines of the other log are delivered, with tokens that keep the missing
    // log's position. After the timeout the loss is reported once.
    let mut session = resume(&w.querier(&[0], false), &request, &token).await;
    let mut waiting_token = None;
    let mut lines = Vec::new();
    while let Some(frame) = next(&mut session, Duration::from_secs(5)).await {
        lines.extend(frame.lines);
        waiting_token = Some(frame.token);
    }
    assert_eq!(lines, numbers(20..30));
    let report = next(&mut session, Duration::from_secs(600)).await.unwrap();
    assert_eq!((report.lines.len(), report.resumed), (0, Some(false)));
    let labels = &report.dropped_entries[0]["labels"];
    assert_eq!((&labels["after"], &labels["reason"]), (&"10".into(), &"log_gone".into()));
    push(&w, 0, 30..31);
    assert_eq!(remaining_lines(&mut session).await, numbers(30..31));
    // If the log returns earlier, its lines are delivered.
    let mut session = resume(&w.querier(&[0, 1], false), &request, &waiting_token.unwrap()).await;
    let mut lines = remaining_lines(&mut session).await;
    lines.sort();
    assert_eq!(lines, [numbers(10..20), numbers(30..31)].concat());
}

#[tokio::test(start_paused = true)]
async fn later_log_is_read_from_its_position_at_the_origin() {
    let w = ResumeFixture::new(2, 1 << 20);
    let request = tail("t", 0);
    push(&w, 1, 0..5);
    w.clock.advance(Duration::from_secs(1));
    let mut uninterrupted = w.querier(&[0], false).tail(request.clone()).await.unwrap();
    push(&w, 0, 5..6);
    let token = next(&mut uninterrupted, Duration::from_secs(1)).await.unwrap().token;
    push(&w, 1, 6..12);
    let mut session = resume(&w.querier(&[1, 0], false), &request, &token).await;
    push(&w, 1, 12..15);
    assert_eq!(remaining_lines(&mut session).await, numbers(6..15));
}

#[tokio::test(start_paused = true)]
async fn unreadable_source_is_retried() {
    let w = ResumeFixture::new(2, 1 << 20);
    let request = tail("t", 0);
    let mut uninterrupted = w.querier(&[0, 1], false).tail(request.clone()).await.unwrap();
    push(&w, 0, 0..5);
    let token = next(&mut uninterrupted, Duration::from_secs(1)).await.unwrap().token;
    push(&w, 1, 5..10);
    let querier = w.querier(&[0, 1], false);
    // The feed follows the log before it fails.
    let _keeps_feed_open = querier.tail(request.clone()).await.unwrap();
    w.logs[1].fails_requests.store(true, Ordering::Relaxed);
    let mut session = resume(&querier, &request, &token).await;
    assert!(next(&mut session, Duration::from_secs(10)).await.is_none());
    w.logs[1].fails_requests.store(false, Ordering::Relaxed);
    assert_eq!(remaining_lines(&mut session).await, numbers(5..10));
    w.logs[1].fails_requests.store(true, Ordering::Relaxed);
    let mut session = resume(&querier, &request, &token).await;
    let report = next(&mut session, Duration::from_secs(100)).await.unwrap();
    assert_eq!(
        (report.dropped_entries[0]["labels"]["reason"].as_str(), report.resumed),
        (Some("log_away"), Some(false))
    );
}

#[tokio::test]
async fn tokens_of_other_queries_are_refused() {
    let w = ResumeFixture::new(1, 1 << 20);
    let querier = w.querier(&[0], false);
    let request = tail("t", 0);
    let mut session = querier.tail(request.clone()).await.unwrap();
    let mut plain = querier.tail(TailRequest { resume: ResumeMode::Disabled, ..request.clone() }).await.unwrap();
    push(&w, 0, 0..1);
    let token = next(&mut session, Duration::from_secs(5)).await.unwrap().token;
    let SessionEvent::Frame(frame) = plain.next().await else { panic!() };
    assert!(!String::from_utf8_lossy(&frame).contains("resume"));
    let error =
        |request: &TailRequest, token: &str| querier.verify_token(request, token).err().map(|e: Error| e.to_string());
    assert_eq!(error(&request, &token), None);
    assert_eq!(error(&tail("u", 0), &token).as_deref(), Some("the resume token is of another query"));
    assert_eq!(error(&request, &token[1..]).as_deref(), Some("the resume token is not valid"));
}

/// Returns of each frame, until none arrives for a while, the number of lines, whether it has a
/// token, and the types of its notices.
async fn frame_summaries(session: &mut Session) -> Vec<(usize, bool, Vec<String>)> {
    let mut all = Vec::new();
    while let Ok(SessionEvent::Frame(frame)) = tokio::time::timeout(Duration::from_secs(5), session.next()).await {
        let json: serde_json::Value = serde_json::from_slice(&frame).unwrap();
        let notices = json["notices"].as_array().cloned().unwrap_or_default();
        let notices = notices.iter().map(|notice| notice["type"].as_str().unwrap().to_owned()).collect();
        all.push((lines_of(&frame).0.len(), json["resume"].is_string(), notices));
    }
    all
}

/// Like [`remaining_lines`], for frames with or without tokens.
async fn all_lines(session: &mut Session) -> Vec<String> {
    let mut lines = Vec::new();
    while let Ok(SessionEvent::Frame(frame)) = tokio::time::timeout(Duration::from_secs(5), session.next()).await {
        lines.extend(lines_of(&frame).0);
    }
    lines
}

#[tokio::test(start_paused = true)]
async fn missing_tokens_are_announced_once() {
    let w = ResumeFixture::new(400, 1 << 20);
    let all: Vec<usize> = (0..400).collect();
    let querier = w.querier(&all, false);
    push(&w, 7, 0..3);
    let request = tail("t", 0);
    let announcement = |lines| (lines, false, vec!["no_token".to_owned()]);
    let mut first = querier.tail(request.clone()).await.unwrap();
    assert_eq!(frame_summaries(&mut first).await, [announcement(3)], "with the first frame");
    push(&w, 8, 3..4);
    assert_eq!(frame_summaries(&mut first).await, [(1, false, Vec::new())], "not again");
    let mut second = querier.tail(TailRequest { limit: 0, ..request.clone() }).await.unwrap();
    assert_eq!(frame_summaries(&mut second).await, []);
    push(&w, 9, 4..6);
    assert_eq!(frame_summaries(&mut second).await, [announcement(0), (2, false, Vec::new())], "before it");
    let mut other = querier.tail(TailRequest { resume: ResumeMode::Disabled, ..request }).await.unwrap();
    assert_eq!(frame_summaries(&mut other).await, [(6, false, Vec::new())]);
    assert_eq!(querier.metrics().missing_tokens.get(), 2);
}

#[tokio::test(start_paused = true)]
async fn tokens_too_long_during_catch_up_return_after_it() {
    let w = ResumeFixture::new(240, 1 << 20);
    let all: Vec<usize> = (0..240).collect();
    let request = tail("t", 0);
    let mut uninterrupted = w.querier(&all, false).tail(request.clone()).await.unwrap();
    push(&w, 0, 0..1);
    let token = next(&mut uninterrupted, Duration::from_secs(1)).await.unwrap().token;
    (1..100).for_each(|i| push(&w, i as usize, i..i + 1));
    let querier = w.querier(&all, false);
    let mut session = resume(&querier, &request, &token).await;
    let frames = frame_summaries(&mut session).await;
    assert_eq!(frames.iter().map(|(lines, ..)| lines).sum::<usize>(), 99);
    assert!(frames.iter().all(|(_, has_token, _)| !has_token), "{frames:?}");
    let notices: Vec<_> = frames.iter().map(|(.., notices)| notices.len()).collect();
    assert_eq!((notices[0], notices.iter().sum::<usize>()), (1, 1), "{notices:?}");
    push(&w, 5, 100..101);
    let later = next(&mut session, Duration::from_secs(1)).await.unwrap();
    assert_eq!(later.lines, numbers(100..101));
    push(&w, 6, 101..102);
    let mut again = resume(&w.querier(&all, false), &request, &later.token).await;
    assert_eq!(all_lines(&mut again).await, numbers(101..102));
    // A client with an older token receives the lines since then again.
    let mut older = resume(&w.querier(&all, false), &request, &token).await;
    assert_eq!(sorted(&all_lines(&mut older).await), numbers(1..102));
}

fn sorted(lines: &[String]) -> Vec<String> {
    let mut lines = lines.to_vec();
    lines.sort();
    lines
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(4))]
    /// Pushes, pauses and reads in any order. The tail is interrupted after any frame and resumed
    /// on the same querier, on a new one, or on one with other source IDs whose feed is older or
    /// lags. Each line is delivered once.
    #[test]
    fn resumed_tails_deliver_lines_once(
        delay in prop_oneof![Just(0u64), Just(2)],
        buffer_bytes in prop_oneof![Just(600usize), Just(1 << 20)],
        tenants in prop_oneof![Just("t"), Just("t|u")],
        blocks in any::<bool>(),
        operations in prop::collection::vec((0u8..12, 1u32..60, -3i64..3), 5..80),
    ) {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build().unwrap();
        runtime.block_on(async {
            let w = ResumeFixture::new(2, buffer_bytes);
            let request = tail(tenants, delay);
            let queriers = [w.querier(&[0, 1], false), w.querier(&[1, 0], blocks)];
            // The feed of the second querier stays open, that of the first does not.
            let mut keeper = queriers[1].tail(request.clone()).await.unwrap();
            let mut session = queriers[0].tail(request.clone()).await.unwrap();
            let mut token: Option<String> = None;
            let (mut seen, mut pushed) = (Vec::new(), BTreeMap::new());
            for (operation, n, skew) in operations {
                match operation {
                    0..=4 => {
                        for _ in 0..n {
                            let tenant = if tenants == "t|u" && n.is_multiple_of(3) { "u" } else { "t" };
                            let text = format!("line {:05}", pushed.len());
                            w.push(usize::from(operation % 2), tenant, skew, &text);
                            pushed.insert(text, tenant);
                        }
                        tokio::time::sleep(Duration::from_millis(3)).await;
                    }
                    5..=7 => {
                        for _ in 0..n / 6 {
                            let Some(frame) = next(&mut session, Duration::from_millis(1)).await else { break };
                            assert_eq!((frame.dropped, frame.resumed), (0, frame.resumed.filter(|is_complete| *is_complete)));
                            seen.extend(frame.lines);
                            token = Some(frame.token);
                        }
                    }
                    8 => w.logs[n as usize % 2].pause(&request.views.tenants().as_slice()[0].clone(), skew > 0),
                    9 => {
                        let _late = tokio::time::timeout(Duration::from_millis(1), keeper.next()).await;
                    }
                    _ => if let Some(token) = &token {
                        let fresh = w.querier(&[1, 0], blocks);
                        let querier = [&queriers[0], &queriers[1], &fresh][n as usize % 3];
                        session = resume(querier, &request, token).await;
                    }
                }
            }
            for log in &w.logs {
                log.pause(&request.views.tenants().as_slice()[0].clone(), false);
            }
            tokio::time::sleep(Duration::from_secs(1)).await;
            w.clock.advance(Duration::from_secs(100));
            if seen.len().is_multiple_of(2) && let Some(token) = &token {
                session = resume(&queriers[1], &request, token).await;
            }
            seen.extend(remaining_lines(&mut session).await);
            assert_eq!(sorted(&seen), pushed.into_keys().collect::<Vec<_>>());
            let ledger = session.ledger();
            assert_eq!(ledger.matched, ledger.delivered + ledger.dropped);
        });
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(4))]
    /// Logs join while tails are open, on each querier at another time. A tail may be interrupted
    /// after any frame and resumed on any querier, also on one without some of its logs. Each line
    /// is delivered once.
    #[test]
    fn resumed_tails_deliver_lines_once_while_logs_join(
        delay in prop_oneof![Just(0u64), Just(2)],
        buffer_bytes in prop_oneof![Just(600usize), Just(1 << 20)],
        tenants in prop_oneof![Just("t"), Just("t|u")],
        before in 0u32..150,
        operations in prop::collection::vec((0u8..12, 1u32..40, -3i64..3), 5..60),
    ) {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build().unwrap();
        runtime.block_on(async {
            let w = ResumeFixture::new(3, buffer_bytes);
            let request = tail(tenants, delay);
            let mut pushed = BTreeMap::new();
            let mut push = async |log: usize, n: u32, skew: i64| {
                for _ in 0..n {
                    let tenant = if tenants == "t|u" && n.is_multiple_of(3) { "u" } else { "t" };
                    let text = format!("line {:05}", pushed.len());
                    w.push(log, tenant, skew, &text);
                    pushed.insert(text, tenant);
                    // The runtime's clock advances with the manual one.
                    tokio::time::sleep(Duration::from_millis(20)).await;
                }
            };
            push(0, before, 0).await;
            let queriers = [w.querier_and_log_set(&[0], false), w.querier_and_log_set(&[0], false)];
            let mut orders = [vec![0], vec![0]];
            let mut keeper = queriers[1].0.tail(request.clone()).await.unwrap();
            let mut uninterrupted = queriers[0].0.tail(request.clone()).await.unwrap();
            let mut interrupted = queriers[0].0.tail(request.clone()).await.unwrap();
            // Lines of the uninterrupted tail at each frame, and lines of the tail that is
            // interrupted.
            let (mut frames, mut delivered, mut seen) = (Vec::new(), Vec::new(), Vec::new());
            let mut token: Option<String> = None;
            for (operation, n, skew) in operations {
                match operation {
                    // The tail is resumed at every frame, which is quadratic in the lines.
                    0..=4 => push(usize::from(operation) % 3, n.div_ceil(3), skew).await,
                    5 | 6 => {
                        let (querier, log) = (usize::from(operation - 5), 1 + n as usize % 2);
                        if !orders[querier].contains(&log) {
                            if skew < 0 { orders[querier].push(log) } else { orders[querier].insert(0, log) }
                            w.set_logs(&queriers[querier].1, &orders[querier]);
                            tokio::time::sleep(Duration::from_millis(5)).await;
                        }
                    }
                    7 | 8 => {
                        for _ in 0..n / 6 {
                            let Some(frame) = next(&mut uninterrupted, Duration::from_millis(1)).await else { break };
                            delivered.extend(frame.lines);
                            frames.push((frame.token, delivered.len()));
                        }
                    }
                    9 => {
                        let _late = tokio::time::timeout(Duration::from_millis(1), keeper.next()).await;
                    }
                    _ => {
                        if let (Some(token), true) = (&token, skew < 1) {
                            interrupted = resume(&queriers[n as usize % 2].0, &request, token).await;
                        }
                        for _ in 0..n / 6 {
                            let Some(frame) = next(&mut interrupted, Duration::from_millis(1)).await else { break };
                            assert_eq!((frame.dropped, frame.resumed), (0, frame.resumed.filter(|is_complete| *is_complete)));
                            seen.extend(frame.lines);
                            token = Some(frame.token);
                        }
                    }
                }
            }
            queriers.iter().for_each(|(_, log_set)| w.set_logs(log_set, &[2, 0, 1]));
            tokio::time::sleep(Duration::from_secs(1)).await;
            w.clock.advance(Duration::from_secs(100));
            let all: Vec<String> = pushed.into_keys().collect();
            while let Some(frame) = next(&mut uninterrupted, Duration::from_secs(5)).await {
                delivered.extend(frame.lines);
                frames.push((frame.token, delivered.len()));
            }
            assert_eq!(sorted(&delivered), all, "uninterrupted");
            seen.extend(remaining_lines(&mut interrupted).await);
            assert_eq!(sorted(&seen), all, "interrupted");
            let fresh = w.querier(&[1, 2, 0], false);
            let _keeps_feed_open = fresh.tail(request.clone()).await.unwrap();
            for (index, (token, count)) in frames.iter().enumerate() {
                let querier = [&queriers[1].0, &fresh, &queriers[0].0][index % 3];
                let mut lines = delivered[..*count].to_vec();
                lines.extend(remaining_lines(&mut resume(querier, &request, token).await).await);
                assert_eq!(sorted(&lines), all, "interrupted at frame {index} of {}", frames.len());
            }
        });
    }
}

#[test]
fn test_logs_age_by_the_manual_clock() {
    let w = ResumeFixture::new(1, 1 << 20);
    push(&w, 0, 0..10);
    let age = Duration::from_millis(50);
    let state =
        futures_util::FutureExt::now_or_never(w.logs[0].state(StateRequest { age: Some(age) })).unwrap().unwrap();
    assert_eq!((state.head.get(), state.aged_through.get()), (10, 7));
    assert_eq!(w.clock.now(), Timestamp(1000 * SECOND + SECOND / 5));
}

#[tokio::test(start_paused = true)]
async fn progress_token_passes_lines_of_others() {
    let (w, request) = (ResumeFixture::new(1, 1 << 20), tail("t", 0));
    let mut session = w.querier(&[0], false).tail(request.clone()).await.unwrap();
    (0..10).for_each(|_| w.push(0, "other", 0, "no match"));
    assert!(remaining_lines(&mut session).await.is_empty());
    let token = session.take_progress().unwrap().token.unwrap();
    w.logs[0].trim(Seq::new(10));
    push(&w, 0, 0..3);
    let mut resumed = resume(&w.querier(&[0], false), &request, &token).await;
    assert_eq!(remaining_lines(&mut resumed).await, numbers(0..3));
}

#[tokio::test(start_paused = true)]
async fn progress_tokens_cover_exactly_the_sent_lines() {
    // The small buffer evicts the frames, so that the session catches up.
    for buffer_bytes in [1 << 20, 2000] {
        let (w, request) = (ResumeFixture::new(1, buffer_bytes), tail("t", 0));
        push(&w, 0, 0..150);
        let mut session = w.querier(&[0], false).tail(request.clone()).await.unwrap();
        push(&w, 0, 150..500);
        tokio::time::sleep(Duration::from_secs(1)).await;
        loop {
            let progress = session.take_progress().unwrap();
            if let Some(token) = progress.token {
                let mut resumed = resume(&w.querier(&[0], false), &request, &token).await;
                assert_eq!(remaining_lines(&mut resumed).await, numbers(progress.ledger.delivered as u32..500));
            }
            if next(&mut session, Duration::from_secs(5)).await.is_none() {
                break;
            }
        }
        let token = session.take_progress().unwrap().token.unwrap();
        push(&w, 0, 500..503);
        let mut resumed = resume(&w.querier(&[0], false), &request, &token).await;
        assert_eq!(remaining_lines(&mut resumed).await, numbers(500..503));
    }
}

#[tokio::test(start_paused = true)]
async fn progress_measures_lag_by_acceptance_time() {
    for buffer_bytes in [1 << 20, 2000] {
        let w = ResumeFixture::new(1, buffer_bytes);
        let mut session = w.querier(&[0], false).tail(tail("t", 0)).await.unwrap();
        let behind = |session: &mut Session| session.take_progress().unwrap().behind.as_secs();
        w.clock.advance(Duration::from_secs(3600));
        assert_eq!(behind(&mut session), 0);
        // The pushes take 6.5 seconds, and their timestamps are much older.
        numbers(0..325).iter().for_each(|text| w.push(0, "t", -500, text));
        tokio::time::sleep(Duration::from_secs(1)).await;
        assert_eq!(behind(&mut session), 6);
        let sent = next(&mut session, Duration::from_secs(5)).await.unwrap().lines.len() as u64;
        assert_eq!(behind(&mut session), (324 - sent) / 50);
        remaining_lines(&mut session).await;
        w.clock.advance(Duration::from_secs(60));
        assert_eq!(behind(&mut session), 0);
    }
}
