//! The time of creation and the path of a file.

use std::fs::{self, File};
use std::io;
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::PathBuf;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use rustix::fs::{AtFlags, CWD, Statx, StatxFlags, makedev, statx};

use crate::file::Subject;

/// Number of times that a path is examined while its file keeps being replaced.
const ATTEMPTS: usize = 4;

pub(crate) fn describe(subject: Subject<'_>) -> io::Result<(fs::Metadata, Option<SystemTime>)> {
    // The standard library calls `statx` only with glibc.
    if cfg!(target_env = "gnu") { subject.describe() } else { describe_with_statx(subject) }
}

fn describe_with_statx(subject: Subject<'_>) -> io::Result<(fs::Metadata, Option<SystemTime>)> {
    let wanted = StatxFlags::BTIME | StatxFlags::INO;
    for _ in 0..ATTEMPTS {
        let status = match subject {
            Subject::Open(file) => statx(file, "", AtFlags::EMPTY_PATH, wanted),
            Subject::At(path) => statx(CWD, path, AtFlags::empty(), wanted),
        };
        let (metadata, _) = subject.describe()?;

        // During a rotation, the two calls can meet different files.
        match status {
            Ok(status) if is_same_file(&status, &metadata) => return Ok((metadata, creation_time(&status))),
            Ok(_) | Err(rustix::io::Errno::NOENT) => {}
            Err(_) => return Ok((metadata, None)),
        }
    }
    subject.describe()
}

fn is_same_file(status: &Statx, metadata: &fs::Metadata) -> bool {
    status.stx_ino == metadata.ino() && makedev(status.stx_dev_major, status.stx_dev_minor) == metadata.dev()
}

fn creation_time(status: &Statx) -> Option<SystemTime> {
    if !StatxFlags::from_bits_retain(status.stx_mask).contains(StatxFlags::BTIME) {
        return None;
    }
    UNIX_EPOCH.checked_add(Duration::new(status.stx_btime.tv_sec.try_into().ok()?, status.stx_btime.tv_nsec))
}

pub(crate) fn path_of(file: &File) -> Option<PathBuf> {
    fs::read_link(link_to(file)).ok()
}

/// Returns a link to an open file, wherever that is.
pub(super) fn link_to(file: &File) -> String {
    format!("/proc/self/fd/{}", file.as_raw_fd())
}

#[cfg(target_env = "gnu")]
#[cfg(test)]
mod tests {
    use super::*;

    /// State that one build has saved must fit the other.
    #[test]
    fn musl_and_glibc_agree() {
        let file = tempfile::NamedTempFile::new().unwrap();
        for subject in [Subject::Open(file.as_file()), Subject::At(file.path())] {
            assert_eq!(describe_with_statx(subject).unwrap().1, subject.describe().unwrap().1);
        }

        let missing = file.path().with_extension("missing");
        assert_eq!(describe_with_statx(Subject::At(&missing)).unwrap_err().kind(), io::ErrorKind::NotFound);
    }
}
