//! Clusters of nodes: membership, calls between nodes, the directory of logs, and replication.

mod directory;
mod error;
pub mod health;
mod member;
mod membership;
mod quota;
mod replicate;
mod roster;
pub mod rpc;
pub mod subsets;
#[cfg(test)]
mod testing;

pub use directory::{AwayLog, Directory, DirectoryConfig, DirectoryMetrics, LogTransport, Logs, PickedMember};
pub use error::Error;
pub use member::{Member, MemberState, Members, ReplicaCount, Role};
pub use membership::{Confirmer, Membership, MembershipConfig, MembershipMetrics, Secret, generation};
pub use quota::{CountedTail, MemberUsage, QuotaHost, QuotaLimits, Quotas, TenantUsage, UsageSource};
pub use replicate::{
    AckStream, RecordSink, ReplicaConnection, ReplicaStatus, ReplicaTransport, Replication, Replicator,
    ReplicatorMetrics,
};
pub use roster::{LogStatus, Roster, RosterEntry};

/// Newest version of the messages between members that this release understands
/// (`pkg/cluster/PROTOCOL.md`).
pub const PROTOCOL_VERSION: u32 = 2;
