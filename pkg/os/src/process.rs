//! This process and others.

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use crate::{optional, system};

/// Limits of open files to try if a higher one is rejected: the usual maximum of Linux, and that of
/// old versions of macOS.
const FALLBACK_LIMITS: [u64; 2] = [1 << 20, 10_240];

/// The resources that a process has used.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Usage {
    /// User and system time of all threads, including ended ones. Its resolution may be 10 ms.
    pub cpu: Duration,
    /// Resident memory in bytes.
    pub resident: u64,
    /// Maximum of the resident memory so far. Only Linux tells it.
    pub peak: Option<u64>,
}

/// Returns the usage of a process. It is also unknown if there is no such process.
#[must_use]
pub fn usage(pid: u32) -> Option<Usage> {
    optional(|| system::usage(pid))
}

/// Returns the usage of this process.
#[must_use]
pub fn own_usage() -> Option<Usage> {
    optional(system::own_usage)
}

/// Returns the number of files that this process may have open. It is not cached, because `prlimit`
/// can change it for a running process.
#[must_use]
pub fn open_file_limit() -> u64 {
    let soft_limit = getrlimit(Resource::Nofile).current;
    soft_limit.into_iter().chain(optional(system::max_open_files)).min().unwrap_or(u64::MAX)
}

/// Raises the soft limit of open files towards `wanted`, as far as the system allows, and returns
/// [`open_file_limit`]. Programs that this process starts afterwards inherit the limit.
pub fn raise_open_file_limit(wanted: u64) -> u64 {
    if let Rlimit { current: Some(current), maximum } = getrlimit(Resource::Nofile) {
        let highest = wanted.min(maximum.unwrap_or(u64::MAX));
        let fallbacks = FALLBACK_LIMITS.into_iter().filter(|limit| *limit < highest);
        for limit in [highest].into_iter().chain(fallbacks).filter(|limit| *limit > current) {
            if setrlimit(Resource::Nofile, Rlimit { current: Some(limit), maximum }).is_ok() {
                break;
            }
        }
    }
    open_file_limit()
}

/// Returns the time for which the present threads of this process were ready to run, but had no
/// CPU. Only Linux tells it.
#[must_use]
pub fn run_queue_wait() -> Option<Duration> {
    optional(system::run_queue_wait)
}

/// Returns true if this process ignores a signal, as under `nohup`. Only Linux tells it.
#[must_use]
pub fn ignores_signal(signal: i32) -> Option<bool> {
    optional(|| system::ignores_signal(signal))
}

/// Returns the mounts of this process in the format of Linux's `mountinfo`.
#[must_use]
pub fn mounts() -> Option<String> {
    optional(system::mounts)
}

/// Returns a path that runs the program of this process. On Linux, it does so even after an upgrade
/// has replaced the file.
///
/// # Errors
/// The system does not tell the program.
pub fn own_program() -> io::Result<PathBuf> {
    optional(system::own_program).map_or_else(std::env::current_exe, Ok)
}

/// Returns true if a process has a file open for writing whose real path matches. It sees only the
/// processes that this one may inspect, and only on Linux.
pub fn any_writes_to(matches: impl Fn(&Path) -> bool) -> Option<bool> {
    optional(|| system::any_writes_to(&matches))
}

/// Forbids transparent huge pages, which only Linux has, for this process and those that it starts.
pub fn forbid_huge_pages() {
    system::forbid_huge_pages();
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn usage_needs_a_running_process() {
        assert!(own_usage().unwrap().resident > 1 << 20);
        assert!(usage(std::process::id()).unwrap().resident > 1 << 20);
        assert_eq!(usage(i32::MAX.cast_unsigned()), None);
    }

    #[test]
    fn own_program_is_this_test() {
        assert_eq!(
            own_program().unwrap().canonicalize().unwrap(),
            std::env::current_exe().unwrap().canonicalize().unwrap()
        );
    }
}
