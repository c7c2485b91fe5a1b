//! Followers: live lines, shared evaluation, catch-up, gaps.

use std::collections::HashSet;
use std::time::Duration;

use super::*;
use tailwater_model::{Seq, SeqRange};
use tailwater_wire::log::{Gap, HEARTBEAT};
use tailwater_wire::push::PushMode;

const A: &str = r#"{app="a"}"#;
const B: &str = r#"{app="b"}"#;

impl Bench {
    fn line(&self, stream: &str, line: &str) {
        let at = NOW + self.ingester.log.head().get() as i64;
        self.push(&[(stream, &[(at, line, &[])])]).unwrap();
    }

    fn has_groups(&self) -> bool {
        let tenant = self.ingester.tenants.get(&tenant("t")).unwrap();
        !tenant.tails.is_empty()
    }
}

/// Waits for a heartbeat, which is the first event of a follower that has caught up. Returns its
/// position and watermark.
async fn heartbeat(follow: &mut FollowStream) -> (u64, Timestamp) {
    match follow.next().await {
        Some(FollowEvent::Idle { through, watermark, .. }) => (through.get(), watermark),
        other => panic!("{other:?}"),
    }
}

#[tokio::test(start_paused = true)]
async fn follower_receives_lines_and_heartbeats() {
    let bench = Bench::new(no_limits());
    let mut follow = bench.follow(&app("a"), Seq::BEGINNING);
    assert_eq!(heartbeat(&mut follow).await, (0, Timestamp(NOW)));
    bench.line(A, "one");
    bench.line(B, "not this");
    bench.line(A, "two");
    let event = ready(&mut follow).unwrap();
    assert_eq!(lines(&event), ["one", "two"]);
    let FollowEvent::Lines(batch) = event else { unreachable!() };
    assert_eq!((batch.through, batch.watermark), (Seq::new(3), Timestamp(NOW)));
    assert_eq!(batch.lines.iter().map(|l| (l.seq, l.index)).collect::<Vec<_>>(), [(Seq::new(1), 0), (Seq::new(3), 0)]);
    assert_eq!(batch.lines[0].labels.to_string(), r#"{app="a", service_name="a"}"#);

    bench.line(B, "not this");
    bench.advance(5);
    assert!(ready(&mut follow).is_none());
    let before = tokio::time::Instant::now();
    assert_eq!(heartbeat(&mut follow).await, (4, Timestamp(NOW + 5)));
    assert!(before.elapsed() <= HEARTBEAT);
    let before = tokio::time::Instant::now();
    heartbeat(&mut follow).await;
    assert!(before.elapsed() <= HEARTBEAT);
}

#[tokio::test(start_paused = true)]
async fn filters_of_one_selector_each_get_their_lines() {
    let bench = Bench::new(no_limits());
    let follow = |word| (word, bench.follow(&query_of(vec![matcher("app", MatchOp::Eq, "a")], word), Seq::MAX));
    let mut follows = vec![follow(Some("red")), follow(Some("green")), follow(None)];
    for joining in ["blue", "RED", "e"] {
        for line in ["red", "green and blue", "RED", "none"] {
            bench.line(B, line);
            bench.line(A, line);
            settle().await;
            for (word, follow) in &mut follows {
                let events = std::iter::from_fn(|| ready(follow)).filter(|e| matches!(e, FollowEvent::Lines(_)));
                let expected = Vec::from_iter(word.is_none_or(|word| line.contains(word)).then_some(line));
                assert_eq!(events.flat_map(|event| lines(&event)).collect::<Vec<_>>(), expected, "{word:?}");
            }
        }
        drop(follows.remove(1));
        follows.push(follow(Some(joining)));
    }
}

#[tokio::test(start_paused = true)]
async fn follower_starts_after_given_position() {
    let bench = Bench::new(no_limits());
    for i in 1..=5 {
        bench.line(A, &i.to_string());
    }
    for after in 0..=5 {
        let mut follow = bench.follow(&app("a"), Seq::new(after));
        let want: Vec<_> = (after + 1..=5).map(|i| i.to_string()).collect();
        match follow.next().await.unwrap() {
            FollowEvent::Idle { through, .. } => assert_eq!((after, through), (5, Seq::new(5))),
            event => assert_eq!(lines(&event), want),
        }
    }
    let mut follow = bench.follow(&app("a"), Seq::MAX);
    assert_eq!(heartbeat(&mut follow).await.0, 5, "there is nothing after the end");
    bench.line(A, "six");
    assert_eq!(lines(&next(&mut follow).await.unwrap()), ["six"]);
}

#[tokio::test(start_paused = true)]
async fn watermark_bounds_later_acceptance_times() {
    let bench = Bench::new(no_limits());
    let mut follow = bench.follow(&app("a"), Seq::BEGINNING);
    bench.advance(100);
    let (_, watermark) = heartbeat(&mut follow).await;
    assert_eq!(watermark, Timestamp(NOW + 100));
    // The clock jumps back.
    bench.advance(-1000);
    bench.line(A, "x");
    let Some(FollowEvent::Lines(batch)) = next(&mut follow).await else { panic!() };
    assert!(batch.lines[0].accepted_at >= watermark);
}

#[tokio::test(start_paused = true)]
async fn followers_with_equal_queries_share_evaluation() {
    let bench = Bench::new(no_limits());
    let mut first = bench.follow(&app("a"), Seq::BEGINNING);
    heartbeat(&mut first).await;
    bench.line(A, "before");
    let mut second = bench.follow(&app("a"), Seq::BEGINNING);
    let mut third = bench.follow(&app("a"), bench.ingester.log.head());
    bench.line(A, "after");
    for (follow, want) in
        [(&mut first, vec!["before", "after"]), (&mut second, vec!["before", "after"]), (&mut third, vec!["after"])]
    {
        let mut got = Vec::new();
        while let Some(event) = ready(follow) {
            if matches!(event, FollowEvent::Lines(_)) {
                got.extend(lines(&event));
            }
        }
        assert_eq!(got, want);
    }
    // Live lines are evaluated once.
    bench.line(A, "shared");
    settle().await;
    let (Some(FollowEvent::Lines(one)), Some(FollowEvent::Lines(two))) = (ready(&mut first), ready(&mut second)) else {
        panic!()
    };
    assert!(Arc::ptr_eq(&one, &two));
    let mut other = bench.follow(&app("b"), bench.ingester.log.head());
    heartbeat(&mut other).await;
    assert!(bench.has_groups());
    drop((first, second, third, other));
    assert!(!bench.has_groups(), "nothing is left of a group without followers");
    assert_eq!(bench.ingester.tail_counts(), (0, 0));
}

#[tokio::test(start_paused = true)]
async fn slow_follower_loses_no_lines() {
    let bench = Bench::with_memory(no_limits(), 64 << 20);
    let mut quick = bench.follow(&app("a"), Seq::BEGINNING);
    let mut slow = bench.follow(&app("a"), Seq::BEGINNING);
    heartbeat(&mut quick).await;
    // Far more than the group's buffer holds.
    let filler = "x".repeat(100_000);
    for i in 0..200 {
        bench.line(A, &format!("{i} {filler}"));
        assert_eq!(lines(&next(&mut quick).await.unwrap()).len(), 1);
    }
    let mut got = Vec::new();
    while let Some(event) = ready(&mut slow) {
        if let FollowEvent::Lines(_) = &event {
            got.extend(lines(&event));
        }
    }
    assert!(got.iter().enumerate().all(|(i, line)| line.starts_with(&format!("{i} "))), "each line once and in order");
    assert_eq!(got.len(), 200);
    bench.line(A, "both are live again");
    assert!(ready(&mut quick).is_some());
    assert_eq!(lines(&next(&mut slow).await.unwrap()), ["both are live again"]);
}

#[tokio::test(start_paused = true)]
async fn trimmed_lines_are_reported_as_gap() {
    let bench = Bench::with_memory(no_limits(), 20_000);
    let mut follow = bench.follow(&app("a"), Seq::BEGINNING);
    let mut others = bench.follow(&app("b"), Seq::BEGINNING);
    heartbeat(&mut others).await;
    let ingester = &bench.ingester;
    for i in 0..100 {
        bench.push(&[(A, &[(NOW + i, "1", &[]), (NOW + i, "2", &[])])]).unwrap();
        let other = push_of(&[(B, &[(NOW + i, "of somebody else", &[])])]);
        bench.push_to(&tenant("else"), other).unwrap();
        // The router sees each push, and no follower reads one.
        tokio::task::yield_now().await;
    }
    let first = 200 - ingester.log.size().batches + 1;
    let lost = (1..first).filter(|seq| seq % 2 == 1).count() as u64 * 2;
    let want = Gap { range: SeqRange::new(Seq::BEGINNING, Seq::new(first - 1)), lines: lost };
    let Some(FollowEvent::Gap(gap)) = ready(&mut follow) else { panic!() };
    assert_eq!(gap, want);
    // No stream of this follower was pushed to, so it lost no lines.
    assert_eq!(heartbeat(&mut others).await.0, 200);
    let event = next(&mut follow).await.unwrap();
    assert_eq!(lines(&event).len() as u64 + lost, 200);
}

#[tokio::test(start_paused = true)]
async fn gap_without_lines_of_the_tenant_is_omitted() {
    let bench = Bench::with_memory(no_limits(), 20_000);
    let mut follow = bench.follow(&app("a"), Seq::BEGINNING);
    for i in 0..100 {
        bench.push_to(&tenant("else"), push_of(&[(A, &[(NOW + i, "x", &[])])])).unwrap();
    }
    bench.line(A, "mine");
    assert_eq!(lines(&next(&mut follow).await.unwrap()), ["mine"]);
}

#[tokio::test(start_paused = true)]
async fn old_gaps_count_a_lower_bound() {
    let bench = Bench::with_memory(no_limits(), 10_000);
    for i in 0..500 {
        bench.line(A, &i.to_string());
    }
    let mut follow = bench.follow(&app("a"), Seq::new(3));
    let Some(FollowEvent::Gap(gap)) = ready(&mut follow) else { panic!() };
    let really = gap.range.len();
    assert!(gap.range.after == Seq::new(3) && gap.lines >= 64 && gap.lines <= really, "{gap:?}");
    let recent = gap.range.through - 10;
    let mut follow = bench.follow(&app("a"), recent);
    let want = Gap { range: SeqRange::new(recent, gap.range.through), lines: 10 };
    assert!(matches!(ready(&mut follow), Some(FollowEvent::Gap(gap)) if gap == want));
}

#[tokio::test(start_paused = true)]
async fn followers_end_after_close_and_last_line() {
    let bench = Bench::new(no_limits());
    let mut follow = bench.follow(&app("a"), Seq::BEGINNING);
    let mut idle = bench.follow(&app("b"), Seq::BEGINNING);
    heartbeat(&mut idle).await;
    let waiting = tokio::spawn(async move { next(&mut idle).await.is_none() });
    tokio::task::yield_now().await;
    bench.line(A, "last");
    bench.ingester.close();
    assert_eq!(lines(&next(&mut follow).await.unwrap()), ["last"]);
    assert!(next(&mut follow).await.is_none());
    assert!(waiting.await.unwrap());
}

#[tokio::test(start_paused = true)]
async fn follower_query_filters_lines_and_returns_metadata() {
    let bench = Bench::new(no_limits());
    let query = query_of(vec![matcher("app", MatchOp::Eq, "a")], Some("needle"));
    let mut follow = bench.follow(&query, Seq::BEGINNING);
    let entries: Vec<_> =
        (0..50).map(|i| (NOW + i, if i == 20 { "a needle" } else { "hay" }, &[("k", "v")][..])).collect();
    bench.push(&[(A, &entries), (B, &[(NOW, "a needle too", &[])])]).unwrap();
    bench.push(&[(A, &entries[..10])]).unwrap();
    let Some(FollowEvent::Lines(batch)) = next(&mut follow).await else { panic!() };
    assert_eq!(batch.lines.len(), 1);
    assert_eq!((batch.lines[0].index, &batch.line(&batch.lines[0])[..]), (20, &b"a needle"[..]));
    assert_eq!(batch.lines[0].labels.to_string(), r#"{app="a", k="v", service_name="a"}"#);
}

#[tokio::test(start_paused = true)]
async fn idle_follower_is_small() {
    let bench = Bench::new(no_limits());
    let mut follow = bench.follow(&app("a"), Seq::BEGINNING);
    heartbeat(&mut follow).await;
    let bytes = size_of_val(&*follow) + size_of::<crate::tails::TailGroup>();
    assert!(bytes <= 2048, "{bytes}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn concurrent_pushes_reach_followers_once() {
    const SENDERS: usize = 4;
    const PUSHES: usize = 300;
    let bench = Arc::new(Bench::new(no_limits()));
    let total = SENDERS * PUSHES * 2;
    let followers: Vec<_> = (0..6)
        .map(|i| {
            let bench = Arc::clone(&bench);
            tokio::spawn(async move {
                // Followers start during the pushes, and pause at times.
                tokio::time::sleep(Duration::from_millis(i * 3)).await;
                let query = if i % 2 == 0 { match_all() } else { app("a") };
                let mut follow = bench.follow(&query, Seq::BEGINNING);
                let mut got = Vec::new();
                let want = if i % 2 == 0 { total } else { total / 2 };
                while got.len() < want {
                    let Some(FollowEvent::Lines(batch)) = next(&mut follow).await else { panic!() };
                    got.extend(batch.lines.iter().map(|l| ((l.seq, l.index), l.labels.to_string(), batch.line(l))));
                    if got.len() % 7 == 0 {
                        tokio::time::sleep(Duration::from_millis(1)).await;
                    }
                }
                got
            })
        })
        .collect();
    let senders: Vec<_> = (0..SENDERS)
        .map(|s| {
            let bench = Arc::clone(&bench);
            tokio::task::spawn(async move {
                for i in 0..PUSHES {
                    let at = NOW + i as i64;
                    let line = format!("{s} {i}");
                    let own_stream = format!(r#"{{app="b", sender="{s}"}}"#);
                    bench.push(&[(A, &[(at, &line, &[])]), (&own_stream, &[(at, &line, &[])])]).unwrap();
                    if i % 10 == 0 {
                        tokio::task::yield_now().await;
                    }
                }
            })
        })
        .collect();
    for sender in senders {
        sender.await.unwrap();
    }
    for (i, follower) in followers.into_iter().enumerate() {
        let got = tokio::time::timeout(Duration::from_secs(60), follower).await.unwrap().unwrap();
        assert!(got.is_sorted_by_key(|(place, ..)| *place), "log order");
        let places: HashSet<_> = got.iter().map(|(place, ..)| *place).collect();
        assert_eq!(places.len(), got.len(), "no line twice");
        assert_eq!(got.len(), if i % 2 == 0 { total } else { total / 2 });
        for s in 0..SENDERS {
            let of_sender = got.iter().filter(|(_, labels, _)| labels.contains(&format!("sender=\"{s}\"")));
            let want: Vec<_> = (0..if i % 2 == 0 { PUSHES } else { 0 }).map(|i| format!("{s} {i}")).collect();
            assert!(of_sender.map(|(_, _, line)| &line[..]).eq(want.iter().map(String::as_bytes)), "order per stream");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn last_backfill_is_known_per_tenant() {
    let bench = Bench::with_memory(no_limits(), 20_000);
    let _follow = bench.follow(&app("a"), Seq::BEGINNING);
    bench.push(&[(A, &[(NOW, "live", &[])])]).unwrap();
    assert_eq!(bench.ingester.last_backfill(&tenant("t")), Seq::BEGINNING);

    let old = push_of(&[(A, &[(NOW - 1, "old", &[])])]);
    bench.ingester.push_as(PushMode::Backfill, &tenant("t"), old, None).await.unwrap();
    bench.push(&[(A, &[(NOW + 1, "live", &[])])]).unwrap();
    assert_eq!(bench.ingester.last_backfill(&tenant("t")), Seq::new(2));
    assert_eq!(bench.ingester.last_backfill(&tenant("else")), Seq::BEGINNING);
}
