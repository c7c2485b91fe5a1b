//! `tailwater demo`: runs a server, a source of logs and a tail in one terminal.

mod webhook;

use std::io::{self, BufWriter};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use tailwater_bench::demo::{DemoShop, DemoSource};
use tailwater_client::tail::event::TailEvent;
use tailwater_client::tail::reconnect::{ReconnectingTail, TailOptions};
use tailwater_client::{Endpoint, EndpointOptions, HttpClient};
use tailwater_config::{Config, RulerConfig};
use tailwater_model::Timestamp;
use tailwater_model::parse::parse_duration;
use tailwater_net::{ListenAddr, parse_listen_addr};
use tailwater_server::Server;
use tailwater_terminal::render::{EntryRenderer, TimeFormat};
use tailwater_terminal::report::{event_text, ledger_summary};
use tailwater_terminal::signals::stop_on_signal;
use tailwater_terminal::style::Palette;
use tailwater_terminal::{Screen, print_status};
use tailwater_viewer::Route;
use tokio_util::sync::CancellationToken;

use crate::error::Error;
use crate::flags::OutputArgs;
use crate::serve::is_port_taken;

const EXAMPLES: &str = "\
Examples:
  tailwater demo                              all logs of a simulated shop
  tailwater demo '{env=\"demo\"} |= \"error\"'    only matching lines
  tailwater demo --rate 2000 --seed 7         a higher rate, with reproducible lines

The server listens on 127.0.0.1:3100, or on a free port if that is taken, and discards its data on
exit. It starts with an hour of history, which you can browse in the web UI. Any Loki client can
push to it, tail it and query it.";

const ALL_LINES: &str = "{env=\"demo\"}";
const DEFAULT_PORT: u16 = 3100;
/// About the limit of a terminal and of the server's default limits.
const MAX_RATE: f64 = 20_000.0;
const HISTORY_LIMIT: u32 = 100;
/// Short, because the demo has no data to keep.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(2);
/// Admits the history, which is pushed at once.
const BURST_MB: f64 = 32.0;

/// Try Tailwater: run a server with sample logs and a live tail
#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub(crate) struct DemoArgs {
    /// Log query to tail
    #[arg(value_name = "QUERY", default_value = ALL_LINES)]
    query: String,
    /// Address to listen on [default: 127.0.0.1:3100, or a free port if that is taken]
    #[arg(long, value_name = "ADDR", value_parser = parse_listen_addr)]
    http_listen: Option<ListenAddr>,
    /// Approximate number of lines per second
    #[arg(long, value_name = "LINES", default_value = "20", value_parser = parse_rate)]
    rate: f64,
    /// Random seed; the same seed generates the same lines
    #[arg(long, value_name = "NUMBER")]
    seed: Option<u64>,
    /// Stop after this time
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    duration: Option<Duration>,
    /// Open the terminal viewer (`tailwater view`) instead of a tail
    #[arg(long)]
    view: bool,
    #[command(flatten)]
    output: OutputArgs,
}

/// Runs the demo until the user stops it.
///
/// # Errors
/// The server cannot listen, the query is refused, or the output cannot be written.
pub(crate) async fn run(args: DemoArgs) -> Result<(), Error> {
    let stop = stop_on_signal()?;
    let screen = Screen::detect(args.output.no_color);

    let has_viewer = args.view && tailwater_viewer::is_available();
    let ruler = webhook::start(!has_viewer).await?;

    let StartedServer { server, port_taken } = Box::pin(start_server(args.http_listen.as_ref(), ruler)).await?;
    let address = server.addrs().http;
    let page = server.page_url();
    let stop_server = CancellationToken::new();
    let server_stop = stop_server.clone();
    let serving = tokio::spawn(server.run_until(async move { server_stop.cancelled().await }));

    let endpoint = Arc::new(EndpointOptions::local(address).endpoint()?);
    let seed = args.seed.unwrap_or_else(|| fastrand::u64(..1_000_000));
    let mut source = DemoSource::new(Arc::clone(&endpoint), DemoShop::new(seed, args.rate), stop.clone());
    source.push_history().await;
    let rules = tailwater_bench::demo::RULES.into();
    HttpClient::new(Arc::clone(&endpoint))
        .post("/loki/api/v1/rules/demo", "application/yaml", rules)
        .await?
        .success_body()?;

    // The tail starts after the history, which would flood the terminal.
    let start = Timestamp::now();
    let stop = with_time_limit(stop, args.duration);
    print_status(&welcome(screen.err, address, &page, port_taken, seed, &args));
    let pushing = tokio::spawn(source.push_live(stop.clone()));

    let outcome = if has_viewer {
        let terms = if args.query == ALL_LINES { None } else { Some(tailwater_filter::language::parse(&args.query)) };
        let options = tailwater_viewer::Options {
            no_color: args.output.no_color,
            ..tailwater_viewer::Options::new(Route { terms, ..Route::default() })
        };

        tokio::select! {
            outcome = tailwater_viewer::show(endpoint, options) => outcome.map_err(Error::from),
            () = stop.cancelled() => Ok(()),
        }
    } else {
        Box::pin(tail(endpoint, start, args, stop, screen)).await
    };

    pushing.abort();
    stop_server.cancel();
    // There is no data to lose if the server takes longer.
    let _ended = tokio::time::timeout(DRAIN_TIMEOUT, serving).await;
    outcome
}

async fn tail(
    endpoint: Arc<Endpoint>,
    start: Timestamp,
    args: DemoArgs,
    stop: CancellationToken,
    screen: Screen,
) -> Result<(), Error> {
    let options = TailOptions {
        query: args.query,
        start,
        limit: HISTORY_LIMIT,
        delay_for: 0,
        reconnect: true,
        resume_file: None,
    };

    let renderer = EntryRenderer::new(args.output.options(), screen, TimeFormat::TimeOnly);
    let mut tail = ReconnectingTail::new(endpoint, options, stop, renderer);
    let mut out = BufWriter::with_capacity(64 << 10, io::stdout().lock());
    let mut on_event = |event: TailEvent| {
        if event.is_loss() {
            print_status(&event_text(&event, screen.err));
        }
    };

    let outcome = tail.run(&mut out, &mut on_event).await;
    if outcome.is_ok() {
        print_status(&format!("\n{}\n{}", ledger_summary(tail.ledger(), screen.err), farewell(screen.err)));
    }
    Ok(outcome?)
}

/// Returns a signal that is also triggered after `duration`.
fn with_time_limit(stop: CancellationToken, duration: Option<Duration>) -> CancellationToken {
    let Some(duration) = duration else { return stop };

    let limited = stop.child_token();
    let timer = limited.clone();
    tokio::spawn(async move {
        tokio::time::sleep(duration).await;
        timer.cancel();
    });
    limited
}

struct StartedServer {
    server: Server,
    /// The default port was in use, so the server has another.
    port_taken: bool,
}

async fn start_server(listen: Option<&ListenAddr>, ruler: RulerConfig) -> Result<StartedServer, Error> {
    tailwater_server::raise_open_file_limit();

    let mut config = Config::default();
    // The demo keeps no data.
    config.ingester.wal.enabled = false;
    config.limits.ingestion_burst_size_mb = BURST_MB;
    config.ruler = ruler;
    config.server.http_listen_address = listen.map_or_else(|| "127.0.0.1".to_owned(), |l| l.host.clone());
    config.server.http_listen_port = listen.map_or(DEFAULT_PORT, |l| l.port);

    let allowed = tailwater_net::browser::AllowLists::from_environment();
    config.server.allowed_hosts = allowed.hosts;
    config.server.allowed_origins = allowed.origins;
    config.server.load_page_settings(tailwater_config::environment())?;

    match Server::start(config.clone()).await {
        Ok(server) => Ok(StartedServer { server, port_taken: false }),
        Err(error) if listen.is_none() && is_port_taken(&error) => {
            config.server.http_listen_port = 0;
            Ok(StartedServer { server: Server::start(config).await?, port_taken: true })
        }
        Err(error) => Err(error.into()),
    }
}

fn welcome(palette: Palette, address: SocketAddr, page: &str, port_taken: bool, seed: u64, args: &DemoArgs) -> String {
    let reason = if port_taken { format!("  (port {DEFAULT_PORT} is taken)") } else { String::new() };
    format!(
        "{title}\n  \
         web UI  {page}\n  \
         server  http://{address}{reason}\n  \
         source  12 services of a small shop, about {rate} lines/s, --seed {seed}\n  \
         tail    {query}\n\n\
         {while_it_runs}\n{hints}\n\n\
         {end}",
        title = palette.bold("tailwater demo"),
        page = palette.good(page),
        rate = args.rate,
        query = args.query,
        while_it_runs = palette.dim("While it runs, in another terminal:"),
        hints = hints(address),
        end = palette.dim("Ctrl-C ends.\n"),
    )
}

fn farewell(palette: Palette) -> String {
    let address = SocketAddr::from(([127, 0, 0, 1], DEFAULT_PORT));
    format!(
        "\n{}\n  tailwater serve\n  some-program 2>&1 | tailwater push --label app=some-program\n{}",
        palette.bold("What to try next: a server of your own, and everything that speaks Loki's API"),
        hints(address)
    )
}

/// Example commands for a server.
fn hints(address: SocketAddr) -> String {
    let url = format!("http://{address}");
    // The default address needs no flag.
    let flag = if address.port() == DEFAULT_PORT { String::new() } else { format!(" --addr {url}") };
    format!(
        "  tailwater view{flag}\n  \
         tailwater tail{flag} '{{app=\"api\"}} | json | status >= 400'\n  \
         tailwater query{flag} --since 5m '{{env=\"demo\"}} |= \"failed\"'\n  \
         tailwater rules list{flag}\n  \
         curl -G {url}/loki/api/v1/query_range --data-urlencode 'query={{app=\"checkout\"}}'\n  \
         logcli --addr={url} query --tail '{{env=\"demo\"}}'\n  \
         Grafana: add a Loki data source with the URL {url}, then Explore, Live"
    )
}

fn parse_rate(text: &str) -> Result<f64, String> {
    match text.parse::<f64>() {
        Ok(rate) if rate > 0.0 && rate <= MAX_RATE => Ok(rate),
        _ => Err(format!("{text:?} is not a rate; write a number of lines per second, at most {MAX_RATE}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hints_name_the_running_server() {
        assert!(hints("127.0.0.1:4000".parse().unwrap()).contains("tail --addr http://127.0.0.1:4000"));
        assert!(!hints("127.0.0.1:3100".parse().unwrap()).contains("--addr http"));
        assert!(parse_rate("0").is_err() && parse_rate("x").is_err() && parse_rate("5").is_ok());
    }
}
