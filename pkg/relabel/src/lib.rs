//! The rules of `relabel_configs`, as in Prometheus.

mod parse;
mod rule;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

pub use rule::{Action, Rule, Settings, is_label_name};
use serde_json::{Value, json};

/// A list of rules, in their order.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Relabel(Vec<Rule>);

impl FromIterator<Rule> for Relabel {
    fn from_iter<T: IntoIterator<Item = Rule>>(rules: T) -> Self {
        Self(Vec::from_iter(rules))
    }
}

impl Relabel {
    /// Returns true if there is no rule.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Changes the labels. Returns false if a rule drops them.
    pub fn apply(&self, labels: &mut BTreeMap<String, String>) -> bool {
        self.0.iter().all(|rule| rule.apply(labels))
    }

    /// The names of the labels that rules set.
    pub fn targets(&self) -> impl Iterator<Item = String> {
        self.settings().map(|rule| rule.target_label.clone())
    }

    /// Returns true if the rules set labels whose names are not known before.
    pub fn maps_labels(&self) -> bool {
        self.settings().any(|rule| rule.action == Action::LabelMap || rule.target_label.contains('$'))
    }

    /// Returns true if the value of a label can matter.
    pub fn reads(&self, label: &str) -> bool {
        let is_source = |rule: &Rule| rule.settings.source_labels.iter().any(|name| name == label);
        let is_mapped = |rule: &Rule| rule.settings.action == Action::LabelMap && rule.is_match(label);
        self.0.iter().any(|rule| is_source(rule) || is_mapped(rule))
    }

    /// The rules with the keys of a file, which [`Self::parse`] reads back.
    pub fn to_json(&self) -> Value {
        self.settings().map(rule_json).collect()
    }

    fn settings(&self) -> impl Iterator<Item = &Settings> {
        self.0.iter().map(|rule| &rule.settings)
    }
}

fn rule_json(rule: &Settings) -> Value {
    let mut json = json!({
        "action": rule.action.name(),
        "regex": rule.regex,
        "replacement": rule.replacement,
        "separator": rule.separator,
    });

    if !rule.source_labels.is_empty() {
        json["source_labels"] = json!(rule.source_labels);
    }
    if !rule.target_label.is_empty() {
        json["target_label"] = json!(rule.target_label);
    }
    if rule.modulus != 0 {
        json["modulus"] = json!(rule.modulus);
    }
    json
}
