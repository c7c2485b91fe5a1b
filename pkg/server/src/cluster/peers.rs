//! The other members, as the recipients of state that every member keeps.

use std::net::SocketAddr;

use tailwater_cluster::Members;

/// Another member that is alive.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(crate) struct Peer {
    pub(crate) name: String,
    /// Differs after a restart.
    pub(crate) generation: u64,
    pub(crate) address: SocketAddr,
}

impl Peer {
    /// All members that are alive, except that of this name.
    pub(crate) fn all_but(name: &str, members: &Members) -> Vec<Self> {
        let others = members.members.iter().filter(|member| member.alive && member.name != name);
        others
            .map(|member| Self { name: member.name.clone(), generation: member.generation, address: member.grpc })
            .collect()
    }
}
