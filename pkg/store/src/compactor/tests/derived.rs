//! Derived data: it never changes an answer, saves requests, and follows the blocks.

use std::sync::Arc;
use std::time::Duration;

use fastrand::Rng;
use futures_util::TryStreamExt;
use tailwater_logql::LogQuery;
use tailwater_logql::metric::Steps;
use tailwater_model::{Clock as _, Limits, LogId, Seq, SeqRange, StreamRetention, Timestamp};
use tailwater_visibility::redact::Patterns;
use tailwater_visibility::{Restriction, RestrictionConfig, View};
use tailwater_wire::log::{LogError, ReadScope, SampledSeries, SamplesRequest, SelectRequest, SelectedLines};
use tokio::runtime::Handle;

use super::{CANCEL, DAY, HOUR, Line, TestStore, build_with, memory, tenant};
use crate::block::{BlockOptions, BlockVersion};
use crate::block_reader::BlockReader;
use crate::block_version::WriteVersion;
use crate::catalog::Day;
use crate::compactor::Settings;
use crate::deletes::NewRequest;
use crate::derived::keys::{Head, KeySearch, Postings, ROUNDS};
use crate::derived::{self, DerivedData, Progress, TenantDay};
use crate::objects::tests::s3::Server;
use crate::objects::{ListedObject, Objects, SimulatedBucket};
use crate::scan::tests::{answered, sample_query, select_request, worth};
use crate::scan::{EntrySource, Permits, Search, SliceSettings, Unit};

fn block_options(version: BlockVersion) -> BlockOptions {
    BlockOptions { version, page_bytes: 256, group_rows: 8, stripe_bytes: 4096, ..BlockOptions::default() }
}

/// A store with random lines of the tenant `t`.
struct Trial {
    store: TestStore,
    random: Rng,
    /// An ID of each line that was added.
    ids: Vec<String>,
    /// The beginning of the day before the trial.
    yesterday: i64,
}

impl Trial {
    fn new(objects: Objects, seed: u64, compaction: bool) -> Self {
        let settings = Settings {
            derived: DerivedData::new(true),
            write_version: WriteVersion::new(if seed % 4 == 3 { BlockVersion::V1 } else { BlockVersion::V2 }),
            block: block_options(BlockVersion::V2),
            block_bytes: 1 << 20,
            compaction,
            retention: true,
            ..Settings::default()
        };
        let brief =
            StreamRetention { selector: r#"{app="brief"}"#.into(), priority: 1, period: Duration::from_hours(48) };
        let limits =
            Limits { retention_period: Duration::from_hours(240), retention_stream: vec![brief], ..Limits::default() };

        // The trial runs ahead of the store's clock, so that no leftover is young.
        let yesterday = Timestamp::now().nanos() / DAY * DAY;
        let store = TestStore::over(objects, settings, limits, yesterday + DAY + 12 * HOUR);
        Self { store, random: Rng::with_seed(seed), ids: Vec::new(), yesterday }
    }

    /// Creates a trial with indexed blocks of version 2, all of yesterday.
    async fn indexed(objects: Objects, blocks: usize) -> Self {
        let mut trial = Self::new(objects, 1, false);
        for _ in 0..blocks {
            trial.add(0, BlockVersion::V2).await;
        }
        trial.store.round().await;
        trial
    }

    /// Returns a line that has a new ID in one of the ways in which queries can find it.
    fn line(&mut self, start: i64) -> Line {
        let id = format!("ks{:016x}", self.random.u64(..));
        let mut app = ["shop", "shop", "brief"][self.random.usize(..3)].to_owned();
        let mut metadata = Vec::new();
        let mut text = "no text of its own, and a timeout".to_owned();

        match if self.ids.is_empty() { 39 } else { self.random.usize(..40) } {
            0 => text = format!(r#"{{"id":"k\u0073{}"}}"#, &id[2..]),
            1 => text = format!("id=\u{212a}\u{17f}{}", &id[2..]),
            2 => app.clone_from(&id),
            3..10 => metadata.push(("id".to_owned(), id.clone())),
            10..20 => text = format!(r#"{{"msg":"payment accepted","id":"{id}"}}"#),
            20..25 => text = format!("glued{}together", id.to_uppercase()),
            _ => text = format!("level=info msg=\"request served\" id={id}"),
        }

        self.ids.push(id);
        let seq = Seq::new(self.ids.len() as u64);
        Line {
            app,
            log: self.random.u128(1..=2),
            timestamp: start + self.random.i64(0..HOUR),
            seq,
            index: 0,
            text,
            metadata,
        }
    }

    /// Adds a block at any hour of yesterday or a later day, so that lines are often late.
    async fn add(&mut self, day: i64, version: BlockVersion) {
        let start = self.yesterday + day * DAY + self.random.i64(0..4) * HOUR;
        let mut lines: Vec<Line> = (0..30).map(|_| self.line(start)).collect();
        lines.push(Line { seq: lines[29].seq, index: 1, ..lines[1].clone() });
        self.store.add_block("t", build_with(&lines, block_options(version))).await;
    }

    async fn delete(&self, id: &str) {
        let request = NewRequest { start: Timestamp(0), end: self.store.clock.now(), query: search_for(id) };
        self.store.deletes.add(&tenant("t"), request).await.unwrap();
        self.store.wait(CANCEL * 2);
    }

    async fn derived_objects(&self) -> Vec<ListedObject> {
        self.store.objects.list(derived::FOLDER).try_collect().await.unwrap()
    }

    /// Deletes a derived object, or changes its version or any byte.
    async fn damage(&mut self) {
        let listed = self.derived_objects().await;
        let Some(ListedObject { path, .. }) = self.random.choice(listed) else { return };
        let objects = &self.store.objects;
        if self.random.bool() {
            return objects.delete(&path).await.unwrap();
        }

        let mut content = objects.get(&path).await.unwrap().unwrap().0.to_vec();
        let at = if self.random.bool() { 4 } else { self.random.usize(..content.len()) };
        content[at] ^= 3;
        objects.put(&path, vec![content.into()]).await.unwrap();
    }

    fn reader(&self, derived: DerivedData, cache_bytes: usize) -> Blocks {
        let slices = SliceSettings { cache_bytes: 0, slice_lines: 100 };
        let reader =
            BlockReader::with_slices(Arc::clone(&self.store.catalog), None, cache_bytes, Handle::current(), slices);
        reader.set_derived(derived);
        Blocks(reader)
    }

    fn cold_reader(&self) -> Blocks {
        self.reader(self.store.settings.derived.clone(), 1 << 20)
    }

    async fn opened_blocks(&self, text: &str) -> u64 {
        self.cold_reader().select(request(&search_for(text))).await.scanned.blocks.blocks
    }

    fn any_id(&mut self) -> String {
        self.ids[self.random.usize(..self.ids.len())].clone()
    }

    fn any_query(&mut self) -> String {
        let id = self.any_id();
        let other = self.any_id();
        let stages = match self.random.usize(..10) {
            0 => format!(r#"|= "{}""#, &id[self.random.usize(..4)..]),
            1 => format!(r#"|~ "(?i){id}""#),
            2 => format!(r#"|~ "{id}|{other}" != "served""#),
            3 => format!(r#"| id="{id}""#),
            4 => format!(r#"| json | id="{id}" | drop __error__, __error_details__"#),
            5 => format!(r#"| logfmt | id="{id}" or app="{other}""#),
            6 => format!(r#"| line_format "{{{{.id}}}}" |= "{id}""#),
            8 => format!(r#"| id=~".*{id}.*" or app=~".*{other}.*""#),
            7 => format!(r#"|= "{id}" or "own""#),
            _ => r#"|= "ment accep""#.to_owned(),
        };
        format!(r#"{{app=~".+"}} {stages}"#)
    }

    fn day(&self) -> TenantDay {
        TenantDay { tenant: tenant("t"), day: Day::from_nanos(self.yesterday) }
    }

    async fn head(&self) -> Head {
        Head::read(&self.store.objects, &self.day()).await.unwrap()
    }

    /// Returns true if any run of yesterday has a key of a text, also for a dead zone.
    async fn stores_key_of(&self, text: &str) -> bool {
        let day = self.day();
        let head = self.head().await;
        let zones: Vec<_> = head.blocks.values().flatten().collect();
        let search = KeySearch::new(LogQuery::parse(&search_for(text)).unwrap().prefilter()).unwrap();
        let key = search.next_keys(ROUNDS[0], &zones, &Postings::new())[0];

        let stored = self.derived_objects().await.iter().filter(|object| object.path.ends_with(".keys")).count();
        assert_eq!(stored, head.runs.iter().flat_map(|run| run.paths(&day)).count());

        let mut found = Vec::new();
        for run in &head.runs {
            let page = run.page_of(key);
            let bytes = self.store.objects.ranges(&run.path(&day, page), &[run.place(page)]).await.unwrap().concat();
            found.extend(run.zones_of(key, &bytes[..bytes.len() - 4]).unwrap());
        }
        !found.is_empty()
    }
}

fn search_for(text: &str) -> String {
    format!(r#"{{app=~".+"}} |= "{text}""#)
}

fn request(query: &str) -> SelectRequest {
    SelectRequest { view: View::unrestricted(tenant("t")), ..select_request(query) }
}

/// The blocks of the tenant `t`.
#[derive(Clone)]
struct Blocks(BlockReader);

impl EntrySource for Blocks {
    fn log(&self) -> LogId {
        LogId::from_u128(1)
    }

    fn collect(&self, range: SeqRange, times: (i64, i64)) -> Result<Vec<Unit>, LogError> {
        self.0.units(&tenant("t"), times, (self.log(), Seq::MAX), range)
    }
}

impl Blocks {
    fn search(&self) -> Search {
        Search { source: Arc::new(self.clone()), permits: Permits::new(2), seed: 1 }
    }

    async fn select(&self, request: SelectRequest) -> SelectedLines {
        let selected = self.0.slicer().select(self.search(), request).await.unwrap();
        assert_eq!(selected.warnings, [""; 0]);
        selected
    }

    /// Returns the counts of two days by the hour, as text.
    async fn count(&self, query: &str, start: i64) -> String {
        let query = sample_query(&format!("count_over_time({query} [1h])"), 0);
        let request = SamplesRequest {
            view: View::unrestricted(tenant("t")),
            scope: ReadScope::All,
            grid: query.grid(Steps { start: Timestamp(start), step: HOUR, count: 48 }),
            query,
            detect_level: true,
            range: SeqRange::new(Seq::BEGINNING, Seq::MAX),
            from: Timestamp::MIN,
            settled: None,
            max_bytes: 16 << 20,
        };
        let response = SampledSeries { through: Seq::MAX, ..SampledSeries::default() };
        let sampled = self.0.slicer().samples(self.search(), request.clone(), response).await.unwrap();
        format!("{:?}", worth(&request, sampled.series))
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn index_changes_no_answer() {
    let mut spared = 0;
    for seed in 0..8 {
        let mut trial = Trial::new(memory(), seed, true);
        trial.add(0, BlockVersion::V1).await;

        // Its cache keeps heads and pages that have long been replaced.
        let with = trial.cold_reader();
        let without = trial.reader(DerivedData::default(), 1 << 20);

        for step in 0..24 {
            let day = trial.random.i64(0..2);
            let id = trial.any_id();
            match trial.random.usize(..10) {
                0 => trial.delete(&id).await,
                1 => trial.damage().await,
                2 => trial.store.wait(Duration::from_hours(20)),
                3..5 => trial.add(day, BlockVersion::V1).await,
                _ => trial.add(day, trial.store.settings.write_version.get()).await,
            }
            if trial.random.usize(..4) > 0 {
                trial.store.round().await;
            }

            for reader in [&with, &trial.cold_reader()] {
                let query = trial.any_query();
                let start = trial.yesterday + trial.random.i64(0..2 * HOUR);
                let request = SelectRequest { start: Timestamp(start), limit: 5, ..request(&query) };

                let found = reader.select(request.clone()).await;
                let expected = without.select(request).await;
                assert_eq!(answered(&found), answered(&expected), "seed {seed}, step {step}: {query}");
                assert_eq!(
                    reader.count(&query, start).await,
                    without.count(&query, start).await,
                    "seed {seed}: {query}"
                );
                spared += usize::from(found.scanned.blocks.blocks < expected.scanned.blocks.blocks);
            }
        }
    }
    assert!(spared > 40, "the index has spared blocks only {spared} times");
}

#[tokio::test(flavor = "multi_thread")]
async fn disguised_text_and_values_outside_the_line_are_found() {
    let mut trial = Trial::new(memory(), 1, false);
    let cases = [
        ("shop", r#"{"w":"p\u0061nicked"}"#, r#"| json | w="panicked""#),
        ("shop", "\u{212a}illed", r#"|~ "(?i)killed$""#),
        ("warehouse", "x", r#"| logfmt | app="warehouse""#),
        ("shop", "y", r#"| w="hidden-y" |= "y""#),
    ];
    for (app, text, stages) in cases {
        let metadata = Vec::from_iter((text == "y").then(|| ("w".to_owned(), "hidden-y".to_owned())));
        let line = Line { app: app.into(), text: text.into(), metadata, ..trial.line(trial.yesterday) };
        trial.store.add("t", &[line]).await;
        trial.store.round().await;
        trial.store.round().await;

        let found = trial.cold_reader().select(request(&format!(r#"{{app=~".+"}} {stages}"#))).await;
        assert_eq!(found.lines.len(), 1, "{stages}");
        assert_eq!(trial.opened_blocks("absent").await, 0);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn requests_do_not_grow_with_the_blocks() {
    let mut costs = Vec::new();
    for blocks in [3, 12] {
        let bucket = SimulatedBucket::with_slow_paths(&[]);
        let trial = Trial::indexed(bucket.connect().unwrap(), blocks).await;
        assert_eq!(trial.opened_blocks(&trial.ids[0]).await, 1);

        let before = bucket.reads();
        assert_eq!(trial.opened_blocks("0123456789abcdef").await, 0);
        let of_search = bucket.reads() - before;
        assert!(of_search <= 3, "{of_search} reads");

        // Retention of streams rewrites the blocks, and then checks the results.
        trial.store.wait(Duration::from_hours(72));
        for _ in 0..3 {
            trial.store.round().await;
            trial.store.wait(Duration::from_hours(1));
        }

        let before = bucket.reads();
        trial.store.again().round().await;
        costs.push((of_search, bucket.reads() - before));
    }
    assert_eq!(costs[0], costs[1], "reads of a search and of a start");
}

#[tokio::test(flavor = "multi_thread")]
async fn idle_rounds_make_no_requests_for_derived_data() {
    let server = Server::start().await;
    let mut trial = Trial::indexed(server.objects("s3://logs/p"), 2).await;

    let mut costs = Vec::new();
    for is_enabled in [true, false] {
        trial.store.settings.derived = DerivedData::new(is_enabled);
        let store = trial.store.again();
        store.round().await;
        store.round().await;
        assert_eq!(trial.derived_objects().await.is_empty(), !is_enabled);

        let before = server.requests();
        store.round().await;
        costs.push(server.requests() - before);
    }
    assert_eq!(costs[0], costs[1]);
}

#[tokio::test(flavor = "multi_thread")]
async fn search_without_index_needs_no_cache_for_its_grams() {
    let server = Server::start().await;
    let trial = Trial::indexed(server.objects("s3://logs/p"), 3).await;
    trial.opened_blocks("absent").await;

    let mut costs = Vec::new();
    for cache_bytes in [0, 8 << 20] {
        let before = server.requests();
        trial.reader(DerivedData::default(), cache_bytes).select(request(&search_for("quizzically"))).await;
        costs.push(server.requests() - before);
    }
    assert_eq!(costs[0], costs[1]);
}

#[tokio::test(flavor = "multi_thread")]
async fn filters_on_fields_use_the_index() {
    let trial = Trial::indexed(memory(), 2).await;
    for stages in [r#"a="absent""#, r#"a=~".*absent.*" or b=~".*absent.*""#] {
        let found = trial.cold_reader().select(request(&format!(r#"{{app="shop"}} | {stages}"#))).await;
        assert_eq!(found.scanned.blocks.blocks, 0, "{stages}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn restricted_view_does_without_the_index() {
    let trial = Trial::indexed(memory(), 2).await;
    let role = RestrictionConfig { select: vec![r#"{app="shop"}"#.into()], ..RestrictionConfig::default() };
    let view = View::new(tenant("t"), Restriction::of_role(&role, &Patterns::default()).unwrap().map(Arc::new));

    let found = trial.cold_reader().select(SelectRequest { view, ..request(&search_for("absent")) }).await;
    assert_eq!(found.scanned.blocks.blocks, 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn deleted_and_expired_text_leaves_the_index() {
    let mut trial = Trial::new(memory(), 1, true);
    for _ in 0..8 {
        trial.add(0, BlockVersion::V2).await;
        trial.store.round().await;
    }
    trial.store.round().await;
    assert!(trial.stores_key_of(&trial.ids[0]).await);

    let leftover = format!("{}/unfinished-0.keys", trial.day().folder());
    trial.store.objects.put(&leftover, vec!["text".into()]).await.unwrap();
    trial.delete(&trial.ids[0]).await;
    trial.store.round().await;
    assert!(!trial.stores_key_of(&trial.ids[0]).await);
    assert_eq!(trial.opened_blocks(&trial.ids[0]).await, 0);

    trial.store.wait(Duration::from_hours(300));
    trial.store.round().await;
    assert_eq!(trial.derived_objects().await, []);
}

#[tokio::test(flavor = "multi_thread")]
async fn first_round_removes_what_others_have_left() {
    let trial = Trial::indexed(memory(), 1).await;
    let in_use = trial.derived_objects().await;

    let day = Day::from_nanos(trial.yesterday);
    for path in [format!(".derived/t/{day}/unfinished-0.keys"), ".derived/gone/2020-01-01/keys.head".to_owned()] {
        trial.store.objects.put(&path, vec!["text".into()]).await.unwrap();
    }
    trial.store.again().round().await;
    assert_eq!(trial.derived_objects().await, in_use);
}

#[tokio::test(flavor = "multi_thread")]
async fn damage_that_searches_meet_is_repaired_once() {
    let mut trial = Trial::indexed(memory(), 2).await;
    for suffix in [".keys", ".head"] {
        for object in trial.derived_objects().await.iter().filter(|object| object.path.ends_with(suffix)) {
            trial.store.objects.put(&object.path, vec![vec![1; object.size as usize].into()]).await.unwrap();
        }
        assert_eq!(trial.opened_blocks("absent").await, 2);

        trial.store.settings.derived = DerivedData::new(true);
        let other = trial.store.again();
        assert_eq!(trial.opened_blocks("absent").await, 2);

        trial.store.round().await;
        assert_eq!(trial.opened_blocks("absent").await, 0);
        let rebuilt = trial.head().await;
        other.round().await;
        assert_eq!(trial.head().await, rebuilt);
        trial.store = other;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn merged_block_inherits_its_zones() {
    let mut trial = Trial::indexed(memory(), 8).await;
    let before = trial.head().await;

    trial.store.settings.compaction = true;
    trial.store = trial.store.again();
    trial.store.round().await;

    let after = trial.head().await;
    assert_eq!((after.blocks.len(), after.runs), (1, before.runs));
    assert_eq!(trial.opened_blocks("absent").await, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn random_text_is_read_instead_of_indexed() {
    let mut trial = Trial::new(memory(), 1, false);
    let text: String = (0..50_000).map(|_| trial.random.alphanumeric()).collect();
    let line = Line { text: text.clone(), ..trial.line(trial.yesterday) };
    trial.store.add_block("t", build_with(&[line], block_options(BlockVersion::V2))).await;
    trial.store.round().await;

    trial.add(0, BlockVersion::V2).await;
    let progress = Progress::read(&trial.store.catalog, None).await.unwrap().unwrap();
    assert!(matches!(progress, Progress { bytes: ..1000, indexed_lines: 0, waiting_lines: 31, saturated_lines: 1 }));
    assert_eq!(trial.cold_reader().select(request(&search_for(&text[700..730]))).await.lines.len(), 1);
}
