//! The time for which the lines of a feed have been waiting for evaluation at their ingesters.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric as _};
use prometheus_client::metrics::gauge::ConstGauge;
use tokio::time::Instant;

use super::feed::Feeds;

/// The acceptance of the oldest waiting batch. Ingesters send its age, so no clocks are compared.
#[derive(Clone, Debug, Default)]
pub(crate) struct EvaluationLag(Arc<Mutex<Option<Instant>>>);

impl EvaluationLag {
    pub(super) fn set(&self, accepted_at: Option<Instant>) {
        *self.0.lock() = accepted_at;
    }

    pub(crate) fn get(&self) -> Duration {
        self.0.lock().map(|accepted_at| accepted_at.elapsed()).unwrap_or_default()
    }
}

/// The gauge of the largest lag among all feeds.
pub(crate) struct LargestLag(pub(crate) Arc<Feeds>);

impl Collector for LargestLag {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> std::fmt::Result {
        // The drop of a feed takes the lock.
        let feeds: Vec<_> = self.0.lock().values().cloned().collect();
        let lag = feeds.iter().filter_map(|feed| Some(feed.upgrade()?.lag.get())).max().unwrap_or_default();

        let gauge = ConstGauge::new(lag.as_secs_f64());
        let help = "Age of the oldest line that waits at an ingester for the query of a tail or an alert on lines";
        gauge.encode(encoder.encode_descriptor(
            "tailwater_querier_tail_lag_seconds",
            help,
            None,
            gauge.metric_type(),
        )?)
    }
}

impl std::fmt::Debug for LargestLag {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("LargestLag").finish_non_exhaustive()
    }
}
