//! Buffer with the newest frames of a metric feed, one per step, shared by its sessions.
//!
//! Invariants:
//! * Frames are numbered by step, without gaps, and never change. Steps before `first` are
//!   evaluated again, as of `evicted_through`.
//! * A frame is kept until all sessions have received it. Apart from the newest one, frames never
//!   exceed `max_bytes`.
//! * The notices of evicted frames reach every session that has not received them.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use bytes::Bytes;
use tailwater_model::Seq;

use super::frame::StepNotices;
use crate::EndReason;

/// Last batch before some time for each log of the plan. `None`: unknown, or the log was not listed
/// yet.
pub(super) type LogPositions = Arc<[Option<Seq>]>;

/// Assumed memory per frame beyond its text, in bytes.
const FRAME_OVERHEAD: usize = 128;

/// A step, encoded once for all sessions.
#[derive(Clone, Debug)]
pub(super) struct StepFrame {
    /// JSON text.
    pub(super) bytes: Bytes,
    pub(super) notices: StepNotices,
    /// Positions up to which the logs had been read.
    pub(super) positions: LogPositions,
}

/// Next step of a session.
pub(super) type StepCursor = Arc<AtomicU32>;

#[derive(Debug)]
struct SessionEntry {
    cursor: StepCursor,
    /// Notices of frames that were evicted before the session received them.
    missed_notices: StepNotices,
}

/// See the module documentation.
#[derive(Debug)]
pub(super) struct StepBuffer {
    frames: VecDeque<StepFrame>,
    first: u32,
    bytes: usize,
    max_bytes: usize,
    evicted_through: LogPositions,
    sessions: HashMap<u64, SessionEntry>,
    end: Option<EndReason>,
}

/// Result of a request for a step.
pub(super) enum NextStep {
    Frame(StepFrame),
    /// The step has not been evaluated yet.
    Pending,
    /// The frame has been removed.
    Evicted(EvictedSteps),
    /// The feed has ended.
    Ended(EndReason),
}

/// Information for a session whose next steps have been evicted.
pub(super) struct EvictedSteps {
    /// First step in the buffer.
    pub(super) first: u32,
    /// Positions with which earlier steps are evaluated.
    pub(super) as_of: LogPositions,
    /// Notices of the evicted frames.
    pub(super) missed_notices: StepNotices,
}

impl StepBuffer {
    /// Creates a buffer that starts with the step `first`. `heads` are the current heads of the
    /// logs.
    pub(super) fn new(first: u32, heads: LogPositions, max_bytes: usize) -> Self {
        Self {
            frames: VecDeque::new(),
            first,
            bytes: 0,
            max_bytes,
            evicted_through: heads,
            sessions: HashMap::new(),
            end: None,
        }
    }

    /// Adds the frame of the next step. Returns the step after it.
    pub(super) fn publish(&mut self, frame: StepFrame) -> u32 {
        self.bytes += frame.bytes.len() + FRAME_OVERHEAD;
        self.frames.push_back(frame);
        self.evict();
        self.next()
    }

    /// Ends the feed. Sessions receive the remaining frames first.
    pub(super) fn end(&mut self, reason: EndReason) {
        self.end.get_or_insert(reason);
    }

    pub(super) fn has_ended(&self) -> bool {
        self.end.is_some()
    }

    pub(super) fn join(&mut self, session: u64, step: u32) -> StepCursor {
        let cursor = Arc::new(AtomicU32::new(step));
        self.sessions
            .insert(session, SessionEntry { cursor: Arc::clone(&cursor), missed_notices: StepNotices::default() });
        cursor
    }

    pub(super) fn leave(&mut self, session: u64) {
        self.sessions.remove(&session);
        self.evict();
    }

    pub(super) fn get(&mut self, session: u64, step: u32) -> NextStep {
        let Some(at) = step.checked_sub(self.first) else {
            let missed_notices = self
                .sessions
                .get_mut(&session)
                .map(|session_entry| std::mem::take(&mut session_entry.missed_notices))
                .unwrap_or_default();
            return NextStep::Evicted(EvictedSteps {
                first: self.first,
                as_of: self.evicted_through.clone(),
                missed_notices,
            });
        };
        match (self.frames.get(at as usize), &self.end) {
            (Some(frame), _) => NextStep::Frame(frame.clone()),
            (None, Some(reason)) => NextStep::Ended(reason.clone()),
            (None, None) => NextStep::Pending,
        }
    }

    fn next(&self) -> u32 {
        self.first.saturating_add(u32::try_from(self.frames.len()).unwrap_or(u32::MAX))
    }

    fn evict(&mut self) {
        let min_cursor = self
            .sessions
            .values()
            .map(|session_entry| session_entry.cursor.load(Ordering::Relaxed))
            .min()
            .unwrap_or(u32::MAX);
        while self.first < min_cursor || (self.bytes > self.max_bytes && self.frames.len() > 1) {
            let Some(frame) = self.frames.pop_front() else { break };
            for session_entry in self
                .sessions
                .values_mut()
                .filter(|session_entry| session_entry.cursor.load(Ordering::Relaxed) <= self.first)
            {
                session_entry.missed_notices += frame.notices;
            }
            self.bytes -= frame.bytes.len() + FRAME_OVERHEAD;
            self.evicted_through = frame.positions;
            self.first += 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use tailwater_wire::log::LateLines;

    use super::*;

    fn at(seq: u64) -> LogPositions {
        [Some(Seq::new(seq))].into()
    }

    fn publish(buffer: &mut StepBuffer, n: u64) {
        for _ in 0..n {
            let seq = u64::from(buffer.next()) * 10;
            let notices =
                StepNotices { late: LateLines { lines: 1, ..LateLines::default() }, ..StepNotices::default() };
            buffer.publish(StepFrame { bytes: Bytes::from(vec![b'x'; 1000]), notices, positions: at(seq) });
        }
    }

    fn evicted(buffer: &mut StepBuffer, session: u64, step: u32) -> (u32, u64, u64) {
        let NextStep::Evicted(EvictedSteps { first, as_of, missed_notices }) = buffer.get(session, step) else {
            panic!("it is there")
        };
        (first, as_of[0].unwrap().get(), missed_notices.late.lines)
    }

    #[test]
    fn frames_are_kept_for_sessions_within_bound() {
        let mut buffer = StepBuffer::new(100, at(3), 4 * (1000 + FRAME_OVERHEAD));
        let fast = buffer.join(1, 100);
        let slow = buffer.join(2, 100);
        let _later = buffer.join(3, 103);
        assert_eq!(evicted(&mut buffer, 1, 90), (100, 3, 0), "steps before the feed");
        assert!(matches!(buffer.get(1, 100), NextStep::Pending));
        publish(&mut buffer, 3);
        fast.store(103, Ordering::Relaxed);
        publish(&mut buffer, 1);
        assert!(matches!(buffer.get(2, 100), NextStep::Frame(_)), "the slow one still wants it");
        publish(&mut buffer, 4);
        assert_eq!(evicted(&mut buffer, 2, 100), (104, 1030, 4), "the bound drove them out");
        assert_eq!(evicted(&mut buffer, 2, 100), (104, 1030, 0), "told once");
        assert_eq!(evicted(&mut buffer, 1, 103), (104, 1030, 1));
        assert_eq!(evicted(&mut buffer, 3, 103), (104, 1030, 1));
        slow.store(108, Ordering::Relaxed);
        assert!(matches!(buffer.get(2, 108), NextStep::Pending));
    }

    #[test]
    fn newest_frame_precedes_the_end() {
        let mut buffer = StepBuffer::new(7, at(0), 10);
        let _cursor = buffer.join(1, 7);
        publish(&mut buffer, 2);
        assert_eq!(evicted(&mut buffer, 1, 7).0, 8);
        buffer.end(EndReason::IngestersGone);
        assert!(matches!(buffer.get(1, 8), NextStep::Frame(_)));
        assert!(matches!(buffer.get(1, 9), NextStep::Ended(EndReason::IngestersGone)));
        buffer.leave(1);
        assert_eq!((buffer.bytes, buffer.first), (0, 9), "without sessions nothing is kept");
    }
}
