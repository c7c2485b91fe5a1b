//! The read of one source: its cursor, the lines that wait for their turn, and its patience.
//!
//! Invariants:
//! * [`SourceRead::unread`] is exact after each line that is taken.
//! * Lines are taken push by push, and those of a push by time. The partly sent range of a token
//!   counts as one push, because earlier releases have sorted several together.
//! * An unreachable log is retried for [`LOG_PATIENCE`]. Then the rest is a gap, of which blocks
//!   give what they have. A source that the feed does not follow keeps its position instead, until
//!   the last attempt.

use std::collections::VecDeque;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use tailwater_model::{Seq, SeqRange, Timestamp};
use tailwater_wire::log::{GapCause, MatchedBatch, MatchedLine, Moment};
use tokio::time::Instant;

use super::merge::{CatchUpChunk, Policy};
use super::unread::{Unread, key_of};
use crate::cursor::{
    Awaited, Begin, CLOCK_MARGIN, Cursor, CursorLimits, Gap, Knowledge, STORE_PATIENCE, StartTime, Step, StoredRange,
    Wait, usable_origin,
};
use crate::tail::log_access::LogAccess;

/// Time for which an unreachable log is retried.
const LOG_PATIENCE: Duration = Duration::from_secs(60);

/// Number of failures before a log is given up. The time alone may be a pause of the client.
const MIN_LOG_FAILURES: u32 = 4;

type Line = (MatchedLine, Bytes);

/// The failures of a cursor since its last progress.
#[derive(Clone, Copy)]
enum Waiting {
    ForLog { since: Instant, failures: u32 },
    ForStore { since: Instant },
}

enum State {
    /// The cursor is opened for the next read.
    Closed(Knowledge),
    Open(Cursor),
    /// Nothing more is read.
    Done,
}

/// See the module documentation.
pub(super) struct SourceRead {
    pub(super) unread: Unread,
    state: State,
    /// The position of the cursor.
    read_through: Option<Seq>,
    /// The rest of the push that is being sent, by time, and the last batch of that push.
    push: VecDeque<Line>,
    push_end: Seq,
    /// Lines of later pushes, in log order.
    later: VecDeque<Line>,
    waiting: Option<Waiting>,
}

impl SourceRead {
    pub(super) fn new(unread: Unread) -> Self {
        let known = if unread.is_flushed { Knowledge::Flushed } else { Knowledge::Nothing };
        let mut read = Self {
            state: State::Closed(known),
            read_through: unread.after,
            push: VecDeque::new(),
            push_end: Seq::BEGINNING,
            later: VecDeque::new(),
            waiting: None,
            unread,
        };
        read.settle();
        read
    }

    /// Returns the acceptance time of the next line, if it is at hand.
    pub(super) fn next_accepted_at(&self) -> Option<Timestamp> {
        let of_next_push = self.later.front().filter(|_line| self.unread.partial.is_none());
        self.push.front().or(of_next_push).map(|(line, _)| line.accepted_at)
    }

    pub(super) fn needs_read(&self) -> bool {
        !matches!(self.state, State::Done) && self.next_accepted_at().is_none()
    }

    pub(super) fn is_finished(&self) -> bool {
        matches!(self.state, State::Done) && self.next_accepted_at().is_none()
    }

    /// Returns true if it has no line, and no failure whose patience would run out in a wait.
    pub(super) fn is_ready_to_wait(&self) -> bool {
        self.push.is_empty() && self.later.is_empty() && !self.is_waiting()
    }

    /// Returns the memory of its lines, in bytes.
    pub(super) fn memory(&self) -> usize {
        self.push.iter().chain(&self.later).map(|(_, text)| size_of::<Line>() + text.len()).sum()
    }

    pub(super) fn is_waiting(&self) -> bool {
        self.waiting.is_some()
    }

    pub(super) fn waits_for_store(&self) -> bool {
        matches!(self.waiting, Some(Waiting::ForStore { .. }))
    }

    /// Returns true if the lines of other sources must wait, because an earlier one may come.
    pub(super) fn holds_others_back(&self) -> bool {
        self.needs_read()
            && match self.waiting {
                None => true,
                Some(Waiting::ForLog { .. }) => false,
                Some(Waiting::ForStore { since }) => since.elapsed() < STORE_PATIENCE,
            }
    }

    /// Takes the next line. [`Unread::partial`] tells whether its push has more.
    pub(super) fn take_line(&mut self) -> Option<Line> {
        if self.push.is_empty() {
            let (first, _) = self.later.front()?;
            self.begin_push(first.seq);
        }

        let line = self.push.pop_front()?;
        self.unread.partial = (!self.push.is_empty()).then(|| (self.push_end, key_of(&line.0)));
        self.settle();
        Some(line)
    }

    fn begin_push(&mut self, through: Seq) {
        let count = self.later.iter().take_while(|(line, _)| line.seq <= through).count();
        self.push.extend(self.later.drain(..count));
        self.push.make_contiguous().sort_by_key(|(line, _)| key_of(line));
        self.push_end = through;
    }

    /// Brings the position up to date, once no push is being sent.
    fn settle(&mut self) {
        if self.read_through.is_some_and(|position| position >= self.unread.through()) {
            self.state = State::Done;
        }
        if !self.push.is_empty() {
            return;
        }

        if let Some((through, last)) = self.unread.partial {
            if self.read_through < Some(through) && !matches!(self.state, State::Done) {
                return;
            }
            self.begin_push(through);
            self.push.retain(|(line, _)| key_of(line) > last);
            if !self.push.is_empty() {
                return;
            }
            self.unread.partial = None;
        }
        self.unread.after = self.later.front().map(|(line, _)| line.seq.previous()).or(self.read_through);
    }

    /// Polls the cursor, and handles the steps of one read.
    pub(super) fn poll_read(
        &mut self,
        context: &mut Context<'_>,
        logs: &LogAccess,
        (policy, limits): (Policy, CursorLimits),
        chunk: &mut CatchUpChunk,
    ) -> Poll<()> {
        if let State::Closed(known) = self.state {
            self.state = self.open(logs, known, limits).map_or(State::Done, State::Open);
        }
        let State::Open(cursor) = &mut self.state else { return Poll::Ready(()) };

        let mut steps = vec![std::task::ready!(cursor.poll_next(context))];
        steps.extend(std::iter::from_fn(|| cursor.take_due()));
        for step in steps {
            let waiting = self.waiting.take();
            match step {
                Step::Lines(lines) => self.on_lines(&lines.batch),
                Step::Gap(gap) => self.on_gap(logs, policy, gap, chunk),
                Step::Wait(wait) => self.on_wait(policy, waiting, &wait, chunk),
                Step::End if self.has_open_end() => self.state = State::Done,
                Step::End => self.read_through = Some(self.unread.through()),
            }
        }
        self.settle();
        Poll::Ready(())
    }

    fn open(&self, logs: &LogAccess, known: Knowledge, limits: CursorLimits) -> Option<Cursor> {
        let origin = usable_origin(self.unread.origin, logs.clock.now());
        let begin = match self.read_through {
            Some(after) => Begin::After(after, Moment::at(origin.saturating_sub(CLOCK_MARGIN))),
            None => Begin::At(StartTime::new(origin, logs.clock.now().since(origin))),
        };
        Some(Cursor::open(logs.log_source(&self.unread.source_key)?, begin, self.unread.through(), known, limits))
    }

    fn on_lines(&mut self, batch: &MatchedBatch) {
        self.read_through = Some(batch.through);
        let unread = batch.lines.iter().filter(|line| self.unread.contains(line));
        self.later.extend(unread.map(|line| (line.clone(), batch.line(line))));
    }

    fn has_open_end(&self) -> bool {
        self.unread.through() == Seq::MAX
    }

    fn on_gap(&self, logs: &LogAccess, policy: Policy, gap: Gap, chunk: &mut CatchUpChunk) {
        let is_open_ended = gap.cause == GapCause::Unreachable && self.has_open_end();
        // The session reports a log that has ended or is unknown.
        if !is_open_ended || (policy.is_last_attempt && logs.is_open(&self.unread.source_key)) {
            chunk.gaps.push(gap);
        }
    }

    fn on_wait(&mut self, policy: Policy, before: Option<Waiting>, wait: &Wait, chunk: &mut CatchUpChunk) {
        let waiting = match (wait.awaited, before) {
            (Awaited::Log, Some(Waiting::ForLog { since, failures })) => {
                Waiting::ForLog { since, failures: failures + 1 }
            }
            (Awaited::Log, _) => Waiting::ForLog { since: Instant::now(), failures: 1 },
            (Awaited::Store(_), Some(waiting @ Waiting::ForStore { .. })) => waiting,
            (Awaited::Store(_), _) => {
                chunk.store_failure = Some(wait.reason.clone());
                Waiting::ForStore { since: Instant::now() }
            }
        };

        let can_postpone = self.has_open_end() && self.read_through.is_some();
        match (wait.awaited, waiting) {
            (Awaited::Log | Awaited::Store(StoredRange { is_flushed: false, .. }), _)
                if can_postpone && !policy.is_last_attempt =>
            {
                self.state = State::Done;
            }
            (Awaited::Log, Waiting::ForLog { since, failures })
                if can_postpone || (since.elapsed() >= LOG_PATIENCE && failures >= MIN_LOG_FAILURES) =>
            {
                tracing::warn!(log = %self.unread.source_key.log, reason = &*wait.reason, "a tail gives up on a WAL");
                self.give_up_log(chunk);
            }
            (Awaited::Store(stored), Waiting::ForStore { since })
                if policy.may_defer && since.elapsed() >= STORE_PATIENCE =>
            {
                self.defer(stored, chunk);
            }
            _ => self.waiting = Some(waiting),
        }
    }

    fn give_up_log(&mut self, chunk: &mut CatchUpChunk) {
        if self.read_through.is_some() {
            self.state = State::Closed(Knowledge::Unreachable);
            return;
        }

        // Only the log knows where the tail begins in it.
        let start = self.unread.start_of_target();
        let range = SeqRange::new(Seq::BEGINNING, start);
        chunk.gaps.push(Gap { log: self.unread.source_key.log, range, lines: None, cause: GapCause::Unreachable });
        if self.has_open_end() {
            self.read_through = Some(Seq::BEGINNING);
            self.state = State::Done;
        } else {
            self.read_through = Some(start);
            self.state = State::Closed(Knowledge::Nothing);
        }
    }

    /// Leaves the batches that only the store has for later, and goes on after them.
    fn defer(&mut self, StoredRange { through, is_flushed }: StoredRange, chunk: &mut CatchUpChunk) {
        // These are the first lines of a partly sent range, which is read again as a whole.
        self.later.clear();

        let mut deferred = self.unread.up_to(through);
        deferred.is_flushed = is_flushed;
        chunk.deferred.push(deferred);

        self.unread.partial = self.unread.partial.filter(|(end, _)| *end > through);
        if through == Seq::MAX {
            self.read_through = Some(self.unread.after.unwrap_or_default());
            self.state = State::Done;
        } else {
            self.unread.after = Some(through);
            self.read_through = Some(through);
            self.state = State::Closed(Knowledge::Nothing);
        }
    }
}
