//! The selection of entries, which means the same in all commands.

use std::ops::RangeInclusive;
use std::sync::Arc;

use tailwater_golang::regex::{Matcher, compile_unanchored};
use tailwater_logql::{LogQuery, Runner};
use tailwater_model::{Labels, Timestamp};

use super::Capture;
use super::bounds::parse_range;
use super::scan::to_text;
use crate::Error;
use crate::format::entry::{ByStream, Entry};
use crate::format::index::IndexEntry;

/// The flags that select entries.
#[derive(Clone, Debug, Default)]
pub struct Selection {
    /// Earliest time.
    pub from: Option<String>,
    /// Latest time.
    pub to: Option<String>,
    /// `name=value`, several with commas, or a selector of LogQL.
    pub labels: Vec<String>,
    /// A regular expression for the line or any value of its labels.
    pub grep: Option<String>,
    /// A log query.
    pub query: Option<String>,
    /// Keeps the text of lines that are no entries.
    pub salvage: bool,
}

/// A compiled [`Selection`]. The default selects all entries.
#[derive(Debug, Default)]
pub struct Filter {
    range: Option<RangeInclusive<i64>>,
    /// Names as they were recorded, which need not be valid in LogQL, with their values.
    labels: Vec<(String, String)>,
    pattern: Option<Matcher>,
    selectors: Vec<LogQuery>,
    query: Option<Arc<LogQuery>>,
    /// Matches the JSON text of every line that the pattern selects.
    pub(super) candidates: Option<regex::bytes::Regex>,
    pub(super) salvages: bool,
}

impl Filter {
    /// Compiles a selection. Its times depend on the capture.
    ///
    /// # Errors
    /// A part is invalid.
    pub fn new(selection: &Selection, capture: &Capture) -> Result<Self, Error> {
        let mut filter = Self { salvages: selection.salvage, ..Self::default() };

        for text in &selection.labels {
            if text.trim_start().starts_with('{') {
                filter.selectors.push(compile_selector(text)?);
            } else {
                filter.labels.extend(parse_labels(text)?);
            }
        }
        if let Some(query) = &selection.query {
            filter.query = Some(Arc::new(compile_query("--query", query)?));
        }
        if let Some(pattern) = &selection.grep {
            let pattern = compile_pattern(pattern)?;
            if !selection.salvage {
                filter.candidates = candidates(&pattern);
            }
            filter.pattern = Some(pattern);
        }
        filter.range = parse_range(selection.from.as_deref(), selection.to.as_deref(), capture)?;

        Ok(filter)
    }

    /// Returns a filter that reads like this one, and leaves nothing out.
    pub(crate) fn selecting_all(&self) -> Self {
        Self { salvages: self.salvages, ..Self::default() }
    }

    /// Returns false if no entry of the file is selected.
    pub(super) fn may_select(&self, index: &IndexEntry) -> bool {
        if let Some(range) = &self.range
            && (index.from.nanos > *range.end() || index.to.nanos < *range.start())
        {
            return false;
        }

        self.labels.iter().all(|(name, value)| {
            let Some(values) = index.label_counts().and_then(|counts| counts.get(name)) else { return true };
            value.is_empty() || values.is_empty() || values.contains_key(value)
        })
    }

    /// Returns `None` if no entry of this entry's stream is selected.
    fn select_stream(&self, entry: &Entry<'_>) -> Option<SelectedStream> {
        let labels = &entry.stream.labels;
        if !self.labels.iter().all(|(name, value)| labels.get(name).unwrap_or_default() == value) {
            return None;
        }

        let queryable = entry.stream.queryable_labels();
        let mut selectors = self.selectors.iter().chain(self.query.as_deref());
        if !selectors.all(|query| query.matchers().matches(&queryable)) {
            return None;
        }

        let is_in_labels = |pattern: &Matcher| labels.iter().any(|(_, value)| pattern.is_match(value.as_bytes()));
        Some(SelectedStream { has_matching_label: self.pattern.as_ref().is_some_and(is_in_labels), queryable })
    }
}

fn compile_query(flag: &str, text: &str) -> Result<LogQuery, Error> {
    tailwater_filter::Filter::from_logql(text).compile().map_err(|error| Error::usage(format!("{flag}: {error}")))
}

fn compile_selector(text: &str) -> Result<LogQuery, Error> {
    let selector = compile_query("--label", text)?;
    if selector.has_pipeline() {
        return Err(Error::usage("--label takes a selector; give a query with stages to --query"));
    }
    Ok(selector)
}

pub(crate) fn compile_pattern(pattern: &str) -> Result<Matcher, Error> {
    compile_unanchored(pattern).map_err(|error| Error::usage(format!("invalid pattern {pattern:?}: {error}")))
}

/// Reads `name=value` pairs. A comma belongs to the value unless another `name=` follows.
fn parse_labels(text: &str) -> Result<Vec<(String, String)>, Error> {
    let mut labels: Vec<(String, String)> = Vec::new();
    for part in text.split(',') {
        match (part.split_once('='), labels.last_mut()) {
            (Some((name, value)), _) => labels.push((name.trim().to_owned(), value.to_owned())),
            (None, Some((_, value))) => *value = format!("{value},{part}"),
            (None, None) => return Err(Error::usage(format!("--label {text:?}: write name=value, such as app=api"))),
        }
    }
    Ok(labels)
}

/// Searches for texts that every match contains, and for the escapes that could hide them.
fn candidates(pattern: &Matcher) -> Option<regex::bytes::Regex> {
    let is_verbatim = |text: &Vec<u8>| {
        text.len() >= 3 && !text.contains(&0xef) && text.iter().all(|byte| *byte >= b' ' && !b"\"\\".contains(byte))
    };
    let sets = pattern.required_literals().iter().map(|set| set.clone().into_parts());
    let (literals, ignores_case) = sets
        .filter(|(literals, _)| literals.iter().all(is_verbatim))
        .max_by_key(|(literals, _)| literals.iter().map(Vec::len).min())?;

    let escaped =
        literals.iter().map(|literal| literal.iter().map(|byte| format!("\\x{byte:02x}")).collect::<String>());
    let flags = if ignores_case { "i" } else { "" };
    let alternatives = escaped.collect::<Vec<_>>().join("|");
    regex::bytes::Regex::new(&format!(r"(?{flags}-u:{alternatives})|\\u|\\/")).ok()
}

/// Applies a filter, and remembers what it found out about streams.
pub(crate) struct FilterRunner<'f> {
    pub(super) filter: &'f Filter,
    /// `None` for streams that are not selected.
    streams: ByStream<Option<SelectedStream>>,
    runner: Option<Runner>,
    needs_stream: bool,
}

struct SelectedStream {
    /// True if the pattern matches the value of a label, and so selects every line.
    has_matching_label: bool,
    queryable: Labels,
}

impl<'f> FilterRunner<'f> {
    pub(crate) fn new(filter: &'f Filter) -> Self {
        let needs_stream = !filter.labels.is_empty()
            || !filter.selectors.is_empty()
            || filter.pattern.is_some()
            || filter.query.is_some();
        Self {
            filter,
            streams: ByStream::default(),
            runner: filter.query.as_ref().map(|query| query.runner(true)),
            needs_stream,
        }
    }

    /// Calls `each` if the entry is selected. A query may change its line.
    #[inline]
    pub(crate) fn pass(&mut self, entry: &Entry<'_>, each: &mut impl FnMut(&Entry<'_>)) {
        let filter = self.filter;
        if filter.range.as_ref().is_some_and(|range| !range.contains(&entry.time.nanos)) {
            return;
        }
        if !self.needs_stream {
            return each(entry);
        }

        let Some(stream) = self.streams.cached(entry.stream, || filter.select_stream(entry)) else { return };
        if let Some(pattern) = &filter.pattern
            && !stream.has_matching_label
            && !pattern.is_match(entry.line.as_bytes())
            && !entry.meta.iter().any(|(_, value)| pattern.is_match(value.as_bytes()))
        {
            return;
        }

        let Some(runner) = &mut self.runner else { return each(entry) };
        runner.set_stream(&stream.queryable);
        let meta: Vec<_> = entry.meta_pairs().collect();
        if let Some(matched) = runner.run(Timestamp(entry.time.nanos), entry.line.as_bytes(), &meta) {
            each(&Entry { line: &to_text(matched.line), ..*entry });
        }
    }
}
