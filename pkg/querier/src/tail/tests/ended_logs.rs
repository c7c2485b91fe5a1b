//! Tails report each log that was given up once, and no log that was flushed.

use std::sync::Arc;
use std::time::Duration;

use serde_json::Value;
use tailwater_model::{Clock as _, Limits, Seq};
use tailwater_wire::log::{LogReader, OWNER_IS_LEAVING};
use tokio::time::{sleep, timeout};

use super::resume::{ResumeFixture, numbers, push, resume, tail};
use super::session::lines_of;
use crate::testing::TestLogSet;
use crate::{Config, EndedLog, OnSlow, Querier, Session, SessionEvent, StaticLogSet, TailRequest};

/// Exceeds the time for which a resumed tail waits for logs.
const QUIET_TIME: Duration = Duration::from_secs(200);

/// The content of some frames.
#[derive(Debug, Default)]
pub(super) struct Received {
    pub(super) lines: Vec<String>,
    /// Reasons of the dropped entries that have one.
    pub(super) losses: Vec<String>,
    /// Types of the notices.
    pub(super) notices: Vec<String>,
    pub(super) resumed: Vec<bool>,
    pub(super) tokens: Vec<String>,
}

pub(super) async fn receive(session: &mut Session) -> Received {
    let mut received = Received::default();
    while let Ok(SessionEvent::Frame(frame)) = timeout(QUIET_TIME, session.next()).await {
        received.lines.extend(lines_of(&frame).0);

        let frame: Value = serde_json::from_slice(&frame).unwrap();
        received.losses.extend(texts(&frame["dropped_entries"], "/labels/reason"));
        received.notices.extend(texts(&frame["notices"], "/type"));
        received.resumed.extend(frame["resumed"].as_bool());
        received.tokens.extend(frame["resume"].as_str().map(str::to_owned));
    }
    received
}

fn texts(list: &Value, pointer: &str) -> Vec<String> {
    let items = list.as_array().into_iter().flatten();
    items.filter_map(|item| item.pointer(pointer)?.as_str()).map(str::to_owned).collect()
}

pub(super) async fn receive_after(querier: &Arc<Querier>, token: &str) -> Received {
    receive(&mut resume(querier, &tail("t", 0), token).await).await
}

/// Returns the token of a tail that has received line 0 from the first log.
pub(super) async fn first_token(fixture: &ResumeFixture, querier: &Arc<Querier>) -> String {
    let mut session = querier.tail(tail("t", 0)).await.unwrap();
    push(fixture, 0, 0..1);
    receive(&mut session).await.tokens.pop().unwrap()
}

fn given_up(fixture: &ResumeFixture) -> EndedLog {
    EndedLog { log: fixture.logs[1].log_id(), head: None, may_have_tenant: true }
}

pub(super) fn flushed(fixture: &ResumeFixture, head: u64) -> EndedLog {
    EndedLog { head: Some(Seq::new(head)), ..given_up(fixture) }
}

fn give_up_second_log(fixture: &ResumeFixture, log_set: &TestLogSet) {
    fixture.logs[1].set_unavailable(Some("it is away"));
    log_set.end(given_up(fixture));
    log_set.set(&[&fixture.logs[0]]);
}

/// Returns a querier that has started after the end of the second log.
fn querier_after(fixture: &ResumeFixture, ended: EndedLog) -> Arc<Querier> {
    let (querier, log_set) = fixture.querier_and_log_set(&[0], true);
    log_set.end(ended);
    querier
}

#[tokio::test(start_paused = true)]
async fn resumed_tail_reports_a_lost_log_once() {
    // The second token is older than the log.
    for listed in [&[0, 1][..], &[0]] {
        let fixture = ResumeFixture::new(2, 1 << 20);
        let token = first_token(&fixture, &fixture.querier(listed, true)).await;
        push(&fixture, 1, 1..3);

        let querier = querier_after(&fixture, given_up(&fixture));
        let mut session = resume(&querier, &tail("t", 0), &token).await;
        let mut received = receive(&mut session).await;
        assert_eq!(received.resumed, [false]);
        assert_eq!(received.losses, ["log_gone"]);
        assert_eq!(received.lines, numbers(1..3), "blocks have them");

        push(&fixture, 0, 3..4);
        received.tokens.extend(receive(&mut session).await.tokens);
        push(&fixture, 0, 4..5);
        for token in &received.tokens {
            let again = receive_after(&querier_after(&fixture, given_up(&fixture)), token).await;
            assert!(again.losses.is_empty() && again.resumed == [true], "{again:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn log_lost_before_the_tail_is_not_reported() {
    let fixture = ResumeFixture::new(2, 1 << 20);
    let token = first_token(&fixture, &querier_after(&fixture, given_up(&fixture))).await;
    push(&fixture, 0, 1..2);

    let received = receive_after(&querier_after(&fixture, given_up(&fixture)), &token).await;
    assert!(received.losses.is_empty() && received.resumed == [true], "{received:?}");
}

#[tokio::test(start_paused = true)]
async fn token_of_earlier_release_ignores_old_losses() {
    for (listed, expected) in [(&[0, 1][..], 1), (&[0][..], 0)] {
        let fixture = ResumeFixture::new(2, 1 << 20);
        let (querier, log_set) = fixture.querier_and_log_set(listed, true);
        log_set.lost_logs.send_replace(None);
        let token = first_token(&fixture, &querier).await;

        let received = receive_after(&querier_after(&fixture, given_up(&fixture)), &token).await;
        assert_eq!(received.losses.len(), expected, "{received:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn lost_log_of_other_tenants_is_not_reported() {
    let fixture = ResumeFixture::new(2, 1 << 20);
    let (querier, log_set) = fixture.querier_and_log_set(&[0], true);
    let mut open = querier.tail(tail("t", 0)).await.unwrap();
    let token = first_token(&fixture, &querier).await;

    log_set.end(EndedLog { may_have_tenant: false, ..given_up(&fixture) });
    assert!(receive(&mut open).await.losses.is_empty());
    assert!(receive_after(&querier, &token).await.losses.is_empty());
}

#[tokio::test(start_paused = true)]
async fn waiting_tail_reports_a_lost_log_once() {
    for request in [tail("t", 0), tail("t|u", 0), TailRequest { notices: true, ..tail("t", 0) }] {
        let fixture = ResumeFixture::new(2, 1 << 20);
        let (querier, log_set) = fixture.querier_and_log_set(&[0, 1], true);
        let mut session = querier.tail(request.clone()).await.unwrap();

        let (received, ()) = tokio::join!(receive(&mut session), async {
            sleep(Duration::from_secs(1)).await;
            give_up_second_log(&fixture, &log_set);
        });
        assert_eq!(received.losses, ["log_gone"]);

        let mut again = resume(&querier, &request, received.tokens.last().unwrap()).await;
        assert!(receive(&mut again).await.losses.is_empty());
        let mut later = querier.tail(request).await.unwrap();
        assert!(receive(&mut later).await.losses.is_empty());
    }
}

#[tokio::test(start_paused = true)]
async fn slow_tail_reports_a_lost_log_once() {
    for (on_slow, buffer_bytes) in [(OnSlow::Wait, 1 << 20), (OnSlow::Wait, 2000), (OnSlow::Drop, 2000)] {
        let fixture = ResumeFixture::new(2, buffer_bytes);
        let (querier, log_set) = fixture.querier_and_log_set(&[0, 1], true);
        let mut session = querier.tail(TailRequest { on_slow, limit: 0, ..tail("t", 0) }).await.unwrap();
        for number in 0..20 {
            push(&fixture, 0, number..number + 1);
            sleep(Duration::from_millis(10)).await;
        }

        give_up_second_log(&fixture, &log_set);
        let received = receive(&mut session).await;
        assert_eq!(received.losses, ["log_gone"]);
        assert_eq!(session.ledger().delivered + session.ledger().dropped, 20);

        // The feed has encoded its frames before the loss.
        assert!(receive_after(&querier, received.tokens.last().unwrap()).await.losses.is_empty());
    }
}

#[tokio::test(start_paused = true)]
async fn loss_is_reported_before_the_end_of_a_tail() {
    let fixture = ResumeFixture::new(2, 1 << 20);
    let (querier, log_set) = fixture.querier_and_log_set(&[0, 1], true);
    let mut session = querier.tail(tail("t", 0)).await.unwrap();
    receive(&mut session).await;

    give_up_second_log(&fixture, &log_set);
    session.set_max_duration(Duration::ZERO);

    assert_eq!(receive(&mut session).await.losses, ["log_gone"]);
    assert!(matches!(session.next().await, SessionEvent::End(_)));
}

#[tokio::test(start_paused = true)]
async fn returned_log_is_read_and_lost_anew() {
    let fixture = ResumeFixture::new(2, 1 << 20);
    let (querier, log_set) = fixture.querier_and_log_set(&[0, 1], true);
    let mut session = querier.tail(TailRequest { limit: 0, ..tail("t", 0) }).await.unwrap();
    give_up_second_log(&fixture, &log_set);
    let token = receive(&mut session).await.tokens.pop().unwrap();

    log_set.ended.lock().clear();
    log_set.set(&[&fixture.logs[0], &fixture.logs[1]]);
    fixture.logs[1].set_unavailable(None);
    push(&fixture, 1, 0..2);
    assert_eq!(receive(&mut session).await.lines, numbers(0..2));

    give_up_second_log(&fixture, &log_set);
    assert_eq!(receive(&mut session).await.losses, ["log_gone"]);
    assert_eq!(receive_after(&querier, &token).await.losses, ["log_gone"]);
}

#[tokio::test(start_paused = true)]
async fn log_with_an_unknown_end_is_reported() {
    let fixture = ResumeFixture::new(2, 1 << 20);
    let token = first_token(&fixture, &fixture.querier(&[0, 1], true)).await;

    assert_eq!(receive_after(&fixture.querier(&[0], true), &token).await.losses, ["log_gone"]);
    assert!(receive_after(&querier_after(&fixture, flushed(&fixture, 0)), &token).await.losses.is_empty());
}

#[tokio::test(start_paused = true)]
async fn log_that_stays_unreachable_is_reported() {
    let fixture = ResumeFixture::new(2, 1 << 20);
    let token = first_token(&fixture, &fixture.querier(&[0, 1], true)).await;
    push(&fixture, 1, 1..3);
    let now = fixture.clock.now().nanos();
    fixture.logs[1].push(now, &[(now, "not in blocks")]);
    fixture.logs[1].set_unavailable(Some("it is away"));

    let received = receive_after(&fixture.querier(&[0, 1], true), &token).await;
    assert_eq!(received.lines, numbers(1..3));
    assert_eq!(received.losses, ["log_away"]);
}

#[tokio::test(start_paused = true)]
async fn single_server_reports_its_replaced_log_first() {
    let fixture = ResumeFixture::new(2, 1 << 20);
    let token = first_token(&fixture, &fixture.querier(&[0], false)).await;
    push(&fixture, 1, 1..2);

    let config = Config { resume_secret: Some(b"s".to_vec()), ..Config::default() };
    let log_set = StaticLogSet::new(vec![Arc::clone(&fixture.logs[1]) as Arc<dyn LogReader>]);
    let limits = Arc::new(Arc::new(Limits::default()));
    let querier = Querier::new(config, log_set, limits, Arc::clone(&fixture.clock) as Arc<_>);

    let received = receive_after(&querier, &token).await;
    assert_eq!(received.resumed, [false]);
    assert_eq!(received.losses, ["log_gone"]);
    assert!(receive_after(&querier, &received.tokens[0]).await.losses.is_empty());
}

#[tokio::test(start_paused = true)]
async fn flushed_log_ends_without_a_notice() {
    let fixture = ResumeFixture::new(2, 1 << 20);
    let (querier, log_set) = fixture.querier_and_log_set(&[0, 1], true);
    let mut session = querier.tail(TailRequest { notices: true, limit: 0, ..tail("t", 0) }).await.unwrap();
    push(&fixture, 1, 0..2);
    assert_eq!(receive(&mut session).await.lines, numbers(0..2));

    // With subsets, the follow stream may end before the list has dropped the log.
    log_set.end(flushed(&fixture, 2));
    fixture.logs[1].close();
    sleep(Duration::from_millis(10)).await;
    log_set.set(&[&fixture.logs[0]]);

    let received = receive(&mut session).await;
    assert!(received.notices.is_empty() && received.losses.is_empty(), "{received:?}");
}

#[tokio::test(start_paused = true)]
async fn rest_of_a_flushed_log_comes_from_blocks() {
    for has_answered in [true, false] {
        let fixture = ResumeFixture::new(2, 1 << 20);
        push(&fixture, 1, 0..2);
        fixture.clock.advance(Duration::from_secs(60));
        if !has_answered {
            fixture.logs[1].set_unavailable(Some(OWNER_IS_LEAVING));
        }
        let (querier, log_set) = fixture.querier_and_log_set(&[0, 1], true);
        let mut session = querier.tail(TailRequest { notices: true, limit: 0, ..tail("t", 0) }).await.unwrap();

        fixture.logs[1].set_unavailable(Some(OWNER_IS_LEAVING));
        push(&fixture, 1, 2..5);
        log_set.end(flushed(&fixture, 5));
        log_set.set(&[&fixture.logs[0]]);

        let received = receive(&mut session).await;
        assert_eq!(received.lines, numbers(2..5), "{has_answered}");
        assert!(received.notices.is_empty() && received.losses.is_empty(), "{received:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn flushed_log_that_only_an_older_feed_remembers_is_no_loss() {
    let fixture = ResumeFixture::new(2, 1 << 20);
    let (querier, log_set) = fixture.querier_and_log_set(&[0, 1], true);
    let mut older = querier.tail(tail("t", 0)).await.unwrap();
    push(&fixture, 1, 5..7);
    receive(&mut older).await;

    log_set.end(EndedLog { may_have_tenant: false, ..flushed(&fixture, 2) });
    log_set.set(&[&fixture.logs[0]]);
    fixture.logs[1].set_unavailable(Some("no node has it"));
    fixture.clock.advance(Duration::from_secs(60));
    let token = first_token(&fixture, &fixture.querier(&[0], true)).await;
    push(&fixture, 0, 1..2);

    let received = receive_after(&querier, &token).await;
    assert!(received.losses.is_empty() && received.resumed == [true], "{received:?}");
    assert_eq!(received.lines, numbers(1..2));
}
