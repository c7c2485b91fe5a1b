//! Missing and damaged lines of a capture.

use std::collections::BTreeMap;
use std::fmt;

use serde::Serialize;
use tailwater_model::format::capture::count;

use crate::text::excerpt;

/// Texts of unreadable lines that are kept per file.
const MAX_EXAMPLES: usize = 3;
const MAX_PROBLEMS: usize = 50;

/// The damage that a reader has found in one file.
#[derive(Clone, Debug, Default)]
pub(crate) struct Damage {
    pub(crate) cause: Option<String>,
    pub(crate) missing_lines: u64,
    pub(crate) unreadable_lines: u64,
    examples: Vec<String>,
}

impl Damage {
    pub(crate) fn add_unreadable(&mut self, text: &str) {
        self.unreadable_lines += 1;
        if self.examples.len() < MAX_EXAMPLES {
            self.examples.push(format!("\"{}\"", excerpt(text, 120)));
        }
    }

    pub(crate) fn add(&mut self, other: Self) {
        self.unreadable_lines += other.unreadable_lines;
        self.examples.extend(other.examples.into_iter().take(MAX_EXAMPLES - self.examples.len()));
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.cause.is_none() && self.missing_lines == 0 && self.unreadable_lines == 0
    }
}

/// The findings of all readers of a capture. A file that is read twice counts once.
#[derive(Debug, Default)]
pub(crate) struct Findings {
    /// Lines that the metadata reports as deleted or lost.
    pub(crate) absent_lines: u64,
    pub(crate) notes: Vec<String>,
    pub(crate) files: BTreeMap<String, Damage>,
}

/// The losses of a capture, as far as it has been read.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Losses {
    /// Lines that are known to have existed.
    pub missing_lines: u64,
    /// Lines of data files that are no entries.
    pub unreadable_lines: u64,
    /// One sentence per finding.
    #[serde(rename = "warnings")]
    pub problems: Vec<String>,
}

impl Findings {
    pub(crate) fn losses(&self) -> Losses {
        let mut losses = Losses { missing_lines: self.absent_lines, unreadable_lines: 0, problems: self.notes.clone() };

        for (name, damage) in &self.files {
            losses.missing_lines = losses.missing_lines.saturating_add(damage.missing_lines);
            losses.unreadable_lines += damage.unreadable_lines;

            let mut parts = Vec::from_iter(damage.cause.clone());
            if damage.missing_lines > 0 {
                parts.push(format!("{} missing", count(damage.missing_lines, "line")));
            }
            if damage.unreadable_lines > 0 {
                let examples = damage.examples.join(", ");
                parts.push(format!("{} unreadable: {examples}", count(damage.unreadable_lines, "line")));
            }
            losses.problems.push(format!("{}: {}", excerpt(name, 255), parts.join("; ")));
        }

        if losses.problems.len() > MAX_PROBLEMS {
            let more = losses.problems.drain(MAX_PROBLEMS..).len();
            losses.problems.push(format!("and {}", count(more as u64, "further problem")));
        }
        losses
    }
}

/// One warning per line, or nothing.
impl fmt::Display for Losses {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for problem in &self.problems {
            writeln!(f, "warning: {problem}")?;
        }

        match (count(self.missing_lines, "line"), self.unreadable_lines) {
            (_, 0) if self.missing_lines == 0 => Ok(()),
            (missing, 0) => writeln!(f, "warning: in all {missing} known to be missing"),
            (missing, unreadable) => writeln!(
                f,
                "warning: in all {missing} known to be missing, and {unreadable} unreadable \
                 (grep, export, slice and open keep the text of those only with --salvage)"
            ),
        }
    }
}
