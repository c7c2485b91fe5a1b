//! A known file through its life: growing, rotated, closed, truncated or deleted.

use std::fs::File;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use tailwater_model::Timestamp;
use tokio::runtime::Handle;
use tokio::time::Instant;

use super::changes::Changes;
use super::identity::{self, Version};
use super::pattern::{Pattern, without_rotation};
use super::reader::{FileReader, Read, Shared, has_records};
use crate::checkpoint::{FilePosition, Position};
use crate::context::Context;
use crate::scrape::FileGauges;
use crate::{NoticeKind, Progress, Start, lines};

/// Silence after which the last line of a rotated or deleted file is complete.
const QUIET: Duration = Duration::from_secs(5);
/// Silence after which the writer is taken to have left a rotated file.
const ROTATED_LIFE: Duration = Duration::from_secs(60);
/// Lines of a file that began before `--since` and has changed after it.
const LINES_WITHOUT_TIME: u64 = 10;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Status {
    /// A pattern selects the file.
    Listed,
    /// The file has been renamed or deleted.
    Unlisted,
    /// Its inode has other content. There may be a copy of the old one.
    Replaced,
    Forgotten,
}

pub(super) struct Tracked {
    pub(super) context: Arc<Context>,
    key: Arc<str>,
    pub(super) name: String,
    is_named: bool,
    /// The figures that the metrics of a job show.
    gauges: Option<Arc<FileGauges>>,
    /// The path that it shares with its rotations.
    pub(super) family: Arc<Path>,
    /// The last known path.
    pub(super) location: PathBuf,
    pub(super) position: FilePosition,
    pub(super) status: Status,
    pub(super) reader: Option<FileReader>,
    /// The size at the last look.
    pub(super) size: u64,
    /// The state in which the file was read to its end. `None` if there is more.
    pub(super) version: Option<Version>,
    /// Lines before this offset are older than the history that the user asked for.
    backlog_end: u64,
    /// True if the file has grown after its rotation.
    is_still_written: bool,
    has_hint: bool,
    /// True if the last change came with a hint.
    trusts_hints: bool,
    pub(super) changed_at: Instant,
    pub(super) next_look: Instant,
}

/// The offset at which reading begins.
pub(super) fn start_offset(context: &Context, name: &str, path: &Path, file: &File, start: Start) -> io::Result<u64> {
    let metadata = file.metadata()?;
    let tail = match start.since {
        Some(since) if identity::modified(&metadata) < since.0 => Some(0),
        Some(since)
            if start.tail.is_none() && identity::inode(&metadata).2 < since.0 && !has_records(context, path) =>
        {
            let text =
                format!("--since cannot select lines of a file; beginning with the last {LINES_WITHOUT_TIME} (--tail)");
            context.sink.notify(NoticeKind::Warning, name, text);
            Some(LINES_WITHOUT_TIME)
        }
        _ => start.tail,
    };
    let newline = lines::newline_of(&identity::head(file)?, context.options.encoding);
    tail.map_or(Ok(0), |lines| identity::tail_offset(file, metadata.len(), newline, lines))
}

impl Tracked {
    pub(super) fn new((pattern, context): &(Pattern, Arc<Context>), key: Arc<str>, position: FilePosition) -> Self {
        let (location, now) = (PathBuf::from(&position.path), Instant::now());
        Self {
            context: Arc::clone(context),
            key,
            name: pattern.name_of(&location),
            is_named: pattern.path == location,
            gauges: context
                .options
                .job
                .as_ref()
                .map(|job| job.add_file(&position.path, position.inode, position.offset)),
            family: without_rotation(&location).into(),
            location,
            position,
            status: Status::Listed,
            reader: None,
            size: 0,
            version: None,
            backlog_end: 0,
            is_still_written: false,
            has_hint: false,
            trusts_hints: false,
            changed_at: now,
            next_look: now,
        }
    }

    /// The path before any rotation.
    pub(super) fn origin(&self) -> &Path {
        Path::new(&self.position.path)
    }

    pub(super) fn is_rotated(&self) -> bool {
        self.status != Status::Listed || self.location.to_string_lossy() != self.position.path
    }

    pub(super) fn is_readable(&self) -> bool {
        matches!(self.status, Status::Listed | Status::Unlisted) && (self.reader.is_some() || self.version.is_none())
    }

    /// Opens the file, unless it has moved or has been replaced.
    pub(super) fn open(&mut self) -> io::Result<()> {
        let file = File::open(&self.location)?;
        if identity::inode(&file.metadata()?) != self.position.inode {
            return Err(io::ErrorKind::NotFound.into());
        }
        let reader = FileReader::new(&self.context, &self.name, file, &self.position)?;
        if self.position.is_in(&reader.file)? {
            self.reader = Some(reader);
        } else {
            self.status = Status::Replaced;
        }
        Ok(())
    }

    /// Makes a look due if the kernel has reported a write.
    pub(super) fn take_hint(&mut self, changes: &Changes, now: Instant) {
        if let Some(FileReader { watch: Some(Some(watch)), .. }) = &self.reader
            && changes.includes(watch)
        {
            (self.has_hint, self.next_look) = (true, now);
        }
    }

    /// Reads once if the file has changed, and plans the next look.
    pub(super) fn look(&mut self, shared: &mut Shared, now: Instant) -> io::Result<()> {
        let (is_rotated, options) = (self.is_rotated(), &self.context.options);
        let Some(reader) = &mut self.reader else { return Ok(()) };
        reader.watch.get_or_insert_with(|| shared.changes.watch(&reader.file));
        let metadata = reader.file.metadata()?;
        let version = Some(identity::version(&metadata));
        if version == self.version {
            reader.assembler.release_due();
        } else {
            if reader.offset == 0
                && identity::refusal(&identity::head(&reader.file)?, options.encoding, self.is_named).is_some()
            {
                // It was empty when it was found. The next scan reports it.
                self.forget();
                return Ok(());
            }
            let end =
                if reader.offset < self.backlog_end { self.backlog_end.min(metadata.len()) } else { metadata.len() };
            let (offset, read) = (reader.offset, reader.read(shared, end, &mut self.position)?);
            if reader.offset == self.backlog_end {
                reader.assembler.release_all();
            }
            self.version = match read {
                Read::End if reader.offset == end && end < metadata.len() => None,
                Read::More => None,
                Read::End => version,
                Read::Replaced => {
                    self.status = Status::Replaced;
                    return Ok(());
                }
            };
            self.is_still_written |= self.position.ended && reader.offset > offset;
            self.trusts_hints = std::mem::take(&mut self.has_hint);
            (self.size, self.changed_at) = (metadata.len(), now);
            self.gauges.iter().for_each(|gauges| gauges.set_size(self.size));
        }
        let (quiet, is_at_end) = (now - self.changed_at, self.version.is_some());
        let has_ended = is_rotated && is_at_end && (!self.is_still_written || quiet >= ROTATED_LIFE);
        let has_just_ended = !std::mem::replace(&mut self.position.ended, has_ended) && has_ended;
        if is_at_end && (!options.follow || (is_rotated && quiet >= QUIET)) && reader.has_unfinished() {
            reader.finish(shared);
        } else if has_just_ended {
            reader.assembler.release_all();
        } else if is_at_end && quiet >= QUIET {
            reader.complete_records();
        }
        let holds_entry = reader.assembler.deadline().is_some();
        let interval = match quiet.as_secs() {
            _ if !is_at_end => 0,
            _ if self.trusts_hints && !holds_entry && !is_rotated => 2000,
            ..10 => 50,
            10..600 => 250,
            _ => 1000,
        };
        self.next_look = now + Duration::from_millis(interval);
        let is_done = is_at_end && (!options.follow || (is_rotated && quiet >= ROTATED_LIFE));
        self.send(has_just_ended);
        if is_rotated && metadata.nlink() == 0 && quiet >= QUIET {
            self.forget();
        } else if is_done {
            self.close();
        }
        Ok(())
    }

    /// Sends the complete entries with the position after them.
    pub(super) fn send(&mut self, even_if_empty: bool) {
        if let Some(reader) = self.reader.as_mut().filter(|reader| even_if_empty || !reader.assembler.chunk.is_empty())
        {
            let (mut chunk, sent) = reader.take(&mut self.position);
            self.gauges.iter().for_each(|gauges| gauges.count(chunk.entries().len(), self.position.offset));
            chunk.backlog_until = (self.backlog_end > 0 && reader.offset <= self.backlog_end).then_some(Timestamp::MAX);
            let position = FilePosition { sent, path: self.position.path.clone(), ..self.position };
            chunk.progress = Progress::to(&self.key, Position::File(position));
            self.context.sink.send(chunk);
        }
    }

    /// Closes the file. An unfinished line is read again when it is opened.
    pub(super) fn close(&mut self) {
        // In the middle of a file, the next line may continue the held entry.
        if let Some(reader) = self.reader.as_mut().filter(|_| self.version.is_some()) {
            reader.assembler.release_all();
        }
        self.send(false);
        self.reader = None;
    }

    /// Closes a file that cannot be read again, and sends all that was read.
    pub(super) fn abandon(&mut self, shared: &mut Shared) {
        self.reader.iter_mut().for_each(|reader| reader.finish(shared));
        self.close();
    }

    pub(super) fn forget(&mut self) {
        (self.reader, self.status) = (None, Status::Forgotten);
        self.context.sink.send(Progress::removal(&self.key));
    }

    /// Yields the lines between the user's start and the position again, for printing.
    pub(super) fn repeat_history(&mut self, shared: &mut Shared) -> io::Result<()> {
        let (context, file) = (&self.context, File::open(&self.location)?);
        let start = start_offset(context, &self.name, self.origin(), &file, context.options.start)?;
        self.backlog_end = start;
        if self.status != Status::Listed {
            return Ok(());
        }
        let mut position = FilePosition { offset: start, ..self.position.clone() };
        let mut reader = FileReader::new(context, &self.name, file, &position)?;
        reader.old_end = u64::MAX;
        for (end, stored_from) in [(self.position.first, None), (self.position.offset, Some(Timestamp::MIN))] {
            while reader.offset < end && !context.sink.is_stopped() {
                let read = reader.read(shared, end, &mut position)?;
                if read != Read::More {
                    reader.finish(shared);
                }
                let (mut chunk, _) = reader.take(&mut position);
                chunk.stored_from = stored_from;
                context.sink.send(chunk);
                Handle::current().block_on(context.sink.room());
                if read != Read::More {
                    break;
                }
            }
        }
        // After an interruption, the next run has to send the earlier lines.
        if reader.offset >= self.position.first {
            self.position.first = self.position.first.min(start);
        }
        self.send(true);
        Ok(())
    }
}
