//! Random queries and histories, with every turn compared to an instant query.

use fastrand::Rng;

use super::*;

const STEP: u64 = 10;
const TURNS: usize = 25;

const SELECTORS: [&str; 5] =
    [r#"{app="a"}"#, r#"{app="b"}"#, r#"{app="c", pod="1"}"#, r#"{app=~"a|c"}"#, r#"{pod="2", app!="b"}"#];

const FILTERS: [&str; 7] =
    ["", "", r#"|= "error""#, r#"|~ "(?i)WARN""#, r#"!= "info""#, r#"| user="ann""#, r#"| detected_level="error""#];

const LINE_OPERATIONS: [&str; 5] =
    ["rate(", "count_over_time(", "bytes_rate(", "bytes_over_time(", "absent_over_time("];

const VALUE_OPERATIONS: [&str; 11] = [
    "rate(",
    "rate_counter(",
    "sum_over_time(",
    "avg_over_time(",
    "min_over_time(",
    "max_over_time(",
    "stdvar_over_time(",
    "stddev_over_time(",
    "quantile_over_time(0.9, ",
    "first_over_time(",
    "last_over_time(",
];

fn pick<T: Copy>(rng: &mut Rng, items: &[T]) -> T {
    items[rng.usize(..items.len())]
}

fn any_aggregation(rng: &mut Rng) -> String {
    let lines = format!("{} {}", pick(rng, &SELECTORS), pick(rng, &FILTERS));
    let range = format!(
        "[{}s] {}",
        pick(rng, &[3, 10, 25, 30, 67, 120, 3600]),
        pick(rng, &["", "", "offset 7s", "offset 20s"])
    );
    if rng.bool() {
        format!("{}{lines} {range})", pick(rng, &LINE_OPERATIONS))
    } else {
        format!("{}{lines} | logfmt | drop level | unwrap v {range})", pick(rng, &VALUE_OPERATIONS))
    }
}

fn any_query(rng: &mut Rng) -> String {
    let inner = any_aggregation(rng);
    match rng.u8(..5) {
        0 => format!("sum by (app, user) ({inner})"),
        1 => format!("max without (pod) ({inner})"),
        2 => format!("sum({inner}) + sum({})", any_aggregation(rng)),
        3 => format!("sum({inner}) or vector(0)"),
        _ => inner,
    }
}

/// Returns lines with timestamps in a range of seconds from now, which differ in their fractions.
fn any_lines(rng: &mut Rng, world: &World, delays: std::ops::Range<i64>) -> Vec<TestLine> {
    let line = |rng: &mut Rng| TestLine {
        stream: format!(r#"{{app="{}", pod="{}"}}"#, pick(rng, &["a", "b", "c"]), rng.u8(1..3)),
        time: Timestamp(world.clock.now().nanos() + rng.i64(delays.start * SECOND..delays.end * SECOND)),
        text: format!("level={} v={}", pick(rng, &["info", "warn", "error"]), rng.u8(..20)),
        user: pick(rng, &[None, None, Some("ann"), Some("bob")]),
    };
    (0..rng.usize(1..12)).map(|_| line(rng)).collect()
}

struct History {
    world: World,
    nodes: Vec<Arc<Node>>,
    /// Pushes that may be repeated.
    pushes: Vec<Vec<TestLine>>,
    deletes: Vec<String>,
}

impl History {
    async fn change(&mut self, rng: &mut Rng) {
        let Self { world, nodes, pushes, deletes } = self;
        let node = Arc::clone(&nodes[rng.usize(..nodes.len())]);
        let is_cluster = world.is_cluster;

        match rng.u8(..40) {
            0 | 1 => node.push_as(PushMode::Backfill, &any_lines(rng, world, -200..0)).await,
            2..=4 => world.flush(&node).await,
            5 => {
                let start = world.clock.now().saturating_sub(seconds(rng.u64(10..100)));
                let query = format!("{} {}", pick(rng, &SELECTORS), pick(rng, &FILTERS));
                deletes.push(world.delete(&query, start, start.saturating_add(seconds(30))).await);
            }
            6 if !deletes.is_empty() => _ = world.deletes.cancel(&tenant(), &deletes.remove(0), false).await.unwrap(),
            7 | 8 if !pushes.is_empty() => {
                // In a cluster, queries count a repeat once only if both copies are in blocks.
                for node in &*nodes {
                    world.flush(node).await;
                }
                let _closed = node.gate.lock().await;

                // The ingester stores an entry again if the new push has it more often.
                let lines = &pushes[rng.usize(..pushes.len())];
                node.push(&[lines.as_slice(), &lines[..1]].concat()).await;
                world.flush(&node).await;
                pushes.clear();
            }
            9 if is_cluster && nodes.len() < 3 => {
                let new = world.node();
                new.push(&any_lines(rng, world, -3..0)).await;
                if rng.bool() {
                    world.flush(&new).await;
                }
                world.list(&new);
                nodes.push(new);
            }
            10 if nodes.len() > 1 => {
                world.flush(&node).await;
                node.set_away(rng.bool());
                world.unlist(&node);
                nodes.retain(|other| other.log_id() != node.log_id());
            }
            11..=14 => node.push(&any_lines(rng, world, -90..40)).await,
            _ => {
                let lines = any_lines(rng, world, -2..0);
                node.push(&lines).await;
                pushes.push(lines);
            }
        }
    }
}

fn assert_equal(found: &Evaluated, expected: &Evaluated, context: &str) {
    let found = values(found);
    let expected = values(expected);
    let is_close = |a: f64, b: f64| a == b || (a - b).abs() <= 1e-9 * b.abs().max(1.0) || (a.is_nan() && b.is_nan());
    let is_equal =
        found.len() == expected.len() && found.iter().zip(&expected).all(|(a, b)| a.0 == b.0 && is_close(a.1, b.1));
    assert!(is_equal, "{context}\n   found {found:?}\nexpected {expected:?}");
}

/// Returns the number of compared results that have a value.
async fn compare_history(seed: u64) -> usize {
    let rng = &mut Rng::with_seed(seed);
    let world = World::new(!seed.is_multiple_of(4), Config::default());
    let mut history = History { nodes: vec![world.listed_node()], world, pushes: Vec::new(), deletes: Vec::new() };
    for _ in 0..10 {
        history.change(rng).await;
    }

    let mut sets: Vec<(StandingSet, Vec<String>, Duration)> = Vec::new();
    let mut compared = 0;
    let mut turns_since_outage = 0;
    for _ in 0..TURNS {
        if sets.len() < 2 || rng.u8(..8) == 0 {
            let mut queries = Vec::from_iter((0..4).map(|_| any_query(rng)));
            queries.extend(sets.last().map(|(_, shared, _)| shared[0].clone()));
            let offset = seconds(pick(rng, &[0, 0, 4, 15]));
            let set = history.world.querier.stand(StandingRequest { offset, ..history.world.request(&queries, STEP) });
            sets.push((set, queries, offset));
            sets.drain(..sets.len().saturating_sub(3));
        }

        let away = (rng.u8(..10) == 0).then(|| Arc::clone(&history.nodes[0]));
        if let Some(node) = &away {
            node.set_away(true);
            turns_since_outage = 0;
        }
        for _ in 0..rng.usize(..6) {
            history.change(rng).await;
            sleep(Duration::from_millis(rng.u64(..700))).await;
        }

        let mut turns = Vec::new();
        for (set, ..) in &mut sets {
            turns.push(next_turn(set).await);
        }
        if let Some(node) = away {
            node.set_away(false);
            history.world.querier.flushed_positions().expire(&tenant());
        }

        turns_since_outage += 1;
        for (turn, (_, queries, offset)) in turns.iter().zip(&sets) {
            for (result, query) in turn.results.iter().zip(queries) {
                let context = format!("seed {seed}, {query} at {:?} with offset {offset:?}", turn.time);
                if !result.warnings.is_empty() {
                    assert!(turns_since_outage <= 2, "{context}: {:?}", result.warnings);
                    continue;
                }
                let expected = history.world.instant(query, turn.time.saturating_sub(*offset)).await.unwrap();
                assert_equal(result.value.as_ref().unwrap(), &expected, &context);
                compared += usize::from(!values(&expected).is_empty());
            }
        }
    }
    compared
}

#[test]
fn turns_equal_instant_queries() {
    let seeds = match std::env::var("TAILWATER_TEST_SEED").ok().and_then(|seed| seed.parse::<u64>().ok()) {
        Some(seed) => seed..seed + 1,
        None if std::env::var_os("TAILWATER_TEST_LONG").is_some() => 0..100,
        None => 0..4,
    };
    for seed in seeds {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().start_paused(true).build().unwrap();
        let compared = runtime.block_on(Box::pin(compare_history(seed)));
        assert!(compared > TURNS, "seed {seed} compares only {compared} results");
    }
}
