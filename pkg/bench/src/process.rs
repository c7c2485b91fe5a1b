//! CPU time and memory of a process, from `/proc` (Linux).

use std::fs;
use std::time::Duration;

/// Unit of `/proc/PID/stat`: the kernel's USER_HZ, which is 100 on every tier 1 architecture of
/// Rust.
const TICKS_PER_SECOND: u64 = 100;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct ProcessUsage {
    /// User and kernel time of all threads, including ended ones. Has a resolution of 10 ms.
    pub(crate) cpu: Duration,
    /// Resident memory in bytes.
    pub(crate) resident: u64,
    /// Maximum of the resident memory so far, in bytes.
    pub(crate) peak: u64,
}

/// Reads the usage of the process `pid`, or of this process for `self`.
///
/// # Errors
/// Describes the problem and says that `--pid` needs a running process on this machine.
pub(crate) fn read_usage(pid: &str) -> Result<ProcessUsage, String> {
    let read = |name: &str| {
        let path = format!("/proc/{pid}/{name}");
        fs::read_to_string(&path)
            .map_err(|e| format!("{path}: {e}; --pid must name a running process on this machine (Linux only)"))
    };
    let stat = read("stat")?;
    let status = read("status")?;

    Ok(ProcessUsage {
        cpu: parse_cpu_time(&stat).ok_or_else(|| format!("/proc/{pid}/stat has an unexpected format"))?,
        resident: parse_kilobytes(&status, "VmRSS:").unwrap_or(0),
        peak: parse_kilobytes(&status, "VmHWM:").unwrap_or(0),
    })
}

/// Sums the usage of several processes. Returns `None` for an empty list.
///
/// # Errors
/// See [`read_usage`].
pub(crate) fn read_total_usage(pids: &[String]) -> Result<Option<ProcessUsage>, String> {
    if pids.is_empty() {
        return Ok(None);
    }

    let mut sum = ProcessUsage::default();
    for pid in pids {
        let usage = read_usage(pid)?;
        sum.cpu += usage.cpu;
        sum.resident += usage.resident;
        sum.peak += usage.peak;
    }
    Ok(Some(sum))
}

fn parse_cpu_time(stat: &str) -> Option<Duration> {
    // The process name is in parentheses and may itself contain some.
    let (_, rest) = stat.rsplit_once(')')?;
    let mut fields = rest.split_whitespace().skip(11);
    let user_ticks: u64 = fields.next()?.parse().ok()?;
    let kernel_ticks: u64 = fields.next()?.parse().ok()?;

    Some(Duration::from_millis((user_ticks + kernel_ticks) * 1000 / TICKS_PER_SECOND))
}

fn parse_kilobytes(status: &str, field: &str) -> Option<u64> {
    let line = status.lines().find_map(|l| l.strip_prefix(field))?;
    let kilobytes: u64 = line.split_whitespace().next()?.parse().ok()?;
    Some(kilobytes * 1024)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn proc_fields_are_parsed_after_any_name() {
        let stat = "42 (a) b (c) S 1 2 3 4 5 6 7 8 9 10 150 25 0 0 20 0 9 0 1";
        assert_eq!(parse_cpu_time(stat), Some(Duration::from_millis(1750)));
        assert_eq!(parse_cpu_time("42 (x) S"), None);
        assert_eq!(parse_kilobytes("Name:\tx\nVmHWM:\t  2048 kB\n", "VmHWM:"), Some(2 << 20));
    }

    #[test]
    fn usage_needs_a_running_process() {
        let own = super::read_usage("self").unwrap();
        assert!(own.resident > 0 && own.peak >= own.resident / 2);
        assert!(super::read_usage("0").unwrap_err().contains("--pid"));
    }
}
