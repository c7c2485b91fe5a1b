//! Tails of a single tenant, and the helpers of all tests of tails.

use std::sync::Arc;
use std::time::Duration;

use proptest::prelude::*;
use tailwater_logql::LogQuery;
use tailwater_logql::ast::{LogExpr, MatchOp, Matcher};
use tailwater_model::{Clock, Limits, ManualClock, Seq, TenantIds, TenantLimits, Timestamp};
use tailwater_visibility::Views;
use tailwater_wire::frame::TailEncoding;
use tailwater_wire::log::{Direction, LogReader};

use crate::testing::{TENANT, TestLog};
use crate::{Config, EndReason, Error, LogsRequest, OnSlow, Querier, Session, SessionEvent, TailRequest};

pub(crate) const SECOND: i64 = 1_000_000_000;

pub(crate) struct TailFixture {
    pub(crate) querier: Arc<Querier>,
    pub(crate) logs: Vec<Arc<TestLog>>,
    pub(crate) clock: Arc<ManualClock>,
}

fn world(logs: u128, config: Config) -> TailFixture {
    let limits = Arc::new(Limits { max_concurrent_tail_requests: 3, ..Limits::default() });
    world_with(logs, config, Arc::new(limits))
}

pub(crate) fn world_with(logs: u128, config: Config, limits: Arc<dyn TenantLimits>) -> TailFixture {
    let logs: Vec<Arc<TestLog>> = (1..=logs).map(TestLog::new).collect();
    let clock = Arc::new(ManualClock::new(Timestamp(1000 * SECOND)));
    let readers: Vec<Arc<dyn LogReader>> = logs.iter().map(|n| Arc::clone(n) as Arc<dyn LogReader>).collect();
    let querier = Querier::new(config, crate::StaticLogSet::new(readers), limits, Arc::clone(&clock) as Arc<_>);
    TailFixture { querier, logs, clock }
}

/// `{a=~".+"}`
pub(crate) fn everything() -> LogExpr {
    let any = Matcher { name: "a".to_owned(), op: MatchOp::Re, value: ".+".into() };
    LogExpr { selector: vec![any], stages: Vec::new() }
}

pub(crate) fn request(delay: Duration) -> TailRequest {
    TailRequest {
        views: Views::unrestricted(TenantIds::parse(TENANT).unwrap()),
        owner: None,
        expr: everything(),
        query: Arc::new(LogQuery::compile(&everything()).unwrap()),
        limit: 100,
        start: Timestamp(0),
        delay_for: delay,
        encoding: TailEncoding::V1 { categorize: false, flags: Vec::new() },
        on_slow: OnSlow::Wait,
        resume: crate::ResumeMode::Disabled,
        notices: false,
        is_internal: false,
    }
}

/// Returns the lines of a frame, and the number of lines that it reports as dropped.
pub(crate) fn lines_of(frame: &[u8]) -> (Vec<String>, u64) {
    let frame: serde_json::Value = serde_json::from_slice(frame).unwrap();
    let streams = frame["streams"].as_array().unwrap();
    let values = streams.iter().flat_map(|s| s["values"].as_array().unwrap());
    let lines = values.map(|v| v[1].as_str().unwrap().to_owned()).collect();
    let dropped = frame["dropped_entries"].as_array().map_or(0, |d| {
        d.iter().map(|e| e["labels"]["dropped_lines"].as_str().map_or(1, |n| n.parse::<u64>().unwrap())).sum()
    });
    (lines, dropped)
}

/// Returns all lines and the number of dropped ones, until no frame arrives for a while.
pub(crate) async fn drain(session: &mut Session) -> (Vec<String>, u64) {
    let (mut all, mut total_dropped, before) = (Vec::new(), 0, session.ledger().delivered);
    while let Ok(SessionEvent::Frame(frame)) = tokio::time::timeout(Duration::from_secs(5), session.next()).await {
        let (lines, dropped) = lines_of(&frame);
        all.extend(lines);
        total_dropped += dropped;
        let ledger = session.ledger();
        assert_eq!(ledger.matched, ledger.delivered + ledger.dropped, "{ledger:?}");
    }
    let ledger = session.ledger();
    assert_eq!(ledger.delivered - before, all.len() as u64);
    (all, total_dropped)
}

pub(crate) fn numbers(range: std::ops::Range<i64>) -> Vec<String> {
    range.map(|i| format!("line {i}")).collect()
}

fn push(w: &TailFixture, range: std::ops::Range<i64>) {
    for i in range {
        let now = 1000 * SECOND + i;
        w.clock.set(Timestamp(now));
        w.logs[0].push(now, &[(now, &format!("line {i}"))]);
    }
}

#[tokio::test(start_paused = true)]
async fn history_precedes_live_lines() {
    let w = world(1, Config::default());
    push(&w, 0..150);
    let mut session = w.querier.tail(request(Duration::ZERO)).await.unwrap();
    push(&w, 150..160);
    assert_eq!(drain(&mut session).await.0, numbers(50..160));
    push(&w, 160..170);
    assert_eq!(drain(&mut session).await.0.len(), 10);
}

#[tokio::test(start_paused = true)]
async fn slow_session_receives_all_lines() {
    let w = world(1, Config { feed_ring_bytes: 2000, ..Config::default() });
    let mut slow = w.querier.tail(request(Duration::ZERO)).await.unwrap();
    let mut quick = w.querier.tail(request(Duration::ZERO)).await.unwrap();
    let mut seen = Vec::new();
    for part in 0..20 {
        push(&w, part * 100..(part + 1) * 100);
        seen.extend(drain(&mut quick).await.0);
    }
    assert_eq!(seen, numbers(0..2000));
    let (lines, total_dropped) = drain(&mut slow).await;
    assert_eq!(lines, numbers(0..2000));
    assert_eq!(total_dropped, 0);
    push(&w, 2000..2010);
    assert_eq!(drain(&mut slow).await.0, numbers(2000..2010), "it is live again");
}

#[tokio::test(start_paused = true)]
async fn trimmed_lines_are_reported_exactly() {
    let w = world(1, Config { feed_ring_bytes: 2000, ..Config::default() });
    let mut slow = w.querier.tail(request(Duration::ZERO)).await.unwrap();
    let mut quick = w.querier.tail(request(Duration::ZERO)).await.unwrap();
    for part in 0..10 {
        push(&w, part * 100..(part + 1) * 100);
        drain(&mut quick).await;
    }
    w.logs[0].trim(Seq::new(300));
    let (lines, total_dropped) = drain(&mut slow).await;
    assert_eq!((lines, total_dropped), (numbers(300..1000), 300));
    assert_eq!(slow.ledger().dropped, 300);
}

#[tokio::test(start_paused = true)]
async fn dropping_session_reports_dropped_lines() {
    let w = world(1, Config { feed_ring_bytes: 8000, ..Config::default() });
    let mut slow = w.querier.tail(TailRequest { on_slow: OnSlow::Drop, ..request(Duration::ZERO) }).await.unwrap();
    drain(&mut slow).await;
    for i in 0..200 {
        push(&w, i..i + 1);
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    let (lines, total_dropped) = drain(&mut slow).await;
    assert!(!lines.is_empty() && lines.len() < 200, "{}", lines.len());
    assert_eq!(lines, numbers(200 - lines.len() as i64..200));
    assert_eq!(total_dropped, 200 - lines.len() as u64);
}

#[tokio::test(start_paused = true)]
async fn delay_merges_logs_in_time_order() {
    let w = world(2, Config::default());
    let mut session = w.querier.tail(request(Duration::from_secs(2))).await.unwrap();
    let now = 1000 * SECOND;
    w.logs[0].push(now, &[(now - 10, "b"), (now - 5, "d")]);
    w.logs[1].push(now, &[(now - 20, "a"), (now - 7, "c")]);
    assert!(tokio::time::timeout(Duration::from_secs(1), session.next()).await.is_err(), "held back");
    w.clock.set(Timestamp(now + 2 * SECOND));
    assert_eq!(drain(&mut session).await.0, ["a", "b", "c", "d"]);
}

#[tokio::test(start_paused = true)]
async fn session_joining_delayed_feed_receives_lines_once() {
    let w = world(1, Config::default());
    let mut first = w.querier.tail(request(Duration::from_secs(2))).await.unwrap();
    push(&w, 0..10);
    assert!(tokio::time::timeout(Duration::from_millis(100), first.next()).await.is_err());
    // The second session has a smaller history limit than the feed holds lines back.
    let mut second = w.querier.tail(TailRequest { limit: 5, ..request(Duration::from_secs(2)) }).await.unwrap();
    w.clock.set(Timestamp(1003 * SECOND));
    assert_eq!(drain(&mut first).await.0, numbers(0..10));
    assert_eq!(drain(&mut second).await.0, numbers(0..10));
}

#[tokio::test(start_paused = true)]
async fn equal_tails_share_encoded_frames() {
    let w = world(1, Config::default());
    let mut a = w.querier.tail(request(Duration::ZERO)).await.unwrap();
    let mut b = w.querier.tail(request(Duration::ZERO)).await.unwrap();
    push(&w, 0..10);
    assert_eq!(drain(&mut a).await.0, drain(&mut b).await.0);
    let mut registry = prometheus_client::registry::Registry::default();
    w.querier.register_metrics(&mut registry);
    let mut text = String::new();
    prometheus_client::encoding::text::encode(&mut text, &registry).unwrap();
    assert!(text.contains("tailwater_querier_feed_active 1\n"), "{text}");
    assert!(text.contains("tailwater_querier_tail_lines_encoded_total 10\n"), "{text}");
    assert!(text.contains("tailwater_querier_tail_lines_delivered_total 20\n"), "{text}");
    drop((a, b));
    tokio::task::yield_now().await;
    let mut text = String::new();
    prometheus_client::encoding::text::encode(&mut text, &registry).unwrap();
    assert!(text.contains("tailwater_querier_feed_active 0\n"), "{text}");
}

#[tokio::test(start_paused = true)]
async fn tail_end_has_reason() {
    let w = world(1, Config { tail_max_duration: Duration::from_secs(10), ..Config::default() });
    let mut session = w.querier.tail(request(Duration::ZERO)).await.unwrap();
    let SessionEvent::End(reason) = session.next().await else { panic!("unexpected frame") };
    assert_eq!(reason, EndReason::MaxDuration);
    let mut session = w.querier.tail(request(Duration::ZERO)).await.unwrap();
    push(&w, 0..3);
    w.logs[0].close();
    let SessionEvent::Frame(_) = session.next().await else { panic!("what was accepted is delivered first") };
    let SessionEvent::End(reason) = session.next().await else { panic!("no end") };
    assert_eq!(reason, EndReason::IngestersGone);
}

#[tokio::test(start_paused = true)]
async fn tail_limit_of_tenant_is_enforced() {
    let w = world(1, Config::default());
    let mut open = Vec::new();
    for _ in 0..3 {
        open.push(w.querier.tail(request(Duration::ZERO)).await.unwrap());
    }
    let refused = w.querier.tail(request(Duration::ZERO)).await.err().expect("a fourth");
    assert_eq!(refused.to_string(), "max concurrent tail requests limit exceeded, count > limit (4 > 3)");
    assert_eq!(w.querier.tails().len(), 3);
    open.pop();
    assert!(w.querier.tail(request(Duration::ZERO)).await.is_ok());
    let future = TailRequest { start: Timestamp(2000 * SECOND), ..request(Duration::ZERO) };
    assert!(matches!(w.querier.tail(future).await, Err(Error::PastLookback { .. })));
}

#[tokio::test(start_paused = true)]
async fn internal_tails_have_no_limits() {
    let w = world(1, Config { tail_max_duration: Duration::from_secs(10), ..Config::default() });
    let mut open = Vec::new();
    for _ in 0..4 {
        open.push(w.querier.tail(TailRequest { is_internal: true, ..request(Duration::ZERO) }).await.unwrap());
    }
    let _listed = w.querier.tail(request(Duration::ZERO)).await.unwrap();
    assert_eq!(w.querier.tails().len(), 1);

    assert!(tokio::time::timeout(Duration::from_secs(30), open[0].next()).await.is_err());
    push(&w, 0..3);
    assert!(matches!(open[0].next().await, SessionEvent::Frame(_)));
}

#[tokio::test]
async fn interval_applies_after_limit() {
    let w = world(2, Config::default());
    for i in 0..3000i64 {
        w.logs[(i % 2) as usize].push(0, &[(i, &i.to_string())]);
    }
    let request = |direction, interval, limit| LogsRequest {
        views: Views::unrestricted(TenantIds::parse("t").unwrap()),
        expr: everything(),
        start: Timestamp(0),
        end: Timestamp(3000),
        limit,
        direction,
        interval: Duration::from_nanos(interval),
    };
    let texts = |answer: crate::LogsAnswer| -> Vec<String> {
        answer.lines.iter().map(|(_, text)| String::from_utf8_lossy(text).into_owned()).collect()
    };
    let every = w.querier.select_logs(request(Direction::Forward, 0, 4)).await.unwrap();
    assert_eq!(texts(every), ["0", "1", "2", "3"]);
    let thin = w.querier.select_logs(request(Direction::Forward, 700, 3000)).await.unwrap();
    assert_eq!(texts(thin), ["0", "700", "1400", "2100", "2800"]);
    let back = w.querier.select_logs(request(Direction::Backward, 700, 1500)).await.unwrap();
    assert_eq!(texts(back), ["2999", "2299", "1599"]);
    let few = w.querier.select_logs(request(Direction::Forward, 700, 5)).await.unwrap();
    assert_eq!(texts(few), ["0"]);
}

#[tokio::test]
async fn warnings_of_logs_are_reported_once() {
    let w = world(2, Config::default());
    *w.logs[0].warnings.lock() = vec!["one".into(), "two".into()];
    *w.logs[1].warnings.lock() = vec!["two".into(), "three".into()];
    let want = ["one", "two", "three"];
    let tenants = TenantIds::parse("t").unwrap();
    let (start, end) = (Timestamp(0), Timestamp(10));
    let logs = LogsRequest {
        views: Views::unrestricted(tenants.clone()),
        expr: everything(),
        start,
        end,
        limit: 1,
        direction: Direction::Forward,
        interval: Duration::ZERO,
    };
    assert_eq!(w.querier.select_logs(logs).await.unwrap().warnings, want);
    let Ok(tailwater_logql::ast::Expr::Metric(expr)) = tailwater_logql::parse(r#"rate({a="b"}[1m])"#) else { panic!() };
    let steps = tailwater_logql::metric::Steps::instant(end);
    let metric = crate::MetricRequest {
        views: Views::unrestricted(tenants.clone()),
        expr,
        steps,
        max_series: 0,
        asked_at: None,
    };
    assert_eq!(w.querier.evaluate(&metric).await.unwrap().warnings, want);
    let meta = crate::MetaRequest { views: Views::unrestricted(tenants), selectors: vec![], start, end };
    assert_eq!(w.querier.labels(&meta, None).await.unwrap().warnings, want);
    assert_eq!(w.querier.series(&meta).await.unwrap().warnings, want);
    assert_eq!(w.querier.stats(&meta).await.unwrap().warnings, want);
    assert_eq!(w.querier.patterns(&meta, 1).await.unwrap().warnings, want);
    let volume = crate::VolumeRequest {
        meta,
        step: None,
        by: crate::VolumeBy::Series,
        target_labels: vec![],
        limit: 1,
        max_series: 1,
    };
    assert_eq!(w.querier.volume(&volume).await.unwrap().warnings, want);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]
    /// Pushes, reads and joins in any order, with any delay and a frame buffer so small that all
    /// sessions lag: each receives each line once.
    #[test]
    fn lines_are_delivered_once(
        delay in prop_oneof![Just(0u64), Just(2)],
        buffer_bytes in prop_oneof![Just(600usize), Just(20_000)],
        steps in prop::collection::vec((0u8..6, 1i64..40, -3i64..3), 5..60),
    ) {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build().unwrap();
        runtime.block_on(async {
            let w = world(2, Config { feed_ring_bytes: buffer_bytes, ..Config::default() });
            let mut sessions: Vec<(Session, Vec<String>)> = Vec::new();
            let mut pushed = Vec::new();
            for (operation, n, skew) in steps {
                match operation {
                    0..=2 => {
                        for _ in 0..n {
                            w.clock.advance(Duration::from_millis(20));
                            let now = w.clock.now().nanos();
                            let text = format!("line {}", pushed.len());
                            w.logs[usize::from(operation) % 2].push(now, &[(now + skew * SECOND, &text)]);
                            pushed.push(text);
                        }
                        tokio::time::sleep(Duration::from_millis(5)).await;
                    }
                    3 if sessions.len() < 3 => {
                        let tail = TailRequest { limit: 100_000, ..request(Duration::from_secs(delay)) };
                        sessions.push((w.querier.tail(tail).await.unwrap(), Vec::new()));
                    }
                    _ => {
                        let index = n as usize % sessions.len().max(1);
                        if let Some((session, seen)) = sessions.get_mut(index) {
                            for _ in 0..n {
                                let next = tokio::time::timeout(Duration::from_millis(1), session.next()).await;
                                let Ok(SessionEvent::Frame(frame)) = next else { break };
                                seen.extend(lines_of(&frame).0);
                            }
                        }
                    }
                }
            }
            w.clock.advance(Duration::from_secs(100));
            pushed.sort();
            for (session, seen) in &mut sessions {
                while let Ok(SessionEvent::Frame(frame)) = tokio::time::timeout(Duration::from_secs(30), session.next()).await {
                    let (lines, dropped) = lines_of(&frame);
                    assert_eq!(dropped, 0);
                    seen.extend(lines);
                }
                seen.sort();
                assert_eq!(&*seen, &pushed);
                let ledger = session.ledger();
                assert_eq!((ledger.matched, ledger.dropped), (pushed.len() as u64, 0));
            }
        });
    }
}
