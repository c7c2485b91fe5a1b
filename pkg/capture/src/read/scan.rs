//! Scans over the entries of a capture.
//!
//! ```text
//! files ─▶ chunks ─▶ worker 1 … n: parse, filter, collect ─▶ results, in the order of the chunks
//! ```
//!
//! Invariants: results do not depend on the number of workers, and at most three chunks per worker
//! are in memory. Nothing is read ahead of a chunk with a long line.

use std::borrow::Cow;
use std::io;
use std::str::Utf8Chunk;
use std::sync::mpsc::sync_channel;

use super::chunks::{Chunks, has_whole_frames};
use super::filter::{Filter, FilterRunner};
use super::losses::Damage;
use super::{Capture, DataFile};
use crate::format::entry::{Entry, Stream};
use crate::format::index::{Summary, Tally};
use crate::format::open_regular;
use crate::format::parse::{InvalidLine, MAX_ENTRY_BYTES, Parser, is_too_long};
use crate::format::time::Time;
use crate::{Error, ErrorKind, Progress};

/// One thread decompresses for all workers, and cannot feed more.
const MAX_WORKERS: usize = 8;
/// The number of jobs that stands for one per core.
pub(crate) const ALL_CORES: usize = 0;
/// A larger chunk has a long line. It is the only one of its size in memory.
const MAX_USUAL_CHUNK_BYTES: usize = 3 << 20;
/// Captures up to this size are counted from their data, which takes a few milliseconds.
const MAX_VERIFIED_BYTES: u64 = 64 << 10;
/// The label of lines that `--salvage` keeps.
const UNREADABLE_LABEL: &str = "_unreadable";

/// The lines of a chunk that a reader parses.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Parsing {
    AllLines,
    /// Lines that cannot match are skipped, and so not checked for damage.
    Candidates,
}

impl Parsing {
    /// A file without an index entry may be torn, so all its lines are checked.
    fn of(file: &DataFile) -> Self {
        if file.index.is_some() { Self::Candidates } else { Self::AllLines }
    }
}

/// Parses and filters the lines of chunks.
pub(crate) struct LineReader<'f> {
    parser: Parser,
    runner: FilterRunner<'f>,
    /// The time of salvaged lines: that of the entry before.
    last_time: Time,
}

impl<'f> LineReader<'f> {
    pub(crate) fn new(filter: &'f Filter, time: Time) -> Self {
        Self { parser: Parser::default(), runner: FilterRunner::new(filter), last_time: time }
    }

    /// Passes on the selected entries.
    pub(crate) fn read(
        &mut self,
        chunk: &[u8],
        parsing: Parsing,
        damage: &mut Damage,
        each: &mut impl FnMut(&Entry<'_>),
    ) {
        let chunk = chunk.strip_prefix("\u{feff}".as_bytes()).unwrap_or(chunk);
        if chunk.len() > MAX_ENTRY_BYTES {
            return self.read_long_lines(chunk, damage, each);
        }

        let filter = self.runner.filter;
        let (Parsing::Candidates, Some(candidates)) = (parsing, &filter.candidates) else {
            let text = to_text(chunk);
            let mut start = 0;
            for end in memchr::memchr2_iter(b'\n', b'\r', text.as_bytes()).chain([text.len()]) {
                self.read_line(&text[start..end], damage, each);
                start = end + 1;
            }
            return;
        };

        let mut from = 0;
        while let Some(found) = candidates.find_at(chunk, from) {
            let start = memchr::memrchr2(b'\n', b'\r', &chunk[..found.start()]).map_or(0, |at| at + 1);
            from = memchr::memchr2(b'\n', b'\r', &chunk[found.end()..]).map_or(chunk.len(), |at| found.end() + at);
            self.read_line(&to_text(&chunk[start..from]), damage, each);
        }
    }

    #[cold]
    fn read_long_lines(&mut self, chunk: &[u8], damage: &mut Damage, each: &mut impl FnMut(&Entry<'_>)) {
        let mut start = 0;
        for end in memchr::memchr2_iter(b'\n', b'\r', chunk).chain([chunk.len()]) {
            let line = &chunk[start..end];
            start = end + 1;

            if is_too_long(line) {
                let beginning = to_text(&line[..200]);
                damage.add_unreadable(&format!("(longer than {} MiB) {beginning}", MAX_ENTRY_BYTES >> 20));
            } else {
                self.read_line(&to_text(line), damage, each);
            }
        }
    }

    #[inline]
    fn read_line(&mut self, line: &str, damage: &mut Damage, each: &mut impl FnMut(&Entry<'_>)) {
        if line.trim_ascii_start().is_empty() {
            return;
        }
        match self.parser.parse(line) {
            Ok(entry) => {
                self.last_time = entry.time;
                self.runner.pass(&entry, each);
            }
            Err(InvalidLine { entry, .. }) => {
                let text = if entry.line.is_empty() { line } else { entry.line };
                damage.add_unreadable(text);
                if self.runner.filter.salvages {
                    let labels = entry.stream.labels.iter().chain([(UNREADABLE_LABEL, "true")]);
                    let stream = Stream::new(labels.map(|(name, value)| (name.into(), value.into())).collect());
                    self.runner.pass(&Entry { time: self.last_time, stream: &stream, line: text, ..entry }, each);
                }
            }
        }
    }
}

/// Each byte that is no UTF-8 becomes U+FFFD.
pub(crate) fn to_text(bytes: &[u8]) -> Cow<'_, str> {
    if let Ok(text) = simdutf8::basic::from_utf8(bytes) {
        return Cow::Borrowed(text);
    }

    let mut text = String::with_capacity(text_len(bytes));
    for part in bytes.utf8_chunks() {
        text.push_str(part.valid());
        text.extend(std::iter::repeat_n('\u{fffd}', part.invalid().len()));
    }
    Cow::Owned(text)
}

/// The length of the result of [`to_text`].
pub(crate) fn text_len(bytes: &[u8]) -> usize {
    let size = |part: Utf8Chunk<'_>| part.valid().len() + part.invalid().len() * '\u{fffd}'.len_utf8();
    bytes.utf8_chunks().map(size).sum()
}

/// Lines of a file, and what is made of them.
pub(crate) struct Part<T> {
    /// Index into [`Capture::files`].
    pub(crate) file: usize,
    /// Uncompressed.
    pub(crate) bytes: u64,
    pub(crate) value: T,
}

impl Capture {
    /// Calls `each` for the selected entries, in reading order and on this thread.
    ///
    /// # Errors
    /// A file may not be read, or `each` fails.
    pub fn for_each(
        &self,
        filter: &Filter,
        mut each: impl FnMut(&Entry<'_>) -> Result<(), Error>,
    ) -> Result<(), Error> {
        self.for_each_in(filter, self.selected_files(filter), |_, entry| each(entry))
    }

    /// Like [`Self::for_each`], for some files, and with the number of the file.
    pub(crate) fn for_each_in(
        &self,
        filter: &Filter,
        files: impl IntoIterator<Item = usize>,
        mut each: impl FnMut(usize, &Entry<'_>) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let mut reader = LineReader::new(filter, self.metadata.started.unwrap_or_default());
        for file in files {
            self.read_file(file, |chunk| {
                let mut damage = Damage::default();
                let mut result = Ok(());
                reader.read(&chunk, Parsing::of(&self.files[file]), &mut damage, &mut |entry| {
                    if result.is_ok() {
                        result = each(file, entry);
                    }
                });
                self.add_damage(file, damage);
                result
            })?;
        }
        Ok(())
    }

    /// The files in which the filter may select entries.
    pub(crate) fn selected_files(&self, filter: &Filter) -> Vec<usize> {
        let is_selected =
            |file: &usize| self.files[*file].reliable_index().is_none_or(|index| filter.may_select(index));
        (0..self.files.len()).filter(is_selected).collect()
    }

    /// Collects the selected entries of each chunk into a `T`, on `jobs` threads or [`ALL_CORES`].
    ///
    /// # Errors
    /// A file may not be read, or `merge` fails.
    pub(crate) fn scan<T: Default + Send>(
        &self,
        filter: &Filter,
        files: &[usize],
        jobs: usize,
        collect: impl Fn(&mut T, &Entry<'_>) + Sync,
        mut merge: impl FnMut(Part<T>) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let jobs = if jobs == ALL_CORES { std::thread::available_parallelism().map_or(1, usize::from) } else { jobs };

        std::thread::scope(|scope| {
            let mut inputs = Vec::new();
            let mut outputs = Vec::new();
            for _ in 0..jobs.min(MAX_WORKERS) {
                let (input, chunks) = sync_channel::<(usize, Vec<u8>)>(1);
                let (results, output) = sync_channel(1);
                inputs.push(input);
                outputs.push(output);

                let collect = &collect;
                scope.spawn(move || {
                    let mut reader = LineReader::new(filter, Time::default());
                    for (file, chunk) in chunks {
                        let data_file = &self.files[file];
                        let first_time = data_file.index.as_ref().map(|index| index.from);
                        reader.last_time = first_time.or(self.metadata.started).unwrap_or_default();

                        let mut value = T::default();
                        let mut damage = Damage::default();
                        reader
                            .read(&chunk, Parsing::of(data_file), &mut damage, &mut |entry| collect(&mut value, entry));

                        let part = Part { file, bytes: chunk.len() as u64, value };
                        if chunk.len() > MAX_USUAL_CHUNK_BYTES {
                            // The parser would keep buffers of the size of the long line.
                            reader = LineReader::new(filter, Time::default());
                        }

                        drop(chunk);
                        if results.send((part, damage)).is_err() {
                            break;
                        }
                    }
                });
            }

            let (long_chunk_done, long_chunks_done) = sync_channel(1);

            // Chunks are dealt out and collected in turns, which keeps their order.
            let reading = scope.spawn(move || {
                let mut turns = inputs.iter().cycle();
                for &file in files {
                    self.read_file(file, |chunk| {
                        let is_long = chunk.len() > MAX_USUAL_CHUNK_BYTES;
                        let mut sent = turns.next().and_then(|input| input.send((file, chunk)).ok());
                        if is_long && sent.is_some() {
                            sent = long_chunks_done.recv().ok();
                        }
                        sent.ok_or_else(|| Error::failed("a scan thread has ended"))
                    })?;
                }
                Ok(())
            });

            for (part, damage) in outputs.iter().cycle().map_while(|output| output.recv().ok()) {
                self.add_damage(part.file, damage);

                let is_long = part.bytes > MAX_USUAL_CHUNK_BYTES as u64;
                merge(part)?;
                if is_long {
                    let _reader_has_ended = long_chunk_done.send(());
                }
            }

            drop(outputs);
            drop(long_chunk_done);
            reading.join().unwrap_or_else(|_| Err(Error::failed("a scan thread has ended")))
        })
    }

    /// Passes on the chunks of a file, and records its damage.
    fn read_file(&self, file: usize, mut each: impl FnMut(Vec<u8>) -> Result<(), Error>) -> Result<(), Error> {
        let DataFile { name, index, .. } = &self.files[file];
        self.findings.lock().files.remove(name);

        let before: u64 = self.files[..file].iter().map(|earlier| earlier.stored_bytes).sum();
        let progress = Progress { action: "reading", subject: &self.shown, done: before, total: self.stored_bytes() };

        let mut lines = 0;
        let cause = match Chunks::open(&self.folder, name, 0) {
            Ok(mut chunks) => {
                while let Some(chunk) = chunks.next() {
                    lines += memchr::memchr_iter(b'\n', &chunk).count() as u64;
                    each(chunk)?;
                    Progress { done: before + chunks.stored_position(), ..progress }.report();
                }

                // A running writer may be in the middle of a line.
                let rest = chunks.rest();
                if !rest.is_empty() && (!self.is_live || index.is_some()) {
                    lines += rest.split(|byte| *byte == b'\r').count() as u64;
                    each(rest)?;
                }
                chunks.damage
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => Some("the file was deleted meanwhile".to_owned()),
            Err(error) => match Error::at(&self.folder.join(name))(error) {
                error if error.kind == ErrorKind::Permission => return Err(error),
                error => Some(error.to_string()),
            },
        };

        let missing_lines = index.as_ref().map_or(0, |index| index.lines.saturating_sub(lines));
        if cause.is_some() || missing_lines > 0 {
            let mut findings = self.findings.lock();
            let damage = findings.files.entry(name.clone()).or_default();
            damage.cause = cause;
            damage.missing_lines = missing_lines;
        }
        Ok(())
    }

    pub(crate) fn add_damage(&self, file: usize, damage: Damage) {
        if !damage.is_empty() {
            self.findings.lock().files.entry(self.files[file].name.clone()).or_default().add(damage);
        }
    }

    /// The summary of each file: from the index if nothing speaks against it, else from the data.
    /// Only the first call decides about `verifies`.
    pub(crate) fn summaries(&self, verifies: bool) -> Result<&[Summary], Error> {
        if let Some(summaries) = self.summaries.get() {
            return Ok(summaries);
        }

        let verifies = verifies || self.stored_bytes() <= MAX_VERIFIED_BYTES;

        let mut summaries = Vec::new();
        let mut unknown = Vec::new();
        for (number, file) in self.files.iter().enumerate() {
            match file.reliable_index() {
                Some(index) if !verifies && self.has_indexed_size(file) => summaries.push(index.summary()),
                _ => {
                    summaries.push(Summary::default());
                    unknown.push(number);
                }
            }
        }

        let mut label_bytes = 0;
        self.scan(&Filter::default(), &unknown, ALL_CORES, Tally::add, |part| {
            let summary = &mut summaries[part.file];
            label_bytes -= summary.label_bytes;
            summary.add(&part.value, part.bytes);

            if label_bytes + summary.label_bytes > self.label_memory {
                summary.give_up_labels();
            }
            label_bytes += summary.label_bytes;
            Ok(())
        })?;
        Ok(self.summaries.get_or_init(|| summaries))
    }

    /// Finds files that are cut off, without decompressing them.
    fn has_indexed_size(&self, file: &DataFile) -> bool {
        let Some(index) = &file.index else { return false };
        if file.is_plain() {
            return index.bytes == file.stored_bytes;
        }
        if let Some(size) = index.stored_bytes {
            return size == file.stored_bytes;
        }

        let opened = open_regular(&self.folder.join(&file.name));
        opened.and_then(|file| has_whole_frames(&file)).unwrap_or(false)
    }
}
