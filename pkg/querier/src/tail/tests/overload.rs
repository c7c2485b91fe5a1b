//! Tails whose ingester is behind, and tails that share too little memory.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use prometheus_client::registry::Registry;
use tailwater_model::{Clock as _, Limits, TenantIds};
use tailwater_visibility::Views;
use tokio::time::{sleep, timeout};

use super::resume::{ResumeFixture, next, numbers, push, remaining_lines, resume, tail};
use super::session::{TailFixture, drain, request, world_with};
use crate::{Config, Error, ResumeMode, Session, TailRequest};

const BUDGET: usize = 16 << 20;

fn world(logs: u128) -> TailFixture {
    let config = Config { memory_budget_bytes: BUDGET, ..Config::default() };
    world_with(logs, config, Arc::new(Arc::new(Limits { max_concurrent_tail_requests: 0, ..Limits::default() })))
}

fn metric(world: &TailFixture, name: &str) -> f64 {
    let mut registry = Registry::default();
    world.querier.register_metrics(&mut registry);
    let mut text = String::new();
    prometheus_client::encoding::text::encode(&mut text, &registry).unwrap();
    let value = text.lines().find_map(|line| line.strip_prefix(&format!("tailwater_querier_{name} ")));
    value.unwrap().parse().unwrap()
}

/// Pushes lines of 10 KB, and returns them.
fn push_long_lines(world: &TailFixture, count: i64) -> Vec<String> {
    let lines: Vec<_> = (0..count).map(|number| format!("{number:010000}")).collect();
    let now = world.clock.now().nanos();
    for (timestamp, line) in (now..).zip(&lines) {
        world.logs[0].push(now, &[(timestamp, line)]);
    }
    lines
}

async fn open(world: &TailFixture, limit: usize, delay: Duration) -> Result<Session, Error> {
    world.querier.tail(TailRequest { limit, ..request(delay) }).await
}

async fn read_one_frame(session: &mut Session) {
    drop(timeout(Duration::from_secs(1), session.next()).await);
}

#[tokio::test(start_paused = true)]
async fn lag_of_the_slowest_ingester_shows_everywhere() {
    let world = world(2);
    let mut session = open(&world, 0, Duration::ZERO).await.unwrap();
    drain(&mut session).await;

    for (lags, expected) in [([7, 2], 8), ([0, 2], 3), ([0, 0], 0)] {
        for (log, seconds) in world.logs.iter().zip(lags) {
            log.report_lag(Duration::from_secs(seconds));
        }
        sleep(Duration::from_secs(1)).await;

        assert_eq!(session.take_progress().unwrap().behind.as_secs(), expected);
        assert_eq!(session.lag().at(world.clock.now()).as_secs(), expected);
        assert_eq!(world.querier.tails()[0].behind.as_secs(), expected);
        assert_eq!(metric(&world, "tail_lag_seconds") as u64, expected);
    }
}

#[tokio::test(start_paused = true)]
async fn list_has_the_lag_of_a_client_that_reads_nothing() {
    let world = world(1);
    let mut session = open(&world, 0, Duration::ZERO).await.unwrap();
    drain(&mut session).await;
    push_long_lines(&world, 1);
    sleep(Duration::from_secs(1)).await;

    world.clock.advance(Duration::from_secs(9));
    assert_eq!(world.querier.tails()[0].behind, Duration::from_secs(9));
    assert_eq!(metric(&world, "tail_lag_seconds") as u64, 0, "a slow client is no overload");
    drain(&mut session).await;
    assert_eq!(world.querier.tails()[0].behind, Duration::ZERO);
}

#[tokio::test(start_paused = true)]
async fn outage_of_an_ingester_ends_its_lag() {
    let world = world(1);
    let mut session = open(&world, 0, Duration::ZERO).await.unwrap();
    drain(&mut session).await;
    world.logs[0].report_lag(Duration::from_secs(1));
    sleep(Duration::from_secs(1)).await;
    assert!(metric(&world, "tail_lag_seconds") > 0.0);

    world.logs[0].set_unavailable(Some("cut"));
    drain(&mut session).await;
    assert_eq!(metric(&world, "tail_lag_seconds") as u64, 0);
}

#[tokio::test(start_paused = true)]
async fn quiet_time_before_an_eviction_is_no_lag() {
    let world = world(1);
    let mut session = open(&world, 0, Duration::ZERO).await.unwrap();
    drain(&mut session).await;

    world.clock.advance(Duration::from_mins(40));
    push_long_lines(&world, 1000);
    sleep(Duration::from_secs(2)).await;
    world.clock.advance(Duration::from_secs(2));
    assert_eq!(session.lag().at(world.clock.now()).as_secs(), 2);
}

#[tokio::test(start_paused = true)]
async fn client_that_keeps_up_needs_no_catch_up_beside_slow_ones() {
    let world = world(1);
    let mut fast = open(&world, 0, Duration::ZERO).await.unwrap();
    let mut slow = Vec::new();
    for notices in [false, true] {
        let request = TailRequest { limit: 0, notices, resume: ResumeMode::WithTokens, ..request(Duration::ZERO) };
        slow.push(world.querier.tail(request).await.unwrap());
    }

    for _round in 0..10 {
        world.clock.advance(Duration::from_secs(1));
        let lines = push_long_lines(&world, 60);
        assert!(drain(&mut fast).await.0 == lines);
    }
    assert_eq!(world.querier.metrics().catch_ups.get(), 0);
}

#[tokio::test(start_paused = true)]
async fn histories_wait_for_memory_and_are_whole() {
    let world = world(1);
    let lines = push_long_lines(&world, 100);
    let mut sessions = Vec::new();
    for _ in 0..20 {
        let mut session = open(&world, 100, Duration::ZERO).await.unwrap();
        read_one_frame(&mut session).await;
        sessions.push(session);
    }
    assert!(metric(&world, "tail_memory_waiting") >= 10.0);
    assert!(metric(&world, "tail_memory_bytes") <= (BUDGET / 2) as f64);

    for (received, dropped) in join_all(sessions.iter_mut().map(drain)).await {
        assert!(lines.ends_with(&received) && received.len() > 90 && dropped == 0);
    }
    assert!(sessions.iter().all(|session| session.ledger().delivered == 100));
    assert_eq!(metric(&world, "tail_memory_bytes") as u64, 0);
}

#[tokio::test(start_paused = true)]
async fn only_a_tenant_whose_tails_have_waited_for_long_is_rejected() {
    let world = world(1);
    push_long_lines(&world, 100);
    let mut sessions = Vec::new();
    let error = loop {
        match open(&world, 100, Duration::ZERO).await {
            Ok(mut session) => {
                read_one_frame(&mut session).await;
                sessions.push(session);
            }
            Err(error) => break error,
        }
    };
    assert!(matches!(error, Error::NoTailMemory) && sessions.len() > 30, "{error} after {}", sessions.len());

    let views = Views::unrestricted(TenantIds::parse("other").unwrap());
    let now = world.clock.now().nanos();
    world.logs[0].push_as("other", now, &[(now, "its line")]);
    let mut other = world.querier.tail(TailRequest { views, limit: 10, ..request(Duration::ZERO) }).await.unwrap();
    assert_eq!(drain(&mut other).await.0, ["its line"]);

    sessions.clear();
    assert!(open(&world, 100, Duration::ZERO).await.is_ok());
}

#[tokio::test(start_paused = true)]
async fn slow_and_delayed_tails_share_their_buffers_and_lose_nothing() {
    let world = world(1);
    let mut sessions = Vec::new();
    for seconds in 0..10 {
        sessions.push(open(&world, 0, Duration::from_secs(seconds)).await.unwrap());
    }
    let lines = push_long_lines(&world, 200);
    sleep(Duration::from_secs(1)).await;
    let held = metric(&world, "tail_memory_bytes");
    // The capacity of buffers, and the least that each ring and each merger may keep.
    let limit = BUDGET / 4 + sessions.len() * 2 * (128 << 10);
    assert!(held > 0.0 && held <= limit as f64, "{held}");

    world.clock.advance(Duration::from_secs(10));
    sleep(Duration::from_secs(10)).await;
    for (received, dropped) in join_all(sessions.iter_mut().map(drain)).await {
        assert!(received == lines && dropped == 0, "{} lines", received.len());
    }
    assert!(world.querier.metrics().catch_ups.get() > 0 && world.querier.metrics().forced_lines.get() > 0);
}

#[tokio::test(start_paused = true)]
async fn resumed_tail_does_not_give_up_a_slow_log_that_its_token_lacks() {
    let fixture = ResumeFixture::new(2, 1 << 20);
    let request = tail("t", 0);
    push(&fixture, 1, 0..5);
    fixture.clock.advance(Duration::from_secs(60));
    let mut first = fixture.querier(&[0], false).tail(request.clone()).await.unwrap();
    push(&fixture, 0, 5..6);
    let token = next(&mut first, Duration::from_secs(1)).await.unwrap().token;
    push(&fixture, 1, 6..12);
    fixture.clock.advance(Duration::from_secs(60));

    let querier = fixture.querier(&[0, 1], false);
    let _keeps_feed_open = querier.tail(request.clone()).await.unwrap();
    *fixture.logs[1].state_delay.lock() = Duration::from_secs(2);
    let mut session = resume(&querier, &request, &token).await;
    let frame = next(&mut session, Duration::from_secs(100)).await.unwrap();
    assert!(frame.dropped_entries.is_empty(), "{frame:?}");
    assert_eq!([frame.lines, remaining_lines(&mut session).await].concat(), numbers(6..12));
}
