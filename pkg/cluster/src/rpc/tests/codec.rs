use proptest::prelude::*;
use tailwater_logql::metric::Grid;
use tailwater_logql::tally::Tally;
use tailwater_visibility::View;

use super::lines::{LineReader, LineWriter, MAX_DICTIONARY_BYTES, MAX_ENTRIES, entry_size};
use super::proto::record::What;
use super::*;

/// Compiles the pattern once. A string literal as strategy is compiled for each value.
fn pattern(pattern: &str) -> impl Strategy<Value = String> + use<> {
    prop::string::string_regex(pattern).unwrap()
}

fn text() -> impl Strategy<Value = String> {
    prop_oneof![pattern("[a-c]{0,3}"), pattern("\\PC{0,12}")]
}

fn any_labels() -> impl Strategy<Value = Labels> {
    let pairs = prop::collection::vec((text(), text()), 0..4);
    pairs.prop_map(|pairs| {
        Labels::from_pairs_keeping_empty(pairs.into_iter().map(|(n, v)| (n.into(), v.into())).collect())
    })
}

fn any_set() -> impl Strategy<Value = LabelSet> {
    let category = prop::sample::select(vec![Category::Stream, Category::Metadata, Category::Parsed]);
    prop::collection::btree_map(pattern("[a-d]{1,2}"), (text(), category), 0..4).prop_map(|pairs| {
        let pair = |(name, (value, category)): (String, (String, Category))| LabelPair {
            name: name.into(),
            value: value.into(),
            category,
        };
        LabelSet::from_pairs(pairs.into_iter().map(pair).collect())
    })
}

prop_compose! {
    fn any_line()(
        timestamp in any::<i64>(), accepted_at in any::<i64>(), seq in any::<u64>(), index in any::<u32>(),
        offset in prop_oneof![0..50_u32, any::<u32>()], len in prop_oneof![0..50_u32, any::<u32>()],
        labels in any_set(), stream_hash in prop_oneof![0..3_u64, any::<u64>()],
    ) -> MatchedLine {
        let (timestamp, accepted_at) = (Timestamp(timestamp), Timestamp(accepted_at));
        MatchedLine { timestamp, accepted_at, seq: Seq::new(seq), index, offset, len, labels, stream_hash }
    }
}

fn any_lines() -> impl Strategy<Value = Vec<MatchedLine>> {
    prop::collection::vec(any_line(), 0..40)
}

fn any_batch() -> impl Strategy<Value = MatchedBatch> {
    (any_lines(), any::<u64>(), any::<i64>()).prop_map(|(mut lines, through, watermark)| {
        lines.iter_mut().for_each(|line| (line.offset, line.len) = (line.offset % 40, line.len % 40));
        MatchedBatch { through: Seq::new(through), watermark: Timestamp(watermark), text: vec![7; 80].into(), lines }
    })
}

fn any_gap() -> impl Strategy<Value = Gap> {
    any::<(u64, u64, u64)>()
        .prop_map(|(after, through, lines)| Gap { range: SeqRange::new(Seq::new(after), Seq::new(through)), lines })
}

fn any_event() -> impl Strategy<Value = FollowEvent> {
    let lines = any_batch().prop_filter("lines", |batch| !batch.lines.is_empty());
    prop_oneof![
        lines.prop_map(|batch| FollowEvent::Lines(Arc::new(batch))),
        any::<(u64, i64)>().prop_map(|(through, watermark)| FollowEvent::Idle {
            through: Seq::new(through),
            watermark: Timestamp(watermark),
            lag: Duration::ZERO
        }),
        any_gap().prop_map(FollowEvent::Gap),
        text().prop_map(|reason| FollowEvent::Unavailable { reason: reason.into() }),
    ]
}

/// Encodes records, splits them into pieces and decodes the response.
fn round_trip<C: responses::ResponseBuilder>(records: chunks::ResponseRecords) -> C::Response {
    let mut assembler = chunks::ChunkAssembler::new(usize::MAX);
    let mut builder = C::default();
    for piece in chunks::ChunkEncoder::new(records) {
        assert!(piece.data.len() <= MAX_PIECE_BYTES);
        assembler.push(&piece.data).unwrap();
        while let Some(record) = assembler.next().unwrap() {
            match record {
                What::End(end) => return builder.finish(end).unwrap(),
                other => builder.add(other).unwrap(),
            }
        }
    }
    panic!("no end")
}

fn debug_text(value: &impl std::fmt::Debug) -> String {
    format!("{value:?}")
}

proptest! {
    #[test]
    fn lines_round_trip_with_shared_label_sets(batches in prop::collection::vec(any_lines(), 0..6)) {
        let (mut writer, mut reader) = (LineWriter::default(), LineReader::default());
        let written = || batches.iter().flatten();
        let fits = written().count() <= MAX_ENTRIES
            && written().map(|line| entry_size(&line.labels)).sum::<usize>() <= MAX_DICTIONARY_BYTES;
        let mut seen: Vec<LabelSet> = Vec::new();
        for lines in &batches {
            let bytes = writer.write(lines.iter());
            let read = reader.read(&bytes, None).unwrap();
            prop_assert_eq!(debug_text(&read), debug_text(lines));
            // Label sets are shared until the dictionary is full and cleared.
            for line in read.iter().filter(|_| fits) {
                match seen.iter().find(|label_set| **label_set == line.labels) {
                    Some(label_set) => prop_assert!(label_set.ptr_eq(&line.labels)),
                    None => seen.push(line.labels.clone()),
                }
            }
        }
    }

    #[test]
    fn corrupt_lines_do_not_panic(
        lines in any_lines(), index in any::<prop::sample::Index>(), replacement in any::<u8>(), rest in prop::collection::vec(any::<u8>(), 0..60),
    ) {
        let mut bytes = LineWriter::default().write(lines.iter());
        let index = index.index(bytes.len());
        bytes[index] = replacement;
        for bytes in [&bytes[..], &bytes[..index], &rest] {
            if let Ok(lines) = LineReader::default().read(bytes, Some(30)) {
                let batch = MatchedBatch { through: Seq::BEGINNING, watermark: Timestamp(0), text: vec![0; 30].into(), lines };
                batch.lines.iter().for_each(|line| drop(batch.line(line)));
            }
        }
    }

    #[test]
    fn events_round_trip(events in prop::collection::vec(any_event(), 0..5)) {
        use prost::Message as _;
        let (mut writer, mut reader) = (LineWriter::default(), LineReader::default());
        for event in events {
            let bytes = responses::encode_event(&event, &mut writer).encode_to_vec();
            let message = proto::FollowEvent::decode(bytes::Bytes::from(bytes)).unwrap();
            prop_assert_eq!(debug_text(&responses::decode_event(message, &mut reader).unwrap()), debug_text(&event));
        }
    }

    #[test]
    fn responses_round_trip(
        batch in any_batch(), gap in prop::option::of(any_gap()), lines in prop::collection::vec((any_line(), any::<Vec<u8>>()), 0..20),
        warnings in prop::collection::vec(text(), 0..3), streams in prop::collection::vec(any_labels(), 0..5),
        numbers in any::<[u32; 5]>(), amounts in prop::collection::vec(any::<(i64, u64)>(), 0..5),
    ) {
        let named = streams.iter().filter(|labels| !labels.is_empty()).cloned().map(Some);
        let span = |stream| tailwater_wire::log::BackfillSpan { stream, first: Timestamp(-3), last: Timestamp(8) };
        let chunk = ReadChunk { through: batch.through, gap, batch, backfill: named.chain([None]).map(span).collect() };
        prop_assert_eq!(debug_text(&round_trip::<responses::ReadBuilder>(responses::encode_chunk(&chunk))), debug_text(&chunk));

        let [a, b, c, d, e] = numbers.map(u64::from);
        let blocks = BlockScanStats { blocks: a, pages: b, fetched_bytes: c, lines: d, cache_hits: e, ..Default::default() };
        let scanned = ScanStats { lines: e, bytes: d, column_lines: a, matched: c, batches: b, blocks };
        let lines = lines.into_iter().map(|(line, text)| (line, text.into())).collect();
        let selected = SelectedLines { lines, warnings: warnings.clone(), has_outage: false, scanned };
        prop_assert_eq!(debug_text(&round_trip::<responses::SelectBuilder>(responses::encode_selected(selected.clone()))), debug_text(&selected));

        let mut column = sample_query(r#"avg_over_time({a="1"} | unwrap v [1m])"#).column();
        column.add(a, f64::NAN, SampleKey::default(), &mut { usize::MAX }).unwrap();
        let late = LateLines { lines: a, oldest: Timestamp(-1) };
        let series = streams.iter().map(|labels| (labels.clone(), column.clone())).collect();
        let sampled =
            SampledSeries { series, tally: Tally { lines: b, ..Tally::default() }, through: Seq::new(b), watermark: Timestamp(-7), gap, late, warnings: warnings.clone(), has_outage: false, scanned };
        prop_assert_eq!(debug_text(&round_trip::<responses::SamplesBuilder>(responses::encode_sampled(sampled.clone()))), debug_text(&sampled));

        let names = Partial { value: warnings.clone(), warnings: warnings.clone() };
        prop_assert_eq!(round_trip::<responses::LabelsBuilder>(responses::encode_names(names.clone())), names);
        let all = Partial { value: streams.clone(), warnings: warnings.clone() };
        prop_assert_eq!(round_trip::<responses::SeriesBuilder>(responses::encode_streams(all.clone())), all);
        let stats = Partial { value: Stats { streams: a, chunks: b, bytes: c, entries: d }, warnings: warnings.clone() };
        prop_assert_eq!(round_trip::<responses::StatsBuilder>(responses::encode_stats(stats.clone())), stats);
        let bytes: Vec<_> = amounts.iter().map(|(time, bytes)| (Timestamp(*time), *bytes)).collect();
        let volumes = streams.iter().map(|labels| StreamVolume { labels: labels.clone(), bytes: bytes.clone() }).collect();
        let volumes = Partial { value: volumes, warnings: warnings.clone() };
        prop_assert_eq!(round_trip::<responses::VolumeBuilder>(responses::encode_volumes(volumes.clone())), volumes);
        let pattern = |text: &String| Pattern { text: text.clone(), level: text.clone(), samples: amounts.clone() };
        let patterns = Partial { value: warnings.iter().map(pattern).collect(), warnings };
        prop_assert_eq!(round_trip::<responses::PatternsBuilder>(responses::encode_patterns(patterns.clone())), patterns);
    }

    #[test]
    fn corrupt_responses_do_not_panic(bytes in prop::collection::vec(any::<u8>(), 0..80), flip in any::<(prop::sample::Index, u8)>()) {
        fn all<C: responses::ResponseBuilder>(bytes: &[u8]) {
            let (mut assembler, mut builder) = (chunks::ChunkAssembler::new(1000), C::default());
            assembler.push(&bytes::Bytes::copy_from_slice(bytes)).unwrap();
            while let Ok(Some(record)) = assembler.next() {
                if builder.add(record).is_err() {
                    return;
                }
            }
        }
        let backfill = tailwater_wire::log::SkippedBackfill::default();
        let chunk = ReadChunk { through: Seq::new(1), gap: None, batch: batch(Seq::new(3), &["a", "b"]), backfill };
        let mut good = chunks::ChunkEncoder::new(responses::encode_chunk(&chunk)).next().unwrap().data.to_vec();
        let index = flip.0.index(good.len());
        good[index] = flip.1;
        for bytes in [&bytes, &good] {
            all::<responses::ReadBuilder>(bytes);
            all::<responses::SelectBuilder>(bytes);
            all::<responses::SamplesBuilder>(bytes);
            all::<responses::VolumeBuilder>(bytes);
            all::<responses::PatternsBuilder>(bytes);
        }
    }

    #[test]
    fn requests_round_trip(
        numbers in any::<[u64; 3]>(), times in any::<[i64; 3]>(), flag in any::<bool>(), after in prop::option::of(any::<u64>()),
        name in prop::option::of(text()), count in prop_oneof![1_u32..11_000, Just(u32::MAX)], settled in prop::option::of(any::<i64>()),
    ) {
        let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
        let queries = queries::CompiledQueries::default();
        let scope = after.map_or(ReadScope::All, |after| ReadScope::LogOnly { after: Seq::new(after) });
        let [start, end, other] = times.map(Timestamp);
        let (query, tenant, detect_level) = (query(r#"{a="1"} | size > 1234B"#), tenant(), flag);
        let sizes = numbers.map(|number| number as usize);

        let request = StateRequest { age: after.map(Duration::from_nanos) };
        prop_assert_eq!(requests::decode_state(&requests::encode_state(LOG, request)).age, request.age);
        let (head, whole) = (numbers[0], numbers[0] / 2);
        let state = LogState {
            head: Seq::new(head),
            complete_through: Seq::new(whole),
            aged_through: Seq::new(numbers[1]),
            flushed_through: Seq::new(numbers[2]),
            stored_through: Seq::new(numbers[2].min(numbers[1])),
            is_unconfirmed: flag,
            watermark: start,
        };
        prop_assert_eq!(requests::decode_log_state(requests::encode_log_state(state)), state);
        let mut of_earlier_release = requests::encode_log_state(state);
        of_earlier_release.unconfirmed = None;
        prop_assert_eq!(requests::decode_log_state(of_earlier_release).is_unconfirmed, numbers[1] < numbers[2]);

        /// Asserts that a decoded request has the same encoding as the original.
        macro_rules! survives {
            ($encode:ident, $decode:ident, $request:expr) => {
                let put = requests::$encode(LOG, &$request);
                let taken = runtime.block_on(requests::$decode(put.clone(), &queries)).unwrap();
                prop_assert_eq!(requests::$encode(LOG, &taken), put);
            };
        }
        let range = SeqRange::new(Seq::new(numbers[0]), Seq::new(numbers[1]));
        let follow = FollowRequest { view: View::unrestricted(tenant.clone()), query: Arc::clone(&query), detect_level, after: Seq::new(numbers[0]), purpose: FollowPurpose::Tail, pace: FollowPace::Steady };
        survives!(encode_follow, decode_follow, follow);
        survives!(encode_read, decode_read, ReadRequest {
            view: View::unrestricted(tenant.clone()), query: Arc::clone(&query), detect_level, range, max_bytes: sizes[2],
        });
        survives!(encode_select, decode_select, SelectRequest {
            view: View::unrestricted(tenant.clone()), scope, query, detect_level, as_of: Seq::new(numbers[0]), start, end,
            direction: if flag { Direction::Forward } else { Direction::Backward }, limit: sizes[1],
            max_bytes: sizes[2],
        });
        let grid = Grid::new(Steps { start, step: times[1], count }, times[2], times[0]);
        prop_assert_eq!(requests::decode_grid(Some(requests::encode_grid(&grid))).unwrap(), grid);
        survives!(encode_samples, decode_samples, SamplesRequest {
            view: View::unrestricted(tenant.clone()), scope, query: sample_query(r#"sum without (x) (rate({a="1"}[1m]))"#), detect_level,
            range, grid, from: other, settled: settled.map(Timestamp), max_bytes: sizes[2],
        });
        let matchers = Arc::new(tailwater_logql::matchers::Matchers::new(&tailwater_logql::parse_match("{}").unwrap()).unwrap());
        survives!(encode_labels, decode_labels, LabelsRequest {
            view: View::unrestricted(tenant.clone()), scope, matchers: flag.then(|| Arc::clone(&matchers)), start, end, name,
        });
        let series = SeriesRequest { view: View::unrestricted(tenant), scope, matchers: vec![matchers; count as usize % 3], start, end };
        survives!(encode_series, decode_series, series);
        let step = times[0].saturating_abs().max(1);
        survives!(encode_volume, decode_volume, VolumeRequest { series: series.clone(), step: flag.then_some(step) });
        survives!(encode_patterns, decode_patterns, PatternsRequest { series, step, detect_level, limit: sizes[0] });
    }

    #[test]
    fn errors_round_trip(which in 0..3, number in any::<u64>(), reason in text()) {
        let error = match which {
            0 => LogError::Trimmed { log: LOG, through: Seq::new(number) },
            1 => LogError::TooLarge { limit: number as usize },
            _ => LogError::Unavailable { log: LOG, reason },
        };
        let again = errors::from_status(&errors::to_status(&error), LogId::from_u128(1), "x");
        match (error, again) {
            (LogError::Unavailable { log, reason }, LogError::Unavailable { log: received_log, reason: received_reason }) => {
                prop_assert_eq!((log, format!("x: {reason}")), (received_log, received_reason));
            }
            (error, again) => prop_assert_eq!(debug_text(&error), debug_text(&again)),
        }
    }
}

#[test]
fn lines_with_known_labels_are_small() {
    let mut writer = LineWriter::default();
    let shared = label_set(&[("app", "x"), ("pod", "y")]);
    let lines: Vec<_> = batch(Seq::new(3), &["x"; 100])
        .lines
        .into_iter()
        .map(|l| MatchedLine { labels: shared.clone(), ..l })
        .collect();
    writer.write(lines.iter());
    let bytes = writer.write(lines.iter()).len();
    assert!(bytes < 100 * 8 + 40, "{bytes}");
}
