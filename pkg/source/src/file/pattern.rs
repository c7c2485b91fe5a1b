//! The files that a path, a folder or a pattern selects, and the names that rotation gives them.

use std::collections::BTreeSet;
use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use globset::{GlobBuilder, GlobMatcher};
use tailwater_os::file::Metadata;

use super::container::PodFile;
use super::service::service_by;
use crate::checkpoint::Naming;

const MAX_DEPTH: usize = 64;
/// Most entries of folders that one pattern may visit.
const MAX_ENTRIES: usize = 1_000_000;

#[derive(Clone)]
pub(crate) struct Pattern {
    /// The user's text as an absolute path.
    pub(crate) path: PathBuf,
    /// The part of `path` before the first wildcard.
    root: PathBuf,
    /// Matches paths relative to `root`.
    glob: Option<GlobMatcher>,
    depth: usize,
    includes_hidden: bool,
    /// True if a folder that matches selects nothing.
    is_exact: bool,
    excludes: Vec<GlobMatcher>,
}

#[derive(Default)]
pub(super) struct Listing {
    pub(super) files: Vec<(PathBuf, Metadata)>,
    pub(super) errors: Vec<(PathBuf, io::Error)>,
    /// Selected links whose target is missing.
    pub(super) broken_links: Vec<PathBuf>,
    /// The folders above the current entry, because links may form a cycle.
    ancestors: Vec<(u64, u64)>,
    entries: usize,
}

fn glob(text: &str) -> Result<GlobMatcher, String> {
    Ok(GlobBuilder::new(text)
        .literal_separator(true)
        .build()
        .map_err(|error| error.kind().to_string())?
        .compile_matcher())
}

impl Pattern {
    pub(crate) fn parse(text: &str, excludes: &[String]) -> Result<Self, String> {
        // An existing path is taken as it is, also if it has such characters.
        let wildcard = if Path::new(text).exists() { None } else { text.find(['*', '?', '{', '[']) };
        let root_length = match wildcard {
            Some(at) => text[..at].rfind('/').map_or(0, |slash| slash + 1),
            None => text.len(),
        };

        let (root, rest) = text.split_at(root_length);
        // A shell does not expand the tilde of a quoted pattern.
        let in_home = root.strip_prefix("~/").and_then(|root| Some(std::env::home_dir()?.join(root)));
        let root = std::path::absolute(in_home.unwrap_or_else(|| Path::new(".").join(root)));
        let root: PathBuf = root.map_err(|error| error.to_string())?.components().collect();
        let exclude = |text: &String| {
            let anywhere = if text.starts_with('/') { "" } else { "**/" };
            glob(&format!("{anywhere}{}", text.trim_start_matches("./").trim_end_matches('/')))
                .map_err(|what| format!("--exclude {text}: {what}"))
        };

        Ok(Self {
            path: root.join(rest).components().collect(),
            root,
            glob: wildcard.map(|_| glob(rest.trim_end_matches('/'))).transpose()?,
            depth: if rest.contains("**") { MAX_DEPTH } else { rest.split('/').count() },
            includes_hidden: rest.split('/').any(|part| part.starts_with('.')),
            is_exact: false,
            excludes: excludes.iter().map(exclude).collect::<Result<_, _>>()?,
        })
    }

    /// A pattern as Promtail reads it: it selects files only, hidden ones included.
    pub(crate) fn exact(text: &str, exclude: &str) -> Result<Self, String> {
        let excludes = if exclude.is_empty() { Vec::new() } else { vec![exclude.to_owned()] };
        Ok(Self { includes_hidden: true, is_exact: true, ..Self::parse(text, &excludes)? })
    }

    pub(super) fn is_only_a_folder(&self) -> bool {
        self.is_exact && self.path.is_dir()
    }

    pub(super) fn is_excluded(&self, path: &Path) -> bool {
        self.excludes.iter().any(|exclude| exclude.is_match(path))
    }

    /// Returns true if the path or a folder above it is selected.
    pub(crate) fn matches(&self, path: &Path) -> bool {
        let Ok(relative) = path.strip_prefix(&self.root) else { return false };
        if self.is_exact {
            let is_match = self.glob.as_ref().map_or(relative.as_os_str().is_empty(), |glob| glob.is_match(relative));
            return is_match && !self.is_excluded(path);
        }

        let mut parts = relative.ancestors().filter(|part| !part.as_os_str().is_empty());
        self.glob.as_ref().is_none_or(|glob| parts.any(|part| glob.is_match(part))) && !self.is_excluded(path)
    }

    /// Orders patterns from wide to narrow: by the depth of their fixed part, and then by the
    /// characters after it that are no wildcards.
    pub(super) fn narrowness(&self) -> impl Ord + use<> {
        let rest = self.glob.as_ref().map_or("", |glob| glob.glob().glob());
        (self.root.components().count(), rest.chars().filter(|c| !"*?/".contains(*c)).count())
    }

    /// Returns true if the folder that the user named is missing, as before a late mount.
    pub(super) fn is_unavailable(&self, file: &Path) -> bool {
        self.matches(file) && !self.folder_of(file).exists()
    }

    /// Returns true if the nearest folder above `file` that exists is empty, as a mount point is.
    /// The file was on `device`.
    pub(super) fn has_empty_folder(&self, file: &Path, device: u64) -> bool {
        let named = self.folder_of(file);
        let Some(folder) = file.ancestors().skip(1).find(|folder| folder.exists()) else { return false };

        // A folder below the named one is usually empty because its files were removed.
        let is_other_device = folder.metadata().is_ok_and(|metadata| metadata.dev() != device);
        (folder == named || is_other_device) && fs::read_dir(folder).is_ok_and(|mut entries| entries.next().is_none())
    }

    /// The folder that the user named.
    fn folder_of<'a>(&'a self, file: &'a Path) -> &'a Path {
        if file == self.root { file.parent().unwrap_or(file) } else { &self.root }
    }

    /// The name of a selected file for people.
    pub(super) fn name_of(&self, path: &Path) -> String {
        if self.is_exact {
            return path.display().to_string();
        }
        let relative = path.strip_prefix(&self.root).ok().filter(|relative| !relative.as_os_str().is_empty());
        relative.map(Path::as_os_str).or(path.file_name()).unwrap_or_default().to_string_lossy().into_owned()
    }

    pub(crate) fn paths(&self) -> Vec<PathBuf> {
        self.list().files.into_iter().map(|(path, _)| path).collect()
    }

    pub(super) fn list(&self) -> Listing {
        let mut listing = Listing::default();
        self.visit(self.root.clone(), self.glob.is_none(), 0, &mut listing);
        listing.files.sort_unstable_by(|a, b| a.0.as_os_str().cmp(b.0.as_os_str()));
        listing
    }

    fn visit(&self, path: PathBuf, is_selected: bool, depth: usize, listing: &mut Listing) {
        let result = match Metadata::at(&path) {
            _ if self.is_excluded(&path) => Ok(()),
            Ok(metadata) if metadata.is_file() && is_selected => {
                listing.files.push((path, metadata));
                return;
            }
            Ok(metadata) if metadata.is_dir() && self.is_exact && (self.glob.is_none() || depth >= self.depth) => {
                Ok(())
            }
            Ok(metadata) if metadata.is_dir() => {
                let is_selected = is_selected && !self.is_exact;
                listing.ancestors.truncate(depth);
                let is_new = depth < MAX_DEPTH && !listing.ancestors.contains(&(metadata.dev(), metadata.ino()));
                listing.ancestors.push((metadata.dev(), metadata.ino()));
                if is_new { self.visit_folder(&path, is_selected, depth + 1, listing) } else { Ok(()) }
            }
            Ok(_) if depth == 0 => Err(io::Error::other("it is not a file or directory")),
            other => other.map(drop),
        };
        match result {
            Err(error) if error.kind() != io::ErrorKind::NotFound => listing.errors.push((path, error)),
            Err(_) if is_selected && path.is_symlink() => listing.broken_links.push(path),
            _ => {}
        }
    }

    fn visit_folder(&self, folder: &Path, is_selected: bool, depth: usize, listing: &mut Listing) -> io::Result<()> {
        for entry in fs::read_dir(folder)? {
            listing.entries += 1;
            if listing.entries > MAX_ENTRIES {
                return Err(io::Error::other("the pattern visits more than a million files; narrow it"));
            }

            let entry = entry?;
            if entry.file_name().as_encoded_bytes().starts_with(b".") && !self.includes_hidden {
                continue;
            }

            let path = entry.path();
            let is_match = |glob: &GlobMatcher| glob.is_match(path.strip_prefix(&self.root).unwrap_or(&path));
            let is_selected = is_selected || self.glob.as_ref().is_some_and(is_match);
            if is_selected || (depth < self.depth && entry.file_type().is_ok_and(|kind| !kind.is_file())) {
                self.visit(path, is_selected, depth, listing);
            }
        }
        Ok(())
    }

    /// The names of the present files, and of their services.
    pub(crate) fn services(&self) -> BTreeSet<String> {
        let names = |(path, _): (PathBuf, _)| match PodFile::of(&path) {
            Some(pod) => vec![pod.app().to_owned(), pod.name()],
            None => vec![service_by(Naming::Grouped, &path), service_by(Naming::Verbatim, &path), self.name_of(&path)],
        };
        self.list().files.into_iter().flat_map(names).collect()
    }
}

/// Returns true for additions such as `.1`, `-20260102`, `.2026-01-02T15` and `.old`.
fn is_rotation_suffix(suffix: &[u8]) -> bool {
    match suffix {
        b".old" | b".bak" => true,
        [b'.' | b'-' | b'_', b'0'..=b'9', rest @ ..] => {
            rest.iter().all(|b| b.is_ascii_digit() || b".-_:TZ".contains(b))
        }
        _ => false,
    }
}

pub(super) fn is_rotation_of(path: &Path, original: &Path) -> bool {
    let suffix = path.as_os_str().as_encoded_bytes().strip_prefix(original.as_os_str().as_encoded_bytes());
    suffix.is_some_and(is_rotation_suffix)
}

/// The path that a file and all its rotations have in common.
pub(super) fn without_rotation(path: &Path) -> PathBuf {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    let end = (1..name.len()).find(|at| is_rotation_suffix(&name.as_bytes()[*at..]));
    end.map_or_else(|| path.to_owned(), |end| path.with_file_name(&name[..end]))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rotations_have_numbers_dates_or_known_suffixes() {
        let original = Path::new("/logs/app.log");
        for rotated in ["/logs/app.log.1", "/logs/app.log-20260102", "/logs/app.log.2026-01-02T15", "/logs/app.log.old"]
        {
            assert!(is_rotation_of(Path::new(rotated), original), "{rotated}");
            assert_eq!(without_rotation(Path::new(rotated)), original);
        }

        for other in ["/logs/app.log", "/logs/app.log.1.gz", "/logs/app.logs"] {
            assert!(!is_rotation_of(Path::new(other), original), "{other}");
        }
    }

    #[test]
    fn matching_folders_select_their_files_unless_exact() {
        let folder = tempfile::tempdir().unwrap();
        let text = format!("{}/a*", folder.path().display());
        let pattern = Pattern::parse(&text, &["*.tmp".to_owned()]).unwrap();
        let exact = Pattern::exact(&text, "").unwrap();

        assert!(pattern.matches(&folder.path().join("app/x.log")));
        assert!(!pattern.matches(&folder.path().join("app/x.tmp")));
        assert!(!pattern.matches(&folder.path().join("b.log")));
        assert!(exact.matches(&folder.path().join("a.log")));
        assert!(!exact.matches(&folder.path().join("app/x.log")));
    }
}
