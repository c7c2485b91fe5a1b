//! One call for all who ask the same at about the same time.
//!
//! After a restart, hundreds of tails ask each WAL for its head. If each made a call, these would
//! time out in the queue, and their retries would keep the members overloaded.
//!
//! Invariants:
//! * A caller gets the response to a call that began after it had asked, so that is never stale.
//! * A call waits for the one before it, for at most [`MAX_DELAY`]. Callers gather meanwhile.
//! * A call is a task, so that a paused caller delays no other. It ends once nobody awaits it.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::future::{BoxFuture, FutureExt as _, Shared, WeakShared};
use parking_lot::Mutex;
use tokio::task::JoinSet;
use tokio::time::timeout;
use tracing::Instrument as _;

/// Longest wait of a call for the one before it. It counts towards the timeouts of callers, of
/// which the shortest is 300 ms.
const MAX_DELAY: Duration = Duration::from_millis(50);

/// `None` if the task has panicked, or its runtime shuts down.
type Response<T> = BoxFuture<'static, Option<T>>;

struct LatestCall<T> {
    response: WeakShared<Response<T>>,
    has_begun: Arc<AtomicBool>,
}

/// See the module documentation.
pub(super) struct SharedCall<T>(Mutex<Option<LatestCall<T>>>);

impl<T> Default for SharedCall<T> {
    fn default() -> Self {
        Self(Mutex::new(None))
    }
}

impl<T: Clone + Send + Sync + 'static> SharedCall<T> {
    /// Joins the call that waits for its turn, or schedules `call`. A call has the request ID of
    /// its first caller.
    pub(super) fn join(&self, call: impl Future<Output = T> + Send + 'static) -> Shared<Response<T>> {
        let mut latest = self.0.lock();
        let mut previous = None;
        if let Some(LatestCall { response, has_begun }) = &*latest {
            match response.upgrade() {
                Some(response) if !has_begun.load(Ordering::SeqCst) => return response,
                response => previous = response,
            }
        }

        let has_begun = Arc::new(AtomicBool::new(false));
        let mut task = JoinSet::new();
        task.spawn(call_after(previous, Arc::clone(&has_begun), call).in_current_span());
        let response = async move { task.join_next().await?.ok() }.boxed().shared();

        *latest = response.downgrade().map(|response| LatestCall { response, has_begun });
        response
    }
}

async fn call_after<T: Clone>(
    previous: Option<Shared<Response<T>>>,
    has_begun: Arc<AtomicBool>,
    call: impl Future<Output = T>,
) -> T {
    if let Some(previous) = previous {
        let _in_time = timeout(MAX_DELAY, previous).await;
    }
    has_begun.store(true, Ordering::SeqCst);
    call.await
}

#[cfg(test)]
mod tests {
    use std::future::pending;

    use futures_util::future::join_all;
    use tokio::sync::oneshot;
    use tokio::time::{Instant, sleep};

    use super::*;

    const ROUND_TRIP: Duration = Duration::from_millis(20);

    async fn respond_with_start_time() -> Instant {
        let began_at = Instant::now();
        sleep(ROUND_TRIP).await;
        began_at
    }

    #[tokio::test(start_paused = true)]
    async fn callers_share_calls_that_begin_after_they_ask() {
        let shared = &SharedCall::default();
        let callers = (0..100).map(|number| async move {
            sleep(Duration::from_millis(number)).await;
            let asked_at = Instant::now();
            let began_at = shared.join(respond_with_start_time()).await.unwrap();
            assert!((asked_at..=asked_at + ROUND_TRIP).contains(&began_at));
            began_at
        });

        let mut calls = join_all(callers).await;
        calls.dedup();
        assert_eq!(calls.len(), 6);
    }

    #[tokio::test(start_paused = true)]
    async fn hanging_call_delays_the_next_only_briefly() {
        let shared = SharedCall::default();
        let _hanging = shared.join(pending());
        sleep(ROUND_TRIP).await;

        let asked_at = Instant::now();
        assert_eq!(shared.join(respond_with_start_time()).await, Some(asked_at + MAX_DELAY));
    }

    #[tokio::test(start_paused = true)]
    async fn call_ends_with_its_last_caller() {
        let shared = SharedCall::<()>::default();
        let (sender, mut receiver) = oneshot::channel::<()>();
        let first = shared.join(async move {
            let _sender = sender;
            pending().await
        });
        let second = shared.join(pending());

        drop(first);
        assert!(timeout(ROUND_TRIP, &mut receiver).await.is_err());
        drop(second);
        assert!(timeout(ROUND_TRIP, receiver).await.is_ok());
    }
}
