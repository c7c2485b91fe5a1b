//! Benchmark of the catalog: many ingesters flush one tenant to a bucket that allows one write per
//! second to a name. Time is paused, so the figures leave out the processor's time.
//!
//! With `TAILWATER_TEST_LONG=1`, 300 ingesters flush 100 times per second into a day that has a
//! million blocks.

use bytes::Bytes;
use futures_util::future::{BoxFuture, join_all};
use tailwater_store::block::BlockVersion;
use tailwater_store::block_version::WriteVersion;
use tailwater_store::catalog::{BatchRange, BlockMeta, Change, Committed, Committers, Day};
use tailwater_store::objects::SimulatedBucket;
use tokio::time::{Instant, sleep, sleep_until};

use super::*;

/// Time between the flushes of one ingester.
const FLUSH_INTERVAL: Duration = Duration::from_secs(3);

const FIVE_MINUTES: i64 = 300_000_000_000;

struct Size {
    ingesters: u32,
    /// Number of flushes of each ingester.
    flushes: u32,
    /// Number of blocks that the day has at the start.
    blocks: i64,
}

/// The way to the first two ingesters, which are the committers.
#[derive(Debug)]
struct Network {
    me: usize,
    committers: Vec<std::sync::Weak<Catalog>>,
}

impl Committers for Network {
    fn send(&self, _: &str, rank: usize, request: Bytes) -> Option<BoxFuture<'static, Result<Bytes, String>>> {
        if rank == self.me {
            return None;
        }
        let catalog = self.committers.get(rank)?.upgrade()?;
        Some(Box::pin(async move { catalog.answer(&request).await.map_err(|error| error.to_string()) }))
    }

    fn know_partitions(&self) -> bool {
        true
    }
}

fn member(bucket: &Arc<SimulatedBucket>) -> Arc<Catalog> {
    let catalog = Catalog::new(bucket.connect().unwrap(), Refresh::Shared { max_age: Duration::ZERO });
    catalog.allow_partitions(WriteVersion::new(BlockVersion::V2));
    Arc::new(catalog)
}

/// Lists blocks that are spread evenly over the morning. Their objects do not exist.
async fn fill_morning(catalog: &Catalog, tenant: &TenantId, blocks: i64) {
    let day = Day::from_nanos(NOW);
    let step = DAY / 2 / blocks.max(1);
    let block = |number: i64| BlockMeta {
        id: (number as u128).into(),
        day,
        min: day.range().start() + number * step,
        max: day.range().start() + (number + 1) * step - 1,
        lines: 1,
        raw_bytes: 1,
        bytes: 1,
        streams: 1,
        level: 1,
        created: NOW,
        logs: vec![BatchRange { log: LogId::from_u128(1), first: Seq::new(1), last: Seq::new(1) }],
    };

    for first in (0..blocks).step_by(50_000) {
        let change = Change { add: (first..blocks.min(first + 50_000)).map(block).collect(), ..Change::default() };
        assert_eq!(catalog.commit(tenant, day, &change).await.unwrap(), Committed::Done);
        sleep(Duration::from_secs(1)).await;
    }
}

/// Pushes and flushes at a steady rate. Returns the time of the slowest flush.
async fn keep_flushing(fixture: &mut FlushFixture, first: Instant, flushes: u32) -> Duration {
    let worker = fixture.worker(None);
    let mut slowest = Duration::ZERO;
    for number in 0..flushes {
        sleep_until(first + FLUSH_INTERVAL * number).await;
        fixture.push("a", &[("app", NOW + i64::from(number), "a line", &[])]).await;

        let started = Instant::now();
        let summary = worker.flush_once(fixture.ingester.log.head(), u64::MAX, Urgency::Requested).await.unwrap();
        assert_eq!(summary.held, 0);
        slowest = slowest.max(started.elapsed());
    }
    slowest
}

async fn run(size: Size) {
    let bucket = SimulatedBucket::new(Duration::from_secs(1));
    let tenant = TenantId::parse("a").unwrap();
    fill_morning(&member(&bucket), &tenant, size.blocks).await;

    let catalogs: Vec<_> = (0..size.ingesters).map(|_| member(&bucket)).collect();
    let mut fixtures = Vec::new();
    for (me, catalog) in catalogs.iter().enumerate() {
        catalog
            .set_committers(Arc::new(Network { me, committers: catalogs[..2].iter().map(Arc::downgrade).collect() }));
        fixtures.push(FlushFixture { catalog: Arc::clone(catalog), ..FlushFixture::new() });
    }

    let started = Instant::now();
    let mut ingesters = Vec::new();
    for (number, fixture) in (0..).zip(&mut fixtures) {
        ingesters.push(keep_flushing(fixture, started + FLUSH_INTERVAL * number / size.ingesters, size.flushes));
    }
    let slowest = join_all(ingesters).await.into_iter().max().unwrap();
    let took = started.elapsed();

    let flushes = size.ingesters * size.flushes;
    let reader = member(&bucket);
    assert_eq!(reader.blocks(&tenant, NOW, i64::MAX).await.unwrap().blocks.len(), flushes as usize);
    assert_eq!(reader.held_now().await.unwrap().ranges().count(), 0);
    assert!(took < FLUSH_INTERVAL * (size.flushes + 3), "the flushes fell behind: {took:?}");

    let reads_before = bucket.reads();
    let start = NOW - DAY / 4;
    let found = member(&bucket).blocks(&tenant, start, start + FIVE_MINUTES).await.unwrap().blocks.len();
    let reads = bucket.reads() - reads_before;
    assert!(reads <= 5 + found as u64 / 1000, "{reads} reads for {found} blocks");

    let figures = format!(
        "{flushes} flushes of {} ingesters into a day of {} blocks took {took:.1?}, the slowest {slowest:.1?}; none was \
         held, and {} writes were throttled. A first query of five minutes found {found} blocks with {reads} reads.\n",
        size.ingesters,
        size.blocks,
        bucket.throttled()
    );
    std::io::Write::write_all(&mut std::io::stderr(), figures.as_bytes()).unwrap();
}

#[tokio::test(start_paused = true)]
async fn no_flush_is_held_at_one_write_per_second() {
    if std::env::var_os("TAILWATER_TEST_LONG").is_none() {
        run(Size { ingesters: 30, flushes: 4, blocks: 0 }).await;
        run(Size { ingesters: 30, flushes: 3, blocks: 5000 }).await;
        return;
    }

    // On a new day, no ingester knows at first that the tenant is crowded.
    run(Size { ingesters: 300, flushes: 20, blocks: 0 }).await;
    run(Size { ingesters: 300, flushes: 20, blocks: 1_000_000 }).await;
}
