//! The members to which a push can be sent: any ingester, or those of its tenant's subset.

use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::future::BoxFuture;
use tailwater_cluster::rpc::Peers;
use tailwater_cluster::subsets::{Admitted, Subset, Subsets};
use tailwater_cluster::{Directory, Member, Members};
use tailwater_model::TenantId;
use tailwater_wire::peer::PeerService;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use super::forward::{ForwardError, ForwardTarget};
use super::join::reason;

/// Longest time that a push waits while no ingester of its tenant runs. A new layout takes about
/// eight seconds, and most senders give up after ten.
const LAYOUT_TIMEOUT: Duration = Duration::from_millis(9500);

/// Time for which a push still waits for an ingester that gossip lists as away, perhaps wrongly.
const AWAY_TIMEOUT: Duration = Duration::from_secs(2);

const LAYOUT_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Selects any other member that accepts pushes.
pub(super) fn random_target(directory: &Directory, peers: &Peers) -> Option<ForwardTarget> {
    let pick = directory.pick(&[])?;
    let ForwardTarget { name, send } = remote_target(&pick.member, peers);
    let send = Box::new(move |push| {
        Box::pin(async move {
            // The balancer counts the push as pending until this is dropped.
            let _pick = pick;
            send(push).await
        }) as BoxFuture<'static, _>
    });
    Some(ForwardTarget { name, send })
}

fn remote_target(member: &Member, peers: &Peers) -> ForwardTarget {
    let peer = peers.peer(member.grpc);
    let send = Box::new(move |push| {
        Box::pin(async move {
            peer.ensure_connected().await.map_err(|error| ForwardError::NotSent(reason(error)))?;
            peer.push(push).await.map_err(|error| ForwardError::Unconfirmed(reason(error)))
        }) as BoxFuture<'static, _>
    });
    ForwardTarget { name: member.name.clone(), send }
}

/// Gives a push up if its target stays away. Nearly every push of a tenant has a part for it, so a
/// frozen ingester would otherwise hold up all senders.
fn while_alive(target: ForwardTarget, mut members: watch::Receiver<Arc<Members>>) -> ForwardTarget {
    let ForwardTarget { name, send } = target;
    let watched = name.clone();
    let stays_away = async move {
        let is_away = |members: &Arc<Members>| !members.get(&watched).is_some_and(|member| member.alive);
        while members.wait_for(is_away).await.is_ok() {
            sleep(AWAY_TIMEOUT).await;
            if is_away(&members.borrow()) {
                return;
            }
        }
        std::future::pending().await
    };

    let send = Box::new(move |push| {
        Box::pin(async move {
            tokio::select! {
                biased;
                answer = send(push) => answer,
                () = stays_away => Err(ForwardError::Unconfirmed("it is away".to_owned())),
            }
        }) as BoxFuture<'static, _>
    });
    ForwardTarget { name, send }
}

/// The subsets of tenants, and the means to reach their ingesters.
pub(crate) struct SubsetTargets {
    /// Name of this member.
    pub(crate) me: String,
    pub(crate) subsets: Arc<Subsets>,
    members: watch::Receiver<Arc<Members>>,
    peers: Arc<Peers>,
    local: Weak<dyn PeerService>,
}

impl SubsetTargets {
    pub(super) fn new(
        me: String,
        subsets: Arc<Subsets>,
        members: watch::Receiver<Arc<Members>>,
        peers: Arc<Peers>,
        local: Weak<dyn PeerService>,
    ) -> Self {
        Self { me, subsets, members, peers, local }
    }

    /// Waits up to [`LAYOUT_TIMEOUT`] while gossip lists no ingester of a tenant as ready.
    pub(crate) async fn wait_for_ingester(&self, tenant: &TenantId, arrived_at: Instant) {
        let has_ingester = || match self.subsets.gate().admitted(tenant) {
            Admitted::Subset(subset) => subset.names().iter().any(|name| self.is_ready(name)),
            Admitted::All | Admitted::Unknown => true,
        };

        let deadline = arrived_at + LAYOUT_TIMEOUT;
        while !has_ingester() && Instant::now() < deadline {
            sleep(LAYOUT_POLL_INTERVAL).await;
        }
    }

    /// Returns the ingesters to try for the streams that prefer the one at an index. It may
    /// include this member.
    pub(super) fn candidates<'a>(&'a self, subset: &'a Subset, first: usize) -> impl Iterator<Item = ForwardTarget> {
        subset.candidates(first).filter_map(|name| self.target(name))
    }

    fn is_ready(&self, name: &str) -> bool {
        self.members.borrow().get(name).is_some_and(Member::accepts_pushes)
    }

    fn target(&self, name: &str) -> Option<ForwardTarget> {
        let members = Arc::clone(&self.members.borrow());
        let member = members.get(name).filter(|member| member.accepts_pushes())?;
        if name != self.me {
            return Some(while_alive(remote_target(member, &self.peers), self.members.clone()));
        }

        let local = self.local.upgrade()?;
        let send = Box::new(move |push| {
            let answer = local.push(push);
            Box::pin(async move { answer.await.map_err(|error| ForwardError::Unconfirmed(reason(error))) })
                as BoxFuture<'static, _>
        });
        Some(ForwardTarget { name: name.to_owned(), send })
    }
}
