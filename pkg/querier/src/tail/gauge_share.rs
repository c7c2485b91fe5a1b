//! The contribution of one feed to the gauges of sources, which is subtracted on drop.

use crate::metrics::Metrics;

pub(super) struct GaugeShare {
    metrics: Metrics,
    sources: i64,
    unavailable: i64,
}

impl GaugeShare {
    pub(super) fn new(metrics: Metrics) -> Self {
        Self { metrics, sources: 0, unavailable: 0 }
    }

    pub(super) fn set(&mut self, sources: usize, unavailable: usize) {
        let (sources, unavailable) =
            (i64::try_from(sources).unwrap_or(i64::MAX), i64::try_from(unavailable).unwrap_or(i64::MAX));
        self.metrics.sources.inc_by(sources - self.sources);
        self.metrics.unavailable.inc_by(unavailable - self.unavailable);
        (self.sources, self.unavailable) = (sources, unavailable);
    }
}

impl Drop for GaugeShare {
    fn drop(&mut self) {
        self.set(0, 0);
    }
}
