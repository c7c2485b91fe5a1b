//! Compares what the clients of a reader have seen with their cell.

use std::time::Duration;

use tailwater_model::Timestamp;
use tailwater_wire::frame::Notice;

use super::answers::{Answer, Warning};
use super::stage::{Fate, Line, Stage};
use super::tails::{Habit, Report, Seen, Tail};
use super::{Cell, Reader};

/// Longest delay of a new line during an outage of the store.
const MAX_DELAY: Duration = Duration::from_secs(60);

/// Time by which an alert may follow its line, and by which a client may notice that.
const ALERT_DELAY: Duration = Duration::from_secs(5);

/// Age from which an answer without a warning must have a line.
const SETTLE_TIME: Duration = Duration::from_secs(3);

/// The subject of the notices about an outage.
const STORE: &str = "store";

/// The words before the cause of a gap in the warning of a step or turn.
const NAMED_GAP: &str = "lines may be missing, because";

const NOTHING_LOST: &str = "has all lines, so the row does not test what it claims";

pub(super) fn find_faults(stage: &Stage, reader: Reader, cell: Cell) -> Vec<String> {
    let mut faults = Vec::new();
    if cell == Cell::Ends {
        return faults;
    }

    for tail in stage.tails.iter().filter(|tail| tail.reader == reader) {
        let seen = tail.seen.lock();
        let found = TailJudge { stage, cell, tail, seen: &seen }.find_faults();
        if !found.is_empty() {
            faults.push(format!("{} {}; {}", tail.describe(), found.join(", and "), describe_seen(&seen)));
        }
    }

    for poller in stage.pollers.iter().filter(|poller| poller.reader == reader) {
        let answers = poller.answers.lock();
        let found = AnswerJudge { stage, cell, reader, answers: &answers }.find_faults();
        if !found.is_empty() {
            faults.push(format!("the client {}{}", found.join(", and "), describe_answers(stage, &answers)));
        }
    }
    faults
}

fn describe_seen(seen: &Seen) -> String {
    let names: Vec<_> = seen.lines.iter().map(|(name, _)| name).collect();
    let error = seen.last_error.as_ref().map(|error| format!(", and the error {error}")).unwrap_or_default();
    format!("it has the lines {names:?} and the reports {:?}{error}", seen.reports)
}

/// Lists the answers that differ from the one before, each with its second of the run.
fn describe_answers(stage: &Stage, answers: &[Answer]) -> String {
    let begin = stage.cluster.world.begin;
    let mut text = format!("; it is calm from {} s on", stage.calm_since.since(begin).as_secs());
    for equal in answers.chunk_by(|a, b| a.counts == b.counts && a.warning == b.warning) {
        let Answer { time, counts, warning, .. } = &equal[0];
        text += &format!("\n    {} s: {counts:?} {warning:?}", time.since(begin).as_secs());
    }
    text
}

fn allows_loss(cell: Cell) -> bool {
    matches!(cell, Cell::Gap | Cell::Doubt | Cell::Hidden)
}

/// Checks how often each line has come. Returns the lines whose absence needs a report.
fn check_counts<'a>(
    lines: impl Iterator<Item = &'a Line>,
    cell: Cell,
    count: impl Fn(&str) -> u64,
    faults: &mut Vec<String>,
) -> Vec<&'a Line> {
    let mut missing = Vec::new();
    for line in lines {
        match count(line.name) {
            0 if line.fate == Fate::Lost && allows_loss(cell) => missing.push(line),
            0 => faults.push(format!("lacks `{}`", line.name)),
            1 => {}
            _ => faults.push(format!("has `{}` twice", line.name)),
        }
    }

    if cell == Cell::Gap && missing.is_empty() {
        faults.push(NOTHING_LOST.to_owned());
    }
    missing
}

/// The batches of a report. `through` is `u64::MAX` for an open end.
struct ReportedRange<'a> {
    log: &'a str,
    after: u64,
    through: u64,
}

impl<'a> ReportedRange<'a> {
    fn of(report: &'a Report) -> Option<Self> {
        let through = report.get("through").map_or(u64::MAX, |through| through.parse().unwrap());
        Some(Self { log: report.get("log")?, after: report.get("after")?.parse().unwrap(), through })
    }

    fn covers(&self, line: &Line) -> bool {
        self.log == line.log.to_string() && self.after < line.batch.get() && line.batch.get() <= self.through
    }

    fn ends_by(&self, line: &Line) -> bool {
        self.log == line.log.to_string() && self.through <= line.batch.get()
    }

    fn overlaps(&self, other: &Self) -> bool {
        let is_equal = self.after == other.after && self.through == other.through;
        self.log == other.log && (is_equal || (self.after < other.through && other.after < self.through))
    }
}

struct TailJudge<'a> {
    stage: &'a Stage,
    cell: Cell,
    tail: &'a Tail,
    seen: &'a Seen,
}

impl TailJudge<'_> {
    fn find_faults(&self) -> Vec<String> {
        let mut faults = Vec::new();
        let missing = check_counts(self.stage.lines.iter(), self.cell, |name| self.count(name), &mut faults);

        let has_reports = !self.seen.reports.is_empty();
        if allows_loss(self.cell) {
            self.check_ranges(&missing, &mut faults);
            self.check_labels(&missing, &mut faults);
        } else if has_reports {
            faults.push("has a needless report".to_owned());
        }

        let has_resumed = matches!(self.tail.habit, Habit::Leaves | Habit::Hops);
        if self.seen.has_incomplete_resume && !has_reports {
            faults.push("has `resumed: false` without a report".to_owned());
        } else if has_resumed && has_reports && !self.seen.has_incomplete_resume {
            faults.push("has a report without `resumed: false`".to_owned());
        }

        if self.cell == Cell::Late {
            self.check_outage(&mut faults);
        }
        faults
    }

    fn count(&self, name: &str) -> u64 {
        self.seen.lines.iter().filter(|(line, _)| line == name).count() as u64
    }

    fn check_ranges(&self, missing: &[&Line], faults: &mut Vec<String>) {
        let ranges: Vec<_> = self.seen.reports.iter().filter_map(ReportedRange::of).collect();
        // Without tokens, a slow client needs no positions.
        let has_only_count = !self.tail.has_extensions && self.closing_counts().sum::<u64>() >= missing.len() as u64;
        for line in missing {
            if !has_only_count && !ranges.iter().any(|range| range.covers(line)) {
                faults.push(format!("lacks `{}` without a report that covers it", line.name));
            }
        }

        if (0..ranges.len()).any(|index| ranges[..index].iter().any(|earlier| earlier.overlaps(&ranges[index]))) {
            faults.push("has a report twice".to_owned());
        }
        if ranges.iter().any(|range| range.ends_by(self.stage.line("passed"))) {
            faults.push("has a report of batches that it had passed".to_owned());
        }
        if ranges.iter().filter(|range| !missing.iter().any(|line| range.covers(line))).count() > 1 {
            faults.push("has several reports that cover no missing line".to_owned());
        }
    }

    fn check_labels(&self, missing: &[&Line], faults: &mut Vec<String>) {
        // Each line that is judged beside a gap may lack its partner, which is no further gap.
        let of_gaps = self.seen.reports.iter().filter(|report| report["reason"] != "related_unreadable");
        let (with_range, without): (Vec<_>, Vec<_>) = of_gaps.partition(|report| ReportedRange::of(report).is_some());
        if without.len() > self.closing_counts().count().min(1) {
            faults.push("has a report without a range".to_owned());
        }
        if self.closing_counts().any(|count| count > missing.len() as u64) {
            faults.push("has counted more dropped lines than it lacks".to_owned());
        }

        let with_cause = with_range.iter().filter(|report| report["reason"] != "log_gone");
        let mut causes = with_cause.map(|report| report.get("cause").map_or("", String::as_str));
        if let Some(cause) = causes.find(|cause| !self.stage.causes.contains(cause)) {
            faults.push(format!("has the cause {cause:?} in place of {:?}", self.stage.causes));
        }
    }

    /// Returns the numbers of lines with which a slow tail has ended its catch-ups.
    fn closing_counts(&self) -> impl Iterator<Item = u64> {
        let reports = self.seen.reports.iter().filter(|_| self.tail.habit == Habit::Pauses);
        let without_range = reports.filter(|report| ReportedRange::of(report).is_none());
        without_range.filter_map(|report| report.get("dropped_lines")?.parse().ok())
    }

    fn check_outage(&self, faults: &mut Vec<String>) {
        let deadline = self.stage.line("new").acknowledged_at.saturating_add(MAX_DELAY);
        if !self.seen.lines.iter().any(|(name, arrived_at)| name == "new" && *arrived_at <= deadline) {
            faults.push("has not got `new` within a minute".to_owned());
        }
        if !self.tail.has_extensions {
            return;
        }

        let notices = &self.seen.notices;
        let away = notices.iter().rposition(|notice| matches!(notice, Notice::Away { what, .. } if what == STORE));
        let back = notices.iter().rposition(|notice| matches!(notice, Notice::Back { what, .. } if what == STORE));
        if away.is_none() {
            faults.push("has no notice that the store is away".to_owned());
        } else if back < away && self.tail.habit != Habit::Hops {
            faults.push("has no notice that the store is back".to_owned());
        }
    }
}

struct AnswerJudge<'a> {
    stage: &'a Stage,
    cell: Cell,
    reader: Reader,
    answers: &'a [Answer],
}

impl AnswerJudge<'_> {
    fn find_faults(&self) -> Vec<String> {
        let Some(last) = self.answers.last() else { return vec!["has no answer".to_owned()] };
        let mut faults = Vec::new();

        // A window may lose a line that it has counted, as a query would.
        let lines = self.stage.lines.iter().filter(|line| self.reader != Reader::Mark || line.fate != Fate::Passed);
        let missing = check_counts(lines, self.cell, |name| self.highest_count(name), &mut faults);
        if self.reader == Reader::Mark && last.counts.contains_key("passed") {
            faults.push("has a line from before its mark".to_owned());
        }

        let report = self.report();
        if !missing.is_empty() && report.is_none() && !self.has_named_gap() && self.cell != Cell::Hidden {
            faults.push(format!("lacks `{}` without a report", missing[0].name));
        }
        if let Some(Warning::Partial(text) | Warning::Failing(text)) = report.or(last.warning.as_ref())
            && !allows_loss(self.cell)
        {
            faults.push(format!("has the needless warning {text:?}"));
        }

        if let Some((line, time)) = self.answers.iter().find_map(|answer| self.silent_omission(answer)) {
            let age = time.since(line.acknowledged_at).as_secs();
            faults.push(format!("has an answer without a warning that lacks `{}` after {age} s", line.name));
        }
        if self.answers.iter().any(|answer| matches!(answer.warning, Some(Warning::Overdue))) {
            faults.push("has waited beyond its deadline".to_owned());
        }
        if self.cell == Cell::Late && !self.has_new_line_in_time() {
            faults.push("has not got `new` within a minute".to_owned());
        }
        faults
    }

    fn highest_count(&self, name: &str) -> u64 {
        self.answers.iter().filter_map(|answer| answer.counts.get(name)).copied().max().unwrap_or(0)
    }

    /// Returns a warning that stands for lost lines, and not for an outage.
    fn report(&self) -> Option<&Warning> {
        match self.reader {
            // Every page after a loss repeats the warning.
            Reader::Mark => self.answers.last()?.warning.as_ref(),
            Reader::LineAlert => {
                let mut warnings = self.answers.iter().filter_map(|answer| answer.warning.as_ref());
                warnings.find(|warning| matches!(warning, Warning::Failing(_)))
            }
            _ => {
                let calm = self.answers.iter().filter(|answer| answer.time >= self.stage.calm_since);
                let last = self.stage.last_missed;
                calm.filter(|answer| answer.counts.contains_key(last) && answer.later.iter().all(|name| name != last))
                    .find_map(|answer| answer.warning.as_ref())
            }
        }
    }

    /// Returns true if a step or turn has told of a gap. It may have warned of an outage too.
    fn has_named_gap(&self) -> bool {
        let mut warnings = self.answers.iter().filter_map(|answer| answer.warning.as_ref());
        matches!(self.reader, Reader::MetricTail | Reader::MetricRule)
            && warnings.any(|warning| matches!(warning, Warning::Partial(text) if text.contains(NAMED_GAP)))
    }

    /// Returns a line that still exists, and that an answer lacks although it claims to be whole.
    fn silent_omission(&self, answer: &Answer) -> Option<(&Line, Timestamp)> {
        let mut due = self.stage.lines.iter().filter(|line| {
            answer.warning.is_none() && line.fate == Fate::Kept && answer.time.since(line.acknowledged_at) > SETTLE_TIME
        });
        Some((due.find(|line| !answer.counts.contains_key(line.name))?, answer.time))
    }

    fn has_new_line_in_time(&self) -> bool {
        let deadline = self.stage.line("new").acknowledged_at.saturating_add(MAX_DELAY + ALERT_DELAY);
        self.answers.iter().any(|answer| answer.time <= deadline && answer.counts.contains_key("new"))
    }
}
