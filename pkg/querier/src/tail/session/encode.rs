//! Frames that a session encodes itself: history, catch-ups, notices and lines with context.

use bytes::Bytes;
use tailwater_wire::frame::{Extras, FrameEncoder};

use super::{AfterReplay, Session, SessionState};
use crate::OnSlow;
use crate::resume::{HistoryProgress, ResumePoint};
use crate::tail::feed::{MAX_FRAME_BYTES, MAX_FRAME_LINES};

impl Session {
    /// Encodes a frame without lines.
    pub(super) fn notices_frame(&mut self) -> Bytes {
        let history = self.history.as_ref().map(|history| ResumePoint::History(HistoryProgress::clone(history)));
        let token = history.and_then(|at| self.token(&at));
        self.encode(token.as_deref())
    }

    /// Encodes the losses that a resumed session has yet to report between two catch-ups. The next
    /// one may take long, or have no frame.
    pub(super) fn losses_frame(&mut self) -> Option<Bytes> {
        if self.dropped.is_empty() || !matches!(self.state, SessionState::Joining | SessionState::Lagging) {
            return None;
        }
        let resume_point = ResumePoint::Checkpoints(self.resumed_checkpoints().to_vec());
        let token = self.token(&resume_point);
        Some(self.encode(token.as_deref()))
    }

    /// Encodes the lines of the encoder with pending notices and dropped lines.
    pub(super) fn encode(&mut self, token: Option<&str>) -> Bytes {
        let (notices, dropped) = (std::mem::take(&mut self.notices), std::mem::take(&mut self.dropped));
        let extras = Extras { notices: &notices, resumed: self.resumed.take(), resume: token };
        let encoder = self.encoder.get_or_insert_with(|| FrameEncoder::new(self.feed.key().encoding.clone()));
        let count = encoder.lines() as u64;
        let frame = encoder.finish(&dropped, &extras);
        self.count_matched(count);
        self.count_delivered(count, frame.len());
        frame
    }

    /// Encodes a frame of replayed lines. Returns `None` after the last one, when the session is in
    /// its next state, and for lines that are neither matches nor context.
    ///
    /// There is no token for a place within a frame of the feed or a chunk of a catch-up. A frame
    /// that gets too long there is sent in parts, of which only the last has a token.
    pub(super) fn next_replay_frame(&mut self) -> Option<Bytes> {
        let SessionState::Replaying(lines, after) = &mut self.state else { return None };
        if lines.is_empty() && self.due.is_empty() && self.dropped.is_empty() && self.notices.is_empty() {
            self.history_memory = None;
            if let SessionState::Replaying(_, after) = std::mem::replace(&mut self.state, SessionState::Live) {
                match after {
                    AfterReplay::CatchUp(catch_up) => self.state = SessionState::CatchUp(catch_up),
                    AfterReplay::History(_) if self.resume_state.is_some() => self.state = SessionState::Joining,
                    AfterReplay::History(_) | AfterReplay::Live => self.encoder = None,
                }
            }
            return None;
        }
        let encoder = self.encoder.get_or_insert_with(|| FrameEncoder::new(self.feed.key().encoding.clone()));
        encoder.reserve((lines.len() + self.due.len()).min(MAX_FRAME_LINES), MAX_FRAME_BYTES);

        loop {
            while encoder.len_bytes() < MAX_FRAME_BYTES
                && let Some((line, text)) = self.due.pop_front()
            {
                encoder.push(line.timestamp, &text, &line.labels);
            }
            if !self.due.is_empty() {
                return Some(self.encode(None));
            }

            let is_full = encoder.lines() >= MAX_FRAME_LINES || encoder.len_bytes() >= MAX_FRAME_BYTES;
            if is_full && matches!(after, AfterReplay::History(_)) {
                break;
            }

            let Some(stored) = lines.pop_front() else { break };
            let (line, text) = &stored;
            match &mut self.context {
                Some(context) if !matches!(after, AfterReplay::History(_)) => {
                    context.add(&stored, |line| self.due.push_back(line));
                }
                _ => encoder.push(line.timestamp, text, &line.labels),
            }

            if let AfterReplay::History(history) = after {
                history.on_sent(line);
            } else {
                self.unsent_since = line.accepted_at;
            }
        }

        if encoder.lines() == 0 && self.dropped.is_empty() && self.notices.is_empty() {
            return None;
        }

        let resume_point = match after {
            _ if self.feed.token_codec.is_none() => None,
            AfterReplay::History(history) if !lines.is_empty() => {
                Some(ResumePoint::History(HistoryProgress::clone(history)))
            }
            AfterReplay::History(history) => Some(ResumePoint::Checkpoints(vec![history.checkpoint.clone()])),
            AfterReplay::CatchUp(catch_up) => Some(catch_up.resume_point()),
            // Lines that the client chose to drop have not been delivered.
            AfterReplay::Live if self.on_slow == OnSlow::Drop => None,
            AfterReplay::Live => Some(self.resume_point()),
        };
        let token = resume_point.and_then(|at| self.token(&at));
        Some(self.encode(token.as_deref()))
    }
}
