//! Tail groups: followers of a tenant with equal queries and views share one evaluation.
//!
//! Invariants:
//! * A group has no task of its own. The first follower that needs the range after the group's
//!   position evaluates its candidates for all. A group is dropped with its last follower.
//! * The buffer holds the events between `buffer_start` and the group's position, as long as
//!   followers need them and [`MAX_BUFFER_BYTES`] permits. Each buffered event has the range it
//!   covers.
//! * The group's lock is held for one bounded step at a time, and never by a push.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, Ordering, fence};
use std::sync::{Arc, Weak};

use parking_lot::{Mutex, MutexGuard};
use tailwater_logql::index::QueryId;
use tailwater_model::{AtomicSeq, LabelSet, Seq};
use tailwater_store::scan::Evaluator;
use tailwater_wire::log::{FollowEvent, FollowRequest, MatchedBatch, MatchedLine};

use super::candidates::{Plan, Signal};
use super::router::Router;
use super::routes::Registration;
use super::{GroupKey, Turns};
use crate::log::ArrivalLog;
use crate::match_reader::{MatchReader, ReaderPosition};
use crate::metrics::Metrics;
use crate::tenant::Tenant;

/// Maximum size of the events buffered for slower followers, in bytes. Small in tests, so that it
/// is reached.
const MAX_BUFFER_BYTES: usize = if cfg!(test) { 4 << 10 } else { 4 << 20 };

/// The parts of an ingester that its tails use.
pub(crate) struct TailHost {
    pub(crate) log: Arc<ArrivalLog>,
    pub(crate) turns: Arc<Turns>,
    pub(crate) metrics: Metrics,
    pub(crate) closed: Arc<AtomicBool>,
}

/// A tail group, owned by its followers.
pub(crate) struct TailGroup {
    pub(super) host: Arc<TailHost>,
    pub(super) tenant: Arc<Tenant>,
    key: GroupKey,
    pub(super) router: Arc<Router>,
    id: QueryId,
    pub(super) signal: Arc<Signal>,
    pub(super) state: Mutex<GroupState>,
    /// Set while followers wait for the lock of `state`.
    has_waiters: AtomicBool,
}

pub(super) struct GroupState {
    pub(super) reader: MatchReader,
    pub(super) plan: Plan,
    /// All events of the range after `buffer_start` and up to the reader's delivered position.
    pub(super) buffer: VecDeque<BufferedEvent>,
    buffer_bytes: usize,
    pub(super) buffer_start: Seq,
    /// Positions of the followers. Those of dropped followers are removed on the next access.
    pub(super) followers: Vec<Weak<AtomicSeq>>,
}

pub(super) struct BufferedEvent {
    /// First batch that the event covers.
    pub(super) first: Seq,
    /// End of the covered range.
    pub(super) through: ReaderPosition,
    pub(super) event: FollowEvent,
    bytes: usize,
}

impl TailGroup {
    pub(crate) fn join(host: &Arc<TailHost>, tenant: &Arc<Tenant>, request: &FollowRequest) -> Arc<Self> {
        let FollowRequest { view, query, detect_level, purpose, after, .. } = request;
        let restriction = view.restriction().cloned();
        let key =
            GroupKey { query: query.canonical().into(), detect_level: *detect_level, restriction, purpose: *purpose };

        tenant.tails.join(key, |key| {
            let router = tenant.tails.router(*purpose, || Router::new(host, &tenant.account, *purpose));
            let signal = Arc::<Signal>::default();
            let id = router.register(Registration {
                query: Arc::clone(query),
                detect_level: *detect_level,
                restriction: key.restriction.clone(),
                signal: Arc::clone(&signal),
            });

            // The router knows the group now, so it searches every batch after this head for it.
            let (head, ()) = host.log.with_head(&tenant.account, || ());
            let start = ReaderPosition::at_most(*after, head);
            let evaluator = Evaluator::new(view, Arc::clone(query), *detect_level);
            let state = GroupState {
                reader: MatchReader::new(Arc::clone(&host.log), Arc::clone(&tenant.account), evaluator, start),
                plan: Plan::until(start, head.seq),
                buffer: VecDeque::new(),
                buffer_bytes: 0,
                buffer_start: start.position,
                followers: Vec::with_capacity(1),
            };
            host.metrics.tail_groups.inc();
            Self {
                host: Arc::clone(host),
                tenant: Arc::clone(tenant),
                key,
                router,
                id,
                signal,
                state: Mutex::new(state),
                has_waiters: AtomicBool::new(false),
            }
        })
    }

    /// Locks the state. If another follower holds the lock, returns `None`, and the caller is woken
    /// once the lock is free.
    pub(super) fn lock_or_wait(&self) -> Option<MutexGuard<'_, GroupState>> {
        self.state.try_lock().or_else(|| {
            self.has_waiters.store(true, Ordering::SeqCst);
            fence(Ordering::SeqCst);
            // The holder may have released the lock before it could see the flag.
            self.state.try_lock()
        })
    }

    /// Wakes the followers that wait for the lock. Must be called after every release of the lock.
    pub(super) fn wake_waiting(&self) {
        fence(Ordering::SeqCst);
        if self.has_waiters.load(Ordering::SeqCst) && self.has_waiters.swap(false, Ordering::SeqCst) {
            self.signal.notify.notify_waiters();
        }
    }
}

impl Drop for TailGroup {
    fn drop(&mut self) {
        self.router.unregister(self.id);
        self.tenant.tails.leave(&self.key);
        self.host.metrics.tail_groups.dec();
    }
}

impl GroupState {
    /// Position of the slowest follower.
    fn lowest_position(&mut self) -> Option<Seq> {
        self.followers.retain(|f| f.strong_count() > 0);
        self.followers.iter().filter_map(Weak::upgrade).map(|p| p.load(Ordering::Relaxed)).min()
    }

    /// Evicts events that no follower needs, and the oldest ones above [`MAX_BUFFER_BYTES`].
    pub(super) fn evict(&mut self) {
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
    pub(super) fn seek(&mut self, to: ReaderPosition) {
        self.reader.seek(to);
        self.buffer.clear();
        self.buffer_bytes = 0;
        self.buffer_start = to.position;
    }

    pub(super) fn buffer_event(&mut self, first: Seq, event: &FollowEvent) {
        let bytes = event_bytes(event);
        self.buffer_bytes += bytes;
        self.buffer.push_back(BufferedEvent { first, through: self.reader.delivered(), event: event.clone(), bytes });
    }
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
