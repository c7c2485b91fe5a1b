//! Scans with a delete request answer as if its lines had never been stored.

use proptest::prelude::*;
use tailwater_model::Timestamp;
use tailwater_visibility::View;
use tailwater_wire::log::{ReadScope, SampledSeries, SamplesRequest, SeriesRequest, Stats, VolumeRequest};

use super::fixture::{Batch, LINES, Layout, Line, METADATA, MS, Plain, ScanFixture, batches, labels, layouts};
use super::{QUERIES, any_samples_request, samples_request_with, select_request, series_of, tenant, worth};
use crate::deletes::{DeleteRequest, Deletion, RequestStatus};
use crate::scan::{Cancel, EntrySource, samples, select, stats, volume};

/// Requests that wait, or were processed between two of the [`batches`].
fn requests() -> impl Strategy<Value = DeleteRequest> {
    let query = prop_oneof![0..2_usize, 0..QUERIES.len()];
    (query, -20..20_i64, 0..60_i64, prop::option::of(1000..1010_i64)).prop_map(|(query, start, len, processed_at)| {
        DeleteRequest {
            request_id: "r".to_owned(),
            start: start * MS,
            end: (start + len) * MS,
            query: QUERIES[query].to_owned(),
            status: if processed_at.is_some() { RequestStatus::Processed } else { RequestStatus::Received },
            created_at: 0,
            processed_at,
        }
    })
}

fn is_named(deletion: &Deletion, line: &Line) -> bool {
    let stream = labels(line.stream);
    let mut runner = deletion.query.runner(true);
    runner.set_stream(&stream);

    deletion.overlaps(line.time, line.time)
        && deletion.query.matchers().matches(&stream)
        && runner.run(Timestamp(line.time), LINES[line.line].as_bytes(), METADATA[line.metadata]).is_some()
}

fn with_request(batches: &[Batch], layout: &Layout, request: &DeleteRequest) -> ScanFixture {
    let mut fixture = ScanFixture::new(batches, layout);
    fixture.deletions = [Deletion::new(request).unwrap()].into();
    fixture
}

fn never_stored(mut batches: Vec<Batch>, request: &DeleteRequest) -> Plain {
    let deletion = Deletion::new(request).unwrap();
    for batch in &mut batches {
        if request.processed_at.is_none_or(|time| batch.accepted_at < time) {
            batch.lines.retain(|line| !is_named(&deletion, line));
        }
    }
    batches.retain(|batch| !batch.lines.is_empty());
    Plain::new(&batches)
}

fn lines_of(source: &dyn EntrySource) -> Vec<(Timestamp, u64, Vec<u8>)> {
    let found = select(source, &select_request(QUERIES[0]), 1, &Cancel::default()).unwrap();
    found.lines.iter().map(|(line, text)| (line.timestamp, line.stream_hash, text.to_vec())).collect()
}

fn samples_of(source: &dyn EntrySource, request: &SamplesRequest) -> SampledSeries {
    let response = SampledSeries { through: request.range.through, ..SampledSeries::default() };
    samples(source, request, response, 1, &Cancel::default()).unwrap()
}

fn size_of_streams(source: &dyn EntrySource, request: &SeriesRequest) -> Stats {
    Stats { chunks: 0, ..stats(source, request, &Cancel::default()).unwrap().value }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 48, ..ProptestConfig::default() })]

    #[test]
    fn processed_request_hides_only_earlier_lines(
        batches in batches(),
        layout in layouts(),
        request in requests(),
        metric in any_samples_request(),
    ) {
        let fixture = with_request(&batches, &layout, &request);
        let plain = never_stored(batches, &request);
        prop_assert_eq!(lines_of(&fixture), lines_of(&plain));

        let metric = samples_request_with(metric);
        let found = samples_of(&fixture, &metric);
        let expected = samples_of(&plain, &metric);
        prop_assert_eq!(worth(&metric, found.series), worth(&metric, expected.series));
    }

    #[test]
    fn streams_and_sizes_omit_deleted_lines(
        batches in batches(),
        layout in layouts(),
        request in requests(),
        start in -30..20_i64,
        len in 0..90_i64,
        step in prop::option::of(1..9_i64),
    ) {
        let fixture = with_request(&batches, &layout, &request);
        let plain = never_stored(batches, &request);
        let cancel = Cancel::default();
        let series = SeriesRequest {
            view: View::unrestricted(tenant()),
            scope: ReadScope::All,
            matchers: Vec::new(),
            start: Timestamp(start * MS),
            end: Timestamp((start + len) * MS),
        };

        prop_assert_eq!(series_of(&fixture, &series, &cancel), series_of(&plain, &series, &cancel));
        prop_assert_eq!(size_of_streams(&fixture, &series), size_of_streams(&plain, &series));
        let volumes = VolumeRequest { series, step: step.map(|step| step * MS) };
        prop_assert_eq!(volume(&fixture, &volumes, &cancel).unwrap(), volume(&plain, &volumes, &cancel).unwrap());
    }
}
