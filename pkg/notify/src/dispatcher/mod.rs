//! The dispatchers of one kind of destination: one for each tenant that has something to send.

mod lanes;
mod task;

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;
use tailwater_model::TenantId;
use tokio::runtime::Handle;
use tokio::sync::{Notify, watch};
use tokio::task::JoinSet;
use tokio::time::Instant;

use self::lanes::Lanes;
use self::task::Task;
use crate::DestinationsOf;
use crate::discovery::Discovery;
use crate::metrics::{KindMetrics, Loss, Metrics};
use crate::outbox::{Content, Outbox};
use crate::queue::{Now, Queue};
use crate::witness::Witness;

/// The parts that all dispatchers of a kind use.
#[derive(Clone)]
pub(crate) struct Context {
    pub(crate) destinations: DestinationsOf,
    pub(crate) discovery: Arc<Discovery>,
    pub(crate) outbox: Option<Arc<Outbox>>,
    pub(crate) witness: Arc<OnceLock<Box<dyn Witness>>>,
    /// The deadline, once the server stops.
    pub(crate) closing: watch::Sender<Option<Instant>>,
    pub(crate) runtime: Handle,
}

/// The parts of a dispatcher that its task shares with those who push.
struct Shared<Q: Queue> {
    lanes: Mutex<Lanes<Q>>,
    pushed: Notify,
}

struct Running<Q: Queue> {
    tenants: HashMap<TenantId, Arc<Shared<Q>>>,
    /// `None` once the server stops.
    tasks: Option<JoinSet<()>>,
}

pub(crate) struct Dispatchers<Q: Queue> {
    context: Arc<Context>,
    metrics: Arc<KindMetrics>,
    /// This lock is taken before that of any lanes.
    running: Mutex<Running<Q>>,
}

impl<Q: Queue> Dispatchers<Q> {
    /// Starts a dispatcher for each file in the outbox.
    pub(crate) fn start(context: &Arc<Context>, metrics: &Metrics) -> Self {
        let dispatchers = Self {
            context: Arc::clone(context),
            metrics: Arc::new(metrics.of(Q::KIND)),
            running: Mutex::new(Running { tenants: HashMap::new(), tasks: Some(JoinSet::new()) }),
        };

        for (tenant, saved) in context.outbox.iter().flat_map(|outbox| outbox.load(Q::KIND)) {
            dispatchers.spawn(&mut dispatchers.running.lock(), &tenant, Some(saved));
        }
        dispatchers
    }

    fn spawn(&self, running: &mut Running<Q>, tenant: &TenantId, saved: Option<Content<Q::Saved>>) {
        let Some(tasks) = &mut running.tasks else { return };
        while tasks.try_join_next().is_some() {}
        // Only its task holds a dispatcher beside this map.
        running.tenants.retain(|_, shared| Arc::strong_count(shared) > 1);

        let has_file = saved.is_some();
        let lanes = Lanes::new(tenant.clone(), Arc::clone(&self.metrics), saved.unwrap_or_default(), Now::read());
        let shared = Arc::new(Shared { lanes: Mutex::new(lanes), pushed: Notify::new() });
        let task = Task::new(tenant.clone(), Arc::clone(&shared), Arc::clone(&self.context), has_file);

        tasks.spawn_on(task.run(), &self.context.runtime);
        running.tenants.insert(tenant.clone(), shared);
    }

    pub(crate) fn push(&self, tenant: &TenantId, inputs: &[Q::Input]) {
        let settings = (self.context.destinations)(tenant);
        if inputs.is_empty() || Q::routes(tenant, &settings, &self.context.discovery).is_empty() {
            return;
        }

        // The lock is held to the end, so that no push follows the last write of a stopping server.
        let mut running = self.running.lock();
        if running.tasks.is_none() {
            self.metrics.count_dropped(Loss::Stopped, inputs.len());
            return;
        }

        // The second round has a new dispatcher, which is far from its end.
        for _ in 0..2 {
            if let Some(shared) = running.tenants.get(tenant)
                && let mut lanes = shared.lanes.lock()
                && !lanes.is_ended
            {
                let now = Now::read();
                lanes.follow(settings, &self.context.discovery, now);
                lanes.push(inputs, now);
                shared.pushed.notify_one();
                return;
            }
            self.spawn(&mut running, tenant, None);
        }
    }

    pub(crate) fn problems(&self, tenant: &TenantId) -> Vec<String> {
        let shared = self.running.lock().tenants.get(tenant).cloned();
        let mut problems: Vec<String> =
            shared.map(|shared| shared.lanes.lock().problems().collect()).unwrap_or_default();

        problems.extend(self.context.outbox.as_ref().and_then(|outbox| outbox.problem(tenant, Q::KIND)));
        problems
    }

    /// Returns the values that the queues of a tenant have, by the names of their destinations.
    pub(crate) fn values<T>(&self, tenant: &TenantId, value: impl Fn(&Q) -> Option<T>) -> BTreeMap<String, T> {
        let Some(shared) = self.running.lock().tenants.get(tenant).cloned() else { return BTreeMap::new() };
        shared
            .lanes
            .lock()
            .queues()
            .filter_map(|(name, queue)| value(queue).map(|value| (name.clone(), value)))
            .collect()
    }

    /// Changes all queues of a tenant.
    pub(crate) fn change(&self, tenant: &TenantId, change: impl Fn(&mut Q)) {
        let Some(shared) = self.running.lock().tenants.get(tenant).cloned() else { return };
        shared.lanes.lock().change(change);
        shared.pushed.notify_one();
    }

    /// Changes the queue of one destination.
    pub(crate) fn change_one(&self, tenant: &TenantId, name: &str, change: impl FnOnce(&mut Q, &Q::Route)) {
        let Some(shared) = self.running.lock().tenants.get(tenant).cloned() else { return };
        shared.lanes.lock().change_one(name, change);
        shared.pushed.notify_one();
    }

    /// Refuses further pushes, and returns the tasks, which end when the context closes.
    pub(crate) fn stop(&self) -> JoinSet<()> {
        self.running.lock().tasks.take().unwrap_or_default()
    }
}
