//! The cluster as the ruler sees it.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use tailwater_cluster::health::{Work, fittest};
use tailwater_cluster::{Member, MemberState, Members, Role};
use tailwater_ruler::Peers;
use tokio::sync::watch;

use crate::cluster::{AskRuler, Cluster};

struct ClusterPeers {
    name: String,
    members: watch::Receiver<Arc<Members>>,
    owners: watch::Receiver<Vec<String>>,
    ask: AskRuler,
}

pub(super) fn peers(cluster: &Cluster) -> Arc<dyn Peers> {
    let mut members = cluster.members.clone();
    let (sender, owners) = watch::channel(owners_among(&members.borrow_and_update()));
    tokio::spawn(async move {
        while members.changed().await.is_ok() && !sender.is_closed() {
            let owners = owners_among(&members.borrow_and_update());
            if *sender.borrow() != owners {
                sender.send_replace(owners);
            }
        }
    });

    let name = cluster.local.name.clone();
    Arc::new(ClusterPeers { name, members: cluster.members.clone(), owners, ask: Arc::clone(&cluster.ask_ruler) })
}

/// Pure ingesters own groups only while no other member can.
fn owners_among(members: &Members) -> Vec<String> {
    let mut owners =
        fittest(Work::Rules, members.members.iter().filter(|member| member.has_ruler && member.is_active()));
    if owners.iter().any(|member| member.role != Role::Ingester) {
        owners.retain(|member| member.role != Role::Ingester);
    }
    owners.into_iter().map(|member| member.name.clone()).collect()
}

impl Peers for ClusterPeers {
    fn name(&self) -> &str {
        &self.name
    }

    fn owners(&self) -> watch::Receiver<Vec<String>> {
        self.owners.clone()
    }

    fn others(&self) -> Vec<String> {
        let members = self.members.borrow();
        let answers = |member: &&Member| member.has_ruler && member.alive && member.state != MemberState::Joining;
        let names = members.members.iter().filter(answers).map(|member| member.name.clone());
        names.filter(|name| *name != self.name).collect()
    }

    fn call(&self, member: &str, request: Bytes) -> BoxFuture<'static, Result<Bytes, String>> {
        match self.members.borrow().get(member) {
            Some(member) => (self.ask)(member.grpc, request),
            None => Box::pin(async { Err("it has left the cluster".to_owned()) }),
        }
    }
}
