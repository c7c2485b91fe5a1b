//! Spans of time, and sets of them.

use std::ops::Range;
use std::time::Duration;

use tailwater_model::Timestamp;
use tailwater_model::format::format_time;

pub(crate) const DAY: Duration = Duration::from_hours(24);

/// A span of time that includes its start, and not its end.
pub(crate) type Span = Range<Timestamp>;

pub(crate) fn length(span: &Span) -> Duration {
    span.end.since(span.start)
}

/// The span of a single timestamp.
pub(crate) fn instant(at: Timestamp) -> Span {
    at..at.saturating_add(Duration::from_nanos(1))
}

pub(crate) fn describe(span: &Span) -> String {
    if *span == instant(span.start) {
        format!("at {} (timestamp {})", format_time(span.start), span.start.nanos())
    } else {
        format!("from {} to {}", format_time(span.start), format_time(span.end))
    }
}

/// Cuts a span at the multiples of `unit`, which is not zero.
pub(crate) fn cut(span: &Span, unit: Duration) -> Vec<Span> {
    let mut pieces = Vec::new();
    let mut start = span.start;
    while start < span.end {
        let passed = i128::from(start.nanos()).rem_euclid(unit.as_nanos() as i128);
        let end = start.saturating_add(unit - Duration::from_nanos(passed as u64)).min(span.end);
        pieces.push(start..end);
        start = end;
    }
    pieces
}

/// A set of times. Its spans are sorted, and neither overlap nor touch.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Spans(Vec<Span>);

impl Spans {
    pub(crate) fn as_slice(&self) -> &[Span] {
        &self.0
    }

    pub(crate) fn insert(&mut self, mut span: Span) {
        if span.is_empty() {
            return;
        }

        let first = self.0.partition_point(|known| known.end < span.start);
        let end = self.0.partition_point(|known| known.start <= span.end);
        for known in self.0.drain(first..end) {
            span = span.start.min(known.start)..span.end.max(known.end);
        }
        self.0.insert(first, span);
    }

    pub(crate) fn remove(&mut self, span: &Span) {
        for known in std::mem::take(&mut self.0) {
            self.insert(known.start..known.end.min(span.start));
            self.insert(known.start.max(span.end)..known.end);
        }
    }

    /// The parts of `span` that are not in the set.
    pub(crate) fn missing_of(&self, span: &Span) -> Vec<Span> {
        let mut missing = Vec::new();
        let mut start = span.start;
        for known in &self.0 {
            missing.push(start..known.start.min(span.end));
            start = start.max(known.end);
        }
        missing.push(start..span.end);

        missing.retain(|part| !part.is_empty());
        missing
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn span(range: Range<i64>) -> Span {
        Timestamp(range.start)..Timestamp(range.end)
    }

    #[test]
    fn cuts_lie_at_multiples_and_cover_the_span() {
        let unit = Duration::from_nanos(10);

        assert_eq!(cut(&span(-13..20), unit), [-13..-10, -10..0, 0..10, 10..20].map(span));
        assert_eq!(cut(&span(i64::MAX - 3..i64::MAX), unit), [span(i64::MAX - 3..i64::MAX)]);
        assert!(cut(&span(5..5), unit).is_empty());
    }

    #[test]
    fn set_joins_touching_spans_and_tells_the_rest() {
        let mut set = Spans::default();
        for range in [30..40, 0..10, 10..15, 50..60, 35..55, 70..70] {
            set.insert(span(range));
        }
        assert_eq!(set.as_slice(), [0..15, 30..60].map(span));

        set.remove(&span(40..45));
        assert_eq!(set.missing_of(&span(5..70)), [15..30, 40..45, 60..70].map(span));
        assert_eq!(set.missing_of(&span(20..25)), [span(20..25)]);
        assert!(set.missing_of(&span(30..40)).is_empty());
    }
}
