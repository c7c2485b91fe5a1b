//! The bound on the follow streams of a querier. Each feed has one per tenant and log.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use crate::Error;

/// Maximum number of tenants of all feeds together.
const MAX_FOLLOWS: usize = 1 << 14;

/// Number beyond which only feeds of a single tenant open. A few tails of many tenants then leave
/// room for everybody else.
const MAX_MULTI_TENANT_FOLLOWS: usize = MAX_FOLLOWS / 2;

/// Number of tenants of all feeds together.
#[derive(Debug, Default)]
pub(crate) struct FollowBudget(Arc<AtomicUsize>);

/// Share of one feed, returned on drop.
#[derive(Debug)]
pub(crate) struct FollowReservation {
    used: Arc<AtomicUsize>,
    tenants: usize,
}

impl FollowBudget {
    /// Reserves room for a feed of this many tenants.
    ///
    /// # Errors
    /// [`Error::TooManyFollows`].
    pub(crate) fn reserve(&self, tenants: usize) -> Result<FollowReservation, Error> {
        let limit = if tenants > 1 { MAX_MULTI_TENANT_FOLLOWS } else { MAX_FOLLOWS };
        let add = |used: usize| Some(used + tenants).filter(|sum| *sum <= limit);
        match self.0.try_update(Ordering::Relaxed, Ordering::Relaxed, add) {
            Ok(_) => Ok(FollowReservation { used: Arc::clone(&self.0), tenants }),
            Err(count) => Err(Error::TooManyFollows { count, more: tenants, limit }),
        }
    }
}

impl Drop for FollowReservation {
    fn drop(&mut self) {
        self.used.fetch_sub(self.tenants, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn large_feeds_leave_room_for_single_tenants() {
        let budget = FollowBudget::default();
        let large: Vec<_> = std::iter::from_fn(|| budget.reserve(256).ok()).collect();
        let single: Vec<_> = std::iter::from_fn(|| budget.reserve(1).ok()).collect();
        assert_eq!((large.len() * 256, single.len()), (MAX_FOLLOWS / 2, MAX_FOLLOWS / 2));
        drop((large, single));
        assert!(budget.reserve(256).is_ok());
    }
}
