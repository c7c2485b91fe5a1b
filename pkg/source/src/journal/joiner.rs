//! Joins the pieces of long lines and the lines of stack traces, apart for each writer.
//!
//! Invariant: the position never lies inside an entry. A restart may repeat whole entries, which
//! have the same times and so count once.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use tailwater_model::Timestamp;
use tokio::time::Instant;

use crate::assembler::{Assembler, Pieces, Writer};
use crate::checkpoint::JournalPosition;
use crate::context::Context;
use crate::{Chunk, Detail, NoticeKind};

/// Time for which a line waits for its next piece.
const PIECE_WAIT: Duration = Duration::from_secs(5);
/// Beyond these numbers of unfinished lines and of records after the position, all is completed.
const MAX_LONG_LINES: usize = 256;
const MAX_UNSENT: usize = 100_000;
/// The beginning of a line whose first pieces were not read.
const MISSING_START: &str = "[cut] … ";

/// The facts about a record that an entry takes from its first one.
pub(super) struct Head {
    pub(super) writer: Writer,
    pub(super) detail: Option<Detail>,
    /// The time to send.
    pub(super) time: Timestamp,
}

/// The relation of a record to a long line.
pub(super) struct Piece {
    /// Equal for all pieces of a line.
    pub(super) pipe: u64,
    pub(super) is_continued: bool,
    pub(super) is_continuation: bool,
}

struct LongLine {
    head: Head,
    pieces: Pieces,
    /// The number of its first record.
    first: u64,
    last_time: Timestamp,
    deadline: Instant,
}

/// A record that the position has not passed.
struct Unsent {
    /// The number of the first record that is known to belong to the same entry.
    first: u64,
    position: JournalPosition,
}

pub(super) struct Joiner {
    context: Arc<Context>,
    /// Its marks are the numbers of records.
    pub(super) assembler: Assembler<u64>,
    long_lines: HashMap<u64, LongLine>,
    unsent: VecDeque<Unsent>,
    /// The number of the first of `unsent`.
    sent: u64,
}

impl Joiner {
    pub(super) fn new(context: &Arc<Context>) -> Self {
        Self {
            context: Arc::clone(context),
            assembler: Assembler::new(context),
            long_lines: HashMap::new(),
            unsent: VecDeque::new(),
            sent: 0,
        }
    }

    /// Adds a record with the position after it. `written` is its time in the journal.
    pub(super) fn push(&mut self, head: Head, piece: &Piece, text: &[u8], written: Timestamp, after: JournalPosition) {
        if self.long_lines.len() >= MAX_LONG_LINES || self.unsent.len() >= MAX_UNSENT {
            let text = "too many entries are unfinished at once, so some of them are split";
            self.context.sink.notify(NoticeKind::Warning, &self.context.name, text);
            self.release_all();
        }
        self.complete_if(|line| written.since(line.last_time) > PIECE_WAIT);
        self.assembler.release_before(written);

        let number = self.sent + self.unsent.len() as u64;
        self.unsent.push_back(Unsent { first: number, position: after });
        let known = self.long_lines.remove(&piece.pipe);
        if known.is_none() && !piece.is_continued && !piece.is_continuation {
            return self.push_line(head, text, text.len() as u64, number);
        }

        let max_bytes = self.context.options.max_line_bytes;
        let deadline = Instant::now() + PIECE_WAIT;
        let mut line = known.unwrap_or_else(|| {
            let mut pieces = Pieces::default();
            if piece.is_continuation {
                pieces.add(written, MISSING_START.as_bytes(), max_bytes);
            }
            LongLine { head, pieces, first: number, last_time: written, deadline }
        });
        line.pieces.add(written, text, max_bytes);
        self.note_first(number, line.first);

        if piece.is_continued {
            self.long_lines.insert(piece.pipe, LongLine { last_time: written, deadline, ..line });
        } else {
            self.push_line(line.head, &line.pieces.text, line.pieces.size, line.first);
        }
    }

    fn push_line(&mut self, head: Head, text: &[u8], size: u64, number: u64) {
        self.assembler.next_detail = head.detail;
        let first = self.assembler.push_from(head.writer, head.time, text, size, number);
        self.note_first(number, first);
    }

    fn note_first(&mut self, number: u64, first: u64) {
        if let Some(record) = number.checked_sub(self.sent).and_then(|index| self.unsent.get_mut(index as usize)) {
            record.first = first;
        }
    }

    fn complete_if(&mut self, is_due: impl Fn(&LongLine) -> bool) {
        if self.long_lines.is_empty() {
            return;
        }

        let due: Vec<_> = self.long_lines.extract_if(|_, line| is_due(line)).collect();
        for (_, line) in due {
            self.push_line(line.head, &line.pieces.text, line.pieces.size, line.first);
        }
    }

    /// The moment for the next [`Self::release_due`].
    pub(super) fn deadline(&mut self) -> Option<Instant> {
        self.long_lines.values().map(|line| line.deadline).chain(self.assembler.deadline()).min()
    }

    pub(super) fn release_due(&mut self) {
        self.complete_if(|line| line.deadline <= Instant::now());
        self.assembler.release_due();
    }

    pub(super) fn release_all(&mut self) {
        self.complete_if(|_| true);
        self.assembler.release_all();
    }

    /// Removes the complete entries. Also returns the position, if it has moved.
    pub(super) fn take(&mut self) -> (Chunk, Option<JournalPosition>) {
        let (mut chunk, _) = self.assembler.take();
        chunk.prefer_own_levels();

        let held = self.assembler.held().chain(self.long_lines.values().map(|line| line.first));
        let mut end = held.fold(self.sent + self.unsent.len() as u64, u64::min);
        for (index, record) in self.unsent.iter().enumerate().rev() {
            if self.sent + (index as u64) < end {
                break;
            }
            end = end.min(record.first);
        }

        let count = end.saturating_sub(self.sent);
        self.sent += count;
        (chunk, self.unsent.drain(..count as usize).next_back().map(|record| record.position))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Multiline, testing};

    /// Adds a record whose cursor is its text, and returns the complete entries and the cursor.
    fn push(joiner: &mut Joiner, key: u64, text: &str) -> (Vec<String>, Option<String>) {
        let stream = joiner.context.stream("a", &[], &[]);
        let head = Head { writer: Writer { key, stream }, detail: None, time: Timestamp(1) };
        let piece = Piece { pipe: key, is_continued: text.ends_with('+'), is_continuation: false };
        let after = JournalPosition { cursor: text.to_owned(), ..JournalPosition::default() };
        joiner.push(head, &piece, text.as_bytes(), Timestamp(1), after);

        let (chunk, position) = joiner.take();
        let entries = chunk.entries().map(|entry| String::from_utf8_lossy(entry.line).into_owned()).collect();
        (entries, position.map(|position| position.cursor))
    }

    #[test]
    fn position_never_lies_inside_an_entry() {
        let mut joiner = Joiner::new(&testing::context(|options| options.multiline = Multiline::StackTraces));
        assert_eq!(push(&mut joiner, 1, "{}"), (vec!["{}".to_owned()], Some("{}".to_owned())));
        assert_eq!(push(&mut joiner, 1, "a.Error: b"), (vec![], None));
        assert_eq!(push(&mut joiner, 2, r#"{"a":"+"#), (vec![], None));
        assert_eq!(push(&mut joiner, 1, "\tat c"), (vec![], None));

        let (entries, cursor) = push(&mut joiner, 1, r#"{"b":1}"#);
        assert_eq!(entries, ["a.Error: b\n\tat c", r#"{"b":1}"#]);
        assert_eq!(cursor, None);
        assert_eq!(push(&mut joiner, 2, r#""}"#), (vec![r#"{"a":"+"}"#.to_owned()], Some(r#""}"#.to_owned())));
    }
}
