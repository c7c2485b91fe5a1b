//! The allocator, and its settings for single commands.

use std::ffi::c_long;
use std::os::unix::process::CommandExt as _;
use std::process::Command;
use std::thread;
use std::time::Duration;

use mimalloc::sys::{mi_option_allow_thp, mi_option_arena_purge_mult};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Milliseconds after which free memory is returned to the system.
const PURGE_DELAY: &str = "MIMALLOC_PURGE_DELAY";

/// Transparent huge pages. They make memory resident in pieces of 2 MiB, and save no CPU time here.
const NO_HUGE_PAGES: (&str, &str) = ("MIMALLOC_ALLOW_THP", "0");

/// The value of `allow_thp` with which the allocator may return a part of a huge page.
const SPLIT_HUGE_PAGES: c_long = 1;

/// How often the allocator is asked to return the free memory whose delay has passed.
const PURGE_INTERVAL: Duration = Duration::from_secs(1);

/// Makes free memory return after the plain delay, and page by page. By default, the allocator
/// waits four times as long, and returns only whole huge pages. Variables that are set still apply.
pub(crate) fn return_memory_promptly() {
    if std::env::var_os("MIMALLOC_ARENA_PURGE_MULT").is_none() {
        mimalloc::option_set(mi_option_arena_purge_mult, 1);
    }
    if std::env::var_os(NO_HUGE_PAGES.0).is_none() {
        mimalloc::option_set(mi_option_allow_thp, SPLIT_HUGE_PAGES);
    }

    // Without the thread, a command still works, and only keeps more memory.
    let _failed = thread::Builder::new().name("memory-purge".to_owned()).spawn(purge_periodically);
}

/// The allocator has no timer, and purges only when one thread has left its fast path 10,000 times.
/// An idle process never does, and neither does a busy querier, whose threads last for seconds.
#[expect(clippy::disallowed_methods, reason = "the thread is not one of the runtime")]
fn purge_periodically() {
    loop {
        thread::sleep(PURGE_INTERVAL);
        mimalloc::collect(false);
    }
}

/// Lowers the peak memory of a server by about a quarter. Each query allocates on threads of its
/// own, so the memory that the previous one has freed adds to it until that is returned. With a
/// shorter delay, heavy ingest would have to clear the same pages again and again.
pub(crate) fn tune_for_server() {
    restart_with(&[(PURGE_DELAY, "200"), NO_HUGE_PAGES]);
    // There is no restart if the operator has set the delay.
    tailwater_os::process::forbid_huge_pages();
}

/// Halves the memory of a sidecar, whose allocator returns free pages at once.
#[cfg(feature = "kubernetes")]
pub(crate) fn tune_for_sidecar() {
    restart_with(&[(PURGE_DELAY, "0"), NO_HUGE_PAGES]);
}

/// Replaces the process by one with these variables, because the allocator reads them before
/// `main`. Those that are set keep their values. Returns if [`PURGE_DELAY`] is set, or on failure.
fn restart_with(variables: &[(&str, &str)]) {
    if std::env::var_os(PURGE_DELAY).is_some() {
        return;
    }

    let mut arguments = std::env::args_os();
    let Some(name) = arguments.next() else { return };
    let Ok(program) = std::env::current_exe() else { return };
    let unset = variables.iter().copied().filter(|(name, _)| std::env::var_os(name).is_none());
    let _failed = Command::new(program).arg0(name).args(arguments).envs(unset).exec();
}
