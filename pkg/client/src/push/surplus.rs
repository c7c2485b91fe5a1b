//! Keeps the streams that a full server refuses apart from those that it takes.
//!
//! Loki names at most one refused stream and no number of lines, and its last error hides earlier
//! ones. Only a push of a single stream therefore tells the fate of its lines.
//!
//! Invariants:
//! * Each entry of a body is in exactly one of its parts, in the order of its stream.
//! * Once a server has refused a stream, no stream is sent twice to find the surplus.
//! * A stream goes with the surplus only after it was refused alone. Among others, its refusal for
//!   a rate would be hidden. A body therefore takes one request per unknown stream, and two more.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::time::Duration;

use tailwater_wire::compress::BodyLimits;
use tailwater_wire::push::{Push, decode_snappy, encode_snappy, extract};
use tokio::time::Instant;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::{Body, BodyFormat, Grouping};

/// Time after the last refusal for which bodies are separated before they are sent.
const LIMITED_TIME: Duration = Duration::from_secs(600);
/// Time after which a refused stream is tried alone again.
const REFUSED_TIME: Duration = Duration::from_secs(30);
/// Refused streams that are tried again per [`REFUSED_TIME`], on average. More streams wait longer.
const MAX_RETRIED_STREAMS: usize = 64;
/// Streams of each kind that are remembered. Forgetting costs only requests.
const MAX_STREAMS: usize = 100_000;

/// A hash of tenant and labels.
type StreamKey = u64;

/// The part of a body that a stream goes to. Parts are sent in this order.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Part {
    Admitted,
    Single(usize),
    Surplus,
}

/// The known answers of a server that is at its limit of streams.
#[derive(Default)]
pub(super) struct StreamFates {
    last_refusal: Option<Instant>,
    admitted: HashSet<StreamKey>,
    refused: HashMap<StreamKey, Instant>,
}

impl StreamFates {
    fn is_limited(&self) -> bool {
        self.last_refusal.is_some_and(|at| at.elapsed() < LIMITED_TIME)
    }

    /// The parts in which a new body is sent.
    pub(super) fn parts(&mut self, body: Body) -> Vec<Body> {
        if self.is_limited() {
            return self.separate(&body).unwrap_or_else(|| vec![body]);
        }

        if self.last_refusal.is_some() {
            *self = Self::default();
        }
        vec![body]
    }

    /// The parts in which a body is sent again, after the server has refused some of its streams.
    /// None of them is [`Grouping::Mixed`].
    pub(super) fn parts_after_refusal(&mut self, body: Body) -> Vec<Body> {
        self.on_refused(&body);
        self.separate(&body).unwrap_or_else(|| vec![Body { grouping: Grouping::Surplus, ..body }])
    }

    pub(super) fn on_accepted(&mut self, body: &Body) {
        if !self.is_limited() {
            return;
        }

        if self.admitted.len() >= MAX_STREAMS {
            self.admitted.clear();
        }
        for key in keys(body) {
            self.refused.remove(&key);
            self.admitted.insert(key);
        }
    }

    pub(super) fn on_refused(&mut self, body: &Body) {
        self.last_refusal = Some(Instant::now());
        if self.refused.len() >= MAX_STREAMS {
            self.refused.clear();
        }

        for key in keys(body) {
            self.admitted.remove(&key);
            if body.grouping == Grouping::OneStream {
                self.refused.insert(key, Instant::now());
            }
        }
    }

    /// `None` for a body that cannot be decoded.
    fn separate(&self, body: &Body) -> Option<Vec<Body>> {
        let push = decode(body)?;

        let refused_time = REFUSED_TIME * self.refused.len().div_ceil(MAX_RETRIED_STREAMS) as u32;
        let mut singles = HashMap::new();
        let mut parts = BTreeMap::<Part, Vec<_>>::new();
        for stream in push.streams().iter().filter(|stream| stream.entries_len > 0) {
            let key = key(body, push.labels(stream));
            let is_refused = self.refused.get(&key).is_some_and(|at| at.elapsed() < refused_time);
            let next = singles.len();

            let part = if self.admitted.contains(&key) {
                Part::Admitted
            } else if singles.contains_key(&key) || !is_refused {
                Part::Single(*singles.entry(key).or_insert(next))
            } else {
                Part::Surplus
            };
            parts.entry(part).or_default().push((push.labels(stream), push.entries(stream)));
        }

        let mut bodies = Vec::new();
        for (part, streams) in parts {
            let grouping = match part {
                Part::Admitted => Grouping::Mixed,
                Part::Surplus if streams.len() > 1 => Grouping::Surplus,
                Part::Single(_) | Part::Surplus => Grouping::OneStream,
            };
            let lines = streams.iter().map(|(_, entries)| entries.len() as u64).sum();
            let bytes = encode_snappy(&extract(&push, streams).ok()?).ok()?.into();
            bodies.push(Body { bytes, lines, grouping, ..body.clone() });
        }
        Some(bodies)
    }
}

fn decode(body: &Body) -> Option<Push> {
    match body.format {
        BodyFormat::Protobuf => decode_snappy(&body.bytes, &BodyLimits::default()).ok(),
        BodyFormat::Json => None,
    }
}

fn keys(body: &Body) -> Vec<StreamKey> {
    let Some(push) = decode(body) else { return Vec::new() };
    push.streams().iter().map(|stream| key(body, push.labels(stream))).collect()
}

fn key(body: &Body, labels: &[u8]) -> StreamKey {
    xxh3_64_with_seed(labels, xxh3_64(body.tenant.as_deref().unwrap_or_default().as_bytes()))
}

#[cfg(test)]
mod tests {
    use std::future::pending;

    use tailwater_model::{Labels, Timestamp};

    use super::*;
    use crate::push::{BodyBuilder, Destination, Outcome, PushError, PushErrorKind, Retrier, RetryPolicy};
    use crate::testing::lines_of_body;

    /// Takes streams up to a limit, stores them, and counts nothing, as Loki does.
    #[derive(Default)]
    struct FullServer {
        limit: usize,
        streams: HashSet<String>,
        stored: Vec<String>,
        requests: usize,
        /// A line, and the number of times that its stream is refused for its rate.
        throttled: (&'static str, usize),
    }

    impl Destination for FullServer {
        async fn push(&mut self, body: &Body) -> Result<(), PushError> {
            self.requests += 1;
            let mut result = Ok(());
            for (labels, _, line) in lines_of_body(&body.bytes) {
                if line == self.throttled.0.as_bytes() && self.throttled.1 > 0 {
                    self.throttled.1 -= 1;
                    result = Err(PushError { kind: PushErrorKind::Throttled, ..PushError::connection(String::new()) });
                } else if self.streams.contains(&labels) || self.streams.len() < self.limit {
                    self.streams.insert(labels);
                    self.stored.push(String::from_utf8(line).unwrap());
                } else {
                    result =
                        Err(PushError { kind: PushErrorKind::StreamLimit, ..PushError::connection(String::new()) });
                }
            }
            result
        }
    }

    /// Sends one line to each of the first streams. Returns the accepted and the dropped lines.
    async fn send(retrier: &mut Retrier<FullServer>, streams: usize) -> [u64; 2] {
        let mut builder = BodyBuilder::default();
        for number in (0..streams).map(|number| number.to_string()) {
            let stream = builder.add_stream(&Labels::from_pairs(vec![("job".into(), number.as_str().into())]));
            builder.add_entry(stream, Timestamp(7), number.as_bytes(), &[]);
        }

        retrier.destination().stored.clear();
        retrier.destination().requests = 0;
        let mut counts = [0, 0];
        let report = |part: &Body, outcome| match outcome {
            Outcome::Accepted => counts[0] += part.lines,
            Outcome::Drop(_) => counts[1] += part.lines,
            Outcome::Retry(..) | Outcome::Stop(_) => {}
        };
        retrier.send(builder.finish().unwrap(), pending(), report).await;
        counts
    }

    #[tokio::test(start_paused = true)]
    async fn surplus_streams_are_found_and_kept_apart() {
        let mut retrier = Retrier::new(FullServer { limit: 2, ..FullServer::default() }, RetryPolicy::AGENT);
        assert_eq!(send(&mut retrier, 5).await, [2, 3]);

        assert_eq!(send(&mut retrier, 6).await, [2, 4]);
        assert_eq!(retrier.destination().stored, ["0", "1"]);
        assert_eq!(retrier.destination().requests, 3);

        retrier.destination().limit = 3;
        tokio::time::advance(REFUSED_TIME).await;
        assert_eq!(send(&mut retrier, 6).await, [3, 3]);
        assert_eq!(retrier.destination().stored, ["0", "1", "2"]);
    }

    #[tokio::test(start_paused = true)]
    async fn flood_of_streams_takes_a_bounded_number_of_requests() {
        let mut retrier = Retrier::new(FullServer { limit: 2, ..FullServer::default() }, RetryPolicy::AGENT);

        assert_eq!(send(&mut retrier, 5000).await, [2, 4998]);
        assert_eq!(retrier.destination().requests, 5001);

        tokio::time::advance(REFUSED_TIME).await;
        assert_eq!(send(&mut retrier, 5000).await, [2, 4998]);
        assert_eq!(retrier.destination().requests, 2);
    }

    #[tokio::test(start_paused = true)]
    async fn throttled_stream_among_many_loses_no_line() {
        let server = FullServer { limit: 100, ..FullServer::default() };
        let mut retrier = Retrier::new(server, RetryPolicy::AGENT);
        assert_eq!(send(&mut retrier, 100).await, [100, 0]);

        retrier.destination().throttled = ("90", 3);
        assert_eq!(send(&mut retrier, 110).await, [100, 10]);
        assert!(retrier.destination().stored.contains(&"90".to_owned()));
    }
}
