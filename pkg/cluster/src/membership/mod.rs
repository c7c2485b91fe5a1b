//! Cluster membership by gossip over UDP.
//!
//! Invariants:
//! * A member is listed once all its values have arrived. Members with invalid values are not
//!   listed, and no value causes a panic. With a [`Confirmer`], it must also have answered a call.
//! * This node is always listed as alive, in the state that it last announced. Of several other
//!   nodes with one name, a living one is listed, and of those the one that started last.
//! * A node with another store is no member, so two clusters that hear each other stay apart.
//! * A node that starts with a clock behind its last start takes a generation above the earlier
//!   one as soon as it hears of that.
//! * Liveness is a hint. A node without processor time may briefly appear dead, and a dead node
//!   appears alive for some seconds. Calls and streams decide which nodes are used; gossip only
//!   decides which are tried first.
//! * A silent node is listed as not alive for [`SILENT_MEMBER_TIMEOUT`], then forgotten. It is
//!   listed again when it returns.

mod auth;
mod cluster_filter;
mod confirm;
mod external;
mod keys;
mod metrics;
mod seeds;
mod udp;
mod view;

#[cfg(test)]
mod tests;

use std::collections::{HashMap, HashSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use chitchat::transport::{Socket, Transport};
use chitchat::{
    Chitchat, ChitchatConfig, ChitchatHandle, ChitchatId, FailureDetectorConfig, ProtocolVersion, spawn_chitchat,
};
use futures_util::future::{BoxFuture, OptionFuture};
use parking_lot::Mutex;
use tailwater_model::{Backoff, LogId, Seq, StoreId};
use tokio::sync::{Notify, mpsc, watch};
use tokio::task::JoinHandle;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep};

pub use self::auth::Secret;
use self::confirm::Confirmations;
pub use self::confirm::Confirmer;
pub(crate) use self::keys::describe;
pub use self::metrics::MembershipMetrics;
use self::view::NameConflict;
use crate::error::Error;
use crate::health::Health;
use crate::member::{Member, MemberState, Members, ReplicaCount, Role};

/// Time for which a silent node is listed. After half of it, the node is no longer passed on to
/// others.
const SILENT_MEMBER_TIMEOUT: Duration = Duration::from_secs(300);

/// Interval at which the members are read from the gossip library in addition to its notifications.
const REFRESH_INTERVAL: Duration = Duration::from_secs(1);

/// Maximum number of members to which changes of this node are sent at once. The others receive
/// them by gossip.
const MAX_DIRECT_UPDATES: usize = 64;

/// Number of gossip intervals for which a joining node counts as alive. The failure detector needs
/// up to two for a new node, which may accept pushes earlier.
const STARTING_INTERVALS: u32 = 3;

/// Number of gossip intervals for which a leaving node stays, so that its state spreads.
const LEAVE_INTERVALS: u32 = 3;

/// Upper bound of that time. The state is sent at once, so further rounds only repair lost packets.
const MAX_LEAVE_TIME: Duration = Duration::from_millis(600);

/// Time after which two running nodes with one name are reported. After a restart at another
/// address, some seconds pass until the old node is known to be dead.
const CONFLICT_LOG_DELAY: Duration = Duration::from_secs(10);

/// Time after the start within which a node raises its generation above that of a namesake. Later
/// the namesake is a newer node, which must win.
const RAISE_GENERATION_WINDOW: Duration = Duration::from_secs(10);

/// Phi at which the failure detector declares a node dead: silence as a multiple of the usual
/// interval between heartbeats.
const PHI_THRESHOLD: f64 = 8.0;

/// Gossip settings of this node, and the values that it announces.
#[derive(Clone, Debug)]
pub struct MembershipConfig {
    /// ID of the cluster. Messages of other clusters are ignored.
    pub cluster_id: String,
    /// Name of the node, unique in the cluster: 1 to 253 bytes without white space. It stays the
    /// same after a restart.
    pub name: String,
    /// Number that grows with every start: see [`generation`].
    pub generation: u64,
    /// Role of the node.
    pub role: Role,
    /// Availability zone.
    pub zone: Option<String>,
    /// Version of the program.
    pub version: String,
    /// Number of the newest version of blocks that the node reads.
    pub max_block_version: u32,
    /// True if the node can evaluate rules.
    pub has_ruler: bool,
    /// ID of the store, if it is known already.
    pub store: Option<StoreId>,
    /// URL of the HTTP API as other nodes reach it: `http://10.0.0.7:3100`.
    pub http: String,
    /// Address of the gRPC services as other nodes reach it.
    pub grpc: SocketAddr,
    /// Address on which gossip listens. Port 0 selects a free port.
    pub gossip_listen: SocketAddr,
    /// Address at which other nodes reach the gossip port, if it differs from the listen address.
    /// Port 0 means the port of the listen address.
    pub gossip_advertise: Option<SocketAddr>,
    /// Nodes to contact first, each as `host:port`. Names are resolved repeatedly and may have
    /// several addresses. The node itself may be among them.
    pub seeds: Vec<String>,
    /// Secret of the cluster. Without one, any host that reaches the gossip port can join.
    pub secret: Option<Secret>,
    /// Keeps strangers out where there is no secret: nodes are listed with the values it gets.
    pub confirmer: Option<Confirmer>,
    /// Interval between gossip rounds. Changes of this node are sent without waiting for one.
    pub gossip_interval: Duration,
}

/// Returns the generation of a node that starts now: nanoseconds since 1970.
#[must_use]
pub fn generation() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(1, |since| since.as_nanos() as u64)
}

/// Membership of this node. If it is dropped without [`Membership::leave`], the node falls silent.
pub struct Membership {
    me: watch::Sender<Member>,
    members: watch::Receiver<Arc<Members>>,
    gossip_addr: SocketAddr,
    interval: Duration,
    stop: Arc<Notify>,
    task: Mutex<Option<JoinHandle<()>>>,
}

impl Membership {
    /// Starts gossip over UDP. The node is [`MemberState::Joining`] and has no logs at first.
    ///
    /// # Errors
    /// The address cannot be listened on, or the name or the advertised address is invalid.
    pub async fn start(config: MembershipConfig, metrics: MembershipMetrics) -> Result<Arc<Self>, Error> {
        match config.secret.clone() {
            Some(secret) => {
                let (cluster, metrics_of_socket) = (config.cluster_id.clone(), metrics.clone());
                let transport = udp::AuthenticatedUdp { secret, cluster, metrics: metrics_of_socket };
                Self::start_with_transport(config, Arc::new(transport), metrics).await
            }
            None => Self::start_with_transport(config, Arc::new(udp::PlainUdp), metrics).await,
        }
    }

    /// Starts gossip over any transport. The transport is responsible for authentication.
    ///
    /// # Errors
    /// As [`Membership::start`].
    pub fn start_with_transport(
        config: MembershipConfig,
        transport: Arc<dyn Transport>,
        metrics: MembershipMetrics,
    ) -> BoxFuture<'static, Result<Arc<Self>, Error>> {
        Box::pin(async move {
            if !keys::is_valid_name(&config.name) {
                return Err(Error::Name { name: config.name });
            }
            let listen = config.gossip_listen;
            let failed = |error: anyhow::Error| Error::Gossip { listen, reason: format!("{error:#}") };
            let socket = transport.open(listen).await.map_err(failed)?;
            let gossip_addr = socket.local_addr().map_err(failed)?;
            let mut advertised = config.gossip_advertise.unwrap_or(gossip_addr);
            if advertised.port() == 0 {
                advertised.set_port(gossip_addr.port());
            }
            if advertised.ip().is_unspecified() {
                return Err(Error::Advertise { listen: advertised });
            }
            let me = Member {
                name: config.name.clone(),
                generation: config.generation,
                role: config.role,
                state: MemberState::Joining,
                zone: config.zone.clone(),
                version: config.version.clone(),
                protocol: crate::PROTOCOL_VERSION,
                max_block_version: config.max_block_version,
                http: config.http.clone(),
                grpc: config.grpc,
                gossip: advertised,
                logs: Vec::new(),
                flushed: None,
                store: config.store,
                lacks_store: false,
                health: None,
                tokens: None,
                replicas: None,
                floor: None,
                has_ruler: config.has_ruler,
                alive: true,
            };
            let (published, members) = watch::channel(Arc::new(Members::from(vec![me.clone()])));
            let me = watch::Sender::new(me);
            let stop = Arc::new(Notify::new());
            let interval = config.gossip_interval;
            let mut gossip = GossipTask {
                me: me.clone(),
                confirmations: config.confirmer.clone().map(Confirmations::new),
                config: Arc::new(config),
                transport,
                gossip_addr,
                published,
                metrics,
                stop: Arc::clone(&stop),
                updated: Arc::default(),
                starting: HashMap::new(),
                conflicts: Vec::new(),
                reported: HashSet::new(),
                may_raise_until: Some(Instant::now() + RAISE_GENERATION_WINDOW),
            };
            let handle = gossip.open(socket).await.map_err(failed)?;
            let task = tokio::spawn(async move { gossip.run(handle).await });
            Ok(Arc::new(Self { me, members, gossip_addr, interval, stop, task: Mutex::new(Some(task)) }))
        })
    }

    /// Returns all members, and notifies of changes.
    #[must_use]
    pub fn members(&self) -> watch::Receiver<Arc<Members>> {
        self.members.clone()
    }

    /// Returns this node as it is announced now.
    #[must_use]
    pub fn me(&self) -> Member {
        self.me.borrow().clone()
    }

    /// Returns this node as it is announced, and notifies of changes.
    #[must_use]
    pub fn watch_me(&self) -> watch::Receiver<Member> {
        self.me.subscribe()
    }

    /// Announces the state of this node. Up to 64 members receive it at once, the others within a
    /// few gossip intervals.
    pub fn set_state(&self, state: MemberState) {
        self.me.send_if_modified(|me| std::mem::replace(&mut me.state, state) != state);
    }

    /// Announces the logs that this node can read, its own first. Logs after the first 1024 are
    /// left out.
    pub fn set_logs(&self, mut logs: Vec<LogId>) {
        logs.truncate(keys::MAX_LOGS);
        self.me.send_if_modified(|me| {
            let changed = me.logs != logs;
            me.logs = logs;
            changed
        });
    }

    /// Announces the last batch of this node's log while that takes no pushes and is all in blocks.
    pub fn set_flushed(&self, head: Option<Seq>) {
        self.me.send_if_modified(|me| std::mem::replace(&mut me.flushed, head) != head);
    }

    /// Announces the ID of this node's store.
    pub fn set_store(&self, store: StoreId) {
        self.me.send_if_modified(|me| me.store.replace(store) != Some(store));
    }

    /// Announces whether this node is unable to write to the store.
    pub fn set_lacks_store(&self, lacks_store: bool) {
        self.me.send_if_modified(|me| std::mem::replace(&mut me.lacks_store, lacks_store) != lacks_store);
    }

    /// Announces the digest of this node's tokens file.
    pub fn set_tokens(&self, digest: String) {
        self.me.send_modify(|me| me.tokens = Some(digest));
    }

    /// Announces the state of the replicas of this node's log.
    pub fn set_replicas(&self, count: ReplicaCount) {
        self.me.send_if_modified(|me| me.replicas.replace(count) != Some(count));
    }

    /// Announces the [floor](crate::subsets) of this node's log.
    pub fn set_floor(&self, floor: u64) {
        self.me.send_if_modified(|me| me.floor.replace(floor) != Some(floor));
    }

    /// Announces the health of this node.
    pub fn set_health(&self, health: &Health) {
        self.me.send_if_modified(|me| me.health.replace(health.clone()).as_ref() != Some(health));
    }

    /// Returns the address on which gossip listens.
    #[must_use]
    pub fn gossip_addr(&self) -> SocketAddr {
        self.gossip_addr
    }

    /// Announces that the node is leaving, waits until this has spread, and stops gossip.
    pub async fn leave(&self) {
        self.set_state(MemberState::Leaving);
        sleep((self.interval * LEAVE_INTERVALS).min(MAX_LEAVE_TIME)).await;
        self.stop.notify_one();
        let task = self.task.lock().take();
        if let Some(task) = task {
            // The task ends by itself. If it was aborted or has panicked, gossip has stopped as
            // well.
            let _ = task.await;
        }
    }
}

impl Drop for Membership {
    fn drop(&mut self) {
        if let Some(task) = self.task.lock().take() {
            task.abort();
        }
    }
}

/// Background task of a [`Membership`].
struct GossipTask {
    config: Arc<MembershipConfig>,
    transport: Arc<dyn Transport>,
    gossip_addr: SocketAddr,
    me: watch::Sender<Member>,
    published: watch::Sender<Arc<Members>>,
    metrics: MembershipMetrics,
    stop: Arc<Notify>,
    /// Notified when values of other nodes have arrived.
    updated: Arc<Notify>,
    /// `None` if gossip is trusted.
    confirmations: Option<Confirmations>,
    /// Nodes that were seen joining, with the time of discovery.
    starting: HashMap<ChitchatId, Instant>,
    /// Names that several running nodes have, with the time of discovery.
    conflicts: Vec<(NameConflict, Instant)>,
    /// Conflicts that have been logged.
    reported: HashSet<NameConflict>,
    /// `None` once the generation has been raised, so that two running namesakes do not compete.
    may_raise_until: Option<Instant>,
}

/// Reason why gossip has ended.
enum GossipEnd {
    Stopped,
    Failed,
    /// An earlier start of this node had this higher generation.
    Superseded(u64),
}

impl GossipTask {
    async fn open(&self, socket: Box<dyn Socket>) -> anyhow::Result<ChitchatHandle> {
        let me = self.me.borrow().clone();
        let interval = self.config.gossip_interval;
        let config = ChitchatConfig {
            chitchat_id: ChitchatId::new(me.name.as_str(), me.generation, me.gossip),
            cluster_id: self.config.cluster_id.clone(),
            gossip_interval: interval,
            listen_addr: self.gossip_addr,
            // `seeds` contacts the seeds instead: the library resolves their names too rarely.
            seed_nodes: Vec::new(),
            failure_detector_config: FailureDetectorConfig {
                phi_threshold: PHI_THRESHOLD,
                initial_interval: interval,
                dead_node_grace_period: SILENT_MEMBER_TIMEOUT,
                ..FailureDetectorConfig::default()
            },
            // No key is ever deleted.
            marked_for_deletion_grace_period: SILENT_MEMBER_TIMEOUT,
            catchup_callback: None,
            extra_liveness_predicate: None,
            protocol_version: ProtocolVersion::V0,
        };
        let transport = cluster_filter::OpenedTransport::new(
            socket,
            self.config.cluster_id.clone(),
            self.metrics.clone(),
            Arc::clone(&self.updated),
        );
        spawn_chitchat(config, keys::encode(&me), &transport).await
    }

    /// Gossips until it is stopped. After a failure, gossip restarts with a newer generation.
    async fn run(&mut self, mut handle: ChitchatHandle) {
        let mut backoff = Backoff::new(Duration::from_millis(200), Duration::from_secs(10));
        loop {
            let started_at = Instant::now();
            let above = match self.serve(&handle).await {
                GossipEnd::Stopped => {
                    // Errors of the gossip loop were logged when they occurred.
                    let _ = handle.shutdown().await;
                    return;
                }
                GossipEnd::Failed => {
                    self.metrics.restarts.inc();
                    0
                }
                GossipEnd::Superseded(generation) => {
                    tracing::warn!(
                        "the clock is behind the last start of a node with this name; announcing a later start"
                    );
                    generation
                }
            };
            let _ = handle.shutdown().await;
            if started_at.elapsed() > Duration::from_secs(60) {
                backoff.reset();
            }
            handle = loop {
                sleep(backoff.next_delay()).await;
                self.me.send_modify(|me| me.generation = generation().max(me.generation.max(above).saturating_add(1)));
                let opened = match self.transport.open(self.gossip_addr).await {
                    Ok(socket) => self.open(socket).await,
                    Err(error) => Err(error),
                };
                match opened {
                    Ok(handle) => break handle,
                    Err(error) => tracing::error!(reason = format!("{error:#}"), "gossip cannot continue; retrying"),
                }
            };
        }
    }

    /// Runs until gossip ends.
    async fn serve(&mut self, handle: &ChitchatHandle) -> GossipEnd {
        let mut live = handle.with_chitchat(|gossip| gossip.live_nodes_watcher()).await;
        let mut me = self.me.subscribe();
        let (isolated, is_isolated) = watch::channel(true);
        let (contact_sender, mut contacts) = mpsc::channel(1);
        let seeds = seeds::run(self.config.seeds.clone(), self.me.borrow().gossip, is_isolated, contact_sender);
        tokio::pin!(seeds);
        let mut resolves_seeds = !self.config.seeds.is_empty();
        let ended = handle.termination_watcher();
        tokio::pin!(ended);
        let mut refresh = interval(REFRESH_INTERVAL);
        refresh.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let (stop, updated) = (Arc::clone(&self.stop), Arc::clone(&self.updated));
        let mut greeted = HashSet::new();
        // After a restart, the current values may be newer than those with which gossip started.
        me.mark_changed();
        loop {
            let targets = tokio::select! {
                () = stop.notified() => return GossipEnd::Stopped,
                ended = &mut ended => {
                    let reason = ended.err().map_or_else(|| "it ended".to_owned(), |error| format!("{error:#}"));
                    tracing::error!(%reason, "gossip failed; restarting it");
                    return GossipEnd::Failed;
                }
                // The sender lives as long as `self`.
                _ = me.changed() => {
                    let me = me.borrow_and_update().clone();
                    self.publish_self(handle, &me).await
                }
                // If gossip has ended, `ended` reports it.
                Ok(()) = live.changed() => Vec::new(),
                () = updated.notified() => {
                    // A joining node introduces itself to each node that it hears of.
                    let me = self.me.borrow().clone();
                    let is_new = me.state == MemberState::Joining && greeted.len() < MAX_DIRECT_UPDATES;
                    let known = if is_new { self.publish_self(handle, &me).await } else { Vec::new() };
                    known.into_iter().filter(|address| greeted.insert(*address)).collect()
                }
                () = &mut seeds, if resolves_seeds => {
                    resolves_seeds = false;
                    Vec::new()
                }
                Some(addresses) = contacts.recv() => addresses,
                Some(()) = OptionFuture::from(self.confirmations.as_mut().map(Confirmations::next_answer)) => Vec::new(),
                _ = refresh.tick() => Vec::new(),
            };
            let own_address = self.me.borrow().gossip;
            for to in targets.into_iter().filter(|to| *to != own_address) {
                // If gossip has ended, `ended` reports it.
                let _ = handle.gossip(to);
            }
            live.mark_unchanged();
            let (members, own_generation) = self.refresh_members(handle).await;
            isolated.send_replace(members < 2);
            if own_generation > self.me.borrow().generation
                && self.may_raise_until.take().is_some_and(|until| Instant::now() < until)
            {
                return GossipEnd::Superseded(own_generation);
            }
        }
    }

    /// Writes the values of this node that can change. Returns the members that should receive them
    /// at once.
    async fn publish_self(&self, handle: &ChitchatHandle, me: &Member) -> Vec<SocketAddr> {
        let update = |gossip: &mut Chitchat| {
            keys::write_changes(me, gossip.self_node_state());
            let own_id = gossip.self_chitchat_id();
            let live: HashSet<_> = gossip.live_nodes().collect();
            let others = gossip.node_states().keys().filter(|id| *id != own_id);
            others.map(|id| (!live.contains(id), id.gossip_advertise_addr)).collect::<Vec<_>>()
        };
        let mut targets = handle.with_chitchat(update).await;
        fastrand::shuffle(&mut targets);
        // Silent nodes come last. They include nodes that are known for less than a round.
        targets.sort_by_key(|(is_silent, _)| *is_silent);
        targets.into_iter().take(MAX_DIRECT_UPDATES).map(|(_, address)| address).collect()
    }

    /// Publishes the members that gossip lists. Returns the number of living ones, and the highest
    /// generation of this node's name.
    async fn refresh_members(&mut self, handle: &ChitchatHandle) -> (usize, u64) {
        let me = self.me.borrow().clone();
        let (starting, grace) = (&mut self.starting, self.config.gossip_interval * STARTING_INTERVALS);
        let confirmations = &mut self.confirmations;
        let view = handle
            .with_chitchat(|gossip| {
                starting.retain(|id, _| gossip.node_state(id).is_some());
                for (id, state) in gossip.node_states() {
                    if state.get(keys::STATE) == Some("joining") {
                        starting.entry(id.clone()).or_insert_with(Instant::now);
                    }
                }
                let new = starting.iter().filter(|(_, since)| since.elapsed() < grace).map(|(id, _)| id);
                let live: HashSet<_> = gossip.live_nodes().chain(new).collect();
                if let Some(confirmations) = confirmations.as_mut() {
                    confirmations.retain(|id| gossip.node_state(id).is_some());
                }
                view::view(gossip.node_states().iter(), &live, &me, confirmations.as_mut())
            })
            .await;
        let alive = view.members.members.iter().filter(|member| member.alive).count();
        self.metrics.alive.set(alive as i64);
        self.metrics.silent.set((view.members.members.len() - alive) as i64);
        self.metrics.unready.set(view.unready as i64);
        self.metrics.unconfirmed.set(view.unconfirmed as i64);
        self.log_conflicts(view.conflicts);
        let changed = self.published.send_if_modified(|published| {
            let changed = **published != view.members;
            if changed {
                *published = Arc::new(view.members);
            }
            changed
        });
        if changed {
            self.metrics.changes.inc();
        }
        (alive, view.own_generation)
    }

    fn log_conflicts(&mut self, conflicts: Vec<NameConflict>) {
        let now = Instant::now();
        self.conflicts.retain(|(previous, _)| conflicts.contains(previous));
        for conflict in conflicts {
            if !self.conflicts.iter().any(|(previous, _)| *previous == conflict) {
                self.conflicts.push((conflict, now));
            }
        }
        self.reported.retain(|previous| self.conflicts.iter().any(|(conflict, _)| conflict == previous));
        for (conflict, since) in &self.conflicts {
            if *since + CONFLICT_LOG_DELAY <= now && self.reported.insert(conflict.clone()) {
                let NameConflict { name, used, ignored } = conflict;
                tracing::error!(%name, %used, %ignored, "two running nodes have the same name; the one that started last is used");
            }
        }
        self.metrics.conflicts.set(self.reported.len() as i64);
    }
}
