//! Compares the known files with those that exist: finds new ones, and those that have been
//! rotated, copied or replaced.

use std::collections::hash_map::Entry;
use std::collections::{BTreeSet, HashMap, HashSet};
use std::fs::File;
use std::io;
use std::os::fd::AsFd as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use tailwater_model::Timestamp;
use tailwater_model::format::format_count;
use tailwater_os::file::Metadata;
use tokio::runtime::Handle;
use tokio::time::Instant;

use super::folders::{Folders, Found, age_order};
use super::identity::{self, inode, modified, version};
use super::names::{file_name, stamp, stem};
use super::pattern::{Pattern, is_rotation_of, without_rotation};
use super::rotation::Absence;
use super::tracked::{Status, Tracked, start_offset};
use super::{Files, packed};
use crate::checkpoint::{FilePosition, Inode, Naming, Position};
use crate::context::Context;
use crate::{NoticeKind, Start};

const MANY_FILES: usize = 1000;
/// Closed files that no pattern selects are searched for at every so many scans.
const SEARCH_EVERY: u64 = 100;
/// A scan waits this long for a rotation to end, but not for ever in a busy folder.
const SETTLE_TIME: Duration = Duration::from_millis(12);
const MAX_ATTEMPTS: u32 = 10;
/// A new file that repeats a log waits this long after its last write for the log's truncation.
const COPY_TIME: Duration = Duration::from_secs(5);
/// Most folders with new files in which a scan searches for copies.
const MAX_NEW_FOLDERS: usize = 64;
/// Most known files with which a new one is compared.
const MAX_ORIGINALS: usize = 128;

/// An existing file.
pub(super) struct Candidate {
    pub(super) path: PathBuf,
    /// The path before any rotation.
    pub(super) origin: PathBuf,
    pub(super) metadata: Metadata,
    pub(super) source: usize,
}

/// Tells the user if a pattern selects no files at the start, or surprisingly many.
pub(super) fn report_first_listing(pattern: &Pattern, context: &Context, files: usize) {
    let notify = |kind, text: &str| context.sink.notify(kind, &context.name, text);

    if pattern.is_only_a_folder() {
        notify(NoticeKind::Warning, "is a directory, which selects no file; add /*.log to __path__");
    } else if files > MANY_FILES {
        notify(NoticeKind::Info, &format_count(files as u64, "file"));
    } else if files == 0 && !pattern.path.exists() {
        if context.options.follow {
            notify(NoticeKind::Warning, "does not exist yet, waiting");
        } else {
            notify(NoticeKind::Error, "does not exist");
        }
    } else if files == 0 && context.options.follow {
        notify(NoticeKind::Info, "has no files to read yet, waiting");
    }
}

impl Files {
    pub(super) fn scan(&mut self) {
        self.tracked.retain(|file| file.status != Status::Forgotten);
        self.problems.forget_ended();
        if self.scans == 0 {
            let mut folders = Folders::default();
            for file in &mut self.tracked {
                if self.packed.take_over_rotations_of_empty(file, &mut folders) {
                    file.status = Status::Replaced;
                }
            }
        }

        let mut attempt = 1;
        while !self.try_scan(attempt) {
            Handle::current().block_on(async { tokio::time::sleep(SETTLE_TIME).await });
            attempt += 1;
        }
        self.share_with_targets();
        self.scans += 1;
    }

    /// Returns false if a rotation is in progress, whose renames may have hidden files.
    fn try_scan(&mut self, attempt: u32) -> bool {
        self.next_found = self.next_found.max(Timestamp::now().0);
        let mut listed = self.list();
        let mut folders = Folders::default();
        self.skipped.retain(|inode, _| listed.contains_key(inode));
        listed.retain(|inode, file| self.skipped.get(inode) != Some(&version(&file.metadata)));

        let searches_all = attempt > 1 || self.scans.is_multiple_of(SEARCH_EVERY);
        let mut missing = self.update_tracked(&mut listed, searches_all);

        // An empty file may have been filled, copied and truncated between two looks or runs.
        let was_empty =
            |file: &&Tracked| file.has_changed_while_empty || (self.scans == 0 && file.position.offset == 0);
        let mut renewed: Vec<_> = self.tracked.iter().filter(was_empty).map(|file| file.origin().to_owned()).collect();
        if missing.is_empty() && listed.is_empty() && renewed.is_empty() && self.undecided.is_empty() {
            return true;
        }

        // A known file must not keep an inode from being read as a new one.
        for index in &missing {
            self.tracked[*index].check_moved_content(&mut folders);
        }

        let present = self.tracked.iter().filter(|file| file.status != Status::Replaced);
        let mut taken: HashSet<_> = present.map(|file| file.position.inode).collect();
        for file in self.tracked.iter_mut().filter(|file| file.is_deleted()) {
            file.continue_in_replacement(&mut taken, &mut self.shared);
        }

        let new_folders: BTreeSet<_> = listed.values().filter_map(|file| file.path.parent()).collect();
        let has_many_folders = new_folders.len() > MAX_NEW_FOLDERS;
        let new_folders: Vec<_> = new_folders.into_iter().take(MAX_NEW_FOLDERS).map(Path::to_owned).collect();
        missing.retain(|index| {
            let file = &mut self.tracked[*index];
            self.packed.supersedes(file) || !file.relocate(&mut folders, &new_folders, &mut taken, &mut self.shared)
        });

        listed.retain(|inode, _| !taken.contains(inode));
        renewed.extend(listed.values().map(|file| file.path.clone()));
        let missed = self.missed_rotations(&renewed, &mut folders);
        if (folders.has_rotations || !missing.is_empty()) && attempt < MAX_ATTEMPTS && !folders.are_settled() {
            return false;
        }

        for file in &mut self.tracked {
            file.has_changed_while_empty = false;
        }

        self.report_compressed(&missed);
        let is_search_cut = folders.is_cut || has_many_folders;
        for index in missing {
            let file = &mut self.tracked[index];
            let may_return = file.origin().try_exists().is_err()
                || self.sources.iter().any(|(pattern, _)| pattern.is_unavailable(file.origin()));
            let mut sources = self.sources.iter().filter(|(pattern, _)| pattern.matches(file.origin()));
            let is_unmounted =
                sources.any(|(pattern, _)| pattern.has_empty_folder(file.origin(), file.position.inode.device));
            if file.status != Status::Replaced && is_unmounted && file.absence.is_none() {
                let text = "its directory is empty; the positions of its files are kept until they return";
                self.sink.notify(NoticeKind::Warning, &file.context.name, text);
            }

            if file.status != Status::Replaced && may_return {
                file.absence.get_or_insert_with(Absence::new);
            } else if self.scans == 0 && self.packed.take_over_rotations(file, &mut folders) {
                file.reader = None;
                file.status = Status::Forgotten;
            } else if self.packed.take_over(&file.position) {
                file.forget();
            } else if file.status == Status::Replaced || !file.await_return(is_unmounted) {
                if is_search_cut && file.may_have_unread_lines() {
                    let text = "its rotated file may not be found, because the nearby directories have too many \
                         entries to search; rotate it within its own directory";
                    self.sink.notify(NoticeKind::Warning, &file.name, text);
                }
                file.note_compressed_copy(&mut folders);
                file.report_disappearance();
                file.abandon(&mut self.shared);
                file.forget();
            }
        }

        // The origins of these replace those of the listing.
        let undecided = std::mem::take(&mut self.undecided);
        for mut file in undecided.into_iter().chain(missed.files) {
            let identity = inode(&file.metadata);
            let is_free = !taken.contains(&identity) && !self.skipped.contains_key(&identity);
            if let Some(present) = Found::at(&file.path).filter(|present| is_free && present.inode() == identity) {
                file.metadata = present.metadata;
                listed.insert(identity, file);
            }
        }

        self.adopt_all(listed.into_values().collect());
        true
    }

    fn list(&mut self) -> HashMap<Inode, Candidate> {
        let mut listed = HashMap::new();
        let mut errors = Vec::new();
        let mut repeated = Vec::new();
        for (source, (pattern, context)) in self.sources.iter().enumerate() {
            let listing = pattern.list();
            if self.scans == 0 && listing.errors.is_empty() {
                report_first_listing(pattern, context, listing.files.len());
            }
            errors.extend(listing.errors);

            for (path, metadata) in listing.files {
                let bytes = path.as_os_str().as_encoded_bytes();
                let is_own = |own: &PathBuf| {
                    matches!(bytes.strip_prefix(own.as_os_str().as_encoded_bytes()), Some([] | [b'/', ..]))
                };

                match listed.entry(inode(&metadata)) {
                    _ if self.own_paths.iter().any(is_own) => {}
                    Entry::Occupied(first) => repeated.push((*first.key(), source, path)),
                    Entry::Vacant(free) => {
                        free.insert(Candidate { origin: path.clone(), path, metadata, source });
                    }
                }
            }
        }

        self.overlaps.clear();
        for (identity, source, path) in repeated {
            if let Some(first) = listed.get_mut(&identity) {
                self.note_overlap(first, source, path);
            }
        }

        for (path, error) in errors {
            self.problems.report(&self.sink, path, &error);
        }

        // Reading our own output would never end.
        let outputs = [io::stdout().as_fd().try_clone_to_owned(), io::stderr().as_fd().try_clone_to_owned()];
        for output in outputs.into_iter().flatten().flat_map(|output| Metadata::of(&File::from(output))) {
            listed.remove(&inode(&output));
        }
        listed
    }

    /// Removes the known files from `listed`. Returns those that have to be searched for.
    fn update_tracked(&mut self, listed: &mut HashMap<Inode, Candidate>, searches_all: bool) -> Vec<usize> {
        let mut missing = Vec::new();
        let mut open = self.open_files();
        let now = Instant::now();
        let is_paused = !self.sink.has_room();

        for (index, file) in self.tracked.iter_mut().enumerate() {
            let was_listed = file.status == Status::Listed;
            match listed.get(&file.position.inode) {
                _ if file.status == Status::Replaced => {}
                Some(found) => {
                    if file.location.as_os_str() != found.path.as_os_str() {
                        file.location = found.path.clone();
                        file.next_look = now;
                        file.changed_at = now;
                    }
                    file.status = Status::Listed;
                    file.absence = None;

                    if file.reader.is_none() && file.version != Some(version(&found.metadata)) {
                        file.version = None;
                        if open < self.max_open && file.open().is_ok() {
                            open += 1;
                        }
                    } else if is_paused && file.size != found.metadata.len() {
                        // A truncation must be noticed although nothing is read.
                        file.check_content();
                        if file.status == Status::Listed {
                            file.size = found.metadata.len();
                        }
                    }
                }
                None if was_listed => {
                    file.status = Status::Unlisted;
                    file.next_look = now;
                    file.changed_at = now;
                }
                None => {}
            }

            let has_news = if file.absence.is_some() { file.origin().exists() } else { file.version.is_none() };
            let is_due = was_listed || has_news || searches_all;
            match file.status {
                Status::Listed => {
                    listed.remove(&file.position.inode);
                }
                Status::Unlisted if file.reader.is_some() || !is_due => {}
                _ => missing.push(index),
            }
        }
        missing
    }

    /// Returns true if a new file must wait, because it may turn out to be the copy of a known one.
    ///
    /// `by_stem` has the indexes of the known files by their names without extension.
    fn is_undecided(&mut self, candidate: &Candidate, by_stem: &HashMap<String, Vec<usize>>) -> bool {
        let name = file_name(&candidate.path);
        let stems = name.match_indices(|c: char| !c.is_alphabetic()).map(|(at, _)| &name[..at]).chain([&*name]);
        let known = stems.filter_map(|stem| by_stem.get(stem)).flat_map(|indexes| indexes.iter().rev());
        let is_related = |index: &usize| {
            let file = &self.tracked[*index];
            stamp(&name, file.origin()).is_some() || (file.origin() == candidate.path && file.is_deleted())
        };
        let originals: Vec<_> = known.copied().filter(is_related).take(MAX_ORIGINALS).collect();

        let written = modified(&candidate.metadata);
        let is_young = written <= Timestamp::now() && Timestamp::now().since(written) < COPY_TIME;
        originals.into_iter().any(|index| {
            let original = &mut self.tracked[index];
            let may_wait = is_young && original.context.options.follow;
            original.status != Status::Forgotten
                && original.may_have_copy(&candidate.path, candidate.metadata.len())
                && (may_wait || original.status == Status::Replaced || original.is_deleted())
        })
    }

    fn adopt_all(&mut self, mut new: Vec<Candidate>) {
        new.sort_by_cached_key(|file| {
            let family = without_rotation(&file.origin);
            let is_present = family == file.path;
            (family, is_present, age_order(&file.path, &file.metadata))
        });

        let mut families: HashMap<Arc<Path>, Vec<usize>> = HashMap::new();
        let mut by_stem: HashMap<String, Vec<usize>> = HashMap::new();
        let mut namings = HashMap::new();
        for (index, file) in self.tracked.iter().enumerate() {
            namings.insert(file.origin().to_owned(), file.position.naming);
            families.entry(Arc::clone(&file.family)).or_default().push(index);
            by_stem.entry(stem(file.origin()).into_owned()).or_default().push(index);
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
                    if original.status == Status::Listed
                        && (1..=original.position.offset).contains(&candidate.metadata.len())
                    {
                        self.skipped.insert(inode(&candidate.metadata), version(&candidate.metadata));
                    }
                    continue;
                }
            }

            if self.is_undecided(&candidate, &by_stem) {
                // The next listing has the others again.
                if candidate.origin != candidate.path {
                    self.undecided.push(candidate);
                }
                continue;
            }

            // A log keeps its service through its rotations.
            let naming = namings.get(&candidate.origin).copied().unwrap_or(Naming::Grouped);
            match self.adopt(&candidate, naming) {
                Ok(Some(mut file)) => {
                    self.report_rivals(&candidate);
                    if open < self.max_open && file.open().is_ok() {
                        open += 1;
                    }
                    self.tracked.push(file);
                }
                Ok(None) => {}
                Err(error) => self.problems.report(&self.sink, candidate.path, &error),
            }
        }
    }

    /// Gives a new file its first position. Returns `None` if it is not to be read.
    fn adopt(&mut self, candidate: &Candidate, naming: Naming) -> io::Result<Option<Tracked>> {
        let Candidate { path, origin, metadata, source } = candidate;
        let source = &self.sources[*source];
        let (pattern, context) = source;
        let file = File::open(path)?;
        if inode(&Metadata::of(&file)?) != inode(metadata) {
            return Ok(None);
        }
        let name = pattern.name_of(path);
        let is_named = pattern.path == *origin;
        let head = identity::head(&file)?;
        if let Some(reason) = identity::skip_reason(&head, context.options.encoding, is_named) {
            if self.skipped.insert(inode(metadata), version(metadata)).is_none()
                && !packed::is_read(context, path, &head)
                && !self.packed.includes(inode(metadata))
            {
                self.sink.notify(if is_named { NoticeKind::Error } else { NoticeKind::Info }, &name, reason);
            }
            return Ok(None);
        }
        let start = if self.scans == 0 && !context.is_resumed { context.start } else { Start::default() };
        let inherited = context.options.job.as_ref().and_then(|job| job.take_offset(path, inode(metadata)));
        let first = match inherited {
            Some(offset) if offset <= metadata.len() => offset,
            _ => start_offset(context, &name, origin, &file, start)?,
        };
        let mut found = self.next_found;
        self.next_found += 1;
        if origin != path {
            // The search for its successors begins at this time, and they may exist already.
            let earlier = self.tracked.iter().rfind(|file| file.origin() == origin);
            found = found.min(modified(metadata).0).max(earlier.map_or(0, |file| file.position.found + 1));
        }

        let origin = origin.to_string_lossy().into_owned();
        let mut position =
            FilePosition { path: origin, inode: inode(metadata), found, first, naming, ..FilePosition::default() };
        position.move_to(&file, first)?;
        let key = format!("{}{:016x}", self.key_prefix, fastrand::u64(..));
        self.sink.checkpoints.insert(&key, Position::File(position.clone()));
        let mut tracked = Tracked::new(source, key.into(), position);
        tracked.location = path.clone();
        tracked.size = metadata.len();
        Ok(Some(tracked))
    }
}
