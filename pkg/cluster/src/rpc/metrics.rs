//! Metrics of calls between nodes.

use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

/// Metrics of calls to other nodes.
#[derive(Clone, Debug, Default)]
pub struct RpcMetrics {
    pub(super) calls: Counter,
    pub(super) errors: Counter,
    pub(super) connections: Counter,
    pub(super) follows: Gauge,
    pub(super) received: Counter,
    pub(super) sent: Counter,
}

impl RpcMetrics {
    /// Registers the metrics under `tailwater_rpc`.
    pub fn register(&self, registry: &mut Registry) {
        let r = registry.sub_registry_with_prefix("tailwater_rpc");
        r.register("calls", "Calls to other nodes", self.calls.clone());
        r.register("errors", "Calls to other nodes that failed", self.errors.clone());
        r.register("connections", "Attempts to connect to other nodes", self.connections.clone());
        r.register(
            "follows_active",
            "Open streams that receive new lines from other nodes for tails",
            self.follows.clone(),
        );
        r.register("received_bytes", "Bytes received in outgoing calls to other nodes", self.received.clone());
        r.register("sent_bytes", "Bytes sent in outgoing calls to other nodes", self.sent.clone());
    }
}

/// Label of a method's metrics.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
pub(super) struct MethodLabels {
    pub(super) method: &'static str,
}

/// Metrics of calls from other nodes.
#[derive(Clone, Debug, Default)]
pub struct ServeMetrics {
    pub(super) calls: Family<MethodLabels, Counter>,
    pub(super) refused: Family<MethodLabels, Counter>,
    pub(super) connections: Gauge,
    pub(super) closed: Counter,
    pub(super) received: Counter,
    pub(super) sent: Counter,
}

impl ServeMetrics {
    /// Registers the metrics under `tailwater_rpc_served`.
    pub fn register(&self, registry: &mut Registry) {
        for method in super::instrument::METHODS {
            self.calls.get_or_create(&MethodLabels { method }).inc_by(0);
            self.refused.get_or_create(&MethodLabels { method }).inc_by(0);
        }
        let r = registry.sub_registry_with_prefix("tailwater_rpc_served");
        r.register("calls", "Calls received from other nodes", self.calls.clone());
        r.register("refused", "Calls from other nodes that were rejected before they started", self.refused.clone());
        r.register("connections_active", "Open connections from other nodes", self.connections.clone());
        r.register(
            "connections_closed",
            "Connections from other nodes that were closed because there were more than 1024",
            self.closed.clone(),
        );
        r.register("received_bytes", "Bytes received in incoming calls from other nodes", self.received.clone());
        r.register("sent_bytes", "Bytes sent in incoming calls from other nodes", self.sent.clone());
    }
}
