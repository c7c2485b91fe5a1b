//! Time for which the threads of this process were ready to run, but had no processor. Only Linux
//! tells it; elsewhere it is zero.

use std::fs;
use std::path::Path;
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
    /// meanwhile. Blocks.
    pub(super) fn take_wait(&mut self) -> Duration {
        let threads = fs::read_dir("/proc/self/task").into_iter().flatten().flatten();
        let total: Duration = threads.filter_map(|thread| wait_of_thread(&thread.path())).sum();

        let added = total.saturating_sub(self.total);
        self.total = total;
        added / self.processors
    }
}

fn wait_of_thread(folder: &Path) -> Option<Duration> {
    let counters = fs::read_to_string(folder.join("schedstat")).ok()?;
    let nanos = counters.split_ascii_whitespace().nth(1)?.parse().ok()?;
    Some(Duration::from_nanos(nanos))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wait_is_the_second_counter() {
        let folder = tempfile::tempdir().unwrap();
        assert_eq!(wait_of_thread(folder.path()), None);

        fs::write(folder.path().join("schedstat"), "7000 2500 3\n").unwrap();
        assert_eq!(wait_of_thread(folder.path()), Some(Duration::from_nanos(2500)));
    }
}
