//! The asynchronous runtime of a command.

use std::io;
use std::time::Duration;

/// Scans hold up to eight threads for blocking work per core, and wait for further ones.
const BLOCKING_THREADS_PER_CORE: usize = 32;
const MIN_BLOCKING_THREADS: usize = 512;

/// Time after which a server ends an idle thread for blocking work. The allocator keeps about 5 MB
/// for each thread that has run queries or merges. Idle threads get work in turn, so with tokio's
/// 10 seconds, a light load would keep all threads of a burst alive, and let each of them grow.
const SERVER_KEEP_ALIVE: Duration = Duration::from_millis(250);

/// The threads of a runtime.
#[derive(Clone, Copy, Default)]
pub(crate) struct Threads {
    /// The default is one per core.
    workers: Option<usize>,
    keep_alive: Option<Duration>,
}

impl Threads {
    #[cfg(any(test, feature = "kubernetes"))]
    pub(crate) const ONE_WORKER: Self = Self { workers: Some(1), keep_alive: None };
    pub(crate) const SERVER: Self = Self { workers: None, keep_alive: Some(SERVER_KEEP_ALIVE) };
}

/// Runs a command to its end. The process must exit then.
///
/// # Errors
/// The runtime cannot be started.
pub(crate) fn run<T>(threads: Threads, command: impl Future<Output = T>) -> io::Result<T> {
    let mut builder = tokio::runtime::Builder::new_multi_thread();
    if let Some(count) = threads.workers {
        builder.worker_threads(count);
    }
    if let Some(time) = threads.keep_alive {
        builder.thread_keep_alive(time);
    }

    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    builder.max_blocking_threads(MIN_BLOCKING_THREADS.max(cores * BLOCKING_THREADS_PER_CORE));
    let runtime = builder.enable_all().build()?;

    let outcome = runtime.block_on(command);
    // Background tasks have no more output, and end with the process. A shutdown of the runtime
    // would make blocking threads panic if they still wait for one of its timers.
    std::mem::forget(runtime);
    Ok(outcome)
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;
    use std::sync::{Arc, Barrier, mpsc};
    use std::thread::ThreadId;

    use tokio::runtime::Handle;
    use tokio::sync::oneshot;
    use tokio::task::JoinSet;

    use super::*;

    /// Occupies a number of threads at once, and returns them.
    async fn occupy(count: usize) -> HashSet<ThreadId> {
        let barrier = Arc::new(Barrier::new(count));
        let mut tasks = JoinSet::new();
        for barrier in std::iter::repeat_n(barrier, count) {
            tasks.spawn_blocking(move || {
                barrier.wait();
                std::thread::current().id()
            });
        }
        tasks.join_all().await.into_iter().collect()
    }

    #[test]
    fn light_load_does_not_keep_the_threads_of_a_burst() {
        let command = async {
            let burst = occupy(30).await;
            for _ in 0..30 {
                tokio::time::sleep(Duration::from_millis(100)).await;
                occupy(1).await;
            }
            occupy(30).await.intersection(&burst).count()
        };

        let kept = run(Threads::SERVER, command).unwrap();
        assert!(kept < 15, "{kept} threads are kept");
    }

    #[test]
    fn blocking_thread_keeps_its_timers_after_the_command() {
        let (report_start, started) = oneshot::channel();
        let (report_end, command_ended) = mpsc::channel();
        let (report_wakeup, woken) = mpsc::channel();
        let wait_for_timer = move || {
            report_start.send(()).unwrap();
            command_ended.recv().unwrap();
            Handle::current().block_on(async { tokio::time::sleep(Duration::from_millis(200)).await });
            report_wakeup.send(()).unwrap();
        };

        let command = async {
            drop(tokio::task::spawn_blocking(wait_for_timer));
            started.await.unwrap();
        };
        run(Threads::ONE_WORKER, command).unwrap();
        report_end.send(()).unwrap();

        assert_eq!(woken.recv(), Ok(()), "the thread has panicked");
    }
}
