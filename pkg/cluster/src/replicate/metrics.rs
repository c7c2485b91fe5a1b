//! Metrics of replication.

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

/// Metrics of the replication of this node's log.
#[derive(Clone, Debug, Default)]
pub struct ReplicatorMetrics {
    pub(super) wanted: Gauge,
    pub(super) copies: Gauge,
    pub(super) catching_up: Gauge,
    pub(super) missing: Gauge,
    pub(super) in_flight_bytes: Gauge,
    pub(super) sent_records: Counter,
    pub(super) sent_bytes: Counter,
    pub(super) breaks: Counter,
    pub(super) stuck: Counter,
    pub(super) moves: Counter,
}

impl ReplicatorMetrics {
    /// Registers the metrics under `tailwater_replication`.
    pub fn register(&self, registry: &mut Registry) {
        let r = registry.sub_registry_with_prefix("tailwater_replication");
        r.register(
            "copies_wanted",
            "Desired number of replicas of this node's WAL on other nodes",
            self.wanted.clone(),
        );
        r.register("copies", "Replicas of this node's WAL that are up to date", self.copies.clone());
        r.register("copies_catching_up", "Replicas of this node's WAL that are catching up", self.catching_up.clone());
        r.register(
            "copies_missing",
            "Replicas for which there is no node; pushes may wait or be rejected",
            self.missing.clone(),
        );
        r.register("in_flight_bytes", "Bytes sent to replicas and not yet confirmed", self.in_flight_bytes.clone());
        r.register("records_sent", "Records sent to replicas", self.sent_records.clone());
        r.register("bytes_sent", "Bytes of records sent to replicas", self.sent_bytes.clone());
        r.register("breaks", "Replication streams that broke", self.breaks.clone());
        r.register("stuck", "Replication streams that broke because their node stopped confirming", self.stuck.clone());
        r.register("moves", "Replicas that were moved to a more suitable node", self.moves.clone());
    }
}
