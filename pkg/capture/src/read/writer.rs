//! Detection of a running writer.
//!
//! Tailwater locks the folder. logtap leaves no such sign, so its open file is looked for.

use std::fs::{File, TryLockError};
use std::path::Path;
use std::time::{Duration, UNIX_EPOCH};

use crate::format::metadata::Metadata;
use crate::format::names::METADATA;

/// A writer of another user or machine counts as running for this long after it wrote.
const SILENCE: Duration = Duration::from_secs(5);

pub(crate) const UNKNOWN_WRITER: &str =
    "logtap has not finished this capture, and this system does not tell if it still runs";

/// Returns true if a writer runs, and `None` if only its open file could tell, which this system
/// does not show.
pub(crate) fn is_running(folder: &Path, metadata: &Metadata) -> Option<bool> {
    match File::open(folder).map(|folder| folder.try_lock_shared()) {
        Ok(Err(TryLockError::WouldBlock)) => Some(true),
        Ok(Ok(())) if metadata.writer.is_some() => Some(false),
        _ if metadata.stopped.is_some() || metadata.started.is_none() => Some(false),
        _ if has_changed_within(folder, SILENCE) && !is_copy(folder, metadata) => Some(true),
        _ => is_open_for_writing(folder),
    }
}

/// A writer writes the metadata at its start. A later file is a copy, whose data only looks fresh.
fn is_copy(folder: &Path, metadata: &Metadata) -> bool {
    let started = metadata.started.map(|time| UNIX_EPOCH + Duration::from_nanos(time.nanos.max(0).unsigned_abs()));
    let written = folder.join(METADATA).metadata().and_then(|about| about.modified()).ok();
    written.zip(started).is_some_and(|(written, started)| written > started + SILENCE)
}

/// Returns true if a data file has changed within this time.
pub(crate) fn has_changed_within(folder: &Path, time: Duration) -> bool {
    let entries = folder.read_dir().into_iter().flatten().flatten();
    let mut data = entries.filter(|entry| entry.file_name().to_str().and_then(crate::format::names::stem).is_some());
    data.any(|entry| {
        entry.metadata().and_then(|about| about.modified()).is_ok_and(|at| at.elapsed().unwrap_or_default() < time)
    })
}

/// Returns true if a process of this machine has a plain data file of the folder open for writing,
/// and `None` if the system does not tell.
pub(crate) fn is_open_for_writing(folder: &Path) -> Option<bool> {
    let Ok(folder) = folder.canonicalize() else { return Some(false) };
    tailwater_os::process::any_writes_to(|file| {
        file.parent() == Some(&folder) && file.extension().is_some_and(|extension| extension == "jsonl")
    })
}
