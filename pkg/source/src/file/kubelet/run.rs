//! Reads the files of one run of a container in sequence, as one log with one position.
//!
//! Invariants:
//! * All files before that of the position are stored. If that file is missing, all are read.
//! * The kubelet deletes the lowest name first. After the end of summer time, that may be a file
//!   between two others.
//! * The runtime may cut a line at a rotation, so the next file continues the unfinished entries.
//! * A file is read with the labels that it had at its first line.

use std::collections::VecDeque;
use std::io;
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use tailwater_model::Timestamp;
use tailwater_model::format::format_bytes;
use tailwater_os::file::Metadata;
use tokio::time::Instant;

use super::log_file::{LogFile, Place, places};
use crate::checkpoint::{FilePosition, PodLabels, Position};
use crate::context::Context;
use crate::file::folders::Found;
use crate::file::identity::{Version, inode, version};
use crate::file::reader::{FileReader, Read, Shared};
use crate::file::tracked::{QUIET, ROTATED_LIFE, Status, Tracked, start_offset};
use crate::file::{ERROR_DELAY, Pattern};
use crate::{Chunk, NoticeKind, Progress, Start};

/// The runtime writes its last bytes to a file within this time after it has created the next.
const SETTLE_TIME: Duration = Duration::from_millis(300);

/// The lines that a run has left after a look.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Backlog {
    None,
    /// They cannot be read yet.
    Waiting,
    Readable,
}

/// The file before the present one, which is watched for a write that comes very late.
struct Left {
    reader: FileReader,
    position: FilePosition,
    since: Instant,
}

pub(super) struct Run {
    number: u64,
    tracked: Tracked,
    /// The labels for its next file. `None` while it waits for them.
    labels: Option<PodLabels>,
    /// The first line, until the run has a position.
    start: Option<Start>,
    /// The cause of a gap before the first line. It is reported only if the run is read.
    pub(super) first_gap: Option<String>,
    /// True if it may have run for two rotations before it was found.
    pub(super) is_found_late: bool,
    /// The file of the reader.
    current: Option<Rc<LogFile>>,
    waiting: VecDeque<Rc<LogFile>>,
    /// True if the first waiting file is that of the position.
    resumes: bool,
    /// The last file that was opened. `None` if the file of the position has to be found.
    newest: Option<Rc<LogFile>>,
    left: Option<Left>,
    /// The state of the newest file at the last scan.
    listed: Option<Version>,
    /// True if all its files are deleted.
    is_gone: bool,
    retry_at: Instant,
}

impl Run {
    /// Continues at `position`, unless there is a `start`.
    pub(super) fn new(
        source: &(Pattern, Arc<Context>),
        name: String,
        number: u64,
        key: Arc<str>,
        position: FilePosition,
        start: Option<Start>,
    ) -> Self {
        let mut tracked = Tracked::new(source, key, position);
        tracked.name = name;
        // A container may write any bytes.
        tracked.is_named = true;

        Self {
            number,
            tracked,
            labels: None,
            start,
            first_gap: None,
            is_found_late: false,
            current: None,
            waiting: VecDeque::new(),
            resumes: false,
            newest: None,
            left: None,
            listed: None,
            is_gone: false,
            retry_at: Instant::now(),
        }
    }

    pub(super) fn path(&self) -> &Path {
        self.tracked.origin()
    }

    pub(super) fn has_labels(&self) -> bool {
        self.labels.is_some()
    }

    /// The labels that it has now, or had in an earlier run of the agent.
    pub(super) fn known_labels(&self) -> Option<&PodLabels> {
        self.labels.as_ref().or(self.tracked.position.pod.as_ref())
    }

    fn is_excluded(&self) -> bool {
        self.tracked.position.pod.as_ref().is_some_and(|pod| pod.is_excluded)
    }

    /// Sets the labels for its next file. An exclusion, and its end, apply at once.
    pub(super) fn set_labels(&mut self, labels: PodLabels) {
        let was_excluded = self.is_excluded();
        if self.tracked.position.pod.is_none() || labels.is_excluded != was_excluded {
            self.tracked.position.pod = Some(labels.clone());
            if labels.is_excluded {
                self.close_files();
            }

            if was_excluded {
                self.start = Some(Start { tail: Some(0), since: None });
                let text = "its exclusion has ended; it is read from its present end";
                self.tracked.context.sink.notify(NoticeKind::Info, &self.tracked.name, text);
            } else if labels.is_excluded || self.start.is_none() {
                self.save_position();
            }
        }
        self.labels = Some(labels);
    }

    fn close_files(&mut self) {
        self.tracked.reader = None;
        self.tracked.earlier = None;
        self.first_gap = None;
        self.current = None;
        self.waiting.clear();
        self.newest = None;
        self.left = None;
    }

    /// Saves a position that no unsent line precedes: at once, and again after those that wait.
    fn save_position(&self) {
        let Tracked { context, key, position, .. } = &self.tracked;
        context.sink.checkpoints.insert(key, Position::File(position.clone()));

        let mut chunk = Chunk::default();
        chunk.progress = Progress::to(key, Position::File(position.clone()));
        context.sink.send(chunk);
    }

    fn report_gap(&self, cause: &str) {
        self.tracked.context.sink.notify(NoticeKind::Gap, &self.tracked.name, format!("lines may be missing: {cause}"));
    }

    fn report_deleted_between(&self, files: &[LogFile]) {
        if files.windows(2).any(|pair| pair[0].is_apart_from(&pair[1])) {
            self.report_gap("a rotation between two others was deleted before it was read");
        }
    }

    /// Takes the result of a scan: its newest file, if it has one, and whether a later run exists.
    pub(super) fn update(&mut self, newest: Option<&Metadata>, has_later_run: bool) -> io::Result<()> {
        let folder = self.path().parent().unwrap_or(self.path()).to_owned();
        if self.is_excluded() {
            self.is_gone = newest.is_none() && places(&folder, self.number)?.is_empty();
            return Ok(());
        }

        let listed = std::mem::replace(&mut self.listed, newest.map(|metadata| version(metadata)));
        if self.is_idle() && newest.is_some() && listed != self.listed {
            self.newest = None;
        }

        let is_known = match newest {
            Some(newest) => self.newest.as_ref().is_some_and(|known| known.inode == inode(newest)),
            None => self.is_gone,
        };
        if !is_known && let Some(files) = LogFile::open_all(&folder, self.number)? {
            self.add_files(files)?;
        }
        // The position is saved already, so a later agent would not find this gap.
        if let Some(cause) = self.first_gap.take_if(|_cause| self.labels.is_some()) {
            self.report_gap(&cause);
        }

        if (self.is_gone || has_later_run) && self.waiting.is_empty() && self.tracked.status == Status::Listed {
            self.tracked.status = Status::Unlisted;
            self.tracked.next_look = Instant::now();
        }
        Ok(())
    }

    /// Keeps those of the present files that are unread.
    fn add_files(&mut self, files: Vec<LogFile>) -> io::Result<()> {
        self.is_gone = files.is_empty();
        let first_unread = match (&self.newest, self.start) {
            (Some(newest), _) => self.first_after(newest, &files),
            (None, Some(start)) => self.begin(&files, start)?,
            (None, None) => self.resume(&files),
        };

        for file in files.into_iter().skip(first_unread).map(Rc::new) {
            self.newest = Some(Rc::clone(&file));
            self.waiting.push_back(file);
        }
        Ok(())
    }

    /// The index of the file that follows `known`.
    fn first_after(&self, known: &LogFile, files: &[LogFile]) -> usize {
        let position = known.start();
        if let Some(index) = files.iter().rposition(|file| file.inode == known.inode || file.is_file_of(&position)) {
            self.report_deleted_between(&files[index..]);
            return index + 1;
        }

        // The removal of a container begins with its newest file.
        if files.last().is_none_or(|file| file.place != Place::Current) {
            return files.len();
        }

        // Somebody may have deleted only `known`, and left its rotations.
        let begin = known.first_time().or_else(|| known.modified());
        let is_earlier = |file: &LogFile| file.first_time().is_some_and(|time| Some(time) < begin);
        let first = files.iter().rposition(|file| file.place != Place::Current && is_earlier(file));
        let first = first.map_or(0, |earlier| earlier + 1);
        if files.len() - first > 1 {
            self.report_gap("the kubelet has rotated and deleted its files between two polls");
        }
        first
    }

    /// Gives a new run its position. Returns the index of its file.
    fn begin(&mut self, files: &[LogFile], start: Start) -> io::Result<usize> {
        let Some(last) = files.len().checked_sub(1) else { return Ok(0) };
        let is_wanted = |log: &LogFile| start.tail.is_none() && log.modified() >= start.since;
        let index = files.iter().position(is_wanted).unwrap_or(last);

        let log = &files[index];
        let Tracked { context, name, .. } = &self.tracked;
        let mut position = self.position_in(log, self.tracked.position.pod.clone());
        if !log.is_compressed() {
            position.first = start_offset(context, name, self.path(), &log.file, start)?;
            position.move_to(&log.file, position.first)?;
        }

        // The kubelet may keep only one rotation, and nothing marks the first file of a run.
        if self.is_found_late && index == 0 && log.place != Place::Current {
            let cause =
                "its log was rotated before the agent found it, and the kubelet may have deleted its first files";
            self.first_gap.get_or_insert(cause.to_owned());
        }

        self.tracked.position = position;
        self.start = None;
        self.resumes = true;
        self.save_position();
        Ok(index)
    }

    /// The index of the file of the position.
    fn resume(&mut self, files: &[LogFile]) -> usize {
        let Tracked { context, name, position, .. } = &self.tracked;
        // An empty file without a birth time has only its inode, which a later file may have got.
        let (known_bytes, _) = position.head;
        let is_rotated_since =
            |log: &LogFile| log.place != Place::Current && log.modified() > Some(Timestamp(position.found));
        let is_ambiguous = known_bytes == 0 && position.inode.created == 0 && files.iter().any(is_rotated_since);
        let found = files.iter().position(|file| !is_ambiguous && file.is_file_of(position));
        if let Some(index) = found {
            self.report_deleted_between(&files[index..]);
        }

        // The removal of a container begins with its newest file.
        if found.is_none() && position.ended && files.last().is_none_or(|file| file.place != Place::Current) {
            return files.len();
        }
        if found.is_none() && !position.ended {
            let text = "lines may be missing: the kubelet has deleted its log since it was read";
            context.sink.notify(self.tracked.unwatched_kind(), name, text);
        }

        self.resumes = found.is_some();
        found.unwrap_or(0)
    }

    /// The position at the first line of one of its files.
    fn position_in(&self, log: &LogFile, pod: Option<PodLabels>) -> FilePosition {
        let known = &self.tracked.position;
        FilePosition { path: known.path.clone(), found: Timestamp::now().0.max(known.found + 1), pod, ..log.start() }
    }

    pub(super) fn has_been_open(&self) -> bool {
        self.newest.is_some()
    }

    /// Returns true if no file is open for reading.
    fn is_idle(&self) -> bool {
        self.tracked.reader.is_none() && self.waiting.is_empty()
    }

    /// Returns true if nothing can follow, so that its position is to be removed.
    pub(super) fn is_finished(&self) -> bool {
        self.is_gone && self.is_idle()
    }

    pub(super) fn forget(&mut self) {
        self.tracked.forget();
    }

    /// Returns true if it reads the unpacked copy of a file.
    pub(super) fn is_unpacking(&self) -> bool {
        self.tracked.version.is_none() && self.current.as_ref().is_some_and(|log| log.is_compressed())
    }

    pub(super) fn take_hint(&mut self, shared: &Shared, now: Instant) {
        self.tracked.take_hint(&shared.changes, now);
    }

    /// Makes the next look read.
    pub(super) fn hurry(&mut self, now: Instant) {
        self.tracked.next_look = now;
    }

    /// Reads once if that is due. `may_unpack` allows it to begin a compressed file.
    pub(super) fn look(&mut self, shared: &mut Shared, may_unpack: bool, now: Instant) -> io::Result<Backlog> {
        if now < self.retry_at {
            return Ok(Backlog::None);
        }

        let result = self.read(shared, may_unpack, now);
        if result.is_err() {
            self.retry_at = now + ERROR_DELAY;
        }
        result
    }

    fn read(&mut self, shared: &mut Shared, may_unpack: bool, now: Instant) -> io::Result<Backlog> {
        self.read_late_write(shared, now)?;
        if self.tracked.reader.is_some() && (self.tracked.next_look <= now || !self.waiting.is_empty()) {
            self.read_current(shared, now)?;
        }

        if self.tracked.reader.is_none() {
            self.current = None;
        } else if self.tracked.version.is_none() {
            return Ok(Backlog::Readable);
        }

        let Some(next) = self.waiting.front().cloned() else { return Ok(Backlog::None) };
        let is_settled = self.tracked.reader.is_none() || next.opened + SETTLE_TIME <= now;
        if !is_settled || self.labels.is_none() || (next.is_compressed() && !may_unpack) {
            return Ok(Backlog::Waiting);
        }

        self.move_on(next, shared)?;
        self.waiting.pop_front();
        Ok(Backlog::Readable)
    }

    fn read_current(&mut self, shared: &mut Shared, now: Instant) -> io::Result<()> {
        self.tracked.is_continued = !self.waiting.is_empty() || self.awaits_next_file(now);
        self.tracked.look(shared, now)?;

        match self.tracked.status {
            Status::Replaced if self.tracked.reader.is_some() => {
                self.tracked.report_disappearance();
                self.tracked.abandon(shared);
                if let Some(truncated) = self.current.take() {
                    self.waiting.push_front(truncated);
                }
            }
            Status::Forgotten => return Err(io::Error::other("it is not the log of a container")),
            _ => {}
        }
        Ok(())
    }

    /// Returns true if an entry is unfinished in a file whose rotation no scan has seen yet.
    fn awaits_next_file(&self, now: Instant) -> bool {
        let Tracked { context, reader, position, status, changed_at, .. } = &self.tracked;
        let is_recent = now < *changed_at + QUIET;
        let may_go_on = context.options.follow && *status == Status::Listed && is_recent;
        may_go_on
            && reader.as_ref().is_some_and(FileReader::holds_lines)
            && Found::at(self.path()).is_none_or(|file| file.inode() != position.inode)
    }

    /// Begins to read `next`, which continues the entries that the present file leaves unfinished.
    fn move_on(&mut self, next: Rc<LogFile>, shared: &mut Shared) -> io::Result<()> {
        let context = Arc::clone(&self.tracked.context);
        let text = next.text(&context, &self.tracked.name)?;
        let known = &self.tracked.position;
        let position = if !self.resumes {
            self.position_in(&next, self.labels.clone())
        } else if known.is_in(&text)? {
            FilePosition { inode: next.inode, ..known.clone() }
        } else {
            // A power failure has cut it. The server counts the lines that it has once.
            self.position_in(&next, known.pod.clone())
        };
        let mut reader = FileReader::new(&context, &self.tracked.name, text, &position)?;

        if let Some(cause) = self.first_gap.take() {
            self.report_gap(&cause);
        }
        if let Some(previous) = &mut self.tracked.reader {
            reader.take_over(previous, shared);
        }

        let left_position = self.tracked.position.clone();
        // An unpacked copy cannot grow.
        if let Some(previous) = self.tracked.continue_with(reader, position)
            && self.current.as_ref().is_some_and(|log| !log.is_compressed())
        {
            self.left = Some(Left { reader: previous, position: left_position, since: Instant::now() });
        }

        let is_resumed = std::mem::take(&mut self.resumes) && context.is_resumed;
        if is_resumed && context.options.repeats_history && next.place == Place::Current {
            let _reported_by_the_next_look = self.tracked.repeat_history(shared);
        }
        self.current = Some(next);
        Ok(())
    }

    /// Sends what the runtime has written to the previous file after it was left.
    fn read_late_write(&mut self, shared: &mut Shared, now: Instant) -> io::Result<()> {
        let Some(Left { reader, position, since }) = &mut self.left else { return Ok(()) };
        let size = reader.file.metadata()?.len();
        if size > reader.offset {
            let read = reader.read(shared, size, position)?;
            if read != Read::More {
                reader.finish(shared);
            }
            let (chunk, _) = reader.take(position);
            self.tracked.context.sink.send(chunk);
        }

        if now >= *since + ROTATED_LIFE {
            self.left = None;
        }
        Ok(())
    }

    /// The room on the disk that its deleted files take.
    pub(super) fn held_bytes(&self) -> u64 {
        if self.waiting.is_empty() && !self.is_gone {
            return 0;
        }
        self.current.iter().chain(&self.waiting).map(|log| log.held_bytes()).sum()
    }

    /// Closes its oldest file, and reports a gap if that has unread lines.
    pub(super) fn drop_oldest(&mut self, shared: &mut Shared) {
        let size = |file: &std::fs::File| file.metadata().map_or(u64::MAX, |metadata| metadata.len());
        let has_unread = match self.current.take() {
            Some(_) => self.tracked.reader.as_ref().is_some_and(|reader| size(&reader.file) > reader.offset),
            None => self.waiting.pop_front().is_some_and(|log| size(&log.file) > 0),
        };
        if has_unread {
            self.report_gap("a deleted file was abandoned unread, because such files take over 1 GiB of the disk");
        }

        self.tracked.abandon(shared);
        self.resumes = false;
        self.left = None;
    }

    /// Saves that the deletion of its files is no gap, if they are read to their end.
    pub(super) fn mark_ended(&mut self) {
        if self.waiting.is_empty() && self.tracked.version.is_some() {
            self.tracked.position.ended = true;
            self.tracked.send_position();
        }
    }

    /// Sends the complete entries. Returns the number of bytes that are left for the next start.
    pub(super) fn close(&mut self) -> u64 {
        let Tracked { reader, size, is_continued, version, .. } = &mut self.tracked;
        let unread = reader.as_ref().map_or(0, |reader| size.saturating_sub(reader.offset));
        if *is_continued {
            // The next start joins the held entries with their ends.
            *version = None;
        }
        self.tracked.close();

        let waiting = self.waiting.iter().flat_map(|log| log.file.metadata()).map(|metadata| metadata.len());
        let left = unread + waiting.sum::<u64>();
        if let Some(cause) = self.first_gap.take() {
            self.report_gap(&cause);
        }
        if self.is_gone && left > 0 {
            self.report_gap(&format!("its deleted log had {} unread when the agent stopped", format_bytes(left)));
            return 0;
        }
        left
    }
}
