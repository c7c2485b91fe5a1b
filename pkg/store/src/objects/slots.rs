//! Limits on concurrent operations, such that slow prefixes leave slots to the others.
//!
//! A prefix is the first segment of a path, which is the folder of a tenant. With a limit of `n`:
//! * One prefix has at most `n` operations, and all together `3n`.
//! * Each prefix has [`OWN_SLOTS`] that need only be within the total. Its further operations
//!   compete for `2n` shared slots.
//!
//! One slow prefix therefore delays no other. Several slow ones reduce the others to their own
//! slots, and only more than `n / OWN_SLOTS` of them can take all.

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Number of operations of a prefix that need no shared slot.
const OWN_SLOTS: usize = 4;

/// The slots of one storage.
pub(super) struct Slots {
    per_prefix: usize,
    /// Prefixes with running or waiting operations, and the number of these.
    prefixes: Mutex<HashMap<String, (PrefixSlots, usize)>>,
    shared: Arc<Semaphore>,
    total: Arc<Semaphore>,
}

#[derive(Clone)]
struct PrefixSlots {
    all: Arc<Semaphore>,
    own: Arc<Semaphore>,
}

/// A slot, or the wait for one. Dropping it frees the slot.
pub(super) struct Slot<'a> {
    slots: &'a Slots,
    prefix: &'a str,
    permits: [Option<OwnedSemaphorePermit>; 3],
}

/// Returns the first segment of a path.
pub(super) fn prefix_of(path: &str) -> &str {
    path.split_once('/').map_or(path, |(prefix, _)| prefix)
}

impl Slots {
    pub(super) fn new(per_prefix: usize) -> Self {
        let per_prefix = per_prefix.clamp(1, Semaphore::MAX_PERMITS / 3);
        let (shared, total) = (Arc::new(Semaphore::new(2 * per_prefix)), Arc::new(Semaphore::new(3 * per_prefix)));
        Self { per_prefix, prefixes: Mutex::default(), shared, total }
    }

    /// Waits for a slot.
    pub(super) async fn acquire<'a>(&'a self, prefix: &'a str) -> Slot<'a> {
        let PrefixSlots { all, own } = self.enter(prefix);
        let mut slot = Slot { slots: self, prefix, permits: [None, None, None] };
        // The semaphores are never closed.
        let of_prefix = all.acquire_owned().await.ok();
        let own_or_shared = tokio::select! {
            biased;
            permit = own.acquire_owned() => permit.ok(),
            permit = Arc::clone(&self.shared).acquire_owned() => permit.ok(),
        };
        slot.permits = [of_prefix, own_or_shared, Arc::clone(&self.total).acquire_owned().await.ok()];
        slot
    }

    fn enter(&self, prefix: &str) -> PrefixSlots {
        let mut prefixes = self.prefixes.lock();
        let (slots, users) = prefixes.entry(prefix.to_owned()).or_insert_with(|| {
            let (all, own) = (Arc::new(Semaphore::new(self.per_prefix)), Arc::new(Semaphore::new(OWN_SLOTS)));
            (PrefixSlots { all, own }, 0)
        });
        *users += 1;
        slots.clone()
    }
}

impl Drop for Slot<'_> {
    fn drop(&mut self) {
        let mut prefixes = self.slots.prefixes.lock();
        match prefixes.get_mut(self.prefix) {
            Some((_, users @ 2..)) => *users -= 1,
            _ => drop(prefixes.remove(self.prefix)),
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn slow_prefixes_leave_slots_to_others() {
        let slots = Slots::new(64);
        let take = |prefix| std::iter::from_fn(|| slots.acquire(prefix).now_or_never()).collect::<Vec<_>>();
        let taken = ["a", "b", "c", "d", "e"].map(take);
        assert_eq!(taken.each_ref().map(Vec::len), [64, 64, 12, OWN_SLOTS, OWN_SLOTS]);
        drop(taken);
        assert!(slots.prefixes.lock().is_empty());
    }
}
