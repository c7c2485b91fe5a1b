//! CPU time and memory of the server's processes.

use tailwater_os::process::{self, Usage};

/// Sums the usage of several processes. Returns `None` for an empty list.
///
/// # Errors
/// Names the process whose usage is unknown.
pub(crate) fn read_total_usage(pids: &[u32]) -> Result<Option<Usage>, String> {
    let mut total = None;
    for pid in pids {
        let usage = process::usage(*pid).ok_or_else(|| {
            format!("cannot read the CPU time of process {pid}; --pid must name a running process on this machine")
        })?;
        total = Some(total.map_or(usage, |total| add(total, usage)));
    }
    Ok(total)
}

fn add(a: Usage, b: Usage) -> Usage {
    Usage { cpu: a.cpu + b.cpu, resident: a.resident + b.resident, peak: a.peak.zip(b.peak).map(|(a, b)| a + b) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn usage_needs_running_processes() {
        let own = std::process::id();
        assert!(read_total_usage(&[own, own]).unwrap().unwrap().resident > 0);
        assert_eq!(read_total_usage(&[]), Ok(None));
        assert!(read_total_usage(&[own, i32::MAX.cast_unsigned()]).unwrap_err().contains("--pid"));
    }
}
