//! `capture record`: writes the lines of a query into a new capture.
//!
//! ```text
//! open a tail ─▶ query the past ─▶ follow the tail ─▶ query what the tail has not yet delivered
//! ```
//!
//! Invariants:
//! * The three sources overlap, so that no line falls between them. [`overlap`] removes the
//!   repeats.
//! * Whatever may be missing is recorded in the capture, and fails the command.

mod overlap;
mod sink;

use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use clap::Args;
use jiff::tz::TimeZone;
use serde::Serialize;
use tailwater_capture::text::shell_word;
use tailwater_capture::{Recorder, RecorderOptions, check_free, selector_of};
use tailwater_client::query::batches::{Direction, QueryBatches};
use tailwater_client::query::pages::Pages;
use tailwater_client::tail::feed::{Feed, Item};
use tailwater_client::{Endpoint, HttpClient};
use tailwater_model::Timestamp;
use tailwater_model::format::capture::size;
use tailwater_model::format::{format_count, format_duration};
use tailwater_model::parse::{parse_duration, parse_instant};
use tailwater_terminal::report::{print_event, printed_warnings};
use tailwater_terminal::signals::stop_on_signal;
use tailwater_terminal::{Screen, escape, print_status};
use tokio_util::sync::CancellationToken;

use self::overlap::Source;
use self::sink::Sink;
use super::args::{JsonArgs, parse_size};
use super::commands::Output;
use super::failure::Failure;
use crate::error::Error;
use crate::flags::ServerArgs;
use crate::project;

const PAGE_LINES: u64 = 5000;
const MAX_FILE_BYTES: u64 = 64 << 20;
/// The clock skew of senders that servers accept by default.
const MAX_CLOCK_LEAD: Duration = Duration::from_secs(600);

const EXAMPLES: &str = "\
Examples:
  tailwater capture record '{app=\"api\"}' --for 5m          the next five minutes
  tailwater capture record '{app=\"api\"}' --since 1h        the last hour
  tailwater capture record --when '{app=\"api\"} |= \"panic\"' --before 30s --after 2m

Without --for, --since, --from or --when, it records until Ctrl-C. If lines may be missing, the
capture says so, and the exit code is 1.";

/// Save the lines of a query on a server as a capture
#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub(super) struct RecordArgs {
    /// Log query [default: the selector of --when]
    #[arg(required_unless_present = "when")]
    query: Option<String>,
    /// The new capture [default: capture-TIME]
    #[arg(short, long, value_name = "DIR")]
    out: Option<PathBuf>,
    /// Record for this long; with --when, wait at most this long for a match
    #[arg(long = "for", value_name = "DURATION", value_parser = parse_duration)]
    length: Option<Duration>,
    /// Save this much of the past; --for adds to it
    #[arg(long, value_name = "DURATION", value_parser = parse_duration, conflicts_with_all = ["from", "when"])]
    since: Option<Duration>,
    /// Save the past from this time: RFC 3339, -30m, Unix seconds …
    #[arg(long, value_name = "TIME", allow_hyphen_values = true, conflicts_with = "when")]
    from: Option<String>,
    /// Save the past up to this time
    #[arg(long, value_name = "TIME", allow_hyphen_values = true, requires = "from", conflicts_with = "length")]
    to: Option<String>,
    /// Wait for a line of this log query, and save the lines around it
    #[arg(long, value_name = "QUERY")]
    when: Option<String>,
    /// Time before that line
    #[arg(long, value_name = "DURATION", default_value = "30s", value_parser = parse_duration, requires = "when")]
    before: Duration,
    /// Time after that line
    #[arg(long, value_name = "DURATION", default_value = "2m", value_parser = parse_duration, requires = "when")]
    after: Duration,
    /// Size of the folder at which the oldest files are deleted; 0 for no cap
    #[arg(long, value_name = "SIZE", default_value = "50GB", value_parser = parse_size)]
    max_disk: u64,
    #[command(flatten)]
    _json: JsonArgs,
    #[command(flatten)]
    server: ServerArgs,
}

/// The times of a recording.
struct Plan {
    from: Timestamp,
    /// The past ends here at the latest. Exclusive.
    to: Timestamp,
    /// The time for which new lines are recorded.
    live: Duration,
}

#[derive(Serialize)]
struct Recorded {
    output: String,
    query: String,
    entries: u64,
    bytes: u64,
    complete: bool,
    #[serde(skip)]
    program: &'static str,
}

impl fmt::Display for Recorded {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (lines, folder) = (format_count(self.entries, "line"), shell_word(&self.output));
        write!(f, "Recorded {lines} ({}) in {folder}\nOpen it with: {} open {folder}", size(self.bytes), self.program)
    }
}

pub(super) async fn run(args: RecordArgs, output: Output) -> Result<(), Failure> {
    let trigger_selector = args.when.as_deref().map(selector_of).transpose()?;
    args.query.as_deref().map(selector_of).transpose()?;
    args.out.as_deref().map(check_free).transpose()?;
    let query = args.query.clone().or(trigger_selector).unwrap_or_default();
    let mut project = None;
    let endpoint = project::endpoint_for_reading(&args.server, false, &mut project).await?;
    let outcome = record(&args, Server { endpoint, query, stop: stop_on_signal()? }, output).await;
    if let Some(project) = project {
        project.leave().await;
    }
    outcome
}

async fn record(args: &RecordArgs, mut server: Server, output: Output) -> Result<(), Failure> {
    let plan = match &args.when {
        Some(when) => server.wait_for_trigger(when, args).await?,
        None => plan(args)?,
    };
    let (opened, began) = (Timestamp::now(), Instant::now());
    let feed =
        if plan.live.is_zero() { None } else { Some(Feed::open(&server.endpoint, &server.query, opened).await?) };
    // The past ends with the line that is the newest now, or its query would never end.
    let newest = server.newest(plan.from, plan.to.min(opened.saturating_add(MAX_CLOCK_LEAD))).await?;
    let folder = args.out.clone().unwrap_or_else(new_folder);
    let query = Some(server.query.clone());
    let options = RecorderOptions {
        max_file: MAX_FILE_BYTES,
        max_disk: args.max_disk,
        compress: true,
        redaction: Vec::new(),
        query,
    };
    let mut sink = Sink::new(Recorder::open(&folder, options)?);
    let length = if plan.live == Duration::MAX {
        " until Ctrl-C".to_owned()
    } else {
        format!(" for {}", format_duration(plan.live))
    };
    let length = if plan.live.is_zero() { "" } else { &length };
    print_status(&escape::one_line(&format!("recording {} into {}{length}", server.query, folder.display())));

    let mut outcome = match newest {
        Some(newest) => {
            server.copy(plan.from, newest.saturating_add(Duration::from_nanos(1)), Source::Past, &mut sink).await
        }
        None => Ok(()),
    };
    if let (Ok(()), Some(feed)) = (&outcome, feed) {
        outcome = server.follow(feed, plan.from, (opened, began), plan.live, &mut sink).await;
    }
    let stats = sink.finish(outcome.as_ref().err())?;
    let (entries, bytes, complete) = (stats.lines_written, stats.bytes_written, sink.is_complete());
    output.summary(&Recorded {
        output: folder.display().to_string(),
        query: server.query,
        entries,
        bytes,
        complete,
        program: output.program,
    })?;
    outcome?;
    if complete { Ok(()) } else { Err(Failure::failed("lines may be missing; the capture records why")) }
}

fn plan(args: &RecordArgs) -> Result<Plan, Failure> {
    let now = Timestamp::now();
    let time = |flag, text: &Option<String>| {
        text.as_ref()
            .map(|text| {
                parse_instant(text, now, &TimeZone::system())
                    .map_err(|error| Failure::usage(format!("{flag}: {error}")))
            })
            .transpose()
    };
    let from = time("--from", &args.from)?.or(args.since.map(|since| now.saturating_sub(since)));
    let live = args.length.unwrap_or(if from.is_some() { Duration::ZERO } else { Duration::MAX });
    let plan =
        Plan { from: from.unwrap_or(now), to: time("--to", &args.to)?.unwrap_or(now.saturating_add(live)), live };
    match (plan.from < plan.to, args.to.is_some() && plan.to > now) {
        (false, _) => Err(Failure::usage("the time to record is empty: it ends before it begins")),
        (_, true) => Err(Failure::usage("--to lies in the future; --for records what is to come")),
        _ => Ok(plan),
    }
}

fn new_folder() -> PathBuf {
    let name = format!("capture-{}", jiff::Timestamp::now().strftime("%Y-%m-%dT%H%M%S"));
    let mut names =
        std::iter::once(name.clone()).chain((2..1000).map(|number| format!("{name}-{number}"))).map(PathBuf::from);
    names.find(|folder| !folder.exists()).unwrap_or_else(|| name.as_str().into())
}

/// The source of a recording.
struct Server {
    endpoint: Arc<Endpoint>,
    query: String,
    stop: CancellationToken,
}

impl Server {
    fn pages(&self, batches: QueryBatches) -> Pages<'_> {
        Pages::new(
            HttpClient::new(Arc::clone(&self.endpoint)),
            &self.query,
            batches,
            printed_warnings(Screen::detect(false)),
        )
    }

    async fn newest(&self, start: Timestamp, end: Timestamp) -> Result<Option<Timestamp>, Error> {
        let mut pages = self.pages(QueryBatches::new(start, end.max(start), 1, 1, Direction::Backward));
        let newest = pages.next().await?.and_then(|entries| Some(entries.first()?.timestamp));
        // The copy must get the same warning, to record it.
        Ok(newest.or((!pages.warnings().is_empty()).then_some(start)))
    }

    async fn wait_for_trigger(&mut self, when: &str, args: &RecordArgs) -> Result<Plan, Failure> {
        let now = Timestamp::now();
        // A refusal of the query must not wait for the trigger.
        self.newest(now, now.saturating_add(Duration::from_secs(1))).await?;
        let mut feed = Feed::open(&self.endpoint, when, now).await?;
        print_status(&escape::one_line(&format!("waiting for a line of {when}")));
        let mut limit = std::pin::pin!(tokio::time::sleep(args.length.unwrap_or(Duration::MAX)));
        let line = loop {
            tokio::select! {
                () = self.stop.cancelled() => break None,
                () = &mut limit => break None,
                item = feed.next() => match item? {
                    Item::Line(line) => break Some(line),
                    Item::Event(event) => print_event(&event),
                },
            }
        };
        let line = line.ok_or_else(|| {
            Failure::failed("no new line matched --when, so nothing is recorded; --since and --from save the past")
        })?;
        print_status(&escape::one_line(&format!("triggered by: {}", &line.line[..line.line.floor_char_boundary(200)])));
        let to = line.timestamp.saturating_add(args.after.saturating_add(Duration::from_nanos(1)));
        Ok(Plan { from: line.timestamp.saturating_sub(args.before), to, live: args.after })
    }

    async fn copy(&self, start: Timestamp, end: Timestamp, source: Source, sink: &mut Sink) -> Result<(), Failure> {
        let mut pages = self.pages(QueryBatches::new(start, end, 0, PAGE_LINES, Direction::Forward));
        while let Some(entries) = pages.next().await? {
            entries.iter().for_each(|entry| sink.add(entry, source));
            sink.flush()?;
            if source == Source::Past
                && self.stop.is_cancelled()
                && entries.last().is_some_and(|last| last.timestamp.nanos() + 1 < end.nanos())
            {
                return Err(Failure::failed("stopped before all lines of the past were saved"));
            }
        }
        pages.warnings().iter().for_each(|warning| sink.add_gap(0, warning));
        Ok(())
    }

    /// `opened` is the start of the feed by both clocks.
    async fn follow(
        &mut self,
        mut feed: Feed,
        from: Timestamp,
        opened: (Timestamp, Instant),
        live: Duration,
        sink: &mut Sink,
    ) -> Result<(), Failure> {
        let mut end = std::pin::pin!(tokio::time::sleep(live.saturating_sub(opened.1.elapsed())));
        let mut syncs = tokio::time::interval(Duration::from_secs(1));
        loop {
            tokio::select! {
                biased;
                () = self.stop.cancelled() => break,
                () = &mut end => break,
                _ = syncs.tick() => sink.sync(),
                item = feed.next() => {
                    sink.add_item(item?);
                    if feed.is_empty() || sink.is_full() {
                        sink.flush()?;
                    }
                }
            }
        }
        let end = Timestamp::now().min(opened.0.saturating_add(live));
        feed.close().into_iter().for_each(|item| sink.add_item(item));
        let start = sink.overlap_start().unwrap_or(opened.0).max(from);
        if start < end { self.copy(start, end, Source::Rest, sink).await } else { Ok(()) }
    }
}
