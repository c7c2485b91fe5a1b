//! `capture open`: loads a capture into a server of its own, whose data lives until the command
//! ends.
//!
//! Invariant: without `--speed`, the server answers no request before it has all lines.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use clap::Args;
use tailwater_capture::{
    Capture, Entry, Error, ErrorKind, Faults, Filter, Follower, Importer, POLL_INTERVAL, Period, Time,
};
use tailwater_client::EndpointOptions;
use tailwater_model::Timestamp;
use tailwater_model::format::format_count;
use tailwater_net::{ListenAddr, parse_listen_addr};
use tailwater_server::{LoadState, Loader, Server};
use tailwater_terminal::signals::EndSignals;
use tailwater_terminal::{escape, print_status};
use tailwater_viewer::{Focus, Route};
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::error::CommandError;
use super::flags::{FilterArgs, JsonArgs, parse_duration};
use super::output::{LOGTAP, Output, print_losses, show_passes, warn, with_capture};
use super::runtime::block_on;
use crate::project::temporary_config;

/// A replay skips the rest of a longer pause.
const MAX_PAUSE: Duration = Duration::from_secs(10);

/// View a capture in the terminal, and serve it to the web UI and Loki clients
#[derive(Args, Debug)]
pub(super) struct OpenArgs {
    /// Capture directory or snapshot
    dir: PathBuf,
    /// Address to listen on; port 0 picks a free port
    #[arg(long, value_name = "ADDR", default_value = "127.0.0.1:0", value_parser = parse_listen_addr)]
    http_listen: ListenAddr,
    /// Replay speed, such as 1 or 10x; 0 shows all lines at once
    #[arg(long, value_name = "FACTOR", value_parser = parse_speed)]
    speed: Option<f64>,
    /// Do not show the terminal viewer
    #[arg(long)]
    headless: bool,
    /// Inject a fault: error-spike, service-down=APP or latency-spike=APP (repeatable)
    #[arg(long, value_name = "FAULT", value_delimiter = ',')]
    inject: Vec<String>,
    /// Start of the faults [default: start of the capture]
    #[arg(long, value_name = "TIME", allow_hyphen_values = true)]
    at: Option<String>,
    /// Duration of the faults
    #[arg(long, value_name = "DURATION", default_value = "1m", value_parser = parse_duration)]
    duration: Duration,
    /// Write a capture with the faults instead of serving it
    #[arg(long, value_name = "DIR", requires = "inject")]
    inject_out: Option<PathBuf>,
    #[command(flatten)]
    _json: JsonArgs,
    #[command(flatten)]
    filter: FilterArgs,
}

fn parse_speed(text: &str) -> Result<f64, String> {
    match text.strip_suffix(['x', 'X']).unwrap_or(text).parse::<f64>() {
        Ok(factor) if factor.is_finite() && factor >= 0.0 => Ok(factor),
        _ => Err("write a factor, such as 10x or 0.5, or 0".to_owned()),
    }
}

pub(super) fn run(args: OpenArgs, output: Output) -> Result<(), CommandError> {
    let selection = args.filter.selection();
    let prepare = |capture: &Capture| -> Result<_, Error> {
        let filter = Filter::new(&selection, capture)?;
        let faults = Faults::new(&args.inject, args.at.as_deref(), args.duration, capture)?;
        Ok((filter, faults))
    };

    if let Some(target) = &args.inject_out {
        let _line = show_passes();
        return with_capture(&args.dir, |capture| {
            let (filter, faults) = prepare(capture)?;
            output.summary(&capture.inject(&filter, &faults, target)?)
        });
    }
    if output.is_json {
        return Err(CommandError::usage("--json needs --inject-out"));
    }

    let line = show_passes();
    let capture = Capture::open(&args.dir)?;
    let (filter, faults) = prepare(&capture)?;
    drop(line);

    let is_logtap = output.program == LOGTAP;
    let shows_viewer = !args.headless && tailwater_viewer::is_available();
    let default_speed = if shows_viewer && is_logtap { 1.0 } else { 0.0 };
    let speed = args.speed.unwrap_or(default_speed);
    let speed = (speed > 0.0).then_some(speed);

    // A viewer replays the lines itself.
    let mut viewer = None;
    let mut pace = None;
    if shows_viewer {
        let is_incomplete = capture.data_period().is_ok() && !capture.losses().problems.is_empty();
        let note = is_incomplete.then(|| "The capture is incomplete; `inspect` shows what is missing".to_owned());
        let defaults = tailwater_viewer::Options::new(Route::default());
        viewer = Some(tailwater_viewer::Options { is_logtap, replay_speed: speed, note, ..defaults });
    } else if let Some(speed) = speed {
        pace = Some(Pace { speed, due: Instant::now(), newest: None });
    }

    block_on(serve(Opening { capture, filter, faults, pace, listen: args.http_listen.clone(), max_bytes: 0, viewer }))
}

/// A capture, and how it is served.
pub(super) struct Opening {
    pub(super) capture: Capture,
    pub(super) filter: Filter,
    pub(super) faults: Faults,
    pub(super) pace: Option<Pace>,
    pub(super) listen: ListenAddr,
    /// The size limit of the server's blocks; 0 for no limit.
    pub(super) max_bytes: u64,
    /// It gets the capture's range. Without it, a signal ends the server.
    pub(super) viewer: Option<tailwater_viewer::Options>,
}

pub(super) async fn serve(opening: Opening) -> Result<(), CommandError> {
    let Opening { capture, filter, faults, pace, listen, max_bytes, viewer } = opening;

    // From here on a signal ends the command in order, which removes the folder below.
    let mut signals = EndSignals::listen()?;
    let data =
        tempfile::Builder::new().prefix("tailwater-open-").tempdir().map_err(Error::at(&std::env::temp_dir()))?;
    let mut config = temporary_config(data.path().to_owned(), &listen);
    config.storage.max_bytes = max_bytes;
    config.compactor.retention_enabled = max_bytes > 0;

    let stop = CancellationToken::new();
    tailwater_server::raise_open_file_limit();
    let server = Server::start(config).await.map_err(crate::error::Error::from)?;
    let address = server.addrs().http;
    let url = server.page_url();
    if !address.ip().to_canonical().is_loopback() {
        warn(format_args!("anybody who reaches {address} can read the capture"));
    }

    let (ready, mut range) = watch::channel(None);
    let load = Load {
        loader: server.loader(),
        runtime: Handle::current(),
        stop: stop.clone(),
        ready,
        url: viewer.is_none().then(|| url.clone()),
        importer: Importer::default(),
        faults,
        pace,
    };
    let mut loading = tokio::task::spawn_blocking(move || load.run(&capture, &filter));

    let mut opened = range.clone();
    let opening = async move {
        if opened.wait_for(Option::is_some).await.is_err() {
            std::future::pending::<()>().await;
        }
    };

    let using = async {
        let route = tokio::select! {
            route = range.wait_for(Option::is_some) => route.ok().and_then(|route| route.clone()),
            () = signals.next() => return Ok(()),
        };
        let (Some(viewer), Some(route)) = (viewer, route) else {
            signals.next().await;
            return Ok(());
        };

        let addr = Some(url.trim_end_matches("/ui/").to_owned());
        let endpoint = EndpointOptions { addr, ..EndpointOptions::local(address) }.endpoint()?;
        let focus = if viewer.replay_speed.is_some() { Focus::Oldest } else { Focus::Newest };
        let options = tailwater_viewer::Options { route: Route { focus, ..route }, ..viewer };
        tailwater_viewer::show(Arc::new(endpoint), options).await.map_err(crate::error::Error::from)
    };

    let mut outcome = Ok(());
    let ending = async {
        let mut using = Box::pin(using);
        outcome = tokio::select! {
            used = &mut using => {
                stop.cancel();
                drop(loading.await);
                used.map_err(CommandError::from)
            }
            loaded = &mut loading => match loaded {
                Ok(Ok(())) => using.await.map_err(CommandError::from),
                Ok(Err(error)) => Err(error.into()),
                Err(error) => Err(CommandError::failed(error.to_string())),
            },
        };
    };

    server.run_between(opening, ending).await;
    outcome
}

/// The clock of a replay.
pub(super) struct Pace {
    speed: f64,
    /// The instant at which the line with the time `newest` is due.
    due: Instant,
    newest: Option<Timestamp>,
}

impl Pace {
    /// A line that is older than an earlier one is due with it.
    fn due(&mut self, time: Timestamp) -> Instant {
        let newest = self.newest.get_or_insert(time);
        let pause = time.since(*newest).as_secs_f64() / self.speed;
        *newest = time.max(*newest);

        self.due += Duration::from_secs_f64(pause.min(MAX_PAUSE.as_secs_f64()));
        self.due
    }
}

/// Feeds the server. It blocks.
struct Load {
    loader: Loader,
    runtime: Handle,
    stop: CancellationToken,
    /// The view of all lines. It lets the server accept connections.
    ready: watch::Sender<Option<Route>>,
    /// `None` while a viewer is shown, which needs no addresses.
    url: Option<String>,
    importer: Importer,
    faults: Faults,
    pace: Option<Pace>,
}

impl Load {
    fn run(mut self, capture: &Capture, filter: &Filter) -> Result<(), Error> {
        if let Some(pace) = &self.pace {
            self.announce(&format!("Replaying at {}x", pace.speed), capture.data_period()?, true);
        }

        if !capture.is_live() {
            let line = self.pace.is_none().then(show_passes);
            capture.for_each(filter, |entry| self.add(entry))?;
            self.push()?;
            drop(line);

            print_losses(capture);
            self.finish(false);
            return Ok(());
        }

        print_losses(capture);
        let mut follower = Follower::new(capture, filter);
        loop {
            let is_live = follower.poll(|entry| self.add(entry))?;
            self.push()?;

            for problem in follower.take_problems() {
                warn(problem);
            }
            if !is_live || self.ready.borrow().is_none() {
                self.finish(is_live);
            }
            if !is_live {
                return Ok(());
            }
            self.wait_until(Instant::now() + POLL_INTERVAL)?;
        }
    }

    fn add(&mut self, entry: &Entry<'_>) -> Result<(), Error> {
        if let Some(pace) = &mut self.pace {
            let due = pace.due(entry.time.timestamp());
            if due > Instant::now() {
                self.push()?;
                self.wait_until(due)?;
            }
        }

        self.importer.add(entry, &self.faults);
        if self.importer.is_full() { self.push() } else { Ok(()) }
    }

    /// Fails if the user stops the command.
    fn wait_until(&mut self, time: Instant) -> Result<(), Error> {
        let is_stopped =
            self.runtime.block_on(async { tokio::time::timeout_at(time.into(), self.stop.cancelled()).await.is_ok() });
        if is_stopped { Err(Error::new(ErrorKind::ClosedOutput, "stopped")) } else { Ok(()) }
    }

    fn push(&mut self) -> Result<(), Error> {
        if self.stop.is_cancelled() {
            return self.wait_until(Instant::now());
        }

        let Some(body) = self.importer.take()? else { return Ok(()) };

        let pushed = self.runtime.block_on(self.loader.push(&body));
        if let Some(text) = pushed.map_err(|error| Error::failed(error.to_string()))? {
            warn(format_args!("lines are missing, because the server rejected them: {text}"));
        }
        Ok(())
    }

    fn finish(&mut self, is_live: bool) {
        for (name, queryable) in std::mem::take(&mut self.importer.renamed) {
            print_status(&escape::one_line(&format!("The label {name:?} is {queryable} in queries.")));
        }

        let lines = format_count(self.importer.lines, "line");
        let is_announced = self.ready.borrow().is_some();
        if is_announced {
            print_status(&format!("The capture has ended after {lines}."));
            return;
        }

        let further = if is_live { "; further ones follow as they are written" } else { "" };
        self.announce(&format!("Loaded {lines}{further}"), self.importer.period, is_live);
    }

    /// Opens the server, and tells where the lines are. Clients look at the last hour by default.
    fn announce(&mut self, state: &str, period: Period, is_live: bool) {
        let mut view = "q=".to_owned();
        let mut flags = String::new();
        let mut route = Route { terms: Some(Vec::new()), from: None, to: None, ..Route::default() };
        if let Some((first, last)) = period.0 {
            let from = Time::utc(first.nanos).whole_second();
            view += &format!("&from={from}");
            flags += &format!(" --from {from}");
            route.from = Some(from.timestamp());

            if !is_live {
                let to = Time::utc(last.timestamp().saturating_add(Duration::from_secs(1)).nanos()).whole_second();
                view += &format!("&to={to}");
                flags += &format!(" --to {to}");
                route.to = Some(to.timestamp());
            }
        }

        if let Some(url) = &self.url {
            let address = url.trim_end_matches("/ui/");
            print_status(&format!(
                "{state}. Ctrl-C ends the server.\n  Web UI:    {url}?{view}\n  Loki API:  {address}\n  \
                 Example:   tailwater query --addr {address}{flags} '{{service_name=~\".+\"}}'"
            ));
        }

        self.loader.set_state(LoadState { view, ..LoadState::default() });
        self.ready.send_replace(Some(route));
    }
}
