//! Memory for the responses of all logs to one log query, while they wait for each other.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use tailwater_wire::log::{LogError, LogFuture, SelectedLines, memory_of_lines};

/// A limit in bytes, and the part of it that responses hold.
pub(crate) struct LineBudget {
    limit: usize,
    used: Arc<AtomicUsize>,
}

/// A response whose memory counts against a budget.
pub(crate) struct HeldLines {
    pub(crate) selected: SelectedLines,
    _reservation: Reservation,
}

/// Returns its bytes to the budget on drop, so that a repeated query starts with all of it.
struct Reservation {
    bytes: usize,
    used: Arc<AtomicUsize>,
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.used.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

impl LineBudget {
    /// Creates a budget of `limit` bytes.
    pub(crate) fn new(limit: usize) -> Self {
        Self { limit, used: Arc::default() }
    }

    /// Waits for a response. One that exceeds the budget is dropped for [`LogError::TooLarge`].
    pub(crate) fn hold(&self, response: LogFuture<SelectedLines>) -> LogFuture<HeldLines> {
        let limit = self.limit;
        let used = Arc::clone(&self.used);

        Box::pin(async move {
            let selected = response.await?;
            let bytes = memory_of_lines(&selected.lines);
            let before = used.fetch_add(bytes, Ordering::Relaxed);
            let reservation = Reservation { bytes, used };

            if before.saturating_add(bytes) > limit {
                return Err(LogError::TooLarge { limit });
            }
            Ok(HeldLines { selected, _reservation: reservation })
        })
    }
}
