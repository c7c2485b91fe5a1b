//! The folders in which one scan searches for rotated files.
//!
//! Invariants:
//! * A scan reads each folder at most once.
//! * The search beyond a log's own folders is bounded. A file beyond the bounds counts as deleted.

use std::cmp::Reverse;
use std::collections::{BTreeSet, HashMap, HashSet};
use std::ffi::{OsStr, OsString};
use std::fs;
use std::os::unix::fs::DirEntryExt as _;
use std::path::{Path, PathBuf};

use tailwater_model::Timestamp;
use tailwater_os::file::Metadata;

use super::identity::{CLOCK_SLACK, inode, modified};
use super::names::{before_compression, file_name, is_date, stamp, stem};
use super::pattern::{is_rotation_of, without_rotation};
use crate::checkpoint::Inode;

/// Most folders around a log in which it is searched for.
const MAX_NEARBY_FOLDERS: usize = 256;
/// Most entries that one scan reads in such folders, in all and in each.
const MAX_NEARBY_ENTRIES: usize = 200_000;
const MAX_ENTRIES_PER_FOLDER: usize = 50_000;
/// Most files of a folder that are compared with a log although their names are unlike its name.
const MAX_NEWEST: usize = 16;
const MAX_LINKS: usize = 8;

/// A file that exists.
#[derive(Clone)]
pub(super) struct Found {
    pub(super) path: PathBuf,
    pub(super) metadata: Metadata,
}

impl Found {
    pub(super) fn at(path: &Path) -> Option<Self> {
        Some(Self { path: path.to_owned(), metadata: Metadata::at(path).ok().filter(|metadata| metadata.is_file())? })
    }

    /// Returns true if it was last written before `other`, as far as the clock can tell.
    pub(super) fn has_ended_before(&self, other: &Self) -> bool {
        modified(&self.metadata) <= modified(&other.metadata).saturating_add(CLOCK_SLACK)
    }

    pub(super) fn inode(&self) -> Inode {
        inode(&self.metadata)
    }
}

#[derive(Default)]
struct Folder {
    names: BTreeSet<OsString>,
    by_inode: HashMap<u64, OsString>,
    folders: Vec<PathBuf>,
    newest: Option<Vec<Found>>,
    is_partial: bool,
}

impl Folder {
    fn read(path: &Path, max_entries: usize) -> Self {
        let mut folder = Self::default();
        for entry in fs::read_dir(path).into_iter().flatten().take(max_entries).flatten() {
            if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
                folder.folders.push(entry.path());
            }
            folder.by_inode.insert(entry.ino(), entry.file_name());
            folder.names.insert(entry.file_name());
        }

        folder.folders.sort_unstable();
        folder.is_partial = folder.names.len() >= max_entries;
        folder
    }
}

#[derive(Default)]
pub(super) struct Folders {
    read: HashMap<PathBuf, Folder>,
    /// The folders of logs and of their rotations. Changes in others do not disturb a scan.
    relevant: HashSet<PathBuf>,
    first_read: Option<Timestamp>,
    nearby_entries: usize,
    pub(super) has_rotations: bool,
    /// True if a bound has left out folders or entries.
    pub(super) is_cut: bool,
}

impl Folders {
    /// Returns true if no folder has changed since it was read.
    pub(super) fn are_settled(&self) -> bool {
        let since = self.first_read.unwrap_or_default().saturating_sub(CLOCK_SLACK);
        let mut folders = self.relevant.iter().flat_map(fs::metadata);
        !folders.any(|folder| (since..=Timestamp::now()).contains(&modified(&folder)))
    }

    fn folder(&mut self, path: &Path) -> &mut Folder {
        self.first_read.get_or_insert_with(Timestamp::now);
        self.read.entry(path.to_owned()).or_insert_with(|| Folder::read(path, usize::MAX))
    }

    /// Reads the folder of a log or of one of its rotations in full, and returns it.
    pub(super) fn enter_parent(&mut self, file: &Path) -> PathBuf {
        let path = file.parent().unwrap_or(file).to_owned();
        if self.read.get(&path).is_some_and(|folder| folder.is_partial) {
            self.read.remove(&path);
        }

        self.folder(&path);
        self.relevant.insert(path.clone());
        path
    }

    /// The folders around `home`, nearest first: in it, above it, beside it, and two below it.
    pub(super) fn nearby(&mut self, home: &Path) -> Vec<PathBuf> {
        let inner = self.inner_folders(home);
        let mut nearby = inner.clone();
        if let Some(parent) = home.parent().filter(|parent| parent.parent().is_some()) {
            nearby.push(parent.to_owned());
            nearby.extend(self.inner_folders(parent).into_iter().filter(|folder| folder != home));
        }
        for folder in &inner {
            if nearby.len() < MAX_NEARBY_FOLDERS {
                nearby.extend(self.inner_folders(folder));
            }
        }

        self.is_cut |= nearby.len() >= MAX_NEARBY_FOLDERS;
        nearby.truncate(MAX_NEARBY_FOLDERS);
        for folder in &nearby {
            self.read_within_bounds(folder);
        }
        nearby
    }

    fn inner_folders(&mut self, path: &Path) -> Vec<PathBuf> {
        self.read_within_bounds(path);
        self.folder(path).folders.iter().take(MAX_NEARBY_FOLDERS).cloned().collect()
    }

    fn read_within_bounds(&mut self, path: &Path) {
        if !self.read.contains_key(path) {
            let left = MAX_NEARBY_ENTRIES.saturating_sub(self.nearby_entries);
            let folder = Folder::read(path, left.min(MAX_ENTRIES_PER_FOLDER));
            self.is_cut |= folder.is_partial;
            self.nearby_entries += folder.names.len();
            self.read.insert(path.to_owned(), folder);
        }
    }

    /// The file of a folder that has this identity, under whatever name.
    pub(super) fn with_inode(&mut self, folder: &Path, known: Inode) -> Option<Found> {
        let name = self.folder(folder).by_inode.get(&known.number)?;
        Found::at(&folder.join(name)).filter(|file| file.inode() == known)
    }

    /// The files of a folder whose names begin with `prefix` and are wanted, oldest first.
    pub(super) fn named(&mut self, folder: &Path, prefix: &str, is_wanted: impl Fn(&str) -> bool) -> Vec<Found> {
        let later = self.folder(folder).names.range(OsString::from(prefix)..);
        let names = later.take_while(|name| name.as_encoded_bytes().starts_with(prefix.as_bytes()));
        let wanted = names.filter(|name| is_wanted(&name.to_string_lossy()));
        let mut files: Vec<_> = wanted.filter_map(|name| Found::at(&folder.join(name))).collect();

        if !files.is_empty() {
            self.has_rotations = true;
            self.relevant.insert(folder.to_owned());
        }
        files.sort_by_cached_key(|file| age_order(&file.path, &file.metadata));
        files
    }

    /// The files of a folder whose names are that of `log` with a number or date, oldest first.
    pub(super) fn stamped(&mut self, folder: &Path, log: &Path) -> Vec<Found> {
        // Rotations in another folder belong to the log of this name there, if there is one.
        let name = log.file_name().unwrap_or_default();
        if log.parent() != Some(folder) && self.folder(folder).names.contains(name) {
            return Vec::new();
        }
        self.named(folder, &stem(log), |name| stamp(name, log).is_some())
    }

    /// The rotations of a log whose compression has ended, oldest first.
    pub(super) fn compressed_rotations(&mut self, log: &Path) -> Vec<Found> {
        let home = self.enter_parent(log);
        let mut places = self.inner_folders(&home);
        places.retain(|folder| !folder.join(&*file_name(log)).exists());
        places.push(home);

        let mut files = Vec::new();
        for folder in places {
            self.read_within_bounds(&folder);
            files.extend(self.named(&folder, &stem(log), |name| {
                before_compression(name).is_some_and(|plain| {
                    let is_rotation = is_rotation_of(&log.with_file_name(plain), log)
                        || stamp(plain, log).is_some_and(|stamp| is_date(stamp) || stamp.starts_with('.'));
                    is_rotation && !folder.join(plain).exists()
                })
            }));
        }

        // Some programs compress an old rotation late, so the date in its name decides.
        files.sort_by_cached_key(|file| {
            let name = file_name(&file.path);
            let date = before_compression(&name).and_then(|plain| stamp(plain, log)).filter(|stamp| is_date(stamp));
            let day: String =
                date.unwrap_or_default().chars().filter(char::is_ascii_digit).take("20260102".len()).collect();
            (day, age_order(&file.path, &file.metadata))
        });
        files
    }

    /// The files of a folder that were created last.
    pub(super) fn newest(&mut self, path: &Path) -> Vec<Found> {
        let Folder { names, newest, .. } = self.folder(path);
        let find = || {
            let names = names.iter().take(MAX_ENTRIES_PER_FOLDER);
            let mut files: Vec<_> = names.filter_map(|name| Found::at(&path.join(name))).collect();
            files.sort_by_cached_key(|file| Reverse(file.inode().created));
            files.truncate(MAX_NEWEST);
            files
        };
        newest.get_or_insert_with(find).clone()
    }
}

/// The path of a log, and that of its target if it is a link. The target need not exist.
pub(super) fn with_link_target(origin: &Path) -> Vec<PathBuf> {
    let follow = |link: &PathBuf| Some(link.parent()?.join(link.read_link().ok()?));
    let chain = std::iter::successors(Some(origin.to_owned()), follow).take(MAX_LINKS);
    let Some(target) = chain.skip(1).last() else { return vec![origin.to_owned()] };

    let folder = target.parent().and_then(|folder| folder.canonicalize().ok());
    let resolved = folder.map(|folder| folder.join(&*file_name(&target)));
    vec![origin.to_owned(), resolved.unwrap_or(target)]
}

/// Orders rotations by their last change. At equal times `app.log.2` precedes `app.log.1`.
pub(super) fn age_order(path: &Path, metadata: &Metadata) -> impl Ord + use<> {
    let number = |extension: Option<&OsStr>| extension?.to_str()?.parse::<u16>().ok();
    let inner_extension = path.file_stem().and_then(|stem| Path::new(stem).extension());
    let number = number(path.extension()).or(number(inner_extension));
    (without_rotation(path) == path, modified(metadata), inode(metadata).created, Reverse(number), path.to_owned())
}
