//! Runs a task for each group that belongs to this member.
//!
//! Invariants:
//! * A group has at most one task on a member. A new one starts after the earlier one has ended.
//! * The state of a removed group is deleted after its alerts have been resolved, also if it was
//!   removed while no member ran.

use std::collections::{BTreeSet, HashMap};
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use tailwater_rules::RuleGroup;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, MissedTickBehavior};

use crate::Ruler;
use crate::definitions::{Definitions, GroupId};
use crate::group::{self, Order};
use crate::members::owner_of;

/// Time between searches for the states of removed groups.
const SWEEP_INTERVAL: Duration = Duration::from_mins(10);

/// Time before the first search, in which the members find each other.
const FIRST_SWEEP_DELAY: Duration = Duration::from_secs(10);

/// Time before a group starts again after its task has panicked.
const RESTART_DELAY: Duration = Duration::from_secs(10);

struct Scheduler<'a> {
    ruler: &'a Arc<Ruler>,
    orders: HashMap<GroupId, watch::Sender<Order>>,
    tasks: JoinSet<()>,
    groups_of_tasks: HashMap<tokio::task::Id, GroupId>,
}

/// Runs until `stop` resolves and all groups are handed over. Returns the deadline of `stop`.
pub(crate) async fn run(ruler: &Arc<Ruler>, mut stop: BoxFuture<'static, Instant>) -> Instant {
    let mut definitions = ruler.definitions.subscribe();
    let alone = watch::Sender::new(vec![String::new()]);
    let mut owners = ruler.environment.peers.as_ref().map_or_else(|| alone.subscribe(), |peers| peers.owners());
    let mut sweeps = tokio::time::interval_at(Instant::now() + FIRST_SWEEP_DELAY, SWEEP_INTERVAL);
    sweeps.set_missed_tick_behavior(MissedTickBehavior::Delay);

    let mut scheduler =
        Scheduler { ruler, orders: HashMap::new(), tasks: JoinSet::new(), groups_of_tasks: HashMap::new() };
    let mut sweep = JoinSet::new();
    let deadline = loop {
        let current = Arc::clone(&definitions.borrow_and_update());
        let members = owners.borrow_and_update().clone();
        scheduler.assign(&current, &members);

        tokio::select! {
            deadline = &mut stop => break deadline,
            _ = definitions.changed() => {}
            Ok(()) = owners.changed() => {}
            Some(ended) = scheduler.tasks.join_next_with_id() => scheduler.forget(ended),
            _ = sweeps.tick(), if sweep.is_empty() => {
                sweep.spawn(group::find_saved(Arc::clone(ruler), known_groups(ruler, &current)));
            }
            Some(Ok(saved)) = sweep.join_next() => scheduler.end_orphans(saved, &members),
        }
        while let Some(ended) = scheduler.tasks.try_join_next_with_id() {
            scheduler.forget(ended);
        }
    };

    for orders in scheduler.orders.values().filter(|orders| *orders.borrow() != Order::Remove) {
        orders.send_replace(Order::Release);
    }
    if tokio::time::timeout_at(deadline, scheduler.tasks.join_all()).await.is_err() {
        tracing::warn!("the states of some rules were not saved in time; their last evaluations will be repeated");
    }
    deadline
}

fn runs(ruler: &Ruler, id: &GroupId, group: &RuleGroup) -> bool {
    ruler.config.is_enabled(&id.tenant) && !group.rules.is_empty()
}

fn known_groups(ruler: &Ruler, definitions: &Definitions) -> BTreeSet<GroupId> {
    definitions.groups().filter(|(id, group)| runs(ruler, id, group)).map(|(id, _)| id).collect()
}

impl Scheduler<'_> {
    fn assign(&mut self, definitions: &Definitions, members: &[String]) {
        let groups: HashMap<_, _> = definitions.groups().filter(|(id, group)| runs(self.ruler, id, group)).collect();
        let order_for = |id: &GroupId| match groups.get(id) {
            None => Order::Remove,
            Some(group) if owner_of(members, id) == Some(self.ruler.member()) => Order::Run(Arc::clone(group)),
            Some(_) => Order::Release,
        };

        for (id, orders) in &self.orders {
            // A task that is ending takes no further order. Its successor starts afterwards.
            let order = order_for(id);
            if matches!(*orders.borrow(), Order::Run(_)) && *orders.borrow() != order {
                orders.send_replace(order);
            }
        }

        let new: Vec<_> =
            groups.keys().filter(|id| !self.orders.contains_key(id)).map(|id| (id, order_for(id))).collect();
        for (id, order) in new.into_iter().filter(|(_, order)| matches!(order, Order::Run(_))) {
            self.start(id.clone(), order);
        }
        self.ruler.metrics.groups.set(self.orders.len() as i64);
    }

    fn start(&mut self, id: GroupId, order: Order) {
        let (orders, receiver) = watch::channel(order);
        let run = Box::pin(group::run(Arc::clone(self.ruler), id.clone(), receiver));
        let task = self.tasks.spawn(async {
            if AssertUnwindSafe(run).catch_unwind().await.is_err() {
                tokio::time::sleep(RESTART_DELAY).await;
            }
        });
        self.groups_of_tasks.insert(task.id(), id.clone());
        self.orders.insert(id, orders);
    }

    fn forget(&mut self, ended: Result<(tokio::task::Id, ()), tokio::task::JoinError>) {
        let task = ended.map_or_else(|error| error.id(), |(task, ())| task);
        if let Some(id) = self.groups_of_tasks.remove(&task) {
            self.orders.remove(&id);
            self.ruler.statuses.lock().remove(&id);
        }
    }

    /// Ends the groups that have a saved state and no definition.
    fn end_orphans(&mut self, saved: Vec<GroupId>, members: &[String]) {
        let definitions = Arc::clone(&self.ruler.definitions.borrow());
        let known = known_groups(self.ruler, &definitions);

        for id in saved {
            // A group may be missing only because its file has a mistake.
            let is_certain = definitions.is_loaded
                && definitions.problems.is_empty()
                && definitions.of(&id.tenant).problems.is_empty();
            let is_own = owner_of(members, &id) == Some(self.ruler.member());
            if is_certain && is_own && !known.contains(&id) && !self.orders.contains_key(&id) {
                self.start(id, Order::Remove);
            }
        }
    }
}
