//! The lines of one request in all services, by its ID or a part of it.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use tailwater_client::query::batches::{Direction, QueryBatches};
use tailwater_client::query::pages::{Pages, Warnings};
use tailwater_client::response::LogEntry;
use tailwater_client::{Endpoint, Error, HttpClient};
use tailwater_filter::append_stages;
use tailwater_meaning::id::{CORRELATION_ID, is_id_byte};
use tailwater_model::Timestamp;
use tailwater_model::format::format_count;
use tailwater_text::escape;

const ID_LABELS: [&str; 2] = [CORRELATION_ID, "trace_id"];
/// A shorter text, such as `123`, is taken for a part even if it occurs as a word of its own.
const MIN_ID_BYTES: usize = 6;
const PAGE_LINES: u64 = 5000;
const MAX_LISTED_IDS: usize = 20;
/// A label that the query of a tail sets for lines with the ID.
const MATCH_LABEL: &str = "tailwater_request";

/// A string of LogQL. It has the escapes of JSON.
fn quoted(text: &str) -> String {
    serde_json::Value::from(text).to_string()
}

/// An expression for an ID that no other character of an ID touches.
fn whole_word(id: &str) -> String {
    format!(r"(?:^|[^\w.-]|\x1b\[[\d;]*m){}\.*(?:$|[^\w.-])", regex::escape(id))
}

/// A label filter for the metadata that may hold an ID.
fn in_metadata(operator: &str, value: &str) -> String {
    ID_LABELS.map(|name| format!("{name}{operator}{}", quoted(value))).join(" or ")
}

/// An ID that contains the text that the user has typed.
struct Candidate {
    id: String,
    /// The entry has it as metadata, so it is more than a word of the line.
    is_metadata: bool,
}

/// The lines that have one ID.
struct Occurrences {
    first_index: usize,
    lines: u64,
}

/// The ID in an entry that contains `part`.
fn id_around(entry: &LogEntry, part: &str) -> Option<Candidate> {
    for name in ID_LABELS {
        if let Some(id) = entry.labels.get(name)
            && id.contains(part)
        {
            return Some(Candidate { id: id.to_owned(), is_metadata: true });
        }
    }

    let mut plain = String::new();
    escape::display(&entry.line, 0, &mut plain);
    let (before, after) = plain.split_once(part)?;

    let is_outside = |c: char| !u8::try_from(c).is_ok_and(is_id_byte);
    let prefix = before.rsplit(is_outside).next()?;
    let suffix = after.split(is_outside).next()?.trim_end_matches('.');
    Some(Candidate { id: format!("{prefix}{part}{suffix}"), is_metadata: false })
}

/// Counts the lines of each ID that contains `part`.
fn count_ids(entries: &[LogEntry], part: &str) -> BTreeMap<String, Occurrences> {
    let mut candidates: Vec<_> = entries.iter().filter_map(|entry| id_around(entry, part)).collect();

    // Recognised IDs beat words that happen to contain the part.
    if candidates.iter().any(|candidate| candidate.is_metadata) {
        candidates.retain(|candidate| candidate.is_metadata);
    }

    let mut ids = BTreeMap::new();
    for (index, candidate) in candidates.into_iter().enumerate() {
        let occurrences = ids.entry(candidate.id).or_insert(Occurrences { first_index: index, lines: 0 });
        occurrences.lines += 1;
    }
    ids
}

/// Lists IDs for the user to choose from, the newest first. Each row starts with a line break.
fn list_ids(ids: &BTreeMap<String, Occurrences>) -> String {
    let mut ids: Vec<_> = ids.iter().collect();
    ids.sort_by_key(|(_, occurrences)| Reverse(occurrences.first_index));

    let mut rows = String::new();
    for (id, occurrences) in ids.iter().take(MAX_LISTED_IDS) {
        rows += &format!("\n  {id}   {}", format_count(occurrences.lines, "line"));
    }
    if ids.len() > MAX_LISTED_IDS {
        rows += "\n  …";
    }
    rows
}

/// Returns one query for the lines of `query` that have an ID. It is slower than a search.
pub fn tail_query(query: &str, id: &str) -> String {
    let word = quoted(&format!("(?P<{MATCH_LABEL}>{})", whole_word(id)));
    let metadata = in_metadata("=", id);
    append_stages(query, &format!("| regexp {word} | {MATCH_LABEL}!=\"\" or {metadata} | drop {MATCH_LABEL}"))
}

/// The result of a search.
pub struct Request {
    /// The whole ID that the user means.
    pub id: String,
    /// Its first entries, sorted by time.
    pub entries: Vec<LogEntry>,
    /// True if a bound of the search was reached, so that later entries may be missing.
    pub is_cut: bool,
}

/// The place and the bounds of a search for a request.
pub struct RequestSearch<'a> {
    /// The server.
    pub endpoint: Arc<Endpoint>,
    /// The log query whose lines are searched.
    pub query: &'a str,
    /// The times of the lines.
    pub range: Range<Timestamp>,
    /// The most entries of a result.
    pub max_lines: u64,
    /// The bytes of lines after which a query asks for no further page.
    pub max_bytes: usize,
    /// Makes the receiver of a query's warnings.
    pub warnings: &'a (dyn Fn() -> Warnings + Sync),
}

impl RequestSearch<'_> {
    /// Finds the entries of an ID, or of the only ID that contains this text.
    ///
    /// # Errors
    /// [`Error::Failed`] lists the IDs if several contain the text.
    pub async fn find(&self, id: &str) -> Result<Request, Error> {
        let request = self.lines_of(id).await?;
        if (request.entries.is_empty() || id.len() < MIN_ID_BYTES)
            && let Some(whole) = self.complete(id).await?
        {
            return self.lines_of(&whole).await;
        }
        Ok(request)
    }

    /// The first entries that pass one of several disjoint pipelines.
    async fn entries(&self, id: &str, pipelines: &[String]) -> Result<Request, Error> {
        let Range { start, mut end } = self.range;
        let mut entries: Vec<LogEntry> = Vec::new();
        for stages in pipelines {
            let query = append_stages(self.query, stages);
            let batches = QueryBatches::new(start, self.range.end, self.max_lines, PAGE_LINES, Direction::Forward);
            let http = HttpClient::new(Arc::clone(&self.endpoint)).with_response_limit(self.max_bytes);

            let mut pages = Pages::new(http, &query, batches, (self.warnings)());
            let mut bytes = 0;
            while let Some(page) = pages.next().await? {
                bytes += page.iter().map(|entry| entry.line.len()).sum::<usize>();
                entries.extend(page);

                if bytes > self.max_bytes {
                    // Later entries of the other pipelines would hide the gap.
                    end = entries.last().map_or(end, |last| last.timestamp.min(end));
                    break;
                }
            }
        }

        entries.retain(|entry| entry.timestamp <= end);
        entries.sort_by_key(|entry| entry.timestamp);
        entries.truncate(self.max_lines as usize);
        let is_cut = end < self.range.end || entries.len() as u64 == self.max_lines;
        Ok(Request { id: id.to_owned(), entries, is_cut })
    }

    async fn lines_of(&self, id: &str) -> Result<Request, Error> {
        let word = quoted(&whole_word(id));
        let text = quoted(id);
        let [first, second] = ID_LABELS;

        // Without `or`, servers skip the pages that lack the metadata.
        let pipelines = [
            format!("|= {text} |~ {word}"),
            format!("| {first}={text} !~ {word}"),
            format!("| {second}={text} | {first}!={text} !~ {word}"),
        ];
        self.entries(id, &pipelines).await
    }

    /// The only ID that contains `part`. `None` if there is none.
    async fn complete(&self, part: &str) -> Result<Option<String>, Error> {
        let text = quoted(part);
        let metadata = in_metadata("=~", &format!(".*{}.*", regex::escape(part)));
        let found = self.entries(part, &[format!("|= {text}"), format!("!= {text} | {metadata}")]).await?;

        let ids = count_ids(&found.entries, part);
        if ids.is_empty() || (ids.len() == 1 && !found.is_cut) || ids.contains_key(part) {
            return Ok(ids.into_keys().min_by_key(String::len));
        }

        let rows = list_ids(&ids);
        let bound = if found.is_cut { "at least " } else { "" };
        let subject = if ids.len() == 1 { "1 ID matches".to_owned() } else { format!("{} IDs match", ids.len()) };
        Err(Error::Failed(format!("{bound}{subject} {part:?}; name one of them:{rows}")))
    }
}
