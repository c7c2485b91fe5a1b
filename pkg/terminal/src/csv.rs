//! Rows of CSV, for entries and for tables.

use std::collections::BTreeMap;
use std::io::{self, Write};

use tailwater_meaning::level;
use tailwater_model::LabelSet;
use tailwater_text::csv::cell;

use crate::escape;
use crate::render::source_name;

/// The names of the cells of [`entry_row`].
pub const ENTRY_HEADER: &str = "time,level,source,line,labels";

/// Returns the labels of an entry but its level, which has a place of its own.
pub fn labels_without_level(labels: &LabelSet) -> BTreeMap<&str, &str> {
    let pairs = labels.pairs().iter().map(|pair| (&*pair.name, &*pair.value));
    pairs.filter(|(name, _)| *name != level::LABEL).collect()
}

/// Returns the row of an entry as the web page saves it, without a line break.
pub fn entry_row(time: &str, level: &str, labels: &LabelSet, line: &str) -> String {
    let labels_json = serde_json::json!(labels_without_level(labels)).to_string();
    row([time, level, &source_name(labels), line, &labels_json])
}

/// Joins texts to a row without a line break.
pub fn row<'a>(texts: impl IntoIterator<Item = &'a str>) -> String {
    texts.into_iter().map(cell).collect::<Vec<_>>().join(",")
}

/// Writes a row, which is exact in a pipe and escaped on a terminal.
pub fn write_row(out: &mut impl Write, row: &str, to_terminal: bool) -> io::Result<()> {
    if to_terminal { writeln!(out, "{}", escape::message(row)) } else { writeln!(out, "{row}") }
}
