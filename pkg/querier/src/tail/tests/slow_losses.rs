//! Tails whose frames were evicted hear of each loss that a quick tail hears of.

use std::time::Duration;

use tailwater_model::Seq;
use tokio::time::sleep;

use super::ended_logs::{receive, receive_after};
use super::resume::{ResumeFixture, next, numbers, push, tail};
use crate::{OnSlow, ResumeMode, Session, TailRequest};

/// Room for two small frames.
const BUFFER_BYTES: usize = 1200;

/// Opens a tail that reads nothing while its feed misses five lines and gets twenty more.
async fn tail_behind_a_gap(on_slow: OnSlow, has_blocks: bool) -> Session {
    let fixture = ResumeFixture::new(1, BUFFER_BYTES);
    let request = TailRequest { on_slow, limit: 0, resume: ResumeMode::Disabled, ..tail("t", 0) };
    let session = fixture.querier(&[0], has_blocks).tail(request).await.unwrap();

    push(&fixture, 0, 0..5);
    *fixture.logs[0].flushed_through.lock() = Seq::new(5);
    fixture.logs[0].trim(Seq::new(5));
    for line in 5..25 {
        push(&fixture, 0, line..line + 1);
        sleep(Duration::from_secs(1)).await;
    }
    session
}

#[tokio::test(start_paused = true)]
async fn gap_in_an_evicted_frame_is_reported() {
    for on_slow in [OnSlow::Wait, OnSlow::Drop] {
        let mut session = tail_behind_a_gap(on_slow, false).await;

        assert_eq!(receive(&mut session).await.losses, ["log_trimmed"], "{on_slow:?}");
        assert_eq!((session.ledger().trimmed, session.ledger().matched), (5, 20));
    }
}

#[tokio::test(start_paused = true)]
async fn lines_of_a_gap_that_blocks_have_are_not_counted_as_lost() {
    let mut session = tail_behind_a_gap(OnSlow::Wait, true).await;

    let received = receive(&mut session).await;
    assert_eq!(received.lines, numbers(0..25));
    assert_eq!((received.losses.len(), session.ledger().trimmed), (0, 0));
}

#[tokio::test(start_paused = true)]
async fn uncounted_gap_is_reported_after_a_flush_has_passed_it() {
    let fixture = ResumeFixture::new(1, BUFFER_BYTES);
    let mut session = fixture.querier(&[0], true).tail(TailRequest { limit: 0, ..tail("t", 0) }).await.unwrap();
    fixture.blocks.0[0].push(0, &[]);
    fixture.logs[0].push(0, &[]);
    fixture.logs[0].trim(Seq::new(1));
    push(&fixture, 0, 0..300);
    sleep(Duration::from_secs(1)).await;
    *fixture.logs[0].flushed_through.lock() = Seq::new(1);

    assert_eq!(receive(&mut session).await.losses, ["log_trimmed"]);
}

#[tokio::test(start_paused = true)]
async fn tail_that_ends_within_a_catch_up_reports_its_loss() {
    let fixture = ResumeFixture::new(1, BUFFER_BYTES);
    let request = TailRequest { limit: 0, resume: ResumeMode::Disabled, ..tail("t", 0) };
    let mut session = fixture.querier(&[0], false).tail(request).await.unwrap();
    push(&fixture, 0, 0..300);
    sleep(Duration::from_secs(1)).await;
    fixture.logs[0].trim(Seq::new(5));

    session.next().await;
    session.set_max_duration(Duration::ZERO);

    assert_eq!(receive(&mut session).await.losses, ["log_trimmed"]);
}

#[tokio::test(start_paused = true)]
async fn no_token_of_a_catch_up_passes_a_loss_before_its_report() {
    let fixture = ResumeFixture::new(1, BUFFER_BYTES);
    let querier = fixture.querier(&[0], false);
    let mut session = querier.tail(TailRequest { limit: 0, ..tail("t", 0) }).await.unwrap();
    push(&fixture, 0, 0..300);
    sleep(Duration::from_secs(1)).await;
    fixture.logs[0].trim(Seq::new(5));

    let first = next(&mut session, Duration::from_secs(1)).await.unwrap();
    let rest = receive_after(&querier, &first.token).await;

    assert_eq!(first.dropped_entries.len() + rest.losses.len(), 1);
    assert_eq!([first.lines, rest.lines].concat(), numbers(5..300));
}
