//! Errors on joining a cluster.

use std::net::SocketAddr;

/// Reason why a node cannot join a cluster.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The gossip socket cannot be opened.
    #[error("cannot gossip on {listen}: {reason}")]
    Gossip {
        /// Listen address.
        listen: SocketAddr,
        /// Error of the operating system.
        reason: String,
    },
    /// Other nodes cannot reach the advertised address.
    #[error("other nodes cannot reach {listen}; set an address to advertise")]
    Advertise {
        /// The advertised address.
        listen: SocketAddr,
    },
    /// The name of the node is invalid.
    #[error("{name:?} is not a valid node name: use 1 to 253 bytes without white space")]
    Name {
        /// The invalid name.
        name: String,
    },
}
