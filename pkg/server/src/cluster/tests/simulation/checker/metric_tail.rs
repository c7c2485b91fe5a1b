//! The steps of a metric tail. Each line is a series, so a step shows which lines it has counted.

use std::collections::BTreeSet;

use serde_json::Value;
use tailwater_model::Timestamp;

use super::{Checker, TenantLines, WATCHED_TENANT, is_partial, items, list};

/// Its window is longer than any run. It takes every fourth line, which keeps the steps small.
pub(in super::super) const METRIC_QUERY: &str =
    r#"sum by (n) (count_over_time({app="sim", part=~"0|4"} | pattern "<_> <n> <_>" [30m]))"#;
const LINES_PER_SERIES: u64 = 4;

/// Parts of the warnings about lines that are only late. Those excuse nothing in later steps.
const WARNINGS_OF_DELAY: [&str; 3] = ["is unavailable", "the step may be partial", "too late for steps"];

/// Part of the warning about a gap in blocks, which begins like one about a delay.
const WARNING_OF_GAP: &str = "lines may be missing, because";

#[derive(Default)]
pub(super) struct MetricLines {
    /// Lines below this number are read by time, so removed ones are missing as in a query.
    history_end: u64,
    /// The lines that were missing in a step with the warning of a loss.
    reported: BTreeSet<u64>,
    /// The lines of the last step.
    counted: BTreeSet<u64>,
    /// Those of the last step.
    warnings: Value,
}

impl MetricLines {
    pub(super) fn complaint(&self, lines: &TenantLines) -> Option<String> {
        let missing: Vec<_> = lines.stored.difference(&self.counted).copied().filter(|it| is_selected(*it)).collect();
        if missing.is_empty() {
            return None;
        }
        Some(format!(
            "the metric tail lacks {} although a query finds them; warnings: {}",
            list(missing),
            self.warnings
        ))
    }

    /// Returns the lines that the last step lacks without an earlier excuse.
    fn missing_at(&self, time: Timestamp, lines: &TenantLines) -> Vec<u64> {
        let first = self.history_end.min(lines.removable_below.max(lines.unaudited_below));
        let mut missing = Vec::new();
        for (&number, &acknowledged_at) in lines.acknowledged_at.range(first..) {
            let is_in_window = lines.timestamps[number as usize].is_some_and(|timestamp| timestamp <= time);
            let is_owed = is_selected(number) && is_in_window && acknowledged_at < time;
            if is_owed && !self.counted.contains(&number) && !self.reported.contains(&number) {
                missing.push(number);
            }
        }
        missing
    }
}

impl Checker {
    /// Starts anew, because metric tails have no tokens.
    pub(in super::super) fn on_metric_tail_opened(&mut self) {
        self.metric_tail = Some(MetricLines { history_end: self.pushed(WATCHED_TENANT), ..MetricLines::default() });
    }

    pub(in super::super) fn on_step(&mut self, frame: &[u8]) {
        let step: Value = serde_json::from_slice(frame).unwrap();
        let seconds = step["time"].as_i64().unwrap();
        let lines = &self.tenants[WATCHED_TENANT];
        let tail = self.metric_tail.as_mut().unwrap();

        tail.counted.clear();
        tail.warnings = step["warnings"].clone();
        for series in items(&step["data"]["result"]) {
            let number = series["metric"]["n"].as_str().unwrap().parse().unwrap();
            tail.counted.insert(number);
            if series["value"][1] != "1" || number >= lines.pushed() {
                self.violations.push(format!("the metric tail has counted {number} {} times", series["value"][1]));
            }
        }

        let missing = tail.missing_at(Timestamp(seconds * 1_000_000_000), lines);
        if items(&step["warnings"]).iter().any(is_warning_of_loss) {
            tail.reported.extend(missing);
        } else if !is_partial(&step) {
            self.counts.complete_steps += 1;
            if !missing.is_empty() {
                // Every later step would repeat the violation.
                tail.reported.extend(&missing);
                self.violations.push(format!("a step of the metric tail lacks {} without a warning", list(missing)));
            }
        }
    }
}

fn is_selected(number: u64) -> bool {
    number.is_multiple_of(LINES_PER_SERIES)
}

fn is_warning_of_loss(warning: &Value) -> bool {
    let warning = warning.as_str().unwrap();
    warning.contains(WARNING_OF_GAP) || !WARNINGS_OF_DELAY.iter().any(|text| warning.contains(text))
}
