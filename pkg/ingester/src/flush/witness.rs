//! The flusher's part in the [ties](tailwater_store::ties) of a node's own logs: it compares a log
//! with the store around each flush and between flushes, and acts on the verdict.
//!
//! Invariants:
//! * If the store has gone back, the log is flushed again before any later batch. Manifests would
//!   otherwise cover the lines that they lack.
//! * The flush checkpoint never moves back, so the boundaries of readers and replicas stay valid.
//! * Segments leave by age only right after a comparison, because a restored store needs them.
//! * A forked log never flushes under its own ID, and never advances its checkpoint.

use std::sync::Arc;
use std::time::Duration;

use tailwater_model::{LogId, Seq, SeqRange};
use tailwater_store::Error;
use tailwater_store::ties::{LogProgress, Ties, Verdict};
use tokio::sync::{Mutex, watch};
use tokio::time::{Instant, sleep, timeout};

use super::deleted::GroupLines;
use super::pace::Urgency;
use super::worker::{FlushSummary, FlushWorker, blocking};
use crate::log::{ArrivalLog, FORKED};

/// Interval at which the record of the log is read.
const COMPARE_INTERVAL: Duration = Duration::from_secs(10);

/// Interval at which a head that has grown is written to the record.
const NOTE_INTERVAL: Duration = Duration::from_secs(60);

const RETRY_DELAY: Duration = Duration::from_secs(1);

pub(super) struct Witness {
    ties: Arc<Ties>,
    /// Bytes of lines that are flushed again at a time.
    step_bytes: u64,
    /// The lock is held during each comparison and flush.
    state: Mutex<State>,
    /// `None` until the first comparison and its repairs have ended.
    pub(super) verdict: watch::Sender<Option<Verdict>>,
}

#[derive(Default)]
struct State {
    /// Last batch that a forked log has flushed under its other ID.
    rescued: Seq,
    /// True if a flush has ended in a store that had gone back.
    has_passed_gap: bool,
}

impl Witness {
    pub(super) fn new(ties: Arc<Ties>, step_bytes: u64) -> Self {
        Self { ties, step_bytes, state: Mutex::default(), verdict: watch::Sender::new(None) }
    }

    /// Compares the log with the store until it is dropped.
    pub(super) async fn watch(&self, worker: &FlushWorker, request_flush: impl Fn()) {
        let mut next_note = Instant::now();
        loop {
            let is_note_due = Instant::now() >= next_note;
            let mut state = self.state.lock().await;
            let noted = if is_note_due { worker.log.head() } else { Seq::BEGINNING };
            let compared = self.reconcile(worker, &mut state, noted).await;
            if compared.as_ref().is_ok_and(|verdict| *verdict != Verdict::StoreBehind) {
                let log = Arc::clone(&worker.log);
                drop(tokio::task::spawn_blocking(move || log.trim_by_age()).await);
            }
            drop(state);

            if let Err(error) = compared {
                tracing::debug!(
                    %error, log = %worker.log.id(),
                    "the consistency check between the WAL and the store cannot run yet"
                );
                sleep(RETRY_DELAY).await;
                continue;
            }
            // Readers of the log get the lines of lost delete requests until a flush drops them.
            if worker.log.flushed_through() < worker.log.before_rollback() {
                request_flush();
            }
            if is_note_due {
                next_note = Instant::now() + NOTE_INTERVAL;
            }
            if timeout(COMPARE_INTERVAL, worker.log.wait_for_news()).await.is_ok() {
                next_note = Instant::now();
            }
        }
    }

    /// Implements [`FlushWorker::flush_once`].
    pub(super) async fn flush(
        &self,
        worker: &FlushWorker,
        through: Seq,
        max_bytes: u64,
        urgency: Urgency,
    ) -> Result<FlushSummary, Error> {
        let log = &worker.log;
        let mut state = self.state.lock().await;
        if self.reconcile(worker, &mut state, Seq::BEGINNING).await? == Verdict::Forked {
            return Err(failure(log, FORKED));
        }

        let range = SeqRange::new(log.flushed_through(), through);
        let summary = Box::pin(worker.write_range(log.id(), range, max_bytes, urgency)).await?;
        let head = log.head();
        match compare(&self.ties, log, head, summary.through).await? {
            Verdict::Current => {}
            Verdict::Outdated => worker.record_flush(log.id(), summary.through).await?,
            Verdict::StoreBehind => {
                state.has_passed_gap = true;
                return Err(failure(log, "the store was restored or swapped during its flush"));
            }
            Verdict::Forked => return Err(failure(log, FORKED)),
        }

        worker.set_flushed(summary.through).await?;
        if head == summary.through {
            log.report_batch_after(head);
        }
        Ok(summary)
    }

    /// Compares the log with the store, and flushes again what the store lacks.
    async fn reconcile(&self, worker: &FlushWorker, state: &mut State, noted: Seq) -> Result<Verdict, Error> {
        let log = &worker.log;
        if log.is_forked() {
            // The next start must know it, even if the store stays away.
            self.ties.note_fork(log.id()).await;
        }
        Box::pin(self.ties.enter(&worker.catalog)).await?;

        let mut verdict = compare(&self.ties, log, noted, log.flushed_through()).await?;
        if verdict == Verdict::StoreBehind {
            Box::pin(self.flush_again(worker, state)).await?;
            verdict = compare(&self.ties, log, log.head(), log.flushed_through()).await?;
        }
        if verdict == Verdict::Forked {
            Box::pin(self.rescue(worker, state)).await?;
        }

        self.verdict.send_if_modified(|last| last.replace(verdict) != Some(verdict));
        Ok(verdict)
    }

    async fn flush_again(&self, worker: &FlushWorker, state: &mut State) -> Result<(), Error> {
        let log = Arc::clone(&worker.log);
        let id = log.id();
        log.set_before_rollback(log.head());
        let rollback = self.ties.begin_rollback(&worker.catalog, id, log.before_rollback()).await?;

        let flushed = log.flushed_through();
        if rollback.stored < flushed {
            tracing::warn!(
                log = %id,
                store = worker.catalog.objects().url(),
                stored = %rollback.stored,
                %flushed,
                "the store lacks lines that were flushed; those that the write-ahead log still has are flushed again"
            );
        }
        self.write_all(worker, id, SeqRange::new(rollback.after, flushed)).await?;

        // A full disk may have trimmed the log meanwhile, so this is asked last.
        let lacking = SeqRange::new(rollback.stored, flushed);
        let has_all = blocking("reading the write-ahead log", move || log.has_all(lacking)).await?;
        self.ties.end_rollback(&worker.catalog, id, has_all && !state.has_passed_gap).await?;
        state.has_passed_gap = false;
        Ok(())
    }

    /// Flushes the lines of a forked log under unused positions. Those from before the fork are
    /// then stored twice, and queries drop them like any retry.
    async fn rescue(&self, worker: &FlushWorker, state: &mut State) -> Result<(), Error> {
        let fork = self.ties.note_fork(worker.log.id()).await;
        let range = SeqRange::new(state.rescued.max(worker.log.flushed_through()), worker.log.head());
        if !range.is_empty() {
            self.write_all(worker, fork, range).await?;
            worker.record_flush(fork, range.through).await?;
            state.rescued = range.through;
        }
        Ok(())
    }

    async fn write_all(&self, worker: &FlushWorker, id: LogId, mut range: SeqRange) -> Result<(), Error> {
        while !range.is_empty() {
            worker.catalog.held_now().await?;
            range.after = worker.write_range(id, range, self.step_bytes, Urgency::Requested).await?.through;
        }
        Ok(())
    }

    /// Drops the lines that were deleted or had expired before the store went back.
    pub(super) async fn without_removed(&self, worker: &FlushWorker, lines: GroupLines) -> Result<GroupLines, Error> {
        if lines.batches.first().is_none_or(|first| first.seq > worker.log.before_rollback()) {
            return Ok(lines);
        }
        let rules = self.ties.removals().rules(&lines.group.tenant, lines.group.day, worker.clock.now()).await?;
        let Some(rules) = rules else { return Ok(lines) };

        let all = lines.clone();
        let removed = blocking("removing deleted and expired lines", move || {
            let mut filter = rules.filter();
            let removed = all.leave_out(|batch| Some(filter.kept(batch)).filter(|kept| kept.contains(&false)));
            Ok(removed.map(|(rest, batches)| (rest, filter.into_left_out(batches))))
        })
        .await?;
        let Some((rest, left_out)) = removed else { return Ok(lines) };

        worker.record_left_out(&lines, &left_out).await?;
        Ok(rest)
    }
}

/// Compares a log with the store, which learns of the batch `noted` and the checkpoint `flushed`.
pub(crate) async fn compare(ties: &Ties, log: &ArrivalLog, noted: Seq, flushed: Seq) -> Result<Verdict, Error> {
    let progress = || LogProgress {
        last: log.last_written(),
        noted,
        flushed: log.date_batches(flushed),
        latest_line: log.latest_line_after(flushed),
    };
    let verdict = Box::pin(ties.compare(log.id(), progress)).await?;
    // The next push would fork an outdated log.
    if verdict == Verdict::Forked || (verdict == Verdict::Outdated && !log.is_replica()) {
        log.set_forked();
    }
    Ok(if log.is_forked() { Verdict::Forked } else { verdict })
}

fn failure(log: &ArrivalLog, reason: &str) -> Error {
    Error::Unavailable { what: format!("the write-ahead log {}", log.id()), reason: reason.to_owned() }
}
