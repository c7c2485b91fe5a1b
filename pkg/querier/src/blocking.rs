//! Processor-bound work on the runtime's threads. Parsing and compiling a query with a hundred
//! regular expressions takes seconds.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use tailwater_golang::regex::compile_until;
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::task::{block_in_place, spawn_blocking};

/// Runs `work` on the current thread. On a multi-threaded runtime, other threads take over the
/// tasks of this one meanwhile.
pub fn run_blocking<T>(work: impl FnOnce() -> T) -> T {
    if has_other_threads() { block_in_place(work) } else { work() }
}

/// Runs `work` on another thread, so that a timeout or a client that leaves can drop the future.
/// That sets the flag, after which `work` should return soon. Regular expressions no longer compile
/// in it then.
pub async fn run_stoppable<T: Send + 'static>(work: impl FnOnce(&AtomicBool) -> T + Send + 'static) -> T {
    let guard = StopOnDrop(Arc::default());
    let stop = Arc::clone(&guard.0);
    if !has_other_threads() {
        return work(&stop);
    }

    match spawn_blocking(move || compile_until(Arc::clone(&stop), || work(&stop))).await {
        Ok(result) => result,
        Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
        // The runtime is shutting down, and drops this future next.
        Err(_) => std::future::pending().await,
    }
}

fn has_other_threads() -> bool {
    Handle::try_current().is_ok_and(|runtime| runtime.runtime_flavor() == RuntimeFlavor::MultiThread)
}

struct StopOnDrop(Arc<AtomicBool>);

impl Drop for StopOnDrop {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;

    #[test]
    fn blocking_work_runs_with_and_without_runtime() {
        assert_eq!(run_blocking(|| 1), 1);
        let mut single = tokio::runtime::Builder::new_current_thread();
        assert_eq!(single.build().unwrap().block_on(async { run_blocking(|| 2) }), 2);
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn timeout_stops_work_that_would_never_end() {
        let (sender, receiver) = tokio::sync::oneshot::channel();
        let work = run_stoppable(|stop| {
            while !stop.load(Ordering::Relaxed) {
                std::thread::yield_now();
            }
            sender.send(()).unwrap();
        });
        assert!(tokio::time::timeout(std::time::Duration::from_millis(1), work).await.is_err());
        receiver.await.unwrap();
    }

    #[test]
    fn blocking_work_does_not_stall_other_tasks() {
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).build().unwrap();
        let (sender, receiver) = mpsc::channel();
        let done = runtime.spawn(async move {
            // Runs only if another thread takes over the tasks of this one.
            tokio::spawn(async move { sender.send(3).unwrap() });
            run_blocking(move || receiver.recv().unwrap())
        });
        assert_eq!(runtime.block_on(done).unwrap(), 3);
    }
}
