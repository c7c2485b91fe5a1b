//! Background task of a directory: turns changes of members and roster into routes.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tailwater_model::LogId;
use tailwater_wire::log::LogReader;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use super::flushed_log::FlushedLog;
use super::plan::{self, PlannedRoute, Target, TargetKey};
use super::probe::Probes;
use super::registry::LogRegistry;
use super::routed_log::RoutedLog;
use super::routes::{Endpoint, LogRoutes, MemberAccess, PeerHealth, Route, Routes};
use super::{DirectoryMetrics, Logs, SharedStorage};
use crate::roster::{Roster, RosterEntry};

/// Interval at which timeouts are checked while a holder of a log is not usable.
const REFRESH_INTERVAL: Duration = Duration::from_millis(500);

/// Time for which a flushed log stays listed after its owner has gone. Tails read its last lines
/// meanwhile, and continue without a break if the owner restarts.
pub(super) const FLUSHED_LOG_TIMEOUT: Duration = Duration::from_secs(60);

/// A log with its reader and the endpoints of its holders, by name.
struct LogEntry {
    log_routes: Arc<LogRoutes>,
    reader: Arc<dyn LogReader>,
    endpoints: BTreeMap<String, HolderEndpoint>,
    /// Time since which only blocks answer for the log.
    flushed_since: Option<Instant>,
}

struct HolderEndpoint {
    key: TargetKey,
    endpoint: Arc<Endpoint>,
    health: Arc<PeerHealth>,
}

pub(super) struct DirectoryUpdater {
    access: Arc<MemberAccess>,
    require_complete: bool,
    storage: Option<SharedStorage>,
    metrics: DirectoryMetrics,
    registry: LogRegistry,
    logs: BTreeMap<LogId, LogEntry>,
    readers: watch::Sender<Logs>,
    routes: watch::Sender<Vec<Arc<LogRoutes>>>,
}

impl DirectoryUpdater {
    /// Creates an updater that has applied the current members.
    pub(super) fn new(
        access: Arc<MemberAccess>,
        require_complete: bool,
        storage: Option<SharedStorage>,
        metrics: DirectoryMetrics,
    ) -> Self {
        let (registry, logs) = (LogRegistry::default(), BTreeMap::new());
        let (readers, routes) = (watch::Sender::default(), watch::Sender::default());
        let mut updater = Self { access, require_complete, storage, metrics, registry, logs, readers, routes };
        updater.update();
        updater
    }

    pub(super) fn subscribe(&self) -> (watch::Receiver<Logs>, watch::Receiver<Vec<Arc<LogRoutes>>>) {
        (self.readers.subscribe(), self.routes.subscribe())
    }

    pub(super) async fn run(updater: Arc<Mutex<Self>>) {
        let mut members = updater.lock().access.members.clone();
        let mut roster = updater.lock().storage.as_ref().map(|storage| storage.roster.subscribe());
        let mut has_sender = true;
        loop {
            updater.lock().update();
            let is_settled = updater.lock().is_settled();
            tokio::select! {
                // The members no longer change once their sender is dropped.
                changed = members.changed(), if has_sender => has_sender = changed.is_ok(),
                Some(_) = async { Some(roster.as_mut()?.changed().await) } => {}
                () = sleep(REFRESH_INTERVAL), if !is_settled => {}
                else => std::future::pending().await,
            }
        }
    }

    /// Returns true if no timeout is running: every log has its owner, and all holders are usable.
    fn is_settled(&self) -> bool {
        let is_settled = |routes: &Routes| {
            routes.owner().is_some() && !routes.is_flushed() && routes.list.iter().all(|route| route.usable)
        };
        self.logs.values().all(|entry| is_settled(&entry.log_routes.routes()))
    }

    pub(super) fn update(&mut self) {
        let (now, members) = (Instant::now(), Arc::clone(&self.access.members.borrow()));
        self.registry.update(now, &members, &self.access.me, &self.access.local.logs());
        let roster = self.storage.as_ref().map_or_else(Roster::default, |storage| {
            storage.roster.send_if_modified(|roster| roster.observe(&members));
            storage.roster.borrow().clone()
        });
        let mut holders: BTreeMap<_, _> = roster.iter().map(|(log, _)| (log, Vec::new())).collect();
        holders.extend(self.registry.logs());
        let mut previous = std::mem::take(&mut self.logs);
        let mut current = BTreeMap::new();
        let (mut changed, mut unreachable) = (false, 0);
        for (log, holders) in holders {
            let recorded = roster.get(log);
            let planned = plan::routes(log, &holders, recorded, &members);
            let is_flushed = planned.iter().any(|route| matches!(route.target, Target::Blocks(_)))
                && !planned.iter().any(|route| route.owner && !route.is_away());
            let is_recent = |entry: &LogEntry| entry.flushed_since.is_none_or(|at| now - at < FLUSHED_LOG_TIMEOUT);
            let has_ended = if is_flushed {
                !previous.get(&log).is_some_and(is_recent)
            } else {
                planned.is_empty() && recorded.is_some()
            };
            if has_ended {
                continue;
            }
            let mut entry = previous.remove(&log).unwrap_or_else(|| {
                changed = true;
                self.new_entry(log)
            });
            entry.flushed_since = is_flushed.then(|| entry.flushed_since.unwrap_or(now));
            entry.endpoints.retain(|name, _| planned.iter().any(|route| route.name == name));
            let list: Vec<_> = planned.iter().map(|route| self.route(&mut entry, route, recorded)).collect();
            unreachable += i64::from(!list.iter().any(|route| route.usable));
            let owner_absence = recorded.and_then(|recorded| plan::owner_absence(recorded, &planned, &members));
            let owner = planned.iter().find(|route| route.owner).map(|route| route.name);
            if let Some(name) = owner.or(recorded.map(|recorded| recorded.owner.as_str())) {
                *entry.log_routes.owner.lock() = Some(name.into());
            }
            publish_routes(&entry.log_routes, list, owner_absence);
            current.insert(log, entry);
        }
        self.logs = current;
        self.metrics.logs.set(self.logs.len() as i64);
        self.metrics.unreachable.set(unreachable);
        if changed || !previous.is_empty() {
            self.routes.send_replace(self.logs.values().map(|entry| Arc::clone(&entry.log_routes)).collect());
            self.readers.send_replace(self.logs.values().map(|entry| Arc::clone(&entry.reader)).collect());
        }
        previous.values().for_each(|entry| entry.log_routes.end());
    }

    fn new_entry(&self, log: LogId) -> LogEntry {
        let log_routes = Arc::new(LogRoutes {
            log,
            require_complete: self.require_complete,
            routes: watch::Sender::default(),
            owner: Mutex::default(),
            probes: Probes::default(),
            access: Arc::clone(&self.access),
            metrics: self.metrics.clone(),
        });
        let reader = Arc::new(RoutedLog(Arc::clone(&log_routes)));
        LogEntry { reader, log_routes, endpoints: BTreeMap::new(), flushed_since: None }
    }

    /// Returns a route. Its endpoint and health are kept while its target stays the same.
    fn route(&self, entry: &mut LogEntry, planned: &PlannedRoute<'_>, recorded: Option<&RosterEntry>) -> Arc<Route> {
        let (log, key, name) = (entry.log_routes.log, planned.key(), planned.name.to_owned());
        let holder = entry.endpoints.remove(&name).filter(|holder| holder.key == key).unwrap_or_else(|| {
            let endpoint = match (&planned.target, &self.storage) {
                (Target::Member(member), _) => self.access.endpoint(log, member, planned.owner),
                (Target::Blocks(head), Some(storage)) => {
                    Endpoint::Blocks(Arc::new(FlushedLog::new(log, *head, &*storage.blocks)))
                }
                (Target::Blocks(_), None) => Endpoint::Absent("this node reads no blocks".to_owned()),
                (Target::Absent(reason), _) => Endpoint::Absent(reason.clone()),
            };
            HolderEndpoint { key, endpoint: Arc::new(endpoint), health: Arc::default() }
        });
        let route = Route {
            name: name.clone(),
            owner: planned.owner,
            usable: planned.is_usable(),
            away: planned.is_away(),
            needed: !planned.owner || recorded.is_some_and(|entry| entry.needs(planned.name)),
            endpoint: Arc::clone(&holder.endpoint),
            health: Arc::clone(&holder.health),
        };
        entry.endpoints.insert(name, holder);
        Arc::new(route)
    }
}

/// Publishes the routes of a log if they differ from the previous ones.
fn publish_routes(log_routes: &LogRoutes, list: Vec<Arc<Route>>, owner_absence: Option<String>) {
    log_routes.routes.send_if_modified(|routes| {
        let flags = |route: &Route| (route.owner, route.usable, route.away, route.needed);
        let is_same =
            |(a, b): (&Arc<Route>, &Arc<Route>)| flags(a) == flags(b) && Arc::ptr_eq(&a.endpoint, &b.endpoint);
        let has_same_list = routes.list.len() == list.len() && routes.list.iter().zip(&list).all(is_same);
        if has_same_list && routes.owner_absence == owner_absence {
            return false;
        }
        // A member that gossip reports as usable again is tried at once, whatever failed before.
        for route in list.iter().filter(|route| route.usable) {
            if routes.list.iter().any(|previous| previous.name == route.name && !previous.usable) {
                route.mark_healthy();
            }
        }
        *routes = Arc::new(Routes { list, owner_absence, ended: false });
        true
    });
}

impl Drop for DirectoryUpdater {
    fn drop(&mut self) {
        self.logs.values().for_each(|entry| entry.log_routes.end());
    }
}
