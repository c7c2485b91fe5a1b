//! The memory that the feeds of a querier share.
//!
//! Invariant: while the sum exceeds the limit, the feed with the largest window evicts that window.
//! Each feed reports after every change, and at least every few seconds.

use std::collections::HashMap;

use parking_lot::Mutex;
use prometheus_client::metrics::gauge::Gauge;

use super::metrics::StandingMetrics;

/// Divisor of the limit that gives the memory for the fingerprints of all feeds.
const FINGERPRINT_DIVISOR: usize = 16;

/// The windows of a feed.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Usage {
    pub(super) bytes: usize,
    /// Memory of the largest window, in bytes. 0 if there is none.
    pub(super) largest: usize,
    pub(super) windows: usize,
    pub(super) loading: usize,
    pub(super) polled: usize,
}

/// See the module documentation.
pub(super) struct MemoryBudget {
    limit: usize,
    feeds: Mutex<Feeds>,
    metrics: StandingMetrics,
}

#[derive(Default)]
struct Feeds {
    usage: HashMap<u64, Usage>,
    bytes: usize,
}

impl MemoryBudget {
    pub(super) fn new(limit: usize, metrics: StandingMetrics) -> Self {
        Self { limit, feeds: Mutex::default(), metrics }
    }

    /// Returns the memory that one feed may use for fingerprints, in bytes.
    pub(super) fn fingerprint_bytes(&self) -> usize {
        self.limit / FINGERPRINT_DIVISOR / self.feeds.lock().usage.len().max(1)
    }

    /// Records the usage of a feed. Returns true if it must evict its largest window.
    pub(super) fn report(&self, feed: u64, usage: Usage) -> bool {
        let mut feeds = self.feeds.lock();
        let before = feeds.usage.insert(feed, usage).unwrap_or_default();
        feeds.bytes = feeds.bytes - before.bytes + usage.bytes;

        let adjust = |gauge: &Gauge, before: usize, now: usize| gauge.inc_by(now as i64 - before as i64);
        adjust(&self.metrics.memory_bytes, before.bytes, usage.bytes);
        adjust(&self.metrics.windows, before.windows, usage.windows);
        adjust(&self.metrics.loading_windows, before.loading, usage.loading);
        adjust(&self.metrics.polled_windows, before.polled, usage.polled);

        feeds.bytes > self.limit
            && usage.largest > 0
            && feeds.usage.values().all(|other| other.largest <= usage.largest)
    }

    /// Forgets a feed that has ended.
    pub(super) fn remove(&self, feed: u64) {
        self.report(feed, Usage::default());
        self.feeds.lock().usage.remove(&feed);
    }
}
