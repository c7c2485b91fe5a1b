//! The file of a segment, which is open only while it is needed.
//!
//! Invariants:
//! * A log holds the files of its newest segments open. All logs of the process read other segments
//!   through [`READ_SLOTS`] shared files, so open files do not grow with the number of segments.
//! * A file stays readable while it is referenced. Trimming renames it, and the last reference
//!   deletes it.
//!
//! Lock order: slot, state of a file.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use parking_lot::{Mutex, RwLock, RwLockWriteGuard};

use super::disk::{Disk, DiskFile};

/// Maximum number of files that the process has open to read older segments.
const READ_SLOTS: usize = 16;

/// An open file with the ID of its [`SegmentFile`].
type Slot = RwLock<Option<(usize, Arc<dyn DiskFile>)>>;

/// The ID of a file determines its slot, so neighbouring segments never share one.
static SLOTS: [Slot; READ_SLOTS] = [const { RwLock::new(None) }; READ_SLOTS];

static NEXT_ID: AtomicUsize = AtomicUsize::new(0);

/// The file of a segment; see [the module](self).
pub(super) struct SegmentFile {
    disk: Arc<dyn Disk>,
    id: usize,
    state: Mutex<FileState>,
}

struct FileState {
    path: PathBuf,
    held: Option<Arc<dyn DiskFile>>,
    is_trimmed: bool,
}

impl SegmentFile {
    /// `held` stays open until [`Self::release`].
    pub(super) fn new(disk: &Arc<dyn Disk>, path: PathBuf, held: Option<Arc<dyn DiskFile>>) -> Arc<Self> {
        let state = Mutex::new(FileState { path, held, is_trimmed: false });
        Arc::new(Self { disk: Arc::clone(disk), id: NEXT_ID.fetch_add(1, Ordering::Relaxed), state })
    }

    pub(super) fn path(&self) -> PathBuf {
        self.state.lock().path.clone()
    }

    /// Returns the held file, or opens one for the caller alone.
    pub(super) fn open(&self) -> io::Result<Arc<dyn DiskFile>> {
        let state = self.state.lock();
        state.held.clone().map_or_else(|| self.disk.open(&state.path), Ok)
    }

    /// Keeps the file open until [`Self::release`].
    pub(super) fn hold(&self) -> io::Result<()> {
        let file = self.open()?;
        self.state.lock().held = Some(file);
        self.close_slot();
        Ok(())
    }

    /// Closes the held file, unless it may be the only way to a trimmed one.
    pub(super) fn release(&self) {
        let mut state = self.state.lock();
        if !state.is_trimmed {
            state.held = None;
        }
    }

    /// Runs `read` with the open file. It occupies a slot meanwhile, so it must not wait for other
    /// readers.
    pub(super) fn read<T>(&self, read: impl FnOnce(&dyn DiskFile) -> io::Result<T>) -> io::Result<T> {
        let held = self.state.lock().held.clone();
        if let Some(file) = held {
            return read(&*file);
        }
        if let Some((_, file)) = self.slot().read().as_ref().filter(|(id, _)| *id == self.id) {
            return read(&**file);
        }
        let mut slot = self.slot().write();
        // The previous file is closed first, so that its descriptor is free.
        *slot = None;
        let file = self.open()?;
        *slot = Some((self.id, Arc::clone(&file)));
        let _slot = RwLockWriteGuard::downgrade(slot);
        let result = read(&*file);
        drop(file);
        result
    }

    /// Replaces the file by its copy, which is open as `file`, and holds that.
    pub(super) fn replace(&self, copy: &Path, file: Arc<dyn DiskFile>) -> io::Result<()> {
        let mut state = self.state.lock();
        self.disk.rename(copy, &state.path)?;
        state.held = Some(file);
        drop(state);
        self.close_slot();
        Ok(())
    }

    /// Removes the name of the segment from its folder. The file is deleted with its last
    /// reference, or as a temporary file when the log is opened again.
    pub(super) fn trim(&self) -> io::Result<()> {
        let mut state = self.state.lock();
        if state.is_trimmed {
            return Ok(());
        }
        let temporary = state.path.with_extension(format!("{}.tmp", self.id));
        match self.disk.rename(&state.path, &temporary) {
            Ok(()) => state.path = temporary,
            Err(error) if error.kind() == io::ErrorKind::NotFound => state.path = temporary,
            Err(_) => {
                // A full disk may have no room for another name.
                let file = state.held.clone().map_or_else(|| self.disk.open(&state.path), Ok)?;
                self.disk.remove(&state.path)?;
                (state.path, state.held) = (temporary, Some(file));
            }
        }
        state.is_trimmed = true;
        Ok(())
    }

    pub(super) fn is_trimmed(&self) -> bool {
        self.state.lock().is_trimmed
    }

    fn slot(&self) -> &'static Slot {
        &SLOTS[self.id % READ_SLOTS]
    }

    fn close_slot(&self) {
        let is_own = |slot: &Option<(usize, _)>| slot.as_ref().is_some_and(|(id, _)| *id == self.id);
        // The shared lock does not wait for a reader of another file.
        if is_own(&self.slot().read()) {
            let mut slot = self.slot().write();
            if is_own(&slot) {
                *slot = None;
            }
        }
    }
}

impl Drop for SegmentFile {
    fn drop(&mut self) {
        self.close_slot();
        let FileState { path, is_trimmed, .. } = self.state.get_mut();
        if *is_trimmed
            && let Err(error) = self.disk.remove(path)
            && error.kind() != io::ErrorKind::NotFound
        {
            tracing::warn!(%error, file = %path.display(), "cannot delete a segment of the write-ahead log");
        }
    }
}
