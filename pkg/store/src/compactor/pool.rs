//! Limits on concurrent work that slow work cannot exhaust.
//!
//! Work takes a regular slot. If it lasts longer than usual, it exchanges that slot for one of the
//! overdue slots, as soon as one is free. Slow tenants thus delay others only once they fill both.

use std::future::Future;
use std::time::Duration;

use tokio::sync::Semaphore;

/// Slots for one kind of work.
pub(super) struct Pool {
    regular: Semaphore,
    overdue: Semaphore,
    /// Time after which work is overdue.
    usual: Duration,
}

impl Pool {
    pub(super) const fn new((regular, overdue): (usize, usize), usual: Duration) -> Self {
        Self { regular: Semaphore::const_new(regular), overdue: Semaphore::const_new(overdue), usual }
    }

    /// Returns true if further work has to wait.
    pub(super) fn is_full(&self) -> bool {
        self.regular.available_permits() == 0
    }

    /// Runs work once a slot is free. Its future is created only then, so waiting takes little
    /// memory.
    pub(super) async fn run<F: Future>(&self, work: impl FnOnce() -> F) -> F::Output {
        let regular = self.regular.acquire().await;
        let mut work = Box::pin(work());
        let overdue = async {
            tokio::time::sleep(self.usual).await;
            self.overdue.acquire().await
        };
        let _overdue = tokio::select! {
            biased;
            output = &mut work => return output,
            slot = overdue => slot,
        };
        drop(regular);
        work.await
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use tokio::time::timeout;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn overdue_work_makes_room_within_a_bound() {
        let (pool, long) = (Pool::new((1, 2), Duration::from_secs(1)), Duration::from_secs(60));
        for (hung, has_room) in [(2, true), (3, false)] {
            let hung = futures_util::future::join_all((0..hung).map(|_| pool.run(pending::<()>)));
            tokio::select! {
                biased;
                _ = hung => unreachable!(),
                other = timeout(long, pool.run(|| ready(()))) => assert_eq!(other.is_ok(), has_room),
            }
        }
    }
}
