//! The identity and the path of a file, and hints that it has changed.

use std::fs::{self, File};
use std::io;
use std::ops::Deref;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

pub use crate::system::{Changes, Watch};
use crate::{optional, system};

/// The metadata of the standard library, with a time of creation that musl tells too. That time
/// tells a new file from a deleted one whose inode it has got.
#[derive(Clone, Debug)]
pub struct Metadata {
    standard: fs::Metadata,
    created: Option<SystemTime>,
}

/// A file that is to be described.
#[derive(Clone, Copy)]
pub(crate) enum Subject<'a> {
    Open(&'a File),
    At(&'a Path),
}

impl Subject<'_> {
    /// Returns the metadata and the time of creation that the standard library knows.
    #[expect(clippy::disallowed_methods, reason = "the Linux module makes up for what it lacks")]
    pub(crate) fn describe(self) -> io::Result<(fs::Metadata, Option<SystemTime>)> {
        let metadata = match self {
            Self::Open(file) => file.metadata()?,
            Self::At(path) => fs::metadata(path)?,
        };
        let created = metadata.created().ok();
        Ok((metadata, created))
    }
}

impl Metadata {
    /// Describes an open file.
    ///
    /// # Errors
    /// As [`File::metadata`].
    pub fn of(file: &File) -> io::Result<Self> {
        system::describe(Subject::Open(file)).map(Self::new)
    }

    /// Describes the file at a path, following links.
    ///
    /// # Errors
    /// As [`fs::metadata`].
    pub fn at(path: &Path) -> io::Result<Self> {
        system::describe(Subject::At(path)).map(Self::new)
    }

    fn new((standard, created): (fs::Metadata, Option<SystemTime>)) -> Self {
        Self { standard, created: optional(|| created) }
    }

    /// Returns the time of creation, which some file systems and Linux before 4.11 do not tell.
    #[must_use]
    pub fn created(&self) -> Option<SystemTime> {
        self.created
    }
}

impl Deref for Metadata {
    type Target = fs::Metadata;

    fn deref(&self) -> &fs::Metadata {
        &self.standard
    }
}

/// Returns the present path of an open file. After its deletion, the path may be that of no file or
/// of another.
#[must_use]
pub fn path_of(file: &File) -> Option<PathBuf> {
    optional(|| system::path_of(file))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn moved_file_keeps_its_identity_and_tells_its_path() {
        let directory = tempfile::tempdir().unwrap();
        let old = directory.path().join("app.log");
        let new = directory.path().canonicalize().unwrap().join("app.log.1");
        let file = File::create(&old).unwrap();
        let created = Metadata::at(&old).unwrap().created();

        fs::rename(&old, &new).unwrap();

        assert_eq!(path_of(&file), Some(new));
        assert_eq!(Metadata::of(&file).unwrap().created(), created);
    }
}
