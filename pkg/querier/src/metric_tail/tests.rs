//! Metric tails over [`SampleLog`]s. Frames are compared with the results of queries at their time.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use proptest::prelude::*;
use serde_json::Value;
use tailwater_logql::metric::{Evaluated, Steps};
use tailwater_model::{Clock, Limits, LogId, Seq, TenantIds, TenantLimits, Timestamp};
use tailwater_visibility::Views;
use tailwater_wire::log::{GapCause, LogReader};

use super::collector::gap_warning;
use super::testing::{BEGIN, SampleBlocks, SampleLine, SampleLog, TokioClock, metric, tenant};
use crate::testing::TestLogSet;
use crate::{
    Config, EndReason, EndedLog, Error, MetricRequest, MetricSession, MetricTailRequest, Querier, SessionEvent,
};

const SECOND: i64 = 1_000_000_000;
const MS: i64 = 1_000_000;
const COUNT: &str = r#"sum by (level) (count_over_time({s=~".+"} | logfmt [3s]))"#;

struct MetricFixture {
    querier: Arc<Querier>,
    logs: Vec<Arc<SampleLog>>,
    clock: Arc<TokioClock>,
}

fn limits() -> Limits {
    Limits { max_concurrent_tail_requests: 3, discover_log_levels: false, ..Limits::default() }
}

fn querier(logs: &[Arc<SampleLog>], clock: &Arc<TokioClock>, config: Config, limits: Limits) -> Arc<Querier> {
    let logs: Vec<Arc<dyn LogReader>> = logs.iter().map(|n| Arc::clone(n) as Arc<dyn LogReader>).collect();
    let limits: Arc<dyn TenantLimits> = Arc::new(Arc::new(limits));
    Querier::new(config, crate::StaticLogSet::new(logs), limits, Arc::clone(clock) as Arc<_>)
}

fn world(logs: u128, config: Config) -> MetricFixture {
    let clock = TokioClock::new();
    let logs: Vec<_> = (1..=logs).map(|id| SampleLog::new(id, Arc::clone(&clock) as Arc<_>)).collect();
    MetricFixture { querier: querier(&logs, &clock, config, limits()), logs, clock }
}

impl MetricFixture {
    fn request(&self, query: &str) -> MetricTailRequest {
        MetricTailRequest {
            views: Views::unrestricted(tenant().into()),
            owner: None,
            expr: metric(query),
            step: Duration::from_secs(1),
            start: self.clock.now(),
            delay_for: Duration::ZERO,
        }
    }

    async fn tail(&self, query: &str) -> MetricSession {
        self.querier.tail_metric(self.request(query)).await.unwrap()
    }

    /// Pushes a line with the current time.
    fn push(&self, text: &str) {
        self.push_at(self.clock.now().nanos(), text);
    }

    fn push_at(&self, timestamp: i64, text: &str) {
        self.logs[0].push(vec![SampleLine { tenant: "t", stream: 0, timestamp, text: text.to_owned() }]);
    }
}

async fn wait(ms: u64) {
    tokio::time::sleep(Duration::from_millis(ms)).await;
}

async fn frame(session: &mut MetricSession) -> Value {
    match tokio::time::timeout(Duration::from_secs(100), session.next()).await {
        Ok(SessionEvent::Frame(frame)) => serde_json::from_slice(&frame).unwrap(),
        other => panic!("no frame: {other:?}"),
    }
}

/// Returns the time of a frame, in nanoseconds since [`BEGIN`].
fn time(frame: &Value) -> i64 {
    (frame["time"].as_f64().unwrap() * 1000.0).round() as i64 * MS - BEGIN
}

/// Returns labels and value of each series of a frame, sorted.
fn samples(frame: &Value) -> Vec<(String, String)> {
    let result = frame["data"]["result"].as_array().unwrap_or_else(|| panic!("{frame}"));
    let sample = |s: &Value| (s["metric"].to_string(), s["value"][1].as_str().unwrap().to_owned());
    let mut all: Vec<_> = result.iter().map(sample).collect();
    all.sort();
    all
}

fn warnings(frame: &Value) -> Vec<&str> {
    frame["warnings"].as_array().map(|all| all.iter().map(|w| w.as_str().unwrap()).collect()).unwrap_or_default()
}

/// Returns the result of a query at a time, in the same form.
async fn query_samples(querier: &Querier, tenants: &TenantIds, query: &str, time: i64) -> Vec<(String, String)> {
    let steps = Steps::instant(Timestamp(BEGIN + time));
    let request = MetricRequest {
        views: Views::unrestricted(tenants.clone()),
        expr: metric(query),
        steps,
        max_series: 0,
        asked_at: None,
    };
    let Evaluated::Series(series) = querier.evaluate(&request).await.unwrap().value else { panic!("a number") };
    let text = |value: f64| tailwater_golang::number::format_f(value);
    let labels = |s: &tailwater_logql::metric::Series| {
        serde_json::to_string(&s.labels.iter().collect::<std::collections::BTreeMap<_, _>>()).unwrap()
    };
    let mut all: Vec<_> = series.iter().filter_map(|s| Some((labels(s), text(s.get(0)?)))).collect();
    all.sort();
    all
}

/// Returns the number of lines that a frame reports as late.
fn late(frame: &Value) -> u64 {
    let late_lines = warnings(frame).into_iter().find(|w| w.contains("too late"));
    late_lines.map_or(0, |w| w.split(' ').next().unwrap().parse().unwrap())
}

#[tokio::test(start_paused = true)]
async fn steps_are_sent_when_due() {
    let w = world(1, Config::default());
    let mut session = w.tail(COUNT).await;
    wait(250).await;
    w.push("level=error");
    let mut seen = Vec::new();
    for step in 1..=5 {
        let frame = frame(&mut session).await;
        assert_eq!(w.clock.now(), Timestamp(BEGIN + step * SECOND));
        assert_eq!((time(&frame), &frame["status"]), (step * SECOND, &Value::from("success")));
        seen.push(samples(&frame).len());
    }
    assert_eq!(seen, [1, 1, 1, 0, 0], "a line counts in three windows");
    assert_eq!(*w.logs[0].samples_returned.lock(), 1, "and is looked at once");
    let ledger = session.ledger();
    assert_eq!((ledger.matched, ledger.delivered, ledger.dropped, ledger.trimmed), (5, 5, 0, 0));
}

#[tokio::test(start_paused = true)]
async fn lines_after_the_delay_are_reported_as_late() {
    let w = world(1, Config::default());
    let mut request = w.request(COUNT);
    request.delay_for = Duration::from_secs(2);
    let mut session = w.querier.tail_metric(request).await.unwrap();
    wait(2900).await;
    w.push_at(BEGIN + 500 * MS, "level=a");
    let first = frame(&mut session).await;
    assert_eq!((time(&first), samples(&first).len(), late(&first)), (SECOND, 1, 0));
    assert_eq!(w.clock.now(), Timestamp(BEGIN + 3 * SECOND));
    wait(100).await;
    w.push_at(BEGIN + 700 * MS, "level=a");
    w.push_at(BEGIN + 700 * MS, "level=a");
    w.push_at(BEGIN + 600 * MS, "other");
    let second = frame(&mut session).await;
    let text = "2 lines came too late for steps that had already been sent, the oldest of 1800000000.6";
    assert_eq!(warnings(&second), [text]);
    assert_eq!(samples(&second), query_samples(&w.querier, &tenant().into(), COUNT, 2 * SECOND).await);
    assert_eq!(warnings(&frame(&mut session).await), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn history_continues_with_live_steps() {
    let w = world(1, Config::default());
    for i in 0..40 {
        wait(250).await;
        w.push(&format!("level=l{}", i % 3));
    }
    let mut request = w.request(COUNT);
    request.start = Timestamp(BEGIN + 2 * SECOND + 1);
    let mut session = w.querier.tail_metric(request).await.unwrap();
    for step in 3..15 {
        let frame = frame(&mut session).await;
        assert_eq!(time(&frame), step * SECOND);
        assert_eq!(
            samples(&frame),
            query_samples(&w.querier, &tenant().into(), COUNT, step * SECOND).await,
            "step {step}"
        );
    }
    assert_eq!(w.clock.now(), Timestamp(BEGIN + 14 * SECOND));
}

#[tokio::test(start_paused = true)]
async fn slow_tail_of_shared_feed_receives_all_steps() {
    // Holds about three frames.
    let w = world(1, Config { feed_ring_bytes: 1000, ..Config::default() });
    let mut quick = w.tail(COUNT).await;
    let mut slow = w.tail(COUNT).await;
    assert_eq!(w.querier.metric_tails().feeds.lock().len(), 1);
    let mut expected_steps = Vec::new();
    for step in 1..=600 {
        wait(500).await;
        w.push(&format!("level=l{}", step % 3));
        if step == 20 {
            w.push_at(BEGIN + 5 * SECOND, "level=late");
        }
        expected_steps.push(frame(&mut quick).await);
    }
    let samples_returned = *w.logs[0].samples_returned.lock();
    assert_eq!(samples_returned, 600, "the second tail cost nothing, and the late line is in no window any more");
    let mut late_lines = 0;
    for (step, expected_steps) in (1..=600).zip(&expected_steps) {
        let frame = frame(&mut slow).await;
        assert_eq!(time(&frame), step * SECOND);
        late_lines += late(&frame);
        if !(5..8).contains(&step) {
            assert_eq!(samples(&frame), samples(expected_steps));
        }
    }
    assert_eq!((late_lines, expected_steps.iter().map(late).sum::<u64>()), (1, 1));
    assert_eq!(w.clock.now(), Timestamp(BEGIN + 600 * SECOND), "late, not waiting");
    drop((quick, slow));
    assert!(w.querier.metric_tails().feeds.lock().is_empty());
    assert!(w.querier.tails().is_empty());
}

#[tokio::test(start_paused = true)]
async fn failed_step_does_not_end_tail() {
    let w = world(1, Config::default());
    let query = r#"sum_over_time({s=~".+"} | logfmt | unwrap n [1s])"#;
    let mut session = w.tail(query).await;
    wait(500).await;
    w.push("n=x");
    let failed = frame(&mut session).await;
    assert_eq!((&failed["status"], &failed["errorType"]), (&Value::from("error"), &Value::from("execution")));
    assert!(failed["error"].as_str().unwrap().starts_with("pipeline error: 'SampleExtractionErr'"), "{failed}");
    assert_eq!(time(&failed), SECOND);
    wait(500).await;
    w.push("n=3");
    assert_eq!(samples(&frame(&mut session).await)[0].1, "3");
}

#[tokio::test(start_paused = true)]
async fn lines_leave_a_window_at_the_lookback() {
    let mut w = world(1, Config::default());
    let limits = Limits { max_query_lookback: Duration::from_secs(2), ..limits() };
    w.querier = querier(&w.logs, &w.clock, Config::default(), limits);
    let mut session = w.tail(&COUNT.replace("[3s]", "[1m]")).await;
    wait(300).await;
    w.push("level=old");
    let mut series = Vec::new();
    for _ in 0..6 {
        let frame = frame(&mut session).await;
        assert!(frame["warnings"].to_string().contains("max_query_lookback (2s)"), "{frame}");
        series.push(samples(&frame).len());
    }
    assert_eq!((series[0], series[5]), (1, 0));
}

#[tokio::test(start_paused = true)]
async fn steps_over_memory_limit_fail() {
    let w = world(1, Config { query_memory_bytes: 2000, ..Config::default() });
    let mut session = w.tail(COUNT).await;
    wait(300).await;
    (0..20).for_each(|i| w.push(&format!("level=l{i}")));
    let mut outcomes = Vec::new();
    for step in 1..=6 {
        let frame = frame(&mut session).await;
        outcomes.push(frame["status"].as_str().unwrap().to_owned());
        if step > 3 {
            assert_eq!(samples(&frame), query_samples(&w.querier, &tenant().into(), COUNT, step * SECOND).await);
        }
        wait(300).await;
        w.push("level=few");
    }
    assert_eq!(outcomes, ["error", "error", "error", "success", "success", "success"]);
    // The limit also applies to steps evaluated for a single session.
    let mut request = w.request(COUNT);
    request.start = Timestamp(BEGIN);
    let mut session = w.querier.tail_metric(request).await.unwrap();
    let mut again = Vec::new();
    for _ in 0..=6 {
        again.push(frame(&mut session).await["status"].as_str().unwrap().to_owned());
    }
    assert_eq!(again, ["success", "error", "error", "error", "success", "success", "success"]);
}

#[tokio::test(start_paused = true)]
async fn unresponsive_log_is_named_and_read_later() {
    let w = world(2, Config::default());
    let mut session = w.tail(COUNT).await;
    wait(500).await;
    w.logs[1].is_stuck.store(true, Ordering::Relaxed);
    w.push("level=a");
    let first = frame(&mut session).await;
    assert_eq!((time(&first), samples(&first).len()), (SECOND, 1));
    let text = "ingester 00000000000000000000000002 is unavailable: it did not respond in time";
    assert_eq!(warnings(&first), [text]);
    assert_eq!(w.clock.now(), Timestamp(BEGIN + 2 * SECOND), "it waited for a step");
    w.logs[1].push(vec![SampleLine {
        tenant: "t",
        stream: 1,
        timestamp: BEGIN + 1900 * MS,
        text: "level=b".to_owned(),
    }]);
    w.logs[1].is_stuck.store(false, Ordering::Relaxed);
    let second = frame(&mut session).await;
    assert_eq!((samples(&second).len(), warnings(&second)), (2, vec![]));
    // Steps wait until the clock of a slow log has reached their time.
    w.logs[1].clock_lag.store(300 * MS, Ordering::Relaxed);
    let third = frame(&mut session).await;
    assert_eq!(warnings(&third), [""; 0]);
    assert_eq!(w.clock.now(), Timestamp(BEGIN + 3300 * MS));
    w.logs.iter().for_each(|log| log.is_stuck.store(true, Ordering::Relaxed));
    let failed = frame(&mut session).await;
    assert_eq!(failed["error"], "no active ingester found");
    assert_eq!(warnings(&failed).len(), 2);
}

#[tokio::test(start_paused = true)]
async fn unresponsive_log_does_not_delay_opening() {
    let w = world(2, Config::default());
    let push = |text: &str| {
        let (timestamp, text) = (w.clock.now().nanos(), text.to_owned());
        w.logs[1].push(vec![SampleLine { tenant: "t", stream: 1, timestamp, text }]);
    };
    wait(1999).await;
    push("level=before");
    wait(500).await;
    w.logs[1].is_stuck.store(true, Ordering::Relaxed);
    let mut session = w.tail(COUNT).await;
    assert!(w.clock.now() <= Timestamp(BEGIN + 2800 * MS));
    push("level=b");
    w.push("level=a");
    let first = frame(&mut session).await;
    assert_eq!((time(&first), samples(&first).len(), warnings(&first).len()), (3 * SECOND, 1, 1));
    w.logs[1].is_stuck.store(false, Ordering::Relaxed);
    // The log may have been requested before it was stuck.
    assert_eq!(time(&frame(&mut session).await), 4 * SECOND);
    for step in 5..9 {
        let frame = frame(&mut session).await;
        let expected_steps = query_samples(&w.querier, &tenant().into(), COUNT, step * SECOND).await;
        assert_eq!((time(&frame), samples(&frame), warnings(&frame).len()), (step * SECOND, expected_steps, 0));
    }
    // Sessions that start before their feed are informed about missing lines and continue.
    w.logs[1].is_stuck.store(true, Ordering::Relaxed);
    let mut request = w.request(COUNT);
    request.start = Timestamp(BEGIN + 2 * SECOND);
    let mut early = w.querier.tail_metric(request).await.unwrap();
    let first = frame(&mut early).await;
    assert_eq!((time(&first), samples(&first).len()), (2 * SECOND, 0));
    assert_eq!(warnings(&first).len(), 1, "{first}");
}

#[tokio::test(start_paused = true)]
async fn later_logs_contribute_from_next_step() {
    let w = world(2, Config::default());
    let log_set = TestLogSet::new(None);
    log_set.set(&[&w.logs[0]]);
    let limits: Arc<dyn TenantLimits> = Arc::new(Arc::new(limits()));
    let querier =
        Querier::new(Config::default(), Arc::clone(&log_set) as Arc<_>, limits, Arc::clone(&w.clock) as Arc<_>);
    let mut session = querier.tail_metric(w.request(COUNT)).await.unwrap();
    wait(300).await;
    w.push("level=a");
    w.logs[1].push(vec![SampleLine {
        tenant: "t",
        stream: 1,
        timestamp: BEGIN + 300 * MS,
        text: "level=b".to_owned(),
    }]);
    let first = frame(&mut session).await;
    assert_eq!((samples(&first).len(), warnings(&first)), (1, vec![]));
    log_set.set(&[&w.logs[0], &w.logs[1]]);
    let second = frame(&mut session).await;
    assert_eq!((samples(&second).len(), late(&second)), (2, 1), "it was late for the first");
    log_set.set(&[&w.logs[1]]);
    wait(300).await;
    w.push("level=c");
    w.logs[0].is_stuck.store(true, Ordering::Relaxed);
    let third = frame(&mut session).await;
    assert_eq!(warnings(&third).len(), 1, "it is asked once more");
    let fourth = frame(&mut session).await;
    assert_eq!((time(&fourth), warnings(&fourth).len()), (4 * SECOND, 0));
    w.logs[0].is_stuck.store(false, Ordering::Relaxed);
    log_set.set(&[&w.logs[0], &w.logs[1]]);
    let fifth = frame(&mut session).await;
    assert_eq!(samples(&fifth), query_samples(&w.querier, &tenant().into(), COUNT, 5 * SECOND).await);
    log_set.clear();
    frame(&mut session).await;
    let none = frame(&mut session).await;
    assert_eq!(none["error"], "no active ingester found");
}

/// Returns three logs with two lines each, some of them in blocks, and a querier that lists the
/// first. The last one has been removed.
fn world_with_blocks() -> (MetricFixture, Arc<TestLogSet>) {
    let w = world(3, Config::default());
    for (at, log) in w.logs.iter().enumerate() {
        for i in 1..=2 {
            let line = SampleLine { tenant: "t", stream: at as u64, timestamp: BEGIN, text: format!("level=l{at}{i}") };
            log.push(vec![line]);
        }
        *log.flushed_through.lock() = Seq::new(if at == 2 { 2 } else { 1 });
    }
    let log_set = TestLogSet::new(Some(Arc::new(SampleBlocks(w.logs.clone()))));
    log_set.set(&[&w.logs[0]]);
    let limits: Arc<dyn TenantLimits> = Arc::new(Arc::new(limits()));
    let querier =
        Querier::new(Config::default(), Arc::clone(&log_set) as Arc<_>, limits, Arc::clone(&w.clock) as Arc<_>);
    (MetricFixture { querier, ..w }, log_set)
}

/// Returns the levels in a frame, each of which must be counted once.
fn levels(frame: &Value) -> Vec<String> {
    let level = |(labels, value): (String, String)| {
        assert_eq!(value, "1", "{labels}");
        labels.split('"').nth(3).unwrap().to_owned()
    };
    samples(frame).into_iter().map(level).collect()
}

#[tokio::test(start_paused = true)]
async fn first_windows_include_ownerless_logs() {
    let (w, log_set) = world_with_blocks();
    wait(500).await;
    let mut session = w.tail(COUNT).await;
    let first = frame(&mut session).await;
    // Only the flushed lines of the second log are available.
    assert_eq!(
        (levels(&first), warnings(&first)),
        (["l01", "l02", "l11", "l21", "l22"].map(String::from).into(), vec![])
    );
    assert_eq!(samples(&first), query_samples(&w.querier, &tenant().into(), COUNT, SECOND).await);
    // Its lines must not be counted again once it is listed.
    log_set.set(&[&w.logs[0], &w.logs[1]]);
    let second = frame(&mut session).await;
    assert_eq!(warnings(&second).len(), 1, "{second}");
    assert_eq!(levels(&second), ["l01", "l02", "l11", "l21", "l22"]);
    wait(300).await;
    w.push("level=new");
    let third = frame(&mut session).await;
    assert_eq!(warnings(&third), [""; 0]);
    assert_eq!(levels(&third).iter().filter(|level| *level != "new").count(), 0, "the window has moved on");
}

#[tokio::test(start_paused = true)]
async fn flushed_lines_that_a_replica_lacks_are_counted_once() {
    let (w, _log_set) = world_with_blocks();
    let mut session = w.tail(COUNT).await;
    frame(&mut session).await;

    wait(300).await;
    w.push("level=new");
    *w.logs[0].flushed_through.lock() = Seq::new(3);
    *w.logs[0].replica_head.lock() = Seq::new(2);
    assert!(levels(&frame(&mut session).await).contains(&"new".to_owned()));

    *w.logs[0].replica_head.lock() = Seq::MAX;
    assert_eq!(levels(&frame(&mut session).await), ["new"]);
}

#[tokio::test(start_paused = true)]
async fn lines_of_later_log_are_counted_once() {
    const LONG: &str = r#"sum by (level) (count_over_time({s=~".+"} | logfmt [1m]))"#;
    let all = ["l01", "l02", "l11", "l12", "l21", "l22"];
    let (w, log_set) = world_with_blocks();
    wait(500).await;
    let mut session = w.tail(LONG).await;
    assert_eq!(levels(&frame(&mut session).await).len(), 5);
    log_set.set(&[&w.logs[0], &w.logs[1]]);
    assert_eq!(levels(&frame(&mut session).await).len(), 5);
    for _ in 0..2 {
        let frame = frame(&mut session).await;
        assert_eq!((levels(&frame), warnings(&frame)), (all.map(String::from).into(), vec![]));
    }
    // The log is removed after flushing all lines, and a new session reads all steps again.
    *w.logs[1].flushed_through.lock() = Seq::new(2);
    log_set.set(&[&w.logs[0]]);
    frame(&mut session).await;
    assert_eq!(levels(&frame(&mut session).await), all);
    let request = MetricTailRequest { start: Timestamp(BEGIN + SECOND), ..w.request(LONG) };
    let mut early = w.querier.tail_metric(request).await.unwrap();
    let first = frame(&mut early).await;
    assert_eq!((time(&first), levels(&first), warnings(&first)), (SECOND, all.map(String::from).into(), vec![]));
    // A log without blocks cannot have been read before, so nothing is read again.
    let samples_returned = *w.logs[0].samples_returned.lock();
    let fresh = SampleLog::new(9, Arc::clone(&w.clock) as Arc<_>);
    log_set.set(&[&w.logs[0], &fresh]);
    wait(300).await;
    fresh.push(vec![SampleLine {
        tenant: "t",
        stream: 9,
        timestamp: w.clock.now().nanos(),
        text: "level=l9".to_owned(),
    }]);
    let last = frame(&mut session).await;
    assert_eq!((levels(&last).len(), warnings(&last).len()), (7, 0), "{last}");
    assert_eq!(*w.logs[0].samples_returned.lock(), samples_returned);
}

#[tokio::test(start_paused = true)]
async fn log_that_is_given_up_is_reported_once() {
    let (w, log_set) = world_with_blocks();
    let lost = |log: usize, may_have_tenant| EndedLog { log: w.logs[log].log_id(), head: None, may_have_tenant };
    log_set.lost_logs.send_replace(None);
    let mut session = w.tail(COUNT).await;
    // The first roster has a loss that is older than the tail.
    log_set.end(lost(2, true));
    assert_eq!(warnings(&frame(&mut session).await), [""; 0]);
    log_set.end(EndedLog { log: LogId::from_u128(9), ..lost(2, false) });
    assert_eq!(warnings(&frame(&mut session).await), [""; 0]);

    log_set.end(lost(1, true));
    assert_eq!(warnings(&frame(&mut session).await), [gap_warning(GapCause::DataLoss)]);
    assert_eq!(warnings(&frame(&mut session).await), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn unreadable_blocks_cause_warning_and_retry() {
    let (w, log_set) = world_with_blocks();
    wait(500).await;
    w.logs[0].are_blocks_stuck.store(true, Ordering::Relaxed);
    *w.logs[0].flushed_through.lock() = Seq::new(0);
    let mut session = w.tail(COUNT).await;
    wait(1000).await;
    // The log set changes while the first step waits for blocks. The read is restarted without the
    // new log.
    log_set.set(&[&w.logs[0], &w.logs[1]]);
    let first = frame(&mut session).await;
    assert_eq!(levels(&first), ["l01", "l02"]);
    let text = "flushed lines from WALs that no ingester has any more are missing: they were not read in time";
    assert_eq!(warnings(&first), [text]);
    w.logs[0].are_blocks_stuck.store(false, Ordering::Relaxed);
    let second = frame(&mut session).await;
    assert_eq!((levels(&second).len(), warnings(&second)), (6, vec![]), "{second}");
}

#[tokio::test(start_paused = true)]
async fn each_past_step_warns_of_unreadable_blocks() {
    let (w, _log_set) = world_with_blocks();
    wait(3500).await;
    w.logs[0].are_blocks_stuck.store(true, Ordering::Relaxed);
    *w.logs[0].flushed_through.lock() = Seq::new(0);
    let mut request = w.request(COUNT);
    request.start = Timestamp(BEGIN + SECOND);

    let mut session = w.querier.tail_metric(request).await.unwrap();
    for step in 1..=3 {
        let frame = frame(&mut session).await;
        assert_eq!(time(&frame), step * SECOND);
        assert!(warnings(&frame).iter().any(|warning| warning.contains("are missing")), "{frame}");
    }
}

#[tokio::test(start_paused = true)]
async fn trimmed_lines_are_reported() {
    let w = world(1, Config::default());
    let mut session = w.tail(COUNT).await;
    wait(200).await;
    w.push("level=a");
    w.push("level=b");
    w.logs[0].trim();
    w.push("level=c");
    let first = frame(&mut session).await;
    assert_eq!(warnings(&first), ["at least 2 lines were trimmed from the WAL before being read"]);
    assert_eq!((samples(&first).len(), session.ledger().trimmed), (1, 2));

    w.logs[0].push(Vec::new());
    w.logs[0].trim();
    assert_eq!(warnings(&frame(&mut session).await), ["lines may have been trimmed from the WAL before being read"]);
}

#[tokio::test(start_paused = true)]
async fn query_and_tail_limits_apply() {
    let w = world(1, Config { tail_max_duration: Duration::from_millis(2500), ..Config::default() });
    let mut session = w.tail(COUNT).await;
    let _others = (w.tail(COUNT).await, w.tail("vector(1)").await);
    assert_eq!(w.querier.tails().len(), 3);
    let error = w.querier.tail_metric(w.request(COUNT)).await.err().unwrap();
    assert!(matches!(error, Error::TooManyTails { count: 4, limit: 3 }), "{error}");
    frame(&mut session).await;
    frame(&mut session).await;
    let end = session.next().await;
    assert!(matches!(end, SessionEvent::End(EndReason::MaxDuration)), "{end:?}");
    drop(session);
    let mut request = w.request(COUNT);
    request.start = Timestamp(BEGIN + 100 * SECOND);
    assert!(matches!(w.querier.tail_metric(request).await, Err(Error::PastLookback { .. })));
    let mut queriers = Vec::new();
    let mut tail = async |limits: Limits| {
        queriers.push(querier(&w.logs, &w.clock, Config::default(), limits));
        queriers.last().unwrap().tail_metric(w.request(COUNT)).await
    };
    let short = Limits { max_query_range: Duration::from_secs(1), ..limits() };
    assert!(matches!(tail(short).await, Err(Error::RangeTooLong { .. })));
    w.push("level=more than ten bytes");
    let little = Limits { max_query_bytes_read: 10, ..limits() };
    assert!(matches!(tail(little).await, Err(Error::TooManyBytes { .. })));
    let mut few = tail(Limits { max_query_series: 1, ..limits() }).await.unwrap();
    w.push("level=two");
    assert!(frame(&mut few).await["error"].as_str().unwrap().contains("maximum number of series"));
}

#[tokio::test(start_paused = true)]
async fn scalar_steps_are_sent_until_closing() {
    let w = world(1, Config::default());
    w.logs[0].is_stuck.store(true, Ordering::Relaxed);
    let mut session = w.tail("1 + 1").await;
    let first = frame(&mut session).await;
    assert_eq!(first["data"]["resultType"], "scalar");
    assert_eq!(first["data"]["result"][1], "2");
    wait(10).await;
    w.querier.close();
    let end = session.next().await;
    assert!(matches!(end, SessionEvent::End(EndReason::IngestersGone)), "{end:?}");
    let mut session = w.tail("1 + 1").await;
    assert!(matches!(session.next().await, SessionEvent::End(EndReason::IngestersGone)));
}

#[tokio::test(start_paused = true)]
async fn series_are_labelled_with_tenant() {
    let w = world(1, Config::default());
    let query = r#"sum by (__tenant_id__) (count_over_time({s=~".+", __tenant_id__!="c"}[3s]))"#;
    let mut request = w.request(query);
    request.views = Views::unrestricted(TenantIds::parse("a|b|c").unwrap());
    let mut session = w.querier.tail_metric(request).await.unwrap();
    assert_eq!(w.querier.tails()[0].tenants.to_string(), "a|b|c");
    wait(100).await;
    for (timestamp, tenant) in [(1, "a"), (2, "a"), (3, "b"), (4, "c")] {
        w.logs[0].push(vec![SampleLine { tenant, stream: 0, timestamp: BEGIN + timestamp, text: "x".to_owned() }]);
    }
    let expected_steps = [
        (r#"{"__tenant_id__":"a"}"#.to_owned(), "2".to_owned()),
        (r#"{"__tenant_id__":"b"}"#.to_owned(), "1".to_owned()),
    ];
    assert_eq!(samples(&frame(&mut session).await), expected_steps);
}

const QUERIES: [(&str, i64, i64); 6] = [
    // Query, range and offset in nanoseconds.
    (COUNT, 3 * SECOND, 0),
    (r#"count_over_time({s="1"} |= "a" [2500ms])"#, 2500 * MS, 0),
    (r#"max_over_time({s=~".+"} | logfmt | unwrap n [2s])"#, 2 * SECOND, 0),
    (r#"rate_counter({s=~".+"} | logfmt | unwrap n [4s])"#, 4 * SECOND, 0),
    (r#"absent_over_time({s="0"}[400ms] offset 1s)"#, 400 * MS, SECOND),
    (r#"sum(count_over_time({s=~".+"}[2s])) / 2"#, 2 * SECOND, 0),
];

/// Milliseconds until the push, log, stream, offset of the timestamp, and index of the line.
type Push = (i64, usize, u64, i64, usize);

fn pushes() -> impl Strategy<Value = Vec<Push>> {
    prop::collection::vec((0_i64..60, 0_usize..2, 0_u64..2, -50_i64..20, 0_usize..4), 0..60)
}

async fn check_frames_against_queries(which: usize, pushes: Vec<Push>, delay: u64) -> Result<(), TestCaseError> {
    let (query, range, offset) = QUERIES[which];
    let w = world(2, Config::default());
    let mut request = w.request(query);
    request.delay_for = Duration::from_secs(delay);
    let mut session = w.querier.tail_metric(request).await.unwrap();
    let mut clock = 0;
    // Pushes never coincide with the evaluation of a step.
    wait(5).await;
    for (pause, log, stream, ago, text) in pushes {
        wait(pause.unsigned_abs() * 10).await;
        clock += pause * 10;
        let text = ["level=a n=1", "level=b n=2", "level=a n=3", "n=5"][text].to_owned();
        let timestamp = BEGIN + (clock + ago * 100) * MS;
        w.logs[log].push(vec![SampleLine { tenant: "t", stream, timestamp, text }]);
    }
    // After these steps, each line is in a frame, late, or in the future.
    let steps = clock / 1000 + 5;
    let (mut late_lines, mut seen) = (0, Vec::new());
    for step in 1..=steps {
        let frame = frame(&mut session).await;
        prop_assert_eq!(time(&frame), step * SECOND);
        late_lines += late(&frame);
        seen.push(samples(&frame));
    }
    let answered_at = |step: i64| BEGIN + step * SECOND + delay as i64 * SECOND;
    for (step, seen) in (1..).zip(seen) {
        let logs: Vec<_> = w.logs.iter().map(|log| log.as_of(answered_at(step))).collect();
        let then = querier(&logs, &w.clock, Config::default(), limits());
        prop_assert_eq!(seen, query_samples(&then, &tenant().into(), query, step * SECOND).await, "step {}", step);
    }
    let mut expected = 0;
    for log in &w.logs {
        let mut met = std::collections::HashSet::new();
        for (accepted, line) in log.lines() {
            let matters = match which {
                1 => line.stream == 1 && line.text.contains('a'),
                4 => line.stream == 0,
                _ => true,
            };
            // Steps below zero count as evaluated before the tail began. Lines late for step 1 and
            // earlier were reported with step 0.
            let late = accepted > answered_at(0)
                && (-10..=steps - 1).any(|step| {
                    let end = BEGIN + step * SECOND - offset;
                    answered_at(step) < accepted && end - range < line.timestamp && line.timestamp <= end
                });
            expected += u64::from(met.insert(line) && matters && late);
        }
    }
    prop_assert_eq!(late_lines, expected);
    Ok(())
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(96))]

    /// Each frame equals the result of a query at that time, and later lines are counted exactly.
    #[test]
    fn frames_equal_query_results(which in 0..QUERIES.len(), pushes in pushes(), delay in 0_u64..3) {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build().unwrap();
        runtime.block_on(check_frames_against_queries(which, pushes, delay))?;
    }
}

#[tokio::test(start_paused = true)]
async fn clock_jump_ends_the_feed() {
    let w = world(1, Config::default());
    for error in [7200 * SECOND, 0] {
        let mut session = w.tail(COUNT).await;
        frame(&mut session).await;

        w.clock.error_nanos.store(error, Ordering::Relaxed);
        let mut event = session.next().await;
        // The first frame may have been history.
        if matches!(event, SessionEvent::Frame(_)) {
            event = session.next().await;
        }
        assert!(matches!(event, SessionEvent::End(EndReason::Failed(_))), "{event:?}");
    }
}
