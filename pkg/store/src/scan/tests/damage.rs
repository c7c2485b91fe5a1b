//! Tests of scans with damaged blocks or an unavailable store, and of the number of pages read.

use std::ops::Range;

use tailwater_model::{Seq, SeqRange};
use tailwater_visibility::View;
use tailwater_wire::log::{LogError, ReadScope, ScanStats};

use super::fixture::{Layout, Line, OWN, RUNTIME, reader};
use super::*;
use crate::block::{BlockFooter, FooterLookup};

/// Creates batches of one line per stream and timestamp. Each hundred are one block of small pages.
fn long(blocks: u64) -> (Vec<Batch>, ScanFixture) {
    let batch = |seq: u64| Batch {
        log: OWN,
        log_seq: Seq::new(seq),
        accepted_at: seq as i64,
        lines: (0..4)
            .map(|stream| Line { stream, time: seq as i64, line: (seq % 2) as usize * 6, metadata: 0 })
            .collect(),
    };
    let batches: Vec<_> = (1..=blocks * 100).map(batch).collect();
    let layout = Layout {
        columnar_blocks: 0,
        covered: Seq::MAX,
        cut: Seq::BEGINNING,
        torn: 0,
        on_disk: Seq::MAX,
        day: i64::MIN,
        merged: false,
        page_bytes: 256,
        cache_bytes: 1 << 20,
    };
    let mut fixture = ScanFixture::new(&[], &layout);
    for block in batches.chunks(100) {
        fixture.write(&block.iter().collect::<Vec<_>>(), |_| true, 256);
    }
    (batches, fixture)
}

fn selected(fixture: &ScanFixture, request: &SelectRequest) -> SelectedLines {
    select(fixture, request, 1, &Cancel::default()).unwrap()
}

fn scanned(fixture: &ScanFixture, request: &SelectRequest) -> ScanStats {
    selected(fixture, request).scanned
}

/// Inverts bytes of a block's object.
fn damage(fixture: &ScanFixture, block: usize, range: impl Fn(u64) -> Range<u64>) {
    let path = &fixture.blocks[block].path;
    let (bytes, _) = RUNTIME.block_on(fixture.objects.get(path)).unwrap().unwrap();
    let mut bytes = bytes.to_vec();
    for at in range(bytes.len() as u64) {
        bytes[at as usize] ^= 0x55;
    }
    RUNTIME.block_on(fixture.objects.put(path, vec![bytes.into()])).unwrap();
}

#[test]
fn newest_lines_need_few_pages() {
    let (batches, fixture) = long(20);
    let request = SelectRequest { limit: 5, ..select_request(r#"{app="a"}"#) };
    let found = selected(&fixture, &request);
    assert_eq!(answered(&found), naive(&batches, &request, &[]));
    let blocks = found.scanned.blocks;
    assert!(blocks.blocks <= 2 && blocks.pages <= 8, "{blocks:?}");
    assert_eq!(blocks.cache_hits, 0);
    // Parts are cached after the first read. Pages are prefetched, so the last one may be new.
    let again: Vec<_> = (0..20).map(|_| scanned(&fixture, &request).blocks).collect();
    assert!(again.iter().all(|again| again.cache_hits > 0), "{again:?}");
    assert!(again.iter().any(|again| again.fetched_bytes == 0), "{again:?}");
    let oldest = SelectRequest { direction: Direction::Forward, ..request };
    let found = selected(&fixture, &oldest);
    assert_eq!(answered(&found), naive(&batches, &oldest, &[]));
    assert!(found.scanned.blocks.blocks <= 2, "{:?}", found.scanned.blocks);
}

#[test]
fn pages_are_excluded_by_cheapest_means() {
    let (_, fixture) = long(3);
    let all = scanned(&fixture, &SelectRequest { limit: 1200, ..select_request(r#"{app=~".+"}"#) }).blocks;
    assert_eq!((all.blocks, all.lines), (3, 1200));
    assert_eq!(all.pruned_by_streams + all.pruned_by_fields + all.pruned_by_grams, 0);
    let (_, fixture) = long(3);
    let few = scanned(&fixture, &select_request(r#"{app="b", level="info"}"#)).blocks;
    assert_eq!(few.lines, 300);
    assert_eq!(few.pages + few.pruned_by_streams, all.pages);
    let none = scanned(&fixture, &select_request(r#"{app="a"} | trace="1""#)).blocks;
    assert_eq!((none.pages, none.pruned_by_fields + none.pruned_by_streams), (0, all.pages));
    let (_, fixture) = long(3);
    let none = scanned(&fixture, &select_request(r#"{app=~".+"} |= "haystack""#)).blocks;
    assert_eq!((none.pages, none.pruned_by_grams), (0, all.pages));
}

#[test]
fn damaged_page_causes_warning() {
    let (batches, fixture) = long(2);
    damage(&fixture, 0, |_| 0..4);
    let request = select_request(r#"{app=~".+"}"#);
    for _ in 0..2 {
        let found = selected(&fixture, &request);
        let missing = naive(&batches, &request, &[]).len() - found.lines.len();
        assert!(0 < missing && missing < 100, "{missing}");
        let [warning] = &found.warnings[..] else { panic!("{:?}", found.warnings) };
        assert!(warning.contains(&*fixture.blocks[0].path) && warning.contains("partial"), "{warning}");
    }
    // The page is readable again once its bytes are restored.
    damage(&fixture, 0, |_| 0..4);
    let found = selected(&fixture, &request);
    assert_eq!((answered(&found), found.warnings.len()), (naive(&batches, &request, &[]), 0));
}

#[test]
fn damaged_grams_exclude_no_pages() {
    let (batches, fixture) = long(2);
    let request = select_request(r#"{app=~".+"} |= "GET /api""#);
    let want = naive(&batches, &request, &[]);
    assert!(!want.is_empty());
    for block in 0..2 {
        let path = &fixture.blocks[block].path;
        let (tail, len) = RUNTIME.block_on(fixture.objects.tail(path, 1 << 20)).unwrap();
        let Ok(FooterLookup::Found(BlockFooter::Pages(footer))) = BlockFooter::locate(&tail, len) else { panic!() };
        damage(&fixture, block, |_| footer.grams());
    }
    let found = selected(&fixture, &request);
    assert_eq!((answered(&found), found.warnings.len()), (want, 0));
}

#[test]
fn index_of_another_tantivy_is_no_damage() {
    let (mut batches, mut fixture) = long(1);
    fixture.blocks.clear();
    batches[7].lines[0].metadata = 1;
    fixture.write(&batches.iter().collect::<Vec<_>>(), |_| true, 256);
    let path = Arc::clone(&fixture.blocks[0].path);
    let (block, _) = RUNTIME.block_on(fixture.objects.get(&path)).unwrap().unwrap();
    let request = select_request(r#"{app="a"} | trace="1""#);
    for (format, is_read) in [(7, true), (9, false), (3, false)] {
        let changed = crate::block::tests::with_index_format(&block, format);
        RUNTIME.block_on(fixture.objects.put(&path, vec![changed])).unwrap();
        fixture.reader = reader(&fixture.objects, 1 << 20);
        let found = selected(&fixture, &request);
        assert_eq!((answered(&found), found.lines.len(), found.warnings.len()), (naive(&batches, &request, &[]), 1, 0));
        let (mut registry, mut metrics) = (prometheus_client::registry::Registry::default(), String::new());
        fixture.reader.register(&mut registry);
        prometheus_client::encoding::text::encode(&mut metrics, &registry).unwrap();
        assert!(
            metrics.lines().filter(|line| line.contains("damaged_parts_total")).all(|line| line.ends_with(" 0")),
            "{metrics}"
        );
        assert_eq!(metrics.contains(r#"unknown_format_parts_total{part="index"} 0"#), is_read, "{metrics}");
    }
}

#[test]
fn missing_or_damaged_block_causes_warning() {
    let (batches, fixture) = long(3);
    damage(&fixture, 1, |len| len - 20..len - 10);
    RUNTIME.block_on(fixture.objects.delete(&fixture.blocks[2].path)).unwrap();
    let request = select_request(r#"{app=~".+"}"#);
    let want = naive(&batches, &SelectRequest { end: Timestamp(101), ..request.clone() }, &[]);
    let found = selected(&fixture, &request);
    assert_eq!(answered(&found), want);
    assert_eq!(found.warnings.len(), 2, "{:?}", found.warnings);
    let query = sample_query(AGGREGATIONS[1], 1000);
    let grid = query.grid(Steps { start: Timestamp(500), step: 1, count: 1 });
    let (from, settled) = (Timestamp::MIN, None);
    let request = SamplesRequest {
        view: View::unrestricted(tenant()),
        scope: ReadScope::All,
        query,
        detect_level: true,
        range: SeqRange::new(Seq::BEGINNING, Seq::MAX),
        grid,
        from,
        settled,
        max_bytes: 1 << 20,
    };
    let response = SampledSeries { through: Seq::MAX, ..SampledSeries::default() };
    let found = samples(&fixture, &request, response, 1, &Cancel::default()).unwrap();
    assert_eq!(found.warnings.len(), 2, "{:?}", found.warnings);
    assert!(!found.series.is_empty());
    let of = SeriesRequest {
        view: View::unrestricted(tenant()),
        scope: ReadScope::All,
        matchers: vec![],
        start: Timestamp(0),
        end: Timestamp(1000),
    };
    let summary = stats(&fixture, &of, &Cancel::default()).unwrap();
    assert_eq!((summary.value.entries, summary.warnings.len()), (400, 2));
}

#[test]
fn unavailable_store_fails_query() {
    let dir = tempfile::tempdir().unwrap();
    let folder = dir.path().join("store");
    let objects = crate::objects::Objects::open(folder.to_str().unwrap(), &crate::objects::Options::default()).unwrap();
    let (_, mut fixture) = long(2);
    for block in &fixture.blocks {
        let (bytes, _) = RUNTIME.block_on(fixture.objects.get(&block.path)).unwrap().unwrap();
        RUNTIME.block_on(objects.put(&block.path, vec![bytes])).unwrap();
    }
    fixture.reader = reader(&objects, 1 << 20);
    fixture.objects = objects;
    let request = select_request(r#"{app=~".+"}"#);
    assert_eq!(selected(&fixture, &request).lines.len(), 800);
    fixture.reader = reader(&fixture.objects, 1 << 20);
    std::fs::rename(&folder, dir.path().join("elsewhere")).unwrap();
    let failed = select(&fixture, &request, 1, &Cancel::default());
    assert!(matches!(failed, Err(LogError::Unavailable { .. })), "{failed:?}");
}

#[test]
fn cancelled_scan_reads_nothing() {
    let (_, fixture) = long(2);
    let cancel = Cancel::default();
    cancel.set();
    let found = select(&fixture, &select_request(r#"{app=~".+"}"#), 1, &cancel).unwrap();
    assert_eq!((found.lines.len(), found.scanned.blocks.blocks), (0, 0));
}

#[test]
fn continued_samples_exclude_other_logs() {
    let line = |stream, time| Line { stream, time, line: 0, metadata: 0 };
    let earlier = Batch { log: 1, log_seq: Seq::new(5), accepted_at: 1, lines: vec![line(0, 1), line(0, 2)] };
    let own = Batch { log: OWN, log_seq: Seq::new(1), accepted_at: 2, lines: vec![line(0, 2), line(0, 3)] };
    let layout = Layout {
        columnar_blocks: 0,
        covered: Seq::BEGINNING,
        cut: Seq::BEGINNING,
        torn: 0,
        on_disk: Seq::BEGINNING,
        day: 0,
        merged: false,
        page_bytes: 256,
        cache_bytes: 0,
    };
    let fixture = ScanFixture::new(&[earlier, own], &layout);
    let query = sample_query(AGGREGATIONS[0], 100);
    let grid = query.grid(Steps { start: Timestamp(50), step: 1, count: 1 });
    let counted = |settled: Option<i64>| {
        let request = SamplesRequest {
            view: View::unrestricted(tenant()),
            scope: ReadScope::All,
            query: Arc::clone(&query),
            detect_level: true,
            range: SeqRange::new(Seq::BEGINNING, Seq::new(9)),
            grid,
            from: Timestamp::MIN,
            settled: settled.map(Timestamp),
            max_bytes: 1 << 20,
        };
        let response = SampledSeries { through: Seq::new(9), ..SampledSeries::default() };
        let found = samples(&fixture, &request, response, 1, &Cancel::default()).unwrap();
        worth(&request, found.series).into_values().collect::<Vec<_>>()
    };
    assert_eq!(counted(None), ["[Some(3.0)]"], "the line at 2 was sent twice");
    assert_eq!(counted(Some(0)), ["[Some(1.0)]"], "the first response had the lines of other logs");
}
