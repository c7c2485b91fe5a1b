//! The push load of a benchmark: numbered lines over several connections, at a fixed rate or as
//! fast as the server accepts them.
//!
//! Invariants:
//! * A stream belongs to one connection, and a connection has one push in flight. So the lines of a
//!   stream arrive in order.
//! * At a fixed rate, lines carry the time at which their push was *due*, even if an earlier push
//!   was still in flight. So latencies include the time that lines waited for a slow server (no
//!   coordinated omission).
//! * A number is used once. Unacknowledged lines are not sent again and do not count as lost.
//! * A connection uses one node at a time. It switches to the next one if the node cannot be
//!   reached or answers 503.

use std::collections::{BTreeMap, VecDeque};
use std::iter::{Cycle, StepBy};
use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use hdrhistogram::Histogram;
use hyper::StatusCode;
use tailwater_client::push::sender::PROTOBUF_CONTENT_TYPE;
use tailwater_client::{ClientError, Endpoint, HttpClient};
use tailwater_model::Timestamp;
use tailwater_wire::push::{PushEntry, encode_request};
use tokio::sync::Semaphore;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::delivery::{SentLines, new_latency_histogram, record_latency};
use super::line::{LineHeader, LineTemplate};

const PUSH_PATH: &str = "/loki/api/v1/push";
const JSON_CONTENT_TYPE: &str = "application/json";
/// Backoff after 429 without a fixed rate. Rate limits do not change faster.
const RATE_LIMIT_BACKOFF: Duration = Duration::from_millis(20);
/// Consecutive failed pushes per node that end the run.
const MAX_BROKEN_PUSHES: usize = 5;
/// Time after the run in which its remaining pushes may still be sent.
const LATE_PUSH_MARGIN: Duration = Duration::from_secs(5);
/// Number of different refusals that are reported.
const MAX_REASONS: usize = 8;

/// Encoding of a push.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum PushFormat {
    /// Protobuf, snappy-compressed
    Protobuf,
    /// JSON
    Json,
}

/// Options of the push load.
#[derive(Clone, Debug)]
pub(crate) struct LoadOptions {
    /// Identifies the run.
    pub(crate) tag: String,
    pub(crate) streams: u32,
    /// With more than one, each push goes to the next of the tenants `bench-0`, `bench-1`, ….
    pub(crate) tenants: u32,
    /// At most `streams`.
    pub(crate) connections: u32,
    /// Lines per push.
    pub(crate) batch: u32,
    /// Bytes per line.
    pub(crate) size: usize,
    /// Lines per second over all connections. `None` pushes as fast as possible.
    pub(crate) rate: Option<u32>,
    pub(crate) duration: Duration,
    pub(crate) format: PushFormat,
}

/// Result of the push load.
pub(crate) struct LoadResult {
    /// Pushed lines by stream.
    pub(crate) sent: Vec<SentLines>,
    /// Acknowledged lines.
    pub(crate) accepted: u64,
    /// Lines that were not acknowledged.
    pub(crate) refused: u64,
    /// Lines that were never sent because earlier pushes took too long.
    pub(crate) late: u64,
    /// Reasons of refusals and the number of their lines.
    pub(crate) reasons: BTreeMap<String, u64>,
    /// Microseconds from the due time of a push until its acknowledgement.
    pub(crate) latency: Histogram<u64>,
    /// Time from the first push to the last acknowledgement.
    pub(crate) elapsed: Duration,
}

impl LoadResult {
    /// The result of a run without pushes.
    pub(crate) fn empty(streams: u32) -> Self {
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

/// Due times of the pushes of one connection.
#[derive(Clone)]
struct PushSchedule {
    started: Instant,
    started_at: Timestamp,
    /// Time between two pushes of this connection.
    interval_nanos: u64,
    /// Due time of the first push of this connection.
    offset_nanos: u64,
    pushes: u64,
    /// Has one permit for each push that is due.
    due: Arc<Semaphore>,
}

impl PushSchedule {
    /// Due time of push `index`.
    fn due_at(&self, index: u64) -> Timestamp {
        let after = self.offset_nanos.saturating_add(index.saturating_mul(self.interval_nanos));
        Timestamp(self.started_at.nanos().saturating_add_unsigned(after))
    }
}

/// Pushes until the end of the run or until the user stops it.
///
/// # Errors
/// The server cannot be reached.
pub(crate) async fn run(
    nodes: &[Arc<Endpoint>],
    options: &LoadOptions,
    stop: &CancellationToken,
) -> Result<LoadResult, ClientError> {
    let started = Instant::now();
    let started_at = Timestamp::now();
    let until = started + options.duration;

    let connections = options.connections.clamp(1, options.streams);
    let schedules = options.rate.map(|rate| schedules(options, rate, connections, started, started_at));
    if let Some(schedules) = &schedules {
        start_pacer(schedules.clone(), stop.clone());
    }

    let mut workers = tokio::task::JoinSet::new();
    for index in 0..connections {
        let worker = PushWorker::new(nodes, options, index, connections);
        let schedule = schedules.as_ref().map(|s| s[index as usize].clone());
        let stop = stop.clone();
        workers.spawn(async move { (index, worker.run(schedule, until, stop).await) });
    }

    let mut result = LoadResult::empty(options.streams);
    while let Some(ended) = workers.join_next().await {
        let Ok((index, outcome)) = ended else { continue };
        let worker = outcome?;

        for (position, stream) in worker.streams.into_iter().enumerate() {
            result.sent[index as usize + position * connections as usize] = stream.sent;
        }
        result.accepted += worker.accepted;
        result.refused += worker.refused;
        result.late += worker.late;
        for (reason, lines) in worker.reasons {
            *result.reasons.entry(reason).or_default() += lines;
        }

        // Histograms with equal bounds can always be added.
        let _infallible = result.latency.add(&worker.latency);
        result.elapsed = result.elapsed.max(worker.last_answer.saturating_duration_since(started));
    }
    Ok(result)
}

fn schedules(
    options: &LoadOptions,
    rate: u32,
    connections: u32,
    started: Instant,
    started_at: Timestamp,
) -> Vec<PushSchedule> {
    // The connections push in turn, one of them per tick.
    let tick = u128::from(options.batch) * 1_000_000_000 / u128::from(rate.max(1));
    let tick = u64::try_from(tick).unwrap_or(u64::MAX).max(1);
    let ticks = (options.duration.as_nanos() / u128::from(tick)) as u64;

    let connections = u64::from(connections);
    let one = |index: u64| PushSchedule {
        started,
        started_at,
        interval_nanos: tick.saturating_mul(connections),
        offset_nanos: tick.saturating_mul(index),
        pushes: ticks / connections + u64::from(index < ticks % connections),
        due: Arc::new(Semaphore::new(0)),
    };
    (0..connections).map(one).collect()
}

/// Releases a permit at each due time.
///
/// This needs a thread of its own, because the timers of the runtime have a resolution of a
/// millisecond and latencies may be shorter.
#[expect(
    clippy::disallowed_methods,
    reason = "sleeps on a thread of its own, for the precision of the kernel's timers"
)]
fn start_pacer(schedules: Vec<PushSchedule>, stop: CancellationToken) {
    let pacer = move || {
        let rounds = schedules.iter().map(|s| s.pushes).max().unwrap_or(0);
        for round in 0..rounds {
            for schedule in schedules.iter().filter(|s| round < s.pushes) {
                let due =
                    schedule.started + Duration::from_nanos(schedule.offset_nanos + round * schedule.interval_nanos);
                std::thread::sleep(due.saturating_duration_since(Instant::now()));
                schedule.due.add_permits(1);
            }
            if stop.is_cancelled() {
                break;
            }
        }

        for schedule in &schedules {
            schedule.due.add_permits(1);
        }
    };

    // Without this thread no push is ever due. The workers then end with the run, and the report
    // shows it.
    let _started = std::thread::Builder::new().name("pacer".to_owned()).spawn(pacer);
}

struct PushStream {
    labels: String,
    number: u32,
    sent: SentLines,
}

/// The lines of one stream in a batch.
struct BatchPart {
    /// Index among the streams of the connection.
    stream: usize,
    lines: usize,
}

/// A connection and its streams.
struct PushWorker {
    /// All nodes, the current one first.
    nodes: VecDeque<Arc<Endpoint>>,
    http: Option<HttpClient>,
    template: LineTemplate,
    format: PushFormat,
    batch: u32,
    streams: Vec<PushStream>,
    /// Stream that the next batch starts with.
    next_stream: usize,
    /// The streams of the last batch.
    parts: Vec<BatchPart>,
    /// The tenants of the next pushes, if there are several.
    tenants: Option<Cycle<StepBy<Range<u32>>>>,
    text: Vec<u8>,
    accepted: u64,
    refused: u64,
    late: u64,
    reasons: BTreeMap<String, u64>,
    latency: Histogram<u64>,
    last_answer: Instant,
    failed_pushes: u32,
}

impl PushWorker {
    fn new(nodes: &[Arc<Endpoint>], options: &LoadOptions, index: u32, connections: u32) -> Self {
        let mut nodes: VecDeque<_> = nodes.iter().cloned().collect();
        let first = index as usize % nodes.len().max(1);
        nodes.rotate_left(first);

        let stream = |number: u32| PushStream {
            labels: format!("{{app=\"tailwater-bench\", bench=\"{}\", stream=\"{number:05}\"}}", options.tag),
            number,
            sent: SentLines::default(),
        };

        let mut tenants = None;
        if options.tenants > 1 {
            let first = index % options.tenants;
            tenants = Some((first..options.tenants).step_by(connections as usize).cycle());
        }

        Self {
            http: nodes.front().cloned().map(HttpClient::with_dedicated_connection),
            nodes,
            template: LineTemplate::new(&options.tag, options.size),
            format: options.format,
            batch: options.batch,
            streams: (index..options.streams).step_by(connections as usize).map(stream).collect(),
            next_stream: 0,
            parts: Vec::new(),
            tenants,
            text: Vec::new(),
            accepted: 0,
            refused: 0,
            late: 0,
            reasons: BTreeMap::new(),
            latency: new_latency_histogram(),
            last_answer: Instant::now(),
            failed_pushes: 0,
        }
    }

    async fn run(
        mut self,
        schedule: Option<PushSchedule>,
        until: Instant,
        stop: CancellationToken,
    ) -> Result<Self, ClientError> {
        let Some(schedule) = schedule else {
            while Instant::now() < until && !stop.is_cancelled() {
                self.push(Timestamp::now()).await?;
            }
            return Ok(self);
        };

        for index in 0..schedule.pushes {
            tokio::select! {
                biased;
                () = stop.cancelled() => return Ok(self),
                permit = schedule.due.acquire() => if let Ok(permit) = permit { permit.forget() },
            }

            if Instant::now() > until + LATE_PUSH_MARGIN {
                self.late += (schedule.pushes - index) * u64::from(self.batch);
                return Ok(self);
            }
            self.push(schedule.due_at(index)).await?;
        }
        Ok(self)
    }

    /// Pushes a batch of lines that were due at `time`.
    async fn push(&mut self, time: Timestamp) -> Result<(), ClientError> {
        let body = self.body(time);
        let content_type = if self.format == PushFormat::Json { JSON_CONTENT_TYPE } else { PROTOBUF_CONTENT_TYPE };

        let Some(http) = &mut self.http else { return Ok(()) };
        if let Some(tenant) = self.tenants.as_mut().and_then(Iterator::next) {
            http.set_tenant(&format!("bench-{tenant}"));
        }
        let outcome = http.post(PUSH_PATH, content_type, body).await;
        self.last_answer = Instant::now();

        let reason = match outcome {
            Ok(answer) if answer.status.is_success() => {
                self.failed_pushes = 0;
                self.accepted += u64::from(self.batch);
                record_latency(&mut self.latency, time, Timestamp::now());
                return Ok(());
            }
            Ok(answer) => {
                self.failed_pushes = 0;
                if answer.status == StatusCode::TOO_MANY_REQUESTS {
                    sleep(RATE_LIMIT_BACKOFF).await;
                }
                if answer.status == StatusCode::SERVICE_UNAVAILABLE {
                    self.switch_node();
                }
                ClientError::Refused { status: answer.status, text: answer.text() }.to_string()
            }
            Err(e @ (ClientError::Connect { .. } | ClientError::Tls { .. })) if self.accepted + self.refused == 0 => {
                return Err(e);
            }
            Err(e) => {
                self.failed_pushes += 1;
                if self.failed_pushes as usize >= MAX_BROKEN_PUSHES * self.nodes.len() {
                    return Err(e);
                }
                self.switch_node();
                e.to_string()
            }
        };

        self.record_refusal(reason);
        Ok(())
    }

    /// Notes that the last batch was not acknowledged.
    fn record_refusal(&mut self, reason: String) {
        self.refused += u64::from(self.batch);
        if self.reasons.len() < MAX_REASONS || self.reasons.contains_key(&reason) {
            *self.reasons.entry(reason).or_default() += u64::from(self.batch);
        }

        for part in &self.parts {
            let sent = &mut self.streams[part.stream].sent;
            sent.refused.push(sent.lines - part.lines as u64..sent.lines);
        }
    }

    /// Switches to the next node, if there are several.
    fn switch_node(&mut self) {
        if self.nodes.len() > 1 {
            self.nodes.rotate_left(1);
            self.http = self.nodes.front().cloned().map(HttpClient::with_dedicated_connection);
        }
    }

    /// Encodes a batch whose lines are spread evenly over the streams of this connection.
    fn body(&mut self, time: Timestamp) -> Bytes {
        let lines = self.batch as usize;
        let streams = self.streams.len();
        let size = self.template.size();

        self.text.clear();
        self.parts.clear();
        for i in 0..streams.min(lines) {
            let at = (self.next_stream + i) % streams;
            let count = lines / streams + usize::from(i < lines % streams);

            let stream = &mut self.streams[at];
            for _ in 0..count {
                let header = LineHeader { stream: stream.number, number: stream.sent.lines, due_at: time };
                self.template.write(header, &mut self.text);
                stream.sent.lines += 1;
            }
            self.parts.push(BatchPart { stream: at, lines: count });
        }
        self.next_stream = (self.next_stream + lines) % streams;

        let mut rest = self.text.chunks_exact(size);
        let streams = self.parts.iter().map(|part| {
            let lines: Vec<&[u8]> = rest.by_ref().take(part.lines).collect();
            (self.streams[part.stream].labels.as_str(), lines)
        });

        match self.format {
            PushFormat::Protobuf => {
                let outgoing = streams.map(|(labels, lines)| {
                    let entry =
                        move |(i, line): (usize, _)| PushEntry { timestamp: line_time(time, i), line, metadata: &[] };
                    (labels, lines.into_iter().enumerate().map(entry))
                });
                encode_request(outgoing).map(Bytes::from).unwrap_or_default()
            }
            PushFormat::Json => encode_json(streams, time),
        }
    }
}

/// Time of a line. Times increase within a push, which keeps the order of lines.
fn line_time(time: Timestamp, index: usize) -> Timestamp {
    Timestamp(time.nanos().saturating_add(index as i64))
}

fn encode_json<'a>(streams: impl Iterator<Item = (&'a str, Vec<&'a [u8]>)>, time: Timestamp) -> Bytes {
    let mut body = Vec::new();
    body.extend_from_slice(b"{\"streams\":[");
    for (i, (labels, lines)) in streams.enumerate() {
        if i > 0 {
            body.push(b',');
        }
        body.extend_from_slice(b"{\"stream\":");
        // Converts `{a="b", c="d"}` to an object. The labels of a benchmark need no escapes.
        body.extend_from_slice(labels.replace("{", "{\"").replace(", ", ",\"").replace('=', "\":").as_bytes());

        body.extend_from_slice(b",\"values\":[");
        for (j, line) in lines.into_iter().enumerate() {
            if j > 0 {
                body.push(b',');
            }
            body.extend_from_slice(format!("[\"{}\",\"", line_time(time, j).nanos()).as_bytes());
            body.extend_from_slice(line);
            body.extend_from_slice(b"\"]");
        }
        body.extend_from_slice(b"]}");
    }
    body.extend_from_slice(b"]}");
    Bytes::from(body)
}

#[cfg(test)]
mod tests {
    use tailwater_client::testing::{FakeLoki, lines_of_body};

    use super::*;

    fn options() -> LoadOptions {
        LoadOptions {
            tag: "0123abcd".into(),
            streams: 5,
            tenants: 1,
            connections: 2,
            batch: 4,
            size: 100,
            rate: Some(4000),
            duration: Duration::from_millis(20),
            format: PushFormat::Protobuf,
        }
    }

    #[tokio::test]
    async fn load_pushes_every_number_once_in_order() {
        let loki = FakeLoki::start(vec![], vec![]).await;
        let stop = CancellationToken::new();
        let result = run(&[loki.endpoint()], &options(), &stop).await.unwrap();
        assert_eq!((result.accepted, result.refused, result.late), (80, 0, 0));
        let stored = loki.stored();
        assert_eq!(stored.len(), 80);
        let scanner = super::super::line::LineScanner::new("0123abcd");
        let mut next = [0_u64; 5];
        for (labels, _, line) in &stored {
            scanner.scan(line, |header| {
                assert!(labels.contains(&format!("stream=\"{:05}\"", header.stream)));
                assert_eq!(header.number, next[header.stream as usize]);
                next[header.stream as usize] += 1;
            });
        }
        assert_eq!(next.to_vec(), result.sent.iter().map(|s| s.lines).collect::<Vec<_>>());
    }

    #[tokio::test]
    async fn refused_numbers_are_not_reused() {
        let loki = FakeLoki::start(vec![], vec![(204, ""), (500, "oh")]).await;
        let stop = CancellationToken::new();
        let options = LoadOptions { streams: 1, connections: 1, ..options() };
        let result = run(&[loki.endpoint()], &options, &stop).await.unwrap();
        assert_eq!((result.accepted, result.refused), (76, 4));
        assert_eq!(result.sent[0].refused, [Range { start: 4, end: 8 }]);
        assert!(result.reasons.keys().all(|r| r.contains("oh")), "{:?}", result.reasons);
    }

    #[test]
    fn json_and_protobuf_hold_the_same_lines() {
        let endpoint =
            Arc::new(tailwater_client::EndpointOptions::local("127.0.0.1:1".parse().unwrap()).endpoint().unwrap());
        let worker = |format| {
            PushWorker::new(std::slice::from_ref(&endpoint), &LoadOptions { format, ..options() }, 0, 1)
                .body(Timestamp(1_000))
        };
        let protobuf = lines_of_body(&worker(PushFormat::Protobuf));
        let json: serde_json::Value = serde_json::from_slice(&worker(PushFormat::Json)).unwrap();
        let mut from_json = Vec::new();
        for stream in json["streams"].as_array().unwrap() {
            for value in stream["values"].as_array().unwrap() {
                let number = stream["stream"]["stream"].as_str().unwrap();
                let at: i64 = value[0].as_str().unwrap().parse().unwrap();
                let labels = format!("{{app=\"tailwater-bench\", bench=\"0123abcd\", stream=\"{number}\"}}");
                from_json.push((labels, at, value[1].as_str().unwrap().as_bytes().to_vec()));
            }
        }
        assert_eq!(protobuf, from_json);
    }

    #[test]
    fn pushes_are_spread_evenly_over_connections() {
        let schedules = schedules(&options(), 4000, 2, Instant::now(), Timestamp(0));
        assert_eq!(schedules.iter().map(|s| s.pushes).collect::<Vec<_>>(), [10, 10]);
        assert_eq!(schedules[0].due_at(1), Timestamp(2_000_000));
        assert_eq!(schedules[1].due_at(0), Timestamp(1_000_000));
    }
}
