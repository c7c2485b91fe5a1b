//! Follows a capture while it is written.
//!
//! Invariant: every line is passed on once, across rotations. A file is known by its stem and read
//! from an uncompressed position, which compressing it does not change.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::time::Duration;

use tailwater_model::format::capture::count;

use super::chunks::Chunks;
use super::filter::Filter;
use super::losses::{Damage, Findings};
use super::scan::{LineReader, Parsing};
use super::{Capture, DataFile, data_files, list_files, writer};
use crate::Error;
use crate::format::entry::{Entry, OwnedEntry};
use crate::format::metadata::Metadata;
use crate::format::names;

/// The time between two calls of [`Follower::poll`].
pub const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The read position in a file.
#[derive(Clone, Copy, Default)]
struct Progress {
    position: u64,
    /// The size of the plain file when it was read.
    seen_bytes: u64,
    is_done: bool,
}

/// A reader that continues where it stopped.
pub struct Follower<'a> {
    capture: &'a Capture,
    reader: LineReader<'a>,
    /// By stem.
    files: BTreeMap<String, Progress>,
    deleted_files: u64,
    findings: Findings,
}

impl<'a> Follower<'a> {
    /// Begins before the first line.
    #[must_use]
    pub fn new(capture: &'a Capture, filter: &'a Filter) -> Self {
        let reader = LineReader::new(filter, capture.metadata.started.unwrap_or_default());
        let deleted_files = capture.metadata.deleted.as_ref().map_or(0, |deleted| deleted.files);
        Self { capture, reader, files: BTreeMap::new(), deleted_files, findings: Findings::default() }
    }

    /// Moves to the end, and passes on the last `lines` selected entries.
    ///
    /// # Errors
    /// A file may not be read, or `each` fails.
    pub fn skip_to_last(
        &mut self,
        lines: usize,
        mut each: impl FnMut(&Entry<'_>) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let mut last = VecDeque::<OwnedEntry>::new();
        for (from_end, file) in self.capture.files.iter().rev().enumerate() {
            let wanted = lines - last.len();
            if wanted == 0 && from_end > 0 && (file.index.is_some() || !file.is_plain()) {
                self.files.insert(file.stem().to_owned(), Progress { is_done: true, ..Progress::default() });
                continue;
            }

            let mut own = VecDeque::new();
            self.read(file, !self.capture.is_live, &mut |entry| {
                own.push_back(entry.owned());
                own.drain(..own.len().saturating_sub(wanted));
                Ok(())
            })?;
            for entry in own.into_iter().rev() {
                last.push_front(entry);
            }
        }

        for entry in &last {
            each(&entry.as_entry())?;
        }
        Ok(())
    }

    /// Passes on the entries that are new. Returns false once the writer has ended and all is read.
    ///
    /// # Errors
    /// The folder is gone, a file may not be read, or `each` fails.
    pub fn poll(&mut self, mut each: impl FnMut(&Entry<'_>) -> Result<(), Error>) -> Result<bool, Error> {
        let folder = &self.capture.folder;
        // logtap rewrites the metadata in place.
        let metadata = Metadata::read(folder).unwrap_or_else(|_| self.capture.metadata.clone());
        // A writer that was seen is followed through a pause, unless it is known to have ended.
        let is_live = self.capture.is_live && writer::is_running(folder, &metadata) != Some(false);

        // A listing may miss a file while it is renamed, so the last one is not the only one.
        let files = data_files(&list_files(folder)?);
        self.note_deletions(&metadata);

        for file in &files {
            self.read(file, !is_live, &mut each)?;
        }
        Ok(is_live)
    }

    /// Reports files that the disk cap took before they were read.
    fn note_deletions(&mut self, metadata: &Metadata) {
        let Some(deleted) = metadata.deleted.as_ref().filter(|deleted| deleted.files > self.deleted_files) else {
            return;
        };

        let last = names::stem(&deleted.last_file).unwrap_or_default();
        let mut unread = deleted.files - self.deleted_files;
        self.deleted_files = deleted.files;
        self.files.retain(|stem, progress| {
            let is_deleted = stem.as_str() <= last && names::Serial::parse(stem).is_some();
            if is_deleted && progress.is_done {
                unread = unread.saturating_sub(1);
            }
            !is_deleted
        });

        if unread > 0 {
            self.findings.notes.push(format!(
                "lines may be missing here: the disk cap deleted {} before the end was read",
                count(unread, "file")
            ));
        }
    }

    fn read(
        &mut self,
        file: &DataFile,
        is_final: bool,
        each: &mut impl FnMut(&Entry<'_>) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let progress = self.files.entry(file.stem().to_owned()).or_default();
        if progress.is_done || (file.is_plain() && !is_final && progress.seen_bytes == file.stored_bytes) {
            return Ok(());
        }

        let mut chunks = match Chunks::open(&self.capture.folder, &file.name, progress.position) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
            opened => opened.map_err(Error::at(&self.capture.folder.join(&file.name)))?,
        };

        let is_done = is_final || !file.is_plain();
        let mut damage = Damage::default();
        loop {
            let chunk = match chunks.next() {
                Some(chunk) => chunk,
                // In a finished file, the last line needs no line end.
                None if is_done => chunks.rest(),
                None => break,
            };
            if chunk.is_empty() {
                break;
            }

            let mut result = Ok(());
            self.reader.read(&chunk, Parsing::AllLines, &mut damage, &mut |entry| {
                if result.is_ok() {
                    result = each(entry);
                }
            });
            result?;
        }

        *progress = Progress { position: chunks.position, seen_bytes: file.stored_bytes, is_done };
        damage.cause = chunks.damage;
        if !damage.is_empty() {
            self.findings.files.insert(file.name.clone(), damage);
        }
        Ok(())
    }

    /// Takes the problems that were found since the last call.
    pub fn take_problems(&mut self) -> Vec<String> {
        std::mem::take(&mut self.findings).losses().problems
    }
}
