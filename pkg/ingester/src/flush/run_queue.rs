//! Time for which the threads of this process were ready to run, but had no processor.

use std::time::Duration;

/// Measures that time from one reading to the next.
#[derive(Debug)]
pub(super) struct RunQueue {
    processors: u32,
    total: Duration,
}

impl RunQueue {
    pub(super) fn new() -> Self {
        let processors = std::thread::available_parallelism().map_or(1, |count| count.get() as u32);
        Self { processors, total: Duration::ZERO }
    }

    /// Returns the time per processor since the last call. It is too short if threads have ended
    /// meanwhile, and zero if the system does not tell it. Blocks.
    pub(super) fn take_wait(&mut self) -> Duration {
        let total = tailwater_os::process::run_queue_wait().unwrap_or_default();

        let added = total.saturating_sub(self.total);
        self.total = total;
        added / self.processors
    }
}
