//! The body of a push, in protobuf or JSON.

use std::collections::HashMap;
use std::sync::Arc;

use bytes::Bytes;
use tailwater_model::{Labels, Timestamp};
use tailwater_wire::compress::BodyLimits;
use tailwater_wire::push::{RequestBuilder, decode_snappy, encode_snappy, extract};

use super::json::{self, JsonBuilder};
use super::sender::PROTOBUF_CONTENT_TYPE;

/// The encoding of a body.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum BodyFormat {
    /// Protobuf, compressed with Snappy.
    #[default]
    Protobuf,
    /// JSON without structured metadata, which is all that logtap's receiver reads.
    Json,
}

impl BodyFormat {
    pub(super) fn content_type(self) -> &'static str {
        match self {
            Self::Protobuf => PROTOBUF_CONTENT_TYPE,
            Self::Json => "application/json",
        }
    }
}

/// The streams of a body, as far as they matter to a server at its limit of streams.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Grouping {
    /// Any streams.
    #[default]
    Mixed,
    /// One stream, which is stored or refused as a whole.
    OneStream,
    /// Streams that the server is expected to refuse.
    Surplus,
}

/// The body of a push.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Body {
    /// The encoded entries.
    pub bytes: Bytes,
    /// The encoding of `bytes`.
    pub format: BodyFormat,
    /// The number of its entries.
    pub lines: u64,
    /// The tenant, if it is not that of the destination.
    pub tenant: Option<Arc<str>>,
    /// The streams that it has.
    pub grouping: Grouping,
    /// True if no split may part entries with the same stream, time and line, because a server
    /// would take those of the second part for a retry. It needs protobuf.
    pub keeps_equal_entries: bool,
}

impl Body {
    /// A body in protobuf for the tenant of the destination.
    pub fn protobuf(bytes: Bytes, lines: u64) -> Self {
        Self { bytes, format: BodyFormat::Protobuf, lines, ..Self::default() }
    }

    /// The first and the second half of the lines. `None` if they cannot be parted.
    pub(super) fn split(&self) -> Option<[Self; 2]> {
        let middle = if self.keeps_equal_entries { middle_outside_equal_entries(&self.bytes)? } else { self.lines / 2 };
        if middle == 0 {
            return None;
        }

        let [first, second] = match self.format {
            BodyFormat::Protobuf => split_protobuf(&self.bytes, middle as usize)?,
            BodyFormat::Json => json::split(&self.bytes, middle as usize)?,
        };
        let first = Self { bytes: first, lines: middle, ..self.clone() };
        let second = Self { bytes: second, lines: self.lines - middle, ..self.clone() };
        Some([first, second])
    }
}

/// The index nearest to the middle such that no entry before it equals one after it.
fn middle_outside_equal_entries(body: &Bytes) -> Option<u64> {
    let push = decode_snappy(body, &BodyLimits::default()).ok()?;

    let mut keys = Vec::new();
    for stream in push.streams() {
        let labels = push.labels(stream);
        keys.extend(push.entries(stream).iter().map(|entry| (labels, entry.timestamp, push.line(entry))));
    }
    let last_indexes: HashMap<_, usize> = keys.iter().zip(0..).collect();

    let mut borders = Vec::new();
    let mut reach = 0;
    for (index, key) in keys.iter().enumerate() {
        if index > reach {
            borders.push(index);
        }
        reach = reach.max(last_indexes[key]);
    }
    borders.into_iter().min_by_key(|index| index.abs_diff(keys.len() / 2)).map(|index| index as u64)
}

/// Encodes the first `middle` entries, and the others.
fn split_protobuf(body: &Bytes, middle: usize) -> Option<[Bytes; 2]> {
    let push = decode_snappy(body, &BodyLimits::default()).ok()?;

    let mut first = Vec::new();
    let mut second = Vec::new();
    for stream in push.streams() {
        let entries = push.entries(stream);
        let at = middle.saturating_sub(stream.entries_start as usize).min(entries.len());
        let (early, late) = entries.split_at(at);
        if !early.is_empty() {
            first.push((push.labels(stream), early));
        }
        if !late.is_empty() {
            second.push((push.labels(stream), late));
        }
    }

    let first = encode_snappy(&extract(&push, first).ok()?).ok()?;
    let second = encode_snappy(&extract(&push, second).ok()?).ok()?;
    Some([first.into(), second.into()])
}

enum Encoder {
    Protobuf(RequestBuilder),
    Json(JsonBuilder),
}

/// Builds one body after the other, from entries whose streams alternate.
pub struct BodyBuilder {
    encoder: Encoder,
    lines: u64,
}

impl Default for BodyBuilder {
    fn default() -> Self {
        Self::new(BodyFormat::Protobuf)
    }
}

impl BodyBuilder {
    /// Creates a builder without streams.
    pub fn new(format: BodyFormat) -> Self {
        let encoder = match format {
            BodyFormat::Protobuf => Encoder::Protobuf(RequestBuilder::default()),
            BodyFormat::Json => Encoder::Json(JsonBuilder::default()),
        };
        Self { encoder, lines: 0 }
    }

    /// Adds a stream, and returns its number.
    pub fn add_stream(&mut self, labels: &Labels) -> usize {
        match &mut self.encoder {
            Encoder::Protobuf(request) => request.add_stream(&labels.to_string()),
            Encoder::Json(request) => request.add_stream(labels),
        }
    }

    /// Adds an entry to the stream with this number.
    #[inline]
    pub fn add_entry(&mut self, stream: usize, time: Timestamp, line: &[u8], metadata: &[(&str, &str)]) {
        self.lines += 1;
        match &mut self.encoder {
            Encoder::Protobuf(request) => request.add_entry(stream, time, line, metadata),
            Encoder::Json(request) => request.add_entry(stream, time, line),
        }
    }

    /// The number of entries since the last [`Self::finish`].
    pub fn lines(&self) -> u64 {
        self.lines
    }

    /// Returns the body, and begins the next one. `None` if it is more than any push can hold.
    pub fn finish(&mut self) -> Option<Body> {
        let lines = std::mem::take(&mut self.lines);
        match &mut self.encoder {
            Encoder::Protobuf(request) => Some(Body::protobuf(Bytes::copy_from_slice(request.finish().ok()?), lines)),
            Encoder::Json(request) => {
                Some(Body { bytes: request.finish(), format: BodyFormat::Json, lines, ..Body::default() })
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Builds a body from lines and the values of their label `app`.
    fn body(format: BodyFormat, streams: &[(&str, &[&[u8]])]) -> Body {
        let mut builder = BodyBuilder::new(format);
        for (app, lines) in streams {
            let stream = builder.add_stream(&Labels::from_pairs(vec![("app".into(), (*app).into())]));
            for line in *lines {
                builder.add_entry(stream, Timestamp(7), line, &[]);
            }
        }
        builder.finish().unwrap()
    }

    #[test]
    fn json_escapes_labels_and_lines() {
        let body = body(BodyFormat::Json, &[("a, b=\"c\"", &[b"x\n", b"\xff"]), ("d", &[b"y"])]);
        let expected = concat!(
            r#"{"streams":[{"stream":{"app":"a, b=\"c\""},"values":[["7","x\n"],["7","�"]]},"#,
            r#"{"stream":{"app":"d"},"values":[["7","y"]]}]}"#
        );
        assert_eq!(body.bytes, expected);
        assert_eq!(body.lines, 3);
    }

    #[test]
    fn halves_keep_streams_and_order() {
        for format in [BodyFormat::Protobuf, BodyFormat::Json] {
            let whole = body(format, &[("a", &[b"1"]), ("b", &[b"2", b"3"]), ("c", &[b"4", b"5"])]);
            let first = body(format, &[("a", &[b"1"]), ("b", &[b"2"])]);
            let second = body(format, &[("b", &[b"3"]), ("c", &[b"4", b"5"])]);

            assert_eq!(whole.split(), Some([first, second]));
            assert_eq!(body(format, &[("a", &[b"1"])]).split(), None);
        }
    }

    #[test]
    fn halves_can_keep_equal_entries_together() {
        let whole = |lines: &[&[u8]]| Body { keeps_equal_entries: true, ..body(BodyFormat::Protobuf, &[("a", lines)]) };

        let halves = [whole(&[b"1", b"2", b"3", b"1"]), whole(&[b"4", b"5"])];
        assert_eq!(whole(&[b"1", b"2", b"3", b"1", b"4", b"5"]).split(), Some(halves));
        assert_eq!(whole(&[b"1", b"2", b"1", b"2"]).split(), None);
    }
}
