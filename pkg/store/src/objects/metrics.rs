//! Metrics of storage operations.

use std::time::Duration;

use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::{Family, MetricConstructor};
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::Histogram;
use prometheus_client::registry::Registry;

/// Upper bounds of the latency buckets in seconds, from a local page read to an exhausted time
/// budget.
const LATENCY_BUCKETS: [f64; 12] = [0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 1.0, 2.5, 10.0, 30.0];

/// Kind of storage operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Operation {
    Get,
    Ranges,
    Tail,
    Put,
    PutIf,
    Delete,
    List,
}

impl Operation {
    const ALL: [Self; 7] = [Self::Get, Self::Ranges, Self::Tail, Self::Put, Self::PutIf, Self::Delete, Self::List];

    /// Name in messages and metric labels.
    pub(super) fn word(self) -> &'static str {
        match self {
            Self::Get => "get",
            Self::Ranges => "read",
            Self::Tail => "tail",
            Self::Put => "put",
            Self::PutIf => "put_if",
            Self::Delete => "delete",
            Self::List => "list",
        }
    }

    /// Returns true if the operation changes objects.
    pub(super) fn writes(self) -> bool {
        matches!(self, Self::Put | Self::PutIf | Self::Delete)
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct OutcomeLabels {
    operation: &'static str,
    outcome: &'static str,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct OperationLabels {
    operation: &'static str,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct StateLabels {
    state: &'static str,
}

#[derive(Clone, Debug)]
struct LatencyHistogram;

impl MetricConstructor<Histogram> for LatencyHistogram {
    fn new_metric(&self) -> Histogram {
        Histogram::new(LATENCY_BUCKETS)
    }
}

/// Metrics of one [`Objects`](super::Objects).
#[derive(Clone, Debug)]
pub(super) struct ObjectMetrics {
    operations: Family<OutcomeLabels, Counter>,
    retries: Family<OperationLabels, Counter>,
    seconds: Family<OperationLabels, Histogram, LatencyHistogram>,
    conditions: Family<StateLabels, Gauge>,
    /// Bytes written.
    pub(super) written: Counter,
    /// Bytes read.
    pub(super) read: Counter,
    /// Operations that hold a slot.
    pub(super) in_flight: Gauge,
    /// Objects of a folder that are kept open.
    pub(super) open_files: Gauge,
}

impl ObjectMetrics {
    pub(super) fn new() -> Self {
        Self {
            operations: Family::default(),
            retries: Family::default(),
            seconds: Family::new_with_constructor(LatencyHistogram),
            conditions: Family::default(),
            written: Counter::default(),
            read: Counter::default(),
            in_flight: Gauge::default(),
            open_files: Gauge::default(),
        }
    }

    /// Records a finished operation.
    pub(super) fn record(&self, operation: Operation, outcome: &'static str, took: Duration) {
        let operation = operation.word();
        self.operations.get_or_create_owned(&OutcomeLabels { operation, outcome }).inc();
        self.seconds.get_or_create_owned(&OperationLabels { operation }).observe(took.as_secs_f64());
    }

    /// Counts a retry.
    pub(super) fn retried(&self, operation: Operation) {
        self.retries.get_or_create_owned(&OperationLabels { operation: operation.word() }).inc();
    }

    /// Records the result of the check of conditional writes.
    pub(super) fn set_conditions(&self, current: &'static str) {
        for state in ["unchecked", "supported", "emulated", "unsupported"] {
            self.conditions.get_or_create_owned(&StateLabels { state }).set((state == current).into());
        }
    }

    #[cfg(test)]
    pub(super) fn retries(&self, operation: Operation) -> u64 {
        self.retries.get_or_create_owned(&OperationLabels { operation: operation.word() }).get()
    }

    pub(super) fn register(&self, registry: &mut Registry) {
        for operation in Operation::ALL.map(Operation::word) {
            self.retries.get_or_create(&OperationLabels { operation }).inc_by(0);
            for outcome in ["ok", "corrupt", "refused", "unavailable"] {
                self.operations.get_or_create(&OutcomeLabels { operation, outcome }).inc_by(0);
            }
        }
        registry.register(
            "tailwater_objects_operations",
            "Object store operations. The outcome is `refused` if the store denied the operation, and `unavailable` \
             if it did not respond or kept failing; other outcomes are `ok`, `missing`, `unchanged`, `conflict` and \
             `corrupt`",
            self.operations.clone(),
        );
        registry.register("tailwater_objects_retries", "Retried object store requests", self.retries.clone());
        registry.register(
            "tailwater_objects_seconds",
            "Duration of operations on the store, retries included",
            self.seconds.clone(),
        );
        registry.register("tailwater_objects_written_bytes", "Bytes of objects written", self.written.clone());
        registry.register("tailwater_objects_read_bytes", "Bytes of objects read", self.read.clone());
        registry.register("tailwater_objects_in_flight", "Operations on the store in progress", self.in_flight.clone());
        registry.register(
            "tailwater_objects_open_files",
            "Block files in a local directory that queries keep open. Beyond 64, additional blocks are read more \
             slowly",
            self.open_files.clone(),
        );
        registry.register(
            "tailwater_objects_conditional_writes",
            "1 for the result of the conditional write check; `emulated` means that the store ignores conditions and \
             this process is not in a cluster",
            self.conditions.clone(),
        );
    }
}
