//! Queries with the stage `| context N`, and the lines that it adds.

use tailwater_logql::context::{CONTEXT_LABEL, MAX_CONTEXT_LINES};

use crate::response::LogEntry;

/// Maximum number of lines on each side of a match.
pub const MAX_LINES: u16 = MAX_CONTEXT_LINES;

/// Label that marks a line as context.
pub const LABEL: &str = CONTEXT_LABEL;

/// Returns the number of lines that a query asks for on each side of a match.
#[must_use]
pub fn lines_of(query: &str) -> usize {
    tailwater_logql::parse_log(query).map_or(0, |expr| expr.context_lines())
}

/// Returns true for context in the result of a query that asks for it.
#[must_use]
pub fn is_context(entry: &LogEntry) -> bool {
    entry.labels.get(LABEL).is_some()
}
