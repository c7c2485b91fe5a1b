//! The rows of a metric query: the chosen series as a chart, and all series as a table.

use std::ops::Range;

use anstyle::{AnsiColor, Style};
use tailwater_explore::grid::Grid;
use tailwater_explore::steps::DAY;
use tailwater_terminal::metric::{BARS, Curve, FIGURES, LabelColumns, format_length, format_value};
use tailwater_terminal::render::cut_middle;

use super::row::{BOLD, DIM, PLAIN, Row, coloured};
use super::{Settings, length_text};
use crate::metric::{Metric, Plot};
use crate::route::DEFAULT_SINCE;

const CURVE: Style = coloured(AnsiColor::Cyan);
const WARNING: Style = coloured(AnsiColor::Yellow).bold();
const MIN_CURVE_CELLS: usize = 12;
const MAX_CURVE_CELLS: usize = 60;
/// A chart needs its name, its times and a few rows between them.
const MIN_CHART_ROWS: usize = 5;
const MAX_CHART_ROWS: usize = 24;
/// The cells of the cursor before a row of the table, and of the gap after it.
const MARGIN_CELLS: usize = 4;

pub(super) fn draw(metric: &Metric, settings: &Settings, width: usize, height: usize) -> Vec<Row> {
    let mut rows = vec![title(metric, settings, width)];

    match (&metric.plot, &metric.error) {
        (None, Some(error)) => rows.extend(error.text.lines().flat_map(|text| Row::of(text, PLAIN).wrapped(width))),
        (None, None) => {}
        (Some(plot), _) => {
            if let Some(warning) = &plot.warning {
                rows.extend(Row::of(&format!("Warning: {warning}"), WARNING).wrapped(width).into_iter().take(2));
            }
            rows.extend(body(plot, metric.cursor(), settings, width, height.saturating_sub(rows.len())));
        }
    }
    rows
}

fn title(metric: &Metric, settings: &Settings, width: usize) -> Row {
    let route = &metric.route;
    let range = if route.from.is_none() && route.to.is_none() {
        format!("last {}", length_text(route.since.unwrap_or(DEFAULT_SINCE)))
    } else {
        settings.range(route.range(DEFAULT_SINCE).start, route.to)
    };

    let right = Row::of(&range, DIM);
    let query_cells = width.saturating_sub(right.width() + 2).max(width / 2);
    Row::of(&metric.query.replace('\n', " "), BOLD).cut(query_cells).beside(right, width)
}

fn body(plot: &Plot, cursor: usize, settings: &Settings, width: usize, height: usize) -> Vec<Row> {
    let Some(chosen) = plot.curves.get(cursor) else {
        return Row::of("The query has no series in this range. t goes to an earlier time, such as -24h.", PLAIN)
            .wrapped(width);
    };

    // The table gets up to half of the rows, and all that the chart does not need.
    let table_height = (plot.curves.len() + 1).min(height / 2);
    let chart_height = height.saturating_sub(table_height + 1).min(MAX_CHART_ROWS);

    let mut rows = Vec::new();
    if chart_height >= MIN_CHART_ROWS {
        rows = chart(chosen, plot.grid, settings, width, chart_height);
        rows.push(Row::default());
    }
    rows.extend(table(&plot.curves, cursor, width, height - rows.len()));
    rows
}

fn chart(curve: &Curve, grid: Grid, settings: &Settings, width: usize, height: usize) -> Vec<Row> {
    let Range { start: lowest, end: highest } = curve.scale();
    let top = format_value(highest);
    let bottom = format_value(lowest);
    let axis_cells = top.len().max(bottom.len());
    let cells = width.saturating_sub(axis_cells + 1);
    let bar_rows = height - 2;
    let heights = curve.heights(cells, bar_rows * BARS.len());

    let name = if curve.labels.pairs().is_empty() { String::new() } else { curve.labels.to_string() };
    let mut rows = vec![Row::of(&format!("{:axis_cells$} {name}", ""), PLAIN)];
    for row in (0..bar_rows).rev() {
        let mark = match row {
            0 => bottom.as_str(),
            _ if row + 1 == bar_rows => top.as_str(),
            _ => "",
        };
        let sign = |height: &usize| match height.saturating_sub(row * BARS.len()).min(BARS.len()) {
            0 => ' ',
            eighths => BARS[eighths - 1],
        };
        let bars: String = heights.iter().map(sign).collect();
        rows.push(Row::of(&format!("{mark:>axis_cells$} "), DIM).with(&bars, CURVE));
    }

    let format = if grid.end.since(grid.start) >= DAY { "%F %R" } else { "%T" };
    let start = settings.format(grid.start, format);
    let end = settings.format(grid.end, format);
    let step = format!("one value every {}", format_length(grid.step));
    let room = cells.saturating_sub(start.len() + end.len());
    let step = if step.len() + 2 <= room { step.as_str() } else { "" };
    rows.push(Row::of(&format!("{:axis_cells$} {start}{step:^room$}{end}", ""), DIM));
    rows
}

/// Lays out the rows that fit, up to that of the cursor.
fn table(curves: &[Curve], cursor: usize, width: usize, height: usize) -> Vec<Row> {
    let room = height.saturating_sub(1).max(1);
    let first = (cursor + 1).saturating_sub(room);
    let shown = &curves[first..curves.len().min(first + room)];

    let columns = LabelColumns::of(&curves.iter().map(|curve| &curve.labels).collect::<Vec<_>>());
    let mut table = columns.table(&FIGURES, shown.iter().map(|curve| (&curve.labels, curve.figures().into())));
    table.fit(width.saturating_sub(MIN_CURVE_CELLS + MARGIN_CELLS), cut_middle);
    let cells = width.saturating_sub(table.width() + MARGIN_CELLS).min(MAX_CURVE_CELLS);

    let mut texts = table.aligned().into_iter();
    let mut rows = vec![Row::of("  ", PLAIN).with(&texts.next().unwrap_or_default(), DIM)];
    for (index, (text, curve)) in (first..).zip(texts.zip(shown)) {
        let row = if index == cursor {
            Row::of("> ", BOLD).with(&text, BOLD)
        } else {
            Row::of("  ", PLAIN).with(&text, PLAIN)
        };
        rows.push(row.with("  ", PLAIN).with(&curve.sparkline(cells, &BARS), CURVE));
    }
    rows
}
