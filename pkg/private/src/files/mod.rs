//! Creates files and folders that other users cannot read.
//!
//! Invariants:
//! * The mode is given at the creation, so no file is readable for a moment. The umask of the
//!   process stays as it is, because exports and child processes follow it.
//! * Only the owner has access, unless the folder is shared with its group. The group then gets
//!   what the umask leaves it. Other users never get access.

mod replace;

use std::fs::{self, DirBuilder, File, OpenOptions, Permissions};
use std::io::{self, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, OpenOptionsExt as _, PermissionsExt as _};
use std::path::Path;

pub use self::replace::{Durability, Replacement};

/// The bit with which a folder passes its group on. Kubernetes sets it for `fsGroup`.
const SET_GROUP_ID: u32 = 0o2000;
const GROUP: u32 = 0o070;
const GROUP_READS: u32 = 0o040;
const OTHERS: u32 = 0o007;
const OTHERS_READ: u32 = 0o004;

/// The users who may read new files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Readers {
    /// The owner alone.
    Owner,
    /// The owner and the group.
    Group,
}

impl Readers {
    /// The readers of new files in a folder: its group too, if it has the set-group-ID bit. A
    /// missing folder is judged by the nearest one above it.
    #[must_use]
    pub fn inside(folder: &Path) -> Self {
        let mut modes = folder.ancestors().filter_map(|above| mode_of(&Path::new(".").join(above)));
        if modes.next().is_some_and(|mode| mode & SET_GROUP_ID != 0) { Self::Group } else { Self::Owner }
    }

    /// Like [`Self::inside`], for a folder that holds only Tailwater's files. A mode such as 0750
    /// shares it too. That rule does not suit other folders: many home folders have this mode.
    #[must_use]
    pub fn inside_own(folder: &Path) -> Self {
        match mode_of(folder) {
            Some(mode) if mode & GROUP_READS != 0 && mode & OTHERS == 0 => Self::Group,
            _ => Self::inside(folder),
        }
    }

    /// Options without any access mode, with which a new file gets these readers.
    #[must_use]
    pub fn options(self) -> OpenOptions {
        let mut options = OpenOptions::new();
        options.mode(self.folder_mode() & 0o666);
        options
    }

    /// Creates a folder and those above it. Folders that exist keep their modes.
    pub fn create_folder(self, folder: &Path) -> io::Result<()> {
        DirBuilder::new().recursive(true).mode(self.folder_mode()).create(folder)
    }

    const fn folder_mode(self) -> u32 {
        match self {
            Self::Owner => 0o700,
            Self::Group => 0o770,
        }
    }
}

fn mode_of(path: &Path) -> Option<u32> {
    fs::metadata(path).ok().map(|metadata| metadata.mode())
}

/// Like [`OpenOptions::new`], for a private file at this path.
#[must_use]
pub fn options(file: &Path) -> OpenOptions {
    Readers::inside(file.parent().unwrap_or(file)).options()
}

/// Like [`File::create`], for a private file.
pub fn create(file: &Path) -> io::Result<File> {
    options(file).write(true).create(true).truncate(true).open(file)
}

/// Like [`fs::write`], for a private file.
pub fn write(file: &Path, content: impl AsRef<[u8]>) -> io::Result<()> {
    create(file)?.write_all(content.as_ref())
}

/// Replaces a file with one that only its owner can read, and creates its folder. The durability is
/// [`Durability::Whole`].
pub fn replace_secret(file: &Path, content: &[u8]) -> io::Result<()> {
    if let Some(folder) = file.parent() {
        create_folder(folder)?;
    }

    Replacement::new(file, Durability::Whole).with_mode(0o600).write(content)
}

/// Like [`fs::create_dir_all`], for private folders.
pub fn create_folder(folder: &Path) -> io::Result<()> {
    Readers::inside(folder).create_folder(folder)
}

/// Returns true if all users may enter a folder and read something in it.
#[must_use]
pub fn is_exposed(folder: &Path) -> bool {
    if mode_of(folder).is_none_or(|mode| mode & OTHERS == 0) {
        return false;
    }

    let Ok(entries) = fs::read_dir(folder) else { return false };
    entries.flatten().filter_map(|entry| mode_of(&entry.path())).any(|mode| mode & OTHERS_READ != 0)
}

/// Closes a folder that is open to all users, and with it all files below. A folder with the
/// set-group-ID bit stays open to its group. Returns true if the mode has changed.
///
/// # Errors
/// The folder belongs to another user, or its file system has no modes.
pub fn close(folder: &Path) -> io::Result<bool> {
    let Some(mode) = mode_of(folder).filter(|mode| mode & OTHERS != 0) else { return Ok(false) };

    let removed = if mode & SET_GROUP_ID == 0 { GROUP | OTHERS } else { OTHERS };
    fs::set_permissions(folder, Permissions::from_mode(mode & 0o7777 & !removed))?;
    Ok(true)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn folder_with(mode: u32) -> tempfile::TempDir {
        let folder = tempfile::tempdir().unwrap();
        fs::set_permissions(&folder, Permissions::from_mode(mode)).unwrap();
        folder
    }

    fn mode(path: &Path) -> u32 {
        mode_of(path).unwrap() & 0o7777
    }

    #[test]
    fn new_files_and_folders_are_private() {
        let top = folder_with(0o755);
        let folder = top.path().join("a/b");

        create_folder(&folder).unwrap();
        write(&folder.join("file"), "x").unwrap();

        assert_eq!(mode(&top.path().join("a")), 0o700);
        assert_eq!(mode(&folder), 0o700);
        assert_eq!(mode(&folder.join("file")), 0o600);
        assert_eq!(mode(top.path()), 0o755);
        assert!(!is_exposed(top.path()));
    }

    #[test]
    fn group_is_admitted_only_on_purpose() {
        for (mode, inside, inside_own) in [
            (0o755, Readers::Owner, Readers::Owner),
            (0o700, Readers::Owner, Readers::Owner),
            (0o750, Readers::Owner, Readers::Group),
            (0o2775, Readers::Group, Readers::Group),
        ] {
            let top = folder_with(mode);
            assert_eq!(Readers::inside(&top.path().join("missing/too")), inside, "{mode:o}");
            assert_eq!(Readers::inside_own(top.path()), inside_own, "{mode:o}");
        }
    }

    #[test]
    fn closing_keeps_a_group_that_shares_the_folder() {
        for (before, after) in [(0o755, 0o700), (0o2775, 0o2770), (0o750, 0o750)] {
            let top = folder_with(before);
            let file = top.path().join("file");
            fs::write(&file, "x").unwrap();
            fs::set_permissions(&file, Permissions::from_mode(0o644)).unwrap();
            assert_eq!(is_exposed(top.path()), before != after);

            assert_eq!(close(top.path()).unwrap(), before != after);

            assert_eq!(mode(top.path()), after);
            assert!(!is_exposed(top.path()));
        }
    }
}
