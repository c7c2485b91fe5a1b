//! Metrics of the ruler.

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

#[derive(Clone, Debug, Default)]
pub(crate) struct Metrics {
    pub(crate) groups: Gauge,
    pub(crate) problems: Gauge,
    pub(crate) evaluations: Counter,
    pub(crate) failures: Counter,
    pub(crate) holds: Counter,
    pub(crate) replayed_turns: Counter,
    pub(crate) skipped_turns: Counter,
    pub(crate) evidence_searches: Counter,
    pub(crate) evidence_failures: Counter,
    pub(crate) state_failures: Counter,
}

impl Metrics {
    pub(crate) fn register(registry: &mut Registry) -> Self {
        let metrics = Self::default();
        for (name, help, gauge) in [
            ("groups", "Rule groups that this process evaluates", &metrics.groups),
            ("problems", "Rule files and objects that cannot be used; the server log names them", &metrics.problems),
        ] {
            registry.register(format!("tailwater_ruler_{name}"), help, gauge.clone());
        }

        for (name, help, counter) in [
            ("evaluations", "Rule evaluations", &metrics.evaluations),
            ("evaluation_failures", "Failed rule evaluations", &metrics.failures),
            (
                "held_evaluations",
                "Rule evaluations that could not resolve alerts because of partial data",
                &metrics.holds,
            ),
            ("replayed_turns", "Missed rule evaluations that were replayed from stored logs", &metrics.replayed_turns),
            ("skipped_turns", "Missed rule evaluations that were never replayed", &metrics.skipped_turns),
            ("evidence_searches", "Queries for the log lines attached to alerts", &metrics.evidence_searches),
            (
                "evidence_failures",
                "Failed or slow queries for the log lines attached to alerts",
                &metrics.evidence_failures,
            ),
            ("state_failures", "Failed reads and writes of rule group state", &metrics.state_failures),
        ] {
            registry.register(format!("tailwater_ruler_{name}"), help, counter.clone());
        }
        metrics
    }
}
