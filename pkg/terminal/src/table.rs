//! Tables of text: aligned columns on a terminal, tab-separated values without a header in a pipe.

use std::io::{self, Write};

use crate::escape;

/// Rows of text whose columns are aligned when they are printed.
pub struct TextTable {
    columns: &'static [(&'static str, Align)],
    rows: Vec<Vec<String>>,
}

/// The side of a column at which its cells stand.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Align {
    /// For text.
    Left,
    /// For numbers.
    Right,
}

impl TextTable {
    /// Creates a table from the heading and alignment of each column.
    pub fn new(columns: &'static [(&'static str, Align)]) -> Self {
        Self { columns, rows: Vec::new() }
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

        let names: Vec<_> = self.columns.iter().map(|(name, _)| (*name).to_owned()).collect();
        let mut widths = vec![0; names.len()];
        for row in std::iter::once(&names).chain(&self.rows) {
            for (width, cell) in widths.iter_mut().zip(row) {
                *width = cell.chars().count().max(*width);
            }
        }

        for row in std::iter::once(&names).chain(&self.rows) {
            let mut line = String::new();
            for ((cell, width), (_, align)) in row.iter().zip(&widths).zip(self.columns) {
                let room = " ".repeat(width.saturating_sub(cell.chars().count()));
                if !line.is_empty() {
                    line.push_str("  ");
                }
                match align {
                    Align::Left => line.extend([cell.as_str(), &room]),
                    Align::Right => line.extend([room.as_str(), cell]),
                }
            }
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
    fn cells_stay_in_their_row_and_column() {
        let mut table = TextTable::new(&[("name", Align::Left)]);
        table.push_row(vec!["a\tb\nc\u{9b}".to_owned()]);

        let mut out = Vec::new();
        table.write(&mut out, false).unwrap();
        assert_eq!(out, b"a b\\nc\\x9b\n");
    }
}
