//! Buffer with the newest frames of a feed, shared by its sessions.
//!
//! Invariants:
//! * Frames are numbered from 0 and never change. Sessions receive them in order. If a frame has
//!   been evicted, the session reads the lines from the logs again or, if its client chose that,
//!   counts them as dropped.
//! * A frame is kept until all sessions have received it, but never more than `max_bytes` of
//!   frames, and fewer while the memory of all tails is short.
//! * `checkpoint` and `lines` describe the state after the newest frame. They change under the same
//!   lock as the frames, so that new sessions see a consistent state.

use std::collections::{HashMap, VecDeque};
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use tailwater_memory::Holding;
use tailwater_model::{LabelSet, LogId, Timestamp};
use tailwater_wire::log::{MatchedLine, memory_of_lines};

use crate::cursor::Gap;
use crate::tail::checkpoint::Checkpoint;
use crate::tail::delivered::SourceKey;
use crate::tail::gap_fill::UnreadBatches;
use crate::tail::losses::LostLogs;
use crate::tail::session::EndReason;
use crate::tail::unavailable::UnavailableLogs;

/// Assumed memory per frame beyond its text, in bytes.
const FRAME_OVERHEAD: usize = 256;

/// Maximum number of dropped lines that are reported individually, as in Loki.
pub(crate) const MAX_DROPPED_ENTRIES: usize = 1000;

/// Maximum number of skips that are kept for slow sessions. Earlier ones are reported as one loss.
const MAX_EVICTED_SKIPS: usize = 256;

/// Lines encoded once for all sessions.
#[derive(Clone, Debug)]
pub(crate) struct Frame {
    /// JSON text.
    pub(crate) bytes: Bytes,
    pub(crate) lines: u32,
    /// Earliest acceptance time of the lines.
    pub(crate) accepted_at: Option<Timestamp>,
    /// Lines emitted up to and including this frame.
    pub(crate) checkpoint: Checkpoint,
    /// Times and labels of the lines. Empty unless a session drops lines.
    pub(crate) entries: Vec<(Timestamp, LabelSet)>,
    /// The batches that the feed has not read in whole. `bytes` reports the lost ones.
    pub(crate) skips: Vec<Skip>,
    /// Logs unavailable at that time. The notices of a frame are the changes since the previous
    /// frame.
    pub(crate) unavailable: UnavailableLogs,
    /// Resume token in `bytes`, if the feed has tokens.
    pub(crate) token: Option<Arc<str>>,
    /// The losses that `token` names as settled.
    pub(crate) lost_logs: LostLogs,
    /// Lines of the selector, matching or not. They replace `bytes` if the query has context.
    pub(crate) stored: Option<Arc<[(MatchedLine, Bytes)]>>,
}

impl Frame {
    pub(crate) fn has_unread(&self) -> bool {
        self.skips.iter().any(|skip| skip.lost().is_none())
    }

    fn memory(&self) -> usize {
        self.bytes.len() + self.stored.as_deref().map_or(0, memory_of_lines) + FRAME_OVERHEAD
    }
}

/// Batches of which a feed may lack lines.
#[derive(Clone, Debug)]
pub(crate) enum Skip {
    Lost(Gap),
    /// Each session must read them itself.
    Unread(SourceKey, UnreadBatches),
}

impl Skip {
    pub(crate) fn lost(&self) -> Option<&Gap> {
        if let Self::Lost(gap) = self { Some(gap) } else { None }
    }
}

/// The skips of frames that a session passes without sending them.
pub(crate) struct SkippedFrames {
    pub(crate) skips: Vec<Skip>,
    /// Earlier ones were forgotten.
    pub(crate) is_incomplete: bool,
}

#[derive(Clone, Debug)]
pub(crate) struct DroppedLine {
    frame: u64,
    pub(crate) timestamp: Timestamp,
    pub(crate) labels: LabelSet,
}

/// Number of the next frame of a session.
pub(crate) type Cursor = Arc<AtomicU64>;

/// See the module documentation.
#[derive(Debug)]
pub(crate) struct FrameBuffer {
    frames: VecDeque<Frame>,
    first: u64,
    bytes: usize,
    max_bytes: usize,
    memory: Holding,
    /// Number of lines in removed frames.
    removed_lines: u64,
    /// Number of lines in all frames, also removed ones.
    lines: u64,
    /// Newest skips of evicted frames, with the numbers of their frames.
    evicted_skips: VecDeque<(u64, Skip)>,
    /// No evicted line that a session still needs was accepted before this time.
    pub(crate) evicted_since: Timestamp,
    /// Frames before this one may have had further skips.
    skips_known_from: u64,
    /// See [`FeedSnapshot::open_gaps`].
    open_gaps: Vec<Gap>,
    /// See [`FeedSnapshot::late_starts`].
    late_starts: Vec<LogId>,
    checkpoint: Checkpoint,
    /// Number of lines that the feed held back at the time of `checkpoint`.
    pending_lines: usize,
    /// Logs unavailable at the time of `checkpoint`.
    unavailable: UnavailableLogs,
    /// Logs unavailable at the time of the last removed frame.
    unavailable_before_first: UnavailableLogs,
    cursors: HashMap<u64, Cursor>,
    /// Number of sessions that drop lines instead of waiting.
    dropping_sessions: usize,
    /// Newest lines of evicted frames, kept for sessions that drop lines.
    evicted_lines: VecDeque<DroppedLine>,
    end: Option<EndReason>,
}

/// State of a feed after its newest frame.
#[derive(Clone, Debug)]
pub(crate) struct FeedSnapshot {
    /// Number of the next frame.
    pub(crate) next: u64,
    /// Lines emitted before the next frame.
    pub(crate) checkpoint: Checkpoint,
    /// Number of lines in all frames before the next one.
    pub(crate) lines: u64,
    /// Gaps that earlier frames have reported, and that reach beyond the checkpoint.
    pub(crate) open_gaps: Vec<Gap>,
    /// Logs that the feed has started after lost or unread lines. At most one per source.
    pub(crate) late_starts: Vec<LogId>,
    /// Number of lines that the feed holds back.
    pub(crate) pending_lines: usize,
    pub(crate) unavailable: UnavailableLogs,
}

/// Like [`FeedSnapshot`], but before the oldest frame in the buffer.
pub(crate) struct RemovedFrames {
    pub(crate) next: u64,
    pub(crate) lines: u64,
    pub(crate) skipped: SkippedFrames,
    /// The newest lines that the session has not sent.
    pub(crate) unsent: Vec<DroppedLine>,
    pub(crate) unavailable: UnavailableLogs,
}

/// Result of a request for a frame.
#[expect(clippy::large_enum_variant, reason = "a box would cost each session an allocation per frame")]
pub(crate) enum NextFrame {
    Frame(Frame),
    /// The frame does not exist yet.
    Pending,
    /// The frame has been removed.
    Evicted,
    /// The feed has ended.
    Ended(EndReason),
}

impl FrameBuffer {
    pub(crate) fn new(checkpoint: Checkpoint, unavailable: UnavailableLogs, max_bytes: usize, memory: Holding) -> Self {
        Self {
            frames: VecDeque::new(),
            first: 0,
            bytes: 0,
            max_bytes,
            memory,
            removed_lines: 0,
            lines: 0,
            evicted_skips: VecDeque::new(),
            evicted_since: Timestamp::MIN,
            skips_known_from: 0,
            open_gaps: Vec::new(),
            late_starts: Vec::new(),
            checkpoint,
            pending_lines: 0,
            unavailable: unavailable.clone(),
            unavailable_before_first: unavailable,
            cursors: HashMap::new(),
            dropping_sessions: 0,
            evicted_lines: VecDeque::new(),
            end: None,
        }
    }

    /// Adds the frames of a round. Returns the number of the next frame.
    pub(crate) fn publish(
        &mut self,
        frames: impl IntoIterator<Item = Frame>,
        checkpoint: Checkpoint,
        pending_lines: usize,
        unavailable: UnavailableLogs,
    ) -> u64 {
        let is_awaited = self.cursors.values().any(|cursor| cursor.load(Ordering::Relaxed) == self.next());
        let bytes_before = self.bytes;
        for frame in frames {
            self.bytes += frame.memory();
            self.lines += u64::from(frame.lines);
            self.frames.push_back(frame);
        }
        self.checkpoint = checkpoint;
        self.pending_lines = pending_lines;
        self.unavailable = unavailable;

        // A session that keeps up should not queue behind the catch-ups of slow ones, and must not
        // drop lines, only because memory is short.
        let new_bytes = self.bytes - bytes_before;
        let is_spared = is_awaited && (self.has_dropping_sessions() || self.memory.is_within_capacity(new_bytes));
        self.evict(if is_spared { new_bytes } else { 0 });
        self.next()
    }

    /// Must be called under the same lock as [`FrameBuffer::publish`].
    pub(crate) fn set_open_gaps(&mut self, gaps: Vec<Gap>) {
        self.open_gaps = gaps;
    }

    /// Must be called before the sources of the log are published.
    pub(crate) fn add_late_start(&mut self, log: LogId) {
        self.late_starts.push(log);
    }

    /// Ends the feed. Sessions receive the remaining frames first.
    pub(crate) fn end(&mut self, reason: EndReason) {
        self.end.get_or_insert(reason);
    }

    pub(crate) fn has_ended(&self) -> bool {
        self.end.is_some()
    }

    pub(crate) fn join(&mut self, session: u64, drops_lines: bool) -> (FeedSnapshot, Cursor) {
        let cursor = Arc::new(AtomicU64::new(self.next()));
        self.cursors.insert(session, Arc::clone(&cursor));
        self.dropping_sessions += usize::from(drops_lines);
        (self.snapshot(), cursor)
    }

    pub(crate) fn leave(&mut self, session: u64, drops_lines: bool) {
        if self.cursors.remove(&session).is_some() {
            self.dropping_sessions -= usize::from(drops_lines);
        }
        self.evict(0);
    }

    pub(crate) fn snapshot(&self) -> FeedSnapshot {
        let (checkpoint, unavailable) = (self.checkpoint.clone(), self.unavailable.clone());
        FeedSnapshot {
            next: self.next(),
            checkpoint,
            lines: self.lines,
            open_gaps: self.open_gaps.clone(),
            late_starts: self.late_starts.clone(),
            pending_lines: self.pending_lines,
            unavailable,
        }
    }

    pub(crate) fn get(&self, number: u64) -> NextFrame {
        let Some(at) = number.checked_sub(self.first) else { return NextFrame::Evicted };
        match (self.frames.get(at as usize), &self.end) {
            (Some(frame), _) => NextFrame::Frame(frame.clone()),
            (None, Some(reason)) => NextFrame::Ended(reason.clone()),
            (None, None) => NextFrame::Pending,
        }
    }

    /// Returns the earliest acceptance time from a frame on, or at least `evicted` if it is gone.
    pub(crate) fn oldest_from(&self, number: u64, evicted: Timestamp) -> Option<Timestamp> {
        let Some(index) = number.checked_sub(self.first) else { return Some(evicted.max(self.evicted_since)) };
        self.frames.iter().skip(index as usize).find_map(|frame| frame.accepted_at)
    }

    /// Describes the removed frames for a session that drops lines and needs frame `number` next.
    pub(crate) fn removed(&self, number: u64) -> RemovedFrames {
        RemovedFrames {
            next: self.first,
            lines: self.removed_lines,
            skipped: self.skipped(number..self.first),
            unsent: self.evicted_lines.iter().filter(|line| line.frame >= number).cloned().collect(),
            unavailable: self.unavailable_before_first.clone(),
        }
    }

    /// Returns the skips of some frames, evicted or not.
    pub(crate) fn skipped(&self, frames: Range<u64>) -> SkippedFrames {
        let evicted = self.evicted_skips.iter().map(|(number, skip)| (*number, skip));
        let numbered = (self.first..).zip(&self.frames);
        let buffered = numbered.flat_map(|(number, frame)| frame.skips.iter().map(move |skip| (number, skip)));

        let wanted = evicted.chain(buffered).filter(|(number, _)| frames.contains(number));
        let skips = wanted.map(|(_, skip)| skip.clone()).collect();
        SkippedFrames { skips, is_incomplete: frames.start < self.skips_known_from }
    }

    pub(crate) fn has_dropping_sessions(&self) -> bool {
        self.dropping_sessions > 0
    }

    pub(crate) fn sessions(&self) -> usize {
        self.cursors.len()
    }

    fn next(&self) -> u64 {
        self.first + self.frames.len() as u64
    }

    fn evict(&mut self, awaited_bytes: usize) {
        let min_cursor = self.cursors.values().map(|c| c.load(Ordering::Relaxed)).min().unwrap_or(u64::MAX);
        let sent = self.frames.iter().take(min_cursor.saturating_sub(self.first) as usize);
        let unsent_bytes = self.bytes - sent.map(Frame::memory).sum::<usize>();
        let max_bytes = self.memory.fit_at_least(unsent_bytes.min(self.max_bytes), awaited_bytes);
        while self.first < min_cursor || self.bytes > max_bytes {
            let Some(frame) = self.frames.pop_front() else { break };
            self.bytes -= frame.memory();
            if self.first == min_cursor {
                self.evicted_since = frame.accepted_at.unwrap_or(self.evicted_since);
            }
            if self.first >= min_cursor && self.dropping_sessions > 0 {
                for (timestamp, labels) in frame.entries {
                    if self.evicted_lines.len() == MAX_DROPPED_ENTRIES {
                        self.evicted_lines.pop_front();
                    }
                    self.evicted_lines.push_back(DroppedLine { frame: self.first, timestamp, labels });
                }
            }
            self.removed_lines += u64::from(frame.lines);
            for skip in frame.skips {
                if self.evicted_skips.len() == MAX_EVICTED_SKIPS
                    && let Some((number, _)) = self.evicted_skips.pop_front()
                {
                    self.skips_known_from = number + 1;
                }
                self.evicted_skips.push_back((self.first, skip));
            }
            self.unavailable_before_first = frame.unavailable;
            self.first += 1;
        }
        if self.frames.is_empty() {
            self.frames = VecDeque::new();
        }
    }
}

#[cfg(test)]
mod tests {
    use tailwater_memory::{Budget, Purpose, TailMemory};

    use super::*;
    use crate::tail::sources::Positions;

    fn frame(lines: u32) -> Frame {
        let checkpoint = Checkpoint::initial(Positions::default());
        Frame {
            bytes: Bytes::from(vec![b'x'; 1000]),
            lines,
            checkpoint,
            accepted_at: None,
            entries: Vec::new(),
            skips: Vec::new(),
            unavailable: UnavailableLogs::default(),
            token: None,
            lost_logs: None,
            stored: None,
        }
    }

    fn buffer_of(max_bytes: usize) -> FrameBuffer {
        let memory = TailMemory::within(&Budget::new(1 << 30)).share("t", Purpose::Request).buffer();
        FrameBuffer::new(Checkpoint::initial(Positions::default()), UnavailableLogs::default(), max_bytes, memory)
    }

    fn publish(buffer: &mut FrameBuffer, n: usize) {
        buffer.publish(
            (0..n).map(|_| frame(10)),
            Checkpoint::initial(Positions::default()),
            0,
            UnavailableLogs::default(),
        );
    }

    #[test]
    fn frames_are_kept_for_sessions_within_bound() {
        let mut buffer = buffer_of(4 * (1000 + FRAME_OVERHEAD));
        let (_, fast) = buffer.join(1, false);
        let (_, slow) = buffer.join(2, false);
        publish(&mut buffer, 3);
        fast.store(3, Ordering::Relaxed);
        publish(&mut buffer, 1);
        assert!(matches!(buffer.get(0), NextFrame::Frame(_)), "the slow one still wants it");
        slow.store(2, Ordering::Relaxed);
        publish(&mut buffer, 1);
        assert!(matches!(buffer.get(1), NextFrame::Evicted), "everybody has it");
        publish(&mut buffer, 4);
        assert!(matches!(buffer.get(4), NextFrame::Evicted), "the bound drove it out");
        assert!(matches!(buffer.get(5), NextFrame::Frame(_)));
        assert!(matches!(buffer.get(9), NextFrame::Pending));
        let removed = buffer.removed(2);
        assert_eq!((removed.next, removed.lines), (5, 50));
    }

    #[test]
    fn last_frame_precedes_the_end() {
        let mut buffer = buffer_of(1 << 20);
        let _cursor = buffer.join(1, false);
        publish(&mut buffer, 1);
        buffer.end(EndReason::IngestersGone);
        assert!(matches!(buffer.get(0), NextFrame::Frame(_)));
        assert!(matches!(buffer.get(1), NextFrame::Ended(EndReason::IngestersGone)));
    }

    #[test]
    fn frames_are_removed_without_sessions() {
        let mut buffer = buffer_of(1 << 20);
        publish(&mut buffer, 5);
        assert_eq!((buffer.snapshot().next, buffer.bytes), (5, 0));
    }
}
