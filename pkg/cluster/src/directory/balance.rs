//! Load balancing of pushes: power of two choices by pending requests.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use parking_lot::Mutex;

use crate::health::{Handicap, keep_best};
use crate::member::{Member, Members};

/// Number of this node's pending requests per member name.
#[derive(Default)]
pub(super) struct P2cBalancer(Mutex<BTreeMap<String, Arc<AtomicUsize>>>);

/// A selected member. Its number of pending requests is one higher until this is dropped.
#[derive(Debug)]
pub struct PickedMember {
    /// The member.
    pub member: Member,
    pending: Arc<AtomicUsize>,
}

impl Drop for PickedMember {
    fn drop(&mut self) {
        self.pending.fetch_sub(1, Ordering::Relaxed);
    }
}

impl P2cBalancer {
    /// Selects a member with the least handicap that accepts pushes, except `me` and those in
    /// `tried`.
    pub(super) fn pick(
        &self,
        members: &Members,
        me: &str,
        tried: &[String],
        handicap: impl Fn(&Member) -> Handicap,
    ) -> Option<PickedMember> {
        let candidates =
            members.members.iter().filter(|m| m.accepts_pushes() && m.name != me && !tried.contains(&m.name));
        let mut best = candidates.collect();
        keep_best(&mut best, handicap);

        let mut choices = fastrand::choose_multiple(best, 2);
        // `choose_multiple` does not return its choices in random order, and the first one wins
        // ties.
        fastrand::shuffle(&mut choices);
        let mut counts = self.0.lock();
        counts.retain(|name, pending| pending.load(Ordering::Relaxed) > 0 || members.get(name).is_some());
        let mut pending = |name: &str| Arc::clone(counts.entry(name.to_owned()).or_default());
        let (member, pending) = choices
            .into_iter()
            .map(|member| (member, pending(&member.name)))
            .min_by_key(|(_, pending)| pending.load(Ordering::Relaxed))?;
        pending.fetch_add(1, Ordering::Relaxed);
        Some(PickedMember { member: member.clone(), pending })
    }
}
