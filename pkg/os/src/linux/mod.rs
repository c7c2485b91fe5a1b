//! Linux. Most facts are in `/proc`, which a container or a chroot may lack.

mod changes;
mod file;
mod memory;
mod net;
mod process;

use std::path::Path;

pub use self::changes::{Changes, Watch};
pub(crate) use self::file::{describe, path_of};
pub(crate) use self::net::{allow_large_datagrams, dropped_datagrams, limit_unsent_bytes, set_ack_timeout};
pub(crate) use self::process::{
    any_writes_to, forbid_huge_pages, ignores_signal, max_open_files, mounts, own_program, own_usage, run_queue_wait,
    usage,
};

pub(crate) fn boot_id() -> Option<String> {
    read("/proc/sys/kernel/random/boot_id")
}

pub(crate) fn memory_limit() -> Option<usize> {
    memory::limit_under(Path::new("/"))
}

/// The names of programs and of mount points in these files can have any bytes.
fn read(path: impl AsRef<Path>) -> Option<String> {
    std::fs::read(path).ok().map(|bytes| String::from_utf8_lossy(&bytes).into_owned())
}

/// Returns the bytes of a line such as `VmRSS: 2048 kB`.
fn find_bytes(text: &str, field: &str) -> Option<u64> {
    let value = text.lines().find_map(|line| line.strip_prefix(field))?;
    value.split_whitespace().next()?.parse::<u64>().ok()?.checked_mul(1024)
}
