//! Temporary files and folders, which hold copies of lines and must not outlive their command.
//!
//! Invariant: from its creation to its removal or renaming, each of them is listed, so that a
//! process that a signal ends can still remove it.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use parking_lot::Mutex;

/// Another thread may add a file while its folder is removed.
const MAX_ATTEMPTS: usize = 100;

static PATHS: Mutex<Vec<PathBuf>> = Mutex::new(Vec::new());

/// A file or folder of `tempfile`, which removes itself when it is dropped.
#[derive(Debug)]
pub(crate) struct Temporary<T> {
    pub(crate) inner: T,
    /// It is dropped after `inner`.
    _listed: Listed,
}

#[derive(Debug)]
struct Listed(PathBuf);

impl Drop for Listed {
    fn drop(&mut self) {
        PATHS.lock().retain(|path| *path != self.0);
    }
}

impl<T: AsRef<Path>> Temporary<T> {
    pub(crate) fn new(create: impl FnOnce() -> io::Result<T>) -> io::Result<Self> {
        let mut paths = PATHS.lock();
        let inner = create()?;

        let path = inner.as_ref().to_owned();
        paths.push(path.clone());
        Ok(Self { inner, _listed: Listed(path) })
    }

    pub(crate) fn path(&self) -> &Path {
        self.inner.as_ref()
    }
}

/// Runs `work` before or after [`remove_temporary_files`], never during it. It must not create or
/// drop a [`Temporary`].
pub(crate) fn uninterrupted<T>(work: impl FnOnce() -> T) -> T {
    let _paths = PATHS.lock();
    work()
}

/// Removes unpacked snapshots and unfinished outputs. The process must end next: threads that are
/// done with one of them block for ever, so that they do not report its loss as a failure.
pub fn remove_temporary_files() {
    let paths = PATHS.lock();
    for path in paths.iter() {
        for _ in 0..MAX_ATTEMPTS {
            let removed = if path.is_dir() { fs::remove_dir_all(path) } else { fs::remove_file(path) };
            if removed.is_ok() || !path.exists() {
                break;
            }
        }
    }

    std::mem::forget(paths);
}
