//! The present, as queries of the viewer need it.

use std::time::Duration;

use tailwater_explore::steps::{MILLISECOND, NANOSECOND, round_down};
use tailwater_model::Timestamp;

/// The time by which the clock of a line's sender may be ahead.
const CLOCK_LEAD: Duration = Duration::from_mins(10);

/// Returns the first nanosecond after the last whole millisecond. LogQL counts in milliseconds, and
/// includes the end of a range.
pub(crate) fn now() -> Timestamp {
    round_down(Timestamp::now(), MILLISECOND).saturating_add(NANOSECOND)
}

/// Returns the end for queries of a range that may be live.
pub(crate) fn end_of(to: Option<Timestamp>) -> Timestamp {
    to.unwrap_or_else(|| now().saturating_add(CLOCK_LEAD))
}

pub(crate) fn to_jiff(time: Timestamp) -> jiff::Timestamp {
    // Every `i64` of nanoseconds is in jiff's range.
    jiff::Timestamp::from_nanosecond(time.nanos().into()).unwrap_or_default()
}
