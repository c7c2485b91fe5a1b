//! Tests of scans over blocks alone, with a boundary for each log.

use std::ops::Range;
use std::time::Instant;

use tailwater_model::{LogId, Seq, SeqRange};
use tailwater_visibility::View;
use tailwater_wire::log::{BlockStore, LogReader, MatchedLine, ReadRequest, StateRequest};

use super::fixture::{OWN, RUNTIME};
use super::listed::catalog;
use super::*;
use crate::block_reader::BlockReader;

const LOGS: [u128; 3] = [1, 2, OWN];

/// Boundary of each log; `None` for no boundary.
type Upto = [Option<Seq>; 3];

fn upto() -> impl Strategy<Value = Upto> {
    let seq = |range: Range<u64>| prop::option::of(range.prop_map(Seq::new));
    [seq(9..16), seq(9..16), seq(0..14)]
}

fn node(batches: &[Batch], upto: &Upto, together: usize) -> Arc<dyn LogReader> {
    let reader = BlockReader::new(catalog(batches, together), None, 1 << 20, RUNTIME.handle().clone());
    let named = LOGS.iter().zip(upto).filter_map(|(log, upto)| Some((LogId::from_u128(*log), (*upto)?)));
    reader.through(named.collect(), LogId::from_u128(OWN), Instant::now())
}

/// Returns the batches up to the boundaries.
fn before(batches: &[Batch], upto: &Upto) -> Vec<Batch> {
    let is_before = |batch: &&Batch| {
        let of = LOGS.iter().zip(upto).find(|(log, _)| **log == batch.log);
        of.and_then(|(_, upto)| *upto).is_none_or(|upto| batch.log_seq <= upto)
    };
    batches.iter().filter(is_before).cloned().collect()
}

/// Reads a range in chunks.
fn read_all(node: &Arc<dyn LogReader>, request: &ReadRequest) -> (Vec<(MatchedLine, String)>, Seq) {
    let (mut after, mut all) = (request.range.after, Vec::new());
    let boundary = RUNTIME.block_on(node.state(StateRequest::default())).unwrap().head;
    while after < request.range.through.min(boundary) {
        let request = ReadRequest { range: SeqRange { after, ..request.range }, ..request.clone() };
        let chunk = RUNTIME.block_on(node.read(request.clone())).unwrap();
        assert!(chunk.through > after && chunk.gap.is_none());
        let again = RUNTIME.block_on(node.read(request.clone())).unwrap();
        let text = |line: &MatchedLine| String::from_utf8_lossy(&chunk.batch.line(line)).into_owned();
        let lines: Vec<_> = chunk.batch.lines.iter().map(|line| (line.clone(), text(line))).collect();
        assert_eq!(
            (again.through, again.batch.lines.len(), again.batch.text),
            (chunk.through, lines.len(), chunk.batch.text.clone())
        );
        // All but the last batch are smaller than the requested size.
        let last = lines.last().map_or(Seq::BEGINNING, |(line, _)| line.seq);
        let bytes = lines.iter().filter(|(line, _)| line.seq < last).map(|(_, text)| text.len()).sum::<usize>();
        assert!(bytes < request.max_bytes && last <= chunk.through, "{bytes}");
        all.extend(lines);
        after = chunk.through;
    }
    (all, after)
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, ..ProptestConfig::default() })]

    #[test]
    fn boundaries_apply_to_each_log(
        batches in batches(),
        upto in upto(),
        together in 1..4_usize,
        requests in prop::collection::vec(any_request(), 1..4),
        aggregations in prop::collection::vec(any_samples_request(), 1..3),
        (after, through, max_bytes) in (0..6_u64, 0..16_u64, 1..60_usize),
    ) {
        let range = SeqRange::new(Seq::new(after), Seq::new(through));
        let node = node(&batches, &upto, together);
        let before = before(&batches, &upto);
        for request in requests.into_iter().map(request_with) {
            let found = RUNTIME.block_on(node.select(request.clone())).unwrap();
            prop_assert_eq!(answered(&found), naive(&before, &request, &[]), "{:?}", request.query.canonical());
            let read = ReadRequest {
                view: View::unrestricted(tenant()),
                query: Arc::clone(&request.query),
                detect_level: true,
                range,
                max_bytes,
            };
            // All lines of the own log in order, including duplicates.
            let mut want = Vec::new();
            let mut runner = request.query.runner(true);
            for batch in before.iter().filter(|b| b.log == OWN && range.contains(b.log_seq)) {
                for (line, index) in batch.lines.iter().zip(0_u32..) {
                    let labels = labels(line.stream);
                    runner.set_stream(&labels);
                    let (text, metadata) = (LINES[line.line].as_bytes(), METADATA[line.metadata]);
                    if request.query.matchers().matches(&labels)
                        && let Some(hit) = runner.run(Timestamp(line.time), text, metadata)
                    {
                        let text = String::from_utf8_lossy(hit.line).into_owned();
                        want.push((batch.log_seq, index, batch.accepted_at, text, hit.labels.to_string()));
                    }
                }
            }
            let (read, end) = read_all(&node, &read);
            let read: Vec<_> = read
                .into_iter()
                .map(|(line, text)| (line.seq, line.index, line.accepted_at.nanos(), text, line.labels.to_string()))
                .collect();
            prop_assert_eq!(read, want);
            prop_assert_eq!(end, range.after.max(range.through.min(upto[2].unwrap_or(Seq::MAX))));
        }
        let plain = Plain::new(&before);
        for request in aggregations.into_iter().map(samples_request_with) {
            let found = RUNTIME.block_on(node.samples(request.clone())).unwrap();
            let response = SampledSeries { through: request.range.through, ..SampledSeries::default() };
            let want = samples(&plain, &request, response, 1, &Cancel::default()).unwrap();
            prop_assert_eq!(worth(&request, found.series), worth(&request, want.series));
            prop_assert_eq!((found.late, found.through), (want.late, request.range.through.min(upto[2].unwrap_or(Seq::MAX))));
        }
        let of = SeriesRequest {
            view: View::unrestricted(tenant()),
            scope: ReadScope::All,
            matchers: Vec::new(),
            start: Timestamp::MIN,
            end: Timestamp::MAX,
        };
        let cancel = Cancel::default();
        let size = Stats { chunks: 0, ..RUNTIME.block_on(node.stats(of.clone())).unwrap().value };
        prop_assert_eq!(size, Stats { chunks: 0, ..stats(&plain, &of, &cancel).unwrap().value });
        let volumes = VolumeRequest { series: of, step: None };
        let found = RUNTIME.block_on(node.volume(volumes.clone())).unwrap();
        prop_assert_eq!(found, volume(&plain, &volumes, &cancel).unwrap());
    }
}

#[test]
fn damaged_block_is_a_gap_of_a_range_read() {
    let batch = |log_seq| Batch {
        log: OWN,
        log_seq,
        accepted_at: 7,
        lines: vec![super::fixture::Line { stream: 0, time: 5, line: 0, metadata: 0 }],
    };
    let catalog = catalog(&[batch(Seq::new(1)), batch(Seq::new(2))], 1);
    let reader = BlockReader::new(Arc::clone(&catalog), None, 1 << 20, RUNTIME.handle().clone());
    let node = reader.through(Arc::default(), LogId::from_u128(OWN), Instant::now());
    let request = ReadRequest {
        view: View::unrestricted(tenant()),
        query: Arc::new(LogQuery::parse(QUERIES[0]).unwrap()),
        detect_level: false,
        range: SeqRange::new(Seq::BEGINNING, Seq::new(2)),
        max_bytes: 1 << 20,
    };
    assert_eq!(RUNTIME.block_on(node.read(request.clone())).unwrap().batch.lines.len(), 2);
    let block = RUNTIME.block_on(catalog.blocks(&tenant(), 0, 9)).unwrap().blocks[1].clone();
    RUNTIME.block_on(catalog.objects().put(&block.path(&tenant()), vec!["x".into()])).unwrap();
    let reader = BlockReader::new(catalog, None, 1 << 20, RUNTIME.handle().clone());
    let node = reader.through(Arc::default(), LogId::from_u128(OWN), Instant::now());
    let chunk = RUNTIME.block_on(node.read(request.clone())).unwrap();
    assert_eq!(chunk.gap.map(|gap| gap.range), Some(SeqRange::inclusive(Seq::new(2), Seq::new(2))));
    assert_eq!(chunk.batch.lines.len(), 1);
    let range = SeqRange::new(Seq::BEGINNING, Seq::new(1));
    let chunk = RUNTIME.block_on(node.read(ReadRequest { range, ..request })).unwrap();
    assert_eq!((chunk.batch.lines.len(), chunk.gap), (1, None));
}
