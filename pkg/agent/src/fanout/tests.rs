use std::sync::Arc;
use std::time::Duration;

use tokio::time::sleep;

use crate::testing::{DRAIN_TIMEOUT, Disk, ScriptedServer, Setup, TestRun};
use crate::{OnDemand, OnDemandOptions};

const MOMENT: Duration = Duration::from_millis(300);
/// Longer than the longest backoff.
const OUTAGE: Duration = Duration::from_secs(30);

fn with_disk(disk: &Disk) -> Setup {
    Setup { disk: Some(disk.open()), ..Setup::default() }
}

#[tokio::test(start_paused = true)]
async fn position_moves_only_after_the_acknowledgement() {
    let server = ScriptedServer::hanging();
    let run = TestRun::one_server(&server, Setup::default());

    run.read(&["a"], 1);
    sleep(OUTAGE).await;
    assert_eq!(run.position(), None);

    server.recover();
    sleep(MOMENT).await;
    assert_eq!(run.position(), Some(1));
    assert_eq!(run.end().await.sent, 1);
}

#[tokio::test(start_paused = true)]
async fn position_without_lines_waits_for_earlier_lines() {
    let server = ScriptedServer::hanging();
    let run = TestRun::one_server(&server, Setup::default());

    run.read(&["a"], 1);
    sleep(MOMENT).await;
    run.read(&[], 2);
    sleep(OUTAGE).await;
    assert_eq!(run.position(), None);

    server.recover();
    sleep(MOMENT).await;
    assert_eq!(run.position(), Some(2));
    assert_eq!(server.pushes(), [1]);
}

#[tokio::test(start_paused = true)]
async fn lines_gather_while_a_push_is_in_flight() {
    let server = ScriptedServer::hanging();
    let run = TestRun::one_server(&server, Setup::default());

    for position in 1..=4 {
        run.read(&["line"], position);
        sleep(MOMENT).await;
    }
    assert!(run.sink.to_server.bytes() > 0, "the queue must be able to evict them");

    server.recover();
    run.end().await;
    assert_eq!(server.pushes(), [1, 3]);
}

#[tokio::test(start_paused = true)]
async fn retries_keep_the_order_and_repeat_nothing() {
    let server = ScriptedServer::answering(&[503, 401, 429]);
    let run = TestRun::one_server(&server, Setup::default());

    run.read(&["a", "b"], 1);
    sleep(MOMENT).await;
    run.read(&["c"], 2);
    sleep(OUTAGE).await;
    assert!(run.notices().iter().any(|text| text == "accepts lines again"));

    let delivery = run.end().await;
    assert_eq!(server.stored(), ["a", "b", "c"]);
    assert_eq!(delivery.retries, 3);
    assert_eq!(delivery.pushes, 5);
}

#[tokio::test(start_paused = true)]
async fn refused_lines_are_counted_and_passed() {
    let server = ScriptedServer::answering(&[400]);
    let run = TestRun::one_server(&server, Setup::default());

    run.read(&["a", "b"], 1);
    sleep(MOMENT).await;
    assert_eq!(run.position(), Some(1));
    assert!(run.notices()[0].starts_with("up to 2 lines rejected: 400"));

    let delivery = run.end().await;
    assert_eq!(delivery.refused, 2);
    assert_eq!(delivery.retries, 0);
}

#[tokio::test(start_paused = true)]
async fn oversized_push_is_split_in_order() {
    let server = ScriptedServer::answering(&[413]);
    let run = TestRun::one_server(&server, Setup::default());

    run.read(&["a", "b", "c", "d"], 1);

    assert_eq!(run.end().await.sent, 4);
    assert_eq!(server.stored(), ["a", "b", "c", "d"]);
    assert!(server.pushes()[1] <= 2);
}

#[tokio::test(start_paused = true)]
async fn oversized_line_is_refused_after_a_second_try() {
    let server = ScriptedServer::answering(&[413, 413]);
    let run = TestRun::one_server(&server, Setup::default());

    run.read(&["a"], 1);
    sleep(MOMENT).await;

    assert!(run.notices()[0].starts_with("1 line rejected: 413"));
    assert_eq!(run.end().await.refused, 1);
}

#[tokio::test(start_paused = true)]
async fn push_that_stays_throttled_is_split() {
    let server = ScriptedServer::answering(&[429; 6]);
    let run = TestRun::one_server(&server, Setup::default());

    run.read(&["a", "b"], 1);
    sleep(OUTAGE).await;

    assert_eq!(server.pushes(), [2, 2, 2, 2, 2, 2, 1, 1]);
}

#[tokio::test(start_paused = true)]
async fn outage_moves_lines_to_disk_and_back() {
    let disk = Disk::large();
    let server = ScriptedServer::down();
    let run = TestRun::one_server(&server, with_disk(&disk));

    run.read(&["a"], 1);
    sleep(MOMENT).await;
    assert_eq!(disk.batches(), 0, "a short failure does not touch the disk");

    sleep(OUTAGE).await;
    run.read(&["b"], 2);
    sleep(OUTAGE).await;
    assert_eq!(disk.batches(), 2);
    assert_eq!(run.position(), Some(2));

    server.recover();
    run.read(&["c"], 3);
    sleep(OUTAGE).await;
    assert_eq!(server.stored(), ["a", "b", "c"]);
    assert_eq!(disk.batches(), 0);
    assert_eq!(run.end().await.disk_bytes, 0);
}

#[tokio::test(start_paused = true)]
async fn receipts_wait_for_lines_on_disk() {
    let disk = Disk::large();
    let server = ScriptedServer::down();
    let run = TestRun::one_server(&server, with_disk(&disk));

    let with_lines = run.consume(&["a"]);
    sleep(OUTAGE).await;
    let without_lines = run.consume(&[]);
    run.read(&["b"], 1);
    sleep(OUTAGE).await;
    assert_eq!(run.position(), Some(1));
    assert!(!with_lines.is_confirmed() && !without_lines.is_confirmed());

    server.recover();
    sleep(OUTAGE).await;
    assert!(with_lines.is_confirmed() && without_lines.is_confirmed());
}

#[tokio::test(start_paused = true)]
async fn receipts_wait_for_every_server() {
    let disk = Disk::large();
    let fast = ScriptedServer::answering(&[]);
    let slow = ScriptedServer::down();
    let run = TestRun::several_servers(vec![(&fast, None), (&slow, Some(disk.open()))]);

    let receipt = run.consume(&["a"]);
    sleep(OUTAGE).await;
    assert_eq!(fast.stored(), ["a"]);
    assert!(!receipt.is_confirmed());

    run.end().await;
    assert_eq!(disk.batches(), 1);
    assert!(!receipt.is_confirmed(), "the disk of this agent may be gone when another one takes over");
}

#[tokio::test(start_paused = true)]
async fn receipts_of_abandoned_lines_stay_unconfirmed() {
    let server = ScriptedServer::down();
    let run = TestRun::one_server(&server, Setup::default());

    let receipts = [run.consume(&["a"]), run.consume(&[])];
    assert_eq!(run.end().await.postponed, 1);
    assert!(receipts.iter().all(|receipt| !receipt.is_confirmed()));
}

#[tokio::test(start_paused = true)]
async fn push_that_was_spilled_in_flight_is_sent_once() {
    let disk = Disk::large();
    let server = ScriptedServer::hanging();
    let run = TestRun::one_server(&server, with_disk(&disk));

    run.read(&["a"], 1);
    sleep(OUTAGE).await;
    assert_eq!(disk.batches(), 1);

    server.recover();
    run.end().await;
    assert_eq!(server.pushes(), [1]);
    assert_eq!(disk.batches(), 0);
}

#[tokio::test(start_paused = true)]
async fn trickle_of_lines_makes_few_files() {
    let disk = Disk::large();
    let server = ScriptedServer::down();
    let run = TestRun::one_server(&server, with_disk(&disk));

    for position in 1..=50 {
        run.read(&["line"], position);
        sleep(Duration::from_millis(100)).await;
    }

    assert!((4..=6).contains(&disk.batches()), "{}", disk.batches());
}

#[tokio::test(start_paused = true)]
async fn trickle_adds_no_files_while_a_slow_server_catches_up() {
    let disk = Disk::large();
    let server = ScriptedServer::hanging().with_latency(Duration::from_millis(900));
    let run = TestRun::one_server(&server, with_disk(&disk));

    // An outage of 10 seconds leaves 10 files, and their pushes take 9 seconds.
    for position in 1..=250 {
        run.read(&["line"], position);
        sleep(Duration::from_millis(100)).await;
        if position == 100 {
            server.recover();
        }
    }

    assert_eq!(disk.batches(), 0);
    assert_eq!(run.end().await.sent, 250);
}

#[tokio::test(start_paused = true)]
async fn abort_counts_the_lines_that_miss_the_ring() {
    let options = OnDemandOptions { history_bytes: 1 << 20, history_age: OUTAGE, max_rate: 0 };
    let on_demand = Some(Arc::new(OnDemand::new(options, Arc::default())));
    let run = TestRun::one_server(&ScriptedServer::default(), Setup { on_demand, ..Setup::default() });

    run.read(&["a"], 1);
    sleep(MOMENT).await;
    run.abort();
    sleep(MOMENT).await;
    run.read(&["b"], 2);
    sleep(MOMENT).await;

    assert_eq!(run.position(), Some(1));
    assert_eq!(run.end().await.postponed, 1);
}

#[tokio::test(start_paused = true)]
async fn full_disk_buffer_holds_the_position_back() {
    let disk = Disk::for_one_batch();
    let server = ScriptedServer::down();
    let run = TestRun::one_server(&server, with_disk(&disk));

    run.read(&["a"], 1);
    sleep(OUTAGE).await;
    run.read(&["b"], 2);
    sleep(OUTAGE).await;
    assert_eq!(run.position(), Some(1));
    assert!(run.notices().iter().any(|text| text == "lines wait in memory: it is full"));

    server.recover();
    sleep(OUTAGE).await;
    assert_eq!(server.stored(), ["a", "b"]);
    assert_eq!(run.position(), Some(2));
}

#[tokio::test(start_paused = true)]
async fn next_run_sends_the_disk_buffer_first() {
    let disk = Disk::large();
    let server = ScriptedServer::down();
    let run = TestRun::one_server(&server, with_disk(&disk));
    run.receive(&["a"]);
    sleep(MOMENT).await;
    run.read(&["b"], 1);

    let delivery = run.end().await;
    assert_eq!(delivery.postponed, 2);
    assert_eq!(delivery.lost, 0);

    server.recover();
    let run = TestRun::one_server(&server, with_disk(&disk));
    run.read(&["c"], 2);
    run.end().await;
    assert_eq!(server.stored(), ["a", "b", "c"]);
}

#[tokio::test(start_paused = true)]
async fn damaged_batch_is_reported_and_the_run_ends() {
    let disk = Disk::large();
    disk.add_damaged_batch(7);
    let run = TestRun::one_server(&ScriptedServer::default(), with_disk(&disk));
    let sink = run.sink.clone();

    assert_eq!(run.end().await.postponed, 0);
    assert_eq!(sink.ledger().sum(|counts| counts.dropped), 7);
}

#[tokio::test(start_paused = true)]
async fn stop_during_an_outage_accounts_for_each_line() {
    let run = TestRun::one_server(&ScriptedServer::down(), Setup::default());
    let sink = run.sink.clone();

    run.read(&["a", "b"], 1);
    run.receive(&["c"]);
    sleep(MOMENT).await;
    run.read(&["d"], 2);
    run.receive(&["e"]);
    run.read(&[], 3);

    let delivery = run.end().await;
    assert_eq!(delivery.postponed, 3);
    assert_eq!(delivery.lost, 2);
    assert!(sink.checkpoints.is_empty());
}

#[tokio::test(start_paused = true)]
async fn drain_lasts_while_a_slow_server_stores_lines() {
    let server = ScriptedServer::answering(&[413]).with_latency(DRAIN_TIMEOUT / 3);
    let run = TestRun::one_server(&server, Setup::default());

    run.read(&["a", "b", "c", "d", "e", "f", "g", "h"], 1);
    sleep(MOMENT).await;
    run.read(&["i"], 2);

    assert_eq!(run.end().await.sent, 9);
}

#[tokio::test(start_paused = true)]
async fn abort_ends_the_drain_at_once() {
    let server = ScriptedServer::default().with_latency(DRAIN_TIMEOUT / 2);
    let run = TestRun::one_server(&server, Setup::default());

    run.receive(&["a"]);
    sleep(MOMENT).await;
    run.abort();

    assert_eq!(run.end().await.lost, 1);
}

#[tokio::test(start_paused = true)]
async fn finite_run_stops_its_sources_if_pushes_fail() {
    let run = TestRun::one_server(&ScriptedServer::down(), Setup { follows: false, ..Setup::default() });

    run.read(&["a"], 1);
    sleep(OUTAGE).await;
    assert!(run.sink.is_stopped());

    run.read(&["b"], 2);
    sleep(MOMENT).await;
    assert_eq!(run.position(), None);
    assert_eq!(run.end().await.postponed, 2);
}

#[tokio::test(start_paused = true)]
async fn stalled_server_holds_the_position_but_not_the_others() {
    let disk = Disk::large();
    let healthy = ScriptedServer::default();
    let stalled = ScriptedServer::down();
    let run = TestRun::several_servers(vec![(&healthy, None), (&stalled, Some(disk.open()))]);

    run.read(&["a"], 1);
    sleep(MOMENT).await;
    run.read(&["b"], 2);
    sleep(OUTAGE).await;
    assert_eq!(healthy.stored(), ["a", "b"]);
    assert_eq!(run.position(), None);
    assert_eq!(disk.batches(), 0, "the source can read the lines again");

    stalled.recover();
    sleep(OUTAGE).await;
    assert_eq!(stalled.stored(), ["a", "b"]);
    assert_eq!(run.position(), Some(2));
    assert_eq!(run.end().await.sent, 4);
}

#[tokio::test(start_paused = true)]
async fn stalled_server_gets_volatile_lines_on_disk() {
    let disk = Disk::large();
    let stalled = ScriptedServer::down();
    let run = TestRun::several_servers(vec![(&ScriptedServer::default(), None), (&stalled, Some(disk.open()))]);

    run.receive(&["a"]);
    sleep(OUTAGE).await;

    assert_eq!(disk.batches(), 1);
    assert_eq!(run.end().await.lost, 0);
}

#[tokio::test(start_paused = true)]
async fn stop_spills_only_what_another_server_has() {
    for (other, batches) in [(ScriptedServer::default(), 1), (ScriptedServer::down(), 0)] {
        let disk = Disk::large();
        let run = TestRun::several_servers(vec![(&other, None), (&ScriptedServer::down(), Some(disk.open()))]);
        let sink = run.sink.clone();

        run.read(&["a"], 1);
        let delivery = run.end().await;

        assert_eq!(disk.batches(), batches);
        assert_eq!(sink.checkpoints.is_empty(), batches == 0);
        assert_eq!(delivery.sent + delivery.postponed, 2);
    }
}
