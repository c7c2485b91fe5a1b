//! The members to which the catalog forwards changes of manifests.

use std::cmp::Reverse;
use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use tailwater_cluster::{Member, Members};
use tailwater_store::catalog::Committers;
use tokio::sync::watch;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::Cluster;
use super::maintenance::maintainers;

/// Passes a change of a manifest to the member at a gRPC address.
pub(crate) type SendCommit = Arc<dyn Fn(SocketAddr, Bytes) -> BoxFuture<'static, Result<Bytes, String>> + Send + Sync>;

/// The active ingesters, ranked for each manifest by rendezvous hash.
pub(crate) struct ClusterCommitters {
    me: String,
    members: watch::Receiver<Arc<Members>>,
    send: SendCommit,
}

impl ClusterCommitters {
    pub(crate) fn new(cluster: &Cluster) -> Arc<Self> {
        let me = cluster.local.name.clone();
        Arc::new(Self { me, members: cluster.members.clone(), send: Arc::clone(&cluster.send_commit) })
    }
}

impl fmt::Debug for ClusterCommitters {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ClusterCommitters").field("me", &self.me).finish_non_exhaustive()
    }
}

/// Returns the rendezvous hash of a member for a manifest. Higher scores are preferred.
fn score(path: &str, name: &str) -> u64 {
    xxh3_64_with_seed(path.as_bytes(), xxh3_64(name.as_bytes()))
}

impl Committers for ClusterCommitters {
    fn send(&self, path: &str, rank: usize, request: Bytes) -> Option<BoxFuture<'static, Result<Bytes, String>>> {
        let members = Arc::clone(&self.members.borrow());
        let mut able: Vec<_> = maintainers(&members).filter(|member| member.knows_version_2()).collect();
        able.sort_by_cached_key(|member| Reverse(score(path, &member.name)));

        let committer = able.get(rank).filter(|member| member.name != self.me)?;
        Some((self.send)(committer.grpc, request))
    }

    fn know_partitions(&self) -> bool {
        // The block version waits for the members that are away.
        self.members.borrow().members.iter().filter(|member| member.alive).all(Member::knows_version_2)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Members of different releases must agree.
    #[test]
    fn scores_are_those_of_all_releases() {
        assert_eq!(score("shop/2024-02-29", "ingester-0"), 0x22fc_3483_c86f_4953);
    }
}
