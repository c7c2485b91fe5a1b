//! Starts the cluster components of a process: gossip, calls between members, the registry of logs,
//! and replication.

use std::collections::HashSet;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::time::Duration;

use axum::http::HeaderValue;
use serde_json::json;
use tailwater_cluster::health::{Health, Vitals};
use tailwater_cluster::rpc::{self, ClusterIdentity, Connect, Io, Peers, RpcMetrics, ServeMetrics};
use tailwater_cluster::{
    Confirmer, Directory, DirectoryConfig, DirectoryMetrics, Members, Membership, MembershipConfig, MembershipMetrics,
    Replicator, ReplicatorMetrics, Secret, generation,
};
use tailwater_model::Clock;
use tailwater_querier::LogSet;
use tailwater_wire::log::LogError;
use tailwater_wire::peer::{PeerService, ReplicationSource};
use tokio::sync::watch;

use super::committers::SendCommit;
use super::ended_logs::EndedLogs;
use super::forward::PushTargets;
use super::health::{self, HealthParts, TroubleCollector};
use super::log_set::ClusterLogSet;
use super::push_targets::{SubsetTargets, any_ingester};
use super::replica_wait::announce_replicas;
use super::roster_sync::{OwnLog, RosterSync};
use super::slice_members::Queriers;
use super::subsets_sync::{SubsetParts, SubsetsSync};
use super::{AskRuler, ClusterHandles, Dialer, Inspect, JoinOptions, RequestFlush};
use crate::Error;
use crate::access::SendKeys;
use crate::http::request_id;
use crate::sessions::SendRecords;

/// Interval at which the set of local logs is announced, if there are replicas. They are created
/// and deleted at any time.
const LOGS_REFRESH_INTERVAL: Duration = Duration::from_millis(500);

/// Joins the cluster with the state `Joining`. Later states are set with
/// [`ClusterHandles::set_state`].
///
/// # Errors
/// Gossip cannot start, or its secret is too short.
pub(crate) async fn join(options: JoinOptions, host: Arc<dyn PeerService>) -> Result<ClusterHandles, Error> {
    let unusable = |error: tailwater_cluster::Error| Error::Cluster(error.to_string());
    let me = options.member(generation());
    let store = options.blocks.as_ref().map(|(_, objects)| objects.clone());
    let vitals = Vitals::new(Arc::clone(&options.clock));
    let clock: Arc<dyn Clock> = options.clock;
    let call_metrics = RpcMetrics::default();
    let serve_metrics = ServeMetrics::default();
    let membership_metrics = MembershipMetrics::default();
    let directory_metrics = DirectoryMetrics::default();
    let replicator_metrics = ReplicatorMetrics::default();

    let secret = options.secret.as_ref().map(gossip_secret).transpose()?;
    let mut identity = ClusterIdentity::new(options.cluster_id.clone(), secret.as_ref(), options.has_access_control);
    let confirms_members = secret.is_none() && options.verifies_members;
    let peers = Peers::new(options.dialer, identity.clone(), call_metrics.clone());
    let confirmer = confirms_members.then(|| confirmer(&peers));
    if confirms_members {
        tracing::warn!(
            "gossip has no secret: only nodes with a certificate become members, but anybody who reaches UDP {} can \
             list them and make them appear to be down; set cluster.secret on all members",
            options.gossip_listen
        );
    }

    let config = MembershipConfig {
        cluster_id: options.cluster_id.clone(),
        name: me.name.clone(),
        generation: me.generation,
        role: me.role,
        zone: me.zone.clone(),
        version: me.version.clone(),
        max_block_version: me.max_block_version,
        has_ruler: me.has_ruler,
        store: me.store,
        http: me.http.clone(),
        grpc: me.grpc,
        gossip_listen: options.gossip_listen,
        gossip_advertise: Some(options.gossip_advertise),
        seeds: options.seeds,
        secret,
        confirmer,
        gossip_interval: options.gossip_interval,
    };

    let membership = (options.start_gossip)(config, membership_metrics.clone()).await.map_err(unusable)?;
    membership.set_health(&Health::default());
    membership.set_logs(host.logs());
    let has_retired = options.logs.as_ref().is_some_and(|logs| logs.unflushed_retired().is_some());
    if has_retired || (options.replication_factor > 1 && options.ingester.is_some()) {
        tokio::spawn(publish_logs(Arc::downgrade(&membership), Arc::downgrade(&host)));
    }
    let has_logs = Arc::downgrade(&host);
    if let Some(quotas) = options.quotas.clone() {
        quotas.start(me.name.clone(), membership.members(), &peers);
        identity = identity.with_quotas(quotas);
    }

    let (closing, mut closed) = watch::channel(false);
    let shutdown = async move {
        // A dropped sender means the same as `true`.
        let _ = closed.wait_for(|closed| *closed).await;
    };
    tokio::spawn(rpc::serve(
        options.incoming,
        Arc::clone(&host),
        identity
            .with_member(membership.watch_me())
            .with_vitals(Arc::clone(&vitals))
            .with_memory(options.read_memory.clone()),
        options.client_routes.into(),
        serve_metrics.clone(),
        shutdown,
    ));

    let members = membership.members();
    let log_transport = Arc::clone(&peers) as _;
    let certain = !options.allow_partial;
    let (history, objects) = options.blocks.unzip();
    if let Some(history) = &history {
        let queriers = Queriers { name: me.name.clone(), members: members.clone(), peers: Arc::downgrade(&peers) };
        history.slicer().set_members(Box::new(queriers));
    }
    let shared_roster = history.is_some().then(watch::Sender::default);
    let directory = Directory::new(
        members.clone(),
        DirectoryConfig { me: me.name.clone(), require_complete: certain, clock: Arc::clone(&clock) },
        host,
        log_transport,
        shared_roster.clone(),
        directory_metrics.clone(),
    );

    let replicator = match &options.ingester {
        Some(ingester) if options.replication_factor > 1 => Some(Arc::new(Replicator::start(
            Arc::clone(ingester) as Arc<dyn ReplicationSource>,
            members.clone(),
            membership.me(),
            Arc::clone(&peers) as _,
            options.replication_factor,
            replicator_metrics.clone(),
        ))),
        _ => None,
    };

    if let Some(replicator) = &replicator {
        // A member that is active without this value would count as replicated.
        membership.set_replicas(replicator.state().count());
        tokio::spawn(announce_replicas(Arc::downgrade(replicator), Arc::downgrade(&membership)));
    }
    tokio::spawn(forget_peers(members.clone(), Arc::downgrade(&peers)));

    let subsets = options.subset_settings.zip(objects.clone()).map(|(settings, objects)| {
        SubsetsSync::start(SubsetParts {
            clock: Arc::clone(&clock),
            settings,
            objects,
            cluster_id: options.cluster_id.clone(),
            directory: Arc::clone(&directory),
            membership: Arc::clone(&membership),
            ingester: options.ingester.clone(),
            has_retired_logs: options.logs.as_ref().is_some_and(|logs| !logs.retired().borrow().is_empty()),
            quotas: options.quotas,
        })
    });
    let tenant_subsets = subsets.as_ref().map(|sync| Arc::clone(&sync.subsets));

    let ended = shared_roster.as_ref().map(|roster| EndedLogs::start(roster.subscribe(), Arc::clone(&clock)));
    let roster = shared_roster.zip(objects.clone()).map(|(roster, objects)| {
        let own = options.logs.map(|logs| OwnLog { logs, replicator: replicator.as_ref().map(Arc::downgrade) });
        let membership = Arc::clone(&membership);
        RosterSync::start(roster, objects, options.cluster_id, Arc::clone(&directory), membership, own, clock)
    });
    if let (Some(ended), Some(roster), Some(objects)) = (&ended, &roster, objects) {
        ended.read_records(objects, roster.first_read());
    }

    let nodes: Arc<dyn LogSet> = Arc::new(ClusterLogSet {
        members: membership.members(),
        directory: Arc::clone(&directory),
        history,
        roster: roster.clone(),
        ended,
        subsets: tenant_subsets.clone(),
    });
    let recipients = Arc::clone(&peers);
    let send_records: SendRecords = Box::new(move |address, records| {
        let merged = recipients.peer(address).merge_records(records);
        Box::pin(async move { merged.await.map_err(|error| error.to_string()) })
    });
    let recipients = Arc::clone(&peers);
    let send_keys: SendKeys = Box::new(move |address, keys| {
        let merged = recipients.peer(address).merge_signing_keys(keys);
        Box::pin(async move { merged.await.map_err(|error| error.to_string()) })
    });
    let send_commit = commit_requests(&peers);
    let request_flush = flush_requests(&peers);
    let ask_ruler = ruler_requests(&peers);
    let inspect = inspections(&peers);
    let subsets_of_pushes = tenant_subsets.map(|subsets| {
        SubsetTargets::new(me.name.clone(), subsets, members.clone(), Arc::clone(&peers), Weak::clone(&has_logs))
    });
    tokio::spawn(health::monitor(HealthParts {
        membership: Arc::downgrade(&membership),
        gossip: membership_metrics.clone(),
        peers: Arc::downgrade(&peers),
        vitals,
        objects: store,
        push_path: options.push_path,
    }));
    let troubles = TroubleCollector { me: me.name.clone(), members: members.clone() };
    let pick = any_ingester(me.name, directory, members.clone(), peers);

    let stating = Arc::clone(&membership);
    let announcing = Arc::clone(&membership);
    let replication_state = replicator.clone().map(|replicator| {
        let state_json = move || {
            let state = replicator.state();
            let follower = |f: &tailwater_cluster::ReplicaStatus| json!({"node": f.node, "through": f.through});
            let followers: Vec<_> = state.replicas.iter().map(follower).collect();
            json!({"factor": state.factor, "quorum": state.quorum, "followers": followers})
        };
        Box::new(state_json) as Box<dyn Fn() -> serde_json::Value + Send + Sync>
    });

    Ok(ClusterHandles {
        members,
        nodes,
        roster: roster.clone(),
        subsets,
        push_targets: PushTargets { pick, subsets: subsets_of_pushes },
        send_records,
        send_keys,
        send_commit,
        request_flush,
        ask_ruler,
        inspect,
        set_state: Box::new(move |state| {
            // Once the state is `Active`, the other members treat the announced set of logs as
            // complete.
            if let Some(host) = has_logs.upgrade() {
                stating.set_logs(host.logs());
            }
            stating.set_state(state);
        }),
        set_tokens: Box::new(move |digest| announcing.set_tokens(digest)),
        leave: Box::new(move || {
            let membership = Arc::clone(&membership);
            let closing = closing.clone();
            let replicator = replicator.clone();
            let roster = roster.clone();
            Box::pin(async move {
                if let Some(roster) = roster {
                    roster.leave().await;
                }
                membership.leave().await;
                closing.send_replace(true);
                drop(replicator);
            })
        }),
        replication_state,
        register_metrics: Box::new(move |registry| {
            membership_metrics.register(registry);
            registry.register_collector(Box::new(troubles));
            directory_metrics.register(registry);
            replicator_metrics.register(registry);
            call_metrics.register(registry);
            serve_metrics.register(registry);
        }),
    })
}

fn confirmer(peers: &Arc<Peers>) -> Confirmer {
    let peers = Arc::clone(peers);
    Confirmer(Arc::new(move |address| peers.candidate(address).info()))
}

fn commit_requests(peers: &Arc<Peers>) -> SendCommit {
    let peers = Arc::clone(peers);
    Arc::new(move |address, request| {
        let answer = peers.peer(address).commit(request);
        Box::pin(async move { answer.await.map_err(reason) })
    })
}

fn inspections(peers: &Arc<Peers>) -> Inspect {
    let peers = Arc::clone(peers);
    Box::new(move |address, request| {
        let answer = peers.peer(address).inspect(request);
        Box::pin(async move { answer.await.map_err(reason) })
    })
}

fn ruler_requests(peers: &Arc<Peers>) -> AskRuler {
    let peers = Arc::clone(peers);
    Arc::new(move |address, request| {
        let answer = peers.peer(address).ask_ruler(request);
        Box::pin(async move { answer.await.map_err(reason) })
    })
}

fn flush_requests(peers: &Arc<Peers>) -> RequestFlush {
    let peers = Arc::clone(peers);
    Box::new(move |address| {
        let flushed = peers.peer(address).flush();
        Box::pin(async move { flushed.await.map_err(reason) })
    })
}

/// The text of an error of a call that concerns no log.
pub(super) fn reason(error: LogError) -> String {
    match error {
        LogError::Unavailable { reason, .. } => reason,
        other => other.to_string(),
    }
}

/// Checks the length of the secret.
fn gossip_secret(secret: &tailwater_config::Secret) -> Result<Secret, Error> {
    let short = || Error::Cluster(format!("cluster.secret is too short: {} bytes at least", Secret::MIN_BYTES));
    Secret::new(secret.reveal().as_bytes()).ok_or_else(short)
}

/// Closes connections to addresses that belong to no member.
async fn forget_peers(mut members: watch::Receiver<Arc<Members>>, peers: Weak<Peers>) {
    while members.changed().await.is_ok() {
        let now = members.borrow_and_update().clone();
        let Some(peers) = peers.upgrade() else { return };
        let addresses: HashSet<_> = now.members.iter().map(|member| member.grpc).collect();
        peers.retain(|at| addresses.contains(&at));
    }
}

/// Announces the logs that this process can read, at regular intervals.
async fn publish_logs(membership: Weak<Membership>, host: Weak<dyn PeerService>) {
    loop {
        let Some((membership, host)) = membership.upgrade().zip(host.upgrade()) else { return };
        membership.set_logs(host.logs());
        drop((membership, host));
        tokio::time::sleep(LOGS_REFRESH_INTERVAL).await;
    }
}

impl Connect for Dialer {
    fn connect(&self, to: SocketAddr) -> Pin<Box<dyn Future<Output = io::Result<Io>> + Send>> {
        let dialer = self.clone();
        Box::pin(async move { dialer.connect(to).await })
    }

    fn request_id(&self) -> Option<HeaderValue> {
        request_id::current()
    }
}
