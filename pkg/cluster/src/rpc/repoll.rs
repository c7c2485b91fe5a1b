//! Polls a future again at once if it wakes itself.
//!
//! An HTTP connection wakes its own task several times per request, because the handler and the
//! body are polled by the same task. The runtime treats that as a yield and wakes another worker,
//! which finds nothing to do. That costs two context switches per request
//! (docs/adr/0018-one-runtime.md).

use std::future::{Future, poll_fn};
use std::pin::pin;
use std::sync::atomic::{AtomicU8, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, Wake, Waker};

/// Maximum number of polls before other tasks get their turn.
const MAX_POLLS: usize = 4;

const IDLE: u8 = 0;
const POLLING: u8 = 1;
/// The future was woken while it was being polled.
const WOKEN: u8 = 2;

/// Spawns the tasks of connections and of their requests.
#[derive(Clone, Copy, Debug)]
pub struct ConnectionExecutor;

impl<F: Future<Output: Send> + Send + 'static> hyper::rt::Executor<F> for ConnectionExecutor {
    fn execute(&self, future: F) {
        // Boxed, because `repoll` has room for its argument twice.
        tokio::spawn(repoll(Box::pin(future)));
    }
}

/// Waker that passes wakes to the task, except those during a poll.
#[derive(Default)]
struct Relay {
    state: AtomicU8,
    task: OnceLock<Waker>,
}

impl Wake for Relay {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        let mark = |state| (state != IDLE).then_some(WOKEN);
        if self.state.try_update(Ordering::SeqCst, Ordering::SeqCst, mark).is_err()
            && let Some(task) = self.task.get()
        {
            task.wake_by_ref();
        }
    }
}

/// Runs a future as the whole of a task, and handles wakes during a poll without the scheduler.
async fn repoll<F: Future>(future: F) -> F::Output {
    let relay = Arc::new(Relay::default());
    let waker = Waker::from(Arc::clone(&relay));
    let mut future = pin!(future);
    poll_fn(|context| {
        // All wakers of one task are equivalent.
        relay.task.get_or_init(|| context.waker().clone());
        for _ in 0..MAX_POLLS {
            relay.state.swap(POLLING, Ordering::SeqCst);
            let polled = future.as_mut().poll(&mut Context::from_waker(&waker));
            if relay.state.swap(IDLE, Ordering::SeqCst) != WOKEN || polled.is_ready() {
                return polled;
            }
        }
        context.waker().wake_by_ref();
        Poll::Pending
    })
    .await
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::AtomicUsize;

    use parking_lot::Mutex;

    use super::*;

    #[derive(Default)]
    struct CountedWakes(AtomicUsize);

    impl Wake for CountedWakes {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Ordering::SeqCst);
        }
    }

    #[test]
    fn only_wakes_between_polls_and_endless_ones_reach_the_task() {
        let (self_wakes, inner_waker) = (AtomicUsize::new(2), Mutex::new(Waker::noop().clone()));
        let mut future = pin!(repoll(poll_fn(|context| {
            inner_waker.lock().clone_from(context.waker());
            if self_wakes.try_update(Ordering::SeqCst, Ordering::SeqCst, |left| left.checked_sub(1)).is_ok() {
                context.waker().wake_by_ref();
            }
            Poll::<()>::Pending
        })));
        let task = Arc::new(CountedWakes::default());
        let waker = Waker::from(Arc::clone(&task));
        let counts = || (self_wakes.load(Ordering::SeqCst), task.0.load(Ordering::SeqCst));

        assert!(future.as_mut().poll(&mut Context::from_waker(&waker)).is_pending());
        assert_eq!(counts(), (0, 0));
        inner_waker.lock().wake_by_ref();
        assert_eq!(counts(), (0, 1));

        self_wakes.store(100, Ordering::SeqCst);
        assert!(future.as_mut().poll(&mut Context::from_waker(&waker)).is_pending());
        assert_eq!(counts(), (100 - MAX_POLLS, 2), "other tasks get their turn");
    }
}
