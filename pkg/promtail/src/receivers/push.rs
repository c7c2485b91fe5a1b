//! `loki_push_api`: receives Loki's pushes, and plain lines.

use std::sync::Arc;
use std::time::Duration;

use http_body_util::{BodyExt as _, Limited};
use hyper::body::Incoming;
use hyper::header::{CONTENT_ENCODING, CONTENT_TYPE};
use hyper::{Method, Request};
use tailwater_model::Timestamp;
use tailwater_source::scrape::{self, Discovered, Job};
use tailwater_source::{Chunk, NoticeKind, Sink, Stream};
use tailwater_wire::ErrorKind;
use tailwater_wire::compress::BodyLimits;
use tailwater_wire::push::{DecodedPush, NO_TIMESTAMP, Push, PushEndpoint, decode_request};
use tokio::net::TcpListener;
use tokio::sync::Semaphore;
use tokio::time::timeout;

use super::{arrival_times, bind};
use crate::config::job::Listener;

const MAX_BODY_BYTES: usize = 64 << 20;
const LIMITS: BodyLimits = BodyLimits { max_body: MAX_BODY_BYTES, max_decompressed: MAX_BODY_BYTES };
/// Most lines of a push. All of them wait in memory, however short they are.
const MAX_LINES: usize = 2_000_000;
/// Most streams and pairs of metadata of a push together. Each takes some hundred bytes.
const MAX_STREAMS_AND_PAIRS: usize = 500_000;
/// Further requests wait before their bodies are read.
const MAX_REQUESTS: usize = 8;
/// Time limit for room in the queue, and for a body.
const TIMEOUT: Duration = Duration::from_secs(8);
/// Approximate memory of a stream that one entry has for its metadata.
const STREAM_BYTES: usize = 256;

/// The answer to a push that was not taken, or not all of it.
struct Refusal {
    status: u16,
    text: String,
}

impl Refusal {
    fn invalid(text: String) -> Self {
        Self { status: 400, text }
    }

    fn too_large(problem: &str) -> Self {
        Self { status: 413, text: format!("{problem}; send smaller pushes") }
    }

    fn of_decoding(error: &tailwater_wire::Error) -> Self {
        let text = error.to_string();
        if error.kind() == ErrorKind::TooLarge { Self::too_large(&text) } else { Self::invalid(text) }
    }
}

fn check_count(count: usize, max: usize, name: &str) -> Result<(), Refusal> {
    if count > max { Err(Refusal::too_large(&format!("the push has more than {max} {name}"))) } else { Ok(()) }
}

struct Receiver {
    uses_incoming_time: bool,
    job: Arc<Job>,
    sink: Arc<Sink>,
    requests: Semaphore,
}

pub(crate) async fn run(Listener { address, uses_incoming_time }: Listener, job: Arc<Job>, sink: Arc<Sink>) {
    let Some(listener) = bind(&format!("http://{address}"), &job, &sink, || TcpListener::bind(&address)).await else {
        return;
    };
    let receiver =
        Arc::new(Receiver { uses_incoming_time, job, sink: Arc::clone(&sink), requests: Semaphore::new(MAX_REQUESTS) });
    let shared = Arc::clone(&receiver);
    let mut serving =
        Box::pin(crate::http::serve(listener, |_| false, move |request| Arc::clone(&shared).respond(request)));
    sink.until_stopped(&mut serving).await;
    // The requests that have begun either get their lines into the queue or are refused.
    drop(receiver.requests.acquire_many(MAX_REQUESTS as u32).await);
    receiver.requests.close();
}

impl Receiver {
    async fn respond(self: Arc<Self>, request: Request<Incoming>) -> (u16, String) {
        let (head, body) = request.into_parts();
        let endpoint = match (&head.method, head.uri.path()) {
            (&Method::GET, "/ready") => return (200, "ready".to_owned()),
            (&Method::POST, "/loki/api/v1/push") => Some(PushEndpoint::V1),
            (&Method::POST, "/api/prom/push") => Some(PushEndpoint::Legacy),
            (&Method::POST, "/promtail/api/v1/raw") => None,
            _ => return (404, "POST to /loki/api/v1/push or /promtail/api/v1/raw\n".to_owned()),
        };

        let permit = self.requests.acquire().await;
        if permit.is_err() || timeout(TIMEOUT, self.sink.room()).await.is_err() || self.sink.is_stopped() {
            return (503, "the agent cannot take lines now; send them again\n".to_owned());
        }

        let body = match timeout(TIMEOUT, Limited::new(body, MAX_BODY_BYTES).collect()).await {
            Ok(Ok(body)) => body.to_bytes(),
            Ok(Err(_)) => {
                return (413, format!("the body is incomplete or larger than {} MiB\n", MAX_BODY_BYTES >> 20));
            }
            Err(_) => return (408, "the body has stalled\n".to_owned()),
        };

        let header = |name| head.headers.get(name).and_then(|value| value.to_str().ok());
        let result = match endpoint {
            None => self.take_lines(&body),
            Some(endpoint) => decode_request(endpoint, header(CONTENT_TYPE), header(CONTENT_ENCODING), &body, &LIMITS)
                .map_err(|error| Refusal::of_decoding(&error))
                .and_then(|DecodedPush { push, report }| {
                    self.take_push(&push)?;
                    report.error().map_or(Ok(()), |error| Err(Refusal::invalid(error.to_owned())))
                }),
        };

        match result {
            Ok(()) => (204, String::new()),
            Err(Refusal { status, text }) => {
                self.sink.notify(NoticeKind::Warning, self.job.name(), format!("a push was rejected: {text:.300}"));
                (status, text + "\n")
            }
        }
    }

    fn take_lines(&self, body: &[u8]) -> Result<(), Refusal> {
        let stream = scrape::stream(self.job.name(), self.job.relabel(Discovered::new()));
        let lines = || body.split(|byte| *byte == b'\n').map(<[u8]>::trim_ascii).filter(|line| !line.is_empty());
        let count = lines().count();
        check_count(count, MAX_LINES, "lines")?;

        let first = arrival_times(count);
        let mut chunk = Chunk::default();
        for (line, time) in lines().zip(first.0..) {
            self.add(&mut chunk, &stream, Timestamp(time), line);
        }
        self.sink.send(chunk);
        Ok(())
    }

    /// Takes the valid streams, and returns the problem of an invalid one.
    fn take_push(&self, push: &Push) -> Result<(), Refusal> {
        check_count(push.entries.len(), MAX_LINES, "lines")?;
        check_count(push.streams.len() + push.metadata.len(), MAX_STREAMS_AND_PAIRS, "streams and pairs of metadata")?;

        let mut chunk = Chunk::default();
        let mut result = Ok(());
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();

        for span in push.streams() {
            let matchers = match tailwater_logql::parse_matchers(&text(push.labels(span))) {
                Ok(matchers) => matchers,
                Err(error) => {
                    result = Err(Refusal::invalid(format!("invalid labels: {error}")));
                    continue;
                }
            };

            let labels =
                self.job.relabel(matchers.into_iter().map(|one| (one.name, text(one.value.as_bytes()))).collect());
            let plain = scrape::stream(self.job.name(), labels);
            let entries = push.entries(span);

            for (entry, now) in entries.iter().zip(arrival_times(entries.len()).0..) {
                let metadata: Vec<_> = push.metadata(entry).map(|(name, value)| (text(name), text(value))).collect();
                chunk.stream_bytes +=
                    metadata.iter().map(|(name, value)| STREAM_BYTES + name.len() + value.len()).sum::<usize>();

                let own = (!metadata.is_empty()).then(|| {
                    Arc::new(Stream { name: Arc::clone(&plain.name), labels: plain.labels.clone(), metadata, group: 0 })
                });
                let time =
                    if self.uses_incoming_time && entry.timestamp != NO_TIMESTAMP { entry.timestamp } else { now };
                self.add(&mut chunk, own.as_ref().unwrap_or(&plain), Timestamp(time), push.line(entry));
            }
        }

        self.sink.send(chunk);
        result
    }

    fn add(&self, chunk: &mut Chunk, stream: &Arc<Stream>, time: Timestamp, line: &[u8]) {
        chunk.push(stream, time, line);
        if chunk.is_full() {
            self.sink.send(std::mem::take(chunk));
        }
    }
}
