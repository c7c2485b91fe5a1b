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

fn create(path: &Path) -> io::Result<(File, u64)> {
    let file = File::options().read(true).write(true).create_new(true).mode(MODE).open(path)?;
    let inode = file.metadata()?.ino();
    Ok((file, inode))
}

fn new_copy(folder: &Path) -> io::Result<FrameWriter<NamedTempFile>> {
    FrameWriter::new(temporary_file(folder, MODE)?)
}

/// Gives a copy its name, and removes the plain file. Returns the name and the size.
fn replace_plain(copy: FrameWriter<NamedTempFile>, folder: &Path, stem: &str) -> io::Result<(String, u64)> {
    let ((file, size), name) = (copy.finish()?, format!("{stem}{COMPRESSED}"));
    file.as_file().sync_data()?;
    file.persist(folder.join(&name))?;
    File::open(folder)?.sync_all()?;
    fs::remove_file(folder.join(format!("{stem}{PLAIN}")))?;
    Ok((name, size))
}

/// Compresses a plain file that an earlier run left, torn last line included.
pub(super) fn compress_leftover(folder: &Path, stem: &str) -> io::Result<(String, u64)> {
    let (mut chunks, mut copy) = (Chunks::open(folder, &format!("{stem}{PLAIN}"), 0)?, new_copy(folder)?);
    while let Some(chunk) = chunks.next() {
        copy.write_lines(&chunk)?;
    }
    copy.write_lines(&chunks.rest())?;
    chunks.damage.map_or_else(|| replace_plain(copy, folder, stem), |damage| Err(io::Error::other(damage)))
}

impl ActiveFile {
    pub(super) fn create(folder: &Path, stem: String, compresses: bool) -> io::Result<Self> {
        let path = folder.join(format!("{stem}{PLAIN}"));
        let (file, inode) = create(&path)?;
        let copy = compresses.then(|| new_copy(folder).ok()).flatten();
        Ok(Self { stem, path, file, inode, copy, summary: Summary::default(), synced_bytes: 0 })
    }

    /// Appends all rows or none.
    pub(super) fn append(&mut self, rows: Rows<'_>) -> io::Result<()> {
        self.write_at_end(rows.text())?;
        rows.add_to(&mut self.summary);
        self.copy.take_if(|copy| copy.write_lines(rows.text()).is_err());
        Ok(())
    }

    fn write_at_end(&self, bytes: &[u8]) -> io::Result<()> {
        self.file.write_all_at(bytes, self.summary.bytes).inspect_err(|_| drop(self.file.set_len(self.summary.bytes)))
    }

    pub(super) fn is_lost(&self) -> bool {
        !self.path.metadata().is_ok_and(|about| about.ino() == self.inode)
    }

    /// Writes a file that somebody has removed again, from its open descriptor.
    pub(super) fn restore(&mut self, stem: String) -> io::Result<()> {
        let path = parent(&self.path).join(format!("{stem}{PLAIN}"));
        let (mut file, inode) = create(&path)?;
        self.file.rewind()?;
        io::copy(&mut (&self.file).take(self.summary.bytes), &mut file)
            .inspect_err(|_| drop(fs::remove_file(&path)))?;
        (self.stem, self.path, self.file, self.inode, self.synced_bytes) = (stem, path, file, inode, 0);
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
        (std::mem::replace(&mut self.synced_bytes, self.summary.bytes) < self.summary.bytes)
            .then(|| self.file.try_clone().ok())?
    }

    /// Returns the name and the size of the finished file, and why it was not compressed.
    pub(super) fn finish(self) -> (String, u64, Option<io::Error>) {
        match self.copy.map(|copy| replace_plain(copy, parent(&self.path), &self.stem)) {
            Some(Ok((name, size))) => (name, size, None),
            failed => {
                let error = self.file.sync_data().err().or(failed.and_then(Result::err));
                (format!("{}{PLAIN}", self.stem), self.summary.bytes, error)
            }
        }
    }
}
