//! The rows of the first screen.

use tailwater_model::format::capture::{count, number};

use super::chart::{Chart, legend};
use super::row::{BOLD, DIM, PLAIN, Row};
use super::{Settings, length_text, level_style};
use crate::fields::strip_colours;
use crate::line::ERROR;
use crate::overview::{Overview, Summary};
use crate::source::errors_of;

const MAX_NAME_CELLS: usize = 24;

fn rate(value: f64) -> String {
    match value {
        ..=0.0 => "–".to_owned(),
        ..100.0 => format!("{:.1}", value.max(0.1)),
        _ => number(value.round() as u64),
    }
}

fn errors(summary: &Summary, is_chosen: bool, settings: &Settings, width: usize) -> Vec<Row> {
    let errors = errors_of(&summary.total);
    let mut rows = vec![Row::of("  No errors", BOLD)];
    if errors > 0 {
        let head = Row::of(if is_chosen { "> " } else { "  " }, BOLD).with(&count(errors, "error"), level_style(ERROR));
        let curve = Chart::new(&summary.steps, summary.range, summary.step, width / 4).row(errors_of, |_| false);
        let since = summary
            .rise
            .as_ref()
            .map(|(time, name)| format!("since {}, first in {name}", settings.format(*time, "%T")));
        rows[0] = head.with("  ", PLAIN).then(curve).with("  ", PLAIN).with(&since.unwrap_or_default(), PLAIN);
        rows.extend(
            summary
                .shapes
                .iter()
                .map(|(shape, lines)| Row::of(&format!("{:>7}  ", number(*lines)), DIM).with(shape, PLAIN)),
        );
    }
    let lines = Row::of(&format!("  {}   ", count(summary.total.iter().sum(), "line")), PLAIN);
    let cells = width.saturating_sub(lines.width());
    rows.extend([lines.then(legend(&summary.total, cells)), Row::default()]);
    rows
}

pub(super) fn draw(overview: &Overview, settings: &Settings, width: usize, height: usize) -> Vec<Row> {
    let range = overview.route.from.map_or_else(
        || format!("last {}", length_text(overview.since())),
        |from| settings.range(from, overview.route.to),
    );
    let mut rows = vec![Row::of("Tailwater", BOLD).beside(Row::of(&range, DIM), width)];
    let Some(summary) = &overview.summary else { return rows };
    if summary.services.is_empty() {
        let texts = [
            "",
            "No logs have arrived yet in this range. t goes to an earlier time, such as -24h.",
            "",
            "  tailwater push --label app=shop FILE",
            "  Promtail, Alloy and Vector push to /loki/api/v1/push",
        ];
        rows.extend(texts.into_iter().flat_map(|text| Row::of(text, PLAIN).wrapped(width)));
        return rows;
    }
    rows.extend(errors(summary, overview.cursor().is_none(), settings, width).into_iter().take((height / 3).max(1)));
    let names =
        summary.services.iter().map(|service| Row::of(&service.name, PLAIN).width()).chain([summary.label.len()]);
    let cells = names.max().unwrap_or(0).min(MAX_NAME_CELLS).min(width / 3);
    rows.push(
        Row::of("   ", PLAIN).then(Row::of(&summary.label, DIM).fitted(cells)).with("  errors/min  lines/s", DIM),
    );
    rows.drain(..(rows.len() + 1).saturating_sub(height).min(rows.len()));
    let room = height - rows.len();
    let first = (overview.cursor().unwrap_or(0) + 1).saturating_sub(room);
    for (row, service) in summary.services.iter().enumerate().skip(first).take(room) {
        let marks = [(overview.cursor() == Some(row), '>'), (overview.collected.contains(&service.name), '+')]
            .map(|(is_set, mark)| if is_set { mark } else { ' ' });
        let name =
            Row::of(&service.name, if overview.cursor() == Some(row) { BOLD.invert() } else { PLAIN }).fitted(cells);
        let curve = Chart::of_whole_bars(&service.steps, summary.range, summary.step, 10)
            .row(|counts| counts.iter().sum(), |_| false);
        let newest = service
            .newest
            .as_ref()
            .map(|line| strip_colours(&line.text[..line.text.floor_char_boundary(4 * width)]))
            .unwrap_or_default();
        let row = Row::of(&format!("{} ", String::from_iter(marks)), BOLD).then(name);
        let row = row.with(
            &format!("{:>12}", rate(service.errors_per_minute)),
            if service.errors_per_minute > 0.0 { level_style(ERROR) } else { DIM },
        );
        rows.push(
            row.with(&format!("{:>9}  ", rate(service.lines_per_second)), PLAIN)
                .then(curve.fitted(10))
                .with("  ", PLAIN)
                .with(newest.lines().next().unwrap_or_default(), DIM),
        );
    }
    rows
}
