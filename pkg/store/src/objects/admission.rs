//! Faults of the setup that the answers of a bucket show. They make a server not ready.
//!
//! Invariants:
//! * Credentials are an obstacle only until the bucket has accepted them once. A later refusal hits
//!   all members together, and they must keep taking pushes.
//! * A missing bucket is an obstacle until a request succeeds.
//! * An attempt without an answer changes nothing.

use parking_lot::Mutex;

use super::failure::{credential_error, is_denied, is_missing_bucket};

/// A fault of the setup for which no request to the bucket can succeed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Obstacle {
    /// The bucket does not exist.
    MissingBucket,
    /// No credentials were found, or their service gives none.
    MissingCredentials,
    /// The bucket has never accepted the credentials, and has refused them.
    RefusedCredentials,
}

/// The sum of a bucket's answers to this process.
#[derive(Default)]
pub(super) struct Admission(Mutex<State>);

#[derive(Default)]
struct State {
    was_accepted: bool,
    obstacle: Option<Obstacle>,
}

impl Admission {
    pub(super) fn obstacle(&self) -> Option<Obstacle> {
        self.0.lock().obstacle
    }

    /// Records the result of an attempt: its error, or `None` if it succeeded.
    pub(super) fn record(&self, error: Option<&object_store::Error>) {
        use object_store::Error::{AlreadyExists, NotFound, NotModified, Precondition};

        let mut state = self.0.lock();
        let Some(error) = error else {
            *state = State { was_accepted: true, obstacle: None };
            return;
        };

        if is_missing_bucket(error) {
            state.obstacle = Some(Obstacle::MissingBucket);
        } else if matches!(error, NotFound { .. } | AlreadyExists { .. } | Precondition { .. } | NotModified { .. }) {
            // The answer to HEAD has no body that could tell a missing bucket.
            state.was_accepted = true;
            state.obstacle.take_if(|obstacle| *obstacle != Obstacle::MissingBucket);
        } else if !state.was_accepted && is_denied(error) {
            state.obstacle = Some(Obstacle::RefusedCredentials);
        } else if !state.was_accepted && credential_error(error).is_some_and(|error| error.is_fault_of_setup()) {
            state.obstacle = Some(Obstacle::MissingCredentials);
        }
    }
}
