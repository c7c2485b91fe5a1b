//! The machine.

use crate::{optional, system};

/// Returns the host name, which may be empty.
#[must_use]
pub fn name() -> String {
    rustix::system::uname().nodename().to_string_lossy().into_owned()
}

/// Returns a text that changes with each boot, and at no other time.
#[must_use]
pub fn boot_id() -> Option<String> {
    let id = optional(system::boot_id)?;
    Some(id.trim().to_owned()).filter(|id| !id.is_empty())
}

/// Returns the memory of the machine in bytes, or the limit of this process' container if that is
/// lower.
#[must_use]
pub fn memory_limit() -> Option<usize> {
    optional(system::memory_limit).filter(|bytes| *bytes > 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn host_tells_its_facts() {
        assert!(!name().is_empty());
        assert_eq!(boot_id().unwrap().len(), "01234567-89ab-cdef-0123-456789abcdef".len());
        assert!(memory_limit().unwrap() > 64 << 20);
    }
}
