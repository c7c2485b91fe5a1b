//! The files of `triage --out` and `report --out`, and what the commands print.

use std::fmt::{self, Write as _};
use std::path::Path;

use tailwater_model::format::capture::{count, number};
use tailwater_text::escape;

use super::windows::Point;
use super::{Talker, Triage};
use crate::export::{Content, write_output};
use crate::text::{excerpt, percent, printable};
use crate::tools::inspect::period_text;
use crate::{Error, Time};

const SUMMARY_ERRORS: usize = 10;
const SUMMARY_TALKERS: usize = 5;

/// Foreign text as a code span of Markdown.
fn code(text: &str) -> String {
    let text = excerpt(text, 300);
    let fence = "`".repeat(text.split(|c| c != '`').map(str::len).max().unwrap_or(0) + 1);
    let gap = if fence.len() > 1 || text.is_empty() { " " } else { "" };
    format!("{fence}{gap}{text}{gap}{fence}")
}

/// Text for one cell between tabs.
fn cell(text: &str) -> String {
    printable(text).replace('\t', r"\t")
}

fn text_of(write: impl FnOnce(&mut String) -> fmt::Result) -> String {
    let mut text = String::new();
    // A string takes all writes.
    let _written = write(&mut text);
    text
}

fn write_file(folder: &Path, name: &str, text: &str) -> Result<(), Error> {
    write_output(&folder.join(name), Content::Text, |out| Ok(out.write_all(text.as_bytes())?))?;
    Ok(())
}

impl Triage {
    /// Writes the files of `triage`. Earlier ones are replaced.
    ///
    /// # Errors
    /// The folder cannot be written.
    pub fn write(&self, folder: &Path, has_html: bool) -> Result<(), Error> {
        let files = [
            ("summary.md", text_of(|out| self.summary(out))),
            ("timeline.csv", text_of(|out| self.timeline_csv(out))),
            ("top_errors.txt", text_of(|out| self.top_errors(out))),
            ("top_talkers.txt", text_of(|out| self.top_talkers(out))),
            ("windows.json", serde_json::to_string_pretty(&self.windows).unwrap_or_default() + "\n"),
            ("sequence.txt", text_of(|out| self.sequence(out))),
        ];

        self.write_files(folder, &files, has_html)
    }

    /// Writes the files of `report`. Earlier ones are replaced.
    ///
    /// # Errors
    /// The folder cannot be written.
    pub fn write_report(&self, folder: &Path, has_html: bool) -> Result<(), Error> {
        let json = escape::json_document(&serde_json::to_string_pretty(&self.report).unwrap_or_default()) + "\n";
        self.write_files(folder, &[("report.json", json)], has_html)
    }

    fn write_files(&self, folder: &Path, files: &[(&str, String)], has_html: bool) -> Result<(), Error> {
        std::fs::create_dir_all(folder).map_err(Error::at(folder))?;

        for (name, text) in files {
            write_file(folder, name, text)?;
        }
        if has_html {
            write_file(folder, "report.html", &text_of(|out| self.html(out)))?;
        }
        Ok(())
    }

    pub(super) fn period_text(&self) -> String {
        match self.period.0 {
            Some((from, to)) => period_text(Time::utc(from.nanos), to) + " UTC",
            None => "no lines".to_owned(),
        }
    }

    pub(super) fn error_share(&self, errors: u64) -> f64 {
        percent(errors, self.all.error_lines)
    }

    fn summary(&self, out: &mut String) -> fmt::Result {
        writeln!(out, "# Triage of {}\n", code(&self.dir))?;
        writeln!(out, "* Period: {}", self.period_text())?;
        writeln!(out, "* Lines: {}", number(self.all.total_lines))?;
        writeln!(out, "* Errors: {} ({:.1}%)", number(self.all.error_lines), self.report.triage.error_rate_pct)?;
        writeln!(out, "* Severity: {}", self.report.severity)?;

        let mut section = |title: &str, rows: Vec<String>| {
            if rows.is_empty() { Ok(()) } else { writeln!(out, "\n## {title}\n\n{}", rows.join("\n")) }
        };
        let problems = self.losses.problems.iter().map(|problem| format!("* {}", code(problem)));
        section("Missing or damaged", problems.collect())?;

        let windows = self.windows.iter().map(|(name, window)| {
            format!("* {name}: {} UTC, {}", period_text(window.from, window.to), window.description)
        });
        section("Windows", windows.collect())?;

        let errors = (1..).zip(&self.errors).take(SUMMARY_ERRORS).map(|(rank, group)| {
            format!(
                "{rank}. {}: {} ({:.1}%)",
                code(&group.signature),
                number(group.count),
                self.error_share(group.count)
            )
        });
        let ungrouped = (self.ungrouped_error_lines > 0)
            .then(|| format!("\n{} had signatures too rare to keep.", count(self.ungrouped_error_lines, "error")));
        section("Top errors", errors.chain(ungrouped).collect())?;

        let talker = |Talker { value, counts }: &Talker| {
            let share = percent(counts.total_lines, self.all.total_lines);
            format!(
                "  * {}: {} ({share:.1}%), {}",
                code(value),
                count(counts.total_lines, "line"),
                count(counts.error_lines, "error")
            )
        };
        let talkers = self.talkers.iter().flat_map(|(name, values)| {
            [format!("* {}", code(name))].into_iter().chain(values.iter().take(SUMMARY_TALKERS).map(talker))
        });
        section("Top talkers", talkers.collect())?;

        let correlations = self.correlations.iter().map(|c| {
            format!(
                "* {} → {}: {}, {}s later, confidence {:.2}",
                code(&c.source),
                code(&c.target),
                c.pattern,
                c.lag_seconds,
                c.confidence
            )
        });
        section("Correlations", correlations.collect())?;

        section("Next steps", self.report.suggested_commands.iter().map(|command| format!("    {command}")).collect())
    }

    fn timeline_csv(&self, out: &mut String) -> fmt::Result {
        writeln!(out, "minute,total_lines,error_lines")?;
        for Point { time, counts } in &self.timeline {
            writeln!(out, "{time},{},{}", counts.total_lines, counts.error_lines)?;
        }
        Ok(())
    }

    fn top_errors(&self, out: &mut String) -> fmt::Result {
        for (rank, group) in (1..).zip(&self.errors) {
            let signature = cell(&group.signature);
            let share = self.error_share(group.count);
            let first = Time::utc(group.first_seen.nanos).whole_second();
            writeln!(out, "{rank}. {signature}\t{}\t({share:.1}%)\tfirst: {first}", group.count)?;
        }
        Ok(())
    }

    fn top_talkers(&self, out: &mut String) -> fmt::Result {
        for (name, values) in &self.talkers {
            writeln!(out, "{}{}:", if out.is_empty() { "" } else { "\n" }, cell(name))?;
            for Talker { value, counts } in values {
                let share = percent(counts.total_lines, self.all.total_lines);
                writeln!(
                    out,
                    "  {}\t{} lines\t({share:.1}%)\t{} errors",
                    cell(value),
                    counts.total_lines,
                    counts.error_lines
                )?;
            }
        }
        Ok(())
    }

    /// One column per service, one arrow per correlation.
    fn sequence(&self, out: &mut String) -> fmt::Result {
        let mut services = Vec::new();
        for name in self.correlations.iter().flat_map(|correlation| [&correlation.source, &correlation.target]) {
            if !services.contains(&name) {
                services.push(name);
            }
        }

        let names: Vec<_> = services.iter().map(|name| excerpt(name, 30)).collect();
        let Some(width) = names.iter().map(|name| name.chars().count().max(10) + 2).max() else {
            return writeln!(out, "No errors of two services are correlated.");
        };
        writeln!(out, "{}", names.iter().map(|name| format!("{name:width$}")).collect::<String>().trim_end())?;

        let column = |name: &String| services.iter().position(|known| *known == name).unwrap_or(0) * width;
        for correlation in &self.correlations {
            let from = column(&correlation.source);
            let to = column(&correlation.target);
            let mark = |at: usize| match at {
                _ if from < to && at + 1 == to => '>',
                _ if to < from && at == to + 1 => '<',
                _ if at > from.min(to) && at < from.max(to) => '-',
                _ if at.is_multiple_of(width) => '|',
                _ => ' ',
            };
            let row: String = (0..=(services.len() - 1) * width).map(mark).collect();
            writeln!(
                out,
                "{row}  +{}s {} ({:.2})",
                correlation.lag_seconds, correlation.pattern, correlation.confidence
            )?;
        }
        Ok(())
    }
}

impl fmt::Display for Triage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let lines = count(self.all.total_lines, "line");
        let errors = count(self.all.error_lines, "error");
        writeln!(
            f,
            "{}: {lines}, {errors} ({:.1}%), severity {}",
            self.dir, self.report.triage.error_rate_pct, self.report.severity
        )?;

        for (name, window) in self.windows.iter() {
            let title = format!("{name}:");
            writeln!(f, "{title:16}{} UTC, {}", period_text(window.from, window.to), window.description)?;
        }
        for group in self.errors.iter().take(SUMMARY_TALKERS) {
            writeln!(f, "{:>9}  {}", number(group.count), excerpt(&group.signature, 120))?;
        }
        Ok(())
    }
}
