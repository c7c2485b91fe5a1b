//! Replaces a file in one step: the new content is written to a temporary file, which is renamed.
//!
//! Invariants:
//! * Readers see the old or the new content, also if the process is killed. [`Durability`] says
//!   what they see after a power failure.
//! * A failure before the rename leaves the old file, and no temporary one.
//! * A temporary name has one writer at a time. The caller ensures that.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

/// The content that a replaced file has after a power failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Durability {
    /// Any, so it may be empty or cut. Nothing is synced, which suits files that can be made again.
    Unsynced,
    /// The old or the new content. The file is synced before the rename.
    Whole,
    /// The new content. The folder is synced too, after the rename.
    Durable,
}

/// The way in which one file is created or replaced.
#[derive(Debug)]
#[must_use]
pub struct Replacement<'a> {
    path: &'a Path,
    temporary: PathBuf,
    durability: Durability,
    mode: Option<u32>,
}

impl<'a> Replacement<'a> {
    /// Prepares a private file, whose temporary name is `PATH.tmp`.
    pub fn new(path: &'a Path, durability: Durability) -> Self {
        Self { path, temporary: path.with_added_extension("tmp"), durability, mode: None }
    }

    /// Uses another temporary name, which must be on the same file system.
    pub fn with_temporary(self, temporary: PathBuf) -> Self {
        Self { temporary, ..self }
    }

    /// Creates the file with this mode, whoever shares its folder. The umask still applies.
    pub fn with_mode(self, mode: u32) -> Self {
        Self { mode: Some(mode), ..self }
    }

    /// Replaces the file by one with this content.
    pub fn write(self, content: impl AsRef<[u8]>) -> io::Result<()> {
        self.write_with(|file| file.write_all(content.as_ref()))?;
        Ok(())
    }

    /// Replaces the file by one that `fill` has written. Returns it open, for appending.
    pub fn write_with(self, fill: impl FnOnce(&mut File) -> io::Result<()>) -> io::Result<File> {
        let mut file = self.create_temporary()?;

        if let Err(error) = fill(&mut file).and_then(|()| self.rename(&file)) {
            let _removed_by_the_next_write = fs::remove_file(&self.temporary);
            return Err(error);
        }

        if self.durability == Durability::Durable {
            let folder = self.path.parent().unwrap_or(self.path);
            // The parent of a bare file name is empty.
            File::open(Path::new(".").join(folder))?.sync_all()?;
        }
        Ok(file)
    }

    fn create_temporary(&self) -> io::Result<File> {
        // A killed process may have left one, whose mode and owner must not carry over.
        let _missing = fs::remove_file(&self.temporary);

        let mut options = super::options(&self.temporary);
        if let Some(mode) = self.mode {
            options.mode(mode);
        }
        options.write(true).create_new(true).open(&self.temporary)
    }

    fn rename(&self, file: &File) -> io::Result<()> {
        if self.durability != Durability::Unsynced {
            file.sync_all()?;
        }
        fs::rename(&self.temporary, self.path)
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt as _;

    use super::*;

    #[test]
    fn old_content_stays_until_the_new_is_whole() {
        for durability in [Durability::Unsynced, Durability::Whole, Durability::Durable] {
            let folder = tempfile::tempdir().unwrap();
            let path = folder.path().join("state.json");
            Replacement::new(&path, durability).write("old").unwrap();

            let replaced = Replacement::new(&path, durability).write_with(|file| {
                file.write_all(b"new")?;
                assert_eq!(fs::read_to_string(&path)?, "old");
                Ok(())
            });
            replaced.unwrap().write_all(b", appended").unwrap();

            assert_eq!(fs::read_to_string(&path).unwrap(), "new, appended");
            assert_eq!(folder.path().read_dir().unwrap().count(), 1);
        }
    }

    #[test]
    fn failed_write_leaves_only_the_old_file() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("state");
        fs::write(&path, "old").unwrap();

        let replaced = Replacement::new(&path, Durability::Whole).write_with(|file| {
            file.write_all(b"half")?;
            Err(io::ErrorKind::StorageFull.into())
        });

        assert_eq!(replaced.unwrap_err().kind(), io::ErrorKind::StorageFull);
        assert_eq!(fs::read_to_string(&path).unwrap(), "old");
        assert_eq!(folder.path().read_dir().unwrap().count(), 1);
    }

    #[test]
    fn leftover_temporary_is_not_written_through() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("secret");
        let public = folder.path().join("public");
        fs::write(&public, "public").unwrap();
        std::os::unix::fs::symlink(&public, folder.path().join("secret.tmp")).unwrap();

        Replacement::new(&path, Durability::Whole).write("secret").unwrap();

        assert_eq!(fs::read_to_string(&public).unwrap(), "public");
        assert_eq!(path.metadata().unwrap().mode() & 0o777, 0o600);
    }
}
