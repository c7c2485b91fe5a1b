//! Finds a known file again after it has been renamed, or copied and truncated.

use std::cmp::Reverse;
use std::collections::{HashMap, HashSet};
use std::fs::{self, File, Metadata};
use std::io;
use std::os::unix::fs::DirEntryExt as _;
use std::path::{Path, PathBuf};

use tailwater_model::Timestamp;
use tailwater_model::format::format_bytes;
use tokio::time::Instant;

use super::identity::{self, inode, modified, version};
use super::pattern::{is_rotation_of, without_rotation};
use super::reader::Shared;
use super::tracked::{Status, Tracked};
use crate::NoticeKind;
use crate::checkpoint::Inode;

/// The times of files come from a coarse clock.
pub(super) const CLOCK_SLACK_NANOS: i64 = 10_000_000;

/// The entries of the folders that a scan has read.
#[derive(Default)]
pub(super) struct Folders {
    read: HashSet<PathBuf>,
    first_read: Option<Timestamp>,
    pub(super) has_rotations: bool,
    by_family: HashMap<PathBuf, Vec<PathBuf>>,
    by_inode: HashMap<u64, PathBuf>,
}

impl Folders {
    /// Returns true if no folder has changed since it was read.
    pub(super) fn are_settled(&self) -> bool {
        let since = self.first_read.unwrap_or_default().0 - CLOCK_SLACK_NANOS;
        !self.read.iter().flat_map(fs::metadata).any(|folder| (since..=Timestamp::now().0).contains(&modified(&folder)))
    }

    fn read_parent(&mut self, origin: &Path) {
        if let Some(folder) = origin.parent()
            && self.read.insert(folder.to_path_buf())
        {
            self.first_read.get_or_insert_with(Timestamp::now);
            for entry in fs::read_dir(folder).into_iter().flatten().flatten() {
                self.by_inode.insert(entry.ino(), entry.path());
                self.by_family.entry(without_rotation(&entry.path())).or_default().push(entry.path());
            }
        }
    }

    /// The file at `origin` and its rotations, oldest first.
    pub(super) fn rotations(&mut self, origin: &Path) -> Vec<(PathBuf, Metadata)> {
        self.read_parent(origin);
        let family = self.by_family.get(&without_rotation(origin)).into_iter().flatten();
        let paths = family.filter(|path| *path == origin || is_rotation_of(path, origin));
        self.has_rotations |= paths.clone().any(|path| path != origin);

        let mut files: Vec<_> = paths.filter_map(|path| with_metadata(path)).collect();
        files.sort_by_cached_key(|(path, metadata)| age_order(path, metadata));
        files
    }
}

fn with_metadata(path: &Path) -> Option<(PathBuf, Metadata)> {
    Some((path.to_owned(), fs::metadata(path).ok().filter(Metadata::is_file)?))
}

/// Orders rotations by their last change. At equal times `app.log.2` precedes `app.log.1`.
pub(super) fn age_order(path: &Path, metadata: &Metadata) -> impl Ord + use<> {
    let number = path.extension().and_then(|number| number.to_str()?.parse::<u16>().ok());
    (without_rotation(path) == path, modified(metadata), Reverse(number), path.to_owned())
}

impl Tracked {
    /// Searches for the file, or for a copy that is not `taken`. Returns false if there is neither.
    pub(super) fn relocate(&mut self, folders: &mut Folders, taken: &mut HashSet<Inode>, shared: &mut Shared) -> bool {
        let known = self.position.inode;
        folders.read_parent(self.origin());
        let renamed = folders.by_inode.get(&known.number).and_then(|path| with_metadata(path));

        // Some file systems list other numbers than their files have.
        let is_found =
            self.status != Status::Replaced && renamed.as_ref().is_some_and(|(_, metadata)| inode(metadata) == known);
        let rotations = if is_found { Vec::new() } else { folders.rotations(self.origin()) };
        let renamed = renamed.iter().chain(&rotations).find(|(_, metadata)| inode(metadata) == known);

        if self.status != Status::Replaced
            && let Some((path, metadata)) = renamed
        {
            self.location.clone_from(path);
            if self.version != Some(version(metadata)) {
                self.version = None;
            }
            return true;
        }

        for (path, metadata) in &rotations {
            let is_free = inode(metadata) != known && !taken.contains(&inode(metadata));
            if is_free && self.continue_in(path, metadata, shared).unwrap_or(false) {
                return taken.insert(self.position.inode);
            }
        }
        false
    }

    /// Marks the file as replaced if its content has changed before the position.
    pub(super) fn check_content(&mut self) {
        if let Some(reader) = &self.reader
            && matches!(self.position.is_in(&reader.file), Ok(false))
        {
            self.status = Status::Replaced;
        }
    }

    /// Returns true if `path` is a copy of this file, or if the next scan has to decide that.
    pub(super) fn may_have_copy(&mut self, path: &Path, size: u64) -> bool {
        let is_copy = File::open(path).and_then(|copy| identity::is_copy(&copy, size, &File::open(&self.location)?));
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
        let is_recent = is_origin || modified(metadata) >= position.found.saturating_sub(CLOCK_SLACK_NANOS);
        let has_head =
            position.has_head(&head) || self.reader.as_ref().is_some_and(|known| known.head.starts_with(&head));
        if (is_origin && position.ended) || inode(&copy.metadata()?) != inode(metadata) {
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
        self.position.inode = inode(metadata);
        self.next_look = Instant::now();
        self.reader = None;
        self.version = None;
        let _reported_by_the_next_look = self.open();
        Ok(true)
    }

    pub(super) fn report_disappearance(&self) {
        // A developer does not expect the lines between two runs.
        let unwatched = if self.context.options.repeats_history { NoticeKind::Info } else { NoticeKind::Gap };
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
