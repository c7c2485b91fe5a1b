//! The pauses of a command that waits for pods.
//!
//! Invariant: a wait names its subject, and ends at once when the user interrupts it.

use std::time::Duration;

use tokio::time::Instant;

use crate::{Cluster, Error};

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The shortest time between two notes.
const NOTE_INTERVAL: Duration = Duration::from_secs(5);

pub(crate) struct Wait<'a> {
    cluster: &'a Cluster,
    began: Instant,
    noted_subject: String,
    noted_at: Option<Instant>,
}

impl<'a> Wait<'a> {
    pub(crate) fn begin(cluster: &'a Cluster) -> Self {
        cluster.renew_limit();
        Self { cluster, began: Instant::now(), noted_subject: String::new(), noted_at: None }
    }

    /// Returns true once it has lasted for the time of `--wait`.
    pub(crate) fn is_over(&self) -> bool {
        self.is_over_by(Duration::ZERO)
    }

    pub(crate) fn is_over_by(&self, extension: Duration) -> bool {
        self.began.elapsed() >= self.cluster.wait_limit().saturating_add(extension)
    }

    /// Sleeps until the next look, whose requests get the whole time limit.
    pub(crate) async fn pause(&mut self, subject: &str) -> Result<(), Error> {
        if subject != self.noted_subject && self.noted_at.is_none_or(|time| time.elapsed() >= NOTE_INTERVAL) {
            self.cluster.note(format!("Waiting for {subject}"));
            subject.clone_into(&mut self.noted_subject);
            self.noted_at = Some(Instant::now());
        }

        let interrupt = self.cluster.interrupt();
        if interrupt.run_until_cancelled(tokio::time::sleep(POLL_INTERVAL)).await.is_none() {
            return Err(Error::failed(format!("interrupted while waiting for {subject}")));
        }
        self.cluster.renew_limit();
        Ok(())
    }
}
