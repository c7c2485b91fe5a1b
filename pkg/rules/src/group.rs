//! Rules as their author has written them.

use std::collections::BTreeMap;
use std::time::Duration;

/// Shortest time between turns. Steps are numbered since 1970, and shorter ones would overflow.
const MIN_INTERVAL: Duration = Duration::from_secs(1);

/// Labels or annotations.
pub type Pairs = BTreeMap<String, String>;

/// Rules that are evaluated together.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RuleGroup {
    /// Unique in its namespace.
    pub name: String,
    /// Time between turns. 0: the server's default.
    pub interval: Duration,
    /// Most alerts or series of one rule. 0: no limit.
    pub limit: u64,
    /// Time by which queries and samples lie before their turn. `None`: the tenant's default.
    pub query_offset: Option<Duration>,
    /// Labels of all its rules, unless they have their own.
    pub labels: Pairs,
    /// In the order of evaluation.
    pub rules: Vec<Rule>,
    /// The role of its author, under whose view it runs. Only the store has it, and no file.
    pub role: Option<String>,
}

impl RuleGroup {
    /// Returns the time between its turns. `default` applies if it has no `interval`.
    #[must_use]
    pub fn interval_or(&self, default: Duration) -> Duration {
        if self.interval.is_zero() { default } else { self.interval }.max(MIN_INTERVAL)
    }

    /// Returns the labels of a rule together with those of the group.
    #[must_use]
    pub fn labels_of(&self, rule: &Rule) -> Pairs {
        let mut labels = self.labels.clone();
        labels.extend(rule.labels.clone());
        labels
    }
}

/// The product of a rule.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum RuleKind {
    /// An alert per series.
    #[default]
    Alert,
    /// A recorded series per series.
    Record,
}

/// An alerting or a recording rule.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Rule {
    /// The key that has its name.
    pub kind: RuleKind,
    /// Name of the alerts or of the metric.
    pub name: String,
    /// LogQL, exactly as written.
    pub expr: String,
    /// The key `for`: time for which an alert is pending before it fires.
    pub pending_for: Duration,
    /// Time for which an alert fires on without its series.
    pub keep_firing_for: Duration,
    /// Templates in an alerting rule, and plain text in a recording rule.
    pub labels: Pairs,
    /// Templates.
    pub annotations: Pairs,
}
