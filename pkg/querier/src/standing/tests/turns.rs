//! Turns, early results, late and repeated lines, and limits.

use tailwater_visibility::redact::Patterns;
use tailwater_visibility::{Restriction, RestrictionConfig};

use super::*;
use crate::Lateness;

fn early_set(world: &World, query: &str, offset: u64) -> StandingSet {
    let mut request = world.request(&[query], 60);
    request.queries[0].is_early = true;
    world.querier.stand(StandingRequest { offset: seconds(offset), ..request })
}

/// Returns the value of an early result that comes within some time.
async fn early_within(set: &mut StandingSet, millis: u64) -> Option<f64> {
    match tokio::time::timeout(Duration::from_millis(millis), set.next()).await.ok()? {
        Some(StandingEvent::Early { index: 0, value }) => Some(count(&value)),
        other => panic!("{other:?}"),
    }
}

#[tokio::test(start_paused = true)]
async fn window_is_loaded_once_and_slides() {
    let (world, node) = World::with_node();
    node.push(&[world.line(-585, "leaves after the first turn"), world.line(-5, "stays")]).await;
    world.flush(&node).await;
    node.push(&[world.line(-1, "in the log")]).await;

    let mut set = world.stand(&[COUNT, "vector(7)"]);
    let turn = next_turn(&mut set).await;
    assert_eq!(turn.time, Timestamp(BEGIN + 9 * SECOND));
    assert_eq!(Vec::from_iter(turn.results.iter().map(|result| count(result.value.as_ref().unwrap()))), [3.0, 7.0]);

    node.push(&[world.line(1, "new"), world.line(15, "ahead")]).await;
    assert_eq!([next_count(&mut set).await, next_count(&mut set).await], [3.0, 4.0]);
    assert_eq!(world.metrics().loads.get(), 1);
}

#[tokio::test(start_paused = true)]
async fn equal_aggregations_share_a_window() {
    let (world, node) = World::with_node();
    let mut first = world.stand(&[COUNT]);
    assert_eq!(next_count(&mut first).await, 0.0);
    node.push(&[world.line(0, "x")]).await;

    let mut second = world.stand(&[&format!("{COUNT} * 2")]);
    drop(first);
    assert_eq!(next_count(&mut second).await, 2.0);
    assert_eq!((world.metrics().loads.get(), world.metrics().windows.get()), (1, 1));

    drop(second);
    sleep(seconds(1)).await;
    assert!(world.querier.standing().feeds.lock().is_empty());
    assert_eq!((world.metrics().windows.get(), world.metrics().memory_bytes.get()), (0, 0));

    let mut third = world.stand(&[COUNT]);
    assert_eq!(next_count(&mut third).await, 1.0);
    world.querier.close();
    assert!(third.next().await.is_none());
    assert!(world.stand(&[COUNT]).next().await.is_none());
}

#[tokio::test(start_paused = true)]
async fn new_lines_are_reported_early_once_a_second() {
    let (world, node) = World::with_node();
    let mut set = early_set(&world, r#"sum(count_over_time({app="a"} |= "error" [10m])) > 1"#, 0);
    assert_eq!(early_within(&mut set, 40_000).await, None);

    node.push(&[world.line(0, "error 1")]).await;
    assert_eq!(early_within(&mut set, 2000).await, None, "the result is empty");
    node.push(&[world.line(0, "error 2")]).await;
    assert_eq!(early_within(&mut set, 400).await, Some(2.0));

    node.push(&[world.line(0, "error 3")]).await;
    assert_eq!(early_within(&mut set, 990).await, None);
    assert_eq!(early_within(&mut set, 400).await, Some(3.0));

    node.push(&[world.line(0, "fine")]).await;
    assert_eq!(early_within(&mut set, 3000).await, None);
    assert_eq!(next_count(&mut set).await, 3.0);
}

#[tokio::test(start_paused = true)]
async fn loads_and_backfill_are_not_reported_early() {
    let (world, node) = World::with_node();
    node.push(&[world.line(-5, "before")]).await;
    let mut set = early_set(&world, COUNT, 0);
    assert_eq!(early_within(&mut set, 5000).await, None);

    node.push_as(PushMode::Backfill, &[world.line(-100, "backfill")]).await;
    assert_eq!(early_within(&mut set, 5000).await, None);

    node.push(&[world.line(-200, "live, and older than the set")]).await;
    assert_eq!(early_within(&mut set, 1000).await, Some(3.0));
}

#[tokio::test(start_paused = true)]
async fn new_lines_are_reported_while_their_window_loads() {
    let (world, node) = World::with_node();
    node.push(&[world.line(-5, "before")]).await;
    node.long_samples_delay.store(20, Ordering::Relaxed);
    let mut set = early_set(&world, &COUNT.replace("10m", "1h"), 0);
    assert_eq!(early_within(&mut set, 2000).await, None);

    node.push(&[world.line(0, "new")]).await;
    assert_eq!(early_within(&mut set, 1000).await, Some(1.0));
    assert_eq!(early_within(&mut set, 20_000).await, Some(2.0), "the load has ended");
}

#[tokio::test(start_paused = true)]
async fn turn_that_waits_for_a_load_delays_no_other_early_result() {
    let (world, node) = World::with_node();
    node.push(&[world.line(-5, "before")]).await;
    node.long_samples_delay.store(100, Ordering::Relaxed);
    let mut request = world.request(&[COUNT, &COUNT.replace("10m", "1h")], 60);
    request.queries[0].is_early = true;
    let mut set = world.querier.stand(request);
    assert_eq!(early_within(&mut set, 70_000).await, None);

    node.push(&[world.line(0, "new")]).await;
    assert_eq!(early_within(&mut set, 1000).await, Some(2.0));
    assert_eq!(next_count(&mut set).await, 1.0);
    assert_eq!(early_within(&mut set, 1000).await, Some(2.0));
}

#[tokio::test(start_paused = true)]
async fn line_beyond_the_next_window_is_reported_later() {
    let (world, node) = World::with_node();
    let mut set = early_set(&world, COUNT, 30);
    sleep(seconds(40)).await;
    node.push(&[world.line(0, "x")]).await;

    assert_eq!(next_count(&mut set).await, 0.0);
    assert_eq!(early_within(&mut set, 1000).await, Some(1.0));
}

#[tokio::test(start_paused = true)]
async fn late_lines_count_in_their_own_pane() {
    let (world, node) = World::with_node();
    let mut set = world.stand(&[r#"sum(count_over_time({app="a"}[30s]))"#]);
    for _ in 0..3 {
        next_turn(&mut set).await;
    }

    sleep(seconds(1)).await;
    node.push(&[world.line(-14, "late"), world.line(0, "in time")]).await;
    let result = next_result(&mut set).await;
    assert_eq!(count(&result.value.unwrap()), 2.0);
    assert_eq!(result.late, Lateness { lines: 1, offset_p99: seconds(15) });

    assert_eq!(next_count(&mut set).await, 1.0);
    assert_eq!(world.metrics().loads.get(), 1, "lines out of order need no load");
}

#[tokio::test(start_paused = true)]
async fn repeated_push_counts_once() {
    let (world, node) = World::with_node();
    let other = world.listed_node();
    let mut set = world.stand(&[COUNT]);
    next_turn(&mut set).await;

    let line = world.line(0, "twice in its push");
    let lines = [line.clone(), line.clone(), TestLine { user: Some("u"), ..line }];
    node.push(&lines).await;
    other.push(&lines).await;
    assert_eq!(next_count(&mut set).await, 3.0);
    assert_eq!((world.metrics().repeated_lines.get(), world.metrics().loads.get()), (3, 1));
}

#[tokio::test(start_paused = true)]
async fn forgotten_push_is_recognized_by_its_witness() {
    let world = World::new(true, Config { standing_memory_bytes: 512 << 10, ..Config::default() });
    let node = world.listed_node();
    let mut set = world.stand(&[COUNT]);
    next_turn(&mut set).await;

    let first = [world.line(0, "one"), world.line(0, "two")];
    let out_of_order = world.line(0, "three");
    node.push(&first).await;
    // Both the ingester and the feed forget the lines of the first push.
    for push in 0..150 {
        node.push(&Vec::from_iter((0..6).map(|line| world.line(0, &format!("{push} {line}"))))).await;
        sleep(Duration::from_millis(50)).await;
    }
    node.push(&[out_of_order]).await;
    assert_eq!((next_count(&mut set).await, world.metrics().loads.get()), (903.0, 1));

    node.push(&first).await;
    assert_eq!((next_count(&mut set).await, world.metrics().loads.get()), (903.0, 2));
}

#[tokio::test(start_paused = true)]
async fn restricted_view_counts_only_visible_lines() {
    let (mut world, node) = World::with_node();
    let mut all = world.stand(&[COUNT]);
    let role = RestrictionConfig { lines: r#"!= "secret""#.to_owned(), ..RestrictionConfig::default() };
    let restriction = Restriction::of_role(&role, &Patterns::default()).unwrap().map(Arc::new);
    world.views = Views::new(world.views.tenants().clone(), restriction);

    node.push(&[world.line(0, "old"), world.line(0, "old secret")]).await;
    let mut visible = world.stand(&[COUNT]);
    assert_eq!([next_count(&mut all).await, next_count(&mut visible).await], [2.0, 1.0]);
    node.push(&[world.line(0, "new"), world.line(0, "new secret")]).await;
    assert_eq!([next_count(&mut all).await, next_count(&mut visible).await], [4.0, 2.0]);
}

#[tokio::test(start_paused = true)]
async fn largest_window_is_polled_beyond_the_memory() {
    let world = World::new(true, Config { standing_memory_bytes: 128 << 10, ..Config::default() });
    let node = world.listed_node();
    let mut set = world.stand(&[r#"count(sum by (id) (count_over_time({app="a"} | logfmt [1m])))"#, COUNT]);
    assert!(!next_result(&mut set).await.is_polled);

    node.push(&Vec::from_iter((0..400).map(|id| world.line(0, &format!("id={id}"))))).await;
    let results = next_turn(&mut set).await.results;
    let summary = |result: &TurnResult| (count(result.value.as_ref().unwrap()), result.is_polled);
    assert_eq!(Vec::from_iter(results.iter().map(summary)), [(400.0, true), (400.0, false)]);
    assert!(world.metrics().memory_bytes.get() <= 128 << 10);

    while next_result(&mut set).await.is_polled {
        assert!(world.clock.now() < Timestamp(BEGIN + 700 * SECOND), "the window returns");
    }
    assert_eq!((world.metrics().evictions.get(), world.metrics().polled_windows.get()), (1, 0));
}

#[tokio::test(start_paused = true)]
async fn errors_and_limits_affect_only_their_query() {
    let (world, node) = World::with_node();
    world.change_limits(|limits| {
        limits.max_query_range = seconds(600);
        limits.max_query_series = 1;
    });
    let mut set = world.stand(&[
        r#"sum(rate({app="a"}[1h]))"#,
        r#"sum by (id) (rate({app="a"} | logfmt [1m]))"#,
        r#"rate({app="a"} | json [1m])"#,
        r#"rate({app="a"} |~ "(" [1m])"#,
        COUNT,
    ]);
    node.push(&[world.line(1, "id=1"), world.line(1, "id=2")]).await;

    let results = Vec::from_iter(next_turn(&mut set).await.results.into_iter().map(|result| result.value));
    let is_expected = matches!(
        results.as_slice(),
        [
            Err(Error::RangeTooLong { .. }),
            Err(Error::Evaluation(_)),
            Err(Error::Pipeline(_)),
            Err(Error::Query(_)),
            Ok(_)
        ]
    );
    assert!(is_expected, "{results:?}");

    world.change_limits(|limits| limits.max_query_range = Duration::ZERO);
    assert_eq!(next_count(&mut set).await, 2.0 / 3600.0);
}

#[tokio::test(start_paused = true)]
async fn slow_consumer_gets_the_latest_turns() {
    let (world, _node) = World::with_node();
    let mut set = world.stand(&[COUNT]);
    sleep(seconds(200)).await;

    assert_eq!(next_turn(&mut set).await.time, Timestamp(BEGIN + 49 * SECOND));
    assert_eq!(world.metrics().skipped_turns.get(), 4);
}

#[tokio::test(start_paused = true)]
async fn lookback_cuts_only_longer_windows() {
    let (world, node) = World::with_node();
    node.push(&[world.line(-1200, "old"), world.line(-5, "new")]).await;
    let queries = ["1h", "10m"].map(|range| format!(r#"sum(count_over_time({{app="a"}}[{range}]))"#));
    let mut earlier = world.stand(&[&queries[0], &queries[1]]);
    assert_eq!(next_count(&mut earlier).await, 2.0);

    world.change_limits(|limits| limits.max_query_lookback = seconds(600));
    for mut set in [earlier, world.stand(&[&queries[0], &queries[1]])] {
        let results = next_turn(&mut set).await.results;
        let found = results.iter().map(|result| (count(result.value.as_ref().unwrap()), result.cut_warning.is_some()));
        assert_eq!(Vec::from_iter(found), [(1.0, true), (1.0, false)]);
        assert_eq!(results[0].warnings, [""; 0], "the rule would hold its alerts for ever");
    }
}

#[tokio::test(start_paused = true)]
async fn later_lines_do_not_displace_those_of_a_turn() {
    let (world, node) = World::with_node();
    let mut set = world.stand(&[r#"sum(count_over_time({app="a"} | line_format "<{{__line__}}>" [10m]))"#]);
    next_turn(&mut set).await;

    let texts: Vec<_> =
        (1..=30).map(|second: i64| (second, second.to_string())).filter(|(second, _)| *second != 10).collect();
    node.push(&texts.iter().map(|(second, text)| world.line(*second, text)).collect::<Vec<_>>()).await;
    let turn = next_turn(&mut set).await;

    let found = set.lines_of(0)[0].find(&[&std::collections::BTreeMap::new()], &(Timestamp(0)..turn.time), false);
    assert_eq!(Vec::from_iter(found[0].iter().map(|line| &line.text)), ["<5>", "<6>", "<7>", "<8>", "<9>"]);
}
