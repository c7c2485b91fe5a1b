//! Resumed tails that depend on blocks of which the store may have lost some.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use tailwater_model::Seq;
use tailwater_wire::log::LogReader as _;

use super::ended_logs::{first_token, flushed, receive_after};
use super::resume::{ResumeFixture, numbers, push};
use crate::Querier;
use crate::testing::{TestLog, TestLogSet};

/// The tail has followed the `listed` logs, and has missed three lines of the second log.
async fn interrupted_tail(listed: &[usize]) -> (ResumeFixture, String) {
    let fixture = ResumeFixture::new(2, 1 << 20);
    let token = first_token(&fixture, &fixture.querier(listed, true)).await;
    push(&fixture, 1, 1..4);
    (fixture, token)
}

fn querier_on_empty_store(fixture: &mut ResumeFixture, listed: &[usize]) -> (Arc<Querier>, Arc<TestLogSet>) {
    fixture.blocks.0 = vec![TestLog::new(1), TestLog::new(2)];
    let (querier, log_set) = fixture.querier_and_log_set(listed, true);
    log_set.in_catalog.lock().push(fixture.logs[0].log_id());
    log_set.has_lost_blocks.store(true, Ordering::Relaxed);
    (querier, log_set)
}

/// Returns the lines that come with the report.
async fn assert_is_told_once(querier: &Arc<Querier>, token: &str) -> Vec<String> {
    let received = receive_after(querier, token).await;
    assert!(received.losses.len() == 1 && received.resumed.ends_with(&[false]), "{received:?}");

    let again = receive_after(querier, received.tokens.last().unwrap()).await;
    assert!(again.losses.is_empty(), "{again:?}");
    received.lines
}

#[tokio::test(start_paused = true)]
async fn flushed_log_is_reported() {
    // The second token is older than the log.
    for listed in [&[0, 1][..], &[0]] {
        let (mut fixture, token) = interrupted_tail(listed).await;
        let (querier, log_set) = querier_on_empty_store(&mut fixture, &[0]);
        log_set.end(flushed(&fixture, 3));

        assert_is_told_once(&querier, &token).await;
    }
}

#[tokio::test(start_paused = true)]
async fn start_that_blocks_gave_is_reported() {
    let (mut fixture, token) = interrupted_tail(&[0]).await;
    *fixture.logs[1].flushed_through.lock() = Seq::new(2);
    let (querier, _) = querier_on_empty_store(&mut fixture, &[0, 1]);

    assert_eq!(assert_is_told_once(&querier, &token).await, numbers(3..4));
}

#[tokio::test(start_paused = true)]
async fn trimmed_range_is_reported_and_its_stored_lines_follow() {
    let (fixture, token) = interrupted_tail(&[0, 1]).await;
    fixture.logs[1].trim(Seq::new(2));
    let (querier, log_set) = fixture.querier_and_log_set(&[0, 1], true);
    log_set.has_lost_blocks.store(true, Ordering::Relaxed);

    assert_eq!(assert_is_told_once(&querier, &token).await, numbers(1..4));
}

#[tokio::test(start_paused = true)]
async fn batch_that_a_flush_has_passed_is_reported() {
    let (fixture, token) = interrupted_tail(&[0, 1]).await;
    fixture.logs[1].trim(Seq::new(2));
    let (querier, log_set) = fixture.querier_and_log_set(&[0, 1], true);
    *log_set.lost_batch.lock() = Some((fixture.logs[1].log_id(), Seq::new(2)));

    assert_is_told_once(&querier, &token).await;
}

#[tokio::test(start_paused = true)]
async fn tail_that_needs_no_blocks_is_not_told() {
    let (mut fixture, token) = interrupted_tail(&[0, 1]).await;
    let (querier, _) = querier_on_empty_store(&mut fixture, &[0, 1]);

    let received = receive_after(&querier, &token).await;
    assert!(received.losses.is_empty() && received.resumed == [true], "{received:?}");
    assert_eq!(received.lines, numbers(1..4));
}
