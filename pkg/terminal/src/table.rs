//! Tables of text: aligned columns on a terminal, tab-separated values without a header in a pipe.

use std::io::{self, Write};

use unicode_width::UnicodeWidthStr as _;

use crate::escape;

const GAP: &str = "  ";
const MIN_CUT_CELLS: usize = 12;

/// Rows of text whose columns are aligned when they are printed.
pub struct TextTable {
    columns: Vec<(String, Align)>,
    rows: Vec<Vec<String>>,
}

/// The side of a column at which its cells stand.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Align {
    /// For text.
    Left,
    /// For text that [`TextTable::fit`] must not cut, such as a name to be typed.
    Whole,
    /// For numbers.
    Right,
}

impl TextTable {
    /// Creates a table from the heading and alignment of each column.
    pub fn new(columns: &[(&str, Align)]) -> Self {
        let columns = columns.iter().map(|(name, align)| (escape::one_line(name), *align)).collect();
        Self { columns, rows: Vec::new() }
    }

    /// Returns the cells of the widest row.
    pub fn width(&self) -> usize {
        self.widths().iter().map(|width| width + GAP.len()).sum::<usize>().saturating_sub(GAP.len())
    }

    /// Shortens the widest columns of text until the rows fit, as far as they stay legible.
    pub fn fit(&mut self, cells: usize, cut: fn(&str, usize) -> String) {
        let widths = self.widths();
        let is_text = |index: usize| self.columns[index].1 == Align::Left;
        let saved = |limit: usize| -> usize {
            (0..widths.len()).filter(|index| is_text(*index)).map(|index| widths[index].saturating_sub(limit)).sum()
        };

        let excess = self.width().saturating_sub(cells);
        let limit = (MIN_CUT_CELLS..=cells).rev().find(|limit| saved(*limit) >= excess).unwrap_or(MIN_CUT_CELLS);
        for row in &mut self.rows {
            for (cell, (_, align)) in row.iter_mut().zip(&self.columns) {
                if *align == Align::Left {
                    *cell = cut(cell, limit);
                }
            }
        }
        for (name, _) in self.columns.iter_mut().filter(|(_, align)| *align == Align::Left) {
            *name = cut(name, limit);
        }
    }

    fn widths(&self) -> Vec<usize> {
        let mut widths: Vec<_> = self.columns.iter().map(|(name, _)| name.width()).collect();
        for row in &self.rows {
            for (width, cell) in widths.iter_mut().zip(row) {
                *width = cell.width().max(*width);
            }
        }
        widths
    }

    /// Returns the headings and then each row, all equally wide.
    pub fn aligned(&self) -> Vec<String> {
        let names: Vec<_> = self.columns.iter().map(|(name, _)| name.clone()).collect();
        let widths = self.widths();

        let mut lines = Vec::new();
        for row in std::iter::once(&names).chain(&self.rows) {
            let mut cells = Vec::new();
            for ((cell, width), (_, align)) in row.iter().zip(&widths).zip(&self.columns) {
                let room = " ".repeat(width.saturating_sub(cell.width()));
                cells.push(if *align == Align::Right { room + cell } else { format!("{cell}{room}") });
            }
            lines.push(cells.join(GAP));
        }
        lines
    }

    /// Adds a row with one cell per column. Control characters are escaped, and a tab becomes a
    /// blank, so that a cell stays in its row and column.
    pub fn push_row(&mut self, mut cells: Vec<String>) {
        for cell in &mut cells {
            *cell = escape::one_line(cell).replace('\t', " ");
        }
        self.rows.push(cells);
    }

    /// Writes an aligned table if `pretty`, or else tab-separated values.
    pub fn write(&self, out: &mut impl Write, pretty: bool) -> io::Result<()> {
        if !pretty {
            for row in &self.rows {
                writeln!(out, "{}", row.join("\t"))?;
            }
            return Ok(());
        }

        for line in self.aligned() {
            writeln!(out, "{}", line.trim_end())?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rendered(pretty: bool) -> String {
        let mut table = TextTable::new(&[("name", Align::Left), ("lines", Align::Right)]);
        table.push_row(vec!["a".to_owned(), "1".to_owned()]);
        table.push_row(vec!["longer".to_owned(), "1,234,567".to_owned()]);
        let mut out = Vec::new();
        table.write(&mut out, pretty).unwrap();
        String::from_utf8(out).unwrap()
    }

    #[test]
    fn table_aligns_numbers_and_uses_tabs_in_pipes() {
        assert_eq!(rendered(true), "name        lines\na               1\nlonger  1,234,567\n");
        assert_eq!(rendered(false), "a\t1\nlonger\t1,234,567\n");
    }

    #[test]
    fn widest_text_is_cut_first() {
        let mut table = TextTable::new(&[("a", Align::Left), ("b", Align::Left), ("n", Align::Right)]);
        table.push_row(vec!["x".repeat(14), "y".repeat(100), "1".repeat(20)]);
        table.fit(53, crate::render::cut_to_cells);

        assert_eq!(table.aligned()[1], format!("{}  {}…  {}", "x".repeat(14), "y".repeat(14), "1".repeat(20)));
    }

    #[test]
    fn cells_stay_in_their_row_and_column() {
        let mut table = TextTable::new(&[("name", Align::Left)]);
        table.push_row(vec!["a\tb\nc\u{9b}".to_owned()]);

        let mut out = Vec::new();
        table.write(&mut out, false).unwrap();
        assert_eq!(out, b"a b\\nc\\x9b\n");
    }
}
