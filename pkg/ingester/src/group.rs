//! Tail groups: followers of a tenant with equal queries and views share one evaluation.
//!
//! Invariants:
//! * A group has no task of its own. The first follower that needs the range after the group's
//!   position evaluates it for all. A group without followers does nothing and is dropped with the
//!   last one.
//! * The buffer holds the events between `buffer_start` and the group's position, as long as
//!   followers need them and [`MAX_BUFFER_BYTES`] permits. Each buffered event has the range it
//!   covers.
//! * A follower behind the buffer reads the log itself until it reaches an event boundary in the
//!   buffer, so it receives every line once. A follower ahead of the group moves the group forward.
//! * Followers also read the log themselves while the next batches are only on disk. A group never
//!   waits for a disk.
//! * The group's lock is held for one bounded step at a time, and never by a push.

use std::collections::VecDeque;
use std::future::Future;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering, fence};
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use tailwater_model::{AtomicSeq, LabelSet, Seq, SeqRange};
use tailwater_store::Error;
use tailwater_store::scan::Evaluator;
use tailwater_wire::log::{FollowEvent, FollowRequest, HEARTBEAT, MatchedBatch, MatchedLine};
use tokio::time::Instant;

use crate::log::{ArrivalLog, Fetched, Head};
use crate::match_reader::{FLUSH_BYTES, MatchReader, ReadStep, ReaderPosition};
use crate::metrics::Metrics;
use crate::tails::{GroupKey, Signal};
use crate::tenant::Tenant;

/// Maximum size of the events buffered for slower followers, in bytes. Small in tests, so that it
/// is reached.
const MAX_BUFFER_BYTES: usize = if cfg!(test) { 4 << 10 } else { 4 << 20 };

/// Time between two heartbeats of an idle follower. Timers fire late, so it is shorter than
/// [`HEARTBEAT`], the interval that clients rely on.
const HEARTBEAT_INTERVAL: Duration = HEARTBEAT.saturating_sub(Duration::from_millis(50));

/// Delay before a follower retries a failed read from disk.
const DISK_RETRY_BACKOFF: Duration = Duration::from_secs(1);

/// A tail group, owned by its followers.
#[derive(Debug)]
pub(crate) struct TailGroup {
    tenant: Arc<Tenant>,
    key: GroupKey,
    signal: Arc<Signal>,
    metrics: Metrics,
    state: Mutex<GroupState>,
    /// Set while followers wait for the lock of `state`.
    has_waiters: AtomicBool,
}

struct GroupState {
    reader: MatchReader,
    /// All events of the range after `buffer_start` and up to the reader's delivered position.
    buffer: VecDeque<BufferedEvent>,
    buffer_bytes: usize,
    buffer_start: Seq,
    /// Positions of the followers. Those of dropped followers are removed on the next access.
    followers: Vec<Weak<AtomicSeq>>,
}

struct BufferedEvent {
    /// First batch that the event covers.
    first: Seq,
    /// End of the covered range.
    through: ReaderPosition,
    event: FollowEvent,
    bytes: usize,
}

/// A pending read from disk, run on a thread that may block.
type DiskRead = Pin<Box<dyn Future<Output = Result<Fetched, Error>> + Send>>;

/// A reader that receives the matching lines of a tenant as they are accepted.
pub(crate) struct Follower {
    log: Arc<ArrivalLog>,
    group: Arc<TailGroup>,
    request: FollowRequest,
    /// Position up to which all events have been returned.
    at: ReaderPosition,
    /// Copy of the position for the group.
    shared_position: Arc<AtomicSeq>,
    /// Reader for the range up to `catch_up_to`, which the group cannot provide.
    own_reader: Option<Box<MatchReader>>,
    catch_up_to: Seq,
    disk_read: Option<DiskRead>,
    /// Time of the next heartbeat if no event occurs.
    heartbeat_at: Instant,
    /// False until the first heartbeat, which is sent as soon as the follower has caught up.
    sent_heartbeat: bool,
    /// Position in the last heartbeat.
    reported: Seq,
    closed: Arc<AtomicBool>,
}

/// Result of a follower's step.
enum FollowStep {
    Event(FollowEvent),
    /// No event yet, but more batches to scan.
    More,
    /// Another follower is evaluating the query for the group.
    GroupLocked,
    /// The next batches are being read from disk.
    ReadingDisk,
    /// The follower has reached the end of the log.
    Idle,
}

impl TailGroup {
    pub(crate) fn join(
        log: &Arc<ArrivalLog>,
        tenant: &Arc<Tenant>,
        metrics: &Metrics,
        request: &FollowRequest,
    ) -> Arc<Self> {
        let key = GroupKey {
            query: request.query.canonical().into(),
            detect_level: request.detect_level,
            restriction: request.view.restriction().cloned(),
        };
        tenant.tails.join(key, &request.query, |key, signal| {
            // The group is already in the table, so every batch after this head reaches its signal.
            let (head, ()) = log.with_head(&tenant.account, || ());
            signal.add_candidate(head.seq);
            let evaluator = Evaluator::new(&request.view, Arc::clone(&request.query), request.detect_level);
            let start = start_position(request.after, head);
            let reader = MatchReader::new(Arc::clone(log), Arc::clone(&tenant.account), evaluator, start);
            let state = GroupState {
                reader,
                buffer: VecDeque::new(),
                buffer_bytes: 0,
                buffer_start: start.position,
                followers: Vec::with_capacity(1),
            };
            metrics.tail_groups.inc();
            Self {
                tenant: Arc::clone(tenant),
                key,
                signal,
                metrics: metrics.clone(),
                state: Mutex::new(state),
                has_waiters: AtomicBool::new(false),
            }
        })
    }

    /// Locks the state. If another follower holds the lock, returns `None`, and the caller is woken
    /// once the lock is free.
    fn lock_or_wait(&self) -> Option<MutexGuard<'_, GroupState>> {
        self.state.try_lock().or_else(|| {
            self.has_waiters.store(true, Ordering::SeqCst);
            fence(Ordering::SeqCst);
            // The holder may have released the lock before it could see the flag.
            self.state.try_lock()
        })
    }

    /// Wakes the followers that wait for the lock. Must be called after every release of the lock.
    fn wake_waiting(&self) {
        fence(Ordering::SeqCst);
        if self.has_waiters.load(Ordering::SeqCst) && self.has_waiters.swap(false, Ordering::SeqCst) {
            self.signal.notify.notify_waiters();
        }
    }
}

impl Drop for TailGroup {
    fn drop(&mut self) {
        self.tenant.tails.leave(&self.key, &self.signal);
        self.metrics.tail_groups.dec();
    }
}

impl GroupState {
    /// Position of the slowest follower.
    fn lowest_position(&mut self) -> Option<Seq> {
        self.followers.retain(|f| f.strong_count() > 0);
        self.followers.iter().filter_map(Weak::upgrade).map(|p| p.load(Ordering::Relaxed)).min()
    }

    /// Evicts events that no follower needs, and the oldest ones above [`MAX_BUFFER_BYTES`].
    fn evict(&mut self) {
        let lowest = self.lowest_position();
        while let Some(oldest) = self.buffer.front() {
            if self.buffer_bytes <= MAX_BUFFER_BYTES && lowest.is_some_and(|lowest| oldest.through.position > lowest) {
                break;
            }
            self.buffer_start = oldest.through.position;
            self.buffer_bytes -= oldest.bytes;
            self.buffer.pop_front();
        }
        if self.buffer.is_empty() {
            self.buffer_start = self.reader.delivered().position;
            self.buffer = VecDeque::new();
        }
    }

    /// Moves the group forward. Followers behind the new position read the log themselves.
    fn seek(&mut self, to: ReaderPosition) {
        self.reader.seek(to);
        self.buffer.clear();
        self.buffer_bytes = 0;
        self.buffer_start = to.position;
    }

    fn buffer_event(&mut self, first: Seq, event: &FollowEvent) {
        let bytes = event_bytes(event);
        self.buffer_bytes += bytes;
        self.buffer.push_back(BufferedEvent { first, through: self.reader.delivered(), event: event.clone(), bytes });
    }
}

impl Follower {
    pub(crate) fn new(
        log: Arc<ArrivalLog>,
        group: Arc<TailGroup>,
        request: FollowRequest,
        closed: Arc<AtomicBool>,
    ) -> Self {
        let (head, ()) = log.with_head(&group.tenant.account, || ());
        let at = start_position(request.after, head);
        let shared_position = Arc::new(AtomicSeq::new(at.position));
        group.state.lock().followers.push(Arc::downgrade(&shared_position));
        group.metrics.followers.inc();
        Self {
            heartbeat_at: next_heartbeat(&log),
            log,
            group,
            request,
            at,
            shared_position,
            own_reader: None,
            catch_up_to: Seq::BEGINNING,
            disk_read: None,
            sent_heartbeat: false,
            reported: at.position,
            closed,
        }
    }

    /// Waits for the next event. Returns `None` once the ingester is closed and all events have
    /// been returned. Dropping the future loses no event.
    pub(crate) async fn next(&mut self) -> Option<FollowEvent> {
        let signal = Arc::clone(&self.group.signal);
        loop {
            let woken = signal.notify.notified();
            tokio::pin!(woken);
            // Registered before the step, so that no batch after it is missed.
            woken.as_mut().enable();
            match self.step() {
                FollowStep::Event(event) => {
                    self.heartbeat_at = next_heartbeat(&self.log);
                    return Some(event);
                }
                FollowStep::Idle if self.closed.load(Ordering::Acquire) && self.at.position >= self.log.head() => {
                    return None;
                }
                FollowStep::Idle if !self.sent_heartbeat || self.has_passed_backfill() => {
                    return Some(self.heartbeat());
                }
                FollowStep::ReadingDisk => match self.finish_disk_read().await {
                    FollowStep::Event(event) => {
                        self.heartbeat_at = next_heartbeat(&self.log);
                        return Some(event);
                    }
                    FollowStep::Idle => return Some(self.heartbeat()),
                    _ => continue,
                },
                FollowStep::More | FollowStep::GroupLocked if Instant::now() >= self.heartbeat_at => {
                    return Some(self.heartbeat());
                }
                FollowStep::More => {
                    tokio::task::yield_now().await;
                    continue;
                }
                FollowStep::GroupLocked | FollowStep::Idle => {}
            }
            tokio::select! {
                biased;
                () = woken => {}
                () = tokio::time::sleep_until(self.heartbeat_at) => {
                    // The heartbeat reports a position, so the follower reads up to the head first.
                    if let FollowStep::Event(event) = self.step() {
                        self.heartbeat_at = next_heartbeat(&self.log);
                        return Some(event);
                    }
                    return Some(self.heartbeat());
                }
            }
        }
    }

    /// Waits for the pending read from disk, at most until the next heartbeat.
    async fn finish_disk_read(&mut self) -> FollowStep {
        let Some(disk_read) = &mut self.disk_read else { return FollowStep::More };
        let fetched = tokio::select! {
            biased;
            fetched = disk_read => fetched,
            () = tokio::time::sleep_until(self.heartbeat_at) => return FollowStep::Idle,
        };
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
                let retry = Self::start_disk_read(reader, self.catch_up_to);
                self.disk_read = Some(Box::pin(async move {
                    tokio::time::sleep(DISK_RETRY_BACKOFF).await;
                    retry.await
                }));
                FollowStep::More
            }
        }
    }

    fn start_disk_read(reader: &MatchReader, through: Seq) -> DiskRead {
        let (log, account, start) = reader.disk_read_start();
        Box::pin(log.fetch_in_turn(account, SeqRange::new(start.position, through), start.seen))
    }

    /// The history of a new session ends at the position of its feed, so that position must pass
    /// backfill at once.
    fn has_passed_backfill(&self) -> bool {
        let last = self.group.tenant.tails.last_backfill.load(Ordering::Acquire);
        self.reported < last && last <= self.at.position
    }

    fn heartbeat(&mut self) -> FollowEvent {
        self.reported = self.at.position;
        self.sent_heartbeat = true;
        self.heartbeat_at = next_heartbeat(&self.log);
        FollowEvent::Idle { through: self.at.position, watermark: self.at.watermark }
    }

    /// Does a bounded amount of work.
    fn step(&mut self) -> FollowStep {
        if self.disk_read.is_some() {
            return FollowStep::ReadingDisk;
        }
        if self.own_reader.is_some() {
            return self.step_alone();
        }
        let group = Arc::clone(&self.group);
        let step = match group.lock_or_wait() {
            Some(state) => self.step_with_group(state),
            None => FollowStep::GroupLocked,
        };
        group.wake_waiting();
        step
    }

    fn step_with_group(&mut self, mut state: MutexGuard<'_, GroupState>) -> FollowStep {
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
        let step = self.advance_group(&mut state);
        state.evict();
        step
    }

    /// Evaluates the next batches for the whole group. No events may lie between the follower and
    /// the group.
    fn advance_group(&mut self, state: &mut GroupState) -> FollowStep {
        let (head, last_candidate) =
            self.log.with_head(&self.group.tenant.account, || self.group.signal.last_candidate());
        let before = state.reader.delivered().position;
        if state.reader.is_idle() && last_candidate <= before {
            let seen = Some(head.tenant_lines);
            state.reader.seek(ReaderPosition { position: head.seq, seen, watermark: head.watermark });
            self.advance(state.reader.delivered());
            return FollowStep::Idle;
        }
        match state.reader.step(head.seq, FLUSH_BYTES, true) {
            ReadStep::Lines(lines) => {
                let first = lines.lines.first().map_or(before, |l| l.seq);
                self.publish(state, first, FollowEvent::Lines(Arc::new(lines)))
            }
            ReadStep::Gap(gap) => self.publish(state, gap.range.first(), FollowEvent::Gap(gap)),
            ReadStep::OnDisk => self.start_own_reader(self.log.before_memory()),
            ReadStep::More => {
                self.advance(state.reader.delivered());
                FollowStep::More
            }
            // A batch accepted since `head` was read wakes the follower again.
            ReadStep::Done => {
                self.advance(state.reader.delivered());
                FollowStep::Idle
            }
        }
    }

    fn publish(&mut self, state: &mut GroupState, first: Seq, event: FollowEvent) -> FollowStep {
        if state.followers.len() > 1 {
            state.buffer_event(first, &event);
        }
        self.advance(state.reader.delivered());
        FollowStep::Event(event)
    }

    fn advance(&mut self, to: ReaderPosition) {
        self.at = to;
        self.shared_position.store(to.position, Ordering::Relaxed);
    }

    /// Starts a reader for this follower alone, up to an event boundary of the buffer.
    fn start_own_reader(&mut self, through: Seq) -> FollowStep {
        let evaluator = Evaluator::new(&self.request.view, Arc::clone(&self.request.query), self.request.detect_level);
        let account = Arc::clone(&self.group.tenant.account);
        let reader = MatchReader::new(Arc::clone(&self.log), account, evaluator, self.at);
        self.own_reader = Some(Box::new(reader));
        self.catch_up_to = through;
        FollowStep::More
    }

    fn step_alone(&mut self) -> FollowStep {
        let Some(reader) = &mut self.own_reader else { return FollowStep::More };
        let step = reader.step(self.catch_up_to, FLUSH_BYTES, true);
        let delivered = reader.delivered();
        self.advance(delivered);
        match step {
            ReadStep::Lines(lines) => FollowStep::Event(FollowEvent::Lines(Arc::new(lines))),
            ReadStep::Gap(gap) => FollowStep::Event(FollowEvent::Gap(gap)),
            ReadStep::OnDisk => {
                self.disk_read =
                    self.own_reader.as_deref().map(|reader| Self::start_disk_read(reader, self.catch_up_to));
                FollowStep::ReadingDisk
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

impl Drop for Follower {
    fn drop(&mut self) {
        self.group.metrics.followers.dec();
    }
}

/// Time of a follower's next heartbeat. Those of all followers coincide, because waking a thread
/// costs more than a heartbeat.
fn next_heartbeat(log: &ArrivalLog) -> Instant {
    let latest = Instant::now() + HEARTBEAT_INTERVAL;
    latest - Duration::from_nanos_u128((latest - log.opened_at).as_nanos() % (HEARTBEAT_INTERVAL / 2).as_nanos())
}

/// Start position of a follower, at most the head.
fn start_position(after: Seq, head: Head) -> ReaderPosition {
    if after < head.seq {
        return ReaderPosition::after(after);
    }
    ReaderPosition { position: head.seq, seen: Some(head.tenant_lines), watermark: head.watermark }
}

fn event_bytes(event: &FollowEvent) -> usize {
    let lines = |batch: &MatchedBatch| batch.text.len() + batch.lines.len() * size_of::<MatchedLine>();
    // Lines share label sets. Counting one per batch gives the right order of magnitude.
    let labels = |batch: &MatchedBatch| batch.lines.first().map_or(0, |l| LabelSet::heap_bytes(&l.labels));
    size_of::<BufferedEvent>()
        + match event {
            FollowEvent::Lines(batch) => size_of::<MatchedBatch>() + lines(batch) + labels(batch),
            FollowEvent::Unavailable { reason } => reason.len(),
            FollowEvent::Idle { .. } | FollowEvent::Gap(_) => 0,
        }
}

impl std::fmt::Debug for GroupState {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("GroupState").field("delivered", &self.reader.delivered()).finish_non_exhaustive()
    }
}
