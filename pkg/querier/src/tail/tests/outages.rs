//! Tails whose lines are in blocks while the store is unavailable, and the order of catch-ups.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tailwater_model::{Clock as _, Seq};
use tailwater_wire::log::LogReader as _;
use tokio::time::{Instant, sleep};

use super::ended_logs::receive;
use super::resume::{ResumeFixture, next, numbers, push, remaining_lines, resume, tail};
use crate::tail::request::TokenContent;
use crate::{EndedLog, LogCoverage, OnSlow, Querier, ResumeMode, Session, TailRequest, VerifiedToken};

fn with_notices() -> TailRequest {
    TailRequest { notices: true, limit: 0, ..tail("t", 0) }
}

/// Puts ten lines into the blocks of a store that then fails, and five more into the log.
fn begin_outage(fixture: &ResumeFixture) {
    push(fixture, 0, 0..15);
    *fixture.logs[0].flushed_through.lock() = Seq::new(10);
    fixture.logs[0].trim(Seq::new(10));
    fixture.blocks.0[0].set_unavailable(Some("503"));
}

/// Returns a tail that has met the outage in its feed or in its catch-up.
async fn tail_in_outage(fixture: &ResumeFixture, querier: &Arc<Querier>, is_resumed: bool) -> Session {
    let session = querier.tail(with_notices()).await.unwrap();
    let token = session.initial_token().unwrap();
    let session = (!is_resumed).then_some(session);

    begin_outage(fixture);
    match session {
        Some(session) => session,
        None => resume(querier, &with_notices(), &token).await,
    }
}

#[tokio::test(start_paused = true)]
async fn new_lines_come_first_and_the_others_after_the_outage() {
    for is_resumed in [false, true] {
        let fixture = ResumeFixture::new(1, 1 << 20);
        let querier = fixture.querier(&[0], true);
        let mut session = tail_in_outage(&fixture, &querier, is_resumed).await;

        let during = receive(&mut session).await;
        assert_eq!(during.lines, numbers(10..15), "{is_resumed}");
        // A feed first holds the log back. The store is away before the log is back.
        assert_eq!(during.notices, if is_resumed { &["away"][..] } else { &["away", "away", "back"] });
        assert_eq!(querier.metrics().store_waits.get(), 1);

        fixture.blocks.0[0].set_unavailable(None);
        let after = receive(&mut session).await;
        assert_eq!((after.lines, after.notices), (numbers(0..10), vec!["back".to_owned()]), "{is_resumed}");
        assert!(during.losses.is_empty() && after.losses.is_empty() && !during.resumed.contains(&false));
        assert_eq!(querier.metrics().store_waits.get(), 0);
    }
}

#[tokio::test(start_paused = true)]
async fn every_token_keeps_the_unread_lines() {
    for is_resumed in [false, true] {
        let fixture = ResumeFixture::new(1, 1 << 20);
        let mut session = tail_in_outage(&fixture, &fixture.querier(&[0], true), is_resumed).await;

        let mut received = Vec::new();
        let mut tokens = Vec::new();
        for failure in [Some("503"), None] {
            fixture.blocks.0[0].set_unavailable(failure);
            while let Ok(crate::SessionEvent::Frame(frame)) = tokio::time::timeout(MINUTE, session.next()).await {
                received.extend(super::session::lines_of(&frame).0);
                let frame: serde_json::Value = serde_json::from_slice(&frame).unwrap();
                tokens.extend(frame["resume"].as_str().map(|token| (token.to_owned(), received.clone())));
            }
        }

        assert!(tokens.len() > 10);
        for (token, mut lines) in tokens {
            let querier = fixture.querier(&[0], true);
            let floor = position_for_earlier_releases(&querier, &token);
            let repeated = receive(&mut querier.tail(floor).await.unwrap()).await.lines;
            assert!(numbers(0..15).iter().all(|line| lines.contains(line) || repeated.contains(line)));

            lines.extend(receive(&mut resume(&querier, &with_notices(), &token).await).await.lines);
            lines.sort();
            assert_eq!(lines, numbers(0..15), "{is_resumed}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn log_that_appears_in_an_outage_gives_its_new_lines_first() {
    for is_resumed in [false, true] {
        let fixture = ResumeFixture::new(2, 1 << 20);
        let (querier, log_set) = fixture.querier_and_log_set(&[1], true);
        let mut session = querier.tail(with_notices()).await.unwrap();
        let token = session.initial_token().unwrap();

        begin_outage(&fixture);
        log_set.in_catalog.lock().push(fixture.logs[0].log_id());
        *fixture.logs[0].watermark.lock() = fixture.clock.now();
        // The fixture's clock has advanced with each push.
        sleep(Duration::from_secs(1)).await;
        log_set.set(&[&fixture.logs[1], &fixture.logs[0]]);
        if is_resumed {
            // The first session keeps the feed, which starts the log meanwhile.
            sleep(MINUTE).await;
            session = resume(&querier, &with_notices(), &token).await;
        }

        let during = receive(&mut session).await;
        assert_eq!(during.lines, numbers(10..15), "{is_resumed}");
        fixture.blocks.0[0].set_unavailable(None);
        let after = receive(&mut session).await;
        assert_eq!(after.lines, numbers(0..10), "{is_resumed}");
        assert!(during.losses.is_empty() && after.losses.is_empty());
    }
}

#[tokio::test(start_paused = true)]
async fn gap_before_the_start_of_a_log_reaches_a_tail_that_resumes_on_its_feed() {
    let fixture = ResumeFixture::new(2, 1 << 20);
    let (querier, log_set) = fixture.querier_and_log_set(&[1], true);
    let mut staying = querier.tail(with_notices()).await.unwrap();
    let token = staying.initial_token().unwrap();

    fixture.logs[0].push(fixture.clock.now().nanos(), &[(0, "is in no block")]);
    log_set.in_catalog.lock().push(fixture.logs[1].log_id());
    *fixture.logs[0].flushed_through.lock() = Seq::new(1);
    fixture.logs[0].trim(Seq::new(1));
    log_set.has_lost_blocks.store(true, Ordering::Relaxed);
    log_set.set(&[&fixture.logs[1], &fixture.logs[0]]);
    assert_eq!(receive(&mut staying).await.losses, ["log_trimmed"]);

    let mut resumed = resume(&querier, &with_notices(), &token).await;
    assert_eq!(receive(&mut resumed).await.losses, ["log_trimmed"]);
}

const MINUTE: Duration = Duration::from_secs(60);

/// Returns the request that resumes at the part of a token that does not mention a backlog.
fn position_for_earlier_releases(querier: &Querier, token: &str) -> TailRequest {
    let VerifiedToken(TokenContent::Feed(mut token)) = querier.verify_token(&with_notices(), token).unwrap() else {
        panic!("{token}")
    };
    if let Some(backlog) = token.backlog.take() {
        token.origin = backlog.floor.origin;
        token.resume_point = backlog.floor.resume_point;
    }
    TailRequest { resume: ResumeMode::From(VerifiedToken(TokenContent::Feed(token))), ..with_notices() }
}

#[tokio::test(start_paused = true)]
async fn slow_tail_gets_the_lines_that_its_feed_has_skipped() {
    for on_slow in [OnSlow::Wait, OnSlow::Drop] {
        let fixture = ResumeFixture::new(1, 1200);
        let querier = fixture.querier(&[0], true);
        let request = TailRequest { on_slow, resume: ResumeMode::Disabled, ..with_notices() };
        let mut session = querier.tail(request).await.unwrap();
        begin_outage(&fixture);
        for line in 15..60 {
            push(&fixture, 0, line..line + 1);
            sleep(Duration::from_secs(1)).await;
        }

        let during = receive(&mut session).await;
        assert_eq!(during.lines.last(), numbers(59..60).last());
        fixture.blocks.0[0].set_unavailable(None);
        let after = receive(&mut session).await;
        assert_eq!(after.lines, numbers(0..10), "{on_slow:?}");
        assert!(during.losses.is_empty() && after.losses.is_empty());

        assert_eq!(session.ledger().matched, 60);
        assert_eq!(querier.metrics().ledger_violations.get(), 0);
    }
}

#[tokio::test(start_paused = true)]
async fn tail_without_tokens_reports_its_backlog_when_it_ends() {
    let fixture = ResumeFixture::new(1, 1 << 20);
    let request = TailRequest { resume: ResumeMode::Disabled, ..with_notices() };
    let mut session = fixture.querier(&[0], true).tail(request).await.unwrap();
    begin_outage(&fixture);
    assert!(receive(&mut session).await.losses.is_empty());

    session.set_max_duration(Duration::ZERO);
    assert_eq!(receive(&mut session).await.losses, ["log_trimmed"]);
}

#[tokio::test(start_paused = true)]
async fn silent_store_is_announced_long_before_a_read_fails() {
    let fixture = ResumeFixture::new(1, 1 << 20);
    let mut session = fixture.querier(&[0], true).tail(with_notices()).await.unwrap();
    begin_outage(&fixture);
    fixture.blocks.0[0].set_unavailable(Some("silent"));
    assert_eq!(first_notice(&mut session).await["reason"], "its lines wait for the object store");

    let token = receive(&mut session).await.tokens.pop().unwrap();
    let mut resumed = resume(&fixture.querier(&[0], true), &with_notices(), &token).await;
    assert_eq!(first_notice(&mut resumed).await["what"], "store");
}

async fn first_notice(session: &mut Session) -> serde_json::Value {
    let event = tokio::time::timeout(Duration::from_secs(3), session.next()).await;
    let Ok(crate::SessionEvent::Frame(frame)) = event else { panic!("no frame: {event:?}") };
    serde_json::from_slice::<serde_json::Value>(&frame).unwrap()["notices"][0].take()
}

#[tokio::test(start_paused = true)]
async fn gap_that_the_backlog_continues_is_reported_once() {
    let fixture = ResumeFixture::new(1, 1 << 20);
    let (querier, log_set) = fixture.querier_and_log_set(&[0], true);
    let mut session = querier.tail(with_notices()).await.unwrap();
    begin_outage(&fixture);
    log_set.has_lost_blocks.store(true, Ordering::Relaxed);
    fixture.blocks.0[0].set_unavailable(None);
    fixture.blocks.0[0].fail_after_reads(3);
    assert_eq!(receive(&mut session).await.losses, ["log_trimmed"]);

    fixture.blocks.0[0].set_unavailable(None);
    let after = receive(&mut session).await;
    assert_eq!((after.lines, after.losses), (numbers(3..10), Vec::new()));
}

#[tokio::test(start_paused = true)]
async fn report_of_a_lost_log_covers_the_backlog() {
    let fixture = ResumeFixture::new(2, 1 << 20);
    let (querier, log_set) = fixture.querier_and_log_set(&[0, 1], true);
    let mut session = querier.tail(with_notices()).await.unwrap();
    begin_outage(&fixture);
    assert_eq!(receive(&mut session).await.lines, numbers(10..15));

    log_set.end(EndedLog { log: fixture.logs[0].log_id(), head: None, may_have_tenant: true });
    let report = &next(&mut session, MINUTE).await.unwrap().dropped_entries[0]["labels"];
    assert_eq!((&report["reason"], &report["after"]), (&"log_gone".into(), &"0".into()));
}

#[tokio::test(start_paused = true)]
async fn catch_up_has_pushes_by_acceptance_and_their_lines_by_time() {
    let fixture = ResumeFixture::new(2, 1 << 20);
    let querier = fixture.querier(&[0, 1], false);
    let mut session = querier.tail(tail("t", 0)).await.unwrap();
    push(&fixture, 0, 0..1);
    let token = next(&mut session, Duration::from_secs(1)).await.unwrap().token;
    drop(session);

    // Each push has earlier timestamps than the one before, and its lines in reverse.
    let expected = numbers(1..13);
    for (number, (log, lines)) in (0..).zip([0, 1, 1, 0, 1, 0].into_iter().zip(expected.chunks(2))) {
        fixture.clock.advance(Duration::from_secs(1));
        let time = 100 - 10 * number;
        fixture.logs[log].push(fixture.clock.now().nanos(), &[(time + 1, &lines[1]), (time, &lines[0])]);
    }

    assert_eq!(remaining_lines(&mut resume(&querier, &tail("t", 0), &token).await).await, expected);
}

/// Returns a token that lacks the second log, which has four lines from a minute ago.
async fn token_without_second_log(fixture: &ResumeFixture) -> String {
    let mut session = fixture.querier(&[0], false).tail(tail("t", 0)).await.unwrap();
    push(fixture, 0, 0..1);
    let token = next(&mut session, Duration::from_secs(1)).await.unwrap().token;
    push(fixture, 1, 1..5);
    fixture.clock.advance(Duration::from_secs(60));
    token
}

/// Lets a time pass, in which no line may come, and returns the reasons of its reports of loss.
async fn reasons_within(session: &mut Session, fixture: &ResumeFixture, time: Duration) -> Vec<serde_json::Value> {
    let mut reasons = Vec::new();
    let end = Instant::now() + time;
    while let Some(frame) = next(session, end.duration_since(Instant::now())).await {
        assert!(frame.lines.is_empty(), "{frame:?}");
        reasons.extend(frame.dropped_entries.iter().map(|entry| entry["labels"]["reason"].clone()));
    }
    fixture.clock.advance(time);
    reasons
}

#[tokio::test(start_paused = true)]
async fn log_that_the_token_lacks_is_read_after_a_short_outage_and_reported_in_a_long_one() {
    for (seconds, lines, reasons) in [(120, numbers(1..5), vec![]), (600, vec![], vec!["log_away"])] {
        let fixture = ResumeFixture::new(2, 1 << 20);
        let token = token_without_second_log(&fixture).await;
        fixture.logs[1].set_unavailable(Some("it is down"));
        let mut session = resume(&fixture.querier(&[0, 1], false), &tail("t", 0), &token).await;

        assert_eq!(reasons_within(&mut session, &fixture, Duration::from_secs(seconds)).await, reasons);

        fixture.logs[1].set_unavailable(None);
        push(&fixture, 1, 5..6);
        assert_eq!(remaining_lines(&mut session).await, [lines, numbers(5..6)].concat());
        assert!(next(&mut session, Duration::from_secs(600)).await.is_none());
    }
}

#[tokio::test(start_paused = true)]
async fn log_that_the_querier_finds_after_long_doubts_is_read_from_the_origin() {
    let doubts = [
        (Some("the tenant may have moved".to_owned()), LogCoverage::Complete),
        (None, LogCoverage::Unknown("the WAL registry cannot be read".to_owned())),
    ];
    for (doubt, coverage) in doubts {
        let fixture = ResumeFixture::new(2, 1 << 20);
        let token = token_without_second_log(&fixture).await;
        let (querier, log_set) = fixture.querier_and_log_set(&[0], false);
        log_set.doubts.send_replace(doubt);
        *log_set.coverage.lock() = coverage;
        let mut session = resume(&querier, &tail("t", 0), &token).await;

        let outage = Duration::from_secs(600);
        assert!(next(&mut session, outage).await.is_none());
        fixture.clock.advance(outage);
        log_set.set(&[&fixture.logs[0], &fixture.logs[1]]);
        log_set.doubts.send_replace(None);
        *log_set.coverage.lock() = LogCoverage::Complete;
        assert_eq!(remaining_lines(&mut session).await, numbers(1..5));
    }
}

#[tokio::test(start_paused = true)]
async fn log_that_is_listed_just_before_the_deadline_gets_time_to_respond() {
    for (seconds, lines, reasons) in [(120, numbers(1..5), vec![]), (600, vec![], vec!["log_away"])] {
        let fixture = ResumeFixture::new(2, 1 << 20);
        let token = token_without_second_log(&fixture).await;
        let (querier, log_set) = fixture.querier_and_log_set(&[0], false);
        let mut session = resume(&querier, &tail("t", 0), &token).await;
        assert!(reasons_within(&mut session, &fixture, Duration::from_secs(178)).await.is_empty());

        fixture.logs[1].set_unavailable(Some("it is starting"));
        log_set.set(&[&fixture.logs[0], &fixture.logs[1]]);
        assert_eq!(reasons_within(&mut session, &fixture, Duration::from_secs(seconds)).await, reasons);

        fixture.logs[1].set_unavailable(None);
        push(&fixture, 1, 5..6);
        assert_eq!(remaining_lines(&mut session).await, [lines, numbers(5..6)].concat());
    }
}

#[tokio::test(start_paused = true)]
async fn feed_that_is_older_than_the_tail_skips_no_line_of_an_unstarted_log() {
    let fixture = ResumeFixture::new(2, 1 << 20);
    fixture.logs[1].set_unavailable(Some("it is down"));
    let querier = fixture.querier(&[0, 1], false);
    let mut older = querier.tail(tail("t", 0)).await.unwrap();
    assert!(reasons_within(&mut older, &fixture, Duration::from_secs(60)).await.is_empty());

    let token = token_without_second_log(&fixture).await;
    sleep(Duration::from_secs(60)).await;
    let mut session = resume(&querier, &tail("t", 0), &token).await;
    assert!(reasons_within(&mut session, &fixture, Duration::from_secs(600)).await.is_empty());

    fixture.logs[1].set_unavailable(None);
    assert_eq!(remaining_lines(&mut session).await, numbers(1..5));
}
