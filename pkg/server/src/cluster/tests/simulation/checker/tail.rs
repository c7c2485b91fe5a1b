//! The lines of a tail, and the reports that excuse missing ones.
//!
//! * An item of `dropped_entries` with `log` and `after` covers the batches of that log after
//!   `after`, up to `through` if it has one.
//! * An item without a range excuses at most its `dropped_lines`.
//! * The notice of an incomplete history covers only lines from before the tail.
//! * `"resumed":false` and other notices excuse nothing, because they name no lines.

use std::collections::BTreeSet;

use serde_json::Value;
use tailwater_model::LogId;

use super::super::positions::Position;
use super::{Checker, items, list};

#[derive(Clone, Default)]
pub(super) struct TailLines {
    received: BTreeSet<u64>,
    token: Option<String>,
    /// Lines below this number are the history.
    history_end: u64,
    /// The logs that the history lacks. `None` stands for all.
    lacking_in_history: Vec<Option<LogId>>,
    ranges: Vec<ReportedRange>,
    /// The sum of the counts in reports without a range.
    counted: u64,
    /// The labels of all reports.
    reports: Vec<Value>,
}

#[derive(Clone)]
struct ReportedRange {
    log: LogId,
    after: u64,
    through: Option<u64>,
}

impl TailLines {
    /// Returns `None` if there are none.
    pub(super) fn reports(&self) -> Option<Value> {
        (!self.reports.is_empty()).then(|| self.reports.clone().into())
    }

    fn on_report(&mut self, labels: &Value) {
        match log_in(&labels["log"]).zip(number_in(&labels["after"])) {
            Some((log, after)) => {
                self.ranges.push(ReportedRange { log, after, through: number_in(&labels["through"]) })
            }
            None => self.counted += number_in(&labels["dropped_lines"]).unwrap_or(0),
        }
        self.reports.push(labels.clone());
    }

    fn covers(&self, number: u64, Position { log, batch }: Position) -> bool {
        let mut ranges = self.ranges.iter().filter(|range| range.log == log);
        if ranges.any(|range| range.after < batch && range.through.is_none_or(|through| batch <= through)) {
            return true;
        }
        number < self.history_end && self.lacking_in_history.iter().any(|it| it.is_none_or(|lacking| lacking == log))
    }
}

impl Checker {
    /// Returns the token with which a tail continues.
    pub(in super::super) fn token(&self, tail: usize) -> Option<String> {
        self.tails[tail].token.clone()
    }

    pub(in super::super) fn on_tail_opened(&mut self, tail: usize) {
        if self.tails[tail].token.is_none() {
            self.tails[tail].history_end = self.pushed(tail);
        }
    }

    pub(in super::super) fn on_frame(&mut self, tail: usize, frame: &[u8]) {
        let frame: Value = serde_json::from_slice(frame).unwrap();
        let mut lines = std::mem::take(&mut self.tails[tail]);
        self.counts.tailed_lines += self.add_lines("the tail", tail, &frame["streams"], &mut lines.received);
        self.counts.resumed_tails += u64::from(frame["resumed"].is_boolean());

        for report in items(&frame["dropped_entries"]) {
            lines.on_report(&report["labels"]);
        }
        for notice in items(&frame["notices"]) {
            if notice["reason"].as_str().is_some_and(|reason| reason.starts_with("the history is incomplete")) {
                lines.lacking_in_history.push(log_in(&notice["what"]));
            }
        }
        if let Some(token) = frame["resume"].as_str() {
            lines.token = Some(token.to_owned());
        }
        self.tails[tail] = lines;
    }

    /// Returns the acknowledged lines that a tail has not got.
    pub(in super::super) fn missing_in_tail(&self, tail: usize) -> BTreeSet<u64> {
        &self.tenants[tail].acknowledged - &self.tails[tail].received
    }

    pub(super) fn complaint_of_tail(&self, tail: usize) -> Option<String> {
        let lines = &self.tails[tail];
        let mut uncovered = Vec::new();
        let mut stored = Vec::new();
        for number in self.missing_in_tail(tail) {
            if !self.positions.of(tail, number).into_iter().any(|position| lines.covers(number, position)) {
                uncovered.push(number);
            }
            // A history is not read again, and the manual says so.
            let is_omitted = number < lines.history_end && !lines.lacking_in_history.is_empty();
            if self.tenants[tail].stored.contains(&number) && !is_omitted {
                stored.push(number);
            }
        }

        let (numbers, problem) = if uncovered.len() as u64 > lines.counted {
            (uncovered, "without a report that covers them")
        } else {
            (stored, "although a query finds them")
        };
        let first = self.positions.of(tail, *numbers.first()?).pop_first();
        let place = first.map_or_else(|| "no log".to_owned(), |it| format!("batch {} of {}", it.batch, it.log));
        Some(format!(
            "the tail of tenant {tail} lacks {} {problem}; the first is in {place}; reports: {}",
            list(numbers),
            Value::from(lines.reports.clone()),
        ))
    }
}

fn log_in(label: &Value) -> Option<LogId> {
    label.as_str()?.parse().ok()
}

fn number_in(label: &Value) -> Option<u64> {
    label.as_str()?.parse().ok()
}
