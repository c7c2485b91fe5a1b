//! Tails of several tenants, which share the label set of a log.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use proptest::prelude::*;
use tailwater_logql::LogQuery;
use tailwater_logql::ast::{LogExpr, MatchOp, Matcher};
use tailwater_model::{Clock, Limits, Seq, TenantId, TenantIds, TenantLimits, Timestamp};
use tailwater_visibility::Views;

use crate::tail::tests::session::{SECOND, TailFixture, drain, everything, lines_of, numbers, request, world_with};
use crate::{Config, EndReason, Error, OnSlow, Session, SessionEvent, TENANT_LABEL, TailRequest};

/// Limits by tenant. Other tenants have the defaults.
struct PerTenant(Vec<(TenantId, Arc<Limits>)>);

impl TenantLimits for PerTenant {
    fn limits(&self, tenant: &TenantId) -> Arc<Limits> {
        self.0.iter().find(|(id, _)| id == tenant).map(|(_, limits)| Arc::clone(limits)).unwrap_or_default()
    }
}

fn id(tenant: &str) -> TenantId {
    TenantId::parse(tenant).unwrap()
}

fn world(logs: u128, config: Config) -> TailFixture {
    world_with(logs, config, Arc::new(PerTenant(Vec::new())))
}

fn tail_of(tenants: &str, delay: Duration) -> TailRequest {
    TailRequest { views: Views::unrestricted(TenantIds::parse(tenants).unwrap()), owner: None, ..request(delay) }
}

/// Returns a tail with a matcher on the tenant.
fn tail_where(tenants: &str, op: MatchOp, value: &str) -> TailRequest {
    let mut expr: LogExpr = everything();
    expr.selector.push(Matcher { name: TENANT_LABEL.to_owned(), op, value: value.into() });
    let query = Arc::new(LogQuery::compile(&expr).unwrap());
    TailRequest { expr, query, ..tail_of(tenants, Duration::ZERO) }
}

/// Pushes numbered lines of these tenants in turn.
fn push(w: &TailFixture, tenants: &[&str], range: std::ops::Range<i64>) {
    for i in range {
        let now = 1000 * SECOND + i;
        w.clock.set(Timestamp(now));
        let tenant = tenants[i as usize % tenants.len()];
        w.logs[0].push_as(tenant, now, &[(now, &format!("line {i}"))]);
    }
}

/// Returns the lines of a frame with their tenants.
fn named_lines_of(frame: &[u8]) -> Vec<(String, String)> {
    let frame: serde_json::Value = serde_json::from_slice(frame).unwrap();
    let of_stream = |stream: &serde_json::Value| -> Vec<(String, String)> {
        let tenant = stream["stream"][TENANT_LABEL].as_str().unwrap();
        let values = stream["values"].as_array().unwrap().iter();
        values.map(|v| (tenant.to_owned(), v[1].as_str().unwrap().to_owned())).collect()
    };
    frame["streams"].as_array().unwrap().iter().flat_map(of_stream).collect()
}

/// Like [`drain`], with tenants.
async fn drain_named(session: &mut Session) -> Vec<(String, String)> {
    let mut all = Vec::new();
    while let Ok(SessionEvent::Frame(frame)) = tokio::time::timeout(Duration::from_secs(5), session.next()).await {
        all.extend(named_lines_of(&frame));
    }
    all
}

#[tokio::test(start_paused = true)]
async fn lines_are_labelled_with_their_tenant() {
    let w = world(1, Config::default());
    push(&w, &["a", "b", "c"], 0..9);
    let mut both = w.querier.tail(tail_of("a|c", Duration::ZERO)).await.unwrap();
    let mut one = w.querier.tail(tail_of("a", Duration::ZERO)).await.unwrap();
    push(&w, &["a", "b", "c"], 9..18);
    let of = |tenants: &[&str]| -> Vec<(String, String)> {
        let all = (0..18).map(|i| (["a", "b", "c"][i % 3].to_owned(), format!("line {i}")));
        all.filter(|(tenant, _)| tenants.contains(&tenant.as_str())).collect()
    };
    assert_eq!(drain_named(&mut both).await, of(&["a", "c"]));
    let texts: Vec<String> = of(&["a"]).into_iter().map(|(_, line)| line).collect();
    let SessionEvent::Frame(frame) = one.next().await else { panic!() };
    assert!(!String::from_utf8_lossy(&frame).contains(TENANT_LABEL), "tails of one tenant have no such label");
    assert_eq!(lines_of(&frame).0, texts[..3]);
    assert_eq!(drain(&mut one).await.0, texts[3..]);
}

#[tokio::test(start_paused = true)]
async fn history_limit_covers_all_tenants() {
    let w = world(2, Config::default());
    push(&w, &["a", "b"], 0..100);
    w.logs[1].push_as("a", 1000 * SECOND, &[(1000 * SECOND + 98, "elsewhere")]);
    let mut tail = w.querier.tail(TailRequest { limit: 4, ..tail_of("a|b", Duration::ZERO) }).await.unwrap();
    let lines: Vec<_> = drain_named(&mut tail).await.into_iter().map(|(tenant, line)| tenant + " " + &line).collect();
    assert_eq!(lines[0], "b line 97");
    assert_eq!(lines[3], "b line 99");
    assert!(lines.contains(&"a line 98".to_owned()) && lines.contains(&"a elsewhere".to_owned()), "{lines:?}");
}

#[tokio::test(start_paused = true)]
async fn tenant_matchers_select_among_named_tenants() {
    let w = world(1, Config::default());
    push(&w, &["a", "b", "c"], 0..9);
    for (op, value, wanted) in [
        (MatchOp::Eq, "a", vec!["a"]),
        (MatchOp::Neq, "a", vec!["b"]),
        (MatchOp::Re, "a|c", vec!["a"]),
        (MatchOp::Re, ".*", vec!["a", "b"]),
    ] {
        let mut tail = w.querier.tail(tail_where("a|b", op, value)).await.unwrap();
        let mut tenants: Vec<_> = drain_named(&mut tail).await.into_iter().map(|(tenant, _)| tenant).collect();
        tenants.sort();
        tenants.dedup();
        assert_eq!(tenants, wanted, "{op:?} {value}");
        assert_eq!(w.querier.tails()[0].tenants.to_string(), "a|b");
    }
    let mut none = w.querier.tail(tail_where("a|b", MatchOp::Eq, "c")).await.unwrap();
    push(&w, &["a", "b", "c"], 9..18);
    assert_eq!(drain(&mut none).await.0, numbers(0..0), "no tenant matches");
    w.logs[0].close();
    let SessionEvent::End(reason) = none.next().await else { panic!("unexpected frame") };
    assert_eq!(reason, EndReason::IngestersGone);
}

fn metric(w: &TailFixture, name: &str) -> u64 {
    let mut registry = prometheus_client::registry::Registry::default();
    w.querier.register_metrics(&mut registry);
    let mut text = String::new();
    prometheus_client::encoding::text::encode(&mut text, &registry).unwrap();
    let line = text.lines().find_map(|line| line.strip_prefix(&format!("tailwater_querier_{name} ")));
    line.unwrap_or_else(|| panic!("no {name} in {text}")).parse().unwrap()
}

#[tokio::test(start_paused = true)]
async fn equal_tails_share_feed() {
    let w = world(1, Config::default());
    let mut tails = Vec::new();
    for tenants in ["a|b", "b|a|a", "a|b|c"] {
        tails.push(w.querier.tail(tail_of(tenants, Duration::ZERO)).await.unwrap());
    }
    tails.push(w.querier.tail(tail_where("a|b|c", MatchOp::Neq, "c")).await.unwrap());
    assert_eq!(metric(&w, "feed_active"), 2);
    push(&w, &["a", "b"], 0..10);
    for tail in &mut tails {
        assert_eq!(drain(tail).await.0, numbers(0..10));
    }
    assert_eq!(metric(&w, "tail_lines_encoded_total"), 20);
}

#[tokio::test(start_paused = true)]
async fn tail_counts_against_limit_of_each_tenant() {
    let limits = |tails| Arc::new(Limits { max_concurrent_tail_requests: tails, ..Limits::default() });
    let limits = PerTenant(vec![(id("a"), limits(3)), (id("b"), limits(1)), (id("c"), limits(0))]);
    let w = world_with(1, Config::default(), Arc::new(limits));
    let both = w.querier.tail(tail_of("a|b|c", Duration::ZERO)).await.unwrap();
    for tenants in ["b", "b|c", "a|b"] {
        let refused = w.querier.tail(tail_of(tenants, Duration::ZERO)).await.err().expect("one too many");
        assert_eq!(refused.to_string(), "max concurrent tail requests limit exceeded, count > limit (2 > 1)");
    }
    let more = [
        w.querier.tail(tail_of("a|c", Duration::ZERO)).await.unwrap(),
        w.querier.tail(tail_of("a", Duration::ZERO)).await.unwrap(),
    ];
    let refused = w.querier.tail(tail_of("a", Duration::ZERO)).await.err().expect("one too many");
    assert!(matches!(refused, Error::TooManyTails { count: 4, limit: 3 }), "{refused}");
    let open: Vec<_> = w.querier.tails().into_iter().map(|tail| tail.tenants.to_string()).collect();
    assert_eq!(open, ["a|b|c", "a|c", "a"], "each open tail is listed once");
    drop(both);
    assert!(w.querier.tail(tail_of("b", Duration::ZERO)).await.is_ok());
    drop(more);
    assert!(w.querier.tails().is_empty());
}

#[tokio::test(start_paused = true)]
async fn strictest_limits_of_tenants_apply() {
    let limits = |matchers, days: u64| {
        let lookback = Duration::from_secs(days * 86_400);
        let limits =
            Limits { max_streams_matchers_per_query: matchers, max_query_lookback: lookback, ..Limits::default() };
        Arc::new(limits)
    };
    let limits = PerTenant(vec![(id("a"), limits(1, 0)), (id("b"), limits(9, 1))]);
    let w = world_with(1, Config::default(), Arc::new(limits));
    let many = w.querier.tail(tail_where("a|b", MatchOp::Eq, "b")).await.err().expect("too many matchers");
    assert!(matches!(many, Error::TooManyMatchers { count: 2, limit: 1 }), "{many}");
    // The shorter lookback applies to both.
    w.clock.set(Timestamp(200_000 * SECOND));
    for tenant in ["a", "b"] {
        w.logs[0].push_as(tenant, 0, &[(SECOND, "old"), (190_000 * SECOND, "new")]);
    }
    let from_start = |tenants| TailRequest { limit: 10, ..tail_of(tenants, Duration::ZERO) };
    let mut both = w.querier.tail(from_start("a|b")).await.unwrap();
    assert_eq!(drain(&mut both).await.0, ["new", "new"]);
    let mut one = w.querier.tail(from_start("a")).await.unwrap();
    assert_eq!(drain(&mut one).await.0, ["old", "new"]);
    let many_tenants: Vec<_> = (0..257).map(|i| format!("t{i}")).collect();
    let refused =
        w.querier.tail(tail_of(&many_tenants.join("|"), Duration::ZERO)).await.err().expect("too many tenants");
    assert_eq!(refused.to_string(), "a tail is limited to 256 tenants, but the request names 257");
    let many_tenants = &many_tenants[1..].join("|");
    assert!(w.querier.tail(tail_of(many_tenants, Duration::ZERO)).await.is_ok());
}

#[tokio::test(start_paused = true)]
async fn delay_merges_tenants_in_time_order() {
    let w = world(1, Config::default());
    let mut tail = w.querier.tail(tail_of("a|b", Duration::from_secs(2))).await.unwrap();
    let now = 1000 * SECOND;
    w.logs[0].push_as("b", now, &[(now - 10, "second"), (now - 5, "fourth")]);
    w.logs[0].push_as("a", now, &[(now - 20, "first"), (now - 7, "third")]);
    assert!(tokio::time::timeout(Duration::from_secs(1), tail.next()).await.is_err(), "held back");
    w.clock.set(Timestamp(now + 2 * SECOND));
    assert_eq!(drain(&mut tail).await.0, ["first", "second", "third", "fourth"]);
}

#[tokio::test(start_paused = true)]
async fn catch_up_reads_tenants_side_by_side() {
    let w = world(1, Config { feed_ring_bytes: 2000, ..Config::default() });
    let mut slow = w.querier.tail(tail_of("a|b|c", Duration::ZERO)).await.unwrap();
    let mut quick = w.querier.tail(tail_of("a|b|c", Duration::ZERO)).await.unwrap();
    for part in 0..10 {
        push(&w, &["a", "b", "c", "d"], part * 100..(part + 1) * 100);
        drain(&mut quick).await;
    }
    let wanted: Vec<_> = (0..1000).filter(|i| i % 4 != 3).map(|i| format!("line {i}")).collect();
    assert_eq!(drain(&mut slow).await, (wanted, 0));
    push(&w, &["a", "b", "c", "d"], 1000..1004);
    assert_eq!(drain(&mut slow).await.0, numbers(1000..1003), "it is live again");
}

#[tokio::test(start_paused = true)]
async fn trimmed_lines_of_tenants_are_reported_exactly() {
    let w = world(1, Config { feed_ring_bytes: 2000, ..Config::default() });
    let mut slow = w.querier.tail(tail_of("a|b", Duration::ZERO)).await.unwrap();
    let mut quick = w.querier.tail(tail_of("a|b", Duration::ZERO)).await.unwrap();
    for part in 0..10 {
        push(&w, &["a", "b", "c"], part * 99..(part + 1) * 99);
        drain(&mut quick).await;
    }
    w.logs[0].trim(Seq::new(300));
    let (lines, dropped) = drain(&mut slow).await;
    assert_eq!((lines.len(), dropped), (660 - 200, 200));
    assert_eq!(slow.ledger().dropped, 200);
    assert_eq!(metric(&w, "tail_invariant_violations_total"), 0);
    // The feed itself lags for one tenant only.
    w.logs[0].pause(&id("b"), true);
    push(&w, &["a", "b"], 1000..1010);
    assert_eq!(drain(&mut quick).await.0.len(), 5);
    w.logs[0].trim(Seq::new(998));
    w.logs[0].pause(&id("b"), false);
    let (lines, dropped) = drain(&mut quick).await;
    assert_eq!((lines.len(), dropped), (1, 4));
    assert_eq!(quick.ledger().trimmed, 4);
}

#[tokio::test(start_paused = true)]
async fn dropped_lines_are_reported_with_tenant() {
    let w = world(1, Config { feed_ring_bytes: 8000, ..Config::default() });
    let slow = TailRequest { on_slow: OnSlow::Drop, ..tail_of("a|b", Duration::ZERO) };
    let mut slow = w.querier.tail(slow).await.unwrap();
    drain(&mut slow).await;
    for i in 0..200 {
        push(&w, &["a", "b"], i..i + 1);
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    let SessionEvent::Frame(frame) = slow.next().await else { panic!() };
    let dropped: serde_json::Value = serde_json::from_slice(&frame).unwrap();
    let dropped = dropped["dropped_entries"].as_array().unwrap();
    assert!(dropped.len() > 1, "{dropped:?}");
    for (i, entry) in dropped.iter().enumerate() {
        assert_eq!(entry["labels"][TENANT_LABEL], ["a", "b"][i % 2]);
    }
    let (lines, _) = drain(&mut slow).await;
    assert_eq!(lines.len() + dropped.len(), 200);
}

/// Lines by tenant.
type LinesByTenant = BTreeMap<String, Vec<String>>;

fn add_lines(seen: &mut LinesByTenant, frame: &[u8]) {
    for (tenant, line) in named_lines_of(frame) {
        seen.entry(tenant).or_default().push(line);
    }
}

#[derive(Clone, Debug)]
enum Operation {
    Push { log: usize, tenant: usize, lines: i64, skew: i64 },
    Open { tenants: usize },
    Read { session: usize, frames: usize },
    Pause { log: usize, tenant: usize, pause: bool },
}

fn operation() -> impl Strategy<Value = Operation> {
    prop_oneof![
        4 => (0usize..2, 0usize..4, 1i64..30, -3i64..3)
            .prop_map(|(log, tenant, lines, skew)| Operation::Push { log, tenant, lines, skew }),
        1 => (0usize..3).prop_map(|tenants| Operation::Open { tenants }),
        2 => (0usize..4, 1usize..30).prop_map(|(session, frames)| Operation::Read { session, frames }),
        2 => (0usize..2, 0usize..4, any::<bool>()).prop_map(|(log, tenant, pause)| Operation::Pause { log, tenant, pause }),
    ]
}

const TENANTS: [&str; 4] = ["a", "b", "c", "d"];
const NAMED: [&str; 3] = ["a|b", "a|b|c", "b|c"];

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]
    /// Pushes of four tenants, paused follow streams, joins and reads in any order, with any delay
    /// and a frame buffer so small that all sessions lag: each session receives each line of its
    /// tenants once, with the right tenant, and no others.
    #[test]
    fn lines_of_tenants_are_delivered_once(
        delay in prop_oneof![Just(0u64), Just(2)],
        buffer_bytes in prop_oneof![Just(600usize), Just(20_000)],
        operations in prop::collection::vec(operation(), 5..80),
    ) {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build().unwrap();
        runtime.block_on(async {
            let w = world(2, Config { feed_ring_bytes: buffer_bytes, ..Config::default() });
            let mut sessions: Vec<(Session, usize, LinesByTenant)> = Vec::new();
            let mut pushed = LinesByTenant::new();
            let mut number = 0;
            for operation in operations {
                match operation {
                    Operation::Push { log, tenant, lines, skew } => {
                        for _ in 0..lines {
                            w.clock.advance(Duration::from_millis(20));
                            let now = w.clock.now().nanos();
                            let text = format!("line {number:05}");
                            number += 1;
                            w.logs[log].push_as(TENANTS[tenant], now, &[(now + skew * SECOND, &text)]);
                            pushed.entry(TENANTS[tenant].to_owned()).or_default().push(text);
                        }
                        tokio::time::sleep(Duration::from_millis(5)).await;
                    }
                    Operation::Open { tenants } if sessions.len() < 4 => {
                        let tail = tail_of(NAMED[tenants], Duration::from_secs(delay));
                        let session = w.querier.tail(TailRequest { limit: 100_000, ..tail }).await.unwrap();
                        sessions.push((session, tenants, LinesByTenant::new()));
                    }
                    Operation::Open { .. } => {}
                    Operation::Pause { log, tenant, pause } => w.logs[log].pause(&id(TENANTS[tenant]), pause),
                    Operation::Read { session, frames } => {
                        if let Some((session, _, seen)) = sessions.get_mut(session) {
                            for _ in 0..frames {
                                let next = tokio::time::timeout(Duration::from_millis(1), session.next()).await;
                                let Ok(SessionEvent::Frame(frame)) = next else { break };
                                add_lines(seen, &frame);
                            }
                        }
                    }
                }
            }
            for tenant in TENANTS {
                w.logs.iter().for_each(|log| log.pause(&id(tenant), false));
            }
            // The feed first receives the lines of paused streams; then all lines are due.
            tokio::time::sleep(Duration::from_secs(1)).await;
            w.clock.advance(Duration::from_secs(100));
            for (session, tenants, seen) in &mut sessions {
                while let Ok(SessionEvent::Frame(frame)) = tokio::time::timeout(Duration::from_secs(30), session.next()).await {
                    assert_eq!(lines_of(&frame).1, 0);
                    add_lines(seen, &frame);
                }
                seen.values_mut().for_each(|lines| lines.sort());
                let theirs = |tenant: &str| NAMED[*tenants].split('|').any(|named| named == tenant);
                let expected: LinesByTenant = pushed.clone().into_iter().filter(|(tenant, _)| theirs(tenant)).collect();
                assert_eq!(&*seen, &expected);
                let (ledger, total) = (session.ledger(), expected.values().map(|lines| lines.len() as u64).sum::<u64>());
                assert_eq!((ledger.matched, ledger.delivered, ledger.dropped), (total, total, 0));
            }
            assert_eq!(metric(&w, "tail_invariant_violations_total"), 0);
        });
    }
}
