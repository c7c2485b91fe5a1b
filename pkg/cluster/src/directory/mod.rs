//! Access to logs by their ID. The owner of a log answers, or a replica while the owner is
//! unreachable.
//!
//! Invariants:
//! * Each log has one [`LogReader`]. It stays the same object from the first announcement of the
//!   log until the log has ended for good.
//! * Logs of this node are read in process.
//! * Gossip is a hint that decides which node is tried first. Responses to calls and live streams
//!   decide which node is used.
//! * With shared storage, a log ends when the roster says so. Without it, lines are in memory only
//!   and end with the last member that gossip knows.
//! * A flushed log stays listed for a minute, also if this node has never seen it run.
//! * A replica that is away is waited for, until its owner has had another one for ten seconds.

mod balance;
mod flushed_log;
mod follow;
mod metrics;
mod partial;
mod plan;
mod probe;
mod registry;
mod routed_log;
mod routes;
mod transport;
mod updater;
mod vanished;

#[cfg(test)]
mod tests;

use std::sync::Arc;

use futures_util::future::join_all;
use parking_lot::Mutex;
use serde::Serialize;
use tailwater_model::{Clock, LogId};
use tailwater_wire::log::{LogError, LogReader, LogState, Partial};
use tailwater_wire::peer::PeerService;
use tokio::sync::watch;
use tokio::task::JoinHandle;

use self::balance::P2cBalancer;
pub use self::balance::PickedMember;
pub use self::metrics::DirectoryMetrics;
use self::routes::{LogRoutes, MemberAccess, Routes};
pub use self::transport::LogTransport;
use self::updater::DirectoryUpdater;
use crate::health::Handicap;
use crate::member::{Member, MemberState, Members};
use crate::roster::{LogStatus, Roster};

/// Number of members, the first by name, that look at every orphaned log. Its holders may be of a
/// release without a roster.
const ORPHAN_WATCHERS: usize = 3;

/// Readers of all logs of the cluster.
pub type Logs = Arc<[Arc<dyn LogReader>]>;

/// A log that may have lines outside blocks, and whose owner does not answer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct AwayLog {
    /// ID of the log.
    pub log: String,
    /// Members that have the log and do not run.
    pub away: Vec<String>,
    /// Members that have the log and run.
    pub running: Vec<String>,
}

/// Settings of a [`Directory`].
pub struct DirectoryConfig {
    /// Name of this node.
    pub me: String,
    /// Turns responses that may be incomplete into errors.
    pub require_complete: bool,
    /// The clock with which readers compare the watermarks of flushed logs.
    pub clock: Arc<dyn Clock>,
}

/// Map from logs to the nodes that can answer for them. Its readers end when it is dropped.
pub struct Directory {
    logs: watch::Receiver<Logs>,
    routes: watch::Receiver<Vec<Arc<LogRoutes>>>,
    updater: Arc<Mutex<DirectoryUpdater>>,
    access: Arc<MemberAccess>,
    roster: Option<watch::Sender<Roster>>,
    balancer: P2cBalancer,
    task: JoinHandle<()>,
}

impl Directory {
    /// Creates the directory of a node whose logs `local` reads. Needs a runtime.
    #[must_use]
    pub fn new(
        members: watch::Receiver<Arc<Members>>,
        config: DirectoryConfig,
        local: Arc<dyn PeerService>,
        transport: Arc<dyn LogTransport>,
        roster: Option<watch::Sender<Roster>>,
        metrics: DirectoryMetrics,
    ) -> Arc<Self> {
        let DirectoryConfig { me, require_complete, clock } = config;
        let access = Arc::new(MemberAccess { me, members, local, transport, vanished: Mutex::default() });
        let updater = DirectoryUpdater::new(Arc::clone(&access), require_complete, clock, roster.clone(), metrics);
        let (logs, routes) = updater.subscribe();
        let updater = Arc::new(Mutex::new(updater));
        let task = tokio::spawn(DirectoryUpdater::run(Arc::clone(&updater)));
        Arc::new(Self { logs, routes, updater, access, roster, balancer: P2cBalancer::default(), task })
    }

    /// Returns one reader per log, including unreachable logs that may return, and notifies of
    /// changes.
    #[must_use]
    pub fn logs(&self) -> watch::Receiver<Logs> {
        self.logs.clone()
    }

    /// Returns the state of a log. Unlike [`LogReader::state`], it looks for replicas that gossip
    /// has not announced, and warns if one that is silent may have more.
    ///
    /// # Errors
    /// No holder answers, or the log has ended.
    pub async fn verified_state(&self, log: LogId) -> Result<Partial<LogState>, LogError> {
        let log_routes = self.routes.borrow().iter().find(|log_routes| log_routes.log == log).cloned();
        let log_routes = log_routes.ok_or_else(|| LogError::Unavailable { log, reason: "it has ended".to_owned() })?;
        routed_log::verified_state(&log_routes).await
    }

    /// Applies the current members and roster at once.
    pub fn refresh(&self) {
        self.updater.lock().update();
    }

    /// Like [`Directory::refresh`], after the stored roster has been merged.
    pub fn on_roster_read(&self) {
        self.updater.lock().on_roster_read();
    }

    /// Selects a member for a push: of two random ones with the least handicap, the one with fewer
    /// pending pushes of this node. Never returns this node, a member that is leaving or dead, or
    /// one of `tried`.
    #[must_use]
    pub fn pick(&self, tried: &[String], handicap: impl Fn(&Member) -> Handicap) -> Option<PickedMember> {
        self.balancer.pick(&self.access.members.borrow(), &self.access.me, tried, handicap)
    }

    /// Returns the logs that may have lines outside blocks and whose owners do not answer.
    #[must_use]
    pub fn away_logs(&self) -> Vec<AwayLog> {
        let away_log = |log_routes: &Arc<LogRoutes>| {
            let routes = Some(log_routes.routes()).filter(|routes| routes.is_orphaned())?;
            let names =
                |away| routes.list.iter().filter(|route| route.away == away).map(|route| route.name.clone()).collect();
            Some(AwayLog { log: log_routes.log.to_string(), away: names(true), running: names(false) })
        };
        self.routes.borrow().iter().filter_map(away_log).collect()
    }

    /// Gives up a member that is away: responses stop waiting for it. Returns the logs that it had.
    /// Those without another holder end.
    #[must_use]
    pub fn forget(&self, name: &str) -> Vec<LogId> {
        self.forget_where(name, |_| true)
    }

    /// Like [`Directory::forget`], but only for the logs that this node answers for.
    pub fn forget_former_name(&self, name: &str) {
        self.forget_where(name, |routes| routes.list.iter().any(|route| route.name == self.access.me && route.usable));
    }

    fn forget_where(&self, name: &str, applies: impl Fn(&Routes) -> bool) -> Vec<LogId> {
        let Some(roster) = &self.roster else { return Vec::new() };
        let mut logs = Vec::new();
        for log_routes in self.routes.borrow().clone() {
            let routes = log_routes.routes();
            let is_awaited = routes.list.iter().any(|route| route.name == name && route.away);
            if routes.is_flushed() || !is_awaited || !applies(&routes) {
                continue;
            }
            logs.push(log_routes.log);
            roster.send_if_modified(|roster| {
                roster.edit(log_routes.log, |entry| {
                    entry.forgotten.insert(name.to_owned());
                    if routes.list.iter().all(|route| route.away && entry.forgotten.contains(&route.name)) {
                        entry.status = LogStatus::Abandoned;
                    }
                })
            });
        }
        self.refresh();
        logs
    }

    /// Ends the orphaned logs whose replicas have all answered, and have flushed all their lines.
    /// Only the holders of a log and [`ORPHAN_WATCHERS`] further members look at it. The others
    /// learn of its end from the roster. Returns true if a log has ended.
    pub async fn end_flushed_orphans(&self) -> bool {
        let Some(roster) = &self.roster else { return false };
        let watches_all = self.watches_all_orphans();
        // An owner that has only lost its name ends its log itself.
        let members = Arc::clone(&self.access.members.borrow());
        let is_watched = |log_routes: &&Arc<LogRoutes>| {
            let routes = log_routes.routes();
            routes.is_orphaned()
                && routes.owner().is_none_or(|owner| owner.away)
                && !members.namesakes.iter().any(|namesake| namesake.own_log() == Some(log_routes.log))
                && routes.list.iter().any(|route| route.usable && (watches_all || route.name == self.access.me))
        };
        let orphans: Vec<_> = self.routes.borrow().iter().filter(is_watched).cloned().collect();

        let end = |log_routes: Arc<LogRoutes>| async move {
            let log = log_routes.log;
            let entry = roster.borrow().get(log).cloned();
            let Some(head) = log_routes.flushed_head().await else { return false };

            // The owner may have started again meanwhile.
            roster.send_if_modified(|roster| {
                roster.get(log) == entry.as_ref() && roster.edit(log, |entry| entry.status = LogStatus::Flushed(head))
            })
        };
        join_all(orphans.into_iter().map(end)).await.contains(&true)
    }

    fn watches_all_orphans(&self) -> bool {
        let members = self.access.members.borrow();
        let is_able =
            |member: &&Member| member.alive && member.state == MemberState::Active && member.knows_version_2();
        let earlier = members.members.iter().take_while(|member| member.name < self.access.me);
        earlier.filter(is_able).nth(ORPHAN_WATCHERS - 1).is_none()
    }
}

impl Drop for Directory {
    fn drop(&mut self) {
        self.task.abort();
    }
}
