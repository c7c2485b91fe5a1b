//! The folder of a write-ahead log as other processes see it. Nothing here changes the folder, so
//! commands may run as another user, or on a read-only snapshot.

use std::fs::{self, File, TryLockError};
use std::io;
use std::path::{Path, PathBuf};

use tailwater_model::{LogId, Seq};
use tailwater_store::wal::{self, LastUse, Written};

use crate::log::stored_checkpoint;

/// The folder of a write-ahead log. It need not exist.
#[derive(Clone, Debug)]
pub struct LogFolder(pub PathBuf);

impl LogFolder {
    /// Returns true if a process has the log open.
    ///
    /// # Errors
    /// The lock cannot be read.
    pub fn is_in_use(&self) -> io::Result<bool> {
        let file = match File::open(self.0.join("lock")) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(false),
            file => file?,
        };

        match file.try_lock_shared() {
            Ok(()) => Ok(false),
            Err(TryLockError::WouldBlock) => Ok(true),
            Err(TryLockError::Error(error)) => Err(error),
        }
    }

    /// ID of the log, unless only its segments tell it.
    #[must_use]
    pub fn log(&self) -> Option<LogId> {
        let of_meta = LastUse::load(&self.0).ok().flatten().map(|last_use| last_use.log);
        of_meta.or_else(|| Some(Written::load(&self.0)?.log))
    }

    /// Last batch that was acknowledged. Releases up to 0.2.0 do not note it.
    #[must_use]
    pub fn acknowledged(&self) -> Option<Seq> {
        Written::load(&self.0).map(|written| written.last())
    }

    /// Last batch up to which the log is known to be in blocks.
    #[must_use]
    pub fn flushed(&self) -> Seq {
        let Some(log) = self.log() else { return Seq::BEGINNING };
        let noted = Written::load(&self.0).filter(|written| written.log == log).map(|written| written.flushed);
        stored_checkpoint(&self.0, log).max(noted.unwrap_or_default())
    }

    /// Returns the folders of the retired logs that have lines outside blocks.
    #[must_use]
    pub fn unflushed_retired(&self) -> Vec<PathBuf> {
        let logs = wal::retired_logs(&self.0).unwrap_or_default();
        let folders = logs.into_iter().map(|log| Self(wal::retired_dir(&self.0, log)));
        let unflushed = folders.filter(|folder| folder.acknowledged().is_none_or(|last| last > folder.flushed()));
        unflushed.map(|folder| folder.0).collect()
    }

    /// Copies the log without the segments that are in blocks. Returns false if there is no log.
    /// The copy must take no pushes, because it would assign the positions of the original. Blocks.
    ///
    /// # Errors
    /// A file cannot be read or written.
    pub fn copy_unflushed(&self, to: &Path) -> io::Result<bool> {
        let entries = match fs::read_dir(&self.0) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(false),
            entries => entries?,
        };

        let mut names = Vec::new();
        let mut segments = Vec::new();
        for entry in entries {
            let name = entry?.file_name().to_string_lossy().into_owned();
            if let Some(first) = wal::parse_file_name(&name) {
                segments.push((first, name));
            } else if wal::STATE_FILES.contains(&name.as_str()) {
                names.push(name);
            }
        }

        segments.sort();
        let unflushed = self.flushed().next();
        let needed = segments.partition_point(|(first, _)| *first <= unflushed).saturating_sub(1);
        names.extend(segments.drain(needed..).map(|(_, name)| name));

        tailwater_private::files::create_folder(to)?;
        for name in &names {
            io::copy(&mut File::open(self.0.join(name))?, &mut tailwater_private::files::create(&to.join(name))?)?;
        }
        Ok(!names.is_empty())
    }
}
