//! `capture record`: writes the lines of a query into a new capture. It fails if lines may be
//! missing.

use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use jiff::tz::TimeZone;
use serde::Serialize;
use tailwater_capture::text::shell_word;
use tailwater_capture::{Stats, check_free, selector_of};
use tailwater_model::Timestamp;
use tailwater_model::format::capture::size;
use tailwater_model::format::format_count;
use tailwater_model::parse::parse_duration;
use tailwater_recorder::{Elapsed, Plan, Recording, TailReporter, Trigger};
use tailwater_terminal::Screen;
use tailwater_terminal::progress::{self, ProgressLine, Share};
use tailwater_terminal::report::{event_text, print_event, printed_warnings};
use tailwater_terminal::signals::stop_on_signal;
use tailwater_terminal::style::Palette;
use tailwater_terminal::time::{parse_end, parse_time};

use super::error::CommandError;
use super::flags::{JsonArgs, parse_size};
use super::output::{Output, REPORTER};
use crate::flags::ServerArgs;
use crate::project;

const TAIL_REPORTER: TailReporter = TailReporter {
    on_event: print_event,
    describe: |event| event_text(event, Palette::new(false)),
    warnings: || printed_warnings(Screen::detect(false)),
    on_progress: show_progress,
};

const EXAMPLES: &str = "\
Examples:
  tailwater capture record '{app=\"api\"}' --for 5m          the next five minutes
  tailwater capture record '{app=\"api\"}' --since 1h        the last hour
  tailwater capture record --when '{app=\"api\"} |= \"panic\"' --before 30s --after 2m

Without --for, --since, --from or --when, it records until Ctrl-C. If lines may be missing, the
capture says so, and the exit code is 1.";

/// Save the lines that match a query on a server as a capture
#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub(super) struct RecordArgs {
    /// Log query [default: the selector of --when]
    #[arg(required_unless_present = "when")]
    query: Option<String>,
    /// Directory for the new capture [default: capture-TIME]
    #[arg(short, long, value_name = "DIR")]
    out: Option<PathBuf>,
    /// Record for this long; with --when, wait at most this long for a match
    #[arg(long = "for", value_name = "DURATION", value_parser = parse_duration)]
    length: Option<Duration>,
    /// Save stored logs from this far back; add --for to keep recording
    #[arg(long, value_name = "DURATION", value_parser = parse_duration, conflicts_with_all = ["from", "when"])]
    since: Option<Duration>,
    /// Save stored logs from this time: RFC 3339, -30m, Unix seconds …
    #[arg(long, value_name = "TIME", allow_hyphen_values = true, conflicts_with = "when")]
    from: Option<String>,
    /// Save stored logs up to this time
    #[arg(long, value_name = "TIME", allow_hyphen_values = true, requires = "from", conflicts_with = "length")]
    to: Option<String>,
    /// Wait for a line that matches this log query, and save the lines around it
    #[arg(long, value_name = "QUERY")]
    when: Option<String>,
    /// Time to save before the --when match
    #[arg(long, value_name = "DURATION", default_value = "30s", value_parser = parse_duration, requires = "when")]
    before: Duration,
    /// Time to save after the --when match
    #[arg(long, value_name = "DURATION", default_value = "2m", value_parser = parse_duration, requires = "when")]
    after: Duration,
    /// Capture size at which the oldest files are deleted; 0 for no limit
    #[arg(long, value_name = "SIZE", default_value = "50GB", value_parser = parse_size)]
    max_disk: u64,
    #[command(flatten)]
    _json: JsonArgs,
    #[command(flatten)]
    server: ServerArgs,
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
        let lines = format_count(self.entries, "line");
        let folder = shell_word(&self.output);
        write!(f, "Recorded {lines} ({}) in {folder}\nOpen it with: {} open {folder}", size(self.bytes), self.program)
    }
}

pub(super) async fn run(args: RecordArgs, output: Output) -> Result<(), CommandError> {
    let trigger_selector = args.when.as_deref().map(selector_of).transpose()?;
    if let Some(query) = &args.query {
        // Refuses a query that is no log query.
        selector_of(query)?;
    }
    if let Some(folder) = &args.out {
        check_free(folder)?;
    }
    let query = args.query.clone().or(trigger_selector).unwrap_or_default();

    let mut project = None;
    let endpoint = project::endpoint_for_reading(&args.server, false, &mut project).await?;
    let recording =
        Recording { endpoint, query, stop: stop_on_signal()?, reporter: REPORTER, tail_reporter: TAIL_REPORTER };

    let outcome = record(&args, recording, output).await;
    if let Some(project) = project {
        project.leave().await;
    }
    outcome
}

async fn record(args: &RecordArgs, recording: Recording, output: Output) -> Result<(), CommandError> {
    let plan = match &args.when {
        Some(query) => {
            let timeout = args.length.unwrap_or(Duration::MAX);
            recording.wait_for(Trigger { query, timeout, before: args.before, after: args.after }).await?
        }
        None => plan(args)?,
    };

    let folder = args.out.clone().unwrap_or_else(new_folder);
    let line = ProgressLine::start("recording", false);
    let recorded = recording.record(plan, &folder, args.max_disk).await?;
    drop(line);

    output.summary(&Recorded {
        output: folder.display().to_string(),
        query: recording.query,
        entries: recorded.stats.lines_written,
        bytes: recorded.stats.bytes_written,
        complete: recorded.is_complete,
        program: output.program,
    })?;

    match recorded.error {
        Some(error) => Err(error.into()),
        None if recorded.is_complete => Ok(()),
        None => Err(CommandError::failed("lines may be missing; the capture records why")),
    }
}

fn show_progress(stats: Stats, elapsed: Option<Elapsed>) {
    let share = elapsed.map(|elapsed| Share::of_time(elapsed.done, elapsed.total));
    let lines = format_count(stats.lines_written, "line");
    progress::update(share, &format!("recorded {lines} ({})", size(stats.bytes_written)));
}

fn plan(args: &RecordArgs) -> Result<Plan, CommandError> {
    let now = Timestamp::now();
    let zone = TimeZone::system();
    let invalid = |flag: &str, reason: String| CommandError::usage(format!("{flag}: {reason}"));

    let from = match &args.from {
        Some(text) => Some(parse_time(text, now, &zone).map_err(|reason| invalid("--from", reason))?),
        None => args.since.map(|since| now.saturating_sub(since)),
    };
    let live = args.length.unwrap_or(if from.is_some() { Duration::ZERO } else { Duration::MAX });
    let to = match &args.to {
        Some(text) => parse_end(text, from, now, &zone).map_err(|reason| invalid("--to", reason))?,
        None => now.saturating_add(live),
    };
    let from = from.unwrap_or(now);

    if from >= to {
        return Err(CommandError::usage("the time to record is empty: it ends before it begins"));
    }
    if args.to.is_some() && to > now {
        return Err(CommandError::usage("--to is in the future; use --for to record new lines"));
    }
    Ok(Plan { from, to, live })
}

fn new_folder() -> PathBuf {
    let name = format!("capture-{}", jiff::Timestamp::now().strftime("%Y-%m-%dT%H%M%S"));
    let numbered = (2..1000).map(|number| format!("{name}-{number}"));
    let mut folders = std::iter::once(name.clone()).chain(numbered).map(PathBuf::from);
    folders.find(|folder| !folder.exists()).unwrap_or_else(|| name.as_str().into())
}
