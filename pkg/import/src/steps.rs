//! The sizes of the requests that walk through a span, oldest first.
//!
//! Invariants:
//! * A refusal or a timeout reduces a size, and each answer lets it grow again, because lines are
//!   dense or large only at some times.
//! * A page has as many lines as fitted into [`PAGE_BYTES`] in the last one.
//! * If the rest is a whole number of milliseconds, so is each step. LogQL has no finer ranges.

use std::time::Duration;

use tailwater_model::Timestamp;

use crate::spans::{self, Span};

const MILLISECOND: Duration = Duration::from_millis(1);
/// The default limit of Loki and Tailwater.
const PAGE_LINES: u64 = 5000;
/// The size of a page before anything is known about its lines.
const FIRST_PAGE_LINES: u64 = 500;
/// Half of the default size of messages within Loki. It does not refuse a larger answer, but loses
/// it, and the request hangs until its timeout.
const PAGE_BYTES: u64 = 2 << 20;
/// A request that hangs costs much time, so the next one has only this part of its lines.
const DIVISOR_AFTER_TIMEOUT: u64 = 8;

/// The limits of a server, as far as they are known.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Limits {
    pub(crate) lines: u64,
    /// The number of lines that are likely to fill [`PAGE_BYTES`].
    fitting_lines: u64,
    /// A whole number of milliseconds.
    pub(crate) length: Duration,
    /// The age beyond which the server shows no lines.
    pub(crate) lookback: Option<Duration>,
}

impl Default for Limits {
    fn default() -> Self {
        Self { lines: PAGE_LINES, fitting_lines: FIRST_PAGE_LINES, length: spans::DAY, lookback: None }
    }
}

impl Limits {
    /// Notes the size of an answer.
    pub(crate) fn record_page(&mut self, lines: usize, bytes: usize) {
        if lines > 0 {
            self.fitting_lines = (PAGE_BYTES * lines as u64 / bytes.max(1) as u64).max(2);
        }
    }
}

/// The range and the limit of one request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Step {
    pub(crate) span: Span,
    pub(crate) lines: u64,
}

impl Step {
    /// `None` if it cannot be shorter.
    pub(crate) fn half_length(&self) -> Option<Duration> {
        Some(whole_milliseconds(spans::length(&self.span) / 2)).filter(|half| !half.is_zero())
    }
}

/// The rest of a span, and the size of its next request.
#[derive(Clone, Debug)]
pub(crate) struct Steps {
    pub(crate) rest: Span,
    length: Duration,
    lines: u64,
    max_lines: u64,
}

impl Steps {
    pub(crate) fn new(span: Span) -> Self {
        Self::with_lines(span, PAGE_LINES)
    }

    pub(crate) fn with_lines(span: Span, lines: u64) -> Self {
        Self { rest: span, length: spans::DAY, lines, max_lines: lines }
    }

    pub(crate) fn next(&self, limits: &Limits) -> Option<Step> {
        let end = self.rest.start.saturating_add(self.length.min(limits.length)).min(self.rest.end);
        let lines = self.lines.min(limits.lines).min(limits.fitting_lines);
        (!self.rest.is_empty()).then_some(Step { span: self.rest.start..end, lines })
    }

    /// Leaves out all before `time`, and what exceeds whole milliseconds. Returns that span.
    pub(crate) fn skip_to(&mut self, time: Timestamp) -> Span {
        let start = self.rest.end.saturating_sub(whole_milliseconds(self.rest.end.since(time)));
        std::mem::replace(&mut self.rest.start, start)..start
    }

    /// Returns false if `refused` cannot be shorter.
    pub(crate) fn shorten(&mut self, refused: &Step) -> bool {
        let Some(half) = refused.half_length() else { return false };
        self.length = half;
        true
    }

    /// Returns false if `refused` has asked for a single line.
    pub(crate) fn ask_for_fewer(&mut self, refused: &Step) -> bool {
        self.lines = (refused.lines / 2).max(1);
        self.lines < refused.lines
    }

    pub(crate) fn ask_for_far_fewer(&mut self, unanswered: &Step) {
        self.lines = unanswered.lines.div_ceil(DIVISOR_AFTER_TIMEOUT);
    }

    pub(crate) fn grow(&mut self) {
        self.length = (self.length + whole_milliseconds(self.length / 4) + MILLISECOND).min(spans::DAY);
        self.lines = (self.lines + self.lines / 8 + 1).min(self.max_lines);
    }
}

fn whole_milliseconds(length: Duration) -> Duration {
    Duration::new(length.as_secs(), length.subsec_millis() * 1_000_000)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn steps_shrink_to_a_millisecond_and_grow_again() {
        let limits = Limits::default();
        let mut steps = Steps::new(Timestamp(5)..Timestamp(7_000_000_012));
        assert_eq!(steps.skip_to(Timestamp(5)), Timestamp(5)..Timestamp(12));
        let whole = steps.next(&limits).unwrap();

        while steps.shorten(&steps.next(&limits).unwrap()) {}
        while steps.ask_for_fewer(&steps.next(&limits).unwrap()) {}
        assert_eq!(steps.next(&limits), Some(Step { span: Timestamp(12)..Timestamp(1_000_012), lines: 1 }));

        for _ in 0..100 {
            steps.grow();
            assert_eq!(spans::length(&steps.next(&limits).unwrap().span).subsec_nanos() % 1_000_000, 0);
        }
        assert_eq!(steps.next(&limits), Some(whole));
    }
}
