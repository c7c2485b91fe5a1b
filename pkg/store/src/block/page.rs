//! Pages: consecutive entries of one stream and one log.
//!
//! A page has two parts (see [`super::frame`]): the small columns, and the lines, each followed by
//! a line feed. Queries that need only times and lengths do not read the lines.
//!
//! Invariants:
//! * Entries are sorted by (timestamp, sequence number, index).
//! * Pages with several entries have at most [`BlockOptions::page_bytes`] bytes of lines and
//!   [`MAX_PAGE_ENTRIES`] entries.
//! * Decoding arbitrary bytes does not panic, and its memory is proportional to the frames'
//!   contents.
//!
//! [`BlockOptions::page_bytes`]: super::BlockOptions::page_bytes

use std::sync::Arc;

use bytes::Bytes;
use tailwater_model::Seq;
use tailwater_wire::push::{EntrySpan, PairSpan, Push};

use super::codec::{DecodeError, Decoder};
use super::columns::Columns;
use super::frame::{self, PartWriter};
use super::metadata::{MetadataBuilder, PageMetadata};
use super::{Entry, PageInfo};
use crate::entries::{Entries, Run};
use crate::{Error, Stream};

/// Maximum number of entries in a page.
pub const MAX_PAGE_ENTRIES: usize = 1 << 16;

/// Upper limit of [`super::BlockOptions::page_bytes`].
pub const MAX_PAGE_BYTES: usize = 16 << 20;

/// Approximate memory of a decoded entry besides its line. It bounds pages of empty lines.
const ENTRY_BYTES: usize = 4;

/// Collects the entries of pages, one page at a time.
#[derive(Debug, Default)]
pub(super) struct PageBuilder {
    /// Lines, each followed by a line feed.
    pub(super) lines: Vec<u8>,
    pub(super) columns: Columns,
    pub(super) metadata: MetadataBuilder,
    columns_buffer: Vec<u8>,
    last: Option<(i64, Seq, u32)>,
}

impl PageBuilder {
    pub(super) fn clear(&mut self) {
        self.lines.clear();
        // Frees the memory of an exceptionally long line.
        self.lines.shrink_to(MAX_PAGE_BYTES);
        self.columns.clear();
        self.metadata.clear();
        self.columns_buffer.clear();
        self.last = None;
    }

    pub(super) fn is_empty(&self) -> bool {
        self.last.is_none()
    }

    /// Returns true if the entry fits into the page and does not sort before its last entry.
    pub(super) fn accepts(&self, entry: &Entry<'_>, page_bytes: usize) -> bool {
        let Some(last) = self.last else { return true };
        let entries = self.columns.times.len();
        let pairs: usize = entry.metadata.iter().map(|(n, v)| n.len() + v.len()).sum();
        sort_key(entry) >= last
            && entries < MAX_PAGE_ENTRIES
            && self.lines.len() - entries + entry.line.len() <= page_bytes
            && self.metadata.size() + pairs + entries * ENTRY_BYTES <= page_bytes
    }

    pub(super) fn push(&mut self, entry: &Entry<'_>) {
        self.last = Some(sort_key(entry));
        self.lines.extend_from_slice(entry.line);
        self.lines.push(b'\n');
        self.columns.push(entry.timestamp, entry.line.len() as u32, entry.position);
        self.metadata.push(entry.metadata);
    }

    /// Appends the page. Returns its row of the page table without stream, log and offsets.
    pub(super) fn write(&mut self, writer: &mut PartWriter, out: &mut Vec<u8>) -> Result<PageInfo, Error> {
        self.columns.encode(&mut self.columns_buffer);
        self.metadata.encode(&mut self.columns_buffer);
        let columns_len = writer.write(&self.columns_buffer, out)?;
        let lines_len = writer.write(&self.lines, out)?;
        let lines = self.columns.times.len();
        let (min_seq, max_seq) = self.columns.seqs();
        Ok(PageInfo {
            len: columns_len + lines_len,
            columns_len,
            columns_raw: self.columns_buffer.len() as u64,
            lines: lines as u32,
            bytes: (self.lines.len() - lines) as u64,
            min: self.columns.times.first().copied().unwrap_or_default(),
            max: self.columns.times.last().copied().unwrap_or_default(),
            min_seq,
            max_seq,
            has_metadata: !self.metadata.is_empty(),
            ..PageInfo::default()
        })
    }
}

fn sort_key(entry: &Entry<'_>) -> (i64, Seq, u32) {
    (entry.timestamp, entry.position.seq, entry.position.index)
}

/// Decodes the entries of a page from the bytes of [`PageInfo::range`].
///
/// # Errors
/// [`Error::Corrupt`]: the bytes are damaged or belong to another page.
pub fn decode_page(bytes: &[u8], page: &PageInfo, stream: Arc<Stream>) -> Result<Entries, Error> {
    let what = page.describe();
    let (columns_buffer, lines) = split_parts(bytes, page).map_err(|e| e.in_part(&what))?;
    let columns_buffer = frame::read_part(columns_buffer, page.columns_raw, 0, &what)?;
    let mut input = Decoder::new(&columns_buffer);
    let columns = Columns::decode(&mut input, page).map_err(|e| e.in_part(&what))?;
    let metadata = PageMetadata::decode(input, page.lines).map_err(|e| e.in_part(&what))?;
    let room = metadata.size();
    let raw_len = page.raw_len();
    if raw_len.saturating_add(room as u64) > u32::MAX.into() {
        return Err(Error::corrupt(what, "it is too large"));
    }
    let mut body = frame::read_part(lines, raw_len, room, &what)?;
    let entries = entry_spans(&columns, &metadata);
    let metadata = append_metadata(&metadata, &mut body);
    let len = page.lines;
    let run = Run { stream, first: 0, len, min: page.min, max: page.max, bytes: page.bytes };
    let push = Push { body: Bytes::from(body), streams: Vec::new(), entries, metadata };
    Ok(Entries::from_runs(vec![run], push, columns.position_runs))
}

/// Decodes times, lengths and positions of a page. `bytes` starts with the page and has at least
/// [`PageInfo::columns_len`] bytes.
///
/// # Errors
/// [`Error::Corrupt`]: the bytes are damaged or belong to another page.
pub fn decode_columns(bytes: &[u8], page: &PageInfo) -> Result<Columns, Error> {
    let what = page.describe();
    let columns_buffer =
        bytes.get(..page.columns_len as usize).ok_or_else(|| Error::corrupt(what.as_str(), "it ends early"))?;
    let columns_buffer = frame::read_part(columns_buffer, page.columns_raw, 0, &what)?;
    Columns::decode(&mut Decoder::new(&columns_buffer), page).map_err(|e| e.in_part(&what))
}

fn split_parts<'a>(bytes: &'a [u8], page: &PageInfo) -> Result<(&'a [u8], &'a [u8]), DecodeError> {
    if bytes.len() as u64 != page.len {
        return Err(DecodeError("it has another length than the table says"));
    }
    bytes.split_at_checked(page.columns_len as usize).ok_or(DecodeError("it ends early"))
}

/// Returns the spans of lines and metadata pairs. The sums cannot overflow, because the totals were
/// checked.
fn entry_spans(columns: &Columns, metadata: &PageMetadata<'_>) -> Vec<EntrySpan> {
    let mut line_offset = 0_u32;
    let mut metadata_start = 0_u32;
    let counts = metadata.counts.iter().copied().chain(std::iter::repeat(0));
    let lines = columns.times.iter().zip(&columns.lengths).zip(counts);
    let span = |((timestamp, line_len), metadata_len): ((&i64, &u32), u32)| {
        let span = EntrySpan { timestamp: *timestamp, line_offset, line_len: *line_len, metadata_start, metadata_len };
        line_offset = line_offset.wrapping_add(*line_len).wrapping_add(1);
        metadata_start = metadata_start.wrapping_add(metadata_len);
        span
    };
    lines.map(span).collect()
}

/// Appends the texts to the body and returns the spans of the pairs.
fn append_metadata(metadata: &PageMetadata<'_>, body: &mut Vec<u8>) -> Vec<PairSpan> {
    let mut texts = Vec::with_capacity(metadata.texts.len());
    for text in &metadata.texts {
        texts.push((body.len() as u32, text.len() as u32));
        body.extend_from_slice(text.as_bytes());
    }
    let text = |id: u32| texts.get(id as usize).copied().unwrap_or_default();
    let pair = |(name, value): &(u32, u32)| {
        let ((name_offset, name_len), (value_offset, value_len)) = (text(*name), text(*value));
        PairSpan { name_offset, name_len, value_offset, value_len }
    };
    metadata.pairs.iter().map(pair).collect()
}
