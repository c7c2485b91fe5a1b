//! `tailwater view`: the web page's twin in a terminal.
//!
//! ```text
//! server ─▶ source (tasks) ─▶ app: log or overview ─▶ draw ─▶ tty ─▶ terminal ─▶ keys ─▶ app
//! ```
//!
//! Invariants:
//! * The loop never waits for the terminal or the server, so neither can delay a key or the tail.
//! * A screen that does not change writes no byte.

mod actions;
mod app;
mod commands;
mod dialog;
mod draw;
mod fields;
pub(crate) mod filter;
mod line;
mod log;
mod overview;
mod route;
mod save;
mod source;
mod tty;
mod window;

use std::io::{self, BufWriter};
use std::sync::Arc;
use std::time::{Duration, Instant};

use clap::Args;
use jiff::tz::TimeZone;
use rustix::process::{Signal, getpid, kill_process};
use tailwater_client::Endpoint;
use tailwater_client::query::batches::Direction;
use tailwater_client::tail::reconnect::{ReconnectingTail, TailOptions};
use tailwater_client::tail::writer::EntryWriter as _;
use tailwater_model::Timestamp;
use tailwater_model::parse::{parse_duration, parse_instant};
use tailwater_terminal::render::{EntryRenderer, RenderOptions, TimeFormat};
use tailwater_terminal::report::event_text;
use tailwater_terminal::signals::{EndSignals, stop_on_signal};
use tailwater_terminal::{Screen, print_status, take_new_status};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::mpsc;

use self::app::{App, Effect};
use self::route::{DEFAULT_SINCE, Link, nanos};
pub(crate) use self::route::{Focus, Route};
use self::source::{Source, end_of, now};
use self::tty::Terminal;
pub(crate) use self::tty::is_available;
use crate::error::Error;
use crate::flags::ServerArgs;
use crate::project::{self, ProjectServer};

const DEFAULT_KEPT_LINES: u32 = 200_000;
/// When it is full, the tail stops reading, and the server keeps the lines.
const MAX_QUEUED_NEWS: usize = 16;
const FRAME_INTERVAL: Duration = Duration::from_millis(105);
/// From this rate on, frames come half as often.
const BUSY_LINES_PER_SECOND: f64 = 50.0;
const IDLE_INTERVAL: Duration = Duration::from_millis(500);
const PLAIN_HISTORY_LINES: u32 = 10;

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

/// Returns rows that stand above the viewer.
pub(crate) type Panel = Box<dyn Fn() -> Vec<String> + Send>;

pub(crate) struct Options {
    pub(crate) route: Route,
    pub(crate) max_lines: usize,
    pub(crate) no_color: bool,
    /// Keys and patterns are those of logtap where they differ.
    pub(crate) is_logtap: bool,
    pub(crate) panel: Option<Panel>,
    /// Begins with a replay from the route's focus.
    pub(crate) replay_speed: Option<f64>,
    /// The first text of the status line.
    pub(crate) note: Option<String>,
}

impl Options {
    pub(crate) fn new(route: Route) -> Self {
        Self {
            route,
            max_lines: DEFAULT_KEPT_LINES as usize,
            no_color: false,
            is_logtap: false,
            panel: None,
            replay_speed: None,
            note: None,
        }
    }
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
    let time = |flag, text: &Option<String>| {
        let parse = |text: &String| {
            parse_instant(text, Timestamp::now(), &TimeZone::system())
                .map_err(|error| Error::Usage(format!("{flag}: {error}")))
        };
        Ok::<_, Error>(text.as_ref().map(parse).transpose()?.map(Timestamp::nanos))
    };
    route.from = time("--from", &args.from)?.or(route.from.filter(|_| args.since.is_none()));
    (route.to, route.since) = (time("--to", &args.to)?.or(route.to), args.since.map(nanos).or(route.since));
    if route.since == Some(0) || route.from.zip(route.to).is_some_and(|(from, to)| from >= to) {
        return Err(Error::Usage("the range ends before it begins".to_owned()));
    }
    let endpoint = project::endpoint_for_reading(&args.server, false, server).await?;
    if args.plain || !is_available() {
        return Box::pin(print_plain(endpoint, route, args.no_color)).await;
    }
    show(endpoint, Options { max_lines: args.keep as usize, no_color: args.no_color, ..Options::new(route) }).await
}

/// The link names the server, unless the user does.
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
    args.org_id = tenant.or(args.org_id.take());
    Ok(route)
}

/// A past range is printed, and a live one is tailed.
async fn print_plain(endpoint: Arc<Endpoint>, route: Route, no_color: bool) -> Result<(), Error> {
    let (source, screen) =
        (Source { endpoint: Arc::clone(&endpoint), news: mpsc::channel(1).0 }, Screen::detect(no_color));
    let start = route.from.unwrap_or(route.to.unwrap_or_else(now).saturating_sub(route.since.unwrap_or(DEFAULT_SINCE)));
    let (_, query) = source.translate(&route.terms.unwrap_or_default(), start, end_of(route.to)).await?;
    let mut out = BufWriter::with_capacity(64 << 10, io::stdout().lock());
    if let Some(end) = route.to {
        let mut renderer = EntryRenderer::new(RenderOptions::default(), screen, TimeFormat::DateAndTime);
        let mut pages = source.pages(&query, start, end, 0, Direction::Forward);
        while let Some(entries) = pages.next().await? {
            renderer.widen_source_column(&entries);
            entries.iter().try_for_each(|entry| renderer.write(&mut out, entry))?;
        }
        return Ok(io::Write::flush(&mut out)?);
    }
    let options = TailOptions {
        query,
        start: Timestamp(start),
        limit: PLAIN_HISTORY_LINES,
        delay_for: 0,
        reconnect: true,
        resume_file: None,
    };
    let renderer = EntryRenderer::new(RenderOptions::default(), screen, TimeFormat::TimeOnly);
    ReconnectingTail::new(endpoint, options, stop_on_signal()?, renderer)
        .run(&mut out, &mut |event| print_status(&event_text(&event, screen.err)))
        .await?;
    Ok(())
}

/// Shows the viewer until the user quits or a signal arrives. Messages of [`print_status`] appear
/// in its status line, and on standard error at its end.
pub(crate) async fn show(endpoint: Arc<Endpoint>, options: Options) -> Result<(), Error> {
    let failed = |error| Error::Failed(format!("cannot use the terminal: {error}"));
    let listen = |number: Signal| signal(SignalKind::from_raw(number.as_raw())).map_err(failed);
    let (mut ends, mut resizes, mut suspends) = (EndSignals::listen()?, listen(Signal::WINCH)?, listen(Signal::TSTP)?);
    let (sender, mut news) = mpsc::channel(MAX_QUEUED_NEWS);
    let mut app = App::new(Source { endpoint, news: sender }, options);
    let mut terminal = Terminal::open().map_err(failed)?;
    let (mut due, mut drawn, mut is_after_key) = (Instant::now(), Instant::now(), false);
    loop {
        if Instant::now() >= due {
            take_new_status().into_iter().for_each(|text| app.say(text));
            app.size = tty::size();
            app.tick(is_after_key);
            let (width, height) = app.size;
            terminal.show(draw::draw(&mut app, width, height), std::mem::take(&mut is_after_key));
            let is_replaying = app.log().is_some_and(|log| log.replay.is_some());
            drawn = Instant::now();
            due = drawn + if is_replaying { FRAME_INTERVAL } else { IDLE_INTERVAL };
        }
        tokio::select! {
            biased;
            () = ends.next() => return Ok(()),
            key = terminal.keys.recv() => {
                let Some(key) = key else { return Ok(()) };
                app.press(&key);
                (due, is_after_key) = (drawn, true);
            }
            _ = resizes.recv() => {
                terminal.forget_screen();
                due = drawn;
            }
            _ = suspends.recv() => {
                drop(terminal);
                // Another thread may get the signal, and this one runs on for a moment.
                let mut continued = listen(Signal::CONT)?;
                kill_process(getpid(), Signal::STOP).map_err(|error| failed(error.into()))?;
                continued.recv().await;
                (terminal, due) = (Terminal::open().map_err(failed)?, drawn);
                terminal.take_clicks(app.takes_clicks);
            }
            Some(letter) = news.recv() => {
                let is_busy = app.log().is_some_and(|log| log.lines_per_second() >= BUSY_LINES_PER_SECOND);
                let interval = match letter.1 {
                    source::News::Pages(_) | source::News::Summary(_) => Duration::ZERO,
                    _ => FRAME_INTERVAL * (1 + u32::from(is_busy)),
                };
                app.take_news(letter);
                due = due.min(drawn + interval);
            }
            () = tokio::time::sleep_until(due.into()) => {}
        }
        for effect in app.effects.drain(..) {
            match effect {
                Effect::Copy(text) => terminal.copy(text),
                Effect::TakeClicks(is_on) => terminal.take_clicks(is_on),
                Effect::Ring => terminal.ring(),
                Effect::Quit => return Ok(()),
            }
        }
    }
}
