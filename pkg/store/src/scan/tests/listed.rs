//! Tests of scans over the blocks listed in a catalog.

use tailwater_model::{LogId, Seq, SeqRange};
use tailwater_wire::log::LogError;
use ulid::Ulid;

use super::fixture::{Layout, Line, OWN, RUNTIME, ScanFixture};
use super::*;
use crate::block_reader::BlockReader;
use crate::catalog::{BatchRange, BlockMeta, Catalog, Change, Committed, Day, Refresh, names};

/// Tenant with blocks in a catalog. Own batches up to `boundary` are read from them.
struct CatalogSource {
    reader: BlockReader,
    boundary: Seq,
}

impl EntrySource for CatalogSource {
    fn log(&self) -> LogId {
        LogId::from_u128(OWN)
    }

    fn collect(&self, range: SeqRange, times: (i64, i64)) -> Result<Vec<Unit>, LogError> {
        self.reader.units(&tenant(), times, (self.log(), self.boundary), range)
    }
}

const DAY: i64 = 86_400_000_000_000;

/// Creates two own batches on one day, one on the next day, and one of another log, each for a
/// block of its own.
fn batches() -> Vec<Batch> {
    let batch = |log, log_seq, accepted_at, time| Batch {
        log,
        log_seq,
        accepted_at,
        lines: (0..4).map(|stream| Line { stream, time, line: 0, metadata: 0 }).collect(),
    };
    vec![
        batch(1, Seq::new(9), 1, 5),
        batch(OWN, Seq::new(1), 2, 10),
        batch(OWN, Seq::new(2), 3, 20),
        batch(OWN, Seq::new(3), 4, DAY + 30),
    ]
}

/// Creates a catalog with blocks of `together` batches of a day each.
pub(super) fn catalog(batches: &[Batch], together: usize) -> Arc<Catalog> {
    let layout = Layout {
        columnar_blocks: 0b1010_1101,
        covered: Seq::BEGINNING,
        cut: Seq::BEGINNING,
        torn: Seq::BEGINNING.get(),
        on_disk: Seq::BEGINNING,
        day: 0,
        merged: false,
        page_bytes: 256,
        cache_bytes: 0,
    };
    let mut fixture = ScanFixture::new(&[], &layout);
    let catalog = Arc::new(Catalog::new(fixture.objects.clone(), Refresh::Exclusive));
    for batches in batches.chunks(together) {
        let all: Vec<_> = batches.iter().collect();
        for day in [-DAY, 0, DAY].map(Day::from_nanos) {
            fixture.write(&all, |line| Day::from_nanos(line.time) == day, 256);
            let Some(block) = fixture.blocks.pop() else { continue };
            let covered = |b: &Batch| BatchRange { log: LogId::from_u128(b.log), first: b.log_seq, last: b.log_seq };
            let meta = BlockMeta {
                id: Ulid::generate(),
                day,
                min: block.min,
                max: block.max,
                lines: block.lines,
                raw_bytes: 1,
                bytes: 1,
                streams: 4,
                level: 0,
                created: 0,
                logs: batches.iter().map(covered).collect(),
            };
            let (content, _) = RUNTIME.block_on(fixture.objects.get(&block.path)).unwrap().unwrap();
            RUNTIME.block_on(fixture.objects.put(&meta.path(&tenant()), vec![content])).unwrap();
            let change = Change { add: vec![meta], ..Change::default() };
            assert_eq!(RUNTIME.block_on(catalog.commit(&tenant(), day, &change)).unwrap(), Committed::Done);
        }
    }
    catalog
}

fn listed(catalog: &Arc<Catalog>, boundary: Seq) -> CatalogSource {
    CatalogSource { reader: BlockReader::new(Arc::clone(catalog), None, 1 << 20, RUNTIME.handle().clone()), boundary }
}

#[test]
fn blocks_are_read_up_to_boundary() {
    let batches = batches();
    let catalog = catalog(&batches, 1);
    for boundary in 0..4 {
        let source = listed(&catalog, Seq::new(boundary));
        for (as_of, start, end) in [(9, 0, 2 * DAY), (1, 0, 2 * DAY), (9, 15, DAY), (0, 0, DAY), (9, DAY, 2 * DAY)] {
            let request = SelectRequest {
                as_of: Seq::new(as_of),
                start: Timestamp(start),
                end: Timestamp(end),
                ..select_request(r#"{app=~".+"}"#)
            };
            let found = select(&source, &request, 1, &Cancel::default()).unwrap();
            let upto = SelectRequest { as_of: Seq::new(as_of.min(boundary)), ..request };
            assert_eq!(answered(&found), naive(&batches, &upto, &[]), "{boundary} {as_of} {start} {end}");
            // Blocks of other days or positions are not opened.
            assert_eq!(found.scanned.blocks.blocks * 4, found.scanned.lines);
        }
    }
    let rest = listed(&catalog, Seq::new(2)).collect(SeqRange::new(Seq::new(1), Seq::new(9)), (0, DAY)).unwrap();
    assert_eq!(rest.len(), 1, "the first response had the lines of other logs");
}

#[test]
fn damaged_manifest_causes_warning() {
    let catalog = catalog(&batches(), 1);
    let path = names::manifest_path(&tenant(), Day::from_nanos(DAY));
    RUNTIME.block_on(catalog.objects().put(&path, vec!["{".into()])).unwrap();
    let fresh = Arc::new(Catalog::new(catalog.objects().clone(), Refresh::Exclusive));
    let found = select(&listed(&fresh, Seq::new(9)), &select_request(r#"{app="b"}"#), 1, &Cancel::default()).unwrap();
    assert_eq!(found.lines.len(), 6);
    let [warning] = &found.warnings[..] else { panic!("{:?}", found.warnings) };
    assert!(warning.contains("manifest.json"), "{warning}");
}
