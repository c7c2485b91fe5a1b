//! The lines that may match a group, on their way from its router to its pipeline.
//!
//! Invariants:
//! * Candidates are in log order. The group may skip whatever lies between them.
//! * A full queue gives up precision and never a line: its last item grows into a range that is
//!   read whole.

use std::collections::VecDeque;

use parking_lot::Mutex;
use smallvec::SmallVec;
use tailwater_model::Seq;
use tokio::sync::Notify;

use crate::log::ArrivalLog;
use crate::match_reader::{FLUSH_BYTES, MatchReader, ReadStep, ReaderPosition};

pub(super) type LineNumbers = SmallVec<u32, 4>;

/// Some batches of the log, or some lines of one.
#[derive(Clone, Debug)]
pub(super) struct Candidates {
    /// The position before the first batch.
    pub(super) start: ReaderPosition,
    pub(super) through: Seq,
    /// Number of the tenant's lines up to `through`, if known.
    pub(super) tenant_lines: Option<u64>,
    /// Ascending numbers of lines in the only batch. `None`: all lines.
    pub(super) lines: Option<LineNumbers>,
}

impl Candidates {
    fn bytes(&self) -> usize {
        size_of::<Self>() + self.lines.as_ref().map_or(0, |lines| size_of_val(lines.as_slice()))
    }

    /// Returns true if one range has the same lines as these and the next ones.
    fn is_continued_by(&self, next: &Self) -> bool {
        self.lines.is_none() && next.lines.is_none() && self.tenant_lines == next.start.seen
    }

    fn extend_over(&mut self, later: &Self) {
        self.through = self.through.max(later.through);
        self.tenant_lines = later.tenant_lines;
        self.lines = None;
    }
}

/// The connection between a router and one group.
#[derive(Default)]
pub(super) struct Signal {
    inbox: Mutex<Inbox>,
    pub(super) notify: Notify,
}

#[derive(Default)]
struct Inbox {
    queue: VecDeque<Candidates>,
    bytes: usize,
}

impl Signal {
    /// Adds candidates without waking the group. Returns false if the queue was full.
    pub(super) fn add(&self, candidates: Candidates, max_bytes: usize) -> bool {
        let Inbox { queue, bytes } = &mut *self.inbox.lock();
        let is_full = *bytes >= max_bytes;
        match queue.back_mut() {
            Some(last) if is_full || last.is_continued_by(&candidates) => last.extend_over(&candidates),
            _ => {
                *bytes += candidates.bytes();
                queue.push_back(candidates);
            }
        }
        !is_full
    }
}

/// The candidates that a group has taken from its signal.
pub(super) struct Plan {
    queue: VecDeque<Candidates>,
    /// No other line up to here can match.
    end: ReaderPosition,
}

impl Plan {
    /// Returns the plan of a new group, whose router knows nothing of the batches up to `head`.
    pub(super) fn until(start: ReaderPosition, head: Seq) -> Self {
        let unrouted = Candidates { start, through: head, tenant_lines: None, lines: None };
        Self { queue: (start.position < head).then_some(unrouted).into_iter().collect(), end: start }
    }

    /// Takes the next candidates. `routed` must have been read before this call.
    pub(super) fn take(signal: &Signal, routed: ReaderPosition) -> Self {
        Self { queue: std::mem::take(&mut *signal.inbox.lock()).queue, end: routed }
    }

    /// Moves an idle reader to the next candidates, or to the end. Returns false at the end.
    pub(super) fn position(&mut self, reader: &mut MatchReader, log: &ArrivalLog) -> bool {
        let position = reader.delivered().position;
        while self.queue.pop_front_if(|next| next.through <= position).is_some() {}
        let Some(next) = self.queue.front() else {
            reader.skip_to(self.end);
            return false;
        };

        reader.skip_to(next.start);
        if next.start.position < log.before_memory() {
            self.join_trimmed(log.before_retained());
        }
        true
    }

    /// Joins the candidates that the log has trimmed, so that they become one gap.
    fn join_trimmed(&mut self, trimmed: Seq) {
        while self.queue.get(1).is_some_and(|second| second.start.position < trimmed)
            && let Some(second) = self.queue.remove(1)
        {
            self.queue[0].extend_over(&second);
        }
    }

    /// Returns the last batch of the candidates that are being read.
    pub(super) fn current_end(&self) -> Seq {
        self.queue.front().map_or(self.end.position, |current| current.through)
    }

    /// Runs the reader on the next candidates, for about `budget` bytes.
    pub(super) fn step(&mut self, reader: &mut MatchReader, mut budget: usize) -> ReadStep {
        while let Some(next) = self.queue.front() {
            reader.skip_to(next.start);
            if let Some(step) = reader.scan(next.through, next.lines.as_deref(), FLUSH_BYTES, true, &mut budget) {
                return step;
            }
            self.queue.pop_front();
        }
        reader.skip_to(self.end);
        reader.flush().map_or(ReadStep::Done, ReadStep::Lines)
    }
}
