//! Batches of lines.
//!
//! Invariant: the timestamps that a batch chooses increase from line to line. So the order of lines
//! is kept, and equal lines stay separate entries.

use std::time::{Duration, Instant};

use bytes::Bytes;
use tailwater_model::Timestamp;
use tailwater_wire::push::{PushEntry, encode_request};

use super::Body;
use crate::Error;

/// Limits at which a batch is sent.
#[derive(Clone, Copy, Debug)]
pub struct BatchLimits {
    /// Number of lines.
    pub lines: usize,
    /// Bytes of the lines.
    pub bytes: usize,
    /// Time since the first line.
    pub max_age: Duration,
}

/// Lines with timestamps that have not been sent yet.
pub struct LineBatch {
    lines: Vec<(Timestamp, Bytes)>,
    bytes: usize,
    started: Option<Instant>,
    last: Timestamp,
}

impl Default for LineBatch {
    fn default() -> Self {
        Self::new()
    }
}

impl LineBatch {
    /// Creates an empty batch.
    pub fn new() -> Self {
        Self { lines: Vec::new(), bytes: 0, started: None, last: Timestamp::MIN }
    }

    /// Adds a line with the time `now`, or a nanosecond after the previous line if that is later.
    pub fn push(&mut self, line: Bytes, now: Timestamp) {
        let at = now.max(Timestamp(self.last.nanos().saturating_add(1)));
        self.last = at;
        self.push_at(line, at);
    }

    /// Adds a line at exactly this time. The caller keeps equal lines apart.
    pub fn push_at(&mut self, line: Bytes, at: Timestamp) {
        self.bytes += line.len();
        self.lines.push((at, line));
        self.started.get_or_insert_with(Instant::now);
    }

    /// Returns true if the batch has reached the limit of lines or of bytes.
    pub fn is_full(&self, limits: BatchLimits) -> bool {
        self.lines.len() >= limits.lines || self.bytes >= limits.bytes
    }

    /// The time at which the batch must be sent even if it is not full. `None` if it is empty.
    pub fn deadline(&self, limits: BatchLimits) -> Option<Instant> {
        self.started.map(|started| started + limits.max_age)
    }

    /// Number of lines.
    pub fn lines(&self) -> u64 {
        self.lines.len() as u64
    }

    /// Bytes of the lines.
    pub fn bytes(&self) -> u64 {
        self.bytes as u64
    }

    /// Returns true if no line waits.
    pub fn is_empty(&self) -> bool {
        self.lines.is_empty()
    }

    /// Encodes the push body of one stream and removes the lines. The last timestamp is kept for
    /// the next lines.
    ///
    /// # Errors
    /// The lines exceed the size of a push.
    pub fn encode_and_clear(&mut self, labels: &str) -> Result<Body, Error> {
        let lines = std::mem::take(&mut self.lines);
        self.bytes = 0;
        self.started = None;

        let entries = lines.iter().map(|(timestamp, line)| PushEntry { timestamp: *timestamp, line, metadata: &[] });
        let bytes = encode_request([(labels, entries)]).map_err(|error| Error::Failed(error.to_string()))?;
        Ok(Body::protobuf(bytes.into(), lines.len() as u64))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::lines_of_body;

    const LIMITS: BatchLimits = BatchLimits { lines: 3, bytes: 100, max_age: Duration::from_secs(1) };

    #[test]
    fn batch_timestamps_rise_when_clock_goes_back() {
        let mut batch = LineBatch::new();
        for (line, now) in [("a", 10), ("a", 10), ("b", 5)] {
            batch.push(Bytes::from_static(line.as_bytes()), Timestamp(now));
        }
        assert!(batch.is_full(LIMITS));

        let first = lines_of_body(&batch.encode_and_clear("{x=\"y\"}").unwrap().bytes);
        assert_eq!(
            first.iter().map(|l| (l.1, l.2.as_slice())).collect::<Vec<_>>(),
            [(10, &b"a"[..]), (11, b"a"), (12, b"b")]
        );
        assert!(batch.is_empty() && batch.deadline(LIMITS).is_none());

        batch.push(Bytes::from_static(b"\xff"), Timestamp(1));
        assert_eq!(
            lines_of_body(&batch.encode_and_clear("{x=\"y\"}").unwrap().bytes),
            [("{x=\"y\"}".to_owned(), 13, b"\xff".to_vec())]
        );
    }

    #[test]
    fn batch_is_full_by_bytes() {
        let mut batch = LineBatch::new();
        batch.push(Bytes::from(vec![b'x'; 99]), Timestamp(1));
        assert!(!batch.is_full(LIMITS) && batch.deadline(LIMITS).is_some());

        batch.push(Bytes::from_static(b"x"), Timestamp(1));
        assert!(batch.is_full(LIMITS));
    }
}
