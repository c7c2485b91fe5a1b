//! The asynchronous runtime of a command.

use std::io;

/// Scans hold up to eight threads for blocking work per core, and wait for further ones.
const BLOCKING_THREADS_PER_CORE: usize = 32;
const MIN_BLOCKING_THREADS: usize = 512;

/// Runs a command to its end, with `workers` threads or one per core. The process must exit then.
///
/// # Errors
/// The runtime cannot be started.
pub(crate) fn run<T>(workers: Option<usize>, command: impl Future<Output = T>) -> io::Result<T> {
    let mut builder = tokio::runtime::Builder::new_multi_thread();
    if let Some(count) = workers {
        builder.worker_threads(count);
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
    use std::sync::mpsc;
    use std::time::Duration;

    use tokio::runtime::Handle;
    use tokio::sync::oneshot;

    use super::*;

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
        run(Some(1), command).unwrap();
        report_end.send(()).unwrap();

        assert_eq!(woken.recv(), Ok(()), "the thread has panicked");
    }
}
