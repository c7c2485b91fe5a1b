//! Counts the lines that a tail received and missed.

use std::time::{Duration, Instant};

/// Counters since the start of a tail.
#[derive(Clone, Debug)]
pub struct Ledger {
    /// Printed lines.
    pub lines: u64,
    /// Bytes of the printed lines.
    pub bytes: u64,
    /// Lines that the server reported as dropped.
    pub dropped: u64,
    /// The server could not read some range, so more lines may be missing.
    pub has_uncounted: bool,
    /// Reopened connections.
    pub reconnects: u64,
    /// Lines that a new connection repeated and that were skipped.
    pub repeats: u64,
    /// New connections and notices after which lines may be missing.
    pub gaps: u64,
    started: Instant,
}

impl Default for Ledger {
    fn default() -> Self {
        Self {
            lines: 0,
            bytes: 0,
            dropped: 0,
            has_uncounted: false,
            reconnects: 0,
            repeats: 0,
            gaps: 0,
            started: Instant::now(),
        }
    }
}

impl Ledger {
    /// Time since the start of the tail.
    pub fn elapsed(&self) -> Duration {
        self.started.elapsed()
    }
}
