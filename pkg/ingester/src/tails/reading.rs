//! The position of one follower, and the steps that move it.
//!
//! Invariants:
//! * A follower behind the buffer of its group reads the log itself until it reaches an event
//!   boundary in the buffer, so it receives every line once. A follower ahead of the group moves
//!   the group forward.
//! * Followers also read the log themselves while the next batches are only on disk. A group never
//!   waits for a disk.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use parking_lot::MutexGuard;
use tailwater_model::{AtomicSeq, Seq, SeqRange};
use tailwater_store::Error;
use tailwater_store::scan::Evaluator;
use tailwater_wire::log::{FollowEvent, FollowRequest};
use tokio::time::Instant;

use super::candidates::Plan;
use super::group::{GroupState, TailGroup};
use super::router::Routed;
use crate::log::Fetched;
use crate::match_reader::{FLUSH_BYTES, MAX_STEP_BYTES, MatchReader, ReadStep, ReaderPosition};

/// Delay before a failed read from disk is retried.
pub(super) const DISK_RETRY_BACKOFF: Duration = Duration::from_secs(1);

/// Duration of a step beyond which the next ones scan less. Others wait for it.
const LONG_STEP: Duration = Duration::from_millis(1);

/// A pending read from disk, run on a thread that may block.
type DiskRead = Pin<Box<dyn Future<Output = Result<Fetched, Error>> + Send>>;

/// Result of a step.
pub(super) enum FollowStep {
    Event(FollowEvent),
    /// No event yet, but more to do.
    More,
    /// The next step runs the pipeline: see [`Reading::evaluate`].
    NeedsEvaluation,
    /// Another follower is evaluating the query for the group.
    GroupLocked,
    /// The next batches are being read from disk.
    ReadingDisk,
    /// The next batches wait for the router.
    Unrouted,
    /// The follower has reached the end of the log.
    Idle,
}

/// See the module documentation.
pub(super) struct Reading {
    group: Arc<TailGroup>,
    request: FollowRequest,
    /// Position up to which all events have been returned.
    pub(super) at: ReaderPosition,
    /// Copy of the position for the group.
    shared_position: Arc<AtomicSeq>,
    /// Reader for the range up to `catch_up_to`, which the group cannot provide.
    own_reader: Option<Box<MatchReader>>,
    catch_up_to: Seq,
    disk_read: Option<DiskRead>,
    /// Bytes that the next evaluation scans.
    step_bytes: usize,
}

impl Reading {
    pub(super) fn new(group: Arc<TailGroup>, request: FollowRequest) -> Self {
        let (head, ()) = group.host.log.with_head(&group.tenant.account, || ());
        let at = ReaderPosition::at_most(request.after, head);
        let shared_position = Arc::new(AtomicSeq::new(at.position));
        group.state.lock().followers.push(Arc::downgrade(&shared_position));
        Self {
            group,
            request,
            at,
            shared_position,
            own_reader: None,
            catch_up_to: Seq::BEGINNING,
            disk_read: None,
            step_bytes: MAX_STEP_BYTES,
        }
    }

    /// Goes on as far as that needs no pipeline.
    pub(super) fn look(&mut self) -> FollowStep {
        self.step(None)
    }

    /// Does a bounded amount of work.
    pub(super) fn evaluate(&mut self) -> FollowStep {
        let began = Instant::now();
        let step = self.step(Some(self.step_bytes));
        let took = began.elapsed();

        if took > LONG_STEP {
            self.step_bytes = (self.step_bytes / 2).max(MAX_STEP_BYTES / 256);
        } else if took < LONG_STEP / 4 {
            self.step_bytes = (self.step_bytes * 2).min(MAX_STEP_BYTES);
        }
        step
    }

    /// Waits for the pending read from disk. Cancel-safe.
    pub(super) async fn finish_disk_read(&mut self) -> FollowStep {
        let Some(disk_read) = &mut self.disk_read else { return FollowStep::More };
        let fetched = disk_read.await;
        self.disk_read = None;
        let Some(reader) = &mut self.own_reader else { return FollowStep::More };
        match fetched {
            Ok(fetched) => {
                let gap = reader.push_fetched(fetched);
                let delivered = reader.delivered();
                self.advance(delivered);
                gap.map_or(FollowStep::More, |gap| FollowStep::Event(FollowEvent::Gap(gap)))
            }
            Err(error) => {
                tracing::warn!(%error, "a tail cannot go on from disk, it is tried again");
                let retry = start_disk_read(reader, self.catch_up_to);
                self.disk_read = Some(Box::pin(async move {
                    tokio::time::sleep(DISK_RETRY_BACKOFF).await;
                    retry.await
                }));
                FollowStep::More
            }
        }
    }

    /// `budget` is the number of bytes that the pipeline may scan, if it may run.
    fn step(&mut self, budget: Option<usize>) -> FollowStep {
        if self.disk_read.is_some() {
            return FollowStep::ReadingDisk;
        }
        if self.own_reader.is_some() {
            return budget.map_or(FollowStep::NeedsEvaluation, |budget| self.step_alone(budget));
        }
        let group = Arc::clone(&self.group);
        let step = match group.lock_or_wait() {
            Some(state) => self.step_with_group(state, budget),
            None => FollowStep::GroupLocked,
        };
        group.wake_waiting();
        step
    }

    fn step_with_group(&mut self, mut state: MutexGuard<'_, GroupState>, budget: Option<usize>) -> FollowStep {
        let position = self.at.position;
        if position > state.reader.delivered().position {
            state.seek(self.at);
        }
        if position < state.buffer_start {
            let through = state.buffer_start;
            drop(state);
            return self.start_own_reader(through);
        }
        let next = state.buffer.partition_point(|buffered| buffered.through.position <= position);
        if let Some(next) = state.buffer.get(next) {
            if next.first <= position {
                // The follower is within the range of the event, not before it.
                let through = next.through.position;
                drop(state);
                return self.start_own_reader(through);
            }
            let event = next.event.clone();
            self.advance(next.through);
            state.evict();
            return FollowStep::Event(event);
        }
        // No events lie between the follower and the group.
        let step = self.advance_group(&mut state, budget);
        state.evict();
        step
    }

    /// Evaluates the next candidates for the whole group. No events may lie between the follower
    /// and the group.
    fn advance_group(&mut self, state: &mut GroupState, budget: Option<usize>) -> FollowStep {
        let step = if state.reader.is_idle() { self.find_candidates(state) } else { FollowStep::NeedsEvaluation };
        let before = state.reader.delivered();
        self.advance(before);
        let (FollowStep::NeedsEvaluation, Some(budget)) = (&step, budget) else { return step };

        let step = state.plan.step(&mut state.reader, budget);
        self.advance(state.reader.delivered());
        match step {
            ReadStep::Lines(lines) => {
                let first = lines.lines.first().map_or(before.position, |line| line.seq);
                publish(state, first, FollowEvent::Lines(Arc::new(lines)))
            }
            ReadStep::Gap(gap) => publish(state, gap.range.first(), FollowEvent::Gap(gap)),
            ReadStep::OnDisk => {
                self.start_own_reader(self.group.host.log.before_memory().min(state.plan.current_end()))
            }
            ReadStep::More | ReadStep::Done => FollowStep::More,
        }
    }

    /// Moves the idle reader of the group to its next candidates, or as far as it has none.
    fn find_candidates(&self, GroupState { reader, plan, .. }: &mut GroupState) -> FollowStep {
        let log = &self.group.host.log;
        if plan.position(reader, log) {
            return FollowStep::NeedsEvaluation;
        }

        let (end, without_candidates) = match self.group.router.routed() {
            Routed::Head(end) => (end, FollowStep::Idle),
            Routed::Behind(end) => (end, FollowStep::Unrouted),
        };
        *plan = Plan::take(&self.group.signal, end);
        if plan.position(reader, log) { FollowStep::NeedsEvaluation } else { without_candidates }
    }

    fn advance(&mut self, to: ReaderPosition) {
        self.at = to;
        self.shared_position.store(to.position, Ordering::Relaxed);
    }

    /// Starts a reader for this follower alone, up to an event boundary of the buffer.
    fn start_own_reader(&mut self, through: Seq) -> FollowStep {
        let evaluator = Evaluator::new(&self.request.view, Arc::clone(&self.request.query), self.request.detect_level);
        let account = Arc::clone(&self.group.tenant.account);
        let reader = MatchReader::new(Arc::clone(&self.group.host.log), account, evaluator, self.at);
        self.own_reader = Some(Box::new(reader));
        self.catch_up_to = through;
        FollowStep::More
    }

    fn step_alone(&mut self, mut budget: usize) -> FollowStep {
        let Some(reader) = &mut self.own_reader else { return FollowStep::More };
        let step = reader.scan(self.catch_up_to, None, FLUSH_BYTES, true, &mut budget);
        let step = step.unwrap_or_else(|| reader.flush().map_or(ReadStep::Done, ReadStep::Lines));
        let delivered = reader.delivered();
        self.advance(delivered);
        match step {
            ReadStep::Lines(lines) => FollowStep::Event(FollowEvent::Lines(Arc::new(lines))),
            ReadStep::Gap(gap) => FollowStep::Event(FollowEvent::Gap(gap)),
            ReadStep::OnDisk => {
                self.disk_read = self.own_reader.as_deref().map(|reader| start_disk_read(reader, self.catch_up_to));
                FollowStep::More
            }
            ReadStep::More => FollowStep::More,
            ReadStep::Done => {
                self.rejoin_group();
                FollowStep::More
            }
        }
    }

    /// Returns to the group. If the buffer starts later by now, the follower's own reader continues
    /// up to the new start.
    fn rejoin_group(&mut self) {
        let position = self.at.position;
        match self.group.state.try_lock() {
            Some(state) if position < state.buffer_start => self.catch_up_to = state.buffer_start,
            Some(_) => self.own_reader = None,
            None => {}
        }
    }
}

fn publish(state: &mut GroupState, first: Seq, event: FollowEvent) -> FollowStep {
    if state.followers.len() > 1 {
        state.buffer_event(first, &event);
    }
    FollowStep::Event(event)
}

fn start_disk_read(reader: &MatchReader, through: Seq) -> DiskRead {
    let (log, account, start) = reader.disk_read_start();
    Box::pin(log.fetch_in_turn(account, SeqRange::new(start.position, through), start.seen))
}
