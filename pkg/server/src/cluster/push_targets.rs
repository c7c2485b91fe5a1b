//! The members to which a push can be sent: any ingester, or those of its tenant's subset.

use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::future::BoxFuture;
use tailwater_cluster::health::{Handicap, Trouble, Work};
use tailwater_cluster::rpc::Peers;
use tailwater_cluster::subsets::{Admitted, Subset, Subsets};
use tailwater_cluster::{Directory, Member, Members, PickedMember};
use tailwater_model::TenantId;
use tailwater_wire::peer::PeerService;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use super::forward::{ForwardError, ForwardTarget, PickTarget};
use super::join::reason;

/// Longest time that a push waits while no ingester of its tenant runs. A new layout takes about
/// eight seconds, and most senders give up after ten.
const LAYOUT_TIMEOUT: Duration = Duration::from_millis(9500);

/// Time for which a push still waits for an ingester that gossip lists as away or sick.
const AWAY_TIMEOUT: Duration = Duration::from_secs(2);

/// Time for which a push over a slow link is not given up. A small one gets through once the large
/// ones before it have gone, and most senders wait ten seconds.
const SLOW_PUSH_TIMEOUT: Duration = Duration::from_secs(9);

const LAYOUT_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Returns the choice among all other members that accept pushes.
pub(super) fn any_ingester(
    me: String,
    directory: Arc<Directory>,
    members: watch::Receiver<Arc<Members>>,
    peers: Arc<Peers>,
) -> PickTarget {
    Box::new(move |tried| {
        let current = Arc::clone(&members.borrow());
        let caller = current.get(&me);
        let pick = directory.pick(tried, |member| handicap(member, caller, &peers))?;
        let target = while_able(remote_target(&pick.member, &peers), members.clone());
        Some(counted(target, pick))
    })
}

/// Returns the handicap of a member for the pushes of `caller`.
fn handicap(member: &Member, caller: Option<&Member>, peers: &Peers) -> Handicap {
    let observed = if peers.peer(member.grpc).stalls_pushes() { Handicap::Hampered } else { Handicap::None };
    observed.max(member.handicap_for(caller, Work::Pushes))
}

fn counted(target: ForwardTarget, pick: PickedMember) -> ForwardTarget {
    let ForwardTarget { name, send } = target;
    let send = Box::new(move |push| {
        Box::pin(async move {
            // The balancer counts the push as pending until this is dropped.
            let _pick = pick;
            send(push).await
        }) as BoxFuture<'static, _>
    });
    ForwardTarget { name, send }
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

/// Returns the reason why a push should not wait for a member.
fn disability(name: &str, members: &Members) -> Option<&'static str> {
    let Some(member) = members.get(name).filter(|member| member.alive) else { return Some("it is down") };
    let reason = match member {
        _ if member.has_trouble(Trouble::DiskStalled) => "its disk does not respond",
        _ if member.has_trouble(Trouble::SlowLink) => "its link is too slow",
        _ => return None,
    };
    let mut ingesters = members.members.iter().filter(|other| other.accepts_pushes());
    ingesters.any(|other| other.handicap(Work::Pushes) == Handicap::None).then_some(reason)
}

/// Waits until a member has had a [`disability`] for [`AWAY_TIMEOUT`].
async fn lasting_disability(name: String, mut members: watch::Receiver<Arc<Members>>) -> &'static str {
    let began_at = Instant::now();
    while members.wait_for(|members| disability(&name, members).is_some()).await.is_ok() {
        sleep(AWAY_TIMEOUT).await;
        if members.borrow().get(&name).is_some_and(|member| member.alive && member.has_trouble(Trouble::SlowLink)) {
            sleep(SLOW_PUSH_TIMEOUT.saturating_sub(began_at.elapsed())).await;
        }
        if let Some(reason) = disability(&name, &members.borrow()) {
            return reason;
        }
    }
    std::future::pending().await
}

/// Gives a push up if its target stays away or sick. Nearly every push of a tenant has a part for
/// it, so one ingester would otherwise hold up all senders.
fn while_able(target: ForwardTarget, members: watch::Receiver<Arc<Members>>) -> ForwardTarget {
    let ForwardTarget { name, send } = target;
    let disabled = lasting_disability(name.clone(), members);

    let send = Box::new(move |push| {
        Box::pin(async move {
            tokio::select! {
                biased;
                answer = send(push) => answer,
                reason = disabled => Err(ForwardError::Unconfirmed(reason.to_owned())),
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
    /// include this member. Sick ones come last.
    pub(super) fn candidates<'a>(&'a self, subset: &'a Subset, first: usize) -> impl Iterator<Item = ForwardTarget> {
        let members = Arc::clone(&self.members.borrow());
        let me = members.get(&self.me);
        let mut names: Vec<_> = subset.candidates(first).collect();
        names.sort_by_cached_key(|name| members.get(name).map(|member| handicap(member, me, &self.peers)));
        names.into_iter().filter_map(|name| self.target(name))
    }

    fn is_ready(&self, name: &str) -> bool {
        self.members.borrow().get(name).is_some_and(Member::accepts_pushes)
    }

    fn target(&self, name: &str) -> Option<ForwardTarget> {
        let members = Arc::clone(&self.members.borrow());
        let member = members.get(name).filter(|member| member.accepts_pushes())?;
        if name != self.me {
            return Some(while_able(remote_target(member, &self.peers), self.members.clone()));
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
