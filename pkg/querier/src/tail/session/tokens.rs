//! Resume tokens of a session's frames, and the notice that there are none.
//!
//! Invariants: clients that chose tokens are notified no later than with the first frame without
//! one, and again only after a frame with one. Frames that report lines as dropped by choice have
//! no token, because these lines were not delivered. Neither have the parts of a frame with context
//! before the last, which needs no notice.

use std::sync::Arc;

use tailwater_wire::frame::Notice;

use super::Session;
use crate::resume::ResumePoint;

impl Session {
    /// Returns the token of a new tail before its first frame.
    #[must_use]
    pub fn initial_token(&self) -> Option<Arc<str>> {
        if !self.dropped.is_empty() {
            // The token would settle losses of which the client has not heard.
            return None;
        }
        self.signed_token(&ResumePoint::History(self.history.as_deref()?.clone()))
    }

    /// Returns the set of lines that the client has received.
    pub(super) fn resume_point(&self) -> ResumePoint {
        let mut checkpoints = self.resumed_checkpoints().to_vec();
        checkpoints.push(self.feed.portable(self.checkpoint.clone()));
        ResumePoint::Checkpoints(checkpoints)
    }

    /// Creates the token of a frame that this session encodes. A missing token is announced in that
    /// frame.
    pub(super) fn token(&mut self, at: &ResumePoint) -> Option<Arc<str>> {
        let token = self.signed_token(at);
        self.update_token_notice(token.is_some());
        token
    }

    pub(super) fn signed_token(&self, at: &ResumePoint) -> Option<Arc<str>> {
        let context = self.context.as_ref().map(|context| context.progress());
        let settled = self.losses.settled.as_ref();
        let codec = self.feed.token_codec.as_ref()?;
        match &self.backlog {
            Some(backlog) => codec.encode_with_backlog(self.origin, at, &backlog.point(), settled).map(Arc::from),
            None => codec.encode_with(self.origin, at, context, settled).map(Arc::from),
        }
    }

    /// Records whether a frame has its token, and notifies the client of the first without one.
    pub(super) fn update_token_notice(&mut self, has_token: bool) {
        let Some(token_codec) = &self.feed.token_codec else { return };
        if std::mem::replace(&mut self.missing_token_announced, !has_token) || has_token {
            return;
        }
        self.metrics.missing_tokens.inc();
        self.notices.push(Notice::NoToken { reason: token_codec.missing_reason().to_owned() });
    }
}
