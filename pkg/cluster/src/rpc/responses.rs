//! Encoding of responses as records, and of follow events as messages.
//!
//! Invariant: a response ends with [`proto::End`]. Without it, the response is incomplete and
//! becomes an error.

use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use tailwater_logql::metric::Column;
use tailwater_logql::patterns::Pattern;
use tailwater_logql::tally::Tally;
use tailwater_model::{Labels, Seq, SeqRange, Timestamp};
use tailwater_wire::log::{
    BackfillSpan, BlockScanStats, FollowEvent, Gap, LateLines, MatchedBatch, MatchedLine, Partial, ReadChunk,
    SampledSeries, ScanStats, SelectedLines, Stats, StreamVolume, memory_of_lines,
};

use super::chunks::ResponseRecords;
use super::lines::{LineReader, LineWriter, lengths, texts};
use super::proto::record::What;
use super::{DecodeError, proto};

/// Maximum number of lines per record.
const MAX_RECORD_LINES: usize = 1024;

/// Text size after which a record gets no more lines, in bytes.
const MAX_RECORD_TEXT_BYTES: usize = 1 << 20;

/// Maximum number of names per record.
const MAX_RECORD_NAMES: usize = 1024;

fn encode_gap(gap: Gap) -> proto::Gap {
    let Gap { range, lines } = gap;
    proto::Gap { after: range.after.get(), through: range.through.get(), lines }
}

fn decode_gap(gap: proto::Gap) -> Gap {
    let proto::Gap { after, through, lines } = gap;
    Gap { range: SeqRange::new(Seq::new(after), Seq::new(through)), lines }
}

fn encode_pairs(labels: &Labels) -> Vec<proto::LabelPair> {
    labels.iter().map(|(name, value)| proto::LabelPair { name: name.into(), value: value.into() }).collect()
}

fn decode_labels(pairs: Vec<proto::LabelPair>) -> Labels {
    Labels::from_pairs_keeping_empty(pairs.into_iter().map(|pair| (pair.name.into(), pair.value.into())).collect())
}

fn encode_backfill(span: &BackfillSpan) -> proto::BackfillSpan {
    let stream = span.stream.as_ref().map(encode_pairs).unwrap_or_default();
    proto::BackfillSpan { stream, first: span.first.0, last: span.last.0 }
}

fn decode_backfill(span: proto::BackfillSpan) -> BackfillSpan {
    let stream = (!span.stream.is_empty()).then(|| decode_labels(span.stream));
    BackfillSpan { stream, first: Timestamp(span.first), last: Timestamp(span.last) }
}

fn encode_lines(batch: &MatchedBatch, writer: &mut LineWriter) -> proto::MatchedLines {
    proto::MatchedLines {
        through: batch.through.get(),
        watermark: batch.watermark.0,
        text: batch.text.clone(),
        lines: writer.write(batch.lines.iter()).into(),
    }
}

fn decode_lines(batch: proto::MatchedLines, reader: &mut LineReader) -> Result<MatchedBatch, DecodeError> {
    Ok(MatchedBatch {
        through: Seq::new(batch.through),
        watermark: Timestamp(batch.watermark),
        lines: reader.read(&batch.lines, Some(batch.text.len()))?,
        text: batch.text,
    })
}

/// Encodes an event of a follow.
pub(super) fn encode_event(event: &FollowEvent, writer: &mut LineWriter) -> proto::FollowEvent {
    use proto::follow_event::What;
    let what = match event {
        FollowEvent::Lines(batch) => What::Lines(encode_lines(batch, writer)),
        FollowEvent::Idle { through, watermark, lag } => {
            let lag_millis = u64::try_from(lag.as_millis()).unwrap_or(u64::MAX);
            What::Idle(proto::Idle { through: through.get(), watermark: watermark.0, lag_millis })
        }
        FollowEvent::Gap(gap) => What::Gap(encode_gap(*gap)),
        FollowEvent::Unavailable { reason } => What::Away(reason.as_ref().to_owned()),
    };
    proto::FollowEvent { what: Some(what) }
}

/// Decodes an event of a follow. Parts of events must be assembled before.
pub(super) fn decode_event(event: proto::FollowEvent, reader: &mut LineReader) -> Result<FollowEvent, DecodeError> {
    use proto::follow_event::What;
    Ok(match event.what {
        Some(What::Lines(batch)) => {
            let batch = decode_lines(batch, reader)?;
            if batch.lines.is_empty() {
                return Err(DecodeError("lines without lines"));
            }
            FollowEvent::Lines(Arc::new(batch))
        }
        Some(What::Idle(idle)) => FollowEvent::Idle {
            through: Seq::new(idle.through),
            watermark: Timestamp(idle.watermark),
            lag: Duration::from_millis(idle.lag_millis),
        },
        Some(What::Gap(gap)) => FollowEvent::Gap(decode_gap(gap)),
        Some(What::Away(reason)) => FollowEvent::Unavailable { reason: reason.into() },
        Some(What::Part(_)) | None => return Err(DecodeError("an unknown event")),
    })
}

fn encode_scanned(scanned: ScanStats) -> proto::Scanned {
    let ScanStats { lines, bytes, column_lines, matched, batches, blocks, .. } = scanned;
    proto::Scanned {
        lines,
        bytes,
        matched,
        batches,
        blocks: blocks.blocks,
        pages: blocks.pages,
        pruned_by_streams: blocks.pruned_by_streams,
        pruned_by_fields: blocks.pruned_by_fields,
        pruned_by_grams: blocks.pruned_by_grams,
        fetched_bytes: blocks.fetched_bytes,
        fetch_nanos: blocks.fetch_nanos,
        cache_hits: blocks.cache_hits,
        compressed_bytes: blocks.compressed_bytes,
        decompressed_bytes: blocks.decompressed_bytes,
        block_lines: blocks.lines,
        column_lines,
    }
}

fn decode_scanned(scanned: Option<proto::Scanned>) -> ScanStats {
    // Bounded values do not overflow when many of them are added.
    let bounded = |number: u64| number.min(1 << 56);
    let scanned = scanned.unwrap_or_default();
    ScanStats {
        lines: bounded(scanned.lines),
        bytes: bounded(scanned.bytes),
        column_lines: bounded(scanned.column_lines),
        matched: bounded(scanned.matched),
        batches: bounded(scanned.batches),
        blocks: BlockScanStats {
            blocks: bounded(scanned.blocks),
            pages: bounded(scanned.pages),
            pruned_by_streams: bounded(scanned.pruned_by_streams),
            pruned_by_fields: bounded(scanned.pruned_by_fields),
            pruned_by_grams: bounded(scanned.pruned_by_grams),
            fetched_bytes: bounded(scanned.fetched_bytes),
            fetch_nanos: bounded(scanned.fetch_nanos),
            cache_hits: bounded(scanned.cache_hits),
            compressed_bytes: bounded(scanned.compressed_bytes),
            decompressed_bytes: bounded(scanned.decompressed_bytes),
            lines: bounded(scanned.block_lines),
            ..BlockScanStats::default()
        },
    }
}

fn end(warnings: Vec<String>) -> What {
    What::End(proto::End { warnings, ..Default::default() })
}

fn with_end(records: impl Iterator<Item = What> + Send + 'static, end: What) -> ResponseRecords {
    Box::new(records.chain(std::iter::once(end)))
}

pub(super) fn encode_chunk(chunk: &ReadChunk) -> ResponseRecords {
    let record = proto::ChunkRecord {
        through: chunk.through.get(),
        gap: chunk.gap.map(encode_gap),
        batch: Some(encode_lines(&chunk.batch, &mut LineWriter::default())),
        backfill: chunk.backfill.spans().iter().map(encode_backfill).collect(),
    };
    with_end(std::iter::once(What::Chunk(record)), end(Vec::new()))
}

pub(super) fn encode_selected(selected: SelectedLines) -> ResponseRecords {
    let SelectedLines { lines, warnings, has_outage: _, scanned } = selected;
    let end = What::End(proto::End { warnings, scanned: Some(encode_scanned(scanned)), ..Default::default() });
    let (mut rest, mut writer) = (lines.into_iter(), LineWriter::default());
    let records = std::iter::from_fn(move || {
        let (mut group, mut bytes) = (Vec::new(), 0);
        while group.len() < MAX_RECORD_LINES
            && bytes < MAX_RECORD_TEXT_BYTES
            && let Some(line) = rest.next()
        {
            bytes += line.1.len();
            group.push(line);
        }
        if group.is_empty() {
            return None;
        }
        let mut text = BytesMut::with_capacity(bytes);
        group.iter().for_each(|(_, line)| text.extend_from_slice(line));
        Some(What::Lines(proto::LinesRecord {
            lines: writer.write(group.iter().map(|(line, _)| line)).into(),
            lengths: lengths(group.iter().map(|(_, text)| text.len())).into(),
            text: text.freeze(),
        }))
    });
    with_end(records, end)
}

pub(super) fn encode_sampled(sampled: SampledSeries) -> ResponseRecords {
    let SampledSeries { series, tally, through, watermark, gap, late, warnings, has_outage: _, scanned } = sampled;
    let end = What::End(proto::End {
        warnings,
        scanned: Some(encode_scanned(scanned)),
        through: through.get(),
        watermark: watermark.0,
        gap: gap.map(encode_gap),
        late_lines: late.lines,
        late_oldest: late.oldest.0,
    });
    let records = series.into_iter().map(|(labels, column)| {
        let mut bytes = Vec::new();
        column.encode(&mut bytes);
        What::Column(proto::ColumnRecord { labels: encode_pairs(&labels), column: bytes.into() })
    });
    // Only a member that has asked for a tally knows this record.
    let tally = (tally.lines > 0).then(|| What::Tally(tally.encode().into()));
    with_end(records.chain(tally), end)
}

pub(super) fn encode_names(names: Partial<Vec<String>>) -> ResponseRecords {
    let mut rest = names.value.into_iter();
    let records = std::iter::from_fn(move || {
        let names: Vec<_> = rest.by_ref().take(MAX_RECORD_NAMES).collect();
        (!names.is_empty()).then_some(What::Names(proto::NamesRecord { names }))
    });
    with_end(records, end(names.warnings))
}

pub(super) fn encode_streams(streams: Partial<Vec<Labels>>) -> ResponseRecords {
    let records = streams
        .value
        .into_iter()
        .map(|labels| What::Stream(proto::StreamRecord { labels: encode_pairs(&labels), amounts: Vec::new() }));
    with_end(records, end(streams.warnings))
}

pub(super) fn encode_stats(stats: Partial<Stats>) -> ResponseRecords {
    let Stats { streams, chunks, bytes, entries } = stats.value;
    let record = What::Stats(proto::StatsRecord { streams, chunks, bytes, entries });
    with_end(std::iter::once(record), end(stats.warnings))
}

pub(super) fn encode_volumes(volumes: Partial<Vec<StreamVolume>>) -> ResponseRecords {
    let amount = |(time, amount): (Timestamp, u64)| proto::Amount { time: time.0, amount };
    let records = volumes.value.into_iter().map(move |volume| {
        let amounts = volume.bytes.into_iter().map(amount).collect();
        What::Stream(proto::StreamRecord { labels: encode_pairs(&volume.labels), amounts })
    });
    with_end(records, end(volumes.warnings))
}

pub(super) fn encode_patterns(patterns: Partial<Vec<Pattern>>) -> ResponseRecords {
    let records = patterns.value.into_iter().map(|pattern| {
        let samples = pattern.samples.into_iter().map(|(time, amount)| proto::Amount { time, amount }).collect();
        What::Pattern(proto::PatternRecord { text: pattern.text, level: pattern.level, samples })
    });
    with_end(records, end(patterns.warnings))
}

/// Builds a response from its records.
pub(super) trait ResponseBuilder: Default + Send {
    type Response;

    /// Adds a record.
    fn add(&mut self, record: What) -> Result<(), DecodeError>;

    /// Returns the response after its last record.
    fn finish(self, end: proto::End) -> Result<Self::Response, DecodeError>;

    /// Returns the size of the decoded response in bytes, where it may be much larger than the
    /// records.
    fn memory(&self) -> usize {
        0
    }
}

/// The record belongs to another type of response.
const UNEXPECTED_RECORD: DecodeError = DecodeError("a record of another answer");

#[derive(Default)]
pub(super) struct ReadBuilder(Option<ReadChunk>);

impl ResponseBuilder for ReadBuilder {
    type Response = ReadChunk;

    fn add(&mut self, record: What) -> Result<(), DecodeError> {
        let (What::Chunk(chunk), None) = (record, &self.0) else { return Err(UNEXPECTED_RECORD) };
        let batch = decode_lines(chunk.batch.unwrap_or_default(), &mut LineReader::default())?;
        let backfill = chunk.backfill.into_iter().map(decode_backfill).collect();
        self.0 = Some(ReadChunk { through: Seq::new(chunk.through), gap: chunk.gap.map(decode_gap), batch, backfill });
        Ok(())
    }

    fn finish(self, _: proto::End) -> Result<ReadChunk, DecodeError> {
        self.0.ok_or(DecodeError("nothing"))
    }
}

#[derive(Default)]
pub(super) struct SelectBuilder {
    lines: Vec<(MatchedLine, Bytes)>,
    reader: LineReader,
    memory: usize,
}

impl ResponseBuilder for SelectBuilder {
    type Response = SelectedLines;

    fn add(&mut self, record: What) -> Result<(), DecodeError> {
        let What::Lines(record) = record else { return Err(UNEXPECTED_RECORD) };
        let lines = self.reader.read(&record.lines, None)?;
        let texts = texts(&record.lengths, &record.text, lines.len())?;
        let first = self.lines.len();
        self.lines.extend(lines.into_iter().zip(texts));
        self.memory += memory_of_lines(&self.lines[first..]);
        Ok(())
    }

    fn memory(&self) -> usize {
        self.memory
    }

    fn finish(self, end: proto::End) -> Result<SelectedLines, DecodeError> {
        let scanned = decode_scanned(end.scanned);
        Ok(SelectedLines { lines: self.lines, warnings: end.warnings, has_outage: false, scanned })
    }
}

#[derive(Default)]
pub(super) struct SamplesBuilder {
    series: Vec<(Labels, Column)>,
    tally: Tally,
    memory: usize,
}

impl ResponseBuilder for SamplesBuilder {
    type Response = SampledSeries;

    fn add(&mut self, record: What) -> Result<(), DecodeError> {
        if let What::Tally(bytes) = &record {
            self.tally = Tally::decode(bytes).map_err(|_| DecodeError("a bad tally"))?;
            self.memory = self.memory.saturating_add(bytes.len());
            return Ok(());
        }

        let What::Column(record) = record else { return Err(UNEXPECTED_RECORD) };
        let column = Column::decode(&record.column).map_err(|_| DecodeError("a bad column"))?;
        self.memory = self.memory.saturating_add(column.memory());
        self.series.push((decode_labels(record.labels), column));
        Ok(())
    }

    fn finish(self, end: proto::End) -> Result<SampledSeries, DecodeError> {
        Ok(SampledSeries {
            series: self.series,
            tally: self.tally,
            through: Seq::new(end.through),
            watermark: Timestamp(end.watermark),
            gap: end.gap.map(decode_gap),
            late: LateLines { lines: end.late_lines, oldest: Timestamp(end.late_oldest) },
            warnings: end.warnings,
            has_outage: false,
            scanned: decode_scanned(end.scanned),
        })
    }

    fn memory(&self) -> usize {
        self.memory
    }
}

#[derive(Default)]
pub(super) struct LabelsBuilder(Vec<String>);

impl ResponseBuilder for LabelsBuilder {
    type Response = Partial<Vec<String>>;

    fn add(&mut self, record: What) -> Result<(), DecodeError> {
        let What::Names(record) = record else { return Err(UNEXPECTED_RECORD) };
        self.0.extend(record.names);
        Ok(())
    }

    fn finish(self, end: proto::End) -> Result<Self::Response, DecodeError> {
        Ok(Partial { value: self.0, warnings: end.warnings })
    }
}

#[derive(Default)]
pub(super) struct SeriesBuilder(Vec<Labels>);

impl ResponseBuilder for SeriesBuilder {
    type Response = Partial<Vec<Labels>>;

    fn add(&mut self, record: What) -> Result<(), DecodeError> {
        let What::Stream(record) = record else { return Err(UNEXPECTED_RECORD) };
        self.0.push(decode_labels(record.labels));
        Ok(())
    }

    fn finish(self, end: proto::End) -> Result<Self::Response, DecodeError> {
        Ok(Partial { value: self.0, warnings: end.warnings })
    }
}

#[derive(Default)]
pub(super) struct StatsBuilder(Option<Stats>);

impl ResponseBuilder for StatsBuilder {
    type Response = Partial<Stats>;

    fn add(&mut self, record: What) -> Result<(), DecodeError> {
        let (What::Stats(stats), None) = (record, &self.0) else { return Err(UNEXPECTED_RECORD) };
        let proto::StatsRecord { streams, chunks, bytes, entries } = stats;
        self.0 = Some(Stats { streams, chunks, bytes, entries });
        Ok(())
    }

    fn finish(self, end: proto::End) -> Result<Self::Response, DecodeError> {
        Ok(Partial { value: self.0.ok_or(DecodeError("nothing"))?, warnings: end.warnings })
    }
}

#[derive(Default)]
pub(super) struct VolumeBuilder(Vec<StreamVolume>);

impl ResponseBuilder for VolumeBuilder {
    type Response = Partial<Vec<StreamVolume>>;

    fn add(&mut self, record: What) -> Result<(), DecodeError> {
        let What::Stream(record) = record else { return Err(UNEXPECTED_RECORD) };
        let bytes = record.amounts.into_iter().map(|amount| (Timestamp(amount.time), amount.amount)).collect();
        self.0.push(StreamVolume { labels: decode_labels(record.labels), bytes });
        Ok(())
    }

    fn finish(self, end: proto::End) -> Result<Self::Response, DecodeError> {
        Ok(Partial { value: self.0, warnings: end.warnings })
    }
}

#[derive(Default)]
pub(super) struct PatternsBuilder(Vec<Pattern>);

impl ResponseBuilder for PatternsBuilder {
    type Response = Partial<Vec<Pattern>>;

    fn add(&mut self, record: What) -> Result<(), DecodeError> {
        let What::Pattern(record) = record else { return Err(UNEXPECTED_RECORD) };
        let samples = record.samples.into_iter().map(|sample| (sample.time, sample.amount)).collect();
        self.0.push(Pattern { text: record.text, level: record.level, samples });
        Ok(())
    }

    fn finish(self, end: proto::End) -> Result<Self::Response, DecodeError> {
        Ok(Partial { value: self.0, warnings: end.warnings })
    }
}
