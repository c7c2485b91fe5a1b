//! Use of transparent huge pages, which the allocator asks Linux for.
//!
//! They save about a sixth of the processor time of heavy ingest. In all other work they cost time
//! and memory, because each new thread and buffer clears 2 MB at once.

use std::time::Duration;

/// Interval at which the rate of ingest is measured.
const INTERVAL: Duration = Duration::from_millis(500);

/// Bytes of lines per interval from which ingest is heavy.
const HEAVY_BYTES: u64 = 4 << 20;

/// Number of intervals for which huge pages stay allowed after heavy ingest.
const KEPT_INTERVALS: u32 = 10;

/// Allows or forbids huge pages for this process and those that it starts.
pub(crate) fn allow(is_allowed: bool) {
    #[cfg(target_os = "linux")]
    let _not_supported = rustix::thread::disable_transparent_huge_pages(!is_allowed);
    #[cfg(not(target_os = "linux"))]
    let _ = is_allowed;
}

/// Forbids huge pages. Returns true if they were allowed.
pub(crate) fn suspend() -> bool {
    #[cfg(target_os = "linux")]
    let was_allowed = rustix::thread::transparent_huge_pages_are_disabled() == Ok(false);
    #[cfg(not(target_os = "linux"))]
    let was_allowed = false;

    allow(false);
    was_allowed
}

/// Allows huge pages while ingest is heavy. `ingested_bytes` returns a running total.
pub(crate) async fn allow_during_heavy_ingest(ingested_bytes: impl Fn() -> Option<u64>) {
    let mut meter = IngestMeter::default();
    let mut is_allowed = false;
    loop {
        let is_heavy = meter.is_heavy(ingested_bytes());
        if is_heavy != is_allowed {
            allow(is_heavy);
            is_allowed = is_heavy;
        }
        tokio::time::sleep(INTERVAL).await;
    }
}

#[derive(Default)]
struct IngestMeter {
    total: Option<u64>,
    /// Intervals for which ingest still counts as heavy.
    intervals_left: u32,
}

impl IngestMeter {
    /// Takes the total at the end of an interval.
    fn is_heavy(&mut self, total: Option<u64>) -> bool {
        let added = total.zip(self.total).map_or(0, |(now, before)| now.saturating_sub(before));
        self.total = total;
        self.intervals_left = if added >= HEAVY_BYTES { KEPT_INTERVALS } else { self.intervals_left.saturating_sub(1) };
        self.intervals_left > 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ingest_is_heavy_for_a_while_after_a_burst() {
        let mut meter = IngestMeter::default();
        assert!(!meter.is_heavy(None));
        assert!(!meter.is_heavy(Some(10 * HEAVY_BYTES)), "recovered lines do not count");
        assert!(!meter.is_heavy(Some(11 * HEAVY_BYTES - 1)));

        let heavy = (0..100).take_while(|_| meter.is_heavy(Some(12 * HEAVY_BYTES))).count();
        assert_eq!(heavy, KEPT_INTERVALS as usize);
    }
}
