//! Tails that depend on blocks of which the store may have lost some.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tailwater_model::{Clock as _, Seq};
use tailwater_wire::log::{LogReader as _, OWNER_IS_LEAVING};

use super::ended_logs::{first_token, flushed, receive, receive_after};
use super::resume::{ResumeFixture, next, numbers, push, resume, tail};
use crate::tail::losses::MAX_REPORTED_GAPS;
use crate::testing::{TestLog, TestLogSet};
use crate::{EndedLog, Querier, TailRequest};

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
async fn more_flushed_logs_than_a_token_has_gaps_are_reported_once() {
    let fixture = ResumeFixture::new(MAX_REPORTED_GAPS as u128 + 10, 1 << 20);
    let token = first_token(&fixture, &fixture.querier(&[0], true)).await;
    let (querier, log_set) = fixture.querier_and_log_set(&[0], true);
    log_set.has_lost_blocks.store(true, Ordering::Relaxed);
    for log in &fixture.logs[1..] {
        log_set.end(EndedLog { log: log.log_id(), ..flushed(&fixture, 3) });
    }

    let received = receive_after(&querier, &token).await;
    assert_eq!(received.losses.len(), fixture.logs.len() - 1);
    assert_eq!(receive_after(&querier, received.tokens.last().unwrap()).await.losses, [""; 0]);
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
    *fixture.logs[1].flushed_through.lock() = Seq::new(2);
    fixture.logs[1].trim(Seq::new(2));
    let (querier, log_set) = fixture.querier_and_log_set(&[0, 1], true);
    log_set.has_lost_blocks.store(true, Ordering::Relaxed);

    assert_eq!(assert_is_told_once(&querier, &token).await, numbers(1..4));
}

#[tokio::test(start_paused = true)]
async fn own_tokens_of_a_session_name_the_gap_that_its_feed_reads() {
    let fixture = ResumeFixture::new(2, 1 << 20);
    let token = first_token(&fixture, &fixture.querier(&[0, 1], true)).await;
    // The session has tokens of its own while it waits for the second log.
    let (querier, log_set) = fixture.querier_and_log_set(&[0], true);
    let mut session = resume(&querier, &tail("t", 0), &token).await;
    while next(&mut session, Duration::from_secs(1)).await.is_some() {}

    push(&fixture, 0, 1..251);
    *fixture.logs[0].flushed_through.lock() = Seq::new(250);
    fixture.logs[0].trim(Seq::new(250));
    log_set.has_lost_blocks.store(true, Ordering::Relaxed);
    let mut frames = Vec::new();
    while let Some(frame) = next(&mut session, Duration::from_secs(1)).await {
        frames.push(frame);
    }
    assert!(frames.len() > 2 && frames[0].dropped_entries.len() == 1, "{frames:?}");

    for frame in frames {
        let (querier, log_set) = fixture.querier_and_log_set(&[0, 1], true);
        log_set.has_lost_blocks.store(true, Ordering::Relaxed);
        assert_eq!(receive_after(&querier, &frame.token).await.losses, [""; 0]);
    }
}

#[tokio::test(start_paused = true)]
async fn batch_that_a_flush_has_passed_is_reported() {
    let (fixture, token) = interrupted_tail(&[0, 1]).await;
    *fixture.logs[1].flushed_through.lock() = Seq::new(2);
    fixture.logs[1].trim(Seq::new(2));
    let (querier, log_set) = fixture.querier_and_log_set(&[0, 1], true);
    *log_set.lost_batch.lock() = Some((fixture.logs[1].log_id(), Seq::new(2)));

    assert_is_told_once(&querier, &token).await;
}

#[tokio::test(start_paused = true)]
async fn gap_that_no_flush_has_reached_is_reported() {
    let (fixture, token) = interrupted_tail(&[0, 1]).await;
    fixture.logs[1].trim(Seq::new(2));

    assert_is_told_once(&fixture.querier(&[0, 1], true), &token).await;
}

#[tokio::test(start_paused = true)]
async fn tail_that_needs_no_blocks_is_not_told() {
    let (mut fixture, token) = interrupted_tail(&[0, 1]).await;
    let (querier, _) = querier_on_empty_store(&mut fixture, &[0, 1]);

    let received = receive_after(&querier, &token).await;
    assert!(received.losses.is_empty() && received.resumed == [true], "{received:?}");
    assert_eq!(received.lines, numbers(1..4));
}

#[tokio::test(start_paused = true)]
async fn start_after_a_damaged_batch_is_reported() {
    for has_ended in [false, true] {
        let (mut fixture, token) = interrupted_tail(&[0]).await;
        *fixture.logs[1].flushed_through.lock() = Seq::new(2);
        let (querier, log_set) = querier_on_empty_store(&mut fixture, if has_ended { &[0] } else { &[0, 1] });
        log_set.has_lost_blocks.store(false, Ordering::Relaxed);
        *log_set.lost_batch.lock() = Some((fixture.logs[1].log_id(), Seq::new(2)));
        if has_ended {
            log_set.end(flushed(&fixture, 3));
        }

        assert_is_told_once(&querier, &token).await;
    }
}

#[tokio::test(start_paused = true)]
async fn open_tail_is_told_of_a_log_that_ends_with_a_damaged_batch() {
    for (has_answered, has_blocks) in [(true, true), (true, false), (false, true), (false, false)] {
        let mut fixture = ResumeFixture::new(2, 1 << 20);
        fixture.logs[1].set_unavailable((!has_answered).then_some(OWNER_IS_LEAVING));
        let (querier, log_set) = fixture.querier_and_log_set(&[0, 1], true);
        let mut session = querier.tail(TailRequest { limit: 0, ..tail("t", 0) }).await.unwrap();

        if !has_blocks {
            // The querier keeps the earlier blocks, which stay empty.
            fixture.blocks.0 = vec![TestLog::new(1), TestLog::new(2)];
        }
        fixture.logs[1].set_unavailable(Some(OWNER_IS_LEAVING));
        push(&fixture, 1, 0..3);
        *log_set.lost_batch.lock() = Some((fixture.logs[1].log_id(), Seq::new(2)));
        log_set.end(flushed(&fixture, 3));
        log_set.set(&[&fixture.logs[0]]);

        let received = receive(&mut session).await;
        assert_eq!(received.losses, ["log_trimmed"], "{has_answered} {has_blocks}");
        assert_eq!(received.lines, numbers(0..if has_blocks { 3 } else { 0 }));
    }
}

#[tokio::test(start_paused = true)]
async fn open_tail_is_told_of_a_gap_whose_lines_were_not_counted() {
    let fixture = ResumeFixture::new(1, 1 << 20);
    let mut session = fixture.querier(&[0], false).tail(tail("t", 0)).await.unwrap();
    fixture.logs[0].push(0, &[]);
    fixture.logs[0].trim(Seq::new(1));

    assert_eq!(receive(&mut session).await.losses, ["log_trimmed"]);
}

#[tokio::test(start_paused = true)]
async fn feed_finds_its_start_in_the_blocks_of_an_old_log() {
    for has_new_line in [false, true] {
        let fixture = ResumeFixture::new(2, 1 << 20);
        let (querier, log_set) = fixture.querier_and_log_set(&[1], true);
        log_set.in_catalog.lock().push(fixture.logs[0].log_id());
        let long_ago = fixture.clock.now().nanos();
        fixture.clock.advance(Duration::from_secs(60));
        let mut session = querier.tail(TailRequest { limit: 0, ..tail("t", 0) }).await.unwrap();

        // The log has forgotten when it accepted these batches.
        let second = if has_new_line { fixture.clock.now().nanos() } else { long_ago };
        for (accepted_at, line) in [(long_ago, "before the tail"), (second, "line 00000")] {
            fixture.logs[0].push(i64::MAX, &[(0, "")]);
            fixture.blocks.0[0].push(accepted_at, &[(accepted_at, line)]);
        }
        *fixture.logs[0].flushed_through.lock() = Seq::new(2);
        *fixture.logs[0].watermark.lock() = fixture.clock.now();
        fixture.logs[0].trim(Seq::new(2));
        push(&fixture, 0, 1..2);
        log_set.set(&[&fixture.logs[0], &fixture.logs[1]]);

        let received = receive(&mut session).await;
        assert!(received.losses.is_empty(), "{received:?}");
        assert_eq!(received.lines, numbers(u32::from(!has_new_line)..2));
    }
}

#[tokio::test(start_paused = true)]
async fn no_token_within_a_gap_repeats_its_report() {
    for is_resumed in [false, true] {
        let fixture = ResumeFixture::new(1, 1 << 20);
        let (querier, log_set) = fixture.querier_and_log_set(&[0], true);
        let mut session = querier.tail(TailRequest { limit: 0, ..tail("t", 0) }).await.unwrap();
        let token = session.initial_token().unwrap();

        push(&fixture, 0, 0..5);
        *fixture.logs[0].flushed_through.lock() = Seq::new(4);
        fixture.logs[0].trim(Seq::new(4));
        log_set.has_lost_blocks.store(true, Ordering::Relaxed);
        let received = if is_resumed { receive_after(&querier, &token).await } else { receive(&mut session).await };
        assert_eq!((received.losses.len(), received.lines), (1, numbers(0..5)));

        for token in &received.tokens {
            assert_eq!(receive_after(&querier, token).await.losses, [""; 0], "{is_resumed}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn gap_that_has_grown_is_reported_from_its_earlier_end() {
    let fixture = ResumeFixture::new(1, 1 << 20);
    let (querier, log_set) = fixture.querier_and_log_set(&[0], true);
    let mut token = first_token(&fixture, &querier).await;
    push(&fixture, 0, 1..252);
    log_set.has_lost_blocks.store(true, Ordering::Relaxed);

    let mut ranges = Vec::new();
    for trimmed in [240, 250] {
        let trimmed = Seq::new(trimmed);
        *fixture.logs[0].flushed_through.lock() = trimmed;
        fixture.logs[0].trim(trimmed);

        let mut session = resume(&querier, &tail("t", 0), &token).await;
        let mut frame = next(&mut session, Duration::from_secs(1)).await.unwrap();
        while frame.dropped_entries.is_empty() {
            frame = next(&mut session, Duration::from_secs(1)).await.unwrap();
        }
        let labels = &frame.dropped_entries[0]["labels"];
        ranges.push(format!("{}..{}", labels["after"], labels["through"]));
        token = frame.token;
    }
    assert_eq!(ranges, [r#""1".."240""#, r#""240".."250""#]);
}
