//! Metrics of gossip.

use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct ReasonLabels {
    reason: &'static str,
}

/// Reason why a datagram was dropped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum DropReason {
    /// Truncated, or sent by another program.
    Malformed,
    /// Not signed with the secret and the ID of this cluster.
    Forged,
    /// Sent by a node of another cluster.
    OtherCluster,
    /// Too long to be sent.
    TooLong,
}

/// Metrics of this node's gossip.
#[derive(Clone, Debug, Default)]
pub struct MembershipMetrics {
    pub(super) alive: Gauge,
    pub(super) silent: Gauge,
    pub(super) unready: Gauge,
    pub(super) unconfirmed: Gauge,
    pub(super) changes: Counter,
    pub(super) received: Counter,
    pub(super) sent: Counter,
    pub(super) restarts: Counter,
    pub(super) conflicts: Gauge,
    dropped: Family<ReasonLabels, Counter>,
}

impl MembershipMetrics {
    pub(super) fn count_dropped(&self, reason: DropReason) {
        let reason = match reason {
            DropReason::Malformed => "malformed",
            DropReason::Forged => "forged",
            DropReason::OtherCluster => "other_cluster",
            DropReason::TooLong => "too_long",
        };
        self.dropped.get_or_create(&ReasonLabels { reason }).inc();
    }

    /// Returns the number of datagrams that were dropped for a reason.
    #[cfg(test)]
    pub(super) fn dropped(&self, reason: &'static str) -> u64 {
        self.dropped.get_or_create(&ReasonLabels { reason }).get()
    }

    /// Registers the metrics under `tailwater_membership`.
    pub fn register(&self, registry: &mut Registry) {
        for reason in ["malformed", "forged", "other_cluster", "too_long"] {
            self.dropped.get_or_create(&ReasonLabels { reason }).inc_by(0);
        }
        let r = registry.sub_registry_with_prefix("tailwater_membership");
        r.register("members_alive", "Members that this node sees as alive, itself included", self.alive.clone());
        r.register("members_silent", "Members whose gossip has stopped", self.silent.clone());
        r.register("members_unready", "Members whose attributes have not all arrived", self.unready.clone());
        r.register(
            "members_unconfirmed",
            "Nodes that are ignored until they prove themselves over TLS",
            self.unconfirmed.clone(),
        );
        r.register("name_conflicts", "Names used by more than one running node; must be 0", self.conflicts.clone());
        r.register("changes", "Changes of the member list", self.changes.clone());
        r.register("gossip_received", "Gossip messages received", self.received.clone());
        r.register("gossip_sent", "Gossip messages sent", self.sent.clone());
        r.register("gossip_dropped", "Gossip datagrams dropped unread", self.dropped.clone());
        r.register("gossip_restarts", "Restarts of gossip after an error", self.restarts.clone());
    }
}
