//! The allocator, and its settings for single commands.

use std::os::unix::process::CommandExt as _;
use std::process::Command;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Milliseconds after which free memory is returned to the system.
const PURGE_DELAY: &str = "MIMALLOC_PURGE_DELAY";

/// Lowers the peak memory of a server by about a sixth. Each query allocates on threads of its own,
/// so the memory that the previous one has freed adds to it until that is returned. With a shorter
/// delay, heavy ingest would have to clear the same pages again and again.
pub(crate) fn tune_for_server() {
    restart_with(&[(PURGE_DELAY, "200")]);
}

/// Halves the memory of a sidecar: the allocator takes no huge pages, and returns free ones at
/// once.
#[cfg(feature = "kubernetes")]
pub(crate) fn tune_for_sidecar() {
    restart_with(&[(PURGE_DELAY, "0"), ("MIMALLOC_ALLOW_THP", "0")]);
}

/// Replaces the process by one with these variables, because the allocator reads them before
/// `main`. Returns if [`PURGE_DELAY`] is set, or if that fails.
fn restart_with(variables: &[(&str, &str)]) {
    if std::env::var_os(PURGE_DELAY).is_some() {
        return;
    }

    let mut arguments = std::env::args_os();
    let Some(name) = arguments.next() else { return };
    let Ok(program) = std::env::current_exe() else { return };
    let _failed = Command::new(program).arg0(name).args(arguments).envs(variables.iter().copied()).exec();
}
