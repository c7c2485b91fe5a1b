//! Background task of a directory: turns changes of members and roster into routes.
//!
//! Invariant: the routes of a log are planned again only if its holders or its entry in the roster
//! have changed, or if it is unsettled. A cluster has hundreds of logs, and few of them change.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tailwater_model::{Clock, LogId};
use tailwater_wire::log::LogReader;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use super::flushed_log::FlushedLog;
use super::plan::{self, PlannedRoute, Target, TargetKey};
use super::probe::Probes;
use super::registry::LogRegistry;
use super::routed_log::RoutedLog;
use super::routes::{Endpoint, LogRoutes, MemberAccess, PeerHealth, Route, Routes};
use super::{DirectoryMetrics, Logs};
use crate::member::{Member, MemberState, Members};
use crate::roster::{Roster, RosterEntry};

/// Interval at which timeouts are checked while a holder of a log is not usable.
const REFRESH_INTERVAL: Duration = Duration::from_millis(500);

/// Time for which a flushed log stays listed after its owner has gone. Tails read its last lines
/// meanwhile, and continue without a break if the owner restarts.
pub(super) const FLUSHED_LOG_TIMEOUT: Duration = Duration::from_secs(60);

/// Time for which a running owner must do without a replica that is away, before nobody waits for
/// that replica. It exceeds the time in which gossip notices that both have died together.
pub(super) const REPLACED_TIMEOUT: Duration = Duration::from_secs(10);

/// A log with its reader and the endpoints of its holders, by name.
struct LogEntry {
    log_routes: Arc<LogRoutes>,
    reader: Arc<dyn LogReader>,
    endpoints: BTreeMap<String, HolderEndpoint>,
    /// Time since which only blocks answer for the log.
    flushed_since: Option<Instant>,
    /// Replicas that are away, with the time since which the owner does without them.
    replaced_since: BTreeMap<String, Instant>,
}

struct HolderEndpoint {
    key: TargetKey,
    endpoint: Arc<Endpoint>,
    health: Arc<PeerHealth>,
}

pub(super) struct DirectoryUpdater {
    access: Arc<MemberAccess>,
    require_complete: bool,
    clock: Arc<dyn Clock>,
    /// This node's copy of the roster. `None` if lines are in memory only.
    shared_roster: Option<watch::Sender<Roster>>,
    metrics: DirectoryMetrics,
    registry: LogRegistry,
    /// The members as they were last applied.
    members: Arc<Members>,
    /// The logs of this node as they were last applied.
    local_logs: Vec<LogId>,
    /// The roster as it was last applied.
    roster: Roster,
    roster_changes: Option<watch::Receiver<Roster>>,
    /// The members that are joining, by their own logs.
    joining_owners: BTreeMap<LogId, Member>,
    logs: BTreeMap<LogId, LogEntry>,
    /// The generation of its owner in which each log of the roster was last listed.
    listed_runs: BTreeMap<LogId, u64>,
    has_read_roster: bool,
    /// Logs for which a timeout may be running: they lack their owner, or a holder is not usable.
    unsettled: BTreeSet<LogId>,
    readers: watch::Sender<Logs>,
    routes: watch::Sender<Vec<Arc<LogRoutes>>>,
}

impl DirectoryUpdater {
    /// Creates an updater that has applied the current members.
    pub(super) fn new(
        access: Arc<MemberAccess>,
        require_complete: bool,
        clock: Arc<dyn Clock>,
        shared_roster: Option<watch::Sender<Roster>>,
        metrics: DirectoryMetrics,
    ) -> Self {
        let mut updater = Self {
            access,
            require_complete,
            clock,
            roster_changes: shared_roster.as_ref().map(watch::Sender::subscribe),
            shared_roster,
            metrics,
            registry: LogRegistry::default(),
            members: Arc::default(),
            local_logs: Vec::new(),
            roster: Roster::default(),
            joining_owners: BTreeMap::new(),
            logs: BTreeMap::new(),
            listed_runs: BTreeMap::new(),
            has_read_roster: false,
            unsettled: BTreeSet::new(),
            readers: watch::Sender::default(),
            routes: watch::Sender::default(),
        };
        updater.update();
        updater
    }

    pub(super) fn subscribe(&self) -> (watch::Receiver<Logs>, watch::Receiver<Vec<Arc<LogRoutes>>>) {
        (self.readers.subscribe(), self.routes.subscribe())
    }

    pub(super) async fn run(updater: Arc<Mutex<Self>>) {
        let mut members = updater.lock().access.members.clone();
        let mut roster = updater.lock().shared_roster.as_ref().map(watch::Sender::subscribe);
        let mut has_sender = true;
        loop {
            updater.lock().update();
            let is_settled = updater.lock().unsettled.is_empty();
            tokio::select! {
                // The members no longer change once their sender is dropped.
                changed = members.changed(), if has_sender => has_sender = changed.is_ok(),
                Some(_) = async { Some(roster.as_mut()?.changed().await) } => {}
                () = sleep(REFRESH_INTERVAL), if !is_settled => {}
                else => std::future::pending().await,
            }
        }
    }

    pub(super) fn update(&mut self) {
        let now = Instant::now();
        let members = self.access.note_members();
        let local_logs = self.access.local.logs();
        let has_new_members = !Arc::ptr_eq(&members, &self.members);

        let mut due = std::mem::take(&mut self.unsettled);
        if has_new_members || local_logs != self.local_logs {
            due.extend(self.registry.update(now, &members, &self.access.me, &local_logs));
        } else {
            due.extend(self.registry.expire(now));
        }
        self.members = members;
        self.local_logs = local_logs;

        if has_new_members {
            due.extend(self.update_joining_owners());
        }
        due.extend(self.update_roster(has_new_members));

        let mut ended = Vec::new();
        let mut has_new_logs = false;
        for log in due {
            let previous = self.logs.remove(&log);
            let previous_routes = previous.as_ref().map(|entry| Arc::clone(&entry.log_routes));
            let Some(entry) = self.plan(now, log, previous) else {
                ended.extend(previous_routes);
                continue;
            };

            if let Some(recorded) = self.roster.get(log) {
                self.listed_runs.insert(log, recorded.generation);
            }
            has_new_logs |= previous_routes.is_none();
            if !entry.log_routes.routes().is_settled() {
                self.unsettled.insert(log);
            }
            self.logs.insert(log, entry);
        }

        let unsettled = self.unsettled.iter().filter_map(|log| self.logs.get(log));
        let unreachable = unsettled.filter(|entry| !entry.log_routes.routes().list.iter().any(|route| route.usable));
        self.metrics.unreachable.set(unreachable.count() as i64);
        self.metrics.logs.set(self.logs.len() as i64);

        if has_new_logs || !ended.is_empty() {
            self.routes.send_replace(self.logs.values().map(|entry| Arc::clone(&entry.log_routes)).collect());
            self.readers.send_replace(self.logs.values().map(|entry| Arc::clone(&entry.reader)).collect());
        }
        if !ended.is_empty() {
            self.listed_runs.retain(|log, _| self.roster.get(*log).is_some());
        }
        for log_routes in ended {
            log_routes.end();
        }
    }

    /// Notes the members that are joining. Returns their logs, and those of the previous ones.
    fn update_joining_owners(&mut self) -> Vec<LogId> {
        let joining = self.members.members.iter().rev().filter(|member| member.state == MemberState::Joining);
        let owners = joining.filter_map(|member| Some((member.own_log()?, member.clone()))).collect();

        let previous = std::mem::replace(&mut self.joining_owners, owners);
        previous.into_keys().chain(self.joining_owners.keys().copied()).collect()
    }

    /// Applies the members to the shared roster, and copies that. Returns the logs whose entries
    /// have changed.
    fn update_roster(&mut self, has_new_members: bool) -> Vec<LogId> {
        let Some((shared, changes)) = self.shared_roster.as_ref().zip(self.roster_changes.as_mut()) else {
            return Vec::new();
        };
        if !has_new_members && !changes.has_changed().unwrap_or(false) {
            return Vec::new();
        }

        // An edit after this line is observed by the next update.
        changes.mark_unchanged();
        shared.send_if_modified(|roster| roster.observe(&self.members));
        self.roster.copy_from(&shared.borrow())
    }

    /// Publishes the routes of a log. Returns its entry, or `None` if it has ended.
    fn plan(&self, now: Instant, log: LogId, previous: Option<LogEntry>) -> Option<LogEntry> {
        let recorded = self.roster.get(log);
        let holders = self.registry.holders(log).or_else(|| recorded.map(|_| Vec::new()))?;
        let mut planned = plan::routes(&holders, self.joining_owners.get(&log), recorded, &self.members);

        let is_flushed = planned.iter().any(|route| matches!(route.target, Target::Blocks(_)))
            && !planned.iter().any(|route| route.owner && !route.is_away());
        let was_missed = self.was_missed(log);
        let has_ended = if is_flushed {
            !was_missed && !previous.as_ref().is_some_and(|entry| self.keeps_flushed(now, entry))
        } else {
            planned.is_empty() && recorded.is_some()
        };
        if has_ended {
            return None;
        }

        let mut entry = previous.unwrap_or_else(|| self.new_entry(log));
        entry.flushed_since = is_flushed.then(|| entry.flushed_since.filter(|_at| !was_missed).unwrap_or(now));
        if let Some(recorded) = recorded {
            entry.drop_replaced(now, recorded, &mut planned);
        }
        entry.endpoints.retain(|name, _| planned.iter().any(|route| route.name == name));
        let list = planned.iter().map(|route| self.route(&mut entry, route, recorded)).collect();

        let owner = planned.iter().find(|route| route.owner).map(|route| route.name);
        if let Some(name) = owner.or(recorded.map(|recorded| recorded.owner.as_str())) {
            *entry.log_routes.owner.lock() = Some(name.into());
        }
        let owner_absence = recorded.and_then(|recorded| plan::owner_absence(recorded, &planned, &self.members));
        publish_routes(&entry.log_routes, list, owner_absence);
        Some(entry)
    }

    /// Returns true if a listed log that is flushed stays listed for its tails.
    fn keeps_flushed(&self, now: Instant, entry: &LogEntry) -> bool {
        // Members announce replicas of logs that ended long ago, and gossip may come before the
        // first roster. Every tail would follow all these logs, and name them in its tokens.
        let may_have_tails = self.has_read_roster || entry.log_routes.was_read.load(Ordering::Relaxed);
        may_have_tails && entry.flushed_since.is_none_or(|at| now - at < FLUSHED_LOG_TIMEOUT)
    }

    /// Returns true if this node has not listed a log in its last run, as during a pause or a split
    /// network. Open tails then still need its lines.
    fn was_missed(&self, log: LogId) -> bool {
        let is_unlisted = |entry: &RosterEntry| self.listed_runs.get(&log) != Some(&entry.generation);
        self.has_read_roster && self.roster.get(log).is_some_and(is_unlisted)
    }

    /// Applies a roster that includes the stored one. The logs that have ended before the first
    /// concern no tail of this node.
    pub(super) fn on_roster_read(&mut self) {
        self.update();
        if !std::mem::replace(&mut self.has_read_roster, true) {
            self.listed_runs.extend(self.roster.iter().map(|(log, entry)| (log, entry.generation)));
        }
    }

    fn new_entry(&self, log: LogId) -> LogEntry {
        let log_routes = Arc::new(LogRoutes {
            log,
            require_complete: self.require_complete,
            routes: watch::Sender::default(),
            owner: Mutex::default(),
            was_read: AtomicBool::new(false),
            probes: Probes::default(),
            access: Arc::clone(&self.access),
            metrics: self.metrics.clone(),
        });
        let reader = Arc::new(RoutedLog(Arc::clone(&log_routes)));
        LogEntry {
            reader,
            log_routes,
            endpoints: BTreeMap::new(),
            flushed_since: None,
            replaced_since: BTreeMap::new(),
        }
    }

    /// Returns a route. Its endpoint and health are kept while its target stays the same.
    fn route(&self, entry: &mut LogEntry, planned: &PlannedRoute<'_>, recorded: Option<&RosterEntry>) -> Arc<Route> {
        let (log, key, name) = (entry.log_routes.log, planned.key(), planned.name.to_owned());
        let holder = entry.endpoints.remove(&name).filter(|holder| holder.key == key).unwrap_or_else(|| {
            let endpoint = match (&planned.target, &self.shared_roster) {
                (Target::Member(member), _) => self.access.endpoint(log, member, planned.owner),
                (Target::Blocks(head), Some(_)) => {
                    Endpoint::Blocks(Arc::new(FlushedLog::new(log, *head, Arc::clone(&self.clock))))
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

impl LogEntry {
    /// Removes the routes to replicas that the owner has replaced after they went away.
    fn drop_replaced(&mut self, now: Instant, recorded: &RosterEntry, planned: &mut Vec<PlannedRoute<'_>>) {
        // The roster is stale while the store is away, so the owner must say that it has a replica.
        let has_replica = |owner: &Member| owner.replicas.is_some_and(|count| count.up_to_date > 0);
        let is_replicated = planned.iter().any(|route| {
            route.owner && route.is_usable() && matches!(route.target, Target::Member(owner) if has_replica(owner))
        });
        let before = std::mem::take(&mut self.replaced_since);

        for route in planned.iter().filter(|route| !route.owner && route.is_away() && !recorded.needs(route.name)) {
            let since = before.get(route.name).copied();
            if is_replicated || since.is_some_and(|since| now - since >= REPLACED_TIMEOUT) {
                self.replaced_since.insert(route.name.to_owned(), since.unwrap_or(now));
            }
        }
        planned.retain(|route| self.replaced_since.get(route.name).is_none_or(|since| now - *since < REPLACED_TIMEOUT));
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
