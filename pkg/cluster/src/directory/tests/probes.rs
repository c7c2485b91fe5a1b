//! Follows on a replica, which probe the other holders.

use futures_util::future::join_all;

use super::*;

/// Reads `Idle` events for some time.
async fn stay_idle(follow: &mut FollowStream, duration: Duration) {
    let _ = timeout(duration, async {
        loop {
            let event = follow.next().await;
            assert!(matches!(event, Some(FollowEvent::Idle { .. })), "{event:?}");
        }
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn follows_on_a_replica_share_their_probes() {
    for count in [1, 200] {
        let (mut cluster, directory) = FakeCluster::new(&["owner", "copy"]);
        cluster.up("owner", false);
        cluster.change("owner", |member| member.logs.clear());
        let reader = reader(&directory);
        let mut follows: Vec<_> = (0..count).map(|_| follow(&reader, Seq::BEGINNING)).collect();

        // The follows begin at different times.
        join_all(follows.iter_mut().zip(0..).map(|(follow, number)| async move {
            let delay = Duration::from_millis(7 * number);
            sleep(delay).await;
            stay_idle(follow, Duration::from_millis(3500) - delay).await;
        }))
        .await;

        let before = *cluster.holders["copy"].state_calls.borrow();
        join_all(follows.iter_mut().map(|follow| stay_idle(follow, Duration::from_secs(10)))).await;
        assert_eq!(*cluster.holders["copy"].state_calls.borrow() - before, 10, "{count} follows");
    }
}

#[tokio::test(start_paused = true)]
async fn stuck_stream_of_an_answering_replica_is_replaced() {
    let (cluster, directory) = FakeCluster::new(&["owner", "copy"]);
    cluster.up("owner", false);
    cluster.push(&["copy"], Seq::new(2));
    cluster.holders["copy"].next_follow_hangs.send_replace(true);

    let mut tail = follow(&reader(&directory), Seq::BEGINNING);
    let (seqs, _) = timeout(Duration::from_secs(5), lines(&mut tail, Seq::new(2))).await.unwrap();
    assert_eq!(seqs, [1, 2]);
}
