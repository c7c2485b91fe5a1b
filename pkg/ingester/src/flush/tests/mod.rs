//! Flushes that fail at any step and are repeated. Every line must be readable exactly once.

mod clocks;
mod held;
mod replicas;
mod scale;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use futures_util::FutureExt as _;
use tailwater_model::{Limits, LogId, ManualClock, Seq, TenantId, Timestamp};
use tailwater_store::Error;
use tailwater_store::block::{BlockOptions, LogEntries, visit_object};
use tailwater_store::catalog::{Catalog, Refresh, names};
use tailwater_store::objects::Objects;
use tailwater_wire::push::{self, PushEntry};

use super::pace::Urgency;
use super::worker::{FlushStep, FlushSummary, FlushWorker, StepHook};
use super::{FlushMetrics, Flusher, FlusherConfig};
use crate::{Config, Ingester, SyncPolicy, WalConfig};

const DAY: i64 = 86_400_000_000_000;

/// Initial time of the clock: noon.
const NOW: i64 = 20_000 * DAY + DAY / 2;

/// A line, as pushed or as read.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Line {
    tenant: String,
    stream: String,
    timestamp: i64,
    text: String,
    metadata: Vec<(String, String)>,
}

/// A line to push: stream, timestamp, text and structured metadata.
type PushedLine<'a> = (&'a str, i64, &'a str, &'a [(&'a str, &'a str)]);

/// An ingester, and the data that survives its crash.
struct FlushFixture {
    dir: tempfile::TempDir,
    objects: Objects,
    clock: Arc<ManualClock>,
    ingester: Arc<Ingester>,
    catalog: Arc<Catalog>,
    pushed: Vec<Line>,
}

fn open(dir: &std::path::Path, clock: &Arc<ManualClock>) -> Arc<Ingester> {
    let limits = Limits {
        ingestion_rate_mb: 1e9,
        ingestion_burst_size_mb: 1e9,
        per_stream_rate_limit: 1 << 50,
        per_stream_rate_limit_burst: 1 << 50,
        max_global_streams_per_user: 0,
        reject_old_samples: false,
        out_of_order_window: Duration::from_secs(1 << 40),
        creation_grace_period: Duration::from_secs(1 << 40),
        discover_service_name: Vec::new(),
        ..Limits::default()
    };
    let wal =
        WalConfig { dir: dir.to_owned(), sync: SyncPolicy::Os, segment_bytes: 2 << 10, keep_bytes: 0, max_bytes: 0 };
    // The memory is so small that most lines are read from disk.
    let config = Config { log_memory_bytes: 8 << 10, wal: Some(wal), ..Config::default() };
    let ingester = Ingester::open(config, Arc::new(Arc::new(limits)), Arc::<ManualClock>::clone(clock)).unwrap();
    ingester.recover().unwrap();
    ingester
}

fn catalog(objects: &Objects) -> Arc<Catalog> {
    Arc::new(Catalog::new(objects.clone(), Refresh::Exclusive))
}

impl FlushFixture {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let objects = Objects::open("memory:", &tailwater_store::objects::Options::default()).unwrap();
        let clock = Arc::new(ManualClock::new(Timestamp(NOW)));
        let ingester = open(dir.path(), &clock);
        let catalog = catalog(&objects);
        Self { dir, objects, clock, ingester, catalog, pushed: Vec::new() }
    }

    /// Ends the process without a shutdown and starts another one.
    fn crash(mut self) -> Self {
        let dir = self.dir.path().to_owned();
        // The old ingester must be dropped before the log can be opened again.
        let placeholder = Ingester::new(
            Config::default(),
            Arc::new(Arc::new(Limits::default())),
            Arc::<ManualClock>::clone(&self.clock),
        );
        drop(std::mem::replace(&mut self.ingester, placeholder));
        self.ingester = open(&dir, &self.clock);
        self.catalog = catalog(&self.objects);
        self
    }

    /// Pushes lines of one or more streams in one request.
    async fn push(&mut self, tenant: &str, lines: &[PushedLine<'_>]) {
        let mut streams: BTreeMap<&str, Vec<PushEntry<'_>>> = BTreeMap::new();
        for (app, at, text, metadata) in lines {
            let entry = PushEntry { timestamp: Timestamp(*at), line: text.as_bytes(), metadata };
            streams.entry(app).or_default().push(entry);
            self.pushed.push(Line {
                tenant: tenant.into(),
                stream: format!(r#"{{app="{app}"}}"#),
                timestamp: *at,
                text: (*text).into(),
                metadata: metadata.iter().map(|(n, v)| ((*n).into(), (*v).into())).collect(),
            });
        }
        let selectors: Vec<_> = streams.keys().map(|app| format!(r#"{{app="{app}"}}"#)).collect();
        let body = push::encode_request(selectors.iter().map(String::as_str).zip(streams.into_values())).unwrap();
        let caps = tailwater_wire::compress::BodyLimits::default();
        let decoded = push::decode_protobuf(tailwater_wire::compress::snappy(&body, &caps).unwrap()).unwrap();
        let tenant = TenantId::parse(tenant).unwrap();
        self.ingester.push(&tenant, decoded, Some(&body)).await.unwrap();
    }

    /// Pushes lines of two tenants over several days: out of order, with equal timestamps, and with
    /// structured metadata.
    async fn push_varied_lines(&mut self) {
        self.push_rounds(12).await;
    }

    /// Pushes fewer such lines, for tests that flush them anew for each step that can fail. Five
    /// rounds reach all days.
    async fn push_few_varied_lines(&mut self) {
        self.push_rounds(if std::env::var_os("TAILWATER_TEST_LONG").is_some() { 12 } else { 5 }).await;
    }

    async fn push_rounds(&mut self, rounds: i64) {
        for round in 0..rounds {
            for tenant in ["a", "b"] {
                let text = |n: i64| format!("{tenant} {round} {n} {}", "x".repeat(usize::try_from(n * 40).unwrap()));
                let (one, two, three) = (text(1), text(2), text(3));
                let at = NOW - (round * 7 % 5) * DAY / 2;
                let id = round.to_string();
                let metadata = [("trace", id.as_str())];
                self.push(
                    tenant,
                    &[("one", at, &one, &[]), ("one", at - DAY, &two, &metadata), ("two", NOW, &three, &[])],
                )
                .await;
            }
        }
    }

    fn worker(&self, hook: Option<StepHook>) -> FlushWorker {
        let mut worker = FlushWorker::new(
            Arc::clone(&self.ingester.log),
            Arc::<ManualClock>::clone(&self.clock),
            Arc::clone(&self.catalog),
            BlockOptions { page_bytes: 256, ..BlockOptions::default() },
            FlushMetrics::new(),
            Arc::new(AtomicBool::new(false)),
        );
        worker.step_hook = hook;
        worker
    }

    /// Repeats flushes of at most `max_bytes` until the log is flushed.
    async fn flush_all(&self, worker: &FlushWorker, max_bytes: u64) -> Result<(), Error> {
        let head = self.ingester.log.head();
        while self.ingester.log.flushed_through() < head {
            let before = self.ingester.log.flushed_through();
            let summary = worker.flush_once(head, max_bytes, Urgency::Requested).await?;
            assert_eq!(self.ingester.log.flushed_through(), summary.through);
            assert!(summary.through > before);
        }
        Ok(())
    }

    /// Lines in blocks whose log and sequence number pass the filter.
    async fn lines_in_blocks(&self, filter: impl Fn(LogId, u64) -> bool) -> Vec<Line> {
        let catalog = catalog(&self.objects);
        let mut lines = Vec::new();
        for tenant in catalog.tenants().await.unwrap() {
            let found = catalog.blocks(&tenant, i64::MIN, i64::MAX).await.unwrap();
            let held = found.held.iter().map(|block| (block, names::held_block_path(block.id)));
            for (block, path) in found.blocks.iter().map(|block| (block, block.path(&tenant))).chain(held) {
                let (object, _) = self.objects.get(&path).await.unwrap().unwrap();
                let mut all = Vec::new();
                visit_object(&object, |entries| all.push(entries)).unwrap();
                for (LogEntries { log, entries }, run) in
                    all.iter().flat_map(|of| of.entries.runs.iter().map(move |run| (of, run)))
                {
                    let stream = &run.stream;
                    for (number, span) in (run.first..).zip(entries.entries(run)) {
                        let place = entries.position(number);
                        assert!(block.day.range().contains(&span.timestamp));
                        assert_eq!(place.accepted_at.nanos(), NOW);
                        if filter(*log, place.seq.get()) {
                            lines.push(line(&tenant, stream, entries, span));
                        }
                    }
                }
            }
        }
        lines
    }

    /// Lines that a reader sees: blocks up to the flush checkpoint, and the log after it.
    async fn visible_lines(&self) -> Vec<Line> {
        let (log_id, flushed) = (self.ingester.log.id(), self.ingester.log.flushed_through());
        let mut lines = self.lines_in_blocks(|log, seq| log != log_id || seq <= flushed.get()).await;
        let (batches, _) = self.ingester.log.read_batches(flushed, Seq::MAX, u64::MAX).unwrap();
        for batch in batches {
            for run in &batch.runs {
                lines.extend(batch.entries(run).iter().map(|e| line(&batch.account.tenant, &run.stream, &batch, e)));
            }
        }
        lines.sort();
        lines
    }

    fn expected_lines(&self) -> Vec<Line> {
        let mut lines = self.pushed.clone();
        lines.sort();
        lines
    }

    /// Number of block objects, and of blocks that the catalog lists.
    async fn count_blocks(&self) -> (usize, usize) {
        use futures_util::StreamExt;
        let paths: Vec<_> = self.objects.list("").map(|listed| listed.unwrap().path).collect().await;
        let catalog = catalog(&self.objects);
        let mut listed = 0;
        for tenant in catalog.tenants().await.unwrap() {
            listed += catalog.blocks(&tenant, i64::MIN, i64::MAX).await.unwrap().blocks.len();
        }
        (paths.iter().filter(|path| path.ends_with(".blk")).count(), listed)
    }
}

fn line(
    tenant: &TenantId,
    stream: &tailwater_store::Stream,
    entries: &tailwater_store::entries::Entries,
    span: &push::EntrySpan,
) -> Line {
    Line {
        tenant: tenant.to_string(),
        stream: stream.labels.to_string(),
        timestamp: span.timestamp,
        text: String::from_utf8_lossy(entries.line(span)).into_owned(),
        metadata: entries.metadata(span).iter().map(|(n, v)| ((*n).into(), (*v).into())).collect(),
    }
}

/// Hook that fails at the step with this index, counted over all flushes.
fn fail_at(step: usize) -> StepHook {
    let count = AtomicUsize::new(0);
    Arc::new(move |_| {
        let failed = count.fetch_add(1, Ordering::Relaxed) == step;
        Box::pin(async move {
            let reason = || Error::Unavailable { what: "the test".into(), reason: "ends it here".into() };
            if failed { Err(reason()) } else { Ok(()) }
        })
    })
}

#[tokio::test]
async fn flush_sorts_lines_by_tenant_day_and_stream() {
    let mut fixture = FlushFixture::new();
    fixture.push_varied_lines().await;
    fixture.flush_all(&fixture.worker(None), u64::MAX).await.unwrap();
    assert_eq!(fixture.visible_lines().await, fixture.expected_lines());
    let all = fixture.lines_in_blocks(|_, _| true).await;
    assert_eq!(all.len(), fixture.pushed.len());
    let days = [NOW - 3 * DAY, NOW - 2 * DAY, NOW - DAY, NOW].map(|at| at.div_euclid(DAY));
    let (objects, listed) = fixture.count_blocks().await;
    assert_eq!((objects, listed), (2 * days.len(), 2 * days.len()));
    let log = fixture.ingester.log.unflushed();
    assert!(log.range.is_empty());
}

#[tokio::test]
async fn entries_of_equal_time_stay_in_log_order() {
    let mut fixture = FlushFixture::new();
    for text in ["c", "a", "b"] {
        fixture.push("t", &[("x", NOW, text, &[]), ("x", NOW - 1, text, &[])]).await;
    }
    fixture.flush_all(&fixture.worker(None), u64::MAX).await.unwrap();
    let found: Vec<_> =
        fixture.lines_in_blocks(|_, _| true).await.into_iter().map(|l| (l.timestamp - NOW, l.text)).collect();
    let line = |at, text: &str| (at, text.to_owned());
    assert_eq!(found, [line(-1, "c"), line(-1, "a"), line(-1, "b"), line(0, "c"), line(0, "a"), line(0, "b")]);
}

#[tokio::test]
async fn flush_repeated_after_a_crash_is_complete() {
    for step in 0.. {
        let mut fixture = FlushFixture::new();
        fixture.push_few_varied_lines().await;
        let result = fixture.flush_all(&fixture.worker(Some(fail_at(step))), 2000).await;
        assert_eq!(fixture.visible_lines().await, fixture.expected_lines(), "before the crash after step {step}");
        let mut fixture = fixture.crash();
        assert_eq!(fixture.visible_lines().await, fixture.expected_lines(), "after the crash after step {step}");
        fixture.push("a", &[("later", NOW, "later", &[])]).await;
        fixture.flush_all(&fixture.worker(None), 3000).await.unwrap();
        assert_eq!(fixture.visible_lines().await, fixture.expected_lines(), "after the repeated flush, step {step}");
        let mut all = fixture.lines_in_blocks(|_, _| true).await;
        all.sort();
        assert_eq!(all, fixture.expected_lines(), "every line is in one block");
        if result.is_ok() {
            assert!(step > 20);
            return;
        }
    }
}

/// Creates a hook that has another worker flush up to `through` once the first block is uploaded.
fn flush_after_first_upload(other: FlushWorker, through: Seq) -> StepHook {
    let (other, is_done) = (Arc::new(other), AtomicBool::new(false));
    Arc::new(move |step| {
        let is_first = step == FlushStep::Uploaded && !is_done.swap(true, Ordering::Relaxed);
        let other = Arc::clone(&other);
        Box::pin(async move {
            if is_first {
                other.flush_once(through, u64::MAX, Urgency::Requested).await?;
            }
            Ok(())
        })
    })
}

#[tokio::test]
async fn concurrent_flush_deletes_its_superseded_blocks() {
    let mut fixture = FlushFixture::new();
    fixture.push_varied_lines().await;
    // Another worker flushes the whole log after the first block was uploaded.
    let head = fixture.ingester.log.head();
    let hook = flush_after_first_upload(fixture.worker(None), head);
    fixture.flush_all(&fixture.worker(Some(hook)), u64::MAX).await.unwrap();
    assert_eq!(fixture.visible_lines().await, fixture.expected_lines());
    let (objects, listed) = fixture.count_blocks().await;
    assert_eq!(objects, listed, "blocks that were not committed are deleted");
}

#[tokio::test]
async fn concurrent_partial_flush_leaves_only_the_rest() {
    let mut fixture = FlushFixture::new();
    fixture.push_varied_lines().await;
    let head = fixture.ingester.log.head();
    let hook = flush_after_first_upload(fixture.worker(None), Seq::new(head.get() / 2));
    fixture.flush_all(&fixture.worker(Some(hook)), u64::MAX).await.unwrap();
    assert_eq!(fixture.visible_lines().await, fixture.expected_lines());
    let mut all = fixture.lines_in_blocks(|_, _| true).await;
    all.sort();
    assert_eq!(all, fixture.expected_lines());
}

#[tokio::test]
async fn blocks_are_split_by_streams_and_bytes() {
    let mut fixture = FlushFixture::new();
    let apps: Vec<_> = (0..150).map(|n| format!("app{n:03}")).collect();
    let long = "y".repeat(1000);
    for app in &apps {
        fixture.push("t", &[(app, NOW, "short", &[])]).await;
    }
    for n in 0..40 {
        fixture.push("t", &[("app000", NOW - n, &long, &[])]).await;
    }
    fixture.flush_all(&fixture.worker(None), u64::MAX).await.unwrap();
    assert_eq!(fixture.visible_lines().await, fixture.expected_lines());
    let (objects, listed) = fixture.count_blocks().await;
    assert_eq!(objects, listed);
    assert!(listed >= 4, "{listed}");
}

fn flusher(fixture: &FlushFixture, config: FlusherConfig) -> Flusher {
    let (log, clock) = (Arc::clone(&fixture.ingester.log), Arc::<ManualClock>::clone(&fixture.clock));
    Flusher::start(log, Arc::clone(&fixture.catalog), config, clock, FlushMetrics::new())
}

/// Waits in the runtime's time until the condition holds.
async fn wait_until(condition: impl Fn() -> bool) {
    for _ in 0..100_000 {
        if condition() {
            return;
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    panic!("the condition never held");
}

#[test]
fn flushes_of_few_streams_and_tenants_are_smaller() {
    let target = |min_mb: u64, streams, groups| {
        let config = FlusherConfig { min_block_bytes: min_mb << 20, ..FlusherConfig::default() };
        config.size_after(&FlushSummary { streams, groups, ..FlushSummary::default() }, Duration::ZERO).target >> 20
    };
    assert_eq!([target(32, 100, 1), target(32, 4096, 1), target(32, 100_000, 1)], [32, 64, 128]);
    assert_eq!([target(32, 100, 50), target(32, 1000, 1000), target(500, 1, 1)], [50, 128, 128]);
}

#[tokio::test]
async fn push_that_reaches_the_target_wakes_the_flusher() {
    let mut fixture = FlushFixture::new();
    let log = Arc::clone(&fixture.ingester.log);
    let mut waiting = std::pin::pin!(log.wait_for_unflushed(500));
    for is_due in [false, true] {
        assert!(waiting.as_mut().now_or_never().is_none());
        fixture.push("t", &[("x", NOW + i64::from(is_due), &"z".repeat(300), &[])]).await;
        assert_eq!(waiting.as_mut().now_or_never().is_some(), is_due);
    }
}

#[tokio::test]
async fn batches_of_a_flush_count_towards_the_memory() {
    let mut fixture = FlushFixture::new();
    let log = Arc::clone(&fixture.ingester.log);
    let mut fill = async || {
        for _ in 0..40 {
            fixture.push("t", &[("x", NOW + log.head().get() as i64, "line", &[])]).await;
        }
        log.size().bytes as usize
    };
    let full = fill().await;
    let pinned = log.pin_reads();
    let (batches, _) = log.read_batches(Seq::BEGINNING, Seq::new(4), u64::MAX).unwrap();
    let of_flush: usize = batches.iter().map(|batch| batch.memory()).sum();
    assert!(full + of_flush > log.max_memory(), "they were read from disk");
    assert!(log.size().bytes as usize + of_flush <= log.max_memory());
    assert!(fill().await + of_flush <= log.max_memory());
    drop(pinned);
    assert!(fill().await + of_flush > log.max_memory());
}

#[tokio::test(start_paused = true)]
async fn flushes_are_triggered_by_age_and_size() {
    let mut fixture = FlushFixture::new();
    let flusher = flusher(&fixture, FlusherConfig { target_block_bytes: 500, ..FlusherConfig::default() });
    fixture.push("t", &[("x", NOW, "a", &[])]).await;
    tokio::time::sleep(Duration::from_secs(10)).await;
    assert_eq!(fixture.ingester.log.flushed_through(), Seq::BEGINNING);
    fixture.clock.advance(Duration::from_secs(31 * 60));
    wait_until(|| fixture.ingester.log.flushed_through() == Seq::new(1)).await;
    let long = "z".repeat(300);
    fixture.push("t", &[("x", NOW, &long, &[])]).await;
    tokio::time::sleep(Duration::from_secs(10)).await;
    assert_eq!(fixture.ingester.log.flushed_through(), Seq::new(1));
    let longer = "z".repeat(301);
    fixture.push("t", &[("x", NOW, &longer, &[])]).await;
    wait_until(|| fixture.ingester.log.flushed_through() == Seq::new(3)).await;
    flusher.stop().await;
    assert!(flusher.flush().await.is_err(), "the flusher is stopped");
}

#[tokio::test(start_paused = true)]
async fn lines_and_metadata_are_flushed_alike() {
    let text = "z".repeat(1000);
    let metadata = [("name", &text[5..])];

    for (line, metadata) in [(text.as_str(), &[][..]), ("z", &metadata[..])] {
        let mut fixture = FlushFixture::new();
        let flusher = flusher(&fixture, FlusherConfig { target_block_bytes: 10_000, ..FlusherConfig::default() });
        for age in 1..10 {
            fixture.push("t", &[("x", NOW - age, line, metadata)]).await;
        }
        tokio::time::sleep(Duration::from_secs(10)).await;
        assert_eq!(fixture.ingester.log.flushed_through(), Seq::BEGINNING);
        assert_eq!(fixture.ingester.log.unflushed().bytes, 9000);

        fixture.push("t", &[("x", NOW, line, metadata)]).await;
        wait_until(|| fixture.ingester.log.flushed_through() == Seq::new(10)).await;
        flusher.stop().await;
    }
}

#[tokio::test]
async fn flush_returns_once_the_catalog_lists_everything() {
    let mut fixture = FlushFixture::new();
    fixture.push_varied_lines().await;
    fixture.ingester.start_flusher(
        Arc::clone(&fixture.catalog),
        FlusherConfig { target_block_bytes: 1000, ..FlusherConfig::default() },
    );
    fixture.ingester.flush().await.unwrap();
    assert_eq!(fixture.ingester.log.flushed_through(), fixture.ingester.log.head());
    assert!(fixture.ingester.flush_failure().is_none());
    assert_eq!(fixture.lines_in_blocks(|_, _| true).await.len(), fixture.pushed.len());
    fixture.ingester.flush().await.unwrap();
    fixture.ingester.stop_flusher().await;
}

#[tokio::test]
async fn store_outage_loses_nothing_and_is_reported() {
    let mut fixture = FlushFixture::new();
    let folder = tempfile::tempdir().unwrap();
    let (mounted, unmounted) = (folder.path().join("store"), folder.path().join("away"));
    let options = tailwater_store::objects::Options::default();
    fixture.objects = Objects::open(mounted.to_str().unwrap(), &options).unwrap();
    fixture.catalog = catalog(&fixture.objects);
    fixture.push_varied_lines().await;
    std::fs::rename(&mounted, &unmounted).unwrap();
    fixture.ingester.start_flusher(Arc::clone(&fixture.catalog), FlusherConfig::default());
    let error = fixture.ingester.flush().await.unwrap_err();
    assert!(error.to_string().contains("is its disk mounted?"), "{error}");
    let failure = fixture.ingester.flush_failure().unwrap();
    assert!(failure.attempts >= 1);
    fixture.push("a", &[("x", NOW, "pushes go on", &[])]).await;
    std::fs::rename(&unmounted, &mounted).unwrap();
    fixture.ingester.flush().await.unwrap();
    assert!(fixture.ingester.flush_failure().is_none());
    assert_eq!(fixture.visible_lines().await, fixture.expected_lines());
    assert_eq!(fixture.lines_in_blocks(|_, _| true).await.len(), fixture.pushed.len());
    fixture.ingester.stop_flusher().await;
}

#[tokio::test]
async fn flushed_until_advances_with_the_clock_after_a_flush() {
    let mut fixture = FlushFixture::new();
    assert_eq!(fixture.ingester.flushed_until(), Timestamp(NOW));
    fixture.push("t", &[("x", NOW, "a", &[])]).await;
    fixture.clock.advance(Duration::from_nanos(5));
    assert!(fixture.ingester.flushed_until() <= Timestamp(NOW));
    fixture.flush_all(&fixture.worker(None), u64::MAX).await.unwrap();
    assert_eq!(fixture.ingester.flushed_until(), Timestamp(NOW + 5));
}

#[tokio::test]
async fn old_batches_leave_disk_and_memory_without_a_loss() {
    let mut fixture = FlushFixture::new();
    fixture.push("a", &[("one", NOW, "secret", &[])]).await;
    fixture.clock.advance(Duration::from_secs(3 * 24 * 3600));
    fixture.ingester.log.trim_by_age();
    assert_eq!(fixture.ingester.log.before_disk(), Seq::BEGINNING, "it is not flushed");

    fixture.flush_all(&fixture.worker(None), u64::MAX).await.unwrap();
    fixture.ingester.log.trim_by_age();
    assert_eq!(fixture.ingester.log.before_retained(), Seq::new(1));

    let fixture = fixture.crash();
    assert_eq!((fixture.ingester.log.head(), fixture.ingester.log.open_losses()), (Seq::new(1), 0));
}

#[tokio::test]
async fn position_during_a_downtime_is_after_all_flushed_batches() {
    let mut fixture = FlushFixture::new();
    for text in ["first", "second", "third"] {
        fixture.push("a", &[("x", NOW, text, &[])]).await;
        fixture.clock.advance(Duration::from_secs(1));
    }
    fixture.flush_all(&fixture.worker(None), u64::MAX).await.unwrap();

    fixture.clock.advance(Duration::from_secs(5));
    fixture = fixture.crash();
    fixture.push("a", &[("x", NOW, "after the start", &[])]).await;
    let position = |age| fixture.ingester.log.log_state(Some(Duration::from_secs(age))).aged_through;
    assert_eq!(position(3), Seq::new(3));
    assert!(position(7) < Seq::new(3));
}
