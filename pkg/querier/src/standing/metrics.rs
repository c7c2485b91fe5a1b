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
            ("windows", "Distinct range aggregations of rules", &self.windows),
            ("windows_loading", "Windows of rules that wait for their earlier lines", &self.loading_windows),
            (
                "windows_polled",
                "Windows of rules that are read again at every turn, to save memory",
                &self.polled_windows,
            ),
            ("memory_bytes", "Estimated memory of the windows of rules", &self.memory_bytes),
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
            ("loads", "Times that the window of a rule was read from logs and blocks", &self.loads),
            ("loads_failed", "Loads of windows that failed or were incomplete; they are retried", &self.failed_loads),
            ("evictions", "Windows of rules that were dropped because of ruler.max_memory", &self.evictions),
            (
                "line_evictions",
                "Times that a window dropped the lines for its alerts because of ruler.max_memory",
                &self.line_evictions,
            ),
            ("stream_evictions", "Times that the cache of the streams of rules was full", &self.stream_evictions),
            ("turns", "Turns of rule groups", &self.turns),
            ("turns_incomplete", "Turns of rule groups in which lines may be missing", &self.incomplete_turns),
            (
                "turns_skipped",
                "Turns that were skipped, because windows were loading or the ruler was slow",
                &self.skipped_turns,
            ),
            ("early_results", "Results of rules that were reported before their turn", &self.early_results),
        ];
        for (name, help, counter) in counters {
            registry.register(name, help, counter.clone());
        }
    }
}
