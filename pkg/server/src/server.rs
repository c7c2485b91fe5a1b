//! The server process: creates all components, accepts connections, and shuts down in order.
//!
//! Shutdown: `/ready` reports it, the ingester accepts no further pushes, tails deliver their
//! remaining lines and end, and pending requests are completed. All of this takes at most
//! `server.graceful_shutdown_timeout`. In a cluster the other members are informed first, pushes
//! are forwarded to them, the clients of tails are told where to continue, and the process leaves
//! the cluster last.

use std::fmt;
use std::future::Future;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{BoxFuture, join_all};
use prometheus_client::registry::Registry;
use tailwater_cluster::health::MemberClock;
use tailwater_config::{ClientAuth, Config};
use tailwater_model::{Clock, SystemClock};
use tailwater_querier::Querier;
use tailwater_store::objects::Objects;
use tailwater_store::wal::{Disk, LocalDisk, WatchedDisk};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::access::{Access, AccessFiles};
use crate::app::App;
use crate::cluster::committers::ClusterCommitters;
use crate::cluster::forward::PushForwarder;
use crate::cluster::health::PushPath;
use crate::cluster::maintenance::MaintenanceLeader;
use crate::cluster::peer_service::LocalPeer;
use crate::cluster::{self, Cluster, JoinFn, JoinOptions};
use crate::http::listener::{Listener, Protocol};
use crate::metering::Metering;
use crate::metrics::Metrics;
use crate::pass::Passes;
use crate::process_metrics::ProcessCollector;
use crate::push::distributor::Distributor;
use crate::push::{PushReceiver, grpc};
use crate::read::memory::MemoryShares;
use crate::routes::Routes;
use crate::rules::{self, RuleStores, Rules};
use crate::sessions::Hub;
use crate::storage::Storage;
use crate::tls::Certificates;
use crate::{Error, Loader, resume_secret};

/// Time for tails to deliver their remaining lines during shutdown.
const TAIL_DRAIN_TIMEOUT: Duration = Duration::from_secs(6);

/// Time for the remaining tails to close after that.
const TAIL_CLOSE_TIMEOUT: Duration = Duration::from_secs(2);

/// Time limit for the final flush outside a cluster. It is practically unlimited: no other process
/// has the lines.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(24 * 3600);

/// Addresses on which a server listens. The text form is `http=… grpc=… gossip=… otlp-grpc=…`,
/// without those that are not in use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Addrs {
    /// HTTP and WebSocket.
    pub http: SocketAddr,
    /// gRPC: Loki's push service, and calls of other members.
    pub grpc: Option<SocketAddr>,
    /// Gossip (UDP).
    pub gossip: Option<SocketAddr>,
    /// OTLP over gRPC.
    pub otlp_grpc: Option<SocketAddr>,
}

impl fmt::Display for Addrs {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "http={}", self.http)?;
        for (name, address) in [("grpc", self.grpc), ("gossip", self.gossip), ("otlp-grpc", self.otlp_grpc)] {
            if let Some(address) = address {
                write!(f, " {name}={address}")?;
            }
        }
        Ok(())
    }
}

/// The surroundings of a server that tests replace.
pub(crate) struct Environment {
    pub(crate) clock: Arc<dyn Clock>,
    /// The object store, in place of the configured one.
    pub(crate) objects: Option<Objects>,
    /// The disk of write-ahead logs.
    pub(crate) disk: Arc<dyn Disk>,
    pub(crate) join: JoinFn,
}

impl Default for Environment {
    fn default() -> Self {
        let join: JoinFn = Box::new(|options, peer_service| Box::pin(cluster::join(options, peer_service)));
        Self { clock: Arc::new(SystemClock), objects: None, disk: Arc::new(LocalDisk), join }
    }
}

/// A server that has bound its addresses. It accepts requests once [`Server::run_until`] is called.
pub struct Server {
    app: Arc<App>,
    listeners: Vec<(Listener, Routes)>,
    certificates: Certificates,
    addrs: Addrs,
    clock_watch: JoinSet<()>,
}

impl Server {
    /// Creates all components, binds the addresses (port 0 means any free port), and joins the
    /// cluster if one is configured.
    ///
    /// # Errors
    /// An address cannot be bound, the configuration is invalid, or the storage cannot be opened.
    pub fn start(config: Config) -> BoxFuture<'static, Result<Self, Error>> {
        Box::pin(Self::start_in(config, Environment::default()))
    }

    /// Like [`Server::start`], in another environment. For tests.
    pub(crate) async fn start_in(config: Config, environment: Environment) -> Result<Self, Error> {
        let Environment { clock: system_clock, objects, disk, join } = environment;
        let member_clock = MemberClock::new(Arc::clone(&system_clock));
        let clock: Arc<dyn Clock> = Arc::clone(&member_clock) as _;
        let disk = WatchedDisk::new(disk);
        let mut registry = Registry::default();
        let access = Access::open(&config, &clock, &mut registry)?;

        let certificates = Certificates::default();
        let address = (config.server.http_listen_address.as_str(), config.server.http_listen_port);
        let listener = Listener::open(Protocol::Http, address, &config.server.http_tls, &certificates).await?;
        let http = listener.addr;
        let GrpcListeners { pusher, otlp } = open_grpc(&config, &certificates).await?;

        let limits = crate::suspended_rules::watch_limits(&config, &mut registry);
        let maintenance = MaintenanceLeader::new();
        let storage = Storage::open(&config, &limits, &clock, &maintenance, objects, Arc::clone(&disk) as _).await?;
        let metering = Metering::open(&config, &storage, Arc::clone(&limits), &mut registry).await;
        let distributor = Distributor::new(
            &config,
            &clock,
            storage.ingester.clone(),
            Arc::clone(&metering.counters),
            storage.spellings(),
        );

        let metrics = Metrics::register(&mut registry);
        registry.register_collector(Box::new(ProcessCollector::new(&config)));
        storage.register_metrics(&mut registry);
        let clock_watch = crate::clock_steps::watch(system_clock, &mut registry);

        let sessions = Hub::open(&config, &clock, &mut registry);
        let receiver = Arc::new(PushReceiver::new(
            &config,
            Arc::clone(&distributor),
            access.clone(),
            Arc::clone(&sessions),
            Arc::clone(&limits),
            metrics.clone(),
        )?);

        let rule_stores = RuleStores::open(&config, &storage);
        let memory = MemoryShares::new(&config);
        let mut secret = None;
        let mut local_peer = None;
        let (cluster, nodes) = if config.is_clustered() {
            let pusher = grpc::pusher(&receiver);
            let (mut options, local) = JoinOptions::from_config(
                &config,
                member_clock,
                http,
                &certificates,
                &storage,
                pusher,
                rule_stores.is_ok(),
            )
            .await?;
            options.quotas.clone_from(&metering.quotas);
            options.read_memory = Some(memory.budget_for_others(&mut registry));
            options.push_path =
                Some(PushPath { disk, folder: config.wal_dir(), distributor: Arc::downgrade(&distributor) });
            options.subset_settings = Some(Box::new(metering.subset_settings(&config)));
            secret = options.secret.as_ref().map(|secret| secret.reveal().to_owned());
            let peer_service =
                LocalPeer::new(&config, Arc::clone(&distributor), &storage, Arc::clone(&sessions), access.clone());
            local_peer = Some(Arc::clone(&peer_service));
            let (cluster, nodes, push_targets) = Cluster::new(local, join(options, peer_service).await?, &mut registry);
            distributor.set_forwarder(PushForwarder::new(push_targets, metrics.clone()));
            if let Some(versions) = storage.block_versions() {
                versions.join(&cluster);
            }
            if let Some(catalog) = storage.catalog() {
                catalog.set_committers(ClusterCommitters::new(&cluster));
            }
            let orphans = storage.orphan_adoption(config.ingester.orphan_after);
            maintenance.start(&cluster, Arc::clone(&nodes), orphans, config.compactor.compaction_interval);
            (Some(cluster), nodes)
        } else {
            (None, storage.log_set(&clock))
        };

        let resume_secret = resume_secret::load(&config, secret.as_deref(), storage.objects()).await;
        let passes = Passes::new(resume_secret.as_deref());
        let querier = Querier::new(
            querier_config(&config, memory, resume_secret.clone()),
            nodes,
            Arc::clone(&limits),
            Arc::clone(&clock),
        );
        querier.set_meter(Arc::clone(&metering) as _);
        querier.register_metrics(&mut registry);

        if let Some(access) = &access {
            resume_secret::warn_if_short(&config, secret.as_deref());
            let origin = resume_secret::Origin::of(&config, secret.as_deref());
            access.start_signing(resume_secret, origin, passes.clone(), &querier);
            if let Some(cluster) = &cluster {
                access.audit.member.get_or_init(|| cluster.local.name.clone());
            }
        }

        let local = cluster.as_ref().map(|cluster| &cluster.local);
        let addrs = Addrs {
            http,
            grpc: local.map(|local| local.grpc).or(pusher.as_ref().map(|pusher| pusher.addr)),
            gossip: local.map(|local| local.gossip),
            otlp_grpc: otlp.as_ref().map(|otlp| otlp.addr),
        };
        warn_if_open(&config, addrs);

        let components = rules::Components {
            querier: &querier,
            cluster: cluster.as_ref(),
            receiver: &receiver,
            clock: &clock,
            page_url: page_url(&config, http),
        };
        let rules = Rules::new(&config, rule_stores, components, &mut registry);

        let browsers = crate::http::origin::guard(&config, http);
        let app =
            App::new(config, &receiver, clock, cluster, storage, metering, querier, rules, passes, browsers, registry);
        let app = Arc::new(app);
        app.querier.set_missing_lines(Arc::new(crate::holes::Records(Arc::downgrade(&app))));
        if let Some(local_peer) = local_peer {
            local_peer.app.get_or_init(|| Arc::downgrade(&app));
        }
        let mut listeners = vec![(listener, Routes::http(Arc::clone(&app), Arc::clone(&receiver)))];
        if let Some(listener) = pusher {
            listeners.push((listener, grpc::pusher(&receiver).into()));
        }
        if let Some(listener) = otlp {
            listeners.push((listener, grpc::otlp(&receiver).into()));
        }

        Ok(Self { app, listeners, certificates, addrs, clock_watch })
    }

    /// The TLS certificates in use.
    #[must_use]
    pub fn certificates(&self) -> Certificates {
        self.certificates.clone()
    }

    /// The files of tokens, keys and audit records in use.
    #[must_use]
    pub fn access_files(&self) -> AccessFiles {
        AccessFiles(self.app.access.clone())
    }

    /// The addresses on which the server listens.
    #[must_use]
    pub fn addrs(&self) -> Addrs {
        self.addrs
    }

    /// The URL of the web page, for a browser on this machine.
    #[must_use]
    pub fn page_url(&self) -> String {
        page_url(&self.app.config, self.addrs.http)
    }

    /// Stores lines while the server runs.
    #[must_use]
    pub fn loader(&self) -> Loader {
        Loader(Arc::clone(&self.app))
    }

    /// The routes of the HTTP port, for requests without a connection.
    #[cfg(test)]
    pub(crate) fn routes(&self) -> Routes {
        self.listeners[0].1.clone()
    }

    /// Serves requests until `shutdown` resolves, then shuts down in order.
    pub fn run_until<'a>(self, shutdown: impl Future<Output = ()> + Send + 'a) -> BoxFuture<'a, ()> {
        self.run_between(std::future::ready(()), shutdown)
    }

    /// Like [`Server::run_until`], but connections wait until `opening` resolves.
    pub fn run_between<'a>(
        self,
        opening: impl Future<Output = ()> + Send + 'a,
        shutdown: impl Future<Output = ()> + Send + 'a,
    ) -> BoxFuture<'a, ()> {
        self.run_boxed(Box::pin(opening), Box::pin(shutdown))
    }

    /// Without the boxes, each caller's crate would compile the whole server again, once for each
    /// type of future.
    fn run_boxed<'a>(self, opening: BoxFuture<'a, ()>, shutdown: BoxFuture<'a, ()>) -> BoxFuture<'a, ()> {
        Box::pin(self.run(opening, shutdown))
    }

    async fn run(self, opening: BoxFuture<'_, ()>, shutdown: BoxFuture<'_, ()>) {
        let Self { app, listeners, certificates, addrs, clock_watch: _clock_watch } = self;
        tracing::info!(%addrs, "listening");

        crate::status::History::start(&app);
        app.storage.recover(Arc::clone(&app).activate());
        let watching = tokio::spawn(async move { certificates.watch().await });
        let following = app.access.clone().map(|access| {
            let app = Arc::clone(&app);
            let announce = move |digest| {
                if let Some(cluster) = &app.cluster {
                    cluster.set_tokens(digest);
                }
            };
            tokio::spawn(access.watch_files(announce))
        });
        let keeping_keys = app.access.clone().map(|access| tokio::spawn(access.keep_keys(Arc::clone(&app))));
        let fetching_keys = app.access.clone().map(|access| tokio::spawn(access.fetch_keys()));
        let saving = tokio::spawn(Arc::clone(&app.bookmarks).save_continuously());
        let keeping_sessions = tokio::spawn(Hub::start(&app));

        // Turns true when connections must finish. Every connection has a receiver, so `closed()`
        // resolves when the last one has ended.
        let (finish, _) = watch::channel(false);
        let (deadline, flush) = {
            let accept = async {
                opening.await;
                join_all(listeners.into_iter().map(|(listener, routes)| listener.serve(routes, &app, &finish))).await
            };
            tokio::pin!(accept);
            tokio::select! {
                () = shutdown => {}
                _ = &mut accept => {}
            }

            let deadline = Instant::now() + app.config.server.graceful_shutdown_timeout;
            tracing::info!("going down");
            // Rules end first, so that none takes the closing of the querier for an outage.
            let rules = app.rules.stop(deadline);
            app.stop();
            // The flush runs beside the drain, which a slow client can extend to the deadline.
            let flush = flush_deadline(&app, deadline).map(|until| {
                let app = Arc::clone(&app);
                (until, tokio::spawn(async move { flush_for_shutdown(&app, until).await }))
            });
            // `/ready` must keep responding during the drain, so that load balancers see the
            // shutdown.
            tokio::select! {
                () = drain_tails(&app, deadline) => {}
                _ = &mut accept => {}
            }
            rules.await;
            (deadline, flush)
        };

        watching.abort();
        for task in [following, keeping_keys, fetching_keys].into_iter().flatten() {
            task.abort();
        }
        saving.abort();
        app.bookmarks.save().await;
        keeping_sessions.abort();
        app.sessions.save().await;

        finish.send_replace(true);
        if tokio::time::timeout_at(deadline, finish.closed()).await.is_err() {
            tracing::warn!("aborting requests that are still in progress");
        }

        if let Some((until, flush)) = flush
            && flush.await.unwrap_or(false)
        {
            // Pushes that were in progress may have added lines.
            flush_for_shutdown(&app, until).await;
        }

        if let Some(roster) = app.cluster.as_ref().and_then(|cluster| cluster.roster.as_ref()) {
            roster.note_orphaned_copy();
        }
        app.storage.close().await;
        if let Some(cluster) = &app.cluster {
            cluster.leave().await;
        }
    }
}

fn page_url(config: &Config, mut address: SocketAddr) -> String {
    // Browsers refuse the wildcard address.
    if address.ip().is_unspecified() {
        address.set_ip(if address.is_ipv4() { Ipv4Addr::LOCALHOST.into() } else { Ipv6Addr::LOCALHOST.into() });
    }
    let scheme = if config.server.http_tls.is_on() { "https" } else { "http" };
    format!("{scheme}://{address}/ui/")
}

/// Warns if other machines can reach the HTTP port, and nothing asks who they are.
fn warn_if_open(config: &Config, Addrs { http, .. }: Addrs) {
    let needs_certificate = config.server.http_tls.client_auth_type == ClientAuth::RequireAndVerifyClientCert;
    if !config.auth.is_on() && !needs_certificate && !http.ip().to_canonical().is_loopback() {
        tracing::warn!(
            "anybody who reaches {http} can read and write everything; set auth.tokens_file, or put a proxy in front"
        );
        if config.server.allowed_hosts.is_none() && !config.server.http_tls.is_on() {
            tracing::warn!("web sites can reach {http} through a browser by DNS rebinding; set server.allowed_hosts");
        }
    }
}

/// Returns the time until which the shutdown flushes, or `None` if it does not.
fn flush_deadline(app: &App, deadline: Instant) -> Option<Instant> {
    let config = &app.config;
    let is_shared = app.cluster.is_some() && !config.is_storage_local();
    config.ingester.wal.flush_on_shutdown.unwrap_or(is_shared).then(|| match app.cluster {
        Some(_) => deadline - cluster::LEAVE_TIMEOUT.min(config.server.graceful_shutdown_timeout / 4),
        // No other process has the lines, so the flush is not cut short.
        None => Instant::now() + FLUSH_TIMEOUT,
    })
}

/// Flushes, and acknowledges the pushes that still wait for replicas. Returns true if the flush has
/// succeeded.
async fn flush_for_shutdown(app: &App, until: Instant) -> bool {
    if !app.storage.flush_until(until).await {
        return false;
    }

    // Blocks in a folder would be lost together with the log.
    if !app.config.is_storage_local()
        && let Some(ingester) = app.storage.flushing_ingester()
    {
        let _timeout = tokio::time::timeout_at(until, ingester.acknowledge_by_flushes()).await;
    }
    true
}

struct GrpcListeners {
    pusher: Option<Listener>,
    otlp: Option<Listener>,
}

/// Opens the listeners for Loki's push service and for OTLP, if they are configured. Members of a
/// cluster serve the former beside their own calls.
async fn open_grpc(config: &Config, certificates: &Certificates) -> Result<GrpcListeners, Error> {
    let server = &config.server;
    let host_or_default =
        |host: &str| if host.is_empty() { server.http_listen_address.clone() } else { host.to_owned() };

    let mut otlp = None;
    if let Some(port) = server.otlp_grpc_listen_port {
        let host = host_or_default(&server.otlp_grpc_listen_address);
        otlp = Some(Listener::open(Protocol::Grpc, (&host, port), &server.http_tls, certificates).await?);
    }

    let mut pusher = None;
    if !config.is_clustered()
        && let Some(port) = server.grpc_listen_port
    {
        let host = host_or_default(&server.grpc_listen_address);
        // Most of Loki's configuration files set this port, though few senders use it.
        match Listener::open(Protocol::Grpc, (&host, port), &server.grpc_tls, certificates).await {
            Ok(listener) => pusher = Some(listener),
            Err(error) => tracing::error!(%error, "pushes over gRPC are not served"),
        }
    }

    Ok(GrpcListeners { pusher, otlp })
}

fn querier_config(config: &Config, memory: MemoryShares, resume_secret: Option<Vec<u8>>) -> tailwater_querier::Config {
    let mebibytes = |n: u32| (n as usize).saturating_mul(1 << 20);
    tailwater_querier::Config {
        tail_max_duration: config.querier.tail_max_duration,
        feed_ring_bytes: mebibytes(config.querier.feed_ring_mb),
        feed_merge_bytes: mebibytes(config.querier.feed_merge_mb),
        query_memory_bytes: mebibytes(config.querier.query_memory_mb),
        memory_budget_bytes: memory.own,
        standing_memory_bytes: config.ruler.max_memory,
        allow_partial: config.querier.allow_partial,
        absence_grace_period: config.querier.absence_grace_period,
        resume_secret,
    }
}

async fn drain_tails(app: &App, deadline: Instant) {
    let left = deadline.saturating_duration_since(Instant::now());
    app.tails.drain(left.min(TAIL_DRAIN_TIMEOUT), TAIL_CLOSE_TIMEOUT).await;
}
