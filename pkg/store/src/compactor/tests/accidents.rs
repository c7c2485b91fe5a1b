//! Manifests that are lost, put back or altered: their audit and their repair.

use fastrand::Rng;
use futures_util::TryStreamExt as _;
use tailwater_model::StreamRetention;

use super::*;
use crate::audit::{Auditor, Depth, Findings, Flushed};
use crate::block::BlockVersion;
use crate::block_version::WriteVersion;
use crate::catalog::{Seal, names};
use crate::deletes::NewRequest;
use crate::log_record::{self, FlushedBatches};
use crate::removals::{Policy, REMOVALS_PATH};

pub(super) const MANIFEST: &str = "t/1970-01-01/manifest.json";

/// Time after which orphans are deleted.
pub(super) const GRACE: Duration = Duration::from_hours(25);

pub(super) fn new_store() -> TestStore {
    TestStore::new(Settings { retention: true, ..Settings::default() }, Limits::default())
}

async fn record_first_batch(store: &TestStore) {
    let flushed = FlushedBatches { through: Seq::new(1), accepted_until: store.clock.now() };
    log_record::advance(&store.objects, LogId::from_u128(1), flushed).await.unwrap();
}

/// Returns three lines of the first day, each of another stream. Later batches have later times.
pub(super) fn batch(seq: u64) -> Vec<Line> {
    let time = seq.cast_signed() * 10;
    let lines = some_lines("", Seq::new(seq), &[time, time + 1, time + 2]);
    lines.into_iter().zip(["a", "b", "c"]).map(|(line, app)| Line { app: app.into(), ..line }).collect()
}

impl TestStore {
    pub(super) async fn content(&self, path: &str) -> Bytes {
        self.objects.get(path).await.unwrap().unwrap().0
    }

    pub(super) async fn put(&self, path: &str, content: impl Into<Bytes>) {
        self.objects.put(path, vec![content.into()]).await.unwrap();
    }

    pub(super) async fn lose(&self, folder: &str) {
        for object in self.objects.list(folder).try_collect::<Vec<_>>().await.unwrap() {
            self.objects.delete(&object.path).await.unwrap();
        }
    }

    /// Uploads a block and does not list it, as a flush that crashes.
    pub(super) async fn leave_behind(&self, lines: &[Line]) {
        let built = build(lines);
        let block = BlockMeta::new(Day::from_nanos(0), &built.summary, 0, self.clock.now());
        self.put(&block.path(&tenant("t")), joined(&built)).await;
    }

    pub(super) async fn request_deletion(&self, app: &str, end: i64) {
        let request = NewRequest { start: Timestamp(0), end: Timestamp(end), query: format!("{{app={app:?}}}") };
        self.deletes.add(&tenant("t"), request).await.unwrap();
    }

    pub(super) async fn delete_stream(&self, app: &str, end: i64) {
        self.request_deletion(app, end).await;
        self.wait(CANCEL);
        self.round().await;
    }

    /// Returns true if a query of another process warns.
    pub(super) async fn warns(&self) -> bool {
        let catalog = Catalog::new(self.objects.clone(), Refresh::Exclusive);
        let found = catalog.blocks(&tenant("t"), i64::MIN, i64::MAX).await.unwrap();
        for block in &found.blocks {
            if self.objects.modified(&block.path(&tenant("t"))).await.unwrap().is_none() {
                return true;
            }
        }
        !found.corrupt.is_empty() || catalog.losses(None).await.unwrap().open().next().is_some()
    }

    /// Repairs the first day without the settings of the compactor.
    pub(super) async fn repair(&self, includes_uncertain: bool) -> Findings {
        self.repair_with(Flushed::all(), includes_uncertain).await
    }

    async fn repair_with(&self, flushed: Flushed, includes_uncertain: bool) -> Findings {
        let policy = &Policy::unconfigured(&self.objects);
        let now = self.clock.now();
        let auditor = Auditor { catalog: &self.catalog, policy, flushed, includes_uncertain, now };
        let findings = auditor.audit(&tenant("t"), Day::from_nanos(0), Depth::Repair).await.unwrap();
        auditor.repair(&findings).await.unwrap();
        findings
    }

    /// Runs the first round of another process.
    pub(super) async fn restarted(&self) -> Self {
        let store = self.again();
        store.round().await;
        store
    }
}

/// A store with random flushes, crashes, merges and deletions, and the lines that it must have.
pub(super) struct History {
    pub(super) store: TestStore,
    pub(super) expected: Vec<Line>,
    pub(super) rng: Rng,
    seq: u64,
}

impl History {
    pub(super) fn seeds() -> std::ops::Range<u64> {
        if std::env::var_os("TAILWATER_TEST_LONG").is_some() { 0..200 } else { 0..24 }
    }

    pub(super) async fn new(seed: u64) -> Self {
        let mut rng = Rng::with_seed(seed);
        let write_version = WriteVersion::new(if rng.bool() { BlockVersion::V1 } else { BlockVersion::V2 });
        let settings = Settings { retention: true, write_version, ..Settings::default() };
        let mut history =
            Self { store: TestStore::new(settings, Limits::default()), expected: Vec::new(), rng, seq: 0 };
        history.flush().await;
        history.go_on().await;
        history
    }

    pub(super) async fn flush(&mut self) {
        self.seq += 1;
        let lines = batch(self.seq);
        if self.rng.u8(..4) == 0 {
            self.store.leave_behind(&lines).await;
        }
        self.store.add("t", &lines).await;
        self.expected.extend(lines);
        self.expected.sort();
    }

    pub(super) async fn go_on(&mut self) {
        for _ in 0..self.rng.u8(1..8) {
            match self.rng.u8(..6) {
                0 => {
                    let app = if self.rng.bool() { "a" } else { "b" };
                    self.store.delete_stream(app, self.seq.cast_signed() * 10 + 9).await;
                    self.expected.retain(|line| line.app != app);
                }
                1 => self.store = self.store.restarted().await,
                2 => self.store.wait(Duration::from_hours(self.rng.u64(..30))),
                _ => self.flush().await,
            }
        }
    }
}

#[tokio::test]
async fn any_accident_of_a_manifest_warns_and_is_repaired() {
    for seed in History::seeds() {
        let mut history = History::new(seed).await;
        let older = history.store.content(MANIFEST).await;
        history.go_on().await;
        assert!(!history.store.warns().await, "seed {seed}");

        match seed % 3 {
            0 => history.store.put(MANIFEST, "{").await,
            1 => history.store.put(MANIFEST, older).await,
            _ => history.store.objects.delete(MANIFEST).await.unwrap(),
        }
        history.store = history.store.again();
        if seed % 3 > 0 && history.rng.bool() {
            history.flush().await;
        }

        let History { store, expected, .. } = history;
        for _ in 0..2 {
            store.round().await;
            assert!(store.warns().await || store.lines("t").await == expected, "seed {seed}");
            store.wait(GRACE);
        }

        store.repair(false).await;
        for _ in 0..3 {
            assert!(!store.warns().await, "seed {seed}");
            assert_eq!(store.lines("t").await, expected, "seed {seed}");
            store.round().await;
            store.wait(GRACE);
        }
        let manifest = store.catalog.manifest(&tenant("t"), Day::from_nanos(0)).await.unwrap();
        assert_eq!(store.objects().await, manifest.blocks.len(), "seed {seed}");
    }
}

#[tokio::test]
async fn leftover_waits_without_an_alarm_until_its_log_has_flushed_again() {
    let store = new_store();
    store.add("t", &batch(1)).await;
    record_first_batch(&store).await;
    store.leave_behind(&batch(2)).await;

    store.wait(GRACE);
    store.round().await;
    assert!(!store.warns().await && !store.repair(false).await.needs_repair());
    assert_eq!(store.objects().await, 2);

    store.add("t", &batch(2)).await;
    for _ in 0..2 {
        store.wait(GRACE);
        store.round().await;
    }
    assert_eq!(store.objects().await, 1);
}

#[tokio::test]
async fn new_objects_are_no_orphans_if_the_clock_of_the_store_is_behind() {
    let store = new_store();
    store.add("t", &batch(1)).await;
    store.wait(GRACE);
    store.leave_behind(&batch(1)).await;
    let partition = names::partition_path(&tenant("t"), Day::from_nanos(0), names::new_id(store.clock.now()));
    store.put(&partition, "{}").await;

    store.round().await;
    assert_eq!(store.objects().await, 2, "its commit may still come");
    assert!(store.objects.get(&partition).await.unwrap().is_some());

    store.wait(GRACE);
    store.round().await;
    assert_eq!(store.objects().await, 1);
    assert!(store.objects.get(&partition).await.unwrap().is_none());
}

#[tokio::test]
async fn running_compactor_notices_a_manifest_that_was_begun_anew() {
    let store = new_store();
    store.add("t", &batch(1)).await;
    store.round().await;

    store.objects.delete(MANIFEST).await.unwrap();
    store.catalog.root_now(&tenant("t"), Day::from_nanos(0)).await.unwrap();
    store.add("t", &batch(2)).await;
    store.round().await;
    store.add("t", &batch(3)).await;
    assert!(store.warns().await);

    store.delete_stream("a", 99).await;
    assert_eq!(store.deletes.list(&tenant("t")).await.unwrap()[0].processed_at, None);
}

#[tokio::test]
async fn altered_manifest_warns_also_without_a_seal() {
    for is_sealed in [true, false] {
        for field in
            ["/blocks/0/logs/0/first", "/blocks/0/min", "/blocks/0/lines", "/covered/00000000000000000000000001"]
        {
            let store = new_store();
            store.add("t", &batch(1)).await;
            record_first_batch(&store).await;
            let mut json: serde_json::Value = serde_json::from_slice(&store.content(MANIFEST).await).unwrap();
            if !is_sealed {
                json["change"] = ulid::Ulid::generate().to_string().into();
            }
            store.put(MANIFEST, format!("{json:#}\r\n")).await;
            assert!(!store.restarted().await.warns().await, "indenting alters nothing");

            *json.pointer_mut(field).unwrap() = 9.into();
            store.put(MANIFEST, json.to_string()).await;
            let store = store.restarted().await;
            assert!(store.warns().await, "{field}");

            store.repair(false).await;
            assert!(!store.restarted().await.warns().await, "{field}");
            assert_eq!(store.lines("t").await, batch(1));
        }
    }
}

#[tokio::test]
async fn repair_brings_back_nothing_that_retention_or_the_size_limit_has_taken() {
    let period = Duration::from_hours(24);
    let rule = StreamRetention { selector: r#"{app="a"}"#.into(), priority: 1, period };
    for (limits, max_bytes, left) in [
        (Limits { retention_period: period, ..Limits::default() }, 0, 0),
        (Limits { retention_stream: vec![rule], ..Limits::default() }, 0, 4),
        (Limits::default(), build(&batch(1)).summary.bytes * 3 / 2, 3),
    ] {
        let store =
            TestStore::new(Settings { retention: true, max_bytes, compaction: false, ..Settings::default() }, limits);
        store.add("t", &batch(1)).await;
        store.add("t", &batch(2)).await;
        store.round().await;
        let expected = store.lines("t").await;
        assert_eq!(expected.len(), left);

        store.objects.delete(MANIFEST).await.unwrap();
        store.repair(true).await;
        assert_eq!(store.lines("t").await, expected);
    }
}

#[tokio::test]
async fn block_that_an_earlier_release_may_have_removed_is_listed_on_request() {
    let store = new_store();
    store.add("t", &batch(1)).await;
    store.put(REMOVALS_PATH, format!(r#"{{"version":1,"accepted_until":{}}}"#, Timestamp::now().nanos())).await;
    store.objects.delete(MANIFEST).await.unwrap();

    assert_eq!(store.repair(false).await.uncertain_blocks().len(), 1);
    store.wait(GRACE);
    store.round().await;
    assert!(store.warns().await && store.lines("t").await.is_empty());

    store.repair(true).await;
    assert!(!store.warns().await);
    assert_eq!(store.lines("t").await, batch(1));
}

#[tokio::test]
async fn lost_folder_or_block_warns_until_the_loss_is_accepted() {
    for loses_folder in [true, false] {
        let store = new_store();
        let block = store.add("t", &batch(1)).await;
        if loses_folder {
            store.lose(&names::day_folder(&tenant("t"), block.day)).await;
        } else {
            store.objects.delete(&block.path(&tenant("t"))).await.unwrap();
            assert_eq!(store.repair(false).await.lost_paths().len(), 1);
        }

        assert!(store.restarted().await.warns().await);
        store.catalog.accept_losses().await.unwrap();
        assert!(!store.restarted().await.warns().await);
    }
}

#[tokio::test]
async fn running_compactor_notices_a_folder_that_was_begun_anew() {
    let store = new_store();
    store.add("t", &batch(1)).await;
    store.round().await;

    store.lose("t/1970-01-01").await;
    store.catalog.root_now(&tenant("t"), Day::from_nanos(0)).await.unwrap();
    store.add("t", &batch(2)).await;
    store.round().await;
    assert!(store.warns().await);
}

#[tokio::test]
async fn block_of_a_log_without_a_known_checkpoint_is_not_given_up() {
    let store = new_store();
    store.add("t", &batch(1)).await;
    store.objects.delete(MANIFEST).await.unwrap();
    let store = store.again();
    for (flushed_until, warns) in [(i64::MIN, false), (i64::MAX, true)] {
        store.flushed_until.store(flushed_until, Ordering::Relaxed);
        store.round().await;
        assert_eq!(store.warns().await, warns);
    }

    store.put(MANIFEST, "{").await;
    let open = Flushed { open: [LogId::from_u128(1)].into(), ..Flushed::all() };
    store.repair_with(open.clone(), false).await;
    assert!(store.warns().await);
    store.repair_with(open, true).await;
    assert_eq!(store.lines("t").await, batch(1));
}

#[tokio::test]
async fn mark_returns_after_an_earlier_release_has_erased_it() {
    let store = new_store();
    store.add("t", &batch(1)).await;
    store.leave_behind(&batch(2)).await;
    store.round().await;
    store.round().await;

    store.catalog.set_seal(&tenant("t"), Day::from_nanos(0), Seal::Absent).await.unwrap();
    assert!(!store.warns().await);
    store.round().await;
    assert!(store.warns().await);
}

#[tokio::test]
async fn damaged_blocks_are_neither_deleted_nor_doubled() {
    for (damages_listed, offset_from_end, missing_lines) in [(true, None, 1), (false, None, 0), (false, Some(40), 0)] {
        let store = new_store();
        let listed = store.add("t", &batch(1)).await;
        let unlisted = BlockMeta { id: ulid::Ulid::generate(), ..listed.clone() };
        let mut content = store.content(&listed.path(&tenant("t"))).await.to_vec();
        store.put(&unlisted.path(&tenant("t")), content.clone()).await;

        let offset = offset_from_end.map_or(10, |offset| content.len() - offset);
        content[offset] ^= 1;
        store.put(&if damages_listed { listed } else { unlisted }.path(&tenant("t")), content).await;
        store.wait(GRACE);
        store.round().await;
        assert_eq!(store.objects().await, 2);
        assert_eq!(store.repair(false).await.missing_lines(), missing_lines);
    }
}
