//! `report.html`: one file without scripts. All text from the capture passes [`escape`], and the
//! page's policy forbids scripts and requests.

use std::fmt::{self, Write as _};

use tailwater_model::format::capture::number;

use super::analysis::Counts;
use super::{Talker, Triage};
use crate::Time;
use crate::text::{excerpt, percent};
use crate::tools::inspect::period_text;

const MAX_BARS: usize = 240;
const MAX_TALKERS: usize = 10;

fn escape(text: &str) -> String {
    excerpt(text, 2000)
        .replace('&', "&amp;")
        .replace('<', "&lt;")
        .replace('>', "&gt;")
        .replace('"', "&quot;")
        .replace('\'', "&#39;")
}

fn code(text: &str) -> String {
    format!("<code>{}</code>", escape(text))
}

/// Writes a table whose cells are HTML.
fn table<const N: usize>(
    out: &mut String,
    class: &str,
    head: [&str; N],
    rows: impl Iterator<Item = [String; N]>,
) -> fmt::Result {
    writeln!(out, "<table class=\"{class}\"><tr><th>{}", head.join("<th>"))?;
    for row in rows {
        writeln!(out, "<tr><td>{}", row.join("<td>"))?;
    }
    writeln!(out, "</table>")
}

impl Triage {
    pub(super) fn html(&self, out: &mut String) -> fmt::Result {
        let title = format!("Triage of {}", escape(&self.dir));
        let severity = self.report.severity;

        writeln!(out, "<!DOCTYPE html>\n<html lang=\"en\">\n<meta charset=\"utf-8\">")?;
        writeln!(
            out,
            r#"<meta http-equiv="Content-Security-Policy" content="default-src 'none'; style-src 'unsafe-inline'">"#
        )?;
        writeln!(out, r#"<meta name="viewport" content="width=device-width, initial-scale=1">"#)?;
        writeln!(
            out,
            "<title>{title}</title>\n<style>\n{}</style>\n<h1>{title}</h1>\n<p>{}</p>",
            include_str!("report.css"),
            self.period_text()
        )?;

        writeln!(
            out,
            "<dl><div><dt>Severity<dd class=\"{severity}\">{severity}</div><div><dt>Lines<dd>{}</div>",
            number(self.all.total_lines)
        )?;
        let rate = self.report.triage.error_rate_pct;
        writeln!(
            out,
            "<div><dt>Errors<dd>{}</div><div><dt>Error rate<dd>{rate:.1}%</div></dl>",
            number(self.all.error_lines)
        )?;

        if !self.losses.problems.is_empty() {
            let problems: String =
                self.losses.problems.iter().map(|problem| format!("<li>{}\n", escape(problem))).collect();
            writeln!(out, "<h2 class=\"medium\">Missing or damaged</h2>\n<ul>{problems}</ul>")?;
        }

        self.chart(out)?;
        if self.windows.iter().next().is_some() {
            let rows = self
                .windows
                .iter()
                .map(|(name, window)| [format!("{name}: {}", window.description), period_text(window.from, window.to)]);
            table(out, "counts", ["Window", "UTC"], rows)?;
        }

        if !self.errors.is_empty() {
            writeln!(out, "<h2>Top errors</h2>")?;
            let rows = self.errors.iter().map(|group| {
                let share = format!("{:.1}%", self.error_share(group.count));
                let first = Time::utc(group.first_seen.nanos).date_time();
                [code(&group.signature), group.level.clone(), number(group.count), share, first]
            });
            table(out, "counts", ["Signature", "Level", "Count", "Share", "First seen (UTC)"], rows)?;
        }

        if !self.correlations.is_empty() {
            writeln!(out, "<h2>Correlations</h2>")?;
            let rows = self.correlations.iter().map(|c| {
                [
                    format!("{} → {}", code(&c.source), code(&c.target)),
                    c.pattern.to_owned(),
                    format!("{}s", c.lag_seconds),
                    format!("{:.2}", c.confidence),
                ]
            });
            table(out, "counts", ["Services", "Pattern", "Delay", "Confidence"], rows)?;
        }

        if !self.talkers.is_empty() {
            writeln!(out, "<h2>Top talkers</h2>")?;
        }
        for (name, values) in &self.talkers {
            let rows = values.iter().take(MAX_TALKERS).map(|Talker { value, counts }| {
                let share = format!("{:.1}%", percent(counts.total_lines, self.all.total_lines));
                [code(value), number(counts.total_lines), share, number(counts.error_lines)]
            });
            table(out, "counts", [&escape(name), "Lines", "Share", "Errors"], rows)?;
        }

        let commands: Vec<_> = self.report.suggested_commands.iter().map(|command| escape(command)).collect();
        writeln!(out, "<h2>Next steps</h2>\n<pre>{}</pre>\n</html>", commands.join("\n"))
    }

    fn chart(&self, out: &mut String) -> fmt::Result {
        let Some((first, last)) = self.timeline.first().zip(self.timeline.last()) else { return Ok(()) };

        let per_bar = self.timeline.len().div_ceil(MAX_BARS);
        let mut bars = Vec::new();
        for points in self.timeline.chunks(per_bar) {
            let mut counts = Counts::default();
            for point in points {
                counts.add(point.counts);
            }
            bars.push((points[0].time, counts));
        }

        let highest = bars.iter().map(|(_, counts)| counts.total_lines).max().unwrap_or(0);
        writeln!(
            out,
            r#"<h2>Timeline</h2><svg role="img" aria-label="Lines and errors over time" viewBox="0 0 {} 100" preserveAspectRatio="none">"#,
            bars.len()
        )?;

        for (x, (time, counts)) in bars.iter().enumerate() {
            write!(
                out,
                "<g><title>{}: {} lines, {} errors</title>",
                time.date_time(),
                number(counts.total_lines),
                number(counts.error_lines)
            )?;
            for (class, lines) in [("lines", counts.total_lines), ("high", counts.error_lines)] {
                if lines == 0 {
                    continue;
                }

                let height = percent(lines, highest).max(1.0);
                write!(
                    out,
                    r#"<rect class="{class}" x="{x}.05" y="{:.1}" width="0.9" height="{height:.1}"/>"#,
                    100.0 - height
                )?;
            }
            writeln!(out, "</g>")?;
        }

        let unit = if per_bar == 1 { self.window.clone() } else { format!("{per_bar} × {}", self.window) };
        let legend = format!(r#"lines and <span class="high">errors</span> per {unit}, up to {}"#, number(highest));
        writeln!(
            out,
            r#"</svg><p class="axis"><span>{}</span><span>{legend}</span><span>{}</span></p>"#,
            first.time.date_time(),
            last.time.date_time()
        )
    }
}
