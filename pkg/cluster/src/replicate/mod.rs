//! Replication of this node's log: selects the nodes that keep replicas and writes to them.
//!
//! Invariants:
//! * Only the owner of the log selects nodes. It keeps `factor - 1` streams open while enough nodes
//!   of its shortlist are available. When a stream breaks or is stuck, the next candidate gets a
//!   replica at once, whatever gossip reports about the failed node.
//! * A working replica is replaced only if its node is leaving or sick, or if another node has been
//!   a better candidate for [`MIN_CANDIDATE_AGE`]. Its stream stays open until the new replica is
//!   up to date.
//! * A failed node is retried after an exponential backoff, or at once if it has restarted.
//! * While most nodes of a large cluster are joining, the first replica waits for them, for at most
//!   [`CROWDED_START_DELAY`] after this node has become active. Otherwise the first active node
//!   would get the replicas of all logs.

mod metrics;
mod placement;
mod progress;
mod stream;
mod transport;

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tailwater_model::{Backoff, LogId};
use tailwater_wire::peer::ReplicationSource;
use tokio::sync::watch;
use tokio::task::{AbortHandle, Id, JoinHandle, JoinSet};
use tokio::time::{Instant, MissedTickBehavior, interval};
use tracing::Instrument as _;

pub use self::metrics::ReplicatorMetrics;
pub(crate) use self::placement::possible_replicas;
use self::placement::{SHORTLIST_LENGTH, choose, shortlist};
pub use self::progress::ReplicaStatus;
use self::progress::ReplicationProgress;
use self::stream::{StreamEnd, write_replica};
pub use self::transport::{AckStream, RecordSink, ReplicaConnection, ReplicaTransport};
use crate::health::{Handicap, Trouble, Work};
use crate::member::{Member, MemberState, Members, ReplicaCount};

/// Time for which a node must have been a candidate without interruption before it replaces a
/// working replica. The backoff of a node is reset after a stream of this duration.
const MIN_CANDIDATE_AGE: Duration = Duration::from_secs(30);

/// Interval at which failed nodes are retried and the placement is checked.
const REFRESH_INTERVAL: Duration = Duration::from_millis(250);

/// Duration of a shortage of replicas after which it is logged. Streams that broke earlier than
/// this are not worth a warning either.
const SHORTAGE_LOG_DELAY: Duration = Duration::from_secs(2);

/// Time in which gossip reports the nodes that have become active together with this one.
const CROWDED_START_DELAY: Duration = Duration::from_secs(3);

const INITIAL_BACKOFF: Duration = Duration::from_millis(250);
const MAX_BACKOFF: Duration = Duration::from_secs(10);

/// State of the replication of a log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Replication {
    /// Intended number of copies, including the log itself.
    pub factor: usize,
    /// Number of replicas that must have a push before it is acknowledged.
    pub quorum: usize,
    /// Replicas with an open stream.
    pub replicas: Vec<ReplicaStatus>,
}

impl Replication {
    /// Counts the replicas.
    #[must_use]
    pub fn count(&self) -> ReplicaCount {
        let up_to_date = self.replicas.iter().filter(|replica| replica.up_to_date).count();
        ReplicaCount { up_to_date, wanted: self.factor.saturating_sub(1) }
    }
}

/// Replicates a log until it is dropped. Pushes then wait for a quorum in vain.
pub struct Replicator {
    factor: usize,
    progress: Arc<ReplicationProgress>,
    task: JoinHandle<()>,
}

impl Replicator {
    /// Starts replication. `factor` includes the log itself: with 1, the log has no replicas and
    /// pushes do not wait. Needs a runtime.
    #[must_use]
    pub fn start(
        source: Arc<dyn ReplicationSource>,
        members: watch::Receiver<Arc<Members>>,
        me: Member,
        transport: Arc<dyn ReplicaTransport>,
        factor: usize,
        metrics: ReplicatorMetrics,
    ) -> Self {
        // A majority of all copies, of which the owner's is one.
        let quorum = factor / 2;
        let progress = Arc::new(ReplicationProgress::new(Arc::clone(&source), quorum, metrics.clone()));
        let target_count = factor.saturating_sub(1);
        metrics.wanted.set(target_count as i64);
        let manager = ReplicaManager {
            source,
            me,
            transport,
            target_count,
            quorum,
            progress: Arc::clone(&progress),
            metrics,
            streams: JoinSet::new(),
            running: BTreeMap::new(),
            candidates: BTreeMap::new(),
            migration: None,
            shortage: None,
            active_since: None,
        };
        Self { factor, progress, task: tokio::spawn(manager.run(members)) }
    }

    /// Returns the progress of all replicas.
    #[must_use]
    pub fn state(&self) -> Replication {
        Replication { factor: self.factor, quorum: self.factor / 2, replicas: self.progress.replicas() }
    }
}

impl Drop for Replicator {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// History of a node that can keep replicas.
struct Candidate {
    generation: u64,
    /// Time since which the node has been a candidate without interruption.
    since: Instant,
    /// Earliest time of the next attempt after a failure.
    retry_at: Option<Instant>,
    backoff: Backoff,
}

/// Task that writes a replica.
struct RunningStream {
    member: Member,
    started_at: Instant,
    task: AbortHandle,
}

/// Background task of a [`Replicator`]: starts and stops replication streams.
struct ReplicaManager {
    source: Arc<dyn ReplicationSource>,
    me: Member,
    transport: Arc<dyn ReplicaTransport>,
    /// Intended number of replicas.
    target_count: usize,
    quorum: usize,
    progress: Arc<ReplicationProgress>,
    metrics: ReplicatorMetrics,
    streams: JoinSet<StreamEnd>,
    running: BTreeMap<Id, RunningStream>,
    /// By member name.
    candidates: BTreeMap<String, Candidate>,
    /// Old and new stream of a replica that moves to a better node.
    migration: Option<(Id, Id)>,
    /// Start of the current shortage of replicas, and whether it has been logged.
    shortage: Option<(Instant, bool)>,
    /// Time at which this node finished joining.
    active_since: Option<Instant>,
}

/// The members, and what follows from them for the log. It is computed once per change.
#[derive(Default)]
struct ClusterView {
    members: Arc<Members>,
    shortlist: Vec<Member>,
    /// True if most nodes of a large cluster are joining.
    is_crowded_start: bool,
}

impl ClusterView {
    fn new(log: LogId, me: &Member, members: Arc<Members>) -> Self {
        let ingesters = || members.members.iter().filter(|member| member.alive && member.role.ingests());
        let joining = ingesters().filter(|member| member.state == MemberState::Joining).count();

        Self {
            shortlist: shortlist(log, me, &members).into_iter().cloned().collect(),
            is_crowded_start: joining > SHORTLIST_LENGTH.max(ingesters().count() / 2),
            members,
        }
    }
}

/// Returns the least handicap that leaves an owner `count` of these nodes.
fn tolerated_handicap(owner: Option<&Member>, nodes: &[&Member], count: usize) -> Handicap {
    let mut handicaps: Vec<_> = nodes.iter().map(|node| node.handicap_for(owner, Work::Replicas)).collect();
    handicaps.sort_unstable();
    handicaps.get(count.saturating_sub(1)).copied().unwrap_or(Handicap::Unable)
}

impl ReplicaManager {
    async fn run(mut self, mut members: watch::Receiver<Arc<Members>>) {
        let mut refresh = interval(REFRESH_INTERVAL);
        refresh.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut has_sender = true;
        let progress = Arc::clone(&self.progress);
        let mut view = ClusterView::default();
        while self.target_count > 0 {
            tokio::select! {
                Some(ended) = self.streams.join_next_with_id() => match ended {
                    Ok((id, end)) => self.on_stream_end(id, &end),
                    // The task panicked. Streams that were stopped on purpose are no longer in
                    // `running`.
                    Err(error) => self.on_stream_end(error.id(), &StreamEnd { reason: error.to_string(), stuck: false }),
                },
                // The members no longer change once their sender is dropped.
                changed = members.changed(), if has_sender => has_sender = changed.is_ok(),
                () = progress.caught_up.notified() => {}
                _ = refresh.tick() => {}
            }
            let members = members.borrow_and_update().clone();
            if !Arc::ptr_eq(&members, &view.members) {
                view = ClusterView::new(self.source.log_id(), &self.me, members);
            }
            self.update(&view);
        }
    }

    fn on_stream_end(&mut self, id: Id, end: &StreamEnd) {
        let Some(RunningStream { member, started_at, .. }) = self.running.remove(&id) else { return };
        if self.migration.is_some_and(|(from, to)| from == id || to == id) {
            self.migration = None;
        }
        self.metrics.breaks.inc();
        if end.stuck {
            self.metrics.stuck.inc();
        }
        let now = Instant::now();
        if let Some(candidate) = self.candidates.get_mut(&member.name) {
            if now.duration_since(started_at) >= MIN_CANDIDATE_AGE {
                candidate.backoff.reset();
            }
            candidate.since = now;
            candidate.retry_at = Some(now + candidate.backoff.next_delay());
        }
        let (node, reason) = (&member.name, &end.reason);
        if now.duration_since(started_at) >= SHORTAGE_LOG_DELAY {
            tracing::warn!(%node, %reason, "a WAL replication stream broke; trying the next node");
        } else {
            // Every retry of a failing node ends here. The shortage itself is logged once.
            tracing::debug!(%node, %reason, "cannot create a WAL replica");
        }
    }

    fn update(&mut self, view: &ClusterView) {
        let now = Instant::now();
        let members = &*view.members;
        let candidates: Vec<&Member> = view.shortlist.iter().collect();
        self.update_candidates(now, &candidates);

        if members.get(&self.me.name).is_some_and(|me| me.state != MemberState::Joining) {
            self.active_since.get_or_insert(now);
        }
        let is_starting = self.active_since.is_none_or(|since| now.duration_since(since) < CROWDED_START_DELAY);
        if view.is_crowded_start && is_starting && self.running.is_empty() {
            self.log_shortage(now, members.members.len());
            return;
        }

        let me = members.get(&self.me.name);
        self.progress
            .set_patient(me.is_some_and(|me| me.has_trouble(Trouble::SlowLink) || me.has_trouble(Trouble::Replicas)));
        let mut ready: Vec<&Member> = candidates.iter().copied().filter(|member| self.is_ready(now, member)).collect();
        let tolerated = tolerated_handicap(me, &ready, self.target_count);
        ready.retain(|member| member.handicap_for(me, Work::Replicas) <= tolerated);

        let log = self.source.log_id();
        let zone = self.me.zone.clone();

        // A migration needs one stream more.
        let target_count = self.target_count + usize::from(self.migration.is_some());
        let missing = target_count.saturating_sub(self.running.len());
        let chosen: Vec<Member> = self.running.values().map(|running| running.member.clone()).collect();
        let chosen: Vec<&Member> = chosen.iter().collect();
        for member in choose(log, zone.as_deref(), &chosen, &ready, missing) {
            self.start_stream(now, member);
        }
        self.log_shortage(now, members.members.len());

        self.migrate(now, members, &ready, zone.as_deref(), tolerated);
    }

    /// Updates the history of all candidates.
    fn update_candidates(&mut self, now: Instant, members: &[&Member]) {
        self.candidates.retain(|name, candidate| {
            let is_candidate = members.iter().any(|member| member.name == *name);
            if !is_candidate {
                candidate.since = now;
            }
            // The backoff of a failed node outlives short interruptions of its candidacy.
            is_candidate || candidate.retry_at.is_some_and(|retry_at| retry_at + MAX_BACKOFF > now)
        });
        for member in members {
            let new_candidate = || Candidate {
                generation: member.generation,
                since: now,
                retry_at: None,
                backoff: Backoff::new(INITIAL_BACKOFF, MAX_BACKOFF),
            };
            let candidate = self.candidates.entry(member.name.clone()).or_insert_with(new_candidate);
            if candidate.generation != member.generation {
                *candidate = new_candidate();
            }
        }
    }

    /// Returns true unless the member has failed and its backoff has not passed.
    fn is_ready(&self, now: Instant, member: &Member) -> bool {
        let candidate = self.candidates.get(&member.name);
        candidate.and_then(|candidate| candidate.retry_at).is_none_or(|retry_at| retry_at <= now)
    }

    fn start_stream(&mut self, now: Instant, member: &Member) -> Id {
        let stream = write_replica(
            Arc::clone(&self.source),
            Arc::clone(&self.transport),
            self.me.name.clone(),
            member.clone(),
            Arc::clone(&self.progress),
            self.metrics.clone(),
        );
        let span = tracing::error_span!("replicate", log = %self.source.log_id(), peer = member.name);
        let task = self.streams.spawn(stream.instrument(span));
        let id = task.id();
        self.running.insert(id, RunningStream { member: member.clone(), started_at: now, task });
        id
    }

    /// Moves replicas to better nodes, one at a time.
    fn migrate(&mut self, now: Instant, members: &Members, ready: &[&Member], zone: Option<&str>, tolerated: Handicap) {
        if let Some((from, to)) = self.migration {
            let name = self.running.get(&to).map(|running| running.member.name.as_str());
            let replicas = self.progress.replicas();
            if replicas.iter().any(|replica| Some(replica.node.as_str()) == name && replica.up_to_date) {
                self.migration = None;
                self.stop_stream(from);
            }
            return;
        }
        if self.running.len() > self.target_count {
            // One stream too many is left when a migration ended early. The newest one is the least
            // proven.
            let newest = self.running.iter().max_by_key(|(_, running)| running.started_at).map(|(id, _)| *id);
            if let Some(newest) = newest {
                self.stop_stream(newest);
            }
            return;
        }
        if self.running.len() < self.target_count {
            return;
        }
        // A node that is silent in gossip keeps its replica while the stream works. A node that is
        // leaving or sick announces it.
        let me = members.get(&self.me.name);
        let must_move = |member: &Member| {
            members
                .get(&member.name)
                .is_some_and(|it| it.state == MemberState::Leaving || it.handicap_for(me, Work::Replicas) > tolerated)
        };
        let mut eligible: Vec<&Member> =
            self.running.values().map(|running| &running.member).filter(|member| !must_move(member)).collect();
        let is_urgent = eligible.len() < self.running.len();
        let is_stable = |member: &Member| {
            let since = self.candidates.get(&member.name).map(|candidate| candidate.since);
            since.is_some_and(|since| now.duration_since(since) >= MIN_CANDIDATE_AGE)
        };
        let is_running = |member: &Member| self.running.values().any(|running| running.member.name == member.name);
        eligible.extend(ready.iter().filter(|member| !is_running(member) && (is_urgent || is_stable(member))));
        let ideal = choose(self.source.log_id(), zone, &[], &eligible, self.target_count);
        let Some(better) = ideal.iter().find(|member| !is_running(member)) else { return };
        let rank = |running: &RunningStream| {
            let is_ideal = ideal.iter().any(|member| member.name == running.member.name);
            (!is_ideal).then(|| (must_move(&running.member), running.started_at))
        };
        let worst = self.running.iter().filter_map(|(id, running)| Some((rank(running)?, *id))).max();
        if let Some((_, from)) = worst {
            let better = Member::clone(better);
            self.metrics.moves.inc();
            let to = self.start_stream(now, &better);
            self.migration = Some((from, to));
        }
    }

    fn stop_stream(&mut self, id: Id) {
        if let Some(running) = self.running.remove(&id) {
            running.task.abort();
        }
    }

    /// Logs once when replicas have been missing for [`SHORTAGE_LOG_DELAY`], and once when enough
    /// replicas exist again.
    fn log_shortage(&mut self, now: Instant, member_count: usize) {
        let copies = self.progress.replicas().len();
        let missing = self.target_count.saturating_sub(copies);
        self.metrics.missing.set(missing as i64);
        if missing == 0 {
            if let Some((_, true)) = self.shortage.take() {
                tracing::info!(copies, "the WAL has enough replicas again");
            }
            return;
        }
        let (since, is_logged) = self.shortage.get_or_insert((now, false));
        if *is_logged || now.duration_since(*since) < SHORTAGE_LOG_DELAY {
            return;
        }
        *is_logged = true;
        if copies < self.quorum {
            tracing::warn!(
                copies,
                missing,
                known = member_count,
                "the WAL has too few replicas: pushes wait until more nodes are available"
            );
        } else {
            tracing::warn!(copies, missing, known = member_count, "the WAL has too few replicas");
        }
    }
}
