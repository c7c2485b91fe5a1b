//! The literals of label filters, tested on a whole batch or page.

use tailwater_logql::{ParsedLiterals, Prefilter};

use crate::entries::Entries;

/// Returns false only if no entry can pass the label filters of the query.
pub(super) fn may_match(prefilter: &Prefilter, entries: &Entries) -> bool {
    prefilter.parsed.iter().all(|literals| literals.may_match(entries.body()) || has_exempt_entry(literals, entries))
}

fn has_exempt_entry(literals: &ParsedLiterals, entries: &Entries) -> bool {
    let push = entries.push();
    if entries.runs.iter().any(|run| literals.exempts_stream(&run.stream.labels)) {
        return true;
    }
    push.entries.iter().flat_map(|entry| push.metadata(entry)).any(|(name, _)| literals.exempts_metadata(name))
}
