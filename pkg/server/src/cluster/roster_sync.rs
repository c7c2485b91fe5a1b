//! Keeps this node's roster equal to the one in the object store, and maintains the entry of its
//! own log.
//!
//! Invariants:
//! * The own log is registered before it accepts a push, unless that takes more than
//!   [`ENTER_TIMEOUT`]: the store is away, or many members race for the object. Other members then
//!   register it from gossip. The same holds for its end.
//! * Until the roster has been read, the set of logs counts as unknown. It does so again after a
//!   freeze of the process, for at most [`WAKE_TIME`].
//! * The holders of the own log together have all its acknowledged lines. A former replica stays
//!   among them until a current one has caught up.
//! * The more members there are, the longer one waits after it has lost a race for the object. The
//!   attempts of all members together then keep about the same rate.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use tailwater_cluster::{
    AwayLog, Directory, LogStatus, MemberState, Members, Membership, ReplicaStatus, Replicator, Roster,
};
use tailwater_ingester::{OwnLogs, RetiredLog};
use tailwater_model::{Clock, LogId, LogLimiter, SeqRange, with_jitter};
use tailwater_querier::{LogCoverage, LostLog, LostLogs};
use tailwater_store::catalog::Catalog;
use tailwater_store::objects::Objects;
use tailwater_wire::log::{LogReader as _, StateRequest};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::freezes::Freezes;
use super::roster_file::{RosterError, RosterFile};

/// Longest delay of the start for the store and for the first gossip.
const ENTER_TIMEOUT: Duration = Duration::from_secs(2);

/// Longest delay of the shutdown for the store.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(2);

/// Time after a freeze from which gossip stands in for a store that is away, as in any outage.
const WAKE_TIME: Duration = Duration::from_secs(30);

/// Time after a freeze for which requests wait for the roster.
const RENEW_TIME: Duration = Duration::from_secs(5);

/// Interval at which local changes are written, and at which the roster is read while an owner is
/// away.
const TICK: Duration = Duration::from_secs(1);

/// Interval at which the roster is read otherwise, and the time after a change of the members for
/// which it is read more often.
const POLL_INTERVAL: Duration = Duration::from_secs(10);

/// Each member lengthens the interval of reads by this while members come and go.
const POLL_TIME_PER_MEMBER: Duration = Duration::from_millis(10);

/// Each member lengthens the longest wait after a lost race by this, about half a request.
const BACKOFF_PER_MEMBER: Duration = Duration::from_millis(15);

/// Longest wait after a lost race in a small cluster.
const MIN_BACKOFF: Duration = Duration::from_millis(100);

/// Maximum number of attempts to change an object that others change too.
const MAX_ATTEMPTS: usize = 16;

static FAILURES: LogLimiter = LogLimiter::new(Duration::from_secs(60));

/// The log of this node.
pub(super) struct OwnLog {
    pub(super) logs: Arc<OwnLogs>,
    /// `None` without replication.
    pub(super) replicator: Option<Weak<Replicator>>,
}

/// A log of a member that is given up.
pub(crate) struct ForgottenLog {
    pub(crate) log: LogId,
    /// True if the log has ended thereby.
    pub(crate) is_abandoned: bool,
}

/// Reason why a member was not given up.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ForgetError {
    #[error("this node only reads the store; send the request to an ingester")]
    ReadOnly,
    #[error(
        "{0} is running, or has only just stopped; remove it once `tailwater cluster` shows it as away, which takes \
         up to 10 seconds"
    )]
    Running(String),
    #[error("no WAL is waiting for a member named {0}; `tailwater cluster` lists the members that are down")]
    Unknown(String),
    #[error("{0} is removed on this node, and on the others once the store has recorded it: {1}")]
    NotStored(String, RosterError),
    #[error("{0} still holds the block version back, because the store has not recorded the request; repeat it: {1}")]
    StillHoldsBack(String, tailwater_store::Error),
}

pub(crate) struct RosterSync {
    roster: watch::Sender<Roster>,
    file: tokio::sync::Mutex<RosterFile>,
    is_read_only: bool,
    pub(super) directory: Arc<Directory>,
    pub(super) membership: Arc<Membership>,
    own: Option<OwnLog>,
    /// True once the stored roster has listed the own log.
    is_registered: AtomicBool,
    /// Reason why the roster is not that of the cluster.
    pub(super) objection: Mutex<Option<String>>,
    /// True once the own log may accept pushes.
    has_entered: AtomicBool,
    /// Reason why the stored roster is unknown.
    unknown: Mutex<Option<String>>,
    /// Start of the last read that succeeded.
    read_at: watch::Sender<Option<Instant>>,
    freezes: Arc<Freezes>,
    lost_logs: watch::Sender<LostLogs>,
    /// Result of [`RosterSync::note_orphaned_copy`].
    orphaned_copy: Mutex<Option<String>>,
}

impl RosterSync {
    /// Starts the background task, which ends when the result is dropped.
    pub(super) fn start(
        roster: watch::Sender<Roster>,
        objects: Objects,
        cluster_id: String,
        directory: Arc<Directory>,
        membership: Arc<Membership>,
        own: Option<OwnLog>,
        clock: Arc<dyn Clock>,
    ) -> Arc<Self> {
        let sync = Arc::new(Self {
            roster,
            is_read_only: objects.read_only(),
            file: RosterFile::new(objects, cluster_id).into(),
            directory,
            membership,
            own,
            has_entered: AtomicBool::new(false),
            is_registered: AtomicBool::new(false),
            objection: Mutex::default(),
            unknown: Mutex::new(Some("the store has not responded yet".to_owned())),
            read_at: watch::Sender::default(),
            freezes: Freezes::watch(clock),
            lost_logs: watch::Sender::default(),
            orphaned_copy: Mutex::default(),
        });
        tokio::spawn(run(Arc::downgrade(&sync)));
        sync
    }

    /// Registers the own log, and waits until gossip has reached all members and the owners of all
    /// open logs. With `has_seeds`, it waits for at least one other member.
    pub(super) async fn enter(&self, has_seeds: bool) {
        self.has_entered.store(true, Ordering::Relaxed);
        let entered = async {
            self.sync_and_log().await;
            let knows_all = |members: &Arc<Members>| {
                let alive = || members.members.iter().filter(|member| member.alive);
                let roster = self.roster.borrow();
                let mut open = roster.iter().filter(|(_, entry)| entry.status == LogStatus::Open);
                let is_announced = |log| alive().any(|member| member.logs.contains(&log));
                let is_reached = members.members.iter().all(|m| m.alive || m.state == MemberState::Leaving);
                is_reached && (!has_seeds || alive().count() > 1) && open.all(|(log, _)| is_announced(log))
            };
            // The sender lives as long as the membership.
            drop(self.membership.members().wait_for(knows_all).await);
        };

        let _in_time = timeout(ENTER_TIMEOUT, entered).await;
    }

    /// Notes whether this node has a replica of a log whose owner is away. Must be called before
    /// the replicas are closed, which removes them from the directory.
    pub(crate) fn note_orphaned_copy(&self) {
        let Some(own) = &self.own else { return };
        let me = self.membership.me().name;
        let own_log = own.logs.current().log_id().to_string();
        let orphan = self.away_logs().into_iter().find(|away| away.log != own_log && away.running.contains(&me));
        let retired = own.logs.unflushed_retired().map(|log| log.to_string());
        *self.orphaned_copy.lock() = retired.or(orphan.map(|away| away.log));
    }

    /// Records the last state of the own log. Must be called after the log is closed.
    pub(super) async fn leave(&self) {
        let Some(own) = &self.own else { return };
        match own.logs.current().state(StateRequest::default()).await {
            // Another copy of a forked log may still have lines.
            Ok(state) if state.stored_through >= state.head && own.logs.current().fork().is_none() => {
                match &*self.orphaned_copy.lock() {
                    Some(log) => tracing::warn!(
                        %log,
                        "this node is leaving with a WAL replica whose owner is down; keep its data directory until \
                         the replica is flushed"
                    ),
                    None => tracing::info!("all lines of this node are in blocks; its data directory may be deleted"),
                }
                self.membership.set_flushed(Some(state.head));
            }
            _ => tracing::warn!(
                "this node is leaving with unflushed lines; keep its data directory. Queries warn about this node \
                 until the lines are flushed"
            ),
        }

        let _in_time = timeout(LEAVE_TIMEOUT, self.sync_and_log()).await;
    }

    /// Returns how far the directory can be trusted to list all logs.
    pub(crate) fn coverage(&self) -> LogCoverage {
        let objection = self.objection.lock().clone();
        if let Some(reason) = objection.or_else(|| hidden_original(&self.membership.members().borrow())) {
            return LogCoverage::Unknown(reason);
        }

        if self.unsettled_wake().is_some() {
            return LogCoverage::Unknown("this member was frozen, and has not read the WAL registry since".to_owned());
        }

        match &*self.unknown.lock() {
            Some(reason) => LogCoverage::Unknown(format!("the WAL registry cannot be read: {reason}")),
            None if self.roster.borrow().iter().next().is_none() => LogCoverage::Unverified,
            None => LogCoverage::Complete,
        }
    }

    /// Returns a future that ends once the stored roster has been read, or this object is dropped.
    pub(super) fn first_read(&self) -> impl Future<Output = ()> + Send + use<> {
        let mut reads = self.read_at.subscribe();
        async move { drop(reads.wait_for(Option::is_some).await) }
    }

    /// Waits briefly for the first read after a freeze.
    pub(super) async fn renew(&self) {
        let Some(woke_at) = self.unsettled_wake() else { return };
        let mut reads = self.read_at.subscribe();
        let _in_time = timeout_at(woke_at + RENEW_TIME, reads.wait_for(|read_at| *read_at >= Some(woke_at))).await;
    }

    /// Returns the end of a freeze during which logs may have begun that this member does not know.
    fn unsettled_wake(&self) -> Option<Instant> {
        let woke_at = self.freezes.woke_at()?;
        (*self.read_at.borrow() < Some(woke_at) && woke_at.elapsed() < WAKE_TIME).then_some(woke_at)
    }

    /// Returns true once the stored roster has listed the own log.
    pub(super) fn is_registered(&self) -> bool {
        self.is_registered.load(Ordering::Relaxed)
    }

    /// Lists a loss if no copy of a retired log has a batch that the store knows of. All of them
    /// are then older copies, or have lost their ends.
    pub(super) async fn check_awaited(&self, retired: &RetiredLog, catalog: &Catalog) {
        let Some(awaited) = retired.awaited() else { return };
        let log = retired.id();
        let status = self.roster.borrow().get(log).map(|entry| entry.status);
        let head = match status {
            Some(LogStatus::Flushed(head)) => head,
            Some(LogStatus::Open) => match self.directory.verified_state(log).await {
                Ok(state) if state.warnings.is_empty() => state.value.head,
                _ => return,
            },
            Some(LogStatus::Abandoned) => return retired.stop_awaiting(),
            None => return,
        };
        if head >= awaited || catalog.record_lost_end(log, SeqRange::new(head, awaited)).await.is_ok() {
            retired.stop_awaiting();
        }
    }

    /// Returns the roster, or `None` while the stored one is unknown.
    pub(crate) fn known_roster(&self) -> Option<Roster> {
        let is_known = self.unknown.lock().is_none();
        is_known.then(|| self.roster.borrow().clone())
    }

    pub(super) fn lost_logs(&self) -> watch::Receiver<LostLogs> {
        self.lost_logs.subscribe()
    }

    /// Tells tails of the logs that are given up. The stored roster must have been read, or they
    /// would later take its old losses for new ones.
    fn publish_lost_logs(&self) {
        let roster = self.roster.borrow();
        let abandoned = roster.iter().filter(|(_, entry)| entry.status == LogStatus::Abandoned);
        let lost = abandoned.map(|(log, entry)| LostLog::new(log, entry.generation, entry.revision));
        let current: LostLogs = Some(lost.collect());

        let has_changed = *self.lost_logs.borrow() != current;
        if has_changed {
            self.lost_logs.send_replace(current);
        }
    }

    pub(crate) fn away_logs(&self) -> Vec<AwayLog> {
        self.directory.away_logs()
    }

    /// Ends the wait for a name under which this member has held logs that it still has.
    pub(super) fn forget_former_name(&self, name: &str) {
        self.directory.forget_former_name(name);
    }

    /// Gives up a member that is away. Returns the logs that it had.
    pub(crate) async fn forget(&self, name: &str) -> Result<Vec<ForgottenLog>, ForgetError> {
        if self.is_read_only {
            return Err(ForgetError::ReadOnly);
        }

        let not_stored = |error| ForgetError::NotStored(name.to_owned(), error);
        let mut logs = BTreeSet::new();
        for _ in 0..MAX_ATTEMPTS {
            logs.extend(self.directory.forget(name));
            if logs.is_empty() {
                let is_alive = self.membership.members().borrow().get(name).is_some_and(|member| member.alive);
                let name = name.to_owned();
                return Err(if is_alive { ForgetError::Running(name) } else { ForgetError::Unknown(name) });
            }

            let synced = self.sync().await;
            if self.lost_logs.borrow().is_some() {
                // The member is given up on this node, even if the store is away.
                self.publish_lost_logs();
            }
            synced.map_err(not_stored)?;

            let outcome = |log: &LogId| {
                let entry = self.roster.borrow().get(*log).cloned()?;
                let is_settled = entry.forgotten.contains(name) || entry.status != LogStatus::Open;
                is_settled.then_some(ForgottenLog { log: *log, is_abandoned: entry.status == LogStatus::Abandoned })
            };
            if let Some(outcomes) = logs.iter().map(outcome).collect() {
                tracing::warn!(member = name, "a member was removed; queries no longer wait for its lines");
                return Ok(outcomes);
            }
            // A concurrent edit has replaced this one.
        }
        Err(not_stored(tailwater_store::Error::Conflict.into()))
    }

    /// Merges the stored roster into the local one, and stores the result.
    async fn sync(&self) -> Result<(), RosterError> {
        for attempt in 0..MAX_ATTEMPTS {
            if self.try_sync().await? {
                return Ok(());
            }
            sleep(race_delay(self.member_count(), attempt)).await;
        }
        Err(tailwater_store::Error::Conflict.into())
    }

    /// Makes one attempt at [`RosterSync::sync`]. Returns false if another member was first.
    async fn try_sync(&self) -> Result<bool, RosterError> {
        let mut file = self.file.lock().await;
        let started_at = Instant::now();
        if let Err(error) = file.read().await {
            let mut unknown = self.unknown.lock();
            // A roster that was read before stays in use while the store is away.
            if unknown.is_some() || !matches!(error, RosterError::Store(_)) {
                *unknown = Some(error.to_string());
            }
            return Err(error);
        }

        self.roster.send_if_modified(|roster| roster.merge(file.roster()));
        self.publish_lost_logs();
        // The directory must list the logs of the roster before it counts as complete.
        self.directory.on_roster_read();
        *self.unknown.lock() = None;
        self.read_at.send_replace(Some(started_at));

        self.update_own_entry().await;
        let mut is_stored = self.is_read_only || *self.roster.borrow() == *file.roster();
        if !is_stored {
            let roster = self.roster.borrow().clone();
            is_stored = file.write(roster).await?;
        }
        if self.own.as_ref().is_some_and(|own| file.roster().get(own.logs.current().log_id()).is_some()) {
            self.is_registered.store(true, Ordering::Relaxed);
        }
        Ok(is_stored)
    }

    /// Estimates the size of the cluster. At the start, the roster may know more than gossip.
    fn member_count(&self) -> u32 {
        let listed = self.membership.members().borrow().members.len();
        let owners = self.roster.borrow().iter().filter(|(_, entry)| entry.status == LogStatus::Open).count();
        u32::try_from(listed.max(owners)).unwrap_or(u32::MAX)
    }

    async fn sync_and_log(&self) -> bool {
        let result = self.sync().await;
        if let Err(error) = &result
            && let Some(suppressed) = FAILURES.allow()
        {
            tracing::warn!(%error, suppressed, "the WAL registry cannot be updated; retrying");
        }
        result.is_ok()
    }

    /// Returns true if the entry has changed.
    async fn update_own_entry(&self) -> bool {
        let Some(own) = &self.own else { return false };
        if !self.has_entered.load(Ordering::Relaxed) || own.logs.current().fork().is_some() {
            return false;
        }

        let state = own.logs.current().state(StateRequest::default()).await;
        let has_backlog = !state.is_ok_and(|state| state.stored_through >= state.head);
        let replicas = own.replicator.as_ref().and_then(Weak::upgrade).map(|replicator| replicator.state().replicas);

        let log = own.logs.current().log_id();
        let me = self.membership.me();
        // Only the roster ends a log, and an outage or a new store may have kept a retired one out
        // of it.
        let is_settled = me.state == MemberState::Active && self.unknown.lock().is_none();
        let retired = if is_settled { own.logs.offered() } else { Vec::new() };
        self.roster.send_if_modified(|roster| {
            let mut is_new = roster.register(log, &me);
            for log in retired.iter().map(|retired| retired.log_id()) {
                is_new |= roster.get(log).is_none() && roster.register(log, &me);
            }
            let edited = roster.edit(log, |entry| {
                entry.owner.clone_from(&me.name);
                entry.status = me.flushed.map_or(LogStatus::Open, LogStatus::Flushed);
                entry.holders = holders(&me.name, &entry.holders, replicas.as_deref(), has_backlog);
                entry.forgotten.retain(|name| *name != me.name && !replicas.iter().flatten().any(|r| r.node == *name));
            });
            is_new || edited
        })
    }
}

/// Describes a node whose clone has taken its name, and answers for its log from an older copy.
fn hidden_original(members: &Members) -> Option<String> {
    for original in members.namesakes.iter().filter(|namesake| namesake.flushed.is_none()) {
        let copies = members.get(&original.name).and_then(|clone| clone.logs.get(1..)).unwrap_or_default();
        if original.own_log().is_some_and(|log| copies.contains(&log)) {
            return Some(format!("two members named {} run on copies of one data directory", original.name));
        }
    }
    None
}

/// Returns the members that together have all acknowledged lines of the own log. `replicas` is
/// `None` without replication.
fn holders(
    me: &str,
    previous: &BTreeSet<String>,
    replicas: Option<&[ReplicaStatus]>,
    has_backlog: bool,
) -> BTreeSet<String> {
    let Some(replicas) = replicas else { return [me.to_owned()].into() };
    let mut holders: BTreeSet<_> = replicas.iter().map(|replica| replica.node.clone()).collect();
    if has_backlog && !replicas.iter().any(|replica| replica.up_to_date) {
        holders.extend(previous.iter().cloned());
        if previous.is_empty() {
            holders.insert(me.to_owned());
        }
    }
    holders
}

/// Returns the wait of a member that has lost a race for the object. It doubles twice.
fn race_delay(members: u32, attempt: usize) -> Duration {
    let longest = (BACKOFF_PER_MEMBER * members).clamp(MIN_BACKOFF, POLL_INTERVAL);
    with_jitter(longest / (4 >> attempt.min(2)))
}

async fn run(sync: Weak<RosterSync>) {
    let Some(first) = sync.upgrade() else { return };
    let mut members = first.membership.members();
    let mut roster = first.roster.subscribe();
    drop(first);

    let mut busy_until = Instant::now() + POLL_INTERVAL;
    let mut next_poll = Instant::now();
    let mut next_busy_poll = Instant::now();

    while let Some(sync) = sync.upgrade() {
        if members.has_changed().unwrap_or(false) {
            members.mark_unchanged();
            busy_until = Instant::now() + POLL_INTERVAL;
        }

        let has_new_entry = sync.update_own_entry().await;
        let has_ended_logs = sync.directory.end_flushed_orphans().await;
        let has_woken = sync.unsettled_wake().is_some();
        let is_urgent = has_woken || has_new_entry || has_ended_logs || !sync.directory.away_logs().is_empty();

        // Every member has the news of gossip, so one of many writes it soon.
        let now = Instant::now();
        let is_busy = now < busy_until || roster.has_changed().unwrap_or(false);
        if is_urgent || now >= next_poll || (is_busy && now >= next_busy_poll) {
            roster.mark_unchanged();
            let is_done = sync.sync_and_log().await || (sync.own.is_none() && sync.unknown.lock().is_none());
            next_poll = Instant::now() + if is_done { POLL_INTERVAL } else { Duration::ZERO };
            next_busy_poll = Instant::now() + with_jitter(POLL_TIME_PER_MEMBER * sync.member_count());
        }

        drop(sync);
        sleep(TICK).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wait_after_a_lost_race_grows_with_the_cluster() {
        for (members, attempt, longest) in [(3, 0, 25), (3, 9, 100), (500, 0, 1875), (500, 9, 7500), (9000, 9, 10_000)]
        {
            let delay = race_delay(members, attempt).as_millis();
            assert!((longest / 2..=longest).contains(&delay), "{delay} ms with {members} members");
        }
    }
}
