//! The wait of a started member for the replicas of all logs, which paces a rolling update.
//!
//! Invariants:
//! * The wait ends once per process, so a later failure takes no member out of service.
//! * It ends after [`MAX_WAIT`] at the latest, so a replica that never catches up stops no start.

use std::sync::Weak;
use std::time::Duration;

use tailwater_cluster::{Members, Membership, Replicator};
use tokio::time::Instant;

const MAX_WAIT: Duration = Duration::from_secs(600);
const ANNOUNCE_INTERVAL: Duration = Duration::from_millis(500);

#[derive(Clone, Copy, Default)]
pub(crate) enum ReplicaWait {
    #[default]
    NotBegun,
    Since(Instant),
    Over,
}

impl ReplicaWait {
    /// Begins or continues the wait of the member with this name.
    pub(crate) fn is_over(&mut self, name: &str, members: &Members, now: Instant) -> bool {
        let since = match *self {
            Self::NotBegun => now,
            Self::Since(since) => since,
            Self::Over => return true,
        };

        // A list in which this member is still joining leaves out its log.
        let is_listed = members.get(name).is_some_and(|me| me.accepts_pushes() || !me.role.ingests());
        if !(is_listed && members.are_replicated()) {
            if now.duration_since(since) < MAX_WAIT {
                *self = Self::Since(since);
                return false;
            }
            tracing::warn!("WAL replicas have not caught up within {MAX_WAIT:?}; reporting ready without them");
        }

        *self = Self::Over;
        true
    }
}

/// Tells the other members the state of this member's replicas, until replication ends.
pub(super) async fn announce_replicas(replicator: Weak<Replicator>, membership: Weak<Membership>) {
    loop {
        tokio::time::sleep(ANNOUNCE_INTERVAL).await;

        let Some(count) = replicator.upgrade().map(|replicator| replicator.state().count()) else { return };
        let Some(membership) = membership.upgrade() else { return };
        membership.set_replicas(count);
    }
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;

    use tailwater_cluster::{Member, MemberState, ReplicaCount, Role};

    use super::*;

    /// The members `a` and `b`, of which `b` has this many replicas.
    fn members(state: MemberState, up_to_date: usize) -> Members {
        let address = SocketAddr::from(([127, 0, 0, 1], 1));
        let a = Member {
            name: "a".to_owned(),
            generation: 1,
            role: Role::Ingester,
            state,
            zone: None,
            version: String::new(),
            protocol: 1,
            max_block_version: 1,
            http: String::new(),
            grpc: address,
            gossip: address,
            logs: Vec::new(),
            flushed: None,
            store: None,
            lacks_store: false,
            health: None,
            tokens: None,
            replicas: None,
            floor: None,
            has_ruler: false,
            alive: true,
        };

        let replicas = Some(ReplicaCount { up_to_date, wanted: 1 });
        let b = Member { name: "b".to_owned(), state: MemberState::Active, replicas, ..a.clone() };
        Members::from(vec![a, b])
    }

    #[test]
    fn wait_ends_once_when_all_have_caught_up() {
        let now = Instant::now();
        let mut wait = ReplicaWait::default();

        assert!(!wait.is_over("a", &members(MemberState::Joining, 1), now));
        assert!(!wait.is_over("a", &members(MemberState::Active, 0), now));
        assert!(wait.is_over("a", &members(MemberState::Active, 1), now));
        assert!(wait.is_over("a", &members(MemberState::Active, 0), now));
    }

    #[test]
    fn wait_is_bounded() {
        let now = Instant::now();
        let behind = members(MemberState::Active, 0);
        let mut wait = ReplicaWait::default();

        assert!(!wait.is_over("a", &behind, now));
        assert!(!wait.is_over("a", &behind, now + MAX_WAIT / 2));
        assert!(wait.is_over("a", &behind, now + MAX_WAIT));
    }
}
