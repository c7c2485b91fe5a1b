//! `tailwater request`: the timeline of one request over all services.

mod timeline;

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashSet};
use std::io::{self, BufWriter, Write};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use tailwater_client::query::batches::{Direction, QueryBatches};
use tailwater_client::query::pages::Pages;
use tailwater_client::response::LogEntry;
use tailwater_client::tail::event::TailEvent;
use tailwater_client::tail::reconnect::{ReconnectingTail, TailOptions};
use tailwater_client::tail::writer::EntryWriter;
use tailwater_client::{Endpoint, HttpClient};
use tailwater_meaning::id::{CORRELATION_ID, is_id_byte};
use tailwater_model::Timestamp;
use tailwater_model::format::{format_count, format_number};
use tailwater_model::parse::parse_duration;
use tailwater_terminal::render::{EntryRenderer, TimeFormat};
use tailwater_terminal::report::event_text;
use tailwater_terminal::signals::stop_on_signal;
use tailwater_terminal::time::format_range;
use tailwater_terminal::{OutputFormat, Screen, escape, print_status};

use self::timeline::Timeline;
use crate::error::Error;
use crate::flags::{OutputArgs, RangeArgs, ServerArgs};
use crate::partial::PartialArgs;
use crate::project::{self, ProjectServer};

const EXAMPLES: &str = "\
Examples:
  tailwater request req-abc-123            its lines from all services, in order of time
  tailwater request abc-123 --since 24h    a part of the ID is enough if only one matches
  tailwater request abc-123 --from 'yesterday 14:00' --to 'yesterday 15:00'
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
    /// Search this far back [default: 1h; in a project, further if that finds nothing]
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    since: Option<Duration>,
    /// Search from this time: 14:00, 'yesterday 14:00', -30m, RFC 3339, Unix seconds …
    #[arg(long, value_name = "TIME", allow_hyphen_values = true, conflicts_with = "since")]
    from: Option<String>,
    /// Search until this time, exclusive [default: now]
    #[arg(long, value_name = "TIME", allow_hyphen_values = true, conflicts_with = "follow")]
    to: Option<String>,
    /// Also print new lines of the request as they arrive
    #[arg(short, long, conflicts_with = "fail_on_partial")]
    follow: bool,
    /// The streams to search
    #[arg(long, value_name = "SELECTOR", default_value = "{service_name=~\".+\"}")]
    selector: String,
    /// Print only errors to standard error
    #[arg(short, long)]
    quiet: bool,
    #[command(flatten)]
    partial: PartialArgs,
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

struct Search<'a> {
    args: &'a RequestArgs,
    endpoint: Arc<Endpoint>,
    screen: Screen,
    range: Range<Timestamp>,
}

impl Search<'_> {
    /// The first entries that pass one of several disjoint pipelines, sorted by time.
    async fn entries(&self, pipelines: &[String]) -> Result<Vec<LogEntry>, Error> {
        let margin = if self.args.to.is_some() { Duration::ZERO } else { CLOCK_MARGIN };
        let end = self.range.end.saturating_add(margin);

        let mut entries = Vec::new();
        for stages in pipelines {
            let query = format!("{} {stages}", self.args.selector);
            let batches = QueryBatches::new(self.range.start, end, MAX_LINES, PAGE_LINES, Direction::Forward);
            let http = HttpClient::new(Arc::clone(&self.endpoint));

            let mut pages = Pages::new(http, &query, batches, self.args.partial.warnings(self.screen));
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
        let id = quoted(id);
        let [first, second] = ID_LABELS;

        // Without `or`, servers skip the pages that lack the metadata.
        self.entries(&[
            format!("|= {id} |~ {word}"),
            format!("| {first}={id} !~ {word}"),
            format!("| {second}={id} | {first}!={id} !~ {word}"),
        ])
        .await
    }

    /// The only ID that contains `part`. `None` if there is none.
    async fn complete(&self, part: &str) -> Result<Option<String>, Error> {
        let text = quoted(part);
        let metadata = in_metadata("=~", &format!(".*{}.*", regex::escape(part)));
        let entries = self.entries(&[format!("|= {text}"), format!("!= {text} | {metadata}")]).await?;

        let ids = count_ids(&entries, part);
        if ids.len() <= 1 || ids.contains_key(part) {
            return Ok(ids.into_keys().min_by_key(String::len));
        }

        let rows = list_ids(&ids);
        let bound = if entries.len() as u64 == MAX_LINES { "at least " } else { "" };
        Err(Error::Failed(format!("{bound}{} IDs match {part:?}; name one of them:{rows}", ids.len())))
    }

    /// The whole ID that the user means, and its entries.
    async fn find(&self) -> Result<(String, Vec<LogEntry>), Error> {
        let id = &self.args.id;
        let entries = self.lines_of(id).await?;
        if (entries.is_empty() || id.len() < MIN_ID_BYTES)
            && let Some(whole) = self.complete(id).await?
        {
            let entries = self.lines_of(&whole).await?;
            return Ok((whole, entries));
        }
        Ok((id.clone(), entries))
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
        for entry in &entries {
            writer.write(&mut out, entry)?;
        }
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

        let word = quoted(&format!("(?P<{MATCH_LABEL}>{})", whole_word(id)));
        let metadata = in_metadata("=", id);
        let options = TailOptions {
            query: format!(
                "{} | regexp {word} | {MATCH_LABEL}!=\"\" or {metadata} | drop {MATCH_LABEL}",
                self.args.selector
            ),
            // Its history has the lines that arrived since the query, however old they are.
            start: self.range.start,
            limit: PAGE_LINES as u32,
            delay_for: 0,
            reconnect: true,
            resume_file: None,
        };

        let printed = entries.into_iter().map(|entry| (entry.timestamp, entry.line)).collect();
        let writer = NewEntries { printed, writer };
        let mut on_event = |event: TailEvent| {
            if event.is_loss() || !self.args.quiet {
                print_status(&event_text(&event, self.screen.err));
            }
        };

        let mut tail = ReconnectingTail::new(Arc::clone(&self.endpoint), options, stop_on_signal()?, writer);
        tail.run(&mut out, &mut on_event).await?;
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
    args.partial.judge(print_request(&args, server).await)
}

async fn print_request(args: &RequestArgs, server: &mut Option<ProjectServer>) -> Result<(), Error> {
    let endpoint = project::endpoint_for_reading(&args.server, args.quiet, server).await?;
    let screen = Screen::detect(args.output.no_color);
    let zone = args.output.zone();
    let flags = RangeArgs { since: args.since, from: args.from.clone(), to: args.to.clone() };
    let mut search = Search { args, endpoint, screen, range: flags.resolve(&zone)? };

    let (mut id, mut entries) = search.find().await?;
    // A project is small, and may hold old files at their own times.
    if entries.is_empty() && server.is_some() && flags.start_flag().is_none() && !args.follow {
        search.range.start = Timestamp(0);
        (id, entries) = search.find().await?;
    }

    if entries.is_empty() && !args.follow {
        let hint = if server.is_some() { ", and `tailwater stream --since 1h` collects older lines" } else { "" };
        if args.from.is_some() || args.to.is_some() {
            return Err(Error::Failed(format!(
                "no lines found for {id:?} from {}",
                format_range(&search.range, &zone)
            )));
        }

        let period = jiff::SignedDuration::try_from(args.since.unwrap_or(RangeArgs::DEFAULT_SINCE)).unwrap_or_default();
        return Err(Error::Failed(format!(
            "no lines found for {id:?} in the last {period:#}; --since looks further back{hint}"
        )));
    }

    let mut out = BufWriter::new(io::stdout().lock());
    if args.output.output != OutputFormat::Default {
        let renderer = EntryRenderer::new(args.output.options(), screen, TimeFormat::DateAndTime);
        return Box::pin(search.print(&id, entries, renderer, out)).await;
    }

    let mut timeline = Timeline::new(screen.out);
    timeline.write_heading(&mut out, &id, &entries)?;
    Box::pin(search.print(&id, entries, timeline, out)).await
}
