//! The choice of the rule by which a line continues the entry before it, and the waits for it.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use tailwater_meaning::{Section, TimeRules, is_in_trace, is_json};
use tailwater_model::Timestamp;

use crate::json_array::JsonArray;
use crate::{Multiline, own_times};

const MAX_LINES: usize = 500;
/// Time for which an entry waits for its next line.
const WAIT: Duration = Duration::from_millis(200);
/// The same for a single line that does not look like the start of a stack trace. Otherwise every
/// line would be printed noticeably late.
pub(crate) const SHORT_WAIT: Duration = Duration::from_millis(30);

impl Multiline {
    /// The section of the first line of an entry.
    pub(crate) fn begin(&self, line: &[u8]) -> Section {
        match self {
            Self::Off => Section::COMPLETE,
            Self::StartsWith(_) if is_json(line) => Section::COMPLETE,
            Self::StartsWith(_) => Section::default(),
            Self::StackTraces => Section::begin(line),
        }
    }

    /// The section of `line` if it continues `entry`, which has reached `section`.
    pub(crate) fn follow(&self, section: Section, entry: &[u8], line: &[u8]) -> Option<Section> {
        match self {
            Self::Off => None,
            Self::StartsWith(start) => (!is_json(line) && !start.is_match(line)).then_some(section),
            Self::StackTraces => section.follow(entry, line),
        }
    }

    /// The time for which an entry waits for its next line.
    pub(crate) fn wait(&self, section: Section, entry: &[u8]) -> Duration {
        if matches!(self, Self::StackTraces) && !section.expects_more(entry) { SHORT_WAIT } else { WAIT }
    }
}

/// Returns true if `line` fits into an entry that has `lines` lines.
pub(crate) fn has_room(entry: &[u8], lines: usize, line: &[u8], max_bytes: usize) -> bool {
    (1..MAX_LINES).contains(&lines) && entry.len() + line.len() < max_bytes
}

/// The advice to join stack traces, which all its clones give once. The default gives none.
#[derive(Clone, Debug, Default)]
pub struct TraceHint(Arc<AtomicBool>);

impl TraceHint {
    /// Creates the hint, which `is_wanted` if lines stay apart only by default.
    pub fn new(is_wanted: bool) -> Self {
        Self(Arc::new(is_wanted.into()))
    }

    /// Returns the advice if this is the first line of any stack trace.
    #[inline]
    pub fn check(&self, line: &[u8]) -> Option<&'static str> {
        let is_first = self.0.load(Ordering::Relaxed) && is_in_trace(line) && self.0.swap(false, Ordering::Relaxed);
        is_first.then_some("each line of a stack trace becomes an entry; --multiline joins them")
    }
}

/// A complete entry.
#[derive(Debug, PartialEq, Eq)]
pub struct Joined {
    /// The time of its first line.
    pub time: Timestamp,
    /// Its lines, separated by newlines.
    pub text: Bytes,
}

/// Joins the lines of an input that has no positions.
pub struct Joiner {
    rule: Multiline,
    max_bytes: usize,
    /// The first line of the held entry.
    first: Option<Joined>,
    /// The held entry, once it has several lines.
    text: Vec<u8>,
    lines: usize,
    last_time: Timestamp,
    own_times: Option<TimeRules>,
    section: Section,
    array: JsonArray,
}

impl Joiner {
    /// Creates a joiner whose entries have at most `max_bytes`, unless a single line has more.
    pub fn new(rule: Multiline, max_bytes: usize) -> Self {
        Self {
            rule,
            max_bytes,
            first: None,
            text: Vec::new(),
            lines: 0,
            last_time: Timestamp::MIN,
            own_times: None,
            section: Section::default(),
            array: JsonArray::default(),
        }
    }

    /// Declares the rules of lines that have [their own times](crate::OwnTimes).
    pub fn with_own_times(self, own_times: Option<TimeRules>) -> Self {
        Self { own_times, ..self }
    }

    /// Adds a line, and appends the entries that are complete to `entries`.
    pub fn push(&mut self, time: Timestamp, line: Bytes, entries: &mut Vec<Joined>) {
        let split = if matches!(self.rule, Multiline::StackTraces) { self.array.split(&line) } else { None };
        let Some(split) = split else { return self.join(time, line, entries) };
        if split.follows_bracket {
            self.first = None;
        }
        for (index, part) in (split.added_before..).zip(split.lines) {
            self.join(
                own_times::of_array_part(self.own_times.as_ref(), part, time, index),
                line.slice_ref(part),
                entries,
            );
        }
    }

    /// Returns true if the next line is split into records, so that its length does not matter.
    pub fn splits(&self, line: &[u8]) -> bool {
        matches!(self.rule, Multiline::StackTraces)
            && self
                .array
                .clone()
                .split(line)
                .is_some_and(|split| split.lines.iter().all(|part| part.len() <= self.max_bytes))
    }

    /// Begins another input, after [`Self::take`].
    pub fn begin_input(&mut self) {
        self.array = JsonArray::default();
    }

    fn join(&mut self, time: Timestamp, line: Bytes, entries: &mut Vec<Joined>) {
        if let Some(first) = &self.first
            && has_room(self.held(), self.lines, &line, self.max_bytes)
            && let Some(section) = self.rule.follow(self.section, self.held(), &line)
        {
            if self.lines == 1 {
                self.text.extend_from_slice(&first.text);
            }
            self.text.push(b'\n');
            self.text.extend_from_slice(&line);
            self.lines += 1;
            self.last_time = time;
            self.section = section;
            return;
        }

        entries.extend(self.take());
        self.section = self.rule.begin(&line);
        self.lines = 1;
        self.first = Some(Joined { time, text: line });
        if self.section == Section::COMPLETE {
            entries.extend(self.take());
        }
    }

    /// The time for which the held entry waits for its next line. `None` if none is held.
    pub fn wait(&self) -> Option<Duration> {
        self.first.is_some().then(|| self.rule.wait(self.section, self.held()))
    }

    /// Completes the held entry.
    pub fn take(&mut self) -> Option<Joined> {
        let first = self.first.take()?;
        if self.lines == 1 {
            return Some(first);
        }

        let time = own_times::of_joined(self.own_times.as_ref(), &self.text, self.last_time).unwrap_or(first.time);
        Some(Joined { time, text: std::mem::take(&mut self.text).into() })
    }

    fn held(&self) -> &[u8] {
        match &self.first {
            Some(first) if self.lines == 1 => &first.text,
            _ => &self.text,
        }
    }
}
