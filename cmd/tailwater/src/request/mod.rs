//! `tailwater request`: the timeline of one request over all services.

mod timeline;

use std::collections::{BTreeMap, HashSet};
use std::io::{self, BufWriter, Write};
use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use tailwater_agent::{CORRELATION_ID, is_id_byte};
use tailwater_client::query::batches::{Direction, QueryBatches};
use tailwater_client::query::pages::Pages;
use tailwater_client::response::LogEntry;
use tailwater_client::tail::event::TailEvent;
use tailwater_client::tail::reconnect::{ReconnectingTail, TailOptions};
use tailwater_client::tail::writer::EntryWriter;
use tailwater_client::{Endpoint, HttpClient};
use tailwater_model::Timestamp;
use tailwater_model::format::{format_count, format_number};
use tailwater_model::parse::parse_duration;
use tailwater_terminal::render::{EntryRenderer, TimeFormat};
use tailwater_terminal::report::{event_text, printed_warnings};
use tailwater_terminal::signals::stop_on_signal;
use tailwater_terminal::{OutputFormat, Screen, escape, print_status};

use self::timeline::Timeline;
use crate::error::Error;
use crate::flags::{OutputArgs, ServerArgs};
use crate::project::{self, ProjectServer};

const EXAMPLES: &str = "\
Examples:
  tailwater request req-abc-123            its lines from all services, in order of time
  tailwater request abc-123 --since 24h    a part of the ID is enough if only one matches
  tailwater request req-abc-123 -f         and the lines that are still to come

A line belongs to the request if it has the ID in its text, or as the structured metadata
correlation_id or trace_id. In a project of `tailwater stream`, its lines are read. The exit code is
1 if no ID or several match.";

const ID_LABELS: [&str; 2] = [CORRELATION_ID, "trace_id"];
/// A shorter text, such as `123`, is taken for a part even if it occurs as a word of its own.
const MIN_ID_BYTES: usize = 6;
const MAX_LINES: u64 = 20_000;
const PAGE_LINES: u64 = 5000;
const MAX_LISTED_IDS: usize = 20;
/// Lines may come from a clock that is ahead.
const CLOCK_MARGIN: Duration = Duration::from_secs(60);
/// A label that the query of a tail sets for lines with the ID.
const MATCH_LABEL: &str = "tailwater_request";

/// Print the timeline of one request over all services
#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub(crate) struct RequestArgs {
    /// A request, correlation or trace ID, or a part of it
    #[arg(value_name = "ID", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    id: String,
    /// Search this far back
    #[arg(long, value_name = "DURATION", default_value = "1h", value_parser = parse_duration)]
    since: Duration,
    /// Also print new lines of the request as they arrive
    #[arg(short, long)]
    follow: bool,
    /// The streams to search
    #[arg(long, value_name = "SELECTOR", default_value = "{service_name=~\".+\"}")]
    selector: String,
    /// Print only errors to standard error
    #[arg(short, long)]
    quiet: bool,
    #[command(flatten)]
    output: OutputArgs,
    #[command(flatten)]
    server: ServerArgs,
}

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

/// The ID in an entry that contains `part`, and true if the entry has it as metadata.
fn id_around(entry: &LogEntry, part: &str) -> Option<(bool, String)> {
    if let Some(id) = ID_LABELS.iter().find_map(|name| entry.labels.get(name).filter(|id| id.contains(part))) {
        return Some((true, id.to_owned()));
    }
    let mut plain = String::new();
    escape::display(&entry.line, 0, &mut plain);
    let (before, after) = plain.split_once(part)?;
    let is_outside = |c: char| !u8::try_from(c).is_ok_and(is_id_byte);
    let (before, after) = (before.rsplit(is_outside).next()?, after.split(is_outside).next()?);
    Some((false, format!("{before}{part}{}", after.trim_end_matches('.'))))
}

struct Search<'a> {
    args: &'a RequestArgs,
    endpoint: Arc<Endpoint>,
    screen: Screen,
    now: Timestamp,
}

impl Search<'_> {
    fn start(&self) -> Timestamp {
        self.now.saturating_sub(self.args.since)
    }

    /// The first entries that pass one of several disjoint pipelines, sorted by time.
    async fn entries(&self, pipelines: &[String]) -> Result<Vec<LogEntry>, Error> {
        let mut entries = Vec::new();
        for query in pipelines.iter().map(|stages| format!("{} {stages}", self.args.selector)) {
            let batches = QueryBatches::new(
                self.start(),
                self.now.saturating_add(CLOCK_MARGIN),
                MAX_LINES,
                PAGE_LINES,
                Direction::Forward,
            );
            let mut pages =
                Pages::new(HttpClient::new(Arc::clone(&self.endpoint)), &query, batches, printed_warnings(self.screen));
            while let Some(page) = pages.next().await? {
                entries.extend(page);
            }
        }
        entries.sort_by_key(|entry| entry.timestamp);
        entries.truncate(MAX_LINES as usize);
        Ok(entries)
    }

    async fn lines_of(&self, id: &str) -> Result<Vec<LogEntry>, Error> {
        let word = quoted(&whole_word(id));
        // Without `or`, servers skip the pages that lack the metadata.
        let (id, [first, second]) = (quoted(id), ID_LABELS);
        self.entries(&[
            format!("|= {id} |~ {word}"),
            format!("| {first}={id} !~ {word}"),
            format!("| {second}={id} | {first}!={id} !~ {word}"),
        ])
        .await
    }

    /// The only ID that contains `part`. `None` if there is none.
    async fn complete(&self, part: &str) -> Result<Option<String>, Error> {
        let (text, pattern) = (quoted(part), format!(".*{}.*", regex::escape(part)));
        let entries =
            self.entries(&[format!("|= {text}"), format!("!= {text} | {}", in_metadata("=~", &pattern))]).await?;
        let found: Vec<_> = entries.iter().filter_map(|entry| id_around(entry, part)).collect();
        // Recognised IDs beat words that happen to contain the part.
        let (has_recognised, mut ids) = (found.iter().any(|(is_recognised, _)| *is_recognised), BTreeMap::new());
        for (index, (_, id)) in
            found.into_iter().filter(|(is_recognised, _)| *is_recognised == has_recognised).enumerate()
        {
            ids.entry(id).or_insert((index, 0)).1 += 1;
        }
        if ids.len() <= 1 || ids.contains_key(part) {
            return Ok(ids.into_keys().min_by_key(String::len));
        }
        let mut ids = Vec::from_iter(ids);
        ids.sort_by_key(|(_, (index, _))| std::cmp::Reverse(*index));
        let rows = ids
            .iter()
            .take(MAX_LISTED_IDS)
            .map(|(id, (_, lines))| format!("\n  {id}   {}", format_count(*lines, "line")));
        let rows: String = rows.chain((ids.len() > MAX_LISTED_IDS).then(|| "\n  …".to_owned())).collect();
        let bound = if entries.len() as u64 == MAX_LINES { "at least " } else { "" };
        Err(Error::Failed(format!("{bound}{} IDs match {part:?}; name one of them:{rows}", ids.len())))
    }

    /// Prints the entries, and with `--follow` the later ones.
    async fn print(
        &self,
        id: &str,
        entries: Vec<LogEntry>,
        mut writer: impl EntryWriter,
        mut out: impl Write,
    ) -> Result<(), Error> {
        writer.widen_source_column(&entries);
        entries.iter().try_for_each(|entry| writer.write(&mut out, entry))?;
        out.flush()?;
        if entries.len() as u64 == MAX_LINES {
            let limit = format_number(MAX_LINES);
            return Err(Error::Failed(format!(
                "these are only the first {limit} lines; `tailwater query` prints any number"
            )));
        }
        if !self.args.follow {
            return Ok(());
        }
        let (word, metadata) = (quoted(&format!("(?P<{MATCH_LABEL}>{})", whole_word(id))), in_metadata("=", id));
        let options = TailOptions {
            query: format!(
                "{} | regexp {word} | {MATCH_LABEL}!=\"\" or {metadata} | drop {MATCH_LABEL}",
                self.args.selector
            ),
            // Its history has the lines that arrived since the query, however old they are.
            start: self.start(),
            limit: PAGE_LINES as u32,
            delay_for: 0,
            reconnect: true,
            resume_file: None,
        };
        let writer =
            NewEntries { printed: entries.into_iter().map(|entry| (entry.timestamp, entry.line)).collect(), writer };
        let mut on_event = |event: TailEvent| {
            if event.is_loss() || !self.args.quiet {
                print_status(&event_text(&event, self.screen.err));
            }
        };
        ReconnectingTail::new(Arc::clone(&self.endpoint), options, stop_on_signal()?, writer)
            .run(&mut out, &mut on_event)
            .await?;
        Ok(())
    }
}

/// Leaves out the entries that the query has returned.
struct NewEntries<W> {
    printed: HashSet<(Timestamp, String)>,
    writer: W,
}

impl<W: EntryWriter> EntryWriter for NewEntries<W> {
    fn widen_source_column(&mut self, entries: &[LogEntry]) {
        self.writer.widen_source_column(entries);
    }

    fn write(&mut self, out: &mut impl Write, entry: &LogEntry) -> io::Result<()> {
        if self.printed.contains(&(entry.timestamp, entry.line.clone())) {
            Ok(())
        } else {
            self.writer.write(out, entry)
        }
    }
}

/// Runs the command.
///
/// # Errors
/// No ID or several match, or the server refuses the queries.
pub(crate) async fn run(args: RequestArgs, server: &mut Option<ProjectServer>) -> Result<(), Error> {
    let (endpoint, screen) =
        (project::endpoint_for_reading(&args.server, args.quiet, server).await?, Screen::detect(args.output.no_color));
    let search = Search { args: &args, endpoint, screen, now: Timestamp::now() };
    let (mut id, mut entries) = (args.id.clone(), search.lines_of(&args.id).await?);
    if (entries.is_empty() || id.len() < MIN_ID_BYTES)
        && let Some(whole) = search.complete(&id).await?
    {
        (entries, id) = (search.lines_of(&whole).await?, whole);
    }
    if entries.is_empty() && !args.follow {
        let hint = if server.is_some() { ", and `tailwater stream --since 1h` collects older lines" } else { "" };
        let period = jiff::SignedDuration::try_from(args.since).unwrap_or_default();
        return Err(Error::Failed(format!(
            "no lines found for {id:?} in the last {period:#}; --since looks further back{hint}"
        )));
    }
    let mut out = BufWriter::new(io::stdout().lock());
    if args.output.output != OutputFormat::Default {
        return Box::pin(search.print(
            &id,
            entries,
            EntryRenderer::new(args.output.options(), screen, TimeFormat::DateAndTime),
            out,
        ))
        .await;
    }
    let mut timeline = Timeline::new(screen.out);
    timeline.write_heading(&mut out, &id, &entries)?;
    Box::pin(search.print(&id, entries, timeline, out)).await
}
