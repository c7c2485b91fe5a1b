//! Groups, rules and alerts as `/prometheus/api/v1/rules` lists them. Members exchange the same.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use tailwater_golang::number;
use tailwater_model::Timestamp;
use tailwater_rules::{Pairs, RuleGroup, RuleKind};

use crate::Config;

/// The time of a turn that has not happened.
const NEVER: &str = "0001-01-01T00:00:00Z";

/// The state of a tenant's rules.
#[derive(Clone, Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Status {
    /// By namespace and name.
    pub groups: Vec<GroupStatus>,
    /// Sentences about rules that do not run, and about alerts that reach nobody.
    pub problems: Vec<String>,
    /// Names of the receivers.
    pub receivers: Vec<String>,
    /// The labels that a rule must give its alerts to reach a receiver, if it needs any.
    pub receiver_labels: BTreeMap<String, Pairs>,
    /// True if the caller may change groups.
    pub writable: bool,
    /// True if the caller may mute rules.
    pub may_mute: bool,
}

/// The state of a group.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[expect(missing_docs, reason = "docs/api.md describes the keys")]
pub struct GroupStatus {
    pub name: String,
    pub file: String,
    pub rules: Vec<RuleStatus>,
    pub interval: f64,
    pub limit: u64,
    pub last_evaluation: String,
    pub evaluation_time: f64,
    pub query_offset: f64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub member: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub role: Option<String>,
    /// True if its alerts are unknown, because its owner does not answer.
    #[serde(skip)]
    pub is_silent: bool,
}

/// The state of a rule.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[expect(missing_docs, reason = "docs/api.md describes the keys")]
pub struct RuleStatus {
    #[serde(rename = "type")]
    pub kind: String,
    pub name: String,
    pub query: String,
    pub expr: String,
    pub labels: Pairs,
    pub health: Health,
    pub last_error: String,
    pub last_evaluation: String,
    pub evaluation_time: f64,
    pub incomplete: bool,
    pub polled: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub warning: Option<String>,
    pub late_lines: u64,
    pub suggested_query_offset: f64,
    /// `None` for a recording rule.
    #[serde(flatten)]
    pub alerting: Option<AlertingStatus>,
}

/// The outcome of a rule's last turn.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Health {
    /// It has had none.
    Unknown,
    /// The turn was complete.
    Ok,
    /// The turn has failed, or may lack lines.
    Err,
}

/// The further state of an alerting rule.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[expect(missing_docs, reason = "docs/api.md describes the keys")]
pub struct AlertingStatus {
    pub state: String,
    pub duration: f64,
    pub keep_firing_for: f64,
    pub annotations: Pairs,
    pub alerts: Vec<AlertStatus>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub muted_until: Option<String>,
}

/// An alert that is pending or firing.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[expect(missing_docs, reason = "docs/api.md describes the keys")]
pub struct AlertStatus {
    pub labels: Pairs,
    pub annotations: Pairs,
    pub state: String,
    pub active_at: String,
    pub value: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fired_at: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lines_query: Option<String>,
    pub lines_from: String,
}

impl GroupStatus {
    /// Describes a group before its first turn.
    pub(crate) fn unknown(config: &Config, namespace: &str, group: &RuleGroup) -> Self {
        let describe = |rule: &tailwater_rules::Rule| {
            let alerting = AlertingStatus {
                state: "unknown".to_owned(),
                duration: rule.pending_for.as_secs_f64(),
                keep_firing_for: rule.keep_firing_for.as_secs_f64(),
                annotations: rule.annotations.clone(),
                alerts: Vec::new(),
                muted_until: None,
            };
            let is_alerting = rule.kind == RuleKind::Alert;
            RuleStatus {
                kind: if is_alerting { "alerting" } else { "recording" }.to_owned(),
                name: rule.name.clone(),
                query: tailwater_logql::parse(&rule.expr).map_or_else(|_| rule.expr.clone(), |expr| expr.to_string()),
                expr: rule.expr.clone(),
                labels: group.labels_of(rule),
                health: Health::Unknown,
                last_error: String::new(),
                last_evaluation: NEVER.to_owned(),
                evaluation_time: 0.0,
                incomplete: false,
                polled: false,
                warning: None,
                late_lines: 0,
                suggested_query_offset: 0.0,
                alerting: is_alerting.then_some(alerting),
            }
        };

        Self {
            name: group.name.clone(),
            file: namespace.to_owned(),
            rules: group.rules.iter().map(describe).collect(),
            interval: config.interval_of(group).as_secs_f64(),
            limit: group.limit,
            last_evaluation: NEVER.to_owned(),
            evaluation_time: 0.0,
            query_offset: group.query_offset.unwrap_or_default().as_secs_f64(),
            member: None,
            is_silent: false,
            role: config.role_of(group).map(str::to_owned),
        }
    }

    pub(crate) fn mark_silent(&mut self) {
        self.is_silent = true;
        for rule in &mut self.rules {
            rule.health = Health::Err;
            "the member that evaluates this rule does not respond".clone_into(&mut rule.last_error);
        }
    }
}

/// Formats a time as RFC 3339.
#[must_use]
pub fn format_time(time: Timestamp) -> String {
    jiff::Timestamp::from_nanosecond(time.nanos().into()).unwrap_or_default().to_string()
}

/// Formats a value in its shortest form with an exponent, as in `3e+00`.
pub(crate) fn format_value(value: f64) -> String {
    if let Some(name) = number::special(value) {
        return name.to_owned();
    }

    let text = format!("{value:e}");
    let (mantissa, exponent) = text.split_once('e').unwrap_or((&text, "0"));
    number::with_exponent(mantissa, exponent.parse().unwrap_or(0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_have_the_shortest_exponent_form() {
        let texts = [3.0, 0.0, -0.25, 1234.5, 1e100, f64::INFINITY].map(format_value);
        assert_eq!(texts, ["3e+00", "0e+00", "-2.5e-01", "1.2345e+03", "1e+100", "+Inf"]);
    }
}
