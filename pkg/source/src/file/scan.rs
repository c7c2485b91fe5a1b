//! Compares the known files with those that exist: finds new ones, and those that have been
//! rotated, copied or replaced.

use std::cmp::Reverse;
use std::collections::{HashMap, HashSet};
use std::fs::{self, File, Metadata};
use std::io;
use std::os::fd::AsFd as _;
use std::os::unix::fs::DirEntryExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use tailwater_model::Timestamp;
use tailwater_model::format::{format_bytes, format_count};
use tokio::time::Instant;

use super::identity::{self, Inode, inode, modified, version};
use super::pattern::{is_rotation_of, without_rotation};
use super::reader::Shared;
use super::tracked::{Status, Tracked, start_offset};
use super::{Files, KEY_PREFIX};
use crate::checkpoint::{FilePosition, Position};
use crate::{NoticeKind, Start};

const MANY_FILES: usize = 1000;
/// Closed files that no pattern selects are searched for at every so many scans.
const SEARCH_EVERY: u64 = 100;
/// A problem that has not occurred for this time is reported again.
const PROBLEM_LIFE: Duration = Duration::from_secs(30);
/// The times of files come from a coarse clock.
const CLOCK_SLACK_NANOS: i64 = 4_000_000;

/// An existing file.
struct Candidate {
    path: PathBuf,
    /// The path before any rotation.
    origin: PathBuf,
    metadata: Metadata,
    source: usize,
}

/// The entries of the folders that a scan has read.
#[derive(Default)]
struct Folders {
    read: HashSet<PathBuf>,
    by_family: HashMap<PathBuf, Vec<PathBuf>>,
    by_inode: HashMap<u64, PathBuf>,
}

impl Folders {
    /// The file at `origin` and its rotations, oldest first.
    fn rotations(&mut self, origin: &Path) -> Vec<(PathBuf, Metadata)> {
        if let Some(folder) = origin.parent().filter(|folder| self.read.insert(folder.to_path_buf())) {
            for entry in fs::read_dir(folder).into_iter().flatten().flatten() {
                self.by_inode.insert(entry.ino(), entry.path());
                self.by_family.entry(without_rotation(&entry.path())).or_default().push(entry.path());
            }
        }
        let family = self.by_family.get(&without_rotation(origin)).into_iter().flatten();
        let paths = family.filter(|path| *path == origin || is_rotation_of(path, origin));
        let mut files: Vec<_> = paths.filter_map(|path| with_metadata(path)).collect();
        files.sort_by_cached_key(|(path, metadata)| age_order(path, metadata));
        files
    }
}

fn with_metadata(path: &Path) -> Option<(PathBuf, Metadata)> {
    Some((path.to_owned(), fs::metadata(path).ok().filter(Metadata::is_file)?))
}

/// Orders rotations by their last change. At equal times `app.log.2` precedes `app.log.1`.
fn age_order(path: &Path, metadata: &Metadata) -> impl Ord + use<> {
    let number = path.extension().and_then(|number| number.to_str()?.parse::<u16>().ok());
    (without_rotation(path) == path, modified(metadata), Reverse(number), path.to_owned())
}

impl Files {
    pub(super) fn scan(&mut self) {
        let (mut listed, mut folders) = (self.list(), Folders::default());
        self.tracked.retain(|file| file.status != Status::Forgotten);
        self.reported.retain(|_, at| at.elapsed() < PROBLEM_LIFE);
        self.skipped.retain(|inode, _| listed.contains_key(inode));
        listed.retain(|inode, file| self.skipped.get(inode) != Some(&version(&file.metadata)));
        let missing = self.update_tracked(&mut listed);
        // An empty file may have been filled, copied and truncated between two runs.
        let was_empty = |file: &&Tracked| self.scans == 0 && file.position.offset == 0;
        let mut renewed: Vec<_> = self.tracked.iter().filter(was_empty).map(|file| file.origin().to_owned()).collect();
        if !missing.is_empty() || !listed.is_empty() || !renewed.is_empty() {
            let mut taken = self.relocate(&missing, &mut folders);
            let mut new: Vec<_> = listed.into_values().filter(|file| taken.insert(inode(&file.metadata))).collect();
            renewed.extend(new.iter().map(|file| file.path.clone()));
            new.extend(self.missed_rotations(&renewed, &mut folders, &mut taken));
            self.adopt_all(new);
        }
        self.scans += 1;
    }

    fn list(&mut self) -> HashMap<Inode, Candidate> {
        let (mut listed, mut errors) = (HashMap::new(), Vec::new());
        for (source, (pattern, context)) in self.sources.iter().enumerate() {
            let listing = pattern.list();
            let notify = |kind, text: &str| self.sink.notify(kind, &context.name, text);
            match (listing.files.len(), pattern.path.exists(), context.options.follow) {
                _ if self.scans > 0 || !listing.errors.is_empty() => {}
                (0, false, true) => notify(NoticeKind::Warning, "does not exist yet, waiting"),
                (0, false, false) => notify(NoticeKind::Error, "does not exist"),
                (0, true, true) => notify(NoticeKind::Info, "has no files to read yet, waiting"),
                (files, ..) if files > MANY_FILES => notify(NoticeKind::Info, &format_count(files as u64, "file")),
                _ => {}
            }
            errors.extend(listing.errors);
            for (path, metadata) in listing.files {
                let bytes = path.as_os_str().as_encoded_bytes();
                let is_own = |own: &PathBuf| {
                    matches!(bytes.strip_prefix(own.as_os_str().as_encoded_bytes()), Some([] | [b'/', ..]))
                };
                if !self.own_paths.iter().any(is_own) {
                    listed.entry(inode(&metadata)).or_insert(Candidate {
                        origin: path.clone(),
                        path,
                        metadata,
                        source,
                    });
                }
            }
        }
        errors.into_iter().for_each(|(path, error)| self.report_error(path, &error));
        // Reading our own output would never end.
        if let Ok(output) = io::stdout().as_fd().try_clone_to_owned().and_then(|output| File::from(output).metadata()) {
            listed.remove(&inode(&output));
        }
        listed
    }

    /// Removes the known files from `listed`. Returns those that have to be searched for.
    fn update_tracked(&mut self, listed: &mut HashMap<Inode, Candidate>) -> Vec<usize> {
        let (mut missing, mut open, now) = (Vec::new(), self.open_files(), Instant::now());
        let is_paused = !self.sink.has_room();
        for (index, file) in self.tracked.iter_mut().enumerate() {
            let was_listed = file.status == Status::Listed;
            match listed.get(&file.position.inode) {
                _ if file.status == Status::Replaced => {}
                Some(found) => {
                    if file.location.as_os_str() != found.path.as_os_str() {
                        (file.location, file.next_look, file.changed_at) = (found.path.clone(), now, now);
                    }
                    file.status = Status::Listed;
                    if file.reader.is_none() && file.version != Some(version(&found.metadata)) {
                        file.version = None;
                        if open < self.max_open && file.open().is_ok() {
                            open += 1;
                        }
                    } else if is_paused && file.size != found.metadata.len() {
                        // A truncation must be noticed although nothing is read.
                        file.check_content();
                        file.size = if file.status == Status::Listed { found.metadata.len() } else { file.size };
                    }
                }
                None if was_listed => (file.status, file.next_look, file.changed_at) = (Status::Unlisted, now, now),
                None => {}
            }
            let is_due = was_listed || file.version.is_none() || self.scans.is_multiple_of(SEARCH_EVERY);
            match file.status {
                Status::Listed => drop(listed.remove(&file.position.inode)),
                Status::Unlisted if file.reader.is_some() || !is_due => {}
                _ => missing.push(index),
            }
        }
        missing
    }

    /// Searches for missing files, and forgets those that are gone. Returns the known inodes.
    fn relocate(&mut self, missing: &[usize], folders: &mut Folders) -> HashSet<Inode> {
        let present = self.tracked.iter().filter(|file| file.status != Status::Replaced);
        let mut taken: HashSet<_> = present.map(|file| file.position.inode).collect();
        for index in missing {
            let file = &mut self.tracked[*index];
            let mut rotations = folders.rotations(file.origin());
            let renamed = folders.by_inode.get(&file.position.inode.1).and_then(|path| with_metadata(path));
            let is_same = |(_, metadata): &(_, Metadata)| inode(metadata) == file.position.inode;
            let renamed = renamed.into_iter().chain(rotations.iter().cloned()).find(is_same);
            rotations.retain(|file| !taken.contains(&inode(&file.1)) && !is_same(file));
            if let Some((path, metadata)) = renamed.filter(|_| file.status != Status::Replaced) {
                file.location = path;
                file.version.take_if(|known| *known != version(&metadata));
            } else if rotations
                .iter()
                .any(|(path, metadata)| file.continue_in(path, metadata, &mut self.shared).unwrap_or(false))
            {
                taken.insert(file.position.inode);
            } else if file.status == Status::Replaced || file.origin().try_exists().is_ok() {
                file.report_disappearance();
                file.abandon(&mut self.shared);
                file.forget();
            }
        }
        taken
    }

    /// Files that had one of the `renewed` paths only between two scans or runs.
    fn missed_rotations(
        &self,
        renewed: &[PathBuf],
        folders: &mut Folders,
        taken: &mut HashSet<Inode>,
    ) -> Vec<Candidate> {
        let found: HashMap<_, _> = self.tracked.iter().map(|file| (file.origin(), file.position.found)).collect();
        let mut missed = Vec::new();
        for origin in renewed.iter().filter(|_| self.scans > 0 || self.sources.iter().any(|source| source.1.is_resumed))
        {
            let Some(source) = self.sources.iter().position(|(pattern, _)| pattern.matches(origin)) else { continue };
            let (pattern, context) = &self.sources[source];
            let started = context.start.since.filter(|_| context.is_resumed).unwrap_or(context.started);
            let since = found.get(origin.as_path()).unwrap_or(&started.0).saturating_sub(CLOCK_SLACK_NANOS);
            for (path, metadata) in folders.rotations(origin) {
                if modified(&metadata) >= since && !pattern.is_excluded(&path) && taken.insert(inode(&metadata)) {
                    missed.push(Candidate { path, origin: origin.clone(), metadata, source });
                }
            }
        }
        missed
    }

    fn adopt_all(&mut self, mut new: Vec<Candidate>) {
        new.sort_by_cached_key(|file| (without_rotation(&file.path), age_order(&file.path, &file.metadata)));
        let mut families: HashMap<Arc<Path>, Vec<usize>> = HashMap::new();
        for (index, file) in self.tracked.iter().enumerate() {
            families.entry(Arc::clone(&file.family)).or_default().push(index);
        }
        let mut open = self.open_files();
        for mut candidate in new {
            let mut family = families.get(without_rotation(&candidate.path).as_path()).into_iter().flatten();
            if let Some(index) = family.rfind(|index| is_rotation_of(&candidate.path, self.tracked[**index].origin())) {
                let original = &mut self.tracked[*index];
                if original.is_rotated() && original.status != Status::Replaced {
                    candidate.origin = original.origin().to_owned();
                } else if original.may_have_copy(&candidate.path, candidate.metadata.len()) {
                    // Only its end becomes new, when the original is truncated.
                    continue;
                }
            }
            match self.adopt(&candidate) {
                Ok(Some(mut file)) => {
                    open += usize::from(open < self.max_open && file.open().is_ok());
                    self.tracked.push(file);
                }
                Ok(None) => {}
                Err(error) => self.report_error(candidate.path, &error),
            }
        }
    }

    /// Gives a new file its first position. Returns `None` if it is not to be read.
    fn adopt(&mut self, Candidate { path, origin, metadata, source }: &Candidate) -> io::Result<Option<Tracked>> {
        let (source @ (pattern, context), file) = (&self.sources[*source], File::open(path)?);
        if inode(&file.metadata()?) != inode(metadata) {
            return Ok(None);
        }
        let (name, is_named) = (pattern.name_of(path), pattern.path == *origin);
        if let Some(reason) = identity::refusal(&identity::head(&file)?, context.options.encoding, is_named) {
            if self.skipped.insert(inode(metadata), version(metadata)).is_none() {
                self.sink.notify(if is_named { NoticeKind::Error } else { NoticeKind::Info }, &name, reason);
            }
            return Ok(None);
        }
        let start = if self.scans == 0 && !context.is_resumed { context.start } else { Start::default() };
        let first = start_offset(context, &name, origin, &file, start)?;
        let found = self.shared.next_time.max(Timestamp::now().0);
        self.shared.next_time = found + 1;
        let origin = origin.to_string_lossy().into_owned();
        let mut position =
            FilePosition { path: origin, inode: inode(metadata), found, first, ..FilePosition::default() };
        position.move_to(&file, first)?;
        let key = format!("{KEY_PREFIX}{:016x}", fastrand::u64(..));
        self.sink.checkpoints.insert(&key, Position::File(position.clone()));
        let mut tracked = Tracked::new(source, key.into(), position);
        (tracked.location, tracked.size) = (path.clone(), metadata.len());
        Ok(Some(tracked))
    }
}

impl Tracked {
    /// Marks the file as replaced if its content has changed before the position.
    fn check_content(&mut self) {
        if self.reader.as_ref().is_some_and(|reader| self.position.is_in(&reader.file).is_ok_and(|is_in| !is_in)) {
            self.status = Status::Replaced;
        }
    }

    /// Returns true if `path` is a copy of this file, or if the next scan has to decide that.
    fn may_have_copy(&mut self, path: &Path, size: u64) -> bool {
        let is_copy = File::open(path).and_then(|copy| identity::is_copy(&copy, size, &File::open(&self.location)?));
        self.check_content();
        is_copy.unwrap_or(false) || self.status == Status::Replaced
    }

    /// Moves on to `path` if it is a copy of what has been read.
    fn continue_in(&mut self, path: &Path, metadata: &Metadata, shared: &mut Shared) -> io::Result<bool> {
        let (copy, size, position) = (File::open(path)?, metadata.len(), &self.position);
        let (head, is_origin) = (identity::head(&copy)?, path == self.origin());
        // Older rotations may begin with the same lines.
        let is_recent = is_origin || modified(metadata) >= position.found.saturating_sub(CLOCK_SLACK_NANOS);
        let has_head =
            position.has_head(&head) || self.reader.as_ref().is_some_and(|known| known.head.starts_with(&head));
        if is_origin && position.ended {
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
        (self.location, self.position.inode, self.next_look) = (path.to_owned(), inode(metadata), Instant::now());
        (self.reader, self.version) = (None, None);
        let _reported_by_the_next_look = self.open();
        Ok(true)
    }

    fn report_disappearance(&self) {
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
