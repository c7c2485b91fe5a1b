//! Reads one open file from a position on.
//!
//! Invariants:
//! * Each read also fetches the bytes before it and compares them, so a truncation is noticed even
//!   if the file has grown past the offset since.
//! * A line that an earlier run may have sent gets the time, and ends the entry, as it did then.

use std::collections::VecDeque;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::sync::Arc;

use encoding_rs::WINDOWS_1252;
use tailwater_model::Timestamp;
use tailwater_os::file::{Changes, Watch};
use xxhash_rust::xxh3::xxh3_64;

use super::container::{PodFile, Record};
use super::identity::{self, HEAD_BYTES, MARK_BYTES};
use super::service::service_by;
use super::times::{FileTimes, Handovers};
use super::zeros::{Zeros, without_zeros};
use crate::assembler::{Assembler, Pieces, UniqueTimes};
use crate::checkpoint::{FilePosition, TimedRange};
use crate::context::Context;
use crate::lines::{self, EncodingChoice, Line, LineReader, Windows1252Evidence};
use crate::pipe::{line_reader, report_encoding, report_times};
use crate::{Chunk, Detail, FileFormat};

/// Fewer zeros at the start may be UTF-16.
const HOLE: &[u8] = &[0; 4];
/// Times advance by a nanosecond per byte, but a huge line must not move them into the future.
const MAX_TIME_STEP: u64 = 1 << 16;

/// The resources that all files share.
pub(super) struct Shared {
    buffer: Vec<u8>,
    pub(super) changes: Changes,
    /// The time after the last line. It keeps the order from a rotated file to the next.
    pub(super) next_time: i64,
    pub(super) handovers: Handovers,
}

impl Shared {
    pub(super) fn new() -> Self {
        Self {
            buffer: vec![0; MARK_BYTES + Chunk::TARGET_BYTES],
            changes: Changes::default(),
            next_time: 0,
            handovers: Handovers::default(),
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Read {
    More,
    End,
    /// The file does not have the bytes that were read before.
    Replaced,
}

/// The state for the records of a container runtime.
#[derive(Default)]
struct Records {
    /// For each output, an incomplete line with its offset.
    pieces: [(Pieces, u64); 2],
    times: [UniqueTimes; 2],
    /// The last time, and the offset of the first record that has it.
    latest: (Timestamp, u64),
}

pub(super) struct FileReader {
    pub(super) file: File,
    /// `None` until it has been asked for.
    pub(super) watch: Option<Option<Watch>>,
    pub(super) head: Vec<u8>,
    /// Offset of the next read.
    pub(super) offset: u64,
    /// Earlier lines were written before the start.
    pub(super) old_end: u64,
    pub(super) zeros: Zeros,
    pub(super) assembler: Assembler<TimedRange>,
    context: Arc<Context>,
    name: String,
    /// The bytes before `offset`.
    last_bytes: Vec<u8>,
    lines: LineReader,
    /// The number of lines that `lines` has passed, from the start of the file.
    line_count: Option<u64>,
    sent: VecDeque<TimedRange>,
    records: Option<Records>,
    /// `None` if lines get the time of reading.
    times: Option<FileTimes>,
    is_at_end: bool,
}

/// Returns true if the lines of a file have times of their own.
pub(super) fn has_records(context: &Context, path: &Path) -> bool {
    match context.options.file_format {
        FileFormat::Auto => PodFile::of(path).is_some(),
        format => format == FileFormat::Container,
    }
}

impl FileReader {
    pub(super) fn new(context: &Arc<Context>, name: &str, file: File, position: &FilePosition) -> io::Result<Self> {
        let path = Path::new(&position.path);
        let options = &context.options;
        let records = has_records(context, path).then(Records::default);
        let pod = records.as_ref().and_then(|_| PodFile::of(path));
        let service = service_by(position.naming, path);
        let stream = |output: &&str| match &pod {
            Some(pod) => pod.stream(context, position, output),
            None => context.stream(
                name,
                &[("service_name", &service), ("job", "files"), ("filename", &position.path), ("stream", output)],
                &[],
            ),
        };

        let outputs: &[&str] = if records.is_some() { &["stdout", "stderr"] } else { &[""] };
        let mut assembler = Assembler::new(context);
        assembler.set_streams(&outputs.iter().map(stream).collect::<Vec<_>>());
        if records.is_none() {
            assembler.use_own_times();
        }

        let mut lines = line_reader(context);
        let head = identity::head(&file)?;
        if !options.follow && options.encoding == EncodingChoice::Auto && Windows1252Evidence::of(&file)?.holds() {
            lines.assume(WINDOWS_1252);
        }
        if options.follow && options.encoding == EncodingChoice::Auto && options.job.is_none() {
            lines.detect_windows_1252();
        }
        lines.seek(&head, position.offset);

        let rules = if records.is_none() { options.own_times.as_ref() } else { None };
        Ok(Self {
            times: rules.map(|rules| FileTimes::new(context, rules, &file, position)).transpose()?,
            last_bytes: identity::before(&file, position.offset)?,
            file,
            watch: None,
            old_end: 0,
            zeros: Zeros::default(),
            head,
            offset: position.offset,
            assembler,
            context: Arc::clone(context),
            name: name.to_owned(),
            lines,
            line_count: if records.is_some() { None } else { position.lines },
            sent: position.sent.iter().copied().collect(),
            records,
            is_at_end: true,
        })
    }

    /// Reads once, at most up to the offset `end`, and moves `position` past the complete entries.
    pub(super) fn read(&mut self, shared: &mut Shared, end: u64, position: &mut FilePosition) -> io::Result<Read> {
        let known = self.last_bytes.len();
        let start = self.offset - known as u64;
        let wanted = known + end.saturating_sub(self.offset).min(Chunk::TARGET_BYTES as u64) as usize;
        let length = self.file.read_at(&mut shared.buffer[..wanted], start)?;
        let head = identity::head(&self.file)?;
        let is_same_head = head.starts_with(without_zeros(&self.head))
            && head.len() as u64 >= (start + length as u64).min(HEAD_BYTES as u64);

        if !is_same_head || !shared.buffer[..length].starts_with(&self.last_bytes) {
            return Ok(Read::Replaced);
        }

        position.set_head(&head);
        self.head = head;
        let written = known + self.written_length(&shared.buffer[known..length]);
        self.zeros.are_awaited = false;
        if written < length {
            // If data follows, the zeros are read again, because they may have been filled since.
            self.zeros.search(&self.file, start + length as u64)?;
        }

        if let Some(times) = &mut self.times
            && written > known
        {
            times.prepare(&self.context, &self.file, self.lines.offset(), self.is_at_end)?;
            times.take_over(&shared.handovers, position);
        }

        let used = known + self.push_bytes(&shared.buffer[known..written]);
        self.zeros.are_awaited &= used == written;
        self.offset = start + used as u64;
        shared.buffer[used.saturating_sub(MARK_BYTES)..used].clone_into(&mut self.last_bytes);
        self.is_at_end = self.offset >= end || length == known || self.zeros.are_awaited;
        self.push_lines(shared);
        self.advance(position, &shared.buffer[..used]);
        if let Some(times) = &self.times {
            shared.handovers.save(position, &times.own);
        }
        if self.is_at_end {
            self.lines.shrink();
        }
        Ok(if self.is_at_end { Read::End } else { Read::More })
    }

    /// The length of the next bytes without the zeros that may reach the end of the file.
    fn written_length(&self, bytes: &[u8]) -> usize {
        let choice = self.context.options.encoding;
        if choice == EncodingChoice::Raw || self.offset + bytes.len() as u64 <= self.zeros.last_data {
            return bytes.len();
        }

        // A character of UTF-16 may end in a zero.
        let unit = lines::newline_of(&self.head, choice).len() as u64;
        let end = (self.offset + without_zeros(bytes).len() as u64).next_multiple_of(unit);
        bytes.len().min((end - self.offset) as usize)
    }

    /// Passes bytes to the line reader, except the zeros that a writer leaves before its lines
    /// after a truncation. Returns how many are used.
    fn push_bytes(&mut self, mut bytes: &[u8]) -> usize {
        let choice = self.context.options.encoding;
        if choice != EncodingChoice::Raw && lines::newline_of(&self.head, choice).len() == 1 {
            let zeros = bytes.iter().take_while(|byte| **byte == 0).count();
            if zeros > 0 && self.lines.unfinished().is_empty() && (self.offset > 0 || bytes.starts_with(HOLE)) {
                self.lines.seek(&self.head, self.offset + zeros as u64);
                return zeros;
            }
            if let Some(newline) = memchr::memmem::find(bytes, b"\n\0") {
                bytes = &bytes[..=newline];
            }
        }

        self.assembler.chunk.reserve(bytes.len() + self.lines.unfinished().len());
        self.lines.push_bytes(bytes);
        bytes.len()
    }

    fn push_lines(&mut self, shared: &mut Shared) {
        shared.next_time = shared.next_time.max(Timestamp::now().0);
        while let Ok(Some(line)) = self.lines.next_line() {
            let start = line.source.start;
            let end = line.source.end;
            if self.push_record(&line) {
                continue;
            }

            self.line_count = self.line_count.map(|count| count + 1);
            while self.sent.pop_front_if(|range| range.end <= start).is_some() {}
            let sent = self.sent.front().filter(|range| range.start <= start);
            let next_time = self.times.as_mut().map_or(&mut shared.next_time, |times| &mut times.next_fallback);
            let time = match sent {
                Some(range) => range.time.saturating_add_unsigned(start - range.start),
                None => *next_time,
            };

            *next_time += (end - start).min(MAX_TIME_STEP) as i64;
            let mut mark = TimedRange { start, end, time, ends_entry: false, is_after_pause: false };
            let mut time = Timestamp(time);
            if let Some(times) = &mut self.times {
                if let Some(range) = sent {
                    times.own.repeat(range.is_after_pause);
                }
                times.reach(&self.context, &self.file, start);
                time = times.next(&line.text, time);
                if times.own.is_after_pause() {
                    mark = TimedRange { time: time.0, is_after_pause: true, ..mark };
                }
                if !self.context.is_resumed && Some(time) < self.context.start.since {
                    continue;
                }
            }

            self.assembler.next_detail = self.line_count.map(Detail::LineNumber);
            self.assembler.push(0, time, &line.text, line.size(), mark);
            if sent.is_some_and(|range| range.ends_entry && range.end == end) {
                self.assembler.release_all();
            }
        }

        report_encoding(&self.context, &self.name, &mut self.lines);
        if let Some(times) = &mut self.times {
            times.check_lag(self.is_at_end);
            report_times(&self.context, &self.name, &mut times.own);
        }
    }

    /// Returns false if the line is plain text.
    fn push_record(&mut self, line: &Line) -> bool {
        let Some(records) = &mut self.records else { return false };
        let Some(Record { time, output, text, is_last_piece }) = Record::parse(&line.text) else { return false };
        if records.latest.0 != time {
            records.latest = (time, line.source.start);
        }

        let (pieces, start) = &mut records.pieces[output];
        if pieces.time.is_none() {
            *start = line.source.start;
        }
        pieces.add(time, &text, self.context.options.max_line_bytes);
        // At a rotation, containerd may stamp the first piece later than the lines that follow.
        pieces.time = pieces.time.min(Some(time));
        if is_last_piece {
            self.complete_record(output);
        }
        true
    }

    /// Completes the lines whose last piece is missing, as at the end of a container.
    pub(super) fn complete_records(&mut self) {
        for output in 0..2 {
            self.complete_record(output);
        }
    }

    fn complete_record(&mut self, output: usize) {
        let Some(records) = &mut self.records else { return };
        let (pieces, start) = &mut records.pieces[output];
        let since = if self.context.is_resumed { None } else { self.context.start.since };

        if let Some(time) = pieces.time.take().filter(|time| Some(*time) >= since) {
            // The range is empty, because a record's own time need not be saved.
            let mark = TimedRange { start: *start, end: *start, time: 0, ends_entry: false, is_after_pause: false };
            self.assembler.release_before(time);
            self.assembler.push(output, records.times[output].next(time), &pieces.text, pieces.size, mark);
        }

        pieces.text.clear();
        pieces.size = 0;
    }

    /// Returns true if bytes were read that are not in a complete entry.
    pub(super) fn has_unfinished(&self) -> bool {
        self.complete_offset() < self.offset
    }

    /// Returns true if lines or pieces wait for the rest of their entry.
    pub(super) fn holds_lines(&self) -> bool {
        let mut pieces = self.records.iter().flat_map(|records| &records.pieces);
        self.assembler.held_lines() > 0 || pieces.any(|(pieces, _)| pieces.time.is_some())
    }

    /// Completes the last line, although it has no newline.
    pub(super) fn finish(&mut self, shared: &mut Shared) {
        // The rest of the line may still come, and then has the same number.
        let line_count = self.line_count;
        self.lines.end();
        self.push_lines(shared);
        self.line_count = line_count;
        self.lines.seek(&self.head, self.offset);
        self.complete_records();
        self.assembler.release_all();
    }

    /// Continues the entries that the file before this one has left unfinished. They hold the
    /// position at the start of this file until they are complete.
    #[cfg(feature = "kubernetes")]
    pub(super) fn take_over(&mut self, previous: &mut Self, shared: &mut Shared) {
        previous.lines.end();
        previous.push_lines(shared);
        previous.lines.seek(&previous.head, previous.offset);

        let mark = TimedRange { start: 0, end: 0, time: 0, ends_entry: false, is_after_pause: false };
        self.assembler.take_over(&mut previous.assembler, mark);
        std::mem::swap(&mut self.records, &mut previous.records);
        if let Some(Records { pieces, latest: (_, first_with_latest_time), .. }) = &mut self.records {
            *first_with_latest_time = 0;
            for (_, start) in pieces {
                *start = 0;
            }
        }
    }

    /// The offset before which all lines are in complete entries.
    fn complete_offset(&self) -> u64 {
        let mut offset = self.assembler.held().map(|mark| mark.start).fold(self.lines.offset(), u64::min);
        let Some(records) = &self.records else { return offset };

        for (pieces, start) in &records.pieces {
            if pieces.time.is_some() {
                offset = offset.min(*start);
            }
        }

        // Equal times are numbered from the first of them on.
        if !self.is_at_end {
            let (_, first_with_latest_time) = records.latest;
            offset = offset.min(first_with_latest_time);
        }
        offset
    }

    /// Moves the position. `recent` are the bytes before the next read.
    fn advance(&self, position: &mut FilePosition, recent: &[u8]) {
        position.times = self.times.as_ref().and_then(|times| times.known(self.lines.offset()));
        let offset = self.complete_offset();
        if offset <= position.offset {
            return;
        }

        // The bytes of the mark are read from the file only if `recent` lacks them.
        let mark_bytes = offset.min(MARK_BYTES as u64) as usize;
        let end = recent.len().checked_sub((self.offset - offset) as usize);
        position.mark = match end {
            Some(end) if end >= mark_bytes => xxh3_64(&recent[end - mark_bytes..end]),
            _ => xxh3_64(&identity::before(&self.file, offset).unwrap_or_default()),
        };
        position.offset = offset;
        position.lines = self.line_count.map(|count| count.saturating_sub(self.assembler.held_lines() as u64));
    }

    /// Removes the complete entries, and returns them with their times. Moves `position` past them.
    pub(super) fn take(&mut self, position: &mut FilePosition) -> (Chunk, Vec<TimedRange>) {
        self.advance(position, &self.last_bytes);
        let (mut chunk, mut ranges) = self.assembler.take();
        ranges.retain(|range| range.start < range.end);
        ranges.dedup_by(|next, range| {
            let continues = next.is_after_pause == range.is_after_pause
                && next.time.wrapping_sub_unsigned(next.start) == range.time.wrapping_sub_unsigned(range.start);
            if continues {
                range.end = next.end;
            }
            continues
        });
        ranges.shrink_to_fit();
        if let Some(last) = ranges.last_mut() {
            last.ends_entry = true;
            chunk.is_undated =
                last.end <= self.old_end && !self.times.as_ref().is_some_and(|times| times.own.has_time());
        }
        (chunk, ranges)
    }
}
