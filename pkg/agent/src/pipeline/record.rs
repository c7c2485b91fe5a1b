//! An entry on its way through the stages.
//!
//! All its texts lie in one buffer that is used again for the next entry. So a stage allocates
//! nothing, and a value that is a part of the line is not copied.

use std::borrow::Cow;
use std::ops::Range;

use tailwater_model::{Labels, Timestamp};
use tailwater_source::Entry;

use crate::enrich::Metadata;

/// A text in the buffer of a [`Record`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Span {
    start: usize,
    end: usize,
}

impl Span {
    /// A part of this text.
    #[must_use]
    pub fn part(self, range: Range<usize>) -> Self {
        Self { start: self.start + range.start, end: self.start + range.end }
    }

    /// The length in bytes.
    pub fn len(self) -> usize {
        self.end - self.start
    }

    /// Returns true if the length is 0.
    pub fn is_empty(self) -> bool {
        self.len() == 0
    }
}

/// A value that a stage has extracted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Value {
    /// Text.
    Text(Span),
    /// It exists, but has no text.
    Null,
    /// It does not exist, even if the input has a label of its name.
    Removed,
}

/// A line with its time, labels, metadata and extracted values.
#[derive(Clone, Debug)]
pub struct Record {
    /// The time to send.
    pub time: Timestamp,
    /// The text to send.
    pub line: Span,
    text: Vec<u8>,
    /// The labels of the input. They are the first values too.
    pub(super) base: Labels,
    pub(super) keeps_base: bool,
    /// Changes of the labels. An empty value removes one.
    pub(super) labels: Vec<(Span, Span)>,
    values: Vec<(Span, Value)>,
    metadata: Vec<(Span, Span)>,
    /// The number of the chunk with its first line.
    pub(super) chunk: u64,
}

impl Default for Record {
    fn default() -> Self {
        Self {
            time: Timestamp::MIN,
            line: Span::default(),
            text: Vec::new(),
            base: Labels::from_pairs(Vec::new()),
            keeps_base: true,
            labels: Vec::new(),
            values: Vec::new(),
            metadata: Vec::new(),
            chunk: 0,
        }
    }
}

/// Sets the item of a name in one of the lists of a record.
fn set<T>(text: &mut Vec<u8>, list: &mut Vec<(Span, T)>, name: &str, value: T) {
    match list.iter_mut().find(|(known, _)| text[known.start..known.end] == *name.as_bytes()) {
        Some((_, old)) => *old = value,
        None => {
            list.push((Span { start: text.len(), end: text.len() + name.len() }, value));
            text.extend_from_slice(name.as_bytes());
        }
    }
}

impl Record {
    /// Capacity that remains after a long line.
    const KEPT_BYTES: usize = 64 << 10;

    pub(super) fn reset(&mut self, entry: Entry<'_>, metadata: &[(&str, &str)], chunk: u64) {
        self.text.clear();
        self.text.shrink_to(Self::KEPT_BYTES.max(4 * entry.line.len()));
        self.labels.clear();
        self.values.clear();
        self.metadata.clear();

        if !self.base.ptr_eq(&entry.stream.labels) {
            self.base = entry.stream.labels.clone();
        }
        self.keeps_base = true;
        self.time = entry.time;
        self.line = self.add(entry.line);
        self.chunk = chunk;

        for (name, value) in metadata {
            let value = self.add(value.as_bytes());
            self.set_metadata(name, value);
        }
    }

    /// Makes this a copy of `other` with an empty line, in its own buffers.
    pub fn copy_without_line(&mut self, other: &Self) {
        other.text[..other.bytes_without_line()].clone_into(&mut self.text);
        self.labels.clone_from(&other.labels);
        self.values.clone_from(&other.values);
        self.metadata.clone_from(&other.metadata);

        self.time = other.time;
        self.line = Span::default();
        self.chunk = other.chunk;
        self.base = other.base.clone();
        self.keeps_base = other.keeps_base;
    }

    /// The length of the part of the buffer that has all names and values.
    fn bytes_without_line(&self) -> usize {
        let mut end = 0;
        for (name, value) in &self.values {
            end = end.max(name.end);
            if let Value::Text(text) = value {
                end = end.max(text.end);
            }
        }
        for (name, value) in self.labels.iter().chain(&self.metadata) {
            end = end.max(name.end).max(value.end);
        }
        end
    }

    /// The memory of its buffer.
    pub fn buffer_bytes(&self) -> usize {
        self.text.capacity()
    }

    /// The number of the chunk with its first line. Positions stay before that while it is held.
    pub fn chunk(&self) -> u64 {
        self.chunk
    }

    /// Moves the first line to the chunk of another record.
    pub fn set_chunk_of(&mut self, other: &Self) {
        self.chunk = other.chunk;
    }

    /// The bytes of a span of this record.
    #[inline]
    pub fn text(&self, span: Span) -> &[u8] {
        &self.text[span.start..span.end]
    }

    /// The bytes of the line.
    #[inline]
    pub fn line(&self) -> &[u8] {
        self.text(self.line)
    }

    /// Copies a text into the buffer.
    #[inline]
    pub fn add(&mut self, text: &[u8]) -> Span {
        self.text.extend_from_slice(text);
        Span { start: self.text.len() - text.len(), end: self.text.len() }
    }

    /// Makes the line longer.
    pub fn extend_line(&mut self, text: &[u8]) {
        if self.line.end != self.text.len() {
            let start = self.text.len();
            self.text.extend_from_within(self.line.start..self.line.end);
            self.line.start = start;
        }
        self.line.end = self.add(text).end;
    }

    fn find<T: Copy>(&self, list: &[(Span, T)], name: &str) -> Option<T> {
        list.iter().find(|(known, _)| self.text(*known) == name.as_bytes()).map(|(_, value)| *value)
    }

    /// Returns true if a value exists, even without a text.
    pub fn has_value(&self, name: &str) -> bool {
        self.find(&self.values, name).map_or_else(|| self.base.get(name).is_some(), |value| value != Value::Removed)
    }

    /// The text of a value.
    pub fn value(&self, name: &str) -> Option<&[u8]> {
        match self.find(&self.values, name) {
            Some(Value::Text(span)) => Some(self.text(span)),
            Some(_) => None,
            None => self.base.get(name).map(str::as_bytes),
        }
    }

    /// Like [`Self::value`], as a part of the buffer.
    pub fn value_span(&mut self, name: &str) -> Option<Span> {
        match self.find(&self.values, name) {
            Some(Value::Text(span)) => Some(span),
            Some(_) => None,
            None => {
                let text = self.base.get(name)?;
                let start = self.text.len();
                self.text.extend_from_slice(text.as_bytes());
                Some(Span { start, end: self.text.len() })
            }
        }
    }

    /// The value that `source` names, or the line without one.
    pub fn source(&mut self, source: Option<&str>) -> Option<Span> {
        source.map_or(Some(self.line), |name| self.value_span(name))
    }

    /// The names and texts of all values that have a text.
    pub fn values(&self) -> impl Iterator<Item = (&[u8], &[u8])> {
        let base = self.base.iter().filter(|(name, _)| self.find(&self.values, name).is_none());
        let own = self.values.iter().filter_map(|(name, value)| match value {
            Value::Text(span) => Some((self.text(*name), self.text(*span))),
            _ => None,
        });
        base.map(|(name, value)| (name.as_bytes(), value.as_bytes())).chain(own)
    }

    /// Sets or removes a value.
    pub fn set_value(&mut self, name: &str, value: Value) {
        set(&mut self.text, &mut self.values, name, value);
    }

    /// Sets a value to a copy of `text`.
    pub fn set_value_text(&mut self, name: &str, text: &[u8]) -> Span {
        let span = self.add(text);
        self.set_value(name, Value::Text(span));
        span
    }

    /// The present value of a label.
    pub fn label(&self, name: &str) -> Option<&[u8]> {
        match self.find(&self.labels, name) {
            Some(span) => Some(self.text(span)).filter(|text| !text.is_empty()),
            None if self.keeps_base => self.base.get(name).map(str::as_bytes),
            None => None,
        }
    }

    /// Sets a label. An empty value removes it.
    pub fn set_label(&mut self, name: &str, value: Span) {
        set(&mut self.text, &mut self.labels, name, value);
    }

    /// Sets a label to a copy of `text`.
    pub fn set_label_text(&mut self, name: &str, text: &[u8]) {
        let span = self.add(text);
        self.set_label(name, span);
    }

    /// Removes all labels. The values stay.
    pub fn clear_labels(&mut self) {
        self.labels.clear();
        self.keeps_base = false;
    }

    /// Sets an item of structured metadata.
    pub fn set_metadata(&mut self, name: &str, value: Span) {
        let value = match String::from_utf8_lossy(self.text(value)) {
            Cow::Borrowed(_) => value,
            Cow::Owned(repaired) => self.add(repaired.as_bytes()),
        };
        set(&mut self.text, &mut self.metadata, name, value);
    }

    pub(crate) fn clear_metadata(&mut self) {
        self.metadata.clear();
    }

    /// The structured metadata.
    #[inline]
    pub fn metadata(&self) -> Metadata<'_> {
        let text = |span: &Span| str::from_utf8(self.text(*span)).unwrap_or_default();

        let mut all = Metadata::new();
        for (name, value) in &self.metadata {
            all.push((text(name), text(value)));
        }
        all
    }
}
