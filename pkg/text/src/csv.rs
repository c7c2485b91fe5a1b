//! Cells of CSV.
//!
//! Invariant: `csvCell` of the web page writes the same cells. Both pass `csv-cells.json`.

use crate::has_byte;

/// Spreadsheets take the full-width forms for the others.
const FORMULA_SIGNS: [char; 8] = ['=', '+', '-', '@', '＝', '＋', '－', '＠'];

/// The treatment of a cell that a spreadsheet would run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Formulas {
    /// It gets a leading apostrophe, which makes it text.
    Marked,
    /// It stays as it is, for programs that need the exact value.
    Kept,
}

/// Returns true for the characters that a spreadsheet may skip at the start of a cell.
fn is_blank(c: char) -> bool {
    c.is_whitespace() || c.is_control() || c == '\u{feff}'
}

fn is_formula(text: &str) -> bool {
    text.starts_with(['\t', '\r']) || text.trim_start_matches(is_blank).starts_with(FORMULA_SIGNS)
}

/// Spreadsheets also split at semicolons and tabs, depending on their language.
fn needs_quotes(text: &str) -> bool {
    let is_special = |b: u8| (b == b',') | (b == b';') | (b == b'\t') | (b == b'"') | (b == b'\n') | (b == b'\r');
    text.starts_with(is_blank) || has_byte(text.as_bytes(), is_special)
}

/// Appends a cell without a separator.
pub fn write_cell(out: &mut Vec<u8>, text: &str, formulas: Formulas) {
    let is_quoted = needs_quotes(text);
    if is_quoted {
        out.push(b'"');
    }
    if formulas == Formulas::Marked && is_formula(text) {
        out.push(b'\'');
    }

    let bytes = text.as_bytes();
    if !is_quoted {
        return out.extend_from_slice(bytes);
    }

    // Each quote ends one piece and begins the next, which doubles it.
    let mut from = 0;
    for quote in memchr::memchr_iter(b'"', bytes) {
        out.extend_from_slice(&bytes[from..=quote]);
        from = quote;
    }
    out.extend_from_slice(&bytes[from..]);
    out.push(b'"');
}

/// Returns a cell for a spreadsheet.
pub fn cell(text: &str) -> String {
    let mut out = Vec::new();
    write_cell(&mut out, text, Formulas::Marked);
    String::from_utf8(out).expect("only ASCII was added to the text")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cells_follow_the_shared_cases() {
        let cases: Vec<(String, String)> = serde_json::from_str(include_str!("../csv-cells.json")).unwrap();
        for (text, expected) in cases {
            assert_eq!(cell(&text), expected, "{text:?}");
        }
    }

    #[test]
    fn kept_formulas_are_only_quoted() {
        for (text, expected) in [("=1+1", "=1+1"), (" =1", "\" =1\""), ("x;=1", "\"x;=1\"")] {
            let mut out = Vec::new();
            write_cell(&mut out, text, Formulas::Kept);
            assert_eq!(out, expected.as_bytes());
        }
    }
}
