//! The effects of a log's [ties](tailwater_store::ties) on its readers and pushes.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use tailwater_model::{AtomicSeq, Seq};
use tailwater_store::Error;
use tailwater_store::scan::Unit;
use tokio::sync::Notify;

use super::ArrivalLog;

/// The reason why a forked log refuses pushes.
pub(crate) const FORKED: &str =
    "a clone of this data directory has continued its WAL; restart this server to begin a new WAL";

#[derive(Debug, Default)]
pub(super) struct Trust {
    is_doubted: AtomicBool,
    is_forked: AtomicBool,
    /// Last batch before the store was found to have gone back.
    before_rollback: AtomicSeq,
    /// True while the store knows of no batch of this run that is not in blocks.
    reports_next_batch: AtomicBool,
    has_news: Notify,
}

impl Trust {
    /// Must be called for every batch, under the lock of the log.
    pub(super) fn on_batch(&self) {
        if self.reports_next_batch.load(Ordering::Relaxed) {
            self.reports_next_batch.store(false, Ordering::Relaxed);
            self.has_news.notify_one();
        }
    }
}

impl ArrivalLog {
    /// Returns true if searches warn, because this may be an older copy of the log.
    pub(crate) fn is_doubted(&self) -> bool {
        self.trust.is_doubted.load(Ordering::Acquire) || self.is_forked()
    }

    pub(crate) fn set_doubted(&self, is_doubted: bool) {
        self.trust.is_doubted.store(is_doubted, Ordering::Release);
    }

    /// The warning of [`ArrivalLog::is_doubted`].
    pub(crate) fn doubt(&self) -> Option<Unit> {
        if !self.is_doubted() {
            return None;
        }
        let what = "the store has not confirmed that a write-ahead log is complete,".to_owned();
        let reason = "so lines may be missing from this answer".to_owned();
        Some(Unit::Lost(Arc::new(Error::Foreign { what, reason })))
    }

    /// Returns true if another copy of the log has used positions that this one would use.
    pub(crate) fn is_forked(&self) -> bool {
        self.trust.is_forked.load(Ordering::Acquire)
    }

    pub(crate) fn set_forked(&self) {
        if self.trust.is_forked.swap(true, Ordering::AcqRel) {
            return;
        }
        if !self.is_replica() {
            tracing::error!(log = %self.id, "pushes are rejected: {FORKED}");
        }
        self.trust.has_news.notify_one();
    }

    /// Last batch whose lines may have been removed by rules that the store has since forgotten.
    pub(crate) fn before_rollback(&self) -> Seq {
        self.trust.before_rollback.load(Ordering::Acquire)
    }

    pub(crate) fn set_before_rollback(&self, batch: Seq) {
        self.trust.before_rollback.store(batch, Ordering::Release);
    }

    /// Makes the first batch after `known` end [`ArrivalLog::wait_for_news`]. The store can tell
    /// that a log is lost only if it knows of such a batch.
    pub(crate) fn report_batch_after(&self, known: Seq) {
        let recent = self.recent.read();
        if recent.head > known {
            self.trust.has_news.notify_one();
        } else {
            self.trust.reports_next_batch.store(true, Ordering::Relaxed);
        }
    }

    /// Waits until the log should be compared with the store at once.
    pub(crate) async fn wait_for_news(&self) {
        self.trust.has_news.notified().await;
    }
}

#[cfg(test)]
mod tests {
    use tailwater_model::{ManualClock, Timestamp};

    use super::*;

    #[test]
    fn readers_wait_for_a_confirmation_only_while_one_can_come() {
        let log = ArrivalLog::in_memory(1 << 20, Arc::new(ManualClock::new(Timestamp(0))));
        log.set_doubted(true);
        assert!(log.log_state(None).is_unconfirmed);

        log.set_forked();
        assert!(log.is_doubted() && !log.log_state(None).is_unconfirmed);
    }
}
