//! Alert rules of a receiver. A rule fires when it becomes true.

use serde::Deserialize;

/// The file of rules.
#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AlertRules {
    #[serde(default)]
    rules: Vec<AlertRule>,
}

/// A condition on a figure of the receiver.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AlertRule {
    /// The name in webhooks.
    pub name: String,
    metric: Metric,
    op: Comparison,
    #[serde(default)]
    threshold: f64,
    /// The text in webhooks.
    #[serde(default)]
    pub detail: String,
    #[serde(skip)]
    is_firing: bool,
}

#[derive(Clone, Copy, Debug, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Metric {
    LogsReceived,
    LogsDropped,
    DropRate,
    DiskPct,
}

#[derive(Clone, Copy, Debug, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Comparison {
    Gt,
    Lt,
    Gte,
    Lte,
}

/// The figures of a receiver at one time.
#[derive(Clone, Copy, Debug, Default)]
pub struct AlertInput {
    /// Lines stored.
    pub received: u64,
    /// Lines refused because they could not be stored.
    pub dropped: u64,
    /// Those of the last second.
    pub drop_rate: u64,
    /// Percent of the disk cap.
    pub disk_percent: f64,
}

impl AlertRules {
    /// Returns the rules that have become true.
    pub fn evaluate(&mut self, input: AlertInput) -> Vec<&AlertRule> {
        let mut fired = Vec::new();
        for rule in &mut self.rules {
            let was_firing = rule.is_firing;
            rule.is_firing = rule.holds(input);
            if rule.is_firing && !was_firing {
                fired.push(&*rule);
            }
        }
        fired
    }
}

impl AlertRule {
    fn holds(&self, input: AlertInput) -> bool {
        let value = match self.metric {
            Metric::LogsReceived => input.received as f64,
            Metric::LogsDropped => input.dropped as f64,
            Metric::DropRate => input.drop_rate as f64,
            Metric::DiskPct => input.disk_percent,
        };

        match self.op {
            Comparison::Gt => value > self.threshold,
            Comparison::Lt => value < self.threshold,
            Comparison::Gte => value >= self.threshold,
            Comparison::Lte => value <= self.threshold,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rule_fires_again_only_after_it_was_false() {
        let rules = r#"{"rules": [{"name": "losing", "metric": "drop_rate", "op": "gt", "threshold": 0}]}"#;
        let mut rules: AlertRules = serde_json::from_str(rules).unwrap();

        for (drop_rate, fired) in [(0, 0), (5, 1), (7, 0), (0, 0), (1, 1)] {
            assert_eq!(rules.evaluate(AlertInput { drop_rate, ..AlertInput::default() }).len(), fired, "{drop_rate}");
        }
    }
}
