//! The backlog of a session: lines that it has passed while the store was unavailable.
//!
//! Invariants:
//! * Each token names the backlog, so a resumed tail still gets its lines, once. For earlier
//!   releases the token is the position before the first of them, which repeats later lines.
//! * The backlog is read whenever the session has no frame to send, and never given up.
//! * A session whose query has context or the stage `new` has none. It needs lines in their order,
//!   and waits instead.
//! * The client is told from the first failure of the store until no line waits for it.

use std::sync::Arc;

use prometheus_client::metrics::gauge::Gauge;
use tailwater_wire::frame::Notice;
use tailwater_wire::log::GapCause;

use super::{AfterReplay, Session, SessionState};
use crate::cursor::Gap;
use crate::resume::{BacklogPoint, Place};
use crate::tail::catch_up::{CatchUpChunk, MergedSources, Policy, Unread};
use crate::tail::log_access::LogAccess;

/// Number of ranges from which on a session waits for the store instead of passing further ones.
const MAX_BACKLOG_RANGES: usize = 1024;

/// See the module documentation.
pub(super) struct Backlog {
    /// A position before all its lines.
    floor: Place,
    sources: MergedSources,
}

impl Backlog {
    pub(super) fn unread(&self) -> impl Iterator<Item = &Unread> {
        self.sources.positions().filter(|(_, is_finished)| !is_finished).map(|(unread, _)| unread)
    }

    pub(super) fn point(&self) -> BacklogPoint {
        BacklogPoint { floor: self.floor.clone(), unread: self.unread().cloned().collect() }
    }
}

/// Reads the next lines of a backlog, or returns `None` at its end. Without one it never returns.
pub(super) async fn read(backlog: &mut Option<Box<Backlog>>, logs: &LogAccess) -> Option<CatchUpChunk> {
    match backlog {
        Some(backlog) => backlog.sources.read(logs, Policy { is_last_attempt: true, may_defer: false }).await,
        None => std::future::pending().await,
    }
}

/// A session that waits for the store is counted until this is dropped.
pub(super) struct StoreWait(Gauge);

impl Drop for StoreWait {
    fn drop(&mut self) {
        self.0.dec();
    }
}

impl Session {
    pub(super) fn may_defer(&self) -> bool {
        let has_room = self.backlog.as_ref().is_none_or(|backlog| backlog.unread().count() < MAX_BACKLOG_RANGES);
        has_room && !self.feed.is_filtered_by_sessions()
    }

    /// Adds lines to the backlog. `floor` is a position before them.
    pub(super) fn defer(&mut self, floor: Place, unread: Vec<Unread>) {
        if unread.is_empty() {
            return;
        }
        match &mut self.backlog {
            Some(backlog) => backlog.sources.extend(unread),
            None => {
                let sources = MergedSources::new(&self.log_access, unread);
                self.backlog = Some(Box::new(Backlog { floor, sources }));
            }
        }
    }

    /// Handles a chunk of the backlog, or its end (`None`).
    pub(super) fn on_backlog_read(&mut self, read: Option<CatchUpChunk>) {
        let CatchUpChunk { lines, gaps, store_failure, .. } = read.unwrap_or_default();
        for gap in gaps {
            self.report_gap(gap);
        }
        if let Some(reason) = store_failure {
            self.on_store_failure(&reason);
        }

        if self.backlog.take_if(|backlog| backlog.unread().next().is_none()).is_some() {
            self.on_store_progress();
            if self.resume_state.is_none() {
                self.losses.forget_reports();
            }
        }
        self.state = SessionState::Replaying(lines, AfterReplay::Live);
    }

    /// Reports the backlog of a tail that ends, unless its client can resume.
    pub(super) fn abandon_backlog(&mut self) {
        if self.feed.key().resume {
            return;
        }
        let Some(backlog) = self.backlog.take() else { return };
        for unread in backlog.unread() {
            let log = unread.source_key.log;
            self.report_gap(Gap { log, range: unread.range(), lines: None, cause: GapCause::Unknown });
        }
    }

    pub(super) fn on_store_failure(&mut self, reason: &Arc<str>) {
        if self.store_wait.is_some() {
            return;
        }
        tracing::warn!(tail = self.account.id, reason = &**reason, "a tail waits for the object store");
        self.metrics.store_waits.inc();
        self.store_wait = Some(StoreWait(self.metrics.store_waits.clone()));

        if self.feed.key().notices {
            // The reason may name objects, and thereby days and tenants.
            let is_restricted = self.feed.key().restriction().is_some();
            let reason = if is_restricted { "the object store is unavailable".to_owned() } else { reason.to_string() };
            self.notices.push(Notice::Away { what: Notice::STORE.to_owned(), reason, member: None });
        }
    }

    /// Ends the wait for the store, unless a backlog is left.
    pub(super) fn on_store_progress(&mut self) {
        if self.backlog.is_none() && self.store_wait.take().is_some() && self.feed.key().notices {
            self.notices.push(Notice::Back { what: Notice::STORE.to_owned(), member: None });
        }
    }
}
