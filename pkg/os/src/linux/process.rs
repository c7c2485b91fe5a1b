//! Processes.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use super::{find_bytes, read};
use crate::process::Usage;

/// Unit of the times in `stat`. It is part of Linux's interface on x86-64 and ARM64.
const TICK_MILLIS: u64 = 10;

/// The number of this process may be another in the namespace of `/proc`.
const OWN: &str = "/proc/self";

pub(crate) fn usage(pid: u32) -> Option<Usage> {
    read_usage(Path::new(&format!("/proc/{pid}")))
}

pub(crate) fn own_usage() -> Option<Usage> {
    read_usage(Path::new(OWN))
}

fn read_usage(process: &Path) -> Option<Usage> {
    let cpu = parse_cpu_time(&read(process.join("stat"))?)?;
    let status = read(process.join("status"))?;
    Some(Usage { cpu, resident: find_bytes(&status, "VmRSS:")?, peak: find_bytes(&status, "VmHWM:") })
}

fn parse_cpu_time(stat: &str) -> Option<Duration> {
    // The name of the program is in parentheses, and may itself contain some.
    let (_, rest) = stat.rsplit_once(')')?;
    let mut fields = rest.split_whitespace().skip(11);
    let user_ticks: u64 = fields.next()?.parse().ok()?;
    let system_ticks: u64 = fields.next()?.parse().ok()?;

    let millis = user_ticks.checked_add(system_ticks)?.checked_mul(TICK_MILLIS)?;
    Some(Duration::from_millis(millis))
}

/// Linux rejects a soft limit that it would not honour.
pub(crate) fn max_open_files() -> Option<u64> {
    None
}

pub(crate) fn run_queue_wait() -> Option<Duration> {
    let threads = Path::new(OWN).join("task").read_dir().ok()?.flatten();
    threads.filter_map(|thread| parse_wait(&read(thread.path().join("schedstat"))?)).reduce(Duration::saturating_add)
}

fn parse_wait(schedstat: &str) -> Option<Duration> {
    schedstat.split_ascii_whitespace().nth(1)?.parse().ok().map(Duration::from_nanos)
}

pub(crate) fn ignores_signal(signal: i32) -> Option<bool> {
    let status = read(Path::new(OWN).join("status"))?;
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"))?;
    let mask = u128::from_str_radix(mask.trim(), 16).ok()?;
    Some(mask.checked_shr(u32::try_from(signal).ok()?.checked_sub(1)?)? & 1 == 1)
}

pub(crate) fn mounts() -> Option<String> {
    read(Path::new(OWN).join("mountinfo"))
}

pub(crate) fn own_program() -> Option<PathBuf> {
    Some(Path::new(OWN).join("exe")).filter(|link| link.exists())
}

pub(crate) fn any_writes_to(matches: &dyn Fn(&Path) -> bool) -> Option<bool> {
    // An empty mount point must not pass for a machine without processes.
    fs::metadata(OWN).ok()?;
    let processes = fs::read_dir("/proc").ok()?.flatten();
    let tables = processes.filter_map(|process| process.path().join("fd").read_dir().ok());

    // The permissions of the link are the mode in which the file is open.
    Some(tables.flatten().flatten().any(|descriptor| {
        descriptor.path().read_link().is_ok_and(|target| matches(&target))
            && descriptor.metadata().is_ok_and(|link| !link.permissions().readonly())
    }))
}

pub(crate) fn forbid_huge_pages() {
    let _not_supported = rustix::thread::disable_transparent_huge_pages(true);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fields_are_parsed_after_any_name() {
        let stat = "42 (a) b (c) S 1 2 3 4 5 6 7 8 9 10 150 25 0 0 20 0 9 0 1";
        assert_eq!(parse_cpu_time(stat), Some(Duration::from_millis(1750)));
        assert_eq!(parse_cpu_time("42 (x) S"), None);
        assert_eq!(find_bytes("Name:\tx\nVmHWM:\t  2048 kB\n", "VmHWM:"), Some(2 << 20));
        assert_eq!(parse_wait("7000 2500 3\n"), Some(Duration::from_nanos(2500)));
    }

    #[test]
    fn readers_are_no_writers() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().canonicalize().unwrap().join("file");
        let writer = fs::File::create(&path).unwrap();
        let _reader = fs::File::open(&path).unwrap();
        assert_eq!(any_writes_to(&|open| open == path), Some(true));

        drop(writer);
        assert_eq!(any_writes_to(&|open| open == path), Some(false));
    }
}
