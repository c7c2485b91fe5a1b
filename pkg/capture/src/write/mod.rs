//! Writing captures.
//!
//! Invariants:
//! * No file is replaced or removed that the writer did not make. The disk cap of a recorder is the
//!   exception: it also takes data files of earlier runs.
//! * An index line is written after its data file is complete.

pub(crate) mod active;
pub(crate) mod audit;
pub(crate) mod recorder;
pub(crate) mod results;
pub(crate) mod staged;

use std::io::{self, Write};
use std::sync::Arc;

use zstd::bulk::Compressor;

use crate::format::entry::{Entry, Escapes, Stream};
use crate::format::index::{Summary, Tally};
use crate::format::time::Time;

/// Damage costs one frame, and readers check a frame before they pass it on.
const FRAME_BYTES: usize = 1 << 20;
const ZSTD_LEVEL: i32 = 3;

/// Entries, encoded as the lines of a data file.
#[derive(Debug, Default)]
pub struct Batch {
    text: Vec<u8>,
    rows: Vec<Row>,
    streams: Vec<Arc<Stream>>,
}

#[derive(Clone, Copy, Debug)]
struct Row {
    /// In `text`.
    end: usize,
    time: Time,
    stream: usize,
}

impl Batch {
    pub(crate) fn with_capacity(bytes: usize) -> Self {
        Self { text: Vec::with_capacity(bytes), ..Self::default() }
    }

    /// Appends an entry.
    pub fn push(&mut self, entry: &Entry<'_>) {
        entry.write(&mut self.text, Escapes::Markup);
        if self.streams.last().is_none_or(|last| !Arc::ptr_eq(last, entry.stream)) {
            self.streams.push(Arc::clone(entry.stream));
        }
        self.rows.push(Row { end: self.text.len(), time: entry.time, stream: self.streams.len() - 1 });
    }

    /// The number of entries.
    #[must_use]
    pub fn lines(&self) -> usize {
        self.rows.len()
    }

    /// The encoded size.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.text.len()
    }

    fn all(&self) -> Rows<'_> {
        Rows { batch: self, start: 0, rows: &self.rows }
    }
}

/// Consecutive entries of a batch.
#[derive(Clone, Copy)]
struct Rows<'a> {
    batch: &'a Batch,
    /// In the batch's text.
    start: usize,
    rows: &'a [Row],
}

impl<'a> Rows<'a> {
    fn text(self) -> &'a [u8] {
        &self.batch.text[self.start..self.rows.last().map_or(self.start, |row| row.end)]
    }

    /// Takes the first rows that fit into `bytes`, and at least `min` rows.
    fn take(&mut self, bytes: u64, min: usize) -> Self {
        let fitting = self.rows.partition_point(|row| (row.end - self.start) as u64 <= bytes);
        let count = fitting.max(min).min(self.rows.len());
        let first = Self { rows: &self.rows[..count], ..*self };

        self.start += first.text().len();
        self.rows = &self.rows[count..];
        first
    }

    fn add_to(self, summary: &mut Summary) {
        let mut tally = Tally::default();
        for row in self.rows {
            tally.add(&Entry { time: row.time, stream: &self.batch.streams[row.stream], line: "", meta: &[] });
        }
        summary.add(&tally, self.text().len() as u64);
    }
}

/// Compresses whole lines into zstd frames with size and checksum.
pub(crate) struct FrameWriter<W> {
    out: W,
    pending: Vec<u8>,
    compressor: Compressor<'static>,
    /// Compressed bytes.
    written: u64,
}

impl<W: Write> FrameWriter<W> {
    pub(crate) fn new(out: W) -> io::Result<Self> {
        let mut compressor = Compressor::new(ZSTD_LEVEL)?;
        compressor.include_checksum(true)?;
        Ok(Self { out, pending: Vec::new(), compressor, written: 0 })
    }

    pub(crate) fn write_lines(&mut self, mut lines: &[u8]) -> io::Result<()> {
        while self.pending.len() + lines.len() >= FRAME_BYTES {
            let room = FRAME_BYTES - self.pending.len() - 1;
            let end = memchr::memchr(b'\n', &lines[room..]).map_or(lines.len(), |at| room + at + 1);
            self.pending.extend_from_slice(&lines[..end]);
            self.write_frame()?;
            lines = &lines[end..];
        }

        self.pending.extend_from_slice(lines);
        Ok(())
    }

    fn write_frame(&mut self) -> io::Result<()> {
        let frame = self.compressor.compress(&std::mem::take(&mut self.pending))?;
        self.written += frame.len() as u64;
        self.out.write_all(&frame)
    }

    /// Returns the output and its size.
    pub(crate) fn finish(mut self) -> io::Result<(W, u64)> {
        if !self.pending.is_empty() {
            self.write_frame()?;
        }
        Ok((self.out, self.written))
    }
}
