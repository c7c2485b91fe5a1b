//! One session at the agent: a cursor in the ring, its queries, and its totals.

use std::sync::Arc;
use std::time::Duration;

use tailwater_logql::Runner;
use tailwater_model::Timestamp;
use tailwater_model::format::format_time;
use tailwater_sessions::compile_stages;
use tailwater_sessions::protocol::{Confirmation, FromAgent, Lost, MAX_HISTORY_SECONDS, Order, Progress};
use tokio::time::Instant;

use super::ring::{Block, Line, Ring};

/// Longest time that one order gives to a session.
const MAX_SECONDS: u64 = 7 * 86_400;

/// Most queries of one session.
const MAX_QUERIES: usize = 1024;

/// A session is behind while its next line was read this long ago.
const BEHIND: Duration = Duration::from_secs(2);

/// Compiles the queries of an order. `None` if one is invalid.
pub(super) fn compile(order: &Order) -> Option<Vec<Runner>> {
    let texts = if order.queries.is_empty() { std::slice::from_ref(&order.query) } else { &order.queries };
    let runner = |text: &String| compile_stages(Vec::new(), text).ok().map(|(_, query)| Arc::new(query).runner(true));
    texts.iter().map(runner).collect::<Option<_>>().filter(|_| texts.len() <= MAX_QUERIES)
}

pub(super) struct Run {
    queries: Vec<Runner>,
    /// The next block to judge.
    pub(super) next: u64,
    /// Earlier blocks are history.
    first_live: u64,
    history: Duration,
    started_at: Instant,
    pub(super) ends_at: Instant,
    pub(super) is_paused: bool,
    /// The answer to `start`.
    started: Confirmation,
    /// The answer that waits until no push is in flight.
    pub(super) unconfirmed: Option<FromAgent>,
    pub(super) is_confirmable: bool,
    pub(super) progress: Progress,
    reported: Progress,
    /// `count` has the lines since the last report.
    lost: Lost,
    has_unreported_loss: bool,
}

impl Run {
    pub(super) fn new(order: &Order, ring: &Ring) -> Self {
        let history = Duration::from_secs(order.history_seconds.unwrap_or(0).min(MAX_HISTORY_SECONDS));
        let ((next, cut_at), session) = (ring.since(history), order.session.clone());
        let from = format_time(Timestamp::now().saturating_sub(cut_at.unwrap_or(history)));
        let (run, history_cut) = (format!("{:08x}", fastrand::u32(..)), cut_at.is_some());
        let progress = Progress { session: session.clone(), ..Progress::default() };
        Self {
            queries: Vec::new(),
            next,
            first_live: ring.end(),
            history,
            started_at: Instant::now(),
            ends_at: Instant::now(),
            is_paused: false,
            started: Confirmation { session: session.clone(), from, run, history_cut, revision: None },
            unconfirmed: None,
            is_confirmable: false,
            reported: progress.clone(),
            progress,
            lost: Lost { session, ..Lost::default() },
            has_unreported_loss: false,
        }
    }

    /// Follows an order. A `start` comes on each new connection, so it repeats the totals.
    pub(super) fn follow(&mut self, order: &Order, queries: Vec<Runner>, is_start: bool) {
        let seconds = Duration::from_secs(order.seconds.min(MAX_SECONDS));
        (self.queries, self.ends_at, self.is_paused) = (queries, Instant::now() + seconds, false);
        let (session, revision) = (order.session.clone(), order.revision);
        self.unconfirmed = Some(if is_start || matches!(self.unconfirmed, Some(FromAgent::Started(_))) {
            FromAgent::Started(Confirmation { revision, ..self.started.clone() })
        } else {
            FromAgent::Updated(Confirmation { session, revision, ..Confirmation::default() })
        });
        if is_start {
            (self.reported.lines, self.reported.behind) = (0, false);
            self.has_unreported_loss = self.lost.total.is_some();
        }
    }

    /// Returns true if the session wants a line of the block `next`.
    pub(super) fn wants(&mut self, block: &Block, line: &Line<'_>) -> bool {
        // Both parts of the age are differences, which a step of the wall clock does not change.
        let age = || self.started_at.saturating_duration_since(block.added_at) + block.time.since(line.time);
        (self.next >= self.first_live || age() <= self.history)
            && self.queries.iter_mut().any(|runner| {
                runner.set_stream(line.labels);
                runner.run(line.time, line.text, line.metadata).is_some()
            })
    }

    /// Counts lines that will never reach the server. `range` has their times.
    pub(super) fn lose(&mut self, lines: u64, range: (Timestamp, Timestamp), refused: bool) {
        if self.lost.count == 0 {
            self.lost.from = format_time(range.0);
        }
        (self.lost.count, self.lost.total) = (self.lost.count + lines, Some(self.lost.total.unwrap_or(0) + lines));
        // The text has whole seconds.
        (self.lost.to, self.lost.refused) = (format_time(range.1.saturating_add(Duration::from_secs(1))), refused);
        self.has_unreported_loss = true;
    }

    pub(super) fn take_loss(&mut self) -> Option<FromAgent> {
        std::mem::take(&mut self.has_unreported_loss)
            .then(|| FromAgent::Lost(Lost { count: std::mem::take(&mut self.lost.count), ..self.lost.clone() }))
    }

    /// `waiting_since` is the time at which the push in flight was made.
    pub(super) fn take_progress(&mut self, ring: &Ring, waiting_since: Option<Instant>) -> Option<FromAgent> {
        let oldest = waiting_since.into_iter().chain(ring.get(self.next).map(|block| block.added_at)).min();
        self.progress.behind = oldest.is_some_and(|at| at.max(self.started_at).elapsed() >= BEHIND);
        (self.reported != self.progress).then(|| {
            self.reported = self.progress.clone();
            FromAgent::Progress(self.progress.clone())
        })
    }
}
