//! The memory that this process may use.

/// The limit on a system that does not tell it.
const ASSUMED_BYTES: usize = 8 << 30;

/// Returns the memory limit of the container or the machine, in bytes.
#[must_use]
pub fn process_limit() -> usize {
    tailwater_os::host::memory_limit().unwrap_or(ASSUMED_BYTES)
}
