//! Finds valid rules that will not do what their author expects. Each finding says what to write
//! instead.

mod outcome;
mod query;
mod templates;
#[cfg(test)]
mod tests;

use std::time::Duration;

use tailwater_logql::ast::Expr;
use tailwater_yaml::{Dialect, Position, Yaml};

use crate::file::START;
use crate::{GroupPositions, Problem, Rule, RuleFile, RuleGroup, RuleKind, RulePositions};

/// A kind of finding. Its name is part of the output, and stays.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Check {
    /// A comparison cannot hold.
    NeverFires,
    /// The result has a series whatever the threshold is.
    AlwaysFires,
    /// The query parses, but cannot run.
    AlwaysFails,
    /// A label changes with the value.
    ValueInLabel,
    /// A label asks for lines.
    LineInLabel,
    /// A template compares the value with an integer.
    WholeNumber,
    /// Lines between two turns are in no window.
    ShortWindow,
    /// A line can fail the query.
    ParserErrors,
    /// A size in a filter is not the one that is written.
    RoundedSize,
    /// A part of the file is not read.
    Unread,
    /// A file lies where a server does not look for rules.
    Misplaced,
    /// Loki refuses or ignores something.
    Loki,
}

impl Check {
    /// All checks.
    pub const ALL: [Self; 12] = [
        Self::NeverFires,
        Self::AlwaysFires,
        Self::AlwaysFails,
        Self::ValueInLabel,
        Self::LineInLabel,
        Self::WholeNumber,
        Self::ShortWindow,
        Self::ParserErrors,
        Self::RoundedSize,
        Self::Unread,
        Self::Misplaced,
        Self::Loki,
    ];

    /// Returns the name by which users leave it out.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::NeverFires => "never-fires",
            Self::AlwaysFires => "always-fires",
            Self::AlwaysFails => "always-fails",
            Self::ValueInLabel => "value-in-label",
            Self::LineInLabel => "line-in-label",
            Self::WholeNumber => "whole-number",
            Self::ShortWindow => "short-window",
            Self::ParserErrors => "parser-errors",
            Self::RoundedSize => "rounded-size",
            Self::Unread => "unread",
            Self::Misplaced => "misplaced",
            Self::Loki => "loki",
        }
    }
}

/// The weight of a finding.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Severity {
    /// The file does not load. Only parsing finds these.
    Error,
    /// The rule is most likely wrong.
    Warning,
    /// The rule is wrong only for lines that its author may be able to exclude.
    Note,
}

impl Severity {
    /// Returns the word in the output.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Error => "error",
            Self::Warning => "warning",
            Self::Note => "note",
        }
    }
}

/// A warning or a note.
#[derive(Clone, Debug)]
pub struct Finding {
    /// Its place, and a text that names group and rule.
    pub problem: Problem,
    /// The check that has found it.
    pub check: Check,
    /// Never [`Severity::Error`].
    pub severity: Severity,
}

/// A finding without its place.
#[derive(PartialEq)]
struct Remark {
    check: Check,
    severity: Severity,
    text: String,
}

impl Remark {
    fn warning(check: Check, text: impl Into<String>) -> Self {
        Self { check, severity: Severity::Warning, text: text.into() }
    }

    fn note(check: Check, text: String) -> Self {
        Self { check, severity: Severity::Note, text }
    }
}

#[derive(Default)]
struct Findings {
    all: Vec<Finding>,
    /// The start of the next messages, which names group and rule.
    subject: String,
}

impl Findings {
    /// Adds each remark once, because the operands of a ratio often have the same.
    fn add(&mut self, position: Option<&Position>, remarks: &[Remark]) {
        let position = position.copied().unwrap_or_default();

        for (index, remark) in remarks.iter().enumerate() {
            if !remarks[..index].contains(remark) {
                let problem = Problem { position, message: format!("{}{}", self.subject, remark.text) };
                self.all.push(Finding { problem, check: remark.check, severity: remark.severity });
            }
        }
    }
}

/// Returns the findings of a file in the order of their places. `default_interval` is that of
/// groups without one.
#[must_use]
pub fn check(file: &RuleFile, default_interval: Duration) -> Vec<Finding> {
    let mut findings = Findings::default();

    if file.namespace.is_some() {
        let text = "the key `namespace` is for lokitool and `tailwater rules sync`; in a folder of Loki it stops \
                    the loading of all rules, so remove it there";
        findings.add(Some(&START), &[Remark::warning(Check::Loki, text)]);
    }
    for note in &file.notes {
        findings.add(Some(&note.position), &[Remark::warning(Check::Unread, &note.message)]);
    }

    for (group, places) in file.groups.iter().zip(&file.positions) {
        findings.subject = format!("group {:?}: ", group.name);
        check_group(group, places, &mut findings);

        for (rule, places) in group.rules.iter().zip(&places.rules) {
            let key = if rule.kind == RuleKind::Alert { "alert" } else { "record" };
            findings.subject = format!("group {:?}, {key} {:?}: ", group.name, rule.name);
            findings.add(Some(&places.expr), &of_query(rule, group.interval_or(default_interval)));
            if rule.kind == RuleKind::Alert {
                check_alert(rule, places, &mut findings);
            }
        }
    }

    findings.all.sort_by_key(|finding| finding.problem.position);
    findings.all
}

/// Returns the finding of a text that has only blanks and comments. Its [`RuleFile`] cannot tell it
/// from `groups: []`.
#[must_use]
pub fn check_empty(text: &str) -> Option<Finding> {
    let is_empty = tailwater_yaml::parse(text, Dialect::Verbatim).is_ok_and(|root| root.value == Yaml::Null);
    let message = "in a folder of Loki an empty file stops the loading of all rules; there, write `groups: []`";

    is_empty.then(|| Finding {
        problem: Problem { position: START, message: message.to_owned() },
        check: Check::Loki,
        severity: Severity::Warning,
    })
}

fn check_group(group: &RuleGroup, places: &GroupPositions, findings: &mut Findings) {
    if !group.labels.is_empty() {
        let text = "Loki ignores the `labels` of a group; there, write them in each rule";
        findings.add(places.keys.get("labels"), &[Remark::warning(Check::Loki, text)]);
    }
    if group.query_offset.is_some_and(|offset| !offset.is_zero()) {
        let text = "Loki ignores `query_offset`; there, write `offset` after each window";
        findings.add(places.keys.get("query_offset"), &[Remark::warning(Check::Loki, text)]);
    }

    if group.rules.iter().any(|rule| rule.kind == RuleKind::Alert) {
        for (name, template) in &group.labels {
            findings.add(places.labels.get(name), &templates::of_label(name, template));
        }
    }
}

fn check_alert(rule: &Rule, places: &RulePositions, findings: &mut Findings) {
    if !rule.keep_firing_for.is_zero() {
        let text = "Loki ignores `keep_firing_for`; there, write a longer window";
        findings.add(places.keys.get("keep_firing_for"), &[Remark::warning(Check::Loki, text)]);
    }

    for (name, template) in &rule.labels {
        findings.add(places.labels.get(name), &templates::of_label(name, template));
    }
    for (name, template) in &rule.annotations {
        findings.add(places.annotations.get(name), &templates::of_annotation(name, template));
    }
}

fn of_query(rule: &Rule, interval: Duration) -> Vec<Remark> {
    match (tailwater_logql::parse(&rule.expr), rule.kind) {
        (Ok(Expr::Metric(expr)), RuleKind::Alert) => {
            outcome::remarks(&expr).into_iter().chain(query::of_metric(&expr, interval)).collect()
        }
        (Ok(Expr::Metric(expr)), RuleKind::Record) => query::of_metric(&expr, interval),
        (Ok(Expr::Log(expr)), RuleKind::Alert) => query::of_log(&expr),
        (Ok(Expr::Log(_)), RuleKind::Record) => {
            let text = "it fails at every turn, because a log query has no samples to record; write \
                        `count_over_time(… [5m])` around it";
            vec![Remark::warning(Check::AlwaysFails, text)]
        }
        // Reading the file has reported it.
        (Err(_), _) => Vec::new(),
    }
}
