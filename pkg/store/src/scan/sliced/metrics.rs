//! Metrics of slices and of the cache of their results.

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

/// Metrics of a [`super::Slicer`]. Clones share their values.
#[derive(Clone, Debug, Default)]
pub(super) struct SliceMetrics {
    pub(super) local: Counter,
    pub(super) sent: Counter,
    pub(super) served: Counter,
    pub(super) retried: Counter,
    pub(super) hits: Counter,
    pub(super) misses: Counter,
    pub(super) oversized: Counter,
    pub(super) cached_bytes: Gauge,
}

impl SliceMetrics {
    pub(super) fn register(&self, registry: &mut Registry) {
        let counters = [
            ("tailwater_slices_local", "Slices of its own large queries that this process scanned", &self.local),
            ("tailwater_slices_sent", "Slices sent to other members", &self.sent),
            ("tailwater_slices_served", "Slices received from other members", &self.served),
            (
                "tailwater_slices_retried",
                "Slices started again because a member failed or was slow, or because they needed more memory",
                &self.retried,
            ),
            ("tailwater_result_cache_hits", "Results taken from the cache of slices", &self.hits),
            ("tailwater_result_cache_misses", "Results that the cache of slices lacked", &self.misses),
            ("tailwater_result_cache_oversized", "Results that were too large to be cached", &self.oversized),
        ];
        for (name, help, counter) in counters {
            registry.register(name, help, counter.clone());
        }
        registry.register("tailwater_result_cache_bytes", "Memory of cached results", self.cached_bytes.clone());
    }
}
