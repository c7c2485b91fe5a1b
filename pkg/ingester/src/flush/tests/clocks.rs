//! The times of a log's batches, after its clock was set.

use tailwater_model::Clock as _;
use tailwater_store::log_record::{self, FlushedBatches};

use super::*;

#[tokio::test]
async fn position_is_not_too_late_after_the_clock_was_behind_for_a_while() {
    let error = Duration::from_mins(2);
    let mut fixture = FlushFixture::new();
    for text in ["before the tail", "first", "second"] {
        fixture.push("a", &[("x", NOW, text, &[])]).await;
        fixture.clock.advance(Duration::from_secs(20));
    }
    fixture.clock.set(fixture.clock.now().saturating_sub(error));
    fixture.push("a", &[("x", NOW, "by the wrong clock", &[])]).await;
    fixture.clock.advance(error);

    for is_restarted in [false, true] {
        if is_restarted {
            fixture = fixture.crash();
        }
        let state = fixture.ingester.log.log_state(Some(Duration::from_secs(50)));
        assert_eq!(state.aged_through, Seq::new(1), "{is_restarted}");
    }
}

#[tokio::test]
async fn record_of_the_log_dates_its_flushed_batches() {
    let mut fixture = FlushFixture::new();
    fixture.push("a", &[("x", NOW, "line", &[])]).await;
    let accepted_until = fixture.clock.now();
    fixture.clock.set(accepted_until.saturating_sub(Duration::from_hours(1)));

    let worker = fixture.worker(None);
    fixture.flush_all(&worker, u64::MAX).await.unwrap();
    let record = log_record::read_dated(worker.catalog.objects(), fixture.ingester.log.id()).await.unwrap();
    assert_eq!(record, Some(FlushedBatches { through: Seq::new(1), accepted_until }));
}
