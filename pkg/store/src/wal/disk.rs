//! File system operations of the log, as traits, so that tests can simulate power failures.
//!
//! Guarantees that the log relies on: appended bytes survive the death of the process once `append`
//! has returned their number. They survive a power failure once `sync` has succeeded, and
//! `sync_dir` too if the file is new. Any part of unsynced data may be on disk.

use std::fmt;
use std::fs::{File, OpenOptions, TryLockError};
use std::io::{self, IoSlice, Write as _};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use tailwater_private::files::{self, Readers};

/// A command that asks whether a log is in use holds its lock for a moment, so it is tried again.
const LOCK_ATTEMPTS: usize = 25;
const LOCK_RETRY_DELAY: Duration = Duration::from_millis(20);

/// A file system.
pub trait Disk: Send + Sync + 'static {
    /// Creates a folder and its parents if missing, so that they survive a power failure.
    fn create_dir(&self, path: &Path) -> io::Result<()>;
    /// Lists the file names in a folder, in any order. Names that are not UTF-8 are omitted.
    fn list(&self, dir: &Path) -> io::Result<Vec<String>>;
    /// Creates a file. Fails if it exists.
    fn create(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>>;
    /// Opens an existing file.
    fn open(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>>;
    /// Renames a file, replacing an existing one.
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;
    /// Deletes a file. Open handles stay readable.
    fn remove(&self, path: &Path) -> io::Result<()>;
    /// Makes creations, renames and deletions in a folder durable.
    fn sync_dir(&self, dir: &Path) -> io::Result<()>;
    /// Locks a file until the guard is dropped or the process ends. `None` if another process holds
    /// the lock.
    fn lock(&self, path: &Path) -> io::Result<Option<Box<dyn LockGuard>>>;
    /// Identifies the current boot of the machine; `None` if unknown.
    fn boot_id(&self) -> Option<String>;
}

/// A held file lock.
pub trait LockGuard: Send + Sync + fmt::Debug {}

/// An open file with appends at its end and reads at offsets.
pub trait DiskFile: Send + Sync + 'static {
    /// Appends a prefix of the concatenated parts in one operation and returns its length in bytes.
    fn append(&self, parts: &[IoSlice<'_>]) -> io::Result<usize>;
    /// Reads at an offset into the buffer and returns the number of bytes; 0 at the end of the
    /// file.
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize>;
    /// Makes all appended bytes durable (`fdatasync`).
    fn sync(&self) -> io::Result<()>;
    /// Truncates the file to `len` bytes.
    fn truncate(&self, len: u64) -> io::Result<()>;
    /// Size of the file in bytes.
    fn size(&self) -> io::Result<u64>;
}

/// The local file system.
#[derive(Clone, Copy, Debug, Default)]
pub struct LocalDisk;

impl Disk for LocalDisk {
    fn create_dir(&self, path: &Path) -> io::Result<()> {
        crate::objects::make_durably(path, Readers::inside(path))
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<String>> {
        let mut names = Vec::new();
        for entry in std::fs::read_dir(dir)? {
            names.extend(entry?.file_name().into_string());
        }
        Ok(names)
    }

    fn create(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>> {
        Ok(Arc::new(files::options(path).read(true).append(true).create_new(true).open(path)?))
    }

    fn open(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>> {
        Ok(Arc::new(OpenOptions::new().read(true).append(true).open(path)?))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        std::fs::rename(from, to)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        std::fs::remove_file(path)
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        File::open(dir)?.sync_all()
    }

    #[expect(clippy::disallowed_methods, reason = "all methods of a disk block")]
    fn lock(&self, path: &Path) -> io::Result<Option<Box<dyn LockGuard>>> {
        let file = files::options(path).write(true).create(true).truncate(false).open(path)?;
        for _ in 0..LOCK_ATTEMPTS {
            match file.try_lock() {
                Ok(()) => return Ok(Some(Box::new(file))),
                Err(TryLockError::WouldBlock) => std::thread::sleep(LOCK_RETRY_DELAY),
                Err(TryLockError::Error(error)) => return Err(error),
            }
        }
        Ok(None)
    }

    fn boot_id(&self) -> Option<String> {
        tailwater_os::host::boot_id()
    }
}

impl LockGuard for File {}

/// Opened in append mode, so every write goes to the end, even after a truncation.
impl DiskFile for File {
    fn append(&self, parts: &[IoSlice<'_>]) -> io::Result<usize> {
        let mut file = self;
        file.write_vectored(parts)
    }

    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        std::os::unix::fs::FileExt::read_at(self, buffer, offset)
    }

    fn sync(&self) -> io::Result<()> {
        self.sync_data()
    }

    fn truncate(&self, len: u64) -> io::Result<()> {
        self.set_len(len)
    }

    fn size(&self) -> io::Result<u64> {
        Ok(self.metadata()?.len())
    }
}

/// Appends all parts. After an error the file may contain any prefix of them.
pub(super) fn append_all(file: &dyn DiskFile, mut parts: &mut [IoSlice<'_>]) -> io::Result<()> {
    // Removes empty leading slices, so that an empty write is not mistaken for a full disk.
    IoSlice::advance_slices(&mut parts, 0);
    while !parts.is_empty() {
        match file.append(parts) {
            Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
            Ok(written) => IoSlice::advance_slices(&mut parts, written),
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

/// Reads until the buffer is full or the file ends. Returns the number of bytes.
pub(super) fn read_full(file: &dyn DiskFile, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
    let mut read = 0;
    while let Some(rest) = buffer.get_mut(read..).filter(|rest| !rest.is_empty()) {
        match file.read_at(rest, offset + read as u64) {
            Ok(0) => break,
            Ok(n) => read += n,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    Ok(read)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[expect(clippy::disallowed_methods, reason = "the probe has a thread of its own")]
    fn lock_outlasts_a_probe() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("lock");
        let probe = File::create(&path).unwrap();
        probe.lock_shared().unwrap();
        std::thread::spawn(move || {
            std::thread::sleep(2 * LOCK_RETRY_DELAY);
            drop(probe);
        });

        let guard = LocalDisk.lock(&path).unwrap();
        assert!(guard.is_some());
        assert!(LocalDisk.lock(&path).unwrap().is_none());
    }
}
