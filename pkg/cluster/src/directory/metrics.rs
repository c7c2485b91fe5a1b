//! Metrics of the directory.

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

/// Metrics of calls and follows that the directory routes.
#[derive(Clone, Debug, Default)]
pub struct DirectoryMetrics {
    pub(super) logs: Gauge,
    pub(super) unreachable: Gauge,
    pub(super) failovers: Counter,
    pub(super) uncertain: Counter,
    pub(super) unavailable: Counter,
    pub(super) follows: Gauge,
    pub(super) follows_away: Gauge,
    pub(super) follow_breaks: Counter,
    pub(super) follow_returns: Counter,
}

impl DirectoryMetrics {
    /// Registers the metrics under `tailwater_directory`.
    pub fn register(&self, registry: &mut Registry) {
        let r = registry.sub_registry_with_prefix("tailwater_directory");
        r.register("logs", "Ingester logs that this node knows", self.logs.clone());
        r.register(
            "logs_unreachable",
            "Ingester logs for which neither the owner nor a replica is running",
            self.unreachable.clone(),
        );
        r.register(
            "calls_failed_over",
            "Reads that a replica answered instead of the log's owner",
            self.failovers.clone(),
        );
        r.register(
            "calls_uncertain",
            "Reads from a replica that may lack lines, because another replica did not respond",
            self.uncertain.clone(),
        );
        r.register("calls_unavailable", "Reads of an ingester log that no node answered", self.unavailable.clone());
        r.register("follows", "Readers that receive new lines of ingester logs for tails", self.follows.clone());
        r.register("follows_away", "Readers for tails that are disconnected from their log", self.follows_away.clone());
        r.register("follow_breaks", "Broken connections of readers for tails", self.follow_breaks.clone());
        r.register(
            "follow_returns",
            "Times that a reader for tails returned from a replica to the log's owner",
            self.follow_returns.clone(),
        );
    }
}
