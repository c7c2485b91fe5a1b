//! This process as a member of a cluster.
//!
//! [`join()`] turns the [`JoinOptions`] of the process into [`ClusterHandles`], with which the rest
//! of the process uses the cluster. No other module depends on how members find and call each
//! other.

mod addresses;
pub(crate) mod committers;
mod connections;
mod ended_logs;
pub(crate) mod forward;
mod freezes;
pub(crate) mod health;
mod join;
mod log_set;
pub(crate) mod maintenance;
pub(crate) mod members_page;
pub(crate) mod peer_service;
pub(crate) mod peers;
pub(crate) mod push_targets;
mod replica_wait;
mod roster_file;
pub(crate) mod roster_sync;
mod slice_members;
pub(crate) mod standing;
mod subsets_file;
mod subsets_sync;
#[cfg(test)]
mod tests;

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{BoxFuture, OptionFuture};
use futures_util::stream::{BoxStream, StreamExt as _, TryStreamExt as _};
use parking_lot::Mutex;
use prometheus_client::registry::Registry;
use serde_json::Value;
use tailwater_cluster::health::{Health, MemberClock};
use tailwater_cluster::rpc::{Connect, Incoming};
use tailwater_cluster::subsets::Admitted;
use tailwater_cluster::{Member, MemberState, Members, Membership, MembershipConfig, MembershipMetrics, Quotas, Role};
use tailwater_config::{Config, Secret, Target};
use tailwater_ingester::{Ingester, OwnLogs};
use tailwater_memory::Budget;
use tailwater_model::{LogId, StoreId, TenantId};
use tailwater_querier::LogSet;
use tailwater_store::block::BlockVersion;
use tailwater_store::block_reader::BlockReader;
use tailwater_store::objects::Objects;
use tailwater_wire::log::LogReader as _;
use tailwater_wire::peer::{FlushOutcome, PeerService};
use tokio::net::TcpListener;
use tokio::sync::watch;

pub(crate) use self::addresses::{machine_name, node_name};
use self::connections::{Dialer, IncomingConnections};
pub(crate) use self::join::join;
use self::replica_wait::ReplicaWait;
pub use self::roster_file::open_logs;
use self::roster_sync::RosterSync;
use self::subsets_sync::{SubsetSettings, SubsetsSync};
use crate::Error;
use crate::access::SendKeys;
use crate::http::listener::bind;
use crate::sessions::SendRecords;
use crate::storage::Storage;
use crate::tls::{self, Certificates};

/// Time limit for leaving the cluster.
pub(crate) const LEAVE_TIMEOUT: Duration = Duration::from_secs(3);

/// Largest number of other nodes that are named to a client.
const MAX_ALTERNATIVES: usize = 16;

/// The way to join a cluster: [`join()`], or a fake in tests.
pub(crate) type JoinFn =
    Box<dyn FnOnce(JoinOptions, Arc<dyn PeerService>) -> BoxFuture<'static, Result<ClusterHandles, Error>> + Send>;

/// The way to start gossip: [`Membership::start`], or a stand-in in simulations.
pub(crate) type StartGossip = Box<
    dyn FnOnce(
            MembershipConfig,
            MembershipMetrics,
        ) -> BoxFuture<'static, Result<Arc<Membership>, tailwater_cluster::Error>>
        + Send,
>;

/// Makes the member at a gRPC address flush. The result is `None` if its release lacks that call.
pub(crate) type RequestFlush =
    Box<dyn Fn(SocketAddr) -> BoxFuture<'static, Result<Option<FlushOutcome>, String>> + Send + Sync>;

/// Passes a request to the ruler of the member at a gRPC address.
pub(crate) type AskRuler = Arc<dyn Fn(SocketAddr, Bytes) -> BoxFuture<'static, Result<Bytes, String>> + Send + Sync>;

/// Passes a [`crate::inspect::Call`] to a member. The answer is `None` if its release is too old.
pub(crate) type Inspect =
    Box<dyn Fn(SocketAddr, Bytes) -> BoxFuture<'static, Result<Option<Bytes>, String>> + Send + Sync>;

/// The properties and components of a process that joins a cluster.
pub(crate) struct JoinOptions {
    pub(crate) cluster_id: String,
    /// Node name of this process.
    pub(crate) name: String,
    pub(crate) role: Role,
    pub(crate) zone: Option<String>,
    /// URL at which others reach the HTTP server.
    pub(crate) http: String,
    /// Address at which others reach the gRPC server.
    pub(crate) grpc: SocketAddr,
    /// Local address of gossip. The port is never 0.
    pub(crate) gossip_listen: SocketAddr,
    /// Address at which others reach gossip.
    pub(crate) gossip_advertise: SocketAddr,
    /// `host:port` of members to contact first.
    pub(crate) seeds: Vec<String>,
    /// The secret that authenticates gossip and calls.
    pub(crate) secret: Option<Secret>,
    /// True if calls without a proof of the secret are refused.
    pub(crate) has_access_control: bool,
    /// True if this process runs rules.
    pub(crate) has_ruler: bool,
    pub(crate) gossip_interval: Duration,
    /// Number of members that store each log.
    pub(crate) replication_factor: usize,
    /// True if queries may return partial results with a warning.
    pub(crate) allow_partial: bool,
    pub(crate) clock: Arc<MemberClock>,
    /// The ingester of this process, if it has one.
    pub(crate) ingester: Option<Arc<Ingester>>,
    /// Its logs, unless lines are in memory only.
    pub(crate) logs: Option<Arc<OwnLogs>>,
    /// ID of the store, if it is known already.
    pub(crate) store: Option<StoreId>,
    /// The reader of blocks, and their store. `None` if lines are in memory only.
    pub(crate) blocks: Option<(BlockReader, Objects)>,
    /// The part of this process in the limits of the cluster.
    pub(crate) quotas: Option<Arc<Quotas>>,
    /// Memory for the reads of other members.
    pub(crate) read_memory: Option<Arc<Budget>>,
    /// `None` if this process takes no part in subsets.
    pub(crate) subset_settings: Option<SubsetSettings>,
    /// `None` if the health of this process does not concern its pushes.
    pub(crate) push_path: Option<health::PushPath>,
    /// Services for clients on the gRPC port.
    pub(crate) client_routes: axum::Router,
    /// Incoming gRPC connections.
    pub(crate) incoming: BoxStream<'static, io::Result<Incoming>>,
    /// Opens connections to other members.
    pub(crate) dialer: Arc<dyn Connect>,
    /// True if a called member must have a valid certificate.
    pub(crate) verifies_members: bool,
    pub(crate) start_gossip: StartGossip,
}

/// The cluster as seen by a process that has joined it.
pub(crate) struct ClusterHandles {
    /// The known members.
    pub(crate) members: watch::Receiver<Arc<Members>>,
    /// All logs of the cluster.
    pub(crate) nodes: Arc<dyn LogSet>,
    /// `None` if lines are in memory only.
    pub(crate) roster: Option<Arc<RosterSync>>,
    /// `None` if lines are in memory only.
    pub(crate) subsets: Option<Arc<SubsetsSync>>,
    /// The members to which pushes can be forwarded.
    pub(crate) push_targets: forward::PushTargets,
    /// Sends records of sessions and agents.
    pub(crate) send_records: SendRecords,
    /// Sends the keys that verify cookies.
    pub(crate) send_keys: SendKeys,
    pub(crate) send_commit: committers::SendCommit,
    pub(crate) request_flush: RequestFlush,
    pub(crate) ask_ruler: AskRuler,
    pub(crate) inspect: Inspect,
    /// Announces the state of this process.
    pub(crate) set_state: Box<dyn Fn(MemberState) + Send + Sync>,
    /// Announces the digest of the tokens file.
    pub(crate) set_tokens: Box<dyn Fn(String) + Send + Sync>,
    /// Leaves the cluster, then stops serving other members. Must complete within
    /// [`LEAVE_TIMEOUT`].
    pub(crate) leave: Box<dyn Fn() -> BoxFuture<'static, ()> + Send + Sync>,
    /// The state of replication, for operators.
    pub(crate) replication_state: Option<Box<dyn Fn() -> Value + Send + Sync>>,
    /// Registers the metrics of all cluster components.
    pub(crate) register_metrics: Box<dyn FnOnce(&mut Registry) + Send>,
}

/// The identity of this process in the cluster.
#[derive(Clone, Debug)]
pub(crate) struct LocalMember {
    pub(crate) cluster_id: String,
    /// Node name of this process.
    pub(crate) name: String,
    /// Number of members that store each log.
    pub(crate) replication_factor: usize,
    /// Local address of gRPC.
    pub(crate) grpc: SocketAddr,
    /// Local address of gossip.
    pub(crate) gossip: SocketAddr,
}

/// The cluster, as used by the request handlers.
pub(crate) struct Cluster {
    pub(crate) local: LocalMember,
    pub(crate) members: watch::Receiver<Arc<Members>>,
    pub(crate) replication_state: Option<Box<dyn Fn() -> Value + Send + Sync>>,
    /// `None` if lines are in memory only.
    pub(crate) roster: Option<Arc<RosterSync>>,
    subsets: Option<Arc<SubsetsSync>>,
    pub(crate) send_records: SendRecords,
    pub(crate) send_keys: SendKeys,
    send_commit: committers::SendCommit,
    pub(crate) request_flush: RequestFlush,
    pub(crate) ask_ruler: AskRuler,
    pub(crate) inspect: Inspect,
    replica_wait: Mutex<ReplicaWait>,
    set_state: Box<dyn Fn(MemberState) + Send + Sync>,
    set_tokens: Box<dyn Fn(String) + Send + Sync>,
    leave: Box<dyn Fn() -> BoxFuture<'static, ()> + Send + Sync>,
}

impl JoinOptions {
    /// Binds the gRPC address and determines the announced addresses. `http` is the address on
    /// which HTTP listens.
    ///
    /// # Errors
    /// An address cannot be bound or resolved, or a secret or certificate cannot be read.
    pub(crate) async fn from_config(
        config: &Config,
        clock: Arc<MemberClock>,
        http: SocketAddr,
        certificates: &Certificates,
        storage: &Storage,
        client_routes: axum::Router,
        has_ruler: bool,
    ) -> Result<(Self, LocalMember), Error> {
        let host = match config.server.grpc_listen_address.as_str() {
            "" => &config.server.http_listen_address,
            host => host,
        };
        let port = config.server.grpc_listen_port.unwrap_or(tailwater_config::ServerConfig::DEFAULT_GRPC_PORT);
        let listener: TcpListener = bind(host, port).await?;
        let grpc = listener.local_addr().map_err(|error| Error::Cluster(error.to_string()))?;

        let tls = tls::load_server("gRPC", &config.server.grpc_tls, tls::ALPN_GRPC).map_err(Error::tls)?;
        let calls =
            tls::load_client("calls to other members", &config.cluster.tls, tls::ALPN_GRPC).map_err(Error::tls)?;
        certificates.add(tls.as_ref());
        certificates.add(calls.as_ref());
        let dialer = Dialer::new(calls, &config.cluster.tls.server_name).map_err(Error::tls)?;

        let ingester = storage.ingester.clone();
        // The roster knows a retired log by the name of its member, so that must stay.
        let first_log = storage.logs.as_ref().map(|logs| logs.ties().first_log());
        let own_log = first_log.or(ingester.as_ref().map(|ingester| ingester.log_id()));
        let reached = addresses::AdvertisedAddresses::find(config, http, grpc).await?;
        let options = Self {
            cluster_id: config.memberlist.cluster_label.clone(),
            name: node_name(config, own_log, http.port()),
            role: match config.target {
                Target::All => Role::All,
                Target::Ingester => Role::Ingester,
                Target::Querier => Role::Querier,
            },
            zone: Some(config.common.instance_availability_zone.clone()).filter(|zone| !zone.is_empty()),
            http: reached.http,
            grpc: reached.grpc,
            gossip_listen: reached.gossip_listen,
            gossip_advertise: reached.gossip_advertise,
            seeds: config.memberlist.join_members.clone(),
            secret: addresses::secret(config)?,
            has_access_control: config.auth.is_on(),
            has_ruler,
            gossip_interval: config.cluster.gossip_interval,
            replication_factor: config.common.replication_factor,
            allow_partial: config.querier.allow_partial,
            clock,
            ingester,
            logs: storage.logs.clone(),
            store: storage.identity().and_then(|identity| identity.known()),
            blocks: storage.history.clone().zip(storage.objects().cloned()),
            quotas: None,
            read_memory: None,
            subset_settings: None,
            push_path: None,
            client_routes,
            incoming: IncomingConnections::new(listener, tls)
                .map_ok(|stream| Incoming { peer: stream.peer_addr(), io: Box::new(stream) })
                .boxed(),
            verifies_members: dialer.verifies_members(),
            dialer: Arc::new(dialer),
            start_gossip: Box::new(|config, metrics| Box::pin(Membership::start(config, metrics))),
        };

        let local = LocalMember {
            cluster_id: options.cluster_id.clone(),
            name: options.name.clone(),
            replication_factor: options.replication_factor,
            grpc,
            gossip: options.gossip_listen,
        };
        Ok((options, local))
    }

    /// The id of this process's own log.
    pub(crate) fn own_log(&self) -> Option<LogId> {
        self.ingester.as_ref().map(|ingester| ingester.log_id())
    }

    /// The initial gossip state of this process. `generation` must increase with every start.
    pub(crate) fn member(&self, generation: u64) -> Member {
        Member {
            name: self.name.clone(),
            generation,
            role: self.role,
            state: MemberState::Joining,
            zone: self.zone.clone(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            protocol: tailwater_cluster::PROTOCOL_VERSION,
            max_block_version: BlockVersion::NEWEST.number(),
            http: self.http.clone(),
            grpc: self.grpc,
            gossip: self.gossip_advertise,
            logs: self.own_log().into_iter().collect(),
            flushed: None,
            store: self.store,
            lacks_store: false,
            health: Some(Health::default()),
            tokens: None,
            replicas: None,
            floor: None,
            has_ruler: self.has_ruler,
            alive: true,
        }
    }
}

impl Cluster {
    /// Splits `handles` into the logs for the querier, the targets for forwarded pushes, and the
    /// rest.
    pub(crate) fn new(
        local: LocalMember,
        handles: ClusterHandles,
        registry: &mut Registry,
    ) -> (Self, Arc<dyn LogSet>, forward::PushTargets) {
        let ClusterHandles {
            members,
            nodes,
            roster,
            subsets,
            push_targets,
            send_records,
            send_keys,
            send_commit,
            request_flush,
            ask_ruler,
            inspect,
            set_state,
            set_tokens,
            leave,
            replication_state,
            register_metrics,
        } = handles;
        register_metrics(registry);
        if let Some(subsets) = &subsets {
            subsets.register_metrics(registry);
        }

        let cluster = Self {
            local,
            members,
            replication_state,
            roster,
            subsets,
            send_records,
            send_keys,
            send_commit,
            request_flush,
            ask_ruler,
            inspect,
            set_state,
            set_tokens,
            leave,
            replica_wait: Mutex::default(),
        };
        (cluster, nodes, push_targets)
    }

    /// Announces the state of this process.
    pub(crate) fn set_state(&self, state: MemberState) {
        (self.set_state)(state);
    }

    /// Announces the digest of the tokens file.
    pub(crate) fn set_tokens(&self, digest: String) {
        (self.set_tokens)(digest);
    }

    /// Prepares for the first push and query: see [`RosterSync::enter`].
    pub(crate) async fn enter(&self, has_seeds: bool) {
        let roster = OptionFuture::from(self.roster.as_ref().map(|roster| roster.enter(has_seeds)));
        let subsets = OptionFuture::from(self.subsets.as_ref().map(|subsets| subsets.enter()));
        tokio::join!(roster, subsets);
    }

    /// Returns true until the replicas of all logs have caught up with the start of this process.
    pub(crate) fn awaits_replicas(&self) -> bool {
        let members = Arc::clone(&self.members.borrow());
        !self.replica_wait.lock().is_over(&self.local.name, &members, tokio::time::Instant::now())
    }

    /// Leaves the cluster, within [`LEAVE_TIMEOUT`].
    pub(crate) async fn leave(&self) {
        if tokio::time::timeout(LEAVE_TIMEOUT, (self.leave)()).await.is_err() {
            tracing::warn!("left the cluster without notifying the other members; they will detect it themselves");
        }
    }

    /// Returns the ingesters that take a tenant's pushes, or `None` if all do.
    pub(crate) fn ingesters_of(&self, tenant: &TenantId) -> Option<Vec<String>> {
        match self.subsets.as_ref()?.subsets.gate().admitted(tenant) {
            Admitted::Subset(subset) => Some(subset.names().to_vec()),
            Admitted::All | Admitted::Unknown => None,
        }
    }

    /// URLs of other active nodes, at which clients can continue.
    pub(crate) fn alternative_urls(&self) -> Vec<String> {
        let members = self.members.borrow();
        let there = |m: &&Member| m.is_active() && m.name != self.local.name;
        let urls = members.members.iter().filter(there).map(|member| member.http.clone());
        urls.filter(|url| !url.is_empty()).take(MAX_ALTERNATIVES).collect()
    }
}
