//! Taps: the collection of a workload's logs from inside a Kubernetes cluster, and the way back.
//!
//! `template` changes and restores a pod template and has no I/O. [`tap()`] and [`untap()`] apply
//! that to workloads, or run a follower beside them. `trial` tries a tap before the change, and
//! `rollout` and `restore` watch the pods after it. [`check()`] and [`status()`] only read.
//! [`Receiver`] is the pod that takes the lines, and `tunnel` the way to it from outside.
//! [`Fetcher`] copies its lines to this machine.
//!
//! [`RuleMaps`] and [`zone_of()`] are for servers that run in a cluster.

mod check;
mod cluster;
mod deploy;
mod fetch;
mod fluent_bit;
mod follower;
mod health;
mod pod;
mod preflight;
mod quantity;
mod rbac;
mod receiver;
mod restore;
mod rollout;
mod rule_maps;
mod status;
mod tap;
mod tapped;
mod target;
mod template;
mod trial;
mod tunnel;
mod untap;
mod wait;
mod workload;
mod zone;

pub use check::{Check, check};
pub use cluster::{Cluster, Output};
pub use deploy::{CleanupOptions, Deployed, cleanup, deploy, find_adoptable};
pub use fetch::{Attachment, Fetcher};
pub use health::Health;
pub use quantity::Quantity;
pub use receiver::{Owner, Receiver, ReceiverSpec};
pub use rule_maps::{Mirrored, RuleMaps};
pub use status::{Status, status};
pub use tap::{TapOptions, find_receiver, tap};
pub use target::Target;
pub use template::{Forwarder, Sidecar};
pub use untap::{SessionSelector, UntapOptions, untap};
pub use workload::{Kind, WorkloadSelector};
pub use zone::zone_of;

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
    /// A quota, a limit or a policy of the cluster forbids an object.
    Refused,
    /// The cluster or the receiver does not answer.
    Network,
    /// Any other.
    Failed,
}

/// The failure of a command. Its text says what to do.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{text}")]
pub struct Error {
    /// The cause, which determines the exit code.
    pub kind: ErrorKind,
    text: String,
}

impl Error {
    pub(crate) fn new(kind: ErrorKind, text: impl Into<String>) -> Self {
        Self { kind, text: text.into() }
    }

    pub(crate) fn failed(text: impl Into<String>) -> Self {
        Self::new(ErrorKind::Failed, text)
    }

    /// The same cause with another text.
    pub(crate) fn reworded(self, text: impl FnOnce(&str) -> String) -> Self {
        Self { text: text(&self.text), ..self }
    }
}

impl From<tailwater_capture::Error> for Error {
    fn from(error: tailwater_capture::Error) -> Self {
        let kind = match error.kind {
            tailwater_capture::ErrorKind::Usage => ErrorKind::Usage,
            tailwater_capture::ErrorKind::NotFound => ErrorKind::NotFound,
            tailwater_capture::ErrorKind::Permission => ErrorKind::Permission,
            tailwater_capture::ErrorKind::Network => ErrorKind::Network,
            _ => ErrorKind::Failed,
        };
        Self::new(kind, error.to_string())
    }
}

impl From<tailwater_source::SourceError> for Error {
    fn from(error: tailwater_source::SourceError) -> Self {
        if error.status == Some(403) && is_of_admission(&error.text) {
            // Advice on rights would mislead.
            let reason = error.text.split(". Check with: ").next().unwrap_or_default();
            return Self::new(ErrorKind::Refused, reason);
        }

        let kind = match error.status {
            Some(401 | 403) => ErrorKind::Permission,
            Some(404) => ErrorKind::NotFound,
            Some(409) => ErrorKind::Conflict,
            Some(429 | 502..=504) => ErrorKind::Network,
            // A failure that somebody must repair has a delay.
            None if error.delay.is_none() => ErrorKind::Network,
            _ => ErrorKind::Failed,
        };
        Self { kind, text: error.text }
    }
}

/// Returns true if the text of a status 403 is about the object. One about rights names the user.
fn is_of_admission(text: &str) -> bool {
    let names_user = text.to_lowercase().contains("forbidden: user \"");
    !names_user && (text.contains(" is forbidden: ") || text.contains(" denied the request"))
}
