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
            ("tailwater_slices_local", "Query splits that this process scanned for its own queries", &self.local),
            ("tailwater_slices_sent", "Query splits sent to other members", &self.sent),
            ("tailwater_slices_served", "Query splits received from other members", &self.served),
            (
                "tailwater_slices_retried",
                "Query splits retried because a member failed or was slow, or because they needed more memory",
                &self.retried,
            ),
            ("tailwater_result_cache_hits", "Query splits served from the result cache", &self.hits),
            ("tailwater_result_cache_misses", "Query splits not found in the result cache", &self.misses),
            ("tailwater_result_cache_oversized", "Results that were too large to be cached", &self.oversized),
        ];
        for (name, help, counter) in counters {
            registry.register(name, help, counter.clone());
        }
        registry.register("tailwater_result_cache_bytes", "Memory of cached results", self.cached_bytes.clone());
    }
}
