//! Tests of rules: given lines, a clock that begins at 0, and the alerts that must fire.
//!
//! Queries, templates and the states of alerts are those of a server. Each line arrives at its own
//! timestamp.

mod file;
mod lines;
mod simulation;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::time::Duration;

use tailwater_golang::duration::format_prometheus;
use tailwater_golang::number::format_v;
use tailwater_model::{Timestamp, selector_text};

use self::file::{AlertCase, FiringAlert, QueryCase};
pub use self::file::{RulePattern, Test, TestFile, is_test_file, parse_tests};
use self::lines::Lines;
use self::simulation::{Observed, Simulation};
use crate::{Pairs, Problem, RuleGroup, RuleKind};

/// Relative difference up to which values are equal, because sums depend on their order.
const TOLERANCE: f64 = 1e-9;

/// Most rows of one difference.
const MAX_ROWS: usize = 100;

impl Test {
    /// Runs the test, and returns its failures. `default_interval` is that of groups without one.
    #[must_use]
    pub fn run(&self, groups: &[RuleGroup], default_interval: Duration) -> Vec<Problem> {
        let lines = Lines::new(&self.streams);

        let mut failures = match self.observe(groups, default_interval, &lines) {
            Ok(observed) => self.alert_cases.iter().zip(observed).filter_map(|(case, seen)| case.judge(seen)).collect(),
            Err(message) => vec![Problem { position: self.position, message }],
        };
        failures.extend(self.query_cases.iter().filter_map(|case| case.judge(&lines)));
        failures
    }

    /// Returns the alerts of each case, or `None` if no rule has its name. Rules without a case run
    /// too, because the lines may make them fail.
    fn observe(
        &self,
        groups: &[RuleGroup],
        default_interval: Duration,
        lines: &Lines<'_>,
    ) -> Result<Vec<Option<Observed>>, String> {
        let mut by_time: Vec<_> = self.alert_cases.iter().enumerate().collect();
        by_time.sort_by_key(|(_, case)| case.time);
        let mut observed = vec![None; by_time.len()];

        for group in groups {
            for rule in &group.rules {
                let failed = |error| format!("rule {} of group {} fails {error}", rule.name, group.name);
                let mut simulation = Simulation::new(self, lines, group, rule, default_interval).map_err(failed)?;

                for (index, case) in &by_time {
                    simulation.run_until(clock(case.time)).map_err(failed)?;
                    if rule.kind == RuleKind::Alert && rule.name == case.name {
                        simulation.observe(observed[*index].get_or_insert_default());
                    }
                }
            }
        }
        Ok(observed)
    }
}

impl AlertCase {
    fn judge(&self, observed: Option<Observed>) -> Option<Problem> {
        let failure = |message| Some(Problem { position: self.position, message });
        let Some(Observed { firing, pending }) = observed else {
            return failure(format!("no alerting rule of `rule_files` has the name {}", self.name));
        };

        let Unmatched { missing, mut surplus } = unmatched(&self.expected, &firing, |a, b| a == b);
        if missing.is_empty() && surplus.is_empty() {
            return None;
        }

        let mut rows = Vec::new();
        for expected in missing {
            match surplus.iter().position(|alert| alert.labels == expected.labels) {
                Some(index) => {
                    rows.push(format!("  {}", labels_text(&expected.labels)));
                    rows.extend(annotation_difference(&expected.annotations, &surplus.remove(index).annotations));
                }
                None => rows.extend(alert_rows('-', expected)),
            }
        }
        rows.extend(surplus.into_iter().flat_map(|alert| alert_rows('+', alert)));
        for (labels, since) in &pending {
            rows.push(format!("  {} is pending since {}", labels_text(labels), clock_text(*since)));
        }

        let time = format_prometheus(self.time);
        failure(difference(
            &format!("{} at {time}: {} expected (-), {} firing (+)", self.name, self.expected.len(), firing.len()),
            rows,
        ))
    }
}

impl QueryCase {
    fn judge(&self, lines: &Lines<'_>) -> Option<Problem> {
        let failure = |message| Some(Problem { position: self.position, message });
        let time = format_prometheus(self.time);
        lines.set_clock(clock(self.time));
        let found = match lines.query(&self.expr, clock(self.time)) {
            Ok(found) => found,
            Err(error) => return failure(format!("the query fails at {time}: {}", error.trim_end())),
        };

        let Unmatched { missing, surplus } = unmatched(&self.expected, &found, |a, b| a.0 == b.0 && is_close(a.1, b.1));
        if missing.is_empty() && surplus.is_empty() {
            return None;
        }

        let row = |sign, (labels, value): &(Pairs, f64)| format!("{sign} {} {}", labels_text(labels), format_v(*value));
        let rows = missing.into_iter().map(|one| row('-', one)).chain(surplus.into_iter().map(|one| row('+', one)));
        let title = format!("the query at {time}: {} expected (-), {} found (+)", self.expected.len(), found.len());
        failure(difference(&title, rows.collect()))
    }
}

/// The items of two lists that have no partner in the other.
struct Unmatched<'a, T> {
    missing: Vec<&'a T>,
    surplus: Vec<&'a T>,
}

fn unmatched<'a, T>(expected: &'a [T], found: &'a [T], is_same: fn(&T, &T) -> bool) -> Unmatched<'a, T> {
    let mut surplus: Vec<_> = found.iter().collect();
    let mut missing = Vec::new();

    for item in expected {
        match surplus.iter().position(|other| is_same(item, other)) {
            Some(index) => {
                surplus.remove(index);
            }
            None => missing.push(item),
        }
    }
    Unmatched { missing, surplus }
}

fn is_close(a: f64, b: f64) -> bool {
    let is_near = (a - b).is_finite() && (a - b).abs() <= TOLERANCE * a.abs().max(b.abs());
    a == b || is_near || (a.is_nan() && b.is_nan())
}

fn difference(title: &str, mut rows: Vec<String>) -> String {
    if rows.len() > MAX_ROWS {
        let more = rows.len() - MAX_ROWS;
        rows.truncate(MAX_ROWS);
        rows.push(format!("  and {more} more rows"));
    }
    format!("{title}\n{}", rows.join("\n"))
}

fn alert_rows(sign: char, alert: &FiringAlert) -> Vec<String> {
    let mut rows = vec![format!("{sign} {}", labels_text(&alert.labels))];
    rows.extend(alert.annotations.iter().map(|(name, text)| annotation_row(sign, name, text)));
    rows
}

fn annotation_difference(expected: &Pairs, found: &Pairs) -> Vec<String> {
    let names: BTreeSet<_> = expected.keys().chain(found.keys()).collect();

    let mut rows = Vec::new();
    for name in names.into_iter().filter(|name| expected.get(*name) != found.get(*name)) {
        rows.extend(expected.get(name).map(|text| annotation_row('-', name, text)));
        rows.extend(found.get(name).map(|text| annotation_row('+', name, text)));
    }
    rows
}

/// Quotes the text, so that a final line break shows, and the row can be pasted into a test.
fn annotation_row(sign: char, name: &str, text: &str) -> String {
    format!("{sign}     {name}: {}", serde_json::Value::from(text))
}

fn labels_text(labels: &Pairs) -> String {
    selector_text(labels.iter().map(|(name, value)| (name.as_str(), value.as_str())))
}

fn clock(since_start: Duration) -> Timestamp {
    Timestamp(0).saturating_add(since_start)
}

fn clock_text(time: Timestamp) -> String {
    format_prometheus(time.since(Timestamp(0)))
}
