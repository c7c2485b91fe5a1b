//! Days that gain and lose partitions under competing writers, crashes and lost messages.
//!
//! In the model a batch is one line, so the `logs` of a block say which lines it has.

use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};

use bytes::Bytes;
use futures_util::future::{BoxFuture, join_all};
use futures_util::stream::TryStreamExt as _;
use parking_lot::Mutex;
use tokio::time::{sleep, timeout};
use ulid::Ulid;

use super::*;
use crate::block::BlockVersion;
use crate::block_version::WriteVersion;
use crate::objects::{Options, SimulatedBucket};

const DAY: Day = Day::from_nanos(0);

const LOGS: u64 = 3;

const BATCHES: u64 = 60;

fn tenant() -> TenantId {
    TenantId::parse("t").unwrap()
}

fn log(number: u64) -> LogId {
    LogId::from_u128(number.into())
}

/// Timestamp of a line. Many are equal, and some are late.
fn time_of(seq: u64) -> i64 {
    (if seq.is_multiple_of(7) { seq / 8 } else { seq / 2 }) as i64
}

fn block(logs: Vec<BatchRange>) -> BlockMeta {
    let times: Vec<_> = logs.iter().flat_map(|of| of.first.get()..=of.last.get()).map(time_of).collect();
    BlockMeta {
        id: Ulid::generate(),
        day: DAY,
        min: *times.iter().min().unwrap(),
        max: *times.iter().max().unwrap(),
        lines: times.len() as u64,
        raw_bytes: 10,
        bytes: 10,
        streams: 1,
        level: 0,
        created: 0,
        logs,
    }
}

fn flush(number: u64, after: u64, to: u64) -> Change {
    let range = BatchRange { log: log(number), first: Seq::new(after + 1), last: Seq::new(to) };
    let advance = Advance { log: range.log, expected: Seq::new(after), to: range.last };
    Change { add: vec![block(vec![range])], covered: Some(advance), ..Change::default() }
}

/// The batches of these blocks in as few ranges as possible, so that a merged block is light.
fn joined_ranges(blocks: &[Arc<BlockMeta>]) -> Vec<BatchRange> {
    let mut ranges: Vec<_> = blocks.iter().flat_map(|block| block.logs.clone()).collect();
    ranges.sort_by_key(|range| (range.log, range.first));
    ranges.dedup_by(|next, range| {
        let continues = next.log == range.log && next.first.get() == range.last.get() + 1;
        if continues {
            range.last = next.last;
        }
        continues
    });
    ranges
}

/// The batches of a log in these blocks, sorted.
fn batches(blocks: &[Arc<BlockMeta>], number: u64) -> Vec<u64> {
    let ranges = blocks.iter().flat_map(|block| &block.logs).filter(|of| of.log == log(number));
    let mut batches: Vec<_> = ranges.flat_map(|of| of.first.get()..=of.last.get()).collect();
    batches.sort_unstable();
    batches
}

/// The blocks that a read of a log's later batches gets.
async fn blocks_after(catalog: &Catalog, number: u64, after: u64) -> Vec<Arc<BlockMeta>> {
    let wanted = Wanted { times: (i64::MIN, i64::MAX), after: Some((log(number), Seq::new(after))) };
    let found = catalog.find_blocks(&tenant(), wanted, Some(Instant::now())).await.unwrap();
    assert!(found.corrupt.is_empty(), "{:?}", found.corrupt);
    found.blocks
}

fn catalog(objects: Objects, version: BlockVersion) -> Catalog {
    let mut catalog = Catalog::new(objects, Refresh::Shared { max_age: Duration::from_secs(3600) });
    catalog.max_partition_weight = 8;
    catalog.allow_partitions(WriteVersion::new(version));
    catalog
}

/// Committers whose requests are lost, unanswered or late now and then.
#[derive(Debug)]
struct Unreliable {
    catalogs: Vec<Arc<Catalog>>,
    rng: Mutex<fastrand::Rng>,
}

impl Committers for Unreliable {
    fn send(&self, _: &str, rank: usize, request: Bytes) -> Option<BoxFuture<'static, Result<Bytes, String>>> {
        let catalog = Arc::clone(self.catalogs.get(rank)?);
        let fate = self.rng.lock().u64(0..10);
        let delay = Duration::from_millis(self.rng.lock().u64(0..20_000));
        let answer = async move { catalog.answer(&request).await.map_err(|error| error.to_string()) };

        Some(Box::pin(async move {
            match fate {
                0 => {}
                1 => drop(answer.await),
                2 => drop(tokio::spawn(async move {
                    sleep(delay).await;
                    answer.await
                })),
                _ => return answer.await,
            }
            Err("lost".to_owned())
        }))
    }

    fn know_partitions(&self) -> bool {
        true
    }
}

struct Model {
    seed: u64,
    bucket: Arc<SimulatedBucket>,
    committers: Arc<Unreliable>,
    /// Last batch of each log whose flush was confirmed.
    confirmed: [AtomicU64; LOGS as usize],
    crashes: AtomicUsize,
    /// While it is set, compactions outpace flushes, so that the day loses its partitions.
    is_shrinking: AtomicBool,
}

impl Model {
    fn new(seed: u64) -> Self {
        let bucket = SimulatedBucket::new(Duration::from_millis(seed % 2 * 100));
        let catalogs = (0..2).map(|_| Arc::new(catalog(bucket.connect().unwrap(), BlockVersion::V2))).collect();
        let committers = Arc::new(Unreliable { catalogs, rng: Mutex::new(fastrand::Rng::with_seed(seed)) });
        Self {
            seed,
            bucket,
            committers,
            confirmed: Default::default(),
            crashes: AtomicUsize::new(0),
            is_shrinking: AtomicBool::new(false),
        }
    }

    /// Starts a process, which may or may not forward its changes and create partitions.
    fn start(&self, rng: &mut fastrand::Rng) -> Catalog {
        let version = if rng.u8(0..4) == 0 { BlockVersion::V1 } else { BlockVersion::V2 };
        let catalog = catalog(self.bucket.connect().unwrap(), version);
        catalog.set_committers(Arc::<Unreliable>::clone(&self.committers));
        if rng.bool() {
            catalog.note_crowded(&tenant());
        }
        catalog
    }

    fn is_flushed(&self) -> bool {
        self.confirmed.iter().all(|confirmed| confirmed.load(Ordering::Relaxed) == BATCHES)
    }

    /// Returns true if the change is confirmed. The process may crash at any moment of it.
    async fn commit(&self, catalog: &mut Catalog, change: &Change, rng: &mut fastrand::Rng) -> bool {
        let lifetime = Duration::from_millis(if rng.u8(0..4) == 0 { rng.u64(0..250) } else { 600_000 });
        let outcome = timeout(lifetime, catalog.commit(&tenant(), DAY, change)).await;
        if outcome.is_err() {
            self.crashes.fetch_add(1, Ordering::Relaxed);
            *catalog = self.start(rng);
        }
        matches!(outcome, Ok(Ok(Committed::Done)))
    }

    async fn flush_log(&self, number: u64, mut rng: fastrand::Rng) {
        let mut catalog = self.start(&mut rng);
        let confirmed = &self.confirmed[number as usize];
        loop {
            let covered = catalog.covered(&tenant(), DAY, log(number)).await.unwrap().get();
            confirmed.fetch_max(covered, Ordering::Relaxed);
            if covered == BATCHES {
                return;
            }

            let to = (covered + rng.u64(1..4)).min(BATCHES);
            if self.commit(&mut catalog, &flush(number, covered, to), &mut rng).await {
                confirmed.fetch_max(to, Ordering::Relaxed);
            }
            let pause = if self.is_shrinking.load(Ordering::Relaxed) { 30_000 } else { 3000 };
            sleep(Duration::from_millis(rng.u64(0..pause))).await;
        }
    }

    /// Merges and purges blocks until all lines are in one.
    async fn compact(&self, mut rng: fastrand::Rng) {
        let mut catalog = self.start(&mut rng);
        loop {
            let is_flushed = self.is_flushed();
            let manifest = catalog.manifest_now(&tenant(), DAY).await.unwrap();
            if is_flushed && manifest.blocks.len() == 1 && manifest.removed.is_empty() {
                return;
            }

            let is_eager = is_flushed || self.is_shrinking.load(Ordering::Relaxed);
            let inputs = rng.choose_multiple(manifest.blocks.iter().cloned(), if is_eager { 8 } else { 2 });
            let change = if inputs.len() > 1 && rng.bool() {
                let merged = block(joined_ranges(&inputs));
                Change { add: vec![merged], ..Change::removing(&inputs, 0) }
            } else {
                let purge = manifest.removed.iter().map(|block| block.id).collect();
                let starts = manifest.removed.iter().map(|block| block.min).collect();
                Change { purge, starts, ..Change::default() }
            };
            self.commit(&mut catalog, &change, &mut rng).await;
            sleep(Duration::from_millis(rng.u64(0..if is_eager { 1000 } else { 8000 }))).await;
        }
    }

    /// Checks what a reader sees. Returns true if the day had partitions.
    async fn check(&self, reader: &Catalog, rng: &mut fastrand::Rng) -> bool {
        let confirmed = self.confirmed.each_ref().map(|confirmed| confirmed.load(Ordering::Relaxed));
        let start = rng.i64(0..30);
        let end = start + rng.i64(0..5);
        let found = reader.blocks_since(&tenant(), start, end, Some(Instant::now())).await.unwrap();
        assert!(found.corrupt.is_empty(), "seed {}: {:?}", self.seed, found.corrupt);

        let manifest = reader.manifest_now(&tenant(), DAY).await.unwrap();
        for (number, confirmed) in (0..).zip(confirmed) {
            let after = rng.u64(0..=confirmed);
            let mut later = batches(&blocks_after(reader, number, after).await, number);
            later.retain(|seq| (after + 1..=confirmed).contains(seq));
            assert_eq!(later, Vec::from_iter(after + 1..=confirmed), "seed {}", self.seed);

            let covered = manifest.covered.get(&log(number)).map_or(0, |seq| seq.get());
            assert!(covered >= confirmed, "seed {}", self.seed);
            assert_eq!(batches(&manifest.blocks, number), Vec::from_iter(1..=covered), "seed {}", self.seed);

            let is_wanted = |seq: &u64| *seq <= confirmed && (start..=end).contains(&time_of(*seq));
            let seen: Vec<_> = batches(&found.blocks, number).into_iter().filter(is_wanted).collect();
            assert_eq!(seen, Vec::from_iter((1..=BATCHES).filter(is_wanted)), "seed {}", self.seed);
        }
        !reader.root(&tenant(), DAY).await.unwrap().partitions.is_empty()
    }
}

#[tokio::test(start_paused = true)]
async fn readers_see_each_line_once_across_the_switch() {
    let seeds = if std::env::var_os("TAILWATER_TEST_LONG").is_some() { 300 } else { 4 };
    let mut returns_during_flushes = 0;
    for seed in 0..seeds {
        let model = Model::new(seed);
        let mut rng = fastrand::Rng::with_seed(seed);
        let reader = model.start(&mut rng);

        // Each log is flushed by its owner and by a replica at the same time.
        let flushes: Vec<_> = (0..2 * LOGS).map(|number| model.flush_log(number % LOGS, rng.fork())).collect();
        let compactions = [model.compact(rng.fork()), model.compact(rng.fork())];
        let mut writers = Box::pin(futures_util::future::join(join_all(flushes), join_all(compactions)));

        let mut had_partitions = false;
        let checks = async {
            loop {
                let has_partitions = model.check(&reader, &mut rng).await;
                had_partitions |= has_partitions;

                let was_shrinking = model.is_shrinking.swap(has_partitions && seed % 4 > 1, Ordering::Relaxed);
                if was_shrinking && !has_partitions && !model.is_flushed() {
                    returns_during_flushes += 1;
                }
                sleep(Duration::from_millis(300)).await;
            }
        };
        tokio::select! {
            _ = &mut writers => {}
            () = checks => {}
        }

        assert!(!model.check(&reader, &mut rng).await, "seed {seed}: one block needs no partition");
        assert!(had_partitions && model.crashes.load(Ordering::Relaxed) > 0, "seed {seed}");
    }
    assert!(returns_during_flushes > 0);
}

/// Flushes the batches of the first log one by one.
async fn fill(catalog: &Catalog, batches: std::ops::Range<u64>) {
    for after in batches {
        assert_eq!(catalog.commit(&tenant(), DAY, &flush(0, after, after + 1)).await.unwrap(), Committed::Done);
    }
}

fn memory() -> Objects {
    Objects::open("memory:", &Options::default()).unwrap()
}

#[tokio::test(start_paused = true)]
async fn committer_with_another_store_confirms_no_flush() {
    #[derive(Debug)]
    struct Stray(Arc<Catalog>);

    impl Committers for Stray {
        fn send(&self, _: &str, _: usize, request: Bytes) -> Option<BoxFuture<'static, Result<Bytes, String>>> {
            let catalog = Arc::clone(&self.0);
            Some(Box::pin(async move { catalog.answer(&request).await.map_err(|error| error.to_string()) }))
        }

        fn know_partitions(&self) -> bool {
            true
        }
    }

    // Both stores have the same URL.
    let shared = Refresh::Shared { max_age: Duration::ZERO };
    let catalog = Catalog::new(memory(), shared);
    catalog.set_committers(Arc::new(Stray(Arc::new(Catalog::new(memory(), shared)))));
    catalog.note_crowded(&tenant());

    fill(&catalog, 0..3).await;

    let manifest = catalog.manifest_now(&tenant(), DAY).await.unwrap();
    assert_eq!(batches(&manifest.blocks, 0), [1, 2, 3]);
}

async fn stored_version(objects: &Objects) -> u64 {
    let (content, _) = objects.get(&names::manifest_path(&tenant(), DAY)).await.unwrap().unwrap();
    serde_json::from_slice::<serde_json::Value>(&content).unwrap()["version"].as_u64().unwrap()
}

async fn stored_partitions(objects: &Objects) -> usize {
    let listed: Vec<_> = objects.list("t").try_collect().await.unwrap();
    listed.iter().filter_map(|object| names::partition_id(&tenant(), DAY, &object.path)).count()
}

#[tokio::test]
async fn only_large_days_of_a_switched_store_have_partitions() {
    let objects = memory();
    fill(&catalog(objects.clone(), BlockVersion::V2), 0..16).await;
    fill(&catalog(objects.clone(), BlockVersion::V1), 16..40).await;
    assert_eq!(stored_version(&objects).await, 1);
    assert_eq!(stored_partitions(&objects).await, 0);

    let catalog = catalog(objects.clone(), BlockVersion::V2);
    fill(&catalog, 40..41).await;
    assert_eq!(stored_version(&objects).await, 2);
    assert!(!catalog.drop_day(&tenant(), DAY).await.unwrap());

    let blocks = catalog.manifest_now(&tenant(), DAY).await.unwrap().blocks.clone();
    let removal = Change::removing(&blocks[2..], 0);
    let purge = Change { purge: removal.remove.clone(), ..Change::default() };
    for change in [removal, purge] {
        assert_eq!(catalog.commit(&tenant(), DAY, &change).await.unwrap(), Committed::Done);
    }
    assert_eq!(stored_version(&objects).await, 1);
    assert_eq!(catalog.manifest_now(&tenant(), DAY).await.unwrap().blocks.len(), 2);
    assert_eq!(catalog.covered(&tenant(), DAY, log(0)).await.unwrap(), Seq::new(41));
}

#[tokio::test(start_paused = true)]
async fn reader_of_deleted_partitions_begins_again() {
    let objects = memory();
    let writer = catalog(objects.clone(), BlockVersion::V2);
    let reader = catalog(objects.clone(), BlockVersion::V2);
    fill(&writer, 0..20).await;
    reader.root(&tenant(), DAY).await.unwrap();

    fill(&writer, 20..30).await;
    let before = stored_partitions(&objects).await;
    sleep(Duration::from_secs(61)).await;
    fill(&writer, 30..31).await;
    sleep(Duration::from_secs(1)).await;
    assert!(stored_partitions(&objects).await < before);

    let found = reader.blocks(&tenant(), 0, 100).await.unwrap();
    assert_eq!(batches(&found.blocks, 0), Vec::from_iter(1..=31));
}

#[tokio::test(start_paused = true)]
async fn read_of_later_batches_skips_earlier_partitions() {
    let bucket = SimulatedBucket::new(Duration::ZERO);
    let writer = catalog(bucket.connect().unwrap(), BlockVersion::V2);
    fill(&writer, 0..300).await;
    assert!(writer.root(&tenant(), DAY).await.unwrap().partitions.len() > 40);

    // The index of held blocks, the days and the manifest take three reads.
    for (number, after, max_reads) in [(0, 290, 14), (0, 300, 3), (1, 0, 3)] {
        let before = bucket.reads();
        let blocks = blocks_after(&catalog(bucket.connect().unwrap(), BlockVersion::V2), number, after).await;
        assert!(bucket.reads() - before <= max_reads, "{} reads after {after}", bucket.reads() - before);

        let later = batches(&blocks, 0).into_iter().filter(|seq| *seq > 290).count();
        assert_eq!(later, if after == 290 { 10 } else { 0 });
    }
}

#[tokio::test]
async fn lost_partition_is_reported_and_keeps_no_other_time() {
    let objects = memory();
    let writer = catalog(objects.clone(), BlockVersion::V2);
    fill(&writer, 0..40).await;
    let path = names::partition_path(&tenant(), DAY, writer.root(&tenant(), DAY).await.unwrap().partitions[0].id);
    objects.delete(&path).await.unwrap();

    let catalog = catalog(objects, BlockVersion::V2);
    assert!(catalog.blocks(&tenant(), 0, 100).await.unwrap().corrupt[0].to_string().contains(&path));
    assert!(catalog.manifest_now(&tenant(), DAY).await.is_err());

    fill(&catalog, 40..41).await;
    assert_eq!(batches(&catalog.blocks(&tenant(), 20, 20).await.unwrap().blocks, 0), [40, 41]);
}

#[tokio::test]
async fn held_lines_are_seen_once_while_their_release_partitions_the_day() {
    let catalog = catalog(memory(), BlockVersion::V2);
    fill(&catalog, 0..16).await;
    let range = HeldRange::new(&tenant(), flush(0, 16, 20).add, String::new(), |_| Timestamp(0)).unwrap();
    catalog.hold(vec![range]).await.unwrap();

    for held in [1, 0] {
        let found = catalog.blocks(&tenant(), 0, 100).await.unwrap();
        assert_eq!(found.held.len(), held);
        assert_eq!(batches(&[found.blocks, found.held].concat(), 0), Vec::from_iter(1..=20));

        assert!(catalog.release(&tenant(), DAY, log(0), Timestamp(0)).await.error.is_none());
        assert_eq!(stored_version(catalog.objects()).await, 2);
    }
}
