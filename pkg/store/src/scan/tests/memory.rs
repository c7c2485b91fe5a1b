//! Tests of scans with little memory.

use tailwater_wire::log::{LogError, memory_of_lines};

use super::fixture::{Line, OWN};
use super::*;
use crate::scan::samples::samples_within;

fn batch(seq: u64, lines: impl Iterator<Item = Line>) -> Batch {
    Batch { log: OWN, log_seq: Seq::new(seq), accepted_at: seq as i64, lines: lines.collect() }
}

fn sampled(source: &dyn EntrySource, request: &SamplesRequest, seen_capacity: usize) -> SampledSeries {
    let response = SampledSeries { through: request.range.through, ..SampledSeries::default() };
    samples_within(source, request, response, 1, &Cancel::default(), seen_capacity).unwrap()
}

#[test]
fn overlapping_pushes_are_counted_in_little_memory() {
    // Two senders cover the same time, and the first is repeated.
    let sender = |seq, line| batch(seq, (1..=30_000).map(|time| Line { stream: 0, time, line, metadata: 0 }));
    let source = Plain::new(&[sender(1, 0), sender(2, 1), sender(3, 0)]);
    let request = SamplesRequest { max_bytes: 4096, ..samples_request_with((0, 1, (1, 1, 1), (0, u64::MAX), None)) };

    let response = SampledSeries { through: Seq::MAX, ..SampledSeries::default() };
    let found = samples(&source, &request, response, 1, &Cancel::default()).unwrap();

    assert_eq!(found.scanned.lines, 60_000);
    assert_eq!(worth(&request, found.series)[r#"{app="a"}"#], "[Some(60000.0)]");
}

#[test]
fn select_stops_at_its_limit() {
    let lines = (0..1000).map(|time| Line { stream: 0, time, line: 0, metadata: 0 });
    let source = Plain::new(&[batch(1, lines)]);
    let request = SelectRequest { limit: 10, ..select_request(QUERIES[1]) };

    let found = select(&source, &request, 1, &Cancel::default()).unwrap();

    assert_eq!(found.scanned.lines, 10);
}

#[test]
fn displaced_large_lines_are_no_error() {
    // The batch with the newest line is read first, and has old lines that grow large.
    let line = |time, line| Line { stream: 0, time, line, metadata: 0 };
    let first = batch(1, [line(1, 2), line(2, 2), line(9, 0)].into_iter());
    let second = batch(2, [line(7, 0), line(8, 0)].into_iter());
    let source = Plain::new(&[first, second]);
    let query = r#"{app="a"} | line_format `{{ if contains "needle" __line__ }}{{ repeat 9000 "x" }}{{ end }}`"#;
    let request = |limit| SelectRequest { limit, max_bytes: 5000, ..select_request(query) };

    assert_eq!(select(&source, &request(3), 1, &Cancel::default()).unwrap().lines.len(), 3);
    let refused = select(&source, &request(4), 1, &Cancel::default());
    assert!(matches!(refused, Err(LogError::TooLarge { limit: 5000 })));
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 32, ..ProptestConfig::default() })]

    #[test]
    fn samples_do_not_depend_on_the_memory_for_hashes(
        batches in batches(),
        layout in layouts(),
        requests in prop::collection::vec(any_samples_request(), 1..4),
        seen_capacity in 1..12_usize,
    ) {
        let fixture = ScanFixture::new(&batches, &layout);
        for request in requests.into_iter().map(samples_request_with) {
            let found = sampled(&fixture, &request, seen_capacity);
            let want = sampled(&fixture, &request, usize::MAX);

            prop_assert_eq!(worth(&request, found.series), worth(&request, want.series));
            prop_assert_eq!(found.late, want.late);
            prop_assert_eq!(found.scanned.matched, want.scanned.matched);
            if request.query.prefilter().literals.is_empty() {
                prop_assert_eq!(found.scanned.lines, want.scanned.lines);
                prop_assert_eq!(found.scanned.bytes, want.scanned.bytes);
            }
        }
    }

    #[test]
    fn select_is_complete_or_refused(
        batches in batches(),
        layout in layouts(),
        requests in prop::collection::vec((any_request(), 0..3000_usize), 1..6),
    ) {
        let fixture = ScanFixture::new(&batches, &layout);
        for (params, max_bytes) in requests {
            let request = SelectRequest { max_bytes, ..request_with(params) };
            match select(&fixture, &request, 1, &Cancel::default()) {
                Ok(found) => {
                    prop_assert_eq!(answered(&found), naive(&batches, &request, &[]));
                    prop_assert!(memory_of_lines(&found.lines) <= max_bytes);
                }
                Err(error) => prop_assert!(matches!(error, LogError::TooLarge { .. }), "{}", error),
            }
        }
    }
}
