//! Reads all lines of a query and a span, page by page.
//!
//! Invariants:
//! * Each line is in exactly one page, or its time is in a gap of the reader.
//! * Equal entries are in the same page, because only those of one push all count. A full answer
//!   may lack lines of its last timestamp, so that timestamp is left to the next request.
//! * A timestamp that fills an answer is read with ever narrower queries, until each has room.

use std::collections::HashSet;

use tailwater_client::HttpClient;
use tailwater_client::query::batches::{Direction, QueryBatches};
use tailwater_client::query::pages::{Pages, Warnings};
use tailwater_client::response::LogEntry;
use tailwater_model::format::format_number;

use crate::query::Query;
use crate::reader::{MAX_ANSWER_BYTES, Reader};
use crate::spans::{self, Span};
use crate::steps::{Step, Steps};
use crate::{Error, divide, entry};

/// Loki decompresses a block of each stream for each page. A query is therefore divided if a page
/// has more streams than this, and at least [`MIN_PAGES_TO_DIVIDE`] such pages remain.
const MAX_STREAMS_PER_PAGE: usize = 32;
const MIN_PAGES_TO_DIVIDE: u32 = 2;

/// Lines that are sorted by time, and a query that selects them.
pub(crate) struct Page {
    pub(crate) query: Query,
    pub(crate) entries: Vec<LogEntry>,
}

struct Task {
    query: Query,
    steps: Steps,
}

pub(crate) struct Scan {
    /// The last one is next. Each division adds one, and makes the query longer up to its bound.
    tasks: Vec<Task>,
}

impl Scan {
    pub(crate) fn new(query: Query, span: Span) -> Self {
        Self { tasks: vec![Task { query, steps: Steps::new(span) }] }
    }

    /// The next page, which is not empty. `None` after the last.
    pub(crate) async fn next(&mut self, reader: &mut Reader) -> Result<Option<Page>, Error> {
        while let Some(mut task) = self.tasks.pop() {
            let Some((step, mut entries)) = reader.lines(&task.query, &mut task.steps).await? else { continue };
            let query = task.query.clone();

            let is_full = entries.len() as u64 >= step.lines;
            let last = entries.last().map_or(step.span.end, |entry| entry.timestamp);
            entries.retain(|entry| step.span.contains(&entry.timestamp));

            if !is_full || last >= step.span.end {
                task.steps.rest.start = step.span.end;
                self.tasks.push(task);
            } else if last < step.span.start {
                reader.add_gap(
                    task.steps.rest,
                    format!("{} returns lines of other times than it is asked for", reader.side),
                );
            } else if task.steps.rest == spans::instant(last) {
                entries = self.divide_instant(reader, &query, &step, entries).await;
            } else {
                entries.truncate(entries.partition_point(|entry| entry.timestamp < last));
                task.steps.rest.start = last;
                self.continue_after(task, &entries);
            }

            if !entries.is_empty() {
                return Ok(Some(Page { query, entries }));
            }
        }
        Ok(None)
    }

    /// Plans the rest of a task. `entries` are those of a full answer before its last timestamp.
    fn continue_after(&mut self, mut task: Task, entries: &[LogEntry]) {
        let Some(first) = entries.first() else {
            let crowded = spans::instant(task.steps.rest.start);
            let query = task.query.clone();
            task.steps.rest.start = crowded.end;
            self.tasks.extend([task, Task { query, steps: Steps::new(crowded) }]);
            return;
        };

        let page_length = task.steps.rest.start.since(first.timestamp);
        let is_long = spans::length(&task.steps.rest) / MIN_PAGES_TO_DIVIDE >= page_length;
        if is_long
            && entries.iter().map(entry::stream).collect::<HashSet<_>>().len() > MAX_STREAMS_PER_PAGE
            && let Some(halves) = divide::by_stream(&task.query, entries)
        {
            // Small steps of the whole query would slow its parts, and divide them needlessly.
            self.tasks.extend(halves.map(|query| Task { query, steps: Steps::new(task.steps.rest.clone()) }));
        } else {
            self.tasks.push(task);
        }
    }

    /// Plans narrower queries for a timestamp that has filled an answer. If there are none, it
    /// returns the lines that can be had.
    async fn divide_instant(
        &mut self,
        reader: &mut Reader,
        query: &Query,
        step: &Step,
        mut entries: Vec<LogEntry>,
    ) -> Vec<LogEntry> {
        let mut halves = divide::by_anything(query, &entries);
        if halves.is_none() {
            let paged = page_through(reader, query, step).await;
            if paged.is_complete {
                return paged.entries;
            }

            if paged.entries.len() > entries.len() {
                entries = paged.entries;
                halves = divide::by_anything(query, &entries);
            }
        }

        if let Some(halves) = halves {
            self.tasks.extend(halves.map(|query| Task { query, steps: Steps::new(step.span.clone()) }));
            return Vec::new();
        }

        let reason = format!(
            "{} or more lines of {query} have this timestamp, no filter tells them apart, and {} does not return \
             more at once",
            format_number(entries.len() as u64),
            reader.side
        );
        reader.add_gap(step.span.clone(), reason);
        entries
    }
}

struct Paged {
    entries: Vec<LogEntry>,
    is_complete: bool,
}

/// Reads one timestamp in the largest pages: with `skip` if the server is Tailwater, and otherwise
/// from both ends.
async fn page_through(reader: &Reader, query: &Query, step: &Step) -> Paged {
    let text = query.to_string();
    let http = HttpClient::new(reader.endpoint()).with_response_limit(MAX_ANSWER_BYTES);
    let batches = QueryBatches::new(step.span.start, step.span.end, 0, reader.limits.lines, Direction::Forward);
    let mut pages = Pages::new(http, &text, batches, Warnings::new(|_| {}));

    let mut entries = Vec::new();
    let mut bytes = 0;
    while bytes <= MAX_ANSWER_BYTES {
        match pages.next().await {
            Ok(Some(page)) => {
                bytes += page.iter().map(|entry| size_of::<LogEntry>() + entry.line.len()).sum::<usize>();
                entries.extend(page);
            }
            Ok(None) => return Paged { entries, is_complete: pages.warnings().is_empty() },
            Err(_) => break,
        }
    }
    Paged { entries, is_complete: false }
}

#[cfg(test)]
mod tests {
    use tailwater_logql::ast::MatchOp;
    use tailwater_model::Timestamp;

    use super::*;
    use crate::entry::tests::entry;
    use crate::steps::Limits;

    #[test]
    fn parts_of_a_divided_query_do_not_inherit_its_small_steps() {
        let query = Query::default().with_matcher("job", MatchOp::Eq, "j");
        let rest = Timestamp(1_000_000)..Timestamp(9_000_000_000);
        let slowed = Task { query, steps: Steps::with_lines(rest.clone(), 40) };
        let pods = 0..=MAX_STREAMS_PER_PAGE;
        let page: Vec<_> = pods.map(|pod| entry(&[("pod", &pod.to_string())], "x", &[])).collect();
        let mut scan = Scan { tasks: Vec::new() };

        scan.continue_after(slowed, &page);

        let limits = Limits::default();
        let fresh = Steps::new(rest).next(&limits);
        let planned: Vec<_> = scan.tasks.iter().map(|task| task.steps.next(&limits)).collect();
        assert_eq!(planned, [fresh.clone(), fresh]);
    }
}
