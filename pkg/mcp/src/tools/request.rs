//! The tool `request`: the timeline of one request over all services.

use std::collections::HashSet;
use std::sync::Arc;

use tailwater_client::response::LogEntry;
use tailwater_explore::Server as _;
use tailwater_explore::level;
use tailwater_explore::lookup::Reach;
use tailwater_explore::request::{Request, RequestSearch};
use tailwater_filter::language::{Kind, Term};
use tailwater_meaning::Level;
use tailwater_model::Timestamp;
use tailwater_model::format::{format_count, format_duration};

use crate::Error;
use crate::answer::{Answer, Section, word};
use crate::arguments::{written, written_range};
use crate::call::{Call, filters_of};
use crate::lines::{Lines, MAX_READ_BYTES, Style, service_of};

const MAX_LINES: u64 = 2000;

pub(super) async fn run(call: &Call<'_>) -> Result<Answer, Error> {
    let given = call.arguments.required("id")?;
    let range = call.arguments.range()?;
    let selection = call.select(&range, Reach::Stored).await?;

    let mut search = RequestSearch {
        endpoint: Arc::clone(&call.connection.endpoint),
        query: &selection.logql,
        range,
        max_lines: MAX_LINES,
        max_bytes: MAX_READ_BYTES,
        warnings: &|| call.warnings(),
    };
    let mut found = search.find(given).await?;
    // A project is small, and may hold old files at their own times.
    if found.entries.is_empty() && call.connection.is_project && !call.arguments.has_start() {
        search.range.start = Timestamp(0);
        found = search.find(given).await?;
    }

    let Request { id, entries, is_cut } = found;
    let mut answer = Answer::default();
    if entries.is_empty() {
        answer.say(format!("No line has this ID {}; since or from look further back.", written_range(&search.range)));
        return Ok(answer);
    }

    let mut filters = filters_of(&selection);
    filters.push(Term::pattern(Kind::Id, &id));
    answer.set_link(call.link(&filters, &search.range, &[]));
    if id != given {
        answer.add(Section::rows("The only ID that contains the text:", vec![word(&id)], "IDs", "raise max_bytes"));
    }
    if is_cut {
        answer.say("NOT EXACT: the ID has more lines, and only the first were read. search counts all with id:ID.");
    }
    answer.say(format!("Searched {}. {}", written_range(&search.range), summary(&entries)));

    let lines = Lines {
        entries,
        style: Style::Timeline,
        hides_parsed: selection.hides_parsed_labels(),
        budget: call.budget,
        advice: "Raise max_bytes, or search for id:ID with raw=true.".to_owned(),
    };
    answer.add(lines.into_section().await?);
    Ok(answer)
}

fn summary(entries: &[LogEntry]) -> String {
    let services: HashSet<_> = entries.iter().map(service_of).collect();
    let errors = entries.iter().filter(|entry| level::of_entry(&entry.labels, &entry.line).is_at_least(Level::Error));
    let pauses = entries.windows(2).map(|pair| (pair[1].timestamp.since(pair[0].timestamp), pair[1].timestamp));

    let mut text = format!(
        "Found: {} of {} within {}, with {}.",
        format_count(entries.len() as u64, "line"),
        format_count(services.len() as u64, "service"),
        format_duration(pauses.clone().map(|(pause, _)| pause).sum()),
        format_count(errors.count() as u64, "error")
    );
    if let Some((pause, end)) = pauses.max()
        && entries.len() > 2
    {
        text += &format!(" The longest pause is {}, before {}.", format_duration(pause), written(end));
    }
    text
}
