//! `tailwater view`: the flags of the terminal viewer.

use std::time::Duration;

use clap::Args;
use jiff::tz::TimeZone;
use tailwater_model::Timestamp;
use tailwater_model::parse::{parse_duration, parse_instant};
use tailwater_viewer::{DEFAULT_KEPT_LINES, Link, Options, Route, filter, is_available, print_plain, show};

use crate::error::Error;
use crate::flags::ServerArgs;
use crate::project::{self, ProjectServer};

const EXAMPLES: &str = "\
Examples:
  tailwater view                              errors and services of the last 15 minutes
  tailwater view 'app=api level>=warn'        a filter, as in the web page
  tailwater view '{app=\"api\"} |= \"timeout\"'   or a query of LogQL
  tailwater view 'http://logs:3100/ui/?q=…'   a link of the web page

? lists the keys, q quits. Without a terminal, or with --plain, it prints lines as `tail` does.";

/// Read, search and follow lines in the terminal
#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub(crate) struct ViewArgs {
    /// A filter, a log query, or a link of the web page
    #[arg(value_name = "QUERY|LINK")]
    query: Option<String>,
    /// Show this much of the past [default: 1h, on the first screen 15m]
    #[arg(long, value_name = "DURATION", value_parser = parse_duration, conflicts_with = "from")]
    since: Option<Duration>,
    /// Start of the range: RFC 3339, -30m, Unix seconds …
    #[arg(long, value_name = "TIME", allow_hyphen_values = true)]
    from: Option<String>,
    /// End of the range; without it the view is live
    #[arg(long, value_name = "TIME", allow_hyphen_values = true)]
    to: Option<String>,
    /// Lines to keep in memory, within 128 MB; others are loaded again when they are needed
    #[arg(long, value_name = "LINES", default_value_t = DEFAULT_KEPT_LINES, value_parser = clap::value_parser!(u32).range(5000..))]
    keep: u32,
    /// Print one line after the other, for screen readers
    #[arg(long)]
    plain: bool,
    /// Use no colours (as with NO_COLOR set)
    #[arg(long)]
    no_color: bool,
    #[command(flatten)]
    server: ServerArgs,
}

/// Runs the command until the user leaves it.
///
/// # Errors
/// The arguments are invalid, or the terminal cannot be used.
pub(crate) async fn run(mut args: ViewArgs, server: &mut Option<ProjectServer>) -> Result<(), Error> {
    let mut route = match args.query.as_deref() {
        Some(link) if link.starts_with("http://") || link.starts_with("https://") => open_link(link, &mut args.server)?,
        query => Route { terms: query.map(filter::parse), ..Route::default() },
    };

    if args.since.is_some() {
        route.since = args.since;
        route.from = None;
    }
    if let Some(from) = &args.from {
        route.from = Some(parse_time("--from", from)?);
    }
    if let Some(to) = &args.to {
        route.to = Some(parse_time("--to", to)?);
    }
    if route.since == Some(Duration::ZERO) || route.from.zip(route.to).is_some_and(|(from, to)| from >= to) {
        return Err(Error::Usage("the range ends before it begins".to_owned()));
    }

    let endpoint = project::endpoint_for_reading(&args.server, false, server).await?;
    if args.plain || !is_available() {
        return Ok(Box::pin(print_plain(endpoint, route, args.no_color)).await?);
    }

    let options = Options { max_lines: args.keep as usize, no_color: args.no_color, ..Options::new(route) };
    Ok(show(endpoint, options).await?)
}

fn parse_time(flag: &str, text: &str) -> Result<Timestamp, Error> {
    parse_instant(text, Timestamp::now(), &TimeZone::system()).map_err(|error| Error::Usage(format!("{flag}: {error}")))
}

/// Returns the view of a link, and takes the server from it unless the user has named one.
fn open_link(text: &str, args: &mut ServerArgs) -> Result<Route, Error> {
    let Link { server, tenant, route } =
        Link::parse(text).map_err(|cause| Error::Usage(format!("the link cannot be opened: {cause}")))?;

    let has_secret = args.password.is_some() || args.bearer_token.is_some() || args.bearer_token_file.is_some();
    if args.addr.is_none() && has_secret {
        return Err(Error::Usage(format!(
            "a link does not decide where credentials go; to send them there, add --addr {server}"
        )));
    }

    args.addr.get_or_insert(server);
    if tenant.is_some() {
        args.org_id = tenant;
    }
    Ok(route)
}
