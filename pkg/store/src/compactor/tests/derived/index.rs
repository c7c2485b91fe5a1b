//! The index of keys, and the passes that keep derived data in step with the blocks.

use tailwater_wire::log::Direction;

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn index_changes_no_answer() {
    let mut spared = 0;
    for seed in 0..8 {
        let mut trial = Trial::new(memory(), seed, true);
        trial.add(0, BlockVersion::V1).await;

        // Its cache keeps heads and pages that have long been replaced.
        let mut with = trial.cold_reader();

        for step in 0..24 {
            let day = trial.random.i64(0..2);
            let id = trial.any_id();
            match trial.random.usize(..11) {
                0 => trial.delete(&id).await,
                1 => trial.damage().await,
                2 => trial.store.wait(Duration::from_hours(20)),
                10 => {
                    trial.repair_catalog().await;
                    with = trial.cold_reader();
                }
                3..5 => trial.add(day, BlockVersion::V1).await,
                _ => trial.add(day, trial.store.settings.write_version.get()).await,
            }
            if trial.random.usize(..4) > 0 {
                trial.store.round().await;
            }

            let without = trial.reader(DerivedData::default(), 1 << 20);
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
    let cases = [
        ("shop", r#"{"w":"p\u0061nicked"}"#, r#"| json | w="panicked""#),
        ("shop", "\u{212a}illed", r#"|~ "(?i)killed$""#),
        ("warehouse", "x", r#"| logfmt | app="warehouse""#),
        ("shop", "y", r#"| w="hidden-y" |= "y""#),
        ("shop", "y", r#"| regexp "(?P<w>nowhere)" | w!="""#),
        ("shop", "z", r#"| regexp "(?P<app>nowhere)" | app!="""#),
        (
            "shop",
            r#"{"log":"{\"w\":\"p\u005cu0061nicked\"}"}"#,
            r#"| json | line_format "{{.log}}" | json | w="panicked""#,
        ),
        ("shop", r#"{"_entry":"\u0441\u043b\u043e\u0432\u043e"}"#, r#"| unpack |= "слово""#),
        ("shop", r#"{"_entry":"fa\u0130led"}"#, r#"| unpack |~ "(?i)failed""#),
        ("shop", "pan\x1b[0micked", r#"| decolorize |= "panicked""#),
        ("shop", r#"{"_entry":"pan\u001b[0micked"}"#, r#"| unpack | decolorize |= "panicked""#),
        (r#"app=w="p\u0061nicked""#, "x", r#"| line_format "{{.app}}" | logfmt | w="panicked""#),
        ("\u{212a}illed", "x", r#"| app=~"(?i)killed.*""#),
    ];
    for (app, text, stages) in cases {
        let mut trial = Trial::new(memory(), 1, false);
        let metadata = Vec::from_iter((text == "y").then(|| ("w".to_owned(), "hidden-y".to_owned())));
        let line = Line { app: app.into(), text: text.into(), metadata, ..trial.line(trial.yesterday) };
        trial.store.add("t", &[line]).await;
        trial.store.round().await;
        trial.store.round().await;

        for writer in ["this release", "0.4.0"] {
            let found = trial.cold_reader().select(request(&format!(r#"{{app=~".+"}} {stages}"#))).await;
            assert_eq!(found.lines.len(), 1, "{stages} with a head of {writer}");
            assert_eq!(trial.opened_blocks("absent").await, 0);
            Head::update(&trial.store.objects, &trial.day(), Head::forget_new_flags).await.unwrap();
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn searches_behind_stages_cost_few_requests() {
    let bucket = SimulatedBucket::with_slow_paths(&[]);
    let mut trial = Trial::new(bucket.connect().unwrap(), 1, false);
    for block in 0..12_u64 {
        let mut lines = Vec::new();
        for number in 0..30_u64 {
            let id = format!("{:016x}", (block * 30 + number + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15));
            let text = format!(r#"{{"log":"{{\"id\":\"{id}\"}}","_entry":"served {id}"}}"#);
            let metadata = vec![("trace_id".to_owned(), id.chars().rev().collect())];
            lines.push(Line { app: "shop".into(), text, metadata, ..trial.line(trial.yesterday) });
        }
        trial.store.add_block("t", build_with(&lines, block_options(BlockVersion::V2))).await;
    }
    trial.store.round().await;

    let in_line = "9e3779b97f4a7c15";
    let in_metadata = "51c7a4f79b9773e9";
    let other_names: String = (0..18).map(|number| format!(r#" or id_{number}="ID""#)).collect();
    let id_filter = format!(r#"| regexp "(?P<in_line>ID)" | in_line!="" or trace_id="ID"{other_names} | drop in_line"#);
    let word_filter = r#"| regexp "(?P<in_text_1>(?i:ID))" | in_text_1!="" or trace_id=~"(?s:.*)(?i:ID)(?s:.*)""#;

    let mut costs = Vec::new();
    for (stages, id, lines) in [
        (r#"|= "ID""#, in_line, 1),
        (r#"| json | line_format "{{.log}}" | json | id="ID""#, in_line, 1),
        (r#"| json | line_format "{{.app}} {{._entry}}" |= "ID""#, in_line, 1),
        (r#"| json | label_format both="{{.app}}/{{._entry}}" | both="shop/served ID""#, in_line, 1),
        (r#"| unpack |= "ID""#, in_line, 1),
        (r#"| decolorize |= "ID""#, in_line, 1),
        (&id_filter, in_line, 1),
        (&id_filter, in_metadata, 1),
        (word_filter, in_metadata, 1),
        (r#"| unpack |~ "(?i)ID""#, "zanzibar", 0),
        (r#"|~ "(?i)ID""#, "слово", 0),
    ] {
        // No literal is traced through a template with a function.
        let stages = stages.replace("ID", id);
        let query = format!(r#"{{app="shop"}} {stages}"#);
        let opaque = format!(r#"{{app="shop"}} | line_format "{{{{print __line__}}}}" {stages}"#);

        let before = bucket.reads();
        let found = trial.cold_reader().select(request(&query)).await;
        let between = bucket.reads();
        let expected = trial.cold_reader().select(request(&opaque)).await;

        assert_eq!(answered(&found), answered(&expected), "{query}");
        assert_eq!((found.lines.len(), found.scanned.blocks.blocks), (lines, lines as u64), "{query}");
        costs.push((between - before, bucket.reads() - between));
    }
    let (plain, _) = costs[0];
    assert!(costs.iter().all(|(with, without)| 2 * with <= 3 * plain && with < without), "{costs:?}");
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
        assert_eq!(found.scanned.blocks.skipped_lines, 62);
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
    for path in [format!(".derived/t/{day}/unfinished-0.keys"), ".derived/gone/2020-01-01/day.head".to_owned()] {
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

/// Adds a block in which all stripes share their hour and their batch, as in a large
/// flush. `lines` gives the number of lines of each service. With a `gap` of 0 nanoseconds between
/// them, all full stripes have the same extent.
async fn add_flush(trial: &mut Trial, services: i64, gap: i64, lines: impl Fn(i64) -> i64) {
    let seq = Seq::new(trial.ids.len() as u64 + 1);
    let mut all = Vec::new();
    for service in 0..services {
        for number in 0..lines(service) {
            let id = format!("ks{:016x}", trial.random.u64(..));
            let text = format!("request {id} was served");
            let timestamp = trial.yesterday + number % 2 * HOUR + seq.get() as i64 + all.len() as i64 * gap;
            let index = all.len() as u32;
            all.push(Line { app: format!("app-{service:02}"), log: 1, timestamp, seq, index, text, metadata: vec![] });
            trial.ids.push(id);
        }
    }
    trial.store.add_block("t", build_with(&all, block_options(BlockVersion::V2))).await;
}

impl Trial {
    async fn compact(&mut self) {
        self.store.settings.compaction = true;
        self.store = self.store.again();
        self.store.round().await;
        assert_eq!(self.head().await.blocks.len(), 1);
    }

    /// Returns the number of row groups that the search for an ID reads. It must find the line.
    async fn groups_read_for(&self, id: &str) -> u64 {
        let found = self.cold_reader().select(request(&search_for(id))).await;
        assert_eq!(found.lines.len(), 1, "{id}");
        found.scanned.blocks.pages
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn search_reads_one_stripe_of_a_large_flush() {
    let mut trial = Trial::new(memory(), 1, false);
    for _ in 0..8 {
        add_flush(&mut trial, 12, 1, |service| 30 + service).await;
    }
    trial.store.round().await;
    let id = trial.ids[100].clone();
    let before_merge = trial.groups_read_for(&id).await;

    trial.compact().await;
    let after_merge = trial.groups_read_for(&id).await;

    Head::update(&trial.store.objects, &trial.day(), Head::forget_new_flags).await.unwrap();
    let by_times_and_batches = trial.groups_read_for(&id).await;
    assert!(
        before_merge.max(after_merge) * 3 < by_times_and_batches,
        "{before_merge} {after_merge} {by_times_and_batches}"
    );
}

/// A merge divides the stripes of many small streams, and copies the others.
#[tokio::test(flavor = "multi_thread")]
async fn lines_of_divided_stripes_are_found() {
    for gap in [0, 1] {
        let mut trial = Trial::new(memory(), 1, false);
        for flush in 0..8 {
            add_flush(&mut trial, 16, gap, |service| if service == flush { 70 } else { 4 }).await;
        }
        trial.store.round().await;
        trial.compact().await;

        for id in trial.ids.iter().step_by(13) {
            trial.groups_read_for(id).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn pass_and_merge_index_each_line_once() {
    let mut trial = Trial::new(memory(), 1, true);
    for _ in 0..8 {
        trial.add(0, BlockVersion::V2).await;
    }
    let day = trial.day();
    let worker = &trial.store.compactor.worker;
    let blocks = worker.listed_blocks(&day).await.unwrap();

    let (one, other) = tokio::join!(worker.index_blocks(&day, &blocks), worker.index_blocks(&day, &blocks));
    assert_eq!(one.unwrap(), other.unwrap());
    trial.store.round().await;
    assert_eq!(worker.index_blocks(&day, &blocks).await.unwrap().blocks.len(), 1, "merged blocks are left out");
    assert_eq!(worker.metrics.derived.indexed_lines.get(), blocks.iter().map(|block| block.lines).sum::<u64>());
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
    assert!(matches!(
        progress,
        Progress { bytes: ..1000, indexed_lines: 0, waiting_lines: 31, saturated_lines: 1, .. }
    ));
    assert_eq!(trial.cold_reader().select(request(&search_for(&text[700..730]))).await.lines.len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn busy_ingester_builds_nothing_and_still_removes() {
    let mut trial = Trial::indexed(memory(), 2).await;
    trial.add(0, BlockVersion::V2).await;
    trial.delete(&trial.ids[0]).await;
    trial.store.settings.ingest_load.report_behind();
    trial.store.round().await;

    assert!(!trial.stores_key_of(&trial.ids[0]).await);
    assert_eq!(trial.head().await.blocks.len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn full_disk_goes_without_derived_data_for_a_day() {
    let folder = tempfile::tempdir().unwrap();
    let objects = Objects::open(folder.path().to_str().unwrap(), &crate::objects::Options::default()).unwrap();
    let trial = Trial::indexed(objects, 2).await;

    assert!(!trial.store.compactor.worker.ensure_room(1 << 60));
    trial.store.round().await;
    assert_eq!(trial.derived_objects().await, []);
    assert_eq!(trial.store.lines("t").await.len(), 62);

    trial.store.wait(Duration::from_hours(25));
    trial.store.round().await;
    assert_eq!(trial.opened_blocks("absent").await, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn newest_lines_open_only_the_newest_blocks() {
    let mut costs = Vec::new();
    for hours in [8, 24] {
        let bucket = SimulatedBucket::with_slow_paths(&[]);
        let mut trial = Trial::new(bucket.connect().unwrap(), 1, false);
        for hour in (24 - hours..24).rev() {
            let lines: Vec<Line> = (0..60).map(|_| trial.line(trial.yesterday + hour * HOUR)).collect();
            trial.store.add_block("t", build_with(&lines, block_options(BlockVersion::V2))).await;
        }

        let newest = SelectRequest { limit: 5, direction: Direction::Backward, ..request(r#"{app="shop"}"#) };
        costs.push(trial.cold_reader().select(newest).await.scanned.blocks.blocks);
    }
    assert!(costs.iter().all(|blocks| *blocks <= 4), "blocks that were opened: {costs:?}");
}
