//! Reads the compressed files among those that are not followed. Their position is a number of
//! lines.
//!
//! Invariant: the compressed copy of a file that has a position is not sent, because the reader of
//! that file accounts for its lines.

use std::collections::{HashMap, HashSet};
use std::fs::{File, Metadata};
use std::io::{self, Read as _, Seek as _};
use std::path::Path;
use std::sync::Arc;

use encoding_rs::WINDOWS_1252;
use tailwater_model::Timestamp;
use tailwater_model::format::format_count;
use tokio::runtime::Handle;

use super::compressed::{Known, key_prefix, saved};
use super::identity::{self, HEAD_BYTES};
use super::service::service_name;
use super::{KEY_PREFIX, Pattern};
use crate::assembler::Assembler;
use crate::checkpoint::{FilePosition, Inode, Position};
use crate::context::Context;
use crate::lines::EncodingChoice;
use crate::pipe::{READ_BYTES, line_reader, report_encoding, report_times};
use crate::unpack::{Packing, examine, last_write, unpack};
use crate::{NoticeKind, OwnTimes, Progress, Sink};

/// The position of a file of which no line is to be sent.
const ALL_LINES: u64 = u64::MAX;

/// Returns true if a file with this beginning is read here.
pub(super) fn is_read(context: &Context, head: &[u8]) -> bool {
    !context.options.follow && context.options.job.is_none() && Packing::of(head).is_some_and(Packing::is_supported)
}

pub(crate) struct PackedFiles {
    sources: Vec<(Pattern, Arc<Context>)>,
    /// The positions of uncompressed files at the start of this run.
    plain: Vec<FilePosition>,
}

impl PackedFiles {
    pub(crate) fn new(sink: &Sink, sources: &[(Pattern, Arc<Context>)]) -> Self {
        let plain = sink.checkpoints.with_prefix(KEY_PREFIX).into_iter().filter_map(|(_, position)| match position {
            Position::File(file) if file.offset > 0 => Some(file),
            _ => None,
        });
        let sources = sources.iter().filter(|(_, context)| !context.options.follow);
        Self { sources: sources.cloned().collect(), plain: plain.collect() }
    }

    /// Reads each file once, the oldest first. It blocks.
    pub(crate) fn run(self) {
        let mut seen = HashSet::new();
        for (pattern, context) in &self.sources {
            let mut known = saved(context);
            let mut files = pattern.list().files;
            let has_files = !files.is_empty();
            files.sort_by_key(|(_, metadata)| identity::modified(metadata));

            for (path, metadata) in files {
                let inode = identity::inode(&metadata);
                if !context.sink.is_stopped() && seen.insert(inode) {
                    self.visit(context, &pattern.name_of(&path), &path, &metadata, &known);
                }
                known.remove(&inode);
            }

            if has_files {
                for gone in known.values() {
                    context.sink.send(Progress::removal(&gone.key));
                }
            }
        }
    }

    fn visit(
        &self,
        context: &Arc<Context>,
        name: &str,
        path: &Path,
        metadata: &Metadata,
        known: &HashMap<Inode, Known>,
    ) {
        // The reader of uncompressed files reports those that cannot be opened.
        let Ok(file) = File::open(path) else { return };
        if !identity::head(&file).is_ok_and(|head| is_read(context, &head)) {
            return;
        }

        let inode = identity::inode(metadata);
        let known = known.get(&inode);
        let new_key = || format!("{}{:016x}", key_prefix(context), fastrand::u64(..)).into();
        let mut reading = Reading {
            context,
            name,
            path,
            inode,
            key: known.map_or_else(new_key, |known| Arc::clone(&known.key)),
            last_write: last_write(metadata),
            sent: known.map_or_else(|| if self.is_copy(&file) { ALL_LINES } else { 0 }, |known| known.sent_lines),
            lines: 0,
        };

        if let Err(error) = reading.read(&file) {
            let text = format!("{error}; {} read", format_count(reading.lines, "line"));
            context.sink.notify(NoticeKind::Error, name, text);
        }
    }

    fn is_copy(&self, file: &File) -> bool {
        let mut head = Vec::new();
        let _reported_by_the_reader = unpack(file).and_then(|text| text.take(HEAD_BYTES as u64).read_to_end(&mut head));
        self.plain.iter().any(|position| position.head.0 > 0 && position.has_head(&head))
    }
}

/// One pass through a file.
struct Reading<'a> {
    context: &'a Arc<Context>,
    name: &'a str,
    path: &'a Path,
    inode: Inode,
    key: Arc<str>,
    last_write: Timestamp,
    /// Lines that earlier runs have sent.
    sent: u64,
    lines: u64,
}

impl Reading<'_> {
    fn read(&mut self, mut file: &File) -> io::Result<()> {
        let context = self.context;
        let options = &context.options;
        let mut assembler = self.assembler();
        if self.sent == ALL_LINES && !options.repeats_history {
            self.send(&mut assembler);
            return Ok(());
        }

        file.rewind()?;
        let mut reader = line_reader(context).skipping_holes();
        if examine(file)? && options.encoding == EncodingChoice::Auto {
            reader.assume(WINDOWS_1252);
        }

        let mut content = unpack(file)?;
        let mut times = options.own_times.clone().map(OwnTimes::for_several_inputs);
        let first_time = Timestamp::now();
        let since = options.start.since;
        let mut bytes = Vec::new();

        while !context.sink.is_stopped() {
            bytes.clear();
            let read = content.by_ref().take(2 * READ_BYTES as u64).read_to_end(&mut bytes);
            let is_last = !matches!(read, Ok(1..));
            reader.push_bytes(&bytes);
            if matches!(read, Ok(0)) {
                reader.end();
            }
            if let Some(times) = &mut times {
                times.look_ahead(&bytes, options.encoding, self.last_write);
            }

            while let Some(line) = reader.next_line().map_err(io::Error::other)? {
                let mut time = Timestamp(first_time.0.saturating_add_unsigned(self.lines));
                let mut written = self.last_write;
                if let Some(times) = &mut times {
                    time = times.next_or_last_write(&line.text, self.last_write);
                    written = time;
                }

                self.lines += 1;
                if (self.lines > self.sent || options.repeats_history) && Some(written) >= since {
                    assembler.push(0, time, &line.text, line.size(), self.lines - 1);
                }
                if self.lines == self.sent {
                    assembler.release_all();
                    self.send(&mut assembler);
                }
            }

            report_encoding(context, self.name, &mut reader);
            if let Some(times) = &mut times {
                report_times(context, self.name, times);
            }
            if is_last {
                assembler.release_all();
                self.send(&mut assembler);
                return read.map(drop);
            }
            self.send(&mut assembler);
        }
        Ok(())
    }

    /// An assembler whose marks count the lines before each line.
    fn assembler(&self) -> Assembler<u64> {
        let service = service_name(self.path);
        let filename = self.path.to_string_lossy();
        let labels = [("service_name", &*service), ("job", "files"), ("filename", &filename)];

        let mut assembler = Assembler::new(self.context);
        assembler.set_streams(&[self.context.stream(self.name, &labels, &[])]);
        assembler.use_own_times();
        assembler
    }

    /// Sends the complete entries. They are all stored already, or none is.
    fn send(&self, assembler: &mut Assembler<u64>) {
        let (mut chunk, _) = assembler.take();
        let lines = assembler.held().next().unwrap_or(self.lines).max(self.sent);
        let path = self.path.to_string_lossy().into_owned();

        chunk.is_undated = self.context.options.own_times.is_none();
        chunk.stored_from = (self.lines <= self.sent).then_some(Timestamp::MIN);
        chunk.progress = Progress::to(&self.key, Position::Lines { path, inode: self.inode, lines });
        self.context.sink.send(chunk);
        Handle::current().block_on(self.context.sink.room());
    }
}
