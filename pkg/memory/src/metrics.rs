//! Metrics of a budget.

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

#[derive(Clone, Debug, Default)]
pub(crate) struct Metrics {
    pub(crate) budget_bytes: Gauge,
    pub(crate) reserved_bytes: Gauge,
    pub(crate) waiting: Gauge,
    pub(crate) restarts: Counter,
}

impl Metrics {
    pub(crate) fn register(&self, registry: &mut Registry, users: &str) {
        let Self { budget_bytes, reserved_bytes, waiting, restarts } = self.clone();
        registry.register("budget_bytes", format!("Memory for all {users}"), budget_bytes);
        registry.register("reserved_bytes", format!("Memory that {users} have reserved"), reserved_bytes);
        registry.register("waiting", format!("Number of {users} that wait for memory"), waiting);
        registry.register("restarts", format!("Times that {users} began again with more memory"), restarts);
    }
}
