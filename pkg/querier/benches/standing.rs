//! Cost of standing queries: `cargo bench -p tailwater-querier`. 1,000 different rules watch 100
//! services. The clock is paused and skips every wait, so each time is that of the work of the
//! querier and of the ingester's reads. Pushes are not measured.

use std::cell::RefCell;
use std::sync::Arc;
use std::time::Duration;

use divan::Bencher;
use divan::counter::ItemsCount;
use futures_util::FutureExt as _;
use tailwater_ingester::Ingester;
use tailwater_logql::ast::Expr;
use tailwater_model::{Clock, Limits, TenantId, TenantIds, Timestamp};
use tailwater_querier::{Config, Querier, StandingEvent, StandingQuery, StandingRequest, StandingSet, StaticLogSet};
use tailwater_visibility::Views;
use tailwater_wire::compress::{BodyLimits, snappy};
use tailwater_wire::push::{self, PushEntry};
use tokio::runtime::{Handle, Runtime};
use tokio::time::Instant;

const SERVICES: usize = 100;
const LINES_PER_SECOND: usize = 20_000;
const LINES_PER_PUSH: usize = 200;
const MINUTE: Duration = Duration::from_secs(60);

/// The rules of a service, with placeholders for its selector and the range.
const RULES: [&str; 10] = [
    r#"sum(count_over_time(APP |= "panic" [RANGE])) > 0"#,
    r#"sum(rate(APP |= "level=error" [RANGE])) > 100"#,
    r#"sum(count_over_time(APP |~ "timeout|refused" [RANGE])) > 1e9"#,
    "sum(bytes_rate(APP [RANGE])) > 1e9",
    "sum by (status) (count_over_time(APP | logfmt | status >= 500 [RANGE])) > 1e9",
    r#"sum(rate(APP | logfmt | level="warn" [RANGE])) / sum(rate(APP [RANGE])) > 0.5"#,
    "avg_over_time(APP | logfmt | unwrap ms [RANGE]) by (app) > 900",
    "max_over_time(APP | logfmt | unwrap ms [RANGE]) by (route) > 5000",
    r#"sum by (route) (rate(APP |= "POST" | logfmt [RANGE])) > 1e9"#,
    "absent_over_time(APP [RANGE])",
];

/// Number of the first rules that report early.
const EARLY_RULES: usize = 5;

fn main() {
    divan::main();
}

struct PausedClock(Instant, Handle);

impl Clock for PausedClock {
    fn now(&self) -> Timestamp {
        let _entered = self.1.enter();
        Timestamp(1_800_000_000_000_000_000).saturating_add(self.0.elapsed())
    }
}

struct Server {
    runtime: Runtime,
    clock: Arc<PausedClock>,
    ingester: Arc<Ingester>,
    querier: Arc<Querier>,
    sets: RefCell<Vec<StandingSet>>,
    rng: RefCell<fastrand::Rng>,
}

impl Server {
    fn new() -> Self {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
        let runtime = runtime.expect("a runtime");
        let clock = Arc::new(PausedClock(runtime.block_on(async { Instant::now() }), runtime.handle().clone()));
        let limits = Limits { ingestion_rate_mb: 1e9, ingestion_burst_size_mb: 1e9, ..Limits::default() };
        let limits = Arc::new(Arc::new(limits));

        let config = tailwater_ingester::Config::default();
        let ingester = Ingester::new(config, Arc::<Arc<Limits>>::clone(&limits), Arc::<PausedClock>::clone(&clock));
        let logs = StaticLogSet::new(vec![Arc::<Ingester>::clone(&ingester)]);
        let querier = Querier::new(Config::default(), logs, limits, Arc::<PausedClock>::clone(&clock));
        Self { runtime, clock, ingester, querier, sets: RefCell::default(), rng: fastrand::Rng::with_seed(1).into() }
    }

    /// Starts one set per service, whose rules take their ranges in turn, and waits for the loads.
    fn stand(&self, ranges: &[&str], has_early_rules: bool) {
        let _entered = self.runtime.enter();
        for service in 0..SERVICES {
            let query = |(number, rule): (usize, &&str)| {
                let text = rule.replace("APP", &format!(r#"{{app="service-{service}"}}"#));
                let text = text.replace("RANGE", ranges[(service + number) % ranges.len()]);
                let Ok(Expr::Metric(expr)) = tailwater_logql::parse(&text) else { panic!("{text} is no metric query") };
                StandingQuery { expr, is_early: has_early_rules && number < EARLY_RULES, keeps_lines: true }
            };
            let views = Views::unrestricted(TenantIds::parse("bench").expect("a tenant"));
            let queries = RULES.iter().enumerate().map(query).collect();
            let request = StandingRequest { views, queries, step: MINUTE, offset: Duration::ZERO };
            self.sets.borrow_mut().push(self.querier.stand(request));
        }
        assert_eq!(self.run_for(MINUTE + Duration::from_secs(1)), SERVICES);
    }

    /// Pushes lines of all services in turn.
    fn push(&self, lines: usize, time: Timestamp) {
        let mut rng = self.rng.borrow_mut();
        let line = |number: usize| {
            let (level, status) = match rng.u8(..100) {
                0 => ("error", 500),
                1..5 => ("warn", 429),
                _ => ("info", 200),
            };
            let text = format!(
                "level={level} method={} route=/api/{} status={status} ms={} trace={:032x} msg=\"request handled\"",
                if rng.u8(..4) == 0 { "POST" } else { "GET" },
                rng.u8(..5),
                rng.u16(..1000),
                rng.u128(..)
            );
            (format!(r#"{{app="service-{}", pod="{}"}}"#, number % SERVICES, rng.u8(..3)), text)
        };
        let lines: Vec<_> = (0..lines).map(line).collect();

        let entry = |text| [PushEntry { timestamp: time, line: str::as_bytes(text), metadata: &[] }];
        let body = push::encode_request(lines.iter().map(|(stream, text)| (stream.as_str(), entry(text))));
        let plain = snappy(&body.expect("a small push"), &BodyLimits::default()).expect("a valid body");
        let decoded = push::decode_protobuf(plain).expect("a valid push");
        let tenant = TenantId::parse("bench").expect("a tenant");
        self.runtime.block_on(async { self.ingester.push(&tenant, decoded, None).await }).expect("no limit");
    }

    /// Lets time pass. Returns the number of turns.
    fn run_for(&self, time: Duration) -> usize {
        self.runtime.block_on(async { tokio::time::sleep(time).await });

        let mut turns = 0;
        for set in self.sets.borrow_mut().iter_mut() {
            while let Some(Some(event)) = set.next().now_or_never() {
                if let StandingEvent::Turn(turn) = event {
                    assert!(turn.results.iter().all(|of| of.value.is_ok() && of.warnings.is_empty() && !of.is_polled));
                    turns += 1;
                }
            }
        }
        turns
    }
}

/// The time of a sample, in seconds, is the share of a core.
#[divan::bench(sample_count = 30, sample_size = 1)]
fn second_of_20_000_lines(bencher: Bencher<'_, '_>) {
    let server = Server::new();
    server.stand(&["5m", "30m", "1h", "6h", "24h"], true);

    let push = || {
        for _ in 0..LINES_PER_SECOND / LINES_PER_PUSH {
            server.push(LINES_PER_PUSH, server.clock.now());
        }
    };
    let bencher = bencher.counter(ItemsCount::new(LINES_PER_SECOND)).with_inputs(push);
    bencher.bench_local_values(|()| server.run_for(Duration::from_secs(1)));
}

/// A minute with one turn of all rules and 20 new lines per service. Every minute of the last day
/// has lines.
#[divan::bench(args = ["1m", "24h"], sample_count = 30, sample_size = 1)]
fn turn_of_1_000_rules(bencher: Bencher<'_, '_>, range: &str) {
    let server = Server::new();
    for age in (0..24 * 60).rev() {
        server.push(SERVICES, server.clock.now().saturating_sub(MINUTE * age));
    }
    server.stand(&[range], false);

    let bencher = bencher.with_inputs(|| server.push(20 * SERVICES, server.clock.now()));
    bencher.bench_local_values(|()| assert_eq!(server.run_for(MINUTE), SERVICES));
}
