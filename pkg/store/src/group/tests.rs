//! Entries return from row groups as they were written, and damage is detected.

use bytes::Bytes;
use fastrand::Rng;
use proptest::prelude::*;
use tailwater_logql::ast::Expr;
use tailwater_logql::columnar::Planner;
use tailwater_logql::metric::{SampleQuery, leaves};
use tailwater_model::{Labels, Seq, Timestamp};

use super::testing::{self, START, TestEntry};
use super::{
    ColumnQuery, GroupEncoder, GroupHeader, GroupReader, Part, PartSource, Row, Sink, StreamCache, StreamTable,
};
use crate::block::{BlockFooter, BlockOptions, BlockVersion, BlockWriter, Entry, LogEntries, visit_object};
use crate::entries::EntryPosition;
use crate::{Error, ErrorKind};

fn columnar() -> BlockOptions {
    BlockOptions { version: BlockVersion::V2, ..BlockOptions::default() }
}

fn read(object: &Bytes) -> Result<Vec<TestEntry>, Error> {
    let mut all = Vec::new();
    visit_object(object, |LogEntries { entries, .. }| {
        for run in &entries.runs {
            for (span, position) in entries.entries(run).iter().zip(entries.positions(run)) {
                let metadata = entries.metadata(span).iter().map(|(n, v)| ((*n).to_owned(), (*v).to_owned())).collect();
                let labels = run.stream.labels.clone();
                all.push(TestEntry {
                    labels,
                    timestamp: span.timestamp,
                    position,
                    line: entries.line(span).into(),
                    metadata,
                });
            }
        }
    })?;
    all.sort();
    Ok(all)
}

fn assert_round_trip(mut entries: Vec<TestEntry>, options: BlockOptions) {
    let block = testing::block(&entries, options);
    entries.sort();
    assert_eq!(read(&block).unwrap(), entries);
}

/// Returns entries of one stream, a second apart.
fn of_lines(lines: impl IntoIterator<Item = Vec<u8>>) -> Vec<TestEntry> {
    let labels = Labels::from_pairs(vec![("app".into(), "a".into())]);
    let entry = |(line, index): (Vec<u8>, u32)| TestEntry {
        labels: labels.clone(),
        timestamp: START + i64::from(index) * 1_000_000_000,
        position: EntryPosition { seq: Seq::new(1), index, accepted_at: Timestamp(START) },
        line,
        metadata: Vec::new(),
    };
    lines.into_iter().zip(0..).map(entry).collect()
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(100))]

    #[test]
    fn entries_return_to_the_byte(seed: u64) {
        let rng = &mut Rng::with_seed(seed);
        assert_round_trip(testing::entries(rng), testing::options(rng));
    }

    #[test]
    fn arbitrary_bytes_return(lines in prop::collection::vec(prop::collection::vec(any::<u8>(), 0..20), 1..40)) {
        assert_round_trip(of_lines(lines), columnar());
    }
}

#[test]
fn extreme_times_and_positions_return() {
    for start in [i64::MIN, -2, i64::MAX - 3] {
        let mut entries = of_lines((0..4).map(|n| format!("at 10:00:0{n}.5 n={n}").into_bytes()));
        for (entry, step) in entries.iter_mut().zip(0..) {
            entry.timestamp = start + step;
            entry.position = EntryPosition {
                seq: Seq::new(u64::MAX >> (step * 20)),
                index: u32::MAX,
                accepted_at: Timestamp(start),
            };
        }
        assert_round_trip(entries, columnar());
    }
}

#[test]
fn more_shapes_and_rows_than_a_group_holds_return() {
    let word = |n: u32| n.to_string().bytes().map(|digit| digit - b'0' + b'a').collect::<Vec<u8>>();
    let mut entries = of_lines((0..20_000).map(|n| [&word(n % 3000)[..], b" 1"].concat()));
    for entry in &mut entries {
        entry.timestamp = START;
    }
    assert_round_trip(entries, columnar());
}

#[test]
fn typed_values_take_little_more_than_their_entropy() {
    let rng = &mut Rng::with_seed(1);
    let line = |n: u32| {
        let clock = format!("{:02}:{:02}:{:02}", n / 3600, n / 60 % 60, n % 60);
        let id = rng.u64(..);
        let ms = rng.u16(..);
        format!(r#"{{"time":"2026-01-01T{clock}Z","id":"{id:016x}","took":"{ms}ms"}}"#).into_bytes()
    };
    let block = testing::block(&of_lines((0..4000).map(line)), columnar());

    // Eight bytes for the ID, two for the duration, and none for the time.
    assert!(block.len() < 4000 * 11, "{}", block.len());
}

#[test]
fn large_dictionaries_stay_out_of_the_header() {
    let header_bytes = |routes: u32| {
        let word = |n: u32| n.to_string().bytes().map(|digit| char::from(digit - b'0' + b'g')).collect::<String>();
        let lines: Vec<String> = (0..2000).map(|n| format!(r#"{{"route":"/shop/{}"}}"#, word(n % routes))).collect();
        let entries = of_lines(lines.into_iter().map(String::into_bytes));
        assert_round_trip(entries.clone(), columnar());

        let mut rows = Vec::new();
        for TestEntry { timestamp, position, line, .. } in &entries {
            let log = testing::LOG;
            rows.push(Row { stream: 0, timestamp: *timestamp, log, position: *position, line, metadata: &[] });
        }
        let group = GroupEncoder::new(1).unwrap().encode(&rows).unwrap();
        let places: Vec<_> = group.parts.iter().map(|part| 0..part.bytes.len() as u64).collect();
        group.header(&places).len()
    };

    assert!(header_bytes(200) < header_bytes(20));
}

#[test]
fn every_damaged_byte_is_detected_or_harmless() {
    let entries = &mut testing::entries(&mut Rng::with_seed(3))[..12];
    let block = testing::block(entries, columnar());
    entries.sort();

    for at in 0..block.len() {
        let mut damaged = block.to_vec();
        damaged[at] ^= 0x10;
        match read(&damaged.into()) {
            // Levels and grams are not needed for entries.
            Ok(found) => assert_eq!(found, entries, "{at}"),
            Err(error) => assert_eq!(error.kind(), ErrorKind::Corrupt, "{at}"),
        }
    }
}

#[test]
fn services_get_groups_of_their_own_cut_by_time() {
    let mut entries = of_lines((0..400).map(|_| b"line".to_vec()));
    for (number, entry) in entries.iter_mut().enumerate() {
        let pairs = [("pod", number % 4), ("service_name", number % 2)];
        entry.labels = Labels::from_pairs(pairs.map(|(name, value)| (name.into(), value.to_string().into())).into());
    }
    let block = testing::block(&entries, BlockOptions { group_rows: 100, ..columnar() });

    let Ok(BlockFooter::Stripes(footer)) = BlockFooter::of_object(&block) else { panic!("another version") };
    let streams: Vec<_> = footer.groups.iter().map(|group| (group.streams.clone(), group.rows)).collect();
    assert_eq!(streams, [(0..2, 100), (0..2, 100), (2..4, 100), (2..4, 100)]);
    assert!(footer.groups[0].max < footer.groups[1].min);
    assert!(footer.groups.iter().all(|group| !group.has_repeats && !group.overlaps_others));
}

#[test]
fn only_groups_with_equal_entries_are_marked() {
    let marked = |repeated: bool| {
        let mut writer = BlockWriter::new(BlockOptions { stripe_bytes: 1500, ..columnar() });
        writer.stream(&Labels::from_pairs(vec![("app".into(), "a".into())]), testing::LOG);
        // Two senders cover the same time.
        for (seq, index) in [1, 2].into_iter().flat_map(|seq| (0..50).map(move |index| (seq, index))) {
            let line = format!("{index} of {}", if repeated && index == 7 { 0 } else { seq });
            let position = EntryPosition { seq: Seq::new(seq), index, accepted_at: Timestamp(START) };
            writer.entry(&Entry { timestamp: index.into(), line: line.as_bytes(), metadata: &[], position });
        }
        let block = writer.finish().unwrap().parts.concat();
        let Ok(BlockFooter::Stripes(footer)) = BlockFooter::of_object(&block) else { panic!("another version") };
        footer.groups.iter().filter(|group| group.overlaps_others).count()
    };
    assert_eq!([marked(false), marked(true)], [0, 2]);
}

/// A block as the first release with version 2 wrote it. Its digest is that of the input.
const RELEASED: &[u8] = include_bytes!("../../fuzz/corpus/block/version-2");

#[test]
fn released_block_stays_readable() {
    let entries = read(&Bytes::from_static(RELEASED)).unwrap();
    assert_eq!(entries.len(), 1800);
    assert_eq!(digest(&entries), 0x0392_e386_b462_0f50);
}

fn digest(entries: &[TestEntry]) -> u64 {
    let mut hash = xxhash_rust::xxh3::Xxh3::new();
    for TestEntry { labels, timestamp, position, line, metadata } in entries {
        let EntryPosition { seq, accepted_at, index } = position;
        hash.update(format!("{labels} {timestamp} {} {} {index}", seq.get(), accepted_at.nanos()).as_bytes());
        hash.update(line);
        for (name, value) in metadata {
            hash.update(format!("{name}={value}").as_bytes());
        }
    }
    hash.digest()
}

/// Parts without checksums.
struct Unchecked(Vec<Vec<u8>>);

impl PartSource for Unchecked {
    fn fetch(&self, parts: &[Part]) -> Result<Vec<Bytes>, Error> {
        Ok(parts.iter().map(|part| self.0.get(part.0 as usize).cloned().unwrap_or_default().into()).collect())
    }
}

#[test]
fn changed_bytes_behind_the_checksums_cause_no_panic() {
    let queries = [
        r#"sum by (a, app, detected_level) (bytes_over_time({app="a"} != "0 1" != "abc1" | json | logfmt | b != "12" [1m]))"#,
        r#"max_over_time({app="a"} |~ "(?i)1.0" | logfmt | a > 5 or id = "1" | unwrap n [1m]) by (b, id)"#,
    ];
    let queries = queries.map(|text| {
        let Ok(Expr::Metric(expr)) = tailwater_logql::parse(text) else { panic!("{text}") };
        let leaf = &leaves(&expr)[0];
        SampleQuery::compile(leaf.aggregation, leaf.pushed.as_ref()).unwrap()
    });
    let mut queries = queries.each_ref().map(|query| ColumnQuery::new(Planner::of_samples(query, true)));

    let mut refused = 0;
    for seed in 0..40 {
        let rng = &mut Rng::with_seed(seed);
        let entries = &testing::entries(rng)[..20];
        let row = |entry: &'_ TestEntry| Row {
            stream: 0,
            timestamp: entry.timestamp,
            log: testing::LOG,
            position: entry.position,
            line: &[],
            metadata: &[],
        };
        let rows: Vec<Row<'_>> = entries.iter().map(|entry| Row { line: &entry.line, ..row(entry) }).collect();
        let group = GroupEncoder::new(1).unwrap().encode(&rows).unwrap();
        let places: Vec<_> = group.parts.iter().map(|part| 0..part.bytes.len() as u64).collect();
        let table = StreamTable::encode(&[(&entries[0].labels, super::StreamTotals::default())]);

        for _ in 0..100 {
            let mut parts: Vec<Vec<u8>> = group.parts.iter().map(|part| part.bytes.clone()).collect();
            let mut header = group.header(&places);
            let mut table = table.clone();
            let part = rng.usize(..parts.len());
            let changed = match rng.u8(..8) {
                0 => &mut table,
                1..4 => &mut header,
                _ => &mut parts[part],
            };
            if !changed.is_empty() {
                let at = rng.usize(..changed.len());
                changed[at] = if rng.bool() { changed[at] ^ 1 << rng.u8(..8) } else { rng.u8(..) };
            }

            let table = StreamTable::decode(&table).ok().filter(|table| table.len() == 1);
            let Some((header, table)) = GroupHeader::decode(&header, &group.info).ok().zip(table) else { continue };
            let parts = Unchecked(parts);
            let reader = GroupReader::new(&group.info, &header, &table, &parts);
            let all: Vec<u32> = (0..20).collect();
            refused += usize::from(reader.entries(&all, &StreamCache::default()).is_err());
            for query in &mut queries {
                let lines = query.search_lines(&reader);
                let outcome =
                    lines.and_then(|lines| query.run(&reader, &lines, all.clone(), Some(Sink::Series(&mut |_| 0))));
                assert!(outcome.is_ok() || outcome.is_err_and(|error| error.kind() == ErrorKind::Corrupt));
            }
        }
    }
    assert!(refused > 100, "{refused}");
}

#[test]
fn rare_names_of_metadata_take_no_columns() {
    let mut entries = of_lines((0..2000).map(|n| format!("n={n}").into_bytes()));
    for (number, entry) in entries.iter_mut().enumerate() {
        entry.metadata.push(("common".to_owned(), number.to_string()));
        if number % 2 == 0 {
            entry.metadata.extend((0..5).map(|n| (format!("name_{number}_{n}"), "é".repeat(n))));
        }
    }

    let block = testing::block(&entries, columnar());
    let Ok(BlockFooter::Stripes(footer)) = BlockFooter::of_object(&block) else { panic!("another version") };
    let [group] = &footer.groups[..] else { panic!("{} groups", footer.groups.len()) };
    let stored = &block[group.header.range.start as usize..group.header.range.end as usize];
    let columns = crate::block::decode_header(stored, group).unwrap().columns.len();
    assert!(columns < 300, "{columns}");
    assert_round_trip(entries, columnar());
}
