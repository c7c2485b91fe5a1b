//! The times at which logs have ended. The roster has none.
//!
//! A process times each end from when it learns of it. To a new process, all ends of the roster are
//! news, and each resume would search the store for hundreds of logs. So it reads the times of
//! their last flushes from their records.
//!
//! Invariants:
//! * A log counts as old only if it has accepted no batch lately, either by the monotonic clock or
//!   by the log's own. A search of its blocks would rely on that clock too.
//! * No record makes a listed log old. Tails follow it, so their tokens must get its position.

use std::collections::HashMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::stream::{self, StreamExt as _};
use parking_lot::Mutex;
use tailwater_cluster::{LogStatus, Roster};
use tailwater_model::{Backoff, Clock, LogId, Seq};
use tailwater_querier::LogEnding;
use tailwater_store::log_record::{self, FlushedBatches};
use tailwater_store::objects::Objects;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout_at};

/// Maximum number of records that are read at a time.
const MAX_CONCURRENT_READS: usize = 16;

/// Time after the start for which requests wait for the roster and the records.
const START_TIME: Duration = Duration::from_secs(5);

/// Delay before records are read again, while the store is unavailable.
const RETRY_BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(60));

/// The ended logs of the roster, which bounds their number.
pub(super) struct EndedLogs {
    roster: watch::Receiver<Roster>,
    clock: Arc<dyn Clock>,
    ends: Mutex<HashMap<EndId, KnownEnd>>,
    started_at: Instant,
    /// True once the roster has been read, and each record has been tried.
    is_informed: watch::Sender<bool>,
}

/// A log and the generation of its owner, who may run again between two versions of the roster.
type EndId = (LogId, u64);

#[derive(Clone, Copy)]
struct KnownEnd {
    known_since: Instant,
    /// Read only for the logs that had ended when this process first read the roster.
    record: Option<FlushedBatches>,
}

pub(super) struct LogEnd {
    pub(super) log: LogId,
    /// `None` if the log was given up.
    pub(super) head: Option<Seq>,
    pub(super) owner: String,
}

impl EndedLogs {
    /// Follows the roster in the background.
    pub(super) fn start(roster: watch::Receiver<Roster>, clock: Arc<dyn Clock>) -> Arc<Self> {
        let ended = Arc::new(Self {
            roster: roster.clone(),
            clock,
            ends: Mutex::default(),
            started_at: Instant::now(),
            is_informed: watch::Sender::new(false),
        });
        tokio::spawn(follow(Arc::downgrade(&ended), roster));
        ended
    }

    /// Reads the records of the flushed logs in the background, once the roster is known.
    pub(super) fn read_records(self: &Arc<Self>, objects: Objects, first_read: impl Future + Send + 'static) {
        let ended = Arc::downgrade(self);
        tokio::spawn(async move {
            first_read.await;
            read_records(ended, objects).await;
        });
    }

    /// Waits briefly in a new process until it knows which logs have ended long ago.
    ///
    /// Members announce their replicas of such logs, and gossip may come before the roster. A log
    /// that one early request has read stays listed for a minute, and all tails then follow it.
    pub(super) async fn wait_until_informed(&self) {
        let deadline = self.started_at + START_TIME;
        if Instant::now() < deadline {
            let mut is_informed = self.is_informed.subscribe();
            let _in_time = timeout_at(deadline, is_informed.wait_for(|is_informed| *is_informed)).await;
        }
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

    /// Returns the logs that may have ended within the last `age`, and may have had lines then.
    pub(super) fn within(&self, age: Duration, listed: &[LogId]) -> Vec<LogEnd> {
        let now = self.clock.now();
        let mut ends = self.ends.lock();
        let roster = self.roster.borrow();
        note_ends(&mut ends, &roster);

        let mut recent = Vec::new();
        for (log, entry) in roster.iter() {
            let head = match entry.status {
                LogStatus::Open => continue,
                LogStatus::Flushed(head) => Some(head),
                LogStatus::Abandoned => None,
            };
            let Some(end) = ends.get(&(log, entry.generation)) else { continue };

            // A record may lag behind the roster, if the store has declined its last change.
            let record = end.record.filter(|record| head.is_some_and(|head| head <= record.through));
            let is_old_by_record = record.is_some_and(|record| now.since(record.accepted_until) > age);
            if end.known_since.elapsed() <= age && (!is_old_by_record || listed.contains(&log)) {
                recent.push(LogEnd { log, head, owner: entry.owner.clone() });
            }
        }
        recent
    }

    fn list_flushed(&self) -> Vec<EndId> {
        let mut ends = self.ends.lock();
        let roster = self.roster.borrow();
        note_ends(&mut ends, &roster);

        let flushed = roster.iter().filter(|(_, entry)| matches!(entry.status, LogStatus::Flushed(_)));
        flushed.map(|(log, entry)| (log, entry.generation)).collect()
    }
}

/// Dates the ends that are new in the roster, and forgets those that it no longer has.
fn note_ends(ends: &mut HashMap<EndId, KnownEnd>, roster: &Roster) {
    let before = std::mem::take(ends);
    for (log, entry) in roster.iter().filter(|(_, entry)| entry.status != LogStatus::Open) {
        let id = (log, entry.generation);
        ends.insert(id, before.get(&id).copied().unwrap_or(KnownEnd { known_since: Instant::now(), record: None }));
    }
}

async fn follow(ended: Weak<EndedLogs>, mut roster: watch::Receiver<Roster>) {
    while roster.changed().await.is_ok() {
        let Some(ended) = ended.upgrade() else { return };
        note_ends(&mut ended.ends.lock(), &ended.roster.borrow());
    }
}

async fn read_records(ended: Weak<EndedLogs>, objects: Objects) {
    let mut unread = ended.upgrade().map(|ended| ended.list_flushed()).unwrap_or_default();
    let mut backoff = RETRY_BACKOFF;
    loop {
        let objects = &objects;
        let reads = stream::iter(std::mem::take(&mut unread));
        let reads = reads.map(|id| async move { (id, Box::pin(log_record::read_dated(objects, id.0)).await) });
        let mut reads = reads.buffer_unordered(MAX_CONCURRENT_READS);

        while let Some((id, read)) = reads.next().await {
            let Some(ended) = ended.upgrade() else { return };
            match (read, ended.ends.lock().get_mut(&id)) {
                (Ok(record), Some(end)) => end.record = record,
                (Err(_unavailable), Some(_)) => unread.push(id),
                (_, None) => {}
            }
        }

        let Some(ended) = ended.upgrade() else { return };
        ended.is_informed.send_replace(true);
        drop(ended);
        if unread.is_empty() {
            return;
        }
        tracing::debug!(logs = unread.len(), "records of ended WALs cannot be read, so resumes search their blocks");
        sleep(backoff.next_delay()).await;
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::future::ready;

    use tailwater_cluster::RosterEntry;
    use tailwater_model::{ManualClock, Timestamp};
    use tailwater_store::objects::SimulatedBucket;

    use super::*;

    const NOW: Timestamp = Timestamp(1_700_000_000_000_000_000);
    const MINUTE: Duration = Duration::from_mins(1);
    const HOUR: Duration = Duration::from_hours(1);

    fn entry(log: u128, generation: u64, status: LogStatus) -> (LogId, RosterEntry) {
        let owner = "a".to_owned();
        let nobody = BTreeSet::new();
        let entry = RosterEntry { owner, generation, revision: 0, status, holders: nobody.clone(), forgotten: nobody };
        (LogId::from_u128(log), entry)
    }

    fn flushed(head: u64) -> LogStatus {
        LogStatus::Flushed(Seq::new(head))
    }

    async fn record(objects: &Objects, log: u128, through: u64, age: Duration) {
        let flushed = FlushedBatches { through: Seq::new(through), accepted_until: NOW.saturating_sub(age) };
        log_record::advance(objects, LogId::from_u128(log), flushed).await.unwrap();
    }

    async fn start(roster: &watch::Sender<Roster>, objects: &Objects) -> Arc<EndedLogs> {
        let ended = EndedLogs::start(roster.subscribe(), Arc::new(ManualClock::new(NOW)));
        ended.read_records(objects.clone(), ready(()));
        sleep(Duration::from_secs(1)).await;
        ended
    }

    fn logs_within(ended: &EndedLogs, age: Duration) -> Vec<u128> {
        ended.within(age, &[]).iter().map(|end| end.log.as_u128()).collect()
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_complete_record_makes_a_log_old() {
        let objects = SimulatedBucket::new(Duration::ZERO).connect().unwrap();
        record(&objects, 1, 5, HOUR).await;
        record(&objects, 2, 5, Duration::ZERO).await;
        record(&objects, 3, 4, HOUR).await;
        record(&objects, 4, 5, HOUR).await;
        let statuses = [flushed(5), flushed(5), flushed(5), LogStatus::Abandoned, flushed(5)];
        let roster = watch::Sender::new((1..).zip(statuses).map(|(log, status)| entry(log, 1, status)).collect());

        let ended = start(&roster, &objects).await;
        assert_eq!(logs_within(&ended, MINUTE), [2, 3, 4, 5]);
        assert_eq!(logs_within(&ended, 2 * HOUR), [1, 2, 3, 4, 5]);
        assert_eq!(logs_within(&ended, Duration::MAX), [1, 2, 3, 4, 5]);
    }

    #[tokio::test(start_paused = true)]
    async fn requests_wait_only_briefly_for_a_roster_that_cannot_be_read() {
        let roster = watch::Sender::<Roster>::default();
        let ended = EndedLogs::start(roster.subscribe(), Arc::new(ManualClock::new(NOW)));
        let started_at = Instant::now();
        for _ in 0..2 {
            ended.wait_until_informed().await;
            assert_eq!(started_at.elapsed(), START_TIME);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn listed_log_is_recent() {
        let objects = SimulatedBucket::new(Duration::ZERO).connect().unwrap();
        record(&objects, 1, 5, HOUR).await;
        let roster = watch::Sender::new(Roster::from_iter([entry(1, 1, flushed(5))]));

        let ended = start(&roster, &objects).await;
        assert_eq!(ended.within(MINUTE, &[]).len(), 0);
        assert_eq!(ended.within(MINUTE, &[LogId::from_u128(1)]).len(), 1);
    }

    #[tokio::test(start_paused = true)]
    async fn log_that_has_run_again_is_recent() {
        for next in [entry(1, 2, flushed(5)), entry(1, 1, flushed(6))] {
            let objects = SimulatedBucket::new(Duration::ZERO).connect().unwrap();
            record(&objects, 1, 5, HOUR).await;
            let roster = watch::Sender::new(Roster::from_iter([entry(1, 1, flushed(5))]));
            let ended = start(&roster, &objects).await;
            assert_eq!(logs_within(&ended, MINUTE), [0; 0]);

            roster.send_replace(Roster::from_iter([next]));
            assert_eq!(logs_within(&ended, MINUTE), [1]);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn records_are_read_when_the_store_returns() {
        let bucket = SimulatedBucket::new(Duration::ZERO);
        let objects = bucket.connect().unwrap();
        record(&objects, 1, 5, 2 * HOUR).await;
        let roster = watch::Sender::new(Roster::from_iter([entry(1, 1, flushed(5))]));

        bucket.set_unavailable(true);
        let ended = start(&roster, &objects).await;
        sleep(10 * MINUTE).await;
        assert_eq!(logs_within(&ended, HOUR), [1]);

        bucket.set_unavailable(false);
        sleep(5 * MINUTE).await;
        assert_eq!(logs_within(&ended, HOUR), [0; 0]);
    }
}
