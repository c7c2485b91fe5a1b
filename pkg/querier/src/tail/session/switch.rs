//! A change of the query of an open session.
//!
//! ```text
//!   Live ──▶ CatchUp (old query, up to the heads) ──▶ marker frame ──▶ Joining (new query)
//! ```
//!
//! Invariants:
//! * A checkpoint is a set of positions and keys, whatever the query. The session is resumed on the
//!   new feed with the set that the old query has judged, so each line is judged once.
//! * That set has all lines that were accepted before the switch was prepared, except those that
//!   `delay_for` holds back and those of logs that did not answer.

use std::sync::Arc;

use bytes::Bytes;
use tailwater_model::{LogId, Seq};
use tailwater_wire::frame::{Extras, with_resume};

use super::resume::ResumeState;
use super::{Session, SessionState, context};
use crate::OnSlow;
use crate::context::live::ContextProgress;
use crate::resume::ResumePoint;
use crate::tail::catch_up::CatchUp;
use crate::tail::checkpoint::Checkpoint;
use crate::tail::delivered::{Delivered, PortableCheckpoint};
use crate::tail::feed::Feed;
use crate::tail::sources::Positions;

/// The feed of another query, from [`Querier::prepare_switch`](crate::Querier::prepare_switch).
pub struct QuerySwitch {
    pub(crate) feed: Arc<Feed>,
    /// The newest batch of each log. Empty once the old query has been read up to them.
    pub(crate) heads: Vec<(LogId, Seq)>,
}

impl Session {
    /// Begins to switch to another query. It replaces a switch that is not complete.
    pub fn switch(&mut self, switch: QuerySwitch) {
        self.switch = Some(Box::new(switch));
    }

    /// Returns true until [`Session::next`] has returned the frame at the place of the switch. That
    /// frame has no lines, and the first token of the new query.
    #[must_use]
    pub fn is_switching(&self) -> bool {
        self.switch.is_some()
    }

    /// Takes the next step of a switch, if the session is between two reads.
    pub(super) fn advance_switch(&mut self) -> Option<Bytes> {
        let is_live = matches!(self.state, SessionState::Live);
        if !is_live && !matches!(self.state, SessionState::Joining | SessionState::Lagging) {
            return None;
        }
        // The lines of a backlog are before the switch.
        let mut switch = self.switch.take_if(|_switch| self.backlog.is_none())?;
        let empty = Delivered { origin: self.origin, checkpoints: Vec::new() };
        if is_live {
            self.advance_checkpoint();
        }
        let mut judged = self.resume_state.take().map_or(empty, |state| state.delivered);
        if is_live {
            judged.add(self.feed.portable(self.checkpoint.clone()));
        }
        let catch_up = self.catch_up_to(&judged, &std::mem::take(&mut switch.heads));
        let position = ResumePoint::Checkpoints(judged.checkpoints.clone());
        self.resume_state = Some(ResumeState::new(judged, &self.feed));
        if let Some(catch_up) = catch_up {
            (self.state, self.switch) = (SessionState::CatchUp(Box::new(catch_up)), Some(switch));
            return None;
        }
        self.move_to(switch.feed);
        self.start_context(ContextProgress::new(self.clock.now(), self.feed.key().delay));
        self.start_novelty(&position);
        let token = self.signed_token(&position);
        Some(with_resume(br#"{"streams":[]}"#, None, &Extras { resume: token.as_deref(), ..Extras::default() }))
    }

    /// The read of the present query up to the heads. `None` if it has passed them.
    fn catch_up_to(&self, judged: &Delivered, heads: &[(LogId, Seq)]) -> Option<CatchUp> {
        let (mut keys, mut targets, mut unfinished) = (Vec::new(), Vec::new(), Vec::new());
        for key in judged.checkpoints.iter().flat_map(PortableCheckpoint::source_keys) {
            let through = judged.delivered_through(key).filter(|_| !keys.contains(key));
            let Some(through) = through else { continue };
            let head = heads.iter().find(|(log, _)| *log == key.log).map_or(through, |(_, head)| through.max(*head));
            unfinished.extend((head > through).then(|| (key.clone(), Some(through))));
            keys.push(key.clone());
            targets.push(head);
        }
        let target = PortableCheckpoint::new(keys.into(), Checkpoint::initial(Positions::from_iter(targets)));
        if unfinished.is_empty() {
            return None;
        }
        let point = ResumePoint::CatchUp { checkpoints: judged.checkpoints.clone(), target, unfinished, partial: None };
        CatchUp::resumed(&self.log_access, judged.origin, point)
    }

    fn move_to(&mut self, feed: Arc<Feed>) {
        self.feed.buffer.lock().leave(self.number, self.on_slow == OnSlow::Drop);
        self.on_slow = context::on_slow(&feed, self.chosen_on_slow);
        self.number = feed.session_number();
        let (snapshot, cursor) = feed.buffer.lock().join(self.number, self.on_slow == OnSlow::Drop);
        self.pass_all(&snapshot);
        (self.cursor, self.published, self.state) = (cursor, feed.published.clone(), SessionState::Joining);
        self.account.set_query(&feed.key().query);
        self.account.set_feed(&feed, &self.cursor);
        (self.log_access.feed, self.feed) = (Arc::clone(&feed), feed);
    }
}
