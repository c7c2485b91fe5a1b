//! The gaps that readers learn of after lines were removed or lost.

use std::sync::Arc;
use std::time::Duration;

use tailwater_logql::LogQuery;
use tailwater_model::{Clock as _, Limits, Seq, SeqRange, Timestamp};
use tailwater_wire::log::{GapCause, GapsRequest, Moment, WantedBatches};
use tokio::runtime::Handle;

use super::{TestStore, some_lines, tenant};
use crate::block_reader::BlockReader;
use crate::catalog::{BlockMeta, LineBounds, names};
use crate::compactor::Settings;
use crate::deletes::NewRequest;
use crate::removals;

const DAY: Duration = Duration::from_hours(24);

fn store_with_retention() -> TestStore {
    let settings = Settings { retention: true, ..Settings::default() };
    TestStore::new(settings, Limits { retention_period: 10 * DAY, ..Limits::default() })
}

/// Adds a line of batch 5 that the next round expires.
async fn add_old_line(store: &TestStore, of: &str) -> BlockMeta {
    let timestamp = store.clock.now().saturating_sub(20 * DAY).nanos();
    store.add(of, &some_lines("a", Seq::new(5), &[timestamp])).await
}

/// A reader of the tenant `t`, in the log of a block.
struct Reader<'a> {
    store: &'a TestStore,
    block: &'a BlockMeta,
    query: &'a str,
    wanted: WantedBatches,
}

impl<'a> Reader<'a> {
    /// Its tail has begun a year ago.
    fn new(store: &'a TestStore, block: &'a BlockMeta) -> Self {
        let accepted_since = store.clock.now().saturating_sub(365 * DAY);
        Self {
            store,
            block,
            query: r#"{app="a"}"#,
            wanted: WantedBatches::All { accepted_since: Moment::at(accepted_since) },
        }
    }

    async fn causes_after(&self, position: u64) -> Vec<GapCause> {
        let deletes = Some(Arc::clone(&self.store.deletes));
        let blocks = BlockReader::new(Arc::clone(&self.store.catalog), deletes, 1 << 20, Handle::current());

        let query = LogQuery::parse(self.query).unwrap();
        let ranges = [(self.block.logs[0].log, SeqRange::new(Seq::new(position), Seq::new(100)))];
        let request =
            GapsRequest { tenant: &tenant("t"), matchers: query.matchers(), ranges: &ranges, wanted: self.wanted };
        blocks.gaps(request).await.unwrap().iter().map(|gap| gap.cause).collect()
    }
}

#[tokio::test]
async fn expiry_is_a_gap_only_for_its_tenant_and_batches() {
    let store = store_with_retention();
    let block = add_old_line(&store, "other").await;
    store.round().await;
    let reader = Reader::new(&store, &block);
    assert_eq!(reader.causes_after(0).await, []);

    add_old_line(&store, "t").await;
    store.round().await;
    assert_eq!(reader.causes_after(4).await, [GapCause::Retention]);
    assert_eq!(reader.causes_after(5).await, []);
}

#[tokio::test]
async fn removal_by_an_earlier_release_is_ruled_out_by_time() {
    let store = store_with_retention();
    let block = add_old_line(&store, "t").await;
    store.round().await;

    let path = names::removals_path(&tenant("t"));
    let (content, _) = store.objects.get(&path).await.unwrap().unwrap();
    let mut record: serde_json::Value = serde_json::from_slice(&content).unwrap();
    record.as_object_mut().unwrap().remove("batches").unwrap();
    store.objects.put(&path, vec![record.to_string().into()]).await.unwrap();

    store.wait(DAY);
    let old = Reader::new(&store, &block);
    let new = Reader {
        wanted: WantedBatches::All { accepted_since: Moment::at(store.clock.now()) },
        ..Reader::new(&store, &block)
    };
    assert_eq!(old.causes_after(50).await, [GapCause::Unknown]);
    assert_eq!(new.causes_after(50).await, []);

    // A later removal neither hides the earlier one, nor makes it seem recent.
    add_old_line(&store, "t").await;
    store.round().await;
    assert_eq!(old.causes_after(50).await, [GapCause::Unknown]);
    assert_eq!(new.causes_after(50).await, []);
}

#[tokio::test]
async fn waiting_request_is_a_gap_for_its_streams_and_times() {
    let store = store_with_retention();
    let now = store.clock.now();
    let block = store.add("t", &some_lines("a", Seq::new(5), &[now.nanos()])).await;
    let reader = Reader::new(&store, &block);

    let query = r#"{app="a"}"#.to_owned();
    let earlier = NewRequest { start: Timestamp(0), end: now.saturating_sub(DAY), query };
    store.deletes.add(&tenant("t"), earlier.clone()).await.unwrap();
    assert_eq!(reader.causes_after(0).await, []);

    store.deletes.add(&tenant("t"), NewRequest { end: now, ..earlier }).await.unwrap();
    assert_eq!(reader.causes_after(0).await, [GapCause::Deleted]);
    assert_eq!(reader.causes_after(5).await, []);
    assert_eq!(Reader { query: r#"{app="b"}"#, ..reader }.causes_after(0).await, []);
}

#[tokio::test]
async fn accepted_loss_of_blocks_concerns_only_earlier_readers() {
    let store = store_with_retention();
    let block = add_old_line(&store, "t").await;
    store.catalog.record_lost_blocks(LineBounds::UNKNOWN).await.unwrap();
    let later = WantedBatches::Since(Moment::at(store.clock.now().saturating_add(DAY)));
    let later = Reader { wanted: later, ..Reader::new(&store, &block) };
    assert_eq!(later.causes_after(0).await, [GapCause::DataLoss]);

    removals::record_acceptance(&store.objects, store.clock.now()).await.unwrap();
    store.catalog.accept_losses().await.unwrap();
    assert_eq!(later.causes_after(0).await, []);
    assert_eq!(Reader::new(&store, &block).causes_after(0).await, [GapCause::DataLoss]);
}

#[tokio::test]
async fn accepted_loss_of_blocks_is_judged_by_the_readers_clock() {
    let store = store_with_retention();
    let block = add_old_line(&store, "t").await;
    store.catalog.record_lost_blocks(LineBounds::UNKNOWN).await.unwrap();
    removals::record_acceptance(&store.objects, store.clock.now()).await.unwrap();
    store.catalog.accept_losses().await.unwrap();

    let before = store.clock.now().saturating_sub(DAY);
    let after = store.clock.now().saturating_add(DAY);
    for (by_log, by_reader, causes) in [(before, after, &[][..]), (after, before, &[GapCause::DataLoss])] {
        let wanted = WantedBatches::Since(Moment { by_log, by_reader });
        assert_eq!(Reader { wanted, ..Reader::new(&store, &block) }.causes_after(0).await, causes);
    }
}

#[tokio::test]
async fn open_loss_of_blocks_concerns_a_reader_that_is_earlier_by_any_clock() {
    let store = store_with_retention();
    let block = add_old_line(&store, "t").await;
    let lines = LineBounds { max: store.clock.now().nanos(), ..LineBounds::UNKNOWN };
    store.catalog.record_lost_blocks(lines).await.unwrap();

    let before = store.clock.now().saturating_sub(DAY);
    let after = store.clock.now().saturating_add(DAY);
    for (by_log, by_reader) in [(before, after), (after, before)] {
        let wanted = WantedBatches::Since(Moment { by_log, by_reader });
        assert_eq!(Reader { wanted, ..Reader::new(&store, &block) }.causes_after(0).await, [GapCause::DataLoss]);
    }
}

#[tokio::test]
async fn corrupt_record_is_a_gap() {
    let store = store_with_retention();
    let block = add_old_line(&store, "t").await;
    store.objects.put(&names::removals_path(&tenant("t")), vec!["{".into()]).await.unwrap();
    assert_eq!(Reader::new(&store, &block).causes_after(50).await, [GapCause::Unknown]);
}

#[tokio::test]
async fn open_loss_concerns_no_reader_after_its_end() {
    let store = store_with_retention();
    let block = add_old_line(&store, "t").await;
    let lines = LineBounds { max: store.clock.now().nanos(), ..LineBounds::UNKNOWN };
    store.catalog.record_lost_blocks(lines).await.unwrap();

    let earlier = Reader::new(&store, &block);
    assert_eq!(earlier.causes_after(0).await, [GapCause::DataLoss]);
    let wanted = WantedBatches::Since(Moment::at(store.clock.now().saturating_add(DAY)));
    assert_eq!(Reader { wanted, ..earlier }.causes_after(0).await, []);
}
