//! An alert on all lines of a tenant. Each stream has an alert whose value counts its lines.

use std::collections::BTreeSet;

use serde_json::Value;

use super::{Checker, PARTS, TenantLines, WATCHED_TENANT, items};

/// The rule has run since before the first line.
#[derive(Default)]
pub(super) struct AlertLines {
    /// By the label `part`.
    counted: [u64; PARTS as usize],
    last_error: String,
    pub(super) has_heard_of_loss: bool,
}

impl AlertLines {
    pub(super) fn complaint(&self, lines: &TenantLines) -> Option<String> {
        let owed = count_by_part(if self.has_heard_of_loss { &lines.stored } else { &lines.acknowledged });
        let Self { counted, last_error, has_heard_of_loss } = self;
        if counted.iter().zip(owed).all(|(counted, owed)| *counted >= owed) {
            return None;
        }

        let problem = if *has_heard_of_loss { "that a query finds" } else { "and has reported no loss" };
        Some(format!("the alert has counted {counted:?} of {owed:?} lines {problem}; last error: {last_error:?}"))
    }
}

impl Checker {
    /// Returns true once the rule has had a complete turn.
    pub(in super::super) fn has_alert(&self) -> bool {
        self.alert.is_some()
    }

    /// Checks the body of a list of rules, which may be the text of an error.
    pub(in super::super) fn on_rules(&mut self, body: &[u8]) {
        let answer: Value = serde_json::from_slice(body).unwrap_or_default();
        let rule = &answer["data"]["groups"][0]["rules"][0];
        if rule["health"] == "ok" {
            self.alert.get_or_insert_default();
        }
        let Some(alert) = &mut self.alert else { return };

        rule["lastError"].as_str().unwrap_or("the rule is not listed").clone_into(&mut alert.last_error);
        alert.has_heard_of_loss |= alert.last_error.contains("lines were lost");
        alert.counted.fill(0);
        for instance in items(&rule["alerts"]) {
            let part: usize = instance["labels"]["part"].as_str().unwrap().parse().unwrap();
            let lines: f64 = instance["value"].as_str().unwrap().parse().unwrap();
            alert.counted[part] += lines as u64;
        }
        self.counts.alerted_lines = alert.counted.iter().sum();

        let pushed = count_by_part(&(0..self.tenants[WATCHED_TENANT].pushed()).collect());
        if alert.counted.iter().zip(pushed).any(|(counted, pushed)| *counted > pushed) {
            self.violations.push(format!("the alert has counted {:?} of only {pushed:?} lines", alert.counted));
        }
    }
}

fn count_by_part(numbers: &BTreeSet<u64>) -> [u64; PARTS as usize] {
    let mut counts = [0; PARTS as usize];
    for number in numbers {
        counts[(number % PARTS) as usize] += 1;
    }
    counts
}
