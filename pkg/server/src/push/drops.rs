//! `limits_config.drop`: lines that are acknowledged and not stored.
//!
//! The member that a sender reaches applies the rules, before all limits and before redaction.

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::Mutex;
use tailwater_logql::{LogQuery, Runner};
use tailwater_model::{Limits, Timestamp};
use tailwater_wire::labels::normalize_name;
use tailwater_wire::push::{self, EntrySpan, Push};

/// Queries of earlier configurations are forgotten when there are this many.
const MAX_COMPILED: usize = 10_000;

/// The lines that one rule has taken from a push.
#[derive(Clone, Debug)]
pub(crate) struct Dropped {
    pub(crate) rule: String,
    pub(crate) lines: u64,
}

/// The compiled queries of all tenants, by their text.
#[derive(Default)]
pub(crate) struct DropQueries(Mutex<HashMap<String, Arc<LogQuery>>>);

impl DropQueries {
    /// The configuration has checked the text.
    pub(crate) fn get(&self, text: &str) -> Option<Arc<LogQuery>> {
        let mut compiled = self.0.lock();
        if !compiled.contains_key(text) {
            if compiled.len() >= MAX_COMPILED {
                compiled.clear();
            }
            compiled.insert(text.to_owned(), Arc::new(LogQuery::parse(text).ok()?));
        }
        compiled.get(text).cloned()
    }

    /// Removes the lines that a rule matches. Each counts for the first such rule.
    pub(super) fn apply(&self, limits: &Limits, push: &mut Push) -> Result<Vec<Dropped>, tailwater_wire::Error> {
        let mut rules = Vec::new();
        for rule in &limits.drop {
            let runner = self.get(&rule.query).map(|query| query.runner(limits.discover_log_levels));
            rules.extend(runner.map(|runner| (runner, Dropped { rule: rule.name.clone(), lines: 0 })));
        }
        if rules.is_empty() {
            return Ok(Vec::new());
        }

        let mut kept = Vec::new();
        for stream in &push.streams {
            let mut entries = push.entries(stream).to_vec();
            // The ingester refuses a stream with invalid labels.
            if let Some(labels) = tailwater_ingester::stored_labels(push.labels(stream), limits) {
                for (runner, dropped) in
                    rules.iter_mut().filter(|(runner, _)| runner.query().matchers().matches(&labels))
                {
                    runner.set_stream(&labels);
                    dropped.lines += entries.extract_if(.., |entry| matches(runner, push, entry)).count() as u64;
                }
            }
            kept.extend((!entries.is_empty()).then(|| (push.labels(stream), entries)));
        }

        let dropped: Vec<_> =
            rules.into_iter().map(|(_, dropped)| dropped).filter(|dropped| dropped.lines > 0).collect();
        if !dropped.is_empty() {
            *push = push::extract(push, kept.iter().map(|(labels, entries)| (*labels, entries.as_slice())))?;
        }
        Ok(dropped)
    }
}

/// A line on which the query fails does not match.
fn matches(runner: &mut Runner, push: &Push, entry: &EntrySpan) -> bool {
    let line = push.line(entry);

    let stored: Vec<_> =
        push.metadata(entry).map(|(name, value)| (normalize_name(name), String::from_utf8_lossy(value))).collect();
    let metadata: Vec<_> = stored.iter().map(|(name, value)| (name.as_str(), &**value)).collect();
    runner.run(Timestamp(entry.timestamp), line, &metadata).is_some_and(|found| found.labels.get("__error__").is_none())
}
