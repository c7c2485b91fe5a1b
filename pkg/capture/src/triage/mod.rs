//! `triage` and `report`: the errors of a capture, with their times and sources.

mod analysis;
mod classify;
mod correlate;
pub(crate) mod diff;
mod files;
mod html;
mod signature;
mod windows;

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use serde::Serialize;

pub(crate) use self::analysis::Analysis;
use self::analysis::Counts;
use self::correlate::{Correlation, correlations};
use self::windows::{MAX_POINTS, Point, Windows, short, timeline};
use crate::format::metadata::Metadata;
use crate::format::time::{Period, Time, or_zero};
use crate::text::{percent, shell_word};
use crate::{Capture, Error, Filter, Losses};

/// An error with one of these makes the severity high.
const SEVERE_WORDS: [&str; 5] = ["OOMKilled", "panic", "FATAL", "segfault", "core dumped"];

/// The options of a triage.
#[derive(Clone, Debug)]
pub struct TriageOptions {
    /// Threads; 0 for one per core.
    pub jobs: usize,
    /// Errors, and values per label, in the result.
    pub top: usize,
    /// The most frequent signatures that are kept.
    pub max_signatures: usize,
    /// Time per point of the timeline.
    pub window: Duration,
    /// Patterns of lines that are errors.
    pub errors: Vec<String>,
    /// Patterns of lines that are none.
    pub non_errors: Vec<String>,
    /// The words before a command's name in suggestions.
    pub program: &'static str,
}

impl Default for TriageOptions {
    fn default() -> Self {
        let program = "tailwater capture";
        Self {
            jobs: 0,
            top: 50,
            max_signatures: 10_000,
            window: Duration::from_secs(60),
            errors: Vec::new(),
            non_errors: Vec::new(),
            program,
        }
    }
}

#[derive(Clone, Debug, Serialize)]
struct ErrorGroup {
    signature: String,
    count: u64,
    first_seen: Time,
    example: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    level: String,
}

#[derive(Debug, Serialize)]
struct Talker {
    value: String,
    #[serde(flatten)]
    counts: Counts,
}

/// The result of `triage`.
#[derive(Debug, Serialize)]
pub struct Triage {
    dir: String,
    metadata: Metadata,
    timeline: Vec<Point>,
    errors: Vec<ErrorGroup>,
    talkers: BTreeMap<String, Vec<Talker>>,
    windows: Windows,
    correlations: Vec<Correlation>,
    #[serde(flatten)]
    all: Counts,
    /// The length of a point of the timeline.
    window: String,
    /// Errors whose signatures were too rare for `max_signatures`.
    ungrouped_error_lines: u64,
    #[serde(skip)]
    report: Report,
    #[serde(skip)]
    period: Period,
    #[serde(flatten)]
    losses: Losses,
}

/// The result of `report`.
#[derive(Debug, Serialize)]
pub struct Report {
    capture: ReportedCapture,
    /// The number of values of each label.
    labels: BTreeMap<String, usize>,
    triage: ReportedTriage,
    severity: &'static str,
    suggested_commands: Vec<String>,
}

#[derive(Debug, Serialize)]
struct ReportedCapture {
    dir: String,
    files: usize,
    entries: u64,
    bytes: u64,
    #[serde(serialize_with = "or_zero")]
    started: Option<Time>,
    #[serde(serialize_with = "or_zero")]
    stopped: Option<Time>,
    duration_seconds: f64,
}

#[derive(Debug, Serialize)]
struct ReportedTriage {
    #[serde(flatten)]
    all: Counts,
    error_rate_pct: f64,
    top_errors: Vec<ErrorGroup>,
    windows: Windows,
}

impl Capture {
    /// Analyses the selected entries.
    ///
    /// # Errors
    /// A pattern is invalid, or the capture may not be read.
    pub fn triage(&self, filter: &Filter, options: &TriageOptions) -> Result<Triage, Error> {
        let mut analysis = Analysis::new(self, filter, options)?;
        analysis.limit_windows(MAX_POINTS);

        let all = analysis.all;
        let timeline = timeline(&analysis);
        let windows = Windows::new(&analysis, &timeline);
        let errors = top_errors(&analysis, options.top);

        let error_rate_pct = percent(all.error_lines, all.total_lines);
        let severity = match error_rate_pct {
            _ if errors.iter().any(|group| SEVERE_WORDS.iter().any(|word| group.example.contains(word))) => "high",
            ..=1.0 => "low",
            ..=5.0 => "medium",
            _ => "high",
        };

        let run = if self.metadata.period().0.is_some() { self.metadata.period() } else { analysis.period };
        let report = Report {
            capture: ReportedCapture {
                dir: self.shown.clone(),
                files: self.files.len(),
                entries: all.total_lines,
                bytes: self.stored_bytes(),
                started: self.metadata.started.or(run.first()),
                stopped: self.metadata.stopped,
                duration_seconds: run.duration().as_nanos() as f64 / 1e9,
            },
            labels: analysis.talkers.iter().map(|(name, values)| (name.clone(), values.len())).collect(),
            suggested_commands: suggestions(&self.shown, options.program, &windows, &errors),
            triage: ReportedTriage { all, error_rate_pct, top_errors: errors.clone(), windows: windows.clone() },
            severity,
        };

        Ok(Triage {
            dir: self.shown.clone(),
            metadata: self.metadata.clone(),
            timeline,
            errors,
            talkers: top_talkers(&analysis, options.top),
            windows,
            correlations: correlations(&analysis),
            all,
            window: short(analysis.window),
            ungrouped_error_lines: analysis.ungrouped_errors,
            report,
            period: analysis.period,
            losses: self.losses(),
        })
    }
}

impl Triage {
    /// The short form.
    #[must_use]
    pub fn report(&self) -> &Report {
        &self.report
    }
}

fn top_errors(analysis: &Analysis, top: usize) -> Vec<ErrorGroup> {
    let mut groups: Vec<_> = analysis.groups().collect();
    groups.sort_unstable_by_key(|(signature, level, errors)| (Reverse(errors.count), *signature, *level));
    let groups = groups.into_iter().take(top).map(|(signature, level, errors)| ErrorGroup {
        signature: signature.to_owned(),
        count: errors.count,
        first_seen: errors.first_seen,
        example: errors.example.clone(),
        level: level.to_owned(),
    });
    groups.collect()
}

fn top_talkers(analysis: &Analysis, top: usize) -> BTreeMap<String, Vec<Talker>> {
    let of_label = |values: &hashbrown::HashMap<String, Counts>| {
        let mut values: Vec<_> = values.iter().collect();
        values.sort_unstable_by_key(|(value, counts)| (Reverse(counts.total_lines), *value));
        values.into_iter().take(top).map(|(value, counts)| Talker { value: value.clone(), counts: *counts }).collect()
    };
    analysis.talkers.iter().map(|(name, values)| (name.clone(), of_label(values))).collect()
}

fn suggestions(dir: &str, program: &str, windows: &Windows, errors: &[ErrorGroup]) -> Vec<String> {
    let dir = shell_word(&if dir.starts_with('-') { format!("./{dir}") } else { dir.to_owned() });

    let mut commands = Vec::new();
    if let Some(peak) = &windows.peak_error {
        commands.push(format!("{program} slice {dir} --from {} --to {} --out ./peak", peak.from, peak.to));
    }
    for (rank, group) in (1..).zip(errors).take(3) {
        let Some(pattern) = signature::pattern_of(&group.signature, &group.example) else { continue };
        let pattern = shell_word(&pattern);
        commands.push(format!("{program} slice {dir} --grep {pattern} --out ./error-{rank}"));
    }
    if errors.is_empty() {
        commands.push(format!("{program} inspect {dir}"));
    }
    commands
}
