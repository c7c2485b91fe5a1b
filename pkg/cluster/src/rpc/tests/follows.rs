use tailwater_visibility::View;

use super::*;

fn request(after: Seq) -> FollowRequest {
    FollowRequest {
        view: View::unrestricted(tenant()),
        query: query(r#"{a="1"}"#),
        detect_level: false,
        after,
        purpose: FollowPurpose::Tail,
        pace: FollowPace::Steady,
    }
}

async fn next(follow: &mut FollowStream) -> FollowEvent {
    with_timeout(follow.next()).await.expect("an event")
}

#[tokio::test]
async fn events_arrive_unchanged() {
    let mut test_server = test_server();
    let mut follow = test_server.remote().follow(request(Seq::new(7)));
    assert!(
        matches!(next(&mut follow).await, FollowEvent::Idle { through, watermark: Timestamp(1), .. } if through == Seq::new(7))
    );
    assert_eq!(test_server.metrics.follows.get(), 1);
    let large = "x".repeat(3 << 20);
    let events = [
        FollowEvent::Lines(Arc::new(batch(Seq::new(8), &["one", "two", ""]))),
        FollowEvent::Gap(Gap { range: SeqRange::new(Seq::new(8), Seq::new(10)), lines: 4 }),
        FollowEvent::Lines(Arc::new(batch(Seq::new(11), &[&large, "small", &large]))),
        FollowEvent::Unavailable { reason: "the disk".into() },
        FollowEvent::Lines(Arc::new(batch(Seq::new(12), &["three"]))),
        FollowEvent::Idle { through: Seq::new(13), watermark: Timestamp(i64::MIN), lag: Duration::ZERO },
    ];
    let mut sets = Vec::new();
    let mut arrived = Vec::new();
    for event in &events {
        test_server.log.events.send(event.clone()).unwrap();
        let got = next(&mut follow).await;
        arrived.push(got.clone());
        if let FollowEvent::Lines(batch) = got {
            sets.extend(batch.lines.iter().map(|line| line.labels.clone()));
        }
    }
    assert!(sets.len() == 7 && sets.iter().all(|label_set| label_set.ptr_eq(&sets[0])), "equal label sets are one");

    // On shutdown, the follow yields the reason and ends.
    test_server.stop.take().unwrap().send(()).unwrap();
    let FollowEvent::Unavailable { reason } = next(&mut follow).await else { panic!("no end") };
    assert!(reason.contains("ingester a at 127.0.0.1:9: the node is going down"), "{reason}");
    assert!(with_timeout(follow.next()).await.is_none());
    drop(follow);
    with_timeout(test_server.server).await.unwrap();
    assert_eq!((test_server.metrics.follows.get(), test_server.log.dropped.load(Relaxed)), (0, 1));

    // This blocks the only thread for so long that an open connection could count as dead.
    for (got, sent) in arrived.iter().zip(events) {
        assert_eq!(format!("{got:?}"), format!("{sent:?}"));
    }
}

#[tokio::test]
async fn follow_ends_when_its_connection_breaks() {
    let test_server = test_server();
    let mut follow = test_server.remote().follow(request(Seq::new(7)));
    next(&mut follow).await;
    test_server.server.abort();
    let FollowEvent::Unavailable { reason } = next(&mut follow).await else { panic!("no end") };
    assert!(reason.contains("ingester a"), "{reason}");
    assert!(with_timeout(follow.next()).await.is_none());
    // A new follow cannot be opened. It yields the reason and ends as well.
    let mut follow = test_server.remote().follow(request(Seq::new(7)));
    assert!(matches!(next(&mut follow).await, FollowEvent::Unavailable { .. }));
    assert!(with_timeout(follow.next()).await.is_none());
}

#[tokio::test]
async fn many_follows_share_one_connection() {
    let test_server = test_server();
    let (started, dropped) = (Arc::clone(&test_server.log.started), Arc::clone(&test_server.log.dropped));
    let mut count = 0;
    for _ in 0..8 {
        let mut follows: Vec<_> = (0..100).map(|n| test_server.remote().follow(request(Seq::new(n)))).collect();
        for follow in &mut follows {
            next(follow).await;
        }
        // The follows are dropped while events are being sent.
        for n in 0..20 {
            let _ = test_server.log.events.send(FollowEvent::Lines(Arc::new(batch(Seq::new(n), &["x"]))));
        }
        count += follows.len();
        drop(follows);
        wait_until(|| dropped.load(Relaxed) == count).await;
    }
    assert_eq!(
        (started.load(Relaxed), test_server.metrics.connections.get(), test_server.metrics.errors.get()),
        (800, 1, 0)
    );
    with_timeout(test_server.remote().state(StateRequest::default())).await.unwrap();
}

#[tokio::test]
async fn unread_follows_do_not_block_other_calls() {
    let test_server = test_server();
    let mut stuck: Vec<_> = (0..10).map(|n| test_server.remote().follow(request(Seq::new(n)))).collect();
    for follow in &mut stuck {
        next(follow).await;
    }
    let large = "x".repeat(1 << 20);
    for n in 0..10 {
        test_server.log.events.send(FollowEvent::Lines(Arc::new(batch(Seq::new(n), &[&large])))).unwrap();
    }
    with_timeout(test_server.remote().state(StateRequest::default())).await.unwrap();
    let mut other = test_server.remote().follow(request(Seq::new(1)));
    next(&mut other).await;
    // The unread follows are late but complete.
    for follow in &mut stuck {
        for n in 0..10 {
            assert!(matches!(next(follow).await, FollowEvent::Lines(batch) if batch.through == Seq::new(n)));
        }
    }
}

#[tokio::test]
async fn further_follows_get_another_connection() {
    let test_server = test_server();
    let mut follows: Vec<_> = (0..=MAX_FOLLOWS).map(|_| test_server.remote().follow(request(Seq::new(1)))).collect();
    for event in futures_util::future::join_all(follows.iter_mut().map(next)).await {
        assert!(matches!(event, FollowEvent::Idle { .. }), "{event:?}");
    }
    assert_eq!(test_server.serve_metrics.connections.get(), 2);
    drop(follows);
    wait_until(|| test_server.serve_metrics.connections.get() == 1).await;
    assert_eq!(test_server.metrics.follows.get(), 0);
}
