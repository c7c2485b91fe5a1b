//! `tailwater bench`: measures the speed of a server and checks that every line arrives.

use std::io::{self, Write as _};
use std::time::Duration;

use clap::Args;
use serde::Serialize;
use tailwater_bench::{Comparison, MAX_STREAMS, MIN_LINE_BYTES, PushFormat, Scenario, Target, measure};
use tailwater_model::parse::{SizeSyntax, parse_duration};
use tailwater_terminal::signals::stop_on_signal;
use tailwater_terminal::{Screen, escape};

use crate::error::Error;
use crate::flags::ServerArgs;

const EXAMPLES: &str = "\
Examples:
  tailwater bench --rate 100 --batch 1                        latency under light load
  tailwater bench --rate 50000 --streams 100 --duration 20s   one tail of a busy server
  tailwater bench --rate 5000 --batch 5 --tails 0             1,000 small pushes per second
  tailwater bench --rate 500 --tails 100                      many identical tails
  tailwater bench --rate max --streams 100 --batch 1000 --tails 0 --pid $(pidof tailwater)
  tailwater bench --idle-tails 1000 --duration 0s --pid $(pidof tailwater)
  tailwater bench --addr http://querier:3100 --push-addr http://ingester-1:3100 \\
                  --push-addr http://ingester-2:3100 --connections 4      a cluster
  tailwater bench --rate 20000 --pid $(pidof tailwater) \\
                  --compare http://127.0.0.1:3200 --compare-pid $(pidof loki)   two servers

Lines are numbered per stream and carry the time at which they were due. The report counts lines
that a tail did not receive (lost), received again (duplicated) or received after a later line of
the same stream (out of order). Latency is the time from when a line was due until its frame was
read, by this machine's clock. It includes waiting behind a slow push. The exit code is 1 if there
was any problem; problems of the --compare server are only reported.

The default limits of a server are too low for most benchmarks: 4 MB/s per tenant, 3 MB/s per
stream, 100 tails (Loki: 10). Raise them in the server configuration:
  limits_config:
    ingestion_rate_mb: 10000
    ingestion_burst_size_mb: 10000
    per_stream_rate_limit: 10GB
    per_stream_rate_limit_burst: 10GB
    max_concurrent_tail_requests: 0
    max_global_streams_per_user: 0";

const MAX_BATCH_LINES: u32 = 100_000;

/// Benchmark a server's throughput, latency and line delivery
#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub(crate) struct BenchArgs {
    /// Lines per second across all connections, or max
    #[arg(long, value_name = "N|max", default_value = "1000", value_parser = parse_rate)]
    rate: TargetRate,
    /// How long to push
    #[arg(long, value_name = "DURATION", default_value = "10s", value_parser = parse_duration)]
    duration: Duration,
    /// Number of streams
    #[arg(long, value_name = "N", default_value_t = 10, value_parser = clap::value_parser!(u32).range(1..=i64::from(MAX_STREAMS)))]
    streams: u32,
    /// Number of push connections, at most one per stream
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=1000))]
    connections: u32,
    /// Lines per push (default: a size that makes 100 pushes per second, at most 1000)
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=i64::from(MAX_BATCH_LINES)))]
    batch: Option<u32>,
    /// Bytes per line
    #[arg(long, value_name = "BYTES", default_value_t = 180, value_parser = parse_size)]
    size: usize,
    /// Push encoding
    #[arg(long, value_enum, default_value_t = PushFormat::Protobuf)]
    format: PushFormat,
    /// Number of tails that read as fast as they can
    #[arg(long, value_name = "N", default_value_t = 1)]
    tails: u32,
    /// Number of additional tails that pause after every frame while lines are pushed
    #[arg(long, value_name = "N", default_value_t = 0)]
    slow_tails: u32,
    /// Number of additional tails that receive no lines
    #[arg(long, value_name = "N", default_value_t = 0)]
    idle_tails: u32,
    /// Number of additional tails, each with a different line filter that matches nothing
    #[arg(long, value_name = "N", default_value_t = 0)]
    filter_tails: u32,
    /// Number of additional tails that never read; Tailwater closes them after 15 s
    #[arg(long, value_name = "N", default_value_t = 0)]
    stuck_tails: u32,
    /// Number of tenants to push to round-robin, each with all streams; requires --tails 0
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..))]
    tenants: u32,
    /// Request POST /flush after the last push, and count its CPU time too
    #[arg(long)]
    flush: bool,
    /// A query to time after the pushes; {run} stands for the selector of their streams
    #[arg(long, value_name = "LOGQL")]
    query: Option<String>,
    /// Seconds (0 to 5) that the tails wait for late lines
    #[arg(long, value_name = "SECONDS", default_value_t = 0, value_parser = clap::value_parser!(u8).range(0..=5))]
    delay_for: u8,
    /// How long to wait between opening the tails and the first push
    #[arg(long, value_name = "DURATION", default_value = "1s", value_parser = parse_duration)]
    warmup: Duration,
    /// How long to wait for missing lines after the last one before they count as lost
    #[arg(long, value_name = "DURATION", default_value = "10s", value_parser = parse_duration)]
    settle: Duration,
    /// PID of a local server, to report its CPU time and memory (repeatable: values are summed)
    #[arg(long, value_name = "PID")]
    pid: Vec<u32>,
    /// A node to push to instead of --addr (repeatable: connections are spread over the nodes)
    #[arg(long, value_name = "URL")]
    push_addr: Vec<String>,
    /// Second server to run the same scenario against, alternately; prints medians and their ratios
    #[arg(long, value_name = "URL")]
    compare: Option<String>,
    /// Like --pid, for the --compare server
    #[arg(long, value_name = "PID", requires = "compare")]
    compare_pid: Vec<u32>,
    /// Like --header, for the --compare server, which gets no other headers or credentials
    #[arg(long, value_name = "HEADER", requires = "compare")]
    compare_header: Vec<String>,
    /// Number of runs against each server with --compare
    #[arg(long, value_name = "N", default_value_t = 3, requires = "compare", value_parser = clap::value_parser!(u8).range(1..))]
    rounds: u8,
    /// Print the report as JSON to standard output
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    server: ServerArgs,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum TargetRate {
    Lines(u32),
    /// As many lines as the server accepts.
    Max,
}

/// Runs the benchmark and prints the report.
///
/// # Errors
/// The arguments are invalid, the server cannot be reached or refuses tails, or the run has
/// delivery problems.
pub(crate) async fn run(args: BenchArgs) -> Result<(), Error> {
    if args.tenants > 1 && (args.tails > 0 || args.slow_tails > 0 || args.query.is_some()) {
        return Err(Error::Usage(
            "--tenants measures only pushes: add --tails 0, and use no other tails or --query".into(),
        ));
    }

    let target = Target::new(&args.server.options(), &args.push_addr, &args.pid)?;
    let stop = stop_on_signal()?;
    let scenario = args.scenario();
    let palette = Screen::detect(false).out;

    let is_clean = if let Some(url) = &args.compare {
        let other = Target::new(&args.compared_server(url).options(), &[], &args.compare_pid)?;

        let mut runs = Vec::new();
        let mut compared_runs = Vec::new();
        while runs.len() < usize::from(args.rounds) && (runs.is_empty() || !stop.is_cancelled()) {
            runs.push(measure(&scenario, &target, &stop).await?);
            compared_runs.push(measure(&scenario, &other, &stop).await?);
        }

        let comparison = Comparison::new(runs, compared_runs);
        print(&comparison, &comparison.table(palette), args.json)?;
        comparison.is_clean()
    } else {
        let report = measure(&scenario, &target, &stop).await?;
        print(&report, &report.table(palette), args.json)?;
        report.is_clean()
    };

    if is_clean { Ok(()) } else { Err(Error::AlreadyReported) }
}

impl BenchArgs {
    /// The server of `--compare`. It gets the tenant, but no credentials of the first.
    fn compared_server(&self, url: &str) -> ServerArgs {
        ServerArgs {
            addr: Some(url.to_owned()),
            headers: self.compare_header.clone(),
            username: None,
            password: None,
            bearer_token: None,
            bearer_token_file: None,
            ..self.server.clone()
        }
    }

    fn scenario(&self) -> Scenario {
        Scenario {
            rate: match self.rate {
                TargetRate::Lines(lines) => Some(lines),
                TargetRate::Max => None,
            },
            duration: self.duration,
            streams: self.streams,
            connections: self.connections,
            batch: self.batch,
            size: self.size,
            format: self.format,
            tails: self.tails,
            slow_tails: self.slow_tails,
            idle_tails: self.idle_tails,
            filter_tails: self.filter_tails,
            stuck_tails: self.stuck_tails,
            tenants: self.tenants,
            flush: self.flush,
            delay_for: self.delay_for,
            warmup: self.warmup,
            settle: self.settle,
            query: self.query.clone(),
        }
    }
}

fn print(report: &impl Serialize, table: &str, json: bool) -> Result<(), Error> {
    let mut out = io::stdout().lock();
    if json {
        let text = serde_json::to_string_pretty(report).map_err(io::Error::from)?;
        writeln!(out, "{}", escape::json_document(&text))?;
    } else {
        write!(out, "{}", escape::coloured_message(table))?;
    }
    out.flush()?;
    Ok(())
}

fn parse_rate(text: &str) -> Result<TargetRate, String> {
    match text {
        "max" => Ok(TargetRate::Max),
        _ => match text.parse() {
            Ok(lines) if lines > 0 => Ok(TargetRate::Lines(lines)),
            _ => Err(format!("{text:?} is not a rate; write a number of lines per second, or max")),
        },
    }
}

fn parse_size(text: &str) -> Result<usize, String> {
    let size = SizeSyntax::BYTES.parse_within(text, MIN_LINE_BYTES..=1 << 20);
    size.ok_or_else(|| format!("{text:?} is not a line size; write a number of bytes from {MIN_LINE_BYTES} to 1048576"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rate_and_size_arguments_are_checked() {
        assert_eq!(parse_rate("max"), Ok(TargetRate::Max));
        assert_eq!(parse_rate("5"), Ok(TargetRate::Lines(5)));
        assert!(parse_rate("0").is_err() && parse_rate("fast").is_err());
        assert_eq!(parse_size("180"), Ok(180));
        assert!(parse_size("10").is_err() && parse_size("2000000").is_err());
    }
}
