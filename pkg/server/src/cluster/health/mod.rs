//! Judges the health of this member, announces it, and leads its own pushes around its troubles
//! (docs/adr/0060-health.md).
//!
//! Invariant: durations are counted in ticks, so a pause of the process is no stall of its disk.

mod metrics;
mod store;

use std::path::PathBuf;
use std::sync::{Arc, Weak};
use std::time::Duration;

use tailwater_cluster::health::{CallVerdict, Health, Prober, Trouble, Troubles, Vitals, Work};
use tailwater_cluster::rpc::Peers;
use tailwater_cluster::{Member, Members, Membership, MembershipMetrics};
use tailwater_store::objects::{Access, Objects};
use tailwater_store::wal::WatchedDisk;
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::time::{Instant, sleep_until};

pub(super) use self::metrics::TroubleCollector;
use self::store::StoreWatch;
use crate::push::distributor::{Detour, Distributor};

const TICK: Duration = Duration::from_millis(500);

/// Ticks after which an operation of the disk is stalled. A sync under load can take seconds.
const STALL_TICKS: u32 = 14;

/// Ticks without a write after which a disk that has failed is tried.
const TRIAL_TICKS: u32 = 20;

/// Ticks without enough replicas after which that is a trouble. Replacing one takes fewer.
const REPLICA_TICKS: u32 = 10;

/// Ticks in which the other members find out whether the store fails them too.
const STORE_TICKS: u32 = 9;

/// The parts of a process that store pushes.
pub(crate) struct PushPath {
    pub(crate) disk: Arc<WatchedDisk>,
    /// The folder of the write-ahead logs.
    pub(crate) folder: PathBuf,
    pub(crate) distributor: Weak<Distributor>,
}

/// The parts of a member that its health depends on.
pub(super) struct HealthParts {
    pub(super) membership: Weak<Membership>,
    pub(super) gossip: MembershipMetrics,
    pub(super) peers: Weak<Peers>,
    pub(super) vitals: Arc<Vitals>,
    /// `None` if lines are in memory only.
    pub(super) objects: Option<Objects>,
    pub(super) push_path: Option<PushPath>,
}

/// The number of ticks in a row at which something was so.
#[derive(Default)]
struct Streak(u32);

impl Streak {
    fn count(&mut self, is_so: bool) -> u32 {
        self.0 = if is_so { self.0.saturating_add(1) } else { 0 };
        self.0
    }
}

struct Monitor {
    parts: HealthParts,
    prober: Prober,
    store: StoreWatch,
    oldest_disk_operation: Option<u64>,
    same_disk_operation: Streak,
    disk_failures: u64,
    untried_disk: Streak,
    without_replicas: Streak,
    alone_without_store: Streak,
}

/// Judges this member at every tick, until it has left its cluster.
pub(super) async fn monitor(parts: HealthParts) {
    if let Some(path) = &parts.push_path {
        path.disk.spare_one_worker(&Handle::current());
        keep_runtime_awake(Arc::downgrade(&path.disk));
    }
    let mut monitor = Monitor {
        prober: Prober::new(Arc::clone(&parts.vitals)),
        parts,
        store: StoreWatch::default(),
        oldest_disk_operation: None,
        same_disk_operation: Streak::default(),
        disk_failures: 0,
        untried_disk: Streak::default(),
        without_replicas: Streak::default(),
        alone_without_store: Streak::default(),
    };

    while let Some((membership, peers)) = monitor.parts.membership.upgrade().zip(monitor.parts.peers.upgrade()) {
        monitor.tick(&membership, &peers);
        drop((membership, peers));

        let due_at = Instant::now() + TICK;
        sleep_until(due_at).await;
        monitor.parts.vitals.record_lag(due_at.elapsed());
    }
}

impl Monitor {
    fn tick(&mut self, membership: &Membership, peers: &Peers) {
        let me = membership.me();
        let members = Arc::clone(&membership.members().borrow());

        let CallVerdict { mut troubles, complaints } = self.prober.update(&me, &members, peers);
        self.judge_disk(&mut troubles);
        self.judge_store(&me, &members, &mut troubles);
        let lacks_replicas = me.is_active() && me.replicas.is_some_and(|count| count.up_to_date < count.quorum());
        if self.without_replicas.count(lacks_replicas) >= REPLICA_TICKS {
            troubles.insert(Trouble::Replicas);
        }

        log_changes(&me, &troubles);
        membership.set_health(&Health { troubles, complaints, foreign_gossip: self.parts.gossip.foreign_sender() });
        membership.set_lacks_store(self.parts.objects.as_ref().is_none_or(|it| it.obstacle(Access::Write).is_some()));
        if let Some(distributor) = self.parts.push_path.as_ref().and_then(|path| path.distributor.upgrade()) {
            distributor.set_detour(detour(&membership.me(), &members));
        }
    }

    fn judge_disk(&mut self, troubles: &mut Troubles) {
        let Some(PushPath { disk, folder, .. }) = &self.parts.push_path else { return };
        let before = std::mem::replace(&mut self.oldest_disk_operation, disk.oldest_operation());
        if self.same_disk_operation.count(before.is_some() && before == self.oldest_disk_operation) >= STALL_TICKS {
            troubles.insert(Trouble::DiskStalled);
        }
        if disk.is_failing() {
            troubles.insert(Trouble::DiskErrors);
        }

        let failures_before = std::mem::replace(&mut self.disk_failures, disk.failures());
        if self.untried_disk.count(disk.is_failing() && failures_before == self.disk_failures) == TRIAL_TICKS {
            let disk = Arc::clone(disk);
            let folder = folder.clone();
            drop(tokio::task::spawn_blocking(move || disk.write_trial(&folder)));
        }
    }

    /// An outage of the whole store must move no work, although members notice it one by one.
    fn judge_store(&mut self, me: &Member, members: &Members, troubles: &mut Troubles) {
        let Some(objects) = &self.parts.objects else { return };
        let mut others =
            members.members.iter().filter(|it| it.is_active() && it.health.is_some() && it.name != me.name);
        let needed = if me.role.ingests() { Access::Write } else { Access::Read };
        let fails = self.store.update(objects, needed, others.clone().any(|it| it.has_trouble(Trouble::Store)));
        if fails {
            troubles.insert(Trouble::Store);
        }

        // A querier does not notice that writes fail.
        let is_alone = fails
            && others.any(|it| !it.has_trouble(Trouble::Store) && (it.role.ingests() || self.store.fails_reads()));
        if self.alone_without_store.count(is_alone) >= STORE_TICKS {
            troubles.insert(Trouble::StoreAlone);
        }
    }
}

/// Decides where the pushes go that this member would store.
fn detour(me: &Member, members: &Members) -> Detour {
    let own = me.handicap(Work::Pushes);
    let mut others = members.members.iter().filter(|member| member.accepts_pushes() && member.name != me.name);
    let has_better = others
        .clone()
        .any(|member| member.handicap_for(Some(me), Work::Pushes) < own && !member.has_trouble(Trouble::DiskErrors));

    match has_better {
        true if me.has_trouble(Trouble::DiskStalled) => Detour::Always,
        true => Detour::Preferred,
        false if me.has_trouble(Trouble::DiskErrors) && others.next().is_some() => Detour::AfterFailure,
        false => Detour::None,
    }
}

fn log_changes(before: &Member, troubles: &Troubles) {
    for trouble in Trouble::ALL {
        match (before.has_trouble(trouble), troubles.contains(&trouble)) {
            (false, true) => {
                tracing::warn!(
                    trouble = trouble.name(),
                    "this member is unhealthy; run `tailwater cluster` for the remedy"
                );
            }
            (true, false) => tracing::info!(trouble = trouble.name(), "a health problem of this member is resolved"),
            _ => {}
        }
    }
}

/// Wakes a worker of the runtime while the disk is busy. Small pushes write on a worker. If that
/// one stalls while the others sleep, nobody polls sockets and timers, and the process seems dead.
fn keep_runtime_awake(disk: Weak<WatchedDisk>) {
    let runtime = Handle::current();
    if runtime.runtime_flavor() != RuntimeFlavor::MultiThread {
        return;
    }

    let spawned = std::thread::Builder::new().name("disk-watch".to_owned()).spawn(move || {
        while let Some(is_busy) = disk.upgrade().map(|disk| disk.oldest_operation().is_some()) {
            if is_busy {
                runtime.spawn(async {});
            }
            std::thread::park_timeout(TICK);
        }
    });
    if let Err(error) = spawned {
        tracing::warn!(%error, "a thread cannot start, so a stalled disk may make this member seem dead");
    }
}
