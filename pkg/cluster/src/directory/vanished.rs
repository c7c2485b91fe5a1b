//! Ingesters that gossip has lately taken for dead. No I/O.
//!
//! They may run on the other side of a network partition, where the owner of a log can begin a
//! replica on any of them. Only the roster tells this side of that replica, some seconds later.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use crate::member::{Member, MemberState, Members};

/// Time in which an owner that was cut off usually replaces its replicas, and readers find the new
/// ones in the roster. Both sides notice a partition at about the same time.
pub(super) const REGISTRATION_TIME: Duration = Duration::from_secs(5);

/// See the module documentation.
#[derive(Default)]
pub(super) struct VanishedIngesters {
    /// The members at the last update.
    members: Arc<Members>,
    /// The time at which each went silent, by name.
    since: BTreeMap<String, Instant>,
}

impl VanishedIngesters {
    /// Notes the present members. Those that have announced their stop take no replicas.
    pub(super) fn update(&mut self, now: Instant, members: &Arc<Members>) {
        self.since.retain(|_, since| now < *since + REGISTRATION_TIME);
        if Arc::ptr_eq(&self.members, members) {
            return;
        }

        self.since.retain(|name, _| !members.get(name).is_some_and(|member| member.alive));
        for member in members.members.iter().filter(|member| !member.alive && member.state == MemberState::Active) {
            if self.members.get(&member.name).is_some_and(Member::accepts_pushes) {
                self.since.insert(member.name.clone(), now);
            }
        }
        self.members = Arc::clone(members);
    }

    /// Returns those whose new replicas the roster may still have lacked at the last update.
    pub(super) fn names(&self) -> impl Iterator<Item = &str> {
        self.since.keys().map(String::as_str)
    }
}
