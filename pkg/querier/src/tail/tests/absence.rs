//! Tails whose lines are in logs that their token does not name, or their member does not know.

use std::time::Duration;

use tailwater_model::{Clock as _, Seq};
use tailwater_wire::log::LogReader as _;

use super::resume::{ResumeFixture, next, numbers, push, remaining_lines, resume, tail};
use crate::testing::TestLogSet;
use crate::{EndedLog, SessionEvent, TailRequest};

/// The second log has five lines from before the tail, and ten that the client has missed.
async fn interrupted_tail() -> (ResumeFixture, String) {
    let fixture = ResumeFixture::new(2, 1 << 20);
    push(&fixture, 1, 0..5);
    fixture.clock.advance(Duration::from_secs(600));

    let mut session = fixture.querier(&[0], false).tail(tail("t", 0)).await.unwrap();
    push(&fixture, 0, 5..6);
    let token = next(&mut session, Duration::from_secs(1)).await.unwrap().token;

    fixture.clock.advance(Duration::from_secs(60));
    push(&fixture, 1, 10..20);
    fixture.clock.advance(Duration::from_secs(600));
    (fixture, token)
}

fn end_second_log(fixture: &ResumeFixture, log_set: &TestLogSet) {
    let log = fixture.logs[1].log_id();
    log_set.ended.lock().push(EndedLog { log, head: Some(Seq::new(15)), may_have_tenant: true });
    log_set.in_catalog.lock().push(log);
}

#[tokio::test(start_paused = true)]
async fn log_that_has_ended_is_read_from_blocks() {
    let (fixture, token) = interrupted_tail().await;
    for listed in [&[0][..], &[0, 1]] {
        let (querier, log_set) = fixture.querier_and_log_set(listed, true);
        end_second_log(&fixture, &log_set);

        let mut session = resume(&querier, &tail("t", 0), &token).await;
        let first = next(&mut session, Duration::from_secs(1)).await.unwrap();
        assert_eq!(first.resumed, Some(true));
        let rest = remaining_lines(&mut session).await;
        assert_eq!([first.lines, rest.clone()].concat(), numbers(10..20));

        let mut again = resume(&querier, &tail("t", 0), &first.token).await;
        assert_eq!(remaining_lines(&mut again).await, rest);
    }
}

#[tokio::test(start_paused = true)]
async fn ended_log_waits_for_the_store() {
    let (fixture, token) = interrupted_tail().await;
    let (querier, log_set) = fixture.querier_and_log_set(&[0], true);
    end_second_log(&fixture, &log_set);
    fixture.blocks.0[1].set_unavailable(Some("the store is away"));

    let mut session = resume(&querier, &tail("t", 0), &token).await;
    push(&fixture, 0, 20..21);
    let during = next(&mut session, Duration::from_secs(60)).await.unwrap();
    assert_eq!((during.resumed, during.lines), (Some(true), numbers(20..21)));

    fixture.blocks.0[1].set_unavailable(None);
    assert_eq!(remaining_lines(&mut resume(&querier, &tail("t", 0), &during.token).await).await, numbers(10..20));
    assert_eq!(remaining_lines(&mut session).await, numbers(10..20));
}

#[tokio::test(start_paused = true)]
async fn log_that_the_tenant_has_left_is_read() {
    let (fixture, token) = interrupted_tail().await;
    let (querier, log_set) = fixture.querier_and_log_set(&[0, 1], true);
    log_set.former.lock().push(fixture.logs[1].log_id());
    fixture.logs[1].set_unavailable(Some("it restarts"));

    let mut session = resume(&querier, &tail("t", 0), &token).await;
    assert_eq!(remaining_lines(&mut session).await, [""; 0]);
    fixture.logs[1].set_unavailable(None);
    tokio::time::sleep(Duration::from_secs(5)).await;
    assert_eq!(remaining_lines(&mut session).await, numbers(10..20));
}

#[tokio::test(start_paused = true)]
async fn doubt_about_the_logs_is_noticed() {
    let fixture = ResumeFixture::new(1, 1 << 20);
    let (querier, log_set) = fixture.querier_and_log_set(&[0], true);
    let mut session = querier.tail(TailRequest { notices: true, limit: 0, ..tail("t", 0) }).await.unwrap();

    for (doubt, expected) in [(Some("it may have moved".to_owned()), "it may have moved"), (None, "back")] {
        log_set.doubts.send_replace(doubt);
        let SessionEvent::Frame(frame) = session.next().await else { panic!("the tail has ended") };
        let text = String::from_utf8_lossy(&frame);
        assert!(text.contains(expected) && !text.contains("missing"), "{text}");
    }
}

#[tokio::test(start_paused = true)]
async fn catch_up_is_interrupted_after_every_frame() {
    let fixture = ResumeFixture::new(2, 1 << 20);
    let querier = fixture.querier(&[0, 1], false);
    let mut session = querier.tail(tail("t", 0)).await.unwrap();
    push(&fixture, 0, 0..1);
    let mut token = next(&mut session, Duration::from_secs(1)).await.unwrap().token;
    drop(session);

    // Each batch takes several frames, and the first log has another while the second is sent.
    let missed = numbers(1..1001);
    for (log, batch) in [0, 1, 0, 1].into_iter().zip(missed.chunks(250)) {
        fixture.clock.advance(Duration::from_secs(1));
        let now = fixture.clock.now().nanos();
        fixture.logs[log].push(now, &batch.iter().map(|line| (now, line.as_str())).collect::<Vec<_>>());
    }

    // Only a session that lasts reads its sources in turn.
    let mut delivered = Vec::new();
    for frames in [4].into_iter().chain([1; 20]) {
        let mut session = resume(&querier, &tail("t", 0), &token).await;
        for _ in 0..frames {
            let Some(frame) = next(&mut session, Duration::from_secs(1)).await else { break };
            delivered.extend(frame.lines);
            token = frame.token;
        }
    }
    delivered.sort();
    assert_eq!(delivered, missed);
}
