//! `tailwater bench`: measures the speed of a server and checks that every line arrives.

mod delivery;
mod line;
mod load;
mod process;
mod report;
mod tails;

use std::collections::BTreeMap;
use std::io::{self, Write as _};
use std::sync::Arc;
use std::time::{Duration, Instant};

use clap::Args;
use hyper::StatusCode;
use tailwater_model::format::format_count;
use tokio::sync::watch;
use tokio::time::sleep;

use self::delivery::{SentLines, new_latency_histogram};
use self::line::{MAX_STREAMS, MIN_LINE_BYTES};
use self::load::{LoadOptions, LoadResult, PushFormat};
use self::process::ProcessUsage;
use self::report::{IdleTailsReport, LatencyReport, LoadReport, PushReport, Report, ServerUsageReport, TailsReport};
use self::tails::{BenchTail, BenchTailOptions, ReadPace, RunPhase, TailOutcome, open_idle};
use crate::client::{ClientError, Endpoint, ServerArgs, hint};
use crate::error::Error;
use crate::signals::StopSignal;
use crate::terminal::{Screen, escape, print_status};
use crate::time_args::parse_duration;

const EXAMPLES: &str = "\
Examples:
  tailwater bench --rate 100 --batch 1                        latency under light load
  tailwater bench --rate 50000 --streams 100 --duration 20s   one tail of a busy server
  tailwater bench --rate 500 --tails 100                      many equal tails
  tailwater bench --rate max --streams 100 --batch 1000 --tails 0 --pid $(pidof tailwater)
  tailwater bench --idle-tails 1000 --duration 0s --pid $(pidof tailwater)
  tailwater bench --addr http://querier:3100 --push-addr http://ingester-1:3100 \\
                  --push-addr http://ingester-2:3100 --connections 4      a cluster

Lines are numbered per stream and carry the time at which they were due. The report counts lines
that a tail did not receive (lost), received again (duplicated) or received after a later line of
the same stream (out of order). Latency is the time from when a line was due until its frame was
read, by this machine's clock. It includes waiting behind a slow push. The exit code is 1 if there
was any problem.

The default limits of a server are too low for most benchmarks: 4 MB/s per tenant, 3 MB/s per
stream, 10 tails. To raise them, in its configuration:
  limits_config:
    ingestion_rate_mb: 10000
    ingestion_burst_size_mb: 10000
    per_stream_rate_limit: 10GB
    per_stream_rate_limit_burst: 10GB
    max_concurrent_tail_requests: 0
    max_global_streams_per_user: 0";

/// Target for the default batch size.
const PUSHES_PER_SECOND: u32 = 100;
const MAX_BATCH_LINES: u32 = 100_000;
const MAX_DEFAULT_BATCH_LINES: u32 = 1000;
/// Time between opening idle tails and reading the server's memory.
const IDLE_SETTLE_TIME: Duration = Duration::from_secs(3);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Measure a server: throughput, latency, and whether every line arrives
#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub(crate) struct BenchArgs {
    /// Lines per second over all connections, or max
    #[arg(long, value_name = "N|max", default_value = "1000", value_parser = parse_rate)]
    rate: TargetRate,
    /// How long to push
    #[arg(long, value_name = "DURATION", default_value = "10s", value_parser = parse_duration)]
    duration: Duration,
    /// Number of streams
    #[arg(long, value_name = "N", default_value_t = 10, value_parser = clap::value_parser!(u32).range(1..=i64::from(MAX_STREAMS)))]
    streams: u32,
    /// Number of connections for pushes, at most one per stream
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=1000))]
    connections: u32,
    /// Lines per push (default: a size that makes 100 pushes per second, at most 1000)
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=i64::from(MAX_BATCH_LINES)))]
    batch: Option<u32>,
    /// Bytes per line
    #[arg(long, value_name = "BYTES", default_value_t = 180, value_parser = parse_size)]
    size: usize,
    /// Encoding of the pushes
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
    /// Seconds (0 to 5) that the tails wait for late lines
    #[arg(long, value_name = "SECONDS", default_value_t = 0, value_parser = clap::value_parser!(u8).range(0..=5))]
    delay_for: u8,
    /// How long to wait between opening the tails and the first push
    #[arg(long, value_name = "DURATION", default_value = "1s", value_parser = parse_duration)]
    warmup: Duration,
    /// How long to wait for missing lines after the last one before they count as lost
    #[arg(long, value_name = "DURATION", default_value = "10s", value_parser = parse_duration)]
    settle: Duration,
    /// Process of the server on this machine, to report its CPU time and memory (repeatable: their
    /// sum)
    #[arg(long, value_name = "PID")]
    pid: Vec<u32>,
    /// A node to push to instead of --addr (repeatable: connections are spread over the nodes)
    #[arg(long, value_name = "URL")]
    push_addr: Vec<String>,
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
    let endpoint = Arc::new(args.server.endpoint()?);
    let stop = StopSignal::listen()?;
    let screen = Screen::detect(false);
    let to = |addr: &String| ServerArgs { addr: Some(addr.clone()), ..args.server.clone() }.endpoint().map(Arc::new);
    let mut nodes = args.push_addr.iter().map(to).collect::<Result<Vec<_>, _>>()?;
    if nodes.is_empty() {
        nodes.push(Arc::clone(&endpoint));
    }
    let pids: Vec<String> = args.pid.iter().map(ToString::to_string).collect();
    let server_usage = || process::read_total_usage(&pids).map_err(Error::Usage);
    let own_usage = || process::read_usage("self").map_err(Error::Failed);
    server_usage()?;
    let tag = format!("{:08x}", fastrand::u32(..));
    let print_progress = |text: &str| {
        if screen.err_is_terminal {
            print_status(&screen.err.dim(text).to_string());
        }
    };
    let (phase, phases) = watch::channel(RunPhase::Pushing);

    let idle_tails = if args.idle_tails > 0 {
        print_progress(&format!("opening {}", format_count(args.idle_tails.into(), "idle tail")));
        Some(measure_idle_tails(&endpoint, &args, &tag, &phases, &server_usage).await?)
    } else {
        None
    };

    let query = format!("{{app=\"tailwater-bench\", bench=\"{tag}\"}}");
    let options = BenchTailOptions { query: &query, tag: &tag, streams: args.streams, delay_for: args.delay_for };
    let tails = open_tails(&endpoint, &options, args.tails, ReadPace::Full, &phases).await?;
    let slow = open_tails(&endpoint, &options, args.slow_tails, ReadPace::Slow, &phases).await?;
    sleep(args.warmup).await;
    if tails.iter().chain(&slow).any(BenchTail::has_ended) {
        phase.send_replace(RunPhase::Over);
        return Err(refused_tails(tails.into_iter().chain(slow), &args).await);
    }

    let load = args.load(&tag);
    let (server_before, own_before) = (server_usage()?, own_usage()?);
    print_progress(&format!("pushing for {}", tailwater_model::format::format_duration(args.duration)));
    let load_result =
        if args.duration.is_zero() { LoadResult::empty(args.streams) } else { load::run(&nodes, &load, &stop).await? };
    phase.send_replace(RunPhase::Settling);
    print_progress("waiting for the last lines");
    wait_for_lines(&tails, &slow, load_result.accepted, args.settle, stop.clone()).await;
    let (server_after, own_after) = (server_usage()?, own_usage()?);
    phase.send_replace(RunPhase::Over);

    let report = Report {
        addr: args.server.url().to_owned(),
        load: args.load_report(&load),
        push: push_report(&load_result, args.size),
        tails: tails_report(tails, &load_result.sent).await,
        slow_tails: tails_report(slow, &load_result.sent).await,
        idle_tails,
        server: None,
        own_cpu_seconds: own_after.cpu.saturating_sub(own_before.cpu).as_secs_f64(),
        tag,
    };
    let report = Report { server: server_report(server_before, server_after, &report), ..report };
    print(&report, args.json, screen)?;
    if report.is_clean() { Ok(()) } else { Err(Error::AlreadyReported) }
}

impl BenchArgs {
    fn load(&self, tag: &str) -> LoadOptions {
        let rate = match self.rate {
            TargetRate::Lines(lines) => Some(lines),
            TargetRate::Max => None,
        };
        let chosen =
            rate.map_or(MAX_DEFAULT_BATCH_LINES, |r| (r / PUSHES_PER_SECOND).clamp(1, MAX_DEFAULT_BATCH_LINES));
        LoadOptions {
            tag: tag.to_owned(),
            streams: self.streams,
            connections: self.connections.min(self.streams),
            batch: self.batch.unwrap_or(chosen),
            size: self.size,
            rate,
            duration: self.duration,
            format: self.format,
        }
    }

    fn load_report(&self, options: &LoadOptions) -> LoadReport {
        LoadReport {
            streams: options.streams,
            connections: options.connections,
            batch: options.batch,
            size: options.size,
            rate: options.rate,
            duration_seconds: options.duration.as_secs_f64(),
            format: if options.format == PushFormat::Json { "json" } else { "protobuf" },
            delay_for: self.delay_for,
        }
    }
}

impl LoadResult {
    /// The result of a run without pushes.
    fn empty(streams: u32) -> Self {
        Self {
            sent: vec![SentLines::default(); streams as usize],
            accepted: 0,
            refused: 0,
            late: 0,
            reasons: BTreeMap::new(),
            latency: new_latency_histogram(),
            elapsed: Duration::ZERO,
        }
    }
}

async fn measure_idle_tails(
    endpoint: &Arc<Endpoint>,
    args: &BenchArgs,
    tag: &str,
    phases: &watch::Receiver<RunPhase>,
    read_usage: &impl Fn() -> Result<Option<ProcessUsage>, Error>,
) -> Result<IdleTailsReport, Error> {
    let query = format!("{{app=\"tailwater-bench\", bench=\"{tag}-idle\"}}");
    let before = read_usage()?;
    let tasks = open_idle(endpoint, &query, args.idle_tails, phases).await.map_err(too_many_files)?;
    sleep(IDLE_SETTLE_TIME).await;
    let after = read_usage()?;
    let closed = tasks.iter().filter(|t| t.is_finished()).count();
    if closed > 0 {
        let advice = hint(StatusCode::BAD_REQUEST, "max concurrent tail requests limit exceeded");
        return Err(Error::Failed(format!(
            "the server closed {} of {}{advice}",
            format_count(closed as u64, "idle tail"),
            args.idle_tails
        )));
    }
    let grown = before.zip(after).map(|(b, a)| a.resident.saturating_sub(b.resident));
    Ok(IdleTailsReport {
        count: args.idle_tails,
        resident_bytes_each: grown.map(|bytes| bytes / u64::from(args.idle_tails)),
    })
}

async fn open_tails(
    endpoint: &Endpoint,
    options: &BenchTailOptions<'_>,
    count: u32,
    pace: ReadPace,
    phases: &watch::Receiver<RunPhase>,
) -> Result<Vec<BenchTail>, Error> {
    let mut tails = Vec::with_capacity(count as usize);
    for _ in 0..count {
        tails.push(BenchTail::open(endpoint, options, pace, phases.clone()).await.map_err(too_many_files)?);
    }
    Ok(tails)
}

fn too_many_files(error: ClientError) -> Error {
    match error {
        ClientError::Connect { address, reason } if reason.contains("os error 24") => Error::Failed(format!(
            "cannot connect to {address}: {reason}\n  the limit of open files is reached; raise it with `ulimit -n 65536`"
        )),
        other => other.into(),
    }
}

/// Describes why the server closed tails before the first push.
async fn refused_tails(tails: impl Iterator<Item = BenchTail>, args: &BenchArgs) -> Error {
    let (mut closed, mut last_reason) = (0_u32, String::new());
    for tail in tails {
        if let Some(reason) = tail.end(0).await.closed {
            closed += 1;
            last_reason = reason;
        }
    }
    let advice = hint(StatusCode::BAD_REQUEST, &last_reason);
    let all = args.tails.saturating_add(args.slow_tails);
    Error::Failed(format!(
        "the server closed {closed} of {all} tails at once: {}{advice}",
        escape::message(&last_reason)
    ))
}

/// Waits until every tail has every line, or until no line has arrived for `timeout`.
async fn wait_for_lines(
    tails: &[BenchTail],
    slow: &[BenchTail],
    accepted: u64,
    timeout: Duration,
    mut stop: StopSignal,
) {
    let expected = accepted.saturating_mul((tails.len() + slow.len()) as u64);
    let (mut seen, mut last) = (0, Instant::now());
    loop {
        let now: u64 = tails.iter().chain(slow).map(BenchTail::lines).sum();
        if now >= expected || tails.iter().chain(slow).all(BenchTail::has_ended) {
            return;
        }
        if now > seen {
            (seen, last) = (now, Instant::now());
        } else if last.elapsed() >= timeout {
            return;
        }
        tokio::select! {
            () = stop.wait() => return,
            () = sleep(POLL_INTERVAL) => {}
        }
    }
}

fn push_report(load_result: &LoadResult, size: usize) -> PushReport {
    let seconds = load_result.elapsed.as_secs_f64();
    let lines_per_second = if seconds > 0.0 { load_result.accepted as f64 / seconds } else { 0.0 };
    PushReport {
        accepted: load_result.accepted,
        refused: load_result.refused,
        late: load_result.late,
        lines_per_second,
        bytes_per_second: lines_per_second * size as f64,
        seconds,
        latency: LatencyReport::from(&load_result.latency),
        reasons: load_result.reasons.clone(),
    }
}

async fn tails_report(tails: Vec<BenchTail>, sent: &[SentLines]) -> Option<TailsReport> {
    if tails.is_empty() {
        return None;
    }
    let mut sum = TailsReport { count: tails.len() as u32, ..TailsReport::default() };
    let mut latency = new_latency_histogram();
    for tail in tails {
        let TailOutcome { delivery, closed } = tail.end(sent.len() as u32).await;
        let result = delivery.result(sent);
        sum.delivered += delivery.lines;
        sum.frames += delivery.frames;
        sum.bytes += delivery.bytes;
        // Lines that the server reports as dropped are not lost silently.
        sum.lost += result.lost.saturating_sub(delivery.reported_dropped);
        sum.dropped_and_told += delivery.reported_dropped;
        sum.duplicates += result.duplicates;
        sum.out_of_order += result.reordered;
        sum.unacknowledged += result.unacknowledged;
        sum.broken += delivery.broken;
        sum.longest_silence_ms = sum.longest_silence_ms.max(delivery.longest_silence.as_secs_f64() * 1000.0);
        if let Some(reason) = closed {
            *sum.closed.entry(reason).or_default() += 1;
        }
        // Histograms with equal bounds can always be added.
        let _infallible = latency.add(&delivery.latency);
    }
    sum.latency = LatencyReport::from(&latency);
    Some(sum)
}

fn server_report(
    before: Option<ProcessUsage>,
    after: Option<ProcessUsage>,
    report: &Report,
) -> Option<ServerUsageReport> {
    let (before, after) = before.zip(after)?;
    let cpu_seconds = after.cpu.saturating_sub(before.cpu).as_secs_f64();
    let delivered = [&report.tails, &report.slow_tails].into_iter().flatten().map(|t| t.delivered).sum::<u64>();
    let per = |lines: u64| (lines > 0).then(|| cpu_seconds * 1e6 / lines as f64);
    Some(ServerUsageReport {
        cpu_seconds,
        cpu_us_per_pushed_line: per(report.push.accepted),
        cpu_us_per_delivered_line: per(delivered),
        resident_bytes: after.resident,
        peak_bytes: after.peak,
    })
}

fn print(report: &Report, json: bool, screen: Screen) -> Result<(), Error> {
    let mut out = io::stdout().lock();
    if json {
        let text = serde_json::to_string_pretty(report).map_err(io::Error::from)?;
        writeln!(out, "{text}")?;
    } else {
        write!(out, "{}", report.table(screen.out))?;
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
    match text.parse() {
        Ok(size) if (MIN_LINE_BYTES..=1 << 20).contains(&size) => Ok(size),
        _ => Err(format!("{text:?} is not a line size; write a number of bytes from {MIN_LINE_BYTES} to 1048576")),
    }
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
