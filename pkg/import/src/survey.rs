//! Finds the streams that a server has in a span, and counts their lines.
//!
//! LogQL has no selector for all streams, and no label is in every stream. The *parts* of all
//! streams are therefore `{a!=""}`, `{a="", b!=""}` and so on, for all names of labels.
//!
//! Invariant: each stream with a line in the span is in exactly one part.

use std::collections::BTreeSet;

use tailwater_client::RefusalCause;
use tailwater_logql::ast::MatchOp;
use tailwater_model::Timestamp;

use crate::entry::{SERVICE_NAME, is_internal};
use crate::query::{Query, is_keyword};
use crate::reader::Reader;
use crate::scan::Scan;
use crate::spans::Span;
use crate::steps::Steps;
use crate::{Error, Selector};

/// A query that has lines in a span.
pub(crate) struct Part {
    pub(crate) query: Query,
    /// It has no earlier line in the span.
    pub(crate) first: Timestamp,
}

pub(crate) async fn label_names(reader: &mut Reader, span: &Span) -> Result<BTreeSet<String>, Error> {
    let mut all = BTreeSet::new();
    let mut steps = Steps::new(span.clone());
    while let Some((step, names)) = reader.names(&mut steps).await? {
        all.extend(names);
        steps.rest.start = step.span.end;
    }
    Ok(all)
}

pub(crate) async fn parts(reader: &mut Reader, selector: &Selector, span: &Span) -> Result<Vec<Part>, Error> {
    if let Selector(Some(query)) = selector {
        return Ok(Vec::from_iter(probe(reader, query.clone(), span).await?));
    }

    let mut names = Vec::from_iter(label_names(reader, span).await?);
    names.retain(|name| !is_internal(name));
    // Loki returns nothing for a selector that names the label of one of its own streams, such as
    // `__pattern__`. Such a name must not get into the selectors of other parts.
    names.sort_by_key(|name| (name.starts_with("__"), name != SERVICE_NAME));

    let mut parts = Vec::new();
    let mut others = Query::default();
    for name in names {
        match probe(reader, others.with_matcher(&name, MatchOp::Neq, ""), span).await {
            Ok(None) => {}
            Ok(Some(part)) => {
                parts.push(part);
                others = others.with_matcher(&name, MatchOp::Eq, "");
            }
            Err(Error::Query(side, error))
                if is_keyword(&name) && error.refusal_cause() == Some(RefusalCause::InvalidQuery) =>
            {
                let text = format!("{side} cannot select by the label {name}; streams are found by their other labels");
                reader.progress.warn(&text);
            }
            Err(error) => return Err(error),
        }
    }
    Ok(parts)
}

/// Returns `None` if the query is sure to have no line in the span.
async fn probe(reader: &mut Reader, query: Query, span: &Span) -> Result<Option<Part>, Error> {
    let known_gaps = reader.take_gaps();
    let first = first_time(reader, &query, span).await;
    // The caller meets these gaps again, and more exactly.
    let new_gaps = std::mem::replace(&mut reader.gaps, known_gaps);

    let first = first?;
    let first = if new_gaps.is_empty() { first } else { Some(span.start) };
    Ok(first.map(|first| Part { query, first: first.clamp(span.start, span.end) }))
}

async fn first_time(reader: &mut Reader, query: &Query, span: &Span) -> Result<Option<Timestamp>, Error> {
    let mut steps = Steps::with_lines(span.clone(), 1);
    while let Some((step, entries)) = reader.lines(query, &mut steps).await? {
        if let Some(entry) = entries.first() {
            return Ok(Some(entry.timestamp));
        }
        steps.rest.start = step.span.end;
    }
    Ok(None)
}

/// The number of selected lines in a span, exact to the nanosecond at both ends.
pub(crate) async fn count(reader: &mut Reader, selector: &Selector, span: &Span) -> Result<u64, Error> {
    let mut count = 0_u64;
    for Part { query, .. } in parts(reader, selector, span).await? {
        let mut steps = Steps::new(span.clone());

        // A metric query cannot ask for a part of a millisecond.
        let mut scan = Scan::new(query.clone(), steps.skip_to(span.start));
        while let Some(page) = scan.next(reader).await? {
            count = count.saturating_add(page.entries.len() as u64);
        }

        while let Some((step, lines)) = reader.count(&query, &mut steps).await? {
            count = count.saturating_add(lines);
            steps.rest.start = step.span.end;
        }
    }
    Ok(count)
}
