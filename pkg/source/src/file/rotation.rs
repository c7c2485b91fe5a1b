//! Finds a known file again after it has been renamed, or copied and then truncated or deleted.
//!
//! A renamed file has its inode, whatever its name. A copy has the bytes that were read. Other logs
//! may begin with the same bytes, so the less a name says, the more the times and bytes must say.

use std::collections::HashSet;
use std::fs::File;
use std::io::{self, BufReader, Read as _};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use flate2::bufread::GzDecoder;
use tailwater_model::format::format_bytes;
use tailwater_os::file::{Metadata, path_of};
use tokio::time::Instant;

use super::folders::{Folders, Found, with_link_target};
use super::identity::{self, HEAD_BYTES, inode, modified, version};
use super::names::{stamp, stem};
use super::pattern::is_rotation_of;
use super::reader::Shared;
use super::tracked::{Status, Tracked};
use crate::NoticeKind;
use crate::checkpoint::{FilePosition, Inode};

/// The position of a file outlives its absence for this time.
pub(super) const MAX_ABSENCE: Duration = Duration::from_secs(600);

/// The state of a known file that is not found.
pub(super) struct Absence {
    since: Instant,
    /// True if the user has been told that lines may be missing.
    pub(super) is_reported: bool,
}

impl Absence {
    pub(super) fn new() -> Self {
        Self { since: Instant::now(), is_reported: false }
    }
}

/// The number of bytes after `offset` in a gzip file, if it begins as the known file did.
fn unread_in_gzip(packed: &Found, position: &FilePosition, offset: u64) -> io::Result<Option<u32>> {
    let file = File::open(&packed.path)?;
    let mut head = Vec::new();
    GzDecoder::new(BufReader::new(&file)).take(HEAD_BYTES as u64).read_to_end(&mut head)?;
    if offset == 0 || !position.has_head(&head) {
        return Ok(None);
    }

    // The file ends with the lower 32 bits of the unpacked size.
    let mut size = [0; 4];
    file.read_exact_at(&mut size, packed.metadata.len().saturating_sub(4))?;
    Ok(u32::from_le_bytes(size).checked_sub(offset as u32))
}

impl Tracked {
    /// Searches for the file, or for a copy that is not `taken`. Returns false if there is neither.
    ///
    /// `new` are the folders that have selected files which are not known.
    pub(super) fn relocate(
        &mut self,
        folders: &mut Folders,
        new: &[PathBuf],
        taken: &mut HashSet<Inode>,
        shared: &mut Shared,
    ) -> bool {
        if let Some(Found { path, metadata }) = self.locate(folders) {
            self.location = path;
            self.absence = None;
            if self.version != Some(version(&metadata)) {
                self.version = None;
            }
            return true;
        }

        let known = self.position.inode;
        for Found { path, metadata } in self.possible_copies(folders, new) {
            let is_free = inode(&metadata) != known && !taken.contains(&inode(&metadata));
            if is_free && self.continue_in(&path, &metadata, shared).unwrap_or(false) {
                return taken.insert(self.position.inode);
            }
        }
        false
    }

    /// Marks a closed file as replaced if its inode is now that of other content under another
    /// name. It was truncated and renamed, or a new file without a time of creation has its inode.
    pub(super) fn check_moved_content(&mut self, folders: &mut Folders) {
        if self.reader.is_none()
            && let Some(found) = self.locate(folders)
            && self.version != Some(version(&found.metadata))
        {
            self.location = found.path;
            self.check_content();
        }
    }

    /// Moves on to a new file with this one's name, if that has replaced it and has all its bytes.
    pub(super) fn continue_in_replacement(&mut self, taken: &mut HashSet<Inode>, shared: &mut Shared) {
        let Some(new) = Found::at(self.origin()).filter(|new| !taken.contains(&new.inode())) else { return };
        let has_all = self.with_file(|old| identity::is_copy(old, old.metadata()?.len(), &File::open(&new.path)?));
        if !has_all.unwrap_or(false) {
            return;
        }

        // The name may have had no file for a moment.
        let had_ended = std::mem::take(&mut self.position.ended);
        if self.continue_in(&new.path, &new.metadata, shared).unwrap_or(false) {
            taken.insert(new.inode());
        } else {
            self.position.ended = had_ended;
        }
    }

    /// The present place of the file itself.
    pub(super) fn locate(&self, folders: &mut Folders) -> Option<Found> {
        if self.status == Status::Replaced || self.is_deleted() {
            return None;
        }

        let known = self.position.inode;
        let open = self.reader.as_ref().and_then(|reader| path_of(&reader.file));
        let mut hinted = std::iter::once(&self.location).chain(&open).filter_map(|path| Found::at(path));
        if let Some(file) = hinted.find(|file| file.inode() == known) {
            return Some(file);
        }

        let logs = with_link_target(self.origin());
        let search = |folders: &mut Folders, folder: &PathBuf| {
            // Some file systems list other numbers than their files have.
            folders
                .with_inode(folder, known)
                .or_else(|| logs.iter().flat_map(|log| folders.stamped(folder, log)).find(|file| file.inode() == known))
        };

        let homes = self.homes(&logs, folders);
        homes.iter().find_map(|folder| search(folders, folder)).or_else(|| {
            let nearby = folders.nearby(logs.last()?.parent()?);
            nearby.iter().find_map(|folder| search(folders, folder))
        })
    }

    /// The folders of the log, and that in which the file was last seen.
    fn homes(&self, logs: &[PathBuf], folders: &mut Folders) -> Vec<PathBuf> {
        let files = std::iter::once(&self.location).chain(logs);
        let mut homes: Vec<_> = files.map(|file| folders.enter_parent(file)).collect();
        homes.dedup();
        homes
    }

    /// The files that are compared with what has been read, the most likely first.
    fn possible_copies(&self, folders: &mut Folders, new: &[PathBuf]) -> Vec<Found> {
        let logs = with_link_target(self.origin());
        let homes = self.homes(&logs, folders);
        let mut places = homes.clone();
        if let Some(home) = logs.last().and_then(|log| log.parent()) {
            places.extend(folders.nearby(home));
        }
        for folder in new {
            if !places.contains(folder) {
                places.push(folder.clone());
            }
        }

        let mut others = Vec::new();
        for folder in &places {
            others.extend(logs.iter().flat_map(|log| folders.stamped(folder, log)));
        }
        let is_plain_rotation = |file: &mut Found| logs.iter().any(|log| is_rotation_of(&file.path, log));
        let mut copies: Vec<_> = others.extract_if(.., is_plain_rotation).collect();

        // Any name will do if more is known than the header that logs may have in common.
        if self.position.offset > HEAD_BYTES as u64 {
            let newest = homes.iter().flat_map(|folder| folders.newest(folder));
            others.extend(newest.filter(|file| file.metadata.len() >= self.position.offset));
        }

        let present = Found::at(self.origin());
        copies.extend(others.into_iter().filter(|file| self.has_times_of_a_copy(file, present.as_ref())));
        copies.extend(present);
        copies
    }

    /// Returns true if `file` began after this one was found, and ended before its truncation.
    fn has_times_of_a_copy(&self, file: &Found, present: Option<&Found>) -> bool {
        let is_younger = file.inode().may_be_created_after(self.position.known_since());
        let truncated = present.filter(|present| present.inode() == self.position.inode);
        let has_ended = truncated.is_none_or(|log| file.has_ended_before(log));
        let has_content = self.position.offset > 0 || self.position.head.0 > 0;
        has_content && file.path != self.origin() && is_younger && has_ended
    }

    /// Runs `examine` on the file, which is opened for that if it is closed.
    fn with_file(&self, examine: impl FnOnce(&File) -> io::Result<bool>) -> io::Result<bool> {
        if let Some(reader) = &self.reader {
            return examine(&reader.file);
        }

        let file = File::open(&self.location)?;
        if inode(&Metadata::of(&file)?) != self.position.inode {
            return Err(io::ErrorKind::NotFound.into());
        }
        examine(&file)
    }

    /// Marks the file as replaced if its content has changed before the position.
    pub(super) fn check_content(&mut self) {
        if matches!(self.with_file(|file| self.position.is_in(file)), Ok(false)) {
            self.status = Status::Replaced;
        }
    }

    /// Returns true if `path` is a copy of this file, or if the next scan has to decide that.
    pub(super) fn may_have_copy(&mut self, path: &Path, size: u64) -> bool {
        let is_copy = self.with_file(|file| identity::is_copy(&File::open(path)?, size, file));
        self.check_content();
        is_copy.unwrap_or(false) || self.status == Status::Replaced
    }

    /// Moves on to `path` if it is a copy of what has been read.
    fn continue_in(&mut self, path: &Path, metadata: &Metadata, shared: &mut Shared) -> io::Result<bool> {
        let copy = File::open(path)?;
        let size = metadata.len();
        let position = &self.position;
        let head = identity::head(&copy)?;
        let is_origin = path == self.origin();

        // Older rotations may begin with the same lines.
        let is_recent = is_origin || modified(metadata) >= position.known_since();
        let has_head = (position.head.0 > 0 && position.has_head(&head))
            || self.reader.as_ref().is_some_and(|known| known.head.starts_with(&head));
        if (is_origin && position.ended) || inode(&Metadata::of(&copy)?) != inode(metadata) {
            return Ok(false);
        }

        if size < self.reader.as_ref().map_or(position.offset, |reader| reader.offset) {
            // Lines were read between the copy and the truncation.
            if is_origin || !is_recent || !has_head || size == 0 {
                return Ok(false);
            }
            self.abandon(shared);
            self.position.move_to(&copy, size)?;
        } else if !(is_recent || size == position.offset) || !position.is_in(&copy)? {
            return Ok(false);
        }

        self.status = if is_origin { Status::Listed } else { Status::Unlisted };
        self.location = path.to_owned();
        self.absence = None;
        self.position.inode = inode(metadata);
        self.next_look = Instant::now();
        self.reader = None;
        self.version = None;
        let _reported_by_the_next_look = self.open();
        self.send_position();
        Ok(true)
    }

    /// Learns the last size of a truncated file from its copy, if that is already compressed.
    pub(super) fn note_compressed_copy(&mut self, folders: &mut Folders) {
        let Some(reader) = &self.reader else { return };
        let log = self.origin();
        let folder = folders.enter_parent(log);
        let is_copy = |name: &str| name.strip_suffix(".gz").is_some_and(|name| stamp(name, log).is_some());
        let Some(newest) = folders.named(&folder, &stem(log), is_copy).pop() else { return };

        if modified(&newest.metadata) >= self.position.known_since()
            && let Ok(Some(unread)) = unread_in_gzip(&newest, &self.position, reader.offset)
        {
            self.size = self.size.max(reader.offset + u64::from(unread));
        }
    }

    /// Returns true if the disappearance of the file is a gap.
    pub(super) fn may_have_unread_lines(&self) -> bool {
        match &self.reader {
            Some(reader) => self.size > reader.offset,
            None => !self.position.ended && self.version.is_none(),
        }
    }

    /// The kind of the notice that lines between two runs are missing.
    pub(super) fn unwatched_kind(&self) -> NoticeKind {
        // A developer does not expect these lines.
        if self.context.options.repeats_history { NoticeKind::Info } else { NoticeKind::Gap }
    }

    /// Keeps the position of a file that is not found, if it may return. Returns false otherwise.
    ///
    /// `is_unmounted` says that the folder of its source is empty, as a mount point is at first.
    pub(super) fn await_return(&mut self, is_unmounted: bool) -> bool {
        let is_worth_waiting = is_unmounted || (self.context.options.follow && !self.position.ended);
        if !is_worth_waiting || self.origin().exists() {
            return false;
        }

        let since = self.absence.get_or_insert_with(Absence::new).since;
        if !is_unmounted || since.elapsed() >= MAX_ABSENCE {
            self.report_disappearance();
        }
        is_unmounted || since.elapsed() < MAX_ABSENCE
    }

    pub(super) fn report_disappearance(&mut self) {
        if self.absence.as_mut().is_some_and(|absence| std::mem::replace(&mut absence.is_reported, true)) {
            return;
        }

        let unwatched = self.unwatched_kind();
        let (kind, text) = match self.reader.as_ref().map(|reader| self.size.saturating_sub(reader.offset)) {
            Some(0) => (NoticeKind::Info, "was truncated, reading from its start".to_owned()),
            Some(unread) => {
                (NoticeKind::Gap, format!("lines are missing: it was truncated with {} unread", format_bytes(unread)))
            }
            None if self.position.ended || self.version.is_some() => return,
            None => {
                (unwatched, "lines may be missing: it was deleted, compressed or replaced since it was read".to_owned())
            }
        };
        self.context.sink.notify(kind, &self.name, text);
    }
}
