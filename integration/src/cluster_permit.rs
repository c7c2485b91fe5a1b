//! Limits the tests of a program that run clusters at the same time. A member counts as silent
//! after a few seconds, so a cluster that is starved of processor time has faults that no test has
//! caused.
//!
//! Invariant: the clusters of one test share a permit, so no test waits while it holds one.

use std::cell::RefCell;
use std::num::NonZero;
use std::sync::{Arc, LazyLock, Weak};

use tokio::sync::{OnceCell, Semaphore, SemaphorePermit};

/// Clusters spend much of their time waiting for timers, so a core can serve two.
const TESTS_PER_CORE: usize = 2;

static PERMITS: LazyLock<Semaphore> =
    LazyLock::new(|| Semaphore::new(TESTS_PER_CORE * std::thread::available_parallelism().map_or(1, NonZero::get)));

thread_local! {
    /// Each test has a thread of its own.
    static OF_THIS_TEST: RefCell<Weak<ClusterPermit>> = const { RefCell::new(Weak::new()) };
}

/// The right of one test to run clusters. It ends with the last of them.
#[derive(Default)]
pub(crate) struct ClusterPermit(OnceCell<SemaphorePermit<'static>>);

impl ClusterPermit {
    pub(crate) fn of_this_test() -> Arc<Self> {
        let permit = OF_THIS_TEST.with_borrow(Weak::upgrade).unwrap_or_default();
        OF_THIS_TEST.set(Arc::downgrade(&permit));
        permit
    }

    /// Waits until the test may start members.
    pub(crate) async fn acquire(&self) {
        self.0.get_or_try_init(|| PERMITS.acquire()).await.expect("the semaphore is never closed");
    }
}
