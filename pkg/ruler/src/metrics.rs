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
            ("groups", "Groups of rules that this process evaluates", &metrics.groups),
            ("problems", "Files and objects of rules that cannot be used; the log names them", &metrics.problems),
        ] {
            registry.register(format!("tailwater_ruler_{name}"), help, gauge.clone());
        }

        for (name, help, counter) in [
            ("evaluations", "Turns of rules", &metrics.evaluations),
            ("evaluation_failures", "Turns of rules that have failed", &metrics.failures),
            ("held_evaluations", "Turns of rules that ended no alert, because lines may be missing", &metrics.holds),
            ("replayed_turns", "Missed turns of rules that were evaluated from history", &metrics.replayed_turns),
            ("skipped_turns", "Missed turns of rules that were never evaluated", &metrics.skipped_turns),
            ("evidence_searches", "Queries for the lines of alerts", &metrics.evidence_searches),
            (
                "evidence_failures",
                "Queries for the lines of alerts that failed or were slow",
                &metrics.evidence_failures,
            ),
            ("state_failures", "Failed reads and writes of the states of groups", &metrics.state_failures),
        ] {
            registry.register(format!("tailwater_ruler_{name}"), help, counter.clone());
        }
        metrics
    }
}
