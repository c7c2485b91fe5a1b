//! Comparison of two servers: medians of alternating runs, and their ratios.

use serde::Serialize;
use tailwater_model::format::format_number;
use tailwater_terminal::escape;
use tailwater_terminal::style::Palette;
use tailwater_terminal::table::{Align, TextTable};

use super::report::Report;

/// A figure of a report: its name in JSON, its name in the table, and its value if it has one.
type Figure = (&'static str, &'static str, fn(&Report) -> Option<f64>);

const FIGURES: [Figure; 18] = [
    ("lines_per_second", "lines accepted per second", |r| pushed(r).map(|r| r.push.lines_per_second)),
    ("refused", "lines refused or not sent", |r| pushed(r).map(|r| (r.push.refused + r.push.late) as f64)),
    ("push_p50_ms", "acknowledged, p50, ms", |r| pushed(r).map(|r| r.push.latency.p50_ms)),
    ("push_p99_ms", "acknowledged, p99, ms", |r| pushed(r).map(|r| r.push.latency.p99_ms)),
    ("lost", "lines lost silently", |r| Some(r.tails.as_ref()?.lost as f64)),
    ("dropped_and_told", "lines reported as dropped", |r| Some(r.tails.as_ref()?.dropped_and_told as f64)),
    ("duplicates", "lines duplicated", |r| Some(r.tails.as_ref()?.duplicates as f64)),
    ("tail_p50_ms", "received, p50, ms", |r| Some(r.tails.as_ref().filter(|t| t.delivered > 0)?.latency.p50_ms)),
    ("tail_p90_ms", "received, p90, ms", |r| Some(r.tails.as_ref().filter(|t| t.delivered > 0)?.latency.p90_ms)),
    ("tail_p99_ms", "received, p99, ms", |r| Some(r.tails.as_ref().filter(|t| t.delivered > 0)?.latency.p99_ms)),
    ("slow_lost", "lines lost by slow tails", |r| Some(r.slow_tails.as_ref()?.lost as f64)),
    ("query_first_seconds", "query, first, s", |r| Some(r.query.as_ref()?.first_seconds)),
    ("query_median_seconds", "query, median, s", |r| Some(r.query.as_ref()?.median_seconds)),
    ("cpu_us_per_push", "CPU per push, µs", |r| r.server.as_ref()?.cpu_us_per_push),
    ("cpu_us_per_pushed_line", "CPU per pushed line, µs", |r| r.server.as_ref()?.cpu_us_per_pushed_line),
    ("cpu_us_per_delivered_line", "CPU per delivered line, µs", |r| r.server.as_ref()?.cpu_us_per_delivered_line),
    ("peak_mib", "peak since its start, MiB", |r| Some(r.server.as_ref()?.peak_bytes? as f64 / f64::from(1 << 20))),
    ("idle_tail_bytes", "memory per idle tail, B", |r| Some(r.idle_tails.as_ref()?.resident_bytes_each? as f64)),
];

fn pushed(report: &Report) -> Option<&Report> {
    (report.load.duration_seconds > 0.0).then_some(report)
}

/// The report of `--compare`. Field names are part of the JSON format.
#[derive(Debug, Serialize)]
pub struct Comparison {
    figures: Vec<ComparedFigure>,
    /// Runs against `--addr`.
    runs: Vec<Report>,
    /// Runs against `--compare`.
    compared_runs: Vec<Report>,
}

#[derive(Debug, Serialize)]
struct ComparedFigure {
    name: &'static str,
    #[serde(skip)]
    title: &'static str,
    /// Median of the runs against `--addr`.
    value: Option<f64>,
    /// Median of the runs against `--compare`.
    compared: Option<f64>,
    /// `compared` divided by `value`.
    ratio: Option<f64>,
}

impl Comparison {
    /// Compares the runs against the first server with those against the second.
    pub fn new(runs: Vec<Report>, compared_runs: Vec<Report>) -> Self {
        let mut figures = Vec::new();
        for (name, title, value_of) in FIGURES {
            let value = median(runs.iter().filter_map(value_of).collect());
            let compared = median(compared_runs.iter().filter_map(value_of).collect());
            if value.is_none() && compared.is_none() {
                continue;
            }

            let ratio = compared.zip(value).map(|(compared, value)| compared / value).filter(|ratio| ratio.is_finite());
            figures.push(ComparedFigure { name, title, value, compared, ratio });
        }

        Self { figures, runs, compared_runs }
    }

    /// Returns true if no run against `--addr` had a problem.
    pub fn is_clean(&self) -> bool {
        self.runs.iter().all(Report::is_clean)
    }

    /// The medians and their ratios, for people.
    pub fn table(&self, palette: Palette) -> String {
        let mut table = TextTable::new(&[
            ("median", Align::Left),
            ("A", Align::Right),
            ("B", Align::Right),
            ("B / A", Align::Right),
        ]);
        for ComparedFigure { title, value, compared, ratio, .. } in &self.figures {
            table.push_row(vec![(*title).to_owned(), number(*value), number(*compared), number(*ratio)]);
        }

        let mut out = String::new();
        // A median hides a problem of one run, so such a run is the one that is shown.
        for (name, runs) in [("A", &self.runs), ("B", &self.compared_runs)] {
            let failed = runs.iter().position(|run| !run.is_clean());
            let shown = failed.unwrap_or(runs.len().saturating_sub(1));
            let Some(run) = runs.get(shown) else { continue };

            let title = format!("{name}: {}, run {} of {}", escape::message(&run.addr), shown + 1, runs.len());
            out += &format!("{}\n{}\n", palette.bold(title), run.table(palette));
        }

        let mut rows = Vec::new();
        let _infallible = table.write(&mut rows, true);
        out + &String::from_utf8_lossy(&rows)
    }
}

fn median(mut values: Vec<f64>) -> Option<f64> {
    values.sort_by(f64::total_cmp);

    let upper = *values.get(values.len() / 2)?;
    let lower = values[(values.len() - 1) / 2];
    Some(f64::midpoint(upper, lower))
}

/// Formats a number with about three significant digits.
fn number(value: Option<f64>) -> String {
    match value {
        None => "-".to_owned(),
        Some(value @ (0.0 | 100.0..)) => format_number(value.round() as u64),
        Some(value @ 10.0..) => format!("{value:.1}"),
        Some(value @ 1.0..) => format!("{value:.2}"),
        Some(value) => format!("{value:.3}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::report;

    fn run(cpu_us_per_line: f64, lost: u64) -> Report {
        let mut report = report();
        report.server.as_mut().unwrap().cpu_us_per_pushed_line = Some(cpu_us_per_line);
        report.tails.as_mut().unwrap().lost = lost;
        report
    }

    #[test]
    fn medians_are_compared_and_a_run_with_losses_is_shown() {
        let other = vec![run(9.0, 0), run(7.0, 55), run(8.0, 0)];
        let comparison = Comparison::new(vec![run(1.0, 0), run(90.0, 0), run(2.0, 0)], other);
        assert!(comparison.is_clean(), "losses of the other server are no failure");
        let text = comparison.table(Palette::new(false));
        let row = |title: &str| {
            let cells = text.lines().find_map(|line| line.strip_prefix(title));
            cells.map(|cells| cells.split_whitespace().collect::<Vec<_>>().join(" "))
        };
        assert_eq!(row("CPU per pushed line, µs").unwrap(), "2.00 8.00 4.00");
        assert_eq!(row("lines lost silently").unwrap(), "0 0 -");
        assert_eq!(row("query"), None);
        assert!(text.contains("B: http://x, run 2 of 3") && text.contains("55 lost"), "{text}");
        assert!(!Comparison::new(vec![run(1.0, 1)], vec![run(1.0, 0)]).is_clean());
    }
}
