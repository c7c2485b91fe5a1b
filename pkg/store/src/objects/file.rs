//! Reads of an object in a folder on the calling thread.
//!
//! A query of columns makes thousands of small reads, each of which takes less time than handing it
//! to another thread. These reads have no retries and no timeout. If one fails, the caller repeats
//! it with [`Objects::ranges`], which also explains the error.

use std::fs::File;
use std::ops::Range;

use bytes::Bytes;
use rustix::buffer::spare_capacity;
use tokio::sync::OwnedSemaphorePermit;

use super::Objects;

/// An opened object of a folder.
#[derive(Debug)]
pub(crate) struct ObjectFile {
    objects: Objects,
    file: File,
    size: u64,
    _permit: OwnedSemaphorePermit,
}

impl Objects {
    /// Returns true if the backend is a folder. The operating system then caches what was read.
    pub(crate) fn is_folder(&self) -> bool {
        self.0.folder.is_some()
    }

    /// Opens an object. Returns `None` if it is not in a folder or cannot be opened, or if too many
    /// are open. Blocks the thread.
    pub(crate) fn open_file(&self, path: &str) -> Option<ObjectFile> {
        let folder = self.0.folder.as_ref()?;
        let permit = folder.file_permit()?;
        let location = self.0.url.path(path).ok()?;
        let file = File::open(folder.store().path_to_filesystem(&location).ok()?).ok()?;
        let size = file.metadata().ok()?.len();
        self.0.metrics.open_files.inc();
        Some(ObjectFile { objects: self.clone(), file, size, _permit: permit })
    }
}

impl ObjectFile {
    /// Reads a range, or returns `None`. Blocks the thread.
    pub(crate) fn read(&self, range: &Range<u64>) -> Option<Bytes> {
        if range.end > self.size {
            return None;
        }
        let len = usize::try_from(range.end.checked_sub(range.start)?).ok()?;

        let mut bytes = Vec::with_capacity(len);
        rustix::io::pread(&self.file, spare_capacity(&mut bytes), range.start).ok()?;
        self.objects.0.metrics.read.inc_by(bytes.len() as u64);
        (bytes.len() == len).then(|| bytes.into())
    }
}

impl Drop for ObjectFile {
    fn drop(&mut self) {
        self.objects.0.metrics.open_files.dec();
    }
}

#[cfg(test)]
mod tests {
    use super::super::Options;
    use super::super::folder::MAX_OPEN_FILES;
    use super::*;

    #[tokio::test]
    async fn open_files_are_bounded_and_return_whole_ranges() {
        let root = tempfile::tempdir().unwrap();
        let objects = Objects::open(root.path().to_str().unwrap(), &Options::default()).unwrap();
        objects.put("t/day/a.blk", vec![Bytes::from_static(b"0123456789")]).await.unwrap();
        assert!(objects.open_file("t/day/missing.blk").is_none());

        let mut files: Vec<ObjectFile> = (0..).map_while(|_| objects.open_file("t/day/a.blk")).collect();
        assert_eq!(files.len(), MAX_OPEN_FILES);
        files.pop();
        assert_eq!(objects.0.metrics.open_files.get(), files.len() as i64);

        let file = objects.open_file("t/day/a.blk").unwrap();
        assert_eq!(file.read(&(2..10)).unwrap(), "23456789");
        assert_eq!(file.read(&(2..11)), None);
        assert_eq!(file.read(&(2..u64::MAX)), None);
    }
}
