//! `tailwater query`: prints lines of the past or the result of a metric query.

mod series;

use std::io::{BufWriter, Write};
use std::ops::Range;
use std::time::Duration;

use clap::Args;
use tailwater_client::HttpClient;
use tailwater_client::query::batches::{Direction, QueryBatches};
use tailwater_client::query::pages::{Pages, QUERY_RANGE_PATH, Warnings, decode_response};
use tailwater_client::response::QueryResult;
use tailwater_client::tail::writer::EntryWriter as _;
use tailwater_model::Timestamp;
use tailwater_model::format::{format_count, format_time};
use tailwater_model::parse::{parse_duration, parse_instant};
use tailwater_terminal::level::{self, Level};
use tailwater_terminal::progress::{self, ProgressLine, Share};
use tailwater_terminal::render::{EntryRenderer, TimeFormat, common_labels};
use tailwater_terminal::{Screen, escape, print_status};

use crate::error::Error;
use crate::flags::{OutputArgs, ServerArgs};
use crate::partial::PartialArgs;
use crate::project::{self, ProjectServer};

const EXAMPLES: &str = "\
Examples:
  tailwater query '{app=\"web\"} |= \"error\"'                    the newest lines of the last hour
  tailwater query --since 24h --limit 0 -o raw '{app=\"web\"}'  every line of a day
  tailwater query --from 2026-11-20T10:00:00Z --to 2026-11-20T11:00:00Z --forward '{app=\"web\"}'
  tailwater query --fail-on-partial -o jsonl '{app=\"web\"} | json' > web.jsonl    in a script
  tailwater query 'sum by (app) (rate({app=~\".+\"}[5m]))'     the value of a metric query now
  tailwater query --step 1m 'sum(rate({app=\"web\"}[5m]))'     and over time

Lines are printed newest first unless --forward is given. Labels that all lines share are printed
once, to standard error. If the server cannot read all lines, a warning says so. The exit code is
then still 0, or 3 with --fail-on-partial.";

const QUERY_PATH: &str = "/loki/api/v1/query";

/// Print lines of the past, or the result of a metric query
#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub(crate) struct QueryArgs {
    /// Log query or metric query
    #[arg(value_name = "QUERY")]
    query: String,
    /// Print this level and above, by the label detected_level; lines without one count as info
    #[arg(short, long, value_name = "LEVEL", value_parser = level::parse)]
    level: Option<Level>,
    /// Length of the range before its end
    #[arg(long, value_name = "DURATION", default_value = "1h", value_parser = parse_duration)]
    since: Duration,
    /// Start of the range, inclusive: RFC 3339, -30m, Unix seconds …
    #[arg(long, value_name = "TIME", allow_hyphen_values = true, conflicts_with = "since")]
    from: Option<String>,
    /// End of the range, exclusive (default: now)
    #[arg(long, value_name = "TIME", allow_hyphen_values = true)]
    to: Option<String>,
    /// Maximum number of lines; 0 = all
    #[arg(long, value_name = "N", default_value_t = 30)]
    limit: u64,
    /// Maximum number of lines per request; lowered to the server's limit if necessary
    #[arg(long, value_name = "N", default_value_t = 1000, value_parser = clap::value_parser!(u64).range(1..))]
    batch: u64,
    /// Print the oldest line first
    #[arg(long)]
    forward: bool,
    /// Evaluate a metric query over the range, with one value per step of this length
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    step: Option<Duration>,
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

impl QueryArgs {
    fn range(&self) -> Result<Range<Timestamp>, Error> {
        let zone = self.output.zone();
        let now = Timestamp::now();
        let parse_time = |flag: &str, text: &str| {
            parse_instant(text, now, &zone).map_err(|error| Error::Usage(format!("{flag}: {error}")))
        };

        let end = match &self.to {
            Some(text) => parse_time("--to", text)?,
            None => now,
        };
        let start = match &self.from {
            Some(text) => parse_time("--from", text)?,
            None => end.saturating_sub(self.since),
        };

        if end < start {
            return Err(Error::Usage("the range is invalid: --to is earlier than --from".to_owned()));
        }
        Ok(start..end)
    }
}

/// Runs the command.
///
/// # Errors
/// The arguments are invalid, the server refuses the query, or the output cannot be written.
pub(crate) async fn run(args: QueryArgs, server: &mut Option<ProjectServer>) -> Result<(), Error> {
    args.partial.judge(print_answer(&args, server).await)
}

async fn print_answer(args: &QueryArgs, server: &mut Option<ProjectServer>) -> Result<(), Error> {
    let http = HttpClient::new(project::endpoint_for_reading(&args.server, args.quiet, server).await?);
    let Range { start, end } = args.range()?;
    let screen = Screen::detect(args.output.no_color);
    let mut out = BufWriter::with_capacity(64 << 10, progress::stdout());

    if is_log_query(&args.query) {
        let direction = if args.forward { Direction::Forward } else { Direction::Backward };
        let batches = QueryBatches::new(start, end, args.limit, args.batch, direction);
        let query = match args.level.and_then(level::filter_stage) {
            Some(stage) => format!("{}\n{stage}", args.query),
            None => args.query.clone(),
        };

        let pages = Pages::new(http, &query, batches, args.partial.warnings(screen));
        let printed = print_lines(pages, args, screen, &mut out).await?;
        if printed == 0
            && !args.quiet
            && let Some(server) = server
        {
            print_services(HttpClient::new(server.endpoint.clone()), start, screen).await;
        }
    } else if args.level.is_some() {
        return Err(Error::Usage("--level needs a log query, such as '{service_name=~\".+\"}'".to_owned()));
    } else {
        let mut result = run_metric_query(http, args, start, end, &mut args.partial.warnings(screen)).await?;
        series::rank(&mut result, &args.query, args.output.output);

        let count = series::write_result(&result, args.output.output, screen.out, &args.output.zone(), &mut out)?;
        if count == 0 && !args.quiet {
            print_status(&screen.err.dim("no series").to_string());
        }
    }

    out.flush()?;
    Ok(())
}

/// Names the services of a project, because `stream` shows the names of files and containers.
async fn print_services(mut http: HttpClient, start: Timestamp, screen: Screen) {
    const MAX_SERVICES: usize = 30;

    let body = http.get("/loki/api/v1/label/service_name/values", &[("start", &start.nanos().to_string())]).await;
    let response: serde_json::Value = serde_json::from_slice(&body.unwrap_or_default()).unwrap_or_default();
    let names: Vec<_> = response["data"].as_array().into_iter().flatten().filter_map(|name| name.as_str()).collect();

    if (1..=MAX_SERVICES).contains(&names.len()) {
        let text = escape::one_line(&format!("values of service_name: {}", names.join(", ")));
        print_status(&screen.err.dim(text).to_string());
    }
}

/// Returns the number of lines.
async fn print_lines(
    mut pages: Pages<'_>,
    args: &QueryArgs,
    screen: Screen,
    out: &mut impl Write,
) -> Result<u64, Error> {
    let mut renderer = EntryRenderer::new(args.output.options(), screen, TimeFormat::DateAndTime);
    let shows_common = !args.quiet && !args.output.no_labels && !args.output.include_common_labels;

    let line = ProgressLine::start("querying", args.quiet);
    let mut printed = 0_u64;
    while let Some(entries) = pages.next().await? {
        if printed == 0 && !entries.is_empty() {
            let common = common_labels(&entries);
            if shows_common && !common.pairs().is_empty() {
                let text = escape::message(&format!("common labels: {common}"));
                print_status(&screen.err.dim(text).to_string());
            }
            renderer.hide_common(common);
        }

        renderer.widen_source_column(&entries);
        for entry in &entries {
            renderer.write(out, entry)?;
        }
        printed += entries.len() as u64;
        out.flush()?;

        if let Some(last) = entries.last() {
            let share = (args.limit > 0).then_some(Share { done: printed, total: args.limit });
            let lines = format_count(printed, "line");
            progress::update(share, &format!("{lines} so far, now at {}", format_time(last.timestamp)));
        }
    }
    drop(line);

    if !args.quiet {
        let more = match printed {
            0 if args.from.is_none() => {
                let period = jiff::SignedDuration::try_from(args.since).unwrap_or_default();
                format!(" in {period:#}; --since and --from look further back")
            }
            1.. if printed == args.limit => " (--limit reached; 0 prints all)".to_owned(),
            _ => String::new(),
        };
        print_status(&screen.err.dim(format!("{}{more}", format_count(printed, "line"))).to_string());
    }
    if pages.is_complete { Ok(printed) } else { Err(Error::AlreadyReported) }
}

async fn run_metric_query(
    mut http: HttpClient,
    args: &QueryArgs,
    start: Timestamp,
    end: Timestamp,
    warnings: &mut Warnings,
) -> Result<QueryResult, Error> {
    let start = start.nanos().to_string();
    let end = end.nanos().to_string();

    let body = if let Some(step) = args.step {
        let step = step.as_secs_f64().to_string();
        http.get(QUERY_RANGE_PATH, &[("query", &args.query), ("start", &start), ("end", &end), ("step", &step)]).await?
    } else {
        http.get(QUERY_PATH, &[("query", &args.query), ("time", &end)]).await?
    };
    Ok(decode_response(&http, &body, warnings)?)
}

/// Returns true if a query returns lines.
///
/// Log queries start with a selector, apart from parentheses and comments. Metric queries start
/// with a function, an operator or a number. The server refuses everything else.
fn is_log_query(query: &str) -> bool {
    let mut rest = query;
    loop {
        rest = rest.trim_start_matches(|c: char| c.is_whitespace() || c == '(');
        match rest.strip_prefix('#') {
            Some(comment) => rest = comment.split_once('\n').map_or("", |(_, after)| after),
            None => return rest.starts_with('{') || rest.is_empty(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn log_query_starts_with_selector() {
        for log in ["{a=\"b\"}", " ( {a=\"b\"} |= \"x\" )", "# rate(\n{a=\"b\"}", ""] {
            assert!(is_log_query(log), "{log}");
        }
        for metric in ["rate({a=\"b\"}[1m])", "(sum(rate({a=\"b\"}[1m])))", "1 + 1", "vector(1)", "# {a}\n1"] {
            assert!(!is_log_query(metric), "{metric}");
        }
    }
}
