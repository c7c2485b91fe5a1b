//! The extent of an entry: from the logger's line to the last frame of its stack trace.
//!
//! Invariants:
//! * A line begins an entry unless its form shows that it continues one.
//! * Where a logger writes times, a line without a header continues a failure's entry.
//! * An exception continues only an entry that reports a failure and has no trace yet.
//! * Each line is decided when it arrives, without a look at the next.

use crate::record::Record;
use crate::scan::{contains, find, first_line, is_any, split_once, split_while, split_word, start_of, starts_with_any};
use crate::{Level, colour, header, level, request, time, trace};

/// Beginnings of the lines that stand between the frames of a trace, or after them.
const TRACE_PARTS: [&str; 21] = [
    "Caused by",
    "caused by",
    "Suppressed:",
    "Wrapped by:",
    "... ",
    "...additional",
    "--- End of",
    "--- Call stack",
    "[stacktrace]",
    "[previous exception]",
    "[signal ",
    "Stack trace:",
    "Stack backtrace:",
    "stack backtrace:",
    "stack traceback:",
    "runtime stack:",
    "created by ",
    "exit status ",
    "Node.js v",
    "note: run with ",
    "note: Some details ",
];
const PYTHON_CHAINS: [&str; 2] = ["During handling of the above exception", "The above exception was the direct cause"];
/// Databases write these parts of a report on lines with a header of their own.
const REPORT_PARTS: [&str; 7] = ["DETAIL", "HINT", "STATEMENT", "CONTEXT", "QUERY", "LOCATION", "BACKTRACE"];
/// Beginnings of the words by which a line without a level reports a failure.
const FAILURE_WORDS: [&str; 7] = ["err", "fail", "exception", "panic", "fatal", "throw", "unhandled"];
/// Most lines of an exception's message, before its first frame.
const MAX_MESSAGE_LINES: u8 = 20;
/// Only this much of an entry's first line is examined, because it is examined for every line.
const MAX_EXAMINED_BYTES: usize = 1000;

/// The part of an entry that its last line belongs to.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Section(State);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum State {
    /// The logger's own text.
    #[default]
    Text,
    /// No line can follow.
    Complete,
    /// After the position of an uncaught exception, where its line of source code is quoted.
    SourcePosition,
    /// After that line, and before the exception.
    SourceExcerpt,
    /// After a line whose message stands on the next.
    MessageFollows,
    /// Within the message of an exception, with the number of lines that may still follow.
    Message(u8),
    Frames,
    PythonFrames,
    /// After the exception, which may be the cause of another.
    PythonEnd,
    /// Between two chained tracebacks.
    PythonChain,
    /// Within the comments that begin an entry of MySQL's slow log.
    QueryFacts,
    /// Within the statements after them.
    QueryText,
}

impl Section {
    /// The section of an entry that no line can continue.
    pub const COMPLETE: Self = Self(State::Complete);

    /// Returns the section of the first line of an entry.
    #[must_use]
    pub fn begin(line: &[u8]) -> Self {
        if line.is_empty() || is_json(line) {
            return Self::COMPLETE;
        }

        let line = colour::strip(line);
        let line = line.trim_ascii_end();
        Self(if trace::is_traceback(line) {
            State::PythonFrames
        } else if trace::is_crash(line) {
            if line.ends_with(b":") { State::MessageFollows } else { State::Frames }
        } else if begins_query(line) {
            State::QueryFacts
        } else if trace::is_excerpt_position(line) {
            State::SourcePosition
        } else {
            after_headline(line).unwrap_or(State::Text)
        })
    }

    /// Returns the section of `line` if it continues `entry`, which has reached this section.
    #[must_use]
    pub fn follow(self, entry: &[u8], line: &[u8]) -> Option<Self> {
        if self == Self::COMPLETE || is_json(line) {
            return None;
        }

        let line = colour::strip(line);
        let line = line.strip_suffix(b"\r").unwrap_or(&line);
        let entry = Entry(entry);
        let state = match self.0 {
            State::Complete => None,
            State::Text => entry.after_text(line),
            State::SourcePosition => (!is_new_entry(line)).then_some(State::SourceExcerpt),
            State::SourceExcerpt if is_indented(line) || matches!(line, [] | [b'^', ..]) => Some(self.0),
            State::SourceExcerpt => trace::split_headline(line).map(|_| State::Frames),
            State::MessageFollows => Some(State::Frames),
            State::Message(left) if left > 0 && !entry.is_trace_line(line) => {
                (entry.has_time() && !is_new_entry(line)).then_some(State::Message(left - 1))
            }
            State::Message(_) if line.is_empty() => Some(self.0),
            State::Message(_) | State::Frames => entry.is_trace_line(line).then_some(State::Frames),
            State::PythonFrames if matches!(line, [] | [b' ' | b'\t' | b'>', ..]) => Some(self.0),
            State::PythonFrames => is_python_exception(line).then_some(State::PythonEnd),
            State::PythonEnd => entry.after_python(line),
            State::PythonChain if line.is_empty() => Some(self.0),
            State::PythonChain if trace::is_traceback(line) => Some(State::PythonFrames),
            State::PythonChain => None,
            State::QueryFacts if line.starts_with(b"# Time: ") => None,
            State::QueryFacts if line.starts_with(b"#") => Some(self.0),
            State::QueryFacts | State::QueryText => {
                let has_header = time::layout(line).is_some() && level::in_header(line).is_some();
                (!has_header && !begins_query(line)).then_some(State::QueryText)
            }
        };

        let may_have_more = matches!(self.0, State::Text | State::PythonEnd | State::Message(_) | State::Frames);
        state.or_else(|| (may_have_more && entry.has_further_line(self.0, line)).then_some(self.0)).map(Self)
    }

    /// Returns true if more lines are likely, so that they are worth waiting for.
    #[must_use]
    pub fn expects_more(self, entry: &[u8]) -> bool {
        let is_open = matches!(entry.trim_ascii_end(), [.., b':' | b'{' | b'(' | b'[']);
        self.0 != State::Text || is_open || entry.contains(&b'\n') || Entry(entry).reports_failure()
    }
}

/// The lines of an entry so far, with their colours.
#[derive(Clone, Copy)]
struct Entry<'a>(&'a [u8]);

impl Entry<'_> {
    fn after_text(self, line: &[u8]) -> Option<State> {
        if is_indented(line) {
            return if trace::is_frame(line) {
                Some(State::Frames)
            } else {
                (!self.has_header_like(line)).then_some(State::Text)
            };
        }
        if is_closing(line) || self.has_dump(line) || self.has_part(line) || self.awaits_level(line) {
            return Some(State::Text);
        }
        // The most common case is decided before the entry is examined.
        if line.first().is_some_and(u8::is_ascii_digit) || trace::is_crash(line) || trace::is_uncaught(line) {
            return None;
        }

        let untagged = self.without_tags(line);
        let state = if untagged.is_empty() {
            State::Text
        } else if trace::is_traceback(untagged) {
            State::PythonFrames
        } else if let Some(state) = after_headline(untagged) {
            state
        } else if starts_with_any(line, &["Caused by:", "Suppressed:"]) {
            return Some(State::Frames);
        } else {
            self.is_trace_line(line).then_some(State::Frames)?
        };
        self.reports_failure().then_some(state)
    }

    fn after_python(self, line: &[u8]) -> Option<State> {
        if starts_with_any(line, &PYTHON_CHAINS) {
            return Some(State::PythonChain);
        }

        // Libraries append remarks to a message.
        let (first, _) = split_word(line);
        let is_remark = matches!(line, [b'[', b'A'..=b'z', .., b']'] | [b'(', b'A'..=b'z', .., b')'])
            || first.strip_suffix(b":").is_some_and(|name| is_any(name, &REPORT_PARTS));
        let continues = line.is_empty()
            || (is_indented(line) && !self.has_header_like(line))
            || (is_remark && !is_new_entry(line) && self.has_time());
        continues.then_some(State::PythonEnd)
    }

    /// Returns true for a line without a header that belongs to the message of a failure.
    fn has_further_line(self, state: State, line: &[u8]) -> bool {
        if !self.reports_failure()
            || is_new_entry(line)
            || names_program(line)
            || self.has_header_like(line)
            || trace::is_crash(line)
            || trace::is_uncaught(line)
        {
            return false;
        }

        // A second trace is another failure, and a message ends with the frames after it.
        let begins_trace =
            trace::is_traceback(line) || after_headline(line).is_some() || trace::is_excerpt_position(line);
        !begins_trace
            && (state != State::Frames || !trace::has_frames(self.0))
            && header::find_time(&self.head()).is_some()
    }

    /// Returns true for the first line of an object or a list that the entry's logger prints.
    fn has_dump(self, line: &[u8]) -> bool {
        if !matches!(line.trim_ascii_end(), b"{" | b"[") {
            return false;
        }

        let head = self.head();
        !head.starts_with(b"{") && (head.ends_with(b":") || is_new_entry(&head))
    }

    /// Returns true for an indented line of a logger that aligns its headers.
    fn has_header_like(self, line: &[u8]) -> bool {
        if has_aligned_level(line) {
            return true;
        }
        if !line.starts_with(b" ") || trace::is_frame(line) {
            return false;
        }

        let head = self.head();
        let layout = time::layout(line.trim_ascii_start());
        let level = level::in_header(start_of(line, header::MAX_HEADER_BYTES));
        if (layout.is_none() && level.is_none()) || Record::of(line).is_some() {
            return false;
        }

        let level_of_head = level::in_header(&head);
        match (layout, time::layout(head.trim_ascii_start())) {
            (Some(layout), Some(of_head)) => layout == of_head && (level.is_some() || level_of_head.is_none()),
            (Some(_), None) => level.is_some() && level_of_head.is_none() && !head.starts_with(b"{"),
            (None, Some(_)) => false,
            (None, None) => level
                .zip(level_of_head)
                .is_some_and(|(level, of_head)| level.end == of_head.end || level.start == of_head.start),
        }
    }

    fn is_trace_line(self, line: &[u8]) -> bool {
        if is_indented(line) {
            return !self.has_header_like(line);
        }
        if starts_with_any(line, &TRACE_PARTS) || is_closing(line) {
            return true;
        }

        let line = self.without_tags(line);
        let is_next_exception = line.strip_prefix(b"Next ").and_then(trace::headline_at_start).is_some();
        line.is_empty() || trace::is_frame(line) || is_function(line) || is_next_exception
    }

    /// Returns the start of its first line, without colours.
    fn head(&self) -> std::borrow::Cow<'_, [u8]> {
        colour::strip(first_line(start_of(self.0, MAX_EXAMINED_BYTES)))
    }

    /// Returns true if its logger writes times, so that a line without one is no entry of its own.
    fn has_time(self) -> bool {
        time::layout(&self.head()).is_some()
    }

    fn reports_failure(self) -> bool {
        match level::of_line(start_of(self.0, MAX_EXAMINED_BYTES)) {
            Level::Unknown => {
                let head = self.head().to_ascii_lowercase();
                let mut words = head.split(|byte| !byte.is_ascii_alphabetic());
                words.any(|word| starts_with_any(word, &FAILURE_WORDS))
            }
            level => level.is_at_least(Level::Warn),
        }
    }

    /// Removes the `[tag]`s that a logger repeats on each line of an entry.
    fn without_tags(self, line: &[u8]) -> &[u8] {
        let mut rest = line;
        while let [b'[', ..] = rest
            && let Some(end) = memchr::memchr(b']', start_of(rest, header::MAX_HEADER_BYTES))
            && line.len() - rest.len() < header::MAX_HEADER_BYTES
            && matches!(rest.get(end + 1), None | Some(b' '))
            && contains(&self.head(), &rest[..=end])
        {
            rest = rest[end + 1..].trim_ascii_start();
        }
        rest
    }

    /// Returns true for `header DETAIL:  text` from the process that wrote the entry.
    fn has_part(self, line: &[u8]) -> bool {
        let Some(end) = find(start_of(line, header::MAX_HEADER_BYTES), b":  ") else { return false };
        let name = line[..end].rsplit(|byte| !byte.is_ascii_uppercase()).next().unwrap_or_default();
        if !is_any(name, &REPORT_PARTS) {
            return false;
        }

        let head = self.head();
        contains(&head, b":  ") && process_of(&head) == process_of(&line[..end])
    }

    /// Returns true if the entry is only a time and a method, and the line `LEVEL: message`.
    fn awaits_level(self, line: &[u8]) -> bool {
        let (name, rest) = split_while(line, |byte| byte.is_ascii_uppercase());
        if !rest.starts_with(b": ") || Level::from_text(name).is_none() || self.0.contains(&b'\n') {
            return false;
        }

        let head = self.head();
        let Some(time) = header::find_time(&head) else { return false };
        let (class, method) = split_word(head[time.end..].trim_ascii());
        !class.is_empty() && !method.trim_ascii_start().contains(&b' ') && level::in_header(&head).is_none()
    }
}

/// Returns true for `web-1  | text` and `host sshd[7]: text`, the lines of several programs in one
/// log.
fn names_program(line: &[u8]) -> bool {
    let (_, rest) = split_word(line);
    let (second, _) = split_word(rest.trim_ascii_start());
    second == b"|" || second.ends_with(b"]:")
}

fn process_of(header: &[u8]) -> Option<&[u8]> {
    let (_, rest) = split_once(header, b"[")?;
    Some(split_while(rest, |byte| byte.is_ascii_digit()).0)
}

/// Returns the section after a line that names an exception.
fn after_headline(line: &[u8]) -> Option<State> {
    let found = if trace::is_uncaught(line) { trace::headline_in_line(line) } else { trace::headline_at_start(line) };
    let kind = match found {
        Some(headline) => headline.kind,
        // A class of any name may be thrown, but only its package tells it from a word.
        None => trace::split_headline(line).map(|(kind, _)| kind).filter(|kind| is_class_in_package(kind))?,
    };
    Some(if is_class_in_package(kind) { State::Message(MAX_MESSAGE_LINES) } else { State::Frames })
}

fn is_class_in_package(name: &[u8]) -> bool {
    let is_class = trace::short_name(name).first().is_some_and(u8::is_ascii_uppercase);
    is_class && name.contains(&b'.') && (trace::is_exception_name(name) || name.split(|byte| *byte == b'.').count() > 3)
}

fn is_python_exception(line: &[u8]) -> bool {
    trace::split_headline(line).is_some_and(|(kind, _)| kind.iter().any(u8::is_ascii_lowercase))
}

/// Returns true for the `package.(*Type).Method(0x1, …)` that Go writes above each position.
fn is_function(line: &[u8]) -> bool {
    let arguments = if line.ends_with(b")") { line.iter().rposition(|byte| *byte == b'(') } else { None };
    let name = &line[..arguments.unwrap_or(line.len())];

    let is_name = name.iter().all(|byte| byte.is_ascii_alphanumeric() || b"./_-*()[]%".contains(byte));
    let is_qualified = name.contains(&b'.') && !name.ends_with(b".");
    is_name && name.first().is_some_and(u8::is_ascii_lowercase) && (is_qualified || name == b"panic")
}

/// Returns true for a line with a margin, which some loggers mark with `!`.
fn is_indented(line: &[u8]) -> bool {
    matches!(line, [b' ' | b'\t', ..] | [b'!', b' ', ..])
}

/// Returns true for the end of an object, a list or a quoted trace that has several lines.
fn is_closing(line: &[u8]) -> bool {
    matches!(line, [b'}' | b')' | b']', ..] | [b'"', b'}', ..]) && line.iter().all(|byte| b"})]\",; [".contains(byte))
}

/// Returns true for a line that shows a stack trace.
#[must_use]
#[inline]
pub fn is_in_trace(line: &[u8]) -> bool {
    matches!(line.first(), Some(b' ' | b'\t' | b'#')) && trace::is_frame(line)
}

/// Returns true for a whole object, which is always an entry of its own.
#[must_use]
pub fn is_json(line: &[u8]) -> bool {
    matches!(line.trim_ascii_end(), [b'{', .., b'}'])
}

/// Returns true for a header that is indented by less than a dump or a frame.
fn has_aligned_level(line: &[u8]) -> bool {
    let (indent, text) = split_while(line, |byte| byte == b' ');
    let (name, rest) = split_while(text, |byte| byte.is_ascii_uppercase());
    let has_level = rest.starts_with(b" ") && Level::from_text(name).is_some();
    let has_time = || time::Written::parse(text).is_some_and(|(time, _)| time.has_date());
    (1..=2).contains(&indent.len()) && (has_level || (has_time() && level::in_header(text).is_some()))
}

/// Returns true if a line has the time, the level or the fields with which loggers begin entries.
fn is_new_entry(line: &[u8]) -> bool {
    Record::of(line).is_some()
        || time::layout(line).is_some()
        || level::in_header(line).is_some()
        || request::in_line(line).is_some()
}

/// Returns true for the first line of an entry in MySQL's slow log.
fn begins_query(line: &[u8]) -> bool {
    line.starts_with(b"# User@Host: ") || (line.starts_with(b"# Time: ") && time::layout(line).is_some())
}

#[cfg(test)]
mod tests;
