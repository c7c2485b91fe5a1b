//! Results of metric queries as a table for people: one row per series, with a curve or a bar.

use std::io::{self, Write};

use jiff::tz::TimeZone;
use tailwater_client::response::MetricSeries;
use tailwater_explore::grid::{Grid, value_of};
use tailwater_terminal::metric::{ASCII_BARS, BARS, Curve, FIGURES, LabelColumns, format_length, format_value};
use tailwater_terminal::render::cut_middle;
use tailwater_terminal::style::Palette;
use tailwater_terminal::table::TextTable;
use tailwater_terminal::time::format_range;
use tailwater_terminal::{escape, is_ascii_locale, terminal_width};

const MIN_PICTURE_CELLS: usize = 16;
const MAX_CURVE_CELLS: usize = 60;
const MAX_BAR_CELLS: usize = 30;
const GAP: &str = "  ";

/// Writes curves if there is a grid, or else one value per series.
pub(crate) fn write_table(
    all: Vec<MetricSeries>,
    grid: Option<Grid>,
    palette: Palette,
    zone: &TimeZone,
    out: &mut impl Write,
) -> io::Result<()> {
    if all.is_empty() {
        return Ok(());
    }

    let bars = if is_ascii_locale() { &ASCII_BARS } else { &BARS };
    let columns = LabelColumns::of(&all.iter().map(|series| &series.labels).collect::<Vec<_>>());
    if !columns.common.pairs().is_empty() {
        writeln!(out, "{}", palette.dim(escape::one_line(&format!("common labels: {}", columns.common))))?;
    }

    let Some(grid) = grid else {
        let values: Vec<_> = all.iter().map(|series| series.samples.first().map_or(f64::NAN, value_of)).collect();
        let rows = all.iter().zip(&values).map(|(series, value)| (&series.labels, vec![format_value(*value)]));
        let mut table = columns.table(&["value"], rows);

        let cells = make_room(&mut table).min(MAX_BAR_CELLS);
        return write_rows(&table, shares(&values, cells, bars[bars.len() - 2]), palette, out);
    };

    let curves = Curve::ranked(all, grid);
    let mut table = columns.table(&FIGURES, curves.iter().map(|curve| (&curve.labels, curve.figures().into())));
    let cells = make_room(&mut table).min(MAX_CURVE_CELLS).min(grid.steps());

    let range = format_range(&(grid.start..grid.end), zone);
    writeln!(out, "{}", palette.dim(format!("{range}, one value every {}", format_length(grid.step))))?;
    write_rows(&table, curves.iter().map(|curve| curve.sparkline(cells, bars)).collect(), palette, out)
}

/// Fits the table to a terminal, and returns the cells that are left beside it.
fn make_room(table: &mut TextTable) -> usize {
    let Some(width) = terminal_width() else { return usize::MAX };

    table.fit(width.saturating_sub(MIN_PICTURE_CELLS + GAP.len()), cut_middle);
    width.saturating_sub(table.width() + GAP.len()).max(MIN_PICTURE_CELLS)
}

/// Draws each value as its share of the largest. A single value has nothing to be compared with.
fn shares(values: &[f64], cells: usize, sign: char) -> Vec<String> {
    let highest = values.iter().copied().filter(|value| value.is_finite()).fold(0.0, f64::max);
    let cells = if values.len() > 1 { cells } else { 0 };

    let length = |value: f64| ((value / highest * cells as f64).ceil() as usize).min(cells);
    values.iter().map(|value| sign.to_string().repeat(length(*value))).collect()
}

fn write_rows(table: &TextTable, pictures: Vec<String>, palette: Palette, out: &mut impl Write) -> io::Result<()> {
    let mut rows = table.aligned().into_iter();
    writeln!(out, "{}", palette.bold(rows.next().unwrap_or_default()))?;

    for (row, picture) in rows.zip(pictures) {
        writeln!(out, "{}", format!("{row}{GAP}{picture}").trim_end())?;
    }
    Ok(())
}
