//! Sends the lines of one compressed file that is not followed. Offsets are those in its text.

use std::collections::VecDeque;
use std::io::{self, Read as _};
use std::ops::Range;
use std::sync::Arc;

use encoding_rs::WINDOWS_1252;
use tailwater_model::Timestamp;
use tailwater_model::format::format_count;
use tokio::runtime::Handle;

use super::identity::inode;
use super::packed::Packed;
use super::times::Handovers;
use crate::assembler::Assembler;
use crate::checkpoint::{Position, StoredText};
use crate::lines::EncodingChoice;
use crate::pipe::{READ_BYTES, line_reader, report_encoding, report_times};
use crate::unpack::{examine, last_write, unpack};
use crate::{Lookahead, NoticeKind, OwnTimes, Progress};

/// The use of a line. All lines of a chunk have the same.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Use {
    Skip,
    /// It is stored, and is printed again.
    Repeat,
    /// It is new, but older than the history that the user asked for.
    Backlog,
    Send,
}

/// One pass through a file.
pub(super) struct Reading<'a> {
    file: &'a Packed,
    key: &'a Arc<str>,
    text: StoredText,
    /// The offset of the first line that `--tail` selects.
    tail_start: u64,
    /// The end of the last line that was read.
    offset: u64,
    lines: u64,
    present_use: Use,
    /// Its marks are the offsets of lines.
    assembler: Assembler<u64>,
}

impl<'a> Reading<'a> {
    /// Sends the lines that are not `stored`. Reports a failure, and returns false then.
    pub(super) fn run(
        file: &'a Packed,
        key: &'a Arc<str>,
        content: (u64, u64),
        stored: Option<Range<u64>>,
        handovers: &mut Handovers,
    ) -> bool {
        let context = &file.context;
        let service = file.stream_service();
        let filename = file.log.as_ref().map_or_else(|| file.path.to_string_lossy(), |log| log.path.as_str().into());
        let labels = [("service_name", &*service), ("job", "files"), ("filename", &filename)];
        let mut assembler = Assembler::new(context);
        assembler.set_streams(&[context.stream(&file.name, &labels, &[])]);
        assembler.use_own_times();

        let is_first_start = stored.is_none() && !context.is_resumed;
        let Range { start: first, end: offset } = stored.unwrap_or_default();
        let text = StoredText { content, first, offset };
        let mut reading =
            Self { file, key, text, tail_start: 0, offset: 0, lines: 0, present_use: Use::Skip, assembler };

        let Err(error) = reading.read(is_first_start, handovers) else { return true };
        let mut text = format!("{error}; {} read", format_count(reading.lines, "line"));
        if file.log.is_some() {
            text = format!("{}: {text}", file.path.display());
        }
        context.sink.notify(NoticeKind::Error, &file.name, text);
        false
    }

    fn read(&mut self, is_first_start: bool, handovers: &mut Handovers) -> io::Result<()> {
        let packed = self.file;
        let context = &packed.context;
        let options = &context.options;
        let file = packed.open()?;
        let mut reader = line_reader(context).skipping_holes();
        if examine(&file)? && options.encoding == EncodingChoice::Auto {
            reader.assume(WINDOWS_1252);
        }

        if let Some(lines) = options.start.tail.filter(|_lines| is_first_start || options.repeats_history) {
            self.tail_start = self.tail_offset(lines)?;
        }
        if is_first_start {
            self.text.first = self.tail_start;
            self.text.offset = self.tail_start;
        }

        let mut content = unpack(&file)?;
        let mut times = options.own_times.clone().map(OwnTimes::for_several_inputs);
        let first_time = Timestamp::now();
        let last_write = last_write(&packed.metadata);
        if let Some((times, rules)) = times.as_mut().zip(options.own_times.as_ref()) {
            times.adopt(&Lookahead::new(rules, options.encoding, last_write).read(packed.text()?));
            if let Some(earlier) = packed.log.as_ref().and_then(|log| handovers.last_of(log)) {
                times.continue_after(earlier);
            }
        }

        let mut bytes = Vec::new();

        while !context.sink.is_stopped() {
            bytes.clear();
            let read = content.by_ref().take(2 * READ_BYTES as u64).read_to_end(&mut bytes);
            reader.push_bytes(&bytes);
            if matches!(read, Ok(0)) {
                reader.end();
            }
            if let Some(times) = &mut times {
                times.look_ahead(&bytes, options.encoding, last_write);
            }

            while let Some(line) = reader.next_line().map_err(io::Error::other)? {
                let mut time = packed
                    .sent_time(line.source.start)
                    .unwrap_or(Timestamp(first_time.0.saturating_add_unsigned(self.lines)));
                let mut written = last_write;
                if let Some(times) = &mut times {
                    time = times.next_or_last_write(&line.text, last_write);
                    written = time;
                }

                // `--since` limits only the first start, and the history that is printed.
                let is_old = Some(written) < options.start.since;
                let next_use = if is_old && is_first_start { Use::Skip } else { self.use_of(&line.source, is_old) };
                self.change_use(next_use);
                self.lines += 1;
                self.offset = line.source.end;
                if self.present_use != Use::Skip {
                    self.assembler.push(0, time, &line.text, line.size(), line.source.start);
                }
            }

            report_encoding(context, &packed.name, &mut reader);
            if let Some(times) = &mut times {
                report_times(context, &packed.name, times);
                if let Some(log) = &packed.log {
                    handovers.save(log, times);
                }
            }
            if !matches!(read, Ok(1..)) {
                if options.repeats_history {
                    self.text.first = self.text.first.min(self.tail_start);
                }
                self.assembler.release_all();
                self.send();
                return read.map(drop);
            }
            self.send();
        }
        Ok(())
    }

    /// The offset of the last `lines` lines.
    fn tail_offset(&self, lines: u64) -> io::Result<u64> {
        let mut content = unpack(self.file.open()?)?;
        let mut reader = line_reader(&self.file.context).skipping_holes();
        let mut ends = VecDeque::from([0]);
        let mut buffer = vec![0; READ_BYTES];

        loop {
            // The pass that sends the lines reports a truncation.
            let read = content.read(&mut buffer);
            match read {
                Ok(0) => reader.end(),
                Ok(length) => reader.push_bytes(&buffer[..length]),
                Err(_) => {}
            }

            while let Some(line) = reader.next_line().map_err(io::Error::other)? {
                ends.push_back(line.source.end);
                if ends.len() as u64 - 1 > lines {
                    ends.pop_front();
                }
            }
            if !matches!(read, Ok(1..)) {
                return Ok(ends.pop_front().unwrap_or(0));
            }
        }
    }

    fn use_of(&self, line: &Range<u64>, is_old: bool) -> Use {
        let is_selected = line.end > self.tail_start && !(is_old && self.file.context.options.repeats_history);
        if line.end > self.text.offset {
            return if is_selected { Use::Send } else { Use::Backlog };
        }
        if !is_selected || !self.file.context.options.repeats_history {
            return Use::Skip;
        }
        if line.end > self.text.first { Use::Repeat } else { Use::Send }
    }

    fn change_use(&mut self, next: Use) {
        if next != self.present_use {
            self.assembler.release_all();
            self.send();
            self.present_use = next;
        }
    }

    /// Sends the complete entries, with the position after them.
    fn send(&mut self) {
        let context = &self.file.context;
        let (mut chunk, _) = self.assembler.take();
        let offset = self.assembler.held().next().unwrap_or(self.offset).max(self.text.offset);
        let (length, hash) = self.text.content;
        let position = Position::Lines {
            path: self.file.path.to_string_lossy().into_owned(),
            inode: inode(&self.file.metadata),
            lines: if offset == length { hash } else { 0 },
            text: Some(StoredText { offset, ..self.text }),
        };

        chunk.is_undated = context.options.own_times.is_none();
        chunk.stored_from = (self.present_use == Use::Repeat).then_some(Timestamp::MIN);
        chunk.backlog_until = (self.present_use == Use::Backlog).then_some(Timestamp::MAX);
        chunk.progress = Progress::to(self.key, position);
        context.sink.send(chunk);
        Handle::current().block_on(context.sink.room());
    }
}
