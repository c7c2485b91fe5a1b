//! Stages of LogQL, applied to lines before they reach a server.

use std::sync::Arc;

use tailwater_logql::ast;
use tailwater_logql::{LogQuery, MatchedLine, Runner};
use tailwater_model::{Category, LabelPair, Labels, Timestamp};
use tailwater_source::Entry;

use crate::pipeline::{Record, Shared, Stage, Verdict};
use crate::{Enrichment, Error};

/// LogQL needs a selector before its stages. It has a line of its own, so that errors have the
/// user's columns.
const PLACEHOLDER: &str = "{a=\"a\"}\n";

/// A compiled pipeline.
pub struct Stages {
    runner: Runner,
    has_selector: bool,
    /// The labels that `label_format` sets.
    assigned: Vec<String>,
}

impl Stages {
    /// Compiles stages, which may follow a selector. Each line gets `detected_level` if
    /// `detects_level` is set or the stages use it.
    pub fn parse(text: &str, detects_level: bool) -> Result<Self, Error> {
        let has_selector = text.trim_start().starts_with('{');
        let invalid = |error: tailwater_logql::Error| {
            let message = error.to_string();
            Error::Stages(if has_selector { message } else { without_placeholder(message, text.lines().count()) })
        };

        let query = if has_selector { text.to_owned() } else { format!("{PLACEHOLDER}{text}") };
        let expression = tailwater_logql::parse_log(&query).map_err(invalid)?;

        let mut assigned = Vec::new();
        for stage in &expression.stages {
            if let ast::Stage::LabelFormat(formats) = stage {
                assigned.extend(formats.iter().map(|format| format.label.clone()));
            }
        }

        let query = Arc::new(LogQuery::compile(&expression).map_err(invalid)?);
        let runner = query.runner(detects_level || text.contains(tailwater_meaning::level::LABEL));
        Ok(Self { runner, has_selector, assigned })
    }

    /// Returns the line and its labels after all stages, or `None` if it is dropped.
    pub fn run<'a>(&'a mut self, entry: Entry<'a>, found: &Enrichment<'_>) -> Option<MatchedLine<'a>> {
        self.evaluate(&entry.stream.labels, entry.time, entry.line, &found.metadata())
    }

    fn evaluate<'a>(
        &'a mut self,
        labels: &Labels,
        time: Timestamp,
        line: &'a [u8],
        metadata: &[(&str, &str)],
    ) -> Option<MatchedLine<'a>> {
        if self.has_selector && !self.runner.query().matchers().matches(labels) {
            return None;
        }

        self.runner.set_stream(labels);
        self.runner.run(time, line, metadata)
    }
}

/// Corrects the line number in a message about a text of this many lines after [`PLACEHOLDER`].
fn without_placeholder(mut message: String, lines: usize) -> String {
    for line in 1..=lines {
        message = message.replacen(&format!("at line {},", line + 1), &format!("at line {line},"), 1);
    }
    message
}

impl Stage for Stages {
    fn run(&mut self, record: &mut Record, shared: &mut Shared) -> Verdict {
        let labels = shared.labels(record);
        let Some(matched) = self.evaluate(&labels, record.time, record.line(), &record.metadata()) else {
            return Verdict::Drop("logql");
        };

        let pairs = matched.labels.clone();
        if !std::ptr::eq(matched.line, record.line()) {
            matched.line.clone_into(&mut shared.scratch);
            record.line = record.add(&shared.scratch);
        }

        // Extracted fields become no stream labels, because each of their values would be a stream.
        let is_label = |pair: &LabelPair| {
            pair.category == Category::Stream || self.assigned.iter().any(|name| **name == *pair.name)
        };
        let pairs = pairs.pairs().iter().filter(|pair| !pair.value.is_empty());
        let new_labels = pairs.clone().filter(|pair| is_label(pair)).map(|pair| (&*pair.name, &*pair.value));
        if !labels.iter().eq(new_labels.clone()) {
            record.clear_labels();
            for (name, value) in new_labels {
                record.set_label_text(name, value.as_bytes());
            }
        }

        record.clear_metadata();
        for pair in pairs.filter(|pair| pair.category == Category::Metadata && !is_label(pair)) {
            let value = record.add(pair.value.as_bytes());
            record.set_metadata(&pair.name, value);
        }
        Verdict::Next
    }
}
