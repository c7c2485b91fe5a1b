//! Encoding of a row group.

mod column;
mod shapes;

use std::borrow::Cow;
use std::ops::Range;

use hashbrown::HashMap;
use tailwater_meaning::level;
use tailwater_model::{LogId, varint};

use self::column::{ColumnEncoder, Texts};
use self::shapes::Layout;
use super::header::{self, Part};
use super::planes::PlaneWriter;
use super::positions::Positions;
use super::{GroupInfo, packed, times};
use crate::Error;
use crate::block::frame::CRC_LEN;
use crate::block::grams::GramsBuilder;
use crate::catalog::BatchRange;
use crate::entries::EntryPosition;

/// Entry to encode.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Row<'a> {
    /// Number in the table of streams.
    pub(crate) stream: u32,
    pub(crate) timestamp: i64,
    pub(crate) log: LogId,
    pub(crate) position: EntryPosition,
    pub(crate) line: &'a [u8],
    /// Names and values of structured metadata.
    pub(crate) metadata: &'a [(&'a [u8], &'a [u8])],
}

impl Row<'_> {
    fn metadata_bytes(&self) -> usize {
        self.metadata.iter().map(|(name, value)| name.len() + value.len()).sum()
    }

    fn is_of_batch(&self, other: &Self) -> bool {
        self.log == other.log && self.position.seq == other.position.seq
    }
}

/// Group whose parts have no places yet.
#[derive(Debug)]
pub(crate) struct EncodedGroup {
    /// Its row in the footer, without the place of the header.
    pub(crate) info: GroupInfo,
    /// Parts by their number, without checksums.
    pub(crate) parts: Vec<EncodedPart>,
    header: Vec<u8>,
}

/// Bytes of a part.
#[derive(Debug)]
pub(crate) struct EncodedPart {
    /// Equal for the same field in all groups. Queries read such parts together.
    pub(crate) kind: u64,
    pub(crate) bytes: Vec<u8>,
}

impl EncodedGroup {
    /// Returns the header before compression, given the place of each part in its stripe.
    pub(crate) fn header(&self, places: &[Range<u64>]) -> Vec<u8> {
        let mut header = self.header.clone();
        header::write_places(places, &mut header);
        header
    }
}

/// Encodes groups, one at a time.
pub(crate) struct GroupEncoder {
    writer: PlaneWriter,
    grams: GramsBuilder,
}

impl GroupEncoder {
    /// `level` is the compression level of texts.
    pub(crate) fn new(level: i32) -> Result<Self, Error> {
        Ok(Self { writer: PlaneWriter::new(level)?, grams: GramsBuilder::default() })
    }

    /// Encodes 1 to [`super::MAX_ROWS`] rows in the order of a group, with less than 4 GiB.
    pub(crate) fn encode(&mut self, rows: &[Row<'_>]) -> Result<EncodedGroup, Error> {
        let info = describe(rows);
        let packed = packed::pack_rare(rows);
        let packed_pairs: Vec<_> = packed.iter().map(|(_, value)| [(packed::NAME, value.as_slice())]).collect();
        let mut stored_rows = Cow::Borrowed(rows);
        for ((number, _), pair) in packed.iter().zip(&packed_pairs) {
            stored_rows.to_mut()[*number].metadata = pair;
        }

        let layout = Layout::new(&stored_rows);
        let writer = &mut self.writer;

        let mut header = vec![level::RULE_VERSION];
        let mut column_parts = Vec::new();
        let mut texts = Texts::default();
        varint::write(&mut header, layout.columns.len() as u64);
        for column in &layout.columns {
            let encoded = ColumnEncoder { rows, column, writer, texts: &mut texts }.encode()?;
            header::write_column(column.role, column.values.len(), &encoded.forms, encoded.payload, &mut header);

            // Large bodies come last, because the fewest queries read them.
            let kind = u64::from(Part::FIXED) + (column.key >> 2);
            let is_read_with_head = encoded.payload.has_few_texts(column.values.len() as u32);
            let body_kind = if is_read_with_head { kind } else { kind | 1 << 63 };
            column_parts.push(EncodedPart { kind, bytes: encoded.head });
            column_parts.push(EncodedPart { kind: body_kind, bytes: encoded.body });
        }
        layout.write_shapes(&mut header);

        let mut shapes = Vec::new();
        writer.integers(&layout.shape_of_row, &mut shapes)?;
        let mut levels = Vec::new();
        writer.integers(&rows.iter().map(|row| level::of_line(row.line) as u8).collect::<Vec<_>>(), &mut levels)?;
        let mut lengths = Vec::new();
        writer.integers(&rows.iter().map(|row| row.line.len() as u32).collect::<Vec<_>>(), &mut lengths)?;
        writer.integers(&rows.iter().map(|row| row.metadata_bytes() as u32).collect::<Vec<_>>(), &mut lengths)?;

        let mut grams = Vec::new();
        if !texts.lengths.is_empty() {
            let stored = column_parts.iter().map(|part| part.bytes.len()).sum();
            self.grams.append(&texts.bytes, &texts.lengths, stored, &mut grams);
            grams.truncate(grams.len().saturating_sub(CRC_LEN));
        }

        let fixed: [Vec<u8>; Part::FIXED as usize] = [
            times::encode_runs(rows, &info, writer)?,
            shapes,
            times::encode_seconds(rows, &info, writer)?,
            levels,
            lengths,
            times::encode_fractions(rows, writer)?,
            Positions::encode(rows, &info, writer)?,
            grams,
        ];
        let fixed = (0..).zip(fixed).map(|(kind, bytes)| EncodedPart { kind, bytes });
        Ok(EncodedGroup { info, parts: fixed.chain(column_parts).collect(), header })
    }
}

fn describe(rows: &[Row<'_>]) -> GroupInfo {
    let mut logs: Vec<BatchRange> = Vec::new();
    for row in rows {
        let seq = row.position.seq;
        match logs.iter_mut().find(|range| range.log == row.log) {
            Some(range) => {
                range.first = range.first.min(seq);
                range.last = range.last.max(seq);
            }
            None => logs.push(BatchRange { log: row.log, first: seq, last: seq }),
        }
    }

    let times = rows.iter().map(|row| row.timestamp);
    GroupInfo {
        rows: rows.len() as u32,
        bytes: rows.iter().map(|row| row.line.len() as u64).sum(),
        min: times.clone().min().unwrap_or_default(),
        max: times.max().unwrap_or_default(),
        streams: rows.first().map_or(0, |row| row.stream)..rows.last().map_or(0, |row| row.stream + 1),
        logs,
        has_repeats: rows.chunk_by(|a, b| a.stream == b.stream && a.timestamp == b.timestamp).any(has_repeats),
        ..GroupInfo::default()
    }
}

/// Returns true if rows of one stream and time include equal entries of different batches.
fn has_repeats(ties: &[Row<'_>]) -> bool {
    let [first, .., last] = ties else { return false };
    if first.is_of_batch(last) {
        return false;
    }
    let mut seen = HashMap::with_capacity(ties.len());
    ties.iter().any(|row| !seen.entry((row.line, row.metadata)).or_insert(row).is_of_batch(row))
}
