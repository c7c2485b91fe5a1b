//! The tails of a tenant (`docs/adr/0066-index-of-tails.md`).
//!
//! ```text
//! push ─▶ log ─▶ router: selectors, index ─▶ candidates ─▶ group: pipeline ─▶ followers
//!                  └───────────── both take turns with other tenants ──┘
//! ```
//!
//! Invariants:
//! * A push only tells the routers of its position. Its cost does not depend on the tails.
//! * Alerts have a [`router`] and [`turns`] of their own, so no number of tails can starve them.
//! * A router exists before its first group reads the head of the log, and ends with its last.
//! * A group removes itself when it is dropped.

mod candidates;
mod follower;
mod group;
mod reading;
mod router;
mod routes;
mod selectors;
mod turns;

use std::collections::HashMap;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use tailwater_model::{AtomicSeq, SeqRange, Timestamp};
use tailwater_visibility::Restriction;
use tailwater_wire::log::FollowPurpose;

use self::candidates::Signal;
pub(crate) use self::follower::Follower;
pub(crate) use self::group::{TailGroup, TailHost};
use self::router::{Arrivals, Router};
pub(crate) use self::turns::Turns;

/// See the module documentation.
#[derive(Default)]
pub(crate) struct Tails {
    groups: Mutex<HashMap<GroupKey, GroupSlot>>,
    /// By purpose. A push takes this lock under that of the log, so it is never held for long.
    routers: Mutex<[RouterSlot; 2]>,
    /// The tenant's last batch of backfill.
    pub(crate) last_backfill: AtomicSeq,
}

/// Waking a group must not make the waker its last owner.
struct GroupSlot {
    group: Weak<TailGroup>,
    signal: Arc<Signal>,
}

/// A push must not become the last owner of a router, whose drop frees the whole index.
#[derive(Default)]
struct RouterSlot {
    router: Weak<Router>,
    arrivals: Weak<Arrivals>,
}

/// Key of a tail group. Followers with equal keys share one evaluation.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct GroupKey {
    query: Box<str>,
    detect_level: bool,
    restriction: Option<Arc<Restriction>>,
    purpose: FollowPurpose,
}

impl Tails {
    /// Records batches that may have lines of the tenant. Must be called under the log's write
    /// lock, before readers can see them.
    pub(crate) fn on_placed(&self, batches: SeqRange, accepted_at: Timestamp) {
        for arrivals in self.arrivals() {
            arrivals.add(batches, accepted_at);
        }
    }

    /// Wakes the routers, once readers can see the batches.
    pub(crate) fn on_published(&self) {
        for arrivals in self.arrivals() {
            arrivals.notify.notify_one();
        }
    }

    pub(crate) fn wake_all(&self) {
        for slot in self.groups.lock().values() {
            slot.signal.notify.notify_waiters();
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.groups.lock().is_empty()
    }

    fn arrivals(&self) -> impl Iterator<Item = Arc<Arrivals>> {
        self.routers.lock().each_ref().map(|slot| slot.arrivals.upgrade()).into_iter().flatten()
    }

    /// Returns the router of a purpose. If none exists, `make` creates it.
    fn router(&self, purpose: FollowPurpose, make: impl FnOnce() -> Arc<Router>) -> Arc<Router> {
        let slot = &mut self.routers.lock()[purpose as usize];
        slot.router.upgrade().unwrap_or_else(|| {
            let router = make();
            *slot = RouterSlot { router: Arc::downgrade(&router), arrivals: Arc::downgrade(&router.arrivals) };
            router
        })
    }

    /// Returns the group with a key. If none exists, `make` creates it.
    fn join(&self, key: GroupKey, make: impl FnOnce(GroupKey) -> TailGroup) -> Arc<TailGroup> {
        let mut groups = self.groups.lock();
        if let Some(group) = groups.get(&key).and_then(|slot| slot.group.upgrade()) {
            return group;
        }
        let group = Arc::new(make(key.clone()));
        groups.insert(key, GroupSlot { group: Arc::downgrade(&group), signal: Arc::clone(&group.signal) });
        group
    }

    fn leave(&self, key: &GroupKey) {
        let mut groups = self.groups.lock();
        // A new group may already use the key.
        if groups.get(key).is_some_and(|slot| slot.group.strong_count() == 0) {
            groups.remove(key);
        }
    }
}

impl std::fmt::Debug for Tails {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Tails").finish_non_exhaustive()
    }
}
