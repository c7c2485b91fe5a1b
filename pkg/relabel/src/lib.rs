//! The rules of `relabel_configs`, as in Prometheus.

/// A list of rules.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Relabel;
