//! Logs that fail, come and go, slow loads, backfill and deletes.

use tailwater_logql::LogQuery;
use tailwater_model::{Seq, SeqRange};

use super::*;

const HOURLY: &str = r#"sum(count_over_time({app="a"}[1h]))"#;

/// Returns the count at the first turn without warnings.
async fn count_once_complete(set: &mut StandingSet) -> f64 {
    for _ in 0..20 {
        let result = next_result(set).await;
        if result.warnings.is_empty() {
            return count(&result.value.unwrap());
        }
    }
    panic!("the warnings stay");
}

#[tokio::test(start_paused = true)]
async fn turns_warn_while_a_log_is_away() {
    let (world, node) = World::with_node();
    let other = world.listed_node();
    let mut set = world.stand(&[COUNT]);
    next_turn(&mut set).await;

    other.set_away(true);
    other.push(&[world.line(0, "unreachable")]).await;
    node.push(&[world.line(0, "reachable")]).await;
    let result = next_result(&mut set).await;
    assert_eq!(count(&result.value.unwrap()), 1.0);
    assert!(matches!(result.warnings.as_slice(), [text] if text.contains("it is away")), "{:?}", result.warnings);

    other.set_away(false);
    assert_eq!((next_count(&mut set).await, world.metrics().loads.get()), (2.0, 1));

    *world.members.coverage.lock() = LogCoverage::Unknown("the store is away".to_owned());
    assert!(next_result(&mut set).await.warnings[0].contains("the store is away"));
}

#[tokio::test(start_paused = true)]
async fn turn_warns_of_a_log_that_was_given_up_unseen() {
    let (world, node) = World::with_node();
    let mut set = world.stand(&[HOURLY]);
    node.push(&[world.line(0, "kept")]).await;
    next_turn(&mut set).await;

    world.members.end(crate::EndedLog { log: tailwater_model::LogId::from_u128(9), head: None, may_have_tenant: true });
    let warnings = next_result(&mut set).await.warnings;
    assert!(warnings.iter().any(|text| text.contains("lines may be missing")), "{warnings:?}");
    assert_eq!(count_once_complete(&mut set).await, 1.0);
}

#[tokio::test(start_paused = true)]
async fn log_of_a_missed_layout_is_loaded() {
    let (world, _node) = World::with_node();
    let mut set = world.stand(&[HOURLY]);
    next_turn(&mut set).await;

    let unseen = world.node();
    unseen.push(&[world.line(0, "elsewhere")]).await;
    world.flush(&unseen).await;
    world.members.layout.store(2, Ordering::Relaxed);
    assert_eq!(count_once_complete(&mut set).await, 1.0);
}

#[tokio::test(start_paused = true)]
async fn log_that_is_away_at_first_is_loaded_later() {
    for is_cluster in [false, true] {
        let world = World::new(is_cluster, Config::default());
        let node = world.listed_node();
        node.push(&[world.line(-1, "before")]).await;
        node.set_away(true);

        let mut set = world.stand(&[COUNT]);
        assert!(!next_result(&mut set).await.warnings.is_empty());
        node.set_away(false);
        assert_eq!(next_count(&mut set).await, 1.0);
    }
}

#[tokio::test(start_paused = true)]
async fn failed_load_is_retried_with_warnings() {
    for is_cluster in [false, true] {
        let world = World::new(is_cluster, Config::default());
        let node = world.listed_node();
        node.push(&[world.line(-1, "before")]).await;
        node.fails_samples.store(true, Ordering::Relaxed);

        let mut set = world.stand(&[COUNT]);
        assert!(!next_result(&mut set).await.warnings.is_empty());
        node.push(&[world.line(0, "meanwhile")]).await;
        assert!(!next_result(&mut set).await.warnings.is_empty());

        node.fails_samples.store(false, Ordering::Relaxed);
        world.querier.flushed_positions().expire(&tenant());
        assert_eq!(count_once_complete(&mut set).await, 2.0);
    }
}

#[tokio::test(start_paused = true)]
async fn slow_load_skips_only_its_own_turns() {
    let (world, node) = World::with_node();
    node.push(&[world.line(-1, "before")]).await;
    node.long_samples_delay.store(35, Ordering::Relaxed);
    let mut slow = world.stand(&[HOURLY, COUNT]);
    let mut quick = world.stand(&[COUNT]);

    for turn in 1..=3 {
        assert_eq!(next_count(&mut quick).await, f64::from(turn));
        assert!(world.clock.now() < Timestamp(BEGIN + i64::from(turn) * 10 * SECOND));
        node.push(&[world.line(1, "meanwhile")]).await;
    }

    for (time, lines) in [(9, 1.0), (39, 4.0)] {
        let turn = next_turn(&mut slow).await;
        assert_eq!(turn.time, Timestamp(BEGIN + time * SECOND));
        assert_eq!(Vec::from_iter(turn.results.iter().map(|result| count(result.value.as_ref().unwrap()))), [lines; 2]);
    }
}

#[tokio::test(start_paused = true)]
async fn endless_load_gives_turns_with_warnings() {
    let (world, node) = World::with_node();
    node.push(&[world.line(-1, "before")]).await;
    node.long_samples_delay.store(200, Ordering::Relaxed);
    let mut set = world.stand(&[HOURLY, COUNT]);

    let results = next_turn(&mut set).await.results;
    assert!(results[0].warnings[0].contains("still being read"));
    assert_eq!((results[1].warnings.len(), count(results[1].value.as_ref().unwrap())), (0, 1.0));
    assert_eq!(count_once_complete(&mut set).await, 1.0);
}

#[tokio::test(start_paused = true)]
async fn logs_come_and_go_without_a_load() {
    let (world, node) = World::with_node();
    let mut set = world.stand(&[COUNT]);
    next_turn(&mut set).await;

    let successor = world.node();
    successor.push(&[world.line(0, "before it is listed")]).await;
    world.list(&successor);
    node.push(&[world.line(0, "its last line")]).await;
    sleep(seconds(2)).await;
    world.flush(&node).await;
    world.unlist(&node);
    assert_eq!((next_count(&mut set).await, world.metrics().loads.get()), (2.0, 1));
}

#[tokio::test(start_paused = true)]
async fn lines_that_only_blocks_have_are_loaded() {
    let (world, node) = World::with_node();
    let vanishing = world.listed_node();
    let mut set = world.stand(&[COUNT]);
    next_turn(&mut set).await;

    node.set_away(true);
    for line in 0..40 {
        node.push(&[world.line(0, &format!("{line} {}", "trimmed ".repeat(100)))]).await;
    }
    world.flush(&node).await;
    node.set_away(false);
    assert_eq!((next_count(&mut set).await, world.metrics().loads.get()), (40.0, 2));

    vanishing.set_away(true);
    vanishing.push(&[world.line(0, "never read from its log")]).await;
    world.flush(&vanishing).await;
    world.unlist(&vanishing);
    assert_eq!(next_count(&mut set).await, 41.0);

    world.list(&vanishing);
    vanishing.set_away(false);
    assert_eq!(next_count(&mut set).await, 41.0);
}

#[tokio::test(start_paused = true)]
async fn backfill_reloads_only_its_windows() {
    let (world, node) = World::with_node();
    let mut set = world.stand(&[HOURLY, COUNT, r#"sum(count_over_time({app="b"}[1h]))"#]);
    next_turn(&mut set).await;

    node.push_as(PushMode::Backfill, &[world.line(-1800, "old")]).await;
    assert_eq!((next_count(&mut set).await, world.metrics().loads.get()), (1.0, 4));
}

#[tokio::test(start_paused = true)]
async fn logs_and_blocks_report_skipped_backfill() {
    let (world, node) = World::with_node();
    let unselected = TestLine { stream: r#"{app="b"}"#.to_owned(), ..world.line(-900, "other") };
    let lines = [world.line(-300, "first"), world.line(-100, "last"), unselected];
    node.push_as(PushMode::Backfill, &lines).await;

    let request = ReadRequest {
        view: world.views.of(&tenant()),
        query: Arc::new(LogQuery::parse(r#"{app="a"}"#).unwrap()),
        detect_level: false,
        range: SeqRange::new(Seq::BEGINNING, Seq::new(1)),
        max_bytes: 1000,
    };
    let from_log = node.read(request.clone()).await.unwrap();
    world.flush(&node).await;
    let blocks = world.blocks.through(Arc::default(), node.log_id(), std::time::Instant::now());

    for chunk in [from_log, blocks.read(request).await.unwrap()] {
        let [span] = chunk.backfill.spans() else { panic!("{chunk:?}") };
        assert_eq!(span.stream.as_ref().and_then(|stream| stream.get("app")), Some("a"));
        assert_eq!((span.first, span.last, chunk.batch.lines.len()), (lines[0].time, lines[1].time, 0));
    }
}

#[tokio::test(start_paused = true)]
async fn constant_backfill_does_not_starve_turns() {
    let (world, node) = World::with_node();
    node.push(&[world.line(-1, "before")]).await;
    node.long_samples_delay.store(15, Ordering::Relaxed);
    let mut set = world.stand(&[HOURLY]);

    let backfill = async {
        for line in 0..100 {
            sleep(seconds(1)).await;
            node.push_as(PushMode::Backfill, &[world.line(-1800, &line.to_string())]).await;
        }
    };
    let turns = async {
        for _ in 0..3 {
            let turn = next_turn(&mut set).await;
            let pushed_before = (turn.time.nanos() - BEGIN) / SECOND;
            assert!(count(turn.results[0].value.as_ref().unwrap()) >= pushed_before as f64);
            assert_eq!(turn.results[0].warnings, [""; 0]);
        }
    };
    tokio::select! {
        () = backfill => panic!("too few turns"),
        () = turns => {}
    }
}

#[tokio::test(start_paused = true)]
async fn delete_requests_hide_old_and_new_lines() {
    let (world, node) = World::with_node();
    let mut set = world.stand(&[COUNT]);
    next_turn(&mut set).await;
    node.push(&[world.line(0, "secret"), world.line(0, "public")]).await;
    assert_eq!(next_count(&mut set).await, 2.0);

    let id = world.delete(r#"{app="a"} |= "secret""#, Timestamp(BEGIN), world.clock.now()).await;
    for _ in 0..3 {
        assert_eq!(next_count(&mut set).await, 1.0);
    }
    node.push(&[world.line(-35, "late secret"), world.line(0, "later secret")]).await;
    assert_eq!(next_count(&mut set).await, 2.0);

    world.deletes.cancel(&tenant(), &id, false).await.unwrap();
    assert_eq!(next_count(&mut set).await, 4.0);
}

#[tokio::test(start_paused = true)]
async fn windows_beyond_retention_are_loaded_regularly() {
    let (world, _node) = World::with_node();
    world.change_limits(|limits| limits.retention_period = seconds(1800));
    let mut set = world.querier.stand(world.request(&[HOURLY, COUNT], 60));
    for _ in 0..15 {
        next_turn(&mut set).await;
    }
    assert_eq!(world.metrics().loads.get(), 3);
}
