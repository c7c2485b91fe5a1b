//! `tailwater import`: copies the history of a Loki, or of another server with its API.

mod output;
mod servers;

use std::num::NonZeroU32;
use std::sync::Arc;
use std::time::Duration;

use clap::{ArgMatches, Args};
use tailwater_import::{Options, Selector, Start};
use tailwater_model::parse::parse_duration;
use tailwater_terminal::signals::{INTERRUPTED_EXIT_CODE, stop_on_signal};

use self::output::Output;
use self::servers::{Route, SourceArgs};
use crate::error::Error;
use crate::flags::{RangeArgs, ServerArgs, ZoneArgs};
use crate::project;

const EXAMPLES: &str = "\
Examples:
  tailwater import --source http://loki:3100                       all streams of the last 30 days
  tailwater import --source http://loki:3100 --since 7d '{namespace=\"shop\"}'
  tailwater import --source http://loki:3100 --from 2026-01-01 --to 2026-07-01
  tailwater import --source http://loki:3100 --source-org-id 'shop|billing'
  LOKI_SOURCE_PASSWORD=… tailwater import --source https://logs.example.net --source-username 1234

The Source flags configure the server to copy from, and the Server flags configure the destination.
Neither server receives the other's credentials. The destination token needs the read, push and
backfill permissions. Lines are stored as backfill, which live tails do not show.

Run the same command again to resume an interrupted import without duplicates. At the end, it prints
the daily line counts of both servers. The exit code is 1 if the counts differ, the destination
rejected lines, or a server could not return or count all lines.";

const DEFAULT_SINCE: Duration = Duration::from_hours(30 * 24);

/// Copy stored logs from Loki or a Loki-compatible server
#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub(crate) struct ImportArgs {
    /// The streams to copy, such as '{namespace="shop"}' [default: all]
    #[arg(value_name = "SELECTOR")]
    selector: Option<String>,
    /// How far to look back from the end of the range [default: 30d]
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    since: Option<Duration>,
    /// Start of the range, inclusive: 2026-01-01, 'yesterday 14:00', -7d, RFC 3339, Unix seconds …
    #[arg(long, value_name = "TIME", allow_hyphen_values = true, conflicts_with = "since")]
    from: Option<String>,
    /// End of the range, exclusive [default: now]
    #[arg(long, value_name = "TIME", allow_hyphen_values = true)]
    to: Option<String>,
    #[command(flatten)]
    zone: ZoneArgs,
    /// Number of time ranges to copy in parallel
    #[arg(long, value_name = "N", default_value_t = 4, value_parser = clap::value_parser!(u32).range(1..=64))]
    parallel: u32,
    /// Maximum retries per request
    #[arg(long, value_name = "N", default_value_t = 20)]
    retries: u32,
    /// Print only errors and losses to standard error
    #[arg(short, long)]
    quiet: bool,
    #[command(flatten)]
    source: SourceArgs,
    #[command(flatten)]
    server: ServerArgs,
}

impl ImportArgs {
    /// The imports of all tenants.
    fn options(&self, given: &ArgMatches) -> Result<Vec<Options>, Error> {
        let selector = self.selector.as_deref().map(Selector::parse).transpose()?.unwrap_or_default();

        let since = self.since.unwrap_or(DEFAULT_SINCE);
        let range = RangeArgs { since: Some(since), from: self.from.clone(), to: self.to.clone() };
        let range = range.resolve(&self.zone.get())?;
        let mut range_flags = match &self.from {
            Some(from) => format!("--from {from}"),
            None => format!("--since {}ms", since.as_millis()),
        };
        if let Some(to) = &self.to {
            range_flags.push_str(&format!(" --to {to}"));
        }

        let options = |Route { source, destination }| Options {
            source: Arc::new(source),
            destination: Arc::new(destination),
            selector: selector.clone(),
            range: range.clone(),
            range_flags: range_flags.clone(),
            start: if self.since.is_some() || self.from.is_some() { Start::Given } else { Start::Default },
            parallel: NonZeroU32::new(self.parallel).unwrap_or(NonZeroU32::MIN),
            retries: self.retries,
            state_folder: project::state_folder().ok().map(|folder| folder.join("imports")),
        };
        Ok(servers::routes(&self.source, &self.server, given)?.into_iter().map(options).collect())
    }
}

/// Imports one tenant after the other.
///
/// # Errors
/// The arguments are invalid, a server is away, or the destination is not known to have all lines.
pub(crate) async fn run(args: ImportArgs, given: &ArgMatches) -> Result<(), Error> {
    let imports = args.options(given)?;
    let stop = stop_on_signal()?;
    let output = Output::new(args.quiet);

    let mut reports = Vec::new();
    let import_all = async {
        if let [first, _second, ..] = &imports[..] {
            servers::require_tenants(first).await?;
        }
        for options in &imports {
            let on_start = |range: &_, done| output.print_start(options, range, done);
            reports.push((options, tailwater_import::import(options, output.progress(), &on_start).await?));
        }
        Ok(())
    };
    let outcome = tokio::select! {
        outcome = import_all => outcome,
        never = output.show_progress() => match never {},
        () = stop.cancelled() => Err(Error::Exit(INTERRUPTED_EXIT_CODE)),
    };

    output.conclude(&reports, outcome)
}
