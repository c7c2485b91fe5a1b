//! Faults of the setup that the answers of a bucket show. They make a server not ready.
//!
//! Invariants:
//! * A fault is an obstacle only until the first success. A later one hits all members together,
//!   and they must keep taking pushes.
//! * Reads and writes are permitted separately, so each has its own first success.
//! * A missing bucket is an obstacle until a request succeeds.
//! * An outage changes nothing.

use parking_lot::Mutex;
use tailwater_bucket::is_refused_certificate;

use super::Objects;
use super::failure::{credential_error, is_denied, is_misdirected, is_missing_bucket};

/// A fault of the setup for which the bucket cannot be used.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Obstacle {
    /// The bucket does not exist.
    MissingBucket,
    /// No credentials were found, or their service gives none.
    MissingCredentials,
    /// The bucket has refused the credentials, and has never let them read.
    RefusedCredentials,
    /// The bucket lets the credentials read, but has refused all their writes.
    RefusedWrites,
    /// The certificate of the store is not accepted.
    RefusedCertificate,
    /// The bucket is in another region, or at another endpoint.
    WrongRegion,
}

/// A kind of requests, or the most that a process needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    /// Reading and listing.
    Read,
    /// Writing and deleting.
    Write,
}

/// The sum of a bucket's answers to this process.
#[derive(Default)]
pub(super) struct Admission(Mutex<State>);

#[derive(Default)]
struct State {
    lacks_bucket: bool,
    /// The last fault that keeps requests of both kinds from the bucket.
    fault: Option<Obstacle>,
    reads: Permission,
    writes: Permission,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Permission {
    #[default]
    Unknown,
    Refused,
    /// It is final.
    Granted,
}

impl Objects {
    /// The fault of the setup that the answers so far have shown to a process that needs `access`.
    #[must_use]
    pub fn obstacle(&self, access: Access) -> Option<Obstacle> {
        self.0.admission.0.lock().obstacle(access)
    }

    /// Sends the requests whose answers show if an obstacle is gone.
    pub async fn recheck(&self, access: Access) {
        let write = async {
            if access == Access::Write && !self.read_only() {
                drop(self.pass_gate().await);
            }
        };
        drop(tokio::join!(write, self.probe()));
    }
}

impl Admission {
    /// Records the result of an attempt: its error, or `None` if it succeeded.
    pub(super) fn record(&self, access: Access, error: Option<&object_store::Error>) {
        use object_store::Error::{AlreadyExists, NotFound, NotModified, Precondition};

        let mut state = self.0.lock();
        let Some(error) = error else {
            state.lacks_bucket = false;
            *state.permission(access) = Permission::Granted;
            return;
        };

        if let Some(error) = credential_error(error) {
            if error.is_fault_of_setup() {
                state.fault = Some(Obstacle::MissingCredentials);
            }
        } else if is_missing_bucket(error) {
            state.lacks_bucket = true;
        } else if matches!(error, NotFound { .. } | AlreadyExists { .. } | Precondition { .. } | NotModified { .. }) {
            // The answer to HEAD has no body that could tell a missing bucket.
            *state.permission(access) = Permission::Granted;
        } else if is_denied(error) {
            state.fault = None;
            if *state.permission(access) == Permission::Unknown {
                *state.permission(access) = Permission::Refused;
            }
        } else if is_refused_certificate(error) {
            state.fault = Some(Obstacle::RefusedCertificate);
        } else if is_misdirected(error) {
            state.fault = Some(Obstacle::WrongRegion);
        }
    }
}

impl State {
    fn permission(&mut self, access: Access) -> &mut Permission {
        match access {
            Access::Read => &mut self.reads,
            Access::Write => &mut self.writes,
        }
    }

    fn obstacle(&self, access: Access) -> Option<Obstacle> {
        use Permission::{Granted, Refused};

        if self.lacks_bucket {
            return Some(Obstacle::MissingBucket);
        }
        if self.fault.is_some() && self.reads != Granted && self.writes != Granted {
            return self.fault;
        }

        match (self.reads, self.writes) {
            (Granted, Refused) if access == Access::Write => Some(Obstacle::RefusedWrites),
            (Granted, _) => None,
            // The first request is a write, so its refusal counts until a read has been answered.
            (Refused, _) | (_, Refused) => Some(Obstacle::RefusedCredentials),
            _ => None,
        }
    }
}
