//! The writer of a live capture: rotation, the disk cap, and recovery after a crash.
//!
//! Invariants:
//! * When [`Recorder::write`] succeeds, the lines are in a file of the folder.
//! * The folder is locked while the recorder exists.
//! * The metadata names a deleted file before it is removed, and the index until then.

use std::collections::VecDeque;
use std::fs::{self, DirBuilder, File, TryLockError};
use std::io::{self, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use tailwater_model::format::capture::{count, size};

use super::Batch;
use super::active::{ActiveFile, StoredFile, compress_leftover};
use super::audit::{Audit, Record, open_for_lines};
use crate::Error;
use crate::format::index::{IndexEntry, Summary};
use crate::format::metadata::{Deleted, Gap, Metadata, Redaction};
use crate::format::names::{self, AUDIT, INDEX, Serial};
use crate::format::time::Time;
use crate::format::{TEMPORARY_PREFIX, read_text, replace_file, temporary_file};
use crate::read::{Capture, is_part, list_files, writer};

/// Readers hold the lock for a moment, to see whether a writer does.
const LOCK_ATTEMPTS: usize = 20;
const LOCK_DELAY: Duration = Duration::from_millis(10);
/// The size of the test write after which a failed recorder is ready again.
const PROBE_BYTES: usize = 256 << 10;
/// Further events are dropped until these are taken.
const MAX_EVENTS: usize = 1024;

/// The options of a recorder.
#[derive(Clone, Debug)]
pub struct RecorderOptions {
    /// Uncompressed size at which a file is rotated.
    pub max_file: u64,
    /// Size of the folder; 0 for no cap.
    pub max_disk: u64,
    /// Compresses finished files.
    pub compress: bool,
    /// The patterns with which the caller redacts.
    pub redaction: Vec<String>,
    /// The query that selects the lines. Its capture needs a folder of its own and has no audit.
    pub query: Option<String>,
}

/// A notification for the owner of a recorder.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// A file was finished because of its size.
    Rotated,
    /// A file could not be compressed or indexed. Its lines are safe.
    RotationFailed(String),
    /// Writes have begun to fail.
    Failing(String),
    /// The folder has passed 80 % of the cap.
    DiskWarning,
    /// A sentence for the user.
    Notice(String),
}

/// Figures of a run.
#[derive(Clone, Copy, Debug, Default, serde::Serialize)]
pub struct Stats {
    /// Entries.
    pub lines_written: u64,
    /// Their uncompressed size.
    pub bytes_written: u64,
    /// The size of the folder.
    pub disk_usage: u64,
    /// 0 for no cap.
    pub disk_cap: u64,
}

/// A data file that the cap may delete.
struct Finished {
    name: String,
    stored_bytes: u64,
    /// Without labels.
    summary: Summary,
}

/// The only writer of a capture's folder. It rotates files and keeps the folder under its cap.
pub struct Recorder {
    folder: PathBuf,
    options: RecorderOptions,
    lock: File,
    metadata: Metadata,
    audit: Option<Audit>,
    serial: Serial,
    active: Option<ActiveFile>,
    finished: VecDeque<Finished>,
    /// The size of all files but the active one and the audit.
    other_bytes: u64,
    /// The totals of this run's finished files.
    total: Summary,
    failure: Option<String>,
    has_warned: bool,
    has_deleted: bool,
    /// True if the lines were logged before this run, so that their times are the capture's period.
    is_past: bool,
    events: Vec<Event>,
}

fn lock_folder(folder: &Path) -> io::Result<File> {
    DirBuilder::new().recursive(true).mode(0o755).create(folder)?;
    let lock = File::open(folder)?;

    for _ in 0..LOCK_ATTEMPTS {
        match lock.try_lock() {
            Err(TryLockError::WouldBlock) => std::thread::park_timeout(LOCK_DELAY),
            // Some network file systems have no locks.
            Ok(()) | Err(TryLockError::Error(_)) => return Ok(lock),
        }
    }

    Err(io::Error::other("another process is writing this capture; choose another directory"))
}

impl Recorder {
    /// Locks the folder, finishes what an earlier run left, and begins a run.
    ///
    /// # Errors
    /// The folder cannot be written, is being written, or holds a capture that cannot be continued.
    pub fn open(folder: &Path, options: RecorderOptions) -> Result<Self, Error> {
        let failed = Error::at(folder);
        if options.query.is_some() {
            super::staged::check_free(folder)?;
        }

        let lock = lock_folder(folder).map_err(&failed)?;
        let has_capture = list_files(folder)?.keys().any(|name| is_part(name));
        let earlier = if has_capture { Some(Capture::open_folder(folder)?) } else { None };

        let patterns = options.redaction.clone();
        let metadata = Metadata {
            started: Some(Time::now()),
            redaction: (!patterns.is_empty()).then_some(Redaction { enabled: true, patterns }),
            query: options.query.clone(),
            ..Metadata::new()
        };
        let mut recorder = Self {
            folder: folder.to_owned(),
            is_past: options.query.is_some(),
            options,
            lock,
            metadata,
            audit: None,
            serial: Serial::default(),
            active: None,
            finished: VecDeque::new(),
            other_bytes: 0,
            total: Summary::default(),
            failure: None,
            has_warned: false,
            has_deleted: false,
            events: Vec::new(),
        };

        if let Some(mut earlier) = earlier {
            earlier.is_live = false;
            recorder.continue_after(&earlier)?;
        }

        recorder.create_files().map_err(&failed)?;
        recorder.audit_now(&Record::new("server_started"));
        recorder.make_room(0).map_err(&failed)?;
        Ok(recorder)
    }

    /// Takes over the files of earlier runs, and indexes those that a crash left.
    fn continue_after(&mut self, earlier: &Capture) -> Result<(), Error> {
        let folder = &earlier.folder;
        let failed = Error::at(folder);

        let is_unfinished_logtap = earlier.metadata.writer.is_none() && earlier.metadata.stopped.is_none();
        if is_unfinished_logtap {
            refuse_running_logtap(folder)?;
        }

        for entry in folder.read_dir().map_err(&failed)?.flatten() {
            if entry.file_name().to_string_lossy().starts_with(TEMPORARY_PREFIX) {
                drop(fs::remove_file(entry.path()));
            }
        }

        self.metadata.deleted.clone_from(&earlier.metadata.deleted);
        self.metadata.gaps.clone_from(&earlier.metadata.gaps);

        let summaries = earlier.summaries(false)?;
        let has_lines = summaries.iter().any(|summary| summary.lines > 0);
        let earlier_patterns = earlier.metadata.redaction_patterns();
        if has_lines && earlier_patterns != self.metadata.redaction_patterns() {
            // The metadata must not promise more than holds for every line.
            self.metadata.keep_redaction_patterns(earlier_patterns.unwrap_or_default());
            self.notice("earlier runs redacted otherwise; the metadata names only the patterns of all runs".to_owned());
        }

        let last_deleted =
            self.metadata.deleted.as_ref().and_then(|deleted| Serial::parse(names::stem(&deleted.last_file)?));
        self.serial = last_deleted.unwrap_or_default();
        for (file, summary) in earlier.files.iter().zip(summaries) {
            let Some(serial) = Serial::parse(file.stem()) else { continue };
            self.serial = self.serial.max(serial);

            let mut stored = StoredFile { name: file.name.clone(), bytes: file.stored_bytes };
            if file.index.is_none() && summary.lines > 0 {
                if file.is_plain() && self.options.compress {
                    stored = compress_leftover(folder, file.stem()).unwrap_or(stored);
                }
                self.append_to_index(summary.index_entry(stored.name.clone(), stored.bytes)).map_err(&failed)?;
                self.notice(format!(
                    "recovered {} of an unfinished run: {}",
                    count(summary.lines, "line"),
                    stored.name
                ));
            }

            let summary = Summary { labels: Default::default(), ..*summary };
            self.finished.push_back(Finished { name: stored.name, stored_bytes: stored.bytes, summary });
        }

        self.metadata.labels_seen = Some(earlier.total()?.label_names());
        Ok(())
    }

    fn create_files(&mut self) -> io::Result<()> {
        self.metadata.write(&self.folder)?;
        self.append_to_index(None)?;

        if self.options.query.is_none() {
            let detailed_bytes = if self.options.max_disk == 0 { u64::MAX } else { self.options.max_disk / 4 };
            self.audit = Some(Audit::open(&self.folder, detailed_bytes)?);
        }

        self.count_files();
        Ok(())
    }

    fn append_to_index(&self, entry: Option<IndexEntry>) -> io::Result<()> {
        let (mut file, size) = open_for_lines(&self.folder.join(INDEX), 0o640)?;
        let Some(entry) = entry else { return Ok(()) };

        if let Err(error) = file.write_all(&entry.encode()) {
            drop(file.set_len(size));
            return Err(error);
        }
        file.sync_data()
    }

    fn count_files(&mut self) {
        let is_other = |name: &str| {
            name != AUDIT && self.active.as_ref().is_none_or(|active| names::stem(name) != Some(active.stem()))
        };
        if let Ok(files) = list_files(&self.folder) {
            self.other_bytes = files.iter().filter(|(name, _)| is_other(name)).map(|(_, size)| size).sum();
        }
    }

    /// The folder of the capture.
    #[must_use]
    pub fn folder(&self) -> &Path {
        &self.folder
    }

    /// Stores entries.
    ///
    /// # Errors
    /// The disk is full or has failed. Entries before a rotation may have been stored.
    pub fn write(&mut self, batch: &Batch) -> Result<(), Error> {
        let result = self.write_rows(batch).map_err(Error::at(&self.folder));
        self.set_failure(result.as_ref().err().map(Error::to_string));
        result
    }

    fn set_failure(&mut self, failure: Option<String>) {
        match (&self.failure, &failure) {
            (None, Some(text)) => self.add_event(Event::Failing(text.clone())),
            (Some(_), None) => self.notice("the capture can be written again".to_owned()),
            _ => {}
        }
        self.failure = failure;
    }

    fn write_rows(&mut self, batch: &Batch) -> io::Result<()> {
        // The active file and its compressed copy must leave room under the cap.
        let RecorderOptions { max_file, max_disk, .. } = self.options;
        let max_file = if max_disk == 0 { max_file } else { max_file.min(max_disk / 3) };

        let mut rest = batch.all();
        while !rest.rows.is_empty() {
            let used = self.active.as_ref().map_or(0, |active| active.summary.bytes);
            let rows = rest.take(max_file.saturating_sub(used), usize::from(used == 0));
            if rows.rows.is_empty() {
                self.finish_file();
                self.add_event(Event::Rotated);
                continue;
            }

            self.restore_if_lost()?;
            self.make_room(rows.text().len() as u64)?;

            let active = match &mut self.active {
                Some(active) => active,
                None => {
                    self.serial = self.serial.next(Time::now());
                    self.active.insert(ActiveFile::create(&self.folder, self.serial.stem(), self.options.compress)?)
                }
            };
            active.append(rows)?;
        }
        Ok(())
    }

    /// Creates the active file and the folder again if somebody has removed them.
    fn restore_if_lost(&mut self) -> io::Result<()> {
        if self.active.as_ref().is_some_and(|active| !active.is_lost()) {
            return Ok(());
        }

        let folder_inode = self.folder.metadata().ok().map(|about| about.ino());
        if folder_inode != Some(self.lock.metadata()?.ino()) {
            self.lock = lock_folder(&self.folder)?;
            let lines = self.finished.drain(..).map(|file| file.summary.lines).sum();
            self.metadata.add_gap(Gap {
                time: Time::now(),
                lines,
                reason: "the folder was removed while it was written".to_owned(),
            });
            self.notice("the directory was removed; it is created again".to_owned());
            self.create_files()?;
        }

        let Some(active) = &mut self.active else { return Ok(()) };
        self.serial = self.serial.next(Time::now());
        active.restore(self.serial.stem())?;
        self.notice("the active file was removed; it is written again with all its lines".to_owned());
        Ok(())
    }

    fn finish_file(&mut self) {
        let restored = if self.active.is_some() { self.restore_if_lost() } else { Ok(()) };
        let Some(active) = self.active.take() else { return };

        let summary = active.summary.clone();
        self.total.add_totals(&summary);

        let seen = self.metadata.labels_seen.get_or_insert_default();
        seen.extend(summary.label_names());
        seen.sort();
        seen.dedup();

        let (StoredFile { name, bytes: stored_bytes }, error) = active.finish();
        let indexed = self.append_to_index(summary.index_entry(name.clone(), stored_bytes));
        if let Some(error) = restored.err().or(error).or(indexed.err()) {
            self.add_event(Event::RotationFailed(format!("{}: {error}", self.folder.join(&name).display())));
        }

        self.audit(&Record { lines: summary.lines, bytes: summary.bytes, ..Record::new("file_finished") });
        self.finished.push_back(Finished {
            name,
            stored_bytes,
            summary: Summary { labels: Default::default(), ..summary },
        });

        if self.options.max_disk > 0 {
            self.count_files();
        } else {
            self.other_bytes += stored_bytes;
        }
    }

    /// Deletes the oldest data files until `bytes` more fit under the cap.
    fn make_room(&mut self, bytes: u64) -> io::Result<()> {
        let cap = self.options.max_disk;
        if cap == 0 {
            return Ok(());
        }

        let needed = self.stats().disk_usage + bytes;
        let is_high = needed as f64 > cap as f64 * 0.8;
        if is_high && !self.has_warned {
            self.add_event(Event::DiskWarning);
        }
        self.has_warned = is_high;

        let mut excess = needed.saturating_sub(cap);
        let mut oldest = Vec::new();
        while excess > 0
            && let Some(file) = self.finished.pop_front()
        {
            excess = excess.saturating_sub(file.stored_bytes);
            oldest.push(file);
        }

        if oldest.is_empty() { Ok(()) } else { self.delete(&oldest) }
    }

    fn delete(&mut self, files: &[Finished]) -> io::Result<()> {
        for Finished { name, summary, .. } in files {
            let Some((from, to)) = summary.period.0 else { continue };
            let new = || Deleted { files: 0, lines: 0, bytes: 0, from, to, last_file: String::new() };
            let deleted = self.metadata.deleted.get_or_insert_with(new);
            deleted.files = deleted.files.saturating_add(1);
            deleted.lines = deleted.lines.saturating_add(summary.lines);
            deleted.bytes = deleted.bytes.saturating_add(summary.bytes);
            deleted.from = deleted.from.min(from);
            deleted.to = deleted.to.max(to);
            deleted.last_file.clone_from(name);

            self.audit(&Record {
                lines: summary.lines,
                bytes: summary.bytes,
                detail: Some(name.clone()),
                ..Record::new("file_deleted")
            });
        }

        if !self.has_deleted {
            self.has_deleted = true;
            let cap = size(self.options.max_disk);
            self.notice(format!("the disk cap of {cap} is reached; the oldest files are deleted"));
        }

        // On a full disk, only the deletion makes room for the metadata.
        let recorded = self.metadata.write(&self.folder);
        for file in files {
            drop(fs::remove_file(self.folder.join(&file.name)));
        }
        if recorded.is_err() {
            self.metadata.write(&self.folder)?;
        }

        self.remove_from_index(files)?;
        self.count_files();
        Ok(())
    }

    fn remove_from_index(&self, files: &[Finished]) -> io::Result<()> {
        #[derive(serde::Deserialize)]
        struct Named {
            file: String,
        }

        let stems: hashbrown::HashSet<_> = files.iter().map(|file| names::stem(&file.name)).collect();
        let is_kept = |line: &&str| {
            serde_json::from_str::<Named>(line).is_ok_and(|named| !stems.contains(&names::stem(&named.file)))
        };

        let path = self.folder.join(INDEX);
        let index = read_text(&path, u64::MAX).unwrap_or_default();
        let kept: String = index.split_inclusive('\n').filter(is_kept).collect();
        replace_file(&path, kept.as_bytes(), 0o640)
    }

    /// Records in the capture that lines are missing; 0 if their number is unknown.
    pub fn add_gap(&mut self, lines: u64, reason: &str) {
        self.metadata.add_gap(Gap { time: Time::now(), lines, reason: reason.to_owned() });
        // It is written again at the end.
        drop(self.metadata.write(&self.folder));
    }

    /// Makes the capture's period that of its lines, because another receiver took them first.
    pub const fn mark_as_copy(&mut self) {
        self.is_past = true;
    }

    pub(crate) fn audit(&mut self, record: &Record) {
        if let Some(audit) = &mut self.audit {
            audit.add(record);
        }
    }

    fn audit_now(&mut self, record: &Record) {
        if let Some(audit) = &mut self.audit {
            audit.flush();
            audit.write(record);
        }
    }

    /// Must be called every second. Returns a file to sync, which needs no lock on the recorder.
    pub fn tick(&mut self) -> Option<File> {
        if let Some(audit) = &mut self.audit {
            audit.flush_if_due();
        }

        if self.failure.is_some() || self.active.is_some() {
            let failure = self.probe().map_err(Error::at(&self.folder)).err();
            self.set_failure(failure.map(|error| error.to_string()));
        }

        self.active.as_mut()?.take_unsynced()
    }

    /// Restores removed files. After a failure, also tests whether the disk takes data again.
    fn probe(&mut self) -> io::Result<()> {
        self.restore_if_lost()?;
        if self.failure.is_some() {
            temporary_file(&self.folder, 0o600)?.write_all(&vec![b'\n'; PROBE_BYTES])?;
        }
        Ok(())
    }

    fn notice(&mut self, text: String) {
        self.add_event(Event::Notice(text));
    }

    fn add_event(&mut self, event: Event) {
        if self.events.len() < MAX_EVENTS {
            self.events.push(event);
        }
    }

    /// Takes the events since the last call.
    pub fn take_events(&mut self) -> Vec<Event> {
        std::mem::take(&mut self.events)
    }

    /// The reason why writes fail, if they do.
    #[must_use]
    pub fn failure(&self) -> Option<&str> {
        self.failure.as_deref()
    }

    /// The figures of this run.
    #[must_use]
    pub fn stats(&self) -> Stats {
        let mut stats = Stats {
            lines_written: self.total.lines,
            bytes_written: self.total.bytes,
            disk_usage: self.other_bytes + self.audit.as_ref().map_or(0, |audit| audit.bytes),
            disk_cap: self.options.max_disk,
        };

        if let Some(active) = &self.active {
            stats.lines_written += active.summary.lines;
            stats.bytes_written += active.summary.bytes;
            stats.disk_usage += active.stored_bytes();
        }
        stats
    }

    /// Finishes the last file and the metadata. Nothing may be written afterwards.
    ///
    /// # Errors
    /// The metadata cannot be written.
    pub fn stop(&mut self) -> Result<(), Error> {
        self.finish_file();

        let now = Time::now();
        self.metadata.stopped = Some(now);
        self.metadata.total_lines = self.total.lines;
        self.metadata.total_bytes = self.total.bytes;

        // A recording of the past began with its first line.
        if self.is_past
            && let Some((first, last)) = self.total.period.0
        {
            self.metadata.started = self.metadata.started.min(Some(now.at(first.nanos)));
            self.metadata.stopped = Some(now.at(last.nanos));
        }

        self.audit_now(&Record::new("server_stopped"));
        let result = self.make_room(0).and_then(|()| self.metadata.write(&self.folder));
        self.count_files();
        result.map_err(Error::at(&self.folder))
    }
}

/// Two writers would destroy each other's lines, so doubt is a reason to refuse too.
fn refuse_running_logtap(folder: &Path) -> Result<(), Error> {
    let reason = match writer::is_open_for_writing(folder) {
        Some(false) => return Ok(()),
        Some(true) => "another process is writing this capture",
        None => writer::UNKNOWN_WRITER,
    };
    Err(Error::failed(format!("{}: {reason}; choose another directory", folder.display())))
}
