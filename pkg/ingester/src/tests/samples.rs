//! Samples for range aggregations, compared with a naive scan of all pushed entries.

use std::collections::{BTreeMap, HashSet};

use proptest::prelude::*;
use tailwater_logql::ast::Expr;
use tailwater_logql::metric::{Column, SampleKey, SampleQuery, Series, Steps, leaves, series};
use tailwater_model::{Labels, Seq, SeqRange};
use tailwater_visibility::View;
use tailwater_wire::log::{Gap, LogError, ReadRequest, ReadScope, SampledSeries, SamplesRequest};

use super::*;
use crate::flush::FlushTrigger;

const TENANTS: [&str; 2] = ["one", "two"];

const STREAMS: [&[(&str, &str)]; 3] = [&[("app", "a")], &[("app", "b")], &[("app", "a"), ("n", "1")]];

const LINES: [&str; 6] = ["v=1", "v=2 x=y", "v=4 level=error", "v=NaN", "", "v=8 x=z"];

const METADATA: [&[(&str, &str)]; 3] = [&[], &[("k", "1")], &[("k", "2"), ("x", "m")]];

/// Queries that count runs without evaluating lines, group by metadata or level, or need all
/// samples in order.
const QUERIES: [&str; 12] = [
    r#"sum by (app) (count_over_time({app=~".+"}[R]))"#,
    r#"sum by (app, k) (bytes_over_time({app=~".+"}[R]))"#,
    r#"sum by (detected_level) (count_over_time({app="a"}[R]))"#,
    r#"sum(count_over_time({app=~".+"} |= "x" [R]))"#,
    r#"count_over_time({app="a", n=""} | logfmt [R])"#,
    r#"absent_over_time({app="b"}[R])"#,
    r#"sum_over_time({app=~".+"} | logfmt | unwrap v | __error__="" [R])"#,
    r#"first_over_time({app=~".+"} | logfmt | unwrap v [R]) by (x)"#,
    r#"last_over_time({app=~".+"} | logfmt | unwrap v [R]) by ()"#,
    r#"quantile_over_time(0.5, {app=~".+"} | logfmt | unwrap v [R]) by (app)"#,
    r#"rate_counter({app="a"} | logfmt | unwrap v [R])"#,
    r#"max_over_time({app=~".+"} | logfmt | unwrap v [R]) without (x)"#,
];

/// Stream, timestamp, line, metadata.
type Entry = (usize, i64, usize, usize);

/// Tenant and entries of a push.
type TenantPush = (usize, Vec<Entry>);

fn pushes() -> impl Strategy<Value = Vec<TenantPush>> {
    // Most timestamps increase from push to push, some decrease. Some pushes repeat a recent one.
    let entry = (0..STREAMS.len(), prop_oneof![3 => 0..4_i64, 1 => -12..4_i64], 0..LINES.len(), 0..METADATA.len());
    let push = (0..TENANTS.len(), proptest::collection::vec(entry, 1..14));
    let again = (0..4_u8, 0..3_u8);
    proptest::collection::vec((push, again), 1..14).prop_map(|pushes| {
        let mut all: Vec<TenantPush> = Vec::new();
        for (((tenant, entries), (again, earlier)), time) in pushes.into_iter().zip((10..).step_by(3)) {
            let entries = entries.into_iter().map(|(stream, at, line, m)| (stream, time + at, line, m)).collect();
            all.push((tenant, entries));
            if again == 0 {
                let repeated = all[all.len().saturating_sub(1 + usize::from(earlier))].clone();
                all.push(repeated);
            }
        }
        all
    })
}

fn sample_query(text: &str, range: i64) -> Arc<SampleQuery> {
    let text = text.replace('R', &format!("{range}ms"));
    let Ok(Expr::Metric(expr)) = tailwater_logql::parse(&text) else { panic!("{text}") };
    let leaf = &leaves(&expr)[0];
    Arc::new(SampleQuery::compile(leaf.aggregation, leaf.pushed.as_ref()).unwrap())
}

/// Converts milliseconds, the unit of the entries' timestamps, to nanoseconds.
fn at(millis: i64) -> i64 {
    millis * 1_000_000
}

fn steps(start: i64, step: i64, count: u32) -> Steps {
    Steps { start: Timestamp(at(start)), step: at(step), count }
}

fn request(tenant_name: &str, query: &Arc<SampleQuery>, steps: Steps) -> SamplesRequest {
    SamplesRequest {
        view: View::unrestricted(tenant(tenant_name)),
        scope: ReadScope::All,
        query: Arc::clone(query),
        detect_level: true,
        range: SeqRange::new(Seq::BEGINNING, Seq::MAX),
        grid: query.grid(steps),
        from: Timestamp::MIN,
        settled: None,
        max_bytes: 1 << 20,
    }
}

impl Bench {
    /// Pushes entries and returns their sequence number, unless all were duplicates.
    fn push_entries(&self, (tenant_of, entries): &TenantPush) -> Option<u64> {
        let labels = |stream: usize| {
            let pairs: Vec<_> = STREAMS[stream].iter().map(|(n, v)| format!("{n}={v:?}")).collect();
            format!("{{{}}}", pairs.join(","))
        };
        // Like clients, groups the entries by stream and keeps their order.
        let streams = (0..STREAMS.len()).map(|stream| {
            let matching = entries.iter().filter(|(of, ..)| *of == stream);
            let entries = matching.map(|(_, time, line, m)| (at(*time), LINES[*line], METADATA[*m]));
            (labels(stream), entries.collect::<Vec<_>>())
        });
        let streams: Vec<_> = streams.filter(|(_, entries)| !entries.is_empty()).collect();
        let parts: Vec<_> = streams.iter().map(|(labels, entries)| (labels.as_str(), entries.as_slice())).collect();
        self.push_to(&tenant(TENANTS[*tenant_of]), push_of(&parts)).unwrap().seq.map(Seq::get)
    }
}

/// Computes the expected columns from all pushes and their sequence numbers.
fn naive(pushes: &[(u64, TenantPush)], request: &SamplesRequest) -> BTreeMap<Labels, Column> {
    let (mut met, mut found) = (HashSet::new(), BTreeMap::new());
    for (seq, (tenant_of, entries)) in pushes {
        let seq = Seq::new(*seq);
        if TENANTS[*tenant_of] != request.view.tenant().as_str() || seq > request.range.through {
            continue;
        }
        for (entry, index) in entries.iter().zip(0..) {
            let (stream, time, line, metadata) = *entry;
            let timestamp = at(time);
            let occurrence = entries[..index as usize].iter().filter(|earlier| *earlier == entry).count();
            if !met.insert((*entry, occurrence)) || seq <= request.range.after {
                continue;
            }
            let app = STREAMS[stream][0].1;
            let pairs = STREAMS[stream].iter().copied().chain([("service_name", app)]);
            let labels = Labels::from_pairs(pairs.map(|(n, v)| (n.into(), v.into())).collect());
            let Some(pane) = request.grid.pane(timestamp).filter(|_| request.query.matchers().matches(&labels)) else {
                continue;
            };
            let mut runner = request.query.runner(request.detect_level);
            runner.set_stream(&labels);
            let sample = runner.run(Timestamp(timestamp), LINES[line].as_bytes(), METADATA[metadata]);
            let Some((number, value)) = sample else { continue };
            let key = SampleKey { timestamp, stream_hash: labels.loki_hash(), seq: seq.get(), index };
            let column = found.entry(runner.labels(number).unwrap().clone()).or_insert_with(|| request.query.column());
            column.add(pane.number, value, key, &mut usize::MAX.clone()).unwrap();
        }
    }
    found
}

/// Formats the labels and values of the series in columns. As text, NaN equals NaN.
fn values(request: &SamplesRequest, columns: impl IntoIterator<Item = (Labels, Column)>) -> Vec<String> {
    let columns = columns.into_iter().filter(|(_, column)| !column.is_empty());
    let found = match series(&request.query, &request.grid, columns) {
        Ok(found) => found,
        // Which of several errors is returned is unspecified.
        Err(e) => return vec![format!("error {}", e.error)],
    };
    let text = |series: &Series| {
        let values: Vec<_> = (0..series.steps()).map(|step| series.get(step)).collect();
        format!("{} {values:?}", series.labels)
    };
    let mut all: Vec<_> = found.iter().map(text).collect();
    all.sort();
    all
}

async fn sampled(bench: &Bench, request: &SamplesRequest) -> SampledSeries {
    bench.ingester.samples(request.clone()).await.unwrap()
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(300))]

    #[test]
    fn samples_match_a_naive_scan(
        pushes in pushes(),
        (query, tenant_of) in (0..QUERIES.len(), 0..TENANTS.len()),
        (start, step, count, range) in (0..60_i64, 1..15_i64, 1..6_u32, 0..40_i64),
        (cut, as_of) in (0..20_u64, prop_oneof![Just(u64::MAX), 0..20_u64]),
        detect_level: bool,
    ) {
        let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
        runtime.block_on(async {
            let bench = Bench::new(no_limits());
            let pushes: Vec<_> = pushes.into_iter().filter_map(|push| Some((bench.push_entries(&push)?, push))).collect();
            let query = sample_query(QUERIES[query], range);
            let range = SeqRange::new(Seq::BEGINNING, Seq::new(as_of));
            let steps = steps(start, step, count);
            let of = SamplesRequest { detect_level, range, ..request(TENANTS[tenant_of], &query, steps) };
            let whole = sampled(&bench, &of).await;
            let head = bench.ingester.log.head();
            assert_eq!((whole.through, whole.gap), (head.min(Seq::new(as_of)), None));
            assert!(whole.scanned.matched <= whole.scanned.lines);
            let want = values(&of, naive(&pushes, &of));
            assert_eq!(values(&of, whole.series), want);

            // The samples of two adjacent ranges add up to those of the whole range.
            let cut = Seq::new(cut).min(whole.through);
            let first = sampled(&bench, &SamplesRequest { range: SeqRange { through: cut, ..range }, ..of.clone() }).await;
            let rest = SamplesRequest { range: SeqRange { after: cut, ..range }, ..of.clone() };
            let second = sampled(&bench, &rest).await;
            assert_eq!(values(&rest, second.series.clone()), values(&rest, naive(&pushes, &rest)));
            assert_eq!((first.through, second.through), (cut, whole.through));
            let mut together: BTreeMap<Labels, Column> = first.series.into_iter().collect();
            for (labels, column) in second.series {
                let into = together.entry(labels).or_insert_with(|| query.column());
                into.merge(column, &mut usize::MAX.clone()).unwrap();
            }
            assert_eq!(values(&of, together), want);
        });
    }
}

#[tokio::test]
async fn counted_lines_stay_in_window_beside_evaluated_ones() {
    let bench = Bench::new(no_limits());
    bench.push(&[(r#"{app="a"}"#, &[(at(15), "plain", &[]), (at(13), "other", &[("k", "1")])])]).unwrap();
    let query = sample_query(QUERIES[0], 1);
    let of = request("t", &query, steps(13, 1, 3));
    let got = values(&of, sampled(&bench, &of).await.series);
    assert_eq!(got, [r#"{app="a"} [Some(1.0), None, Some(1.0)]"#]);
}

/// Pushes `count` lines of 100 bytes, one millisecond apart, alternately for two tenants.
fn push_many(bench: &Bench, count: i64) {
    for i in 0..count {
        let line = format!("{i:0100}");
        let stream: &[TestEntry<'_>] = &[(at(i), &line, &[])];
        bench.push_to(&tenant(TENANTS[i as usize % 2]), push_of(&[(r#"{app="a"}"#, stream)])).unwrap();
    }
}

fn counted(sampled: &SampledSeries, request: &SamplesRequest) -> f64 {
    let found = series(&request.query, &request.grid, sampled.series.iter().cloned()).unwrap();
    found.iter().filter_map(|series| series.get(0)).sum()
}

#[tokio::test]
async fn trimmed_lines_are_a_gap_in_sampled_ranges() {
    let bench = Bench::with_memory(no_limits(), 8_000);
    push_many(&bench, 200);
    let kept = bench.ingester.log.size().batches;
    let (head, trimmed) = (200, 200 - kept);
    assert!(trimmed > 50 && kept > 4, "{kept}");
    let query = sample_query(QUERIES[0], 1000);
    let all = request("one", &query, steps(500, 0, 1));

    let whole = sampled(&bench, &all).await;
    assert_eq!(
        (whole.through, whole.gap),
        (Seq::new(head), None),
        "from the beginning there is no position that was lost"
    );
    // The tenant has every second batch, starting with the first.
    let lines_between = |after: u64, through: u64| through.div_ceil(2) - after.div_ceil(2);
    assert_eq!(counted(&whole, &all), lines_between(trimmed, head) as f64);

    let rest = SamplesRequest { range: SeqRange::new(Seq::new(trimmed - 9), Seq::MAX), ..all.clone() };
    let part = sampled(&bench, &rest).await;
    let lines = lines_between(trimmed - 9, trimmed);
    let range = SeqRange::new(Seq::new(trimmed - 9), Seq::new(trimmed));
    assert_eq!(part.gap, Some(Gap { range, lines }));
    assert_eq!(counted(&part, &rest), counted(&whole, &all));

    let recent = SamplesRequest { range: SeqRange::new(Seq::new(head - 4), Seq::new(head - 1)), ..all.clone() };
    let part = sampled(&bench, &recent).await;
    assert_eq!(
        (part.gap, part.through, counted(&part, &recent)),
        (None, Seq::new(head - 1), lines_between(head - 4, head - 1) as f64)
    );
}

#[tokio::test]
async fn samples_above_the_size_limit_are_refused() {
    let bench = Bench::new(no_limits());
    for i in 0..400 {
        let stream: &[TestEntry<'_>] = &[(at(i), &format!("v={i}"), &[])];
        bench.push(&[(r#"{app="a"}"#, stream)]).unwrap();
    }
    for (query, range) in [
        // Many series; one series with many panes; one series with many stored samples.
        (r#"count_over_time({app="a"} | logfmt [R])"#, 1000),
        (r#"sum(count_over_time({app="a"}[R]))"#, 1),
        (r#"quantile_over_time(0.5, {app="a"} | logfmt | unwrap v [R]) by ()"#, 1000),
    ] {
        let query = sample_query(query, range);
        let large = request("t", &query, steps(0, 1, 400));
        assert!(!sampled(&bench, &large).await.series.is_empty());
        for max_bytes in [0, 1, 100, 1000] {
            let answer = bench.ingester.samples(SamplesRequest { max_bytes, ..large.clone() }).await;
            assert!(
                matches!(answer, Err(LogError::TooLarge { limit }) if limit == max_bytes),
                "{max_bytes} {answer:?}"
            );
        }
    }
    // Empty results fit any limit.
    let query = sample_query(r#"count_over_time({app="b"}[R])"#, 1000);
    let none = SamplesRequest { max_bytes: 0, ..request("t", &query, steps(0, 1, 10)) };
    assert_eq!(sampled(&bench, &none).await.series, []);
}

#[tokio::test]
async fn cancelled_read_stops_early() {
    let bench = Bench::new(no_limits());
    push_many(&bench, 100);
    let query = sample_query(QUERIES[0], 1000);
    let all = request("one", &query, steps(500, 0, 1));
    let cancel = tailwater_store::scan::Cancel::default();
    let source = bench.ingester.sources().open(all.view.tenant(), ReadScope::All);
    let read = || crate::read::samples(&source, &all, 0, &cancel).unwrap();
    assert_eq!((read().scanned.batches, counted(&read(), &all)), (50, 50.0));
    cancel.set();
    assert_eq!(read().scanned.batches, 0);
}

/// Requests the lines of the same tenant and range.
fn read_request(samples: &SamplesRequest) -> ReadRequest {
    let view = samples.view.clone();
    ReadRequest { view, query: match_all(), detect_level: false, range: samples.range, max_bytes: usize::MAX }
}

/// A metric tail continues after `through`, and completes a step only with a recent watermark.
#[tokio::test]
async fn queued_reads_include_the_first_push_of_a_tenant() {
    let bench = Bench::new(no_limits());
    let all = request("one", &sample_query(QUERIES[0], 1000), steps(500, 0, 1));
    let queued_samples = bench.ingester.samples(all.clone());
    let queued_chunk = bench.ingester.read(read_request(&all));

    push_many(&bench, 1);
    bench.advance(SECOND);

    let samples = queued_samples.await.unwrap();
    assert_eq!((samples.through, counted(&samples, &all)), (Seq::new(1), 1.0));
    assert_eq!(samples.watermark, Timestamp(NOW + SECOND));
    let chunk = queued_chunk.await.unwrap();
    assert_eq!((chunk.through, chunk.batch.lines.len()), (Seq::new(1), 1));
}

#[tokio::test]
async fn running_read_ends_before_the_first_push_of_a_tenant() {
    let bench = Bench::new(no_limits());
    let all = request("one", &sample_query(QUERIES[0], 1000), steps(500, 0, 1));
    let source = bench.ingester.sources().open(all.view.tenant(), ReadScope::All);

    push_many(&bench, 1);
    bench.advance(SECOND);

    let cancel = tailwater_store::scan::Cancel::default();
    let samples = crate::read::samples(&source, &all, 0, &cancel).unwrap();
    assert_eq!((samples.through, samples.watermark), (Seq::BEGINNING, Timestamp(NOW)));
    let chunk = crate::read::chunk(&source, &read_request(&all), &FlushTrigger::default(), &cancel).unwrap();
    assert_eq!(chunk.through, Seq::BEGINNING);
}

#[tokio::test]
async fn unknown_tenants_have_no_samples() {
    let bench = Bench::new(no_limits());
    push_many(&bench, 4);
    let query = sample_query(QUERIES[0], 1000);
    for (as_of, through) in [(Seq::MAX, 4), (Seq::new(3), 3)] {
        let SampledSeries { series, through: seen, gap, scanned, watermark, .. } = sampled(
            &bench,
            &SamplesRequest {
                range: SeqRange::new(Seq::BEGINNING, as_of),
                ..request("unknown", &query, steps(500, 0, 1))
            },
        )
        .await;
        assert_eq!((series, seen, gap, scanned), (vec![], Seq::new(through), None, Default::default()));
        assert_eq!(watermark, Timestamp(NOW));
    }
    assert!(bench.ingester.tenants.get(&tenant("unknown")).is_none(), "asking makes no tenant");
}
