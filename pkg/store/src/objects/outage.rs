//! Duration of a storage outage, measured by reads.
//!
//! A response is the requested content, or the information that it does not exist. Refusals and
//! errors that are retried are not responses. Without reads under way there is no outage. Writes do
//! not count, because large ones may take long.
//!
//! A prefix counts as silent for some time after one of its reads has timed out, until a response.

use std::collections::HashMap;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// Tracks the time since the storage last responded to a read.
#[derive(Debug)]
pub(super) struct OutageTracker(Mutex<OutageState>);

#[derive(Debug)]
struct OutageState {
    /// Reads under way.
    under_way: usize,
    /// Time of the last response, or the start of the first read under way if that was later.
    since: Instant,
    /// Silent prefixes, with the time until which they count as such.
    silent: HashMap<String, Instant>,
}

/// A read under way.
pub(super) struct OutageProbe<'a> {
    tracker: &'a OutageTracker,
    prefix: &'a str,
}

impl OutageTracker {
    pub(super) fn new() -> Self {
        Self(Mutex::new(OutageState { under_way: 0, since: Instant::now(), silent: HashMap::new() }))
    }

    /// Registers a read that starts now.
    pub(super) fn begin_read<'a>(&'a self, prefix: &'a str) -> OutageProbe<'a> {
        let mut state = self.0.lock();
        if state.under_way == 0 {
            state.since = Instant::now();
        }
        state.under_way += 1;
        OutageProbe { tracker: self, prefix }
    }

    /// Duration of the current outage.
    pub(super) fn duration(&self) -> Duration {
        let state = self.0.lock();
        if state.under_way == 0 { Duration::ZERO } else { state.since.elapsed() }
    }
}

impl OutageProbe<'_> {
    /// Records a response.
    pub(super) fn record_response(&self) {
        let mut state = self.tracker.0.lock();
        state.since = Instant::now();
        state.silent.remove(self.prefix);
    }

    /// Makes the prefix count as silent for some time.
    pub(super) fn record_timeout(&self, period: Duration) {
        let (mut state, now) = (self.tracker.0.lock(), Instant::now());
        state.silent.retain(|_, until| *until > now);
        state.silent.insert(self.prefix.to_owned(), now + period);
    }

    pub(super) fn is_silent(&self) -> bool {
        self.tracker.0.lock().silent.get(self.prefix).is_some_and(|until| *until > Instant::now())
    }
}

impl Drop for OutageProbe<'_> {
    fn drop(&mut self) {
        self.tracker.0.lock().under_way -= 1;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn outage_lasts_while_reads_get_no_response() {
        let (outage, second) = (OutageTracker::new(), Duration::from_secs(1));
        tokio::time::sleep(second).await;
        assert_eq!(outage.duration(), Duration::ZERO);
        let first = outage.begin_read("t");
        tokio::time::sleep(second).await;
        let other = outage.begin_read("t");
        tokio::time::sleep(second).await;
        assert_eq!(outage.duration(), 2 * second);
        other.record_response();
        drop(other);
        tokio::time::sleep(second).await;
        assert_eq!(outage.duration(), second, "of what is still asked");
        drop(first);
        assert_eq!(outage.duration(), Duration::ZERO);
        let _third = outage.begin_read("t");
        assert_eq!(outage.duration(), Duration::ZERO);
    }

    #[tokio::test(start_paused = true)]
    async fn prefix_is_silent_until_response_or_expiry() {
        let (outage, second) = (OutageTracker::new(), Duration::from_secs(1));
        let (read, other) = (outage.begin_read("t"), outage.begin_read("u"));
        read.record_timeout(second);
        other.record_response();
        assert!(read.is_silent() && !other.is_silent());
        read.record_response();
        assert!(!read.is_silent());
        read.record_timeout(second);
        tokio::time::sleep(second).await;
        assert!(!read.is_silent());
    }
}
