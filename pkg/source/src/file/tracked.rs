//! A known file through its life: growing, rotated, closed, truncated or deleted.

use std::fs::File;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use tailwater_model::Timestamp;
use tailwater_os::file::{Changes, Metadata};
use tokio::runtime::Handle;
use tokio::time::Instant;

use super::identity::{self, Version};
use super::pattern::{Pattern, without_rotation};
use super::reader::{FileReader, Read, Shared, has_records};
use super::rotation::Absence;
use crate::checkpoint::{FilePosition, Position};
use crate::context::Context;
use crate::scrape::FileGauges;
use crate::{NoticeKind, Progress, Start, Stream, lines};

/// Silence after which the last line of a rotated or deleted file is complete.
pub(super) const QUIET: Duration = Duration::from_secs(5);
/// Silence after which the writer is taken to have left a rotated file.
pub(super) const ROTATED_LIFE: Duration = Duration::from_secs(60);
/// Time between two looks at a file whose writes the kernel reports.
const HINTED_POLL_INTERVAL: Duration = Duration::from_secs(2);
/// Lines of a file that began before `--since` and has changed after it.
const LINES_WITHOUT_TIME: u64 = 10;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Status {
    /// A pattern selects the file.
    Listed,
    /// The file has been renamed or deleted.
    Unlisted,
    /// Its inode has other content, or is deleted and read. There may be a copy of the old one.
    Replaced,
    Forgotten,
}

pub(super) struct Tracked {
    pub(super) context: Arc<Context>,
    pub(super) key: Arc<str>,
    pub(super) name: String,
    pub(super) is_named: bool,
    /// The figures that the metrics of a job show.
    gauges: Option<Arc<FileGauges>>,
    /// The streams of the further targets that get its lines.
    pub(super) other_streams: Vec<Arc<Stream>>,
    /// True if `other_streams` are those of the present targets.
    pub(super) is_shared: bool,
    /// The path that it shares with its rotations.
    pub(super) family: Arc<Path>,
    /// The last known path.
    pub(super) location: PathBuf,
    pub(super) position: FilePosition,
    /// The position in the file before this one. It is saved while lines of that file are held.
    pub(super) earlier: Option<FilePosition>,
    /// The end of that file. It is saved next, because an empty file has no text to be found by.
    earlier_end: Option<FilePosition>,
    /// True if the next file of the log takes over the unfinished entries.
    pub(super) is_continued: bool,
    pub(super) status: Status,
    pub(super) absence: Option<Absence>,
    pub(super) reader: Option<FileReader>,
    /// The size at the last look.
    pub(super) size: u64,
    /// The state in which the file was read to its end. `None` if there is more.
    pub(super) version: Option<Version>,
    /// Lines before this offset are older than the history that the user asked for.
    backlog_end: u64,
    /// True if the file has grown after its rotation.
    is_still_written: bool,
    /// True if the file has changed at offset 0 since the last scan.
    pub(super) has_changed_while_empty: bool,
    has_hint: bool,
    /// True if the last change came with a hint.
    trusts_hints: bool,
    pub(super) changed_at: Instant,
    pub(super) next_look: Instant,
}

/// Time between two looks at a file that has not changed for the time `quiet`.
fn poll_interval(quiet: Duration) -> Duration {
    match quiet.as_secs() {
        ..10 => Duration::from_millis(50),
        10..600 => Duration::from_millis(250),
        _ => Duration::from_secs(1),
    }
}

/// The offset at which reading begins.
pub(super) fn start_offset(context: &Context, name: &str, path: &Path, file: &File, start: Start) -> io::Result<u64> {
    let metadata = Metadata::of(file)?;
    let has_times = has_records(context, path) || context.options.own_times.is_some();
    let tail = match start.since {
        Some(since) if identity::modified(&metadata) < since => Some(0),
        Some(since) if start.tail.is_none() && identity::inode(&metadata).created < since.0 && !has_times => {
            let text = format!(
                "--since cannot select lines of a file without --time auto; beginning with the last {LINES_WITHOUT_TIME} (--tail)"
            );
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
        let location = PathBuf::from(&position.path);
        let now = Instant::now();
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
            other_streams: Vec::new(),
            is_shared: false,
            family: without_rotation(&location).into(),
            location,
            position,
            earlier: None,
            earlier_end: None,
            is_continued: false,
            status: Status::Listed,
            absence: None,
            reader: None,
            size: 0,
            version: None,
            backlog_end: 0,
            is_still_written: false,
            has_changed_while_empty: false,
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

    /// Returns true if the file exists only because it is open.
    pub(super) fn is_deleted(&self) -> bool {
        let Some(reader) = &self.reader else { return false };
        self.status == Status::Unlisted && reader.file.metadata().is_ok_and(|metadata| metadata.nlink() == 0)
    }

    pub(super) fn is_readable(&self) -> bool {
        matches!(self.status, Status::Listed | Status::Unlisted) && (self.reader.is_some() || self.version.is_none())
    }

    /// Opens the file, unless it has moved or has been replaced.
    pub(super) fn open(&mut self) -> io::Result<()> {
        let file = File::open(&self.location)?;
        if identity::inode(&Metadata::of(&file)?) != self.position.inode {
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

    /// Moves on to the next file of a log that has one position. Returns the previous reader.
    #[cfg(feature = "kubernetes")]
    pub(super) fn continue_with(&mut self, reader: FileReader, position: FilePosition) -> Option<FileReader> {
        let mut end = self.position.clone();
        let has_end =
            self.reader.as_ref().is_some_and(|old| old.offset > 0 && end.move_to(&old.file, old.offset).is_ok());
        self.earlier_end = Some(if has_end { end } else { position.clone() });

        let previous = std::mem::replace(&mut self.position, position);
        if previous.offset > 0 || self.earlier.is_none() {
            self.earlier = Some(previous);
        }

        self.status = Status::Listed;
        self.version = None;
        self.backlog_end = 0;
        self.is_still_written = false;
        self.changed_at = Instant::now();
        self.next_look = self.changed_at;
        self.reader.replace(reader)
    }

    /// Makes a look due if the kernel has reported a write.
    pub(super) fn take_hint(&mut self, changes: &Changes, now: Instant) {
        if let Some(FileReader { watch: Some(Some(watch)), .. }) = &self.reader
            && changes.includes(watch)
        {
            self.has_hint = true;
            self.next_look = now;
        }
    }

    /// Reads once if the file has changed, and plans the next look.
    pub(super) fn look(&mut self, shared: &mut Shared, now: Instant) -> io::Result<()> {
        let Some(reader) = &mut self.reader else { return Ok(()) };
        reader.watch.get_or_insert_with(|| shared.changes.watch(&reader.file));

        let metadata = Metadata::of(&reader.file)?;
        let version = identity::version(&metadata);
        if self.version != Some(version) || reader.zeros.may_be_filled(&reader.file, reader.offset, version) {
            self.read_change(shared, &metadata, now)?;
        } else if !self.is_continued {
            reader.assembler.release_due();
        }

        if matches!(self.status, Status::Replaced | Status::Forgotten) {
            return Ok(());
        }

        if self.is_continued {
            self.next_look = now;
            self.send_entries();
        } else {
            self.finish_look(shared, &metadata, now);
        }
        Ok(())
    }

    /// Reads the next bytes. The status shows afterwards if the file has turned out to be unusable.
    fn read_change(&mut self, shared: &mut Shared, metadata: &Metadata, now: Instant) -> io::Result<()> {
        let Some(reader) = &mut self.reader else { return Ok(()) };
        let encoding = self.context.options.encoding;
        if reader.offset == 0
            && identity::skip_reason(&identity::head(&reader.file)?, encoding, self.is_named).is_some()
        {
            // It was empty when it was found. The next scan reports it.
            self.forget();
            return Ok(());
        }

        // A chunk is backlog as a whole or not at all, so a read stops at the end of the backlog.
        let start = reader.offset;
        self.has_changed_while_empty |= start == 0 && identity::modified(metadata) >= self.position.known_since();
        let end = if start < self.backlog_end { self.backlog_end.min(metadata.len()) } else { metadata.len() };
        let read = reader.read(shared, end, &mut self.position)?;
        if reader.offset == self.backlog_end {
            reader.assembler.release_all();
        }

        self.version = match read {
            Read::End if reader.offset == end && end < metadata.len() => None,
            Read::More => None,
            Read::End => Some(identity::version(metadata)),
            Read::Replaced => {
                self.status = Status::Replaced;
                return Ok(());
            }
        };

        if self.position.ended && reader.offset > start {
            self.is_still_written = true;
        }
        // Writes to mapped memory give no hints.
        self.trusts_hints = std::mem::take(&mut self.has_hint) && !reader.zeros.are_awaited;
        self.size = if reader.zeros.are_awaited { reader.offset } else { metadata.len() };
        self.changed_at = now;
        if let Some(gauges) = &self.gauges {
            gauges.set_size(self.size);
        }
        Ok(())
    }

    /// Completes the lines that have waited long enough, sends them, and closes a finished file.
    fn finish_look(&mut self, shared: &mut Shared, metadata: &Metadata, now: Instant) {
        let is_rotated = self.is_rotated();
        let options = &self.context.options;
        let Some(reader) = &mut self.reader else { return };

        let quiet = now - self.changed_at;
        let is_at_end = self.version.is_some();
        let has_ended = is_rotated && is_at_end && (!self.is_still_written || quiet >= ROTATED_LIFE);
        let has_just_ended = has_ended && !self.position.ended;
        self.position.ended = has_ended;

        let has_rest = reader.has_unfinished() || reader.holds_lines();
        if is_at_end && (!options.follow || (is_rotated && quiet >= QUIET)) && has_rest {
            reader.finish(shared);
        } else if has_just_ended {
            reader.assembler.release_all();
        } else if is_at_end && quiet >= QUIET && reader.offset > 0 {
            // An empty file has only the pieces that a rotation has cut off, whose rest will come.
            reader.complete_records();
        }

        let holds_entry = reader.assembler.deadline().is_some();
        let interval = if !is_at_end {
            Duration::ZERO
        } else if self.trusts_hints && !holds_entry && !is_rotated {
            HINTED_POLL_INTERVAL
        } else {
            poll_interval(quiet)
        };

        self.next_look = now + interval;
        let is_done = is_at_end && (!options.follow || (is_rotated && quiet >= ROTATED_LIFE));
        if has_just_ended {
            self.send_position();
        } else {
            self.send_entries();
        }

        if is_rotated && metadata.nlink() == 0 && quiet >= QUIET {
            // The next scan moves the position to a copy, if there is one.
            self.close();
            self.status = Status::Replaced;
        } else if is_done {
            self.close();
        }
    }

    /// Sends the complete entries with the position after them, if there are any.
    fn send_entries(&mut self) {
        if self.reader.as_ref().is_some_and(|reader| !reader.assembler.chunk.is_empty()) {
            self.send_position();
        }
    }

    /// Sends the position, together with the complete entries before it.
    pub(super) fn send_position(&mut self) {
        let Some(reader) = &mut self.reader else { return };
        let (mut chunk, sent) = reader.take(&mut self.position);
        if let Some(gauges) = &self.gauges {
            gauges.count(chunk.entries().len(), self.position.offset);
        }

        chunk.repeat_for(&self.other_streams);
        let is_backlog = self.backlog_end > 0 && reader.offset <= self.backlog_end;
        chunk.backlog_until = is_backlog.then_some(Timestamp::MAX);
        if self.position.offset > 0 {
            self.earlier = None;
        } else if !reader.holds_lines() && self.earlier.is_some() {
            self.earlier = self.earlier_end.clone().map(|end| FilePosition { ended: self.position.ended, ..end });
        }
        let position = match &self.earlier {
            Some(earlier) => earlier.with_sent(Vec::new()),
            None => self.position.with_sent(sent),
        };
        chunk.progress = Progress::to(&self.key, Position::File(position));
        self.context.sink.send(chunk);
    }

    /// Closes the file. An unfinished line is read again when it is opened.
    pub(super) fn close(&mut self) {
        // In the middle of a file, the next line may continue the held entry.
        if self.version.is_some()
            && let Some(reader) = &mut self.reader
        {
            reader.assembler.release_all();
        }

        self.send_entries();
        self.reader = None;
    }

    /// Closes a file that cannot be read again, and sends all that was read.
    pub(super) fn abandon(&mut self, shared: &mut Shared) {
        if let Some(reader) = &mut self.reader {
            reader.finish(shared);
        }
        self.close();
    }

    pub(super) fn forget(&mut self) {
        self.reader = None;
        self.status = Status::Forgotten;
        self.context.sink.send(Progress::removal(&self.key));
    }

    /// Yields the lines between the user's start and the position again, for printing.
    pub(super) fn repeat_history(&mut self, shared: &mut Shared) -> io::Result<()> {
        let context = &self.context;
        let file = File::open(&self.location)?;
        let start = start_offset(context, &self.name, self.origin(), &file, context.options.start)?;
        self.backlog_end = start;
        if self.status != Status::Listed {
            return Ok(());
        }

        let mut position = FilePosition { offset: start, lines: None, ..self.position.clone() };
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
        self.send_position();
        Ok(())
    }
}
