//! Footer of a block of version 1: tables of streams and pages.
//!
//! Invariants:
//! * Sections are contiguous, so every byte of the object belongs to exactly one checksum.
//! * The pages of a stream are contiguous.
//! * Every page refers to a stream and a log of the footer.
//! * Footers that violate this are refused.
//! * Memory allocated while decoding is proportional to the available bytes.

use std::ops::Range;
use std::sync::Arc;

use tailwater_model::{Labels, LogId, Seq, varint};

use super::codec::{DecodeError, Decoder, write_bytes, write_signed};
use super::frame::PartWriter;
use super::grams::{MAX_BITS, MIN_BITS, stored_len};
use super::{BlockVersion, trailer};
use crate::catalog::BatchRange;
use crate::entries::Run;
use crate::{Error, Stream};

/// Flag: structured metadata is indexed. Flag 1 is reserved.
const METADATA_INDEXED: u64 = 2;
/// Flag: labels are indexed.
const LABELS_INDEXED: u64 = 4;
/// Flag: [`Footer::names`] has all names of structured metadata.
const NAMES_COMPLETE: u64 = 8;
pub(super) const KNOWN_FLAGS: u64 = METADATA_INDEXED | LABELS_INDEXED | NAMES_COMPLETE;

/// Tables of a block.
#[derive(Debug)]
pub struct Footer {
    /// Streams with their pages.
    pub streams: Vec<StreamEntry>,
    /// Pages in the order of the object: by stream, then log, then time.
    pub pages: Vec<PageInfo>,
    /// Logs that the entries come from, with the sequence numbers in the block. [`PageInfo::log`]
    /// is an index into this list.
    pub logs: Vec<BatchRange>,
    /// Names of structured metadata in byte order. The flag is true if the values of the name are
    /// in the index.
    pub names: Vec<(Box<str>, bool)>,
    /// True if `names` has every name of structured metadata in the block.
    pub names_complete: bool,
    /// Section of the index; empty if nothing is indexed.
    pub index: Section,
    /// Documents in the index.
    pub indexed: Indexed,
    /// Number of entries.
    pub lines: u64,
    /// Total size of the lines in bytes.
    pub bytes: u64,
    grams: Range<u64>,
}

/// Stream of a block.
#[derive(Debug)]
pub struct StreamEntry {
    /// Labels and hash.
    pub stream: Arc<Stream>,
    /// Numbers of its pages.
    pub pages: Range<u32>,
}

/// Row of the page table.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PageInfo {
    /// Index into [`Footer::streams`].
    pub stream: u32,
    /// Index into [`Footer::logs`].
    pub log: u16,
    /// Offset in the object.
    pub offset: u64,
    /// Length in bytes.
    pub len: u64,
    /// Length of the first part in bytes: times, lengths, positions and structured metadata.
    pub columns_len: u64,
    /// Length of the first part before compression.
    pub columns_raw: u64,
    /// Number of entries, at least one.
    pub lines: u32,
    /// Total size of the lines in bytes.
    pub bytes: u64,
    /// Earliest timestamp.
    pub min: i64,
    /// Latest timestamp.
    pub max: i64,
    /// Smallest sequence number.
    pub min_seq: Seq,
    /// Largest sequence number.
    pub max_seq: Seq,
    /// Offset of its grams in the object.
    pub grams_offset: u64,
    /// log2 of the size of its gram bitmap in bits; 0 without grams.
    pub grams_bits: u8,
    /// Fraction of set bits in the bitmap, in 255ths. A nearly full bitmap excludes few literals.
    pub grams_fill: u8,
    /// True if an entry has structured metadata.
    pub has_metadata: bool,
}

/// Part of the object that is fetched as a whole.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Section {
    /// Byte range in the object.
    pub range: Range<u64>,
    /// Length before compression.
    pub raw_len: u64,
}

/// Kinds of documents in the index of a block, in this order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Indexed {
    /// One document per page with its structured metadata.
    pub metadata: bool,
    /// One document per stream with its labels.
    pub streams: bool,
}

impl PageInfo {
    /// Returns the byte range of the page in the object.
    #[must_use]
    pub fn range(&self) -> Range<u64> {
        self.offset..self.offset.saturating_add(self.len)
    }

    /// Returns the size of the lines with a line feed after each.
    #[must_use]
    pub fn raw_len(&self) -> u64 {
        self.bytes.saturating_add(self.lines.into())
    }

    /// Returns true if the page may have entries in `[start, end]`.
    #[must_use]
    pub fn overlaps(&self, start: i64, end: i64) -> bool {
        self.min <= end && self.max >= start
    }

    /// Returns the name of the page in errors.
    pub(super) fn describe(&self) -> String {
        format!("page at {}", self.offset)
    }
}

impl Footer {
    /// Returns stream, size and time range of a page.
    #[must_use]
    pub fn run(&self, page: u32) -> Option<Run> {
        let info = self.pages.get(page as usize)?;
        let stream = Arc::clone(&self.streams.get(info.stream as usize)?.stream);
        Some(Run { stream, first: 0, len: info.lines, min: info.min, max: info.max, bytes: info.bytes })
    }

    /// Returns the byte range of the grams of consecutive pages, for [`super::decode_grams`].
    #[must_use]
    pub fn grams_range(&self, pages: Range<u32>) -> Range<u64> {
        let Some(of) = self.pages.get(pages.start as usize..pages.end as usize) else { return 0..0 };
        match (of.first(), of.last()) {
            (Some(first), Some(last)) => first.grams_offset..last.grams_offset + stored_len(last.grams_bits),
            _ => 0..0,
        }
    }

    /// Returns the byte range of the grams of all pages.
    #[must_use]
    pub fn grams(&self) -> Range<u64> {
        self.grams.clone()
    }

    /// Returns the size in memory in bytes, without allocator overhead.
    #[must_use]
    pub fn memory(&self) -> usize {
        let labels =
            |s: &StreamEntry| s.stream.labels.iter().map(|(n, v)| n.len() + v.len() + LABEL_OVERHEAD).sum::<usize>();
        size_of::<Self>()
            + self.pages.len() * size_of::<PageInfo>()
            + self.logs.len() * size_of::<BatchRange>()
            + self.names.iter().map(|(name, _)| name.len() + size_of::<(Box<str>, bool)>()).sum::<usize>()
            + self.streams.iter().map(|s| size_of::<StreamEntry>() + size_of::<Stream>() + labels(s)).sum::<usize>()
    }

    /// Appends footer and trailer to a block that has `before` bytes so far.
    pub(super) fn encode(&self, before: u64, writer: &mut PartWriter, out: &mut Vec<u8>) -> Result<(), Error> {
        let mut raw = Vec::new();
        self.encode_tables(&mut raw);
        trailer::write(&raw, BlockVersion::V1, before, writer, out)
    }

    fn encode_tables(&self, out: &mut Vec<u8>) {
        let Indexed { metadata, streams } = self.indexed;
        let flags = [(metadata, METADATA_INDEXED), (streams, LABELS_INDEXED), (self.names_complete, NAMES_COMPLETE)];
        varint::write(out, flags.iter().filter(|(set, _)| *set).map(|(_, flag)| flag).sum());
        varint::write(out, self.index.range.end - self.index.range.start);
        varint::write(out, self.index.raw_len);
        varint::write(out, self.logs.len() as u64);
        for log in &self.logs {
            out.extend_from_slice(&log.log.as_u128().to_le_bytes());
            varint::write(out, log.first.get());
            varint::write(out, log.last.get());
        }
        varint::write(out, self.names.len() as u64);
        for (name, indexed) in &self.names {
            write_bytes(out, name.as_bytes());
            out.push(u8::from(*indexed));
        }
        varint::write(out, self.streams.len() as u64);
        for entry in &self.streams {
            let labels = &entry.stream.labels;
            varint::write(out, labels.len() as u64);
            for (name, value) in labels.iter() {
                write_bytes(out, name.as_bytes());
                write_bytes(out, value.as_bytes());
            }
            varint::write(out, entry.pages.len() as u64);
        }
        self.encode_pages(out);
    }

    /// Encodes the page table by column, because similar values compress better side by side.
    fn encode_pages(&self, out: &mut Vec<u8>) {
        let mut column =
            |of: &dyn Fn(&PageInfo) -> u64| self.pages.iter().for_each(|page| varint::write(out, of(page)));
        column(&|p| p.log.into());
        column(&|p| p.columns_len);
        column(&|p| p.columns_raw);
        column(&|p| p.len - p.columns_len);
        column(&|p| p.lines.into());
        column(&|p| p.bytes);
        column(&|p| p.max.wrapping_sub(p.min) as u64);
        column(&|p| p.max_seq - p.min_seq);
        column(&|p| p.grams_bits.into());
        column(&|p| p.grams_fill.into());
        column(&|p| p.has_metadata.into());
        let (mut min, mut seq) = (0, 0);
        for page in &self.pages {
            write_signed(out, page.min.wrapping_sub(std::mem::replace(&mut min, page.min)));
        }
        for page in &self.pages {
            write_signed(out, page.min_seq.get().wrapping_sub(std::mem::replace(&mut seq, page.min_seq.get())) as i64);
        }
    }

    /// Decodes the tables after the flags. Sections end at `end`, where the footer begins.
    pub(super) fn decode(mut input: Decoder<'_>, flags: u64, end: u64) -> Result<Self, DecodeError> {
        let index_len = input.varint()?;
        let raw_len = input.varint()?;
        let index = end.checked_sub(index_len).ok_or(DecodeError("its index is too long"))?..end;
        let logs = decode_logs(&mut input)?;
        let names = decode_names(&mut input)?;
        let (streams, total) = decode_streams(&mut input)?;
        let mut pages = decode_pages(&mut input, total, logs.len())?;
        input.finish()?;
        for (number, entry) in streams.iter().enumerate() {
            let of = pages.get_mut(entry.pages.start as usize..entry.pages.end as usize).unwrap_or_default();
            of.iter_mut().for_each(|page| page.stream = number as u32);
        }
        let not_contiguous = DecodeError("its sections are not one after the other");
        let mut at = 0_u64;
        for page in &mut pages {
            page.offset = at;
            at = at.checked_add(page.len).ok_or(not_contiguous)?;
        }
        let grams = at;
        for page in &mut pages {
            page.grams_offset = at;
            at = at.checked_add(stored_len(page.grams_bits)).ok_or(not_contiguous)?;
        }
        if at != index.start {
            return Err(not_contiguous);
        }
        let sum = |of: fn(&PageInfo) -> u64| pages.iter().try_fold(0_u64, |sum, p| sum.checked_add(of(p)));
        let overflow = DecodeError("its totals are too large");
        Ok(Self {
            lines: sum(|p| p.lines.into()).ok_or(overflow)?,
            bytes: sum(|p| p.bytes).ok_or(overflow)?,
            streams,
            pages,
            logs,
            names,
            names_complete: flags & NAMES_COMPLETE != 0,
            index: Section { range: index.clone(), raw_len },
            indexed: Indexed { metadata: flags & METADATA_INDEXED != 0, streams: flags & LABELS_INDEXED != 0 },
            grams: grams..index.start,
        })
    }

    /// Creates a footer without an index.
    pub(super) fn new(streams: Vec<StreamEntry>, pages: Vec<PageInfo>, logs: Vec<BatchRange>) -> Self {
        Self {
            lines: pages.iter().map(|p| u64::from(p.lines)).sum(),
            bytes: pages.iter().map(|p| p.bytes).sum(),
            streams,
            pages,
            logs,
            names: Vec::new(),
            names_complete: true,
            index: Section::default(),
            indexed: Indexed::default(),
            grams: 0..0,
        }
    }
}

/// Memory of a label besides its text, in bytes: its two lengths, and its share of the allocation.
const LABEL_OVERHEAD: usize = 8;

fn decode_logs(input: &mut Decoder<'_>) -> Result<Vec<BatchRange>, DecodeError> {
    let count = input.count()?;
    let log = |_| {
        let log = LogId::from_u128(u128::from_le_bytes(input.array()?));
        Ok(BatchRange { log, first: Seq::new(input.varint()?), last: Seq::new(input.varint()?) })
    };
    (0..count).map(log).collect()
}

fn decode_names(input: &mut Decoder<'_>) -> Result<Vec<(Box<str>, bool)>, DecodeError> {
    let count = input.count()?;
    let names =
        (0..count).map(|_| Ok((Box::from(input.text()?), input.byte()? != 0))).collect::<Result<Vec<_>, _>>()?;
    if names.is_sorted_by(|a, b| a.0 < b.0) { Ok(names) } else { Err(DecodeError("its names are not sorted")) }
}

/// Returns the streams and their total number of pages.
fn decode_streams(input: &mut Decoder<'_>) -> Result<(Vec<StreamEntry>, u32), DecodeError> {
    let count = input.count()?;
    let mut streams = Vec::with_capacity(count);
    let mut first = 0_u32;
    for _ in 0..count {
        let labels = input.count()?;
        let label = |_| Ok((Box::from(input.text()?), Box::from(input.text()?)));
        let pairs = (0..labels).map(label).collect::<Result<Vec<(Box<str>, Box<str>)>, DecodeError>>()?;
        if !pairs.is_sorted_by(|a, b| a.0 < b.0) || pairs.iter().any(|(_, value)| value.is_empty()) {
            return Err(DecodeError("its labels are not those of a stream"));
        }
        let end = first.checked_add(input.varint_u32()?).ok_or(DecodeError("it has too many pages"))?;
        streams.push(StreamEntry { stream: Arc::new(Stream::new(Labels::from_pairs(pairs))), pages: first..end });
        first = end;
    }
    Ok((streams, first))
}

/// Unsigned columns of the page table. Two signed columns follow them.
const PLAIN_COLUMNS: usize = 11;

fn decode_pages(input: &mut Decoder<'_>, count: u32, logs: usize) -> Result<Vec<PageInfo>, DecodeError> {
    let count = count as usize;
    // A page has at least one byte in each column.
    if count > input.remaining() / (PLAIN_COLUMNS + 2) {
        return Err(DecodeError("it has fewer pages than it says"));
    }
    let mut rows = vec![[0; PLAIN_COLUMNS]; count];
    for column in 0..PLAIN_COLUMNS {
        for cell in rows.iter_mut().filter_map(|row| row.get_mut(column)) {
            *cell = input.varint()?;
        }
    }
    let invalid = DecodeError("a page in its table is impossible");
    let mut pages =
        rows.into_iter().map(|row| page_from_row(row, logs).ok_or(invalid)).collect::<Result<Vec<_>, _>>()?;
    let mut min = 0_i64;
    for page in &mut pages {
        min = min.wrapping_add(input.signed_varint()?);
        page.min = min;
        page.max = min.checked_add_unsigned(page.max as u64).ok_or(invalid)?;
    }
    let mut seq = 0_u64;
    for page in &mut pages {
        seq = seq.wrapping_add_signed(input.signed_varint()?);
        page.min_seq = Seq::new(seq);
        page.max_seq = Seq::new(seq.checked_add(page.max_seq.get()).ok_or(invalid)?);
    }
    Ok(pages)
}

/// Creates a page from its row. `max` and `max_seq` are still relative to `min` and `min_seq`.
fn page_from_row(row: [u64; PLAIN_COLUMNS], logs: usize) -> Option<PageInfo> {
    let [log, columns_len, columns_raw, lines_len, lines, bytes, duration, seqs, bits, fill, metadata] = row;
    let grams_bits = u8::try_from(bits).ok()?;
    let possible = (log as usize) < logs
        && columns_raw.max(bytes) <= u32::MAX.into()
        && lines > 0
        && (grams_bits == 0 || (MIN_BITS..=MAX_BITS).contains(&grams_bits));
    possible.then_some(())?;
    Some(PageInfo {
        log: u16::try_from(log).ok()?,
        columns_len,
        columns_raw,
        len: columns_len.checked_add(lines_len)?,
        lines: u32::try_from(lines).ok()?,
        bytes,
        max: duration as i64,
        max_seq: Seq::new(seqs),
        grams_bits,
        grams_fill: u8::try_from(fill).ok()?,
        has_metadata: metadata != 0,
        ..PageInfo::default()
    })
}
