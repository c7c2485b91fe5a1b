//! Limits on the time range of queries.

use std::time::Duration;

use tailwater_golang::duration;
use tailwater_logql::metric::Grid;
use tailwater_model::{Limits, Timestamp};

use crate::Error;

/// Checks the length of a range and limits it to `max_query_lookback`. Returns `None` if nothing
/// remains; the result is then empty.
///
/// # Errors
/// [`Error::QueryTooLong`].
pub fn check_range(
    limits: &Limits,
    start: Timestamp,
    end: Timestamp,
    now: Timestamp,
) -> Result<Option<(Timestamp, Timestamp)>, Error> {
    let length = end.since(start);
    if !limits.max_query_length.is_zero() && length > limits.max_query_length {
        return Err(Error::QueryTooLong {
            length: duration::format_go(i64::try_from(length.as_nanos()).unwrap_or(i64::MAX)),
            limit: duration::format_prometheus(limits.max_query_length),
        });
    }
    if limits.max_query_lookback.is_zero() {
        return Ok(Some((start, end)));
    }
    let oldest = now.saturating_sub(limits.max_query_lookback);
    Ok((end >= oldest).then(|| (start.max(oldest), end)))
}

/// Time by which a window may exceed the lookback without a cut. A client computes the present a
/// moment before the server does.
const LOOKBACK_TOLERANCE: Duration = Duration::from_secs(1);

/// `max_query_lookback` at one moment, for the windows of metric queries.
#[derive(Clone, Copy, Debug)]
pub struct Lookback {
    limit: Duration,
    oldest: Timestamp,
}

impl Lookback {
    /// Creates the lookback of a query that is asked at `now`.
    #[must_use]
    pub fn new(limits: &Limits, now: Timestamp) -> Self {
        let limit = limits.max_query_lookback;
        Self { limit, oldest: if limit.is_zero() { Timestamp::MIN } else { now.saturating_sub(limit) } }
    }

    /// Returns the first timestamp that may be read, if a window that begins at `start` is cut.
    #[must_use]
    pub fn cut(self, start: Timestamp) -> Option<Timestamp> {
        (start.saturating_add(LOOKBACK_TOLERANCE) < self.oldest).then_some(self.oldest)
    }

    /// Same as [`Lookback::cut`] for the window of a step.
    pub(crate) fn cut_window(self, grid: &Grid, step: u32) -> Option<Timestamp> {
        self.cut(Timestamp(grid.span(step)?.0))
    }

    /// Returns the warning for a window that is cut.
    pub(crate) fn warning(self) -> String {
        let limit = duration::format_prometheus(self.limit);
        format!("a window of the query reaches beyond max_query_lookback ({limit}), and older lines are not counted")
    }
}

/// Returns the error for tails that start before `max_query_lookback`.
pub(crate) fn past_lookback(lookback: Duration) -> Error {
    Error::PastLookback { lookback: duration::format_prometheus(lookback) }
}
