//! The metrics of deliveries. Their label `destination` is the kind, so their number is fixed.

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

type ByKind = [(&'static str, &'static str); 1];
type ByReason = [(&'static str, &'static str); 2];

/// The reason why alerts or samples are given up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Loss {
    Full,
    Expired,
    Refused,
    Removed,
    Stopped,
}

impl Loss {
    const ALL: [Self; 5] = [Self::Full, Self::Expired, Self::Refused, Self::Removed, Self::Stopped];

    fn label(self) -> &'static str {
        match self {
            Self::Full => "full",
            Self::Expired => "expired",
            Self::Refused => "refused",
            Self::Removed => "removed",
            Self::Stopped => "stopped",
        }
    }

    pub(crate) fn explanation(self) -> &'static str {
        match self {
            Self::Full => "its queue is full",
            Self::Expired => "they have waited for a day",
            Self::Refused => "it rejects them",
            Self::Removed => "it is not in the settings",
            Self::Stopped => "the server stops and cannot save them",
        }
    }
}

#[derive(Default)]
pub(crate) struct Metrics {
    sent: Family<ByKind, Counter>,
    failures: Family<ByKind, Counter>,
    dropped: Family<ByReason, Counter>,
    waiting: Family<ByKind, Gauge>,
    pub(crate) outbox_failures: Counter,
    pub(crate) discovery_failures: Counter,
}

impl Metrics {
    pub(crate) fn register(&self, registry: &mut Registry) {
        let r = registry.sub_registry_with_prefix("tailwater_ruler_delivery");
        r.register("sent", "Alerts and samples that destinations have accepted", self.sent.clone());
        r.register("failures", "Requests to destinations that have failed", self.failures.clone());
        r.register("dropped", "Alerts and samples that were dropped, by reason", self.dropped.clone());
        r.register("waiting", "Alerts and samples that wait for a destination", self.waiting.clone());
        r.register("outbox_failures", "Failed reads and writes of outbox files", self.outbox_failures.clone());
        r.register("discovery_failures", "Failed SRV lookups of Alertmanagers", self.discovery_failures.clone());
    }

    /// The series of one kind. They exist from this call on, so that `increase` sees a first loss.
    pub(crate) fn of(&self, kind: &'static str) -> KindMetrics {
        let labels = [("destination", kind)];
        let dropped = |loss: Loss| self.dropped.get_or_create(&[labels[0], ("reason", loss.label())]).clone();

        KindMetrics {
            sent: self.sent.get_or_create(&labels).clone(),
            failures: self.failures.get_or_create(&labels).clone(),
            waiting: self.waiting.get_or_create(&labels).clone(),
            dropped: Loss::ALL.map(dropped),
        }
    }
}

pub(crate) struct KindMetrics {
    pub(crate) sent: Counter,
    pub(crate) failures: Counter,
    pub(crate) waiting: Gauge,
    dropped: [Counter; Loss::ALL.len()],
}

impl KindMetrics {
    pub(crate) fn count_dropped(&self, loss: Loss, count: usize) {
        self.dropped[loss as usize].inc_by(count as u64);
    }
}
