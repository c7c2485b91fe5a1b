//! `diff`: two captures side by side, or one judged against a baseline.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::fmt;

use serde::Serialize;
use tailwater_golang::duration::format_go;
use tailwater_model::format::capture::number;

use super::windows::MAX_POINTS;
use super::{Analysis, TriageOptions};
use crate::format::time::{MINUTE, Time, or_zero};
use crate::text::{excerpt, percent, printable};
use crate::{Capture, Error, Filter};

/// Text shows this many patterns and rows; JSON has all.
const MAX_SHOWN: usize = 20;
const MAX_SHOWN_MINUTES: usize = 60;

/// The verdicts of a comparison with a baseline.
pub const VERDICTS: [&str; 4] = ["regression", "improvement", "different", "stable"];

#[derive(Debug, Serialize)]
struct Side {
    dir: String,
    #[serde(serialize_with = "or_zero")]
    started: Option<Time>,
    #[serde(serialize_with = "or_zero")]
    stopped: Option<Time>,
    /// Nanoseconds.
    duration: i64,
    lines: u64,
    lines_per_sec: f64,
    labels: Vec<String>,
}

#[derive(Debug, Serialize)]
struct Pattern {
    pattern: String,
    count: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    baseline_count: Option<u64>,
}

/// The lines of the same minute since each capture's first line.
#[derive(Debug, Serialize)]
struct Rates {
    /// By the clock of A.
    minute: Time,
    rate_a: u64,
    rate_b: u64,
    offset_minutes: i64,
}

/// The result of `diff`.
#[derive(Debug, Serialize)]
pub struct Diff {
    a: Side,
    b: Side,
    labels_only_a: Vec<String>,
    labels_only_b: Vec<String>,
    errors_only_a: Vec<Pattern>,
    errors_only_b: Vec<Pattern>,
    rate_compare: Vec<Rates>,
    #[serde(skip)]
    judgement: Judgement,
}

/// The result of `diff --baseline`.
#[derive(Debug, Serialize)]
pub struct Judgement {
    baseline: String,
    current: String,
    error_rate_change: String,
    volume_change: String,
    new_error_patterns: Vec<Pattern>,
    missing_labels: Vec<String>,
    new_labels: Vec<String>,
    /// One of [`VERDICTS`].
    pub verdict: &'static str,
    confidence: f64,
}

fn side(capture: &Capture, analysis: &Analysis) -> Side {
    let metadata = &capture.metadata;
    let lines = analysis.all.total_lines;
    let run = if metadata.period().0.is_some() { metadata.period() } else { analysis.period };

    Side {
        dir: capture.shown.clone(),
        started: metadata.started.or(run.first()),
        stopped: metadata.stopped,
        duration: run.duration().as_nanos() as i64,
        lines,
        lines_per_sec: run.rate(lines),
        labels: analysis.talkers.keys().cloned().collect(),
    }
}

/// The patterns of `own`, most frequent first, each with its count in `baseline`.
fn compare_patterns(own: &Analysis, baseline: &Analysis) -> Vec<Pattern> {
    let baseline = baseline.patterns();

    let mut patterns = Vec::new();
    for (shape, occurrences) in own.patterns() {
        let baseline_count = baseline.get(shape).map_or(0, |occurrences| occurrences.count);
        patterns.push(Pattern {
            pattern: occurrences.signature.to_owned(),
            count: occurrences.count,
            baseline_count: Some(baseline_count),
        });
    }
    patterns.sort_by_key(|pattern| Reverse(pattern.count));
    patterns
}

/// The patterns that `other` lacks.
fn exclusive_patterns(own: &Analysis, other: &Analysis) -> Vec<Pattern> {
    let exclusive = compare_patterns(own, other).into_iter().filter(|pattern| pattern.baseline_count == Some(0));
    exclusive.map(|pattern| Pattern { baseline_count: None, ..pattern }).collect()
}

/// The patterns that are new, or more than twice as frequent as in `baseline`.
fn worse_patterns(current: &Analysis, baseline: &Analysis) -> Vec<Pattern> {
    let mut patterns = compare_patterns(current, baseline);
    patterns.retain(|pattern| pattern.count > 2 * pattern.baseline_count.unwrap_or(0));
    patterns
}

fn rates(a: &Analysis, b: &Analysis) -> Vec<Rates> {
    let mut rows = BTreeMap::<i64, [u64; 2]>::new();
    let first = |analysis: &Analysis| analysis.windows.keys().next().copied();
    for (column, analysis) in [a, b].into_iter().enumerate() {
        for (start, counts) in &analysis.windows {
            let row: &mut [u64; 2] = rows.entry(start / MINUTE - first(analysis).unwrap_or(0) / MINUTE).or_default();
            row[column] = counts.total_lines;
        }
    }

    let origin = first(a).or(first(b)).unwrap_or(0);
    let row = |(offset_minutes, [rate_a, rate_b]): (i64, [u64; 2])| Rates {
        minute: Time::utc(origin.saturating_add(offset_minutes.saturating_mul(MINUTE))),
        rate_a,
        rate_b,
        offset_minutes,
    };
    rows.into_iter().take(MAX_POINTS).map(row).collect()
}

/// In percent of the old value; +100 from zero.
fn change(old: f64, new: f64) -> f64 {
    if old > 0.0 {
        ((new - old) / old * 1e8).round() / 1e6
    } else if new > 0.0 {
        100.0
    } else {
        0.0
    }
}

/// The verdict and its confidence, from the changes in percent.
fn verdict(errors: f64, volume: f64, has_patterns: bool) -> (&'static str, f64) {
    match has_patterns {
        _ if errors < -20.0 => ("improvement", if errors < -50.0 { 0.9 } else { 0.7 }),
        true if errors > 200.0 => ("regression", 0.95),
        true if errors > 50.0 => ("regression", if errors > 100.0 { 0.85 } else { 0.7 }),
        _ if volume.abs() > 50.0 && errors <= 50.0 => ("different", 0.6),
        false if errors > 50.0 => ("different", 0.5),
        false if errors <= 20.0 => ("stable", if errors.abs() <= 5.0 { 0.95 } else { 0.8 }),
        true => ("different", 0.5),
        false => ("stable", 0.5),
    }
}

impl Diff {
    /// Compares two captures.
    ///
    /// # Errors
    /// A pattern is invalid, or a capture may not be read.
    pub fn new(a: &Capture, b: &Capture, options: &TriageOptions) -> Result<Self, Error> {
        let old = Analysis::new(a, &Filter::default(), options)?;
        let new = Analysis::new(b, &Filter::default(), options)?;
        let a = side(a, &old);
        let b = side(b, &new);

        let only = |own: &Side, other: &Side| {
            Vec::from_iter(own.labels.iter().filter(|name| !other.labels.contains(name)).cloned())
        };
        let error_rate = |analysis: &Analysis| percent(analysis.all.error_lines, analysis.all.total_lines);
        let errors = change(error_rate(&old), error_rate(&new));
        let volume = change(a.lines as f64, b.lines as f64);
        let new_error_patterns = worse_patterns(&new, &old);
        let (verdict, confidence) = verdict(errors, volume, !new_error_patterns.is_empty());

        // Adding zero removes the sign of -0.
        let signed = |change: f64| format!("{:+}%", change.round() + 0.0);

        Ok(Self {
            labels_only_a: only(&a, &b),
            labels_only_b: only(&b, &a),
            errors_only_a: exclusive_patterns(&old, &new),
            errors_only_b: exclusive_patterns(&new, &old),
            rate_compare: rates(&old, &new),
            judgement: Judgement {
                baseline: a.dir.clone(),
                current: b.dir.clone(),
                error_rate_change: signed(errors),
                volume_change: signed(volume),
                new_error_patterns,
                missing_labels: only(&a, &b),
                new_labels: only(&b, &a),
                verdict,
                confidence,
            },
            a,
            b,
        })
    }

    /// B, judged against A.
    #[must_use]
    pub fn judgement(&self) -> &Judgement {
        &self.judgement
    }
}

fn write_labels(f: &mut fmt::Formatter<'_>, title: &str, names: &[String]) -> fmt::Result {
    if names.is_empty() { Ok(()) } else { writeln!(f, "\n{title}: [{}]", printable(&names.join(" "))) }
}

fn write_patterns(f: &mut fmt::Formatter<'_>, title: &str, patterns: &[Pattern]) -> fmt::Result {
    if !patterns.is_empty() {
        writeln!(f, "\n{title}:")?;
    }
    for Pattern { pattern, count, baseline_count } in patterns.iter().take(MAX_SHOWN) {
        let before = baseline_count.map(|before| if before == 0 { "NEW ".to_owned() } else { format!("{before} -> ") });
        writeln!(f, "  [{}{count}] {}", before.unwrap_or_default(), excerpt(pattern, 200))?;
    }
    write_more(f, patterns.len(), MAX_SHOWN)
}

fn write_more(f: &mut fmt::Formatter<'_>, all: usize, shown: usize) -> fmt::Result {
    if all > shown { writeln!(f, "  and {} more; --json lists them", number((all - shown) as u64)) } else { Ok(()) }
}

impl fmt::Display for Diff {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (name, side) in [("A", &self.a), ("B", &self.b)] {
            writeln!(f, "Capture {name}: {}", side.dir)?;
            writeln!(f, "  {} lines, {:.1} lines/sec, {}", side.lines, side.lines_per_sec, format_go(side.duration))?;
        }

        write_labels(f, "Labels only in A", &self.labels_only_a)?;
        write_labels(f, "Labels only in B", &self.labels_only_b)?;
        write_patterns(f, "Errors only in A", &self.errors_only_a)?;
        write_patterns(f, "Errors only in B", &self.errors_only_b)?;

        writeln!(f, "\nRate comparison (lines/min):\n  {:20} {:>8} {:>8}", "Minute", "A", "B")?;
        for Rates { minute, rate_a, rate_b, offset_minutes } in self.rate_compare.iter().take(MAX_SHOWN_MINUTES) {
            let minute = format!("{} (+{offset_minutes})", &minute.date_time()[11..16]);
            writeln!(f, "  {minute:20} {rate_a:>8} {rate_b:>8}")?;
        }
        write_more(f, self.rate_compare.len(), MAX_SHOWN_MINUTES)
    }
}

impl fmt::Display for Judgement {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "Baseline: {}\nCurrent:  {}\n", self.baseline, self.current)?;
        writeln!(f, "Verdict:    {} (confidence {:.0}%)", self.verdict, self.confidence * 100.0)?;
        writeln!(f, "Error rate: {}\nVolume:     {}", self.error_rate_change, self.volume_change)?;
        write_patterns(f, "New/worse error patterns", &self.new_error_patterns)?;
        write_labels(f, "Missing labels (in baseline, not in current)", &self.missing_labels)?;
        write_labels(f, "New labels (in current, not in baseline)", &self.new_labels)
    }
}

#[cfg(test)]
mod tests {
    use super::verdict;

    #[test]
    fn the_first_rule_that_holds_gives_the_verdict() {
        for (errors, volume, has_patterns, expected) in [
            (-60.0, 90.0, true, ("improvement", 0.9)),
            (140.0, 90.0, true, ("regression", 0.85)),
            (50.0, -60.0, true, ("different", 0.6)),
            (60.0, 0.0, false, ("different", 0.5)),
            (-20.0, 0.0, false, ("stable", 0.8)),
            (0.0, 0.0, true, ("different", 0.5)),
            (30.0, 0.0, false, ("stable", 0.5)),
        ] {
            assert_eq!(verdict(errors, volume, has_patterns), expected);
        }
    }
}
