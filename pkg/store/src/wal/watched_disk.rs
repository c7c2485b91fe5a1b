//! A disk that tells whether its writes return, and whether they succeed. It reads no clock: an
//! observer that sees the same operation under way for some time knows that it is stalled.

use std::io::{self, IoSlice};
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;
use tokio::runtime::{Handle, RuntimeFlavor};

use super::{Disk, DiskFile, LockGuard};

/// A [`Disk`] whose writes are observed.
pub struct WatchedDisk {
    disk: Arc<dyn Disk>,
    activity: Arc<Activity>,
}

#[derive(Default)]
struct Activity {
    operations: Mutex<Operations>,
    /// The number of workers of the runtime, once one of them must stay free.
    workers: OnceLock<usize>,
    /// The number of operations under way on threads of the runtime.
    in_runtime: AtomicUsize,
    has_append_failed: AtomicBool,
    has_sync_failed: AtomicBool,
    failures: AtomicU64,
}

#[derive(Default)]
struct Operations {
    begun: u64,
    /// The numbers of those under way, in order. Each has a thread.
    under_way: Vec<u64>,
}

impl Activity {
    fn record<T>(&self, has_failed: &AtomicBool, result: io::Result<T>) -> io::Result<T> {
        has_failed.store(result.is_err(), Ordering::Relaxed);
        result.inspect_err(|_| _ = self.failures.fetch_add(1, Ordering::Relaxed))
    }

    fn observe<T>(&self, operation: impl FnOnce() -> T) -> T {
        let mut operations = self.operations.lock();
        operations.begun += 1;
        let number = operations.begun;
        operations.under_way.push(number);
        drop(operations);

        let result = self.run_beside_a_worker(operation);
        self.operations.lock().under_way.retain(|other| *other != number);
        result
    }

    fn run_beside_a_worker<T>(&self, operation: impl FnOnce() -> T) -> T {
        let Some(workers) = self.workers.get().filter(|_| Handle::try_current().is_ok()) else { return operation() };
        let is_last = self.in_runtime.fetch_add(1, Ordering::Relaxed) + 1 >= *workers;
        let result = if is_last { leave_worker(operation) } else { operation() };
        self.in_runtime.fetch_sub(1, Ordering::Relaxed);
        result
    }
}

/// Runs work that may block for long. If this is a worker, another thread takes over its tasks.
pub fn leave_worker<T>(work: impl FnOnce() -> T) -> T {
    let has_workers = Handle::try_current().is_ok_and(|runtime| runtime.runtime_flavor() == RuntimeFlavor::MultiThread);
    if has_workers { tokio::task::block_in_place(work) } else { work() }
}

impl WatchedDisk {
    /// Begins to observe a disk.
    #[must_use]
    pub fn new(disk: Arc<dyn Disk>) -> Arc<Self> {
        Arc::new(Self { disk, activity: Arc::default() })
    }

    /// Makes sure that operations never block all workers. Small writes to the log and to each
    /// replica run on them, so a stalled disk would stop the whole process.
    pub fn spare_one_worker(&self, runtime: &Handle) {
        self.activity.workers.get_or_init(|| runtime.metrics().num_workers());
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

    /// Returns the number of failed writes.
    #[must_use]
    pub fn failures(&self) -> u64 {
        self.activity.failures.load(Ordering::Relaxed)
    }

    /// Writes a file and removes it, so that [`WatchedDisk::is_failing`] is current without a push.
    pub fn write_trial(&self, folder: &Path) {
        let path = folder.join(".trial");
        let _recorded = self.create(&path).and_then(|file| {
            // The first append may still fit in part.
            for _ in 0..2 {
                file.append(&[IoSlice::new(&[0; 16 << 10])])?;
            }
            file.sync()
        });
        let _tried_again_next_time = self.remove(&path);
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
            .or_else(|error| self.activity.record(&self.activity.has_append_failed, Err(error)))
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
        self.activity.record(&self.activity.has_append_failed, result)
    }

    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        self.file.read_at(buffer, offset)
    }

    fn sync(&self) -> io::Result<()> {
        let result = self.activity.observe(|| self.file.sync());
        self.activity.record(&self.activity.has_sync_failed, result)
    }

    fn truncate(&self, len: u64) -> io::Result<()> {
        self.activity.observe(|| self.file.truncate(len))
    }

    fn size(&self) -> io::Result<u64> {
        self.file.size()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Barrier;

    use super::*;
    use crate::wal::LocalDisk;

    #[test]
    fn trial_shows_a_failure_and_its_end() {
        let folder = tempfile::tempdir().unwrap();
        let disk = WatchedDisk::new(Arc::new(LocalDisk));
        disk.write_trial(&folder.path().join("missing"));
        assert!(disk.is_failing());
        disk.write_trial(folder.path());
        assert!(!disk.is_failing() && disk.list(folder.path()).unwrap().is_empty());
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn stalled_operations_leave_a_worker() {
        let disk = WatchedDisk::new(Arc::new(LocalDisk));
        disk.spare_one_worker(&Handle::current());
        // Each operation returns only when all have got a thread.
        let barrier = Arc::new(Barrier::new(4));
        let mut operations = tokio::task::JoinSet::new();
        for _ in 0..4 {
            let disk = Arc::clone(&disk);
            let barrier = Arc::clone(&barrier);
            operations.spawn(async move { disk.activity.observe(|| barrier.wait()) });
        }
        operations.join_all().await;
        assert_eq!(disk.oldest_operation(), None);
    }
}
