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
use crate::Tally;

/// Longest time that one order gives to a session.
const MAX_SECONDS: u64 = 7 * 86_400;

/// Most queries of one session.
const MAX_QUERIES: usize = 1024;

/// A session is behind while its next line was read this long ago.
const BEHIND: Duration = Duration::from_secs(2);

/// Compiles the queries of an order. `None` if one is invalid.
pub(super) fn compile(order: &Order) -> Option<Vec<Runner>> {
    let texts = if order.queries.is_empty() { std::slice::from_ref(&order.query) } else { &order.queries };
    if texts.len() > MAX_QUERIES {
        return None;
    }

    let mut runners = Vec::new();
    for text in texts {
        let (_, query) = compile_stages(Vec::new(), text).ok()?;
        runners.push(Arc::new(query).runner(true));
    }
    Some(runners)
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum OrderKind {
    /// It comes on each new connection, so the agent repeats its totals.
    Start,
    Update,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum LossCause {
    Evicted,
    Refused,
}

/// The times of some lines.
#[derive(Clone, Copy)]
pub(super) struct TimeRange {
    pub(super) first: Timestamp,
    pub(super) last: Timestamp,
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
        let cut_at = ring.complete_age().filter(|age| *age < history);

        let session = order.session.clone();
        let started = Confirmation {
            session: session.clone(),
            from: format_time(Timestamp::now().saturating_sub(cut_at.unwrap_or(history))),
            run: format!("{:08x}", fastrand::u32(..)),
            history_cut: cut_at.is_some(),
            revision: None,
        };
        let progress = Progress { session: session.clone(), ..Progress::default() };

        Self {
            queries: Vec::new(),
            next: ring.first_since(history),
            first_live: ring.end(),
            history,
            started_at: Instant::now(),
            ends_at: Instant::now(),
            is_paused: false,
            started,
            unconfirmed: None,
            is_confirmable: false,
            reported: progress.clone(),
            progress,
            lost: Lost { session, ..Lost::default() },
            has_unreported_loss: false,
        }
    }

    pub(super) fn follow(&mut self, order: &Order, queries: Vec<Runner>, kind: OrderKind) {
        self.queries = queries;
        self.ends_at = Instant::now() + Duration::from_secs(order.seconds.min(MAX_SECONDS));
        self.is_paused = false;

        let revision = order.revision;
        let answers_start = kind == OrderKind::Start || matches!(self.unconfirmed, Some(FromAgent::Started(_)));
        self.unconfirmed = Some(if answers_start {
            FromAgent::Started(Confirmation { revision, ..self.started.clone() })
        } else {
            FromAgent::Updated(Confirmation { session: order.session.clone(), revision, ..Confirmation::default() })
        });

        if kind == OrderKind::Start {
            self.reported.lines = 0;
            self.reported.behind = false;
            self.has_unreported_loss = self.lost.total.is_some();
        }
    }

    /// Stops the cursor, and returns the message that says so.
    pub(super) fn pause(&mut self, reason: &str) -> FromAgent {
        self.is_paused = true;
        FromAgent::Stopped(Progress { reason: reason.to_owned(), ..self.progress.clone() })
    }

    /// Returns true if the session wants a line of the block `next`.
    pub(super) fn wants(&mut self, block: &Block, line: &Line<'_>) -> bool {
        if self.next < self.first_live {
            // Both parts are differences, which a step of the wall clock does not change.
            let age = self.started_at.saturating_duration_since(block.added_at) + block.time.since(line.time);
            if age > self.history {
                return false;
            }
        }

        self.queries.iter_mut().any(|runner| {
            runner.set_stream(line.labels);
            runner.run(line.time, line.text, line.metadata).is_some()
        })
    }

    /// Moves past the block `next`, whose wanted lines are lost unless the server has them. Returns
    /// their number.
    pub(super) fn skip_evicted(&mut self, block: &Block, tally: &Tally) -> u64 {
        let mut lost = 0;
        let mut times = TimeRange { first: Timestamp::MAX, last: Timestamp::MIN };
        block.visit_lines(tally, |line| {
            if !block.is_sent(line.index) && self.wants(block, &line) {
                lost += 1;
                times.first = times.first.min(line.time);
                times.last = times.last.max(line.time);
            }
        });

        self.next += 1;
        if lost > 0 {
            self.lose(lost, times, LossCause::Evicted);
        }
        lost
    }

    /// Counts lines that will never reach the server.
    pub(super) fn lose(&mut self, lines: u64, times: TimeRange, cause: LossCause) {
        if self.lost.count == 0 {
            self.lost.from = format_time(times.first);
        }
        // The text has whole seconds.
        self.lost.to = format_time(times.last.saturating_add(Duration::from_secs(1)));

        self.lost.count += lines;
        self.lost.total = Some(self.lost.total.unwrap_or(0) + lines);
        self.lost.refused = cause == LossCause::Refused;
        self.has_unreported_loss = true;
    }

    pub(super) fn take_confirmation(&mut self) -> Option<FromAgent> {
        if self.is_confirmable { self.unconfirmed.take() } else { None }
    }

    pub(super) fn take_loss(&mut self) -> Option<FromAgent> {
        if !self.has_unreported_loss {
            return None;
        }

        let message = FromAgent::Lost(self.lost.clone());
        self.lost.count = 0;
        self.has_unreported_loss = false;
        Some(message)
    }

    /// `waiting_since` is the time at which the push in flight was made.
    pub(super) fn take_progress(&mut self, ring: &Ring, waiting_since: Option<Instant>) -> Option<FromAgent> {
        let next_read_at = ring.get(self.next).map(|block| block.added_at);
        let oldest = waiting_since.into_iter().chain(next_read_at).min();
        self.progress.behind = oldest.is_some_and(|at| at.max(self.started_at).elapsed() >= BEHIND);
        if self.reported == self.progress {
            return None;
        }

        self.reported = self.progress.clone();
        Some(FromAgent::Progress(self.progress.clone()))
    }
}
