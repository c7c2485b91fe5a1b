//! Positions of logs, now and at an earlier time.
//!
//! Invariants: each request has a timeout. The position at an earlier time is at or slightly before
//! the actual one, by the clock of the log's node.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use tailwater_model::Seq;
use tailwater_wire::log::{LogError, LogReader, LogState, StateRequest};
use tokio::time::{Instant, timeout};

/// Time for which a new feed waits for the positions of logs. Slower logs are added later.
pub(crate) const OPEN_TIMEOUT: Duration = Duration::from_millis(300);

/// Timeout of requests that delay nobody.
pub(crate) const STATE_TIMEOUT: Duration = Duration::from_secs(1);

/// Response time up to which a position is determined with a small error.
const AGE_MARGIN: Duration = Duration::from_millis(50);

/// Assumed maximum clock drift, as the divisor of a duration: 1/2000.
const CLOCK_DRIFT_DIVISOR: u32 = 2000;

/// Returns a log's position at a time in the past, `elapsed` before the call.
///
/// The log must respond within `limit`, which is at least [`STATE_TIMEOUT`]. The position of a slow
/// log may be that much too early.
pub(crate) async fn position_at(reader: &dyn LogReader, elapsed: Duration, limit: Duration) -> Result<Seq, LogError> {
    let started_at = Instant::now();
    let mut response_time = Duration::ZERO;
    // The request takes time and clocks drift. Without a margin, the position could be after that
    // time.
    for margin in [AGE_MARGIN, STATE_TIMEOUT, limit] {
        if margin < response_time.min(limit) {
            continue;
        }

        let (requested_at, total) = (Instant::now(), elapsed.saturating_add(started_at.elapsed()));
        let age = total.saturating_add(margin).saturating_add(total / CLOCK_DRIFT_DIVISOR);
        let state = state_within(limit, reader, StateRequest { age: Some(age) }).await?;
        response_time = requested_at.elapsed();
        if response_time <= margin {
            return Ok(state.aged_through);
        }
    }
    Err(timeout_error(reader))
}

/// Returns the heads of several logs, requested concurrently.
pub(crate) async fn heads(readers: &[Arc<dyn LogReader>]) -> Vec<Result<Seq, LogError>> {
    let head = |reader: Arc<dyn LogReader>| async move {
        state_within(OPEN_TIMEOUT, reader.as_ref(), StateRequest::default()).await.map(|state| state.head)
    };
    join_all(readers.iter().cloned().map(head)).await
}

async fn state_within(limit: Duration, reader: &dyn LogReader, request: StateRequest) -> Result<LogState, LogError> {
    match timeout(limit, reader.state(request)).await {
        Ok(state) => state,
        Err(_elapsed) => Err(timeout_error(reader)),
    }
}

fn timeout_error(reader: &dyn LogReader) -> LogError {
    LogError::Unavailable { log: reader.log_id(), reason: "it did not respond in time".into() }
}
