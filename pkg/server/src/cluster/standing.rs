//! Decides whether this member may take pushes, from its start to its shutdown
//! (docs/adr/0059-ties.md).
//!
//! Invariants:
//! * A member that has met another with its store never yields to strangers, so two clusters that
//!   hear each other both go on.
//! * One that has yielded goes on only with such a member, not because the strangers restart.
//! * A member flushes only into a store to which there is no objection.
//! * A member that has lost its name flushes, because the others no longer call it.

use std::fmt;
use std::net::SocketAddr;
use std::sync::{Arc, Weak};
use std::time::Duration;

use tailwater_cluster::{Member, MemberState, Members};
use tailwater_model::{LogLimiter, StoreId};
use tailwater_store::identity::{Admission, Identity};
use tailwater_wire::log::{LogReader as _, StateRequest};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::Cluster;
use crate::app::App;

/// Longest time between two decisions.
const TICK: Duration = Duration::from_secs(1);

/// Time for all seeds to answer. The first may be another newcomer with the same mistake.
const SEEDS_TIME: Duration = Duration::from_millis(500);

/// Time in which the former cluster of a data folder finds its member again, also without seeds.
const RETURN_TIME: Duration = Duration::from_secs(5);

/// Interval at which the ID of the store is read again while there are strangers.
const RECHECK_INTERVAL: Duration = Duration::from_secs(10);

/// Time in which the others learn that a log which they know as ended takes pushes again.
const REOPEN_TIME: Duration = Duration::from_secs(3);

/// Number of ticks in which gossip surely reports the former name of this member as away.
const FORMER_NAME_TICKS: usize = 60;

static STRANGERS: LogLimiter = LogLimiter::new(Duration::from_secs(60));

/// A reason why this member takes no pushes.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Objection {
    /// The member with this name has another store.
    OtherStore(String),
    /// A node at this gossip address has started later with the same name.
    NameTaken(SocketAddr),
    /// The data folder is new, and nobody knows of its log.
    Unknown,
    Forked(&'static str),
}

impl fmt::Display for Objection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::OtherStore(name) => {
                write!(f, "this member has another store than {name}; correct storage.url or --join on one of them")
            }
            Self::NameTaken(address) => write!(
                f,
                "the member at {address} has taken the name of this one; stop one of them, or set memberlist.node_name"
            ),
            Self::Unknown => f.write_str(
                "this new member has reached neither the store nor another member; check --join and the network",
            ),
            Self::Forked(reason) => f.write_str(reason),
        }
    }
}

/// This member's knowledge of whether it has the store of its cluster. No I/O.
#[derive(Default)]
struct StoreStanding {
    has_seeds: bool,
    /// The last store that an active member was seen to share.
    shared: Option<StoreId>,
    /// The store with which this member has been active.
    active_with: Option<StoreId>,
    /// The stranger to which it has yielded.
    yielded_to: Option<String>,
}

impl StoreStanding {
    fn update(&mut self, name: &str, store: Option<StoreId>, members: &Members) {
        // The members may still be sorted by an earlier ID of the store.
        let nodes = members.members.iter().filter(|member| member.name != name).chain(&members.strangers);
        let mut active = nodes.filter(|node| node.alive && node.state == MemberState::Active);
        // If the store of a running cluster was emptied, each member finds its new ID.
        let was_shared = self.shared.is_some() && self.active_with == self.shared;
        if store.is_some() && (was_shared || active.clone().any(|node| node.store == store)) {
            self.shared = store;
        }

        if store.is_some() && self.shared == store {
            self.yielded_to = None;
        } else if self.yielded_to.is_none() {
            let generation = members.get(name).map_or(0, |me| me.generation);
            self.yielded_to = active.find(|node| self.yields_to(node, store, generation)).map(|node| node.name.clone());
        }
    }

    fn yields_to(&self, node: &Member, store: Option<StoreId>, generation: u64) -> bool {
        let was_first = self.active_with == store && generation < node.generation;
        node.has_other_store(store) && (node.store == self.shared || (self.has_seeds && !was_first))
    }
}

struct Standing {
    store: StoreStanding,
    objection: Option<Objection>,
    is_active: bool,
}

/// Makes this member active whenever nothing speaks against that. Returns at the shutdown.
pub(crate) async fn keep(app: Arc<App>) {
    let Some(cluster) = &app.cluster else { return };
    let mut members = cluster.members.clone();
    let identity = app.storage.identity();
    let mut store = identity.map_or_else(|| watch::channel(None).1, |identity| identity.subscribe());

    let mut tasks = JoinSet::new();
    if let Some(identity) = identity {
        tasks.spawn(recheck_store(Arc::clone(identity), members.clone()));
    }
    tasks.spawn(check_retired(Arc::downgrade(&app)));
    tasks.spawn(forget_former_names(Arc::downgrade(&app)));

    let has_seeds = !app.config.memberlist.join_members.is_empty();
    let shared = app.storage.logs.as_ref().and_then(|logs| logs.ties().shared_store());
    let store_standing = StoreStanding { has_seeds, shared, ..StoreStanding::default() };
    let mut standing = Standing { store: store_standing, objection: None, is_active: false };
    let known = *store.borrow();
    standing.listen(cluster, known).await;

    let weak = Arc::downgrade(&app);
    drop(app);
    while let Some(app) = weak.upgrade().filter(|app| !app.is_stopping()) {
        let known = *store.borrow_and_update();
        let current = Arc::clone(&members.borrow_and_update());
        standing.decide(&app, known, &current).await;
        drop(app);

        tokio::select! {
            Ok(()) = members.changed() => {}
            Ok(()) = store.changed() => {}
            () = sleep(TICK) => {}
        }
    }
}

impl Standing {
    /// Waits briefly for an active member, unless the store is known to be that of the cluster.
    async fn listen(&self, cluster: &Cluster, store: Option<StoreId>) {
        let time = match self.store.shared {
            shared if store.is_none() || shared == store => return,
            Some(_) => RETURN_TIME,
            None if self.store.has_seeds => SEEDS_TIME,
            None => return,
        };
        let mut members = cluster.members.clone();
        drop(timeout(time, members.wait_for(|all| has_active(all))).await);

        // Gossip takes some rounds to tell whether a node that it has heard of still runs.
        let is_decided =
            |all: &Arc<Members>| has_active(all) || all.strangers.iter().all(|it| it.state != MemberState::Active);
        drop(timeout(RETURN_TIME, members.wait_for(is_decided)).await);
    }

    async fn decide(&mut self, app: &App, store: Option<StoreId>, members: &Members) {
        let Some(cluster) = &app.cluster else { return };
        let shared = self.store.shared;
        self.store.update(&cluster.local.name, store, members);
        if let Some(identity) = app.storage.identity() {
            let is_stranger = self.store.yielded_to.is_some();
            identity.set_admission(if is_stranger { Admission::Withheld } else { Admission::To(store) });
        }

        let objection = self.find_objection(app, cluster, members);
        if objection != self.objection {
            self.apply(app, cluster, objection);
        }
        // After the state, or another node with the same mistake would take this one for a proof.
        if let Some((roster, store)) = cluster.roster.as_ref().zip(store) {
            roster.membership.set_store(store);
        }
        if let Some((logs, store)) = app.storage.logs.as_ref().zip(self.store.shared)
            && shared != Some(store)
        {
            logs.ties().note_shared(store).await;
        }

        match &self.objection {
            None => {
                self.store.active_with = store;
                if !std::mem::replace(&mut self.is_active, true) {
                    activate(app, cluster).await;
                }
            }
            Some(Objection::NameTaken(_) | Objection::OtherStore(_)) => end_log(app, cluster).await,
            Some(Objection::Unknown | Objection::Forked(_)) => {}
        }
    }

    fn find_objection(&self, app: &App, cluster: &Cluster, members: &Members) -> Option<Objection> {
        if let Some(name) = &self.store.yielded_to {
            return Some(Objection::OtherStore(name.clone()));
        }
        if let Some(reason) = app.distributor.ingester()?.fork() {
            return Some(Objection::Forked(reason));
        }

        let me = members.get(&cluster.local.name)?;
        if let Some(later) = members.namesakes.iter().find(|it| it.name == me.name && it.generation > me.generation) {
            return Some(Objection::NameTaken(later.gossip));
        }

        let is_new = self.store.has_seeds && app.storage.logs.as_ref()?.ties().is_new();
        let is_heard = members.members.iter().any(|member| member.alive && member.name != me.name);
        (is_new && !is_heard && !cluster.roster.as_ref()?.is_registered()).then_some(Objection::Unknown)
    }

    fn apply(&mut self, app: &App, cluster: &Cluster, objection: Option<Objection>) {
        let reason = objection.as_ref().map(ToString::to_string);
        if let Some(roster) = &cluster.roster {
            *roster.objection.lock() = reason.clone().filter(|_| matches!(objection, Some(Objection::OtherStore(_))));
        }
        self.objection = objection;

        let Some(reason) = reason else { return tracing::info!("this member now accepts pushes") };
        tracing::error!("pushes are rejected: {reason}");
        app.distributor.refuse(reason);
        if std::mem::take(&mut self.is_active) {
            cluster.set_state(MemberState::Leaving);
        }
    }
}

fn has_active(members: &Members) -> bool {
    members.members.iter().chain(&members.strangers).any(|node| node.alive && node.state == MemberState::Active)
}

async fn activate(app: &App, cluster: &Cluster) {
    if let Some(roster) = &cluster.roster
        && roster.membership.me().flushed.is_some()
    {
        roster.membership.set_flushed(None);
        roster.enter(false).await;
        sleep(REOPEN_TIME).await;
    }
    app.storage.prepare_for_pushes().await;

    cluster.set_state(MemberState::Active);
    app.open_for_pushes();
    if app.is_stopping() {
        cluster.set_state(MemberState::Leaving);
        app.distributor.leave();
    }
}

/// Announces the end of the own log once all of it is in blocks, so that nobody waits for it.
async fn end_log(app: &App, cluster: &Cluster) {
    let Some((logs, roster)) = app.storage.logs.as_ref().zip(cluster.roster.as_ref()) else { return };
    if logs.ties().identity().is_admitted() {
        logs.current().request_flush();
    }
    if let Ok(state) = logs.current().state(StateRequest::default()).await {
        roster.membership.set_flushed((state.stored_through >= state.head).then_some(state.head));
    }
}

/// Reads the ID of the store until it is known, and again while others name another one.
async fn recheck_store(identity: Arc<Identity>, mut members: watch::Receiver<Arc<Members>>) {
    loop {
        if identity.known().is_some() && members.wait_for(|all| all.running_strangers().next().is_some()).await.is_err()
        {
            return;
        }
        let has_answered = identity.refresh().await.is_ok();

        let all = Arc::clone(&members.borrow());
        if let Some(stranger) = all.running_strangers().find(|node| node.has_other_store(identity.known()))
            && STRANGERS.allow().is_some()
        {
            tracing::warn!(
                name = stranger.name,
                gossip = %stranger.gossip,
                own_store = identity.objects().url(),
                "a node has another store, and is not a member; `tailwater cluster` names all such nodes"
            );
        }
        sleep(if has_answered { RECHECK_INTERVAL } else { TICK }).await;
    }
}

/// Ends the wait for the names under which this data folder has run before, as in a container that
/// gets a new host name at each start.
async fn forget_former_names(app: Weak<App>) {
    let mut ticks = 0;
    while let Some(app) = app.upgrade() {
        let Some(logs) = &app.storage.logs else { return };
        let Some(roster) = app.cluster.as_ref().and_then(|cluster| cluster.roster.as_ref()) else { return };
        let names = logs.ties().former_names();
        if names.is_empty() {
            return;
        }
        if ticks == FORMER_NAME_TICKS {
            return logs.ties().clear_former_names().await;
        }

        // Before that, a retired log may be an older copy, which must not stand for its original.
        if app.distributor.has_started() && roster.is_registered() && logs.unflushed_retired().is_none() {
            ticks += 1;
            for name in &names {
                roster.forget_former_name(name);
            }
        }
        drop(app);
        sleep(TICK).await;
    }
}

/// Looks for the batches that outdated retired logs lack, for as long as there are retired logs.
async fn check_retired(app: Weak<App>) {
    while let Some(app) = app.upgrade() {
        let Some((logs, catalog)) = app.storage.logs.as_ref().zip(app.storage.catalog()) else { return };
        let Some(roster) = app.cluster.as_ref().and_then(|cluster| cluster.roster.as_ref()) else { return };
        let retired = logs.retired().borrow().clone();
        if retired.is_empty() {
            return;
        }

        // Before that, the holders of a log may be unknown.
        if app.distributor.has_started() {
            for log in retired {
                roster.check_awaited(&log, catalog).await;
            }
        }
        drop(app);
        sleep(TICK).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the view of `me`, given the name and the store of each active node by its start.
    fn view(nodes: &[(&str, StoreId)]) -> Members {
        let mut all = Vec::new();
        for (generation, (name, store)) in (1..).zip(nodes) {
            let member = crate::sessions::testing::members(&[name]).members[0].clone();
            all.push(Member { generation, store: Some(*store), ..member });
        }
        let me = all.remove(all.iter().position(|node| node.name == "me").unwrap());
        Members::gather(&me, all)
    }

    #[test]
    fn only_a_member_without_a_witness_yields() {
        let ours = StoreId::generate();
        let theirs = StoreId::generate();
        let later = view(&[("x", theirs), ("me", ours)]);
        let first = view(&[("me", ours), ("x", theirs)]);
        let witnessed = view(&[("x", theirs), ("a", ours), ("me", ours)]);

        let cases = [
            ("a newcomer", true, None, None, &later, true),
            ("a newcomer at the address of another cluster", true, None, None, &witnessed, false),
            ("a founder", false, None, None, &later, false),
            ("a founder whose folder knows the other store", false, Some(theirs), None, &later, true),
            ("a returning member", true, Some(ours), None, &later, false),
            ("a lone member that was there first", true, None, Some(ours), &first, false),
            ("one that hears its seeds late", true, None, Some(ours), &later, true),
            ("one that reaches its store late", true, None, None, &first, true),
            ("a member whose store was emptied", true, Some(theirs), Some(theirs), &later, false),
        ];
        for (name, has_seeds, shared, active_with, members, yields) in cases {
            let mut standing = StoreStanding { has_seeds, shared, active_with, yielded_to: None };
            for members in [members, &view(&[("me", ours)])] {
                standing.update("me", Some(ours), members);
                assert_eq!(standing.yielded_to.is_some(), yields, "{name}");
            }
            standing.update("me", Some(ours), &witnessed);
            assert_eq!(standing.yielded_to, None, "{name}");
        }
    }
}
