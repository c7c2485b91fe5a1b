//! Concurrency limit for the queries of a tenant. Queries beyond the limit wait in a bounded queue;
//! when the queue is full, the next query is refused.
//!
//! Invariants: a query holds its permit until its response is complete or the client gives up.
//! Tenants without queries use no memory.

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::Mutex;
use tailwater_model::TenantIds;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The queues of all tenants. A combination of several tenants has a queue of its own.
#[derive(Debug, Default)]
pub(crate) struct QueryQueue(Mutex<HashMap<TenantIds, Arc<TenantQueue>>>);

#[derive(Debug)]
struct TenantQueue {
    running: Arc<Semaphore>,
    /// `max_query_parallelism` at the time the queue was created.
    max_running: usize,
}

/// The right to run a query.
#[derive(Debug)]
pub(crate) struct QueryPermit {
    queues: Arc<QueryQueue>,
    tenants: TenantIds,
    queue: Arc<TenantQueue>,
    /// `None` while the query waits.
    running: Option<OwnedSemaphorePermit>,
}

/// The query cannot wait: the queue has its maximum length.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct QueueFull;

impl QueryQueue {
    /// Waits until fewer than `max_running` queries of the tenants run. At most `max_waiting`
    /// queries may wait. 0 means no limit for both.
    ///
    /// # Errors
    /// `max_waiting` queries wait already.
    pub(crate) async fn acquire(
        self: &Arc<Self>,
        tenants: &TenantIds,
        max_running: usize,
        max_waiting: usize,
    ) -> Result<Option<QueryPermit>, QueueFull> {
        if max_running == 0 {
            return Ok(None);
        }

        let mut permit = self.join(tenants, max_running, max_waiting)?;
        let running = Arc::clone(&permit.queue.running);
        // The semaphore is never closed.
        permit.running = running.acquire_owned().await.ok();
        Ok(Some(permit))
    }

    fn join(
        self: &Arc<Self>,
        tenants: &TenantIds,
        max_running: usize,
        max_waiting: usize,
    ) -> Result<QueryPermit, QueueFull> {
        let mut queues = self.0.lock();
        let new_queue = || {
            let running = Arc::new(Semaphore::new(max_running.min(Semaphore::MAX_PERMITS)));
            Arc::new(TenantQueue { running, max_running })
        };
        let queue = queues.entry(tenants.clone()).or_insert_with(new_queue);
        if queue.max_running != max_running {
            // The configured limit has changed. Queries that run already stay in the old queue.
            *queue = new_queue();
        }

        // The map itself holds one reference.
        let present = Arc::strong_count(queue) - 1;
        if max_waiting > 0 && present >= max_running.saturating_add(max_waiting) {
            return Err(QueueFull);
        }
        let queues = Arc::clone(self);
        let queue = Arc::clone(queue);
        Ok(QueryPermit { queues, tenants: tenants.clone(), queue, running: None })
    }
}

impl QueryPermit {
    /// Lets another query run, while this one still counts for the length of the queue. Queries
    /// that wait for much memory would otherwise keep out the tenant's small ones.
    pub(crate) fn make_way(&mut self) {
        self.running = None;
    }
}

impl Drop for QueryPermit {
    fn drop(&mut self) {
        self.running.take();
        let mut queues = self.queues.0.lock();
        // Two references are left if this is the last permit: the map's and this one.
        let is_last = |queue: &Arc<TenantQueue>| Arc::ptr_eq(queue, &self.queue) && Arc::strong_count(queue) == 2;
        if queues.get(&self.tenants).is_some_and(is_last) {
            queues.remove(&self.tenants);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    fn tenants(text: &str) -> TenantIds {
        TenantIds::parse(text).unwrap()
    }

    #[tokio::test]
    async fn queries_beyond_the_limit_wait_or_are_refused() {
        let queues = Arc::new(QueryQueue::default());
        let a = tenants("a");
        let first = queues.acquire(&a, 1, 1).await.unwrap().unwrap();
        let waiting = tokio::spawn({
            let queues = Arc::clone(&queues);
            let a = a.clone();
            async move { queues.acquire(&a, 1, 1).await.map(|permit| permit.is_some()) }
        });
        while Arc::strong_count(&first.queue) < 3 {
            tokio::task::yield_now().await;
        }
        assert_eq!(queues.acquire(&a, 1, 1).await.unwrap_err(), QueueFull);
        assert!(queues.acquire(&tenants("b"), 1, 1).await.unwrap().is_some());
        assert!(!waiting.is_finished());
        drop(first);
        assert_eq!(waiting.await.unwrap(), Ok(true));
        assert!(queues.0.lock().is_empty());
    }

    #[tokio::test]
    async fn cancelled_waiting_queries_free_their_queue() {
        let queues = Arc::new(QueryQueue::default());
        let a = tenants("a");
        assert!(queues.acquire(&a, 0, 0).await.unwrap().is_none());
        let first = queues.acquire(&a, 1, 0).await.unwrap();
        let waited = tokio::time::timeout(Duration::from_millis(5), queues.acquire(&a, 1, 0)).await;
        assert!(waited.is_err());
        drop(first);
        assert!(queues.0.lock().is_empty());
    }
}
