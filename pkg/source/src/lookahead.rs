//! Reads the bytes of an input ahead for its [`Preview`], and words what that has assumed.

use std::collections::HashMap;
use std::io::{self, Read};

use tailwater_meaning::{Assumption, DateOrder, Preview, TimeReader, TimeRules};
use tailwater_model::Timestamp;

use crate::lines::{EncodingChoice, LineReader};

/// The part of each line that a search for times keeps.
pub(crate) const SEARCHED_LINE_BYTES: usize = 512 << 10;
const STEP_BYTES: u64 = 16 << 10;

/// A [`Preview`] that takes bytes.
pub struct Lookahead {
    lines: LineReader,
    preview: Preview,
}

impl Lookahead {
    /// Most bytes that are kept of an input which cannot be read twice.
    pub const MAX_KEPT_BYTES: usize = 16 << 20;

    /// Begins at the start of an input.
    pub fn new(rules: &TimeRules, encoding: EncodingChoice, last_write: Timestamp) -> Self {
        let lines = LineReader::new(encoding, SEARCHED_LINE_BYTES).skipping_holes();
        Self::resume(&TimeReader::new(rules.clone()), lines, last_write)
    }

    pub(crate) fn resume(reader: &TimeReader, lines: LineReader, last_write: Timestamp) -> Self {
        Self { lines, preview: Preview::new(reader, last_write) }
    }

    /// Estimates the first time of an input from its `start`, and returns the reader too.
    pub fn first_time(rules: &TimeRules, start: &[u8], last_write: Timestamp) -> Option<(Timestamp, TimeReader)> {
        let mut reader = TimeReader::new(rules.clone());
        Self::new(rules, EncodingChoice::Auto, last_write).read(start).apply_to(&mut reader);
        let first = start.split(|byte| *byte == b'\n').find_map(|line| reader.read(line, last_write))?;
        Some((first, reader))
    }

    /// Returns true if further bytes can change the result.
    pub fn wants_more(&self) -> bool {
        self.preview.wants_more()
    }

    /// Adds the next bytes.
    pub fn push(&mut self, bytes: &[u8]) {
        self.lines.push_bytes(bytes);
        self.add_lines();
    }

    fn add_lines(&mut self) {
        while self.wants_more()
            && let Ok(Some(line)) = self.lines.next_line()
        {
            self.preview.add(&line.text);
        }
    }

    /// Reads as far as it needs, and appends the bytes to `kept`.
    ///
    /// # Errors
    /// The input has failed. The bytes before that count.
    pub fn read_and_keep(&mut self, mut input: impl Read, kept: &mut Vec<u8>) -> io::Result<()> {
        while kept.len() < Self::MAX_KEPT_BYTES && self.read_step(&mut input, kept)? {}
        Ok(())
    }

    /// Reads as far as it needs. Errors are left to the reader of the lines, which meets them too.
    pub fn read(mut self, mut input: impl Read) -> Preview {
        while let Ok(true) = self.read_step(&mut input, &mut Vec::new()) {}
        self.finish()
    }

    /// Returns true if another step is of use.
    fn read_step(&mut self, input: &mut impl Read, kept: &mut Vec<u8>) -> io::Result<bool> {
        let start = kept.len();
        let read = input.take(STEP_BYTES).read_to_end(kept);
        self.push(&kept[start..]);
        Ok(read? > 0 && self.wants_more())
    }

    /// Treats the bytes so far as the whole input.
    pub fn finish(mut self) -> Preview {
        self.lines.end();
        self.add_lines();
        self.preview
    }
}

/// Limits the messages about assumptions, because many files have the same.
#[derive(Default)]
pub struct AssumptionLog(HashMap<String, usize>);

impl AssumptionLog {
    const MAX_FILES: usize = 5;

    /// Returns the message to print for another file.
    pub fn add(&mut self, message: String) -> Option<String> {
        let files = self.0.entry(message.clone()).or_default();
        *files += 1;
        match *files {
            ..Self::MAX_FILES => Some(message),
            Self::MAX_FILES => Some(format!("{message}; further such files are not named")),
            _ => None,
        }
    }
}

/// Returns one line about the assumptions, with the flags that change them.
pub(crate) fn describe(assumptions: &[Assumption]) -> Option<String> {
    let parts: Vec<_> = assumptions
        .iter()
        .map(|assumption| match assumption {
            Assumption::Order(order) => {
                let (first, other) = match order {
                    DateOrder::YearFirst => ("year", DateOrder::DayFirst),
                    DateOrder::MonthFirst => ("month", DateOrder::DayFirst),
                    DateOrder::DayFirst => ("day", DateOrder::MonthFirst),
                };
                format!(
                    "its dates are ambiguous, and are assumed to have the {first} first (--date-order {} changes that)",
                    other.name()
                )
            }
            Assumption::Year(year) => {
                format!("its dates have no year, and are assumed to begin in {year} (--last-date changes that)")
            }
            Assumption::LastDate(date) => {
                format!("its times have no date, and are assumed to end on {date} (--last-date changes that)")
            }
        })
        .collect();
    (!parts.is_empty()).then(|| parts.join("; "))
}
