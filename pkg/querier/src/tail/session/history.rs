//! The first state of a session, in which it reads the lines from before it has joined its feed.

use std::sync::Arc;

use tailwater_wire::log::memory_of_lines;

use super::{AfterReplay, Session, SessionState};
use crate::resume::HistoryProgress;
use crate::tail::history::{History, read_history};
use crate::tail::new_history::read_new_history;

impl Session {
    pub(super) fn start_history(&mut self, progress: HistoryProgress, resumed: bool) {
        self.state = SessionState::History(match self.feed.new.clone().filter(|_query| progress.limit > 0) {
            Some(query) => read_new_history(
                Arc::clone(&self.querier),
                Arc::clone(&self.feed),
                query,
                self.origin,
                progress.clone(),
            ),
            None => read_history(
                self.log_access.clone(),
                self.origin,
                progress.clone(),
                self.unavailable.clone(),
                resumed,
                self.context.as_ref().map(|context| context.reader().clone()),
            ),
        });
        self.history = Some(Box::new(progress));
    }

    pub(super) fn on_history_read(&mut self, mut history: History) {
        let mut memory = history.memory.take().unwrap_or_else(|| self.feed.memory.read());
        memory.set(memory_of_lines(history.lines.make_contiguous()));
        self.history_memory = Some(memory);

        if self.feed.key().notices {
            self.notices = history.notices(&self.unavailable);
        } else if self.feed.new.is_some() && !history.is_complete() {
            self.drop_for_history();
        }
        if self.resume_state.is_some() && !history.is_complete() {
            self.metrics.resume_gaps.inc();
            self.resumed = Some(false);
        }
        self.history_cut_at = history.cut_at;
        self.on_history_context(&history);
        let after = self.history.take().map_or(AfterReplay::Live, AfterReplay::History);
        self.state = SessionState::Replaying(history.lines, after);
    }
}
