//! Members of the cluster as seen by one node.

use std::fmt;
use std::net::SocketAddr;

use serde::Serialize;
use tailwater_model::{LogId, Seq};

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

    /// Returns true if pushes may be sent to the node.
    #[must_use]
    pub fn accepts_pushes(&self) -> bool {
        self.alive && self.role.ingests() && self.state == MemberState::Active
    }
}

/// All members, including this node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Members {
    /// Sorted by name; names are unique.
    pub members: Vec<Member>,
}

impl Members {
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
            let members = Members { members };
            assert_eq!(members.are_replicated(), expected, "{members:?}");
        }
    }
}
