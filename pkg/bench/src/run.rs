//! One run of a benchmark against one server: opens the tails, pushes, and collects the results.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::future::LocalBoxFuture;
use hyper::StatusCode;
use tailwater_client::{ClientError, ConnectError, Endpoint, EndpointOptions, HttpClient, RefusalCause, hint};
use tailwater_model::Timestamp;
use tailwater_model::format::{format_count, format_duration};
use tailwater_os::process::{Usage, own_usage};
use tailwater_terminal::{Screen, escape, print_status};
use tokio::sync::watch;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::Error;
use super::delivery::{SentLines, new_latency_histogram};
use super::load::{self, LoadResult};
use super::process;
use super::report::{IdleTailsReport, LatencyReport, PushReport, QueryReport, Report, ServerUsageReport, TailsReport};
use super::scenario::Scenario;
use super::tails::{BenchTail, BenchTailOptions, ReadPace, RunPhase, TailOutcome, open_idle, open_stuck};

/// Time between opening idle tails and reading the server's memory.
const IDLE_SETTLE_TIME: Duration = Duration::from_secs(3);
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Number of times that a query is run.
const QUERY_RUNS: usize = 5;
/// Text in a query that stands for the selector of the run's streams.
const RUN_SELECTOR: &str = "{run}";

/// A server to measure.
pub struct Target {
    url: String,
    endpoint: Arc<Endpoint>,
    /// Nodes that take the pushes.
    nodes: Vec<Arc<Endpoint>>,
    pids: Vec<u32>,
}

impl Target {
    /// Checks the addresses and the processes.
    ///
    /// # Errors
    /// An address is invalid, or a process does not exist.
    pub fn new(server: &EndpointOptions, push_addrs: &[String], pids: &[u32]) -> Result<Self, Error> {
        let endpoint = Arc::new(server.endpoint().map_err(Error::Options)?);

        let mut nodes = Vec::new();
        for addr in push_addrs {
            let node = EndpointOptions { addr: Some(addr.clone()), ..server.clone() };
            nodes.push(Arc::new(node.endpoint().map_err(Error::Options)?));
        }
        if nodes.is_empty() {
            nodes.push(Arc::clone(&endpoint));
        }

        let target = Self { url: server.url().to_owned(), endpoint, nodes, pids: pids.to_vec() };
        target.usage()?;
        Ok(target)
    }

    fn usage(&self) -> Result<Option<Usage>, Error> {
        process::read_total_usage(&self.pids).map_err(Error::Usage)
    }
}

/// Runs a scenario once.
///
/// # Errors
/// The server cannot be reached, or refuses tails, the flush or the query.
pub fn measure<'a>(
    scenario: &'a Scenario,
    target: &'a Target,
    stop: &'a CancellationToken,
) -> LocalBoxFuture<'a, Result<Report, Error>> {
    Box::pin(async move {
        let Target { endpoint, nodes, .. } = target;
        let screen = Screen::detect(false);
        let server_usage = || target.usage();

        let print_progress = |text: &str| {
            if screen.err_is_terminal {
                print_status(&screen.err.dim(text).to_string());
            }
        };

        let tag = format!("{:08x}", fastrand::u32(..));
        let (phase, phases) = watch::channel(RunPhase::Pushing);

        let idle_tails = if scenario.idle_tails > 0 {
            print_progress(&format!("opening {}", format_count(scenario.idle_tails.into(), "idle tail")));
            Some(measure_idle_tails(endpoint, scenario, &tag, &phases, &server_usage).await?)
        } else {
            None
        };

        let query = format!("{{app=\"tailwater-bench\", bench=\"{tag}\"}}");
        let filters = (0..scenario.filter_tails).map(|number| format!("{query} |= \"request_id={number:08x}\""));
        let filtering = open_idle(endpoint, filters, &phases).await.map_err(too_many_files)?;
        let _stuck = open_stuck(endpoint, &query, scenario.stuck_tails).await.map_err(too_many_files)?;

        let options =
            BenchTailOptions { query: &query, tag: &tag, streams: scenario.streams, delay_for: scenario.delay_for };
        let tails = open_tails(endpoint, &options, scenario.tails, ReadPace::Full, &phases).await?;
        let slow = open_tails(endpoint, &options, scenario.slow_tails, ReadPace::Slow, &phases).await?;

        sleep(scenario.warmup).await;
        check_open(&filtering, "filter tail")?;
        if tails.iter().chain(&slow).any(BenchTail::has_ended) {
            phase.send_replace(RunPhase::Over);
            return Err(refused_tails(tails.into_iter().chain(slow), scenario).await);
        }

        let load = scenario.load(&tag);
        let started_at = Timestamp::now();
        let server_before = server_usage()?;
        let own_before = own_usage();

        print_progress(&format!("pushing to {} for {}", target.url, format_duration(scenario.duration)));
        let load_result = if scenario.duration.is_zero() {
            LoadResult::empty(scenario.streams)
        } else {
            load::run(nodes, &load, stop).await?
        };

        phase.send_replace(RunPhase::Settling);
        print_progress("waiting for the last lines");
        wait_for_lines(&tails, &slow, load_result.accepted, scenario.settle, stop.clone()).await;
        if scenario.flush {
            for node in nodes {
                HttpClient::new(Arc::clone(node)).post("/flush", "text/plain", Bytes::new()).await?.success_body()?;
            }
        }

        let server_after = server_usage()?;
        let own_after = own_usage();
        phase.send_replace(RunPhase::Over);

        let query = match &scenario.query {
            Some(text) => Some(time_query(endpoint, &text.replace(RUN_SELECTOR, &query), started_at).await?),
            None => None,
        };

        let report = Report {
            addr: target.url.clone(),
            load: scenario.load_report(&load),
            push: push_report(&load_result, scenario.size),
            tails: tails_report(tails, &load_result.sent).await,
            slow_tails: tails_report(slow, &load_result.sent).await,
            idle_tails,
            query,
            server: None,
            own_cpu_seconds: own_after
                .zip(own_before)
                .map(|(after, before)| after.cpu.saturating_sub(before.cpu).as_secs_f64()),
            tag,
        };
        Ok(Report { server: server_report(server_before, server_after, &report), ..report })
    })
}

/// Runs a range query over the time since `start` several times.
async fn time_query(endpoint: &Arc<Endpoint>, query: &str, start: Timestamp) -> Result<QueryReport, Error> {
    // The last step must be after the last line.
    let step = Duration::from_secs(15);
    let start = start.nanos().to_string();
    let end = Timestamp::now().saturating_add(step).nanos().to_string();
    let parameters = [("query", query), ("start", &start), ("end", &end), ("step", &step.as_secs().to_string())];

    let mut http = HttpClient::new(Arc::clone(endpoint));
    let mut seconds = [0.0; QUERY_RUNS];
    for took in &mut seconds {
        let started = Instant::now();
        http.get_uncached("/loki/api/v1/query_range", &parameters).await?;
        *took = started.elapsed().as_secs_f64();
    }

    let first_seconds = seconds[0];
    seconds.sort_by(f64::total_cmp);
    Ok(QueryReport { first_seconds, median_seconds: seconds[QUERY_RUNS / 2] })
}

/// Fails if the server has closed some of the tails, which are called `what`.
fn check_open(tasks: &[tokio::task::JoinHandle<()>], what: &str) -> Result<(), Error> {
    let closed = tasks.iter().filter(|task| task.is_finished()).count();
    if closed == 0 {
        return Ok(());
    }

    let advice = RefusalCause::TooManyTails.hint();
    Err(Error::Failed(format!("the server closed {} of {}{advice}", format_count(closed as u64, what), tasks.len())))
}

async fn measure_idle_tails(
    endpoint: &Arc<Endpoint>,
    scenario: &Scenario,
    tag: &str,
    phases: &watch::Receiver<RunPhase>,
    read_usage: &impl Fn() -> Result<Option<Usage>, Error>,
) -> Result<IdleTailsReport, Error> {
    let query = format!("{{app=\"tailwater-bench\", bench=\"{tag}-idle\"}}");
    let queries = std::iter::repeat_n(query, scenario.idle_tails as usize);

    let before = read_usage()?;
    let tasks = open_idle(endpoint, queries, phases).await.map_err(too_many_files)?;
    sleep(IDLE_SETTLE_TIME).await;
    let after = read_usage()?;
    check_open(&tasks, "idle tail")?;

    let grown = before.zip(after).map(|(before, after)| after.resident.saturating_sub(before.resident));
    Ok(IdleTailsReport {
        count: scenario.idle_tails,
        resident_bytes_each: grown.map(|bytes| bytes / u64::from(scenario.idle_tails)),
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
        ClientError::Connect { address, reason: ConnectError::TooManyFiles(reason) } => Error::Failed(format!(
            "cannot connect to {address}: {reason}\n  the limit of open files is reached; raise it with `ulimit -n 65536`"
        )),
        other => other.into(),
    }
}

/// Describes why the server closed tails before the first push.
async fn refused_tails(tails: impl Iterator<Item = BenchTail>, scenario: &Scenario) -> Error {
    let mut closed = 0_u32;
    let mut last_reason = String::new();
    for tail in tails {
        if let Some(reason) = tail.end(0).await.closed {
            closed += 1;
            last_reason = reason;
        }
    }

    let advice = hint(StatusCode::BAD_REQUEST, &last_reason);
    let all = scenario.tails.saturating_add(scenario.slow_tails);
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
    stop: CancellationToken,
) {
    let expected = accepted.saturating_mul((tails.len() + slow.len()) as u64);
    let mut seen = 0;
    let mut last_progress = Instant::now();

    loop {
        let received: u64 = tails.iter().chain(slow).map(BenchTail::lines).sum();
        if received >= expected || tails.iter().chain(slow).all(BenchTail::has_ended) {
            return;
        }

        if received > seen {
            seen = received;
            last_progress = Instant::now();
        } else if last_progress.elapsed() >= timeout {
            return;
        }

        tokio::select! {
            () = stop.cancelled() => return,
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

fn server_report(before: Option<Usage>, after: Option<Usage>, report: &Report) -> Option<ServerUsageReport> {
    let before = before?;
    let after = after?;

    let cpu_seconds = after.cpu.saturating_sub(before.cpu).as_secs_f64();
    let delivered = [&report.tails, &report.slow_tails].into_iter().flatten().map(|t| t.delivered).sum::<u64>();
    let per = |lines: u64| (lines > 0).then(|| cpu_seconds * 1e6 / lines as f64);

    Some(ServerUsageReport {
        cpu_seconds,
        cpu_us_per_push: per(report.push.accepted / u64::from(report.load.batch)),
        cpu_us_per_pushed_line: per(report.push.accepted),
        cpu_us_per_delivered_line: per(delivered),
        resident_bytes: after.resident,
        peak_bytes: after.peak,
    })
}
