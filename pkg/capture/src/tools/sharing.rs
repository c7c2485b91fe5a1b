//! The files that leave the machine in a snapshot or an upload.
//!
//! Invariant: nothing is read through a link that leads out of the capture's folder, because it may
//! lead to a private file. Whatever is left out is reported.

use std::collections::BTreeSet;
use std::fs::File;
use std::io;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::PathBuf;

use rustix::fs::OFlags;

use crate::format::TEMPORARY_PREFIX;
use crate::read::is_part;
use crate::text::excerpt;
use crate::{Capture, Error};

/// The folder of a capture, as others get it.
pub(super) struct SharedFolder {
    /// Without links.
    path: PathBuf,
    pub(super) files: BTreeSet<String>,
    /// The names of all else in the folder, sorted.
    pub(super) skipped: Vec<String>,
}

impl SharedFolder {
    /// Lists the folder, and notes in the capture what is skipped.
    pub(super) fn list(capture: &Capture) -> Result<Self, Error> {
        let failed = Error::at(&capture.folder);
        let path = capture.folder.canonicalize().map_err(&failed)?;

        let mut entries = path.read_dir().map_err(&failed)?.collect::<Result<Vec<_>, _>>().map_err(&failed)?;
        entries.sort_by_key(std::fs::DirEntry::file_name);

        let mut folder = Self { path, files: BTreeSet::new(), skipped: Vec::new() };
        for entry in entries {
            let name = entry.file_name().to_string_lossy().into_owned();
            // A running writer may have removed the file.
            let Ok(kind) = entry.file_type() else { continue };

            let reason = match entry.file_name().to_str() {
                _ if name.starts_with(TEMPORARY_PREFIX) => continue,
                None => "its name is not UTF-8",
                Some(_) if kind.is_file() || (kind.is_symlink() && folder.resolve(&name).is_ok()) => {
                    folder.files.insert(name);
                    continue;
                }
                Some(_) if kind.is_symlink() => "it is a link that leads to no file of the capture",
                Some(_) => "it is not a regular file",
            };
            capture.note(format!("{} is skipped: {reason}", excerpt(&name, 255)));
            folder.skipped.push(name);
        }

        if !folder.files.iter().any(|name| is_part(name)) {
            return Err(Error::failed(format!(
                "{}: all files of the capture are links that lead out of it; copy it with `cp -rL` first",
                capture.shown
            )));
        }
        Ok(folder)
    }

    /// The regular file of this folder to which a name leads.
    fn resolve(&self, name: &str) -> io::Result<PathBuf> {
        let target = self.path.join(name).canonicalize()?;
        if target.parent() == Some(self.path.as_path()) && target.is_file() {
            return Ok(target);
        }
        Err(io::Error::other("it is no longer a file of the capture"))
    }

    /// Opens a file. It may have become a link since the listing, or since [`Self::resolve`].
    pub(super) fn open(&self, name: &str) -> io::Result<File> {
        File::options().read(true).custom_flags(OFlags::NOFOLLOW.bits().cast_signed()).open(self.resolve(name)?)
    }
}
