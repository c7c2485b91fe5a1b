//! Taps: the collection of a workload's logs from inside a Kubernetes cluster, and the way back.
//!
//! `template` changes and restores a pod template and has no I/O. [`tap()`] and [`untap()`] apply
//! that to workloads, or run a follower beside them. [`check`] and [`status`] only read.
//! [`Receiver`] is the pod that takes the lines, and [`Tunnel`] the way to it from outside.

mod cluster;
mod fluent_bit;
mod follower;
mod preflight;
mod quantity;
mod receiver;
mod report;
mod rights;
mod rollout;
mod tap;
mod target;
mod template;
mod tunnel;
mod untap;
mod workload;

pub use cluster::{Cluster, Output};
pub use quantity::Quantity;
pub use receiver::{Owner, Receiver, ReceiverSpec};
pub use report::{Check, Status, check, status, wait_for_senders};
pub use tap::{TapOptions, tap};
pub use target::{Probe, Target};
pub use template::{Forwarder, Sidecar};
pub use tunnel::Tunnel;
pub use untap::{UntapOptions, untap};
pub use workload::{Choice, Kind};

/// The cause of an [`Error`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ErrorKind {
    /// An argument is invalid or missing.
    Usage,
    /// An object does not exist.
    NotFound,
    /// An object exists, or has been changed by somebody else.
    Conflict,
    /// The user lacks a right.
    Permission,
    /// The cluster or the receiver does not answer.
    Network,
    /// Any other.
    Failed,
}

/// The failure of a command. Its text says what to do.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{text}")]
pub struct Error {
    /// Its cause.
    pub kind: ErrorKind,
    text: String,
}

impl Error {
    pub(crate) fn new(kind: ErrorKind, text: impl Into<String>) -> Self {
        Self { kind, text: text.into() }
    }

    /// The same cause with another text.
    pub(crate) fn reworded(self, text: impl FnOnce(&str) -> String) -> Self {
        Self { text: text(&self.text), ..self }
    }
}

impl From<tailwater_source::SourceError> for Error {
    fn from(failure: tailwater_source::SourceError) -> Self {
        let kind = match failure.status {
            Some(401 | 403) => ErrorKind::Permission,
            Some(404) => ErrorKind::NotFound,
            Some(409) => ErrorKind::Conflict,
            Some(429 | 502..=504) => ErrorKind::Network,
            // A failure that somebody must repair has a delay.
            None if failure.delay.is_none() => ErrorKind::Network,
            _ => ErrorKind::Failed,
        };
        Self { kind, text: failure.text }
    }
}
