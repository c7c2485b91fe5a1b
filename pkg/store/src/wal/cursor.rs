//! Iteration over the records of one segment that skips corrupt ranges.
//!
//! Invariants:
//! * Records come in the order of their sequence numbers, each at most once.
//! * Memory is limited to a window and one payload.
//! * Unreadable bytes are reported as a gap, and never mistaken for the end while valid records
//!   follow.
//! * An intact record of an unknown kind is an error, never a corrupt range.
//! * A record is valid if its header's checksum is right, it lies within the segment's bytes, and
//!   its number is greater than the previous one and within the segment's range.

use std::io;

use memchr::memmem;
use tailwater_model::{Seq, TenantId};

use super::disk::{DiskFile, read_full};
use super::file::SegmentFile;
use super::format::{MAX_META_BYTES, ParsedHeader, RECORD_HEADER_BYTES, RECORD_MAGIC, RecordHeader, decode_header};
use crate::error::NewerFormat;

/// Bytes searched at once for the next valid record.
const SEARCH_BYTES: usize = 256 << 10;

/// Smallest unit that a failing disk reads or refuses, in bytes.
const SECTOR_BYTES: usize = 4096;

/// A part of a file in memory.
pub(super) struct Window<'a> {
    file: &'a SegmentFile,
    bytes: Vec<u8>,
    start: u64,
    /// Minimum number of bytes to read at once.
    size: usize,
    /// True if unreadable sectors are replaced by zeros, which are never a valid record.
    skip_unreadable: bool,
    /// Number of sectors replaced.
    pub(super) unreadable: u64,
}

impl<'a> Window<'a> {
    pub(super) fn new(file: &'a SegmentFile, size: usize, skip_unreadable: bool) -> Self {
        Self { file, bytes: Vec::new(), start: 0, size, skip_unreadable, unreadable: 0 }
    }

    /// Returns the bytes from an offset on, at least `min_len` of them unless `end` comes first.
    fn bytes_at(&mut self, offset: u64, min_len: usize, end: u64) -> io::Result<&[u8]> {
        let remaining = usize::try_from(end.saturating_sub(offset)).unwrap_or(usize::MAX);
        let min_len = min_len.min(remaining);
        let cached = offset.checked_sub(self.start).and_then(|skip| self.bytes.get(usize::try_from(skip).ok()?..));
        if cached.is_none_or(|cached| cached.len() < min_len) {
            self.bytes.resize(min_len.max(self.size).min(remaining), 0);
            self.start = offset;
            // The window is empty if the read fails.
            let mut bytes = std::mem::take(&mut self.bytes);
            let read = self.read(&mut bytes, offset)?;
            bytes.truncate(read);
            self.bytes = bytes;
        }
        let skip = usize::try_from(offset.saturating_sub(self.start)).unwrap_or(usize::MAX);
        Ok(self.bytes.get(skip..).unwrap_or_default())
    }

    /// A file that cannot be opened is an error, even if unreadable sectors are skipped.
    fn read(&mut self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        self.file.read(|file| self.read_from(file, buffer, offset))
    }

    fn read_from(&mut self, file: &dyn DiskFile, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        match read_full(file, buffer, offset) {
            Err(_) if self.skip_unreadable => {}
            result => return result,
        }
        let mut read = 0;
        for sector in buffer.chunks_mut(SECTOR_BYTES) {
            match read_full(file, sector, offset + read as u64) {
                Ok(n) if n < sector.len() => return Ok(read + n),
                Ok(_) => {}
                Err(_) => {
                    sector.fill(0);
                    self.unreadable += 1;
                }
            }
            read += sector.len();
        }
        Ok(read)
    }
}

/// Iterator over the records of a segment.
pub(super) struct Cursor<'a> {
    pub(super) window: Window<'a>,
    seed: u32,
    /// Offset of the next record.
    pub(super) offset: u64,
    /// End of the segment in bytes.
    end: u64,
    /// Sequence number of the previous record.
    pub(super) last: Seq,
    /// Last sequence number that may be in the segment.
    through: Seq,
    /// Tenant of the previous record.
    tenant: Option<TenantId>,
    /// Record found after a gap, to be returned next.
    pending: Option<(u64, RecordHeader)>,
}

/// Item of a segment.
#[derive(Debug)]
pub(super) enum CursorItem {
    /// Offset and header of a record.
    Record(u64, RecordHeader),
    /// Records are missing at this point.
    Gap {
        /// Last missing sequence number.
        last: Seq,
        /// Offset of the first invalid byte.
        offset: u64,
        /// Kind of damage.
        reason: &'static str,
    },
    /// Only invalid bytes follow.
    Garbage(Garbage),
    /// End of the segment.
    End,
}

/// Bytes at the end of a segment that are not a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Garbage {
    /// Offset of the first byte.
    pub(super) offset: u64,
    /// True if they are only the beginning of a record, as left by a process that was killed while
    /// appending.
    pub(super) torn: bool,
    /// Kind of damage.
    pub(super) reason: &'static str,
}

impl<'a> Cursor<'a> {
    /// Starts at the record at `offset`, which follows `last`. Ends at `end` bytes or the number
    /// `through`.
    pub(super) fn new(window: Window<'a>, seed: u32, (offset, last): (u64, Seq), (end, through): (u64, Seq)) -> Self {
        Self { window, seed, offset, end, last, through, tenant: None, pending: None }
    }

    /// Last sequence number that may be in the segment.
    pub(super) fn through(&self) -> Seq {
        self.through
    }

    /// Returns the next item. [`CursorItem::End`] follows [`CursorItem::Garbage`].
    pub(super) fn advance(&mut self) -> io::Result<CursorItem> {
        if let Some((offset, header)) = self.pending.take() {
            return Ok(self.return_record(offset, header));
        }
        let offset = self.offset;
        if offset >= self.end || self.last >= self.through {
            return Ok(CursorItem::End);
        }
        let bytes = self.window.bytes_at(offset, RECORD_HEADER_BYTES + MAX_META_BYTES, self.end)?;
        let (torn, reason) = match decode_header(bytes, self.seed, self.tenant.as_ref()) {
            ParsedHeader::Valid(header) if header.seq <= self.last => {
                (false, "a record's number is not greater than the one before")
            }
            ParsedHeader::Valid(header) if header.seq > self.through => {
                // A later segment accounts for these numbers.
                self.offset = self.end;
                return Ok(CursorItem::End);
            }
            ParsedHeader::Valid(header) if self.end_of(offset, &header).is_none() => {
                (true, "the last record is not all there")
            }
            ParsedHeader::Valid(header) if header.seq == self.last + 1 => return Ok(self.return_record(offset, header)),
            ParsedHeader::Valid(header) => {
                let last = header.seq - 1;
                self.pending = Some((offset, header));
                return Ok(CursorItem::Gap { last, offset, reason: "records are missing between two others" });
            }
            ParsedHeader::Truncated => (true, "the last record is not all there"),
            ParsedHeader::Invalid(reason) => (false, reason),
            ParsedHeader::UnknownKind(kind) => return Err(unknown_kind(kind)),
        };
        if let Some((at, header)) = self.search(offset + 1)? {
            let last = header.seq - 1;
            self.pending = Some((at, header));
            // Bytes between two consecutive records are skipped, since no record is lost.
            return if last > self.last { Ok(CursorItem::Gap { last, offset, reason }) } else { self.advance() };
        }
        self.offset = self.end;
        Ok(CursorItem::Garbage(Garbage { offset, torn, reason }))
    }

    fn return_record(&mut self, offset: u64, header: RecordHeader) -> CursorItem {
        self.offset = self.end_of(offset, &header).unwrap_or(self.end);
        self.last = header.seq;
        if self.tenant.as_ref() != Some(&header.tenant) {
            self.tenant = Some(header.tenant.clone());
        }
        CursorItem::Record(offset, header)
    }

    /// End offset of a record; `None` if it lies beyond the end of the segment.
    fn end_of(&self, offset: u64, header: &RecordHeader) -> Option<u64> {
        let end = offset.checked_add(header.header_len as u64 + header.payload_len as u64)?;
        (end <= self.end).then_some(end)
    }

    /// Searches for the next valid record, payload included.
    fn search(&mut self, from: u64) -> io::Result<Option<(u64, RecordHeader)>> {
        let size = self.window.size;
        self.window.size = size.max(SEARCH_BYTES);
        let pending = self.search_from(from);
        self.window.size = size;
        pending
    }

    fn search_from(&mut self, mut from: u64) -> io::Result<Option<(u64, RecordHeader)>> {
        let magic = memmem::Finder::new(&RECORD_MAGIC);
        while from + RECORD_HEADER_BYTES as u64 <= self.end {
            let bytes = self.window.bytes_at(from, RECORD_HEADER_BYTES, self.end)?;
            let Some(at) = magic.find(bytes) else {
                // The magic may continue after the searched bytes.
                let passed = bytes.len().saturating_sub(RECORD_MAGIC.len() - 1);
                if passed == 0 {
                    return Ok(None);
                }
                from += passed as u64;
                continue;
            };
            let offset = from + at as u64;
            let bytes = self.window.bytes_at(offset, RECORD_HEADER_BYTES + MAX_META_BYTES, self.end)?;
            let parsed = decode_header(bytes, self.seed, None);
            if let ParsedHeader::UnknownKind(kind) = parsed {
                return Err(unknown_kind(kind));
            }
            if let ParsedHeader::Valid(header) = parsed
                && header.seq > self.last
                && header.seq <= self.through
                && self.end_of(offset, &header).is_some()
                && self.verify(offset, &header)?
            {
                return Ok(Some((offset, header)));
            }
            from = offset + 1;
        }
        Ok(None)
    }

    /// Returns whether a record's payload matches its checksum.
    pub(super) fn verify(&mut self, offset: u64, header: &RecordHeader) -> io::Result<bool> {
        let (mut at, mut remaining, mut crc) = (offset + header.header_len as u64, header.payload_len, 0);
        while remaining > 0 {
            let bytes = self.window.bytes_at(at, remaining.min(SEARCH_BYTES), self.end)?;
            let n = bytes.len().min(remaining);
            if n == 0 {
                return Ok(false);
            }
            crc = crc32c::crc32c_append(crc, &bytes[..n]);
            at += n as u64;
            remaining -= n;
        }
        Ok(crc == header.payload_crc)
    }

    /// Reads at most `len` bytes from the start of a record's payload, without verifying them.
    pub(super) fn payload_head(&mut self, offset: u64, header: &RecordHeader, len: usize) -> io::Result<&[u8]> {
        let len = len.min(header.payload_len);
        let bytes = self.window.bytes_at(offset + header.header_len as u64, len, self.end)?;
        Ok(&bytes[..bytes.len().min(len)])
    }

    /// Reads a record's payload; `None` if it is corrupt.
    pub(super) fn payload(&mut self, offset: u64, header: &RecordHeader) -> io::Result<Option<Vec<u8>>> {
        let at = offset + header.header_len as u64;
        let mut payload = Vec::with_capacity(header.payload_len);
        let bytes = self.window.bytes_at(at, 1, self.end)?;
        payload.extend_from_slice(&bytes[..bytes.len().min(header.payload_len)]);
        let cached = payload.len();
        if cached < header.payload_len {
            // The rest is read directly into the payload.
            payload.resize(header.payload_len, 0);
            let read = self.window.read(&mut payload[cached..], at + cached as u64)?;
            payload.truncate(cached + read);
        }
        let whole = payload.len() == header.payload_len && crc32c::crc32c(&payload) == header.payload_crc;
        Ok(whole.then_some(payload))
    }
}

fn unknown_kind(kind: u8) -> io::Error {
    io::Error::other(NewerFormat(format!("a record of kind {kind}")))
}
