//! Metrics of gossip, and the record of what it drops.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use tailwater_model::LogLimiter;
use tokio::time::Instant;

/// Time for which a foreign node is reported. It exceeds the interval at which seeds are contacted.
const FOREIGNER_MEMORY: Duration = Duration::from_secs(20);

static DROPS: LogLimiter = LogLimiter::new(Duration::from_secs(60));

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
    /// The sender of foreign gossip that is reported, and when it was last heard.
    foreigner: Arc<Mutex<Option<(SocketAddr, Instant)>>>,
    last_unsigned_sender: Arc<Mutex<Option<SocketAddr>>>,
}

impl MembershipMetrics {
    pub(super) fn record_drop(&self, dropped: DropReason, node: SocketAddr) {
        let (reason, cause) = match dropped {
            DropReason::Malformed => {
                ("malformed", "it is not signed, so that node lacks cluster.secret or is another program")
            }
            DropReason::Forged => ("forged", "that node has another cluster.secret or memberlist.cluster_label"),
            DropReason::OtherCluster => ("other_cluster", "that node has another memberlist.cluster_label"),
            DropReason::TooLong => ("too_long", "it is too long to be sent to that node"),
        };
        self.dropped.get_or_create(&ReasonLabels { reason }).inc();
        if let Some(suppressed) = DROPS.allow() {
            tracing::warn!(%node, reason, suppressed, "gossip is dropped: {cause}");
        }

        let is_foreign = match dropped {
            DropReason::Forged | DropReason::OtherCluster => true,
            // A single one may be from a scanner of ports.
            DropReason::Malformed => self.last_unsigned_sender.lock().replace(node) == Some(node),
            DropReason::TooLong => false,
        };
        // Keeping to one sender spares the cluster a change of this member at each datagram.
        if is_foreign && self.foreign_sender().is_none_or(|reported| reported == node) {
            *self.foreigner.lock() = Some((node, Instant::now()));
        }
    }

    /// Returns a node with another secret or label whose gossip has lately been dropped.
    #[must_use]
    pub fn foreign_sender(&self) -> Option<SocketAddr> {
        self.foreigner.lock().filter(|(_, heard_at)| heard_at.elapsed() < FOREIGNER_MEMORY).map(|(node, _)| node)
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
            "Nodes that are ignored until they authenticate over TLS",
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
