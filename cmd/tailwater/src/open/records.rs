//! Unwraps the records in which container runtimes store lines: CRI, and Docker's JSON.

use tailwater_model::Timestamp;
use tailwater_source::{Joined, Joiner, Multiline, Record};

use super::text::MAX_ENTRY_BYTES;

/// A text has records if this many first lines are such, or all that it has.
const EXAMINED_LINES: usize = 8;

/// Standard output or standard error.
struct Output {
    joiner: Joiner,
    /// The time of the first piece of an incomplete line.
    time: Option<Timestamp>,
    pieces: Vec<u8>,
}

pub(super) struct Records {
    outputs: [Output; 2],
    /// The time of the last line as its record names it, and as it is stored.
    named: Timestamp,
    stored: Timestamp,
}

impl Records {
    /// Returns `None` if a text with this beginning has plain lines.
    pub(super) fn of(start: &[u8], rule: &Multiline) -> Option<Self> {
        let complete = start.iter().rposition(|byte| *byte == b'\n').map_or(start, |end| &start[..end]);
        let mut lines = complete.split(|byte| *byte == b'\n').take(EXAMINED_LINES);
        if !lines.all(|line| Record::parse(line).is_some()) {
            return None;
        }

        let output = || Output { joiner: Joiner::new(rule.clone(), MAX_ENTRY_BYTES), time: None, pieces: Vec::new() };
        Some(Self { outputs: [output(), output()], named: Timestamp::MIN, stored: Timestamp::MIN })
    }

    /// Appends the entries that `line` completes. Returns false if it is no record.
    pub(super) fn push(&mut self, line: &[u8], entries: &mut Vec<Joined>) -> bool {
        let Some(record) = Record::parse(line) else { return false };
        let output = &mut self.outputs[record.output];
        output.time.get_or_insert(record.time);
        output.pieces.extend_from_slice(&record.text);

        if record.is_last_piece || output.pieces.len() >= MAX_ENTRY_BYTES {
            self.complete(record.output, entries);
        }
        true
    }

    /// Appends all that is held.
    pub(super) fn flush(&mut self, entries: &mut Vec<Joined>) {
        for output in 0..self.outputs.len() {
            self.complete(output, entries);
            entries.extend(self.outputs[output].joiner.take());
        }
    }

    fn complete(&mut self, output: usize, entries: &mut Vec<Joined>) {
        let output = &mut self.outputs[output];
        let Some(time) = output.time.take() else { return };

        // The server takes equal lines with equal times for one.
        let is_taken = (self.named..=self.stored).contains(&time);
        self.stored = if is_taken { Timestamp(self.stored.0.saturating_add(1)) } else { time };
        self.named = time;
        output.joiner.push(self.stored, std::mem::take(&mut output.pieces).into(), entries);
    }
}
