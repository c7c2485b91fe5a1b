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
        r.register("logs", "Ingester WALs known to this node", self.logs.clone());
        r.register(
            "logs_unreachable",
            "Ingester WALs for which neither the owner nor a replica is running",
            self.unreachable.clone(),
        );
        r.register("calls_failed_over", "Reads served by a replica instead of the WAL's owner", self.failovers.clone());
        r.register(
            "calls_uncertain",
            "Reads from a replica that may lack lines, because another replica did not respond",
            self.uncertain.clone(),
        );
        r.register("calls_unavailable", "WAL reads that no node served", self.unavailable.clone());
        r.register("follows", "Tail readers that follow ingester WALs", self.follows.clone());
        r.register("follows_away", "Tail readers that are disconnected from their WAL", self.follows_away.clone());
        r.register("follow_breaks", "Broken tail reader connections", self.follow_breaks.clone());
        r.register(
            "follow_returns",
            "Times that a tail reader switched from a replica back to the WAL's owner",
            self.follow_returns.clone(),
        );
    }
}
