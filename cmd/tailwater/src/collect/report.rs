//! Notices and the final ledger as text.

use std::time::Duration;

use tailwater_agent::Delivery;
use tailwater_model::format::{format_bytes, format_count, format_duration, format_number};
use tailwater_source::{Counts, Event, Ledger, Notice, NoticeKind, Sink};
use tailwater_terminal::render::{EntryRenderer, RenderOptions, TimeFormat};
use tailwater_terminal::style::Palette;
use tailwater_terminal::{Screen, escape, print_status};
use tokio::runtime::Handle;

const NAME_CELLS: usize = 14;
/// Further sources are listed only if they have losses.
const MAX_ROWS: usize = 20;

/// One line for standard error. `None` if `quiet` hides the notice.
pub(crate) fn notice_line(
    time: &str,
    Notice { kind, source, text }: &Notice,
    quiet: bool,
    palette: Palette,
) -> Option<String> {
    let line = |sign: char| escape::one_line(&format!("{sign} {source:NAME_CELLS$} {}", text.replace("\n ", ";")));
    let line = match kind {
        NoticeKind::Started | NoticeKind::Ended | NoticeKind::Info if quiet => return None,
        NoticeKind::Started => palette.good(line('+')),
        NoticeKind::Ended => palette.bold(line('-')),
        NoticeKind::Info => palette.dim(line('~')),
        NoticeKind::Warning => palette.warning(line('!')),
        NoticeKind::Error | NoticeKind::Gap => palette.failure(line('!')),
    };
    Some(format!("{} {line}", palette.dim(time)))
}

/// The result of collecting.
pub(crate) struct Outcome {
    pub(crate) ledger: Ledger,
    pub(crate) delivery: Delivery,
    pub(crate) duration: Duration,
    /// The exit code of the program or of a second signal, otherwise 0.
    pub(crate) exit_code: u8,
}

/// Counters that are not zero, with their names.
fn non_zero(counters: &[(u64, &str)]) -> Vec<String> {
    counters
        .iter()
        .filter(|(count, _)| *count > 0)
        .map(|(count, name)| format!("{} {name}", format_number(*count)))
        .collect()
}

fn gaps_name(gaps: u64) -> &'static str {
    if gaps == 1 { "possible gap" } else { "possible gaps" }
}

impl Outcome {
    pub(crate) fn has_losses(&self) -> bool {
        self.ledger.sum(|counts| counts.dropped) + self.delivery.refused + self.delivery.lost > 0
    }

    /// The totals with the caller's `own` figures, then a row per source.
    pub(crate) fn ledger_text(&self, own: &[String], palette: Palette) -> String {
        let (ledger, delivery) = (&self.ledger, &self.delivery);
        let (dropped, gaps) = (ledger.sum(|counts| counts.dropped), ledger.sum(|counts| counts.gaps));
        let mut parts = vec![
            palette.bold(format_count(ledger.sum(|counts| counts.lines), "line")).to_string(),
            format_bytes(ledger.sum(|counts| counts.bytes)),
            format!("in {}", format_duration(self.duration)),
        ];
        parts.extend_from_slice(own);
        parts.extend(non_zero(&[(delivery.filtered, "filtered"), (delivery.postponed, "left for the next run")]));
        parts.extend((!self.has_losses()).then(|| palette.good("0 dropped").to_string()));
        let losses = [
            (dropped, "dropped"),
            (delivery.refused, "refused by the server"),
            (delivery.lost, "lost, because the server did not take them in time"),
            (gaps, gaps_name(gaps)),
        ];
        parts.extend(non_zero(&losses).iter().map(|loss| palette.failure(loss).to_string()));
        let mut lines = vec![format!("{} {}", palette.dim("ledger:"), parts.join(&palette.dim(" · ").to_string()))];

        let flaws =
            |c: &Counts| non_zero(&[(c.dropped, "dropped"), (c.cut, "cut"), (c.gaps, gaps_name(c.gaps))]).join(", ");
        let mut rows: Vec<_> =
            ledger.iter().map(|(name, counts)| (escape::one_line(name), counts.lines, flaws(counts))).collect();
        rows.retain(|(_, lines, flaws)| *lines > 0 || !flaws.is_empty());
        rows.sort_by_key(|(_, lines, flaws)| (flaws.is_empty(), std::cmp::Reverse(*lines)));
        let shown = rows.iter().filter(|row| !row.2.is_empty()).count().max(MAX_ROWS);
        if rows.len() > shown {
            let rest = rows.drain(shown..).map(|(_, lines, _)| lines).sum();
            rows.push(("all others".to_owned(), rest, String::new()));
        }
        let width = rows.iter().map(|(name, ..)| name.chars().count()).max().unwrap_or(0).min(80);
        let digits = rows.iter().map(|(_, lines, _)| format_number(*lines).len()).max().unwrap_or(0);
        for (name, count, flaws) in rows {
            let flaws = if flaws.is_empty() { flaws } else { format!("  {}", palette.warning(flaws)) };
            let unit = if count == 1 { "line" } else { "lines" };
            lines.push(format!("  {name:width$}  {:>digits$} {unit}{flaws}", format_number(count)));
        }
        lines.join("\n")
    }
}

/// Blocks. Prints the notices of a sink that prints no lines.
pub(crate) fn print_notices(sink: &Sink, quiet: bool, screen: Screen) {
    let mut times = EntryRenderer::new(RenderOptions::default(), screen, TimeFormat::DateAndTime).times;
    while Handle::current().block_on(sink.to_terminal.ready(1)) {
        for event in sink.to_terminal.take(usize::MAX) {
            if let Event::Notice(time, notice) = event
                && let Some(line) = notice_line(&times.short(time), &notice, quiet, screen.err)
            {
                print_status(&line);
            }
        }
    }
}
