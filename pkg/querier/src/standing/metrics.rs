//! Prometheus metrics of standing queries.

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

/// Metrics of all feeds of standing queries.
#[derive(Clone, Debug, Default)]
pub(super) struct StandingMetrics {
    pub(super) windows: Gauge,
    pub(super) loading_windows: Gauge,
    pub(super) polled_windows: Gauge,
    pub(super) memory_bytes: Gauge,
    pub(super) lines: Counter,
    pub(super) repeated_lines: Counter,
    pub(super) loads: Counter,
    pub(super) failed_loads: Counter,
    pub(super) evictions: Counter,
    pub(super) line_evictions: Counter,
    pub(super) stream_evictions: Counter,
    pub(super) turns: Counter,
    pub(super) incomplete_turns: Counter,
    pub(super) skipped_turns: Counter,
    pub(super) early_results: Counter,
}

impl StandingMetrics {
    pub(super) fn register(&self, registry: &mut Registry) {
        let registry = registry.sub_registry_with_prefix("tailwater_querier_standing");
        let gauges = [
            ("windows", "Rule windows: distinct range aggregations in rules", &self.windows),
            ("windows_loading", "Rule windows that are still loading their earlier lines", &self.loading_windows),
            (
                "windows_polled",
                "Rule windows that are reread at every evaluation, to save memory",
                &self.polled_windows,
            ),
            ("memory_bytes", "Estimated memory used by rule windows", &self.memory_bytes),
        ];
        for (name, help, gauge) in gauges {
            registry.register(name, help, gauge.clone());
        }

        let counters = [
            ("lines", "New lines that were read for rules", &self.lines),
            (
                "lines_repeated",
                "Lines that rules did not count, because an earlier push had them",
                &self.repeated_lines,
            ),
            ("loads", "Times that a rule window was loaded from WALs and blocks", &self.loads),
            ("loads_failed", "Loads of windows that failed or were incomplete; they are retried", &self.failed_loads),
            ("evictions", "Rule windows evicted because of ruler.max_memory", &self.evictions),
            (
                "line_evictions",
                "Times that a window dropped the lines for its alerts because of ruler.max_memory",
                &self.line_evictions,
            ),
            ("stream_evictions", "Times that the ruler's stream cache was full", &self.stream_evictions),
            ("turns", "Rule group evaluations", &self.turns),
            ("turns_incomplete", "Rule group evaluations on partial data", &self.incomplete_turns),
            (
                "turns_skipped",
                "Evaluations skipped because windows were loading or the ruler was slow",
                &self.skipped_turns,
            ),
            ("early_results", "Rule results reported before their scheduled evaluation", &self.early_results),
        ];
        for (name, help, counter) in counters {
            registry.register(name, help, counter.clone());
        }
    }
}
