//! Backfill that a read has left out. Readers that keep aggregates learn from it what they lack.

use tailwater_model::{Labels, Timestamp};

/// Maximum number of streams that are named.
const MAX_STREAMS: usize = 256;

/// Timestamps of the backfill of a stream.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BackfillSpan {
    /// The stream as the view shows it. `None` stands for any stream.
    pub stream: Option<Labels>,
    /// Earliest timestamp, inclusive.
    pub first: Timestamp,
    /// Latest timestamp, inclusive.
    pub last: Timestamp,
}

/// Spans that cover every matching line of backfill in the batches of a read. Each has one, except
/// from members of 0.3.0.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SkippedBackfill(Vec<BackfillSpan>);

impl SkippedBackfill {
    /// Adds a span. Streams beyond the first 256 share a span without a stream.
    pub fn add(&mut self, mut span: BackfillSpan) {
        if self.0.len() >= MAX_STREAMS && self.0.iter().all(|known| known.stream != span.stream) {
            span.stream = None;
        }

        match self.0.iter_mut().rfind(|known| known.stream == span.stream) {
            Some(known) => {
                known.first = known.first.min(span.first);
                known.last = known.last.max(span.last);
            }
            None => self.0.push(span),
        }
    }

    /// Returns the spans, at most one per stream.
    #[must_use]
    pub fn spans(&self) -> &[BackfillSpan] {
        &self.0
    }
}

impl FromIterator<BackfillSpan> for SkippedBackfill {
    fn from_iter<I: IntoIterator<Item = BackfillSpan>>(spans: I) -> Self {
        let mut all = Self::default();
        for span in spans {
            all.add(span);
        }
        all
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn span(stream: usize, time: i64) -> BackfillSpan {
        let stream = Labels::from_pairs(vec![("n".into(), stream.to_string().into())]);
        BackfillSpan { stream: Some(stream), first: Timestamp(time), last: Timestamp(time) }
    }

    #[test]
    fn streams_beyond_the_limit_share_a_span() {
        let named = (0..MAX_STREAMS).map(|stream| span(stream, 5));
        let all: SkippedBackfill = named.chain([span(1000, 9), span(1001, 7), span(0, 2)]).collect();

        assert_eq!(all.spans().len(), MAX_STREAMS + 1);
        assert_eq!(all.spans()[0], BackfillSpan { first: Timestamp(2), ..span(0, 5) });
        assert_eq!(all.spans()[MAX_STREAMS], BackfillSpan { stream: None, first: Timestamp(7), last: Timestamp(9) });
    }
}
