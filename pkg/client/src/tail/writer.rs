//! The receiver of the lines of a tail.

use std::io::{self, Write};

use crate::response::LogEntry;

/// A layout of log entries.
pub trait EntryWriter {
    /// Widens the source column for all `entries`, so that it does not grow between them.
    fn widen_source_column(&mut self, entries: &[LogEntry]);

    /// Writes one entry.
    fn write(&mut self, out: &mut impl Write, entry: &LogEntry) -> io::Result<()>;
}
