//! A disk that tells whether its writes return, and whether they succeed. It reads no clock: an
//! observer that sees the same operation under way for some time knows that it is stalled.

use std::io::{self, IoSlice};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;

use super::{Disk, DiskFile, LockGuard};

/// A [`Disk`] whose writes are observed.
pub struct WatchedDisk {
    disk: Arc<dyn Disk>,
    activity: Arc<Activity>,
}

#[derive(Default)]
struct Activity {
    operations: Mutex<Operations>,
    has_append_failed: AtomicBool,
    has_sync_failed: AtomicBool,
}

#[derive(Default)]
struct Operations {
    begun: u64,
    /// The numbers of those under way, in order. Each has a thread.
    under_way: Vec<u64>,
}

impl Activity {
    fn observe<T>(&self, operation: impl FnOnce() -> T) -> T {
        let mut operations = self.operations.lock();
        operations.begun += 1;
        let number = operations.begun;
        operations.under_way.push(number);
        drop(operations);

        let result = operation();
        self.operations.lock().under_way.retain(|other| *other != number);
        result
    }
}

impl WatchedDisk {
    /// Begins to observe a disk.
    #[must_use]
    pub fn new(disk: Arc<dyn Disk>) -> Arc<Self> {
        Arc::new(Self { disk, activity: Arc::default() })
    }

    /// Returns the number of the oldest operation that has not returned.
    #[must_use]
    pub fn oldest_operation(&self) -> Option<u64> {
        self.activity.operations.lock().under_way.first().copied()
    }

    /// Returns true if the last append or the last sync has failed.
    #[must_use]
    pub fn is_failing(&self) -> bool {
        self.activity.has_append_failed.load(Ordering::Relaxed) || self.activity.has_sync_failed.load(Ordering::Relaxed)
    }

    fn watch(&self, open: impl FnOnce() -> io::Result<Arc<dyn DiskFile>>) -> io::Result<Arc<dyn DiskFile>> {
        Ok(Arc::new(WatchedFile { file: self.activity.observe(open)?, activity: Arc::clone(&self.activity) }))
    }
}

impl Disk for WatchedDisk {
    fn create_dir(&self, path: &Path) -> io::Result<()> {
        self.activity.observe(|| self.disk.create_dir(path))
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<String>> {
        self.disk.list(dir)
    }

    fn create(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>> {
        self.watch(|| self.disk.create(path))
    }

    fn open(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>> {
        self.watch(|| self.disk.open(path))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.activity.observe(|| self.disk.rename(from, to))
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        self.activity.observe(|| self.disk.remove(path))
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        self.activity.observe(|| self.disk.sync_dir(dir))
    }

    fn lock(&self, path: &Path) -> io::Result<Option<Box<dyn LockGuard>>> {
        self.disk.lock(path)
    }

    fn boot_id(&self) -> Option<String> {
        self.disk.boot_id()
    }
}

struct WatchedFile {
    file: Arc<dyn DiskFile>,
    activity: Arc<Activity>,
}

impl DiskFile for WatchedFile {
    fn append(&self, parts: &[IoSlice<'_>]) -> io::Result<usize> {
        let result = self.activity.observe(|| self.file.append(parts));
        self.activity.has_append_failed.store(result.is_err(), Ordering::Relaxed);
        result
    }

    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        self.file.read_at(buffer, offset)
    }

    fn sync(&self) -> io::Result<()> {
        let result = self.activity.observe(|| self.file.sync());
        self.activity.has_sync_failed.store(result.is_err(), Ordering::Relaxed);
        result
    }

    fn truncate(&self, len: u64) -> io::Result<()> {
        self.activity.observe(|| self.file.truncate(len))
    }

    fn size(&self) -> io::Result<u64> {
        self.file.size()
    }
}
