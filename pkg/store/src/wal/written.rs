//! The file `written`: the numbers, times and tenants of the acknowledged records that are not in
//! blocks. Segments cannot show that their own end is gone, nor what a lost one had.
//!
//! Invariants:
//! * A record is noted after it is in its segment, and before it is acknowledged. A noted record
//!   that cannot be read is therefore lost, and the torn end of a killed process is not.
//! * The file is never synced. After a power failure it may lack the newest records.
//! * The file has a fixed size. At [`MAX_SPANS`], spans are merged, which only widens their times.

use std::fs::File;
use std::io::Read as _;
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::time::Duration;

use tailwater_model::{LogId, LogLimiter, Seq, SeqRange};

use super::format::crc_seed;
use crate::catalog::LineBounds;

const FILE_NAME: &str = "written";

/// Beginning of the file, with the format version.
const MAGIC: u64 = u64::from_le_bytes(*b"TAILWRT1");

/// Size of the header and of each span: five numbers and a checksum.
const SLOT_BYTES: usize = 44;

const MAX_SPANS: usize = 90;

/// The file fits into one page, so a killed process never leaves half of a write.
const FILE_BYTES: usize = (1 + MAX_SPANS) * SLOT_BYTES;

/// Bytes of lines after which the next record begins a span.
const SPAN_BYTES: u64 = 256 << 10;

/// Minimum time between two log messages about failed writes.
const FAILURE_LOG_INTERVAL: Duration = Duration::from_secs(60);

/// Consecutive records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Span {
    /// Their sequence numbers.
    pub range: SeqRange,
    /// Times and tenants of their lines.
    pub lines: LineBounds,
}

impl Span {
    fn join(self, later: Self) -> Self {
        Self { range: SeqRange::new(self.range.after, later.range.through), lines: self.lines.join(later.lines) }
    }

    fn encode(self, log: LogId) -> [u8; SLOT_BYTES] {
        let Self { range, lines } = self;
        let min = lines.min.cast_unsigned();
        let max = lines.max.cast_unsigned();
        encode_slot([range.first().get(), range.through.get(), min, max, lines.tenants], log)
    }

    fn decode(slot: &[u8], log: LogId) -> Option<Self> {
        let numbers = numbers_of(slot);
        let [first, last, min, max, tenants] = numbers;
        let span = Self {
            range: SeqRange::inclusive(Seq::new(first), Seq::new(last)),
            lines: LineBounds { min: min.cast_signed(), max: max.cast_signed(), tenants },
        };
        (first > 0 && slot == encode_slot(numbers, log)).then_some(span)
    }
}

/// Content of the file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Written {
    /// ID of the log.
    pub log: LogId,
    /// Last sequence number up to which all records are in blocks.
    pub flushed: Seq,
    /// In order of their numbers.
    spans: Vec<Span>,
}

impl Written {
    /// Reads the file in a log's folder; `None` if it is missing or damaged.
    #[must_use]
    pub fn load(dir: &Path) -> Option<Self> {
        let mut bytes = [0; FILE_BYTES];
        File::open(dir.join(FILE_NAME)).ok()?.read_exact(&mut bytes).ok()?;
        let (header, slots) = bytes.split_at(SLOT_BYTES);

        let [_, low, high, flushed, _] = numbers_of(header);
        let log = LogId::from_u128(u128::from(high) << 64 | u128::from(low));
        let spans = slots.chunks(SLOT_BYTES).filter_map(|slot| Span::decode(slot, log)).collect();

        let written = Self { log, flushed: Seq::new(flushed), spans };
        (header == written.header()).then_some(written)
    }

    /// Last sequence number that is known to have been used.
    #[must_use]
    pub fn last(&self) -> Seq {
        self.spans.last().map_or(self.flushed, |span| span.range.through.max(self.flushed))
    }

    /// The part of a range from its first noted record to its last; `None` if it has none.
    #[must_use]
    pub fn within(&self, range: SeqRange) -> Option<Span> {
        let clip = |span: &Span| Span {
            range: SeqRange::new(span.range.after.max(range.after), span.range.through.min(range.through)),
            lines: span.lines,
        };
        self.spans.iter().map(clip).filter(|span| !span.range.is_empty()).reduce(Span::join)
    }

    /// Returns true if every number of the range is noted. Earlier releases note nothing, and the
    /// file may be stale or partly damaged.
    #[must_use]
    pub fn covers(&self, range: SeqRange) -> bool {
        let mut through = range.after;
        for span in &self.spans {
            if span.range.after <= through {
                through = through.max(span.range.through);
            }
        }
        through >= range.through
    }

    fn header(&self) -> [u8; SLOT_BYTES] {
        let id = self.log.as_u128();
        encode_slot([MAGIC, id as u64, (id >> 64) as u64, self.flushed.get(), 0], self.log)
    }

    /// Merges the two neighbours with the fewest records. Those around skipped numbers come last,
    /// because the skipped numbers would count as records afterwards.
    fn merge_smallest(&mut self) {
        let cost = |index: &usize| {
            let earlier = self.spans[index - 1];
            let later = self.spans[*index];
            (earlier.range.through != later.range.after, earlier.join(later).range.len())
        };
        let Some(index) = (1..self.spans.len()).min_by_key(cost) else { return };

        let later = self.spans.remove(index);
        let earlier = &mut self.spans[index - 1];
        if earlier.range.through != later.range.after {
            // The numbers in between may be records that were never noted.
            earlier.lines = LineBounds::UNKNOWN;
        }
        *earlier = earlier.join(later);
    }
}

/// The file of an open log.
#[derive(Debug)]
pub struct WrittenFile {
    /// `None` if it cannot be opened, as on a full disk.
    file: Option<File>,
    content: Written,
    /// Bytes of lines that the last span may still take.
    room: u64,
    failure_limiter: LogLimiter,
}

impl WrittenFile {
    /// Opens the file, or begins it. The caller must hold the lock of the log.
    #[must_use]
    pub fn open(dir: &Path, log: LogId) -> Self {
        let stored = Written::load(dir).filter(|stored| stored.log == log);
        let content = stored.unwrap_or(Written { log, flushed: Seq::BEGINNING, spans: Vec::new() });

        let path = dir.join(FILE_NAME);
        let file = tailwater_private::files::options(&path).write(true).create(true).truncate(false).open(&path);
        if let Err(error) = &file {
            tracing::warn!(%error, file = %path.display(), "a loss at the end of the write-ahead log would go unnoticed");
        }

        let opened = Self { file: file.ok(), content, room: 0, failure_limiter: LogLimiter::new(FAILURE_LOG_INTERVAL) };
        opened.write_all();
        opened
    }

    /// The content, including changes that could not be written.
    #[must_use]
    pub fn content(&self) -> &Written {
        &self.content
    }

    /// Notes a record whose lines have `bytes` bytes. Ignores one that is noted already.
    pub fn add(&mut self, seq: Seq, lines: LineBounds, bytes: u64) {
        if seq <= self.content.last() {
            return;
        }

        let record = Span { range: SeqRange::inclusive(seq, seq), lines };
        let offset = self.content.spans.len() * SLOT_BYTES;
        if let Some(last) = self.content.spans.last_mut()
            && last.range.through.next() == seq
            && self.room > 0
        {
            *last = last.join(record);
            let slot = last.encode(self.content.log);
            self.room = self.room.saturating_sub(bytes);
            return self.write(&slot, offset);
        }

        if self.content.spans.len() == MAX_SPANS {
            self.content.merge_smallest();
        }
        self.content.spans.push(record);
        self.room = SPAN_BYTES.saturating_sub(bytes);
        self.write_all();
    }

    /// Forgets the records up to a number, which are in blocks.
    pub fn set_flushed(&mut self, seq: Seq) {
        self.content.flushed = self.content.flushed.max(seq);
        self.content.spans.retain(|span| span.range.through > seq);
        self.room = 0;
        self.write_all();
    }

    fn write_all(&self) {
        let mut bytes = self.content.header().to_vec();
        bytes.extend(self.content.spans.iter().flat_map(|span| span.encode(self.content.log)));
        bytes.resize(FILE_BYTES, 0);
        self.write(&bytes, 0);
    }

    /// A failure does not refuse the push: its record is safe, and the next write may succeed.
    fn write(&self, bytes: &[u8], offset: usize) {
        if let Some(file) = &self.file
            && let Err(error) = file.write_all_at(bytes, offset as u64)
            && let Some(suppressed) = self.failure_limiter.allow()
        {
            tracing::warn!(%error, suppressed, "a loss at the end of the write-ahead log would go unnoticed");
        }
    }
}

fn encode_slot(numbers: [u64; 5], log: LogId) -> [u8; SLOT_BYTES] {
    let mut slot = [0; SLOT_BYTES];
    let (body, checksum) = slot.split_at_mut(size_of_val(&numbers));
    body.copy_from_slice(numbers.map(u64::to_le_bytes).as_flattened());
    checksum.copy_from_slice(&crc32c::crc32c_append(crc_seed(log), body).to_le_bytes());
    slot
}

fn numbers_of(slot: &[u8]) -> [u64; 5] {
    let (numbers, _) = slot.as_chunks();
    std::array::from_fn(|index| numbers.get(index).copied().map_or(0, u64::from_le_bytes))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(time: i64) -> LineBounds {
        LineBounds { min: time, max: time, tenants: 1 }
    }

    fn range(first: u64, last: u64) -> SeqRange {
        SeqRange::inclusive(Seq::new(first), Seq::new(last))
    }

    #[test]
    fn written_records_are_found_until_flushed() {
        let dir = tempfile::tempdir().unwrap();
        let mut file = WrittenFile::open(dir.path(), LogId::generate());
        file.add(Seq::new(1), at(-5), 1);
        file.add(Seq::new(2), at(7), SPAN_BYTES);
        file.add(Seq::new(3), at(30), 1);
        file.add(Seq::new(4), at(20), 1);

        let written = Written::load(dir.path()).unwrap();
        assert_eq!(written.within(range(2, 2)), Some(Span { range: range(2, 2), lines: at(-5).join(at(7)) }));
        assert_eq!(written.within(range(3, 99)), Some(Span { range: range(3, 4), lines: at(20).join(at(30)) }));
        assert_eq!(written.within(range(5, 99)), None);

        file.set_flushed(Seq::new(4));
        let written = Written::load(dir.path()).unwrap();
        assert_eq!(written.within(range(1, 99)), None);
        assert_eq!(written.last(), Seq::new(4));
    }

    #[test]
    fn written_spans_are_bounded_and_omit_skipped_numbers() {
        let dir = tempfile::tempdir().unwrap();
        let mut file = WrittenFile::open(dir.path(), LogId::generate());
        let numbers = || (1..=500).chain(503..=1000);
        for number in numbers() {
            file.add(Seq::new(number), at(number.cast_signed()), SPAN_BYTES);
        }

        let written = Written::load(dir.path()).unwrap();
        assert_eq!(written.spans.len(), MAX_SPANS);
        assert_eq!(written.within(range(501, 502)), None);
        assert!(written.covers(range(1, 500)) && written.covers(range(503, 1000)));
        assert!(![range(500, 503), range(502, 503), range(1000, 1001)].iter().any(|range| written.covers(*range)));
        for number in numbers() {
            let lines = written.within(range(number, number)).unwrap().lines;
            assert!((lines.min..=lines.max).contains(&number.cast_signed()) && lines.max - lines.min < 32);
        }
    }

    #[test]
    fn written_file_with_damaged_header_is_ignored() {
        let dir = tempfile::tempdir().unwrap();
        WrittenFile::open(dir.path(), LogId::generate()).add(Seq::new(1), at(1), 1);

        let path = dir.path().join(FILE_NAME);
        let intact = std::fs::read(&path).unwrap();
        for offset in 0..SLOT_BYTES {
            let mut bytes = intact.clone();
            bytes[offset] ^= 1;
            std::fs::write(&path, bytes).unwrap();
            assert_eq!(Written::load(dir.path()), None, "{offset}");
        }
    }
}
