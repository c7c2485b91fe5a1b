//! Tasks that one member performs for the whole cluster: maintenance of the blocks, and flushing
//! the replicated logs whose owners are gone.
//!
//! Invariants:
//! * Each member derives the leader from its own view of the cluster. Two members with different
//!   views may both act as leader. That is harmless, because the catalog is changed by
//!   compare-and-swap.
//! * A leader of an earlier release works on all manifests, so the others then own none.
//! * A member that cannot write to the store says so, and gets no work on it.
//! * All replicas of an orphaned log are flushed, one after the other, because each may have
//!   records that the others lack.
//! * Delete requests are processed only up to a time before which all accepted lines of all logs
//!   are in blocks. While a log is away or may be unknown, none are processed.

use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use tailwater_cluster::health::{Work, fittest};
use tailwater_cluster::{Member, Members};
use tailwater_ingester::{FlusherConfig, ReplicaStore};
use tailwater_model::{LogId, Timestamp};
use tailwater_querier::{LogCoverage, LogSet};
use tailwater_store::catalog::Catalog;
use tailwater_store::compactor::Owners;
use tailwater_store::identity::Identity;
use tailwater_wire::log::{LogError, LogReader, StateRequest};
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

use super::Cluster;
use super::roster_sync::RosterSync;

/// Interval at which replicas are checked for missing owners.
const ADOPTION_INTERVAL: Duration = Duration::from_secs(2);

/// Interval at which logs are asked how far they are flushed.
const STATE_POLL_INTERVAL: Duration = Duration::from_secs(30);

/// Time limit for the response of a log.
const STATE_TIMEOUT: Duration = Duration::from_secs(2);

/// Ages for which a log is asked how far it is flushed, in this order.
const STATE_AGES: [Duration; 7] = [
    Duration::from_secs(30),
    Duration::from_secs(120),
    Duration::from_secs(600),
    Duration::from_secs(3600),
    Duration::from_secs(3 * 3600),
    Duration::from_secs(12 * 3600),
    Duration::from_secs(48 * 3600),
];

/// Decides whether this process is the leader.
pub(crate) struct MaintenanceLeader {
    view: OnceLock<ClusterView>,
    /// Nanoseconds. All lines accepted before this time are in blocks.
    flushed_until: AtomicI64,
    /// The members that share the work on manifests.
    pub(crate) owners: Owners,
}

/// The members of the cluster, and the name of this one.
struct ClusterView {
    members: watch::Receiver<Arc<Members>>,
    name: String,
}

/// The means to flush replicas of orphaned logs.
pub(crate) struct OrphanAdoption {
    pub(crate) identity: Arc<Identity>,
    pub(crate) replicas: ReplicaStore,
    pub(crate) catalog: Arc<Catalog>,
    pub(crate) flusher_config: FlusherConfig,
    /// Time without an owner after which the first replica is flushed, and the additional delay for
    /// each further one.
    pub(crate) after: Duration,
}

impl MaintenanceLeader {
    /// This process is not the leader until [`MaintenanceLeader::start`] is called.
    pub(crate) fn new() -> Arc<Self> {
        Arc::new(Self { view: OnceLock::new(), flushed_until: AtomicI64::new(i64::MIN), owners: Owners::default() })
    }

    /// Returns true if this process maintains the blocks.
    pub(crate) fn is_leader(&self) -> bool {
        let Some(ClusterView { members, name }) = self.view.get() else { return false };
        leader(&members.borrow()).is_some_and(|leader| leader.name == *name)
    }

    /// All lines accepted before this time are in blocks. The earliest possible time if that is
    /// unknown.
    pub(crate) fn flushed_until(&self) -> Timestamp {
        Timestamp(self.flushed_until.load(Ordering::Relaxed))
    }

    /// Starts the background tasks. They end when the `MaintenanceLeader` is dropped. Logs are
    /// asked at least once per `round_interval` of the compactor.
    pub(crate) fn start(
        self: &Arc<Self>,
        cluster: &Cluster,
        nodes: Arc<dyn LogSet>,
        orphans: Option<OrphanAdoption>,
        round_interval: Duration,
    ) {
        self.view.get_or_init(|| ClusterView { members: cluster.members.clone(), name: cluster.local.name.clone() });
        tokio::spawn(update_owners(self.owners.clone(), cluster.members.clone(), cluster.local.name.clone()));

        let interval = round_interval.clamp(ADOPTION_INTERVAL, STATE_POLL_INTERVAL);
        tokio::spawn(update_flushed_until(Arc::downgrade(self), Arc::clone(&nodes), cluster.roster.clone(), interval));
        if let Some(orphans) = orphans {
            tokio::spawn(adopt_orphaned_logs(Arc::downgrade(self), nodes, orphans));
        }
    }
}

/// Returns the members that are given work on the store, by name.
pub(super) fn maintainers(members: &Members) -> impl Iterator<Item = &Member> {
    let able = members.members.iter().filter(|member| member.accepts_pushes() && !member.lacks_store);
    fittest(Work::Maintenance, able).into_iter()
}

/// Returns the first of the [`maintainers`].
fn leader(members: &Members) -> Option<&Member> {
    let first = members.members.iter().find(|member| member.accepts_pushes())?;

    // Earlier releases take the first one for the leader in any case, so they cannot replace it.
    maintainers(members).find(|member| !first.lacks_store || member.knows_version_2())
}

/// Returns the names of the members that share the work on manifests.
fn owner_names(members: &Members) -> Vec<&str> {
    if leader(members).is_some_and(|leader| !leader.knows_version_2()) {
        return Vec::new();
    }
    let able = maintainers(members).filter(|member| member.knows_version_2());
    able.map(|member| member.name.as_str()).collect()
}

/// Keeps the owners of manifests in step with gossip, until that ends.
async fn update_owners(owners: Owners, mut members: watch::Receiver<Arc<Members>>, name: String) {
    loop {
        owners.set(&name, owner_names(&members.borrow_and_update()));
        if members.changed().await.is_err() {
            return;
        }
    }
}

/// Updates [`MaintenanceLeader::flushed_until`] while this process is the leader.
async fn update_flushed_until(
    maintenance: Weak<MaintenanceLeader>,
    nodes: Arc<dyn LogSet>,
    roster: Option<Arc<RosterSync>>,
    interval: Duration,
) {
    // The replica that answers for an orphaned log may lack lines.
    let is_certain = || {
        !matches!(nodes.coverage(), LogCoverage::Unknown(_))
            && roster.iter().all(|roster| roster.away_logs().is_empty())
    };

    loop {
        let Some(is_leader) = maintenance.upgrade().map(|maintenance| maintenance.is_leader()) else { return };
        if is_leader {
            let all = if is_certain() { nodes.logs().borrow().to_vec() } else { Vec::new() };
            let mut flushed_until = Timestamp::MAX;
            for node in all {
                flushed_until = flushed_until.min(log_flushed_until(node.as_ref()).await.unwrap_or(Timestamp::MIN));
            }

            // Without any log, nothing is known.
            if flushed_until == Timestamp::MAX {
                flushed_until = Timestamp::MIN;
            }
            let Some(maintenance) = maintenance.upgrade() else { return };
            maintenance.flushed_until.store(flushed_until.nanos(), Ordering::Relaxed);
        }
        tokio::time::sleep(interval).await;
    }
}

/// The time before which all accepted lines of a log are in blocks. Held blocks count, because the
/// compactor waits for them per tenant.
async fn log_flushed_until(node: &dyn LogReader) -> Result<Timestamp, LogError> {
    let now = state(node, None).await?;
    if now.stored_through >= now.head {
        return Ok(now.watermark);
    }

    for age in STATE_AGES {
        let then = state(node, Some(age)).await?;
        if then.stored_through >= then.aged_through {
            return Ok(then.watermark.saturating_sub(age));
        }
    }
    Ok(Timestamp::MIN)
}

async fn state(node: &dyn LogReader, age: Option<Duration>) -> Result<tailwater_wire::log::LogState, LogError> {
    let late = |_elapsed| {
        let reason = format!("it did not respond within {STATE_TIMEOUT:?}");
        Err(LogError::Unavailable { log: node.log_id(), reason })
    };
    timeout(STATE_TIMEOUT, node.state(StateRequest { age })).await.unwrap_or_else(late)
}

/// Flushes replicas of orphaned logs, and releases the records of replicas that are in blocks
/// already.
async fn adopt_orphaned_logs(maintenance: Weak<MaintenanceLeader>, nodes: Arc<dyn LogSet>, orphans: OrphanAdoption) {
    let OrphanAdoption { identity, replicas, catalog, flusher_config, after } = orphans;
    let mut asked: Option<Instant> = None;
    loop {
        tokio::time::sleep(ADOPTION_INTERVAL).await;
        let Some(maintenance) = maintenance.upgrade() else { return };
        let Some(ClusterView { members, name }) = maintenance.view.get() else { return };
        let members = members.borrow().clone();

        let ask = asked.is_none_or(|at| at.elapsed() >= STATE_POLL_INTERVAL);
        for replica in replicas.state() {
            // To a member with the wrong store, all owners seem to be gone.
            let is_orphan = identity.is_admitted() && !is_owner_alive(&members, replica.log) && !replica.is_written;
            if !is_orphan {
                replicas.abandon(replica.log);
            }

            if ask && !replica.is_written {
                // The owner reports flushed positions only to replicas that it writes to. For an
                // orphaned log the most complete replica reports them.
                let known = nodes.logs().borrow().iter().find(|node| node.log_id() == replica.log).cloned();
                let state = match known {
                    Some(node) => state(node.as_ref(), None).await.ok(),
                    None => None,
                };
                match state {
                    Some(state) if is_orphan => replicas.catch_up(replica.log, state.flushed_through),
                    Some(state) => replicas.mark_flushed(replica.log, state.flushed_through),
                    None => {}
                }
            }

            if is_orphan
                && replica.is_ready
                && adoption_delay(&members, replica.log, name, after)
                    .is_some_and(|adoption_delay| replica.idle >= adoption_delay)
            {
                replicas.adopt(replica.log, Arc::clone(&catalog), flusher_config.clone());
            }
        }

        if ask {
            asked = Some(Instant::now());
        }
    }
}

fn is_owner_alive(members: &Members, log: LogId) -> bool {
    members.members.iter().any(|m| m.alive && m.own_log() == Some(log))
}

/// The time without an owner after which this member flushes its replica. Members with a replica
/// act in the order of their names. Each of them must act, since the first replica is not always
/// the most complete; records that are in blocks already are skipped. `None` if this member has no
/// replica.
fn adoption_delay(members: &Members, log: LogId, name: &str, after: Duration) -> Option<Duration> {
    let carries = |m: &&Member| m.alive && m.own_log() != Some(log) && m.logs.contains(&log);
    let rank = members.members.iter().filter(carries).position(|m| m.name == name)?;
    Some(after.saturating_mul(u32::try_from(rank + 1).unwrap_or(u32::MAX)))
}

#[cfg(test)]
mod tests {
    use tailwater_cluster::{MemberState, Role};

    use super::*;

    fn member(name: &str, role: Role, state: MemberState, alive: bool, logs: &[u128]) -> Member {
        let at = ([127, 0, 0, 1], 1).into();
        Member {
            name: name.to_owned(),
            generation: 1,
            role,
            state,
            zone: None,
            version: String::new(),
            protocol: 1,
            max_block_version: 2,
            http: String::new(),
            grpc: at,
            gossip: at,
            logs: logs.iter().map(|log| LogId::from_u128(*log)).collect(),
            flushed: None,
            store: None,
            lacks_store: false,
            health: None,
            tokens: None,
            replicas: None,
            floor: None,
            has_ruler: false,
            alive,
        }
    }

    #[test]
    fn orphan_adoption_follows_the_order_of_names() {
        let mut members = Members::from(vec![
            member("a", Role::All, MemberState::Active, false, &[5, 1]),
            member("b", Role::All, MemberState::Active, true, &[6, 1]),
            // A former owner that has released the log.
            member("c", Role::Ingester, MemberState::Active, true, &[7, 2, 1]),
            member("d", Role::All, MemberState::Active, true, &[8]),
            member("e", Role::All, MemberState::Active, true, &[9, 1]),
        ]);
        let after = Duration::from_secs(60);
        let turns = |members: &Members| {
            ["a", "b", "c", "d", "e"].map(|name| {
                adoption_delay(members, LogId::from_u128(1), name, after).map(|adoption_delay| adoption_delay.as_secs())
            })
        };
        assert!(!is_owner_alive(&members, LogId::from_u128(1)));
        assert_eq!(turns(&members), [None, Some(60), Some(120), None, Some(180)]);
        // If a member is gone, the others move up. The owner itself never adopts its log.
        members.members[1].alive = false;
        members.members[4].logs.swap(0, 1);
        assert!(is_owner_alive(&members, LogId::from_u128(1)));
        assert_eq!(turns(&members), [None, None, Some(60), None, None]);
        assert_eq!(adoption_delay(&members, LogId::from_u128(2), "c", Duration::MAX), Some(Duration::MAX));
    }

    #[test]
    fn manifests_are_shared_only_under_a_leader_that_shares() {
        let of_protocol =
            |name, protocol| Member { protocol, ..member(name, Role::All, MemberState::Active, true, &[]) };
        let mut members =
            Members::from(vec![of_protocol("a", 1), of_protocol("b", 2), of_protocol("c", 1), of_protocol("d", 2)]);
        assert!(owner_names(&members).is_empty());

        members.members[0].alive = false;
        assert_eq!(owner_names(&members), ["b", "d"]);
    }

    #[test]
    fn member_without_a_store_gets_no_work() {
        let of_protocol =
            |name, protocol| Member { protocol, ..member(name, Role::All, MemberState::Active, true, &[]) };
        let without_store = |name| Member { lacks_store: true, ..of_protocol(name, 2) };
        let members =
            Members::from(vec![without_store("a"), of_protocol("b", 1), of_protocol("c", 2), without_store("d")]);

        assert_eq!(leader(&members).unwrap().name, "c");
        assert_eq!(owner_names(&members), ["c"]);
    }

    #[test]
    fn leader_is_the_first_active_ingester() {
        let members = Members::from(vec![
            member("a", Role::Querier, MemberState::Active, true, &[]),
            member("b", Role::All, MemberState::Active, false, &[1]),
            member("c", Role::Ingester, MemberState::Leaving, true, &[2]),
            member("d", Role::Ingester, MemberState::Active, true, &[3, 1]),
            member("e", Role::All, MemberState::Active, true, &[4, 1]),
        ]);
        assert!(!is_owner_alive(&members, LogId::from_u128(1)) && is_owner_alive(&members, LogId::from_u128(2)));
        let (_sender, members) = watch::channel(Arc::new(members));
        for (name, is_leader) in [("a", false), ("b", false), ("c", false), ("d", true), ("e", false)] {
            let maintenance = MaintenanceLeader::new();
            assert!(!maintenance.is_leader());
            maintenance.view.get_or_init(|| ClusterView { members: members.clone(), name: name.to_owned() });
            assert_eq!(maintenance.is_leader(), is_leader, "{name}");
        }
    }
}
