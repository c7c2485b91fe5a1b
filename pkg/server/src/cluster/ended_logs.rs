//! The times at which this process has learned that logs have ended. The roster has none.

use std::collections::HashMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use tailwater_cluster::{LogStatus, Roster};
use tailwater_model::{LogId, Seq};
use tailwater_querier::LogEnding;
use tokio::sync::watch;
use tokio::time::Instant;

/// The ended logs of the roster, which bounds their number.
pub(super) struct EndedLogs {
    roster: watch::Receiver<Roster>,
    known_since: Mutex<HashMap<(LogId, u64), Instant>>,
}

pub(super) struct LogEnd {
    pub(super) log: LogId,
    /// `None` if the log was given up.
    pub(super) head: Option<Seq>,
    pub(super) owner: String,
}

impl EndedLogs {
    /// Follows the roster in the background.
    pub(super) fn start(roster: watch::Receiver<Roster>) -> Arc<Self> {
        let ended = Arc::new(Self { roster: roster.clone(), known_since: Mutex::default() });
        tokio::spawn(follow(Arc::downgrade(&ended), roster));
        ended
    }

    pub(super) fn ending(&self, log: LogId) -> Option<LogEnding> {
        let status = self.roster.borrow().get(log)?.status;
        match status {
            LogStatus::Open => None,
            LogStatus::Flushed(head) => Some(LogEnding::Flushed(head)),
            LogStatus::Abandoned => Some(LogEnding::GivenUp),
        }
    }

    pub(super) fn owner(&self, log: LogId) -> Option<String> {
        self.roster.borrow().get(log).map(|entry| entry.owner.clone())
    }

    /// Returns the logs whose end has been known for at most `age`.
    pub(super) fn within(&self, age: Duration) -> Vec<LogEnd> {
        let mut known_since = self.known_since.lock();
        let before = std::mem::take(&mut *known_since);

        let mut recent = Vec::new();
        for (log, entry) in self.roster.borrow().iter() {
            let head = match entry.status {
                LogStatus::Open => continue,
                LogStatus::Flushed(head) => Some(head),
                LogStatus::Abandoned => None,
            };

            // The owner may have run again between two versions of the roster.
            let end = (log, entry.generation);
            let since = before.get(&end).copied().unwrap_or_else(Instant::now);
            known_since.insert(end, since);
            if since.elapsed() <= age {
                recent.push(LogEnd { log, head, owner: entry.owner.clone() });
            }
        }
        recent
    }
}

async fn follow(ended: Weak<EndedLogs>, mut roster: watch::Receiver<Roster>) {
    while roster.changed().await.is_ok() {
        let Some(ended) = ended.upgrade() else { return };
        ended.within(Duration::ZERO);
    }
}
