//! The queue of one client of remote write, version 1.
//!
//! Invariants:
//! * Samples leave in the order of their arrival.
//! * A retry has the samples of the failed request and no others. Prometheus refuses a whole
//!   request for one sample that it has already, as it may after a timeout or a restart.
//! * After such a refusal, each chunk of the request is sent alone, so that the new ones arrive.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use http::StatusCode;
use prost::Message as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use tailwater_model::{Backoff, TenantId, Timestamp};
use tokio::time::Instant;
use xxhash_rust::xxh3::xxh3_64;

use crate::Sample;
use crate::discovery::Discovery;
use crate::queue::{MAX_QUEUE_BYTES, Now, Queue, SAVE_DELAY, Settled};
use crate::request::{Failure, Request};
use crate::settings::{Destinations, RemoteWrite, SecretSource};

/// The least bound of a queue. In Prometheus, `capacity` is a buffer in front of a log on disk, so
/// the values in people's files are too low for the only place in which samples wait.
const MIN_CAPACITY: usize = 500_000;
/// Longest wait of samples for others, so that they leave before they would have to be saved.
const MAX_BATCH_WAIT: Duration = Duration::from_millis(250);
/// A chunk or a request takes no further samples above this size before compression.
const MAX_BATCH_BYTES: usize = 4 << 20;
const MAX_CHUNK_BYTES: usize = 64 << 20;
const MIN_BACKOFF: Duration = Duration::from_millis(10);
const MAX_BACKOFF: Duration = Duration::from_secs(3600);
/// Parts of the answers with which Prometheus and its relatives refuse samples for their times.
const REFUSALS_OF_TIMES: [&str; 5] = ["out of order", "out-of-order", "duplicate", "out of bounds", "too old"];

/// Encoded requests can be joined, because they have only this field.
#[derive(prost::Message)]
pub(crate) struct WriteRequest {
    #[prost(message, repeated, tag = "1")]
    pub(crate) series: Vec<Series>,
}

#[derive(prost::Message)]
pub(crate) struct Series {
    #[prost(message, repeated, tag = "1")]
    pub(crate) labels: Vec<Label>,
    #[prost(message, repeated, tag = "2")]
    pub(crate) points: Vec<Point>,
}

#[derive(prost::Message)]
pub(crate) struct Label {
    #[prost(string, tag = "1")]
    pub(crate) name: String,
    #[prost(string, tag = "2")]
    pub(crate) value: String,
}

#[derive(prost::Message)]
pub(crate) struct Point {
    /// A `double` has the same encoding, but would lose the sign of a zero.
    #[prost(fixed64, tag = "1")]
    pub(crate) bits: u64,
    #[prost(int64, tag = "2")]
    pub(crate) millis: i64,
}

pub(crate) struct Route {
    tenant: TenantId,
    all: Arc<Destinations>,
    name: String,
}

impl Route {
    fn client(&self) -> &RemoteWrite {
        &self.all.remote_write[&self.name]
    }

    fn batch_samples(&self) -> usize {
        self.client().max_samples_per_send.max(1)
    }

    fn relabel_hash(&self) -> String {
        format!("{:016x}", xxh3_64(self.client().relabel.to_json().to_string().as_bytes()))
    }
}

/// Samples of one time that have arrived together.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Chunk {
    /// A [`WriteRequest`], compressed.
    #[serde(serialize_with = "to_base64", deserialize_with = "from_base64")]
    request: Bytes,
    samples: usize,
    /// Unix nanoseconds.
    received: i64,
    /// Identifies the rules that the samples have passed.
    relabel_hash: String,
    /// The time of the samples. `None` after a restart.
    #[serde(skip)]
    time: Option<Timestamp>,
    #[serde(skip, default = "Instant::now")]
    send_time: Instant,
    #[serde(skip, default = "Instant::now")]
    save_time: Instant,
    #[serde(skip)]
    is_alone: bool,
}

impl Chunk {
    fn bytes(&self) -> usize {
        self.request.len() + self.relabel_hash.len() + size_of::<Self>()
    }
}

fn to_base64<S: Serializer>(bytes: &Bytes, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_str(&BASE64_STANDARD.encode(bytes))
}

fn from_base64<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Bytes, D::Error> {
    let bytes = BASE64_STANDARD.decode(String::deserialize(deserializer)?).map_err(serde::de::Error::custom)?;
    match decompress(&bytes) {
        Some(_) => Ok(bytes.into()),
        None => Err(serde::de::Error::custom("samples cannot be decompressed")),
    }
}

fn compress(bytes: &[u8]) -> Vec<u8> {
    let mut compressed = snap::raw::Encoder::new().compress_vec(bytes).expect("a request is far below 4 GiB");
    compressed.shrink_to_fit();
    compressed
}

pub(crate) fn decompress(bytes: &[u8]) -> Option<Vec<u8>> {
    let length = snap::raw::decompress_len(bytes).ok().filter(|length| *length <= MAX_CHUNK_BYTES)?;
    let mut plain = vec![0; length];
    snap::raw::Decoder::new().decompress(bytes, &mut plain).ok()?;
    Some(plain)
}

#[derive(Default)]
pub(crate) struct SampleQueue {
    chunks: VecDeque<Chunk>,
    samples: usize,
    bytes: usize,
    /// The number of first chunks that the current request has, or that its retry will have.
    batch: usize,
    retries_429: bool,
}

impl SampleQueue {
    /// Returns the time of the samples that have waited longest.
    pub(crate) fn oldest(&self) -> Option<Timestamp> {
        self.chunks.front().map(|chunk| chunk.time.unwrap_or(Timestamp(chunk.received)))
    }

    fn push_back(&mut self, chunk: Chunk) {
        self.samples += chunk.samples;
        self.bytes += chunk.bytes();
        self.chunks.push_back(chunk);
    }

    /// Removes the oldest chunks while the condition holds. Returns the number of their samples.
    fn pop_while(&mut self, condition: impl Fn(&Self, &Chunk) -> bool) -> usize {
        let before = self.samples;
        while self.chunks.front().is_some_and(|chunk| condition(self, chunk))
            && let Some(chunk) = self.chunks.pop_front()
        {
            self.samples -= chunk.samples;
            self.bytes -= chunk.bytes();
            self.batch = self.batch.saturating_sub(1);
        }
        before - self.samples
    }

    /// The number of chunks for a new request.
    fn next_batch(&self, max_samples: usize) -> usize {
        let mut samples = 0;
        let mut bytes = 0;
        for (index, chunk) in self.chunks.iter().enumerate() {
            samples += chunk.samples;
            bytes += snap::raw::decompress_len(&chunk.request).unwrap_or(0);
            if chunk.is_alone || samples > max_samples || bytes > MAX_BATCH_BYTES {
                return index.max(1);
            }
        }
        self.chunks.len()
    }
}

impl Queue for SampleQueue {
    const KIND: &'static str = "remote_write";
    const TITLE: &'static str = "remote write client";
    const ITEM: &'static str = "sample";

    type Input = Sample;
    type Route = Route;
    type Saved = Chunk;

    fn routes(tenant: &TenantId, all: &Arc<Destinations>, _: &Discovery) -> BTreeMap<String, Route> {
        let route = |name: &String| Route { tenant: tenant.clone(), all: Arc::clone(all), name: name.clone() };
        all.remote_write.keys().map(|name| (name.clone(), route(name))).collect()
    }

    fn backoff(route: &Route) -> Backoff {
        let first = route.client().min_backoff.clamp(MIN_BACKOFF, MAX_BACKOFF);
        Backoff::new(first, route.client().max_backoff.clamp(first, MAX_BACKOFF))
    }

    fn push(&mut self, route: &Route, samples: &[Sample], now: Now) {
        let client = route.client();
        let relabel_hash = route.relabel_hash();

        for turn in samples.chunk_by(|a, b| a.time == b.time) {
            let mut requests = turn.iter().filter_map(|sample| encode(sample, client)).peekable();
            while requests.peek().is_some() {
                let mut joined = Vec::new();
                let mut samples = 0;
                while samples < route.batch_samples()
                    && joined.len() < MAX_BATCH_BYTES
                    && let Some(request) = requests.next()
                {
                    joined.extend(request);
                    samples += 1;
                }

                self.push_back(Chunk {
                    request: compress(&joined).into(),
                    samples,
                    received: now.time.nanos(),
                    relabel_hash: relabel_hash.clone(),
                    time: turn.first().map(|sample| sample.time),
                    send_time: now.after(client.batch_send_deadline.min(MAX_BATCH_WAIT)),
                    save_time: now.after(SAVE_DELAY),
                    is_alone: false,
                });
            }
        }
    }

    fn evict(&mut self, route: &Route) -> usize {
        let capacity = route.client().capacity.max(MIN_CAPACITY);
        self.pop_while(|queue, _| queue.samples > capacity || queue.bytes > MAX_QUEUE_BYTES)
    }

    fn expire(&mut self, now: Now) -> usize {
        self.pop_while(|_, chunk| now.has_expired(chunk.received))
    }

    fn due(&self, route: &Route, is_closing: bool, now: Now) -> Option<Instant> {
        let oldest = self.chunks.front()?;
        Some(if is_closing || self.samples >= route.batch_samples() { now.instant } else { oldest.send_time })
    }

    fn begin(&mut self, route: &Route, _: bool, _: Now) -> Option<Request> {
        let client = route.client();
        self.retries_429 = client.retries_429;
        if self.batch == 0 {
            self.batch = self.next_batch(route.batch_samples());
        }

        let chunks: Vec<_> = self.chunks.range(..self.batch).filter_map(|chunk| decompress(&chunk.request)).collect();
        let url = SecretSource::Text(client.url.clone());
        let mut request = Request::new(url, "application/x-protobuf", compress(&chunks.concat()), client.timeout)
            .with_header("content-encoding", "snappy")
            .with_header("x-prometheus-remote-write-version", "0.1.0");

        // The client's own headers come first, so that they cannot replace the tenant.
        request.headers.splice(..0, client.headers.clone());
        if client.adds_org_id {
            request = request.with_tenant(&route.tenant);
        }
        Some(Request {
            credentials: client.credentials.clone(),
            tls: client.tls.clone(),
            proxy_url: client.proxy_url.clone(),
            ..request
        })
    }

    fn finish(&mut self, failure: Option<&Failure>, _: Now) -> Settled {
        let Some(failure) = failure else {
            return Settled { sent: self.pop_while(|queue, _| queue.batch > 0), refused: 0 };
        };

        let is_temporary = |status: StatusCode| {
            status.is_server_error() || (status == StatusCode::TOO_MANY_REQUESTS && self.retries_429)
        };
        if failure.status.is_none_or(is_temporary) {
            return Settled::default();
        }

        if self.batch > 1 && REFUSALS_OF_TIMES.iter().any(|part| failure.answer.contains(part)) {
            for chunk in self.chunks.range_mut(..self.batch) {
                chunk.is_alone = true;
            }
            self.batch = 0;
            return Settled::default();
        }
        Settled { sent: 0, refused: self.pop_while(|queue, _| queue.batch > 0) }
    }

    fn waiting(&self) -> usize {
        self.samples
    }

    fn save_time(&self) -> Option<Instant> {
        self.chunks.front().map(|chunk| chunk.save_time)
    }

    fn save(&self) -> Vec<Chunk> {
        self.chunks.iter().cloned().collect()
    }

    fn restore(&mut self, saved: Vec<Chunk>, _: Now) {
        for chunk in saved {
            self.push_back(chunk);
        }
    }

    fn inherit(&mut self, route: &Route, mut saved: Vec<Chunk>, now: Now) -> usize {
        // Samples that have passed other rules may be some that this client must not get.
        let relabel_hash = route.relabel_hash();
        saved.retain(|chunk| chunk.relabel_hash == relabel_hash);

        // Clients with equal rules get the same samples, so the longest queue covers the others.
        let count = saved.iter().map(|chunk| chunk.samples).sum();
        if self.chunks.is_empty() {
            self.restore(saved, now);
        }
        count
    }
}

/// Encodes a request with one sample, unless relabelling drops it.
fn encode(sample: &Sample, client: &RemoteWrite) -> Option<Vec<u8>> {
    let mut labels = sample.labels.clone();
    labels.retain(|_, value| !value.is_empty());
    if !client.relabel.apply(&mut labels) || labels.is_empty() {
        return None;
    }

    let series = Series {
        labels: labels.into_iter().map(|(name, value)| Label { name, value }).collect(),
        points: vec![Point { bits: sample.value.to_bits(), millis: sample.time.nanos().div_euclid(1_000_000) }],
    };
    Some(WriteRequest { series: vec![series] }.encode_to_vec())
}
