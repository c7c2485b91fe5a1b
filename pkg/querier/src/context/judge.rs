//! The stages of a query, run on stored lines.
//!
//! Invariant: a line has [`CONTEXT_LABEL`] in the result if and only if it is context.

use std::collections::HashMap;

use bytes::Bytes;
use tailwater_logql::Runner;
use tailwater_logql::context::{CONTEXT_LABEL, CONTEXT_VALUE};
use tailwater_model::{Category, LabelPair, LabelSet, Labels};
use tailwater_wire::log::MatchedLine;

use super::{ContextReader, Line};
use crate::query::logs::with_tenant;

/// New name of an entry's own label with the name [`CONTEXT_LABEL`].
const ORIGINAL_CONTEXT_LABEL: &str = "original___context__";

/// Label that a failed stage sets.
const ERROR_LABEL: &str = "__error__";

/// Maximum number of cached streams.
const MAX_CACHED_STREAMS: usize = 1024;

/// See the module documentation.
pub(super) struct Judge {
    reader: ContextReader,
    matches: Runner,
    format: Runner,
    /// Labels by the hash of their stream.
    streams: HashMap<u64, Labels>,
    /// The labels that were marked last, and the result. Neighbours thus share their labels.
    last_marked: Option<(LabelSet, LabelSet)>,
}

#[derive(Clone, Copy)]
enum Stages {
    All,
    WithoutFilters,
}

impl Judge {
    pub(super) fn new(reader: &ContextReader) -> Self {
        // Stored lines have their level already.
        Self {
            matches: reader.query.matches.runner(false),
            format: reader.query.format.runner(false),
            reader: reader.clone(),
            streams: HashMap::new(),
            last_marked: None,
        }
    }

    /// Returns a stored line as the query yields it, or `None` if it does not match.
    pub(super) fn match_of(&mut self, stored: &Line) -> Option<Line> {
        self.run(Stages::All, stored).map(unmarked)
    }

    /// Returns a stored line as context.
    pub(super) fn context_of(&mut self, stored: &Line) -> Line {
        let is_readable = |(line, text): &Line| line.labels.get(ERROR_LABEL).is_none() && !text.trim_ascii().is_empty();
        let formatted = self.run(Stages::WithoutFilters, stored).filter(is_readable);
        let (mut line, text) = unmarked(formatted.unwrap_or_else(|| stored.clone()));

        self.last_marked.take_if(|(labels, _)| *labels != line.labels);
        let (_, marked) = self.last_marked.get_or_insert_with(|| (line.labels.clone(), with_mark(&line.labels)));
        line.labels = marked.clone();
        (line, text)
    }

    fn run(&mut self, stages: Stages, (line, text): &Line) -> Option<Line> {
        if self.streams.len() >= MAX_CACHED_STREAMS {
            self.streams.clear();
        }
        let stream = self.streams.entry(line.stream_hash).or_insert_with(|| self.reader.stream_labels(&line.labels));
        let metadata: Vec<_> = self.reader.own_labels(&line.labels, Category::Metadata).collect();

        let runner = match stages {
            Stages::All => &mut self.matches,
            Stages::WithoutFilters => &mut self.format,
        };
        runner.set_stream(stream);
        let passed = runner.run(line.timestamp, text, &metadata)?;

        let text = if passed.line == &text[..] { text.clone() } else { Bytes::copy_from_slice(passed.line) };
        let mut labels = passed.labels;
        if self.reader.names_tenants() {
            labels = with_tenant(&labels, self.reader.tenant(self.reader.stream_of(line)));
        }
        Some((MatchedLine { labels, ..line.clone() }, text))
    }
}

fn with_mark(labels: &LabelSet) -> LabelSet {
    let mut pairs = labels.pairs().to_vec();
    pairs.push(LabelPair { name: CONTEXT_LABEL.into(), value: CONTEXT_VALUE.into(), category: Category::Metadata });
    LabelSet::from_pairs(pairs)
}

/// Renames a label of the line that would pass for the mark.
pub(super) fn unmarked((mut line, text): Line) -> Line {
    if line.labels.get(CONTEXT_LABEL).is_none() {
        return (line, text);
    }

    let mut pairs = line.labels.pairs().to_vec();
    pairs.retain(|pair| &*pair.name != ORIGINAL_CONTEXT_LABEL);
    for pair in &mut pairs {
        if &*pair.name == CONTEXT_LABEL {
            pair.name = ORIGINAL_CONTEXT_LABEL.into();
        }
    }
    line.labels = LabelSet::from_pairs(pairs);
    (line, text)
}
