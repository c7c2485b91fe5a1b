//! Tells whether this process can use the store now.
//!
//! A failed request may concern one tenant, and a late one may wait behind others. So either only
//! raises a doubt, which a request for an object of all tenants decides.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use tokio::time::timeout;

use super::{Access, CLOCK_PATH, Objects};

/// Time without any answer after which reads are in doubt.
const SILENCE: Duration = Duration::from_secs(1);

/// Time limit of a check.
const CHECK_TIMEOUT: Duration = Duration::from_millis(2500);

/// The outcomes of all attempts, for reads and for writes.
#[derive(Default)]
pub(super) struct Reach {
    reads: Attempts,
    writes: Attempts,
}

#[derive(Default)]
struct Attempts {
    answered: AtomicU64,
    has_last_failed: AtomicBool,
}

impl Reach {
    fn of(&self, access: Access) -> &Attempts {
        match access {
            Access::Read => &self.reads,
            Access::Write => &self.writes,
        }
    }

    pub(super) fn record(&self, access: Access, has_failed: bool) {
        self.of(access).answered.fetch_add((!has_failed).into(), Ordering::Relaxed);
        self.of(access).has_last_failed.store(has_failed, Ordering::Relaxed);
    }
}

impl Objects {
    /// Number of the attempts of this kind that have not failed.
    #[must_use]
    pub fn answers(&self, access: Access) -> u64 {
        self.0.reach.of(access).answered.load(Ordering::Relaxed)
    }

    /// Returns true if the last attempt of this kind has failed, or reads get no answers.
    #[must_use]
    pub fn is_in_doubt(&self, access: Access) -> bool {
        let is_silent = access == Access::Read && self.read_outage() >= SILENCE;
        is_silent || self.0.reach.of(access).has_last_failed.load(Ordering::Relaxed)
    }

    /// Sends a request of this kind.
    ///
    /// # Errors
    /// It has failed, and no other has been answered meanwhile. The text says why.
    pub async fn check(&self, access: Access) -> Result<(), String> {
        let answers = self.answers(access);
        let result = match access {
            Access::Read => timeout(CHECK_TIMEOUT, self.get(CLOCK_PATH)).await.map(|read| read.map(drop)),
            Access::Write => timeout(CHECK_TIMEOUT, self.now()).await.map(|written| written.map(drop)),
        };
        match result {
            _ if self.answers(access) > answers => Ok(()),
            Ok(result) => result.map_err(|error| error.to_string()),
            Err(_) => {
                Err(self.last_error(CLOCK_PATH, CHECK_TIMEOUT).unwrap_or_else(|| "it does not respond".to_owned()))
            }
        }
    }
}
