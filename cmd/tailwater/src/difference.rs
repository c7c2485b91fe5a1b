//! The difference between a text on a server and that of a file.

use std::io::{self, Write};

use similar::TextDiff;
use tailwater_terminal::escape;
use tailwater_terminal::style::Palette;

/// Returns a unified diff. A missing text counts as an empty one.
pub(crate) fn between(stored: Option<&str>, wanted: Option<&str>) -> String {
    let lines = TextDiff::from_lines(stored.unwrap_or_default(), wanted.unwrap_or_default());
    lines.unified_diff().to_string()
}

/// Writes a unified diff below its title.
pub(crate) fn write(out: &mut impl Write, title: &str, difference: &str, palette: Palette) -> io::Result<()> {
    writeln!(out, "{}", palette.bold(escape::one_line(title)))?;

    for line in difference.lines().map(escape::one_line) {
        match line.as_bytes().first() {
            Some(b'+') => writeln!(out, "{}", palette.good(line))?,
            Some(b'-') => writeln!(out, "{}", palette.failure(line))?,
            Some(b'@') => writeln!(out, "{}", palette.dim(line))?,
            _ => writeln!(out, "{line}")?,
        }
    }
    Ok(())
}
