//! The data file that a recorder is writing.
//!
//! Lines go to a plain file at once, so that a crash loses none. A hidden compressed copy grows
//! beside it, so that a rotation takes no time. If the copy fails, the file stays plain.

use std::fs::{self, File};
use std::io::{self, Read as _, Seek as _};
use std::os::unix::fs::{FileExt as _, MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use tempfile::NamedTempFile;

use super::{FrameWriter, Rows};
use crate::format::index::Summary;
use crate::format::names::{COMPRESSED, PLAIN};
use crate::format::{parent, temporary_file};
use crate::read::chunks::Chunks;

const MODE: u32 = 0o640;

pub(super) struct ActiveFile {
    stem: String,
    path: PathBuf,
    file: File,
    inode: u64,
    copy: Option<FrameWriter<NamedTempFile>>,
    pub(super) summary: Summary,
    synced_bytes: u64,
}

/// A data file that takes no further lines.
pub(super) struct StoredFile {
    pub(super) name: String,
    pub(super) bytes: u64,
}

/// Returns the new file and its inode.
fn create(path: &Path) -> io::Result<(File, u64)> {
    let file = File::options().read(true).write(true).create_new(true).mode(MODE).open(path)?;
    let inode = file.metadata()?.ino();
    Ok((file, inode))
}

fn new_copy(folder: &Path) -> io::Result<FrameWriter<NamedTempFile>> {
    FrameWriter::new(temporary_file(folder, MODE)?)
}

/// Gives a copy its name, and removes the plain file.
fn replace_plain(copy: FrameWriter<NamedTempFile>, folder: &Path, stem: &str) -> io::Result<StoredFile> {
    let (file, bytes) = copy.finish()?;
    let name = format!("{stem}{COMPRESSED}");

    // The copy is durable under its name before the plain file goes.
    file.as_file().sync_data()?;
    file.persist(folder.join(&name))?;
    File::open(folder)?.sync_all()?;

    fs::remove_file(folder.join(format!("{stem}{PLAIN}")))?;
    Ok(StoredFile { name, bytes })
}

/// Compresses a plain file that an earlier run left, torn last line included.
pub(super) fn compress_leftover(folder: &Path, stem: &str) -> io::Result<StoredFile> {
    let mut chunks = Chunks::open(folder, &format!("{stem}{PLAIN}"), 0)?;
    let mut copy = new_copy(folder)?;

    while let Some(chunk) = chunks.next() {
        copy.write_lines(&chunk)?;
    }
    copy.write_lines(&chunks.rest())?;

    match chunks.damage {
        Some(damage) => Err(io::Error::other(damage)),
        None => replace_plain(copy, folder, stem),
    }
}

impl ActiveFile {
    pub(super) fn create(folder: &Path, stem: String, compresses: bool) -> io::Result<Self> {
        let path = folder.join(format!("{stem}{PLAIN}"));
        let (file, inode) = create(&path)?;
        let copy = if compresses { new_copy(folder).ok() } else { None };
        Ok(Self { stem, path, file, inode, copy, summary: Summary::default(), synced_bytes: 0 })
    }

    /// Appends all rows or none.
    pub(super) fn append(&mut self, rows: Rows<'_>) -> io::Result<()> {
        self.write_at_end(rows.text())?;
        rows.add_to(&mut self.summary);

        if let Some(copy) = &mut self.copy
            && copy.write_lines(rows.text()).is_err()
        {
            self.copy = None;
        }
        Ok(())
    }

    fn write_at_end(&self, bytes: &[u8]) -> io::Result<()> {
        let written = self.file.write_all_at(bytes, self.summary.bytes);
        if written.is_err() {
            drop(self.file.set_len(self.summary.bytes));
        }
        written
    }

    pub(super) fn is_lost(&self) -> bool {
        !self.path.metadata().is_ok_and(|about| about.ino() == self.inode)
    }

    /// Writes a file that somebody has removed again, from its open descriptor.
    pub(super) fn restore(&mut self, stem: String) -> io::Result<()> {
        let path = parent(&self.path).join(format!("{stem}{PLAIN}"));
        let (mut file, inode) = create(&path)?;

        self.file.rewind()?;
        if let Err(error) = io::copy(&mut (&self.file).take(self.summary.bytes), &mut file) {
            drop(fs::remove_file(&path));
            return Err(error);
        }

        self.stem = stem;
        self.path = path;
        self.file = file;
        self.inode = inode;
        self.synced_bytes = 0;
        Ok(())
    }

    pub(super) fn stem(&self) -> &str {
        &self.stem
    }

    /// The size of the file and its compressed copy.
    pub(super) fn stored_bytes(&self) -> u64 {
        self.summary.bytes + self.copy.as_ref().map_or(0, |copy| copy.written)
    }

    /// The file, if it has lines that were not synced.
    pub(super) fn take_unsynced(&mut self) -> Option<File> {
        let has_unsynced = self.synced_bytes < self.summary.bytes;
        self.synced_bytes = self.summary.bytes;

        if has_unsynced { self.file.try_clone().ok() } else { None }
    }

    /// Returns the finished file, and the reason why it was not compressed or synced.
    pub(super) fn finish(self) -> (StoredFile, Option<io::Error>) {
        let mut copy_error = None;
        if let Some(copy) = self.copy {
            match replace_plain(copy, parent(&self.path), &self.stem) {
                Ok(compressed) => return (compressed, None),
                Err(error) => copy_error = Some(error),
            }
        }

        let error = self.file.sync_data().err().or(copy_error);
        (StoredFile { name: format!("{}{PLAIN}", self.stem), bytes: self.summary.bytes }, error)
    }
}
