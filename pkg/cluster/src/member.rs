//! Members of the cluster as seen by one node.

use std::cmp::Reverse;
use std::fmt;
use std::net::SocketAddr;

use serde::Serialize;
use tailwater_model::{LogId, Seq, StoreId};

use crate::health::Health;

/// Role of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Role {
    /// Accepts pushes, keeps a log and answers queries.
    All,
    /// Accepts pushes and keeps a log. It also answers queries, but load balancers should not send
    /// it any.
    Ingester,
    /// Answers queries. It forwards pushes to an ingester.
    Querier,
}

impl Role {
    /// Returns true if nodes with this role keep a log.
    #[must_use]
    pub const fn ingests(self) -> bool {
        matches!(self, Self::All | Self::Ingester)
    }
}

/// State that a node announces.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum MemberState {
    /// Starting; the node does not answer yet.
    Joining,
    /// Ready.
    Active,
    /// Shutting down; the node gets no new work.
    Leaving,
}

/// The numbers of replicas of a node's own log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReplicaCount {
    /// Those that have caught up.
    pub up_to_date: usize,
    /// Those that the node's replication factor asks for.
    pub wanted: usize,
}

impl ReplicaCount {
    /// Returns the number of replicas that must have a push before it is acknowledged.
    #[must_use]
    pub const fn quorum(self) -> usize {
        self.wanted.div_ceil(2)
    }
}

/// A node as listed by gossip.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Member {
    /// Name, unique in the cluster. It stays the same after a restart.
    pub name: String,
    /// Number that grows with every start of the node.
    pub generation: u64,
    /// Services that the node runs.
    pub role: Role,
    /// State that the node last announced.
    pub state: MemberState,
    /// Availability zone. Nodes of one zone may fail together.
    pub zone: Option<String>,
    /// Version of the program.
    pub version: String,
    /// Newest version of the messages between members that the node understands.
    pub protocol: u32,
    /// Number of the newest version of blocks that the node reads.
    pub max_block_version: u32,
    /// URL of the HTTP API as other nodes reach it: `http://10.0.0.7:3100`. It is empty if
    /// gossip has no secret and the node cannot confirm it.
    pub http: String,
    /// Address of the gRPC services as other nodes reach it.
    pub grpc: SocketAddr,
    /// Address for gossip as other nodes reach it.
    pub gossip: SocketAddr,
    /// Every log that the node can read: its own first, then its replicas.
    #[serde(serialize_with = "serialize_ids")]
    pub logs: Vec<LogId>,
    /// Last batch of the node's own log, once that is closed and all of it is in blocks.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub flushed: Option<Seq>,
    /// ID of its store. `None` until it has read that, and in releases up to 0.3.0.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub store: Option<StoreId>,
    /// True if the node has no store, or settings with which it cannot write to it.
    #[serde(skip)]
    pub lacks_store: bool,
    /// The first digits of the SHA-256 of the node's tokens file, if it has one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tokens: Option<String>,
    /// `None` if the node does not replicate, or is of release 0.2.0 or earlier.
    #[serde(skip)]
    pub replicas: Option<ReplicaCount>,
    /// The [floor](crate::subsets) of the node's own log. `None` if it knows no subsets.
    #[serde(skip)]
    pub floor: Option<u64>,
    /// `None` if the node does not judge its health.
    #[serde(skip)]
    pub health: Option<Health>,
    /// True if the node runs rules.
    pub has_ruler: bool,
    /// True if gossip has heard of the node lately. This is a hint: a silent node may be up, and
    /// one that is listed as alive may be down.
    pub alive: bool,
}

fn serialize_ids<S: serde::Serializer>(logs: &[LogId], serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_seq(logs.iter().map(ToString::to_string))
}

impl Member {
    /// Returns the node's own log, if it keeps one.
    #[must_use]
    pub fn own_log(&self) -> Option<LogId> {
        self.logs.first().copied().filter(|_| self.role.ingests())
    }

    /// Returns true if the node knows the calls and objects of version 2 of the protocol.
    #[must_use]
    pub fn knows_version_2(&self) -> bool {
        self.protocol >= 2
    }

    /// Returns true if the node is proven to have another store than this one.
    #[must_use]
    pub fn has_other_store(&self, store: Option<StoreId>) -> bool {
        self.store.zip(store).is_some_and(|(its, ours)| its != ours)
    }

    /// Returns true if the node runs, and is ready.
    #[must_use]
    pub fn is_active(&self) -> bool {
        self.alive && self.state == MemberState::Active
    }

    /// Returns true if pushes may be sent to the node.
    #[must_use]
    pub fn accepts_pushes(&self) -> bool {
        self.is_active() && self.role.ingests()
    }
}

/// All members, including this node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Members {
    /// Sorted by name; names are unique.
    pub members: Vec<Member>,
    /// Running nodes that have the name of a member, at another address.
    pub namesakes: Vec<Member>,
    /// Nodes that have another store than this one. They are mistaken, or of another cluster.
    pub strangers: Vec<Member>,
}

impl From<Vec<Member>> for Members {
    /// The members must be sorted by name.
    fn from(members: Vec<Member>) -> Self {
        Self { members, ..Self::default() }
    }
}

impl Members {
    /// Sorts the other nodes that gossip knows. Of several with one name, a living one is the
    /// member, and of those the one that started last. The name of this node stays with `me`.
    #[must_use]
    pub fn gather(me: &Member, others: impl IntoIterator<Item = Member>) -> Self {
        let mut all = Self::default();
        let mut nodes: Vec<_> = others.into_iter().collect();
        nodes.sort_by_key(|node| Reverse((node.alive, node.generation)));
        nodes.insert(0, Member { alive: true, ..me.clone() });
        // The sort is stable, so the first node of each name is the member.
        nodes.sort_by(|a, b| a.name.cmp(&b.name));

        for node in nodes {
            if node.has_other_store(me.store) {
                all.strangers.push(node);
            } else if let Some(member) = all.members.last().filter(|member| member.name == node.name) {
                all.namesakes.extend((node.alive && node.gossip != member.gossip).then_some(node));
            } else {
                all.members.push(node);
            }
        }
        all
    }

    /// Returns the strangers that gossip has heard of lately.
    pub fn running_strangers(&self) -> impl Iterator<Item = &Member> {
        self.strangers.iter().filter(|stranger| stranger.alive)
    }

    /// Returns the member with this name.
    #[must_use]
    pub fn get(&self, name: &str) -> Option<&Member> {
        self.members
            .binary_search_by(|member| member.name.as_str().cmp(name))
            .ok()
            .and_then(|index| self.members.get(index))
    }

    /// Returns true if the log of every active ingester has its replicas up to date.
    ///
    /// Replicas for which there is no active ingester do not count, because waiting brings none.
    #[must_use]
    pub fn are_replicated(&self) -> bool {
        let ingesters = || self.members.iter().filter(|member| member.accepts_pushes());
        let possible = ingesters().count().saturating_sub(1);

        ingesters().filter_map(|member| member.replicas).all(|count| count.up_to_date >= count.wanted.min(possible))
    }
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::All => "all",
            Self::Ingester => "ingester",
            Self::Querier => "querier",
        })
    }
}

impl fmt::Display for MemberState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Joining => "joining",
            Self::Active => "active",
            Self::Leaving => "leaving",
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::member;

    fn ingester(up_to_date: usize, wanted: usize) -> Member {
        Member { replicas: Some(ReplicaCount { up_to_date, wanted }), ..member("a", Role::Ingester, None, &[]) }
    }

    #[test]
    fn only_possible_replicas_are_awaited() {
        let away = Member { alive: false, ..ingester(0, 2) };
        let old = member("old", Role::Ingester, None, &[]);
        let querier = member("querier", Role::Querier, None, &[]);

        for (members, expected) in [
            (vec![ingester(1, 1), ingester(1, 1), ingester(1, 1)], true),
            (vec![ingester(1, 1), ingester(0, 1), ingester(1, 1)], false),
            (vec![ingester(2, 2), ingester(1, 2), ingester(2, 2)], false),
            (vec![ingester(1, 2), away, ingester(1, 2)], true),
            (vec![ingester(2, 2), ingester(1, 1), old.clone()], true),
            (vec![ingester(0, 1), old], false),
            (vec![ingester(0, 1), querier], true),
        ] {
            let members = Members::from(members);
            assert_eq!(members.are_replicated(), expected, "{members:?}");
        }
    }
}
