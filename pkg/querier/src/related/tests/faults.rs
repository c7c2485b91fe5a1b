//! `not in` claims no absence from partial data.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use futures_util::future::BoxFuture;
use tailwater_logql::matchers::Matchers;
use tailwater_model::spans::{Spans, Times};
use tailwater_visibility::View;
use tailwater_wire::frame::Notice;
use tokio::time::sleep;

use super::live::UNFINISHED;
use super::{Client, request, select, texts};
use crate::standing::tests::{World, seconds};
use crate::{Error, Hole, HoleCause, MissingLines};

const FAILED: &str = r#"{app="a"} | logfmt | id in ({app="a"} |= "fail" | logfmt) within 5m"#;

struct RejectedAt(i64);

impl MissingLines for RejectedAt {
    fn find<'a>(&'a self, _: &'a View, _: &'a Matchers, _: Times) -> BoxFuture<'a, Result<Vec<Hole>, String>> {
        Box::pin(async move { Ok(vec![Hole { times: Spans::of((self.0, self.0)), cause: HoleCause::Rejected }]) })
    }
}

/// Returns the unfinished jobs, and the warnings.
async fn query(world: &World) -> (Vec<String>, String) {
    let answer = select(world, request(world, UNFINISHED, -1000, 1)).await.unwrap();
    (texts(&answer.lines), answer.warnings.join("; "))
}

#[tokio::test(start_paused = true)]
async fn query_leaves_out_lines_whose_window_is_open() {
    let (world, node) = World::with_node();
    node.push(&[world.line(-90, "id=1 start"), world.line(-89, "id=2 start")]).await;
    let (lines, warnings) = query(&world).await;
    assert_eq!(lines, ["id=1 start"]);
    assert!(warnings.ends_with("those of the last 1m30s may still get a partner"), "{warnings}");

    node.push(&[world.line(-80, "id=2 done")]).await;
    assert_eq!(query(&world).await, (vec!["id=1 start".to_owned()], String::new()));
}

#[tokio::test(start_paused = true)]
async fn window_beyond_the_lookback_is_undecided() {
    let (world, node) = World::with_node();
    node.push(&[world.line(-510, "id=1 done"), world.line(-490, "id=1 start"), world.line(-400, "id=2 start")]).await;
    world.change_limits(|limits| limits.max_query_lookback = seconds(500));

    let (lines, warnings) = query(&world).await;
    assert_eq!(lines, ["id=2 start"]);
    assert!(warnings.ends_with("beyond max_query_lookback"), "{warnings}");
}

#[tokio::test(start_paused = true)]
async fn window_with_a_rejection_is_reported_and_skipped() {
    let (world, node) = World::with_node();
    world.querier.set_missing_lines(Arc::new(RejectedAt(world.line(-100, "").time.nanos())));
    let mut client = Client::open(&world, UNFINISHED, 0).await;
    node.push(&[world.line(-40, "id=1 start"), world.line(-39, "id=2 start")]).await;

    client.read(usize::MAX, 100).await;
    assert_eq!(client.texts, ["id=2 start"]);
    let [report] = &client.dropped[..] else { panic!("{:?}", client.dropped) };
    assert_eq!(["reason", "cause", "dropped_lines"].map(|name| &report.labels[name]), ["undecided", "rejected", "1"]);

    let (lines, warnings) = query(&world).await;
    assert_eq!(lines, ["id=2 start"]);
    assert!(warnings.ends_with("were rejected"), "{warnings}");
}

#[tokio::test(start_paused = true)]
async fn tail_waits_for_an_ingester_that_may_have_the_partner() {
    let (world, node) = World::with_node();
    let other = world.listed_node();
    let mut client = Client::open(&world, UNFINISHED, 0).await;
    node.push(&[world.line(0, "id=1 start"), world.line(0, "id=2 start")]).await;
    other.push(&[world.line(0, "id=1 done")]).await;

    other.set_away(true);
    client.read(usize::MAX, 600).await;
    assert_eq!(client.texts, [""; 0]);
    assert!(matches!(&client.notices[..], [Notice::Away { what, .. }] if what == Notice::RELATED));
    let (lines, warnings) = query(&world).await;
    assert!(lines.is_empty() && warnings.ends_with("the inner query is incomplete"), "{lines:?}: {warnings}");

    other.set_away(false);
    sleep(seconds(10)).await;
    client.read(usize::MAX, 10).await;
    assert_eq!(client.texts, [""; 0], "senders have the grace period for their retries");
    client.read(usize::MAX, 20).await;
    assert_eq!((client.texts, client.dropped), (vec!["id=2 start".to_owned()], Vec::new()));
    assert!(matches!(client.notices.last(), Some(Notice::Back { .. })));
}

#[tokio::test(start_paused = true)]
async fn tail_with_in_goes_on_without_an_ingester_and_says_so() {
    let (world, node) = World::with_node();
    let other = world.listed_node();
    other.push(&[world.line(0, "id=0 work")]).await;
    other.set_away(true);

    let mut client = Client::open(&world, FAILED, 0).await;
    node.push(&[world.line(0, "id=1 work"), world.line(0, "id=1 fail")]).await;
    client.read(usize::MAX, 30).await;
    assert_eq!((client.texts.len(), client.dropped.len()), (0, 0));

    client.read(1, 60).await;
    assert_eq!(client.texts, ["id=1 work", "id=1 fail"]);
    assert_eq!(client.dropped[0].labels["reason"], "related_unreadable");
}

#[tokio::test(start_paused = true)]
async fn history_waits_for_a_failover_and_no_longer() {
    let both = &["id=1 fail", "id=1 work"][..];
    for (age, outage, expected) in [(10, 6, both), (1, 6, both), (10, 20, &["id=1 fail"])] {
        let (world, node) = World::with_node();
        let other = world.listed_node();
        node.push(&[world.line(-2, "id=1 fail")]).await;
        other.push(&[world.line(-1, "id=1 work")]).await;
        sleep(seconds(age)).await;

        other.set_away(true);
        let mut client = Client::open(&world, FAILED, 10).await;
        let comes_back = async {
            sleep(seconds(outage)).await;
            other.set_away(false);
        };
        tokio::join!(client.read(usize::MAX, 15), comes_back);

        assert_eq!(client.texts, expected);
        let is_reported =
            client.notices.iter().any(|notice| matches!(notice, Notice::Away { what, .. } if what == "history"));
        assert_eq!(is_reported, expected.len() == 1, "{:?}", client.notices);
    }
}

#[tokio::test(start_paused = true)]
async fn senders_have_their_grace_period_after_an_outage_of_the_history() {
    let (world, node) = World::with_node();
    let other = world.listed_node();
    sleep(seconds(600)).await;
    node.push(&[world.line(0, "id=1 start"), world.line(0, "id=2 start")]).await;
    sleep(seconds(85)).await;

    other.set_away(true);
    let mut client = Client::open(&world, UNFINISHED, 10).await;
    let retries = async {
        sleep(seconds(7)).await;
        other.set_away(false);
        sleep(seconds(10)).await;
        other.push(&[world.line(-90, "id=1 done")]).await;
    };
    tokio::join!(client.read(usize::MAX, 100), retries);
    assert_eq!(client.texts, ["id=2 start"]);
}

#[tokio::test(start_paused = true)]
async fn tail_with_in_waits_only_briefly_for_lost_lines() {
    let (world, node) = World::with_node();
    node.push(&[world.line(0, "id=0 work")]).await;
    node.has_lost_lines.store(true, Ordering::Relaxed);
    let mut client = Client::open(&world, FAILED, 0).await;
    node.push(&[world.line(0, "id=1 work"), world.line(0, "id=1 fail")]).await;

    client.read(3, 20).await;
    assert_eq!(client.texts, ["id=1 work", "id=1 fail"]);
    assert_eq!(client.dropped[0].labels["reason"], "related_unreadable");
}

/// An ingester warns of lost lines from its start until the store has confirmed its WAL.
#[tokio::test(start_paused = true)]
async fn tail_with_in_reports_no_warning_that_passes() {
    let (world, node) = World::with_node();
    node.push(&[world.line(0, "id=0 work")]).await;
    node.has_lost_lines.store(true, Ordering::Relaxed);
    let mut client = Client::open(&world, FAILED, 0).await;
    node.push(&[world.line(0, "id=1 work"), world.line(0, "id=1 fail")]).await;
    client.read(usize::MAX, 3).await;

    node.has_lost_lines.store(false, Ordering::Relaxed);
    client.read(usize::MAX, 10).await;
    assert_eq!(client.texts, ["id=1 work", "id=1 fail"]);
    assert_eq!(client.dropped, []);
}

#[tokio::test(start_paused = true)]
async fn tail_with_not_in_waits_for_a_silent_replica() {
    let (world, node) = World::with_node();
    let mut client = Client::open(&world, UNFINISHED, 0).await;
    node.push(&[world.line(0, "id=1 start")]).await;

    node.has_silent_replica.store(true, Ordering::Relaxed);
    client.read(usize::MAX, 600).await;
    assert_eq!((client.texts.len(), client.dropped.len()), (0, 0));

    node.has_silent_replica.store(false, Ordering::Relaxed);
    client.read(usize::MAX, 60).await;
    assert_eq!((client.texts, client.dropped), (vec!["id=1 start".to_owned()], Vec::new()));
}

#[tokio::test(start_paused = true)]
async fn late_tail_with_not_in_skips_lines_only_for_a_warning_that_lasts() {
    for (lasts, texts, causes) in [(false, vec!["id=1 start"], vec![]), (true, vec![], vec!["lost"])] {
        let (world, node) = World::with_node();
        let mut client = Client::open(&world, UNFINISHED, 0).await;
        client.read(usize::MAX, 1).await;
        node.push(&[world.line(0, "id=1 start")]).await;
        sleep(seconds(600)).await;

        node.has_lost_lines.store(true, Ordering::Relaxed);
        client.read(usize::MAX, 3).await;
        node.has_lost_lines.store(lasts, Ordering::Relaxed);
        client.read(usize::MAX, 20).await;

        assert_eq!(client.texts, texts);
        assert_eq!(client.dropped.iter().map(|report| &report.labels["cause"]).collect::<Vec<_>>(), causes);
    }
}

#[tokio::test(start_paused = true)]
async fn tail_with_in_waits_for_a_warning_after_an_outage() {
    let (world, node) = World::with_node();
    let other = world.listed_node();
    other.push(&[world.line(0, "id=0 work")]).await;
    other.set_away(true);
    let mut client = Client::open(&world, FAILED, 0).await;
    node.push(&[world.line(0, "id=1 work"), world.line(0, "id=1 fail")]).await;
    client.read(usize::MAX, 20).await;

    other.has_lost_lines.store(true, Ordering::Relaxed);
    other.set_away(false);
    client.read(usize::MAX, 5).await;
    other.has_lost_lines.store(false, Ordering::Relaxed);
    client.read(usize::MAX, 10).await;
    assert_eq!(client.texts, ["id=1 work", "id=1 fail"]);
    assert_eq!(client.dropped, []);
}

#[tokio::test(start_paused = true)]
async fn tail_with_in_waits_for_an_outage_after_lost_lines() {
    let (world, node) = World::with_node();
    let other = world.listed_node();
    other.push(&[world.line(0, "id=0 work")]).await;
    other.has_lost_lines.store(true, Ordering::Relaxed);
    let mut client = Client::open(&world, FAILED, 0).await;
    node.push(&[world.line(0, "id=1 work"), world.line(0, "id=1 fail")]).await;
    client.read(usize::MAX, 90).await;

    other.set_away(true);
    node.push(&[world.line(0, "id=2 work"), world.line(0, "id=2 fail")]).await;
    client.read(usize::MAX, 30).await;
    assert_eq!(client.texts, ["id=1 work", "id=1 fail"]);
}

/// The paused clock stands still while a tail is busy, so the reads end only if the tail rests.
#[tokio::test(start_paused = true)]
async fn tail_that_resumes_within_a_batch_rests_while_its_ingester_is_away() {
    let (world, node) = World::with_node();
    let mut client = Client::open(&world, FAILED, 0).await;
    node.push(&Vec::from_iter((0..150).map(|number| world.line(0, &format!("id=1 fail n={number}"))))).await;
    client.read(1, 10).await;

    node.set_away(true);
    client.reconnect(&world).await;
    client.read(usize::MAX, 10).await;
    assert_eq!(client.texts.len(), 100);

    node.set_away(false);
    client.read(usize::MAX, 10).await;
    assert_eq!(client.texts.len(), 150);
}

#[tokio::test(start_paused = true)]
async fn member_of_an_earlier_release_makes_queries_fail() {
    let (world, node) = World::with_node();
    let old = world.listed_node();
    node.push(&[world.line(-200, "id=1 start")]).await;
    old.push(&[world.line(-199, "id=1 done")]).await;
    old.refuses_samples.store(true, Ordering::Relaxed);

    for query in [UNFINISHED, &UNFINISHED.replace("not in", "in"), r#"{app="a"} | logfmt | top 1 id"#] {
        let answer = select(&world, request(&world, query, -1000, 0)).await;
        assert!(matches!(answer, Err(Error::StageDuringUpgrade)), "{query}: {answer:?}");
    }
}
