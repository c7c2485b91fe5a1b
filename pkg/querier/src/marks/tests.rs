//! Marks and arrivals on logs in memory, whose failures and membership the tests choose.

use std::sync::Arc;
use std::time::Duration;

use proptest::prelude::*;
use tailwater_model::{Clock as _, Limits, LogId, ManualClock, Seq, TenantIds, Timestamp};
use tailwater_visibility::Views;
use tailwater_wire::log::{BlockStore, LogReader};
use tokio::time::{Instant, sleep};

use super::MAX_WAITS;
use crate::testing::{TENANT, TestLog, TestLogSet};
use crate::{Arrivals, ArrivalsRequest, Config, EndedLog, Error, Querier};

const MINUTE: Duration = Duration::from_secs(60);

/// Blocks with all lines of all logs.
struct Blocks {
    logs: Vec<Arc<TestLog>>,
}

impl BlockStore for Blocks {
    fn through(&self, _: Arc<[(LogId, Seq)]>, own: LogId, _: std::time::Instant) -> Arc<dyn LogReader> {
        self.logs.iter().find(|log| log.log_id() == own).unwrap().clone()
    }
}

struct Fixture {
    clock: Arc<ManualClock>,
    logs: Vec<Arc<TestLog>>,
    blocks: Arc<Blocks>,
    log_set: Arc<TestLogSet>,
    querier: Arc<Querier>,
    tenants: TenantIds,
}

impl Fixture {
    /// Creates three logs, of which some are listed.
    fn new(listed: &[usize]) -> Self {
        Self::with_limits(listed, Limits::default())
    }

    fn with_limits(listed: &[usize], limits: Limits) -> Self {
        let clock = Arc::new(ManualClock::new(Timestamp(1_000_000_000_000)));
        let build = || (1..=3).map(|id| TestLog::with_clock(id, &clock)).collect();
        let blocks = Arc::new(Blocks { logs: build() });
        let log_set = TestLogSet::new(Some(blocks.clone()));
        let querier = Querier::new(Config::default(), log_set.clone(), Arc::new(Arc::new(limits)), clock.clone());

        let tenants = TenantIds::parse(TENANT).unwrap();
        let fixture = Self { logs: build(), clock, blocks, log_set, querier, tenants };
        fixture.list(listed);
        fixture
    }

    fn list(&self, listed: &[usize]) {
        self.log_set.set(&listed.iter().map(|index| &self.logs[*index]).collect::<Vec<_>>());
    }

    fn push(&self, log: usize, lines: &[&str]) {
        self.push_as(TENANT, log, lines);
    }

    /// Later lines get earlier timestamps.
    fn push_as(&self, tenant: &str, log: usize, lines: &[&str]) {
        self.clock.advance(Duration::from_millis(1));
        let now = self.clock.now().nanos();
        let lines: Vec<_> = lines.iter().map(|line| (-now, *line)).collect();
        for log in [&self.logs[log], &self.blocks.logs[log]] {
            log.push_as(tenant, now, &lines);
        }
    }

    fn flush_and_trim(&self, log: usize, through: u64) {
        *self.logs[log].flushed_through.lock() = Seq::new(through);
        self.logs[log].trim(Seq::new(through));
    }

    fn end(&self, log: usize, head: Option<u64>) {
        let log = self.logs[log].log_id();
        self.log_set.ended.lock().push(EndedLog { log, head: head.map(Seq::new), may_have_tenant: true });
        self.log_set.in_catalog.lock().push(log);
    }

    async fn mark(&self) -> String {
        self.querier.mark(&self.tenants).await.unwrap()
    }

    async fn request(&self, after: &str, limit: usize, wait: Duration) -> Result<Arrivals, Error> {
        let expr = tailwater_logql::parse_log(r#"{a=~".+"}"#).unwrap();
        let views = Views::unrestricted(self.tenants.clone());
        self.querier.arrivals(ArrivalsRequest { views, expr, after, limit, wait }).await
    }

    /// Reads all pages. The result has the mark and the warnings of the last.
    async fn read(&self, after: &str) -> Arrivals {
        let mut all = self.request(after, 100, Duration::ZERO).await.unwrap();
        while all.has_more {
            let page = self.request(&all.mark, 100, Duration::ZERO).await.unwrap();
            all = Arrivals { lines: [all.lines, page.lines].concat(), ..page };
        }
        all
    }
}

fn texts(page: &Arrivals) -> Vec<String> {
    let mut texts: Vec<_> = page.lines.iter().map(|(_, text)| String::from_utf8_lossy(text).into_owned()).collect();
    texts.sort();
    texts
}

#[track_caller]
fn assert_complete(page: &Arrivals, lines: &[&str]) {
    assert_eq!(texts(page), lines);
    assert_eq!(page.warnings, [""; 0]);
}

#[track_caller]
fn assert_partial(page: &Arrivals, lines: &[&str], reason: &str) {
    assert_eq!(texts(page), lines);
    assert!(page.warnings.iter().any(|warning| warning.contains(reason)), "{:?}", page.warnings);
}

#[tokio::test(start_paused = true)]
async fn log_that_is_away_continues_where_it_was() {
    let fixture = Fixture::new(&[0, 1]);
    fixture.push(1, &["before"]);
    let mark = fixture.mark().await;
    fixture.push(0, &["near"]);
    fixture.push(1, &["away"]);

    for reason in ["silent", "broken"] {
        fixture.logs[1].set_unavailable(Some(reason));
        assert!(matches!(fixture.querier.mark(&fixture.tenants).await, Err(Error::NoMark(_))));
        let partial = fixture.read(&mark).await;
        assert_partial(&partial, &["near"], "cannot be read");

        fixture.logs[1].set_unavailable(None);
        assert_complete(&fixture.read(&partial.mark).await, &["away"]);
    }
}

#[tokio::test(start_paused = true)]
async fn full_page_does_not_wait_for_a_silent_log() {
    let fixture = Fixture::new(&[0, 1]);
    let mark = fixture.mark().await;
    fixture.push(0, &["found"]);
    fixture.logs[1].set_unavailable(Some("silent"));

    let began = Instant::now();
    let page = fixture.request(&mark, 1, MINUTE).await.unwrap();
    assert_eq!(texts(&page), ["found"]);
    assert!(page.has_more && began.elapsed() < Duration::from_secs(1));
}

#[tokio::test(start_paused = true)]
async fn log_that_joins_counts_from_the_mark() {
    for is_trimmed in [false, true] {
        let fixture = Fixture::new(&[0]);
        fixture.push(1, &["of an earlier stay"]);
        fixture.clock.advance(MINUTE);
        let mark = fixture.mark().await;

        fixture.push(1, &["new"]);
        fixture.clock.advance(MINUTE);
        fixture.list(&[0, 1, 2]);
        if is_trimmed {
            fixture.flush_and_trim(1, 2);
        }

        let page = fixture.read(&mark).await;
        assert_complete(&page, &["new"]);
        assert_complete(&fixture.read(&page.mark).await, &[]);
    }
}

#[tokio::test(start_paused = true)]
async fn log_that_joins_with_a_slow_clock_counts_from_the_mark() {
    let fixture = Fixture::new(&[0]);
    let slow_clock = Arc::new(ManualClock::new(fixture.clock.now().saturating_sub(2 * MINUTE)));
    let slow = TestLog::with_clock(4, &slow_clock);
    slow.push(slow_clock.now().nanos(), &[(1, "of an earlier stay")]);
    fixture.clock.advance(MINUTE);
    slow_clock.advance(MINUTE);
    let mark = fixture.mark().await;

    slow.push(slow_clock.now().nanos(), &[(2, "new")]);
    *slow.watermark.lock() = slow_clock.now();
    fixture.log_set.set(&[&fixture.logs[0], &slow]);
    assert_complete(&fixture.read(&mark).await, &["new"]);
}

#[tokio::test(start_paused = true)]
async fn ended_logs_are_read_from_blocks() {
    let fixture = Fixture::new(&[0, 1]);
    fixture.push(2, &["long before"]);
    fixture.clock.advance(MINUTE);
    fixture.push(1, &["just before"]);
    let mark = fixture.mark().await;

    fixture.push(1, &["named"]);
    fixture.push(2, &["unnamed"]);
    fixture.list(&[0]);
    assert_partial(&fixture.read(&mark).await, &[], "does not know it");

    fixture.end(1, Some(2));
    fixture.end(2, Some(2));
    let page = fixture.read(&mark).await;
    assert_complete(&page, &["named", "unnamed"]);
    assert_complete(&fixture.read(&page.mark).await, &[]);
    assert_complete(&fixture.read(&fixture.mark().await).await, &[]);

    fixture.blocks.logs[1].set_unavailable(Some("the store is away"));
    assert_partial(&fixture.read(&mark).await, &["unnamed"], "the store is away");
}

#[tokio::test(start_paused = true)]
async fn line_that_follows_one_after_the_mark_is_after_it_by_any_clock() {
    let fixture = Fixture::new(&[0]);
    let mark = fixture.mark().await;
    fixture.push(2, &["by the right clock"]);

    let right_time = fixture.clock.now();
    fixture.clock.set(right_time.saturating_sub(2 * MINUTE));
    fixture.push(2, &["by the wrong clock"]);
    fixture.clock.set(right_time.saturating_add(MINUTE));

    fixture.end(2, Some(2));
    assert_complete(&fixture.read(&mark).await, &["by the right clock", "by the wrong clock"]);
}

#[tokio::test(start_paused = true)]
async fn ended_log_without_lines_is_searched_once() {
    let fixture = Fixture::new(&[0]);
    fixture.push(2, &["long before"]);
    fixture.clock.advance(MINUTE);
    let mark = fixture.mark().await;

    fixture.end(2, Some(1));
    let page = fixture.read(&mark).await;
    assert_complete(&page, &[]);

    fixture.blocks.logs[2].set_unavailable(Some("the store is away"));
    assert_complete(&fixture.read(&page.mark).await, &[]);
}

#[tokio::test(start_paused = true)]
async fn lost_lines_taint_all_later_answers() {
    let fixture = Fixture::new(&[0]);
    let mark = fixture.mark().await;
    fixture.logs[0].push(0, &[(0, "in no block")]);
    fixture.blocks.logs[0].push(0, &[]);
    fixture.push(0, &["kept"]);
    fixture.logs[0].trim(Seq::new(1));

    let page = fixture.read(&mark).await;
    assert_partial(&page, &["kept"], "may be lost");
    assert_partial(&fixture.read(&page.mark).await, &[], "may be lost");
    assert_complete(&fixture.read(&fixture.mark().await).await, &[]);
}

#[tokio::test(start_paused = true)]
async fn blocks_prove_nothing_after_a_removal() {
    let fixture = Fixture::new(&[0]);
    *fixture.log_set.removed_until.lock() = fixture.clock.now();
    fixture.clock.advance(MINUTE);
    let mark = fixture.mark().await;
    fixture.push(0, &["flushed"]);
    fixture.flush_and_trim(0, 1);
    let page = fixture.read(&mark).await;
    assert_complete(&page, &["flushed"]);

    *fixture.log_set.removed_until.lock() = fixture.clock.now();
    assert_partial(&fixture.read(&mark).await, &["flushed"], "has removed lines");
    assert_complete(&fixture.read(&page.mark).await, &[]);
}

#[tokio::test(start_paused = true)]
async fn removal_is_compared_with_the_clock_of_a_log_that_is_behind() {
    let fixture = Fixture::new(&[0]);
    let mark = fixture.mark().await;
    fixture.push(0, &["stored"]);
    fixture.flush_and_trim(0, 1);

    let log_time = fixture.clock.now().saturating_sub(2 * MINUTE);
    *fixture.logs[0].watermark.lock() = log_time;
    *fixture.log_set.removed_until.lock() = log_time;
    assert_partial(&fixture.read(&mark).await, &["stored"], "may be lost");
}

#[tokio::test(start_paused = true)]
async fn blocks_prove_nothing_while_some_are_lost() {
    // The mark does not name the second log.
    for log in [0, 1] {
        let fixture = Fixture::new(&[0]);
        let mark = fixture.mark().await;
        fixture.push(log, &[]);
        fixture.list(&[2]);
        fixture.end(0, Some(u64::from(log == 0)));
        fixture.end(1, Some(u64::from(log == 1)));
        assert_complete(&fixture.read(&mark).await, &[]);

        fixture.log_set.has_lost_blocks.store(true, std::sync::atomic::Ordering::Relaxed);
        assert_partial(&fixture.read(&mark).await, &[], "may be lost");
    }
}

#[tokio::test(start_paused = true)]
async fn log_that_has_left_no_block_proves_nothing_after_a_removal() {
    let fixture = Fixture::new(&[0]);
    let mark = fixture.mark().await;
    fixture.end(1, Some(1));
    *fixture.log_set.in_catalog.lock() = vec![fixture.logs[0].log_id()];
    assert_complete(&fixture.read(&mark).await, &[]);

    *fixture.log_set.removed_until.lock() = fixture.clock.now();
    assert_partial(&fixture.read(&mark).await, &[], "has removed lines");
}

#[tokio::test(start_paused = true)]
async fn mark_beyond_the_lookback_is_refused() {
    let fixture = Fixture::with_limits(&[0], Limits { max_query_lookback: 10 * MINUTE, ..Limits::default() });
    let mark = fixture.mark().await;
    assert_complete(&fixture.read(&mark).await, &[]);

    fixture.clock.advance(11 * MINUTE);
    assert!(matches!(fixture.request(&mark, 1, Duration::ZERO).await, Err(Error::PastLookback { .. })));
}

#[tokio::test(start_paused = true)]
async fn given_up_log_taints_only_earlier_marks() {
    let fixture = Fixture::new(&[0, 1]);
    let earlier = fixture.mark().await;
    fixture.list(&[0]);
    fixture.end(1, None);
    // These blocks end at their last batch, so the read of the real ones is an integration test.
    assert!(!fixture.read(&earlier).await.warnings.is_empty());

    let later = fixture.mark().await;
    assert_complete(&fixture.read(&later).await, &[]);
}

#[tokio::test(start_paused = true)]
async fn wait_ends_with_a_line_of_any_log() {
    for log in [0, 1] {
        let fixture = Fixture::new(&[0]);
        let mark = fixture.mark().await;
        let began = Instant::now();
        let act = async {
            sleep(Duration::from_secs(5)).await;
            fixture.push_as("other", 0, &["foreign"]);
            sleep(Duration::from_secs(5)).await;
            fixture.push(log, &["awaited"]);
            if log == 1 {
                fixture.list(&[0, 1]);
            }
        };

        let (page, ()) = tokio::join!(fixture.request(&mark, 100, MINUTE), act);
        assert_complete(&page.unwrap(), &["awaited"]);
        assert_eq!(began.elapsed().as_secs(), 10);
    }
}

#[tokio::test(start_paused = true)]
async fn wait_outlasts_an_outage_but_not_the_querier() {
    let fixture = Fixture::new(&[0]);
    let mark = fixture.mark().await;
    fixture.logs[0].set_unavailable(Some("restarting"));
    let began = Instant::now();
    let recover = async {
        sleep(MINUTE / 2).await;
        fixture.logs[0].set_unavailable(None);
    };

    let (page, ()) = tokio::join!(fixture.request(&mark, 100, MINUTE), recover);
    assert_complete(&page.unwrap(), &[]);
    assert_eq!(began.elapsed().as_secs(), 60);

    let close = async {
        sleep(Duration::from_secs(1)).await;
        fixture.querier.close();
    };
    let (page, ()) = tokio::join!(fixture.request(&mark, 100, MINUTE), close);
    assert_complete(&page.unwrap(), &[]);
    assert_eq!(began.elapsed().as_secs(), 61);
}

#[tokio::test(start_paused = true)]
async fn waits_are_bounded() {
    let fixture = Fixture::new(&[0]);
    let mark = fixture.mark().await;

    let waits = (0..=MAX_WAITS / 2).map(|_| fixture.request(&mark, 1, MINUTE));
    let answers = futures_util::future::join_all(waits).await;
    let refused = answers.iter().filter(|answer| matches!(answer, Err(Error::TooManyWaits { .. })));
    assert_eq!(refused.count(), 1);
    assert_eq!(fixture.querier.metrics().arrivals.get(), 0);
    assert!(fixture.request(&mark, 1, Duration::ZERO).await.is_ok());
}

#[derive(Clone, Debug)]
enum Step {
    Push { log: usize, tenant: &'static str, lines: usize },
    Read { limit: usize },
    Trim { log: usize },
    Fail { log: usize, is_away: bool },
}

fn step() -> impl Strategy<Value = Step> {
    let tenant = prop_oneof![Just("a"), Just("b"), Just("foreign")];
    prop_oneof![
        4 => (0..3_usize, tenant, 1..5_usize).prop_map(|(log, tenant, lines)| Step::Push { log, tenant, lines }),
        4 => (1..6_usize).prop_map(|limit| Step::Read { limit }),
        1 => (0..3_usize).prop_map(|log| Step::Trim { log }),
        1 => (0..3_usize, any::<bool>()).prop_map(|(log, is_away)| Step::Fail { log, is_away }),
    ]
}

async fn check_pages(steps: Vec<Step>) {
    let fixture = Fixture { tenants: TenantIds::parse("a|b").unwrap(), ..Fixture::new(&[0, 1, 2]) };
    let mut mark = fixture.mark().await;
    let mut heads = [0; 3];
    let mut pushed = Vec::new();
    let mut seen = Vec::new();

    for (number, step) in steps.into_iter().enumerate() {
        match step {
            Step::Push { log, tenant, lines } => {
                let lines: Vec<_> = (0..lines).map(|line| format!("{tenant} {number} {line}")).collect();
                fixture.push_as(tenant, log, &lines.iter().map(String::as_str).collect::<Vec<_>>());
                heads[log] += 1;
                if tenant != "foreign" {
                    pushed.extend(lines);
                }
            }
            Step::Read { limit } => {
                let page = fixture.request(&mark, limit, Duration::ZERO).await.unwrap();
                for (line, text) in &page.lines {
                    assert!(text.starts_with(line.labels.get(crate::TENANT_LABEL).unwrap().as_bytes()));
                }
                seen.extend(texts(&page));

                assert!(page.lines.len() <= limit && (!page.has_more || !page.lines.is_empty()));
                assert!(page.has_more || !page.warnings.is_empty() || seen.len() == pushed.len());
                mark = page.mark;
            }
            Step::Trim { log } => fixture.flush_and_trim(log, heads[log]),
            Step::Fail { log, is_away } => fixture.logs[log].set_unavailable(is_away.then_some("away")),
        }
    }

    for log in &fixture.logs {
        log.set_unavailable(None);
    }
    let rest = fixture.read(&mark).await;
    seen.extend(texts(&rest));

    seen.sort();
    pushed.sort();
    assert_eq!(seen, pushed);
    assert_eq!(rest.warnings, [""; 0]);
}

proptest! {
    #[test]
    fn pages_have_each_line_once(steps in proptest::collection::vec(step(), 0..60)) {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build().unwrap();
        runtime.block_on(check_pages(steps));
    }
}
