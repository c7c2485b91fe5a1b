//! A shortcut for the most common metric query with a parser: `| logfmt`, grouped by some labels.
//! It reads the group and the unwrapped text from the line, without setting labels.
//!
//! Invariant: it gives what the pipeline would give, or nothing.

use memchr::memmem::Finder;

use crate::pipeline::LineLabels;
use crate::pipeline::logfmt::{KeyFinder, KeySearch};
use crate::pipeline::names::{EXTRACTED_SUFFIX, NameId, Names, assignment_finder};

/// The labels that a query uses.
#[derive(Debug)]
pub(super) struct LogfmtFields {
    group: Box<[Field]>,
    unwrapped: Option<Field>,
}

#[derive(Debug)]
struct Field {
    id: NameId,
    assignment: Option<Finder<'static>>,
}

impl Field {
    /// Returns `None` for names that a parser may set for another key.
    fn new(id: NameId, names: &Names) -> Option<Self> {
        let name = names.text(id);
        let is_own = !name.starts_with("__") && !name.ends_with(EXTRACTED_SUFFIX);
        is_own.then(|| Self { id, assignment: assignment_finder(name) })
    }

    #[inline]
    fn value<'a>(&self, labels: &'a LineLabels, keys: &mut KeyFinder<'a>) -> KeySearch<&'a [u8]> {
        match (labels.of_stream(self.id), &self.assignment) {
            (Some(value), _) => KeySearch::At(value.as_bytes()),
            (None, Some(assignment)) => match keys.word(assignment) {
                // The parser replaces invalid characters.
                KeySearch::At(value) if !value.is_ascii() => KeySearch::Unknown,
                found => found,
            },
            (None, None) => KeySearch::Unknown,
        }
    }
}

impl LogfmtFields {
    pub(super) fn new(group: &[NameId], unwrapped: Option<NameId>, names: &Names) -> Option<Self> {
        let group = group.iter().map(|id| Field::new(*id, names)).collect::<Option<_>>()?;
        let unwrapped = match unwrapped {
            Some(id) => Some(Field::new(id, names)?),
            None => None,
        };
        Some(Self { group, unwrapped })
    }

    /// Appends the group's key of a line without structured metadata, and returns the unwrapped
    /// text, which is empty if the query has none. `None` if the line needs the pipeline.
    #[inline]
    pub(super) fn read<'a>(&self, labels: &'a LineLabels, line: &'a [u8], key: &mut Vec<u8>) -> Option<&'a [u8]> {
        let mut keys = KeyFinder::new(line);
        for field in &self.group {
            match field.value(labels, &mut keys) {
                KeySearch::At(value) => LineLabels::write_group_value(Some(value), key),
                KeySearch::Absent => LineLabels::write_group_value(None, key),
                KeySearch::Unknown => return None,
            }
        }
        match self.unwrapped.as_ref().map(|field| field.value(labels, &mut keys)) {
            None => Some(&[]),
            Some(KeySearch::At(text)) => Some(text),
            Some(KeySearch::Absent | KeySearch::Unknown) => None,
        }
    }
}
