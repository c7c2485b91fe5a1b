//! The members that take slices of this process's queries.

use std::sync::{Arc, Weak};

use tailwater_cluster::health::{Work, keep_best};
use tailwater_cluster::rpc::Peers;
use tailwater_cluster::{Member, Members, Role};
use tailwater_wire::log::{SliceMember, SliceMembers};
use tokio::sync::watch;

/// The queriers of the cluster.
pub(super) struct Queriers {
    /// Name of this process.
    pub(super) name: String,
    pub(super) members: watch::Receiver<Arc<Members>>,
    pub(super) peers: Weak<Peers>,
}

impl SliceMembers for Queriers {
    fn current(&self) -> Vec<SliceMember> {
        let Some(peers) = self.peers.upgrade() else { return Vec::new() };
        let members = Arc::clone(&self.members.borrow());

        let me = members.get(&self.name);
        let own = me.map(|me| me.handicap(Work::Slices)).unwrap_or_default();
        let mut able = members.members.iter().filter(|member| takes_slices(member)).collect();
        keep_best(&mut able, |member| member.handicap_for(me, Work::Slices));
        // An ingester reads blocks itself rather than wait for sick queriers.
        able.retain(|member| member.handicap_for(me, Work::Slices) <= own);

        let queriers = able.into_iter().map(|member| SliceMember {
            name: member.name.clone(),
            scanner: (member.name != self.name).then(|| peers.peer(member.grpc).slice_scanner()),
        });
        queriers.collect()
    }
}

/// Ingesters keep their cores for pushes and tails.
fn takes_slices(member: &Member) -> bool {
    member.is_active() && member.role != Role::Ingester && member.knows_version_2()
}
