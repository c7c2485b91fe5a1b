//! Stages of LogQL, applied to lines before they reach a server.

use std::sync::Arc;

use tailwater_logql::ast::Stage;
use tailwater_logql::{LogQuery, MatchedLine, Runner};
use tailwater_model::{Category, LabelPair};
use tailwater_source::Entry;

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
            let lines = 1..=if has_selector { 0 } else { text.lines().count() };
            let renumber =
                |text: String, line| text.replacen(&format!("at line {},", line + 1), &format!("at line {line},"), 1);
            Error::Stages(lines.fold(error.to_string(), renumber))
        };
        let query = if has_selector { text.to_owned() } else { format!("{PLACEHOLDER}{text}") };
        let expression = tailwater_logql::parse_log(&query).map_err(invalid)?;
        let formats = expression.stages.iter().filter_map(|stage| match stage {
            Stage::LabelFormat(formats) => Some(formats),
            _ => None,
        });
        let assigned = formats.flatten().map(|format| format.label.clone()).collect();
        let query = Arc::new(LogQuery::compile(&expression).map_err(invalid)?);
        Ok(Self {
            runner: query.runner(detects_level || text.contains(tailwater_logql::level::LABEL)),
            has_selector,
            assigned,
        })
    }

    /// Returns the line and its labels after all stages, or `None` if it is dropped.
    pub fn run<'a>(&'a mut self, entry: Entry<'a>, found: &Enrichment<'_>) -> Option<MatchedLine<'a>> {
        self.run_for_push(entry, found).map(|(line, _)| line)
    }

    /// Also returns a test for stream labels. Extracted fields are none, because each of their
    /// values would create a stream.
    pub(crate) fn run_for_push<'a>(
        &'a mut self,
        entry: Entry<'a>,
        found: &Enrichment<'_>,
    ) -> Option<(MatchedLine<'a>, impl Fn(&LabelPair) -> bool + use<'a>)> {
        if self.has_selector && !self.runner.query().matchers().matches(&entry.stream.labels) {
            return None;
        }
        self.runner.set_stream(&entry.stream.labels);
        let (metadata, assigned) = (found.metadata(), &self.assigned);
        let is_label =
            |pair: &LabelPair| pair.category == Category::Stream || assigned.iter().any(|name| **name == *pair.name);
        Some((self.runner.run(entry.time, entry.line, &metadata)?, is_label))
    }
}
