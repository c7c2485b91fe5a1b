//! The progress of an import on standard error, and its comparison on standard output.

use std::convert::Infallible;
use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tailwater_import::{Day, Options, Phase, Progress, Report, Start, Status, Verdict};
use tailwater_model::Timestamp;
use tailwater_model::format::{format_bytes, format_count, format_duration, format_number, format_time};
use tailwater_terminal::progress::{self, ProgressLine, Share};
use tailwater_terminal::report::print_warning;
use tailwater_terminal::table::{Align, TextTable};
use tailwater_terminal::{Screen, escape, print_status};

use crate::error::Error;

const UPDATE_INTERVAL: Duration = Duration::from_millis(200);
/// The time between two lines of progress where standard error is no terminal.
const LOG_INTERVAL: Duration = Duration::from_secs(10);

pub(super) struct Output {
    progress: Arc<Progress>,
    line: ProgressLine,
    screen: Screen,
    quiet: bool,
    started: Instant,
}

impl Output {
    pub(super) fn new(quiet: bool) -> Self {
        let screen = Screen::detect(false);
        Self {
            progress: Arc::new(Progress::new(move |text| print_warning(screen, text))),
            line: ProgressLine::start("importing", quiet),
            screen,
            quiet,
            started: Instant::now(),
        }
    }

    pub(super) fn progress(&self) -> &Arc<Progress> {
        &self.progress
    }

    pub(super) fn print_start(&self, options: &Options, range: &Range<Timestamp>, done: Duration) {
        if self.quiet {
            return;
        }

        let tenant = options.source.tenant().map(|tenant| format!("tenant {tenant} of ")).unwrap_or_default();
        let mut text = format!(
            "importing {tenant}{} into {}, from {} to {}",
            options.source.url(),
            options.destination.url(),
            format_time(range.start),
            format_time(range.end)
        );
        if options.start == Start::Default {
            text.push_str("; --since and --from look further back");
        }
        if !done.is_zero() {
            text.push_str(&format!(
                "; earlier runs have covered {} % of the range",
                percent(done, range.end.since(range.start))
            ));
        }
        print_status(&escape::one_line(&text));
    }

    pub(super) async fn show_progress(&self) -> Infallible {
        let mut last_logged = Instant::now();
        loop {
            tokio::time::sleep(UPDATE_INTERVAL).await;
            let status = self.progress.status();
            let text = self.describe(&status);
            progress::update((!status.total.is_zero()).then(|| Share::of_time(status.done, status.total)), &text);

            if !self.quiet && !self.screen.err_is_terminal && last_logged.elapsed() >= LOG_INTERVAL {
                last_logged = Instant::now();
                print_status(&escape::one_line(&format!("{} %, {text}", percent(status.done, status.total))));
            }
        }
    }

    fn describe(&self, status: &Status) -> String {
        let rate = status.copied_bytes as f64 / self.started.elapsed().as_secs_f64().max(0.001);
        let work = match status.phase {
            Phase::Copying => format!("copied {}, {}/s", amounts(status), format_bytes(rate as u64)),
            Phase::Comparing => "comparing the counts".to_owned(),
        };
        status.slowdown().map_or_else(|| work.clone(), |slowdown| format!("{work}; {slowdown}"))
    }

    /// Prints the comparison of the finished tenants, and the summary.
    pub(super) fn conclude(self, reports: &[(&Options, Report)], outcome: Result<(), Error>) -> Result<(), Error> {
        drop(self.line);
        let status = self.progress.status();
        let printed = print_table(reports, self.screen);

        let has_begun = !status.total.is_zero();
        let is_complete = reports.iter().all(|(_, report)| report.is_complete());
        if (has_begun || outcome.is_ok()) && !self.quiet {
            let has_lines = reports.iter().flat_map(|(_, report)| &report.days).any(|day| day.source_lines > 0);
            let result = match &outcome {
                Err(_) => "; the same command continues",
                Ok(()) if !is_complete => "",
                Ok(()) if has_lines => "; the counts of all days are equal",
                Ok(()) => "; the source has no lines for this tenant, selector and range",
            };
            let time = format_duration(self.started.elapsed());
            print_status(&format!("{} {} in {time}{result}", self.screen.err.bold("copied"), amounts(&status)));
        }

        outcome?;
        if !is_complete {
            return Err(Error::Failed(failure_text(reports)));
        }
        Ok(printed?)
    }
}

fn percent(part: Duration, whole: Duration) -> u128 {
    (part.as_nanos() * 100).checked_div(whole.as_nanos()).unwrap_or(0)
}

fn amounts(status: &Status) -> String {
    let mut text = format!("{} ({})", format_count(status.copied_lines, "line"), format_bytes(status.copied_bytes));
    if status.present_lines > 0 {
        text.push_str(&format!(" and skipped {} that the destination had", format_number(status.present_lines)));
    }
    text
}

/// Prints the days that have lines or a problem.
fn print_table(reports: &[(&Options, Report)], screen: Screen) -> io::Result<()> {
    let number = |count: u64| if screen.out_is_terminal { format_number(count) } else { count.to_string() };
    let mut table = TextTable::new(&[
        ("tenant", Align::Left),
        ("day", Align::Left),
        ("source", Align::Right),
        ("destination", Align::Right),
        ("result", Align::Left),
    ]);

    let mut is_empty = true;
    for (options, report) in reports {
        let tenant = options.destination.tenant().unwrap_or_else(|| "-".to_owned());
        for day in report.days.iter().filter(|day| day.source_lines > 0 || day.verdict() != Verdict::Equal) {
            let result = match day.verdict() {
                Verdict::Equal => "equal".to_owned(),
                Verdict::Refused(lines) => format!("{} refused", number(lines)),
                Verdict::Dropped(lines) => format!("{} dropped", number(lines)),
                Verdict::Gap => "gap".to_owned(),
                Verdict::Unknown => "unknown".to_owned(),
                Verdict::Fewer(lines) => format!("{} fewer", number(lines)),
                Verdict::More(lines) => format!("{} more", number(lines)),
            };
            let date = format!("{:.10}", format_time(day.span.start));
            table.push_row(vec![tenant.clone(), date, number(day.source_lines), number(day.destination_lines), result]);
            is_empty = false;
        }
    }

    if is_empty { Ok(()) } else { table.write(&mut progress::stdout(), screen.out_is_terminal) }
}

fn failure_text(reports: &[(&Options, Report)]) -> String {
    let mut lines = vec!["the import is incomplete, or the counts differ"];
    if reports.iter().any(|(_, report)| report.lacks_beginning) {
        lines.push("the source hides the beginning of the range: begin later, or raise its max_query_lookback");
    }

    for advice in reports.iter().flat_map(|(_, report)| &report.days).filter_map(advice) {
        if !lines.contains(&advice) {
            lines.push(advice);
        }
    }
    lines.join("\n  ")
}

fn advice(day: &Day) -> Option<&'static str> {
    Some(match day.verdict() {
        Verdict::Equal => return None,
        Verdict::Refused(_) => {
            "refused: raise the destination's limits that are named above, and run the command again"
        }
        Verdict::Dropped(_) => "dropped: the destination's limits_config.drop matches these lines",
        Verdict::Gap => "gap: the source has not returned the lines that are named above; the same command tries again",
        Verdict::Unknown => "unknown: a server could not count all lines; run the command again once it can",
        Verdict::Fewer(_) => "fewer: the source counts lines that it has not returned, or the destination drops some",
        Verdict::More(_) => {
            "more: the destination also has lines of other senders, or the source has deleted some; --to and a \
             selector narrow the comparison"
        }
    })
}
